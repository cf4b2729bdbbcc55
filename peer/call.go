package peer

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

// request is an outgoing call before it is encoded into a connection's send buffer.
type request struct {
	op          Op
	flags       byte
	ringVersion uint64 // the sender's ring version
	hasKey      bool   // the payload is key followed by body, not body alone
	key         ring.Key
	body        []byte
	call        call // receives the response
}

// size returns an upper bound of the frame's length.
func (r *request) size() int {
	n := frameOverhead + len(r.body)
	if r.hasKey {
		n += keySize(r.key)
	}
	return n
}

// call receives the outcome of a request. Exactly one field is set.
type call struct {
	onRead  func(message.ReadResult, error) // for Client.Read
	onWrite func(more bool, err error)      // for Client.Write
	results chan callResult                 // for Client.Call; buffered, so sending never blocks
}

// callResult is the outcome that Client.Call waits for.
type callResult struct {
	payload []byte
	err     error
}

// fail ends the call with an error.
func (c *call) fail(err error) {
	switch {
	case c.onRead != nil:
		c.onRead(message.ReadResult{}, err)
	case c.onWrite != nil:
		c.onWrite(false, err)
	default:
		c.results <- callResult{err: err}
	}
}

// slot holds a pending call. Its index and generation make up the request id, so a response finds
// its call without a search, and a duplicate or late response finds nothing. The bits of an id are:
// generation (32), slot index (31), connection class (1).
type slot struct {
	call
	used       bool
	generation uint32 // incremented each time the slot is used
	op         Op
	deadline   int64  // nanoseconds on the client's clock
	start      uint64 // stream offset of the request frame's first byte
	end        uint64 // stream offset just after its last byte
}

// slotIndex returns the slot index in a request id.
func slotIndex(id uint64) uint32 { return uint32(id) >> 1 }

// callHandle identifies a pending call, so that it can be cancelled.
type callHandle struct {
	conn *clientConn
	id   uint64
}

// failedCall is a call that was removed from its slot, and must be failed once the lock is released.
type failedCall struct {
	call call
	err  error
}

// send appends a request to the send buffer and registers its call, with the deadline now +
// remaining. ok is false if the connection is closed. In that case, and after an error, nothing was
// sent or registered.
func (c *clientConn) send(r *request, now int64, remaining time.Duration) (t callHandle, ok bool, err error) {
	size := r.size()
	limits := &c.link.client.config
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return callHandle{}, false, nil
	}
	buffered := int(c.base-c.written) + len(c.out) // including the batch that is being written
	bufferFull := buffered > 0 && buffered+size > limits.SendBuffer
	if c.pending >= limits.MaxPending || bufferFull {
		c.mu.Unlock()
		return callHandle{}, false, &Error{
			peer:       c.link.callee(),
			Op:         r.op,
			outcome:    OutcomeOverloaded,
			notApplied: true,
			text:       "too many requests are queued for this peer",
		}
	}

	// Register the call in a free slot.
	if len(c.free) == 0 {
		c.slots = append(c.slots, slot{})
		c.free = append(c.free, uint32(len(c.slots)-1))
	}
	index := c.free[len(c.free)-1]
	c.free = c.free[:len(c.free)-1]
	s := &c.slots[index]
	s.call = r.call
	s.used = true
	s.op = r.op
	s.deadline = now + int64(remaining)
	s.generation++
	id := uint64(s.generation)<<32 | uint64(index)<<1 | uint64(c.class)
	c.pending++
	if r.op.isLongPoll() {
		c.longPolls++
	} else if c.activeCalls() == 1 {
		c.pendingSince = now
	}
	c.earliestDeadline = min(c.earliestDeadline, s.deadline)

	// Encode the frame.
	c.makeRoom(size)
	start := len(c.out)
	timeout := uint32(min(max(remaining/time.Microsecond, 1), math.MaxUint32))
	c.out = beginFrame(c.out, header{op: r.op, flags: r.flags, id: id, timeout: timeout, ringVersion: r.ringVersion})
	if r.hasKey {
		c.out = appendKey(c.out, r.key)
	}
	c.out = append(c.out, r.body...)
	c.out = sealFrame(c.out, start)
	s.start = c.base + uint64(start)
	s.end = c.base + uint64(len(c.out))

	c.link.framesOut.Add(1)
	c.flushAndUnlock()
	return callHandle{c, id}, true, nil
}

// findSlot returns the slot of a pending call, or nil if no call has this id. The caller holds mu.
func (c *clientConn) findSlot(id uint64) *slot {
	index := slotIndex(id)
	if int(index) >= len(c.slots) {
		return nil
	}
	s := &c.slots[index]
	if !s.used || s.generation != uint32(id>>32) {
		return nil
	}
	return s
}

// releaseSlot frees a slot, and returns its call. The caller holds mu.
func (c *clientConn) releaseSlot(s *slot, index uint32) call {
	released := s.call
	s.call = call{}
	s.used = false
	c.free = append(c.free, index)
	c.pending--
	if s.op.isLongPoll() {
		c.longPolls--
	}
	return released
}

