package api

import "time"

// LatestBackup stands for the newest backup wherever the ID of a backup is expected.
const LatestBackup = "latest"

// Backups is the response to GET /v1/backups.
type Backups struct {
	ResponseMeta
	Location  string   `json:"location"`             // the responding node's --backup-to
	IntervalS float64  `json:"interval_s,omitempty"` // its --backup-interval; 0 if it schedules none
	Keep      string   `json:"keep,omitempty"`       // its --backup-keep; "" if it keeps all backups
	Backups   []Backup `json:"backups"`              // oldest first
	// Warnings names the manifests that are damaged or unreadable. Their backups are not listed.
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
	// Consistent means that writes were paused, so the backup has all or nothing of each transaction.
	Consistent    bool `json:"consistent"`
	MayMissWrites bool `json:"may_miss_writes,omitempty"`
	// OtherCluster means that the backup is not of the responding cluster.
	OtherCluster bool `json:"other_cluster,omitempty"`
	// Warnings says what an operator should know before restoring the backup.
	Warnings []string `json:"warnings,omitempty"`

	// InheritedKeys is how many of Keys were known to be unchanged, and were not read from the cluster.
	InheritedKeys int64 `json:"inherited_keys,omitempty"`
	// FullReason says why all keys were read. It is "" if the backup was incremental. Its wording may change.
	FullReason string `json:"full_reason,omitempty"`
}

// BackupRequest is the optional body of POST /v1/backups.
type BackupRequest struct {
	// Consistent pauses all writes while the keys are read.
	Consistent bool `json:"consistent,omitempty"`
	// Force backs up although the cluster may lack data that the newest backup has: that backup is of
	// another cluster and has not been restored, or a restore is incomplete.
	Force bool `json:"force,omitempty"`
}

// RestoreRequest is the optional body of POST /v1/backups/{id}/restore.
type RestoreRequest struct {
	Bucket    string `json:"bucket,omitempty"`    // "" restores all buckets
	As        string `json:"as,omitempty"`        // with Bucket: the bucket to restore into
	Prefix    string `json:"prefix,omitempty"`    // with Bucket: only keys that start with it
	Overwrite bool   `json:"overwrite,omitempty"` // also revert keys that have another value
	// KeepSettings also restores into buckets whose immutable settings differ from the backup's.
	KeepSettings bool `json:"keep_settings,omitempty"`
	Users        bool `json:"users,omitempty"`   // also create the users that the cluster lacks
	DryRun       bool `json:"dry_run,omitempty"` // only count what would be restored
}

// JobKind says what a job does.
type JobKind string

// The kinds of jobs.
const (
	JobBackup  JobKind = "backup"
	JobRestore JobKind = "restore"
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

// Job is a backup or a restore that the cluster runs.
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

	// Backup is the ID of the backup that the job restores, or that it has completed.
	Backup         string         `json:"backup,omitempty"`
	BackupRequest  BackupRequest  `json:"backup_request,omitzero"`
	RestoreRequest RestoreRequest `json:"restore_request,omitzero"`

	Progress JobProgress `json:"progress"`
	Error    string      `json:"error,omitempty"` // why it did not succeed, and what to do
	Warnings []string    `json:"warnings,omitempty"`
	// Failures has the first keys, buckets and files that could not be restored. Only admins see it.
	Failures []string `json:"failures,omitempty"`
}

// JobProgress counts the work of a job's current attempt.
type JobProgress struct {
	Keys int64 `json:"keys"` // processed so far
	// TotalKeys is the number of keys in the backup if all of it is being restored, and otherwise 0.
	TotalKeys int64 `json:"total_keys,omitempty"`

	// For a backup.
	Bytes       int64 `json:"bytes,omitempty"`        // uncompressed size of the keys
	StoredBytes int64 `json:"stored_bytes,omitempty"` // size of the new files
	Pruned      int   `json:"pruned,omitempty"`       // old backups that were removed

	// For a restore. The other keys already had the backup's value, or have expired.
	Restored int64 `json:"restored,omitempty"` // keys written
	Skipped  int64 `json:"skipped,omitempty"`  // keys that keep another value; see Overwrite
	Failed   int64 `json:"failed,omitempty"`   // keys that could not be written
}
