package node

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/jobs"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

func TestConsistentBackupPausesOnlyLinearizableBuckets(t *testing.T) {
	withBackups(t, "cluster 3", func(t *testing.T, b *backupTest) {
		b.options.Consistent = true
		b.createBucket("m", linearizableSettings)
		for _, bucket := range []string{"a", "m", "z"} {
			b.putMany(bucket, 20, 1)
		}
		wantWrites := func(bucket string, status int) {
			assert.Equal(t, status, b.call("n2", http.MethodPut, "kv/"+bucket+"/k", "1").Status, bucket)
			batch := b.ok("n2", http.MethodPost, "kv/"+bucket, `[{"put":"k","value":2}]`)
			assert.Contains(t, batch.Body, fmt.Sprintf(`"status":%d`, status), bucket)
			assert.Equal(t, status, b.call("n2", http.MethodDelete, "kv/"+bucket+"?prefix=x", "").Status, bucket)
			assert.Equal(t, status, b.call("n2", http.MethodPatch, "buckets/"+bucket, `{"ttl":null}`).Status, bucket)
		}
		b.afterPages = []func(){
			func() {
				wantWrites("m", http.StatusServiceUnavailable)
				wantWrites("a", http.StatusOK)
				b.createBucket("new", linearizableSettings)
				wantWrites("new", http.StatusServiceUnavailable)
			},
			func() { wantWrites("m", http.StatusOK) },
		}
		saved, _ := b.backUp()
		require.Empty(t, b.afterPages)

		reader, err := backup.NewReader(b.location, saved, nil)
		require.NoError(t, err)
		for bucket := range saved.Buckets {
			assert.NotEmpty(t, reader.RangesOfBucket(bucket), bucket)
		}
		assert.Positive(t, b.compareWithFull().InheritedKeys)
	})
}

func TestConsistentBackupWithoutLinearizableBucketsDoesNotPause(t *testing.T) {
	withBackups(t, "cluster 3", func(t *testing.T, b *backupTest) {
		b.options.Consistent = true
		b.createBucket("locks", `{"consistency":"linearizable","backup":false}`)
		b.createBucket("z", `{"ttl":"1h"}`)
		b.put("a/k", "1")
		b.do("crash n3", "wait 15s") // a pause needs every node
		saved, _ := b.backUp()
		assert.True(t, saved.Consistent)

		b.afterPages = []func(){func() { b.createBucket("z", linearizableSettings) }}
		saved, _ = b.backUpTo(newSimLocation())
		assert.Equal(t, []string{"z"}, saved.Dropped)
	})
}

// The users are uploaded between the first list of buckets and the pause.
func TestConsistentBackupHoldsTransactionJustBeforePause(t *testing.T) {
	withBackups(t, "cluster 3", func(t *testing.T, b *backupTest) {
		b.options.Consistent = true
		b.createBucket("a", linearizableSettings)
		b.putMany("a", 20, 1)
		b.backUp()

		b.options.Users = true
		transact := sync.OnceFunc(func() {
			b.createBucket("b", linearizableSettings)
			b.ok("n2", http.MethodPost, "txn", `[{"bucket":"a","put":"k","value":1},{"bucket":"b","put":"k","value":1}]`)
		})
		b.location.hook = func(operation string) {
			if operation == "put data" {
				transact()
			}
		}
		saved, values := b.backUp()
		assert.Positive(t, saved.InheritedKeys)
		assert.Contains(t, values, "a/k")
		assert.Contains(t, values, "b/k")
	})
}

func TestConsistentBackupReadsOtherIndexesAfterPause(t *testing.T) {
	withBackups(t, "cluster 3", func(t *testing.T, b *backupTest) {
		b.options.Consistent = true
		b.createBucket("z", linearizableSettings)
		b.put("z/large", strings.Repeat("x", 4<<20)) // a range of its own
		b.putMany("a", 20, 1)
		b.backUp()
		b.put("a/g0/0", "2")
		previous := b.compareWithFull()
		assert.EqualValues(t, 20, previous.InheritedKeys)

		// Damage that appears during the pause is noticed, so the index had not been read yet.
		b.put("a/g1/1", "2")
		index := "data/" + previous.Ranges[1].Index.Base.Name + ".zst"
		b.afterPages = []func(){func() { require.NoError(t, b.location.Remove(t.Context(), index)) }}
		assert.Contains(t, b.compareWithFull().FullReason, "damaged")
	})
}

