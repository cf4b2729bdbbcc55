package history

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/wire"
)

const (
	queryTimeout = time.Second // for the responses of other nodes
	// settleSeconds is the delay after which all nodes have sampled a given second.
	settleSeconds = 2
	// latestSeconds is the interval that api.NodeHistory.Now covers.
	latestSeconds = 10
)

// query is a request for another node's metrics or events.
type query struct {
	events bool   // return events instead of points
	step   uint64 // resolution of the points, in seconds
	count  uint64 // maximum number of points or events
	span   uint64 // maximum age of the events, in seconds

	samples []byte // if not empty, pass this to Config.Samples instead
}

func (q *query) Wire(c *wire.Codec) {
	version := uint64(2)
	c.Uvarint(&version)
	c.Check(version == 2, "unsupported version of a history query")
	c.Bools(&q.events)
	c.Uvarint(&q.step)
	c.Uvarint(&q.count)
	c.Uvarint(&q.span)
	c.Bytes(&q.samples)
}

// response is a node's answer to a query.
type response struct {
	now    uint64 // the node's clock, in Unix milliseconds
	points []point
	events []byte // a JSON array of api.Event

	catchingUp bool      // see Config.CatchingUp; only with points
	peerLags   []peerLag // see Config.PeerLags; only with points
	samples    []byte    // from Config.Samples
}

// peerLag is how far a node lags behind the responding one.
type peerLag struct {
	id     string
	micros uint64
}

func (a *response) Wire(c *wire.Codec) {
	c.Uvarint(&a.now)
	wire.List(c, &a.points, 1+numMetrics, func(p *point) {
		c.Uvarint(&p.at)
		for i := range p.Reading {
			c.Uvarint(&p.Reading[i])
		}
	})
	c.Bytes(&a.events)
	c.Bools(&a.catchingUp)
	wire.List(c, &a.peerLags, 2, func(lag *peerLag) {
		wire.Text(c, &lag.id)
		c.Uvarint(&lag.micros)
	})
	c.Bytes(&a.samples)
}

var errMessage = errors.New("malformed history message")

// HandleQuery answers an encoded query from another node.
func (r *Recorder) HandleQuery(body []byte) ([]byte, error) {
	var q query
	if err := wire.Unmarshal(wire.NewReader(body, errMessage), &q); err != nil {
		return nil, err
	}
	a, err := r.queryLocal(&q)
	if err != nil {
		return nil, err
	}
	return wire.Marshal(nil, a), nil
}

// queryLocal answers a query from this node's own history.
func (r *Recorder) queryLocal(q *query) (*response, error) {
	now := time.Now()
	a := &response{now: uint64(now.UnixMilli())}
	if len(q.samples) > 0 {
		if r.Samples == nil {
			return nil, errors.New("this node keeps no samples")
		}
		var err error
		a.samples, err = r.Samples(q.samples)
		return a, err
	}
	if q.events {
		from := now.Add(-time.Duration(min(q.span, 1e9)) * time.Second)
		var err error
		a.events, err = json.Marshal(r.events.since(from, int(min(q.count, maxEvents))))
		return a, err
	}
	a.catchingUp = r.CatchingUp != nil && r.CatchingUp()
	if r.PeerLags != nil {
		for id, lag := range r.PeerLags() {
			a.peerLags = append(a.peerLags, peerLag{id: id, micros: uint64(lag.Microseconds())})
		}
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	s := &r.seconds
	if q.step != s.step {
		s = &r.minutes
	}
	a.points = s.last(uint64(now.Unix()), int(min(q.count, keptMinutes)))
	return a, nil
}

// nodeResponse is the response of one node, or the reason why there is none.
type nodeResponse struct {
	id, name string
	*response
	err error
}

// queryNodes sends a query to all nodes including this one, or only to the one with the given name
// or ID. It returns the responses sorted by name, and does not wait for nodes known to be down.
func (r *Recorder) queryNodes(ctx context.Context, only string, q *query) []nodeResponse {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	isSelected := func(name, id string) bool {
		return only == "" || only == name || only == id
	}

	nodes := slices.DeleteFunc(r.Nodes(), func(node Node) bool { return !isSelected(node.Name, node.ID) })
	responses := make([]nodeResponse, len(nodes))
	body := wire.Marshal(nil, q)
	var calls sync.WaitGroup
	for i, node := range nodes {
		responses[i] = nodeResponse{id: node.ID, name: node.Name}
		calls.Go(func() {
			responses[i].response, responses[i].err = r.queryPeer(ctx, node, body)
		})
	}
	calls.Wait()

	if name := r.Name(); isSelected(name, r.ID()) {
		local, err := r.queryLocal(q)
		responses = append(responses, nodeResponse{id: r.ID(), name: name, response: local, err: err})
	}
	slices.SortFunc(responses, func(a, b nodeResponse) int { return strings.Compare(a.name, b.name) })
	return responses
}

// queryPeer sends an encoded query to another node.
func (r *Recorder) queryPeer(ctx context.Context, node Node, body []byte) (*response, error) {
	if !node.Alive {
		return nil, errors.New("it is down")
	}
	encoded, err := r.Call(ctx, node.ID, body)
	if err != nil {
		return nil, err
	}
	decoded := new(response)
	if err := wire.Unmarshal(wire.NewReader(encoded, errMessage), decoded); err != nil {
		return nil, err
	}
	return decoded, nil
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
	nodes := map[uint64]int{}
	q := &query{step: step, count: max(count, latestSeconds) + settleSeconds}
	responses := r.queryNodes(ctx, node, q)
	lags := longestLags(responses)
	for _, a := range responses {
		n := api.NodeHistory{Node: a.name, ID: a.id, LagMS: float64(lags[a.id]) / 1000}
		if a.err != nil {
			n.Error = a.err.Error()
			out.Nodes = append(out.Nodes, n)
			continue
		}
		n.CatchingUp = a.catchingUp
		var own []point
		ahead := a.clockSkew(now)
		for _, p := range a.points {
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
			}
			sums[p.at].addOtherNode(&p.Reading)
			nodes[p.at]++
		}
		n.Now = aggregateRecentPoints(own, step, until)
		out.Nodes = append(out.Nodes, n)
	}
	for _, at := range slices.Sorted(maps.Keys(sums)) {
		out.Points = append(out.Points, sums[at].toHistoryPoint(time.Unix(int64(at), 0).UTC(), nodes[at], float64(step)))
	}
	return out
}

