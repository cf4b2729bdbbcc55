package bulk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/humanize"
)

// maxRounds is how many times keyWriter tries a key that other clients keep changing.
const maxRounds = 20

// keyWriter writes given versions of keys into a bucket, for restore, copy and undo. A key without a
// value gets them. A key with different values is skipped, unless overwrite or reverts is set.
//
// It reads each key first and writes it atomically, with the context of that read, so a run can be
// repeated after any interruption. Without overwrite, that write loses against newer ones that the read has not
// seen: see api.Operation.IfMissing. It is safe for concurrent use.
type keyWriter struct {
	client   *client.Client // reads and writes at weakestLevelSeeingAllWrites(settings)
	reader   *targetReader  // writers that run concurrently should share it
	bucket   string
	settings api.Bucket // of that bucket
	savedAt  time.Time  // see api.Operation.SavedAt; zero for a copy
	stats    *writeStats
	terms    Terms
	now      func() time.Time
	warnf    func(format string, args ...any)

	overwrite      bool // replace keys that have different values
	reverts        bool // replace them unless they change meanwhile, and delete the keys that are given no versions
	dryRun         bool // count the keys that would be written, but write nothing
	ignoreReadOnly bool // write in read-only mode too
	noExpiry       bool // write all versions, without their expiry times

	changed  Interval          // unless it is zero, only keys whose last change is in it are written
	onDryRun func(name string) // see RestoreOptions.OnDryRun; may be nil
	onSpared func(name string) // likewise, for each spared key

	sawExpired atomic.Bool // whether a key was left out because it has expired
}

// newKeyWriter returns a writer for a bucket with the given settings, which counts keys in stats.
func (e Engine) newKeyWriter(bucket string, settings api.Bucket, stats *writeStats) *keyWriter {
	// At a weaker level, a read could miss a value, and the key would be mistaken for missing. Writes
	// need the same level, or local reads in another region could still return an overwritten value.
	// Fallback replicas lack most keys, so they must not count, whatever the bucket's setting. Nor does
	// its dw apply: the user may delete the source as soon as the operation has succeeded.
	level := weakestLevelSeeingAllWrites(settings)
	return &keyWriter{
		client:   e.Client.With(client.Options{R: level, W: level, DW: level, Sloppy: new(false)}),
		reader:   newTargetReader(),
		bucket:   bucket,
		settings: settings,
		stats:    stats,
		terms:    e.Terms,
		now:      e.now,
		warnf:    e.warnf,
	}
}

// clientAt returns a client that reads the bucket as it was at a time, and sees all writes.
func (w *keyWriter) clientAt(at time.Time) *client.Client {
	return w.client.With(client.Options{R: weakestLevelSeeingAllWrites(w.settings), Sloppy: new(false), At: at})
}

// pendingKeys holds the keys of one writeMissing call that are not finished yet.
type pendingKeys map[api.Key]*pendingKey

type pendingKey struct {
	versions     []api.Value // the versions that the key should have, newest first; none deletes it
	maybeWritten bool        // a write of this run has ended with an unknown outcome

	// These are used without overwrite. All attempts have the context of the first read, because that of
	// a later one could cover a client's delete.
	firstContext string
	rejected     bool // the key has changed since the first read
}

// writeMissing brings a page of keys into the bucket. A key that cannot be written is counted as
// failed. It returns an error only if other keys would fail in the same way.
func (w *keyWriter) writeMissing(ctx context.Context, objects []api.Object) error {
	pending := pendingKeys{}
	for _, object := range objects {
		if w.noExpiry {
			object.Values = withoutExpiry(object.Values)
		}
		versions := unexpiredVersions(object.Values, w.now())
		switch {
		case len(versions) > 0, w.reverts:
			pending[object.Key] = &pendingKey{versions: versions}
		case len(object.Values) > 0:
			w.stats.expired.Add(1)
			w.sawExpired.Store(true)
		}
	}

	total := len(pending)
	for range maxRounds {
		if len(pending) == 0 {
			return nil
		}
		err := retry(ctx, maxAttempts, func() error {
			return w.waitOutBackpressure(ctx, func() error { return w.syncPendingKeys(ctx, pending) })
		})
		if err == nil {
			continue
		}

		// If only some keys keep getting temporary errors, give those up and go on with the next page.
		everyKeyFailed := len(pending) == total && total > 1
		isKeySpecific := client.IsTemporary(err) && !isNoResponse(err) && !everyKeyFailed
		if !isKeySpecific || ctx.Err() != nil {
			return err
		}
		w.markAllFailed(pending, err)
	}
	w.markAllFailed(pending, errors.New("other clients keep changing it"))
	return nil
}

