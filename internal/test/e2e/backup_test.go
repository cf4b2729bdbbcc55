//go:build system

package e2e

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/test/effort"
)

// backups is a backup directory and the cluster that it belongs to.
type backups struct {
	t      *testing.T
	folder string
	nodes  string
}

func newBackups(t *testing.T, nodes ...*process) *backups {
	t.Helper()
	var urls []string
	for _, p := range nodes {
		urls = append(urls, p.url)
	}
	return &backups{t, t.TempDir(), strings.Join(urls, ",")}
}

func (b *backups) url() string { return "file://" + filepath.ToSlash(b.folder) }

// run runs a command against the cluster, and returns its output.
func (b *backups) run(args ...string) string {
	b.t.Helper()
	cmd := exec.CommandContext(b.t.Context(), binary, args...)
	cmd.Env = append(os.Environ(), "RONDO_NODE="+b.nodes)
	var errs strings.Builder
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		b.t.Fatalf("%v: %v\n%s%s", args, err, out, errs.String())
	}
	return string(out)
}

// sum returns the number of keys in a bucket, and a digest of the keys and their values.
func (b *backups) sum(bucket string) string {
	b.t.Helper()
	lines := strings.SplitAfter(b.run("export", bucket), "\n")
	slices.Sort(lines)
	return fmt.Sprintf("%d %x", len(lines)-1, sha256.Sum256([]byte(strings.Join(lines, ""))))
}

// size returns the total size of all backups in bytes.
func (b *backups) size() (bytes int64) {
	b.t.Helper()
	err := filepath.WalkDir(b.folder, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		info, err := entry.Info()
		if err == nil {
			bytes += info.Size()
		}
		return err
	})
	require.NoError(b.t, err)
	return bytes
}

// An incremental backup after few changes is small. Restoring a backup of three nodes into a
// cluster of five gives identical data.
func TestRestoreIntoAnotherCluster(t *testing.T) {
	t.Parallel()
	keys := effort.PickNightly(5_000, 1_000_000)
	three := startCluster(t, 3)
	fill(t, keys, 100, three...)
	b := newBackups(t, three...)
	backup := func() int64 {
		began, before := time.Now(), b.size()
		t.Log(b.run("backup", b.url()))
		t.Logf("%d bytes more after %v", b.size()-before, time.Since(began))
		return b.size() - before
	}
	b.run("export", "many", "--consistency", "all") // a replica that catches up later would count as a change
	first := backup()
	c := connect(t, three...)
	changes := effort.PickNightly(10, 100)
	for i := range changes {
		_, err := c.Update(t.Context(), "many", fmt.Sprintf("key%012d", i*keys/changes),
			func([]api.Value) ([]byte, error) { return []byte("changed"), nil })
		require.NoError(t, err)
	}
	if second := backup(); second*100 > first {
		t.Errorf("the first backup has %d bytes, the second %d: want at most 1 %%", first, second)
	}
	want := b.sum("many")
	if !strings.HasPrefix(want, fmt.Sprint(keys, " ")) {
		t.Fatalf("got %s, want %d keys", want, keys)
	}
	for _, p := range three {
		p.kill()
	}
	five := startCluster(t, 5)
	b.nodes = five[4].url
	t.Log(b.run("restore", b.url()))
	if got := b.sum("many"); got != want {
		t.Errorf("after the restore: %s, before: %s", got, want)
	}
}

// deleteCarts makes a backup of a bucket, and deletes the bucket.
func (env *recipeEnv) deleteCarts() {
	env.t.Helper()
	env.backups.run("copy", "many", "carts")
	env.carts = env.backups.sum("carts")
	env.backups.run("job", "backup")
	env.backups.run("empty", "carts", "--yes")
}

// checkCartsRestored checks that the bucket has its original contents.
func (env *recipeEnv) checkCartsRestored() {
	env.t.Helper()
	if got := env.backups.sum("carts"); got != env.carts {
		env.t.Errorf("the carts are %s, want %s", got, env.carts)
	}
}

// connect returns a client for all these nodes that starts at the first one.
func connect(t *testing.T, nodes ...*process) *client.Client {
	t.Helper()
	config := client.Config{Timeout: 5 * time.Second}
	for _, p := range nodes {
		config.Nodes = append(config.Nodes, p.url)
	}
	c, err := client.New(config)
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c.Prefer(0)
}
