package node

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/ring"
)

// withLaggingReplica runs a test on a merge bucket whose replica n3 is 5 ms away from the others.
func withLaggingReplica(t *testing.T, test func(t *testing.T, a *apiTest)) {
	withBucket(t, mergeSettings, func(t *testing.T, a *apiTest) {
		a.s.delayPeers("n3", 5*time.Millisecond)
		test(t, a)
	})
}

func TestMergeWriteSeesAcknowledgedWrites(t *testing.T) {
	withLaggingReplica(t, func(t *testing.T, a *apiTest) {
		a.ok("n1", "PATCH", "kv/b/returned", `{"user":"ann","n":{"$add":1000}}`)
		got := a.ok("n3", "PATCH", "kv/b/returned?return=value", `{"n":{"$add":1}}`).value()
		assert.Equal(t, `{"n":1001,"user":"ann"}`, got)

		a.ok("n1", "PATCH", "kv/b/replaced", `{"pay":{"card":"4111"}}`)
		a.ok("n3", "PUT", "kv/b/replaced", `{"pay":"none"}`)
		time.Sleep(time.Second)
		a.ok("n2", "PATCH", "kv/b/replaced", `{"pay":{"bank":"DE02"}}`)
		a.wantValue("n2", "kv/b/replaced", `{"pay":{"bank":"DE02"}}`)

		a.ok("n1", "PUT", "kv/b/typed?w=all", `{"n":"none"}`)
		a.ok("n1", "PATCH", "kv/b/typed", `{"n":5}`)
		if got := a.call("n3", "PATCH", "kv/b/typed?w=all", `{"n":{"$add":1}}`); got.Status != 200 {
			t.Errorf("adding to 5: got %s, want status 200", got.summary())
		}
		a.ok("n1", "PATCH", "kv/b/typed", `{"n":"closed"}`)
		if got := a.call("n3", "PATCH", "kv/b/typed", `{"n":{"$add":1}}`); got.Status != 409 {
			t.Errorf(`adding to "closed": got %s, want status 409`, got.summary())
		}
	})
}

func TestRefusedDeleteChangesNothing(t *testing.T) {
	withLaggingReplica(t, func(t *testing.T, a *apiTest) {
		a.ok("n1", "PATCH", "kv/b/cart?w=all", `{"tea":{"$add":2}}`)
		read := a.ok("n1", "GET", "kv/b/cart", "")
		a.ok("n1", "PATCH", "kv/b/cart", `{"tea":{"$add":1}}`)
		got := a.call("n3", "DELETE", "kv/b/cart", "", "Rondo-Context", read.Context)
		assert.Equal(t, "409 conflict not_applied", got.summary(), "DELETE of a cart that has grown")
		a.wantValue("n1", "kv/b/cart", `{"tea":3}`)
	})
}

func TestPatchAndDeleteKeepTheExpiry(t *testing.T) {
	withLaggingReplica(t, func(t *testing.T, a *apiTest) {
		a.ok("n1", "PATCH", "kv/b/patched?ttl=10s", `{"user":"ann"}`)
		a.ok("n3", "PATCH", "kv/b/patched", `{"theme":"dark"}`)

		a.ok("n1", "PATCH", "kv/b/deleted?ttl=10s", `{"user":"ann"}`)
		read := a.ok("n1", "GET", "kv/b/deleted", "")
		a.ok("n1", "PATCH", "kv/b/deleted", `{"card":"4111"}`)
		a.ok("n1", "DELETE", "kv/b/deleted", "", "Rondo-Context", read.Context)
		a.wantValue("n2", "kv/b/deleted", `{"card":"4111"}`)

		time.Sleep(11 * time.Second)
		a.wantValue("n2", "kv/b/patched", "404 key_not_found")
		a.wantValue("n2", "kv/b/deleted", "404 key_not_found")
	})
}

