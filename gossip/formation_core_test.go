package gossip

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/ring"
)

// The model checker explores every interleaving of the formation protocol in a small world. A node
// that holds no proposal may, at any time, propose any set that is large enough and includes
// itself. There is no order of proposers and no mutual view, since those only help liveness. A
// message that was sent may arrive at any later time, any number of times, or never, so a node that
// accepts is assumed to send all its requests at once, and messages never vanish. A node may crash
// between any two steps and lose the replies that it has received, so at any moment it may know any
// subset of the replies that were ever sent to it. A new node that holds no proposal may adopt any
// layout that was formed.

type modelNode struct {
	state  formState
	formed string // identity of its ring
}

// modelMessage is a question about an attempt or an answer to one.
type modelMessage struct {
	from, to ring.NodeID
	lock     *proposal
	kind     string // "accept", "query", or "answer"
	reply    formReply
	formed   string
}

func (m modelMessage) key() string {
	return fmt.Sprint(m.kind[:1], m.from, m.to, m.lock.Ring, m.reply, m.formed)
}

type world struct {
	nodes    []modelNode
	messages map[string]modelMessage
}

type model struct {
	ids      []ring.NodeID
	least    int                  // members of a set
	attempts int                  // of all nodes together
	locks    map[string]*proposal // by ring: one pointer each
	query    func(s formState, proposer ring.NodeID, attempt uint64) (formState, formReply)
}

func (m *model) index(id ring.NodeID) int { return slices.Index(m.ids, id) }

func (w *world) clone() *world {
	return &world{nodes: slices.Clone(w.nodes), messages: maps.Clone(w.messages)}
}

// key identifies a world.
func (w *world) key() uint64 { return ring.Digest([]byte(w.String())) }

func (w *world) String() string {
	var b strings.Builder
	for i := range w.nodes {
		n := &w.nodes[i]
		b.WriteString(n.formed)
		b.WriteByte('/')
		if n.state.Accepted != nil {
			b.WriteString(n.state.Accepted.Ring)
		}
		fmt.Fprint(&b, "/", n.state.LastBallot, "/")
		for _, id := range slices.Sorted(maps.Keys(n.state.Rejected)) {
			fmt.Fprint(&b, id, n.state.Rejected[id], ",")
		}
		b.WriteByte(';')
	}
	for _, k := range slices.Sorted(maps.Keys(w.messages)) {
		b.WriteString(k)
		b.WriteByte(' ')
	}
	return b.String()
}

// take puts a node into a state; a new lock sends its questions.
func (m *model) take(w *world, i int, s formState) {
	old := w.nodes[i].state.Accepted
	w.nodes[i].state = s
	if s.Accepted == nil || s.Accepted == old {
		return
	}
	kind := "accept"
	if s.Accepted.Proposer != m.ids[i] {
		kind = "query"
	}
	for _, to := range s.Accepted.Members {
		if to != m.ids[i] {
			msg := modelMessage{from: m.ids[i], to: to, lock: s.Accepted, kind: kind}
			w.messages[msg.key()] = msg
		}
	}
}

func (m *model) form(w *world, i int, ringID string) {
	w.nodes[i] = modelNode{formed: ringID, state: formState{LastBallot: w.nodes[i].state.LastBallot}}
}

// prune drops the messages that cannot do anything any more.
func (m *model) prune(w *world) {
	for k, msg := range w.messages {
		asker, other := msg.from, msg.to
		if msg.kind == "answer" {
			asker, other = msg.to, msg.from
		}
		a, o := &w.nodes[m.index(asker)], &w.nodes[m.index(other)]
		settled := o.formed != "" ||
			o.state.Accepted != msg.lock && o.state.Rejected[msg.lock.Proposer] >= msg.lock.Ballot
		if a.state.Accepted != msg.lock && (settled || msg.kind == "answer") {
			delete(w.messages, k)
		}
	}
}

