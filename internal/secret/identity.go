package secret

import (
	"context"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/big"
	"net"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Identity secures one node's traffic within the cluster: connections with mutual TLS 1.3, and
// gossip packets with AES-GCM. Each side proves that it knows the secret and, on connections, which
// node it is. It is safe for concurrent use.
type Identity struct {
	*Secret
	id   string
	key  *ecdsa.PrivateKey
	own  atomic.Pointer[cachedCertificate]
	open bool

	mu     sync.Mutex
	logged map[string]time.Time // by host: when its rejection was last logged
}

// Identity returns the identity of a node. With open, unencrypted connections and packets are
// accepted too, and Dial falls back to them. That allows a rolling migration to a secured cluster.
func (s *Secret) Identity(id string, open bool) *Identity {
	return &Identity{
		Secret: s,
		id:     id,
		key:    newKey(),
		open:   open,
		logged: map[string]time.Time{},
	}
}

// Open reports whether the node accepts peers that do not have the secret.
func (i *Identity) Open() bool { return i.open }

// Current reports whether a connection from Dial or Accept is still valid after a rotation of the
// secret: the peer authenticated with a secret that is still accepted and, if this node dialed,
// this node authenticated with its primary secret.
func (i *Identity) Current(c net.Conn) bool {
	s, ok := c.(*conn)
	if !ok {
		return i.open
	}
	lines := *i.lines.Load()
	if s.dialed && lines[0].fingerprint != s.own.fingerprint {
		return false
	}
	for _, l := range lines {
		if l.fingerprint == s.theirs.fingerprint {
			return true
		}
	}
	return false
}

// Dial connects with dial, and performs the TLS handshake. id is the authenticated ID of the peer,
// or "" if the connection is not encrypted. The error wraps ErrWrongSecret if the peer does not
// have the secret.
func (i *Identity) Dial(ctx context.Context, dial func(context.Context) (net.Conn, error)) (c net.Conn, id string, err error) {
	plain, err := dial(ctx)
	if err != nil {
		return nil, "", err
	}
	c, id, err = i.authenticate(ctx, plain, true)
	if err == nil || !i.open || ctx.Err() != nil {
		return c, id, err
	}
	// The peer may not have a secret yet.
	plain, err = dial(ctx)
	if err != nil {
		return nil, "", err
	}
	return plain, "", nil
}

// Accept secures a connection that another node has opened, and returns what Dial does. If it
// fails, it closes the connection.
func (i *Identity) Accept(ctx context.Context, plain net.Conn) (c net.Conn, id string, err error) {
	if i.open {
		first, whole, err := PeekFirstByte(ctx, plain)
		if err != nil {
			return nil, "", errors.Join(err, plain.Close())
		}
		if first != TLS {
			return whole, "", nil
		}
		plain = whole
	}
	return i.authenticate(ctx, plain, false)
}

// TLS is the first byte that a client sends if it uses TLS.
const TLS = 0x16

// PeekFirstByte waits for the first byte of a connection. whole reads the connection from the start,
// including that byte.
func PeekFirstByte(ctx context.Context, c net.Conn) (first byte, whole net.Conn, err error) {
	stop := context.AfterFunc(ctx, func() { _ = c.SetReadDeadline(time.Unix(1, 0)) })
	var b [1]byte
	_, err = io.ReadFull(c, b[:])
	if !stop() && err == nil {
		err = ctx.Err()
	}
	return b[0], &peekedConn{Conn: c, first: b[:]}, err
}

// peekedConn is a connection that replays its first byte.
type peekedConn struct {
	net.Conn
	first []byte
}

func (b *peekedConn) Read(p []byte) (int, error) {
	if len(b.first) > 0 && len(p) > 0 {
		n := copy(p, b.first)
		b.first = b.first[n:]
		return n, nil
	}
	return b.Conn.Read(p)
}

// authenticate performs the mutual TLS handshake. It closes the connection on failure.
func (i *Identity) authenticate(ctx context.Context, plain net.Conn, dialed bool) (_ net.Conn, id string, err error) {
	lines := *i.lines.Load()
	own, err := i.certificate(lines[0])
	if err != nil {
		return nil, "", errors.Join(err, plain.Close())
	}
	c := &conn{records: newRecordConn(plain), own: lines[0], dialed: dialed}
	config := &tls.Config{
		MinVersion:                  tls.VersionTLS13,
		Certificates:                []tls.Certificate{*own},
		ClientAuth:                  tls.RequireAnyClientCert,
		SessionTicketsDisabled:      true,
		DynamicRecordSizingDisabled: true,
		InsecureSkipVerify:          true, // VerifyConnection checks a node ID instead of a host name
		VerifyConnection: func(state tls.ConnectionState) (err error) {
			id, c.theirs, err = verifyNodeCertificate(lines, state.PeerCertificates)
			return err
		},
	}
	stop := context.AfterFunc(ctx, func() { _ = plain.Close() })
	if dialed {
		c.Conn = tls.Client(c.records, config)
	} else {
		c.Conn = tls.Server(c.records, config)
	}
	err = classifyError(c.handshake(ctx))
	if !stop() {
		err = ctx.Err()
	}
	if err != nil {
		_ = plain.Close()
		if errors.Is(err, ErrWrongSecret) {
			i.logRejection(plain.RemoteAddr().String(), err)
		}
		return nil, "", fmt.Errorf("secure the connection: %w", err)
	}
	return c, id, nil
}

// handshake performs the TLS handshake, followed by one byte from the server. Without that byte, a
// TLS 1.3 client would learn only from the first response that its certificate was rejected.
func (c *conn) handshake(ctx context.Context) error {
	err := c.HandshakeContext(ctx)
	var done [1]byte
	switch {
	case err == nil && c.dialed:
		_, err = io.ReadFull(c.Conn, done[:])
	case err == nil:
		_, err = c.Conn.Write(done[:])
	case !c.dialed && errors.As(err, new(tls.RecordHeaderError)):
		_, _ = c.records.Write([]byte(handshakeFailureAlert)) // tells a node without a secret why
	}
	return err
}

// handshakeFailureAlert is a fatal TLS alert record.
const handshakeFailureAlert = "\x15\x03\x03\x00\x02\x02\x28"

// classifyError wraps ErrWrongSecret around a TLS error that indicates a different secret, or none.
func classifyError(err error) error {
	var (
		remote  *net.OpError
		foreign tls.RecordHeaderError // no TLS at all
	)
	if errors.As(err, &remote) && remote.Op == "remote error" || errors.As(err, &foreign) {
		return fmt.Errorf("%w (%w)", ErrWrongSecret, err)
	}
	return err
}

// Rate limits for logging rejected peers. An attacker can spoof many source addresses.
const (
	reportAgain = time.Minute // for one host
	maxReports  = 16          // hosts in that time
)

// logRejection logs that a peer was rejected, subject to the rate limits.
func (i *Identity) logRejection(addr string, why error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		host = addr
	}
	now := time.Now()
	i.mu.Lock()
	maps.DeleteFunc(i.logged, func(_ string, at time.Time) bool {
		return now.Sub(at) >= reportAgain
	})
	_, known := i.logged[host]
	known = known || len(i.logged) >= maxReports
	if !known {
		i.logged[host] = now
	}
	i.mu.Unlock()
	if !known {
		i.log.Warn(host+" uses another cluster secret, or none: if both nodes belong to one cluster, give them the same --secret-file (RONDO_SECRET_FILE); until then, a node refuses the other unless it runs with --insecure (RONDO_INSECURE)", "address", addr, "reason", why)
	}
}

