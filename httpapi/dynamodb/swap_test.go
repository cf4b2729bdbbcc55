package dynamodb

import (
	"context"
	"log/slog"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/cluster/dynamotable/schema"
	"github.com/rondodb/rondo/httpapi/dynamodb/expression"
	"github.com/rondodb/rondo/httpapi/kv"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// The latency of a counterRegister, in virtual time.
const (
	readLatency  = time.Millisecond
	writeLatency = 10 * time.Millisecond
)

// counterRegister is a coordinator with one register, which follows the real rules.
type counterRegister struct {
	kv.Coordinator

	mu     sync.Mutex
	object vclock.Object
	gets   int
	puts   int
	turns  int
	turn   quorum.Turn // the one that has begun and not ended

	looksNew bool // the result of IsProbablyNew

	// fault, unless nil, decides what becomes of each write, counted from 1.
	fault func(put int) (isApplied bool, err error)
}

func (c *counterRegister) IsProbablyNew(context.Context, ring.Key) bool { return c.looksNew }

func (c *counterRegister) Get(_ context.Context, _ ring.Key, _ quorum.ReadOptions) (quorum.ReadResult, error) {
	time.Sleep(readLatency)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.gets++
	return quorum.ReadResult{Object: c.object}, nil
}

func (c *counterRegister) BeginTurn(context.Context, ring.Key) (quorum.ReadResult, quorum.Turn, error) {
	time.Sleep(readLatency)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.turns++
	c.turn = quorum.Turn(c.turns)
	return quorum.ReadResult{Object: c.object}, c.turn, nil
}

func (c *counterRegister) EndTurn(ctx context.Context, _ ring.Key, turn quorum.Turn) error {
	if pacing.Sleep(ctx, writeLatency) != nil {
		return errLost
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if turn == c.turn {
		c.turn = 0
	}
	return nil
}

func (c *counterRegister) Put(ctx context.Context, key ring.Key, value request.Value, options quorum.WriteOptions) (quorum.WriteResult, error) {
	return c.PutInTurn(ctx, key, 0, value, options)
}

func (c *counterRegister) PutInTurn(ctx context.Context, _ ring.Key, turn quorum.Turn, value request.Value, options quorum.WriteOptions) (quorum.WriteResult, error) {
	if pacing.Sleep(ctx, writeLatency) != nil {
		return quorum.WriteResult{}, errLost
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if turn == c.turn {
		c.turn = 0
	}
	c.puts++
	if c.fault == nil {
		return quorum.WriteResult{}, c.apply(value, options)
	}
	isApplied, err := c.fault(c.puts)
	if err == nil {
		return quorum.WriteResult{}, c.apply(value, options)
	}
	if isApplied {
		c.apply(value, options)
	}
	return quorum.WriteResult{}, err
}

func (c *counterRegister) apply(value request.Value, options quorum.WriteOptions) error {
	change := register.Change{ID: options.ID, Apply: func(*vclock.Sibling) (vclock.Sibling, error) {
		return vclock.Sibling{ContentType: value.ContentType, Value: value.Bytes}, nil
	}}
	if options.EmptyContext {
		change.Condition = register.IfAbsent
	} else if options.Context != nil {
		change.Condition = register.IfMatch
		change.Revision = options.Context.Time
	}
	object, result, err := register.ApplyChange(c.object, 1<<32, uint64(time.Now().UnixNano()), 0, change)
	c.object = object
	switch {
	case err != nil:
		return request.Reject(api.CodeOutcomeExpired, "%v", err)
	case result.ConditionFailed:
		return request.Reject(api.CodePreconditionFailed, "the revision has changed")
	}
	return nil
}

var errLost = &request.Error{Code: api.CodeQuorumTimeout, Outcome: api.Unknown}

var counterTable = &table{Table: &schema.Table{Key: schema.Key{Partition: schema.KeyPart{{Name: "pk", Type: "S"}}}}}

func countIn(it item.Item) int {
	count, _ := strconv.Atoi(it.Get("n").Text)
	return count
}

func (c *counterRegister) count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	it, _ := counterTable.decodeItem("a/", c.object)
	return countIn(it)
}

type noObserver struct{}

func (noObserver) Event(quorum.Event, int) {}

func (noObserver) RecordHTTPPanic() {}

// newNode returns the swapper of another node.
func (c *counterRegister) newNode(name string) *swapper {
	return newSwapper(&Config{Now: time.Now, Coordinator: c, Observer: noObserver{}, Logger: slog.New(slog.DiscardHandler), ClientName: name, MaxValue: item.MaxSize})
}

// increment adds 1 to the counter if a condition holds, which may be "".
func increment(s *swapper, timeout time.Duration, condition string) writeResult {
	return incrementWith(nil, s, timeout, condition)
}

// incrementWith is increment for a request with a grant of memory.
func incrementWith(memory *budget.Grant, s *swapper, timeout time.Duration, condition string) writeResult {
	placeholders := &expression.Placeholders{Values: item.Item{{Name: ":one", Value: item.Value{Type: item.Number, Text: "1"}}}}
	w := &write{table: counterTable, key: item.Item{{Name: "pk", Value: item.Value{Type: item.String, Text: "a"}}}}
	w.update, _ = expression.ParseUpdate("ADD n :one", placeholders)
	if condition != "" {
		w.condition, _ = expression.ParseCondition("ConditionExpression", condition, placeholders)
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return s.apply(ctx, ring.NewKey("table", "a/"), w, memory)
}

// start runs increment in the background, and returns once it is waiting.
func start(s *swapper, timeout time.Duration, condition string) <-chan writeResult {
	done := make(chan writeResult, 1)
	go func() { done <- increment(s, timeout, condition) }()
	synctest.Wait()
	return done
}

func TestWaitingSwapsShareARound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &counterRegister{}
		s := c.newNode("a")
		first := start(s, time.Second, "")
		leavesInQueue := start(s, readLatency, "")
		second := start(s, time.Second, "n = :one")
		rejected := start(s, time.Second, "n = :one")
		leavesInRound := start(s, 2*writeLatency, "")
		last := start(s, time.Second, "")

		for want, done := range map[int]<-chan writeResult{1: first, 2: second, 4: last} {
			result := <-done
			require.NoError(t, result.err)
			assert.Equal(t, want, countIn(result.new))
		}
		err := (<-rejected).err
		assert.True(t, hasCode(err, api.CodePreconditionFailed), "got %v, want precondition_failed because of the earlier write", err)
		err = (<-leavesInQueue).err
		require.Error(t, err, "the write that left the queue")
		assert.False(t, mayBeApplied(err), "the write that left the queue cannot be applied: %v", err)
		err = (<-leavesInRound).err
		require.Error(t, err, "the write that left its round")
		assert.True(t, mayBeApplied(err), "the write that left its round may be applied: %v", err)
		synctest.Wait()
		assert.EqualValues(t, 4, c.count())
		assert.Equal(t, 2, c.puts)
		assert.Empty(t, s.queues)
	})
}

