package port

import (
	"bytes"
	"container/list"
	"crypto/tls"
	"io"
	"net"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// LingerTimeout is how long a client may keep sending a body that the handler did not read.
	LingerTimeout = 2 * time.Second

	// aliveCheckInterval is how long IsDisconnected caches a negative result, because the system call
	// costs as much as reading a request.
	aliveCheckInterval = 20 * time.Millisecond
)

// Conn is one client connection. Read and Write carry plaintext, whether or not the client uses TLS.
type Conn struct {
	net.Conn // the raw connection, below TLS
	port     *Port

	// OnAbort, unless nil, is called by Abort. The goroutine that accepts connections may set it.
	OnAbort func()

	tlsConn atomic.Pointer[tls.Conn] // set after the TLS handshake; nil for plain HTTP
	socket  syscall.RawConn          // set before tlsConn; nil if the connection is not a socket

	closed     atomic.Bool
	hasUser    atomic.Bool // SetUser has been called
	inHandler  atomic.Bool // a handler has received the current request
	bodyUnread atomic.Bool // the handler has responded without reading the whole body

	isPipeline     atomic.Bool  // the connection carries many calls at the same time
	pipelinedCalls atomic.Int64 // those that are in progress

	// Only the goroutine that reads requests uses these.
	sniffed   bool         // the first byte has been checked for a TLS handshake
	tlsInput  *tlsInput    // below tlsConn
	readAhead bytes.Buffer // plaintext that net/http has not received yet
	request   requestProgress

	// lastAlive is when IsDisconnected last found the client connected. Only the handler uses it.
	lastAlive time.Time

	// connTable.mu guards these.
	client  connOwner
	element *list.Element // in the list of its client; nil once evicted or closed

	// These belong to headerBudget.
	charged       atomic.Int64  // bytes
	budgetElement *list.Element // nil if nothing is charged
	overBudget    bool          // the connection was evicted
}

// BeginRequest must be called when net/http passes a request to its handler. contentLength is negative
// if the body is chunked. mustClose is true if the request also states a length: a proxy may then disagree about
// where the next request begins (RFC 9112, section 6.1).
func (c *Conn) BeginRequest(contentLength int64) (mustClose bool) {
	c.inHandler.Store(true)
	c.request.bodyRemaining = contentLength
	if contentLength < 0 {
		c.port.headers.charge(c, c.request.headerCost+chunkedCost)
	}
	return contentLength < 0 && c.request.mayHaveLength
}

// TrustHeaders stops counting what the client has sent so far against Config.HeaderMemory.
func (c *Conn) TrustHeaders() { c.port.headers.release(c) }

// MarkBodyUnread must be called if a handler has responded without reading the whole request body.
func (c *Conn) MarkBodyUnread() { c.bodyUnread.Store(true) }

// EndRequest must be called between two requests.
func (c *Conn) EndRequest() {
	c.inHandler.Store(false)
	c.bodyUnread.Store(false)
	c.request = requestProgress{}
}

// MarkPipeline must be called when the connection has become a pipeline.
func (c *Conn) MarkPipeline() { c.isPipeline.Store(true) }

// AddPipelinedCalls adds delta to the number of calls that are in progress on a pipeline.
func (c *Conn) AddPipelinedCalls(delta int64) { c.pipelinedCalls.Add(delta) }

// evictionCost ranks a connection by how many outcomes its eviction would leave unknown. A pipeline
// ranks just above an HTTP connection with as many requests, because more are likely to be on their way.
func (c *Conn) evictionCost() int64 {
	const perRequest = 2
	switch {
	case c.isPipeline.Load():
		return perRequest*c.pipelinedCalls.Load() + 1
	case c.inHandler.Load():
		return perRequest
	}
	return 0
}

// SetUser attributes the connection to the user who has authenticated on it.
func (c *Conn) SetUser(name string) {
	c.hasUser.Store(true)
	c.port.connections.reassign(c, connOwner{name: name, authenticated: true})
}

// UsesTLS reports whether the client uses TLS.
func (c *Conn) UsesTLS() bool { return c.tlsConn.Load() != nil }