// next lists the worlds that one step leads to.
func (m *model) next(w *world) []*world {
	var out []*world
	step := func(do func(*world)) {
		c := w.clone()
		do(c)
		m.prune(c)
		out = append(out, c)
	}
	used := uint64(0)
	for i := range w.nodes {
		used += w.nodes[i].state.LastBallot
	}
	for i, id := range m.ids {
		n := &w.nodes[i]
		if n.formed != "" {
			continue
		}
		for j := range m.ids { // adopt by gossip
			ringID := w.nodes[j].formed
			if ringID != "" && (n.state.Accepted == nil || n.state.Accepted.Ring == ringID) {
				step(func(c *world) { m.form(c, i, ringID) })
			}
		}
		if lock := n.state.Accepted; lock != nil {
			if m.mayDecide(w, id, lock) {
				step(func(c *world) { m.form(c, i, lock.Ring) })
			}
			continue
		}
		if used < uint64(m.attempts) {
			for _, set := range m.sets(id) {
				ringID := fmt.Sprint(id, n.state.LastBallot+1, set)
				s := n.state.propose(id, ringID, set, nil)
				if known := m.locks[ringID]; known != nil {
					s.Accepted = known
				}
				m.locks[ringID] = s.Accepted
				step(func(c *world) { m.take(c, i, s) })
			}
		}
	}
	for _, msg := range w.messages {
		if msg.kind != "answer" || msg.reply != replyAccepted { // those are for mayDecide
			step(func(c *world) { m.deliver(c, msg) })
		}
	}
	return out
}

// mayDecide reports whether the replies that were sent to a node, if it receives them all, show
// that its proposal is chosen.
func (m *model) mayDecide(w *world, id ring.NodeID, lock *proposal) bool {
	heard := map[ring.NodeID]bool{}
	if len(lock.membersYetToAccept(id, heard)) == 0 {
		return true
	}
	for _, msg := range w.messages {
		if msg.kind == "answer" && msg.to == id && msg.lock == lock && msg.reply == replyAccepted &&
			lock.evaluateReply(id, msg.from, msg.reply, "", heard) == outcomeChosen {
			return true
		}
	}
	return false
}

func (m *model) deliver(c *world, msg modelMessage) {
	i := m.index(msg.to)
	n := &c.nodes[i]
	answer := modelMessage{from: msg.to, to: msg.from, kind: "answer", lock: msg.lock}
	switch {
	case msg.kind == "answer":
		if n.formed != "" || n.state.Accepted != msg.lock {
			return
		}
		switch msg.lock.evaluateReply(msg.to, msg.from, msg.reply, msg.formed, map[ring.NodeID]bool{}) {
		case outcomeChosen:
			m.form(c, i, msg.lock.Ring)
		case outcomeAborted:
			m.take(c, i, n.state.abandonProposal())
		}
		return
	case n.formed != "":
		answer.reply, answer.formed = replyFormed, n.formed
	case msg.kind == "accept":
		s, reply := n.state.handleAccept(msg.lock)
		m.take(c, i, s)
		answer.reply = reply
	default:
		s, reply := m.query(n.state, msg.lock.Proposer, msg.lock.Ballot)
		m.take(c, i, s)
		answer.reply = reply
	}
	c.messages[answer.key()] = answer
}

// sets lists the member sets that a node may propose.
func (m *model) sets(self ring.NodeID) [][]ring.NodeID {
	var out [][]ring.NodeID
	for bits := range 1 << len(m.ids) {
		var set []ring.NodeID
		for i, id := range m.ids {
			if bits>>i&1 == 1 {
				set = append(set, id)
			}
		}
		if len(set) >= m.least && slices.Contains(set, self) {
			out = append(out, set)
		}
	}
	return out
}

// explore visits every world that can be reached, up to a number, and returns how many there were,
// and the first that has two rings or from which no ring can come about, with the reason.
func (m *model) explore(most int, live bool) (worlds int, bad *world, why string) {
	m.locks = map[string]*proposal{}
	start := &world{nodes: make([]modelNode, len(m.ids)), messages: map[string]modelMessage{}}
	seen := map[uint64]struct{}{start.key(): {}}
	stack := []*world{start}
	for len(stack) > 0 && len(seen) < most {
		w := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		rings := map[string]bool{}
		for i := range w.nodes {
			if w.nodes[i].formed != "" {
				rings[w.nodes[i].formed] = true
			}
		}
		if len(rings) > 1 {
			return len(seen), w, "two rings"
		}
		if live && !m.settles(w) {
			return len(seen), w, "no ring comes about any more, though nothing is lost"
		}
		for _, next := range m.next(w) {
			k := next.key()
			if _, known := seen[k]; !known {
				seen[k] = struct{}{}
				stack = append(stack, next)
			}
		}
	}
	return len(seen), nil, ""
}

