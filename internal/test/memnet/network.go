// Package memnet is an in-memory network for testing complete nodes. Hosts exchange packets and
// streams, subject to the faults of a real network. It opens no sockets, and runs inside a
// testing/synctest bubble, where all waiting is in virtual time.
//
// A Host is one run of a machine. Crash stops it permanently, and the next Host with that name is
// the same machine after a reboot. Code that still uses the old Host cannot reach anything. Pause
// makes a host appear frozen to the others.
//
// A Rule describes one direction of a link. Links connect hosts, not ports. Packets can be dropped,
// duplicated, delayed and reordered. As with UDP, a packet is dropped if the receiver's queue is
// full. Stream bytes are delayed but stay in order, and each direction buffers 256 KiB. While a
// link is cut, stream bytes wait, and they arrive when it heals. The sending end breaks if its
// bytes stay unacknowledged for 10 s. The other end is then half-open, and notices only when it
// sends. A closed or broken end responds to data with a reset. A dial over a cut link hangs.
//
// Packet loss and jitter come from a seeded random source, which is consumed in the order in which
// goroutines happen to send.
package memnet

import (
	"math/rand/v2"
	"net"
	"sync"
	"time"
)

// Network connects hosts. All methods are safe for concurrent use, and none blocks.
type Network struct {
	mu      sync.Mutex // guards all hosts, listeners and streams; never held while blocking
	rand    *rand.Rand
	hosts   map[string]*Host // the current or most recent Host of each name
	rules   map[link]Rule
	sockets map[string]*Listener // by host:port
	streams map[*Stream]struct{} // both ends, until both are gone
	dials   int                  // number of connection attempts, used to assign local ports
	bytes   int                  // see Traffic
	changed chan struct{}        // closed and replaced when a waiting dial may succeed
}

// Rule says what happens in one direction of a link. The zero value is a perfect link.
type Rule struct {
	Cut       bool          // all traffic is blocked
	Drop      float64       // probability that a packet is lost, 0 to 1
	Duplicate float64       // probability that a packet arrives twice, 0 to 1
	Delay     time.Duration // one-way latency of packets, stream bytes and dials
	// Jitter is the maximum additional delay, uniformly distributed. It reorders packets, but not
	// stream bytes.
	Jitter time.Duration
	// MTU is the size in bytes above which packets are lost, or 0 for no limit. A stream hangs from its
	// first larger write, as on a cut link.
	MTU int
}

// exceedsMTU reports whether a packet or segment is too large for the link.
func (r Rule) exceedsMTU(bytes int) bool { return r.MTU > 0 && bytes > r.MTU }

type link struct{ from, to string }

// New returns a network that draws packet loss and jitter from the given seed.
func New(seed uint64) *Network {
	return &Network{
		rand:    rand.New(rand.NewPCG(seed, seed)),
		hosts:   map[string]*Host{},
		rules:   map[link]Rule{},
		sockets: map[string]*Listener{},
		streams: map[*Stream]struct{}{},
		changed: make(chan struct{}),
	}
}

// SetLink replaces the rule for traffic from one host to another. Data in flight keeps its arrival
// time. If the new rule cuts the link, stream bytes in flight wait and packets are lost.
func (n *Network) SetLink(from, to string, r Rule) {
	n.edit(from, to, func(old *Rule) { *old = r })
}

func (n *Network) edit(from, to string, change func(*Rule)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	was := n.rules[link{from, to}]
	r := was
	change(&r)
	if r != was {
		n.rules[link{from, to}] = r
		n.refresh()
	}
}

// Cut stops all traffic between two hosts.
func (n *Network) Cut(a, b string) {
	n.CutOneWay(a, b)
	n.CutOneWay(b, a)
}

// CutOneWay stops all traffic from one host to another. Traffic in the opposite direction arrives,
// but is not acknowledged.
func (n *Network) CutOneWay(from, to string) {
	n.edit(from, to, func(r *Rule) { r.Cut = true })
}

// Split cuts every link between hosts of different groups.
func (n *Network) Split(groups ...[]string) {
	for i, group := range groups {
		for _, other := range groups[i+1:] {
			for _, a := range group {
				for _, b := range other {
					n.Cut(a, b)
				}
			}
		}
	}
}

// HealAll removes all link rules. Hosts that are paused or dead remain so.
func (n *Network) HealAll() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.rules)
	n.refresh()
}

// ResetConnections breaks all streams between two hosts, at both ends. Data that has already
// arrived can still be read.
func (n *Network) ResetConnections(a, b string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for s := range n.streams {
		from := s.host.name
		to := s.peer.host.name
		if from == a && to == b || from == b && to == a {
			s.fail(errReset)
		}
	}
}

// Traffic returns the bytes that all hosts have sent in packets and streams, and the number of connections
// that they have opened.
func (n *Network) Traffic() (bytes, connections int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.bytes, n.dials
}

// Reaches reports whether a round trip between two hosts is possible now: the link is not cut, and
// neither host is paused or dead.
func (n *Network) Reaches(a, b string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, name := range []string{a, b} {
		if h := n.hosts[name]; h != nil && (h.dead || h.paused) {
			return false
		}
	}
	return !n.isCut(a, b) && !n.isCut(b, a)
}

// isCut reports whether traffic from one host to another is blocked. The caller holds mu.
func (n *Network) isCut(from, to string) bool {
	h := n.hosts[to]
	return n.rules[link{from, to}].Cut || h != nil && h.poweredOff
}

// delay returns the delay of one packet or segment.
func (n *Network) delay(from, to string) time.Duration {
	r := n.rules[link{from, to}]
	if r.Jitter > 0 {
		r.Delay += time.Duration(n.rand.Int64N(int64(r.Jitter)))
	}
	return r.Delay
}

// refresh reschedules all streams and wakes waiting dials after a change to the network.
func (n *Network) refresh() {
	for s := range n.streams {
		s.schedule()
		s.updateTimeout(false)
	}
	close(n.changed)
	n.changed = make(chan struct{})
}

func hostOf(addr string) string {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return addr
	}
	return host
}

// address is a host:port of the network.
type address string

func (address) Network() string  { return "memnet" }
func (a address) String() string { return string(a) }
