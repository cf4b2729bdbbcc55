package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/internal/humanize"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// awaitInterval is the longest time between two looks of Await at the state.
const awaitInterval = 100 * time.Millisecond

// progressMethod asks a runner for the progress of the job with an ID.
var progressMethod = rpc.Method[string, api.JobProgress]{ID: rpc.JobProgress, Timeout: time.Second}

// Caller identifies the request that starts a job.
type Caller struct {
	User string
	// IdempotencyKey, unless it is "", makes a repeated request return the job of the first one for as
	// long as that is remembered.
	IdempotencyKey string
}

// Backups lists the backups in this node's location. The node must have a ring.
func (m *Manager) Backups(ctx context.Context) (api.Backups, error) {
	if err := m.requireLocation(); err != nil {
		return api.Backups{}, err
	}
	listing := api.Backups{
		Location:  m.config.Location,
		IntervalS: m.Interval().Seconds(),
		Time:      m.config.timeOfDay(),
		Keep:      m.config.Keep.String(),
		Backups:   []api.Backup{},
	}
	lineage, err := m.config.Lineage.Current()
	if err != nil {
		return api.Backups{}, err
	}
	overview, err := backup.ReadOverview(ctx, m.location)
	if err != nil {
		return api.Backups{}, m.locationError(err)
	}
	catalog, err := backup.ReadPartialCatalog(ctx, m.location, func(b *backup.Backup) bool {
		summary := overview.Describe(b)
		summary.OtherCluster = !b.BelongsTo(lineage)
		listing.Backups = append(listing.Backups, summary)
		return false
	})
	if errors.Is(err, context.DeadlineExceeded) && len(listing.Backups) > 0 {
		err = fmt.Errorf("the time was up after %s: use GET /v1/backups?timeout=60s (rondo backup list); --backup-keep (RONDO_BACKUP_KEEP) limits their number", humanize.Plural(len(listing.Backups), "backup"))
	}
	if err != nil {
		return api.Backups{}, m.locationError(err)
	}
	for _, entry := range catalog {
		if entry.Err != nil {
			listing.Unusable = append(listing.Unusable, entry.ID())
			listing.Warnings = append(listing.Warnings, fmt.Sprintf("the backup of %s cannot be used: %v", entry.ID(), entry.Err))
		}
	}
	return listing, nil
}

func (m *Manager) requireLocation() error {
	if m.location == nil {
		return request.Reject(api.CodeConflict, "%s has no backup location: start the nodes with --backup-to (RONDO_BACKUP_TO)", m.config.Name)
	}
	return nil
}

func (m *Manager) locationError(err error) error {
	return request.Reject(api.CodeBackupLocationUnavailable, "%s cannot read %s: %v", m.config.Name, m.config.Location, err)
}

// StartBackup starts a backup on this node.
func (m *Manager) StartBackup(ctx context.Context, caller Caller, options api.BackupRequest) (api.Job, error) {
	if err := m.requireLocation(); err != nil {
		return api.Job{}, err
	}
	job := m.newRecord(api.JobBackup, caller)
	job.BackupRequest = options
	return m.start(ctx, job)
}

// StartRestore starts a restore on this node. id is that of a backup, or api.LatestBackup.
func (m *Manager) StartRestore(ctx context.Context, caller Caller, id string, options api.RestoreRequest) (api.Job, error) {
	if err := m.requireLocation(); err != nil {
		return api.Job{}, err
	}
	job := m.newRecord(api.JobRestore, caller)
	// Whatever can be checked now is refused without a job.
	_, chosen, err := m.prepareRestore(ctx, bulk.Engine{Terms: bulk.APITerms, Now: m.config.Now}, id, bulk.RestoreOptions{RestoreRequest: options, Requested: job.Started})
	if err != nil {
		return api.Job{}, err
	}

	job.RestoreRequest = options
	job.RequestedID = id
	job.Backup = chosen.Name()
	job.Warnings = chosen.WarningsFor(options.Bucket)
	return m.start(ctx, job)
}

