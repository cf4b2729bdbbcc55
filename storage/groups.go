package storage

import (
	"encoding/binary"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
)

// groupTable holds the in-memory state of all replica groups, and maps keys to groups. A replica
// group consists of the keys of one partition whose buckets have the same replica count. The table
// may be used only once the partition count is known.
type groupTable struct {
	db       *database
	settings Buckets

	// These are set once, by init.
	partitions     int
	leavesPerGroup int
	runID          uint64                       // random, because the change counts of sectors start at 0 again
	states         []atomic.Pointer[groupState] // see slot; nil if unused since the start
	rebuilt        []atomic.Bool                // by partition: its trees are of the current generation

	// replicaCounts holds the replica count under which each bucket's objects are grouped: the last
	// known setting of the bucket. It is stored because an object must be removed from the same tree
	// to which it was added. The map is replaced, never modified; see MerkleTrees.regroup.
	replicaCounts atomic.Pointer[replicasByBucket]

	// regrouping is true while a bucket's replica count changes. No tree is valid meanwhile.
	regrouping atomic.Bool

	timestampsMu pacing.Mutex // held while the timestamps of any group change
}

// groupState is the in-memory state of one replica group.
type groupState struct {
	group ring.ReplicaGroup

	// leaves holds the hashes of the group's Merkle leaves; see MerkleTrees. A hash changes only under
	// the leaf's stripe, after the batch that changes it on disk is written.
	leaves         []atomic.Uint64
	nonEmptyLeaves atomic.Int64
	root           atomic.Uint64 // the XOR of all leaves

	sectors []sectorState

	timestamps gcTimestamps
	promise    groupPromise

	gcHead     gcQueueHead // where the group's garbage collection queue begins
	expiryHead gcQueueHead // the first expiring value that ExpiredSince has not reported yet
	shrinkHead gcQueueHead // the first expiring value that ShrinkExpired has not handled yet

	historyHeads sync.Map // from the ID of a history bucket to the *gcQueueHead of its index of changes
}

// init allocates the table. No group has state afterwards.
func (t *groupTable) init(partitions int) {
	t.partitions = partitions
	t.runID = rand.Uint64()
	t.leavesPerGroup = ring.Leaves / partitions
	t.states = make([]atomic.Pointer[groupState], partitions*(ring.MaxReplicas+1))
	t.rebuilt = make([]atomic.Bool, partitions)
}

// slot returns the element of states for a group. Slots have the same order as groups.
func (t *groupTable) slot(group ring.ReplicaGroup) *atomic.Pointer[groupState] {
	return &t.states[group.Partition*(ring.MaxReplicas+1)+group.N]
}

// isValid reports whether the group can exist. It returns false until the partition count is set.
func (t *groupTable) isValid(group ring.ReplicaGroup) bool {
	return isValidGroup(group, t.db.partitionCount())
}

func isValidGroup(group ring.ReplicaGroup, partitions int) bool {
	return group.Partition >= 0 && group.Partition < partitions && isValidReplicaCount(group.N)
}

func isValidReplicaCount(n int) bool { return n >= 1 && n <= ring.MaxReplicas }

func invalidGroupError(operation string, group ring.ReplicaGroup) error {
	return fmt.Errorf("%s: no replica group of partition %d with n=%d", operation, group.Partition, group.N)
}

// get returns the state of a group, or nil if it has none.
func (t *groupTable) get(group ring.ReplicaGroup) *groupState { return t.slot(group).Load() }

// getOrCreate returns the state of a group, creating it if necessary.
func (t *groupTable) getOrCreate(group ring.ReplicaGroup) *groupState {
	slot := t.slot(group)
	if state := slot.Load(); state != nil {
		return state
	}
	slot.CompareAndSwap(nil, &groupState{
		group:   group,
		leaves:  make([]atomic.Uint64, t.leavesPerGroup),
		sectors: make([]sectorState, t.leavesPerGroup/ring.LeavesPerSector),
	})
	return slot.Load()
}

// forEachGroup calls visit for every group that has state, in order.
func (t *groupTable) forEachGroup(visit func(*groupState)) {
	for i := range t.states {
		if state := t.states[i].Load(); state != nil {
			visit(state)
		}
	}
}

// forEachGroupInPartition calls visit for every group of a partition that has state.
func (t *groupTable) forEachGroupInPartition(partition int, visit func(*groupState)) {
	for n := 1; n <= ring.MaxReplicas; n++ {
		if state := t.get(ring.ReplicaGroup{Partition: partition, N: n}); state != nil {
			visit(state)
		}
	}
}

// groupOf returns the current replica group of a key. Unless the caller holds the key's stripe, the
// group may change at any time.
func (t *groupTable) groupOf(key ring.Key) ring.ReplicaGroup {
	return ring.ReplicaGroup{Partition: partitionOf(key.Token, t.partitions), N: t.bucketGrouping(key.Bucket).n}
}

// partitionOf returns the partition of a token, which is in the token's top bits.
func partitionOf(token uint64, partitions int) int {
	return int(token >> (64 - bits.Len(uint(partitions)-1)))
}

// partitionOfLeaf returns the partition that contains a leaf.
func (t *groupTable) partitionOfLeaf(leaf int) int { return leaf / t.leavesPerGroup }

// leafRangeOf returns the leaves [from, to) of a partition.
func (t *groupTable) leafRangeOf(partition int) (from, to int) {
	return partition * t.leavesPerGroup, (partition + 1) * t.leavesPerGroup
}

