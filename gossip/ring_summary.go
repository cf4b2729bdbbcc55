package gossip

import (
	"slices"

	"github.com/rondodb/rondo/ring"
)

// This file decides whether a ring must stop when it meets another ring with the same cluster name.
// It does no I/O. In doubt, both rings keep serving, and only report the conflict: stopping the wrong
// ring would turn a reused address or a forgotten disk into an outage.

// ringSummary is one node's account of its ring. Two nodes exchange summaries, as JSON, whenever one
// dials the other to join it. That works between rings, unlike the peer protocol.
type ringSummary struct {
	Ring     uint64        `json:"ring"` // see ringID
	Founding ring.Founding `json:"founding"`
	Node     string        `json:"node"` // the sender's name
	Addr     string        `json:"addr"` // the sender's gossip address

	Live    []string `json:"live"`    // the names of the members that are up
	Missing []string `json:"missing"` // the names of the other members

	HasMajority  bool `json:"has_majority"`   // more than half of the voters are up
	HasData      bool `json:"has_data"`       // see flagHasData
	OutOfService bool `json:"out_of_service"` // see Membership.OutOfService

	// SeeksCluster means that the sender is the only member that its ring has ever had, and has seeds.
	SeeksCluster bool `json:"seeks_cluster"`
}

// ringID identifies a ring in messages and to operators, without revealing its ClusterID.
func ringID(clusterID string) uint64 { return ring.Digest([]byte(clusterID)) }

func (s *ringSummary) canServe() bool { return !s.OutOfService && s.HasMajority }

// mayBePreferredTo reports whether this ring can serve, and is not empty while the other one has keys.
func (s *ringSummary) mayBePreferredTo(other *ringSummary) bool {
	return s.canServe() && (s.HasData || !other.HasData)
}

// givesWayTo reports whether the other ring supersedes this one. isSeed says whether the other
// summary comes from an address in --join.
func (s *ringSummary) givesWayTo(other *ringSummary, isSeed bool) bool {
	if s.SeeksCluster && isSeed {
		return s.singleNodeGivesWayTo(other)
	}
	mayHaveData := s.HasData || len(s.Missing) > 0 // only members that are up announce their keys
	return !mayHaveData && other.canServe() && s.isRefoundingOf(other)
}

// singleNodeGivesWayTo is givesWayTo for a single node and its seed.
func (s *ringSummary) singleNodeGivesWayTo(seed *ringSummary) bool {
	isNewer := s.Founding.Time.After(seed.Founding.Time)
	switch {
	case len(seed.Live) > 1:
		return seed.canServe()
	case !seed.mayBePreferredTo(s):
		return false
	case s.HasData:
		return !seed.SeeksCluster && isNewer
	default:
		// Of two empty nodes that seek each other, one must stay.
		return seed.HasData || !seed.SeeksCluster || isNewer
	}
}

// isRefoundingOf reports whether the nodes of this ring have lost their data directories, and were
// nodes of the other ring before.
func (s *ringSummary) isRefoundingOf(other *ringSummary) bool {
	if len(s.Live) == 1 && slices.Contains(other.Missing, s.Live[0]) {
		return true
	}

	// If the other ring still counts its founders as members, it may be left over from a cluster that
	// this one replaces on purpose.
	founders := other.Founding.Founders
	for _, name := range founders {
		isStillMember := slices.Contains(other.Live, name) || slices.Contains(other.Missing, name)
		if isStillMember || !slices.Contains(s.Live, name) {
			return false
		}
	}
	// The founder of a single node's ring is that node, perhaps under a former name.
	return len(founders) > 0 && !other.SeeksCluster
}
