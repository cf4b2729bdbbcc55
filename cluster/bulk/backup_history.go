package bulk

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/ring"
)

// historiesToSave returns the histories of the buckets whose keys are backed up.
func historiesToSave(listing *api.Buckets) map[string]backup.History {
	histories := map[string]backup.History{}
	for name, history := range listing.Histories {
		if listing.Buckets[name].IsBackedUp() {
			histories[name] = backup.History{Since: history.Since, Generation: history.Generation}
		}
	}
	return histories
}

func isSameHistory(a, b backup.History) bool { return a.Generation == b.Generation }

// writeHistories adds the entries of all histories, and leaves out those that have ended meanwhile. All keys must have
// been read: a state that was replaced before its key was read is then among the entries.
func (b *Backup) writeHistories(ctx context.Context, plan *readPlan) error {
	if len(plan.histories) == 0 {
		return nil
	}
	if err := b.includeNewEntries(ctx, plan); err != nil {
		return err
	}
	refusals := map[string]error{} // they are expected if the history has ended
	for _, name := range slices.Sorted(maps.Keys(plan.histories)) {
		if err := b.writeEntries(ctx, plan, ring.HistoryBucketPrefix+name); err != nil {
			refusals[name] = fmt.Errorf("history of bucket %s: %w", name, err)
			if !hasCode(err, api.CodeInvalidArgument) {
				return refusals[name]
			}
		}
	}

	// The windows have moved, and what has left them may have been trimmed before it was read.
	listing, err := b.listBucketsWithRetries(ctx)
	if err != nil {
		return err
	}
	current := historiesToSave(listing)
	saved := map[string]backup.History{}
	for name, history := range plan.histories {
		switch {
		case b.writer.HasOmitted(name):
		case !isSameHistory(history, current[name]) && len(plan.inherited) > 0:
			return b.startOver(bucketsChangedReason)
		case !isSameHistory(history, current[name]):
			b.engine.warnf("the history of bucket %s is left out, because it has ended during the backup", name)
			plan.before = nil // the next backup must not inherit its lines
		case refusals[name] != nil:
			return refusals[name]
		case current[name].Since.Before(history.Since): // a restore has completed it, perhaps after it was read
			saved[name] = history
		default:
			saved[name] = current[name]
		}
	}
	b.writer.SetHistories(saved)
	return nil
}

// includeNewEntries makes an incremental backup also read the entries that were recorded while it read the keys. They are
// in other sectors than their keys. Without them, a restored history would take those keys for deleted.
func (b *Backup) includeNewEntries(ctx context.Context, plan *readPlan) error {
	if len(plan.inherited) == 0 {
		return nil
	}
	current := b.readDigests(ctx, plan.listed)
	if current == nil || current.Epoch != plan.before.Epoch {
		return b.startOver(bucketsChangedReason)
	}
	ok, err := b.writer.ExtendChanges(ctx, &plan.changes, &plan.before.Digests, &current.Digests)
	if ok || err != nil {
		return err
	}
	return b.startOver("too many keys have changed during the backup, or the previous one has damaged metadata")
}

// writeEntries adds the entries in a history bucket to the writer.
func (b *Backup) writeEntries(ctx context.Context, plan *readPlan, bucket string) error {
	if err := b.writer.BeginHistory(ctx, bucket); err != nil {
		return err
	}
	addPage := func(page *api.Page[api.Object]) error { return b.addKeys(ctx, plan, bucket, page) }
	for _, selection := range plan.listings(bucket) {
		query := listQuery("", b.options.Level)
		maps.Copy(query, selection)
		if err := b.engine.forEachPage(ctx, b.newRetrier(), bucket, query, addPage); err != nil {
			return err
		}
	}
	return nil
}
