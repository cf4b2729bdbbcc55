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
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/txn"
)

// In these tests, all transactions share the key "0" of the bucket "b". The figures are in virtual time.

// busyMinShare is the share of the best commit rate that a key must keep under overload.
const busyMinShare = 0.7

// busySender sends one request as a numbered client, and reports whether it has succeeded.
type busySender func(client int) bool

// busyLoad is a number of clients that send requests until stop is called.
type busyLoad struct {
	stop func()

	mu        sync.Mutex
	latencies []time.Duration // of the successful requests
	failures  int
}

func startBusyLoad(t *testing.T, clients int, send busySender) *busyLoad {
	ctx, cancel := context.WithCancel(t.Context())
	var group sync.WaitGroup
	load := &busyLoad{stop: func() {
		cancel()
		group.Wait()
	}}
	for i := range clients {
		group.Go(func() {
			for ctx.Err() == nil {
				start := time.Now()
				succeeded := send(i)
				load.record(succeeded, time.Since(start))
				if !succeeded {
					_ = pacing.Sleep(ctx, rand.N(200*time.Millisecond)) // the loop checks ctx
				}
			}
		})
	}
	return load
}

func (l *busyLoad) record(succeeded bool, latency time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !succeeded {
		l.failures++
		return
	}
	l.latencies = append(l.latencies, latency)
}

func (l *busyLoad) successes() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.latencies)
}

// rate waits, and then returns the successes per second during a window.
func (l *busyLoad) rate(wait, window time.Duration) float64 {
	time.Sleep(wait)
	before := l.successes()
	time.Sleep(window)
	return float64(l.successes()-before) / window.Seconds()
}

// busyBestRate returns the highest rate of several numbers of clients, which do not overload the key.
func busyBestRate(t *testing.T, send busySender, window time.Duration, clientCounts ...int) (best float64) {
	for _, clients := range clientCounts {
		load := startBusyLoad(t, clients, send)
		best = max(best, load.rate(window/4, window))
		load.stop()
	}
	require.Positive(t, best, "commits per second without overload")
	return best
}

func (a *apiTest) busyNode(client int) string { return a.s.hosts[client%len(a.s.hosts)].name }

// busyHTTP returns clients that use plain HTTP with a query, and hang up after some time.
func (a *apiTest) busyHTTP(query string, patience time.Duration) busySender {
	impatient := *a
	impatient.http = &http.Client{Transport: a.http.Transport, Timeout: patience}
	return func(i int) bool {
		return impatient.call(a.busyNode(i), http.MethodPost, "txn"+query, txnOnKeys(api.TxnPatch, []int{0, 10 + i})).Status == http.StatusOK
	}
}

// busyGoClients returns up to 64 clients that hedge and retry until their context ends.
func (a *apiTest) busyGoClients(patience time.Duration) busySender {
	var clients []*client.Client
	for i := range 64 {
		clients = append(clients, a.client().Prefer(i%len(a.s.hosts)))
	}
	increment := func(key int) api.TxnOperation {
		return api.TxnOperation{Action: api.TxnPatch, Bucket: "b", Key: api.Key(strconv.Itoa(key)), Value: api.Value{Data: []byte(`{"n":{"$add":1}}`)}}
	}
	return func(i int) bool {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		_, err := clients[i].Commit(ctx, []api.TxnOperation{increment(0), increment(10 + i)})
		return err == nil
	}
}

func TestBusyKeyWithImpatientClients(t *testing.T) {
	for name, newSender := range map[string]func(*apiTest) busySender{
		"timeout":   func(a *apiTest) busySender { return a.busyHTTP("?timeout=1s", time.Minute) },
		"hang up":   func(a *apiTest) busySender { return a.busyHTTP("", time.Second) },
		"Go client": func(a *apiTest) busySender { return a.busyGoClients(time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			if name != "hang up" {
				effort.Require(t, effort.Full)
			}
			withDistantNodes(t, func(t *testing.T, a *apiTest) {
				send := newSender(a)
				best := busyBestRate(t, send, time.Second/2, 3, 12)
				load := startBusyLoad(t, 64, send)
				defer load.stop()
				wantRate := func(when string) {
					rate := load.rate(3*time.Second, effort.Pick(time.Second, 2*time.Second))
					t.Logf("%s: %.0f commits per second, against %.0f at best", when, rate, best)
					assert.GreaterOrEqual(t, rate, busyMinShare*best, "commits per second from 3 s %s", when)
				}
				wantRate("after the start")

				owners := a.owners("b", "0")
				for _, node := range owners {
					a.do("pause " + node + " for 1500ms")
				}
				time.Sleep(1500 * time.Millisecond)
				wantRate("after a stall")
				for _, node := range effort.Pick(nil, []string{owners[2], owners[0]}) {
					a.do("crash " + node + " for 1s")
					time.Sleep(time.Second)
					wantRate("after a restart of " + node)
				}
			})
		})
	}
}

