package node

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/effort"
)

// TestSlowNode checks that one node that is 500 ms slow, or unresponsive, barely affects requests
// through the others: p99 latency rises by at most 50 %, and at least 99 % succeed. The measurement
// is exact, because only the network consumes virtual time.
func TestSlowNode(t *testing.T) {
	effort.Require(t, effort.Full)
	for _, test := range []struct {
		nodes int
		slow  string
		zones string
	}{{3, "n3", ""}, {6, "n4", "set n1 zone=a n2 zone=b n3 zone=c n4 zone=a n5 zone=b n6 zone=c"}} {
		for _, fault := range []string{"slow " + test.slow + " 500ms", "pause " + test.slow} {
			t.Run(fmt.Sprintf("%s of %d", strings.ReplaceAll(fault, " ", "_"), test.nodes),
				func(t *testing.T) {
					t.Parallel()
					var before, during sample
					simulated(t, func(t *testing.T, s *simulation) {
						require.NoError(t, s.start(test.nodes, 0))
						if test.zones != "" {
							mustRun(t, s, test.zones, "settled")
						}
						mustRun(t, s, "puts n1 k 100 v")
						err := s.startLoad(verify.Config{
							Run: "slow", Clients: 8, Keys: 40, Pace: 30 * time.Millisecond,
							Timeout:            2 * time.Second,
							ConvergenceTimeout: time.Minute, Sticky: true,
							Workloads: []verify.Workload{verify.Registers},
						})
						require.NoError(t, err)
						time.Sleep(5 * time.Second)
						before = measure(observe(t, s, test.slow), test.slow)
						mustRun(t, s, fault)
						during = measure(observe(t, s, test.slow), test.slow)
						result, err := s.finish()
						require.NoError(t, err)
						if v := result.Verdict(); v != "PASS" {
							t.Errorf("verdict: got %v, want PASS", v)
						}
					})
					t.Logf("before: %v\nwith %s: %v", before, fault, during)
					for to, b := range before.took {
						d := during.took[to]
						if !assert.GreaterOrEqual(t, min(len(b), len(d)), 300, "%v: too few samples for a p99", to) {
							continue
						}
						if share := float64(p99(d)) / float64(p99(b)); share > 1.5 {
							t.Errorf("p99 of %v: got %.2f times the baseline (%v versus %v), want at most 1.5 times", to, share, p99(d), p99(b))
						}
					}
					if share := during.share(); share < 0.99 {
						t.Errorf("%.2f %% of the requests succeeded, want at least 99 %%", 100*share)
					}
				})
		}
	}
}

const listing check.Kind = "list"

// observe returns the operations of half a minute. They come from the load, whose clients fail over
// after an error, and from a probe that sends each kind of request in turn through every node but
// one.
func observe(t *testing.T, s *simulation, except string) []check.Op {
	t.Helper()
	from, began, asked := len(s.load.History()), time.Now(), []check.Op(nil)
	for time.Since(began) < 30*time.Second {
		for _, h := range s.hosts {
			if h.name == except {
				continue
			}
			c, err := s.client(h.name)
			require.NoError(t, err)
			for kind, ask := range map[check.Kind]func() error{
				listing: func() error {
					query := url.Values{"limit": {"10"}}
					_, err := admin.ListPage[api.Key](t.Context(), c, scriptBucket, query)
					return err
				},
				check.Read: func() error {
					_, err := c.Get(t.Context(), scriptBucket, "k0")
					return err
				},
				check.Put: func() error {
					_, err := c.Put(t.Context(), scriptBucket, "watched", []byte("v"))
					return err
				},
			} {
				op := check.Op{
					Kind: kind, Node: h.name, Strict: true, Outcome: check.OK,
					Invoke: int64(time.Since(began)),
				}
				if ask() != nil {
					op.Outcome = check.Fail
				}
				op.Return = int64(time.Since(began))
				asked = append(asked, op)
			}
			c.Close()
			time.Sleep(10 * time.Millisecond)
		}
	}
	return append(asked, s.load.History()[from:]...)
}

func mustRun(t *testing.T, s *simulation, lines ...string) {
	t.Helper()
	for _, line := range lines {
		_, err := s.run(line)
		require.NoError(t, err, line)
	}
}

// operationRoute identifies one kind of operation through one node. A client uses a single node, so an
// average over all nodes would hide the effect on it.
type operationRoute struct {
	node string
	kind check.Kind
}

// sample holds the results of strict quorum operations through healthy nodes.
type sample struct {
	took         map[operationRoute][]time.Duration // sorted latencies of the successful operations
	good, failed int
}

func measure(ops []check.Op, except string) sample {
	s := sample{took: map[operationRoute][]time.Duration{}}
	for _, o := range ops {
		if o.Node == except || !o.Strict || o.Return == 0 && o.Outcome == check.Unknown {
			continue
		}
		kind := o.Kind
		if kind == check.Delete {
			kind = check.Put
		}
		if !o.WasServed() {
			s.failed++
			continue
		}
		s.good++
		to := operationRoute{o.Node, kind}
		s.took[to] = append(s.took[to], time.Duration(o.Return-o.Invoke))
	}
	for _, took := range s.took {
		slices.Sort(took)
	}
	return s
}

func p99(sorted []time.Duration) time.Duration { return sorted[len(sorted)*99/100] }

func (s sample) share() float64 { return float64(s.good) / float64(max(1, s.good+s.failed)) }

func (s sample) String() string {
	out := fmt.Sprintf("%d succeeded, %d failed", s.good, s.failed)
	for _, to := range slices.SortedFunc(maps.Keys(s.took), func(a, b operationRoute) int {
		return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.node, b.node))
	}) {
		d := s.took[to]
		out += fmt.Sprintf("\n%s through %s: %d, p50 %v p99 %v max %v", to.kind, to.node, len(d),
			d[len(d)/2].Round(time.Microsecond), p99(d).Round(time.Microsecond),
			d[len(d)-1].Round(time.Microsecond))
	}
	return out
}
