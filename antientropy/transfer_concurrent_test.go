package antientropy

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// During a rate-limited transfer that takes hours, a member keeps repairing the groups that it
// owns, even with its sources, and resumes serving.
func TestExchangesContinueDuringTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, _ := newCluster(t, 16, 4, 4, nil)
		d, leaver := nodes[0], nodes[3]
		for i := range 500 {
			writeTo(t, nodes, testKey(i), strings.Repeat("x", 1000), all)
		}
		l := start(t, nodes[0].Layout(), nil, nodes[:3]...)
		adopt(t, l, nodes...)
		var group ring.ReplicaGroup // that it owns together with the one that leaves
		for _, g := range d.store.Groups() {
			if isOwner(l, g, d.id) && isOwner(l, g, leaver.id) {
				group = g
			}
		}
		d.SetTransferLimit(100)
		stop := run(t, d)
		defer stop()
		time.Sleep(time.Minute)
		require.LessOrEqual(t, d.Synced(), uint64(0), "it is not being filled")
		require.NotZero(t, d.TransferStatus().Bytes, "it is not being filled")
		require.NoError(t, d.store.SetState([]ring.ReplicaGroup{group}, storage.Recovering, "a test"))
		time.Sleep(time.Minute)
		if d.store.Recovering[group] {
			t.Errorf("partition %d is not serving after a minute", group.Partition)
		}
		assert.LessOrEqual(t, d.Synced(), uint64(0), "the fill is over")
	})
}

// A source that comes back starts transferring immediately, without waiting for another source to
// finish. This applies only without client load, which limits transfers to one source at a time.
func TestTransferResumesWithReturningSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, _ := newCluster(t, 64, 4, 3, func(c *Config) { c.Throttle.Pressure = func() float64 { return 0 } })
		d, away := nodes[3], nodes[1]
		for i := range 1000 {
			writeTo(t, nodes, testKey(i), strings.Repeat("x", 1000), all)
		}
		adopt(t, start(t, nodes[0].Layout(), nil, nodes...), nodes...)
		away.dead.Store(true)
		nodes[2].dead.Store(true)
		d.SetTransferLimit(100)
		stop := run(t, d)
		defer stop()
		time.Sleep(time.Minute)
		asked := make(chan struct{})
		nodes[0].network.mu.Lock()
		nodes[0].network.fault = func(_, to ring.NodeID, _ []byte) (time.Duration, bool, error) {
			if to == away.id {
				select {
				case asked <- struct{}{}:
				default:
				}
			}
			return 0, false, nil
		}
		nodes[0].network.mu.Unlock()
		away.dead.Store(false)
		d.NodeConnected(away.id)
		select {
		case <-asked:
		case <-time.After(10 * time.Second):
			t.Errorf("nothing is asked of a source that has been back for ten seconds: %+v", d.TransferStatus())
		}
	})
}

// In the joint phase, a new owner may already have synced with an outgoing owner for the last time.
// A hinted object for the outgoing owner must therefore reach the new owner before the hint is
// deleted.
func TestHintForOutgoingOwnerReachesNewOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newModelCluster(t, 5, nil)
		goes := p.owners(key)[2]
		var members []ring.Member
		for _, m := range p.layout.Members() {
			if m.ID != goes.id {
				members = append(members, m)
			}
		}
		filling := step(t, func() (*ring.Layout, error) { return p.layout.BeginChange(members, nil) })
		partition := filling.Partition(key.Token)
		gainer := p.nodes[filling.NewOwners(partition, 3)[0]]
		fallback := p.others(key)[0]
		if fallback == gainer {
			fallback = p.others(key)[1]
		}
		p.layout = step(t, filling.AdvancePhase)
		fallback.keep(goes, key, "last copy")
		fallback.deliver(t.Context())
		assert.Zero(t, fallback.left())
		assert.Len(t, gainer.store.Values(key), 1)
	})
}

// The sync state of nodes that have left the ring is discarded.
func TestSyncStateOfRemovedNodesIsDropped(t *testing.T) {
	nodes := newNodes(t, 16, 3, nil)
	everywhere(t, nodes, 100)
	a := nodes[0]
	mustExchange(t, a, nodes[1])
	mustExchange(t, a, nodes[2])
	next := step(t, func() (*ring.Layout, error) { return a.Layout().WithMembers(membersOf(nodes[:2]...)) })
	a.reschedule(next)
	for at, s := range a.peerSyncs.byPeer {
		require.Equal(t, nodes[1].id, at.node, "%v", at)
		require.NotZero(t, s.seq, "%v", at)
	}
}
