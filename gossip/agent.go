package gossip

import (
	"context"
	crand "crypto/rand"
	"encoding/binary"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/peer/nodename"
	"github.com/rondodb/rondo/ring"
)

// agent is what all parts of a Membership share: the configuration, memberlist, and the means to run
// and wake loops. It calls none of the parts.
type agent struct {
	config    Config
	log       *slog.Logger
	stats     *Stats
	processID uint64    // random; distinguishes this process from others with the same id
	createdAt time.Time // origin of monotonicNanos
	local     ringState

	seedsTried atomic.Bool // the join loop has finished its first round

	list       atomic.Pointer[memberlist.Memberlist] // nil before Open
	updateMu   pacing.Mutex                          // serializes memberlist.UpdateNode
	hasLeft    bool                                  // set before memberlist.Leave; guarded by updateMu
	shutdownMu pacing.Mutex                          // serializes memberlist's Leave and Shutdown

	announce   pacing.Signal // wakes announceLoop: this node's metadata has changed
	wakeLayout pacing.Signal // wakes layoutLoop: the view has changed
	wakeJoin   pacing.Signal // wakes joinLoop: a member was lost, or an address is disputed

	ctx    context.Context // lasts from Open to Close
	cancel context.CancelFunc
	loops  sync.WaitGroup // the goroutines that Close waits for

	randMu   sync.Mutex          // guards config.Rand
	loggedMu sync.Mutex          // guards logged
	logged   map[string]struct{} // see markFirstOccurrence
}

// ringState is this node's ring and its standing in it. Only the layoutManager writes it, under its
// lock. Any part reads it without a lock.
type ringState struct {
	layout      atomic.Pointer[ring.Layout] // the current layout, or nil
	history     atomic.Uint32               // this node's membership history: neverMember to wasMember
	fencedBy    atomic.Uint64               // the newest epoch that has excluded this node, or 0
	hasAccepted atomic.Bool                 // whether this node has accepted a proposal for the first ring

	undecodable atomic.Pointer[undecodableLayout] // set only while there is a layout; see NeedsUpgrade
}

func newAgent(config Config, stats *Stats) *agent {
	if config.Names == nil {
		config.Names = new(nodename.Directory)
	}
	return &agent{
		config:     config,
		log:        config.Logger,
		stats:      stats,
		processID:  randomID(),
		createdAt:  time.Now(),
		announce:   pacing.NewSignal(),
		wakeLayout: pacing.NewSignal(),
		wakeJoin:   pacing.NewSignal(),
		logged:     map[string]struct{}{},
	}
}

// layout returns the current layout, or nil.
func (a *agent) layout() *ring.Layout { return a.local.layout.Load() }

// stopMemberlist shuts down memberlist, which must have been started. It may be called repeatedly.
func (a *agent) stopMemberlist() error {
	a.shutdownMu.Lock()
	defer a.shutdownMu.Unlock()
	return a.list.Load().Shutdown()
}

// randomID returns a cryptographically random number.
func randomID() uint64 {
	var random [8]byte
	crand.Read(random[:]) // never fails
	return binary.BigEndian.Uint64(random[:])
}

// monotonicNanos returns nanoseconds on a monotonic clock.
func (a *agent) monotonicNanos() int64 { return int64(time.Since(a.createdAt)) }

// loadNumber reads a record that consists of one number. It returns 0 if there is no such record.
func (a *agent) loadNumber(name string) (uint64, error) {
	b, err := a.config.Meta.GetMeta(name)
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

// markFirstOccurrence reports whether an event with this key is new, and remembers it, so that it
// is logged only once.
func (a *agent) markFirstOccurrence(key string) bool {
	a.loggedMu.Lock()
	defer a.loggedMu.Unlock()
	if _, known := a.logged[key]; known {
		return false
	}
	if len(a.logged) >= maxLogged {
		clear(a.logged)
	}
	a.logged[key] = struct{}{}
	return true
}

// maxLogged bounds the maps that other nodes can cause to grow. A full map is cleared.
const maxLogged = 4096

// jitter returns d, changed by up to a tenth at random.
func (a *agent) jitter(d time.Duration) time.Duration {
	a.randMu.Lock()
	defer a.randMu.Unlock()
	return pacing.Between(a.config.Rand, d-d/10, d+d/10)
}

// randomInt returns a random number below n.
func (a *agent) randomInt(n int) int {
	a.randMu.Lock()
	defer a.randMu.Unlock()
	return a.config.Rand.IntN(n)
}

// shuffle puts n elements in random order.
func (a *agent) shuffle(n int, swap func(i, j int)) {
	a.randMu.Lock()
	defer a.randMu.Unlock()
	a.config.Rand.Shuffle(n, swap)
}
