package client

import (
	"container/list"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
)

// bytesPerSlot is the size above which a body is an upload. Uploads share this much for each slot: by default
// 10 MiB, a little less than a node accepts from one user. It would receive more only to refuse it.
const bytesPerSlot = 160 << 10

// Credit is counted in multiples of the whole limit; see slot.writeOff.
const (
	maxCredit   = 3
	firstCredit = 0.001 // for one small request; one more upload could overload the network

	// maxSmallBody is the largest body that spends the credit of small requests. Even with all of that
	// spent, such bodies stay within the limit on bytes.
	maxSmallBody = bytesPerSlot / (1 + maxCredit)
)

// uploadBytes returns how much of a body counts toward the limit on uploads.
func uploadBytes(body []byte) int {
	if len(body) <= bytesPerSlot {
		return 0
	}
	return len(body)
}

// limiters bound the sockets of a client. No request waits for a slot while it holds another, and none
// holds one while the application's code runs, so calls cannot deadlock. Watches take no slot.
type limiters struct {
	requests limiter
	leases   limiter // renewals and releases of locks, which a burst of other calls must not delay
	polls    limiter // long polls for locks; a waiter that gets no slot polls with ordinary requests
}

func newLimiters(slots int) *limiters {
	return &limiters{requests: newLimiter(slots), leases: newLimiter(slots), polls: newLimiter(slots)}
}

func newLimiter(slots int) limiter {
	maxBytes := bytesPerSlot * float64(max(slots, DefaultMaxInFlight))
	return limiter{slots: slots, free: slots, maxBytes: maxBytes, smallCredit: firstCredit}
}

// limiter limits the requests in flight, and the bytes of the uploads among them. It is safe for concurrent use.
type limiter struct {
	mu         sync.Mutex
	slots      int
	free       int       // slots
	lastServed time.Time // when a node last served a request while others were waiting

	// The queues hold *waiter. Calls that have started go first: otherwise, the write
	// of an update would wait behind a whole burst, and its read would be out of date.
	started list.List
	fresh   list.List

	startedUploads   list.List // each strictly in order, so that smaller ones cannot starve a large one
	freshUploads     list.List
	lastUploadServed time.Time // like lastServed, for the uploads that wait
	hasUploadFailed  bool      // the last one that ended was not served
	isFreshTurn      bool      // the last upload that got a slot was from startedUploads

	maxBytes  float64 // limit of bytes; a float, because MaxInFlight may be math.MaxInt
	bytes     int     // of the uploads in flight
	wasUpload bool    // the last waiter that got a slot

	// Small requests cannot earn credit for uploads, because they are fast on a slow network too.
	smallCredit  float64
	uploadCredit float64
}

type waiter struct {
	bytes   int // see uploadBytes
	granted chan struct{}
}

// tryAcquire takes a slot if one is free.
func (l *limiter) tryAcquire() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.free == 0 {
		return false
	}
	l.free--
	return true
}

// acquire waits for a slot until ctx ends or the call has too little time left. If it returns nil, the
// caller must call release with the same bytes, which are 0 unless the request is an upload.
func (l *limiter) acquire(ctx context.Context, call *call, bytes int) error {
	if time.Until(call.deadline) <= 0 {
		return notSentError(context.DeadlineExceeded)
	}
	if bytes > 0 || !l.tryAcquire() {
		if err := l.wait(ctx, call, bytes); err != nil {
			return notSentError(err)
		}
	}
	if !call.hasStarted {
		call.hasStarted = true
		call.started = time.Now()
	}
	return nil
}

