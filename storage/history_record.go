package storage

import (
	"errors"

	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/past"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// In a bucket that keeps history, a write stores up to one entry in the same batch; see package past. The entries of a
// key spread over all leaves of its partition, so that a hot key does not make one leaf too large to repair.

// busyError means that a write has changed nothing, because it cannot lock its entry without waiting. Waiting could
// deadlock, so the caller must unlock its stripes, and try again with beginWriteWithEntry.
type busyError struct{ entry ring.Key }

func (*busyError) Error() string { return "the history of the key is locked" }

// beginWriteWithEntry is beginWrite, but also locks the stripe of an entry. If two writes only waited for that stripe
// and released it, each could hand it to the other forever.
func (o *Objects) beginWriteWithEntry(key, entry ring.Key) (*keyWrite, error) {
	for {
		unlock := o.db.lockLeaves([]int{ring.Leaf(key.Token), ring.Leaf(entry.Token)})
		if !o.mustRegroup(key.Bucket) && !o.mustRegroup(entry.Bucket) {
			break
		}
		unlock()
		if err := errors.Join(o.trees.regroupIfChanged(key.Bucket), o.trees.regroupIfChanged(entry.Bucket)); err != nil {
			return nil, err
		}
	}
	w := o.newKeyWrite(key)
	if stripe := o.db.stripeOf(entry); stripe != o.db.stripeOf(key) {
		w.entryStripe = stripe
	}
	return w, nil
}

// mustRegroup reports whether a bucket's replica count has changed, so that it cannot be written yet.
func (o *Objects) mustRegroup(bucket string) bool {
	_, changed := o.groups.changedReplicaCount(bucket, o.groups.bucketGrouping(bucket).n)
	return changed
}

// keepsHistory reports whether the key's bucket keeps history.
func (w *keyWrite) keepsHistory() bool {
	return w.history.Keep != 0 && w.history.Source == w.key.Bucket
}

// entryKey returns the key of an entry of a write's key.
func (o *Objects) entryKey(w *keyWrite, id past.ID) ring.Key {
	return o.groups.keyInPartition(w.group.Partition, w.history.Bucket, past.Name(w.key.Name, id))
}

// lockEntry locks the stripe of an entry until endWrite. It may return a *busyError.
func (o *Objects) lockEntry(w *keyWrite, entry ring.Key) error {
	stripe := o.db.stripeOf(entry)
	if stripe == w.entryStripe {
		return nil
	}
	if o.mustRegroup(entry.Bucket) {
		return &busyError{entry}
	}
	if stripe == o.db.stripeOf(w.key) {
		return nil
	}
	if !stripe.TryLock() {
		return &busyError{entry}
	}
	if w.entryStripe != nil { // the key has changed since that was locked for it
		w.entryStripe.Unlock()
	}
	w.entryStripe = stripe
	return nil
}

// recordReplaced records the stored state if a write gives the key another newest version.
func (o *Objects) recordReplaced(w *keyWrite, old, next vclock.Object) error {
	state, id := past.StateOf(old)
	_, nextID := past.StateOf(next)
	// The other owners record an old state, and also send the entry of a new key. A disk that was rolled back may
	// have a state that they have erased or trimmed since.
	isOld := id.Time <= o.groups.getOrCreate(w.group).timestamps.lowerBound()
	isTransferred := isOld && w.isRepair && !o.recovery.CountsInReadQuorum(w.group)
	if nextID == id || isTransferred || w.entry != nil {
		return nil
	}
	id.Until = max(id.Time, nextID.Time)

	switch {
	case old.IsRegister() && !register.MayDescendFrom(next, old):
		state = vclock.Object{} // a proposal that was abandoned; the entry still dates the change
	case w.lacksValues:
		whole, err := o.loadOldValues(w)
		if err != nil {
			return err
		}
		w.reserveCopies(w.old.Size + vclock.EncodedSize(next))
		state, _ = past.StateOf(whole)
	}
	return o.recordEntry(w, id, state)
}

// recordIfLate records a state that arrives after a newer one. This replica may count for the write's quorum.
func (o *Objects) recordIfLate(w *keyWrite, stored, received vclock.Object) error {
	state, id := past.StateOf(received)
	_, storedID := past.StateOf(stored)
	if id.Kind == past.Created || storedID.Kind == past.Created || id == storedID {
		return nil
	}
	isLate := vclock.CompareNewest(stored.Siblings[0], received.Siblings[0]) < 0
	if stored.IsRegister() {
		isLate = stored.Clock.Covers(received.Clock) && register.MayDescendFrom(stored, received)
	}
	// All owners have had the stable states, and may have erased them. A removed node still offers those.
	if !isLate || id.Time <= o.groups.getOrCreate(w.group).timestamps.stable.Load() {
		return nil
	}
	id.Until = id.Time // its coordinator records when it was replaced
	w.reserveCopies(vclock.EncodedSize(state))
	return o.recordEntry(w, id, state)
}

// recordCollected records the state of an object that is about to be removed, if that is by garbage collection.
func (o *Objects) recordCollected(w *keyWrite, old vclock.Object) error {
	state, id := past.StateOf(old)
	at := collectableAt(old)
	isCollected := at != 0 && at <= o.groups.getOrCreate(w.group).timestamps.lowerBound() && o.recovery.CountsInReadQuorum(w.group)
	if !isCollected || id.Kind == past.Created {
		return nil
	}
	return o.recordEntry(w, id.AsFinal(id.Time), past.WithoutValues(state))
}

// recordEntry commits an entry, or stages it if the write has a shared batch.
func (o *Objects) recordEntry(w *keyWrite, id past.ID, state vclock.Object) error {
	timestamps := &o.groups.getOrCreate(w.group).timestamps
	if id.Until < keptFrom(w.history, timestamps) {
		return nil
	}
	key := o.entryKey(w, id)
	if err := o.lockEntry(w, key); err != nil {
		return err
	}
	entry := o.newKeyWrite(key)
	entry.shared = w.shared
	entry.isRepair = true         // keeps it out of the cache
	entry.memory = budget.Grant{} // w has reserved for both
	w.entry = entry

	// An earlier timestamp would count as garbage collected.
	added := past.NewEntry(state, max(id.Until, timestamps.lowerBound()+1))
	old, err := o.loadOldOutline(entry)
	if err != nil || old.Clock.Covers(added.Clock) {
		return err
	}
	merged, err := o.withOldValues(entry, vclock.MergeObjects(old, added))
	if err != nil {
		return err
	}
	entry.newValue = vclock.AppendObject(append(entry.newValue[:0], absentValue...), merged)
	return o.replaceObject(entry, entry.newValue, old, merged)
}

// keptFrom returns the earliest past.ID.Until of the entries that a replica group keeps. It depends on no single
// clock, and all owners reach it.
func keptFrom(history ring.History, timestamps *gcTimestamps) uint64 {
	return max(timestamps.collected.Load()+1, uint64(history.Keep)) - uint64(history.Keep)
}

var errBadEntryName = errors.New("invalid name of a history entry")

// isObsoleteEntry reports whether the key of a write is an entry that was erased, or is no longer kept.
func (o *Objects) isObsoleteEntry(w *keyWrite) (bool, error) {
	if !past.IsValidName(w.key.Name) {
		return false, errBadEntryName
	}
	if w.history.Keep == 0 { // the settings have arrived only just now
		return false, &generationError{bucket: w.key.Bucket, state: ring.GenerationFuture}
	}
	id := past.ParseID(w.key.Name)
	if id.Kind == past.Erasure {
		return false, nil
	}
	if id.Until < keptFrom(w.history, &o.groups.getOrCreate(w.group).timestamps) {
		return true, nil
	}
	erasedUpTo, err := o.erasedUpTo(w.group.Partition, w.key.Bucket, past.KeyOf(w.key.Name))
	return id.IsErased(erasedUpTo), err
}

// erasedUpTo returns the time up to which a key is erased from a history bucket, or 0.
func (o *Objects) erasedUpTo(partition int, bucket, name string) (uint64, error) {
	key := o.groups.keyInPartition(partition, bucket, past.ErasureName(name))
	stored, _, err := o.db.readStored(o.db.DB, key, record.AppendDataKey(nil, key))
	return past.ErasedUpTo(stored.outline), err
}
