package node

import (
	"context"
	"strings"

	"github.com/rondodb/rondo/ring/topology"
)

// trackersOf is how far a node has come.
func trackersOf(h *simHost) topology.Progress {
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

// halfFilled reports whether a node has filled half of the groups that it gains.
func halfFilled(n *life) bool {
	f := n.repairer.Fill()
	return f.Groups > 0 && f.Left <= f.Groups/2
}

// filledBytes is what a node has taken in for the change under way, or for the last one.
func filledBytes(h *simHost) int64 {
	return h.running().repairer.Fill().Bytes
}

// weightsOf is what a node holds of each group.
func weightsOf(h *simHost) ([]topology.GroupSize, error) {
	return h.running().repairer.EstimateGroupSizes(context.Background())
}

// unretired says who may hold something that it does not own; "" where nobody.
func (s *simulation) unretired(version uint64) string {
	var out []string
	for _, h := range s.up() {
		if trackersOf(h).Retired < version {
			out = append(out, h.name)
		}
	}
	if len(out) == 0 {
		return ""
	}
	return strings.Join(out, " ") + " not retired"
}
