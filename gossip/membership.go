package gossip

import (
	"context"
	crand "crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

// Membership is one node's view of the cluster, and its gossip agent. Call New, Open and Close. All
// methods are safe for concurrent use. Before Open, the node sees only what it has on disk.
//
// Lock order: form.mu, then saving, then mu. memberlist's callbacks take mu, so it must not be held
// while calling memberlist.
type Membership struct {
	// Stats may be read at any time.
	Stats Stats

	config    Config
	log       *slog.Logger
	processID uint64    // random; distinguishes this process from others with the same id
	createdAt time.Time // origin of monotonicNanos
	form      formation
	contacts  contactLog
	randMu    sync.Mutex // guards config.Rand

	layout         atomic.Pointer[ring.Layout]           // the current layout, or nil; written under form.mu
	view           atomic.Pointer[view]                  // written by rebuildView
	list           atomic.Pointer[memberlist.Memberlist] // nil before Open
	history        atomic.Uint32                         // this node's membership history: neverMember to wasMember
	chosenRevision atomic.Uint64                         // the newest revision passed to AdoptLayout; written under form.mu
	fencedBy       atomic.Uint64                         // the newest epoch that has excluded this node, or 0
	stampsToGossip atomic.Int64                          // gossip messages that are still to carry this node's stamp

	// mu guards the following group of fields.
	mu              sync.Mutex
	own             nodeMeta               // this node's metadata
	ownAddr         string                 // this node's advertised gossip address
	openedAt        time.Time              // when this process started to listen
	table           map[ring.NodeID]*entry // all other known nodes
	foreign         map[ring.NodeID]string // nodes of other rings, with the ids of those rings
	logged          map[string]struct{}    // see markFirstOccurrence
	duplicateIDErr  error                  // set if an older process has this node's id
	disputes        idDisputes
	addrDisputedAt  time.Time // when other nodes last claimed another address for this one
	seeds           []string  // addresses of Config.Join, as last resolved
	conflict        ringConflict
	closed          bool
	peersDirty      bool      // the table has changed since it was last saved
	stampsQueriedAt time.Time // see startStampQueries

	updateMu   chanMutex // serializes memberlist.UpdateNode
	saveMu     chanMutex // serializes savePeers
	shutdownMu chanMutex // serializes memberlist's Leave and Shutdown
	savedPeers []byte    // contents on disk; guarded by saveMu

	changes       pacing.Signal // see Changes
	failed        chan error    // see Failed
	epochChecked  chan struct{} // closed by checkEpoch
	announce      pacing.Signal // wakes announceLoop: this node's metadata has changed
	wakeLayout    pacing.Signal // wakes layoutLoop: the view has changed
	wakeJoin      pacing.Signal // wakes joinLoop: a member was lost, or an address is disputed
	wakeBroadcast pacing.Signal // wakes broadcastLoop: a layout was adopted

	ctx    context.Context // lasts from Open to Close
	cancel context.CancelFunc
	loops  sync.WaitGroup // the goroutines that Close waits for
}

// New loads the node's records from Config.Meta without starting anything.
func New(config Config) (*Membership, error) {
	if err := config.validate(); err != nil {
		return nil, fmt.Errorf("configure membership: %w", err)
	}
	m := &Membership{
		config:        config,
		log:           config.Logger,
		processID:     randomID(),
		createdAt:     time.Now(),
		openedAt:      time.Now(),
		form:          formation{mu: make(chanMutex, 1)},
		table:         map[ring.NodeID]*entry{},
		foreign:       map[ring.NodeID]string{},
		conflict:      ringConflict{met: map[uint64]metRing{}, selfHasData: config.HasData},
		logged:        map[string]struct{}{},
		updateMu:      make(chanMutex, 1),
		saveMu:        make(chanMutex, 1),
		shutdownMu:    make(chanMutex, 1),
		changes:       pacing.NewSignal(),
		failed:        make(chan error, 1),
		epochChecked:  make(chan struct{}),
		announce:      pacing.NewSignal(),
		wakeLayout:    pacing.NewSignal(),
		wakeJoin:      pacing.NewSignal(),
		wakeBroadcast: pacing.NewSignal(),
	}
	if err := m.loadPersistedState(); err != nil {
		return nil, err
	}

	m.own = nodeMeta{
		Weight:       uint16(config.Weight),
		FoundersHash: hashList(config.Founders),
		Partitions:   uint32(config.Partitions),
		Process:      m.processID,
		Name:         config.Name,
		Region:       config.Region,
		Zone:         config.Zone,
		HTTPAddr:     config.HTTPAddr,
		PeerAddr:     config.PeerAddr,
		Version:      config.Version,
		Protocol:     uint8(config.Protocol),
	}
	m.announceSecretFingerprints()
	m.mu.Lock()
	defer m.mu.Unlock()
	m.rebuildView()
	return m, nil
}

// randomID returns a cryptographically random number.
func randomID() uint64 {
	var random [8]byte
	crand.Read(random[:]) // never fails
	return binary.BigEndian.Uint64(random[:])
}

// monotonicNanos returns nanoseconds on a monotonic clock.
func (m *Membership) monotonicNanos() int64 { return int64(time.Since(m.createdAt)) }

// loadPersistedState reads all of this package's records from disk.
func (m *Membership) loadPersistedState() error {
	b, err := m.config.Meta.GetMeta(metaLayout)
	if err != nil {
		return fmt.Errorf("load layout: %w", err)
	}
	if b != nil {
		l, err := ring.Decode(b)
		if err != nil {
			return fmt.Errorf("load layout: %w", err)
		}
		m.layout.Store(l)
	}
	if err := m.loadHistory(); err != nil {
		return err
	}
	if err := m.loadFenced(); err != nil {
		return err
	}
	if err := m.loadSuperseded(); err != nil {
		return err
	}
	if err := m.loadFormState(); err != nil {
		return err
	}
	return m.loadPeers()
}

// loadNumber reads a record that consists of one number. It returns 0 if there is no such record.
func (m *Membership) loadNumber(name string) (uint64, error) {
	b, err := m.config.Meta.GetMeta(name)
	switch {
	case err != nil:
		return 0, fmt.Errorf("load %s: %w", name, err)
	case b == nil:
		return 0, nil
	case len(b) != 8:
		return 0, fmt.Errorf("load %s: the record has %d bytes", name, len(b))
	}
	return binary.BigEndian.Uint64(b), nil
}

// The names of this package's records in MetaStore.
const (
	metaLayout     = "gossip/layout"
	metaFenced     = "gossip/fenced"     // see Membership.fencedBy
	metaSuperseded = "gossip/superseded" // see ringConflict.supersededBy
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
	if err := m.formSingleNodeRing(); err != nil {
		return fmt.Errorf("open membership: %w", errors.Join(err, m.Close()))
	}

	m.loops.Go(m.announceLoop)
	m.loops.Go(m.joinLoop)
	m.loops.Go(m.layoutLoop)
	m.loops.Go(m.checkEpoch)
	m.loops.Go(m.broadcastLoop)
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
	return contactTransport{NodeAwareTransport: wrapped, recordContact: m.recordContact}, nil
}

// startMemberlist records this node's address, and starts memberlist on the transport.
func (m *Membership) startMemberlist(transport memberlist.Transport) error {
	ip, port, err := transport.FinalAdvertiseAddr("", 0)
	if err != nil {
		return err
	}
	if err := m.recordAddress(net.JoinHostPort(ip.String(), strconv.Itoa(port))); err != nil {
		return err
	}
	list, err := memberlist.Create(m.memberlistConfig(transport))
	if err != nil {
		return err
	}
	m.list.Store(list)
	return nil
}

// recordAddress records this node's address. If it has changed since the last start, other nodes
// may still use the old one, so it counts as disputed.
func (m *Membership) recordAddress(addr string) error {
	last, err := m.config.Meta.GetMeta(metaAddr)
	if err != nil {
		return fmt.Errorf("load own address: %w", err)
	}
	if string(last) != addr {
		if err := m.config.Meta.PutMeta(metaAddr, []byte(addr)); err != nil {
			return fmt.Errorf("save own address: %w", err)
		}
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.openedAt = time.Now()
	m.ownAddr = addr
	if last != nil && string(last) != addr {
		m.addrDisputedAt = m.openedAt
	}
	m.rebuildView()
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
	m.mu.Lock()
	// A duplicate must not announce that it leaves, because that would affect the other process.
	skip := m.closed || list == nil || m.duplicateIDErr != nil
	m.mu.Unlock()
	if skip {
		return nil
	}

	if err := m.gossipOwnMeta(timeout / 2); err != nil {
		m.log.Debug("other nodes may not know yet that this node is draining", "reason", err)
	}
	if err := list.Leave(timeout / 2); err != nil {
		m.log.Info("no peer received the leave message; failure detection will remove this node", "reason", err)
	}
	return nil
}

// Close stops everything that Open started, and waits for it. Some of memberlist's goroutines end
// only after its timeouts. Their callbacks no longer have any effect.
func (m *Membership) Close() error {
	list := m.list.Load()
	m.mu.Lock()
	wasClosed := m.closed
	m.closed = true
	m.mu.Unlock()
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
	m.shutdownMu.Lock()
	err := list.Shutdown()
	m.shutdownMu.Unlock()
	m.loops.Wait()
	if err != nil {
		return fmt.Errorf("close membership: %w", err)
	}
	return nil
}

// Self returns this node's id.
func (m *Membership) Self() ring.NodeID { return m.config.Self }

// Layout returns the current layout, or nil if there is none yet. It never blocks.
func (m *Membership) Layout() *ring.Layout { return m.layout.Load() }

// GossipAddr returns the address that other nodes pass to --join. It is "" before Open.
func (m *Membership) GossipAddr() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.ownAddr
}

// Changes signals that something has changed: a new layout was adopted, a node came up or went
// down, or its metadata changed. Several changes may cause one signal. The channel must have only
// one reader.
func (m *Membership) Changes() <-chan struct{} { return m.changes }

// Failed delivers an error once if another running process has this node's id and started earlier.
// This node has then stopped gossiping, is never ready again, and must be stopped.
func (m *Membership) Failed() <-chan error { return m.failed }

// chanMutex is a mutex that does not hold up virtual time in tests while callers wait.
type chanMutex chan struct{}

func (g chanMutex) Lock()   { g <- struct{}{} }
func (g chanMutex) Unlock() { <-g }

// markFirstOccurrence reports whether an event with this key is new, and remembers it, so that it
// is logged only once. The caller holds mu.
func (m *Membership) markFirstOccurrence(key string) bool {
	if _, known := m.logged[key]; known {
		return false
	}
	if len(m.logged) >= maxLogged {
		clear(m.logged)
	}
	m.logged[key] = struct{}{}
	return true
}

// maxLogged bounds the maps that other nodes can cause to grow. A full map is cleared.
const maxLogged = 4096

// jitter returns d, changed by up to a tenth at random.
func (m *Membership) jitter(d time.Duration) time.Duration {
	m.randMu.Lock()
	defer m.randMu.Unlock()
	return d - d/10 + time.Duration(m.config.Rand.Int64N(int64(d/5)+1))
}

// randomInt returns a random number below n.
func (m *Membership) randomInt(n int) int {
	m.randMu.Lock()
	defer m.randMu.Unlock()
	return m.config.Rand.IntN(n)
}

// shuffle puts n elements in random order.
func (m *Membership) shuffle(n int, swap func(i, j int)) {
	m.randMu.Lock()
	defer m.randMu.Unlock()
	m.config.Rand.Shuffle(n, swap)
}
