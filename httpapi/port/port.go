// Package port accepts client connections, and serves HTTP and HTTPS on the same TCP port. It sits
// between the listener and net/http, which parses the requests.
//
// It limits the number of connections, and what each one can cost before its client has
// authenticated. It also lets a handler check whether the client has disconnected.
//
// Files:
//
//	port.go           Port and its listener
//	conn.go           Conn: protocol detection, lingering close
//	headers.go        the limits of one request's headers
//	header_budget.go  the limit of all large headers together
//	conn_table.go     which connection to evict at the connection limit
//	tls.go            the TLS handshake
//	certificate.go    reloading a certificate from files
//	socket_*.go       peeking at a socket
package port

import (
	"cmp"
	"container/list"
	"crypto/tls"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/internal/rawtcp"
)

// HeaderTimeout is how long a client may take to send the headers of its first request, including the
// TLS handshake.
const HeaderTimeout = 5 * time.Second

// Config configures a Port.
type Config struct {
	MaxConnections int // open at the same time
	Logger         *slog.Logger

	// HeaderMemory limits the estimated bytes of memory for the large headers of all connections that
	// are not trusted; see Conn.TrustHeaders. 0 means 64 MiB.
	HeaderMemory int64

	// Certificate is used as tls.Config.GetCertificate. nil disables TLS.
	Certificate func(*tls.ClientHelloInfo) (*tls.Certificate, error)

	// RewriteError is called with each response that net/http writes itself because it cannot parse a
	// request. It returns a replacement, or nil to send the response unchanged.
	RewriteError func(response []byte) []byte
}

// Port is the endpoint to which clients connect. It is safe for concurrent use.
type Port struct {
	config      Config
	tlsConfig   *tls.Config // nil if TLS is disabled
	connections connTable
	headers     headerBudget
	open        atomic.Int64 // connections that have not finished closing, including evicted ones
	noLinger    atomic.Bool  // see DisableLinger
}

// New returns a port that has no listener yet.
func New(config Config) *Port {
	config.HeaderMemory = cmp.Or(config.HeaderMemory, defaultHeaderMemory)
	p := &Port{config: config}
	p.headers.config = &p.config
	p.connections.limit = config.MaxConnections
	p.connections.byClient = map[connOwner]*list.List{}
	if config.Certificate != nil {
		p.tlsConfig = newTLSConfig(config.Certificate)
	}
	return p
}

// OpenConnections returns the number of open connections.
func (p *Port) OpenConnections() int { return int(p.open.Load()) }

// DisableLinger makes Conn.Close return without waiting for the client from now on, even if the client
// then loses a response.
func (p *Port) DisableLinger() { p.noLinger.Store(true) }

// Listen wraps a listener so that its connections are of type *Conn. At the connection limit, each new
// connection evicts one of the client that has the most, so that no client can lock out the others.
func (p *Port) Listen(l net.Listener) net.Listener { return &listener{Listener: l, port: p} }

type listener struct {
	net.Listener
	port        *Port
	lastWarning time.Time // about the connection limit
}

// Accept waits for a connection. Only one goroutine may call it.
func (l *listener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	l.port.open.Add(1)
	conn := &Conn{Conn: rawtcp.Wrap(raw), port: l.port}
	evicted := l.port.connections.addOrEvict(conn)
	if evicted == nil {
		return conn, nil
	}

	evicted.Abort()
	if time.Since(l.lastWarning) > time.Minute {
		l.lastWarning = time.Now()
		config := &l.port.config
		config.Logger.Warn("connection limit reached; closing connections of the client that has the most: let clients keep fewer open, or raise the open file limit (LimitNOFILE, ulimit -Hn)",
			"connections", config.MaxConnections, "client", evicted.RemoteAddr())
	}
	return conn, nil
}
