package quorum

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/ring"
)

// expiryRate returns how many registers per second a node deletes from its queue, on a slow disk.
func expiryRate(t *testing.T, queued int, pressure float64) (rate float64) {
	synctest.Test(t, func(t *testing.T) {
		c, first := newLinear(t, 1)
		defer c.close()
		owner := c.owners(first)[0]
		value := text("token")
		value.TTL = time.Second
		for i := range queued {
			key := ring.NewKey(first.Bucket, fmt.Sprint(i))
			mustWrite(t, owner, key, value, WriteOptions{})
			owner.coordinator.linearizable.Expire(key)
		}
		time.Sleep(2 * value.TTL)
		owner.store.mu.Lock()
		owner.store.syncDelay = 100 * time.Millisecond
		owner.store.mu.Unlock()

		const window = 2 * time.Second
		ctx, cancel := context.WithTimeout(t.Context(), window)
		defer cancel()
		owner.coordinator.linearizable.RunExpiry(ctx, pacing.Throttle{Pressure: func() float64 { return pressure }})
		deleted := queued
		for i := range queued {
			deleted -= owner.store.object(ring.NewKey(first.Bucket, fmt.Sprint(i))).CountValues()
		}
		rate = float64(deleted) / window.Seconds()
	})
	return rate
}

func TestExpiryYieldsToClientsButKeepsUp(t *testing.T) {
	unthrottled := expiryRate(t, 100, 1)
	throttled := expiryRate(t, 100, 100)
	assert.Positive(t, throttled, "while requests are slow")
	assert.Less(t, throttled, unthrottled/3, "while requests are slow")
	assert.Greater(t, expiryRate(t, 28_000, 100), 50*unthrottled, "with a long queue")
}
