package bucket

import (
	"context"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/past"
)

// HistoryState describes the history of a bucket with KeepHistory. It is zero for all others.
type HistoryState struct {
	// Generation is that of the history bucket: the version of the settings that have started it. Like a transient
	// generation, it needs no record once it has ended.
	Generation uint64

	// Since is the time from which all changes were recorded, and have not been trimmed under an earlier, shorter
	// KeepHistory. It is in nanoseconds since 1970.
	Since uint64

	// Restoring identifies the saved history whose entries are being added, or is 0.
	Restoring uint64
}

func startsHistory(old, wanted request.Bucket) bool {
	return old.KeepHistory == 0 && wanted.KeepHistory != 0
}

// historyAfter returns the HistoryState of an entry that replaces old in the settings with the given version.
func (r *Registry) historyAfter(old, next Entry, version uint64) HistoryState {
	now := r.config.Now()
	switch {
	case next.Settings.KeepHistory == 0:
		return HistoryState{}
	case old.Settings.KeepHistory == 0 || old.Generations != next.Generations || !old.Settings.HasSameStorageSettings(&next.Settings):
		return HistoryState{Generation: version, Since: uint64(now.UnixNano())}
	case next.Settings.KeepHistory > old.Settings.KeepHistory:
		// This ends a restore, because some of its entries may have been trimmed.
		return HistoryState{Generation: old.History.Generation, Since: r.withoutTrimmed(old.history("")).WindowStart(now)}
	case next.History.Generation != 0:
		return next.History
	}
	return old.History
}

// history describes the history of the named bucket for its stores and readers.
func (e *Entry) history(name string) ring.History {
	return ring.History{
		Source: ring.BucketID(name, e.Generations.Current),
		Bucket: ring.BucketID(ring.HistoryBucketPrefix+name, e.History.Generation),
		Keep:   e.Settings.KeepHistory,
		Since:  e.History.Since,

		Restoring: e.History.Restoring,
	}
}

// planStartOfHistory is the planFunc for turning history on. No quorum accepts a write between the mark and the
// second step, so none after HistoryState.Since goes unrecorded.
func (r *Registry) planStartOfHistory(ctx context.Context, old, wanted Entry) (Entry, error) {
	layout := r.config.Membership.Layout()
	unreachable := r.config.Agreement.AwaitLayoutPropagation(ctx)
	if e := checkEnoughOwnersResponded(layout, old.Settings.N, unreachable, "cannot start the history, because they could accept writes without recording them"); e != nil {
		return Entry{}, e
	}
	wanted.Generations = old.Generations
	wanted.Unused = old.Unused
	return wanted, nil
}

// RestoreHistory reserves the history of a bucket for the restore with an ID, if since is 0. Otherwise it ends that
// restore, and moves HistoryState.Since back. Both steps can be repeated. Errors are as for Update.
func (r *Registry) RestoreHistory(ctx context.Context, name string, id, since uint64) error {
	return r.retryOnConcurrentChange(ctx, name, func() error {
		return r.updateEntry(ctx, name, func(_ *ring.Layout, entry Entry) (Entry, error) {
			history := &entry.History
			switch {
			case entry.Changing:
				return entry, errConcurrentChange
			case entry.Settings.KeepHistory == 0:
				return entry, request.Reject(api.CodeConflict, "bucket %s keeps no history", name)
			case since == 0 && history.Restoring == 0:
				history.Restoring = id
				history.Since = max(history.Since, uint64(r.config.Now().UnixNano()))
			case since != 0 && history.Restoring == id:
				history.Restoring = 0
				history.Since = min(history.Since, since)
			case history.Restoring != id && history.Since > since:
				return entry, request.Reject(api.CodeConflict, "the history of bucket %s is not reserved for this restore: another one has begun, or keep_history has changed", name)
			}
			return entry, nil
		})
	})
}

// historyEntry returns the entry of the history bucket for a named bucket, and of its views.
func (s *snapshot) historyEntry(name string) Entry {
	source := s.byName(name)
	derived := source
	derived.Generations = Generations{Current: source.History.Generation}
	derived.Settings = request.Bucket{
		N:      source.Settings.N,
		R:      source.Settings.R,
		W:      source.Settings.W,
		DW:     source.Settings.DW,
		Group:  source.Settings.Group,
		Source: ring.BucketID(name, source.Generations.Current),
	}
	return derived
}

// isDerived reports whether a bucket ID is that of a history bucket or a view.
func isDerived(id string) bool { return ring.IsHistoryBucket(id) || past.IsView(id) }

// derivedByID is byID for a history bucket or a view.
func (s *snapshot) derivedByID(id string) (Entry, ring.GenerationState) {
	if past.IsView(id) {
		id = past.ParseView(id).History
	}
	name, generation := ring.SplitBucketID(id)
	entry := s.historyEntry(strings.TrimPrefix(name, ring.HistoryBucketPrefix))
	switch {
	case generation > s.version:
		return defaultEntry, ring.GenerationFuture
	case generation == 0 || generation != entry.Generations.Current:
		return defaultEntry, ring.GenerationDropped
	}
	return entry, ring.GenerationCurrent
}

// Histories returns the histories, each by the ID of its bucket and by that of its history bucket. The caller must
// not modify the map.
func (r *Registry) Histories() map[string]ring.History { return r.current().histories }

// KeptHistory returns an element of Histories for readers, who need to know from when it is complete.
func (r *Registry) KeptHistory(id string) (history ring.History, isKept bool) {
	history, isKept = r.Histories()[id]
	return r.withoutTrimmed(history), isKept
}

// withoutTrimmed moves Since past what has been trimmed, which is more than Keep suggests if most clocks were ahead.
func (r *Registry) withoutTrimmed(history ring.History) ring.History {
	history.Collected = r.config.LatestCollected()
	history.Since = history.WindowStart(time.Unix(0, int64(history.Collected)))
	return history
}
