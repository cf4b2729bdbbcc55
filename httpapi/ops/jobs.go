package ops

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/jobs"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/httpapi/problem"
)

// Limits in bytes for what a client can add to the record of a job.
const (
	maxIdempotencyKey = 128
	maxRestorePrefix  = 1024
	maxRestoreKeys    = 16 << 10 // as JSON
)

// Jobs runs backups, restores and undos; see jobs.Manager.
type Jobs interface {
	Backups(ctx context.Context) (api.Backups, error)
	StartBackup(ctx context.Context, caller jobs.Caller, options api.BackupRequest) (api.Job, error)
	StartRestore(ctx context.Context, caller jobs.Caller, id string, options api.RestoreRequest) (api.Job, error)
	StartUndo(ctx context.Context, caller jobs.Caller, bucket string, options api.UndoRequest) (api.Job, error)
	StartDeletion(ctx context.Context, caller jobs.Caller, id string, force bool) (api.Job, error)
	KeepBackup(ctx context.Context, id string, until time.Time, force bool) error
	Jobs(ctx context.Context) ([]api.Job, error)
	Await(ctx context.Context, id string, wait time.Duration) (api.Job, error)
	Cancel(ctx context.Context, id string) (api.Job, error)
	Status() jobs.Status
	Interval() time.Duration
}

// ListBackups responds with the backups in the node's backup location.
func (s *Service) ListBackups(c *call.Call) error {
	if err := s.requireRing(); err != nil {
		return err
	}
	ctx, cancel := c.Context()
	defer cancel()

	// A listing reads all manifests, without reserving memory, and competes with jobs for the location.
	account := c.QuotaAccount()
	if err := account.BeginClusterQuery(ctx); err != nil {
		return err
	}
	defer account.EndClusterQuery()

	backups, err := s.config.Node.Jobs().Backups(ctx)
	if err != nil {
		return err
	}
	return c.Response.SendJSON(http.StatusOK, backups)
}

// JobQuery holds the parameters of the requests that return one job.
type JobQuery struct {
	wait time.Duration // for the end of the job; 0 if the parameter is absent
}

// ParseJobQuery parses the parameters of Service.GetJob.
func ParseJobQuery(c *call.Call) JobQuery {
	text, present := c.Query.Lookup("wait")
	if !present {
		return JobQuery{}
	}
	wait, err := api.ParseDuration(text)
	if err != nil || wait <= 0 {
		c.Query.RecordError(problem.Invalid("wait=%s: use a duration, such as 30s or 1h", problem.QuoteInput(text)))
	}
	return JobQuery{wait: wait}
}

// ParseStartJobQuery parses the parameters of the requests that start a job.
func ParseStartJobQuery(c *call.Call) JobQuery {
	c.ParseTimeout()
	c.AcceptsIdempotencyKey = true
	return ParseJobQuery(c)
}

// StartBackup starts a backup job.
func (s *Service) StartBackup(c *call.Call, query JobQuery) error {
	const usage = `send no body, or options such as {"keep_until":"2037-12-31"}; the location comes from --backup-to (RONDO_BACKUP_TO)`
	var options api.BackupRequest
	if err := readOptionalJSON(c, &options, usage); err != nil {
		return err
	}
	if options.KeepUntil != "" {
		until, err := api.ParseKeepUntil(options.KeepUntil, c.Now())
		if err != nil {
			return problem.Invalid("keep_until: %v", err)
		}
		options.KeepUntil = until.Format(time.RFC3339)
	}
	return s.startJob(c, query, func(ctx context.Context, caller jobs.Caller) (api.Job, error) {
		return s.config.Node.Jobs().StartBackup(ctx, caller, options)
	})
}

// StartRestore starts a restore job.
func (s *Service) StartRestore(c *call.Call, query JobQuery) error {
	const usage = `send no body to restore all buckets, or options such as {"bucket":"carts","overwrite":true}`
	var options api.RestoreRequest
	if err := readOptionalJSON(c, &options, usage); err != nil {
		return err
	}
	if len(c.Body) == 0 && c.Request.Header.Get("Content-Type") != "" { // as from curl -d "$UNSET"
		return problem.Invalid("the body is empty, perhaps because a variable is not set: to restore all buckets, send {}")
	}
	for name, value := range api.ObjectFields(c.Body) {
		if name == "users" && string(bytes.TrimSpace(value)) == "false" { // unlike an omitted field
			options.SkipUsers = true
		}
	}
	if options.As != "" {
		if err := call.CheckBucketName(options.As); err != nil {
			return err
		}
	}
	if err := checkSelectionSize(options.Prefix, options.Keys); err != nil {
		return err
	}
	c.LogDetails.DryRun = options.DryRun
	return s.startJob(c, query, func(ctx context.Context, caller jobs.Caller) (api.Job, error) {
		return s.config.Node.Jobs().StartRestore(ctx, caller, IDFromPath(c.Request), options)
	})
}

