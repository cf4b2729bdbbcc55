package peer

import (
	"cmp"
	"slices"

	"github.com/rondodb/rondo/ring"
)

// PeerStats holds the client's statistics for one peer. Counters never decrease.
type PeerStats struct {
	Peer      ring.NodeID
	Addr      string // "" while there is no connection
	Connected bool   // the ordinary connection is established
	InFlight  int    // calls, except for long polls
	Waiting   int    // bytes in the send buffers

	BytesIn      uint64
	BytesOut     uint64
	FramesIn     uint64
	FramesOut    uint64
	StrayReplies uint64 // responses that arrived after their call had ended
	Connects     uint64 // connections established, including large ones
}

// Stats returns the statistics of every peer that was called, sorted by id.
func (c *Client) Stats() []PeerStats {
	var all []PeerStats
	for _, l := range *c.links.Load() {
		all = append(all, l.stats())
	}
	slices.SortFunc(all, func(a, b PeerStats) int { return cmp.Compare(a.Peer, b.Peer) })
	return all
}

// RequestsSent returns the number of requests that were sent to any peer, not counting pings. It never
// decreases.
func (c *Client) RequestsSent() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	total := c.forgottenRequests
	for _, l := range *c.links.Load() {
		total += l.framesOut.Load()
	}
	return total
}

func (l *link) stats() PeerStats {
	s := PeerStats{
		Peer:         l.id,
		BytesIn:      l.bytesIn.Load(),
		BytesOut:     l.bytesOut.Load(),
		FramesIn:     l.framesIn.Load(),
		FramesOut:    l.framesOut.Load(),
		StrayReplies: l.strayReplies.Load(),
	}
	if c := l.conn.Load(); c != nil {
		s.Addr = c.addr
		s.Connected = c.ready.Load()
		s.addConn(c)
		if large := c.large.Load(); large != nil {
			s.addConn(large)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	s.Connects = l.connects
	return s
}

// addConn adds a connection's pending calls and buffered bytes.
func (s *PeerStats) addConn(c *clientConn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s.InFlight += c.activeCalls()
	s.Waiting += len(c.out)
}