// longestLags returns the longest lag that any response reports for each node, in microseconds by ID.
func longestLags(responses []nodeResponse) map[string]uint64 {
	lags := map[string]uint64{}
	for _, a := range responses {
		if a.err != nil {
			continue
		}
		for _, lag := range a.peerLags {
			lags[lag.id] = max(lags[lag.id], lag.micros)
		}
	}
	return lags
}

// AskForSamples passes a query, which must not be empty, to Config.Samples on all nodes. It returns the
// responses, and for each node that gave none the reason, both by node name.
func (r *Recorder) AskForSamples(ctx context.Context, encoded []byte) (responses map[string][]byte, silent map[string]string) {
	responses = map[string][]byte{}
	silent = map[string]string{}
	for _, a := range r.queryNodes(ctx, "", &query{samples: encoded}) {
		if a.err != nil {
			silent[a.name] = a.err.Error()
			continue
		}
		responses[a.name] = a.samples
	}
	return responses, silent
}

// clockSkew returns by how many seconds the responding node's clock is ahead of the local clock.
func (a *response) clockSkew(now time.Time) int64 {
	return (int64(a.now) - now.UnixMilli()) / 1000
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
	q := &query{events: true, count: uint64(limit), span: uint64(span / time.Second)}
	if span == 0 {
		q.span = 1e9
	}
	out := api.Events{Events: []api.Event{}}
	now := time.Now()
	for _, a := range r.queryNodes(ctx, "", q) {
		var events []api.Event
		err := a.err
		if err == nil {
			err = json.Unmarshal(a.events, &events)
		}
		if err != nil {
			if out.Unreachable == nil {
				out.Unreachable = map[string]string{}
			}
			out.Unreachable[a.name] = err.Error()
			continue
		}
		for _, e := range events {
			e.At = e.At.Add(-time.Duration(a.clockSkew(now)) * time.Second).UTC()
			e.SeenBy = []string{a.name}
			out.Events = append(out.Events, e)
		}
	}
	out.Events = mergeEvents(out.Events)
	out.Events = out.Events[:min(limit, len(out.Events))]
	for i := range out.Events {
		setSeverityAndText(&out.Events[i])
	}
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
		sameSubject := event.Kind == report.Kind && event.Node == report.Node && event.Ring == report.Ring
		sameAction := event.User == report.User && event.Action == report.Action
		if sameSubject && sameAction && !slices.Contains(event.SeenBy, report.SeenBy[0]) {
			return event
		}
	}
	return nil
}
