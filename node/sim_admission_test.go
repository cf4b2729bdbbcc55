package node

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	leveldb "github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/admission"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/internal/test/race"
)

// Backlogs at which a replica refuses large writes, and all writes.
const (
	refusesLarge = admission.StopsLarge + 6
	refusesAll   = admission.StopsAll + 6
)

// pretendBacklog raises the backlog of some nodes, and waits until their peers know.
func (a *apiTest) pretendBacklog(backlog admission.Backlog, nodes ...string) {
	for _, node := range nodes {
		h, err := a.s.host(node)
		require.NoError(a.t, err)
		h.leastBacklog.Store(int64(backlog))
	}
	time.Sleep(4 * time.Second)
}

// slowCompactions makes tables slow to write, and leaves the journal fast.
func slowCompactions(perWrite time.Duration, hosts ...*simHost) {
	for _, h := range hosts {
		h.disk.Inject(func(op memdisk.Op, fd leveldb.FileDesc) error {
			if op == memdisk.OpWrite && fd.Type == leveldb.TypeTable {
				time.Sleep(perWrite)
			}
			return nil
		})
	}
}

// withSmallStores is withBucket with volumes so small that a few megabytes fill several levels.
func withSmallStores(t *testing.T, test func(t *testing.T, a *apiTest)) {
	race.SkipSlow(t)
	withAPI(t, nil, func(t *testing.T, a *apiTest) {
		a.s.diskSize = 64 << 20
		a.do("cluster 3")
		a.createBucket("b", `{"resolve":"lww"}`)
		test(t, a)
	})
}

// I25, on real stores. The light client shares the user and the bucket of the heavy one.
func TestHeavyWriterSlowsOnlyItself(t *testing.T) {
	document := randomDocument(1, 17<<10)
	for name, upload := range map[string]func(a *apiTest, node string, id int64) apiResponse{
		"large values": func(a *apiTest, node string, id int64) apiResponse {
			return a.call(node, http.MethodPut, fmt.Sprint("kv/b/heavy", id), document)
		},
		"batches": func(a *apiTest, node string, id int64) apiResponse {
			var puts []string
			for i := range 5 {
				puts = append(puts, fmt.Sprintf(`{"put":"heavy%d-%d","value":%s}`, id, i, document[:4000]+`"}`))
			}
			return a.call(node, http.MethodPost, "kv/b", "["+strings.Join(puts, ",")+"]")
		},
	} {
		t.Run(name, func(t *testing.T) {
			withSmallStores(t, func(t *testing.T, a *apiTest) {
				hosts := a.s.present()
				slowCompactions(4*time.Millisecond, hosts...)
				end := time.Now().Add(5 * time.Second)
				var uploads atomic.Int64
				var heavy sync.WaitGroup
				for i := range 3 {
					heavy.Go(func() {
						for time.Now().Before(end) {
							response := upload(a, hosts[i].name, uploads.Add(1))
							if !assert.Contains(t, []string{"200", "503 overloaded not_applied"}, response.summary(), response.Detail) {
								return
							}
						}
					})
				}

				var slowest time.Duration
				var highest admission.Backlog
				for i := 0; time.Now().Before(end); i++ {
					h := hosts[i%3]
					start := time.Now()
					response := a.call(h.name, http.MethodPut, fmt.Sprint("kv/b/light", i), "1")
					assert.Equal(t, "200", response.summary(), response.Detail)
					slowest = max(slowest, time.Since(start))
					highest = max(highest, h.running().store.Backlog())
					time.Sleep(20 * time.Millisecond)
				}
				heavy.Wait()

				assert.Less(t, slowest, 500*time.Millisecond, "the slowest small write")
				assert.Less(t, highest, refusesAll, "the highest backlog")
				assert.Greater(t, uploads.Load(), int64(100), "uploads")
				for _, h := range hosts {
					assert.Zero(t, h.running().store.Stats().WriteDelays, "delays by goleveldb on %s", h.name)
					assert.Positive(t, h.running().coordinator.AdmissionStats().Waited, "waiting time on %s", h.name)
				}
			})
		})
	}
}

func TestBackgroundWritesPassAdmissionControl(t *testing.T) {
	const size = 20 << 10
	for name, script := range map[string]struct{ before, after []string }{
		"transfer":      {[]string{"cluster 2 spare=1"}, []string{"start n3", "settled n1 n2 n3"}},
		"hint":          {[]string{"set exchange=off", "cluster 3", "drain n3", "wait 10s"}, []string{"start n3", "wait 30s"}},
		"pulled repair": {[]string{"set exchange=off hints=off", "cluster 3", "drain n3"}, []string{"start n3", "wait 10s", "repair n3"}},
		"pushed repair": {[]string{"set exchange=off hints=off", "cluster 3", "drain n3"}, []string{"start n3", "wait 10s", "repair n1"}},
	} {
		t.Run(name, func(t *testing.T) {
			withAPI(t, script.before, func(t *testing.T, a *apiTest) {
				a.ok("n1", http.MethodPut, "kv/b/k", randomDocument(1, size))
				a.do(script.after...)
				a.wantStored([]string{"k"}, "n3")
				assert.GreaterOrEqual(t, a.s.hosts[2].admittedRepairs.Load(), int64(size))
			})
		})
	}
}

