package fakestore

import (
	"errors"
	"maps"
	"slices"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

// RecoveringGroups returns the groups that are not serving, in order.
func (s *Store) RecoveringGroups() []ring.ReplicaGroup {
	s.Lock()
	defer s.Unlock()
	if len(s.Recovering) == 0 {
		return nil
	}
	return slices.SortedFunc(maps.Keys(s.Recovering), ring.ReplicaGroup.Compare)
}

// IsRestoredOrLossAccepted returns Restored.
func (s *Store) IsRestoredOrLossAccepted() bool { return s.Restored }

// IsLossAccepted returns false.
func (s *Store) IsLossAccepted() bool { return false }

// SetState changes the state of groups, and resets the timestamps of those that stop serving.
func (s *Store) SetState(groups []ring.ReplicaGroup, to storage.GroupState, reason string) error {
	s.Lock()
	defer s.Unlock()
	if to == storage.Serving {
		s.MarkedServing = append(s.MarkedServing, groups...)
	}
	if to == storage.Recovering {
		s.RecoveryReasons = append(s.RecoveryReasons, reason)
	}
	for _, group := range groups {
		s.Recovering[group] = true
		switch to {
		case storage.Serving:
			delete(s.Recovering, group)
		case storage.Recovering:
			delete(s.GroupTimestamps, group)
		default:
			s.GroupTimestamps[group] = storage.Timestamps{Closed: s.GroupTimestamps[group].Closed}
		}
	}
	return nil
}

// EvictGroup drops up to limit objects of a group that is not serving.
func (s *Store) EvictGroup(group ring.ReplicaGroup, limit int) (dropped int, more bool, err error) {
	s.Lock()
	defer s.Unlock()
	if !s.Recovering[group] {
		return 0, false, errors.New("the replica group is still serving")
	}
	for key := range s.Objects {
		if s.Group(key) != group {
			continue
		}
		if dropped == limit {
			return dropped, true, nil
		}
		s.drop(key)
		dropped++
	}
	return dropped, false, nil
}

// RemoveIfUnchanged drops an object unless its digest differs.
func (s *Store) RemoveIfUnchanged(key ring.Key, digest uint64) (bool, error) {
	s.Lock()
	defer s.Unlock()
	if b := s.Objects[key]; b != nil {
		if ring.Digest(b) != digest {
			return false, nil
		}
		s.drop(key)
	}
	return true, nil
}

// drop removes an object, but keeps this store's dot counters. The caller holds the lock.
func (s *Store) drop(key ring.Key) {
	s.Object(key).Clock.Dots(func(d vclock.Dot, _ bool) bool {
		if d.Actor == s.Actor {
			s.counterFloor = max(s.counterFloor, d.Counter)
		}
		return true
	})
	s.Put(key, nil)
}
