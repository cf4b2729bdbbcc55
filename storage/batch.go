package storage

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// Write is one write of WriteAll, together with its results.
type Write struct {
	Key ring.Key

	// Update computes the new object, as in Objects.Update. If it is nil, Object is merged.
	Update func(old vclock.Object, timestampFloor uint64) (vclock.Object, error)

	// Object is the object to merge. After an update it is the stored object, which the caller owns.
	Object []byte

	// Overwriter is as in Objects.Overwrite. It may be nil.
	Overwriter Overwriter

	Digest uint64 // after an update: the digest of Object
	More   bool   // after a merge: whether the store holds more than Object
	Err    error  // the error of this write, or of the batch that contained it
}

// sharedBatch is a set of writes that are stored in one atomic batch. No two of them share a stripe,
// so none depends on a change that is only staged. Only a write and its history entry may.
type sharedBatch struct {
	batch       leveldb.Batch
	changes     []stagedChange
	stagedBytes int // total size of the staged objects and index changes, and of the previous objects that were read
}

// newSharedBatch returns an empty batch. The caller must call recycleSharedBatch.
func (o *Objects) newSharedBatch() *sharedBatch {
	if shared, ok := o.batchPool.Get().(*sharedBatch); ok {
		return shared
	}
	return &sharedBatch{}
}

func (o *Objects) recycleSharedBatch(shared *sharedBatch) {
	recycleBatch(&shared.batch)
	clear(shared.changes)
	shared.changes = shared.changes[:0]
	shared.stagedBytes = 0
	o.batchPool.Put(shared)
}

// stagedLeafHash returns the hash of a write's leaf after its history entry, given the hash before.
func (b *sharedBatch) stagedLeafHash(w *keyWrite, committed uint64) uint64 {
	if len(b.changes) == 0 {
		return committed
	}
	last := &b.changes[len(b.changes)-1]
	if last.write.group != w.group || ring.Leaf(last.write.key.Token) != ring.Leaf(w.key.Token) {
		return committed
	}
	return last.newLeafHash
}

// maxBatchBytes is the approximate limit of sharedBatch.stagedBytes. It bounds how long other writes
// wait for the batch's stripes, and the memory that the batch holds until it is committed.
const maxBatchBytes = 1 << 20

// maxBatchDuration also bounds that wait, for updates that compute much and stage little, or are rejected.
const maxBatchDuration = 50 * time.Millisecond

// indexChangeBytes is what each changed index entry counts toward maxBatchBytes. A small array can have a
// thousand entries.
const indexChangeBytes = 256

// WriteAll performs many merges and updates at a fraction of the cost of separate calls. It stores
// a few hundred small objects in one or two atomic batches. Writes to the same key take effect in
// order. Each write has its own result, and a failed one does not stop the others. WriteAll is as
// durable as Merge; one Store.Sync afterwards puts everything on disk. It does not retain merged
// objects.
func (o *Objects) WriteAll(writes []Write) {
	pending := make([]*Write, len(writes))
	for i := range writes {
		pending[i] = &writes[i]
	}
	if err := o.db.beginOperation("write"); err != nil {
		failWrites(pending, err)
		return
	}
	defer o.db.refs.release()

	for len(pending) > 0 {
		if err := o.db.checkWritable(); err != nil {
			failWrites(pending, fmt.Errorf("write: %w", err))
			return
		}
		postponed := o.writeBatch(pending)
		if len(postponed) == len(pending) { // none could lock its history entry
			o.writeSingly(postponed[0])
			postponed = postponed[1:]
		}
		pending = postponed
	}
}

// writeSingly performs one write of WriteAll by itself.
func (o *Objects) writeSingly(write *Write) {
	if write.Update != nil {
		write.Object, write.Digest, write.Err = o.Overwrite(write.Key, write.Overwriter, write.Update)
		return
	}
	write.More, write.Err = o.MergeWrite(write.Key, write.Object)
}

func failWrites(writes []*Write, err error) {
	for _, write := range writes {
		write.Err = err
	}
}

