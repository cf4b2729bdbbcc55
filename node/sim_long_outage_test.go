package node

import (
	"net/http"
	"testing"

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
