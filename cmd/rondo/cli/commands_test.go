package cli

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/test/effort"
)

func TestMain(m *testing.M) {
	// More tests at once than there are processors, because tests with a cluster mostly wait.
	if err := flag.Set("test.parallel", "6"); err != nil {
		panic(err)
	}
	code := m.Run()
	// Goroutines of goleveldb and memberlist end only a few seconds after Close.
	leak := goleak.Find()
	for deadline := time.Now().Add(20 * time.Second); leak != nil && time.Now().Before(deadline); {
		leak = goleak.Find()
	}
	if leak != nil {
		fmt.Fprintln(os.Stderr, leak)
		code = 1
	}
	os.Exit(code)
}

func TestBenchCommand(t *testing.T) {
	effort.RequireLinux(t, "the CPU times in /proc")
	f := newFake(t)
	stdout, stderr, code := rondo(t, f, "", "bench", "--load", "--keys", "20", "--connections", "2",
		"--duration", "500ms", "--warmup", "0", "--size", "100", "--w", "one", "--dw", "0", "--pid",
		fmt.Sprint(os.Getpid()))
	assert.Equal(t, shell.ExitOK, code, stderr)
	assert.Contains(t, stdout, "closed loop, 2 connections over 1 node, 50 % reads, 20 keys (uniform), 100 B of json, dw=0&w=one")
	assert.Contains(t, stdout, "Loaded 20 keys first")
	assert.Contains(t, stdout, " in the nodes, ")
	stdout, stderr, code = rondo(t, f, "", "bench", "--keys", "20", "--connections", "2",
		"--duration", "500ms", "--warmup", "0", "--rate", "200", "-o", "json")
	var result struct {
		Reads, Writes, All struct {
			Count      int
			Latency_ns map[string]float64
		}
		Unsent int
	}
	assert.Equal(t, shell.ExitOK, code, stderr)
	require.NoError(t, json.Unmarshal([]byte(stdout), &result), stdout)
	assert.Equal(t, 100, result.All.Count+result.Unsent, "scheduled requests in %s", stdout)
	assert.Positive(t, result.All.Latency_ns["p99"], stdout)
	f.refuse = func(*http.Request) (int, string) { return 503, "quorum_unavailable" }
	stdout, stderr, code = rondo(t, f, "", "bench", "--keys", "20", "--connections", "2", "--duration", "500ms", "--warmup", "0")
	assert.Equal(t, shell.ExitUnavailable, code, stderr)
	assert.Contains(t, stdout, " quorum_unavailable\n")
	f.refuse = func(*http.Request) (int, string) { return 400, "invalid_value" }
	_, stderr, code = rondo(t, f, "", "bench", "--load", "--keys", "200", "--connections", "2")
	assert.Equal(t, shell.ExitUnavailable, code, stderr)
	assert.Contains(t, stderr, "none of the first ")
	assert.Contains(t, stderr, "rondo status")
	f.refuse = func(*http.Request) (int, string) { return 400, "invalid_argument" }
	for _, args := range [][]string{
		{"--mix", "200"}, {"--connections", "0"}, {"--duration", "0"}, {"--r", "9"},
	} {
		_, _, code := rondo(t, f, "", append([]string{"bench"}, args...)...)
		if code != shell.ExitUsage {
			t.Errorf("%v: got exit %d, want %d", args, code, shell.ExitUsage)
		}
	}
	_, _, code = rondo(t, f, "", "bench", "--node", "127.0.0.1:1")
	if code != shell.ExitUnavailable {
		t.Errorf("nobody there: got exit %d, want %d", code, shell.ExitUnavailable)
	}
	_, stderr, code = rondo(t, f, "", "ring", "set", "n1", "--weight", "x")
	assert.Equal(t, shell.ExitUsage, code, "a weight of x")
	assert.Contains(t, stderr, `"x" for "--weight" flag: must be an integer`+"\n", "a weight of x")
}

// A command that is interrupted before it has any result says so.
func TestInterruptedBeforeOutput(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	f := newFake(t)
	for _, args := range [][]string{{"bench", "--warmup", "0"}, {"status", "--watch"}} {
		var out, errs strings.Builder
		s := &shell.Session{Stdin: strings.NewReader(""), Stdout: &out, Stderr: &errs, Env: f.env}
		code := s.Run(ctx, newRootCommand(s), args)
		assert.Equal(t, shell.ExitFailure, code, "%v:\n%s%s", args, &out, &errs)
		assert.Contains(t, errs.String(), "interrupted", "%v", args)
	}
}