func TestWaitingUploadsLeaveMemoryForOthers(t *testing.T) {
	withAPI(t, []string{"cluster 1"}, func(t *testing.T, a *apiTest) {
		a.pretendBacklog(admission.StopsLarge, "n1")
		document := randomDocument(1, 1<<20)
		var uploads sync.WaitGroup
		defer uploads.Wait()
		for i := range 32 {
			uploads.Go(func() { a.call("n1", http.MethodPut, fmt.Sprint("kv/files/", i), document) })
			time.Sleep(10 * time.Millisecond)
		}
		memory := a.s.hosts[0].running().memory.Client
		require.Greater(t, memory.Used(), memory.Size()*9/10, "the uploads must fill the stage")
		a.ok("n1", http.MethodPut, "kv/b/k", randomDocument(1, 15_000))
	})
}

func TestUploadLeavesMemoryForItsOwnUser(t *testing.T) {
	withAPI(t, []string{"cluster 1"}, func(t *testing.T, a *apiTest) {
		a.addUser("other", "write *")
		shop := a.addUser("shop", "write *")
		a.ok("n1", http.MethodPut, "kv/b/page", randomDocument(1, 30_000), shop...)
		a.pretendBacklog(admission.StopsLarge, "n1")
		var upload sync.WaitGroup
		defer upload.Wait()
		upload.Go(func() { a.call("n1", http.MethodPut, "kv/files/large", randomDocument(1, 13<<20), shop...) })
		time.Sleep(time.Second)

		second := a.call("n1", http.MethodPut, "kv/files/second?timeout=1s", randomDocument(1, 4<<20), shop...)
		require.Equal(t, 1, a.limitRejections("n1")["request_memory"], "the share must be full: %s", second.Detail)
		a.ok("n1", http.MethodPut, "kv/b/k", randomDocument(1, 8000), shop...)
		a.ok("n1", http.MethodGet, "kv/b/page", "", shop...)
	})
}

// n1 has no backlog itself, and with five nodes it need not be a replica.
func TestWriteThatCannotStartIsNotApplied(t *testing.T) {
	large := randomDocument(1, 20<<10)
	withAPI(t, []string{"cluster 5"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", "{}")
		a.createBucket("documents", mergeSettings)
		a.createBucket("registers", linearizableSettings)
		a.ok("n1", http.MethodPut, "kv/documents/large", large)
		a.pretendBacklog(admission.StopsLarge, "n2", "n3", "n4", "n5")

		for _, write := range []struct{ method, path, body string }{
			{http.MethodPut, "kv/b/k", large},
			{http.MethodPut, "kv/b/k?w=1", large},
			{http.MethodPut, "kv/registers/k", large},
			{http.MethodPatch, "kv/documents/k", large},
			{http.MethodPatch, "kv/documents/large", `{"n":1}`},
			{http.MethodPost, "kv/b", `[{"put":"k","value":` + large + `}]`},
			{http.MethodPost, "txn", `[{"bucket":"registers","put":"k","value":` + large + `}]`},
		} {
			response := a.call("n1", write.method, write.path, write.body)
			assert.Equal(t, "503 overloaded not_applied", response.summary(), write.path)
			assert.Equal(t, "1", response.Header.Get("Retry-After"), write.path)
			assert.Contains(t, response.Detail, "compaction cannot keep up", write.path)
		}
		for _, bucket := range []string{"b", "documents", "registers"} {
			assert.Equal(t, http.StatusNotFound, a.call("n1", http.MethodGet, "kv/"+bucket+"/k", "").Status, bucket)
			a.ok("n1", http.MethodPut, "kv/"+bucket+"/small", "{}")
		}
		a.wantPage("n1", "/v1/cluster/health", api.WarningWriteBacklog)

		a.pretendBacklog(0, "n2", "n3", "n4", "n5")
		a.ok("n1", http.MethodPut, "kv/b/k", large)
		time.Sleep(refusalWarningPeriod)
		a.wantHealthyWithoutWarnings()
	})
}

