package load

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/rondodb/rondo/internal/test/effort"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// Node addresses have the same syntax as in every other command.
func TestNodeAddressSyntax(t *testing.T) {
	got, err := (&Config{Nodes: []string{"localhost", "n2:80", "http://n3/rondo/"}}).parseTargets()
	want := []target{
		{"localhost:7070", "localhost:7070", "", nil},
		{"n2:80", "n2:80", "", nil},
		{"n3:80", "n3", "/rondo", nil},
	}
	require.NoError(t, err)
	assert.Equal(t, want, got)
}

// memory is a fake server that stores as much as the load generator needs.
type memory struct {
	mu     sync.Mutex
	values map[string][]byte
	gets   int
	puts   int
	query  string
	kind   string
	slow   func()       // called for each request, may be nil
	refuse atomic.Int32 // status of every response; 0 = serve normally
}

func (m *memory) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if m.slow != nil {
		m.slow()
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // the client is gone
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.query = r.URL.RawQuery
	switch {
	case m.refuse.Load() != 0:
		m.puts++
		w.WriteHeader(int(m.refuse.Load()))
		io.WriteString(w, `{"code":"overloaded"}`)
	case r.Method == "PUT":
		m.puts++
		m.kind = r.Header.Get("Content-Type")
		m.values[r.URL.Path] = body
		io.WriteString(w, `{"context":"c"}`)
	default:
		m.gets++
		v, ok := m.values[r.URL.Path]
		if !ok {
			w.WriteHeader(404)
			io.WriteString(w, `{"code":"key_not_found"}`)
			return
		}
		if m.gets%3 == 0 { // chunked
			w.Write(v[:len(v)/2])
			w.(http.Flusher).Flush()
			v = v[len(v)/2:]
		}
		w.Write(v)
	}
}

func newMemory(t *testing.T) (*memory, string) {
	m := &memory{values: map[string][]byte{}}
	server := httptest.NewServer(m)
	t.Cleanup(server.Close)
	return m, server.URL
}

func TestClosedLoop(t *testing.T) {
	effort.RequireLinux(t, "the CPU times in /proc")
	for _, content := range []string{JSON, Bytes} {
		m, url := newMemory(t)
		phases := map[string]bool{}
		r, err := Run(context.Background(), Config{
			Nodes: []string{url}, Connections: 4, ReadPercent: 50, Keys: 50, Load: true,
			ValueSize: 300,
			Content:   content, Query: "r=one&dw=0", Warmup: 600 * time.Millisecond,
			Duration: 700 * time.Millisecond, Progress: func(p Progress) { phases[p.Phase] = true },
			PIDs: []int{os.Getpid()},
		})
		require.NoError(t, err)
		assert.Equal(t, uint64(50), r.Loaded)
		assert.Len(t, m.values, 50)
		for path, v := range m.values {
			require.Regexp(t, "^/v1/kv/bench/key0000", path)
			require.Len(t, v, 300, path)
			require.Equal(t, content == JSON, json.Valid(v), "%s: whether %.60q is JSON", path, v)
		}
		assert.NotZero(t, r.Reads.Count)
		assert.NotZero(t, r.Writes.Count)
		assert.Zero(t, r.All.Failed())
		assert.Zero(t, r.Reads.Misses)
		assert.Equal(t, r.Reads.Count+r.Writes.Count, r.All.Count)
		sum := uint64(m.gets + m.puts - 50)
		assert.LessOrEqual(t, r.All.Count, sum)
		assert.GreaterOrEqual(t, r.All.Count, sum/8)
		assert.InDelta(t, 0.5, float64(r.Reads.Count)/float64(r.All.Count), 0.15, "share of reads")
		l := r.All.Latency
		if !slices.IsSorted([]time.Duration{
			1, l.Min, l.P50, l.P90, l.P95, l.P99, l.P999, l.P9999, l.Max + l.Max/500,
		}) {
			t.Errorf("got latencies out of order: %+v", l)
		}
		assert.Equal(t, "r=one&dw=0", m.query)
		if content == JSON {
			assert.Equal(t, "application/json", m.kind)
		} else {
			assert.NotEqual(t, "application/json", m.kind)
		}
		assert.Positive(t, r.Generator.PerOp, "CPU of the generator")
		assert.Positive(t, r.Target.Total, "CPU of the target")
		assert.Contains(t, phases, "warmup")
		assert.Contains(t, phases, "measure")
	}
}

