package history

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/wire"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

const (
	queryTimeout = time.Second // for the responses of other nodes
	// settleSeconds is the delay after which all nodes have sampled a given second.
	settleSeconds = 2
	// latestSeconds is the interval that api.NodeHistory.Now covers.
	latestSeconds = 10
)

// The calls between recorders.
var (
	metricsMethod = rpc.Method[metricsRequest, metricsResponse]{ID: rpc.HistoryMetrics, Timeout: queryTimeout}
	eventsMethod  = rpc.Method[eventsRequest, eventsResponse]{ID: rpc.HistoryEvents, Timeout: queryTimeout}
)

// metricsRequest asks for a node's most recent points.
type metricsRequest struct {
	StepS uint64 `json:"step_s"` // resolution of the points
	Count uint64 `json:"count"`  // maximum number of points
}

// metricsResponse is the response to a metricsRequest.
type metricsResponse struct {
	now        uint64 // the node's clock, in Unix milliseconds
	points     []point
	catchingUp bool      // see Config.CatchingUp
	peerLags   []peerLag // see Config.PeerLags
}

// peerLag is how far a node lags behind the responding one.
type peerLag struct {
	id     string
	micros uint64
}

func (a *metricsResponse) Wire(c *wire.Codec) {
	c.Uvarint(&a.now)
	wire.List(c, &a.points, 1+numMetrics, func(p *point) {
		c.Uvarint(&p.at)
		for i := range p.Reading {
			c.Uvarint(&p.Reading[i])
		}
	})
	c.Bools(&a.catchingUp)
	wire.List(c, &a.peerLags, 2, func(lag *peerLag) {
		wire.Text(c, &lag.id)
		c.Uvarint(&lag.micros)
	})
}

// eventsRequest asks for a node's most recent events.
type eventsRequest struct {
	SpanS uint64 `json:"span_s"` // maximum age of the events
	Count uint64 `json:"count"`  // maximum number of events
}

// eventsResponse is the response to an eventsRequest.
type eventsResponse struct {
	Now    uint64      `json:"now"` // the node's clock, in Unix milliseconds
	Events []api.Event `json:"events"`
}

// attachment holds the arguments of Attach.
type attachment struct {
	mux   *rpc.Mux
	nodes func() []rpc.Node
}

// Attach makes the Recorder serve and send its queries through mux. nodes returns a new list of the nodes
// to query, including this one. Call Attach before History or Events, and again whenever the node reopens
// its store, which replaces the Mux.
func (r *Recorder) Attach(mux *rpc.Mux, nodes func() []rpc.Node) {
	metricsMethod.Handle(mux, r.handleMetrics)
	eventsMethod.Handle(mux, r.handleEvents)
	r.attached.Store(&attachment{mux: mux, nodes: nodes})
}

func (r *Recorder) handleEvents(_ context.Context, _ ring.NodeID, q eventsRequest) (eventsResponse, error) {
	now := time.Now()
	from := now.Add(-time.Duration(min(q.SpanS, 1e9)) * time.Second)
	events := r.events.since(from, int(min(q.Count, maxEvents)))
	for i := range events {
		// A local caller gets these without encoding, and mergeEvents appends to their targets.
		events[i].MoreTargets = slices.Clone(events[i].MoreTargets)
	}
	return eventsResponse{Now: uint64(now.UnixMilli()), Events: events}, nil
}

