package storage

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/engine/directory"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// A disk that is rolled back, for example to a snapshot, forgets which dots it has issued. To detect
// this, other nodes remember the latest start that they have seen of each store (Starts,
// CheckRollback). Before a store reuses its incarnation, the node asks them, and takes a new
// incarnation if too few respond (RotateIncarnation). So no dot is ever issued twice.

// incarnation holds the state that keeps this store's dots unique.
type incarnation struct {
	id atomic.Uint64 // the actor of new dots; never 0 once the store is open

	// floor is the highest counter of this incarnation in any removed object. Removing an object also
	// removes its clock. If the key's counter then restarted at 0, the store would issue the same
	// dots again, and replicas that remember them would discard the new versions as superseded. So
	// all new dots have counters above the floor, which is raised in the batch that removes the
	// object. Other incarnations do not need it, because their dots differ anyway.
	floor atomic.Uint64

	// floorMu is held until a removal is written, so that a lower floor cannot overwrite a higher one.
	floorMu pacing.Mutex
}

func (i *incarnation) actor() vclock.Actor { return vclock.Actor(i.id.Load()) }

// withDotsUpToFloor adds all dots of this incarnation up to the floor to an object's clock. A new
// version must be based on this clock.
func (i *incarnation) withDotsUpToFloor(object vclock.Object) vclock.Object {
	if floor := i.floor.Load(); floor > 0 {
		object.Clock = object.Clock.WithUpTo(vclock.Dot{Actor: i.actor(), Counter: floor})
	}
	return object
}

// loadFloor loads the stored floor if it belongs to this incarnation.
func (i *incarnation) loadFloor(db *database) error {
	i.floor.Store(0)
	value, err := db.readMetadata(record.MetaCounterFloor, 16)
	if err != nil || value == nil {
		return err
	}
	if actor, floor := record.DecodeUint64Pair(value); actor == i.id.Load() {
		i.floor.Store(floor)
	}
	return nil
}

// putFloor adds a new floor to a batch.
func (i *incarnation) putFloor(batch *leveldb.Batch, floor uint64) {
	batch.Put(record.MetadataKey(record.MetaCounterFloor), record.EncodeUint64Pair(i.id.Load(), floor))
}

// NodeID returns this node's ID, which is created with the data directory and stored in node.json.
func (s *Store) NodeID() ring.NodeID { return s.id }

// DataLossID returns the ID of a data loss or rollback detected at this start, or "". After one, the
// node may have forgotten Paxos promises that it stored on this disk.
func (s *Store) DataLossID() string { return s.dataLoss }

// Incarnation returns the actor of the dots that this run of the store issues.
func (s *Store) Incarnation() vclock.Actor { return s.incarnation.actor() }

// RotateIncarnation switches to a new random actor. The caller must not create versions meanwhile.
func (s *Store) RotateIncarnation() {
	var actor uint64
	for actor == 0 {
		var random [8]byte
		rand.Read(random[:]) // never fails
		actor = binary.BigEndian.Uint64(random[:])
	}
	s.incarnation.id.Store(actor)
	s.log.Debug("new store incarnation", "incarnation", fmt.Sprintf("%016x", actor))
}

// Starts returns the numbers of the latest starts, newest first. The upper 32 bits of a number are
// the Unix time in seconds, and are greater than those of the previous start. The lower 32 bits are
// random, so that two starts from the same disk state differ.
func (s *Store) Starts() []uint64 { return s.dir.Identity().Starts }

// CopyID returns a number that changes whenever the store is opened from a copy of its directory, or after a
// rollback. Block-level snapshots look like the original.
func (s *Store) CopyID() uint64 { return s.dir.Identity().CopyID }

// Safeguards returns what RecordSafeguards has last recorded, or nil. It outlives a loss of the database.
func (s *Store) Safeguards() *directory.Safeguards { return s.dir.Identity().Safeguards }

