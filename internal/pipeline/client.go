package pipeline

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/internal/wire"
)

const (
	// maxSilence is for how long a connection with unanswered calls may deliver nothing, and still get
	// new calls. Those that wait keep their own deadlines, because the node may only be slow.
	maxSilence = time.Second

	// clientIdleTimeout is shorter than the 60 s after which common proxies close an idle tunnel. That
	// could coincide with a write, whose outcome would then be unknown.
	clientIdleTimeout = 30 * time.Second

	// maxUnsentBytes is how many bytes may wait for a congested connection.
	maxUnsentBytes = 256 << 10

	// maxBodyBytes limits the body of a response.
	maxBodyBytes = 1 << 30

	clientReadBuffer = 64 << 10
)

var (
	// ErrNotServed is the error of a call that certainly has no effect: it was never sent, or the
	// server has refused it. An ordinary request may take its place.
	ErrNotServed = errors.New("the pipelined call was not served")

	// ErrBroken is wrapped by the error of a call whose connection ended after it may have been sent.
	ErrBroken = errors.New("the connection broke")

	errAborted = errors.New("the node aborted the response")
)

// Call is one request on a Conn, and its response. It must not be reused.
type Call struct {
	Method string
	Target string // the percent-encoded path, and the query
	Header http.Header
	Body   []byte

	// Progress, if not nil, is set whenever a part of a large response arrives.
	Progress *atomic.Bool
	// Done is called once, when the fields below are valid. It must not block.
	Done func()

	Err          error // if nil, there is a response
	Status       int
	ResponseBody []byte

	headers []byte // of the response, still encoded

	// Conn.mu guards these.
	id        uint64
	batch     uint64 // of the outbox
	parts     [][]byte
	partBytes int
}

// ResponseHeader decodes the headers of the response, which most callers never need.
func (c *Call) ResponseHeader() http.Header {
	header := http.Header{}
	r := wire.NewReader(c.headers, errProtocol)
	readHeaders(&r, func(name, value []byte) { header.Add(string(name), string(value)) })
	return header
}

// Conn is the client's end of a pipeline. It is safe for concurrent use.
//
// A Conn retires when the server asks for that, when it is silent or idle for too long, or by Retire.
// It then accepts no calls, and closes itself as soon as no caller waits.
type Conn struct {
	stream io.ReadWriteCloser
	out    *outbox
	onLost func()

	retired atomic.Bool // changes only under mu

	mu           sync.Mutex       // guards the fields below
	unanswered   map[uint64]*Call // by ID; nil for a canceled call
	waiting      int              // unanswered calls that were not canceled
	lastID       uint64
	lastProgress time.Time // when a frame last arrived, or unanswered stopped being empty
	idleTimer    *time.Timer
	head         wire.Writer // reused to encode requests
	closed       bool
}

// NewConn starts a pipeline on an upgraded connection, and takes ownership of that. It waits for
// the echo of a ping, so that no call is lost to a proxy that accepts an upgrade and then does not
// forward the bytes. Closing stream interrupts the wait.
//
// onLost is called when the server goes away or the connection breaks, before any call ends for
// that reason.
func NewConn(stream io.ReadWriteCloser, onLost func()) (*Conn, error) {
	reader := bufio.NewReaderSize(stream, clientReadBuffer)
	if err := ping(stream, reader); err != nil {
		_ = stream.Close() // it is abandoned
		return nil, fmt.Errorf("ping: %w", err)
	}

	c := &Conn{
		stream:       stream,
		out:          newOutbox(),
		onLost:       onLost,
		unanswered:   map[uint64]*Call{},
		lastProgress: time.Now(),
	}
	c.mu.Lock()
	c.idleTimer = time.AfterFunc(clientIdleTimeout, c.retireIfIdle)
	c.mu.Unlock()
	go func() { c.fail(c.readLoop(reader)) }()
	go func() { c.fail(c.out.writeLoop(stream)) }()
	return c, nil
}

func ping(w io.Writer, r *bufio.Reader) error {
	if _, err := w.Write(appendFrame(nil, framePing, 0, nil, nil)); err != nil {
		return err
	}
	f, err := readFrame(r, 0)
	if err == nil && f.kind != framePing {
		return fmt.Errorf("%w: type %d", errProtocol, f.kind)
	}
	return err
}

// IsRetired reports whether the connection has stopped accepting calls.
func (c *Conn) IsRetired() bool { return c.retired.Load() }

// Start sends a call, without blocking. It returns false, and does nothing, if the request is too
// large or the connection is retired or full. It does not retain call.Body.
func (c *Conn) Start(call *Call) bool {
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.unanswered) > 0 && now.Sub(c.lastProgress) > maxSilence {
		c.retireLocked()
	}
	if c.retired.Load() || len(c.unanswered) == MaxCalls || c.out.waitingBytes() > maxUnsentBytes {
		return false
	}
	head, fits := c.encodeHead(call)
	if !fits {
		return false
	}

	if len(c.unanswered) == 0 {
		c.lastProgress = now
	}
	c.lastID++
	call.id = c.lastID
	call.batch = c.out.add(frameRequest, call.id, head, call.Body, nil)
	c.unanswered[call.id] = call
	c.waiting++
	return true
}

