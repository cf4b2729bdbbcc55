//go:build system

package perf

import (
	"context"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-chi/chi/v5"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/inspect"
)

// floorVariable makes this test binary run the bare server instead of tests.
const floorVariable = "RUN_AS_BARE_SERVER"

// binary is the rondo program under test.
var binary string

// The flags size the measurements. Without -rounds, none of them runs.
var (
	rounds       = flag.Int("rounds", 0, "how often each figure is measured; the tables show medians")
	largeKeys    = flag.Int("large-keys", 0, "keys of 1 KB in TestLarge; 8,000,000 take about 20 GB of disk")
	pageMessages = flag.Int("page-messages", 30_000, "messages in the group of TestPages")
	searchKeys   = flag.Int("search-keys", 50_000, "keys in the bucket of TestSearch")
	sustainedFor = flag.Duration("sustained-for", 280*time.Second, "duration of TestSustained; the default writes about 3 GB")
)

func TestMain(m *testing.M) {
	if addr := os.Getenv(floorVariable); addr != "" {
		serveBaseline(addr)
		return
	}
	flag.Parse()
	if *rounds < 1 {
		fmt.Println("SKIPPED: these are measurements, not tests; run make bench, or pass -rounds")
		return
	}
	os.Exit(proc.WithBinary(func(path string) int {
		binary = path
		return m.Run()
	}))
}

// serveBaseline is the baseline server. It returns 1 KB for a GET and accepts 1 KB in a PUT, which
// is the least that a Go server with chi can do for such requests.
func serveBaseline(addr string) {
	value := []byte(strings.Repeat("x", 1024))
	r := chi.NewRouter()
	r.Get("/v1/kv/{bucket}/*", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/octet-stream")
		w.Header().Set("Content-Length", strconv.Itoa(len(value)))
		w.Write(value)
	})
	r.Get("/readyz", func(http.ResponseWriter, *http.Request) {})
	r.Put("/v1/kv/{bucket}/*", func(w http.ResponseWriter, req *http.Request) {
		if _, err := io.Copy(io.Discard, req.Body); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		io.WriteString(w, "{}\n")
	})
	fmt.Fprintln(os.Stderr, http.ListenAndServe(addr, r))
}

// run starts processes and waits until they are ready. They are killed when the test ends.
func run(t *testing.T, all []*proc.Process) {
	t.Helper()
	t.Cleanup(func() { inspect.End(t, all...) })
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	require.NoError(t, proc.StartAll(ctx, all))
}

// startBaseline runs the bare server.
func startBaseline(t *testing.T) *proc.Process {
	t.Helper()
	self, err := os.Executable()
	require.NoError(t, err)
	all, err := proc.Loopback(self, t.TempDir(), "floor", 1)
	require.NoError(t, err)
	at := strings.TrimPrefix(all[0].URL(), "http://")
	all[0].Env = []string{floorVariable + "=" + at} // the bare server ignores its arguments
	run(t, all)
	return all[0]
}

// startCluster starts n nodes with default settings, apart from their addresses and the given
// changes.
func startCluster(t *testing.T, n int, changes ...func([]*proc.Process) error) []*proc.Process {
	t.Helper()
	all, err := proc.Loopback(binary, t.TempDir(), "perf", n)
	require.NoError(t, err)
	for _, p := range all {
		p.Args = []string{"--log-level", "warn"}
	}
	for _, change := range changes {
		require.NoError(t, change(all))
	}
	run(t, all)
	return all
}

// withSmallCache gives the nodes a cache that does not depend on the memory of the machine.
func withSmallCache(all []*proc.Process) error {
	for _, p := range all {
		p.Args = append(p.Args, "--cache", "128MiB")
	}
	return nil
}

// cpu returns the user and system CPU time that the processes have used.
func cpu(t *testing.T, processes ...*proc.Process) time.Duration {
	t.Helper()
	var total time.Duration
	for _, p := range processes {
		b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.PID()))
		require.NoError(t, err)
		fields := strings.Fields(string(b[strings.LastIndexByte(string(b), ')')+1:]))
		for _, f := range fields[11:13] { // utime, stime
			ticks, err := strconv.ParseInt(f, 10, 64)
			require.NoError(t, err)
			total += time.Duration(ticks) * 10 * time.Millisecond // USER_HZ is 100
		}
	}
	return total
}

// resident returns the resident memory of a process in bytes.
func resident(t *testing.T, p *proc.Process) int64 {
	t.Helper()
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.PID()))
	require.NoError(t, err)
	for _, line := range strings.Split(string(b), "\n") {
		if rest, ok := strings.CutPrefix(line, "VmRSS:"); ok {
			kb, err := strconv.ParseInt(strings.TrimSpace(strings.TrimSuffix(rest, "kB")), 10, 64)
			require.NoError(t, err)
			return kb << 10
		}
	}
	t.Fatal("no VmRSS")
	return 0
}
