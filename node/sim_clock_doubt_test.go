package node

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/race"
)

// writeSessions gives a bucket of each type a key that expires soon, one that expires much later, and one
// that never does.
func (a *apiTest) writeSessions() {
	for bucket, settings := range expiringBuckets {
		a.createBucket(bucket, settings)
		a.ok("n1", http.MethodPatch, "buckets/"+bucket, `{"index":["v"]}`)
	}
	for bucket := range expiringBuckets {
		a.ok("n1", http.MethodPut, "kv/"+bucket+"/soon?ttl=1m", `{"v":1}`)
		a.ok("n1", http.MethodPut, "kv/"+bucket+"/late?ttl=24h", `{"v":2}`)
		a.ok("n1", http.MethodPut, "kv/"+bucket+"/never", `{"v":3}`)
	}
	a.do("wait 2s")
}

func (a *apiTest) wantClockRefusal(node, method, path, body string, header ...string) {
	a.t.Helper()
	got := a.call(node, method, path, body, header...)
	for range 3 { // a page of a listing ends before the key that fails
		var page struct{ Cursor string }
		a.decode(got, &page)
		if page.Cursor != "" {
			got = a.call(node, method, path+"&cursor="+page.Cursor, "")
		}
	}
	assert.Equal(a.t, http.StatusServiceUnavailable, got.Status, "%s %s through %s: %s", method, path, node, got.Body)
	assert.Contains(a.t, got.Detail, "clock", "%s %s through %s", method, path, node)
	assert.NotEqual(a.t, string(api.Unknown), got.Outcome, "%s %s through %s", method, path, node)
}

// wantDoubtAboutSessions checks that a node refuses exactly the requests of writeSessions' buckets that
// depend on which clock is right.
func (a *apiTest) wantDoubtAboutSessions(node string) {
	a.t.Helper()
	for bucket := range expiringBuckets {
		keys := "kv/" + bucket
		a.wantClockRefusal(node, http.MethodGet, keys+"/soon", "")
		a.wantClockRefusal(node, http.MethodGet, keys+"?values=false", "")
		a.wantClockRefusal(node, http.MethodGet, keys+"?values=true", "")
		a.wantClockRefusal(node, http.MethodGet, keys+"?by=v&is=1", "")
		a.wantClockRefusal(node, http.MethodPut, keys+"/new?ttl=1h", `{}`)
		assert.Contains(a.t, a.ok(node, http.MethodPost, keys, `[{"get":"soon"}]`).Body, "cannot tell whether the key has expired")

		a.wantValue(node, keys+"/late", `{"v":2}`)
		a.wantValue(node, keys+"/never", `{"v":3}`)
		a.ok(node, http.MethodPut, keys+"/new", `{}`)
		a.ok(node, http.MethodPut, keys+"/new?expires="+time.Now().Add(48*time.Hour).UTC().Format(time.RFC3339), `{}`)
		a.ok(node, http.MethodDelete, keys+"/new", "")
	}
	for _, bucket := range []string{"merge", "locks"} {
		a.wantClockRefusal(node, http.MethodPatch, "kv/"+bucket+"/soon?ttl=0", `{}`, "If-Match", "*")
		a.ok(node, http.MethodPatch, "kv/"+bucket+"/late", `{"v":2}`)
	}
	a.wantClockRefusal(node, http.MethodPut, "kv/locks/soon", `{}`, "If-None-Match", "*")
	a.wantClockRefusal(node, http.MethodPost, "txn", `[{"bucket":"locks","get":"soon"},{"bucket":"locks","put":"new","value":1}]`)
	a.wantClockRefusal(node, http.MethodPost, "txn", `[{"bucket":"locks","put":"new","value":1,"ttl":"1h"}]`)
	summary := a.healthSeenBy(node)
	assert.Contains(a.t, fmt.Sprint(summary.Warnings), api.WarningClocksDisagree)
	assert.Equal(a.t, "degraded", summary.Status)
	assert.Contains(a.t, causesIn(summary), node+" "+api.CauseClocksDisagree)
}

func (a *apiTest) wantSessions(node string, soon int) {
	a.t.Helper()
	for bucket := range expiringBuckets {
		assert.Equal(a.t, soon, a.call(node, http.MethodGet, "kv/"+bucket+"/soon", "").Status, bucket)
		a.wantValue(node, "kv/"+bucket+"/late", `{"v":2}`)
		a.ok(node, http.MethodPut, "kv/"+bucket+"/new?ttl=1h", `{}`)
	}
}

