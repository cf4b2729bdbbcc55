package health

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestReadsJoinBurst(t *testing.T) {
	var n Node
	now := time.Now()
	costAt := func(at time.Time, class string) float64 {
		return n.Cost(at, class)
	}
	begin := func(requests int) {
		for range requests {
			require.NoError(t, n.BeginRequest(now))
		}
	}
	idle := costAt(now, classRead)

	begin(maxBurst - 1)
	if got := costAt(now, classRead); got != idle {
		t.Errorf("a read in the burst costs %v, want %v", got, idle)
	}
	assert.Greater(t, costAt(now, classWrite), idle, "cost of a write")
	assert.Greater(t, costAt(now.Add(burstDuration), classRead), idle, "cost of a read after the burst")
	begin(1)
	assert.Greater(t, costAt(now, classRead), idle, "cost of a read beyond a full burst")
}
