package gossip

import (
	crand "crypto/rand"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/ring"
)

// formation is the state of the protocol in formation_core.go.
type formation struct {
	// layoutManager.mu guards these fields.
	state          formState            // as it is on disk
	acceptedBy     map[ring.NodeID]bool // members that are known to have accepted the same proposal
	proposerSeenAt time.Time            // when the proposer of the accepted proposal last responded

	// These fields are used only by layoutLoop.
	newNodesStableSince time.Time // since when all founders have seen the same set of founders
	newNodesHash        uint64    // hash of that set

	reason atomic.Pointer[string] // why this node has no ring yet, for Ready
}

func (f *formation) setReason(reason string) { f.reason.Store(&reason) }

// noRingReason returns why this node has no ring yet. It never blocks.
func (lm *layoutManager) noRingReason() string { return *lm.form.reason.Load() }

// setFormState sets the current state, which must be on disk already. The caller holds mu.
func (lm *layoutManager) setFormState(state formState) {
	if lm.form.state.Accepted != state.Accepted {
		lm.form.acceptedBy = map[ring.NodeID]bool{}
		lm.form.proposerSeenAt = time.Now()
	}
	lm.form.state = state
	lm.local.hasAccepted.Store(state.Accepted != nil)
}

// loadFormState reads the formation state from disk, unless this node has a layout.
func (lm *layoutManager) loadFormState() error {
	lm.form.setReason("starting")
	if lm.layout() != nil {
		return nil
	}
	b, err := lm.config.Meta.GetMeta(metaForm)
	if err != nil {
		return fmt.Errorf("load forming state: %w", err)
	}
	var state formState
	if len(b) > 0 {
		if err := json.Unmarshal(b, &state); err != nil {
			return fmt.Errorf("load forming state: %w", err)
		}
	}
	lm.setFormState(state)
	return nil
}

// saveFormState writes the state to disk and then makes it the current one. The caller holds mu.
func (lm *layoutManager) saveFormState(state formState) error {
	if state.equal(lm.form.state) {
		return nil
	}
	b, err := json.Marshal(state)
	if err != nil {
		return fmt.Errorf("encode forming state: %w", err)
	}
	if err := lm.config.Meta.PutMeta(metaForm, b); err != nil {
		return fmt.Errorf("save forming state: %w", err)
	}
	lm.setFormState(state)

	lm.table.refresh()
	lm.announce.Notify()
	return nil
}

// formSingleNodeRing forms a ring if this node is the only founder and has no seeds to ask, unless a
// cluster contacts it first. A node that has lost its data does not, because it may be a member of a
// ring that still exists.
func (lm *layoutManager) formSingleNodeRing() error {
	standalone := lm.config.isFounder() && len(lm.config.Founders) == 1 && len(lm.config.Join) == 0
	if lm.layout() != nil || !standalone || lm.local.history.Load() == lostData {
		return nil
	}
	time.Sleep(lm.remainingFoundingDelay())
	if lm.table.currentView().anyNodeWithRing() != nil {
		return nil
	}

	lm.mu.Lock()
	defer lm.mu.Unlock()
	if lm.form.state.Accepted != nil {
		return nil // accepted during an earlier start with other flags; layoutLoop learns the outcome
	}
	if err := lm.proposeFirstRing(lm.table.currentView(), []ring.NodeID{lm.config.Self}); err != nil {
		return err
	}
	return lm.adoptChosenProposal("formed alone")
}

// remainingFoundingDelay returns how much longer this node listens for a cluster before it may form
// a ring.
func (lm *layoutManager) remainingFoundingDelay() time.Duration {
	if strings.HasSuffix(lm.config.Bind, ":0") && lm.config.Transport == nil {
		return 0 // no cluster can know a port that was just picked
	}
	return foundingDelay - time.Since(lm.table.currentView().openedAt)
}

// anyNodeWithRing returns a live node that has a ring, or nil.
func (v *view) anyNodeWithRing() *nodeState {
	for _, id := range v.ids {
		if n := v.nodes[id]; n.up && !n.meta.hasNoRing() {
			return n
		}
	}
	return nil
}

