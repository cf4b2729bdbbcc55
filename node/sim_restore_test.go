package node

import (
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/cluster/jobs"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

const (
	savedValue  = `{"saved":1,"v":"old"}`
	clientValue = `{"v":"new"}`
	noValue     = "404 key_not_found"
)

var leaderlessBuckets = []string{"siblings", "lww", "merge"}

// prepareCopy creates a bucket of each type, and the bucket "source" with these keys.
func (a *apiTest) prepareCopy(keys ...string) {
	for _, bucket := range leaderlessBuckets {
		a.createBucket(bucket, `{"resolve":"`+bucket+`"}`)
	}
	a.createBucket("linearizable", linearizableSettings)
	for _, key := range keys {
		a.ok("n1", http.MethodPut, "kv/source/"+key, savedValue)
	}
}

// copyWithHook copies the bucket "source" through n1. The hook replaces only the first write.
func (a *apiTest) copyWithHook(target string, hook restoreHook) bulk.WriteCounts {
	calls := 0
	c := clientWithRestoreHook(a, "n1", func(send func() (*http.Response, error)) (*http.Response, error) {
		calls++
		if calls > 1 {
			return send()
		}
		return hook(send)
	})
	result, err := bulk.Engine{Client: c}.NewCopy(bulk.CopyOptions{Source: "source", Target: target}).Run(a.t.Context())
	require.NoError(a.t, err)
	return result.Keys
}

func TestCopyLosesAgainstWritesAfterItsRead(t *testing.T) {
	withTransfer(t, 3, func(t *testing.T, a *apiTest) {
		a.prepareCopy("written", "deleted", "lost", "checked")
		for _, bucket := range append(leaderlessBuckets, "linearizable") {
			path := "kv/" + bucket + "/"
			a.ok("n2", http.MethodDelete, path+"lost", "")
			keys := a.copyWithHook(bucket, func(send func() (*http.Response, error)) (*http.Response, error) {
				a.ok("n1", http.MethodPut, path+"written", clientValue)
				a.ok("n1", http.MethodDelete, path+"deleted", "")
				if bucket == "linearizable" { // this leaves a tombstone, but is not a write
					assert.Equal(t, "precondition_failed", a.call("n1", http.MethodPut, path+"checked", "1", "If-Match", `"1"`).Code)
				}
				return send()
			})
			assert.EqualValues(t, 2, keys.Skipped, bucket)
			a.wantValue("n3", path+"written", clientValue)
			a.wantValue("n3", path+"deleted", noValue)
			a.wantValue("n3", path+"lost", savedValue)
			a.wantValue("n3", path+"checked", savedValue)
		}
	})
}

func TestRetriedCopyDoesNotUndoDelete(t *testing.T) {
	withTransfer(t, 3, func(t *testing.T, a *apiTest) {
		a.prepareCopy("deleted", "kept")
		for _, bucket := range append(leaderlessBuckets, "linearizable") {
			keys := a.copyWithHook(bucket, func(send func() (*http.Response, error)) (*http.Response, error) {
				response, err := send()
				require.NoError(t, err)
				require.NoError(t, response.Body.Close())
				a.ok("n2", http.MethodDelete, "kv/"+bucket+"/deleted", "")
				return nil, io.ErrUnexpectedEOF
			})
			assert.EqualValues(t, 1, keys.Written, bucket)
			a.wantValue("n3", "kv/"+bucket+"/deleted", noValue)
		}
	})
}

func TestCopyLosesAgainstWritesBehindPartition(t *testing.T) {
	withTransfer(t, 3, func(t *testing.T, a *apiTest) {
		a.prepareCopy("written", "deleted")
		for _, bucket := range leaderlessBuckets {
			a.ok("n3", http.MethodDelete, "kv/"+bucket+"/first", "") // the first write needs a majority
		}
		a.do("split n3 / n1 n2")
		a.do("wait 15s")
		for _, bucket := range leaderlessBuckets {
			a.ok("n3", http.MethodPut, "kv/"+bucket+"/written?w=1", clientValue)
			a.ok("n3", http.MethodDelete, "kv/"+bucket+"/deleted?w=1", "")
			a.rondo(shell.ExitOK, "copied 2 keys", "copy", "source", bucket)
		}
		a.do("heal")
		a.do("wait 2m")
		for _, bucket := range leaderlessBuckets {
			written := a.ok("n1", http.MethodGet, "kv/"+bucket+"/written", "")
			assert.Len(t, written.Values, 1, bucket)
			assert.Equal(t, clientValue, written.value(), bucket)
			assert.Contains(t, a.call("n1", http.MethodGet, "kv/"+bucket+"/deleted", "").Body, "never_written", "%s: it is garbage collected", bucket)
		}
	})
}

func TestRestoreBeatsObsoleteWritesOfReturningNode(t *testing.T) {
	withTransfer(t, 3, func(t *testing.T, a *apiTest) {
		a.prepareCopy()
		write := func(node, method, body string, keys ...string) {
			for _, bucket := range leaderlessBuckets {
				for _, key := range keys {
					a.ok(node, method, "kv/"+bucket+"/"+key, body)
				}
			}
		}
		keys := []string{"old-put", "old-delete", "new-put", "new-delete"}
		write("n3", http.MethodPut, `{"v":"first"}`, keys...)
		a.do("split n3 / n1 n2", "wait 15s")
		write("n3", http.MethodPut, `{"v":"obsolete"}`, "old-put?w=1")
		write("n3", http.MethodDelete, "", "old-delete?w=1")
		write("n1", http.MethodPut, savedValue, keys...)
		place := a.backUp()
		write("n3", http.MethodPut, clientValue, "new-put?w=1")
		write("n3", http.MethodDelete, "", "new-delete?w=1")
		write("n1", http.MethodDelete, "", keys...)
		a.rondo(shell.ExitOK, "restored 12 keys", "restore", place)

		a.do("heal", "wait 2m")
		for _, bucket := range leaderlessBuckets {
			path := "kv/" + bucket + "/"
			a.wantValue("n3", path+"old-put", savedValue)
			a.wantValue("n3", path+"old-delete", savedValue)
			a.wantValue("n3", path+"new-put", clientValue)
			a.wantValue("n3", path+"new-delete", noValue)
		}
		assert.Len(t, a.ok("n3", http.MethodGet, "kv/lww/old-put", "").Values, 1)
		assert.Len(t, a.ok("n3", http.MethodGet, "kv/siblings/old-put", "").Values, 2, "as without the restore")
	})
}

func TestCopyKeepsValueThatFastClockHides(t *testing.T) {
	withTransfer(t, 3, func(t *testing.T, a *apiTest) {
		a.prepareCopy("live", "expired")
		for _, bucket := range leaderlessBuckets {
			a.ok("n2", http.MethodPut, "kv/"+bucket+"/live?ttl=30m", clientValue)
			a.ok("n2", http.MethodPut, "kv/"+bucket+"/expired?ttl=1s", clientValue)
		}
		a.do("clock n1 +3600s")
		time.Sleep(1100 * time.Millisecond)
		for _, bucket := range leaderlessBuckets {
			a.rondo(shell.ExitOK, "skipped 1 key", "copy", "source", bucket)
			a.wantValue("n2", "kv/"+bucket+"/live", clientValue)
			a.wantValue("n2", "kv/"+bucket+"/expired", savedValue)
		}
	})
}

// runRestore restores the latest backup, and returns the job, which must succeed.
func (j *jobTest) runRestore(options string) (job api.Job) {
	response := j.ok("n1", http.MethodPost, "backups/latest/restore?wait=1m", options)
	require.NoError(j.t, json.Unmarshal([]byte(response.Body), &job))
	return job
}

func TestRestoreJobReportsSkippedKeys(t *testing.T) {
	startSignalHandling()
	withJobs(t, nil, func(t *testing.T, j *jobTest) {
		for _, key := range []string{"same", "changed", "lost", "expired?ttl=20s"} {
			j.ok("n1", http.MethodPut, "kv/a/"+key, "1")
		}
		j.ok("n1", http.MethodPost, "backups?wait=1m", "")
		j.ok("n1", http.MethodPut, "kv/a/changed", "2")
		j.ok("n1", http.MethodDelete, "kv/a/lost", "")
		time.Sleep(20 * time.Second)

		job := j.runRestore("{}")
		assert.Equal(t, api.JobProgress{Keys: 4, TotalKeys: 4, Restored: 1, Skipped: 1, Unchanged: 1, Expired: 1}, job.Progress)
		assert.Contains(t, strings.Join(job.Warnings, "\n"), `"no_expiry":true with "bucket"`)
		assert.Regexp(t, "will never expire.* affects bucket a", strings.Join(job.Warnings, "\n"))
		j.rondo(shell.ExitOK, "restored 1, 1 already present, 1 with different values, 1 expired", "job", "wait", job.ID)

		assert.Equal(t, "invalid_argument", j.call("n1", http.MethodPost, restoreLatest, `{"no_expiry":true}`).Code)
		j.rondo(shell.ExitUsage, "--no-expiry needs --bucket", "restore", "file:///backups", "--no-expiry")
		j.runRestore(`{"no_expiry":true,"bucket":"a"}`)
		assert.NotContains(t, j.ok("n1", http.MethodGet, "kv/a/expired", "").Body, "expires")
	})
}

func TestCopySurvivesPowerLoss(t *testing.T) {
	withTransfer(t, 1, func(t *testing.T, a *apiTest) {
		a.createBucket("cache", `{"dw":0}`)
		a.ok("n1", http.MethodPut, "kv/source/k", "1")
		a.ok("n1", http.MethodPut, "kv/cache/first?dw=1", "1")
		a.rondo(shell.ExitOK, "copied 1 key", "copy", "source", "cache")
		a.do("power n1", "start n1", "wait 10s")
		a.wantValue("n1", "kv/cache/k", "1")
	})
}

func TestRestoreInReadOnlyMode(t *testing.T) {
	startSignalHandling()
	withJobs(t, func(c *jobs.Config) { c.Users = true }, func(t *testing.T, j *jobTest) {
		var user struct{ Password string }
		created := j.ok("n1", http.MethodPost, "users/app", `{"grants":["manage orders","write orders"]}`)
		require.NoError(t, json.Unmarshal([]byte(created.Body), &user))
		j.createBucket("orders", linearizableSettings)
		j.ok("n1", http.MethodPut, "kv/orders/k", "1")
		j.ok("n1", http.MethodPut, "kv/carts/k", "1")
		j.ok("n1", http.MethodPost, "backups?wait=1m", "")
		place := j.apiTest.backUp()
		j.ok("n1", http.MethodDelete, "users/app", "")
		j.ok("n1", http.MethodDelete, "buckets/orders?drop=true", "")
		j.ok("n1", http.MethodPut, "cluster/read-only", `{"reason":"restoring"}`)

		assert.Equal(t, []string{"app"}, j.runRestore(`{"users":true,"bucket":"carts"}`).CreatedUsers)
		assert.Contains(t, j.ok("n1", http.MethodGet, "buckets/orders", "").Body, "linearizable", "the user can write to this bucket too")
		j.runRestore("{}")
		j.wantValue("n2", "kv/orders/k", "1")
		j.rondo(shell.ExitOK, "restored 1 key", "restore", place, "--bucket", "orders", "--as", "second")

		const restore = `[{"restore":"new","values":[{"value":1}],"ignore_read_only":true}]`
		login := []string{"Authorization", "Bearer " + user.Password}
		assert.Contains(t, j.call("n1", http.MethodPost, "kv/orders", restore, login...).Body, `"code":"read_only"`)
		assert.Equal(t, "read_only", j.call("n1", http.MethodPut, "buckets/orders?ignore_read_only=true", linearizableSettings, login...).Code)
		assert.Contains(t, j.call("n1", http.MethodPost, "kv/orders", `[{"restore":"new","values":[{"value":1}]}]`).Body, `"code":"read_only"`, "as an import sends it")
	})
}

func TestRestoreOfDamagedFileNamesBucketsAndSubstitute(t *testing.T) {
	withTransfer(t, 1, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "kv/carts/k", "1")
		a.ok("n1", http.MethodPut, "kv/orders/k", "1")
		place := a.backUp()
		a.ok("n1", http.MethodPut, "kv/orders/new", "1")
		a.backUp()
		a.backUp() // it shares all files with the second
		dir := filepath.Join(a.s.dir, "backup")
		catalog, err := backup.ReadCatalog(t.Context(), store.Dir(dir))
		require.NoError(t, err)
		damage := func(file backup.File) {
			paths, err := filepath.Glob(filepath.Join(dir, "data", file.Name+"*"))
			require.NoError(t, err)
			require.NoError(t, os.Truncate(paths[0], 1))
		}

		first := catalog[0].Backup
		for file := range catalog[2].Backup.Files() {
			if !first.Files()[file] {
				damage(file)
			}
		}
		a.rondo(shell.ExitFailure, "--at "+first.Name(), "restore", place)
		a.rondo(shell.ExitOK, "2 already present", "restore", place, "--at", first.Name())

		damage(first.Ranges[0].File)
		out := a.rondo(shell.ExitFailure, "affects carts and orders", "restore", place)
		assert.Contains(t, out, "no other backup")
	})
}
