package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/redact"
)

const (
	// shutdownGrace is how long a node that is stopping tries to record what became of its job.
	shutdownGrace = time.Second

	// Records are part of the layout, so their messages are limited. The runner logs all warnings.
	maxMessages     = 10
	maxMessageBytes = 600
	maxNames        = 100 // of users or keys
)

var errLeaseLost = errors.New("another node has taken over the job")

// runner is one attempt at a job.
type runner struct {
	manager *Manager
	job     record // as it was at the start

	mu       sync.Mutex
	measure  func() api.JobProgress // nil until the work has begun
	warnings []string
}

// result is what the work of a runner has achieved.
type result struct {
	backup       *backup.Backup // the backup that was completed, or nil
	pruned       backup.PruneResult
	failures     []error
	createdUsers []string
	wouldRestore []string
	sparedKeys   []string
	reversal     api.UndoRequest
	err          error
}

// run runs a job whose lease this node holds, and records the result.
func (m *Manager) run(ctx context.Context, job *record) error {
	r := &runner{manager: m, job: *job}
	// The lease may be old, because this process could have been paused since it was granted.
	renewed := time.Now()
	if issued := m.issued.Load(); issued.lease == job.Lease && time.Since(issued.at) < pollInterval {
		renewed = issued.at
	} else if err := r.renew(ctx); err != nil {
		return err
	}
	m.runner.Store(r)
	defer m.runner.Store(nil)
	m.config.Logger.Info("job started", "job", job.ID, "kind", job.Kind, "attempt", job.Attempt)

	workCtx, stop := context.WithCancel(ctx)
	var keeper sync.WaitGroup
	keeper.Go(func() { r.keepLease(workCtx, renewed, stop) })
	outcome := r.work(workCtx)
	wasStopped := outcome.err != nil && workCtx.Err() != nil
	stop()
	keeper.Wait()

	return r.finish(ctx, func(s *state, job *record) {
		job.CreatedUsers = abridgeTo(maxNames, outcome.createdUsers)
		job.WouldRestore = outcome.wouldRestore
		job.SparedKeys = outcome.sparedKeys
		job.Reversal = outcome.reversal
		switch {
		case !wasStopped:
			r.recordResult(s, job, outcome)
		case canRestart(job):
			job.Lease.Manager = ""
		default:
			m.interrupt(s, job)
		}
	})
}

// keepLease renews the lease until ctx ends. It calls stop if the job is cancelled or the lease is lost.
func (r *runner) keepLease(ctx context.Context, renewed time.Time, stop func()) {
	defer stop()
	expiry := time.AfterFunc(leaseTime-time.Since(renewed), stop)
	defer expiry.Stop()

	for r.isWanted() && pacing.Sleep(ctx, pollInterval) == nil {
		if time.Since(renewed) < renewInterval {
			continue
		}
		began := time.Now() // no other node can see the renewal before this
		err := r.renew(ctx)
		if err == nil {
			renewed = began
			expiry.Reset(leaseTime - time.Since(renewed))
		} else if ctx.Err() == nil {
			r.manager.config.Logger.Warn("cannot renew the lease of a job", "job", r.job.ID, "error", err)
		}
	}
}

// isWanted reports whether, as far as this node knows, the job should keep running here.
func (r *runner) isWanted() bool {
	s, err := r.manager.state()
	if err != nil {
		return false // finish reports it
	}
	job := s.active()
	return r.owns(job) && job.State == api.JobRunning
}

func (r *runner) owns(job *record) bool {
	return job != nil && job.ID == r.job.ID && job.Lease.Manager == r.manager.id
}

func (r *runner) renew(ctx context.Context) error {
	return r.update(ctx, func(_ *state, job *record) { job.Lease = r.manager.newLease() })
}

