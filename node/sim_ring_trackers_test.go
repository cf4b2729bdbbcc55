package node

import (
	"context"
	"strings"

	"github.com/rondodb/rondo/cluster/topology"
)

// progressOf returns a node's progress in the current ring change.
func progressOf(h *simHost) topology.Progress {
	n := h.running()
	out := topology.Progress{Synced: n.repairer.Synced(), Retired: n.repairer.Retired()}
	if p := n.topology.LocalProgress(); p != nil {
		for _, self := range p.Nodes {
			if self.ID == string(h.id) {
				out.Acked = self.Acked
			}
		}
	}
	return out
}

// halfFilled reports whether a node has received half of its new replica groups.
func halfFilled(n *instance) bool {
	f := n.repairer.TransferStatus()
	return f.Groups > 0 && f.Left <= f.Groups/2
}

// filledBytes returns the bytes that a node has received for the current or last ring change.
func filledBytes(h *simHost) int64 {
	return h.running().repairer.TransferStatus().Bytes
}

// groupSizesOf returns the size of each replica group on a node.
func groupSizesOf(h *simHost) ([]topology.GroupSize, error) {
	return h.running().repairer.EstimateGroupSizes(context.Background())
}

// pendingCleanup lists the nodes that have not completed cleanup for a ring version, or returns "" if
// there are none.
func (s *simulation) pendingCleanup(version uint64) string {
	var out []string
	for _, h := range s.up() {
		if progressOf(h).Retired < version {
			out = append(out, h.name)
		}
	}
	if len(out) == 0 {
		return ""
	}
	return strings.Join(out, " ") + " not retired"
}
