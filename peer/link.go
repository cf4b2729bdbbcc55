package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/rawtcp"
	"github.com/rondodb/rondo/ring"
)

// link is the client's state for one peer: its connections, and the result of the last dial. A
// clientConn exists from the start of its dial, so that calls can wait in its send buffer.
type link struct {
	client *Client
	id     ring.NodeID

	conn atomic.Pointer[clientConn] // the ordinary connection, or nil
	old  atomic.Pointer[clientConn] // the connection that conn has replaced, until its calls have ended

	mu                 sync.Mutex // guards the following group of fields
	ordinaryBackoff    dialBackoff
	largeBackoff       dialBackoff
	lastErr            error  // why the last dial failed or the last connection ended
	lastLoggedRefusal  string // the last refusal that was logged
	connects           uint64 // see PeerStats.Connects
	dialingLarge       bool   // a large connection is being dialed
	dialingReplacement bool   // a replacement for conn is being dialed
	forgotten          bool   // this link is no longer in Client.links

	// The dials of the ordinary connection that have failed since the last one succeeded. mu guards writes.
	failedDials  atomic.Int64
	failingSince atomic.Int64 // when the first of them ended, on the client's clock
	expectedUp   atomic.Bool  // Client.Connect was called after the last of them
	incompatible atomic.Bool  // the last of them failed with errIncompatible

	mtu mtuCheck

	// Counters for PeerStats.
	bytesIn      atomic.Uint64
	bytesOut     atomic.Uint64
	framesIn     atomic.Uint64
	framesOut    atomic.Uint64
	strayReplies atomic.Uint64
}

// dialBackoff delays dials after failures. The zero value allows one at once.
type dialBackoff struct {
	failures int   // consecutive
	until    int64 // no dial starts before this time, in nanoseconds on the client's clock
}

// sendRequest sends a request, and dials if needed. An error means that nothing was sent, and that no
// response will follow.
func (l *link) sendRequest(r *request, now int64, remaining time.Duration) (callHandle, error) {
	size := r.size()
	if size > MaxFrame {
		return callHandle{}, &Error{
			peer:       l.callee(),
			Op:         r.op,
			outcome:    OutcomeError,
			notApplied: true,
			text:       fmt.Sprintf("message of %d bytes is too large", size),
		}
	}

	for {
		c := l.conn.Load()
		if c == nil {
			var err error
			c, err = l.getOrDial(now, r.op)
			if err != nil {
				return callHandle{}, err
			}
		}
		if size > LargePayload {
			// Prefer the large connection. Until it is ready, use the ordinary one.
			if large := c.large.Load(); large != nil {
				t, ok, err := large.send(r, now, remaining)
				if ok || err != nil {
					return t, err
				}
			}
			l.dialLarge(c, now)
		}
		t, ok, err := c.send(r, now, remaining)
		if ok || err != nil {
			return t, err
		}
		if l.conn.Load() == c { // it has just broken, and its reader is about to remove it
			return callHandle{}, l.unreachableError(r.op, "connection lost", c.closeReason())
		}
	}
}

// unreachableError returns the error for a request that was not sent because there is no connection.
func (l *link) unreachableError(op Op, text string, cause error) *Error {
	return &Error{peer: l.callee(), Op: op, outcome: OutcomeUnreachable, notApplied: true, text: text, cause: cause}
}

// getOrDial returns the ordinary connection, and starts dialing it if there is none. During the
// backoff after a failure it fails at once.
func (l *link) getOrDial(now int64, op Op) (*clientConn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c := l.conn.Load(); c != nil {
		return c, nil
	}
	if l.client.closed.Load() {
		return nil, l.unreachableError(op, "client", errClosed)
	}
	if l.forgotten {
		return nil, l.unreachableError(op, "not connected", errNoAddress)
	}
	if now < l.ordinaryBackoff.until {
		return nil, l.unreachableError(op, "not connected", l.lastErr)
	}
	addr, ok := l.client.config.Addr(l.id)
	if !ok {
		return nil, l.unreachableError(op, "not connected", errNoAddress)
	}

	c := newClientConn(l, addr, classOrdinary, l.client.newSessionID())
	l.conn.Store(c)
	l.client.running.Go(func() { l.runConnection(c) })
	return c, nil
}

// dialLarge starts dialing the large connection of a pair, unless it exists, is being dialed or has
// just failed.
func (l *link) dialLarge(c *clientConn, now int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.dialingLarge || c.large.Load() != nil {
		return
	}
	if now < l.largeBackoff.until || l.client.closed.Load() || !c.ready.Load() {
		return
	}
	l.dialingLarge = true
	large := newClientConn(l, c.addr, classLarge, c.session)
	large.ordinary = c
	l.client.running.Go(func() { l.runConnection(large) })
}

