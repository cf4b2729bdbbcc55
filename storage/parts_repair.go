package storage

import (
	"bytes"
	"errors"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/engine/directory"
	"github.com/rondodb/rondo/storage/record"
)

// A salvage drops single blocks, tables or batches. That can leave a record without its parts, or parts without their
// record. This file makes them match again.

// reconcileParts gives every split record all its parts, or deletes it. Unless keepOrphans is set, it also deletes
// the parts that belong to no record. Open calls it after a salvage, before any other write is possible.
func (d *database) reconcileParts(keepOrphans bool) error {
	var previous []byte
	err := d.scan(record.KeySpaceRange(record.SpaceParts), func(partKey, _ []byte) error {
		owner, _, err := record.ParsePartKey(partKey)
		if err != nil {
			return d.reportCorruptObject(ring.Key{}, err)
		}
		if !bytes.Equal(owner, previous) {
			previous = bytes.Clone(owner)
			err = d.reconcileRecord(owner, keepOrphans)
		}
		if err != nil || keepOrphans {
			return err
		}
		return d.deleteIfOrphaned(partKey)
	})
	if err != nil {
		return err
	}

	// The split records that still have no copy have lost all their parts.
	visit := func(dbKey, value []byte) error {
		if stored, _, err := record.ParseObject(dbKey, value); err != nil || !stored.IsSplit() {
			return nil // the next reader reports a corrupt record
		}
		copied, err := d.readRecord(record.AppendPartKey(nil, dbKey, record.CopyID, 0))
		if err != nil || copied != nil {
			return err
		}
		return d.reconcileRecord(dbKey, keepOrphans)
	}
	if err := d.scan(record.KeySpaceRange(record.SpaceData), visit); err != nil {
		return err
	}
	return d.scan(record.KeySpaceRange(record.SpaceHint), visit)
}

// reconcileRecord keeps the newer of a record and its copy, of those that are complete. If neither is, it deletes the
// record.
func (d *database) reconcileRecord(dbKey []byte, keepOrphans bool) error {
	copyKey := record.AppendPartKey(nil, dbKey, record.CopyID, 0)
	current, currentErr := d.readRecord(dbKey)
	copied, copyErr := d.readRecord(copyKey)
	if err := errors.Join(currentErr, copyErr); err != nil {
		return err
	}
	stored, whole, err := d.readIfComplete(dbKey, current)
	if err != nil {
		return err
	}
	isComplete := current != nil && (whole != nil || !stored.IsSplit())
	if isComplete && bytes.Equal(current, copied) {
		return nil
	}
	storedCopy, wholeCopy, err := d.readIfComplete(dbKey, copied)
	if err != nil {
		return err
	}
	// A hint without an object has no clock, but is never older.
	clock := stored.outline.Clock
	isOlder := stored.Size > 0 && storedCopy.outline.Clock.Covers(clock) && !clock.Covers(storedCopy.outline.Clock)

	var batch leveldb.Batch
	switch {
	case wholeCopy != nil && (!isComplete || isOlder):
		batch.Put(dbKey, copied)
	case !stored.IsSplit():
		return nil
	case isComplete:
		batch.Put(copyKey, current)
	default:
		batch.Delete(dbKey)
		if keepOrphans {
			batch.Put(copyKey, current) // a quarantined file may have the missing parts
		}
	}
	return d.write(&batch)
}

// readIfComplete returns the encoded object of a split record, or nil if the record is nil, is not split, or lacks
// parts.
func (d *database) readIfComplete(dbKey, value []byte) (stored storedObject, object []byte, err error) {
	key, err := record.ParseOwnerKey(dbKey)
	if err == nil {
		stored, err = parseStored(key, dbKey, value)
	}
	if err != nil {
		return stored, nil, d.reportCorruptObject(key, err)
	}
	if !stored.IsSplit() {
		return stored, nil, nil
	}
	// Unlike loadParts, this must not accept a deleted part, which a compaction will drop.
	whole, err := joinParts(&stored, func(dst, partKey []byte) ([]byte, error) {
		part, err := d.readRecord(partKey)
		return append(dst, part...), err
	})
	if errors.Is(err, errBadParts) {
		return stored, nil, nil
	}
	return stored, whole[record.DigestLen:], err
}

// putBackPart stores a part from a quarantined file. It adds the records that may need the part to candidates, by
// their database key.
func (d *database) putBackPart(partKey, value []byte, candidates map[string][][]byte) error {
	owner, id, err := record.ParsePartKey(partKey)
	if err != nil {
		return err
	}
	key, _ := record.ParseOwnerKey(owner) // ParsePartKey has checked it
	stripe := d.stripeOf(key)
	stripe.Lock()
	defer stripe.Unlock()
	copied, err := d.readRecord(record.AppendPartKey(nil, owner, record.CopyID, 0))
	if err != nil {
		return err
	}

	if _, isKnown := candidates[string(owner)]; !isKnown {
		candidates[string(owner)] = [][]byte{copied}
	}
	if id == record.CopyID {
		candidates[string(owner)] = append(candidates[string(owner)], bytes.Clone(value))
		if copied != nil {
			return nil
		}
	}
	var batch leveldb.Batch
	batch.Put(partKey, value)
	return d.write(&batch)
}

// deleteOrphanedParts deletes the parts that were kept for quarantined files, or came from them.
func (d *database) deleteOrphanedParts() error {
	err := d.scan(record.KeySpaceRange(record.SpaceParts), func(partKey, _ []byte) error { return d.deleteIfOrphaned(partKey) })
	if err != nil {
		return err
	}
	if err := d.disk.SyncAll(); err != nil {
		return err
	}
	return d.dir.UpdateIdentity(func(identity *directory.Identity) { identity.KeepsOrphans = false })
}

// deleteIfOrphaned deletes a part unless its owner's record refers to it.
func (d *database) deleteIfOrphaned(partKey []byte) error {
	owner, id, err := record.ParsePartKey(partKey)
	if err != nil {
		return d.reportCorruptObject(ring.Key{}, err)
	}
	key, _ := record.ParseOwnerKey(owner) // ParsePartKey has checked it
	stripe := d.stripeOf(key)
	stripe.Lock()
	defer stripe.Unlock()
	stored, _, err := d.readStored(d.DB, key, owner)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(stored.Values, func(ref record.ValueRef) bool { return ref.ID == id || id == record.CopyID }) {
		return nil
	}
	var batch leveldb.Batch
	batch.Delete(partKey)
	return d.write(&batch)
}