// StartUndo starts an undo job.
func (s *Service) StartUndo(c *call.Call, query JobQuery) error {
	const usage = `send the times of the changes to undo, such as {"since":"20m","until":"10m"}`
	c.Bucket = decodedPathValue(c.Request, "bucket")
	if err := call.CheckBucketName(c.Bucket); err != nil {
		return err
	}
	var options api.UndoRequest
	if err := readOptionalJSON(c, &options, usage); err != nil {
		return err
	}
	if err := checkSelectionSize(options.Prefix, options.Keys); err != nil {
		return err
	}
	c.LogDetails.DryRun = options.DryRun
	return s.startJob(c, query, func(ctx context.Context, caller jobs.Caller) (api.Job, error) {
		return s.config.Node.Jobs().StartUndo(ctx, caller, c.Bucket, options)
	})
}

func checkSelectionSize(prefix string, keys []api.Key) error {
	if len(prefix) > maxRestorePrefix {
		return problem.Invalid("prefix: use at most %d bytes", maxRestorePrefix)
	}
	if encoded, err := json.Marshal(keys); err != nil || len(encoded) > maxRestoreKeys {
		return problem.Invalid("keys: send at most %d bytes of JSON in each job", maxRestoreKeys)
	}
	return nil
}

// DeleteBackupQuery holds the parameters of Service.DeleteBackup.
type DeleteBackupQuery struct {
	job   JobQuery
	force bool // also in the location of another cluster
}

// ParseDeleteBackupQuery parses the parameters of Service.DeleteBackup.
func ParseDeleteBackupQuery(c *call.Call) DeleteBackupQuery {
	return DeleteBackupQuery{job: ParseStartJobQuery(c), force: c.Query.Bool("force")}
}

// DeleteBackup starts a job that deletes a backup.
func (s *Service) DeleteBackup(c *call.Call, query DeleteBackupQuery) error {
	c.LogDetails.Forced = query.force
	if err := c.RequireNoBody(); err != nil {
		return err
	}
	return s.startJob(c, query.job, func(ctx context.Context, caller jobs.Caller) (api.Job, error) {
		return s.config.Node.Jobs().StartDeletion(ctx, caller, IDFromPath(c.Request), query.force)
	})
}

// KeepBackupInput is the input of Service.KeepBackup.
type KeepBackupInput struct {
	id    string
	until time.Time // zero ends the protection
	force bool      // also in the location of another cluster
}

func (in *KeepBackupInput) parseQuery(query *call.Query) { in.force = query.Bool("force") }

func (in *KeepBackupInput) readRequest(c *call.Call) error {
	const usage = `send {"keep_until":"2027-12-31"}, or {"keep_until":null} to release the backup`
	c.LogDetails.Forced = in.force
	in.id = IDFromPath(c.Request)
	if err := c.ReadBody(call.MaxDocument); err != nil {
		return err
	}
	patch, err := call.DecodeMergePatch[api.BackupChange](c.Body, usage)
	if err != nil {
		return err
	}
	var change api.BackupChange
	if len(patch) == 0 || json.Unmarshal(c.Body, &change) != nil {
		return problem.Invalid(usage)
	}
	if change.KeepUntil == nil {
		return nil
	}
	in.until, err = api.ParseKeepUntil(*change.KeepUntil, c.Now())
	if err != nil {
		return problem.Invalid("keep_until: %v", err)
	}
	return nil
}

// KeepBackup sets the date until which a backup can be neither pruned nor deleted.
func (s *Service) KeepBackup(ctx context.Context, in KeepBackupInput) (api.KeptBackup, error) {
	err := s.config.Node.Jobs().KeepBackup(ctx, in.id, in.until, in.force)
	return api.KeptBackup{ID: in.id, KeepUntil: in.until}, err
}

// readOptionalJSON is like Call.ReadJSON, but leaves target as it is if the body is empty.
func readOptionalJSON(c *call.Call, target any, usage string) error {
	if err := c.ReadBody(call.MaxDocument); err != nil {
		return err
	}
	if len(c.Body) == 0 {
		return nil
	}
	return call.DecodeJSON(c.Body, target, usage)
}

