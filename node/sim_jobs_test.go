package node

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/cluster/jobs"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/test/effort"
)

// simLocation is a backup location in memory. Like a file system, it ignores contexts.
type simLocation struct {
	mu       sync.Mutex
	files    map[string][]byte
	modified map[string]time.Time
	hook     func(operation string) // runs before each operation, such as "put data"
	capacity int                    // in bytes; 0 = unlimited
	latency  time.Duration          // of each operation
}

// locationLatency is how long each operation of a new simLocation takes.
const locationLatency = 100 * time.Millisecond

func newSimLocation() *simLocation {
	return &simLocation{files: map[string][]byte{}, modified: map[string]time.Time{}, hook: func(string) {}, latency: locationLatency}
}

// begin waits for an operation's turn, and returns with l.mu locked.
func (l *simLocation) begin(operation string) {
	l.mu.Lock()
	hook := l.hook
	l.mu.Unlock()
	hook(operation)
	time.Sleep(l.latency)
	l.mu.Lock()
}

func (l *simLocation) Put(_ context.Context, name string, data []byte) error {
	l.begin("put " + path.Dir(name))
	defer l.mu.Unlock()
	if l.capacity > 0 && totalSize(l.files)+len(data) > l.capacity {
		return syscall.ENOSPC
	}
	l.files[name] = data
	l.modified[name] = time.Now()
	return nil
}

func (l *simLocation) Get(_ context.Context, name string) ([]byte, error) {
	l.begin("get " + path.Dir(name))
	defer l.mu.Unlock()
	if data, found := l.files[name]; found {
		return data, nil
	}
	return nil, store.ErrNotFound
}

func (l *simLocation) List(_ context.Context, dir string) (files []store.File, _ error) {
	l.begin("list " + dir)
	defer l.mu.Unlock()
	for name, data := range l.files {
		if path.Dir(name) == dir {
			files = append(files, store.File{Name: name, Size: int64(len(data)), Modified: l.modified[name]})
		}
	}
	return files, nil
}

func (l *simLocation) Remove(_ context.Context, name string) error {
	l.begin("remove " + path.Dir(name))
	defer l.mu.Unlock()
	delete(l.files, name)
	return nil
}

// age makes all files older, which is much cheaper than letting idle nodes wait.
func (l *simLocation) age(by time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for name, modified := range l.modified {
		l.modified[name] = modified.Add(-by)
	}
}

func totalSize(files map[string][]byte) (size int) {
	for _, data := range files {
		size += len(data)
	}
	return size
}

// jobTest is a simulated cluster with a backup location.
type jobTest struct {
	*apiTest
	location *simLocation
}

// newJobTest starts a cluster. Its jobs rest for a second after each page or batch, so that a test can
// act in the middle of one. configure may be nil.
func newJobTest(a *apiTest, location *simLocation, cluster string, configure func(*jobs.Config)) *jobTest {
	a.s.configureJobs = func(c *jobs.Config) {
		c.Location = "/backups"
		c.Store = location
		c.Pace = func(ctx context.Context, _ time.Duration) error { return pacing.Sleep(ctx, time.Second) }
		if configure != nil {
			configure(c)
		}
	}
	a.t.Cleanup(func() { time.Sleep(2 * locationLatency) }) // for abandoned operations
	a.do(cluster)
	return &jobTest{apiTest: a, location: location}
}

func withJobs(t *testing.T, configure func(*jobs.Config), test func(t *testing.T, j *jobTest)) {
	withAPI(t, nil, func(t *testing.T, a *apiTest) {
		test(t, newJobTest(a, newSimLocation(), "cluster 3", configure))
	})
}

// hang blocks the next such operation on the location, until release is called or the test ends.
func (j *jobTest) hang(operation string) (release func()) {
	released, release := context.WithCancel(j.t.Context())
	first := make(chan struct{}, 1)
	j.location.mu.Lock()
	defer j.location.mu.Unlock()
	j.location.hook = func(current string) {
		if current != operation {
			return
		}
		select {
		case first <- struct{}{}:
			<-released.Done()
		default:
		}
	}
	return release
}

