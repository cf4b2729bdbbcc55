package storage

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/rondodb/rondo/internal/buffers"
	"github.com/rondodb/rondo/internal/redact"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/document"
	"github.com/rondodb/rondo/storage/engine/disk"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// mergeSource says where a merged object comes from.
type mergeSource int

const (
	fromClient      mergeSource = iota // a client's write, replicated by its coordinator
	fromRepair                         // read repair, hinted handoff, anti-entropy or a transfer
	fromRemovedNode                    // see MergeIfSafe
)

// Merge merges object into the stored one, on behalf of a repair. When it returns, the result
// survives a process crash; it survives power loss only after Store.Sync. Merge does not retain
// object. It returns vclock.ErrCorrupt if object cannot be decoded. If the stored object is corrupt,
// Merge changes nothing, and the error wraps ErrCorrupt.
//
// Versions that were garbage collected here (Timestamps.Stable) count as superseded. If nothing else
// is left of object, the error's methods Collected and NotApplied return true, and the sender may
// remove its replica. While the Merkle trees are being rebuilt, Merge rejects such versions with
// ErrTreeNotReady.
func (o *Objects) Merge(key ring.Key, object []byte) error {
	_, err := o.merge(key, object, fromRepair)
	preempted, isPreempted := err.(*preemptedError)
	if !isPreempted {
		return err
	}

	waived, err := o.promises.waiveIfAllowed(key, preempted.by)
	if err != nil {
		return err
	}
	if !waived {
		return preempted
	}
	_, err = o.merge(key, object, fromRepair)
	return err
}

// MergeWrite is Merge for a client's write. more reports whether the stored object now contains
// more than object, such as a concurrent sibling.
func (o *Objects) MergeWrite(key ring.Key, object []byte) (more bool, err error) {
	return o.merge(key, object, fromClient)
}

func (o *Objects) merge(key ring.Key, object []byte, source mergeSource) (more bool, err error) {
	if !o.db.refs.acquire() {
		return false, ErrClosed
	}
	defer o.db.refs.release()
	if err := o.db.checkWritable(); err != nil {
		return false, fmt.Errorf("merge: %w", err)
	}

	var group ring.ReplicaGroup
	var objectsMissing bool
	err = o.writeKey(key, func(w *keyWrite) (err error) {
		group = w.group
		w.isRepair = source != fromClient
		w.skipOnChange = w.skipOnChange || w.isRepair && !o.recovery.CountsInReadQuorum(group)
		o.stageIfKeepsHistory(w)
		more, objectsMissing, err = o.mergeLocked(w, object, source)
		return err
	})

	o.reportIfPreempted(key, err)
	if objectsMissing {
		err = errors.Join(err, o.recovery.reportMissingObjects(ring.Leaf(key.Token), []ring.ReplicaGroup{group}))
	}
	return more, err
}

// reportIfPreempted calls Config.OnPreempted if a promise has made a merge fail. The caller holds no
// stripe.
func (o *Objects) reportIfPreempted(key ring.Key, mergeErr error) {
	if _, preempted := mergeErr.(*preemptedError); preempted && o.onPreempted != nil {
		o.onPreempted(key)
	}
}

