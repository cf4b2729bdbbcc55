package topology

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// planner holds everything that a plan depends on. Its methods do no I/O.
type planner struct {
	*view
	maxReplicaCount   int   // highest replica count of any bucket
	usedReplicaCounts []int // replica counts with which keys may have been written
	usesTransactions  bool  // see Buckets.UsesTransactions
	automatic         bool  // the change is automatic: no operator asked for it

	// The next three maps hold the responses of other nodes. A node that did not respond has no
	// entry, and a map is nil if no node was asked.

	// sizes holds the sizes of each member's replica groups.
	sizes map[ring.NodeID][]GroupSize
	// recovering holds the replica groups in which each member is recovering.
	recovering map[ring.NodeID]recoveringGroups
	// probeReports holds the reports of the probed nodes: the members after the change and those that are
	// considered dead, or all members for a forced failover.
	probeReports map[ring.NodeID]progressReport

	// crossRegionBuckets is from Manager.crossRegionBuckets. It is set only if the change adds a primary
	// region.
	crossRegionBuckets []string
	// buckets is from Buckets.All.
	buckets map[string]request.Bucket
}

// responded reports whether a node was probed and has responded on its replica port.
func (s *planner) responded(id ring.NodeID) bool {
	_, ok := s.probeReports[id]
	return ok
}

// resolvedChange is a change with node names resolved to members.
type resolvedChange struct {
	before  map[ring.NodeID]ring.Member // the current members
	pending map[ring.NodeID]ring.Member // the members after the change in progress; equal to before if there is none
	after   map[ring.NodeID]ring.Member // the members after this change
	roles   map[string]api.RegionRole   // the regions that nodes may be in after this change
	named   map[ring.NodeID]bool        // the nodes that the request has named so far
	lost    []ring.NodeID               // dead members that are removed; sorted
	refused []string                    // reasons why the change is not possible now
}

// planChange returns what a change would do, and the layout with which it would begin. It returns an
// error if the change is invalid. If the change is valid but not possible at present, the plan
// lists the reasons.
func (s *planner) planChange(c api.RingChange) (*api.RingPlan, *ring.Layout, error) {
	change, err := s.resolveChange(c)
	if err != nil {
		return nil, nil, err
	}
	s.addRefusals(change, c)
	next, err := s.layout.BeginChange(slices.Collect(maps.Values(change.after)), change.lost)
	if err == nil {
		next, err = next.WithAutoRemoved(s.autoRemovedAfter(change))
	}
	if err != nil {
		return nil, nil, newError(Conflict, "cannot build the new ring").withCause(err)
	}

	for _, region := range next.RegionsShrunkBelow(s.maxReplicaCount) {
		advice := ""
		if !s.automatic { // otherwise nobody has asked for a removal, and the member should rather return
			advice = fmt.Sprintf(": add %s first, or replace instead of removing", humanize.Plural(s.maxReplicaCount-region.Members, "node"))
		}
		change.addRefusal("%s would stay%s, and there are buckets with n=%d%s%s", humanize.Plural(region.Members, "member"), regionSuffix(next, region.Name), s.maxReplicaCount, advice, s.failoverAdvice())
	}
	if risk := cmp.Or(s.describeLossRisk(next), s.describeSloppyLossRisk(next)); risk != "" && !c.AcceptLoss {
		// Without a majority, accepting the loss would not help.
		change.addRefusal("%s", cmp.Or(s.noMajorityReason(s.layout), risk))
	}

	p := s.buildPlan(next)
	s.warnOfPartialTransactions(p, next)
	setPlanID(p, next, c.Plan)
	s.checkFreeSpace(change, p)
	p.Refused = append(p.Refused, change.refused...)

	// This is not part of the plan's id, so that an operator can accept the loss after seeing the
	// plan.
	if c.AcceptLoss {
		next, err = next.AcceptLoss()
		if err != nil {
			return nil, nil, newError(Conflict, "cannot build the new ring").withCause(err)
		}
	}
	return p, next, nil
}

