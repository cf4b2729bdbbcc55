package metrics

import (
	"reflect"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// SampleFunc receives the current value of one metric during a scrape. name must have a Definition.
// value is a number, a bool, a time.Duration or, for a histogram, DurationHistogram. labels
// alternates between label names and values.
type SampleFunc = func(name string, value any, labels ...string)

// ServerStats is the state of the HTTP server at the time of a scrape.
type ServerStats struct {
	Version        string // of the build
	InFlight       int    // client requests
	Connections    int
	PipelinedCalls uint64
	BodyBytes      int64 // held in the stage for clients
	AuditDropped   uint64
	Watchers       int
	WatchedBuckets int
	WatchResets    uint64
}

var serverMetrics = Table[ServerStats]{
	Series(Build.Gauge("rondo_build_info", "Always 1. The version label has the version of the build."),
		func(s ServerStats, emit Emit) {
			emit(1, "version", s.Version)
		}),
	Value(Requests.Gauge("rondo_http_in_flight", "Client requests in flight."),
		func(s ServerStats) any { return s.InFlight }),
	Value(Requests.Gauge("rondo_http_connections", "Open client connections."),
		func(s ServerStats) any { return s.Connections }),
	Value(Requests.Counter("rondo_http_pipelined_requests_total", "Requests that arrived on a pipeline. They are also counted in the other request metrics."),
		func(s ServerStats) any { return s.PipelinedCalls }),
	Value(Requests.Gauge("rondo_http_body_bytes", "Memory in use for large request and response bodies."),
		func(s ServerStats) any { return s.BodyBytes }),
	Value(Requests.Counter("rondo_audit_dropped_total", "Audit records dropped because the log was too slow, or because a client exceeded its rate limit for audit records."),
		func(s ServerStats) any { return s.AuditDropped }),
	Value(Requests.Gauge("rondo_watchers", "Open watch streams and long polls."),
		func(s ServerStats) any { return s.Watchers }),
	Value(Requests.Gauge("rondo_watched_buckets", "Buckets whose changes this node is subscribed to."),
		func(s ServerStats) any { return s.WatchedBuckets }),
	Value(Requests.Counter("rondo_watch_resets_total", "Times that the watchers of a bucket had to read all keys again, because changes may have been missed."),
		func(s ServerStats) any { return s.WatchResets }),
}

// SetScrapeSources sets the sources that are sampled at each scrape. sendNodeMetrics sends the
// metrics that were defined in New. A second call returns an error.
func (m *Metrics) SetScrapeSources(serverStats func() ServerStats, sendNodeMetrics func(SampleFunc)) error {
	return m.registry.Register(&scrapeCollector{
		definitions:     m.definitions,
		serverStats:     serverStats,
		sendNodeMetrics: sendNodeMetrics,
	})
}

// scrapeCollector is the prometheus.Collector for the sampled metrics.
type scrapeCollector struct {
	definitions     map[string]Definition
	serverStats     func() ServerStats
	sendNodeMetrics func(SampleFunc)
}

// Describe sends just one descriptor. That is enough for the registry to reject a second collector.
func (*scrapeCollector) Describe(descriptors chan<- *prometheus.Desc) {
	descriptors <- prometheus.NewDesc("rondo_build_info", "", nil, nil)
}

// Collect samples all metrics.
func (c *scrapeCollector) Collect(samples chan<- prometheus.Metric) {
	send := func(name string, value any, labels ...string) {
		samples <- c.newSample(name, value, labels)
	}
	serverMetrics.Send(send, c.serverStats())
	c.sendNodeMetrics(send)
}

// newSample converts the arguments of a SampleFunc to a metric.
func (c *scrapeCollector) newSample(name string, value any, labels []string) prometheus.Metric {
	var labelNames, labelValues []string
	for i := 0; i+1 < len(labels); i += 2 {
		labelNames = append(labelNames, labels[i])
		labelValues = append(labelValues, labels[i+1])
	}
	definition := c.definitions[name]
	desc := prometheus.NewDesc(name, definition.Help, labelNames, nil)

	if histogram, ok := value.(DurationHistogram); ok {
		return prometheus.MustNewConstHistogram(desc, histogram.Count, histogram.Sum.Seconds(), histogram.cumulative(), labelValues...)
	}
	valueType := prometheus.GaugeValue
	if definition.Kind == KindCounter {
		valueType = prometheus.CounterValue
	}
	return prometheus.MustNewConstMetric(desc, valueType, toFloat(value), labelValues...)
}

// toFloat converts a number, a bool (to 0 or 1) or a duration (to seconds).
func toFloat(value any) float64 {
	switch value := value.(type) {
	case time.Duration:
		return value.Round(time.Microsecond).Seconds()
	case bool:
		if value {
			return 1
		}
		return 0
	}
	return reflect.ValueOf(value).Convert(reflect.TypeFor[float64]()).Float()
}
