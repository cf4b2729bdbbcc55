package pacing

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func throttleAt(pressure float64) Throttle {
	return Throttle{Pressure: func() float64 { return pressure }}
}

func TestPause(t *testing.T) {
	const work = 100 * time.Millisecond
	for _, test := range []struct {
		name     string
		pressure float64
		priority Priority
		worked   time.Duration
		want     time.Duration
	}{
		{"no requests", 0, Maintenance, work, 0},
		{"usual latency", 1, Maintenance, work, 0},
		{"twice the latency", 2, Maintenance, work, 3 * work},
		{"share of maintenance", maxPressure, Maintenance, work, 9 * work},
		{"share of rebalancing", maxPressure, Rebalancing, work, work},
		{"share of repair", maxPressure, Repair, work, work / 2},
		{"after waiting for long", maxPressure, Maintenance, time.Minute, maxPause},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				require.NoError(t, throttleAt(test.pressure).Pause(t.Context(), test.priority, test.worked))
				assert.Equal(t, test.want, time.Since(began))
			})
		})
	}
}

// Steps that are much shorter than a time slice add up.
func TestTaskKeepsItsShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		task := throttleAt(maxPressure).Begin(Rebalancing)
		for range 1000 {
			time.Sleep(100 * time.Microsecond)
			require.NoError(t, task.Yield(t.Context()))
		}
		assert.Equal(t, 200*time.Millisecond, time.Since(began))
	})
}

func TestTaskEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	assert.ErrorIs(t, throttleAt(1).Begin(Repair).Yield(ctx), context.Canceled)
}