// RecordSafeguards stores the safeguards with which the node runs. They are on disk when it returns.
func (s *Store) RecordSafeguards(safeguards directory.Safeguards) error {
	if recorded := s.Safeguards(); recorded != nil && *recorded == safeguards {
		return nil
	}
	return s.dir.UpdateIdentity(func(identity *directory.Identity) { identity.Safeguards = &safeguards })
}

// startTime returns the Unix time in a start number.
func startTime(start uint64) uint64 { return start >> 32 }

// WasRolledBack reports whether a store with these starts was rolled back to before the start seen.
// A start later than all of them counts too: a copy has stood in for this store, which lacks its writes.
func WasRolledBack(starts []uint64, seen uint64) bool {
	if len(starts) == 0 || slices.Contains(starts, seen) {
		return false
	}
	isTooOldForList := startTime(seen) < startTime(starts[len(starts)-1])
	return !isTooOldForList
}

// CheckRollback compares this store with a start of it that another node has seen. If the store was
// rolled back to before that start, CheckRollback records this, reports on Broken that the store
// must be reopened, and returns true.
func (s *Store) CheckRollback(seen uint64) (bool, error) {
	if !WasRolledBack(s.Starts(), seen) {
		return false, nil
	}
	err := s.reopenAsRestored("another node has seen a later start of this store", func(identity *directory.Identity) {
		identity.Starts = []uint64{seen}
	})
	return true, err
}

// MarkRolledBack records a rollback that the caller has detected, and reports on Broken that the
// store must be reopened.
func (s *Store) MarkRolledBack(reason string) error {
	return s.reopenAsRestored(reason, func(*directory.Identity) {})
}

// reopenAsRestored makes the next Open treat the directory as restored from a copy.
func (s *Store) reopenAsRestored(reason string, update func(*directory.Identity)) error {
	err := s.dir.UpdateIdentity(func(identity *directory.Identity) {
		identity.IsCopy = true
		update(identity)
	})
	if err != nil {
		return fmt.Errorf("record rollback: %w", err)
	}
	s.db.requestReopen(RolledBack, errors.New(reason))
	return nil
}

// ResetOnNextOpen makes the next Open create a new node that has no ring. It fails if the store has
// ever held a key. The caller must have stopped all writes.
func (s *Store) ResetOnNextOpen() error {
	used, err := s.HasHeldKeys()
	if err != nil {
		return fmt.Errorf("reset node: %w", err)
	}
	if used {
		return errors.New("reset node: it has held keys")
	}

	err = s.dir.UpdateIdentity(func(identity *directory.Identity) {
		identity.ID = directory.NewID()
		identity.Leaving = true
		identity.LastOpened = 0
	})
	if err != nil {
		return fmt.Errorf("reset node: %w", err)
	}
	s.db.requestReopen(Leaving, errors.New("the node holds no data and leaves its ring"))
	return nil
}

// HasHeldKeys reports whether this store holds, or has ever held, a key.
func (s *Store) HasHeldKeys() (bool, error) {
	if !s.db.refs.acquire() {
		return false, ErrClosed
	}
	defer s.db.refs.release()

	for _, prefix := range [][]byte{
		{record.SpaceData},
		{record.SpaceHint},
		{record.SpaceListing},
		record.MetadataKey(record.MetaHadKeys),
	} {
		if found, err := s.db.hasPrefix(prefix); found || err != nil {
			return found, err
		}
	}
	return false, nil
}

// eraseAllRecords deletes all records of a node that has left its ring. Open calls it after
// ResetOnNextOpen.
func (s *Store) eraseAllRecords() error {
	var batch leveldb.Batch
	err := s.db.scan(nil, func(dbKey, _ []byte) error {
		batch.Delete(dbKey)
		return nil
	})
	if err != nil {
		return err
	}
	if err := s.db.writeSynced(&batch); err != nil {
		return err
	}
	return s.dir.UpdateIdentity(func(identity *directory.Identity) { identity.Leaving = false })
}
