package gossip

import (
	"encoding/binary"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/rondodb/rondo/ring"
)

// Every node relays every change of every other node's metadata, so announcing a revision there costs
// each node traffic and CPU time in proportion to the size of the cluster. Settings change too often
// for that. A node therefore tells only its direct contacts which layout it has, in a stamp that they
// do not relay. It sends the stamp:
//
//   - in a few gossip messages after it has adopted a layout. Their receivers fetch the layout and do
//     the same, so it reaches all nodes in a logarithmic number of rounds.
//   - in each probe ack and each full state sync, for nodes that were down or have lost those messages.
//   - on request; see AllMembersHaveLayout.

// layoutStamp says which layout a process has. It is encoded with big-endian integers:
//
//	kind 1 byte · node id 32 · process 8 · epoch 8 · revision 8 · layout hash 8
type layoutStamp struct {
	node     ring.NodeID
	process  uint64 // see nodeMeta.Process
	position layoutPosition
	hash     uint64
}

// The kinds of stamps. An idClaim starts with neither byte.
const (
	stampNotice = 1
	stampQuery  = 2 // asks for the receiver's stamp in return
)

const (
	nodeIDSize = 32
	stampSize  = 1 + nodeIDSize + 4*8

	// stampQueryInterval is the shortest time between two rounds of queries.
	stampQueryInterval = time.Second
)

func (s *layoutStamp) encode(kind byte) []byte {
	b := append(make([]byte, 0, stampSize), kind)
	b = append(b, s.node...)
	for _, v := range []uint64{s.process, s.position.epoch, s.position.revision, s.hash} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	return b
}

// isStamp reports whether a message is an encoded stamp.
func isStamp(b []byte) bool {
	return len(b) >= stampSize && (b[0] == stampNotice || b[0] == stampQuery)
}

// decodeStamp decodes a message for which isStamp holds. It does not retain b.
func decodeStamp(b []byte) *layoutStamp {
	s := &layoutStamp{node: ring.NodeID(b[1 : 1+nodeIDSize])}
	for i, v := range []*uint64{&s.process, &s.position.epoch, &s.position.revision, &s.hash} {
		*v = binary.BigEndian.Uint64(b[1+nodeIDSize+8*i:])
	}
	return s
}

// stampExchange sends this node's stamp, and passes those of other nodes to the table.
type stampExchange struct {
	*agent
	table    *nodeTable
	toGossip atomic.Int64 // gossip messages that are still to carry this node's stamp

	mu        sync.Mutex // guards queriedAt
	queriedAt time.Time  // start of the last round of queries
}

// ownStamp returns this node's encoded stamp, or nil if it has no ring.
func (s *stampExchange) ownStamp(kind byte) []byte {
	l := s.layout()
	if l == nil {
		return nil
	}
	stamp := layoutStamp{node: s.config.Self, process: s.processID, position: positionOf(l), hash: l.Hash()}
	return stamp.encode(kind)
}

// startGossipingStamp schedules this node's stamp for about as many gossip messages as memberlist
// uses for its own announcements.
func (s *stampExchange) startGossipingStamp() {
	livePeers := s.table.currentView().livePeers
	s.toGossip.Store(int64(3 + bits.Len(uint(livePeers))))
}

// nextGossipStamp returns the stamp for a gossip message with room bytes left, or nil if none is due.
func (s *stampExchange) nextGossipStamp(room int) []byte {
	if room < stampSize || s.toGossip.Load() <= 0 {
		return nil
	}
	s.toGossip.Add(-1)
	return s.ownStamp(stampNotice)
}

// receiveStamp records another node's stamp, and responds if it is a query. It ignores any other
// message. It does not rebuild the view.
func (s *stampExchange) receiveStamp(b []byte) {
	if !isStamp(b) {
		return
	}
	stamp := decodeStamp(b)
	s.table.recordStamp(stamp)
	if sender := s.table.currentView().nodes[stamp.node]; sender != nil && b[0] == stampQuery {
		s.sendStamp(sender, stampNotice)
	}
}

