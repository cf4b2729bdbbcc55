package quorum

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/bucket"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
)

// turned returns a cluster during a ring change from its first three nodes to others. Each node
// owns every key in its ring.
func turned(t *testing.T, nodes int, to ...int) (c *cluster, change [4]*ring.Layout, key ring.Key) {
	c = newCluster(t, nodes)
	var later []ring.NodeID
	for _, i := range to {
		later = append(later, c.ids[i-1])
	}
	return c, c.turn(c.ids[:3], later), ring.NewKey("b", "k")
}

// node is node i, from 1.
func (c *cluster) node(i int) *memNode { return c.nodes[c.ids[i-1]] }

// A write needs a quorum of the owners and, in the joint phase, of the pending owners. A node in
// both sets counts in both, and the receipt counts owners. During the transfer, pending owners get
// every write, but no write depends on them.
func TestWriteWhileTheRingChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, change, key := turned(t, 5, 3, 4, 5)
		defer c.close()
		for phase := 1; phase <= 2; phase++ {
			c.adopt(change[phase])
			got, err := c.node(1).coordinator.Put(t.Context(), key, text("v"), WriteOptions{FullReceipt: true})
			time.Sleep(time.Second)
			r := got.Receipt
			require.NoError(t, err, "phase %d", phase)
			require.Equal(t, 3, r.N, "phase %d", phase)
			require.Equal(t, 2, r.Required, "phase %d", phase)
			require.GreaterOrEqual(t, r.Acked, 2, "phase %d", phase)
			require.LessOrEqual(t, r.Acked, 3, "phase %d", phase)
			require.Len(t, r.Replicas, 5, "phase %d", phase)
			require.Equal(t, uint64(phase+1), r.Ring, "phase %d", phase)
			for _, p := range r.Replicas {
				want := "owner"
				if p.Node == "n4" || p.Node == "n5" {
					want = "pending"
				}
				if p.Role != want {
					t.Errorf("%s is %s, want %s", p.Node, p.Role, want)
				}
			}
			for i := 1; i <= 5; i++ {
				if c.node(i).store.object(key).Empty() {
					t.Errorf("%v: n%d has nothing", change[phase].Phase(), i)
				}
			}
			// One pending owner is not a quorum of them, however many owners acknowledge.
			lose := func(f fate, nodes ...int) {
				c.set(func() {
					c.setFates(func(_, to ring.NodeID, _ string) fate {
						if slices.ContainsFunc(nodes, func(i int) bool { return c.ids[i-1] == to }) {
							return f
						}
						return fate{}
					})
				})
			}
			lose(fate{dropReply: true}, 4, 5)
			_, err = c.node(1).coordinator.Put(t.Context(), key, text("w"), WriteOptions{})
			if phase == 1 {
				assert.NoError(t, err)
			} else {
				e := errorOf(t, err, api.CodeQuorumTimeout)
				assert.Equal(t, api.Unknown, e.Outcome)
				assert.Equal(t, 3, e.Acked)
				assert.ErrorContains(t, err, "needs 2 of the 3 pending owners, but n")
			}
			lose(fate{dropReply: true}, 2, 3)
			_, err = c.node(1).coordinator.Put(t.Context(), key, text("w"), WriteOptions{})
			e := errorOf(t, err, api.CodeQuorumTimeout)
			assert.Equal(t, api.Unknown, e.Outcome)
			assert.Equal(t, 1, e.Acked)
			assert.ErrorContains(t, err, "needs 2 of the 3 replicas, but n")
			lose(fate{dropReply: true}, 2, 4) // 1 and 3, 3 and 5
			_, err = c.node(1).coordinator.Put(t.Context(), key, text("w"), WriteOptions{})
			assert.NoError(t, err)
			lose(fate{})
			c.set(func() { clear(c.dead) })
			c.away(true, c.node(4), c.node(5))
			_, err = c.node(1).coordinator.Put(t.Context(), key, text("w"), WriteOptions{})
			if phase == 1 {
				assert.NoError(t, err)
			} else {
				e := errorOf(t, err, api.CodeQuorumUnavailable)
				assert.Equal(t, api.NotApplied, e.Outcome)
				assert.ErrorContains(t, err, "needs 2 of the 3 pending owners")
			}
			c.back(c.node(5))
			_, err = c.node(1).coordinator.Put(t.Context(), key, text("w"), WriteOptions{})
			assert.NoError(t, err)
			if got, want := c.node(1).store.hinted(c, key),
				[][]int{nil, nil, {-4}}[phase]; !slices.Equal(got, want) {
				t.Errorf("%v: hints %v, want %v: a pending owner that is down gets one only in the joint phase", change[phase].Phase(), got, want)
			}
			c.back(c.node(4))
			time.Sleep(10 * time.Second)
		}
	})
}

