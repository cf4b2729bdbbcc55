package node

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/artifacts"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/race"
)

var (
	rewrite    = flag.Bool("rewrite", false, "replace the expected output in the scripts of testdata")
	seedCount  = flag.Uint64("seeds", 0, "number of seeds to simulate (default: set by RONDO_EFFORT)")
	firstSeed  = flag.Uint64("first-seed", 1, "first seed to simulate")
	singleSeed = flag.Uint64("seed", 0, "simulate only this seed")
	shorten    = flag.Bool("shrink", true, "look for the shortest script that still fails")
)

// Under "make replay", sim_replay_test.go changes these.
var (
	replaying bool
	// beginRun is called in the bubble before a simulation is created, and end after it is closed.
	beginRun = func(*testing.T) (end func(*simulation)) { return func(*simulation) {} }
)

// simRun is the result of running a script.
type simRun struct {
	script   []string
	outputs  []string // one per script line
	err      error    // why the script was aborted
	problems []string
	result   *verify.Result // nil if the script checks no history
	log      string         // the last lines
	files    artifacts.Files
	virtual  time.Duration
	seen     eventCounts
}

// failure describes the failure, or returns "" if the run passed.
func (r *simRun) failure() string {
	switch {
	case len(r.problems) > 0 && r.err != nil:
		return strings.Join(r.problems, "\n") + "\nerror: " + r.err.Error()
	case len(r.problems) > 0:
		return strings.Join(r.problems, "\n")
	case r.err != nil:
		return "error: " + r.err.Error()
	case r.result == nil:
		return ""
	}
	if v := r.result; len(v.Report.Violations) > 0 || !v.Converged || len(v.NotRead) > 0 {
		// a short history is as good as a long one
		return v.Verdict()
	}
	return ""
}

// kind classifies the failure. A shrunk script must fail with the same kind.
func (r *simRun) kind() string {
	if r.result != nil && len(r.result.Report.Violations) > 0 {
		return string(r.result.Report.Violations[0].Rule)
	}
	word, _, _ := strings.Cut(r.failure(), ":")
	return word
}

// simulating is a semaphore that limits concurrent simulations to the number of CPUs.
var simulating = make(chan struct{}, runtime.GOMAXPROCS(0))

// acquireCPU waits for a free CPU. The caller must call end.
func acquireCPU() (end func()) {
	simulating <- struct{}{}
	return func() { <-simulating }
}

// runScript runs a script in a bubble of its own. If the test fails, the run's history and log are saved.
func runScript(t *testing.T, seed uint64, script []string) *simRun {
	t.Helper()
	r := tryScript(t, seed, script)
	keepIfFailed(t, r.files)
	return r
}

// tryScript is runScript without saving anything, unless the simulation hangs.
func tryScript(t *testing.T, seed uint64, script []string) *simRun {
	t.Helper()
	defer acquireCPU()()
	dir := simDir(t)
	var running atomic.Pointer[simulation]
	stuck := time.AfterFunc(simLimit, func() { // in real time, outside of the bubble
		stacks := make([]byte, 1<<20)
		stacks = stacks[:runtime.Stack(stacks, true)]
		fmt.Fprintf(os.Stderr, "the simulation of seed %d has not ended after %v:\n%s\n\n%s\n",
			seed,
			simLimit, strings.Join(script, "\n"), stacks)
		if saved, err := running.Load().files().Save(t.Name()); err != nil {
			fmt.Fprintln(os.Stderr, "save the history and the log:", err)
		} else {
			fmt.Fprintln(os.Stderr, "the whole history and log are in", saved)
		}
		os.Exit(1)
	})
	defer stuck.Stop()
	r := &simRun{script: script}
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		end := beginRun(t)
		s := newSimulation(dir, seed)
		defer end(s)
		running.Store(s)
		for _, line := range script {
			out, err := s.run(line)
			r.outputs = append(r.outputs, out)
			if err != nil {
				r.err = fmt.Errorf("%s: %w", line, err)
				break
			}
		}
		r.seen = s.seen()
		r.err = errors.Join(r.err, s.close())
		time.Sleep(simLinger)
		r.problems, r.result, r.log, r.virtual = s.problems, s.result, s.log.tail(200),
			time.Since(began)
		r.files = s.files()
		r.files["script.txt"] = artifacts.Text(strings.Join(script, "\n") + "\n")
	})
	return r
}

// simLinger is the virtual time that libraries get to stop their goroutines after a run. goleveldb
// checks once a second whether its database is closed, and memberlist may take eight intervals to
// finish probing a suspect node.
const simLinger = 6 * time.Second

