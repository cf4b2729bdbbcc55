package dynamodb

import (
	"context"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/register"
	"github.com/rondodb/rondo/storage/vclock"
)

// A write that depends on the old item is a swap: read the item, evaluate the write, and store the
// result if the revision is unchanged. Otherwise start again. If the item is probably new, the first attempt
// skips the read, because the condition of its write checks that.
//
// Concurrent swaps of one item would mostly make each other fail. So a node runs one round at a time for
// each item, and all writes that are waiting share the next round: one read, each write evaluated in
// turn, and one conditional write. They take effect in that order at the moment of that write, or of
// the read if none of them changes the item.
//
// The rounds of different nodes still compete, and the node nearest to the item's leader would always
// win. So a round whose writes keep losing asks the leader for a turn; see quorum.Turn.

// conflictsBeforeTurn is how often a write loses before it asks for a turn. One conflict is no sign of
// starvation: it is how every race for a lock ends.
const conflictsBeforeTurn = 2

// maxRoundSize limits the writes in one round, so that their evaluation takes a bounded time.
const maxRoundSize = 128

// maxRoundBytes is the memory for results at which a round takes no more writes. Each result has its own
// version of the item, so small requests could otherwise take gigabytes.
const maxRoundBytes = 16 << 20

// swapper performs swaps. It is safe for concurrent use.
type swapper struct {
	config   *Config
	sequence atomic.Uint64 // orders the idempotency keys of one millisecond

	mu sync.Mutex
	// queues has an entry for each item that has a round in progress: the writes that wait for the next.
	queues map[ring.Key][]*waiter
}

// The states of a waiter.
const (
	queued    int32 = iota // its write is in no proposal
	proposed               // its write is in a proposal that may be stored
	abandoned              // its request has ended
)

// waiter is a request that waits for the result of its write.
type waiter struct {
	write    *write
	memory   budget.Grant // an empty sibling of its request's grant, from which rounds derive theirs
	deadline time.Time
	state    atomic.Int32
	done     chan writeResult // has room for the one result

	conflicts int // rounds that it has lost; used only by its current round
}

func newSwapper(config *Config) *swapper {
	return &swapper{config: config, queues: map[ring.Key][]*waiter{}}
}

// apply performs a write. It returns when ctx ends, which must have a deadline, without affecting the
// other writes of its round. memory is the grant of its request.
func (s *swapper) apply(ctx context.Context, key ring.Key, w *write, memory *budget.Grant) writeResult {
	deadline, _ := ctx.Deadline()
	self := &waiter{write: w, memory: memory.NewSibling(), deadline: deadline, done: make(chan writeResult, 1)}
	if ctx.Err() == nil && s.enqueueOrClaim(key, self) {
		s.runAlone(ctx, key, self)
	}

	select {
	case result := <-self.done:
		return result
	case <-ctx.Done():
	}
	outcome := api.NotApplied
	if self.state.Swap(abandoned) == proposed {
		outcome = api.Unknown
	}
	s.dropAbandoned(key)
	if len(self.done) > 0 {
		return <-self.done
	}
	return writeResult{err: &request.Error{
		Code:    api.CodeQuorumTimeout,
		Outcome: outcome,
		Detail:  "the write did not finish in time, because replicas are slow or other writes kept changing the item",
		Err:     ctx.Err(),
	}}
}

// enqueueOrClaim queues a waiter if the item has a round in progress. Otherwise it returns true, and the
// caller must run a round.
func (s *swapper) enqueueOrClaim(key ring.Key, w *waiter) (claimed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	queue, busy := s.queues[key]
	if busy {
		queue = append(queue, w)
	}
	s.queues[key] = queue
	return !busy
}

// dropAbandoned removes the writes of ended requests from an item's queue. Their memory is no longer
// counted, and a stalled round would keep all of them.
func (s *swapper) dropAbandoned(key ring.Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if queue, busy := s.queues[key]; busy {
		s.queues[key] = slices.DeleteFunc(queue, (*waiter).isAbandoned)
	}
}

