package storage

import (
	"bytes"
	"errors"
	"math"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// The limits of what ShrinkExpired reads between two pauses.
const (
	shrinkBatchSize    = 256    // objects with values
	maxSkippedPerBatch = 16_384 // queue entries of tombstones and markers
)

// GroupsToShrink returns, in order, the groups that may have values which have expired by cutoff, and in
// which garbage collection is overdue: it has not reached an object that has waited since overdueSince.
// Both times are in nanoseconds since 1970. If some groups cannot be read, it returns the others and an
// error. While garbage collection keeps up, it does almost no I/O.
func (gc *TombstoneGC) GroupsToShrink(overdueSince, cutoff uint64) (groups []ring.ReplicaGroup, err error) {
	if err := gc.db.beginOperation("find expired values"); err != nil {
		return nil, err
	}
	defer gc.db.refs.release()

	gc.groups.forEachGroup(func(state *groupState) {
		if state.shrinkHead.time.Load() > cutoff || state.timestamps.collected.Load() >= overdueSince {
			return
		}
		overdue, countErr := gc.countTombstones(state.tombstoneQueue(), overdueSince)
		err = errors.Join(err, countErr)
		if overdue.Count > 0 {
			groups = append(groups, state.group)
		}
	})
	return groups, err
}

// ShrinkExpired replaces values by expiry markers (vclock.Object.ShrinkExpired) in the objects of a group
// whose last value has expired by cutoff, and returns how many objects it has changed. Markers spread to
// all replicas, so the caller must be certain that cutoff has passed. Expired registers and documents
// are reported to Config.OnExpired instead, by every call until they are deleted or it declines them.
//
// After each batch, it calls throttle with the number of changed objects, and stops if that fails. Like
// Collect, it works on a nearly full disk, and skips corrupt objects and reports them in err. Calls for
// one group must not overlap.
func (gc *TombstoneGC) ShrinkExpired(group ring.ReplicaGroup, cutoff uint64, throttle func(objects int) error) (shrunk int, err error) {
	const operation = "shrink expired values"
	if err := gc.db.beginOperation(operation); err != nil {
		return 0, err
	}
	defer gc.db.refs.release()
	if !gc.groups.isValid(group) {
		return 0, invalidGroupError(operation, group)
	}

	// Raise the head before creating an iterator, so that writes that the iterators miss lower it.
	state := gc.groups.getOrCreate(group)
	first := state.shrinkHead.time.Swap(math.MaxUint64)
	first = max(first, state.gcHead.load(), 1)
	pass := shrinkPass{gc: gc, state: state, cutoff: cutoff, remaining: record.GCRange(group, first, math.MaxUint64)}

	for more := true; more && err == nil; {
		before := pass.progress.removed
		more, err = pass.shrinkBatch()
		if err == nil {
			err = throttle(pass.progress.removed - before)
		}
	}
	if err != nil {
		state.shrinkHead.lowerTo(first) // the next call covers the same entries again
	}
	shrunk, _, err = pass.progress.result(operation, err)
	return shrunk, err
}

// shrinkPass is the state of one call of ShrinkExpired.
type shrinkPass struct {
	gc        *TombstoneGC
	state     *groupState
	cutoff    uint64
	remaining *util.Range // the part of the queue that is still to be scanned
	progress  removalProgress
}

// shrinkBatch handles the next entries of the queue, and reports whether others may remain.
func (p *shrinkPass) shrinkBatch() (more bool, err error) {
	visited := 0
	skipped := 0
	err = p.gc.db.scan(p.remaining, func(dbKey, entry []byte) error {
		if visited == shrinkBatchSize || skipped == maxSkippedPerBatch {
			p.remaining = &util.Range{Start: bytes.Clone(dbKey), Limit: p.remaining.Limit}
			more = true
			return errStopScan
		}
		if !record.GCEntryMayHaveValues(entry) {
			skipped++
			return nil
		}
		visited++
		return p.progress.add(p.shrinkEntry(dbKey))
	})
	if errors.Is(err, errStopScan) {
		return more, nil
	}
	return false, err
}

// shrinkEntry handles the object of a queue entry. It returns errStopScan if the entry is after the cutoff.
func (p *shrinkPass) shrinkEntry(dbKey []byte) (shrunk bool, err error) {
	_, at, bucket, name, err := record.ParseGCKey(dbKey)
	if err != nil {
		return false, p.gc.db.reportCorruptObject(ring.Key{}, err)
	}
	if at > p.cutoff {
		p.state.shrinkHead.lowerTo(at)
		return false, errStopScan
	}
	if p.gc.groups.checkGeneration(bucket) != nil {
		return false, nil // the bucket was dropped, and its objects are being purged
	}

	key := p.gc.groups.keyInPartition(p.state.group.Partition, bucket, name)
	shrunk, needsDelete, err := p.gc.objects.shrinkExpired(key, p.cutoff)
	if needsDelete && p.gc.onExpired != nil && p.gc.onExpired(key) {
		p.state.shrinkHead.lowerTo(at) // the request may be lost
	}
	return shrunk, err
}

// shrinkExpired replaces the values of a key that have expired by cutoff with markers. needsDelete means
// that the key is an expired register or document, which stays unchanged.
func (o *Objects) shrinkExpired(key ring.Key, cutoff uint64) (shrunk, needsDelete bool, err error) {
	w, err := o.beginWrite(key)
	if err != nil {
		return false, false, err
	}
	defer o.endWrite(w)
	old, err := o.loadOldOutline(w)
	if err != nil {
		return false, false, err
	}
	result, changed := old.ShrinkExpired(cutoff)
	if !changed {
		isExpiredRegister := old.IsRegister() && old.Siblings[0].Expired(cutoff)
		return false, isExpiredRegister || old.IsExpiredDocument(cutoff), nil
	}
	result, err = o.withOldValues(w, result)
	if err != nil {
		return false, false, err
	}

	w.skipOnChange = true                               // the expiry itself is reported
	w.newValue = append(w.newValue[:0], absentValue...) // room for the digest
	w.newValue = vclock.AppendObject(w.newValue, result)
	err = o.replaceObject(w, w.newValue, old, result)
	return err == nil, false, err
}
