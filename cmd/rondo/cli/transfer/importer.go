package transfer

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/pacing"
)

// Limits of an import.
const (
	checkpointInterval     = time.Second      // length of a round with --resume
	roundWithoutCheckpoint = 10 * time.Second // otherwise; each round ends by waiting for all requests
	maxBatchDelay          = time.Second      // after this time, a partial batch of a slow input is sent
	maxBufferedBytes       = 128 << 20        // of all lines in memory; one longer line may be added
	maxBatchLines          = 500              // lines in one request
	maxBatchBytes          = 1 << 20          // approximate size of a request; longer lines get their own
	maxRecordedFailures    = 100              // failed lines that the checkpoint records individually
)

// importer is one run of "rondo import". It works in rounds: it reads and sends lines for a while,
// waits until all of them are stored, and then advances the checkpoint.
type importer struct {
	// The flags.
	options        *client.Options // consistency levels
	parallel       int             // maximum number of concurrent requests
	retryFor       time.Duration
	checkpointPath string // --resume; "" = do not save the checkpoint

	client    *client.Client
	keyOf     keyFunc        // nil without --key-field
	file      *os.File       // the input, or nil for standard input
	inputSize int64          // in bytes; 0 = unknown
	budget    *budget.Budget // limits the memory of lines that are not stored yet

	// Counters for the progress line and the summary.
	readOffset  atomic.Int64 // position in the uncompressed input
	stored      atomic.Int64 // lines that were acknowledged
	storedBytes atomic.Int64 // size of their values
	blank       atomic.Int64 // empty lines
	expired     atomic.Int64 // lines whose values have all expired
	retries     atomic.Int64 // lines that were sent again, once per attempt

	sample atomic.Pointer[clusterProbeKey] // the first key that this run stored

	mu         sync.Mutex // guards checkpoint.Failed and checkpoint.Failures during a round
	checkpoint checkpoint
}

// retryTimeoutError ends an import because a line could not be stored within --retry-for.
type retryTimeoutError struct {
	line     int64
	retryFor time.Duration
	lastErr  error
}

func (e retryTimeoutError) Error() string {
	return fmt.Sprintf("line %d was not acknowledged for %v; last error: %v", e.line, e.retryFor, e.lastErr)
}

func (e retryTimeoutError) Unwrap() error { return e.lastErr }

// run stores all lines, and saves the checkpoint after each round. It fails if a line cannot be
// stored within retryFor, if reading or saving fails, or with shell.ErrInterrupted if ctx ends.
func (im *importer) run(ctx context.Context, lines *lineReader) error {
	if im.checkpoint.KeyField != "" {
		keyOf, err := im.chooseKeyFunc(ctx)
		if err != nil {
			return err
		}
		im.keyOf = keyOf
	}
	for {
		readErr, err := im.importRound(ctx, lines)
		if err != nil {
			return err // the checkpoint is unchanged, so the next run repeats this round
		}
		if err := im.advanceCheckpoint(lines); err != nil {
			return fmt.Errorf("write checkpoint: %w", err)
		}

		switch {
		case readErr == io.EOF:
			return nil
		case ctx.Err() != nil:
			return shell.ErrInterrupted
		case errors.Is(readErr, io.ErrUnexpectedEOF):
			return errors.New("the compressed input is truncated: get the complete file, and import it again")
		case readErr != nil:
			return fmt.Errorf("read input after line %d: %w", lines.line, readErr)
		}
	}
}

// advanceCheckpoint records that all lines read so far are done and, with --resume, saves that.
func (im *importer) advanceCheckpoint(lines *lineReader) error {
	im.checkpoint.Offset = lines.offset
	im.checkpoint.Line = lines.line
	if im.checkpointPath == "" {
		return nil
	}
	im.checkpoint.Sample = cmp.Or(im.checkpoint.Sample, im.sample.Load())
	return im.checkpoint.save(im.checkpointPath, im.file)
}

