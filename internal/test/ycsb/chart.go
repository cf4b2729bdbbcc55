package main

import (
	"bytes"
	"fmt"
	"image/color"
	"math"
	"os"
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
	chartWidth  vg.Length = 640
	chartHeight vg.Length = 380
	chartMargin vg.Length = 12
	barWidth    vg.Length = 12
)

// chartSeries has colors from the palette of Okabe and Ito, which is safe for color-blind readers.
var chartSeries = []struct {
	kind   clientKind
	label  string
	color  color.Color
	offset vg.Length
}{
	{goClient, "Go clients", color.RGBA{R: 0x00, G: 0x72, B: 0xb2, A: 0xff}, barWidth / 2},
	{plainHTTP, "Plain HTTP", color.RGBA{R: 0xe6, G: 0x9f, B: 0x00, A: 0xff}, -barWidth / 2},
}

// writeChart draws the ratios of the headlines, if any was measured.
func writeChart(path string, r results) error {
	headlines := r.headlines()
	if len(headlines) == 0 {
		return nil
	}
	slices.Reverse(headlines) // the axis runs upwards

	p := plot.New()
	p.Title.Text = "Rondo's throughput relative to etcd's (left of the line, etcd is faster)"
	p.Title.TextStyle.Font = sans(13)
	p.Title.Padding = chartMargin
	p.Legend.TextStyle.Font = sans(11)
	p.Legend.Padding = 4
	p.X.Tick.Label.Font = sans(10)
	p.Y.Tick.Label.Font = sans(11)

	top := float64(len(headlines)) - 0.5
	parity, err := plotter.NewLine(plotter.XYs{{X: 1, Y: -0.5}, {X: 1, Y: top}})
	if err != nil {
		return err
	}
	parity.Color = color.Gray{Y: 0x90}
	p.Add(parity)

	for _, series := range chartSeries {
		ratios := make(plotter.Values, len(headlines))
		var values plotter.XYLabels
		for i, h := range headlines {
			if found, ok := r.find(h.part, h.workload, series.kind); ok {
				ratios[i] = found.Ratio
				values.XYs = append(values.XYs, plotter.XY{X: found.Ratio, Y: float64(i)})
				values.Labels = append(values.Labels, fmt.Sprintf("%.2f×", floorRatio(found.Ratio)))
			}
		}
		bars, err := plotter.NewBarChart(ratios, barWidth-1)
		if err != nil {
			return err
		}
		bars.Horizontal = true
		bars.Color = series.color
		bars.LineStyle.Width = 0
		bars.Offset = series.offset
		labels, err := plotter.NewLabels(values)
		if err != nil {
			return err
		}
		labels.Offset = vg.Point{X: 3, Y: series.offset}
		for i := range labels.TextStyle {
			labels.TextStyle[i].Font = sans(10)
			labels.TextStyle[i].YAlign = text.YCenter
		}
		p.Add(bars, labels)
		p.Legend.Add(series.label, bars)
	}

	var titles []string
	for _, h := range headlines {
		titles = append(titles, h.title)
	}
	p.NominalY(titles...)
	p.X.Max = math.Ceil(p.X.Max)
	var ticks plot.ConstantTicks
	for ratio := 0.0; ratio <= p.X.Max; ratio++ {
		ticks = append(ticks, plot.Tick{Value: ratio, Label: formatCount(ratio)})
	}
	p.X.Tick.Marker = ticks
	return writeSVG(path, p)
}

func sans(size vg.Length) font.Font {
	return font.Font{Typeface: "Liberation", Variant: "Sans", Size: size}
}

// writeSVG draws a plot on a white background of its own, which keeps it readable on a dark page.
func writeSVG(path string, p *plot.Plot) error {
	svg := vgsvg.New(chartWidth, chartHeight)
	canvas := draw.New(svg)
	canvas.SetColor(color.White)
	canvas.Fill(canvas.Rectangle.Path())
	p.Draw(draw.Crop(canvas, chartMargin, -chartMargin, chartMargin, -chartMargin))

	var content bytes.Buffer
	if _, err := svg.WriteTo(&content); err != nil {
		return err
	}
	// Name fonts of the same metrics for readers who do not have Liberation Sans.
	portable := bytes.ReplaceAll(content.Bytes(), []byte("font-family:Liberation Sans"), []byte("font-family:Liberation Sans,Arial,Helvetica,sans-serif"))
	return os.WriteFile(path, portable, 0o644)
}