// n3 is down while carts lose their TTL, and while sessions begin and expire. Its first writes must
// neither empty the carts nor revive the sessions. Not even w=1 may empty a cart.
func TestRestartedNodeDoesNotDecideAboutExpiry(t *testing.T) {
	const keys = 20
	withAPI(t, []string{"set exchange=off hints=off", "cluster 3"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", mergeSettings)
		for i := range keys {
			a.ok("n1", "PATCH", fmt.Sprint("kv/b/cart", i, "?ttl=10s&w=all"), `{"user":"ann","tea":{"$add":5}}`)
		}
		a.do("drain n3")
		for i := range keys {
			a.ok("n1", "PATCH", fmt.Sprint("kv/b/cart", i, "?ttl=0"), `{}`)
			a.ok("n1", "PATCH", fmt.Sprint("kv/b/session", i, "?ttl=5s"), `{"user":"ann"}`)
		}
		time.Sleep(11 * time.Second)
		a.restart("n3")

		var sessions, carts histogram
		var visitors sync.WaitGroup
		for i := range keys {
			visitors.Go(func() {
				a.call("n3", "PATCH", fmt.Sprint("kv/b/cart", i, "?w=", 1+i%2), `{"milk":{"$add":1}}`)
				sessions.add(a.call("n3", "PATCH", fmt.Sprint("kv/b/session", i, "?ttl=30m&return=value"), `{}`).value())
			})
		}
		visitors.Wait()
		a.do("reconnected", "wait 2s")
		for i := range keys {
			carts.add(a.ok("n1", "GET", fmt.Sprint("kv/b/cart", i, "?r=all"), "").value())
		}
		sessions.wantOnly(t, `{}`)
		carts.wantOnly(t, `{"milk":1,"tea":5,"user":"ann"}`)
	})
}

func TestOneWrongClockDoesNotDecideAboutExpiry(t *testing.T) {
	withOwnClocks(t, mergeSettings, func(t *testing.T, a *apiTest) {
		a.ok("n1", "PATCH", "kv/b/quota?ttl=30m", `{"plan":"gold","used":{"$add":900}}`)
		a.do("clock n3 +1h")
		a.ok("n3", "PATCH", "kv/b/quota", `{"used":{"$add":1}}`)
		a.wantValue("n1", "kv/b/quota", `{"plan":"gold","used":901}`)

		a.do("clock n3 -1h")
		a.s.delayPeers("n2", 5*time.Millisecond) // the node with the slow clock responds first
		a.ok("n1", "PATCH", "kv/b/session?ttl=1s", `{"user":"ann"}`)
		time.Sleep(2 * time.Second)
		got := a.ok("n1", "PATCH", "kv/b/session?ttl=30m&return=value", `{}`).value()
		assert.Equal(t, `{}`, got, "an expired session is back")
	})
}

// A member is partitioned away and removed. It accepts a PATCH before or after the others garbage
// collect the document's tombstone, and hands the write off when the partition heals.
func TestRemovedNodeDoesNotBringBackDeletedFields(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"cluster 4"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", mergeSettings)
		var paths []string
		for i := 0; len(paths) < 2; i++ {
			if key := fmt.Sprint("k", i); slices.Contains(a.owners("b", key), "n4") {
				paths = append(paths, "kv/b/"+key)
				a.ok("n4", "PATCH", "kv/b/"+key+"?w=all", `{"card":"4111","credit":{"$add":500}}`)
			}
		}
		a.do("split n1 n2 n3 / n4", "wait 20s")
		a.ok("n4", "PATCH", paths[0]+"?w=1", `{"visits":{"$add":1}}`)
		for _, path := range paths {
			a.ok("n1", "DELETE", path, "")
		}
		a.do("remove n4 via n1", "wait 30s")
		require.Contains(t, a.call("n1", "GET", paths[0], "").Body, "never_written", "the delete was not collected")
		a.ok("n4", "PATCH", paths[1]+"?w=1", `{"visits":{"$add":1}}`)
		a.do("heal", "wait 45s")
		for _, path := range paths {
			a.wantValue("n1", path, "404 key_not_found")
		}
	})
}

// storedSize returns the bytes that a node stores for a key of bucket "b".
func (a *apiTest) storedSize(node, key string) int {
	h, _ := a.s.host(node)
	object, _, err := h.running().store.Get(ring.NewKey("b", key))
	require.NoError(a.t, err)
	return len(object)
}

