package node

import (
	"context"
	"net"

	"github.com/rondodb/rondo/gossip"
	"github.com/rondodb/rondo/peer"
)

// Reroute makes the node send its replica traffic and gossip to the address that route returns for
// the network ("tcp" or "udp") and the address of another node. "rondo dev" uses it to put a simulated
// link between regions. Call it before New. route must be safe for concurrent use.
func (c *Config) Reroute(route func(network, addr string) string) {
	c.machine = realMachine()
	c.machine.adjust = func(part any) {
		switch config := part.(type) {
		case *gossip.Config:
			config.Route = route
		case *peer.Config:
			config.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, "tcp", route("tcp", addr))
			}
		}
	}
}
