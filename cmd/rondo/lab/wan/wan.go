// Package wan simulates the network between regions for nodes that run on one machine. It needs no
// privileges: a Link has a relay on loopback for each address of a node, and the nodes of other
// regions are configured to use the relay instead of the address.
//
// A cut is silent, like a real network partition. Datagrams are dropped, established connections
// stall until the link is restored, and new connections get no response.
package wan

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"iter"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/pacing"
)

const (
	readSize = 64 << 10 // bytes; no datagram is larger
	// maxInFlight is how many reads of a socket may be on their way. Then the sender of a stream has
	// to wait, and datagrams are dropped.
	maxInFlight = 1024
)

// Link delays everything that passes through its relays, and can be cut. It is safe for concurrent use.
type Link struct {
	roundTrip time.Duration
	ctx       context.Context // ends at Close
	cancel    context.CancelFunc
	relays    sync.WaitGroup

	mu       sync.Mutex
	restored chan struct{} // closed when the present cut ends; nil = the link is up
}

// New returns a link that is up, and delays each direction by half of roundTrip.
func New(roundTrip time.Duration) *Link {
	l := &Link{roundTrip: roundTrip}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	return l
}

// Close ends all relays and their connections.
func (l *Link) Close() {
	l.cancel()
	l.relays.Wait()
}

// RoundTrip returns the delay of both directions together.
func (l *Link) RoundTrip() time.Duration { return l.roundTrip }

// Cut stops all traffic until Restore.
func (l *Link) Cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.restored == nil {
		l.restored = make(chan struct{})
	}
}

// Restore ends a cut, if there is one.
func (l *Link) Restore() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.restored != nil {
		close(l.restored)
		l.restored = nil
	}
}

// IsCut reports whether the link is cut.
func (l *Link) IsCut() bool { return l.restoredChan() != nil }

func (l *Link) restoredChan() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.restored
}

// RelayNode returns the flags of "rondo serve" with which other nodes reach target across the link. Package
// serve parses them; see its rerouteFlag.
func (l *Link) RelayNode(target *proc.Process) ([]string, error) {
	var flags []string
	for _, socket := range []struct {
		network string
		port    int
		relay   func(string) (string, error)
	}{
		{"tcp", target.Peer, l.RelayTCP},
		{"tcp", target.Gossip, l.RelayTCP},
		{"udp", target.Gossip, l.RelayUDP},
	} {
		addr := net.JoinHostPort(target.Host, strconv.Itoa(socket.port))
		relay, err := socket.relay(addr)
		if err != nil {
			return nil, err
		}
		flags = append(flags, fmt.Sprintf("--dev-reroute=%s/%s=%s", socket.network, addr, relay))
	}
	return flags, nil
}

// RelayTCP returns a loopback address whose connections lead to target across the link.
func (l *Link) RelayTCP(target string) (string, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", fmt.Errorf("open a relay for %s: %w", target, err)
	}
	closeOnCancel(l.ctx, listener)
	l.relays.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				_ = listener.Close() // so that nodes report the failure, instead of waiting
				return
			}
			l.relays.Go(func() { l.relayConnection(conn, target) })
		}
	})
	return listener.Addr().String(), nil
}

// relayConnection relays one connection, until either side ends it.
func (l *Link) relayConnection(client net.Conn, target string) {
	ctx, cancel := context.WithCancel(l.ctx)
	defer cancel()
	closeOnCancel(ctx, client)
	if l.IsCut() {
		_, _ = io.Copy(io.Discard, client) // until it gives up
		return
	}
	server, err := new(net.Dialer).DialContext(ctx, "tcp", target)
	if err != nil {
		return // the node is down, and the client sees its connection end
	}
	closeOnCancel(ctx, server)
	l.relays.Go(func() {
		defer cancel()
		l.copyDelayed(ctx, server, client)
	})
	l.copyDelayed(ctx, client, server)
}

// copyDelayed copies one direction of a connection, until that ends or fails.
func (l *Link) copyDelayed(ctx context.Context, from io.Reader, to io.Writer) {
	for data := range l.delayedReads(ctx, from) {
		if restored := l.restoredChan(); restored != nil {
			select {
			case <-restored:
			case <-ctx.Done():
				return
			}
		}
		if len(data) == 0 {
			return
		}
		if _, err := to.Write(data); err != nil {
			return
		}
	}
}

// RelayUDP returns a loopback address whose datagrams go to target across the link. Replies need a
// relay of their own.
func (l *Link) RelayUDP(target string) (string, error) {
	to, err := net.ResolveUDPAddr("udp", target)
	if err != nil {
		return "", fmt.Errorf("open a relay for %s: %w", target, err)
	}
	socket, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return "", fmt.Errorf("open a relay for %s: %w", target, err)
	}
	closeOnCancel(l.ctx, socket)
	l.relays.Go(func() {
		for data := range l.delayedReads(l.ctx, socket) {
			if len(data) > 0 && !l.IsCut() {
				_, _ = socket.WriteToUDP(data, to) // datagrams may get lost
			}
		}
	})
	return socket.LocalAddr().String(), nil
}

// delayedReads yields each read of a socket half a round trip later. The end of the input is
// delayed too, and is an empty slice. The socket must be closed when ctx ends.
func (l *Link) delayedReads(ctx context.Context, from io.Reader) iter.Seq[[]byte] {
	type packet struct {
		data []byte
		due  time.Time
	}
	inFlight := make(chan packet, maxInFlight)
	l.relays.Go(func() {
		defer close(inFlight)
		buffer := make([]byte, readSize)
		for {
			n, err := from.Read(buffer) // a socket returns either data or an error
			select {
			case inFlight <- packet{bytes.Clone(buffer[:n]), time.Now().Add(l.roundTrip / 2)}:
			case <-ctx.Done():
				return
			}
			if err != nil {
				return
			}
		}
	})
	return func(yield func([]byte) bool) {
		for p := range inFlight {
			if pacing.Sleep(ctx, time.Until(p.due)) != nil || !yield(p.data) {
				return
			}
		}
	}
}

func closeOnCancel(ctx context.Context, socket io.Closer) {
	context.AfterFunc(ctx, func() { _ = socket.Close() }) // nothing is buffered
}
