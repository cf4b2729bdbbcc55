package node

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

func TestRestoreOfNamedKeys(t *testing.T) {
	startSignalHandling()
	withJobs(t, nil, func(t *testing.T, j *jobTest) {
		j.createBucket("bank", linearizableSettings)
		j.createBucket("b", `{"resolve":"lww"}`)
		j.ok("n1", http.MethodPut, "kv/bank/user1", "1")
		for _, key := range []string{"user1", "user10", "user11", "user2"} {
			j.ok("n1", http.MethodPut, "kv/b/"+key, "1")
		}
		j.ok("n1", http.MethodPost, "backups?wait=1m", "")
		place := j.apiTest.backUp()
		for _, key := range []string{"user1", "user10", "user2"} {
			j.ok("n1", http.MethodPut, "kv/b/"+key, "2")
		}
		j.ok("n1", http.MethodDelete, "kv/b/user11", "")

		out := j.rondo(shell.ExitOK, "would restore b/user11\n", "restore", place, "--bucket", "b", "--prefix", "user1", "--overwrite", "--dry-run")
		assert.NotContains(t, out, "user2")
		assert.NotContains(t, out, "transaction")
		job := j.runRestore(`{"bucket":"b","keys":["user1","user11"],"overwrite":true,"dry_run":true}`)
		assert.ElementsMatch(t, []string{"b/user1", "b/user11"}, job.WouldRestore)

		j.rondo(shell.ExitOK, "restored 1 key", "restore", place, "--bucket", "b", "--key", "user1", "--overwrite")
		j.rondo(shell.ExitNotFound, "key usr1 of b is not in the backup", "restore", place, "--bucket", "b", "--key", "usr1")
		j.rondo(shell.ExitFailure, "key usr1 of b is not in the backup", "job", "restore", "latest", "--bucket", "b", "--key", "user2", "--key", "usr1", "--overwrite")
		for key, want := range map[string]string{"user1": "1", "user2": "1", "user10": "2", "user11": "404 key_not_found"} {
			j.wantValue("n2", "kv/b/"+key, want)
		}
		j.run("backups", "", api.JobSucceeded) // a narrow restore that fails does not suspend backups

		for _, body := range []string{
			`{"keys":["k"]}`, `{"bucket":"b","keys":[]}`, `{"bucket":"b","keys":[""]}`, `{"bucket":"b","keys":["k"],"prefix":"k"}`,
			`{"changed_since":"noon"}`, `{"changed_since":"2999-01-01"}`, `{"changed_since":"1m","changed_until":"2m"}`,
			`{"bucket":"b","as":"c","changed_since":"1m"}`,
		} {
			assert.Equal(t, "invalid_argument", j.call("n1", http.MethodPost, restoreLatest, body).Code, body)
		}
	})
}

func TestRestoreOfKeysChangedInInterval(t *testing.T) {
	startSignalHandling()
	buckets := map[string]string{"lww": `{"resolve":"lww"}`, "merge": mergeSettings, "linear": linearizableSettings}
	for _, isJob := range []bool{false, true} {
		t.Run(fmt.Sprint("job=", isJob), func(t *testing.T) {
			withJobs(t, nil, func(t *testing.T, j *jobTest) {
				const old, changed, deleted = `{"v":1}`, `{"v":2}`, "404 key_not_found"
				for bucket, settings := range buckets {
					j.createBucket(bucket, settings)
					for _, key := range []string{"before", "during", "after"} {
						j.ok("n1", http.MethodPut, "kv/"+bucket+"/"+key, old)
						j.ok("n1", http.MethodPut, "kv/"+bucket+"/deleted-"+key, old)
					}
				}
				change := func(key string) time.Time {
					for bucket := range buckets {
						j.ok("n1", http.MethodPut, "kv/"+bucket+"/"+key, changed)
						j.ok("n1", http.MethodDelete, "kv/"+bucket+"/deleted-"+key, "")
					}
					j.do("wait 2s")
					return time.Now().Add(-time.Second)
				}
				backUp := func() []string {
					if isJob {
						j.ok("n1", http.MethodPost, "backups?wait=1m", "")
						return []string{"job", "restore", "latest"}
					}
					return []string{"restore", j.apiTest.backUp()}
				}

				backUp()
				j.do("crash n3") // which keeps the tombstones
				j.do("wait 10s") // a write that is forwarded to it would fail
				since := change("before")
				until := change("during")
				change("after")
				restore := backUp() // it has the bad values, and must not be chosen
				j.rondo(shell.ExitOK, "changed at other times", append(restore, "--overwrite", "--changed-since", since.Format(time.RFC3339Nano), "--changed-until", time.Since(until).String())...)
				for bucket := range buckets {
					for key, want := range map[string]string{"before": changed, "during": old, "after": changed, "deleted-before": deleted, "deleted-during": old, "deleted-after": deleted} {
						j.wantValue("n1", "kv/"+bucket+"/"+key, want)
					}
				}
			})
		})
	}
}

func TestRestoreWithOnlyAnEndChoosesAnEarlierBackup(t *testing.T) {
	startSignalHandling()
	withJobs(t, nil, func(t *testing.T, j *jobTest) {
		j.createBucket("b", `{"resolve":"lww"}`)
		for _, value := range []string{"1", "2"} {
			j.ok("n1", http.MethodPut, "kv/b/k", value)
			j.do("wait 10s")
			j.ok("n1", http.MethodPost, "backups?wait=1m", "")
			j.do("wait 2s")
		}
		j.runRestore(`{"changed_until":"7s","overwrite":true}`)
		j.wantValue("n1", "kv/b/k", "1")
	})
}

func TestRestoreNamesKeysDeletedAtUnknownTimes(t *testing.T) {
	withTransfer(t, 1, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "kv/b/k", "1")
		place := a.backUp()
		a.do("wait 10s")
		a.ok("n1", http.MethodDelete, "kv/b/k", "")
		a.do("wait 5m")
		a.rondo(shell.ExitFailure, "key k of b: it was deleted at an unknown time", "restore", place, "--changed-since", "1m")
		a.rondo(shell.ExitFailure, "with neither the times nor --overwrite", "restore", place, "--changed-until", "1m", "--dry-run")
		a.wantValue("n1", "kv/b/k", "404 key_not_found")
		a.rondo(shell.ExitOK, "restored 1 key", "restore", place, "--changed-since", "1h")
	})
}
