package history

import (
	"testing"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/golden"
)

// Other releases read and write these encodings; see package golden.
func TestGoldenSamples(t *testing.T) {
	// Each metric has its own value, so that a change of their order is detected.
	sampled := point{at: 100}
	for i, metric := range []int{
		Reads, Writes, Failed, Conflicts, ReadRepairs, Hedges, HintsStored, Exchanged, Received, Sent, Syncs, CPU,
		StalenessSamples, SampledReads, StaleReads, InFlight, Clients, Keys, DiskBytes, HintsPending, Recovering, Memory,
		DiskUsed, FullDisks, Lag, ReadTimes, WriteTimes, SyncTimes, sampledSeconds, liveNodeSeconds,
	} {
		sampled.Reading[metric] = uint64(i + 1)
	}
	golden.Check(t,
		golden.Constant("bounds of histograms", histogramBounds),
		golden.JSON("metrics request", metricsRequest{StepS: 1, Count: 2}),
		golden.Wire("metrics response", metricsResponse{now: 1, points: []point{sampled}, catchingUp: true, peerLags: []peerLag{{id: "n", micros: 2}}}),
		golden.JSON("events request", eventsRequest{SpanS: 1, Count: 2}),
		golden.JSON("events response", eventsResponse{Now: 1, Events: []api.Event{{Kind: "kind"}}}),
		golden.JSON("stored event", numberedEvent{Number: 1, Event: api.Event{
			At: time.Unix(1000, 0).UTC(), Kind: "kind", Node: "n", Text: "text", Severity: "info", SeenBy: []string{"m"},
			DurationS: 2, Count: 3, Ring: 4, User: "user", Action: "action", Detail: "detail", MoreTargets: []string{"also"},
			NodeID: "id", Removed: []string{"gone"},
		}}),
	)
}
