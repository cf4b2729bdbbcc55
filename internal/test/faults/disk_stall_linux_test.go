//go:build system

package faults

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
)

// freeze makes all writes to a file system hang, until thaw is called or the test ends.
func (c *cluster) freeze(mount string) (thaw func()) {
	c.t.Helper()
	c.must(runProgram("fsfreeze", "-f", mount))
	thaw = sync.OnceFunc(func() { c.must(runProgram("fsfreeze", "-u", mount)) })
	c.t.Cleanup(thaw) // before the nodes are killed: a process blocked on disk I/O cannot exit
	return thaw
}

// F35: one node's disk stalls for 30 s, so that every write to it hangs. Requests through the
// others are unaffected, no acknowledged write is lost, and the node recovers without a restart. It
// detects the stall after five seconds, reports that it is not ready, and forwards writes to
// another owner. Even before that, its clients get a response by their deadline.
func TestStalledDiskAffectsOnlyOneNode(t *testing.T) {
	t.Parallel()
	needMounts(t, "mkfs.ext4", "fsfreeze")
	dir := mountDir(t)
	disk := newImage(t, filepath.Join(dir, "disk.0"), filepath.Join(dir, "mnt"))
	b := withDisk(t, disk.mount)
	b.failed("disk stalled")
	thaw := b.freeze(disk.mount)
	wait(t.Context(), 10*time.Second)
	noticed := time.Now()
	b.notReady(b.victim, "the disk is stalled")
	wait(t.Context(), 20*time.Second)
	thawed := time.Now()
	thaw()
	b.load.note("disk of %s moves again", b.victim.Name)
	b.ready(b.victim)
	b.awaitAllAlive(readyTime)
	b.awaitWrites(b.load, 50)
	b.watch.stop()

	b.watch.checkAvailable("the other nodes", b.watch.between(b.began, thawed, b.others...))
	b.watch.checkResponsive("the node with the stalled disk, from the start", b.watch.between(b.began, thawed, b.victim))
	b.watch.checkAvailable("the node with the stalled disk, once it has noticed", b.watch.between(noticed.Add(slack), thawed, b.victim))
	b.load.mustPass()
}

// F35: a coordinator stores a version before it sends it to the other replicas. If its disk stalls at
// that point, a retry through another owner cannot replace that version, and the key gets two. So imports
// and copies wait for longer than other writes. A restore writes in the same way as a copy.
func TestTransfersWaitForAStalledDisk(t *testing.T) {
	t.Parallel()
	needMounts(t, "mkfs.ext4", "fsfreeze")
	dir := mountDir(t)
	disk := newImage(t, filepath.Join(dir, "disk.0"), filepath.Join(dir, "mnt"))
	c := loopback(t, 3)
	victim := c.nodes[0]
	victim.Data = filepath.Join(disk.mount, "data")
	c.start()

	small := `{"key":"k","value":1}`
	large := fmt.Sprintf(`{"key":"k","padding":%q}`, strings.Repeat("x", 2<<20)) // it needs its own request
	transfers := []struct {
		target string
		args   []string
		input  string
	}{
		{"imported", []string{"import", "imported"}, small},
		{"large", []string{"import", "large", "--key-field", "key"}, large},
		{"copied", []string{"copy", "source", "copied"}, ""},
		{"overwritten", []string{"copy", "source", "overwritten", "--overwrite"}, ""},
	}

	direct, err := adminClient(victim, readyTime)
	require.NoError(t, err)
	defer direct.Close()
	all := direct.With(client.Options{R: "all", W: "all"})
	put := func(bucket, key string) {
		c.until(readyTime, func(ctx context.Context) error {
			_, err := all.Put(ctx, bucket, key, []byte("1"))
			return err
		})
	}
	put("source", "k")
	for _, transfer := range transfers {
		put(transfer.target, "first") // the first write of a bucket would stall before it has a version
	}

	thaw := c.freeze(disk.mount)
	var running sync.WaitGroup
	for _, transfer := range transfers {
		running.Go(func() {
			cmd := exec.CommandContext(t.Context(), binary, append(transfer.args, "--node", victim.URL())...)
			cmd.Stdin = strings.NewReader(transfer.input)
			output, err := cmd.CombinedOutput()
			assert.NoError(t, err, "rondo %v: %s", transfer.args, output)
		})
	}
	wait(t.Context(), 10*time.Second)
	thaw()
	running.Wait()
	c.awaitHealed(readyTime)

	for _, transfer := range transfers {
		versions := 0
		c.until(readyTime, func(ctx context.Context) error {
			object, err := all.Get(ctx, transfer.target, "k")
			if err != nil {
				return err
			}
			versions = len(object.Values)
			return nil
		})
		assert.Equal(t, 1, versions, "number of versions after rondo %v", transfer.args)
	}
}
