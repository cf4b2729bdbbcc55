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

	"github.com/rondodb/rondo/internal/admission"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/nodename"
	"github.com/rondodb/rondo/ring"
)

// Handler is the replica side of a node, called by Server. All methods are safe for concurrent use.
// If an error implements NotApplied() bool, StaleLayout() uint64 or Outcome() string, the results of
// those methods are sent to the caller with it. ringVersion is the version that the sender uses.
type Handler interface {
	// TryRead serves a read from memory. It is called on the connection's reader and must never block;
	// if ok is false, Read is called. The server does not modify the object, and uses it only until it
	// reads the connection's next message.
	TryRead(from ring.NodeID, ringVersion uint64, key ring.Key, digestOnly bool) (result message.ReadResult, ok bool, err error)

	// Read serves a read on a worker, and may block on the disk.
	Read(from ring.NodeID, ringVersion uint64, key ring.Key, mode message.ReadMode) (message.ReadResult, error)

	// Write merges the object on a worker. It calls done exactly once, during the call or later, from
	// any goroutine; more reports whether the replica has, or may have had, versions that the object
	// lacks. The object belongs to the server, and is valid until done is called.
	Write(from ring.NodeID, ringVersion uint64, key ring.Key, object []byte, sync, repair bool, done func(more bool, err error))

	// WriteAll is Write for several small writes that have arrived together, and can share a write to
	// the journal. The handler may keep the slice.
	WriteAll(from ring.NodeID, writes []message.Write)

	// MayLoadLargeObject guesses whether even a small write to a key would take long. It is called on a worker.
	MayLoadLargeObject(key ring.Key) bool

	// Call serves all other ops. It may block until ctx ends, and may keep the payload, except that
	// of OpWriteBatch. For OpReadBatch and OpList, it must reserve the objects that it reads in
	// budget.GrantOf(ctx).
	Call(ctx context.Context, from ring.NodeID, ringVersion uint64, op Op, payload []byte) ([]byte, error)
}

// Identity secures connections with mutual authentication. It is safe for concurrent use.
type Identity interface {
	// Dial connects through dial. id is the authenticated id of the other node, or "" if that node has
	// no identity and is allowed anyway.
	Dial(ctx context.Context, dial func(context.Context) (net.Conn, error)) (c net.Conn, id string, err error)

	// Accept does the same for a connection that another node has opened. It closes the connection if
	// it fails.
	Accept(ctx context.Context, plain net.Conn) (c net.Conn, id string, err error)

	// Current reports whether a connection's credentials would still be used today. After a rotation
	// of the cluster secret they are not, and the connection must be replaced soon.
	Current(c net.Conn) bool
}

// Limits that are part of the protocol.
const (
	// MaxFrame is the largest frame in bytes, in either direction.
	MaxFrame = 256 << 20
	// LargePayload is the size in bytes above which a payload is sent on the second connection.
	LargePayload = 64 << 10
)

const (
	callTimeout      = 5 * time.Second  // of calls without a deadline
	pingAfter        = time.Second      // time without traffic, with calls pending, before a ping is sent
	pingTimeout      = 2 * time.Second  // time without traffic after a ping before the connection is closed
	idlePingInterval = 2 * time.Second  // between pings on an idle connection
	idleTimeout      = 20 * time.Second // time without traffic, not even a ping, before a server closes the connection

	// backlogPingInterval replaces idlePingInterval while writes may be waiting for the peer's backlog to fall.
	backlogPingInterval = 100 * time.Millisecond

	// replaceGracePeriod is how long calls may continue on a connection that is no longer
	// Identity.Current. Servers wait twice as long for the client to replace it.
	replaceGracePeriod = 10 * time.Second
)