func TestBusyKeyInDistantRegions(t *testing.T) {
	effort.Require(t, effort.Full)
	const roundTrip = 160 * time.Millisecond
	for name, newSender := range map[string]func(*apiTest) busySender{
		"default timeout": func(a *apiTest) busySender { return a.busyHTTP("", time.Minute) },
		"short timeout":   func(a *apiTest) busySender { return a.busyHTTP("?timeout=2s", time.Minute) },
		"long timeout":    func(a *apiTest) busySender { return a.busyHTTP("?timeout=1m", 2*time.Minute) },
		"Go client":       func(a *apiTest) busySender { return a.busyGoClients(time.Minute) },
	} {
		t.Run(name, func(t *testing.T) {
			withAPI(t, []string{"regions eu=3 us=3"}, func(t *testing.T, a *apiTest) {
				a.createBucket("b", linearizableSettings)
				require.Equal(t, "200", a.incrementAll("n1", rand.Perm(50)).summary())
				for _, h := range a.s.hosts { // this delays the messages within a region too
					a.s.delayPeers(h.name, (roundTrip-2*simRegionDelay)/4)
				}
				leader := a.busyLeader()
				send := newSender(a)

				// The rate of a few clients varies by a third from one start to the next, so the baseline is a mean.
				const samples = 3
				var best float64
				for range samples {
					best += busyBestRate(t, send, 15*time.Second, 4, 6) / samples
					time.Sleep(6 * time.Second) // so that the next sample uses new transaction slots
				}

				load := startBusyLoad(t, 32, send)
				reads := startBusyLoad(t, 1, func(int) bool {
					return a.call(a.busyNode(rand.N(6)), http.MethodGet, "kv/b/0", "").Status == http.StatusOK
				})
				rate := load.rate(10*time.Second, 80*time.Second)
				reads.stop()
				load.stop()
				require.NotEmpty(t, reads.latencies, "successful reads")
				t.Logf("%.2f commits per second, against %.2f at best; the slowest read took %v", rate, best, slices.Max(reads.latencies))
				minShare := busyMinShare
				if name == "short timeout" { // a transaction needs half of it even without waiting
					minShare = 0.5
				}
				assert.GreaterOrEqual(t, rate, minShare*best, "commits per second")
				assert.Zero(t, reads.failures, "failed reads")
				assert.Equal(t, leader, a.busyLeader(), "the leader of the key")
			})
		})
	}
}

func (a *apiTest) busyWaiters() (count int) {
	for _, h := range a.s.hosts {
		count += h.running().coordinator.Linearizable().LockWaiters() + h.running().transactions.Stats().Waiting
	}
	return count
}

func (a *apiTest) busyLeader() string {
	var written struct{ Receipt api.Receipt }
	a.decode(a.ok("n1", http.MethodPatch, "kv/b/0", `{"n":{"$add":1}}`), &written)
	require.NotEmpty(a.t, written.Receipt.Coordinator)
	return written.Receipt.Coordinator
}

func TestBusyKeyOutlivesACoordinator(t *testing.T) {
	for _, fault := range effort.Pick([]string{"power"}, []string{"power", "crash", "pause", "isolate"}) {
		t.Run(fault, func(t *testing.T) {
			withDistantNodes(t, func(t *testing.T, a *apiTest) {
				owners := a.owners("b", "0")
				victim := owners[1]
				load := startBusyLoad(t, 32, func(i int) bool {
					return a.call(victim, http.MethodPost, "txn?timeout=1m", txnOnKeys(api.TxnPatch, []int{0, 10 + i})).Status == http.StatusOK
				})
				defer load.stop()
				time.Sleep(time.Second / 2)
				require.Greater(t, a.busyWaiters(), 16, "queued requests")

				a.do(fault + " " + victim + " for 4s")
				start := time.Now()
				a.ok(owners[0], http.MethodGet, "kv/b/0", "")
				a.ok(owners[0], http.MethodPatch, "kv/b/0", `{"n":{"$add":1}}`)
				t.Log("usable after", time.Since(start))
				assert.Less(t, time.Since(start), 3*time.Second, "time until the key is usable")
			})
		})
	}
}

