package topology

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// The rules in this file apply to an automatic removal in addition to those for every ring change.
// Each describe function returns an obstacle for operators, or "" if there is none.

// maxDiskUse is how full a disk may be after it has received the data of removed members, in percent.
// The rest is for compactions and new writes.
const maxDiskUse = 80

// removalLimit is how many members a region of this size may lose without an operator.
func removalLimit(members int) int { return max(1, members/10) }

// describeOutage describes why the dead nodes look like a network partition, or the outage of a
// zone or a region. Such nodes usually return together with their data, and re-replicating it would
// load the remaining nodes when they can least afford it.
func (v *view) describeOutage(dead []ring.NodeID) string {
	if v.layout.IsRebuild() {
		return "a rebuild is in progress"
	}
	if v.layout.IsForcedFailover() {
		return "a forced failover is in progress"
	}
	type zone struct{ region, name string }
	deadInRegion := map[string]int{}
	deadInZone := map[zone]int{}
	zoneSizes := map[zone]int{}
	for _, m := range v.layout.Members() {
		zoneSizes[zone{m.Region, m.Zone}]++
		if slices.Contains(dead, m.ID) {
			deadInRegion[m.Region]++
			deadInZone[zone{m.Region, m.Zone}]++
		}
	}

	advice := "bring them back, or remove them with " + removeRequest(v.names(dead)...)
	if gone := regionsWithoutMajority(v.layout, func(id ring.NodeID) bool { return v.node(id).Alive }); len(gone) > 0 {
		return fmt.Sprintf("half or more of the members%s are down, which needs an operator", regionSuffix(v.layout, gone[0]))
	}
	for _, m := range v.layout.Members() {
		z := zone{m.Region, m.Zone}
		if m.Zone != "" && deadInZone[z] > 1 && 2*deadInZone[z] >= zoneSizes[z] {
			return fmt.Sprintf("%d of %d members of zone %s%s are down, which looks like a zone outage: %s", deadInZone[z], zoneSizes[z], m.Zone, regionSuffix(v.layout, m.Region), advice)
		}
	}
	for _, region := range v.layout.Regions() {
		if limit := removalLimit(region.Members); deadInRegion[region.Name] > limit {
			return fmt.Sprintf("%d of %d members%s are down at once, and the limit is %d: %s", deadInRegion[region.Name], region.Members, regionSuffix(v.layout, region.Name), limit, advice)
		}
	}
	return ""
}

// describeFailedDisk names a node that only looks dead, because it cannot reopen its store. It returns
// with its data when its disk works again.
func (v *view) describeFailedDisk(dead []ring.NodeID) string {
	for _, id := range dead {
		if n := v.node(id); n.DiskFailed {
			return fmt.Sprintf("the disk of %s has failed: repair or replace the disk, or use %s", n.Name, removeRequest(v.names(dead)...))
		}
	}
	return ""
}

// describeShrinkage describes why a region has lost too many members already. Otherwise a fault that
// kills one node after another, such as the load that each removal adds, could erode the cluster.
func (v *view) describeShrinkage(dead []ring.NodeID) string {
	pending := cmp.Or(v.layout.TargetLayout(), v.layout)
	for _, region := range pending.Regions() {
		vacant := pending.Vacancies(region.Name)
		leaving, _ := pending.CountInRegion(region.Name, func(id ring.NodeID) bool {
			return v.layout.IsMember(id) && slices.Contains(dead, id)
		})
		limit := removalLimit(region.Members + len(vacant))
		if len(vacant) > 0 && leaving > 0 && len(vacant)+leaving > limit {
			return fmt.Sprintf("the cluster has already removed %s, and shrinks by at most %s%s without an operator: add nodes, or use %s", joinNames(vacant), humanize.Plural(limit, "member"), regionSuffix(v.layout, region.Name), removeRequest(v.names(dead)...))
		}
	}
	return ""
}

