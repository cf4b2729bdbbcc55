// Package fakestore is an in-memory store for the tests of antientropy and its subpackages. It
// maintains Merkle trees, keeps hints, enforces the rules of garbage collection, and can inject
// faults, including the loss of everything that was not fsynced.
package fakestore

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

// ErrDamaged is the error for an unreadable object.
var ErrDamaged = errors.New("checksum is wrong")

// Store implements antientropy.Store. Tests set and inspect its exported fields directly, and hold
// the lock if the code under test may be running at the same time.
type Store struct {
	sync.Mutex

	// Settings. The Merkle trees are not rebuilt if Partitions or Replicas change after a write.
	Partitions int
	Replicas   func(bucket string) int
	Now        func() time.Time
	Actor      vclock.Actor

	// State.
	Objects         map[ring.Key][]byte // change it with Put, which maintains the trees
	Unsynced        map[ring.Key][]byte // the durable state of keys changed since the last fsync
	GroupTimestamps map[ring.ReplicaGroup]storage.Timestamps
	Recovering      map[ring.ReplicaGroup]bool
	Restored        bool
	Hints           map[ring.NodeID]map[ring.Key]*StoredHint
	Divergent       map[ring.NodeID][]int // partitions for which hints were dropped

	// Faults and hooks.
	Damaged         map[ring.Key]bool  // objects that cannot be read
	WrongLeaves     map[int]bool       // leaves whose hash does not match their objects
	MergeErrByKey   map[ring.Key]error // fails Merge for these keys
	MergeErr        error              // fails Merge for all keys
	SyncErr         error
	CloseHintsLag   time.Duration
	RebuildingTrees bool
	CountingHints   bool // the number of hints is not known yet
	OnScrub         func(partition int, pace func(int) error) (storage.ScrubResult, error)

	// Records of calls.
	TimestampSteps           []string            // which timestamps were set, in order
	MarkedServing            []ring.ReplicaGroup // in order
	RecoveryReasons          []string            // why groups were marked as recovering
	Merges, Reads, LeafReads atomic.Int64
	MergedSinceSync          atomic.Bool // also set by a merge that changes nothing

	metadata     map[string][]byte
	trees        map[ring.ReplicaGroup]map[int]uint64 // the nonzero hashes, by leaf
	keysByLeaf   map[int]map[ring.Key]bool
	counterFloor uint64 // the highest counter of Actor in a dropped object
	hintVersion  uint64
}

// New returns an empty store whose buckets have three replicas.
func New(partitions int, actor vclock.Actor) *Store {
	return &Store{
		Partitions:      partitions,
		Replicas:        func(string) int { return 3 },
		Now:             time.Now,
		Actor:           actor,
		Objects:         map[ring.Key][]byte{},
		Unsynced:        map[ring.Key][]byte{},
		GroupTimestamps: map[ring.ReplicaGroup]storage.Timestamps{},
		Recovering:      map[ring.ReplicaGroup]bool{},
		Hints:           map[ring.NodeID]map[ring.Key]*StoredHint{},
		Divergent:       map[ring.NodeID][]int{},
		Damaged:         map[ring.Key]bool{},
		MergeErrByKey:   map[ring.Key]error{},
		metadata:        map[string][]byte{},
		trees:           map[ring.ReplicaGroup]map[int]uint64{},
		keysByLeaf:      map[int]map[ring.Key]bool{},
		WrongLeaves:     map[int]bool{},
	}
}

// SetReplicas gives all buckets n replicas.
func (s *Store) SetReplicas(n int) {
	s.Replicas = func(string) int { return n }
}

// CompareKeys orders keys as the store does.
func CompareKeys(a, b ring.Key) int {
	return cmp.Or(cmp.Compare(a.Token, b.Token), cmp.Compare(a.Bucket, b.Bucket), cmp.Compare(a.Name, b.Name))
}

func mustDecode(encoded []byte) vclock.Object {
	if encoded == nil {
		return vclock.Object{}
	}
	object, err := vclock.DecodeObject(encoded)
	if err != nil {
		panic(err)
	}
	return object
}

// Object decodes what is stored under a key. It does not take the lock.
func (s *Store) Object(key ring.Key) vclock.Object { return mustDecode(s.Objects[key]) }

// Put stores an encoded object, or deletes it if it is nil. It does not take the lock.
func (s *Store) Put(key ring.Key, object []byte) {
	old := s.Objects[key]
	if _, changed := s.Unsynced[key]; !changed {
		s.Unsynced[key] = old
	}
	s.updateTree(key, old, object)
	if object == nil {
		delete(s.Objects, key)
		return
	}
	s.Objects[key] = object
}

// Get returns an encoded object and its digest, or nil.
func (s *Store) Get(key ring.Key) ([]byte, uint64, error) {
	s.Lock()
	defer s.Unlock()
	if s.Damaged[key] {
		return nil, 0, ErrDamaged
	}
	if object := s.Objects[key]; object != nil {
		return object, ring.Digest(object), nil
	}
	return nil, 0, nil
}

// ReadSize returns the size of a stored object.
func (s *Store) ReadSize(key ring.Key) int {
	s.Lock()
	defer s.Unlock()
	return len(s.Objects[key])
}