func (l *limiter) wait(ctx context.Context, call *call, bytes int) error {
	if !call.hasDefaultLimit {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, maxWait(ctx, call.deadline, call.lastRound))
		defer cancel()
	}
	left := time.Until(call.deadline)
	granted, leave := l.enqueue(call, bytes)
	if len(granted) > 0 {
		return nil // it has not waited, so it needs no reserve
	}
	for {
		select {
		case <-granted:
			l.extend(call, bytes, left)
			return nil
		case <-ctx.Done():
			leave()
			return context.Cause(ctx)
		case <-time.After(time.Until(call.deadline)):
		}
		l.extend(call, bytes, left)
		if time.Until(call.deadline) <= 0 {
			leave()
			return context.DeadlineExceeded
		}
	}
}

// enqueue returns a channel that gets a value when the call has a slot, and a function that gives up the
// place in the queue, or that slot.
func (l *limiter) enqueue(call *call, bytes int) (granted chan struct{}, leave func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	queue := &l.fresh
	if bytes > 0 && call.hasStarted {
		queue = &l.startedUploads
	} else if bytes > 0 {
		queue = &l.freshUploads
	} else if call.hasStarted {
		queue = &l.started
	}
	granted = make(chan struct{}, 1)
	place := queue.PushBack(&waiter{bytes: bytes, granted: granted})
	l.grantLocked()

	return granted, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		select {
		case <-granted:
			l.passOnLocked(bytes)
		default:
			queue.Remove(place)
			l.grantLocked() // the next upload may be smaller
		}
	}
}

// extend keeps a queue that is moving from using up the default time limit of a new call or an upload.
// It restores only what was left when the call joined the queue, so that endless retries still end.
func (l *limiter) extend(call *call, bytes int, left time.Duration) {
	if !call.hasDefaultLimit || call.hasStarted && bytes == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	served := l.lastServed
	if bytes > 0 {
		served = l.lastUploadServed
	}
	if extended := served.Add(left); extended.After(call.deadline) {
		call.deadline = extended
	}
}

// release is slot.release for a request that cannot be written off.
func (l *limiter) release(bytes int, err error) {
	(&slot{limiter: l, bytes: bytes}).release(err)
}

// recordEndLocked notes whether the queues have moved with the end of a request.
func (l *limiter) recordEndLocked(bytes int, wasServed bool) {
	if wasServed && l.fresh.Len() > 0 {
		l.lastServed = time.Now()
	}
	if bytes > 0 {
		l.hasUploadFailed = !wasServed
	}
	movesUploads := bytes > 0 || !l.hasUploadFailed && l.nextUploadFitsLocked()
	if wasServed && movesUploads {
		l.lastUploadServed = time.Now()
	}
}

// creditLocked returns the credit for a kind of request, and the share of the limit that this one takes.
func (l *limiter) creditLocked(bodySize int) (credit *float64, share float64) {
	share = min(max(1/float64(l.slots), float64(bodySize)/l.maxBytes), 1)
	if bodySize > maxSmallBody {
		return &l.uploadCredit, share
	}
	return &l.smallCredit, share
}

// promptTimeLocked returns how soon a request must be served to earn credit. A large body must show that the
// network can carry the whole limit within silenceLimit.
func (l *limiter) promptTimeLocked(bodySize int) time.Duration {
	if bodySize <= maxSmallBody {
		return silenceLimit
	}
	// Requests share the network equally, so a larger upload has sent no more than this one meanwhile.
	carried := max(bodySize, min(l.bytes, bodySize*(l.slots-l.free)))
	return time.Duration(float64(silenceLimit) * min(float64(carried)/l.maxBytes, 1))
}

// passOnLocked gives a slot and its bytes to the next waiters, or frees them.
func (l *limiter) passOnLocked(bytes int) {
	l.free++
	l.bytes -= bytes
	l.grantLocked()
}

// grantLocked gives the free slots to waiters. Uploads and other requests take turns, so that neither starve.
func (l *limiter) grantLocked() {
	for l.free > 0 {
		queue := firstNonEmpty(&l.started, &l.fresh)
		if l.nextUploadFitsLocked() && (queue.Len() == 0 || !l.wasUpload) {
			queue = l.uploadQueueLocked()
			l.isFreshTurn = queue == &l.startedUploads
		}
		if queue.Len() == 0 {
			return
		}
		next := queue.Remove(queue.Front()).(*waiter)
		l.free--
		l.bytes += next.bytes
		l.wasUpload = next.bytes > 0
		next.granted <- struct{}{}
	}
}