func decodeResponse[T any](t *testing.T, r apiResponse) (document T) {
	t.Helper()
	require.NoError(t, json.Unmarshal([]byte(r.Body), &document), r.Body)
	return document
}

// start starts a job, and returns its ID.
func (j *jobTest) start(node, path, body string, header ...string) string {
	j.t.Helper()
	r := j.call(node, http.MethodPost, path, body, header...)
	require.Equal(j.t, http.StatusAccepted, r.Status, r.Body)
	return decodeResponse[api.Job](j.t, r).ID
}

func (j *jobTest) job(node, id string) api.Job {
	j.t.Helper()
	return decodeResponse[api.Job](j.t, j.ok(node, http.MethodGet, "jobs/"+id, ""))
}

// await requires that a job ends in a state within three minutes.
func (j *jobTest) await(node, id string, want api.JobState) api.Job {
	j.t.Helper()
	for range 3 {
		j.call(node, http.MethodGet, "jobs/"+id+"?wait=1m", "")
	}
	job := j.job(node, id)
	require.Equal(j.t, want, job.State, "%s\n%s", job.Error, j.s.log.tail(20))
	return job
}

// observer returns the node that the helpers ask. If possible, that is not n1, which runs the jobs.
func (j *jobTest) observer() string { return j.s.hosts[min(1, len(j.s.hosts)-1)].name }

func (j *jobTest) run(path, body string, want api.JobState) api.Job {
	j.t.Helper()
	return j.await(j.observer(), j.start("n1", path, body), want)
}

func (j *jobTest) backups() []api.Backup {
	j.t.Helper()
	return decodeResponse[api.Backups](j.t, j.ok(j.observer(), http.MethodGet, "backups", "")).Backups
}

func (j *jobTest) recentJobs() []api.Job {
	j.t.Helper()
	return decodeResponse[api.Jobs](j.t, j.ok(j.observer(), http.MethodGet, "jobs", "")).Jobs
}

func (j *jobTest) backupMessage() string {
	j.t.Helper()
	var messages []string
	for _, warning := range decodeResponse[api.ClusterHealth](j.t, j.ok(j.observer(), http.MethodGet, "cluster/health", "")).Warnings {
		if warning.Code == api.WarningBackup {
			messages = append(messages, warning.Message)
		}
	}
	return strings.Join(messages, " ")
}

var jobBuckets = []string{"a", "b", "c"}

// fill writes a key with a new name to each bucket.
func (j *jobTest) fill(key string) {
	j.t.Helper()
	for _, bucket := range jobBuckets {
		j.ok(j.observer(), http.MethodPut, "kv/"+bucket+"/"+key, fmt.Sprintf("%q", bucket+key))
	}
}

func (j *jobTest) dropBuckets() {
	j.t.Helper()
	for _, bucket := range jobBuckets {
		j.ok(j.observer(), http.MethodDelete, "buckets/"+bucket+"?drop=true", "")
	}
}

// contents returns the values of all keys.
func (j *jobTest) contents() map[string]string {
	j.t.Helper()
	all := map[string]string{}
	for _, bucket := range jobBuckets {
		page := decodeResponse[api.Page[api.Object]](j.t, j.ok(j.observer(), http.MethodGet, "kv/"+bucket+"?values=true", ""))
		for _, object := range page.Keys {
			for _, value := range object.Values {
				all[bucket+"/"+string(object.Key)] += string(value.Data)
			}
		}
	}
	return all
}

const (
	restoreLatest = "backups/latest/restore"
	forcedBackup  = `{"force":true}`
	notOwner      = "the backup location belongs to another cluster"
)

