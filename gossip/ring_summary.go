package gossip

import (
	"slices"
	"time"

	"github.com/rondodb/rondo/ring"
)

// This file decides whether a ring must stop when it meets another ring with the same cluster name.
// It does no I/O. Unless one of its two rules applies, both rings keep serving, and only report the
// conflict: stopping the wrong ring would turn a reused address into an outage.

// ringSummary is one node's account of its ring. Two nodes exchange summaries, as JSON, whenever one
// dials the other to join it. That works between rings, unlike the peer protocol.
type ringSummary struct {
	Ring     uint64        `json:"ring"` // see ringID
	Founding ring.Founding `json:"founding"`
	Node     string        `json:"node"` // the sender's name
	Addr     string        `json:"addr"` // the sender's gossip address

	// Live lists the names of the members that are up. Missing lists all other names that the layout
	// records: those of founders, members, and automatically removed members. Missing is empty for
	// discoveryTime after the sender has started.
	Live    []string `json:"live"`
	Missing []string `json:"missing"`

	HasMajority  bool `json:"has_majority"`   // more than half of the members are up
	HasData      bool `json:"has_data"`       // see flagHasData
	OutOfService bool `json:"out_of_service"` // see Membership.OutOfService

	// SeeksCluster means that the sender is the only member that its ring has ever had, and has seeds.
	SeeksCluster bool `json:"seeks_cluster"`
}

// ringID identifies a ring in messages and to operators, without revealing its ClusterID.
func ringID(l *ring.Layout) uint64 { return ring.Digest([]byte(l.ClusterID())) }

// establishedAfter is the age from which it takes stronger evidence to stop a ring.
const establishedAfter = 24 * time.Hour

func (s *ringSummary) isNewerThan(other *ringSummary) bool {
	return s.Founding.Time.After(other.Founding.Time)
}

// isRefoundingOf reports whether this ring was founded by nodes of the other one that had lost their
// data directories. The other ring must be older, and must miss every founder of this one.
func (s *ringSummary) isRefoundingOf(other *ringSummary, now time.Time) bool {
	if !other.canSupersede() || !s.isNewerThan(other) {
		return false
	}
	for _, founder := range s.Founding.Founders {
		if !slices.Contains(other.Missing, founder) {
			return false
		}
	}
	for _, name := range s.Live {
		if slices.Contains(other.Live, name) {
			return false // two sets of machines that happen to use the same names
		}
	}
	// A founding far in the future means a wrong clock, which is no evidence that this ring is young.
	if now.Sub(s.Founding.Time).Abs() < establishedAfter {
		return true
	}

	// A cluster that was rebuilt on purpose must not stop when a forgotten disk of its predecessor
	// turns up.
	return other.HasMajority && slices.Equal(s.Founding.Founders, other.Founding.Founders)
}

// wasMeantToJoin reports whether this ring is a single node that first ran alone, and should now
// give way to the ring of one of its seeds. isFounder says whether its --founders names it, in which
// case it may be the start of a growing cluster.
func (s *ringSummary) wasMeantToJoin(seed *ringSummary, isFounder bool) bool {
	if !s.SeeksCluster || !seed.canSupersede() {
		return false
	}
	if s.HasData != seed.HasData {
		return seed.HasData
	}
	if seed.SeeksCluster || s.HasData && isFounder {
		return s.isNewerThan(seed)
	}
	return true
}

// canSupersede reports whether the summary is evidence that its ring is still in use.
func (s *ringSummary) canSupersede() bool { return !s.OutOfService && len(s.Live) > 0 }
