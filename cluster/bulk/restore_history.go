package bulk

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/past"
	"github.com/rondodb/rondo/storage/vclock"
)

// backupClockMargin is how far the clock that has dated a backup may be ahead of the cluster's.
const backupClockMargin = time.Minute

// historyRestore restores the history of one bucket. docs/design/backup.md explains the rules.
type historyRestore struct {
	source   string             // the bucket's name in the backup
	step     api.HistoryRestore // without Since
	settings api.Bucket         // of the target
	writer   *keyWriter         // for the target's history bucket

	// lateKeys has the keys that may have changed during the backup, each with the time of its saved state, or
	// math.MaxUint64 if it has none.
	mu       sync.Mutex
	lateKeys map[string]uint64
}

// reserveHistory adds a bucket to r.histories if its saved history can be restored. That needs a target whose own history
// has recorded nothing, or that an earlier run has reserved. existing is from before the bucket was set up.
func (r *Restore) reserveHistory(ctx context.Context, existing *api.Buckets, source, target string, settings api.Bucket) error {
	if _, isSaved := r.backup.Histories[source]; !isSaved || r.options.IsNarrow() || r.options.Prefix != "" || r.options.DryRun {
		return nil
	}
	e := r.engine
	id := ring.Digest(fmt.Appendf(nil, "%s %s %s", r.backup.Cluster, r.backup.Name(), source))>>12 + 1 // exact in all JSON parsers
	h := &historyRestore{source: source, step: api.HistoryRestore{Bucket: target, ID: id}, settings: settings, lateKeys: map[string]uint64{}}

	own, hasOwn := existing.Histories[target]
	_, exists := existing.All()[target]
	_, hasOtherType := describeSettingsDiff(settings, r.backup.Buckets[source])
	mayRestore := settings.KeepHistory != "" && !hasOtherType && (own.Restoring == 0 || own.Restoring == id)
	for _, bucket := range []string{target, ring.HistoryBucketPrefix + target} {
		if mayRestore && exists && own.Restoring == 0 {
			isUsed, err := e.hasKeys(ctx, bucket, settings)
			if err != nil && !isForbidden(err) {
				return err
			}
			mayRestore = !isUsed && err == nil
		}
	}
	if mayRestore {
		err := retry(ctx, maxAttempts, func() error { return admin.RestoreHistory(ctx, e.Client, h.step) })
		if err == nil {
			r.histories = append(r.histories, h)
		}
		if !isForbidden(err) {
			return err
		}
	}
	if hasOwn && own.Restoring == 0 && own.Since.Before(r.backup.Ended) {
		e.notef("bucket %s keeps its own history", target)
		return nil
	}
	e.warnf("the saved history is not restored into bucket %s: that needs an admin, and an unused bucket with keep_history, such as a new one with %s and %s", target, e.Terms.Bucket, e.Terms.As)
	return nil
}

// restoreHistories writes the reserved histories, and opens each that is complete for reading.
func (r *Restore) restoreHistories(ctx context.Context) error {
	for _, h := range r.histories {
		if err := r.writeHistory(ctx, h); err != nil {
			return fmt.Errorf("history of bucket %s: %w", h.step.Bucket, err)
		}
		if failures := h.writer.stats.failures; len(failures) > 0 {
			// The message names an entry, which would mean nothing to the user.
			r.failedHistories = append(r.failedHistories, fmt.Errorf("history of bucket %s: %w", h.step.Bucket, errors.Unwrap(failures[0])))
			continue
		}
		if slices.ContainsFunc(r.damagedFiles, func(file damagedFile) bool { return slices.Contains(file.buckets, h.source) }) {
			continue
		}
		h.step.Since = r.backup.Histories[h.source].Since
		if err := retry(ctx, maxAttempts, func() error { return admin.RestoreHistory(ctx, r.engine.Client, h.step) }); err != nil {
			return err
		}
	}
	return nil
}

// writeHistory writes the saved entries, and one for the saved state of each key. The entries of the backup's own time
// come last, because those from after a key was read would contradict its saved state.
func (r *Restore) writeHistory(ctx context.Context, h *historyRestore) error {
	listing, err := r.engine.listBucketsBeforeCreating(ctx, nil)
	if err != nil {
		return err
	}
	reserved := uint64(listing.Histories[h.step.Bucket].Since.UnixNano())
	keep, err := api.ParseDuration(h.settings.KeepHistory)
	if err != nil {
		return err
	}
	keptFrom := reserved - min(reserved, uint64(keep))
	lateFrom := max(keptFrom, uint64(r.backup.Began.Add(-backupClockMargin).UnixNano()))

	levels := api.Bucket{N: h.settings.N, Resolve: api.DefaultBucket.Resolve}
	h.writer = r.engine.newKeyWriter(ring.HistoryBucketPrefix+h.step.Bucket, levels, &writeStats{})
	h.writer.ignoreReadOnly = true

	err = r.writeEntries(ctx, h, func(entry *api.Object) bool {
		id := past.ParseID(string(entry.Key))
		if id.Until >= lateFrom {
			h.lateKeys[past.KeyOf(string(entry.Key))] = math.MaxUint64
		}
		return id.Kind == past.Erasure || id.Until >= keptFrom && id.Until < lateFrom
	})
	if err != nil {
		return err
	}

	err = r.writeSavedStates(ctx, h, reserved)
	if err != nil || len(h.lateKeys) == 0 {
		return err
	}

	return r.writeEntries(ctx, h, func(entry *api.Object) bool {
		id := past.ParseID(string(entry.Key))
		saved := h.lateKeys[past.KeyOf(string(entry.Key))]
		return id.Until >= lateFrom && id.Time < saved
	})
}

