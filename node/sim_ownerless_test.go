package node

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/admission"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// In these tests, n1 and n4 are cut off from all owners of one key.

const notApplied503 = "503 quorum_unavailable not_applied"

type ownerlessTest struct {
	*apiTest
	key    string
	path   string
	sloppy string // path, with sloppy=true
}

// withOwnerlessKey runs a subtest with a bucket that has these settings. setup precedes the cluster's start.
func withOwnerlessKey(t *testing.T, name, settings string, test func(a ownerlessTest), setup ...string) {
	t.Run(name, func(t *testing.T) {
		if name != "blind" {
			race.SkipSlow(t)
		}
		withAPI(t, append(setup, "cluster 5"), func(t *testing.T, a *apiTest) {
			a.createBucket("b", settings)
			for _, key := range numberedKeys(1000) {
				owners := a.owners("b", key)
				if !slices.Contains(owners, "n1") && !slices.Contains(owners, "n4") {
					test(ownerlessTest{apiTest: a, key: key, path: "kv/b/" + key, sloppy: "kv/b/" + key + "?sloppy=true"})
					return
				}
			}
			t.Fatal("n1 or n4 owns every key")
		})
	})
}

func (a ownerlessTest) split() { a.do("split n1 n4 / n2 n3 n5", "wait 10s") }

func (a ownerlessTest) heal() {
	a.do("heal", "reconnected")
	a.want("delivered", "within a minute")
	a.want("digests", "within a minute")
}

// tryToCollect gives the owners a reason and the time for rounds of garbage collection.
func (a ownerlessTest) tryToCollect() {
	a.do("wait 2s")
	layout := layoutOf(a.s.hosts[1])
	partitionOf := func(key string) int { return layout.Partition(ring.NewKey("b", key).Token) }
	keys := numberedKeys(1000)
	neighbor := slices.IndexFunc(keys, func(key string) bool { return key != a.key && partitionOf(key) == partitionOf(a.key) })
	a.ok("n2", "DELETE", "kv/b/"+keys[neighbor], "")
	a.do("wait 65s")
}

func (a ownerlessTest) wantValues(node, path string, want ...string) {
	a.t.Helper()
	var got []string
	response := a.call(node, "GET", path, "")
	require.Contains(a.t, []int{200, 404}, response.Status, response.Body)
	for _, v := range response.Values {
		got = append(got, string(v.Value))
	}
	assert.Equal(a.t, want, got, path)
}

func (a ownerlessTest) stored() vclock.Object {
	h, _ := a.s.host("n2")
	encoded, _, err := h.running().store.Get(ring.NewKey("b", a.key))
	require.NoError(a.t, err)
	object, err := vclock.DecodeObject(encoded)
	require.NoError(a.t, err)
	return object
}