// During the transfer, reads ask only owners. In the joint phase they need both quorums, and first
// ask the nodes that count in both.
func TestReadWhileTheRingChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, change, key := turned(t, 4, 2, 3, 4)
		defer c.close()
		held(t, key, []*memNode{c.node(1), c.node(2), c.node(3), c.node(4)}, "a", "a", "a", "")
		asked := func(i int) int {
			return c.sent("read "+string(c.ids[i-1])) + c.sent("digest "+string(c.ids[i-1]))
		}
		c.adopt(change[1])
		for _, r := range []request.Level{request.Quorum, request.All} {
			for _, n := range c.nodes {
				got, err := n.coordinator.Get(t.Context(), key, ReadOptions{R: r})
				require.NoError(t, err, "r=%v through %s", r, n.id)
				assert.Equal(t, values(sample("a")), values(got.Object), "r=%v through %s", r, n.id)
				assert.True(t, got.Receipt.Agreed, "r=%v through %s: the replicas must agree", r, n.id)
			}
		}
		assert.Zero(t, asked(4), "a node that is still receiving data was asked")
		c.adopt(change[2])
		c.set(func() { clear(c.calls) })
		got, err := c.node(1).coordinator.Get(t.Context(), key, ReadOptions{})
		require.NoError(t, err)
		assert.Equal(t, 2, got.Receipt.Replied)
		assert.Zero(t, asked(4))
		assert.Equal(t, 2, asked(2)+asked(3))
		c.away(true, c.node(3))
		// 1 and 2, 2 and 4; 4 has nothing yet
		got, err = c.node(1).coordinator.Get(t.Context(), key, ReadOptions{FullReceipt: true})
		require.NoError(t, err)
		assert.Equal(t, 2, got.Receipt.Replied)
		assert.False(t, got.Receipt.Agreed, "the replicas must disagree")
		assert.Equal(t, 1, got.Receipt.Repaired)
		assert.Equal(t, values(sample("a")), values(got.Object))
		assert.Equal(t, digestOf(sample("a")), digestOf(c.node(4).store.object(key)), "a read must repair a quorum of the pending owners")
		c.away(true, c.node(4))
		_, err = c.node(1).coordinator.Get(t.Context(), key, ReadOptions{})
		errorOf(t, err, api.CodeQuorumUnavailable)
		assert.ErrorContains(t, err, "needs 2 of the 3 pending owners")
		// The failure detectors have not noticed, so the read finds out itself.
		c.set(func() { clear(c.dead) })
		_, err = c.node(1).coordinator.Get(t.Context(), key, ReadOptions{})
		errorOf(t, err, api.CodeQuorumUnavailable)
		assert.ErrorContains(t, err, "needs 2 of the 3 pending owners, but n")
	})
}

