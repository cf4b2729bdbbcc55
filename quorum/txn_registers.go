package quorum

import (
	"context"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// TxnRegisters provides the operations on single registers from which package txn builds transactions.
// It is safe for concurrent use.
type TxnRegisters struct{ c *Coordinator }

// TxnRegisters returns the coordinator's operations for transactions.
func (c *Coordinator) TxnRegisters() TxnRegisters { return TxnRegisters{c} }

// NewLease returns the lease for the locks of an attempt. The caller must call End.
func (r TxnRegisters) NewLease(id register.TxnID) *Lease {
	return r.c.linearizable.newLease(leaseOfAttempt(id))
}

// Admit waits until the replicas of some keys can compact values of the given sizes, or fails with
// api.CodeOverloaded. A transaction calls it before it takes a lock, because its later steps never wait.
func (r TxnRegisters) Admit(ctx context.Context, keys []ring.Key, valueBytes func(index int) int) (*Ticket, *request.Error) {
	ticket := r.c.admission.newTicket(ctx)
	for i, key := range keys {
		ticket.add(key, WriteOptions{}, valueBytes(i))
	}
	return ticket, ticket.await(ctx)
}

// LockOptions tunes one lock.
type LockOptions struct {
	// Lease is that of the attempt. With nil, any waiter aborts the attempt after a second.
	Lease *Lease

	// WaitUntil is when the request stops waiting for the key. The zero time means WaitLimit.
	WaitUntil time.Time

	// MaxSize, unless 0, is the largest value to lock, in bytes. For a larger one, the error has ValueSize.
	MaxSize int
}

// Lock locks a key, and returns its register. While other requests hold the key, it waits, and finally fails
// with api.CodeContention. After any error, the key may still become locked.
func (r TxnRegisters) Lock(ctx context.Context, key ring.Key, lock register.Lock, options LockOptions) (vclock.Object, *request.Error) {
	locking := registerOptions{
		barrier:       true,
		step:          &register.Step{Lock: lock},
		maxLockedSize: options.MaxSize,
		waitUntil:     options.WaitUntil,
		lease:         options.Lease,
	}
	result, e := r.put(ctx, key, request.Value{}, WriteOptions{ReturnValue: true, register: locking})
	if e != nil {
		return vclock.Object{}, e
	}
	held, err := register.LockOf(result.Object)
	if held == nil {
		return vclock.Object{}, &request.Error{Code: api.CodeInternal, Outcome: api.Unknown, Err: err, Detail: "the leader has returned no valid lock"}
	}
	r.c.linearizable.lockClock.observe(held.Since)
	return result.Object, nil
}

// Release removes the lock of an attempt from a key, if it has that lock, and applies write, which may be
// nil. It never waits for other transactions.
func (r TxnRegisters) Release(ctx context.Context, key ring.Key, id register.TxnID, write *register.TxnWrite) *request.Error {
	step := &register.Step{Lock: register.Lock{Txn: id}, Release: true, Write: write}
	_, e := r.put(ctx, key, request.Value{}, WriteOptions{register: registerOptions{barrier: true, step: step, finishesTxn: true}})
	return e
}

// SwapSlot writes a slot if it has the given revision, or has no value if that is 0, and returns the new
// revision. startBy is as in WriteOptions.
func (r TxnRegisters) SwapSlot(ctx context.Context, key ring.Key, revision uint64, value request.Value, startBy time.Time) (uint64, *request.Error) {
	options := WriteOptions{EmptyContext: true, StartBy: startBy, register: registerOptions{finishesTxn: true}}
	if revision != 0 {
		options.EmptyContext = false
		options.Context = new(vclock.RevisionContext(revision))
	}
	result, e := r.put(ctx, key, value, options)
	return result.Context.Time, e
}

func (r TxnRegisters) put(ctx context.Context, key ring.Key, value request.Value, options WriteOptions) (result WriteResult, e *request.Error) {
	e = r.c.runAdmitted(ctx, r.c.laneFor(&options).kind, func(ctx context.Context) (e *request.Error) {
		result, e = r.c.put(ctx, key, value, options)
		return e
	})
	return result, e
}

// ReadSlot reads a slot.
func (r TxnRegisters) ReadSlot(ctx context.Context, key ring.Key) (object vclock.Object, e *request.Error) {
	memory := r.c.config.Memory.Coordinator.NewGrant("") // its repair would wait for the stage Finish
	defer memory.Release()
	e = r.c.runAdmitted(ctx, &r.c.finishes, func(ctx context.Context) *request.Error {
		result, e := r.c.get(ctx, key, ReadOptions{Memory: &memory})
		object = result.Object
		return e
	})
	return object, e
}

// ListSlots is Coordinator.List.
func (r TxnRegisters) ListSlots(ctx context.Context, bucket string, options ListOptions) (ListPage, error) {
	return r.c.List(ctx, bucket, options)
}

// ReadAll reads keys like Coordinator.Batch, but fails if any of the reads does. waitUntil is as in LockOptions.
func (r TxnRegisters) ReadAll(ctx context.Context, keys []ring.Key, waitUntil time.Time, memory *budget.Grant) (objects []vclock.Object, e *request.Error) {
	reads := make([]*Read, len(keys))
	for i, key := range keys {
		reads[i] = &Read{Key: key, Options: ReadOptions{waitUntil: waitUntil}}
	}
	e = r.c.runAdmitted(ctx, &r.c.reads, func(ctx context.Context) *request.Error {
		r.c.getBatch(ctx, reads, memory)
		for _, read := range reads {
			if e, failed := read.Err.(*request.Error); failed {
				return e
			}
			objects = append(objects, read.Result.Object)
		}
		return nil
	})
	return objects, e
}

// Leads reports whether this node expects to lead the next write of a key.
func (r TxnRegisters) Leads(key ring.Key) bool {
	t, e := r.c.writeTarget(key, WriteOptions{})
	return e == nil && t.self >= 0 && r.c.linearizable.leaderIndex(t) == t.self
}

// HasMajority reports whether a majority of a slot's replicas is available, as far as this node knows.
func (r TxnRegisters) HasMajority(key ring.Key) bool {
	t, e := r.c.writeTarget(key, WriteOptions{})
	return e == nil && r.c.checkQuorumReachable(t, replica.ForDelete) == nil
}

// LockTime returns the current time for register.Lock.Began.
func (r TxnRegisters) LockTime() uint64 { return r.c.linearizable.lockClock.now() }

// LogBusyKey warns that a key with that many waiters has made a request fail. Warnings are rate limited.
func (r TxnRegisters) LogBusyKey(key ring.Key, waiters int) {
	r.c.linearizable.logBusyKey(key, waiters)
}

// Origin returns the name and the region of this node, for receipts.
func (r TxnRegisters) Origin(layout *ring.Layout) (name, region string) {
	return r.c.nodeName(layout), r.c.localRegion(layout)
}

// Go calls f on a goroutine whose stack has already grown, unless the coordinator is closing.
func (r TxnRegisters) Go(f func()) {
	if !r.c.tasks.tryAdd() {
		go f()
		return
	}
	defer r.c.tasks.done()
	r.c.tasks.run(f)
}
