package bulk

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/internal/humanize"
)

var errBucketsUnavailable = errors.New("too few replicas are available")

func (b *Backup) newRetrier() retrier {
	return b.engine.newLoggingRetrier(maxAttempts, b.options.quorumAdvice(b.engine.Terms))
}

// listBuckets lists the buckets. Only a backup at a weak level accepts a partial list.
func (b *Backup) listBuckets(ctx context.Context) (*api.Buckets, error) {
	listing, err := admin.Buckets(ctx, b.engine.Client)
	if err == nil && listing.Partial && seesAllWrites(b.options.Level) {
		return nil, errPartialList
	}
	return listing, err
}

func (b *Backup) listBucketsWithRetries(ctx context.Context) (listing *api.Buckets, err error) {
	err = b.newRetrier().do(ctx, func() (err error) {
		listing, err = b.listBuckets(ctx)
		return err
	})
	return listing, err
}

// listReadableBuckets lists the buckets once all that are backed up have their quorums. Otherwise each
// attempt would upload the other buckets in vain.
func (b *Backup) listReadableBuckets(ctx context.Context) (listing *api.Buckets, err error) {
	err = b.newRetrier().do(ctx, func() (err error) {
		listing, err = b.listBuckets(ctx)
		if err != nil {
			return err
		}
		return b.checkQuorums(ctx, includedBuckets(listing.All()))
	})
	if err == nil && listing.Partial {
		b.engine.warnf("%s", errPartialList.Detail)
	}
	return listing, err
}

// checkQuorums names all buckets that lack a read quorum in some partition. Requests for digests need
// the same replicas as listings, but read no keys. Their other errors say nothing about listings.
func (b *Backup) checkQuorums(ctx context.Context, buckets map[string]api.Bucket) error {
	type quorum struct {
		n     int
		level string
	}
	results := map[quorum]error{}
	var unavailable []string
	var cause error
	for _, name := range slices.Sorted(maps.Keys(buckets)) {
		needed := quorum{n: buckets[name].N, level: b.options.Level}
		if isLinearizable(buckets[name]) {
			if b.options.Salvage {
				continue
			}
			needed.level = weakestLevelSeeingAllWrites(buckets[name])
		}
		if _, isChecked := results[needed]; !isChecked {
			_, results[needed] = admin.Digests(ctx, b.engine.Client, name, needed.level)
		}
		if isQuorumLost(results[needed]) {
			unavailable = append(unavailable, name)
			cause = results[needed]
		}
	}
	if cause == nil {
		return nil
	}
	return fmt.Errorf("%w for %s: %w", errBucketsUnavailable, describeBuckets(unavailable), cause)
}

// describeBuckets returns text such as "buckets a and b".
func describeBuckets(names []string) string {
	if len(names) == 1 {
		return "bucket " + names[0]
	}
	return "buckets " + humanize.AndList(names)
}

func isLinearizable(settings api.Bucket) bool { return settings.Consistency == api.Linearizable }

// includedBuckets returns the buckets whose keys are backed up.
func includedBuckets(all map[string]api.Bucket) map[string]api.Bucket {
	included := maps.Clone(all)
	maps.DeleteFunc(included, func(_ string, settings api.Bucket) bool { return !settings.IsBackedUp() })
	return included
}

// bucketsToRead returns the sorted names of the buckets whose keys are backed up. The linearizable ones
// are read first, because the cluster keeps a log of its transactions meanwhile.
func (b *Backup) bucketsToRead(listing *api.Buckets) (linearizable, others []string) {
	all := map[string]api.Bucket{}
	if listing.Partial && b.previous != nil {
		maps.Copy(all, b.previous.Buckets) // only the nodes that did not respond may know them
	}
	maps.Copy(all, listing.All())
	for _, name := range slices.Sorted(maps.Keys(includedBuckets(all))) {
		if isLinearizable(all[name]) {
			linearizable = append(linearizable, name)
		} else {
			others = append(others, name)
		}
	}
	return linearizable, others
}

// writeAllBuckets adds all buckets to the writer while clients keep writing.
func (b *Backup) writeAllBuckets(ctx context.Context, listing *api.Buckets) error {
	log, err := b.openRedoLog(ctx, listing)
	if err != nil {
		return err
	}
	if log != nil {
		defer log.close()
		// A bucket that was created before the log began could have keys that neither of them has.
		listing, err = b.listBucketsWithRetries(ctx)
		if err != nil {
			return err
		}
	}

	b.writer.SetGenerations(listing.Generations)
	linearizable, others := b.bucketsToRead(listing)
	plan, err := b.planReads(ctx, listing)
	if err != nil {
		return err
	}
	if err := b.writeBuckets(ctx, plan, linearizable); err != nil {
		return err
	}
	if log != nil {
		if err := log.finish(ctx, plan); err != nil {
			return err
		}
	}
	if err := b.writeBuckets(ctx, plan, others); err != nil {
		return err
	}
	if err := b.writeHistories(ctx, plan); err != nil {
		return err
	}
	if err := b.recordDigests(ctx, plan); err != nil {
		return err
	}
	return b.recordWholeness(ctx, log != nil || len(linearizable) == 0)
}

