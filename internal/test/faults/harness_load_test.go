//go:build system

package faults

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
)

// load is a continuous read and write workload that records a history. It can be started and
// stopped several times, and is checked once at the end.
type load struct {
	c      *cluster
	v      *verify.Verifier
	cancel context.CancelFunc
	ended  chan error // receives the result of Load
}

// newLoad creates a light load on all nodes: six clients that pause between operations. If edit is
// not nil, it may change the configuration. It sets up the buckets, so the cluster must be healthy.
func (c *cluster) newLoad(edit func(*verify.Config)) *load {
	c.t.Helper()
	config := verify.Config{
		Nodes: c.urls(), Names: c.names(), Clients: 6, Pace: 20 * time.Millisecond,
		Timeout: 2 * time.Second, Seed: 1,
		ConvergenceTimeout: time.Minute,
	}
	if edit != nil {
		edit(&config)
	}
	v, err := verify.New(config)
	require.NoError(c.t, err)
	l := &load{c: c, v: v}
	c.t.Cleanup(func() {
		if l.cancel != nil {
			l.cancel()
			<-l.ended
		}
		v.Close()
	})
	c.must(v.Prepare(c.t.Context()))
	return l
}

// underLoad starts the cluster, a load and a prober on each node, and lets them run for a while
// before any fault.
func (c *cluster) underLoad(before time.Duration) (*load, *prober) {
	c.t.Helper()
	c.start()
	l := c.newLoad(nil)
	l.begin()
	w := c.watch(c.nodes...)
	c.sleep(before)
	return l, w
}

// begin starts the clients.
func (l *load) begin() {
	ctx, cancel := context.WithCancel(l.c.t.Context())
	l.cancel, l.ended = cancel, make(chan error, 1)
	go func() { l.ended <- l.v.GenerateLoad(ctx) }()
}

// end stops the clients and waits for their outstanding requests.
func (l *load) end() {
	l.c.t.Helper()
	l.cancel()
	err := <-l.ended
	l.cancel = nil
	require.NoError(l.c.t, err)
}

// note logs an event in both the history and the test log.
func (l *load) note(format string, args ...any) {
	l.c.t.Helper()
	text := fmt.Sprintf(format, args...)
	l.v.RecordEvent(text)
	l.c.t.Log(text)
}

// finish runs the final reads after all faults have ended, and checks the history. It saves the
// history if there is a violation.
func (l *load) finish() *verify.Result {
	l.c.t.Helper()
	result, err := l.v.Finish(l.c.t.Context())
	require.NoError(l.c.t, err)
	l.c.t.Logf("%s: %s; converged in %v", result.Verdict(), firstLine(result.Report.String()), result.ConvergedIn.Round(time.Millisecond))
	return result
}

// mustPass stops the load if it is still running, and fails the test unless the verdict is PASS.
func (l *load) mustPass() *verify.Result {
	l.c.t.Helper()
	if l.cancel != nil {
		l.end()
	}
	result := l.finish()
	if got, want := result.Verdict(), "PASS"; got != want {
		l.c.t.Errorf("verdict %q, want %q; problems %q, not read %q", got, want, result.Problems, result.NotRead)
		for _, v := range result.Report.Violations[:min(5, len(result.Report.Violations))] {
			v.Ops = check.Shrink(result.History, v)
			l.c.t.Log(v)
		}
		l.save(result.History)
	}
	return result
}

// save writes a history to the test's artifact directory; see go test -artifacts.
func (l *load) save(ops []check.Op) {
	path := filepath.Join(l.c.t.ArtifactDir(), "history.jsonl")
	if err := saveHistory(path, ops); err != nil {
		l.c.t.Error(err)
		return
	}
	l.c.t.Logf("the history is in %s (kept with go test -artifacts)", path)
}

// saveHistory writes a history to a file.
func saveHistory(path string, ops []check.Op) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(check.Save(f, ops), f.Close())
}

func firstLine(s string) string {
	for i, r := range s {
		if r == '\n' {
			return s[:i]
		}
	}
	return s
}

// background runs f in a goroutine, and returns a function that cancels it and waits for it.
func background(ctx context.Context, f func(ctx context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var group sync.WaitGroup
	group.Go(func() { f(ctx) })
	return func() {
		cancel()
		group.Wait()
	}
}
