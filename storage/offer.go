package storage

import (
	"fmt"
	"slices"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/document"
	"github.com/rondodb/rondo/storage/vclock"
)

// UnsafeMergeError is the error of MergeIfSafe for an object that may contain deleted data.
type UnsafeMergeError struct {
	// Unresolved lists the versions that this store has neither seen nor made obsolete. Each was either
	// deleted and garbage collected, or is a write that never arrived. The list may be empty.
	Unresolved []vclock.Dot
}

func (*UnsafeMergeError) Error() string {
	return "the object has versions that may have been deleted and garbage collected"
}

// MergeIfSafe is Merge for an object from a node that was removed while it was unreachable. Garbage
// collection did not wait for that node, so an old version that is unknown here need not be a
// deleted one. Where Merge would discard such a version, MergeIfSafe changes nothing and returns an
// *UnsafeMergeError. The version's dot stays unknown, so a retry reports it again.
func (o *Objects) MergeIfSafe(key ring.Key, object []byte) error {
	_, err := o.merge(key, object, fromRemovedNode)
	return err
}

// checkSafeToMerge returns nil if no owner will discard any part of incoming as garbage collected.
// The caller holds the key's stripe.
func (o *Objects) checkSafeToMerge(w *keyWrite, old, incoming vclock.Object) error {
	if old.IsRegister() {
		return nil // ballots order its versions
	}
	// The stable timestamp is not enough. A round in progress may already have synced the owners, and
	// the others would then discard a version that only this one has accepted.
	closed := o.groups.getOrCreate(w.group).timestamps.lowerBound()
	remaining := document.WithoutCollected(incoming, old, closed)
	if len(remaining.Siblings) == len(incoming.Siblings) && !document.ExtendsPrunedSum(incoming, old) {
		return nil
	}

	// The sender will delete its replica, which must not be one that this store has lost.
	if err := o.checkLeafComplete(w.group, w.key); err != nil {
		return fmt.Errorf("merge: %w", err)
	}
	unsafeMerge := &UnsafeMergeError{}
	for _, version := range incoming.Siblings {
		if !o.isObsolete(w.key, version, old) {
			unsafeMerge.Unresolved = append(unsafeMerge.Unresolved, version.Dot)
		}
	}
	return unsafeMerge
}

// isObsolete reports whether a version would make no difference to the values of the stored object,
// even if it had arrived in time.
func (o *Objects) isObsolete(key ring.Key, version vclock.Sibling, stored vclock.Object) bool {
	if stored.Clock.Contains(version.Dot) {
		return true
	}
	wins := func(other vclock.Sibling) bool { return other.Time > version.Time && !other.IsWeakAgainst(version) }
	if o.settings.LastWriteWins(key.Bucket) && slices.ContainsFunc(stored.Siblings, wins) {
		return true
	}
	if !version.IsDelete() {
		return false
	}
	mayBeDeleted := func(value vclock.Sibling) bool {
		// A later version of a document may still have earlier fields.
		return !value.IsDelete() && (value.Time <= version.Time || value.IsWeakAgainst(version) || stored.IsDocument())
	}
	return !slices.ContainsFunc(stored.Siblings, mayBeDeleted)
}
