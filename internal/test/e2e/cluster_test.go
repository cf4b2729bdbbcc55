//go:build system

package e2e

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/inspect"
)

// nextBinary simulates a later release, which also supports the next version of the replica
// protocol. It is built on first use.
var nextBinary = sync.OnceValues(func() (string, error) {
	dir := filepath.Join(filepath.Dir(binary), "next")
	if err := os.Mkdir(dir, 0o755); err != nil {
		return "", err
	}
	return proc.Build(dir, "-ldflags", "-X github.com/rondodb/rondo/peer.next=1")
})

// process is one "rondo serve" process. Its methods fail the test on errors.
type process struct {
	*proc.Process
	t   *testing.T
	url string
}

// startCluster starts n processes that form one ring, and waits until they are ready. They are
// killed when the test ends, and their logs are printed if it failed.
func startCluster(t *testing.T, n int, extra ...string) []*process {
	t.Helper()
	return startClusterWith(t, n, func(_ int, p *proc.Process) { p.Args = extra })
}

// startClusterWith is like startCluster, but calls prepare on each process before starting it.
func startClusterWith(t *testing.T, n int, prepare func(i int, p *proc.Process)) []*process {
	t.Helper()
	all, err := proc.Loopback(binary, t.TempDir(), "e2e", n)
	require.NoError(t, err)
	t.Cleanup(func() { inspect.End(t, all...) })
	nodes := make([]*process, n)
	for i, p := range all {
		prepare(i, p)
		nodes[i] = &process{p, t, p.URL()}
	}
	proc.MakeFounders(all) // prepare may have renamed them
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	require.NoError(t, proc.StartAll(ctx, all))
	return nodes
}

// start starts or restarts the process.
func (p *process) start() {
	p.t.Helper()
	assert.NoError(p.t, p.Start())
}

func lastLines(s string, n int) string {
	lines := strings.Split(strings.TrimRight(s, "\n"), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

// freeze pauses the process until resume.
func (p *process) freeze() {
	assert.NoError(p.t, p.Pause())
}

func (p *process) resume() {
	assert.NoError(p.t, p.Resume())
}

// kill ends the process as kill -9 does, and waits until it is gone.
func (p *process) kill() {
	assert.NoError(p.t, p.Kill())
}

// drain stops the process gracefully, and checks that it exits with code 0 within ten seconds.
func (p *process) drain() {
	p.t.Helper()
	assert.NoError(p.t, p.Stop(10*time.Second))
}

// waitReady waits until the node is ready.
func (p *process) waitReady(limit time.Duration) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	assert.NoError(p.t, p.WaitReady(ctx))
}
