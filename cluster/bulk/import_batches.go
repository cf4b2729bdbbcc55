package bulk

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/bulk/input"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/pacing"
)

// record is a record of the input on its way to the cluster.
type record struct {
	input.Record
	file      string // the name of its source
	at        position
	fault     error // why it is invalid, or nil
	isRepeat  bool  // an earlier record has its key, and counts as the imported one
	unbatched bool  // a batch with this record was rejected, so it is sent alone

	memory *budget.Grant // empty unless the line is too long for a batch
}

// needsOwnRequest reports whether the line cannot be part of a batch.
func (r *record) needsOwnRequest() bool {
	return r.unbatched || r.Size > maxBatchBytes
}

// batchSender collects records into batches, and stores up to ImportOptions.Parallel batches
// concurrently. Only batches that share a key are stored in order. Its methods must be called from one
// goroutine.
type batchSender struct {
	importer  *Import
	requests  *errgroup.Group
	ctx       context.Context // ends when a batch fails, which stops the retries of the others
	hasFailed atomic.Bool     // a batch has failed; ctx also ends on an interrupt

	latest   map[string]batchSlot // with KeepLast, the last record of each key that was added
	keyBytes int                  // approximate size of latest

	// turn guards pending against its timer. It is no mutex, because its holder may wait for requests,
	// and virtual time would then stand still.
	turn    chan struct{}
	pending *batch // not sent yet; nil if there is no record
}

// batch is the records of one request.
type batch struct {
	records []record
	size    int64           // of the records that were added, in bytes
	memory  budget.Grant    // of Import.budget
	timer   *time.Timer     // sends it if the input is slow
	after   []chan struct{} // done of the earlier batches that have one of its keys
	done    chan struct{}   // closed when it is stored or has failed
}

// batchSlot identifies a record without keeping its batch in memory.
type batchSlot struct {
	done  chan struct{} // of the batch
	index int
}

func newBatchSender(ctx context.Context, im *Import) *batchSender {
	requests, ctx := errgroup.WithContext(ctx)
	requests.SetLimit(im.options.Parallel)
	return &batchSender{importer: im, requests: requests, ctx: ctx, latest: map[string]batchSlot{}, turn: make(chan struct{}, 1)}
}

// add puts a record into the pending batch. It blocks while too many requests are in flight, or too much
// memory is in use.
func (b *batchSender) add(rec record) {
	b.turn <- struct{}{}
	defer func() { <-b.turn }()

	// A full batch waits for the next record, so that neighbors with the same key stay together.
	earlier, hasEarlier := b.latest[rec.Key]
	isFull := b.pending != nil && len(b.pending.records) == maxBatchLines && earlier.done != b.pending.done
	if isFull || rec.needsOwnRequest() {
		b.sendPending()
	}
	if b.pending == nil {
		b.pending = &batch{done: make(chan struct{}), memory: b.importer.budget.NewGrant("")}
		b.pending.timer = time.AfterFunc(maxBatchDelay, b.flush)
	}
	pending := b.pending
	if missing := pending.size + rec.Size - pending.memory.Held(); missing > 0 {
		_ = pending.memory.Add(context.Background(), max(missing, minBufferStep)) // fails only if the context ends
	}
	pending.size += rec.Size

	if earlier.done == pending.done {
		replaced := &pending.records[earlier.index]
		replaced.memory.Release()
		rec.isRepeat = replaced.isRepeat
		*replaced = rec
	} else {
		if hasEarlier && !slices.Contains(pending.after, earlier.done) {
			pending.after = append(pending.after, earlier.done)
		}
		if b.importer.options.Duplicates == KeepLast {
			const entryOverhead = 64 // bytes
			b.latest[rec.Key] = batchSlot{pending.done, len(pending.records)}
			b.keyBytes += len(rec.Key) + entryOverhead
		}
		pending.records = append(pending.records, rec)
	}
	if pending.size >= maxBatchBytes {
		b.sendPending()
	}
}

// flush starts to store the pending batch. Any goroutine may call it.
func (b *batchSender) flush() {
	b.turn <- struct{}{}
	defer func() { <-b.turn }()
	b.sendPending()
}

