package jobs

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// keptJobs is how many requested jobs are remembered, and how many scheduled ones. They are counted
// separately, so that a frequent schedule cannot displace the result of a restore.
const keptJobs = 10

// state is the content of ring.Jobs.
type state struct {
	Jobs []*record `json:"jobs"` // newest first; only the first can be active

	// IncompleteRestores suspend backups, because the newest backup would hold half-restored data.
	IncompleteRestores []restoreScope `json:"incomplete_restores,omitempty"`

	Location   locationState `json:"location,omitzero"`
	Inspection inspection    `json:"inspection,omitzero"`
}

// record is a job with the fields that clients do not see.
type record struct {
	api.Job
	IdempotencyKey string `json:"idempotency_key,omitempty"`

	// RequestedID is the backup that the request for a restore or a deletion has named. It may be
	// api.LatestBackup.
	RequestedID string `json:"requested_id,omitempty"`
	// ForceDeletion deletes the backup even if the location belongs to another cluster, or has lost backups.
	ForceDeletion bool `json:"force_deletion,omitempty"`

	Lease lease `json:"lease,omitzero"` // zero once the job has ended
}

func (r *record) hasSameKey(other *record) bool {
	return r.IdempotencyKey != "" && r.IdempotencyKey == other.IdempotencyKey && r.User == other.User
}

func (r *record) hasSameRequest(other *record) bool {
	hasSameTarget := r.Kind == other.Kind && r.RequestedID == other.RequestedID && r.ForceDeletion == other.ForceDeletion
	hasSameUndo := r.Bucket == other.Bucket && reflect.DeepEqual(r.UndoRequest, other.UndoRequest)
	return hasSameTarget && hasSameUndo && r.BackupRequest == other.BackupRequest && reflect.DeepEqual(r.RestoreRequest, other.RestoreRequest)
}

// undoOptions returns the options of an undo. Started is rounded down, so they include the rest of its millisecond.
func (r *record) undoOptions() bulk.UndoOptions {
	return bulk.UndoOptions{UndoRequest: r.UndoRequest, Bucket: r.Bucket, Requested: r.Started.Add(time.Millisecond)}
}

// lease names the runner of a job. No two leases are equal.
type lease struct {
	Node    ring.NodeID `json:"node"`
	Manager string      `json:"manager"` // differs after a restart; "" if the runner has given the job up
	Renewal string      `json:"renewal"` // random
}

// restoreScope says which keys a restore writes.
type restoreScope struct {
	Backup string `json:"backup"`
	Bucket string `json:"bucket,omitempty"` // "" means all
	Prefix string `json:"prefix,omitempty"`
}

// covers reports whether s includes all keys of other, from whichever backup.
func (s restoreScope) covers(other restoreScope) bool {
	return s.Bucket == "" || s.Bucket == other.Bucket && strings.HasPrefix(other.Prefix, s.Prefix)
}

func decodeState(encoded []byte) (*state, error) {
	s := &state{}
	if len(encoded) == 0 {
		return s, nil
	}
	if err := json.Unmarshal(encoded, s); err != nil {
		return nil, fmt.Errorf("decode the cluster's jobs: %w", err)
	}
	return s, nil
}

// newest returns the newest job that matches, or nil.
func (s *state) newest(matches func(*record) bool) *record {
	if i := slices.IndexFunc(s.Jobs, matches); i >= 0 {
		return s.Jobs[i]
	}
	return nil
}

// active returns the job that has not ended, or nil.
func (s *state) active() *record {
	return s.newest(func(job *record) bool { return !job.State.IsFinal() })
}

func (s *state) find(id string) (*record, error) {
	job := s.newest(func(job *record) bool { return job.ID == id })
	if job == nil {
		return nil, request.Reject(api.CodeJobNotFound, "there is no job %.40q: GET /v1/jobs lists the recent ones", id)
	}
	return job, nil
}

// add makes a job the active one, and forgets the oldest if there are too many.
func (s *state) add(job *record) error {
	if active := s.active(); active != nil {
		name := "a " + string(active.Kind)
		if active.Kind == api.JobUndo {
			name = "an undo"
		}
		return request.Reject(api.CodeConflict, "%s is already running: wait for it with GET /v1/jobs/%s?wait=1m, or cancel it with DELETE", name, active.ID)
	}
	s.Jobs = slices.Insert(s.Jobs, 0, job)
	lastBackup := s.lastBackup() // health reports its failure until another backup has ended
	counts := map[bool]int{}
	s.Jobs = slices.DeleteFunc(s.Jobs, func(job *record) bool {
		counts[job.Scheduled]++
		return counts[job.Scheduled] > keptJobs && job != lastBackup
	})
	return nil
}

// end gives a job its final state, and records what follows from that for later backups.
func (s *state) end(job *record, final api.JobState, now time.Time) {
	job.State = final
	job.Ended = &now
	job.Lease = lease{}
	if job.Kind == api.JobRestore {
		s.recordRestore(job)
	} else if job.Kind == api.JobBackup && final == api.JobSucceeded {
		s.IncompleteRestores = nil // if there were any, the backup was forced
	}
}

func (s *state) recordRestore(job *record) {
	options := job.RestoreRequest
	if options.DryRun || options.As != "" && options.As != options.Bucket {
		return // the original buckets are untouched
	}
	if options.IsNarrow() {
		return // it neither completes a restore, nor leaves a bucket half restored
	}
	if job.State == api.JobFailed && job.Progress.Restored == 0 {
		return
	}

	scope := restoreScope{Backup: job.Backup, Bucket: options.Bucket, Prefix: options.Prefix}
	s.IncompleteRestores = slices.DeleteFunc(s.IncompleteRestores, scope.covers)
	if job.State != api.JobSucceeded {
		s.IncompleteRestores = append(s.IncompleteRestores, scope)
	}
}

// checkRestoresComplete returns an error while an incomplete restore suspends backups.
func (s *state) checkRestoresComplete() error {
	if len(s.IncompleteRestores) == 0 {
		return nil
	}
	scope := s.IncompleteRestores[0]
	keys := "all buckets"
	if scope.Bucket != "" {
		keys = "bucket " + scope.Bucket
	}
	return fmt.Errorf("the restore of %s from the backup %s is incomplete: repeat it, or accept the current data with %s, which also takes the location over if it belongs to another cluster", keys, scope.Backup, bulk.APITerms.ForceBackup)
}

// lastBackup returns the newest backup job that has ended without being cancelled, or nil.
func (s *state) lastBackup() *record {
	return s.newest(func(job *record) bool {
		return job.Kind == api.JobBackup && job.State.IsFinal() && job.State != api.JobCancelled
	})
}

// backupProblem returns a sentence that says why backups are not being made, or "".
func (s *state) backupProblem() string {
	if err := s.checkRestoresComplete(); err != nil {
		return fmt.Sprintf("Backups are suspended, because %v.", err)
	}
	last := s.lastBackup()
	if last == nil {
		return ""
	}
	if last.State == api.JobSucceeded {
		return ""
	}
	return fmt.Sprintf("The last backup job failed: %s.", last.Error)
}