func TestOwnerless(t *testing.T) {
	t.Parallel()
	const (
		siblings = `{}`
		lww      = `{"resolve":"lww"}`
		context  = "Rondo-Context"
	)
	withOwnerlessKey(t, "context", siblings, func(a ownerlessTest) {
		old := a.ok("n2", "PUT", a.path, "1")
		a.split()
		assert.Equal(a.t, 503, a.call("n1", "GET", a.sloppy, "").Status)
		assert.Equal(a.t, notApplied503, a.call("n1", "PUT", a.path, "9").summary())
		written := a.ok("n1", "PUT", a.sloppy, "2", context, old.Context)
		a.wantValues("n4", a.sloppy, "2")
		a.ok("n2", "PUT", a.path, "3", context, old.Context)
		a.tryToCollect()
		assert.NotEqual(a.t, 200, a.call("n2", "GET", a.path, "", context, written.Context).Status, "the session went backwards")
		a.heal()
		a.wantValues("n2", a.path, "3", "2")
	})
	withOwnerlessKey(t, "blind", siblings, func(a ownerlessTest) {
		a.ok("n2", "PUT", a.path, "1")
		a.split()
		assert.Equal(a.t, notApplied503, a.call("n1", "DELETE", a.sloppy, "").summary())
		a.ok("n1", "PUT", a.sloppy, "2")
		receipt := a.ok("n4", "PUT", a.sloppy, "3").Body
		assert.Contains(a.t, receipt, `"acked":2`)
		assert.Contains(a.t, receipt, `"fallbacks":2`)
		a.heal()
		a.wantValues("n2", a.path, "3", "1") // it cannot replace what it has not seen
	})
	withOwnerlessKey(t, "blind delete through the last owner", siblings, func(a ownerlessTest) {
		owners := a.owners("b", a.key)
		a.split()
		a.ok("n1", "PUT", a.sloppy, "1")
		a.do("crash "+owners[0]+" "+owners[1], "heal", "wait 20s")
		a.ok("n1", "DELETE", a.sloppy, "")
		a.do("start " + owners[0] + " " + owners[1])
		a.heal()
		a.wantValues("n1", a.path+"?r=all")
	})
	withOwnerlessKey(t, "lww is not dated ahead", lww, func(a ownerlessTest) {
		a.tryToCollect()
		a.split()
		a.do("clock n1 -1h", "clock n4 -1h", "wait 5s")
		assert.Equal(a.t, notApplied503, a.call("n1", "PUT", a.sloppy, "1").summary())
	}, "set cluster-time=off")
	withOwnerlessKey(t, "a deleted or expired sibling is no absence", siblings, func(a ownerlessTest) {
		a.ok("n2", "PUT", a.path, "1")
		a.split()
		written := a.ok("n1", "PUT", a.sloppy+"&ttl=1s", "2")
		a.do("wait 2s")
		assert.Equal(a.t, 503, a.call("n1", "GET", a.sloppy, "").Status, "expired")
		a.ok("n1", "DELETE", a.sloppy, "", context, written.Context)
		assert.Equal(a.t, 503, a.call("n1", "GET", a.sloppy, "").Status, "deleted")
	})
	withOwnerlessKey(t, "delete", siblings, func(a ownerlessTest) {
		old := a.ok("n2", "PUT", a.path, "1")
		a.split()
		a.ok("n1", "DELETE", a.sloppy, "", context, old.Context)
		a.tryToCollect()
		a.heal()
		a.want("collect", "within a minute")
		a.wantValues("n2", a.path)
	})
	withOwnerlessKey(t, "late second copy", siblings, func(a ownerlessTest) {
		a.split()
		a.ok("n1", "PUT", a.sloppy, "1")
		a.do("crash n4", "heal", "wait 60s")
		a.wantValues("n2", a.path+"?r=all", "1")
		a.ok("n2", "DELETE", a.path, "")
		a.tryToCollect()
		a.do("start n4")
		a.heal()
		a.wantValues("n2", a.path)
		a.wantValues("n2", "kv/b~recovered/"+a.key)
	})
	withOwnerlessKey(t, "unique dots", siblings, func(a ownerlessTest) {
		a.split()
		a.ok("n1", "PUT", a.sloppy, "1", context, "none")
		a.heal()
		a.split()
		a.ok("n1", "PUT", a.sloppy, "2", context, "none")
		a.do("blackout n1 n4", "wait 30s")
		a.http.CloseIdleConnections()
		a.ok("n1", "PUT", a.sloppy, "3", context, "none")
		a.heal()
		a.wantValues("n2", a.path, "3", "2", "1")
	})
	withOwnerlessKey(t, "lww loses to a later delete", lww, func(a ownerlessTest) {
		a.split()
		a.ok("n1", "PUT", a.sloppy, "1")
		a.ok("n2", "DELETE", a.path, "")
		a.tryToCollect()
		a.heal()
		a.wantValues("n2", a.path)
		a.wantValues("n2", "kv/b~recovered/"+a.key)
	})
	withOwnerlessKey(t, "lww deletes blindly", lww, func(a ownerlessTest) {
		a.ok("n2", "PUT", a.path, "1")
		a.split()
		a.ok("n1", "DELETE", a.sloppy, "")
		a.heal()
		a.wantValues("n2", a.path)
	})
	withOwnerlessKey(t, "merge", mergeSettings, func(a ownerlessTest) {
		a.split()
		refusal := a.call("n1", "PATCH", a.sloppy, `{"n":{"$add":1}}`)
		assert.Equal(a.t, notApplied503, refusal.summary())
		assert.Contains(a.t, refusal.Detail, "merge bucket")
	})
	withOwnerlessKey(t, "index, watch and TTL", `{"index":["city"]}`, func(a ownerlessTest) {
		old := a.ok("n2", "PUT", a.path, `{"city":"Oslo"}`)
		etag := a.ok("n2", "GET", a.path, "").Header.Get("ETag")
		a.split()
		a.ok("n1", "PUT", a.sloppy+"&ttl=1m", `{"city":"Rome"}`, context, old.Context)
		changed := make(chan apiResponse)
		go func() { changed <- a.call("n2", "GET", a.path+"?wait=50s", "", "If-None-Match", etag) }()
		a.do("wait 1s")
		a.heal()
		assert.Equal(a.t, `{"city":"Rome"}`, (<-changed).value())
		a.wantPage("n2", "/v1/kv/b?by=city&is=Rome", a.key)
		time.Sleep(time.Minute)
		a.wantValues("n2", a.path)
	})
	withOwnerlessKey(t, "full hint store", siblings, func(a ownerlessTest) {
		a.split()
		a.ok("n1", "PUT", a.sloppy, "1")
		refusal := a.call("n1", "PUT", a.sloppy, strings.Repeat("1", 100_000))
		assert.Equal(a.t, "507 insufficient_storage not_applied", refusal.summary())
		a.heal()
		a.wantValues("n2", a.path, "1")
	}, "set hint-limit=65536")
	withOwnerlessKey(t, "backlog", siblings, func(a ownerlessTest) {
		a.split()
		a.s.hosts[0].leastBacklog.Store(int64(admission.StopsAll))
		assert.Equal(a.t, "503 overloaded not_applied", a.call("n1", "PUT", a.sloppy, "1").summary())
	})
	for _, phase := range []string{"transferring", "joint"} {
		// One of the two fallback replicas is a pending owner.
		withOwnerlessKey(t, "ring change "+phase, siblings, func(a ownerlessTest) {
			step := map[string]string{"transferring": "adopted", "joint": "joint"}[phase]
			a.do("stop-at "+step+" n5 crash", "leave n3", "until "+phase+" n1", "until "+phase+" n4")
			a.split()
			require.NotEqual(a.t, ring.Stable, layoutOf(a.s.hosts[0]).Phase())
			a.ok("n1", "PUT", a.sloppy, "1")
			a.ok("n4", "PUT", a.sloppy, "2")
			a.do("start n5", "heal", "settled n1 n2 n4 n5")
			a.want("delivered", "within a minute")
			a.wantValues("n2", a.path+"?r=all", "2")
		})
	}
	withOwnerlessKey(t, "slow clock", siblings, func(a ownerlessTest) {
		a.tryToCollect()
		a.split()
		a.do("clock n1 -1h", "clock n4 -1h", "blackout n1 n4", "wait 10s")
		a.http.CloseIdleConnections()
		a.ok("n1", "PUT", a.sloppy, "1")
		a.heal()
		a.wantValues("n2", a.path, "1")
	}, "set cluster-time=off")
	withOwnerlessKey(t, "lost closed timestamp", siblings, func(a ownerlessTest) {
		a.do("snapshot n1")
		a.tryToCollect()
		a.do("split n1 / n2 n3 n4 n5", "clock n1 -1h", "restore n1 for 1s", "wait 15s")
		a.http.CloseIdleConnections()
		a.ok("n1", "PUT", a.sloppy+"&w=1", "1")
		a.heal()
		a.wantValues("n2", "kv/b~recovered/"+a.key, "1")
	}, "set cluster-time=off")
	withOwnerlessKey(t, "fallbacks removed", siblings, func(a ownerlessTest) {
		a.split()
		a.ok("n1", "PUT", a.sloppy, "1")
		a.do("crash n1 n4", "heal", "wait 30s")
		a.change("remove n1 n4 accept-loss")
		a.tryToCollect()
		a.do("start n4", "wait 60s")
		a.wantValues("n2", "kv/b~recovered/"+a.key, "1")
	})
	withOwnerlessKey(t, "one clock entry per outage", lww, func(a ownerlessTest) {
		for outage := 1; outage <= 2; outage++ {
			a.split()
			for _, node := range []string{"n1", "n4", "n1"} {
				a.ok(node, "PUT", a.sloppy, "1")
			}
			a.heal()
			assert.Equal(a.t, outage, a.stored().Clock.Len())
		}
	})
}

func TestWriteWithoutOwnerIsRefusedWithRegions(t *testing.T) {
	withAPI(t, []string{"regions eu=3 us=1"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", `{"n":1}`)
		path := "kv/b/" + a.keyOf("b", "n3")
		a.ok("n1", "PUT", path, "1")
		a.do("crash n3", "wait 15s")
		refusal := a.call("n1", "PUT", path+"?sloppy=true&w=local", "2")
		assert.Equal(t, notApplied503, refusal.summary())
		assert.Contains(t, refusal.Detail, "several regions")
	})
}
