package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/fields"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// FieldIndexes holds the secondary indexes of all buckets. An index finds the keys of a bucket by
// JSON fields of their values (package fields), and covers only this node's objects. Every write
// changes the entries in the same batch as the object, so an index that is complete stays so.
// FieldIndexes is safe for concurrent use.
type FieldIndexes struct {
	db      *database
	groups  *groupTable
	space   *DiskSpace
	listing *ListingIndex
	trees   *MerkleTrees

	mu       pacing.Mutex                             // held while the set of indexes changes
	byBucket atomic.Pointer[map[string][]*fieldIndex] // replaced, never modified
}

func newFieldIndexes(db *database, groups *groupTable, space *DiskSpace, listing *ListingIndex, trees *MerkleTrees) *FieldIndexes {
	f := &FieldIndexes{db: db, groups: groups, space: space, listing: listing, trees: trees}
	f.byBucket.Store(&map[string][]*fieldIndex{})
	return f
}

// fieldIndex is one secondary index.
type fieldIndex struct {
	id     uint64 // prefixes its entries; random, and never reused
	bucket string
	fields string // the indexed fields, in the notation of package fields
	sparse bool   // see fields.Index

	complete    atomic.Bool  // all objects have their entries
	keysScanned atomic.Int64 // progress of build

	// mayHaveOversized is set before the first entry in fields.OversizedRange is written. It saves
	// OversizedKeys from reading the other indexes.
	mayHaveOversized atomic.Bool
}

func (x *fieldIndex) definition() fields.Index {
	return fields.Index{Fields: x.fields, Sparse: x.sparse}
}

// The flags in the definition of an index.
const (
	indexComplete    = 1 << iota
	indexLongEntries // since format 5; before, values were truncated at 2,048 bytes
	indexMembers     // since format 7; before, counters, arrays and sets had no entries

	// indexAllEntries is set since format 9, except in a sparse index. Before, all compound indexes were
	// sparse, and all oversized keys unindexed.
	indexAllEntries
)

// isOutdated reports whether an index that was stored with these flags may lack entries.
func (x *fieldIndex) isOutdated(flags byte) bool {
	if x.definition().IsCompound() {
		return flags&indexLongEntries == 0 // SetIndexes replaces one that is sparse and must not be
	}
	if x.mayHaveOversized.Load() {
		return flags&indexAllEntries == 0
	}
	return flags&indexMembers == 0
}

// putDefinition adds the index's record.MetaFieldIndex record to a batch.
func (x *fieldIndex) putDefinition(batch *leveldb.Batch, complete bool) {
	flags := byte(indexLongEntries | indexMembers)
	if !x.sparse {
		flags |= indexAllEntries
	}
	if complete {
		flags |= indexComplete
	}
	batch.Put(record.FieldIndexKey(x.id), record.AppendBucketAndName([]byte{flags}, x.bucket, x.fields))
}

// indexesOfBucket returns the indexes that writes to a bucket must update. It is called for every
// write.
func (f *FieldIndexes) indexesOfBucket(bucket string) []*fieldIndex {
	if all := *f.byBucket.Load(); len(all) > 0 {
		return all[bucket]
	}
	return nil
}

// get returns an index, or nil if there is none.
func (f *FieldIndexes) get(bucket, fields string) *fieldIndex {
	for _, index := range f.indexesOfBucket(bucket) {
		if index.fields == fields {
			return index
		}
	}
	return nil
}

// exists reports whether an index has not been dropped.
func (f *FieldIndexes) exists(index *fieldIndex) bool {
	return slices.Contains(f.indexesOfBucket(index.bucket), index)
}

// idExists reports whether any index has this ID.
func (f *FieldIndexes) idExists(id uint64) bool {
	for _, indexes := range *f.byBucket.Load() {
		if slices.ContainsFunc(indexes, func(index *fieldIndex) bool { return index.id == id }) {
			return true
		}
	}
	return false
}

