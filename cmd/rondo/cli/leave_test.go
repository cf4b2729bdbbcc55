package cli

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const (
	nodeN4     = `{"name":"n4","id":"a4","ring_retired":7}`
	nodeN4Gone = `{"name":"n4","id":"a4","ring_retired":10}`

	leaveFilling = `{"ring":8,"phase":"transferring","min_version":5,"change":{"ring":8,"phase":"transferring",` +
		`"since_s":1,"adds":[],"removes":["n4"],"lost":[],"bytes_done":1,"bytes_total":100,` +
		`"waits_for":["n1: receiving new partitions"],"nodes":[]},"partitions":[]}`
	leaveLeft = `{"ring":10,"phase":"stable","min_version":9,"change":{"ring":10,"phase":"stable",` +
		`"adds":[],"removes":[],"lost":[],"waits_for":["n4 still holds 3 partitions"],"nodes":[]},` +
		`"partitions":[]}`
	leaveKept = `{"ring":10,"phase":"stable","min_version":9,"change":{"ring":10,"phase":"stable",` +
		`"adds":[],"removes":[],"lost":[],"waits_for":["n4 keeps 12 objects for others"],` +
		`"nodes":[]},"partitions":[]}`
	leaveGone = `{"ring":10,"phase":"stable","min_version":9,"change":null,"partitions":[]}`
)

// shrinking is the story in which n4 leaves three others.
func shrinking() *ringStory {
	const four = "n1:member n2:member n3:member n4:"
	return &ringStory{
		steps: []ringStep{
			{ring: ringBefore, members: four + "member", node: nodeN4},
			{ring: leaveFilling, members: four + "leaving"},
			{ring: leaveFilling, members: four + "leaving"},
			{ring: leaveLeft, members: four + "none"},
			{ring: leaveKept, members: four + "none"},
			{ring: leaveGone, members: four + "none"}, // nothing is counted yet
			{ring: leaveGone, members: four + "none", node: nodeN4Gone},
		},
	}
}

// The command returns only after the node has left the ring and handed off its remaining data.
func TestLeave(t *testing.T) {
	y := shrinking()
	stdout, stderr, code := rondo(t, tell(t, y), "", "leave", "--yes")
	assert.Equal(t, shell.ExitOK, code, stderr)
	assert.Equal(t, []string{`{"remove":["a4"]}`}, y.posted)
	want := "n4 is leaving the ring: about 1.2 GiB to hand off, with ring 8.\nn4 has left: it is not in ring 10, and has handed off all its data. You can stop it permanently, once any consumers of buckets with keep_changes have caught up.\n"
	assert.Equal(t, want, stdout)
	has(t, "progress", stderr, "Ring 8, transferring for 1s: n4 leaves; 1 % of 100 B moved. Waiting: n1: receiving new partitions.",
		"n4 is no longer a member, and is still verifying the handoff: n4 still holds 3 partitions\n",
		"n4 is no longer a member, and is still verifying the handoff: n4 keeps 12 objects for others\n")

	y = shrinking()
	stdout, _, code = rondo(t, tell(t, y), "", "leave", "--yes", "--wait=false")
	assert.Equal(t, shell.ExitOK, code, stdout)
	assert.Regexp(t, "^n4 is leaving the ring", stdout)
	assert.Equal(t, 1, y.at, "it must not wait for later steps")
	stdout, _, code = rondo(t, tell(t, y), "", "leave", "--yes", "--wait=false")
	assert.Equal(t, shell.ExitOK, code, stdout)
	assert.Regexp(t, "^n4 is already leaving the ring", stdout)
	assert.Len(t, y.posted, 1)
	stdout, _, code = rondo(t, tell(t, y), "", "leave", "--yes")
	assert.Equal(t, shell.ExitOK, code, stdout)
	assert.Regexp(t, "^n4 has left", stdout)
	assert.Len(t, y.posted, 1)
}

