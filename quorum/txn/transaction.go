package txn

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum/bucket"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

const (
	// politeAttempts is how many attempts take a new start time. A retry that kept its priority would abort
	// the transactions that hold its keys now, which would then do the same. Later attempts do keep it, and
	// so eventually become the oldest.
	politeAttempts = 4

	// The range of register.Lock.Patience. It doubles after each attempt that took longer, or slow disks
	// could prevent all progress.
	minPatience = time.Second
	maxPatience = 8 * time.Second
)

// transaction is a Request that this node coordinates.
type transaction struct {
	m       *Manager
	request Request
	user    string     // see request.WithUser
	keys    []ring.Key // parallel to request.Operations
	n       int        // the replication factor of its slots

	// anchor is the index of the smallest key with Operation.Writes, whose history records the idempotency
	// key. It is -1 if the transaction only reads.
	anchor int

	// baseMemory is how many bytes request.Memory held at the start.
	baseMemory int64

	// references counts the call of Transact, and the cleanups that it has started.
	references atomic.Int32

	receipt api.TxnReceipt
}

// newTransaction validates a request.
func (m *Manager) newTransaction(req Request) (*transaction, *request.Error) {
	layout := m.config.Membership.Layout()
	if layout == nil {
		return nil, request.NotReadyError(m.config.Membership)
	}
	n, e := m.checkOperations(layout, req.Operations)
	if e != nil {
		return nil, e
	}

	t := &transaction{m: m, request: req, n: n, anchor: -1}
	for i, op := range req.Operations {
		key := ring.NewKey(op.Key.Bucket, op.Key.Name)
		if op.isToken() {
			key = ring.NewKey(bucket.TxnTokens(n), op.Key.Name)
		}
		if earlier := slices.Index(t.keys, key); earlier >= 0 {
			return nil, request.Reject(api.CodeInvalidArgument, "operation %d: operation %d has the same key: combine them", i, earlier)
		}
		t.keys = append(t.keys, key)
		if op.Writes && (t.anchor < 0 || compareKeys(key, t.keys[t.anchor]) < 0) {
			t.anchor = i
		}
	}
	if req.Memory != nil {
		t.baseMemory = req.Memory.Taken
	}
	t.receipt = api.TxnReceipt{Keys: len(t.keys), Ring: layout.Version()}
	t.receipt.Coordinator, t.receipt.Region = m.registers.Origin(layout)
	return t, nil
}

// checkOperations checks the number of operations and their buckets. It returns the replication factor for
// the decision, which must be as durable as every key. That is at least the default, because a hidden bucket
// with fewer replicas would restrict the maintenance of the cluster permanently.
func (m *Manager) checkOperations(layout *ring.Layout, operations []Operation) (n int, _ *request.Error) {
	n = request.DefaultBucket.N
	count := 0
	for i, op := range operations {
		if op.isToken() {
			continue
		}
		settings, e := m.config.Buckets.SettingsForRequest(layout, op.Key.Bucket)
		if e != nil {
			return 0, e
		}
		if !settings.Linearizable {
			return 0, request.Reject(api.CodeInvalidArgument, "operation %d: transactions need buckets with consistency=linearizable, which %s does not have", i, ring.BucketName(op.Key.Bucket))
		}
		n = max(n, settings.N)
		count++
	}
	if count == 0 || count > api.MaxTxnOperations {
		return 0, request.Reject(api.CodeInvalidArgument, "a transaction must have 1 to %d operations, but this one has %d", api.MaxTxnOperations, count)
	}
	return n, nil
}

// compareKeys orders keys by bucket and name. It ignores their tokens, which differ in key groups.
func compareKeys(a, b ring.Key) int {
	return cmp.Or(cmp.Compare(a.Bucket, b.Bucket), cmp.Compare(a.Name, b.Name))
}

// run performs the transaction. ctx has a deadline.
func (t *transaction) run(ctx context.Context) (Result, *request.Error) {
	if t.anchor >= 0 {
		return t.runWithLocks(ctx)
	}
	objects, e := t.readWithoutLocks(ctx)
	switch {
	case objects != nil:
		result, _, e := t.evaluate(objects)
		return result, e
	case e == nil || e.Code == api.CodeContention:
		return t.runWithLocks(ctx)
	case e.Code == api.CodeTooLarge:
		return Result{}, readLimitError()
	}
	return Result{}, notApplied(e)
}

