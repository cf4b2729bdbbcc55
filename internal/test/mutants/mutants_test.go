// Package mutants plants known bugs, one at a time, and checks that the test named by each one
// fails. This shows that the tests can detect the bugs they are meant to catch.
package mutants

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/artifacts"
	"github.com/rondodb/rondo/internal/test/effort"
)

// mutant is one known bug, as a text file of testdata describes it: a package and a test, then the
// file to change, the lines to replace, and the lines that replace them.
//
//	./quorum TestHistories
//	quorum/tally/read.go
//	--- before
//		case covered >= r:
//	--- after
//		case covered >= max(r-1, 1):
//
// The lines to replace must be in the file exactly once, in one function. Where the code has
// moved on, so must they. Flags may follow the test, such as -rapid.nofailfile where a property
// would leave a file behind, or -test.count where the bug needs more runs than defaultRuns.
type mutant struct {
	name, where, test, path, before, after string
	flags                                  []string
}

// defaultRuns is how often a test may run to find its bug. Seeds do not determine goroutine scheduling,
// so a randomized test misses its bug in some runs. The first failure ends the runs.
const defaultRuns = "-test.count=8"

func parse(text string) (m mutant, ok bool) {
	head, rest, first := strings.Cut(text, "\n--- before\n")
	command, path, second := strings.Cut(head, "\n")
	before, after, third := strings.Cut(rest, "\n--- after\n")
	words := strings.Fields(command)
	if !first || !second || !third || before == "" || len(words) < 2 {
		return m, false
	}
	return mutant{
		where: words[0], test: words[1], flags: words[2:],
		path: path, before: before, after: strings.TrimSuffix(after, "\n"),
	}, true
}

// TestMutants checks that each bug still applies to the source. At full effort it also compiles all
// of them, disabled, into an overlay of the source, and enables those that -bugs selects, one at a time.
func TestMutants(t *testing.T) {
	root, err := filepath.Abs("../../..")
	require.NoError(t, err)
	files, err := filepath.Glob("testdata/*.txt")
	require.NoError(t, err, "no mutants")
	require.NotEmpty(t, files, "no mutants")
	var all []mutant
	o := overlay{root: root, dir: t.TempDir(), files: map[string]*source{}}
	for _, file := range files {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		m, ok := parse(string(text))
		if !ok {
			t.Fatalf("%s is not in the form of a mutant: see the comment of this test's type", file)
		}
		m.name = strings.TrimSuffix(filepath.Base(file), ".txt")
		assert.NoError(t, o.plant(m), m.name)
		all = append(all, m)
	}
	if !effort.AtLeast(effort.Full) || t.Failed() {
		return
	}
	selected := selectMutants(t, root, all)
	fmt.Printf("running %d of %d planted bugs\n", len(selected), len(all))
	if len(selected) == 0 {
		return
	}
	binaries := t.TempDir()
	require.NoError(t, o.build(t.Context(), selected, binaries))
	for _, m := range selected {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			run := exec.CommandContext(t.Context(),
				filepath.Join(binaries, path.Base(m.where)+".test"),
				append([]string{
					defaultRuns, "-test.failfast", "-test.timeout=10m", "-test.paniconexit0",
					"-test.run=^" + strings.ReplaceAll(m.test, "/", "$/^") + "$",
				}, m.flags...)...)
			if m.where == "./node" {
				run.Args = append(run.Args, "-shrink=false") // only the failure matters here
			}
			run.Dir = filepath.Join(root, m.where)
			// The failure is expected, so its history and log are not kept.
			run.Env = append(os.Environ(), variable+"="+m.name, artifacts.Variable+"="+t.TempDir())
			out, err := run.CombinedOutput()
			require.Error(t, err, "%s does not find this bug:\n%s", m.test, out)
			if !bytes.Contains(out, []byte("--- FAIL: "+m.test)) {
				t.Errorf("got %v, want a failure of %s:\n%s", err, m.test, out)
			}
		})
	}
}