// recordWholeness records whether the backup may hold part of a transaction. It comes last, because the
// cluster's first transaction may have run during the backup.
func (b *Backup) recordWholeness(ctx context.Context, isKnownWhole bool) error {
	if isKnownWhole && !b.options.MayMissWrites() {
		b.writer.MarkConsistent()
		return nil
	}
	isUsed, err := b.usesTransactions(ctx)
	if isUsed {
		b.writer.MarkMaySplitTransactions()
	}
	return err
}

func (b *Backup) usesTransactions(ctx context.Context) (isUsed bool, err error) {
	err = retry(ctx, maxAttempts, func() error {
		cluster, err := admin.RecordBackupTime(ctx, b.engine.Client, nil)
		isUsed = err == nil && cluster.UsesTransactions
		return err
	})
	return isUsed, err
}

// writeBuckets adds buckets to the writer, except for those that a drop keeps it from reading to their end.
func (b *Backup) writeBuckets(ctx context.Context, plan *readPlan, names []string) error {
	retries := b.newRetrier()
	for _, name := range names {
		keys := b.writer.Keys.Load()
		bytes := b.writer.Bytes.Load()
		err := b.writeBucket(ctx, retries, plan, name)
		plan.sizes[name] = bucketSize{keys: b.writer.Keys.Load() - keys, bytes: b.writer.Bytes.Load() - bytes}
		if err == nil {
			continue
		}
		mayBeDropped := errors.Is(err, errRecreated) || hasCode(err, api.CodeInvalidArgument)
		if !mayBeDropped || !b.isDropConfirmed(ctx, plan, name) {
			return fmt.Errorf("bucket %s: %w", name, err)
		}
		if len(plan.inherited) > 0 {
			return b.startOver(bucketsChangedReason)
		}
		b.omitBucket(plan, name)
	}
	return nil
}

// omitBucket leaves out a bucket that was dropped. The backup must not have inherited any keys.
func (b *Backup) omitBucket(plan *readPlan, name string) {
	b.engine.warnf("bucket %s is left out: %v", name, errRecreated)
	b.writer.OmitBucket(name, plan.sizes[name].keys, plan.sizes[name].bytes)
	plan.before = nil // the next backup must not inherit its lines
}

// isDropConfirmed reports whether quorums confirm that a bucket was empty at some time after it was listed.
// A refused cursor is no proof: it can come from a node that has missed an earlier drop.
func (b *Backup) isDropConfirmed(ctx context.Context, plan *readPlan, name string) bool {
	current, err := b.listBucketsWithRetries(ctx)
	if err != nil || current.Partial || plan.listing.Partial {
		return false
	}
	settings, exists := current.All()[name]
	return !exists || current.Generations[name] != plan.listing.Generations[name] || wasRecreated(settings, plan.listed[name])
}

// writeBucket adds a bucket and its keys to the writer. It omits a bucket that is neither listed nor
// has keys, because that was dropped.
func (b *Backup) writeBucket(ctx context.Context, retries retrier, plan *readPlan, name string) error {
	// The bucket may have been dropped and created again since it was listed.
	settings, err := b.readSettings(ctx, retries, name)
	if err != nil {
		return err
	}
	settings.Backup = nil // the keys are read, even if the bucket was excluded since it was listed
	if listed, isListed := plan.listed[name]; isListed && isLinearizable(settings) && !isLinearizable(listed) {
		return errRecreated // the redo log does not cover this time
	}
	if saved, isInherited := plan.inherited[name]; isInherited && wasRecreated(settings, saved) {
		return b.startOver(bucketsChangedReason)
	}

	if _, isListed := plan.listed[name]; isListed {
		b.writer.BeginBucket(name, settings)
	}
	hasKeys := false // in the current listing
	addPage := func(page *api.Page[api.Object]) error {
		// Later pages need no check, because a cursor is not valid after a drop.
		if !hasKeys && len(page.Keys) > 0 {
			if err := b.checkNotRecreated(ctx, retries, name, settings); err != nil {
				return err
			}
			hasKeys = true
			b.writer.BeginBucket(name, settings)
		}
		return b.addKeys(ctx, plan, name, page)
	}
	for _, selection := range plan.listings(name) {
		query := b.options.listKeysQuery(settings)
		maps.Copy(query, selection)
		hasKeys = false
		if err := b.engine.forEachPage(ctx, retries, name, query, addPage); err != nil {
			return err
		}
	}
	return nil
}

func (b *Backup) readSettings(ctx context.Context, retries retrier, name string) (settings api.Bucket, err error) {
	err = retries.do(ctx, func() error {
		response, err := admin.Bucket(ctx, b.engine.Client, name)
		if err != nil {
			return err
		}
		settings = response.Bucket
		return nil
	})
	return settings, err
}

// checkNotRecreated fails if the immutable settings of a bucket differ from those read before. Its keys
// might not be restorable with those.
func (b *Backup) checkNotRecreated(ctx context.Context, retries retrier, name string, before api.Bucket) error {
	current, err := b.readSettings(ctx, retries, name)
	if err != nil {
		return err
	}
	if wasRecreated(current, before) {
		return errRecreated
	}
	return nil
}

func wasRecreated(current, before api.Bucket) bool {
	_, immutable := describeSettingsDiff(current, before)
	return immutable
}