// If a script's variable expands to "-h", the command does not run, and must not exit with 0.
func TestHelpFlagAmongArguments(t *testing.T) {
	f := newFake(t)
	for _, args := range [][]string{{"put", "b", "k", "-h"}, {"get", "b", "--help"}} {
		stdout, stderr, code := rondo(t, f, "", args...)
		assert.Equal(t, shell.ExitUsage, code, "%v", args)
		assert.Contains(t, stdout, "Usage:", "%v", args)
		assert.Contains(t, stderr, `begin with "-" go after "--"`, "%v", args)
	}
	for _, args := range [][]string{{"put", "-h"}, {"help", "put"}, {"config"}} {
		_, stderr, code := rondo(t, newFake(t), "", args...)
		assert.Equal(t, shell.ExitOK, code, "%v: %s", args, stderr)
	}
}

// An unknown bucket is reported as a likely typo. An empty one also gets the exit code for "not
// found".
func TestUnknownAndEmptyBuckets(t *testing.T) {
	f := newFake(t)
	f.pages = map[string]string{
		"/v1/node":    `{"name":"n1","id":"a1"}`,
		"/v1/cluster": `{"members":[{"name":"n1","id":"a1","state":"member","health":"alive"}]}`,
	}
	file := filepath.Join(t.TempDir(), "out")
	check := func(want int, said string, args ...string) {
		t.Helper()
		_, stderr, code := rondo(t, f, "", args...)
		assert.Equal(t, want, code, "%v", args)
		assert.Contains(t, stderr, said, "%v", args)
	}
	check(shell.ExitNotFound, "no bucket has held a key yet", "list", "carts")
	check(shell.ExitOK, "", "put", "carts/alice", "1")
	check(shell.ExitOK, "", "buckets", "set", "sessions", "--w", "one")
	check(shell.ExitNotFound, "there is no bucket cart\nnext:  known buckets: carts and sessions", "list", "cart")
	check(shell.ExitNotFound, "known buckets: carts and sessions", "export", "cart", file)
	_, err := os.Stat(file)
	assert.ErrorIs(t, err, os.ErrNotExist, "a file of the export that failed")
	check(shell.ExitNotFound, "bucket sessions has no key", "export", "sessions", file)
	check(shell.ExitOK, "", "list", "carts", "--prefix", "b")
	check(shell.ExitOK, "", "delete", "carts", "alice")
	check(shell.ExitNotFound, "bucket carts has no key", "list", "carts")
}

// An n above the number of members is allowed, because the ring may grow, but gets a warning.
func TestReplicationFactorAboveMemberCount(t *testing.T) {
	f := newFake(t)
	f.pages["/v1/cluster"] = `{"members":[{"name":"n1","state":"member"},{"name":"n2",` +
		`"state":"none"}]}`
	for n, want := range map[string]bool{"1": false, "2": true} {
		_, stderr, code := rondo(t, f, "", "buckets", "set", "carts", "--n", n)
		assert.Equal(t, shell.ExitOK, code, "n=%s: %s", n, stderr)
		warned := strings.Contains(stderr, "note: the ring has 1 member, so")
		assert.Equal(t, want, warned, "n=%s: whether it warns: %s", n, stderr)
	}
}

// With --node, config print shows that node's settings; otherwise those that serve would use.
func TestConfigOfANode(t *testing.T) {
	f := newFake(t)
	f.pages["/v1/node"] = `{"name":"n1","settings":[{"name":"zone","value":"b","source":"env"}]}`
	for node, want := range map[string]string{
		f.url: "SETTING  VALUE  SOURCE\nzone     b      env\n", "": "\nzone ",
	} {
		args := []string{"config", "print"}
		if node != "" {
			args = append(args, "--node", node)
		}
		stdout, stderr, code := rondo(t, f, "", args...)
		assert.Equal(t, shell.ExitOK, code, "%v: %s", args, stderr)
		assert.Contains(t, stdout, want, "%v", args)
	}
}

