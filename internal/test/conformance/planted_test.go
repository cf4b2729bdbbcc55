//go:build system && linux

package conformance

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// edit replaces text that occurs once in a file. For Go, the file is in the source tree. Otherwise, it
// is in the installed package.
type edit struct{ file, before, after string }

// plantedBugs break one rule each, in every client.
var plantedBugs = []struct {
	name     string
	scenario func(*scenario) // which must fail
	symptom  string          // is in the message of that failure

	golang, python, typescript edit
}{
	{
		name:       "repeats an unsafe write",
		scenario:   retryScenarios()["disconnect, unsafe writes"],
		symptom:    "the attempts of patch",
		golang:     edit{"client/failover.go", "r.isIdempotent() || e.Outcome == api.NotApplied", "true"},
		python:     edit{"rondodb/_failover.py", "request.idempotent or isinstance(error, NotAppliedError)", "True"},
		typescript: edit{"node_modules/rondodb/dist/request.js", "isIdempotent(request) || error instanceof NotAppliedError", "true"},
	},
	{
		name:       "changes the idempotency key",
		scenario:   (*scenario).severalRounds,
		symptom:    "the number of increments",
		golang:     edit{"client/idempotency.go", "if !write.uncertain {", "if true {"},
		python:     edit{"rondodb/_idempotency.py", "if not request.uncertain:", "if True:"},
		typescript: edit{"node_modules/rondodb/dist/idempotency.js", "if (!this.uncertain)", "if (true)"},
	},
	{
		name:       "forgets an unknown outcome",
		scenario:   (*scenario).unknownThenRefused,
		symptom:    "the outcome of",
		golang:     edit{"client/idempotency.go", "e.Outcome = api.Unknown", ""},
		python:     edit{"rondodb/_failover.py", "return unknown", "return error"},
		typescript: edit{"node_modules/rondodb/dist/request.js", "if (!superseded)", "if (false)"},
	},
	{
		name:       "gives up on overload",
		scenario:   (*scenario).overloadedNode,
		symptom:    "overloaded",
		golang:     edit{"client/retry.go", "!isOverloadRefusal(&e.Problem)", "true"},
		python:     edit{"rondodb/_failover.py", "if not is_overload_refusal(error):", "if True:"},
		typescript: edit{"node_modules/rondodb/dist/transport.js", "!isOverloadRefusal(result)", "true"},
	},
}

// testPlantedBugs shows that the scenarios can fail.
func (s suite) testPlantedBugs(t *testing.T) {
	for _, bug := range plantedBugs {
		for _, impl := range s.clients {
			t.Run(impl.name+"/"+bug.name, func(t *testing.T) {
				t.Parallel()
				switch impl.name {
				case "go":
					impl.dir = bug.golang.buildDriver(t)
				case "typescript":
					impl.dir = bug.typescript.applyToCopy(t, impl.dir)
				default:
					impl.dir = bug.python.applyToCopy(t, impl.dir)
				}
				recorder := &failureRecorder{TB: t}
				run := s.newScenario(recorder, s.startDriver(t, impl))
				var running sync.WaitGroup
				running.Go(func() { bug.scenario(run) }) // FailNow ends this goroutine
				running.Wait()
				assert.Contains(t, recorder.messages.String(), bug.symptom, "the scenario must find the bug")
			})
		}
	}
}

// apply writes an edited copy of a file.
func (e edit) apply(t *testing.T, from, to string) {
	text, err := os.ReadFile(from)
	require.NoError(t, err)
	require.Equal(t, 1, strings.Count(string(text), e.before), "%s has changed: update the planted bug %q", e.file, e.before)
	require.NoError(t, os.WriteFile(to, []byte(strings.Replace(string(text), e.before, e.after, 1)), 0o600))
}

// applyToCopy returns an edited copy of a directory.
func (e edit) applyToCopy(t *testing.T, installed string) string {
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, os.DirFS(installed)))
	e.apply(t, filepath.Join(installed, e.file), filepath.Join(dir, e.file))
	return dir
}

// buildDriver returns a directory with a driver for the edited Go client.
func (e edit) buildDriver(t *testing.T) string {
	dir := t.TempDir()
	original := filepath.Join(root, e.file)
	edited := filepath.Join(dir, "edited.go")
	e.apply(t, original, edited)
	overlay := filepath.Join(dir, "overlay.json")
	require.NoError(t, os.WriteFile(overlay, fmt.Appendf(nil, `{"Replace":{%q:%q}}`, original, edited), 0o600))
	buildGo(t, dir, "-overlay", overlay, "./godriver")
	return dir
}

// failureRecorder collects the failed assertions of one goroutine, instead of failing the test.
type failureRecorder struct {
	testing.TB
	messages strings.Builder
}

func (r *failureRecorder) Errorf(format string, args ...any) {
	fmt.Fprintf(&r.messages, format, args...)
}

func (r *failureRecorder) FailNow() { runtime.Goexit() }
