//go:build system

package e2e

import (
	"context"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/inspect"
)

// changes is a cluster whose ring changes under load.
type changes struct {
	t       *testing.T
	keys    int // number of preloaded keys, of size bytes each
	size    int
	clients *clients
	now     *api.Ring
	table   strings.Builder
}

const (
	steadyTime = 12 * time.Second // how long baseline latency is measured before each change
	// The polling interval. It is long because polling competes with the measured load for CPU.
	watchGap = 250 * time.Millisecond
)

// expected holds the expectations for a ring change.
type expected struct {
	plan     *api.RingPlan // nil for an automatic change
	inFlight int           // requests that may fail because a node is killed
}

// change calls do, which must lead to a ring with these owners, and checks the cost and the result.
func (c *changes) change(what string, owners []*process, do func() expected) {
	c.t.Helper()
	from := time.Now()
	if effort.AtLeast(effort.Nightly) {
		time.Sleep(steadyTime) // for the latencies in the table
	}
	c.clients.await(from, 300)
	before := c.clients.between(from, time.Now())
	c.clients.checkSuccessRate("before "+what, before, 0)
	received := bytesReceived{}
	stop := make(chan struct{})
	watched := make(chan struct{})
	go func() { // also while do waits for the change to complete
		defer close(watched)
		for {
			select {
			case <-stop:
				return
			case <-time.After(watchGap):
			}
			if r, err := inspect.Ask(c.t.Context(), adminAPIs(owners[0])[0], admin.Ring); err == nil {
				received.note(r)
			}
		}
	}()
	began := time.Now()
	e := do()
	var ring *api.Ring
	eventuallyEvery(c.t, watchGap, changeTime, func(ctx context.Context) (err error) {
		ring, err = inspect.Settled(ctx, adminAPIs(owners...), names(owners)...)
		return err
	})
	ended := time.Now()
	close(stop)
	<-watched
	c.clients.v.RecordEvent(what + ": done")

	bytes := received.sum()
	seen := c.clients.between(began, ended)
	c.clients.checkSuccessRate(what, seen, e.inFlight)
	gained := gains(c.now, ring)
	if e.plan != nil {
		c.checkBytesMoved(what, e.plan, gained, bytes)
	}
	c.checkBalanced(what, ring, owners)
	fmt.Fprintf(&c.table, "| %s | %.1f s | %d | %.1f | %.3f %% | %v | %v | %.2f |\n", what,
		ended.Sub(began).Seconds(), gained, bytes/(1<<20), seen.successRate(), before.p99.Round(100*time.Microsecond), seen.p99.Round(100*time.Microsecond),
		float64(seen.p99)/float64(before.p99))
	c.now = ring
}

// gains counts the partition replicas that have a new owner after a ring change.
func gains(before, after *api.Ring) (count int) {
	for i, p := range after.Partitions {
		for _, name := range p.Owners {
			if i >= len(before.Partitions) || !slices.Contains(before.Partitions[i].Owners, name) {
				count++
			}
		}
	}
	return count
}

// checkBytesMoved compares the bytes transferred with the necessary minimum and with the plan's
// estimate.
func (c *changes) checkBytesMoved(what string, plan *api.RingPlan, gained int, bytes float64) {
	c.t.Helper()
	payload := float64(gained) / float64(plan.Partitions) * float64(c.keys) * float64(c.size)
	least := float64(plan.Bytes) * float64(plan.MinimumMoves) / float64(max(1, plan.Moves))
	c.t.Logf("%s: %d replicas of partitions moved, %d forecast, %d the least possible; %.0f bytes moved, %d forecast, of these %.0f are values", what,
		gained, plan.Moves, plan.MinimumMoves, bytes, plan.Bytes, payload)
	if gained != plan.Moves {
		c.t.Errorf("%s: %d replicas moved, the plan said %d", what, gained, plan.Moves)
	}
	if bytes > 1.3*least {
		c.t.Errorf("%s: %.0f bytes moved, more than 1.3 times the least possible, %.0f", what, bytes, least)
	}
	if d := math.Abs(bytes - float64(plan.Bytes)); d > 0.1*float64(plan.Bytes)+64<<10 {
		c.t.Errorf("%s: %.0f bytes moved, %d forecast: more than 10 %% apart", what, bytes, plan.Bytes)
	}
	// Allow for keys, clocks and other metadata, and for the clients' writes.
	overhead := payload / float64(c.size) * 128
	assert.GreaterOrEqual(c.t, float64(plan.Bytes), payload, "%s: forecast bytes", what)
	assert.LessOrEqual(c.t, float64(plan.Bytes), 1.1*payload+overhead, "%s: forecast bytes", what)
}

