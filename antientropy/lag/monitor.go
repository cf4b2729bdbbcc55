package lag

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

// heartbeatMethod asks a peer about the lag. The two nodes need not have the same ring version.
var heartbeatMethod = rpc.Method[request, response]{ID: rpc.LagHeartbeat, Timeout: message.Timeout}

// heartbeatInterval is the time between the end of one heartbeat and the start of the next.
const heartbeatInterval = time.Second

// Config configures a Monitor. All fields are required.
type Config struct {
	RPC        *rpc.Mux // New registers its handlers here
	Membership message.Membership

	// CoOwners returns the nodes with which this node runs anti-entropy exchanges.
	CoOwners func(*ring.Layout) []ring.NodeID

	// ExchangeSoon schedules early anti-entropy exchanges with the nodes. It must not block.
	ExchangeSoon func(...ring.NodeID)
}

// Monitor measures replication lag on one node. It is safe for concurrent use.
type Monitor struct {
	config        Config
	self          ring.NodeID
	layoutChanged pacing.Signal

	mu          sync.Mutex
	peers       map[ring.NodeID]*peer // the co-owners
	multiRegion bool                  // the peers get heartbeats
}

// peer is the replication state of one co-owner. Monitor.mu guards all fields.
type peer struct {
	stopHeartbeats context.CancelFunc
	backlog        backlog // this node's writes that the peer may lack
	acks           recentAcks
	behindPeer     lagSample // how far this node lags behind the peer
	peerLag        lagSample // how far the peer lags behind the other primary regions
}

// lagSample is a lag reported in a heartbeat response. The zero value means unknown.
type lagSample struct {
	lag        time.Duration
	receivedAt time.Time
}

// estimatedLag returns the estimated lag now. If the next heartbeat is overdue, the delay is added.
func (s lagSample) estimatedLag() (lag time.Duration, known bool) {
	if s.receivedAt.IsZero() {
		return 0, false
	}
	return s.lag + max(0, time.Since(s.receivedAt)-heartbeatInterval), true
}

// New returns a Monitor. It starts no goroutines.
func New(config Config) *Monitor {
	m := &Monitor{
		config:        config,
		self:          config.Membership.Self(),
		layoutChanged: pacing.NewSignal(),
		peers:         make(map[ring.NodeID]*peer),
	}
	heartbeatMethod.Handle(config.RPC, m.handleHeartbeat)
	return m
}

// LayoutChanged notifies the Monitor that a new layout may be active. It does not block.
func (m *Monitor) LayoutChanged() { m.layoutChanged.Notify() }

// Run sends heartbeats until ctx is canceled, and returns once they have stopped. Call it once.
func (m *Monitor) Run(ctx context.Context) {
	var heartbeats sync.WaitGroup
	defer heartbeats.Wait()

	var current *ring.Layout
	for ctx.Err() == nil {
		if layout := m.config.Membership.Layout(); layout != nil && layout != current {
			m.updatePeers(ctx, layout, &heartbeats)
			current = layout
		}
		m.layoutChanged.Wait(ctx, 10*heartbeatInterval)
	}
}

// updatePeers starts to track new co-owners, and forgets former ones. It starts over when the cluster
// gains its second region or loses it, because heartbeats start or stop.
func (m *Monitor) updatePeers(ctx context.Context, layout *ring.Layout, heartbeats *sync.WaitGroup) {
	coOwners := m.config.CoOwners(layout)
	multiRegion := len(layout.Regions()) > 1

	m.mu.Lock()
	defer m.mu.Unlock()
	for id, p := range m.peers {
		if multiRegion != m.multiRegion || !slices.Contains(coOwners, id) {
			p.stopHeartbeats()
			delete(m.peers, id)
		}
	}
	m.multiRegion = multiRegion
	for _, id := range coOwners {
		if m.peers[id] != nil {
			continue
		}
		ctx, stop := context.WithCancel(ctx)
		p := &peer{stopHeartbeats: stop, backlog: backlog{started: time.Now()}}
		m.peers[id] = p
		if multiRegion {
			heartbeats.Go(func() { m.sendHeartbeats(ctx, id, p) })
		}
	}
}

