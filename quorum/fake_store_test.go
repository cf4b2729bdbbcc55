package quorum

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/health"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/version"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/fields"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// memStore is an in-memory replica.Local. Set the fields that inject failures while nothing runs,
// or through set.
type memStore struct {
	mu         sync.Mutex
	objects    map[ring.Key][]byte
	layout     func() *ring.Layout
	cold       bool          // TryGet never answers
	stuck      time.Time     // until then the disk stalls
	journal    time.Duration // what it takes to write what Update has made
	getErr     error
	updateErr  error // after fn was called: the write itself failed
	mergeErr   error
	syncErr    error
	waived     atomic.Uint64 // see WaivedBelow
	syncDelay  time.Duration
	hints      map[hintName][]byte // nil = this node's own object
	hintErr    error
	silent     map[ring.ReplicaGroup]bool // groups not serving
	building   bool                       // field indexes
	fullErr    error                      // for values of clients
	brimErr    error                      // for their deletes
	sickErr    error
	stable     uint64          // of every key
	held       map[string]bool // buckets whose keys were collected, or kept for others
	promises   map[ring.ReplicaGroup]register.Promise
	gets       atomic.Int64
	syncs      atomic.Int64
	background sync.WaitGroup

	sickAfterSync bool // syncErr becomes sickErr, as in the real store

	beforeScan func() // called by List, Range and Find, unless it is nil

	large          []ring.Key // ReadSize reports 16 MiB for these, and Get takes time
	largeReads     int        // in progress
	peakLargeReads int
}

type hintName struct {
	target ring.NodeID
	key    ring.Key
}

func (s *memStore) AddHint(target ring.NodeID, key ring.Key, object []byte) error {
	s.stall()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hintErr != nil {
		return s.hintErr
	}
	name := hintName{target, key}
	if kept := s.hints[name]; kept != nil && object != nil {
		a, errA := vclock.DecodeObject(kept)
		b, errB := vclock.DecodeObject(slices.Clone(object))
		if errA != nil || errB != nil {
			return errors.Join(errA, errB)
		}
		object = vclock.AppendObject(nil, vclock.MergeObjects(a, b))
	}
	s.hints[name] = slices.Clone(object)
	s.held[key.Bucket] = s.held[key.Bucket] || object != nil
	return nil
}

// UpdateHint uses a new actor for every write, so no dot repeats.
func (s *memStore) UpdateHint(target ring.NodeID, key ring.Key, update storage.HintUpdate) ([]byte, error) {
	encoded, _, err := s.MergedHintedObject(key)
	if err != nil {
		return nil, err
	}
	var hinted vclock.Object
	if encoded != nil {
		hinted, err = vclock.DecodeObject(encoded)
		if err != nil {
			return nil, err
		}
	}
	updated, err := update(hinted, vclock.FallbackActor(rand.Uint64()), 0)
	if err != nil {
		return nil, err
	}
	encoded = vclock.AppendObject(nil, updated)
	return encoded, s.AddHint(target, key, encoded)
}

func (s *memStore) HintedSize(key ring.Key) int {
	object, _, _ := s.MergedHintedObject(key)
	return len(object)
}

func (s *memStore) MergedHintedObject(key ring.Key) ([]byte, uint64, error) {
	s.stall()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hintErr != nil {
		return nil, 0, s.hintErr
	}
	var all vclock.Object
	for name, kept := range s.hints {
		if name.key == key && kept != nil {
			o, err := vclock.DecodeObject(kept)
			if err != nil {
				return nil, 0, err
			}
			all = vclock.MergeObjects(all, o)
		}
	}
	if all.Empty() {
		return nil, 0, nil
	}
	b := vclock.AppendObject(nil, all)
	return b, ring.Digest(b), nil
}

// hinted lists the targets of the hints for a key by node number. The number is negative for a hint
// without an object.
func (s *memStore) hinted(c *cluster, key ring.Key) []int {
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []int
	for name, kept := range s.hints {
		if i := slices.Index(c.ids, name.target) + 1; name.key == key && kept != nil {
			out = append(out, i)
		} else if name.key == key {
			out = append(out, -i)
		}
	}
	slices.Sort(out)
	return out
}

func (s *memStore) CountsInReadQuorum(c ring.ReplicaGroup) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.silent[c]
}

func (s *memStore) Promise(g ring.ReplicaGroup, next register.Promise) (register.Promise, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.promises[g].Allows(next) {
		return s.promises[g], nil
	}
	s.promises[g] = next
	delay := s.syncDelay
	s.mu.Unlock()
	time.Sleep(delay)
	s.mu.Lock()
	return next, nil
}

// preemptedError is the error of a store that has promised a higher ballot.
type preemptedError struct{ error }

