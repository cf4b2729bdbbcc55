package api

import (
	"fmt"
	"time"
)

// LatestBackup stands for the ID of a backup in a restore. It selects the cluster's own newest backup or, if
// it has none, the newest of all.
const LatestBackup = "latest"

// Backups is the response to GET /v1/backups.
type Backups struct {
	ResponseMeta
	Location  string   `json:"location"`             // the responding node's --backup-to
	IntervalS float64  `json:"interval_s,omitempty"` // its --backup-interval; 0 if it schedules none
	Time      string   `json:"time,omitempty"`       // its --backup-time; "" if the schedule has no fixed time of day
	Keep      string   `json:"keep,omitempty"`       // its --backup-keep; "" if it keeps all backups
	Backups   []Backup `json:"backups"`              // oldest first
	// Unusable has the IDs of the backups whose manifests are damaged or unreadable. They are not in Backups.
	Unusable []string `json:"unusable,omitempty"`
	// Warnings says what is wrong with each of those.
	Warnings []string `json:"warnings,omitempty"`
}

// Backup describes a complete backup.
type Backup struct {
	ID          string    `json:"id"` // Ended in the format of RFC 3339
	Began       time.Time `json:"began"`
	Ended       time.Time `json:"ended"`
	Keys        int64     `json:"keys"`
	Bytes       int64     `json:"bytes"` // uncompressed
	Buckets     []string  `json:"buckets"`
	StoredBytes int64     `json:"stored_bytes"` // includes files that other backups share
	Encrypted   bool      `json:"encrypted"`
	Users       bool      `json:"users"`
	// Consistent means that the backup has all or nothing of each transaction.
	Consistent    bool `json:"consistent"`
	MayMissWrites bool `json:"may_miss_writes,omitempty"`
	// ExcludedBuckets lists those of Buckets of which the backup has only the settings; see Bucket.Backup.
	ExcludedBuckets []string `json:"excluded_buckets,omitempty"`
	// OtherCluster means that the backup is not of the responding cluster.
	OtherCluster bool `json:"other_cluster,omitempty"`
	// KeepUntil is the time until which the backup can be neither pruned nor deleted; zero if there is none.
	KeepUntil time.Time `json:"keep_until,omitzero"`
	// Damaged means that a file of the backup is known to be damaged, missing or unreadable.
	Damaged bool `json:"damaged,omitempty"`
	// Warnings says what an operator should know before restoring the backup.
	Warnings []string `json:"warnings,omitempty"`

	// InheritedKeys is how many of Keys were known to be unchanged, and were not read from the cluster.
	InheritedKeys int64 `json:"inherited_keys,omitempty"`
	// FullReason says why all keys were read. It is "" if the backup was incremental. Its wording may change.
	FullReason string `json:"full_reason,omitempty"`
}

// BackupRequest is the optional body of POST /v1/backups.
type BackupRequest struct {
	// Consistent fails a backup that cannot keep transactions whole, as during an upgrade.
	Consistent bool `json:"consistent,omitempty"`
	// MaxPause has no effect, because backups pause nothing.
	MaxPause string `json:"max_pause,omitempty"`
	// KeepUntil protects the backup from retention and deletion; see ParseKeepUntil.
	KeepUntil string `json:"keep_until,omitempty"`
	// Force takes the location over from another cluster, backs up although a restore is incomplete, and
	// accepts that the location has lost backups.
	Force bool `json:"force,omitempty"`
}

// BackupChange is the body of PATCH /v1/backups/{id}.
type BackupChange struct {
	// KeepUntil is as in BackupRequest. nil, which is null in JSON, ends the protection.
	KeepUntil *string `json:"keep_until"`
}

// KeptBackup is the response to PATCH /v1/backups/{id}.
type KeptBackup struct {
	ResponseMeta
	ID        string    `json:"id"`
	KeepUntil time.Time `json:"keep_until,omitzero"` // zero if the backup is not protected
}