// nextRound returns the waiters for the next round: first those that must be retried, then queued ones.
// If there are none, it releases the item.
func (s *swapper) nextRound(key ring.Key, retries []*waiter) []*waiter {
	s.mu.Lock()
	defer s.mu.Unlock()
	waiters := slices.DeleteFunc(append(retries, s.queues[key]...), (*waiter).isAbandoned)
	if len(waiters) == 0 {
		delete(s.queues, key)
		return nil
	}
	size := min(len(waiters), maxRoundSize)
	s.queues[key] = waiters[size:]
	return waiters[:size:size]
}

func (w *waiter) isAbandoned() bool { return w.state.Load() == abandoned }

func (w *waiter) isStarving() bool { return w.conflicts >= conflictsBeforeTurn }

// runAlone runs the first round in the request's own goroutine, which is all that most writes need.
// Further rounds get a goroutine that belongs to no request.
func (s *swapper) runAlone(ctx context.Context, key ring.Key, self *waiter) {
	r := round{swapper: s, key: key, waiters: []*waiter{self}, memory: self.memory.NewSibling(), isFirst: true}
	if waiters := s.nextRound(key, r.run(ctx)); waiters != nil {
		go s.runShared(key, waiters)
	}
}

// runShared runs rounds until no write is waiting for the item. The memory of each is charged to the
// request of its first write.
func (s *swapper) runShared(key ring.Key, waiters []*waiter) {
	for waiters != nil {
		latest := slices.MaxFunc(waiters, func(a, b *waiter) int { return a.deadline.Compare(b.deadline) })
		ctx, cancel := context.WithDeadline(context.Background(), latest.deadline)
		r := round{swapper: s, key: key, waiters: waiters, memory: waiters[0].memory.NewSibling()}
		retries := r.run(ctx)
		cancel()
		waiters = s.nextRound(key, retries)
	}
}

// round is one attempt to apply some writes to an item. They all arrived before it began, so its read
// includes everything that was acknowledged before any of them.
type round struct {
	*swapper
	key     ring.Key
	waiters []*waiter
	results []writeResult // indexed like waiters, once they are evaluated
	memory  budget.Grant
	turn    quorum.Turn // from the read that begins it until the write that ends it; otherwise zero

	isFirst bool // it is the first attempt of its only waiter

	// assumesAbsent means that the round does not read. Its results are valid only if it creates the item.
	assumesAbsent bool
}

// run answers all waiters, or else returns them for another round.
func (r *round) run(ctx context.Context) (retries []*waiter) {
	defer r.recoverFromPanic()
	defer r.endUnusedTurn(ctx)
	defer r.memory.Release()

	start := time.Now()
	object, old, err := r.read(ctx)
	if err != nil {
		r.failAll(err, api.NotApplied)
		return nil
	}
	value := r.evaluate(old, footprint(object))
	if value == nil && r.assumesAbsent {
		r.waiters[0].state.CompareAndSwap(proposed, queued)
		return r.waiters
	}
	if value == nil {
		r.answerAll()
		return nil
	}

	conflict, err := r.store(ctx, object, *value)
	switch {
	case conflict:
		r.config.Observer.Event(EventConflict, 1)
		return r.selectRetries(time.Since(start))
	case err == nil:
		r.answerAll()
	case mayBeApplied(err):
		r.failAll(err, api.Unknown)
	default:
		r.failAll(err, api.NotApplied)
	}
	return nil
}

// selectRetries returns the waiters of a lost round that should try again. It throttles those that keep
// losing and are short of time: if that ran out during their write, the outcome would be unknown.
func (r *round) selectRetries(roundTime time.Duration) (retries []*waiter) {
	for _, w := range r.waiters {
		w.state.CompareAndSwap(proposed, queued)
		w.conflicts++
		if w.isStarving() && time.Until(w.deadline) < 2*roundTime {
			w.done <- writeResult{err: request.Reject(api.CodeOverloaded, "other nodes kept changing the item, and nothing was written: retry, or send the writes to this item to fewer nodes")}
			continue
		}
		retries = append(retries, w)
	}
	return retries
}

