package quorum

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

// copiedWrite is a write whose copies need more memory than its request has reserved.
type copiedWrite struct {
	settings request.Bucket
	stored   request.Value // before the write
	value    request.Value
	options  WriteOptions
	via      int // index in the preference list
	inBatch  bool

	want []string // the values after it has been applied once
}

func (w *copiedWrite) send(ctx context.Context, c *cluster, key ring.Key) error {
	coordinator := c.owners(key)[w.via].coordinator
	if !w.inBatch {
		_, err := coordinator.Put(ctx, key, w.value, w.options)
		return err
	}
	writes := []Write{{Key: key, Value: w.value, Options: w.options}}
	for i := range 20 { // so that each owner gets several
		writes = append(writes, Write{Key: ring.NewKey(key.Bucket, fmt.Sprint(i)), Value: text("small")})
	}
	require.NoError(c.t, coordinator.Batch(ctx, nil, writes, nil))
	for _, other := range writes[1:] {
		assert.NoError(c.t, other.Err, "a small write of the batch")
	}
	return writes[0].Err
}

// forEachCopiedWrite runs a test on six nodes, whose coordinator stages are full until it calls release.
func forEachCopiedWrite(t *testing.T, test func(t *testing.T, c *cluster, key ring.Key, w *copiedWrite, release func())) {
	large := strings.Repeat("x", 200<<10)
	sibling := WriteOptions{EmptyContext: true}
	fiveReplicas := request.DefaultBucket
	fiveReplicas.N = 5
	linearizable := request.DefaultBucket
	linearizable.Linearizable = true
	document := func(n int) string { return fmt.Sprintf(`{"n":%d,"padding":%q}`, n, large) }

	besideLarge := copiedWrite{settings: request.DefaultBucket, stored: text(large), value: text("new"), options: sibling, want: []string{"new", large}}
	with := func(change func(*copiedWrite)) copiedWrite {
		w := besideLarge
		change(&w)
		return w
	}
	for name, w := range map[string]copiedWrite{
		"siblings":   besideLarge,
		"forwarded":  with(func(w *copiedWrite) { w.via = 5 }),
		"in a batch": with(func(w *copiedWrite) { w.inBatch = true }),
		"in a forwarded batch": with(func(w *copiedWrite) {
			w.inBatch = true
			w.via = 5
		}),
		"five replicas": {
			settings: fiveReplicas, stored: text("old"), value: text(large), want: []string{"old", large},
			options: WriteOptions{EmptyContext: true, ReservedBytes: int64(4 * len(large))},
		},
		"linearizable": {settings: linearizable, stored: object(document(0)), value: patch(`{"n":{"$add":1}}`), want: []string{document(1)}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, key := newClusterWith(t, 6, "b", w.settings)
				defer c.close()
				mustWrite(t, c.owners(key)[0], key, w.stored, WriteOptions{})
				synctest.Wait()
				var releases []func()
				for _, node := range c.nodes {
					releases = append(releases, exhaust(node.memory().Coordinator))
				}
				release := func() {
					for _, release := range releases {
						release()
					}
				}
				defer release()
				test(t, c, key, &w, release)
			})
		})
	}
}

// assertOwnersHold compares the values that the first three owners of a key have stored.
func assertOwnersHold(t *testing.T, c *cluster, key ring.Key, want ...string) {
	t.Helper()
	synctest.Wait()
	for _, owner := range c.owners(key)[:3] {
		got := values(owner.store.object(key))
		assert.True(t, assert.ObjectsAreEqual(want, got), "%s has %.20q, want %.20q", owner.name(), got, want)
	}
}

func TestWriteWaitsForItsCopies(t *testing.T) {
	forEachCopiedWrite(t, func(t *testing.T, c *cluster, key ring.Key, w *copiedWrite, release func()) {
		const wait = 20 * time.Second
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		start := time.Now()
		time.AfterFunc(wait, release)
		require.NoError(t, w.send(ctx, c, key))
		assert.Equal(t, wait, time.Since(start))
		assertOwnersHold(t, c, key, w.want...)
	})
}

func TestWriteWithoutMemoryIsNotApplied(t *testing.T) {
	forEachCopiedWrite(t, func(t *testing.T, c *cluster, key ring.Key, w *copiedWrite, release func()) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		start := time.Now()
		e := errorOf(t, w.send(ctx, c, key), api.CodeOverloaded)
		assert.Equal(t, api.NotApplied, e.Outcome)
		assert.Contains(t, e.Detail, "coordinator_memory")
		assert.Equal(t, 55*time.Second, time.Since(start))

		release()
		time.Sleep(time.Minute)
		assertOwnersHold(t, c, key, string(w.stored.Bytes))
	})
}

