package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// The events of the recovery part, in the order in which they happen.
const (
	eventJoin        = "join"
	eventRemoval     = "removal"
	eventReplacement = "replacement"
	eventCatchUp     = "catch-up"
)

// The client loads under which each event is measured.
const (
	loadIdle      = "idle"
	loadHalf      = "half"
	loadSaturated = "saturated"
)

var (
	allEvents = []string{eventJoin, eventRemoval, eventReplacement, eventCatchUp}
	allLoads  = []string{loadIdle, loadHalf, loadSaturated}
)

const (
	// baselineDuration is how long the load runs before each event. Nodes need that long to learn their
	// usual latency.
	baselineDuration = 12 * time.Second

	// calibrationDuration is how long the highest rate is measured, which should include compactions.
	calibrationDuration = 25 * time.Second

	statusInterval   = 250 * time.Millisecond // between two requests for the progress of an event
	progressInterval = 10 * time.Second       // between two lines of the log
	eventTimeout     = 30 * time.Minute

	// unlimited is the rate of a closed loop.
	unlimited = 0

	// The client talks to the first two nodes. The third is the one that fails.
	coordinatorCount = 2
	victimIndex      = 2
)

// recoveryRun is one event under one load. The figures about requests are zero for an idle cluster.
type recoveryRun struct {
	Event string `json:"event"`
	Load  string `json:"load"`

	Seconds     float64 `json:"seconds"`          // until the ring is stable, or the node has caught up
	BusyPercent float64 `json:"cpu_busy_percent"` // of all processors, during that time

	// These describe ring changes only.
	CleanupSeconds   float64 `json:"cleanup_seconds,omitempty"` // from then until former owners have deleted their replicas
	MovedBytes       int64   `json:"moved_bytes,omitempty"`
	PredictedSeconds float64 `json:"predicted_seconds,omitempty"` // for Seconds, by the status after a quarter of that time

	// These describe the requests before the event, for its Seconds, and for its CleanupSeconds.
	OpsBefore  float64 `json:"ops_per_second_before,omitempty"`
	OpsDuring  float64 `json:"ops_per_second_during,omitempty"`
	P99Before  float64 `json:"p99_ms_before,omitempty"`
	P99During  float64 `json:"p99_ms_during,omitempty"`
	P99Cleanup float64 `json:"p99_ms_cleanup,omitempty"`
	Failed     int     `json:"failed"`
}

// recoveryBenchmark measures how long one cluster needs for each event. It has three members again
// after each load, so the data is loaded only once.
type recoveryBenchmark struct {
	opts    options
	cluster *rondoCluster
	db      rondoBinding // connected to the coordinators only

	highestRates map[int]float64 // operations per second, by the number of nodes
	lastNumber   int             // of the newest node
}

