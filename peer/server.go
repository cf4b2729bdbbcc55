package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/preauth"
	"github.com/rondodb/rondo/internal/rawtcp"
	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/ring"
)

const (
	textStopping        = "the node is shutting down"
	textNoMemory        = "the limit of peer_part_memory is reached"
	textQueueFull       = "too many requests are waiting on this node"
	largeRequestTimeout = 2 * time.Minute        // for a large request to arrive; no client waits longer
	closeFlushTimeout   = 200 * time.Millisecond // for Close to send the last responses
	maxLoggedWarnings   = 256                    // warnings that are remembered, so as not to log them again

	// maxLongPolls limits the long polls that wait on a server. Each node needs one, and a second one
	// while it replaces the first.
	maxLongPolls = 4 * ring.MaxMembers

	// lockWorkers exceeds the number of locks that package quorum lets wait, so that others still proceed.
	lockWorkers = 1280

	// largeKeyWorkers is small, because their work is bound by memory and CPU time.
	largeKeyWorkers = 4

	// The backoff after a failed accept.
	minAcceptDelay = 5 * time.Millisecond
	maxAcceptDelay = time.Second
)

// Server accepts connections from other nodes, and passes their requests to the Handler. It is safe
// for concurrent use.
type Server struct {
	config       Config
	createdAt    time.Time       // origin of the server's clock
	ctx          context.Context // ends when Close stops waiting for requests in flight
	cancel       context.CancelFunc
	listener     net.Listener   // nil before Open
	running      sync.WaitGroup // acceptLoop, watchdogLoop, the connections, long polls and incomplete requests
	pools        [numQueues]*workerPool
	smallWrites  *budget.Stage  // they cannot wait, so they do not compete for Config.Memory
	jobs         sync.Pool      // of *job
	unidentified *preauth.Conns // connections without a successful hello yet
	assembly     assembly       // of multipart requests

	longPolls    atomic.Int64    // that are waiting
	longPollCtx  context.Context // ends when Close begins
	endLongPolls context.CancelFunc

	draining atomic.Bool   // Close has begun, and new requests are rejected
	inFlight atomic.Int64  // jobs that have not been finished
	drained  chan struct{} // signals that inFlight has reached 0 while draining

	mu             sync.Mutex // guards the fields below
	closed         bool
	conns          map[net.Conn]*serverConn // by their socket, below any encryption
	sessions       map[session]*serverConn  // the ordinary connections
	loggedWarnings map[string]struct{}      // see logOnce
}

// session identifies a pair of connections.
type session struct {
	from   ring.NodeID
	number uint64
}

// NewServer validates the configuration. It starts no goroutine.
func NewServer(config Config) (*Server, error) {
	if err := config.validate(); err != nil {
		return nil, err
	}
	if config.Handler == nil {
		return nil, errors.New("peer server needs a handler")
	}
	if config.Listener == nil {
		return nil, errors.New("peer server needs a listener")
	}
	s := &Server{
		config:         config,
		createdAt:      time.Now(),
		drained:        make(chan struct{}, 1),
		smallWrites:    budget.NewStage("small_writes", config.Memory.Size()/2),
		conns:          map[net.Conn]*serverConn{},
		sessions:       map[session]*serverConn{},
		loggedWarnings: map[string]struct{}{},
		unidentified:   preauth.New(config.MaxUnidentified),
		assembly:       assembly{limit: config.Memory.Size() / 2, slots: map[PartID]*partSlot{}},
	}
	for i := range s.pools {
		s.pools[i] = newWorkerPool(config.CallWorkers, config.CallWorkers)
	}
	s.pools[queueReads] = newWorkerPool(config.Workers, config.Queue)
	s.pools[queueWrites] = newWorkerPool(config.Workers, config.Queue)
	s.pools[queueLargeKeys] = newWorkerPool(largeKeyWorkers, config.Queue)
	s.pools[queueCoordinate] = newWorkerPool(config.CallWorkers+config.CallWorkers/4, config.CallWorkers) // 240 may wait for keys
	s.pools[queueLocks] = newWorkerPool(lockWorkers, config.Queue)
	s.pools[queueFinishTxn] = newWorkerPool(config.CallWorkers, config.Queue)
	s.jobs.New = func() any {
		j := &job{}
		j.done = j.writeDone
		return j
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.longPollCtx, s.endLongPolls = context.WithCancel(s.ctx)
	return s, nil
}

// Open starts serving on the listener. It must be called only once.
func (s *Server) Open() {
	s.listener = s.config.Listener
	s.running.Go(s.acceptLoop)
	s.running.Go(s.watchdogLoop)
}

// now returns the server's clock: monotonic nanoseconds since it was created.
func (s *Server) now() int64 { return int64(time.Since(s.createdAt)) }

// jobFinished counts the end of a job, and notifies Close if it was the last one.
func (s *Server) jobFinished() {
	if s.inFlight.Add(-1) == 0 && s.draining.Load() {
		select {
		case s.drained <- struct{}{}:
		default:
		}
	}
}

// trySubmit starts or queues a job, and reports whether there was room. A long poll gets a goroutine
// of its own, because it would occupy a worker for seconds.
func (s *Server) trySubmit(j *job) bool {
	if !j.op.isLongPoll() {
		return s.pools[queueOf(j.op)].trySubmit(j)
	}
	waiting := s.longPolls.Add(1)
	if waiting > maxLongPolls {
		s.longPolls.Add(-1)
		return false
	}
	s.running.Go(func() {
		j.run()
		s.longPolls.Add(-1)
	})
	return true
}

// acceptLoop accepts connections until the listener is closed.
func (s *Server) acceptLoop() {
	backoff := pacing.Backoff{Initial: minAcceptDelay, Max: maxAcceptDelay}
	for {
		nc, err := s.listener.Accept()
		if err == nil {
			backoff.Reset()
			s.startServingConn(nc)
			continue
		}
		if s.draining.Load() || errors.Is(err, net.ErrClosed) {
			return
		}
		delay := backoff.Next()
		s.config.Logger.Warn("cannot accept a peer connection; retrying", "error", err, "backoff", delay)
		if pacing.Sleep(s.ctx, delay) != nil {
			return
		}
	}
}

// startServingConn serves a connection on its own goroutine.
func (s *Server) startServingConn(nc net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		nc.Close() // nothing was sent on it
		return
	}
	if s.unidentified.Add(nc) {
		s.logOnce("too many peer connections have not completed the handshake", "limit", s.config.MaxUnidentified)
	}
	s.running.Go(func() { s.serveConn(nc) })
}