func TestRemovedCountersAreCollected(t *testing.T) {
	withBucket(t, mergeSettings, func(t *testing.T, a *apiTest) {
		var added, removed []string
		for i := range 1000 {
			added = append(added, fmt.Sprintf(`"c%d":{"$add":1}`, i))
			removed = append(removed, fmt.Sprintf(`"c%d":null`, i))
		}
		a.ok("n3", "PATCH", "kv/b/k?w=all", "{"+strings.Join(added, ",")+"}")

		// n3 adds to a counter without knowing that it was removed. Until n3 is back, the others must
		// remember what they have removed.
		a.do("split n1 n2 / n3", "wait 10s")
		a.ok("n1", "PATCH", "kv/b/k", "{"+strings.Join(removed, ",")+"}")
		a.ok("n3", "PATCH", "kv/b/k?w=1", `{"c7":{"$add":5}}`)
		a.ok("n2", "PATCH", "kv/b/k", `{"all":{"$add":1}}`)
		a.do("heal", "reconnected", "wait 5s")

		a.ok("n1", "PATCH", "kv/b/k?w=all", `{"all":{"$add":1}}`)
		a.wantValue("n2", "kv/b/k", `{"all":2,"c7":5}`)
		size := a.storedSize("n2", "k")
		assert.LessOrEqual(t, size, 1000, "two counters take %d bytes", size)
	})
}

// A sibling that has expired still hides what it has removed.
func TestExpiredSiblingKeepsItsRemovals(t *testing.T) {
	race.SkipSlow(t)
	withBucket(t, `{"resolve":"merge","w":1}`, func(t *testing.T, a *apiTest) {
		a.ok("n1", "PATCH", "kv/b/k?w=all", `{"card":"4111","credit":{"$add":500}}`)
		a.do("split n1 n2 / n3", "wait 10s")
		a.ok("n1", "DELETE", "kv/b/k?w=quorum", "")
		a.ok("n1", "PATCH", "kv/b/k?w=quorum&ttl=2s", `{"guest":true}`)
		time.Sleep(3 * time.Second)
		a.ok("n3", "PATCH", "kv/b/k?w=1", `{"visits":{"$add":1}}`)
		a.do("heal", "reconnected", "wait 5s")
		a.wantValue("n1", "kv/b/k?r=all", `{"guest":true,"visits":1}`) // the later expiry wins
	})
}

// A change survives the expiry of its own version if a concurrent write has renewed the document.
func TestRenewedDocumentKeepsConcurrentWrites(t *testing.T) {
	race.SkipSlow(t)
	withBucket(t, `{"resolve":"merge","w":1}`, func(t *testing.T, a *apiTest) {
		a.ok("n1", "PATCH", "kv/b/k?w=all&ttl=20s", `{"card":"4111"}`)
		a.do("split n1 n2 / n3", "wait 10s")
		a.ok("n1", "PATCH", "kv/b/k?w=quorum", `{"card":null,"paid":{"$add":5}}`)
		a.ok("n3", "PATCH", "kv/b/k?w=1&ttl=1h", `{}`)
		time.Sleep(15 * time.Second)
		a.ok("n3", "PATCH", "kv/b/k?w=1&ttl=1h", `{}`)
		a.do("heal", "reconnected", "wait 5s")
		a.wantValue("n1", "kv/b/k?r=all", `{"paid":5}`)
	})
}

func TestCoordinatorWithASlowClockDoesNotReviveASession(t *testing.T) {
	race.SkipSlow(t)
	withOwnClocks(t, mergeSettings, func(t *testing.T, a *apiTest) {
		a.do("clock n3 -1m")
		a.ok("n1", "PATCH", "kv/b/s?ttl=1s&w=all", `{"user":"ann"}`)
		a.ok("n1", "PATCH", "kv/b/q?ttl=1s&w=all", `{"n":{"$add":9}}`)
		time.Sleep(3 * time.Second)
		a.wantValue("n1", "kv/b/s", "404 key_not_found")
		a.ok("n3", "PATCH", "kv/b/s?ttl=30m", `{}`)
		a.wantValue("n1", "kv/b/s", `{}`)
		a.ok("n3", "PATCH", "kv/b/q", `{"n":{"$add":1}}`)
		a.wantValue("n1", "kv/b/q", `{"n":1}`)
	})
}