// In the joint phase, read repair writes to a quorum of both sets, whichever nodes the read asked
// first.
func TestReadRepairsBothGroups(t *testing.T) {
	for first := 1; first <= 5; first++ {
		synctest.Test(t, func(t *testing.T) {
			c, change, key := turned(t, 5, 3, 4, 5)
			defer c.close()
			c.adopt(change[2])
			for i := 1; i <= 5; i++ {
				o := "a"
				if i == first {
					o = "ab"
				}
				mustMerge(t, c.node(i), key, sample(o))
			}
			for _, by := range []int{1, 4} {
				got, err := c.node(by).coordinator.Get(t.Context(), key, ReadOptions{})
				require.NoError(t, err)
				have := func(nodes ...int) (n int) {
					for _, i := range nodes {
						if digestOf(c.node(i).store.object(key)) == digestOf(got.Object) {
							n++
						}
					}
					return n
				}
				assert.GreaterOrEqual(t, have(1, 2, 3), 2, "owners that hold the %q read through n%d", values(got.Object), by)
				assert.GreaterOrEqual(t, have(3, 4, 5), 2, "pending owners that hold the %q read through n%d", values(got.Object), by)
			}
		})
	}
}

// Fallback replicas replace only owners. A write that uses one guarantees only eventual delivery,
// and needs no quorum of the pending owners. Any other write does.
func TestFallbacksWhileTheRingChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 9)
		defer c.close()
		change := c.turn(c.ids[:5], c.ids[2:9])
		key := ring.NewKey("b", "k")
		for i := 0; ; i++ { // three that leave it to three others
			key = ring.NewKey("b", fmt.Sprint(i))
			p := change[0].Partition(key.Token)
			if len(change[1].NewOwners(p, 3)) == 3 {
				break
			}
		}
		p := change[0].Partition(key.Token)
		owners, gains, behind := change[1].Owners(p, 3), change[1].NewOwners(p, 3),
			change[1].PreferenceList(p)[3:]
		by := c.nodes[owners[0]].coordinator
		c.adopt(change[2])
		c.away(true, c.nodes[gains[0]], c.nodes[gains[1]])
		_, err := by.Put(t.Context(), key, text("v"), WriteOptions{Sloppy: Yes})
		assert.Equal(t, api.NotApplied, errorOf(t, err, api.CodeQuorumUnavailable).Outcome)
		assert.ErrorContains(t, err, "pending owners")
		c.away(true, c.nodes[owners[1]], c.nodes[owners[2]])
		got,
			err := by.Put(t.Context(), key, text("v"), WriteOptions{Sloppy: Yes, FullReceipt: true})
		r := got.Receipt
		require.NoError(t, err)
		require.GreaterOrEqual(t, r.Fallbacks, 1)
		require.GreaterOrEqual(t, r.Acked, 2)
		time.Sleep(time.Second)
		if n := c.nodes[behind[0]].store.hinted(c, key); len(n) == 0 {
			t.Error("the fallback replica keeps nothing")
		}
		read, err := by.Get(t.Context(), key, ReadOptions{Sloppy: Yes})
		require.NoError(t, err)
		assert.GreaterOrEqual(t, read.Receipt.Fallbacks, 1)
		c.adopt(change[1])
		read, err = by.Get(t.Context(), key, ReadOptions{Sloppy: Yes})
		require.NoError(t, err)
		assert.GreaterOrEqual(t, read.Receipt.Fallbacks, 1)
		assert.Equal(t, []string{"v"}, values(read.Object))
		_, err = by.Get(t.Context(), key, ReadOptions{})
		errorOf(t, err, api.CodeQuorumUnavailable)
		time.Sleep(10 * time.Second)
	})
}

// A node that is leaving the ring is not used as a fallback replica, because its hints would leave
// with it.
func TestLeavingNodeIsNoFallback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5)
		defer c.close()
		change := c.turn(c.ids, c.ids[:4])
		var key ring.Key
		p := -1
		for i := 0; p < 0; i++ { // behind whose owners the leaving node is first
			if i == 10000 {
				t.Fatal("no such key")
			}
			key = ring.NewKey("b", fmt.Sprint(i))
			if at := change[1].Partition(key.Token); change[1].PreferenceList(at)[3] == c.ids[4] {
				p = at
			}
		}
		owners, behind := change[1].Owners(p, 3), change[1].PreferenceList(p)[3:]
		c.adopt(change[1])
		c.away(true, c.nodes[owners[1]], c.nodes[owners[2]])
		got, err := c.nodes[owners[0]].coordinator.Put(t.Context(), key, text("v"), WriteOptions{Sloppy: Yes})
		r := got.Receipt
		require.NoError(t, err)
		require.Equal(t, 1, r.Fallbacks)
		require.Equal(t, 2, r.Acked)
		time.Sleep(time.Second)
		assert.Empty(t, c.nodes[behind[0]].store.hinted(c, key), "a leaving node must not store hints")
		if n := c.nodes[behind[1]].store.hinted(c, key); len(n) == 0 {
			t.Error("the node behind it keeps nothing")
		}
		time.Sleep(10 * time.Second)
	})
}

