package topology

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

// world is a cluster of Managers in virtual time: a network that delays, loses and splits, a gossip
// that is late, data that take their time, and what is known for certain, by which the Managers are
// judged.
type world struct {
	t *testing.T

	mu      sync.Mutex
	rand    *rand.Rand
	hosts   map[ring.NodeID]*host
	side    map[ring.NodeID]int             // of a split
	loss    float64                         // of messages
	decided map[uint64]*ring.Layout         // by revision
	began   map[uint64]time.Time            // by version: when it was adopted first
	drained map[uint64]map[ring.NodeID]bool // by version: the hosts that have raised their floor to it, in any process
	// by version: the hosts that have synced for it; in phase Joint, after all had drained
	synced map[uint64]map[ring.NodeID]bool
	// called with the lock held, at each thing that a host does
	hook     func(h *host, at string, ver uint64)
	faults   []string
	promises uint64 // that acceptors have put on disk, all together
	log      *strings.Builder

	registers atomic.Bool // there are linearizable buckets
}

// host is one node: what survives its process, and the process.
type host struct {
	w    *world
	node Node // as it announces itself, but for what changes

	// All guarded by the world's lock.
	meta    map[string][]byte
	layout  *ring.Layout
	noFill  bool                 // its data do not move
	losses  int                  // that its store has found
	accept  bool                 // Config.AcceptLoss names the last one
	unheard bool                 // its gossip does not reach other hosts
	shut    map[ring.NodeID]bool // hosts that see it in gossip, but cannot reach its replica port
	replica int
	unused  []int  // replica counts of buckets without keys
	bucket  string // of which it has held keys
	risks   map[ring.NodeID][]string

	unsynced   []ring.ReplicaGroup
	limit      int64
	diskSize   int64         // 0 = unknown
	autoRemove time.Duration // for its next start
	live       *process
}

type process struct {
	h                *host
	m                *Manager
	cancel           context.CancelFunc
	done             sync.WaitGroup
	mayHaveLostVotes bool

	// Guarded by the world's lock.
	dead    bool
	synced  uint64
	retired uint64
	reports map[ring.NodeID]heard
}

type heard struct {
	node Node
	at   time.Time
}

// inWorld runs a test with hosts n1 to n<nodes>, of which the first so many are members of ring 1.
func inWorld(t *testing.T, seed uint64, members, nodes int, test func(t *testing.T, w *world)) []string {
	t.Helper()
	var in []ring.Member
	for i := 1; i <= members; i++ {
		in = append(in, memberOf(testNode(i)))
	}
	return inWorldOf(t, seed, in, nodes, test)
}

// inWorldOf is like inWorld, with the given members of ring 1.
func inWorldOf(t *testing.T, seed uint64, in []ring.Member, nodes int, test func(t *testing.T, w *world)) []string {
	t.Helper()
	defer goleak.VerifyNone(t)
	var faults []string
	synctest.Test(t, func(t *testing.T) {
		w := &world{
			t: t, rand: rand.New(rand.NewPCG(seed, 0)), hosts: map[ring.NodeID]*host{},
			side: map[ring.NodeID]int{}, decided: map[uint64]*ring.Layout{},
			began:   map[uint64]time.Time{},
			drained: map[uint64]map[ring.NodeID]bool{}, synced: map[uint64]map[ring.NodeID]bool{},
			log: &strings.Builder{},
		}
		for i := 1; i <= nodes; i++ {
			h := &host{
				w: w, node: testNode(i), meta: map[string][]byte{}, replica: 3,
				risks: map[ring.NodeID][]string{},
			}
			w.hosts[h.node.ID] = h
		}
		first, err := ring.NewLayout("c", 16, in)
		require.NoError(t, err)
		w.decided[1] = first
		for _, m := range in {
			w.hosts[m.ID].layout = first
			w.hosts[m.ID].node.Region = m.Region
		}
		for _, h := range w.all() {
			h.start(false)
		}
		defer func() { // also where the test ends by Fatal
			for _, h := range w.all() {
				h.kill()
			}
			w.mu.Lock()
			defer w.mu.Unlock()
			faults = w.faults
			if len(faults) > 0 || t.Failed() {
				t.Logf("log:\n%s", w.log)
			}
		}()
		test(t, w)
	})
	return faults
}

func (w *world) all() []*host {
	var out []*host
	for _, id := range slices.Sorted(maps.Keys(w.hosts)) {
		out = append(out, w.hosts[id])
	}
	return out
}