// readWithoutLocks reads all keys twice. If no revision has changed, all values were current between the two
// rounds, and it returns them. Otherwise it returns nil.
func (t *transaction) readWithoutLocks(ctx context.Context) ([]vclock.Object, *request.Error) {
	memory := t.request.Memory.NewSibling()
	defer memory.Release()
	first, e := t.m.registers.ReadAll(ctx, t.keys, &memory)
	if e != nil {
		return nil, e
	}
	// A key without a revision could be created, deleted and garbage collected between the rounds.
	if slices.ContainsFunc(first, func(object vclock.Object) bool { return !object.IsRegister() }) {
		return nil, nil
	}

	second, e := t.m.registers.ReadAll(ctx, t.keys, &memory)
	if e != nil {
		return nil, e
	}
	if !slices.EqualFunc(first, second, func(a, b vclock.Object) bool { return a.MaxTime() == b.MaxTime() }) {
		return nil, nil
	}
	return first, nil
}

// runWithLocks makes attempts until one is not defeated by other transactions.
func (t *transaction) runWithLocks(ctx context.Context) (Result, *request.Error) {
	// An attempt that starts at the last moment would only turn a clear failure into an unknown outcome.
	deadline, _ := ctx.Deadline()
	lastStart := deadline.Add(-time.Until(deadline) / 5)
	backoff := pacing.Backoff{Initial: time.Millisecond, Max: 200 * time.Millisecond}
	lock := register.Lock{Patience: minPatience}
	for {
		t.receipt.Attempts++
		if t.receipt.Attempts <= politeAttempts {
			lock.Began = t.m.registers.LockTime()
		}
		start := time.Now()
		result, e := t.attempt(ctx, lock)
		if e == nil || e.Code != api.CodeContention {
			return result, e
		}

		if time.Since(start) >= lock.Patience {
			lock.Patience = min(2*lock.Patience, maxPatience)
		}
		delay := rand.N(backoff.Next())
		if delay >= time.Until(lastStart) || pacing.Sleep(ctx, delay) != nil {
			return Result{}, e
		}
	}
}

// attempt runs the three rounds. It fills in lock.Txn.
func (t *transaction) attempt(ctx context.Context, lock register.Lock) (Result, *request.Error) {
	id, e := t.m.takeSlot(ctx, t.n)
	if e != nil {
		return Result{}, notApplied(e)
	}
	lock.Txn = id
	objects, locked, e := t.lockAll(ctx, lock)
	if e != nil {
		t.abandon(id, locked)
		if e.Code == api.CodeQuorumTimeout && t.receipt.Attempts > 1 { // contention has used up its time
			return Result{}, request.ContentionError()
		}
		return Result{}, notApplied(e)
	}
	result, writes, e := t.evaluate(objects)
	if e != nil {
		t.abandon(id, locked)
		return Result{}, e
	}

	// Reads and rejections are committed too. Only that proves that all locks were held together.
	committed, e := t.commit(ctx, id, writes)
	switch {
	case e == nil:
		t.releaseCommitted(ctx, id, committed)
		return result, nil
	case result.Replayed: // the history of one key has proved that, whatever became of the other locks
		t.abandon(id, locked)
		t.receipt.Pending = len(locked)
		return result, nil
	case e.Outcome == api.NotApplied || len(writes) == 0:
		t.abandon(id, locked)
		return Result{}, notApplied(e)
	}
	t.resolveInDoubt(id)
	return Result{}, e
}

// lockAll locks all keys in parallel, and returns their registers. Even after an error, it returns the keys
// that are worth releasing.
func (t *transaction) lockAll(ctx context.Context, lock register.Lock) (objects []vclock.Object, locked []ring.Key, failure *request.Error) {
	objects = make([]vclock.Object, len(t.keys))
	var mu sync.Mutex // guards the results, readBytes and the request's memory
	readBytes := 0
	inParallel(t.keys, func(i int) {
		object, e := t.m.registers.Lock(ctx, t.keys[i], lock)
		mu.Lock()
		defer mu.Unlock()
		if e == nil || e.Outcome != api.NotApplied {
			locked = append(locked, t.keys[i])
		}
		if e == nil {
			readBytes += len(object.Siblings[0].Value)
			e = t.checkSize(readBytes, 0)
		}
		switch {
		case e == nil:
			objects[i] = object
		case failure == nil, failure.Code == api.CodeContention, e.Code == api.CodeTooLarge:
			failure = e // report what a retry is least likely to cure
		}
	})
	return objects, locked, failure
}

