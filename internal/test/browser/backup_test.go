package browser

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// stalledS3 starts an S3 server with the bucket "safe", whose uploads hang until release is called.
func stalledS3(t *testing.T) (url string, release func()) {
	backend := s3mem.New()
	require.NoError(t, backend.CreateBucket("safe"))
	s3 := gofakes3.New(backend).Server()
	released := make(chan struct{})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut {
			<-released
		}
		s3.ServeHTTP(w, r)
	}))
	release = sync.OnceFunc(func() { close(released) })
	t.Cleanup(server.Close)
	t.Cleanup(release)
	return server.URL, release
}

// An admin cancels a backup, makes another, and restores it in several ways.
func TestBackupAndRestore(t *testing.T) {
	t.Parallel()
	s3, release := stalledS3(t)
	node := cluster(t, 1, func(all []*proc.Process) {
		all[0].Args = append(all[0].Args, "--backup-to", "s3://safe/rondo")
		all[0].Env = append(all[0].Env, "AWS_ENDPOINT_URL="+s3, "AWS_REGION=eu-west-1", "AWS_ACCESS_KEY_ID=key", "AWS_SECRET_ACCESS_KEY=s3cr3t")
	})[0].URL()
	value := func(key string) string { return request(t, "GET", node+"/v1/kv/"+key+"?raw=true", "") }
	request(t, "PUT", node+"/v1/kv/carts/alice", "tea")
	request(t, "PUT", node+"/v1/kv/carts/bob", "milk")
	assert.NotContains(t, request(t, "GET", node+"/v1/node", ""), "s3cr3t")

	b := open(t, node+"/#/backups")
	b.shows("No backups yet.")
	b.press("Back up now")
	b.shows("Backup: running")
	b.inspect("backup-running")
	b.press("Cancel the job")
	b.answer("Cancel the job")
	b.shows("Backup: cancelled")

	release()
	b.press("Back up now")
	b.shows("Backup: succeeded")
	b.shows("Recent:")
	b.shows("Restore …")
	b.inspect("backup-done")

	request(t, "DELETE", node+"/v1/kv/carts/alice", "")
	request(t, "PUT", node+"/v1/kv/carts/bob", "coffee")
	b.press("Restore …")
	b.press("Dry run")
	b.shows("Dry run for all buckets: succeeded")
	b.shows("1 would be restored")
	b.press("Restore")
	b.answer("Restore")
	b.shows("Restore of all buckets: succeeded")
	b.shows("2 of 2 keys read, 1 restored, 1 skipped (changed since the backup).")
	assert.Equal(t, "tea", value("carts/alice"))
	assert.Equal(t, "coffee", value("carts/bob"))

	b.press("Restore …")
	b.fill("Bucket", "carts")
	b.fill("Into bucket", "old-carts")
	b.fill("Key prefix", "b")
	b.inspect("restore")
	b.press("Restore")
	b.answer("Restore")
	b.shows("Restore of prefix b of bucket carts as old-carts: succeeded")
	assert.Equal(t, "milk", value("old-carts/bob"))

	b.press("Restore …")
	b.fill("Bucket", "carts")
	b.tick("Overwrite keys that now have a different value")
	b.press("Restore")
	b.fill("Type", "overwrite")
	b.answer("Restore")
	b.shows("Restore of bucket carts: succeeded")
	assert.Equal(t, "milk", value("carts/bob"))
}

// A cluster that encrypts its backups inherits the location of one that did not.
func TestKeepDeleteAndTakeOverBackups(t *testing.T) {
	t.Parallel()
	location := t.TempDir()
	startNode := func(args ...string) string {
		return cluster(t, 1, func(all []*proc.Process) {
			all[0].Args = append(all[0].Args, "--backup-to", location)
			all[0].Args = append(all[0].Args, args...)
		})[0].URL()
	}
	damage := func(pattern string) {
		files, err := filepath.Glob(filepath.Join(location, pattern))
		require.NoError(t, err)
		require.NotEmpty(t, files)
		for _, file := range files {
			require.NoError(t, os.Truncate(file, 10))
		}
	}
	former := startNode()
	request(t, "PUT", former+"/v1/kv/carts/alice", "tea")
	request(t, "POST", former+"/v1/backups?wait=1m", "")
	timeOfDay := time.Now().UTC().Add(12 * time.Hour).Format("15:04")
	node := startNode("--backup-interval", "24h", "--backup-time", timeOfDay, "--backup-encrypt-to", "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p")

	b := open(t, node+"/#/backups", "409")
	b.shows("at " + timeOfDay + " UTC")
	b.shows("From another cluster")
	b.press("Restore …")
	b.press("Dry run")
	b.shows("is not encrypted")
	b.tick("Trust this unencrypted backup, even if the nodes encrypt theirs")
	b.press("Dry run")
	b.shows("1 would be restored")
	b.press("Close")

	b.press("Keep or delete …")
	b.fill("Keep until", "2999-12-31")
	b.press("Keep")
	b.shows("Nothing was changed.")
	b.tick("Force it, even if the location belongs to another cluster")
	b.inspect("backup-keep")
	b.press("Keep")
	b.shows("Kept until 2999-12-31")

	damage("data/*")
	b.press("Back up now")
	b.shows("Backup: failed")
	b.tick("Force it: take the location over, and accept missing data")
	b.press("Back up now")
	b.answer("Back up")
	b.shows("Backup: succeeded")
	b.shows("Damaged")
	b.inspect("backup-damaged")

	deleteNewest := func() {
		b.press("Keep or delete …")
		b.press("Delete")
		b.fill("Type", "delete")
		b.answer("Delete")
	}
	deleteNewest()
	b.until(`document.querySelectorAll('tbody tr').length === 1`)
	b.shows("Deletion of the backup of")

	damage("backups/*Z-*.json")
	b.press("Keep or delete …")
	b.press("Release")
	b.answer("Release")
	b.shows("The backup was released.")
	b.shows("cannot be used")
	deleteNewest()
	b.shows("No backups yet.")
}
