package advice

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"time"

	"github.com/rondodb/rondo/quorum/staleness"
)

// nodeQuery asks a node for the samples of some buckets or, if it names none, for its activity. Asking
// for the activity first keeps the responses small, however many buckets there are.
type nodeQuery struct {
	Buckets []string // IDs
}

// nodeResponse is the response to a nodeQuery. Its maps are keyed by bucket ID.
type nodeResponse struct {
	Activity map[string]uint64
	Stats    map[string]*staleness.Stats
	Full     bool // see staleness.Recorder.Activity
}

// HandleQuery answers a query of Service.AskNodes from the samples of this node.
func HandleQuery(samples *staleness.Recorder, encoded []byte) ([]byte, error) {
	var query nodeQuery
	if err := json.Unmarshal(encoded, &query); err != nil {
		return nil, fmt.Errorf("decode query for samples: %w", err)
	}
	if len(query.Buckets) > maxBuckets {
		return nil, fmt.Errorf("query for the samples of %d buckets: at most %d are allowed", len(query.Buckets), maxBuckets)
	}

	now := time.Now()
	activity, full := samples.Activity(now)
	response := nodeResponse{Stats: map[string]*staleness.Stats{}, Full: full}
	if len(query.Buckets) == 0 {
		response.Activity = activity
	}
	for _, id := range query.Buckets {
		if activity[id] > 0 {
			response.Stats[id] = samples.Recent(now, id)
		}
	}
	return json.Marshal(response)
}

// gatherer collects the samples for one request, and remembers what is missing from them.
type gatherer struct {
	askNodes func(ctx context.Context, query []byte) (map[string][]byte, map[string]string)
	silent   map[string]string // by node name, why it did not respond
	full     bool              // some node has reached staleness.MaxBuckets
}

// ask sends a query to all nodes, and returns the valid responses.
func (g *gatherer) ask(ctx context.Context, query nodeQuery) (responses []nodeResponse) {
	encodedQuery, _ := json.Marshal(query) // strings can always be encoded
	encoded, silent := g.askNodes(ctx, encodedQuery)
	maps.Copy(g.silent, silent)
	for node, body := range encoded {
		var response nodeResponse
		if err := json.Unmarshal(body, &response); err != nil {
			g.silent[node] = "malformed response: " + err.Error()
			continue
		}
		g.full = g.full || response.Full
		responses = append(responses, response)
	}
	return responses
}

// activity returns the recent requests of the whole cluster, by bucket ID.
func (g *gatherer) activity(ctx context.Context) map[string]uint64 {
	sum := map[string]uint64{}
	for _, response := range g.ask(ctx, nodeQuery{}) {
		for id, requests := range response.Activity {
			sum[id] += requests
		}
	}
	return sum
}

// stats returns the samples of the whole cluster for each bucket ID.
func (g *gatherer) stats(ctx context.Context, ids []string) []staleness.Stats {
	if len(ids) == 0 {
		return nil
	}
	sums := make([]staleness.Stats, len(ids))
	for _, response := range g.ask(ctx, nodeQuery{Buckets: ids}) {
		for i, id := range ids {
			if stats := response.Stats[id]; stats != nil {
				sums[i].Add(stats)
			}
		}
	}
	return sums
}