// commit stores the writes in the attempt's slot, and returns the slot. If the attempt was aborted, the error
// has api.CodeContention. Its outcome is api.NotApplied only if no commit of the attempt can ever succeed.
func (t *transaction) commit(ctx context.Context, id register.TxnID, writes []keyWrite) (*slot, *request.Error) {
	proposal := record{attempt: id.Revision, committed: true, writes: writes}
	committed, e := t.m.swapSlot(ctx, id, proposal, t.request.StartBy)
	switch {
	case e == nil:
		return committed, nil
	case e.Outcome != api.NotApplied:
		return t.repeatCommit(ctx, id, proposal, e)
	case e.Code == api.CodePreconditionFailed:
		return nil, request.ContentionError()
	}
	return nil, e
}

// repeatCommit finds out what has become of an unanswered commit, or else returns its error. Reading the slot
// is not enough, because the commit could still arrive afterward.
func (t *transaction) repeatCommit(ctx context.Context, id register.TxnID, proposal record, unanswered *request.Error) (*slot, *request.Error) {
	backoff := pacing.Backoff{Initial: 5 * time.Millisecond, Max: 200 * time.Millisecond}
	for t.m.ctx.Err() == nil && backoff.Wait(ctx) == nil {
		decided, e := t.m.decide(ctx, id, proposal, t.request.StartBy)
		switch {
		case e != nil:
			continue
		case decided.attempt != id.Revision: // the sweeper has deleted the decision
			return nil, unanswered
		case decided.committed:
			return decided, nil
		}
		return nil, request.ContentionError()
	}
	return nil, unanswered
}

// releaseCommitted releases all keys, and then frees the slot. It waits only for the first try of each
// release, and returns early enough for the client to learn of the commit.
func (t *transaction) releaseCommitted(ctx context.Context, id register.TxnID, committed *slot) {
	var released atomic.Int64
	tried := make(chan struct{})
	t.startCleanup(func(ctx context.Context) {
		remaining := t.m.releaseAll(ctx, t.keys, id, committed, func() { released.Add(1) })
		if len(remaining) == 0 {
			t.m.freeSlots.add(committed.next)
		}
		close(tried)

		// Indexes and watchers would otherwise wait for the sweeper, which now only deletes the slot.
		backoff := pacing.Backoff{Initial: 50 * time.Millisecond, Max: time.Second}
		for len(remaining) > 0 && backoff.Wait(ctx) == nil {
			remaining = t.m.releaseAll(ctx, remaining, id, committed, nil)
		}
	})

	deadline, _ := ctx.Deadline()
	select {
	case <-tried:
	case <-time.After(time.Until(deadline) * 4 / 5):
	case <-ctx.Done():
	case <-t.m.ctx.Done():
	}
	t.receipt.Pending = len(t.keys) - int(released.Load())
}

// abandon releases keys unchanged, in the background. No commit of the attempt with writes may be able to
// succeed. A lock that remains is removed by the next request for its key.
func (t *transaction) abandon(id register.TxnID, locked []ring.Key) {
	t.startCleanup(func(ctx context.Context) {
		t.m.releaseAll(ctx, locked, id, &slot{}, nil)
		decided, e := t.m.abort(ctx, id)
		if e == nil && decided.attempt == id.Revision {
			t.m.freeSlots.add(decided.next)
		}
	})
}

// resolveInDoubt cleans up in the background after a commit with an unknown outcome. Like any other node, the
// coordinator must learn from the slot how to release the keys. If it cannot, they stay locked.
func (t *transaction) resolveInDoubt(id register.TxnID) {
	t.startCleanup(func(ctx context.Context) {
		if decided, e := t.m.abort(ctx, id); e == nil {
			t.m.releaseAll(ctx, t.keys, id, decided, nil)
		}
	})
}

// notApplied returns an error of a read, a lock or a slot as that of a transaction that has written nothing.
func notApplied(e *request.Error) *request.Error {
	copied := *e
	copied.Outcome = api.NotApplied
	if e.Outcome == api.Unknown {
		copied.Detail = "the transaction was not applied, because it could not write a lock or its own record (" + e.Detail + ")"
	}
	return &copied
}
