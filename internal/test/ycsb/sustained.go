package main

import (
	"context"
	"fmt"
	"math"
	"time"
)

// sustainedIntervals is the number of equal intervals in which the part sustained counts operations.
const sustainedIntervals = 5

// sustainedRun is a throughputRun that is long enough to show whether the rate falls.
type sustainedRun struct {
	throughputRun
	ByInterval  []float64 `json:"ops_per_second_by_interval"`
	LoadSeconds float64   `json:"load_seconds"` // for the large data set, before the run
}

// measureSustained runs workload A at full speed on each database, without a pause.
func (b *largeBenchmark) measureSustained(ctx context.Context) (results, error) {
	p := &part[sustainedRun]{Setting: b.setting}
	p.Setting.Duration = b.opts.sustainedDuration.String()
	for _, system := range []string{systemRondo, systemEtcd} {
		c, d, err := b.takeTurn(ctx, system, workloadA)
		if err != nil {
			return results{}, err
		}
		r := round{runID: runID{system, 1}, opts: b.opts}
		r.logf("running A for %v", b.opts.sustainedDuration)
		run := sustainedRun{LoadSeconds: math.Round(b.loadTimes[system].Seconds())}
		run.throughputRun, err = r.measureThroughput(ctx, c, workloadA, func() outcome {
			o := d.closedLoop(ctx, b.opts.sustainedDuration)
			run.ByInterval = ratesByInterval(o.succeeded, b.opts.sustainedDuration/sustainedIntervals, sustainedIntervals)
			return o
		})
		if err != nil {
			return results{}, err
		}
		p.add(run)
	}
	return results{Sustained: p}, nil
}

// ratesByInterval returns the operations per second in each of the first count intervals of a run.
func ratesByInterval(samples []sample, interval time.Duration, count int) []float64 {
	rates := make([]float64, count)
	for _, s := range samples {
		if i := int(s.end / interval); i < count {
			rates[i]++
		}
	}
	for i, operations := range rates {
		rates[i] = math.Round(operations / interval.Seconds())
	}
	return rates
}

// sustainedTable expects a run of Rondo, followed by one of etcd.
func sustainedTable(runs []sustainedRun) string {
	headings := []string{"System", "Bulk load (s)"}
	for i := range sustainedIntervals {
		headings = append(headings, fmt.Sprintf("Interval %d (ops/s)", i+1))
	}
	t := newTable(append(headings, "Whole run (ops/s)", "Compactions", "Memory (MiB)", "Failed")...)
	for _, r := range runs {
		row := []string{systemTitles[r.System], formatCount(r.LoadSeconds)}
		for _, rate := range r.ByInterval {
			row = append(row, formatCount(rate))
		}
		compactions, memory := r.cells(r.System)
		t.row(append(row, formatCount(r.OpsPerSecond), compactions, memory, formatCount(float64(r.Failed)))...)
	}

	ours := runs[0]
	theirs := runs[1]
	row := []string{"Rondo / etcd", ""}
	for i, rate := range ours.ByInterval {
		row = append(row, formatRatio(rate/theirs.ByInterval[i]))
	}
	t.row(append(row, "**"+formatRatio(ours.OpsPerSecond/theirs.OpsPerSecond)+"**", "", "", "")...)
	return t.String()
}
