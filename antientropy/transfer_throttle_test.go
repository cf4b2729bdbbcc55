package antientropy

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/poll"
)

// The minimum transfer speed grows from the start of the current ring change. It is not carried
// over from the previous change, and not reset by each phase.
func TestMinTransferSpeedGrowsDuringChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests uint64
		nodes, _ := newCluster(t, 16, 4, 3, func(c *Config) {
			c.Load.Served = func() (uint64, uint64) { requests += 200; return requests, requests }
		})
		s := nodes[0]
		check := func(when string, passes time.Duration, want float64) {
			t.Helper()
			for range passes / time.Minute {
				time.Sleep(time.Minute)
				s.transfer.governor.PauseNeeded()
				time.Sleep(250 * time.Millisecond)
				s.transfer.governor.PauseNeeded()
			}
			got := float64(s.transfer.governor.BytesPerSecond()) / (512 << 10)
			assert.GreaterOrEqual(t, got, want, "%s: multiple of the minimum rate", when)
			assert.LessOrEqual(t, got, want*9/8, "%s: multiple of the minimum rate", when)
		}
		filling := start(t, s.Layout(), nil, nodes...)
		joint, err := filling.AdvancePhase()
		require.NoError(t, err)
		time.Sleep(24 * time.Hour)
		s.resetTransferForLayout(filling)
		check("after half an hour", time.Hour/2, 2)
		s.resetTransferForLayout(joint)
		check("after an hour, with the next step", time.Hour/2, 4)
		s.reopen(t)
		s.resetTransferForLayout(joint)
		check("after a restart", time.Minute, 1)
	})
}

// Busy sources throttle a transfer, even if the receiving node has no client load.
func TestBusySourcesThrottleTransfer(t *testing.T) {
	effort.Require(t, effort.Full)
	took := map[string]time.Duration{}
	for _, what := range []string{"idle", "usual", "slow"} {
		synctest.Test(t, func(t *testing.T) {
			began, sources := time.Now(), 0
			nodes, _ := newCluster(t, 16, 4, 3, func(c *Config) {
				sources++
				if what == "idle" || sources > 3 {
					c.Load.Pressure = func() float64 { return 0 }
					return
				}
				c.Load.Served = func() (requests, slow uint64) {
					n := uint64(time.Since(began) / time.Millisecond)
					if what == "slow" {
						return n, n
					}
					return n, 0
				}
			})
			for i := range 8000 {
				writeTo(t, nodes, testKey(i), strings.Repeat("x", 1000), all)
			}
			l := start(t, nodes[0].Layout(), nil, nodes...)
			adopt(t, l, nodes...)
			stop := run(t, nodes...)
			defer stop()
			start := time.Now()
			poll.Until(t, what+": the transfer", time.Hour, 100*time.Millisecond, func() error {
				return poll.Expect(nodes[3].Synced() >= l.Version(), "%+v", nodes[3].TransferStatus())
			})
			took[what] = time.Since(start)
		})
	}
	assert.GreaterOrEqual(t, took["usual"], 2*took["idle"])
	assert.GreaterOrEqual(t, took["slow"], 2*took["usual"])
}

// Exchanges between owners are not throttled like transfers during a ring change, because an owner
// may need them to resume serving.
func TestOwnerExchangesAreNotThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		nodes, _ := newCluster(t, 16, 4, 3, func(c *Config) {
			c.Load.Served = func() (requests, slow uint64) {
				n := uint64(time.Since(began) / time.Millisecond)
				return n, n
			}
		})
		adopt(t, start(t, nodes[0].Layout(), nil, nodes...), nodes...)
		for i := range 8000 {
			nodes[0].write(testKey(i), strings.Repeat("x", 1000))
		}
		time.Sleep(time.Minute)
		start := time.Now()
		mustExchange(t, nodes[1], nodes[0])
		assert.LessOrEqual(t, time.Since(start), time.Second)
	})
}
