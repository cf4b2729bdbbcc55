package serve

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rondodb/rondo/internal/sysmem"
)

// heapLimit returns the soft memory limit for the Go runtime, in bytes. Without one, the heap
// doubles between two collections, so large requests would need twice their size.
//
// A node normally needs at most 400 MiB. With millions of keys or many partitions, its baseline
// heap can be larger, and must then be allowed to double, or the garbage collector would run
// constantly. For the same reason, the limit stays above the recent peak of the live heap, which
// compactions of large values raise for seconds. Near the memory limit of the machine or container,
// even constant collection is better than being killed. The object cache is outside the Go heap, and a
// fifth of the remaining memory is reserved for other off-heap uses.
func heapLimit(baseline, recentPeak, cacheSize, memoryLimit int64) int64 {
	const typicalLimit = 400 << 20
	available := max(memoryLimit-cacheSize, memoryLimit/2)
	forPeaks := min(recentPeak*3/2, available/3*2) // the next peak must fit on top of the garbage
	return min(max(typicalLimit, 2*baseline, forPeaks), available/5*4)
}

// samplesPerMinute is the number of heap samples in a minute.
const samplesPerMinute = 120

// baselineHeap estimates the long-lived part of the heap as the smallest live heap of the last
// minute. In the first minute it uses only the latest samples, because the heap is still growing
// after startup. samples is ordered oldest first and is not empty.
func baselineHeap(samples []int64) int64 {
	if len(samples) < samplesPerMinute {
		return slices.Min(recentSamples(samples))
	}
	return slices.Min(samples[len(samples)-samplesPerMinute:])
}

// recentSamples returns the samples of the last 15 seconds.
func recentSamples(samples []int64) []int64 {
	return samples[max(0, len(samples)-samplesPerMinute/4):]
}

// diskProcs is how many goroutines of a node may block on the disk at the same time: a flush, a
// compaction, a journal write and a journal sync.
const diskProcs = 4

// maxProcs returns the value for GOMAXPROCS: the number of processors plus diskProcs, unless the
// environment sets GOMAXPROCS explicitly.
//
// When a goroutine blocks in a system call, the runtime can take up to ten milliseconds to hand its
// processor to another goroutine. On a machine with two processors, two blocked goroutines would
// delay every request that long.
func maxProcs(processors int, envValue string) int {
	if envValue != "" {
		return processors
	}
	return processors + diskProcs
}

// raiseMaxProcs applies maxProcs, once per process.
var raiseMaxProcs = sync.OnceFunc(func() {
	runtime.GOMAXPROCS(maxProcs(runtime.GOMAXPROCS(0), os.Getenv("GOMAXPROCS")))
})

// hugeHeapBytes is how much of the heap may use huge pages. It covers the memtables, whose searches otherwise miss
// the TLB at nearly every step. The kernel may keep all of it resident, even where the runtime has freed pages.
const hugeHeapBytes = 256 << 20

// wantsHugePages reports whether a node can spare hugeHeapBytes, and Go's own switch does not forbid huge pages.
func wantsHugePages(memory int64, godebug string) bool {
	return memory >= 8*hugeHeapBytes && !slices.Contains(strings.Split(godebug, ","), "disablethp=1")
}

// TuneRuntime configures the Go runtime for a node with that many bytes of memory and of object cache.
// It raises GOMAXPROCS and, unless GOMEMLIMIT is set, asks for huge pages and keeps adjusting the soft
// memory limit until stop is called.
func TuneRuntime(memory, cacheSize int64) (stop func()) {
	raiseMaxProcs()
	if os.Getenv("GOMEMLIMIT") != "" {
		return func() {}
	}
	if wantsHugePages(min(memory, sysmem.Limit()), os.Getenv("GODEBUG")) {
		preferHugePages(hugeHeapBytes)
	}

	ctx, cancel := context.WithCancel(context.Background())
	var tuner sync.WaitGroup
	tuner.Go(func() { runMemoryLimitLoop(ctx, memory, cacheSize) })
	return func() {
		cancel()
		tuner.Wait()
	}
}

// runMemoryLimitLoop samples the live heap and updates the soft memory limit until ctx ends.
func runMemoryLimitLoop(ctx context.Context, memory, cacheSize int64) {
	liveHeap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	var samples []int64
	ticker := time.NewTicker(time.Minute / samplesPerMinute)
	defer ticker.Stop()
	for ctx.Err() == nil {
		metrics.Read(liveHeap)
		samples = samples[max(0, len(samples)-samplesPerMinute):]
		samples = append(samples, int64(liveHeap[0].Value.Uint64()))
		debug.SetMemoryLimit(heapLimit(baselineHeap(samples), slices.Max(recentSamples(samples)), cacheSize, min(memory, sysmem.Limit())))

		select {
		case <-ctx.Done():
		case <-ticker.C:
		}
	}
}
