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
			nodes := []*schedule{{interval: time.Hour, founded: began}, {interval: time.Hour, founded: began}}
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

func TestScheduleKeepsTimeOfDay(t *testing.T) {
	for interval, want := range map[time.Duration][]string{
		8 * time.Hour:      {"Sat 02:30", "Sat 10:30", "Sat 18:30", "Sun 02:30"},
		24 * time.Hour:     {"Sat 18:30", "Sun 18:30"},
		7 * 24 * time.Hour: {"Mon 18:30", "Mon 18:30"},
	} {
		synctest.Test(t, func(t *testing.T) { // begins on a Saturday at midnight
			offset, err := ParseOffset("18:30", interval)
			require.NoError(t, err)
			node := schedule{interval: interval, offset: offset, founded: time.Now()}
			s := &state{}
			var starts []string
			for ; len(starts) < len(want); time.Sleep(time.Minute) {
				now := time.Now().UTC()
				if node.isDue(s, now) {
					starts = append(starts, now.Format("Mon 15:04"))
					job := api.Job{ID: now.String(), Kind: api.JobBackup, State: api.JobSucceeded, Scheduled: true, Started: now}
					require.NoError(t, s.add(&record{Job: job}))
				}
			}
			assert.Equal(t, want, starts, interval)
		})
	}
}

func TestFirstBackupIsDueAfterTheFoundingPeriod(t *testing.T) {
	noon := time.Date(2026, 12, 24, 12, 0, 0, 0, time.UTC)
	isDue := func(founded time.Time) bool {
		node := schedule{interval: 24 * time.Hour, offset: 3 * time.Hour, founded: founded}
		return node.isDue(&state{}, noon)
	}
	assert.False(t, isDue(noon.Add(-8*time.Hour)), "founded after today's backup time")
	assert.True(t, isDue(noon.Add(-10*time.Hour)), "founded before it")
	assert.True(t, isDue(time.Time{}), "no founding record")
	assert.True(t, isDue(noon.AddDate(1, 0, 0)), "the founder's clock was wrong")
}

func TestScheduleRestsOnlyAfterFailures(t *testing.T) {
	for name, c := range map[string]struct {
		takes time.Duration
		ends  api.JobState
		rest  time.Duration
	}{
		"long":   {70 * time.Minute, api.JobSucceeded, 0},
		"failed": {20 * time.Minute, api.JobFailed, retryDelay},
	} {
		synctest.Test(t, func(t *testing.T) {
			job := &record{Job: api.Job{ID: "1", Kind: api.JobBackup, State: api.JobRunning, Scheduled: true, Started: time.Now()}}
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

func TestOtherJobsDoNotDisplaceAFailedBackup(t *testing.T) {
	s := &state{Jobs: []*record{{Job: api.Job{Kind: api.JobBackup, State: api.JobFailed, Error: "full"}}}}
	for range 2 * keptJobs {
		assert.NoError(t, s.add(&record{Job: api.Job{Kind: api.JobDeletion, State: api.JobSucceeded}}))
	}
	assert.Equal(t, "The last backup job failed: full.", s.backupProblem())
}
