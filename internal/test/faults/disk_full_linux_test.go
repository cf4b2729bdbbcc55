//go:build system

package faults

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/inspect"
)

// ballast fills the file system of dir with one file until only left bytes are free, and returns
// its path.
func ballast(dir string, left int) (path string, err error) {
	path = filepath.Join(dir, "ballast")
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return "", fmt.Errorf("make ballast: %w", err)
	}
	block := bytes.Repeat([]byte{1}, 4096)
	size := int64(0)
	for err == nil {
		var n int
		n, err = f.Write(block)
		size += int64(n)
	}
	if errors.Is(err, syscall.ENOSPC) {
		err = f.Truncate(max(0, size-int64(left)))
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return "", fmt.Errorf("write ballast: %w", err)
	}
	return path, nil
}

// brokenDisk is the fixture of the disk failure tests: a cluster, its load and the shared
// assertions.
type brokenDisk struct {
	*cluster
	victim *proc.Process
	others []*proc.Process
	load   *load
	watch  *prober
	began  time.Time
}

// withDisk starts a cluster of three whose last node has its data in dir, under load.
func withDisk(t *testing.T, dir string) *brokenDisk {
	t.Helper()
	c := loopback(t, 3)
	b := &brokenDisk{cluster: c, victim: c.nodes[2], others: c.nodes[:2]}
	b.victim.Data = filepath.Join(dir, "data")
	c.start()
	b.load = c.newLoad(func(config *verify.Config) { config.Bucket = loadBucket })
	b.load.begin()
	c.awaitWrites(b.load, 50)
	return b
}

// failed records the time at which the disk started to fail.
func (b *brokenDisk) failed(what string) {
	b.t.Helper()
	b.watch = b.cluster.watch(b.nodes...)
	b.load.note("%s of %s", what, b.victim.Name)
	b.began = time.Now()
}

// write writes 16 KiB of incompressible data through another node. The victim receives it as a
// replica.
func (b *brokenDisk) write(ctx context.Context, key string) error {
	one,
		err := client.New(client.Config{
		Nodes:   []string{b.others[0].URL()},
		Timeout: 2 * time.Second,
	})
	if err != nil {
		return err
	}
	defer one.Close()
	_, err = one.With(client.Options{ContentType: "text/plain"}).Put(ctx, "filling", key, bulkValue(key))
	return err
}

// fill writes through another node until told returns nil, which means that the victim's disk is
// full or has failed.
func (b *brokenDisk) fill(told func(ctx context.Context) error) {
	b.t.Helper()
	n := 0
	b.until(readyTime, func(ctx context.Context) error {
		for range 10 {
			n++
			if err := b.write(ctx, fmt.Sprint("filling-", n)); err != nil {
				return err
			}
		}
		return told(ctx)
	})
}

// full returns nil if a node's "disk full" status equals want.
func full(ctx context.Context, p *proc.Process, want bool) error {
	a, err := inspect.Ask(ctx, adminAPI(p), admin.NodeStatusWithPartitions)
	if err == nil && a.Disk.Full != want {
		err = fmt.Errorf("%s: %+v, want full %v", p.Name, a.Disk, want)
	}
	return err
}

// serve runs the clients for a while. It checks that the other nodes serve normally, that reads
// through the victim succeed, and that the victim's rejections are explicit.
func (b *brokenDisk) serve() {
	b.t.Helper()
	from := time.Now()
	b.until(readyTime, func(context.Context) error { // enough requests to measure a 99 % success rate
		if n := len(b.watch.between(from, time.Now(), b.victim)); n < 100 {
			return fmt.Errorf("%d requests through %s", n, b.victim.Name)
		}
		return nil
	})
	b.watch.stop()
	b.watch.checkAvailable("the other nodes from the first failure on", b.watch.between(b.began, time.Now(), b.others...))
	var reads []probeResult
	refused := map[string]int{}
	for _, s := range b.watch.between(from, time.Now(), b.victim) {
		if !s.Write {
			reads = append(reads, s)
		} else if !s.ok() {
			refused[fmt.Sprint(s.Status, " ", s.Code, " ", s.Outcome)]++
			assert.GreaterOrEqual(b.t, s.Status, 500, s)
			assert.Contains(b.t, []string{"not_applied", "unknown"}, s.Outcome, s)
			assert.LessOrEqual(b.t, s.Took, probeTimeout+slack, s)
		}
	}
	b.watch.checkAvailable("reads through the node with the broken disk", reads)
	b.t.Logf("writes refused by the node with the broken disk: %v", refused)
}

