package antientropy

import (
	"fmt"
	"math"
	"slices"

	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// The names under which the store keeps the removalRecord.
const (
	removalMetaName  = "removal"
	losslessMetaName = "removal-lossless" // exists if removalRecord.lossless is set
)

// removalRecord says that this node was removed by a ring change that did not wait for it, so it may
// have writes that no owner has seen. The record is stored until all data from that time is handed
// off, even if an operator adds the node again before that.
type removalRecord struct {
	replicated []replicatedGroup // sorted by group

	// lossless means that no loss of data was accepted in this node's absence. Every write that a majority
	// had is then known to the owners, or was deleted.
	lossless bool
}

// replicatedGroup says that all versions of a group up to a timestamp reached a node that stayed in
// the ring. If the owners no longer know such a version, it was deleted.
type replicatedGroup struct {
	ring.ReplicaGroup
	upTo uint64
}

func (m *removalRecord) Wire(c *wire.Codec) {
	var sorted message.GroupListCodec
	wire.List(c, &m.replicated, 2+1, func(g *replicatedGroup) {
		sorted.WireNext(c, &g.ReplicaGroup)
		c.Uvarint(&g.upTo)
	})
}

// replicatedUpTo returns the timestamp of a group's replicatedGroup, or 0 if it has none.
func (m *removalRecord) replicatedUpTo(group ring.ReplicaGroup) uint64 {
	i, found := slices.BinarySearchFunc(m.replicated, group, replicatedGroup.Compare)
	if !found {
		return 0
	}
	return m.replicated[i].upTo
}

// wasRemovedAsLost reports whether a node may have been removed without handing over its data, between
// the layouts old (nil if there is none) and next.
func wasRemovedAsLost(old, next *ring.Layout, id ring.NodeID) bool {
	if next.IsMember(id) {
		return false
	}
	if old == nil {
		return true
	}
	missedChange := old.Version() < next.MinVersion()
	return old.IsMember(id) && (missedChange || slices.Contains(old.LostMembers(), id))
}

// recordRemoval stores the removalRecord if next reveals such a removal. It must run before any
// group loses its stable timestamp. The caller must hold transfer.evictMu.
func (r *Repairer) recordRemoval(old, next *ring.Layout) error {
	if !wasRemovedAsLost(old, next, r.self) {
		return nil
	}
	groups := r.config.Store.Groups()
	if old == nil && len(groups) == 0 {
		return nil // a new node
	}

	var record removalRecord
	for _, group := range groups {
		if old != nil && isOwner(old, group, r.self) {
			record.replicated = append(record.replicated, replicatedGroup{group, r.replicatedBeforeRemoval(old, next, group)})
		}
	}
	var lossless []byte
	if old != nil && next.IsLosslessSince(old) {
		lossless = []byte{1}
	}
	if err := r.config.Store.PutMeta(losslessMetaName, lossless); err != nil {
		return fmt.Errorf("record the removal of this node: %w", err)
	}
	r.noRemoval.Store(false)
	if err := r.config.Store.PutMeta(removalMetaName, wire.Marshal(nil, &record)); err != nil {
		return fmt.Errorf("record the removal of this node: %w", err)
	}
	return nil
}

// replicatedBeforeRemoval returns the timestamp for a replicatedGroup.
func (r *Repairer) replicatedBeforeRemoval(old, next *ring.Layout, group ring.ReplicaGroup) uint64 {
	// Every write begins on an owner in a primary region. This exempts a read replica.
	wasRemoved := func(id ring.NodeID) bool { return !next.IsMember(id) }
	if !slices.ContainsFunc(slices.Concat(old.PrimaryOwners(group.Partition, group.N)...), wasRemoved) {
		return math.MaxUint64
	}
	// The stable timestamp says what all owners had, which is of no use if none of them is left.
	if !slices.ContainsFunc(old.Owners(group.Partition, group.N), next.IsMember) {
		return 0
	}
	return r.config.Store.Timestamps(group).Stable
}

// loadRemoval returns the removalRecord, or nil if there is none.
func (r *Repairer) loadRemoval() (*removalRecord, error) {
	if r.noRemoval.Load() {
		return nil, nil
	}
	encoded, err := r.config.Store.GetMeta(removalMetaName)
	if err != nil || len(encoded) == 0 {
		return nil, err
	}
	var record removalRecord
	if err := wire.Unmarshal(wire.NewReader(encoded, storage.ErrCorrupt), &record); err != nil {
		return nil, fmt.Errorf("decode the record of this node's removal: %w", err)
	}
	lossless, err := r.config.Store.GetMeta(losslessMetaName)
	if err != nil {
		return nil, err
	}
	record.lossless = len(lossless) > 0
	return &record, nil
}

// clearRemoval deletes the removalRecord. layout must be stable, and this
// node must have neither leftovers nor object hints under it. The caller must hold transfer.evictMu.
func (r *Repairer) clearRemoval(layout *ring.Layout) error {
	record, err := r.loadRemoval()
	if err != nil {
		return err
	}
	if record == nil {
		r.noRemoval.Store(true)
		return nil
	}
	for group := range groupsInPartitions(0, layout.Partitions()) {
		if !r.config.Store.TreeReady(group) {
			return nil // the rebuild may find more leftovers
		}
	}
	return r.config.Store.PutMeta(removalMetaName, nil)
}
