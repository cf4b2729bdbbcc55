package node

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/clock"
	"github.com/rondodb/rondo/internal/test/race"
)

// withOwnClocks is like withBucket, but each node acts on its own wall clock.
func withOwnClocks(t *testing.T, settings string, test func(t *testing.T, a *apiTest)) {
	withAPI(t, []string{"set cluster-time=off", "cluster 3"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", settings)
		test(t, a)
	})
}

// expiringKeys writes keys with a TTL of one hour to buckets of every type.
type expiringKeys struct {
	*apiTest
	paths []string
}

var expiringBuckets = map[string]string{"siblings": `{}`, "lww": `{"resolve":"lww"}`, "merge": mergeSettings, "locks": linearizableSettings}

func newExpiringKeys(a *apiTest) *expiringKeys {
	for name, settings := range expiringBuckets {
		a.createBucket(name, settings)
	}
	e := &expiringKeys{apiTest: a}
	e.write("n1")
	return e
}

func (e *expiringKeys) write(node string) {
	for bucket := range expiringBuckets {
		for range 8 {
			path := fmt.Sprintf("kv/%s/%d", bucket, len(e.paths))
			e.ok(node, http.MethodPut, path+"?ttl=1h", `{"v":1}`)
			e.paths = append(e.paths, path)
		}
	}
}

func (e *expiringKeys) wantAll(node string) {
	e.t.Helper()
	for _, path := range e.paths {
		e.wantValue(node, path, `{"v":1}`)
	}
	for bucket := range expiringBuckets {
		assert.Len(e.t, e.ok(node, http.MethodGet, "kv/"+bucket, "").Keys, len(e.paths)/len(expiringBuckets), bucket)
	}
}

func (a *apiTest) clockStatus(host int) clock.Status { return a.s.hosts[host].running().clock.Status() }

func TestOneWrongClockDestroysNothing(t *testing.T) {
	race.SkipSlow(t)
	for _, offset := range []time.Duration{2 * time.Hour, -2 * time.Hour} {
		set := fmt.Sprint("clock n3 ", offset)
		for name, fault := range map[string][]string{"jump": {set}, "start": {"drain n3", set, "start n3"}} {
			t.Run(fmt.Sprint(name, " ", offset), func(t *testing.T) {
				withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
					keys := newExpiringKeys(a)
					a.createBucket("b", linearizableSettings)
					lock := "kv/b/" + a.keyOf("b", "n3") + "?ttl=1h"
					a.ok("n1", http.MethodPut, lock, "1")

					a.do(fault...)
					keys.wantAll("n3")
					keys.write("n3")
					deadline := "&deadline=" + time.Now().Add(5*time.Second).UTC().Format(time.RFC3339)
					for _, node := range []string{"n1", "n3"} {
						again := a.call(node, http.MethodPut, lock+deadline, "2", "If-None-Match", "*", "Idempotency-Key", uuidAt(time.Now()))
						assert.Equal(t, http.StatusPreconditionFailed, again.Status, again.summary())
					}

					a.do("wait 2s")
					assert.True(t, a.clockStatus(2).Outlier)
					assert.InDelta(t, offset.Seconds(), a.clockStatus(2).Offset.Seconds(), 0.1)
					assert.Zero(t, a.clockStatus(0))

					a.do("heal", "wait 2s")
					assert.Zero(t, a.clockStatus(2))
					keys.wantAll("n1")
				})
			})
		}
	}
}