// recordStamp keeps a stamp unless it is outdated, and has a newer layout fetched.
func (t *nodeTable) recordStamp(stamp *layoutStamp) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.entries[stamp.node]
	if t.closed || e == nil || e.stamp == nil || !e.isCurrent(stamp) {
		return
	}
	if previous := e.currentStamp(); previous != nil && stamp.position.before(previous.position) {
		return // packets may be reordered
	}

	e.stamp.Store(stamp)
	t.detectSplitBrain(stamp.node, e)
	if l := t.layout(); l == nil || positionOf(l).before(stamp.position) {
		t.wakeLayout.Notify()
	}
}

// sendStamp sends this node's stamp to one node. It may be lost.
func (s *stampExchange) sendStamp(to *nodeState, kind byte) {
	list := s.list.Load()
	stamp := s.ownStamp(kind)
	if list == nil || stamp == nil {
		return
	}
	if err := list.SendToAddress(memberlist.Address{Addr: to.GossipAddr, Name: string(to.ID)}, stamp); err != nil {
		s.log.Debug("cannot send the layout revision to a node", "node", to.Name, "error", err)
	}
}

// isCurrent reports whether a stamp is from the process that the metadata describes, and at least as
// new. Only metadata can announce a ring or an epoch, so stamps have no part in deciding which nodes
// are foreign or excluded.
func (e *entry) isCurrent(stamp *layoutStamp) bool {
	sameOrigin := stamp.process == e.meta.Process && stamp.position.epoch == e.meta.Epoch
	return sameOrigin && !e.meta.hasNoRing() && !stamp.position.before(e.meta.position())
}

// currentStamp returns the node's last stamp, or nil if there is none or its metadata is newer.
func (e *entry) currentStamp() *layoutStamp {
	if e.stamp == nil {
		return nil
	}
	if stamp := e.stamp.Load(); stamp != nil && e.isCurrent(stamp) {
		return stamp
	}
	return nil
}

// newestLayout returns the newest layout that the node is known to have had.
func (e *entry) newestLayout() (position layoutPosition, hash uint64) {
	if stamp := e.currentStamp(); stamp != nil {
		return stamp.position, stamp.hash
	}
	return e.meta.position(), e.meta.LayoutHash
}

// newestPosition is newestLayout without the hash.
func (e *entry) newestPosition() layoutPosition {
	position, _ := e.newestLayout()
	return position
}

// AllMembersHaveLayout reports whether every other member has told this process that l is its current
// layout, and has announced no newer one since. If not, it asks the live members in question, so that
// a later call can succeed. It does not wait for them.
func (m *Membership) AllMembersHaveLayout(l *ring.Layout) bool {
	return m.stamps.confirmLayout(l)
}

func (s *stampExchange) confirmLayout(l *ring.Layout) bool {
	v := s.table.currentView()
	var unconfirmed []*nodeState
	for _, member := range l.Members() {
		n := v.nodes[member.ID]
		if n == nil {
			return false
		}
		// Metadata is no evidence: it may predate any number of changes of the settings.
		stamp := n.currentStamp()
		if member.ID != s.config.Self && (stamp == nil || stamp.hash != l.Hash()) {
			unconfirmed = append(unconfirmed, n)
		}
	}
	if len(unconfirmed) == 0 {
		return true
	}

	queriesDue := s.startStampQueries()
	if queriesDue {
		for _, n := range unconfirmed {
			if n.up {
				s.sendStamp(n, stampQuery)
			}
		}
	}
	return false
}

// startStampQueries reports whether a round of queries is due, and if so records its start.
func (s *stampExchange) startStampQueries() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.table.isClosed() || time.Since(s.queriedAt) < stampQueryInterval {
		return false
	}
	s.queriedAt = time.Now()
	return true
}
