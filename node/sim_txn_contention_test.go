package node

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/test/effort"
)

// TestTxnContention logs the latency and throughput of transactions in virtual time, with a round trip of
// about 2.6 ms between nodes. The figures vary with goroutine scheduling, so the assertions only detect a
// collapse, such as a livelock or an extra wait in every transaction.
func TestTxnContention(t *testing.T) {
	effort.Require(t, effort.Full)
	t.Run("one client", func(t *testing.T) { withDistantNodes(t, testUncontendedTxns) })
	t.Run("100 keys in two regions", func(t *testing.T) { withAPI(t, []string{"regions eu=3 us=3"}, testLargeAmongSmallTxns) })

	twoOfEight := func() []int { return rand.Perm(8)[:2] }
	sharedAndOther := func() []int { return []int{0, 1 + rand.IntN(1000)} }
	for _, test := range []struct {
		name    string
		clients int
		keys    func() []int
		skew    time.Duration // of one node's clock
		minRate float64       // commits per second
	}{
		{"32 clients on 8 keys", 32, twoOfEight, 0, 100},
		{"32 clients on 8 keys with skew", 32, twoOfEight, 10 * time.Second, 100},
		{"32 clients share a key", 32, sharedAndOther, 0, 60},
		{"600 clients share a key", 600, sharedAndOther, 0, 20},
	} {
		t.Run(test.name, func(t *testing.T) {
			withDistantNodes(t, func(t *testing.T, a *apiTest) {
				a.do(fmt.Sprint("clock n2 ", test.skew))
				figures := a.measureLoad(test.clients, effort.PickNightly(2*time.Second, 8*time.Second), func(node string) apiResponse {
					return a.incrementAll(node, test.keys())
				})
				t.Log(figures)
				assert.Greater(t, figures.rate, test.minRate, "commits per second")
				if test.clients <= 32 { // more may be refused as an overload
					figures.responses.wantOnly(t, "200")
				}
			})
		})
	}
}

// withDistantNodes is withBucket for linearizable keys, with 1 ms added to each message between nodes.
func withDistantNodes(t *testing.T, test func(t *testing.T, a *apiTest)) {
	withAPI(t, nil, func(t *testing.T, a *apiTest) {
		a.s.normalCaches = true
		a.do("cluster 3")
		a.createBucket("b", linearizableSettings)
		for _, node := range nodeNames(3) {
			a.s.delayPeers(node, 500*time.Microsecond)
			// This elects the leaders, and creates a slot and the keys that are read.
			require.Equal(t, "200", a.incrementAll(node, rand.Perm(100)).summary())
		}
		test(t, a)
	})
}

func testUncontendedTxns(t *testing.T, a *apiTest) {
	single := a.measureLoad(1, time.Second, func(node string) apiResponse {
		return a.call(node, http.MethodPatch, fmt.Sprint("kv/b/", rand.IntN(100)), `{"n":{"$add":1}}`)
	})
	t.Log("single write:", single)
	for _, keys := range []int{2, 10} {
		write := a.measureLoad(1, time.Second, func(node string) apiResponse { return a.incrementAll(node, rand.Perm(100)[:keys]) })
		ratio := float64(write.latency.P50) / float64(single.latency.P50)
		t.Logf("write %d keys: %v; %.1f times the latency of a single write", keys, write, ratio)
		write.responses.wantOnly(t, "200")
		assert.Less(t, ratio, 8.0, "latency of %d keys over a single write", keys)
	}
	read := a.measureLoad(1, time.Second, func(node string) apiResponse {
		return a.call(node, http.MethodPost, "txn", txnOnKeys(api.TxnGet, rand.Perm(100)[:10]))
	})
	t.Log("read 10 keys:", read)
	read.responses.wantOnly(t, "200")
	assert.Less(t, read.peerCalls, 10.0, "calls to read 10 keys")
}

