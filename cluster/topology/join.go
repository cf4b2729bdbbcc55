package topology

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

const (
	// joinRetryDelay is the delay before the next automatic change after one has failed.
	joinRetryDelay = 10 * time.Second

	// joinDebounce is how long a new node's description must be unchanged before it is added. Nodes
	// that start together are then added in one ring change.
	joinDebounce = 2 * time.Second

	// maxDebounceFactor, in units of joinDebounce, is the longest time that a node waits for other
	// new nodes whose descriptions keep changing.
	maxDebounceFactor = 5
)

// autoJoiner adds the nodes that ask to join, and lets them replace dead members with the same name.
// It is safe for concurrent use.
type autoJoiner struct {
	manager *Manager
	config  *Config

	// mu guards the fields below. It is never held during calls to the manager.
	mu          sync.Mutex
	candidates  map[ring.NodeID]joinCandidate
	logged      map[string]bool // refusals that were logged, once per reason and ring
	retryAt     time.Time       // no automatic change starts before this time
	lastRefusal string          // why the last automatic change was refused
	failures    int             // consecutive automatic changes that have failed
}

// joinCandidate is a live node that asks to join.
type joinCandidate struct {
	node        Node      // without the fields that change all the time
	firstSeen   time.Time // when it was first seen
	lastChanged time.Time // when node last changed
}

func newAutoJoiner(m *Manager) *autoJoiner {
	return &autoJoiner{
		manager:    m,
		config:     &m.config,
		candidates: map[ring.NodeID]joinCandidate{},
		logged:     map[string]bool{},
	}
}

// forgetRefusals is called for each new version of the ring, to which earlier refusals do not apply.
func (j *autoJoiner) forgetRefusals() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.lastRefusal = ""
	clear(j.logged)
}

// recentRefusal returns why the last automatic change was refused. It returns "" if that is outdated:
// the join has been retried since, or no node still wants to join.
func (j *autoJoiner) recentRefusal() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	if time.Since(j.retryAt) >= joinRetryDelay {
		return ""
	}
	return j.lastRefusal
}

// nextJoinStep returns the step that adds the nodes that want to join, once all of them have been
// unchanged for a while. The step is nil if there is nothing to do yet.
func (j *autoJoiner) nextJoinStep(v *view) (name string, step stepFunc) {
	// While the version is new, a newer one that cancels a change may be about to arrive.
	ringSettled := time.Since(j.manager.firstSeenAt(v.layout)) >= joinDebounce

	j.mu.Lock()
	defer j.mu.Unlock()
	now := time.Now()
	j.updateCandidates(v, now)
	change, ready := j.buildChange(v, now)

	// One unfit node can make the whole change fail. So that it does not block the others, retry with
	// only the replacements, or else with one added node at a time.
	if failures := j.failures; failures > 0 {
		if len(change.Replace) > 0 {
			change.Add = nil
		} else if len(change.Add) > 0 {
			i := failures % len(change.Add)
			change.Add = change.Add[i : i+1]
		}
	}
	change.Add = v.limitToAutoJoinCapacity(change.Add)

	// A change could not finish without a dead member, and would only delay its replacement.
	for _, member := range v.layout.Members() {
		replaced := slices.ContainsFunc(change.Replace, func(r api.Replacement) bool {
			return r.Old == string(member.ID)
		})
		if !v.node(member.ID).Alive && !replaced {
			return "", nil
		}
	}

	if !ready || !ringSettled || now.Before(j.retryAt) {
		return "", nil
	}
	return fmt.Sprintf("join %d", v.layout.Version()), func(ctx context.Context) error {
		return j.startAutoJoin(ctx, change)
	}
}

