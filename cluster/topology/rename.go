package topology

import (
	"context"
	"fmt"
	"slices"

	"github.com/rondodb/rondo/ring"
)

// canRenameSelf reports whether this member was started under a new name that the ring can take now.
// Each member proposes only its own name, so that outdated gossip cannot bring back an old one.
func (v *view) canRenameSelf() bool {
	l := v.layout
	if l.Phase() != ring.Stable || !l.IsMember(v.self) {
		return false
	}
	name := v.node(v.self).Name
	isUnknown := name == string(v.self) // see newView
	isInRing := slices.ContainsFunc(l.Members(), func(m ring.Member) bool { return m.Name == name })
	if isUnknown || isInRing {
		return false
	}

	// A removed member needs its name to rejoin.
	isReserved := slices.ContainsFunc(l.AutoRemovedMembers(), func(r ring.AutoRemoved) bool { return r.Name == name })
	return !isReserved && v.hasMajority(l)
}

// renameStep returns the step that records this member's current name in the ring.
func (m *Manager) renameStep(v *view) (name string, step stepFunc) {
	l := v.layout
	renamed := func() (*ring.Layout, error) { return l.RenameMember(v.self, v.node(v.self).Name) }
	return fmt.Sprintf("rename %d", l.Version()), func(ctx context.Context) error {
		return m.proposeStep(ctx, l, renamed, "recorded the new name of this member in the ring")
	}
}