// F31: one node's disk fills up. Below its reserve the node rejects writes but still serves reads,
// and the others continue. When space is freed it accepts writes again and catches up, without a
// restart or read repair. The same holds if another process fills the disk completely, so that the
// journal cannot be written.
func TestFullDiskAffectsOnlyOneNode(t *testing.T) {
	t.Parallel()
	needMounts(t)
	dir := filepath.Join(mountDir(t), "full")
	mountTmpfs(t, dir, "64m")
	b := withDisk(t, dir)
	pid := b.victim.PID()
	for _, round := range []struct {
		name string
		left func(reserve int64) int // free bytes to leave
	}{
		{"disk down to its reserve", func(reserve int64) int { return int(reserve) + 1<<20 }},
		{"disk full to the last byte", func(int64) int { return 0 }},
	} {
		reserve := b.nodeStatus(b.victim).Disk.ReserveBytes
		require.GreaterOrEqual(t, reserve, int64(1<<20), "the reserve on a disk of 64 MiB")
		require.LessOrEqual(t, reserve, int64(16<<20), "the reserve on a disk of 64 MiB")
		b.failed(round.name)
		filler, err := ballast(dir, round.left(reserve))
		b.must(err)
		b.fill(func(ctx context.Context) error { return full(ctx, b.victim, true) })
		b.serve()
		m, err := adminAPI(b.victim).Metrics(t.Context())
		b.must(err)
		assert.Equal(t, 1.0, m.Sum("rondo_disk_full"), "rondo_disk_full")
		b.must(os.Remove(filler))
		freed := time.Now()
		b.until(readyTime, func(ctx context.Context) error { return full(ctx, b.victim, false) })
		b.ready(b.victim)
		b.load.end() // writes in flight would make the trees differ briefly
		b.load.note("%s: full no longer after %v, equal after %v more", round.name,
			time.Since(freed).Round(time.Millisecond), b.awaitInSync(repairTime).Round(time.Millisecond))
		b.load.begin()
		b.awaitHealed(repairTime)
		if b.victim.PID() != pid {
			t.Errorf("%s was restarted: process %d, then %d", b.victim.Name, pid, b.victim.PID())
		}
	}
	b.awaitWrites(b.load, 50)
	b.load.mustPass()
}

// F31: when the disk of a single-node cluster reaches its reserve, writes fail with 507 and are not
// applied, and reads still work. Once space is freed, writes succeed again.
func TestFullDiskOfTheOnlyNode(t *testing.T) {
	t.Parallel()
	needMounts(t)
	dir := filepath.Join(mountDir(t), "full")
	mountTmpfs(t, dir, "64m")
	c := loopback(t, 1)
	p := c.nodes[0]
	p.Data = filepath.Join(dir, "data")
	c.start()
	one := c.clientFor(p)
	c.put(one, "key", "key", client.Options{})
	filler, err := ballast(dir, 1<<20)
	c.must(err)
	// A node that has measured while the ballast was growing is full too, but still accepts deletes.
	c.until(readyTime, func(ctx context.Context) error {
		a, err := inspect.Ask(ctx, adminAPI(p), admin.NodeStatusWithPartitions)
		if err == nil && (!a.Disk.Full || a.Disk.FreeBytes > 2<<20) {
			err = fmt.Errorf("%s has not seen all of the ballast: %+v", p.Name, a.Disk)
		}
		return err
	})
	for _, err := range []error{
		second(one.Put(t.Context(), loadBucket, "key", []byte("other"))),
		second(one.Put(t.Context(), loadBucket, "new", []byte("new"))),
		second(one.Delete(t.Context(), loadBucket, "key")),
	} {
		problem := c.problemOf(err)
		assert.Equal(t, http.StatusInsufficientStorage, problem.Status, err)
		assert.EqualValues(t, "insufficient_storage", problem.Code, err)
		assert.EqualValues(t, "not_applied", problem.Outcome, err)
	}
	c.checkValues([]string{"key"}, "")
	c.checkNotFound([]string{"new"})
	c.must(os.Remove(filler))
	c.put(one, "new", "new", client.Options{})
	c.checkValues([]string{"key", "new"}, "")
}