// mergeLocked implements a merge. The caller holds the key's stripe. If objectsMissing is true, the
// key's Merkle leaf does not match its objects, which the caller must report after it unlocks.
func (o *Objects) mergeLocked(w *keyWrite, encoded []byte, source mergeSource) (more, objectsMissing bool, err error) {
	o.db.counters.merges.Add(1)
	if err := o.groups.checkGeneration(w.key.Bucket); err != nil {
		return false, false, err
	}
	received, err := vclock.DecodeObject(encoded)
	if err != nil {
		return false, false, fmt.Errorf("decode object to merge: %w", err)
	}
	if received.Empty() {
		return false, false, nil
	}
	if ring.IsHistoryBucket(w.key.Bucket) {
		isObsolete, err := o.isObsoleteEntry(w)
		if isObsolete && source != fromClient {
			err = &collectedError{w.key}
		}
		if isObsolete || err != nil {
			return false, false, err
		}
	}

	old, err := o.loadOldOutline(w)
	if err == nil && w.lacksValues && (old.IsDocument() || received.IsDocument()) {
		old, err = o.loadOldValues(w) // the checks for collected versions look at their fields
	}
	if err != nil {
		return false, false, err
	}
	if w.isUnchangedBy(encoded) || w.lacksValues && hasSameVersions(old, received) {
		return false, false, o.countUnchangedWrite()
	}

	if source == fromRemovedNode {
		if err := o.checkSafeToMerge(w, old, received); err != nil {
			return false, errors.Is(err, errObjectsMissing), err
		}
	}
	// A recovering replica counts in no quorum, so it need not keep its promises. A repair that is
	// stored under a waiver does not count either. A preempted leader's proposals stay rejected.
	isWaived := source != fromClient && received.IsRegister() && o.promises.isWaived(w.key, received)
	if received.IsRegister() && o.recovery.CountsInReadQuorum(w.group) && !isWaived {
		if err := o.promises.checkBallot(w.key, w.group, old, received); err != nil {
			return false, false, err
		}
	}
	incoming := received
	state := o.groups.get(w.group)
	if mayContainCollectedVersions(state, old, received) {
		incoming, err = o.withoutCollectedVersions(state, w.key, old, received)
		objectsMissing = errors.Is(err, errObjectsMissing)
		if err != nil && !objectsMissing {
			return false, false, err
		}
	}

	lastWriteWins := o.settings.LastWriteWins(w.key.Bucket)
	asReceived := len(incoming.Siblings) == len(received.Siblings)
	if w.keepsHistory() && asReceived && source != fromRepair { // the sender of a repair records its own state
		if err := o.recordIfLate(w, old, received); err != nil {
			return false, objectsMissing, err
		}
	}
	dropsSiblings := lastWriteWins && len(incoming.Siblings) > 1
	result := incoming
	w.newValue = append(w.newValue[:0], absentValue...) // room for the digest
	if asReceived && !dropsSiblings && supersedes(incoming, old) {
		w.reserveCopies(len(encoded))
		w.newValue = append(buffers.Grow(w.newValue, len(encoded)), encoded...) // saves encoding it again
	} else {
		kept := old
		if state != nil {
			kept = old.YieldToRestore(incoming, state.timestamps.stable.Load())
		}
		result = vclock.MergeObjects(kept, incoming)
		if lastWriteWins {
			result = result.KeepNewestSibling()
		}
		if w.lacksValues && hasSameVersions(old, result) {
			return true, objectsMissing, o.countUnchangedWrite()
		}
		result, err = o.withOldValues(w, result)
		if err != nil {
			return false, objectsMissing, err
		}
		size := vclock.EncodedSize(result)
		w.reserveCopies(size)
		w.newValue = vclock.AppendObject(buffers.Grow(w.newValue, size), result)
		more = !bytes.Equal(w.newValue[record.DigestLen:], encoded)
	}

	if w.isUnchangedBy(w.newValue[record.DigestLen:]) {
		return more, objectsMissing, o.countUnchangedWrite()
	}
	return more, objectsMissing, o.replaceObject(w, w.newValue, old, result)
}

// hasSameVersions reports whether two objects are equal, without looking at their values. A dot has only one value.
func hasSameVersions(a, b vclock.Object) bool {
	omitValue := func(dst []byte, _ int) []byte { return dst }
	return bytes.Equal(vclock.AppendObjectFunc(nil, a, omitValue), vclock.AppendObjectFunc(nil, b, omitValue))
}

