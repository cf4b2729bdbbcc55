package main

import (
	"math"
	"slices"
	"time"
)

// The units of a row.
const (
	unitRate    = "requests/s"
	unitLatency = "ms"
)

// metric says how the turns of a comparison become a row.
type metric struct {
	unit  string
	value func(outcome) float64
	// pooled treats all turns of a system as one run. Otherwise, the row has the medians of the
	// rounds, which resist noise, but would hide stalls that come only every few seconds.
	pooled bool
}

var (
	medianRate = metric{unit: unitRate, value: outcome.rate}
	totalRate  = metric{unit: unitRate, value: outcome.rate, pooled: true}

	// A median latency would hide that some nodes must forward a request, and others need not.
	meanLatency = metric{unit: unitLatency, pooled: true, value: func(o outcome) float64 {
		var total time.Duration
		for _, latency := range o.latencies {
			total += latency
		}
		return 1000 * total.Seconds() / float64(len(o.latencies))
	}}
)

// quantileLatency uses the nearest-rank method.
func quantileLatency(perMille int) metric {
	return metric{unit: unitLatency, pooled: true, value: func(o outcome) float64 {
		sorted := slices.Sorted(slices.Values(o.latencies))
		rank := (len(sorted)*perMille + 999) / 1000
		return 1000 * sorted[rank-1].Seconds()
	}}
}

// row needs at least one round, with a successful request in each turn.
func (m metric) row(title string, kind clientKind, measured turns) row {
	r := row{Workload: title, Client: kind, Unit: m.unit, Rondo: m.figure(measured[systemRondo]), Etcd: m.figure(measured[systemEtcd])}
	for i := range measured[systemRondo] {
		r.Ratios = append(r.Ratios, m.advantage(measured[systemRondo][i], measured[systemEtcd][i]))
	}
	r.Ratio = median(r.Ratios)
	if m.pooled {
		r.Ratio = m.advantage(pool(measured[systemRondo]), pool(measured[systemEtcd]))
	}
	return r
}

// advantage returns how many times better Rondo is. It rounds down, which never favors Rondo.
func (m metric) advantage(rondo, etcd outcome) float64 {
	if m.unit == unitLatency {
		return floorRatio(m.value(etcd) / m.value(rondo))
	}
	return floorRatio(m.value(rondo) / m.value(etcd))
}

// floorRatio keeps two decimals.
func floorRatio(ratio float64) float64 {
	const floatingPointError = 1e-9
	return math.Floor(ratio*100+floatingPointError) / 100
}

func (m metric) figure(rounds []outcome) figure {
	all := pool(rounds)
	requests := float64(len(all.latencies))
	f := figure{
		ServerMicros: math.Round(float64(all.cpu.servers.Microseconds()) / requests),
		ClientMicros: math.Round(float64(all.cpu.client.Microseconds()) / requests),
		Failed:       all.failed,
		ResidentMiB:  all.residentMiB,
	}
	for _, o := range rounds {
		f.Rounds = append(f.Rounds, math.Round(m.value(o)*100)/100)
	}
	f.Value = median(f.Rounds)
	if m.pooled {
		f.Value = math.Round(m.value(all)*100) / 100
	}
	return f
}

// pool returns the outcome of several runs as if they had been one.
func pool(runs []outcome) outcome {
	var all outcome
	for _, o := range runs {
		all.latencies = append(all.latencies, o.latencies...)
		all.addFailures(o)
		all.elapsed += o.elapsed
		all.cpu.servers += o.cpu.servers
		all.cpu.client += o.cpu.client
		all.residentMiB = max(all.residentMiB, o.residentMiB)
	}
	return all
}

func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}
