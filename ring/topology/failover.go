package topology

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// A forced failover continues without regions that are gone, even if they had the majority of the
// votes. The voters cannot agree on its first step, so that step begins a new epoch of the ring (see
// ring.Layout.ForceFailover). The survivor with the lowest id puts it in force first, which orders
// concurrent attempts, and gossip spreads it from there. All later steps are those of any ring change,
// with the survivors as voters.

func errFenced() *Error {
	return fail(Conflict, "this node is fenced: a forced failover has left it out of the cluster; ask a node of a surviving region")
}

// epoch returns the epoch of the layout in force; 0 if there is none.
func (m *Manager) epoch() ring.Epoch {
	if l := m.config.Membership.Layout(); l != nil {
		return l.Epoch()
	}
	return 0
}

// planFailover returns what a forced failover would do, and how to begin it.
func (m *Manager) planFailover(ctx context.Context, c api.RingChange) (*api.RingPlan, *failover, error) {
	v, err := m.currentView()
	if err != nil {
		return nil, nil, err
	}
	if err := m.checkFailover(v, c); err != nil {
		return nil, nil, err
	}
	var members []ring.NodeID
	for _, member := range v.layout.Members() {
		members = append(members, member.ID)
	}
	// Members that gossip takes for dead are asked too: this node's view may be outdated.
	s := &situation{view: v, answering: m.askReports(ctx, members)}
	maps.DeleteFunc(s.answering, func(_ ring.NodeID, r report) bool { return r.Epoch < v.layout.Epoch() })
	f, err := s.chooseSurvivors(c.Promote)
	if err != nil {
		return nil, nil, err
	}
	next, err := f.begin(0) // the plan's id must not depend on the nonce
	if err != nil {
		return nil, nil, err
	}
	s.sizes = m.groupSizes(ctx, v)
	p := s.buildPlan(next)
	p.Refused = append(p.Refused, s.failoverObstacles(f)...)
	identify(p, next, c.Plan)
	return p, f, nil
}

// checkFailover rejects a request that is invalid whoever is alive.
func (m *Manager) checkFailover(v *view, c api.RingChange) error {
	others := len(c.Add) + len(c.Remove) + len(c.Replace) + len(c.Set) + len(c.Regions)
	_, exists := ring.FindRegion(v.layout.Regions(), c.Promote)
	switch {
	case c.Promote == "" || others > 0 || c.AcceptLoss:
		return fail(Invalid, "force needs promote, and cannot be combined with other changes or with accept_loss")
	case m.config.Fenced():
		return errFenced()
	case !exists:
		return noSuchRegion(c.Promote, v.layout)
	case !v.layout.IsMember(v.self):
		return fail(Conflict, "this node is not a member: ask a member of region %s", c.Promote)
	}
	return nil
}

// failover is a planned forced failover.
type failover struct {
	from      *ring.Layout
	survivors []ring.Member // by id, with their roles after the failover
}

func (f *failover) begin(nonce uint32) (*ring.Layout, error) {
	next, err := f.from.ForceFailover(f.survivors, nonce)
	if err != nil {
		return nil, fail(Conflict, "cannot build the layout of the failover").because(err)
	}
	return next, nil
}

// chooseSurvivors keeps the members that answer, in the regions of which a majority does. So two
// failovers that keep the same region have a survivor in common.
func (s *situation) chooseSurvivors(promote string) (*failover, error) {
	answers := func(id ring.NodeID) bool {
		_, ok := s.answering[id]
		return ok
	}
	gone := regionsWithoutMajority(s.layout, answers)
	switch {
	case slices.Contains(gone, promote):
		return nil, fail(Conflict, "a majority of the members of region %s must answer to promote it: bring them back, or promote another region", promote)
	case slices.Contains(gone, s.layout.RegionOf(s.self)):
		return nil, fail(Conflict, "this node would be fenced with its region: ask a member of region %s", promote)
	case len(gone) == 0:
		return nil, fail(Conflict, "no region is gone, a majority of each one answers: promote region %s without force, which loses nothing", promote)
	case needsNoFailover(s.layout, gone):
		return nil, fail(Conflict, "no primary region is gone, so no failover is needed: remove the read replica with rondo region remove %s, which loses nothing", gone[0])
	}
	f := &failover{from: s.layout}
	for _, member := range s.layout.Members() {
		if answers(member.ID) && !slices.Contains(gone, member.Region) {
			member.ReadReplica = member.ReadReplica && member.Region != promote
			f.survivors = append(f.survivors, member)
		}
	}
	return f, nil
}

