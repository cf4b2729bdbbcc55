package ring

import (
	"cmp"
	"fmt"
	"slices"
)

// MaxRegions is the largest number of regions in a ring.
const MaxRegions = 3

// DefaultRegion is the region of nodes that were started without one.
const DefaultRegion = "default"

// Region is a group of members with low latency between them, such as a data center. Each region is
// placed on its own, and has n replicas of every partition.
type Region struct {
	Name string
	// ReadReplica is set if the region only serves reads. Its members coordinate no writes, count in
	// no write quorum, and do not vote on the ring. Every other region is a primary region.
	ReadReplica bool
	Members     int // number of members in the region
}

// regionPlacement assigns the partitions to the members of one region.
type regionPlacement struct {
	name    string
	members []Member // by id
	table   table    // of indexes into members
}

// setRegions groups the members by region. It leaves the tables empty.
func (pl *placement) setRegions() error {
	pl.regions = nil
	for _, m := range pl.members {
		i := slices.IndexFunc(pl.regions, func(r Region) bool { return r.Name == m.Region })
		if i < 0 {
			i = len(pl.regions)
			pl.regions = append(pl.regions, Region{Name: m.Region, ReadReplica: m.ReadReplica})
		}
		if pl.regions[i].ReadReplica != m.ReadReplica {
			return fmt.Errorf("the members of region %q have different roles", m.Region)
		}
		pl.regions[i].Members++
	}
	slices.SortFunc(pl.regions, compareRegions)
	if len(pl.regions) > MaxRegions {
		return fmt.Errorf("%d regions: want at most %d", len(pl.regions), MaxRegions)
	}
	if pl.regions[0].ReadReplica {
		return fmt.Errorf("all regions are read replicas: want at least one primary region")
	}

	pl.placements = make([]regionPlacement, len(pl.regions))
	for i, region := range pl.regions {
		pl.placements[i].name = region.Name
		for _, m := range pl.members {
			if m.Region == region.Name {
				pl.placements[i].members = append(pl.placements[i].members, m)
			}
		}
	}
	return nil
}

// compareRegions orders primary regions before read replicas, and then by name.
func compareRegions(a, b Region) int {
	switch {
	case a.ReadReplica == b.ReadReplica:
		return cmp.Compare(a.Name, b.Name)
	case a.ReadReplica:
		return 1
	}
	return -1
}

// buildRegionTables computes the table of each region, moving as few slots as possible compared to
// before, which may be nil.
func (pl *placement) buildRegionTables(partitions int, before *placement) {
	for i := range pl.placements {
		r := &pl.placements[i]
		r.table = buildOwnerTable(partitions, r.members, before.reindexedTable(r))
	}
}

// reindexedTable returns the table that a region had in this placement, with the member indexes of
// next. Owners that are no longer members become holes. It returns nil if the region is new.
func (pl *placement) reindexedTable(next *regionPlacement) *table {
	if pl == nil {
		return nil
	}
	at := slices.IndexFunc(pl.placements, func(r regionPlacement) bool { return r.name == next.name })
	if at < 0 {
		return nil
	}
	before := &pl.placements[at]
	indexes := make([]int16, len(before.members))
	for i, m := range before.members {
		indexes[i] = hole
		if now := slices.IndexFunc(next.members, func(o Member) bool { return o.ID == m.ID }); now >= 0 {
			indexes[i] = int16(now)
		}
	}
	old := table{depth: before.table.depth, owner: make([]int16, len(before.table.owner))}
	for i, m := range before.table.owner {
		old.owner[i] = indexes[m]
	}
	return &old
}

// preferenceLists merges the preference lists of the regions by taking one member of each in turn.
// So for every n, a prefix of the result consists of the first n members of each region.
func (pl *placement) preferenceLists(partitions int) [][]NodeID {
	byRegion := make([][][]NodeID, len(pl.placements))
	for i, r := range pl.placements {
		byRegion[i] = buildPreferenceLists(partitions, r.members, r.table)
	}
	if len(byRegion) == 1 {
		return byRegion[0]
	}
	lists := make([][]NodeID, partitions)
	for p := range lists {
		list := make([]NodeID, 0, len(pl.members))
		for turn := 0; len(list) < len(pl.members); turn++ {
			for _, region := range byRegion {
				if turn < len(region[p]) {
					list = append(list, region[p][turn])
				}
			}
		}
		lists[p] = list
	}
	return lists
}

// Regions lists the regions of the Members: first the primary regions, of which there is at least
// one, then the read replicas, each by name. The caller must not modify the slice.
func (pl *placement) Regions() []Region { return pl.regions }

// PendingRegions is Regions after the change in progress, or nil if there is none.
func (l *Layout) PendingRegions() []Region {
	if l.change.next == nil {
		return nil
	}
	return l.change.next.regions
}

