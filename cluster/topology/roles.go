package topology

import (
	"slices"

	"github.com/rondodb/rondo/ring"
)

// changeRoles says what each node must do in a layout's change. It is immutable. Its lists are
// sorted by id.
type changeRoles struct {
	layout    *ring.Layout
	mustAck   []ring.NodeID // the participants: all nodes that are not lost must acknowledge the Joint version
	mustSync  []ring.NodeID // nodes that gain data, catch up, or leave and must hand off their hints
	receivers []ring.NodeID // nodes that gain data
}

// newRoles iterates over all partitions, so it should be called once per layout.
func newRoles(l *ring.Layout) *changeRoles {
	r := &changeRoles{layout: l}
	if l == nil || l.Phase() == ring.Stable {
		return r
	}

	gains := map[ring.NodeID]bool{}
	for p := range l.Partitions() {
		for n := 1; n <= ring.MaxReplicas; n++ {
			for _, id := range l.NewOwners(p, n) {
				gains[id] = true
			}
		}
	}

	// The owners of a replica group that shrinks catch up too, if it holds keys.
	allCatchUp := l.StayingOwnersMustSync() || len(l.RegionsShrunkBelow(ring.MaxReplicas)) > 0
	for _, m := range l.AllMembers() {
		if slices.Contains(l.LostMembers(), m.ID) {
			continue
		}
		r.mustAck = append(r.mustAck, m.ID)
		if gains[m.ID] || allCatchUp || !l.WillBeMember(m.ID) {
			r.mustSync = append(r.mustSync, m.ID)
		}
		if gains[m.ID] {
			r.receivers = append(r.receivers, m.ID)
		}
	}
	return r
}

// addedAndRemoved returns the names of the nodes that the change in progress adds and removes.
func addedAndRemoved(l *ring.Layout) (adds, removes []string) {
	adds = []string{}
	removes = []string{}
	for _, m := range l.AllMembers() {
		if !l.IsMember(m.ID) {
			adds = append(adds, m.Name)
		} else if !l.WillBeMember(m.ID) {
			removes = append(removes, m.Name)
		}
	}
	slices.Sort(adds)
	slices.Sort(removes)
	return adds, removes
}

// isParticipant reports whether the node must acknowledge the change.
func (r *changeRoles) isParticipant(id ring.NodeID) bool { return slices.Contains(r.mustAck, id) }

// allAcked reports whether all nodes have acknowledged the joint version.
func (r *changeRoles) allAcked(v *view) bool { return len(r.nodesNotAcked(v)) == 0 }

// nodesNotAcked, nodesNotSynced and nodesNotConnected list the nodes for which the respective field
// of Progress is still below the layout's version.

func (r *changeRoles) nodesNotAcked(v *view) []Node {
	return r.laggingNodes(v, r.mustAck, func(t Progress) uint64 { return t.Acked })
}

func (r *changeRoles) nodesNotSynced(v *view) []Node {
	return r.laggingNodes(v, r.mustSync, func(t Progress) uint64 { return t.Synced })
}

func (r *changeRoles) nodesNotConnected(v *view) []Node {
	return r.laggingNodes(v, r.mustAck, func(t Progress) uint64 { return t.Reached })
}

// laggingNodes lists the nodes whose progress has not reached the layout's version. It ignores the
// progress of a node that announces an older ring.
func (r *changeRoles) laggingNodes(v *view, ids []ring.NodeID, progress func(Progress) uint64) []Node {
	var out []Node
	for _, id := range ids {
		n := v.node(id)
		if n.Ring < r.layout.Version() || progress(n.Progress) < r.layout.Version() {
			out = append(out, n)
		}
	}
	return out
}

// deadNodes lists the participants that are dead or unresponsive.
func (r *changeRoles) deadNodes(v *view) []Node {
	var out []Node
	for _, id := range r.mustAck {
		if n := v.node(id); !n.Alive || n.Unresponsive {
			out = append(out, n)
		}
	}
	return out
}

// canAdvance reports whether the change can take its next step.
func (r *changeRoles) canAdvance(v *view) bool {
	switch r.layout.Phase() {
	case ring.Transferring:
		// Requests depend on the new owners from the next step on. That step should be short, so it
		// begins only when all nodes are alive.
		return len(r.deadNodes(v)) == 0 && len(r.nodesNotSynced(v)) == 0 && len(r.nodesNotConnected(v)) == 0
	case ring.Joint:
		return r.allAcked(v) && len(r.nodesNotSynced(v)) == 0
	}
	return false
}

// isJointPhaseBlocked reports whether phase Joint is blocked by a dead or unresponsive participant.
// Even a node that has acknowledged and synced is needed: others compare data with the former
// owners, and requests depend on the new ones.
func (r *changeRoles) isJointPhaseBlocked(v *view) bool {
	return r.layout.Phase() == ring.Joint && !r.canAdvance(v) && len(r.deadNodes(v)) > 0
}
