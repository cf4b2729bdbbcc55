package health

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
)

// udpWarnings returns one warning if UDP is blocked anywhere.
func udpWarnings(members []api.Member, reports []Report) []api.Warning {
	isBlocked := blockedEnds(reports)
	var names []string
	ports := map[string]bool{}
	for _, member := range members {
		if isBlocked[member.ID] {
			names = append(names, member.Name)
			ports[portOf(member.Gossip)] = true
		}
	}
	if len(names) == 0 {
		return nil
	}
	sortedPorts := slices.Sorted(maps.Keys(ports))
	return []api.Warning{{
		Code:    api.WarningUDPBlocked,
		Nodes:   names,
		Message: fmt.Sprintf("UDP to or from %s is blocked, which slows down failure detection: open UDP port %s between all nodes; with Docker, also publish it, as in %[3]s:%[3]s/udp.", nameList(names), humanize.AndList(sortedPorts), sortedPorts[0]),
	}}
}

// blockedEnds returns the IDs of the nodes whose firewalls best explain the failed round trips. Those
// fail for both ends of a link, so it picks the end that has more blocked links, or else both.
func blockedEnds(reports []Report) map[string]bool {
	type link struct{ a, b string }
	links := map[link]bool{}
	for _, report := range reports {
		for _, other := range report.UDPBlocked {
			links[link{a: min(report.ID, other), b: max(report.ID, other)}] = true
		}
	}
	counts := map[string]int{}
	for l := range links {
		counts[l.a]++
		counts[l.b]++
	}

	ends := map[string]bool{}
	for l := range links {
		if counts[l.a] >= counts[l.b] {
			ends[l.a] = true
		}
		if counts[l.b] >= counts[l.a] {
			ends[l.b] = true
		}
	}
	return ends
}

func portOf(addr string) string { return addr[strings.LastIndex(addr, ":")+1:] }
