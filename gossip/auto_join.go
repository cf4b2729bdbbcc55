package gossip

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/ring"
)

// A node that has never been in a ring asks to join the one that it finds, and so does a member that
// was removed automatically. A node that an operator removed, or whose join was cancelled, does not
// ask. To remember this after a restart, it writes its membership history to disk before the layout
// that implies it.

// The values of a node's membership history. The highest value that has ever applied counts.
const (
	neverMember = iota // never in a ring, or dropped from a change because it was dead
	lostData           // has lost its data, and may have been a member
	wasJoining         // was being added until that was cancelled
	wasMember
)

// historyNames are the values of the membership history as they are stored on disk.
var historyNames = [...]string{
	neverMember: "",
	lostData:    "forgot",
	wasJoining:  "joiner",
	wasMember:   "member",
}

// parseMembershipHistory decodes the stored membership history. An unknown or missing value is
// neverMember.
func parseMembershipHistory(record []byte) int {
	return max(slices.Index(historyNames[:], string(record)), neverMember)
}

// historyImpliedBy returns this node's membership history as implied by the step from layout old to
// next. old may be nil, and next too if old is.
func (lm *layoutManager) historyImpliedBy(old, next *ring.Layout) int {
	self := lm.config.Self
	if old != nil && old.IsMember(self) || next != nil && next.IsMember(self) {
		return wasMember
	}
	dropped := isMemberOrJoining(old, self) && !isMemberOrJoining(next, self)
	if dropped && next.Phase() == ring.Stable && next.MinVersion() == old.MinVersion() {
		return wasJoining // the owners have not changed, so the change was cancelled
	}
	return neverMember
}

// loadHistory reads the membership history, and updates it if data was lost or a loss was accepted.
func (lm *layoutManager) loadHistory() error {
	record, err := lm.config.Meta.GetMeta(metaHistory)
	if err != nil {
		return fmt.Errorf("load the membership history: %w", err)
	}
	stored := parseMembershipHistory(record)
	history := stored
	switch {
	case lm.config.AcceptLoss && stored == lostData:
		history = neverMember
	case lm.config.LostData && !lm.config.AcceptLoss && record == nil:
		history = lostData
	}
	if history != stored {
		if err := lm.config.Meta.PutMeta(metaHistory, []byte(historyNames[history])); err != nil {
			return fmt.Errorf("record the loss of data in the membership history: %w", err)
		}
	}

	// A salvaged database may have lost the record and kept the layout.
	lm.local.history.Store(uint32(max(history, lm.historyImpliedBy(nil, lm.layout()))))
	return nil
}

// saveHistory updates the membership history on disk before next is written. The caller holds mu.
func (lm *layoutManager) saveHistory(old, next *ring.Layout) error {
	record, err := lm.config.Meta.GetMeta(metaHistory)
	if err != nil {
		return fmt.Errorf("save the membership history: %w", err)
	}
	history := lm.historyImpliedBy(old, next)
	if history <= parseMembershipHistory(record) {
		return nil
	}
	if err := lm.config.Meta.PutMeta(metaHistory, []byte(historyNames[history])); err != nil {
		return fmt.Errorf("save the membership history: %w", err)
	}
	return nil
}

// wantsToJoin reports whether this node asks to be added to the ring. Only a node with a layout
// does: before that, it may still be bound by a proposal to form another ring. The caller holds mu.
func (t *nodeTable) wantsToJoin(l *ring.Layout) bool {
	enabled := t.config.AutoJoin && len(t.config.Join) > 0
	if !enabled || l == nil {
		return false
	}
	mayAsk := t.local.history.Load() == neverMember || l.WasAutoRemoved(t.config.Self)
	isNew := !isMemberOrJoining(l, t.config.Self) && mayAsk
	stopping := t.duplicateIDErr != nil || t.own.isDraining()
	return isNew && !stopping && !t.hasNameClashWithDeadMember(l)
}

// longLivedAfter is longer than it takes to detect a dead node.
const longLivedAfter = time.Minute

// hasNameClashWithDeadMember reports whether a dead member with this node's name was once alive at
// the same time as this node. Then two machines share a name by mistake, and this one must not
// replace the other when that one reboots. The caller holds mu.
func (t *nodeTable) hasNameClashWithDeadMember(l *ring.Layout) bool {
	return slices.ContainsFunc(l.AllMembers(), func(member ring.Member) bool {
		e := t.entries[member.ID]
		if member.Name != t.config.Name || e == nil {
			return false
		}
		return !e.up && e.longLived
	})
}

// Replaced reports whether this node was a member, and another node has its name in the ring now. It
// never blocks.
func (m *Membership) Replaced() bool {
	return m.local.history.Load() == wasMember && m.IsNameTaken(m.config.Self, m.config.Name)
}

// IsNameTaken reports whether a node is outside the ring, in which another one has its name. It never blocks.
func (m *Membership) IsNameTaken(id ring.NodeID, name string) bool {
	l := m.layout()
	hasName := func(member ring.Member) bool { return member.Name == name }
	return l != nil && !isMemberOrJoining(l, id) && slices.ContainsFunc(l.AllMembers(), hasName)
}

// notMemberReason returns why this node is not in the ring that it knows, and what to do.
func (m *Membership) notMemberReason(l *ring.Layout) string {
	if m.Replaced() {
		return "was replaced by another node with the same name: stop this node, and delete its data directory once the cluster is healthy"
	}
	if l.WasAutoRemoved(m.config.Self) {
		return "was removed from the ring automatically while it was down: " + m.notJoinedReason()
	}
	var cause string
	switch m.local.history.Load() {
	case lostData:
		cause = "has lost its data, and may have been removed from the ring"
	case wasJoining:
		cause = "was being added to the ring, and that was cancelled"
	case wasMember:
		cause = "was removed from the ring"
	default:
		return fmt.Sprintf("not a member of ring %d yet: %s", l.Version(), m.notJoinedReason())
	}
	return fmt.Sprintf(`%s: this node coordinates requests and owns no data; add it again with POST /v1/cluster/ring {"add":[%q]} (rondo ring add %s)`, cause, m.config.Name, humanize.Arguments("", m.config.Name))
}

// notJoinedReason returns why this node has not been added automatically yet.
func (m *Membership) notJoinedReason() string {
	reason := ""
	if m.config.NotJoinedReason != nil {
		reason = m.config.NotJoinedReason()
	}
	return cmp.Or(reason, "waiting to be added")
}
