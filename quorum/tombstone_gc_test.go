package quorum

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// forget makes owners drop a key up to a timestamp, as if it had been garbage collected on all of
// them.
func forget(key ring.Key, at uint64, owners ...*memNode) {
	for _, n := range owners {
		n.store.set(func() {
			delete(n.store.objects, key)
			n.store.stable, n.store.held[key.Bucket] = at, true
		})
	}
}

// A read gets one owner's response from before a key was garbage collected, and another's from
// after. It does not return a value that was deleted before the read began.
func TestReadAcrossCollection(t *testing.T) {
	key := ring.NewKey("b", "k")
	newer,
		_ := vclock.Object{}.Put(99, vclock.Clock{}, vclock.Sibling{Time: 10, Value: []byte("new")})
	for _, tt := range []struct {
		name  string
		again bool // it is written anew after it was collected
		mark  uint64
		want  []string
	}{
		{name: "collected", mark: 5},
		{name: "collected and written anew", mark: 5, again: true, want: []string{"new"}},
		{name: "not old enough to have been collected", mark: 1, want: []string{"ab"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3)
				owners := c.owners(key)
				held(t, key, owners, "ab", "a", "a")
				c.setFates(func(_, _ ring.NodeID,
					_ string,
				) fate {
					return fate{delay: 50 * time.Millisecond}
				})
				go func() {
					// the first owner has read its own store a second time, for the read repair
					time.Sleep(70 * time.Millisecond)
					forget(key, tt.mark, owners...)
					if tt.again {
						for _, n := range owners {
							assert.NoError(t, n.store.Merge(key, vclock.AppendObject(nil, newer)))
						}
					}
				}()
				got, err := owners[0].coordinator.Get(t.Context(), key, ReadOptions{R: request.All})
				require.NoError(t, err)
				if v := values(got.Object); !slices.Equal(v, tt.want) {
					t.Errorf("got %q, want %q", v, tt.want)
				}
				c.close()
				for i, n := range owners {
					if v := values(n.store.object(key)); !slices.Equal(v, tt.want) && i > 0 {
						t.Errorf("owner %d holds %q, want %q", i, v, tt.want)
					}
				}
			})
		})
	}
}

// A session that has seen a key which was since deleted and garbage collected reads "not found". If
// no replica can vouch for that, the receipt reports the version as lost.
func TestSessionOutlivesItsKey(t *testing.T) {
	key := ring.NewKey("b", "k")
	session := sample("abc").Context() // stamped 3
	for _, tt := range []struct {
		name string
		mark uint64
		r    request.Level
		lost bool
	}{
		{"collected since", 3, request.Quorum, false},
		{"collected since, one replica", 7, 1, false},
		{"collected before", 2, request.Quorum, true},
		{"never collected", 0, request.All, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 4)
				owners := c.owners(key)
				forget(key, tt.mark, owners...)
				got, err := owners[3].coordinator.Get(t.Context(), key, ReadOptions{R: tt.r, Session: &session})
				require.NoError(t, err)
				assert.Zero(t, got.Object)
				assert.Equal(t, tt.lost, got.Receipt.Lost)
				c.close()
			})
		})
	}
}

// A read returns the stable timestamp that was in effect while the object was read.
func TestStableTimestampOfARead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		n := c.nodes[c.ids[0]]
		store := &collecting{memStore: n.store, stable: []uint64{1, 2, 2, 2}}
		n.coordinator.store.Local = store
		got, _, err := n.coordinator.Replica().TryRead("peer", 1, ring.NewKey("b", "k"), false)
		require.NoError(t, err)
		assert.Equal(t, uint64(2), got.StableTimestamp)
		assert.Equal(t, 2, store.reads)
	})
}

// collecting returns a different stable timestamp on each call.
type collecting struct {
	*memStore
	stable []uint64
	reads  int
}

func (s *collecting) StableTimestamp(ring.Key) uint64 {
	at := s.stable[0]
	s.stable = s.stable[1:]
	return at
}

func (s *collecting) TryGet(key ring.Key, digestOnly bool) ([]byte, uint64, bool) {
	s.reads++
	return s.memStore.TryGet(key, digestOnly)
}