// proposeFirstRing creates a first ring with these members, and accepts it under a new ballot. The
// caller holds mu.
func (lm *layoutManager) proposeFirstRing(v *view, ids []ring.NodeID) error {
	var random [16]byte
	crand.Read(random[:]) // never fails
	clusterID := hex.EncodeToString(random[:])

	members := make([]ring.Member, len(ids))
	for i, id := range ids {
		n := v.nodes[id]
		members[i] = ring.Member{ID: id, Name: n.Name, Region: n.Region, Zone: n.Zone, Weight: n.Weight}
	}
	l, err := ring.NewFoundingLayout(clusterID, lm.config.Partitions, members, time.Now())
	if err != nil {
		return fmt.Errorf("propose a ring: %w", err)
	}
	return lm.saveFormState(lm.form.state.propose(lm.config.Self, clusterID, ids, l.Encode()))
}

// adoptChosenProposal adopts the layout of the accepted proposal, which must be chosen. The caller
// holds mu.
func (lm *layoutManager) adoptChosenProposal(reason string) error {
	l, err := ring.Decode(lm.form.state.Accepted.Layout)
	if err != nil {
		return fmt.Errorf("adopt the ring that was formed: %w", err)
	}
	_, err = lm.adoptLocked(l, reason)
	return err
}

// formOrFetchLayout runs one iteration of layoutLoop.
func (lm *layoutManager) formOrFetchLayout() {
	lm.retryPostponedAdoption()
	lm.conflicts.saveSuperseded()
	lm.conflicts.leaveRingIfSuperseded()
	if lm.fetchNewerLayout() || lm.layout() != nil {
		return
	}

	// No ring is known anywhere, so one has to be formed.
	lm.mu.Lock()
	accepted := lm.form.state.Accepted
	lm.mu.Unlock()
	if accepted != nil {
		lm.resolveProposal(accepted)
		return
	}
	members, reason := lm.chooseFoundingMembers()
	if members == nil {
		lm.form.setReason(reason)
		return
	}

	// Check again under the lock. The next step sends the proposal to the other members.
	lm.mu.Lock()
	defer lm.mu.Unlock()
	if lm.form.state.Accepted != nil || lm.layout() != nil {
		return
	}
	if err := lm.proposeFirstRing(lm.table.currentView(), members); err != nil {
		lm.form.setReason(err.Error())
	}
}

// resolveProposal tries to learn the outcome of the proposal that this node has accepted. The
// proposer sends accept requests. Any other member queries the proposer, and also the remaining
// members if the proposer may be down.
func (lm *layoutManager) resolveProposal(p *proposal) {
	self := lm.config.Self
	lm.mu.Lock()
	missing := p.membersYetToAccept(self, lm.form.acceptedBy)
	proposerDown := time.Since(lm.form.proposerSeenAt) >= proposerTimeout
	lm.mu.Unlock()

	if len(missing) == 0 {
		lm.finishProposal(p, outcomeChosen, nil)
		return
	}
	if slices.ContainsFunc(p.Members, lm.wasReplaced) {
		lm.finishProposal(p, outcomeAborted, nil)
		return
	}

	method := acceptMethod
	request := formRequest{Proposer: p.Proposer, Ballot: p.Ballot, Layout: p.Layout}
	targets := missing
	if p.Proposer != self {
		// If the proposer no longer stands by its proposal, that is aborted.
		method = queryMethod
		request.Layout = nil
		targets = []ring.NodeID{p.Proposer}
		if proposerDown {
			targets = append(targets, missing...)
		}
	}
	var calls sync.WaitGroup
	for _, id := range targets {
		calls.Go(func() { lm.sendProposalRequest(p, id, method, request) })
	}
	calls.Wait()
	lm.recordProposalWaitReason(p, proposerDown)
}

// recordProposalWaitReason records for Ready which nodes a proposal waits for, if it is still
// unresolved.
func (lm *layoutManager) recordProposalWaitReason(p *proposal, proposerDown bool) {
	lm.mu.Lock()
	unresolved := lm.form.state.Accepted == p
	missing := p.membersYetToAccept(lm.config.Self, lm.form.acceptedBy)
	lm.mu.Unlock()
	if !unresolved {
		return
	}

	switch {
	case p.Proposer == lm.config.Self:
		lm.form.setReason("forming the ring that this node has proposed: waiting for a response from " + lm.table.addressesOf(missing) + unreachableAdvice)
	case proposerDown:
		proposer := lm.table.addressesOf([]ring.NodeID{p.Proposer})
		lm.form.setReason(fmt.Sprintf("forming the ring that %s has proposed: no response from it, nor from %s; waiting for it, or for all of these%s", proposer, lm.table.addressesOf(missing), unreachableAdvice))
	default:
		lm.form.setReason(fmt.Sprintf("forming the ring that %s has proposed", lm.table.nameOf(p.Proposer)))
	}
}