// load loads the definitions of the indexes. After a start that skipped records, any entry may be
// wrong, so load drops all indexes, and the next SetIndexes rebuilds them. It does the same with outdated ones.
func (f *FieldIndexes) load() error {
	byBucket := map[string][]*fieldIndex{}
	var changes leveldb.Batch
	prefixLen := len(record.MetadataKey(record.MetaFieldIndex))
	err := f.db.scanMetadata(record.MetaFieldIndex, func(dbKey, value []byte) error {
		if f.db.skippedRecords {
			changes.Delete(dbKey)
			return nil
		}
		bucket, names, err := record.ParseBucketAndName(value[min(len(value), 1):])
		if len(dbKey) != prefixLen+8 || err != nil {
			return f.db.reportCorruptMetadata(fmt.Errorf("%q is %x", dbKey, value))
		}
		index := &fieldIndex{id: binary.BigEndian.Uint64(dbKey[prefixLen:]), bucket: bucket, fields: names}
		index.complete.Store(value[0]&indexComplete != 0)
		index.sparse = index.definition().IsCompound() && value[0]&indexAllEntries == 0
		index.mayHaveOversized.Store(f.probeForOversizedKeys(index))
		if index.isOutdated(value[0]) {
			f.db.log.Info("rebuilding an index of an older format", "bucket", ring.BucketName(bucket), "fields", names)
			changes.Delete(dbKey)
			return nil
		}
		if !index.sparse && value[0]&indexAllEntries == 0 { // its entries are the same in the current format
			index.putDefinition(&changes, index.complete.Load())
		}
		byBucket[bucket] = append(byBucket[bucket], index)
		return nil
	})
	f.byBucket.Store(&byBucket)
	if err != nil || changes.Len() == 0 {
		return err
	}
	return f.db.writeSynced(&changes)
}

// probeForOversizedKeys reports whether an index of any format may have oversized keys. A read error counts
// as yes, and is left to later reads, because a damaged index must not prevent the start.
func (f *FieldIndexes) probeForOversizedKeys(index *fieldIndex) bool {
	iter := newUncachedIterator(f.db.DB, &util.Range{
		Start: record.AppendFieldKey(nil, index.id, fields.OversizedRange.From),
		Limit: record.AppendFieldKey(nil, index.id, fields.UnindexedRange.To),
	})
	defer iter.Release()
	return iter.First() || iter.Error() != nil
}

// resumeBackgroundTasks continues the builds and cleanups that the previous run did not finish.
func (f *FieldIndexes) resumeBackgroundTasks() {
	for _, indexes := range *f.byBucket.Load() {
		for _, index := range indexes {
			if !index.complete.Load() {
				f.startBuild(index)
			}
		}
	}
	f.startOrphanCleanup()
}

func (f *FieldIndexes) startBuild(index *fieldIndex) {
	f.db.runInBackground("build index", func() error { return f.backfillIndex(index) })
}

func (f *FieldIndexes) startOrphanCleanup() {
	f.db.runInBackground("delete entries of dropped indexes", f.deleteOrphanedEntries)
}

// SetIndexes defines which indexes exist. wanted has them by bucket, and only compound ones may be
// sparse. New indexes are built in the background, and the entries of all others are deleted
// in the background. The definitions are stored, and stay in effect until the next call.
func (f *FieldIndexes) SetIndexes(wanted map[string][]fields.Index) error {
	if err := f.db.beginOperation("set indexes"); err != nil {
		return err
	}
	defer f.db.refs.release()
	f.mu.Lock()
	defer f.mu.Unlock()

	next := map[string][]*fieldIndex{}
	var batch leveldb.Batch
	var added []*fieldIndex
	for bucket, definitions := range wanted {
		for _, definition := range definitions {
			index := f.get(bucket, definition.Fields)
			if index == nil || index.sparse != definition.Sparse {
				index = &fieldIndex{id: rand.Uint64(), bucket: bucket, fields: definition.Fields, sparse: definition.Sparse}
				index.putDefinition(&batch, false)
				added = append(added, index)
			}
			next[bucket] = append(next[bucket], index)
		}
	}
	droppedAny := false
	for bucket, indexes := range *f.byBucket.Load() {
		for _, index := range indexes {
			if !slices.Contains(next[bucket], index) {
				batch.Delete(record.FieldIndexKey(index.id))
				droppedAny = true
			}
		}
	}
	if batch.Len() == 0 {
		return nil
	}

	// The journal preserves order. So an index is defined before it has an entry, and its definition
	// is deleted before the first write that no longer updates its entries.
	if err := f.db.write(&batch); err != nil {
		return fmt.Errorf("set indexes: %w", err)
	}
	unlock := f.db.lockAll()
	f.byBucket.Store(&next)
	unlock()

	for _, index := range added {
		f.startBuild(index)
	}
	if droppedAny {
		f.startOrphanCleanup()
	}
	return nil
}