// FindRegion returns the region with a name.
func FindRegion(regions []Region, name string) (Region, bool) {
	for _, r := range regions {
		if r.Name == name {
			return r, true
		}
	}
	return Region{}, false
}

// ReadRegion returns the region that serves the local reads of a node in the named region: that
// region or, if it is not one of regions, the first primary region.
func ReadRegion(regions []Region, name string) string {
	if _, ok := FindRegion(regions, name); ok {
		return name
	}
	return regions[0].Name
}

// WriteRegion returns the region that serves the local writes of a node in the named region: that
// region if it is a primary one, and otherwise the first primary region.
func WriteRegion(regions []Region, name string) string {
	if r, ok := FindRegion(regions, name); ok && !r.ReadReplica {
		return name
	}
	return regions[0].Name
}

// RegionOf returns the region of a member or a joining node, and "" for any other node.
func (l *Layout) RegionOf(id NodeID) string {
	m, _ := l.Member(id)
	return m.Region
}

// CountInRegion returns how many Members of a region match, and how many members it has in total.
func (l *Layout) CountInRegion(region string, matches func(NodeID) bool) (count, members int) {
	for _, m := range l.members {
		if m.Region != region {
			continue
		}
		members++
		if matches(m.ID) {
			count++
		}
	}
	return count, members
}

// RegionsShrunkBelow lists the regions, as they will be, that the change in progress shrinks to
// fewer than n members. With n replicas, their quorums before and after the change might not
// overlap.
func (l *Layout) RegionsShrunkBelow(n int) (regions []Region) {
	for _, after := range l.PendingRegions() {
		before, _ := FindRegion(l.regions, after.Name)
		if after.Members < min(n, before.Members) {
			regions = append(regions, after)
		}
	}
	return regions
}

// FilterByRegion returns those of the nodes that are in a region, in the same order. The caller
// must not modify the slice.
func (l *Layout) FilterByRegion(nodes []NodeID, region string) []NodeID {
	elsewhere := func(id NodeID) bool { return l.RegionOf(id) != region }
	if !slices.ContainsFunc(nodes, elsewhere) {
		return nodes
	}
	return slices.DeleteFunc(slices.Clone(nodes), elsewhere)
}

// PrimaryOwners returns the Owners of a partition in each primary region. A local write is
// acknowledged by a majority of any one of these lists, so whatever protects acknowledged writes
// must count in each of them. The caller must not modify the lists.
func (l *Layout) PrimaryOwners(partition, n int) [][]NodeID {
	var out [][]NodeID
	for _, r := range l.regions {
		if !r.ReadReplica {
			out = append(out, l.FilterByRegion(l.Owners(partition, n), r.Name))
		}
	}
	return out
}

// Voters lists the members that decide on the next revision of the layout, by id. These are the
// members in primary regions or, during a forced failover, the surviving members in the regions
// that will be primary. The caller must not modify the slice.
func (l *Layout) Voters() []Member { return l.change.voters }

// IsVoter reports whether the node is in Voters.
func (l *Layout) IsVoter(id NodeID) bool {
	i, ok := l.index[id]
	if !ok {
		return false
	}
	if !l.change.forced {
		return !l.members[i].ReadReplica
	}
	at, stays := l.change.next.index[id]
	return stays && !l.change.next.members[at].ReadReplica
}

// StayingOwnersMustSync reports whether, in the change in progress, the owners that stay must also
// sync with all other owners. That is so if a region ceases to be primary, or a read replica
// becomes primary: a quorum of the remaining primary owners may then lack an acknowledged write.
// It is also so if the change accepts a loss of data; see WaivesPromises.
func (l *Layout) StayingOwnersMustSync() bool {
	if l.change.next == nil {
		return false
	}
	for _, before := range l.regions {
		after, stays := FindRegion(l.change.next.regions, before.Name)
		wasPrimary := !before.ReadReplica
		willBePrimary := stays && !after.ReadReplica
		if wasPrimary != willBePrimary {
			return true
		}
	}
	return l.change.lossAccepted
}

// WaivesPromises reports whether, in the change in progress, the owners of a replica group store
// repaired versions of linearizable keys although they have promised a higher ballot. Normally the
// leader proposes such a version again, but that takes a majority, which this group may have lost.
//
// When such a change completes, every majority of the group includes an owner that has synced with
// all surviving owners: either StayingOwnersMustSync, or at least half of the owners are new.
func (l *Layout) WaivesPromises(g ReplicaGroup) bool {
	if len(l.change.lost) == 0 {
		return false
	}
	owners := slices.Concat(l.PrimaryOwners(g.Partition, g.N)...)
	surviving := len(without(owners, l.change.lost))
	// If a loss was accepted, surviving owners may have lost their data, and with it their votes.
	return l.change.lossAccepted || 2*surviving <= len(owners)
}
