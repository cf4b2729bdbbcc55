//go:build system

package faults

import (
	"context"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/inspect"
	"github.com/rondodb/rondo/internal/test/poll"

	// These imports make the go command discard a cached result when the program under test
	// changes.
	_ "github.com/rondodb/rondo/cmd/rondo/lab/load"
	_ "github.com/rondodb/rondo/node"
)

// binary is the rondo program under test, built once by TestMain.
var binary string

func TestMain(m *testing.M) {
	if _, err := os.ReadDir("../../../cmd/rondo"); err != nil { // the test cache tracks the files that a test reads
		panic(err)
	}
	os.Exit(proc.WithBinary(func(path string) int {
		binary = path
		return m.Run()
	}))
}

// cluster is a set of nodes that form one ring.
type cluster struct {
	t     *testing.T
	nodes []*proc.Process
}

// loopback creates count nodes n1, n2, … on loopback ports, with their data and logs in the test's
// directory. It does not start them, so the caller can first change fields such as Data.
func loopback(t *testing.T, count int) *cluster {
	t.Helper()
	nodes, err := proc.Loopback(binary, t.TempDir(), "faults", count)
	require.NoError(t, err)
	return newCluster(t, nodes)
}

// newCluster creates a cluster whose nodes are killed when the test ends.
func newCluster(t *testing.T, nodes []*proc.Process) *cluster {
	for _, p := range nodes {
		p.Args = append(p.Args, "--cache", "16MiB") // many clusters run at once
	}
	c := &cluster{t: t, nodes: nodes}
	c.adopt(nodes...)
	return c
}

// adopt arranges for nodes to be killed when the test ends.
func (c *cluster) adopt(nodes ...*proc.Process) {
	c.t.Cleanup(func() { inspect.End(c.t, nodes...) })
}

// readyTime is the time limit for a node to become ready.
const readyTime = 30 * time.Second

// start runs all nodes, waits until they are ready, and until each sees all others alive.
func (c *cluster) start() {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), readyTime)
	defer cancel()
	require.NoError(c.t, proc.StartAll(ctx, c.nodes))
	c.awaitAllAlive(readyTime)
}

// restart restarts stopped nodes, and waits until they are ready.
func (c *cluster) restart(nodes ...*proc.Process) {
	c.t.Helper()
	for _, p := range nodes {
		require.NoError(c.t, p.Start())
	}
	c.ready(nodes...)
}

// ready waits until the nodes are ready.
func (c *cluster) ready(nodes ...*proc.Process) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), readyTime)
	defer cancel()
	for _, p := range nodes {
		require.NoError(c.t, p.WaitReady(ctx))
	}
}

// kill sends SIGKILL to the nodes simultaneously.
func (c *cluster) kill(nodes ...*proc.Process) {
	c.t.Helper()
	require.NoError(c.t, proc.KillAll(nodes))
}

// must fails the test on an error.
func (c *cluster) must(err error) {
	c.t.Helper()
	require.NoError(c.t, err)
}

// urls returns the base URLs of the nodes.
func (c *cluster) urls() (out []string) {
	for _, p := range c.nodes {
		out = append(out, p.URL())
	}
	return out
}

// names returns the names of the nodes.
func (c *cluster) names() (out []string) {
	for _, p := range c.nodes {
		out = append(out, p.Name)
	}
	return out
}

// awaitAllAlive waits until every node sees every other alive, and returns how long that took.
func (c *cluster) awaitAllAlive(limit time.Duration) time.Duration {
	c.t.Helper()
	return c.until(limit, func(ctx context.Context) error {
		for _, p := range c.nodes {
			if got, err := healths(ctx, p); err != nil || got["alive"] != len(c.nodes) {
				return errors.Join(fmt.Errorf("%s sees %v, want %d alive", p.Name, got, len(c.nodes)), err)
			}
		}
		return nil
	})
}

// stable is how long a cluster must stay healthy to count as healed.
const stable = 2 * time.Second

