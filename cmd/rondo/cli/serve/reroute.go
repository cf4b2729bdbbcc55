package serve

import "cmp"

// rerouteFlag lets "rondo dev" send the traffic of its nodes through a simulated link. It is
// hidden, and is not a node setting, so neither the environment nor a configuration file can set
// it. wan.Link.RelayNode builds its values.
const rerouteFlag = "dev-reroute"

// relayTable maps "NETWORK/ADDRESS" to the address of a relay.
type relayTable map[string]string

// lookup returns the relay for an address, or the address itself if it has none.
func (r relayTable) lookup(network, addr string) string {
	return cmp.Or(r[network+"/"+addr], addr)
}
