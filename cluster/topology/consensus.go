package topology

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/rondodb/rondo/cluster/paxos"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/ring"
)

// ringRegister is the Paxos register whose instances are the revisions of the layout.
const ringRegister = "ring"

// layoutStampSize is the length of a layoutStamp in bytes.
const layoutStampSize = 16

// layoutStamp identifies a layout by revision and hash. Proposers send it as the basis of a
// proposal.
func layoutStamp(l *ring.Layout) []byte {
	stamp := binary.BigEndian.AppendUint64(nil, l.Revision())
	return binary.BigEndian.AppendUint64(stamp, l.Hash())
}

// checkProposalBasis decides whether this node's acceptor participates in choosing a revision of
// the layout. It does so only if it has exactly the layout on which the proposal is based. See
// paxos.Config.Admit.
func (m *Manager) checkProposalBasis(name string, instance uint64, from string, basis []byte) paxos.Admission {
	refuse := func(format string, args ...any) paxos.Admission {
		return paxos.Admission{Refused: fmt.Sprintf(format, args...)}
	}
	knownRegister := name == ringRegister || name == failoverRegister
	if !knownRegister || len(basis) != layoutStampSize {
		return refuse("unknown register %q, or malformed request", name)
	}

	revision := binary.BigEndian.Uint64(basis)
	hash := binary.BigEndian.Uint64(basis[8:])
	l := m.config.Membership.Layout()
	if l == nil {
		return refuse("has no ring yet")
	}
	m.history.record(l)
	mayLiftFence := name == failoverRegister && m.config.Membership.FencedBy() != 0
	switch {
	case instance == 0 || instance != revision+1:
		return refuse("revision %d does not follow %d", instance, revision)
	case l.Revision() >= instance:
		return paxos.Admission{Chosen: l.Encode()}
	case l.Revision() < revision:
		m.Wake()
		return refuse("does not know revision %d yet: it has %d", revision, l.Revision())
	case l.Hash() != hash:
		m.safetyViolations.Add(1)
		m.config.Logger.Error("split brain: another node has a different ring with the same version; the ring cannot be changed",
			"ring", l.Version(), "revision", revision, "hash", fmt.Sprintf("%016x", l.Hash()),
			"other", fmt.Sprintf("%016x", hash), "node", from)
		return refuse("has a different ring %d", l.Version())
	case !l.IsMember(m.self):
		return refuse("is not a member of ring %d", l.Version())
	case m.config.OutOfService() && !mayLiftFence:
		return refuse("is fenced or superseded, or needs an upgrade")
	case name == failoverRegister:
		// Even a member that may have lost promises participates, because it cannot regain its vote
		// while a region is down. At worst two failovers begin, and the earlier one is fenced.
		return paxos.Admission{}
	case !l.IsVoter(m.self):
		return refuse("is in a read replica, and has no vote in ring %d", l.Version())
	case m.votes.mayHaveLostVoteOn(instance):
		return refuse("may have lost the record of its votes, and votes again once enough members have responded to it")
	}
	return paxos.Admission{}
}

// authorizerKey is the context key of WithAuthorizer.
type authorizerKey struct{}

// WithAuthorizer returns a context under which a Manager proposes a change of a layout only if authorize
// accepts that layout. Voters accept a proposal only for the newest layout, so the check holds even if this
// node is behind. An error from authorize is returned as it is, and means that the change was not applied.
func WithAuthorizer(ctx context.Context, authorize func(current *ring.Layout) error) context.Context {
	return context.WithValue(ctx, authorizerKey{}, authorize)
}

// checkAuthorized applies the authorizer of ctx. The node's own work has none.
func checkAuthorized(ctx context.Context, current *ring.Layout) error {
	if authorize, ok := ctx.Value(authorizerKey{}).(func(*ring.Layout) error); ok {
		return authorize(current)
	}
	return nil
}

// checkMayPropose returns an error unless both this node and the caller may propose a successor of current.
func (m *Manager) checkMayPropose(ctx context.Context, current *ring.Layout) error {
	// The members that a rebuild or a failover has excluded may be a majority of their old ring. What they
	// agree on is lost.
	if !m.config.AwaitEpochCheck(ctx) || m.config.OutOfService() {
		return newError(Unavailable, "this node is or may be fenced, or its ring is superseded: send the request to a node that is ready, and see GET /readyz on this one")
	}
	return checkAuthorized(ctx, current)
}