// checkBalanced checks that every owner has its share of the partitions and of the keys, within 10 %.
// This implies that no node keeps data it does not own.
func (c *changes) checkBalanced(what string, ring *api.Ring, owners []*process) {
	c.t.Helper()
	share := inspect.PartitionCounts(ring)
	copies := 0
	for _, n := range share {
		copies += n
	}
	held, all := map[string]float64{}, 0.0
	for _, n := range adminAPIs(owners...) {
		a, err := inspect.Ask(c.t.Context(), n, admin.NodeStatusWithPartitions)
		require.NoError(c.t, err)
		held[n.Name] = float64(a.Keys)
		all += float64(a.Keys)
	}
	for name, count := range held {
		fair := float64(copies) / float64(len(owners))
		if math.Abs(float64(share[name])-fair) > 0.1*fair {
			c.t.Errorf("%s: %s owns %d of %d replicas, want within 10 %% of %.1f", what, name, share[name], copies, fair)
		}
		if want := all * float64(share[name]) / float64(copies); math.Abs(count-want) > 0.1*want {
			c.t.Errorf("%s: %s holds %.0f keys, want about %.0f", what, name, count, want)
		}
	}
	want := 3 * float64(c.keys)
	assert.GreaterOrEqual(c.t, all, want, "%s: keys on all nodes", what)
	assert.LessOrEqual(c.t, all, 1.2*want, "%s: keys on all nodes", what)
}

// Under load, a cluster grows from three nodes to five, shrinks to four and to three, and replaces
// a wiped node. No guarantee is violated, 99.9 % of the requests succeed, little more than the
// necessary data is transferred, and the plan predicts that amount. Every node ends up with its
// share of the data and no more. Latency is reported, but not asserted.
func TestRingChangesUnderLoad(t *testing.T) {
	t.Parallel()
	c := &changes{t: t, keys: effort.PickNightly(5_000, 1_000_000), size: effort.PickNightly(1000, 100)}
	nodes := startCluster(t, 3, "--auto-replace", "3s", "--auto-join", "false")
	n4, n5 := newNode(t, nodes[0], 4), newNode(t, nodes[0], 5)
	n1, n2, n3 := nodes[0], nodes[1], nodes[2]
	all := []*process{n1, n2, n3, n4, n5}
	fill(t, c.keys, c.size, nodes...)
	c.now = awaitSettled(t, nodes...)

	c.clients = startClients(t, verify.Config{Clients: 8, Pace: pace(), Seed: 1}, all...)
	c.clients.await(time.Now(), 300)
	fmt.Fprintf(&c.table, "\n| change, %d keys of %d bytes | took | replicas moved | MiB moved | succeeded | p99 before | during | ratio |\n|---|---|---|---|---|---|---|---|\n",
		c.keys, c.size)
	for _, p := range []*process{n4, n5} {
		p.start()
	}
	awaitAliveCount(t, 5, all...)
	begin := func(change api.RingChange) expected {
		b, err := adminAPIs(n1)[0].Change(t.Context(), change)
		require.NoError(t, err)
		return expected{plan: &b.Plan}
	}
	c.change("3 to 5 nodes", all, func() expected {
		return begin(api.RingChange{Add: []string{"n4", "n5"}})
	})

	four := []*process{n1, n2, n3, n4}
	c.change("5 to 4 nodes, leave", four, func() expected {
		planned, err := inspect.Ask(t.Context(), adminAPIs(n5)[0],
			func(ctx context.Context, c *client.Client) (*api.RingChangeResult, error) {
				return admin.ChangeRing(ctx, c, api.RingChange{Remove: []string{"n5"}}, true)
			})
		require.NoError(t, err)
		n5.cli("leave", "--yes", "--timeout", (changeTime - time.Minute).String()) // so that it reports what it waits for
		return expected{plan: &planned.Plan}
	})
	c.awaitEmpty(n5)
	n5.drain()

	c.change("4 to 3 nodes, remove", nodes, func() expected {
		return begin(api.RingChange{Remove: []string{"n4"}})
	})
	c.awaitEmpty(n4)
	n4.drain()

	c.change("a wiped node is replaced", nodes, func() expected {
		n2.kill()
		require.NoError(t, os.RemoveAll(n2.Data))
		n2.Args = []string{"--auto-replace", "3s"} // let it join automatically
		n2.start()
		t.Logf("a wiped node is replaced: %d bytes forecast", awaitTransfer(t, n1))
		return expected{inFlight: 8} // each client may have had a request at the node that was killed
	})
	t.Log(c.table.String())
	c.clients.finish()
}

// awaitEmpty waits until a former member stores no data.
func (c *changes) awaitEmpty(p *process) {
	c.t.Helper()
	eventually(c.t, changeTime, func(ctx context.Context) error {
		a, err := inspect.Ask(ctx, adminAPIs(p)[0], admin.NodeStatusWithPartitions)
		if err == nil && a.Keys != 0 {
			err = fmt.Errorf("%s is no member any more, and holds %d keys", p.Name, a.Keys)
		}
		return err
	})
}
