package main

import (
	"fmt"
	"image/color"
	"slices"
	"strconv"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/text"
	"gonum.org/v1/plot/vg"
)

var (
	eventTitles = map[string]string{
		eventJoin:        "Join",
		eventRemoval:     "Removal",
		eventReplacement: "Replacement",
		eventCatchUp:     "Catch-up",
	}
	loadTitles = map[string]string{
		loadIdle:      "Idle",
		loadHalf:      "Half of the highest rate",
		loadSaturated: "Saturated",
	}
	loadColors = map[string]color.Color{
		loadIdle:      color.RGBA{R: 0x9e, G: 0xca, B: 0xe1, A: 0xff},
		loadHalf:      color.RGBA{R: 0x42, G: 0x92, B: 0xc6, A: 0xff},
		loadSaturated: color.RGBA{R: 0x08, G: 0x45, B: 0x94, A: 0xff},
	}
)

func findRecoveryRun(runs []recoveryRun, event, load string) (recoveryRun, bool) {
	i := slices.IndexFunc(runs, func(r recoveryRun) bool { return r.Event == event && r.Load == load })
	if i < 0 {
		return recoveryRun{}, false
	}
	return runs[i], true
}

// recoveryTables returns one table about the events, and one about the requests during them.
func recoveryTables(runs []recoveryRun) string {
	events := newTable("Event", "Load", "Time (s)", "Ratio to idle", "Predicted (s)", "Cleanup (s)", "Moved (MB)", "Processors busy")
	requests := newTable("Event", "Load", "Ops/s before", "Ops/s during", "p99 before (ms)", "p99 during (ms)", "Ratio of p99", "p99 in the cleanup (ms)", "Failed")
	for _, event := range allEvents {
		idle, hasIdle := findRecoveryRun(runs, event, loadIdle)
		for _, load := range allLoads {
			run, found := findRecoveryRun(runs, event, load)
			if !found {
				continue
			}
			slowdown := notMeasured
			if hasIdle && load != loadIdle {
				slowdown = fmt.Sprintf("**%.1f**", run.Seconds/idle.Seconds)
			}
			events.row(eventTitles[event], loadTitles[load], formatTenths(run.Seconds), slowdown, formatTenths(run.PredictedSeconds),
				formatTenths(run.CleanupSeconds), formatMegabytes(run.MovedBytes), fmt.Sprintf("%.0f%%", run.BusyPercent))
			if load == loadIdle {
				continue
			}
			requests.row(eventTitles[event], loadTitles[load], formatCount(run.OpsBefore), formatCount(run.OpsDuring), formatTenths(run.P99Before),
				formatTenths(run.P99During), fmt.Sprintf("**%.1f**", run.P99During/run.P99Before), formatTenths(run.P99Cleanup), strconv.Itoa(run.Failed))
		}
	}
	return events.String() + "\n" + requests.String()
}

// formatTenths formats a number for which 0 means that it was not measured.
func formatTenths(value float64) string {
	if value == 0 {
		return notMeasured
	}
	return fmt.Sprintf("%.1f", value)
}

func formatMegabytes(bytes int64) string {
	if bytes == 0 {
		return notMeasured
	}
	return formatCount(float64(bytes) / 1e6)
}

func recoveryChart(p *part[recoveryRun]) (chart, error) {
	const barWidth vg.Length = 36
	c := chart{title: fmt.Sprintf("Recovery with %s records: all nodes and the client on %d cores (lower is better)", formatCount(float64(p.Setting.Records)), p.Setting.Cores)}
	bars := newPlot("", "Seconds")
	events := filter(allEvents, func(event string) bool {
		return slices.ContainsFunc(p.Runs, func(r recoveryRun) bool { return r.Event == event })
	})
	loads := filter(allLoads, func(load string) bool {
		return slices.ContainsFunc(p.Runs, func(r recoveryRun) bool { return r.Load == load })
	})

	for i, load := range loads {
		heights := make(plotter.Values, len(events))
		var values plotter.XYLabels
		for x, event := range events {
			run, _ := findRecoveryRun(p.Runs, event, load) // every event is measured under every load
			heights[x] = run.Seconds
			values.XYs = append(values.XYs, plotter.XY{X: float64(x), Y: run.Seconds})
			values.Labels = append(values.Labels, fmt.Sprintf("%.0f s", run.Seconds))
		}

		series, err := plotter.NewBarChart(heights, barWidth-1)
		if err != nil {
			return c, err
		}
		series.Color = loadColors[load]
		series.LineStyle.Width = 0
		series.Offset = barWidth * vg.Length(2*i-len(loads)+1) / 2
		labels, err := plotter.NewLabels(values)
		if err != nil {
			return c, err
		}
		labels.Offset = vg.Point{X: series.Offset, Y: 3}
		for j := range labels.TextStyle {
			labels.TextStyle[j] = textStyle(11)
			labels.TextStyle[j].XAlign = text.XCenter
		}
		bars.Add(series, labels)
		c.legend = append(c.legend, legendEntry{loadTitles[load], []plot.Thumbnailer{series}})
	}

	var names []string
	for _, event := range events {
		names = append(names, eventTitles[event])
	}
	bars.NominalX(names...)
	bars.X.Min = -0.5
	bars.X.Max = float64(len(events)) - 0.5
	scaleFromZero(&bars.Y)
	c.plots = []*plot.Plot{bars}
	return c, nil
}
