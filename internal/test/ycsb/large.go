package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/pingcap/go-ycsb/pkg/ycsb"
)

const (
	// The part large is the README's chart, so its results are only saved from at least this many rounds,
	// with runs of at least this length.
	minChartRounds   = 3
	minChartDuration = 10 * time.Second

	// smallCache is the --cache of the part small-cache.
	smallCache = "128MiB"

	// How long a cluster may take to become idle after it has been loaded, and after it has been
	// resumed. Work that is still left then slows down its own measurement.
	settleAfterLoad   = 20 * time.Second
	settleAfterResume = 2 * time.Second
)

// comparedSystems run on the large data set, and in the part many-keys. Each is next
// to its rival, so that a single round measures the two close in time.
var comparedSystems = []string{systemRondo, systemEtcd, systemGateway, systemHTTP}

// largeBenchmark runs the parts that use the large data set. Loading it takes minutes, so they share
// one cluster of each database.
type largeBenchmark struct {
	opts    options
	setting setting
	dir     string // holds the data of both clusters

	rondo  *rondoCluster
	etcd   *etcdCluster
	active cluster // the one that is not paused

	unpin     func() error             // ends the effect of -pin; it may be called more than once
	loadTimes map[string]time.Duration // of systemRondo and systemEtcd
	etcdRate  float64                  // operations per second in workload A; 0 until it has been measured
}

// measureLarge runs the selected parts, and calls report after each.
func measureLarge(ctx context.Context, opts options, s setting, report func(results) error) (err error) {
	dir, err := os.MkdirTemp("", "rondo-ycsb-")
	if err != nil {
		return err
	}
	s.Records = opts.largeRecords
	s.Rounds = 1
	s.Pinned = opts.pin
	b := &largeBenchmark{opts: opts, setting: s, dir: dir, loadTimes: map[string]time.Duration{}, unpin: func() error { return nil }}
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	if opts.pin {
		b.unpin = pinFiles(abort, filepath.Join(dir, systemRondo, rondoDataFiles), filepath.Join(dir, systemEtcd, etcdDataFiles))
	}
	defer func() { err = errors.Join(context.Cause(ctx), err, b.close()) }()
	if err := b.startAndLoad(ctx); err != nil {
		return err
	}

	measurements := map[string]func(context.Context) (results, error){
		partLarge:      b.measureDefaults,
		partTail:       b.measureTail,
		partSustained:  b.measureSustained,
		partSmallCache: b.measureSmallCache,
		partContainer:  b.measureContainer,
	}
	for _, name := range largeParts {
		if !opts.selects(name) {
			continue
		}
		log.Printf("part %s", name)
		measured, err := measurements[name](ctx)
		if err != nil {
			return fmt.Errorf("part %s: %w", name, err)
		}
		if err := report(measured); err != nil {
			return err
		}
	}
	return nil
}

func (b *largeBenchmark) startAndLoad(ctx context.Context) (err error) {
	if b.opts.selects(partLarge, partTail, partSustained, partSmallCache) {
		b.etcd, err = startEtcd(ctx, b.opts, filepath.Join(b.dir, systemEtcd), systemEtcd)
		if err != nil {
			return fmt.Errorf("start etcd: %w", err)
		}
		if err := b.load(ctx, systemEtcd); err != nil {
			return err
		}
	}
	b.rondo, err = startRondo(ctx, b.opts, filepath.Join(b.dir, systemRondo), systemRondo, hashedKeys)
	if err != nil {
		return fmt.Errorf("start Rondo: %w", err)
	}
	return b.load(ctx, systemRondo)
}

func (b *largeBenchmark) load(ctx context.Context, system string) error {
	c, err := b.activate(ctx, system)
	if err != nil {
		return err
	}
	log.Printf("loading %d records into %s", b.opts.largeRecords, systemTitles[system])
	start := time.Now()
	if err := forEachBatch(ctx, workloadLoad, b.opts.largeRecords, c.insertBatch); err != nil {
		return fmt.Errorf("load %s: %w", systemTitles[system], err)
	}
	b.loadTimes[system] = time.Since(start)
	return settle(ctx, c, settleAfterLoad)
}

