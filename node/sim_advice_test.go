package node

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/antientropy/lag"
	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memnet"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/quorum/staleness"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// The workload of truthTest has few keys, so that a short run has enough stale reads to compare.
const (
	truthKeys    = 5
	truthReads   = 1320 // of each bucket; half of those at r=one are checked
	truthReadGap = 2500 * time.Microsecond
)

// truthTest sends the same requests to two buckets, except that "weak" is read at r=one and "strong" at
// quorum. Its clients know which reads of "weak" were stale, and how late n3 got each write.
type truthTest struct {
	*apiTest
	writeGap time.Duration           // for each key, on average
	writers  int                     // the writes go through this many nodes, from n1 on
	acked    [truthKeys]atomic.Int64 // the latest value of each key of "weak" that was acknowledged
	stale    atomic.Int64
	mu       sync.Mutex    // guards lag
	lag      time.Duration // the longest time from sending a write until n3 had it
	finished atomic.Bool
	watchers sync.WaitGroup
}

// openConnections opens the connections of clients and nodes, so that no dial adds to the lag.
func (tt *truthTest) openConnections() {
	var requests sync.WaitGroup
	for i := range 30 {
		requests.Go(func() { tt.call(fmt.Sprint("n", 1+i%3), http.MethodPut, fmt.Sprint("kv/other/k", i, "?w=all"), "1") })
	}
	requests.Wait()
}

// write sets a key to a number in both buckets.
func (tt *truthTest) write(node string, key int, value int64) {
	var both sync.WaitGroup
	for _, bucket := range []string{"weak", "strong"} {
		both.Go(func() {
			r := tt.call(node, http.MethodPut, fmt.Sprint("kv/", bucket, "/k", key), fmt.Sprint(value))
			if r.Status != http.StatusOK {
				tt.t.Errorf("write through %s: got %s, want status 200", node, r.summary())
			} else if bucket == "weak" {
				tt.acked[key].Store(value)
			}
		})
	}
	both.Wait()
}

// watchArrival measures in the background when the store of n3 gets a write of "weak".
func (tt *truthTest) watchArrival(key int, value int64, sent time.Time) {
	store := tt.s.hosts[2].running().store
	tt.watchers.Go(func() {
		for !tt.finished.Load() && storedNumber(store.Get(ring.NewKey("weak", fmt.Sprint("k", key)))) < value {
			time.Sleep(min(100*time.Microsecond+time.Since(sent)/8, 100*time.Millisecond))
		}
		tt.mu.Lock()
		defer tt.mu.Unlock()
		tt.lag = max(tt.lag, time.Since(sent))
	})
}

// storedNumber returns the newest value of a stored object, or 0 if there is none.
func storedNumber(encoded []byte, _ uint64, err error) int64 {
	if err != nil {
		return 0
	}
	object, err := vclock.DecodeObject(encoded)
	if err != nil || object.Empty() {
		return 0
	}
	number, _ := strconv.ParseInt(string(object.Siblings[0].Value), 10, 64)
	return number
}

// keepWriting increments a key through random nodes until stop is set.
func (tt *truthTest) keepWriting(key int, stop *atomic.Bool) {
	random := rand.New(rand.NewPCG(uint64(key), 1))
	for !stop.Load() {
		value := tt.acked[key].Load() + 1
		tt.watchArrival(key, value, time.Now())
		tt.write(fmt.Sprint("n", 1+random.IntN(tt.writers)), key, value)
		time.Sleep(time.Duration(random.Int64N(int64(2 * tt.writeGap))))
	}
}