// commitNextVersion proposes next as the version of the ring that follows current, and adopts whichever
// layout is chosen. It returns nil if that is the proposed step. The adopted layout may have newer
// settings than next, if the members agreed on them in the meantime. reason is for the log.
func (m *Manager) commitNextVersion(ctx context.Context, current, next *ring.Layout, reason string) error {
	for {
		next = next.WithDeparturesSince(current)
		chosen, acceptSent, err := m.runPaxos(ctx, current, next, reason)
		if err != nil {
			return err
		}
		err = checkProposalOutcome(chosen, next, acceptSent)
		if err == nil || chosen.Version() != current.Version() {
			return err
		}

		// A change of settings won this revision. Retry the step on top of the new settings, unless
		// they invalidate the plan, which was made for the old replica counts.
		_, plannedCounts := m.config.Buckets.ReplicaCounts(current)
		maxCount, counts := m.config.Buckets.ReplicaCounts(chosen)
		planOutdated := !slices.Equal(counts, plannedCounts) || len(next.RegionsShrunkBelow(maxCount)) > 0
		if next.Phase() != ring.Stable && planOutdated {
			return err
		}
		current = chosen
		next = next.WithSettingsOf(chosen)
	}
}

// runPaxos runs one Paxos instance among the voters of current, proposing next, and adopts the
// result. It returns the newest layout that it has learned, which need not be next, and whether an
// Accept request for next may have been sent.
func (m *Manager) runPaxos(ctx context.Context, current, next *ring.Layout, reason string) (newest *ring.Layout, acceptSent bool, err error) {
	if err := m.checkMayPropose(ctx, current); err != nil {
		return nil, false, err
	}

	// Two proposals from one node would only preempt each other.
	select {
	case m.proposing <- struct{}{}:
		defer func() { <-m.proposing }()
	case <-ctx.Done():
		return nil, false, newError(Unavailable, "another ring update is being proposed: try again in a moment").withCause(ctx.Err())
	}

	voters := make([]string, 0, len(current.Voters()))
	for _, voter := range current.Voters() {
		voters = append(voters, string(voter.ID))
	}
	ctx, cancel := context.WithTimeout(ctx, proposalTimeout)
	defer cancel()
	value, err := m.paxosAgent.Propose(ctx, ringRegister, next.Revision(), voters, layoutStamp(current), next.Encode())

	var alreadyChosen *paxos.AlreadyChosenError
	switch {
	case err == nil:
		newest, err = m.adoptChosen(value, current, next, reason)
		return newest, true, err
	case errors.As(err, &alreadyChosen):
		newest, err = m.adoptNewer(alreadyChosen, next)
		return newest, alreadyChosen.AcceptSent, err
	case !errors.Is(err, paxos.ErrNoMajority):
		return nil, false, newError(Conflict, "cannot propose this ring").withCause(err)
	case !errors.Is(err, paxos.ErrOutcomeUnknown):
		return nil, false, newError(Unavailable, "a majority of the %s of ring %d has to agree, and %s", humanize.Plural(len(voters), voterNoun(current)), current.Version(), m.snapshotView().explainNoMajority(current)).withCause(err)
	case m.config.Membership.Layout().Revision() >= next.Revision():
		return m.config.Membership.Layout(), true, nil // gossip has delivered the outcome
	}
	return nil, true, newError(Unknown, "ring %d was not agreed on in time, but may still be committed: see GET /v1/cluster/ring (rondo ring status)", next.Version()).withCause(err)
}

// adoptChosen validates and adopts the value that was chosen when this node proposed next.
func (m *Manager) adoptChosen(value []byte, current, next *ring.Layout, reason string) (*ring.Layout, error) {
	chosen, err := m.decodeLayout(value, current)
	if err == nil && chosen.Revision() != next.Revision() {
		err = fmt.Errorf("it has revision %d", chosen.Revision())
	}
	if err != nil {
		m.safetyViolations.Add(1)
		m.config.Logger.Error("the agreed ring is invalid", "ring", next.Version(), "error", err)
		return nil, newError(Unknown, "the agreed ring %d is invalid", next.Version()).withCause(err)
	}

	if err := m.adoptLayout(chosen, reason); err != nil {
		return nil, newError(Unknown, "ring %d was agreed on, but this node could not adopt it: see GET /v1/cluster/ring (rondo ring status)", chosen.Version()).withCause(err)
	}
	return chosen, nil
}

