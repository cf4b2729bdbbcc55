package storage

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// The garbage collection queue has only the time at which the last value of a key expires. Watchers must also
// learn of earlier ones, so a key with siblings has an entry for each expiry in record.SpaceSiblingExpiries.

func siblingExpiryTimes(siblings []vclock.Sibling) []uint64 {
	if len(siblings) < 2 {
		return nil
	}
	return expiryTimes(siblings)
}

// putSiblingExpiries adds the changes of a key's entries to a batch. Once that is written, the caller must
// call announceSiblingExpiries.
func putSiblingExpiries(batch *leveldb.Batch, key ring.Key, before, after []vclock.Sibling) {
	times := siblingExpiryTimes(after)
	for _, at := range siblingExpiryTimes(before) {
		if !slices.Contains(times, at) {
			batch.Delete(record.SiblingExpiryKey(at, key.Bucket, key.Name))
		}
	}
	for _, at := range times {
		batch.Put(record.SiblingExpiryKey(at, key.Bucket, key.Name), nil)
	}
}

func (o *Objects) announceSiblingExpiries(siblings []vclock.Sibling) {
	for _, at := range siblingExpiryTimes(siblings) {
		o.siblingExpiryHead.lowerTo(at)
	}
}

// scanSiblingExpiries is scanExpired for keys with siblings.
func (gc *TombstoneGC) scanSiblingExpiries(since, until uint64, yield func(bucket, name string)) error {
	if err := gc.backfillSiblingExpiries(); err != nil {
		return err
	}
	head := &gc.objects.siblingExpiryHead
	if head.time.Load() > until {
		return nil
	}
	keys := record.KeySpaceRange(record.SpaceSiblingExpiries)
	keys.Start = record.SiblingExpiryKey(since+1, "", "")
	return gc.scanExpired(head, keys, record.ParseSiblingExpiryKey, until, yield)
}

// backfillSiblingExpiries adds the entries that a directory of an earlier release lacks, or that a damaged one
// has lost. It reads the listing index once in each generation of the trees, and only if somebody watches.
func (gc *TombstoneGC) backfillSiblingExpiries() error {
	if gc.isBackfilled.Load() {
		return nil
	}
	// During a rebuild, the listing index may lack keys.
	if gc.trees.countRebuildingPartitions() > 0 || gc.db.volume.isLow() {
		return nil
	}
	doneKey := record.MetadataKey(record.MetaSiblingExpiries)
	generation := binary.BigEndian.AppendUint64(nil, gc.trees.generation)
	doneIn, err := gc.db.readRecord(doneKey)
	if err != nil {
		return err
	}
	if !bytes.Equal(doneIn, generation) {
		if err := gc.db.scan(record.KeySpaceRange(record.SpaceListing), gc.backfillKey); err != nil {
			return err
		}
		if err := gc.db.putSynced(doneKey, generation); err != nil {
			return err
		}
	}
	gc.isBackfilled.Store(true)
	return nil
}

func (gc *TombstoneGC) backfillKey(listingKey, value []byte) error {
	entry, err := record.ParseListingEntry(value)
	if err != nil {
		return gc.db.reportCorruptMetadata(err)
	}
	if entry.State == vclock.Live && entry.FirstExpiry == entry.LastExpiry {
		return nil // all values expire together, or never
	}
	partition, bucket, name, err := record.ParseListingKey(listingKey)
	if err != nil {
		return gc.db.reportCorruptMetadata(err)
	}

	key := gc.groups.keyInPartition(partition, bucket, name)
	stripe := gc.db.stripeOf(key)
	stripe.Lock()
	defer stripe.Unlock()
	object, err := gc.db.loadVersions(key)
	if err != nil {
		return err
	}
	var batch leveldb.Batch
	putSiblingExpiries(&batch, key, nil, object.Siblings)
	if batch.Len() == 0 {
		return nil
	}
	defer gc.objects.announceSiblingExpiries(object.Siblings)
	return gc.db.write(&batch)
}