// writeBatch performs as many writes as fit into one batch, and returns the others.
func (o *Objects) writeBatch(writes []*Write) (postponed []*Write) {
	locked, postponed := o.lockOnePerStripe(writes)

	// goleveldb finds keys faster in ascending order.
	slices.SortFunc(locked, func(a, b *Write) int { return cmp.Compare(a.Key.Token, b.Key.Token) })
	shared := o.newSharedBatch()
	defer o.recycleSharedBatch(shared)
	keyWrites := make([]*keyWrite, len(locked))
	var inIncompleteLeaves []*Write
	start := time.Now()
	for i, write := range locked {
		// The size of an update is known only after it has run, so the batch is cut here.
		isOverdue := i > 0 && time.Since(start) >= maxBatchDuration
		holdsMemory := i > 0 && keyWrites[i-1].memory.Held() > 0 // so it must not wait for more
		if shared.stagedBytes >= maxBatchBytes || isOverdue || holdsMemory {
			postponed = append(slices.Clone(locked[i:]), postponed...)
			for _, write := range locked[i:] {
				o.db.stripeOf(write.Key).Unlock()
			}
			locked = locked[:i]
			break
		}

		w := o.newKeyWrite(write.Key)
		w.shared = shared
		keyWrites[i] = w
		if write.Update != nil {
			write.Object, write.Digest, write.Err = o.updateLocked(w, write.Overwriter, write.Update)
			continue
		}
		var objectsMissing bool
		write.More, objectsMissing, write.Err = o.mergeLocked(w, write.Object, fromClient)
		if objectsMissing {
			inIncompleteLeaves = append(inIncompleteLeaves, write)
		}
	}

	err := o.commitSharedBatch(shared)
	for i, write := range locked {
		if write.Err == nil {
			write.Err = err
		}
		o.endWrite(keyWrites[i])
	}
	for _, write := range locked {
		if _, isBusy := write.Err.(*busyError); isBusy {
			postponed = slices.Insert(postponed, 0, write) // before the later writes of its key
		}
	}

	for _, write := range locked {
		if write.Update == nil {
			o.reportIfPreempted(write.Key, write.Err)
		}
	}
	for _, write := range inIncompleteLeaves {
		groups := []ring.ReplicaGroup{o.groups.groupOf(write.Key)}
		write.Err = errors.Join(write.Err, o.recovery.reportMissingObjects(ring.Leaf(write.Key.Token), groups))
	}
	return postponed
}

// lockOnePerStripe selects the first write of each stripe and locks these stripes. A write whose
// bucket cannot be regrouped fails, and is in neither result.
func (o *Objects) lockOnePerStripe(writes []*Write) (locked, postponed []*Write) {
	var selected [stripeCount]bool
	locked = make([]*Write, 0, len(writes))
	histories := o.histories()
	// A history entry needs a stripe of its key's partition, so the batch must leave most of those free.
	maxWithHistory := max(1, min(o.groups.leavesPerGroup, stripeCount)/4)
	for _, write := range writes {
		if len(locked) >= maxWithHistory && histories[write.Key.Bucket].Keep != 0 {
			postponed = append(postponed, write)
			continue
		}
		write.Err = o.trees.regroupIfChanged(write.Key.Bucket)
		if write.Err != nil {
			continue
		}
		stripe := stripeIndex(write.Key)
		if selected[stripe] {
			postponed = append(postponed, write)
			continue
		}
		selected[stripe] = true
		locked = append(locked, write)
	}

	slices.SortFunc(locked, func(a, b *Write) int { return cmp.Compare(stripeIndex(a.Key), stripeIndex(b.Key)) })
	for _, write := range locked {
		o.db.stripeOf(write.Key).Lock()
	}
	return locked, postponed
}

// commitSharedBatch writes a shared batch and applies its changes in memory.
func (o *Objects) commitSharedBatch(shared *sharedBatch) error {
	if len(shared.changes) == 0 {
		return nil
	}
	o.fillBatch(&shared.batch, shared.changes...)
	if err := o.db.write(&shared.batch); err != nil {
		return err
	}
	for _, staged := range shared.changes {
		o.applyInMemory(staged)
	}
	return nil
}
