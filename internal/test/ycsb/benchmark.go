package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"
)

const (
	// warmUp is how long a workload runs before its throughput is measured.
	warmUp = 500 * time.Millisecond

	// The kill part runs for beforeKill, kills a node, and goes on for afterKill. It counts the
	// operations that end in each killInterval.
	beforeKill   = 2 * time.Second
	afterKill    = 8 * time.Second
	killInterval = 250 * time.Millisecond
	// killTimeout is the deadline of each operation in the kill part. Without one, all threads would
	// wait for requests that were lost with the node, long after the cluster has recovered.
	killTimeout = time.Second
)

// measureSmall runs the selected parts that use the small data set. The systems take turns, and each
// round starts with another one, so that a machine whose speed drifts favours none of them.
func measureSmall(ctx context.Context, opts options, setting setting) (results, error) {
	var measured results
	if opts.selects(partThroughput) {
		measured.Throughput = &part[throughputRun]{Setting: setting}
	}
	if opts.selects(partLatency) {
		measured.Latency = &part[latencyRun]{Setting: setting}
	}
	if opts.selects(partKill) {
		measured.Kill = &part[killRun]{Setting: setting}
	}

	for number := range opts.rounds {
		for i := range opts.systems {
			r := round{
				runID:   runID{System: opts.systems[(number+i)%len(opts.systems)], Round: number + 1},
				opts:    opts,
				results: measured,
			}
			if err := r.run(ctx); err != nil {
				return results{}, fmt.Errorf("round %d of %s: %w", r.Round, r.System, err)
			}
		}
	}
	return measured, nil
}

// describeSetting fails if the binary of a selected system cannot be run.
func describeSetting(opts options) (setting, error) {
	s := setting{
		Date:     time.Now().Format(time.DateOnly),
		Go:       runtime.Version(),
		Cores:    runtime.NumCPU(),
		Rounds:   opts.rounds,
		Records:  opts.records,
		Threads:  opts.threads,
		Duration: opts.duration.String(),
	}
	var err error
	s.Rondo, err = readVersion(opts.rondoBinary, "version", "rondo ")
	if err != nil {
		return s, fmt.Errorf("%w; run \"make bench-ycsb\", or set -rondo", err)
	}
	if opts.save && !strings.Contains(s.Rondo, "+") {
		return s, fmt.Errorf("%s does not record its commit, which the tables must name; build it in a Git clone with -buildvcs=true", opts.rondoBinary)
	}

	isEtcdSelected := opts.selects(smallParts...) && slices.ContainsFunc(opts.systems, isEtcd)
	if !isEtcdSelected && !opts.selects(partLarge, partTail, partSustained, partSmallCache, partDistance, partManyKeys) {
		return s, nil
	}
	s.Etcd, err = readVersion(opts.etcdBinary, "--version", "etcd Version: ")
	if err != nil {
		return s, fmt.Errorf("%w; run \"make bench-ycsb\", or set -etcd", err)
	}
	return s, nil
}

// readVersion returns the first line that a program prints, without a prefix.
func readVersion(program, argument, prefix string) (string, error) {
	output, err := exec.Command(program, argument).Output()
	firstLine, _, _ := strings.Cut(string(output), "\n")
	return strings.TrimPrefix(firstLine, prefix), err
}

// round is one system's share of a round.
type round struct {
	runID
	opts    options
	results results // the round adds its runs to the parts that are not nil
}

func (id runID) logf(format string, args ...any) {
	log.Printf("round %d  %-12s  %s", id.Round, id.System, fmt.Sprintf(format, args...))
}

// logFailures shows why operations failed. The results only keep their number.
func (id runID) logFailures(o outcome) {
	if o.failed > 0 {
		id.logf("      %d operations failed, the first with: %v", o.failed, o.firstError)
	}
}

// selected reports whether the throughput of a workload is to be measured.
func (r round) selected(w workload) bool {
	return r.results.Throughput != nil && slices.Contains(r.opts.workloads, w.name)
}

func (r round) run(ctx context.Context) error {
	// D is last, as YCSB recommends, because it adds records.
	workloads := filter([]workload{workloadA, workloadB, workloadC, workloadUniform, workloadF, workloadD}, r.selected)
	r.logf("starting a cluster and loading %d records", r.opts.records)
	return withCluster(ctx, r.opts, r.System, hashedKeys, func(c cluster) error {
		return r.runKeyOperations(ctx, c, workloads)
	})
}

// runKeyOperations runs the selected parts on one cluster, and kills a node last.
func (r round) runKeyOperations(ctx context.Context, c cluster, workloads []workload) error {
	load := r.loadUnmeasured
	if r.selected(workloadLoad) {
		load = r.measureLoad
	}
	if err := load(ctx, c); err != nil {
		return err
	}
	for _, w := range workloads {
		if err := r.measureWorkload(ctx, c, w); err != nil {
			return err
		}
	}
	if r.results.Latency != nil {
		if err := r.measureLatency(ctx, c); err != nil {
			return err
		}
	}
	if r.results.Kill != nil {
		return r.measureKill(ctx, c)
	}
	return nil
}

func (r round) newDriver(c cluster, w workload) (driver, error) {
	generator, err := w.newGenerator(r.opts.records)
	return driver{generator: generator, db: c.binding(), threads: r.opts.threads}, err
}

func (r round) loadUnmeasured(ctx context.Context, c cluster) error {
	return forEachBatch(ctx, workloadLoad, r.opts.records, c.insertBatch)
}

func (r round) measureLoad(ctx context.Context, c cluster) error {
	d, err := r.newDriver(c, workloadLoad)
	if err != nil {
		return err
	}
	run, err := r.measureThroughput(ctx, c, workloadLoad, func() outcome {
		return d.insert(ctx, r.opts.records)
	})
	if err != nil {
		return err
	}
	r.results.Throughput.add(run)
	return nil
}

