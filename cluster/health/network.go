package health

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
)

// peerPortWarnings returns a warning for each node to which others cannot connect. Requests through
// that node may all succeed, so its own summary would not show the problem.
func peerPortWarnings(members []api.Member, reports []Report) (warnings []api.Warning) {
	for _, member := range members {
		var callers []string
		for _, report := range reports {
			if slices.Contains(report.PeerPortBlocked, member.ID) {
				callers = append(callers, report.Node)
			}
		}
		if len(callers) == 0 || member.Health == api.MemberDead {
			continue
		}
		warnings = append(warnings, api.Warning{
			Code:    api.WarningPeerPortBlocked,
			Nodes:   []string{member.Name},
			Message: fmt.Sprintf("%s cannot connect to %s at %s, although gossip reports it as running: open TCP port %s between them, or correct its RONDO_ADVERTISE.", nameList(callers), member.Name, member.Peer, portOf(member.Peer)),
		})
	}
	return warnings
}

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
