package quorum

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/ring"
)

// F16: one of six nodes is slow, and each of its keys has two other replicas. The other node in its
// zone must stop asking it first, for reads, forwarded writes and listings.
func TestSlowNeighbour(t *testing.T) {
	race.SkipSlow(t)
	for _, zones := range [][]string{nil, {"a", "b", "c"}} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 6, zones...)
			defer c.close()
			node, slow := c.node(1), c.node(4)
			c.setFates(func(_, to ring.NodeID, _ string) fate {
				if to == slow.id {
					return fate{delay: 200 * time.Millisecond}
				}
				return fate{delay: time.Millisecond}
			})
			late, all := map[string]int{}, 0
			for i := range 2000 {
				key := ring.NewKey("b", fmt.Sprint(i))
				if owners := c.owners(key)[:3]; !slices.Contains(owners, slow) ||
					slices.Contains(owners, node) {
					continue
				}
				all++
				for what, ask := range map[string]func() error{
					"read": func() error {
						_, err := node.coordinator.Get(t.Context(), key, ReadOptions{})
						return err
					},
					"write": func() error {
						_, err := node.coordinator.Put(t.Context(), key, text("a"), WriteOptions{})
						return err
					},
					"list": func() error {
						_, err := node.coordinator.List(t.Context(), "b", ListOptions{Limit: 1})
						return err
					},
				} {
					began := time.Now()
					require.NoError(t, ask())
					if time.Since(began) > 50*time.Millisecond {
						late[what]++
					}
					time.Sleep(10 * time.Millisecond)
				}
			}
			for what, n := range late {
				assert.LessOrEqual(t, n, all/100, "zones %v: times that a %s waited for the slow node", zones, what)
			}
		})
	}
}

// A node that has lost its disk does not serve while it recovers, which may take hours. It must not
// be asked first every time.
func TestRefusalIsRemembered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		const trip = 20 * time.Millisecond
		c.setFates(func(ring.NodeID, ring.NodeID, string) fate {
			return fate{delay: trip / 2, back: trip / 2}
		})
		for p := range c.layout.Partitions() {
			c.node(2).store.set(func() {
				c.node(2).store.silent[ring.ReplicaGroup{Partition: p, N: 3}] = true
			})
		}
		slow := 0
		for i := range 500 {
			began := time.Now()
			_, err := c.node(1).coordinator.Get(t.Context(), ring.NewKey("b", fmt.Sprint(i)), ReadOptions{})
			require.NoError(t, err)
			if time.Since(began) > trip {
				slow++
			}
			time.Sleep(10 * time.Millisecond)
		}
		assert.LessOrEqual(t, slow, 5, "reads that took two round trips")
	})
}

// An owner has recovered while nothing was sent to it, so its breaker is still open. When another owner
// fails, all writes need the first one, and not only the write that probes it.
func TestConcurrentWritesNeedRecoveredOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		coordinator := c.node(1).coordinator
		recovered := coordinator.health.Of(c.node(2).id)
		for range silentAfter {
			now := time.Now()
			require.NoError(t, recovered.BeginRequest(now))
			recovered.EndRequest(now, now, "write", health.Unreachable)
		}
		time.Sleep(time.Minute)

		c.setFates(func(_, to ring.NodeID, _ string) fate {
			if to == c.node(3).id {
				return fate{delay: time.Minute}
			}
			return fate{delay: 10 * time.Millisecond}
		})
		var writes sync.WaitGroup
		for i := range 4 {
			writes.Go(func() {
				_, err := coordinator.Put(t.Context(), ring.NewKey("b", fmt.Sprint(i)), text("a"), WriteOptions{})
				assert.NoError(t, err)
			})
		}
		writes.Wait()
	})
}
