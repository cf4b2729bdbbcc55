package version

import (
	"bytes"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/storage/document"
	"github.com/rondodb/rondo/storage/vclock"
)

// A conditional restore must lose against every newer write that its read has not seen. If the
// coordinator knows such a write, it rejects the restore. For all others, the restored version is weak:
// see vclock.Precedence.

// isEarlierAttempt reports whether an object holds exactly what this restore would write. An attempt with
// an unknown outcome may have reached only this replica, and must be repeatable.
func (w *Write) isEarlierAttempt(object vclock.Object) bool {
	seen := w.replacedContext(object).Clock
	newest := vclock.Sibling{Expiry: w.Value.Expiry, ContentType: w.Value.ContentType, Value: w.Value.Bytes}
	wanted := append([]vclock.Sibling{newest}, w.Value.OlderSiblings()...)
	return slices.EqualFunc(object.Siblings, wanted, func(stored, saved vclock.Sibling) bool {
		if stored.Precedence != w.precedence(object, seen) || seen.Contains(stored.Dot) || stored.IsDelete() != w.Value.Delete {
			return false
		}
		return w.Value.Delete || stored.Expiry == saved.Expiry && hasSameValue(stored, saved)
	})
}

// hasSameValue reports whether a stored version has the value of one that is being restored.
func hasSameValue(stored, saved vclock.Sibling) bool {
	if stored.ContentType != vclock.TypeDocument {
		return stored.ContentType == saved.ContentType && bytes.Equal(stored.Value, saved.Value)
	}
	doc, err := document.Decode(stored.Value)
	if err != nil {
		return false // readers report a document that cannot be decoded
	}
	var normalized document.Document
	err = normalized.Restore(document.Version{Dot: stored.Dot, Time: stored.Time}, saved.Value, vclock.Clock{})
	return err == nil && bytes.Equal(doc.AppendJSON(nil), normalized.AppendJSON(nil))
}

// repeatAttempt makes the object of an earlier attempt the result of this write. New versions would
// survive the delete of a client that has read the earlier ones.
func (w *Write) repeatAttempt(object vclock.Object) vclock.Object {
	newest := object.Siblings[0]
	w.Created = Created{
		Dot:       newest.Dot,
		Timestamp: newest.Time,
		Expiry:    newest.Expiry,
		Context:   object.Context(),
		Siblings:  len(object.Siblings),
	}
	return object
}

// checkUnchanged rejects a conditional restore if the key was written after the read whose context the restore
// has, or if it has gained or lost its value in another way.
func (w *Write) checkUnchanged(object vclock.Object, timestampFloor uint64) error {
	seen := w.replacedContext(object).Clock
	now := max(w.Base.Now, vclock.ExpiryDeleted)
	hasValue := false
	for _, s := range object.HideOverruled().Siblings {
		// The replicas that were read may already have garbage collected such a version.
		mayBeCollected := s.Time <= timestampFloor && (s.IsDelete() || s.Expired(timestampFloor))
		isDiscard := vclock.IsWeak(s) && s.IsDelete() // or overruled; no reader has seen it as a change
		if mayBeCollected || isDiscard {
			continue
		}
		if !seen.Contains(s.Dot) {
			return request.Reject(api.CodePreconditionFailed, "the key has changed since it was read: nothing was written")
		}
		hasValue = hasValue || !s.Tombstone && !s.Expired(now)
	}

	if hasValue && object.IsDocument() { // each version may have removed what the others have kept
		doc, _, err := document.JoinAt(object, now)
		if err != nil {
			return err
		}
		hasValue = doc.Exists()
	}
	if hasValue && w.Value.Restore.IfMissing {
		return request.Reject(api.CodePreconditionFailed, "the key exists: nothing was written")
	}
	if !hasValue && w.Value.Restore.IfUnchanged {
		return request.Reject(api.CodePreconditionFailed, "the key does not exist: nothing was written")
	}
	return nil
}

// revertsDocument reports whether the write conditionally replaces a document that exists.
func (w *Write) revertsDocument() bool {
	return w.Type == request.Merging && w.Value.Restore != nil && w.Value.Restore.IfUnchanged
}

// precedence returns the precedence of the new version. replaced covers the stored versions that it
// replaces.
func (w *Write) precedence(stored vclock.Object, replaced vclock.Clock) vclock.Precedence {
	if w.revertsDocument() {
		return vclock.WeakToDeletes
	}
	if w.Value.RestoresConditionally() || w.DiscardsExpired { // a discard must not overrule a restore
		return vclock.Weak
	}
	keepsWeakVersion := slices.ContainsFunc(stored.Siblings, func(s vclock.Sibling) bool {
		return vclock.IsWeak(s) && !s.IsDelete() && !replaced.Contains(s.Dot)
	})
	if keepsWeakVersion && w.Type != request.LastWriteWins {
		return vclock.BesideWeak
	}
	return vclock.Normal
}

// restoreFloor returns the floor of a weak version, and 0 for any other. Backups do not record when a
// value was written, so the start of the backup stands in for that. The last change that the restore
// has read limits it: a later write wins, whatever clock or cluster the backup is from.
func (w *Write) restoreFloor(read vclock.Context) uint64 {
	if !w.Value.RestoresConditionally() {
		return 0
	}
	return min(w.Value.Restore.SavedAt, read.Time)
}

// withOverruled extends a clock by the overruled versions of an object. Every write replaces those, so
// that they do not reappear when the version that hides them is replaced.
func withOverruled(replaced vclock.Clock, object vclock.Object) vclock.Clock {
	for i := range object.Siblings {
		if s := &object.Siblings[i]; s.IsOverruled(object.Siblings) {
			replaced = replaced.With(s.Dot)
		}
	}
	return replaced
}