// turningStore changes the ring and drops all keys before it completes a read.
type turningStore struct {
	*memStore
	turn func()
}

func (s turningStore) TryGet(key ring.Key, digestOnly bool) ([]byte, uint64, bool) {
	s.turn()
	return s.memStore.TryGet(key, digestOnly)
}

func (s turningStore) Get(key ring.Key) ([]byte, uint64, error) {
	s.turn()
	return s.memStore.Get(key)
}

// A leaving owner drops a key while it is being read. It responds that the ring has changed, never
// with "not found".
func TestDroppedWhileItIsRead(t *testing.T) {
	for _, cold := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c, change, key := turned(t, 4, 2, 3, 4)
			defer c.close()
			leaves := c.node(1)
			held(t, key, []*memNode{leaves, c.node(2), c.node(3), c.node(4)}, "a", "a", "a", "a")
			leaves.store.set(func() { leaves.store.cold = cold })
			store := turningStore{leaves.store, func() {
				c.adopt(change[3])
				leaves.store.set(func() { delete(leaves.store.objects, key) })
			}}
			leaves.coordinator.store.Local = store
			c.adopt(change[2])
			_, ok, err := leaves.coordinator.Replica().TryRead("peer", 3, key, false)
			if !ok {
				_, err = leaves.coordinator.Replica().Read("peer", 3, key, message.ReadMode{})
			}
			assert.Equal(t, uint64(4), message.NewerRingVersion(err))
			assert.Equal(t, health.Stale, message.OutcomeOf(err))
			for _, r := range []request.Level{1, request.All} {
				c.adopt(change[2])
				got, err := leaves.coordinator.Get(t.Context(), key, ReadOptions{R: r})
				require.NoError(t, err, "r=%v", r)
				assert.Equal(t, values(sample("a")), values(got.Object), "r=%v", r)
				// A read that needs only one response may finish without the new ring.
				if r == request.All {
					assert.Equal(t, uint64(4), got.Receipt.Ring, "r=%v", r)
				}
			}
			c.adopt(change[2])
			page, err := c.node(1).coordinator.List(t.Context(), "b", ListOptions{Limit: 10})
			require.NoError(t, err)
			assert.Equal(t, []string{"k"}, page.Keys)
		})
	}
}

// A leaving owner drops a register while it syncs a promise. It must not report the register as
// empty, because the proposer would then overwrite its value.
func TestPrepareRefusesAKeyDroppedDuringThePromise(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, change, key := turned(t, 4, 2, 3, 4)
		defer c.close()
		leaves := c.node(1)
		mustMerge(t, leaves, key, sample("a"))
		leaves.coordinator.store.Local = turningStore{leaves.store, func() {
			c.adopt(change[3])
			leaves.store.set(func() { delete(leaves.store.objects, key) })
		}}
		joint := change[2]
		c.adopt(joint)

		promise := register.Promise{Ballot: register.FirstBallot(joint.Version()), Leader: c.node(2).id}
		_, err := leaves.coordinator.Replica().Prepare(joint.Version(), &replica.PrepareRequest{Promise: promise, Key: key})
		assert.Equal(t, change[3].Version(), message.NewerRingVersion(err), "the ring version in the refusal %v", err)
	})
}

