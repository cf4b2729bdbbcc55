package node

import (
	"net/http"
	"testing"
	"time"
)

// The old primary restarts seven seconds before the link between the regions is back.
func TestRestartedOldPrimaryGrantsNoLock(t *testing.T) {
	withAPI(t, []string{"regions eu=1 us=3"}, func(t *testing.T, a *apiTest) {
		a.change("region set us replica")
		a.createBucket("b", linearizableSettings)
		a.do("power eu", "wait 20s", "failover us")
		a.awaitFailover(a.s.inRegion("us"))
		a.do("cut-region eu for 7s", "start n1")
		a.http.CloseIdleConnections()
		for range 100 {
			if r := a.call("n1", "PUT", "kv/b/lock", "1", "If-None-Match", "*"); r.Status != http.StatusServiceUnavailable {
				t.Fatalf("got %s, want status 503", r.summary())
			}
			time.Sleep(100 * time.Millisecond)
		}
		a.wantFenced("n1")
	})
}

func TestPrimaryRestartsWithoutItsReadReplica(t *testing.T) {
	withAPI(t, []string{"regions eu=1 us=3"}, func(_ *testing.T, a *apiTest) {
		a.change("region set us replica")
		a.do("power n1 n4", "start n1")
		a.ok("n1", "PUT", "kv/b/k", "1") // two of three members are proof

		a.do("power n1 n3", "start n1", "wait 5s")
		a.http.CloseIdleConnections()
		a.wantMention(a.call("n1", "PUT", "kv/b/k", "2").Detail, "asking other nodes")
		a.do("wait 5s")
		a.ok("n1", "PUT", "kv/b/k", "2")
	})
}

func TestDiskIsReplacedWhileReadReplicaIsDown(t *testing.T) {
	withAPI(t, []string{"regions eu=3 us=1"}, func(_ *testing.T, a *apiTest) {
		a.change("region set us replica")
		a.do("power us", "wipe n3", "wait 90s")
		_, advice := a.readiness("n3")
		a.wantMention(advice, "rondo region remove us")
		a.want("region remove us", "agreed")
		a.awaitMember("n3")
	})
}
