//go:build system

package e2e

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
)

// F49: a rolling upgrade to a release that also supports the next version of the replica protocol.
// Both releases serve together, the ring grows while versions are mixed, and a node can be
// downgraded at any time. At most one request in a thousand fails.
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
	began := time.Now()

	upgrade := func(p *process, to string) {
		t.Helper()
		otherNode(nodes, p).cli("safe-to-stop", p.Name, "--wait")
		p.drain()
		p.Binary = to
		p.start()
		p.waitReady(time.Minute)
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
	seen := c.between(began, time.Now())
	t.Logf("%d requests, %.3f %% succeeded, p99 %v", seen.all, seen.successRate(), seen.p99)
	c.checkSuccessRate("while releases were mixed", seen, 0)
	for _, p := range all {
		assert.NoError(t, checkAliveCount(t.Context(), adminAPIs(p)[0], 4))
	}
	c.finish()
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