// sendHeartbeats polls one peer until ctx is canceled. The first heartbeat that succeeds, initially
// and after any failure, triggers an anti-entropy exchange.
func (m *Monitor) sendHeartbeats(ctx context.Context, id ring.NodeID, p *peer) {
	lastContact := time.Now()
	connected := false
	for ctx.Err() == nil {
		sent := time.Now()
		responded := m.heartbeat(ctx, id, p)
		if responded && !connected {
			m.config.ExchangeSoon(id)
		}
		connected = responded

		if responded {
			lastContact = sent
		} else {
			// Count the whole outage as missed writes. The peer may also lack writes that other
			// coordinators stored here, and those coordinators may fail before they can report that.
			m.mu.Lock()
			p.backlog.recordMissedWrite(lastContact)
			p.backlog.recordMissedWrite(sent)
			m.mu.Unlock()
		}
		if err := pacing.Sleep(ctx, heartbeatInterval); err != nil {
			return
		}
	}
}

// heartbeat polls a peer once, and reports whether it responded. The error is dropped: it does not
// affect the lag, and the peer client already logs broken connections.
func (m *Monitor) heartbeat(ctx context.Context, id ring.NodeID, p *peer) bool {
	layout := m.config.Membership.Layout()
	if layout == nil || !m.config.Membership.Alive(id) {
		return false
	}
	sent := time.Now()
	resp, err := heartbeatMethod.Call(ctx, m.config.RPC, id, request{})
	if err != nil {
		return false
	}
	now := time.Now()

	m.mu.Lock()
	defer m.mu.Unlock()
	if resp.backlogKnown {
		p.behindPeer = lagSample{lag: resp.backlogAge + now.Sub(sent), receivedAt: now}
	}
	if resp.lagKnown {
		p.peerLag = lagSample{lag: resp.lag, receivedAt: now}
	}
	return true
}

func (m *Monitor) handleHeartbeat(_ context.Context, from ring.NodeID, _ request) (response, error) {
	layout := m.config.Membership.Layout()

	m.mu.Lock()
	defer m.mu.Unlock()
	var resp response
	if p := m.peers[from]; p != nil && layout != nil && m.multiRegion {
		resp.backlogAge, resp.backlogKnown = p.backlog.oldestWriteAge()
		resp.lag, resp.lagKnown = m.ownLag(layout)
	}
	return resp, nil
}

// TrackWrite records that a locally stored write is being sent to a node in another region. The caller
// must call done exactly once, with nil if the node has acknowledged the write.
func (m *Monitor) TrackWrite(to ring.NodeID) (done func(error)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.peers[to]
	if p == nil {
		return func(error) {} // if it becomes a co-owner, its backlog starts as unknown
	}
	sent := time.Now()
	entry := p.backlog.inFlight.PushBack(sent)
	return func(err error) {
		m.mu.Lock()
		defer m.mu.Unlock()
		p.backlog.inFlight.Remove(entry)
		if err != nil {
			p.backlog.recordMissedWrite(sent)
		}
	}
}

// RecordWrite records the result of a write to a node in any region. err is nil if the node has
// acknowledged it.
func (m *Monitor) RecordWrite(to ring.NodeID, sent time.Time, err error) {
	now := time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.peers[to]
	switch {
	case p == nil:
	case err != nil:
		p.backlog.recordMissedWrite(sent)
	default:
		p.acks.record(now, now.Sub(sent))
	}
}

