// Package history records a node's recent metrics and cluster events, so that an operator can
// investigate an incident without an external monitoring system.
//
// A [Recorder] samples its node once a second. In memory, it keeps ten minutes at a resolution of
// one second, and one day at a resolution of one minute (series.go). It derives events from changes
// in the cluster state between two samples (detector.go), and persists the last 1,000 of them
// (event_log.go). A query goes to all members, and their responses are merged (cluster.go).
// Incidents are derived from the merged events (incidents.go).
//
// Invariants:
//
//   - Memory and disk use are bounded: 1.3 MB of samples, and 1,000 events.
//   - No client request waits for the recorder, and a node keeps running if its event log cannot be
//     read or written.
//   - Unknown data is omitted, never reported as 0. Partial sums are marked (coverage.go).
package history

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
)

// Config connects a Recorder to its node.
type Config struct {
	// Name returns the name of this node.
	Name func() string

	// Read fills in the current metrics and cluster state. It is called once a second, and returns
	// false while the node's store is closed.
	Read func(*Reading, *ClusterState) bool

	// CatchingUp reports whether the node is catching up after an absence. It is called for each query
	// instead of being sampled, so that the health summary is never out of date. It may be nil.
	CatchingUp func() bool

	// PeerLags returns, by node ID, how far other nodes have recently lagged behind the writes of this
	// one. It is called for each query, and may be nil.
	PeerLags func() map[string]time.Duration

	Logger *slog.Logger

	// CheckDir is called before events are written. If it fails, they stay in memory. It may be nil.
	CheckDir func() error
}

// Recorder samples a node and answers queries about its history. It is safe for concurrent use.
type Recorder struct {
	Config
	attached         atomic.Pointer[attachment]
	events           eventLog
	flushErrorLogged atomic.Bool // so that a failing disk is logged once, not every second

	mu      sync.Mutex // guards seconds and minutes
	seconds series
	minutes series

	// Only the goroutine of Run uses these.
	detector eventDetector
	last     Reading
	lastAt   time.Time // zero if there is no previous sample
}

// Retention of the two series, in points.
const (
	keptSeconds = 10 * 60
	keptMinutes = 24 * 60
)

// New returns an empty Recorder. Call Run to start sampling.
func New(config Config) *Recorder {
	return &Recorder{
		Config:  config,
		seconds: newSeries(1, keptSeconds),
		minutes: newSeries(60, keptMinutes),
	}
}

// Open loads the events of earlier runs from dir, and persists new ones there.
func (r *Recorder) Open(dir string) {
	r.events.checkDir = r.CheckDir
	if err := r.events.open(dir); err != nil {
		r.Logger.Warn("the events of earlier runs are lost", "error", err)
	}
}

// RecordStart adds the event that the node has started. unclean means that the previous run did not
// shut down gracefully.
func (r *Recorder) RecordStart(unclean bool) {
	e := api.Event{At: time.Now(), Kind: nodeStarted, Node: r.Name()}
	if unclean && !r.events.isEmpty() { // a first start is not a crash
		e.Detail = "the previous shutdown was unclean"
	}
	r.events.add(e)
}

// RecordAction adds the event that a user performed an action, such as "dropped bucket",
// on a target, such as "carts". at is when the request arrived, so that the event precedes
// its effects.
func (r *Recorder) RecordAction(at time.Time, user, action, to string) {
	r.events.addOrCoalesce(api.Event{
		At:     at,
		Kind:   operatorAction,
		User:   user,
		Action: action,
		Detail: to,
	})
}

// RecordRecoveredWrites adds the event that this node has moved writes from a bucket to the one with
// api.RecoveredSuffix.
func (r *Recorder) RecordRecoveredWrites(bucket string) {
	r.events.add(api.Event{At: time.Now(), Kind: writesRecovered, Node: r.Name(), Detail: bucket})
}

// RecordJob adds the event that a backup or restore has ended.
func (r *Recorder) RecordJob(job api.Job) {
	if job.RestoreRequest.DryRun {
		return
	}
	e := api.Event{At: time.Now(), Kind: jobSucceeded, Node: job.Node, Detail: string(job.Kind) + " job " + job.ID}
	if job.State != api.JobSucceeded {
		e.Kind = jobFailed
		e.Detail += ": " + job.Error
	}
	r.events.add(e)
}

// Run samples the node once a second until ctx ends.
func (r *Recorder) Run(ctx context.Context) {
	wake := make(chan struct{}, 1)
	written := make(chan struct{})
	go func() { // a stalled disk must block neither sampling nor shutdown
		defer close(written)
		for range wake {
			r.flush()
		}
		r.flush()
	}()
	defer func() {
		close(wake)
		select {
		case <-written:
		case <-time.After(time.Second):
		}
	}()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}
		now := time.Now()
		r.sample(now)
		select {
		case wake <- struct{}{}:
		default:
		}
		// Sample at the start of each second, so that the samples of all nodes line up.
		timer.Reset(now.Truncate(time.Second).Add(time.Second).Sub(now))
	}
}

// maxCatchUpSeconds is the longest gap between two samples over which their difference is spread.
// After a longer gap, the process is assumed to have been paused.
const maxCatchUpSeconds = 10

// sample records the current metrics, and any events since the previous sample.
func (r *Recorder) sample(now time.Time) {
	var reading Reading
	var state ClusterState
	if !r.Read(&reading, &state) {
		r.lastAt = time.Time{}
		return
	}

	delta := reading.deltaSince(&r.last)
	if r.lastAt.IsZero() {
		// Counts from before the first sample cannot be attributed to any second.
		delta = reading.deltaSince(&reading)
	}
	r.addToSeries(now, &delta, state.liveNodes())
	r.last = reading
	r.lastAt = now

	r.detector.self = r.Name()
	for _, event := range r.detector.detectEvents(now, state, delta[Failed]) {
		r.events.add(event)
	}
}

// addToSeries spreads delta over the seconds since the previous sample.
func (r *Recorder) addToSeries(now time.Time, delta *Reading, liveNodes uint64) {
	elapsed := max(now.Unix()-r.lastAt.Unix(), 1)
	if elapsed > maxCatchUpSeconds || r.lastAt.IsZero() {
		elapsed = 1
	}
	second := uint64(now.Unix())

	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Unix() < r.lastAt.Unix() {
		r.seconds.dropAfter(second)
		r.minutes.dropAfter(second)
	}
	for i := range uint64(elapsed) {
		share := delta.equalShare(i, uint64(elapsed))
		share[sampledSeconds] = 1
		share[liveNodeSeconds] = liveNodes
		r.seconds.add(second-i, &share)
		r.minutes.add(second-i, &share)
	}
}

// flush writes new events to disk. It is called about once a second.
func (r *Recorder) flush() {
	err := r.events.flush()
	alreadyLogged := r.flushErrorLogged.Swap(err != nil)
	if err != nil && !alreadyLogged {
		r.Logger.Warn("events are kept in memory only", "error", err)
	}
}
