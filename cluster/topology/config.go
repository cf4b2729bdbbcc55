package topology

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// Membership is this node's view of the cluster. It is safe for concurrent use. Only AdoptLayout
// blocks.
type Membership interface {
	Self() ring.NodeID
	Layout() *ring.Layout // nil until one is known
	Nodes() []Node        // all members and all other live nodes, sorted by id
	WasInRing() bool      // this node may hold data from an earlier membership

	FencedBy() ring.Epoch          // the newest epoch that excludes this node, or 0
	IsFencedFrom(ring.NodeID) bool // this node is fenced, and the other one is in a later epoch

	// AdoptLayout writes a chosen layout to disk and makes it the current one. It returns false if the
	// layout is not newer than the current one. reason is for the log.
	AdoptLayout(l *ring.Layout, reason string) (bool, error)
}

// Meta keeps small records durably. It is safe for concurrent use.
type Meta interface {
	GetMeta(name string) ([]byte, error)
	PutMeta(name string, value []byte) error
}

// Data moves this node's data during a ring change. It is safe for concurrent use.
type Data interface {
	// Synced and Retired return this node's Progress.Synced and Progress.Retired.
	Synced() uint64
	Retired() uint64

	// TransferStatus returns the state of this node's data transfer.
	TransferStatus() TransferStatus
	// EstimateGroupSizes estimates the size of the replica groups on this node without reading all
	// data.
	EstimateGroupSizes(ctx context.Context) ([]GroupSize, error)
	// BucketSizes returns what this node holds of each bucket that has keys or a history.
	BucketSizes() (map[string]LocalBucketSize, error)
	// RecoveringGroups lists the replica groups in which this node is recovering: it has lost data
	// and has not synced since, so its "not found" does not count in read quorums.
	RecoveringGroups() []ring.ReplicaGroup
	// SetTransferLimit limits how many bytes per second this node receives for a ring change. With 0,
	// the transfer is throttled only by the latency of client requests.
	SetTransferLimit(bytesPerSecond int64)
	// FreeSpace returns how many more bytes this node can store, or 0 if that is unknown.
	FreeSpace() int64
	// DiskSize returns the size of this node's volume in bytes, or 0 if that is unknown.
	DiskSize() int64
	// StopRisks describes, in sentences, what would be lost or could not be repaired if the given
	// node, which may be this one, stopped now. It returns nil if there is no risk.
	StopRisks(node ring.NodeID) []string
}

// Requests serves this node's client requests and replica messages. It is safe for concurrent use.
type Requests interface {
	// RaiseRingFloor rejects operations that began under an earlier version of the ring. It returns
	// once no write of that kind is in progress on this node.
	RaiseRingFloor(ctx context.Context, version uint64) error
	// HasEverStoredBucket reports whether this node has ever held a key of the bucket. It first
	// waits for the writes in progress.
	HasEverStoredBucket(ctx context.Context, bucket string) (bool, error)
}

// Buckets is this node's view of the bucket settings. *bucket.Registry implements it.
type Buckets interface {
	// Resolve returns the ID of a bucket's current generation, and its settings.
	Resolve(name string) (id string, settings request.Bucket)
	// All returns the settings of every bucket that has its own, by name.
	All() map[string]request.Bucket
	// ReplicaCounts returns the highest replica count of any bucket under a current or former layout,
	// and every replica count with which keys may have been written.
	ReplicaCounts(l *ring.Layout) (highest int, used []int)
	// HasLinearizable reports whether there are linearizable buckets. Their Paxos promises belong to a
	// version of the ring: see Manager.PromisesFrom.
	HasLinearizable() bool
	// UsesTransactions reports whether a transaction may ever have written keys.
	UsesTransactions() bool
}

// Config configures a Manager.
type Config struct {
	Membership Membership
	RPC        *rpc.Mux // New registers its handlers here
	Meta       Meta
	Data       Data
	Requests   Requests
	Buckets    Buckets
	Logger     *slog.Logger // nil discards the logs
	Rand       *rand.Rand   // owned by the Manager; nil seeds one at random

	// OutOfService reports whether this node is fenced, is in a superseded ring or needs an upgrade; nil means never.
	OutOfService func() bool

	// HasRingConflict reports whether another ring has the same cluster name; nil means never.
	HasRingConflict func() bool

	// Impairments lists those of this node, and those that it observes in others; nil means none. It may take
	// up to impairmentsTimeout to bring them up to date.
	Impairments func(context.Context) []api.Impairment

	// AwaitEpochCheck waits briefly while this node asks others whether it is fenced, and reports whether
	// it has finished; nil means that it never asks.
	AwaitEpochCheck func(context.Context) bool

	// DataLoss is the id of the event in which the store lost data or was rolled back, as detected at
	// this start, or "". This node's acceptor may then have lost promises.
	DataLoss string

	// AcceptLoss is the id of such an event if the operator has declared that the dead members will
	// never return. This node then votes again without waiting for them.
	AcceptLoss string

	// AutoReplace is how long a member must be dead before a new node with the same name replaces it.
	// 0 means 60 s; a negative value disables automatic replacement.
	AutoReplace time.Duration

	// AutoRemove is how long a member must be dead before it is removed. The longest period of any
	// live member applies. 0 means one hour; a negative value disables automatic removal in the
	// whole cluster while this node is a live member.
	AutoRemove time.Duration
}

