package txn

import (
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/version"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// evaluate computes the result and the writes from the registers of all keys. Everything that can reject a
// write must be checked here, because a release cannot be refused.
func (t *transaction) evaluate(objects []vclock.Object) (Result, []keyWrite, *request.Error) {
	now := version.Nanos(t.m.config.Now())
	if t.hasIdempotencyKey() {
		revision, err := register.FindRequest(objects[t.anchor], t.request.ID, now)
		if err != nil {
			return Result{}, nil, version.RegisterError(err)
		}
		if revision != 0 {
			return Result{Revision: revision, Replayed: true}, nil, nil
		}
	}

	result := Result{Operations: make([]OperationResult, len(objects))}
	versions := make([]*vclock.Sibling, len(objects)) // nil for the keys that stay unchanged
	var highest uint64                                // of the revisions that are replaced
	for i, object := range objects {
		op := &result.Operations[i]
		op.Object = visibleRegister(object.Siblings[0])
		versions[i], op.Err = t.evaluateOperation(i, op.Object)
		result.Rejected = result.Rejected || op.Err != nil
		if versions[i] != nil {
			highest = max(highest, object.MaxTime())
		}
	}
	if result.Rejected {
		clear(versions) // they are not written, so their size must not hide the rejection
	}
	if e := t.checkSize(t.valueBytes(objects, versions)); e != nil {
		return Result{}, nil, e
	}
	if !slices.ContainsFunc(versions, func(v *vclock.Sibling) bool { return v != nil }) {
		return result, nil, nil
	}

	result.Revision = register.TxnRevision(highest, now, t.request.ID)
	if e := t.checkWritable(result.Revision, versions); e != nil {
		return Result{}, nil, e
	}
	var writes []keyWrite
	for i, next := range versions {
		if next == nil {
			continue
		}
		next.Time = result.Revision
		if t.request.Operations[i].isToken() {
			// Another key may have a revision from a wrong clock, which would delay the token's collection.
			next.Time = register.TxnRevision(objects[i].MaxTime(), now, t.request.ID)
		}
		write := keyWrite{key: t.keys[i], TxnWrite: register.TxnWrite{Version: *next}}
		if i == t.anchor {
			write.ID = t.request.ID
		}
		writes = append(writes, write)
		result.Operations[i].Object = visibleRegister(*next)
	}
	return result, writes, nil
}

func (t *transaction) hasIdempotencyKey() bool {
	return t.anchor >= 0 && t.request.ID != register.ID{}
}

// visibleRegister returns a register that has a version without its internal state.
func visibleRegister(v vclock.Sibling) vclock.Object {
	v.Dot = vclock.Dot{Actor: vclock.Register, Counter: max(v.Dot.Counter, 1)}
	v.Metadata = nil
	v.Lock = nil
	return register.Canonical(vclock.Object{Siblings: []vclock.Sibling{v}})
}

// evaluateOperation returns the version that an operation writes, without a revision, or nil.
func (t *transaction) evaluateOperation(i int, current vclock.Object) (*vclock.Sibling, error) {
	op := t.request.Operations[i]
	if op.Evaluate == nil {
		return nil, nil
	}
	value, err := op.Evaluate(current)
	if value == nil || err != nil {
		return nil, err
	}
	if !op.Writes || value.Restore != nil {
		return nil, request.Reject(api.CodeInternal, "the operation has produced a write that it may not make")
	}
	if e := value.Check(); e != nil {
		return nil, e
	}

	config := &t.m.config
	ttl := value.EffectiveTTL(config.Buckets.Get(t.keys[i].Bucket))
	write := version.Write{Now: config.Now, MaxValue: config.MaxValue, Value: *value, TTL: ttl}
	var old *vclock.Sibling
	if current.CountValues() > 0 {
		old = &current.Siblings[0]
	}
	next, err := write.RegisterValue(old)
	if err != nil {
		return nil, err
	}
	return &next, nil
}

// valueBytes returns the sizes that api.MaxTxnReadBytes and api.MaxTxnWriteBytes limit.
func (t *transaction) valueBytes(objects []vclock.Object, versions []*vclock.Sibling) (read, written int) {
	for i, op := range t.request.Operations {
		read += len(objects[i].Siblings[0].Value)
		if versions[i] != nil && !op.isToken() {
			written += len(versions[i].Value)
		}
	}
	return read, written
}

// checkSize checks the bytes of the values read and written, and charges them to the request's memory.
func (t *transaction) checkSize(read, written int) *request.Error {
	if read > api.MaxTxnReadBytes {
		return readLimitError()
	}
	if written > api.MaxTxnWriteBytes {
		return request.Reject(api.CodeTooLarge, "the transaction would write %d bytes, and the limit is %d MiB: split it, or use smaller values", written, api.MaxTxnWriteBytes>>20)
	}
	// The encoded commit holds a second copy of the new values.
	if !t.request.Memory.TryGrow(t.baseMemory + int64(read+2*written)) {
		return request.OverloadedError(request.TooManyBytes)
	}
	return nil
}

func readLimitError() *request.Error {
	return request.Reject(api.CodeTooLarge, "the keys of the transaction hold more than %d MiB: split it, or use smaller values", api.MaxTxnReadBytes>>20)
}

// checkWritable is the last check before a commit with writes.
func (t *transaction) checkWritable(revision uint64, versions []*vclock.Sibling) *request.Error {
	// This follows the last lock, so a backup in read-only mode meets all locks of a transaction that commits.
	if reason := t.m.config.ReadOnlyReason(); reason != "" {
		return request.Reject(api.CodeReadOnly, "%s", reason)
	}
	if revision > request.MaxTimestamp {
		return request.Reject(api.CodeQuorumUnavailable, "this node cannot timestamp the transaction, because its clock is beyond the year 2250: use another node")
	}
	if t.hasIdempotencyKey() && versions[t.anchor] == nil {
		return request.Reject(api.CodeInternal, "operation %d writes nothing, so the idempotency key cannot be recorded", t.anchor)
	}
	return nil
}
