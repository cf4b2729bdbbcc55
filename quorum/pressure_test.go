package quorum

import (
	"testing"
	"testing/synctest"
	"time"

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
		if got := node.coordinator.LatencyPressure(); got > 1.2 {
			t.Errorf("as usual: %.2f", got)
		}
		c.set(func() { slow = 20 * time.Millisecond })
		run(100)
		before := node.coordinator.LatencyPressure()
		if before < 5 {
			t.Errorf("twenty times slower: %.2f", before)
		}
		c.set(func() { slow = 3 * time.Second })
		done := make(chan struct{})
		go func() { run(1); close(done) }()
		time.Sleep(2 * time.Second)
		if got := node.coordinator.LatencyPressure(); got < before/2 {
			t.Errorf("hanging: %.2f, before %.2f", got, before)
		}
		<-done
		c.set(func() { slow = time.Millisecond })
		time.Sleep(10 * time.Second)
		if got := node.coordinator.LatencyPressure(); got > 1.2 {
			t.Errorf("idle: %.2f", got)
		}
	})
}
