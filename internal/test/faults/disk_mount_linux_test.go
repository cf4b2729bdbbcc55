//go:build system

package faults

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
)

// mountPrefix starts the name of every directory in which tests mount file systems. It is followed
// by the test's process ID.
const mountPrefix = "rondo-faults-disk-"

var sweepOnce sync.Once

// needMounts ends the test with effort.Missing if this process cannot mount file systems with these
// programs.
func needMounts(t *testing.T, programs ...string) {
	t.Helper()
	var missing []string
	if os.Geteuid() != 0 {
		missing = append(missing, "root")
	}
	for _, name := range append([]string{"mount", "umount"}, programs...) {
		if _, err := exec.LookPath(name); err != nil {
			missing = append(missing, name)
		}
	}
	if slices.Contains(programs, "mkfs.ext4") {
		if _, err := os.Stat("/dev/loop-control"); err != nil {
			missing = append(missing, "loop devices")
		}
	}
	if len(missing) == 0 {
		sweepOnce.Do(func() { sweepMounts(t) })
		dir := mountDir(t)
		err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=1m")
		if err == nil {
			err = syscall.Unmount(dir, 0)
		}
		if err == nil {
			return
		}
		missing = append(missing, "the right to mount ("+err.Error()+")")
	}
	effort.Missing(t, "file systems of its own need "+strings.Join(missing, ", "))
}

// mountDir creates a directory that is unmounted and removed when the test ends.
func mountDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", mountPrefix+strconv.Itoa(os.Getpid())+"-")
	require.NoError(t, err)
	t.Cleanup(func() {
		assert.NoError(t, dropMounts(dir))
	})
	return dir
}

// sweepMounts removes the mounts left by killed test processes.
func sweepMounts(t *testing.T) {
	left, err := filepath.Glob(filepath.Join(os.TempDir(), mountPrefix+"*"))
	require.NoError(t, err)
	for _, dir := range left {
		number, _, _ := strings.Cut(strings.TrimPrefix(filepath.Base(dir), mountPrefix), "-")
		pid, err := strconv.Atoi(number)
		if err != nil || syscall.Kill(pid, 0) == nil {
			continue // not ours, or its process is still running
		}
		t.Logf("removing %s, which process %d has left", dir, pid)
		assert.NoError(t, dropMounts(dir))
	}
}

// dropMounts unmounts everything in dir, newest first, and removes dir. Frozen file systems are
// thawed.
func dropMounts(dir string) error {
	b, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		return fmt.Errorf("list mounts: %w", err)
	}
	lines := strings.Split(strings.TrimSpace(string(b)), "\n")
	slices.Reverse(lines)
	for _, line := range lines {
		fields := strings.Fields(line)
		if len(fields) < 3 || !strings.HasPrefix(fields[1], dir+"/") && fields[1] != dir {
			continue
		}
		if fields[2] == "ext4" {
			// This fails harmlessly if the file system is not frozen.
			_ = exec.Command("fsfreeze", "-u", fields[1]).Run()
		}
		if err := unmountSoon(fields[1]); err != nil {
			return err
		}
	}
	if err := os.RemoveAll(dir); err != nil {
		return fmt.Errorf("remove mount directory: %w", err)
	}
	return nil
}

// unmountSoon unmounts lazily. The file system is released when its last user exits.
func unmountSoon(dir string) error {
	if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil &&
		!errors.Is(err, syscall.EINVAL) {
		return fmt.Errorf("unmount %s: %w", dir, err)
	}
	return nil
}

// mountTmpfs mounts a small file system in memory.
func mountTmpfs(t *testing.T, dir, size string) {
	t.Helper()
	require.NoError(t, os.MkdirAll(dir, 0o700))
	require.NoError(t, syscall.Mount("tmpfs", dir, "tmpfs", 0, "size="+size), "mount tmpfs of %s", size)
}

// image is an ext4 file system in a file, mounted as one node's data directory. Unsynced data
// exists only in the page cache, so a copy of the file is what a power failure would leave on a
// disk that honors flushes.
type image struct {
	file  string // path of the image in use
	mount string
	cuts  int
}

// newImage creates an empty, sparse 256 MiB file system, and mounts it on dir.
func newImage(t *testing.T, file, dir string) *image {
	t.Helper()
	f, err := os.OpenFile(file, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err == nil {
		err = errors.Join(f.Truncate(256<<20), f.Close())
	}
	if err == nil {
		err = os.MkdirAll(dir, 0o700)
	}
	if err == nil {
		err = runProgram("mkfs.ext4", "-q", "-F", file)
	}
	i := &image{file: file, mount: dir}
	if err == nil {
		err = i.attach()
	}
	require.NoError(t, err)
	return i
}

// attach mounts the image, which replays the file system's journal. The commit interval is much longer
// than a test, so nothing is written back periodically.
func (i *image) attach() error { return runProgram("mount", "-o", "loop,commit=300", i.file, i.mount) }

// cut simulates a power failure by switching to a copy of the image. All processes that write to it
// must have been killed. The old file system may live on while another mount namespace holds it,
// but that does not affect the copy.
func (i *image) cut() error {
	old := i.file
	i.cuts++
	i.file = strings.TrimSuffix(old, filepath.Ext(old)) + "." + strconv.Itoa(i.cuts)
	if err := runProgram("cp", "--sparse=always", old, i.file); err != nil {
		return err
	}
	if err := unmountSoon(i.mount); err != nil {
		return err
	}
	if err := os.Remove(old); err != nil {
		return fmt.Errorf("remove the disk before the cut: %w", err)
	}
	return i.attach()
}

// runProgram runs a program to completion, with a timeout of one minute.
func runProgram(name string, args ...string) error {
	cmd := exec.Command(name, args...)
	timer := time.AfterFunc(time.Minute, func() { _ = cmd.Process.Kill() }) // Wait reports it
	defer timer.Stop()
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("run %s %s: %w: %s", name, strings.Join(args, " "), err, out)
	}
	return nil
}

// A simulated power failure loses unsynced data and keeps synced data. The power loss tests depend
// on this.
func TestPowerCutLosesUnsyncedData(t *testing.T) {
	t.Parallel()
	needMounts(t, "mkfs.ext4", "cp")
	dir := mountDir(t)
	disk := newImage(t, filepath.Join(dir, "disk.0"), filepath.Join(dir, "mnt"))
	write := func(name, content string, sync bool) {
		t.Helper()
		f, err := os.OpenFile(filepath.Join(disk.mount, name), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		if err == nil {
			_, err = f.WriteString(content)
		}
		if err == nil && sync {
			err = f.Sync()
		}
		require.NoError(t, errors.Join(err, f.Close()))
	}
	write("kept", "synced", true)
	write("kept", " and not", false)
	write("gone", "never synced", false)
	require.NoError(t, disk.cut())
	got, err := os.ReadFile(filepath.Join(disk.mount, "kept"))
	assert.NoError(t, err)
	assert.Equal(t, "synced", string(got))
	if got, err := os.ReadFile(filepath.Join(disk.mount, "gone")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("unsynced file after the power cut: got %q, %v, want ErrNotExist", got, err)
	}
}