// encodeHead returns what precedes the body in a request frame, and whether the frame is within the
// limits. The caller holds mu.
func (c *Conn) encodeHead(call *Call) (head []byte, fits bool) {
	lines := 0
	for name, values := range call.Header {
		if name == "" {
			return nil, false
		}
		lines += len(values)
	}
	w := &c.head
	w.B = w.B[:0]
	w.Text(call.Method)
	w.Text(call.Target)
	writeHeader(w, call.Header)
	endHeaders(w)
	return w.B, lines <= maxHeaders && len(w.B)+len(call.Body) <= MaxRequestBytes
}

// Cancel ends a started call with the error cause, unless it has ended. The server may still serve it.
func (c *Conn) Cancel(call *Call, cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.unanswered[call.id] != call {
		return
	}
	c.out.add(frameCancel, call.id, nil, nil, nil)
	c.end(call.id, cause)
	c.unanswered[call.id] = nil // it counts against MaxCalls until the server has ended it too
	c.closeIfFinished()
}

// Retire lets the calls in progress finish, and then closes the connection.
func (c *Conn) Retire() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.retireLocked()
}

func (c *Conn) retireLocked() {
	c.retired.Store(true)
	c.closeIfFinished()
}

func (c *Conn) retireIfIdle() {
	c.mu.Lock()
	defer c.mu.Unlock()
	left := clientIdleTimeout - time.Since(c.lastProgress)
	if left <= 0 || c.retired.Load() {
		c.retireLocked()
		return
	}
	c.idleTimer.Reset(left)
}

// closeIfFinished closes a retired connection on which no caller waits. The caller holds mu.
func (c *Conn) closeIfFinished() {
	if c.closed || !c.retired.Load() || c.waiting > 0 {
		return
	}
	c.closed = true
	c.idleTimer.Stop()
	c.out.close()
	go c.stream.Close() // with TLS, it can block
}

// end forgets a call, and tells its caller unless that has canceled it. The caller holds mu.
func (c *Conn) end(id uint64, err error) {
	call := c.unanswered[id]
	delete(c.unanswered, id)
	if call == nil {
		return
	}
	c.waiting--
	call.parts = nil
	call.Err = err
	call.Done()
}

// fail ends all calls after reading or writing has stopped with cause.
func (c *Conn) fail(cause error) {
	c.mu.Lock()
	closed := c.closed
	c.mu.Unlock()
	if closed {
		return
	}
	c.onLost()

	c.mu.Lock()
	defer c.mu.Unlock()
	lastSent := c.out.close()
	for id, call := range c.unanswered {
		if call != nil && call.batch > lastSent {
			c.end(id, ErrNotServed)
			continue
		}
		c.end(id, fmt.Errorf("%w: %w", ErrBroken, cause))
	}
	c.retireLocked()
}

func (c *Conn) readLoop(reader *bufio.Reader) error {
	for {
		f, err := readFrame(reader, maxResponseFrame)
		if err != nil {
			return err
		}
		if f.kind == frameGoAway {
			c.onLost()
		}
		if err := c.receive(f); err != nil {
			return err
		}
	}
}

// receive handles one frame from the server.
func (c *Conn) receive(f frame) error {
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	defer c.closeIfFinished()
	c.lastProgress = now

	if f.kind == frameSync {
		c.out.add(frameSync, f.id, nil, nil, nil)
		return nil
	}
	if f.kind == frameGoAway {
		c.retired.Store(true)
		for id := range c.unanswered {
			if id > f.id {
				c.end(id, ErrNotServed)
			}
		}
		return nil
	}

	call, known := c.unanswered[f.id]
	switch {
	case !known:
		return fmt.Errorf("%w: there is no call %d", errProtocol, f.id)
	case f.kind == framePart:
		return call.addPart(f.payload)
	case f.kind == frameResponse:
		if err := call.setResponse(f.payload); err != nil {
			return err
		}
		c.end(f.id, nil)
	case f.kind == frameRefused:
		c.end(f.id, ErrNotServed)
	case f.kind == frameAborted:
		c.end(f.id, errAborted)
	default:
		return fmt.Errorf("%w: type %d", errProtocol, f.kind)
	}
	return nil
}

// addPart keeps a part of the response body. A nil call was canceled.
func (c *Call) addPart(part []byte) error {
	if c == nil {
		return nil
	}
	c.partBytes += len(part)
	if len(part) == 0 || c.partBytes > maxBodyBytes {
		return fmt.Errorf("%w: a part is empty, or the response has more than %d bytes", errProtocol, maxBodyBytes)
	}
	c.parts = append(c.parts, part)
	if c.Progress != nil {
		c.Progress.Store(true)
	}
	return nil
}

// setResponse decodes the payload of a response frame. A nil call was canceled.
func (c *Call) setResponse(payload []byte) error {
	if c == nil {
		return nil
	}
	r := wire.NewReader(payload, errProtocol)
	c.Status = r.UvarintUpTo(999)
	if c.Status < http.StatusOK {
		r.Fail("not a final status")
	}
	c.headers = r.Rest()
	readHeaders(&r, func(_, _ []byte) {})
	c.ResponseBody = r.Rest()
	if c.parts != nil {
		c.ResponseBody = bytes.Join(append(c.parts, c.ResponseBody), nil)
	}
	return r.Err()
}
