package gossip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

// Membership is one node's view of the cluster, and its gossip agent. Call New, Open and Close. All
// methods are safe for concurrent use. Before Open, the node sees only what it has on disk.
//
// Membership owns the life cycle and the API. The state is in its parts, and no part takes the
// lock of another. The package comment gives the lock order.
type Membership struct {
	// Stats may be read at any time.
	Stats Stats

	*agent

	// A part calls only those that are listed before it.
	contacts   *contactLog
	table      *nodeTable
	peers      *peerStore
	stamps     *stampExchange
	udp        *udpCheck
	conflicts  *ringConflicts
	duplicates *duplicateDetector
	rejoiner   *rejoiner
	layouts    *layoutManager
	start      *startCheck
}

// New loads the node's records from Config.Meta without starting anything.
func New(config Config) (*Membership, error) {
	if err := config.validate(); err != nil {
		return nil, fmt.Errorf("configure membership: %w", err)
	}
	m := &Membership{}
	m.createParts(newAgent(config, &m.Stats))
	if err := m.loadPersistedState(); err != nil {
		return nil, err
	}

	m.table.announceSecretFingerprints()
	m.table.refresh()
	m.layouts.registerHandlers(config.RPC)
	return m, nil
}

// createParts builds the parts, bottom up, with empty state.
func (m *Membership) createParts(a *agent) {
	m.agent = a
	m.contacts = &contactLog{agent: a}
	m.table = newNodeTable(a)
	m.peers = &peerStore{agent: a, table: m.table}
	m.udp = &udpCheck{agent: a, table: m.table}
	m.stamps = &stampExchange{agent: a, table: m.table}
	m.conflicts = &ringConflicts{agent: a, table: m.table, met: map[uint64]metRing{}}
	m.duplicates = &duplicateDetector{agent: a, table: m.table, failed: make(chan error, 1)}
	m.rejoiner = &rejoiner{agent: a, table: m.table, peers: m.peers, conflicts: m.conflicts, duplicates: m.duplicates}
	m.layouts = &layoutManager{
		agent:         a,
		table:         m.table,
		peers:         m.peers,
		stamps:        m.stamps,
		conflicts:     m.conflicts,
		hasLayout:     make(chan struct{}),
		wakeBroadcast: pacing.NewSignal(),
	}
	m.start = &startCheck{agent: a, table: m.table, stamps: m.stamps, layouts: m.layouts, done: make(chan struct{})}
}

// loadPersistedState reads all of this package's records from disk.
func (m *Membership) loadPersistedState() error {
	if err := m.layouts.loadRingState(); err != nil {
		return err
	}
	if err := m.conflicts.loadSuperseded(); err != nil {
		return err
	}
	if err := m.layouts.loadFormState(); err != nil {
		return err
	}
	return m.peers.loadPeers()
}

// The names of this package's records in MetaStore.
const (
	metaLayout     = "gossip/layout"
	metaFenced     = "gossip/fenced"     // see ringState.fencedBy
	metaSuperseded = "gossip/superseded" // see nodeTable.supersededBy
	metaForm       = "gossip/form"
	metaPeers      = "gossip/peers"
	metaAddr       = "gossip/address" // this node's address at its last start
	metaHistory    = "gossip/member"  // this node's membership history: see historyNames
)

// Open binds the gossip address and starts looking for the cluster. A new node that forms a ring of
// its own has it when Open returns, which may take two seconds.
func (m *Membership) Open() error {
	m.ctx, m.cancel = context.WithCancel(context.Background())
	transport, err := m.openTransport()
	if err != nil {
		m.cancel()
		return fmt.Errorf("open membership: %w", err)
	}
	if err := m.startMemberlist(transport); err != nil {
		m.cancel()
		return fmt.Errorf("open membership: %w", errors.Join(err, transport.Shutdown()))
	}
	// Do this only now: a start that fails to bind must not leave a ring behind.
	if err := m.layouts.formSingleNodeRing(); err != nil {
		return fmt.Errorf("open membership: %w", errors.Join(err, m.Close()))
	}

	m.loops.Go(m.announceLoop)
	m.loops.Go(m.udp.echoLoop)
	m.loops.Go(m.rejoiner.joinLoop)
	m.loops.Go(m.layouts.layoutLoop)
	m.loops.Go(m.start.run)
	m.loops.Go(m.layouts.broadcastLoop)
	return nil
}

