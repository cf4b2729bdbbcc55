package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// tell makes a fake that follows a story.
func tell(t *testing.T, y *ringStory) *fake {
	t.Helper()
	f := newFake(t)
	f.answer = y.answer
	return f
}

// atTerminal runs one command as if all streams were a terminal.
func atTerminal(t *testing.T, f *fake, stdin string, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	var out, errs bytes.Buffer
	s := &shell.Session{
		Stdin: strings.NewReader(stdin), Stdout: &out, Stderr: &errs, PollInterval: time.Millisecond,
		Env:              f.env,
		TerminalOverride: func(any) bool { return true },
	}
	code = s.Run(context.Background(), newRootCommand(s), args)
	return out.String(), errs.String(), code
}

// has fails the test where a text lacks something.
func has(t *testing.T, what, text string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(text, want) {
			t.Errorf("%s: got\n%s\nwant %q in it", what, text, want)
		}
	}
}

// On a terminal, only "yes" changes the ring. Without a terminal, --yes is required.
func TestRingChangeRequiresConfirmation(t *testing.T) {
	for _, c := range []struct {
		stdin string
		args  []string
		asked bool
		code  int
		made  bool
	}{
		{"y\n", nil, true, 0, true},
		{"YES", nil, true, 0, true},
		{"\n", nil, true, shell.ExitFailure, false},
		{"", nil, true, shell.ExitFailure, false},
		{"yesterday\n", nil, true, shell.ExitFailure, false},
		{"", []string{"--yes"}, false, 0, true},
		{"y\n", []string{"-o", "json"}, true, 0, true},
		{"", []string{"--dry-run"}, false, 0, false},
	} {
		y := growing()
		stdout, stderr, code := atTerminal(t, tell(t, y), c.stdin, append([]string{"ring", "add", "n4"}, c.args...)...)
		asked := strings.Contains(stderr, "Move about 1.2 GiB and change the ring? [y/N]")
		what := fmt.Sprintf("%q %v:\n%s%s", c.stdin, c.args, stdout, stderr)
		assert.Equal(t, c.code, code, what)
		assert.Equal(t, c.asked, asked, "whether it asks: %s", what)
		if c.made {
			assert.Len(t, y.posted, 1, what)
		} else {
			assert.Empty(t, y.posted, what)
		}
		if len(c.args) == 0 {
			assert.Equal(t, 1, strings.Count(stdout, "Ring 7: n4 joins."), "times that the plan is shown: %s", what)
		}
	}
	y := growing()
	for _, args := range [][]string{
		{"ring", "add", "n4"}, {"ring", "remove", "n2"}, {"ring", "cancel"}, {"accept-loss", "5f0c"},
	} {
		_, stderr, code := rondo(t, tell(t, y), "", args...)
		assert.Equal(t, shell.ExitUsage, code, "%v in a script", args)
		assert.Contains(t, stderr, "--yes", "%v in a script", args)
		assert.Nil(t, y.posted, "%v in a script", args)
	}
	y = growing()
	y.planID = `"id":"5be0",`
	_, stderr, code := atTerminal(t, tell(t, y), "y\n", "ring", "add", "n4")
	assert.Equal(t, shell.ExitOK, code, stderr)
	require.Len(t, y.posted, 1)
	assert.Contains(t, y.posted[0], `"plan":"5be0"`, "the confirmation applies to the plan that was shown")
}

// Checks the request that each command sends.
func TestRingCommandRequests(t *testing.T) {
	for args, want := range map[string]string{
		"add n4 n5":                `{"add":["n4","n5"]}`,
		"remove n2":                `{"remove":["n2"]}`,
		"replace n2 n5 n3 n6":      `{"replace":[{"old":"n2","new":"n5"},{"old":"n3","new":"n6"}]}`,
		"replace n2 n5":            `{"replace":[{"old":"n2","new":"n5"}]}`,
		"set n1 --weight 3":        `{"set":{"n1":{"weight":3}}}`,
		"set n1 --zone=":           `{"set":{"n1":{"zone":""}}}`,
		"set n1 --zone b --weight": "",
	} {
		y := growing()
		_, stderr, code := rondo(t, tell(t, y), "", append([]string{"ring"}, strings.Fields(args+" --yes")...)...)
		if want == "" {
			assert.Equal(t, shell.ExitUsage, code, args)
			assert.Nil(t, y.posted, args)
			continue
		}
		assert.Equal(t, shell.ExitOK, code, "%s: %s", args, stderr)
		assert.Equal(t, []string{want}, y.posted, args)
	}
}