// An operation in the joint phase can outlast the ring change. The new owners then respond before
// they have received an earlier write, and the former owners after they have dropped it. The former
// owners must refuse, or both quorums would report that the key does not exist.
func TestFormerOwnersDoNotCountInAQuorum(t *testing.T) {
	for name, linearizable := range map[string]bool{"siblings": false, "linearizable": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 5)
				defer c.close()
				change := c.turn(c.ids[:3], c.ids)
				change = withQuorumBucket(t, change, 3, linearizable)
				key, formerOwners := keyWithTwoNewOwners(t, c, change[1])
				newOwners := []*memNode{c.node(4), c.node(5)}

				// Only the owners that will give up the key acknowledge the write.
				c.adopt(change[0])
				for i := 1; i <= 3; i++ {
					if !slices.Contains(formerOwners, c.node(i)) {
						c.away(true, c.node(i))
					}
				}
				_, err := formerOwners[0].coordinator.Put(t.Context(), key, text("v"), WriteOptions{})
				require.NoError(t, err)

				c.adopt(change[2])
				c.setFates(func(_, to ring.NodeID, _ string) fate {
					if slices.Contains(formerOwners, c.nodes[to]) {
						return fate{delay: 100 * time.Millisecond}
					}
					return fate{}
				})
				time.AfterFunc(50*time.Millisecond, func() {
					for _, n := range newOwners {
						mustMerge(t, n, key, formerOwners[0].store.object(key))
					}
					c.adopt(change[3])
					for _, n := range formerOwners {
						n.store.set(func() { delete(n.store.objects, key) })
					}
				})
				got, err := newOwners[0].coordinator.Get(t.Context(), key, ReadOptions{})
				require.NoError(t, err)
				assert.Equal(t, []string{"v"}, values(got.Object))
			})
		})
	}
}

// The ring {1,2,3} becomes {2,3,4}. Node 1 already refuses, and node 3 hangs. Only the new ring has a
// quorum then, so an operation must start over instead of waiting for node 3.
func TestRingChangeRetryDoesNotWaitForAHungOwner(t *testing.T) {
	get := func(t *testing.T, n *memNode, key ring.Key) error {
		_, err := n.coordinator.Get(t.Context(), key, ReadOptions{})
		return err
	}
	put := func(t *testing.T, n *memNode, key ring.Key) error {
		_, err := n.coordinator.Put(t.Context(), key, text("v"), WriteOptions{EmptyContext: true})
		return err
	}
	for name, test := range map[string]struct {
		linearizable bool
		operation    func(*testing.T, *memNode, ring.Key) error
	}{
		"get":              {operation: get},
		"linearizable get": {operation: get, linearizable: true},
		"put":              {operation: put},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, change, key := turned(t, 4, 2, 3, 4)
				defer c.close()
				change = withQuorumBucket(t, change, 3, test.linearizable)
				c.setFates(func(_, to ring.NodeID, _ string) fate { return fate{dropRequest: to == c.node(3).id} })
				c.adopt(change[2])
				c.adopt(change[3], c.node(1))
				time.AfterFunc(150*time.Millisecond, func() { c.adopt(change[3]) })

				start := time.Now()
				require.NoError(t, test.operation(t, c.node(2), key))
				assert.Less(t, time.Since(start), time.Second, "latency")
			})
		})
	}
}

// The same for a read that node 1 answers, but whose read repair it refuses.
func TestReadRepairDoesNotWaitForAHungOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, change, key := turned(t, 4, 2, 3, 4)
		defer c.close()
		c.adopt(change[2])
		held(t, key, []*memNode{c.node(1), c.node(2), c.node(3), c.node(4)}, "a", "ab", "ab", "ab")
		c.setFates(func(_, to ring.NodeID, class string) fate {
			if class == "write" {
				c.adopt(change[3])
			}
			return fate{dropRequest: to == c.node(3).id}
		})

		start := time.Now()
		_, err := c.node(2).coordinator.Get(t.Context(), key, ReadOptions{})
		require.NoError(t, err)
		assert.Less(t, time.Since(start), time.Second, "latency")
	})
}

