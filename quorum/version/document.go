package version

import (
	"errors"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/storage/document"
	"github.com/rondodb/rondo/storage/vclock"
)

// In a merge bucket, every version of a key is a document.Document that includes everything its
// coordinator knew about the key. Replicas, hints and repair treat it like any other value. Readers
// see the join of all siblings.

// ReadBase is what the coordinator read from the replicas before a write in a merge bucket. In
// other buckets, a conditional restore may have one too.
type ReadBase struct {
	// Object is the merged result of the read.
	Object vclock.Object

	// StableTimestamp is the local store's stable timestamp after the read.
	StableTimestamp uint64

	// Now is a time that the clocks of a majority of the replicas have reached, or 0 if expiry is not
	// in question. A single wrong clock must not be able to expire a document.
	Now uint64

	// FromEachRegion is true if a strict majority of the replicas in every primary region was read.
	// Object then includes the local writes of all regions.
	FromEachRegion bool

	// OwnerClocks holds the version clock of every owner. It is nil unless all owners responded.
	OwnerClocks []vclock.Clock
}

// seenByAllOwners reports whether every owner had a version when the base was read.
func (b *ReadBase) seenByAllOwners(dot vclock.Dot) bool {
	for _, clock := range b.OwnerClocks {
		if !clock.Contains(dot) {
			return false
		}
	}
	return b.OwnerClocks != nil
}

// ReplacesDocument reports whether the write is a blind PUT or DELETE, whose result does not depend
// on the current document.
func (w *Write) ReplacesDocument() bool {
	return w.IsBlind() && !w.Value.Patch
}

// mergedWithBase returns everything that the coordinator knows about the key.
func (w *Write) mergedWithBase(stored vclock.Object) vclock.Object {
	read := document.WithoutCollected(w.Base.Object, stored, w.Base.StableTimestamp)
	return vclock.MergeObjects(stored.YieldToRestore(read, w.Base.StableTimestamp), read)
}

