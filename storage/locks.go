package storage

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

const stripeCount = 4096

// stripe is one of the locks that serialize writes. All keys of a Merkle leaf share a stripe. Code
// that needs several stripes locks them in ascending order of their indexes.
type stripe struct {
	pacing.Mutex
	generation atomic.Uint64 // counts finished writes; see database.cache
}

// stripeOf returns the stripe of a key.
func (d *database) stripeOf(key ring.Key) *stripe { return d.stripeOfLeaf(ring.Leaf(key.Token)) }

// stripeIndex returns the position of a key's stripe in the lock order.
func stripeIndex(key ring.Key) int { return ring.Leaf(key.Token) % stripeCount }

// stripeOfLeaf returns the stripe of a leaf's keys.
func (d *database) stripeOfLeaf(leaf int) *stripe { return &d.stripes[leaf%stripeCount] }

// lockAll locks all stripes, which blocks all writes until the caller calls unlock.
func (d *database) lockAll() (unlock func()) {
	for i := range d.stripes {
		d.stripes[i].Lock()
	}
	return func() {
		for i := range d.stripes {
			d.stripes[i].Unlock()
		}
	}
}

// lockLeaves locks the stripes of the given leaves.
func (d *database) lockLeaves(leaves []int) (unlock func()) {
	if len(leaves) == 1 {
		stripe := d.stripeOfLeaf(leaves[0])
		stripe.Lock()
		return stripe.Unlock
	}

	indexes := make([]int, len(leaves))
	for i, leaf := range leaves {
		indexes[i] = leaf % stripeCount
	}
	slices.Sort(indexes)
	indexes = slices.Compact(indexes)
	for _, i := range indexes {
		d.stripes[i].Lock()
	}
	return func() {
		for _, i := range indexes {
			d.stripes[i].Unlock()
		}
	}
}

// drainWrites waits until the writes that are in progress in the leaves [from, to) have finished.
func (d *database) drainWrites(from, to int) {
	for i := range min(to-from, stripeCount) {
		stripe := d.stripeOfLeaf(from + i)
		stripe.Lock()
		//lint:ignore SA2001 the lock is taken only to wait for its current owner
		stripe.Unlock()
	}
}

// refCount counts the operations that use the database, so that Close can wait for them: goleveldb
// must not be closed while an iterator is open. acquire and release cost one atomic addition each.
type refCount struct {
	count    atomic.Int64  // operations in progress; closeAndWait adds math.MinInt64
	idle     chan struct{} // closed when the count drops to zero after closeAndWait
	idleOnce sync.Once
}

func newRefCount() *refCount { return &refCount{idle: make(chan struct{})} }

// acquire reports whether an operation may begin. If so, the operation must call release.
func (r *refCount) acquire() bool {
	if r.count.Add(1) < 0 {
		r.release()
		return false
	}
	return true
}

func (r *refCount) release() {
	if r.count.Add(-1) == math.MinInt64 {
		r.idleOnce.Do(func() { close(r.idle) })
	}
}

func (r *refCount) isClosed() bool { return r.count.Load() < 0 }

// closeAndWait rejects new operations and waits for the running ones. It returns false if it was
// called before.
func (r *refCount) closeAndWait() bool {
	for {
		count := r.count.Load()
		if count < 0 {
			return false
		}
		if r.count.CompareAndSwap(count, count+math.MinInt64) {
			if count > 0 {
				<-r.idle
			}
			return true
		}
	}
}