// simLimit is the real-time limit for one simulation. A normal run takes a second or two, so a run
// that reaches the limit is stuck.
const simLimit = 8 * time.Minute

// shrink searches for the shortest script that still fails in the same way. The seed does not
// control goroutine scheduling, so each candidate is tried several times.
func shrink(t *testing.T, seed uint64, script []string, kind string, budget time.Duration) ([]string, *simRun) {
	const tries = 4
	deadline := time.Now().Add(budget)
	fails := func(candidate []string) *simRun {
		for range tries {
			if time.Now().After(deadline) {
				return nil
			}
			if r := tryScript(t, seed, candidate); r.failure() != "" && r.kind() == kind {
				return r
			}
		}
		return nil
	}
	var best *simRun
	for size := len(script) / 2; size > 0; size /= 2 {
		for at := 0; at < len(script); {
			var candidate []string
			left := size
			for i, line := range script {
				if i >= at && left > 0 && isFault(line) {
					left--
					continue
				}
				candidate = append(candidate, line)
			}
			if len(candidate) == len(script) {
				break
			}
			if r := fails(candidate); r != nil {
				script, best = candidate, r
			} else {
				at += size
			}
		}
	}
	return script, best
}

// explain formats a failure: the violation, the shortest script that reproduces it, the history of
// the key, and the command to rerun it.
func explain(t *testing.T, seed uint64, script []string, r *simRun) string {
	var b strings.Builder
	fmt.Fprintf(&b, "seed %d: %s\n\nscript:\n  %s\n", seed, r.failure(), strings.Join(script, "\n  "))
	if *shorten {
		short, again := shrink(t, seed, script, r.kind(), 90*time.Second)
		if again != nil {
			for name, write := range again.files {
				r.files["shortest-"+name] = write
			}
			r = again
			fmt.Fprintf(&b, "\nthe shortest script that still fails so:\n  %s\n", strings.Join(short, "\n  "))
		}
	}
	if r.result != nil {
		for _, v := range r.result.Report.Violations[:min(3, len(r.result.Report.Violations))] {
			fmt.Fprintf(&b, "\n%s\n\nthe shortest history that shows it:\n", v)
			for _, o := range check.Shrink(r.result.History, v) {
				fmt.Fprintf(&b, "  %s\n", o)
			}
		}
		for _, p := range r.result.Problems {
			fmt.Fprintf(&b, "\n%s", p)
		}
	}
	fmt.Fprintf(&b, "\nthe last of what the nodes logged:\n%s\n", r.log)
	b.WriteString(howToRepeat(t, fmt.Sprint(seed)))
	return b.String()
}

// howToRepeat returns the commands that may show the failure of a seed again.
func howToRepeat(t *testing.T, seed string) string {
	if replaying {
		return "" // make replay prints the exact command
	}
	test := t.Name()
	if seedInName.MatchString(test) || strings.Contains(test, "/seeds") { // otherwise the name of the subtest selects the script
		test, _, _ = strings.Cut(test, "/")
	}
	return fmt.Sprintf(`
run it again (the seed fixes faults and clients, not the order of goroutines; hence the count):
  RONDO_EFFORT=%[3]v go test ./node -run '%[1]s$' -count=20 -seed=%[2]s
or look for a SCHEDULE that fails, which then replays exactly:
  make replay RUN=%[1]s SEED=%[2]s SCHEDULES=20 EFFORT=%[3]v
`, test, seed, effort.Current())
}

// seedRange returns the seeds that a test simulates. cost is the cost of one of its seeds, in seeds
// of TestSimulation.
func seedRange(cost uint64) (first, count uint64) {
	if *singleSeed != 0 {
		return *singleSeed, 1
	}
	byEffort := effort.PickNightly(effort.Pick[uint64](2, 20), 500)
	return *firstSeed, cmp.Or(*seedCount, byEffort) / cost
}

