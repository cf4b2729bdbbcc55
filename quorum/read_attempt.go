package quorum

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/replica"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/quorum/version"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// readAttempt is one attempt of a read, under one ring layout. It decides whom to ask for what, and what the
// result is. A single read calls run, which sends the requests and waits. A batch calls the same steps for many
// attempts, and carries their requests in shared messages. It is not safe for concurrent use.
type readAttempt struct {
	quorumCall[readReply]
	options ReadOptions

	// linearizable is true if the bucket is.
	linearizable bool

	// candidates holds the replicas that may be asked.
	candidates tally.Set

	// included holds the replicas that are asked for ReadOptions.Include.
	included tally.Set

	// repairsItself makes the attempt fetch and repair differing objects. Other attempts stop with
	// replicasDiffer, and leave that to joinReadRepair.
	repairsItself bool

	// batched is nil for a single read. Otherwise it takes the requests.
	batched *batchedRead

	// These are copied from the read.
	askAll        bool
	fetched       map[uint64]vclock.Object
	noHintsForKey bool

	tally tally.Read

	// dirty holds the replicas whose object may not be on disk yet. It stays empty if r is 1, because
	// such a read guarantees nothing about later reads.
	dirty tally.Set

	// fallbacks is nil until a sloppy read finds an owner down.
	fallbacks     *fallbackCandidates
	fallbackCalls int

	objectLimit    int // see message.ReadMode.Limit
	askedForObject tally.Set

	objectBytes int64 // size of the objects read
	repaired    int   // replicas written by read repair

	// neededBytes is set once a replica has reported this size instead of its object, or ReadOptions.Memory
	// could not hold that much. The attempt is then void.
	neededBytes int64
}

// readOutcome says how an attempt has ended.
type readOutcome struct {
	kind   outcomeKind
	result ReadResult     // of readSucceeded
	err    *request.Error // of readFailed
	size   int64          // of needsMemory, in bytes
}

type outcomeKind uint8

const (
	readSucceeded  outcomeKind = iota
	readFailed                 // there is no quorum, or the time is over
	needsMemory                // the read must reserve memory for the object, and ask again
	replicasDiffer             // the read must join a shared repair
	behindSession              // the session has seen versions that the replicas asked do not have
)

func outcomeOf(result ReadResult, e *request.Error) readOutcome {
	if e != nil {
		return readOutcome{kind: readFailed, err: e}
	}
	return readOutcome{result: result}
}

func (c *Coordinator) newReadAttempt(t *target, options ReadOptions) (a readAttempt) {
	a.init(c, t, &options)
	return a
}

// init prepares an attempt that is zero, or was reset.
func (a *readAttempt) init(c *Coordinator, t *target, options *ReadOptions) {
	a.c = c
	a.target = *t
	a.op = "read"
	a.results = slices.Grow(a.results, len(t.replicas))[:len(t.replicas)]
	a.options = *options
	a.objectLimit = options.objectLimit()
	a.linearizable = t.bucket.Linearizable
	a.included = t.replicasToInclude(options)
	a.candidates = t.need.CountedReplicas() | a.included
	a.tally.RequiredQuorums = t.need
}

// reset returns the attempt to its zero value, but keeps the capacity of its slices.
func (a *readAttempt) reset() {
	clear(a.results)
	results := a.results[:0]
	emptyTally := a.tally.Recycled()
	*a = readAttempt{}
	a.results = results
	a.tally = emptyTally
}

// run asks a quorum, merges the objects, and repairs stale replicas.
func (a *readAttempt) run(ctx context.Context) readOutcome {
	now := time.Now()
	if !a.begin(now, a.c.rankReplicas(&a.target, now, a.op)) {
		if e := a.c.checkQuorumReachable(&a.target, replica.ForRead); e != nil {
			return outcomeOf(ReadResult{}, e)
		}
	}
	defer a.releaseTimer()
	defer a.retainAbandoned()

	a.sendFirstRequests(ctx)
	if a.tally.InFlight() != 0 {
		a.options.yield()
	}
	for {
		e := a.awaitQuorum(ctx)
		if e == nil && !a.mustStop() {
			a.awaitFurtherReplicas(ctx)
		}
		switch {
		case a.neededBytes > 0:
			return readOutcome{kind: needsMemory, size: a.neededBytes}
		case e != nil:
			return outcomeOf(ReadResult{}, e)
		case a.tally.Verdict() == tally.NeedsFetch && !a.repairsItself:
			return readOutcome{kind: replicasDiffer}
		}

		if outcome := a.conclude(ctx); outcome.kind != behindSession {
			return outcome
		}

		if a.askAll {
			a.askRemaining(ctx)
			if a.awaitOneMoreObject(ctx) || a.neededBytes > 0 {
				continue
			}
			allOwnersResponded := a.tally.ObjectKnown == a.target.allReplicas() && a.tally.Fallbacks == 0
			if a.noHintsForKey && allOwnersResponded { // no node has the session's versions any more
				result, e := a.repairAndRespond(ctx, a.tally.Merged())
				result.Receipt.Lost = true
				return outcomeOf(result, e)
			}
		}
		if err := ctx.Err(); err != nil {
			return outcomeOf(ReadResult{}, a.sessionError(err))
		}
		return readOutcome{kind: behindSession}
	}
}