// newSingleOwner returns the only owner of a key, and a node that forwards to it.
func newSingleOwner(t *testing.T) (owner, entry *memNode, key ring.Key) {
	c, key := newClusterWith(t, 2, "b", request.Bucket{N: 1, R: 1, W: 1, DW: 1})
	t.Cleanup(c.close)
	nodes := c.owners(key)
	return nodes[0], nodes[1], key
}

func TestForwardedWriteGivesUpItsMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1 << 20
		owner, entry, key := newSingleOwner(t)
		memory := owner.memory()
		owner.store.syncDelay = time.Second
		release := exhaust(memory.Coordinator)
		var writer sync.WaitGroup
		defer writer.Wait()
		writer.Go(func() { mustWrite(t, entry, key, textOfSize(size), WriteOptions{}) })

		synctest.Wait()
		assert.InEpsilon(t, size, memory.Replica.Used(), 0.01, "while it waits for its copies")
		release()
		synctest.Wait()
		assert.Zero(t, memory.Replica.Used(), "while it waits for its quorum")
		assert.InEpsilon(t, 2*size, memory.Coordinator.Used(), 0.01, "while it waits for its quorum")
	})
}

// The messages fill the replica's stage while they wait for the coordinator's, whose holders need the replica's.
func TestForwardedWritesDoNotWaitForEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		owner, entry, key := newSingleOwner(t)
		value := textOfSize(8 << 20)
		release := exhaust(owner.memory().Coordinator)
		var writers sync.WaitGroup
		for range 14 {
			writers.Go(func() {
				_, err := entry.coordinator.Put(t.Context(), key, value, WriteOptions{})
				assert.NoError(t, err)
			})
		}
		synctest.Wait()
		start := time.Now()
		release()
		writers.Wait()
		assert.Zero(t, time.Since(start))
	})
}

func TestWaitingForwardedWritesAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 8 << 20
		owner, entry, key := newSingleOwner(t)
		memory := owner.memory()
		value := textOfSize(size)
		defer exhaust(memory.Coordinator)()
		var writers sync.WaitGroup
		defer writers.Wait()
		for range 24 {
			writers.Go(func() {
				_, err := entry.coordinator.Put(t.Context(), key, value, WriteOptions{})
				assert.Equal(t, api.NotApplied, errorOf(t, err, api.CodeOverloaded).Outcome)
			})
			synctest.Wait()
		}
		assert.LessOrEqual(t, memory.Replica.Used(), 2*memory.Replica.Size()+size)
	})
}

// Clients give up and try again, but their values stay with the store.
func TestStalledDiskHoldsBoundedMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		stalled := c.owners(key)[0]
		store := &gatedUpdates{memStore: stalled.store, gate: make(chan struct{})}
		stalled.coordinator.store.Local = store
		defer close(store.gate)

		const size = 2 << 20
		value := textOfSize(size)
		memory := stalled.memory()
		for range 2 * memory.Replica.Size() / size {
			_, err := stalled.coordinator.Put(t.Context(), key, value, WriteOptions{})
			require.NoError(t, err, "another owner coordinates the write")
		}
		assert.Positive(t, store.waiting.Load())
		assert.LessOrEqual(t, store.waiting.Load()*size, memory.Replica.Size(), "bytes that wait for the disk")
		assert.Zero(t, memory.Coordinator.Used())
	})
}

// gatedUpdates is a store that starts no update until gate is closed.
type gatedUpdates struct {
	*memStore
	gate    chan struct{}
	waiting atomic.Int64
}

func (s *gatedUpdates) Overwrite(key ring.Key, overwriter storage.Overwriter, fn func(vclock.Object, uint64) (vclock.Object, error)) ([]byte, uint64, error) {
	s.waiting.Add(1)
	<-s.gate
	return s.memStore.Overwrite(key, overwriter, fn)
}

// Each occupies a worker of the peer server while it waits.
func TestFewForwardedWritesWaitForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		owner, entry, key := newSingleOwner(t)
		limit := owner.coordinator.waitingForwards
		defer exhaust(owner.memory().Coordinator)()
		var writers sync.WaitGroup
		defer writers.Wait()
		for range limit.Size() + 3 {
			writers.Go(func() {
				_, err := entry.coordinator.Put(t.Context(), key, textOfSize(100<<10), WriteOptions{})
				assert.Equal(t, api.NotApplied, errorOf(t, err, api.CodeOverloaded).Outcome)
			})
			synctest.Wait()
		}
		assert.Equal(t, limit.Size(), limit.InUse())
		assert.EqualValues(t, 3, limit.Rejections())
	})
}