func (b *largeBenchmark) close() error {
	errs := []error{b.unpin()}
	if b.rondo != nil {
		errs = append(errs, b.rondo.stop())
	}
	if b.etcd != nil {
		errs = append(errs, b.etcd.stop())
	}
	return errors.Join(append(errs, os.RemoveAll(b.dir))...)
}

// activate resumes the cluster of a system and pauses the other, so that neither pays for the
// other's compactions or garbage collections.
func (b *largeBenchmark) activate(ctx context.Context, system string) (cluster, error) {
	var c cluster = b.rondo
	if isEtcd(system) {
		c = b.etcd
	}
	if c == b.active {
		return c, nil
	}
	if b.active != nil {
		if err := signalNodes(b.active, syscall.SIGSTOP); err != nil {
			return nil, err
		}
	}
	b.active = c
	if err := signalNodes(c, syscall.SIGCONT); err != nil {
		return nil, err
	}
	return c, settle(ctx, c, settleAfterResume)
}

func signalNodes(c cluster, signal syscall.Signal) error {
	for _, n := range c.nodes() {
		if err := syscall.Kill(n.pid, signal); err != nil {
			return fmt.Errorf("node %s may have crashed: %w", n.name, err)
		}
	}
	return nil
}

func (b *largeBenchmark) binding(system string) ycsb.DB {
	switch system {
	case systemEtcd:
		return b.etcd.db
	case systemGateway:
		return b.etcd.gateway
	case systemHTTP:
		return b.rondo.plainHTTP
	default:
		return b.rondo.db
	}
}

// takeTurn activates a system, and returns a driver for it.
func (b *largeBenchmark) takeTurn(ctx context.Context, system string, w workload) (cluster, driver, error) {
	c, err := b.activate(ctx, system)
	if err != nil {
		return nil, driver{}, err
	}
	generator, err := w.newGenerator(b.opts.largeRecords)
	return c, driver{generator: generator, db: b.binding(system), threads: b.opts.threads}, err
}

// runClosedLoop measures the throughput of a workload.
func (b *largeBenchmark) runClosedLoop(ctx context.Context, id runID, w workload, duration time.Duration) (throughputRun, error) {
	c, d, err := b.takeTurn(ctx, id.System, w)
	if err != nil {
		return throughputRun{}, err
	}
	r := round{runID: id, opts: b.opts}
	r.opts.duration = duration
	return r.measureClosedLoop(ctx, c, w, d)
}

// runRounds adds the rounds of some workloads to a part. Each round starts with another system.
func (b *largeBenchmark) runRounds(ctx context.Context, p *part[throughputRun], duration time.Duration, workloads ...workload) error {
	p.Setting.Rounds = b.opts.largeRounds
	for number := range b.opts.largeRounds {
		for i := range comparedSystems {
			id := runID{System: comparedSystems[(number+i)%len(comparedSystems)], Round: number + 1}
			for _, w := range workloads {
				run, err := b.runClosedLoop(ctx, id, w, duration)
				if err != nil {
					return err
				}
				p.add(run)
			}
		}
	}
	return nil
}

// measureDefaults measures throughput with default settings. Workload A has longer runs, so that they
// include compactions. It comes last, so that the reads do not pay for those.
func (b *largeBenchmark) measureDefaults(ctx context.Context) (results, error) {
	p := &part[throughputRun]{Setting: b.setting}
	p.Setting.WriteDuration = b.opts.writeDuration.String()
	if err := b.runRounds(ctx, p, b.opts.duration, workloadC, workloadUniform); err != nil {
		return results{}, err
	}
	if err := b.runRounds(ctx, p, b.opts.writeDuration, workloadA); err != nil {
		return results{}, err
	}
	b.etcdRate = medianThroughput(throughputRuns(p.Runs, systemEtcd, workloadA))
	return results{Large: p}, nil
}

// measureTail offers workload A to both databases at half of the rate that etcd can sustain.
func (b *largeBenchmark) measureTail(ctx context.Context) (results, error) {
	if b.etcdRate == 0 {
		run, err := b.runClosedLoop(ctx, runID{systemEtcd, 1}, workloadA, b.opts.writeDuration)
		if err != nil {
			return results{}, err
		}
		b.etcdRate = run.OpsPerSecond
	}
	p := &part[tailRun]{Setting: b.setting}
	p.Setting.Duration = b.opts.tailDuration.String()
	for _, system := range []string{systemRondo, systemEtcd} {
		run, err := b.runOpenLoop(ctx, runID{system, 1}, int(math.Ceil(b.etcdRate/2)))
		if err != nil {
			return results{}, err
		}
		p.add(run)
	}
	return results{Tail: p}, nil
}