// read sends reads at a constant rate, however long they take. It calls tick before each.
func (tt *truthTest) read(tick func(elapsed time.Duration)) {
	random := rand.New(rand.NewPCG(7, 2))
	var reads sync.WaitGroup
	for i := range truthReads {
		tick(time.Duration(i) * truthReadGap)
		node := fmt.Sprint("n", 1+i%3)
		key := random.IntN(truthKeys)
		reads.Go(func() {
			acked := tt.acked[key].Load()
			r := tt.call(node, http.MethodGet, fmt.Sprint("kv/weak/k", key, "?r=one"), "")
			got, err := strconv.ParseInt(r.value(), 10, 64)
			if err != nil {
				tt.t.Errorf("read through %s: %s", node, r.summary())
			}
			if got < acked {
				tt.stale.Add(1)
			}
		})
		reads.Go(func() { tt.call(node, http.MethodGet, fmt.Sprint("kv/strong/k", key), "") })
		time.Sleep(truthReadGap)
	}
	reads.Wait()
}

// changeLinksOfN3 applies a fault to the links between n3 and the other nodes, but not its clients.
func (tt *truthTest) changeLinksOfN3(change func(*memnet.Rule)) {
	tt.s.faults = []*linkFault{{change: func(from, to string, r *memnet.Rule) {
		if from != "" && to != "" && (from == "n3" || to == "n3") {
			change(r)
		}
	}}}
	tt.s.applyLinkFaults()
}

// run reads while every key is being written.
func (tt *truthTest) run(tick func(elapsed time.Duration)) {
	var stop atomic.Bool
	var writers sync.WaitGroup
	for key := range truthKeys {
		writers.Go(func() { tt.keepWriting(key, &stop) })
	}
	tt.read(tick)
	stop.Store(true)
	writers.Wait()
}

func (a *apiTest) getJSON(node, path string, into any) {
	a.t.Helper()
	require.NoError(a.t, json.Unmarshal([]byte(a.ok(node, http.MethodGet, path, "").Body), into))
}

// choice returns what a node advises about one choice for a bucket.
func (a *apiTest) choice(node, bucket, name string) api.Choice {
	a.t.Helper()
	var advice api.Advice
	a.getJSON(node, "advice?bucket="+bucket, &advice)
	for _, choice := range advice.Buckets[0].Choices {
		if choice.Choice == name {
			return choice
		}
	}
	a.t.Fatalf("there is no choice %s: %+v", name, advice)
	return api.Choice{}
}

func withinFactorOfTwo(a, b float64) bool { return a <= 2*b && b <= 2*a }

// The reported staleness is within a factor of two or 0.5 percentage points of the truth, and the
// reported lag within a factor of two.
func TestAdviceMatchesTheTruth(t *testing.T) {
	race.SkipSlow(t)
	noTick := func(time.Duration) {}
	states := []struct {
		name       string
		leastStale float64 // so that the comparison cannot become trivial
		run        func(tt *truthTest)
	}{
		{"healthy", 0, func(tt *truthTest) {
			// The bound of 0.5 points is only three samples. Fewer writes keep chance out of it.
			tt.writeGap = 400 * time.Millisecond
			tt.run(noTick)
		}},
		{"20 ms away", 0.03, func(tt *truthTest) {
			tt.changeLinksOfN3(func(r *memnet.Rule) { r.Delay += 20 * time.Millisecond })
			time.Sleep(lag.MaxWindow + time.Second) // until the faster writes are forgotten
			tt.run(noTick)
		}},
		{"stalling", 0.03, func(tt *truthTest) {
			tt.writers = 2 // a node that stalls creates no versions
			tt.run(func(elapsed time.Duration) {
				switch elapsed % (400 * time.Millisecond) {
				case 0: // the reads end in this half
					tt.s.healNetwork()
				case 200 * time.Millisecond:
					tt.changeLinksOfN3(func(r *memnet.Rule) { r.Cut = true })
				}
			})
		}},
		{"catching up", 0, func(tt *truthTest) {
			tt.do("crash n3", "wait 10s")
			sent := time.Now()
			for key := range truthKeys {
				tt.write("n1", key, 2)
			}
			tt.s.repair.held.Store(true)
			tt.do("wait 5s", "start n3")
			require.NoError(tt.t, tt.s.awaitConverged(time.Minute))
			tt.watchArrival(0, 2, sent)
			tt.read(noTick)
			assert.Contains(tt.t, tt.callPath("n1", http.MethodGet, "/metrics", "").Body, `rondo_lagging_peer_seconds{peer="n3"`, "the metrics of n1 do not name the node that lags")
		}},
	}
	for _, state := range states {
		t.Run(state.name, func(t *testing.T) {
			if state.name != "20 ms away" {
				effort.Require(t, effort.Full)
			}
			withAPI(t, nil, func(t *testing.T, a *apiTest) {
				a.s.readsPerCheckCall = 1
				a.s.repair.held = new(atomic.Bool)
				a.do("cluster 3")
				tt := &truthTest{apiTest: a, writeGap: 50 * time.Millisecond, writers: 3}
				tt.openConnections()
				for key := range truthKeys {
					tt.write("n1", key, 1)
				}
				time.Sleep(lag.MaxWindow + time.Second)
				state.run(tt)
				a.s.healNetwork()
				time.Sleep(300 * time.Millisecond) // for the last checks and writes
				tt.finished.Store(true)
				tt.watchers.Wait()
				tt.compare(state.leastStale)
				a.s.repair.held.Store(false)
			})
		})
	}
}