// A replica that learns a new ring version while it syncs a promise still gives that promise, if it
// remains an owner.
func TestPrepareSucceedsAcrossARingVersionChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, change, key := turned(t, 4, 2, 3, 4)
		defer c.close()
		stays := c.node(2)
		stays.coordinator.store.Local = turningStore{stays.store, func() { c.adopt(change[1]) }}

		version := change[0].Version()
		promise := register.Promise{Ballot: register.FirstBallot(version), Leader: c.node(3).id}
		response, err := stays.coordinator.Replica().Prepare(version, &replica.PrepareRequest{Promise: promise, Key: key})
		require.NoError(t, err)
		assert.Equal(t, promise, response.Promise)
	})
}

// The only owner of a register gives it up during a write. The write goes to the new owner.
func TestLeaderLeavesWhileItPrepares(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, change, key := turned(t, 6, 4, 5, 6)
		defer c.close()
		change = withQuorumBucket(t, change, 1, true)
		joint := change[2]
		c.adopt(joint)
		leader := c.nodes[joint.Owners(joint.Partition(key.Token), 1)[0]]
		leader.coordinator.store.Local = turningStore{leader.store, func() { c.adopt(change[3]) }}

		got, err := leader.coordinator.Put(t.Context(), key, text("v"), WriteOptions{})
		require.NoError(t, err)
		assert.Equal(t, change[3].Version(), got.Receipt.Ring)
	})
}

// A read from the joint phase reaches a former owner that is already regaining the key in the next
// ring change. The read is repeated under that ring.
func TestReadAtAnOwnerThatRegainsTheKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, change, key := turned(t, 6, 4, 5, 6)
		defer c.close()
		change = withQuorumBucket(t, change, 1, false)
		partition := change[0].Partition(key.Token)
		formerOwner := c.nodes[change[0].Owners(partition, 1)[0]]
		owner := c.nodes[change[3].Owners(partition, 1)[0]]
		mustMerge(t, owner, key, sample("a"))
		member, _ := c.layout.Member(formerOwner.id)
		regaining, err := change[3].BeginChange([]ring.Member{member}, nil)
		require.NoError(t, err)
		formerOwner.store.set(func() { formerOwner.store.silent[ring.ReplicaGroup{Partition: partition, N: 1}] = true })
		c.adopt(regaining)
		c.adopt(change[2], owner)
		time.AfterFunc(50*time.Millisecond, func() { c.adopt(regaining) })

		got, err := owner.coordinator.Get(t.Context(), key, ReadOptions{})
		require.NoError(t, err)
		assert.Equal(t, values(sample("a")), values(got.Object))
	})
}

// The same for a write or a read repair from the joint phase. One other owner is down, so the former
// owner is needed under the old ring, but not under the new one.
func TestWriteToAnOwnerThatRegainsTheKey(t *testing.T) {
	get := func(t *testing.T, n *memNode, key ring.Key) {
		got, err := n.coordinator.Get(t.Context(), key, ReadOptions{})
		require.NoError(t, err)
		assert.Equal(t, []string{"old"}, values(got.Object))
	}
	put := func(t *testing.T, n *memNode, key ring.Key) {
		_, err := n.coordinator.Put(t.Context(), key, text("new"), WriteOptions{})
		require.NoError(t, err)
		got, err := n.coordinator.Get(t.Context(), key, ReadOptions{})
		require.NoError(t, err)
		assert.Equal(t, []string{"new"}, values(got.Object))
	}
	for name, test := range map[string]struct {
		linearizable bool
		operation    func(*testing.T, *memNode, ring.Key)
	}{
		"get":              {operation: get},
		"linearizable get": {operation: get, linearizable: true},
		"put":              {operation: put},
		"linearizable put": {operation: put, linearizable: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, change, key := turned(t, 4, 2, 3, 4)
				defer c.close()
				change = withQuorumBucket(t, change, 3, test.linearizable)
				regaining, err := change[3].BeginChange(change[0].Members(), nil)
				require.NoError(t, err)
				group := ring.ReplicaGroup{Partition: regaining.Partition(key.Token), N: 3}
				formerOwner := c.node(1)
				staying := slices.DeleteFunc(slices.Clone(change[0].Owners(group.Partition, group.N)), func(id ring.NodeID) bool {
					return id == formerOwner.id
				})
				leader := c.nodes[staying[0]]

				// The former owner misses a write, so that a read must repair it.
				c.adopt(change[2])
				c.away(true, formerOwner)
				_, err = leader.coordinator.Put(t.Context(), key, text("old"), WriteOptions{})
				require.NoError(t, err)
				c.back(formerOwner)
				c.away(true, c.nodes[staying[1]])

				const delay = 50 * time.Millisecond
				c.setFates(func(_, to ring.NodeID, class string) fate {
					if class == "write" && to == formerOwner.id {
						return fate{delay: delay}
					}
					return fate{}
				})
				time.AfterFunc(delay/2, func() {
					formerOwner.store.set(func() { formerOwner.store.silent[group] = true })
					c.adopt(regaining)
				})
				start := time.Now()
				test.operation(t, leader, key)
				assert.GreaterOrEqual(t, time.Since(start), delay, "the operation must wait for the former owner")
			})
		})
	}
}