// activeCalls returns the number of pending calls that expect a prompt response. The caller holds mu.
func (c *clientConn) activeCalls() int { return c.pending - c.longPolls }

// withdrawUnsent turns a request into a no-op if the writer has not picked it up yet, and reports
// whether it could. The caller holds mu.
func (c *clientConn) withdrawUnsent(s *slot) bool {
	if s.start < c.base {
		return false
	}
	markFrameWithdrawn(c.out[s.start-c.base : s.end-c.base])
	return true
}

// cancel removes a pending call. unsent reports whether its request was withdrawn before being
// sent. ok is false if the call's outcome is already being delivered.
func (c *clientConn) cancel(id uint64) (unsent, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.findSlot(id)
	if s == nil {
		return false, false
	}
	unsent = c.withdrawUnsent(s)
	c.releaseSlot(s, slotIndex(id))
	return unsent, true
}

// expireCalls removes the calls whose deadline has passed, and appends them to failed. The caller
// holds mu.
func (c *clientConn) expireCalls(now int64, failed []failedCall) []failedCall {
	if now < c.earliestDeadline {
		return failed
	}
	c.earliestDeadline = math.MaxInt64
	for i := range c.slots {
		s := &c.slots[i]
		if !s.used {
			continue
		}
		if s.deadline > now {
			c.earliestDeadline = min(c.earliestDeadline, s.deadline)
			continue
		}
		err := &Error{peer: c.link.callee(), Op: s.op, outcome: OutcomeTimeout, cause: context.DeadlineExceeded}
		if c.withdrawUnsent(s) {
			err.notApplied = true
			err.text = "not sent in time"
		} else {
			err.text = "no response in time"
		}
		failed = append(failed, failedCall{c.releaseSlot(s, uint32(i)), err})
	}
	return failed
}

// takeAllCalls removes every pending call. The connection must be closed and its writer must have
// ended. A request that was not completely written to the socket cannot have been applied.
func (c *clientConn) takeAllCalls() (failed []failedCall) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range c.slots {
		s := &c.slots[i]
		if !s.used {
			continue
		}
		err := &Error{peer: c.link.callee(), Op: s.op, outcome: OutcomeError, text: "connection lost", cause: c.err}
		if s.end > c.written {
			err.outcome = OutcomeUnreachable
			err.notApplied = true
			err.text = "not connected"
		}
		failed = append(failed, failedCall{c.releaseSlot(s, uint32(i)), err})
	}
	return failed
}

// deliverResponse delivers a response to its call. An unknown id is not an error: its call has
// already ended. An error means that the peer violates the protocol.
func (c *clientConn) deliverResponse(f frame) error {
	c.mu.Lock()
	s := c.findSlot(f.id)
	if s == nil {
		c.mu.Unlock()
		c.link.strayReplies.Add(1)
		return nil
	}
	op := s.op
	waiting := c.releaseSlot(s, slotIndex(f.id))
	c.mu.Unlock()

	err := waiting.complete(op, f, c.link.callee())
	if err != nil {
		waiting.fail(&Error{peer: c.link.callee(), Op: op, outcome: OutcomeError, text: "malformed response", cause: err})
	}
	return err
}

// complete decodes a response and ends the call with it. After an error the call has not been ended.
func (c *call) complete(op Op, f frame, from callee) error {
	if f.op != op {
		return errMessage
	}
	if f.flags&flagError != 0 {
		remote, err := parseWireError(f.payload)
		if err != nil {
			return err
		}
		c.fail(&Error{
			peer:       from,
			Op:         op,
			outcome:    outcomes[remote.outcome],
			notApplied: remote.notApplied,
			newerRing:  remote.newerRing,
			text:       remote.text,
		})
		return nil
	}

	switch {
	case c.onRead != nil:
		result, err := parseReadReply(f.payload)
		if err != nil {
			return err
		}
		result.Object = ownedCopy(result.Object, f.owned)
		c.onRead(result, nil)
	case c.onWrite != nil:
		if len(f.payload) != 1 || f.payload[0] > 1 {
			return errMessage
		}
		c.onWrite(f.payload[0] == 1, nil)
	default:
		c.results <- callResult{payload: ownedCopy(f.payload, f.owned)}
	}
	return nil
}

// ownedCopy returns bytes that the caller may retain: b itself if it is owned or nil, otherwise a
// copy.
func ownedCopy(b []byte, owned bool) []byte {
	if owned || b == nil {
		return b
	}
	return append(make([]byte, 0, len(b)), b...)
}

// reasonOf returns the text of a *refusedError without the errors that wrap it, or the whole text
// of any other error.
func reasonOf(err error) (text string, refused bool) {
	var r *refusedError
	if errors.As(err, &r) {
		return r.text, true
	}
	return err.Error(), false
}