func TestClocksWithoutMajority(t *testing.T) {
	race.SkipSlow(t)
	for _, set := range []string{"clock n3 +2h", "clock n3 -2h"} {
		for name, fault := range map[string][]string{
			"a correct node stops":  {set, "wait 2s", "drain n2"},
			"the wrong node starts": {"drain n2 n3", set, "start n3"},
			"all differ":            {set, "clock n2 +5h"},
		} {
			t.Run(set+"/"+name, func(t *testing.T) {
				withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
					keys := newExpiringKeys(a)
					a.do(fault...)
					a.do("wait 4s")
					keys.write("n3")
					keys.wantAll("n3")
					assert.True(t, a.clockStatus(0).NoMajority)
					assert.True(t, a.clockStatus(2).NoMajority)
					assert.False(t, a.clockStatus(2).Outlier)

					a.do("heal", "wait 4s")
					assert.Zero(t, a.clockStatus(0))
					keys.wantAll("n1")
				})
			})
		}
	}
}

// After a suspension, the wall clocks are right, and the monotonic ones are behind.
func TestWritesJustAfterASuspensionKeepTheirTTL(t *testing.T) {
	withAPI(t, []string{"cluster 3", "wait 2500ms", "clock n1 +2h", "clock n2 +2h", "clock n3 +2h"}, func(_ *testing.T, a *apiTest) {
		a.want("put n1 k v ttl=1h", "ok")
		a.do("wait 5s")
		a.want("get n2 k", "v")
	})
}

func TestTTLsAfterASuspensionWaitForPeers(t *testing.T) {
	withAPI(t, []string{"cluster 3", "put n1 first v", "mute n1", "clock n1 +2h", "clock n2 +2h", "clock n3 +2h", "wait 10s"}, func(_ *testing.T, a *apiTest) {
		a.wantClockRefusal("n1", http.MethodPut, "kv/script/k?ttl=1h&w=1", "1")
		a.s.healNetwork()
		a.do("wait 20s")
		a.want("put n1 k v ttl=1h w=1", "ok")
		a.want("get n2 k r=all", "v")
	})
}

func TestFirstComparisonLeavesTimeForTheRequest(t *testing.T) {
	withAPI(t, []string{"cluster 3", "put n1 k v w=all", "crash n1", "pause n2 n3", "start n1"}, func(t *testing.T, a *apiTest) {
		ctx, cancel := context.WithTimeout(t.Context(), 400*time.Millisecond)
		defer cancel()
		a.s.hosts[0].running().clock.Await(ctx)
		assert.NoError(t, ctx.Err())

		// The node refuses requests until it gives up on asking its peers for the settings.
		var got apiResponse
		for range 30 {
			began := time.Now()
			got = a.call("n1", http.MethodGet, "kv/script/k?r=1&timeout=400ms", "")
			require.Less(t, time.Since(began), 400*time.Millisecond)
			if got.Code != string(api.CodeNotReady) {
				break
			}
		}
		assert.Equal(t, http.StatusOK, got.Status, got.Body)
	})
}

func TestSlowClockOfAPeerRevivesNoCredentials(t *testing.T) {
	withAPI(t, []string{"cluster 3", "drain n1 n2 n3", "clock n3 -2h", "start n1 n3", "wait 5s"}, func(t *testing.T, a *apiTest) {
		assert.Zero(t, time.Until(a.s.hosts[0].running().clock.ConfirmedOrOwn()))
	})
}

func TestDelaysAreNotMistakenForWrongClocks(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		for _, fault := range []string{"slow n3 1900ms", "slow n3 6s", "pause n3", "isolate n3"} {
			a.do(fault + " for 8s")
			for range 12 {
				a.do("wait 1s")
				for i, h := range a.s.hosts {
					require.Zero(t, a.clockStatus(i), fault)
					require.Zero(t, time.Until(h.running().clock.Now()), fault)
				}
			}
		}
	})
}

func TestClockJumpsDuringBackup(t *testing.T) {
	withJobs(t, nil, func(t *testing.T, j *jobTest) {
		keys := newExpiringKeys(j.apiTest)
		id := j.start("n1", "backups", "")
		j.do("wait 500ms", "clock n1 +2h")
		j.await("n2", id, api.JobSucceeded)
		backups := j.backups()
		require.Len(t, backups, 1)
		assert.EqualValues(t, len(keys.paths), backups[0].Keys)
	})
}