func TestSlowReplicaDelaysNoQuorumAndCatchesUp(t *testing.T) {
	large := randomDocument(1, 20<<10)
	withAPI(t, []string{"set exchange=off", "cluster 3"}, func(t *testing.T, a *apiTest) {
		a.pretendBacklog(refusesLarge, "n1")
		start := time.Now()
		keys := a.putBatch("kv/b", "batched", large)
		for _, node := range []string{"n1", "n2"} {
			response := a.ok(node, http.MethodPut, "kv/b/"+node, large)
			assert.NotEqual(t, "n1", response.Receipt.Coordinator)
			keys = append(keys, node)
		}
		a.ok("n2", http.MethodPut, "kv/b/small?w=all", "1")
		assert.Less(t, time.Since(start), 100*time.Millisecond)
		assert.Equal(t, uint64(1), a.s.hosts[0].running().store.Stats().Merges, "writes that the slow replica has stored")
		assert.Equal(t, "503 overloaded not_applied", a.call("n2", http.MethodPut, "kv/b/k?w=all", large).summary())

		a.pretendBacklog(refusesAll, "n1")
		a.wantPage("n2", "/v1/cluster/health", api.CauseCompactionBehind)
		assert.Equal(t, http.StatusConflict, a.call("n2", http.MethodGet, "cluster/safe-to-stop?node=n3", "").Status)

		a.pretendBacklog(0, "n1")
		a.do("repair n1")
		a.wantStored(keys, "n1")
	})
}

func TestSmallChangesPayForTheDocumentThatTheyRewrite(t *testing.T) {
	const backlog = 35
	const size = 200 << 10
	for _, write := range []struct{ method, path, body string }{
		{http.MethodPatch, "kv/b/k", `{"n":1}`},
		{http.MethodPost, "kv/b", `[{"patch":"k","value":{"n":1}}]`},
		{http.MethodPost, "txn", `[{"bucket":"b","patch":"k","value":{"n":1}}]`},
	} {
		t.Run(write.path, func(t *testing.T) {
			withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
				a.ok("n1", http.MethodPut, "kv/b/k", randomDocument(1, size))
				a.pretendBacklog(backlog, "n1", "n2", "n3")
				for _, h := range a.s.hosts { // two of them forward their writes
					for range 4 {
						a.ok(h.name, write.method, write.path, write.body)
					}
					assert.Positive(t, h.running().coordinator.AdmissionStats().Waited, "waiting time on %s", h.name)
				}
			})
		})
	}
}

func TestManyBucketsDoNotEscapeTheRate(t *testing.T) {
	withAPI(t, []string{"cluster 1"}, func(t *testing.T, a *apiTest) {
		a.pretendBacklog(admission.StopsLarge, "n1")
		for i := range 10 {
			a.ok("n1", http.MethodPut, fmt.Sprint("kv/tenant", i, "/k"), randomDocument(1, 15_000))
		}
		assert.Greater(t, a.s.hosts[0].running().coordinator.AdmissionStats().Waited, 100*time.Millisecond)
	})
}

// Each patch and each document is small, but the replicas would refuse the documents together.
func TestBatchOfPatchesHasCertainOutcomes(t *testing.T) {
	withBucket(t, mergeSettings, func(t *testing.T, a *apiTest) {
		var patches []string
		for i := range 10 {
			a.ok("n1", http.MethodPut, fmt.Sprint("kv/b/", i, "?w=all"), randomDocument(1, 5000))
			patches = append(patches, fmt.Sprintf(`{"patch":"%d","value":{"n":{"$add":1}}}`, i))
		}
		a.pretendBacklog(refusesLarge, "n2", "n3")
		body := a.ok("n1", http.MethodPost, "kv/b", "["+strings.Join(patches, ",")+"]").Body
		assert.Contains(t, body, `"not_applied"`)
		assert.NotContains(t, body, `"unknown"`)
	})
}

// The history of all kinds of requests stays correct, whichever nodes delay or refuse writes.
func TestChangingBacklogs(t *testing.T) {
	race.SkipSlow(t)
	backlogs := []admission.Backlog{0, 0, 40, admission.StopsLarge, admission.StopsAll, refusesAll}
	first, count := seedRange(1)
	for seed := first; seed < first+count; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withAPI(t, []string{"cluster 4 spare=1", "load clients=4 pace=100ms sums txns=2 search"}, func(t *testing.T, a *apiTest) {
				random := rand.New(rand.NewPCG(seed, 0))
				for step := range 40 {
					if step == 20 {
						a.do("start n5") // it joins automatically
					}
					a.s.hosts[random.IntN(5)].leastBacklog.Store(int64(backlogs[random.IntN(len(backlogs))]))
					a.do("wait 500ms")
				}
				a.pretendBacklog(0, "n1", "n2", "n3", "n4", "n5")
				a.settle()
				a.finishLoad()
			})
		})
	}
}
