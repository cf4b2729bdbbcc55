package node

import (
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const linearizableWithHistory = `{"keep_history":"1h","consistency":"linearizable"}`

// withLostWrite writes 1 to a key, and then 2, which only its leader n1 receives. Repair is held back.
func withLostWrite(t *testing.T, settings, timeout string, test func(a *apiTest, key, idempotencyKey string)) {
	withAPI(t, nil, func(t *testing.T, a *apiTest) {
		a.s.repair.held = new(atomic.Bool)
		a.do("cluster 3")
		a.createBucket("b", settings)
		a.do("wait 5s", "clock n1 +1s")
		key := "b/" + a.keyOf("b", "n1")
		a.ok("n1", http.MethodPut, "kv/"+key, "1")
		a.do("backlog", "slow n1 50ms for 20ms")

		id := uuidAt(time.Now())
		var lost sync.WaitGroup
		defer lost.Wait()
		lost.Go(func() { a.call("n1", http.MethodPut, "kv/"+key+"?timeout="+timeout, "2", "Idempotency-Key", id) })
		a.do("wait 25ms", "reset n1 n2", "reset n1 n3")
		test(a, key, id)
	})
}

// A write that only its leader has received takes effect together with the next one. The other replicas must record it too.
func TestPastHasWritesThatOnlyTheLeaderHad(t *testing.T) {
	t.Parallel()
	timeouts := map[string]string{"lost during its request": "1s", "lost after its request": "10ms"}
	for name, timeout := range timeouts {
		t.Run(name, func(t *testing.T) {
			withLostWrite(t, linearizableWithHistory, timeout, func(a *apiTest, key, idempotencyKey string) {
				a.ok("n1", http.MethodPut, "kv/"+key, "3")
				a.ok("n1", http.MethodPut, "kv/"+key, "2", "Idempotency-Key", idempotencyKey)
				a.wantValue("n2", "kv/"+key, "3")

				a.do("crash n1", "wait 10s")
				assert.Equal(a.t, []string{"3", "2", "1"}, a.timeline("n2", key, ""))
			})
		})
	}
	t.Run("lost before the history", func(t *testing.T) {
		withLostWrite(t, linearizableSettings, "10ms", func(a *apiTest, key, _ string) {
			a.ok("n2", http.MethodPatch, "buckets/b", `{"keep_history":"1h"}`)
			a.ok("n1", http.MethodPut, "kv/"+key, "3")

			a.do("crash n1", "wait 10s")
			assert.Contains(a.t, a.timeline("n2", key, ""), "2")
		})
	})
}

// withDistantKey runs a test with the path of a key that has history, on nodes with the given round trip. n1 leads it.
func withDistantKey(t *testing.T, roundTrip time.Duration, test func(t *testing.T, a *apiTest, path string)) {
	withAPI(t, nil, func(t *testing.T, a *apiTest) {
		a.s.normalCaches = true
		a.do("cluster 3")
		a.createBucket("b", linearizableWithHistory)
		a.createBucket("other", linearizableSettings)
		a.do("wait 5s") // writes just after the start of a history are written back
		path := "kv/b/" + a.keyOf("b", "n1")
		a.ok("n1", http.MethodPut, path, "0")
		for _, node := range nodeNames(3) {
			a.s.delayPeers(node, roundTrip/4)
		}
		test(t, a, path)
	})
}

func TestHotKeyWithHistorySurvivesClientsThatHangUp(t *testing.T) {
	t.Parallel()
	for name, nodes := range map[string][]string{"leader": {"n1"}, "followers": {"n2", "n3"}, "all": nodeNames(3)} {
		t.Run(name, func(t *testing.T) {
			withDistantKey(t, 40*time.Millisecond, func(t *testing.T, a *apiTest, path string) {
				impatient := *a
				impatient.http = &http.Client{Transport: a.http.Transport, Timeout: time.Second}
				send := func(i int) bool {
					return impatient.call(nodes[i%len(nodes)], http.MethodPut, path, "1").Status == http.StatusOK
				}
				best := busyBestRate(t, send, time.Second, 3)
				load := startBusyLoad(t, 64, send)
				defer load.stop()
				rate := load.rate(3*time.Second, 3*time.Second)
				t.Logf("%.1f writes per second, against %.1f at best", rate, best)
				assert.GreaterOrEqual(t, rate, busyMinShare*best)
			})
		})
	}
}

func TestHotKeyWithHistoryDelaysNoOtherKey(t *testing.T) {
	withDistantKey(t, 40*time.Millisecond, func(t *testing.T, a *apiTest, path string) {
		other := "kv/other/" + a.keyOf("other", "n1")
		a.ok("n2", http.MethodPut, other, "1")
		load := startBusyLoad(t, 400, func(i int) bool {
			return a.call(fmt.Sprint("n", 2+i%2), http.MethodPut, path, "1").Status == http.StatusOK
		})
		defer load.stop()
		time.Sleep(200 * time.Millisecond)
		for range 5 {
			began := time.Now()
			a.ok("n2", http.MethodPut, other, "1")
			assert.Less(t, time.Since(began), 500*time.Millisecond)
		}
	})
}

func TestHotKeysWithHistoryGetNoOtherKeyRefused(t *testing.T) {
	withDistantKey(t, 20*time.Millisecond, func(t *testing.T, a *apiTest, path string) {
		paths := []string{path}
		for _, bucket := range []string{"hot", "quiet"} {
			a.createBucket(bucket, linearizableWithHistory)
			paths = append(paths, "kv/"+bucket+"/"+a.keyOf(bucket, "n1"))
		}
		put := func(path string) bool { return a.call("n1", http.MethodPut, path, "1").Status == http.StatusOK }
		hot := startBusyLoad(t, 256, func(i int) bool { return put(paths[i%2]) })
		time.Sleep(200 * time.Millisecond)
		quiet := startBusyLoad(t, 3, func(int) bool { return put(paths[2]) })
		time.Sleep(time.Second)
		quiet.stop()
		hot.stop()
		assert.NotZero(t, hot.failures, "the hot keys have not filled the queues")
		assert.Zero(t, quiet.failures)
	})
}

func TestHotKeyWithHistoryIgnoresOneHangUp(t *testing.T) {
	withDistantKey(t, 40*time.Millisecond, func(t *testing.T, a *apiTest, path string) {
		load := startBusyLoad(t, 16, func(i int) bool { return a.call(a.busyNode(i), http.MethodPut, path, "1").Status == http.StatusOK })
		time.Sleep(time.Second)
		hasty := *a
		hasty.http = &http.Client{Transport: a.http.Transport, Timeout: 50 * time.Millisecond}
		assert.Zero(t, hasty.call("n1", http.MethodPut, path, "1").Status)
		time.Sleep(3 * time.Second)
		load.stop()
		assert.Zero(t, load.failures)
	})
}

func TestHotKeyWithHistoryChecksConditionsInParallel(t *testing.T) {
	withDistantKey(t, 40*time.Millisecond, func(t *testing.T, a *apiTest, path string) {
		began := time.Now()
		var contenders sync.WaitGroup
		for i := range 100 {
			contenders.Go(func() {
				assert.Equal(t, http.StatusPreconditionFailed, a.call(a.busyNode(i), http.MethodPut, path, "1", "If-None-Match", "*").Status)
			})
		}
		contenders.Wait()
		assert.Less(t, time.Since(began), 500*time.Millisecond)
	})
}

func TestAbandonedWriteWithHistoryDelaysNoOther(t *testing.T) {
	withDistantKey(t, 4*time.Millisecond, func(t *testing.T, a *apiTest, path string) {
		for range 10 {
			a.do("hang-disk n1 for 20ms")
			a.call("n1", http.MethodPut, path+"?timeout=10ms", "1")
			time.Sleep(15 * time.Millisecond)
			began := time.Now()
			a.ok("n1", http.MethodPut, path, "2")
			assert.Less(t, time.Since(began), 100*time.Millisecond)
		}
	})
}

func TestPastKeepsUpWithAHotKey(t *testing.T) {
	withAPI(t, nil, func(t *testing.T, a *apiTest) {
		a.do("cluster 3")
		a.createBucket("b", linearizableWithHistory)
		key := "b/" + a.keyOf("b", "n1")
		a.ok("n1", http.MethodPut, "kv/"+key, "0")
		a.do("slow n1 10ms")

		const writers = 32
		var writes sync.WaitGroup
		for i := range writers {
			writes.Go(func() { a.ok(fmt.Sprint("n", 1+i%3), http.MethodPut, "kv/"+key, fmt.Sprint(i+1)) })
		}
		writes.Wait()
		assert.Len(t, a.timeline("n2", key, ""), writers+1)
	})
}

func TestChangesIncludeTransactionsAfterABlackout(t *testing.T) {
	withBucket(t, linearizableWithHistory, func(t *testing.T, a *apiTest) {
		const transaction = `[{"bucket":"b","put":"x","value":1},{"bucket":"b","put":"y","value":1}]`
		a.ok("n1", http.MethodPost, "txn", transaction)
		a.do("wait 1s", "slow-disk all 20ms")
		since := markTime()
		a.ok("n1", http.MethodPost, "txn", transaction)
		a.do("blackout all")
		a.restart("n1")
		a.restart("n2")
		require.ElementsMatch(t, []string{"x", "y"}, a.listedKeys("n2", "changed_since="+since))
	})
}

func TestHistoryAddsNoRoundTrips(t *testing.T) {
	t.Parallel()
	types := map[string]string{"siblings": `"resolve":"siblings"`, "lww": `"resolve":"lww"`, "linearizable": `"consistency":"linearizable"`}
	for name, settings := range types {
		t.Run(name, func(t *testing.T) {
			withAPI(t, nil, func(t *testing.T, a *apiTest) {
				m := newMeanTest(a, 3)
				means := map[string][]float64{}
				for _, keep := range []string{"0s", "1h"} {
					a.ok("n1", http.MethodPut, "buckets/"+keep, fmt.Sprintf(`{%s,"keep_history":%q,"group":"/"}`, settings, keep))
					a.do("wait 5s")
					for range 3 { // insert, and overwrite twice
						means[keep] = append(means[keep], m.meanTrips(func(m *meanTest, i int) {
							m.ok(m.nodeFor(i+len(means[keep])), http.MethodPut, fmt.Sprintf("kv/%s/%d/%d", keep, i%tripGroups, i), "1")
						}))
					}
				}
				t.Logf("round trips: %.2f without history, %.2f with it", means["0s"], means["1h"])
				assert.InDeltaSlice(t, means["0s"][1:], means["1h"][1:], 0.05)
			})
		})
	}
}