// Leaving succeeds on a node that is not a member.
func TestLeaveWithoutMembership(t *testing.T) {
	y := shrinking()
	y.at = 6
	stdout, _, code := rondo(t, tell(t, y), "", "leave", "--yes")
	assert.Equal(t, shell.ExitOK, code)
	assert.Equal(t, "n4 is not a member of the ring: there is nothing to leave.\n", stdout)
	assert.Nil(t, y.posted)
	y = &ringStory{
		steps: []ringStep{{ring: `{"ring":0,"partitions":[]}`, members: "n4:none", node: nodeN4}},
	}
	stdout, _, code = rondo(t, tell(t, y), "", "leave", "--yes")
	assert.Equal(t, shell.ExitOK, code, "without a ring")
	assert.Contains(t, stdout, "not a member of a ring", "without a ring")
	y = shrinking()
	y.at, y.node = 3, nodeN4
	y.steps[3].ring = leaveLeft
	stdout, _, code = rondo(t, tell(t, y), "", "leave", "--yes", "--wait=false")
	assert.Equal(t, shell.ExitOK, code, "with leftovers")
	assert.Equal(t, "n4 is no longer a member, and is still verifying the handoff: n4 still holds 3 partitions.\n", stdout, "with leftovers")
}

// If the ring cannot shrink or the change is cancelled, the command reports it and exits with 1.
func TestLeaveFails(t *testing.T) {
	y := shrinking()
	y.refused = `409 {"code":"conflict","detail":"fewer than 3 members would stay",` +
		`"outcome":"not_applied","reasons":["fewer"],"plan":{"ring":7,"refused":["fewer than 3 members would stay"]}}`
	stdout, stderr, code := rondo(t, tell(t, y), "", "leave", "--yes")
	assert.Equal(t, shell.ExitFailure, code, stderr)
	assert.Empty(t, stdout)
	assert.Contains(t, stderr, "error: fewer than 3 members would stay")

	y = shrinking()
	y.steps = append(y.steps[:3:3], ringStep{
		ring: ringCancelled, members: "n1:member n2:member n3:member n4:member",
	})
	_, stderr, code = rondo(t, tell(t, y), "", "leave", "--yes")
	assert.Equal(t, shell.ExitFailure, code, "cancelled")
	assert.Contains(t, stderr, "error: the change was cancelled: n4 is a member of ring 9", "cancelled")
	assert.Len(t, y.posted, 1, "cancelled")
}

// The change is cancelled between the request for the members and that for the ring.
func TestLeaveIsCancelledBetweenTwoRequests(t *testing.T) {
	y := shrinking()
	f := tell(t, y)
	f.answer = func(r *http.Request, body string) (int, string) {
		if r.Method+" "+r.URL.Path == "GET /v1/cluster/ring" && y.at > 0 {
			y.steps, y.at = []ringStep{
				{ring: ringCancelled, members: "n1:member n2:member n3:member n4:member"},
			}, 0
		}
		return y.answer(r, body)
	}
	_, stderr, code := rondo(t, f, "", "leave", "--yes", "--timeout", "5s")
	assert.Equal(t, shell.ExitFailure, code, stderr)
	assert.Contains(t, stderr, "error: the change was cancelled: n4 is a member of ring 9")
	assert.Len(t, y.posted, 1)
}

// The command waits for another change in progress, so that nodes can leave in sequence.
func TestLeaveQueues(t *testing.T) {
	y := shrinking()
	y.steps[0].node = nodeN4
	f := tell(t, y)
	other := 3 // looks at the ring until the other change is over
	f.answer = func(r *http.Request, body string) (int, string) {
		if r.Method+" "+r.URL.Path == "GET /v1/cluster/ring" && y.at == 0 && other > 0 {
			other--
			return 200, strings.Replace(ringFilling, `"ring":8`, `"ring":7`, 1)
		}
		return y.answer(r, body)
	}
	stdout, stderr, code := rondo(t, f, "", "leave", "--yes")
	assert.Equal(t, shell.ExitOK, code, stderr)
	assert.Zero(t, other)
	require.Len(t, y.posted, 1)
	assert.Equal(t, 1, strings.Count(stderr, "another change is in progress; n4 leaves after it"))
	assert.Contains(t, stdout, "n4 has left")
	y, other = shrinking(), 3
	_, stderr, code = rondo(t, f, "", "leave", "--yes", "--wait=false")
	assert.Equal(t, shell.ExitFailure, code, "without waiting")
	assert.Contains(t, stderr, "error: another change is in progress", "without waiting")
	assert.Nil(t, y.posted, "without waiting")
	// The other change begins between the look and the request.
	y, other = shrinking(), 0
	refused := false
	f.answer = func(r *http.Request, body string) (int, string) {
		switch r.Method + " " + r.URL.Path {
		case "POST /v1/cluster/ring":
			if !refused {
				refused, other = true, 2
				return 409,
					`{"code":"conflict","detail":"a change is under way","outcome":"not_applied"}`
			}
		case "GET /v1/cluster/ring":
			if other > 0 {
				other--
				return 200, strings.Replace(ringFilling, `"ring":8`, `"ring":7`, 1)
			}
		}
		return y.answer(r, body)
	}
	stdout, stderr, code = rondo(t, f, "", "leave", "--yes")
	assert.Equal(t, shell.ExitOK, code, stderr)
	assert.True(t, refused, "the first attempt must lose the race")
	assert.Len(t, y.posted, 1)
	assert.Contains(t, stdout, "n4 has left")
}