// wasReplaced reports whether a node has lost its disk, and with it what it had accepted: another
// node with its name is running at its address.
func (lm *layoutManager) wasReplaced(id ring.NodeID) bool {
	v := lm.table.currentView()
	old := v.nodes[id]
	if old == nil || old.up {
		return false
	}
	return slices.ContainsFunc(v.ids, func(other ring.NodeID) bool {
		n := v.nodes[other]
		return n.up && n.Name == old.Name && n.PeerAddr == old.PeerAddr
	})
}

// sendProposalRequest sends a request about the proposal to one member, and acts on the response.
// It ignores failures, since the next step retries.
func (lm *layoutManager) sendProposalRequest(p *proposal, id ring.NodeID, method formMethod, request formRequest) {
	reply, formed, err := lm.callFormation(id, method, request)
	if err != nil {
		lm.log.Debug("no response about the proposed ring", "node", lm.table.nameOf(id), "error", err)
		return
	}
	formedRing := ""
	if formed != nil {
		formedRing = formed.ClusterID()
	}

	lm.mu.Lock()
	if lm.form.state.Accepted != p {
		lm.mu.Unlock()
		return
	}
	if id == p.Proposer {
		lm.form.proposerSeenAt = time.Now()
	}
	result := p.evaluateReply(lm.config.Self, id, reply, formedRing, lm.form.acceptedBy)
	lm.mu.Unlock()

	if result != outcomeUnknown {
		lm.finishProposal(p, result, formed)
	}
}

// callFormation sends a request to a node. formed is that node's layout if the reply is
// replyFormed, and nil otherwise.
func (lm *layoutManager) callFormation(id ring.NodeID, method formMethod, request formRequest) (reply formReply, formed *ring.Layout, err error) {
	response, err := method.Call(lm.ctx, lm.config.RPC, id, request)
	if err != nil {
		return 0, nil, err
	}
	if response.Reply != replyFormed {
		return response.Reply, nil, nil
	}
	formed, err = ring.Decode(response.Layout)
	return replyFormed, formed, err
}

// finishProposal applies the outcome of a proposal on this node. formed is the layout that another
// member has already adopted, or nil.
func (lm *layoutManager) finishProposal(p *proposal, result proposalOutcome, formed *ring.Layout) {
	lm.mu.Lock()
	defer lm.mu.Unlock()
	if lm.form.state.Accepted != p || lm.layout() != nil {
		return
	}

	var err error
	switch {
	case result == outcomeAborted:
		err = lm.saveFormState(lm.form.state.abandonProposal())
	case formed != nil:
		_, err = lm.adoptLocked(formed, "formed by others")
	default:
		err = lm.adoptChosenProposal("formed with all its members")
	}
	if err != nil {
		lm.log.Error("cannot finish forming the ring; retrying", "error", err)
	}
}

// chooseFoundingMembers decides whether this node should propose the first ring now. It returns the
// members, or nil and the reason why not. The founder with the lowest id proposes. Only layoutLoop
// calls it.
func (lm *layoutManager) chooseFoundingMembers() (members []ring.NodeID, reason string) {
	seedsTried := lm.seedsTried.Load() // first, so that the view has the nodes that were found
	v := lm.table.currentView()
	self := lm.config.Self
	if lm.local.history.Load() == lostData {
		return nil, "this node has lost its data, including its ring: it waits for a member of that ring, and does not form a new one"
	}
	if n := v.anyNodeWithRing(); n != nil {
		return nil, fmt.Sprintf("%s is fenced or superseded, so the cluster exists elsewhere: waiting for a node that is in service; add the address of one to --join (RONDO_JOIN), or if that cluster is permanently lost, see GET /readyz on %[1]s", n.Name)
	}
	if !lm.config.isFounder() {
		return nil, lm.notFounderReason()
	}

	newNodes := lm.table.foundersWithoutRing(v)
	if obstacle := lm.formationObstacle(v, newNodes); obstacle != "" {
		lm.form.newNodesStableSince = time.Time{}
		return nil, obstacle
	}
	if hash := hashList(newNodes); hash != lm.form.newNodesHash || lm.form.newNodesStableSince.IsZero() {
		lm.form.newNodesHash = hash
		lm.form.newNodesStableSince = time.Now()
	}
	if time.Since(lm.form.newNodesStableSince) < formationSettleTime || lm.remainingFoundingDelay() > 0 {
		return nil, fmt.Sprintf("%d founders see each other and are about to form a ring: %s", len(newNodes), lm.table.namesOf(newNodes))
	}
	if !seedsTried {
		return nil, "asking the addresses in --join (RONDO_JOIN) for an existing cluster before forming a ring"
	}
	if newNodes[0] != self {
		return nil, fmt.Sprintf("%d founders see each other: %s; waiting for %s to propose the ring", len(newNodes), lm.table.namesOf(newNodes), lm.table.nameOf(newNodes[0]))
	}
	return newNodes, ""
}

