package antientropy

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

// Client writes do not wait for a pending owner's fsync. Even if no transfer is needed because of
// them, the node reports itself as synced only once they are on disk.
func TestSyncedIsOnDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, acked := newCluster(t, 4, 4, 3, nil)
		d := nodes[3]
		l := start(t, nodes[0].Layout(), nil, nodes...)
		adopt(t, l, nodes...)
		stop := run(t, d)
		defer stop()
		synced(t, 20, d)
		for i := range 100 {
			object := nodes[0].write(testKey(i), "v")
			for _, s := range nodes[1:] {
				if !l.OwnsOrWillOwn(s.id, l.Partition(testKey(i).Token), 3) {
					continue
				}
				require.NoError(t, s.store.Merge(testKey(i), object))
			}
		}
		fail := func(err error) {
			d.store.Lock()
			defer d.store.Unlock()
			d.store.SyncErr = err
		}
		fail(errors.New("no such luck"))
		joint := step(t, l.AdvancePhase)
		acked.Store(joint.Version())
		adopt(t, joint, nodes...)
		time.Sleep(10 * time.Second)
		assert.NotEqual(t, joint.Version(), d.Synced(), "synced although nothing is on disk")
		assert.Contains(t, d.TransferStatus().Error, "no such luck")
		fail(nil)
		synced(t, 10, d)
	})
}

// Everything that a former owner evicts is on the disks of all owners, even if they had it before
// the handover.
func TestLeftoversAreOnTheDisksOfTheirOwners(t *testing.T) {
	for _, differs := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			nodes, _ := newCluster(t, 16, 4, 3, nil)
			d := nodes[3]
			for i := range 50 {
				writeTo(t, nodes, testKey(i), "v", all)
				require.NoError(t, d.store.Merge(testKey(i), nodes[0].store.Objects[testKey(i)]))
			}
			late := testKey(7)
			var value []byte
			// it reaches the owners by another path, after the roots were compared
			if differs {
				value = d.write(late, "late")
			}
			nodes[0].network.fault = func(_, to ring.NodeID, m []byte) (time.Duration, bool,
				error,
			) {
				if rpc.IDOf(m) == rpc.RepairLists && value != nil {
					return 0, false, nodes[0].network.nodes[to].store.Merge(late, value)
				}
				return 0, false, nil
			}
			for _, s := range nodes[:3] {
				s.store.MergedSinceSync.Store(true)
			}
			stop := run(t, d)
			defer stop()
			retired(t, 20, d)
			for _, s := range nodes[:3] {
				if s.store.MergedSinceSync.Load() {
					t.Errorf("differs %v: %s has not synced what the former owner has dropped", differs, s.name(s.id))
				}
			}
		})
	}
}
