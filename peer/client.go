package peer

import (
	"context"
	"errors"
	"maps"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

const (
	fastSweepInterval = 10 * time.Millisecond // sweep interval while calls are pending: the precision of deadlines
	slowSweepInterval = time.Second           // sweep interval while nothing is pending
	tcpTimeout        = 5 * time.Second       // TCP_USER_TIMEOUT: unacknowledged data ends the connection
)

// Client sends requests to other nodes. It connects to a node on the first call, and stays
// connected. All methods are safe for concurrent use.
type Client struct {
	config      Config
	ctx         context.Context // ends with Close
	cancel      context.CancelFunc
	createdAt   time.Time // origin of the client's clock
	closed      atomic.Bool
	running     sync.WaitGroup // the connections' goroutines and the sweeper
	resultChans sync.Pool      // of chan callResult

	links atomic.Pointer[map[ring.NodeID]*link] // copy-on-write

	mu                sync.Mutex // guards sweeperStarted, forgottenRequests, config.Rand and writes to links
	sweeperStarted    bool
	forgottenRequests uint64        // sent on links that have been forgotten
	sweepingFast      atomic.Bool   // the sweeper runs at fastSweepInterval
	wake              chan struct{} // switches the sweeper to fastSweepInterval
}

// NewClient validates the configuration. It starts no goroutine; the first call does.
func NewClient(config Config) (*Client, error) {
	if err := config.validate(); err != nil {
		return nil, err
	}
	if config.Addr == nil {
		return nil, errors.New("peer client needs Config.Addr")
	}
	if config.Dial == nil {
		var d net.Dialer
		config.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			return d.DialContext(ctx, "tcp", addr)
		}
	}
	c := &Client{config: config, createdAt: time.Now(), wake: make(chan struct{}, 1)}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.resultChans.New = func() any { return make(chan callResult, 1) }
	c.links.Store(&map[ring.NodeID]*link{})
	return c, nil
}

// now returns the client's clock: monotonic nanoseconds since it was created.
func (c *Client) now() int64 { return int64(time.Since(c.createdAt)) }

// newSessionID returns a random id for a new pair of connections.
func (c *Client) newSessionID() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.config.Rand.Uint64()
}

// jitter returns a random duration from d/2 to d.
func (c *Client) jitter(d time.Duration) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return pacing.Between(c.config.Rand, d/2, d)
}

// sendRequest sends a request. An error means that it was not sent, and that no response will follow.
func (c *Client) sendRequest(ctx context.Context, to ring.NodeID, r *request) (callHandle, error) {
	l := (*c.links.Load())[to]
	if l == nil {
		l = c.getOrCreateLink(to)
	}
	if err := ctx.Err(); err != nil {
		return callHandle{}, c.notSentError(to, r.op, err)
	}

	now := time.Now()
	remaining := callTimeout
	if deadline, ok := ctx.Deadline(); ok {
		remaining = deadline.Sub(now)
		if remaining <= 0 {
			return callHandle{}, c.notSentError(to, r.op, context.DeadlineExceeded)
		}
	}
	t, err := l.sendRequest(r, int64(now.Sub(c.createdAt)), remaining)
	if err == nil && !c.sweepingFast.Load() {
		c.wakeSweeper()
	}
	return t, err
}

// notSentError returns the error for a request whose context ended before it was sent.
func (c *Client) notSentError(to ring.NodeID, op Op, cause error) *Error {
	return &Error{peer: c.callee(to), Op: op, outcome: OutcomeTimeout, notApplied: true, text: "not sent", cause: cause}
}

// getOrCreateLink returns the state for a peer, and creates it on first use.
func (c *Client) getOrCreateLink(id ring.NodeID) *link {
	c.mu.Lock()
	defer c.mu.Unlock()
	old := *c.links.Load()
	if l := old[id]; l != nil {
		return l
	}
	links := maps.Clone(old)
	l := &link{client: c, id: id}
	links[id] = l
	c.links.Store(&links)
	return l
}

// Read asks a replica for an object, or only for its digest. done is called exactly once and must
// not block. It runs on this goroutine if the request could not be sent, and otherwise on the
// connection's reader or the sweeper. It may keep the object, which is nil if the key was never
// written. Without a deadline in ctx the call times out after 5 s. Cancelling ctx after Read has
// returned does not cancel the request.
func (c *Client) Read(ctx context.Context, to ring.NodeID, ringVersion uint64, key ring.Key, mode message.ReadMode, done func(message.ReadResult, error)) {
	r := request{op: OpRead, ringVersion: ringVersion, hasKey: true, key: key, call: call{onRead: done}}
	r.flags, r.body = encodeReadMode(mode)
	if _, err := c.sendRequest(ctx, to, &r); err != nil {
		done(message.ReadResult{}, err)
	}
}

