package quorum

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// lockedKey is a key with the value "old" that a transaction has locked. No node resolves locks.
type lockedKey struct {
	*cluster
	key       ring.Key
	holder    register.Lock
	leader    *Coordinator
	other     *Coordinator // forwards to leader
	registers TxnRegisters // of other
}

func withLockedKey(t *testing.T, test func(t *testing.T, k *lockedKey)) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 3)
		defer c.close()
		owners := c.owners(key)
		k := &lockedKey{cluster: c, key: key, leader: owners[0].coordinator, other: owners[1].coordinator}
		k.registers = k.other.TxnRegisters()
		mustWrite(t, owners[0], key, text("old"), WriteOptions{})
		k.holder = k.newLock(time.Second)
		_, e := k.registers.Lock(t.Context(), key, k.holder, LockOptions{})
		require.Nil(t, e)
		synctest.Wait()
		test(t, k)
	})
}

// newLock returns the lock of a transaction that began some time ago.
func (k *lockedKey) newLock(age time.Duration) register.Lock {
	id := register.TxnID{N: 3, Slot: age.String(), Revision: 1}
	return register.Lock{Txn: id, Began: k.registers.LockTime() - uint64(age), Patience: time.Second}
}

func (k *lockedKey) release(lock register.Lock) {
	assert.Nil(k.t, k.registers.Release(context.Background(), k.key, lock.Txn, nil))
}

func TestWaitersProceedOldestFirst(t *testing.T) {
	withLockedKey(t, func(t *testing.T, k *lockedKey) {
		order := make(chan int, 3)
		for _, age := range []int{2, 1, 3} {
			go func() {
				lock := k.newLock(time.Duration(age))
				_, e := k.registers.Lock(t.Context(), k.key, lock, LockOptions{})
				assert.Nil(t, e)
				order <- age
				k.release(lock)
			}()
			synctest.Wait()
		}
		start := time.Now()
		k.release(k.holder)
		assert.Equal(t, []int{3, 2, 1}, []int{<-order, <-order, <-order})
		assert.Zero(t, time.Since(start), "a release must wake the next waiter")
		synctest.Wait()
		assert.Zero(t, k.leader.linearizable.LockWaiters())
	})
}

func TestWhenWaitersAbortTheHolder(t *testing.T) {
	for name, test := range map[string]struct{ age, wait time.Duration }{
		"an older transaction at once":        {age: time.Minute},
		"a younger one after the lock's time": {wait: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withLockedKey(t, func(t *testing.T, k *lockedKey) {
				k.leader.config.ResolveLock = func(_ ring.Key, _ register.TxnID, abort bool) {
					if abort {
						k.release(k.holder)
					}
				}
				start := time.Now()
				_, e := k.registers.Lock(t.Context(), k.key, k.newLock(test.age), LockOptions{})
				require.Nil(t, e)
				assert.Equal(t, test.wait, time.Since(start))
			})
		})
	}
}

func TestWaiterRespondsBeforeItsDeadline(t *testing.T) {
	withLockedKey(t, func(t *testing.T, k *lockedKey) {
		_, err := k.other.Put(t.Context(), k.key, text("new"), WriteOptions{})
		assert.Equal(t, api.NotApplied, errorOf(t, err, api.CodeContention).Outcome)
		_, err = k.other.Get(t.Context(), k.key, ReadOptions{})
		errorOf(t, err, api.CodeContention)
		k.release(k.holder)
		allShow(t, k.cluster, k.key, "old")
	})
}

// A transaction must not come between the read and the write of a turn, even if both have waited.
func TestLockWaitsForATurn(t *testing.T) {
	withLockedKey(t, func(t *testing.T, k *lockedKey) {
		var wg sync.WaitGroup
		wg.Go(func() {
			read, turn, err := k.other.BeginTurn(t.Context(), k.key)
			assert.NoError(t, err)
			time.Sleep(10 * time.Millisecond)
			_, err = k.other.PutInTurn(t.Context(), k.key, turn, text("new"), WriteOptions{Context: new(read.Object.Context())})
			assert.NoError(t, err)
		})
		time.Sleep(time.Millisecond)
		time.AfterFunc(time.Millisecond, func() { k.release(k.holder) })
		object, e := k.registers.Lock(t.Context(), k.key, k.newLock(0), LockOptions{})
		wg.Wait()
		require.Nil(t, e)
		assert.Equal(t, "new", string(object.Siblings[0].Value))
	})
}