// Checks the exit code and the advice for each error response.
func TestExitCodes(t *testing.T) {
	f := newFake(t)
	for _, test := range []struct {
		status int
		code   string
		want   int
		next   string
	}{
		{400, "invalid_argument", shell.ExitUsage, "--help"},
		{404, "key_not_found", shell.ExitNotFound, "rondo list b"},
		{409, "too_many_siblings", shell.ExitFailure, "merge"},
		{404, "node_not_found", shell.ExitFailure, "rondo status"},
		{404, "user_not_found", shell.ExitFailure, "rondo user"},
		{409, "index_building", shell.ExitFailure, "later"},
		{503, "ring_unavailable", shell.ExitUnavailable, "majority"},
		{413, "too_large", shell.ExitFailure, "--max-value"},
		{503, "quorum_unavailable", shell.ExitUnavailable, "rondo status"},
		{503, "overloaded", shell.ExitUnavailable, "try again"},
		{503, "not_ready", shell.ExitUnavailable, "health --ready"},
		{504, "quorum_timeout", shell.ExitUnavailable, "--timeout"},
		{507, "insufficient_storage", shell.ExitUnavailable, "rondo status --all"},
		{500, "internal", shell.ExitFailure, "log"},
		{404, "", shell.ExitFailure, "is that a Rondo node"},
		{413, "", shell.ExitFailure, "client_max_body_size"}, // this and the next are of proxies
		{502, "", shell.ExitUnavailable, "proxy"},
	} {
		f.refuse = func(*http.Request) (int, string) { return test.status, test.code }
		_, stderr, code := rondo(t, f, "", "get", "b", "k")
		assert.Equal(t, test.want, code, "%d %s", test.status, test.code)
		assert.Contains(t, stderr, "error: ", "%d %s", test.status, test.code)
		assert.Contains(t, stderr, "next:  ", "%d %s", test.status, test.code)
		assert.Contains(t, stderr, test.next, "%d %s", test.status, test.code)
	}
}

// A revision is empty if the command that should have printed it has failed. Without its condition,
// the write would take somebody else's lock.
func TestEmptyRevision(t *testing.T) {
	f := newFake(t)
	for _, args := range [][]string{
		{"put", "locks", "a", "me"},
		{"patch", "locks", "a", "{}"},
		{"delete", "locks", "a"},
		{"delete", "locks", "a", "b"},
	} {
		_, stderr, code := rondo(t, f, "", append(args, "--if-match", "")...)
		assert.Equal(t, shell.ExitUsage, code, "%v", args)
		assert.Contains(t, stderr, "--if-match is empty", "%v", args)
	}
	if len(f.keys) > 0 {
		t.Errorf("got %v written, want nothing", f.keys)
	}
}

// If the cluster fails halfway, the error reports the work that was already done.
func TestFailuresInTheMiddle(t *testing.T) {
	var keys []string
	for i := range api.MaxBatch + 1 {
		keys = append(keys, fmt.Sprint(i))
	}
	deleted := `{"results":[` + strings.Repeat(`{"status":200},`, api.MaxBatch-1) +
		`{"status":200}]}`
	for _, test := range []struct {
		args  []string
		first string // answer; "" = none
		said  string
	}{
		{append([]string{"delete", "b"}, keys...), deleted, "1,000 keys deleted, then: "},
		{[]string{"empty", "b", "--yes"}, "", "or more; run the same command"},
	} {
		var requests atomic.Int64
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch {
			case requests.Add(1) > 1:
				problem(w, http.StatusForbidden, "permission_denied", "no more", "")
			case test.first == "":
				panic(http.ErrAbortHandler)
			default:
				io.WriteString(w, test.first)
			}
		}))
		_, stderr, code := rondo(t, &fake{url: server.URL}, "", test.args...)
		assert.NotEqual(t, shell.ExitOK, code, test.args[0])
		assert.Contains(t, stderr, test.said, test.args[0])
		server.Close()
	}
}

func TestVersion(t *testing.T) {
	stdout, _, code := rondo(t, newFake(t), "", "version")
	assert.Equal(t, shell.ExitOK, code)
	assert.Regexp(t, "^rondo ", stdout)
	assert.Contains(t, stdout, "HTTP API v1")
}

// TestHelpHasExamples walks all commands.
func TestHelpHasExamples(t *testing.T) {
	for _, args := range []string{
		"put", "get", "delete", "list", "buckets", "buckets set", "buckets get", "buckets drop",
		"buckets list", "status", "ring", "ring add", "ring remove", "ring replace", "ring set",
		"region", "region list", "region add", "region remove", "region set", "region promote",
		"read-only", "read-only on", "read-only off",
		"ring status", "ring cancel", "ring limit", "leave", "safe-to-stop", "repair", "hints",
		"hints list", "hints pause", "hints resume", "tombstones", "explain", "import", "export",
		"bench", "ca", "watch", "backup", "backup list", "backup verify", "backup keep", "backup delete", "restore",
		"verify", "dev", "health", "version",
	} {
		stdout, _, code := rondo(t, newFake(t), "", append(strings.Fields(args), "--help")...)
		assert.Equal(t, shell.ExitOK, code, "%s --help", args)
		assert.Contains(t, stdout, "Examples:\n  ", "%s --help", args)
	}
}