// syncPendingKeys reads all pending keys, writes those that need it, and removes the finished ones
// from pending. It returns a temporary error only after it has tried every key.
func (w *keyWriter) syncPendingKeys(ctx context.Context, pending pendingKeys) error {
	keys := make([]string, 0, len(pending))
	for key := range pending {
		keys = append(keys, string(key))
	}

	var writes []api.Operation
	largestReplaced := 1 // bytes
	var temporaryErr error
	for current, err := range w.readCurrent(ctx, keys) {
		var write *api.Operation
		if err == nil {
			write, err = w.planWrite(ctx, pending, current)
		}
		switch {
		case write != nil:
			writes = append(writes, *write)
			largestReplaced = max(largestReplaced, dataSize(current.Values))
		case err == nil:
		case client.IsTemporary(err):
			temporaryErr = err
		case isKeyError(err):
			w.markFailed(pending, current.Key, err)
		default:
			return err
		}
	}

	maxWrites := max(1, api.MaxBatchBytes/largestReplaced) // replicas read the values that a batch replaces
	for len(writes) > 0 {
		n := min(writesFittingInBatch(writes), maxWrites)
		err := w.sendBatch(ctx, pending, writes[:n])
		if err != nil && !client.IsTemporary(err) {
			return err
		}
		temporaryErr = cmp.Or(err, temporaryErr)
		writes = writes[n:]
	}
	return temporaryErr
}

