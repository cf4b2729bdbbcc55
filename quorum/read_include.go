package quorum

import (
	"context"
	"slices"

	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/tally"
	"github.com/rondodb/rondo/ring"
)

// replicasToInclude returns the replicas to ask for ReadOptions.Include. A node that cannot be asked, such as a
// former owner, may have passed its state to any of those that count for the read.
func (t *target) replicasToInclude(options *ReadOptions) (replicas tally.Set) {
	for _, node := range options.Include {
		if i := t.includableIndex(node, options.R); i >= 0 {
			replicas |= 1 << i
		} else {
			replicas |= t.need.CountedReplicas()
		}
	}
	return replicas
}

// includableIndex returns the index of a node, or -1 if a read cannot include it. Only a local read asks replicas
// that do not count. For other levels, those are read replicas, which have nothing of their own.
func (t *target) includableIndex(node ring.NodeID, level request.Level) int {
	i := slices.Index(t.replicas, node)
	if i >= 0 && level != request.LocalQuorum && !t.need.CountedReplicas().Has(i) {
		return -1
	}
	return i
}

// missingIncluded returns the replicas of ReadOptions.Include whose objects can still arrive.
func (a *readAttempt) missingIncluded() tally.Set {
	return a.included & a.ranking.usableSet &^ (a.tally.ObjectKnown | a.tally.Failed)
}

// requestMissingObjects is fetchUnknownObjects, but first repeats the requests to the replicas of ReadOptions.Include
// whose responses discardIfStale has discarded.
func (a *readAttempt) requestMissingObjects(ctx context.Context) {
	for i := range (a.missingIncluded() &^ a.tally.Asked).All() {
		a.askSpareReplica(ctx, i)
	}
	a.fetchUnknownObjects(ctx)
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
		if i := a.target.includableIndex(node, a.options.R); i >= 0 && !a.tally.ObjectKnown.Has(i) {
			omitted = append(omitted, node)
		}
	}
	return omitted
}