// weakBucket is a bucket whose acknowledged writes may be on the disks of less than a majority.
type weakBucket struct {
	Name string
	N    int // its replica count
	Acks int // see acknowledgingDisks
}

// acknowledgingDisks returns on how many disks of a region a bucket's default levels put a write.
//
// With dw=0, the write is in the journals of w replicas, which reach their disks unless the power fails
// first. The bucket has accepted that risk. With any other dw, the write must survive a power failure
// too, so only the replicas that have fsynced it count.
func acknowledgingDisks(b request.Bucket) int {
	if b.DW == request.None {
		return b.W.RequiredReplicas(b.N)
	}
	return min(b.W.RequiredReplicas(b.N), b.DW.RequiredReplicas(b.N))
}

// weakBuckets lists, sorted by name, the buckets whose default levels need less than a majority. It
// omits buckets with n=1, which the rules of every ring change cover.
func weakBuckets(all map[string]request.Bucket) []weakBucket {
	var weak []weakBucket
	for name, b := range all {
		acks := acknowledgingDisks(b)
		if b.N > 1 && acks < request.Quorum.RequiredReplicas(b.N) {
			weak = append(weak, weakBucket{Name: name, N: b.N, Acks: acks})
		}
	}
	slices.SortFunc(weak, func(a, b weakBucket) int { return cmp.Compare(a.Name, b.Name) })
	return weak
}

// describeWeakWrites names a bucket whose acknowledged writes may be missing on all remaining owners.
// The rule for every ring change (ring.MayLoseData) covers only writes that a majority acknowledged.
func (r *autoRemover) describeWeakWrites(ctx context.Context, v *view, dead []ring.NodeID) string {
	buckets := weakBuckets(r.config.Buckets.All())
	if len(buckets) == 0 {
		return ""
	}
	s := &planner{view: v, recovering: r.manager.fetchRecoveringGroups(ctx, v)}
	return s.describeWeakBucket(buckets, slices.Concat(dead, v.layout.LostMembers()))
}

// describeWeakBucket names the first bucket that may lose a write together with the lost members.
func (s *planner) describeWeakBucket(buckets []weakBucket, lost []ring.NodeID) string {
	missing := map[int]int{} // by replica count
	for _, b := range buckets {
		if _, known := missing[b.N]; !known {
			missing[b.N] = s.mostMissingOwners(b.N, lost)
		}
		if missing[b.N] < b.Acks {
			continue
		}
		advice := "restart the dead members, or use " + removeRequest(s.names(lost)...)
		if b.Acks <= 1 {
			return fmt.Sprintf("bucket %s acknowledges writes that are on at most one disk (w or dw is 1), so a dead member may have the only replica: %s", b.Name, advice)
		}
		return fmt.Sprintf("bucket %s acknowledges writes that are on %d disks, and %d owners of a partition are dead or have lost data: %s", b.Name, b.Acks, missing[b.N], advice)
	}
	return ""
}

// mostMissingOwners returns the highest number of lost or recovering owners that a partition with a
// lost owner has in one primary region. A read replica acknowledges no write.
func (s *planner) mostMissingOwners(n int, lost []ring.NodeID) int {
	most := 0
	for p := range s.layout.Partitions() {
		recovering := s.recoveringOwners(s.layout, ring.ReplicaGroup{Partition: p, N: n})
		for _, owners := range s.layout.PrimaryOwners(p, n) {
			missing := slices.DeleteFunc(slices.Clone(owners), func(id ring.NodeID) bool {
				return !slices.Contains(lost, id) && !slices.Contains(recovering, id)
			})
			if slices.ContainsFunc(missing, func(id ring.NodeID) bool { return slices.Contains(lost, id) }) {
				most = max(most, len(missing))
			}
		}
	}
	return most
}

// describeOptOut names the members on which automatic removal is turned off. One is enough.
func (v *view) describeOptOut(reports map[ring.NodeID]progressReport) string {
	var off []ring.NodeID
	for _, id := range v.liveMembers() {
		if reports[id].AutoRemoveS < 0 {
			off = append(off, id)
		}
	}
	switch len(off) {
	case 0:
		return ""
	case len(v.liveMembers()):
		return "--auto-remove (RONDO_AUTO_REMOVE) is off"
	}
	return "--auto-remove (RONDO_AUTO_REMOVE) is off on " + joinNames(v.names(off))
}

