package provision

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// load loads a file, next to the password files "admin", "strong" and "weak".
func load(t *testing.T, text string) (Spec, error) {
	t.Chdir(t.TempDir())
	for name, content := range map[string]string{
		"p.yaml": text,
		"admin":  "9f86d081884c7d659a2feaa0c55ad015\n",
		"strong": "a3bf4f1b2b0b822cd15d6c15b0f00a08\r\n",
		"weak":   "hunter2",
	} {
		require.NoError(t, os.WriteFile(name, []byte(content), 0o600))
	}
	return Load("p.yaml", "admin")
}

func TestJSONFile(t *testing.T) {
	want, err := load(t, "buckets: {a: {n: 5, sloppy: true, index: ['1', 😀]}, b: }\nusers: {u: {password_file: strong, grants: []}}")
	require.NoError(t, err)
	got, err := load(t, "\ufeff\t"+`{"buckets": {"a": {"n": 5, "sloppy": true, "index": ["1", "\ud83d\ude00"]}, "b": null},
		"users": {"u": {"password_file": ".\/strong", "grants": []}}}`)
	require.NoError(t, err)
	require.NoError(t, got.Check())
	assert.Equal(t, want.buckets, got.buckets)
	assert.Equal(t, want.users, got.users)

	got, err = load(t, "{\"buckets\": {\r\n\t\"a\": {\"n\": 3, \"m\": 3}}}")
	require.NoError(t, err)
	assert.ErrorContains(t, got.Check(), "p.yaml:2: bucket a: unknown field in column 16")

	_, err = load(t, `{"buckets": {"a": {"index": ["st`+"\xf8"+`rre"]}}}`)
	assert.ErrorContains(t, err, "UTF-8")
}

func TestValidFiles(t *testing.T) {
	for text, buckets := range map[string]int{
		"":                                0,
		"---\n# nothing":                  0,
		"buckets: {}\nusers:":             0,
		"buckets: {a: , index: , n: {}}":  3,
		`{"buckets":{"a":{"w":5,"n":5}}}`: 1,
		"buckets:\n a: &x {ttl: 7d}\n b: *x\n c:":               3,
		"buckets: {a: {keep_changes: 48h}}":                     1,
		"buckets: {a: {keep_history: 7d}}":                      1,
		"buckets: {a: }\n---\nbuckets: {b: }":                   2,
		"users:\n a: {password_file: strong, grants: [read *]}": 0,
	} {
		spec, err := load(t, text)
		assert.NoError(t, err, text)
		assert.NoError(t, spec.Check(), text)
		assert.Len(t, spec.buckets, buckets, text)
	}
}

func TestMalformedFilesAreRefused(t *testing.T) {
	for text, want := range map[string]string{
		"buckets:\n\ta:": "line 2",
		"\nbukets:":      "p.yaml:2: unknown section",
		"buckets:\n - a": "p.yaml:2: expected fields",
	} {
		_, err := load(t, text)
		assert.ErrorContains(t, err, want)
	}
}

func TestInvalidEntriesAreSkipped(t *testing.T) {
	for _, test := range []struct{ text, want string }{
		{"buckets:\n a:\n a:", "p.yaml:3: bucket a is given twice"},
		{"users:\n a: {password_file: strong, grants: [admin]}\n a:", "p.yaml:3: this user is given twice"},
		{"buckets:\n a:\n consistency: linearizable", "p.yaml:3: bucket a: indent consistency"},
		{"buckets:\n a:\n  w: 1\n index: [b]\n ttl: 1h", "p.yaml:5: bucket a: indent ttl"},
		{"buckets:\n ttl: 1h", "p.yaml:2: expected fields"},
		{"buckets:\n a/b:", "p.yaml:2: "},
		{"buckets:\n a:\n  w: 1\n  tll: 1h", "p.yaml:4: bucket a: unknown field in column 3"},
		{"buckets:\n a:\n  resolve: last\n  w: 1", "p.yaml:3: bucket a: resolve="},
		{"buckets:\n a:\n  consistency: linearizable\n  w: 1", "p.yaml:2: bucket a"},
		{"users:\n a:\n  password: hunter2", "p.yaml:3: unknown field in column 3"},
		{"users:\n a: {password:hunter2}", "p.yaml:2: unknown field in column 6"},
		{"users:\n a:\n  grants:\n  - read b\n  - wirte b", "p.yaml:5: "},
		{"users:\n a: {password_file: strong}", "p.yaml:2: a user needs"},
		{"users:\n a: {password_file: weak, grants: [admin]}", "p.yaml:2: weak: the password must have 32"},
		{"users:\n a: {password_file: hunter2, grants: [admin]}", "p.yaml:2: read the password"},
		{"users:\n a: {password_file: admin, grants: [admin]}", "p.yaml:2: user a would have the same password"},
		{"users:\n admin: {password_file: strong, grants: [admin]}", "p.yaml:2: user admin is already declared"},
	} {
		spec, err := load(t, test.text+"\n---\nbuckets: {good: }")
		require.NoError(t, err)
		require.ErrorContains(t, spec.Check(), test.want)
		assert.NotContains(t, spec.Check().Error(), "hunter2")
		assert.Nil(t, spec.buckets["a"], test.text)
		assert.NotNil(t, spec.buckets["good"], test.text)
		assert.Len(t, spec.users.Users(), 1, "only admin must remain of %q", test.text)
	}
}

func TestErrorsQuoteNoMisplacedPassword(t *testing.T) {
	for _, place := range []string{
		"HERE",
		"{HERE}",
		"users: {HERE, HERE}",
		"users: {a: HERE}",
		"users: {a: {HERE}}",
		"users: {a: {grants: [admin, HERE]}}",
		"users: {a: {grants: [admin], password_file: HERE}}",
		"buckets: {HERE}",
		"buckets: {a: {HERE}}",
	} {
		for _, form := range []string{"=", ":", ": ", " ", ": *", ": !!int "} {
			text := strings.ReplaceAll(place, "HERE", "password"+form+"hunter2")
			spec, err := load(t, text)
			err = errors.Join(err, spec.Check())
			require.Error(t, err, text)
			assert.NotContains(t, err.Error(), "hunter2", text)
		}
	}
}

// The provisioner refuses the keys of a bucket that is in the Spec without settings.
func TestMisplacedBucketsAreProtected(t *testing.T) {
	for _, test := range []struct {
		text string
		want []string
	}{
		{"users:\n a: {consistency: linearizable}", []string{"a"}},
		{"users:\n buckets:\n  a: {n: 1}\n  b: {ttl: 1h}", []string{"a", "b"}},
		{"buckets:\n a:\n  ttl: 1h\n  b: {resolve: lww}", []string{"a", "b"}},
		{"buckets:\n a: {tll: 1h}\n---\nusers:\n b: {password_file: strong, ttl: 1h}\n c: {}", []string{"a"}},
		{"users:\n a: {n: 1}\nbuckets:\n a: {n: 2}", nil},
		{"users:\n a: &x {b: *x}", nil},
	} {
		spec, err := load(t, test.text)
		require.NoError(t, err)
		var protected []string
		for name, settings := range spec.buckets {
			if settings == nil {
				protected = append(protected, name)
			}
		}
		assert.ElementsMatch(t, test.want, protected, test.text)
	}
}

func TestBucketCanBeExcludedFromBackups(t *testing.T) {
	spec, err := load(t, "buckets:\n cache: {backup: false}")
	require.NoError(t, err)
	assert.True(t, spec.buckets["cache"].NoBackup)
}
