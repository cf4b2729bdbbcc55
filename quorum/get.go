package quorum

import (
	"context"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// Get reads a key from r of its owners and, in the joint phase of a ring change, also from r of its
// pending owners. The result merges what they hold. Before Get returns, read repair ensures that r
// replicas of each set hold the result, so that no later quorum read returns anything older.
//
// Fallback replicas count only for this read. If the receipt lists any, a later read may be older
// until they have handed off their hints. If they have no value, the read needs an owner.
//
// Errors are of type *request.Error. The caller must not modify the object's values, which may be
// shared with the store.
func (c *Coordinator) Get(ctx context.Context, key ring.Key, options ReadOptions) (result ReadResult, err error) {
	options.purpose = sampledRead
	err = c.serveClientOperation(ctx, &c.reads, func(ctx context.Context) (e *request.Error) {
		if options.At != 0 {
			result, e = c.getAt(ctx, key, options)
			return e
		}
		result, e = c.get(ctx, key, options)
		if e != nil {
			return e
		}
		return c.checkExpiry(ctx, &result)
	})
	if err != nil {
		return ReadResult{}, err
	}
	result.Object = c.VisibleObject(result.Object)
	c.reportSiblings(result.Object)
	return result, nil
}

// IsProbablyNew reports whether this node owns a key, and stores nothing for it. That is only a hint, which
// lets a caller try a conditional write before a read. It is false if the disk is slow or fails.
func (c *Coordinator) IsProbablyNew(ctx context.Context, key ring.Key) bool {
	t, e := c.locateReplicas(key)
	if e != nil || !t.selfIsCountedOwner() {
		return false
	}
	if _, digest, cached := c.store.TryGet(t.key, true); cached {
		return digest == 0
	}

	ctx, cancel := context.WithTimeout(ctx, knownVersionTimeout)
	defer cancel()
	stored := t.key
	isNew, err := runDiskWork(ctx, c, func() (bool, error) {
		if c.store.ReadSize(stored) > 0 { // no memory is reserved for a large value
			return false, nil
		}
		_, digest, err := c.store.Get(stored)
		return digest == 0, err
	})
	return err == nil && isNew
}

// medianTimes returns the lower and the upper median of times, which must not be empty.
func (r *ReadResult) medianTimes() (lower, upper uint64) {
	slices.Sort(r.times)
	return r.times[(len(r.times)-1)/2], r.times[len(r.times)/2]
}

// reportSiblings tells the observer if a read returns more than one value.
func (c *Coordinator) reportSiblings(object vclock.Object) {
	if n := object.CountValues(); n > 1 {
		c.config.Observer.Event(EventConflict, n)
	}
}

// get is Get without the concurrency limit. It returns the object as stored, including expired
// versions.
func (c *Coordinator) get(ctx context.Context, key ring.Key, options ReadOptions) (result ReadResult, e *request.Error) {
	c.hedges.CreditRead()
	r := read{
		c:              c,
		key:            key,
		options:        options,
		askAll:         options.purpose == everyOwnerRead,
		sessionBackoff: pacing.Backoff{Initial: 10 * time.Millisecond, Max: 200 * time.Millisecond},
	}
	heldBefore := options.Memory.Held()
	c.retryUnderNewRing(ctx, func() (conflict ringConflict) {
		result, conflict, e = r.run(ctx)
		return conflict
	})

	// The reservation was an upper bound, or the object has come from a shared repair or a leader.
	bytes := int64(vclock.EncodedSize(result.Object)) - options.reservedByBatch
	options.Memory.Shrink(max(heldBefore, bytes))
	if e == nil {
		e = options.reserve(ctx, bytes)
	}
	if e != nil {
		return ReadResult{}, e
	}
	return result, nil
}

// read is the state of one get across its attempts. Most reads need only one attempt.
type read struct {
	c       *Coordinator
	key     ring.Key
	options ReadOptions

	// askAll makes attempts ask all replicas, not only a quorum.
	askAll bool

	// The remaining fields are used once the replicas have been found to be behind the client's
	// session.

	// fetched holds the objects of the previous attempt by digest, so that they are not fetched
	// again.
	fetched map[uint64]vclock.Object

	// noHintsUnder is a layout under which no node holds a hint for the key.
	noHintsUnder *ring.Layout

	sessionBackoff pacing.Backoff
}

// run makes attempts until one has a result that is valid under the current ring, and at least as
// new as the session. With an error, it also reports whether different ring versions were the
// cause.
func (r *read) run(ctx context.Context) (ReadResult, ringConflict, *request.Error) {
	for {
		if e := r.c.config.Buckets.AwaitReadable(ctx, r.key.Bucket); e != nil {
			return ReadResult{}, ringConflict{}, e
		}
		t, e := r.c.readTarget(r.key, r.options)
		if e != nil {
			return ReadResult{}, ringConflict{}, e
		}

		attempt := r.newAttempt(&t)
		outcome := attempt.run(ctx)
		var first *firstReplies
		if outcome.kind == replicasDiffer {
			first = &firstReplies{attempt.tally, attempt.results}
			outcome = r.c.joinReadRepair(ctx, &attempt)
		}

		switch outcome.kind {
		case needsMemory:
			e = r.reserve(ctx, outcome.size)
		case behindSession:
			e = r.prepareSessionRetry(ctx, &attempt)
		case replicasDiffer: // the shared repair has timed out, but this read still has time
		case readSucceeded, readFailed:
			switch {
			case attempt.needsLeader(outcome.result.Object, outcome.err) && ctx.Err() == nil:
				r.options.detach()
				result, e := r.c.linearizable.readThroughLeader(ctx, r.key, r.options.waitUntil)
				return result, ringConflict{}, e
			case outcome.err != nil && ctx.Err() != nil:
				return ReadResult{}, ringConflict{}, outcome.err
			case outcome.err != nil:
				return ReadResult{}, t.ringConflict(attempt.results, t.allReplicas()), outcome.err
			case ctx.Err() != nil && attempt.needsLeader(outcome.result.Object, nil):
				return ReadResult{}, ringConflict{}, attempt.newError(api.CodeQuorumTimeout, ctx.Err(), nil, "the key is locked or has expired, and no time was left to ask its leader: try again")
			case attempt.isValidUnderCurrentRing():
				attempt.sampleRead(first, outcome.result.Object)
				return outcome.result, ringConflict{}, nil
			}
			r.c.config.Observer.Event(EventStaleLayout, 1) // the ring has changed, so the new owners must be asked too
		}
		if e != nil {
			return ReadResult{}, ringConflict{}, e
		}
	}
}

// reserve waits for the memory of an object, which the next attempt then reads.
func (r *read) reserve(ctx context.Context, size int64) *request.Error {
	options := &r.options
	options.detach()
	options.size = max(options.size, size)
	if options.forWrite != nil {
		return options.forWrite.reserveReplacedSize(ctx, size)
	}
	return options.reserve(ctx, size-options.reservedByBatch)
}

// newAttempt returns the next attempt of the read.
func (r *read) newAttempt(t *target) readAttempt {
	a := r.c.newReadAttempt(t, r.options)
	if a.linearizable {
		a.options.Session = nil // a linearizable read is never behind a session
	}
	a.askAll = r.askAll
	a.repairsItself = r.askAll || r.options.purpose.isBaseRead() || a.included != 0
	a.fetched = r.fetched
	a.noHintsForKey = r.noHintsUnder == t.layout

	// Replicas that do not count for the level are in other regions. They are asked only for versions
	// that the session has seen, or if every owner is wanted.
	wantsEveryRegion := r.options.purpose == everyOwnerRead && r.options.R != request.LocalQuorum
	if r.fetched != nil || wantsEveryRegion {
		a.candidates = t.allReplicas()
	}
	return a
}

// prepareSessionRetry is called after an attempt whose replicas lacked versions that the session
// has seen. It escalates in three steps:
//
//  1. Ask all replicas.
//  2. Check whether any node holds a hint. If none does, the next attempt can declare the versions
//     lost.
//  3. Wait, because the versions may still arrive. This repeats until ctx ends.
func (r *read) prepareSessionRetry(ctx context.Context, previous *readAttempt) *request.Error {
	if !r.askAll {
		r.askAll = true
		r.fetched = previous.tally.Objects()
		return nil
	}
	t := &previous.target
	if r.noHintsUnder == nil && r.c.noHintsForKey(ctx, t.layout, t.key) {
		r.noHintsUnder = t.layout
		return nil
	}

	r.noHintsUnder = nil
	r.fetched = previous.tally.Objects()
	if err := r.sessionBackoff.Wait(ctx); err != nil {
		return previous.sessionError(err)
	}
	return nil
}
