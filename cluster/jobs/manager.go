package jobs

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/cluster/lineage"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

const (
	// pollInterval is how often a node looks at its copy of the state.
	pollInterval = time.Second

	// A runner renews its lease every renewInterval, and stops working if it has failed to for
	// leaseTime. Other nodes wait for takeoverDelay, so that it has stopped by then. Like any write that
	// has started, one of a restore can still complete later.
	renewInterval = 10 * time.Second
	leaseTime     = 20 * time.Second
	takeoverDelay = 30 * time.Second

	// maxAttempts keeps a backup that crashes its runner from doing so forever.
	maxAttempts = 5
)

// Settings holds a node's --backup-* settings.
type Settings struct {
	Location     string           // for messages
	Store        store.Store      // nil if the node has no location; it then runs only undos
	Interval     time.Duration    // of scheduled backups; not positive if there are none
	Offset       time.Duration    // of the schedule from midnight UTC; see ParseOffset
	Consistent   bool             // for scheduled backups, as in api.BackupRequest
	Keep         backup.Retention // nil keeps all backups
	Users        bool             // see bulk.BackupOptions
	Recipients   backup.Recipients
	IdentityFile string // read by each restore of an encrypted backup; "" if there is none

	MinScrubBytes int64 // see backup.LocationOptions; it has no flag
}

// Node is the local node.
type Node interface {
	// Layout returns the ring, or nil while none is known.
	Layout() *ring.Layout
	// Ready reports whether the node serves requests, and is not shutting down.
	Ready() (ready bool, reason string)
}

// Agreement changes the layout by consensus; see topology.Manager.
type Agreement interface {
	ChangePart(ctx context.Context, part ring.Part, change func(current []byte) (next []byte, err error)) error
	AwaitLayoutPropagation(ctx context.Context) (unresponsive []string)
}

// Config configures a Manager. All fields other than Settings are required.
type Config struct {
	Settings
	Self      ring.NodeID
	Name      string // of this node
	Node      Node
	Agreement Agreement
	Lineage   *lineage.Service
	RPC       *rpc.Mux
	Nodes     func() []rpc.Node // all nodes of the cluster
	Logger    *slog.Logger
	Now       func() time.Time // the cluster time

	// Client returns a client of this node with admin rights.
	Client func() *client.Client
	// Pace makes a job yield to client requests; see bulk.Engine.
	Pace func(ctx context.Context, took time.Duration) error
	// OnEnded is called on the node that has recorded the end of a job.
	OnEnded func(job api.Job)
}

// Manager starts, runs and reports jobs on one node. It is safe for concurrent use. It refuses
// requests with a *request.Error, and passes on the errors of the Agreement.
type Manager struct {
	config   Config
	id       string      // see lease.Manager
	location store.Store // config.Store with time limits, or nil
	wake     pacing.Signal
	runner   atomic.Pointer[runner] // nil unless this node is running a job

	// requested is the last job that this node was asked for. An older node that rewrites the state drops the
	// options that it does not know, which would turn a narrow restore into a wide one.
	requested atomic.Pointer[api.Job]

	issued atomic.Pointer[issuedLease] // the last result of newLease

	accessProblem atomic.Pointer[string] // see AccessProblem; nil before the first check

	// Only Run uses these.
	schedule  schedule
	lastLease lease     // of the active job
	leaseSeen time.Time // when lastLease appeared
}

// issuedLease is a lease, and a time before any other node can have seen it.
type issuedLease struct {
	lease
	at time.Time
}

// New returns a manager, and registers its handlers.
func New(config Config) *Manager {
	m := &Manager{
		config:   config,
		id:       rand.Text(),
		wake:     pacing.NewSignal(),
		schedule: schedule{interval: config.Interval, offset: config.Offset},
	}
	if config.Store != nil {
		m.location = newGuardedStore(config.Store)
	}
	progressMethod.Handle(config.RPC, m.handleProgress)
	probeMethod.Handle(config.RPC, m.handleProbe)
	return m
}

// Run runs this node's jobs, takes over abandoned ones, starts scheduled backups and inspects the location,
// until ctx ends.
func (m *Manager) Run(ctx context.Context) {
	var inspector sync.WaitGroup
	defer inspector.Wait()
	if m.location != nil {
		inspector.Go(func() { m.inspectRegularly(ctx) })
		inspector.Go(func() { m.checkAccessRegularly(ctx) })
	}

	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	wasFailing := false
	for ctx.Err() == nil {
		err := m.step(ctx)
		isFailing := err != nil && !errors.Is(err, errUnchanged) && ctx.Err() == nil
		if isFailing && !wasFailing {
			m.config.Logger.Warn("cannot start or take over a job; retrying", "error", err)
		}
		wasFailing = isFailing

		select {
		case <-ctx.Done():
		case <-ticker.C:
		case <-m.wake:
		}
	}
}

