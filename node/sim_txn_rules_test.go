package node

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/bucket"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/txn"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// The tests in this file check the safety rules in docs/design/transactions.md. Each one forces an order of
// messages that random faults rarely produce.

// txnMessage is one call of txn.Registers.
type txnMessage struct {
	kind    string // lock, release, read, create, commit, abort or delete
	key     ring.Key
	deliver func() *request.Error // performs the call; it may be repeated at any later time
}

// txnWiretap records the messages of transaction managers, and lets a test decide what becomes of them.
type txnWiretap struct {
	mu        sync.Mutex
	messages  []txnMessage
	intercept func(txnMessage) *request.Error // nil delivers all messages
}

func (w *txnWiretap) set(intercept func(txnMessage) *request.Error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.intercept = intercept
}

// onFirst intercepts only the next message of a kind.
func (w *txnWiretap) onFirst(kind string, intercept func(txnMessage) *request.Error) {
	var done atomic.Bool
	w.set(func(m txnMessage) *request.Error {
		if m.kind == kind && done.CompareAndSwap(false, true) {
			return intercept(m)
		}
		return m.deliver()
	})
}

// before holds back the next message of a kind while f runs.
func (w *txnWiretap) before(kind string, f func()) {
	w.onFirst(kind, func(m txnMessage) *request.Error {
		f()
		return m.deliver()
	})
}

// lose drops all messages of some kinds.
func (w *txnWiretap) lose(kinds ...string) {
	w.set(func(m txnMessage) *request.Error {
		if slices.Contains(kinds, m.kind) {
			return unansweredError()
		}
		return m.deliver()
	})
}

func unansweredError() *request.Error {
	return &request.Error{Code: api.CodeQuorumTimeout, Outcome: api.Unknown, Detail: "no response"}
}

// sent returns the messages of a kind so far.
func (w *txnWiretap) sent(kind string) []txnMessage {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(w.messages), func(m txnMessage) bool { return m.kind != kind })
}

func (w *txnWiretap) send(kind string, key ring.Key, deliver func() *request.Error) *request.Error {
	m := txnMessage{kind: kind, key: key, deliver: deliver}
	w.mu.Lock()
	w.messages = append(w.messages, m)
	intercept := w.intercept
	w.mu.Unlock()
	if intercept == nil {
		return deliver()
	}
	return intercept(m)
}

// tappedRegisters sends all calls through a wiretap. They outlive their contexts, like delayed messages.
type tappedRegisters struct {
	txn.Registers
	tap *txnWiretap
}

func (r tappedRegisters) Lock(_ context.Context, key ring.Key, lock register.Lock, options quorum.LockOptions) (object vclock.Object, e *request.Error) {
	e = r.tap.send("lock", key, func() (e *request.Error) {
		object, e = r.Registers.Lock(context.Background(), key, lock, options)
		return e
	})
	options = quorum.LockOptions{} // a late message is already on its way, so the end of its lease cannot stop it
	return object, e
}

func (r tappedRegisters) Release(_ context.Context, key ring.Key, id register.TxnID, write *register.TxnWrite) *request.Error {
	return r.tap.send("release", key, func() *request.Error { return r.Registers.Release(context.Background(), key, id, write) })
}

func (r tappedRegisters) SwapSlot(_ context.Context, key ring.Key, revision uint64, value request.Value, startBy time.Time) (next uint64, e *request.Error) {
	const committedOffset = 9 // in a record, after the format and the attempt
	kind := "abort"
	switch {
	case value.Delete:
		kind = "delete"
	case revision == 0:
		kind = "create"
	case value.Bytes[committedOffset] != 0:
		kind = "commit"
	}
	e = r.tap.send(kind, key, func() (e *request.Error) {
		next, e = r.Registers.SwapSlot(context.Background(), key, revision, value, startBy)
		return e
	})
	return next, e
}

// ReadAll reads one key after the other.
func (r tappedRegisters) ReadAll(ctx context.Context, keys []ring.Key, waitUntil time.Time, memory *budget.Grant) (objects []vclock.Object, _ *request.Error) {
	for _, key := range keys {
		e := r.tap.send("read", key, func() *request.Error {
			read, e := r.Registers.ReadAll(ctx, []ring.Key{key}, waitUntil, memory)
			objects = append(objects, read...)
			return e
		})
		if e != nil {
			return nil, e
		}
	}
	return objects, nil
}