func TestDisagreeingClocksDecideNoExpiry(t *testing.T) {
	race.SkipSlow(t)
	for _, test := range []struct {
		offset   string
		downtime string
		soon     int // the status of that key once the clocks agree
	}{
		{"-1h", "2m", http.StatusNotFound},
		{"+1h", "1s", http.StatusOK},
	} {
		t.Run(test.offset, func(t *testing.T) {
			withAPI(t, []string{"cluster 3"}, func(_ *testing.T, a *apiTest) {
				a.writeSessions()
				a.do("crash n1 n2 n3", "wait "+test.downtime, "clock n2 "+test.offset, "start n1 n2", "wait 15s")
				a.wantDoubtAboutSessions("n1")
				a.wantDoubtAboutSessions("n2")

				a.do("start n3", "wait 5s")
				a.wantSessions("n1", test.soon)
				a.wantSessions("n2", test.soon)
			})
		})
	}
}

func TestClocksThatWereSetBackReviveNothing(t *testing.T) {
	race.SkipSlow(t)
	for _, nodes := range []int{1, 3} {
		setBack := []string{"clock n1 -1h", "clock n2 -1h", "clock n3 -1h"}[:nodes]
		for name, fault := range map[string][]string{
			"restart": slices.Concat([]string{"crash all", "wait 2m"}, setBack, []string{"start n1", "start n2", "start n3"}[:nodes], []string{"wait 10s"}),
			"jump":    slices.Concat(setBack, []string{"wait 2m"}),
		} {
			t.Run(fmt.Sprint(name, " ", nodes), func(t *testing.T) {
				withAPI(t, []string{fmt.Sprint("cluster ", nodes)}, func(_ *testing.T, a *apiTest) {
					a.writeSessions()
					a.do(fault...)
					a.wantDoubtAboutSessions("n1")

					a.do("heal", "wait 3s")
					a.wantSessions("n1", http.StatusNotFound)
				})
			})
		}
	}
}

func TestClockThatWasAheadBrieflyCausesOnlyABriefDoubt(t *testing.T) {
	withAPI(t, []string{"cluster 1", "wait 2s", "clock n1 +8760h", "wait 1m", "heal", "wait 2s"}, func(_ *testing.T, a *apiTest) {
		a.wantClockRefusal("n1", http.MethodPut, "kv/b/k?ttl=1h", "1")
		a.do("wait 1m")
		a.ok("n1", http.MethodPut, "kv/b/k?ttl=1h", "1")
	})
}

func TestSetbackSoonAfterALongStopIsNoticed(t *testing.T) {
	withAPI(t, []string{"cluster 1", "wait 2s", "drain n1", "clock n1 +24h", "start n1", "wait 6m"}, func(_ *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "kv/b/k?ttl=1m", "1")
		a.do("clock n1 +23h", "wait 2m")
		a.wantClockRefusal("n1", http.MethodGet, "kv/b/k", "")
	})
}

func TestAdviceAfterASetbackWorks(t *testing.T) {
	withAPI(t, []string{"cluster 1", "wait 2s", "clock n1 -5h", "wait 2s"}, func(t *testing.T, a *apiTest) {
		file := a.s.hosts[0].running().clockFile()
		assert.Contains(t, a.call("n1", http.MethodGet, "cluster/health", "").Body, "delete "+file)
		a.do("drain n1")
		require.NoError(t, os.Remove(file))
		a.restart("n1")
		a.ok("n1", http.MethodPut, "kv/b/k?ttl=1h", "1")
		a.wantValue("n1", "kv/b/k", "1")
	})
}

func TestSafeToStopAllowsTheAdviceAfterASetback(t *testing.T) {
	withAPI(t, []string{"cluster 3", "wait 2s", "clock n1 -5h", "clock n2 -5h", "clock n3 -5h", "wait 3s"}, func(t *testing.T, a *apiTest) {
		a.wantPage("n1", "/v1/cluster/safe-to-stop?node=n1", `"safe":true`)
		file := a.s.hosts[0].running().clockFile()
		a.do("drain n1")
		require.NoError(t, os.Remove(file))
		a.restart("n1")
		a.do("wait 10s")
		a.wantPage("n1", "/v1/cluster/safe-to-stop?node=n1", "serves requests that the other nodes of its region refuse")
		a.wantPage("n1", "/v1/cluster/safe-to-stop?node=n2", `"safe":true`)
	})
}

func TestNodeThatStartsInAPartitionServesKeysWithATTL(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(_ *testing.T, a *apiTest) {
		a.createBucket("cache", `{"r":1,"w":1,"ttl":"1h"}`)
		a.ok("n1", http.MethodPut, "kv/cache/old?w=all", "1")
		a.do("drain n1", "split n1 / n2 n3", "start n1", "wait 20s")
		a.wantValue("n1", "kv/cache/old", "1")
		a.ok("n1", http.MethodPut, "kv/cache/new", "2")
	})
}

