package quorum

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
)

// TestBatchBeforeBucketBecameLinear checks that an owner does not write registers without a ballot
// for a node that does not know yet that the bucket is linearizable.
func TestBatchBeforeBucketBecameLinear(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 4)
		defer c.close()
		owners := c.owners(key)
		other := ring.NewKey(key.Bucket, "other")
		for i, value := range []string{"one", "two"} {
			m := forwardedBatch{[]forwardedWrite{
				{key: key, value: text(value), options: WriteOptions{EmptyContext: true}},
				{key: other, value: text(value), options: WriteOptions{EmptyContext: true}},
			}}
			answer, err := owners[i].coordinator.HandleForwardedBatch(t.Context(), owners[3].id, c.layout.Version(), message.Encode(&m, 0))
			require.NoError(t, err)
			reply, err := message.Decode(answer, forwardedBatchResponse{})
			require.NoError(t, err)
			assert.Equal(t, forwardUnable, reply.responses[0].kind, "value %q", value)
		}
		allShow(t, c, key)
	})
}

// The leader applies a write with an idempotency key, and its response comes too late. The next
// owner reaches no replica and writes nothing, but that does not prove that the write was not
// applied.
func TestLeaderRespondsLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 4)
		defer c.close()
		owners := c.owners(key)
		mustWrite(t, owners[0], key, object(`{"a":0}`), WriteOptions{})
		asker := owners[3] // owns no copy
		c.setFates(func(from, to ring.NodeID, class string) (f fate) {
			if class == "coordinate" && to == owners[0].id {
				f.back = time.Minute
			}
			f.dropRequest = from != asker.id && from != owners[0].id
			return f
		})
		_, err := asker.coordinator.Put(t.Context(), key, patch(`{"a":{"$add":1}}`),
			WriteOptions{ID: named(t, "web3/019b0000-0000-7000-8000-000000000001")})
		var e *request.Error
		require.ErrorAs(t, err, &e)
		assert.Equal(t, api.Unknown, e.Outcome)
		c.setFates(func(_, _ ring.NodeID, _ string) fate { return fate{} })
		allShow(t, c, key, `{"a":1}`)
	})
}

// An owner receives a delayed write with an idempotency key, which another owner has rejected in
// the meantime. The outcome must be unknown, because the write can still be applied.
func TestRefusedAfterSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 4)
		defer c.close()
		owners := c.owners(key)
		mustWrite(t, owners[0], key, text("there"), WriteOptions{})
		c.setFates(func(_, to ring.NodeID, class string) fate {
			return fate{dropRequest: class == "coordinate" && to == owners[0].id}
		})
		options := WriteOptions{EmptyContext: true, ID: named(t, "019b0000-0000-7000-8000-000000000001")}
		_, err := owners[3].coordinator.Put(t.Context(), key, text("late"), options)
		refused := errorOf(t, err, api.CodeQuorumTimeout)
		c.setFates(func(ring.NodeID, ring.NodeID, string) fate { return fate{} })
		mustWrite(t, owners[1], key, request.Value{Delete: true}, WriteOptions{})
		_, err = owners[0].coordinator.HandleForwardedWrite(t.Context(), owners[3].id,
			c.layout.Version(), message.Encode(&forwardedWrite{key, text("late"), options, roleLastResort, anyBallot, 0}, 0))
		require.NoError(t, err)
		allShow(t, c, key, "late")
		assert.Equal(t, api.Unknown, refused.Outcome)
	})
}

// preempt makes owners of a key promise a higher ballot to the last of them.
func preempt(t *testing.T, c *cluster, key ring.Key, owners ...*memNode) {
	t.Helper()
	group := ring.ReplicaGroup{Partition: c.layout.Partition(key.Token), N: 3}
	to := owners[len(owners)-1]
	later := register.Promise{Leader: to.id}
	to.store.set(func() { later.Ballot = to.store.promises[group].Ballot + 1<<20 })
	for _, n := range owners {
		_, err := n.store.Promise(group, later)
		require.NoError(t, err)
	}
}