func TestJobRunnerKilledAtRandomMoments(t *testing.T) {
	withJobs(t, nil, func(t *testing.T, j *jobTest) {
		want := map[string]map[string]string{} // by the ID of the backup
		takeovers := 0
		rounds := effort.Pick(3, 12)
		for round := range rounds {
			j.fill(fmt.Sprint("k", round))
			id := j.start("n1", "backups", "")
			// A backup takes over three seconds, and each round covers one part of that time.
			part := 6 * time.Second / time.Duration(rounds)
			delay := time.Duration(round)*part + rand.N(part)
			t.Logf("killing the runner after %v", delay)
			time.Sleep(delay)
			j.do("crash n1")
			takeovers += j.await("n2", id, api.JobSucceeded).Attempt - 1

			for _, b := range j.backups() {
				if want[b.ID] == nil {
					want[b.ID] = j.contents()
				}
			}
			j.do("start n1", "wait 10s")
		}
		assert.Positive(t, takeovers)
		assert.GreaterOrEqual(t, len(want), rounds)

		for _, b := range j.backups() {
			j.dropBuckets()
			j.run("backups/"+b.ID+"/restore", "", api.JobSucceeded)
			assert.Equal(t, want[b.ID], j.contents(), b.ID)
		}
	})
}

func TestJobOfIsolatedRunnerMovesOn(t *testing.T) {
	withJobs(t, nil, func(t *testing.T, j *jobTest) {
		j.fill("k")
		release := j.hang("put data") // all keys have been read by then
		id := j.start("n1", "backups", "")
		j.do("wait 45s")
		assert.Equal(t, 1, j.job("n3", id).Attempt, "a slow runner keeps its job")
		assert.EqualValues(t, 3, j.job("n3", id).Progress.Keys)

		j.do("cut n1 n2", "cut n1 n3")
		job := j.await("n2", id, api.JobSucceeded)
		release()
		j.do("wait 5s", "heal", "wait 30s")
		assert.Len(t, j.backups(), 1, "the old runner must not write its manifest")
		assert.Equal(t, job, j.job("n1", id))
	})
}

func TestJobLeaseIsNotAChangeOfSettings(t *testing.T) {
	withJobs(t, restFor(time.Minute), func(t *testing.T, j *jobTest) {
		j.fill("k")
		j.start("n1", "backups", "")
		time.Sleep(5 * time.Second)
		countChanges := func() int { return strings.Count(j.s.log.String(), "adopted new cluster settings") }
		before := countChanges()
		time.Sleep(30 * time.Second)
		assert.Equal(t, before, countChanges())
		j.dropBuckets()
		assert.Greater(t, countChanges(), before)
	})
}

func TestJobOnHungLocation(t *testing.T) {
	withJobs(t, nil, func(t *testing.T, j *jobTest) {
		j.fill("k")
		j.hang("list backups")
		assert.Equal(t, "503 backup_location_unavailable", j.call("n1", http.MethodGet, "backups", "").summary())

		j.hang("put data")
		id := j.start("n1", "backups", "")
		j.do("wait 8s")
		j.ok("n3", http.MethodDelete, "jobs/"+id, "")
		j.await("n2", id, api.JobCancelled)
		assert.Empty(t, j.backups())

		// The node can shut down, and hands its job over without the delay of a crash.
		j.hang("put data")
		id = j.start("n1", "backups", "")
		j.do("wait 8s", "drain n1", "wait 10s")
		assert.Equal(t, 2, j.job("n2", id).Attempt)
		j.await("n2", id, api.JobSucceeded)
	})
}

func TestJobRestoreInterrupted(t *testing.T) {
	withJobs(t, nil, func(t *testing.T, j *jobTest) {
		j.fill("k")
		want := j.contents()
		j.run("backups", "", api.JobSucceeded)
		j.dropBuckets()

		id := j.start("n1", restoreLatest, "")
		for i := 0; j.job("n1", id).Progress.Restored == 0; i++ {
			require.Less(t, i, 300, "the restore makes no progress")
			time.Sleep(100 * time.Millisecond)
		}
		j.do("crash n1")
		assert.Contains(t, j.await("n3", id, api.JobInterrupted).Error, "the restore is incomplete: repeat")
		assert.Len(t, j.contents(), 1)
		j.do("start n1", "wait 10s")

		j.run(restoreLatest, `{"bucket":"a"}`, api.JobSucceeded)
		j.run(restoreLatest, `{"dry_run":true}`, api.JobSucceeded)
		assert.Contains(t, j.backupMessage(), "Backups are suspended")
		assert.Contains(t, j.run("backups", "", api.JobFailed).Error, "is incomplete")

		j.run(restoreLatest, "", api.JobSucceeded)
		assert.Equal(t, want, j.contents())
		j.run("backups", "", api.JobSucceeded)
		assert.Empty(t, j.backupMessage())
	})
}