// Small transactions do not starve one that needs all their keys.
func testLargeAmongSmallTxns(t *testing.T, a *apiTest) {
	const duration = 6 * time.Second
	a.createBucket("b", linearizableSettings)
	require.Equal(t, "200", a.incrementAll("n1", rand.Perm(100)).summary())
	ctx, stop := context.WithCancel(t.Context())
	var small sync.WaitGroup
	defer small.Wait()
	defer stop()
	for i := range 16 {
		small.Go(func() {
			for pacing.Sleep(ctx, time.Millisecond) == nil {
				a.incrementAll(a.s.hosts[i%len(a.s.hosts)].name, rand.Perm(100)[:2])
			}
		})
	}

	// It can take several attempts to become the oldest transaction, which may exceed the default timeout.
	large := a.measureLoad(1, duration, func(node string) apiResponse {
		return a.call(node, http.MethodPost, "txn?timeout=1m", txnOnKeys(api.TxnPatch, rand.Perm(100)))
	})
	t.Log("100 keys:", large)
	assert.Positive(t, large.latency.N, "commits of 100 keys")
}

// txnOnKeys returns a transaction that reads or increments numbered keys of the bucket "b".
func txnOnKeys(action api.TxnAction, keys []int) string {
	var operations []api.TxnOperation
	for _, key := range keys {
		operations = append(operations, api.TxnOperation{
			Action: action,
			Bucket: "b",
			Key:    api.Key(strconv.Itoa(key)),
			Value:  api.Value{Data: []byte(`{"n":{"$add":1}}`)},
		})
	}
	return string(api.AppendTxn(nil, operations))
}

func (a *apiTest) incrementAll(node string, keys []int) apiResponse {
	return a.call(node, http.MethodPost, "txn", txnOnKeys(api.TxnPatch, keys))
}

// loadFigures are the result of measureLoad. All but responses refer to the successful requests.
type loadFigures struct {
	responses *histogram
	latency   check.Quantiles
	rate      float64 // per second
	peerCalls float64 // of the whole cluster, per request
}

func (f loadFigures) String() string {
	const precision = 100 * time.Microsecond
	return fmt.Sprintf("%.1f/s, p50 %v, p99 %v, %.1f peer calls; %v", f.rate, f.latency.P50.Round(precision), f.latency.P99.Round(precision), f.peerCalls, f.responses)
}

// measureLoad has clients send requests to all nodes in turn. They pause only after a failure.
func (a *apiTest) measureLoad(clients int, duration time.Duration, send func(node string) apiResponse) loadFigures {
	figures := loadFigures{responses: &histogram{}}
	latencies := make([][]time.Duration, clients)
	callsBefore := a.countPeerCalls()
	start := time.Now()
	var group sync.WaitGroup
	for i := range clients {
		group.Go(func() {
			for turn := i; time.Since(start) < duration; turn++ {
				sent := time.Now()
				response := send(a.s.hosts[turn%len(a.s.hosts)].name)
				figures.responses.add(response.summary())
				if response.Status == http.StatusOK {
					latencies[i] = append(latencies[i], time.Since(sent))
				} else {
					time.Sleep(min(time.Second+rand.N(time.Second), duration-time.Since(start)))
				}
			}
		})
	}
	group.Wait()
	figures.latency = check.NewQuantiles(slices.Concat(latencies...))
	figures.rate = float64(figures.latency.N) / time.Since(start).Seconds()
	figures.peerCalls = (a.countPeerCalls() - callsBefore) / float64(figures.latency.N)
	return figures
}

// countPeerCalls returns the sum of rondo_peer_calls_total over all nodes.
func (a *apiTest) countPeerCalls() (total float64) {
	for _, h := range a.s.hosts {
		for line := range strings.Lines(a.callPath(h.name, http.MethodGet, "/metrics", "").Body) {
			if strings.HasPrefix(line, "rondo_peer_calls_total") {
				count, err := strconv.ParseFloat(strings.Fields(line)[1], 64)
				assert.NoError(a.t, err)
				total += count
			}
		}
	}
	assert.Positive(a.t, total, "rondo_peer_calls_total")
	return total
}