// step does what the current state asks of this node. If that is to run a job, it blocks until the end.
func (m *Manager) step(ctx context.Context) error {
	layout := m.config.Node.Layout()
	if ready, _ := m.config.Node.Ready(); !ready || layout == nil {
		return nil
	}
	s, err := m.state()
	if err != nil {
		return err
	}
	m.schedule.founded = layout.Founding().Time
	if m.schedule.isDue(s, m.now()) {
		return m.startScheduled(ctx)
	}

	job := s.active()
	if job == nil {
		return nil
	}
	if job.Lease.Manager == m.id {
		return m.run(ctx, job)
	}
	if job.Lease != m.lastLease {
		m.lastLease = job.Lease
		m.leaseSeen = time.Now()
	}
	if m.isAbandoned(job) {
		return m.takeOver(ctx, job)
	}
	return nil
}

func (m *Manager) startScheduled(ctx context.Context) error {
	job := m.newRecord(api.JobBackup, Caller{})
	job.Scheduled = true
	job.BackupRequest.Consistent = m.config.Consistent
	return m.change(ctx, func(s *state) error {
		if !m.schedule.isDue(s, job.Started) {
			return errUnchanged // another node was first
		}
		return s.add(job)
	})
}

// isAbandoned reports whether this node should take over the job of another manager.
func (m *Manager) isAbandoned(job *record) bool {
	if m.location == nil && job.Kind != api.JobUndo {
		// This node can only end the job, so the nodes that can continue it go first.
		return time.Since(m.leaseSeen) >= 2*takeoverDelay
	}
	hasRestarted := job.Lease.Node == m.config.Self
	return hasRestarted || job.Lease.Manager == "" || time.Since(m.leaseSeen) >= takeoverDelay
}

// takeOver makes this node the runner of an abandoned backup. It ends any other abandoned job: by now,
// repeating a restore might revert what clients have written since, so an operator must decide.
func (m *Manager) takeOver(ctx context.Context, abandoned *record) error {
	var job *record
	err := m.change(ctx, func(s *state) error {
		job = s.active()
		if job == nil || job.Lease != abandoned.Lease {
			return errUnchanged
		}
		if !canRestart(job) || m.location == nil {
			m.interrupt(s, job)
			return nil
		}
		job.Attempt++
		job.Node = m.config.Name
		job.Lease = m.newLease()
		job.Progress = api.JobProgress{}
		return nil
	})
	if err == nil && job.State.IsFinal() {
		m.reportEnd(job.Job)
	}
	return err
}

func canRestart(job *record) bool {
	return job.Kind == api.JobBackup && job.State == api.JobRunning && job.Attempt < maxAttempts
}

// interrupt ends a job that has stopped before it had a result.
func (m *Manager) interrupt(s *state, job *record) {
	final := api.JobInterrupted
	job.Error = job.Node + " stopped, or lost contact with the cluster"
	if job.State == api.JobCancelling {
		final = api.JobCancelled
		job.Error = "an operator cancelled it"
	}
	if job.Kind == api.JobRestore && !job.RestoreRequest.DryRun {
		job.Error += fmt.Sprintf("; the restore is incomplete: repeat POST /v1/backups/%s/restore with the same body", job.Backup)
	}
	if job.Kind == api.JobUndo && !job.UndoRequest.DryRun {
		options := job.undoOptions()
		job.Error += "; the undo is incomplete: " + options.AdviceToContinue(bulk.APITerms)
	}
	s.end(job, final, m.now())
}

func (m *Manager) reportEnd(job api.Job) {
	log := m.config.Logger.With("job", job.ID, "kind", job.Kind, "backup", job.Backup, "keys", job.Progress.Keys)
	if job.State == api.JobSucceeded {
		log.Info("job succeeded")
	} else {
		log.Warn("job did not succeed", "state", job.State, "error", job.Error)
	}
	m.config.OnEnded(job)
}

// newRecord returns a job that this node is to run.
func (m *Manager) newRecord(kind api.JobKind, caller Caller) *record {
	return &record{
		Job: api.Job{
			ID:      strings.ToLower(rand.Text()[:12]),
			Kind:    kind,
			State:   api.JobRunning,
			Node:    m.config.Name,
			Attempt: 1,
			User:    caller.User,
			Started: m.now(),
		},
		IdempotencyKey: caller.IdempotencyKey,
		Lease:          m.newLease(),
	}
}

func (m *Manager) newLease() lease {
	issued := issuedLease{lease{Node: m.config.Self, Manager: m.id, Renewal: rand.Text()}, time.Now()}
	m.issued.Store(&issued)
	return issued.lease
}

func (m *Manager) now() time.Time { return m.config.Now().UTC().Truncate(time.Millisecond) }

// state returns a copy of the state in this node's layout.
func (m *Manager) state() (*state, error) {
	layout := m.config.Node.Layout()
	if layout == nil {
		return &state{}, nil
	}
	return decodeState(layout.Part(ring.Jobs))
}

// errUnchanged aborts a change that the current state has made unnecessary.
var errUnchanged = errors.New("the jobs need no change")

// change has the members agree on a modified state. modify may be called several times, each with a
// newer state, and aborts the change by returning an error.
func (m *Manager) change(ctx context.Context, modify func(*state) error) error {
	err := m.config.Agreement.ChangePart(ctx, ring.Jobs, func(current []byte) ([]byte, error) {
		s, err := decodeState(current)
		if err != nil {
			return nil, err
		}
		if err := modify(s); err != nil {
			return nil, err
		}
		return json.Marshal(s)
	})
	if err == nil {
		m.wake.Notify()
	}
	return err
}