// with changes what running hosts read.
func (w *world) with(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

// layout is the one that a host has.
func (w *world) layout(i int) *ring.Layout {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.host(i).layout
}

func (w *world) host(i int) *host { return w.hosts[testID(i)] }

func (w *world) fault(format string, args ...any) {
	w.faults = append(w.faults, fmt.Sprintf(format, args...))
}

func (w *world) chance(p float64) bool { return w.rand.Float64() < p }

func (w *world) between(lo, hi time.Duration) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return lo + time.Duration(w.rand.Int64N(int64(hi-lo)))
}

// reach reports whether messages get from one host to another. The lock is held.
func (w *world) reach(a, b ring.NodeID) bool { return w.side[a] == w.side[b] }

// split partitions the network. Hosts that are not named are on side 0.
func (w *world) split(sides ...[]int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	clear(w.side)
	for s, hosts := range sides {
		for _, i := range hosts {
			w.side[testID(i)] = s + 1
		}
	}
}

func (h *host) start(doubtful bool) {
	w := h.w
	w.mu.Lock()
	defer w.mu.Unlock()
	if h.live != nil {
		return
	}
	p := &process{h: h, mayHaveLostVotes: doubtful, reports: map[ring.NodeID]heard{}}
	ctx, cancel := context.WithCancel(context.Background())
	p.cancel = cancel
	h.live = p
	rng := rand.New(rand.NewPCG(w.rand.Uint64(), 0))
	doubt, accept := "", ""
	if doubtful {
		h.losses++
		doubt = fmt.Sprint("loss ", h.losses)
	}
	if h.accept {
		accept = fmt.Sprint("loss ", h.losses)
	}
	autoRemove := h.autoRemove
	w.mu.Unlock()
	m, err := New(Config{
		Membership: p, RPC: rpc.NewMux(h.node.ID, p), Meta: p, Data: data{p}, Requests: requests{p}, DataLoss: doubt,
		AutoRemove: autoRemove, AcceptLoss: accept, Rand: rng, Buckets: buckets{p}, Impairments: data{p}.impairments,
		Logger: slog.New(slog.NewTextHandler(p, nil)).With("host", h.node.Name),
	})
	w.mu.Lock()
	require.NoError(w.t, err)
	p.m = m
	p.done.Go(func() {
		assert.NoError(w.t, m.Run(ctx))
	})
	p.done.Go(func() { p.gossip(ctx) })
	p.done.Go(func() { p.move(ctx) })
}

// up reports whether the host is running. The world's lock is held.
func (h *host) up() bool { return h.live != nil && h.live.m != nil && !h.live.dead }

// die is kill from within a hook; kill must follow. The world's lock is held.
func (h *host) die() {
	if h.live != nil {
		h.live.dead = true
		h.live.cancel()
	}
}

// kill ends the host's process. Nothing that it does afterwards reaches the network or the disk.
func (h *host) kill() {
	h.w.mu.Lock()
	p := h.live
	h.live = nil
	if p != nil {
		p.dead = true
		p.cancel()
	}
	h.w.mu.Unlock()
	if p != nil {
		p.done.Wait()
	}
}

// Write is the log of all hosts.
func (p *process) Write(b []byte) (int, error) {
	p.h.w.mu.Lock()
	defer p.h.w.mu.Unlock()
	return p.h.w.log.Write(b)
}

// announce returns the host's gossip metadata. The lock is held.
func (p *process) announce() Node {
	n := p.h.node
	n.Alive = true
	if p.h.layout != nil {
		n.Ring = p.h.layout.Version()
		n.WantsToJoin = n.WantsToJoin && !p.h.layout.IsMember(n.ID)
	}
	return n
}

// gossip receives the state of the other hosts at random times, and adopts newer layouts. Without
// faults, an update takes less than a second: a host is never skipped twice in a row.
func (p *process) gossip(ctx context.Context) {
	w := p.h.w
	skipped := map[*host]bool{}
	for ctx.Err() == nil {
		for _, o := range w.all() {
			w.mu.Lock()
			skipped[o] = !skipped[o] && w.chance(0.3)
			if !o.up() || o.unheard || o == p.h || !w.reach(p.h.node.ID, o.node.ID) || skipped[o] || w.chance(w.loss) {
				w.mu.Unlock()
				continue
			}
			p.reports[o.node.ID] = heard{o.live.announce(), time.Now()}
			l := o.layout
			w.mu.Unlock()
			if l != nil {
				if _, err := p.AdoptLayout(l, "heard"); err == nil {
					p.m.Wake()
				}
			}
		}
		sleep(ctx, w.between(50*time.Millisecond, 400*time.Millisecond))
	}
}