// TestOpenLoopChargesStalls stalls the server. In an open loop, the stall must show in the latency
// of many requests, not just one per connection.
func TestOpenLoopChargesStalls(t *testing.T) {
	m, url := newMemory(t)
	var began atomic.Pointer[time.Time]
	now := time.Now()
	began.Store(&now)
	m.slow = func() {
		// From 400 to 700 ms after the beginning every request waits until 700 ms.
		if past := time.Since(*began.Load()); past > 400*time.Millisecond &&
			past < 700*time.Millisecond {
			time.Sleep(700*time.Millisecond - past)
		}
	}
	now = time.Now()
	began.Store(&now)
	r, err := Run(context.Background(), Config{
		Nodes: []string{url}, Connections: 2, Rate: 500, Keys: 10, Warmup: -1,
		Duration: time.Second,
	})
	require.NoError(t, err)
	// The number of unsent requests depends on the machine.
	assert.InDelta(t, 500, r.All.Count+r.Unsent, 5, "sent and unsent requests")
	assert.GreaterOrEqual(t, r.All.Count, uint64(100))
	// 150 requests were due in the stall; half of them waited 150 ms or more. One per connection
	// would be 2.
	if r.All.Latency.P90 < 100*time.Millisecond {
		t.Errorf("got p90 %v, want the stall of 300ms to show", r.All.Latency.P90)
	}
	if r.Late.Max < 100*time.Millisecond {
		t.Errorf("got requests sent up to %v after they were due, want the stall to show", r.Late.Max)
	}
}

func TestOpenLoopReportsUnsentRequests(t *testing.T) {
	m, url := newMemory(t)
	m.slow = func() { time.Sleep(10 * time.Millisecond) }
	r, err := Run(context.Background(), Config{
		Nodes: []string{url}, Connections: 1, Rate: 5000, Keys: 10, Warmup: -1,
		Duration: 300 * time.Millisecond,
	})
	require.NoError(t, err)
	due := r.Unsent + r.All.Count
	assert.GreaterOrEqual(t, due, uint64(1400))
	assert.LessOrEqual(t, due, uint64(1600))
	assert.GreaterOrEqual(t, r.Unsent, uint64(500))
}

// A sleep that is interrupted by a signal does not send a request early, which would understate its
// latency.
func TestSleepUntil(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		due := time.Now().Add(20 * time.Millisecond)
		woken := 0
		sleepUntil(t.Context(), due, func(d time.Duration) {
			woken++
			time.Sleep(min(d, 5*time.Millisecond))
		})
		assert.Zero(t, time.Until(due), "time left")
		assert.Equal(t, 4, woken, "sleeps")
	})
}

func TestErrorsAreCounted(t *testing.T) {
	m, url := newMemory(t)
	m.refuse.Store(503)
	r, err := Run(context.Background(), Config{
		Nodes: []string{url}, Connections: 2, Keys: 10, Warmup: -1,
		Duration: 100 * time.Millisecond,
	})
	require.NoError(t, err)
	assert.Zero(t, r.All.Count)
	assert.NotZero(t, r.Writes.Errors["overloaded"])
	assert.Equal(t, r.Writes.Errors["overloaded"], r.All.Failed())
	m.refuse.Store(0)
	r, err = Run(context.Background(), Config{
		Nodes: []string{url}, Connections: 2, Keys: 10, ReadPercent: 100, Warmup: -1,
		Duration: 100 * time.Millisecond,
	})
	require.NoError(t, err)
	assert.NotZero(t, r.Reads.Misses)
	assert.Equal(t, r.Reads.Count, r.Reads.Misses)
	assert.Zero(t, r.All.Failed())
}

// If writes cannot succeed at all, the remaining keys are not tried.
func TestLoadStopsIfWritesCannotSucceed(t *testing.T) {
	m, url := newMemory(t)
	m.refuse.Store(413)
	r, err := Run(context.Background(), Config{
		Nodes: []string{url}, Connections: 2, Keys: 1000, Load: true, Warmup: -1,
		Duration: time.Minute,
	})
	require.ErrorContains(t, err, "overloaded:")
	assert.LessOrEqual(t, r.LoadFailed["overloaded"], uint64(4))
	assert.LessOrEqual(t, m.puts, 4)
}