// sendPending is flush for the holder of turn.
func (b *batchSender) sendPending() {
	sent := b.pending
	if sent == nil {
		return
	}
	b.pending = nil
	sent.timer.Stop()
	b.requests.Go(func() error {
		defer func() {
			for i := range sent.records {
				sent.records[i].memory.Release()
			}
			sent.memory.Release()
			close(sent.done)
		}()
		for _, done := range sent.after {
			<-done
		}
		if b.hasFailed.Load() {
			return nil // the round cannot complete, so an attempt would only delay its error
		}
		err := b.importer.storeBatchWithRetries(b.ctx, sent.records)
		if err != nil {
			b.hasFailed.Store(true)
		}
		return err
	})
}

// wait sends the last batch, waits for all requests, and returns the first error. The sender cannot
// be used afterwards.
func (b *batchSender) wait() error {
	b.flush()
	return b.requests.Wait()
}

// storeBatchWithRetries stores a batch, and retries temporary failures on each node in turn. It
// makes at least one attempt, even if ctx has ended. The writes are blind, so a retry replaces
// what an attempt with an unknown outcome has stored. The exception is an attempt that its
// coordinator has not replicated yet: see writeTimeout.
func (im *Import) storeBatchWithRetries(ctx context.Context, records []record) error {
	firstNode := rand.IntN(1 << 20) // spreads the batches over the nodes; Prefer wraps around
	var deadline time.Time
	lastProgress := 0 // the last attempt that has finished a record
	for attempt := 0; attempt == 0 || ctx.Err() == nil; attempt++ {
		before := len(records)
		// A request in flight is not cancelled, so that an interrupted round can still complete.
		var err error
		records, err = im.tryStoreBatch(context.WithoutCancel(ctx), im.engine.Client.Prefer(firstNode+attempt), records)
		if len(records) == 0 {
			return nil
		}
		if isFatal(err) {
			return fmt.Errorf("%s: %w", describeLine(records[0].file, records[0].Line), err)
		}

		im.retries.Add(int64(len(records)))
		// A batch that replaces large values can take many attempts, each of which stores a few lines.
		if attempt == 0 || len(records) < before {
			lastProgress = attempt
			deadline = time.Now().Add(im.options.RetryFor)
		}
		delay := nodeRetry.Delay(attempt-lastProgress, err)
		if time.Now().Add(delay).After(deadline) {
			return RetryTimeoutError{line: describeLine(records[0].file, records[0].Line), retryFor: im.options.RetryFor, lastErr: err}
		}
		_ = pacing.Sleep(ctx, delay) // the loop condition checks ctx
	}
	return ErrInterrupted
}

// tryStoreBatch tries once to store records. It returns those that are neither stored nor failed
// permanently, with the error of one of them.
func (im *Import) tryStoreBatch(ctx context.Context, c *client.Client, records []record) (remaining []record, err error) {
	if err := im.learnClusterTime(ctx, c, records); err != nil {
		return records, err
	}
	records = im.dropExpired(records)
	if len(records) == 0 {
		return nil, nil
	}
	if len(records) > 1 && records[0].unbatched {
		return im.tryStoreIndividually(ctx, c, records)
	}

	results, requestErr := im.sendRecords(ctx, c, records)
	if mayBeApplied(results, requestErr) {
		im.mayHaveWritten.Store(true)
	}

	// If a whole batch is rejected, one of its lines may be the cause. An empty batch tells whether
	// the problem lies elsewhere, such as in the name of the bucket.
	commonErr := requestErr // the error that any line would get
	isRejected := requestErr != nil && !client.IsTemporary(requestErr) && !isFatal(requestErr)
	if isRejected && !records[0].needsOwnRequest() {
		_, commonErr = c.With(im.options.Write).Batch(ctx, im.options.Bucket, nil)
		if commonErr == nil && len(records) > 1 {
			return im.tryStoreIndividually(ctx, c, records)
		}
	}
	if allForbidden(results) {
		commonErr = &client.Error{Problem: results[0].Problem}
	}
	if im.mustAbort(commonErr, records) {
		return records, fatalError{commonErr}
	}
	return im.recordResults(records, results, requestErr)
}

// tryStoreIndividually is like tryStoreBatch, with one request for each record.
func (im *Import) tryStoreIndividually(ctx context.Context, c *client.Client, records []record) (remaining []record, lastErr error) {
	for _, rec := range records {
		rec.unbatched = true
		rest, err := im.tryStoreBatch(ctx, c, []record{rec})
		if isFatal(err) {
			return rest, err
		}
		if err != nil {
			remaining = append(remaining, rest...)
			lastErr = err
		}
	}
	return remaining, lastErr
}

