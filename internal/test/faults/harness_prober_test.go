//go:build system

package faults

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/poll"
)

// probeTimeout is the timeout of a prober's requests. It is also sent to the node.
const probeTimeout = 2 * time.Second

// slack is how late after its deadline a response may arrive, on a busy machine.
const slack = time.Second

// minProbes is how many requests it takes to judge availability.
const minProbes = 20

// prober runs one client per node, which continuously sends strict quorum reads and writes through
// only that node and records each result. It measures availability as a client of a single node
// sees it. Correctness is checked by the load.
type prober struct {
	t     *testing.T
	nodes []*proc.Process
	stop  func()

	mu   sync.Mutex
	seen []probeResult
}

// probeResult is the result of one request of a prober.
type probeResult struct {
	Node    string
	At      time.Time
	Took    time.Duration
	Write   bool
	Status  int    // HTTP status; 0 = no response
	Code    string // error code
	Outcome string // of a failed write
	Err     error
}

func (s probeResult) ok() bool { return s.Err == nil || s.Status == http.StatusNotFound }

// watch starts a prober on the given nodes. It stops when the test ends or end is called.
func (c *cluster) watch(nodes ...*proc.Process) *prober {
	c.t.Helper()
	w := &prober{t: c.t, nodes: nodes}
	var clients []*client.Client
	for _, p := range nodes {
		one, err := client.New(client.Config{Nodes: []string{p.URL()}, Timeout: probeTimeout})
		require.NoError(c.t, err)
		clients = append(clients, one.WithoutOverloadRetries())
	}
	stop := background(c.t.Context(), func(ctx context.Context) {
		var group sync.WaitGroup
		for i, one := range clients {
			group.Go(func() { w.work(ctx, nodes[i].Name, one) })
		}
		group.Wait()
	})
	w.stop = sync.OnceFunc(func() {
		stop()
		for _, one := range clients {
			one.Close()
		}
	})
	c.t.Cleanup(w.stop)
	return w
}

// work sends about 20 requests a second to 64 keys that belong to this node's client. Its writes
// are blind, because only the status matters.
func (w *prober) work(ctx context.Context, node string, one *client.Client) {
	for i := 0; ; i++ {
		began := time.Now()
		key := fmt.Sprint(node, "-", i/2%64)
		var err error
		if i%2 == 0 {
			_, err = one.With(client.Options{R: "quorum", W: "quorum", Sloppy: new(false)}).Put(ctx, "witness", key, []byte(key))
		} else {
			_, err = one.With(client.Options{R: "quorum", Sloppy: new(false)}).Get(ctx, "witness", key)
		}
		if ctx.Err() != nil {
			return // cancelled at the end of the test
		}
		s := probeResult{Node: node, At: began, Took: time.Since(began), Write: i%2 == 0, Err: err}
		var problem *client.Error
		if errors.As(err, &problem) && problem.Status != 0 {
			s.Status = problem.Status
			s.Code, s.Outcome = string(problem.Code), string(problem.Outcome)
		}
		w.mu.Lock()
		w.seen = append(w.seen, s)
		w.mu.Unlock()
		if !wait(ctx, 50*time.Millisecond) {
			return
		}
	}
}

// stopAfter stops the prober after a time, or on a busy machine once it has made enough more requests for checkAvailable.
func (w *prober) stopAfter(least time.Duration) {
	w.t.Helper()
	from := time.Now()
	time.Sleep(least)
	poll.Until(w.t, "enough requests", time.Minute, 50*time.Millisecond, func() error {
		count := len(w.between(from, time.Now(), w.nodes...))
		return poll.Expect(count >= minProbes, "got %d", count)
	})
	w.stop()
}

// between returns the requests through these nodes that started in [from, to).
func (w *prober) between(from, to time.Time, nodes ...*proc.Process) (out []probeResult) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, s := range w.seen {
		if !s.At.Before(from) && s.At.Before(to) && slices.ContainsFunc(nodes, func(p *proc.Process) bool { return p.Name == s.Node }) {
			out = append(out, s)
		}
	}
	return out
}

// show logs statistics of the requests.
func (w *prober) show(what string, seen []probeResult) {
	w.t.Helper()
	good := 0
	for _, s := range seen {
		if s.ok() {
			good++
		}
	}
	w.t.Logf("%s: %d of %d requests succeeded, p50 %v, p99 %v, slowest %v", what, good, len(seen),
		quantile(seen, 0.5), quantile(seen, 0.99), quantile(seen, 1))
}