// serveConn manages one connection, and is its reader goroutine.
func (s *Server) serveConn(nc net.Conn) {
	c, err := s.handshake(nc)
	if err != nil {
		s.unregister(nc, nil)
		nc.Close()
		s.logClosed(err, nc.RemoteAddr().String())
		return
	}

	var writer sync.WaitGroup
	writer.Go(c.writeLoop)
	if s.config.OnConnect != nil && c.class == classOrdinary {
		s.config.OnConnect(c.from)
	}
	err = c.readLoop()
	c.close(err)
	writer.Wait()

	s.unregister(nc, c)
	nc.Close()
	s.logClosed(err, s.config.Names.UniqueName(c.from))
}

// logClosed logs the end of a connection: refusals and malformed messages as warnings, anything
// else at debug level.
func (s *Server) logClosed(err error, from string) {
	text, refused := reasonOf(err)
	switch {
	case errors.Is(err, errProbe): // its sender reports the result
	case refused:
		s.mu.Lock()
		s.logOnce("peer connection refused", "reason", text)
		s.mu.Unlock()
	case errors.Is(err, errFrame) || errors.Is(err, errMessage):
		s.config.Logger.Warn("peer connection closed", "peer", from, "error", err)
	default:
		s.config.Logger.Debug("peer connection ended", "peer", from, "error", err)
	}
}

// logOnce logs a warning, unless it has logged the same before. The caller holds mu.
func (s *Server) logOnce(message, name string, value any) {
	key := fmt.Sprint(message, value)
	if _, ok := s.loggedWarnings[key]; ok {
		return
	}
	if len(s.loggedWarnings) >= maxLoggedWarnings {
		clear(s.loggedWarnings)
	}
	s.loggedWarnings[key] = struct{}{}
	s.config.Logger.Warn(message, name, value)
}

// handshake secures a connection, exchanges hellos, and registers the connection. After an error
// nothing is registered.
func (s *Server) handshake(rawConn net.Conn) (*serverConn, error) {
	if err := setSocketOptions(rawConn); err != nil {
		return nil, fmt.Errorf("set up connection: %w", err)
	}
	deadline := time.Now().Add(s.config.HelloTimeout)
	ctx, cancel := context.WithDeadline(s.ctx, deadline)
	defer cancel()
	if err := rawConn.SetDeadline(deadline); err != nil {
		return nil, fmt.Errorf("set up connection: %w", err)
	}
	first, nc, err := secret.PeekFirstByte(ctx, rawtcp.Wrap(rawConn))
	if err != nil {
		return nil, fmt.Errorf("read hello: %w", err)
	}
	if first == probeMarker {
		return nil, s.echoProbe(nc)
	}
	authenticatedID := ""
	if s.config.Identity != nil {
		nc, authenticatedID, err = s.config.Identity.Accept(ctx, nc)
		if err != nil {
			return nil, err
		}
	}

	theirs, err := readHello(nc)
	if err != nil {
		return nil, fmt.Errorf("read hello: %w", err)
	}
	mine := hello{
		versions: s.config.versions,
		class:    theirs.class,
		session:  theirs.session,
		cluster:  s.config.Cluster,
		from:     s.config.Self,
		to:       theirs.from,
		identity: s.config.ClusterID(),
	}
	c, err := s.acceptHello(rawConn, &mine, theirs, authenticatedID)
	if err != nil {
		mine.refusal, _ = reasonOf(err)
		_, _ = nc.Write(appendHello(nil, mine)) // the refusal is the error to report
		return nil, err
	}

	if err := finishHandshake(nc, mine); err != nil {
		s.unregister(rawConn, c)
		return nil, fmt.Errorf("send hello: %w", err)
	}
	c.attach(nc)
	return c, nil
}

