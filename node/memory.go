package node

import (
	"cmp"
	"fmt"
	"math"

	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/sysmem"
)

// This file divides a node's memory. All sizes are in bytes. docs/design/memory.md has the reasons.

const (
	mebibyte = 1 << 20

	// assumedMemory is used on systems that do not report theirs.
	assumedMemory = 1024 * mebibyte

	// minMemory is the lowest --memory, which catches a forgotten unit.
	minMemory = 64 * mebibyte

	// maxWorkMemory limits all stages together. More work in progress would only wait for the processors.
	maxWorkMemory = min(4096*mebibyte, math.MaxInt/4)
)

// planMemory fills in the defaults of Memory and Cache.
func (c *Config) planMemory() error {
	if c.Memory != 0 && c.Memory < minMemory {
		return fmt.Errorf("--memory (RONDO_MEMORY) is %d bytes, but must be at least 64MiB: give it a unit, as in 1GiB", c.Memory)
	}
	c.Memory = min(cmp.Or(c.Memory, sysmem.Unknown), sysmem.Limit())
	if c.Memory == sysmem.Unknown {
		c.Memory = assumedMemory
	}
	c.Memory -= c.Memory % mebibyte
	c.Cache = max(cmp.Or(c.Cache, autoCacheSize(c.Memory)), minCache)
	return nil
}

// autoCacheSize returns the default size of the object cache, in whole MiB. An eighth leaves room for table
// indexes, which may take four times as much, and for the page cache.
func autoCacheSize(memory int64) int64 {
	const largest = min(1<<40, math.MaxInt/4) // what the store accepts, and a 32-bit process can map
	return min(memory/8, largest) / mebibyte * mebibyte
}

// memtableSize returns the size of each of the store's three memtables.
func memtableSize(memory int64) int { return int(min(memory/32, 32*mebibyte)) }

// repairSendMemory returns the limit for the large objects that background repair sends. It is outside the stages, so
// that clients cannot hold it.
func repairSendMemory(memory int64) int64 { return memory / 8 }

// newStages returns the stages of a node. They get half of what the cache, the memtables and the node's own
// state leave. The other half is for overdrafts, uncounted small requests and garbage.
func newStages(memory, cache int64) budget.Stages {
	const baseline = 32 * mebibyte // of an idle node and one compaction
	available := max(memory-cache-3*int64(memtableSize(memory))-baseline, memory/4)
	share := min(available/2, maxWorkMemory) / 24
	return budget.Stages{
		Bulk:        budget.NewStage("bulk_memory", 4*share),
		Client:      budget.NewStage("request_memory", 6*share),
		Coordinator: budget.NewStage("coordinator_memory", 4*share),
		Finish:      budget.NewStage("finish_memory", 2*share),
		Replica:     budget.NewStage("replica_memory", 4*share),
		Store:       budget.NewStage("store_memory", 4*share),
	}
}