func (r round) measureWorkload(ctx context.Context, c cluster, w workload) error {
	d, err := r.newDriver(c, w)
	if err != nil {
		return err
	}
	run, err := r.measureClosedLoop(ctx, c, w, d)
	if err != nil {
		return err
	}
	r.results.Throughput.add(run)
	return nil
}

func (r round) measureClosedLoop(ctx context.Context, c cluster, w workload, d driver) (throughputRun, error) {
	warm := d.closedLoop(ctx, warmUp)
	return r.measureThroughput(ctx, c, w, func() outcome {
		o := d.closedLoop(ctx, r.opts.duration)
		o.addFailures(warm)
		return o
	})
}

// measureThroughput returns the throughput of drive, and what it has cost.
func (r round) measureThroughput(ctx context.Context, c cluster, w workload, drive func() outcome) (run throughputRun, err error) {
	work := func() error {
		compactions, err := c.compactions(ctx)
		if err != nil {
			return err
		}
		before, err := readCPUUsage(c)
		if err != nil {
			return err
		}
		o := drive()
		after, err := readCPUUsage(c)
		if err := errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		if len(o.succeeded) == 0 {
			return fmt.Errorf("workload %s: every operation failed, the first with: %w", w.title, o.firstError)
		}

		operations := float64(len(o.succeeded))
		run = throughputRun{
			runID:        r.runID,
			Workload:     w.name,
			OpsPerSecond: math.Round(o.rate()),
			ServerMicros: math.Round(float64((after.servers - before.servers).Microseconds()) / operations),
			ClientMicros: math.Round(float64((after.client - before.client).Microseconds()) / operations),
			Failed:       o.failed,
		}
		r.logf("%-10s  %6.0f ops/s  CPU per operation: servers %.0f µs, client %.0f µs", w.title, run.OpsPerSecond, run.ServerMicros, run.ClientMicros)
		r.logFailures(o)
		run.footprint, err = readFootprint(ctx, c, compactions)
		return err
	}
	if r.opts.profileDir == "" {
		err = work()
		return run, err
	}
	pathPrefix := filepath.Join(r.opts.profileDir, fmt.Sprintf("%s-%s-%d", r.System, w.name, r.Round))
	err = withProfiles(ctx, c, pathPrefix, r.opts.duration, work)
	return run, err
}

// measureLatency runs workload A at each rate.
func (r round) measureLatency(ctx context.Context, c cluster) error {
	d, err := r.newDriver(c, workloadA)
	if err != nil {
		return err
	}
	for _, rate := range r.opts.rates {
		o := d.openLoop(ctx, rate, r.opts.duration)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		run, err := newLatencyRun(r.runID, rate, o)
		if err != nil {
			return err
		}
		r.results.Latency.add(run)
		r.logf("A at %d ops/s: achieved %.0f ops/s, p50 %.2f ms, p99 %.2f ms", rate, run.OpsPerSecond, run.P50Millis, run.P99Millis)
		r.logFailures(o)
	}
	return nil
}

func newLatencyRun(id runID, rate int, o outcome) (latencyRun, error) {
	if len(o.succeeded) == 0 {
		return latencyRun{}, fmt.Errorf("latency at %d ops/s: every operation failed, the first with: %w", rate, o.firstError)
	}
	return latencyRun{
		runID:        id,
		Rate:         rate,
		OpsPerSecond: math.Round(o.rate()),
		P50Millis:    quantileMillis(o.succeeded, 500),
		P99Millis:    quantileMillis(o.succeeded, 990),
		Failed:       o.failed,
	}, nil
}

// quantileMillis returns a quantile of the latencies by the nearest-rank method, in milliseconds
// with two decimals. There must be at least one sample.
func quantileMillis(samples []sample, perMille int) float64 {
	latencies := make([]time.Duration, len(samples))
	for i, s := range samples {
		latencies[i] = s.latency
	}
	slices.Sort(latencies)
	rank := (len(latencies)*perMille + 999) / 1000
	return math.Round(float64(latencies[rank-1].Microseconds())/10) / 100
}

// measureKill runs workload A, and meanwhile kills the busiest node.
func (r round) measureKill(ctx context.Context, c cluster) error {
	d, err := r.newDriver(c, workloadA)
	if err != nil {
		return err
	}
	d.timeout = killTimeout

	r.logf("running A for %v, and killing a node after %v", beforeKill+afterKill, beforeKill)
	killed := make(chan error, 1)
	go func() { killed <- killBusiestNode(ctx, c, time.Now().Add(beforeKill)) }()
	o := d.closedLoop(ctx, beforeKill+afterKill)
	if err := errors.Join(<-killed, ctx.Err()); err != nil {
		return fmt.Errorf("kill a node: %w", err)
	}

	rates := ratesByInterval(o.succeeded, killInterval, int((beforeKill+afterKill)/killInterval))
	run := killRun{runID: r.runID, OpsPerSecond: rates, Failed: o.failed}
	r.results.Kill.add(run)
	r.logf("%.0f ops/s before the kill, %.0f at the end, %.2f s below half", run.rateBefore(), run.rateAtEnd(), run.secondsBelowHalf())
	r.logFailures(o)
	return nil
}

func killBusiestNode(ctx context.Context, c cluster, at time.Time) error {
	// Ask shortly before, so that the answer is current and the kill is on time.
	select {
	case <-time.After(time.Until(at) - killInterval):
	case <-ctx.Done():
		return ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, killTimeout)
	defer cancel()
	victim, err := c.busiestNode(ctx)
	if err != nil {
		return err
	}
	time.Sleep(time.Until(at))
	return syscall.Kill(victim.pid, syscall.SIGKILL)
}