// Two concurrent quorum writes, with no network partition. The later expiry must win.
func TestFastClockDoesNotDropAConcurrentWrite(t *testing.T) {
	race.SkipSlow(t)
	withOwnClocks(t, mergeSettings, func(t *testing.T, a *apiTest) {
		a.ok("n1", "PATCH", "kv/b/k?w=all&ttl=10s", `{"card":"4111"}`)
		a.do("clock n3 +8s")
		a.s.delayPeers("n3", 20*time.Millisecond)
		a.s.delayPeers("n1", 20*time.Millisecond)
		done := make(chan apiResponse)
		go func() { done <- a.call("n3", "PATCH", "kv/b/k?ttl=1h", `{}`) }()
		a.ok("n1", "PATCH", "kv/b/k?ttl=5s", `{"card":null,"paid":{"$add":5}}`)
		if r := <-done; r.Status != 200 {
			t.Fatalf("response: got %s, want status 200", r.summary())
		}
		time.Sleep(time.Second)
		a.wantValue("n2", "kv/b/k?r=all", `{"paid":5}`)
		time.Sleep(6 * time.Second)
		if got := a.call("n2", "GET", "kv/b/k?r=all", "").value(); strings.Contains(got, "card") {
			t.Errorf("six seconds later, without a write: got %s, want no card", got)
		}
	})
}

func TestPatchOfExistingKeyCreatesNothing(t *testing.T) {
	withLaggingReplica(t, func(t *testing.T, a *apiTest) {
		visit := func(key string) string {
			return a.call("n3", "PATCH", "kv/b/"+key+"?ttl=30m&return=value", `{}`, "If-Match", "*").value()
		}
		const refused = "412 precondition_failed not_applied"
		assert.Equal(t, refused, visit("forged"))

		a.ok("n1", "PUT", "kv/b/expired?ttl=5s", `{"user":"bob"}`)
		a.ok("n1", "PUT", "kv/b/ann?ttl=5s", `{"user":"ann"}`)
		assert.Equal(t, `{"user":"ann"}`, visit("ann"), "right after the login")
		time.Sleep(6 * time.Second)
		assert.Equal(t, refused, visit("expired"))
		assert.Equal(t, `{"user":"ann"}`, visit("ann"), "after an extension")
		a.ok("n1", "DELETE", "kv/b/ann", "")
		assert.Equal(t, refused, visit("ann"), "right after the logout")

		for delay := range 15 {
			a.ok("n1", "PUT", "kv/b/racing?w=all", `{"user":"eve"}`)
			var visitor sync.WaitGroup
			visitor.Go(func() { visit("racing") })
			time.Sleep(time.Duration(delay) * time.Millisecond)
			a.ok("n1", "DELETE", "kv/b/racing", "")
			visitor.Wait()
			assert.Equal(t, refused, visit("racing"), "after a logout %d ms into a visit", delay)
			assert.Empty(t, a.ok("n2", "GET", "kv/b", "").Keys)
		}
		for _, method := range []string{"PUT", "DELETE"} {
			assert.Equal(t, 400, a.call("n1", method, "kv/b/ann?context=exists", `{}`).Status, method)
		}
	})
}

// A 412 would log the user out, although the owners have the session.
func TestFallbacksDoNotDenyThatAKeyExists(t *testing.T) {
	withAPI(t, []string{"cluster 5"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", `{"resolve":"merge","sloppy":true}`)
		key, crashOwners := a.keyNotOwnedBy("b", "n1")
		a.ok("n1", "PUT", "kv/b/"+key+"?w=all", `{"user":"ann"}`)
		a.do(crashOwners, "wait 30s")
		assert.Equal(t, "503 quorum_unavailable not_applied", a.call("n1", "PATCH", "kv/b/"+key, `{}`, "If-Match", "*").summary())
	})
}