// The queue of 64 writers takes more than 500 ms, and each of them holds the key for about 10 ms.
func TestBusyKeyDoesNotDelayReads(t *testing.T) {
	withDistantNodes(t, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "kv/flags/shop", "1")
		poll := func(path string) apiResponse {
			return a.call("n1", http.MethodGet, path+"?wait=10s", "", "If-None-Match", `"none"`)
		}
		writers := startBusyLoad(t, 64, a.busyHTTP("", time.Minute))
		defer writers.stop()
		watchers := startBusyLoad(t, 100, func(int) bool {
			time.Sleep(rand.N(400 * time.Millisecond))
			return poll("kv/b/0").Status == http.StatusOK
		})
		defer watchers.stop()
		time.Sleep(time.Second / 2)

		for name, read := range map[string]func() apiResponse{
			"GET":                         func() apiResponse { return a.call("n1", http.MethodGet, "kv/b/0", "") },
			"snapshot":                    func() apiResponse { return a.call("n2", http.MethodPost, "txn", txnOnKeys(api.TxnGet, []int{0, 1, 2})) },
			"long poll in another bucket": func() apiResponse { return poll("kv/flags/shop") },
		} {
			start := time.Now()
			assert.Equal(t, http.StatusOK, read().Status, name)
			t.Log(name, time.Since(start))
			assert.Less(t, time.Since(start), 200*time.Millisecond, name)
		}
	})
}

func TestBusyKeyIsNamed(t *testing.T) {
	withDistantNodes(t, func(t *testing.T, a *apiTest) {
		load := startBusyLoad(t, 64, a.busyHTTP("", time.Minute))
		defer load.stop()
		time.Sleep(100 * time.Millisecond)
		for _, response := range []apiResponse{
			a.call("n1", http.MethodPost, "txn?timeout=150ms", txnOnKeys(api.TxnPatch, []int{1, 0, 2})),
			a.call("n2", http.MethodPut, "kv/b/0?timeout=60ms", "{}"),
		} {
			assert.Contains(t, response.summary(), api.CodeContention)
			assert.Contains(t, response.Detail, `key "0" of bucket b`)
		}
		assert.Regexp(t, `waiting too long for a busy key.* bucket=b key=sha256:5fec waiters=`, a.s.log.String())
	})
}

func TestTxnLeavesLargeValuesAlone(t *testing.T) {
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		for key := range 3 {
			r.ok("n1", http.MethodPut, fmt.Sprint("kv/b/", key), strings.Repeat("x", api.MaxTxnReadBytes/3+1))
		}
		r.ok("n1", http.MethodPost, "txn", txnOnKeys(api.TxnGet, []int{0, 3}))
		assert.Len(t, r.others.sent("lock"), 1, "locks for a read with one missing key")

		refused := r.call("n1", http.MethodPost, "txn", txnOnKeys(api.TxnDelete, []int{0, 1, 2}))
		assert.Equal(t, http.StatusRequestEntityTooLarge, refused.Status)
		time.Sleep(time.Second)
		assert.Len(t, r.others.sent("release"), 1, "a transaction that is too large must add no release")

		r.ok("n1", http.MethodPost, "txn", txnOnKeys(api.TxnDelete, []int{0, 3, 4}))
	})
}

func TestHedgedTxnWaitsForTheOriginal(t *testing.T) {
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		req := r.increment("x", "y")
		req.Token = &txn.Token{Name: "order"}
		hedged := make(chan txn.Result, 1)
		r.coordinator.before("commit", func() {
			go func() { hedged <- r.transactElsewhere(req) }()
			time.Sleep(3 * time.Second)
			assert.Equal(t, 1, r.busyWaiters(), "the copy must wait only for the token")
		})
		assert.Equal(t, 1, r.mustTransact(req).Receipt.Attempts, "attempts of the original")
		assert.True(t, (<-hedged).Replayed, "the copy must be a replay")
		r.want(11, 1)
	})
}

// withLongQueue runs a test while each transaction on the busy key takes about 60 ms.
func withLongQueue(t *testing.T, test func(t *testing.T, a *apiTest)) {
	withDistantNodes(t, func(t *testing.T, a *apiTest) {
		for _, h := range a.s.hosts {
			a.s.delayPeers(h.name, 5*time.Millisecond)
		}
		test(t, a)
	})
}

