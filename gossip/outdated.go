package gossip

import (
	"errors"
	"fmt"
	"time"

	"github.com/rondodb/rondo/ring"
)

// A node can know of a newer layout of its cluster, and fail to adopt it. Its ring, settings and users
// are then outdated. Only failed attempts count as evidence: a busy node that is merely slow stays ready.

// ErrUndecodable means that this build cannot read a layout, which must be from a later release.
// Config.Prepare wraps it for the parts that are opaque to this package.
var ErrUndecodable = errors.New("upgrade this node to the release of the others, because it cannot decode their ring, settings or users")

// undecodableLayout describes the newest layout that has failed with ErrUndecodable.
type undecodableLayout struct {
	position layoutPosition
	reason   string // for Ready
}

// NeedsUpgrade reports whether the cluster has a newer layout that this build cannot decode. The node is
// then OutOfService, and must trust none of its users. That lasts even if it loses contact with the
// cluster, until it restarts or adopts a later layout. NeedsUpgrade never blocks.
func (m *Membership) NeedsUpgrade() bool { return m.upgradeReason() != "" }

// upgradeReason explains NeedsUpgrade, or returns "".
func (m *Membership) upgradeReason() string {
	undecodable := m.local.undecodable.Load()
	if undecodable == nil || !positionOf(m.layout()).before(undecodable.position) {
		return ""
	}
	return undecodable.reason
}

// recordUndecodable takes this node out of service. err wraps ErrUndecodable. The caller holds mu.
func (lm *layoutManager) recordUndecodable(position layoutPosition, err error) {
	if lm.layout() == nil {
		return // it serves nothing, and may yet follow another ring
	}
	if known := lm.local.undecodable.Load(); known != nil && !known.position.before(position) {
		return
	}
	reason := fmt.Sprintf("this node serves no data: %v", err)
	lm.local.undecodable.Store(&undecodableLayout{position: position, reason: reason})
	lm.log.Error(reason, "revision", position.revision)
}

// failedAdoptions is an unbroken series of failures to get a layout that a live node announces.
type failedAdoptions struct {
	own   *ring.Layout // the layout that this node has had throughout
	first time.Time
	last  time.Time
	err   error // of the last attempt
}

// recordAdoptionResult extends the series of failures, or ends it if err is nil. own is the layout from
// before the attempt. Only layoutLoop calls it.
func (lm *layoutManager) recordAdoptionResult(own *ring.Layout, err error) {
	if err == nil {
		lm.failures.Store(nil)
		return
	}
	now := time.Now()
	failures := &failedAdoptions{own: own, first: now, last: now, err: err}
	if previous := lm.failures.Load(); previous != nil && previous.own == own {
		failures.first = previous.first
	}
	lm.failures.Store(failures)
}

// IsOutdated reports whether this node keeps failing to fetch or to save a layout that another node has,
// although it is not isolated. It is then not Ready, but serves what it can.
func (m *Membership) IsOutdated() bool { return m.outdatedReason() != "" }

// outdatedReason explains IsOutdated, or returns "".
func (m *Membership) outdatedReason() string {
	l := m.layout()
	failures := m.layouts.failures.Load()
	if l == nil || failures == nil || failures.own != l {
		return ""
	}
	if failures.last.Sub(failures.first) < isolatedAfter || m.table.isIsolated(l) {
		return ""
	}
	return fmt.Sprintf("its ring, settings and users are outdated: %v; check its disk and its connections to the other nodes", failures.err)
}