// validate checks the configuration and sets defaults.
func (c *Config) validate() error {
	if c.RPC == nil || slices.Contains([]any{c.Membership, c.Meta, c.Data, c.Requests, c.Buckets}, nil) {
		return errors.New("the Membership, RPC, Meta, Data, Requests and Buckets fields are required")
	}
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	c.Rand = cmp.Or(c.Rand, rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())))
	if c.OutOfService == nil {
		c.OutOfService = func() bool { return false }
	}
	if c.Impairments == nil {
		c.Impairments = func(context.Context) []api.Impairment { return nil }
	}
	if c.AwaitEpochCheck == nil {
		c.AwaitEpochCheck = func(context.Context) bool { return true }
	}
	c.AutoReplace = cmp.Or(c.AutoReplace, defaultAutoReplace)
	c.AutoRemove = cmp.Or(c.AutoRemove, defaultAutoRemove)
	return nil
}

// Code classifies an Error.
type Code string

// The codes.
const (
	Invalid     Code = "invalid"     // invalid request: HTTP 400
	NotFound    Code = "not_found"   // no such node: 404
	Conflict    Code = "conflict"    // valid, but not possible in the current state: 409
	Unavailable Code = "unavailable" // no majority of the voters; certainly not applied: 503
	Unknown     Code = "unknown"     // no majority responded in time; may still be applied: 503
)

// Error is returned for failed operator requests.
type Error struct {
	Code   Code
	Detail string        // human-readable; says what to do next
	Plan   *api.RingPlan // what would have happened, if known
	Err    error         // the underlying cause, if any
}

func (e *Error) Error() string {
	if e.Err != nil {
		return e.Detail + ": " + e.Err.Error()
	}
	return e.Detail
}

func (e *Error) Unwrap() error { return e.Err }

func newError(code Code, format string, args ...any) *Error {
	return &Error{Code: code, Detail: fmt.Sprintf(format, args...)}
}

// withCause sets the underlying cause, and returns e.
func (e *Error) withCause(err error) *Error {
	e.Err = err
	return e
}

const defaultAutoReplace = 60 * time.Second

// Progress is how far a node has come with ring changes, as versions of the ring. The versions
// never decrease while a process runs. The JSON names are part of the peer protocol.
type Progress struct {
	// Acked is the newest Joint version for which the node rejects all operations from earlier
	// versions, and has none of them in progress.
	Acked uint64 `json:"Acked"`

	// Synced is the newest Transferring or Joint version for which the node has all data that it
	// gains. A leaving node has also handed off everything that may exist only there.
	Synced uint64 `json:"Synced"`

	// Reached is the newest Transferring or Joint version for which this node has reached the replica
	// port of every node that gains data.
	Reached uint64 `json:"Reached"`

	// Retired is the newest Stable version for which the node has finished its cleanup: it holds only
	// data that it owns.
	Retired uint64 `json:"Retired"`
}

// Node describes a node of the cluster.
type Node struct {
	ID           ring.NodeID
	Name         string
	Region       string
	Zone         string
	Weight       int
	Alive        bool          // according to gossip
	DeadFor      time.Duration // 0 if it is alive, or dead since an unknown time
	Unreachable  bool          // alive, but this node cannot connect to it, so it counts in no quorum
	Incompatible bool          // Unreachable, because the two have no protocol version in common
	Unresponsive bool          // alive, but misses progress polls, even if connected; set by snapshotView
	Draining     bool          // shutting down
	DiskFailed   bool          // it has left because of its disk
	WantsToJoin  bool          // asks to become a member automatically
	Ring         uint64        // the ring version that it announces
	Progress     Progress
}

// TransferStatus is the state of a node's data transfer for a ring change. The JSON names are part
// of the peer protocol.
type TransferStatus struct {
	Ring      uint64  `json:"Ring"`      // the version that the other fields refer to
	Groups    int     `json:"Groups"`    // number of replica groups that the node gains
	Left      int     `json:"Left"`      // of these, not yet complete
	Bytes     int64   `json:"Bytes"`     // received for these groups since the change began, by this process
	Rate      float64 `json:"Rate"`      // bytes per second, over the last half minute
	Leftovers int     `json:"Leftovers"` // replica groups that it holds but no longer owns
	Kept      int64   `json:"Kept"`      // objects that it holds for other nodes and that may exist nowhere else
	Error     string  `json:"Error"`     // the last error of the transfer, if any

	// Resumed estimates the bytes of these groups that the node already had when its process started.
	Resumed int64 `json:"Resumed,omitempty"`
}

// GroupSize is the estimated size of a replica group on this node.
type GroupSize struct {
	ReplicaGroup ring.ReplicaGroup
	Objects      int64
	Bytes        int64 // keys and stored objects
}
