package storage

import (
	"errors"
	"fmt"
	"hash/maphash"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// ErrHintLimit rejects a hint because the hints for its target have reached Config.HintLimit. The
// target's partition is then marked as divergent and left to anti-entropy.
var ErrHintLimit = errors.New("the hint limit for this node is reached")

// HintStore stores hints for hinted handoff. A hint records that another node, its target, has
// missed a write. There is one hint per target and key, and it changes only under the key's stripe.
// HintStore is safe for concurrent use.
type HintStore struct {
	db      *database
	groups  *groupTable
	space   *DiskSpace
	objects *Objects
	trees   *MerkleTrees
	limit   int64 // Config.HintLimit

	actorSeed   maphash.Seed // random for each run; see UpdateHint
	lastCreated atomic.Int64 // the creation time of the newest hint of this run

	closed       atomic.Uint64 // see CloseHints; it is raised before it is on disk
	closedMu     pacing.Mutex  // serializes CloseHints, and guards closedOnDisk
	closedOnDisk uint64

	mu      sync.RWMutex // guards the map
	targets map[ring.NodeID]*hintTarget

	largeMu    sync.Mutex     // guards largeBytes
	largeBytes map[uint64]int // the total size of the large hints, by the token of their key; see HintedSize

	// withObject counts the hints that carry an object, by partition. load allocates it.
	withObject []atomic.Int64

	// counted is true once the hints of earlier runs are included in all counts. They are added in the
	// background. Until then, counts may be too low, even negative.
	counted atomic.Bool
}

// Hint is a hint as ScanHints yields it.
type Hint struct {
	Key ring.Key

	// Object is what the target lacks. It is valid until yield returns, and nil if there is nothing
	// left to send.
	Object []byte

	// Own means that Object is this node's replica, as an owner. Otherwise the object is stored only
	// for the target, and may exist nowhere else.
	Own bool

	// Version identifies this state of the hint for DropHint.
	Version uint64
}

// AddHint records that target lacks an object. If object is nil, the hint refers to this node's replica
// as it is when the hint is delivered. Otherwise the hint carries object, merged with any earlier
// one. If both kinds are recorded for a key, the hint carries an object that includes this node's
// replica. AddHint is as durable as Objects.Merge. It does not retain object. target must not
// contain a zero byte.
//
// An error that wraps ErrFull or ErrHintLimit means that the hint was not recorded; an earlier one
// remains. The target's partition is then marked as divergent, unless the disk was full and object
// was not nil.
func (h *HintStore) AddHint(target ring.NodeID, key ring.Key, object []byte) error {
	if err := h.db.beginOperation("store hint"); err != nil {
		return err
	}
	defer h.db.refs.release()
	if err := h.db.disk.CheckStall(); err != nil {
		return fmt.Errorf("store hint: %w", err)
	}
	if err := h.db.volume.checkRoomForClientWrite(); err != nil {
		if object == nil {
			err = errors.Join(err, h.setDivergent(target, partitionOf(key.Token, h.groups.partitions), true))
		}
		return fmt.Errorf("store hint: %w", err)
	}

	var incoming *vclock.Object
	if object != nil {
		decoded, err := vclock.DecodeObject(object)
		if err != nil {
			return fmt.Errorf("decode hint: %w", err)
		}
		if decoded.Empty() {
			return errors.New("store hint: the object is empty")
		}
		incoming = &decoded
	}

	// Regroup a new bucket now. After this hint it counts as having had keys, and regrouping it would
	// invalidate all Merkle trees.
	if err := h.trees.regroupIfChanged(key.Bucket); err != nil {
		return fmt.Errorf("store hint: %w", err)
	}
	return h.put(target, key, func(int64) (*vclock.Object, error) { return incoming, nil })
}

// put creates or updates a hint. content runs under the key's stripe, and returns nil for a reference to
// this node's replica.
func (h *HintStore) put(target ring.NodeID, key ring.Key, content func(created int64) (*vclock.Object, error)) error {
	dbKey := record.AppendHintKey(nil, target, key)
	stripe := h.db.stripeOf(key)
	stripe.Lock()
	defer stripe.Unlock()
	if err := h.groups.checkGeneration(key.Bucket); err != nil {
		return fmt.Errorf("store hint: %w", err)
	}
	memory := h.db.memory.NewGrant(writesUser)
	reserveObject(&memory, h.sizeToReserve(key))
	defer memory.Release()
	old, oldHint, err := h.db.readStored(h.db.DB, key, dbKey)
	if err != nil {
		return err
	}
	created := h.creationTime(oldHint)
	incoming, err := content(created)
	if err != nil {
		return err
	}
	newHint, merged, err := h.mergeHint(&old, oldHint, created, incoming)
	if err != nil {
		return err
	}

	partition := partitionOf(key.Token, h.groups.partitions)
	oldSize := record.HintSize(dbKey, oldHint)
	newSize := record.HintSize(dbKey, newHint)
	counts := h.getOrCreateTarget(target)
	if !counts.tryReserveBytes(newSize-oldSize, h.byteLimitPerTarget()) {
		limitErr := fmt.Errorf("store hint for %s: %w: %d bytes", target, ErrHintLimit, counts.size())
		return errors.Join(limitErr, h.setDivergent(target, partition, true))
	}

	var batch leveldb.Batch
	resetBatch(&batch, old.batchBytes(len(newHint), nil))
	defer recycleBatch(&batch)
	old.replace(&batch, newHint, merged, old.planParts(merged))
	if incoming != nil { // the hint may be the only trace of the key, and is deleted on delivery
		putHadKeysMarker(&batch, key.Bucket)
	}
	if err := h.db.write(&batch); err != nil {
		counts.addBytes(oldSize - newSize)
		return err
	}
	h.updateHintCounts(counts, key, oldHint, newHint)
	h.space.recordHintOrIndexResize(oldSize, newSize)
	return nil
}

// defaultHintLimit is the default of Config.HintLimit on large volumes, in bytes.
const defaultHintLimit = 1 << 30

// byteLimitPerTarget returns how many bytes of hints may be stored for one node.
func (h *HintStore) byteLimitPerTarget() int64 {
	if h.limit > 0 {
		return h.limit
	}
	if total := h.db.volume.total.Load(); total > 0 {
		return min(defaultHintLimit, total/10)
	}
	return defaultHintLimit
}

// mergeHint returns the new record of a hint as it would be if it were not split, and its object. oldHint is nil if
// there is none yet. The caller holds the key's stripe.
func (h *HintStore) mergeHint(old *storedObject, oldHint []byte, created int64, incoming *vclock.Object) (hint []byte, merged vclock.Object, err error) {
	version := rand.Uint64()
	if oldHint != nil && version == record.HintVersion(oldHint) {
		version++
	}
	hadObject := record.HintHasObject(oldHint)
	if incoming == nil && !hadObject {
		return record.AppendHintHeader(make([]byte, 0, record.HintHeaderLen), created, version, record.HintReference), merged, nil
	}

	if incoming != nil {
		merged = *incoming
	}
	if hadObject && !supersedes(merged, old.outline) {
		oldObject, err := h.db.wholeObject(h.db.DB, old)
		if err != nil {
			return nil, merged, err
		}
		merged = vclock.MergeObjects(oldObject, merged)
	}
	oldIsReference := oldHint != nil && !hadObject
	if incoming == nil || oldIsReference {
		local, err := h.db.loadObject(old.key)
		if err != nil {
			return nil, merged, err
		}
		merged = vclock.MergeObjects(merged, local)
	}

	encoded := vclock.AppendObject(nil, merged)
	hint = make([]byte, 0, record.HintHeaderLen+record.DigestLen+len(encoded))
	hint = record.AppendHintHeader(hint, created, version, record.HintWithObject)
	return record.AppendDigestAndObject(hint, encoded), merged, nil
}

// MergedHintedObject returns the merge of the objects that the hints for all targets carry for a
// key, or nil and 0. It ignores hints that refer to this node's replica. The caller owns the bytes.
func (h *HintStore) MergedHintedObject(key ring.Key) (object []byte, digest uint64, err error) {
	if !h.db.refs.acquire() {
		return nil, 0, ErrClosed
	}
	defer h.db.refs.release()
	memory := h.db.memory.NewGrant(readsUser)
	reserveObject(&memory, h.sizeToReserve(key))
	defer memory.Release()

	merged, err := h.mergeHintedObjects(key)
	if err != nil || merged.Empty() {
		return nil, 0, err
	}
	object = vclock.AppendObject(nil, merged)
	return object, ring.Digest(object), nil
}

func (h *HintStore) mergeHintedObjects(key ring.Key) (merged vclock.Object, err error) {
	for _, target := range h.targetIDs() {
		dbKey := record.AppendHintKey(nil, target, key)
		hint, err := h.db.readWhole(key, dbKey, nil)
		if err != nil {
			return merged, err
		}
		if !record.HintHasObject(hint) {
			continue
		}
		hinted, err := vclock.DecodeObject(hint[record.HintHeaderLen+record.DigestLen:])
		if err != nil {
			return merged, h.db.reportCorruptObject(key, err)
		}
		merged = vclock.MergeObjects(merged, hinted)
	}
	return merged, nil
}

// ScanHints calls yield for the hints for target, in token order, until yield returns false. If after
// is not nil, the scan starts after that key. This node's replicas are read during the scan, so they
// may be newer than their hints. yield may call the store, except Close.
func (h *HintStore) ScanHints(target ring.NodeID, after *ring.Key, yield func(Hint) bool) error {
	if !h.db.refs.acquire() {
		return ErrClosed
	}
	defer h.db.refs.release()

	keys := util.BytesPrefix(record.AppendHintPrefix(nil, target))
	if after != nil {
		keys.Start = append(record.AppendHintKey(nil, target, *after), 0)
	}
	err := h.db.scan(keys, func(dbKey, value []byte) error {
		hint, exists, err := h.resolveStoredHint(dbKey, value)
		if err != nil {
			return err
		}
		if exists && !yield(hint) {
			return errStopScan
		}
		return nil
	})
	if errors.Is(err, errStopScan) {
		return nil
	}
	return wrapError("read hints", err)
}

// resolveStoredHint parses a stored hint, and reads its large values, or this node's replica if the hint refers to
// that. exists is false if the hint has been dropped meanwhile.
func (h *HintStore) resolveStoredHint(dbKey, value []byte) (hint Hint, exists bool, err error) {
	_, key, err := record.ParseHintKey(dbKey)
	if err != nil {
		return Hint{}, false, h.db.reportCorruptObject(key, err)
	}
	stored, err := parseStored(key, dbKey, value)
	if err != nil {
		return Hint{}, false, h.db.reportCorruptObject(key, err)
	}
	if stored.IsSplit() {
		value, err = h.db.readWhole(key, dbKey, nil)
		if value == nil {
			return Hint{}, false, err
		}
	}

	hint = Hint{Key: key, Own: !record.HintHasObject(value), Version: record.HintVersion(value)}
	if hint.Own {
		hint.Object, err = h.objects.getWithoutCaching(key)
		return hint, true, err
	}
	hint.Object = value[record.HintHeaderLen+record.DigestLen:]
	return hint, true, nil
}

// DropHint deletes a hint if it still has this version. A hint that has changed since is kept.
func (h *HintStore) DropHint(target ring.NodeID, key ring.Key, version uint64) error {
	if err := h.db.beginOperation("drop hint"); err != nil {
		return err
	}
	defer h.db.refs.release()

	dbKey := record.AppendHintKey(nil, target, key)
	stripe := h.db.stripeOf(key)
	stripe.Lock()
	defer stripe.Unlock()
	stored, hint, err := h.db.readStored(h.db.DB, key, dbKey)
	if err != nil || hint == nil {
		return err
	}
	if record.HintVersion(hint) != version {
		return nil
	}

	var batch leveldb.Batch
	stored.replace(&batch, nil, vclock.Object{}, nil)
	if err := h.db.write(&batch); err != nil {
		return err
	}
	size := record.HintSize(dbKey, hint)
	counts := h.getOrCreateTarget(target)
	counts.addBytes(-size)
	h.space.recordHintOrIndexResize(size, 0)
	h.updateHintCounts(counts, key, hint, nil)
	return nil
}

// ClearDivergent removes the mark that hints for a target's partition were rejected.
func (h *HintStore) ClearDivergent(target ring.NodeID, partition int) error {
	if !h.db.refs.acquire() {
		return ErrClosed
	}
	defer h.db.refs.release()
	return h.setDivergent(target, partition, false)
}

// setDivergent marks a partition of a target as divergent, or removes the mark. A mark survives a
// process crash but, like a hint, not necessarily a power loss.
func (h *HintStore) setDivergent(target ring.NodeID, partition int, divergent bool) error {
	counts := h.getOrCreateTarget(target)
	counts.divergentMu.Lock()
	defer counts.divergentMu.Unlock()
	if counts.isDivergent(partition) == divergent {
		return nil
	}

	var batch leveldb.Batch
	if divergent {
		batch.Put(record.DivergentPartitionKey(target, partition), []byte{1})
	} else {
		batch.Delete(record.DivergentPartitionKey(target, partition))
	}
	if err := h.db.write(&batch); err != nil {
		return fmt.Errorf("update divergence mark of partition %d: %w", partition, err)
	}
	counts.setDivergent(partition, divergent)
	return nil
}