func TestUnknownOutcomeIsResolved(t *testing.T) {
	for _, isApplied := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := &counterRegister{}
			s := c.newNode("a")
			increment(s, time.Second, "")
			c.fault = func(put int) (bool, error) {
				if put == 2 {
					return isApplied, errLost
				}
				return false, nil
			}

			// Another node writes between the lost attempt and its repetition.
			done := start(s, time.Second, "")
			time.Sleep(writeLatency / 4)
			other := increment(c.newNode("b"), time.Second, "")
			result := <-done
			require.NoError(t, result.err, "applied=%v", isApplied)
			require.NoError(t, other.err, "applied=%v", isApplied)
			assert.Equal(t, 3, c.count(), "applied=%v", isApplied)
		})
	}
}

// A condition that has failed on the result of another write has not failed unless that was stored.
func TestFailedRoundReportsNoCondition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &counterRegister{fault: func(put int) (bool, error) {
			if put == 1 {
				return false, nil
			}
			return false, request.Reject(api.CodeQuorumUnavailable, "no quorum")
		}}
		s := c.newNode("a")
		start(s, time.Second, "")
		start(s, time.Second, "")
		err := increment(s, time.Second, "n = :one").err
		assert.True(t, hasCode(err, api.CodeQuorumUnavailable), "got %v, want quorum_unavailable", err)
	})
}

var errConflict = request.Reject(api.CodePreconditionFailed, "the revision has changed")

func TestWriteThatKeepsLosingIsThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &counterRegister{fault: func(int) (bool, error) { return false, errConflict }}
		if err := increment(c.newNode("a"), time.Second, "").err; !hasCode(err, api.CodeOverloaded) {
			t.Errorf("got %v, want %s", err, api.CodeOverloaded)
		}
	})
}

func TestFailedConditionEndsItsTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// The last conflict creates the item, so the condition fails in the round that has a turn.
		c := &counterRegister{fault: func(put int) (bool, error) { return put == conflictsBeforeTurn, errConflict }}
		if err := increment(c.newNode("a"), time.Second, "attribute_not_exists(n)").err; !hasCode(err, api.CodePreconditionFailed) {
			t.Errorf("got %v, want a failed condition", err)
		}
		time.Sleep(writeLatency)
		synctest.Wait()
		assert.Equal(t, 1, c.turns, "turns begun")
		assert.Zero(t, c.turn, "active turn")
	})
}

func TestPanicFailsOnlyItsRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &counterRegister{fault: func(put int) (bool, error) {
			if put <= 2 { // the first write's own round, and a shared one
				panic("bug")
			}
			return false, nil
		}}
		s := c.newNode("a")
		for _, done := range []<-chan writeResult{start(s, time.Second, ""), start(s, time.Second, ""), start(s, time.Second, "")} {
			err := (<-done).err
			assert.True(t, hasCode(err, api.CodeInternal), "got %v, want an internal error", err)
			assert.True(t, mayBeApplied(err), "got %v, want an unknown outcome", err)
		}
		assert.NoError(t, increment(s, time.Second, "").err)
		assert.EqualValues(t, 1, c.count())
	})
}

func TestSwapAfterTheClockWasSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, looksNew := range []bool{false, true} {
			c := &counterRegister{looksNew: looksNew}
			earlier := quorum.WriteOptions{ID: register.NewID("a", time.Now().Add(time.Hour), 1)}
			c.apply(request.Value{ContentType: vclock.TypeJSON, Bytes: []byte(`{"pk":"a"}`)}, earlier)
			assert.NoError(t, increment(c.newNode("a"), time.Second, "").err)
			assert.EqualValues(t, 1, c.count())
		}
	})
}

func TestNewItemIsNotRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &counterRegister{looksNew: true}
		require.NoError(t, increment(c.newNode("a"), time.Second, "attribute_not_exists(pk)").err)
		assert.Equal(t, 1, c.count())
		assert.Zero(t, c.gets)
	})
}

// This node's replica has missed the item.
func TestItemThatOnlyLooksNew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &counterRegister{looksNew: true}
		s := c.newNode("a")
		require.NoError(t, increment(c.newNode("b"), time.Second, "").err)

		err := increment(s, time.Second, "attribute_not_exists(pk)").err
		assert.True(t, hasCode(err, api.CodePreconditionFailed), "got %v, want a failed condition", err)
		require.NoError(t, increment(s, time.Second, "").err)
		assert.Equal(t, 2, c.count())

		// Deleting an absent item writes nothing, so no condition would expose the mistake.
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		deleted := s.apply(ctx, ring.NewKey("table", "a/"), &write{table: counterTable, value: request.Value{Delete: true}}, nil)
		require.NoError(t, deleted.err)
		assert.Equal(t, 2, countIn(deleted.old))
	})
}

// The expirer's search may be older than a write that extends the item's life.
func TestExpiryKeepsAnItemThatHasChanged(t *testing.T) {
	c := &counterRegister{}
	store := func(text string) {
		c.apply(request.Value{ContentType: vclock.TypeJSON, Bytes: []byte(text)}, quorum.WriteOptions{})
	}
	store(`{"pk":"a","expires":1}`)
	expiring := &expiringTable{table: &table{Table: &schema.Table{Key: counterTable.Key, TTLAttribute: "expires"}}}
	deletes, _ := expiring.deletesFor(&quorum.ListPage{Keys: []string{"a/"}, Objects: []vclock.Object{c.object}})

	store(`{"pk":"a"}`)
	err := c.apply(deletes[0].Value, deletes[0].Options)
	assert.True(t, hasCode(err, api.CodePreconditionFailed), "the delete: got %v, want precondition_failed", err)
}
