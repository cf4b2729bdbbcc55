package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

const (
	lightBucket = "sessions"

	// pointSeconds is the time between two lines of the log, and between two points of the chart.
	pointSeconds = 5
)

// trafficRun is what the heavy writers and the light client have experienced.
type trafficRun struct {
	Seconds       float64 `json:"seconds"`
	MBPerSecond   float64 `json:"mb_per_second"`
	Refused       int     `json:"refused_uploads"` // values with the outcome not_applied
	FailedUploads int     `json:"failed_uploads"`  // values that have failed otherwise
	FailedSmall   int     `json:"failed_small"`    // writes and reads
	P99Millis     float64 `json:"p99_ms"`          // of the small writes
	MaxMillis     float64 `json:"max_ms"`
	Level0        int     `json:"level0_tables"`       // the most that any node has had
	DelaySeconds  float64 `json:"write_delay_seconds"` // of the node with the most, since its start

	// These have an element for each pointSeconds.
	Rates   []float64 `json:"mb_per_second_over_time,omitempty"`
	Slowest []float64 `json:"max_ms_over_time,omitempty"`
}

// heavyRun is one load on one size of cluster.
type heavyRun struct {
	Nodes   int         `json:"nodes"`
	Load    string      `json:"load"`
	Shared  bool        `json:"shared_bucket,omitempty"`
	Current trafficRun  `json:"current"`
	Other   *trafficRun `json:"other,omitempty"` // with -other-rondo
}

