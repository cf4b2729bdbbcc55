package chaos

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// fakeVariable makes this test binary act as a node instead of running tests. The node is ready,
// and sees the named nodes alive.
const fakeVariable = "CHAOS_FAKE_NODE"

func TestMain(m *testing.M) {
	if role := os.Getenv(fakeVariable); role != "" {
		os.Exit(fake(role, os.Args[2:]))
	}
	// More tests at once than there are processors, because they mostly wait for faults to end.
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	os.Exit(m.Run())
}

// fake acts as a node with the flags that proc passes. The roles are "good"; "stubborn", which
// exits with code 3 when asked to stop; "frail", which exits shortly after starting; and "once",
// which fails to start a second time.
func fake(role string, args []string) int {
	flags := flag.NewFlagSet("fake", flag.ContinueOnError)
	known := map[string]*string{}
	for _, name := range []string{
		"data", "name", "cluster", "http", "peer", "gossip", "join", "founders",
	} {
		known[name] = flags.String(name, "", "")
	}
	if err := flags.Parse(args); err != nil {
		return 2
	}
	data := *known["data"]
	if _, err := os.Stat(data); role == "once" && err == nil {
		fmt.Println("there is data already")
		return 1
	}
	if err := os.MkdirAll(data, 0o755); err != nil {
		fmt.Println(err)
		return 1
	}
	term := make(chan os.Signal, 1)
	signal.Notify(term, syscall.SIGTERM)
	mux := http.NewServeMux()
	mux.HandleFunc("/readyz", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("/v1/cluster", func(w http.ResponseWriter, _ *http.Request) {
		type member struct {
			Name   string `json:"name"`
			Health string `json:"health"`
		}
		var members []member
		for i := range len(strings.Split(*known["join"], ",")) {
			members = append(members, member{fmt.Sprint("n", i+1), "alive"})
		}
		if err := json.NewEncoder(w).Encode(map[string]any{"members": members}); err != nil {
			fmt.Println(err)
		}
	})
	go func() { fmt.Println(http.ListenAndServe(*known["http"], mux)) }()
	if role == "frail" {
		select {
		case <-term:
		case <-time.After(time.Second):
		}
		fmt.Println("out of luck")
		return 1
	}
	<-term
	if role == "stubborn" {
		return 3
	}
	return 0
}

// cluster starts fake nodes that are killed when the test ends.
func cluster(t *testing.T, roles ...string) []*proc.Process {
	t.Helper()
	self, err := os.Executable()
	require.NoError(t, err)
	nodes, err := proc.Loopback(self, t.TempDir(), "chaos", len(roles))
	require.NoError(t, err)
	for i, n := range nodes {
		n.Env = []string{fakeVariable + "=" + roles[i]}
	}
	t.Cleanup(func() {
		assert.NoError(t, proc.KillAll(nodes))
	})
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	require.NoError(t, proc.StartAll(ctx, nodes))
	return nodes
}

// Run injects every kind of fault, reports the start and end of each, never exceeds its limit of
// faulty nodes, and leaves all nodes healthy.
func TestRun(t *testing.T) {
	t.Parallel()
	for _, level := range []Level{Gentle, Harsh} {
		t.Run(string(level), func(t *testing.T) {
			t.Parallel()
			nodes := cluster(t, "good", "good", "good")
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			byName := map[string]*proc.Process{}
			for _, n := range nodes {
				byName[n.Name] = n
			}
			down, most, over := map[string]Event{}, 0, 0
			used, broken := map[FaultKind]bool{}, map[string]bool{}
			last := time.Duration(0)
			c, err := New(Config{
				Nodes: nodes, Seed: 1, Level: level, MeanInterval: 200 * time.Millisecond,
				OnEvent: func(e Event) {
					assert.GreaterOrEqual(t, e.At, last, "event %+v", e)
					assert.Positive(t, e.Duration, "event %+v", e)
					last = e.At
					p := byName[e.Node]
					if e.Ended {
						assert.Contains(t, down, e.Node, "event %+v", e)
						assert.Equal(t, down[e.Node].Kind, e.Kind, "event %+v", e)
						assert.GreaterOrEqual(t, e.Duration, down[e.Node].Duration, "event %+v", e)
						assert.True(t, p.Running(), "%s must run after its fault", e.Node)
						assert.False(t, p.Paused(), "%s is paused after its fault", e.Node)
						delete(down, e.Node)
						over++
						if over == 20 {
							cancel()
						}
						return
					}
					down[e.Node] = e
					most = max(most, len(down))
					used[e.Kind], broken[e.Node] = true, true
				},
			})
			require.NoError(t, err)
			require.NoError(t, c.Run(ctx))
			require.GreaterOrEqual(t, over, 20, "faults in 30 s")
			assert.Len(t, used, 3, "kinds of fault")
			assert.Len(t, broken, 3, "nodes with a fault")
			if want := map[Level]int{Gentle: 1, Harsh: 3}[level]; most != want {
				t.Errorf("at most %d nodes were down, want %d", most, want)
			}
			for _, n := range nodes {
				assert.True(t, n.Running(), "%s was left stopped", n.Name)
				assert.False(t, n.Paused(), "%s was left paused", n.Name)
			}
		})
	}
}

// Run heals any fault that is active when ctx is cancelled.
func TestRunHealsActiveFaults(t *testing.T) {
	t.Parallel()
	nodes := cluster(t, "good", "good", "good")
	for seed, left :=
		uint64(0), map[FaultKind]bool{Kill: true, Pause: true, Drain: true}; len(left) > 0; seed++ {
		if seed == 30 {
			t.Fatalf("no plan of %d began with %v", seed, left)
		}
		ctx, cancel := context.WithCancel(t.Context())
		var what FaultKind
		c, err := New(Config{Nodes: nodes, Seed: seed, MeanInterval: time.Second, OnEvent: func(e Event) {
			what = e.Kind
			cancel()
		}})
		require.NoError(t, err)
		require.NoError(t, c.Run(ctx), what)
		for _, n := range nodes {
			assert.True(t, n.Running(), "%s was left stopped by %s", n.Name, what)
			assert.False(t, n.Paused(), "%s was left paused by %s", n.Name, what)
		}
		delete(left, what)
	}
}

// If a node exits unexpectedly, fails to restart or stops uncleanly, the error includes the end of
// its log.
func TestRunReports(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		role, want string
	}{
		{"frail", "out of luck"},
		{"once", "there is data already"},
		{"stubborn", "exit code 3"},
	} {
		t.Run(test.role, func(t *testing.T) {
			t.Parallel()
			nodes := cluster(t, "good", test.role, "good")
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			var told atomic.Int64
			c, err := New(Config{Nodes: nodes, MeanInterval: 100 * time.Millisecond, OnEvent: func(Event) {
				told.Add(1)
			}})
			require.NoError(t, err)
			err = c.InjectFaults(ctx)
			assert.ErrorContains(t, err, test.want, "after %d events", told.Load())
			assert.ErrorContains(t, err, "n2", "after %d events", told.Load())
		})
	}
}

// An unwritable log is reported when the node is restarted.
func TestRunReportsAFailedStart(t *testing.T) {
	t.Parallel()
	nodes := cluster(t, "good", "good", "good")
	nodes[1].Log = filepath.Join(t.TempDir(), "no", "such", "folder")
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	c, err := New(Config{Nodes: nodes, MeanInterval: 100 * time.Millisecond})
	require.NoError(t, err)
	assert.ErrorContains(t, c.InjectFaults(ctx), "start n2")
}