// checkFreeSpace adds a risk for each node that has no room for the data that it would receive. A new
// node is then not added automatically. An operator may go ahead, because the sizes are estimates.
func (s *planner) checkFreeSpace(change *resolvedChange, p *api.RingPlan) {
	for _, n := range p.Nodes {
		free := s.probeReports[ring.NodeID(n.ID)].FreeSpace
		tooSmall := free > 0 && n.ReceivesBytes > free
		if !tooSmall {
			continue
		}
		shortage := fmt.Sprintf("%s has %d MiB free, but would receive %d MiB", n.Name, free>>20, n.ReceivesBytes>>20)
		p.Risk = slices.DeleteFunc(p.Risk, func(risk string) bool { return risk == noKnownRisk })
		p.Risk = slices.Insert(p.Risk, 0, shortage+": enlarge its volume, or the change fills it and stalls")
		if s.automatic && !s.inLayout(ring.NodeID(n.ID)) {
			change.addRefusal(`%s: give it a larger disk, or add it anyway with "add" or "replace" in POST /v1/cluster/ring (rondo ring add or replace)`, shortage)
		}
	}
}

// setPlanID sets the id of the plan that begins with next. It refuses the plan if the operator has
// confirmed one with another id. The id does not depend on bucket settings.
func setPlanID(p *api.RingPlan, next *ring.Layout, confirmedID string) {
	p.ID = fmt.Sprintf("%016x", next.WithSettingsOf(&ring.Layout{}).Hash())
	if confirmedID != "" && confirmedID != p.ID {
		p.Refused = append(p.Refused, "the cluster has changed since the plan that you confirmed: review this plan, and try again")
	}
}