// timeUntilRemoval returns how much longer the dead nodes must stay dead. Every live member must
// consider them dead now, and a majority of the voters must have seen each of them dead for the
// longest period that any member is configured with. So the clock or the restart of a single node
// neither hastens nor delays a removal.
func (v *view) timeUntilRemoval(dead []ring.NodeID, reports map[ring.NodeID]progressReport) (remaining time.Duration, obstacle string) {
	period := 0.0
	for _, witness := range v.liveMembers() {
		rep, responded := reports[witness]
		if !responded {
			return 0, v.name(witness) + " does not respond, and a ring change needs every member"
		}
		period = max(period, rep.AutoRemoveS)
		for _, id := range dead {
			if _, isDead := rep.AbsentS[id]; !isDead {
				return 0, fmt.Sprintf("%s can still reach %s: check the network", v.name(witness), v.name(id))
			}
		}
	}

	shortest := period
	for _, id := range dead {
		var deadTimes []float64
		for _, voter := range v.layout.Voters() {
			deadTimes = append(deadTimes, reports[voter.ID].AbsentS[id])
		}
		slices.Sort(deadTimes)
		seenByMajority := deadTimes[(len(deadTimes)-1)/2]
		shortest = min(shortest, max(seenByMajority, 0))
	}
	return time.Duration((period - shortest) * float64(time.Second)), ""
}

// describeZoneLoss describes how the change that begins with next would reduce the number of zones
// over which replicas are spread. That includes the outage of a zone with a single member.
func describeZoneLoss(next *ring.Layout, replicaCounts []int) string {
	end := next.TargetLayout()
	for _, region := range end.Regions() {
		for _, n := range append([]int{api.DefaultReplicas}, replicaCounts...) {
			if zoneSpread(end, region.Name, n) < zoneSpread(next, region.Name, n) {
				return fmt.Sprintf("replicas%s (n=%d) would be spread over fewer zones: start a new node in the same zone and use %s, or use %s", regionSuffix(end, region.Name), n, replaceRequest("DEAD", "NEW"), removeRequest("DEAD"))
			}
		}
	}
	return ""
}

// zoneSpread sums, over all partitions, the number of zones in a region that have a replica.
func zoneSpread(l *ring.Layout, region string, n int) int {
	sum := 0
	for p := range l.Partitions() {
		var owners []ring.Member
		for _, id := range l.Owners(p, n) {
			owner, _ := l.Member(id)
			owners = append(owners, owner)
		}
		sum += countZones(owners, region)
	}
	return sum
}

// describeDiskShortage names a node that is not known to have room for the data that it would gain.
func (v *view) describeDiskShortage(p *api.RingPlan, reports map[ring.NodeID]progressReport) string {
	for _, n := range p.Nodes {
		id := ring.NodeID(n.ID)
		if v.node(id).Alive && slices.Contains(p.Unknown, n.Name) && v.layout.IsMember(id) {
			return n.Name + " has not reported how much data it holds"
		}
		if n.ReceivesBytes == 0 && n.PartitionsAfter <= n.PartitionsBefore {
			continue
		}
		rep := reports[id]
		if rep.FreeSpace <= 0 || rep.DiskSize <= 0 {
			return fmt.Sprintf("the free disk space of %s is unknown: check it, and use %s", n.Name, removeRequest("DEAD"))
		}
		if rep.FreeSpace-n.ReceivesBytes < rep.DiskSize/100*(100-maxDiskUse) {
			return fmt.Sprintf("the disk of %s would be more than %d %% full: enlarge the disks, or replace the dead member with %s", n.Name, maxDiskUse, replaceRequest("DEAD", "NEW"))
		}
	}
	return ""
}
