package version

import (
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/storage/vclock"
)

// SiblingsWarning is the number of siblings from which a write drops invisible ones, and from which
// the coordinator reports the key to its observer.
const SiblingsWarning = 25

// applyToSiblings adds the value under a new dot, and removes the siblings that the write's context
// covers. A last-write-wins bucket then keeps only the newest sibling.
func (w *Write) applyToSiblings(stored vclock.Object, timestampFloor uint64) (vclock.Object, error) {
	if e := w.checkNewTTL(); e != nil {
		return vclock.Object{}, e
	}
	replaced := w.replacedContext(stored)
	if w.Value.RestoresConditionally() {
		stored = w.keptSiblings(w.mergedWithBase(stored))
		if w.isEarlierAttempt(stored) {
			return w.repeatAttempt(stored), nil
		}
		if err := w.checkUnchanged(stored, timestampFloor); err != nil {
			return vclock.Object{}, err
		}
		replaced.Clock = replaced.Clock.Join(stored.Clock)
	}
	replaced.Clock = withOverruled(replaced.Clock, stored)
	now := w.Now()
	firstTimestamp, err := NextTimestamp(now, max(stored.MaxTime(), replaced.Time, timestampFloor))
	if err != nil {
		return vclock.Object{}, timestampError(err)
	}
	object, seen := w.addRestoredSiblings(stored, replaced, firstTimestamp)
	timestamp := firstTimestamp + uint64(len(w.Value.OlderSiblings()))

	sibling := vclock.Sibling{Time: timestamp, Tombstone: w.Value.Delete}
	sibling.Precedence = w.precedence(stored, replaced.Clock)
	sibling.SetFloor(w.restoreFloor(replaced))
	w.markMajority(&sibling, stored)
	if !w.Value.Delete {
		sibling.ContentType = w.Value.ContentType
		sibling.Value = w.Value.Bytes
	}
	if !w.Value.Delete && w.TTL > 0 {
		// The TTL counts from the wall clock. The timestamp may be far ahead of it, if a wrong clock
		// once wrote a version that this one replaces.
		sibling.Expiry = w.expiryFrom(now)
		if sibling.Expiry > request.MaxTimestamp {
			return vclock.Object{}, request.Reject(api.CodeInvalidArgument, "ttl=%v: the value would expire after the year 2250", w.TTL)
		}
	}
	object, dot := object.Put(w.Actor, replaced.Clock, sibling)
	object = w.keptSiblings(object)

	size := vclock.EncodedSize(object)
	if len(object.Siblings) >= SiblingsWarning || size > MaxObjectSize {
		// Drop the siblings that readers do not see. This is done only near the limits, because by
		// other nodes' clocks they may not have expired yet.
		object.Siblings = slices.DeleteFunc(object.Siblings, func(s vclock.Sibling) bool {
			return s.Dot != dot && (s.Tombstone || s.Expired(Nanos(now)))
		})
		size = vclock.EncodedSize(object)
	}
	// The limits of a restore's own versions depend on the user, and have been checked.
	isOlder := func(s vclock.Sibling) bool { return s.Time < firstTimestamp }
	holdsOnlyRestored := w.Value.Restore != nil && !slices.ContainsFunc(object.Siblings, isOlder)
	if e := checkSiblingLimits(stored, len(object.Siblings), size); e != nil && !holdsOnlyRestored {
		return vclock.Object{}, e
	}

	w.Created = Created{
		Dot:       dot,
		Timestamp: timestamp,
		Expiry:    sibling.Expiry,
		Context:   seen.With(dot, timestamp),
		Siblings:  len(object.Siblings),
	}
	return object, nil
}

func (w *Write) keptSiblings(object vclock.Object) vclock.Object {
	if w.DiscardsSiblings {
		return object.KeepNewestSibling()
	}
	return object
}

// addRestoredSiblings adds the older siblings of a restore, with consecutive timestamps that start
// at the given one. It returns replaced extended by their dots. The Put of the newest version must
// follow: it drops what is replaced and sorts the rest, once for all siblings.
func (w *Write) addRestoredSiblings(stored vclock.Object, replaced vclock.Context, timestamp uint64) (vclock.Object, vclock.Context) {
	object := vclock.Object{Clock: stored.Clock, Siblings: slices.Clip(stored.Siblings)}
	seen := replaced
	for _, older := range slices.Backward(w.Value.OlderSiblings()) {
		sibling := vclock.Sibling{Time: timestamp, Expiry: older.Expiry, ContentType: older.ContentType, Value: older.Value}
		sibling.Precedence = w.precedence(stored, replaced.Clock)
		sibling.SetFloor(w.restoreFloor(replaced))
		w.markMajority(&sibling, stored)
		added, dot := vclock.Object{Clock: object.Clock}.Put(w.Actor, replaced.Clock, sibling)
		object.Clock = added.Clock
		object.Siblings = append(object.Siblings, added.Siblings...)
		seen = seen.With(dot, timestamp)
		timestamp++
	}
	return object, seen
}

