// Package metrics holds the Prometheus metrics of one node, and serves them at /metrics.
//
// There are two kinds. HTTP requests, quorum operations and peer calls are counted as they happen
// (metrics.go, requests.go). Everything else is sampled from the server and the node at each scrape
// (scrape.go, table.go). Each metric has a Definition with its help text, from which a test of
// package node generates the tables of docs/metrics.md. load.go summarizes the counters for the
// node's history.
package metrics

import (
	"cmp"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/dynamodb"
	"github.com/rondodb/rondo/peer/nodename"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/ring"
)

const (
	// maxPeers limits how many nodes get a label value of their own. Further nodes share "other".
	maxPeers = 1000

	// maxConcurrentScrapes limits concurrent requests for /metrics.
	maxConcurrentScrapes = 8
)

// Upper bounds of histogram buckets.
var (
	peerLatencyBuckets = []float64{.0001, .00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10}
	httpLatencyBuckets = append(slices.Clone(peerLatencyBuckets), 60)
	siblingBuckets     = []float64{2, 3, 5, 10, 25, 50, 100}
)

// The metrics that are counted as they happen.
var (
	httpRequests = Requests.Counter("rondo_http_requests_total", "HTTP requests served, by operation and status code.")
	httpLatency  = Requests.Histogram("rondo_http_request_seconds", "Latency of HTTP requests, from the start of the request to the end of the response, by operation.")
	httpErrors   = Requests.Counter("rondo_http_errors_total", "HTTP requests that failed, by operation and error code, such as overloaded or key_not_found. Single operations of a batch are not counted.")
	httpPanics   = Requests.Counter("rondo_http_panics_total", "Requests whose handler panicked. Any value above 0 indicates a bug.")

	quorumOperations = Quorums.Counter("rondo_quorum_operations_total", "Reads, writes, listings and batches coordinated by this node, by outcome: met, or the error code.")
	conflictSiblings = Quorums.Histogram("rondo_conflict_siblings", "Number of siblings in reads that returned more than one.")

	peerCalls          = Peers.Counter("rondo_peer_calls_total", "Calls of the coordinator to other nodes, by class (read, write, coordinate, forwarded_batch, list, fallback, write_batch, read_batch, prepare, lock, finish_txn, lease) and outcome.")
	peerLatency        = Peers.Histogram("rondo_peer_call_seconds", "Latency of the coordinator's calls to other nodes, by class.")
	peerFailures       = Peers.Counter("rondo_peer_failed_calls_total", "Calls of the coordinator to a peer with an outcome other than ok.")
	peerReplicaLatency = Peers.Summary("rondo_peer_replica_seconds", "Sum and count of the latency of replica reads and writes on a peer.")
	rpcCalls           = Peers.Counter("rondo_peer_rpc_calls_total", "Calls to other nodes for anti-entropy, membership, ring changes, monitoring and watchers, by method.")
)

// eventCounters are the counters for the events of the coordinator.
var eventCounters = map[quorum.Event]Definition{
	quorum.EventReadRepair:      Quorums.Counter("rondo_read_repairs_total", "Stale replicas updated by read repair."),
	quorum.EventLeaderRead:      Quorums.Counter("rondo_leader_reads_total", "Linearizable reads that had to go through the leader, because the value had expired, the key was locked, or read repair was preempted."),
	quorum.EventLockWait:        Quorums.Counter("rondo_txn_lock_waits_total", "Requests and transactions that had to wait on this node for a locked key."),
	quorum.EventHedge:           Quorums.Counter("rondo_hedged_reads_total", "Reads that queried an additional replica because another one was slow."),
	quorum.EventConflict:        Quorums.Counter("rondo_conflicts_total", "Reads that found more than one sibling."),
	quorum.EventSiblingsWarning: Quorums.Counter("rondo_siblings_warnings_total", "Writes that left a key with 25 or more siblings."),
	quorum.EventDigestMismatch:  Quorums.Counter("rondo_digest_mismatches_total", "Reads whose replicas returned different data."),
	quorum.EventStaleLayout:     Quorums.Counter("rondo_stale_ring_retries_total", "Operations retried because the nodes involved had different ring versions."),
	quorum.EventBreakerOpen:     Quorums.Counter("rondo_breaker_opens_total", "Times that the circuit breaker suspended calls to a peer after repeated failures."),
	quorum.EventRegionResend:    Quorums.Counter("rondo_region_resends_total", "Writes sent again to a replica in another region, because the replica that distributes them there had not delivered them in time."),
	quorum.EventHint:            Hints.Counter("rondo_hints_stored_total", "Hints stored for unavailable replicas by writes that this node coordinated."),
	quorum.EventHintFailed:      Hints.Counter("rondo_hints_failed_total", "Hints that could not be stored. Anti-entropy repairs the affected keys."),
	quorum.EventFallbackWrite:   Hints.Counter("rondo_fallback_writes_total", "Sloppy writes acknowledged by a fallback replica in place of an owner."),
	quorum.EventOwnerlessWrite:  Hints.Counter("rondo_ownerless_writes_total", "Sloppy writes that this node coordinated as a fallback replica, because no owner could."),
	quorum.EventFallbackRead:    Hints.Counter("rondo_fallback_reads_total", "Responses to sloppy reads from a fallback replica in place of an owner."),

	// The events of DynamoDB's API.
	dynamodb.EventConflict:    Requests.Counter("rondo_dynamodb_conflicts_total", "Times that writes to a DynamoDB item were evaluated again, because another write had changed it."),
	dynamodb.EventExpired:     Requests.Counter("rondo_dynamodb_expired_items_total", "DynamoDB items that this node deleted because their TTL attribute was in the past."),
	dynamodb.EventInvalidItem: Requests.Counter("rondo_dynamodb_invalid_items_total", "Reads of a value in a DynamoDB table that is not a valid item. Query and Scan skip such values."),
}