// keyInPartition reconstructs a key, including its token, from a record that names only the partition.
func (t *groupTable) keyInPartition(partition int, bucket, name string) ring.Key {
	return ring.NewKey(bucket, name).InPartition(partition, t.partitions)
}

// treesReady reports whether a partition's Merkle trees match its objects.
func (t *groupTable) treesReady(partition int) bool {
	return t.rebuilt[partition].Load() && !t.regrouping.Load()
}

// leafHash returns the hash of a leaf in a group, which is 0 if the group has no objects there.
func (t *groupTable) leafHash(group ring.ReplicaGroup, leaf int) uint64 {
	if state := t.get(group); state != nil {
		return state.leafHash(leaf)
	}
	return 0
}

// leafHash returns the hash of a leaf, which is numbered over the whole ring.
func (g *groupState) leafHash(leaf int) uint64 { return g.leaves[leaf%len(g.leaves)].Load() }

// setLeafHash changes a leaf and its sector in memory. The caller holds the leaf's stripe.
func (g *groupState) setLeafHash(leaf int, hash uint64) {
	sector := g.sectorOf(leaf)
	atomicXOR(&sector.digest, g.leafHash(leaf)^hash)
	sector.changes.Add(1)
	g.setLeafHashWithoutSector(leaf, hash)
}

// setLeafHashWithoutSector is setLeafHash for a change that backups must not notice.
func (g *groupState) setLeafHashWithoutSector(leaf int, hash uint64) {
	old := g.leaves[leaf%len(g.leaves)].Swap(hash)
	atomicXOR(&g.root, old^hash) // other leaves change concurrently
	switch {
	case old == 0 && hash != 0:
		g.nonEmptyLeaves.Add(1)
	case old != 0 && hash == 0:
		g.nonEmptyLeaves.Add(-1)
	}
}

func atomicXOR(target *atomic.Uint64, mask uint64) {
	for {
		old := target.Load()
		if target.CompareAndSwap(old, old^mask) {
			return
		}
	}
}

// hasObjectsIn reports whether any leaf in [from, to) is not empty.
func (g *groupState) hasObjectsIn(from, to int) bool {
	for leaf := from; leaf < to; leaf++ {
		if g.leafHash(leaf) != 0 {
			return true
		}
	}
	return false
}

// bucketReplicas says how a bucket's objects are grouped.
type bucketReplicas struct {
	n int // replica count

	// stableAtJoin is the highest stable timestamp of any group with this replica count when the
	// bucket joined those groups. Stable timestamps up to it do not cover the bucket's versions. It is 0
	// if the store had no keys of the bucket then.
	stableAtJoin uint64
}

// replicasByBucket holds the buckets whose replica count is not the default, or once was not.
type replicasByBucket map[string]bucketReplicas

func (m replicasByBucket) get(bucket string) bucketReplicas {
	if len(m) > 0 {
		if replicas, ok := m[bucket]; ok {
			return replicas
		}
	}
	return bucketReplicas{n: api.DefaultReplicas}
}

// bucketGrouping returns how a bucket's objects are currently grouped.
func (t *groupTable) bucketGrouping(bucket string) bucketReplicas {
	return t.replicaCounts.Load().get(bucket)
}

// changedReplicaCount returns the replica count in a bucket's settings, and whether that is known and
// differs from current.
func (t *groupTable) changedReplicaCount(bucket string, current int) (n int, changed bool) {
	n = t.settings.ReplicaCount(bucket)
	return n, isValidReplicaCount(n) && n != current
}

func (t *groupTable) loadReplicaCounts() error {
	counts := replicasByBucket{}
	prefixLen := len(record.MetadataKey(record.MetaReplicaCount))
	err := t.db.scanMetadata(record.MetaReplicaCount, func(dbKey, value []byte) error {
		if len(value) != record.ReplicaCountLen || !isValidReplicaCount(int(value[0])) {
			return fmt.Errorf("%w: replica count %x of a bucket", ErrCorrupt, value)
		}
		bucket := string(dbKey[prefixLen:])
		counts[bucket] = bucketReplicas{n: int(value[0]), stableAtJoin: binary.BigEndian.Uint64(value[1:])}
		return nil
	})
	if err != nil {
		return err
	}
	t.replicaCounts.Store(&counts)
	return nil
}

// resetTimestamps resets the stable and collected timestamps of groups in memory, and aborts their
// current garbage collection rounds. The groups are incomplete, so an unknown version may be lost
// rather than collected. It must run before their record.MetaStable records are deleted, so that no
// new ones can follow. Closed timestamps are kept, because other owners may rely on them.
func (t *groupTable) resetTimestamps(groups []ring.ReplicaGroup) {
	t.timestampsMu.Lock()
	defer t.timestampsMu.Unlock()

	for _, group := range groups {
		if state := t.get(group); state != nil {
			state.timestamps.closedInThisRun.Store(0)
			state.timestamps.stable.Store(0)
			state.timestamps.collected.Store(0)
		}
	}
}

// abortGCRounds aborts the current garbage collection rounds of all groups with replica count n, and
// returns their highest stable timestamp.
func (t *groupTable) abortGCRounds(n int) (highestStable uint64) {
	t.timestampsMu.Lock()
	defer t.timestampsMu.Unlock()

	t.forEachGroup(func(state *groupState) {
		if state.group.N == n {
			state.timestamps.closedInThisRun.Store(0)
			highestStable = max(highestStable, state.timestamps.stable.Load())
		}
	})
	return highestStable
}