// importRound reads lines for a while, and returns when all of them are stored or have failed
// permanently. readErr is io.EOF or a read error if the input has ended. If err is not nil, some
// lines that were read are not stored.
func (im *importer) importRound(ctx context.Context, lines *lineReader) (readErr, err error) {
	duration := roundWithoutCheckpoint
	if im.checkpointPath != "" {
		duration = checkpointInterval
	}
	began := time.Now()
	sender := newBatchSender(ctx, im)

	for time.Since(began) < duration && sender.ctx.Err() == nil {
		line, err := lines.readLine()
		if err != nil && !errors.Is(err, errLongLine) {
			return err, sender.wait()
		}
		im.readOffset.Store(lines.offset)
		if err != nil {
			im.recordFailure(lines.line, "", err)
			continue
		}
		if len(bytes.TrimSpace(line)) == 0 {
			im.blank.Add(1)
			continue
		}
		rec, err := parseRecord(line, im.keyOf)
		if err != nil {
			im.recordFailure(lines.line, "", err)
			continue
		}
		rec.line = lines.line

		// Lines with the same key must be stored in order, so finish the earlier one first.
		if sender.keys[rec.key] {
			if err := sender.wait(); err != nil {
				return nil, err
			}
			sender = newBatchSender(ctx, im)
		}
		sender.add(rec)
	}
	return nil, sender.wait()
}

// batchSender collects records into batches, and stores up to importer.parallel batches
// concurrently, in no particular order. Its methods must be called from one goroutine.
type batchSender struct {
	importer *importer
	requests *errgroup.Group
	ctx      context.Context // ends when a batch fails, which stops the retries of the others
	keys     map[string]bool // of all records that were added

	batch     []record  // not sent yet
	batchSize int64     // memory that batch has acquired from the budget
	lastFlush time.Time // for maxBatchDelay
}

func newBatchSender(ctx context.Context, im *importer) *batchSender {
	requests, ctx := errgroup.WithContext(ctx)
	requests.SetLimit(im.parallel)
	return &batchSender{importer: im, requests: requests, ctx: ctx, keys: map[string]bool{}, lastFlush: time.Now()}
}

// add appends a record to the current batch, and sends that if it is full. It blocks while too many
// requests are in flight, or too much memory is in use.
func (b *batchSender) add(rec record) {
	if rec.needsOwnRequest() {
		b.flush()
	}
	b.keys[rec.key] = true
	b.importer.budget.Acquire(rec.size, 0)
	b.batch = append(b.batch, rec)
	b.batchSize += rec.size

	isFull := len(b.batch) == maxBatchLines || b.batchSize >= maxBatchBytes
	if isFull || rec.needsOwnRequest() || time.Since(b.lastFlush) > maxBatchDelay {
		b.flush()
	}
}

