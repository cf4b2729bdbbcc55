package rawtcp

import (
	"io"
	"os/exec"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A goroutine that computes after a read must not starve the others. The bytes come from another process,
// so that this one is idle until they arrive.
func TestGoroutineIsPreemptedAfterRead(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	near, far := connect(t)
	output, err := far.File()
	require.NoError(t, err)
	defer output.Close()
	sender := exec.Command("sh", "-c", "sleep 0.2; printf a; sleep 0.02; printf b; exec sleep 30")
	sender.Stdout = output
	require.NoError(t, sender.Start())
	defer sender.Wait()
	defer sender.Process.Kill()

	_, err = io.ReadFull(Wrap(near), make([]byte, 2))
	require.NoError(t, err)
	var otherHasRun atomic.Bool
	go otherHasRun.Store(true)
	for began := time.Now(); !otherHasRun.Load(); {
		if got := time.Since(began); got > 10*time.Second {
			t.Fatalf("wait for preemption: got %v, want at most 10s", got)
		}
	}
}
