package gossip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
)

// sockets is memberlist's transport with two changes: the advertised address may be a host name,
// and Shutdown ends dials and state syncs at once instead of after their timeouts.
type sockets struct {
	*memberlist.NetTransport
	advertise net.IP          // the address that other nodes dial
	port      int             // the port that other nodes dial
	ctx       context.Context // ends at Shutdown
	cancel    context.CancelFunc
}

// openSockets listens on TCP and UDP at the configured address.
func (a *agent) openSockets(ctx context.Context) (*sockets, error) {
	bind, port, err := a.resolveEndpoint(ctx, a.config.Bind)
	if err != nil {
		return nil, fmt.Errorf("bind gossip: %w", err)
	}
	advertise := bind
	advertisePort := 0
	if a.config.Advertise != "" {
		advertise, advertisePort, err = a.resolveEndpoint(ctx, a.config.Advertise)
		if err != nil {
			return nil, fmt.Errorf("find the address to advertise: %w", err)
		}
	}
	if advertise.IsUnspecified() {
		return nil, fmt.Errorf("other nodes cannot dial the advertised address %s: set --advertise (RONDO_ADVERTISE) to one of this host's addresses", advertise)
	}

	config := &memberlist.NetTransportConfig{
		BindAddrs: []string{bind.String()},
		BindPort:  port,
		Logger:    newLogBridge(a.log, func() {}),
	}
	t, err := memberlist.NewNetTransport(config)
	for range 10 { // a free TCP port may be in use for UDP
		if err == nil || port != 0 || !strings.Contains(err.Error(), "address already in use") {
			break
		}
		t, err = memberlist.NewNetTransport(config)
	}
	if err != nil {
		return nil, fmt.Errorf("bind gossip at %s: %w", a.config.Bind, err)
	}

	if advertisePort == 0 {
		advertisePort = t.GetAutoBindPort()
	}
	s := &sockets{NetTransport: t, advertise: advertise, port: advertisePort}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s, nil
}

// resolveEndpoint resolves a host to its first address, IPv4 before IPv6, and parses the port.
func (a *agent) resolveEndpoint(ctx context.Context, addr string) (net.IP, int, error) {
	host, p, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, 0, err
	}
	port, err := strconv.Atoi(p)
	if err != nil || host == "" {
		return net.IPv4zero, port, err
	}
	ips, err := a.lookupHost(ctx, host)
	if err != nil {
		return nil, 0, err
	}
	v4 := slices.IndexFunc(ips, func(ip net.IP) bool { return ip.To4() != nil })
	return ips[max(v4, 0)], port, nil
}

// lookupHost returns the addresses of a host, at least one.
func (a *agent) lookupHost(ctx context.Context, host string) ([]net.IP, error) {
	if ip := net.ParseIP(host); ip != nil {
		return []net.IP{ip}, nil
	}
	ips, err := a.config.Resolve(ctx, host)
	if err == nil && len(ips) == 0 {
		err = errors.New("no address")
	}
	if err != nil {
		return nil, fmt.Errorf("look up %q: %w", host, err)
	}
	return ips, nil
}

// FinalAdvertiseAddr returns the address that was chosen when the sockets opened.
func (s *sockets) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	ip := s.advertise
	if ip4 := ip.To4(); ip4 != nil {
		ip = ip4
	}
	return ip, s.port, nil
}

func (s *sockets) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	dialer := net.Dialer{Timeout: timeout}
	c, err := dialer.DialContext(s.ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	// Shutdown closes the connection. Its user then gets an error and closes it again.
	stop := context.AfterFunc(s.ctx, func() { _ = c.Close() })
	return dialedConn{Conn: c, stopAutoClose: stop}, nil
}

func (s *sockets) DialAddressTimeout(a memberlist.Address, d time.Duration) (net.Conn, error) {
	return s.DialTimeout(a.Addr, d)
}

// Shutdown closes the listeners and every connection that was dialed.
func (s *sockets) Shutdown() error {
	s.cancel()
	return s.NetTransport.Shutdown()
}

// routedSockets sends everything to the addresses that Config.Route returns.
type routedSockets struct {
	*sockets
	route func(network, addr string) string
}

func (r routedSockets) WriteTo(b []byte, addr string) (time.Time, error) {
	return r.sockets.WriteTo(b, r.route("udp", addr))
}

func (r routedSockets) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	return r.WriteTo(b, a.Addr)
}

func (r routedSockets) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return r.sockets.DialTimeout(r.route("tcp", addr), timeout)
}

func (r routedSockets) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return r.DialTimeout(a.Addr, timeout)
}

// dialedConn is a connection that Shutdown closes.
type dialedConn struct {
	net.Conn
	stopAutoClose func() bool // cancels the close at Shutdown
}

func (d dialedConn) Close() error {
	d.stopAutoClose()
	return d.Conn.Close()
}

// countingTransport counts the bytes of the packets that a transport sends.
type countingTransport struct {
	memberlist.Transport
	sent *atomic.Uint64
}

var _ memberlist.NodeAwareTransport = countingTransport{}

func (c countingTransport) WriteTo(b []byte, addr string) (time.Time, error) {
	c.sent.Add(uint64(len(b)))
	return c.Transport.WriteTo(b, addr)
}

func (c countingTransport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	return c.WriteTo(b, a.Addr)
}

func (c countingTransport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return c.DialTimeout(a.Addr, timeout)
}
