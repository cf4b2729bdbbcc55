package storage

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"
	lderrors "github.com/syndtr/goleveldb/leveldb/errors"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
)

// ScannedObject is an object that a scan has reached. Its large values are read only on demand.
type ScannedObject struct {
	Size int // of the encoding, in bytes

	encoded []byte
	load    func() ([]byte, error) // nil unless the object is split
}

// NewScannedObject returns an object that needs no further read.
func NewScannedObject(encoded []byte) ScannedObject {
	return ScannedObject{Size: len(encoded), encoded: encoded}
}

// Load returns the encoding, which is valid until the scan continues. If ok is false, a large value is unreadable.
// The scan then reports that as it does for any other object.
func (s ScannedObject) Load() (encoded []byte, ok bool) {
	if s.load == nil {
		return s.encoded, true
	}
	encoded, err := s.load()
	return encoded, err == nil
}

// ReadLeaves calls yield for the objects of a group in the given leaves until yield returns false.
// Leaves are numbered over the whole ring, as in ring.Leaf, and must be ascending. The objects come
// in token order from one snapshot. at is the index in leaves; object is valid until yield returns.
// yield may call the store, except Close.
//
// It omits the objects of dropped and superseded generations. Other owners would only reject them, so
// repairs, recovery and ring changes would have to wait until they are purged.
//
// Adjacent leaves are read in one pass, which is much cheaper than reading them separately.
//
// complete is false for a leaf whose objects do not match the tree, could not all be read, or were
// not all visited. The absence of a key there proves nothing. Readable objects are yielded anyway,
// and err reports only problems other than corruption.
func (m *MerkleTrees) ReadLeaves(group ring.ReplicaGroup, leaves []int, yield func(at int, key ring.Key, object ScannedObject, digest uint64) bool) (complete []bool, err error) {
	if err := m.db.beginOperation("read leaves"); err != nil {
		return nil, err
	}
	defer m.db.refs.release()
	if err := m.validateLeaves(group, leaves); err != nil {
		return nil, err
	}

	// Read the hashes and take the snapshot under the stripes, so that they match.
	state := m.groups.get(group)
	unlock := m.db.lockLeaves(leaves)
	expected := make([]uint64, len(leaves))
	allEmpty := true
	for i, leaf := range leaves {
		if state != nil {
			expected[i] = state.leafHash(leaf)
		}
		allEmpty = allEmpty && expected[i] == 0
	}
	replicaCounts := m.groups.replicaCounts.Load()
	treeReady := m.groups.treesReady(group.Partition)
	if allEmpty && treeReady {
		// This is the usual case on a new owner. If the tree is wrong, a scrub will detect it.
		unlock()
		return slices.Repeat([]bool{true}, len(leaves)), nil
	}
	snapshot, err := m.db.GetSnapshot()
	unlock()
	if err != nil {
		return nil, fmt.Errorf("read leaves: take snapshot: %w", err)
	}
	defer snapshot.Release()

	complete = make([]bool, len(leaves))
	stopped := false
	for start, end := 0, 0; start < len(leaves) && !stopped; start = end {
		end = endOfContiguousLeaves(state, leaves, start)
		current := start // index of the leaf that is being read
		computed := make([]uint64, end-start)
		visit := func(key ring.Key, object ScannedObject, digest uint64) bool {
			leaf := ring.Leaf(key.Token)
			for leaves[current] < leaf {
				current++
			}
			if leaves[current] != leaf || replicaCounts.get(key.Bucket).n != group.N {
				return true
			}
			computed[current-start] ^= ring.LeafHash(key.Token, digest)
			if m.groups.settings.GenerationState(key.Bucket).HasEnded() {
				return true
			}
			stopped = !yield(current, key, object, digest)
			return !stopped
		}

		// The default options keep the table indexes in goleveldb's cache for the next pass.
		keys := record.DataRange(leaves[start], leaves[end-1]+1)
		corrupt, err := m.db.scanObjects(snapshot, keys, &opt.ReadOptions{}, visit)
		if err != nil {
			return nil, fmt.Errorf("read leaves: %w", err)
		}
		for i := start; i < end; i++ {
			visitedAll := !stopped || i < current
			matchesTree := treeReady && computed[i-start] == expected[i]
			complete[i] = corrupt == 0 && visitedAll && matchesTree
		}
	}
	return complete, nil
}

