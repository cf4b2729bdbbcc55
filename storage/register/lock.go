package register

import (
	"bytes"
	"cmp"
	"errors"
	"time"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// TxnID identifies one attempt of a transaction. The attempt is undecided exactly as long as its slot,
// which is another register, has this revision. See package txn.
type TxnID struct {
	N        int    // the replication factor of the slot, which selects its bucket
	Slot     string // the name of the slot
	Revision uint64
}

// Lock reserves a register for an attempt of a transaction. Only Txn and Unawaited matter for safety.
type Lock struct {
	Txn TxnID

	// Began is when the transaction began, and Since is when the leader set the lock. Both are in
	// nanoseconds since 1970, by the fastest clock in the cluster.
	Began uint64
	Since uint64

	// Patience is the age of the lock at which any request may abort the attempt.
	Patience time.Duration

	// WallClock is the leader's own clock when it set the lock, in nanoseconds since 1970. ApplyStep fills
	// it in. Locks in older data directories have none.
	WallClock uint64

	// Unawaited means that the transaction writes this register, and may be acknowledged before the release.
	// Indexes and change logs must then lead their readers to the lock.
	Unawaited bool

	// createdTombstone means that the version was created only to carry the lock, and deletes nothing.
	createdTombstone bool
}

var errCorruptLock = errors.New("the lock of a register is corrupt")

// Wire encodes or decodes the lock. The encoding is stored on disk.
func (l *Lock) Wire(c *wire.Codec) {
	hasWallClock := l.WallClock != 0
	c.Bools(&l.createdTombstone, &hasWallClock, &l.Unawaited)
	wire.Int(c, &l.Txn.N, 1, ring.MaxReplicas)
	wire.Text(c, &l.Txn.Slot)
	c.Fixed64(&l.Txn.Revision)
	c.Fixed64(&l.Began)
	c.Fixed64(&l.Since)
	wire.Int(c, &l.Patience, 0, time.Hour)
	if hasWallClock {
		c.Fixed64(&l.WallClock)
		c.Check(l.WallClock != 0, "empty wall clock")
	}
}

// IsOlderThan reports whether the lock has priority over another one. All nodes agree on that.
func (l *Lock) IsOlderThan(other *Lock) bool {
	return cmp.Or(cmp.Compare(l.Began, other.Began), cmp.Compare(l.Txn.Slot, other.Txn.Slot)) < 0
}

// LockOf returns the lock of a register, or nil if it has none.
func LockOf(object vclock.Object) (*Lock, error) {
	if !object.IsLocked() {
		return nil, nil
	}
	var lock Lock
	if err := wire.Unmarshal(wire.NewReader(object.Siblings[0].Lock, errCorruptLock), &lock); err != nil {
		return nil, err
	}
	return &lock, nil
}

// HasUnawaitedLock reports whether a register may lack an acknowledged write; see Lock.Unawaited.
func HasUnawaitedLock(object vclock.Object) bool {
	lock, err := LockOf(object)
	return err != nil || lock != nil && lock.Unawaited
}

// LockedError means that a request must wait, because a transaction has locked the register.
type LockedError struct {
	Holder Lock
}

func (*LockedError) Error() string { return "a transaction has locked the key" }

// checkUnlocked returns a *LockedError if a register is locked.
func checkUnlocked(object vclock.Object) error {
	holder, err := LockOf(object)
	if holder == nil {
		return err
	}
	return &LockedError{Holder: *holder}
}

// TxnWrite is what a committed transaction writes to one register.
type TxnWrite struct {
	Version vclock.Sibling // its Time is the revision of the transaction

	// reserved has no effect. In older data directories, it may hold an idempotency key.
	reserved [3]uint64
}

// Wire encodes or decodes the write. The encoding is stored on disk.
func (w *TxnWrite) Wire(c *wire.Codec) {
	c.Bools(&w.Version.Tombstone)
	c.Fixed64(&w.Version.Time)
	c.Uvarint(&w.Version.Expiry)
	wire.Text(c, &w.Version.ContentType)
	c.Bytes(&w.Version.Value)
	for i := range w.reserved {
		c.Uvarint(&w.reserved[i])
	}
}

// Step locks or releases a register. It is safe to apply it any number of times, and arbitrarily late.
type Step struct {
	Lock    Lock // a release uses only its Txn
	Release bool
	Write   *TxnWrite // for a release, if the transaction is committed and writes this register
}

// Wire encodes or decodes the step.
func (s *Step) Wire(c *wire.Codec) {
	s.Lock.Wire(c)
	c.Bools(&s.Release)
	wire.Optional(c, &s.Write, func(w *TxnWrite) { w.Wire(c) })
}

// ApplyStep is ApplyChange for a step of a transaction. Locking fails with a *LockedError if another
// attempt holds the register.
func ApplyStep(object vclock.Object, ballot Ballot, wallClock, after uint64, step Step) (vclock.Object, error) {
	holder, err := LockOf(object)
	if err != nil {
		return object, err
	}
	isHolder := holder != nil && holder.Txn == step.Lock.Txn
	switch {
	case step.Release && !isHolder && object.IsRegister(): // it has been released before
		return Repropose(object, ballot)
	case !step.Release && isHolder:
		return Repropose(object, ballot)
	case !step.Release && holder != nil:
		return object, &LockedError{Holder: *holder}
	}

	current, meta, err := currentVersion(object, after)
	if err != nil {
		return object, err
	}
	// A late duplicate can lock the register again after its release. The revision shows that.
	if isHolder && step.Write != nil && current.Time < step.Write.Version.Time {
		current = step.Write.Version
		meta.addMark(ChangeMark{ballot, current.Time})
	}

	// An owner that has collected a tombstone would discard every version with its timestamp.
	mayBeCollected := current.Tombstone && current.Time+vclock.MinRegisterTombstoneAge <= after
	if current.Time == 0 || mayBeCollected || current.Expired(wallClock) {
		step.Lock.createdTombstone = current.Tombstone
		current = vclock.Sibling{Tombstone: true, Time: max(wallClock, current.Time+1, after+1)}
		if !step.Lock.createdTombstone { // the value has expired
			meta.addMark(ChangeMark{ballot, current.Time})
		}
	}

	current.Lock = nil
	if !step.Release {
		step.Lock.WallClock = wallClock
		current.Lock = wire.Marshal(nil, &step.Lock)
	}
	meta.trim(wallClock, current.Tombstone)
	current.Metadata = meta.encode()
	return withVersion(object, ballot, current)
}

// TxnRevision returns the revision for all writes of a transaction, given the highest revision that they
// replace.
func TxnRevision(highest, wallClock uint64) uint64 {
	return max(wallClock, highest+1)
}

// OnlyLockChanges reports whether replacing one object by another sets or removes a lock, and changes
// nothing that readers see.
func OnlyLockChanges(old, next vclock.Object) bool {
	if !old.IsLocked() && !next.IsLocked() {
		return false
	}
	if haveSameValue(old, next) {
		return true
	}
	// Any other tombstone may delete a value that this replica has missed.
	lock, err := LockOf(next)
	return err == nil && lock != nil && lock.createdTombstone && old.CountValues() == 0
}

// haveSameValue reports whether two objects are registers with the same revision and value. The revision
// is not enough, because two leaders can propose different values with the same one.
func haveSameValue(a, b vclock.Object) bool {
	if !a.IsRegister() || !b.IsRegister() {
		return false
	}
	x := &a.Siblings[0]
	y := &b.Siblings[0]
	sameTimes := x.Time == y.Time && x.Expiry == y.Expiry
	return sameTimes && x.Tombstone == y.Tombstone && x.ContentType == y.ContentType && bytes.Equal(x.Value, y.Value)
}