// planWrite returns the write that a key needs, given its current state in the bucket. If it needs
// none, planWrite counts the key and removes it from pending.
func (w *keyWriter) planWrite(ctx context.Context, pending pendingKeys, current *api.Object) (*api.Operation, error) {
	wanted := pending[current.Key]
	keepsSiblings := w.settings.Resolve == api.DefaultBucket.Resolve && w.settings.Consistency != api.Linearizable
	upToDate := sameVersions(wanted.versions, current.Values, w.settings, w.now())
	isSpared := false
	if !upToDate {
		var err error
		isSpared, err = w.isSpared(ctx, current)
		if errors.Is(err, errUndated) {
			w.stats.sawUndated.Store(true)
			w.markFailed(pending, current.Key, err)
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
	}
	switch {
	case upToDate && wanted.maybeWritten: // the write with the unknown outcome was applied
		w.stats.addVersions(lastChange(current), len(current.Values))
		w.markWritten(pending, current.Key)
	case upToDate:
		delete(pending, current.Key)
		w.stats.unchanged.Add(1)
	case isSpared, w.reverts && !w.overwrite && wanted.rejected:
		delete(pending, current.Key)
		w.stats.spared.Add(1)
		w.report(w.onSpared, current.Key)
	case !w.overwrite && !w.reverts && (len(current.Values) > 0 || wanted.rejected):
		delete(pending, current.Key)
		w.stats.skipped.Add(1)
	case len(wanted.versions) > 1 && !keepsSiblings:
		w.markFailed(pending, current.Key, fmt.Errorf("it has %d versions, and this bucket stores only one per key: use a bucket with resolve=siblings; from there, an export with %s and an import bring one version here", len(wanted.versions), w.terms.NewestSibling))
	case w.dryRun:
		w.markWritten(pending, current.Key)
		w.report(w.onDryRun, current.Key)
	default:
		return new(w.newWrite(wanted, current)), nil
	}
	return nil, nil
}

// report passes a key as BUCKET/KEY to a callback, which may be nil. Calls do not overlap.
func (w *keyWriter) report(callback func(name string), key api.Key) {
	if callback == nil {
		return
	}
	w.stats.reporting.Lock()
	defer w.stats.reporting.Unlock()
	callback(w.bucket + "/" + humanize.Quote(string(key)))
}

// newWrite returns the operation that gives a key the wanted versions.
func (w *keyWriter) newWrite(wanted *pendingKey, current *api.Object) api.Operation {
	write := api.Operation{Key: current.Key, Delete: len(wanted.versions) == 0, Context: current.Context, IgnoreReadOnly: w.ignoreReadOnly}
	if !write.Delete {
		write.Restore = wanted.versions
	}
	switch {
	case !w.overwrite:
		wanted.firstContext = cmp.Or(wanted.firstContext, current.Context)
		write.Context = wanted.firstContext
		write.IfMissing = len(current.Values) == 0
		write.IfUnchanged = !write.IfMissing
		write.SavedAt = w.savedAt
	case len(current.Values) == 0:
		write.Context = client.NoContext
	}
	return write
}

// writesFittingInBatch returns how many of the writes fit into the next request, which is at least
// one.
func writesFittingInBatch(writes []api.Operation) int {
	const versionOverhead = 100 // bytes of field names, expiry and revision
	size := 0
	for i, write := range writes {
		size += len(write.Key) + len(write.Context)
		for _, v := range write.Restore {
			size += versionOverhead + len(v.ContentType) + len(v.Data)
		}
		if size > maxBatchBytes {
			return max(i, 1)
		}
	}
	return len(writes)
}

// sendBatch sends one batch of writes. A key stays pending if it has changed since it was read, or
// gets a temporary error.
func (w *keyWriter) sendBatch(ctx context.Context, pending pendingKeys, writes []api.Operation) error {
	w.stats.attemptedWrite.Store(true)
	results, batchErr := forWrites(w.client).Batch(ctx, w.bucket, writes)

	var temporaryErr error
	for i, write := range writes {
		err := operationError(batchErr, results, i)
		var problem *client.Error
		switch {
		case err == nil:
			w.detectClockBehind(write.Restore, results[i])
			w.stats.addVersions(results[i].Modified, len(write.Restore))
			w.markWritten(pending, write.Key)
		case !errors.As(err, &problem), isFatal(err):
			return err
		case client.IsTemporary(err):
			temporaryErr = err
			if problem.Outcome != api.NotApplied {
				pending[write.Key].maybeWritten = true
			}
		case problem.Code == api.CodeConflict, problem.Code == api.CodePreconditionFailed:
			// Another client has changed the key. The next round reads it again.
			pending[write.Key].rejected = true
		case isKeyError(err):
			w.markFailed(pending, write.Key, err)
		default:
			return err
		}
	}
	return temporaryErr
}

// detectClockBehind checks the new revision of a linearizable key. Revisions normally come from the
// clock. One that is exactly the saved revision plus one shows that the clock is behind it.
func (w *keyWriter) detectClockBehind(saved []api.Value, result api.Result) {
	written := api.Value{Version: result.Version}
	if len(saved) > 0 && saved[0].Revision() != 0 && written.Revision() == saved[0].Revision()+1 {
		w.stats.clockBehind.Store(true)
	}
}

// markWritten counts a key as written, and removes it from pending.
func (w *keyWriter) markWritten(pending pendingKeys, key api.Key) {
	if len(pending[key].versions) == 0 {
		w.stats.deleted.Add(1)
	} else {
		w.stats.written.Add(1)
	}
	w.stats.bytes.Add(int64(dataSize(pending[key].versions)))
	delete(pending, key)
}

// markFailed counts a key as failed, and removes it from pending.
func (w *keyWriter) markFailed(pending pendingKeys, key api.Key, err error) {
	w.stats.addFailure(fmt.Errorf("key %s of %s: %w", humanize.Quote(string(key)), w.bucket, err))
	delete(pending, key)
}

func (w *keyWriter) markAllFailed(pending pendingKeys, err error) {
	for key := range pending {
		w.markFailed(pending, key, err)
	}
}