// Find calls yield for the entries of an index in [from, to), in ascending or reverse order, until
// yield returns false. An entry consists of an indexed value of size bytes, followed by the name of
// the key that has it. The values of all siblings are indexed, whether or not they have expired.
// complete is false if the index does not exist or is still being built, so that entries may be
// missing.
func (f *FieldIndexes) Find(bucket, fields, from, to string, reverse bool, yield func(entry string, size int) bool) (complete bool, err error) {
	if err := f.db.beginOperation("search index"); err != nil {
		return false, err
	}
	defer f.db.refs.release()
	index := f.get(bucket, fields)
	if index == nil || !index.complete.Load() {
		return false, nil
	}

	keys := util.Range{
		Start: record.AppendFieldKey(nil, index.id, from),
		Limit: record.AppendFieldKey(nil, index.id, to),
	}
	_, err = f.db.scanIndex(keys, reverse, func(dbKey, value []byte) (bool, error) {
		if _, _, err := record.ParseFieldEntry(dbKey, value); err != nil {
			return false, f.db.reportCorruptMetadata(err)
		}
		return yield(string(dbKey[record.FieldPrefixLen:]), int(binary.BigEndian.Uint16(value))), nil
	})
	return f.exists(index), err // the index may have been dropped during the scan
}

// IndexBuilds calls yield, ordered by bucket, for the indexes that are being built. done is the
// number of keys indexed so far, and keys is the number of keys in the bucket.
func (f *FieldIndexes) IndexBuilds(yield func(bucket, index string, done, keys int64)) {
	all := *f.byBucket.Load()
	for _, bucket := range slices.Sorted(maps.Keys(all)) {
		for _, index := range all[bucket] {
			if !index.complete.Load() {
				yield(bucket, index.fields, index.keysScanned.Load(), f.listing.live.inBucket(bucket))
			}
		}
	}
}

