package provision

import (
	"os"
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

func TestValidFiles(t *testing.T) {
	for text, buckets := range map[string]int{
		"":                                0,
		"---\n# nothing":                  0,
		"buckets: {}\nusers:":             0,
		`{"buckets":{"a":{"w":5,"n":5}}}`: 1,
		"buckets:\n a: &x {ttl: 7d}\n b: *x\n c:":               3,
		"buckets: {a: }\n---\nbuckets: {b: }":                   2,
		"users:\n a: {password_file: strong, grants: [read *]}": 0,
	} {
		spec, err := load(t, text)
		assert.NoError(t, err, text)
		assert.Len(t, spec.buckets, buckets, text)
	}
}

func TestErrorsNameTheLine(t *testing.T) {
	for _, test := range []struct{ text, want string }{
		{"buckets:\n\ta:", "line 2"},
		{"\nbukets:", "p.yaml:2: unknown section"},
		{"buckets:\n - a", "p.yaml:2: expected fields"},
		{"buckets:\n a:\n a:", `p.yaml:3: "a" is given twice`},
		{"buckets:\n a/b:", "p.yaml:2: "},
		{"buckets:\n a:\n  w: 1\n  tll: 1h", `p.yaml:4: bucket a: "tll": unknown field`},
		{"buckets:\n a:\n  resolve: last\n  w: 1", "p.yaml:3: bucket a: resolve="},
		{"buckets:\n a:\n  consistency: linearizable\n  w: 1", "p.yaml:2: bucket a"},
		{"users:\n a:\n  password: hunter2", `p.yaml:3: unknown field "password"`},
		{"users:\n a:\n  grants:\n  - read b\n  - wirte b", "p.yaml:5: "},
		{"users:\n a: {password_file: strong}", "p.yaml:2: user a needs"},
		{"users:\n a: {password_file: weak, grants: [admin]}", "p.yaml:2: weak: the password must have 32"},
		{"users:\n a: {password_file: missing, grants: [admin]}", "p.yaml:2: read the password"},
		{"users:\n a: {password_file: admin, grants: [admin]}", "p.yaml:2: user a would have the same password"},
		{"users:\n admin: {password_file: strong, grants: [admin]}", "p.yaml:2: user admin is already declared"},
	} {
		_, err := load(t, test.text)
		require.ErrorContains(t, err, test.want)
		assert.NotContains(t, err.Error(), "hunter2")
	}
}
