package memnet

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"
)

// Transport is a memberlist transport on the network. It is safe for concurrent use.
type Transport struct {
	*Listener
	addrPort netip.AddrPort
}

var _ memberlist.Transport = (*Transport)(nil)

// Transport opens a memberlist transport on an unused IP:port. Shutdown releases the address.
func (h *Host) Transport(addr string) (*Transport, error) {
	at, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, fmt.Errorf("open transport: %w", err)
	}
	l, err := h.listen(addr, make(chan *memberlist.Packet, maxHeld))
	if err != nil {
		return nil, fmt.Errorf("open transport: %w", err)
	}
	return &Transport{l, at}, nil
}

// FinalAdvertiseAddr returns the address of the transport.
func (t *Transport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return t.addrPort.Addr().AsSlice(), int(t.addrPort.Port()), nil
}

// WriteTo sends a copy of a packet, which may be lost. It fails only after the host's Crash.
func (t *Transport) WriteTo(b []byte, addr string) (time.Time, error) {
	h := t.host
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	packet := slices.Clone(b)
	switch {
	case h.dead:
		return time.Time{}, &net.OpError{Op: "write", Net: "memnet", Addr: address(addr), Err: errDown}
	case h.paused:
		h.hold(func() { t.send(addr, packet) })
	default:
		t.send(addr, packet)
	}
	return time.Now(), nil
}

// send sends a packet once, twice or not at all.
func (t *Transport) send(addr string, packet []byte) {
	h := t.host
	n := h.network
	from := h.name
	to := hostOf(addr)
	r := n.rules[link{from, to}]
	n.bytes += len(packet)
	copies := 1
	if r.Cut || r.exceedsMTU(len(packet)) || n.rand.Float64() < r.Drop {
		return
	}
	if n.rand.Float64() < r.Duplicate {
		copies = 2
	}
	for range copies {
		p := &memberlist.Packet{Buf: slices.Clone(packet), From: address(t.addr)}
		deliver := func() {
			n.mu.Lock()
			defer n.mu.Unlock()
			if l := n.sockets[addr]; l != nil && !h.dead && !n.isCut(from, to) {
				l.receive(p)
			}
		}
		time.AfterFunc(n.delay(from, to), deliver)
	}
}

// receive queues a packet, or holds it while the host is paused.
func (l *Listener) receive(p *memberlist.Packet) {
	if l.host.paused {
		l.host.hold(func() { l.receive(p) })
		return
	}
	p.Timestamp = time.Now()
	select {
	case l.packets <- p:
	default: // the queue is full, so drop the packet
	}
}

// PacketCh returns the channel of incoming packets. It buffers 1024, and any more are dropped.
func (t *Transport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// DialTimeout opens a stream. Shutdown interrupts it.
func (t *Transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(t.open, timeout)
	defer cancel()
	return t.host.Dial(ctx, addr)
}

// StreamCh returns the channel of incoming streams.
func (t *Transport) StreamCh() <-chan net.Conn { return t.streams }

// Shutdown frees the address, interrupts dials, and resets streams that were not accepted.
func (t *Transport) Shutdown() error { return t.Close() }
