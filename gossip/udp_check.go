package gossip

import (
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

// An echo is a packet with one of these bytes and the sender's id. No stamp or idClaim starts with them.
const (
	echoRequest  = 3
	echoResponse = 4
)

const (
	echoInterval = time.Second

	// blockedAfterEchoes is how many requests in a row must be unanswered. It takes less time to notice
	// that a node is down, and even heavy packet loss rarely drops so many.
	blockedAfterEchoes = 12
)

// udpCheck finds the nodes that respond over TCP, but not over UDP. memberlist's probes do not prove
// that: they are rare in a large cluster, and their acks are too late on a slow link. So a node whose
// acks are overdue gets echo requests, which have no time limit.
type udpCheck struct {
	*agent
	table *nodeTable

	mu    sync.Mutex
	paths map[ring.NodeID]udpPath // of the other nodes that are Alive
}

// udpPath is what is known about round trips over UDP to one node.
type udpPath struct {
	silentSince time.Time // the last response, or when the node came up
	unanswered  int       // echo requests since then
}

// UDPBlocked reports whether a node is Alive, but UDP is blocked to it or from it.
func (m *Membership) UDPBlocked(id ring.NodeID) bool { return m.udp.isBlocked(id) }

func (u *udpCheck) isBlocked(id ring.NodeID) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.paths[id].unanswered > blockedAfterEchoes
}

func (u *udpCheck) echoLoop() {
	for pacing.Sleep(u.ctx, echoInterval) == nil {
		for _, n := range u.beginRound() {
			u.sendEcho(n, echoRequest)
		}
	}
}

// beginRound returns the nodes that need an echo request, and counts it as unanswered.
func (u *udpCheck) beginRound() (overdue []*nodeState) {
	v := u.table.currentView()
	// Each round of probes has a new random order, so two probes of a node may be two rounds apart.
	patience := 2 * time.Duration(v.livePeers+1) * probeInterval

	u.mu.Lock()
	defer u.mu.Unlock()
	paths := make(map[ring.NodeID]udpPath, v.livePeers)
	for id, n := range v.nodes {
		if id == u.config.Self || u.table.withHealth(v, n).Health != Alive {
			continue
		}
		path, known := u.paths[id]
		if !known {
			path.silentSince = time.Now()
		}
		if time.Since(path.silentSince) > patience {
			path.unanswered++
			overdue = append(overdue, n)
		}
		paths[id] = path
	}
	u.paths = paths
	return overdue
}

// recordResponse records a round trip over UDP.
func (u *udpCheck) recordResponse(id ring.NodeID) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if _, known := u.paths[id]; known {
		u.paths[id] = udpPath{silentSince: time.Now()}
	}
}

func encodeEcho(kind byte, sender ring.NodeID) []byte { return append([]byte{kind}, sender...) }

func isEcho(b []byte) bool {
	return len(b) > nodeIDSize && (b[0] == echoRequest || b[0] == echoResponse)
}

// receiveEcho handles a message for which isEcho holds.
func (u *udpCheck) receiveEcho(b []byte) {
	sender := u.table.currentView().nodes[ring.NodeID(b[1:1+nodeIDSize])]
	if sender == nil {
		return
	}
	if b[0] == echoRequest {
		u.sendEcho(sender, echoResponse)
		return
	}
	u.recordResponse(sender.ID)
}

func (u *udpCheck) sendEcho(to *nodeState, kind byte) {
	list := u.list.Load()
	if list == nil {
		return
	}
	address := memberlist.Address{Addr: to.GossipAddr, Name: string(to.ID)}
	if err := list.SendToAddress(address, encodeEcho(kind, u.config.Self)); err != nil {
		u.log.Debug("cannot send a UDP echo to a node", "node", to.Name, "error", err)
	}
}