const forgotten = 2 * time.Second // without news, a node counts as dead

func (p *process) Self() ring.NodeID { return p.h.node.ID }

func (p *process) WasInRing() bool { return false }

func (p *process) FencedBy() ring.Epoch { return 0 }

func (p *process) IsFencedFrom(ring.NodeID) bool { return false }

func (p *process) Layout() *ring.Layout {
	p.h.w.mu.Lock()
	defer p.h.w.mu.Unlock()
	return p.h.layout
}

func (p *process) Nodes() []Node {
	w := p.h.w
	w.mu.Lock()
	defer w.mu.Unlock()
	out := []Node{p.announce()}
	for _, id := range slices.Sorted(maps.Keys(p.reports)) {
		n := p.reports[id].node
		if ago := time.Since(p.reports[id].at); ago > forgotten {
			n.Alive, n.DeadFor = false, ago-forgotten+1
			if p.h.layout == nil {
				continue
			}
			if _, member := p.h.layout.Member(id); !member {
				continue
			}
		}
		out = append(out, n)
	}
	return out
}

// AdoptLayout makes a layout the current one. Other hosts may see it before it returns.
func (p *process) AdoptLayout(l *ring.Layout, why string) (bool, error) {
	taken, err := p.adopt(l, why)
	if taken {
		p.m.Wake()
		sleep(context.Background(), p.h.w.between(0, 5*time.Millisecond))
	}
	return taken, err
}

// adopt checks the safety of the Managers: every version has one layout, and owners change only
// when all nodes are ready.
func (p *process) adopt(l *ring.Layout, why string) (bool, error) {
	w := p.h.w
	w.mu.Lock()
	defer w.mu.Unlock()
	if p.dead {
		return false, errors.New("dead")
	}
	version, revision := l.Version(), l.Revision()
	if was := w.decided[revision]; was == nil {
		w.decided[revision] = l
		w.judge(l)
		fmt.Fprintf(w.log, "%s: ring %d, revision %d, is %v: %s\n", p.h.node.Name, version, revision, l.Phase(), why)
	} else if !was.Equal(l) {
		w.fault("two layouts of revision %d", revision)
	}
	if _, there := w.began[version]; !there {
		w.began[version] = time.Now()
	}
	if p.h.layout != nil && p.h.layout.Revision() >= revision {
		return false, nil
	}
	if was := p.h.layout; was != nil && was.Phase() != ring.Stable && l.Phase() == ring.Stable &&
		was.MinVersion() == l.MinVersion() {
		_, added := was.Member(p.h.node.ID)
		// a node whose joining was cancelled does not ask again
		p.h.node.WantsToJoin = p.h.node.WantsToJoin && (!added || was.IsMember(p.h.node.ID))
	}
	p.h.layout = l
	w.at(p.h, "adopt "+l.Phase().String(), version)
	return true, nil
}

// judge checks a version when it is first adopted. The lock is held.
func (w *world) judge(l *ring.Layout) {
	before := w.decided[l.Revision()-1]
	if before == nil && l.IsForcedFailover() {
		return // a forced failover skips revisions
	}
	if before == nil {
		w.fault("revision %d came before revision %d", l.Revision(), l.Revision()-1)
		return
	}
	if before.Version() == l.Version() && !before.WithSettingsOf(l).Equal(l) {
		w.fault("two rings of version %d", l.Version())
	}
	if l.Phase() != ring.Stable || l.MinVersion() == before.MinVersion() {
		return
	}
	if before.Phase() != ring.Joint || l.MinVersion() != before.Version() {
		w.fault("ring %d has other owners, and ring %d is %v", l.Version(), before.Version(), before.Phase())
	}
	r := newRoles(before)
	for _, id := range r.mustAck {
		if !w.drained[before.Version()][id] {
			w.fault("ring %d has other owners, and %s has not acknowledged ring %d", l.Version(), w.hosts[id].node.Name, before.Version())
		}
	}
	for _, id := range r.mustSync {
		if !w.synced[before.Version()][id] {
			w.fault("ring %d has other owners, and %s has not synced for ring %d", l.Version(), w.hosts[id].node.Name, before.Version())
		}
	}
}

// at calls the hook. The lock is held.
func (w *world) at(h *host, what string, version uint64) {
	if w.hook != nil {
		w.hook(h, what, version)
	}
}
