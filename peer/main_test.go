package peer

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// handler is a Handler of functions. A nil function answers with nothing.
type handler struct {
	tryRead func(key ring.Key, digestOnly bool) ([]byte, uint64, bool, error)
	read    func(key ring.Key, digestOnly bool) ([]byte, uint64, error)
	write   func(from ring.NodeID, layout uint64, key ring.Key, object []byte, sync, repair bool,
		done func(error))
	mark uint64 // stable timestamp of all keys
	more bool   // all keys hold more than what is written
	call func(ctx context.Context, from ring.NodeID, layout uint64, op Op,
		payload []byte) ([]byte, error)

	onWriteAll func([]message.Write) // called before each of them is passed to Write
}

func (h *handler) TryRead(_ ring.NodeID, _ uint64, key ring.Key, digestOnly bool) (message.ReadResult, bool, error) {
	if h.tryRead == nil {
		return message.ReadResult{}, false, nil
	}
	object, digest, ok, err := h.tryRead(key, digestOnly)
	return message.ReadResult{Object: object, Digest: digest, StableTimestamp: h.mark}, ok, err
}

func (h *handler) Read(_ ring.NodeID, _ uint64, key ring.Key, mode message.ReadMode) (message.ReadResult, error) {
	if h.read == nil {
		return message.ReadResult{StableTimestamp: h.mark}, nil
	}
	object, digest, err := h.read(key, mode.DigestOnly)
	return message.ReadResult{Object: object, Digest: digest, StableTimestamp: h.mark}, err
}

func (h *handler) Write(
	from ring.NodeID, layout uint64, key ring.Key, object []byte, sync,
	repair bool, done func(bool, error),
) {
	if h.write == nil {
		done(h.more, nil)
		return
	}
	h.write(from, layout, key, object, sync, repair, func(err error) { done(h.more, err) })
}

func (h *handler) WriteAll(from ring.NodeID, writes []message.Write) {
	if h.onWriteAll != nil {
		h.onWriteAll(writes)
	}
	for _, w := range writes {
		h.Write(from, w.RingVersion, w.Key, w.Object, w.Sync, w.Repair, w.Done)
	}
}

func (h *handler) MayLoadLargeObject(key ring.Key) bool { return key.Bucket == "large" }

func (h *handler) Call(ctx context.Context, from ring.NodeID, layout uint64, op Op, payload []byte) ([]byte, error) {
	if h.call == nil {
		return nil, nil
	}
	return h.call(ctx, from, layout, op, payload)
}

// The nodes of the tests: a client side and a server side.
const (
	idA = ring.NodeID("aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa")
	idB = ring.NodeID("bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb")
)

// openServer starts server B on loopback; it is closed with the test.
func openServer(t testing.TB, h *handler, change func(*Config)) *Server {
	t.Helper()
	config := Config{Cluster: "test", Self: idB, Handler: h}
	if _, isTest := t.(*testing.T); isTest {
		config.Memory = budget.NewStage("replica_memory", 64<<20) // as on a node with 1 GiB
	}
	if change != nil {
		change(&config)
	}
	if config.Listener == nil {
		config.Listener = listen(t, "127.0.0.1:0")
	}
	s, err := NewServer(config)
	require.NoError(t, err)
	s.Open()
	t.Cleanup(func() { closing(t, s) })
	return s
}

func listen(t testing.TB, addr string) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", addr)
	require.NoError(t, err)
	return l
}

func (s *Server) Addr() net.Addr { return s.config.Listener.Addr() }

// openClient makes client A, which finds every node at addr; it is closed with the test.
func openClient(t testing.TB, addr string, change func(*Config)) *Client {
	t.Helper()
	config := Config{Cluster: "test", Self: idA, Addr: func(ring.NodeID) (string, bool) {
		return addr, true
	}}
	if change != nil {
		change(&config)
	}
	c, err := NewClient(config)
	require.NoError(t, err)
	t.Cleanup(func() { closing(t, c) })
	return c
}

func closing(t testing.TB, c interface{ Close() error }) {
	t.Helper()
	assert.NoError(t, c.Close(), "close")
}

// within is a context for calls that should succeed.
func within(t testing.TB, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	t.Cleanup(cancel)
	return ctx
}

// read is Client.Read that blocks.
func read(ctx context.Context, c *Client, key ring.Key) ([]byte, uint64, error) {
	type result struct {
		object []byte
		digest uint64
		err    error
	}
	got := make(chan result, 2)
	c.Read(ctx, idB, 7, key, message.ReadMode{}, func(read message.ReadResult, err error) {
		got <- result{read.Object, read.Digest, err}
	})
	r := <-got
	return r.object, r.digest, r.err
}

// write is Client.Write that blocks.
func write(ctx context.Context, c *Client, key ring.Key, object []byte) error {
	got := make(chan error, 2)
	c.Write(ctx, idB, 7, key, object, true, true, func(_ bool, err error) { got <- err })
	return <-got
}

// failed is the peer error within err, which must be one.
func failed(t testing.TB, err error, outcome string, notApplied bool) *Error {
	t.Helper()
	var e *Error
	if !errors.As(err, &e) {
		t.Fatalf("got error %v, want a peer error with outcome %s", err, outcome)
	}
	require.Equal(t, outcome, e.Outcome(), "error: %v", err)
	require.Equal(t, notApplied, e.NotApplied(), "error: %v", err)
	return e
}

// eventually polls a condition, with a deadline.
func eventually(t testing.TB, what string, check func() error) {
	t.Helper()
	poll.Until(t, what, 10*time.Second, time.Millisecond, check)
}

// pipes is a network of net.Pipe connections: a listener and the dialer that reaches it.
type pipes struct {
	conns chan net.Conn
	once  sync.Once
	done  chan struct{}
	wrap  func(net.Conn) net.Conn // the client's end, where set
}

func newPipes() *pipes { return &pipes{conns: make(chan net.Conn), done: make(chan struct{})} }

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case nc := <-p.conns:
		return nc, nil
	case <-p.done:
		return nil, net.ErrClosed
	}
}

func (p *pipes) Close() error   { p.once.Do(func() { close(p.done) }); return nil }
func (p *pipes) Addr() net.Addr { return &net.UnixAddr{Name: "pipes"} }

func (p *pipes) dial(ctx context.Context, _ string) (net.Conn, error) {
	mine, theirs := net.Pipe()
	select {
	case p.conns <- theirs:
		if p.wrap != nil {
			mine = p.wrap(mine)
		}
		return mine, nil
	case <-p.done:
		return nil, errors.New("connection refused")
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// connections returns how many connections a server has, including those without a hello.
func connections(s *Server) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.conns) + s.unidentified.Len()
}

// atWork is how many requests workers have not answered yet, and how many of them wait.
func atWork(s *Server) (inFlight, queued int) {
	for _, p := range s.pools {
		queued += len(p.jobs)
	}
	return int(s.inFlight.Load()), queued
}