// begin sets the order in which to ask the replicas, and reports whether the usable ones form a quorum.
func (a *readAttempt) begin(now time.Time, order ranking) bool {
	a.start = now
	a.ranking = order
	a.c.adjustForRead(&a.ranking, &a.target, a.candidates)
	return a.target.need.Shortfall(a.ranking.usableSet) == 0
}

// conclude returns the outcome of an attempt that knows the objects of a quorum. If needsRepair is true, it may
// wait for that repair.
func (a *readAttempt) conclude(ctx context.Context) readOutcome {
	merged := a.tally.Merged()
	if !a.satisfiesSession(merged) {
		return readOutcome{kind: behindSession}
	}
	if !a.repairsItself && !a.tally.ReplicasAgree() {
		return readOutcome{kind: replicasDiffer}
	}
	return outcomeOf(a.repairAndRespond(ctx, merged))
}

// needsRepair reports whether the replicas that have responded differ, or have yet to sync the object.
func (a *readAttempt) needsRepair() bool {
	needsSync := a.dirty != 0 && !a.options.purpose.isBaseRead()
	return needsSync || !a.tally.ReplicasAgree()
}

// mustStop reports whether further replies are of no use: the attempt lacks memory, or leaves differing
// replicas to a shared repair.
func (a *readAttempt) mustStop() bool {
	return a.neededBytes > 0 || !a.repairsItself && a.tally.Verdict() == tally.NeedsFetch
}

// awaitFurtherReplicas waits for the replicas that the read wants beyond its quorum.
func (a *readAttempt) awaitFurtherReplicas(ctx context.Context) {
	if a.options.purpose == everyOwnerRead {
		a.awaitEveryOwner(ctx)
	}
	if a.missingIncluded() != 0 {
		a.awaitIncluded(ctx)
	}
}

// retainAbandoned charges the large objects that replicas are still reading when the attempt ends.
func (a *readAttempt) retainAbandoned() {
	open := a.tally.InFlight()
	if bytes := a.options.size * int64((open & a.askedForObject).Count()); bytes > 0 {
		retainUntilReplies(a.c, a.options.Memory, bytes, a.replies, open.Count())
	}
}

// satisfiesSession reports whether the merged object is at least as new as the client's session, if
// any.
func (a *readAttempt) satisfiesSession(merged vclock.Object) bool {
	return a.options.Session == nil || a.tally.CoversSession(merged, *a.options.Session)
}

// isValidUnderCurrentRing reports whether the attempt's quorum still counts, given the ring and the
// bucket settings that this node knows now.
func (a *readAttempt) isValidUnderCurrentRing() bool {
	t := &a.target
	current := a.c.config.Membership.Layout()
	if current == t.layout {
		return true
	}
	if current == nil || t.layout.Version() < current.MinVersion() {
		return false
	}
	return a.c.config.Buckets.AllowsRead(current, t.key.Bucket, &t.bucket)
}

// sendFirstRequests asks the best replicas that form a quorum. One of them is asked for the object,
// this node if possible, and the others for its digest.
func (a *readAttempt) sendFirstRequests(ctx context.Context) {
	// Choose all replicas before sending anything, so that send knows whether a spare one is left.
	var chosen [tally.MaxReplicas]int8
	n := 0
	for _, i := range a.ranking.order[:a.ranking.usable] {
		if a.askAll || a.included.Has(int(i)) || a.tally.RequestShortfall().Has(int(i)) {
			a.tally.RecordRequest(int(i))
			chosen[n] = i
			n++
		}
	}
	readsLocally := a.target.self >= 0 && a.tally.Asked.Has(a.target.self)
	needsRemoteObject := a.fetched == nil && !readsLocally

	// Send in reverse order. This node usually ranks first, and the others then work while it reads.
	for k := n - 1; k >= 0; k-- {
		a.send(ctx, int(chosen[k]), k == 0 && needsRemoteObject, a.start)
	}
}

