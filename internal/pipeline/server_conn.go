package pipeline

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"sync"
	"time"
)

const (
	// queuedParts is how many parts of large responses may be in the send buffer, and so ahead of a
	// small response.
	queuedParts = 4

	// lingerTimeout is how long a connection that is going away stays open after its last response.
	// Closing it before the client does could reset it, and destroy responses that were not read yet.
	lingerTimeout = time.Second

	// backlogCheckInterval is for how long a connection counts as having no backlog, once it was found
	// so. The check costs a system call.
	backlogCheckInterval = 20 * time.Millisecond

	// A backlog of largeBacklog bytes may have filled the TCP receive window. The node may have been
	// paused if it finds one after not having checked for minPause, which never passes under steady load.
	largeBacklog = 32 << 10
	minPause     = 100 * time.Millisecond
)

// serverConn is the server's end of a pipeline.
type serverConn struct {
	server   *Server
	socket   Socket
	handler  Handler
	requests requestBuilder
	out      *outbox

	// Frames without a slot of the handler wait for room in these.
	partRoom    semaphore
	controlRoom semaphore

	// responseWritten is finishCall, bound once to save an allocation for each call.
	responseWritten func()

	// Only the goroutine that reads frames uses these.
	held         []*serverCall // admitted, but not dispatched yet
	caughtUp     time.Time     // when there was last no backlog
	backlogBytes int           // read since there was last no backlog, or since a sync was echoed
	awaitsSync   bool          // a sync was sent, and has not been echoed

	mu        sync.Mutex             // guards the fields below
	running   map[uint64]*serverCall // by ID, until their handlers return
	slots     int                    // admitted calls whose responses have not been written
	slotsFree sync.Cond              // on mu: slots has reached 0
	lastID    uint64                 // of the last call that was admitted or refused
	goingAway bool
	linger    *time.Timer // aborts the connection; nil until it is needed
}

// semaphore limits how many frames of one kind are in an outbox. Waiters are served in order.
type semaphore chan struct{}

func (s semaphore) release() { <-s }

func newServerConn(ctx context.Context, s *Server, upgrade *http.Request, socket Socket, handler Handler) *serverConn {
	c := &serverConn{
		server:      s,
		socket:      socket,
		handler:     handler,
		requests:    newRequestBuilder(ctx, upgrade),
		out:         newOutbox(),
		partRoom:    make(semaphore, queuedParts),
		controlRoom: make(semaphore, MaxCalls),
		running:     map[uint64]*serverCall{},
	}
	c.slotsFree.L = &c.mu
	c.responseWritten = c.finishCall
	return c
}

// serve runs the connection until it ends, and closes it.
func (c *serverConn) serve(reader *bufio.Reader) {
	var writer sync.WaitGroup
	writer.Go(c.writeLoop)

	err := c.readLoop(reader)
	if errors.Is(err, errProtocol) {
		c.server.config.Logger.Debug("closing a pipeline", "client", c.socket.RemoteAddr(), "error", err)
	}
	c.socket.Abort()
	c.out.close()
	c.cancelCalls()
	writer.Wait()

	_ = c.socket.Close() // it was aborted
	c.handler.Closed()
}

func (c *serverConn) writeLoop() {
	// After a failed write, neither the reader nor a handler may keep waiting for the client.
	defer c.out.close()
	defer c.socket.Abort()
	if _, err := c.Write([]byte(c.server.handshakeResponse())); err == nil {
		_ = c.out.writeLoop(c) // the client is gone
	}
}

// Write sends a batch of frames within the write timeout.
func (c *serverConn) Write(frames []byte) (int, error) {
	if err := c.socket.SetWriteDeadline(time.Now().Add(c.server.config.WriteTimeout)); err != nil {
		return 0, err
	}
	return c.socket.Write(frames)
}

