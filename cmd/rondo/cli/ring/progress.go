package ring

import (
	"fmt"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/health"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const barWidth = 20 // characters

// progressText describes the ring change in progress, with a row for each node that takes part.
func progressText(ring *api.Ring) string {
	text := health.ChangeLine(ring) + "\n"
	if waitsFor := health.BlockersLine(ring); waitsFor != "" {
		text += waitsFor + "\n"
	}
	if !ring.Changing() || ring.Change == nil {
		return text
	}

	table := shell.NewTable("NODE", "STATE", "PROGRESS", "RECEIVED", "RATE")
	for _, node := range ring.Change.Nodes {
		isHealthyMember := node.State == "member" && node.Health == "alive"
		if isHealthyMember && node.ReplicaGroupsLeft == 0 && node.Expected == 0 {
			continue // it receives nothing, or only empty partitions
		}

		var progress, received, rate string
		state := node.State
		switch {
		case node.Health != "alive" && node.State != "lost":
			state += ", " + node.Health // it cannot report its progress
		case node.ReplicaGroups > 0 || node.Expected > 0:
			progress = progressBar(transferredPercent(&node))
			received = shell.Bytes(node.Received)
			if node.Expected > node.Received {
				received += " of " + shell.Bytes(node.Expected)
			}
			if node.Rate > 0 {
				rate = shell.Bytes(int64(node.Rate)) + "/s"
			}
		}
		table.AddRow(shell.Quote(node.Name), state, progress, received, rate)
	}
	if rows := table.String(); rows != "" {
		text += "\n" + rows
	}
	return text
}

// transferredPercent returns how much of its new data a node has received. It counts bytes where it
// can, because partitions are transferred in parallel and all finish at about the same time.
func transferredPercent(node *api.NodeProgress) int64 {
	percent := health.Percent(int64(node.ReplicaGroups-node.ReplicaGroupsLeft), int64(node.ReplicaGroups))
	if node.Expected > 0 {
		percent = health.Percent(node.Received, node.Expected)
	}
	if node.ReplicaGroupsLeft > 0 {
		percent = min(percent, 99) // the expected size is only an estimate
	}
	return percent
}

// progressBar draws a percentage as a bar of barWidth characters.
func progressBar(percent int64) string {
	filled := int(barWidth * percent / 100)
	return fmt.Sprintf("[%s%s] %3d %%", strings.Repeat("#", filled), strings.Repeat("-", barWidth-filled), percent)
}