func TestJobsOfNewClusterKeepOldBackups(t *testing.T) {
	t.Parallel()
	location := newSimLocation()
	var want map[string]string
	simulatedAPI(t, func(a *apiTest) {
		j := newJobTest(a, location, "cluster 2", nil)
		j.fill("k")
		want = j.contents()
		for range 3 {
			j.run("backups", "", api.JobSucceeded)
		}
	})

	simulatedAPI(t, func(a *apiTest) {
		t := a.t
		time.Sleep(time.Hour)
		j := newJobTest(a, location, "regions eu=2 us=1", func(c *jobs.Config) {
			c.Interval = time.Minute
			require.NoError(t, c.Keep.Set("1d"))
		})
		j.sleepIntoNextMinute()
		assert.Contains(t, j.backupMessage(), notOwner)
		const advice = `restore first with POST /v1/backups/ID/restore.*{"force":true}`
		assert.Regexp(t, advice, j.backupMessage())
		assert.Regexp(t, advice, j.run("backups", "", api.JobFailed).Error)

		j.run(restoreLatest, "", api.JobSucceeded)
		j.sleepIntoNextMinute()
		assert.Contains(t, j.backupMessage(), notOwner, "a restore does not take the location over")
		require.Len(t, j.backups(), 3)

		j.run("backups", forcedBackup, api.JobSucceeded)
		for range 3 {
			location.age(48 * time.Hour)
			j.sleepIntoNextMinute()
		}
		assert.Empty(t, j.backupMessage())
		backups := j.backups()
		require.Len(t, backups, 3+2, "all old backups, and the two newest")
		assert.True(t, backups[2].OtherCluster)
		assert.False(t, backups[3].OtherCluster)
		j.dropBuckets()
		j.run("backups/"+backups[0].ID+"/restore", "", api.JobSucceeded)
		assert.Equal(t, want, j.contents())
	})
}

// sleepIntoNextMinute waits until the backup at the start of the next minute is over.
func (j *jobTest) sleepIntoNextMinute() {
	time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(85 * time.Second)))
}

func TestJobScheduleRunsOncePerPeriod(t *testing.T) {
	withJobs(t, func(c *jobs.Config) { c.Interval = time.Minute }, func(t *testing.T, j *jobTest) {
		j.fill("k")
		assert.Empty(t, j.recentJobs())
		j.sleepIntoNextMinute()
		assert.Len(t, j.backups(), 1)
		j.do("crash n1")
		j.sleepIntoNextMinute()
		assert.Len(t, j.backups(), 2)
		assert.Contains(t, j.callPath("n2", http.MethodGet, "/metrics", "").Body, "\nrondo_backup_interval_seconds 60")
		assert.Len(t, j.recentJobs(), 2)
		assert.Contains(t, j.ok("n2", http.MethodGet, "events", "").Body, "completed backup job")
	})
}

func TestJobDetectsUnsharedLocation(t *testing.T) {
	withJobs(t, func(c *jobs.Config) {
		if c.Name == "n3" {
			c.Store = newSimLocation()
		}
	}, func(t *testing.T, j *jobTest) {
		r := j.call("n1", http.MethodPost, "backups?wait=1m", "")
		assert.Equal(t, "job_failed", r.Code)
		assert.Contains(t, r.Detail, "n3 cannot see a file that n1 wrote")
		assert.Contains(t, j.callPath("n2", http.MethodGet, "/metrics", "").Body, "\nrondo_backup_failing 1")
		assert.Empty(t, j.backups())
	})
}