func (r *Recorder) handleMetrics(_ context.Context, _ ring.NodeID, q metricsRequest) (metricsResponse, error) {
	now := time.Now()
	a := metricsResponse{now: uint64(now.UnixMilli())}
	a.catchingUp = r.CatchingUp != nil && r.CatchingUp()
	if r.PeerLags != nil {
		for id, lag := range r.PeerLags() {
			a.peerLags = append(a.peerLags, peerLag{id: id, micros: uint64(lag.Microseconds())})
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	s := &r.seconds
	if q.StepS != s.step {
		s = &r.minutes
	}
	a.points = s.last(uint64(now.Unix()), int(min(q.Count, keptMinutes)))
	return a, nil
}

// selectNodes returns the node with the given name or ID, or all nodes if only is empty.
func (a *attachment) selectNodes(only string) []rpc.Node {
	return slices.DeleteFunc(a.nodes(), func(node rpc.Node) bool {
		return only != "" && only != node.Name && only != string(node.ID)
	})
}

// History returns the combined metrics of all nodes, or of the one with the given name or ID. The
// result has one point per second or minute of span. A span of 0 means all that is retained.
func (r *Recorder) History(ctx context.Context, node string, minutes bool, span time.Duration) api.History {
	step := uint64(1)
	kept := uint64(keptSeconds)
	if minutes {
		step = 60
		kept = keptMinutes
	}
	count := kept
	if span > 0 {
		count = min(kept, uint64(span/time.Second)/step+1)
	}
	out := api.History{StepS: int(step), Points: []api.HistoryPoint{}, Nodes: []api.NodeHistory{}}
	now := time.Now()
	until := (uint64(now.Unix()) - settleSeconds) / step * step
	sums := map[uint64]*Reading{}
	coverages := map[uint64]*coverage{}
	q := metricsRequest{StepS: step, Count: max(count, latestSeconds) + settleSeconds}
	attached := r.attached.Load()
	responses := metricsMethod.Survey(ctx, attached.mux, attached.selectNodes(node), q)
	lags := longestLags(responses)
	for _, a := range responses {
		id := string(a.Node.ID)
		n := api.NodeHistory{Node: a.Node.Name, ID: id, LagMS: float64(lags[id]) / 1000}
		if a.Err != nil {
			n.Error = a.Err.Error()
			out.Nodes = append(out.Nodes, n)
			continue
		}
		n.CatchingUp = a.Response.catchingUp
		var own []point
		ahead := clockSkew(a.Response.now, now)
		for _, p := range a.Response.points {
			// Convert to the local clock.
			p.at = uint64(int64(p.at)-ahead+int64(step/2)) / step * step
			if p.at > until {
				continue
			}
			own = append(own, p)
			if p.at+count*step <= until {
				continue
			}
			if sums[p.at] == nil {
				sums[p.at] = new(Reading)
				coverages[p.at] = new(coverage)
			}
			sums[p.at].addOtherNode(&p.Reading)
			coverages[p.at].add(&p.Reading)
		}
		n.Now = aggregateRecentPoints(own, step, until)
		out.Nodes = append(out.Nodes, n)
	}
	for _, at := range slices.Sorted(maps.Keys(sums)) {
		covered := coverages[at]
		sum := sums[at].toHistoryPoint(time.Unix(int64(at), 0).UTC(), covered.nodes, float64(step))
		sum.Incomplete = covered.lacksTime(step) || node == "" && covered.lacksNodes()
		out.Points = append(out.Points, sum)
	}
	return out
}

// longestLags returns the longest lag that any response reports for each node, in microseconds by ID.
func longestLags(responses []rpc.Result[metricsResponse]) map[string]uint64 {
	lags := map[string]uint64{}
	for _, a := range responses {
		if a.Err != nil {
			continue
		}
		for _, lag := range a.Response.peerLags {
			lags[lag.id] = max(lags[lag.id], lag.micros)
		}
	}
	return lags
}

// clockSkew returns by how many seconds another node's clock, in Unix milliseconds, is ahead of now.
func clockSkew(remoteMillis uint64, now time.Time) int64 {
	return (int64(remoteMillis) - now.UnixMilli()) / 1000
}

// aggregateRecentPoints aggregates the most recent points of a node. It returns nil if there are none.
func aggregateRecentPoints(points []point, step, until uint64) *api.HistoryPoint {
	var sum Reading
	count := 0
	for _, p := range points {
		if p.at+max(latestSeconds, step) > until {
			sum.addNextInterval(&p.Reading)
			count++
		}
	}
	if count == 0 {
		return nil
	}
	m := sum.toHistoryPoint(time.Unix(int64(until), 0).UTC(), 1, float64(count)*float64(step))
	return &m
}

// Events returns up to limit events from all nodes, newest first. A span of 0 means any age.
func (r *Recorder) Events(ctx context.Context, span time.Duration, limit int) api.Events {
	q := eventsRequest{Count: uint64(limit), SpanS: uint64(span / time.Second)}
	if span == 0 {
		q.SpanS = 1e9
	}
	out := api.Events{Events: []api.Event{}}
	now := time.Now()
	attached := r.attached.Load()
	nodes := attached.nodes()
	for _, a := range eventsMethod.Survey(ctx, attached.mux, nodes, q) {
		if a.Err != nil {
			if out.Unreachable == nil {
				out.Unreachable = map[string]string{}
			}
			out.Unreachable[a.Node.Name] = a.Err.Error()
			continue
		}
		for _, e := range a.Response.Events {
			e.At = e.At.Add(-time.Duration(clockSkew(a.Response.Now, now)) * time.Second).UTC()
			e.SeenBy = []string{a.Node.Name}
			if e.Kind == nodeStarted {
				e.NodeID = string(a.Node.ID)
			}
			out.Events = append(out.Events, e)
		}
	}
	out.Events = mergeEvents(out.Events)
	out.Events = out.Events[:min(limit, len(out.Events))]
	for i := range out.Events {
		setSeverityAndText(&out.Events[i])
		notePartialCount(&out.Events[i], out.Unreachable)
	}
	out.Incidents = findIncidents(out.Events, nodes)
	return out
}

// mergeWindow is the longest time between two nodes' reports of the same event.
const mergeWindow = 20 * time.Second

// mergeEvents combines the reports of one event by several nodes, and sorts the result newest
// first. Two reports by the same node are two events.
func mergeEvents(events []api.Event) []api.Event {
	slices.SortStableFunc(events, func(a, b api.Event) int {
		return cmp.Or(a.At.Compare(b.At), strings.Compare(a.SeenBy[0], b.SeenBy[0]))
	})
	merged := events[:0]
	for _, report := range events {
		same := findSameEvent(merged, report)
		if same == nil {
			merged = append(merged, report)
			continue
		}
		same.SeenBy = append(same.SeenBy, report.SeenBy[0])
		same.Count += report.Count
		same.DurationS = max(same.DurationS, report.DurationS)
		same.Detail = cmp.Or(same.Detail, report.Detail)
		if len(same.Removed) == 0 {
			same.Removed = report.Removed
		}
		if report.Kind == operatorAction {
			// Each node reports only the actions that it has served.
			addTargets(same, report.Detail)
			addTargets(same, report.MoreTargets...)
		}
	}
	for _, event := range merged {
		slices.Sort(event.SeenBy)
	}
	slices.SortStableFunc(merged, newestFirst)
	return merged
}

// findSameEvent returns the latest event in merged that report describes too, or nil. merged is
// sorted oldest first.
func findSameEvent(merged []api.Event, report api.Event) *api.Event {
	for i := len(merged) - 1; i >= 0 && report.At.Sub(merged[i].At) <= mergeWindow; i-- {
		event := &merged[i]
		if mustPrecede(event, &report) {
			return nil
		}
		sameNode := event.Node == report.Node && event.NodeID == report.NodeID
		sameSubject := event.Kind == report.Kind && sameNode && event.Ring == report.Ring
		sameAction := event.User == report.User && event.Action == report.Action
		if sameSubject && sameAction && !slices.Contains(event.SeenBy, report.SeenBy[0]) {
			return event
		}
	}
	return nil
}