func (preemptedError) Preempted() bool  { return true }
func (preemptedError) NotApplied() bool { return true }
func (preemptedError) Outcome() string  { return health.Stale }

// admit refuses versions that a promise forbids, unless the store is not serving. The caller holds mu.
func (s *memStore) admit(key ring.Key, old, next vclock.Object, copied bool) error {
	if !next.IsRegister() || old.Clock.Covers(next.Clock) {
		return nil
	}
	for g, p := range s.promises {
		if l := s.layout(); !(copied && s.silent[g]) && g.Partition == l.Partition(key.Token) &&
			register.BallotOf(next) < p.Ballot {
			return preemptedError{errors.New("promised to another holder")}
		}
	}
	return nil
}

func (s *memStore) ReadSize(key ring.Key) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if slices.Contains(s.large, key) {
		return 16 << 20
	}
	if size := len(s.objects[key]); size >= record.SplitSize {
		return size
	}
	return 0
}

func (s *memStore) delayLargeRead(key ring.Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Contains(s.large, key) {
		return
	}
	s.largeReads++
	s.peakLargeReads = max(s.peakLargeReads, s.largeReads)
	s.mu.Unlock()
	time.Sleep(time.Microsecond)
	s.mu.Lock()
	s.largeReads--
	s.mu.Unlock()
	time.Sleep(time.Microsecond) // so that the other replicas have finished before the next read begins
	s.mu.Lock()
}

func (s *memStore) StableTimestamp(ring.Key) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stable
}

func (s *memStore) BucketsWithValues(context.Context) (buckets []string, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key := range s.objects {
		buckets = append(buckets, key.Bucket)
	}
	return buckets, nil
}

func (s *memStore) HadKeys(bucket string) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key := range s.objects {
		if key.Bucket == bucket {
			return true, nil
		}
	}
	return s.held[bucket], nil
}

func (s *memStore) CheckRoom(remove bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if remove {
		return s.brimErr
	}
	return s.fullErr
}

func (s *memStore) Healthy() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sickErr
}

// set changes the injected failures while requests are running.
func (s *memStore) set(f func()) { s.mu.Lock(); defer s.mu.Unlock(); f() }

func (*memStore) Prefetch([]uint64) {}

func (s *memStore) TryGet(key ring.Key, digestOnly bool) ([]byte, uint64, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cold || s.getErr != nil {
		return nil, 0, false
	}
	object, digest, ok := s.read(key)
	if digestOnly {
		object = nil
	}
	return object, digest, ok
}

func (s *memStore) read(key ring.Key) ([]byte, uint64, bool) {
	o := s.objects[key]
	if o == nil {
		return nil, 0, true
	}
	return o, ring.Digest(o), true
}

func (s *memStore) Get(key ring.Key) ([]byte, uint64, error) {
	s.gets.Add(1)
	s.delayLargeRead(key)
	s.stall()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.getErr != nil {
		return nil, 0, s.getErr
	}
	o, d, _ := s.read(key)
	return o, d, nil
}

func (s *memStore) object(key ring.Key) vclock.Object {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.objects[key] == nil {
		return vclock.Object{}
	}
	o, err := vclock.DecodeObject(s.objects[key])
	if err != nil {
		panic(err)
	}
	return o
}

func (s *memStore) Merge(key ring.Key, object []byte) error {
	_, err := s.MergeWrite(key, object)
	return err
}

func (s *memStore) MergeWrite(key ring.Key, object []byte) (more bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mergeErr != nil {
		return false, s.mergeErr
	}
	o, err := vclock.DecodeObject(slices.Clone(object))
	if err != nil {
		return false, err
	}
	var old vclock.Object
	if have := s.objects[key]; have != nil {
		old, err = vclock.DecodeObject(have)
		if err != nil {
			return false, err
		}
	}
	if err := s.admit(key, old, o, true); err != nil {
		return false, err
	}
	s.objects[key] = vclock.AppendObject(nil, vclock.MergeObjects(old, o))
	return !bytes.Equal(s.objects[key], object), nil
}

func (s *memStore) WriteAll(writes []storage.Write) {
	for i := range writes {
		if w := &writes[i]; w.Update != nil {
			w.Object, w.Digest, w.Err = s.Overwrite(w.Key, w.Overwriter, w.Update)
		} else {
			w.More, w.Err = s.MergeWrite(w.Key, w.Object)
		}
	}
}

// stall blocks for as long as the disk is stalled.
func (s *memStore) stall() {
	s.mu.Lock()
	until := s.stuck
	s.mu.Unlock()
	time.Sleep(time.Until(until))
}