// endUnusedTurn ends the turn of a round that has written nothing, so that other writes need not wait
// until it expires.
func (r *round) endUnusedTurn(ctx context.Context) {
	if r.turn == 0 {
		return
	}
	if err := r.config.Coordinator.EndTurn(ctx, r.key, r.turn); err != nil {
		r.config.Logger.Debug("cannot end a turn; it will expire", "table", ring.BucketName(r.key.Bucket), "error", err)
	}
}

// recoverFromPanic fails the writes of a round that has panicked, as the server does for a handler. A
// shared round has no handler above it, so one client's expression could otherwise end the process. It
// must be deferred directly.
func (r *round) recoverFromPanic() {
	panicValue := recover()
	if panicValue == nil {
		return
	}
	r.config.Observer.RecordHTTPPanic()
	r.config.Logger.Error("a write to a table panicked", "table", ring.BucketName(r.key.Bucket), "panic", panicValue, "stack", string(debug.Stack()))
	err := &request.Error{Code: api.CodeInternal, Outcome: api.Unknown, Detail: `internal error; search the node's log for "panicked"`}
	for _, w := range r.waiters {
		select {
		case w.done <- writeResult{err: err}:
		default: // it has been answered
		}
	}
}

func (r *round) read(ctx context.Context) (vclock.Object, item.Item, error) {
	r.assumesAbsent = r.isFirst && r.waiters[0].write.condition.Matches(nil) && r.swapper.config.Coordinator.IsProbablyNew(ctx, r.key)
	if r.assumesAbsent {
		return vclock.Object{}, nil, nil
	}
	var result quorum.ReadResult
	var err error
	if slices.ContainsFunc(r.waiters, (*waiter).isStarving) {
		result, r.turn, err = r.config.Coordinator.BeginTurn(ctx, r.key)
	} else {
		result, err = r.config.Coordinator.Get(ctx, r.key, quorum.ReadOptions{Memory: &r.memory})
	}
	if err != nil {
		return vclock.Object{}, nil, err
	}
	// A round does not wait for memory, which the requests that wait for it may hold.
	if !r.memory.TryGrow(footprint(result.Object)) {
		return vclock.Object{}, nil, request.LimitError(r.memory.Refuse())
	}
	// All waiters have the same generation of the table, and so the same key schema.
	old, err := r.waiters[0].write.table.decodeItem(r.key.Name, result.Object)
	if err != nil {
		r.config.Observer.Event(EventInvalidItem, 1)
	}
	return result.Object, old, err
}

// evaluate applies each write to the result of the one before it. It returns the value to store, or nil
// if nothing has changed. reserved is the memory that the round holds for the old item.
func (r *round) evaluate(current item.Item, reserved int64) (final *request.Value) {
	r.results = make([]writeResult, len(r.waiters))
	limit := reserved + maxRoundBytes
	currentBytes := reserved
	reserve := func(bytes int64) error {
		if !r.memory.TryGrow(reserved + bytes) {
			return request.LimitError(r.memory.Refuse())
		}
		return nil
	}
	for i, w := range r.waiters {
		if reserved >= limit {
			r.postponeFrom(i)
			break
		}
		if !w.state.CompareAndSwap(queued, proposed) {
			continue // its request has been told that nothing was written
		}
		result := &r.results[i]
		*result = w.write.evaluate(current, r.config.MaxValue, reserve)
		if w.write.returnsFailedItem && hasCode(result.err, api.CodePreconditionFailed) {
			result.failedItemBytes = currentBytes
		}
		if !result.changesItem() {
			continue
		}

		needed := item.Footprint(result.value.Bytes)
		if err := reserve(needed); err != nil {
			*result = writeResult{err: err}
			continue
		}
		reserved += needed
		current = result.new
		currentBytes = needed
		final = &result.value
	}
	return final
}

