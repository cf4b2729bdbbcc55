package quorum

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/message"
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

func (n *memNode) restart(config Config) {
	n.coordinator.Close()
	n.start(config)
}

// oneWay is the delay of each message after delayAll.
const oneWay = 10 * time.Millisecond

func (v *votingOwners) delayAll() {
	v.setFates(func(ring.NodeID, ring.NodeID, string) fate { return fate{delay: oneWay, back: oneWay} })
}

func (v *votingOwners) dropLeadersWrites() {
	v.setFates(func(from, _ ring.NodeID, class string) fate {
		return fate{dropRequest: from == v.leader.id && class == "write"}
	})
}

func TestForwardedWriteTakesOneRoundTrip(t *testing.T) {
	withVotingOwners(t, func(t *testing.T, v *votingOwners) {
		v.delayAll()
		for _, key := range []ring.Key{v.key, v.neighbor} {
			start := time.Now()
			result, err := v.forwarder.coordinator.Put(t.Context(), key, text("v"), WriteOptions{})
			require.NoError(t, err)
			assert.Less(t, time.Since(start), 3*oneWay, key.Name)
			assert.Equal(t, 2, result.Receipt.Durable)
		}
	})
}

// A write that the forwarder cannot vote for takes a forward and an accept.
func TestWhenTheForwarderDoesNotVote(t *testing.T) {
	for name, arrange := range map[string]func(*testing.T, *votingOwners){
		"a member has an old protocol": func(_ *testing.T, v *votingOwners) {
			v.forwarder.restart(Config{CheckProtocol: func(int) error { return errors.New("too old") }})
		},
		"its ring is older": func(t *testing.T, v *votingOwners) {
			newer, err := v.leader.membership.Layout().BumpVersion()
			require.NoError(t, err)
			v.adopt(newer, v.leader, v.third)
			mustWrite(t, v.leader, v.key, object(`{"a":0}`), WriteOptions{})
		},
		"the leader's time is behind": func(_ *testing.T, v *votingOwners) {
			v.forwarder.restart(Config{Now: func() time.Time { return time.Now().Add(time.Hour) }})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withVotingOwners(t, func(t *testing.T, v *votingOwners) {
				arrange(t, v)
				v.delayAll()
				start := time.Now()
				require.NoError(t, v.add())
				assert.GreaterOrEqual(t, time.Since(start), 4*oneWay)
				allShow(t, v.cluster, v.key, `{"a":1}`)
			})
		})
	}
}

func TestIdleGroupNeedsNoPrepare(t *testing.T) {
	withVotingOwners(t, func(t *testing.T, v *votingOwners) {
		busy := v.key
		for i := 0; v.owners(busy)[0] != v.leader || v.layout.Partition(busy.Token) == v.layout.Partition(v.key.Token); i++ {
			busy = ring.NewKey(v.key.Bucket, fmt.Sprint("busy", i))
		}
		time.Sleep(time.Minute)
		mustWrite(t, v.leader, busy, text("v"), WriteOptions{})

		v.delayAll()
		start := time.Now()
		mustWrite(t, v.leader, v.key, text("v"), WriteOptions{})
		assert.Less(t, time.Since(start), 3*oneWay)
	})
}

// A leader that has lost contact prepares first, so that it can say that nothing was written.
func TestIsolatedLeaderProposesNothing(t *testing.T) {
	withVotingOwners(t, func(t *testing.T, v *votingOwners) {
		v.isolate(v.leader)
		time.Sleep(confirmationTime)
		_, e := takeOver(t.Context(), v.leader, v.key, text("v"), WriteOptions{})
		require.NotNil(t, e)
		assert.Equal(t, api.NotApplied, e.Outcome)
	})
}

// addWithoutLeader has the other two owners add 1 to a key. The leader then gets a new ballot through another key.
func (v *votingOwners) addWithoutLeader(t *testing.T, key, other ring.Key) {
	v.isolate(v.leader)
	_, e := takeOver(t.Context(), v.third, key, patch(`{"a":{"$add":1}}`), WriteOptions{})
	require.Nil(t, e)
	v.isolate(nil)
	_, e = takeOver(t.Context(), v.leader, other, object(`{}`), WriteOptions{})
	require.Nil(t, e)
	time.Sleep(100 * time.Millisecond)
}

