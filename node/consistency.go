package node

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/rondodb/rondo/antientropy/lag"
	"github.com/rondodb/rondo/cluster/history"
	"github.com/rondodb/rondo/httpapi/metrics"
	"github.com/rondodb/rondo/peer/nodename"
	"github.com/rondodb/rondo/quorum/staleness"
	"github.com/rondodb/rondo/ring"
)

// This file passes the measured staleness and replication lag to the metrics and to the history.

// Only the worst peers that lag noticeably get a series of their own. One for every peer would make
// the number of series grow with the square of the cluster size.
const (
	maxLaggingPeers = 3
	noticeableLag   = time.Second
)

var stalenessMetrics = metrics.Table[staleness.Counts]{
	metrics.Value(metrics.Consistency.Counter("rondo_staleness_samples_total", "Reads that were compared with other replicas, by level (one, local) and kind: served if the client read at that level, or predicted from a stronger read."),
		func(counts staleness.Counts) any { return counts.Samples }),
	metrics.Value(metrics.Consistency.Counter("rondo_staleness_reads_total", "Reads that the samples stand for, by level and kind. Only some of the served reads are sampled."),
		func(counts staleness.Counts) any { return counts.Reads }),
	metrics.Value(metrics.Consistency.Counter("rondo_staleness_stale_reads_total", "Of rondo_staleness_reads_total, the estimated number that missed an acknowledged write, or would have."),
		func(counts staleness.Counts) any { return counts.Stale }),
}

// lagState is the replication lag of each live peer, with the ring that has their regions.
type lagState struct {
	lags   map[ring.NodeID]time.Duration
	layout *ring.Layout
	names  *nodename.Directory
}

var lagMetrics = metrics.Table[lagState]{
	metrics.Value(metrics.Consistency.Gauge("rondo_replication_lag_seconds", "How far the slowest live peer has lagged behind the writes of this node in the last 10 seconds."),
		func(s lagState) any { return longestLag(s.lags) }),
	metrics.Series(metrics.Consistency.Gauge("rondo_lagging_peer_seconds", "Replication lag of a live peer behind the writes of this node, by its name and region. Present only for the three slowest peers that lag by at least a second."),
		func(s lagState, emit metrics.Emit) {
			slowestFirst := slices.SortedFunc(maps.Keys(s.lags), func(a, b ring.NodeID) int { return cmp.Compare(s.lags[b], s.lags[a]) })
			for _, id := range slowestFirst[:min(len(slowestFirst), maxLaggingPeers)] {
				if s.lags[id] >= noticeableLag {
					peer := ringMember(s.layout, ring.Member{ID: id})
					emit(s.lags[id], "peer", s.names.UniqueName(id), "region", peer.Region)
				}
			}
		}),
}

func (in *instance) sendConsistencyMetrics(send metrics.SampleFunc) {
	totals := in.samples.Totals()
	for level, name := range map[staleness.ReadLevel]string{staleness.ReadOne: "one", staleness.ReadLocal: "local"} {
		stalenessMetrics.Send(send, totals.Served[level], "level", name, "kind", "served")
		stalenessMetrics.Send(send, totals.Predicted[level], "level", name, "kind", "predicted")
	}
	lagMetrics.Send(send, lagState{lags: in.livePeerLags(lag.MaxWindow), layout: in.Layout(), names: in.names})
}

// sampleConsistency fills in the staleness at r=one and the replication lag of the last second.
func (in *instance) sampleConsistency(r *history.Reading) {
	totals := in.samples.Totals()
	served := totals.Served[staleness.ReadOne]
	predicted := totals.Predicted[staleness.ReadOne]
	r[history.StalenessSamples] = served.Samples + predicted.Samples
	r[history.SampledReads] = served.Reads + predicted.Reads
	r[history.StaleReads] = served.Stale + predicted.Stale
	r[history.Lag] = uint64(longestLag(in.livePeerLags(time.Second)).Microseconds())
}

// livePeerLags returns the lag of the peers that are not dead. A dead node serves no stale reads, and
// is reported in other ways.
func (in *instance) livePeerLags(window time.Duration) map[ring.NodeID]time.Duration {
	lags := in.repairer.LagMonitor().NodeLags(window)
	maps.DeleteFunc(lags, func(id ring.NodeID, _ time.Duration) bool { return !in.members.Alive(id) })
	return lags
}

// peerLagsByID returns the recent lag of all peers, including dead ones.
func (in *instance) peerLagsByID() map[string]time.Duration {
	byID := map[string]time.Duration{}
	for id, behind := range in.repairer.LagMonitor().NodeLags(lag.MaxWindow) {
		byID[string(id)] = behind
	}
	return byID
}

func longestLag(lags map[ring.NodeID]time.Duration) (longest time.Duration) {
	for _, behind := range lags {
		longest = max(longest, behind)
	}
	return longest
}