// A write is preempted after it was sent, and its second round fails for another reason. It must
// not be forwarded to another owner then, where it would be applied twice.
func TestSecondTryFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 3)
		defer c.close()
		owners := c.owners(key)
		mustWrite(t, owners[0], key, object(`{"a":0}`), WriteOptions{})
		time.Sleep(100 * time.Millisecond)
		preempt(t, c, key, owners[2])
		c.setFates(func(_, to ring.NodeID, class string) (f fate) {
			if class == "write" && to == owners[2].id {
				f.delay = 100 * time.Millisecond
			}
			return f
		})
		owners[0].store.set(func() { owners[0].store.syncDelay = time.Second })
		var err error
		var writing sync.WaitGroup
		writing.Go(func() {
			_, err = owners[0].coordinator.Put(t.Context(), key, patch(`{"a":{"$add":1}}`), WriteOptions{})
		})
		time.Sleep(50 * time.Millisecond)
		owners[0].store.set(func() { owners[0].store.getErr = message.NewRefusal("no room") })
		writing.Wait()
		owners[0].store.set(func() { owners[0].store.getErr = nil })
		time.Sleep(5 * time.Second)
		found, failed := owners[0].coordinator.Get(t.Context(), key, ReadOptions{})
		require.NoError(t, failed, "the change returned %v", err)
		assert.Equal(t, `{"a":1}`, values(found.Object)[0], "the change returned %v", err)
	})
}

// A clock that is wrong by centuries must not create a revision that no other owner accepts.
func TestRegisterOfClockBeyondLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 3)
		defer c.close()
		owners := c.owners(key)
		mustWrite(t, owners[0], key, text("one"), WriteOptions{})
		late := time.Date(2255, 1, 1, 0, 0, 0, 0, time.UTC)
		owners[0].coordinator.config.Now = func() time.Time { return late }
		// another owner does it
		mustWrite(t, owners[0], key, text("two"), WriteOptions{})
		allShow(t, c, key, "two")
	})
}

// A leader waits for the newer ring version under which other owners already lead.
func TestLeaderBehindRing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 3)
		defer c.close()
		owners := c.owners(key)
		next, err := owners[0].membership.Layout().BumpVersion()
		require.NoError(t, err)
		c.adopt(next, owners[1], owners[2])
		c.set(func() { c.down[owners[0].id] = true })
		mustWrite(t, owners[1], key, text("one"), WriteOptions{})
		time.Sleep(100 * time.Millisecond) // all have it
		c.set(func() { c.down = map[ring.NodeID]bool{owners[2].id: true} })
		time.AfterFunc(300*time.Millisecond, func() { c.adopt(next) })
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		target, e := owners[0].coordinator.writeTarget(key, WriteOptions{})
		if e == nil { // as the only owner that can
			_, e = owners[0].coordinator.coordinate(ctx,
				&writePlan{target, linearizableProtocol{}, roleLastResort, text("two"), WriteOptions{}, anyBallot})
		}
		if e != nil {
			t.Error(e)
		}
		c.set(func() { clear(c.down) })
		allShow(t, c, key, "two")
	})
}

// Two increments are preempted after the leader has proposed both. Each must still return its own
// sum, because applications use increments to generate IDs.
func TestPreemptedAdditionsHaveTheirSums(t *testing.T) {
	for name, options := range map[string]WriteOptions{
		"named":   {ReturnValue: true, ID: named(t, "019b0000-0000-7000-8000-000000000001")},
		"unnamed": {ReturnValue: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, key := newLinear(t, 3)
				defer c.close()
				owners := c.owners(key)
				mustWrite(t, owners[0], key, object(`{"a":0}`), WriteOptions{})
				time.Sleep(100 * time.Millisecond) // all have it
				preempt(t, c, key, owners[1], owners[2])
				c.setFates(func(_, _ ring.NodeID, _ string) fate {
					return fate{delay: 10 * time.Millisecond}
				})
				var sums [2][]string
				var writing sync.WaitGroup
				for i, o := range []WriteOptions{options, {ReturnValue: true}} {
					writing.Go(func() {
						time.Sleep(time.Duration(i) * time.Millisecond)
						result, err := owners[0].coordinator.Put(t.Context(), key, patch(`{"a":{"$add":1}}`), o)
						assert.NoError(t, err)
						sums[i] = values(result.Object)
					})
				}
				writing.Wait()
				if got := fmt.Sprint(sums); got != `[[{"a":1}] [{"a":2}]]` && got != `[[{"a":2}] [{"a":1}]]` {
					t.Errorf("sums: got %s, want a=1 and a=2 in either order", got)
				}
				allShow(t, c, key, `{"a":2}`)
			})
		})
	}
}