// --wait follows a change until it is complete or cancelled.
func TestRingChangeWaits(t *testing.T) {
	stdout, stderr, code := rondo(t, tell(t, growing()), "", "ring", "add", "n4", "--yes", "--wait")
	assert.Equal(t, shell.ExitOK, code, stderr)
	assert.NotContains(t, stderr, "--watch")
	has(t, "stdout", stdout, "The change has started, with ring 8.", "The change is complete: ring 10 is stable.")
	has(t, "stderr", stderr, "Ring 8, transferring", "Ring 9, joint")

	y := growing()
	y.steps = append(y.steps[:4:4], ringStep{
		ring: ringCancelled, members: "n1:member n2:member n3:member n4:none",
	})
	stdout, stderr, code = rondo(t, tell(t, y), "", "ring", "add", "n4", "--yes", "--wait")
	assert.Equal(t, shell.ExitFailure, code, "cancelled")
	assert.NotContains(t, stdout, "over", "cancelled")
	has(t, "cancelled", stderr, "error: the change was cancelled: ring 9 has the old owners")

	stdout, stderr, code = rondo(t, tell(t, growing()), "", "ring", "add", "n4", "--yes", "--wait", "-o", "json")
	docs := json.NewDecoder(strings.NewReader(stdout))
	var begun, over struct {
		Ring uint64
		Done bool
	}
	err := docs.Decode(&begun)
	require.NoError(t, err)
	assert.Equal(t, uint64(8), begun.Ring)
	assert.Equal(t, shell.ExitOK, code)
	assert.Empty(t, stderr)
	err = docs.Decode(&over)
	require.NoError(t, err)
	assert.Equal(t, uint64(10), over.Ring)
	assert.True(t, over.Done, "the change must be done")
}

// With --wait, the request is retried for a limited time while a joining node is missing. No other
// error is retried.
func TestRingChangeWaitsForNodes(t *testing.T) {
	for _, c := range []struct {
		args    string
		problem string
		times   int // that the node answers so
		code    int
		asked   int
	}{
		{"add n4 --wait", `404 {"code":"node_not_found","detail":"there is no node n4"}`, 3, 0, 4},
		{"replace n1 n4 --wait", `404 {"code":"node_not_found","detail":"there is no node n4"}`, 3, 0, 4},
		{"add n4 --wait", `404 {"code":"node_not_found","detail":"there is no node n4"}`, 1000, shell.ExitFailure, 30},
		{"add n4", `404 {"code":"node_not_found","detail":"there is no node n4"}`, 1, shell.ExitFailure, 1},
		{"remove n4 --wait", `404 {"code":"node_not_found","detail":"there is no node n4"}`, 1, shell.ExitFailure, 1},
		{"add n4 --wait", `409 {"code":"conflict","detail":"n4 is a member already"}`, 1, shell.ExitFailure, 1},
		{"add n4 --wait", `503 {"code":"ring_unavailable","detail":"no majority","outcome":"unknown"}`, 1, shell.ExitUnavailable, 1},
	} {
		y, asked := growing(), 0
		f := tell(t, y)
		f.answer = func(r *http.Request, body string) (int, string) {
			if r.Method == http.MethodPost {
				asked++
				if asked <= c.times {
					return status(c.problem)
				}
			}
			return y.answer(r, body)
		}
		_, stderr, code := rondo(t, f, "", append([]string{"ring"}, strings.Fields(c.args+" --yes")...)...)
		what := fmt.Sprintf("%s, %d times %s:\n%s", c.args, c.times, c.problem, stderr)
		assert.Equal(t, c.code, code, what)
		assert.Equal(t, c.asked, asked, what)
		assert.LessOrEqual(t, strings.Count(stderr, "there is no node n4: waiting for it"), 1, what)
	}
}

// If later changes have followed before the next poll, the member list decides the result.
func TestRingChangeFollowedByOthers(t *testing.T) {
	later := strings.Replace(strings.Replace(ringAfter, `"ring":10`, `"ring":20`, 1), `"min_version":9`, `"min_version":19`, 1)
	for members, want := range map[string]int{
		"n1:member n2:member n3:member n4:member": 0,
		"n1:member n2:member n3:member n4:none":   shell.ExitFailure,
	} {
		y := growing()
		y.steps = []ringStep{y.steps[0], {ring: later, members: members}}
		if _, stderr, code := rondo(t, tell(t, y), "", "ring", "add", "n4", "--yes", "--wait"); code != want {
			t.Errorf("%s: got exit %d, want %d:\n%s", members, code, want, stderr)
		}
	}
}

