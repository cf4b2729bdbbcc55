package verify

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/internal/test/effort"
)

// trial runs a load on a fake for the given virtual time, and returns the result.
func trial(t *testing.T, c Config, load time.Duration, meanwhile func(v *Verifier)) *Result {
	t.Helper()
	v, err := New(c)
	require.NoError(t, err)
	defer v.Close()
	require.NoError(t, v.Prepare(t.Context()))
	ctx, cancel := context.WithTimeout(t.Context(), load)
	defer cancel()
	var faults sync.WaitGroup
	defer faults.Wait()
	if meanwhile != nil {
		faults.Go(func() { meanwhile(v) })
	}
	require.NoError(t, v.GenerateLoad(ctx))
	faults.Wait()
	r, err := v.Finish(t.Context())
	require.NoError(t, err)
	return r
}

func rules(r *Result) []check.Rule {
	var out []check.Rule
	for _, v := range r.Report.Violations {
		out = append(out, v.Rule)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// A correct store passes while nodes go down and come back.
func TestPass(t *testing.T) {
	for i, test := range []struct {
		name   string
		change func(*Config)
		faults int
	}{
		{"nothing breaks", func(*Config) {}, 0},
		{"nodes break", func(*Config) {}, 4},
		{"clients stick", func(c *Config) { c.Sticky, c.Seed = true, 7 }, 4},
		{"no pause", func(c *Config) { c.Pace, c.Keys = -1, 40 }, 1},
		{"one workload", func(c *Config) { c.Workloads = []Workload{Deletes} }, 4},
		{"values expire", func(c *Config) { c.TTL, c.Skew = time.Second, 10*time.Millisecond }, 4},
		{"fallbacks", func(c *Config) { c.SloppyPercent = 50 }, 4},
		{"only fallbacks", func(c *Config) { c.Options.Sloppy = new(true) }, 4},
		{"nobody reads in the end", func(c *Config) { c.NoReadRepair = true }, 4},
	} {
		t.Run(test.name, func(t *testing.T) {
			if i > 1 {
				effort.Require(t, effort.Full)
			}
			synctest.Test(t, func(t *testing.T) {
				f := newFake(t, "")
				c := f.config()
				test.change(&c)
				if c.NoReadRepair || c.SloppyPercent > 0 || c.Options.Sloppy != nil {
					go f.heal()
				}
				load := 6 * time.Second // longer than all faults
				if c.Pace < 0 {
					load = time.Second
				}
				r := trial(t, c, load, func(v *Verifier) {
					for i := range test.faults {
						time.Sleep(500 * time.Millisecond)
						f.setDown(i%3, true)
						f.setDown((i+1)%3, i == 3) // once two at a time
						v.RecordEvent("down")
						time.Sleep(800 * time.Millisecond)
						f.setDown(i%3, false)
						f.setDown((i+1)%3, false)
					}
				})
				t.Logf("%s: %v, converged in %v\n%+v", r.Verdict(), r.Report, r.ConvergedIn, r.Summary)
				assert.Equal(t, "PASS", r.Verdict())
				assert.True(t, r.Converged, "the replicas must converge")
				assert.True(t, r.Strict, "the run must count as strict")
				assert.Empty(t, r.NotRead)
				fallbacks, expiring := 0, 0
				for _, o := range r.History {
					fallbacks += o.Fallbacks
					if o.Expires != 0 {
						expiring++
					}
				}
				if c.SloppyPercent > 0 || c.Options.Sloppy != nil {
					assert.Positive(t, fallbacks, "fallbacks")
				} else {
					assert.Zero(t, fallbacks, "fallbacks")
				}
				if c.TTL > 0 {
					assert.Greater(t, expiring, 100, "values that expire")
				} else {
					assert.LessOrEqual(t, expiring, 100, "values that expire")
				}
				s := r.Summary
				if test.faults > 0 {
					var events strings.Builder
					for _, e := range r.Events {
						events.WriteString(e.Text + "\n")
					}
					assert.Contains(t, events.String(), "stopped answering\n")
					assert.Contains(t, events.String(), "is back after ")
				}
				if len(c.Workloads) != 1 {
					assert.GreaterOrEqual(t, s.Staleness.Reads, 100)
					assert.GreaterOrEqual(t, r.Report.Elements, 50)
				}
			})
		})
	}
}

// Each kind of bug is detected and named.
func TestFail(t *testing.T) {
	effort.Require(t, effort.Full)
	for _, test := range []struct {
		bug  string
		want check.Rule
	}{
		{"lost writes", check.Quorum},
		{"lost writes", check.Lost},
		{"lost deletes", check.Zombie},
		{"lost elements", check.LostElement},
		{"last writer wins", check.Lost},
		{"stale reads", check.Quorum},
		{"session ignored", check.Session},
		{"write receipts", check.Receipt},
		{"read receipts", check.Receipt},
		{"unsynced", check.Receipt},
		{"altered bytes", check.Phantom},
		{"dishonest failures", check.Rejected},
		{"never converges", check.Diverged},
		{"fallbacks of their own accord", check.Receipt},
		{"expired shown", check.Expired},
		{"counts twice", check.Phantom},
		{"pages leave keys out", check.Quorum},
		{"pages in one order", check.Phantom},
		{"pages end late", check.Quorum},
		{"stale registers", check.Linearizable},
		{"conditions ignored", check.Linearizable},
		{"repeats count", check.Phantom},
	} {
		t.Run(test.bug+" "+string(test.want), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newFake(t, test.bug).config()
				if test.want == check.Expired {
					c.TTL, c.Skew = time.Second, 10*time.Millisecond
				}
				// The bugs strike at random. In a mixed load, one that affects a single workload strikes so
				// rarely that some runs would miss it.
				switch {
				case test.want == check.Linearizable || test.bug == "repeats count":
					c.Workloads = []Workload{Linearizable}
				case test.want == check.LostElement:
					c.Workloads = []Workload{SetAdd}
				case strings.HasPrefix(test.bug, "pages "):
					c.Workloads = []Workload{Ranges}
				}
				r := trial(t, c, 2*time.Second, nil)
				assert.Regexp(t, "^FAIL: ", r.Verdict())
				assert.Contains(t, rules(r), test.want)
				assert.NotContains(t, rules(r), check.Malformed)
			})
		})
	}
}

