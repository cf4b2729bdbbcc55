package gossip

import (
	"context"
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

// formation is the state of the protocol in formation_core.go, and of the adoption of layouts.
type formation struct {
	// mu guards the next fields and serializes the adoption of layouts. It is held while writing to
	// disk.
	mu             chanMutex
	state          formState            // as it is on disk
	acceptedBy     map[ring.NodeID]bool // members that are known to have accepted the same proposal
	proposerSeenAt time.Time            // when the proposer of the accepted proposal last responded
	followedRing   string               // the id of the first ring that this new node found
	pending        *ring.Layout         // a newer layout that could not be adopted yet
	pendingTriedAt time.Time            // when that was last tried

	// These fields are used only by layoutLoop.
	newNodesStableSince time.Time // since when all founders have seen the same set of founders
	newNodesHash        uint64    // hash of that set

	hasAccepted atomic.Bool            // whether state has an accepted proposal
	reason      atomic.Pointer[string] // why this node has no ring yet, for Ready
}

func (f *formation) setReason(reason string) { f.reason.Store(&reason) }

// setState sets the current state, which must be on disk already. The caller holds mu.
func (f *formation) setState(state formState) {
	if f.state.Accepted != state.Accepted {
		f.acceptedBy = map[ring.NodeID]bool{}
		f.proposerSeenAt = time.Now()
	}
	f.state = state
	f.hasAccepted.Store(state.Accepted != nil)
}

// reset clears the state once the node has a layout. The caller holds mu.
func (f *formation) reset() {
	f.setState(formState{})
	f.setReason("")
}

// loadFormState reads the formation state from disk, unless this node has a layout.
func (m *Membership) loadFormState() error {
	m.form.setReason("starting")
	if m.layout.Load() != nil {
		return nil
	}
	b, err := m.config.Meta.GetMeta(metaForm)
	if err != nil {
		return fmt.Errorf("load forming state: %w", err)
	}
	var state formState
	if len(b) > 0 {
		if err := json.Unmarshal(b, &state); err != nil {
			return fmt.Errorf("load forming state: %w", err)
		}
	}
	m.form.setState(state)
	return nil
}

// saveFormState writes the state to disk and then makes it the current one. The caller holds
// form.mu.
func (m *Membership) saveFormState(state formState) error {
	if state.equal(m.form.state) {
		return nil
	}
	b, err := json.Marshal(state)
	if err != nil {
		return fmt.Errorf("encode forming state: %w", err)
	}
	if err := m.config.Meta.PutMeta(metaForm, b); err != nil {
		return fmt.Errorf("save forming state: %w", err)
	}
	m.form.setState(state)

	m.mu.Lock()
	defer m.mu.Unlock()
	m.rebuildView()
	m.announce.Notify()
	return nil
}

// formSingleNodeRing forms a ring if this node is the only founder and has no seeds to ask, unless a
// cluster contacts it first. A node that has lost its data does not, because it may be a member of a
// ring that still exists.
func (m *Membership) formSingleNodeRing() error {
	standalone := m.config.isFounder() && len(m.config.Founders) == 1 && len(m.config.Join) == 0
	if m.layout.Load() != nil || !standalone || m.history.Load() == lostData {
		return nil
	}
	time.Sleep(m.remainingFoundingDelay())
	if m.view.Load().anyNodeWithRing() != nil {
		return nil
	}

	m.form.mu.Lock()
	defer m.form.mu.Unlock()
	if m.form.state.Accepted != nil {
		return nil // accepted during an earlier start with other flags; layoutLoop learns the outcome
	}
	if err := m.proposeFirstRing(m.view.Load(), []ring.NodeID{m.config.Self}); err != nil {
		return err
	}
	return m.adoptChosenProposal("formed alone")
}

// remainingFoundingDelay returns how much longer this node listens for a cluster before it may form
// a ring.
func (m *Membership) remainingFoundingDelay() time.Duration {
	if strings.HasSuffix(m.config.Bind, ":0") && m.config.Transport == nil {
		return 0 // no cluster can know a port that was just picked
	}
	return foundingDelay - time.Since(m.view.Load().openedAt)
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
// caller holds form.mu.
func (m *Membership) proposeFirstRing(v *view, ids []ring.NodeID) error {
	var random [16]byte
	crand.Read(random[:]) // never fails
	clusterID := hex.EncodeToString(random[:])

	members := make([]ring.Member, len(ids))
	for i, id := range ids {
		n := v.nodes[id]
		members[i] = ring.Member{ID: id, Name: n.Name, Region: n.Region, Zone: n.Zone, Weight: n.Weight}
	}
	l, err := ring.NewFoundingLayout(clusterID, m.config.Partitions, members, time.Now())
	if err != nil {
		return fmt.Errorf("propose a ring: %w", err)
	}
	return m.saveFormState(m.form.state.propose(m.config.Self, clusterID, ids, l.Encode()))
}

// adoptChosenProposal adopts the layout of the accepted proposal, which must be chosen. The caller
// holds form.mu.
func (m *Membership) adoptChosenProposal(reason string) error {
	l, err := ring.Decode(m.form.state.Accepted.Layout)
	if err != nil {
		return fmt.Errorf("adopt the ring that was formed: %w", err)
	}
	_, err = m.adoptLocked(l, reason)
	return err
}

// formOrFetchLayout runs one iteration of layoutLoop.
func (m *Membership) formOrFetchLayout() {
	m.retryPostponedAdoption()
	m.saveSuperseded()
	m.leaveRingIfSuperseded()
	if m.fetchNewerLayout() || m.layout.Load() != nil {
		return
	}

	// No ring is known anywhere, so one has to be formed.
	m.form.mu.Lock()
	accepted := m.form.state.Accepted
	m.form.mu.Unlock()
	if accepted != nil {
		m.resolveProposal(accepted)
		return
	}
	members, reason := m.chooseFoundingMembers()
	if members == nil {
		m.form.setReason(reason)
		return
	}

	// Check again under the lock. The next step sends the proposal to the other members.
	m.form.mu.Lock()
	defer m.form.mu.Unlock()
	if m.form.state.Accepted != nil || m.layout.Load() != nil {
		return
	}
	if err := m.proposeFirstRing(m.view.Load(), members); err != nil {
		m.form.setReason(err.Error())
	}
}

// resolveProposal tries to learn the outcome of the proposal that this node has accepted. The
// proposer sends accept requests. Any other member queries the proposer, and also the remaining
// members if the proposer may be down.
func (m *Membership) resolveProposal(p *proposal) {
	self := m.config.Self
	m.form.mu.Lock()
	missing := p.membersYetToAccept(self, m.form.acceptedBy)
	proposerDown := time.Since(m.form.proposerSeenAt) >= proposerTimeout
	m.form.mu.Unlock()

	if len(missing) == 0 {
		m.finishProposal(p, outcomeChosen, nil)
		return
	}
	if slices.ContainsFunc(p.Members, m.wasReplaced) {
		m.finishProposal(p, outcomeAborted, nil)
		return
	}

	request := formRequest{Kind: kindAccept, Proposer: p.Proposer, Ballot: p.Ballot, Layout: p.Layout}
	targets := missing
	if p.Proposer != self {
		// If the proposer no longer stands by its proposal, that is aborted.
		request.Kind = kindQuery
		request.Layout = nil
		targets = []ring.NodeID{p.Proposer}
		if proposerDown {
			targets = append(targets, missing...)
		}
	}
	payload, err := json.Marshal(request)
	if err != nil {
		m.form.setReason(err.Error())
		return
	}
	var calls sync.WaitGroup
	for _, id := range targets {
		calls.Go(func() { m.sendProposalRequest(p, id, payload) })
	}
	calls.Wait()
	m.recordProposalWaitReason(p, proposerDown)
}

// recordProposalWaitReason records for Ready which nodes a proposal waits for, if it is still
// unresolved.
func (m *Membership) recordProposalWaitReason(p *proposal, proposerDown bool) {
	m.form.mu.Lock()
	unresolved := m.form.state.Accepted == p
	missing := p.membersYetToAccept(m.config.Self, m.form.acceptedBy)
	m.form.mu.Unlock()
	if !unresolved {
		return
	}

	switch {
	case p.Proposer == m.config.Self:
		m.form.setReason("forming the ring that this node has proposed: waiting for a response from " + m.addressesOf(missing) + unreachableAdvice)
	case proposerDown:
		proposer := m.addressesOf([]ring.NodeID{p.Proposer})
		m.form.setReason(fmt.Sprintf("forming the ring that %s has proposed: no response from it, nor from %s; waiting for it, or for all of these%s", proposer, m.addressesOf(missing), unreachableAdvice))
	default:
		m.form.setReason(fmt.Sprintf("forming the ring that %s has proposed", m.nameOf(p.Proposer)))
	}
}

// wasReplaced reports whether a node has lost its disk, and with it what it had accepted: another
// node with its name is running at its address.
func (m *Membership) wasReplaced(id ring.NodeID) bool {
	v := m.view.Load()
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
func (m *Membership) sendProposalRequest(p *proposal, id ring.NodeID, payload []byte) {
	reply, formed, err := m.callFormation(id, payload)
	if err != nil {
		m.log.Debug("no response about the proposed ring", "node", m.nameOf(id), "error", err)
		return
	}
	formedRing := ""
	if formed != nil {
		formedRing = formed.ClusterID()
	}

	m.form.mu.Lock()
	if m.form.state.Accepted != p {
		m.form.mu.Unlock()
		return
	}
	if id == p.Proposer {
		m.form.proposerSeenAt = time.Now()
	}
	result := p.evaluateReply(m.config.Self, id, reply, formedRing, m.form.acceptedBy)
	m.form.mu.Unlock()

	if result != outcomeUnknown {
		m.finishProposal(p, result, formed)
	}
}

// callFormation sends an encoded formRequest to a node. formed is that node's layout if the reply is
// replyFormed, and nil otherwise.
func (m *Membership) callFormation(id ring.NodeID, payload []byte) (reply formReply, formed *ring.Layout, err error) {
	ctx, cancel := context.WithTimeout(m.ctx, callTimeout)
	defer cancel()
	b, err := m.config.Peers.Call(ctx, id, callForm, payload)
	if err != nil {
		return 0, nil, err
	}
	var response formResponse
	if err := json.Unmarshal(b, &response); err != nil {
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
func (m *Membership) finishProposal(p *proposal, result proposalOutcome, formed *ring.Layout) {
	m.form.mu.Lock()
	defer m.form.mu.Unlock()
	if m.form.state.Accepted != p || m.layout.Load() != nil {
		return
	}

	var err error
	switch {
	case result == outcomeAborted:
		err = m.saveFormState(m.form.state.abandonProposal())
	case formed != nil:
		_, err = m.adoptLocked(formed, "formed by others")
	default:
		err = m.adoptChosenProposal("formed with all its members")
	}
	if err != nil {
		m.log.Error("cannot finish forming the ring; retrying", "error", err)
	}
}

// chooseFoundingMembers decides whether this node should propose the first ring now. It returns the
// members, or nil and the reason why not. The founder with the lowest id proposes. Only layoutLoop
// calls it.
func (m *Membership) chooseFoundingMembers() (members []ring.NodeID, reason string) {
	v := m.view.Load()
	self := m.config.Self
	if m.history.Load() == lostData {
		return nil, "this node has lost its data, including its ring: it waits for a member of that ring, and does not form a new one"
	}
	if n := v.anyNodeWithRing(); n != nil {
		return nil, fmt.Sprintf("%s is fenced or superseded, so the cluster exists elsewhere: waiting for a node that is in service; add the address of one to --join", n.Name)
	}
	if !m.config.isFounder() {
		return nil, m.notFounderReason()
	}

	newNodes := m.foundersWithoutRing(v)
	if obstacle := m.formationObstacle(v, newNodes); obstacle != "" {
		m.form.newNodesStableSince = time.Time{}
		return nil, obstacle
	}
	if hash := hashList(newNodes); hash != m.form.newNodesHash || m.form.newNodesStableSince.IsZero() {
		m.form.newNodesHash = hash
		m.form.newNodesStableSince = time.Now()
	}
	if time.Since(m.form.newNodesStableSince) < formationSettleTime || m.remainingFoundingDelay() > 0 {
		return nil, fmt.Sprintf("%d founders see each other and are about to form a ring: %s", len(newNodes), m.namesOf(newNodes))
	}
	if newNodes[0] != self {
		return nil, fmt.Sprintf("%d founders see each other: %s; waiting for %s to propose the ring", len(newNodes), m.namesOf(newNodes), m.nameOf(newNodes[0]))
	}
	return newNodes, ""
}

// notFounderReason says what a new node that is not a founder waits for.
func (m *Membership) notFounderReason() string {
	role := "this node has no --founders, so it only joins an existing cluster. For a new cluster, name its first nodes with --founders"
	if len(m.config.Founders) > 0 {
		role = fmt.Sprintf("the name of this node, %s, is not in --founders (%s), so it only joins an existing cluster. If it is meant to be a founder, correct --name or --founders", m.config.Name, formatList(m.config.Founders))
	}
	return fmt.Sprintf("no ring found yet: %s. Check that --join (%s) has the gossip address of a running node (port 7072 by default), and that the cluster has the --cluster name %s. If it has a secret, this node needs the same --secret-file", role, strings.Join(m.config.Join, ","), m.config.Cluster)
}

// formationObstacle returns why these founders cannot form a ring yet, or "" if they can.
func (m *Membership) formationObstacle(v *view, newNodes []ring.NodeID) string {
	own := v.nodes[m.config.Self].meta
	names := map[string]bool{}
	var busy []ring.NodeID        // nodes that still hold a proposal
	var disagreeing []ring.NodeID // nodes that see a different set of new nodes
	for _, id := range newNodes {
		n := v.nodes[id]
		switch {
		case n.meta.FoundersHash != own.FoundersHash:
			return fmt.Sprintf("%s was started with different --founders than this node (%s): they must be equal to form a ring", n.Name, formatList(m.config.Founders))
		case n.meta.Partitions != own.Partitions:
			return fmt.Sprintf("%s was started with --partitions %d and this node with %d: they must be equal to form a ring", n.Name, n.meta.Partitions, own.Partitions)
		case names[n.Name]:
			return fmt.Sprintf("two new nodes are named %s: give each its own --name to form a ring", n.Name)
		case n.meta.NewNodesHash == 0:
			return fmt.Sprintf("%s has lost its data, and may have been in a ring: it does not form a new one until its loss is accepted", n.Name)
		case n.meta.hasAcceptedProposal():
			busy = append(busy, id)
		case n.meta.NewNodesHash != own.NewNodesHash:
			disagreeing = append(disagreeing, id)
		}
		names[n.Name] = true
	}

	missing := slices.DeleteFunc(slices.Clone(m.config.Founders), func(name string) bool { return names[name] })
	switch {
	case len(missing) > 0:
		return fmt.Sprintf("waiting for an existing cluster, or for the remaining founders of a new one: %s. If they are running, check their --name, that --join has their gossip addresses, and that all nodes have the same cluster secret and --cluster name", formatList(missing))
	case len(busy) > 0:
		return fmt.Sprintf("waiting for %s to resolve an earlier proposal to form a ring", m.namesOf(busy))
	case len(disagreeing) > 0:
		return fmt.Sprintf("waiting until all %d founders see each other; not yet: %s", len(newNodes), m.namesOf(disagreeing))
	}
	return ""
}
