package quorum

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// missed writes a value that the key's first owner does not get, and returns the owners.
func missed(t *testing.T, c *cluster, key ring.Key) []*memNode {
	t.Helper()
	owners := c.owners(key)
	c.set(func() { c.down[owners[0].id] = true })
	_, err := owners[1].coordinator.Put(t.Context(), key, text("old"), WriteOptions{})
	require.NoError(t, err)
	time.Sleep(time.Microsecond) // writes at the same instant would tie in a last-write-wins bucket
	c.set(func() { clear(c.down); clear(c.calls) })
	owners[0].coordinator.NodeConnected(owners[1].id)
	owners[0].coordinator.NodeConnected(owners[2].id)
	return owners
}

// shownBy returns the values of a quorum read through a node.
func shownBy(t *testing.T, n *memNode, key ring.Key) []string {
	t.Helper()
	got, err := n.coordinator.Get(t.Context(), key, ReadOptions{})
	require.NoError(t, err)
	return values(got.Object)
}

// A blind write replaces everything that was acknowledged, including versions that its coordinator
// has missed.
func TestBlindWriteReplacesWhatItsCoordinatorMissed(t *testing.T) {
	key := ring.NewKey("b", "k")
	for name, test := range map[string]struct {
		value   request.Value
		options WriteOptions
		bucket  request.Bucket
		ahead   time.Duration // of the clock that stamped the old version
		want    []string
	}{
		"a value":                {value: text("new"), want: []string{"new"}},
		"a delete":               {value: request.Value{Delete: true}},
		"none as context":        {value: text("new"), options: WriteOptions{EmptyContext: true}, want: []string{"new", "old"}},
		"an old fast clock":      {value: text("new"), ahead: time.Hour, want: []string{"new"}},
		"last writer wins":       {value: text("new"), bucket: request.Bucket{LWW: true}, want: []string{"new"}},
		"last writer, old clock": {value: text("new"), bucket: request.Bucket{LWW: true}, ahead: time.Hour, want: []string{"new"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 4)
				defer c.close()
				if test.bucket.LWW {
					b := request.DefaultBucket
					b.LWW = true
					require.NoError(t, c.nodes[c.ids[0]].buckets.Set(t.Context(), key.Bucket, b))
				}
				fast := c.owners(key)[1]
				fast.coordinator.config.Now = func() time.Time { return time.Now().Add(test.ahead) }
				owners := missed(t, c, key)
				put, err := owners[0].coordinator.Put(t.Context(), key, test.value, test.options)
				require.NoError(t, err)
				assert.GreaterOrEqual(t, put.Receipt.Acked, 2)
				assert.GreaterOrEqual(t, put.Receipt.Durable, 2)
				for _, n := range owners {
					if got := shownBy(t, n, key); !slices.Equal(got, test.want) {
						t.Errorf("a quorum read through %s: got %q, want %q", n.id, got, test.want)
					}
				}
				c.set(func() { clear(c.calls) })
				_, err = owners[3].coordinator.Put(t.Context(), key, text("next"), WriteOptions{})
				require.NoError(t, err)
				writes, reads := c.sent("write"), c.sent("read")+c.sent("digest")
				assert.Equal(t, 2, writes, "where replicas agree")
				assert.Zero(t, reads, "where replicas agree")
			})
		})
	}
}

// A version that is read and replaced during the second round of its own write does not reappear.
func TestBlindWriteDoesNotComeBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		owners := missed(t, c, key)
		c.set(func() {
			c.setFates(func(from, _ ring.NodeID, class string) fate {
				if from == owners[0].id && class != "write" {
					return fate{delay: time.Second}
				}
				return fate{}
			})
		})
		done := make(chan error)
		go func() {
			_, err := owners[0].coordinator.Put(t.Context(), key, text("new"), WriteOptions{})
			done <- err
		}()
		synctest.Wait()
		read, err := owners[1].coordinator.Get(t.Context(), key, ReadOptions{})
		got := values(read.Object)
		require.NoError(t, err)
		require.Contains(t, got, "new")
		seen := read.Object.Context()
		_, err = owners[1].coordinator.Put(t.Context(), key, text("newer"), WriteOptions{Context: &seen})
		require.NoError(t, err)
		require.NoError(t, <-done)
		if got := shownBy(t, owners[2], key); !slices.Equal(got, []string{"newer"}) {
			t.Errorf("got %q, want what replaced both", got)
		}
	})
}

