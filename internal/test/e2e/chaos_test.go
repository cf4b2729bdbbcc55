//go:build system

package e2e

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/chaos"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/effort"
)

// withChaos runs a workload while faults are injected, and checks that there are no violations
// after healing.
func withChaos(t *testing.T, c chaos.Config, nodes []*process, last time.Duration, load verify.Config) *verify.Result {
	t.Helper()
	for _, p := range nodes {
		c.Nodes = append(c.Nodes, p.Process)
		load.Nodes, load.Names = append(load.Nodes, p.url), append(load.Names, p.Name)
	}
	v, err := verify.New(load)
	require.NoError(t, err)
	defer v.Close()
	require.NoError(t, v.Prepare(t.Context()))
	faults := 0
	c.OnEvent = func(e chaos.Event) {
		if e.Ended {
			v.RecordEvent(fmt.Sprintf("%s is back after %v", e.Node, e.Duration.Round(time.Millisecond)))
			return
		}
		faults++
		v.RecordEvent(fmt.Sprintf("%s: %s for %v", e.Node, e.Kind, e.Duration.Round(time.Millisecond)))
	}
	breaker, err := chaos.New(c)
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), last)
	defer cancel()
	broken := make(chan error, 1)
	go func() {
		defer cancel() // a node that fails to restart also stops the load
		broken <- breaker.Run(ctx)
	}()
	assert.NoError(t, v.GenerateLoad(ctx))
	require.NoError(t, <-broken)
	result, err := v.Finish(t.Context())
	require.NoError(t, err)
	t.Logf("%s: %d faults; %s; replicas agree after %v", result.Verdict(), faults, result.Report, result.ConvergedIn.Round(time.Millisecond))
	if got, want := result.Verdict(), "PASS"; got != want || t.Failed() {
		for _, e := range result.Events {
			t.Log(e)
		}
		t.Errorf("verdict: got %q, want %q", got, want)
	}
	if faults < int(last/c.MeanInterval)/3 {
		t.Errorf("got %d faults in %v at a mean interval of %v, want at least %d",
			faults, last, c.MeanInterval, int(last/c.MeanInterval)/3)
	}
	return result
}

// One node at a time is killed, paused or drained under load. No guarantee is violated, and most
// requests succeed.
func TestGentleChaos(t *testing.T) {
	t.Parallel()
	r := withChaos(t, chaos.Config{Seed: 1, MeanInterval: 2 * time.Second}, startCluster(t, 3),
		effort.PickNightly(6*time.Second, 15*time.Second), verify.Config{Seed: 1})
	ok := 0
	for _, o := range r.History {
		if o.Outcome == check.OK {
			ok++
		}
	}
	t.Logf("%d of %d operations succeeded", ok, len(r.History))
	if ok < len(r.History)*8/10 {
		t.Errorf("%d of %d operations succeeded, with one node of three down at a time, want at least 80 %%",
			ok, len(r.History))
	}
}

// Several or all nodes fail at once. Requests fail, but no guarantee is violated.
func TestHarshChaos(t *testing.T) {
	t.Parallel()
	for _, count := range []int{3, 5} {
		t.Run(fmt.Sprint(count, " nodes"), func(t *testing.T) {
			t.Parallel()
			withChaos(t, chaos.Config{Seed: 2, Level: chaos.Harsh, MeanInterval: 2 * time.Second},
				startCluster(t, count), effort.PickNightly(15*time.Second, 30*time.Second), verify.Config{Seed: 2})
		})
	}
}
