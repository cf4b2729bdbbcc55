package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
)

// The commands of the release checklist work on the real tree, whatever its version and name are.
func TestReleaseChecklist(t *testing.T) {
	tree := copyTree(t)
	t.Run("version", func(t *testing.T) { checkVersions(t, sourceCopy{t, tree}) })
	t.Run("rename", func(t *testing.T) { checkRename(t, sourceCopy{t, tree}) })
	assert.NoError(t, runTool(tree, "go", "test", "-trimpath", "-vet=off", "-run", "^TestMarkdown", "./internal/test/arch"))
	t.Run("addresses", func(t *testing.T) { checkRefusedAddresses(t, sourceCopy{t, tree}) })
}

func checkVersions(t *testing.T, tree sourceCopy) {
	date := time.Date(2030, 1, 2, 0, 0, 0, 0, time.UTC)
	current, err := findInFile(tree.dir, "node/version.go", releaseConstant)
	require.NoError(t, err)
	const network = "cidr: 190.0.0.0/16" // contains one of the versions below
	tree.replace("docs/operations/kubernetes.md", `cidr: [\d./]+`, network)
	addSection := func() { tree.replace("CHANGELOG.md", `\n## `, "\n## Unreleased\n\nNews.\n\n## ") }

	addSection()
	for _, version := range []string{"90.0.0-rc.1", "90.0.0-rc.2", "90.0.0"} {
		require.NoError(t, prepareVersion(tree.dir, "v"+version, date))
		assert.Contains(t, tree.read("CHANGELOG.md"), "\n## "+version+" (2030-01-02)\n\nNews.\n")
		assert.Contains(t, tree.read("deploy/kubernetes.yaml"), ":"+version+`"`)
	}
	assert.NoError(t, checkReleased(os.DirFS(tree.dir)))
	installsCurrent := `(rondo(db)?[-_]|/[a-z0-9._-]+:|--version |download/v|rondo@v|(VERSION|ersion"?) ?[=:] "?)` + regexp.QuoteMeta(current)
	assert.Empty(t, tree.grep(installsCurrent, "docs", "deploy", "client", "README.md", ":!*_test.go"), "add these to versionedFiles")
	assert.Empty(t, tree.grep(`90\.0\.0`, "docs/benchmarks*", "docs/stability.md", "internal/test/golden"))

	assert.ErrorContains(t, prepareVersion(tree.dir, "v90.1", date), "cannot tag a release")
	assert.ErrorContains(t, prepareVersion(tree.dir, "v90.1.0", date), "no new section")
	assert.Contains(t, tree.read("node/version.go"), `"90.0.0"`, "a refusal must change nothing")

	addSection()
	assert.ErrorContains(t, prepareVersion(tree.dir, "v90.0.0", date), "choose a new version")
	require.NoError(t, prepareVersion(tree.dir, "v90.10.10-alpha.10", date))
	assert.Contains(t, tree.read("CHANGELOG.md"), "\n## 90.10.10-alpha.10 (2030-01-02)\n\nNews.\n\n## 90.0.0 (2030-01-02)\n")
	assert.Contains(t, tree.read("docs/operations/kubernetes.md"), network)
}

func checkRename(t *testing.T, tree sourceCopy) {
	const repository = "The-Owner-With-A-Long-Name/Replicated.Database"
	assert.ErrorContains(t, renameRepository(tree.dir, "no-owner"), "use OWNER/NAME")
	require.NoError(t, renameRepository(tree.dir, repository))
	assert.Empty(t, tree.grep(regexp.QuoteMeta(upstream.repository)), "renameRepository must replace these")
	assert.Empty(t, tree.grep(`\.io/`+repository), "an image needs a name in lower case")
	assert.Contains(t, tree.read("go.mod"), "module github.com/"+repository+"\n")
	assert.Contains(t, tree.read("client/python/pyproject.toml"), `packages = ["rondodb"]`)
}

func checkRefusedAddresses(t *testing.T, tree sourceCopy) {
	// The output directory exists, which ends an accepted build before it compiles anything.
	build := func() error { return buildTaggedRelease(tree.dir, tree.dir, nil, "v1.2.3", fork) }
	assert.ErrorContains(t, build(), "make rename REPOSITORY="+fork.repository)

	tree.replace("go.mod", `module .*`, "module github.com/"+fork.repository)
	for address, want := range map[string]string{
		"ann@rondodb.invalid":    "is a placeholder",
		"ann@example.com":        "is a placeholder",
		"ann@counterexample.org": "already exists",
	} {
		tree.replace("deploy/debian/control", `Maintainer: .*`, "Maintainer: Ann <"+address+">")
		assert.ErrorContains(t, build(), want, address)
	}
}

// copyTree returns a new Git repository with the files of the source tree, which need not be a clone.
func copyTree(t *testing.T) string {
	if _, err := exec.LookPath("git"); err != nil {
		effort.Missing(t, "git is not installed")
	}
	for _, name := range []string{"GIT_DIR", "GIT_INDEX_FILE", "GIT_WORK_TREE"} {
		t.Setenv(name, "") // in a Git hook, they name the developer's repository
		require.NoError(t, os.Unsetenv(name))
	}
	dir := t.TempDir()
	require.NoError(t, runTool(dir, "git", "init"))
	names, err := exec.Command("git", "-C", "../..", "--git-dir", filepath.Join(dir, ".git"), "ls-files", "-z", "--others", "--exclude-standard").Output()
	require.NoError(t, err)
	for name := range strings.SplitSeq(string(names), "\x00") {
		if name == "" || strings.HasSuffix(name, "/") { // the end, or a nested repository
			continue
		}
		data, err := os.ReadFile(filepath.Join("../..", name))
		require.NoError(t, err)
		require.NoError(t, os.MkdirAll(filepath.Join(dir, filepath.Dir(name)), 0o755))
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), data, 0o644))
	}
	require.NoError(t, runTool(dir, "git", "add", "--intent-to-add", "."))
	return dir
}

// sourceCopy reads and edits the result of copyTree.
type sourceCopy struct {
	t   *testing.T
	dir string
}

func (c sourceCopy) read(name string) string {
	text, err := os.ReadFile(filepath.Join(c.dir, name))
	require.NoError(c.t, err)
	return string(text)
}

// replace replaces the first match of a pattern in a file.
func (c sourceCopy) replace(name, pattern, replacement string) {
	text := c.read(name)
	match := regexp.MustCompile(pattern).FindString(text)
	require.NotEmpty(c.t, match, "%s lacks %s", name, pattern)
	require.NoError(c.t, writeChanged(c.dir, map[string]string{name: strings.Replace(text, match, replacement, 1)}))
}

// grep returns the lines that match a pattern.
func (c sourceCopy) grep(pattern string, paths ...string) string {
	cmd := exec.Command("git", append([]string{"-C", c.dir, "grep", "-IE", pattern, "--"}, paths...)...)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != 1 { // 1 means that nothing matches
		require.NoError(c.t, err, "%s", out)
	}
	return string(out)
}
