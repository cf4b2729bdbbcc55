package main

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
)

func (r heavyRun) title() string {
	if r.Shared {
		return uploadLoads[r.Load].title + ", same bucket"
	}
	return uploadLoads[r.Load].title
}

// mergeHeavyRuns keeps the saved runs that were not measured again, unless they are those of another
// build. Either part may be nil.
func mergeHeavyRuns(measured, saved *part[heavyRun]) *part[heavyRun] {
	if measured == nil || saved == nil || !canShareTable(measured.Setting.Rondo, saved.Setting.Rondo) {
		return cmp.Or(measured, saved)
	}
	compare := func(a, b heavyRun) int {
		return cmp.Or(a.Nodes-b.Nodes, uploadLoads[a.Load].size-uploadLoads[b.Load].size, cmp.Compare(a.title(), b.title()))
	}
	runs := slices.Concat(measured.Runs, saved.Runs)
	slices.SortStableFunc(runs, compare)
	runs = slices.CompactFunc(runs, func(a, b heavyRun) bool { return compare(a, b) == 0 })
	return &part[heavyRun]{Setting: measured.Setting, Runs: runs}
}

// canShareTable reports whether a table that names the measured version may keep rows of the saved one.
// Saving modifies the working tree, so the next build of the same commit is dirty. That build keeps the
// rows, and its table says "dirty". A table that names a clean commit has no rows of a dirty build.
func canShareTable(measured, saved string) bool {
	return measured == saved || measured == saved+".dirty"
}

// newTrafficTable returns a table whose first columns are followed by those of trafficRun.cells.
func newTrafficTable(first ...string) *table {
	return newTable(append(first, "Time (s)", "MB/s", "Uploads refused / failed", "Failed small requests", "p99 (ms)", "Maximum (ms)", "Level 0", "Write delay (s)")...)
}

func (r trafficRun) cells(first ...string) []string {
	return append(first,
		formatCount(r.Seconds),
		fmt.Sprintf("%.1f", r.MBPerSecond),
		formatCount(float64(r.Refused))+" / "+formatCount(float64(r.FailedUploads)),
		formatCount(float64(r.FailedSmall)),
		formatCount(r.P99Millis),
		formatCount(r.MaxMillis),
		strconv.Itoa(r.Level0),
		fmt.Sprintf("%.1f", r.DelaySeconds),
	)
}

func heavyWriterTable(runs []heavyRun) string {
	t := newTrafficTable("Nodes", "Values")
	for _, r := range runs {
		t.row(r.Current.cells(strconv.Itoa(r.Nodes), r.title())...)
		if r.Other == nil {
			continue
		}
		t.row(r.Other.cells("", "*Earlier build*")...)
		rate := "**" + formatRatio(r.Current.MBPerSecond/r.Other.MBPerSecond) + "**"
		// Lower is better, so round up.
		p99 := fmt.Sprintf("**%.3f**", math.Ceil(1000*r.Current.P99Millis/r.Other.P99Millis)/1000)
		t.row("", "*Ratio*", "", rate, "", "", p99, "", "", "")
	}
	return t.String()
}

func (r heavyRun) hasChart() bool { return r.Nodes == 3 && r.Load == "1mib" && !r.Shared }

func heavyWriterChart(r heavyRun) chart {
	rate := newPlot("Time (s)", "Uploads (MB/s)")
	latency := newPlot("Time (s)", "Slowest small write (ms)")
	c := chart{title: "Uploads of 1 MiB to three nodes, beside 50 small writes a second", plots: []*plot.Plot{rate, latency}}
	builds := []struct {
		label string
		run   *trafficRun
		style seriesStyle
	}{
		{"Current build", &r.Current, seriesStyles[systemRondo]},
		{"Earlier build", r.Other, seriesStyles[systemEtcd]},
	}
	for _, build := range builds {
		if build.run == nil {
			continue
		}
		for p, values := range map[*plot.Plot][]float64{rate: build.run.Rates, latency: build.run.Slowest} {
			line := &plotter.Line{LineStyle: build.style.line()}
			for i, value := range values {
				line.XYs = append(line.XYs, plotter.XY{X: (float64(i) + 0.5) * pointSeconds, Y: value})
			}
			p.Add(line)
		}
		c.legend = append(c.legend, legendEntry{build.label, []plot.Thumbnailer{&plotter.Line{LineStyle: build.style.line()}}})
	}
	scaleFromZero(&rate.X)
	scaleFromZero(&rate.Y)
	scaleFromZero(&latency.X)
	scaleLogarithmically(&latency.Y)
	return c
}