// Unseal returns the contents of a packet from an address.
func (i *Identity) Unseal(packet []byte, from string) ([]byte, error) {
	if i.open && !IsSealed(packet) {
		return packet, nil
	}
	out, err := i.Secret.Unseal(packet)
	if err != nil {
		i.logRejection(from, err)
	}
	return out, err
}

// verifyNodeCertificate returns the node ID in a certificate, and the secret whose CA has signed it.
func verifyNodeCertificate(lines []*derivedKeys, chain []*x509.Certificate) (id string, by *derivedKeys, err error) {
	if len(chain) == 0 || len(chain[0].URIs) != 1 {
		return "", nil, ErrWrongSecret
	}
	for _, l := range lines {
		if chain[0].CheckSignatureFrom(l.authority) == nil {
			id, found := strings.CutPrefix(chain[0].URIs[0].String(), nodeURI("").String())
			if !found || id == "" {
				return "", nil, errors.New("its certificate names no node")
			}
			return id, l, nil
		}
	}
	return "", nil, ErrWrongSecret
}

// certificate returns this node's certificate, signed by the CA of a secret.
func (i *Identity) certificate(by *derivedKeys) (*tls.Certificate, error) {
	if own := i.own.Load(); own != nil && own.by == by {
		return own.certificate, nil
	}
	c, err := by.signCertificate(&x509.Certificate{
		SerialNumber: big.NewInt(2),
		NotBefore:    notBefore,
		NotAfter:     notAfter,
		URIs:         []*url.URL{nodeURI(i.id)},
	}, i.key)
	if err == nil {
		i.own.Store(&cachedCertificate{by: by, certificate: c})
	}
	return c, err
}
