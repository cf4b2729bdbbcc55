package node

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	leveldb "github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/ring"
)

const (
	resendEvent = "writes resent after a distributor failed"

	// oneRoundTrip is more than one round trip between regions takes, and less than two.
	oneRoundTrip = 3 * simRegionDelay
)

// resendCounter counts a coordinator's resends as events of the simulation, which outlast a crash.
type resendCounter struct {
	quorum.Observer
	s *simulation
}

func (r resendCounter) Event(event quorum.Event, n int) {
	if event == quorum.EventRegionResend {
		r.s.countEvent(resendEvent)
	}
	r.Observer.Event(event, n)
}

// bytesBetweenRegions returns the bytes of the peer protocol that have crossed regions, in both
// directions. That includes anti-entropy, hints and heartbeats.
func (s *simulation) bytesBetweenRegions() (total uint64) {
	for _, h := range s.up() {
		for _, stats := range h.running().client.Stats() {
			if s.crossesRegions(h.name, s.nameOf(stats.Peer)) {
				total += stats.BytesIn + stats.BytesOut
			}
		}
	}
	return total
}

// randomDocument returns a JSON object of the given size with random content.
func randomDocument(seed, size int) string {
	raw := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(raw) // it never fails
	return `{"v":"` + base64.RawURLEncoding.EncodeToString(raw)[:size-len(`{"v":""}`)] + `"}`
}

// warmUp lets some nodes measure the latency of all others.
func (a *apiTest) warmUp(nodes ...string) {
	for _, node := range nodes {
		for i := range 30 {
			a.ok(node, "PUT", fmt.Sprint("kv/warm/k", i, "?w=all"), "1")
		}
	}
}

// putBatch writes a value to three keys in one batch, and returns the keys.
func (a *apiTest) putBatch(path, prefix, value string) (keys []string) {
	var operations []string
	for i := range 3 {
		keys = append(keys, fmt.Sprint(prefix, "-", i))
		operations = append(operations, fmt.Sprintf(`{"put":%q,"value":%s}`, keys[i], value))
	}
	r := a.call("n1", "POST", path, "["+strings.Join(operations, ",")+"]")
	assert.Equal(a.t, len(keys), strings.Count(r.Body, `"status":200`), r.Body)
	return keys
}

func TestWriteCrossesRegionsOnce(t *testing.T) {
	race.SkipSlow(t)
	const size = 10_000
	for _, c := range []struct {
		name, regions, settings string
		batches, readReplica    bool
		quick                   bool
		most                    float64 // bytes between regions for each byte written
	}{
		{name: "local", regions: "eu=3 us=3", settings: localSettings, most: 1.3, quick: true},
		{name: "quorum", regions: "eu=3 us=3", settings: `{}`, most: 1.3},
		{name: "lww", regions: "eu=3 us=3", settings: `{"resolve":"lww"}`, most: 1.3},
		{name: "merge", regions: "eu=3 us=3", settings: mergeSettings, most: 1.3},
		{name: "batches", regions: "eu=3 us=5", settings: `{}`, batches: true, most: 1.3},
		{name: "three regions", regions: "eu=3 us=3 ap=3", settings: localSettings, most: 2 * 1.3},
		{name: "linearizable", regions: "eu=3 us=3", settings: linearizableSettings, readReplica: true, most: 1.3},
		{name: "linearizable in two primaries", regions: "eu=3 us=3", settings: linearizableSettings, most: 1.3},
	} {
		t.Run(c.name, func(t *testing.T) {
			if !c.quick {
				effort.Require(t, effort.Full)
			}
			withAPI(t, []string{"regions " + c.regions}, func(t *testing.T, a *apiTest) {
				if c.readReplica {
					a.change("region set us replica")
				}
				a.createBucket("b", c.settings)
				a.warmUp("n1", "n2", "n3")

				// This takes longer than a round of anti-entropy, and writes each key twice.
				before := a.s.bytesBetweenRegions()
				written := 0
				pace := time.Tick(100 * time.Millisecond)
				for i := range 120 {
					key := fmt.Sprint("k", i%60)
					if c.batches {
						written += size * len(a.putBatch("kv/b", key, randomDocument(i, size)))
					} else {
						a.ok("n1", "PUT", "kv/b/"+key, randomDocument(i, size), "Content-Type", "application/json")
						written += size
					}
					<-pace
				}
				a.do("wait 200ms")

				ratio := float64(a.s.bytesBetweenRegions()-before) / float64(written)
				t.Logf("%.2f bytes between regions for each byte written", ratio)
				assert.Greater(t, ratio, 1.0)
				assert.Less(t, ratio, c.most)
				assert.Empty(t, a.s.replicaDifference())
				assert.Zero(t, a.s.seen()[resendEvent])
				assert.Zero(t, a.s.seen()["hints delivered"])
			})
		})
	}
}

// withDistributors runs a test in which n1 writes to n4, n5 and n6 in another region. Nothing but the
// write itself can deliver an object.
func withDistributors(t *testing.T, test func(t *testing.T, a *apiTest)) {
	race.SkipSlow(t)
	withAPI(t, []string{"set exchange=off hints=off", "regions eu=3 us=3"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", `{}`)
		a.warmUp("n1")
		test(t, a)
	})
}

// burst is the result of writeBurst.
type burst struct {
	keys    []string
	slowest time.Duration
	acks    map[string]int // of the single writes, by node, according to their receipts
}