// A rejected change prints its reasons once, and exits with 1.
func TestRingChangeRefused(t *testing.T) {
	plan := strings.Replace(growingPlan, `"refused":[]`, `"refused":["fewer than 3 members would stay","n2 is dead"]`, 1)
	y := growing()
	y.refused = `409 {"code":"conflict","detail":"the ring is not changed: n2 is dead",` +
		`"outcome":"not_applied","reasons":["a"],"plan":` + plan + `}`
	for _, args := range [][]string{{}, {"--wait"}} {
		stdout, stderr, code := rondo(t, tell(t, y), "", append([]string{"ring", "remove", "n2", "--yes"}, args...)...)
		assert.Equal(t, shell.ExitFailure, code, "%v", args)
		assert.Empty(t, stdout, "%v", args)
		assert.Equal(t, "error: the ring is not changed: n2 is dead (409 conflict; nothing was changed)\n", stderr, "%v", args)
	}
	stdout, _, code := rondo(t, tell(t, y), "", "ring", "remove", "n2", "--yes", "-o", "json")
	assert.Equal(t, shell.ExitFailure, code, "as JSON")
	assert.Contains(t, stdout, `"reasons":["a"]`, "as JSON")
	y.refused = `200 {"dry_run":true,"plan":` + plan + `}`
	stdout, stderr, code := rondo(t, tell(t, y), "", "ring", "remove", "n2", "--dry-run")
	const want = "Ring 7: n4 joins.\nRefused: fewer than 3 members would stay\nRefused: n2 is dead\n"
	assert.Equal(t, shell.ExitFailure, code, "a dry run")
	assert.Equal(t, want, stdout, "a dry run")
	assert.Empty(t, stderr, "a dry run")
	stdout, stderr, code = atTerminal(t, tell(t, y), "y\n", "ring", "remove", "n2")
	const refusal = "error: the ring was not changed: fewer than 3 members would stay; n2 is dead\n"
	assert.Equal(t, shell.ExitFailure, code, "at a terminal")
	assert.Empty(t, stdout, "at a terminal")
	assert.Equal(t, refusal, stderr, "at a terminal")
	y.refused = `503 {"code":"ring_unavailable","detail":"no majority","outcome":"unknown"}`
	_, stderr, code = rondo(t, tell(t, y), "", "ring", "add", "n4", "--yes")
	assert.Equal(t, shell.ExitUnavailable, code, "undecided")
	assert.Contains(t, stderr, "it may still take effect", "undecided")
	assert.Contains(t, stderr, "rondo ring status", "undecided")
}

// On a terminal, cancel shows the change in progress and asks for confirmation.
func TestRingCancel(t *testing.T) {
	for answer, want := range map[string]int{"y\n": 0, "n\n": shell.ExitFailure} {
		y := growing()
		y.at, y.cancelled = 1, &ringStep{ring: ringCancelled, members: "n1:member n2:member n3:member"}
		stdout, stderr, code := atTerminal(t, tell(t, y), answer, "ring", "cancel")
		assert.Equal(t, want, code, "answer %q: %s", answer, stderr)
		if want == shell.ExitOK {
			assert.Contains(t, stdout, "The change is cancelled. Ring 9", "answer %q", answer)
		} else {
			assert.NotContains(t, stdout, "The change is cancelled. Ring 9", "answer %q", answer)
		}
		has(t, "question", stderr, "Ring 8, transferring for 12.4s: n4 joins;", "Cancel it? [y/N]")
	}
	stdout, stderr, code := atTerminal(t, tell(t, growing()), "", "ring", "cancel")
	assert.Equal(t, shell.ExitFailure, code, "nothing to cancel:\n%s%s", stdout, stderr)
	assert.NotContains(t, stderr, "[y/N]")
	y := growing()
	y.at, y.cancelled = 1, &ringStep{ring: ringCancelled, members: "n1:member"}
	stdout, _, code = rondo(t, tell(t, y), "", "ring", "cancel", "--yes", "-o", "json")
	assert.Equal(t, shell.ExitOK, code)
	assert.Equal(t, "{\"ring\":9}\n", stdout)
}

