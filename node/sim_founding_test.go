package node

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/race"
)

// wantPage checks that a node's response to a GET contains a text.
func (a *apiTest) wantPage(node, path, want string) {
	a.t.Helper()
	if got := a.callPath(node, http.MethodGet, path, "").Body; !strings.Contains(got, want) {
		a.t.Errorf("%s through %s is %.800s, want it to contain %q", path, node, got, want)
	}
}

// wantNoService checks that a node tells clients to use another one, whatever they ask about bucket b.
func (a *apiTest) wantNoService(node string) {
	a.t.Helper()
	for _, r := range []struct{ method, path, body string }{
		{http.MethodGet, "kv/b/k", ""},
		{http.MethodGet, "kv/b/k?r=1", ""},
		{http.MethodGet, "kv/b/k?r=3", ""},
		{http.MethodGet, "kv/b", ""},
		{http.MethodGet, "kv/b?by=city&is=Rome", ""},
		{http.MethodGet, "watch/b", ""},
		{http.MethodPut, "kv/b/k?w=1", "0"},
		{http.MethodDelete, "kv/b/k", ""},
	} {
		if got := a.call(node, r.method, r.path, r.body); got.Code != "not_ready" {
			a.t.Errorf("%s %s through %s: got %s, want 503 not_ready", r.method, r.path, node, got.summary())
		}
	}
	if got := a.call(node, http.MethodGet, "kv/b/k", "", "Authorization", "Bearer of-the-cluster"); got.Code != "not_ready" {
		a.t.Errorf("a user that %s does not know: got %s, want 503 not_ready", node, got.summary())
	}
	if got := a.call(node, http.MethodPut, "buckets/b", `{"r":1}`); got.Status != http.StatusServiceUnavailable {
		a.t.Errorf("changing a bucket through %s: got %s, want 503", node, got.summary())
	}
}

func TestScaleUpDuringAnOutage(t *testing.T) {
	withAPI(t, []string{"cluster 3 spare=4"}, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "kv/b/k?w=all", "1")
		a.do("crash n1 n2 n3", "start n4", "start n5", "start n6", "start n7", "wait 20s")
		a.wantNoService("n4")
		a.wantPage("n4", "/readyz", "n4, is not in --founders (n1, n2, n3)")

		a.do("start n1", "start n2", "start n3", "wait 15s")
		a.wantValue("n4", "kv/b/k", "1")
		a.ok("n1", http.MethodPut, "kv/b/k", "2")
	})
}

// refoundWipedRegion fails over from the founding region eu to us. Then eu starts with empty disks and
// its old settings before the link is back, and forms a second ring.
func (a *apiTest) refoundWipedRegion() {
	a.t.Helper()
	a.do("regions eu=3 spare=us,us", "start n4", "start n5", "wait 5s", "region add us replica", "settled n1 n2 n3 n4 n5")
	a.ok("n1", http.MethodPut, "kv/b/k?w=all", "1")
	a.do("wait 1s", "cut-region eu", "wait 15s", "failover us", "until stable n4")
	a.do("crash n1 n2 n3", "wipe n1", "wipe n2", "wipe n3", "wait 10s")
	a.wantPage("n1", "/v1/cluster/health", "Healthy: 3 of 3")
}

func TestRefoundedRingWithKeysIsLeftToTheOperator(t *testing.T) {
	withAPI(t, nil, func(t *testing.T, a *apiTest) {
		a.refoundWipedRegion()
		a.ok("n1", http.MethodPut, "kv/b/stray", "2")
		a.do("heal", "wait 100s")

		a.wantValue("n4", "kv/b/k", "1")
		a.ok("n4", http.MethodPut, "kv/b/next", "3")
		a.wantPage("n4", "/v1/cluster/health", "Degraded: another ring has the same cluster name")
		a.wantPage("n4", "/v1/cluster/health", "which has not been stopped")
		a.wantPage("n4", "/metrics", "rondo_ring_conflict 1")
		a.wantValue("n1", "kv/b/stray", "2")
		a.wantPage("n1", "/v1/cluster/health", "GET /v1/export/BUCKET?salvage=true")

		// Follow the advice.
		a.wantPage("n1", "/v1/buckets", `"b"`)
		a.wantPage("n1", "/v1/export/b?salvage=true", "stray")
		a.wantPage("n1", "/v1/kv/b?salvage=true&values=true", "stray")
		a.do("crash n1 n2 n3", "wipe n1", "wipe n2", "wipe n3", "wait 70s")
		a.wantValue("n1", "kv/b/k", "1")
		a.wantPage("n4", "/metrics", "rondo_ring_conflict 0")
	})
}

func TestEmptyRefoundedRingRejoins(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, nil, func(t *testing.T, a *apiTest) {
		a.refoundWipedRegion()
		a.do("heal", "wait 10s")
		a.wantNoService("n1")

		a.do("wait 2m", "region add eu replica via n4", "settled n1 n2 n3 n4 n5")
		a.wantValue("n1", "kv/b/k?r=local", "1")
	})
}

