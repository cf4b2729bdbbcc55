package health

import (
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/ring"
)

// Outcomes of a request to a node, for Node.EndRequest.
const (
	OK          = "ok"          // the request succeeded
	Failed      = "error"       // the node responded with an error
	Overloaded  = "overloaded"  // a queue on the node, or on the way to it, was full
	Timeout     = "timeout"     // no response arrived in time
	Unreachable = "unreachable" // there is no connection to the node
	DiskFull    = "full"        // the node's disk is full
	Stale       = "stale"       // the two nodes have different ring versions
)

// Errors with which Node.BeginRequest rejects a request.
var (
	ErrCircuitOpen     = errors.New("not responding; will be retried within seconds")
	ErrTooManyInFlight = errors.New("too many requests in flight")
)

// Request classes that get special treatment. All other classes are treated alike.
const (
	classRead  = "read"
	classWrite = "write"
)

const (
	// maxInFlight limits the requests in flight to one node, so that background writes to a stalled
	// node cannot pile up without bound.
	maxInFlight = 4096

	// DiskFullPeriod is how long a node is assumed to reject writes after it has reported a full disk.
	DiskFullPeriod = time.Second
)

// Table holds the health of every node that was ever looked up. The zero value is ready to use. It is
// safe for concurrent use, and looking up a known node takes no lock.
type Table struct {
	nodes atomic.Pointer[map[ring.NodeID]*Node] // copy-on-write
	mu    sync.Mutex                            // serializes updates of nodes
}

// Of returns the health of a node, creating it on first use.
func (t *Table) Of(id ring.NodeID) *Node {
	if current := t.nodes.Load(); current != nil {
		if node := (*current)[id]; node != nil {
			return node
		}
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	updated := map[ring.NodeID]*Node{}
	if current := t.nodes.Load(); current != nil {
		maps.Copy(updated, *current)
	}
	if updated[id] == nil {
		updated[id] = &Node{}
		t.nodes.Store(&updated)
	}
	return updated[id]
}

// Node is the observed health of one node. It is safe for concurrent use.
type Node struct {
	inFlight   atomic.Int32 // requests between BeginRequest and EndRequest
	diskFullAt atomic.Int64 // when the node last reported a full disk, in Unix nanoseconds; 0 if never

	mu      sync.Mutex // guards the fields below
	breaker breaker
	latency latencyTracker
	burst   burst
}

// BeginRequest records the start of a request, or returns an error if none should be sent now.
// After a nil result, the caller must call EndRequest, and pass this now as sent.
func (n *Node) BeginRequest(now time.Time) error {
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.inFlight.Load() >= maxInFlight {
		return ErrTooManyInFlight
	}
	if !n.breaker.allowsRequest(now) {
		return ErrCircuitOpen
	}
	n.breaker.beginRequest(now)
	n.burst.add(now)
	n.inFlight.Add(1)
	return nil
}

// EndRequest records the outcome of a request. class is the kind of request, such as "read" or
// "write". It reports whether this outcome has opened the node's circuit breaker.
func (n *Node) EndRequest(now, sent time.Time, class, outcome string) (breakerOpened bool) {
	n.inFlight.Add(-1)
	n.mu.Lock()
	defer n.mu.Unlock()

	switch outcome {
	case OK:
		n.latency.observe(now, class, now.Sub(sent))
	case Failed:
		if class != classWrite { // rejecting one object says nothing about other writes
			n.latency.observeSlow(now, class, refusalPenalty)
		}
	case DiskFull:
		n.diskFullAt.Store(now.UnixNano())
	case Overloaded:
		n.latency.observeSlow(now, class, refusalPenalty)
		n.breaker.recordInconclusive(now)
		return false
	case Timeout, Unreachable:
		n.latency.observeSlow(now, class, now.Sub(sent))
		// Clients choose the timeout, and an impatient one must not open the breaker for all others.
		if outcome == Timeout && !n.breaker.isOpen() && now.Sub(sent) < n.latency.overdueAfter(class) {
			return false
		}
		return n.breaker.recordFailure(now, sent)
	}
	n.breaker.recordResponse(now)
	return false
}

// CancelRequest replaces EndRequest if the client has given up, which says nothing about the node.
func (n *Node) CancelRequest(now time.Time) {
	n.inFlight.Add(-1)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.breaker.recordInconclusive(now)
}

// RecordConnected records that the node has opened a connection to this one, which closes its
// circuit breaker.
func (n *Node) RecordConnected(now time.Time) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.breaker.recordResponse(now)
}

// RecordSlow records that a request is still unanswered after the given time.
func (n *Node) RecordSlow(now time.Time, class string, elapsed time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.latency.observeSlow(now, class, elapsed)
}

// RecordRefusal records an unusable response. It is penalized like a response that took a second.
func (n *Node) RecordRefusal(now time.Time, class string) { n.RecordSlow(now, class, refusalPenalty) }

// IsDiskFull reports whether the node has recently reported a full disk.
func (n *Node) IsDiskFull(now time.Time) bool {
	reportedAt := n.diskFullAt.Load()
	age := time.Duration(now.UnixNano() - reportedAt)
	return reportedAt != 0 && age >= 0 && age < DiskFullPeriod
}

// AllowsRequest reports whether the node's circuit breaker allows a request now.
func (n *Node) AllowsRequest(now time.Time) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.breaker.allowsRequest(now)
}

// Cost returns a score for choosing among replicas, where lower is better: the expected latency of a
// request in nanoseconds, times one plus the requests in flight. For a read, those of the current
// burst do not count.
func (n *Node) Cost(now time.Time, class string) float64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	inFlight := int(n.inFlight.Load())
	cost := n.latency.cost(now, class, inFlight)
	if class == classRead {
		ahead := max(0, inFlight-n.burst.joinableSize(now))
		cost = cost / float64(1+inFlight) * float64(1+ahead)
	}
	return cost
}

// WriteLatency returns the moving average of the latency of all requests except reads, or 0 if there has
// been none. Unlike Cost, it does not decay.
func (n *Node) WriteLatency() time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return time.Duration(n.latency.others.mean)
}

// IsBusy reports whether at least half of the requests that BeginRequest admits are in flight.
func (n *Node) IsBusy() bool { return n.inFlight.Load() >= maxInFlight/2 }

// LocalReadCost is Cost for a read from the local store. Most reads are served from memory, so it
// is 0, and the local replica is preferred, unless local reads are much slower than a healthy disk.
func (n *Node) LocalReadCost(now time.Time) float64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	expected := n.latency.expectedLatency(now, classRead, n.inFlight.Load() > 0)
	return max(0, expected-float64(maxNormalDiskLatency))
}

// HedgeDelay returns the 95th percentile of the node's recent read latency, plus a small margin. A read
// that takes longer is a candidate for hedging.
func (n *Node) HedgeDelay() time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.latency.p95WithMargin()
}