// measureHeavyWriter calls report after each load on each size of cluster.
func measureHeavyWriter(ctx context.Context, opts options, s setting, report func(results) error) error {
	s.Etcd = ""
	for _, nodes := range opts.nodes {
		for _, load := range opts.uploads {
			run := heavyRun{Nodes: nodes, Load: load, Shared: opts.sharedBucket}
			if err := run.measureBuild(ctx, opts.rondoBinary, opts.uploadDuration, &run.Current); err != nil {
				return err
			}
			if opts.otherBinary != "" {
				run.Other = &trafficRun{}
				if err := run.measureBuild(ctx, opts.otherBinary, opts.uploadDuration, run.Other); err != nil {
					return err
				}
			}
			if err := report(results{HeavyWriter: &part[heavyRun]{Setting: s, Runs: []heavyRun{run}}}); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r heavyRun) measureBuild(ctx context.Context, binary string, duration time.Duration, result *trafficRun) error {
	log.Printf("%s, nodes: %d, values of %s", binary, r.Nodes, r.title())
	return withRondo(ctx, binary, r.Nodes, func(c *rondoCluster) (err error) {
		t := &traffic{nodes: c.members, lightBucket: lightBucket}
		if r.Shared {
			t.lightBucket = bucketName
		}
		*result, err = t.measure(ctx, c, func(ctx context.Context) error {
			t.upload(ctx, uploadLoads[r.Load], func() bool { return time.Since(t.start) >= duration })
			return nil
		})
		return err
	})
}

// withRondo is withCluster for any build of Rondo and any number of nodes.
func withRondo(ctx context.Context, binary string, nodes int, use func(*rondoCluster) error) (err error) {
	dir, err := os.MkdirTemp("", "rondo-ycsb-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	processes, err := proc.Loopback(binary, dir, "ycsb", nodes)
	if err != nil {
		return err
	}
	c := &rondoCluster{dir: dir, processes: processes}
	if err := c.createClients(systemHTTP, 1); err != nil {
		return err
	}
	// The default depends on the machine, and the uploads would only fill it.
	if err := c.startNodes(ctx, "--cache", "256MiB"); err != nil {
		return err
	}
	return errors.Join(use(c), c.stop())
}

// measure runs the light client and watches the cluster for as long as work takes.
func (t *traffic) measure(ctx context.Context, c cluster, work func(context.Context) error) (trafficRun, error) {
	t.printed = map[string]bool{}
	t.start = time.Now()
	working, finish := context.WithCancel(ctx)
	defer finish()
	var group sync.WaitGroup
	var workErr error
	var elapsed time.Duration
	group.Go(func() { t.runLightClient(working) })
	group.Go(func() {
		defer finish()
		workErr = work(working)
		elapsed = time.Since(t.start)
	})
	var err error
	for second := 1; err == nil && working.Err() == nil; second++ {
		time.Sleep(time.Until(t.start.Add(time.Duration(second) * time.Second)))
		err = t.observe(ctx, c, second)
	}
	finish()
	group.Wait()
	if err := errors.Join(err, workErr, ctx.Err()); err != nil {
		return trafficRun{}, err
	}
	t.run.Seconds = roundSeconds(elapsed)
	t.run.MBPerSecond = megabytesPerSecond(t.stored.Load(), elapsed)
	t.run.P99Millis = quantileMillis(t.writes, 990)
	t.run.MaxMillis = quantileMillis(t.writes, 1000)

	// A write counts for the time at which it was due, so that a stall leaves no gap.
	t.run.Slowest = make([]float64, len(t.run.Rates))
	for _, s := range t.writes {
		if i := int((s.end - s.latency).Seconds() / pointSeconds); i < len(t.run.Slowest) {
			t.run.Slowest[i] = max(t.run.Slowest[i], roundTo(1000*s.latency.Seconds(), 2))
		}
	}
	return t.run, nil
}

// observe is called once for each second of a run.
func (t *traffic) observe(ctx context.Context, c cluster, second int) error {
	stored := t.stored.Load()
	var tables [][]int
	for _, n := range c.nodes() {
		levels, delay, err := readLevels(ctx, n)
		if err != nil {
			return err
		}
		tables = append(tables, levels)
		if len(levels) > 0 {
			t.run.Level0 = max(t.run.Level0, levels[0])
		}
		t.run.DelaySeconds = max(t.run.DelaySeconds, roundTo(delay, 1))
	}
	if second%pointSeconds != 0 {
		return nil
	}
	rate := megabytesPerSecond(stored-t.storedAtPoint, pointSeconds*time.Second)
	t.storedAtPoint = stored
	t.run.Rates = append(t.run.Rates, rate)

	t.mu.Lock()
	defer t.mu.Unlock()
	latency := "none has ended"
	recent := filter(t.writes, func(s sample) bool { return int(s.end.Seconds()) >= second-pointSeconds })
	if len(recent) > 0 {
		latency = fmt.Sprintf("p99 %.0f ms, max %.0f ms", quantileMillis(recent, 990), quantileMillis(recent, 1000))
	}
	log.Printf("%4d s %5.1f MB/s, %d MB, %d refused, %d failed | small: %d failed, %s | L0 peak %d, delay %.1f s, tables %v",
		second, rate, stored/1e6, t.run.Refused, t.run.FailedUploads, t.run.FailedSmall, latency, t.run.Level0, t.run.DelaySeconds, tables)
	return nil
}

// readLevels returns the number of tables in each level, and for how long goleveldb has delayed writes.
func readLevels(ctx context.Context, n node) (tables []int, delaySeconds float64, err error) {
	ctx, cancel := context.WithTimeout(ctx, stallLimit)
	defer cancel()
	content, err := fetch(ctx, n.url+"/metrics")
	if err != nil {
		return nil, 0, fmt.Errorf("node %s may have crashed: %w", n.name, err)
	}
	page := string(content)
	for level := range strings.Count(page, "\nrondo_leveldb_level_tables{") {
		count, err := numberAfter(page, fmt.Sprintf(`rondo_leveldb_level_tables{level="%d"}`, level))
		if err != nil {
			return nil, 0, err
		}
		tables = append(tables, count)
	}
	delaySeconds, err = floatAfter(page, "rondo_leveldb_write_delay_seconds_total")
	return tables, delaySeconds, err
}

func megabytesPerSecond(bytes int64, elapsed time.Duration) float64 {
	return roundTo(float64(bytes)/1e6/elapsed.Seconds(), 1)
}