// lookupTimeout limits the resolution of this node's own addresses.
const lookupTimeout = 5 * time.Second

// openTransport returns the configured transport or opens sockets, and secures the result if the
// cluster has a secret.
func (m *Membership) openTransport() (memberlist.Transport, error) {
	transport := m.config.Transport
	if transport == nil {
		ctx, cancel := context.WithTimeout(m.ctx, lookupTimeout)
		defer cancel()
		s, err := m.openSockets(ctx)
		if err != nil {
			return nil, err
		}
		transport = s
		if m.config.Route != nil {
			transport = routedSockets{sockets: s, route: m.config.Route}
		}
	}
	var wrapped memberlist.NodeAwareTransport = countingTransport{Transport: transport, sent: &m.Stats.PacketBytes}
	if m.config.Identity != nil {
		wrapped = m.startSecureTransport(wrapped)
	}
	recordResponse := func(from ring.NodeID) {
		m.contacts.recordContact()
		m.table.recordStreamResponse(from)
	}
	return contactTransport{NodeAwareTransport: wrapped, recordResponse: recordResponse}, nil
}

// startMemberlist records this node's address, and starts memberlist on the transport.
func (m *Membership) startMemberlist(transport memberlist.Transport) error {
	ip, port, err := transport.FinalAdvertiseAddr("", 0)
	if err != nil {
		return err
	}
	if err := m.table.recordAddress(net.JoinHostPort(ip.String(), strconv.Itoa(port))); err != nil {
		return err
	}
	list, err := memberlist.Create(m.memberlistConfig(transport))
	if err != nil {
		return err
	}
	m.list.Store(list)
	return nil
}

// Leave announces that this node is leaving, so that the others need not detect it. It waits up to
// timeout for the message to go out. If no node receives it, Leave logs that and returns nil. Call
// it once, before Close.
func (m *Membership) Leave(timeout time.Duration) error {
	m.SetDraining()
	m.shutdownMu.Lock()
	defer m.shutdownMu.Unlock()
	list := m.list.Load()
	// A duplicate must not announce that it leaves, because that would affect the other process.
	if list == nil || m.table.checkRunning() != nil {
		return nil
	}

	if err := m.gossipOwnMeta(timeout / 2); err != nil {
		m.log.Debug("other nodes may not know yet that this node is draining", "reason", err)
	}
	m.updateMu.Lock()
	m.hasLeft = true
	m.updateMu.Unlock()
	if err := list.Leave(timeout / 2); err != nil {
		m.log.Info("no peer received the leave message; failure detection will remove this node", "reason", err)
	}
	return nil
}

// Close stops everything that Open started, and waits for it. Some of memberlist's goroutines end
// only after its timeouts. Their callbacks no longer have any effect.
func (m *Membership) Close() error {
	list := m.list.Load()
	wasClosed := m.table.markClosed()
	if wasClosed {
		return nil
	}
	if list == nil {
		// A failed Open has shut down the transport already.
		neverOpened := m.cancel == nil
		if neverOpened && m.config.Transport != nil {
			return m.config.Transport.Shutdown()
		}
		return nil
	}

	m.cancel()
	err := m.stopMemberlist()
	m.loops.Wait()
	if err != nil {
		return fmt.Errorf("close membership: %w", err)
	}
	return nil
}

// Self returns this node's id.
func (m *Membership) Self() ring.NodeID { return m.config.Self }

// Layout returns the current layout, or nil if there is none yet. It never blocks.
func (m *Membership) Layout() *ring.Layout { return m.layout() }

// GossipAddr returns the address that other nodes pass to --join. It is "" before Open.
func (m *Membership) GossipAddr() string { return m.table.ownAddress() }

// Changes signals that something has changed: a new layout was adopted, a node came up or went
// down, or its metadata changed. Several changes may cause one signal. The channel must have only
// one reader.
func (m *Membership) Changes() <-chan struct{} { return m.table.changes }

// Failed delivers ErrDuplicate once if this process must give way to another one with its id.
// This node has then stopped gossiping, is never ready again, and must be stopped.
func (m *Membership) Failed() <-chan error { return m.duplicates.failed }
