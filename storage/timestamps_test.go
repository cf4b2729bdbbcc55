package storage

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

func TestTimestamps(t *testing.T) {
	live := memdisk.New()
	cfg := small(t, live)
	s := mustOpen(t, cfg)
	a, b := ring.ReplicaGroup{Partition: 1, N: 3}, ring.ReplicaGroup{Partition: 2, N: 5}
	both := []ring.ReplicaGroup{a, b}
	wantErr := func(err, want error) {
		t.Helper()
		if !errors.Is(err, want) {
			t.Fatalf("got %v, want %v", err, want)
		}
	}
	want := func(c ring.ReplicaGroup, closed, stable, collected uint64) {
		t.Helper()
		got := s.Tombstones().Timestamps(c)
		require.Equal(t, closed, got.Closed, "timestamps of %v", c)
		require.Equal(t, stable, got.Stable, "timestamps of %v", c)
		require.Equal(t, collected, got.Collected, "timestamps of %v", c)
	}
	want(a, 0, 0, 0)
	wantErr(s.Tombstones().SetStable(both, 10), ErrRoundAborted) // not closed
	wantErr(s.Tombstones().SetClosed(both, 10), nil)
	wantErr(s.Tombstones().SetStable(both, 11), ErrRoundAborted)
	wantErr(s.Tombstones().SetCollected(both, 10), ErrRoundAborted) // no stable timestamp
	wantErr(s.Tombstones().SetStable(both, 10), nil)
	wantErr(s.Tombstones().SetStable([]ring.ReplicaGroup{a}, 5), nil) // lower: nothing
	wantErr(s.Tombstones().SetCollected(both, 10), nil)
	want(a, 10, 10, 10)
	wantErr(s.Tombstones().SetClosed([]ring.ReplicaGroup{a}, 20), nil)
	wantErr(s.Tombstones().SetClosed([]ring.ReplicaGroup{a}, 5), nil) // it sinks to the stable timestamp at most
	want(a, 10, 10, 10)
	wantErr(s.Tombstones().SetClosed([]ring.ReplicaGroup{a}, 15), nil)
	want(a, 15, 10, 10)
	wantErr(s.Tombstones().SetStable(both, 20), ErrRoundAborted) // b is not closed up to there: nothing is done
	want(a, 15, 10, 10)
	wantErr(s.Tombstones().SetStable([]ring.ReplicaGroup{a}, 15), nil)
	for _, bad := range []ring.ReplicaGroup{
		{Partition: -1, N: 3}, {Partition: testPartitions, N: 3}, {Partition: 1, N: 0}, {Partition: 1, N: 8},
	} {
		if s.Tombstones().SetClosed([]ring.ReplicaGroup{bad}, 30) == nil {
			t.Errorf("replica group %v was closed", bad)
		}
		want(bad, 0, 0, 0)
	}

	// All of it was on disk at once.
	after := small(t, live.Crash(memdisk.Nothing, nil))
	mustClose(t, s)
	s = mustOpen(t, after)
	defer func() { mustClose(t, s) }()
	want(a, 15, 15, 10)
	want(b, 10, 10, 10)
	// the closed timestamp is of another run
	wantErr(s.Tombstones().SetStable([]ring.ReplicaGroup{a}, 20), ErrRoundAborted)
	wantErr(s.Tombstones().SetCollected([]ring.ReplicaGroup{a}, 15), nil)
	wantErr(s.Tombstones().SetClosed([]ring.ReplicaGroup{a}, 20), nil)
	wantErr(s.Tombstones().SetStable([]ring.ReplicaGroup{a}, 20), nil)
	want(a, 20, 20, 15)

	// A recovering group keeps only its closed timestamp, and leaves the current round.
	wantErr(s.Tombstones().SetClosed(both, 40), nil)
	wantErr(s.Recovery().SetState([]ring.ReplicaGroup{a}, Recovering, "test"), nil)
	want(a, 40, 0, 0)
	wantErr(s.Tombstones().SetStable([]ring.ReplicaGroup{a}, 40), ErrRoundAborted)
	wantErr(s.Tombstones().SetCollected([]ring.ReplicaGroup{a}, 15), ErrRoundAborted)
	wantErr(s.Tombstones().SetStable([]ring.ReplicaGroup{b}, 40), nil)
	mustClose(t, s)
	s = mustOpen(t, after)
	want(a, 40, 0, 0)
	want(b, 40, 40, 10)
	// One of them receives the other owners' stable timestamp before it has recovered.
	wantErr(s.Tombstones().SetClosed(both, 60), nil)
	wantErr(s.Tombstones().SetStable(both, 60), nil)
}

// Updates receive the timestamp that new versions must exceed, even if only the stable timestamp
// provides it.
func TestClosedHoldsForNewVersions(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	key := testKey(1)
	after := func() (got uint64) {
		_, _, err := s.Update(key, func(o vclock.Object, after uint64) (vclock.Object, error) {
			got = after
			return o, nil
		})
		require.NoError(t, err)
		return got
	}
	if got := after(); got != 0 {
		t.Fatalf("timestamp passed to the update: got %d, want 0", got)
	}
	require.NoError(t, s.Tombstones().SetClosed(groupOf(s, key), 100))
	if got := after(); got != 100 {
		t.Fatalf("after %d, want 100", got)
	}
	s.groups.getOrCreate(s.groups.groupOf(key)).timestamps.stable.Store(200)
	if got := after(); got != 200 {
		t.Fatalf("after %d, want 200", got)
	}
	if o := stored(t, s, key); !o.Empty() {
		t.Fatalf("%+v was stored by an update that did nothing", o)
	}
}

// When SetClosed returns, all writes that did not see the new timestamp are in the store.
func TestClosedWaitsForWrites(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	key := testKey(1)
	inside, goOn := make(chan struct{}), make(chan struct{})
	var group sync.WaitGroup
	group.Go(func() {
		_, _, err := s.Update(key, func(o vclock.Object, after uint64) (vclock.Object, error) {
			close(inside)
			<-goOn
			o, _ = o.Put(s.Incarnation(), o.Clock, vclock.Sibling{Time: after + 1, Value: []byte("v")})
			return o, nil
		})
		assert.NoError(t, err)
	})
	<-inside
	closed := make(chan error, 1)
	group.Go(func() { closed <- s.Tombstones().SetClosed(groupOf(s, key), 100) })
	select {
	case err := <-closed:
		t.Fatalf("closed while a write was under way: %v", err)
	case <-time.After(20 * time.Millisecond):
	}
	close(goOn)
	require.NoError(t, <-closed)
	wantSiblings(t, s, key, "v")
	group.Wait()
}

// Operations that need the partition count fail with ErrPartitions until it is set.
func TestTimestampsNeedThePartitionCount(t *testing.T) {
	s, err := Open(small(t, memdisk.New()))
	require.NoError(t, err)
	defer mustClose(t, s)
	groups := []ring.ReplicaGroup{{Partition: 1, N: 3}}
	assert.ErrorIs(t, s.Tombstones().SetClosed(groups, 1), ErrPartitions, "set closed timestamp")
}