// Metrics is the metric registry of one node. It implements the coordinator's observer. It is safe for
// concurrent use, and recording never blocks.
type Metrics struct {
	registry    *prometheus.Registry
	exporter    http.Handler
	names       *nodename.Directory
	definitions map[string]Definition // by name; read-only after New

	httpRequests *requestMetrics
	httpErrors   *requestMetrics
	httpPanics   prometheus.Counter

	quorumOperations *requestMetrics
	events           map[quorum.Event]prometheus.Counter // read-only after New
	conflictSiblings prometheus.Observer

	peerCalls          *requestMetrics
	peerFailures       *prometheus.CounterVec
	peerReplicaLatency *prometheus.SummaryVec
	rpcCalls           *prometheus.CounterVec
	peers              sync.Map     // the *peerSeries of each node name that has its own label value
	peerCount          atomic.Int64 // attempts to add to peers
}

// peerSeries holds the series of one peer. Every node exports them for every other node, so their
// total grows with the square of the cluster size: they must have no buckets and no further labels.
type peerSeries struct {
	label          string // the value of the label "peer"
	failures       prometheus.Counter
	replicaLatency prometheus.Observer
}

var _ quorum.Observer = (*Metrics)(nil)

// New returns a registry that includes the metrics of the Go runtime and of the process. nodeMetrics
// defines what the node sends at each scrape; see SetScrapeSources. names may be nil.
func New(names *nodename.Directory, nodeMetrics ...Definition) *Metrics {
	// The default metrics of the heap include its garbage, which can hide a slow growth.
	liveHeap := collectors.GoRuntimeMetricsRule{Matcher: regexp.MustCompile(`^/gc/heap/live:bytes$`)}
	m := &Metrics{
		names:       names,
		registry:    prometheus.NewRegistry(),
		definitions: map[string]Definition{},
		events:      map[quorum.Event]prometheus.Counter{},
	}
	m.registry.MustRegister(collectors.NewGoCollector(collectors.WithGoCollectorRuntimeMetrics(liveHeap)))
	m.registry.MustRegister(collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	m.exporter = promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{
		MaxRequestsInFlight: maxConcurrentScrapes,
		ErrorHandling:       promhttp.HTTPErrorOnError,
	})

	m.httpRequests = newRequestMetrics(
		m.newCounter(httpRequests, "op", "code"),
		m.newHistogram(httpLatency, httpLatencyBuckets, "op"),
	)
	m.httpErrors = newRequestMetrics(m.newCounter(httpErrors, "op", "error"), nil)
	m.httpPanics = m.newCounter(httpPanics).WithLabelValues()

	m.quorumOperations = newRequestMetrics(m.newCounter(quorumOperations, "op", "outcome"), nil)
	m.conflictSiblings = m.newHistogram(conflictSiblings, siblingBuckets).WithLabelValues()
	for event, definition := range eventCounters {
		m.events[event] = m.newCounter(definition).WithLabelValues()
	}

	m.peerCalls = newRequestMetrics(
		m.newCounter(peerCalls, "class", "outcome"),
		m.newHistogram(peerLatency, peerLatencyBuckets, "class"),
	)
	m.peerFailures = m.newCounter(peerFailures, "peer")
	m.peerReplicaLatency = m.newSummary(peerReplicaLatency, "peer")
	m.rpcCalls = m.newCounter(rpcCalls, "method")

	for _, definition := range slices.Concat(serverMetrics.Definitions(), nodeMetrics) {
		m.definitions[definition.Name] = definition
	}
	return m
}