// txnRules is a cluster with the linearizable bucket b, in which x is {"n":10} and y does not exist.
type txnRules struct {
	*apiTest

	// manager is an additional one on n1, which only coordinates.
	manager     *txn.Manager
	coordinator txnWiretap // of manager
	others      txnWiretap // of the nodes' own managers, which resolve locks and sweep

	skew     time.Duration // of manager's clock
	readOnly atomic.Bool   // for manager
}

// notSweeper hides which node a manager is on, so that it never sweeps.
type notSweeper struct{ request.Membership }

func (notSweeper) Self() (nobody ring.NodeID) { return nobody }

func withTxnRules(t *testing.T, test func(t *testing.T, r *txnRules)) {
	withAPI(t, nil, func(t *testing.T, a *apiTest) {
		r := &txnRules{apiTest: a}
		a.s.adjustTxns = func(_ *simHost, c *txn.Config) { c.Registers = tappedRegisters{c.Registers, &r.others} }
		a.do("cluster 3")
		a.createBucket("b", linearizableSettings)
		r.put("x", 10)

		in := r.node(0)
		r.manager = txn.New(txn.Config{
			Registers:  tappedRegisters{in.coordinator.TxnRegisters(), &r.coordinator},
			Buckets:    in.buckets,
			Membership: notSweeper{in.members},
			Now:        func() time.Time { return time.Now().Add(r.skew) },
			Lag:        r.node(0).clock.Lag,

			CheckProtocol: in.members.CheckProtocol,
			ReadOnlyReason: func() string {
				if r.readOnly.Load() {
					return "backup"
				}
				return ""
			},
		})
		defer r.manager.Close()
		ctx, stop := context.WithCancel(t.Context())
		var recycler sync.WaitGroup
		defer recycler.Wait()
		defer stop()
		recycler.Go(func() { r.manager.Run(ctx) })
		test(t, r)
	})
}

func (r *txnRules) node(i int) *instance { return r.s.hosts[i].running() }

func (r *txnRules) put(key string, n int) {
	r.t.Helper()
	assert.Equal(r.t, "200", r.call("n2", http.MethodPut, "kv/b/"+key, fmt.Sprintf(`{"n":%d}`, n), "Content-Type", vclock.TypeJSON).summary())
}

// want checks the numbers in x and y. 0 means that the key has no value.
func (r *txnRules) want(x, y int) {
	r.t.Helper()
	for key, n := range map[string]int{"x": x, "y": y} {
		want := fmt.Sprintf(`{"n":%d}`, n)
		if n == 0 {
			want = "404 key_not_found"
		}
		r.wantValue("n3", "kv/b/"+key, want)
	}
}

func (r *txnRules) key(name string) ring.Key {
	id, _ := r.node(0).buckets.Resolve("b")
	return ring.NewKey(id, name)
}

func (r *txnRules) write(key string, value request.Value) txn.Operation {
	return txn.Operation{Key: r.key(key), Writes: true, Evaluate: func(vclock.Object) (*request.Value, error) { return &value, nil }}
}

// increment returns a transaction that adds 1 to each key.
func (r *txnRules) increment(keys ...string) (req txn.Request) {
	for _, key := range keys {
		req.Operations = append(req.Operations, r.write(key, request.Value{Patch: true, Bytes: []byte(`{"n":{"$add":1}}`)}))
	}
	return req
}

func (r *txnRules) transact(req txn.Request, timeout time.Duration) (txn.Result, error) {
	ctx, cancel := context.WithTimeout(r.t.Context(), timeout)
	defer cancel()
	return r.manager.Transact(ctx, req)
}

func (r *txnRules) mustTransact(req txn.Request) txn.Result {
	r.t.Helper()
	result, err := r.transact(req, time.Hour)
	require.NoError(r.t, err)
	return result
}

func (r *txnRules) mustFail(req txn.Request, timeout time.Duration, code api.Code, outcome api.Outcome) {
	r.t.Helper()
	_, err := r.transact(req, timeout)
	var e *request.Error
	require.ErrorAs(r.t, err, &e)
	assert.Equal(r.t, code, e.Code, e.Detail)
	assert.Equal(r.t, outcome, e.Outcome, e.Detail)
}

// transactElsewhere runs a transaction through n2.
func (r *txnRules) transactElsewhere(req txn.Request) txn.Result {
	result, err := r.node(1).transactions.Transact(r.t.Context(), req)
	assert.NoError(r.t, err)
	return result
}

