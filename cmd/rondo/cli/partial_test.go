package cli

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

func TestScriptsReceiveWholeResults(t *testing.T) {
	t.Parallel()
	f := &fake{url: cluster(t)}

	t.Run("keys", func(t *testing.T) {
		const keys = 1100
		var lines strings.Builder
		for i := range keys {
			fmt.Fprintf(&lines, `{"key":"k%d","value":1}`+"\n", i)
		}
		_, stderr, code := rondo(t, f, lines.String(), "import", "many")
		require.Equal(t, shell.ExitOK, code, stderr)

		assert.Equal(t, keys, strings.Count(piped(t, f, "list", "many"), "\n"))
		assert.Equal(t, keys, strings.Count(piped(t, f, "list", "many", "-o", "json"), `"k`)-2, "two pages")
		assert.Equal(t, 7, strings.Count(piped(t, f, "list", "many", "--limit", "7"), "\n"))
		stdout, stderr, _ := atTerminal(t, f, "", "list", "many")
		assert.Equal(t, keysOnTerminal, strings.Count(stdout, "\n"))
		assert.Contains(t, stderr, "there may be more keys")
	})

	older := strings.Repeat("a", 100)
	newer := strings.Repeat("b", 100)
	piped(t, f, "put", "long", "k", older)
	piped(t, f, "put", "long", "k", newer, "--add-sibling")

	t.Run("values and siblings", func(t *testing.T) {
		for _, command := range []string{"get long k -o table", "list long --values", "watch long --limit 1"} {
			stdout := piped(t, f, split(command)...)
			assert.Contains(t, stdout, older, command)
			assert.Contains(t, stdout, newer, command)
		}
	})

	t.Run("an export that fails midway", func(t *testing.T) {
		// The key with siblings stops the export. Some of the other keys precede it in ring order.
		piped(t, f, "copy", "long", "many")
		stdout, _, code := rondo(t, f, "", "export", "many", "--siblings", "fail")
		assert.Equal(t, shell.ExitFailure, code)
		_, stderr, code := rondo(t, f, stdout, "import", "cut")
		assert.Equal(t, shell.ExitFailure, code)
		assert.Contains(t, stderr, "keys are missing")
	})
}

func TestPartialResultsFail(t *testing.T) {
	fullPage := `{"events":[` + strings.Repeat(`{"text":"x"},`, 999) + `{"text":"x"}]}`
	for _, test := range []struct {
		command, path, response string
		want                    int
		says                    string
	}{
		{"events", "/v1/events", fullPage, shell.ExitFailure, "older events may be missing"},
		{"events --limit 1000", "/v1/events", fullPage, shell.ExitOK, ""},
		{"events -o json", "/v1/events", `{"unreachable":{"n3":"down"}}`, shell.ExitUnavailable, "lacks the events of n3"},
		{"buckets", "/v1/buckets", `{"partial":true}`, shell.ExitUnavailable, "buckets may be missing"},
		{"advise", "/v1/advice", `{"unreachable":{"n3":"down"}}`, shell.ExitUnavailable, "lacks the samples of 1 node"},
		{"advise", "/v1/advice", `{"partial":true}`, shell.ExitUnavailable, "lacks the samples of some nodes"},
		{"hints -o json", "/v1/hints", `{"known":false}`, shell.ExitUnavailable, "still counting"},
		{"hints list", "/v1/hints", `{"known":true}`, shell.ExitOK, ""},
		{"advise -o json", "/v1/advice", `{"more_buckets":2}`, shell.ExitFailure, "lacks 2 buckets"},
		{"status -o json", "/v1/node", `not JSON`, exitDegraded, "the status is incomplete"},
		{"status", "/v1/cluster/read-only", `not JSON`, exitDegraded, "the status is incomplete"},
	} {
		f := newFake(t)
		f.pages = fixtures()
		f.pages["/v1/cluster/health"] = `{"status":"healthy"}`
		f.answer = func(r *http.Request, _ string) (int, string) {
			if r.URL.Path != test.path {
				return 0, ""
			}
			return http.StatusOK, test.response
		}
		_, stderr, code := rondo(t, f, "", split(test.command)...)
		assert.Equal(t, test.want, code, test.command)
		assert.Contains(t, stderr, test.says, test.command)
	}
}

func TestInterruptedBenchFails(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	f := newFake(t)
	var writes atomic.Int32
	f.answer = func(r *http.Request, _ string) (int, string) {
		if r.Method == http.MethodPut && writes.Add(1) == 20 {
			interrupt()
		}
		return 0, ""
	}
	var stdout, stderr strings.Builder
	s := &shell.Session{Stdout: &stdout, Stderr: &stderr, Env: f.env}
	code := s.Run(ctx, newRootCommand(s), split("bench --mix 0 --connections 1 --warmup 0 --duration 1m"))
	assert.Equal(t, shell.ExitFailure, code)
	assert.NotEmpty(t, stdout.String(), "the results so far")
	assert.Contains(t, stderr.String(), "interrupted")
}

type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

func TestOutputToAFullDiskFails(t *testing.T) {
	f := newFake(t)
	piped(t, f, "put", "b", "k", "1")
	for _, command := range []string{"--help", "help get", "serve --help", "--version", "completion bash", "get b k", "list b", "export b"} {
		var stderr strings.Builder
		s := &shell.Session{Stdout: fullDisk{}, Stderr: &stderr, Env: f.env}
		assert.Equal(t, shell.ExitFailure, s.Run(t.Context(), newRootCommand(s), split(command)), command)
		assert.Contains(t, stderr.String(), syscall.ENOSPC.Error(), command)
	}
}