// resolveChange resolves the names in a change, and computes the members after it.
func (s *planner) resolveChange(c api.RingChange) (*resolvedChange, error) {
	if len(c.Add)+len(c.Remove)+len(c.Replace)+len(c.Set)+len(c.Regions) == 0 && c.Promote == "" {
		return nil, newError(Invalid, "the change is empty: specify nodes to add, remove, replace or set, or regions to change")
	}

	change := &resolvedChange{
		before:  map[ring.NodeID]ring.Member{},
		pending: map[ring.NodeID]ring.Member{},
		named:   map[ring.NodeID]bool{},
	}
	for _, m := range s.layout.Members() {
		change.before[m.ID] = m
	}
	// A new change builds on the one in progress.
	for _, m := range cmp.Or(s.layout.TargetLayout(), s.layout).Members() {
		change.pending[m.ID] = m
	}
	change.after = maps.Clone(change.pending)

	if err := s.applyRegionChanges(change, c); err != nil {
		return nil, err
	}
	for _, name := range c.Remove {
		if _, err := s.removeMember(change, name); err != nil {
			return nil, err
		}
	}
	for _, r := range c.Replace {
		old, err := s.removeMember(change, r.Old)
		if err != nil {
			return nil, err
		}
		if err := s.addMember(change, r.New, &old, s.automatic); err != nil {
			return nil, err
		}
	}
	for _, name := range c.Add {
		if err := s.addMember(change, name, nil, s.automatic); err != nil {
			return nil, err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(c.Set)) {
		if err := s.updateMember(change, name, c.Set[name]); err != nil {
			return nil, err
		}
	}

	if len(change.after) == 0 {
		return nil, newError(Invalid, "the ring would have no members")
	}
	if err := change.assignRoles(); err != nil {
		return nil, err
	}
	for id := range change.before {
		if _, stays := change.after[id]; !stays && !s.node(id).Alive {
			change.lost = append(change.lost, id)
		}
	}
	slices.Sort(change.lost)
	return change, s.checkUniqueNames(change)
}

// addRefusal adds a reason why the change is not possible at present.
func (c *resolvedChange) addRefusal(format string, args ...any) {
	c.refused = append(c.refused, fmt.Sprintf(format, args...))
}

// claimNodeOnce returns an error if the change already names the node.
func (c *resolvedChange) claimNodeOnce(n Node, name string) error {
	if c.named[n.ID] {
		return newError(Invalid, "%s is named twice", name)
	}
	c.named[n.ID] = true
	return nil
}

// removeMember removes a member or a joining node, and returns it.
func (s *planner) removeMember(change *resolvedChange, name string) (ring.Member, error) {
	n, err := s.resolveNodeName(name, memberNode)
	if err != nil {
		return ring.Member{}, err
	}
	m, inLayout := s.layout.Member(n.ID)
	switch {
	case !inLayout:
		return ring.Member{}, newError(Conflict, "%s is not a member of ring %d: there is nothing to remove", name, s.layout.Version())
	case n.Alive && !s.layout.IsMember(n.ID): // if it were left out, it would join again automatically
		return ring.Member{}, newError(Conflict, "%s is being added: stop it first, or cancel the change with DELETE /v1/cluster/ring/change (rondo ring cancel)", name)
	}
	if err := change.claimNodeOnce(n, name); err != nil {
		return ring.Member{}, err
	}
	delete(change.after, n.ID)
	return m, nil
}

// addMember adds a new node. If it replaces an old member, it takes over the weight, and also the
// zone unless it has its own. So does a member that rejoins after an automatic removal.
func (s *planner) addMember(change *resolvedChange, name string, old *ring.Member, autoJoined bool) error {
	n, err := s.resolveNodeName(name, newNode)
	if err != nil {
		return err
	}
	if _, isMember := change.before[n.ID]; isMember {
		return newError(Conflict, "%s is already a member of ring %d", name, s.layout.Version())
	}
	// Use the same code as for a node that has been dead long enough to be forgotten.
	if !n.Alive {
		return newError(NotFound, "%s is not alive: start it first", name)
	}
	if old != nil && old.Region != n.Region {
		return newError(Conflict, "%s is in region %s, and cannot replace %s in region %s: start it with --region %s (RONDO_REGION)", name, n.Region, old.Name, old.Region, old.Region)
	}
	if change.roles[n.Region] == "" {
		return newError(Conflict, "%s cannot be added: %s", name, unknownRegionReason(n, s.layout.Regions()))
	}
	if err := change.claimNodeOnce(n, name); err != nil {
		return err
	}

	m := ring.Member{
		ID:         n.ID,
		Name:       n.Name,
		Region:     n.Region,
		Zone:       n.Zone,
		Weight:     max(n.Weight, 1),
		AutoJoined: autoJoined && len(change.before) >= api.DefaultReplicas,
	}
	if former, isBack := s.formerMember(n); isBack && old == nil && autoJoined {
		old = &former
		if former.ID == n.ID {
			n.Zone = former.Zone // an operator may have changed it since the node first joined
		}
	}
	if old != nil {
		m.Weight = old.Weight
		m.Zone = cmp.Or(n.Zone, old.Zone)
		m.AutoJoined = autoJoined && old.AutoJoined
	}
	change.after[n.ID] = m
	if n.Draining {
		change.addRefusal("%s is shutting down", name)
	}
	return nil
}

// updateMember changes the weight or zone of a node that will be a member, even one added by the
// same change.
func (s *planner) updateMember(change *resolvedChange, name string, to api.RingSetting) error {
	if to.Weight == nil && to.Zone == nil {
		return newError(Invalid, "nothing to set for %s: specify its weight or its zone", name)
	}
	apply := func(m ring.Member) ring.Member {
		if to.Weight != nil {
			m.Weight = *to.Weight
		}
		if to.Zone != nil {
			m.Zone = *to.Zone
		}
		return m
	}
	if err := apply(ring.Member{Weight: 1}).ValidateZoneAndWeight(); err != nil {
		return newError(Invalid, "invalid settings for %s", name).withCause(err)
	}

	n, err := s.resolveNodeName(name, memberNode)
	if err != nil {
		return err
	}
	m, found := change.after[n.ID]
	if !found { // of two nodes with this name, use the one that stays
		for _, id := range slices.Sorted(maps.Keys(change.after)) {
			if change.after[id].Name == name {
				m = change.after[id]
				found = true
			}
		}
	}
	if !found {
		return newError(Conflict, "%s would not be a member: there is nothing to set", name)
	}
	m.AutoJoined = false
	change.after[m.ID] = apply(m)
	return nil
}

// checkUniqueNames returns an error if two members would have the same name.
func (s *planner) checkUniqueNames(change *resolvedChange) error {
	names := map[string]ring.Member{}
	for _, id := range slices.Sorted(maps.Keys(change.after)) {
		added := change.after[id]
		existing, duplicate := names[added.Name]
		names[added.Name] = added
		if !duplicate {
			continue
		}
		if _, isMember := change.before[added.ID]; isMember {
			existing, added = added, existing
		}
		if s.node(existing.ID).Alive {
			return newError(Conflict, "two nodes have the same name %q: start the new one with another --name (RONDO_NAME)", added.Name)
		}
		return newError(Conflict, "a dead member already has the name %q: replace it with %s", added.Name, replaceRequest(added.Name, added.Name))
	}
	return nil
}

// addRefusals adds the reasons why a valid change is not possible at present.
func (s *planner) addRefusals(change *resolvedChange, c api.RingChange) {
	// This node may have been suspended, and not know yet that a dead member is back.
	for _, id := range change.lost {
		if s.responded(id) {
			change.addRefusal("%s was considered dead, but responds: try again in a moment, or stop it first to remove it as dead", change.before[id].Name)
		}
	}

	// Gossip uses another port, so a live node may still be unreachable for replication.
	probed := s.probeReports != nil
	for _, id := range slices.Sorted(maps.Keys(change.after)) {
		if !probed || s.responded(id) || s.inLayout(id) {
			continue
		}
		if s.node(id).Incompatible {
			change.addRefusal("%s has no protocol version in common with this node: start it with the members' build", change.after[id].Name)
			continue
		}
		change.addRefusal("%s does not respond on its replica port: open that port to the members, or correct its --peer (RONDO_PEER) and --advertise (RONDO_ADVERTISE)", change.after[id].Name)
	}

	if s.automatic {
		s.addAutoJoinRefusals(change, c)
	}
	if maps.Equal(change.pending, change.after) && slices.Equal(change.lost, s.layout.LostMembers()) {
		change.addRefusal("this changes nothing: the ring is already in that state")
	}
	s.refuseIfBlocked(change, c)
	for _, id := range slices.Sorted(maps.Keys(change.before)) {
		if s.isLeavingButUnresponsive(change, id) {
			change.addRefusal("%s has to hand off its data, but does not respond: try again in a few seconds, when it responds or is known to be dead", change.before[id].Name)
		}
	}
}

// addAutoJoinRefusals adds the reasons why nodes cannot be added without an operator at present.
func (s *planner) addAutoJoinRefusals(change *resolvedChange, c api.RingChange) {
	if len(s.limitToAutoJoinCapacity(c.Add)) < len(c.Add) {
		change.addRefusal("other nodes have joined automatically in the meantime")
	}

	// A removed member may have writes that no owner has seen. Saving them can fail or take long, which
	// must not block a ring change that no operator has asked for.
	for _, removed := range s.layout.AutoRemovedMembers() {
		_, rejoins := change.after[removed.ID]
		handedOff := s.probeReports[removed.ID].Progress.Retired > s.layout.MinVersion()
		if rejoins && s.responded(removed.ID) && !s.inLayout(removed.ID) && !handedOff {
			change.addRefusal("%s rejoins once it has handed off the data from before its removal", removed.Name)
		}
	}
}

// isLeavingButUnresponsive reports whether a leaving member did not respond although it is not
// known to be dead. It may have just died, and the change would wait for it.
func (s *planner) isLeavingButUnresponsive(change *resolvedChange, id ring.NodeID) bool {
	if s.sizes == nil {
		return false // no node was asked
	}
	_, sentSizes := s.sizes[id] // a busy node may not send these in time
	_, sentRecovering := s.recovering[id]
	_, stays := change.after[id]
	leaving := !stays && !slices.Contains(change.lost, id)
	return leaving && !sentSizes && !sentRecovering
}