// measureRecovery runs the part "recovery".
func measureRecovery(ctx context.Context, opts options, s setting) (_ results, err error) {
	dir, err := os.MkdirTemp("", "rondo-ycsb-")
	if err != nil {
		return results{}, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	if opts.pin {
		unpin := pinFiles(abort, filepath.Join(dir, rondoDataFiles))
		defer func() { err = errors.Join(context.Cause(ctx), err, unpin()) }()
	}

	c, err := startRondo(ctx, opts, dir, systemRondo, hashedKeys)
	if err != nil {
		return results{}, fmt.Errorf("start Rondo: %w", err)
	}
	defer func() { err = errors.Join(err, c.stop()) }()

	var urls []string
	for _, p := range c.processes[:coordinatorCount] {
		urls = append(urls, p.URL())
	}
	coordinators, err := client.New(client.Config{Nodes: urls, MaxInFlight: opts.threads})
	if err != nil {
		return results{}, err
	}
	defer coordinators.Close()

	b := &recoveryBenchmark{opts: opts, cluster: c, db: rondoBinding{client: coordinators.WithoutOverloadRetries()}, highestRates: map[int]float64{}, lastNumber: clusterSize}
	runs, err := b.run(ctx)
	s.Records = opts.largeRecords
	s.Rounds = 1
	s.Pinned = opts.pin
	s.Etcd = ""
	return results{Recovery: &part[recoveryRun]{Setting: s, Runs: runs}}, err
}

func (b *recoveryBenchmark) run(ctx context.Context) ([]recoveryRun, error) {
	log.Printf("loading %d records", b.opts.largeRecords)
	if err := forEachBatch(ctx, workloadLoad, b.opts.largeRecords, b.cluster.insertBatch); err != nil {
		return nil, fmt.Errorf("load: %w", err)
	}
	if err := settle(ctx, b.cluster, settleAfterLoad); err != nil {
		return nil, err
	}

	var runs []recoveryRun
	for _, load := range b.opts.loads {
		for _, event := range b.opts.events {
			log.Printf("%s, %s", event, load)
			run, err := b.measureEvent(ctx, event, load)
			if err != nil {
				return nil, fmt.Errorf("%s, %s: %w", event, load, err)
			}
			log.Printf("  took %.1f s; p99 before and during: %s, %s ms", run.Seconds, formatTenths(run.P99Before), formatTenths(run.P99During))
			runs = append(runs, run)
		}
	}
	return runs, nil
}

// eventFunc causes an event, waits for its end, and records its times in run.
type eventFunc func(ctx context.Context, run *recoveryRun) error

// measureEvent measures the requests of a healthy cluster, and then those during an event.
func (b *recoveryBenchmark) measureEvent(ctx context.Context, event, load string) (recoveryRun, error) {
	ctx, cancel := context.WithTimeout(ctx, eventTimeout)
	defer cancel()
	run := recoveryRun{Event: event, Load: load}

	rate := unlimited
	var err error
	if load == loadHalf {
		rate, err = b.halfOfHighestRate(ctx)
		if err != nil {
			return run, err
		}
	}
	var before outcome
	if load != loadIdle {
		// Compactions that earlier events have left behind would make the baseline look worse than it is.
		if err := settle(ctx, b.cluster, settleAfterLoad); err != nil {
			return run, err
		}
		before, err = b.runLoadFor(ctx, rate, baselineDuration)
		if err != nil {
			return run, err
		}
	}
	happen, err := b.prepareEvent(ctx, event)
	if err != nil {
		return run, err
	}
	if load == loadIdle {
		if err := settle(ctx, b.cluster, settleAfterLoad); err != nil {
			return run, err
		}
		err := happen(ctx, &run)
		return run, err
	}

	after, err := b.runLoadDuring(ctx, rate, func() error { return happen(ctx, &run) })
	if err != nil {
		return run, err
	}
	err = run.describeRequests(before, after)
	return run, err
}

// describeRequests sets the figures about requests, from the load before the event and after its start. An
// operation counts for the time at which it was due.
func (r *recoveryRun) describeRequests(before, after outcome) error {
	wasDueDuringEvent := func(s sample) bool { return (s.end - s.latency).Seconds() <= r.Seconds }
	during := filter(after.succeeded, wasDueDuringEvent)
	cleanup := filter(after.succeeded, func(s sample) bool { return !wasDueDuringEvent(s) })
	if len(before.succeeded) == 0 || len(during) == 0 {
		return errors.Join(errors.New("no operation has succeeded"), before.firstError, after.firstError)
	}

	after.addFailures(before)
	runID{System: systemRondo, Round: 1}.logFailures(after)
	r.Failed = after.failed
	r.OpsBefore = math.Round(before.rate())
	r.OpsDuring = math.Round(float64(len(during)) / r.Seconds)
	r.P99Before = quantileMillis(before.succeeded, 990)
	r.P99During = quantileMillis(during, 990)
	if r.CleanupSeconds > 0 && len(cleanup) > 0 {
		r.P99Cleanup = quantileMillis(cleanup, 990)
	}
	return nil
}

// halfOfHighestRate returns half of the operations per second that the healthy cluster can serve. That is
// less with four nodes than with three, because they share the same processors.
func (b *recoveryBenchmark) halfOfHighestRate(ctx context.Context) (int, error) {
	nodes := len(b.cluster.processes)
	if b.highestRates[nodes] == 0 {
		o, err := b.runLoadFor(ctx, unlimited, calibrationDuration)
		if err != nil {
			return 0, err
		}
		if o.failed > 0 {
			return 0, fmt.Errorf("find the highest rate: %d operations failed, the first with: %w", o.failed, o.firstError)
		}
		b.highestRates[nodes] = o.rate()
		log.Printf("  the highest rate of %d nodes is %.0f operations per second", nodes, o.rate())
	}
	return int(math.Ceil(b.highestRates[nodes] / 2)), nil
}

// prepareEvent does what precedes an event and is not timed, such as starting the new node.
func (b *recoveryBenchmark) prepareEvent(ctx context.Context, event string) (eventFunc, error) {
	switch event {
	case eventJoin:
		return b.prepareJoin(ctx)
	case eventRemoval:
		return b.removeLastNode, nil
	case eventReplacement:
		return b.prepareReplacement(ctx)
	default:
		return b.prepareCatchUp(ctx)
	}
}

func (b *recoveryBenchmark) prepareJoin(ctx context.Context) (eventFunc, error) {
	joining, err := b.newNode()
	if err != nil {
		return nil, err
	}
	b.cluster.processes = append(b.cluster.processes, joining)
	return b.prepareRingChange(ctx, joining, api.RingChange{Add: []string{joining.Name}})
}

// removeLastNode removes the node that has joined.
func (b *recoveryBenchmark) removeLastNode(ctx context.Context, run *recoveryRun) error {
	leaving := b.cluster.processes[clusterSize]
	if err := b.changeRing(ctx, api.RingChange{Remove: []string{leaving.Name}}, run); err != nil {
		return err
	}
	if err := leaving.Stop(startTimeout); err != nil {
		return err
	}
	b.cluster.processes = b.cluster.processes[:clusterSize]
	b.updateMembers()
	return nil
}

func (b *recoveryBenchmark) prepareReplacement(ctx context.Context) (eventFunc, error) {
	dead := b.cluster.processes[victimIndex]
	if err := errors.Join(dead.Kill(), os.RemoveAll(dead.Data)); err != nil {
		return nil, err
	}
	successor, err := b.newNode()
	if err != nil {
		return nil, err
	}
	b.cluster.processes[victimIndex] = successor
	return b.prepareRingChange(ctx, successor, api.RingChange{Replace: []api.Replacement{{Old: dead.Name, New: successor.Name}}})
}

// prepareCatchUp kills a node, and lets it miss writes. Their rate is the same under every load, so
// that the times can be compared.
func (b *recoveryBenchmark) prepareCatchUp(ctx context.Context) (eventFunc, error) {
	rate, err := b.halfOfHighestRate(ctx)
	if err != nil {
		return nil, err
	}
	if err := b.cluster.processes[victimIndex].Kill(); err != nil {
		return nil, err
	}
	b.updateMembers()
	missed, err := b.runLoadFor(ctx, rate, b.opts.awayDuration)
	if err != nil {
		return nil, err
	}
	if missed.failed > 0 {
		return nil, fmt.Errorf("%d operations failed while a node was down, the first with: %w", missed.failed, missed.firstError)
	}
	return b.catchUp, nil
}

// newNode describes a node that waits until it is added to the ring.
func (b *recoveryBenchmark) newNode() (*proc.Process, error) {
	b.lastNumber++
	p, err := proc.NewNode(b.cluster.processes[0], b.lastNumber)
	if err != nil {
		return nil, err
	}
	p.Args = append(p.Args, "--auto-join=false")
	return p, nil
}

// updateMembers must be called after a process has started or ended.
func (b *recoveryBenchmark) updateMembers() {
	b.cluster.members = nil
	for _, p := range b.cluster.processes {
		if p.Running() {
			b.cluster.members = append(b.cluster.members, node{name: p.Name, url: p.URL(), pid: p.PID()})
		}
	}
}

// prepareRingChange starts a new node, and waits until the cluster would accept a change that adds it.
// For that, gossip must have spread the new node, and the death of the node that it replaces.
func (b *recoveryBenchmark) prepareRingChange(ctx context.Context, added *proc.Process, change api.RingChange) (eventFunc, error) {
	if err := added.Start(); err != nil {
		return nil, err
	}
	b.updateMembers()

	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	var refusal error
	err := poll(ctx, func() (bool, error) {
		refusal = b.checkRingChange(ctx, change)
		return refusal == nil, nil
	})
	if err != nil {
		return nil, fmt.Errorf("the ring change was not accepted: %w", errors.Join(err, refusal))
	}
	return func(ctx context.Context, run *recoveryRun) error { return b.changeRing(ctx, change, run) }, nil
}

// checkRingChange fails if the cluster would refuse a change.
func (b *recoveryBenchmark) checkRingChange(ctx context.Context, change api.RingChange) error {
	result, err := admin.ChangeRing(ctx, b.cluster.bulk, change, true)
	if err != nil {
		return err
	}
	if len(result.Plan.Refused) > 0 {
		return errors.New(strings.Join(result.Plan.Refused, "; "))
	}
	lost := filter(result.Plan.Nodes, func(n api.PlanNode) bool { return n.State == "lost" })
	if len(lost) < len(change.Replace) {
		return errors.New("the killed node still counts as alive")
	}
	return nil
}

// prediction is the duration of a whole ring change, as its status predicted it at some time.
type prediction struct {
	after time.Duration
	total time.Duration
}

// changeRing makes a ring change, and waits for the end of its cleanup.
func (b *recoveryBenchmark) changeRing(ctx context.Context, change api.RingChange, run *recoveryRun) error {
	watch, err := startStopwatch()
	if err != nil {
		return err
	}
	started, err := admin.ChangeRing(ctx, b.cluster.bulk, change, false)
	if err != nil {
		return err
	}

	var predictions []prediction
	lastLog := time.Now()
	err = poll(ctx, func() (bool, error) {
		status, err := admin.Ring(ctx, b.cluster.bulk)
		if err != nil {
			return false, err
		}
		if !status.Changing() || status.Change == nil {
			return !status.Changing() && status.Ring > started.Ring, nil
		}
		run.MovedBytes = max(run.MovedBytes, status.Change.BytesDone)
		if remaining := status.Change.RemainingS; remaining != nil {
			elapsed := time.Since(watch.began)
			predictions = append(predictions, prediction{after: elapsed, total: elapsed + time.Duration(*remaining*float64(time.Second))})
		}
		if time.Since(lastLog) >= progressInterval {
			lastLog = time.Now()
			log.Printf("  %s: %d of %d MB", status.Phase, status.Change.BytesDone/1e6, status.Change.BytesTotal/1e6)
		}
		return false, nil
	})
	if err != nil {
		return err
	}
	took, err := watch.stop(run)
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(predictions, func(p prediction) bool { return p.after >= took/4 }); i >= 0 {
		run.PredictedSeconds = roundSeconds(predictions[i].total)
	}

	err = poll(ctx, func() (bool, error) {
		status, err := admin.Ring(ctx, b.cluster.bulk)
		return err == nil && status.Change == nil, err
	})
	run.CleanupSeconds = roundSeconds(time.Since(watch.began) - took)
	return err
}

// catchUp restarts the killed node, and waits until it has all the writes that it missed.
func (b *recoveryBenchmark) catchUp(ctx context.Context, run *recoveryRun) error {
	returning := b.cluster.processes[victimIndex]
	watch, err := startStopwatch()
	if err != nil {
		return err
	}
	if err := returning.Start(); err != nil {
		return err
	}
	b.updateMembers()
	if err := returning.WaitReady(ctx); err != nil {
		return err
	}
	for _, p := range b.cluster.processes {
		if err := waitUntilInSync(ctx, p); err != nil {
			return fmt.Errorf("wait for %s: %w", p.Name, err)
		}
	}
	_, err = watch.stop(run)
	return err
}

// waitUntilInSync waits until a node has synced with its peers since it started, and has delivered its hints.
func waitUntilInSync(ctx context.Context, p *proc.Process) error {
	c, err := client.New(client.Config{Nodes: []string{p.URL()}})
	if err != nil {
		return err
	}
	defer c.Close()

	return poll(ctx, func() (bool, error) {
		status, err := admin.NodeStatus(ctx, c)
		if err != nil {
			return false, err
		}
		hints, err := admin.Hints(ctx, c)
		if err != nil {
			return false, err
		}
		hasHints := slices.ContainsFunc(hints.Targets, func(target api.HintSummary) bool { return target.Count > 0 })
		return status.Repair.CatchingUp == 0 && hints.Known && !hasHints, nil
	})
}

// poll calls isDone every statusInterval, until it returns true or an error.
func poll(ctx context.Context, isDone func() (bool, error)) error {
	for {
		done, err := isDone()
		if done || err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(statusInterval):
		}
	}
}