// awaitQuorum waits until the objects of a quorum are known, or until the attempt must stop.
func (a *readAttempt) awaitQuorum(ctx context.Context) *request.Error {
	check := func() quorumProgress { return a.sendFollowUpRequests(ctx) }
	send := func(i int) { a.askSpareReplica(ctx, i) }
	err := a.collectReplies(ctx, check, send, a.recordReply)
	switch {
	case errors.Is(err, errNoQuorum):
		return a.quorumError(nil)
	case err != nil:
		return a.quorumError(err)
	}
	return nil
}

// sendNextRequests sends what awaitQuorum and awaitIncluded would, after the replies so far, but does not wait.
func (a *readAttempt) sendNextRequests(ctx context.Context) {
	if a.tally.Asked == 0 {
		a.sendFirstRequests(ctx)
		return
	}
	check := func() quorumProgress { return a.sendFollowUpRequests(ctx) }
	a.sendReplacements(check, func(i int) { a.askSpareReplica(ctx, i) })
	if a.missingIncluded() != 0 {
		a.requestMissingObjects(ctx)
	}
}

// isAbsenceUnconfirmed reports whether no value was found so far, and no current owner has responded. A
// fallback replica has only the writes of an outage, so even its tombstone may leave a sibling on the owners.
func (a *readAttempt) isAbsenceUnconfirmed() bool {
	if !a.target.absenceNeedsOwner || a.tally.HeardFromOwner() {
		return false
	}
	found := a.c.VisibleObject(version.ResolveSiblings(a.target.bucket.Type(), a.tally.Merged()))
	return found.CountValues() == 0
}

// sendFollowUpRequests sends the requests that are specific to reads, and returns the progress for
// quorumCall. It fetches objects whose digests differ, and asks fallback replicas once no owner is
// left.
func (a *readAttempt) sendFollowUpRequests(ctx context.Context) quorumProgress {
	for {
		verdict := a.tally.Verdict()
		needsOwner := verdict == tally.Won && a.isAbsenceUnconfirmed()
		switch {
		case verdict == tally.Won && !needsOwner, a.mustStop():
			return quorumProgress{verdict: tally.Won}
		case verdict == tally.NeedsFetch, needsOwner && a.tally.ReplicasToFetch() != 0:
			a.fetchUnknownObjects(ctx)
			continue
		}

		p := a.progress()
		p.verdict = verdict
		if needsOwner { // any owner can still decide the read, and so can a fallback replica with a hint
			p.verdict = tally.Pending
			p.needRequests = a.tally.Owners.Replicas
		}
		outOfOwners := verdict == tally.Lost || p.needRequests != 0 && a.replacementReplica(p) < 0
		if !outOfOwners || !a.askFallbacks(ctx) {
			return p
		}
	}
}

// progress returns the state of the attempt without a verdict.
func (a *readAttempt) progress() quorumProgress {
	return quorumProgress{verdict: tally.Pending, asked: a.tally.Asked, open: a.tally.InFlight(), needRequests: a.tally.RequestShortfall(), needResponses: a.tally.ResponseShortfall()}
}

// askRemaining asks all replicas and fallback replicas that have not been asked yet.
func (a *readAttempt) askRemaining(ctx context.Context) {
	for {
		if next := a.nextReplica(a.progress()); next >= 0 {
			a.askSpareReplica(ctx, next)
		} else if !a.askFallbacks(ctx) {
			return
		}
	}
}

// awaitOneMoreObject waits until the object of one more replica is known. It returns false if no
// further reply can arrive, or ctx ends.
func (a *readAttempt) awaitOneMoreObject(ctx context.Context) bool {
	send := func(i int) { a.askSpareReplica(ctx, i) }
	before := a.tally.ObjectKnown
	for a.tally.ObjectKnown == before {
		a.requestMissingObjects(ctx)
		if a.tally.InFlight() == 0 || a.awaitReplyOrHedge(ctx, a.progress(), send, a.recordReply) != nil {
			return false
		}
	}
	return true
}

// awaitEveryOwner waits up to everyOwnerTimeout for the owners beyond the quorum.
func (a *readAttempt) awaitEveryOwner(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, everyOwnerTimeout+a.options.extraWait)
	defer cancel()
	for a.awaitOneMoreObject(ctx) {
	}
}

// fetchUnknownObjects requests the objects of which only the digests are known.
func (a *readAttempt) fetchUnknownObjects(ctx context.Context) {
	for i := range a.tally.ReplicasToFetch().All() {
		a.tally.RecordObjectRequest(i)
		a.send(ctx, i, true, time.Now())
	}
}

// askSpareReplica asks a replica beyond the first ones. It asks for the object if none is known yet.
func (a *readAttempt) askSpareReplica(ctx context.Context, i int) {
	a.send(ctx, i, a.fetched == nil && !a.tally.HasObject(), time.Now())
}