// buildChange builds the change that adds all eligible candidates that have settled. ready
// is false if there are none, or if it is worth waiting for another one to settle. The caller holds
// mu.
func (j *autoJoiner) buildChange(v *view, now time.Time) (change api.RingChange, ready bool) {
	waiting := false
	takenNames := map[string]bool{}
	for _, n := range v.nodes {
		c, isCandidate := j.candidates[n.ID]
		if !isCandidate {
			continue
		}
		overdue := now.Sub(c.firstSeen) >= maxDebounceFactor*joinDebounce

		replaces, obstacle := j.checkEligibility(v, n)
		if obstacle == "" && takenNames[n.Name] {
			obstacle = "another node with the same name is added first"
		}
		if obstacle != "" {
			// Do not log at once: a member that has just died may still be considered alive.
			if overdue {
				j.warnOncePerNode("a new node is waiting to join the ring", v, n, obstacle)
			}
			continue
		}

		takenNames[n.Name] = true
		if now.Sub(c.lastChanged) < joinDebounce {
			waiting = waiting || !overdue
			continue
		}
		ready = true
		if replaces != "" {
			change.Replace = append(change.Replace, api.Replacement{Old: string(replaces), New: string(n.ID)})
		} else {
			change.Add = append(change.Add, string(n.ID))
		}
	}
	return change, ready && !waiting
}

// nextAmendmentStep returns the step that amends the change in progress if it cannot finish because a
// node has been dead for Config.AutoReplace. The new change no longer waits for dead nodes that are
// joining or leaving. A new node replaces a dead member with the same name, as it would in a stable
// ring.
func (j *autoJoiner) nextAmendmentStep(v *view, r *changeRoles) (name string, step stepFunc) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.config.AutoReplace < 0 || time.Now().Before(j.retryAt) {
		return "", nil
	}

	var change api.RingChange
	for _, n := range r.deadNodes(v) {
		deadLongEnough := !n.Alive && n.DeadFor >= j.config.AutoReplace
		staysMember := v.layout.IsMember(n.ID) && v.layout.WillBeMember(n.ID)
		if deadLongEnough && !staysMember {
			change.Remove = append(change.Remove, string(n.ID))
		}
	}

	replaced := map[ring.NodeID]bool{}
	for _, n := range v.nodes {
		if v.inLayout(n.ID) || !n.WantsToJoin || !n.Alive {
			continue
		}
		old, obstacle := j.checkEligibility(v, n)
		if obstacle != "" || old == "" || replaced[old] {
			continue
		}
		replaced[old] = true
		change.Remove = slices.DeleteFunc(change.Remove, func(id string) bool { return id == string(old) })
		change.Replace = append(change.Replace, api.Replacement{Old: string(old), New: string(n.ID)})
	}

	if len(change.Remove)+len(change.Replace) == 0 {
		return "", nil
	}
	return fmt.Sprintf("amend %d", v.layout.Version()), func(ctx context.Context) error {
		return j.startAutoJoin(ctx, change)
	}
}

// updateCandidates updates the candidates from the view. The caller holds mu.
func (j *autoJoiner) updateCandidates(v *view, now time.Time) {
	isCandidate := func(n Node) bool { return n.WantsToJoin && n.Alive && !v.layout.IsMember(n.ID) }
	for id := range j.candidates {
		if !isCandidate(v.node(id)) {
			delete(j.candidates, id)
		}
	}
	if len(j.candidates) == 0 {
		j.failures = 0
	}

	for _, n := range v.nodes {
		if !isCandidate(n) {
			continue
		}
		description := Node{ID: n.ID, Name: n.Name, Region: n.Region, Zone: n.Zone, Weight: n.Weight, Draining: n.Draining}
		previous, known := j.candidates[n.ID]
		switch {
		case !known:
			j.candidates[n.ID] = joinCandidate{node: description, firstSeen: now, lastChanged: now}
		case previous.node != description:
			j.candidates[n.ID] = joinCandidate{node: description, firstSeen: previous.firstSeen, lastChanged: now}
		}
	}
}