// adoptNewer adopts the layout that an acceptor returned because the revision of next had already
// been chosen.
func (m *Manager) adoptNewer(alreadyChosen *paxos.AlreadyChosenError, next *ring.Layout) (*ring.Layout, error) {
	code := Conflict
	if alreadyChosen.AcceptSent {
		code = Unknown
	}
	failure := newError(code, "a newer ring exists, and this node cannot adopt it: see GET /v1/cluster/ring (rondo ring status) on another node")

	l, err := m.decodeLayout(alreadyChosen.Chosen, next)
	if err != nil {
		return nil, failure.withCause(err)
	}
	if err := m.adoptLayout(l, "learned from a member"); err != nil {
		return nil, failure.withCause(err)
	}
	return l, nil
}

// checkProposalOutcome compares the proposed layout with the newest one, and returns an error if the
// proposal did not succeed. acceptSent says whether an Accept request for the proposal may have
// been sent.
func checkProposalOutcome(newest, proposed *ring.Layout, acceptSent bool) error {
	const advice = ": see GET /v1/cluster/ring (rondo ring status), and repeat the change if it is still needed"
	isNewest := proposed.WithSettingsOf(newest).Equal(newest)
	hasAdvanced := newest.Version() > proposed.Version() && isSameChange(newest, proposed)
	switch {
	case isNewest || hasAdvanced:
		return nil
	case newest.Version() == proposed.Version():
		return newError(Conflict, "another change was agreed on first, %s%s", describeLayout(newest), advice)
	case !acceptSent:
		return newError(Conflict, "this node did not know the newest ring yet, %s%s", describeLayout(newest), advice)
	default: // the newest layout does not record whose proposal won the earlier version
		return newError(Unknown, "the ring has since advanced to version %d, and it is unknown whether this change was applied: see GET /v1/cluster/ring (rondo ring status)", newest.Version())
	}
}

// decodeLayout decodes a layout, and checks that it belongs to the same cluster as known.
func (m *Manager) decodeLayout(b []byte, known *ring.Layout) (*ring.Layout, error) {
	l, err := ring.DecodeReusing(known, b)
	if err != nil {
		return nil, err
	}
	if l.ClusterID() != known.ClusterID() || l.Partitions() != known.Partitions() {
		return nil, fmt.Errorf("it is the ring of cluster %q", l.ClusterID())
	}
	return l, nil
}

// adoptLayout makes a chosen layout this node's current one.
func (m *Manager) adoptLayout(l *ring.Layout, reason string) error {
	if _, err := m.config.Membership.AdoptLayout(l, reason); err != nil {
		m.config.Logger.Error("cannot adopt the agreed ring", "ring", l.Version(), "error", err)
		return err
	}
	m.paxosAgent.MarkChosenBelow(ringRegister, l.Revision()+1)
	m.Wake()
	return nil
}

// describeLayout summarizes a layout for messages, as in "ring 8, which adds n4".
func describeLayout(l *ring.Layout) string {
	if l.Phase() == ring.Stable {
		return fmt.Sprintf("ring %d, with no change in progress", l.Version())
	}
	return fmt.Sprintf("ring %d, which %s", l.Version(), DescribeChange(l))
}

// DescribeChange says what the change in progress in l does, such as "adds n4 and removes n2".
func DescribeChange(l *ring.Layout) string {
	adds, removes := addedAndRemoved(l)
	effects := describeRoles(l)
	switch {
	case len(adds)+len(removes) == 0:
		if len(effects) == 0 {
			effects = append(effects, "has the same members")
		}
	case slices.Equal(adds, removes):
		effects = append(effects, "replaces "+joinNames(adds))
	default:
		if len(adds) > 0 {
			effects = append(effects, "adds "+joinNames(adds))
		}
		if len(removes) > 0 {
			effects = append(effects, "removes "+joinNames(removes))
		}
	}
	return joinNames(effects)
}