// leaveInDoubt increments x and y, but holds back the commit until the coordinator has given up.
func (r *txnRules) leaveInDoubt() (commit txnMessage) {
	r.coordinator.lose("commit", "abort")
	r.mustFail(r.increment("x", "y"), 500*time.Millisecond, api.CodeQuorumTimeout, api.Unknown)
	time.Sleep(100 * time.Millisecond)
	return r.coordinator.sent("commit")[0]
}

// leaveUnreleased commits a transaction, but loses all its releases.
func (r *txnRules) leaveUnreleased(req txn.Request) {
	r.coordinator.lose("release", "read")
	_, err := r.transact(req, time.Second)
	if r.node(0).buckets.Get(r.key("x").Bucket).Index == "" {
		require.NoError(r.t, err)
		time.Sleep(time.Second) // the releases fail
	} else {
		require.ErrorContains(r.t, err, "has committed")
	}
	r.coordinator.lose("release")
}

func (r *txnRules) deliverAgain(messages []txnMessage) {
	r.t.Helper()
	require.NotEmpty(r.t, messages)
	for _, m := range messages {
		require.Nil(r.t, m.deliver(), "%s of %s", m.kind, m.key.Name)
	}
}

func (r *txnRules) sweep() {
	time.Sleep(21 * time.Second)
	slots, err := r.manager.CountSlots(r.t.Context())
	require.NoError(r.t, err)
	require.Zero(r.t, slots)
}

// collect waits until no node has anything left of some deleted keys.
func (r *txnRules) collect(keys ...ring.Key) {
	r.do("clock n1 +11m", "clock n2 +11m", "clock n3 +11m")
	isStored := func(key ring.Key) bool {
		return slices.ContainsFunc(r.s.hosts, func(h *simHost) bool {
			object, _, err := h.running().store.Get(key)
			require.NoError(r.t, err)
			return len(object) > 0
		})
	}
	for start := time.Now(); slices.ContainsFunc(keys, isStored); time.Sleep(time.Second) {
		require.Less(r.t, time.Since(start), 10*time.Minute, "waiting for garbage collection")
	}
}

// Rules 1, 4 and 6: duplicates of a transaction's messages must not bring its values back.
func TestTxnLateMessages(t *testing.T) {
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		r.mustTransact(r.increment("x", "y"))
		r.want(11, 1)
		locks := r.coordinator.sent("lock")
		commit := r.coordinator.sent("commit")[0]
		releases := r.coordinator.sent("release")
		r.put("x", 20)
		r.ok("n2", http.MethodDelete, "kv/b/y", "")

		deliverAll := func(when string) {
			t.Log(when)
			r.deliverAgain(locks)
			e := commit.deliver()
			require.NotNil(t, e, "a second commit")
			assert.Equal(t, api.CodePreconditionFailed, e.Code)
			r.deliverAgain(releases)
			r.want(20, 0)

			r.deliverAgain(locks)
			r.want(20, 0) // the reads resolve the locks
			r.deliverAgain(releases)
			r.want(20, 0)
		}
		deliverAll("after the release")

		r.mustTransact(r.increment("z"))
		require.Len(t, r.coordinator.sent("create"), 1, "the slot must be reused")
		deliverAll("after the reuse of the slot")

		r.sweep()
		deliverAll("after the deletion of the slot")

		r.collect(commit.key, r.key("y"))
		deliverAll("after garbage collection")
	})
}

// Rule 4.
func TestTxnLateReleaseKeepsOtherLocks(t *testing.T) {
	withTxnRules(t, func(_ *testing.T, r *txnRules) {
		r.mustTransact(r.increment("x", "y"))
		r.coordinator.before("commit", func() { r.deliverAgain(r.coordinator.sent("release")) })
		r.mustTransact(r.increment("x", "y"))
		r.want(12, 2)
	})
}

// Rules 1, 5 and 10: a write aborts a stalled attempt, and the next attempt builds on that write.
func TestTxnStalledCoordinator(t *testing.T) {
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		r.coordinator.before("commit", func() { r.put("x", 20) })
		assert.Equal(t, 2, r.mustTransact(r.increment("x", "y")).Receipt.Attempts)
		r.want(21, 1)

		r.coordinator.before("commit", func() {
			r.sweep()
			r.put("x", 30)
		})
		assert.Equal(t, 2, r.mustTransact(r.increment("x", "y")).Receipt.Attempts)
		r.want(31, 2)
	})
}

