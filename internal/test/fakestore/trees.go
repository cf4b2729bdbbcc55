package fakestore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

func (s *Store) leavesPerPartition() int { return ring.Leaves / s.Partitions }

// Group returns the replica group of a key.
func (s *Store) Group(key ring.Key) ring.ReplicaGroup {
	return ring.ReplicaGroup{Partition: ring.Leaf(key.Token) / s.leavesPerPartition(), N: s.Replicas(key.Bucket)}
}

// objectHash returns what an object contributes to the hash of its leaf.
func objectHash(key ring.Key, object []byte) uint64 {
	if object == nil {
		return 0
	}
	var b [16]byte
	binary.BigEndian.PutUint64(b[:], key.Token)
	binary.BigEndian.PutUint64(b[8:], ring.Digest(object))
	return ring.Digest(b[:])
}

// toggleHash adds an object to the hash of its leaf, or removes it if it is included.
func (s *Store) toggleHash(key ring.Key, object []byte) {
	group := s.Group(key)
	leaf := ring.Leaf(key.Token)
	if s.trees[group] == nil {
		s.trees[group] = map[int]uint64{}
	}
	tree := s.trees[group]
	tree[leaf] ^= objectHash(key, object)
	if tree[leaf] == 0 {
		delete(tree, leaf)
	}
	if len(tree) == 0 {
		delete(s.trees, group)
	}
}

func (s *Store) updateTree(key ring.Key, old, object []byte) {
	s.toggleHash(key, old)
	s.toggleHash(key, object)
	leaf := ring.Leaf(key.Token)
	if object == nil {
		delete(s.keysByLeaf[leaf], key)
		return
	}
	if s.keysByLeaf[leaf] == nil {
		s.keysByLeaf[leaf] = map[ring.Key]bool{}
	}
	s.keysByLeaf[leaf][key] = true
}

// LoseObject removes an object without updating the tree. It returns a function that corrects the
// tree, as a scrub would, and may be called repeatedly.
func (s *Store) LoseObject(key ring.Key) (correctTree func()) {
	s.Lock()
	defer s.Unlock()
	leaf := ring.Leaf(key.Token)
	lost := s.Objects[key]
	delete(s.Objects, key)
	delete(s.keysByLeaf[leaf], key)
	s.WrongLeaves[leaf] = true
	return sync.OnceFunc(func() {
		s.Lock()
		defer s.Unlock()
		s.toggleHash(key, lost)
		delete(s.WrongLeaves, leaf)
	})
}

// TreeReady returns false while the trees are being rebuilt.
func (s *Store) TreeReady(ring.ReplicaGroup) bool {
	s.Lock()
	defer s.Unlock()
	return !s.RebuildingTrees
}

// Groups returns the groups whose tree is not empty, in order.
func (s *Store) Groups() []ring.ReplicaGroup {
	s.Lock()
	defer s.Unlock()
	return slices.SortedFunc(maps.Keys(s.trees), ring.ReplicaGroup.Compare)
}

// Root returns the hash of a group.
func (s *Store) Root(group ring.ReplicaGroup) (root uint64) {
	s.Lock()
	defer s.Unlock()
	for _, hash := range s.trees[group] {
		root ^= hash
	}
	return root
}

// Leaves appends the hashes of a group's leaves to dst.
func (s *Store) Leaves(dst []uint64, group ring.ReplicaGroup) []uint64 {
	s.Lock()
	defer s.Unlock()
	start := len(dst)
	dst = append(dst, make([]uint64, s.leavesPerPartition())...)
	for leaf, hash := range s.trees[group] {
		dst[start+leaf%s.leavesPerPartition()] = hash
	}
	return dst
}

// ReadLeaves yields the readable objects of some leaves, and reports which leaves were complete.
func (s *Store) ReadLeaves(group ring.ReplicaGroup, leaves []int, yield func(int, ring.Key, storage.ScannedObject, uint64) bool) ([]bool, error) {
	complete := make([]bool, len(leaves))
	var failures error
	for i, leaf := range leaves {
		s.LeafReads.Add(1)
		objects, matchesHash, err := s.readLeaf(group, leaf)
		for _, key := range slices.SortedFunc(maps.Keys(objects), CompareKeys) {
			s.Reads.Add(1)
			if !yield(i, key, storage.NewScannedObject(objects[key]), ring.Digest(objects[key])) {
				return complete, failures
			}
		}
		complete[i] = matchesHash && err == nil
		failures = errors.Join(failures, err)
	}
	return complete, failures
}

func (s *Store) readLeaf(group ring.ReplicaGroup, leaf int) (objects map[ring.Key][]byte, matchesHash bool, err error) {
	s.Lock()
	defer s.Unlock()
	objects = map[ring.Key][]byte{}
	for key := range s.keysByLeaf[leaf] {
		if s.Group(key) != group {
			continue
		}
		if s.Damaged[key] {
			err = fmt.Errorf("%q: %w", key.Name, ErrDamaged)
			continue
		}
		objects[key] = s.Objects[key]
	}
	return objects, !s.WrongLeaves[leaf] && !s.RebuildingTrees, err
}

// Scrub calls OnScrub. Without one, it finds nothing.
func (s *Store) Scrub(partition int, pace func(int) error) (storage.ScrubResult, error) {
	if s.OnScrub == nil {
		return storage.ScrubResult{}, nil
	}
	return s.OnScrub(partition, pace)
}