func TestBusyKeyWithAQueueBeyondThePatience(t *testing.T) {
	withLongQueue(t, func(t *testing.T, a *apiTest) {
		send := a.busyHTTP("", time.Second)
		best := busyBestRate(t, send, 2*time.Second, 3)
		load := startBusyLoad(t, 64, send)
		defer load.stop()
		rate := load.rate(3*time.Second, 5*time.Second)
		t.Logf("%.1f commits per second, against %.1f at best", rate, best)
		assert.GreaterOrEqual(t, rate, busyMinShare*best, "commits per second")
	})
}

func TestBusyKeyDoesNotHarmThoseWhoWait(t *testing.T) {
	withLongQueue(t, func(t *testing.T, a *apiTest) {
		load := startBusyLoad(t, 32, a.busyHTTP("", time.Minute))
		defer load.stop()
		time.Sleep(time.Second)

		a.ok("n1", http.MethodPost, "txn", `[{"bucket":"b","patch":"0","value":{"x":1}},{"bucket":"b","put":"lease","value":1,"ttl":"1s"}]`)
		assert.Equal(t, "200", a.call("n1", http.MethodGet, "kv/b/lease", "").summary(), "waiting must not use up a TTL")
		assert.Equal(t, "200", a.call("n1", http.MethodPost, "txn", txnOnKeys(api.TxnGet, rand.Perm(45))).summary(), "a snapshot of the keys of all waiters")
	})
}

func TestBusyKeyWithAFullQueueAllowsReplays(t *testing.T) {
	withLongQueue(t, func(t *testing.T, a *apiTest) {
		leader := a.busyLeader()
		sendOrders := func() {
			for order := range 5 {
				a.ok(leader, http.MethodPost, "txn", txnOnKeys(api.TxnPatch, []int{0, 1}), "Idempotency-Key", strconv.Itoa(order))
			}
		}
		sendOrders()
		load := startBusyLoad(t, 900, a.busyHTTP("?timeout=3s", time.Minute))
		defer load.stop()
		time.Sleep(time.Second / 2)
		require.Greater(t, a.busyWaiters(), 700, "queued requests")
		sendOrders()
	})
}

// Other nodes, or single writes, can fill the leader's queue.
func TestBusyKeyWithAFullLeaderIsRarelyTried(t *testing.T) {
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		r.coordinator.set(func(m txnMessage) *request.Error {
			if m.kind == "lock" {
				return quorum.QueueFullError(m.key, "its queue is full")
			}
			return m.deliver()
		})
		load := startBusyLoad(t, 64, func(int) bool {
			_, err := r.manager.Transact(t.Context(), r.increment("x"))
			return err == nil
		})
		defer load.stop()
		time.Sleep(time.Second)
		assert.LessOrEqual(t, len(r.coordinator.sent("lock")), 20, "attempts in a second")
	})
}

func TestRefusedLockDoesNotDelayOtherKeys(t *testing.T) {
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		r.coordinator.set(func(m txnMessage) *request.Error {
			if m.kind != "lock" {
				return m.deliver()
			}
			if m.key.Name == "shared" {
				return request.ContentionError(m.key)
			}
			return quorum.QueueFullError(m.key, "its queue is full")
		})
		for i := range 4 {
			_, err := r.transact(r.increment("shared", fmt.Sprint(i)), time.Second)
			require.ErrorContains(t, err, "its queue is full")
		}

		r.coordinator.set(func(m txnMessage) *request.Error { return m.deliver() })
		began := time.Now()
		r.mustTransact(r.increment("shared"))
		assert.Less(t, time.Since(began), 100*time.Millisecond)
	})
}

func TestShortTimeoutSurvivesASilentLeader(t *testing.T) {
	withDistantNodes(t, func(t *testing.T, a *apiTest) {
		owners := a.owners("b", "0")
		a.do("pause " + owners[0] + " for 2s")
		a.ok(owners[1], http.MethodPut, "kv/b/0?timeout=1s", "{}", "Idempotency-Key", uuidAt(time.Now()))
	})
}