// writeEntries writes the saved entries that selects returns true for. selects runs under h.mu.
func (r *Restore) writeEntries(ctx context.Context, h *historyRestore, selects func(*api.Object) bool) error {
	return r.writeAsEntries(ctx, h, ring.HistoryBucketPrefix+h.source, func(entries []api.Object) ([]api.Object, error) {
		h.mu.Lock()
		defer h.mu.Unlock()
		isOmitted := func(entry api.Object) bool {
			return past.IsValidName(string(entry.Key)) && !selects(&entry) // nodes refuse a malformed one
		}
		return slices.DeleteFunc(entries, isOmitted), nil
	})
}

// writeSavedStates writes an entry for the saved state of each key, as if the first write since the time reserved had
// replaced it. An entry that was kept longer could outlast the records of a delete.
func (r *Restore) writeSavedStates(ctx context.Context, h *historyRestore, reserved uint64) error {
	target := r.engine.newKeyWriter(h.step.Bucket, h.settings, h.writer.stats)
	return r.writeAsEntries(ctx, h, h.source, func(objects []api.Object) ([]api.Object, error) {
		restoredAt, err := target.findFirstWrites(ctx, objects, reserved)
		if err != nil {
			return nil, err
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		for i, object := range objects {
			key := string(object.Key)
			state, id := past.StateOf(savedState(object.Values, h.settings))
			if _, isLate := h.lateKeys[key]; isLate {
				h.lateKeys[key] = id.Time
			}
			objects[i].Key = api.Key(past.Name(key, id.AsFinal(max(id.Time, reserved, restoredAt[object.Key]))))
			objects[i].Values = []api.Value{{ContentType: vclock.TypeBytes, Data: vclock.AppendObject(nil, state)}}
		}
		return objects, nil
	})
}

// findFirstWrites returns the timestamps of the first writes to restored keys since a time. It counts a key that it
// cannot read as failed.
func (w *keyWriter) findFirstWrites(ctx context.Context, restored []api.Object, since uint64) (map[api.Key]uint64, error) {
	wanted := map[string][]api.Value{}
	for _, object := range restored {
		wanted[string(object.Key)] = object.Values
	}
	times := map[api.Key]uint64{}
	record := func(key api.Key, modified time.Time) {
		if !modified.Before(time.Unix(0, int64(since))) {
			times[key] = uint64(modified.UnixNano())
		}
	}
	isGeneral := func(err error) bool { return client.IsTemporary(err) || !isKeyError(err) }
	return times, retry(ctx, maxAttempts, func() error {
		var changed []string
		for current, err := range w.reader.getAll(ctx, w.client, w.bucket, slices.Collect(maps.Keys(wanted))) {
			switch {
			case err != nil && isGeneral(err):
				return err
			case err != nil:
				w.markFailed(nil, current.Key, err)
			case sameVersions(unexpiredVersions(wanted[string(current.Key)], w.now()), current.Values, w.settings, w.now()):
				record(current.Key, lastChange(current))
			default:
				changed = append(changed, string(current.Key))
			}
		}
		for _, key := range changed {
			for version, err := range w.clientAt(time.Time{}).History(ctx, w.bucket, key) { // newest first
				switch {
				case err == nil:
					record(api.Key(key), version.Modified)
				case isGeneral(err):
					return err
				default:
					w.markFailed(nil, api.Key(key), err)
				}
			}
		}
		return nil
	})
}

// writeAsEntries reads a bucket of the backup in pages, and writes what convert makes of each. convert may modify its page.
func (r *Restore) writeAsEntries(ctx context.Context, h *historyRestore, bucket string, convert func([]api.Object) ([]api.Object, error)) error {
	return r.readRanges(ctx, r.reader.RangesOfBucket(bucket), func(objects []api.Object) error {
		began := time.Now()
		isForeign := func(object api.Object) bool { return object.Bucket != bucket }
		entries, err := convert(slices.DeleteFunc(slices.Clone(objects), isForeign))
		if err != nil {
			return err
		}
		if err := h.writer.writeMissing(ctx, entries); err != nil {
			return err
		}
		return r.engine.pace(ctx, began)
	})
}

// savedState returns the saved values of a key as an object with their original times. Its dots are the highest, so
// that readers prefer it to an entry with the same time.
func savedState(values []api.Value, settings api.Bucket) (state vclock.Object) {
	const lastBallot = 1 << 61 // above all real ones, but valid in a context
	for i, value := range values {
		version := vclock.Sibling{Time: uint64(value.Modified.UnixNano()), ContentType: value.ContentType, Value: value.Data}
		version.Dot = vclock.Dot{Actor: vclock.Register - 1 - vclock.Actor(i), Counter: 1}
		if isLinearizable(settings) {
			version.Dot = vclock.Dot{Actor: vclock.Register, Counter: lastBallot}
		}
		if !value.Expires.IsZero() {
			version.Expiry = uint64(value.Expires.UnixNano())
		}
		state.Clock = state.Clock.WithUpTo(version.Dot)
		state.Siblings = append(state.Siblings, version)
	}
	slices.SortFunc(state.Siblings, vclock.CompareNewest)
	return state
}
