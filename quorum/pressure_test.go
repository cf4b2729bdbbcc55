package quorum

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
)

// Operations that hang raise the pressure, although none of them completes.
func TestPressureOfACluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		key := ring.NewKey("b", "k")
		node := c.owners(key)[0]
		slow := time.Millisecond
		c.setFates(func(_, _ ring.NodeID, _ string) fate { return fate{delay: slow} })
		run := func(n int) {
			for range n {
				_, err := node.coordinator.Put(t.Context(), key, text("v"), WriteOptions{})
				require.NoError(t, err)
				time.Sleep(10 * time.Millisecond)
			}
		}
		run(3000)
		assert.LessOrEqual(t, node.coordinator.LatencyPressure(), 1.2, "at the usual latency")
		c.set(func() { slow = 20 * time.Millisecond })
		run(100)
		before := node.coordinator.LatencyPressure()
		assert.GreaterOrEqual(t, before, float64(5), "twenty times slower")
		c.set(func() { slow = 3 * time.Second })
		done := make(chan struct{})
		go func() { run(1); close(done) }()
		time.Sleep(2 * time.Second)
		assert.GreaterOrEqual(t, node.coordinator.LatencyPressure(), before/2, "hanging")
		<-done
		c.set(func() { slow = time.Millisecond })
		time.Sleep(10 * time.Second)
		assert.LessOrEqual(t, node.coordinator.LatencyPressure(), 1.2, "when idle")
	})
}
