package node

import (
	"cmp"
	"context"
	"time"

	"github.com/rondodb/rondo/gossip"
	"github.com/rondodb/rondo/ring"
)

// A node whose disk cannot be written leaves its work to others, but only to those whose disks are better.
// With shared storage, all may have the same fault.

// diskStateInterval is the time between checks of whether the state of the disk must be announced.
const diskStateInterval = time.Second

// announceDiskState keeps gossip.Node.DiskSuspect up to date until ctx ends. It needs its own goroutine,
// because watchClusterChanges may be waiting for the disk.
func (in *instance) announceDiskState(ctx context.Context) {
	for sleep(ctx, diskStateInterval) {
		in.members.SetDiskSuspect(in.store.IsDiskSuspect())
	}
}

// checkDisk returns nil unless writes to the store are known or expected to hang or fail.
func (in *instance) checkDisk() error { return cmp.Or(in.store.Healthy(), in.store.CheckProbes()) }

// isPeerWithWorkingDisk is false for this node, and for those that are down or stopping.
func (in *instance) isPeerWithWorkingDisk(id ring.NodeID) bool {
	n, known := in.members.Node(id)
	isServing := known && n.Health == gossip.Alive && !n.Draining
	return isServing && id != in.store.NodeID() && !n.DiskSuspect
}

// hasBetterDisk implements quorum.Config.HasBetterDisk.
func (in *instance) hasBetterDisk(id ring.NodeID) bool {
	return in.store.CheckProbes() != nil && in.isPeerWithWorkingDisk(id)
}

// regionHasWorkingDisk reports whether another member of this node's region could take over its clients.
func (in *instance) regionHasWorkingDisk(layout *ring.Layout) bool {
	working, _ := layout.CountInRegion(layout.RegionOf(in.store.NodeID()), in.isPeerWithWorkingDisk)
	return working > 0
}