// postponeFrom returns the waiters from a position onward to the front of the item's queue.
func (r *round) postponeFrom(position int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.queues[r.key] = slices.Concat(r.waiters[position:], r.queues[r.key])
	r.waiters = r.waiters[:position:position]
}

// store writes a value if the key still has the revision of read. conflict is true if it has not, and the
// value will certainly never be stored.
func (r *round) store(ctx context.Context, read vclock.Object, value request.Value) (conflict bool, err error) {
	options := quorum.WriteOptions{ID: r.newID(r.config.Now()), ReservedBytes: r.memory.Held()}
	turn := r.turn
	r.turn = 0
	if read.IsRegister() {
		options.Context = new(read.Context())
	} else {
		options.EmptyContext = true
	}

	err = r.put(ctx, turn, value, options)
	isIDTooOld := hasCode(err, api.CodeOutcomeExpired) && !mayBeApplied(err)
	if isIDTooOld && r.assumesAbsent { // the next round reads the revision
		return true, nil
	}
	if isIDTooOld && read.IsRegister() {
		// This node's clock is behind, or was set back. A revision is later than all earlier IDs.
		options.ID = r.newID(time.Unix(0, int64(read.MaxTime())))
		err = r.put(ctx, turn, value, options)
	}
	if err != nil && mayBeApplied(err) {
		return r.resolveOutcome(ctx, turn, value, options, err)
	}
	return hasCode(err, api.CodePreconditionFailed), err
}

// put writes the item, and ends the turn unless that is zero.
func (r *round) put(ctx context.Context, turn quorum.Turn, value request.Value, options quorum.WriteOptions) error {
	if turn == 0 {
		_, err := r.config.Coordinator.Put(ctx, r.key, value, options)
		return err
	}
	_, err := r.config.Coordinator.PutInTurn(ctx, r.key, turn, value, options)
	return err
}

// newID returns an idempotency key. A node has one write of an item in flight, so it can be a named
// client, of which the item remembers only the last request.
func (r *round) newID(at time.Time) register.ID {
	return register.NewID(r.config.ClientName, at, r.sequence.Add(1))
}

// resolveOutcome repeats a write whose outcome is unknown, with the same idempotency key. If the client's
// SDK repeated the request instead, an ADD could count twice. It returns unknown if it cannot find out.
func (r *round) resolveOutcome(ctx context.Context, turn quorum.Turn, value request.Value, options quorum.WriteOptions, unknown error) (conflict bool, err error) {
	isWaiting := func(w *waiter) bool { return !w.isAbandoned() }
	backoff := pacing.Backoff{Initial: 5 * time.Millisecond, Max: 200 * time.Millisecond}
	for slices.ContainsFunc(r.waiters, isWaiting) && backoff.Wait(ctx) == nil {
		err := r.put(ctx, turn, value, options)
		switch {
		case err == nil:
			return false, nil
		case mayBeApplied(err):
		case hasCode(err, api.CodePreconditionFailed):
			// A revision never returns, so a stalled attempt must fail too. But a key can become absent again.
			return !options.EmptyContext, unknown
		case hasCode(err, api.CodeOutcomeExpired), r.isTableDeleted():
			return false, unknown
		}
	}
	return false, unknown
}

func (r *round) isTableDeleted() bool {
	id, _ := r.config.Buckets.Resolve(ring.BucketName(r.key.Bucket))
	return id != r.key.Bucket
}

func (r *round) answerAll() {
	for i, w := range r.waiters {
		// A waiter that was skipped has no result, and must not mistake that for a success.
		if !w.isAbandoned() {
			w.done <- r.results[i]
		}
	}
}

// failAll answers all waiters with an error. Even a failed condition cannot be reported, because it may
// have seen the result of a write that was not stored.
func (r *round) failAll(cause error, outcome api.Outcome) {
	err := cause
	if native, ok := cause.(*request.Error); ok { // the errors of reads have no outcome
		withOutcome := *native
		withOutcome.Outcome = outcome
		err = &withOutcome
	}
	for _, w := range r.waiters {
		w.done <- writeResult{err: err}
	}
}
