package node

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/rondodb/rondo/internal/test/race"
)

// wantKeysOK sends a request for each of 20 keys, and expects all to succeed. The path has a %d.
func (a *apiTest) wantKeysOK(node, method, path, body string) {
	a.t.Helper()
	for i := range 20 {
		a.ok(node, method, fmt.Sprintf(path, i), body)
	}
}

// wantMention checks that a text contains a fragment.
func (a *apiTest) wantMention(text, fragment string) {
	a.t.Helper()
	if !strings.Contains(text, fragment) {
		a.t.Fatalf("got %s, want %q in it", text, fragment)
	}
}

// makeRegistersStale has a node miss the keys old0 to old19 of the bucket b, and then promise higher
// ballots than theirs. Background repair must be off.
func (a *apiTest) makeRegistersStale(node string) {
	a.do("crash "+node, "wait 10s")
	a.wantKeysOK("n1", "PUT", "kv/b/old%d", "1")
	a.do("crash n1 for 1s", "wait 10s", "start "+node, "wait 5s")
	a.http.CloseIdleConnections()
	a.wantKeysOK("n1", "PUT", "kv/b/new%d", "1")
}

// countWaived returns how many keys of makeRegistersStale are under a waiver on a node.
func countWaived(in *instance) (count int) {
	id, settings := in.buckets.Resolve("b")
	for i := range 20 {
		key := settings.PlaceKey(in.Layout(), id, fmt.Sprint("old", i))
		if in.store.Promises().WaivedBelow(key) != 0 {
			count++
		}
	}
	return count
}

// No leader is left that could propose again what a survivor has missed.
func TestChangeWithoutMajoritySyncsRegisters(t *testing.T) {
	race.SkipSlow(t)
	for name, c := range map[string]struct{ cluster, n, lost, change string }{
		"forced failover": {"regions eu=3 us=3", "3", "us", "region promote eu force"},
		"region removed":  {"regions eu=4 us=3", "3", "us", "region remove us accept-loss"},
		"members removed": {"cluster 6", "4", "n5 n6", "remove n5 n6 accept-loss"},
	} {
		t.Run(name, func(t *testing.T) {
			withAPI(t, []string{"set hints=off exchange=off collection=off", c.cluster}, func(_ *testing.T, a *apiTest) {
				a.createBucket("b", `{"consistency":"linearizable","n":`+c.n+`}`)
				a.makeRegistersStale("n3")
				a.do("power "+c.lost, "wait 20s")
				a.want(c.change, "agreed")
				a.awaitFailover(a.s.up())

				if got := countWaived(a.s.hosts[2].running()); got != 0 {
					a.t.Errorf("got %d keys under a waiver, want 0", got)
				}
				a.wantKeysOK("n3", "GET", "kv/b/old%d", "")
				a.wantKeysOK("n3", "PUT", "kv/b/old%d", "2")
			})
		})
	}
}

func TestCancelKeepsWaivers(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"set hints=off exchange=off collection=off", "regions eu=3 us=2"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", `{"consistency":"linearizable"}`)
		a.makeRegistersStale("n3")
		a.do("power us", "wait 20s")
		a.do("cut n1 n2") // these two cannot sync, so the change cannot complete
		a.want("region remove us accept-loss via n3", "agreed")
		a.do("until joint", "wait 30s") // the sync waits for reports, which the cut link can delay
		waived := countWaived(a.s.hosts[2].running())
		if waived == 0 {
			t.Fatal("got no key under a waiver, want some")
		}

		a.want("cancel via n3", "agreed")
		a.do("heal", "start n4", "start n5", "wait 10s")
		if got := countWaived(a.s.hosts[2].running()); got < waived {
			t.Fatalf("got %d keys under a waiver after the cancellation, want at least %d", got, waived)
		}

		a.do("crash n1 n2", "wait 15s") // every majority now needs n3
		for i := range 20 {
			a.wantValue("n3", fmt.Sprint("kv/b/old", i), "1")
		}
		a.wantKeysOK("n3", "PUT", "kv/b/old%d", "2")
	})
}

func TestFailoverNeedsConsentToLosePartitions(t *testing.T) {
	withAPI(t, []string{"regions eu=1 us=3"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", `{"n":1}`)
		a.wantKeysOK("n2", "PUT", "kv/b/k%d?w=all", "1")
		a.do("power eu", "power n4", "wait 20s")

		refused := a.call("n2", "POST", "cluster/ring", `{"promote":"us","force":true}`)
		if refused.Status != http.StatusConflict {
			t.Fatalf("got %s, want status 409", refused.summary())
		}
		a.wantMention(refused.Detail, "(n=1) would survive")
		a.wantMention(refused.Detail, "start n4, or accept the loss")

		accepted := a.call("n2", "POST", "cluster/ring", `{"promote":"us","force":true,"accept_loss":true}`)
		a.wantMention(accepted.Body, "(n=1) would survive")
		a.awaitFailover(a.s.up())
	})
}

// n7 was removed automatically, is running again, and cannot rejoin while eu is down.
func TestFailoverPlanNamesFormerMembers(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"set auto-remove=30s", "regions eu=3 us=4"}, func(_ *testing.T, a *apiTest) {
		a.do("power n7", "wait 70s", "power eu", "wait 20s", "start n7", "wait 10s")
		plan := a.ok("n4", "POST", "cluster/ring", `{"promote":"us","force":true,"dry_run":true}`).Body
		a.wantMention(plan, "nodes outside the ring (n7) are fenced")
		a.wantMention(plan, "changes of users and buckets")
	})
}
