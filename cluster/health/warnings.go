package health

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
)

// Report holds the problems that only one node can know about. Nodes send it to each other.
type Report struct {
	Node string `json:"node"` // its name
	ID   string `json:"id"`

	Impairments []api.Impairment `json:"impairments,omitempty"` // its own
	Observed    []api.Impairment `json:"observed,omitempty"`    // those of other nodes

	// The IDs of the running nodes that it cannot reach over UDP.
	UDPBlocked []string `json:"udp_blocked,omitempty"`

	// Warnings are about the node itself. They name no node, so that equal ones can be merged.
	// The exception is api.WarningFormerMember, which is complete.
	Warnings []api.Warning `json:"warnings,omitempty"`
}

// Warnings lists the problems that follow from one node's view of the cluster and from the reports of
// any nodes. The result is never nil.
func Warnings(cluster *api.Cluster, reports []Report) []api.Warning {
	warnings := []api.Warning{}
	if conflict := cluster.Conflict; conflict != nil {
		nodes := []string{}
		for _, other := range conflict.Rings {
			nodes = append(nodes, other.Node)
		}
		warnings = append(warnings, api.Warning{Code: api.WarningRingConflict, Nodes: nodes, Message: "Ring conflict: " + conflict.Message + "."})
	}
	if removal := cluster.AutoRemoval; removal != nil && !isOutOfService(cluster) {
		warnings = append(warnings, api.Warning{Code: api.WarningAutoRemoval, Nodes: removal.Nodes, Message: removal.Message + describeRoomForRemoval(reports)})
	}
	warnings = append(warnings, mismatchWarnings(cluster.Members, reports)...)
	warnings = append(warnings, udpWarnings(cluster.Members, reports)...)
	return append(warnings, mergeOwnWarnings(reports)...)
}

// describeRoomForRemoval returns a sentence that qualifies any advice to remove a member if disks are
// full, and "" otherwise.
func describeRoomForRemoval(reports []Report) string {
	var full []string
	for _, report := range reports {
		full = append(full, nodesWith(report.Impairments, api.CauseDiskFull)...)
	}
	if len(full) == 0 {
		return ""
	}
	return " A removal stalls on full disks: first make room on " + nameList(full) + "."
}

func isOutOfService(cluster *api.Cluster) bool {
	return cluster.Fenced || cluster.Conflict != nil && cluster.Conflict.SupersededBy != ""
}

// mergeOwnWarnings combines the equal warnings of several nodes, and names those nodes.
func mergeOwnWarnings(reports []Report) []api.Warning {
	type problem struct{ code, message string }
	var merged []api.Warning
	affected := map[problem][]string{}
	for _, report := range reports {
		for _, warning := range report.Warnings {
			if warning.Code == api.WarningFormerMember {
				merged = append(merged, warning)
				continue
			}
			p := problem{code: warning.Code, message: warning.Message}
			affected[p] = append(affected[p], report.Node)
		}
	}

	for p, nodes := range affected {
		merged = append(merged, api.Warning{Code: p.code, Nodes: nodes, Message: "On " + nameList(nodes) + ": " + p.message})
	}
	slices.SortFunc(merged, func(a, b api.Warning) int {
		return cmp.Or(cmp.Compare(a.Code, b.Code), cmp.Compare(a.Message, b.Message))
	})
	return slices.CompactFunc(merged, func(a, b api.Warning) bool { return a.Message == b.Message })
}

// nameList lists nodes in a message, and abbreviates a long list.
func nameList(names []string) string {
	const maxShown = 8
	if len(names) <= maxShown {
		return humanize.AndList(names)
	}
	return fmt.Sprintf("%s (and %d more)", humanize.AndList(names[:maxShown]), len(names)-maxShown)
}
