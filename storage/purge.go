package storage

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// generationError rejects a write to a generation of a bucket that is not current.
type generationError struct {
	bucket string
	state  ring.GenerationState
}

func (e *generationError) Error() string {
	name := ring.BucketName(e.bucket)
	if e.state == ring.GenerationDropped {
		return fmt.Sprintf("bucket %q was dropped", name)
	}
	return fmt.Sprintf("bucket %q was dropped or created: its settings are still propagating", name)
}

// Collected reports whether the sender may remove its replica. It must keep that of a superseded
// generation until it has saved the values.
func (e *generationError) Collected() bool { return e.state == ring.GenerationDropped }

// NotApplied reports that nothing was stored.
func (*generationError) NotApplied() bool { return true }

// Outcome classifies the error for package quorum.
func (*generationError) Outcome() string { return "stale" }

// checkGeneration returns a *generationError unless the generation in a bucket ID is current. The
// caller holds the stripe of the key that it writes, so that a purge can wait for the write.
func (t *groupTable) checkGeneration(bucket string) error {
	if state := t.settings.GenerationState(bucket); state != ring.GenerationCurrent {
		return &generationError{bucket: bucket, state: state}
	}
	return nil
}

// errGenerationResumed ends the purge of a generation that has become current again.
var errGenerationResumed = errors.New("the bucket is in use again")

// PurgeOptions holds the callbacks of Store.PurgeEndedGenerations. All are required, and are called
// without locks, from the caller's goroutine.
type PurgeOptions struct {
	// Save is called for each object and hinted object of a superseded generation. The object is
	// deleted only if Save returns nil.
	Save func(key ring.Key, object vclock.Object) error

	// Pace is called after each deletion, and may wait.
	Pace func()

	// Done is called for each generation of which nothing is left, with the number of objects deleted.
	Done func(bucket string, objects int)
}

// PurgeEndedGenerations deletes the objects and hints of all dropped and superseded generations of
// buckets; see Buckets.GenerationState. An error in one generation does not stop the others. After an
// error or a crash, another call continues the work. Calls must not overlap.
//
// It reads the listing index, the garbage collection queue and the hints, but no objects of other
// buckets. It returns ErrTreeNotReady while those indexes are being rebuilt, and ctx's error soon after
// ctx ends.
func (s *Store) PurgeEndedGenerations(ctx context.Context, options PurgeOptions) error {
	if err := s.db.beginOperation("purge buckets"); err != nil {
		return err
	}
	defer s.db.refs.release()

	if s.trees.countRebuildingPartitions() > 0 {
		return fmt.Errorf("purge buckets: %w", ErrTreeNotReady)
	}
	// Only writes that are still in progress can add to the generations that have ended by now.
	s.db.drainWrites(0, ring.Leaves)
	buckets, err := s.listing.buckets(ctx, math.MaxInt)
	if err != nil {
		return fmt.Errorf("purge buckets: %w", err)
	}
	p := purge{store: s, options: options, deleted: map[string]int{}}
	for _, bucket := range buckets {
		if s.groups.settings.GenerationState(bucket).HasEnded() {
			p.deleted[bucket] = 0
		}
	}
	if len(p.deleted) == 0 {
		return nil
	}
	// A generation may have ended after the first call.
	s.db.drainWrites(0, ring.Leaves)

	if err := p.run(ctx); err != nil {
		return fmt.Errorf("purge buckets: %w", err)
	}
	return errors.Join(p.failures...)
}

// KeysToPurge counts the keys with a value that PurgeEndedGenerations has not deleted yet. It does no
// I/O. The count is too low while the keys are being counted after a start.
func (s *Store) KeysToPurge() int64 {
	total := int64(0)
	for bucket := range s.listing.live.byBucket.Load().Range {
		id := bucket.(string)
		if s.groups.settings.GenerationState(id).HasEnded() {
			total += max(s.listing.live.inBucket(id), 0)
		}
	}
	return total
}

// purge deletes generations of buckets, to which nothing can be written. It scans the hints and the
// garbage collection queue once for all of them.
//
// A superseded generation 0 becomes current again when the table that replaced it is dropped. So an
// object is saved or deleted only if its generation is still ended after the object was read.
type purge struct {
	store   *Store
	options PurgeOptions

	deleted  map[string]int // objects deleted so far, by bucket ID; has the generations that have not failed
	failures []error        // of the other generations
}