// awaitHealed waits until every node sees all others alive and can write to all replicas, and this has
// held for a while. It returns the time until the cluster became stably healthy.
func (c *cluster) awaitHealed(limit time.Duration) time.Duration {
	c.t.Helper()
	began := time.Now()
	var well time.Time
	c.until(limit+stable, func(ctx context.Context) error {
		for _, p := range c.nodes {
			got, err := healths(ctx, p)
			if err == nil && got["alive"] != len(c.nodes) {
				err = fmt.Errorf("%s sees %v, want %d alive", p.Name, got, len(c.nodes))
			}
			if err == nil {
				err = writeAll(ctx, p)
			}
			if err != nil {
				well = time.Time{}
				return err
			}
		}
		if well.IsZero() {
			well = time.Now()
		}
		if time.Since(well) < stable {
			return fmt.Errorf("well for %v only", time.Since(well))
		}
		return nil
	})
	return well.Sub(began)
}

// adminClient returns a client for one node, with the admin's credentials if the node needs them.
func adminClient(p *proc.Process, timeout time.Duration) (*client.Client, error) {
	config, err := p.Client()
	if err != nil {
		return nil, err
	}
	config.Timeout = timeout
	c, err := client.New(config)
	if err != nil {
		return nil, err
	}
	return c.WithoutOverloadRetries(), nil
}

// writeAll writes one key through a node to all of its replicas.
func writeAll(ctx context.Context, p *proc.Process) error {
	c, err := adminClient(p, time.Second)
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = c.With(client.Options{W: "all"}).Put(ctx, "healed", p.Name, []byte("v"))
	return err
}

// awaitNotAlive waits until no node in by considers gone alive, and returns the time that took.
func (c *cluster) awaitNotAlive(gone *proc.Process, by ...*proc.Process) time.Duration {
	c.t.Helper()
	return c.until(readyTime, func(ctx context.Context) error {
		for _, p := range by {
			all, err := members(ctx, p)
			if err != nil {
				return err
			}
			for _, m := range all {
				if m.Name == gone.Name && m.Health == "alive" {
					return fmt.Errorf("%s sees %s alive", p.Name, gone.Name)
				}
			}
		}
		return nil
	})
}

// ring returns the version and hash of the ring, and checks that all nodes agree on them.
func (c *cluster) ring() string {
	c.t.Helper()
	var first string
	for _, p := range c.nodes {
		one, err := client.New(client.Config{Nodes: []string{p.URL()}, Timeout: 5 * time.Second})
		c.must(err)
		r, err := admin.Ring(c.t.Context(), one.WithoutOverloadRetries())
		one.Close()
		c.must(err)
		got := fmt.Sprint(r.Ring, " ", r.Hash)
		if first == "" {
			first = got
		}
		assert.Equal(c.t, first, got, "the rings of %s and %s", c.nodes[0].Name, p.Name)
		assert.NotZero(c.t, r.Ring, "the ring version of %s", p.Name)
	}
	return first
}

// healths counts the members by health status, as one node sees them.
func healths(ctx context.Context, p *proc.Process) (map[string]int, error) {
	members, err := members(ctx, p)
	count := map[string]int{}
	for _, m := range members {
		count[m.Health]++
	}
	return count, err
}

// members returns the members as one node sees them.
func members(ctx context.Context, p *proc.Process) (all []api.Member, err error) {
	c, err := adminClient(p, time.Second)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	seen, err := admin.Cluster(ctx, c)
	if err != nil {
		return nil, err
	}
	return seen.Members, nil
}

// pollTick is the interval at which conditions are polled.
const pollTick = 100 * time.Millisecond

// until polls a condition until it holds, and returns how long that took. A condition that does not
// hold within the limit fails the test with its last error.
func (c *cluster) until(limit time.Duration, condition func(ctx context.Context) error) time.Duration {
	c.t.Helper()
	began := time.Now()
	c.must(poll.WaitContext(c.t.Context(), limit, pollTick, condition))
	return time.Since(began)
}

// wait sleeps for d, and returns false if ctx is done.
func wait(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}
