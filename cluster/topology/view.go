package topology

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/rondodb/rondo/ring"
)

// view is the cluster as this node sees it at one moment. It is immutable once it is in use.
type view struct {
	self   ring.NodeID
	layout *ring.Layout // nil if none is known
	nodes  []Node       // sorted by id; includes all members, joining nodes and this node

	hasRingConflict bool // see conflictAdvice
}

// newView combines the layout with the known nodes: it adds nodes that only the layout names, and
// replaces this node's entry by its own state.
func newView(self ring.NodeID, layout *ring.Layout, nodes []Node, own Progress) *view {
	all := map[ring.NodeID]Node{}
	if layout != nil {
		for _, m := range layout.AllMembers() {
			all[m.ID] = Node{ID: m.ID, Name: m.Name, Region: m.Region, Zone: m.Zone, Weight: m.Weight}
		}
	}
	for _, n := range nodes {
		all[n.ID] = n
	}

	n := all[self]
	n.ID = self
	n.Name = cmp.Or(n.Name, string(self))
	n.Alive = true
	n.DeadFor = 0
	n.Progress = own
	if layout != nil {
		n.Ring = layout.Version()
	}
	all[self] = n

	byID := func(a, b Node) int { return cmp.Compare(a.ID, b.ID) }
	return &view{self: self, layout: layout, nodes: slices.SortedFunc(maps.Values(all), byID)}
}

// applyReports adds the nodes' own reports. It must be called before the view is shared.
func (v *view) applyReports(reports map[ring.NodeID]progressReport) {
	for i := range v.nodes {
		n := &v.nodes[i]
		rep, responded := reports[n.ID]
		if responded && n.ID != v.self {
			n.Ring = max(n.Ring, rep.Ring)
			n.Progress = rep.Progress
		}
	}
}

// inLayout reports whether the node is a member or a joining node.
func (v *view) inLayout(id ring.NodeID) bool {
	_, ok := v.layout.Member(id)
	return ok
}

// nodeIndex returns the index of a node in v.nodes.
func (v *view) nodeIndex(id ring.NodeID) (int, bool) {
	return slices.BinarySearchFunc(v.nodes, id, func(n Node, id ring.NodeID) int {
		return cmp.Compare(n.ID, id)
	})
}

// node returns a node. If it is unknown, the result has only an id and is not alive.
func (v *view) node(id ring.NodeID) Node {
	if at, ok := v.nodeIndex(id); ok {
		return v.nodes[at]
	}
	return Node{ID: id, Name: string(id)}
}

// name returns the node's display name. The name in the layout takes precedence.
func (v *view) name(id ring.NodeID) string {
	if v.layout != nil {
		if m, ok := v.layout.Member(id); ok {
			return m.Name
		}
	}
	return cmp.Or(v.node(id).Name, string(id))
}

// names returns the sorted names of nodes.
func (v *view) names(ids []ring.NodeID) []string {
	out := make([]string, 0, len(ids))
	for _, id := range ids {
		out = append(out, v.name(id))
	}
	slices.Sort(out)
	return out
}

// liveMembers lists the live members.
func (v *view) liveMembers() []ring.NodeID {
	var out []ring.NodeID
	for _, m := range v.layout.Members() {
		if v.node(m.ID).Alive {
			out = append(out, m.ID)
		}
	}
	return out
}

// liveNodes lists the live nodes, by id.
func liveNodes(v *view) []ring.NodeID {
	var out []ring.NodeID
	for _, n := range v.nodes {
		if n.Alive {
			out = append(out, n.ID)
		}
	}
	return out
}

// isLost reports whether the change in progress does not wait for the node.
func (v *view) isLost(id ring.NodeID) bool { return slices.Contains(v.layout.LostMembers(), id) }

// proposerRank returns this node's position in the order in which members propose steps: the number
// of live members before it, not counting lost ones. A lost member that is back still proposes
// steps, since it has a vote. Members of read replicas have no vote, but can propose too. rank
// returns false if this node is not a member.
func (v *view) proposerRank() (int, bool) {
	if v.layout == nil || !v.layout.IsMember(v.self) {
		return 0, false
	}
	rank := 0
	for _, m := range v.layout.Members() {
		if m.ID == v.self {
			break
		}
		if n := v.node(m.ID); n.Alive && !n.Draining && !v.isLost(m.ID) {
			rank++
		}
	}
	return rank, true
}

// nodeFilter says which nodes a name may refer to.
type nodeFilter int

const (
	memberNode nodeFilter = iota // in the current ring
	newNode                      // not a member
)

// resolveNodeName finds a node by name or id. If several nodes have the name, it prefers the wanted
// kind, then live nodes. A newcomer must be alive if possible, whatever dead node had the name
// before. A member that was restarted under another name is also found by that name, unless another
// node matches.
func (v *view) resolveNodeName(name string, want nodeFilter) (Node, error) {
	if name == "" {
		return Node{}, newError(Invalid, "empty node name: give the name or the id of each node")
	}
	if at, ok := v.nodeIndex(ring.NodeID(name)); ok {
		return v.nodes[at], nil
	}

	var found []Node
	for _, n := range v.nodes {
		if v.name(n.ID) == name || n.Name == name {
			found = append(found, n)
		}
	}
	alive := func(n Node) bool { return n.Alive }
	if want == newNode {
		found = filterOrKeepAll(found, alive)
	}
	found = filterOrKeepAll(found, func(n Node) bool { return v.layout.IsMember(n.ID) == (want == memberNode) })
	found = filterOrKeepAll(found, func(n Node) bool { return v.name(n.ID) == name })
	found = filterOrKeepAll(found, alive)

	switch len(found) {
	case 0:
		return Node{}, newError(NotFound, "there is no node %q: no member or live node has this name or id", name)
	case 1:
		return found[0], nil
	}
	ids := make([]string, 0, len(found))
	for _, n := range found {
		ids = append(ids, string(n.ID))
	}
	return Node{}, newError(Invalid, "%d nodes are called %q: use the id instead, one of %s", len(found), name, strings.Join(ids, ", "))
}

// filterOrKeepAll returns the nodes that match, or all nodes if none does.
func filterOrKeepAll(nodes []Node, matches func(Node) bool) []Node {
	var out []Node
	for _, n := range nodes {
		if matches(n) {
			out = append(out, n)
		}
	}
	if len(out) == 0 {
		return nodes
	}
	return out
}