// Merge merges an object into the stored one, except for versions that were garbage collected.
func (s *Store) Merge(key ring.Key, object []byte) error {
	s.Merges.Add(1)
	s.MergedSinceSync.Store(true)
	s.Lock()
	defer s.Unlock()
	if err := cmp.Or(s.MergeErr, s.MergeErrByKey[key]); err != nil {
		return err
	}
	if s.Damaged[key] {
		return ErrDamaged
	}
	incoming, err := vclock.DecodeObject(object)
	if err != nil {
		return err
	}
	old := s.Object(key)
	incoming.Siblings, err = s.withoutCollected(key, old.Clock, incoming.Siblings)
	if err != nil {
		return err
	}
	merged := vclock.AppendObject(nil, vclock.MergeObjects(old, incoming))
	if !slices.Equal(merged, s.Objects[key]) {
		s.Put(key, merged)
	}
	return nil
}

// MergeIfSafe is Merge: the fake considers every merge safe.
func (s *Store) MergeIfSafe(key ring.Key, object []byte) error { return s.Merge(key, object) }

// Write replaces the stored versions, as a coordinator would. An empty value writes a tombstone.
func (s *Store) Write(key ring.Key, value string) vclock.Object {
	return s.write(key, versionOf(value), true)
}

// WriteVersion is like Write for any version, such as an empty value. It sets the version's time.
func (s *Store) WriteVersion(key ring.Key, version vclock.Sibling) vclock.Object {
	return s.write(key, version, true)
}

// AddSibling is like Write, but keeps the stored versions.
func (s *Store) AddSibling(key ring.Key, value string) vclock.Object {
	return s.write(key, versionOf(value), false)
}

func versionOf(value string) vclock.Sibling {
	if value == "" {
		return vclock.Sibling{Tombstone: true}
	}
	return vclock.Sibling{ContentType: vclock.TypeText, Value: []byte(value)}
}

func (s *Store) write(key ring.Key, version vclock.Sibling, replace bool) vclock.Object {
	s.Lock()
	defer s.Unlock()
	object := s.Object(key)
	// This applies to stored keys too: another node may have written one again after it was dropped.
	for n := range s.counterFloor {
		object.Clock = object.Clock.With(vclock.Dot{Actor: s.Actor, Counter: n + 1})
	}
	timestamps := s.GroupTimestamps[s.Group(key)]
	version.Time = max(uint64(s.Now().UnixNano()), timestamps.Closed+1, timestamps.Stable+1, object.MaxTime()+1)
	var replaced vclock.Clock
	if replace {
		replaced = object.Clock
	}
	object, _ = object.Put(s.Actor, replaced, version)
	s.Put(key, vclock.AppendObject(nil, object))
	return object
}

// Values returns what a read from only this store would return, oldest first.
func (s *Store) Values(key ring.Key) []string {
	s.Lock()
	defer s.Unlock()
	values := []string{}
	for _, v := range slices.Backward(s.Object(key).Siblings) {
		if !v.Tombstone && (v.Expiry == 0 || v.Expiry > uint64(s.Now().UnixNano())) {
			values = append(values, string(v.Value))
		}
	}
	return values
}

// Dump returns all encoded objects, as strings so that they can be compared.
func (s *Store) Dump() map[ring.Key]string {
	s.Lock()
	defer s.Unlock()
	objects := make(map[ring.Key]string, len(s.Objects))
	for key, object := range s.Objects {
		objects[key] = string(object)
	}
	return objects
}

// GetMeta returns a metadata record, or nil.
func (s *Store) GetMeta(name string) ([]byte, error) {
	s.Lock()
	defer s.Unlock()
	return s.metadata[name], nil
}

// PutMeta durably stores a metadata record.
func (s *Store) PutMeta(name string, value []byte) error {
	s.Lock()
	defer s.Unlock()
	s.metadata[name] = value
	return nil
}

// Sync makes all writes durable, and calls done before it returns.
func (s *Store) Sync(done func(error)) {
	s.Lock()
	err := s.SyncErr
	if err == nil {
		clear(s.Unsynced)
	}
	s.Unlock()
	s.MergedSinceSync.Store(false)
	done(err)
}

// Crash simulates a power loss, which discards everything that was not fsynced.
func (s *Store) Crash(actor vclock.Actor) {
	s.Lock()
	defer s.Unlock()
	s.restartWith(s.Unsynced, actor)
}

// restartWith durably stores the given objects, and restarts under a new actor.
func (s *Store) restartWith(objects map[ring.Key][]byte, actor vclock.Actor) {
	for key, object := range objects {
		s.Put(key, object)
	}
	clear(s.Unsynced)
	s.Actor = actor
	s.counterFloor = 0
}

// Snapshot returns the state that Restore takes.
func (s *Store) Snapshot() (map[ring.Key][]byte, map[ring.ReplicaGroup]storage.Timestamps) {
	s.Lock()
	defer s.Unlock()
	return maps.Clone(s.Objects), maps.Clone(s.GroupTimestamps)
}

// Restore rolls the store back, and marks the groups that are known to be affected as recovering.
// If known is nil, the store does not notice the rollback.
func (s *Store) Restore(objects map[ring.Key][]byte, timestamps map[ring.ReplicaGroup]storage.Timestamps, actor vclock.Actor, known []ring.ReplicaGroup) {
	s.Lock()
	defer s.Unlock()
	for key := range s.Objects {
		s.Put(key, nil)
	}
	s.restartWith(objects, actor)
	if known == nil {
		s.GroupTimestamps = maps.Clone(timestamps)
		return
	}
	clear(s.GroupTimestamps)
	s.Restored = true
	for _, group := range known {
		s.Recovering[group] = true
	}
}
