package antientropy

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// A ring change has aborted a garbage collection round after some owners committed it. The new
// owner's connections break once in each phase, after the roots were compared. It must not serve
// any group before it has the closed timestamp of the old owners.
func TestNoServingWithoutClosedTimestamp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const at = 70
		nodes, acked := newCluster(t, 16, 4, 3, nil)
		d := nodes[3]
		for i := range 200 {
			writeTo(t, nodes, testKey(i), "v", all)
		}
		l := start(t, nodes[0].Layout(), nil, nodes...)
		for _, g := range groupsOf(d.incomingMoves(l)) {
			for _, s := range nodes[:3] {
				if isOwner(l, g, s.id) {
					s.store.GroupTimestamps[g] = storage.Timestamps{Closed: at, Stable: at}
				}
			}
		}
		breakOnce := func() {
			failed := map[ring.NodeID]int{}
			network := nodes[0].network
			network.mu.Lock()
			defer network.mu.Unlock()
			network.fault = func(from, to ring.NodeID, request []byte) (time.Duration, bool,
				error,
			) {
				network.mu.Lock()
				defer network.mu.Unlock()
				if from == d.id && rpc.IDOf(request) == rpc.RepairNodes && failed[to] < maxAttempts {
					failed[to]++
					return 0, false, errors.New("connection reset")
				}
				return time.Millisecond, false, nil
			}
		}
		breakOnce()
		adopt(t, l, nodes...)
		stop := run(t, d)
		defer stop()
		synced(t, 60, d)
		breakOnce()
		l = step(t, l.AdvancePhase)
		adopt(t, l, nodes...)
		for i := 200; i < 400; i++ {
			writeTo(t, nodes, testKey(i), "v", all)
		}
		acked.Store(l.Version())
		d.LayoutChanged()
		synced(t, 60, d)
		for _, g := range groupsOf(d.incomingMoves(l)) {
			got := d.store.Timestamps(g).Closed
			assert.GreaterOrEqual(t, got, uint64(at), "%v: the closed timestamp is at %d", g, got)
		}
	})
}