// failoverObstacles lists the reasons to try a failover again in a moment.
func (s *situation) failoverObstacles(f *failover) (reasons []string) {
	for _, member := range s.layout.Members() {
		if _, answers := s.answering[member.ID]; !answers && s.node(member.ID).Alive {
			reasons = append(reasons, fmt.Sprintf("%s does not answer, and is not known to be dead yet: try again in a few seconds", member.Name))
		}
	}
	for _, member := range f.survivors {
		if r := s.answering[member.ID]; r.Epoch != s.layout.Epoch() || r.Revision != s.layout.Revision() {
			reasons = append(reasons, fmt.Sprintf("%s has a different ring revision from this node: try again in a moment", member.Name))
		}
	}
	return reasons
}

// failoverRisk says what a forced failover gives up.
func (s *situation) failoverRisk(next *ring.Layout) string {
	risks := []string{
		fmt.Sprintf("acknowledged writes that only %s hold are lost, in linearizable buckets too: a lock may be granted again, and a request with a lost Idempotency-Key applied again", list(s.names(next.Lost()))),
		"if these nodes are still running, they may take writes until they hear of the failover, and those are lost as well: stop them, or keep clients away from them",
		"they are fenced permanently, and can only come back with empty data directories",
		"a forced failover cannot be cancelled",
	}
	return strings.Join(risks, "; ")
}

// failover begins a forced failover, and returns its plan and first version.
func (m *Manager) failover(ctx context.Context, c api.RingChange) (*api.RingPlan, uint64, error) {
	p, f, err := m.planFailover(ctx, c)
	if err != nil {
		return nil, 0, err
	}
	if len(p.Refused) > 0 {
		return nil, 0, refusedPlan(p)
	}
	next, err := f.begin(rand.Uint32())
	if err != nil {
		return nil, 0, err
	}
	first := f.survivors[0]
	began, err := m.askToBeginFailover(ctx, first.ID, next)
	if err != nil {
		return nil, 0, fail(Unknown, "%s was asked to begin the failover, and may have done so: see rondo ring status", first.Name).because(err)
	}
	if !began {
		return nil, 0, fail(Conflict, "the ring has changed meanwhile, and this failover was not begun: see rondo ring status")
	}
	if err := m.adopt(next, "a forced failover begins"); err != nil {
		return nil, 0, fail(Unknown, "the failover has begun, and this node could not follow it: see rondo ring status on %s", first.Name).because(err)
	}
	m.config.Logger.Warn("a forced failover begins", "ring", next.Version(), "what", describe(next))
	return p, next.Version(), nil
}

// askToBeginFailover calls beginFailover on a node, which may be this one.
func (m *Manager) askToBeginFailover(ctx context.Context, id ring.NodeID, next *ring.Layout) (began bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, decideTimeout)
	defer cancel()
	if id == m.self {
		return m.beginFailover(ctx, next)
	}
	answer, err := m.call(ctx, id, kindFailover, next.Encode())
	if err != nil {
		return false, err
	}
	err = json.Unmarshal(answer, &began)
	return began, err
}

func (m *Manager) handleFailover(ctx context.Context, body []byte) ([]byte, error) {
	v, err := m.currentView()
	if err != nil {
		return nil, err
	}
	next, err := m.decode(body, v.layout)
	if err != nil {
		return nil, err
	}
	began, err := m.beginFailover(ctx, next)
	return strconv.AppendBool([]byte{wireVersion}, began), err
}

// beginFailover puts the first layout of a forced failover in force, unless this node has gone on from
// the layout that it is based on. It reports whether the failover has begun.
func (m *Manager) beginFailover(ctx context.Context, next *ring.Layout) (bool, error) {
	select {
	case m.proposing <- struct{}{}:
		defer func() { <-m.proposing }()
	case <-ctx.Done():
		return false, ctx.Err()
	}
	l := m.config.Membership.Layout()
	if l.Epoch() == next.Epoch() {
		return true, nil // the message was repeated
	}
	isBase := l.Epoch() == next.ParentEpoch() && l.Version() == next.ForkVersion() && next.WithSettingsOf(l).Equal(next)
	if !isBase || !next.Survives(m.self) || m.config.Fenced() {
		return false, nil
	}
	return true, m.adopt(next, "a forced failover begins")
}