func TestConsistentBackupLimitsItsPause(t *testing.T) {
	startSignalHandling()
	withJobs(t, restFor(12*time.Second), func(t *testing.T, j *jobTest) {
		j.fillLinearizable()
		id := j.start("n1", "backups", `{"consistent":true}`)
		require.Eventually(t, func() bool { return j.write("n3") != "200" }, time.Minute, 100*time.Millisecond, "the pause begins")
		time.Sleep(api.DefaultMaxPause + time.Second)
		assert.Equal(t, "200", j.write("n3"))
		assert.Contains(t, j.await("n2", id, api.JobFailed).Error, `(30s); allow a longer pause with "max_pause"`)
		assert.Empty(t, j.backups())
		j.rondo(shell.ExitOK, "succeeded", "job", "backup", "--consistent", "--max-pause", "1m")

		j.s.delayPeers("n3", 20*time.Millisecond)
		j.rondo(shell.ExitFailure, "--max-pause", "backup", t.TempDir(), "--consistent", "--max-pause", "1ms")
		assert.Equal(t, "200", j.write("n3"))
		j.rondo(shell.ExitUsage, "only consistent backups", "backup", t.TempDir(), "--max-pause", "1m")
		for _, body := range []string{`{"max_pause":"1m"}`, `{"consistent":true,"max_pause":"0s"}`, `{"consistent":true,"max_pause":"soon"}`} {
			assert.Equal(t, "invalid_argument", j.call("n1", http.MethodPost, "backups", body).Code, body)
		}
	})
}

// Reading all keys takes three seconds.
func TestScheduledConsistentBackupsSurviveFullRead(t *testing.T) {
	withJobs(t, func(c *jobs.Config) {
		c.Interval = time.Minute
		c.Consistent = true
		c.MaxPause = "2s"
	}, func(t *testing.T, j *jobTest) {
		j.fillLinearizable()
		awaitBackups := func(count int) api.Backup {
			for i := 0; len(j.backups()) < count; i++ {
				require.Less(t, i, 40, "there is no further backup")
				time.Sleep(5 * time.Second)
			}
			time.Sleep(5 * time.Second) // for the end of its job
			return j.backups()[count-1]
		}
		assert.False(t, awaitBackups(1).Consistent)
		assert.Contains(t, j.backupMessage(), "--backup-max-pause")
		assert.True(t, awaitBackups(2).Consistent)
		assert.Empty(t, j.backupMessage())
	})
}

func TestPauseIsTemporaryOnEveryRoute(t *testing.T) {
	withJobs(t, restFor(0), func(t *testing.T, j *jobTest) {
		j.fillLinearizable()
		j.makeBackup()
		j.ok("n1", http.MethodPost, "cluster/write-pauses", "")
		for _, r := range []struct{ method, path, body string }{
			{http.MethodPut, "kv/a/k", "1"},
			{http.MethodPatch, "kv/a/k", "{}"},
			{http.MethodDelete, "kv/a/k", ""},
			{http.MethodDelete, "kv/a?all=true", ""},
			{http.MethodPost, "txn", `[{"bucket":"a","put":"k","value":1}]`},
			{http.MethodPost, "import/a", `{"key":"k","value":1}`},
			{http.MethodPut, "buckets/a", linearizableSettings},
			{http.MethodPatch, "buckets/a", `{"ttl":null}`},
			{http.MethodDelete, "buckets/a?drop=true", ""},
			{http.MethodPost, restoreLatest, ""},
		} {
			response := j.call("n2", r.method, r.path, r.body)
			assert.Equal(t, "503 writes_paused not_applied", response.summary(), r)
			assert.Equal(t, "1", response.Header.Get("Retry-After"), r)
		}
	})
}

func TestLocksSurviveShortPause(t *testing.T) {
	withAPI(t, []string{"cluster 1"}, func(t *testing.T, a *apiTest) {
		a.createBucket("locks", linearizableSettings)
		c := a.s.hosts[0].running().api.LocalClient()
		var background sync.WaitGroup
		defer background.Wait()
		pauseFor := func(d time.Duration) {
			pause := decodeResponse[api.WritePause](t, a.ok("n1", http.MethodPost, "cluster/write-pauses", ""))
			background.Go(func() {
				time.Sleep(d)
				a.ok("n1", http.MethodDelete, "cluster/write-pauses/"+pause.ID, "")
			})
		}

		holder, err := c.Lock(t.Context(), "locks", "k", []byte("1"))
		require.NoError(t, err)
		background.Go(func() {
			waiter, err := c.Lock(t.Context(), "locks", "k", []byte("2"))
			if assert.NoError(t, err, "waiter") {
				assert.NoError(t, waiter.Unlock())
			}
		})
		time.Sleep(9900 * time.Millisecond) // the first renewal is almost due
		pauseFor(8 * time.Second)
		time.Sleep(time.Minute)
		assert.NoError(t, holder.Context().Err(), "holder")
		pauseFor(8 * time.Second)
		assert.NoError(t, holder.Unlock(), "release")
	})
}
