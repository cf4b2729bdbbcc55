//go:build unix

package e2e

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/test/poll"
)

// The core scenario, on three real processes: a write through one node is readable through another,
// reads and writes continue while a node is down, and that node catches up when it returns.
func TestClusterSurvivesANodeFailure(t *testing.T) {
	t.Parallel()
	dev := startDev(t)
	nodes, console := dev.readAddresses()
	const key = "/v1/kv/carts/alice"

	mustCall(t, http.StatusOK, "PUT", nodes[0]+key+"?w=all&timeout=30s", `["tea"]`)
	wantValue(t, nodes[2]+key, `["tea"]`)

	mustCall(t, http.StatusOK, "POST", console+"/play/nodes/n3/kill", "")
	mustCall(t, http.StatusOK, "PUT", nodes[0]+key+"?timeout=30s", `["tea","milk"]`)
	wantValue(t, nodes[1]+key, `["tea","milk"]`)
	mustCall(t, http.StatusServiceUnavailable, "GET", nodes[1]+key+"?r=all&timeout=30s", "")

	// A read with r=1 repairs nothing, and the node uses its own replica once it has caught up. Only
	// hinted handoff or anti-entropy can then make it return the new value.
	mustCall(t, http.StatusOK, "POST", console+"/play/nodes/n3/restore", "")
	poll.Until(t, "the restarted node to catch up", time.Minute, 50*time.Millisecond, func() error {
		_, metrics, metricsErr := request(t.Context(), "GET", nodes[2]+"/metrics", nil, nil)
		caughtUp := strings.Contains(string(metrics), "\nrondo_catching_up_partitions 0\n")
		_, body, err := request(t.Context(), "GET", nodes[2]+key+"?r=1&raw=true", nil, nil)
		return errors.Join(metricsErr, err, poll.Expect(caughtUp, "partitions are still catching up"), poll.Equal(`["tea","milk"]`, string(body)))
	})

	dev.interrupt()
	dev.end(shell.ExitOK, false)
}

func mustCall(t *testing.T, wantStatus int, method, url, body string) string {
	t.Helper()
	status, answer, err := request(t.Context(), method, url, strings.NewReader(body), nil)
	require.NoError(t, err, "%s %s", method, url)
	require.Equal(t, wantStatus, status, "%s %s: %s", method, url, answer)
	return string(answer)
}

// wantValue checks the result of a quorum read.
func wantValue(t *testing.T, url, want string) {
	t.Helper()
	if got := mustCall(t, http.StatusOK, "GET", url+"?raw=true&timeout=30s", ""); got != want {
		t.Fatalf("GET %s: got %s, want %s", url, got, want)
	}
}