// Rule 7: neither a condition that has held nor one that has failed counts without a commit.
func TestTxnConditionsHoldAtTheCommit(t *testing.T) {
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		req := r.increment("y")
		req.Operations = append(req.Operations, txn.Operation{Key: r.key("x"), Evaluate: func(x vclock.Object) (*request.Value, error) {
			if string(x.Siblings[0].Value) != `{"n":10}` {
				return nil, errors.New("x has changed")
			}
			return nil, nil
		}})

		r.coordinator.before("commit", func() { r.put("x", 20) })
		assert.True(t, r.mustTransact(req).Rejected)
		r.want(20, 0)

		r.coordinator.before("commit", func() { r.put("x", 10) })
		assert.False(t, r.mustTransact(req).Rejected)
		r.want(10, 1)
	})
}

// Rules 2 and 5: a committed transaction whose releases are lost is complete for every observer.
func TestTxnLostReleases(t *testing.T) {
	t.Parallel()
	for name, next := range map[string]func(r *txnRules){
		"read":    func(*txnRules) {},
		"listing": func(r *txnRules) { assert.Len(r.t, r.ok("n2", http.MethodGet, "kv/b", "").Keys, 2) },
		"reuse":   func(r *txnRules) { r.mustTransact(r.increment("z")) },
		"sweep":   (*txnRules).sweep,
		"collection": func(r *txnRules) {
			// A later tombstone in the same partition shows when the locked one would have been collected.
			layout := r.node(0).Layout()
			neighbor := r.key("0")
			for i := 1; layout.Partition(neighbor.Token) != layout.Partition(r.key("y").Token); i++ {
				neighbor = r.key(fmt.Sprint(i))
			}
			r.ok("n2", http.MethodDelete, "kv/b/"+neighbor.Name, "")
			r.others.lose("release")
			time.Sleep(21 * time.Second) // the sweeper fails too
			r.collect(neighbor)
			r.others.set(nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withTxnRules(t, func(t *testing.T, r *txnRules) {
				r.leaveUnreleased(r.increment("x", "y"))
				next(r)
				r.want(11, 1)
			})
		})
	}
}

// Rules 1 and 9: a commit arrives after its coordinator has given up.
func TestTxnDelayedCommit(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]func(r *txnRules, commit txnMessage){
		"before_anything_else": func(r *txnRules, commit txnMessage) {
			require.Nil(r.t, commit.deliver())
			r.want(11, 1)
		},
		"just_before_an_abort": func(r *txnRules, commit txnMessage) {
			r.others.before("abort", func() { assert.Nil(r.t, commit.deliver()) })
			r.want(11, 1)
		},
		"just_before_a_deletion": func(r *txnRules, commit txnMessage) {
			r.others.before("delete", func() { assert.Nil(r.t, commit.deliver()) })
			time.Sleep(21 * time.Second)
			r.want(11, 1)
		},
		"after_an_abort": func(r *txnRules, commit txnMessage) {
			r.wantValue("n2", "kv/b/x", `{"n":10}`)
			assert.NotNil(r.t, commit.deliver())
			r.want(10, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withTxnRules(t, func(_ *testing.T, r *txnRules) { test(r, r.leaveInDoubt()) })
		})
	}
}

// Rule 9: the coordinator finds out what has become of its commit, for as long as the slot tells.
func TestTxnUnansweredCommit(t *testing.T) {
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		insteadOfAnswer := func(f func(commit txnMessage)) {
			r.coordinator.onFirst("commit", func(commit txnMessage) *request.Error {
				f(commit)
				return unansweredError()
			})
		}
		req := r.increment("x", "y")

		insteadOfAnswer(func(txnMessage) {})
		assert.Equal(t, 1, r.mustTransact(req).Receipt.Attempts, "the commit was lost")
		r.want(11, 1)

		insteadOfAnswer(func(commit txnMessage) { require.Nil(t, commit.deliver()) })
		assert.Equal(t, 1, r.mustTransact(req).Receipt.Attempts, "the response was lost")
		r.want(12, 2)

		insteadOfAnswer(func(txnMessage) { r.put("x", 20) })
		assert.Equal(t, 2, r.mustTransact(req).Receipt.Attempts, "the attempt was aborted")
		r.want(21, 3)

		insteadOfAnswer(func(commit txnMessage) {
			require.Nil(t, commit.deliver())
			r.sweep()
		})
		r.mustFail(req, time.Minute, api.CodeQuorumTimeout, api.Unknown)
		r.want(22, 4)
	})
}