// supersedes reports whether vclock.MergeObjects(stored, incoming) equals incoming. That is the case if
// incoming's clock covers stored's, and stored's clock contains none of incoming's siblings.
func supersedes(incoming, stored vclock.Object) bool {
	if !incoming.Clock.Covers(stored.Clock) {
		return false
	}
	return !slices.ContainsFunc(incoming.Siblings, func(sibling vclock.Sibling) bool {
		return stored.Clock.Contains(sibling.Dot)
	})
}

// mayContainCollectedVersions is a cheap test for whether withoutCollectedVersions has anything to
// check. state may be nil.
func mayContainCollectedVersions(state *groupState, old, incoming vclock.Object) bool {
	// A register that still exists was not collected, and its version may be proposed again.
	if state == nil || old.IsRegister() || len(incoming.Siblings) == 0 {
		return false
	}
	oldest := incoming.Siblings[len(incoming.Siblings)-1].Time
	return oldest <= state.timestamps.stable.Load() || incoming.IsDocument()
}

// collectedError rejects an object because all its versions were garbage collected here.
type collectedError struct{ ring.Key }

func (e *collectedError) Error() string {
	return fmt.Sprintf("key %s of bucket %q: all versions were deleted or expired, and have been garbage collected", redact.Key(e.Name), e.Bucket)
}

// Collected reports that all owners had the object and collected it, so the sender may remove it.
func (*collectedError) Collected() bool { return true }

// NotApplied reports that nothing was stored.
func (*collectedError) NotApplied() bool { return true }

// errObjectsMissing means that a Merkle leaf does not match its objects.
var errObjectsMissing = errors.New("objects are missing")

// withoutCollectedVersions removes the versions from incoming that were garbage collected here, so
// that a late message cannot resurrect a deleted value. These are the versions up to the stable
// timestamp whose dots are not in the stored object's clock. All owners once had every version up
// to that time. If this store no longer knows one, it removed it together with the object that had
// superseded or deleted it. Such versions count as superseded: their dots stay in the clock.
// document.WithoutCollected implements the rule, which also covers the fields of documents.
//
// The argument holds only if the Merkle tree proves that no object of the leaf is missing. Otherwise
// withoutCollectedVersions returns errObjectsMissing, and the caller must accept the object as it is,
// because it may be the missing one.
//
// If the collected versions would supersede stored ones, this store was rolled back to before they
// arrived. withoutCollectedVersions then returns incoming unchanged.
//
// The caller holds the key's stripe.
func (o *Objects) withoutCollectedVersions(state *groupState, key ring.Key, old, incoming vclock.Object) (vclock.Object, error) {
	stable := state.timestamps.stable.Load()
	remaining := document.WithoutCollected(incoming, old, stable)
	if len(remaining.Siblings) == len(incoming.Siblings) {
		return incoming, nil
	}
	if stable <= o.groups.bucketGrouping(key.Bucket).stableAtJoin {
		return incoming, nil
	}

	if err := o.checkLeafComplete(state.group, key); err != nil {
		return incoming, err
	}

	merged := vclock.MergeObjects(old, remaining)
	switch {
	case len(merged.Siblings) == 0 && !old.Empty(): // rolled back
		return incoming, nil
	case len(remaining.Siblings) > 0:
		return remaining, nil
	case len(merged.Siblings) < len(old.Siblings): // rolled back
		return incoming, nil
	}
	return incoming, &collectedError{key}
}

// checkLeafComplete returns nil if the Merkle tree proves that no object is missing from a key's leaf,
// and errObjectsMissing if it proves the opposite. The caller holds the key's stripe.
func (o *Objects) checkLeafComplete(group ring.ReplicaGroup, key ring.Key) error {
	if !o.groups.treesReady(group.Partition) {
		return disk.NotApplied(fmt.Errorf("key %s of bucket %q: cannot check yet whether the versions were garbage collected: %w", redact.Key(key.Name), key.Bucket, ErrTreeNotReady))
	}
	complete, err := o.trees.isLeafComplete(group, ring.Leaf(key.Token))
	if err != nil {
		return err
	}
	if !complete {
		return errObjectsMissing
	}
	return nil
}