// OversizedKeys calls yield for up to limit keys of each complete index that exceed its limit on entries,
// ordered by bucket and index. It reads only indexes that have had such a key since the start.
func (f *FieldIndexes) OversizedKeys(limit int, yield func(bucket, index, key string)) error {
	var affected []*fieldIndex
	for _, indexes := range *f.byBucket.Load() {
		for _, index := range indexes {
			if index.mayHaveOversized.Load() {
				affected = append(affected, index)
			}
		}
	}
	slices.SortStableFunc(affected, func(a, b *fieldIndex) int { return strings.Compare(a.bucket, b.bucket) })

	for _, index := range affected {
		count := 0
		_, err := f.Find(index.bucket, index.fields, fields.OversizedRange.From, fields.OversizedRange.To, false, func(entry string, size int) bool {
			yield(index.bucket, index.fields, entry[size:])
			count++
			return count < limit
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// indexChange adds or deletes one entry of a field index.
type indexChange struct {
	dbKey     []byte
	valueSize int // of the indexed value in dbKey; entryDeleted deletes the entry
}

// Special values of indexChange.valueSize.
const (
	entryDeleted   = 0
	entryUnchanged = -1 // used only within diffIndexEntries
)

// entryChangesFor returns the changes of index entries that replacing old by new requires.
func (f *FieldIndexes) entryChangesFor(key ring.Key, old, new vclock.Object) []indexChange {
	if indexes := f.indexesOfBucket(key.Bucket); len(indexes) > 0 {
		return diffIndexEntries(indexes, key.Name, old, new)
	}
	return nil
}

// diffIndexEntries compares the entries of two objects with the same name in the given indexes.
func diffIndexEntries(indexes []*fieldIndex, name string, old, new vclock.Object) (changes []indexChange) {
	var definitions []fields.Index
	for _, index := range indexes {
		definitions = append(definitions, index.definition())
	}
	oldValues := entryValues(name, old, definitions)
	newValues := entryValues(name, new, definitions)

	for i, index := range indexes {
		sizes := map[string]int{} // by entry
		for _, value := range oldValues[i] {
			entry, _ := fields.IndexEntry(value, name)
			sizes[entry] = entryDeleted
		}
		for _, value := range newValues[i] {
			entry, size := fields.IndexEntry(value, name)
			if previous, ok := sizes[entry]; ok && (previous == entryDeleted || previous == entryUnchanged) {
				size = entryUnchanged
			}
			if value < fields.UnindexedRange.To {
				// Always write a marker. Format 8 counted very long members differently, and may lack it.
				size = len(value)
				index.mayHaveOversized.Store(true)
			}
			sizes[entry] = size
		}
		for entry, size := range sizes {
			if size != entryUnchanged {
				dbKey := record.AppendFieldKey(nil, index.id, entry)
				changes = append(changes, indexChange{dbKey: dbKey, valueSize: size})
			}
		}
	}
	return changes
}

// entryValues is fields.EntryValues, with the entries in fields.LockedRange.
func entryValues(name string, object vclock.Object, definitions []fields.Index) [][]string {
	values := fields.EntryValues(name, object, definitions)
	if register.HasUnawaitedLock(object) {
		for i := range values {
			values[i] = append(values[i], fields.LockedRange.From)
		}
	}
	return values
}

// putIndexChanges adds changes of index entries to a batch.
func putIndexChanges(batch *leveldb.Batch, changes []indexChange) {
	for _, c := range changes {
		if c.valueSize == entryDeleted {
			batch.Delete(c.dbKey)
			continue
		}
		batch.Put(c.dbKey, binary.BigEndian.AppendUint16(nil, uint16(c.valueSize)))
	}
}

// backfillIndex adds the entries of all objects that existed before the index, and marks it as
// complete.
func (f *FieldIndexes) backfillIndex(index *fieldIndex) error {
	if err := f.trees.rebuildOutdatedPartitions(); err != nil { // until then, the listing index may lack keys
		return err
	}
	index.keysScanned.Store(0)
	for partition := range f.groups.partitions {
		err := f.db.scan(record.ListingRange(partition, index.bucket), func(dbKey, _ []byte) error {
			_, _, name, err := record.ParseListingKey(dbKey)
			if err != nil {
				return f.db.reportCorruptMetadata(err)
			}
			index.keysScanned.Add(1)
			entries, err := f.indexObject(index, f.groups.keyInPartition(partition, index.bucket, name))
			if err != nil {
				return err
			}
			return f.db.admitIndexEntries(max(1, entries))
		})
		if errors.Is(err, errStopScan) {
			return nil
		}
		if err != nil {
			return err
		}
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.exists(index) {
		return nil
	}
	var batch leveldb.Batch
	index.putDefinition(&batch, true)
	if err := f.db.write(&batch); err != nil {
		return err
	}
	index.complete.Store(true)
	f.db.log.Info("index is complete", "bucket", ring.BucketName(index.bucket), "fields", index.fields, "keys", index.keysScanned.Load())
	return nil
}

// indexObject adds the entries of one object to an index, and returns their number. It returns
// errStopScan if the index has been dropped.
func (f *FieldIndexes) indexObject(index *fieldIndex, key ring.Key) (int, error) {
	if err := f.db.checkWritable(); err != nil {
		return 0, err
	}
	stripe := f.db.stripeOf(key)
	stripe.Lock()
	defer stripe.Unlock()
	if !f.exists(index) {
		return 0, errStopScan
	}
	object, err := f.db.loadObject(key)
	if err != nil {
		return 0, err
	}

	var batch leveldb.Batch
	putIndexChanges(&batch, diffIndexEntries([]*fieldIndex{index}, key.Name, vclock.Object{}, object))
	if batch.Len() == 0 {
		return 0, nil
	}
	return batch.Len(), f.db.write(&batch)
}

// deleteOrphanedEntries deletes the entries of all indexes that have been dropped.
func (f *FieldIndexes) deleteOrphanedEntries() error {
	for rest := record.KeySpaceRange(record.SpaceFields); ; {
		// Each scan ends at the first entry of an index that exists.
		var batch leveldb.Batch
		var id, droppedID uint64 // droppedID saves a lookup for each of its entries, which may be millions
		err := f.db.scan(rest, func(dbKey, value []byte) (err error) {
			id, _, err = record.ParseFieldEntry(dbKey, value)
			if err != nil {
				return f.db.reportCorruptMetadata(err)
			}
			if id != droppedID && f.idExists(id) {
				return errStopScan
			}
			droppedID = id
			f.space.recordHintOrIndexResize(int64(len(dbKey)+len(value)), 0)
			batch.Delete(dbKey)
			if batch.Len() < entryDeletesPerBatch {
				return nil
			}
			return f.flushDeletes(&batch)
		})
		if ignoreStopScan(err) != nil {
			return err
		}
		isLast := err == nil || id == math.MaxUint64
		if err := f.flushDeletes(&batch); err != nil || isLast {
			return err
		}
		rest.Start = record.AppendFieldKey(nil, id+1, "")
	}
}

const entryDeletesPerBatch = 1000

// flushDeletes waits for admission control, and then writes and resets a batch.
func (f *FieldIndexes) flushDeletes(batch *leveldb.Batch) error {
	if batch.Len() == 0 {
		return nil
	}
	defer batch.Reset()
	if err := f.db.admitIndexEntries(batch.Len()); err != nil {
		return err
	}
	return f.db.write(batch)
}