// withQuorumBucket returns the layouts of a ring change with settings for bucket "b".
func withQuorumBucket(t *testing.T, change [4]*ring.Layout, n int, linearizable bool) [4]*ring.Layout {
	t.Helper()
	settings := request.Bucket{N: n, R: request.Quorum, W: request.Quorum, DW: request.Quorum, Linearizable: linearizable}
	for i, layout := range change {
		var err error
		change[i], err = layout.WithBucketSettings(bucket.Encode(map[string]bucket.Entry{"b": {Settings: settings}}))
		require.NoError(t, err)
	}
	return change
}

// keyWithTwoNewOwners returns a key of bucket "b" for which a ring change replaces two owners, and
// those owners.
func keyWithTwoNewOwners(t *testing.T, c *cluster, transferring *ring.Layout) (ring.Key, []*memNode) {
	t.Helper()
	for i := range 1000 {
		key := ring.NewKey("b", fmt.Sprint("k", i))
		partition := transferring.Partition(key.Token)
		var formerOwners []*memNode
		for _, id := range transferring.Owners(partition, 3) {
			if !slices.Contains(transferring.OwnersAfterChange(partition, 3), id) {
				formerOwners = append(formerOwners, c.nodes[id])
			}
		}
		if len(formerOwners) == 2 {
			return key, formerOwners
		}
	}
	require.FailNow(t, "found no key with two new owners")
	return ring.Key{}, nil
}

// A read whose ring version has fallen below the minimum version is repeated. A read whose version
// is still compatible with the new ring is not.
func TestReadsUnderObsoleteRingVersions(t *testing.T) {
	for from, want := range []uint64{4, 4, 3} { // Stable, Transferring, Joint
		synctest.Test(t, func(t *testing.T) {
			c, change, key := turned(t, 4, 2, 3, 4)
			defer c.close()
			held(t, key, []*memNode{c.node(1), c.node(2), c.node(3), c.node(4)}, "a", "a", "a", "a")
			c.adopt(change[from])
			c.set(func() {
				c.setFates(func(_, _ ring.NodeID,
					_ string,
				) fate {
					return fate{back: 50 * time.Millisecond}
				})
			})
			time.AfterFunc(25*time.Millisecond, func() { c.adopt(change[3]) })
			got, err := c.node(4).coordinator.Get(t.Context(), key, ReadOptions{})
			require.NoError(t, err, "begun under ring %d", from+1)
			assert.Equal(t, want, got.Receipt.Ring, "begun under ring %d", from+1)
			time.Sleep(time.Second)
		})
	}
}