// NodeLags returns how far each co-owner lags behind the writes of this node: the age of the oldest
// write that it has missed, or else the longest that a write took to reach it within the window, which
// is at most MaxWindow. Nodes that have been sent no write are omitted.
func (m *Monitor) NodeLags(window time.Duration) map[ring.NodeID]time.Duration {
	now := time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	lags := map[ring.NodeID]time.Duration{}
	for id, p := range m.peers {
		if lag := max(p.backlog.oldestMissAge(), p.acks.longestDelay(now, window)); lag > 0 {
			lags[id] = lag
		}
	}
	return lags
}

// RecordExchange records a complete anti-entropy exchange with a node. The node now has everything
// that this node held for it when the exchange began.
func (m *Monitor) RecordExchange(id ring.NodeID, began time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if p := m.peers[id]; p != nil {
		// Without this, a node that catches up quickly would never be seen to lag while it is alive.
		p.acks.recordRepair(time.Now(), p.backlog.oldestMissAge())
		p.backlog.recordExchange(began)
	}
}

// RegionLag returns the replication lag of a region, which is that of its slowest member. The lag is 0
// if no other region accepts writes. known is false if no member's lag has been measured since this
// node started.
func (m *Monitor) RegionLag(layout *ring.Layout, region string) (lag time.Duration, known bool) {
	if len(sourceRegions(layout, region)) == 0 {
		return 0, true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if layout.RegionOf(m.self) == region {
		lag, known = m.ownLag(layout)
	}
	for _, p := range m.peersCountedForLag(layout, region) {
		if reported, ok := p.peerLag.estimatedLag(); ok {
			lag = max(lag, reported)
			known = true
		}
	}
	return lag, known
}

// ownLag returns how far this node lags behind the other primary regions. The caller must hold mu.
func (m *Monitor) ownLag(layout *ring.Layout) (lag time.Duration, known bool) {
	for _, region := range sourceRegions(layout, layout.RegionOf(m.self)) {
		sources := m.peersCountedForLag(layout, region)
		if len(sources) == 0 {
			return 0, false
		}
		for _, p := range sources {
			behind, ok := p.behindPeer.estimatedLag()
			if !ok {
				return 0, false
			}
			lag = max(lag, behind)
		}
	}
	return lag, true
}

// peersCountedForLag returns the co-owners in a region that count towards lag. Dead nodes are
// ignored as long as a majority of the region is alive. The caller must hold mu.
func (m *Monitor) peersCountedForLag(layout *ring.Layout, region string) []*peer {
	includeDead := !m.isMajorityAlive(layout, region)
	var peers []*peer
	for _, id := range layout.FilterByRegion(slices.Collect(maps.Keys(m.peers)), region) {
		if includeDead || m.config.Membership.Alive(id) {
			peers = append(peers, m.peers[id])
		}
	}
	return peers
}

// isMajorityAlive reports whether a majority of the members of a region is alive.
func (m *Monitor) isMajorityAlive(layout *ring.Layout, region string) bool {
	alive, members := layout.CountInRegion(region, func(id ring.NodeID) bool {
		return id == m.self || m.config.Membership.Alive(id)
	})
	return alive > members/2
}

// sourceRegions returns the regions from which a region receives writes: all other primary regions.
func sourceRegions(layout *ring.Layout, region string) []string {
	var sources []string
	for _, other := range layout.Regions() {
		if !other.ReadReplica && other.Name != region {
			sources = append(sources, other.Name)
		}
	}
	return sources
}

// request is a heartbeat. It has no fields.
type request struct{}

func (*request) Wire(*wire.Codec) {}

// response is the response to a heartbeat.
type response struct {
	backlogAge   time.Duration // age of the responder's oldest write that the requester may lack
	lag          time.Duration // the responder's own replication lag
	backlogKnown bool          // backlogAge is valid
	lagKnown     bool          // lag is valid
}

func (r *response) Wire(c *wire.Codec) {
	c.Bools(&r.backlogKnown, &r.lagKnown)
	wire.Int(c, &r.backlogAge, 0, math.MaxInt64/2)
	wire.Int(c, &r.lag, 0, math.MaxInt64/2)
}
