package admin

import (
	"context"
	"net/http"
	"net/url"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// Backups lists the backups in the cluster's backup location.
func Backups(ctx context.Context, c *client.Client) (*api.Backups, error) {
	return do[api.Backups](ctx, c, client.Request{Path: "/v1/backups", Timed: true}, nil)
}

// StartBackup starts a backup to the cluster's backup location, and does not wait for its end.
func StartBackup(ctx context.Context, c *client.Client, options api.BackupRequest) (*api.Job, error) {
	request := client.Request{Method: http.MethodPost, Path: "/v1/backups", Timed: true}
	return do[api.Job](ctx, c, request, options)
}

// StartRestore starts to restore the backup with an ID, or api.LatestBackup, and does not wait for the
// end.
func StartRestore(ctx context.Context, c *client.Client, id string, options api.RestoreRequest) (*api.Job, error) {
	request := client.Request{Method: http.MethodPost, Path: "/v1/backups/" + url.PathEscape(id) + "/restore", Timed: true}
	return do[api.Job](ctx, c, request, options)
}

// StartUndo starts to undo changes in a bucket that keeps history, and does not wait for the end.
func StartUndo(ctx context.Context, c *client.Client, bucket string, options api.UndoRequest) (*api.Job, error) {
	request := client.Request{Method: http.MethodPost, Path: "/v1/undo/" + url.PathEscape(bucket), Timed: true}
	return do[api.Job](ctx, c, request, options)
}

// BackupChangeOptions are the options of the requests that keep, release or delete a backup.
type BackupChangeOptions struct {
	// Force allows the change in a location that belongs to another cluster.
	Force bool
}

func (o BackupChangeOptions) request(method, id string) client.Request {
	request := client.Request{Method: method, Path: "/v1/backups/" + url.PathEscape(id), Timed: true}
	if o.Force {
		request.Query = url.Values{"force": {"true"}}
	}
	return request
}

// StartBackupDeletion starts to delete the backup with an ID, and does not wait for the end.
func StartBackupDeletion(ctx context.Context, c *client.Client, id string, options BackupChangeOptions) (*api.Job, error) {
	return do[api.Job](ctx, c, options.request(http.MethodDelete, id), nil)
}

// KeepBackup protects the backup with an ID from retention and deletion until a time, which replaces any
// earlier one. The zero time ends the protection.
func KeepBackup(ctx context.Context, c *client.Client, id string, until time.Time, options BackupChangeOptions) (*api.KeptBackup, error) {
	var change api.BackupChange
	if !until.IsZero() {
		text := until.Format(time.RFC3339)
		change.KeepUntil = &text
	}
	return do[api.KeptBackup](ctx, c, options.request(http.MethodPatch, id), change)
}

// Jobs lists the recent backups, restores, deletions and undos that the cluster has run.
func Jobs(ctx context.Context, c *client.Client) (*api.Jobs, error) {
	return get[api.Jobs](ctx, c, "/v1/jobs")
}

// Job returns a job. One that has failed is not an error; see its State.
func Job(ctx context.Context, c *client.Client, id string) (*api.Job, error) {
	return get[api.Job](ctx, c, "/v1/jobs/"+url.PathEscape(id))
}

// AwaitJob returns a job once it has ended; see its State. After an error, the job may still be running.
func AwaitJob(ctx context.Context, c *client.Client, id string) (*api.Job, error) {
	for delay := 25 * time.Millisecond; ; delay = min(2*delay, time.Second) {
		job, err := Job(ctx, c, id)
		if err != nil || job.State.IsFinal() {
			return job, err
		}
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// CancelJob asks a job to stop, and does not wait until it has.
func CancelJob(ctx context.Context, c *client.Client, id string) (*api.Job, error) {
	request := client.Request{Method: http.MethodDelete, Path: "/v1/jobs/" + url.PathEscape(id), Timed: true}
	return do[api.Job](ctx, c, request, nil)
}

// OpenTxnLog makes the cluster keep the writes of transactions, for api.TxnLogLease.
func OpenTxnLog(ctx context.Context, c *client.Client) (*api.TxnLog, error) {
	return do[api.TxnLog](ctx, c, client.Request{Method: http.MethodPost, Path: api.TxnLogsPath, Timed: true}, nil)
}

// RenewTxnLog extends a log. Success proves that it has been open since it began, and api.CodeConflict that
// it has not.
func RenewTxnLog(ctx context.Context, c *client.Client, id string) error {
	request := client.Request{Method: http.MethodPut, Path: api.TxnLogsPath + "/" + url.PathEscape(id), Timed: true}
	_, err := do[api.TxnLog](ctx, c, request, nil)
	return err
}

// CloseTxnLog ends a log before it expires.
func CloseTxnLog(ctx context.Context, c *client.Client, id string) error {
	request := client.Request{Method: http.MethodDelete, Path: api.TxnLogsPath + "/" + url.PathEscape(id), Timed: true}
	_, err := do[api.TxnLog](ctx, c, request, nil)
	return err
}

// ReadTxnLog returns one page of the transactions that the cluster has kept.
func ReadTxnLog(ctx context.Context, c *client.Client, query url.Values) (*api.TxnLogPage, error) {
	return do[api.TxnLogPage](ctx, c, client.Request{Path: api.TxnLogsPath, Query: query, Timed: true}, nil)
}