func TestImpatientClientsFindASilentLeader(t *testing.T) {
	withDistantNodes(t, func(t *testing.T, a *apiTest) {
		owners := a.owners("b", "0")
		write := func() string { return a.call(owners[1], http.MethodPut, "kv/b/0?timeout=100ms", "{}").summary() }
		a.do("pause " + owners[0] + " for 2s")
		require.Contains(t, write(), api.CodeQuorumTimeout, "the first write")
		time.Sleep(300 * time.Millisecond)
		assert.Equal(t, "200", write(), "a write after the leader has been probed")
	})
}

// A timeout that is shorter than a round trip says nothing about the nodes that have not responded yet.
func TestShortTimeoutsDoNotHarmOtherClients(t *testing.T) {
	for method, body := range map[string]string{http.MethodGet: "", http.MethodPut: "{}"} {
		t.Run(method, func(t *testing.T) {
			withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
				for _, h := range a.s.hosts {
					a.s.delayPeers(h.name, 40*time.Millisecond)
				}
				leader := a.busyLeader()
				follower := a.owners("b", "0")[1]
				for range 20 {
					response := a.call(follower, method, "kv/b/0?timeout=30ms", body)
					assert.Contains(t, response.summary(), api.CodeQuorumTimeout, "a request with a short timeout")
				}
				assert.Equal(t, "200", a.call(follower, http.MethodGet, "kv/b/0", "").summary(), "a read with enough time")
				assert.Equal(t, leader, a.busyLeader(), "the leader of the key")
			})
		})
	}
}

func TestTxnReadOfAMissingKeyIsNoEvent(t *testing.T) {
	withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
		events := make(chan string, 1)
		go func() { events <- a.call("n1", http.MethodGet, "watch/b?wait=5s", "").Body }()
		time.Sleep(2 * time.Second)
		a.ok("n1", http.MethodPost, "txn", txnOnKeys(api.TxnGet, []int{1, 2}))
		a.ok("n1", http.MethodPost, "txn", txnOnKeys(api.TxnGet, []int{3}))
		a.ok("n1", http.MethodPut, "kv/b/written", "1")
		body := <-events
		assert.Equal(t, 1, strings.Count(body, `"key":`), body)
	})
}

func TestCanceledSnapshotsDoNotBlockWriters(t *testing.T) {
	withDistantNodes(t, func(t *testing.T, a *apiTest) {
		impatient := *a
		impatient.http = &http.Client{Transport: a.http.Transport, Timeout: 15 * time.Millisecond}
		var readers sync.WaitGroup
		for i := range 100 {
			readers.Go(func() {
				impatient.call(a.busyNode(i), http.MethodPost, "txn", txnOnKeys(api.TxnGet, []int{0, 1000 + i}))
			})
		}
		readers.Wait()
		a.ok("n1", http.MethodPatch, "kv/b/0?timeout=200ms", `{"n":{"$add":1}}`)
	})
}

func TestTxnIdempotencyKeyMayHaveQuotes(t *testing.T) {
	withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
		for _, key := range []string{`order`, `"order"`} {
			a.ok("n1", http.MethodPost, "txn", txnOnKeys(api.TxnPatch, []int{0}), "Idempotency-Key", key)
		}
		a.wantValue("n1", "kv/b/0", `{"n":1}`)
	})
}

// With a fast network, the fsyncs of the lock, the commit and the release limit a busy key. Those of the leader
// and the forwarder must overlap, or else a commit would take four.
func TestBusyKeyWaitsForThreeFsyncs(t *testing.T) {
	const (
		fsync    = 10 * time.Millisecond
		duration = 600 * fsync
	)
	withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
		a.do(fmt.Sprint("slow-disk all ", fsync))
		end := time.Now().Add(duration)
		var commits atomic.Int64
		var clients sync.WaitGroup
		for i := range 15 {
			clients.Go(func() {
				body := fmt.Sprintf(`[{"bucket":"b","patch":"hot","value":{"n":{"$add":1}}},{"bucket":"b","put":"own%d","value":1}]`, i)
				for turn := i; time.Now().Before(end); turn++ {
					response := a.call(fmt.Sprint("n", 1+turn%3), http.MethodPost, "txn", body)
					if response.Status == http.StatusOK && time.Now().Before(end) {
						commits.Add(1)
					}
				}
			})
		}
		clients.Wait()
		t.Logf("%d commits in the time of %d fsyncs", commits.Load(), duration/fsync)
		assert.Less(t, float64(duration/fsync)/float64(commits.Load()), 3.7, "fsyncs for each commit")
	})
}