// The forwarder's promise spares no prepare phase if the leader has missed a version.
func TestForwarderIsAheadOfTheLeader(t *testing.T) {
	for name, arrange := range map[string]func(*votingOwners){
		"it has the version": func(*votingOwners) {},
		"it cannot read":     func(v *votingOwners) { v.forwarder.store.getErr = errors.New("unreadable") },
		"it has just promised a higher ballot": func(v *votingOwners) {
			for group, promise := range v.forwarder.store.promises {
				promise.Ballot++
				v.forwarder.store.promises[group] = promise
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withVotingOwners(t, func(t *testing.T, v *votingOwners) {
				v.addWithoutLeader(t, v.key, v.neighbor)
				v.forwarder.store.set(func() { arrange(v) })
				require.NoError(t, v.add())
				v.forwarder.store.set(func() { v.forwarder.store.getErr = nil })
				allShow(t, v.cluster, v.key, `{"a":2}`)
			})
		})
	}
}

// A promise says nothing about the versions of later ballots, even if the same node leads again.
func TestOfferOfAnEarlierBallot(t *testing.T) {
	withVotingOwners(t, func(t *testing.T, v *votingOwners) {
		v.key, v.neighbor = v.neighbor, v.key // the key is new, so the offer has a promise
		v.setFates(func(_, _ ring.NodeID, class string) fate {
			if class == "coordinate" {
				return fate{delay: 300 * time.Millisecond}
			}
			return fate{}
		})
		added := make(chan error)
		go func() { added <- v.add() }()
		synctest.Wait()

		v.addWithoutLeader(t, v.key, v.neighbor)
		require.NoError(t, <-added)
		allShow(t, v.cluster, v.key, `{"a":2}`)
	})
}

// The forwarder stores the proposal if the leader's own message is lost. So the write survives the leader.
func TestVoteWithoutTheLeadersMessage(t *testing.T) {
	withVotingOwners(t, func(t *testing.T, v *votingOwners) {
		v.dropLeadersWrites()
		require.NoError(t, v.add())
		v.away(true, v.leader)
		assert.Equal(t, []string{`{"a":1}`}, shownBy(t, v.third, v.key))
	})
}

// A condition may fail because of a version that only the leader has. That version must then be chosen.
func TestFailedConditionNeedsTheVote(t *testing.T) {
	withVotingOwners(t, func(t *testing.T, v *votingOwners) {
		v.dropLeadersWrites()
		_, e := takeOver(t.Context(), v.leader, v.neighbor, text("first"), WriteOptions{})
		require.NotNil(t, e)

		_, err := v.forwarder.coordinator.Put(t.Context(), v.neighbor, text("second"), WriteOptions{EmptyContext: true})
		errorOf(t, err, api.CodePreconditionFailed)
		v.away(true, v.leader)
		assert.Equal(t, []string{"first"}, shownBy(t, v.third, v.neighbor))
	})
}

// The leader does not learn of the forwarder's vote, so it cannot answer reads with such a proposal.
func TestOpenProposalAnswersNoReads(t *testing.T) {
	withLockedKey(t, func(t *testing.T, k *lockedKey) {
		read := make(chan error)
		go func() {
			_, err := k.leader.Get(t.Context(), k.key, ReadOptions{})
			read <- err
		}()
		synctest.Wait()

		k.setFates(func(from, _ ring.NodeID, _ string) fate {
			return fate{dropRequest: from == k.leader.self, dropReply: true}
		})
		assert.NotNil(t, k.registers.Release(t.Context(), k.key, k.holder.Txn, nil))
		assert.Error(t, <-read)
	})
}