// StartUndo starts an undo on this node. It needs no location.
func (m *Manager) StartUndo(ctx context.Context, caller Caller, bucket string, options api.UndoRequest) (api.Job, error) {
	if err := m.checkCanRun(); err != nil {
		return api.Job{}, err
	}
	job := m.newRecord(api.JobUndo, caller)
	job.Bucket = bucket
	job.UndoRequest = options

	// Whatever can be checked now is refused without a job.
	engine := bulk.Engine{Client: m.config.Client(), Terms: bulk.APITerms, Now: m.config.Now}
	_, err := engine.NewUndo(ctx, job.undoOptions())
	if errors.As(err, new(*bulk.Error)) {
		refused := request.Reject(api.CodeInvalidArgument, "%s", describe(err))
		if errors.Is(err, bulk.ErrOutsideHistory) {
			refused.Reason = api.ReasonOutsideHistory
		}
		return api.Job{}, refused
	}
	if err != nil {
		return api.Job{}, request.Reject(api.CodeQuorumUnavailable, "cannot read the settings of bucket %s: %v", bucket, err)
	}
	return m.start(ctx, job)
}

// StartDeletion starts to delete the backup with an ID on this node. force allows that in the location of
// another cluster.
func (m *Manager) StartDeletion(ctx context.Context, caller Caller, id string, force bool) (api.Job, error) {
	if err := m.requireLocation(); err != nil {
		return api.Job{}, err
	}
	job := m.newRecord(api.JobDeletion, caller)
	job.RequestedID = id
	job.Backup = id
	job.ForceDeletion = force

	overview, err := backup.ReadOverview(ctx, m.location)
	if err != nil {
		return api.Job{}, m.locationError(err)
	}
	s, err := m.state()
	if err != nil {
		return api.Job{}, err
	}
	isRepeated := s.newest(job.hasSameKey) != nil
	if !overview.Has(id) && !overview.HasLost(id) && !isRepeated {
		return api.Job{}, request.Reject(api.CodeBackupNotFound, "there is no backup %.40q: use an ID from GET /v1/backups", id)
	}
	// The job checks this again, but the outcome of a job that has failed is unknown to the client.
	if until := overview.KeptUntil(id); until.After(m.now()) && !isRepeated {
		return api.Job{}, request.Reject(api.CodeConflict, "%v until %s; first release it with %s", backup.ErrKept, until.Format(time.RFC3339), bulk.APITerms.ReleaseBackup)
	}
	return m.start(ctx, job)
}

// KeepBackup protects a backup until a time; see bulk.Engine.KeepBackup. It is not a job, so it also
// works while one is running.
func (m *Manager) KeepBackup(ctx context.Context, id string, until time.Time, force bool) error {
	if err := m.requireLocation(); err != nil {
		return err
	}
	engine := bulk.Engine{Client: m.config.Client(), Terms: bulk.APITerms, Now: m.config.Now}
	err := engine.KeepBackup(ctx, m.location, id, until, force)
	switch {
	case err == nil:
		return nil
	case errors.As(err, new(*bulk.Error)):
		return refusal(err)
	}
	return &request.Error{
		Code:    api.CodeBackupLocationUnavailable,
		Outcome: api.Unknown,
		Detail:  fmt.Sprintf("%s cannot change %s: %v; if it is full, delete another backup first", m.config.Name, m.config.Location, err),
	}
}

// start records a requested job, unless an earlier copy of the request has done so.
func (m *Manager) start(ctx context.Context, job *record) (api.Job, error) {
	var earlier *record
	err := m.change(ctx, func(s *state) error {
		earlier = s.newest(job.hasSameKey)
		if earlier != nil {
			return errUnchanged
		}
		if err := m.checkCanRun(); err != nil {
			return err
		}
		if s.active() == nil {
			m.requested.Store(new(job.Job))
		}
		return s.add(job)
	})
	switch {
	case earlier != nil && job.hasSameRequest(earlier):
		return m.withProgress(ctx, earlier), nil
	case earlier != nil:
		return api.Job{}, request.Reject(api.CodeConflict, "this Idempotency-Key belongs to job %s, which was a different request: use a new key", earlier.ID)
	case err != nil:
		return api.Job{}, err
	}
	// Behind a load balancer, the client's next request goes to another node.
	m.config.Agreement.AwaitLayoutPropagation(ctx)
	return job.Job, nil
}

func (m *Manager) checkCanRun() error {
	if ready, reason := m.config.Node.Ready(); !ready {
		return request.Reject(api.CodeNotReady, "%s", reason)
	}
	return nil
}

