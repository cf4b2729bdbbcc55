package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/antientropy"
	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cluster/topology"
	"github.com/rondodb/rondo/gossip"
	"github.com/rondodb/rondo/quorum/bucket"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/fields"
)

// topologyMembership adapts the membership to package topology.
type topologyMembership struct{ *members }

var _ topology.Membership = topologyMembership{}

// Nodes returns all members, and every other node that is alive.
func (m topologyMembership) Nodes() []topology.Node {
	seen := m.Membership.Nodes()
	out := make([]topology.Node, 0, len(seen))
	for _, n := range seen {
		out = append(out, topology.Node{
			ID:           n.ID,
			Name:         n.Name,
			Region:       n.Region,
			Zone:         n.Zone,
			Weight:       n.Weight,
			Alive:        n.Health != gossip.Dead,
			Unreachable:  n.Health == gossip.Unreachable,
			Incompatible: n.Incompatible,
			DeadFor:      n.DeadFor,
			Draining:     n.Draining,
			DiskFailed:   n.DiskFailed,
			WantsToJoin:  n.WantsToJoin,
			Ring:         n.LayoutVersion,
		})
	}
	return out
}

// topologyDataAdapter adapts anti-entropy to package topology.
type topologyDataAdapter struct {
	*antientropy.Repairer
	store    *storage.Store
	buckets  *bucket.Registry
	layout   func() *ring.Layout
	nodeName func(ring.NodeID) string
}

var _ topology.Data = topologyDataAdapter{}

// FreeSpace returns how many bytes the disk has left before merges are refused; 0 = unknown.
func (d topologyDataAdapter) FreeSpace() int64 {
	s := d.store.Stats()
	if s.TotalBytes == 0 {
		return 0
	}
	return max(s.FreeBytes-s.ReserveBytes/2, 1)
}

// StopRisks adds the risks of the store to those of anti-entropy.
func (d topologyDataAdapter) StopRisks(node ring.NodeID) []string {
	risks := d.Repairer.StopRisks(node)
	if node == d.store.NodeID() && d.store.LacksJournal() {
		risks = append(risks, "its journal was deleted, and is not restored yet, so a stop would lose recent writes: check its disk")
	}
	// This replica answers no query of such an index, and an upgrade may make the stopped one rebuild it too.
	d.store.Indexes().IndexBuilds(func(bucket, index string, done, keys int64) {
		if d.sharesKeysWith(node, bucket) {
			risks = append(risks, fmt.Sprintf("%s is building the index %s of bucket %s (%d of %d keys): wait until it has finished", d.nodeName(d.store.NodeID()), fields.Quote(index), ring.BucketName(bucket), done, keys))
		}
	})
	return risks
}

// sharesKeysWith reports whether this node and a different one own a common partition of a bucket.
func (d topologyDataAdapter) sharesKeysWith(other ring.NodeID, bucketID string) bool {
	self := d.store.NodeID()
	layout := d.layout()
	if layout == nil || other == self {
		return false
	}
	n := d.buckets.Get(bucketID).N
	for partition := range layout.Partitions() {
		if layout.Owns(self, partition, n) && layout.Owns(other, partition, n) {
			return true
		}
	}
	return false
}

// DiskSize returns the size of the volume in bytes; 0 = unknown.
func (d topologyDataAdapter) DiskSize() int64 { return d.store.Stats().TotalBytes }

// BucketSizes returns what this node holds of each bucket that has keys or a history, by name.
func (d topologyDataAdapter) BucketSizes() (map[string]topology.LocalBucketSize, error) {
	counts, err := d.store.Listing().KeyCounts()
	if err != nil {
		return nil, err
	}
	sizes := map[string]topology.LocalBucketSize{}
	for id, keys := range counts {
		if d.buckets.GenerationState(id) == ring.GenerationCurrent && ring.IsClientBucket(id) {
			sizes[ring.BucketName(id)] = topology.LocalBucketSize{Keys: keys}
		}
	}
	for name, history := range historySizes(d.buckets, d.store) {
		sizes[name] = topology.LocalBucketSize{Keys: sizes[name].Keys, History: history}
	}
	return sizes, nil
}

// bucketSettingsAdapter adapts the agreement on bucket settings to package quorum.
type bucketSettingsAdapter struct{ *instance }

func (a bucketSettingsAdapter) AwaitLayoutPropagation(ctx context.Context) (silent []string) {
	return a.topology.AwaitLayoutPropagation(ctx)
}

func (a bucketSettingsAdapter) AnyNodeEverStoredBucket(ctx context.Context, bucket string) (held bool, silent []string) {
	return a.topology.AnyNodeEverStoredBucket(ctx, bucket)
}