// If the ring changes during the second round of a blind write, the write continues under the new
// version.
func TestBlindWriteWhileTheRingChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		defer c.close()
		steps := c.turn(c.ids[:3], c.ids)
		c.layout = steps[0]
		key := ring.NewKey("b", "k")
		owners := missed(t, c, key)
		c.set(func() {
			c.setFates(func(_, _ ring.NodeID, class string) fate {
				if class != "write" {
					c.adopt(steps[1])
				}
				return fate{}
			})
		})
		put, err := owners[0].coordinator.Put(t.Context(), key, text("new"), WriteOptions{})
		require.NoError(t, err)
		require.Equal(t, steps[1].Version(), put.Receipt.Ring)
		if got := shownBy(t, owners[2], key); !slices.Equal(got, []string{"new"}) {
			t.Errorf("got %q, want the new value alone", got)
		}
	})
}

// Two blind writes that each find the other's version never drop both versions.
func TestConcurrentBlindWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for delay := range 8 {
			c := newCluster(t, 3)
			key := ring.NewKey("b", "k")
			owners := c.owners(key)
			c.setFates(func(from, _ ring.NodeID, _ string) fate {
				if from == owners[0].id {
					return fate{delay: time.Duration(delay) * time.Millisecond}
				}
				return fate{delay: 3 * time.Millisecond}
			})
			done := make(chan error)
			for _, n := range owners {
				go func() {
					_, err := n.coordinator.Put(t.Context(), key, text(string(n.id)), WriteOptions{})
					done <- err
				}()
			}
			for range owners {
				assert.NoError(t, <-done)
			}
			if got := shownBy(t, owners[0], key); len(got) == 0 {
				t.Errorf("%d ms: three writes were acknowledged, and none is there", delay)
			}
			c.close()
		}
	})
}

// A blind write that cannot read the versions that it must replace is not acknowledged.
func TestBlindWriteWithoutAReadQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		owners := missed(t, c, key)
		c.set(func() {
			c.setFates(func(_, _ ring.NodeID, class string) fate {
				if class != "write" {
					return fate{err: &netError{health.Unreachable, true}}
				}
				return fate{}
			})
		})
		_, err := owners[0].coordinator.Put(t.Context(), key, text("new"), WriteOptions{})
		if e := errorOf(t, err, api.CodeQuorumUnavailable); e.Outcome != api.Unknown {
			t.Errorf("got outcome %q, want %q: %v", e.Outcome, api.Unknown, err)
		}
		// A write with a context needs no read.
		seen := vclock.Context{}
		_, err = owners[0].coordinator.Put(t.Context(), key, text("new"), WriteOptions{Context: &seen})
		assert.NoError(t, err)
	})
}

// A recovering replica cannot tell whether it had more versions, so its acknowledgment does not
// rule that out.
func TestBlindWriteWithAReplicaThatLostItsData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for lost := range 2 {
			c := newCluster(t, 3)
			key := ring.NewKey("b", "k")
			owners := c.owners(key)
			_, err := owners[0].coordinator.Put(t.Context(), key, text("old"), WriteOptions{})
			require.NoError(t, err)
			class := ring.ReplicaGroup{Partition: c.layout.Partition(key.Token), N: 3}
			for i, n := range owners[:2] { // the third one alone has the value that was acknowledged
				n.store.set(func() { clear(n.store.objects); n.store.silent[class] = i == lost })
			}
			c.set(func() {
				c.setFates(func(_, to ring.NodeID, class string) fate {
					if to == owners[2].id && class == "write" {
						return fate{delay: 50 * time.Millisecond}
					}
					return fate{}
				})
			})
			_, err = owners[0].coordinator.Put(t.Context(), key, text("new"), WriteOptions{})
			require.NoError(t, err)
			if got := shownBy(t, owners[2], key); !slices.Equal(got, []string{"new"}) {
				t.Errorf("owner %d has lost its data: got %q, want the new value alone", lost, got)
			}
			c.close()
		}
	})
}

// The ring changes just before the second round of a blind write, and another client then replaces
// the older versions. The write returns the receipt of its first round.
func TestBlindWriteKeepsItsReceipt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		defer c.close()
		steps := c.turn(c.ids[:3], c.ids)
		c.layout = steps[0]
		key := ring.NewKey("b", "k")
		owners := missed(t, c, key)
		var reads int
		var alone []byte // the new version
		c.set(func() {
			c.setFates(func(_, _ ring.NodeID, class string) fate {
				if class == "write" {
					return fate{}
				}
				reads++
				switch reads {
				case 1:
					alone = owners[0].store.objects[key]
					c.adopt(steps[1])
				case 4: // the first read of the second try
					for _, n := range owners {
						n.store.objects[key] = alone
					}
				}
				return fate{}
			})
		})
		put, err := owners[0].coordinator.Put(t.Context(), key, text("new"), WriteOptions{})
		require.NoError(t, err)
		assert.GreaterOrEqual(t, put.Receipt.Acked, 2)
		assert.GreaterOrEqual(t, put.Receipt.Durable, 2)
	})
}
