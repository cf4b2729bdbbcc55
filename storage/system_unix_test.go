//go:build linux || darwin

package storage

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/internal/test/race"
)

// With too few file descriptors, the start fails with a clear error. The test runs in a child
// process, because the limit is per process.
func TestTooFewFileHandles(t *testing.T) {
	if dir := os.Getenv("TEST_FEW_HANDLES_DIR"); dir != "" {
		require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: 64, Max: 64}))
		_, err := Open(Config{Dir: dir})
		require.ErrorContains(t, err, "64")
		return
	}
	dir := t.TempDir()
	cmd := exec.Command(os.Args[0], "-test.run=^TestTooFewFileHandles$")
	cmd.Env = append(os.Environ(), "TEST_FEW_HANDLES_DIR="+dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Empty(t, entries)
}

// Client connections have used up the process's file descriptors. The disk is healthy, so syncs
// continue. A write that needs a new file is rejected without effect, and succeeds later.
func TestNoFreeFileHandle(t *testing.T) {
	if race.Enabled {
		t.Skip("SKIPPED: goleveldb itself races when a flush fails: it answers on a channel that may be closed")
	}
	s := mustOpen(t, Config{Dir: t.TempDir(), WriteBuffer: 64 << 10})
	defer mustClose(t, s)
	write := func() error { return s.PutMeta("note", make([]byte, 1000)) }
	journal := func() int64 {
		number, _ := s.db.disk.SyncedPosition()
		return number
	}
	for i, first := 0, journal(); journal() == first; i++ {
		// up to a new journal, whose name is not synced yet
		mustPut(t, s, testKey(i), strings.Repeat("v", 1000))
	}
	var limit syscall.Rlimit
	require.NoError(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit))
	few := limit
	few.Cur = 100
	require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &few))
	var clients []*os.File
	for {
		f, err := os.Open(os.DevNull)
		if err != nil {
			break
		}
		clients = append(clients, f)
	}
	synced := wait(s)
	var refused error
	for i := 0; i < 1000 && refused == nil; i++ {
		refused = write()
	}
	for _, f := range clients {
		f.Close()
	}
	require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit))
	var n interface{ NotApplied() bool }
	require.NoError(t, synced)
	require.ErrorAs(t, refused, &n)
	assert.True(t, n.NotApplied(), "%v must be marked as not applied", refused)
	// goleveldb pauses after a failed flush.
	poll.Until(t, "a write once handles are free", 20*time.Second, 10*time.Millisecond, write)
	assert.NoError(t, errors.Join(wait(s), s.Healthy()))
}
