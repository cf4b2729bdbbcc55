package fakestore

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

// collectedError is the error for an object whose versions were all garbage collected.
type collectedError struct{}

func (collectedError) Error() string    { return "all of it was collected" }
func (collectedError) Collected() bool  { return true }
func (collectedError) NotApplied() bool { return true }

// withoutCollected applies the real store's rule: an unknown version at or below the stable
// timestamp counts as superseded, if the leaf proves that no object was lost.
func (s *Store) withoutCollected(key ring.Key, known vclock.Clock, versions []vclock.Sibling) ([]vclock.Sibling, error) {
	stable := s.GroupTimestamps[s.Group(key)].Stable
	kept := slices.DeleteFunc(slices.Clone(versions), func(v vclock.Sibling) bool {
		return stable > 0 && v.Time <= stable && !known.Contains(v.Dot)
	})
	switch {
	case len(kept) == len(versions):
		return versions, nil
	case s.WrongLeaves[ring.Leaf(key.Token)]:
		return nil, errors.New("the leaf does not match its hash")
	case len(kept) == 0:
		return nil, collectedError{}
	}
	return kept, nil
}

// Timestamps returns the garbage collection timestamps of a group.
func (s *Store) Timestamps(group ring.ReplicaGroup) storage.Timestamps {
	s.Lock()
	defer s.Unlock()
	return s.GroupTimestamps[group]
}

// set durably raises one timestamp, which also makes all earlier writes durable.
func (s *Store) set(what string, groups []ring.ReplicaGroup, raise func(*storage.Timestamps)) error {
	s.Lock()
	defer s.Unlock()
	s.TimestampSteps = append(s.TimestampSteps, what)
	clear(s.Unsynced)
	for _, group := range groups {
		ts := s.GroupTimestamps[group]
		raise(&ts)
		if ts.Stable > ts.Closed || ts.Collected > ts.Stable {
			return fmt.Errorf("timestamps out entries order: %+v", ts)
		}
		s.GroupTimestamps[group] = ts
	}
	return nil
}

// SetClosed sets the closed timestamp, but not below the stable one.
func (s *Store) SetClosed(groups []ring.ReplicaGroup, at uint64) error {
	return s.set("closed", groups, func(ts *storage.Timestamps) { ts.Closed = max(ts.Stable, at) })
}

// CloseHints stores nothing, because this store creates no versions in hints.
func (s *Store) CloseHints(at uint64, _ time.Duration) (uint64, error) {
	s.Lock()
	defer s.Unlock()
	return at - uint64(s.CloseHintsLag), s.SyncErr
}

// SetStable raises the stable timestamp. It fails beyond the closed one.
func (s *Store) SetStable(groups []ring.ReplicaGroup, at uint64) error {
	return s.set("stable", groups, func(ts *storage.Timestamps) { ts.Stable = max(ts.Stable, at) })
}

// SetCollected raises the collected timestamp. It fails beyond the stable one.
func (s *Store) SetCollected(groups []ring.ReplicaGroup, at uint64) error {
	return s.set("collected", groups, func(ts *storage.Timestamps) {
		ts.Collected = max(ts.Collected, at)
	})
}

// Collect drops up to limit objects that were deleted or had expired by the collected timestamp.
func (s *Store) Collect(group ring.ReplicaGroup, limit int) (dropped int, more bool, err error) {
	s.Lock()
	defer s.Unlock()
	for key := range s.Objects {
		if at, ok := s.Object(key).CollectableAt(); s.Group(key) == group && ok &&
			at <= s.GroupTimestamps[group].Collected {
			if dropped == limit {
				return dropped, true, nil
			}
			s.drop(key)
			dropped++
		}
	}
	return dropped, false, nil
}

// TombstoneStats counts the deleted and expired objects of each group.
func (s *Store) TombstoneStats() []storage.TombstoneStat {
	s.Lock()
	defer s.Unlock()
	stats := make(map[ring.ReplicaGroup]storage.TombstoneStat)
	for key := range s.Objects {
		at, ok := s.Object(key).CollectableAt()
		if !ok || at > uint64(s.Now().UnixNano()) {
			continue
		}
		group := s.Group(key)
		t, known := stats[group]
		if !known || at < t.Oldest {
			t.Oldest = at
		}
		stats[group] = storage.TombstoneStat{ReplicaGroup: group, Count: t.Count + 1, Oldest: t.Oldest}
	}
	return slices.SortedFunc(maps.Values(stats), func(a, b storage.TombstoneStat) int {
		return a.ReplicaGroup.Compare(b.ReplicaGroup)
	})
}
