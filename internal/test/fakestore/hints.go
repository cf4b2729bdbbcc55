package fakestore

import (
	"maps"
	"slices"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

// StoredHint is a write that another node has missed.
type StoredHint struct {
	Object  []byte // nil if the hint refers to this store's own replica
	version uint64
}

// Hint stores a hint, as a write does. With an object, it is a fallback replica's hint.
func (s *Store) Hint(target ring.NodeID, key ring.Key, object []byte) {
	s.Lock()
	defer s.Unlock()
	if s.Hints[target] == nil {
		s.Hints[target] = map[ring.Key]*StoredHint{}
	}
	if old := s.Hints[target][key]; old != nil && old.Object != nil && object != nil {
		object = vclock.AppendObject(nil, vclock.MergeObjects(mustDecode(old.Object), mustDecode(object)))
	}
	s.hintVersion++
	s.Hints[target][key] = &StoredHint{Object: object, version: s.hintVersion}
}

// ScanHints yields the hints for a target in order, starting after a key if one is given.
func (s *Store) ScanHints(target ring.NodeID, after *ring.Key, yield func(storage.Hint) bool) error {
	s.Lock()
	keys := slices.SortedFunc(maps.Keys(s.Hints[target]), CompareKeys)
	s.Unlock()
	from := 0
	if after != nil {
		from, _ = slices.BinarySearchFunc(keys, *after, CompareKeys)
		for from < len(keys) && CompareKeys(keys[from], *after) <= 0 {
			from++
		}
	}
	for _, key := range keys[from:] {
		s.Lock()
		h := s.Hints[target][key]
		var out storage.Hint
		if h != nil {
			out = storage.Hint{
				Key: key, Object: slices.Clone(h.Object), Own: h.Object == nil, Version: h.version,
			}
			if out.Own {
				out.Object = slices.Clone(s.Objects[key])
			}
		}
		s.Unlock()
		if h != nil && !yield(out) {
			break
		}
		clear(out.Object) // as in the real store, it is only valid during yield
	}
	return nil
}

// DropHint removes a hint unless it has changed.
func (s *Store) DropHint(target ring.NodeID, key ring.Key, version uint64) error {
	s.Lock()
	defer s.Unlock()
	if h := s.Hints[target][key]; h != nil && h.version == version {
		delete(s.Hints[target], key)
	}
	return nil
}

// HintStats returns the targets that have hints or divergent partitions.
func (s *Store) HintStats() ([]storage.HintStat, bool) {
	s.Lock()
	defer s.Unlock()
	targets := make(map[ring.NodeID]bool)
	for id, entries := range s.Hints {
		targets[id] = targets[id] || len(entries) > 0
	}
	for id, entries := range s.Divergent {
		targets[id] = targets[id] || len(entries) > 0
	}
	var out []storage.HintStat
	for _, id := range slices.Sorted(maps.Keys(targets)) {
		if targets[id] {
			out = append(out, storage.HintStat{
				Target: id, Count: int64(len(s.Hints[id])),
				Divergent: slices.Clone(s.Divergent[id]),
			})
		}
	}
	return out, !s.CountingHints
}

// CountHintsInPartition counts the hints that this store keeps as a fallback replica.
func (s *Store) CountHintsInPartition(partition int) (int64, bool) {
	s.Lock()
	defer s.Unlock()
	n := int64(0)
	for _, entries := range s.Hints {
		for key, h := range entries {
			if h.Object != nil && s.Group(key).Partition == partition {
				n++
			}
		}
	}
	return n, !s.CountingHints
}

// ClearDivergent removes a partition from Divergent.
func (s *Store) ClearDivergent(target ring.NodeID, partition int) error {
	s.Lock()
	defer s.Unlock()
	s.Divergent[target] = slices.DeleteFunc(s.Divergent[target], func(p int) bool {
		return p == partition
	})
	return nil
}
