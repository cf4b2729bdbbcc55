//go:build system

package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/cmd/rondo/lab/load"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/inspect"
)

// changeTime is the time limit for a ring change, including data transfer and cleanup. The
// million keys of the nightly effort need several minutes at the lowest transfer rate.
var changeTime = effort.PickNightly(3*time.Minute, 30*time.Minute)

// newNode creates one more node for the cluster of like, without starting it. It is killed when the
// test ends.
func newNode(t *testing.T, like *process, number int, extra ...string) *process {
	t.Helper()
	p, err := proc.NewNode(like.Process, number)
	require.NoError(t, err)
	p.Args = append(p.Args, extra...)
	t.Cleanup(func() { inspect.End(t, p) })
	return &process{p, t, p.URL()}
}

// cli runs a rondo command against a node, and fails the test if the command fails.
func (p *process) cli(args ...string) string {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.t.Context(), changeTime)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Env = append(cmd.Environ(), "RONDO_NODE="+p.url)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Run(); err != nil {
		p.t.Fatalf("rondo %s: %v\n%s", strings.Join(args, " "), err, out.String())
	}
	return out.String()
}

// awaitSettled waits until the nodes agree on a ring in which they are the only owners, and cleanup is
// complete.
func awaitSettled(t *testing.T, nodes ...*process) *api.Ring {
	t.Helper()
	var ring *api.Ring
	eventually(t, changeTime, func(ctx context.Context) (err error) {
		ring, err = inspect.Settled(ctx, adminAPIs(nodes...), names(nodes)...)
		return err
	})
	return ring
}

func names(nodes []*process) (all []string) {
	for _, p := range nodes {
		all = append(all, p.Name)
	}
	return all
}

// fill writes count keys of size bytes, and fails the test unless every write is acknowledged.
func fill(t *testing.T, count, size int, through ...*process) {
	t.Helper()
	config := load.Config{
		Bucket: "many", Keys: count, ValueSize: size, Content: load.Bytes, Connections: 16,
		// Only the loading phase is needed, not the measurement that follows it.
		Query: "dw=0", Load: true, Duration: time.Millisecond, Warmup: -1,
	}
	for _, p := range through {
		config.Nodes = append(config.Nodes, p.url)
	}
	result, err := load.Run(t.Context(), config)
	require.NoError(t, err)
	assert.Empty(t, result.LoadFailed)
	assert.Equal(t, uint64(count), result.Loaded, "keys written")
}

// clients is a continuous read and write workload that records a history, which is checked at the
// end.
type clients struct {
	t     *testing.T
	v     *verify.Verifier
	began time.Time // time zero of the history
	stop  context.CancelFunc
	ended chan error
}

// pace returns a client's pause between operations in long-running tests.
func pace() time.Duration {
	return effort.PickNightly(40*time.Millisecond, 10*time.Millisecond)
}

// startClients starts a workload on these nodes. Some may be stopped, but most members must be running.
func startClients(t *testing.T, config verify.Config, nodes ...*process) *clients {
	t.Helper()
	for _, p := range nodes {
		config.Nodes, config.Names = append(config.Nodes, p.url), append(config.Names, p.Name)
	}
	c := &clients{t: t, began: time.Now(), ended: make(chan error, 1)}
	var err error
	c.v, err = verify.New(config)
	require.NoError(t, err)
	require.NoError(t, c.v.Prepare(t.Context()))
	ctx, stop := context.WithCancel(t.Context())
	c.stop = stop
	go func() { c.ended <- c.v.GenerateLoad(ctx) }()
	t.Cleanup(c.v.Close)
	return c
}

// finish stops the workload, and fails the test if a consistency guarantee was violated.
func (c *clients) finish() *verify.Result {
	c.t.Helper()
	c.stop()
	require.NoError(c.t, <-c.ended)
	result, err := c.v.Finish(c.t.Context())
	require.NoError(c.t, err)
	c.t.Logf("%s: %s; replicas agree after %v", result.Verdict(), result.Report, result.ConvergedIn.Round(time.Millisecond))
	if got, want := result.Verdict(), "PASS"; got != want {
		for _, e := range result.Events {
			c.t.Log(e)
		}
		for _, v := range result.Report.Violations[:min(5, len(result.Report.Violations))] {
			v.Ops = check.Shrink(result.History, v)
			c.t.Log(v)
		}
		c.t.Errorf("verdict: got %q, want %q", got, want)
	}
	return result
}

