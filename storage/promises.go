package storage

import (
	"fmt"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/redact"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// Promises holds this node's state as a CASPaxos acceptor for the keys of linearizable buckets
// (registers): one promise for each replica group. Package register has the rules. Promises is safe
// for concurrent use.
type Promises struct {
	db     *database
	groups *groupTable

	mayWaive  func(ring.ReplicaGroup) bool // Config.WaivesPromises; may be nil
	anyWaiver atomic.Bool                  // a group has had a waiver since the store was opened
}

// groupPromise is the acceptor state of one replica group.
type groupPromise struct {
	mu       pacing.Mutex                     // held while the promise changes
	enforced atomic.Pointer[register.Promise] // the promise that writes obey; nil if there is none
	durable  atomic.Pointer[register.Promise] // the latest promise that is on disk
	waived   atomic.Uint64                    // see Promises.WaivedBelow; written under mu

	// highestRemoved is the highest counter of any register that was removed here. Another owner may
	// still have its tombstone, which would supersede a new version with a lower counter. It is not
	// stored, because it limits only this node's ballots, which do not outlive the process.
	highestRemoved atomic.Uint64
}

// ballot returns the promised ballot, or 0.
func (p *groupPromise) ballot() register.Ballot {
	if promise := p.enforced.Load(); promise != nil {
		return promise.Ballot
	}
	return 0
}

// Promise handles the prepare phase for all registers of a group. It makes the requested promise
// unless a later one forbids that, and returns the promise that is in force afterwards. When it
// returns, that promise is on disk. From then on, Merge and Update reject versions with earlier
// ballots, and reads include all versions that were accepted before.
func (p *Promises) Promise(group ring.ReplicaGroup, requested register.Promise) (register.Promise, error) {
	if err := p.db.beginOperation("promise"); err != nil {
		return register.Promise{}, err
	}
	defer p.db.refs.release()
	if !p.groups.isValid(group) {
		return register.Promise{}, invalidGroupError("promise", group)
	}

	state := &p.groups.getOrCreate(group).promise
	if durable := state.durable.Load(); durable != nil && *durable == requested {
		return requested, nil
	}
	state.mu.Lock()
	defer state.mu.Unlock()
	if current := state.enforced.Load(); current != nil && !current.Allows(requested) {
		return *current, nil
	}

	// Later writes see the new promise. Wait for those that may not have seen it.
	state.enforced.Store(&requested)
	p.db.drainWrites(p.groups.leafRangeOf(group.Partition))

	var batch leveldb.Batch
	batch.Put(record.GroupMetadataKey(record.MetaPromise, group), record.EncodePromise(requested))
	if err := p.db.write(&batch); err != nil {
		return register.Promise{}, fmt.Errorf("promise: %w", err)
	}
	if err := p.db.syncAndWait(); err != nil {
		return register.Promise{}, fmt.Errorf("promise: %w", err)
	}
	state.durable.Store(&requested)
	return requested, nil
}

// checkBallot returns a *preemptedError if the group's promise forbids storing a version of a
// register. It admits a version that old already covers, because merging that changes nothing. The
// caller holds the key's stripe.
func (p *Promises) checkBallot(key ring.Key, group ring.ReplicaGroup, old, next vclock.Object) error {
	if old.Clock.Covers(next.Clock) {
		return nil
	}
	if promised := p.groups.getOrCreate(group).promise.ballot(); register.BallotOf(next) < promised {
		return &preemptedError{key, promised}
	}
	return nil
}

// checkLeaderBallot is checkBallot for a version that this node creates as the leader. If the register
// does not exist, the version must also be above all removed ones; see groupPromise.highestRemoved.
func (p *Promises) checkLeaderBallot(key ring.Key, group ring.ReplicaGroup, old, next vclock.Object) error {
	if err := p.checkBallot(key, group, old, next); err != nil {
		return err
	}
	highestRemoved := p.groups.getOrCreate(group).promise.highestRemoved.Load()
	if old.Empty() && next.Siblings[0].Dot.Counter <= highestRemoved {
		return &preemptedError{key, register.Ballot(highestRemoved)}
	}
	return nil
}

// recordRemoval raises groupPromise.highestRemoved for a register that is being removed.
func (p *Promises) recordRemoval(group ring.ReplicaGroup, removed vclock.Object) {
	highest := &p.groups.getOrCreate(group).promise.highestRemoved
	counter := removed.Siblings[0].Dot.Counter
	for {
		current := highest.Load()
		if counter <= current || highest.CompareAndSwap(current, counter) {
			return
		}
	}
}

func (p *Promises) load() error {
	if err := p.loadWaivers(); err != nil {
		return err
	}
	return p.db.scanMetadata(record.MetaPromise, func(dbKey, value []byte) error {
		promise, err := record.ParsePromise(value)
		group, ok := record.ParseGroupMetadataKey(record.MetaPromise, dbKey)
		if err != nil || !ok || !isValidGroup(group, p.groups.partitions) {
			return fmt.Errorf("%w: metadata %q is %x", ErrCorrupt, dbKey, value)
		}
		state := &p.groups.getOrCreate(group).promise
		state.enforced.Store(&promise)
		state.durable.Store(&promise)
		return nil
	})
}

// preemptedError rejects a version of a register because this store has promised, or already holds,
// a later ballot.
type preemptedError struct {
	ring.Key
	by register.Ballot
}

func (e *preemptedError) Error() string {
	return fmt.Sprintf("key %s of bucket %q: preempted by another leader with ballot %x", redact.Key(e.Name), ring.BucketName(e.Bucket), uint64(e.by))
}

// NotApplied reports that nothing was stored.
func (*preemptedError) NotApplied() bool { return true }

// Preempted reports that the version has to be proposed again with a later ballot.
func (*preemptedError) Preempted() bool { return true }

// Outcome classifies the error for package quorum.
func (*preemptedError) Outcome() string { return "stale" }
