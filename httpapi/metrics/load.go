package metrics

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/rondodb/rondo/quorum"
)

// RequestTotals summarizes the client requests that a node has served since it was opened.
type RequestTotals struct {
	Reads      uint64            // gets and listings
	Writes     uint64            // puts, patches, deletes, batches and transactions
	Failed     uint64            // reads and writes with a 5xx status
	ReadTimes  DurationHistogram // latency of reads
	WriteTimes DurationHistogram // latency of writes

	// Events has the count of each coordinator event; see Metrics.Event.
	Events map[quorum.Event]uint64

	// InFlight and Connections are current values, which the server fills in.
	InFlight    int64
	Connections int64
}

// RequestTotals sums up the request counters. It is cheap enough to be called every second.
func (m *Metrics) RequestTotals() RequestTotals {
	load := RequestTotals{Events: map[quorum.Event]uint64{}}
	hasLatency := map[string]bool{} // by operation, whose status codes all share one histogram

	for labels, s := range *m.httpRequests.cache.Load() {
		op := labels[0]
		status := labels[1]
		count := counterValue(s.count)

		var latency *DurationHistogram
		switch op {
		case "get", "list":
			load.Reads += count
			latency = &load.ReadTimes
		case "put", "patch", "delete", "batch", "txn":
			load.Writes += count
			latency = &load.WriteTimes
		default:
			continue
		}
		if strings.HasPrefix(status, "5") {
			load.Failed += count
		}
		if !hasLatency[op] {
			hasLatency[op] = true
			latency.add(snapshot(s.latency.(prometheus.Metric)).GetHistogram())
		}
	}

	for event, counter := range m.events {
		load.Events[event] = counterValue(counter)
	}
	return load
}

func counterValue(counter prometheus.Counter) uint64 {
	return uint64(snapshot(counter).GetCounter().GetValue())
}

// snapshot returns the current state of a metric.
func snapshot(metric prometheus.Metric) *dto.Metric {
	var state dto.Metric
	if err := metric.Write(&state); err != nil {
		return &dto.Metric{} // cannot happen for counters and histograms
	}
	return &state
}
