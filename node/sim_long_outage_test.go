package node

import (
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/race"
)

func TestCacheBucketAllowsAutomaticRemoval(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"set auto-remove=15s", "cluster 4"}, func(_ *testing.T, a *apiTest) {
		a.createBucket("cache", `{"resolve":"lww","dw":"0","ttl":"5s"}`)
		a.do("crash n4", "wait 10s")
		a.okForKeys(numberedKeys(20), "n1", http.MethodPut, "kv/cache/%s", "1")
		a.awaitMembers("n1", "n2", "n3")
		a.wantWithinMinute("collection", a.s.tombstones)
	})
}

func TestHealthWarnsOfBlockedCollection(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "kv/b/k?w=all", "1")
		a.do("crash n3", "wait 30s")
		a.ok("n1", http.MethodDelete, "kv/b/k", "")
		a.do("wait 14m")
		a.wantPage("n1", "/metrics", `rondo_warnings{code="gc_blocked"} 0`)
		a.do("wait 90s")
		a.wantPage("n1", "/v1/cluster/health", "On n1 and n2: garbage collection has been blocked")
		a.wantPage("n1", "/v1/tombstones?node=n2", "n3 is dead")

		a.do("start n3", "reconnected")
		assert.Empty(t, a.healthSeenBy("n1").Warnings)
	})
}

func TestStalledRingChangeBlocksCollectionButNotMarkers(t *testing.T) {
	withAPI(t, []string{"deploy join=all eu=4", "puts n1 k 20 v", "backlog"}, func(t *testing.T, a *apiTest) {
		a.want("remove n4", "agreed")
		a.ok("n1", http.MethodPut, "kv/b/k?ttl=1s", "1")
		a.do("wait 1m")
		assert.Zero(t, a.s.storedValues(t, "b", "k"))
		var longest time.Duration
		for _, h := range a.s.hosts {
			longest = max(longest, h.running().repairer.CollectionBlockedFor())
		}
		assert.Greater(t, longest, 20*time.Second)
	})
}

func TestHealthWarnsOfPausedHints(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"cluster 5"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", `{"sloppy":true}`)
		owners := a.owners("b", "k")
		fallbacks := slices.DeleteFunc(a.s.namesOfRunning(), func(name string) bool { return slices.Contains(owners, name) })
		a.do("hints pause", "crash "+strings.Join(owners, " "), "wait 30s")
		a.ok(fallbacks[0], http.MethodPut, "kv/b/k", "1")
		a.do("wait 70s", "start "+strings.Join(owners, " "), "reconnected")
		assert.Empty(t, a.healthSeenBy("n1").Warnings)

		a.do("wait 65s")
		a.wantOnlyWarning(api.WarningHintsStalled, `POST /v1/hints?node=NAME with the body {"paused":false}`, fallbacks...)
		for _, name := range fallbacks {
			a.ok("n1", http.MethodPost, "hints?node="+name, `{"paused":false}`)
		}
		a.do("wait 5s")
		a.wantHealthyWithoutWarnings()
		a.wantValue("n1", "kv/b/k?r=all", "1")
	})
}

// The disks fill up while a member is dead, and the operator follows the advice (I23).
func TestAdviceForFullDisksWorks(t *testing.T) {
	effort.Require(t, effort.Full)
	race.SkipSlow(t)
	withAPI(t, nil, func(t *testing.T, a *apiTest) {
		a.s.diskSize = 64 << 20 // the smallest that is supported
		a.s.reserve = 16 << 20  // the default with memtables of the real size
		a.do("cluster 4")
		a.createBucket("cache", `{"resolve":"lww"}`)
		a.do("crash n4", "wait 30s")
		value := make([]byte, 100_000)
		random := rand.NewChaCha8([32]byte{})
		for _, key := range numberedKeys(1000) {
			_, _ = random.Read(value) // it never fails
			a.call("n1", http.MethodPut, "kv/cache/"+key, string(value), "Content-Type", "application/octet-stream")
			time.Sleep(20 * time.Millisecond)
		}
		a.wantPage("n1", "/v1/cluster/health", "A removal stalls on full disks: first make room on n")

		plan := a.ok("n1", http.MethodPost, "cluster/ring", `{"remove":["n4"],"dry_run":true}`)
		assert.Contains(t, plan.Body, "the change fills it and stalls")
		assert.Contains(t, a.healthMessage("n1"), "DELETE /v1/buckets/BUCKET?drop=true")

		a.ok("n1", http.MethodDelete, "buckets/cache?drop=true", "")
		a.do("wait 90s")
		assert.NotContains(t, causesIn(a.healthSeenBy("n1")), "n1 disk_full")
		a.change("remove n4")
		a.ok("n1", http.MethodPut, "kv/orders/k?w=all", "1")
	})
}