// Config configures a Client or a Server. The same value may be used for both. Limits and durations
// that are zero take their defaults.
type Config struct {
	// Settings of both ends.

	Cluster    string       // the cluster's name; both ends must have the same
	Self       ring.NodeID  // this node
	Identity   Identity     // nil leaves connections unauthenticated and unencrypted
	Logger     *slog.Logger // nil discards the logs
	Starts     StartRecords // nil disables the detection of rolled-back disks
	SendBuffer int          // bytes that may wait in one connection's send buffer; default 32 MiB

	// Names has the names by which errors refer to nodes. With nil, they use IDs.
	Names *nodename.Directory

	// ClusterID returns the cluster's random identity: "" until a ring is known, and then constant. It
	// may be nil.
	ClusterID func() string

	// Settings of the client.

	Addr        func(ring.NodeID) (string, bool)                         // returns a node's current address; must be cheap and not block
	Dial        func(ctx context.Context, addr string) (net.Conn, error) // nil dials TCP
	Rand        *rand.Rand                                               // for backoff jitter and session ids; nil seeds one at random
	DialTimeout time.Duration                                            // to connect, including the hello; default 1 s
	BackoffMin  time.Duration                                            // first delay after a failed dial, before jitter; default 50 ms
	BackoffMax  time.Duration                                            // longest such delay; default 500 ms
	MaxPending  int                                                      // calls in flight on one connection; default 65536

	// Clock supplies the time in each response that is sent, and gets that in each one received. It may be nil.
	Clock Clock

	// PeerBacklogs receives the backlog in each response. It may be nil.
	PeerBacklogs *admission.Reports

	// Settings of the server.

	Listener        net.Listener // closed by the server
	Handler         Handler
	HelloTimeout    time.Duration // for the hello of a new connection; default 5 s
	DrainTime       time.Duration // how long Close waits for requests in flight; default 1 s
	Workers         int           // goroutines for reads from disk, and as many for writes; default 32
	Queue           int           // reads that may wait for a worker, and as many writes or groups of writes; default 4096
	CallWorkers     int           // goroutines for each queue of other calls (a quarter more for forwarded ones), and the length of that queue; default 256
	Memory          *budget.Stage // for requests in flight, and the responses to reads of many keys; default 512 MiB
	MaxUnidentified int           // connections that have not sent a hello yet; default 256

	// Client copies the parts of multipart requests to other nodes. If it is nil, they get no copies.
	// Incomplete requests and their parts may use half the size of Memory in addition.
	Client *Client

	// Backlog returns this node's compaction backlog, for each response. It must not block, and may be nil.
	Backlog func() admission.Backlog

	// OnConnect is called when a node has connected, which shows that it is up. It must not block, and
	// may be nil.
	OnConnect func(ring.NodeID)

	// OnlyVersion replaces the protocol versions of this build, unless it is 0. It is for simulations.
	OnlyVersion uint64

	versions versionRange // protocol versions, for tests; the zero value means those of this build
}

// setDefault sets *v to def unless it is positive.
func setDefault[T int | int64 | time.Duration](v *T, def T) {
	if *v <= 0 {
		*v = def
	}
}

// validate sets defaults and rejects invalid values.
func (c *Config) validate() error {
	if c.Cluster == "" || len(c.Cluster) > maxHelloText {
		return fmt.Errorf("cluster name must have 1 to %d bytes", maxHelloText)
	}
	if c.Self == "" || len(c.Self) > maxHelloText {
		return errors.New("node id is missing")
	}
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.Rand = cmp.Or(c.Rand, rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())))
	c.PeerBacklogs = cmp.Or(c.PeerBacklogs, new(admission.Reports))
	c.Clock = cmp.Or[Clock](c.Clock, noClock{})
	if c.Backlog == nil {
		c.Backlog = func() admission.Backlog { return 0 }
	}
	if c.ClusterID == nil {
		c.ClusterID = func() string { return "" }
	}
	if c.OnlyVersion != 0 {
		c.versions = versionRange{min: c.OnlyVersion, max: c.OnlyVersion}
	}
	if c.versions == (versionRange{}) {
		c.versions = versionRange{min: ProtocolMin, max: uint64(AnnouncedProtocolVersion())}
	}
	setDefault(&c.DialTimeout, time.Second)
	setDefault(&c.BackoffMin, 50*time.Millisecond)
	setDefault(&c.BackoffMax, 500*time.Millisecond)
	setDefault(&c.SendBuffer, 32<<20)
	setDefault(&c.MaxPending, 1<<16)
	setDefault(&c.HelloTimeout, 5*time.Second)
	setDefault(&c.DrainTime, time.Second)
	setDefault(&c.Workers, 32)
	setDefault(&c.Queue, 4096)
	setDefault(&c.CallWorkers, 256)
	c.Memory = cmp.Or(c.Memory, budget.NewStage("replica_memory", 512<<20))
	setDefault(&c.MaxUnidentified, 256)
	if c.MaxPending > 1<<24 {
		return fmt.Errorf("%d pending calls are too many: at most %d", c.MaxPending, 1<<24)
	}
	return nil
}

// Clock exchanges the time with other nodes, in nanoseconds since 1970. 0 means that it is unknown, as in all
// responses of protocol 12. The methods must not block. Package cluster/clock implements it.
type Clock interface {
	Report() uint64
	Observe(reported uint64)
}

type noClock struct{}

func (noClock) Report() uint64 { return 0 }
func (noClock) Observe(uint64) {}