func TestJobRequestsRepeatedOrRefused(t *testing.T) {
	withJobs(t, nil, func(t *testing.T, j *jobTest) {
		post := func(path, body string, header ...string) string {
			return j.call("n3", http.MethodPost, path, body, header...).Code
		}
		j.fill("k")
		assert.Equal(t, "backup_not_found", post(restoreLatest, ""))

		key := []string{"Idempotency-Key", "nightly"}
		id := j.start("n1", "backups", "", key...)
		assert.Equal(t, id, j.start("n2", "backups", "", key...))
		assert.Equal(t, "conflict", post("backups", ""))
		j.await("n2", id, api.JobSucceeded)
		j.ok("n3", http.MethodPost, "backups", "", key...)
		assert.Equal(t, "conflict", post(restoreLatest, "", key...))

		assert.Equal(t, "backup_not_found", post("backups/2030-01-01T00:00:00Z/restore", ""))
		assert.Equal(t, "backup_not_found", post(restoreLatest, `{"bucket":"z"}`))
		assert.Equal(t, "invalid_argument", post(restoreLatest, `{"as":"z"}`))
		assert.Equal(t, "conflict", j.call("n1", http.MethodDelete, "jobs/"+id, "").Code)
		assert.Equal(t, "job_not_found", j.call("n1", http.MethodGet, "jobs/other", "").Code)
		assert.Len(t, j.recentJobs(), 1)
	})
}

// A location without retention gets so many manifests that no request has the time to read them all.
func TestJobRestoreStartsWithManyBackups(t *testing.T) {
	withJobs(t, nil, func(t *testing.T, j *jobTest) {
		j.ok("n2", http.MethodPut, "kv/a/k", "1")
		for range 4 {
			j.ok("n1", http.MethodPost, "backups?wait=1m", "")
		}
		oldest := j.backups()[0].ID
		j.location.mu.Lock()
		j.location.hook = func(operation string) {
			if operation == "get backups" {
				time.Sleep(3 * time.Second)
			}
		}
		j.location.mu.Unlock()

		assert.Contains(t, j.call("n1", http.MethodGet, "backups", "").Body, "timeout=60s")
		j.ok("n1", http.MethodPost, restoreLatest+"?wait=1m", "")
		restored := j.ok("n1", http.MethodPost, "backups/"+oldest+"/restore?wait=1m", "")
		assert.Equal(t, oldest, decodeResponse[api.Job](t, restored).Backup)
	})
}

// restFor replaces the second for which the jobs of a jobTest rest.
func restFor(d time.Duration) func(*jobs.Config) {
	return func(c *jobs.Config) {
		c.Pace = func(ctx context.Context, _ time.Duration) error { return pacing.Sleep(ctx, d) }
	}
}

func TestJobsYieldToSlowRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rest := func(pressure float64) time.Duration {
			pace := jobPacer(pacing.Throttle{Pressure: func() float64 { return pressure }})
			began := time.Now()
			require.NoError(t, pace(t.Context(), 100*time.Millisecond))
			return time.Since(began)
		}
		assert.Zero(t, rest(1))
		assert.Equal(t, 300*time.Millisecond, rest(2))
	})
}

