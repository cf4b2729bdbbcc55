package gossip

import (
	"slices"
	"time"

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

	Started time.Time `json:"started"` // when the sender's process started

	// Live lists the names of the members that are up. Missing lists all other names that the layout
	// records: those of founders, members, and automatically removed members.
	Live    []string `json:"live"`
	Missing []string `json:"missing"`

	HasMajority  bool `json:"has_majority"`   // more than half of the voters are up
	HasData      bool `json:"has_data"`       // see flagHasData
	OutOfService bool `json:"out_of_service"` // see Membership.OutOfService

	// SeeksCluster means that the sender is the only member that its ring has ever had, and has seeds.
	SeeksCluster bool `json:"seeks_cluster"`
}

// ringID identifies a ring in messages and to operators, without revealing its ClusterID.
func ringID(l *ring.Layout) uint64 { return ring.Digest([]byte(l.ClusterID())) }

// givesWayTo reports whether the other ring supersedes this one. isSeed says whether the other
// summary comes from an address in --join.
func (s *ringSummary) givesWayTo(other *ringSummary, isSeed bool) bool {
	if other.OutOfService || !other.HasMajority {
		return false
	}
	mayHaveData := s.HasData || len(s.Missing) > 0 // only members that are up announce their keys
	if mayHaveData && !other.HasData {
		return false
	}

	isNewer := s.Founding.Time.After(other.Founding.Time)
	meantToJoin := s.SeeksCluster && isSeed
	if meantToJoin && !s.HasData {
		// Of two empty nodes that seek each other, one must stay.
		return other.HasData || !other.SeeksCluster || isNewer
	}

	// A node that started later may be left over from a cluster that this one has replaced on purpose.
	wasRunningAtFounding := isNewer && other.Started.Before(s.Founding.Time)
	return wasRunningAtFounding && (meantToJoin || s.isRefoundingOf(other))
}

// isRefoundingOf reports whether the other ring misses every founder of this one, and the two are not
// separate sets of machines that happen to use the same names.
func (s *ringSummary) isRefoundingOf(other *ringSummary) bool {
	for _, founder := range s.Founding.Founders {
		if !slices.Contains(other.Missing, founder) {
			return false
		}
	}
	return !slices.ContainsFunc(s.Live, func(name string) bool { return slices.Contains(other.Live, name) })
}