// applyToDocument applies the write to old, the join of the stored object and Base. The new version
// includes both, so it replaces all their siblings.
func (w *Write) applyToDocument(old vclock.Object, timestampFloor uint64) (vclock.Object, error) {
	if !w.Value.Delete && !api.IsJSON(w.Value.ContentType) {
		return vclock.Object{}, request.Reject(api.CodeInvalidArgument, `a merge bucket accepts only JSON objects, such as {"a":1}, not values of type %q`, w.Value.ContentType)
	}
	if e := w.Doubt.Check(old); e != nil && !w.ReplacesDocument() && !w.Value.Delete {
		return vclock.Object{}, e
	}
	release := document.Reserve(old.Siblings, w.Value.Bytes)
	defer release()
	if w.Value.RestoresConditionally() {
		if w.isEarlierAttempt(old) {
			return w.repeatAttempt(old), nil
		}
		if err := w.checkUnchanged(old, timestampFloor); err != nil {
			return vclock.Object{}, err
		}
	}
	if w.DiscardsExpired && !old.IsExpiredDocument(w.Base.Now) {
		return vclock.Object{}, request.Reject(api.CodePreconditionFailed, "the document has not expired, or is already deleted: nothing was written")
	}
	replaced := w.replacedContext(old)
	if w.Context != nil && !w.EmptyContext {
		// The read found everything that the context covers, except what was collected or lost.
		old.Clock = old.Clock.Join(replaced.Clock)
	}
	now := w.Now()
	if w.dependsOnUnreadExpiry(old, Nanos(now)) {
		e := request.Reject(api.CodeQuorumUnavailable, "this replica has an expired version of the document that the read before the write did not find: nothing was written")
		e.Retry = request.RetryOnOtherOwner
		return vclock.Object{}, e
	}
	timestamp, err := NextTimestamp(now, max(old.MaxTime(), replaced.Time, timestampFloor))
	if err != nil {
		return vclock.Object{}, timestampError(err)
	}
	change := document.Version{Dot: vclock.Dot{Actor: w.Actor, Counter: old.Clock.NextCounter(w.Actor)}, Time: timestamp}
	change.Weak = w.Value.RestoresConditionally()

	doc, expiry, err := w.currentDocument(old, change)
	if err != nil {
		return vclock.Object{}, err
	}
	if w.MustExist && !doc.Exists() {
		return vclock.Object{}, request.Reject(api.CodePreconditionFailed, "the key does not exist: nothing was written")
	}
	if (!doc.Exists() || w.revertsDocument()) && doc.ExpiredAt() == 0 {
		// An older write can revive expired contents, whose counters would then add to the restored ones.
		change.Floor = w.restoreFloor(replaced)
	}
	before := doc
	if err := w.changeDocument(&doc, change, replaced.Clock); err != nil {
		return vclock.Object{}, documentError(err)
	}
	doc.Seen = old.Clock.With(change.Dot)

	hasUnseen := slices.ContainsFunc(old.Siblings, func(s vclock.Sibling) bool { return !replaced.Clock.Contains(s.Dot) })
	if !before.Exists() || !doc.Exists() || !w.keepsExpiry(expiry, hasUnseen) {
		if e := w.checkNewTTL(); e != nil {
			return vclock.Object{}, e
		}
		expiry = w.newDocumentExpiry(now, doc.Exists())
	}
	if expiry > request.MaxTimestamp {
		return vclock.Object{}, request.Reject(api.CodeInvalidArgument, "the value would expire after the year 2250")
	}
	sibling := vclock.Sibling{Time: timestamp, Expiry: expiry, ContentType: vclock.TypeDocument, Value: doc.Encode()}
	sibling.Precedence = w.precedence(old, old.Clock)
	sibling.SetFloor(change.Floor)
	w.markMajority(&sibling, old)
	object, _ := old.Put(w.Actor, old.Clock, sibling)
	if e := w.checkDocumentSize(before, doc, object); e != nil {
		return vclock.Object{}, e
	}

	seen := replaced
	switch {
	case w.ReturnValue: // the writer receives the whole document
		seen = old.Context()
	case w.Value.Patch && w.Context == nil: // the writer has seen only its own patch
		seen = vclock.Context{}
	}
	w.Created = Created{Dot: change.Dot, Timestamp: timestamp, Context: seen.With(change.Dot, timestamp), Siblings: 1}
	if doc.Exists() {
		w.Created.Expiry = expiry
	}
	return object, nil
}

// dependsOnUnreadExpiry reports whether the write would build on a version that seems to have expired,
// without the clocks of a majority to decide that. The read skips the local replica if that is slow.
func (w *Write) dependsOnUnreadExpiry(object vclock.Object, now uint64) bool {
	if w.Base.Now != 0 || w.ReplacesDocument() {
		return false
	}
	return slices.ContainsFunc(object.Siblings, func(s vclock.Sibling) bool {
		return s.Expired(now) && !s.IsDelete() && !w.Base.Object.Clock.Contains(s.Dot)
	})
}

// currentDocument returns the document that a change applies to. It is empty if it has expired, and
// lacks the removed counters that are no longer needed.
func (w *Write) currentDocument(object vclock.Object, change document.Version) (doc document.Document, expiry uint64, err error) {
	doc, expiry, err = document.JoinAt(object, w.Base.Now)
	if err != nil {
		return doc, 0, err
	}

	if w.Base.OwnerClocks != nil {
		doc.PruneRemovedSums(w.Base.seenByAllOwners)
	}

	// Other owners may already have garbage collected the document, so that the read did not see it.
	collectableAt, collectable := object.CollectableAt()
	mayBeCollected := collectable && collectableAt <= w.Base.StableTimestamp
	if mayBeCollected {
		doc.Clear(change)
	}

	// Another region may have extended the TTL. So expired contents are only hidden, until such a write
	// would have been read, or would have reached this store.
	if doc.ExpiredAt() <= w.Base.StableTimestamp || doc.IsDiscarded() {
		doc.RemoveExpired(change)
	}
	if HasExpired(expiry, w.Base.Now) {
		doc.Expire(w.Base.Now)
	}
	if w.Base.FromEachRegion && !change.Weak {
		doc.RemoveExpired(change)
	}
	return doc, expiry, nil
}

