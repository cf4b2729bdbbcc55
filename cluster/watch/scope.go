package watch

import (
	"github.com/rondodb/rondo/ring"
)

// OwnerScope says which owners serve the reads of a watcher, and thus from which owners it needs
// notifications. With one region, all scopes are equivalent.
type OwnerScope uint8

// The scopes.
const (
	AllPrimaries OwnerScope = iota // the owners in all primary regions combined
	EachPrimary                    // the owners in each primary region separately
	OwnRegion                      // the owners in this node's region
	WriteRegion                    // the owners in the region that receives this node's local writes
)

// readSets describes the read sets of a topic under one layout. A read set is a set of owners of one
// partition, of which a watcher's read needs a majority.
type readSets struct {
	bucketID string
	layout   *ring.Layout // nil if none is known
	replicas int          // the bucket's replication factor
	scope    OwnerScope
	region   string // of this node
}

// all reports whether a predicate holds for every read set. In the joint phase of a ring change, reads
// also need the pending owners, with the region roles of the next ring.
func (s readSets) all(predicate func(owners []ring.NodeID) bool) bool {
	layout := s.layout
	if layout == nil {
		return false
	}
	isJoint := layout.Phase() == ring.Joint
	for partition := range layout.Partitions() {
		if !s.allOfPartition(layout.Owners(partition, s.replicas), layout.Regions(), predicate) {
			return false
		}
		if isJoint && !s.allOfPartition(layout.OwnersAfterChange(partition, s.replicas), layout.PendingRegions(), predicate) {
			return false
		}
	}
	return true
}

// allOfPartition reports whether a predicate holds for every read set among the owners of one
// partition.
func (s readSets) allOfPartition(owners []ring.NodeID, regions []ring.Region, predicate func([]ring.NodeID) bool) bool {
	switch {
	case len(regions) == 1:
		return predicate(owners)
	case s.scope == OwnRegion:
		return predicate(s.layout.FilterByRegion(owners, ring.ReadRegion(regions, s.region)))
	case s.scope == WriteRegion:
		return predicate(s.layout.FilterByRegion(owners, ring.WriteRegion(regions, s.region)))
	}

	var primaryOwners []ring.NodeID
	for _, region := range regions {
		if region.ReadReplica {
			continue
		}
		regionOwners := s.layout.FilterByRegion(owners, region.Name)
		if s.scope == EachPrimary && !predicate(regionOwners) {
			return false
		}
		primaryOwners = append(primaryOwners, regionOwners...)
	}
	return s.scope == EachPrimary || predicate(primaryOwners)
}

// hasCoverage reports whether every majority of every read set includes an owner that is reporting
// changes. The last such owner to receive a write then reports it at a time when every read returns it.
func (s readSets) hasCoverage(isReporting func(ring.NodeID) bool) bool {
	return s.all(func(owners []ring.NodeID) bool { return intersectsEveryMajority(owners, isReporting) })
}

// intersectsEveryMajority reports whether every majority of owners includes a selected one.
func intersectsEveryMajority(owners []ring.NodeID, isSelected func(ring.NodeID) bool) bool {
	selected := 0
	for _, owner := range owners {
		if isSelected(owner) {
			selected++
		}
	}
	majority := len(owners)/2 + 1
	return selected+majority > len(owners)
}

func (s readSets) dataVersion() dataVersion {
	return dataVersion{epoch: s.layout.Epoch(), bucketID: s.bucketID}
}