// dialReplacement starts dialing a replacement for c, which stays in use until the new connection
// is ready. If that fails, the next call of replace tries again.
func (l *link) dialReplacement(c *clientConn, now int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	alreadyReplacing := l.dialingReplacement || l.old.Load() != nil || l.conn.Load() != c
	if alreadyReplacing || now < l.ordinaryBackoff.until || l.client.closed.Load() {
		return
	}
	l.dialingReplacement = true
	next := newClientConn(l, c.addr, classOrdinary, l.client.newSessionID())
	next.replaces = c
	l.client.running.Go(func() { l.runConnection(next) })
}

// runConnection manages one connection: it dials, exchanges hellos, and reads until the connection
// ends. It is the connection's reader goroutine, and the only place where the calls of a lost
// connection fail.
func (l *link) runConnection(c *clientConn) {
	var writer sync.WaitGroup
	began := l.client.now()
	nc, err := l.dialAndHandshake(c)
	connected := err == nil
	if connected {
		began = l.client.now()
		c.lastActivity.Store(began)
		c.attach(nc)
		writer.Go(c.writeLoop)
		if l.onConnected(c) {
			c.mu.Lock()
			c.flushAndUnlock() // send the requests that were queued during the dial
			err = c.readLoop()
		} else {
			err = errClosed
		}
	}

	c.close(err)
	l.onClosed(c, began, connected)
	if large := c.large.Load(); large != nil {
		large.close(errors.New("the ordinary connection is lost"))
	}
	writer.Wait()
	for _, e := range c.takeAllCalls() {
		e.call.fail(e.err)
	}
}

// dialAndHandshake dials and exchanges hellos. It takes at most DialTimeout, and ends early if the
// client closes.
func (l *link) dialAndHandshake(c *clientConn) (net.Conn, error) {
	config := &l.client.config
	ctx, cancel := context.WithTimeout(l.client.ctx, config.DialTimeout)
	defer cancel()
	var (
		nc              net.Conn
		authenticatedID string
		err             error
	)
	if config.Identity == nil {
		nc, err = l.openSocket(ctx, c.addr)
	} else {
		nc, authenticatedID, err = config.Identity.Dial(ctx, func(ctx context.Context) (net.Conn, error) {
			return l.openSocket(ctx, c.addr)
		})
	}
	if err != nil {
		return nil, err
	}
	if err := l.handshake(ctx, c, nc, authenticatedID); err != nil {
		return nil, errors.Join(err, ignoreClosed(nc.Close()))
	}
	return nc, nil
}

// openSocket opens a socket and sets its options.
func (l *link) openSocket(ctx context.Context, addr string) (net.Conn, error) {
	nc, err := l.client.config.Dial(ctx, addr)
	if err != nil {
		return nil, err // it names the address
	}
	if err := setSocketOptions(nc); err != nil {
		return nil, errors.Join(fmt.Errorf("set up connection to %s: %w", addr, err), nc.Close())
	}
	return rawtcp.Wrap(nc), nil
}

// handshake exchanges and checks hellos. authenticatedID is the other node's, or "" if it has none.
func (l *link) handshake(ctx context.Context, c *clientConn, nc net.Conn, authenticatedID string) error {
	config := &l.client.config
	mine := hello{
		versions: config.versions,
		class:    c.class,
		session:  c.session,
		cluster:  config.Cluster,
		from:     config.Self,
		to:       l.id,
		identity: config.ClusterID(),
	}
	if config.Starts != nil {
		mine.starts = config.Starts.Starts()
	}
	theirs, err := exchangeHellos(ctx, nc, mine)
	if err != nil {
		return fmt.Errorf("exchange hello with %s: %w", c.addr, err)
	}

	// Do this even if the server refuses: a rolled-back disk may be the reason.
	genuine := theirs.from == l.id && config.checkAuthenticatedID(theirs, authenticatedID) == nil
	if config.Starts != nil && genuine && (theirs.seen != 0 || theirs.refusal == "") {
		config.Starts.CheckOwnStart(l.id, theirs.seen)
	}
	if config.Starts != nil && genuine && theirs.duplicate {
		config.Starts.HandleDuplicate(l.id, theirs.refusal)
	}
	if theirs.refusal != "" {
		if genuine && !mine.versions.overlaps(theirs.versions) {
			return fmt.Errorf("%w: %w", errIncompatible, &refusedError{theirs.refusal})
		}
		return &refusedError{theirs.refusal}
	}

	if err := l.checkServerHello(mine, theirs, authenticatedID); err != nil {
		sendRefusal(nc, err, config.DialTimeout)
		return err
	}
	if len(theirs.starts) > 0 {
		c.start.Store(theirs.starts[0])
	}
	return nil
}

