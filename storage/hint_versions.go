package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"time"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// This file lets a fallback replica create versions in its hints. See "Writes without an owner" in
// docs/design/hints.md.

// HintUpdate adds a version of the given actor, with a timestamp after timestampFloor, to the hinted
// object of a key.
type HintUpdate = func(hinted vclock.Object, actor vclock.Actor, timestampFloor uint64) (vclock.Object, error)

// UpdateHint is Objects.Update for a key that this node does not own. It stores the result as a hint for
// target. After an error that wraps ErrHintLimit, the hint is unchanged.
//
// The actor lives exactly as long as this hint does in this run of the store. The hint therefore has all
// dots of the actor, and neither its delivery nor a crash can make the store issue one twice.
func (h *HintStore) UpdateHint(target ring.NodeID, key ring.Key, update HintUpdate) (object []byte, err error) {
	if err := h.db.beginOperation("update hint"); err != nil {
		return nil, err
	}
	defer h.db.refs.release()
	if err := errors.Join(h.db.disk.CheckStall(), h.db.volume.checkRoomForClientWrite()); err != nil {
		return nil, fmt.Errorf("update hint: %w", err)
	}
	if err := h.trees.regroupIfChanged(key.Bucket); err != nil {
		return nil, fmt.Errorf("update hint: %w", err)
	}

	var result vclock.Object
	err = h.put(target, key, func(created int64) (*vclock.Object, error) {
		hinted, err := h.mergeHintedObjects(key)
		if err != nil {
			return nil, err
		}
		actor := vclock.FallbackActor(maphash.Comparable(h.actorSeed, created))
		closedAsOwner := h.groups.getOrCreate(h.groups.groupOf(key)).timestamps.lowerBound()
		result, err = update(hinted, actor, max(h.closed.Load(), closedAsOwner))
		return &result, err
	})
	if err != nil {
		return nil, err
	}
	return vclock.AppendObject(nil, result), nil
}

// creationTime returns the creation time of a hint. For nil, it returns a time that no other hint of
// this run has.
func (h *HintStore) creationTime(hint []byte) int64 {
	if len(hint) >= record.HintHeaderLen {
		return record.HintCreationTime(hint)
	}
	for {
		last := h.lastCreated.Load()
		next := max(time.Now().UnixNano(), last+1)
		if h.lastCreated.CompareAndSwap(last, next) {
			return next
		}
	}
}

// CloseHints is TombstoneGC.SetClosed for UpdateHint, in all partitions. It raises the closed timestamp to
// at, unless that is at most maxLag later, which saves an fsync. It returns the timestamp that is on
// disk. CountHintsInPartition then includes all undelivered versions up to it.
func (h *HintStore) CloseHints(at uint64, maxLag time.Duration) (closed uint64, err error) {
	if err := h.db.beginOperation("close hints"); err != nil {
		return 0, err
	}
	defer h.db.refs.release()
	h.closedMu.Lock()
	defer h.closedMu.Unlock()
	if at <= h.closedOnDisk+uint64(maxLag) {
		return h.closedOnDisk, nil
	}

	// Later writes see the new timestamp. Wait for those that may not have seen it.
	h.closed.Store(at)
	h.db.drainWrites(0, stripeCount)
	if err := h.db.putSynced(record.MetadataKey(record.MetaHintsClosed), binary.BigEndian.AppendUint64(nil, at)); err != nil {
		return 0, fmt.Errorf("close hints: %w", err)
	}
	h.closedOnDisk = at
	return at, nil
}

func (h *HintStore) loadClosed() error {
	h.closedMu.Lock()
	defer h.closedMu.Unlock()
	stored, err := h.db.readMetadata(record.MetaHintsClosed, 8)
	if err != nil || stored == nil {
		return err
	}
	h.closedOnDisk = binary.BigEndian.Uint64(stored)
	h.closed.Store(h.closedOnDisk)
	return nil
}