// TestSimulation runs one cluster per seed in virtual time, under client load. A nemesis crashes,
// pauses, partitions and slows nodes, skews their clocks, cuts their power and fills their disks.
// The checkers then verify the client history.
func TestSimulation(t *testing.T) {
	first, count := seedRange(1)
	var (
		mu      sync.Mutex
		virtual time.Duration
		total   check.Report
		seen    = eventCounts{}
		next    = first
		failed  []uint64
		played  uint64
		began   = time.Now()
		workers = runtime.GOMAXPROCS(0)
	)
	t.Run("seeds", func(t *testing.T) {
		for w := range workers {
			t.Run("worker "+strconv.Itoa(w), func(t *testing.T) {
				t.Parallel()
				for {
					mu.Lock()
					seed := next
					next++
					enough := seed >= first+count || len(failed) >= 3
					mu.Unlock()
					if enough {
						return
					}
					script := simPlan(seed)
					r := tryScript(t, seed, script) // only the seeds that fail are kept
					mu.Lock()
					virtual += r.virtual
					seen.add(r.seen)
					if r.result != nil {
						total.Ops += r.result.Report.Ops
						total.Writes += r.result.Report.Writes
						total.Unknown += r.result.Report.Unknown
						total.StrictReads += r.result.Report.StrictReads
					}
					if r.failure() != "" {
						failed = append(failed, seed)
					}
					played++
					if played%100 == 0 {
						t.Logf("%d of %d seeds after %v, failed: %v", played, count, time.Since(began).Round(time.Second), failed)
					}
					mu.Unlock()
					if r.failure() != "" {
						t.Error(explain(t, seed, script, r))
						r.files.SaveIfFailed(t)
					}
				}
			})
		}
	})
	took := time.Since(began)
	t.Logf("%d seeds: %.1f hours of virtual time in %v, %.2f simulated hours per minute; %d operations, %d acknowledged writes, %d unknown, %d strict reads; failed: %v",
		played, virtual.Hours(), took.Round(time.Second), virtual.Hours()/took.Minutes(), total.Ops,
		total.Writes, total.Unknown, total.StrictReads, failed)
	t.Logf("met: %v", seen)
	if count >= 100 && len(failed) == 0 {
		assert.Empty(t, seen.missing(), "situations that never occurred")
	}
	if count >= 2 && len(failed) == 0 {
		assert.NotZero(t, seen["pipelined requests"], "the clients of the simulation did not use pipelining")
	}
	if count >= 10 {
		assert.GreaterOrEqual(t, total.Writes, int(count)*50, "the histories are too short to show anything")
		assert.GreaterOrEqual(t, total.StrictReads, int(count)*50, "the histories are too short to show anything")
	}
}

// quickScripts are the scripts that run at the quick level: one for each main kind of fault, and
// those that docs/design/dynamo.md tells its readers to run.
var quickScripts = []string{
	"failed-fsync", "hints-cut-off", "hints-deliver-100", "membership-after-crash", "merkle-only", "paper-figure-3",
	"power-loss-of-all", "ring-join-one", "sloppy-two-of-three-cut", "sloppy-without-an-owner", "split-minority",
}

// TestScripts runs the scenarios in testdata. Each command follows a ">", and is followed by its
// expected output.
func TestScripts(t *testing.T) {
	race.SkipSlow(t)
	files, err := filepath.Glob("testdata/*.txt")
	require.NoError(t, err, "no scripts")
	require.NotEmpty(t, files, "no scripts")
	for _, name := range quickScripts {
		if !slices.Contains(files, filepath.Join("testdata", name+".txt")) {
			t.Errorf("quickScripts names %s, which does not exist", name)
		}
	}
	for _, file := range files {
		name := strings.TrimSuffix(filepath.Base(file), ".txt")
		t.Run(name, func(t *testing.T) {
			if !slices.Contains(quickScripts, name) {
				effort.Require(t, effort.Full)
			}
			t.Parallel()
			got, want, r := runScriptFile(t, file)
			assert.NoError(t, r.err, r.log)
			assert.Empty(t, r.problems, r.log)
			if got == want {
				return
			}
			if *rewrite {
				require.NoError(t, os.WriteFile(file, []byte(got), 0o644))
				return
			}
			t.Errorf("the answers have changed (-rewrite keeps them):\n%s\nlog:\n%s", got, r.log)
			if r.failure() != "" {
				t.Error(explain(t, 1, r.script, r))
			}
		})
	}
}

// runScriptFile runs a scenario. got is the file with the actual outputs.
func runScriptFile(t *testing.T, file string) (got, want string, r *simRun) {
	t.Helper()
	b, err := os.ReadFile(file)
	require.NoError(t, err)
	var script, kept []string // kept has the lines that are not output
	for _, line := range strings.Split(strings.TrimRight(string(b), "\n"), "\n") {
		command, is := strings.CutPrefix(line, "> ")
		if is {
			script = append(script, command)
		}
		if is || line == "" || strings.HasPrefix(line, "#") {
			kept = append(kept, line)
		}
	}
	r = runScript(t, 1, script)
	var out strings.Builder
	outputs := r.outputs
	for _, line := range kept {
		out.WriteString(line + "\n")
		if !strings.HasPrefix(line, "> ") || len(outputs) == 0 {
			continue
		}
		if outputs[0] != "" {
			out.WriteString(outputs[0] + "\n")
		}
		outputs = outputs[1:]
	}
	return out.String(), string(b), r
}