func (s *memStore) Overwrite(key ring.Key, _ storage.Overwriter, fn func(old vclock.Object, timestampFloor uint64) (vclock.Object, error)) ([]byte, uint64, error) {
	s.stall()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.getErr != nil {
		return nil, 0, s.getErr
	}
	var old vclock.Object
	if have := s.objects[key]; have != nil {
		var err error
		old, err = vclock.DecodeObject(have)
		if err != nil {
			return nil, 0, err
		}
	}
	o, err := fn(old, 0)
	if err == nil {
		err = s.admit(key, old, o, false)
	}
	if err != nil {
		return nil, 0, err
	}
	if s.journal > 0 { // it holds up only writes of this key, of which the tests have no others
		s.mu.Unlock()
		time.Sleep(s.journal)
		s.mu.Lock()
	}
	if s.updateErr != nil {
		return nil, 0, s.updateErr
	}
	b := vclock.AppendObject(nil, o)
	s.objects[key] = b
	return b, ring.Digest(b), nil
}

func (s *memStore) Sync(done func(error)) {
	s.mu.Lock()
	delay, err := s.syncDelay, s.syncErr
	if s.sickAfterSync {
		s.sickErr = err
	}
	s.mu.Unlock()
	s.syncs.Add(1)
	if delay == 0 {
		done(err)
		return
	}
	s.background.Go(func() { time.Sleep(delay); done(err) })
}

func (s *memStore) beginScan() {
	if s.beforeScan != nil {
		s.beforeScan()
	}
	s.stall()
}

func (s *memStore) List(
	bucket, prefix string, partitions []int, after int, name string, yield func(int, string,
		vclock.State) bool,
) error {
	type entry struct {
		replica.Position
		state vclock.State
	}
	s.beginScan()
	s.mu.Lock()
	if s.getErr != nil {
		defer s.mu.Unlock()
		return s.getErr
	}
	var all []entry
	l := s.layout()
	for key, b := range s.objects {
		p := replica.Position{Partition: l.Partition(key.Token), Name: key.Name}
		if key.Bucket == bucket && strings.HasPrefix(key.Name, prefix) &&
			slices.Contains(partitions, p.Partition) && (replica.Position{Partition: after, Name: name}).Before(p) {
			o, err := vclock.DecodeObject(b)
			if err != nil {
				s.mu.Unlock()
				return err
			}
			all = append(all, entry{p, o.StateAt(version.Nanos(time.Now()))})
		}
	}
	s.mu.Unlock()
	slices.SortFunc(all, func(a, b entry) int {
		return cmp.Or(cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Name, b.Name))
	})
	for _, e := range all {
		if !yield(e.Partition, e.Name, e.state) {
			return nil
		}
	}
	return nil
}

func (s *memStore) Range(
	bucket string, partition int, from, to string, reverse bool, yield func(int, string,
		vclock.State) bool,
) error {
	type entry struct {
		name  string
		state vclock.State
	}
	var all []entry
	err := s.List(bucket, "", []int{partition}, partition, "",
		func(_ int, name string, state vclock.State) bool {
			if name >= from && name < to {
				all = append(all, entry{name, state})
			}
			return true
		})
	if reverse {
		slices.Reverse(all)
	}
	for _, e := range all {
		if !yield(partition, e.name, e.state) {
			break
		}
	}
	return err
}

func (s *memStore) Find(bucket, index, from, to string, reverse bool, yield func(entry string, size int) bool) (complete bool, err error) {
	s.beginScan()
	s.mu.Lock()
	if s.getErr != nil || s.building {
		defer s.mu.Unlock()
		return false, s.getErr
	}
	sizes := map[string]int{} // by entry
	for key, b := range s.objects {
		if key.Bucket != bucket {
			continue
		}
		o, err := vclock.DecodeObject(b)
		if err != nil {
			s.mu.Unlock()
			return false, err
		}
		for _, v := range fields.EntryValues(key.Name, o, []fields.Index{{Fields: index}})[0] {
			if entry, size := fields.IndexEntry(v, key.Name); entry >= from && entry < to {
				sizes[entry] = size
			}
		}
	}
	s.mu.Unlock()
	all := slices.Sorted(maps.Keys(sizes))
	if reverse {
		slices.Reverse(all)
	}
	for _, entry := range all {
		if !yield(entry, sizes[entry]) {
			break
		}
	}
	return true, nil
}

func (s *memStore) WaivedBelow(ring.Key) register.Ballot { return register.Ballot(s.waived.Load()) }

func (s *memStore) SectorDigests([]int, int) ([]api.SectorDigest, uint64, bool) { return nil, 0, false }

func (s *memStore) ReadLeaves(_ ring.ReplicaGroup, leaves []int, _ func(int, ring.Key, storage.ScannedObject, uint64) bool) ([]bool, error) {
	return make([]bool, len(leaves)), nil
}

func (s *memStore) MayLoadLargeObject(ring.Key) bool { return false }