// Rule 3.
func TestTxnWithSlowClock(t *testing.T) {
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		r.skew = -time.Hour
		r.mustTransact(r.increment("x", "y"))
		r.want(11, 1)
	})
}

// A retry through another node overtakes the original request, or meets its locks.
func TestTxnIdempotencyKey(t *testing.T) {
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		req := r.increment("x")
		req.Token = &txn.Token{Name: "first"}
		var retry txn.Result
		overtaken := make(chan struct{})
		r.coordinator.set(func(m txnMessage) *request.Error {
			if m.kind == "lock" {
				<-overtaken
			}
			return m.deliver()
		})
		time.AfterFunc(time.Second, func() {
			retry = r.transactElsewhere(req)
			time.Sleep(100 * time.Millisecond) // it releases its keys
			close(overtaken)
		})
		original := r.mustTransact(req)
		assert.True(t, original.Replayed)
		assert.Equal(t, retry.Revision, original.Revision)
		r.want(11, 0)

		second := r.increment("x", "y")
		second.Token = &txn.Token{Name: "second"}
		r.leaveUnreleased(second)
		assert.True(t, r.transactElsewhere(second).Replayed)
		r.want(12, 1)
	})
}

func TestTxnSnapshot(t *testing.T) {
	for name, test := range map[string]struct {
		changes [][]string // the keys that a transaction increments after each read of x
		want    []int      // x, y and z
		locks   int
	}{
		"nothing changes":        {want: []int{10, 20, 30}},
		"one key changes":        {changes: [][]string{{"x"}, {"x"}}, want: []int{11, 20, 30}},
		"between two reads":      {changes: [][]string{{"x", "y"}}, want: []int{11, 21, 30}},
		"two keys keep changing": {changes: [][]string{{"x", "y"}, {"x", "y"}}, want: []int{12, 22, 30}, locks: 2},
		"after its second read":  {changes: [][]string{nil, {"x", "y"}}, want: []int{11, 21, 30}, locks: 2},
	} {
		t.Run(name, func(t *testing.T) {
			withTxnRules(t, func(t *testing.T, r *txnRules) {
				r.put("y", 20)
				r.put("z", 30)
				reads := 0
				r.coordinator.set(func(m txnMessage) *request.Error {
					e := m.deliver()
					if m.kind != "read" || m.key.Name != "x" || reads == len(test.changes) {
						return e
					}
					if keys := test.changes[reads]; keys != nil {
						r.transactElsewhere(r.increment(keys...))
					}
					reads++
					return e
				})

				result := r.mustTransact(txn.Request{Operations: []txn.Operation{{Key: r.key("x")}, {Key: r.key("y")}, {Key: r.key("z")}}})
				for i, n := range test.want {
					assert.JSONEq(t, fmt.Sprintf(`{"n":%d}`, n), string(result.Operations[i].Object.Siblings[0].Value))
				}
				assert.Len(t, r.coordinator.sent("lock"), test.locks)
			})
		})
	}
}

// Without a revision, y could be created, deleted and collected between two reads, and seem unchanged.
func TestTxnSnapshotOfAMissingKey(t *testing.T) {
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		result := r.mustTransact(txn.Request{Operations: []txn.Operation{{Key: r.key("x")}, {Key: r.key("y")}}})
		assert.NotZero(t, result.Operations[1].Object.MaxTime(), "the revision of y")
		assert.Len(t, r.coordinator.sent("lock"), 1, "only y needs a lock")
	})
}