// startJob calls start. It responds with 202 for a running job that the client does not wait for, and
// otherwise like sendOutcome.
func (s *Service) startJob(c *call.Call, query JobQuery, start func(context.Context, jobs.Caller) (api.Job, error)) error {
	if err := s.requireRing(); err != nil {
		return err
	}
	caller := jobs.Caller{User: c.User.Name}
	for i, key := range c.Request.Header.Values("Idempotency-Key") {
		isValid := key != "" && len(key) <= maxIdempotencyKey && call.IsPrintable(key)
		if i > 0 || !isValid {
			return problem.Invalid("Idempotency-Key: send one, with 1 to %d printable ASCII characters", maxIdempotencyKey)
		}
		caller.IdempotencyKey = key
	}

	ctx, cancel := c.Context()
	defer cancel()
	job, err := start(ctx, caller)
	if err != nil {
		return err
	}
	if query.wait > 0 {
		job, err = s.awaitJob(c, job.ID, query.wait)
		if err != nil {
			return err
		}
	} else if !job.State.IsFinal() {
		return c.Response.SendJSON(http.StatusAccepted, job)
	}
	return sendOutcome(c, job)
}

// GetJob responds with a job: like sendOutcome after a wait, and otherwise with 200.
func (s *Service) GetJob(c *call.Call, query JobQuery) error {
	if err := s.requireRing(); err != nil {
		return err
	}
	job, err := s.awaitJob(c, IDFromPath(c.Request), query.wait)
	if err != nil {
		return err
	}
	if query.wait > 0 {
		return sendOutcome(c, job)
	}
	return c.Response.SendJSON(http.StatusOK, job)
}

func (s *Service) awaitJob(c *call.Call, id string, wait time.Duration) (api.Job, error) {
	ctx, cancel := c.StreamContext()
	defer cancel()
	job, err := s.config.Node.Jobs().Await(ctx, id, wait)
	if !c.IsAdmin() {
		hideAdminFields(&job)
	}
	return job, err
}

// sendOutcome responds with 200 if a job has succeeded, and otherwise with an error, so that a script
// cannot take an unfinished backup for a complete one. That is not a 5xx, because proxies would repeat
// the request.
func sendOutcome(c *call.Call, job api.Job) error {
	switch {
	case job.State == api.JobSucceeded:
		return c.Response.SendJSON(http.StatusOK, job)
	case !job.State.IsFinal():
		return &api.Problem{Code: api.CodeJobRunning, Detail: fmt.Sprintf("the %s is still running: keep waiting with GET /v1/jobs/%s?wait=1m", job.Kind, job.ID), Job: &job}
	}
	return &api.Problem{Code: api.CodeJobFailed, Detail: fmt.Sprintf("the %s did not succeed: %s", job.Kind, job.Error), Job: &job}
}

// ListJobs responds with the recent jobs.
func (s *Service) ListJobs(c *call.Call) error {
	if err := s.requireRing(); err != nil {
		return err
	}
	ctx, cancel := c.Context()
	defer cancel()
	recent, err := s.config.Node.Jobs().Jobs(ctx)
	if err != nil {
		return err
	}
	if !c.IsAdmin() {
		for i := range recent {
			hideAdminFields(&recent[i])
		}
	}
	return c.Response.SendJSON(http.StatusOK, api.Jobs{Jobs: recent})
}

// hideAdminFields removes what a user who may only observe the cluster must not see.
func hideAdminFields(job *api.Job) {
	job.Failures = nil
	job.CreatedUsers = nil
	job.WouldRestore = nil
	job.SparedKeys = nil
	hideSelection(&job.RestoreRequest.Prefix, &job.RestoreRequest.Keys)
	hideSelection(&job.UndoRequest.Prefix, &job.UndoRequest.Keys)
	hideSelection(&job.Reversal.Prefix, &job.Reversal.Keys)
}

func hideSelection(prefix *string, keys *[]api.Key) {
	if *keys != nil {
		*keys = []api.Key{"(hidden)"}
	}
	if *prefix != "" {
		*prefix = "(hidden)"
	}
}

// IDInput is the input of the endpoints that take only the ID in their path.
type IDInput struct {
	id string
}

func (in *IDInput) readRequest(c *call.Call) error {
	in.id = IDFromPath(c.Request)
	return c.RequireNoBody()
}

// IDFromPath returns the ID of the job, backup or log in a request's path, or "" if it has none.
func IDFromPath(r *http.Request) string { return decodedPathValue(r, "id") }

// CancelJob asks a job to stop.
func (s *Service) CancelJob(ctx context.Context, in IDInput) (api.Job, error) {
	return s.config.Node.Jobs().Cancel(ctx, in.id)
}