func (b *recoveryBenchmark) runLoadFor(ctx context.Context, rate int, duration time.Duration) (outcome, error) {
	return b.runLoadDuring(ctx, rate, func() error {
		select {
		case <-ctx.Done():
		case <-time.After(duration):
		}
		return ctx.Err()
	})
}

// runLoadDuring runs workload A at a rate per second, or unlimited, for as long as work takes. It returns
// the error of work.
func (b *recoveryBenchmark) runLoadDuring(ctx context.Context, rate int, work func() error) (outcome, error) {
	generator, err := workloadA.newGenerator(b.opts.largeRecords)
	if err != nil {
		return outcome{}, err
	}
	working, finish := context.WithCancel(ctx)
	defer finish()
	next := schedule(func() (time.Time, bool) { return time.Now(), working.Err() == nil })
	if rate != unlimited {
		next = atFixedRate(working, rate, math.MaxInt)
	}

	d := driver{generator: generator, db: b.db, threads: b.opts.threads}
	done := make(chan outcome)
	go func() { done <- d.run(ctx, generator.DoTransaction, next) }()
	err = work()
	finish()
	return <-done, err
}

// stopwatch measures the duration of an event, and how busy the processors are meanwhile.
type stopwatch struct {
	began     time.Time
	idleTicks int
	allTicks  int
}

func startStopwatch() (stopwatch, error) {
	stat, err := os.ReadFile("/proc/stat")
	if err != nil {
		return stopwatch{}, err
	}
	watch := stopwatch{began: time.Now()}
	// The first line has the sums of all processors: user, nice, system, idle, iowait, irq and softirq.
	for i, field := range strings.Fields(string(stat))[1:8] {
		ticks, err := strconv.Atoi(field)
		if err != nil {
			return stopwatch{}, fmt.Errorf("read /proc/stat: %w", err)
		}
		watch.allTicks += ticks
		if i == 3 || i == 4 {
			watch.idleTicks += ticks
		}
	}
	return watch, nil
}

// stop records the measurements in run, and returns the duration.
func (w stopwatch) stop(run *recoveryRun) (time.Duration, error) {
	end, err := startStopwatch()
	if err != nil {
		return 0, err
	}
	took := end.began.Sub(w.began)
	idleShare := float64(end.idleTicks-w.idleTicks) / float64(max(end.allTicks-w.allTicks, 1))
	run.Seconds = roundSeconds(took)
	run.BusyPercent = math.Round(100 * (1 - idleShare))
	return took, nil
}

func roundSeconds(d time.Duration) float64 { return d.Round(100 * time.Millisecond).Seconds() }
