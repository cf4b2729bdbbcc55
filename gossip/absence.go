package gossip

import (
	"net"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/rondodb/rondo/ring"
)

// minAbsence is how long a member must hear from no other node to count as absent. It normally sends
// two probes a second, and receives as many. Writes wait longer than this for a silent replica, so a
// shorter interruption only delays them.
const minAbsence = 3 * time.Second

// contactLog detects that this node was cut off from all others, or that its process was paused.
type contactLog struct {
	*agent
	last     atomic.Int64  // monotonicNanos of the last contact with any node
	absences atomic.Uint64 // those that have ended
}

// recordContact records a probe, an ack or a response over TCP from another node.
func (c *contactLog) recordContact() {
	if c.isAbsent() {
		c.absences.Add(1) // first, so that Absences never misses it
	}
	c.last.Store(c.monotonicNanos())
}

func (c *contactLog) isAbsent() bool {
	if c.monotonicNanos()-c.last.Load() < int64(minAbsence) {
		return false
	}
	l := c.layout()
	return l != nil && len(l.Members()) > 1
}

// Absences returns how often this node has regained contact after it heard from no other node for
// several seconds, and whether it is out of contact now. The result is correct immediately after a
// pause of the process, before any other goroutine has run. It is cheap, and never blocks.
func (m *Membership) Absences() (ended uint64, ongoing bool) {
	return m.contacts.countAbsences()
}

func (c *contactLog) countAbsences() (ended uint64, ongoing bool) {
	ongoing = c.isAbsent()
	return c.absences.Load(), ongoing
}

// contactTransport records responses on the streams that this node opens. If UDP is blocked, memberlist
// keeps a node alive with probes over TCP, but reports those to no delegate.
type contactTransport struct {
	memberlist.NodeAwareTransport
	recordResponse func(from ring.NodeID)
}

func (c contactTransport) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	conn, err := c.NodeAwareTransport.DialAddressTimeout(to, timeout)
	if err != nil {
		return nil, err
	}
	if to.Name == "" {
		return conn, nil // a seed, which may be this node or belong to another ring
	}
	return contactConn{Conn: conn, recordContact: func() { c.recordResponse(ring.NodeID(to.Name)) }}, nil
}

// contactConn records received data. A successful dial is no contact, because a proxy or the kernel of a
// frozen node accepts connections too.
type contactConn struct {
	net.Conn
	recordContact func()
}

func (c contactConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.recordContact()
	}
	return n, err
}
