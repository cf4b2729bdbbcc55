package quorum

import (
	"slices"

	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/quorum/tally"
)

// This file makes reads from a single replica avoid replicas that are catching up after an absence.
// Each response says whether its replica is, so a coordinator keeps no state between reads, and never
// acts on outdated information. It is only a preference: if no better replica responds, the one that
// is catching up serves the read.

// readsOneReplica reports whether one response is enough for a read. Larger quorums compare replicas,
// and repair those that are behind.
func (t *target) readsOneReplica() bool { return t.need.Owners.Need == 1 }

// localFreshness returns the freshness of this node's replica for a read of the target, or CaughtUp if
// that does not matter.
func (c *Coordinator) localFreshness(t *target) message.Freshness {
	if t.self < 0 || !t.readsOneReplica() {
		return message.CaughtUp
	}
	return c.config.Freshness(t.replicaGroup())
}

// adjustForRead adapts a ranking to a read. It ranks this node last if it is catching up, and removes the replicas
// that are not among the candidates.
func (c *Coordinator) adjustForRead(r *ranking, t *target, candidates tally.Set) {
	if freshness := c.localFreshness(t); freshness != message.CaughtUp {
		r.setFreshness(t.self, freshness)
	}
	r.restrictTo(candidates)
}

// setFreshness records the freshness of a replica, and moves it behind the usable replicas that may be
// fresher.
func (r *ranking) setFreshness(i int, freshness message.Freshness) {
	r.freshness[i] = freshness
	slices.SortStableFunc(r.order[:r.usable], func(a, b int8) int {
		return int(r.freshness[a]) - int(r.freshness[b])
	})
}

// discardIfStale is called with the freshness in the first response of replica i, and the replicas
// that have failed. It discards the response if another replica may be fresher, and reports that. The
// caller must then treat replica i as not asked, so that it is asked again if all others fail.
func (q *quorumCall[Reply]) discardIfStale(i int, freshness message.Freshness, failed tally.Set) bool {
	// If its freshness was already known, this replica was the best remaining choice.
	if freshness <= q.ranking.freshness[i] || !q.target.readsOneReplica() {
		return false
	}
	q.ranking.setFreshness(i, freshness)
	best := q.ranking.firstUsable(q.target.need.CountedReplicas() &^ failed)
	if best < 0 || q.ranking.freshness[best] >= freshness {
		return false
	}

	q.results[i] = replicaResult{}
	q.releaseTimer() // it may have expired with no replica left to ask
	return true
}

// hasReplicaInReserve reports whether a replica that has not been asked is known to be catching up.
func (r *ranking) hasReplicaInReserve(asked tally.Set) bool {
	for i := range (r.usableSet &^ asked).All() {
		if r.freshness[i] != message.CaughtUp {
			return true
		}
	}
	return false
}

// sortByFreshness moves the replicas of a partition that are known to be catching up to the end.
func (s *partitionScanner) sortByFreshness(ranked []int, t *target) {
	if !t.readsOneReplica() {
		return
	}
	if freshness := s.pager.c.localFreshness(t); freshness != message.CaughtUp {
		s.freshness[partitionReplica{s.pager.c.self, t.partition}] = freshness
	}
	if len(s.freshness) == 0 {
		return
	}
	freshnessOf := func(i int) int { return int(s.freshness[partitionReplica{t.replicas[i], t.partition}]) }
	slices.SortStableFunc(ranked, func(a, b int) int { return freshnessOf(a) - freshnessOf(b) })
}

// recordFreshness records the partitions in which a node is catching up. It reports whether that is
// new for a partition that only this node was asked for, so that another plan may be better. Freshness
// is never lowered here, which bounds the number of plans.
func (s *partitionScanner) recordFreshness(plan *scanPlan, scan nodeScan) (planAgain bool) {
	for _, behind := range scan.response.CatchingUp {
		key := partitionReplica{scan.node, behind.Partition}
		if plan.replicasAsked[behind.Partition] == 1 && behind.Freshness > s.freshness[key] {
			s.freshness[key] = behind.Freshness
			planAgain = true
		}
	}
	return planAgain
}
