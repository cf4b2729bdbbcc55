package node

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/bulk"
)

// fillThreePages gives a bucket more keys than fit in the first page of a listing and the prefetched one.
func (a *apiTest) fillThreePages(bucket string) {
	var lines strings.Builder
	for i := range 2*api.MaxPageKeys + 1 {
		fmt.Fprintf(&lines, `{"key":"k%d","value":1}`+"\n", i)
	}
	a.ok("n1", http.MethodPost, "import/"+bucket, lines.String())
}

func TestBackupLeavesOutBucketDroppedBetweenPages(t *testing.T) {
	for _, kind := range []string{"dropped", "refilled", "incremental"} {
		t.Run(kind, func(t *testing.T) {
			withBackups(t, "cluster 1", func(t *testing.T, b *backupTest) {
				b.put("z/k", "1")
				drop := func() {
					b.ok("n1", http.MethodDelete, "buckets/ci?drop=true", "")
					if kind != "dropped" {
						b.fillThreePages("ci")
					}
				}
				if kind == "incremental" {
					b.backUp()
					b.afterPages = []func(){drop, drop} // it starts again after one or two pages, and meets another drop
				}
				b.fillThreePages("ci")
				b.afterPages = append(b.afterPages, drop)

				saved, values := b.backUp()
				assert.Equal(t, []string{"z/k"}, slices.Sorted(maps.Keys(values)))
				assert.NotContains(t, saved.Buckets, "ci")
				assert.Equal(t, []string{"ci"}, saved.Dropped)
				onDamage := func(err *backup.FileError) { t.Error(err) }
				assert.NoError(t, backup.Verify(t.Context(), b.location, []*backup.Backup{saved}, nil, func(backup.File) {}, onDamage))
				b.compareWithFull()
			})
		})
	}
}

func TestBackupJobSurvivesDrop(t *testing.T) {
	withJobs(t, restFor(10*time.Second), func(t *testing.T, j *jobTest) {
		j.fillThreePages("ci")
		j.ok("n1", http.MethodPut, "kv/z/k", "1")
		id := j.start("n1", "backups", "")
		require.Eventually(t, func() bool { return j.job("n1", id).Progress.Keys > 0 }, time.Minute, time.Second)
		j.ok("n2", http.MethodDelete, "buckets/ci?drop=true", "")
		assert.Contains(t, fmt.Sprint(j.await("n1", id, api.JobSucceeded).Warnings), "bucket ci is left out")

		j.ok("n1", http.MethodDelete, "kv/z/k", "")
		assert.Contains(t, fmt.Sprint(j.run(restoreLatest, "", api.JobSucceeded).Warnings), "lacks bucket ci")
		j.wantValue("n1", "kv/z/k", "1")
		j.wantValue("n1", "kv/ci/k0", noValue)
	})
}

// cursorDamager is a transport that makes every cursor invalid.
type cursorDamager struct{ http.RoundTripper }

func (d cursorDamager) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL.RawQuery = strings.Replace(r.URL.RawQuery, "cursor=", "cursor=x", 1)
	return d.RoundTripper.RoundTrip(r)
}

func TestBackupDoesNotTakeRefusedCursorForDrop(t *testing.T) {
	withBackups(t, "cluster 1", func(t *testing.T, b *backupTest) {
		b.put("ci/k", "1")
		b.ok("n1", http.MethodDelete, "buckets/ci?drop=true", "")
		b.fillThreePages("ci")
		c, err := client.New(client.Config{Nodes: []string{b.s.hosts[0].ip}, Transport: cursorDamager{b.http.Transport}})
		require.NoError(t, err)
		defer c.Close()
		_, err = bulk.Engine{Client: c}.NewBackup(b.location, b.options).Run(t.Context())
		assert.ErrorContains(t, err, "the cursor is invalid")
	})
}
