package gossip

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/rondodb/rondo/ring"
)

// A forced failover begins a new epoch of the ring without some members (see ring.Epoch). They may
// still be running, or come back with their disks. The survivors treat them like nodes of another
// ring. An excluded node keeps its old layout, so that its data can still be read. Once it has seen
// the new layout it is fenced, even after a restart: it accepts no more writes, and serves only
// reads that salvage its data, unless it becomes a survivor of a still later rebuild. In this package,
// a rebuild counts as a forced failover.

var errFenced = errors.New("a rebuild or a forced failover has excluded this node from the cluster")

const fencedReason = `this node is fenced: a rebuild or a forced failover has excluded it from the cluster, and it serves neither reads nor writes; if that cluster is healthy, save any data that exists only here (GET /v1/export/BUCKET?salvage=true, or rondo export --salvage), then stop it and empty its data directory; start it again only if no other node has taken its place; but if that cluster is permanently lost, keep this data: stop the remaining nodes of that cluster, and preview a rebuild on this node with POST /v1/cluster/ring {"rebuild":true,"dry_run":true}`

// Fenced reports whether this node knows that a forced failover has excluded it. It never blocks.
func (m *Membership) Fenced() bool { return m.local.isFenced() }

// FencedBy returns the newest epoch that excludes this node, or 0 if it is not fenced. It never blocks.
func (m *Membership) FencedBy() ring.Epoch {
	if !m.Fenced() {
		return 0
	}
	return ring.Epoch(m.local.fencedBy.Load())
}

// IsFencedFrom reports whether this node is fenced, and another one has continued in a later epoch. It
// never blocks.
func (m *Membership) IsFencedFrom(id ring.NodeID) bool {
	n := m.table.currentView().nodes[id]
	return m.Fenced() && n != nil && ring.Epoch(n.meta.Epoch) > m.layout().Epoch()
}

// fencedNode is the last contact with a node that a forced failover has excluded.
type fencedNode struct {
	name  string
	metAt time.Time
}

// FencedNodes returns the names of the excluded nodes that were met within the last minute, by gossip address.
func (m *Membership) FencedNodes() map[string]string {
	m.table.mu.Lock()
	defer m.table.mu.Unlock()
	names := map[string]string{}
	for addr, n := range m.table.fenced {
		if time.Since(n.metAt) < time.Minute {
			names[addr] = n.name
		}
	}
	return names
}

func (s *ringState) isFenced() bool {
	l := s.layout.Load()
	return l != nil && ring.Epoch(s.fencedBy.Load()) > l.Epoch()
}

// WasInRing reports whether this node may have been a member, or was joining until that was cancelled.
// It never blocks.
func (m *Membership) WasInRing() bool { return m.local.history.Load() != neverMember }

// mayHoldDataOfEpoch reports whether this node may hold data of the epoch of its layout. A node that is
// only waiting to join holds none, so it need not be fenced, and follows a forced failover.
func (lm *layoutManager) mayHoldDataOfEpoch(l *ring.Layout) bool {
	return isMemberOrJoining(l, lm.config.Self) || lm.local.history.Load() != neverMember
}

// fenceSelf records that the epoch of a layout excludes this node. It returns errFenced, unless the
// record cannot be written. The caller holds mu.
func (lm *layoutManager) fenceSelf(by *ring.Layout) error {
	epoch := uint64(by.Epoch())
	if lm.local.fencedBy.Load() >= epoch {
		return errFenced
	}
	if err := lm.config.Meta.PutMeta(metaFenced, binary.BigEndian.AppendUint64(nil, epoch)); err != nil {
		return fmt.Errorf("record that this node is fenced: %w", err)
	}
	lm.local.fencedBy.Store(epoch)
	lm.log.Error(fencedReason, "ring", by.Version())

	lm.table.refresh()
	lm.announce.Notify()
	return errFenced
}

func (lm *layoutManager) loadFenced() error {
	epoch, err := lm.loadNumber(metaFenced)
	lm.local.fencedBy.Store(epoch)
	return err
}

// isExcludedByFailover reports whether a node of this cluster is in an older epoch than l, which
// may be nil, and will never enter that of l.
func isExcludedByFailover(l *ring.Layout, id ring.NodeID, announced *nodeMeta) bool {
	if l == nil || announced.ClusterID != l.ClusterID() || ring.Epoch(announced.Epoch) >= l.Epoch() {
		return false
	}
	return !l.AdmitsFrom(ring.Epoch(announced.Epoch), id)
}
