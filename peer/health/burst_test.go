package health

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestReadsJoinBurst(t *testing.T) {
	var n Node
	now := time.Now()
	costAt := func(at time.Time, class string) float64 {
		cost, _ := n.Cost(at, class)
		return cost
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
	if got := costAt(now, classWrite); got <= idle {
		t.Errorf("a write costs only %v", got)
	}
	if got := costAt(now.Add(burstDuration), classRead); got <= idle {
		t.Errorf("a read after the burst costs only %v", got)
	}
	begin(1)
	if got := costAt(now, classRead); got <= idle {
		t.Errorf("a read beyond a full burst costs only %v", got)
	}
}
