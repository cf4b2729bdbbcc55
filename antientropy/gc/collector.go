package gc

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

const (
	maxGroupsPerRound = 64
	dropBatchSize     = 256 // objects removed between checks of the client load
)

// Store is the local store, as used by a Collector. All methods are safe for concurrent use.
type Store interface {
	// Groups returns the non-empty groups, sorted.
	Groups() []ring.ReplicaGroup

	// RecoveringGroups returns, sorted, the groups for which this node does not count towards read
	// quorums.
	RecoveringGroups() []ring.ReplicaGroup

	// CountHintsInPartition returns the number of hints in a partition that carry their own object.
	// known is false while the store is still counting hints after a restart.
	CountHintsInPartition(partition int) (count int64, known bool)

	// CloseHints durably stops this node from creating versions in hints up to a timestamp, which it
	// returns. That is at most maxLag before at.
	CloseHints(at uint64, maxLag time.Duration) (closed uint64, err error)

	// Timestamps returns the garbage collection timestamps of a group.
	Timestamps(g ring.ReplicaGroup) storage.Timestamps

	// SetClosed, SetStable and SetCollected durably set one timestamp of the groups. Only the closed
	// timestamp may decrease, and not below the stable one. When SetClosed returns, every version
	// created before the call is in the store.
	//
	// A call changes either all groups or none. It fails if the tree of any group is being rebuilt, or
	// if any group has lost data since its closed timestamp was set.
	SetClosed(groups []ring.ReplicaGroup, timestamp uint64) error
	SetStable(groups []ring.ReplicaGroup, timestamp uint64) error
	SetCollected(groups []ring.ReplicaGroup, timestamp uint64) error

	// Collect removes up to limit objects of a group whose versions were all deleted, or expired, at or
	// before the collected timestamp. more is true if such objects may remain.
	Collect(g ring.ReplicaGroup, limit int) (dropped int, more bool, err error)

	// Root returns the root of a group's Merkle tree. It is cheap.
	Root(g ring.ReplicaGroup) uint64

	// TreeReady reports whether the Merkle tree of a group is known to match its objects.
	TreeReady(g ring.ReplicaGroup) bool

	// TombstoneStats returns statistics about the tombstones and expired values that await garbage
	// collection, sorted by group. It is cheap.
	TombstoneStats() []storage.TombstoneStat
}

// Config configures a Collector. All fields except the switches are required.
type Config struct {
	Store      Store
	RPC        *rpc.Mux // New registers its handlers here
	Membership message.Membership
	Logger     *slog.Logger

	// Exchange runs an anti-entropy exchange with another owner. It returns the groups that are not
	// known to be equal afterwards, each with the reason.
	Exchange func(ctx context.Context, peer ring.NodeID, groups []ring.ReplicaGroup) map[ring.ReplicaGroup]string

	// RecoveryLock is the lock that anti-entropy holds while it changes which groups count in read
	// quorums.
	RecoveryLock sync.Locker

	NodeName func(ring.NodeID) string // display name for logs and errors
	Throttle pacing.Throttle
	Now      func() time.Time // cluster time, for hybrid timestamps
	Interval time.Duration    // between rounds for the same partition
	Disabled bool             // keep tombstones forever

	// NoExchange means that scheduled anti-entropy is disabled. A round includes an exchange, so writes
	// alone then cause none.
	NoExchange bool
}

// nowNanos returns the cluster time in the unit of version timestamps: Unix nanoseconds.
func (c *Config) nowNanos() uint64 { return unixNanos(c.Now()) }

func unixNanos(t time.Time) uint64 { return uint64(max(t.UnixNano(), 0)) }