// On a terminal, each frame replaces the previous one, and no line exceeds the terminal's width.
func TestRingWatchDrawsInPlace(t *testing.T) {
	y := growing()
	y.at = 5
	stdout, _, code := atTerminal(t, tell(t, y), "", "ring", "status", "--watch")
	has(t, "pictures", stdout, "[########------------]  44 %", "\x1b[5A\x1b[J", "Ring 9, joint", "Ring 10 is stable; n2 still holds")
	// two redraws of two sequences each
	assert.Equal(t, 4, strings.Count(stdout, "\x1b["), "escape sequences in %q", stdout)
	assert.Equal(t, shell.ExitOK, code)
}

// Watching survives temporary errors, and ends on a permanent one.
func TestRingWatchRetries(t *testing.T) {
	y := growing()
	y.at = 1
	f := tell(t, y)
	asked := 0
	f.answer = func(r *http.Request, body string) (int, string) {
		asked++
		if asked%2 == 0 {
			return 503, `{"code":"not_ready","detail":"it starts"}`
		}
		return y.answer(r, body)
	}
	stdout, stderr, code := rondo(t, f, "", "ring", "status", "--watch")
	assert.Equal(t, shell.ExitOK, code, stderr)
	assert.Contains(t, stdout, "Ring 10 is stable")
	n := strings.Count(stdout, "transferring for")
	assert.Equal(t, 1, n, "what did not change was told %d times:\n%s", n, stdout)
	has(t, "why nothing moves", stderr, "it starts (503 not_ready): retrying for up to 30s\n")
	y.at, asked = 1, 0 // a picture is not drawn over what was said below it
	stdout, _, _ = atTerminal(t, f, "", "ring", "status", "--watch")
	assert.Contains(t, stdout, "Ring 10 is stable", "on a terminal")
	assert.NotContains(t, stdout, "\x1b[", "on a terminal")
	f.answer = func(*http.Request, string) (int, string) {
		return 400, `{"code":"invalid_argument","detail":"no"}`
	}
	_, _, code = rondo(t, f, "", "ring", "status", "--watch")
	assert.Equal(t, shell.ExitUsage, code)
}

// An address that is unreachable from the start fails immediately, because it is probably wrong.
func TestWatchUnreachableNode(t *testing.T) {
	f := newFake(t)
	f.url = "http://127.0.0.1:1"
	for _, args := range [][]string{
		{"ring", "status", "--watch"}, {"leave", "--yes"}, {"safe-to-stop", "n1", "--wait"},
	} {
		_, stderr, code := rondo(t, f, "", args...)
		assert.Equal(t, shell.ExitUnavailable, code, "%v", args)
		assert.Contains(t, stderr, "check that a node is running there", "%v", args)
	}
}

// Covers a node that can be stopped immediately, after waiting, and not before the timeout.
func TestSafeToStop(t *testing.T) {
	t.Parallel()
	const not = `409 {"code":"conflict","detail":"no","reasons":["n1 stores 3 hints for n3"]}`
	told := func(safe ...string) *fake {
		y := growing()
		y.safe = safe
		return tell(t, y)
	}
	f := told(not, not, `503 {"code":"ring_unavailable","detail":"nobody answers"}`, `200 {"node":"n3","safe":true,"reasons":[]}`)
	stdout, stderr, code := rondo(t, f, "", "safe-to-stop", "n3", "--wait")
	assert.Equal(t, shell.ExitOK, code, stderr)
	assert.Equal(t, "n3 can be stopped: every quorum can be met without it.\n", stdout)
	assert.Equal(t, 1, strings.Count(stderr, "n1 stores 3 hints for n3"))
	f = told(not)
	_, stderr, code = rondo(t, f, "", "safe-to-stop", "n3", "--wait", "--timeout", "1s")
	assert.Equal(t, shell.ExitUnavailable, code, stderr)
	assert.Contains(t, stderr, "error: n3 cannot be stopped within 1s: n1 stores 3 hints for n3")
	f = told(`404 {"code":"node_not_found","detail":"there is no node n9"}`)
	_, stderr, code = rondo(t, f, "", "safe-to-stop", "n9", "--wait")
	assert.Equal(t, shell.ExitFailure, code, stderr)
	assert.Contains(t, stderr, "rondo status lists the nodes")
	f = told(`503 {"code":"ring_unavailable","detail":"nobody answers"}`)
	_, _, code = rondo(t, f, "", "safe-to-stop", "n1")
	assert.Equal(t, shell.ExitUnavailable, code)
}