// writeBurst sends enough single writes and batches at once that every replica distributes some. All
// must succeed.
func (a *apiTest) writeBurst(prefix, query string) burst {
	b := burst{acks: map[string]int{}}
	var mu sync.Mutex
	var writes sync.WaitGroup
	began := time.Now()
	for i := range 12 {
		key := fmt.Sprint(prefix, i)
		value := randomDocument(i, 600)
		writes.Go(func() {
			keys := a.putBatch("kv/b?"+query, key, value)
			mu.Lock()
			defer mu.Unlock()
			b.keys = append(b.keys, keys...)
		})
		writes.Go(func() {
			r := a.call("n1", "PUT", "kv/b/"+key+"?receipt=full&"+query, value)
			assert.Equal(a.t, http.StatusOK, r.Status, r.Body)
			var response struct{ Receipt api.Receipt }
			assert.NoError(a.t, json.Unmarshal([]byte(r.Body), &response))
			mu.Lock()
			defer mu.Unlock()
			b.keys = append(b.keys, key)
			for _, replica := range response.Receipt.Replicas {
				if replica.OK {
					b.acks[replica.Node]++
				}
			}
		})
	}
	writes.Wait()
	b.slowest = time.Since(began)
	return b
}

// wantStored checks that the stores of some nodes hold keys of the bucket b.
func (a *apiTest) wantStored(keys []string, nodes ...string) {
	a.t.Helper()
	for _, node := range nodes {
		h, err := a.s.host(node)
		require.NoError(a.t, err)
		for _, key := range keys {
			object, _, err := h.running().store.Get(ring.NewKey("b", key))
			require.NoError(a.t, err)
			require.NotEmpty(a.t, object, "%s on %s", key, node)
		}
	}
}

func TestDistributorFails(t *testing.T) {
	for _, fault := range []string{"power n4", "crash n4", "pause n4", "slow n4 2s", "cut n1 n4"} {
		name, _, _ := strings.Cut(fault, " ")
		t.Run(name, func(t *testing.T) {
			if name != "power" {
				effort.Require(t, effort.Full)
			}
			withDistributors(t, func(t *testing.T, a *apiTest) {
				a.do(fault)
				if name != "crash" { // these writes would open its circuit breaker
					hurried := a.writeBurst("hurried", "w=each&timeout=200ms")
					assert.Less(t, hurried.slowest, oneRoundTrip, "writes without the time for a resend")
				}

				first := a.writeBurst("first", "w=each")
				assert.Less(t, first.slowest, 3*oneRoundTrip)
				assert.Zero(t, first.acks["n4"])
				assert.NotZero(t, first.acks["n5"])
				assert.NotZero(t, a.s.seen()[resendEvent])

				later := a.writeBurst("later", "w=each")
				assert.Less(t, later.slowest, oneRoundTrip, "writes after the failure was noticed")
				assert.NotRegexp(t, "for n[56]", a.s.hints())
				a.wantStored(append(first.keys, later.keys...), "n5", "n6")
			})
		})
	}
}

func TestDistributorCannotReachItsNeighbors(t *testing.T) {
	withDistributors(t, func(t *testing.T, a *apiTest) {
		a.do("cut n4 n5", "cut n4 n6", "cut n5 n6")
		local := a.writeBurst("local", "w=local")
		assert.Less(t, local.slowest, localLatency)
		a.writeBurst("all", "w=all")
		a.do("wait 1500ms")
		a.wantStored(local.keys, "n4", "n5", "n6")
		assert.Empty(t, a.s.hints())
	})
}

func TestDistributorDoesNotDependOnItsDisk(t *testing.T) {
	for _, fault := range []string{"stalled", "full"} {
		t.Run(fault, func(t *testing.T) {
			withDistributors(t, func(t *testing.T, a *apiTest) {
				n4, err := a.s.host("n4")
				require.NoError(t, err)
				if fault == "full" {
					a.do("full n4")
					n4.disk.SetCapacity(1) // the fault leaves room for a few small writes
					a.do("wait 3s")
				} else {
					resume := make(chan struct{})
					defer close(resume)
					n4.disk.Inject(func(op memdisk.Op, _ leveldb.FileDesc) error {
						if op == memdisk.OpSync {
							<-resume
						}
						return nil
					})
				}

				b := a.writeBurst("k", "w=each")
				assert.Less(t, b.slowest, oneRoundTrip)
				assert.Zero(t, b.acks["n4"])
				assert.Zero(t, a.s.seen()[resendEvent])
				a.do("blackout n5 n6")
				a.wantStored(b.keys, "n5", "n6")
			})
		})
	}
}

// The delay is too short for a resend, so only the measured latencies can reveal it.
func TestSlightlySlowDistributorIsAvoided(t *testing.T) {
	withDistributors(t, func(t *testing.T, a *apiTest) {
		a.do("slow n4 80ms")
		for i := range 40 {
			a.ok("n1", "PUT", fmt.Sprint("kv/b/k", i, "?w=each"), randomDocument(i, 600))
		}
		assert.Less(t, a.writeBurst("later", "w=each").slowest, oneRoundTrip)
		assert.Zero(t, a.s.seen()[resendEvent])
	})
}

func TestLagAndHintsWithDistributors(t *testing.T) {
	effort.Require(t, effort.Full)
	withReadReplica(t, func(t *testing.T, l *lagTest) {
		l.value = randomDocument(0, 600)
		l.do("cut n4 n5", "cut n4 n6")
		worst := l.run(4 * time.Second)
		assert.Greater(t, worst.real, 500*time.Millisecond, "writes wait for their copies")
		assert.Less(t, worst.inPrimary, 2*time.Second, "resent writes do not count as missed")

		l.do("heal", "wait 15s", "crash n4", "wait 15s")
		l.writeBurst("missed", "w=local")
		l.want("a replica is dead", l.run(time.Second), 0, 400*time.Millisecond)
		assert.Equal(t, "n1 keeps 52 for n4", l.s.hints())
	})
}
