package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"github.com/rondodb/rondo/api"
)

// Commit executes up to api.MaxTxnOperations operations on distinct keys of linearizable buckets as
// one strictly serializable transaction. If a condition fails, nothing is written,
// IsPreconditionFailed reports true, and Error.Failed lists the operations.
//
// A transaction with writes gets an idempotency key, so it fails over and is applied at most once.
// If a retry finds that it has committed, the result is marked as replayed. Its contexts are valid,
// but the values of gets and of Options.ReturnValue are lost: if any were requested, Commit returns
// the result together with ErrResultExpired.
//
// Options.TTL and Options.ContentType are defaults for operations that do not set them. In a
// session, puts and deletes without a context use the session's. Commit refuses consistency levels
// other than "quorum", and the options Sloppy, FullReceipt, IfAbsent, IfMatch and Context.
func (c *Client) Commit(ctx context.Context, operations []api.TxnOperation) (*api.TxnResult, error) {
	if err := c.options.checkTxn("Commit"); err != nil {
		return nil, err
	}
	r := c.newTxnRequest(operations)
	send := c.doIdempotent
	if r.ReadOnly {
		send = c.Do
	}
	result := &api.TxnResult{}
	if err := send(ctx, r, result); err != nil {
		return nil, err
	}

	if result.Replayed {
		result.Results = replayedResults(operations, result.Revision)
	}
	if len(result.Results) != len(operations) {
		return nil, fmt.Errorf("response from %s: %d results for %d operations", result.From, len(result.Results), len(operations))
	}
	wantsValues := c.options.ReturnValue
	for i, o := range operations {
		wantsValues = wantsValues || o.Action == api.TxnGet
		path := pathOf(o.Bucket, string(o.Key))
		switch state := result.Results[i]; {
		case o.Action == api.TxnPatch:
			c.session.rememberPatch(path, o.Context, state.Context, state.Values)
		case state.Context != "":
			c.session.remember(path, state.Context)
		}
	}
	if result.Replayed && wantsValues {
		return result, ErrResultExpired
	}
	return result, nil
}

// newTxnRequest returns the request for a transaction, with the defaults of the options and the session.
func (c *Client) newTxnRequest(operations []api.TxnOperation) Request {
	r := Request{
		Method:   http.MethodPost,
		Path:     api.TxnPath,
		Timed:    true,
		Query:    url.Values{},
		Header:   http.Header{},
		ReadOnly: true,
		txn:      slices.Clone(operations),
	}
	for i := range r.txn {
		o := &r.txn[i]
		if !o.Action.IsWrite() {
			continue
		}
		r.ReadOnly = false
		if o.Action != api.TxnPatch {
			o.Context = cmp.Or(o.Context, c.session.context(pathOf(o.Bucket, string(o.Key)), http.MethodPut))
		}
		if o.Action == api.TxnPut {
			o.Value.ContentType = cmp.Or(o.Value.ContentType, c.options.ContentType)
		}
		if o.Action != api.TxnDelete {
			o.TTL = cmp.Or(o.TTL, encodeTTL(c.options.TTL))
		}
	}
	if c.options.ReturnValue {
		r.Query.Set("return", "value")
	}
	r.Body = api.AppendTxn(nil, r.txn)
	return r
}

// replayedResults returns what follows from a transaction having committed with a revision, so that
// callers need no special case for a rare failover. The result of a get stays empty.
func replayedResults(operations []api.TxnOperation, revision string) []api.TxnOperationResult {
	results := make([]api.TxnOperationResult, len(operations))
	for i, o := range operations {
		switch o.Action {
		case api.TxnPut, api.TxnPatch:
			results[i].Context = revision
		case api.TxnDelete:
			results[i].Context = NoContext
		case api.TxnCheck, api.TxnGet:
			if o.Context != Exists { // which says nothing about the revision
				results[i].Context = o.Context
			}
		}
	}
	return results
}

// Transact performs a read-modify-write of several keys in linearizable buckets. It reads the keys
// in one transaction, so f always sees a consistent state. It then commits f's writes, on the
// condition that none of the keys has changed. After a conflict, it reads the keys and calls f again
// until the time limit, so f must have no other side effects. If f returns an error, nothing is
// written, and Transact returns that error.
//
// After an error with the outcome api.Unknown, all of the writes or none may have been applied.
// Transact never calls f again in that case, because its change could be applied twice.
//
// Options apply as in Commit, except that ReturnValue is refused.
func (c *Client) Transact(ctx context.Context, keys []api.BucketKey, f func(*Txn) error) error {
	if err := c.options.checkTransact(); err != nil {
		return err
	}
	c = c.beginCall(ctx)
	for try := 1; ; try++ {
		txn, err := c.beginTxn(ctx, keys)
		if err != nil {
			return err
		}
		err = f(txn)
		if err != nil || txn.err != nil {
			return cmp.Or(txn.err, err) // a misuse is the likely cause of f's error
		}
		if !txn.hasWrites {
			return nil // the read was a transaction itself
		}

		_, err = c.Commit(ctx, txn.operations)
		e, ok := errors.AsType[*Error](err)
		if !ok || !txn.isConflict(e) || !waitToRetry(ctx, c.call.deadline, try, e) {
			return err
		}
	}
}

