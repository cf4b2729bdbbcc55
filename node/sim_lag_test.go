package node

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/ring"
)

// lagTolerance is how much later than the real lag the reported one may rise: two heartbeats.
const lagTolerance = 2 * time.Second

// lagTest writes in the region eu, and compares the lag that nodes report for the region us with
// what the stores there really lack.
type lagTest struct {
	*apiTest
	writer  string
	value   string
	batches bool // write through the batch API
	written int
	pending []lagWrite // not yet in all stores of us, oldest first
}

type lagWrite struct {
	key   ring.Key
	acked time.Time
}

// lagSample is the lag of us at one moment, or the maximum over some time.
type lagSample struct {
	real, inPrimary, inReplica time.Duration
}

// withReadReplica runs a test with n1 to n3 in the primary region eu, and n4 to n6 in the read
// replica us. The clocks of the two regions differ.
func withReadReplica(t *testing.T, test func(t *testing.T, l *lagTest)) {
	setup := []string{"regions eu=3 us=3", "region set us replica", "settled", "clock n2 +1h", "clock n5 -1h", "wait 5s"}
	withAPI(t, setup, func(t *testing.T, a *apiTest) {
		test(t, &lagTest{apiTest: a, writer: "n1", value: "1"})
	})
}

// reportedLag returns the lag of a region as a node reports it; nil = unknown.
func (a *apiTest) reportedLag(node, region string) *time.Duration {
	a.t.Helper()
	var cluster api.Cluster
	require.NoError(a.t, json.Unmarshal([]byte(a.ok(node, http.MethodGet, "cluster", "").Body), &cluster))
	for _, r := range cluster.Regions {
		if r.Name == region && r.LagS != nil {
			return new(time.Duration(*r.LagS * float64(time.Second)))
		}
	}
	return nil
}

// realLag returns the age of the oldest write that a running node in us lacks.
func (l *lagTest) realLag() time.Duration {
	for ; len(l.pending) > 0; l.pending = l.pending[1:] {
		for _, h := range l.s.inRegion("us") {
			if h.running() == nil {
				continue
			}
			object, _, err := h.running().store.Get(l.pending[0].key)
			require.NoError(l.t, err)
			if object == nil {
				return time.Since(l.pending[0].acked)
			}
		}
	}
	return 0
}

// sample fails the test if either side reports less than the real lag.
func (l *lagTest) sample() lagSample {
	l.t.Helper()
	inPrimary := l.reportedLag("n2", "us")
	inReplica := l.reportedLag("n5", "us")
	require.NotNil(l.t, inPrimary, "the lag is unknown")
	require.NotNil(l.t, inReplica, "the lag is unknown")
	s := lagSample{real: l.realLag(), inPrimary: *inPrimary, inReplica: *inReplica}
	require.GreaterOrEqual(l.t, min(s.inPrimary, s.inReplica), s.real-lagTolerance, "less than the real lag is reported: %v\n%s", s, l.s.log.tail(30))
	return s
}

// write writes a new key.
func (l *lagTest) write() {
	l.t.Helper()
	key := fmt.Sprint("k", l.written)
	l.written++
	if l.batches {
		l.ok(l.writer, http.MethodPost, "kv/b?w=local", fmt.Sprintf(`[{"put":%q,"value":%s}]`, key, l.value))
	} else {
		l.ok(l.writer, http.MethodPut, "kv/b/"+key+"?w=local", l.value)
	}
	l.pending = append(l.pending, lagWrite{ring.NewKey("b", key), time.Now()})
}

// run writes and samples four times a second, and returns the maximum. It only samples if there is
// no writer.
func (l *lagTest) run(lasts time.Duration) (worst lagSample) {
	l.t.Helper()
	for end := time.Now().Add(lasts); time.Now().Before(end); time.Sleep(250 * time.Millisecond) {
		if l.writer != "" {
			l.write()
		}
		s := l.sample()
		worst.real = max(worst.real, s.real)
		worst.inPrimary = max(worst.inPrimary, s.inPrimary)
		worst.inReplica = max(worst.inReplica, s.inReplica)
	}
	return worst
}

func (s lagSample) String() string {
	return fmt.Sprintf("real %v, reported in eu %v and in us %v", s.real.Round(time.Millisecond), s.inPrimary, s.inReplica)
}

// want checks that the real lag is at least least, and that no reported lag exceeds most.
func (l *lagTest) want(what string, s lagSample, least, most time.Duration) {
	l.t.Helper()
	l.t.Logf("%s: %v", what, s)
	assert.GreaterOrEqual(l.t, s.real, least, what)
	assert.LessOrEqual(l.t, max(s.inPrimary, s.inReplica), most, what)
}

