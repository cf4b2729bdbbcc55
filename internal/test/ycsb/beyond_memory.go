package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"sync"
	"time"
)

// timeoutPerGB ends a run that is stuck, for example because the disk is full.
const timeoutPerGB = 10 * time.Minute

// fillRun is the load of the first node or the copy to the second, with the state of that node afterwards.
type fillRun struct {
	Phase string `json:"phase"`
	trafficRun
	LastTenth    float64 `json:"last_tenth_mb_per_second,omitempty"` // of the load
	ValueBytes   int64   `json:"value_bytes"`
	WrittenBytes int     `json:"written_bytes"` // to the disk
	DiskBytes    int     `json:"disk_bytes"`
	Tables       []int   `json:"tables"`            // in each level
	PeakMiB      []int   `json:"peak_resident_mib"` // of each node
}

// measureBeyondMemory calls report after the load, and again after the copy.
func measureBeyondMemory(ctx context.Context, opts options, s setting, report func(results) error) error {
	s.Etcd = ""
	ctx, cancel := context.WithTimeout(ctx, time.Duration(opts.gigabytes)*timeoutPerGB)
	defer cancel()
	return withRondo(ctx, opts.rondoBinary, 1, func(c *rondoCluster) error {
		loaded, err := loadFirstNode(ctx, c, int64(opts.gigabytes)*1e9)
		if err != nil {
			return fmt.Errorf("load: %w", err)
		}
		p := &part[fillRun]{Setting: s, Runs: []fillRun{loaded}}
		if err := report(results{BeyondMemory: p}); err != nil {
			return err
		}
		copied, err := copyToSecondNode(ctx, c, loaded.ValueBytes)
		if err != nil {
			return fmt.Errorf("copy: %w", err)
		}
		p.add(copied)
		return report(results{BeyondMemory: p})
	})
}

func loadFirstNode(ctx context.Context, c *rondoCluster, total int64) (fillRun, error) {
	t := &traffic{nodes: c.members, lightBucket: lightBucket}
	run := fillRun{Phase: "Load"}
	startOfLastTenth := sync.OnceValue(time.Now)
	var err error
	run.trafficRun, err = t.measure(ctx, c, func(ctx context.Context) error {
		t.upload(ctx, uploadLoads["32kib"], func() bool {
			if t.stored.Load() >= total*9/10 {
				startOfLastTenth()
			}
			return t.stored.Load() >= total
		})
		run.ValueBytes = t.stored.Load()
		run.LastTenth = megabytesPerSecond(run.ValueBytes-total*9/10, time.Since(startOfLastTenth()))
		return nil
	})
	if err != nil {
		return run, err
	}
	err = run.describeNewestNode(ctx, c)
	return run, err
}

// copyToSecondNode adds a node, which gets all keys because a bucket has up to three replicas.
func copyToSecondNode(ctx context.Context, c *rondoCluster, valueBytes int64) (fillRun, error) {
	t := &traffic{nodes: c.members, lightBucket: lightBucket}
	run := fillRun{Phase: "Copy", ValueBytes: valueBytes}
	b := &recoveryBenchmark{cluster: c, lastNumber: 1}
	join, err := b.prepareJoin(ctx)
	if err != nil {
		return run, err
	}
	run.trafficRun, err = t.measure(ctx, c, func(ctx context.Context) error { return join(ctx, &recoveryRun{}) })
	if err != nil {
		return run, err
	}
	run.MBPerSecond = roundTo(float64(valueBytes)/1e6/run.Seconds, 1)
	run.Rates = nil // there were no uploads
	err = errors.Join(run.describeNewestNode(ctx, c), checkCopy(ctx, c, int(valueBytes)/uploadLoads["32kib"].size))
	return run, err
}

// checkCopy fails unless both nodes store the same number of keys, and at least as many as were uploaded.
// It waits, because a small write may still be on its way to a replica.
func checkCopy(ctx context.Context, c *rondoCluster, uploaded int) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	var keys [2]int
	err := poll(ctx, func() (_ bool, err error) {
		for i, n := range c.members {
			keys[i], err = readMetric(ctx, n, "rondo_store_keys")
			if err != nil {
				return false, err
			}
		}
		return keys[0] == keys[1] && keys[1] >= uploaded, nil
	})
	log.Printf("the nodes have %d and %d keys, after %d uploads and the small writes", keys[0], keys[1], uploaded)
	if err != nil {
		return fmt.Errorf("check that the copy is complete: %w", err)
	}
	return nil
}

func (r *fillRun) describeNewestNode(ctx context.Context, c *rondoCluster) error {
	n := c.members[len(c.members)-1]
	counters, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", n.pid))
	if err != nil {
		return err
	}
	var errs [4]error
	r.WrittenBytes, errs[0] = numberAfter(string(counters), "write_bytes:")
	r.DiskBytes, errs[1] = readMetric(ctx, n, "rondo_store_disk_bytes")
	r.Tables, _, errs[2] = readLevels(ctx, n)
	r.PeakMiB, errs[3] = readMemoryMiB(c, peakResident)
	return errors.Join(errs[:]...)
}

func readMetric(ctx context.Context, n node, series string) (int, error) {
	page, err := fetch(ctx, n.url+"/metrics")
	if err != nil {
		return 0, err
	}
	return numberAfter(string(page), series)
}

func beyondMemoryTables(runs []fillRun) string {
	requests := newTrafficTable("Phase")
	stores := newTable("Phase", "Values (GB)", "MB/s in the last tenth", "On disk (GB)", "Write amplification", "Tables in each level", "Peak resident memory of each node (MiB)")
	for _, r := range runs {
		requests.row(r.cells(r.Phase)...)
		stores.row(
			r.Phase,
			formatTenths(float64(r.ValueBytes)/1e9),
			formatTenths(r.LastTenth),
			formatTenths(float64(r.DiskBytes)/1e9),
			formatTenths(float64(r.WrittenBytes)/float64(r.ValueBytes)),
			formatList(r.Tables),
			formatList(r.PeakMiB),
		)
	}
	return requests.String() + "\n" + stores.String()
}