func TestWipedFirstNodeWithoutJoinFindsItsCluster(t *testing.T) {
	setup := []string{"cluster 1 spare=2", "joinless n1", "start n2", "start n3", "settled n1 n2 n3"}
	withAPI(t, setup, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "kv/b/k?w=all", "1")
		a.do("crash n1", "wait 45s", "wipe n1")
		for range 30 {
			if r := a.call("n1", http.MethodGet, "kv/b/k", ""); r.Status == http.StatusNotFound {
				t.Fatalf("got %s for an existing key, want its value or 503", r.summary())
			}
			time.Sleep(100 * time.Millisecond)
		}
		a.ok("n1", http.MethodPut, "kv/b/next", "2")
		a.wantValue("n2", "kv/b/next", "2")
	})
}

func TestNodeThatFirstRanAloneStops(t *testing.T) {
	withAPI(t, []string{"cluster 3 spare=1"}, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "kv/b/k?w=all", "1")
		a.s.hosts[3].joinless = true
		a.do("split n1 n2 n3 / n4", "start n4", "wait 2s")
		a.ok("n4", http.MethodPut, "kv/b/trial", "2")

		a.do("drain n4", "heal")
		for _, node := range a.s.founders {
			a.do("drain " + node)
			a.restart(node)
		}
		a.s.hosts[3].joinless = false
		a.s.delayPeers("n4", 100*time.Millisecond)
		a.do("start n4")
		a.http.CloseIdleConnections()
		a.wantNoService("n4")
		a.wantValue("n1", "kv/b/k", "1")
		a.wantPage("n4", "/v1/cluster/health", "Unavailable: another ring")

		// Follow both parts of the advice.
		a.wantPage("n4", "/readyz", "restart it without --join")
		a.wantPage("n4", "/v1/export/b?salvage=true", "trial")
		a.s.hosts[3].joinless = true
		a.do("heal", "drain n4", "start n4")
		a.wantValue("n4", "kv/b/trial", "2")
		a.s.hosts[3].joinless = false
		a.do("wipe n4", "settled n1 n2 n3 n4")
		a.wantValue("n4", "kv/b/k", "1")
	})
}

func TestProvisionedNodesThatRanAlone(t *testing.T) {
	race.SkipSlow(t)
	for name, want := range map[string]string{"with keys": "1", "without keys": keyNotFound} {
		t.Run(name, func(t *testing.T) {
			withAPI(t, nil, func(_ *testing.T, a *apiTest) {
				a.s.founders = []string{"n1", "n2", "n3"}
				for range a.s.founders {
					a.s.add()
				}
				a.do("heal", "start-alone n1", "start-alone n2", "start-alone n3", "wait 1s")
				if want != keyNotFound {
					a.ok("n2", http.MethodPut, "kv/b/k", want)
				}
				a.do("drain all")
				for _, node := range a.s.founders {
					a.do("provision "+node+" valid", "start "+node, "wait 5s")
				}
				a.do("wait 80s", "reconnected")
				a.awaitMembers("n1", "n2", "n3")
				for _, node := range a.s.founders {
					a.wantValue(node, "kv/b/k", want)
					a.wantPage(node, "/v1/users", "shop")
				}
			})
		})
	}
}

// The four leftovers are even a majority of the earlier cluster.
func TestLeftoversDoNotStopARestoredCluster(t *testing.T) {
	race.SkipSlow(t)
	setup := []string{"backup-location", "deploy join=all eu=3 spare=eu,eu,eu,eu", "start n4 n5 n6 n7", "audit"}
	withAPI(t, setup, func(_ *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "kv/b/k", "1")
		a.do("back-up", "found-again", "start n4", "wait 12s")
		a.wantPage("n4", "/v1/buckets", `"buckets"`)
		a.do("start n5 n6 n7", "wait 12s", "restore-backup", "wait 12s")
		a.wantPage("n1", "/v1/cluster/health", "to give up a ring")
		for _, node := range a.s.founders {
			a.wantValue(node, "kv/b/k", "1")
		}
	})
}

func TestRunningLeftoversDoNotStopARestoredCluster(t *testing.T) {
	race.SkipSlow(t)
	setup := []string{"backup-location", "deploy join=all eu=3 spare=eu,eu,eu,eu", "start n4 n5 n6 n7", "audit"}
	withAPI(t, setup, func(_ *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "kv/b/restored", "1")
		a.do("back-up", "split n1 n2 n3 / n4 n5 n6 n7", "crash n1 n2 n3", "wipe n1 n2 n3", "wait 40s", "restore-backup")
		a.http.CloseIdleConnections()
		a.do("heal", "wait 30s")
		a.wantPage("n1", "/v1/cluster/health", "to give up a ring")
		a.wantValue("n2", "kv/b/restored", "1")
	})
}

func TestLeftoverDoesNotCaptureAReplacement(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"deploy join=all eu=3 spare=eu", "start n4", "audit"}, func(t *testing.T, a *apiTest) {
		a.do("found-again", "start n4")
		a.ok("n1", http.MethodPut, "kv/b/k", "1")
		a.do("split n1 n3 / n2 n4", "wipe n2", "wait 10s")
		require.True(t, a.s.inSecondRing(a.s.hosts[1]), "n2 follows the only ring that it reaches")

		a.do("heal", "wait 90s")
		a.wantPage("n2", "/readyz", `"ready"`)
		a.wantValue("n2", "kv/b/k?r=all", "1")
	})
}
