package main

import (
	"bytes"
	"cmp"
	"fmt"
	"image/color"
	"math"
	"os"
	"path/filepath"
	"slices"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/text"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"
)

const (
	chartWidth   vg.Length = 640
	chartHeight  vg.Length = 300
	chartMargin  vg.Length = 12
	legendHeight vg.Length = 44 // with the title
)

// seriesStyle identifies a system in all charts. The colours are from the palette of Okabe and Ito,
// which is safe for colour-blind readers, and lines also differ in their dashes and markers.
type seriesStyle struct {
	color  color.Color
	dashes []vg.Length
	marker draw.GlyphDrawer
}

var (
	seriesStyles = map[string]seriesStyle{
		systemRondo:        {color: color.RGBA{R: 0x00, G: 0x72, B: 0xb2, A: 0xff}, marker: draw.CircleGlyph{}},
		systemHTTP:         {color: color.RGBA{R: 0x00, G: 0x9e, B: 0x73, A: 0xff}, marker: draw.RingGlyph{}, dashes: []vg.Length{6, 2, 2, 2}},
		systemLinearizable: {color: color.RGBA{R: 0x56, G: 0xb4, B: 0xe9, A: 0xff}, marker: draw.BoxGlyph{}, dashes: []vg.Length{6, 2}},
		systemEtcd:         {color: color.RGBA{R: 0xe6, G: 0x9f, B: 0x00, A: 0xff}, marker: draw.PyramidGlyph{}, dashes: []vg.Length{2, 2}},
		systemGateway:      {color: color.RGBA{R: 0xcc, G: 0x79, B: 0xa7, A: 0xff}, marker: draw.CrossGlyph{}, dashes: []vg.Length{2, 4}},
	}

	inkColor  = color.Gray{Y: 0x30}
	gridColor = color.Gray{Y: 0xd0}
)

// chart is a row of plots with a common title and legend.
type chart struct {
	title  string
	plots  []*plot.Plot
	legend []legendEntry
}

type legendEntry struct {
	label      string
	thumbnails []plot.Thumbnailer
}

// writeCharts writes the SVG files. The throughput chart is the README's, and always shows the large data set.
func writeCharts(dir string, r results) error {
	builders := map[string]func() (chart, error){}
	if r.Large != nil {
		builders[partThroughput] = func() (chart, error) { return throughputChart(r.Large) }
	}
	if r.ScaleOut != nil {
		builders[partScaleOut] = func() (chart, error) { return scaleOutChart(r.ScaleOut.Runs) }
	}
	if r.Latency != nil {
		builders[partLatency] = func() (chart, error) { return latencyChart(r.Latency.Runs) }
	}
	if r.Kill != nil {
		builders[partKill] = func() (chart, error) { return killChart(r.Kill.Runs) }
	}
	if r.Recovery != nil {
		builders[partRecovery] = func() (chart, error) { return recoveryChart(r.Recovery) }
	}
	if r.HeavyWriter != nil {
		for _, run := range filter(r.HeavyWriter.Runs, heavyRun.hasChart) {
			builders[partHeavyWriter] = func() (chart, error) { return heavyWriterChart(run), nil }
		}
	}
	for name, build := range builders {
		c, err := build()
		if err != nil {
			return fmt.Errorf("draw the %s chart: %w", name, err)
		}
		if err := c.write(filepath.Join(dir, name+".svg")); err != nil {
			return err
		}
	}
	return nil
}

func throughputChart(p *part[throughputRun]) (chart, error) {
	workloads := measuredWorkloads(p.Runs)
	systems := measuredSystems(p.Runs)
	barWidth := min(48, chartWidth*2/3/vg.Length(len(workloads)*len(systems)))
	c := chart{title: fmt.Sprintf("YCSB with %s records: three nodes and the client on %d cores (higher is better)", formatCount(float64(p.Setting.Records)), p.Setting.Cores)}
	bars := newPlot("", "Operations per second")

	for i, system := range systems {
		offset := barWidth * vg.Length(2*i-len(systems)+1) / 2
		heights := make(plotter.Values, len(workloads))
		var values plotter.XYLabels
		for x, w := range workloads {
			label := "n/a"
			runs := throughputRuns(p.Runs, system, w)
			if len(runs) > 0 {
				heights[x] = medianThroughput(runs)
				label = fmt.Sprintf("%.1fk", heights[x]/1000)
			}
			values.XYs = append(values.XYs, plotter.XY{X: float64(x), Y: heights[x]})
			values.Labels = append(values.Labels, label)
		}

		series, err := plotter.NewBarChart(heights, barWidth-1)
		if err != nil {
			return c, err
		}
		series.Color = seriesStyles[system].color
		series.LineStyle.Width = 0
		series.Offset = offset
		labels, err := plotter.NewLabels(values)
		if err != nil {
			return c, err
		}
		labels.Offset = vg.Point{X: offset, Y: 3}
		for j := range labels.TextStyle {
			labels.TextStyle[j] = textStyle(min(11, barWidth*0.35))
			labels.TextStyle[j].XAlign = text.XCenter
		}
		bars.Add(series, labels)
		title := systemTitles[system]
		if (system == systemRondo || system == systemEtcd) && slices.Contains(systems, systemHTTP) {
			title += ", Go client"
		}
		c.legend = append(c.legend, legendEntry{title, []plot.Thumbnailer{series}})
	}

	var names []string
	for _, w := range workloads {
		names = append(names, w.title+"\n"+w.mix)
	}
	bars.NominalX(names...)
	bars.X.Tick.Label.Font.Size = 9
	bars.X.Min = -0.5
	bars.X.Max = float64(len(workloads)) - 0.5
	scaleFromZero(&bars.Y)
	c.plots = []*plot.Plot{bars}
	return c, nil
}

