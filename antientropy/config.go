package antientropy

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/rondodb/rondo/antientropy/handoff"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// Buckets is this node's view of the bucket settings. *bucket.Registry implements it.
type Buckets interface {
	handoff.Buckets

	// ReplicaCounts returns the highest replica count of any bucket, and every replica count with which
	// keys may have been written. A nil layout means the current one.
	ReplicaCounts(layout *ring.Layout) (highest int, used []int)
}

// Config configures a Repairer. OnRollback, Absences, SendMemory, the intervals and the No… switches
// are optional. All other fields are required.
type Config struct {
	Store      Store
	RPC        *rpc.Mux // New registers its handlers here
	Membership message.Membership
	Buckets    Buckets
	Logger     *slog.Logger

	// AgreedReplicaCounts returns every replica count with which a key may ever have been written, as
	// agreed by all members, or nil if that is unknown.
	AgreedReplicaCounts func() []int

	// AllAcked reports whether every member that is not lost has acknowledged a joint ring version.
	// After that, no request that began under an earlier version is still running.
	AllAcked func(version uint64) bool

	// SaveUnmerged durably saves versions that the owners have declined after a node's removal, and
	// that may exist nowhere else. It may be called repeatedly and concurrently for the same versions.
	// The local copy is deleted only after it has returned nil.
	SaveUnmerged func(ctx context.Context, key ring.Key, object vclock.Object) error

	// OnRollback is called when an exchange reveals that this node's disk was rolled back. It should
	// record that and make the node reopen its store as a restored backup, because the store's dots
	// and Paxos promises can no longer be trusted either. If it is nil, the node keeps running.
	OnRollback func(reason string) error

	// Absences returns how often this node has returned from a pause or from being cut off from all
	// others, and whether it is cut off now. It is called for every read. If it is nil, the node always
	// counts as caught up.
	Absences func() (ended uint64, ongoing bool)

	NodeName func(ring.NodeID) string // display name for logs and errors
	Rand     *rand.Rand               // owned by the Repairer after New
	Now      func() time.Time         // cluster time, for hybrid timestamps
	Throttle pacing.Throttle          // makes all background work yield to client requests

	SendMemory int64 // bytes for the large objects that are being sent; default 128 MiB

	Interval      time.Duration // between exchanges with the same peer; default 10 s
	ScrubInterval time.Duration // period in which all data is scrubbed once; default 24 h
	GCInterval    time.Duration // between garbage collection rounds of a partition; default 30 s

	NoExchange bool // disable scheduled exchanges between owners; Repair still works
	NoHints    bool // store hints, but do not deliver them
	NoGC       bool // keep tombstones forever
	NoScrub    bool // scrub only partitions in which an exchange found a damaged leaf
}

func (c *Config) setDefaults() {
	c.SendMemory = cmp.Or(c.SendMemory, 128<<20)
	c.Interval = cmp.Or(c.Interval, 10*time.Second)
	c.ScrubInterval = cmp.Or(c.ScrubInterval, 24*time.Hour)
	c.GCInterval = cmp.Or(c.GCInterval, 30*time.Second)
}