// Transactions move money between two buckets, which a backup reads a second apart.
func TestBackupJobsAndCommandsHoldWholeTransactions(t *testing.T) {
	startSignalHandling()
	withJobs(t, nil, func(t *testing.T, j *jobTest) {
		for _, bucket := range []string{"a", "b"} {
			j.createBucket(bucket, linearizableSettings)
			j.ok("n1", http.MethodPut, "kv/"+bucket+"/k", `{"n":0}`)
		}
		j.run("backups", "", api.JobSucceeded)

		ctx, stop := context.WithCancel(t.Context())
		var clients sync.WaitGroup
		defer clients.Wait()
		defer stop()
		j.s.delayPeers("n3", 20*time.Millisecond)
		clients.Go(func() {
			for pacing.Sleep(ctx, 20*time.Millisecond) == nil {
				j.call("n3", http.MethodPost, "txn", `[{"bucket":"a","patch":"k","value":{"n":{"$add":-1}}},{"bucket":"b","patch":"k","value":{"n":{"$add":1}}}]`)
			}
		})
		j.run("backups", "", api.JobSucceeded)
		j.run("backups", `{"consistent":true,"max_pause":"2m"}`, api.JobSucceeded)
		byCommand := t.TempDir()
		j.rondo(shell.ExitOK, "backed up 2 keys", "backup", byCommand)
		stop()
		clients.Wait()

		total := func() (sum int) {
			for _, bucket := range []string{"a", "b"} {
				sum += decodeResponse[struct{ N int }](t, j.ok("n1", http.MethodGet, "kv/"+bucket+"/k?raw=true", "")).N
			}
			return sum
		}
		for i, b := range j.backups() {
			j.run("backups/"+b.ID+"/restore", `{"overwrite":true}`, api.JobSucceeded)
			assert.True(t, b.Consistent, "backup %d", i)
			assert.Zero(t, total(), "backup %d", i)
			assert.Empty(t, b.Warnings, "backup %d", i)
		}
		j.rondo(shell.ExitOK, "restored", "restore", byCommand, "--overwrite")
		assert.Zero(t, total())
	})
}

func TestJobCommands(t *testing.T) {
	startSignalHandling()
	publicKey, identityFile := newBackupKey(t)
	recipients, err := backup.ParseRecipients([]string{publicKey})
	require.NoError(t, err)
	withJobs(t, func(c *jobs.Config) {
		c.Users = true
		c.Recipients = recipients
		if c.Name == "n1" {
			c.IdentityFile = identityFile
		}
	}, func(t *testing.T, j *jobTest) {
		j.fill("k")
		j.ok("n1", http.MethodPost, "users/alice", `{"grants":["observe"]}`)
		j.rondo(shell.ExitOK, "succeeded on n1: 3 keys", "job", "backup")
		j.rondo(shell.ExitOK, j.backups()[0].ID, "backup", "list")

		j.ok("n1", http.MethodDelete, "users/alice", "")
		assert.Contains(t, j.call("n2", http.MethodPost, restoreLatest, "").Detail, "--backup-identity-file")
		assert.Contains(t, j.call("n1", http.MethodPost, restoreLatest+"?wait=1m", "").Body, "the users in the backup are not restored")
		j.rondo(shell.ExitOK, "restored 1", "job", "restore", "latest", "--bucket", "a", "--as", "z", "--users")
		j.wantValue("n2", "kv/z/k", `"ak"`)
		j.ok("n1", http.MethodGet, "users/alice", "")

		id := j.start("n2", "backups", "")
		j.rondo(shell.ExitOK, "cancelled", "job", "cancel", id)
		j.rondo(shell.ExitFailure, "an operator cancelled it", "job", "wait", id)
		j.rondo(shell.ExitOK, id, "job")
		j.rondo(shell.ExitOK, `"state":"cancelled"`, "job", "-o", "json")
		j.rondo(shell.ExitNotFound, "no job", "job", "wait", "other")
	})
}

func TestBackupSettingsAreValidated(t *testing.T) {
	for want, config := range map[string]Config{
		"--backup-interval needs --backup-to": {BackupInterval: time.Hour},
		"--backup-users needs --backup-to":    {BackupUsers: true},
		"needs --backup-interval":             {BackupTo: "./backups", BackupConsistent: true},
		"--backup-to: ":                       {BackupTo: "backups"},
		`--backup-keep "7"`:                   {BackupTo: "./backups", BackupKeep: []string{"7"}},
		"not an age public key":               {BackupTo: "./backups", BackupEncryptTo: []string{"key"}},
	} {
		assert.ErrorContains(t, config.validate(), want)
	}
}
