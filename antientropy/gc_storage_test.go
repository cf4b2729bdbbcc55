package antientropy

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/storage/vclock"
)

// With real stores, deletes that one of three nodes missed reach all nodes, are garbage collected,
// and are not undone.
func TestHandoverOfRealStores(t *testing.T) {
	nodes := newDiskNodes(t)
	for _, s := range nodes {
		s.config.NoHints, s.config.NoGC = false, false
		// all that was written is old enough
		s.config.Now = func() time.Time { return time.Now().Add(time.Second + time.Second) }
		s.reopen(t)
	}
	text := func(v string) vclock.Sibling {
		return vclock.Sibling{ContentType: vclock.TypeText, Value: []byte(v)}
	}
	const keys = 400
	var old [keys][]byte
	for i := range keys {
		by := nodes[i%3]
		old[i] = by.put(t, testKey(i), text(fmt.Sprint("value ", i)))
		for _, s := range nodes {
			if s != by {
				require.NoError(t, s.config.Store.Merge(testKey(i), old[i]))
			}
		}
	}
	// The third is away while the first two delete half of it.
	a, b, away := nodes[0], nodes[1], nodes[2]
	away.dead.Store(true)
	for i := range keys {
		if i%2 == 0 {
			continue
		}
		by, other := nodes[i/2%2], nodes[1-i/2%2]
		o := by.put(t, testKey(i), vclock.Sibling{Tombstone: true})
		require.NoError(t, other.config.Store.Merge(testKey(i), o))
		require.NoError(t, by.config.Store.(*diskStore).AddHint(away.id, testKey(i), nil))
	}
	collect := func() (left int64) {
		for _, s := range nodes {
			if !s.dead.Load() {
				s.gc.RunRounds(t.Context())
			}
		}
		for _, s := range nodes {
			s.gc.DropCollected(t.Context())
			for _, w := range s.config.Store.TombstoneStats() {
				left += w.Count
			}
		}
		return left
	}
	if left := collect(); left != keys {
		t.Fatalf("%d tombstones while a member is away, want %d", left, keys)
	}
	away.dead.Store(false)
	for _, s := range []*testNode{a, b} {
		for _, start := range s.hints.ClaimDuePasses() {
			start(t.Context())
		}
		stats := s.hints.Status().Targets
		require.Len(t, stats, 1, "hints of %s", s.name(s.id))
		require.Zero(t, stats[0].Count, "hints of %s", s.name(s.id))
		require.Equal(t, uint64(keys/4), stats[0].Delivered, "hints of %s", s.name(s.id))
	}
	for i := range keys {
		x, y := a.stored(t, testKey(i)), away.stored(t, testKey(i))
		require.Equal(t, y, x, "key %d differs after all hints were delivered", i)
	}
	time.Sleep(3 * time.Millisecond) // clocks may be coarse
	collect()
	for i := range keys {
		for _, s := range nodes {
			got := s.stored(t, testKey(i))
			if (got != "") != (i%2 == 0) {
				t.Fatalf("key %d on %s: got %q, want present = %v; blocker %q",
					i, s.name(s.id), got, i%2 == 0, s.gc.Status().BlockedBy)
			}
			if i%2 == 1 {
				if err := s.config.Store.Merge(testKey(i), old[i]); !message.IsCollected(err) {
					t.Fatalf("%s takes the late value of key %d: %v", s.name(s.id), i, err)
				}
			}
		}
	}
	// Any node can write the keys again.
	for i := 1; i < keys; i += 2 {
		by := nodes[i%3]
		o := by.put(t, testKey(i), text("again"))
		require.NoError(t, nodes[(i+1)%3].config.Store.Merge(testKey(i), o))
	}
	for _, s := range nodes {
		for _, other := range nodes {
			if s != other {
				if bad := unequal(mustExchange(t, s, other)); len(bad) > 0 {
					t.Errorf("unequal groups: got %v, want none", bad)
				}
			}
		}
	}
	for i := range keys {
		for _, s := range nodes {
			o := decoded(t, []byte(s.stored(t, testKey(i))))
			require.Equal(t, 1, o.CountValues(), "key %d on %s", i, s.name(s.id))
			require.Len(t, o.Siblings, 1, "key %d on %s", i, s.name(s.id))
		}
	}
	for _, s := range nodes {
		got := s.gc.Status()
		assert.Zero(t, got.Waiting, s.name(s.id))
		assert.NotZero(t, got.Collected, s.name(s.id))
	}
}
