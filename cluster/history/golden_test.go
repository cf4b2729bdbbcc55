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
		DiskUsed, FullDisks, Lag, ReadTimes, WriteTimes, SyncTimes,
	} {
		sampled.Reading[metric] = uint64(i + 1)
	}
	golden.Check(t,
		golden.Constant("bounds of histograms", histogramBounds),
		golden.Wire("query", query{events: true, step: 1, count: 2, span: 3, samples: []byte("samples")}),
		golden.Wire("response", response{
			now: 1, points: []point{sampled}, events: []byte("[]"), catchingUp: true,
			peerLags: []peerLag{{id: "n", micros: 2}}, samples: []byte("samples"),
		}),
		golden.JSON("stored event", numberedEvent{Number: 1, Event: api.Event{
			At: time.Unix(1000, 0).UTC(), Kind: "kind", Node: "n", Text: "text", Severity: "info", SeenBy: []string{"m"},
			DurationS: 2, Count: 3, Ring: 4, User: "user", Action: "action", Detail: "detail", MoreTargets: []string{"also"},
		}}),
	)
}
