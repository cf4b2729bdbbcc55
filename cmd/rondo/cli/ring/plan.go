package ring

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/health"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// planText describes a plan: its effect on each node, its cost and its risks, or why it is
// rejected.
func planText(plan *api.RingPlan) string {
	var out strings.Builder
	fmt.Fprintf(&out, "Ring %d: %s.\n", plan.Ring, health.PlanLine(plan))
	if len(plan.Refused) > 0 {
		for _, reason := range plan.Refused {
			fmt.Fprintf(&out, "Refused: %s\n", reason)
		}
		return out.String()
	}

	out.WriteString(movesText(plan) + "\n\n" + planNodesText(plan))
	if len(plan.Regions) > 1 {
		out.WriteString("\n" + planRegionsText(plan))
	}
	if len(plan.Zones) > max(1, len(plan.Regions)) { // some region has several zones
		out.WriteString("\n" + planZonesText(plan))
	}

	fmt.Fprintf(&out, "\nBalance: %s.\n", balanceText(plan))
	if plan.Redundancy != "" {
		fmt.Fprintf(&out, "Redundancy: %s.\n", strings.TrimSuffix(plan.Redundancy, "."))
	}
	if len(plan.Risk) > 0 {
		fmt.Fprintf(&out, "Risk:\n  - %s\n", strings.Join(plan.Risk, "\n  - "))
	}
	if len(plan.Unknown) > 0 {
		fmt.Fprintf(&out, "The sizes do not include %s, which did not respond.\n", shell.AndList(plan.Unknown))
	}
	return out.String()
}

// balanceText says how evenly the partitions are distributed before and after a change.
func balanceText(plan *api.RingPlan) string {
	// Compare the rounded numbers, so that the text never reports an invisible difference.
	before := fmt.Sprintf("%.2f", plan.Balance.Before)
	after := fmt.Sprintf("%.2f", plan.Balance.After)
	if before == after && after <= "1.01" {
		return "every node has its fair share of partitions"
	}
	return fmt.Sprintf("the fullest node has %s times its fair share of partitions", beforeAfterText(before, after))
}

// movesText says how many partition replicas a plan moves, and how that compares to the minimum.
func movesText(plan *api.RingPlan) string {
	if plan.Moves == 0 && plan.Bytes == 0 {
		return "No partition moves."
	}
	replicasBefore := 0
	replicasAfter := 0
	for _, node := range plan.Nodes {
		replicasBefore += node.PartitionsBefore
		replicasAfter += node.PartitionsAfter
	}

	comparison := ", as few as possible"
	switch {
	case plan.MinimumMoves == 0: // the shares are unchanged, and replicas move between zones
		comparison = ""
	case plan.Moves > plan.MinimumMoves:
		comparison = " (the minimum is " + shell.FormatCount(plan.MinimumMoves) + ")"
	}
	return fmt.Sprintf("%s of %s partition replicas move%s: about %s to transfer, %s.",
		shell.FormatCount(plan.Moves), shell.FormatCount(max(replicasBefore, replicasAfter)), comparison,
		shell.Bytes(plan.Bytes), shell.Plural(plan.Objects, "object"))
}

// planNodesText returns a table with the effect of a plan on each node.
func planNodesText(plan *api.RingPlan) string {
	table := shell.NewTable("NODE", "STATE", "ZONE", "WEIGHT", "PARTITIONS", "RECEIVES", "SENDS", "DATA")
	if len(plan.Regions) > 1 {
		table.AddRegionColumn()
	}
	for _, node := range plan.Nodes {
		partitions := beforeAfterText(shell.FormatCount(node.PartitionsBefore), shell.FormatCount(node.PartitionsAfter))
		data := beforeAfterText(shell.Bytes(node.BytesBefore), shell.Bytes(node.BytesAfter))
		table.AddRegionRow(node.Region, shell.Quote(node.Name), node.State, node.Zone, node.Weight, partitions, shell.Bytes(node.ReceivesBytes), shell.Bytes(node.SendsBytes), data)
	}
	return table.String()
}

// planRegionsText returns a table with the effect of a plan on each region.
func planRegionsText(plan *api.RingPlan) string {
	table := shell.NewTable("REGION", "ROLE", "NODES")
	for _, region := range plan.Regions {
		role := beforeAfterText(cmp.Or(string(region.RoleBefore), "none"), cmp.Or(string(region.RoleAfter), "none"))
		nodes := beforeAfterText(fmt.Sprint(region.NodesBefore), fmt.Sprint(region.NodesAfter))
		table.AddRow(region.Region, role, nodes)
	}
	return table.String()
}

// planZonesText returns a table with the effect of a plan on each zone.
func planZonesText(plan *api.RingPlan) string {
	table := shell.NewTable("ZONE", "NODES", "PARTITIONS")
	if len(plan.Regions) > 1 {
		table.AddRegionColumn()
	}
	for _, zone := range plan.Zones {
		nodes := beforeAfterText(fmt.Sprint(zone.NodesBefore), fmt.Sprint(zone.NodesAfter))
		partitions := beforeAfterText(shell.FormatCount(zone.PartitionsBefore), shell.FormatCount(zone.PartitionsAfter))
		table.AddRegionRow(zone.Region, zone.Zone, nodes, partitions)
	}
	return table.String()
}

// beforeAfterText formats a change as "before → after", or as a single value if nothing changes.
func beforeAfterText(before, after string) string {
	if before == after {
		return before
	}
	return before + " → " + after
}