// second returns the second of two results.
func second[T any](_ T, err error) error { return err }

// F31: a node on an empty directory of a full disk does not start, and says why.
func TestFullDiskAtFirstStart(t *testing.T) {
	t.Parallel()
	needMounts(t)
	dir := filepath.Join(mountDir(t), "full")
	mountTmpfs(t, dir, "1m")
	c := loopback(t, 1)
	p := c.nodes[0]
	p.Data = filepath.Join(dir, "data")
	c.must(os.Mkdir(p.Data, 0o700))
	_, err := ballast(dir, 0)
	c.must(err)
	c.must(p.Start())
	code, err := p.Wait(20 * time.Second)
	c.must(err)
	assert.Positive(t, code, "exit code")
	assert.Contains(t, p.LogTail(3), "no space left on device")
}

// F34: fsync fails. The disk is an image on a full file system, so writing to it causes an I/O
// error and the kernel disables the image's file system. The store fails at the first error and
// acknowledges nothing afterwards, while the other nodes continue. The node keeps trying to reopen
// its store, and succeeds once the operator has remounted the disk. It needs no restart, and no
// acknowledged write is lost.
func TestFailingFsyncAffectsOnlyOneNode(t *testing.T) {
	t.Parallel()
	needMounts(t, "mkfs.ext4")
	dir := mountDir(t)
	under := filepath.Join(dir, "under")
	mountTmpfs(t, under, "32m")
	disk := newImage(t, filepath.Join(under, "disk.0"), filepath.Join(dir, "mnt"))
	b := withDisk(t, disk.mount)
	pid, before := b.victim.PID(), b.nodeStatus(b.victim).Incarnation
	filler, err := ballast(under, 0)
	b.must(err)
	b.failed("disk failing soon")
	b.fill(func(context.Context) error {
		if !strings.Contains(b.victim.LogTail(100), "reopening the store") {
			return fmt.Errorf("the store of %s has not failed yet", b.victim.Name)
		}
		return nil
	})
	failed := time.Now()
	b.sleep(5 * time.Second)
	b.watch.checkAvailable("the other nodes from the first failure on", b.watch.between(failed, time.Now(), b.others...))

	// A store that is still open would take the new mount for a replaced directory.
	b.until(readyTime, func(context.Context) error {
		if !strings.Contains(b.victim.LogTail(100), "cannot reopen the node") {
			return fmt.Errorf("%s has not closed its store yet", b.victim.Name)
		}
		return nil
	})
	b.must(os.Remove(filler))
	b.must(disk.cut()) // keeps only what was synced
	b.load.end()
	b.load.note("the disk is mounted again; equal after %v", b.awaitInSync(repairTime).Round(time.Millisecond))
	b.load.begin()
	b.ready(b.victim)
	b.awaitHealed(repairTime)
	assert.NotEqual(t, before, b.nodeStatus(b.victim).Incarnation, "incarnation")
	assert.Equal(t, pid, b.victim.PID(), "process")
	b.watch.stop()
	b.awaitWrites(b.load, 50)
	b.load.mustPass()
}
