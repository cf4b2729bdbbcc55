package verify

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/httpapi/problem"
)

func TestOutcome(t *testing.T) {
	for _, test := range []struct {
		name string
		kind check.Kind
		err  error
		want check.Outcome
		next bool
	}{
		{"done", check.Put, nil, check.OK, false},
		{"never sent", check.Put, failed(0, client.CodeUnreachable, ""), check.Fail, true},
		{"sent, no answer", check.Put, failed(0, client.CodeNoAnswer, ""), check.Unknown, false},
		{"delete sent, no answer", check.Delete, failed(0, client.CodeNoAnswer, ""), check.Unknown, false},
		{"read sent, no answer", check.Read, failed(0, client.CodeNoAnswer, ""), check.Unknown, true},
		{"joined", check.Put, errors.Join(failed(0, client.CodeNoAnswer, "")), check.Unknown, false},
		{"store closed", check.Put, &client.Error{Problem: api.Problem{Status: 503, Code: api.CodeNotReady, Detail: problem.StoreClosedDetail}}, check.Fail, true},
		{"store closed on a retry", check.Put, &client.Error{Problem: api.Problem{Status: 503, Code: api.CodeNotReady, Detail: problem.StoreClosedDetail, Outcome: api.Unknown}}, check.Unknown, false},
		{"not ready otherwise", check.Put, failed(503, api.CodeNotReady, "not_applied"), check.Fail, false},
		{"not applied", check.Put, failed(503, "", "not_applied"), check.Fail, false},
		{"unknown", check.Put, failed(504, "", "unknown"), check.Unknown, false},
		{"unknown, whatever the status", check.Put, failed(409, "", "unknown"), check.Unknown, false},
		{"says nothing", check.Put, failed(500, "", ""), check.Unknown, false},
		{"a proxy's", check.Put, failed(502, "", ""), check.Unknown, false},
		{"request timeout", check.Put, failed(408, "", ""), check.Unknown, false},
		{"refused", check.Put, failed(413, api.CodeTooLarge, ""), check.Fail, false},
		{"too many siblings", check.Put, failed(409, api.CodeTooManySiblings, ""), check.Fail, false},
		{"cannot be read", check.Put, errors.New("decode answer"), check.Unknown, false},
		{"a read refused", check.Read, failed(503, "", ""), check.Fail, false},
	} {
		got, next := outcomeOf(test.kind, test.err)
		assert.Equal(t, test.want, got, test.name)
		assert.Equal(t, test.next, next, test.name)
	}
}

func failed(status int, code api.Code, outcome api.Outcome) error {
	return &client.Error{Problem: api.Problem{Status: status, Code: code, Outcome: outcome}}
}

// A value that was modified, truncated or written to another key is never accepted as valid.
func TestValue(t *testing.T) {
	for _, set := range [][]string{nil, {"c1-1"}, {"c1-1", "c2-9", "c1-3"}} {
		data := encodeValue("k", "c1-3", set)
		by, got := decodeValue("k", append([]byte(" "), data...))
		assert.Equal(t, "c1-3", by, "%s", data)
		assert.Equal(t, set, got, "%s", data)
		by, _ = decodeValue("other", data)
		assert.NotEqual(t, "c1-3", by, "%s of another key", data)
		for i := range data {
			by, got := decodeValue("k", data[:i])
			assert.NotEqual(t, "c1-3", by, "cut at %d", i)
			assert.Empty(t, got, "cut at %d", i)
			for bit := range 8 {
				bad := bytes.Clone(data)
				bad[i] ^= 1 << bit
				by, got := decodeValue("k", bad)
				assert.NotEqual(t, "c1-3", by, bad)
				assert.Empty(t, got, bad)
			}
		}
	}
}