func (tt *truthTest) compare(leastStale float64) {
	t := tt.t
	var history api.History
	tt.getJSON("n2", "history?span=1s", &history)
	trueLag := tt.lag.Seconds() * 1000
	t.Logf("lag of n3: true %.1f ms, reported %.1f ms", trueLag, history.Nodes[2].LagMS)
	if !withinFactorOfTwo(trueLag, history.Nodes[2].LagMS) {
		t.Error("the reported lag is wrong")
	}

	truth := float64(tt.stale.Load()) / truthReads
	if truth < leastStale {
		t.Errorf("stale reads: got %.2f %%, want at least %v %%", 100*truth, 100*leastStale)
	}
	for _, bucket := range []string{"weak", "strong"} {
		choice := tt.choice("n1", bucket, "r=one")
		if choice.StaleShare == nil {
			t.Fatalf("bucket %s: %s", bucket, choice.Summary)
		}
		reported := *choice.StaleShare
		t.Logf("stale: true %.2f %%, reported for bucket %s %.2f %%: %s", 100*truth, bucket, 100*reported, choice.Summary)
		if !withinFactorOfTwo(truth, reported) && math.Abs(truth-reported) > 0.005 {
			t.Errorf("reported stale share of bucket %s: got %v, want %v within a factor of 2 or within 0.005",
				bucket, reported, truth)
		}
	}
}

func TestAdviceAcrossRegions(t *testing.T) {
	withAPI(t, nil, func(t *testing.T, a *apiTest) {
		a.s.readsPerCheckCall = 1
		a.do("regions eu=3 us=3", "wait 5s")
		inParallel := func(count int, method, path string) {
			var requests sync.WaitGroup
			for i := range count {
				requests.Go(func() { a.call("n1", method, fmt.Sprintf(path, i%100), "") })
				time.Sleep(time.Millisecond)
			}
			requests.Wait()
		}
		inParallel(100, http.MethodPut, "kv/b/k%d")
		inParallel(500, http.MethodGet, "kv/b/k%d")

		local := a.choice("n4", "b", "local")
		for _, saving := range []*float64{local.ReadSavingMS, local.WriteSavingMS} {
			require.NotNil(t, saving, "local should save the round trip: %s", local.Summary)
			assert.InDelta(t, 80, *saving, 20, "local should save the round trip: %s", local.Summary)
		}

		// Local reads in us miss local writes in eu. The checks cross the regions, but no read waits.
		for i := range 40 {
			a.ok("n1", http.MethodPut, fmt.Sprint("kv/b/k", i, "?w=local"), "2")
			time.Sleep(2 * time.Millisecond)
			began := time.Now()
			a.ok("n4", http.MethodGet, fmt.Sprint("kv/b/k", i, "?r=local"), "")
			took := time.Since(began)
			assert.LessOrEqual(t, took, 10*time.Millisecond, "a local read took %v", took)
		}
		time.Sleep(time.Second)
		served := a.s.hosts[3].running().samples.Totals().Served[staleness.ReadLocal]
		assert.NotZero(t, served.Samples)
		assert.Equal(t, served.Reads, served.Stale, "every local read was stale")
	})
}

