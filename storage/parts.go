package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/buffers"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// Large values are stored in parts, apart from the record of their object or hint (Lu et al., "WiscKey", FAST 2016).
// A record and its parts change in one batch, under the key's stripe. Only a salvage can separate them; see
// parts_repair.go.

// storedObject is the record of an object or a hint. It is zero if there is none, or if a hint has no object.
type storedObject struct {
	record.StoredObject
	key     ring.Key
	dbKey   []byte
	outline vclock.Object // Outline, decoded
}

// parseStored validates and decodes a record of an object or a hint. value may be nil.
func parseStored(key ring.Key, dbKey, value []byte) (stored storedObject, err error) {
	stored = storedObject{key: key, dbKey: dbKey}
	if value != nil {
		stored.StoredObject, stored.outline, err = record.ParseObject(dbKey, value)
	}
	return stored, err
}

// readStored reads a record without its parts. value is nil if the record does not exist.
func (d *database) readStored(reader dbReader, key ring.Key, dbKey []byte) (stored storedObject, value []byte, err error) {
	value, err = d.readRecordFrom(reader, dbKey)
	if err != nil {
		return stored, nil, err
	}
	stored, err = parseStored(key, dbKey, value)
	if err != nil {
		return stored, nil, d.reportCorruptObject(key, err)
	}
	return stored, value, nil
}

// errBadParts means that the parts of a record are missing, or do not match it.
var errBadParts = fmt.Errorf("%w: a large value is incomplete", ErrCorrupt)

// joinParts returns the digest of a split object followed by its whole encoding. The caller owns the bytes.
// appendPart appends nothing for a missing part.
func joinParts(stored *storedObject, appendPart func(dst, partKey []byte) ([]byte, error)) (value []byte, err error) {
	var partKey []byte
	remaining := stored.Values
	value = binary.BigEndian.AppendUint64(buffers.Get(record.DigestLen+stored.Size), stored.Digest)
	value = vclock.AppendObjectFunc(value, stored.outline, func(dst []byte, sibling int) []byte {
		if len(remaining) == 0 || remaining[0].Sibling != sibling {
			inline := stored.outline.Siblings[sibling].Value
			return append(binary.AppendUvarint(dst, uint64(len(inline))), inline...)
		}
		ref := remaining[0]
		remaining = remaining[1:]
		dst = binary.AppendUvarint(dst, uint64(ref.Size))
		for i := 0; i < ref.Parts() && err == nil; i++ {
			partKey = record.AppendPartKey(partKey[:0], stored.dbKey, ref.ID, i)
			dst, err = appendPart(dst, partKey)
		}
		return dst
	})
	if err == nil && ring.Digest(value[record.DigestLen:]) != stored.Digest {
		err = errBadParts
	}
	return value, err
}

// partReader returns an appendPart for joinParts.
func (d *database) partReader(reader dbReader) func(dst, partKey []byte) ([]byte, error) {
	return func(dst, partKey []byte) ([]byte, error) {
		if dst, ok := d.AppendPart(dst, partKey); ok { // a part never changes, so any table that has it is right
			return dst, nil
		}
		part, err := d.readRecordFrom(reader, partKey)
		return append(dst, part...), err
	}
}

// loadParts is joinParts, and reports errBadParts. reader must be a snapshot that has the record, unless the caller
// holds the key's stripe.
func (d *database) loadParts(reader dbReader, stored *storedObject) ([]byte, error) {
	value, err := joinParts(stored, d.partReader(reader))
	if errors.Is(err, errBadParts) {
		return nil, d.reportCorruptObject(stored.key, err)
	}
	return value, err
}

// wholeObject returns the object of a record with all its values. reader is as for loadParts.
func (d *database) wholeObject(reader dbReader, stored *storedObject) (vclock.Object, error) {
	if !stored.IsSplit() {
		return stored.outline, nil
	}
	value, err := d.loadParts(reader, stored)
	if err != nil {
		return vclock.Object{}, err
	}
	return vclock.DecodeObject(value[record.DigestLen:])
}

// readWhole returns a record as it would be if it were not split, or nil if it does not exist. The caller need not
// hold the key's stripe, and owns the bytes. memory may be nil; it is resized for a split object.
func (d *database) readWhole(key ring.Key, dbKey []byte, memory *budget.Grant) ([]byte, error) {
	stored, value, err := d.readStored(d.DB, key, dbKey)
	if err != nil || !stored.IsSplit() {
		return value, err
	}
	reserveObject(memory, stored.Size)

	whole, err := joinParts(&stored, d.partReader(d.DB))
	if errors.Is(err, errBadParts) {
		// A write may have deleted the parts of that record, so read it again together with them.
		var snapshot *leveldb.Snapshot
		snapshot, err = d.GetSnapshot()
		if err != nil {
			return nil, fmt.Errorf("take snapshot: %w", err)
		}
		defer snapshot.Release()
		stored, value, err = d.readStored(snapshot, key, dbKey)
		if err != nil || !stored.IsSplit() {
			return value, err
		}
		whole, err = d.loadParts(snapshot, &stored)
	}
	if err != nil || dbKey[0] != record.SpaceHint {
		return whole, err
	}
	return slices.Concat(value[:record.HintHeaderLen], whole), nil
}

