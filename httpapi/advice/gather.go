package advice

import (
	"context"
	"fmt"
	"time"

	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/quorum/staleness"
	"github.com/rondodb/rondo/ring"
)

// queryTimeout limits the wait for the samples of another node.
const queryTimeout = time.Second

// The calls for samples. Asking for the activity first, and then for the samples of the busiest buckets,
// keeps the responses small, however many buckets there are.
var (
	activityMethod = rpc.Method[struct{}, nodeResponse]{ID: rpc.AdviceActivity, Timeout: queryTimeout}
	samplesMethod  = rpc.Method[samplesRequest, nodeResponse]{ID: rpc.AdviceSamples, Timeout: queryTimeout}
)

// samplesRequest asks a node for the samples of some buckets.
type samplesRequest struct {
	Buckets []string // IDs
}

// nodeResponse is what a node has recorded. Its maps are keyed by bucket ID.
type nodeResponse struct {
	Activity map[string]uint64           // only from activityMethod
	Stats    map[string]*staleness.Stats // only from samplesMethod
	Full     bool                        // see staleness.Recorder.Activity
}

// ServeSamples makes the samples of this node available to the Service of every node.
func ServeSamples(mux *rpc.Mux, samples *staleness.Recorder) {
	activityMethod.Handle(mux, func(context.Context, ring.NodeID, struct{}) (nodeResponse, error) {
		activity, full := samples.Activity(time.Now())
		return nodeResponse{Activity: activity, Full: full}, nil
	})
	samplesMethod.Handle(mux, func(_ context.Context, _ ring.NodeID, request samplesRequest) (nodeResponse, error) {
		return recentSamples(samples, request.Buckets)
	})
}

// recentSamples returns the samples of those of the buckets that have had requests.
func recentSamples(samples *staleness.Recorder, bucketIDs []string) (nodeResponse, error) {
	if len(bucketIDs) > maxBuckets {
		return nodeResponse{}, fmt.Errorf("query for the samples of %d buckets: at most %d are allowed", len(bucketIDs), maxBuckets)
	}

	now := time.Now()
	activity, full := samples.Activity(now)
	response := nodeResponse{Stats: map[string]*staleness.Stats{}, Full: full}
	for _, id := range bucketIDs {
		if activity[id] > 0 {
			response.Stats[id] = samples.Recent(now, id)
		}
	}
	return response, nil
}

// gatherer collects the samples for one request, and remembers what is missing from them.
type gatherer struct {
	mux         *rpc.Mux
	nodes       []rpc.Node
	unreachable map[string]string // by node name, why it did not respond
	full        bool              // some node has reached staleness.MaxBuckets
}

// collect returns the successful responses, and records what is missing.
func (g *gatherer) collect(results []rpc.Result[nodeResponse]) (responses []nodeResponse) {
	for _, result := range results {
		if result.Err != nil {
			g.unreachable[result.Node.Name] = result.Err.Error()
			continue
		}
		g.full = g.full || result.Response.Full
		responses = append(responses, result.Response)
	}
	return responses
}

// activity returns the recent requests of the whole cluster, by bucket ID.
func (g *gatherer) activity(ctx context.Context) map[string]uint64 {
	sum := map[string]uint64{}
	results := activityMethod.Survey(ctx, g.mux, g.nodes, struct{}{})
	for _, response := range g.collect(results) {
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
	results := samplesMethod.Survey(ctx, g.mux, g.nodes, samplesRequest{Buckets: ids})
	for _, response := range g.collect(results) {
		for i, id := range ids {
			if stats := response.Stats[id]; stats != nil {
				sums[i].Add(stats)
			}
		}
	}
	return sums
}
