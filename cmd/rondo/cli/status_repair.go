package cli

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// repairStatusText returns a table with the pending repair work and free disk space of each node,
// followed by warnings about anything that needs attention.
func repairStatusText(responses []shell.NodeResponse[*api.Node]) string {
	table := shell.NewTable("NODE", "LAST IN SYNC", "NOT YET IN SYNC", "RECOVERING", "HINTS", "TOMBSTONES", "DISK FREE")
	warnings := ""
	reportedGroups := map[string]bool{}
	for _, r := range responses {
		name := shell.Quote(r.Name)
		if r.Err != nil {
			table.AddRow(name, "", "", "", "", "", "")
			continue
		}
		node := r.Response
		for _, warning := range nodeWarnings(node, reportedGroups) {
			warnings += name + " " + warning + "\n"
		}

		lastInSync := ""
		if node.Repair.MaxSyncAgeS > 0 {
			lastInSync = shell.Ago(&node.Repair.MaxSyncAgeS)
		}
		hints := 0
		for _, pending := range node.Hints {
			hints += pending.Count
		}
		diskFree := ""
		if node.Disk.TotalBytes > 0 {
			diskFree = shell.Bytes(node.Disk.FreeBytes) + " of " + shell.Bytes(node.Disk.TotalBytes)
		}
		table.AddRow(name, lastInSync, shell.FormatCount(node.Repair.NeverInSync), shell.FormatCount(node.Repair.Recovering),
			shell.FormatCount(hints), tombstoneCount(node.Tombstones), diskFree)
	}

	warnings += shell.NodeErrorsText(responses)
	if warnings == "" {
		return table.String()
	}
	return table.String() + "\n" + warnings
}

// nodeWarnings returns the conditions on a node that deserve a line, each as a sentence without its
// subject. Every owner reports an oversized key group, so those in reportedGroups are skipped, and
// new ones are added to it.
func nodeWarnings(node *api.Node, reportedGroups map[string]bool) []string {
	var warnings []string
	warn := func(format string, args ...any) { warnings = append(warnings, fmt.Sprintf(format, args...)) }

	if !node.Ready && node.Reason != "" {
		warn("is not ready: %s", node.Reason)
	}
	if node.Disk.Full {
		warn("rejects new values: its free disk space is below the reserve of %s. Enlarge its volume, delete other files on it, or drop a bucket that you do not need.", shell.Bytes(node.Disk.ReserveBytes))
	}
	if node.Repair.Recovering > 0 {
		warn("lost data or has outdated data: it does not count in read quorums for %s until it has synced with all other replicas.", shell.Plural(node.Repair.Recovering, "partition"))
	}
	if node.Repair.CatchingUp > 0 {
		warn("is catching up on %s after a restart or loss of contact: reads with r=1 prefer other replicas until then.", shell.Plural(node.Repair.CatchingUp, "partition"))
	}
	for _, lossID := range node.Losses {
		warn("is recovering from loss %[1]s. If this persists, quorum reads fail for data that no other replica has: restore the node's old data, or accept the loss: rondo accept-loss %[1]s --node %[2]s", lossID, shell.QuoteWord(node.HTTP))
	}
	if node.Repair.DamagedObjects > 0 {
		warn("has found %s since it started: check its disk.", shell.Plural(node.Repair.DamagedObjects, "corrupt object"))
	}
	for _, group := range node.LargeGroups {
		name := group.Bucket + "/" + string(group.Group)
		if !reportedGroups[name] {
			warn("stores %s keys (%s) of group %s, which no ring change can split: use smaller groups, such as one per month.", shell.FormatCount(group.Keys), shell.Bytes(group.Bytes), shell.Quote(name))
		}
		reportedGroups[name] = true
	}
	if len(node.OversizedKeys) > 0 {
		first := node.OversizedKeys[0]
		warn("stores oversized keys, such as %s in the index %s.", shell.Quote(first.Bucket+"/"+string(first.Key)), first.Index)
	}
	for _, hints := range node.Hints {
		if hints.Count > 0 && hints.Error != "" {
			warn("stores %s for %s: %s.", shell.Plural(hints.Count, "hint"), shell.Quote(hints.Target), hints.Error)
		}
	}
	for _, build := range node.Indexes {
		warn("is building the index %s of bucket %s: %d of %s.", build.Index, build.Bucket, build.Done, shell.Plural(build.Keys, "key"))
	}
	if text := historySizeText(node.Histories); text != "" {
		warnings = append(warnings, text)
	}
	if node.Tombstones.BlockedBy != "" {
		warn("cannot collect %s%s: %s.", lowerBoundPrefix(node.Tombstones), shell.Plural(node.Tombstones.Waiting, "tombstone"), node.Tombstones.BlockedBy)
	}
	return warnings
}

// historySizeText describes the histories on a node, as a sentence without its subject. It is "" if they are empty.
func historySizeText(histories map[string]api.HistorySize) string {
	var total int64
	largest := ""
	for _, name := range slices.Sorted(maps.Keys(histories)) {
		total += histories[name].Bytes
		if histories[name].Bytes > histories[largest].Bytes {
			largest = name
		}
	}
	if total == 0 {
		return ""
	}
	size := histories[largest]
	return fmt.Sprintf("keeps %s of history; the largest is that of bucket %s (%s, %s).", shell.Bytes(total), largest, shell.Plural(size.Versions, "version"), shell.Bytes(size.Bytes))
}

// partitionsText lists the partitions of each node, and when each was last in sync with each of the
// other replicas.
func partitionsText(responses []shell.NodeResponse[*api.Node]) string {
	table := shell.NewTable("NODE", "PARTITION", "N", "MERKLE ROOT", "LAST IN SYNC", "IN READ QUORUM", "IN SYNC WITH")
	for _, node := range responses {
		if node.Err != nil {
			continue
		}
		for _, tree := range node.Response.Merkle {
			var peers []string
			for _, peer := range tree.Peers {
				text := shell.Quote(peer.Node) + " " + shell.Ago(peer.SyncAgeS)
				if peer.Error != "" {
					text += " (" + peer.Error + ")"
				}
				peers = append(peers, text)
			}
			inReadQuorum := "no"
			if tree.Synced {
				inReadQuorum = "yes"
			}
			table.AddRow(node.Name, tree.Partition, tree.N, tree.Root, shell.Ago(tree.SyncAgeS), inReadQuorum, strings.Join(peers, ", "))
		}
	}
	return cmp.Or(table.String(), "All partitions are empty.\n")
}