// The replicas that these reads reach agree with each other, which says nothing about staleness.
func TestReadsThatCannotBeComparedAreNotSampled(t *testing.T) {
	race.SkipSlow(t)
	tests := []struct {
		name  string
		setup func(*apiTest)
		level string
	}{
		{"local reads in a region that is cut off", func(a *apiTest) { a.do("cut-region us", "wait 10s") }, "local"},
		{"quorum reads through a read replica", func(a *apiTest) { a.change("region set us replica") }, "quorum"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			withAPI(t, nil, func(t *testing.T, a *apiTest) {
				a.s.readsPerCheckCall = 1
				a.do("regions eu=3 us=3", "wait 5s")
				test.setup(a)
				a.ok("n1", http.MethodPut, "kv/b/k?w=local", "1")
				for range 20 {
					r := a.call("n4", http.MethodGet, "kv/b/k?r="+test.level, "")
					if r.Status != http.StatusOK && r.Status != http.StatusNotFound {
						t.Fatalf("response: got %s, want status 200 or 404", r.summary())
					}
				}
				a.do("wait 3s")
				if totals := a.s.hosts[3].running().samples.Totals(); totals != (staleness.Totals{}) {
					t.Errorf("got the samples %+v, want none", totals)
				}
			})
		})
	}
}

func TestAdviceReportsWhatIsMissing(t *testing.T) {
	withBucket(t, `{}`, func(t *testing.T, a *apiTest) {
		for _, node := range []string{"n1", "n2", "n3"} {
			a.ok(node, http.MethodPut, "kv/b/k", "1")
		}
		choice := a.choice("n1", "b", "w=one")
		assert.Equal(t, int64(3), choice.Samples, "after a write through each node")
		assert.Equal(t, api.ChoiceTooFewSamples, choice.State, "after a write through each node")

		a.do("crash n3", "wait 10s")
		a.ok("n1", http.MethodPut, "kv/b/k", "2")
		var advice api.Advice
		a.getJSON("n1", "advice", &advice)
		assert.True(t, advice.Partial, "while n3 is down")
		assert.NotEmpty(t, advice.Unreachable["n3"], "while n3 is down")
		require.Len(t, advice.Notes, 1, "while n3 is down")
		assert.Contains(t, advice.Notes[0], "n3", "while n3 is down")

		a.do("wait 20s")
		var history api.History
		a.getJSON("n2", "history?span=1s", &history)
		assert.InDelta(t, 20_500, history.Nodes[2].LagMS, 500, "n3 missed a write 20 s ago")
		assert.Contains(t, a.callPath("n1", http.MethodGet, "/metrics", "").Body, "\nrondo_replication_lag_seconds 0\n", "a dead node counts in rondo_replication_lag_seconds")

		a.do("start n3", "wait 8s")
		history = api.History{}
		a.getJSON("n2", "history?span=1s", &history)
		if lag := history.Nodes[2].LagMS; lag < 20_000 {
			t.Errorf("lag of n3 after it received a missed write: got %v ms, want at least 20000", lag)
		}

		a.do("wait 15s")
		history = api.History{}
		a.getJSON("n2", "history?span=1s", &history)
		if lag := history.Nodes[2].LagMS; lag != 0 {
			t.Errorf("lag of n3 after catching up: got %v ms, want 0", lag)
		}

		a.ok("n1", http.MethodDelete, "buckets/b?drop=true", "")
		advice = api.Advice{}
		a.getJSON("n1", "advice", &advice)
		assert.Empty(t, advice.Buckets, "after the bucket was dropped")
		assert.Zero(t, a.choice("n1", "b", "w=one").Samples, "after the bucket was dropped")
	})
}
