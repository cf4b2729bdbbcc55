package quorum

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/version"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/past"
	"github.com/rondodb/rondo/storage/vclock"
)

// A read of the past is an ordinary quorum read of a view, without read repair. Package past has the rules.

// historyOf returns the history of a bucket, or an error if it keeps none.
func (c *Coordinator) historyOf(ctx context.Context, bucket string) (ring.History, *request.Error) {
	if e := c.config.Buckets.AwaitReadable(ctx, bucket); e != nil {
		return ring.History{}, e
	}
	history, _ := c.config.Buckets.KeptHistory(bucket)
	if history.Source != bucket {
		return ring.History{}, outsideHistoryError(`bucket %[1]s keeps no history: it begins with PATCH /v1/buckets/%[1]s {"keep_history":"168h"} (rondo buckets set); for earlier states, restore a backup`, ring.BucketName(bucket))
	}
	return history, nil
}

// historyAt is historyOf, but also fails unless the history has a time.
func (c *Coordinator) historyAt(ctx context.Context, bucket string, at uint64) (ring.History, *request.Error) {
	history, e := c.historyOf(ctx, bucket)
	now := c.config.Now()
	switch {
	case e != nil:
		return history, e
	case at < history.WindowStart(now):
		return history, outsideHistoryError("%s is before the history of bucket %s, which begins at %s: use a later time, or restore a backup", formatTime(at), ring.BucketName(bucket), formatTime(history.WindowStart(now)))
	case at > version.Nanos(now)+replicaClockTolerance:
		return history, outsideHistoryError("%s is in the future, because it is now %s: check the time zone", formatTime(at), formatTime(version.Nanos(now)))
	}
	return history, nil
}

func outsideHistoryError(format string, args ...any) *request.Error {
	e := request.Reject(api.CodeInvalidArgument, format, args...)
	e.Reason = api.ReasonOutsideHistory
	return e
}

func formatTime(nanos uint64) string {
	return time.Unix(0, int64(nanos)).UTC().Format(time.RFC3339Nano)
}

// awaitPast is historyAt, but then waits until the time has passed. Where transactions run, it must have passed on
// every node. Otherwise one could lock a key that has been read, and still commit with an earlier revision.
func (c *Coordinator) awaitPast(ctx context.Context, bucket string, at uint64) (ring.History, *request.Error) {
	history, e := c.historyAt(ctx, bucket, at)
	if e != nil {
		return history, e
	}
	if c.config.Buckets.Get(bucket).Linearizable && c.config.Buckets.UsesTransactions() {
		at += replicaClockTolerance
	}
	wait := time.Unix(0, int64(at)).Sub(c.config.Now())
	if wait > 0 && pacing.Sleep(ctx, wait) != nil {
		return history, &request.Error{Code: api.CodeQuorumTimeout, Detail: "the timeout ended before the time in at had passed on all nodes: try again, or use an earlier time", Err: ctx.Err()}
	}
	return history, nil
}

// AwaitPast returns nil once a bucket can be read with ReadOptions.At. Reads check that too, but each fails by itself.
func (c *Coordinator) AwaitPast(ctx context.Context, bucket string, at uint64) error {
	if _, e := c.awaitPast(ctx, bucket, at); e != nil {
		return e
	}
	return nil
}

// getAt is Get with ReadOptions.At.
func (c *Coordinator) getAt(ctx context.Context, key ring.Key, options ReadOptions) (ReadResult, *request.Error) {
	read := &Read{Key: key, Options: options}
	c.readAllAt(ctx, []*Read{read}, newResponseLimit(options.Memory, api.MaxBatchBytes))
	e, _ := errors.AsType[*request.Error](read.Err)
	return read.Result, e
}