// nextUploadFitsLocked reports whether an upload waits only for a slot. One that exceeds the limit runs alone.
func (l *limiter) nextUploadFitsLocked() bool {
	next := l.uploadQueueLocked().Front()
	return next != nil && (l.bytes == 0 || float64(l.bytes+next.Value.(*waiter).bytes) <= l.maxBytes)
}

// uploadQueueLocked returns the queue of the next upload. The two take turns, because updates in a loop
// can keep startedUploads from ever emptying.
func (l *limiter) uploadQueueLocked() *list.List {
	if l.isFreshTurn {
		return firstNonEmpty(&l.freshUploads, &l.startedUploads)
	}
	return firstNonEmpty(&l.startedUploads, &l.freshUploads)
}

func firstNonEmpty(first, second *list.List) *list.List {
	if first.Len() > 0 {
		return first
	}
	return second
}

// slot is an acquired slot of a limiter, which its request gives up while it waits after overload.
type slot struct {
	limiter      *limiter
	bytes        int // see uploadBytes
	isReleased   bool
	sent         time.Time // when its latest round began
	bodySize     int       // in that round
	isWrittenOff bool      // it no longer counts toward the limit

	// caller is set if the request outlives its caller's context. The wait after overload does not.
	caller context.Context
}

// release frees the slot of a request that has ended with err, which may be nil. Further calls do nothing.
func (s *slot) release(err error) {
	if s.isReleased {
		return
	}
	s.isReleased = true
	e, isRequestError := errors.AsType[*Error](err)
	wasServed := err == nil || isRequestError && !e.isNodeFailure()

	l := s.limiter
	l.mu.Lock()
	defer l.mu.Unlock()
	l.recordEndLocked(s.bytes, wasServed)
	if wasServed && time.Since(s.sent) < l.promptTimeLocked(s.bodySize) {
		credit, share := l.creditLocked(s.bodySize)
		*credit = min(*credit+share, maxCredit)
	}
	if !s.isWrittenOff {
		l.passOnLocked(s.bytes)
	}
}

// writeOff passes the slot on while its request keeps waiting for a silent node. That takes credit, which
// only prompt responses earn: if all nodes or the network are slow, more requests would make it worse. The
// slot may be nil.
func (s *slot) writeOff() {
	if s == nil || s.isWrittenOff {
		return
	}
	l := s.limiter
	l.mu.Lock()
	defer l.mu.Unlock()
	if credit, share := l.creditLocked(s.bodySize); *credit > 0 {
		*credit -= share
		s.isWrittenOff = true
		l.passOnLocked(s.bytes)
	}
}

// waitOutOverload lends the slot to other calls during waitAfterOverload, and reports whether it is back in
// time. The request queues like a new call, so that it starves none, but its deadline is not extended.
func (s *slot) waitOutOverload(ctx context.Context, deadline time.Time, refusal *Error) bool {
	s.release(refusal)
	if s.caller != nil {
		ctx = s.caller
	}
	if !waitAfterOverload(ctx, deadline, refusal.RetryAfter, refusal.roundTime) {
		return false
	}
	queued := time.Now()
	if s.limiter.acquire(ctx, &call{deadline: deadline, lastRound: refusal.roundTime}, s.bytes) != nil {
		refusal.roundTime += time.Since(queued) // so that an update or a transaction gives up too
		return false
	}
	*s = slot{limiter: s.limiter, bytes: s.bytes, caller: s.caller}
	return true
}

func notSentError(cause error) *Error {
	return &Error{Problem: api.Problem{Code: CodeNotSent, Outcome: api.NotApplied}, Err: cause}
}