// checkSiblingLimits rejects a write that grows an object beyond the limits on the number of
// siblings and on its encoded size. An object that already exceeds them may still shrink.
func checkSiblingLimits(stored vclock.Object, newSiblings, newSize int) *request.Error {
	if newSiblings > request.MaxSiblings && newSiblings > len(stored.Siblings) {
		e := request.Reject(api.CodeTooManySiblings, "the key holds %d concurrent versions, and this write would add one: read it, merge them, and write the result with the context of that read", len(stored.Siblings))
		e.Context = new(stored.Context())
		return e
	}
	if newSize > MaxObjectSize && newSize > vclock.EncodedSize(stored) {
		return request.Reject(api.CodeTooLarge, "the key's versions would take %d bytes together, the limit is %d: read it, merge them, and write the result with the context of that read", newSize, MaxObjectSize)
	}
	return nil
}

// DropOlderVersions is the rule for the second round of a blind write. Given an object that
// includes the version created in the first round, it drops all siblings older than that version.
// The version keeps its dot, so it does not reappear if another write has replaced it in the
// meantime, and concurrent blind writes never drop each other's versions.
//
// needsNewVersion is true if this is not enough, because a sibling with a later timestamp remains.
// That sibling may predate the write and come from a fast clock, and only a version with an even
// later timestamp can replace it.
func (w *Write) DropOlderVersions(object vclock.Object) (remaining vclock.Object, needsNewVersion bool) {
	remaining = object.WithoutOlderSiblings(w.Created.Dot, w.Created.Timestamp)
	n := len(remaining.Siblings)
	switch {
	case n == 0:
		// The version was replaced, and its replacement was garbage collected.
		return object, false
	case remaining.Siblings[n-1].Dot == w.Created.Dot:
		return remaining, n > 1
	}
	// The version was replaced, or it lost to a later one in a last-write-wins bucket. That is
	// correct unless the winner's timestamp is in the future.
	return remaining, w.Type == request.LastWriteWins && remaining.MaxTime() > Nanos(w.Now())
}

// ReplaceOlderVersions completes a blind write, given an object that includes everything that the
// write must replace. It applies DropOlderVersions, and creates another version if that is not
// enough.
func (w *Write) ReplaceOlderVersions(object vclock.Object, timestampFloor uint64) (vclock.Object, error) {
	remaining, needsNewVersion := w.DropOlderVersions(object)
	if needsNewVersion {
		return w.applyToSiblings(object, timestampFloor) // it is too late for checkIndexEntries to reject the write
	}
	created := &w.Created
	if n := len(remaining.Siblings); n > 0 && remaining.Siblings[n-1].Dot == created.Dot {
		created.Context = vclock.Context{Clock: remaining.Clock}.With(created.Dot, created.Timestamp)
	}
	return remaining, nil
}

// DependsOnClock reports whether the version that Apply has created needs Rewrite if Now was behind. A write in
// a merge bucket never does, because it learns the time from its read.
func (w *Write) DependsOnClock() bool {
	return w.Type != request.Merging && !w.Value.RestoresConditionally() && (w.ExpiryByTTL != 0 || w.mustBeLatest())
}

// mustBeLatest reports whether the write would be lost if it had an earlier timestamp than the previous one.
func (w *Write) mustBeLatest() bool { return w.Type == request.LastWriteWins && w.IsBlind() }

// Rewrite replaces the version that Apply has created by one with the current time, unless another write has
// already replaced it.
func (w *Write) Rewrite(stored vclock.Object, timestampFloor uint64) (vclock.Object, error) {
	isCurrent := slices.ContainsFunc(stored.Siblings, func(s vclock.Sibling) bool { return s.Dot == w.Created.Dot })
	if !isCurrent && !w.mustBeLatest() && !stored.Empty() {
		return stored, nil
	}
	if !w.IsBlind() {
		w.Context = new(w.Created.Context)
		w.EmptyContext = false
	}
	return w.applyToSiblings(stored, timestampFloor)
}

// MayLeaveOlderVersions reports whether the write must replace all earlier versions, but Apply
// replaces only those in the coordinator's store. If a replica had others, the write needs a second
// round with ReplaceOlderVersions. A restore of several siblings, and a write in a merge bucket,
// read them beforehand.
func (w *Write) MayLeaveOlderVersions() bool {
	return w.IsBlind() && w.Type != request.Merging && len(w.Value.OlderSiblings()) == 0
}

// ResolveSiblings drops the siblings that a bucket type does not keep: all but the newest in a
// last-write-wins bucket, and none in the others.
func ResolveSiblings(bucketType request.BucketType, object vclock.Object) vclock.Object {
	if bucketType == request.LastWriteWins {
		return object.KeepNewestSibling()
	}
	return object
}