func (b *largeBenchmark) runOpenLoop(ctx context.Context, id runID, rate int) (tailRun, error) {
	c, d, err := b.takeTurn(ctx, id.System, workloadA)
	if err != nil {
		return tailRun{}, err
	}
	id.logf("offering A at %d ops/s for %v", rate, b.opts.tailDuration)
	// One stall is enough to set p99.9, so the pause must have no effect left.
	warm := d.openLoop(ctx, rate, b.opts.duration)
	before, err := c.compactions(ctx)
	if err != nil {
		return tailRun{}, err
	}
	o := d.openLoop(ctx, rate, b.opts.tailDuration)
	o.addFailures(warm)
	state, err := readFootprint(ctx, c, before)
	if err := errors.Join(err, ctx.Err()); err != nil {
		return tailRun{}, err
	}
	latency, err := newLatencyRun(id, rate, o)
	if err != nil {
		return tailRun{}, err
	}
	run := tailRun{
		latencyRun: latency,
		footprint:  state,
		P999Millis: quantileMillis(o.succeeded, 999),
		MaxMillis:  quantileMillis(o.succeeded, 1000),
	}
	id.logf("p99 %.2f ms, p99.9 %.2f ms", run.P99Millis, run.P999Millis)
	id.logFailures(o)
	return run, nil
}

// measureSmallCache measures reads of a data set that is much larger than the cache.
func (b *largeBenchmark) measureSmallCache(ctx context.Context) (results, error) {
	if err := b.shutDownRondo(ctx); err != nil {
		return results{}, err
	}
	if err := b.rondo.startNodes(ctx, "--cache", smallCache); err != nil {
		return results{}, err
	}
	log.Print("reading each record once, to warm the caches")
	if err := forEachBatch(ctx, workloadKeys, b.opts.largeRecords, b.rondo.readBatch); err != nil {
		return results{}, fmt.Errorf("warm the caches: %w", err)
	}
	p := &part[throughputRun]{Setting: b.setting}
	err := b.runRounds(ctx, p, b.opts.duration, workloadUniform)
	return results{SmallCache: p}, err
}

func (b *largeBenchmark) shutDownRondo(ctx context.Context) error {
	if _, err := b.activate(ctx, systemRondo); err != nil {
		return err
	}
	return b.rondo.shutDownNodes()
}

// measureContainer runs all workloads during a backup, with each node in a container that limits its
// memory. It fails if a node is killed.
func (b *largeBenchmark) measureContainer(ctx context.Context) (results, error) {
	if err := errors.Join(b.shutDownRondo(ctx), b.unpin()); err != nil {
		return results{}, err
	}
	// A container is not charged for pages that were cached before it started.
	if err := evictFiles(filepath.Join(b.rondo.dir, rondoDataFiles)); err != nil {
		return results{}, err
	}
	if err := b.rondo.startContainers(ctx); err != nil {
		return results{}, err
	}
	backup, err := b.rondo.startBackup(ctx)
	if err != nil {
		return results{}, err
	}

	var total containerRun
	for _, system := range []string{systemRondo, systemHTTP} {
		for _, w := range []workload{workloadC, workloadUniform, workloadA} {
			duration := b.opts.duration
			if w == workloadA {
				duration = b.opts.writeDuration / 2
			}
			run, err := b.runClosedLoop(ctx, runID{system, 1}, w, duration)
			if err != nil {
				return results{}, err
			}
			total.Failed += run.Failed
		}
	}
	total.BackupKeys, err = b.rondo.waitForBackup(ctx, backup)
	if err != nil {
		return results{}, err
	}
	total.Compactions, err = b.rondo.compactions(ctx)
	if err != nil {
		return results{}, err
	}
	total.PeakMiB, err = readMemoryMiB(b.rondo, peakResident)
	if err != nil {
		return results{}, err
	}
	p := &part[containerRun]{Setting: b.setting, Runs: []containerRun{total}}
	p.Setting.Pinned = false
	p.Setting.Etcd = ""
	return results{Container: p}, nil
}