// learnClusterTime gets a response from a node before the first value is dropped as expired, because this
// machine's clock may be ahead. It fails only if no node responds.
func (im *Import) learnClusterTime(ctx context.Context, c *client.Client, records []record) error {
	now := im.engine.now()
	hasExpired := func(rec record) bool { return len(unexpiredVersions(rec.Values, now)) < len(rec.Values) }
	if im.engine.Now != nil || im.knowsTime.Load() || !slices.ContainsFunc(records, hasExpired) {
		return nil
	}
	if _, err := c.With(im.options.Write).Batch(ctx, im.options.Bucket, nil); isNoResponse(err) {
		return err
	}
	im.knowsTime.Store(true)
	return nil
}

// dropExpired removes the expired values from records. It counts and omits records that have none
// left.
func (im *Import) dropExpired(records []record) []record {
	now := im.engine.now()
	var live []record
	for _, rec := range records {
		rec.Values = unexpiredVersions(rec.Values, now)
		if len(rec.Values) == 0 {
			if !rec.isRepeat { // which has been counted as a duplicate
				im.expired.Add(1)
			}
			continue
		}
		live = append(live, rec)
	}
	return live
}

// sendRecords writes records in one request, and returns a result for each unless that request fails.
func (im *Import) sendRecords(ctx context.Context, c *client.Client, records []record) (results []api.Result, err error) {
	if im.dryRun != nil {
		return im.dryRun.results(records), nil
	}
	options := im.options.Write
	bucket := im.options.Bucket
	c = forWrites(c)

	if first := records[0]; first.IsNew && first.TTL == "" && first.needsOwnRequest() {
		options.ContentType = first.Values[0].ContentType
		written, err := c.With(options).Put(ctx, bucket, first.Key, first.Values[0].Data)
		if err != nil {
			return nil, err
		}
		return []api.Result{{Problem: api.Problem{Status: http.StatusOK, Context: written.Context}, Version: written.Version, Expires: written.Expires}}, nil
	}

	writes := make([]api.Operation, len(records))
	for i, rec := range records {
		writes[i].Key = api.Key(rec.Key)
		if rec.IsNew {
			writes[i].TTL = rec.TTL
			writes[i].Value = rec.Values[0]
		} else {
			writes[i].Restore = rec.Values
		}
	}
	return c.With(options).Batch(ctx, bucket, writes)
}

// mayBeApplied reports whether any write of a request may have taken effect.
func mayBeApplied(results []api.Result, requestErr error) bool {
	if requestErr != nil {
		rejection, ok := errors.AsType[*client.Error](requestErr)
		return !ok || rejection.Outcome != api.NotApplied
	}
	return slices.ContainsFunc(results, func(result api.Result) bool { return result.Outcome != api.NotApplied })
}

// allForbidden reports whether a batch has results, and the user lacks the permission for all of
// them.
func allForbidden(results []api.Result) bool {
	isAllowed := func(result api.Result) bool { return result.Status != http.StatusForbidden }
	return len(results) > 0 && !slices.ContainsFunc(results, isAllowed)
}

// mustAbort reports whether an error that all records of a request have received ends the import.
func (im *Import) mustAbort(err error, records []record) bool {
	switch {
	case err == nil:
		return false
	case isForbidden(err):
		// A single denied key is only a failed line if the user has been able to write others.
		return len(records) > 1 || im.stored.Load() == 0
	case isFatal(err):
		return true
	}
	return !client.IsTemporary(err) && !records[0].needsOwnRequest()
}

// recordResults counts the stored and the failed records of one request, and returns the rest as
// tryStoreBatch does.
func (im *Import) recordResults(records []record, results []api.Result, requestErr error) (remaining []record, lastErr error) {
	for i, rec := range records {
		err := operationError(requestErr, results, i)
		switch {
		case err == nil:
			im.recordSuccess(&rec, &results[i])
		case isFatal(err):
			return records[i:], fatalError{err}
		case client.IsTemporary(err):
			remaining = append(remaining, rec)
			lastErr = err
		default:
			im.recordFailure(&rec, err)
		}
	}
	return remaining, lastErr
}

func (im *Import) recordSuccess(rec *record, result *api.Result) {
	if !rec.isRepeat {
		im.stored.Add(1)
	}
	im.storedBytes.Add(int64(dataSize(rec.Values)))
	if im.options.SaveCheckpoint != nil {
		im.mu.Lock()
		defer im.mu.Unlock()
		im.checkpoint.addSample(rec, result)
	}
}