// send asks a replica for its object (full) or its digest. If a spare replica is left, the request
// gets only half of the remaining time.
func (a *readAttempt) send(ctx context.Context, i int, full bool, now time.Time) {
	t := &a.target
	a.tally.RecordRequest(i)
	a.results[i].sentAt = now

	reply := readReply{index: int32(i), full: full || i == t.self}
	if reply.full {
		a.askedForObject |= 1 << i
	}
	if a.batched != nil {
		a.batched.enqueue(i, reply.full)
		return
	}
	if i == t.self { // try the cache, which needs no goroutine
		var cached bool
		reply.ReadResult, cached, reply.err = a.c.replica.TryRead(a.c.self, t.layout.Version(), t.key, false)
		if cached {
			a.recordReply(reply)
			return
		}
	}

	deadline, ok := ctx.Deadline()
	switch {
	case !ok:
		deadline = now.Add(a.c.config.Timeout)
	case a.nextReplica(a.progress()) >= 0:
		deadline = halfway(now, deadline)
	}
	mode := message.ReadMode{DigestOnly: !reply.full, Limit: a.objectLimit}
	reply.err = a.c.sendRead(t, i, mode, now, deadline, a.replyChannel())
	if reply.err != nil {
		a.recordReply(reply)
	}
}

// replyChannel returns the channel for replies, which a read from the local cache never needs. It
// has room for a digest and an object from each replica, and one reply from each fallback replica.
func (a *readAttempt) replyChannel() chan readReply {
	if a.replies == nil {
		capacity := 2 * len(a.target.replicas)
		if a.target.sloppy {
			capacity += maxFallbackCalls
		}
		a.replies = make(chan readReply, capacity)
	}
	return a.replies
}

// recordReply adds a reply to the tally. An object that cannot be decoded counts as a failure of its
// replica, never as a missing key.
func (a *readAttempt) recordReply(reply readReply) {
	i := int(reply.index)
	result := &a.results[i]
	result.took = reply.took
	result.err = reply.err
	result.clock = reply.Time
	result.freshness = reply.Freshness
	a.dirty &^= 1 << i
	if reply.Dirty && a.tally.Owners.Need > 1 {
		a.dirty |= 1 << i
	}
	if reply.err != nil {
		a.tally.RecordFailure(i)
		return
	}
	if reply.Size > 0 {
		a.neededBytes = max(a.neededBytes, int64(reply.Size))
		a.tally.RecordFailure(i)
		return
	}
	mayDiscard := !a.askAll && !a.tally.HasResponded(i)
	discarded := mayDiscard && a.discardIfStale(i, reply.Freshness, a.tally.Failed)
	if discarded {
		a.tally.WithdrawRequest(i)
		return
	}

	object, alreadyFetched := a.fetched[reply.Digest]
	notFound := reply.Digest == 0 && len(reply.Object) == 0
	if alreadyFetched || notFound {
		a.tally.RecordObject(i, reply.Digest, object, reply.StableTimestamp)
		return
	}
	if !reply.full {
		a.tally.RecordDigest(i, reply.Digest, reply.StableTimestamp)
		return
	}

	object = a.tally.ObjectWithDigest(reply.Digest) // keep only one copy of equal objects in memory
	if object.Empty() {
		object, result.err = vclock.DecodeObject(reply.Object)
		if result.err != nil {
			a.tally.RecordFailure(i)
			return
		}
		a.objectBytes += int64(len(reply.Object))
		if !a.options.Memory.TryGrow(a.objectBytes - a.options.reservedByBatch) {
			a.neededBytes = max(a.neededBytes, a.objectBytes)
		}
	}
	a.tally.RecordObject(i, reply.Digest, object, reply.StableTimestamp)
}

// latestTime returns the latest cluster time among the replicas that have responded.
func (a *readAttempt) latestTime() (latest uint64) {
	for i := range a.results {
		latest = max(latest, a.results[i].clock)
	}
	return latest
}

// resultForWrite returns the result of a baseRead.
func (a *readAttempt) resultForWrite(merged vclock.Object) ReadResult {
	result := ReadResult{Object: merged, latestTime: a.latestTime()}
	if a.options.purpose != everyOwnerRead {
		return result
	}

	allResponded := a.tally.ObjectKnown == a.target.allReplicas() && a.target.layout.Phase() == ring.Stable
	for i := range a.tally.ObjectKnown.All() {
		result.times = append(result.times, a.results[i].clock)
		if allResponded {
			result.ownerClocks = append(result.ownerClocks, a.tally.ObjectOf(i).Clock)
		}
	}
	return result
}