// ParseKeepUntil parses a time in the format of RFC 3339, or a day such as 2027-12-31, which means the end of
// that day in UTC. The result is in whole seconds. It must be after now.
//
// It is internal to Rondo, and may change in any release.
func ParseKeepUntil(text string, now time.Time) (time.Time, error) {
	until, err := time.Parse(time.RFC3339, text)
	if err != nil {
		until, err = time.Parse(time.RFC3339, text+"T23:59:59Z")
	}
	until = until.UTC().Truncate(time.Second)
	if err != nil || until.Year() > 9999 {
		return time.Time{}, fmt.Errorf("%.40q is not a date: use a day such as 2027-12-31, or a time such as 2027-12-31T14:00:00Z", text)
	}
	if !until.After(now) {
		return time.Time{}, fmt.Errorf("%.40q is in the past: use a later date", text)
	}
	return until, nil
}

// RestoreRequest is the optional body of POST /v1/backups/{id}/restore.
type RestoreRequest struct {
	Bucket    string `json:"bucket,omitempty"`    // "" restores all buckets
	As        string `json:"as,omitempty"`        // with Bucket: the bucket to restore into
	Prefix    string `json:"prefix,omitempty"`    // with Bucket: only keys that start with it
	Overwrite bool   `json:"overwrite,omitempty"` // also revert keys that have another value
	Keys      []Key  `json:"keys,omitzero"`       // with Bucket: only these keys
	// ChangedSince and ChangedUntil select only the keys whose last write or delete was between them. Each is a
	// time in the format of RFC 3339, a day in UTC, or a duration before now, such as "10m".
	ChangedSince string `json:"changed_since,omitempty"`
	ChangedUntil string `json:"changed_until,omitempty"`
	// KeepSettings leaves the settings of existing buckets as they are, and restores into them anyway.
	KeepSettings bool `json:"keep_settings,omitempty"`
	// Users creates all users that the cluster lacks. Without it, only a whole restore into another cluster
	// creates users, and none that were removed there. SkipUsers prevents that.
	Users     bool `json:"users,omitempty"`
	SkipUsers bool `json:"skip_users,omitempty"`
	// AllowUnencrypted accepts an unencrypted backup although the nodes encrypt theirs. It applies only to jobs.
	AllowUnencrypted bool `json:"allow_unencrypted,omitempty"`
	DryRun           bool `json:"dry_run,omitempty"` // only report what would be restored
	// NoExpiry, with Bucket, restores the values without their expiry times, including those that have expired.
	NoExpiry bool `json:"no_expiry,omitempty"`
}

// IsNarrow reports whether the request selects keys by their names, or by the times of their changes.
//
// It is internal to Rondo, and may change in any release.
func (r RestoreRequest) IsNarrow() bool {
	return r.Keys != nil || r.ChangedSince != "" || r.ChangedUntil != ""
}

// UndoRequest is the body of POST /v1/undo/{bucket}.
type UndoRequest struct {
	// Since and Until select the changes, and include their ends. They are written like RestoreRequest.ChangedSince.
	Since     string `json:"since"`
	Until     string `json:"until,omitempty"`     // "" means the start of the undo
	Prefix    string `json:"prefix,omitempty"`    // only keys that start with it
	Keys      []Key  `json:"keys,omitzero"`       // only these keys
	Overwrite bool   `json:"overwrite,omitempty"` // also revert keys that were written again after Until
	DryRun    bool   `json:"dry_run,omitempty"`   // only report what would be reverted
}

// JobKind says what a job does.
type JobKind string

// The kinds of jobs.
const (
	JobBackup   JobKind = "backup"
	JobRestore  JobKind = "restore"
	JobDeletion JobKind = "deletion" // of a backup
	JobUndo     JobKind = "undo"
)

// JobState says whether a job has ended, and how.
type JobState string

// The states of a job. All but the first two are final.
const (
	JobRunning     JobState = "running"
	JobCancelling  JobState = "cancelling"
	JobSucceeded   JobState = "succeeded"
	JobFailed      JobState = "failed"
	JobCancelled   JobState = "cancelled"
	JobInterrupted JobState = "interrupted" // its node stopped, or lost contact with the cluster
)

