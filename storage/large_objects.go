package storage

import (
	"context"
	"time"

	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/ring"
)

// A tiny request can make the store load large values: a new sibling, or a read by another node. Its caller cannot
// know that, so the store reserves them in Config.Memory.
const (
	// largeObject is the size in bytes from which an object counts. The limits on concurrent requests bound the
	// smaller ones.
	largeObject = 256 << 10

	// largeBlockBytes is reserved to read a table of an earlier format, which may have any value in any block.
	largeBlockBytes = 8 << 20

	// writeCopies is how many times a write copies its new object before the memtable has it: into the record, and
	// into the batch.
	writeCopies = 2

	// Reads and writes are two users of the stage, so that reads go on while writes stall.
	readsUser  = "reads"
	writesUser = "writes"
)

// reserveObject gives up what a grant holds, and waits until an object of size bytes may be loaded. The holder must
// have no other grant of the same user, and must release this one. memory may be nil.
func reserveObject(memory *budget.Grant, size int) {
	memory.Release()
	if size >= largeObject {
		_ = memory.Add(context.Background(), int64(size)) // fails only if the context ends
	}
}

// reserveCopies waits for the memory to store an object of size bytes, beside the old one if that is loaded.
func (w *keyWrite) reserveCopies(size int) {
	if size < largeObject {
		return
	}
	needed := int64(len(w.oldValue) + writeCopies*size)
	_ = w.memory.Add(context.Background(), needed-w.memory.Held()) // fails only if the context ends
}

// reserveLookup waits until the record of an object may be read.
func (d *database) reserveLookup(memory *budget.Grant, token uint64) {
	if d.MayLoadLargeBlock(token) {
		reserveObject(memory, largeBlockBytes)
	}
}

// MayLoadLargeObject guesses whether a write to a key would load a large object, to keep its value or to update
// indexes. Looking that up would slow every small write, so it is false unless a write has recently loaded one.
func (o *Objects) MayLoadLargeObject(key ring.Key) bool {
	last := o.lastLargeLoad.Load()
	return last != nil && time.Since(*last) < time.Minute && o.ReadSize(key) >= largeObject
}
