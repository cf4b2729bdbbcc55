package main

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// fork is a destination other than upstream, with a name that a registry would refuse as it is.
var fork = destination{registry: "ghcr.io", repository: "Some-One/Database"}

// The bundle has every file that its pages link to, and every deployment file that their commands use.
func TestBundleIsSelfContained(t *testing.T) {
	files, err := bundleFiles(os.DirFS("../.."), "1.2.3", fork)
	require.NoError(t, err)
	bundle := fstest.MapFS{}
	for _, f := range files {
		bundle[f.name] = &fstest.MapFile{Data: f.data}
	}

	codeBlock := regexp.MustCompile("(?ms)^ *```.*?^ *```$")
	relativeLink := regexp.MustCompile(`\]\(([^)\s:#]+)[)#]`)
	deployFile := regexp.MustCompile(`[ =](deploy/[\w./-]*\w)`)
	checked := 0
	for _, f := range files {
		if path.Ext(f.name) != ".md" {
			continue
		}
		text := string(f.data)
		var needed []string
		for _, link := range relativeLink.FindAllStringSubmatch(codeBlock.ReplaceAllString(text, ""), -1) {
			needed = append(needed, path.Join(path.Dir(f.name), link[1]))
		}
		commands := strings.Join(codeBlock.FindAllString(text, -1), "\n")
		for _, argument := range deployFile.FindAllStringSubmatch(commands, -1) {
			needed = append(needed, argument[1])
		}
		for _, name := range needed {
			if _, err := fs.Stat(bundle, name); err != nil {
				t.Errorf("%s needs %s, which is not in the bundle", f.name, name)
			}
		}
		checked += len(needed)

		isForOperators := strings.HasPrefix(f.name, "docs/operations/")
		if isForOperators && strings.Contains(text, "/tree/v1.2.3/") {
			t.Errorf("%s links to a file that is only in the repository", f.name)
		}
	}
	assert.GreaterOrEqual(t, checked, 100, "checked references")

	for _, name := range []string{"deploy/compose.yaml", "deploy/host/compose.yaml", "deploy/demo/compose.yaml", "deploy/demo/compose.regions.yaml"} {
		text, err := fs.ReadFile(bundle, name)
		require.NoError(t, err)
		assert.NotContains(t, string(text), "build", name)
		assert.NotContains(t, string(text), "Dockerfile", name)
	}
	require.Contains(t, bundle, composeNodeFile)
	assert.Contains(t, string(bundle[composeNodeFile].Data), "image: ${RONDO_IMAGE:-ghcr.io/some-one/database:1.2.3}\n")
	assert.NotContains(t, string(bundle[composeNodeFile].Data), "pull_policy")
	require.Contains(t, bundle, "deploy/kubernetes.yaml")
	assert.Contains(t, string(bundle["deploy/kubernetes.yaml"].Data), `image: "ghcr.io/some-one/database:`)
	assert.Contains(t, bundle, "deploy/compose/defaults.env")
	assert.Contains(t, bundle, "deploy/host/defaults.env")
	assert.Contains(t, bundle, "deploy/demo/demo.env")
}

func TestLinksToSourceCodePointToTheTag(t *testing.T) {
	const unchanged = "[a](api.md#keys) [b](#top) [c](https://go.dev)\n```go\nf[T](x)\n```\n"
	got := linkToRepository("docs/README.md", unchanged+"[d](../ring/ring.go#L3)", map[string]bool{"docs/api.md": true}, "1.2.3", fork)
	want := unchanged + "[d](https://github.com/Some-One/Database/tree/v1.2.3/ring/ring.go#L3)"
	assert.Equal(t, want, got)
}

func TestChartMustHaveTheVersionOfTheRelease(t *testing.T) {
	for metadata, valid := range map[string]bool{
		"version: 1.2.3\nappVersion: \"1.2.3\"\n":  true,
		"version: 1.2.30\nappVersion: \"1.2.3\"\n": false,
		"version: 1.2.3\nappVersion: \"1.2.2\"\n":  false,
	} {
		source := fstest.MapFS{chartDir + "/Chart.yaml": {Data: []byte(metadata)}}
		if _, err := chartFiles(source, "1.2.3"); (err == nil) != valid {
			t.Errorf("%q: got %v, want valid = %v", metadata, err, valid)
		}
	}
}

func TestRepositoryMustNameAnImage(t *testing.T) {
	assert.NoError(t, upstream.validate())
	assert.NoError(t, fork.validate())
	for _, repository := range []string{"", "rondo", "one/rondo-", "https://github.com/one/rondo"} {
		assert.Error(t, destination{registry: "ghcr.io", repository: repository}.validate(), repository)
	}
}

func TestCheckGitTag(t *testing.T) {
	for _, test := range []struct {
		tag, version string
		valid        bool
	}{
		{"v1.2.3", "1.2.3+0123456789ab", true},
		{"v1.2.4", "1.2.3+0123456789ab", false},
		{"1.2.3", "1.2.3+0123456789ab", false},
		{"v1.2.3", "1.2.3+0123456789ab.dirty", false},
		{"v1.2.3", "1.2.3", false},
		{"v1.2.3-rc.1", "1.2.3-rc.1+0123456789ab", true},
	} {
		err := checkGitTag(test.tag, test.version)
		if test.valid {
			assert.NoError(t, err, "%+v", test)
		} else {
			assert.Error(t, err, "%+v", test)
		}
	}
}
