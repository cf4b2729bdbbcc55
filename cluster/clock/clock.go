// Package clock provides the cluster time, which nodes use to timestamp writes and expire values,
// so that a wrong wall clock on one member does not cause data loss.
//
// The cluster time advances with the monotonic clock. It is set only when the node has compared the
// wall clocks of the members, so a jump of one clock has no effect. The first rule that applies wins:
//
//  1. If a majority of the members agrees, use its time, which is then confirmed.
//  2. If this node or a peer has a time that was confirmed earlier, continue with that.
//  3. Use the earliest clock, so that nothing expires early.
//
// While a clock that this node knows may be right and is later than the cluster time, Clock.Lag says by how
// much. Requests whose result depends on the difference then fail.
//
// As in Cristian's algorithm, a reading is an interval as long as its round trip. Delays therefore
// make a comparison less precise, but never make correct clocks disagree.
package clock

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

const (
	checkInterval = time.Second
	readTimeout   = 2 * time.Second
	awaitTimeout  = 500 * time.Millisecond

	// longestLag prevents overflows beside a clock that is wrong by centuries.
	longestLag = 200 * 365 * 24 * time.Hour
)

var readMethod = rpc.Method[struct{}, response]{ID: rpc.ReadClock, Timeout: readTimeout}

type response struct {
	Wall      time.Time `json:"wall"`
	Confirmed time.Time `json:"confirmed,omitzero"` // the cluster time, if a majority has ever confirmed it
}

// Cluster is how a Clock reaches the other nodes. All fields are required.
type Cluster struct {
	Self        ring.NodeID
	RPC         *rpc.Mux
	Layout      func() *ring.Layout    // returns nil while no ring is known
	IsReachable func(ring.NodeID) bool // false only if calls to the node are known to fail
}

// Status is the result of the latest comparison of the clocks.
type Status struct {
	// Offset is this node's wall clock minus the cluster time. It is 0 while the two agree.
	Offset time.Duration
	// Outlier means that this node's wall clock is far from that of a majority of the members.
	Outlier bool
	// NoMajority means that the clocks that respond disagree, and that no majority of the members
	// agrees. It excludes Outlier.
	NoMajority bool

	// SetBack is how far the cluster time is before a time that it has already reached, or 0.
	SetBack time.Duration
}

// Clock is the cluster time on one node. It is safe for concurrent use once Attach has returned.
type Clock struct {
	wall    func() time.Time
	origin  time.Time // on the monotonic clock
	cluster Cluster

	mu      sync.Mutex // guards reached and jumpAge, and serializes changes of state
	state   atomic.Pointer[state]
	reached time.Time     // a confirmed time that has passed, or zero; see setback.go
	jumpAge time.Duration // how long reached has been catching up

	// See pause.go.
	seemsBehind      atomic.Bool
	ignorePeersUntil atomic.Int64 // a duration since origin

	firstConfirmed chan struct{} // closed by markConfirmed
	markConfirmed  func()
}

// New returns a Clock that starts at the time of this machine's wall clock.
func New(wall func() time.Time) *Clock {
	c := &Clock{wall: wall, origin: time.Now(), firstConfirmed: make(chan struct{})}
	c.markConfirmed = sync.OnceFunc(func() { close(c.firstConfirmed) })
	c.state.Store(&state{base: c.readOwn().earliest})
	return c
}

// Attach registers the handler. It must precede Run and Await, but not the other methods.
func (c *Clock) Attach(cluster Cluster) {
	c.cluster = cluster
	readMethod.Handle(cluster.RPC, c.handleRead)
}

// Now returns the cluster time. Like a wall clock, it may step in either direction.
func (c *Clock) Now() time.Time { return c.state.Load().base.Add(time.Since(c.origin)) }

// Status returns the result of the latest comparison. It never blocks.
func (c *Clock) Status() Status { return c.state.Load().Status }

// Lag returns how far Now may be behind, which is 0 while the known clocks agree. It never blocks.
func (c *Clock) Lag() time.Duration {
	s := c.state.Load()
	if s.SetBack-tolerance > s.maxLag { // all known clocks have been set back
		return min(s.SetBack, longestLag) + unknownDowntime
	}
	return min(s.maxLag, longestLag)
}

// IsCompared is false while Now rests on this node's clock alone, although the ring may have other
// members. Background work must not delete expired data until it is true, which it then remains.
func (c *Clock) IsCompared() bool { return c.state.Load().compared }

// ConfirmedOrOwn returns the cluster time if a majority has confirmed it, and otherwise this machine's.
// It is for the age of signatures, which the wrong clock of another node must not affect.
func (c *Clock) ConfirmedOrOwn() time.Time {
	if c.state.Load().confirmed {
		return c.Now()
	}
	return c.wall()
}