// flush starts to store the current batch, unless that is empty.
func (b *batchSender) flush() {
	b.lastFlush = time.Now()
	if len(b.batch) == 0 {
		return
	}
	records := b.batch
	size := b.batchSize
	b.batch = nil
	b.batchSize = 0
	b.requests.Go(func() error {
		defer b.importer.budget.Release(size)
		return b.importer.storeBatchWithRetries(b.ctx, records)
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
// whatever an attempt with an unknown outcome has left.
func (im *importer) storeBatchWithRetries(ctx context.Context, records []record) error {
	firstNode := rand.IntN(1 << 20) // spreads the batches over the nodes; Prefer wraps around
	var deadline time.Time
	for attempt := 0; attempt == 0 || ctx.Err() == nil; attempt++ {
		// A request in flight is not cancelled, so that an interrupted round can still complete.
		var err error
		records, err = im.tryStoreBatch(context.WithoutCancel(ctx), im.client.Prefer(firstNode+attempt), records)
		if len(records) == 0 {
			return nil
		}
		if isFatal(err) {
			return fmt.Errorf("line %d: %w", records[0].line, err)
		}

		im.retries.Add(int64(len(records)))
		delay := nodeRetry.Delay(attempt, err)
		if deadline.IsZero() {
			deadline = time.Now().Add(im.retryFor)
		}
		if time.Now().Add(delay).After(deadline) {
			return retryTimeoutError{line: records[0].line, retryFor: im.retryFor, lastErr: err}
		}
		_ = pacing.Sleep(ctx, delay) // the loop condition checks ctx
	}
	return shell.ErrInterrupted
}

// tryStoreBatch tries once to store records. It returns those that are neither stored nor failed
// permanently, with the error of one of them.
func (im *importer) tryStoreBatch(ctx context.Context, c *client.Client, records []record) (remaining []record, err error) {
	records = im.dropExpired(records)
	if len(records) == 0 {
		return nil, nil
	}
	if len(records) > 1 && records[0].unbatched {
		return im.tryStoreIndividually(ctx, c, records)
	}

	results, requestErr := im.sendRecords(ctx, c, records)

	// If a whole batch is rejected, one of its lines may be the cause. An empty batch tells whether
	// the problem lies elsewhere, such as in the name of the bucket.
	commonErr := requestErr // the error that any line would get
	isRejected := requestErr != nil && !client.IsTemporary(requestErr) && !isFatal(requestErr)
	if isRejected && !records[0].needsOwnRequest() {
		_, commonErr = c.With(*im.options).Batch(ctx, im.checkpoint.Bucket, nil)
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
func (im *importer) tryStoreIndividually(ctx context.Context, c *client.Client, records []record) (remaining []record, lastErr error) {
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

// dropExpired removes the expired values from records. It counts and omits records that have none
// left.
func (im *importer) dropExpired(records []record) []record {
	now := time.Now()
	var live []record
	for _, rec := range records {
		rec.values = unexpiredVersions(rec.values, now)
		if len(rec.values) == 0 {
			im.expired.Add(1)
			continue
		}
		live = append(live, rec)
	}
	return live
}

// sendRecords writes records in one request, and returns a result for each unless that request fails.
func (im *importer) sendRecords(ctx context.Context, c *client.Client, records []record) (results []api.Result, err error) {
	options := *im.options
	bucket := im.checkpoint.Bucket

	// With a key field, the lines are new values, to which the bucket's TTL applies. Otherwise they
	// are exported versions, which are restored with their own expiry times.
	areNewValues := im.checkpoint.KeyField != ""
	if first := records[0]; areNewValues && first.needsOwnRequest() {
		options.ContentType = first.values[0].ContentType
		written, err := c.With(options).Put(ctx, bucket, first.key, first.values[0].Data)
		if err != nil {
			return nil, err
		}
		return []api.Result{{Problem: api.Problem{Status: http.StatusOK, Context: written.Context}, Expires: written.Expires}}, nil
	}

	writes := make([]api.Operation, len(records))
	for i, rec := range records {
		writes[i].Key = api.Key(rec.key)
		if areNewValues {
			writes[i].Value = rec.values[0]
		} else {
			writes[i].Restore = rec.values
		}
	}
	return c.With(options).Batch(ctx, bucket, writes)
}

// allForbidden reports whether a batch has results, and the user lacks the permission for all of
// them.
func allForbidden(results []api.Result) bool {
	isAllowed := func(result api.Result) bool { return result.Status != http.StatusForbidden }
	return len(results) > 0 && !slices.ContainsFunc(results, isAllowed)
}

// mustAbort reports whether an error that all records of a request have received ends the import.
func (im *importer) mustAbort(err error, records []record) bool {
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
// attempt does.
func (im *importer) recordResults(records []record, results []api.Result, requestErr error) (remaining []record, lastErr error) {
	for i, rec := range records {
		err := operationError(requestErr, results, i)
		switch {
		case err == nil:
			im.stored.Add(1)
			im.storedBytes.Add(int64(dataSize(rec.values)))
			im.sample.CompareAndSwap(nil, &clusterProbeKey{Key: api.Key(rec.key), Context: results[i].Context, Expires: results[i].Expires})
		case isFatal(err):
			return records[i:], fatalError{err}
		case client.IsTemporary(err):
			remaining = append(remaining, rec)
			lastErr = err
		default:
			im.recordFailure(rec.line, rec.key, err)
		}
	}
	return remaining, lastErr
}

// recordFailure records a line that can never be stored. key is empty if it is unknown.
func (im *importer) recordFailure(line int64, key string, err error) {
	if key != "" {
		key = shell.Quote(key)
	}
	im.mu.Lock()
	defer im.mu.Unlock()
	im.checkpoint.Failed++
	if len(im.checkpoint.Failures) < maxRecordedFailures {
		im.checkpoint.Failures = append(im.checkpoint.Failures, failedLine{Line: line, Key: key, Error: err.Error()})
	}
}

// failedLines returns the number of failed lines, including those of earlier runs.
func (im *importer) failedLines() int64 {
	im.mu.Lock()
	defer im.mu.Unlock()
	return im.checkpoint.Failed
}