// The first owner misses a write, and then gets a new ballot by writing another key. That ballot
// does not make its replica of the first key current.
func TestLeaderReturnsWithOldCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 3)
		defer c.close()
		owners, other := c.owners(key), key
		partition := c.layout.Partition(key.Token)
		for i := 0; other == key || c.layout.Partition(other.Token) != partition; i++ {
			other = ring.NewKey(key.Bucket, fmt.Sprint("other", i))
		}
		away := func(is bool) {
			c.set(func() { c.dead[owners[0].id] = is })
			c.setFates(func(from, to ring.NodeID, _ string) fate {
				return fate{dropRequest: is && (from == owners[0].id || to == owners[0].id)}
			})
		}
		mustWrite(t, owners[0], key, object(`{"a":0}`), WriteOptions{})
		away(true)
		mustWrite(t, owners[1], key, patch(`{"a":{"$add":1}}`), WriteOptions{})
		time.Sleep(time.Minute) // until nothing is under way
		away(false)
		if _, e := takeOver(t.Context(), owners[0], other, object(`{}`), WriteOptions{}); e != nil {
			t.Fatal(e)
		}
		mustWrite(t, owners[0], key, patch(`{"a":{"$add":1}}`), WriteOptions{})
		allShow(t, c, key, `{"a":2}`)
	})
}

// A conditional write is sent to the replicas and preempted. Its second attempt finds the condition
// false, but is refused by the store. Then the first attempt turns out to have been chosen. The
// response must be that of the first attempt.
func TestRefusedWriteIsNotApplied(t *testing.T) {
	for i := 0; i < 20 && !t.Failed(); i++ { // leaders pause for a random time
		synctest.Test(t, refusedWriteIsNotApplied)
	}
}

func refusedWriteIsNotApplied(t *testing.T) {
	c, key := newLinear(t, 3)
	defer c.close()
	owners := c.owners(key)
	first, second, third := owners[0], owners[1], owners[2]
	mustWrite(t, first, key, text("ann"), WriteOptions{})
	time.Sleep(100 * time.Millisecond) // all have it

	var healed atomic.Bool
	c.setFates(func(from, to ring.NodeID, class string) (f fate) {
		write := class == "write"
		switch {
		case healed.Load():
		case from == first.id && write:
			f.delay = 20 * time.Millisecond
		case from == first.id:
			f.dropRequest, f.back = to == second.id, 300*time.Millisecond
		case from == second.id:
			f.dropRequest = write == (to == first.id)
		case from == third.id:
			f.dropRequest = write || to == first.id
		}
		return f
	})
	lock := func(n *memNode, value string, patience time.Duration) *request.Error {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		_, e := takeOver(ctx, n, key, text(value), WriteOptions{EmptyContext: true})
		return e
	}

	var all sync.WaitGroup
	var bobs *request.Error
	all.Go(func() { _, _ = first.coordinator.Put(t.Context(), key, request.Value{Delete: true}, WriteOptions{}) })
	time.Sleep(time.Millisecond)
	all.Go(func() { bobs = lock(first, "bob", 5*time.Second) })
	time.Sleep(time.Millisecond)
	all.Go(func() { _ = lock(third, "carl", 150*time.Millisecond) })

	// The first owner asks for a new ballot. While the response is in flight, the second owner
	// becomes the leader, and finds Bob's version.
	group := ring.ReplicaGroup{Partition: c.layout.Partition(key.Token), N: 3}
	time.Sleep(10 * time.Millisecond)
	for i, promised := 0, false; !promised && i < 3000; i++ {
		time.Sleep(time.Millisecond)
		third.store.set(func() { promised = third.store.promises[group].Leader == first.id })
	}
	_ = lock(second, "dora", 150*time.Millisecond)
	healed.Store(true)
	all.Wait()

	got := shownBy(t, third, key)
	if bobs != nil && bobs.Outcome == api.NotApplied {
		assert.NotEqual(t, []string{"bob"}, got, "Bob's write was reported as not applied: %v", bobs)
	}
}

// A new leader adopts a conditional write that only the old leader has stored. The old leader steps
// down, and must report success: a second attempt would fail its condition because of the first.
func TestDeposedLeaderReportsItsChosenWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 3)
		defer c.close()
		owners := c.owners(key)
		oldLeader := owners[0]
		newLeader := owners[1]
		c.setFates(func(from, to ring.NodeID, class string) fate {
			if from == oldLeader.id && class == "write" {
				return fate{delay: 50 * time.Millisecond}
			}
			// The new leader's majority has to include the old leader.
			if from == newLeader.id && to != oldLeader.id && class == "prepare" {
				return fate{delay: 10 * time.Millisecond}
			}
			return fate{}
		})
		ifMissing := WriteOptions{EmptyContext: true}

		firstWrite := make(chan error, 1)
		go func() {
			_, err := oldLeader.coordinator.Put(t.Context(), key, text("ann"), ifMissing)
			firstWrite <- err
		}()
		time.Sleep(20 * time.Millisecond)
		_, refused := takeOver(t.Context(), newLeader, key, text("bob"), ifMissing)

		assert.NoError(t, <-firstWrite)
		require.NotNil(t, refused, "the second write must find the first")
		assert.Equal(t, api.CodePreconditionFailed, refused.Code)
		allShow(t, c, key, "ann")
	})
}