// Earliest returns a time that has certainly passed, for actions that destroy expired data: the earliest of
// the cluster time and the wall clocks of all members that respond. It fails unless a majority has once
// confirmed the cluster time and another member responds, so no single clock decides. It takes up to readTimeout.
func (c *Clock) Earliest(ctx context.Context) (time.Time, error) {
	if !c.state.Load().confirmed {
		return time.Time{}, errors.New("no majority of the members has confirmed the time: start more members, and check their clocks")
	}
	elapsed := time.Since(c.origin)
	peers := c.reachablePeers(c.cluster.Layout())
	results := make(chan *peerReading, len(peers))
	for _, id := range peers {
		go func() { results <- c.readPeer(ctx, id) }()
	}
	var bases []time.Time
	for range peers {
		if peer := <-results; peer != nil {
			bases = append(bases, peer.wall.earliest)
		}
	}
	if len(bases) == 0 {
		return time.Time{}, errors.New("no other member responds to confirm the time: check the connections to the other nodes")
	}
	bases = append(bases, c.readOwn().earliest, c.state.Load().base)
	return slices.MinFunc(bases, time.Time.Compare).Add(elapsed), nil
}

// Await compares the clocks if it has never done so, or if the machine may have been suspended since: the
// wall clock has jumped, or a peer has reported a later time. It reports whether the comparison is current.
func (c *Clock) Await(ctx context.Context) bool {
	if c.isCurrent() && !c.seemsBehind.Load() {
		return true
	}
	c.Compare(ctx)
	return c.isCurrent()
}

// Compare compares the clocks for a request. It gives up after awaitTimeout, or a quarter of the time that
// ctx has left, because a node that is cut off must still serve what it can.
func (c *Clock) Compare(ctx context.Context) {
	timeout := awaitTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/4)
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	c.compare(ctx)
}

// isCurrent reports whether the wall clock has been compared since its last jump.
func (c *Clock) isCurrent() bool {
	s := c.state.Load()
	return s.compared && c.readOwn().offsetFrom(s.ownWall).Abs() <= tolerance
}

// Run keeps the cluster time current until ctx ends. While all is well, it calls one peer per second.
func (c *Clock) Run(ctx context.Context) {
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	for turn := 0; ctx.Err() == nil; turn++ {
		if c.needsComparison(ctx, turn) {
			c.compare(ctx)
		}
		select {
		case <-ctx.Done():
		case <-ticker.C:
		}
	}
}

// needsComparison reports whether this node's wall clock, or that of the peer whose turn it is, casts
// doubt on the cluster time.
func (c *Clock) needsComparison(ctx context.Context, turn int) bool {
	s := c.state.Load()
	own := c.readOwn()
	isInDoubt := !s.confirmed || s.Status != (Status{}) || s.maxLag > 0 || c.seemsBehind.Load()
	if isInDoubt || own.offsetFrom(s.base).Abs() > time.Millisecond {
		return true
	}
	peers := c.reachablePeers(c.cluster.Layout())
	if len(peers) == 0 {
		return false
	}
	peer := c.readPeer(ctx, peers[turn%len(peers)])
	return peer != nil && !peer.wall.agreesWith(own)
}

// compare reads the clocks of all members until a majority agrees, and sets the cluster time.
func (c *Clock) compare(ctx context.Context) {
	layout := c.cluster.Layout()
	if layout == nil {
		return
	}
	seemedBehind := c.seemsBehind.Load()
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	peers := c.reachablePeers(layout)
	results := make(chan *peerReading, len(peers))
	for _, id := range peers {
		calls.Go(func() { results <- c.readPeer(ctx, id) })
	}
	votes := comparison{own: c.readOwn(), isMember: layout.IsMember(c.cluster.Self), members: len(layout.Members())}
	for range peers {
		if peer := <-results; peer != nil {
			votes.peers = append(votes.peers, *peer)
		}
		if _, found := votes.majority(); found {
			break
		}
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	next := votes.nextState(*c.state.Load())
	if _, found := votes.majority(); found || len(votes.peers) > 0 {
		next.ownWall = votes.own.earliest
	}
	c.publishComparison(next, seemedBehind)
}

func (c *Clock) reachablePeers(layout *ring.Layout) (peers []ring.NodeID) {
	if layout == nil {
		return nil
	}
	for _, member := range layout.Members() {
		if member.ID != c.cluster.Self && c.cluster.IsReachable(member.ID) {
			peers = append(peers, member.ID)
		}
	}
	return peers
}

func (c *Clock) readOwn() reading {
	began := time.Since(c.origin)
	wall := c.wall()
	return newReading(wall, began, time.Since(c.origin))
}

// readPeer returns nil if the peer does not respond in time. The peer client logs the cause.
func (c *Clock) readPeer(ctx context.Context, id ring.NodeID) *peerReading {
	began := time.Since(c.origin)
	resp, err := readMethod.Call(ctx, c.cluster.RPC, id, struct{}{})
	ended := time.Since(c.origin)
	if err != nil || ended-began > readTimeout { // after a pause, the reading would agree with any clock
		return nil
	}
	peer := &peerReading{wall: newReading(resp.Wall, began, ended)}
	if !resp.Confirmed.IsZero() {
		peer.confirmed = new(newReading(resp.Confirmed, began, ended))
	}
	return peer
}

func (c *Clock) handleRead(context.Context, ring.NodeID, struct{}) (response, error) {
	resp := response{Wall: c.wall().UTC()}
	if c.state.Load().confirmed {
		resp.Confirmed = c.Now().UTC()
	}
	return resp, nil
}
