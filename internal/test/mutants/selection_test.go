package mutants

import (
	"flag"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var bugs = flag.String("bugs", "all", `the bugs to run at full effort: "all", those that have "changed", or a "tenth" of the others`)

// turns is the number of consecutive commits in which every bug runs once.
const turns = 10

// selectMutants returns the bugs that -bugs asks for.
func selectMutants(t *testing.T, root string, all []mutant) []mutant {
	t.Helper()
	if *bugs == "all" {
		return all
	}
	require.Contains(t, []string{"changed", "tenth"}, *bugs, "-bugs")
	paths := strings.Split(output(t, root, ".ci/changed"), "\n")
	commits, err := strconv.Atoi(output(t, root, "git", "rev-list", "--count", "HEAD"))
	require.NoError(t, err)

	var changed, tenth []mutant
	for _, m := range all {
		switch {
		case m.isAffected(t, os.DirFS(root), paths):
			changed = append(changed, m)
		case m.hasTurn(commits):
			tenth = append(tenth, m)
		}
	}
	if *bugs == "changed" {
		return changed
	}
	return tenth
}

// output returns what a program prints, which must succeed.
func output(t *testing.T, dir, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = dir
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	require.NoError(t, err, "%s", cmd)
	return strings.TrimSpace(string(out))
}

// isAffected reports whether the paths include the bug's description, the file that it is planted in,
// the file that declares its test, or that test's script.
func (m mutant) isAffected(t *testing.T, tree fs.FS, paths []string) bool {
	t.Helper()
	test, subtest, _ := strings.Cut(m.test, "/")
	files := []string{"internal/test/mutants/testdata/" + m.name + ".txt", m.path, path.Join(m.where, "testdata", subtest+".txt")}
	if slices.ContainsFunc(files, func(file string) bool { return slices.Contains(paths, file) }) {
		return true
	}

	testFiles, err := fs.Glob(tree, path.Join(m.where, "*_test.go"))
	require.NoError(t, err)
	return slices.ContainsFunc(testFiles, func(file string) bool {
		if !slices.Contains(paths, file) {
			return false
		}
		text, err := fs.ReadFile(tree, file)
		require.NoError(t, err)
		return strings.Contains(string(text), "\nfunc "+test+"(")
	})
}

// hasTurn reports whether the bug runs in a history with that many commits. Its turn depends on its name
// alone, so that adding other bugs cannot make it miss one.
func (m mutant) hasTurn(commits int) bool {
	return int(crc32.ChecksumIEEE([]byte(m.name))%turns) == commits%turns
}

func TestChangedBugs(t *testing.T) {
	m := mutant{name: "bug", where: "./node", test: "TestScripts/pause", path: "quorum/put.go"}
	tree := fstest.MapFS{
		"node/script_test.go": {Data: []byte("package node\nfunc TestScripts(t *testing.T) {}")},
		"node/other_test.go":  {Data: []byte("package node\nfunc TestScriptsParse(t *testing.T) {}")},
	}
	for changed, want := range map[string]bool{
		"internal/test/mutants/testdata/bug.txt":   true,
		"quorum/put.go":                            true,
		"node/script_test.go":                      true,
		"node/testdata/pause.txt":                  true,
		"internal/test/mutants/testdata/other.txt": false,
		"quorum/get.go":                            false,
		"node/other_test.go":                       false,
		"node/deleted_test.go":                     false,
	} {
		assert.Equal(t, want, m.isAffected(t, tree, []string{"README.md", changed}), changed)
	}
}

func TestEveryBugHasOneTurn(t *testing.T) {
	const count, firstCommit = 500, 1234
	runs := map[string]int{}
	for commits := firstCommit; commits < firstCommit+turns; commits++ {
		selected := 0
		for i := range count {
			if m := (mutant{name: fmt.Sprint("bug-", i)}); m.hasTurn(commits) {
				runs[m.name]++
				selected++
			}
		}
		assert.InDelta(t, count/turns, selected, count/turns/2, "bugs in the turn of commit %d", commits)
	}
	assert.Len(t, runs, count)
	for name, n := range runs {
		assert.Equal(t, 1, n, name)
	}
}