// A machine whose clocks were both paused cannot notice that, but the replicas report their time.
func TestReadJustAfterAPauseOfBothClocksServesNothingExpired(t *testing.T) {
	withAPI(t, []string{"cluster 3", "put n1 k v ttl=1m w=all", "wait 1500ms", "clock n2 +1h", "clock n3 +1h"}, func(t *testing.T, a *apiTest) {
		for _, h := range a.s.hosts[1:] {
			h.running().clock.Compare(t.Context())
		}
		assert.Equal(t, http.StatusNotFound, a.call("n1", http.MethodGet, "kv/script/k", "").Status)
	})
}

func TestImportUsesTheTimeOfTheCluster(t *testing.T) {
	startSignalHandling()
	withAPI(t, []string{"cluster 1"}, func(t *testing.T, a *apiTest) {
		// The command runs on the time of the simulation, which is now ahead of the cluster's.
		saved := a.s.hosts[0].running().clockFile()
		a.do("drain n1", "clock n1 -5h")
		require.NoError(t, os.RemoveAll(saved))
		a.restart("n1")
		a.ok("n1", http.MethodPut, "kv/source/k?ttl=1h", "1")

		file := filepath.Join(t.TempDir(), "export.ndjson")
		for _, args := range [][]string{{"export", "source", file}, {"import", "imported", file}, {"copy", "source", "copied"}} {
			output, code := runTransfer(a.s, a.s.hosts[0], args...)
			require.Zero(t, code, output)
		}
		a.wantValue("n1", "kv/imported/k", "1")
		a.wantValue("n1", "kv/copied/k", "1")
	})
}

// pauseBothClocks leaves a node an hour behind without any sign of it, as a pause of its machine does.
func (a *apiTest) pauseBothClocks(node string) {
	others := slices.DeleteFunc(slices.Clone(a.s.hosts), func(h *simHost) bool { return h.name == node })
	for _, h := range others {
		a.s.adjustClock(h, func(c *simClock) { c.ahead.Add(int64(time.Hour)) })
	}
	for _, h := range others {
		h.running().clock.Compare(a.t.Context())
	}
}

func TestWriteJustAfterAPauseOfBothClocksGetsItsWholeTTL(t *testing.T) {
	type write struct{ bucket, settings, method, path, body string }
	const lww = `{"resolve":"lww"}`
	const merge = `{"resolve":"merge"}`
	writes := []write{
		{"siblings", `{"r":"quorum"}`, http.MethodPut, "kv/siblings/k?ttl=1m", `{"v":2}`},
		{"context", `{"r":"quorum"}`, http.MethodPut, "kv/context/k?ttl=1m", `{"v":2}`},
		{"batch", lww, http.MethodPost, "kv/batch", `[{"put":"k","value":{"v":2},"ttl":"1m"},{"put":"l","value":1}]`},
		{"merge", merge, http.MethodPatch, "kv/merge/k?ttl=1m", `{"v":{"$add":1}}`},
		{"merges", merge, http.MethodPost, "kv/merges", `[{"put":"k","value":{"v":2},"ttl":"1m"},{"put":"l","value":{}}]`},
		{"locks", linearizableSettings, http.MethodPatch, "kv/locks/k?ttl=1m", `{"v":{"$add":1}}`},
		{"txn", linearizableSettings, http.MethodPost, "txn", `[{"bucket":"txn","put":"k","value":{"v":2},"ttl":"1m"},{"bucket":"txn","put":"l","value":1}]`},
	}
	withAPI(t, []string{"cluster 3", "wait 2s"}, func(t *testing.T, a *apiTest) {
		for _, w := range writes {
			a.createBucket(w.bucket, w.settings)
			for i := range 6 { // each node is paused twice, and one of them is the leader
				paused := a.s.hosts[i/2]
				node := a.s.hosts[(i/2+i%2)%3].name
				key := "kv/" + w.bucket + "/k"
				a.ok(node, http.MethodPut, key, `{"v":1}`)
				var header []string
				if w.bucket == "context" {
					header = []string{"Rondo-Context", a.ok(node, http.MethodPut, key, `{"v":1}`).Context}
				}
				a.pauseBothClocks(paused.name)
				a.ok(node, w.method, w.path, w.body, header...)

				// The machine's clock catches up.
				a.do("wait 2s")
				paused.clock.ahead.Add(int64(time.Hour))
				a.do("wait 2s")
				got := a.call("n1", http.MethodGet, key, "")
				assert.Equal(t, `{"v":2}`, got.value(), "%s through %s after a pause of %s", w.bucket, node, paused.name)
			}
		}
		a.do("wait 1m")
		for _, w := range writes {
			assert.Equal(t, http.StatusNotFound, a.call("n1", http.MethodGet, "kv/"+w.bucket+"/k", "").Status, w.bucket)
		}
	})
}