// planParts returns the references to the values of an object that replaces s, or nil if it needs no split. A value
// that s already has keeps its parts, so that a new sibling or a lock does not write it again.
func (s *storedObject) planParts(next vclock.Object) (values []record.ValueRef) {
	if !record.NeedsSplit(next) {
		return nil
	}
	// Each lock gives a register a new dot. Its revision stays, but two leaders can use one for different values.
	type versionID struct {
		dot        vclock.Dot
		time, hash uint64
		size       int
	}
	identify := func(version *vclock.Sibling, ref record.ValueRef) versionID {
		if version.Dot.Actor == vclock.Register {
			return versionID{time: version.Time, hash: ref.Hash, size: ref.Size}
		}
		return versionID{version.Dot, version.Time, ref.Hash, ref.Size}
	}
	storedIDs := map[versionID]uint64{}
	for _, ref := range s.Values {
		storedIDs[identify(&s.outline.Siblings[ref.Sibling], ref)] = ref.ID
	}

	for i := range next.Siblings {
		version := &next.Siblings[i]
		if !record.IsStoredApart(version.Value) {
			continue
		}
		ref := record.ValueRef{Sibling: i, Size: len(version.Value), Hash: ring.Digest(version.Value)}
		ref.ID = storedIDs[identify(version, ref)]
		for ref.ID == record.CopyID {
			ref.ID = rand.Uint64()
		}
		values = append(values, ref)
	}
	return values
}

// replace adds the replacement of s and its parts to a batch. whole is the new record as it would be if it were not
// split, or nil to delete it. next is its object, and values is the result of planParts for that.
func (s *storedObject) replace(batch *leveldb.Batch, whole []byte, next vclock.Object, values []record.ValueRef) {
	if s.IsSplit() || len(values) > 0 {
		s.replaceParts(batch, next, values)
	}
	switch {
	case len(values) > 0:
		split := splitRecord(s.dbKey, whole, next, values)
		batch.Put(s.dbKey, split)
		batch.Put(record.AppendPartKey(nil, s.dbKey, record.CopyID, 0), split)
		return
	case whole == nil:
		batch.Delete(s.dbKey)
	default:
		batch.Put(s.dbKey, whole)
	}
	if s.IsSplit() {
		batch.Delete(record.AppendPartKey(nil, s.dbKey, record.CopyID, 0))
	}
}

// replaceParts adds the parts of the new values to a batch, and deletes those of the values that are gone.
func (s *storedObject) replaceParts(batch *leveldb.Batch, next vclock.Object, values []record.ValueRef) {
	obsolete := map[uint64]record.ValueRef{} // by ID
	for _, ref := range s.Values {
		obsolete[ref.ID] = ref
	}
	var partKey []byte
	for _, ref := range values {
		if _, isStored := obsolete[ref.ID]; isStored {
			delete(obsolete, ref.ID)
			continue
		}
		value := next.Siblings[ref.Sibling].Value
		for i := range ref.Parts() {
			partKey = record.AppendPartKey(partKey[:0], s.dbKey, ref.ID, i)
			batch.Put(partKey, value[i*record.PartSize:min((i+1)*record.PartSize, len(value))])
		}
	}
	for _, ref := range obsolete {
		for i := range ref.Parts() {
			partKey = record.AppendPartKey(partKey[:0], s.dbKey, ref.ID, i)
			batch.Delete(partKey)
		}
	}
}

// splitRecord returns the split form of a whole record.
func splitRecord(dbKey, whole []byte, object vclock.Object, values []record.ValueRef) []byte {
	headerLen := 0
	if dbKey[0] == record.SpaceHint {
		headerLen = record.HintHeaderLen
	}
	return record.AppendSplitObject(slices.Clone(whole[:headerLen]), record.StoredObject{
		Digest:  binary.BigEndian.Uint64(whole[headerLen:]),
		Size:    len(whole) - headerLen - record.DigestLen,
		Outline: vclock.AppendObject(nil, record.WithoutSplitValues(object, values)),
		Values:  values,
	})
}

// batchBytes returns about how many bytes replace adds to a batch for a record of the given size and its values.
func (s *storedObject) batchBytes(size int, values []record.ValueRef) int {
	parts := (size + s.Size) / record.PartSize
	for _, ref := range values {
		if slices.ContainsFunc(s.Values, func(stored record.ValueRef) bool { return stored.ID == ref.ID }) {
			size -= ref.Size
		}
	}
	return size + (parts+4)*(len(s.dbKey)+32)
}
