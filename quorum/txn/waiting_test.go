package txn

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestCommitLatencyFollowsCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var latency commitLatency
		for _, took := range []time.Duration{time.Second, 10 * time.Millisecond} {
			for range 20 {
				start := time.Now()
				time.Sleep(took)
				latency.observeSince(t.Context(), start)
			}
			assert.InEpsilon(t, 2*took, latency.reserve(), 0.01)
		}
	})
}

func TestCommitLatencyRecoversFromAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var latency commitLatency
		start := time.Now()
		time.Sleep(5 * time.Second)
		for range 64 {
			latency.observeSince(t.Context(), start)
		}
		assert.Equal(t, 2*maxLatencyStep, latency.reserve(), "one stall must count once")
		time.Sleep(latencyRetention)
		assert.Zero(t, latency.reserve())
		latency.observeSince(t.Context(), time.Now())
		assert.Zero(t, latency.reserve(), "an expired estimate must not return")
	})
}
