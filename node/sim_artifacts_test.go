package node

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/internal/test/artifacts"
)

// files returns the log of a simulation and, if it has had a load, the history. They do not refer to the
// simulation, so that its nodes and disks can be garbage collected.
func (s *simulation) files() artifacts.Files {
	files := artifacts.Files{"log.txt": artifacts.Text(s.log.String() + "\n")}
	if s.load == nil {
		return files
	}
	history := s.load.History()
	if s.result != nil {
		history = s.result.History // as it was checked, with the allowances for clocks and failovers
	}
	files["history.jsonl"] = func(w io.Writer) error { return check.Save(w, history) }
	return files
}

// keepIfFailed saves the files when the test ends, if it has failed by then.
func keepIfFailed(t *testing.T, files artifacts.Files) {
	t.Cleanup(func() { files.SaveIfFailed(t) })
}

// TestFailedSimulationKeepsItsFiles runs itself in another process, where two simulations fail and one
// passes.
func TestFailedSimulationKeepsItsFiles(t *testing.T) {
	const childVariable = "FAIL_SIMULATIONS"
	if os.Getenv(childVariable) != "" {
		failSimulations(t)
		return
	}

	t.Parallel()
	parent := t.TempDir()
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), childVariable+"=1", artifacts.Variable+"="+parent)
	output, err := child.CombinedOutput()
	require.Error(t, err, "%s", output)
	assert.Contains(t, string(output), "make replay RUN="+t.Name()+" SEED=7 ")

	printed := regexp.MustCompile(`the whole history and log are in (.+)`).FindAllSubmatch(output, -1)
	require.Len(t, printed, 2, "%s", output)
	saved, err := os.ReadDir(parent)
	require.NoError(t, err)
	assert.Len(t, saved, 2, "only failed simulations are saved")

	for _, match := range printed {
		dir := string(match[1])
		log, err := os.ReadFile(filepath.Join(dir, "log.txt"))
		require.NoError(t, err)
		firstLine, _, _ := strings.Cut(string(log), "\n")
		assert.Regexp(t, `^t=0s .*node=n1`, firstLine, "the start of the log in %s", dir)

		file, err := os.Open(filepath.Join(dir, "history.jsonl"))
		require.NoError(t, err)
		history, err := check.Load(file)
		require.NoError(t, err)
		require.NoError(t, file.Close())
		assert.NotEmpty(t, history, "the history in %s", dir)
	}
}

// failSimulations fails a simulation of each kind before its history has been checked.
func failSimulations(t *testing.T) {
	script := []string{"cluster 1", "load clients=1 pace=100ms keys=1 quiet", "wait 1s"}
	t.Run("passes", func(t *testing.T) {
		runScript(t, 1, script[:1])
	})
	t.Run("script", func(t *testing.T) {
		runScript(t, 1, script)
		t.Fatal("fails on purpose")
	})
	t.Run("function/seed=7", func(t *testing.T) {
		simulatedAPI(t, func(a *apiTest) {
			a.do(script...)
			for i := range 10_000 {
				fmt.Fprintln(a.s.log, "a long log", i)
			}
			a.t.Fatal("fails on purpose")
		})
	})
}