// IsFinal reports whether a job in this state has ended.
func (s JobState) IsFinal() bool { return s != JobRunning && s != JobCancelling }

// Jobs is the response to GET /v1/jobs.
type Jobs struct {
	ResponseMeta
	Jobs []Job `json:"jobs"` // newest first; only the first can be running
}

// Job is a backup, a restore, a deletion or an undo that the cluster runs.
type Job struct {
	ResponseMeta
	ID        string     `json:"id"`
	Kind      JobKind    `json:"kind"`
	State     JobState   `json:"state"`
	Node      string     `json:"node"`                // name of the node that runs it, or ran it last
	Attempt   int        `json:"attempt"`             // from 1; each takeover of a backup adds one
	Scheduled bool       `json:"scheduled,omitempty"` // started by --backup-interval
	User      string     `json:"user,omitempty"`      // who requested it
	Started   time.Time  `json:"started"`
	Ended     *time.Time `json:"ended,omitempty"`

	// Backup is the ID of the backup that the job restores or deletes, or that it has completed.
	Backup         string         `json:"backup,omitempty"`
	BackupRequest  BackupRequest  `json:"backup_request,omitzero"`
	RestoreRequest RestoreRequest `json:"restore_request,omitzero"`

	// For an undo.
	Bucket      string      `json:"bucket,omitempty"`
	UndoRequest UndoRequest `json:"undo_request,omitzero"`
	// Reversal is the request that undoes what the job has written. It is zero if that is nothing, or unknown.
	Reversal UndoRequest `json:"reversal,omitzero"`

	Progress JobProgress `json:"progress"`
	Error    string      `json:"error,omitempty"` // why it did not succeed, and what to do
	Warnings []string    `json:"warnings,omitempty"`
	// Failures has the first keys, buckets and files that could not be restored. Only admins see it.
	Failures []string `json:"failures,omitempty"`
	// CreatedUsers names the users that a restore has created, or would in a dry run. Only admins see it.
	CreatedUsers []string `json:"created_users,omitempty"`
	// WouldRestore names the first keys that a dry run would write, as BUCKET/KEY. Only admins see it.
	WouldRestore []string `json:"would_restore,omitempty"`
	// SparedKeys names the first keys that an undo has spared, as BUCKET/KEY. Only admins see it.
	SparedKeys []string `json:"spared_keys,omitempty"`
}

// JobProgress counts the work of a job's current attempt.
type JobProgress struct {
	Keys int64 `json:"keys"` // processed so far
	// TotalKeys is the number of keys in the backup if all of it is being restored, and otherwise 0.
	TotalKeys int64 `json:"total_keys,omitempty"`

	// For a backup.
	Bytes         int64 `json:"bytes,omitempty"`          // uncompressed size of the keys
	StoredBytes   int64 `json:"stored_bytes,omitempty"`   // size of the new files
	VerifiedBytes int64 `json:"verified_bytes,omitempty"` // size of the older files that were checked

	// For a backup or a deletion.
	Pruned     int   `json:"pruned,omitempty"`      // backups that were removed
	FreedBytes int64 `json:"freed_bytes,omitempty"` // size of the files that were removed

	// For a restore or an undo. They add up to Keys.
	Restored  int64 `json:"restored,omitempty"`  // keys that were given a value
	Deleted   int64 `json:"deleted,omitempty"`   // keys that an undo has deleted, because they had no value before
	Skipped   int64 `json:"skipped,omitempty"`   // keys that keep another value; see Overwrite
	Unchanged int64 `json:"unchanged,omitempty"` // keys that already had the wanted value
	Spared    int64 `json:"spared,omitempty"`    // keys that changed outside the selected times
	Expired   int64 `json:"expired,omitempty"`   // keys whose saved values have expired; see NoExpiry
	Failed    int64 `json:"failed,omitempty"`    // keys that could not be written
}