// requests summarizes the requests that started within a time interval.
type requests struct {
	all, failed int
	p50, p99    time.Duration // of those that succeeded
	failures    []check.Op
}

// successRate returns the success rate in percent.
func (r requests) successRate() float64 {
	return 100 * float64(r.all-r.failed) / float64(max(1, r.all))
}

// between summarizes the completed requests that started between two times.
func (c *clients) between(from, to time.Time) (r requests) {
	var took []time.Duration
	for _, o := range c.v.History() {
		if at := c.began.Add(time.Duration(o.Invoke)); o.Final || o.Return == 0 ||
			at.Before(from) ||
			!at.Before(to) {
			continue
		}
		r.all++
		if !o.WasServed() {
			r.failed++
			r.failures = append(r.failures, o)
			continue
		}
		took = append(took, time.Duration(o.Return-o.Invoke))
	}
	slices.Sort(took)
	if len(took) > 0 {
		r.p50, r.p99 = took[len(took)/2], took[len(took)*99/100]
	}
	return r
}

// await waits until count requests that started after from have completed, and summarizes them.
func (c *clients) await(from time.Time, count int) (r requests) {
	c.t.Helper()
	eventually(c.t, 2*time.Minute, func(context.Context) error {
		r = c.between(from, time.Now())
		if r.all < count {
			return fmt.Errorf("%d requests, want %d", r.all, count)
		}
		return nil
	})
	return r
}

// minJudgedRequests is the number of requests that checkSuccessRate needs.
const minJudgedRequests = 100

// checkSuccessRate checks that nearly all requests succeeded. It allows one failure in a thousand,
// or as many as a killed node can have in flight, whichever is more.
func (c *clients) checkSuccessRate(what string, r requests, inHand int) {
	c.t.Helper()
	if r.all < minJudgedRequests {
		c.t.Errorf("%s: got %d requests, want at least %v", what, r.all, minJudgedRequests)
	}
	for _, o := range r.failures[:min(10, len(r.failures))] {
		c.t.Logf("%s: %s %v took %v", what,
			c.began.Add(time.Duration(o.Invoke)).Format("15:04:05.000"),
			o, time.Duration(o.Return-o.Invoke).Round(time.Millisecond))
	}
	if r.failed > max(r.all/1000, inHand) {
		c.t.Errorf("%s: %d of %d requests failed, want 99.9 %% to succeed", what, r.failed, r.all)
	}
}

// bytesReceived maps each node's name to the highest number of bytes that it has reported receiving
// for the current ring change.
type bytesReceived map[string]int64

// note records the progress of a ring change that is running or being cleaned up.
func (m bytesReceived) note(r *api.Ring) {
	if r.Change != nil {
		for _, n := range r.Change.Nodes {
			m[n.Name] = max(m[n.Name], n.Received)
		}
	}
}

func (m bytesReceived) sum() (bytes float64) {
	for _, n := range m {
		bytes += float64(n)
	}
	return bytes
}

// awaitTransfer waits until a ring change is running and its size is known, and returns the estimated
// bytes to transfer.
func awaitTransfer(t *testing.T, p *process) int64 {
	t.Helper()
	var total int64
	eventually(t, changeTime, func(ctx context.Context) error {
		r, err := inspect.Ask(ctx, adminAPIs(p)[0], admin.Ring)
		switch {
		case err != nil:
			return err
		case r.Phase == "stable" || r.Change == nil:
			return errors.New("no change is under way")
		case r.Change.BytesTotal == 0:
			return fmt.Errorf("the change to %v and %v has no size", r.Change.Adds, r.Change.Removes)
		}
		total = r.Change.BytesTotal
		return nil
	})
	return total
}