func (m *Metrics) newCounter(d Definition, labels ...string) *prometheus.CounterVec {
	vec := prometheus.NewCounterVec(prometheus.CounterOpts{Name: d.Name, Help: d.Help}, labels)
	m.registerCollector(d, vec)
	return vec
}

func (m *Metrics) newHistogram(d Definition, buckets []float64, labels ...string) *prometheus.HistogramVec {
	vec := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: d.Name, Help: d.Help, Buckets: buckets}, labels)
	m.registerCollector(d, vec)
	return vec
}

func (m *Metrics) newSummary(d Definition, labels ...string) *prometheus.SummaryVec {
	vec := prometheus.NewSummaryVec(prometheus.SummaryOpts{Name: d.Name, Help: d.Help}, labels)
	m.registerCollector(d, vec)
	return vec
}

func (m *Metrics) registerCollector(d Definition, collector prometheus.Collector) {
	m.definitions[d.Name] = d
	m.registry.MustRegister(collector)
}

// Definitions returns the definitions of all of Rondo's own metrics, sorted by name.
func (m *Metrics) Definitions() []Definition {
	return slices.SortedFunc(maps.Values(m.definitions), func(a, b Definition) int {
		return cmp.Compare(a.Name, b.Name)
	})
}

// ServeHTTP serves all metrics in the Prometheus exposition format.
func (m *Metrics) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	m.exporter.ServeHTTP(w, r)
}

// InitHTTPOperation exports the latency histogram of an operation before its first request.
func (m *Metrics) InitHTTPOperation(op string) {
	m.httpRequests.latency.WithLabelValues(op)
}

// RecordHTTPRequest records a finished HTTP request.
func (m *Metrics) RecordHTTPRequest(op string, status int, latency time.Duration) {
	m.httpRequests.observe(labelValues{op, strconv.Itoa(status)}, latency)
}

// RecordHTTPError records why an HTTP request has failed. Its status does not tell: several errors
// share 503, and DynamoDB's API reports overload with 400.
func (m *Metrics) RecordHTTPError(op string, code api.Code) {
	m.httpErrors.observe(labelValues{op, string(code)}, 0)
}

// RecordHTTPPanic records a panic in an HTTP handler.
func (m *Metrics) RecordHTTPPanic() { m.httpPanics.Inc() }

// Quorum records an operation that this node has coordinated. code is "" after a success.
func (m *Metrics) Quorum(op string, code api.Code) {
	m.quorumOperations.observe(labelValues{op, string(cmp.Or(code, "met"))}, 0)
}

// Event records n occurrences of a coordinator event. For the events about siblings, it records one
// occurrence, and n is the number of siblings. Unknown events are ignored.
func (m *Metrics) Event(event quorum.Event, n int) {
	counter, known := m.events[event]
	if !known {
		return
	}
	switch event {
	case quorum.EventConflict:
		counter.Inc()
		m.conflictSiblings.Observe(float64(n))
	case quorum.EventSiblingsWarning:
		counter.Inc()
	default:
		counter.Add(float64(max(n, 0)))
	}
}

// PeerCall records a call to another node.
func (m *Metrics) PeerCall(peer ring.NodeID, class, outcome string, latency time.Duration) {
	m.peerCalls.observe(labelValues{class, outcome}, latency)
	series := m.seriesOf(peer)
	if outcome != "ok" {
		series.failures.Inc()
	}
	// The latency of the other classes depends on the request or on third nodes more than on the peer.
	if class == "read" || class == "write" {
		series.replicaLatency.Observe(latency.Seconds())
	}
}

// RPCCall counts a call to another node that was not made by the coordinator. It is separate from PeerCall,
// whose latencies and failures describe the path of client requests. There are many methods, so a further
// label would add too many series.
func (m *Metrics) RPCCall(method string) {
	m.rpcCalls.WithLabelValues(method).Inc()
}

// seriesOf returns the series of a node, and creates them on first use. A replacement continues the
// series of the node whose name it has.
func (m *Metrics) seriesOf(id ring.NodeID) *peerSeries {
	name := m.names.Name(id)
	if series, known := m.peers.Load(name); known {
		return series.(*peerSeries)
	}
	count := m.peerCount.Add(1)
	if count > maxPeers {
		return m.lookUpSeries("other")
	}
	series := m.lookUpSeries(name)
	m.peers.Store(name, series)
	return series
}

func (m *Metrics) lookUpSeries(label string) *peerSeries {
	return &peerSeries{
		label:          label,
		failures:       m.peerFailures.WithLabelValues(label),
		replicaLatency: m.peerReplicaLatency.WithLabelValues(label),
	}
}