// latencyChart leaves out the rates at which a system is overloaded.
func latencyChart(runs []latencyRun) (chart, error) {
	const xLabel = "Offered rate (operations per second)"
	c := chart{title: "Latency of workload A at fixed rates (lower is better; overloaded rates are left out)"}
	p50 := newPlot(xLabel, "p50 latency (ms, logarithmic)")
	p99 := newPlot(xLabel, "p99 latency (ms, logarithmic)")
	c.plots = []*plot.Plot{p50, p99}
	rates := measuredRates(runs)

	for _, system := range measuredSystems(runs) {
		points := map[*plot.Plot]plotter.XYs{}
		for _, rate := range rates {
			summary := summarizeLatency(runs, system, rate)
			if summary.overloaded() {
				continue
			}
			points[p50] = append(points[p50], plotter.XY{X: float64(rate), Y: summary.P50Millis})
			points[p99] = append(points[p99], plotter.XY{X: float64(rate), Y: summary.P99Millis})
		}
		entry := legendEntry{label: systemTitles[system]}
		for p, xys := range points {
			line, markers, err := plotter.NewLinePoints(xys)
			if err != nil {
				return c, err
			}
			style := seriesStyles[system]
			line.LineStyle = style.line()
			markers.GlyphStyle = draw.GlyphStyle{Color: style.color, Radius: 3.5, Shape: style.marker}
			p.Add(line, markers)
			entry.thumbnails = []plot.Thumbnailer{line, markers}
		}
		c.legend = append(c.legend, entry)
	}

	var ticks plot.ConstantTicks
	for _, rate := range rates {
		ticks = append(ticks, plot.Tick{Value: float64(rate), Label: formatCount(float64(rate))})
	}
	for _, p := range c.plots {
		p.X.Tick.Marker = ticks
		p.X.Min = 0
		p.X.Max = float64(rates[len(rates)-1]) * 1.05
		scaleLogarithmically(&p.Y)
	}
	return c, nil
}

// killChart shows one real round of each system, the one with the median disruption. A median of each
// interval would show a recovery that never happened.
func killChart(runs []killRun) (chart, error) {
	c := chart{title: "Throughput of workload A while one of three nodes is killed"}
	p := newPlot("Time since SIGKILL (s)", "Operations per second")
	c.plots = []*plot.Plot{p}

	for _, system := range measuredSystems(runs) {
		rounds := killRuns(runs, system)
		slices.SortStableFunc(rounds, func(a, b killRun) int {
			return cmp.Compare(a.secondsBelowHalf(), b.secondsBelowHalf())
		})
		var points plotter.XYs
		for i, rate := range rounds[len(rounds)/2].OpsPerSecond {
			middle := (float64(i-killIndex) + 0.5) * killInterval.Seconds()
			points = append(points, plotter.XY{X: middle, Y: rate})
		}
		line, err := plotter.NewLine(points)
		if err != nil {
			return c, err
		}
		line.LineStyle = seriesStyles[system].line()
		p.Add(line)
		label := fmt.Sprintf("%s (%s killed)", systemTitles[system], killedNodes[system])
		c.legend = append(c.legend, legendEntry{label, []plot.Thumbnailer{line}})
	}

	scaleFromZero(&p.Y)
	kill, err := plotter.NewLine(plotter.XYs{{X: 0, Y: 0}, {X: 0, Y: p.Y.Max}})
	if err != nil {
		return c, err
	}
	kill.Color = inkColor
	p.Add(kill)
	p.X.Min = -beforeKill.Seconds()
	p.X.Max = afterKill.Seconds()
	var ticks plot.ConstantTicks
	for second := p.X.Min; second <= p.X.Max; second++ {
		ticks = append(ticks, plot.Tick{Value: second, Label: fmt.Sprintf("%g", second)})
	}
	p.X.Tick.Marker = ticks
	return c, nil
}

func (s seriesStyle) line() draw.LineStyle {
	return draw.LineStyle{Color: s.color, Width: 2, Dashes: s.dashes}
}

func textStyle(size vg.Length) text.Style {
	return text.Style{
		Color:   inkColor,
		Font:    font.Font{Typeface: "Liberation", Variant: "Sans", Size: size},
		Handler: plot.DefaultTextHandler,
	}
}

