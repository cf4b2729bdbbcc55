package pacing

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
)

// The rate limit is enforced, and a new limit also applies to bytes that are still waiting.
func TestLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l RateLimiter
		waits := func() time.Duration {
			began := time.Now()
			for l.PauseNeeded() > 0 {
				time.Sleep(l.PauseNeeded())
			}
			return time.Since(began).Round(time.Millisecond)
		}
		l.RecordTransfer(1 << 30)
		assert.Zero(t, waits(), "without a limit")
		l.SetRate(1000)
		l.RecordTransfer(5000)
		assert.Equal(t, 5*time.Second, waits())
		l.RecordTransfer(5000)
		time.Sleep(time.Second)
		l.SetRate(4000)
		assert.Equal(t, time.Second, waits(), "with a new limit")
	})
}