// checkEligibility decides whether a node may join automatically now. replaces is the dead
// member that it would replace, if any. obstacle says why it may not join, and is "" if it may.
func (j *autoJoiner) checkEligibility(v *view, n Node) (replaces ring.NodeID, obstacle string) {
	if n.Draining {
		return "", "it is shutting down"
	}
	if !hasRegion(v.layout.Regions(), n.Region) {
		return "", unknownRegionReason(n, v.layout.Regions())
	}

	// A member with the same name can only be replaced.
	for _, member := range v.layout.Members() {
		if member.Name != n.Name {
			continue
		}
		state := v.node(member.ID)
		switch {
		case state.Alive:
			return "", fmt.Sprintf("a live member has the name %s: start the new node with another --name (RONDO_NAME), or stop that member; if it has just stopped, wait until it is declared dead", n.Name)
		case member.Region != n.Region:
			return "", fmt.Sprintf("the member %s is in region %s, and the new node in region %s: start it with --region %s (RONDO_REGION), or with another --name (RONDO_NAME)", n.Name, member.Region, n.Region, member.Region)
		case j.config.AutoReplace < 0 || !n.WantsToJoin:
			return "", fmt.Sprintf("the member %s is dead, and is not replaced automatically: use %s", n.Name, replaceRequest(n.Name, n.Name))
		case state.DeadFor < j.config.AutoReplace:
			return "", fmt.Sprintf("it will replace the member %s once that has been dead for %s", n.Name, j.config.AutoReplace)
		}
		replaces = member.ID
	}

	// Any other dead member would block the change, unless it is leaving or is replaced too.
	// Name the one that has been dead longest, because another may only be restarting.
	members := slices.SortedStableFunc(slices.Values(v.layout.Members()), func(a, b ring.Member) int {
		return cmp.Compare(v.node(b.ID).DeadFor, v.node(a.ID).DeadFor)
	})
	for _, member := range members {
		if member.ID == replaces || v.node(member.ID).Alive || !v.layout.WillBeMember(member.ID) {
			continue
		}
		if replaces != "" && j.willBeReplaced(v, member) {
			continue
		}
		dead := v.name(member.ID)
		alternative := "start a new node with its name"
		if replaces == "" {
			alternative = "replace it with " + replaceRequest(dead, n.Name)
		}
		return "", fmt.Sprintf("the member %s is dead, and a ring change needs every member: bring it back, remove it, or %s%s", dead, alternative, v.failoverAdvice())
	}

	if replaces == "" && !v.replacesOperatorAddedMember(n) && autoJoinCapacity(v.layout) <= 0 {
		return "", "half of the members would then have joined automatically, and the ring could not change if they all stopped at once: add it with " + addRequest(n.Name)
	}
	return replaces, ""
}

// autoJoinCapacity returns how many more nodes may join automatically. An autoscaler that starts
// machines also stops them, all at once and without rondo leave. So the nodes that operators added
// must stay in the majority, to be able to remove the dead ones. The first few members count as
// added by an operator, however they joined.
func autoJoinCapacity(l *ring.Layout) int {
	members := len(l.Voters())
	autoJoined := 0
	for _, m := range l.Voters() {
		if m.AutoJoined {
			autoJoined++
		}
	}
	return max(members-2*autoJoined-1, api.DefaultReplicas-members, 0)
}

// replacesOperatorAddedMember reports whether a node takes the place of an automatically removed
// member that an operator had added. It then needs no autoJoinCapacity.
func (v *view) replacesOperatorAddedMember(n Node) bool {
	former, isBack := v.formerMember(n)
	return isBack && !former.AutoJoined
}

// limitToAutoJoinCapacity returns those of the nodes, given by id, that autoJoinCapacity has room for.
func (v *view) limitToAutoJoinCapacity(ids []string) []string {
	capacity := autoJoinCapacity(v.layout)
	var out []string
	for _, id := range ids {
		if v.replacesOperatorAddedMember(v.node(ring.NodeID(id))) {
			out = append(out, id)
		} else if capacity > 0 {
			capacity--
			out = append(out, id)
		}
	}
	return out
}

// willBeReplaced reports whether a dead member will be replaced automatically as soon as all others
// are alive or replaced.
func (j *autoJoiner) willBeReplaced(v *view, dead ring.Member) bool {
	return v.node(dead.ID).DeadFor >= j.config.AutoReplace && v.hasSuccessor(dead)
}