func newPlot(xLabel, yLabel string) *plot.Plot {
	p := plot.New()
	p.X.Label.Text = xLabel
	p.Y.Label.Text = yLabel
	for _, axis := range []*plot.Axis{&p.X, &p.Y} {
		axis.Label.TextStyle.Font = textStyle(11).Font
		axis.Label.TextStyle.Color = inkColor
		axis.Label.Padding = 6
		axis.Tick.Label.Font = textStyle(10).Font
		axis.Tick.Label.Color = inkColor
		axis.Tick.Length = 4
		axis.Padding = 0
	}
	grid := plotter.NewGrid()
	grid.Horizontal.Color = gridColor
	grid.Vertical.Color = nil
	p.Add(grid)
	return p
}

// roundNumbers returns 1, 2, 5, 10, 20, 50 and so on, from 0.01 to 5,000,000.
func roundNumbers() []float64 {
	var numbers []float64
	for exponent := -2; exponent <= 6; exponent++ {
		power := math.Pow10(exponent)
		numbers = append(numbers, power, 2*power, 5*power)
	}
	return numbers
}

// scaleFromZero gives an axis round ticks from zero to a little above its data.
func scaleFromZero(axis *plot.Axis) {
	const maxSteps = 7
	top := max(axis.Max*1.05, maxSteps)
	numbers := roundNumbers()
	step := numbers[slices.IndexFunc(numbers, func(n float64) bool { return n*maxSteps >= top })]
	axis.Min = 0
	axis.Max = math.Ceil(top/step) * step
	var ticks plot.ConstantTicks
	for value := 0.0; value <= axis.Max; value += step {
		ticks = append(ticks, plot.Tick{Value: value, Label: formatCount(value)})
	}
	axis.Tick.Marker = ticks
}

// scaleLogarithmically extends an axis to the round numbers around its data.
func scaleLogarithmically(axis *plot.Axis) {
	if axis.Min > axis.Max { // it has no data
		axis.Min = 1
		axis.Max = 1
	}
	numbers := roundNumbers()
	first := max(0, slices.IndexFunc(numbers, func(n float64) bool { return n >= axis.Min })-1)
	last := slices.IndexFunc(numbers, func(n float64) bool { return n > axis.Max })
	var ticks plot.ConstantTicks
	for _, value := range numbers[first : last+1] {
		ticks = append(ticks, plot.Tick{Value: value, Label: fmt.Sprintf("%g", value)})
	}
	axis.Min = numbers[first]
	axis.Max = numbers[last]
	axis.Scale = plot.LogScale{}
	axis.Tick.Marker = ticks
}

// write draws the chart on a white background of its own, which keeps it readable on a dark page.
func (c chart) write(path string) error {
	svg := vgsvg.New(chartWidth, chartHeight)
	canvas := draw.New(svg)
	canvas.SetColor(color.White)
	canvas.Fill(canvas.Rectangle.Path())
	canvas = draw.Crop(canvas, chartMargin, -chartMargin, chartMargin, -chartMargin)

	canvas.FillText(textStyle(13), vg.Point{X: canvas.Min.X, Y: canvas.Max.Y - 12}, c.title)
	c.drawLegend(canvas, canvas.Max.Y-32)
	area := draw.Crop(canvas, 0, 0, 0, -legendHeight)
	tiles := draw.Tiles{Rows: 1, Cols: len(c.plots), PadX: 2 * chartMargin}
	canvases := plot.Align([][]*plot.Plot{c.plots}, tiles, area)[0]
	for i, p := range c.plots {
		p.Draw(canvases[i])
	}

	var content bytes.Buffer
	if _, err := svg.WriteTo(&content); err != nil {
		return err
	}
	// Name fonts of the same metrics for readers who do not have Liberation Sans.
	portable := bytes.ReplaceAll(content.Bytes(), []byte("font-family:Liberation Sans"), []byte("font-family:Liberation Sans,Arial,Helvetica,sans-serif"))
	return os.WriteFile(path, portable, 0o644)
}

// drawLegend draws the entries in one row, where they cannot cover any data.
func (c chart) drawLegend(canvas draw.Canvas, y vg.Length) {
	const (
		thumbnailWidth  = 22
		thumbnailHeight = 9
		// A browser may draw the labels in a font that is wider than the one measured here.
		widestFallbackFont = 1.2
	)
	style := textStyle(10)
	if len(c.legend) > 4 {
		style = textStyle(8.5) // or the row would be wider than the chart
	}
	x := canvas.Min.X
	for _, entry := range c.legend {
		box := draw.Canvas{
			Canvas:    canvas.Canvas,
			Rectangle: vg.Rectangle{Min: vg.Point{X: x, Y: y}, Max: vg.Point{X: x + thumbnailWidth, Y: y + thumbnailHeight}},
		}
		for _, thumbnail := range entry.thumbnails {
			thumbnail.Thumbnail(&box)
		}
		x += thumbnailWidth + 5
		canvas.FillText(style, vg.Point{X: x, Y: y}, entry.label)
		x += style.Width(entry.label)*widestFallbackFont + 10
	}
}