// beginTxn reads the keys. Like Update, it retries a few times after temporary errors.
func (c *Client) beginTxn(ctx context.Context, keys []api.BucketKey) (*Txn, error) {
	txn := &Txn{positions: map[api.BucketKey]int{}}
	for _, key := range keys {
		txn.operation(key).Action = api.TxnGet
	}
	if len(keys) == 0 {
		return txn, nil
	}

	for try := 1; ; try++ {
		result, err := c.Commit(ctx, txn.operations)
		if err == nil {
			txn.setReads(result.Results)
			return txn, nil
		}
		e, ok := errors.AsType[*Error](err)
		if !ok {
			return nil, err
		}
		e.Outcome = api.NotApplied // to the caller, this is a failed write
		if !IsTemporary(err) || try == maxTries || !waitToRetry(ctx, c.call.deadline, try, e) {
			return nil, err
		}
	}
}

// Txn holds what Client.Transact has read, and buffers writes. It is valid only during the call of
// the function that received it, and is not safe for concurrent use.
//
// Get reads only the keys that were passed to Transact. Any key can be written, but only once, and
// cannot be read afterwards. If these rules are broken, Transact fails and writes nothing.
type Txn struct {
	operations []api.TxnOperation       // the keys that were read come first
	positions  map[api.BucketKey]int    // in operations
	reads      []api.TxnOperationResult // by position
	hasWrites  bool
	err        error // the first misuse
}

// Get returns the value of a key, and whether the key exists.
func (t *Txn) Get(bucket, key string) (api.Value, bool) {
	position, isKnown := t.positions[api.BucketKey{Bucket: bucket, Key: api.Key(key)}]
	switch {
	case !isKnown:
		t.fail(bucket, key, "was not read: add it to the keys of Transact")
	case t.operations[position].Action.IsWrite():
		t.fail(bucket, key, "is read after it was written: call Get first")
	case len(t.reads[position].Values) > 0:
		return t.reads[position].Values[0], true
	}
	return api.Value{}, false
}

// Put buffers a write of a copy of value.
func (t *Txn) Put(bucket, key string, value []byte) { t.write(api.TxnPut, bucket, key, value) }

// Patch buffers a change to fields of a JSON object, in the format of Client.Patch.
func (t *Txn) Patch(bucket, key string, patch []byte) { t.write(api.TxnPatch, bucket, key, patch) }

// Delete buffers a delete. Deleting a key that does not exist is not an error.
func (t *Txn) Delete(bucket, key string) { t.write(api.TxnDelete, bucket, key, nil) }

func (t *Txn) write(action api.TxnAction, bucket, key string, data []byte) {
	o := t.operation(api.BucketKey{Bucket: bucket, Key: api.Key(key)})
	if o.Action.IsWrite() {
		// If the last write won, a transfer from an account to itself would create money.
		t.fail(bucket, key, "is written twice: combine the changes in one write")
		return
	}
	o.Action = action
	o.Value.Data = slices.Clone(data)
	t.hasWrites = true
}

// operation returns the operation on a key, and adds one if there is none.
func (t *Txn) operation(key api.BucketKey) *api.TxnOperation {
	if _, exists := t.positions[key]; !exists {
		t.positions[key] = len(t.operations)
		t.operations = append(t.operations, api.TxnOperation{Bucket: key.Bucket, Key: key.Key})
	}
	return &t.operations[t.positions[key]]
}

// setReads stores the results of the gets, and turns each get into a check that its key is unchanged.
func (t *Txn) setReads(results []api.TxnOperationResult) {
	t.reads = results
	for i, result := range results {
		t.operations[i].Action = api.TxnCheck
		t.operations[i].Context = result.Context
	}
}

// isConflict reports whether the commit was certainly not applied, because a key has changed since
// it was read. A session's condition on another key would only fail again.
func (t *Txn) isConflict(e *Error) bool {
	return e.Outcome == api.NotApplied && slices.ContainsFunc(e.Failed, func(failed api.FailedOperation) bool {
		return failed.Code == api.CodePreconditionFailed && failed.Index < len(t.reads)
	})
}

func (t *Txn) fail(bucket, key, reason string) {
	if t.err == nil {
		t.err = invalidArgument(fmt.Sprintf("key %q in bucket %s %s", key, bucket, reason))
	}
}
