package jobs

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

// The tests of whole jobs are in package node.

func TestScheduleWithWrongClocks(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for name, c := range map[string]struct {
		offset      time.Duration // of the second node's clock
		wrongFor    time.Duration
		ends        api.JobState
		least, most int // backups in ten and a half hours
	}{
		"correct":            {0, 0, api.JobSucceeded, 10, 10},
		"minutes ahead":      {5 * time.Minute, year, api.JobSucceeded, 10, 10},
		"a year ahead":       {year, year, api.JobSucceeded, 10, 21},
		"a year behind":      {-year, year, api.JobSucceeded, 10, 21},
		"briefly far ahead":  {year, time.Minute, api.JobSucceeded, 10, 12},
		"failures retried":   {0, 0, api.JobFailed, 50, 60},
		"cancelled are left": {0, 0, api.JobCancelled, 10, 10},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			nodes := []*schedule{{interval: time.Hour, opened: began}, {interval: time.Hour, opened: began}}
			s := &state{}
			count := 0
			for ; time.Since(began) < 630*time.Minute; time.Sleep(time.Minute) {
				for i, node := range nodes {
					now := time.Now()
					if i == 1 && time.Since(began) < c.wrongFor {
						now = now.Add(c.offset)
					}
					if node.isDue(s, now) {
						count++
						job := api.Job{ID: fmt.Sprint(count), Kind: api.JobBackup, State: c.ends, Scheduled: true, Started: now}
						require.NoError(t, s.add(&record{Job: job}))
					}
				}
			}
			assert.GreaterOrEqual(t, count, c.least, name)
			assert.LessOrEqual(t, count, c.most, name)
			assert.Len(t, s.Jobs, keptJobs, name)
		})
	}
}

func TestScheduleRestsAfterLongBackups(t *testing.T) {
	for name, c := range map[string]struct {
		consistent bool
		takes      time.Duration
		ends       api.JobState
		rest       time.Duration
	}{
		"ordinary":                 {false, 70 * time.Minute, api.JobSucceeded, 0},
		"failed":                   {false, 20 * time.Minute, api.JobFailed, retryDelay},
		"consistent":               {true, 70 * time.Minute, api.JobSucceeded, 30 * time.Minute},
		"consistent and cancelled": {true, 70 * time.Minute, api.JobCancelled, 30 * time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			job := &record{Job: api.Job{ID: "1", Kind: api.JobBackup, State: api.JobRunning, Scheduled: true, Started: time.Now()}}
			job.BackupRequest.Consistent = c.consistent
			s := &state{Jobs: []*record{job}}
			runner := schedule{interval: time.Hour}
			runner.observe(s)
			time.Sleep(c.takes)
			s.end(job, c.ends, time.Now())

			for !runner.isDue(s, time.Now()) && time.Since(*job.Ended) < time.Hour {
				time.Sleep(time.Minute)
			}
			assert.Equal(t, c.rest, time.Since(*job.Ended), name)
		})
	}
}

func TestNoScheduledBackupDuringRestore(t *testing.T) {
	restore := &record{Job: api.Job{Kind: api.JobRestore, State: api.JobRunning}}
	s := &state{Jobs: []*record{restore}}
	node := schedule{interval: time.Hour}
	assert.False(t, node.isDue(s, time.Now()))
	s.end(restore, api.JobSucceeded, time.Now())
	assert.True(t, node.isDue(s, time.Now()))
}

func TestHungOperationsTimeOutAndAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slots := make(chan struct{}, 2)
		started := make(chan struct{}, 3)
		for range 3 {
			_, err := guard(t.Context(), slots, func(context.Context) (int, error) {
				started <- struct{}{}
				<-t.Context().Done()
				return 0, nil
			})
			assert.ErrorIs(t, err, errLocationHangs)
		}
		assert.Len(t, started, 2)
	})
}

func TestBackupProblemDoesNotAdviseAFinishedRestore(t *testing.T) {
	s := &state{}
	require.NoError(t, s.add(&record{Job: api.Job{ID: "b1", Kind: api.JobBackup, State: api.JobFailed, Error: "restore it"}}))
	assert.Equal(t, "The last backup job failed: restore it.", s.backupProblem())

	require.NoError(t, s.add(&record{Job: api.Job{ID: "r1", Kind: api.JobRestore, State: api.JobSucceeded}}))
	assert.Equal(t, "The last backup job, b1, failed before a restore: start another with POST /v1/backups.", s.backupProblem())
}