// Write merges object into a replica. With sync, the replica responds once it is on disk. repair
// marks a write that the replica accepts even while it rejects client writes. done receives the
// result of Handler.Write, and is called as described for Read. The bytes are copied before Write
// returns.
func (c *Client) Write(ctx context.Context, to ring.NodeID, ringVersion uint64, key ring.Key, object []byte, sync, repair bool, done func(more bool, err error)) {
	r := request{op: OpWrite, ringVersion: ringVersion, hasKey: true, key: key, body: object, call: call{onWrite: done}}
	if sync {
		r.flags |= flagSync
	}
	if repair {
		r.flags |= flagRepair
	}
	if _, err := c.sendRequest(ctx, to, &r); err != nil {
		done(false, err)
	}
}

// Call sends a request to the other node's Handler.Call, and blocks until it has a response or ctx
// ends. The payload is copied; the caller may keep the response.
func (c *Client) Call(ctx context.Context, to ring.NodeID, ringVersion uint64, op Op, payload []byte) ([]byte, error) {
	return c.roundTrip(ctx, to, &request{op: op, ringVersion: ringVersion, body: payload})
}

// roundTrip sends a request, and blocks until it has a response or ctx ends.
func (c *Client) roundTrip(ctx context.Context, to ring.NodeID, r *request) ([]byte, error) {
	// The channel is empty when it returns to the pool: every path below either receives the one
	// result, or makes sure that none is sent.
	results := c.resultChans.Get().(chan callResult)
	defer c.resultChans.Put(results)

	r.call = call{results: results}
	t, err := c.sendRequest(ctx, to, r)
	if err != nil {
		return nil, err
	}
	select {
	case result := <-results:
		return result.payload, result.err
	case <-ctx.Done():
	}

	unsent, cancelled := t.conn.cancel(t.id)
	if !cancelled { // the result is on its way
		result := <-results
		return result.payload, result.err
	}
	text := "no response in time"
	if unsent {
		text = "not sent in time"
	}
	return nil, &Error{peer: c.callee(to), Op: r.op, outcome: OutcomeTimeout, notApplied: unsent, text: text, cause: ctx.Err()}
}

// Connect starts dialing a node that is known to be up, and skips the backoff from earlier failures.
// It returns at once; an error says why it cannot dial. It does nothing if a connection exists or is
// being established.
func (c *Client) Connect(to ring.NodeID) error {
	l := c.getOrCreateLink(to)
	l.mu.Lock()
	l.ordinaryBackoff = dialBackoff{}
	l.expectedUp.Store(true)
	l.mu.Unlock()
	_, err := l.getOrDial(c.now(), OpPing)
	if err == nil && !c.sweepingFast.Load() {
		c.wakeSweeper()
	}
	return err
}

// ConnectedStart identifies the process to which this client is connected, by the start of its store:
// see StartRecords. It returns 0 if there is no open connection to the node.
func (c *Client) ConnectedStart(to ring.NodeID) uint64 {
	l := (*c.links.Load())[to]
	if l == nil {
		return 0
	}
	conn := l.conn.Load()
	if conn == nil || conn.isClosed() {
		return 0
	}
	return conn.start.Load()
}

// IsReconnecting reports whether dials to a node were failing, but none has since the last call of
// Connect. UnreachableFor may then be out of date. It never blocks.
func (c *Client) IsReconnecting(to ring.NodeID) bool {
	l := (*c.links.Load())[to]
	return l != nil && l.expectedUp.Load() && l.failedDials.Load() > 0
}

// Monitor starts the dials and probes of a node that are due. A call every second keeps UnreachableFor
// and LosesLargePackets current, even while there are no requests.
func (c *Client) Monitor(to ring.NodeID) {
	l := c.getOrCreateLink(to)
	l.startMTUCheck()
	if l.conn.Load() != nil {
		return
	}
	// An error means only that no dial is due.
	if _, err := l.getOrDial(c.now(), OpPing); err == nil {
		c.wakeSweeper()
	}
}

// UnreachableFor returns for how long every dial to a node has failed, and so has every request. It
// returns 0 until the second failure, because one lost packet can fail a dial. It never blocks.
func (c *Client) UnreachableFor(to ring.NodeID) time.Duration {
	l := (*c.links.Load())[to]
	if l == nil || l.failedDials.Load() < 2 {
		return 0
	}
	return time.Duration(c.now() - l.failingSince.Load())
}

// IsIncompatible reports whether the last dial to a node failed because the two have no protocol version in
// common. It never blocks.
func (c *Client) IsIncompatible(to ring.NodeID) bool {
	l := (*c.links.Load())[to]
	return l != nil && l.failedDials.Load() > 0 && l.incompatible.Load()
}

// Close closes every connection, which fails the pending calls. It returns when all goroutines of
// the client have ended.
func (c *Client) Close() error {
	c.mu.Lock()
	c.closed.Store(true)
	c.mu.Unlock()
	c.cancel()
	for _, l := range *c.links.Load() {
		l.mu.Lock() // after this no dial begins
		open := [...]*clientConn{l.conn.Load(), l.old.Load()}
		l.mu.Unlock()
		for _, conn := range open {
			if conn == nil {
				continue
			}
			conn.close(errClosed)
			if large := conn.large.Load(); large != nil {
				large.close(errClosed)
			}
		}
	}
	c.running.Wait()
	return nil
}