func TestReleaseHasReservedCapacity(t *testing.T) {
	withLockedKey(t, func(t *testing.T, k *lockedKey) {
		for _, c := range []*Coordinator{k.leader, k.other} {
			c.writes.limit = budget.NewLimit("writes", 0)
			c.locks.limit = budget.NewLimit("txn_locks", 0)
			c.diskWork = budget.NewLimit("disk_queue", 0)
			defer exhaust(c.config.Memory.Coordinator)()
		}
		value := strings.Repeat("x", 100<<10)
		write := register.TxnWrite{Version: vclock.Sibling{Time: k.registers.LockTime() + 10, Value: []byte(value)}}
		require.Nil(t, k.registers.Release(t.Context(), k.key, k.holder.Txn, &write))
		allShow(t, k.cluster, k.key, value)
	})
}

// The holder needs the leader's memory to lock another key, and to release both.
func TestWaitersLeaveMemoryForTheHolder(t *testing.T) {
	withLockedKey(t, func(t *testing.T, k *lockedKey) {
		large := textOfSize(4 << 20)
		var second ring.Key
		for i := 0; second.Name == "" || k.owners(second)[0].coordinator != k.leader; i++ {
			second = ring.NewKey(k.key.Bucket, fmt.Sprint(i))
		}
		mustWrite(t, k.owners(second)[0], second, large, WriteOptions{})

		var waiters sync.WaitGroup
		for range 32 {
			waiters.Go(func() {
				if _, err := k.other.Put(t.Context(), k.key, large, WriteOptions{}); err != nil {
					assert.Equal(t, api.NotApplied, errorOf(t, err, api.CodeOverloaded).Outcome)
				}
			})
			synctest.Wait()
		}
		require.Greater(t, k.leader.linearizable.LockWaiters(), 1)

		start := time.Now()
		_, e := k.registers.Lock(t.Context(), second, k.holder, LockOptions{})
		assert.Nil(t, e)
		assert.Nil(t, k.registers.Release(t.Context(), second, k.holder.Txn, nil))
		k.release(k.holder)
		assert.Zero(t, time.Since(start))
		waiters.Wait()
	})
}

func TestForwardedWaitersCountForTheirUser(t *testing.T) {
	withLockedKey(t, func(t *testing.T, k *lockedKey) {
		put := func(user string) error {
			_, err := k.other.Put(request.WithUser(t.Context(), user), k.key, text("new"), WriteOptions{})
			return err
		}
		var wg sync.WaitGroup
		for range maxWaitingRequests / 2 {
			wg.Go(func() { assert.NoError(t, put("greedy")) })
		}
		synctest.Wait()
		refusal := errorOf(t, put("greedy"), api.CodeOverloaded)
		assert.Contains(t, refusal.Detail, "this user's share of the limit of 192 waiting_requests is used up on its leader")
		wg.Go(func() { assert.NoError(t, put("modest")) })
		synctest.Wait()
		k.release(k.holder)
		wg.Wait()
	})
}

func TestLockQueueLimits(t *testing.T) {
	for name, test := range map[string]struct {
		size     int
		priority register.Lock
		keys     int
		want     int
	}{
		"one key":      {keys: 1, want: maxWaitersPerKey},
		"requests":     {keys: 10, want: maxWaitingRequests},
		"short queues": {keys: 100, want: maxWaitingRequests * 5 / 4},
		"large values": {size: 8 << 20, keys: 100, want: 4},
		"locks":        {priority: register.Lock{Txn: register.TxnID{N: 3}}, keys: 100, want: maxWaitingLocks},
	} {
		t.Run(name, func(t *testing.T) {
			queues := newLockQueues(budget.NewStage("coordinator_memory", 64<<20))
			for range 2 { // leaving must return everything
				var joined []*lockWaiter
				for i := range 2 * test.want {
					w := lockWaiter{size: test.size, priority: test.priority}
					w.key = ring.NewKey("b", fmt.Sprint(i%test.keys))
					w.wake = pacing.NewSignal()
					if queues.join(&w) == nil {
						joined = append(joined, &w)
					}
				}
				assert.Len(t, joined, test.want)
				for _, w := range joined {
					queues.leave(w)
				}
				assert.Empty(t, queues.queues)
			}
		})
	}
}

