package jobs

import (
	"testing"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/golden"
)

// Other releases read and write this encoding; see package golden.
func TestGoldenSamples(t *testing.T) {
	const backupID = "2026-12-24T02:00:00Z"
	started := time.Date(2026, 12, 25, 0, 0, 0, 0, time.UTC)
	running := &record{
		Job: api.Job{
			ID:            "b",
			Kind:          api.JobBackup,
			State:         api.JobRunning,
			Node:          "n1",
			Attempt:       2,
			Scheduled:     true,
			Started:       started,
			BackupRequest: api.BackupRequest{Consistent: true},
		},
		Lease: lease{Node: "1", Manager: "m", Renewal: "r"},
	}
	interrupted := &record{
		Job: api.Job{
			ID:             "a",
			Kind:           api.JobRestore,
			State:          api.JobInterrupted,
			User:           "admin",
			Started:        started,
			Ended:          &started,
			Backup:         backupID,
			RestoreRequest: api.RestoreRequest{Bucket: "carts", Overwrite: true},
			Progress:       api.JobProgress{Keys: 3},
			Error:          "why",
		},
		IdempotencyKey: "key",
		RequestedID:    api.LatestBackup,
	}
	deletion := record{
		Job:           api.Job{ID: "c", Kind: api.JobDeletion, State: api.JobRunning, Started: started, Backup: backupID},
		RequestedID:   backupID,
		ForceDeletion: true,
	}
	golden.Check(t,
		golden.JSON("state", state{
			Jobs:               []*record{running, interrupted},
			IncompleteRestores: []restoreScope{{Backup: backupID, Bucket: "carts", Prefix: "p"}},
		}),
		golden.JSON("deletion", deletion),
		golden.JSON("state of the location", state{
			Location: locationState{
				Name:          "/backups",
				NewestID:      backupID,
				NewestMark:    7,
				LostID:        "2026-12-23T02:00:00Z",
				LostAt:        started,
				Damaged:       2,
				NewestDamaged: "2026-12-22T02:00:00Z",
				NotOwner:      "why",
			},
			Inspection: inspection{Number: 9, Epoch: 1},
		}),
	)
}