// After Ctrl-C, the error says whether the node is still leaving. It is not if the command was
// waiting for another change.
func TestLeaveInterrupted(t *testing.T) {
	for _, c := range []struct {
		ring string // when the command comes
		want string
	}{
		{ringBefore, "interrupted: n4 is still leaving"},
		{strings.Replace(ringFilling, `"ring":8`, `"ring":7`, 1), "interrupted: the node has not started to leave"},
	} {
		y := shrinking()
		y.steps = []ringStep{{ring: c.ring, members: y.steps[0].members, node: nodeN4}, y.steps[1]}
		f := tell(t, y)
		ctx, cancel := context.WithCancel(t.Context())
		looks := 0
		f.answer = func(r *http.Request, body string) (int, string) {
			looks++
			if looks == 20 {
				cancel()
			}
			return y.answer(r, body)
		}
		var errs bytes.Buffer
		s := &shell.Session{
			Stdin: strings.NewReader(""), Stdout: io.Discard, Stderr: &errs,
			PollInterval: time.Millisecond, Env: f.env,
		}
		code := s.Run(ctx, newRootCommand(s), []string{"leave", "--yes"})
		assert.Equal(t, shell.ExitFailure, code)
		assert.Contains(t, errs.String(), c.want)
		cancel()
	}
}

// The leaving node is selected by --node. An argument is rejected with that advice.
func TestLeaveRejectsArguments(t *testing.T) {
	y := shrinking()
	_, stderr, code := rondo(t, tell(t, y), "", "leave", "--yes", "n4")
	assert.Equal(t, shell.ExitUsage, code, stderr)
	assert.Contains(t, stderr, "error: give the URL of the leaving node with --node")
	assert.Nil(t, y.posted)
}

// When --timeout expires, the error says what the command was waiting for.
func TestLeaveTimesOut(t *testing.T) {
	t.Parallel()
	y := shrinking()
	y.steps = append(y.steps[:1:1], ringStep{ring: leaveFilling, members: "n1:member n4:leaving"})
	_, stderr, code := rondo(t, tell(t, y), "", "leave", "--yes", "--timeout", "1s")
	assert.Equal(t, shell.ExitUnavailable, code, stderr)
	assert.Contains(t, stderr, "error: not done within 1s: Ring 8, transferring")
	assert.Contains(t, stderr, "next:  rondo ring status")
}

// A node that responds but cannot reach a majority is not reported as unresponsive.
func TestLeaveTimesOutWithoutAMajority(t *testing.T) {
	y := shrinking()
	f := tell(t, y)
	f.answer = func(r *http.Request, body string) (int, string) {
		if r.Method == http.MethodPost {
			<-r.Context().Done()
			return 503, `{"code":"ring_unavailable","detail":"nobody answers"}`
		}
		return y.answer(r, body)
	}
	_, stderr, code := rondo(t, f, "", "leave", "--yes", "--timeout", "500ms")
	assert.Equal(t, shell.ExitUnavailable, code, stderr)
	assert.Contains(t, stderr, "error: not done within 500ms: a majority of the members has not agreed yet")
}

func TestLeaveNeedsConfirmation(t *testing.T) {
	story := shrinking()
	_, stderr, code := rondo(t, tell(t, story), "", "leave")
	assert.Equal(t, shell.ExitUsage, code)
	assert.Contains(t, stderr, "rondo leave --yes")
	assert.Empty(t, story.posted)
}
