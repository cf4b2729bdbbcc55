//go:build system

package e2e

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/load"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/inspect"
	"github.com/rondodb/rondo/internal/test/poll"
)

// adminAPIs returns the administration APIs of the nodes.
func adminAPIs(nodes ...*process) (all []inspect.Node) {
	for _, p := range nodes {
		all = append(all, inspect.Node{Name: p.Name, URL: p.url})
	}
	return all
}

// eventually polls until look returns nil, and returns the time that took. On timeout it fails the
// test with the last error.
func eventually(t *testing.T, limit time.Duration, look func(ctx context.Context) error) time.Duration {
	t.Helper()
	return eventuallyEvery(t, 50*time.Millisecond, limit, look)
}

// eventuallyEvery is eventually with a custom polling interval, for when polling would disturb a
// measurement.
func eventuallyEvery(t *testing.T, gap, limit time.Duration, look func(ctx context.Context) error) time.Duration {
	t.Helper()
	began := time.Now()
	require.NoError(t, poll.WaitContext(t.Context(), limit, gap, look))
	return time.Since(began)
}

// write writes count keys through these nodes over 32 connections, and returns the elapsed time.
// Every write must be acknowledged.
func write(t *testing.T, prefix, query string, count int, through ...*process) time.Duration {
	t.Helper()
	config := load.Config{
		Bucket: "many", Prefix: prefix, Keys: count, ValueSize: 100, Connections: 32,
		// Only the loading phase is needed, not the measurement that follows it.
		Query: query, Load: true, Duration: time.Millisecond, Warmup: -1,
	}
	for _, p := range through {
		config.Nodes = append(config.Nodes, p.url)
	}
	began := time.Now()
	result, err := load.Run(t.Context(), config)
	require.NoError(t, err)
	if failed := result.All.Failed(); failed > 0 {
		t.Errorf("failed writes: got %d, want 0: %v", failed, result.All.Errors)
	}
	return time.Since(began)
}

// checkAliveCount returns nil if a node sees exactly this many members alive, including itself, and
// all others dead. Unreachable members do not qualify, because they still receive requests.
func checkAliveCount(ctx context.Context, n inspect.Node, alive int) error {
	cluster, err := inspect.Ask(ctx, n, admin.Cluster)
	if err != nil {
		return err
	}
	health := map[string]int{}
	for _, m := range cluster.Members {
		health[m.Health]++
	}
	if health["alive"] != alive || health["alive"]+health["dead"] != len(cluster.Members) {
		return fmt.Errorf("%s sees %+v, want %d alive and the others dead", n.Name, cluster.Members, alive)
	}
	return nil
}

// awaitAliveCount waits until each node in by sees this many members alive.
func awaitAliveCount(t *testing.T, alive int, by ...*process) {
	t.Helper()
	eventually(t, 30*time.Second, func(ctx context.Context) error {
		for _, n := range adminAPIs(by...) {
			if err := checkAliveCount(ctx, n, alive); err != nil {
				return err
			}
		}
		return nil
	})
}

// An owner is killed, many of its keys change, and it restarts. Hinted handoff alone, without
// anti-entropy or read repair, brings it back in sync. No hint is lost or left over.
func TestHintsDeliverEverything(t *testing.T) {
	t.Parallel()
	keys := effort.PickNightly(5_000, 100_000)
	nodes := startCluster(t, 3, "--repair", "hints")
	away, rest := nodes[2], nodes[:2]
	write(t, "key", "dw=0", keys, nodes...)
	eventually(t, time.Minute, func(ctx context.Context) error {
		return inspect.Equal(ctx, adminAPIs(nodes...))
	})
	away.kill()
	awaitAliveCount(t, 2, rest...)
	took := write(t, "key", "dw=0", keys, rest...)
	t.Logf("%d keys changed in %v: %.0f/s, with one owner away", keys, took.Round(time.Millisecond), float64(keys)/took.Seconds())
	kept := 0
	for _, n := range adminAPIs(rest...) {
		h, err := inspect.Ask(t.Context(), n, admin.Hints)
		require.NoError(t, err)
		hints, _ := inspect.CountHints(h)
		kept += hints
		t.Logf("%s keeps %d hints, %+v", n.Name, hints, h.Targets)
	}
	if kept < keys {
		t.Errorf("hints: got %d, want at least %d", kept, keys)
	}
	if err := inspect.Equal(t.Context(), adminAPIs(rest...)); err == nil {
		t.Error("all owners are equal although one is away: nothing is tested")
	}

	// write ends with a few random keys. Two concurrent blind writes of one key read it, and may repair it.
	earlierRepairs := map[string]float64{}
	for _, n := range adminAPIs(rest...) {
		m, err := n.Metrics(t.Context())
		require.NoError(t, err)
		earlierRepairs[n.Name] = m.Sum("rondo_read_repairs_total")
	}

	began := time.Now()
	away.start()
	away.waitReady(30 * time.Second)
	ready := time.Since(began)
	eventually(t, 2*time.Minute, func(ctx context.Context) error {
		return inspect.NoHints(ctx, adminAPIs(nodes...))
	})
	delivered := time.Since(began)
	t.Logf("ready after %v, all hints delivered after %v: %.0f/s", ready.Round(time.Millisecond),
		delivered.Round(time.Millisecond), float64(keys)/(delivered-ready).Seconds())
	eventually(t, 5*time.Second, func(ctx context.Context) error {
		return inspect.Equal(ctx, adminAPIs(nodes...))
	})
	for _, n := range adminAPIs(nodes...) {
		m, err := n.Metrics(t.Context())
		require.NoError(t, err)
		assert.Zero(t, m.Sum("rondo_antientropy_exchanges_total"), "exchanges of %s", n.Name)
		assert.Equal(t, earlierRepairs[n.Name], m.Sum("rondo_read_repairs_total"), "read repairs of %s", n.Name)
	}
}
