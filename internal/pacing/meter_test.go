package pacing

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

func TestMeter(t *testing.T) {
	var m Meter
	now := time.Unix(1000, 300e6)
	run := func(duration time.Duration, perSecond int) {
		for range duration / (100 * time.Millisecond) {
			m.Add(now, perSecond/10)
			now = now.Add(100 * time.Millisecond)
		}
	}
	assert.Zero(t, m.Rate(now), "before any event")

	run(2*time.Second, 100)
	assert.InDelta(t, 100, m.Rate(now), 1, "soon after the start")

	run(time.Minute, 100)
	now = now.Add(3 * time.Second)
	assert.InDelta(t, 90, m.Rate(now), 2, "during a short stall")

	run(meterSeconds*time.Second, 1000)
	assert.InDelta(t, 1000, m.Rate(now), 10, "one window after a change")

	now = now.Add(meterIdle)
	assert.Zero(t, m.Rate(now), "after the last event")

	run(2*time.Second, 50)
	assert.InDelta(t, 50, m.Rate(now), 1, "after a new start")
}