// Rule 8.
func TestTxnRefusals(t *testing.T) {
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		before := r.ok("n1", http.MethodGet, "kv/b/x", "").Context
		refuse := func(req txn.Request, code api.Code) {
			t.Helper()
			r.mustFail(req, time.Minute, code, api.NotApplied)
			r.want(10, 0)
		}
		with := func(op txn.Operation) txn.Request {
			return txn.Request{Operations: append(r.increment("x").Operations, op)}
		}
		refuse(txn.Request{}, api.CodeInvalidArgument)
		refuse(r.increment("x", "y", "x"), api.CodeInvalidArgument)
		refuse(with(txn.Operation{Key: ring.NewKey("siblings", "k")}), api.CodeInvalidArgument)
		assert.False(t, r.node(0).buckets.UsesTransactions(), "nothing may have been locked")

		refuse(with(r.write("y", request.Value{Bytes: make([]byte, api.MaxTxnWriteBytes)})), api.CodeTooLarge)
		assert.True(t, r.mustTransact(with(r.write("y", request.Value{Patch: true, Bytes: []byte("{")}))).Rejected)

		late := r.increment("x", "y")
		late.StartBy = time.Now().Add(time.Second)
		r.coordinator.before("commit", func() { time.Sleep(2 * time.Second) })
		refuse(late, api.CodeDeadlinePassed)

		r.coordinator.before("lock", func() { r.readOnly.Store(true) })
		refuse(r.increment("x", "y"), api.CodeReadOnly)
		assert.Equal(t, before, r.ok("n1", http.MethodGet, "kv/b/x", "").Context, "the revision of x")
	})
}

// A transaction that has its locks completes on full disks, and the next one gets none.
func TestTxnWhileDisksFillUp(t *testing.T) {
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		r.ok("n1", http.MethodPut, "kv/b/ballast", strings.Repeat("x", 40<<10))
		r.coordinator.before("commit", func() {
			for _, h := range r.s.hosts {
				h.disk.SetCapacity(h.disk.Used() * 5 / 4) // a quarter of such a small disk is reserved
			}
			time.Sleep(2 * time.Second)
		})
		r.mustTransact(r.increment("x", "y"))
		r.mustFail(r.increment("x", "y"), time.Minute, api.CodeInsufficientStorage, api.NotApplied)
		r.want(11, 1)
	})
}

// Each commit takes longer than the initial patience, and a reader waits for it.
func TestTxnPatienceGrows(t *testing.T) {
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		var readers sync.WaitGroup
		r.coordinator.set(func(m txnMessage) *request.Error {
			if m.kind == "commit" {
				readers.Go(func() { r.call("n2", http.MethodGet, "kv/b/x?timeout=30s", "") })
				time.Sleep(1500 * time.Millisecond)
			}
			return m.deliver()
		})
		result, err := r.transact(r.increment("x", "y"), 10*time.Second)
		readers.Wait()
		require.NoError(t, err)
		assert.Equal(t, 2, result.Receipt.Attempts)
	})
}

func TestTxnHiddenBuckets(t *testing.T) {
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		r.createBucket("five", `{"consistency":"linearizable","n":5}`)
		buckets := r.node(2).buckets
		five, _ := buckets.Resolve("five")
		req := r.increment("x", "in five")
		req.Operations[1].Key.Bucket = five
		req.Token = &txn.Token{Name: "token"}
		r.mustTransact(req)
		assert.Equal(t, []int{5}, buckets.TxnReplicaCounts())

		assert.NotContains(t, r.ok("n2", http.MethodGet, "buckets", "").Body, "txn")
		for _, route := range []string{"kv/", "buckets/", "watch/"} {
			assert.Equal(t, http.StatusBadRequest, r.call("n2", http.MethodGet, route+bucket.TxnTokens(5), "").Status, route)
		}

		r.ok("n3", http.MethodDelete, "buckets/five?drop=true", "")
		highest, used := buckets.ReplicaCounts(nil)
		assert.Equal(t, 3, highest, "hidden buckets must not keep the cluster from shrinking")
		assert.Equal(t, []int{3, 5}, used)
		r.sweep()
	})
}

// No other bucket has n=5, so the ring may shrink, although only three of five nodes have a slot's last write.
func TestTxnSlotSurvivesAShrinkingRing(t *testing.T) {
	withAPI(t, []string{"set exchange=off hints=off collection=off"}, func(t *testing.T, a *apiTest) {
		a.s.adjustTxns = func(_ *simHost, c *txn.Config) { c.Registers = unsweptRegisters{c.Registers} }
		a.do("cluster 5")
		r := &txnRules{apiTest: a}
		slot := ring.NewKey(bucket.TxnSlots(5), "slot")
		swap := func(revision uint64) uint64 {
			next, e := r.node(4).coordinator.TxnRegisters().SwapSlot(t.Context(), slot, revision, request.Value{Bytes: []byte("v")}, time.Time{})
			require.Nil(t, e)
			return next
		}
		revision := swap(0)
		a.do("drain n1", "drain n2", "wait 2s")
		revision = swap(revision)
		a.do("start n1 n2", "reconnected", "must remove n4 n5", "settled n1 n2 n3", "crash n3")

		object, e := r.node(0).coordinator.TxnRegisters().ReadSlot(t.Context(), slot)
		require.Nil(t, e)
		assert.Equal(t, revision, object.MaxTime())
	})
}