// Cancel asks the runner of a job to stop. It fails if the job has already ended in another way.
func (m *Manager) Cancel(ctx context.Context, id string) (api.Job, error) {
	var job *record
	err := m.change(ctx, func(s *state) (err error) {
		job, err = s.find(id)
		if err != nil {
			return err
		}
		if job.State == api.JobCancelling || job.State == api.JobCancelled {
			return errUnchanged
		}
		if job.State.IsFinal() {
			return request.Reject(api.CodeConflict, "job %s has already ended: its state is %s", id, job.State)
		}
		job.State = api.JobCancelling
		return nil
	})
	if err != nil && !errors.Is(err, errUnchanged) {
		return api.Job{}, err
	}
	m.config.Agreement.AwaitLayoutPropagation(ctx)
	return job.Job, nil
}

// Jobs returns the recent jobs, newest first.
func (m *Manager) Jobs(ctx context.Context) ([]api.Job, error) {
	s, err := m.state()
	if err != nil {
		return nil, err
	}
	jobs := []api.Job{}
	for _, job := range s.Jobs {
		jobs = append(jobs, m.withProgress(ctx, job))
	}
	return jobs, nil
}

// Await returns a job once it has ended, the wait is over, or ctx has ended.
func (m *Manager) Await(ctx context.Context, id string, wait time.Duration) (api.Job, error) {
	waitCtx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	began := time.Now()
	for {
		s, err := m.state()
		if err != nil {
			return api.Job{}, err
		}
		job, err := s.find(id)
		if err != nil {
			return api.Job{}, err
		}
		if job.State.IsFinal() {
			// Otherwise another node could refuse the client's next job because of this one.
			m.config.Agreement.AwaitLayoutPropagation(ctx)
			return job.Job, nil
		}
		pause := min(time.Millisecond+time.Since(began)/32, awaitInterval) // a short job is not reported late
		if pacing.Sleep(waitCtx, pause) != nil {
			return m.withProgress(ctx, job), nil
		}
	}
}

// withProgress returns a job with its runner's current progress or, if the runner does not respond,
// with the progress at its last renewal.
func (m *Manager) withProgress(ctx context.Context, job *record) api.Job {
	current := job.Job
	if job.State.IsFinal() {
		return current
	}
	if progress, err := progressMethod.Call(ctx, m.config.RPC, job.Lease.Node, job.ID); err == nil {
		current.Progress = progress
	}
	return current
}

func (m *Manager) handleProgress(_ context.Context, _ ring.NodeID, id string) (api.JobProgress, error) {
	r := m.runner.Load()
	if r == nil || r.job.ID != id {
		return api.JobProgress{}, fmt.Errorf("job %.40q is not running on this node", id)
	}
	return r.progress(), nil
}

// Status summarizes the cluster's jobs for monitoring.
type Status struct {
	Running   api.JobKind // "" if no job is running
	IsFailing bool        // whether backups are failing or suspended
	HasLost   bool        // whether backups have vanished from the location
	Damaged   int         // number of damaged backups
	Message   string      // sentences about the last three; "" if all is well
}

// Status returns the status without contacting other nodes.
func (m *Manager) Status() Status {
	s, err := m.state()
	if err != nil {
		return Status{IsFailing: true, Message: fmt.Sprintf("Backups cannot run: %v.", err)}
	}
	var status Status
	if job := s.active(); job != nil {
		status.Running = job.Kind
	}
	if m.location == nil {
		return status // or the last failure would outlast the removal of --backup-to
	}

	failure := s.backupProblem()
	if s.Location.NotOwner != "" && (failure != "" || m.Interval() > 0) {
		failure = fmt.Sprintf("Backups are suspended, because %s; %s.", s.Location.NotOwner, bulk.APITerms.TakeoverAdvice())
	}
	sentences := s.Location.problems()
	if failure != "" {
		status.IsFailing = true
		sentences = slices.Insert(sentences, 0, failure)
	}
	status.HasLost = s.Location.lostBackup() != ""
	status.Damaged = s.Location.Damaged
	status.Message = strings.Join(sentences, " ")
	return status
}

// Interval returns the time between the backups that this node schedules, or 0 if it schedules none.
func (m *Manager) Interval() time.Duration { return max(m.config.Interval, 0) }