// readAllAt is readAll for keys of one bucket with the same ReadOptions.At.
func (c *Coordinator) readAllAt(ctx context.Context, reads []*Read, limit *responseLimit) {
	bucket := reads[0].Key.Bucket
	at := reads[0].Options.At
	failAll := func(e *request.Error) {
		for _, r := range reads {
			r.Result = ReadResult{}
			r.Err = new(*e)
		}
	}
	history, e := c.awaitPast(ctx, bucket, at)
	if e != nil {
		failAll(e)
		return
	}

	keys := c.newPastKeys(ctx, history, reads, limit.memory)
	if len(keys) == 0 {
		return
	}
	view := past.View{History: history.Bucket, At: at, Count: keys[0].CountForState()}
	viewID := view.BucketID()
	firstReads := make([]*Read, len(keys))
	for i, key := range keys {
		firstReads[i] = &Read{Key: ring.NewKey(viewID, key.read.Key.Name), Options: key.options, size: key.read.size}
	}
	c.readAll(ctx, firstReads, limit)

	var resolving errgroup.Group
	resolving.SetLimit(maxSingleReads)
	for i, key := range keys {
		key.read.Err = firstReads[i].Err
		key.read.Result = firstReads[i].Result
		key.firstView = view
		switch {
		case key.read.Err != nil:
		case key.IsRegister: // it may need further reads
			resolving.Go(func() error {
				key.resolve(ctx, limit)
				return nil
			})
		default:
			key.resolve(ctx, limit)
		}
	}
	_ = resolving.Wait() // errors are reported per read

	// Entries may have been trimmed while they were read.
	if _, e := c.historyAt(ctx, bucket, at); e != nil {
		failAll(e)
	}
}

// pastKey reads the past of one key.
type pastKey struct {
	past.Reader
	c       *Coordinator
	history ring.History
	read    *Read       // its Result is that of the last read of a view
	options ReadOptions // for reads of views

	// firstView, unless zero, is the view that has been read already.
	firstView past.View
}

// newPastKeys prepares reads of one bucket. In a linearizable bucket, it reads the keys, which completes the writes
// and transactions that may have been acknowledged. It leaves out the reads that fail.
func (c *Coordinator) newPastKeys(ctx context.Context, history ring.History, reads []*Read, memory *budget.Grant) (keys []*pastKey) {
	reader := past.Reader{Since: history.WindowStart(c.config.Now()), IsRegister: c.config.Buckets.Get(history.Source).Linearizable}
	currents := make([]*Read, len(reads))
	for i, r := range reads {
		currents[i] = &Read{Key: r.Key, Options: ReadOptions{R: r.Options.R, Sloppy: No, FullReceipt: r.Options.FullReceipt}}
	}
	if reader.IsRegister {
		values := memory.NewSibling()
		defer values.Release()
		c.readAll(ctx, currents, newResponseLimit(&values, api.MaxBatchBytes))
	}

	for i, current := range currents {
		reads[i].Err = current.Err
		if current.Err != nil {
			continue
		}
		reader.Revision = current.Result.Object.MaxTime()
		keys = append(keys, &pastKey{Reader: reader, c: c, history: history, read: reads[i], options: current.Options})
	}
	return keys
}

// fetchInto sets Reader.Fetch. The objects are charged to memory.
func (k *pastKey) fetchInto(ctx context.Context, memory *budget.Grant) {
	k.Fetch = func(at uint64, count int) (vclock.Object, error) {
		view := past.View{History: k.history.Bucket, At: at, Count: count}
		if view == k.firstView {
			return k.read.Result.Object, nil
		}
		options := k.options
		options.Memory = memory
		result, e := k.c.get(ctx, ring.NewKey(view.BucketID(), k.read.Key.Name), options)
		if e != nil {
			return vclock.Object{}, e
		}
		k.read.Result = result
		k.firstView = past.View{}
		return result.Object, nil
	}
}

// resolve replaces the result of the first read by the state of the key.
func (k *pastKey) resolve(ctx context.Context, limit *responseLimit) {
	memory := limit.memory.NewSibling()
	defer limit.adopt(&memory)
	k.fetchInto(ctx, &memory)

	state, err := k.StateAt(k.read.Options.At)
	if err == nil {
		state, err = k.visible(ctx, state)
	}
	k.read.Result.Object = state
	if err != nil {
		k.read.Err = historyError(err)
	}
}

// visible returns a state as readers see it. What has expired by now is hidden, as in the present.
func (k *pastKey) visible(ctx context.Context, state vclock.Object) (vclock.Object, error) {
	settings := k.c.config.Buckets.Get(k.history.Source)
	result := k.read.Result
	result.Object = version.ResolveSiblings(settings.Type(), state)
	if e := k.c.checkExpiry(ctx, &result); e != nil {
		return vclock.Object{}, e
	}
	if version.IsExpiredRegister(state, k.c.config.Now()) {
		return past.WithoutValues(state), nil
	}
	return k.c.VisibleObject(result.Object), nil
}

// historyError returns an error of a past.Reader as one of the coordinator.
func historyError(err error) *request.Error {
	if e, ok := errors.AsType[*request.Error](err); ok {
		return e
	}
	return &request.Error{Code: api.CodeInternal, Detail: "the history of the key cannot be decoded", Err: err}
}