// TestLostConnections closes every third connection, as a failing node would. The run continues.
func TestLostConnections(t *testing.T) {
	m, url := newMemory(t)
	var n atomic.Int64
	m.slow = func() {
		if n.Add(1)%3 == 0 {
			panic(http.ErrAbortHandler)
		}
	}
	r, err := Run(context.Background(), Config{
		Nodes: []string{url}, Connections: 2, Keys: 10, Warmup: -1,
		Duration: 200 * time.Millisecond,
	})
	require.NoError(t, err)
	assert.NotZero(t, r.All.Count)
	assert.NotZero(t, r.All.Errors["connection_lost"])
}

func TestInterrupt(t *testing.T) {
	m, url := newMemory(t)
	ctx, cancel := context.WithCancel(context.Background())
	var n atomic.Int64
	m.slow = func() {
		if n.Add(1) == 50 {
			cancel()
		}
	}
	r, err := Run(ctx, Config{
		Nodes: []string{url}, Connections: 2, Keys: 10, Warmup: -1, Duration: time.Hour,
	})
	require.NoError(t, err)
	assert.True(t, r.Interrupted, "the result must report the interruption")
	assert.GreaterOrEqual(t, r.All.Count, uint64(40))
	assert.Zero(t, r.All.Failed())
}

func TestBadConfigs(t *testing.T) {
	for _, c := range []Config{
		{ReadPercent: 101},
		{Keys: -1},
		{Connections: -1},
		{Distribution: "normal"},
		{Content: "xml"},
		{Prefix: "a b"},
		{ValueSize: 5},
		{Rate: -1},
		{Nodes: []string{"http://h:p"}},
	} {
		if _, err := Run(context.Background(), c); err == nil {
			t.Errorf("%+v: got no error", c)
		}
	}
}

func TestDistributions(t *testing.T) {
	const keys, draws = 1000, 200_000
	workerOf := func(kind string, keys int) *worker {
		r := &run{
			config:  Config{Distribution: kind, Keys: keys, ValueSize: 100},
			targets: make([]target, 1),
		}
		r.keys.Store(uint64(keys))
		return newWorker(r, 0)
	}
	counts := map[string][]int{}
	for _, kind := range []string{Uniform, Zipf, Latest} {
		w := workerOf(kind, keys)
		count := make([]int, keys)
		for range draws {
			count[w.pickKey(false)]++ // panics if it is out of range
		}
		counts[kind] = count
	}
	low, high := slices.Min(counts[Uniform]), slices.Max(counts[Uniform])
	assert.GreaterOrEqual(t, low, 100, "uniform")
	assert.LessOrEqual(t, high, 320, "uniform")
	// The first rank has 1/7.25 of all draws, the second half as many.
	got := counts[Zipf][0]
	assert.GreaterOrEqual(t, got, 26_000, "zipf")
	assert.LessOrEqual(t, got, 29_000, "zipf")
	got = counts[Zipf][1]
	assert.GreaterOrEqual(t, got, 12_500, "zipf")
	assert.LessOrEqual(t, got, 15_000, "zipf")
	if got := counts[Latest][keys-1]; got < 26_000 {
		t.Errorf("latest: got %d of the newest key, want about 27,600", got)
	}
	if got := workerOf(Latest, keys).pickKey(true); got != keys {
		t.Errorf("latest: got key %d for a write, want a new one, %d", got, keys)
	}
	for _, n := range []int{1, 2, 3} {
		w := workerOf(Zipf, n)
		for range 1000 {
			require.Less(t, w.pickKey(false), uint64(n), "zipf over %d keys", n)
		}
	}
}

// BenchmarkGenerator measures the combined cost of one operation for the generator and a bare
// server in one process.
func BenchmarkGenerator(b *testing.B) {
	value := make([]byte, 1024)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Write(value)
	}))
	defer server.Close()
	r, err := Run(context.Background(), Config{
		Nodes: []string{server.URL}, ReadPercent: 100, Duration: time.Second,
	})
	if err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(r.All.Rate, "ops/s")
	b.ReportMetric(float64(r.Generator.PerOp.Nanoseconds()), "cpu-ns/op")
}
