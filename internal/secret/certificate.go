package secret

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"
)

// Nodes authenticate each other by the secret, regardless of clock skew, so the certificates
// between them never expire.
var (
	notBefore = time.Date(1990, 1, 1, 0, 0, 0, 0, time.UTC)
	notAfter  = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)
)

// caNamePrefix starts the common name of every cluster CA. The fingerprint of the secret follows.
const caNamePrefix = "Rondo cluster "

// IsClusterCA reports whether a certificate claims to be the CA of a Rondo cluster. Such a CA signs
// only node certificates, all of which are valid for ServerName.
func IsClusterCA(c *x509.Certificate) bool {
	return c.IsCA && strings.HasPrefix(c.Subject.CommonName, caNamePrefix) &&
		c.CheckSignatureFrom(c) == nil
}

// newCACertificate returns the self-signed CA certificate. It is identical on every node.
func newCACertificate(key *ecdsa.PrivateKey, fingerprint string) (*x509.Certificate, error) {
	template := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: caNamePrefix + fingerprint},
		NotBefore:             notBefore,
		NotAfter:              notAfter,
		IsCA:                  true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
	}
	// without a source of random numbers, the signature is deterministic (RFC 6979)
	der, err := x509.CreateCertificate(nil, template, template, &key.PublicKey, key)
	if err != nil {
		return nil, fmt.Errorf("derive the CA certificate: %w", err)
	}
	return x509.ParseCertificate(der)
}

// CACertificates returns the CA certificates that clients must trust, in PEM: one for each accepted
// secret.
func (s *Secret) CACertificates() []byte {
	var b bytes.Buffer
	for _, l := range *s.lines.Load() {
		b.Write(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: l.authority.Raw}))
	}
	return b.Bytes()
}

// CACertPool returns CACertificates as a pool.
func (s *Secret) CACertPool() *x509.CertPool {
	pool := x509.NewCertPool()
	for _, l := range *s.lines.Load() {
		pool.AddCert(l.authority)
	}
	return pool
}

// signCertificate signs a certificate with this secret's CA.
func (l *derivedKeys) signCertificate(template *x509.Certificate, key *ecdsa.PrivateKey) (*tls.Certificate, error) {
	template.KeyUsage = x509.KeyUsageDigitalSignature
	template.ExtKeyUsage = []x509.ExtKeyUsage{
		x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, l.authority, &key.PublicKey, l.key)
	if err != nil {
		return nil, fmt.Errorf("make a certificate: %w", err)
	}
	return &tls.Certificate{Certificate: [][]byte{der, l.authority.Raw}, PrivateKey: key}, nil
}

func newKey() *ecdsa.PrivateKey {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		panic("secret: " + err.Error()) // random numbers never fail
	}
	return key
}

// Limits for the certificates of the HTTP API. Some platforms reject certificates that are valid
// for much longer than a year.
const (
	validFor   = 397 * 24 * time.Hour
	renewAfter = 24 * time.Hour
	maxIssued  = 64 // size of the certificate cache
)

// ServerName is a name that is in every node's certificate. A client that trusts the cluster's CA
// can verify it instead of the node's address.
const ServerName = "rondo"

// CertIssuer issues the TLS certificates of one node's HTTP API. Each client gets a certificate for the
// name that it requested, so the caller must not pass on names that belong to other sites.
type CertIssuer struct {
	secret *Secret
	hosts  []string
	key    *ecdsa.PrivateKey
	now    func() time.Time

	mu     sync.Mutex
	issued map[string]cachedCertificate
}

// cachedCertificate is a cached certificate.
type cachedCertificate struct {
	by          *derivedKeys
	at          time.Time
	certificate *tls.Certificate
}

// NewCertIssuer returns the issuer for a node. Every certificate includes hosts, and the loopback
// names.
func (s *Secret) NewCertIssuer(hosts []string) *CertIssuer {
	hosts = append([]string{ServerName, "localhost", "127.0.0.1", "::1"}, hosts...)
	return &CertIssuer{
		secret: s,
		hosts:  hosts,
		key:    newKey(),
		now:    time.Now,
		issued: map[string]cachedCertificate{},
	}
}

// Certificate is for tls.Config.GetCertificate.
func (s *CertIssuer) Certificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	name := hello.ServerName
	if name == "" && hello.Conn != nil { // connected to an address
		name, _, _ = net.SplitHostPort(hello.Conn.LocalAddr().String())
	}
	// Round strips the monotonic clock, which would hide a change of the system time.
	l := (*s.secret.lines.Load())[0]
	now := s.now().Round(0)
	s.mu.Lock()
	defer s.mu.Unlock()
	if have, ok := s.issued[name]; ok && have.by == l && now.Sub(have.at).Abs() < renewAfter {
		return have.certificate, nil
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(now.UnixNano()),
		Subject:      pkix.Name{CommonName: "Rondo node"},
		NotBefore:    now.Add(-renewAfter),
		NotAfter:     now.Add(validFor - renewAfter),
	}
	for _, host := range slices.Concat(s.hosts, []string{name}) {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else if host != "" {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	certificate, err := l.signCertificate(template, s.key)
	if err != nil {
		return nil, err
	}
	if len(s.issued) >= maxIssued {
		clear(s.issued)
	}
	s.issued[name] = cachedCertificate{l, now, certificate}
	return certificate, nil
}

// nodeURI names a node in its certificate.
func nodeURI(id string) *url.URL { return &url.URL{Scheme: "rondo", Host: "node", Path: "/" + id} }

// IsPeerCertificate reports whether c looks like the certificate of a peer or gossip port. It
// verifies nothing. Package client, which must not import this one, has the same test.
func IsPeerCertificate(c *x509.Certificate) bool {
	return c != nil && len(c.URIs) == 1 && c.URIs[0].Scheme == nodeURI("").Scheme
}

// ClientTLSConfig returns a client TLS configuration that trusts the given CA certificates, in PEM.
// If all of them are cluster CAs, it verifies ServerName, so the nodes can have any address.
func ClientTLSConfig(authorities []byte) (*tls.Config, error) {
	c := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: ServerName}
	found := false
	for block, rest := pem.Decode(authorities); block != nil; block, rest = pem.Decode(rest) {
		authority, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("read the CA certificates: %w", err)
		}
		if !IsClusterCA(authority) {
			c.ServerName = "" // verify the dialed host name
		}
		c.RootCAs.AddCert(authority)
		found = true
	}
	if !found {
		return nil, errors.New("there is no certificate in PEM: GET /v1/ca.pem (rondo ca) returns that of a cluster")
	}
	return c, nil
}
