package gossip

import (
	"context"
	"encoding/hex"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/rondodb/rondo/internal/preauth"
	"github.com/rondodb/rondo/ring"
)

// Identity authenticates and encrypts traffic between nodes with the cluster secret. It is safe for
// concurrent use.
type Identity interface {
	// Dial connects through dial, and Accept secures a connection that another node has opened. Both
	// sides prove that they know the secret. Accept closes the connection if it fails.
	Dial(ctx context.Context, dial func(context.Context) (net.Conn, error)) (c net.Conn, id string, err error)
	Accept(ctx context.Context, plain net.Conn) (c net.Conn, id string, err error)

	// Seal encrypts a packet. Unseal decrypts a packet from an address, and fails unless its sender
	// knows the secret.
	Seal(packet []byte) []byte
	Unseal(packet []byte, from string) ([]byte, error)

	// Open reports whether Unseal, Dial and Accept also allow nodes without a secret.
	Open() bool

	// Fingerprints identifies the line of the secret that is in use, and all lines that are accepted,
	// starting with the one in use.
	Fingerprints() (uses string, accepts []string)
}

// secureTransport wraps a transport with authentication and encryption. memberlist has its own
// encryption, but that cannot secure a running unsecured cluster, and does not report which node
// uses another secret.
type secureTransport struct {
	memberlist.Transport
	identity Identity
	accepts  func(id ring.NodeID) bool // whether a node accepts the line of the secret that this one uses
	packets  chan *memberlist.Packet   // decrypted
	streams  chan net.Conn             // authenticated
	ctx      context.Context           // ends at Shutdown
	cancel   context.CancelFunc
	loops    sync.WaitGroup
}

var _ memberlist.NodeAwareTransport = (*secureTransport)(nil)

// maxUnauthenticated limits the incoming streams that have not authenticated yet.
const maxUnauthenticated = 256

// startSecureTransport wraps a transport, and starts the goroutines that run until its Shutdown.
func (m *Membership) startSecureTransport(transport memberlist.Transport) *secureTransport {
	s := &secureTransport{
		Transport: transport,
		identity:  m.config.Identity,
		accepts:   m.table.peerAcceptsOwnSecret,
		packets:   make(chan *memberlist.Packet),
		streams:   make(chan net.Conn),
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.loops.Go(s.receivePacketsLoop)
	s.loops.Go(s.acceptStreamsLoop)
	return s
}

// WriteToAddress sends a packet. While nodes without a secret are allowed, it sends plaintext to
// nodes that are not known to accept this node's secret.
func (s *secureTransport) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	if !s.identity.Open() || s.accepts(ring.NodeID(to.Name)) {
		b = s.identity.Seal(b)
	}
	return s.WriteTo(b, to.Addr)
}

// DialAddressTimeout opens an authenticated stream.
func (s *secureTransport) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(s.ctx, timeout)
	defer cancel()
	c, _, err := s.identity.Dial(ctx, func(ctx context.Context) (net.Conn, error) {
		deadline, _ := ctx.Deadline()
		return s.DialTimeout(to.Addr, time.Until(deadline))
	})
	return c, err
}

// PacketCh returns the packets from nodes that know the secret.
func (s *secureTransport) PacketCh() <-chan *memberlist.Packet { return s.packets }

// StreamCh returns the streams from nodes that know the secret.
func (s *secureTransport) StreamCh() <-chan net.Conn { return s.streams }

// receivePacketsLoop decrypts incoming packets, and drops those that fail authentication.
func (s *secureTransport) receivePacketsLoop() {
	for {
		select {
		case <-s.ctx.Done():
			return
		case p := <-s.Transport.PacketCh():
			var err error
			p.Buf, err = s.identity.Unseal(p.Buf, p.From.String())
			if err != nil {
				continue
			}
			select {
			case s.packets <- p:
			case <-s.ctx.Done():
			}
		}
	}
}

// acceptStreamsLoop starts a handshake for each incoming stream.
func (s *secureTransport) acceptStreamsLoop() {
	unauthenticated := preauth.New(maxUnauthenticated)
	for {
		select {
		case <-s.ctx.Done():
			return
		case plain := <-s.Transport.StreamCh():
			unauthenticated.Add(plain)
			s.loops.Go(func() {
				s.handshake(plain, func() { unauthenticated.Remove(plain) })
			})
		}
	}
}

// handshake authenticates a stream and passes it to memberlist. It calls done when the handshake
// ends, successfully or not.
func (s *secureTransport) handshake(plain net.Conn, done func()) {
	ctx, cancel := context.WithTimeout(s.ctx, streamTimeout)
	defer cancel()
	c, _, err := s.identity.Accept(ctx, plain)
	done()
	if err != nil {
		return
	}
	select {
	case s.streams <- c:
	case <-s.ctx.Done():
		_ = c.Close() // shutting down
	}
}

// Shutdown shuts down the underlying transport first, because that may block until what it has
// received is consumed.
func (s *secureTransport) Shutdown() error {
	err := s.Transport.Shutdown()
	s.cancel()
	s.loops.Wait()
	return err
}

const fingerprintSize = 4 // bytes

// announceSecretFingerprints announces which lines of the secret this node uses and accepts.
func (t *nodeTable) announceSecretFingerprints() {
	if t.config.Identity == nil {
		return
	}
	_, accepts := t.config.Identity.Fingerprints()
	var lines []byte
	for _, fingerprint := range accepts {
		lines, _ = hex.AppendDecode(lines, []byte(fingerprint))
	}
	t.updateOwnMeta(func(own *nodeMeta) { own.Secret = string(lines) })
}

// fingerprints decodes the fingerprints that announceSecretFingerprints has announced.
func (m *nodeMeta) fingerprints() (accepts []string) {
	for i := 0; i+fingerprintSize <= len(m.Secret); i += fingerprintSize {
		accepts = append(accepts, hex.EncodeToString([]byte(m.Secret[i:i+fingerprintSize])))
	}
	return accepts
}

// peerAcceptsOwnSecret reports whether a node has announced that it accepts the line that this one
// uses.
func (t *nodeTable) peerAcceptsOwnSecret(id ring.NodeID) bool {
	n := t.currentView().nodes[id]
	if n == nil {
		return false
	}
	uses, _ := t.config.Identity.Fingerprints()
	return slices.Contains(n.Secret, uses)
}
