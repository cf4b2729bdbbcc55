// Command replay runs the simulations of package node so that the same seed and schedule always give
// the same history and log. It builds their test binary with a patched Go runtime (see overlay.go), and
// starts a process for each run. "make replay" and "make replay-check" call it in the repository's root.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
)

const testBinary = "bin/replay.test"

var (
	goCommand     = flag.String("go", "go", "the go command")
	testName      = flag.String("run", ".", "name of a test or subtest, or . for all tests that take a seed")
	firstSeed     = flag.Uint64("seed", 1, "first seed")
	seeds         = flag.Uint64("seeds", 1, "number of seeds")
	firstSchedule = flag.Uint64("schedule", 1, "first schedule")
	schedules     = flag.Uint64("schedules", 1, "number of schedules for each seed")
	effort        = flag.String("effort", "quick", "RONDO_EFFORT of the tests")
	output        = flag.String("out", "bin/replay", "directory for the histories and logs")
	check         = flag.Bool("check", false, "run everything twice, and compare")
)

func main() {
	log.SetFlags(0)
	log.SetPrefix("replay: ")
	flag.Parse()
	if err := replay(); err != nil {
		log.Fatal(err)
	}
}

func replay() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	runs, err := selectRuns()
	if err != nil {
		return err
	}
	if err := build(ctx); err != nil {
		return err
	}

	var failed atomic.Int64
	var running sync.WaitGroup
	processors := make(chan struct{}, runtime.GOMAXPROCS(0))
	for _, r := range runs {
		processors <- struct{}{}
		if ctx.Err() != nil {
			break
		}
		running.Go(func() {
			defer func() { <-processors }()
			if err := r.play(ctx); err != nil {
				failed.Add(1)
				fmt.Printf("FAIL %v: %v\n", r, err)
			}
		})
	}
	running.Wait()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if failed.Load() > 0 {
		return fmt.Errorf("%d of %d runs failed; the files are in %s", failed.Load(), len(runs), *output)
	}
	if *check {
		if err := runs[0].checkPlantedRandomness(ctx); err != nil {
			return err
		}
	}
	fmt.Printf("%d of %[1]d runs passed; the files are in %s\n", len(runs), *output)
	return nil
}

// selectRuns returns at least one run.
func selectRuns() ([]run, error) {
	if *firstSeed == 0 || *seeds == 0 || *schedules == 0 {
		return nil, errors.New("SEED, FIRST, SEEDS and SCHEDULES must be at least 1")
	}
	tests := []string{*testName}
	if *testName == "." {
		var err error
		tests, err = seededTests()
		if err != nil {
			return nil, err
		}
	}
	var runs []run
	for seed := range *seeds {
		for _, test := range tests {
			for schedule := range *schedules {
				runs = append(runs, run{test: test, seed: *firstSeed + seed, schedule: *firstSchedule + schedule})
			}
		}
	}
	return runs, nil
}

// seededTest matches a test function up to its use of the flag -seed.
var seededTest = regexp.MustCompile(`(?m)^func (Test\w+)\(.*\n(?:\n|[^}\n].*\n)*?\t.*(?:seedRange\(|\*singleSeed)`)

// seededTests reads the tests from the source, so that a new kind of plan cannot be forgotten.
func seededTests() ([]string, error) {
	paths, err := filepath.Glob("node/*_test.go")
	if err != nil {
		return nil, err
	}
	var tests []string
	for _, path := range paths {
		source, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		for _, match := range seededTest.FindAllSubmatch(source, -1) {
			tests = append(tests, string(match[1]))
		}
	}
	if len(tests) == 0 {
		return nil, errors.New("no test in ./node takes a seed: run make replay in the root of the repository")
	}
	return tests, nil
}

func build(ctx context.Context) (err error) {
	settings, err := exec.CommandContext(ctx, *goCommand, "env", "-json").Output()
	if err != nil {
		return fmt.Errorf("go env: %w", err)
	}
	var tools toolchain
	if err := json.Unmarshal(settings, &tools); err != nil {
		return fmt.Errorf("go env: %w", err)
	}
	dir, err := os.MkdirTemp("", "rondo-overlay-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	overlay, err := tools.writeOverlay(dir)
	if err != nil {
		return err
	}

	fmt.Printf("building the tests with a patched %s on %s/%s, which takes minutes the first time\n", tools.GOVERSION, runtime.GOOS, runtime.GOARCH)
	cmd := exec.CommandContext(ctx, *goCommand, "test", "-c", "-vet=off", "-trimpath", "-tags=replay", "-overlay", overlay, "-o", testBinary, "./node")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if messages, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build the tests: %w\n%s", err, messages)
	}
	return nil
}
