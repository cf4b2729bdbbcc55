package cli

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

func TestBackupOfDroppedBuckets(t *testing.T) {
	t.Parallel()
	c, run := realCluster(t)
	put, want := keysOf(t, c)
	place := t.TempDir()
	put("a", "k", "v", client.Options{})
	put("gone", "k", "v", client.Options{})
	run(shell.ExitOK, "backed up 2 keys", "backup", place)

	// A restore from a backup that was made after the drop must not report success.
	run(shell.ExitOK, "Dropped", "buckets", "drop", "gone", "--yes")
	run(shell.ExitOK, "backed up 1 key", "backup", place)
	run(shell.ExitNotFound, "has no bucket gone", "restore", place, "--bucket", "gone")

	stored, err := c.Get(t.Context(), "a", "k")
	require.NoError(t, err)
	node, err := url.Parse(stored.From)
	require.NoError(t, err)
	// recreateAt returns the URL of a proxy that replaces the merge bucket "b" with a plain one, just
	// before the first request for a path.
	recreateAt := func(path string) string {
		merge := api.DefaultBucket
		merge.Resolve = "merge"
		require.NoError(t, c.DropBucket(t.Context(), "b"))
		_, err := admin.SetBucket(t.Context(), c, "b", merge)
		require.NoError(t, err)
		recreate := sync.OnceFunc(func() {
			assert.NoError(t, c.DropBucket(t.Context(), "b"))
			put("b", "k", "not JSON", client.Options{})
		})
		proxy := httputil.NewSingleHostReverseProxy(node)
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == path {
				recreate()
			}
			proxy.ServeHTTP(w, r)
		}))
		t.Cleanup(server.Close)
		return server.URL
	}

	// The keys of the new bucket could not be restored with the settings of the old one.
	run(shell.ExitOK, "backed up 2 keys", "backup", place, "--node", recreateAt("/v1/kv/a"))
	run(shell.ExitOK, "restored 1 key", "restore", place, "--bucket", "b", "--as", "copy")
	want("copy", "k", "not JSON")
	run(shell.ExitOK, "bucket b is left out", "backup", place, "--node", recreateAt("/v1/kv/b"))
	run(shell.ExitNotFound, "has no bucket b", "restore", place, "--bucket", "b")
	run(shell.ExitOK, "lacks bucket b", "restore", place)
}

// Neither another name nor the default settings give an application its linearizable bucket back.
func TestRestoreOfBucketThatAWriteHasRecreated(t *testing.T) {
	t.Parallel()
	c, run := realCluster(t)
	put, want := keysOf(t, c)
	place := t.TempDir()
	run(shell.ExitOK, "", "buckets", "set", "stock", "--consistency", "linearizable")
	put("stock", "tea", "1", client.Options{})
	run(shell.ExitOK, "backed up 1 key", "backup", place)
	require.NoError(t, c.DropBucket(t.Context(), "stock"))
	put("stock", "milk", "2", client.Options{})

	run(shell.ExitFailure, "drop it, and restore again", "restore", place)

	require.NoError(t, c.DropBucket(t.Context(), "stock"))
	run(shell.ExitOK, "restored 1 key", "restore", place)
	want("stock", "tea", "1")
}

func TestBackupOfExcludedBucket(t *testing.T) {
	t.Parallel()
	c, run := realCluster(t)
	put, _ := keysOf(t, c)
	place := t.TempDir()
	put("cache", "k", "v", client.Options{})
	run(shell.ExitOK, "BACKUP", "buckets", "set", "cache", "--backup=false")
	run(shell.ExitOK, "BACKUP", "buckets", "set", "cache", "--ttl", "1h")
	run(shell.ExitOK, "excluded the keys of cache", "backup", place)
	run(shell.ExitOK, "", "buckets", "set", "cache", "--backup")
	run(shell.ExitOK, "backed up 1 key", "backup", place)
}

// The lines that a checkpoint counts as done are gone once their bucket was dropped.
func TestCheckpointOfDroppedBucket(t *testing.T) {
	t.Parallel()
	_, run := realCluster(t)
	file := writeLines(t, 3)
	for _, consistency := range []string{"quorum", "linearizable"} {
		bucket := consistency
		resume := []string{"import", bucket, file, "--key-field", "k", "--resume", filepath.Join(t.TempDir(), "checkpoint")}
		run(shell.ExitOK, "", "buckets", "set", bucket, "--consistency", consistency)
		run(shell.ExitOK, "imported 3 records", resume...)
		run(shell.ExitOK, "imported 0 records", resume...)

		run(shell.ExitOK, "Dropped", "buckets", "drop", bucket, "--yes")
		run(shell.ExitOK, "", "buckets", "set", bucket, "--consistency", consistency)
		run(shell.ExitUsage, "remove it to start over", resume...)
	}
}
