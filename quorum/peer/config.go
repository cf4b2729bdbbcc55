package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"time"

	"github.com/rondodb/rondo/quorum/message"
	"github.com/rondodb/rondo/ring"
)

// Handler is the replica side of a node, called by Server. All methods are safe for concurrent use.
// If an error implements NotApplied() bool, StaleLayout() uint64 or Outcome() string, the results
// cross the wire with it.
type Handler interface {
	// TryRead answers from memory. It is called on the connection's reader and must never block; if
	// ok is false, Read is called. The server only reads the object, and only until it takes the
	// connection's next message.
	TryRead(from ring.NodeID, layout uint64, key ring.Key, digestOnly bool) (result message.ReadResult, ok bool, err error)
	// Read answers on a worker and may block on the disk.
	Read(from ring.NodeID, layout uint64, key ring.Key, digestOnly bool) (message.ReadResult, error)
	// Write merges the object on a worker. done is called exactly once, during the call or later,
	// from any goroutine; more reports whether the replica has, or may have had, more than the
	// object. The object belongs to the server, and is valid until done is called.
	Write(from ring.NodeID, layout uint64, key ring.Key, object []byte, sync, repair bool,
		done func(more bool, err error))
	// Call answers everything else. It may block until ctx ends, and may keep the payload.
	Call(ctx context.Context, from ring.NodeID, layout uint64, op Op,
		payload []byte) ([]byte, error)
}

// Identity secures connections: each side proves which node it is. Safe for concurrent use.
type Identity interface {
	// Dial connects by way of dial. id is the one that the other node has proved, or "" if it has
	// none to prove, and is welcome all the same.
	Dial(ctx context.Context, dial func(context.Context) (net.Conn, error)) (
		c net.Conn, id string, err error)
	// Accept does the same for a connection that another node has opened. After an error it has
	// closed the connection.
	Accept(ctx context.Context, plain net.Conn) (c net.Conn, id string, err error)
	// Current reports whether a connection could be made again as it is. Others must end soon.
	Current(c net.Conn) bool
}

// Limits that are part of the protocol.
const (
	// MaxFrame is the largest frame in bytes, in either direction.
	MaxFrame = 256 << 20
	// LargePayload is the size in bytes above which a payload travels on the second connection.
	LargePayload = 64 << 10
)

const (
	callTimeout = 5 * time.Second // of calls without a deadline
	pingAfter   = time.Second     // silence with calls pending before a ping is sent
	pingTimeout = 2 * time.Second // silence after a ping before the connection is closed
	idlePing    = 5 * time.Second // between pings on an idle connection
	// silence, without even a ping, before a server closes the connection
	idleTimeout = 20 * time.Second
	// how long calls may go on on a connection that is no longer Current; servers wait twice as
	// long for the client to replace it
	replaceTime = 10 * time.Second
)

// Config configures one end. The same value may serve NewServer and NewClient. Zero limits and
// times take their defaults.
type Config struct {
	// the cluster's name; both ends must have the same
	Cluster  string
	Self     ring.NodeID // this node
	Identity Identity    // proves that it is this node; nil = connections are not secured
	// the cluster's random identity: "" until a ring is known, and then constant; nil = always ""
	ClusterID func() string
	Logger    *slog.Logger // nil = no log
	// client: for redial pauses and session numbers; nil = seeded at random
	Rand     *rand.Rand
	Listener net.Listener // server; it closes the listener
	Handler  Handler      // server
	// server: called when a node has connected, which shows that it is up; must not block; nil =
	// none
	OnConnect func(ring.NodeID)
	Starts    StartRecords // nil = nothing is remembered
	// client: the present address of a node; cheap, never blocks
	Addr func(ring.NodeID) (string, bool)
	Dial func(ctx context.Context, addr string) (net.Conn, error) // client: nil = TCP

	DialTimeout  time.Duration // to connect, hello included; 1 s
	BackoffMin   time.Duration // first pause after a failed dial, approximately; 50 ms
	BackoffMax   time.Duration // longest pause; 2 s
	SendBuffer   int           // bytes that may wait in one connection's buffer; 32 MiB
	MaxPending   int           // calls in flight on one connection; 65536
	HelloTimeout time.Duration // server: for the hello of a new connection; 5 s
	DrainTime    time.Duration // server: how long Close waits for requests under way; 1 s
	Workers      int           // server: goroutines for reads from disk, and as many for writes; 32
	Queue        int           // server: reads that may wait for a worker, and as many writes; 4096
	// server: goroutines for each kind of other calls, and as many calls that may wait; 256
	CallWorkers int
	// server: payload bytes of unanswered requests; a quarter is for small writes; 512 MiB
	MaxInFlight     int64
	MaxUnidentified int // server: connections without a hello; 256

	versions versions // protocol versions; the zero value = those of this build
}

func fallback[T int | int64 | time.Duration](v *T, def T) {
	if *v <= 0 {
		*v = def
	}
}

// validate fills in the defaults and rejects what cannot work.
func (c *Config) validate() error {
	if c.Cluster == "" || len(c.Cluster) > maxHelloText {
		return fmt.Errorf("cluster name must have 1 to %d bytes", maxHelloText)
	}
	if c.Self == "" || len(c.Self) > maxHelloText {
		return errors.New("node id is missing")
	}
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.Rand = cmp.Or(c.Rand, rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())))
	if c.ClusterID == nil {
		c.ClusterID = func() string { return "" }
	}
	if c.versions == (versions{}) {
		c.versions = versions{min: ProtocolMin, max: uint64(Announced())}
	}
	fallback(&c.DialTimeout, time.Second)
	fallback(&c.BackoffMin, 50*time.Millisecond)
	fallback(&c.BackoffMax, 2*time.Second)
	fallback(&c.SendBuffer, 32<<20)
	fallback(&c.MaxPending, 1<<16)
	fallback(&c.HelloTimeout, 5*time.Second)
	fallback(&c.DrainTime, time.Second)
	fallback(&c.Workers, 32)
	fallback(&c.Queue, 4096)
	fallback(&c.CallWorkers, 256)
	fallback(&c.MaxInFlight, 512<<20)
	fallback(&c.MaxUnidentified, 256)
	if c.MaxPending > 1<<24 {
		return fmt.Errorf("%d pending calls are too many: at most %d", c.MaxPending, 1<<24)
	}
	return nil
}