// anyBallot has a write take over from whichever leader there is.
const anyBallot = ^register.Ballot(0)

// takeOver makes a write on a node that insists on leading.
func takeOver(ctx context.Context, n *memNode, key ring.Key, v request.Value, o WriteOptions) (WriteResult, *request.Error) {
	ctx, cancel := n.coordinator.withDeadline(ctx)
	defer cancel()
	target, e := n.coordinator.writeTarget(key, o)
	if e != nil {
		return WriteResult{}, e
	}
	return n.coordinator.coordinate(ctx, &writePlan{target, linearizableProtocol{}, roleLastResort, v, o, anyBallot})
}

// A leader that takes its leadership back finds its own earlier proposal, and does not apply the write
// again.
func TestPreemptedAdditionCountsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 3)
		defer c.close()
		owners := c.owners(key)
		mustWrite(t, owners[0], key, object(`{"a":0}`), WriteOptions{})
		time.Sleep(100 * time.Millisecond) // all have it
		preempt(t, c, key, owners[1], owners[2])
		result, e := takeOver(t.Context(), owners[0], key, patch(`{"a":{"$add":1}}`), WriteOptions{ReturnValue: true})
		assert.Nil(t, e)
		assert.Equal(t, `[{"a":1}]`, fmt.Sprint(values(result.Object)))
		allShow(t, c, key, `{"a":1}`)
	})
}

func TestExpiredRegisterIsReadOnFullDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 3)
		defer c.close()
		lease := text("ann")
		lease.TTL = time.Second
		mustWrite(t, c.node(1), key, lease, WriteOptions{W: request.Quorum, DW: request.Quorum})
		time.Sleep(2 * time.Second)
		for _, n := range c.nodes {
			n.store.set(func() { n.store.fullErr = errors.New("full") })
		}
		allShow(t, c, key)
	})
}

// A deposed leader asks what became of its proposal, and is answered by an earlier leader under a lower
// ballot. That does not prove that the proposal has lost, so it must not be sent again.
func TestEarlierLeaderCannotRuleOutAProposal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, key := newLinear(t, 4)
		defer c.close()
		owners := c.owners(key)
		old, second, third, asker := owners[0], owners[1], owners[2], owners[3]
		var other ring.Key
		for i := 0; ; i++ {
			other = ring.NewKey(key.Bucket, fmt.Sprint("o", i))
			if c.layout.Partition(other.Token) == c.layout.Partition(key.Token) {
				break
			}
		}
		mustWrite(t, old, key, object(`{"a":0}`), WriteOptions{})
		time.Sleep(10 * time.Millisecond)
		c.setFates(func(from, to ring.NodeID, class string) (f fate) {
			switch {
			case class == "coordinate" && (from == asker.id && to == old.id || from == second.id && to == third.id):
				f.err = &netError{health.Unreachable, true}
			case to == old.id && (class == "prepare" || class == "write"):
				f.dropRequest = true
			case from == second.id && to == third.id && class == "write":
				f.delay = 50 * time.Millisecond
			}
			return f
		})
		go func() { // the third owner takes over for another key of the group
			time.Sleep(20 * time.Millisecond)
			_, _ = third.coordinator.HandleForwardedWrite(t.Context(), asker.id, c.layout.Version(),
				message.Encode(&forwardedWrite{other, text("x"), WriteOptions{}, roleLastResort, anyBallot, 0}, 0))
		}()
		if _, err := asker.coordinator.Put(t.Context(), key, patch(`{"a":{"$add":1}}`), WriteOptions{}); err != nil {
			require.Equal(t, api.Unknown, errorOf(t, err, api.CodeQuorumUnavailable).Outcome)
			return // an honest answer
		}
		c.setFates(func(ring.NodeID, ring.NodeID, string) fate { return fate{} })
		time.Sleep(time.Minute)
		allShow(t, c, key, `{"a":1}`)
	})
}