func TestLevels(t *testing.T) {
	b := api.DefaultBucket
	for _, test := range []struct {
		o           client.Options
		n           int
		r, w, dw    int
		strict      bool
		description string
	}{
		{client.Options{}, 0, 2, 2, 2, true, "the bucket's"},
		{client.Options{}, 2, 2, 2, 2, true, "fewer nodes than n"},
		{client.Options{}, 1, 1, 1, 1, true, "one node"},
		{client.Options{R: "1", W: "one"}, 3, 1, 1, 1, false, "weak"},
		{client.Options{R: "all", W: "1", DW: "0"}, 3, 3, 1, 0, true, "read all, nothing synced"},
		{client.Options{R: "2", W: "all"}, 3, 2, 3, 2, true, "write all"},
		{client.Options{R: "nonsense"}, 3, 0, 2, 2, false, "proves nothing"},
	} {
		l := newQuorumSizes(test.o, b, test.n)
		assert.Equal(t, test.r, l.reads, test.description)
		assert.Equal(t, test.w, l.writes, test.description)
		assert.Equal(t, test.dw, l.durable, test.description)
		assert.Equal(t, test.strict, l.quorumsOverlap(), test.description)
	}
}

func TestConfig(t *testing.T) {
	for text, change := range map[string]func(*Config){
		"no nodes":            func(c *Config) { c.Nodes = nil },
		"names for":           func(c *Config) { c.Names = []string{"a", "b"} },
		"clients: use":        func(c *Config) { c.Clients = -1 },
		"keys: use":           func(c *Config) { c.Keys = MaxKeys + 1 },
		"timeout":             func(c *Config) { c.Timeout = time.Microsecond },
		"workload \"x\"":      func(c *Config) { c.Workloads = []Workload{"x"} },
		"each once":           func(c *Config) { c.Workloads = []Workload{SetAdd, SetAdd} },
		"node address \"::\"": func(c *Config) { c.Nodes = []string{"http://n1:1", "::"} },
	} {
		c := Config{Nodes: []string{"http://n1:1"}}
		change(&c)
		_, err := New(c)
		require.Error(t, err, text)
		assert.Regexp(t, regexp.QuoteMeta(text)+"|address", err.Error())
	}
	c := Config{Nodes: []string{"http://n1:7070"}}
	err := c.Validate()
	require.NoError(t, err)
	assert.Nil(t, c.Names)
}

// The number of keys is bounded: it grows far slower than the operations.
func TestKeys(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	for w, most := range map[Workload]int{
		SetAdd: 850, Registers: 300, Deletes: 800, Sessions: 1000,
	} {
		p := newKeyPool(w, nil, "run", 20)
		picks := 900_000 // an hour of one workload
		if w == Sessions {
			picks /= 5
		}
		names := map[string]bool{}
		for range picks {
			names[p.pick(random).name] = true
		}
		all := p.allPickedKeys()
		require.Len(t, all, len(names), w)
		require.LessOrEqual(t, len(all), most, w)
		assert.GreaterOrEqual(t, len(all), 100, w)
	}
	k := key{name: "k", isSet: true}
	adds := 0
	for k.reserveAdd() {
		adds++
	}
	if adds != maxElements {
		t.Errorf("got %d elements, want %d", adds, maxElements)
	}
	a, b := k.internElements([]string{"b", "a", "b"}), k.internElements([]string{"a", "b"})
	require.Equal(t, []string{"a", "b"}, a)
	assert.Same(t, &a[0], &b[0], "equal sets must share their memory")
}

// Progress reports every second, and reports each operation and event exactly once.
func TestProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t, "")
		var told []Progress
		c := f.config()
		c.Progress = func(p Progress) { told = append(told, p) }
		r := trial(t, c, 5*time.Second, func(v *Verifier) {
			time.Sleep(1500 * time.Millisecond)
			v.RecordEvent("something")
		})
		events, ended := 0, 0
		phases := map[string]bool{}
		for _, p := range told {
			events += len(p.Events)
			ended += p.OK + p.Failed + p.Unknown
			phases[p.Phase] = true
			assert.Len(t, p.Nodes, 3)
		}
		assert.Equal(t, 1, events)
		assert.Len(t, r.Events, 1)
		assert.Equal(t, r.Summary.Ops-r.Summary.Finals, ended, "finished operations")
		assert.GreaterOrEqual(t, len(told), 6, "progress reports")
		assert.Contains(t, phases, PhaseLoad)
		assert.Contains(t, phases, PhaseQuiet)
	})
}

// Prepare returns an error if no node responds, or if its context is cancelled first.
func TestNoNodeResponds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t, "")
		for i := range 3 {
			f.setDown(i, true)
		}
		for _, limit := range []time.Duration{time.Second, time.Hour} {
			v, err := New(f.config())
			require.NoError(t, err)
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			began := time.Now()
			err = v.Prepare(ctx)
			require.Error(t, err)
			assert.LessOrEqual(t, time.Since(began), setupTimeout+time.Second)
			cancel()
			_, err = v.Finish(t.Context())
			assert.Error(t, err, "finished what never began")
			v.Close()
		}
	})
}