// notFounderReason says what a new node that is not a founder waits for.
func (lm *layoutManager) notFounderReason() string {
	role := "this node has no --founders (RONDO_FOUNDERS), so it only joins an existing cluster. If any node still has its data, start that node. Only for a new cluster, or to restore a backup after the loss of all nodes, start the first nodes once with their names in --founders"
	if len(lm.config.Founders) > 0 {
		role = fmt.Sprintf("the name of this node, %s, is not in --founders (%s), so it only joins an existing cluster. If it is meant to be a founder, correct --name (RONDO_NAME) or --founders (RONDO_FOUNDERS)", lm.config.Name, formatList(lm.config.Founders))
	}
	return fmt.Sprintf("no ring found yet: %s. Check that --join (%s) has the gossip address of a running node (port 7072 by default), and that the cluster has the --cluster name %s. If it has a secret, this node needs the same --secret-file. The variables are RONDO_JOIN, RONDO_CLUSTER and RONDO_SECRET_FILE", role, strings.Join(lm.config.Join, ","), lm.config.Cluster)
}

// formationObstacle returns why these founders cannot form a ring yet, or "" if they can.
func (lm *layoutManager) formationObstacle(v *view, newNodes []ring.NodeID) string {
	own := v.nodes[lm.config.Self].meta
	names := map[string]bool{}
	var busy []ring.NodeID        // nodes that still hold a proposal
	var disagreeing []ring.NodeID // nodes that see a different set of new nodes
	for _, id := range newNodes {
		n := v.nodes[id]
		switch {
		case n.meta.FoundersHash != own.FoundersHash:
			return fmt.Sprintf("%s was started with different --founders (RONDO_FOUNDERS) than this node (%s): they must be equal to form a ring", n.Name, formatList(lm.config.Founders))
		case n.meta.Partitions != own.Partitions:
			return fmt.Sprintf("%s was started with --partitions %d (RONDO_PARTITIONS) and this node with %d: they must be equal to form a ring", n.Name, n.meta.Partitions, own.Partitions)
		case names[n.Name]:
			return fmt.Sprintf("two new nodes are named %s: give each its own --name (RONDO_NAME) to form a ring", n.Name)
		case n.meta.NewNodesHash == 0:
			return fmt.Sprintf("%s has lost its data, and may have been in a ring: it does not form a new one until its loss is accepted", n.Name)
		case n.meta.hasAcceptedProposal():
			busy = append(busy, id)
		case n.meta.NewNodesHash != own.NewNodesHash:
			disagreeing = append(disagreeing, id)
		}
		names[n.Name] = true
	}

	missing := slices.DeleteFunc(slices.Clone(lm.config.Founders), func(name string) bool { return names[name] })
	switch {
	case len(missing) > 0:
		return fmt.Sprintf("waiting for an existing cluster, or for the remaining founders of a new one: %s. If they are running, check their --name (RONDO_NAME), that --join (RONDO_JOIN) has their gossip addresses, and that all nodes have the same cluster secret and --cluster name (RONDO_CLUSTER)", formatList(missing))
	case len(busy) > 0:
		return fmt.Sprintf("waiting for %s to resolve an earlier proposal to form a ring", lm.table.namesOf(busy))
	case len(disagreeing) > 0:
		return fmt.Sprintf("waiting until all %d founders see each other; not yet: %s", len(newNodes), lm.table.namesOf(disagreeing))
	}
	return ""
}
