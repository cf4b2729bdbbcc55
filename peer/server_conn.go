package peer

import (
	"cmp"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/ring"
)

// replyBatchBytes is how many bytes of responses the reader collects before it flushes them.
const replyBatchBytes = 256 << 10

// Writes that arrive together go to one worker, up to these limits. The worker looks up their keys one
// after the other, so the number bounds how long a write waits for the disk reads of others.
const (
	maxGroupedWrites = 16
	maxGroupedBytes  = 32 << 10
)

// serverConn is one connection that a peer has opened.
type serverConn struct {
	outbox
	server  *Server
	from    ring.NodeID
	class   byte // classOrdinary or classLarge
	session uint64

	large atomic.Pointer[serverConn] // of an ordinary connection: the large one of the same session

	// Used only by the reader goroutine.
	receivedAt int64        // when the last bytes arrived, on the server's clock
	memory     budget.Grant // reserved for the request being read
	writes     []*job       // read, but not dispatched yet
	writeBytes int          // of their payloads

	waitingForMemory atomic.Bool  // the reader is blocked in reserveMemory
	readDeadline     atomic.Int64 // when the large request being read must be complete, or 0
	staleSince       int64        // since when it is not Identity.Current, or 0; used only by watchdogLoop
}

// Read reads from the connection, and records when bytes arrive.
func (c *serverConn) Read(p []byte) (int, error) {
	n, err := c.nc.Read(p)
	if n > 0 {
		c.receivedAt = c.now()
		c.lastActivity.Store(c.receivedAt)
	}
	return n, err
}

// reserveMemory waits until n bytes are reserved for a large frame. The wait extends the frame's
// deadline.
func (c *serverConn) reserveMemory(n int) error {
	c.wakeWriter()
	if c.memory.Held() == 0 {
		c.memory = c.server.config.Memory.NewGrant("")
		c.readDeadline.Store(c.now() + int64(largeRequestTimeout))
	}
	waitStart := c.now()
	c.waitingForMemory.Store(true)
	err := c.memory.Add(c.server.ctx, int64(n)-c.memory.Held())
	c.readDeadline.Add(c.now() - waitStart)
	c.waitingForMemory.Store(false)
	if err != nil {
		return errClosed
	}
	return nil
}

// wakeWriter makes the writer send the responses that the reader has collected.
func (c *serverConn) wakeWriter() {
	c.mu.Lock()
	c.flushAndUnlock()
}

// readLoop reads and handles requests until the connection ends.
func (c *serverConn) readLoop() error {
	frames := newFrameReader(c, c.reserveMemory)
	defer func() { c.memory.Release() }()
	defer c.dispatchWrites()
	for {
		f, err := frames.next()
		if err != nil {
			return err
		}
		if f.owned {
			c.readDeadline.Store(0)
		}
		if err := c.handleFrame(f); err != nil {
			return err
		}
		c.memory.Release() // unless it was passed to a job

		if c.bufferedBytes() > replyBatchBytes || !frames.hasBufferedFrame() {
			c.dispatchWrites()
			c.flushDirectly()
			// Backpressure: stop reading from a peer that does not read its responses.
			if !c.waitForRoom(c.server.config.SendBuffer / 2) {
				return errClosed
			}
		}
	}
}

func (c *serverConn) bufferedBytes() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.out)
}

// handleFrame responds to a request, or passes it to a worker. An error ends the connection.
func (c *serverConn) handleFrame(f frame) error {
	s := c.server
	if f.flags&flagReply != 0 {
		return fmt.Errorf("%w: unexpected response", errMessage)
	}
	switch f.op {
	case OpNone:
		return nil
	case OpRefuse:
		return &refusedError{humanize.Truncate(string(f.payload), maxErrorText)}
	case OpPing:
		c.queueResponse(f.header, 0, nil, nil, true)
		return nil
	}
	if f.flags&^allowedFlags(f.op) != 0 {
		text := fmt.Sprintf("flags %#x of %s are unknown to this version", f.flags, f.op)
		c.respondError(f.header, newRejectionError(codeError, text), true)
		return nil
	}
	if s.draining.Load() {
		c.respondError(f.header, newRejectionError(codeUnreachable, textStopping), true)
		return nil
	}

	timeout := cmp.Or(time.Duration(f.timeout)*time.Microsecond, callTimeout)
	deadline := c.receivedAt + int64(timeout)
	if f.flags&flagMultipart != 0 {
		return c.handleMultipart(f, deadline)
	}
	switch f.op {
	case OpPart:
		return c.handlePart(f)
	case OpRead:
		return c.handleRead(f, deadline)
	case OpWrite:
		return c.handleWrite(f, deadline)
	}

	// Small calls reserve no memory: the queues bound their number.
	j := s.newJob(c, f, deadline)
	j.memory = c.takeReservation()
	j.setPayload(f.payload, f.owned, f.op != OpWriteBatch)
	c.dispatch(j)
	return nil
}

// handleRead serves a read from memory if possible, and otherwise passes it to a worker.
func (c *serverConn) handleRead(f frame, deadline int64) error {
	key, rest, err := parseKey(f.payload)
	if err != nil {
		return errMessage
	}
	mode, err := parseReadMode(f.flags, rest)
	if err != nil {
		return err
	}
	result, ok, err := c.server.config.Handler.TryRead(c.from, f.ringVersion, key, mode.DigestOnly)
	if ok || err != nil {
		c.respondRead(f.header, result, err, true)
		return nil
	}

	j := c.server.newJob(c, f, deadline)
	j.key = key
	j.readMode = mode
	c.dispatch(j)
	return nil
}

// handleWrite adds a write to those that dispatchWrites passes to a worker.
func (c *serverConn) handleWrite(f frame, deadline int64) error {
	key, object, err := parseKey(f.payload)
	if err != nil {
		return err
	}

	// A large frame has its memory already. A small write is rejected instead of waiting for memory,
	// so that it never blocks the requests behind it.
	if !f.owned {
		c.memory = c.server.smallWrites.NewGrant("")
		if !c.memory.TryGrow(int64(len(object))) {
			c.respondError(f.header, newRejectionError(codeOverloaded, c.server.config.Memory.Refuse().Error()), true)
			return nil
		}
	}

	j := c.server.newJob(c, f, deadline)
	j.key = key
	j.memory = c.takeReservation()
	j.setPayload(object, f.owned, false)

	if len(c.writes) == maxGroupedWrites || c.writeBytes+len(object) > maxGroupedBytes {
		c.dispatchWrites()
	}
	c.writes = append(c.writes, j)
	c.writeBytes += len(object)
	return nil
}

// dispatchWrites submits the writes that have been read as one job. The reader calls it before it waits
// for anything, so a write never waits for the next one.
func (c *serverConn) dispatchWrites() {
	if len(c.writes) == 0 {
		return
	}
	first := c.writes[0]
	if len(c.writes) > 1 {
		first.group = slices.Clone(c.writes)
	}
	clear(c.writes)
	c.writes = c.writes[:0]
	c.writeBytes = 0
	c.dispatch(first)
}

// takeReservation transfers the reservation of the request being read to the caller.
func (c *serverConn) takeReservation() budget.Grant {
	memory := c.memory
	c.memory = budget.Grant{}
	return memory
}

// dispatch submits a job, or rejects its requests if there is no room.
func (c *serverConn) dispatch(j *job) {
	if c.server.trySubmit(j) {
		return
	}
	rejected := j.group
	if rejected == nil {
		rejected = []*job{j}
	}
	for _, j := range rejected {
		j.rejectAsOverloaded(true)
	}
}
