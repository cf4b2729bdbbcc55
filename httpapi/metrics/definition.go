package metrics

// Kind is the Prometheus type of a metric.
type Kind string

// The kinds of metrics.
const (
	KindCounter   Kind = "counter"
	KindGauge     Kind = "gauge"
	KindHistogram Kind = "histogram"
	KindSummary   Kind = "summary"
)

// Section is the heading in docs/metrics.md under which a metric is listed.
type Section string

// The sections of docs/metrics.md.
const (
	Requests    Section = "HTTP requests"
	Quorums     Section = "Quorums, conflicts and read repair"
	Consistency Section = "Staleness and replication lag"
	AntiEntropy Section = "Anti-entropy and scrubbing"
	Hints       Section = "Hinted handoff and sloppy quorums"
	Tombstones  Section = "Tombstones"
	Peers       Section = "Peer connections"
	Membership  Section = "Membership and cluster state"
	Regions     Section = "Regions"
	RingChanges Section = "Ring changes"
	Storage     Section = "Storage"
	Disk        Section = "Disk space"
	LevelDB     Section = "goleveldb"
	Build       Section = "Build"
)

// Definition describes one metric, both in the output of /metrics and in docs/metrics.md.
type Definition struct {
	Section Section
	Name    string
	Kind    Kind
	Help    string
}

// Counter defines a counter in this section. Its name must end in _total.
func (s Section) Counter(name, help string) Definition {
	return Definition{Section: s, Name: name, Kind: KindCounter, Help: help}
}

// Gauge defines a gauge in this section.
func (s Section) Gauge(name, help string) Definition {
	return Definition{Section: s, Name: name, Kind: KindGauge, Help: help}
}

// Histogram defines a histogram in this section.
func (s Section) Histogram(name, help string) Definition {
	return Definition{Section: s, Name: name, Kind: KindHistogram, Help: help}
}

// Summary defines a summary in this section. It has only a sum and a count.
func (s Section) Summary(name, help string) Definition {
	return Definition{Section: s, Name: name, Kind: KindSummary, Help: help}
}