// A ring change may need this in order to give the lock's slot a majority again.
func TestReproposeKeepsALockThatCannotBeResolved(t *testing.T) {
	withLockedKey(t, func(t *testing.T, k *lockedKey) {
		stored := func() vclock.Object {
			encoded, _, err := k.other.store.Get(k.key)
			require.NoError(t, err)
			object, err := vclock.DecodeObject(encoded)
			require.NoError(t, err)
			return object
		}
		before := stored()
		target, e := k.leader.writeTarget(k.key, WriteOptions{})
		require.Nil(t, e)
		k.leader.linearizable.ballots.recordPreemption(target.replicaGroup(), k.leader.linearizable.knownLeader(target))

		k.other.linearizable.Repropose(k.key)
		time.Sleep(10 * time.Second)
		assert.Greater(t, register.BallotOf(stored()), register.BallotOf(before))
		assert.Equal(t, before.Siblings[0].Lock, stored().Siblings[0].Lock)
	})
}

// A node whose settings are behind must not take a release for an ordinary write.
func TestReleaseNeedsALinearizableBucket(t *testing.T) {
	withLockedKey(t, func(t *testing.T, k *lockedKey) {
		key := ring.NewKey("siblings", "k")
		assert.NotNil(t, k.registers.Release(t.Context(), key, k.holder.Txn, nil))
		allShow(t, k.cluster, key)
	})
}

func TestCanceledRequestLeavesTheQueue(t *testing.T) {
	withLockedKey(t, func(t *testing.T, k *lockedKey) {
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		for range 10 {
			wg.Go(func() {
				_, err := k.other.Put(ctx, k.key, text("new"), WriteOptions{})
				assert.Error(t, err)
			})
		}
		synctest.Wait()
		assert.Equal(t, 10, k.leader.linearizable.LockWaiters())
		cancel()
		wg.Wait()
		synctest.Wait()
		assert.Zero(t, k.leader.linearizable.LockWaiters())
		assert.True(t, k.other.health.Of(k.leader.self).AllowsRequest(time.Now()), "the circuit breaker must stay closed")
		k.release(k.holder)
		allShow(t, k.cluster, k.key, "old")
	})
}

func TestWaitingKeepsTheLeader(t *testing.T) {
	for _, timeout := range []time.Duration{30 * time.Millisecond, 600 * time.Millisecond, 3 * time.Second, time.Minute} {
		withLockedKey(t, func(t *testing.T, k *lockedKey) {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			start := time.Now()
			_, e := k.registers.Lock(ctx, k.key, k.newLock(0), LockOptions{})
			errorOf(t, e, api.CodeContention)
			assert.Equal(t, timeout*2/3, time.Since(start))
			assert.True(t, k.leader.TxnRegisters().Leads(k.key), "the leader must stay with a timeout of %v", timeout)
		})
	}
}

func TestPatienceNeedsALease(t *testing.T) {
	const patience = 3 * time.Second
	for isRenewed, wait := range map[bool]time.Duration{true: patience, false: leaseDuration} {
		withLockedKey(t, func(t *testing.T, k *lockedKey) {
			k.release(k.holder)
			holder := k.newLock(0)
			holder.Patience = patience
			lease := k.registers.NewLease(holder.Txn)
			defer lease.End()
			_, e := k.registers.Lock(t.Context(), k.key, holder, LockOptions{Lease: lease})
			require.Nil(t, e)
			if !isRenewed {
				lease.End()
			}
			k.leader.config.ResolveLock = func(_ ring.Key, _ register.TxnID, abort bool) {
				if abort {
					k.release(holder)
				}
			}

			start := time.Now()
			_, err := k.other.Get(t.Context(), k.key, ReadOptions{})
			require.NoError(t, err)
			assert.Equal(t, wait, time.Since(start))
		})
	}
}

func TestReleaseAnswersWaitingReads(t *testing.T) {
	withLockedKey(t, func(t *testing.T, k *lockedKey) {
		var wg sync.WaitGroup
		wg.Go(func() {
			_, e := k.registers.Lock(t.Context(), k.key, k.newLock(0), LockOptions{}) // it is never released
			assert.Nil(t, e)
		})
		synctest.Wait()
		for range 10 {
			wg.Go(func() {
				read, err := k.other.Get(t.Context(), k.key, ReadOptions{})
				if assert.NoError(t, err) {
					assert.Equal(t, "new", string(read.Object.Siblings[0].Value))
				}
			})
		}
		synctest.Wait()
		write := register.TxnWrite{Version: vclock.Sibling{Time: k.registers.LockTime() + 10, Value: []byte("new")}}
		assert.Nil(t, k.registers.Release(t.Context(), k.key, k.holder.Txn, &write))
		wg.Wait()
	})
}
