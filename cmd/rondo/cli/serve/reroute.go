package serve

import (
	"cmp"
	"fmt"
)

// rerouteFlag is how "rondo dev" sends the traffic of its nodes through a simulated link. It is hidden
// and no setting, so neither the environment nor a configuration file can set it.
const rerouteFlag = "dev-reroute"

// RerouteFlag returns the flag of "rondo serve" that makes a node use relay instead of addr, on the
// network "tcp" or "udp". It may be repeated.
func RerouteFlag(network, addr, relay string) string {
	return fmt.Sprintf("--%s=%s/%s=%s", rerouteFlag, network, addr, relay)
}

// routes has the relays by NETWORK/ADDRESS.
type routes map[string]string

func (r routes) find(network, addr string) string {
	return cmp.Or(r[network+"/"+addr], addr)
}
