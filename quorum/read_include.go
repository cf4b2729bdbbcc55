package quorum

import (
	"context"
	"slices"

	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/ring"
)

// replicasToInclude returns the replicas to ask for ReadOptions.Include. A node that does not count for the
// read, such as a former owner, may have passed its state to any of those that do.
func (t *target) replicasToInclude(nodes []ring.NodeID) (replicas tally.Set) {
	for _, node := range nodes {
		i := t.countedIndex(node)
		if i < 0 {
			return t.need.CountedReplicas()
		}
		replicas |= 1 << i
	}
	return replicas
}

// countedIndex returns the index of a node, or -1 if it does not count for the consistency level.
func (t *target) countedIndex(node ring.NodeID) int {
	i := slices.Index(t.replicas, node)
	if i < 0 || !t.need.CountedReplicas().Has(i) {
		return -1
	}
	return i
}

// missingIncluded returns the replicas of ReadOptions.Include whose objects can still arrive.
func (a *readAttempt) missingIncluded() tally.Set {
	return a.included & a.ranking.usableSet &^ (a.tally.ObjectKnown | a.tally.Failed)
}

// awaitIncluded waits for the replicas of ReadOptions.Include, for up to half of the remaining time.
func (a *readAttempt) awaitIncluded(ctx context.Context) {
	ctx, cancel := withHalfDeadline(ctx)
	defer cancel()
	for a.missingIncluded() != 0 && a.awaitOneMoreObject(ctx) {
	}
}

// omittedNodes returns ReadResult.Omitted.
func (a *readAttempt) omittedNodes() (omitted []ring.NodeID) {
	for _, node := range a.options.Include {
		if i := a.target.countedIndex(node); i >= 0 && !a.tally.ObjectKnown.Has(i) {
			omitted = append(omitted, node)
		}
	}
	return omitted
}