// All nodes are down for a while, with no pause between operations. Clients do not spin, and
// nothing is lost.
func TestAllNodesDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t, "")
		c := f.config()
		c.Pace = -1
		r := trial(t, c, 2*time.Second, func(*Verifier) {
			time.Sleep(100 * time.Millisecond)
			for i := range 3 {
				f.setDown(i, true)
			}
			time.Sleep(2 * time.Second)
			for i := range 3 {
				f.setDown(i, false)
			}
		})
		n := r.Summary.Ops
		assert.LessOrEqual(t, n, 4000)
		assert.Empty(t, r.Report.Violations)
	})
}

func TestBucketThatDrops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t, "")
		f.settings.Resolve = "lww"
		v, err := New(f.config())
		require.NoError(t, err)
		defer v.Close()
		assert.ErrorContains(t, v.Prepare(t.Context()), "automatically")
	})
}

// Only a missing permission excuses a workload, and only one that was not asked for by name.
// Otherwise a fault during the setup would turn into a PASS for guarantees that were never tested.
func TestBucketSetupFails(t *testing.T) {
	for name, test := range map[string]struct {
		status      int
		workloads   []Workload
		wantSkipped bool
	}{
		"forbidden":           {status: http.StatusForbidden, wantSkipped: true},
		"forbidden and named": {status: http.StatusForbidden, workloads: []Workload{SetAdd, Counters}},
		"unavailable":         {status: http.StatusServiceUnavailable},
		"conflict":            {status: http.StatusConflict},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFake(t, "")
				f.fault = func(_ int, r *http.Request) (int, string) {
					if r.Method == http.MethodPut {
						return test.status, "{}"
					}
					return 0, ""
				}
				config := f.config()
				config.Workloads = test.workloads
				v, err := New(config)
				require.NoError(t, err)
				defer v.Close()

				err = v.Prepare(t.Context())
				if test.wantSkipped {
					events := fmt.Sprint(v.recorder.allEvents())
					require.NoError(t, err)
					assert.Contains(t, events, "skipping the workload counters")
					return
				}
				require.ErrorContains(t, err, "workload counters")
				assert.Error(t, v.GenerateLoad(t.Context()), "the load ran without its buckets")
			})
		})
	}
}

func TestDeniedRequestEndsTheLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t, "")
		f.fault = func(_ int, r *http.Request) (int, string) {
			if strings.HasPrefix(r.URL.Path, "/v1/kv/verify-counters/") {
				return http.StatusForbidden, `{"code":"permission_denied"}`
			}
			return 0, ""
		}
		v, err := New(f.config())
		require.NoError(t, err)
		defer v.Close()
		require.NoError(t, v.Prepare(t.Context()))
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		err = v.GenerateLoad(ctx)
		assert.ErrorContains(t, err, "write access to bucket verify-counters")
		assert.NoError(t, ctx.Err(), "the load ran for its whole duration")
	})
}

// A cancelled Finish checks the history so far, but never passes.
func TestEndedEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t, "mute replica")
		v, err := New(f.config())
		require.NoError(t, err)
		defer v.Close()
		require.NoError(t, v.Prepare(t.Context()))
		load, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		require.NoError(t, v.GenerateLoad(load))
		finish, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		r, err := v.Finish(finish)
		require.NoError(t, err)
		assert.Regexp(t, "^INCONCLUSIVE: it was ended before the final reads", r.Verdict())
	})
}

// A dial that hangs leaves time for the next node.
func TestDialHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t, "")
		c := f.config()
		c.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if addr == "n2:1" {
				<-ctx.Done()
				return nil, &net.OpError{Op: "dial", Net: network, Err: ctx.Err()}
			}
			return f.dial(ctx, network, addr)
		}
		r := trial(t, c, 5*time.Second, nil)
		assert.Equal(t, "PASS", r.Verdict())
		for _, op := range r.History {
			if !op.WasServed() {
				t.Errorf("not served: %#v", op)
			}
		}
	})
}