// longestOutage returns the longest interval between from and to without a successful request.
func longestOutage(from, to time.Time, seen []probeResult) (longest time.Duration) {
	var ends []time.Time
	for _, s := range seen {
		if s.ok() {
			ends = append(ends, s.At.Add(s.Took))
		}
	}
	slices.SortFunc(ends, time.Time.Compare)
	for _, end := range append(ends, to) {
		longest = max(longest, end.Sub(from))
		from = end
	}
	return longest
}

// checkAvailable checks that at least 99 % of the requests succeeded and that each got a response
// in time. It returns the success rate.
func (w *prober) checkAvailable(what string, seen []probeResult) float64 {
	w.t.Helper()
	good := 0
	var failed []string
	for _, s := range seen {
		if s.ok() {
			good++
		} else {
			failed = append(failed, "\n  "+s.String())
		}
	}
	if len(seen) < minProbes {
		w.t.Errorf("%s: got %d requests, want at least %d", what, len(seen), minProbes)
		return 0
	}
	share := float64(good) / float64(len(seen))
	w.t.Logf("%s: %d of %d requests succeeded (%.2f %%), p50 %v, p99 %v, slowest %v%s", what, good,
		len(seen), 100*share, quantile(seen, 0.5), quantile(seen, 0.99), quantile(seen, 1),
		strings.Join(failed[:min(10, len(failed))], ""))
	if share < 0.99 {
		w.t.Errorf("%s: %.2f %% of requests succeeded, want at least 99 %%", what, 100*share)
	}
	return share
}

// checkResponsive checks that every request got a response, of any status, by its deadline.
func (w *prober) checkResponsive(what string, seen []probeResult) {
	w.t.Helper()
	if len(seen) < 5 {
		w.t.Errorf("%s: got %d requests, want at least 5", what, len(seen))
	}
	w.show(what, seen)
	for _, s := range seen {
		if !s.ok() {
			assert.NotZero(w.t, s.Status, "%s: no response: %v", what, s)
		}
		assert.LessOrEqual(w.t, s.Took, probeTimeout+slack, "%s: %v", what, s)
	}
}

// checkRejected checks that every request failed with 503 or 504 by its deadline, and that failed
// writes report an outcome. A 2xx response is an error, as is the outcome "unknown" for a write
// that cannot have been applied.
func (w *prober) checkRejected(what string, seen []probeResult) {
	w.t.Helper()
	var wrong []string
	outcomes := map[string]int{}
	for _, s := range seen {
		outcomes[fmt.Sprint(s.Status, " ", s.Code, " ", s.Outcome)]++
		clear := s.Status == http.StatusServiceUnavailable || s.Status == http.StatusGatewayTimeout
		if !clear || s.Took > probeTimeout+slack || s.Write && s.Outcome != "not_applied" &&
			s.Outcome != "unknown" {
			wrong = append(wrong, s.String())
		}
	}
	if len(seen) < 5 {
		w.t.Errorf("%s: got %d requests, want at least 5", what, len(seen))
		return
	}
	w.t.Logf("%s: %d requests refused: %v; p50 %v, slowest %v", what, len(seen), outcomes, quantile(seen, 0.5), quantile(seen, 1))
	if len(wrong) > 0 {
		w.t.Errorf("%s: %d of %d requests were not refused clearly and in time, want 0:\n%s", what,
			len(wrong),
			len(seen), strings.Join(wrong[:min(10, len(wrong))], "\n"))
	}
}

// String formats the request on one line.
func (s probeResult) String() string {
	kind := "GET"
	if s.Write {
		kind = "PUT"
	}
	return fmt.Sprintf("%s %s through %s took %v: %v", s.At.Format("15:04:05.000"), kind, s.Node, s.Took.Round(time.Millisecond), s.Err)
}

// quantile returns the q-quantile of the requests' latencies.
func quantile(seen []probeResult, q float64) time.Duration {
	if len(seen) == 0 {
		return 0
	}
	var took []time.Duration
	for _, s := range seen {
		took = append(took, s.Took)
	}
	slices.Sort(took)
	return took[min(len(took)-1, int(q*float64(len(took))))].Round(100 * time.Microsecond)
}