// Collector runs garbage collection on one node. It coordinates the rounds of the groups whose first
// owner is this node, and participates in the rounds of other nodes. It is safe for concurrent use.
type Collector struct {
	config Config
	self   ring.NodeID

	wakeDrop  pacing.Signal // notified when a collected timestamp has advanced
	checkAll  atomic.Bool   // the next RunRounds must include groups without tombstones
	collected atomic.Uint64 // objects removed since the node started

	// The participant's state, guarded by Config.RecoveryLock.
	session       uint64                       // starts at random, and is incremented by every ASK
	groupSessions map[ring.ReplicaGroup]uint64 // the session of the last ASK that accepted each group

	// Only RunRounds uses these.
	changes        map[ring.ReplicaGroup]groupChange // of the non-empty groups that have several owners
	checkedVersion uint64                            // the ring version under which all groups were last included
	warned         bool                              // the last log message said that garbage collection is blocked

	mu           sync.Mutex
	lastBlockers blockers // guarded by mu
}

// groupChange is the last change that was seen in a group.
type groupChange struct {
	root   uint64
	seenAt uint64 // in Unix nanoseconds
}

// New returns a Collector. It starts no goroutines.
func New(config Config) *Collector {
	c := &Collector{
		config:        config,
		self:          config.Membership.Self(),
		wakeDrop:      pacing.NewSignal(),
		session:       rand.Uint64(),
		groupSessions: make(map[ring.ReplicaGroup]uint64),
	}
	c.registerHandlers(config.RPC)
	return c
}

// NodeConnected notifies the Collector that a peer is reachable again, so that the next rounds include
// all groups. It does not block.
func (c *Collector) NodeConnected() { c.checkAll.Store(true) }

// Run collects garbage until ctx is canceled, and returns once all work has stopped. Call it once.
func (c *Collector) Run(ctx context.Context) {
	if c.config.Disabled {
		return
	}

	// Stagger the nodes by a hash of their IDs: the first round starts after 50 to 100 % of the interval.
	interval := c.config.Interval
	stagger := time.Duration(ring.Digest([]byte(c.self)) % 1024)
	timer := time.NewTimer(interval/2 + interval/2*stagger/1024)
	defer timer.Stop()

	var rounds sync.WaitGroup
	defer rounds.Wait()
	for ctx.Err() == nil {
		c.DropCollected(ctx) // the first call resumes work from before a restart
		select {
		case <-timer.C:
			// A round can block on other nodes, which must not delay DropCollected.
			rounds.Go(func() {
				c.RunRounds(ctx)
				timer.Reset(interval)
			})
		case <-c.wakeDrop:
		case <-ctx.Done():
		}
	}
}

// RunRounds coordinates one round for each group that is due. Run calls it periodically. Calls must
// not overlap.
func (c *Collector) RunRounds(ctx context.Context) {
	layout := c.config.Membership.Layout()
	if layout == nil || ringChangeBlocker(layout) != "" {
		c.recordBlockers(nil) // Status reports a ring change, but it needs no log message
		return
	}

	oldest := make(map[ring.ReplicaGroup]uint64)
	for _, stat := range c.config.Store.TombstoneStats() {
		oldest[stat.ReplicaGroup] = stat.Oldest
	}
	c.trackChanges(layout)
	due := slices.DeleteFunc(c.dueGroups(layout, oldest), func(group ring.ReplicaGroup) bool {
		return c.deadMemberBlocker(layout, group).reason != ""
	})

	blocked := make(map[ring.ReplicaGroup]blocker)
	for batch := range slices.Chunk(due, maxGroupsPerRound) {
		if ctx.Err() != nil {
			return
		}
		start := time.Now()
		r := &round{Collector: c, layout: layout, oldestTombstone: oldest, blocked: blocked}
		r.run(ctx, batch)
		if err := c.config.Throttle.Pause(ctx, pacing.Maintenance, time.Since(start)); err != nil {
			return
		}
	}

	for group := range blocked {
		if _, hasTombstones := oldest[group]; !hasTombstones {
			// Operators need not know, but the round must be retried.
			delete(blocked, group)
			c.checkAll.Store(true)
		}
	}
	c.recordBlockers(blocked)

	// If the ring has changed in the meantime, rejections are expected and need no warning.
	if message.CheckRingVersion(c.config.Membership.Layout(), layout.Version()) == nil {
		c.logBlocker(c.Status().BlockedBy)
	}
}