// Without reads or background repair, replicas that missed a write stay out of sync.
func TestReplicasStayDivergentWithoutRepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFake(t, "").config()
		c.NoReadRepair = true
		r := trial(t, c, 2*time.Second, nil)
		assert.Regexp(t, "^INCONCLUSIVE: ", r.Verdict())
		assert.False(t, r.Converged, "converged without read repair")
		assert.NotEmpty(t, r.Unconverged)
	})
}

// An inconclusive run does not pass.
func TestInconclusive(t *testing.T) {
	for _, test := range []struct {
		name, want string
		bug        string
		fault      func(node int, r *http.Request) (int, string)
		load       time.Duration
	}{
		{name: "mute replica", bug: "mute replica", want: "keys could not be read at the end", load: 2 * time.Second},
		{name: "too short", want: "are too few", load: 50 * time.Millisecond},
		{
			name: "no write", want: "no write was acknowledged", load: 2 * time.Second,
			fault: func(_ int, r *http.Request) (int, string) {
				if r.Method != http.MethodGet && !strings.HasPrefix(r.URL.Path, "/v1/buckets/") {
					return 500, `{"code":"internal","outcome":"unknown"}`
				}
				return 0, ""
			},
		},
		{
			name: "no answer to reads of all", want: "could not be read at the end",
			load: 2 * time.Second,
			fault: func(_ int, r *http.Request) (int, string) {
				if r.URL.Query().Get("r") == "all" {
					return -1, ""
				}
				return 0, ""
			},
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFake(t, test.bug)
				f.fault = test.fault
				r := trial(t, f.config(), test.load, nil)
				assert.Regexp(t, "^INCONCLUSIVE: ", r.Verdict(), "%v", r.Report)
				assert.Contains(t, r.Verdict(), test.want, "%v", r.Report)
			})
		})
	}
}

func TestVerdictNamesAPossibleLoss(t *testing.T) {
	result := Result{Report: check.Report{PossibleLosses: []check.Violation{{Key: "k"}}}}
	assert.Contains(t, result.Verdict(), `only if a node has lost data during the run: key "k"`)
}