// settles continues from a world as the real code does when every node runs and every call
// succeeds: each node with a proposal asks all missing members, new nodes follow a formed ring, and
// when no node holds a proposal, the lowest one proposes all.
func (m *model) settles(w *world) bool {
	w = w.clone()
	for range 12 {
		formed := ""
		for i := range w.nodes {
			formed = max(formed, w.nodes[i].formed)
		}
		locked, done := 0, 0
		for i, id := range m.ids {
			n := &w.nodes[i]
			switch lock := n.state.Accepted; {
			case n.formed != "":
				done++
			case lock != nil:
				locked++
				m.pursue(w, i, id, lock)
			case formed != "":
				m.form(w, i, formed)
			}
		}
		if done == len(m.ids) {
			return true
		}
		if formed == "" && locked == 0 {
			s := w.nodes[0].state
			w.nodes[0].state = s.propose(m.ids[0], "calm", m.ids, nil)
		}
	}
	return false
}

func (m *model) pursue(w *world, i int, self ring.NodeID, lock *proposal) {
	heard := map[ring.NodeID]bool{}
	for _, to := range append(lock.membersYetToAccept(self, heard), lock.Proposer) {
		other := &w.nodes[m.index(to)]
		reply := replyFormed
		switch {
		case to == self:
			continue
		case other.formed != "":
		case lock.Proposer == self:
			other.state, reply = other.state.handleAccept(lock)
		default:
			other.state, reply = m.query(other.state, lock.Proposer, lock.Ballot)
		}
		switch lock.evaluateReply(self, to, reply, other.formed, heard) {
		case outcomeChosen:
			m.form(w, i, lock.Ring)
			return
		case outcomeAborted:
			w.nodes[i].state = w.nodes[i].state.abandonProposal()
			return
		}
	}
}

func newModel(ids string, least, attempts int) *model {
	m := &model{least: least, attempts: attempts, query: formState.handleQuery}
	for _, r := range ids {
		m.ids = append(m.ids, ring.NodeID(r))
	}
	return m
}

func TestFormingMakesExactlyOneRing(t *testing.T) {
	for _, c := range []struct {
		ids             string
		least, attempts int
		worlds          int // 0 = all there are
	}{
		{"ab", 2, 5, 0},
		{"abc", 3, 2, 0},
		{"abc", 2, 2, 0},
		{"abc", 3, 3, 10_000},
		{"abc", 2, 3, 10_000},
		{"abcd", 4, 2, 10_000},
		{"abcd", 3, 2, 10_000},
	} {
		if c.worlds > 0 && !effort.AtLeast(effort.Full) {
			continue
		}
		t.Run(fmt.Sprintf("%d nodes, sets of at least %d, %d attempts", len(c.ids), c.least, c.attempts),
			func(t *testing.T) {
				most := c.worlds
				if most == 0 {
					most = 2_000_000
				}
				n, bad, why := newModel(c.ids, c.least, c.attempts).explore(most, true)
				if bad != nil {
					t.Fatalf("%s, after %d worlds: %s", why, n, bad)
				}
				t.Logf("%d worlds", n)
				if c.worlds == 0 && n >= most {
					t.Errorf("explored worlds: got %d, want fewer than the limit of %d", n, most)
				}
			})
	}
}

// TestModelFindsTwoRings plants a bug in the protocol: a queried node that has not accepted rejects
// the proposal, but does not remember that.
func TestModelFindsTwoRings(t *testing.T) {
	m := newModel("abc", 2, 2)
	m.query = func(s formState, proposer ring.NodeID, attempt uint64) (formState, formReply) {
		if s.Accepted.matches(proposer, attempt) {
			return s, replyAccepted
		}
		return s, replyRejected
	}
	if n, bad, why := m.explore(500_000, false); why != "two rings" {
		t.Errorf("after %d worlds got %q %v, want two rings", n, why, bad)
	}
}