// hasSuccessor reports whether a new node with the name and region of a dead member is waiting to join.
func (v *view) hasSuccessor(dead ring.Member) bool {
	return slices.ContainsFunc(v.nodes, func(n Node) bool {
		canJoin := n.WantsToJoin && n.Alive && !n.Draining
		return canJoin && n.Name == dead.Name && n.Region == dead.Region && !v.layout.IsMember(n.ID)
	})
}

// warnOncePerNode logs a warning once per node, reason and ring version. The caller holds mu.
func (j *autoJoiner) warnOncePerNode(message string, v *view, n Node, reason string) {
	key := string(n.ID) + " " + reason
	if j.logged[key] || len(j.logged) > ring.MaxMembers {
		return
	}
	j.logged[key] = true
	j.config.Logger.Warn(message, "node", n.ID, "reason", reason)
}

// startAutoJoin starts an automatic ring change. A refusal is recorded for NotJoinedReason and logged
// once, and is not returned as an error.
func (j *autoJoiner) startAutoJoin(ctx context.Context, c api.RingChange) error {
	_, version, err := j.manager.beginChange(ctx, c, true)
	if err == nil {
		j.config.Logger.Info("adding new nodes automatically", "ring", version, "nodes", newNodesOf(c))
	}

	j.mu.Lock()
	defer j.mu.Unlock()
	if err == nil {
		j.failures = 0
		return nil
	}
	j.failures++
	j.retryAt = time.Now().Add(joinRetryDelay)
	j.lastRefusal = err.Error()
	var e *Error
	if errors.As(err, &e) && e.Code == Conflict {
		j.warnOncePerNode("cannot add new nodes to the ring automatically", &view{}, Node{}, err.Error())
		return nil
	}
	return err
}

// firstJoinRefusal returns why the members do not add the nodes that want to join, as reported by
// the first member that has a reason. It returns "" if none has.
func firstJoinRefusal(reports map[ring.NodeID]progressReport) string {
	for _, id := range slices.Sorted(maps.Keys(reports)) {
		if reason := reports[id].Refused; reason != "" {
			return reason
		}
	}
	return ""
}

// NotJoinedReason returns why this node is not a member yet and what to do about it. It returns "" if
// this node is a member or has no ring.
func (m *Manager) NotJoinedReason() string {
	v := m.snapshotView()
	n := v.node(v.self)
	if v.layout == nil || v.layout.IsMember(v.self) {
		return ""
	}
	if v.inLayout(v.self) {
		return fmt.Sprintf("ring %d adds this node, which is receiving its data", v.layout.Version())
	}
	if reason := v.noMajorityReason(v.layout); reason != "" {
		return reason
	}
	if _, obstacle := m.joiner.checkEligibility(v, n); obstacle != "" {
		// Advice on removing a dead member would mislead if this node is about to replace it.
		isReplacement := slices.ContainsFunc(v.layout.Members(), func(member ring.Member) bool { return member.Name == n.Name })
		if removal := m.AutoRemoval(); removal != nil && !isReplacement {
			return obstacle + "; " + strings.TrimSuffix(removal.Message, ".")
		}
		return obstacle
	}
	if !n.WantsToJoin {
		return "add it with " + addRequest(n.Name)
	}

	m.mu.Lock()
	refused := firstJoinRefusal(m.reports)
	m.mu.Unlock()
	if refused == "" && v.layout.Phase() != ring.Stable {
		return fmt.Sprintf("another ring change is in progress, in ring %d: this node is added after it", v.layout.Version())
	}
	return cmp.Or(refused, "it will be added in a few seconds")
}

// newNodesOf lists the nodes that an automatic change brings into the ring. It refers to them by ID.
func newNodesOf(c api.RingChange) []ring.NodeID {
	var ids []ring.NodeID
	for _, id := range c.Add {
		ids = append(ids, ring.NodeID(id))
	}
	for _, r := range c.Replace {
		ids = append(ids, ring.NodeID(r.New))
	}
	return ids
}