// trackChanges records which groups have changed since the last call.
func (c *Collector) trackChanges(layout *ring.Layout) {
	now := c.config.nowNanos()
	changes := make(map[ring.ReplicaGroup]groupChange)
	for _, group := range c.config.Store.Groups() {
		if group.Partition >= layout.Partitions() || len(layout.Owners(group.Partition, group.N)) < 2 {
			continue
		}
		change := c.changes[group]
		root := c.config.Store.Root(group)
		clockWasSetBack := change.seenAt > now
		if root != change.root || clockWasSetBack {
			change = groupChange{root: root, seenAt: now}
		}
		changes[group] = change
	}
	c.changes = changes
}

// hasUnstableWrites reports whether a group may have versions after its stable timestamp. It then needs
// a round even without tombstones: that timestamp is how an owner that is removed in its absence knows
// which of its versions the others have had.
func (c *Collector) hasUnstableWrites(group ring.ReplicaGroup) bool {
	return !c.config.NoExchange && c.changes[group].seenAt > c.config.Store.Timestamps(group).Stable
}

// dueGroups returns, sorted, the groups for which this node should coordinate a round. oldest holds
// the timestamp of each group's oldest tombstone.
//
// A group is due if it has uncollected tombstones or unstable writes, or if its last round was
// interrupted, because other owners may then still have tombstones. All non-empty groups are due once
// after a restart, after a ring change and after a peer reconnects: an owner may have lost writes, or
// may have a closed timestamp from an incorrect clock.
func (c *Collector) dueGroups(layout *ring.Layout, oldest map[ring.ReplicaGroup]uint64) []ring.ReplicaGroup {
	forced := make(map[ring.ReplicaGroup]bool)
	checkAll := c.checkAll.Swap(false)
	if checkAll || c.checkedVersion != layout.Version() {
		c.checkedVersion = layout.Version()
		for _, group := range c.config.Store.Groups() {
			forced[group] = true
		}
	}

	var due []ring.ReplicaGroup
	for partition := range layout.Partitions() {
		if layout.PreferenceList(partition)[0] != c.self {
			continue
		}
		for n := 1; n <= ring.MaxReplicas; n++ {
			group := ring.ReplicaGroup{Partition: partition, N: n}
			timestamps := c.config.Store.Timestamps(group)
			hasUncollected := oldest[group] > timestamps.Collected
			interrupted := timestamps.Stable > timestamps.Collected
			isDue := hasUncollected || interrupted || forced[group] || c.hasUnstableWrites(group)
			if isDue {
				due = append(due, group)
			}
		}
	}
	return due
}

// DropCollected removes the objects that the collected timestamps allow this node to remove. Run calls
// it at startup and after each COLLECT request.
func (c *Collector) DropCollected(ctx context.Context) {
	for _, stat := range c.config.Store.TombstoneStats() {
		group := stat.ReplicaGroup
		if stat.Oldest > c.config.Store.Timestamps(group).Collected {
			continue
		}
		if err := c.dropCollectedInGroup(ctx, group); err != nil && ctx.Err() == nil {
			c.config.Logger.Warn("cannot remove garbage collected tombstones; will retry", "partition", group.Partition, "n", group.N, "error", err)
		}
	}
}

// dropCollectedInGroup removes the collected objects of one group in batches, yielding to client
// requests.
func (c *Collector) dropCollectedInGroup(ctx context.Context, group ring.ReplicaGroup) error {
	task := c.config.Throttle.Begin(pacing.Maintenance)
	for {
		dropped, more, err := c.config.Store.Collect(group, dropBatchSize)
		c.collected.Add(uint64(dropped))
		if err != nil || !more || dropped == 0 {
			return err
		}
		if err := task.YieldForWrite(ctx, dropped, 0); err != nil {
			return err
		}
	}
}