// Without the third owner, a write needs both disks, whichever message brings it to the forwarder.
func TestForwardedWriteNeedsTwoDisks(t *testing.T) {
	for name, test := range map[string]struct {
		failing     int // the index of the owner
		dropsWrites bool
	}{
		"leader":                       {failing: 0},
		"forwarder":                    {failing: 1},
		"forwarder, from the response": {failing: 1, dropsWrites: true},
	} {
		t.Run(name, func(t *testing.T) {
			withVotingOwners(t, func(t *testing.T, v *votingOwners) {
				v.setFates(func(from, to ring.NodeID, class string) fate {
					isLost := from == v.third.id || to == v.third.id || test.dropsWrites && class == "write"
					return fate{delay: time.Millisecond, back: time.Millisecond, dropRequest: isLost}
				})
				store := v.owners(v.key)[test.failing].store
				store.set(func() { store.syncErr, store.sickAfterSync = errors.New("no fsync"), true })
				var e *request.Error
				require.ErrorAs(t, v.add(), &e)
				assert.Equal(t, api.Unknown, e.Outcome)
			})
		})
	}
}

// Anti-entropy brings the proposal before the response does, and does not wait for the disk.
func TestRepairedCopyVotesOnlyAfterItsFsync(t *testing.T) {
	withVotingOwners(t, func(t *testing.T, v *votingOwners) {
		const fsyncTime = 10 * oneWay
		v.setFates(func(_, _ ring.NodeID, class string) fate {
			return fate{back: oneWay, dropRequest: class == "write"}
		})
		store := v.forwarder.store
		store.set(func() { store.syncDelay = fsyncTime })
		start := time.Now()
		added := make(chan error)
		go func() { added <- v.add() }()
		synctest.Wait()

		proposal, _, err := v.leader.store.Get(v.key)
		require.NoError(t, err)
		require.NoError(t, v.forwarder.coordinator.replica.MergeRepair(v.key, proposal, store.Merge))
		require.NoError(t, <-added)
		assert.GreaterOrEqual(t, time.Since(start), fsyncTime)
	})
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

// A rival creates the key while the write is on its way to a leader that does not know that it was deposed.
func TestLostProposalFailsItsCondition(t *testing.T) {
	for name, id := range map[string]register.ID{"unnamed": {}, "named": named(t, "019b0000-0000-7000-8000-000000000001")} {
		t.Run(name, func(t *testing.T) {
			withVotingOwners(t, func(t *testing.T, v *votingOwners) {
				mustWrite(t, v.leader, v.key, request.Value{Delete: true}, WriteOptions{})
				v.setFates(func(from, to ring.NodeID, class string) fate {
					if class == "coordinate" {
						return fate{delay: 50 * time.Millisecond}
					}
					return fate{delay: time.Millisecond, dropRequest: from == v.third.id && to == v.leader.id}
				})
				created := make(chan error, 1)
				go func() {
					_, err := v.forwarder.coordinator.Put(t.Context(), v.key, text("late"), WriteOptions{EmptyContext: true, ID: id})
					created <- err
				}()
				synctest.Wait()

				_, e := takeOver(t.Context(), v.third, v.key, text("rival"), WriteOptions{EmptyContext: true})
				require.Nil(t, e)
				assert.Equal(t, api.NotApplied, errorOf(t, <-created, api.CodePreconditionFailed).Outcome)
			})
		})
	}
}

// Requests go on with the third owner, so nothing else limits the votes that they leave behind.
func TestVotesForAStalledDiskAreLimited(t *testing.T) {
	withVotingOwners(t, func(t *testing.T, v *votingOwners) {
		v.setFates(func(ring.NodeID, ring.NodeID, string) fate { return fate{delay: time.Microsecond} })
		c := v.forwarder.coordinator
		var waiting atomic.Int64
		resume := make(chan struct{})
		defer close(resume)
		c.merges.perform = func(group []message.Write) {
			waiting.Add(int64(len(group)))
			<-resume
			c.performMerges(group)
		}

		lock := register.Lock{Txn: register.TxnID{N: 3, Slot: "s", Revision: 1}}
		for range maxDiskWork/2 + 10 {
			_, e := c.TxnRegisters().Lock(t.Context(), v.key, lock, LockOptions{})
			require.Nil(t, e)
			require.Nil(t, c.TxnRegisters().Release(t.Context(), v.key, lock.Txn, nil))
		}
		assert.EqualValues(t, maxDiskWork, waiting.Load())
	})
}