func TestLagDuringPartition(t *testing.T) {
	race.SkipSlow(t)
	withReadReplica(t, func(t *testing.T, l *lagTest) {
		l.want("connected", l.run(5*time.Second), 0, 400*time.Millisecond)
		l.do("cut-region us")
		l.want("cut off", l.run(30*time.Second), 29*time.Second, 32*time.Second)
		l.do("heal")
		l.run(20 * time.Second)
		l.want("healed", l.run(2*time.Second), 0, 400*time.Millisecond)
	})
}

// The coordinator dies with its hints, and the nodes that are left have never sent a write.
func TestLagOutlivesTheCoordinator(t *testing.T) {
	effort.Require(t, effort.Full)
	withReadReplica(t, func(t *testing.T, l *lagTest) {
		l.value = `"` + strings.Repeat("x", 100<<10) + `"`
		l.do("cut-region us")
		l.run(15 * time.Second)
		l.writer = ""
		l.do("crash n1", "wait 10s", "heal", "slow-region eu 200ms")
		// Only the 25 s of the outage are certain, because the order of the repair is random.
		l.want("catching up", l.run(40*time.Second), 25*time.Second, 65*time.Second)
		l.want("caught up", l.sample(), 0, time.Second)
	})
}

// Heartbeats get through, because large values use separate connections. Each of the three carries
// only 256 KiB per 340 ms, which cannot keep up.
func TestLagOnThinLink(t *testing.T) {
	effort.Require(t, effort.Full)
	for name, batches := range map[string]bool{"puts": false, "batches": true} {
		t.Run(name, func(t *testing.T) {
			withReadReplica(t, func(t *testing.T, l *lagTest) {
				l.batches = batches
				l.value = `"` + strings.Repeat("x", 1200<<10) + `"`
				l.do("slow-region eu 300ms")
				l.want("overloaded", l.run(12*time.Second), 2*lagTolerance, 13*time.Second)
				l.writer = ""
				l.do("heal")
				l.run(25 * time.Second)
				l.want("drained", l.sample(), 0, 400*time.Millisecond)
			})
		})
	}
}

func TestDeadNodesAreNoLag(t *testing.T) {
	race.SkipSlow(t)
	withReadReplica(t, func(t *testing.T, l *lagTest) {
		l.do("crash n3 n6")
		l.run(20 * time.Second)
		l.want("one node down in each region", l.run(5*time.Second), 0, 400*time.Millisecond)
	})
}

func TestLagIsUnknownAfterRestartInPartition(t *testing.T) {
	race.SkipSlow(t)
	withReadReplica(t, func(t *testing.T, l *lagTest) {
		l.do("cut-region us", "crash n2", "start n2", "wait 10s")
		if lag := l.reportedLag("n2", "us"); lag != nil {
			t.Errorf("lag on n2 before any contact with region us: got %v, want none", *lag)
		}
		lag := l.reportedLag("n2", "eu")
		require.NotNil(t, lag, "lag of the only primary region")
		assert.Zero(t, *lag, "lag of the only primary region")
	})
}

// What operators see of two primary regions: during a partition, and after a forced failover.
func TestRegionOutageIsReported(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"regions eu=3 us=3", "wait 5s"}, func(t *testing.T, a *apiTest) {
		shows := func(node, path, want string) {
			t.Helper()
			if got := a.ok(node, http.MethodGet, path, "").Body; !strings.Contains(got, want) {
				t.Errorf("%s of %s lacks %q: %.600s", path, node, want, got)
			}
		}
		a.do("put n1 k x w=each", "cut-region us", "delete n1 k w=local r=local", "wait 30s")
		for _, node := range []string{"n1", "n4"} {
			for _, region := range []string{"eu", "us"} {
				lag := a.reportedLag(node, region)
				require.NotNil(t, lag, "lag that %s reports for %s", node, region)
				assert.InDelta(t, 30*time.Second, *lag, float64(lagTolerance), "lag that %s reports for %s", node, region)
			}
		}
		shows("n1", "cluster/health", "region us is unreachable; local requests continue in eu")
		shows("n4", "cluster/health", "region eu is unreachable; local requests continue in us")
		shows("n1", "node", "region us is unreachable and may still hold deleted values")

		a.do("region promote us force via n4", "wait 20s", "heal", "wait 60s")
		shows("n4", "cluster/health", "Healthy: 3 of 3 nodes up")
		shows("n1", "cluster/health", "this node is fenced")
		metrics := map[string]any{}
		a.s.hosts[0].running().sendClusterMetrics(func(name string, value any, _ ...string) { metrics[name] = value })
		assert.Equal(t, true, metrics["rondo_fenced"])
		assert.Nil(t, metrics["rondo_region_members"], "a fenced node reports no regions")
	})
}
