package peer

import (
	"fmt"
	"io"
	"math"
	"sync/atomic"

	"github.com/rondodb/rondo/internal/admission"
)

// clientConn is one connection of a client, with the calls that were sent on it. A peer has a pair
// of connections: an ordinary one, and one for large payloads that is opened on demand.
type clientConn struct {
	outbox
	link       *link
	addr       string
	class      byte        // classOrdinary or classLarge
	session    uint64      // shared by both connections of a pair, and by no other pair
	ordinary   *clientConn // of a large connection: the ordinary one
	replaces   *clientConn // the connection that this one is being dialed to replace, if any
	staleSince int64       // since when it is not Identity.Current, or 0; used only by the sweeper

	ready atomic.Bool                // the hello exchange has succeeded
	start atomic.Uint64              // see Client.ConnectedStart
	large atomic.Pointer[clientConn] // of an ordinary connection: the large one, once it is ready

	// outbox.mu guards the fields below. Times are nanoseconds on the client's clock.
	slots            []slot
	free             []uint32 // indices of unused slots
	pending          int      // number of used slots
	longPolls        int      // how many of them hold a long poll
	earliestDeadline int64    // no pending call has an earlier deadline
	pendingSince     int64    // since when there has always been an active call
	pingSentAt       int64    // when the outstanding ping was sent, or 0
}

func newClientConn(l *link, addr string, class byte, session uint64) *clientConn {
	c := &clientConn{link: l, addr: addr, class: class, session: session, earliestDeadline: math.MaxInt64}
	c.init(&l.bytesOut, l.client.now)
	return c
}

func (c *clientConn) isClosed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed
}

// closeReason returns why the connection was closed.
func (c *clientConn) closeReason() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// Read reads from the connection, and records when bytes arrive.
func (c *clientConn) Read(p []byte) (int, error) {
	n, err := c.nc.Read(p)
	if n > 0 {
		c.lastActivity.Store(c.now())
		c.link.bytesIn.Add(uint64(n))
	}
	return n, err
}

// readLoop delivers responses to their calls until the connection ends.
func (c *clientConn) readLoop() error {
	frames := newFrameReader(c, nil)
	for {
		f, err := frames.next()
		if err == io.EOF {
			return fmt.Errorf("peer at %s has closed the connection", c.addr)
		}
		if err != nil {
			return fmt.Errorf("read from %s: %w", c.addr, err)
		}
		c.link.framesIn.Add(1)
		c.link.client.config.PeerBacklogs.Record(string(c.link.id), admission.Backlog(f.timeout))
		c.link.client.config.Clock.Observe(f.ringVersion)
		if f.op == OpPing {
			continue
		}
		if f.flags&^flagError != flagReply {
			return fmt.Errorf("read from %s: %w", c.addr, errMessage)
		}

		// A large response may arrive on the large connection, whichever one carried the request.
		requestConn := c
		if byte(f.id&1) != c.class {
			requestConn = c.ordinary
			if requestConn == nil {
				return fmt.Errorf("read from %s: %w", c.addr, errMessage)
			}
		}
		if c.class == classOrdinary && len(f.payload) > LargePayload {
			c.link.dialLarge(c, c.link.client.now()) // for later large responses
		}
		if err := requestConn.deliverResponse(f); err != nil {
			return fmt.Errorf("read from %s: %w", c.addr, err)
		}
	}
}

// closeWhenDrained closes a connection that was replaced, and its large one, once no calls are
// active on either or the grace period is over.
func (c *clientConn) closeWhenDrained(now int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	idle := c.activeCalls() == 0
	if large := c.large.Load(); large != nil {
		large.mu.Lock()
		defer large.mu.Unlock()
		idle = idle && large.activeCalls() == 0
		defer func() {
			if c.closed {
				large.closeLocked(errReplaced)
			}
		}()
	}
	if idle || now-c.staleSince > int64(replaceGracePeriod) {
		c.closeLocked(errReplaced)
	}
}

// tick expires calls, appending them to failed, and pings an idle connection. active reports
// whether a ping, the dial or a call other than a long poll is still pending, or a ping is due soon.
func (c *clientConn) tick(now int64, failed []failedCall) (active bool, _ []failedCall) {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return false, failed
	}
	failed = c.expireCalls(now, failed)
	if !c.ready.Load() {
		c.mu.Unlock()
		return true, failed
	}

	lastActivity := c.lastActivity.Load()
	if c.pingSentAt != 0 && lastActivity >= c.pingSentAt {
		c.pingSentAt = 0 // any traffic counts as a response to the ping
	}
	callsStalled := c.activeCalls() > 0 && now-max(lastActivity, c.pendingSince) >= int64(pingAfter)
	interval := idlePingInterval
	hasBacklog := c.link.client.config.PeerBacklogs.Of(string(c.link.id)) > 0
	if hasBacklog {
		interval = backlogPingInterval
	}
	idle := now-lastActivity >= int64(interval)
	switch {
	case c.pingSentAt != 0:
		if now-c.pingSentAt >= int64(doubtAfter) {
			c.link.mtu.doubt()
		}
		if now-c.pingSentAt >= int64(pingTimeout) {
			c.closeLocked(fmt.Errorf("%w within %v", errPingTimeout, pingTimeout))
		}
	case callsStalled || idle:
		c.pingSentAt = now
		start := len(c.out)
		c.out = beginFrame(c.out, header{op: OpPing})
		c.out = sealFrame(c.out, start)
		c.flushAndUnlock()
		return true, failed
	}
	active = c.activeCalls() > 0 || c.pingSentAt != 0 || hasBacklog
	c.mu.Unlock()
	return active, failed
}
