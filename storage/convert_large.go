package storage

import (
	"bytes"
	"fmt"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/admission"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/engine/directory"
	"github.com/rondodb/rondo/storage/record"
)

// This file converts directories from before format 13, whose records hold values of any size. Every reader accepts
// both forms, so only the few records of metadata are converted before the store opens.

// maxSplitStepBytes is how much one step of the conversion reads. Each step ends with a manual compaction.
const maxSplitStepBytes = 256 << 20

// moveCallerMetadata moves the caller's metadata to its current key space.
func (d *database) moveCallerMetadata() error {
	var batch leveldb.Batch
	err := d.scan(record.KeySpaceRange(record.SpaceFormerCallerMetadata), func(oldKey, value []byte) error {
		newKey := record.CallerMetadataKey(string(oldKey[1:]))
		newer, err := d.readRecord(newKey) // a salvage can bring the old record back
		if newer == nil {
			batch.Put(newKey, value)
		}
		batch.Delete(oldKey)
		return err
	})
	if err != nil || batch.Len() == 0 {
		return err
	}
	return d.writeSynced(&batch)
}

// splitLargeRecords takes the next step of the conversion, if there is one. The values of a step are on disk twice
// until it has compacted their old tables, so it uses at most a quarter of the space that clients have left.
func (d *DiskSpace) splitLargeRecords() error {
	if !d.db.dir.Identity().NeedsSplit || d.volume.isLow() {
		return nil
	}
	if d.unsplit == nil {
		d.unsplit = []util.Range{*record.KeySpaceRange(record.SpaceData), *record.KeySpaceRange(record.SpaceHint)}
	}
	room := int64(maxSplitStepBytes)
	if free, total, reserve := d.volume.usage(); total > 0 {
		room = min(room, (free-reserve)/4)
	}

	for len(d.unsplit) > 0 {
		keys := d.unsplit[0]
		end, hasLargeBlocks, err := d.db.splitRecordsFrom(keys, room)
		if err == nil && hasLargeBlocks {
			// A range within one block has the size 0.
			err = d.compactWithoutPause([]util.Range{{Start: keys.Start, Limit: end}}, -1)
		}
		if err != nil {
			return fmt.Errorf("convert large values: %w", err)
		}
		if !bytes.Equal(end, keys.Limit) {
			d.unsplit[0].Start = end
			return nil
		}
		d.unsplit = d.unsplit[1:]
	}

	if err := d.db.syncAndWait(); err != nil {
		return fmt.Errorf("convert large values: %w", err)
	}
	d.db.log.Info("all large values are stored in the current format")
	return d.db.dir.UpdateIdentity(func(identity *directory.Identity) { identity.NeedsSplit = false })
}

// splitRecordsFrom splits the large records at the start of a range, until it has written room bytes, or compactions
// fall behind. end is the key at which it has stopped.
func (d *database) splitRecordsFrom(keys util.Range, room int64) (end []byte, hasLargeBlocks bool, err error) {
	if !d.refs.acquire() {
		return nil, false, ErrClosed
	}
	defer d.refs.release()

	end = keys.Limit
	bytesRead := 0
	err = d.scan(&keys, func(dbKey, value []byte) error {
		if room <= 0 || bytesRead >= maxSplitStepBytes || d.backlog.current() >= admission.Paced || d.refs.isClosed() {
			end = bytes.Clone(dbKey)
			return errStopScan
		}
		bytesRead += len(dbKey) + len(value)
		key, err := record.ParseOwnerKey(dbKey)
		if err != nil {
			return d.reportCorruptObject(key, err)
		}
		// An interrupted step may have split records without compacting them.
		isLarge := len(value) >= record.SplitSize
		hasLargeBlocks = hasLargeBlocks || isLarge || dbKey[0] == record.SpaceHint || d.MayLoadLargeBlock(key.Token)
		if !isLarge {
			return nil
		}
		room -= int64(len(value))
		return d.splitRecord(key, dbKey)
	})
	return end, hasLargeBlocks, ignoreStopScan(err)
}

// splitRecord splits the record of an object or a hint, if it needs that. Nothing that is derived from it changes.
func (d *database) splitRecord(key ring.Key, dbKey []byte) error {
	stripe := d.stripeOf(key)
	stripe.Lock()
	defer stripe.Unlock()
	stored, value, err := d.readStored(d.DB, key, dbKey)
	if err != nil || stored.IsSplit() || !record.NeedsSplit(stored.outline) {
		return err
	}

	var batch leveldb.Batch
	resetBatch(&batch, stored.batchBytes(len(value), nil))
	defer recycleBatch(&batch)
	stored.replace(&batch, value, stored.outline, stored.planParts(stored.outline))
	return d.write(&batch)
}
