package node

import (
	"maps"
	"net/http"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

func (a *apiTest) bucketList(node string) api.Buckets {
	a.t.Helper()
	return decodeResponse[api.Buckets](a.t, a.ok(node, http.MethodGet, "buckets", ""))
}

// n1 has missed the bucket, n2 has lost it, and n3 is down.
func TestBucketListCountsNoRecoveringReplica(t *testing.T) {
	withBackups(t, "set hints=off exchange=off; cluster 3", func(t *testing.T, b *backupTest) {
		b.createBucket("old", `{"resolve":"lww"}`)
		b.put("old/k", "1")
		saved, _ := b.backUp()
		b.do("drain n1")
		b.ok("n3", http.MethodPut, "kv/orders/k", "1")
		b.do("lose n2", "drain n3", "start n1", "start n2", "wait 15s")
		require.True(t, b.bucketList("n1").Partial)
		_, err := b.run(b.location)
		require.ErrorContains(t, err, "some buckets may be missing")

		// These would give the bucket resolve=lww, as if it were new.
		engine := bulk.Engine{Client: b.s.hosts[0].running().api.LocalClient(), Terms: bulk.APITerms}
		restore, err := engine.NewRestore(b.location, saved, bulk.RestoreOptions{RestoreRequest: api.RestoreRequest{Bucket: "old", As: "orders"}})
		require.NoError(t, err)
		_, err = restore.Run(t.Context())
		require.ErrorContains(t, err, "cannot tell whether bucket orders exists")
		_, err = engine.NewCopy(bulk.CopyOptions{Source: "old", Target: "orders"}).Run(t.Context())
		require.ErrorContains(t, err, "cannot tell whether bucket orders exists")

		b.do("start n3")
		_, values := b.backUp()
		assert.Contains(t, values, "orders/k")
	})
}

// A bucket with only local writes may be in a single region.
func TestBucketListNeedsQuorumInEachRegion(t *testing.T) {
	withBackups(t, "regions eu=3 us=1", func(t *testing.T, b *backupTest) {
		b.do("crash n2", "wait 15s")
		assert.False(t, b.bucketList("n1").Partial)
		b.do("start n2", "cut-region us", "wait 15s")
		assert.True(t, b.bucketList("n1").Partial)
	})
}

func TestExcludedBucketNeedsNoQuorum(t *testing.T) {
	startSignalHandling()
	withJobs(t, nil, func(t *testing.T, j *jobTest) {
		j.fill("k")
		j.createBucket("cache", `{"n":1}`)
		j.createBucket("thumbnails", `{"n":2}`)
		j.ok("n1", http.MethodPut, "kv/thumbnails/k", "1")
		j.do("crash n3")
		failed := j.run("backups", "", api.JobFailed)
		assert.Contains(t, failed.Error, "buckets cache and thumbnails")
		assert.Contains(t, failed.Error, `{"backup":false}`)
		assert.Zero(t, failed.Progress)

		j.ok("n1", http.MethodPatch, "buckets/cache", `{"backup":false}`)
		j.ok("n1", http.MethodPatch, "buckets/thumbnails", `{"backup":false}`)
		j.run("backups", "", api.JobSucceeded)
		j.run("backups", "", api.JobSucceeded)
		assert.EqualValues(t, 3, j.backups()[1].InheritedKeys)
		j.rondo(shell.ExitOK, "3 (excludes cache and thumbnails)", "backup", "list")

		j.do("start n3", "reconnected", "wait 15s")
		settings := j.ok("n1", http.MethodGet, "buckets/thumbnails", "").Body
		j.ok("n1", http.MethodDelete, "buckets/thumbnails?drop=true", "")
		assert.Contains(t, j.call("n1", http.MethodPost, restoreLatest, `{"bucket":"thumbnails"}`).Detail, "was excluded")
		restore := j.run(restoreLatest, "", api.JobSucceeded)
		assert.Contains(t, restore.Warnings, "the backup has the settings, but no keys, of the excluded buckets cache and thumbnails")
		assert.Equal(t, settings, j.ok("n1", http.MethodGet, "buckets/thumbnails", "").Body)
	})
}

func TestIncrementalBackupsFollowExclusion(t *testing.T) {
	withBackups(t, "cluster 3", func(t *testing.T, b *backupTest) {
		// setDuringBackup changes the setting of b after a has been read, and returns the saved keys.
		setDuringBackup := func(value string, wantExcluded ...string) []string {
			b.put("a/k", "2")
			b.afterPages = []func(){func() { b.ok("n1", http.MethodPatch, "buckets/b", `{"backup":`+value+`}`) }}
			saved, values := b.backUp()
			require.Empty(t, b.afterPages)
			assert.ElementsMatch(t, wantExcluded, saved.ExcludedBuckets())
			return slices.Sorted(maps.Keys(values))
		}
		b.putMany("a", 1, 1)
		b.put("b/k", "1")
		b.backUp()

		assert.Contains(t, setDuringBackup("false"), "b/k")
		assert.Contains(t, b.compareWithFull().FullReason, "excluded")
		b.putMany("a", 20, 1) // so that one replaced value is a small share
		b.backUp()
		assert.NotContains(t, setDuringBackup("true", "b"), "b/k")
		assert.Positive(t, b.compareWithFull().InheritedKeys)
	})
}