// validateLeaves returns an error unless the leaves are ascending and belong to the group.
func (m *MerkleTrees) validateLeaves(group ring.ReplicaGroup, leaves []int) error {
	from, to := m.groups.leafRangeOf(group.Partition)
	for _, leaf := range leaves {
		if !m.groups.isValid(group) || leaf < from || leaf >= to {
			return fmt.Errorf("read leaves: leaf %d is out of order or not in partition %d with n=%d", leaf, group.Partition, group.N)
		}
		from = leaf + 1
	}
	return nil
}

// endOfContiguousLeaves returns the largest end for which no other objects of the group lie between
// leaves[start:end], so that one iterator can read them all. state may be nil.
func endOfContiguousLeaves(state *groupState, leaves []int, start int) (end int) {
	if state == nil {
		return len(leaves)
	}
	end = start + 1
	for end < len(leaves) && !state.hasObjectsIn(leaves[end-1]+1, leaves[end]) {
		end++
	}
	return end
}

// scanObjects calls visit for the objects in a range until visit returns false. It counts, reports
// and skips corrupt objects, and corrupt blocks as far as they can be detected.
func (d *database) scanObjects(reader dbReader, keys *util.Range, options *opt.ReadOptions, visit func(key ring.Key, object ScannedObject, digest uint64) bool) (corrupt int, err error) {
	var loadErr error // other than corruption
	defer func() { err = errors.Join(err, loadErr) }()
	visitRecord := func(dbKey, value []byte) (more bool) {
		key, keyErr := record.ParseDataKey(dbKey)
		stored, valueErr := record.ParseStoredObject(value)
		if keyErr != nil || valueErr != nil {
			corrupt++
			_ = d.reportCorruptObject(key, cmp.Or(keyErr, valueErr))
			return true
		}
		object := ScannedObject{Size: stored.Size, encoded: stored.Outline}
		if stored.IsSplit() {
			object.load = func() ([]byte, error) {
				encoded, err := d.loadScanned(reader, key, dbKey, value)
				if errors.Is(err, ErrCorrupt) {
					corrupt++
				} else if err != nil {
					loadErr = err
				}
				return encoded, err
			}
		}
		return visit(key, object, stored.Digest) && loadErr == nil
	}

	remaining := &util.Range{Start: bytes.Clone(keys.Start), Limit: keys.Limit}
	readErr := readRange(reader, scanRange{Range: *keys}, options, func(dbKey, value []byte) bool {
		remaining.Start = appendKeyAfter(remaining.Start[:0], dbKey)
		return visitRecord(dbKey, value)
	})
	if readErr == nil {
		return corrupt, nil
	}

	if err := d.wrapAndReportReadError(readErr); !errors.Is(err, ErrCorrupt) {
		return corrupt, err
	}
	corrupt++
	unreadable, err := d.scanPastCorruptBlock(reader, remaining, visitRecord)
	return corrupt + unreadable, err
}

// loadScanned returns the encoding of a split object whose record is in a snapshot.
func (d *database) loadScanned(snapshot dbReader, key ring.Key, dbKey, value []byte) ([]byte, error) {
	stored, err := parseStored(key, dbKey, value)
	if err != nil {
		return nil, d.reportCorruptObject(key, err)
	}
	whole, err := d.loadParts(snapshot, &stored)
	if err != nil {
		return nil, err
	}
	return whole[record.DigestLen:], nil
}

// scanPastCorruptBlock continues a scan whose iterator has failed at a corrupt block. An iterator
// that skips such blocks finds the remaining keys, but may return values that a skipped block had
// overwritten. Each key is therefore read again with Get, which returns the current value or fails.
func (d *database) scanPastCorruptBlock(reader dbReader, keys *util.Range, visit func(dbKey, value []byte) (more bool)) (corrupt int, err error) {
	skipCorrupt := &opt.ReadOptions{DontFillCache: true, Strict: opt.StrictOverride}
	readErr := readRange(reader, scanRange{Range: *keys}, skipCorrupt, func(dbKey, _ []byte) bool {
		value, getErr := reader.Get(dbKey, &opt.ReadOptions{DontFillCache: true})
		switch {
		case getErr == nil:
			return visit(dbKey, value)
		case errors.Is(getErr, leveldb.ErrNotFound): // deleted in a skipped block
		case lderrors.IsCorrupted(getErr):
			corrupt++
			_ = d.wrapAndReportReadError(getErr) // reports the corruption
		default:
			err = d.wrapAndReportReadError(getErr)
		}
		return err == nil
	})
	if readErr != nil && !lderrors.IsCorrupted(readErr) {
		return corrupt, d.wrapAndReportReadError(readErr)
	}
	return corrupt, err
}

// appendKeyAfter appends the smallest database key that sorts after dbKey.
func appendKeyAfter(dst, dbKey []byte) []byte { return append(append(dst, dbKey...), 0) }