func (a bucketSettingsAdapter) ChangeSettings(ctx context.Context, change func(*ring.Layout) ([]byte, error)) error {
	err := a.topology.ChangeSettings(ctx, change)
	var e *topology.Error
	if !errors.As(err, &e) {
		return err
	}
	out := &request.Error{
		Code:    api.CodeQuorumUnavailable,
		Outcome: api.NotApplied,
		Err:     e.Err,
		Detail:  "the settings were not changed: " + e.Detail,
	}
	switch e.Code {
	case topology.Conflict:
		out.Code = api.CodeConflict
	case topology.Unknown:
		out.Code = api.CodeQuorumTimeout
		out.Outcome = api.Unknown
		out.Detail = "the change may have been applied, so check the bucket before you repeat it: " + e.Detail
	}
	return out
}

// prepareLayout validates a new layout and readies the store for it, before it takes effect.
func (in *instance) prepareLayout(old, next *ring.Layout) error {
	if err := in.buckets.PrepareLayout(next); err != nil {
		return fmt.Errorf("%w: read the settings of buckets: %w", gossip.ErrUndecodable, err)
	}
	if _, err := auth.Decode(next.Part(ring.Users)); err != nil {
		return fmt.Errorf("%w: read the list of users: %w", gossip.ErrUndecodable, err)
	}
	if old != nil && old.Version() == next.Version() {
		return nil // the ring is the same
	}
	if err := in.store.SetPartitions(next.Partitions()); err != nil {
		return fmt.Errorf("fit the store to ring %d: %w", next.Version(), err)
	}
	completesChange := old != nil && next.MinVersion() == old.Version()
	if completesChange {
		if err := in.store.Promises().EndWaivers(old.WaivesPromises); err != nil {
			return err
		}
	}
	return in.repairer.PrepareLayout(old, next)
}

// checkRegion refuses a --region that contradicts the ring, which may be nil. A member that is started
// without --region keeps the region that the ring has for it.
func (in *instance) checkRegion(layout *ring.Layout) error {
	if layout == nil || in.config.Region == ring.DefaultRegion {
		return nil
	}
	m, member := layout.Member(in.store.NodeID())
	if !member || m.Region == in.config.Region {
		return nil
	}
	return fmt.Errorf("--region (RONDO_REGION) is %s, but this node is a member in region %s, and a member cannot change its region: start it with --region %s; to move it, remove it from the ring and empty its data directory", in.config.Region, m.Region, m.Region)
}

// memberState returns a node's role in the ring, as GET /v1/cluster shows it.
func memberState(l *ring.Layout, id ring.NodeID) string {
	switch {
	case l == nil || !slices.ContainsFunc(l.AllMembers(), func(m ring.Member) bool { return m.ID == id }):
		return "none"
	case !l.IsMember(id):
		return "joining"
	case slices.Contains(l.LostMembers(), id):
		return "lost"
	case !l.WillBeMember(id):
		return "leaving"
	}
	return "member"
}

// ringFloorTimeout limits raising the ring floor at startup, when no write is in flight.
const ringFloorTimeout = 5 * time.Second

// restoreRingFloor restores a floor that this node may have acknowledged before it stopped: in the
// joint phase, it refuses requests that began under an earlier ring version.
func (in *instance) restoreRingFloor(ctx context.Context) error {
	layout := in.members.Membership.Layout()
	if layout == nil || layout.Phase() != ring.Joint {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, ringFloorTimeout)
	defer cancel()
	if err := in.coordinator.RaiseRingFloor(ctx, layout.Version()); err != nil {
		return fmt.Errorf("raise the floor to ring %d: %w", layout.Version(), err)
	}
	return nil
}

// members wraps the gossip membership for the coordinator. It reveals a layout only once the store
// has the layout's partition count.
type members struct {
	*gossip.Membership
	store   *storage.Store
	log     *slog.Logger
	checked atomic.Pointer[ring.Layout] // the last layout that was checked against the store
	failure atomic.Pointer[error]       // why the current layout does not fit the store
}

// Layout returns the current ring, or nil until there is one that fits the store. Only the first
// ring waits for the disk, to persist the partition count. After that, Layout never blocks, and may
// be called under a key's lock.
func (m *members) Layout() *ring.Layout {
	l := m.Membership.Layout()
	if l == m.checked.Load() || l == nil {
		return l
	}
	if err := m.store.SetPartitions(l.Partitions()); err != nil {
		if old := m.failure.Swap(&err); old == nil || (*old).Error() != err.Error() {
			m.log.Error("the store does not fit the ring", "error", err)
		}
		return nil
	}
	m.failure.Store(nil)
	m.checked.Store(l)
	return l
}

// Ready reports whether this node is in the ring and its store works, and if not, why. It is for the
// components below the API; instance.Ready decides about clients.
func (m *members) Ready() (bool, string) {
	if m.Layout() == nil {
		if err := m.failure.Load(); err != nil {
			return false, "the store does not fit the ring: " + (*err).Error()
		}
	}
	if ok, why := m.Membership.Ready(); !ok {
		return false, why
	}
	if err := m.store.Healthy(); err != nil {
		return false, "the store: " + err.Error()
	}
	return true, ""
}
