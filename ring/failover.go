package ring

import (
	"errors"
	"fmt"
	"math"
	"slices"
)

// Epoch identifies a history of layouts. Within an epoch, the voters agree on every revision. A
// forced failover begins another epoch without their agreement, while the old one may continue on
// the other side of a network partition. The first epoch is 0.
//
// The upper 16 bits count the forced failovers. The lower ones order the failovers from one epoch.
type Epoch uint64

const epochOrderBits = 48

// Failovers returns the number of forced failovers that led to the epoch, including abandoned ones.
func (e Epoch) Failovers() int { return int(e >> epochOrderBits) }

// lineage records the origin of an epoch. It is zero in the first epoch.
type lineage struct {
	epoch  Epoch
	parent Epoch  // the epoch from which the forced failover started
	forkAt uint64 // the version of the parent epoch on which the failover was based

	rebuilt bool // the failover was a rebuild
}

// failoverGap is how many versions a forced failover skips. The old epoch may still produce
// versions, but never this many. So the rules for outdated versions reject all its replica
// messages, and its ballots are lower than all in the new epoch.
const failoverGap = 10_000

// ErrForced means that the change in progress is a forced failover, which cannot be undone.
var ErrForced = errors.New("a rebuild or a forced failover cannot be cancelled: the old members are fenced")

// Epoch returns the layout's epoch.
func (l *Layout) Epoch() Epoch { return l.lineage.epoch }

// ParentEpoch returns the epoch in which the last forced failover began.
func (l *Layout) ParentEpoch() Epoch { return l.lineage.parent }

// ForkVersion returns the version on which the last forced failover was based, or 0 if there was
// none.
func (l *Layout) ForkVersion() uint64 { return l.lineage.forkAt }

// IsForcedFailover reports whether the change in progress is a forced failover, which may be a rebuild.
func (l *Layout) IsForcedFailover() bool { return l.change.forced }

// IsRebuild reports whether the change in progress is a rebuild: see Rebuild.
func (l *Layout) IsRebuild() bool { return l.change.forced && l.lineage.rebuilt }

// WasRebuilt reports whether the layout's epoch began with a rebuild.
func (l *Layout) WasRebuilt() bool { return l.lineage.rebuilt }

// ForceFailover returns the first layout of a new epoch: a change to the survivors, which must be
// Members, in which all other members are lost and the loss of data is accepted. It replaces a
// change that is in progress. order has 48 bits, and must differ from that of any other failover
// from this epoch: if two such epochs come into contact, the one with the lower order is fenced.
func (l *Layout) ForceFailover(survivors []Member, order uint64) (*Layout, error) {
	for _, m := range survivors {
		if !l.IsMember(m.ID) {
			return nil, fmt.Errorf("force a failover: %s is not a member of ring %d", m.Name, l.version)
		}
	}
	return l.beginEpoch(survivors, l.Epoch(), order)
}

// Rebuild is ForceFailover to survivors and new nodes. At least one of the members must be a survivor
// in a primary region, because the new nodes have no vote until the change is complete. The new
// epoch also outranks fencedBy, which is the newest epoch that has fenced a survivor, or 0.
func (l *Layout) Rebuild(members []Member, fencedBy Epoch, order uint64) (*Layout, error) {
	next, err := l.beginEpoch(members, max(l.Epoch(), fencedBy), order)
	if err != nil {
		return nil, err
	}
	next.lineage.rebuilt = true
	next.updateEncoding()
	return next, nil
}

// beginEpoch returns the first layout of a new epoch, which changes the ring to these members. Its
// epoch and version exceed those of outranked, which is at least that of l.
func (l *Layout) beginEpoch(members []Member, outranked Epoch, order uint64) (*Layout, error) {
	failovers := outranked.Failovers() + 1
	gap := failoverGap * uint64(failovers-l.Epoch().Failovers())
	overflows := l.Revision() > math.MaxUint64-2*gap || failovers > math.MaxUint16
	if overflows || order>>epochOrderBits != 0 {
		return nil, fmt.Errorf("force a failover: no epoch follows ring %d", l.version)
	}

	to, err := l.WithMembers(members)
	if err != nil {
		return nil, err
	}
	var lost []NodeID
	for _, m := range l.members {
		if !to.IsMember(m.ID) {
			lost = append(lost, m.ID)
		}
	}

	from := *l
	from.version += gap - 1
	from.lineage = lineage{
		epoch:  Epoch(failovers)<<epochOrderBits | Epoch(order),
		parent: l.Epoch(),
		forkAt: l.version,
	}
	from.change.forced = true
	from.change.lossAccepted = true
	return from.nextVersion(Transferring, l.placement, &to.placement, lost, l.change.minVersion)
}

// Succession is how a node reacts to a layout that it receives from another node of its cluster.
type Succession uint8

// The possible reactions.
const (
	Ignore Succession = iota // the layout is older, or of a superseded epoch
	Adopt                    // the layout replaces the node's own
	Fence                    // a forced failover has excluded the node: it must reject reads and writes
)

// DecideSuccession decides how node self, which has this layout, reacts to another layout.
//
// A node enters an epoch only from its parent epoch, and only if it takes part. So it follows at most
// one of two failovers from the same epoch. A failover completes only when all its survivors have
// followed it, so two that share a survivor never both complete, unless an operator removes that
// node.
func (l *Layout) DecideSuccession(other *Layout, self NodeID) Succession {
	switch {
	case other.Epoch() == l.Epoch() && other.Revision() > l.Revision():
		return Adopt
	case other.Epoch() <= l.Epoch():
		return Ignore
	case other.AdmitsFrom(l.Epoch(), self):
		return Adopt
	}
	return Fence
}

// AdmitsFrom reports whether a node may enter this layout's epoch from an earlier one: as a survivor,
// or as a new node of a rebuild.
func (l *Layout) AdmitsFrom(earlier Epoch, id NodeID) bool {
	takesPart := l.IsSurvivingMember(id) || l.IsRebuild() && l.WillBeMember(id)
	return earlier == l.ParentEpoch() && takesPart
}

// IsSurvivingMember reports whether the node is a member and is not in LostMembers.
func (l *Layout) IsSurvivingMember(id NodeID) bool {
	return l.IsMember(id) && !slices.Contains(l.change.lost, id)
}
