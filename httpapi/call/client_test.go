package call

import (
	"net/http"
	"net/netip"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestClientAddress(t *testing.T) {
	const proxy = "10.0.0.1:4000"
	env := &Env{Proxies: TrustedProxies{netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("fd00::/8")}}
	for _, c := range []struct {
		name, peer string
		lines      []string
		want       string
	}{
		{"no header", proxy, nil, proxy},
		{"one proxy", proxy, []string{"192.0.2.1"}, "192.0.2.1"},
		{"an untrusted peer", "192.0.2.9:4000", []string{"192.0.2.1"}, "192.0.2.9:4000"},
		{"a forged entry", proxy, []string{"127.0.0.1, 192.0.2.1"}, "192.0.2.1"},
		{"a forged line", proxy, []string{"10.0.0.2", "192.0.2.1"}, "192.0.2.1"},
		{"several proxies", proxy, []string{"127.0.0.1,192.0.2.1 , 10.0.0.3", "10.0.0.2"}, "192.0.2.1"},
		{"a client in the trusted network", proxy, []string{"10.0.0.3, 10.0.0.2"}, "10.0.0.3"},
		{"a malformed last entry", proxy, []string{"192.0.2.1, unknown"}, proxy},
		{"an empty last entry", proxy, []string{"192.0.2.1,"}, proxy},
		{"a malformed earlier entry", proxy, []string{"192.0.2.1, unknown, 10.0.0.2"}, "10.0.0.2"},
		{"a port", proxy, []string{"192.0.2.1:50000"}, "192.0.2.1"},
		{"IPv6", "[fd00::1%eth0]:4000", []string{"[2001:db8::1]:50000, fd00::2"}, "2001:db8::1"},
		{"IPv4 in IPv6", "[::ffff:10.0.0.1]:4000", []string{"::ffff:192.0.2.1"}, "192.0.2.1"},
		{"text in a zone", proxy, []string{"fe80::1%user=admin"}, "fe80::1"},
	} {
		header := http.Header{"X-Forwarded-For": c.lines, "Forwarded": {"for=192.0.2.7"}}
		call := Call{env: env, Request: &http.Request{RemoteAddr: c.peer, Header: header}}
		wantProxy := c.peer
		if c.want == c.peer {
			wantProxy = ""
		}
		client, proxy := call.ClientAddress()
		assert.Equal(t, c.want, client, c.name)
		assert.Equal(t, wantProxy, proxy, c.name)
	}
}
