package antientropy

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

// Each partition gets an equal time slot of Config.ScrubInterval. It is read in one pass at the start
// of its slot, and the scrubber is idle for the rest.
const (
	// minScrubRate is the lowest limit on the read rate, in bytes per second.
	minScrubRate = 4 << 20

	// scrubHeadroom is how many times faster than necessary the largest partition is read, which
	// leaves time to slow down under load.
	scrubHeadroom = 4

	// scrubIdleWait is how long the scrubber waits when there are no partitions to scrub.
	scrubIdleWait = 10 * time.Second

	suspectScrubRate = 32 << 20    // read rate for a suspect partition, in bytes per second
	minSuspectGap    = time.Minute // a suspect is skipped if it was scrubbed more recently than this
)

// scrubber is the state of scrubbing, the slow background verification of all data on disk.
type scrubber struct {
	suspects      chan int                  // partitions to scrub ahead of schedule
	lastCompleted atomic.Pointer[time.Time] // end of the last complete cycle; nil before the first

	// Only the runScrub goroutine uses the remaining fields.
	largestBytes int64             // size of the largest partition seen so far
	lastScrubbed map[int]time.Time // by partition
}

func newScrubber() *scrubber {
	return &scrubber{suspects: make(chan int, 64), lastScrubbed: make(map[int]time.Time)}
}

// requestEarlyScrub requests an early scrub of a partition in which an exchange has found a damaged
// local leaf. Only a scrub corrects leaf hashes. suspect does not block: if the queue is full, the
// request is dropped, and the next exchange finds the leaf again.
func (s *scrubber) requestEarlyScrub(partition int) {
	select {
	case s.suspects <- partition:
	default:
	}
}

// runScrub scrubs all partitions in cycles until ctx is canceled. Each cycle starts at a random
// partition, so that a node that restarts often does not always scrub the same ones.
func (r *Repairer) runScrub(ctx context.Context) {
	for ctx.Err() == nil {
		partitions := r.partitionsToScrub()
		if len(partitions) == 0 {
			r.scrubSuspectsFor(ctx, scrubIdleWait)
			continue
		}

		first := int(r.random(int64(len(partitions))))
		slot := r.config.ScrubInterval / time.Duration(len(partitions))
		cycleComplete := true
		for _, partition := range slices.Concat(partitions[first:], partitions[:first]) {
			start := time.Now()
			finished := r.scrubPartition(ctx, partition, slot)
			cycleComplete = cycleComplete && finished
			r.scrubSuspectsFor(ctx, slot-time.Since(start))
			if ctx.Err() != nil {
				return
			}
		}
		if cycleComplete {
			now := time.Now()
			r.scrub.lastCompleted.Store(&now)
		}
	}
}

// scrubSuspectsFor waits for the given duration, and scrubs the partitions that are reported as
// suspect in the meantime.
func (r *Repairer) scrubSuspectsFor(ctx context.Context, duration time.Duration) {
	timer := time.NewTimer(max(duration, 0))
	defer timer.Stop()
	for {
		select {
		case partition := <-r.scrub.suspects:
			if time.Since(r.scrub.lastScrubbed[partition]) >= minSuspectGap {
				r.scrubPartition(ctx, partition, 0)
			}
		case <-timer.C:
			return
		case <-ctx.Done():
			return
		}
	}
}

// partitionsToScrub returns, sorted, the partitions that this node owns for any replica count, or
// stores objects of.
func (r *Repairer) partitionsToScrub() []int {
	layout := r.config.Membership.Layout()
	if layout == nil || r.config.NoScrub {
		return nil
	}

	var partitions []int
	for partition := range layout.Partitions() {
		if layout.Owns(r.self, partition, ring.MaxReplicas) {
			partitions = append(partitions, partition)
		}
	}
	for _, group := range r.config.Store.Groups() {
		partitions = append(partitions, group.Partition)
	}
	slices.Sort(partitions)
	return slices.Compact(partitions)
}

// scrubPartition scrubs a partition fast enough to finish within its time slot, which is 0 for a
// suspect. It reports whether it read the whole partition.
func (r *Repairer) scrubPartition(ctx context.Context, partition int, slot time.Duration) bool {
	bytesPerSecond := float64(suspectScrubRate)
	priority := pacing.Repair
	if slot > 0 {
		priority = pacing.Maintenance
		bytesPerSecond = max(minScrubRate, scrubHeadroom*float64(r.scrub.largestBytes)/slot.Seconds())
	}
	start := time.Now()
	resumed := start
	var bytesRead int64
	throttle := func(bytes int) error {
		if err := r.config.Throttle.Pause(ctx, priority, time.Since(resumed)); err != nil {
			return err
		}
		bytesRead += int64(bytes)
		targetElapsed := time.Duration(float64(bytesRead) / bytesPerSecond * float64(time.Second))
		err := pacing.Sleep(ctx, targetElapsed-time.Since(start))
		resumed = time.Now()
		return err
	}

	result, err := r.config.Store.Scrub(partition, throttle)
	r.counters.update(func(totals *api.Repair) {
		totals.ScrubbedObjects += uint64(result.Objects)
		totals.DamagedObjects += uint64(result.Corrupt)
		totals.CorrectedLeaves += uint64(result.WrongLeaves)
	})
	if ctx.Err() != nil {
		return false
	}

	if err != nil {
		r.config.Logger.Warn("cannot scrub partition", "partition", partition, "error", err)
	}
	if result.Corrupt > 0 || result.WrongLeaves > 0 {
		r.config.Logger.Warn("scrub found corrupt data", "partition", partition, "objects", result.Objects,
			"damaged", result.Corrupt, "corrected_leaves", result.WrongLeaves)
		r.resyncPartition(partition)
	}
	r.scrub.lastScrubbed[partition] = time.Now()
	r.scrub.largestBytes = max(r.scrub.largestBytes, result.Bytes)
	return err == nil
}

// resyncPartition schedules new exchanges for a partition in which a scrub has found damage. Earlier
// exchanges compared trees that did not match the objects, so their results are discarded.
func (r *Repairer) resyncPartition(partition int) {
	r.peerSyncs.invalidatePartition(partition, r.sequence.Add(1))
	r.recovery.tryFinish() // also notices the groups that the store has stopped serving because of the damage

	layout := r.config.Membership.Layout()
	if layout != nil && partition < layout.Partitions() {
		r.schedule.exchangeSoon(coOwners(layout, r.self, partition, partition+1)...)
	}
}