// run returns the errors that concern all generations. It collects the others in p.failures.
func (p *purge) run(ctx context.Context) error {
	if err := p.deleteHints(ctx); err != nil {
		return err
	}
	for _, bucket := range p.remainingBuckets() {
		p.abandonOnError(bucket, p.deleteKeysWithValues(ctx, bucket))
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	if err := p.deleteTombstones(ctx); err != nil {
		return err
	}

	for _, bucket := range p.remainingBuckets() {
		if err := p.deleteHadKeysMarker(bucket); err != nil {
			return err
		}
		p.options.Done(bucket, p.deleted[bucket])
	}
	return nil
}

// deleteHadKeysMarker deletes the record by which the next purge would find unfinished work. It blocks
// writes, because a generation that has resumed needs the markers that they put.
func (p *purge) deleteHadKeysMarker(bucket string) error {
	unlock := p.store.db.lockAll()
	defer unlock()
	if !p.includes(bucket) {
		return nil
	}
	var batch leveldb.Batch
	batch.Delete(record.MetadataKey(record.MetaHadKeys + bucket))
	return p.store.db.write(&batch)
}

func (p *purge) remainingBuckets() []string {
	buckets := slices.Sorted(maps.Keys(p.deleted))
	return slices.DeleteFunc(buckets, func(bucket string) bool { return !p.includes(bucket) })
}

func (p *purge) includes(bucket string) bool {
	_, found := p.deleted[bucket]
	return found && p.store.groups.settings.GenerationState(bucket).HasEnded()
}

// abandonOnError leaves the rest of a generation to a later purge if err is not nil.
func (p *purge) abandonOnError(bucket string, err error) {
	if err == nil {
		return
	}
	delete(p.deleted, bucket)
	if errors.Is(err, errGenerationResumed) {
		return
	}
	p.failures = append(p.failures, fmt.Errorf("purge bucket %q: %w", ring.BucketName(bucket), err))
}

// scan is database.scan, but also stops when ctx ends.
func (p *purge) scan(ctx context.Context, keys *util.Range, visit func(dbKey, value []byte) error) error {
	return p.store.db.scan(keys, func(dbKey, value []byte) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		return visit(dbKey, value)
	})
}

func (p *purge) deleteHints(ctx context.Context) error {
	return p.scan(ctx, record.KeySpaceRange(record.SpaceHint), func(dbKey, value []byte) error {
		target, key, err := record.ParseHint(dbKey, value)
		if err != nil {
			return p.store.db.reportCorruptObject(key, err)
		}
		if p.includes(key.Bucket) {
			p.abandonOnError(key.Bucket, p.deleteHint(target, key, dbKey, value))
		}
		return nil
	})
}

func (p *purge) deleteHint(target ring.NodeID, key ring.Key, dbKey, value []byte) error {
	if record.HintHasObject(value) && p.mustSave(key.Bucket) {
		if err := p.saveHint(key, dbKey); err != nil {
			return err
		}
	}
	if err := p.store.hints.DropHint(target, key, record.HintVersion(value)); err != nil {
		return err
	}
	p.options.Pace()
	return nil
}

// saveHint saves the current object of a hint. That includes the object of any earlier version of the hint.
func (p *purge) saveHint(key ring.Key, dbKey []byte) error {
	hint, err := p.store.db.readWhole(key, dbKey, nil)
	if err != nil || !record.HintHasObject(hint) {
		return err
	}
	object, err := vclock.DecodeObject(hint[record.HintHeaderLen+record.DigestLen:])
	if err != nil {
		return p.store.db.reportCorruptObject(key, err)
	}
	return p.options.Save(key, object)
}

func (p *purge) deleteKeysWithValues(ctx context.Context, bucket string) error {
	for partition := range p.store.groups.partitions {
		err := p.scan(ctx, record.ListingRange(partition, bucket), func(dbKey, _ []byte) error {
			_, _, name, err := record.ParseListingKey(dbKey)
			if err != nil {
				return p.store.db.reportCorruptMetadata(err)
			}
			return p.deleteObject(p.store.groups.keyInPartition(partition, bucket, name))
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// deleteTombstones deletes the objects that have no listing entry. Garbage collection would remove them
// too, but only once all owners are up.
func (p *purge) deleteTombstones(ctx context.Context) error {
	return p.scan(ctx, record.KeySpaceRange(record.SpaceGCQueue), func(dbKey, _ []byte) error {
		group, _, bucket, name, err := record.ParseGCKey(dbKey)
		if err != nil {
			return p.store.db.reportCorruptMetadata(err)
		}
		if p.includes(bucket) {
			p.abandonOnError(bucket, p.deleteObject(p.store.groups.keyInPartition(group.Partition, bucket, name)))
		}
		return nil
	})
}

func (p *purge) deleteObject(key ring.Key) (err error) {
	var savedDigest uint64
	mustSave := p.mustSave(key.Bucket)
	if mustSave {
		savedDigest, err = p.saveObject(key)
		if err != nil {
			return err
		}
	}

	resumed := false
	removed, err := p.store.removeIf(key, func(_ ring.ReplicaGroup, _ vclock.Object, digest uint64) bool {
		// During the save, the generation may have resumed, taken a write, and ended again.
		overwritten := mustSave && digest != savedDigest
		resumed = overwritten || !p.includes(key.Bucket)
		return !resumed
	})
	if err != nil {
		return err
	}
	if resumed {
		return errGenerationResumed
	}
	if removed {
		p.deleted[key.Bucket]++
	}
	p.options.Pace()
	return nil
}

// saveObject returns the digest of the object that it has saved, or 0 if there is none.
func (p *purge) saveObject(key ring.Key) (uint64, error) {
	encoded, err := p.store.getWithoutCaching(key)
	if err != nil || encoded == nil {
		return 0, err
	}
	if !p.includes(key.Bucket) {
		return 0, errGenerationResumed
	}
	object, err := vclock.DecodeObject(encoded)
	if err != nil {
		return 0, p.store.db.reportCorruptObject(key, err)
	}
	return ring.Digest(encoded), p.options.Save(key, object)
}

// mustSave reports whether a generation is superseded. It may be dropped while it is being purged.
func (p *purge) mustSave(bucket string) bool {
	return p.store.groups.settings.GenerationState(bucket) != ring.GenerationDropped
}