// acceptHello checks the client's hello, adds the start records to mine, and registers the
// connection. The error is a *refusedError.
func (s *Server) acceptHello(rawConn net.Conn, mine *hello, theirs hello, authenticatedID string) (*serverConn, error) {
	if _, err := negotiateVersion(*mine, theirs, ""); err != nil {
		return nil, err
	}
	if err := s.config.checkAuthenticatedID(theirs, authenticatedID); err != nil {
		return nil, err
	}
	if s.config.Starts != nil {
		mine.starts = s.config.Starts.Starts()
	}
	if err := s.config.recordStarts(mine, theirs); err != nil {
		return nil, err
	}
	return s.register(rawConn, theirs)
}

// finishHandshake sends the server's hello, and clears the deadline of the handshake.
func finishHandshake(nc net.Conn, mine hello) error {
	if _, err := nc.Write(appendHello(nil, mine)); err != nil {
		return err
	}
	return nc.SetDeadline(time.Time{})
}

// register creates the state of a connection, and adds it to its session.
func (s *Server) register(nc net.Conn, theirs hello) (*serverConn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := &serverConn{server: s, from: theirs.from, class: theirs.class, session: theirs.session}
	c.init(nil, s.now)
	c.lastActivity.Store(s.now())
	key := session{theirs.from, theirs.session}
	ordinary := s.sessions[key]
	switch {
	case s.closed:
		return nil, &refusedError{textStopping}
	case theirs.class == classOrdinary && ordinary == nil:
		s.sessions[key] = c
	case theirs.class == classLarge && ordinary != nil:
		ordinary.large.Store(c)
	default:
		return nil, &refusedError{fmt.Sprintf("a connection of class %d does not fit into its session", theirs.class)}
	}
	s.unidentified.Remove(nc)
	s.conns[nc] = c
	return c, nil
}

// unregister undoes admit and register. c is nil if the connection was not registered.
func (s *Server) unregister(nc net.Conn, c *serverConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, nc)
	if c == nil {
		s.unidentified.Remove(nc)
		return
	}
	key := session{c.from, c.session}
	ordinary := s.sessions[key]
	switch {
	case ordinary == c:
		delete(s.sessions, key)
	case ordinary != nil:
		ordinary.large.CompareAndSwap(c, nil)
	}
}

// watchdogLoop closes connections that are idle without even a ping, too slow, or secured with an
// old secret. While the server itself does not read from a connection, because it waits for memory,
// it sends pings to show that it is alive. It also drops the parts that no request has claimed.
func (s *Server) watchdogLoop() {
	tick := time.NewTicker(min(pingAfter, idleTimeout/4))
	defer tick.Stop()
	for {
		select {
		case <-s.ctx.Done():
			return
		case <-tick.C:
		}
		s.assembly.expireParts()
		s.mu.Lock()
		for _, c := range s.conns {
			switch {
			case c.waitingForMemory.Load():
				c.queueResponse(header{op: OpPing}, 0, nil, nil, false)
			case s.now()-c.lastActivity.Load() > int64(idleTimeout):
				c.close(fmt.Errorf("nothing received for %v", idleTimeout))
			case c.readDeadline.Load() != 0 && s.now() > c.readDeadline.Load():
				c.close(fmt.Errorf("a message has not arrived after %v", largeRequestTimeout))
			case s.credentialsStaleFor(c) > 2*replaceGracePeriod:
				c.close(errReplaced)
			}
		}
		s.mu.Unlock()
	}
}

// credentialsStaleFor returns for how long a connection has not been Identity.Current. Only
// watchdogLoop calls it.
func (s *Server) credentialsStaleFor(c *serverConn) time.Duration {
	nc := c.attachedConn()
	if s.config.Identity == nil || nc == nil || s.config.Identity.Current(nc) {
		c.staleSince = 0
		return 0
	}
	if c.staleSince == 0 {
		c.staleSince = s.now()
	}
	return time.Duration(s.now() - c.staleSince)
}

// Close stops accepting requests, waits up to DrainTime for those in flight, and closes every
// connection. It returns when all goroutines of the server have ended; the done of a Handler.Write
// may still be called later.
func (s *Server) Close() error {
	s.mu.Lock()
	wasClosed := s.closed
	s.closed = true
	s.mu.Unlock()
	if wasClosed || s.listener == nil {
		return nil
	}

	s.draining.Store(true)
	s.endLongPolls()
	err := ignoreClosed(s.listener.Close())
	if s.inFlight.Load() > 0 {
		timer := time.NewTimer(s.config.DrainTime)
		select {
		case <-s.drained:
		case <-timer.C:
		}
		timer.Stop()
	}

	s.cancel()
	s.mu.Lock()
	s.unidentified.Close()
	for nc, c := range s.conns {
		if nc.SetWriteDeadline(time.Now().Add(closeFlushTimeout)) != nil {
			nc.Close() // broken already
		}
		c.closeAfterFlush()
	}
	s.mu.Unlock()

	s.running.Wait()
	for _, p := range s.pools {
		p.close()
	}
	return err
}