// update saves the progress and applies modify, unless the job is no longer this runner's.
func (r *runner) update(ctx context.Context, modify func(*state, *record)) error {
	return r.manager.change(ctx, func(s *state) error {
		job := s.active()
		if !r.owns(job) {
			return errLeaseLost
		}
		job.Progress = r.progress()
		job.Warnings = r.warningsSoFar()
		modify(s, job)
		return nil
	})
}

// finish retries the last update of a job until it is agreed, the lease is lost, or the node stops.
// Giving up earlier would leave the job with this node, which would then run it again.
func (r *runner) finish(ctx context.Context, modify func(*state, *record)) error {
	graceCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	stopWaiting := context.AfterFunc(ctx, func() { time.AfterFunc(shutdownGrace, cancel) })
	defer stopWaiting()

	log := r.manager.config.Logger.With("job", r.job.ID)
	for attempt := 1; ; attempt++ {
		var updated api.Job
		err := r.update(graceCtx, func(s *state, job *record) {
			modify(s, job)
			updated = job.Job
		})
		switch {
		case err == nil && updated.State.IsFinal():
			r.manager.reportEnd(updated)
			return nil
		case err == nil, errors.Is(err, errLeaseLost):
			log.Info("job is no longer running on this node")
			return nil
		case attempt == 1:
			log.Warn("cannot record the result of a job; retrying", "error", err)
		}
		if err := pacing.Sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
}

func (r *runner) recordResult(s *state, job *record, outcome result) {
	if outcome.backup != nil {
		job.Backup = outcome.backup.Name()
		s.Location.recordBackup(r.manager.config.Location, outcome.backup, job.BackupRequest.Force)
	}
	job.Progress.Pruned = outcome.pruned.Backups
	job.Progress.FreedBytes = outcome.pruned.Bytes
	var failures []string
	for _, failure := range outcome.failures {
		failures = append(failures, failure.Error())
	}
	job.Failures = abridge(failures)
	final := api.JobSucceeded
	if outcome.err != nil {
		final = api.JobFailed
		job.Error = describe(outcome.err)
	}
	s.end(job, final, r.manager.now())
}

// trackProgress sets the source of the job's progress.
func (r *runner) trackProgress(measure func() api.JobProgress) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.measure = measure
}

func (r *runner) progress() api.JobProgress {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.measure == nil {
		return api.JobProgress{}
	}
	return r.measure()
}

func (r *runner) warn(message string) {
	message = redact.Message(message)
	r.manager.config.Logger.Warn("job has a warning", "job", r.job.ID, "warning", message)
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.Contains(r.warnings, message) {
		r.warnings = append(r.warnings, message)
	}
}

func (r *runner) warningsSoFar() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return abridge(r.warnings)
}

// describe returns the text of an error, followed by its advice if it has any.
func describe(err error) string {
	text := humanize.Abbreviate(redact.Message(err.Error()), maxMessageBytes) // users who may only observe see it
	if advice := bulk.AdviceOf(err); advice != "" {
		text += "; " + humanize.Abbreviate(advice, maxMessageBytes)
	}
	return text
}

// nameList collects the names of keys for a record.
type nameList struct {
	first   []string
	omitted int
}

func (l *nameList) add(name string) {
	if len(l.first) == maxNames {
		l.omitted++
		return
	}
	l.first = append(l.first, humanize.Abbreviate(name, maxMessageBytes))
}

// abridged is like abridgeTo for all names that were added.
func (l *nameList) abridged() []string {
	if l.omitted == 0 {
		return l.first
	}
	return append(l.first, fmt.Sprintf("and %d more", l.omitted))
}

// abridge returns a copy of messages that is small enough for a record.
func abridge(messages []string) []string { return abridgeTo(maxMessages, messages) }

func abridgeTo(limit int, messages []string) (short []string) {
	for i, message := range messages {
		if i == limit {
			return append(short, fmt.Sprintf("and %d more", len(messages)-i))
		}
		short = append(short, humanize.Abbreviate(message, maxMessageBytes))
	}
	return short
}