// A listing continues through all phases of a ring change. Each key that exists throughout is
// listed exactly once.
func TestListWhileTheRingChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 6)
		defer c.close()
		change := c.turn(c.ids[:4], c.ids[2:])
		var want []string
		put := func(i int) {
			key := ring.NewKey("b", fmt.Sprint("key", i))
			mustMerge(t, c.nodes[change[0].Owners(change[0].Partition(key.Token), 3)[i%3]], key, sample("a"))
			mustMerge(t, c.nodes[change[0].Owners(change[0].Partition(key.Token), 3)[(i+1)%3]], key, sample("a"))
			want = append(want, key.Name)
		}
		for i := range 200 {
			put(i)
		}
		slices.Sort(want)
		page, step := 0, 0
		by := 0
		got, _ := walkAll(t, func() *memNode { by++; return c.nodes[c.ids[by%6]] }, "b",
			ListOptions{Limit: 7}, func() {
				page++
				if page%6 != 0 || step == 3 {
					return
				}
				step++
				if step == 2 { // filled
					for _, n := range c.nodes {
						for key, object := range everything(c) {
							if change[1].OwnsOrWillOwn(n.id, change[1].Partition(key.Token), 3) {
								assert.NoError(t, n.store.Merge(key, object))
							}
						}
					}
				}
				for _, n := range c.nodes { // not at once, while a page is made
					time.AfterFunc(time.Duration(page)*time.Millisecond, func() {
						n.membership.layout.Store(change[step])
						n.store.set(func() {
							for key := range n.store.objects {
								if !change[step].OwnsOrWillOwn(n.id, change[step].Partition(key.Token), 3) {
									delete(n.store.objects, key)
								}
							}
						})
					})
				}
				time.Sleep(100 * time.Millisecond)
			})
		slices.Sort(got)
		assert.Equal(t, want, got)
		assert.Equal(t, 3, step)
	})
}

func everything(c *cluster) map[ring.Key][]byte {
	out := map[ring.Key][]byte{}
	for _, n := range c.nodes {
		for p := range 16 {
			for key, object := range objectsIn(n, c.layout, p) {
				out[key] = object
			}
		}
	}
	return out
}

// Explain lists the pending owners between the owners and the fallback replicas.
func TestExplainWhileTheRingChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, change, key := turned(t, 5, 3, 4, 5)
		defer c.close()
		c.adopt(change[1])
		held(t, key, []*memNode{c.node(1), c.node(2), c.node(3), c.node(4), c.node(5)}, "a", "a", "a", "ab", "")
		got, err := c.node(2).coordinator.Explain(t.Context(), key, nil)
		require.NoError(t, err)
		require.Len(t, got.Preference, 3)
		require.Len(t, got.Replicas, 5)
		for i, r := range got.Replicas {
			role, found := "owner", r.Node != "n5"
			if i >= 3 {
				role = "pending"
			}
			assert.Equal(t, role, r.Role, "replica %d", i)
			assert.Equal(t, found, r.Found, "replica %d", i)
			assert.True(t, r.OK, "replica %d", i)
		}
	})
}

// Joining nodes get the settings too, but only members decide on them.
func TestBucketsWhileTheRingChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, change, _ := turned(t, 5, 3, 4, 5)
		defer c.close()
		c.adopt(change[1])
		most, got := c.node(1).buckets.ReplicaCounts(nil)
		assert.Equal(t, 3, most)
		assert.Equal(t, []int{3}, got)
		five := request.Bucket{N: 5, R: request.Quorum, W: request.Quorum, DW: 1}
		require.NoError(t, c.node(1).buckets.Set(t.Context(), "five", five))
		for _, n := range c.nodes {
			_, settings := n.buckets.Resolve("five")
			most, got := n.buckets.ReplicaCounts(nil)
			assert.Equal(t, five, settings, "node %s", n.id)
			assert.Equal(t, 5, most, "node %s", n.id)
			assert.Equal(t, []int{3}, got, "node %s", n.id)
		}
		c.away(true, c.node(4), c.node(5)) // they do not count
		lww := request.DefaultBucket
		lww.LWW = true
		assert.NoError(t, c.node(1).buckets.Set(t.Context(), "lww", lww))
		c.back(c.node(4), c.node(5))
		c.away(true, c.node(2), c.node(3)) // nor do they make up for members
		errorOf(t, c.node(1).buckets.Set(t.Context(), "lww", five), api.CodeQuorumUnavailable)
		c.back(c.node(2), c.node(3))
		// a pending owner holds keys too
		mustMerge(t, c.node(4), ring.NewKey("six", "k"), sample("a"))
		errorOf(t, c.node(1).buckets.Set(t.Context(), "six", five), api.CodeConflict)
	})
}
