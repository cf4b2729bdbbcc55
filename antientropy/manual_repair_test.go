package antientropy

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/fakestore"
	"github.com/rondodb/rondo/ring"
)

func TestRepairReportsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newNodes(t, 64, 3, func(c *Config) { c.NoExchange = true })
		a := nodes[0]
		everywhere(t, nodes, 500)
		for i := range 50 {
			a.write(testKey(i), "changed")
		}
		nodes[2].write(testKey(499), "changed on n3")
		a.network.fault = func(ring.NodeID, ring.NodeID, []byte) (time.Duration, bool, error) {
			return 1500 * time.Millisecond, false, nil
		}
		var lines []api.RepairProgress
		err := a.Repair(t.Context(), -1, func(p api.RepairProgress) { lines = append(lines, p) })
		require.NoError(t, err)
		last := lines[len(lines)-1]
		assert.True(t, last.Done, "last")
		assert.True(t, last.OK, "last")
		assert.Empty(t, last.Error, "last")
		assert.Equal(t, 192, last.Partitions, "last")
		assert.Equal(t, 192, last.Total, "last")
		assert.NotZero(t, last.Different, "last")
		assert.Equal(t, int64(101), last.Sent, "last")
		assert.Equal(t, int64(102), last.Received, "last")
		assert.NotZero(t, last.Bytes, "last")
		assert.GreaterOrEqual(t, last.Read, int64(100), "last")
		before := api.RepairProgress{}
		for i, p := range lines {
			assert.LessOrEqual(t, p.Seconds-before.Seconds, 1.01, "nothing was told between second %.1f and %.1f", before.Seconds, p.Seconds)
			assert.GreaterOrEqual(t, p.Partitions, before.Partitions, "line %d", i)
			assert.GreaterOrEqual(t, p.Sent, before.Sent, "line %d", i)
			assert.GreaterOrEqual(t, p.Total, before.Total, "line %d", i)
			assert.Equal(t, i == len(lines)-1, p.Done, "line %d", i)
			if p.Done {
				assert.Empty(t, p.Peer, "line %d", i)
			} else {
				assert.NotEmpty(t, p.Peer, "line %d", i)
			}
			before = p
		}
		a.network.fault = nil
		lines = nil
		err = a.Repair(t.Context(), -1, func(p api.RepairProgress) { lines = append(lines, p) })
		require.NoError(t, err)
		last = lines[len(lines)-1]
		require.Len(t, lines, 3, "once more")
		assert.True(t, last.OK, "once more")
		assert.Zero(t, last.Different, "once more")
		assert.Zero(t, last.Sent+last.Received, "once more")
		sameEverywhere(t, nodes...) // also what only the last node had
	})
}

// Only the given partition is repaired, including groups that only the peer has data for.
func TestRepairOfOnePartition(t *testing.T) {
	nodes := newNodes(t, 16, 3, nil)
	a, b := nodes[0], nodes[1]
	for i := range 300 {
		b.write(testKey(i), "only on b")
	}
	err := a.Repair(t.Context(), 5, func(api.RepairProgress) {})
	require.NoError(t, err)
	for k, o := range b.store.Dump() {
		if got, want := a.store.Dump()[k] == o, a.store.Group(k).Partition == 5; got != want {
			t.Fatalf("partition %d repaired: %v, want %v", a.store.Group(k).Partition, got, want)
		}
	}
}

func TestRepairSkipsDeadNode(t *testing.T) {
	nodes := newNodes(t, 16, 3, nil)
	a := nodes[0]
	a.write(testKey(1), "x")
	nodes[1].dead.Store(true)
	var lines []api.RepairProgress
	err := a.Repair(t.Context(), -1, func(p api.RepairProgress) { lines = append(lines, p) })
	require.NoError(t, err)
	last := lines[len(lines)-1]
	assert.True(t, last.Done, "last")
	assert.False(t, last.OK, "last")
	assert.Equal(t, int64(1), last.Sent, "last")
	first := lines[0]
	assert.Equal(t, "n2", first.Peer, "first")
	assert.Contains(t, first.Error, "alive", "first")
}

func TestRepairReportsDamage(t *testing.T) {
	nodes := newNodes(t, 16, 3, nil)
	a := nodes[0]
	a.write(testKey(1), "x")
	nodes[1].store.Damaged[testKey(1)] = true
	var lines []api.RepairProgress
	err := a.Repair(t.Context(), -1, func(p api.RepairProgress) { lines = append(lines, p) })
	require.NoError(t, err)
	last := lines[len(lines)-1]
	assert.False(t, last.OK, "last.OK")
	assert.Contains(t, lines[0].Error, fakestore.ErrDamaged.Error())
}

func TestRepairThatCannotBegin(t *testing.T) {
	nodes := newNodes(t, 16, 3, nil)
	a := nodes[0]
	never := func(p api.RepairProgress) { t.Errorf("told %+v", p) }
	if err := a.Repair(t.Context(), 16, never); err == nil {
		t.Error("there is no such partition")
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	assert.ErrorIs(t, a.Repair(ctx, -1, func(api.RepairProgress) {}), context.Canceled)
	a.layout.Store(nil)
	if err := a.Repair(t.Context(), -1, never); err == nil {
		t.Error("there is no ring")
	}
}

// Concurrent repairs and scheduled exchanges all finish, with correct results.
func TestConcurrentRepairs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newNodes(t, 64, 3, nil)
		for i := range 600 {
			nodes[i%3].write(testKey(i), "x")
		}
		nodes[0].network.fault = func(ring.NodeID, ring.NodeID, []byte) (time.Duration, bool,
			error,
		) {
			return 50 * time.Millisecond, false, nil
		}
		stop := run(t, nodes...)
		defer stop()
		var all sync.WaitGroup
		for i := range 6 {
			all.Go(func() {
				ok := false
				err := nodes[i%3].Repair(t.Context(), -1, func(p api.RepairProgress) { ok = p.OK })
				assert.NoError(t, err, "repair %d", i)
				assert.True(t, ok, "repair %d", i)
			})
		}
		all.Wait()
		sameEverywhere(t, nodes...)
	})
}

// Canceling the context stops the repair without leaking goroutines.
func TestRepairEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newNodes(t, 64, 3, nil)
		nodes[0].write(testKey(1), "x")
		nodes[0].network.fault = func(ring.NodeID, ring.NodeID, []byte) (time.Duration, bool,
			error,
		) {
			return time.Second, false, nil
		}
		ctx, cancel := context.WithTimeout(t.Context(), 2500*time.Millisecond)
		defer cancel()
		start := time.Now()
		assert.ErrorIs(t, nodes[0].Repair(ctx, -1, func(api.RepairProgress) {}), context.DeadlineExceeded)
		assert.Equal(t, 2500*time.Millisecond, time.Since(start))
	})
}