// exchangeHellos sends the client's hello and reads the server's. It is interrupted when ctx ends.
func exchangeHellos(ctx context.Context, nc net.Conn, mine hello) (theirs hello, err error) {
	interrupted := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(interrupted)
		// This fails only if the connection is closed, and then there is nothing to interrupt.
		nc.SetDeadline(time.Unix(1, 0))
	})
	defer func() {
		if !stop() {
			<-interrupted
			err = errors.Join(ctx.Err(), err)
		}
	}()

	if _, err := nc.Write(appendHello(nil, mine)); err != nil {
		return hello{}, err
	}
	return readHello(nc)
}

// checkServerHello decides whether the client accepts the server. The error is a *refusedError.
func (l *link) checkServerHello(mine, theirs hello, authenticatedID string) error {
	config := &l.client.config
	if _, err := negotiateVersion(mine, theirs, l.id); err != nil {
		return err
	}
	if err := config.checkAuthenticatedID(theirs, authenticatedID); err != nil {
		return err
	}
	return config.recordStarts(&mine, theirs)
}

// sendRefusal tells the server why the client refuses it, so that the reason is in both logs. It
// ignores errors, since the connection is about to be closed.
func sendRefusal(nc net.Conn, reason error, timeout time.Duration) {
	text, _ := reasonOf(reason)
	b := beginFrame(nil, header{op: OpRefuse})
	b = append(b, humanize.Truncate(text, maxErrorText)...)
	b = sealFrame(b, 0)
	if nc.SetWriteDeadline(time.Now().Add(timeout)) == nil {
		nc.Write(b)
	}
}

// onConnected registers a connection whose hello has succeeded, and reports whether it may stay
// open.
func (l *link) onConnected(c *clientConn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.connects++
	if c.class == classOrdinary {
		l.lastLoggedRefusal = ""
		l.failedDials.Store(0)
		c.ready.Store(true)
		if c.replaces != nil {
			l.dialingReplacement = false
			if l.client.closed.Load() || !l.conn.CompareAndSwap(c.replaces, c) {
				return false // the client or the connection to be replaced has been closed
			}
			l.old.Store(c.replaces)
			c.replaces = nil // otherwise each connection would keep all its predecessors in memory
		}
		return true
	}
	l.dialingLarge = false
	c.ready.Store(true)
	c.ordinary.large.Store(c)
	return !c.ordinary.isClosed()
}

// onClosed records the end of a connection or of a failed dial, and sets the backoff for the next
// dial.
func (l *link) onClosed(c *clientConn, began int64, connected bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mtu.doubt() // the next connection may take another path, or lead to another host
	b := &l.ordinaryBackoff
	config := &l.client.config
	if c.class == classLarge {
		b = &l.largeBackoff
		c.ordinary.large.CompareAndSwap(c, nil)
		if !connected {
			l.dialingLarge = false
		}
	}
	if c.replaces != nil && !connected {
		l.dialingReplacement = false
	}
	wasCurrent := l.conn.CompareAndSwap(c, nil)
	// An unanswered ping has waited longer than a dial does, and counts as one.
	if wasCurrent && (!connected || errors.Is(c.closeReason(), errPingTimeout)) {
		l.recordFailedDial(c.closeReason())
	}
	if l.old.CompareAndSwap(c, nil) {
		return
	}

	// A connection that lasted less than a second counts as a failed dial.
	now := l.client.now()
	if connected && now-began >= int64(time.Second) {
		b.failures = 0
	} else {
		b.failures++
		delay := pacing.Backoff{Initial: config.BackoffMin, Max: config.BackoffMax}.Delay(b.failures, 0)
		b.until = now + int64(l.client.jitter(delay))
	}
	l.lastErr = c.closeReason()
	if l.client.closed.Load() {
		return
	}

	text, refused := reasonOf(l.lastErr)
	log := l.client.config.Logger
	switch {
	case !refused:
		log.Debug("peer connection ended", "peer", l.id, "address", c.addr, "connected", connected, "error", l.lastErr)
	case text != l.lastLoggedRefusal:
		l.lastLoggedRefusal = text
		log.Warn("peer connection refused", "peer", l.id, "address", c.addr, "reason", text)
	}
}

// recordFailedDial records that there is still no ordinary connection. The caller holds mu.
func (l *link) recordFailedDial(reason error) {
	if l.failedDials.Load() == 0 {
		l.failingSince.Store(l.client.now())
	}
	l.incompatible.Store(errors.Is(reason, errIncompatible))
	l.failedDials.Add(1)
	l.expectedUp.Store(false)
}

// ignoreClosed drops the error of closing something that is already closed.
func ignoreClosed(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}
