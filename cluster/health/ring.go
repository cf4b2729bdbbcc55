package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
)

// minSecondsForEstimate is how long a transfer must run before its rate predicts the time left.
const minSecondsForEstimate = 5

// ChangeLine describes the ring change in progress, or the cleanup after the last one, in one
// sentence.
func ChangeLine(ring *api.Ring) string {
	change := ring.Change
	switch {
	case change == nil && ring.Changing():
		return fmt.Sprintf("Ring %d, %s: this node has no details of the change.", ring.Ring, ring.Phase)
	case change == nil:
		return fmt.Sprintf("Ring %d is stable: no change is in progress.", ring.Ring)
	case !ring.Changing() && len(change.WaitsFor) == 0:
		return fmt.Sprintf("Ring %d is stable.", ring.Ring)
	case !ring.Changing():
		return fmt.Sprintf("Ring %d is stable; %s.", ring.Ring, strings.Join(change.WaitsFor, "; "))
	}
	leaves := slices.DeleteFunc(slices.Clone(change.Removes), func(name string) bool {
		return slices.Contains(change.Lost, name)
	})
	text := fmt.Sprintf("Ring %d, %s for %s: %s; ", ring.Ring, ring.Phase,
		humanize.Seconds(change.SinceS), describeChange(change.Regions, change.Adds, leaves, change.Lost))
	if ring.Phase == "joint" {
		return text + "all members switch over to the new owners."
	}
	text += describeTransfer(change)
	if change.Rate > 0 {
		text += ", " + humanize.Bytes(int64(change.Rate)) + "/s"
	}
	if change.Limit > 0 {
		text += " (at most " + humanize.Bytes(change.Limit) + "/s per node)"
	}
	if change.RemainingS != nil && change.SinceS >= minSecondsForEstimate {
		text += ", about " + humanize.Seconds(*change.RemainingS) + " left"
	}
	return text + "."
}

// BlockersLine describes what blocks the ring change. It returns "" if nothing does, or if data is
// being transferred without errors.
func BlockersLine(ring *api.Ring) string {
	change := ring.Change
	if !ring.Changing() || change == nil || len(change.WaitsFor) == 0 {
		return ""
	}
	smooth := ring.Phase == "transferring" && change.Rate > 0
	for _, n := range change.Nodes {
		smooth = smooth && n.Error == "" && (n.Health == "alive" || n.State == "lost")
	}
	if smooth {
		return ""
	}
	return "Waiting: " + strings.Join(change.WaitsFor, "; ") + "."
}

// ChangeText returns ChangeLine and BlockersLine on one line.
func ChangeText(ring *api.Ring) string {
	return strings.TrimSpace(ChangeLine(ring) + " " + BlockersLine(ring))
}

// PlanLine describes the regions that a plan changes, and the nodes that join and leave.
func PlanLine(p *api.RingPlan) string {
	names := map[string][]string{} // by state
	for _, n := range p.Nodes {
		names[n.State] = append(names[n.State], n.Name)
	}
	return describeChange(p.Regions, names["joins"], names["leaves"], names["lost"])
}

func describeChange(regions []api.PlanRegion, joins, leaves, lost []string) string {
	var parts []string
	for _, r := range regions {
		switch {
		case r.RoleBefore == r.RoleAfter:
		case r.RoleBefore == "":
			parts = append(parts, fmt.Sprintf("region %s is added as a %s", r.Region, r.RoleAfter))
		case r.RoleAfter == "":
			parts = append(parts, fmt.Sprintf("region %s is removed", r.Region))
		default:
			parts = append(parts, fmt.Sprintf("region %s becomes a %s", r.Region, r.RoleAfter))
		}
	}
	if len(parts) == 0 || len(joins)+len(leaves)+len(lost) > 0 {
		parts = append(parts, describeMembers(joins, leaves, lost))
	}
	return strings.Join(parts, ", ")
}

// describeMembers says which nodes join and leave. lost nodes are dead, and leave too.
func describeMembers(joins, leaves, lost []string) string {
	if len(joins)+len(leaves)+len(lost) == 0 {
		return "the same members, with different weights or zones"
	}
	if len(joins) == 1 && slices.Equal(joins, append(slices.Clone(leaves), lost...)) {
		return "a new " + humanize.Quote(joins[0]) + " replaces the old one"
	}
	var parts []string
	for _, w := range []struct {
		names     []string
		one, more string
	}{
		{joins, "joins", "join"},
		{leaves, "leaves", "leave"},
		{lost, "is dead and leaves", "are dead and leave"},
	} {
		switch len(w.names) {
		case 0:
		case 1:
			parts = append(parts, humanize.Quote(w.names[0])+" "+w.one)
		default:
			parts = append(parts, humanize.AndList(w.names)+" "+w.more)
		}
	}
	return strings.Join(parts, ", ")
}

// describeTransfer describes the progress of the data transfer.
func describeTransfer(change *api.RingProgress) string {
	if change.BytesTotal > 0 && change.BytesDone == 0 {
		return humanize.Bytes(change.BytesTotal) + " to move"
	}
	if change.BytesTotal > 0 {
		return fmt.Sprintf("%d %% of %s moved", Percent(change.BytesDone, change.BytesTotal), humanize.Bytes(change.BytesTotal))
	}
	left := 0
	all := 0
	for _, n := range change.Nodes {
		left += n.ReplicaGroupsLeft
		all += n.ReplicaGroups
	}
	return fmt.Sprintf("%d %% compared, nothing to move so far", Percent(int64(all-left), int64(all)))
}

// Percent returns done as a percentage of all, rounded down so that 100 means complete.
func Percent(done, all int64) int64 {
	if all <= 0 || done >= all {
		return 100
	}
	return 100 * max(done, 0) / all
}