// cancelCalls ends all calls of a closed connection, and waits for their handlers.
func (c *serverConn) cancelCalls() {
	for range c.held {
		c.finishCall()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, call := range c.running {
		call.cancel()
	}
	for c.slots > 0 {
		c.slotsFree.Wait()
	}
	if c.linger != nil {
		c.linger.Stop()
	}
}

func (c *serverConn) readLoop(reader *bufio.Reader) error {
	for {
		if !hasBufferedFrame(reader) {
			if err := c.awaitFrame(reader); err != nil {
				return err
			}
		}
		f, err := readFrame(reader, MaxRequestBytes)
		if err != nil {
			return err
		}
		c.backlogBytes += frameHeaderBytes + len(f.payload)
		if err := c.receive(f); err != nil {
			return err
		}
	}
}

// awaitFrame dispatches the calls that have arrived, and waits for the beginning of the next frame.
func (c *serverConn) awaitFrame(reader *bufio.Reader) error {
	if len(c.held) > 0 && (c.catchUp(reader) || !c.holdsWrite()) {
		c.server.dispatch(c.held)
		clear(c.held)
		c.held = c.held[:0]
	}

	for {
		if err := c.socket.SetReadDeadline(time.Now().Add(c.server.config.IdleTimeout)); err != nil {
			return err
		}
		_, err := reader.Peek(1)
		if !errors.Is(err, os.ErrDeadlineExceeded) || len(c.held) > 0 {
			return err
		}
		c.goAway() // rather than closing, which could coincide with the client's next write
	}
}

func (c *serverConn) holdsWrite() bool {
	for _, call := range c.held {
		if call.request.Method != http.MethodGet {
			return true
		}
	}
	return false
}

// catchUp reports whether all that the client has sent was read. Writes wait for that, because the rest
// may cancel them: they may have been in the socket while this process was paused, and their client may
// since have made newer writes through another node.
//
// If the receive window was full, the rest is still on the client's side, and only a round trip can
// tell. catchUp then starts one.
func (c *serverConn) catchUp(reader *bufio.Reader) bool {
	if c.awaitsSync {
		return false
	}
	now := time.Now()
	unchecked := now.Sub(c.caughtUp)
	if unchecked >= backlogCheckInterval {
		if c.hasInput(reader) {
			return false
		}
		if unchecked >= minPause && c.backlogBytes >= largeBacklog {
			c.awaitsSync = true
			c.sendControl(frameSync, 0)
			return false
		}
		c.caughtUp = now
	}
	c.backlogBytes = 0
	return true
}

// hasInput reports whether more input has arrived than reader has buffered.
func (c *serverConn) hasInput(reader *bufio.Reader) bool {
	if c.socket.HasInput() {
		return true
	}

	// TLS has a buffer of its own. With an expired deadline, a read returns only what is in there.
	if err := c.socket.SetReadDeadline(time.Unix(1, 0)); err != nil {
		return true // the next read reports it
	}
	_, err := reader.Peek(reader.Buffered() + 1)
	return !errors.Is(err, os.ErrDeadlineExceeded)
}

// receive handles one frame from the client.
func (c *serverConn) receive(f frame) error {
	switch {
	case f.kind == frameRequest:
		return c.receiveRequest(f)
	case f.kind == frameCancel && len(f.payload) == 0:
		c.mu.Lock()
		defer c.mu.Unlock()
		if call := c.running[f.id]; call != nil {
			call.cancel()
		}
		return nil
	case f.kind == framePing && len(f.payload) == 0:
		c.sendControl(framePing, f.id)
		return nil
	case f.kind == frameSync && len(f.payload) == 0 && c.awaitsSync:
		c.awaitsSync = false
		c.backlogBytes = 0
		return nil
	}
	return fmt.Errorf("%w: type %d with %d bytes", errProtocol, f.kind, len(f.payload))
}

func (c *serverConn) receiveRequest(f frame) error {
	call := &serverCall{conn: c, id: f.id}
	supported, err := c.requests.build(call, f.payload)
	if err != nil {
		return err
	}
	refused, err := c.admit(call, supported)
	if refused {
		c.sendControl(frameRefused, f.id)
	}
	return err
}

// admit takes a slot for a call, and holds it for dispatch. After goAway, it neither admits nor
// refuses a call, because the client knows already that it is not served.
func (c *serverConn) admit(call *serverCall, supported bool) (refused bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if call.id <= c.lastID {
		return false, fmt.Errorf("%w: call %d follows call %d", errProtocol, call.id, c.lastID)
	}
	if c.goingAway {
		return false, nil
	}
	c.lastID = call.id
	if !supported || c.slots >= MaxCalls || !c.handler.Admit(call.request) {
		return true, nil
	}
	c.slots++
	c.running[call.id] = call
	c.held = append(c.held, call)
	return false, nil
}

// sendControl sends a frame without a payload. It blocks the reader if the client does not read.
func (c *serverConn) sendControl(kind frameType, id uint64) {
	c.controlRoom <- struct{}{}
	c.out.add(kind, id, nil, nil, c.controlRoom.release)
}

// endCall queues the frame that ends an admitted call. A flush of the outbox must follow.
func (c *serverConn) endCall(call *serverCall, kind frameType, head, body []byte) {
	c.mu.Lock()
	delete(c.running, call.id)
	c.mu.Unlock()
	call.cancel()
	c.out.addUnflushed(kind, call.id, head, body, c.responseWritten)
}

// finishCall frees the slot of a call.
func (c *serverConn) finishCall() {
	c.handler.Release()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.slots--
	if c.slots == 0 {
		c.slotsFree.Signal()
		c.lingerIfFinished()
	}
}

// goAway tells the client which calls will still be served. It does not block.
func (c *serverConn) goAway() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.goingAway {
		return
	}
	c.goingAway = true
	c.out.add(frameGoAway, c.lastID, nil, nil, nil)
	c.lingerIfFinished()
}

// lingerIfFinished limits how long the client may take to close a connection on which nothing is
// left to do. The caller holds mu.
func (c *serverConn) lingerIfFinished() {
	if c.goingAway && c.slots == 0 {
		c.linger = time.AfterFunc(lingerTimeout, c.socket.Abort)
	}
}
