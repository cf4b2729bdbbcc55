package bulk

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/internal/humanize"
)

// MaxListedFailures is how many failed keys the result of a restore or copy describes.
const MaxListedFailures = 20

// WriteCounts counts the keys of a restore, copy or undo.
type WriteCounts struct {
	Written   int64 // keys that were written, or would be in a dry run
	Bytes     int64 // size of their values
	Deleted   int64 // keys that an undo has deleted, or would
	Unchanged int64 // keys that already had the wanted versions
	Skipped   int64 // keys that had different values or were deleted meanwhile, and were not to be overwritten
	Spared    int64 // keys that changed outside the selected times
	Expired   int64 // keys whose versions have all expired, by this machine's clock
	Failed    int64 // keys that could not be written
}

// Processed returns how many keys are finished.
func (c WriteCounts) Processed() int64 {
	return c.Written + c.Deleted + c.Unchanged + c.Skipped + c.Spared + c.Expired + c.Failed
}

// writeStats collects WriteCounts. Several keyWriters may share it.
type writeStats struct {
	written   atomic.Int64
	bytes     atomic.Int64
	deleted   atomic.Int64
	unchanged atomic.Int64
	skipped   atomic.Int64
	spared    atomic.Int64
	expired   atomic.Int64

	attemptedWrite atomic.Bool // whether any write has been sent
	clockBehind    atomic.Bool // whether a restored revision was ahead of the cluster's clock
	sawUndated     atomic.Bool // whether a key has failed with errUndated

	mu       sync.Mutex // guards the following fields
	failed   int64      // keys that could not be written
	failures []error    // the errors of the first MaxListedFailures of them
	span     Interval   // of the timestamps of the written versions; zero if there are none

	reporting sync.Mutex // held during the callbacks of a keyWriter

	warnedAt atomic.Pointer[time.Time] // the last warning about backpressure; nil = none
}

// claimWarning returns true at most once a minute.
func (s *writeStats) claimWarning() bool {
	last := s.warnedAt.Load()
	isDue := last == nil || time.Since(*last) >= time.Minute
	return isDue && s.warnedAt.CompareAndSwap(last, new(time.Now()))
}

// addFailure counts a key that could not be written.
func (st *writeStats) addFailure(err error) {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.failed++
	if len(st.failures) < MaxListedFailures {
		st.failures = append(st.failures, err)
	}
}

// addVersions extends span by the versions of one write, which have consecutive timestamps.
func (st *writeStats) addVersions(newest time.Time, count int) {
	oldest := newest.Add(-time.Duration(max(count, 1) - 1))
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.span.Since.IsZero() || oldest.Before(st.span.Since) {
		st.span.Since = oldest
	}
	if newest.After(st.span.Until) {
		st.span.Until = newest
	}
}

func (st *writeStats) counts() WriteCounts {
	st.mu.Lock()
	defer st.mu.Unlock()
	return WriteCounts{
		Written:   st.written.Load(),
		Bytes:     st.bytes.Load(),
		Deleted:   st.deleted.Load(),
		Unchanged: st.unchanged.Load(),
		Skipped:   st.skipped.Load(),
		Spared:    st.spared.Load(),
		Expired:   st.expired.Load(),
		Failed:    st.failed,
	}
}

// failedKeysError returns an error if any key could not be written.
func (st *writeStats) failedKeysError() error {
	if failed := st.counts().Failed; failed > 0 {
		return fmt.Errorf("%s could not be written", humanize.Plural(failed, "key"))
	}
	return nil
}

// finishWrites ends a restore or copy whose writers have returned err. If it has stopped early, the
// result tells the user how to continue. Otherwise it is nil.
func (e Engine) finishWrites(ctx context.Context, operation string, st *writeStats, err error) error {
	if st.clockBehind.Load() {
		e.warnf("the clocks of this cluster are behind the revisions that were written. Correct them before you use locks: keys that were not written, such as released locks, get their revisions from the clock")
	}
	next := e.Terms.Repeat + " to continue: it writes only what is missing"
	switch {
	case ctx.Err() != nil:
		return withAdvice(ErrInterrupted, next)
	case err != nil && st.attemptedWrite.Load():
		return withAdvice(fmt.Errorf("%s: %w", operation, err), next)
	}
	return err
}
