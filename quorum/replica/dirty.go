package replica

import (
	"sync/atomic"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// DirtyKeys counts the writes that must be synced to this node's disk and may not be yet. A power
// loss may undo them, so no quorum read may depend on them. Keys are hashed into a fixed number of
// counters, so a clean key may appear dirty, but never the reverse. It is safe for concurrent use.
type DirtyKeys struct {
	counts [1 << 14]atomic.Int32
}

// MarkDirty marks a key as dirty. Call it before the store gets the write.
func (d *DirtyKeys) MarkDirty(key ring.Key) { d.counter(key).Add(1) }

// UnmarkDirty undoes one MarkDirty. Call it once the write is synced or has failed.
func (d *DirtyKeys) UnmarkDirty(key ring.Key) { d.counter(key).Add(-1) }

// isDirty reports whether a write of the key, or of another key with its hash, is waiting for a sync.
func (d *DirtyKeys) isDirty(key ring.Key) bool { return d.counter(key).Load() > 0 }

// prefetch makes isDirty faster for the keys with these tokens, because the waits for their counters overlap.
func (d *DirtyKeys) prefetch(tokens []uint64) {
	for _, token := range tokens {
		d.isDirty(ring.Key{Token: token})
	}
}

func (d *DirtyKeys) counter(key ring.Key) *atomic.Int32 {
	return &d.counts[key.Token%uint64(len(d.counts))]
}

// MergeRepair calls merge for an object that anti-entropy or a hint has brought. A stored register counts as this
// replica's vote, so it stays dirty until it is on disk.
func (r *Replica) MergeRepair(key ring.Key, object []byte, merge func(ring.Key, []byte) error) error {
	if decoded, err := vclock.DecodeObject(object); err == nil && decoded.IsRegister() { // merge reports the error
		r.config.Dirty.MarkDirty(key)
		defer r.store.Sync(func(error) { r.config.Dirty.UnmarkDirty(key) }) // a failed sync makes the store unreadable
	}
	return merge(key, object)
}