// IsDisconnected reports whether the client is known to have closed the connection. The result may
// be up to 20 ms old. net/http detects a disconnect too, but only after it has delivered the
// requests that the client sent before.
func (c *Conn) IsDisconnected() bool {
	now := time.Now()
	if now.Sub(c.lastAlive) < aliveCheckInterval {
		return false
	}
	if socket, ok := c.Conn.(syscall.Conn); ok && isDisconnected(socket) {
		return true
	}
	c.lastAlive = now
	return false
}

// HasInput reports whether the kernel holds bytes, or the end of the stream, that were not read yet.
// It returns false if that cannot be known.
func (c *Conn) HasInput() bool {
	socket, ok := c.Conn.(syscall.Conn)
	return ok && isReadable(socket)
}

// readPlaintext reads from the client, and performs the TLS handshake if the first byte starts one.
func (c *Conn) readPlaintext(buf []byte) (int, error) {
	if c.UsesTLS() {
		// A probe usually gets nothing. Blocking inside crypto/tls would grow its goroutine's stack,
		// which costs more than the encryption itself. So it waits on the socket instead.
		if isDisconnectProbe(buf) && c.socket != nil {
			if err := awaitInput(c.socket); err != nil {
				return 0, err
			}
		}
		return c.readTLS(buf)
	}

	n, err := c.Conn.Read(buf)
	if c.sniffed || n == 0 {
		return n, err
	}
	c.sniffed = true
	if buf[0] != handshakeRecord || c.port.tlsConfig == nil {
		return n, err
	}

	if err := c.startTLS(buf[:n]); err != nil {
		c.port.config.Logger.Debug("TLS handshake failed", "client", c.RemoteAddr(), "error", err)
		return 0, io.EOF // for any other error, net/http would send a plaintext response
	}
	return c.readTLS(buf)
}

// Write sends plaintext to the client. Responses that net/http writes outside of a handler pass through
// Config.RewriteError.
func (c *Conn) Write(data []byte) (int, error) {
	out := c.Conn
	if tlsConn := c.tlsConn.Load(); tlsConn != nil {
		out = tlsConn
	}
	if c.inHandler.Load() {
		return out.Write(data)
	}

	if err := c.rejectRequest(); err != nil {
		return 0, err
	}
	replacement := c.port.config.RewriteError(data)
	if replacement == nil {
		return out.Write(data)
	}
	if _, err := out.Write(replacement); err != nil {
		return 0, err
	}
	return len(data), nil
}

// Abort closes the socket at once, so that all reads and writes fail. Any goroutine may call it. Close
// must still be called.
func (c *Conn) Abort() {
	_ = c.Conn.Close() // fails only if it is already closed
	if c.OnAbort != nil {
		c.OnAbort()
	}
}

// Close closes the connection. A TLS connection is closed in the background, because sending the
// close_notify alert can block on the client, and must not delay a shutdown.
func (c *Conn) Close() error {
	alreadyClosed := c.closed.Swap(true)
	if alreadyClosed {
		return c.Conn.Close()
	}
	if c.UsesTLS() && !c.port.noLinger.Load() {
		go c.closeGracefully()
		return nil
	}
	return c.closeGracefully()
}

func (c *Conn) closeGracefully() error {
	if !c.port.noLinger.Load() {
		c.linger()
	}
	err := c.Conn.Close()
	c.port.connections.remove(c)
	c.port.headers.release(c)
	c.port.open.Add(-1)
	return err
}

// linger tells the client that no more data follows. If the client may still be sending a body, it also
// discards input for up to LingerTimeout. Closing at once would reset the connection, and a client that
// reads only after it has sent everything would never see the response.
func (c *Conn) linger() {
	tlsConn := c.tlsConn.Load()
	halfCloser, canHalfClose := c.Conn.(interface{ CloseWrite() error })
	if !canHalfClose || !c.bodyUnread.Load() {
		if tlsConn != nil {
			_ = tlsConn.Close() // sends close_notify, on a best-effort basis
		}
		return
	}

	if tlsConn != nil {
		_ = tlsConn.CloseWrite() // sends close_notify, on a best-effort basis
	}
	if err := halfCloser.CloseWrite(); err != nil {
		return
	}
	if err := c.SetReadDeadline(time.Now().Add(LingerTimeout)); err != nil {
		return
	}
	_, _ = io.Copy(io.Discard, c.Conn)
}