// changeDocument applies the PATCH, DELETE or PUT. replaced covers what a PUT or DELETE replaces.
func (w *Write) changeDocument(doc *document.Document, change document.Version, replaced vclock.Clock) error {
	switch {
	case w.DiscardsExpired:
		doc.Discard(change, w.Base.Now)
		return nil
	case w.Value.Patch:
		return doc.Patch(change, w.Value.Bytes)
	case w.Value.RestoresIfMissing():
		// The document has no value. What it still holds is only hidden, because a write that the restore
		// has not seen may have extended its TTL.
		doc.Expire(change.Time)
		return doc.Restore(change, w.Value.Bytes, vclock.Clock{})
	case w.Value.Delete:
		return doc.Put(change, nil, replaced)
	case w.Value.Restore != nil:
		return doc.Restore(change, w.Value.Bytes, replaced)
	}
	return doc.Put(change, w.Value.Bytes, replaced)
}

// keepsExpiry reports whether the write leaves the expiry of an existing document as it is. hasUnseen says
// that the document has versions which the write's context does not cover.
func (w *Write) keepsExpiry(current uint64, hasUnseen bool) bool {
	if w.Value.Expiry != 0 && w.Value.Restore == nil {
		// An absolute time is usually one that the writer has read, and it may have passed since. As in
		// a join, the later one wins, or the fields of the unseen writes would expire with it.
		isLater := current == 0 || current > w.Value.Expiry
		return hasUnseen && isLater
	}
	return w.Value.Delete || w.Value.Patch && w.Value.TTL == 0
}

// newDocumentExpiry returns the expiry that the write gives a document, or 0 if it does not expire.
func (w *Write) newDocumentExpiry(now time.Time, exists bool) uint64 {
	switch {
	case !exists:
		return vclock.ExpiryDeleted
	case w.TTL > 0:
		return w.expiryFrom(now)
	}
	return 0
}

// checkDocumentSize rejects a write that makes a document too large. object is the new object.
func (w *Write) checkDocumentSize(before, after document.Document, object vclock.Object) *request.Error {
	if w.Value.Restore != nil && len(w.Value.Bytes) > w.MaxValue {
		return nil // only an admin can send such a value, which may be from a merge of several large ones
	}
	size := vclock.EncodedSize(object)
	if size > MaxObjectSize && after.Exists() {
		return request.Reject(api.CodeTooLarge, "the document would take more than 64 MiB with its metadata: replace it with PUT, or delete it; its removed counters are dropped only while all its replicas are up")
	}
	// JSON takes at most six bytes for each stored byte, so most documents need not be rendered.
	if 6*size <= w.MaxValue || w.Value.Restore != nil {
		return nil
	}
	rendered := len(after.AppendJSON(nil))
	if rendered <= w.MaxValue {
		return nil
	}
	return w.checkGrowth(len(before.AppendJSON(nil)), rendered)
}

// LargestRemovedCounterCount returns the largest number of removed counters that a sibling of a
// document retains.
func LargestRemovedCounterCount(object vclock.Object) (largest int) {
	for _, s := range object.Siblings {
		largest = max(largest, document.CountRemovedSums(s.Value))
	}
	return largest
}

// documentError translates an error of package document for the client.
func documentError(err error) *request.Error {
	e := request.Reject(api.CodeInvalidArgument, "%v", err)
	switch {
	case errors.Is(err, document.ErrTooManyFields):
		e.Code = api.CodeTooLarge
	case errors.Is(err, document.ErrNotNumber), errors.Is(err, document.ErrNotObject), errors.Is(err, document.ErrNotSet), errors.Is(err, document.ErrUnpatchable):
		e.Code = api.CodeConflict
	case errors.Is(err, document.ErrOutOfBounds):
		e.Code = api.CodeOutOfBounds
	case errors.Is(err, document.ErrUnseenAdditions):
		e.Code = api.CodeConflict
		e.Detail += ": read the key again, or use PATCH, which keeps additions"
	}
	return e
}
