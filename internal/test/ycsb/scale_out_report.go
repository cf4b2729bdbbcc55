package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
)

// scaleSeries is the runs of one workload, by cluster size in ascending order, and then by round.
type scaleSeries struct {
	workload workload
	bySize   [][]scaleRun
}

func groupScaleRuns(runs []scaleRun) []scaleSeries {
	var sizes []int
	for _, r := range runs {
		sizes = append(sizes, r.Nodes)
	}
	slices.Sort(sizes)
	sizes = slices.Compact(sizes)

	var all []scaleSeries
	for _, w := range allWorkloads {
		ofWorkload := filter(runs, func(r scaleRun) bool { return r.Workload == w.name })
		if len(ofWorkload) == 0 {
			continue
		}
		series := scaleSeries{workload: w}
		for _, size := range sizes {
			series.bySize = append(series.bySize, filter(ofWorkload, func(r scaleRun) bool { return r.Nodes == size }))
		}
		all = append(all, series)
	}
	return all
}

func (s scaleSeries) title() string { return fmt.Sprintf("%s (%s)", s.workload.title, s.workload.mix) }

// gains returns the throughput of each round, relative to the smallest cluster in the same round.
func (s scaleSeries) gains(rounds []scaleRun) []float64 {
	var gains []float64
	for i, r := range rounds {
		gains = append(gains, r.OpsPerSecond/s.bySize[0][i].OpsPerSecond)
	}
	return gains
}

func medianServerMicros(rounds []scaleRun) float64 {
	return medianOf(rounds, func(r scaleRun) float64 { return r.ServerMicros })
}

// scaleOutSection returns the table and its caption.
func scaleOutSection(p *part[scaleRun]) string {
	t := newTable("Workload", "Nodes", "Ops/s", "Ratio", "In each round", "CPU limit used", "CPU per operation (µs)", "Peer requests per operation", "Fsyncs per operation", "Failed")
	all := groupScaleRuns(p.Runs)
	for _, series := range all {
		for _, rounds := range series.bySize {
			t.row(series.row(rounds)...)
		}
	}

	var idle []string
	for _, rounds := range all[0].bySize {
		cores := medianOf(rounds, func(r scaleRun) float64 { return r.IdleCores })
		idle = append(idle, fmt.Sprintf("%.1f%% of a core in a cluster of %d", 100*cores, rounds[0].Nodes))
	}
	limit := fmt.Sprintf("Each node is limited to %g cores. The numbers of records and threads are for each node.\n", p.Runs[0].LimitCores)
	return fmt.Sprintf("%s\nAn idle node uses %s.\n\n%s%s", t, strings.Join(idle, ",\n"), p.Setting.sentence(), limit)
}

func (s scaleSeries) row(rounds []scaleRun) []string {
	var ratio string
	var byRound []string
	if rounds[0].Nodes != s.bySize[0][0].Nodes {
		gains := s.gains(rounds)
		ratio = "**" + formatRatio(median(gains)) + "**"
		for _, gain := range gains {
			byRound = append(byRound, formatRatio(gain))
		}
	}
	failed := 0
	for _, r := range rounds {
		failed += r.Failed
	}
	return []string{
		s.title(),
		strconv.Itoa(rounds[0].Nodes),
		formatCount(medianOf(rounds, func(r scaleRun) float64 { return r.OpsPerSecond })),
		ratio,
		strings.Join(byRound, ", "),
		fmt.Sprintf("%.0f%%", 100*medianOf(rounds, scaleRun.limitUsed)),
		formatCount(medianServerMicros(rounds)),
		fmt.Sprintf("%.2f", medianOf(rounds, func(r scaleRun) float64 { return r.PeerRequests })),
		fmt.Sprintf("%.2f", medianOf(rounds, func(r scaleRun) float64 { return r.Fsyncs })),
		formatCount(float64(failed)),
	}
}

// scaleStyles identifies the workloads in the chart.
var scaleStyles = map[string]seriesStyle{
	workloadA.name: seriesStyles[systemRondo],
	workloadC.name: seriesStyles[systemHTTP],
}

// scaleOutChart shows the gain in throughput beside the CPU time per operation, which explains it.
func scaleOutChart(runs []scaleRun) (chart, error) {
	all := groupScaleRuns(runs)
	sizes := all[0].bySize
	smallest := float64(sizes[0][0].Nodes)
	largest := float64(sizes[len(sizes)-1][0].Nodes)
	gain := newPlot("Nodes", fmt.Sprintf("Throughput relative to %g nodes", smallest))
	cost := newPlot("Nodes", "CPU per operation (µs)")
	c := chart{
		title: fmt.Sprintf("Scaling out over plain HTTP, with each node limited to %g cores", runs[0].LimitCores),
		plots: []*plot.Plot{gain, cost},
	}

	for _, series := range all {
		points := map[*plot.Plot]plotter.XYs{}
		for _, rounds := range series.bySize {
			nodes := float64(rounds[0].Nodes)
			points[gain] = append(points[gain], plotter.XY{X: nodes, Y: median(series.gains(rounds))})
			points[cost] = append(points[cost], plotter.XY{X: nodes, Y: medianServerMicros(rounds)})
		}
		entry := legendEntry{label: series.title()}
		for _, p := range c.plots {
			line, markers, err := plotter.NewLinePoints(points[p])
			if err != nil {
				return c, err
			}
			style := scaleStyles[series.workload.name]
			line.LineStyle = style.line()
			markers.GlyphStyle = draw.GlyphStyle{Color: style.color, Radius: 3.5, Shape: style.marker}
			p.Add(line, markers)
			entry.thumbnails = []plot.Thumbnailer{line, markers}
		}
		c.legend = append(c.legend, entry)
	}

	linear, err := plotter.NewLine(plotter.XYs{{X: smallest, Y: 1}, {X: largest, Y: largest / smallest}})
	if err != nil {
		return c, err
	}
	linear.LineStyle = draw.LineStyle{Color: inkColor, Width: 1, Dashes: []vg.Length{2, 2}}
	gain.Add(linear)
	c.legend = append(c.legend, legendEntry{"Linear scaling", []plot.Thumbnailer{linear}})

	var nodeTicks plot.ConstantTicks
	for _, rounds := range sizes {
		nodeTicks = append(nodeTicks, plot.Tick{Value: float64(rounds[0].Nodes), Label: strconv.Itoa(rounds[0].Nodes)})
	}
	for _, p := range c.plots {
		p.X.Tick.Marker = nodeTicks
		p.X.Min = smallest - 1
		p.X.Max = largest + 1
	}
	var gainTicks plot.ConstantTicks
	for factor := 0.0; factor <= gain.Y.Max; factor++ {
		gainTicks = append(gainTicks, plot.Tick{Value: factor, Label: fmt.Sprintf("%g ×", factor)})
	}
	gain.Y.Tick.Marker = gainTicks
	gain.Y.Min = 0
	scaleFromZero(&cost.Y)
	return c, nil
}
