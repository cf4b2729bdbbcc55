// Package admission implements admission control for writes: when compaction falls behind, it
// delays the writers that send the most bytes. Writes thus enter a store no faster than it compacts
// them. docs/design/admission.md explains the design.
//
//   - [Backlog] measures how far a store's compactions are behind, and gives the rate for each writer.
//   - [Reports] holds the backlogs of other nodes.
//   - [Pacer] holds each [Flow] of writes to its rate.
package admission

import (
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"
)

// ErrBehind is the reason for every refusal of admission control.
var ErrBehind = errors.New("compaction cannot keep up with the writes")

// Backlog is how far the compactions of a store are behind. It is at least the number of tables in level 0;
// storage/backlog.go lists what else raises it. Nodes exchange it, so its scale is part of the peer protocol.
type Backlog int

// The backlogs from which writes are restricted.
const (
	// Paced is the backlog from which each flow has a rate. A lower one would make compactions smaller and
	// more frequent, so that they rewrite more bytes.
	Paced Backlog = 20

	// MergesBuckets is the backlog from which a user's buckets share their flows, except for the smallest
	// writes. Otherwise a writer with thousands of buckets would stay below the rate in each.
	MergesBuckets Backlog = 41

	// StopsLarge is the backlog from which only small writes start, and StopsAll that from which none do.
	// The gap lets light clients continue beside a heavy one. StopsAll plus inFlightMargin must stay well below
	// the number of tables at which goleveldb pauses all writes, without regard to their timeouts.
	StopsLarge Backlog = 46
	StopsAll   Backlog = 58

	// inFlightMargin is how much later a replica refuses writes, which lets it finish those that have started.
	inFlightMargin Backlog = 6
)

const (
	// SmallWrite is the size in bytes of the largest write that continues beyond StopsLarge.
	SmallWrite = 16 << 10

	// KeyOverhead estimates the bytes that writing or deleting a key adds to a store, apart from the value.
	KeyOverhead = 256

	initialRate      = 256 << 20 // bytes per second at Paced
	minRate          = 128 << 10
	tablesPerHalving = 3
)

// Unlimited is the rate of a flow that need not wait.
const Unlimited = math.MaxFloat64

// Rate returns the bytes per second that one flow may write, or Unlimited. The backlog grows until the
// rates of all flows add up to what the store can compact, so the curve need not match the hardware.
func (b Backlog) Rate() float64 {
	if b < Paced {
		return Unlimited
	}
	return max(minRate, initialRate/math.Exp2(float64(b-Paced)/tablesPerHalving))
}

// AllowsStart reports whether a write of so many bytes may start, if its quorum has this backlog.
func (b Backlog) AllowsStart(bytes int) bool {
	if bytes > SmallWrite {
		return b < StopsLarge
	}
	return b < StopsAll
}

// AllowsReplication reports whether a replica with this backlog stores a write that has started elsewhere.
func (b Backlog) AllowsReplication(bytes int) bool { return (b - inFlightMargin).AllowsStart(bytes) }

// reportLifetime is how long a report counts. Pings renew it on an idle connection.
const reportLifetime = 5 * time.Second

// Reports holds the backlogs that other nodes have reported. The zero value is ready to use. It is safe
// for concurrent use, and takes no lock while no node has reached Paced.
type Reports struct {
	latest atomic.Pointer[report] // of at least Paced
	byNode sync.Map               // from node ID to *report
}

type report struct {
	backlog Backlog
	at      time.Time
}

func (r *report) isCurrent() bool { return r != nil && time.Since(r.at) < reportLifetime }

// Record replaces the backlog of a node.
func (r *Reports) Record(nodeID string, backlog Backlog) {
	switch {
	case backlog >= Paced:
		received := &report{backlog: backlog, at: time.Now()}
		r.byNode.Store(nodeID, received)
		r.latest.Store(received)
	case r.AnyPaced():
		r.byNode.Delete(nodeID)
	}
}

// AnyPaced reports whether any node has recently had a backlog of at least Paced.
func (r *Reports) AnyPaced() bool { return r.latest.Load().isCurrent() }

// Of returns the backlog of a node, or 0 if it is unknown or below Paced.
func (r *Reports) Of(nodeID string) Backlog {
	stored, _ := r.byNode.Load(nodeID)
	if received, _ := stored.(*report); received.isCurrent() {
		return received.backlog
	}
	return 0
}
