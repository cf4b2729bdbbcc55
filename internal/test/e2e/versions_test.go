//go:build system

package e2e

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/poll"
)

// F49: a rolling upgrade to a release that also supports the next version of the replica protocol.
// Both releases serve together, the ring grows while versions are mixed, and a node can be
// downgraded at any time. At most one request in a thousand fails. A watch of a bucket with
// keep_changes resumes through each restarted node without a reset.
func TestMixedVersions(t *testing.T) {
	t.Parallel()
	next, err := nextBinary()
	require.NoError(t, err)
	nodes := startCluster(t, 3, "--auto-join", "false")
	n4 := newNode(t, nodes[0], 4)
	n4.Binary = next
	fill(t, 5000, 1000, nodes...)
	awaitSettled(t, nodes...)
	all := append(nodes[:3:3], n4)
	c := startClients(t, verify.Config{Clients: 8, Pace: pace(), Seed: 1}, all...)
	c.await(time.Now(), 500)
	feed := startResumedWatch(t, nodes[0])
	began := time.Now()

	upgrade := func(p *process, to string) {
		t.Helper()
		otherNode(nodes, p).cli("safe-to-stop", p.Name, "--wait")
		p.drain()
		feed.write(otherNode(nodes, p))
		p.Binary = to
		p.start()
		p.waitReady(time.Minute)
		feed.resume(p)
	}
	old := nodes[0].Binary
	upgrade(nodes[0], next)
	n4.start()
	awaitAliveCount(t, 4, all...)
	_, err = adminAPIs(nodes[0])[0].Change(t.Context(), api.RingChange{Add: []string{"n4"}})
	require.NoError(t, err, "the ring is to grow with releases mixed")
	awaitSettled(t, all...)
	upgrade(nodes[1], next)
	upgrade(nodes[0], old) // roll one node back
	upgrade(nodes[0], next)
	upgrade(nodes[2], next)
	_, err = adminAPIs(nodes[2])[0].Change(t.Context(), api.RingChange{Remove: []string{"n4"}})
	require.NoError(t, err, "the ring is to shrink after the upgrade")
	awaitSettled(t, nodes...)
	feed.write(nodes[0])
	feed.resume(nodes[1])
	seen := c.between(began, time.Now())
	t.Logf("%d requests, %.3f %% succeeded, p99 %v", seen.all, seen.successRate(), seen.p99)
	c.checkSuccessRate("while releases were mixed", seen, 0)
	for _, p := range all {
		assert.NoError(t, checkAliveCount(t.Context(), adminAPIs(p)[0], 4))
	}
	c.finish()
}

// The bucket of a resumedWatch, and its settings.
const (
	resumedBucket   = "resumed"
	resumedSettings = `{"keep_changes":"48h"}`
)

// resumedWatch takes the token of a watch from node to node.
type resumedWatch struct {
	t      *testing.T
	token  string
	writes int // also the name of the latest key
}

func startResumedWatch(t *testing.T, p *process) *resumedWatch {
	t.Helper()
	eventually(t, time.Minute, func(ctx context.Context) error { // until p knows that all members support it
		status, body, err := request(ctx, http.MethodPatch, p.url+"/v1/buckets/"+resumedBucket, strings.NewReader(resumedSettings), nil)
		return poll.Expect(status == http.StatusOK, "status %d: %s: %v", status, body, err)
	})
	w := &resumedWatch{t: t}
	w.readUntil(p, func(event api.WatchEvent) bool { return !event.Reset })
	return w
}

// write adds a key.
func (w *resumedWatch) write(p *process) {
	w.t.Helper()
	w.writes++
	status, body, err := request(w.t.Context(), http.MethodPut, fmt.Sprintf("%s/v1/kv/%s/%d?timeout=30s", p.url, resumedBucket, w.writes), strings.NewReader("v"), nil)
	require.NoError(w.t, err)
	require.Equal(w.t, http.StatusOK, status, "%s", body)
}

// resume waits for the event of the latest key.
func (w *resumedWatch) resume(p *process) {
	w.t.Helper()
	w.readUntil(p, func(event api.WatchEvent) bool {
		require.False(w.t, event.Reset, "%s has sent a reset: %s", p.Name, event.Reason)
		return string(event.Key) == fmt.Sprint(w.writes) && len(event.Values) > 0
	})
}

// readUntil reads pages until one has a wanted line.
func (w *resumedWatch) readUntil(p *process, isWanted func(api.WatchEvent) bool) {
	w.t.Helper()
	eventually(w.t, time.Minute, func(ctx context.Context) error {
		status, body, err := request(ctx, http.MethodGet, p.url+"/v1/watch/"+resumedBucket+"?wait=1ms&since="+w.token, nil, nil)
		if err != nil {
			return err
		}
		if status != http.StatusOK {
			return fmt.Errorf("status %d: %s", status, body)
		}
		found := false
		for line := range bytes.Lines(body) {
			var event api.WatchEvent
			require.NoError(w.t, json.Unmarshal(line, &event))
			found = isWanted(event) || found
			w.token = cmp.Or(event.ResumeToken, w.token)
		}
		return poll.Expect(found, "%s has not sent the event; its last page is %s", p.Name, body)
	})
}

// otherNode returns another node, which can be queried while p is down.
func otherNode(nodes []*process, p *process) *process {
	for _, other := range nodes {
		if other != p {
			return other
		}
	}
	return p
}
