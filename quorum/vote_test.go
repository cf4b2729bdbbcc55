package quorum

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
)

// votingOwners are the owners of a key with the value {"a":0}. The forwarder sends writes to the leader.
type votingOwners struct {
	*cluster
	key, neighbor            ring.Key // in the same partition
	leader, forwarder, third *memNode
}

func withVotingOwners(t *testing.T, test func(t *testing.T, v *votingOwners)) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 3)
		defer c.close()
		owners := c.owners(key)
		v := &votingOwners{cluster: c, key: key, neighbor: key, leader: owners[0], forwarder: owners[1], third: owners[2]}
		for i := 0; v.neighbor == key || c.layout.Partition(v.neighbor.Token) != c.layout.Partition(key.Token); i++ {
			v.neighbor = ring.NewKey(key.Bucket, fmt.Sprint("neighbor", i))
		}
		mustWrite(t, v.leader, key, object(`{"a":0}`), WriteOptions{})
		time.Sleep(100 * time.Millisecond)
		test(t, v)
	})
}

func (v *votingOwners) add() error {
	_, err := v.forwarder.coordinator.Put(context.Background(), v.key, patch(`{"a":{"$add":1}}`), WriteOptions{})
	return err
}

// isolate cuts a node off from the others. nil restores all links.
func (v *votingOwners) isolate(n *memNode) {
	v.setFates(func(from, to ring.NodeID, _ string) fate {
		return fate{dropRequest: n != nil && (from == n.id || to == n.id)}
	})
}

func TestForwardedWriteTakesOneRoundTrip(t *testing.T) {
	withVotingOwners(t, func(t *testing.T, v *votingOwners) {
		const oneWay = 10 * time.Millisecond
		v.setFates(func(ring.NodeID, ring.NodeID, string) fate { return fate{delay: oneWay, back: oneWay} })
		for _, key := range []ring.Key{v.key, v.neighbor} {
			start := time.Now()
			result, err := v.forwarder.coordinator.Put(t.Context(), key, text("v"), WriteOptions{})
			require.NoError(t, err)
			assert.Less(t, time.Since(start), 3*oneWay, key.Name)
			assert.Equal(t, 2, result.Receipt.Durable)
		}
	})
}

// The forwarder's promise spares no prepare phase if the leader has missed a version.
func TestForwarderIsAheadOfTheLeader(t *testing.T) {
	for name, isForwarderCurrent := range map[string]bool{"it has the version": true, "it cannot promise": false} {
		t.Run(name, func(t *testing.T) {
			withVotingOwners(t, func(t *testing.T, v *votingOwners) {
				v.isolate(v.leader)
				_, e := takeOver(t.Context(), v.third, v.key, patch(`{"a":{"$add":1}}`), WriteOptions{})
				require.Nil(t, e)
				time.Sleep(time.Minute)
				v.isolate(nil)
				_, e = takeOver(t.Context(), v.leader, v.neighbor, object(`{}`), WriteOptions{})
				require.Nil(t, e)
				time.Sleep(100 * time.Millisecond)
				if !isForwarderCurrent {
					v.forwarder.store.set(func() { v.forwarder.store.getErr = errors.New("unreadable") })
				}
				require.NoError(t, v.add())
				v.forwarder.store.set(func() { v.forwarder.store.getErr = nil })
				allShow(t, v.cluster, v.key, `{"a":2}`)
			})
		})
	}
}

// Without the third owner, a write needs both disks.
func TestForwardedWriteNeedsTwoDisks(t *testing.T) {
	for name, failing := range map[string]func(*votingOwners) *memNode{
		"leader":    func(v *votingOwners) *memNode { return v.leader },
		"forwarder": func(v *votingOwners) *memNode { return v.forwarder },
	} {
		t.Run(name, func(t *testing.T) {
			withVotingOwners(t, func(t *testing.T, v *votingOwners) {
				v.setFates(func(from, to ring.NodeID, _ string) fate {
					return fate{delay: time.Millisecond, back: time.Millisecond, dropRequest: from == v.third.id || to == v.third.id}
				})
				store := failing(v).store
				store.set(func() { store.syncErr = errors.New("no fsync") })
				var e *request.Error
				require.ErrorAs(t, v.add(), &e)
				assert.Equal(t, api.Unknown, e.Outcome)
			})
		})
	}
}

func TestOneSlowDiskDelaysNoForwardedLock(t *testing.T) {
	for i := range 3 {
		withVotingOwners(t, func(t *testing.T, v *votingOwners) {
			v.setFates(func(ring.NodeID, ring.NodeID, string) fate { return fate{delay: time.Millisecond} })
			store := v.owners(v.key)[i].store
			store.set(func() { store.syncDelay = time.Second })
			start := time.Now()
			lock := register.Lock{Txn: register.TxnID{N: 3, Slot: "s", Revision: 1}}
			_, e := v.forwarder.coordinator.TxnRegisters().Lock(t.Context(), v.key, lock, LockOptions{})
			require.Nil(t, e)
			assert.Less(t, time.Since(start), 2*minVoteWait, "owner %d", i)
		})
	}
}

// The other two owners choose a write, and the forwarder can neither vote nor ask the third. It must not send
// the write again.
func TestFailedVoteAppliesOnce(t *testing.T) {
	withVotingOwners(t, func(t *testing.T, v *votingOwners) {
		v.setFates(func(from, to ring.NodeID, _ string) fate {
			if from == v.forwarder.id && to == v.third.id {
				return fate{err: errors.New("no route")}
			}
			return fate{delay: time.Millisecond}
		})
		store := v.forwarder.store
		store.set(func() { store.mergeErr = errors.New("no write") })
		require.NoError(t, v.add())
		store.set(func() { store.mergeErr = nil })
		v.isolate(nil)
		allShow(t, v.cluster, v.key, `{"a":1}`)
	})
}
