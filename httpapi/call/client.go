package call

import (
	"net/netip"
	"slices"
	"strings"
)

// TrustedProxies lists the networks of the proxies whose X-Forwarded-For header a node believes.
//
// The header Forwarded is never read. A proxy maintains one of the two and passes on the other as the
// client sent it, so a node that read both would let clients choose their address.
type TrustedProxies []netip.Prefix

// loopbackNetworks are the addresses of the proxies on this machine.
var loopbackNetworks = TrustedProxies{netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("::1/128")}

// ForwardedClient returns the address for which a trusted proxy has forwarded the request. It returns
// false if the connection is not from such a proxy, or if the proxy has named no valid address.
//
// The result is for logs. It must never grant access, because a client that can connect from a trusted
// network can choose it.
func (c *Call) ForwardedClient() (netip.Addr, bool) {
	if !c.forwardedClient.IsValid() {
		c.forwardedClient = c.env.Proxies.client(c.Request.RemoteAddr, c.Request.Header["X-Forwarded-For"])
	}
	return c.forwardedClient, c.forwardedClient.IsValid()
}

// ClientAddress returns the client's address for logs. Behind a trusted proxy, that is an IP address,
// and proxy is the IP:PORT of the connection. Otherwise it is the latter, and proxy is "".
func (c *Call) ClientAddress() (client, proxy string) {
	if forwarded, ok := c.ForwardedClient(); ok {
		return forwarded.String(), c.Request.RemoteAddr
	}
	return c.Request.RemoteAddr, ""
}

// IsFromThisMachine reports whether a request has arrived over the loopback interface, and no trusted
// proxy has forwarded it for another machine.
func (c *Call) IsFromThisMachine() bool {
	peer := c.Request.RemoteAddr
	if _, isForwarded := c.ForwardedClient(); isForwarded {
		// Stop at the first other machine, even a trusted one: it could name a loopback address.
		return loopbackNetworks.client(peer, c.Request.Header["X-Forwarded-For"]).IsLoopback()
	}
	return parseHop(peer).IsLoopback()
}

// client returns the last address in the lines of an X-Forwarded-For header that is not a trusted proxy,
// or the zero value. Each proxy appends the address of its own peer, so whatever precedes an untrusted
// or malformed entry may be forged. If there is no untrusted one, the earliest proxy is the client.
func (p TrustedProxies) client(peer string, lines []string) netip.Addr {
	var client netip.Addr
	if len(lines) == 0 || !p.contain(parseHop(peer)) {
		return client
	}
	for _, line := range slices.Backward(lines) {
		for line != "" {
			comma := strings.LastIndexByte(line, ',')
			hop := parseHop(line[comma+1:])
			if !hop.IsValid() {
				return client
			}
			client = hop
			if !p.contain(hop) {
				return client
			}
			line = line[:max(comma, 0)]
		}
	}
	return client
}

func (p TrustedProxies) contain(address netip.Addr) bool {
	return slices.ContainsFunc(p, func(network netip.Prefix) bool { return network.Contains(address) })
}

// parseHop parses an IP address with an optional port, or returns the zero value. It removes the zone,
// which can be any text.
func parseHop(text string) netip.Addr {
	text = strings.TrimSpace(text)
	address, err := netip.ParseAddr(text)
	if err != nil {
		withPort, err := netip.ParseAddrPort(text)
		if err != nil {
			return netip.Addr{}
		}
		address = withPort.Addr()
	}
	return address.Unmap().WithZone("")
}