// unsweptRegisters hides all slots from the sweeper.
type unsweptRegisters struct{ txn.Registers }

func (unsweptRegisters) ListSlots(context.Context, string, quorum.ListOptions) (quorum.ListPage, error) {
	return quorum.ListPage{}, nil
}

func TestTxnKeysInFlightAreSharedAmongUsers(t *testing.T) {
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		r.coordinator.set(func(txnMessage) *request.Error {
			time.Sleep(time.Second)
			return unansweredError()
		})
		var clients sync.WaitGroup
		countAdmitted := func(user string) int {
			before := len(r.coordinator.sent("create"))
			for client := range 20 {
				var keys []string
				for i := range api.MaxTxnOperations {
					keys = append(keys, fmt.Sprint(user, client, "-", i))
				}
				clients.Go(func() {
					_, err := r.manager.Transact(request.WithUser(t.Context(), user), r.increment(keys...))
					assert.Error(t, err)
				})
			}
			time.Sleep(time.Millisecond)
			return len(r.coordinator.sent("create")) - before
		}
		assert.Equal(t, 10, countAdmitted("first"))
		assert.Equal(t, 5, countAdmitted("second"))
		clients.Wait()
		assert.Equal(t, 20, countAdmitted(""), "without a quota")
		clients.Wait()
	})
}

// With two of five nodes down, some partitions have no majority. No slot, free or new, may be in those.
func TestTxnAvoidsUnavailableSlots(t *testing.T) {
	withAPI(t, []string{"cluster 5"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", linearizableSettings)
		var keys []string
		for i := 0; len(keys) < 60; i++ {
			owners := a.owners("b", fmt.Sprint(i))
			if !slices.Contains(owners, "n4") || !slices.Contains(owners, "n5") {
				keys = append(keys, fmt.Sprint(i))
			}
		}
		writeAll := func() {
			var clients sync.WaitGroup
			for i, key := range keys {
				clients.Go(func() {
					response := a.call(fmt.Sprint("n", 1+i%3), http.MethodPost, "txn", `[{"bucket":"b","put":"`+key+`","value":1}]`)
					assert.Equal(t, "200", response.summary(), response.Detail)
				})
			}
			clients.Wait()
		}

		writeAll()
		a.do("drain n4", "drain n5", "wait 1s")
		writeAll()
		a.do("wait 6s") // the free slots expire
		writeAll()
	})
}

// A node that has found the idempotency key must not report the transaction as not applied.
func TestTxnReplayNeedsNoCommit(t *testing.T) {
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		req := r.increment("y")
		req.Operations = append(req.Operations, r.write("x", request.Value{Delete: true}))
		req.Token = &txn.Token{Name: "token"}
		original := r.transactElsewhere(req)

		r.coordinator.lose("commit")
		retry, err := r.transact(req, time.Second)
		require.NoError(t, err)
		assert.True(t, retry.Replayed)
		assert.Equal(t, original.Revision, retry.Revision)
		r.want(0, 1)
	})
}

// A key keeps a revision from a wrong clock. The tokens of later transactions must still be collected.
func TestTxnTokenBesideFutureRevision(t *testing.T) {
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		r.skew = 365 * 24 * time.Hour
		r.mustTransact(r.increment("x"))

		req := r.increment("x")
		req.Token = &txn.Token{Name: "token"}
		r.mustTransact(req)
		tokens, e := r.node(0).coordinator.TxnRegisters().ReadAll(t.Context(), []ring.Key{req.Token.Key(3)}, time.Time{}, nil)
		require.Nil(t, e)
		token := tokens[0].Siblings[0]
		assert.WithinDuration(t, time.Now(), time.Unix(0, int64(token.Time)), time.Second)
		assert.WithinDuration(t, time.Now().Add(api.TxnIdempotencyTTL), time.Unix(0, int64(token.Expiry)), time.Second)

		r.do("clock n1 +11m", "clock n2 +11m", "clock n3 +11m")
		time.Sleep(time.Minute) // the token expires
		r.collect(req.Token.Key(3))
	})
}
