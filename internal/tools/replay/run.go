package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"
)

// runLimit ends a process that is stuck. Without preemption, a busy loop keeps its own timeouts from firing.
const runLimit = 30 * time.Minute

// run identifies an execution of a test that can be repeated exactly.
type run struct {
	test           string
	seed, schedule uint64
}

// result is what the process of a run has left.
type result struct {
	files   map[string]string // of its simulations, by name
	cpu     time.Duration
	failure error // nil if the test has passed
}

// String returns the variables of make that select the run.
func (r run) String() string {
	return fmt.Sprintf("RUN=%s SEED=%d SCHEDULE=%d EFFORT=%s", r.test, r.seed, r.schedule, *effort)
}

// play executes the run and prints its digests. With -check, it compares it with a second execution.
func (r run) play(ctx context.Context) error {
	first, err := r.execute(ctx, "")
	if err != nil {
		return err
	}
	summary := fmt.Sprintf("%v cpu=%.1fs", r, first.cpu.Seconds())
	for _, name := range slices.Sorted(maps.Keys(first.files)) {
		summary += fmt.Sprintf(" %s=%.4x", name, sha256.Sum256([]byte(first.files[name])))
	}
	fmt.Println(summary)
	if !*check {
		return first.failure
	}

	second, err := r.execute(ctx, "-again")
	if err != nil {
		return errors.Join(first.failure, err)
	}
	if diff := difference(first.files, second.files); diff != "" {
		return errors.Join(first.failure, fmt.Errorf("two runs differ:\n%sto compare again: make replay-check %v", diff, r))
	}
	if first.failure != nil {
		return first.failure
	}
	return second.failure
}

// checkPlantedRandomness makes sure that the comparison can fail.
func (r run) checkPlantedRandomness(ctx context.Context) error {
	first, err := r.execute(ctx, "-planted", "-plant-randomness")
	if err != nil {
		return err
	}
	second, err := r.execute(ctx, "-planted-again", "-plant-randomness")
	if err != nil {
		return err
	}
	diff := difference(first.files, second.files)
	if diff == "" {
		return fmt.Errorf("%v: a planted source of randomness was not noticed", r)
	}
	where, _, _ := strings.Cut(diff, ":")
	fmt.Printf("each run was repeated exactly, and a planted source of randomness was noticed in %s\n", where)
	return nil
}

// execute runs the test in a process. The name of the directory with its files ends in suffix.
func (r run) execute(ctx context.Context, suffix string, flags ...string) (_ *result, err error) {
	name := fmt.Sprintf("%s-%d-%d", strings.ReplaceAll(r.test, "/", "_"), r.seed, r.schedule)
	temp, err := makeTempDir(name)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(temp)) }()
	dir, err := filepath.Abs(filepath.Join(*output, name+suffix))
	if err != nil {
		return nil, err
	}
	if err := os.RemoveAll(dir); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}

	limited, cancel := context.WithTimeout(ctx, runLimit)
	defer cancel()
	cmd := r.command(limited, dir, temp)
	cmd.Args = append(cmd.Args, flags...)
	printed, failure := cmd.CombinedOutput()
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	if limited.Err() != nil {
		failure = fmt.Errorf("did not end within %v", runLimit)
	}
	if failure != nil {
		failure = fmt.Errorf("%w\n%s\nto replay it exactly, with %s on %s/%s: make replay %v", failure, printed, runtime.Version(), runtime.GOOS, runtime.GOARCH, r)
	}
	if err := os.WriteFile(filepath.Join(dir, "output.txt"), printed, 0o644); err != nil {
		return nil, errors.Join(failure, err)
	}

	files, err := readSimulations(dir)
	switch {
	case err != nil:
		return nil, errors.Join(failure, err)
	case len(files) > 0:
		return &result{files: files, cpu: cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), failure: failure}, nil
	case failure != nil:
		return nil, failure
	}
	return nil, fmt.Errorf("no simulation ran: give RUN the full name of one in package node, and raise EFFORT if it was skipped\n%s", printed)
}

func (r run) command(ctx context.Context, dir, temp string) *exec.Cmd {
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(r.test), "/", "$/^") + "$"
	cmd := exec.CommandContext(ctx, filepath.Join("..", testBinary), "-test.run="+pattern, "-test.v", "-test.parallel=1",
		"-shrink=false", // its budget is in real time
		fmt.Sprint("-seed=", r.seed), fmt.Sprint("-schedule=", r.schedule), "-replay-dir="+dir)
	cmd.Dir = "node"
	cmd.Env = []string{"GOMAXPROCS=1", "GOGC=off", "TZ=UTC", "RONDO_EFFORT=" + *effort, "TMPDIR=" + temp, "TEST_ARTIFACTS=" + dir}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGQUIT) } // prints the stacks
	cmd.WaitDelay = 10 * time.Second
	return cmd
}

// makeTempDir returns the same path for every execution of a run, because paths appear in logs and messages.
func makeTempDir(name string) (string, error) {
	parent := "/dev/shm"
	if _, err := os.Stat(parent); err != nil {
		parent = os.TempDir()
	}
	dir := filepath.Join(parent, "rondo-replay-"+name)
	err := os.Mkdir(dir, 0o700)
	if errors.Is(err, os.ErrExist) {
		return "", fmt.Errorf("%s exists: wait for the other replay of this seed, or remove the directory if there is none", dir)
	}
	return dir, err
}

// readSimulations reads the files whose names begin with the number of a simulation.
func readSimulations(dir string) (map[string]string, error) {
	paths, err := filepath.Glob(filepath.Join(dir, "[0-9]*"))
	if err != nil {
		return nil, err
	}
	files := map[string]string{}
	for _, path := range paths {
		content, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		files[filepath.Base(path)] = string(content)
	}
	return files, nil
}

// difference shows the first differing line of each file. It returns "" if all are equal.
func difference(first, second map[string]string) string {
	all := maps.Clone(first)
	maps.Copy(all, second)
	var report strings.Builder
	for _, name := range slices.Sorted(maps.Keys(all)) {
		// Only the last element lacks a newline, so different files differ within the shorter one.
		a := strings.SplitAfter(first[name], "\n")
		b := strings.SplitAfter(second[name], "\n")
		for i := range min(len(a), len(b)) {
			if a[i] != b[i] {
				fmt.Fprintf(&report, "%s, line %d:\n  < %s\n  > %s\n", name, i+1, strings.TrimSpace(a[i]), strings.TrimSpace(b[i]))
				break
			}
		}
	}
	return report.String()
}
