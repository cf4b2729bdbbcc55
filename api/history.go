package api

import "time"

// History is the response to GET /v1/history: recent metrics, by second or by minute. It is a preview.
type History struct {
	ResponseMeta
	StepS int `json:"step_s"` // seconds per point: 1 or 60
	// Points combines all responding nodes, or has only the requested one, oldest first. Intervals
	// without any data are omitted.
	Points []HistoryPoint `json:"points"`
	Nodes  []NodeHistory  `json:"nodes"` // by name
}

// NodeHistory holds the latest metrics of one node.
type NodeHistory struct {
	Node  string `json:"node"` // its name
	ID    string `json:"id"`
	Error string `json:"error,omitempty"` // why the node did not respond; Points then excludes it
	// CatchingUp is true while the node syncs with other owners after a restart or loss of contact.
	CatchingUp bool `json:"catching_up,omitempty"`
	// LagMS is the longest that the node has lagged behind the writes of the responding nodes in the
	// last ten seconds. It is 0 if they sent it none, and if only this node was requested.
	LagMS float64 `json:"lag_ms,omitempty"`
	// Now aggregates the last ten seconds, or is the last point of a minute. It is nil if the node
	// has no data for that time.
	Now *HistoryPoint `json:"now"`
}

// HistoryPoint holds the metrics of one second or minute. Fields that are 0 are omitted. Values are
// sums over all nodes unless noted otherwise. Latencies are in milliseconds, and sizes in bytes.
type HistoryPoint struct {
	At    time.Time `json:"at"`    // end of the interval
	Nodes int       `json:"nodes"` // nodes that have data for it
	// Incomplete means that the sums are too low: they lack the share of a node that was running then,
	// but has since restarted, left or become unreachable.
	Incomplete bool `json:"incomplete,omitempty"`

	// Client requests per second. A batch counts as one write.
	Reads  float64 `json:"reads,omitempty"`
	Writes float64 `json:"writes,omitempty"`
	Failed float64 `json:"failed,omitempty"` // with a status of 500 or above
	// Median and 99th percentile latency; 0 if there were no requests.
	ReadMS     float64 `json:"read_ms,omitempty"`
	ReadP99MS  float64 `json:"read_p99_ms,omitempty"`
	WriteMS    float64 `json:"write_ms,omitempty"`
	WriteP99MS float64 `json:"write_p99_ms,omitempty"`
	InFlight   int     `json:"in_flight,omitempty"` // requests being served
	Clients    int     `json:"clients,omitempty"`   // open connections

	// Rates per second, except for SyncMS.
	Conflicts   float64 `json:"conflicts,omitempty"`    // reads that returned siblings
	ReadRepairs float64 `json:"read_repairs,omitempty"` // replicas updated by read repair
	Hedges      float64 `json:"hedges,omitempty"`       // hedged reads
	HintsStored float64 `json:"hints_stored,omitempty"` // hints stored for unreachable nodes
	Exchanged   float64 `json:"exchanged,omitempty"`    // objects transferred by anti-entropy
	Received    float64 `json:"received_bytes,omitempty"`
	Sent        float64 `json:"sent_bytes,omitempty"` // to other nodes
	Syncs       float64 `json:"syncs,omitempty"`      // fsync calls
	SyncMS      float64 `json:"sync_ms,omitempty"`    // 99th percentile of their latency

	// StaleShare is the share of reads that were stale at r=one, or would have been, from 0 to 1. It is
	// estimated from Samples reads, and unknown if there are none.
	StaleShare float64 `json:"stale_share,omitempty"`
	Samples    int64   `json:"samples,omitempty"`
	// LagMS is the longest replication lag of any live node behind the writes that these nodes
	// coordinated.
	LagMS float64 `json:"lag_ms,omitempty"`

	Keys         int64   `json:"keys,omitempty"` // counting every replica
	DiskBytes    int64   `json:"disk_bytes,omitempty"`
	DiskUsed     float64 `json:"disk_used,omitempty"`     // share of the fullest volume, 0 to 1
	FullDisks    int     `json:"full_disks,omitempty"`    // nodes that reject new values
	HintsPending int     `json:"hints_pending,omitempty"` // hints not delivered yet
	Recovering   int     `json:"recovering,omitempty"`    // partitions excluded from read quorums
	MemoryBytes  int64   `json:"memory_bytes,omitempty"`
	CPU          float64 `json:"cpu,omitempty"` // cores that the nodes use
}

// Events is the response to GET /v1/events: the event log, newest first.
type Events struct {
	ResponseMeta
	Events []Event `json:"events"`
	// Incidents lists the problems that began with one of Events, newest first.
	Incidents []Incident `json:"incidents"`
	// Unreachable maps the nodes that did not respond to the reason. Their events are missing.
	Unreachable map[string]string `json:"unreachable,omitempty"`
}

// Incident is a period in which one node was out of service or impaired.
type Incident struct {
	// Kind is node_down, node_stopped, disk_full, data_lost or node_crashed. The last is a crash that no
	// other node has seen. Its time is unknown, so Start and End are both that of the restart.
	Kind  string    `json:"kind"`
	Node  string    `json:"node"`
	Start time.Time `json:"start"`
	End   time.Time `json:"end,omitzero"` // zero while it lasts
}

// Event is an entry in the cluster's event log.
type Event struct {
	At   time.Time `json:"at"`
	Kind string    `json:"kind"`           // such as node_down; docs/operations/monitoring.md lists them
	Node string    `json:"node,omitempty"` // the affected node; "" for the whole cluster
	Text string    `json:"text"`           // a human-readable description
	// NodeID tells Node from a replacement with its name. Only starts, stops and outages have it.
	NodeID string `json:"node_id,omitempty"`
	// Severity is warning, resolved or info.
	Severity string `json:"severity"`
	// SeenBy lists the nodes that reported the event.
	SeenBy []string `json:"seen_by"`

	DurationS float64 `json:"duration_s,omitempty"` // of the condition that the event ends
	Count     int64   `json:"count,omitempty"`      // affected requests, writes or objects
	Ring      uint64  `json:"ring,omitempty"`       // the ring version that took effect
	User      string  `json:"user,omitempty"`       // the user who performed Action
	Action    string  `json:"action,omitempty"`     // an administrative action
	Detail    string  `json:"detail,omitempty"`     // the reason, or the target of Action
	// Removed lists the members that a ring change has removed or replaced.
	Removed []string `json:"removed,omitempty"`
	// MoreTargets lists the next few targets if the user repeated the action.
	MoreTargets []string `json:"more_targets,omitempty"`
}
