package node

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// In these tests, n1 and n4 are cut off from all owners of one key.

const notApplied503 = "503 quorum_unavailable not_applied"

type ownerlessTest struct {
	*apiTest
	key, path, sloppy string
}

func withOwnerlessKey(t *testing.T, name, settings string, test func(a ownerlessTest)) {
	t.Run(name, func(t *testing.T) {
		withAPI(t, []string{"cluster 5"}, func(_ *testing.T, a *apiTest) {
			a.createBucket("b", settings)
			for _, key := range numberedKeys(1000) {
				if owners := a.owners("b", key); !slices.Contains(owners, "n1") && !slices.Contains(owners, "n4") {
					test(ownerlessTest{a, key, "kv/b/" + key, "kv/b/" + key + "?sloppy=true"})
					return
				}
			}
			a.t.Fatal("n1 or n4 owns every key")
		})
	})
}

func (a ownerlessTest) split() { a.do("split n1 n4 / n2 n3 n5", "wait 30s") }

func (a ownerlessTest) heal() {
	a.do("heal", "reconnected")
	a.want("delivered", "within a minute")
	a.want("digests", "within a minute")
}

// tryToCollect gives the owners a reason and the time for rounds of garbage collection.
func (a ownerlessTest) tryToCollect() {
	a.do("wait 2s")
	for _, key := range numberedKeys(150) {
		a.call("n2", "DELETE", "kv/b/unrelated-"+key, "")
	}
	a.do("wait 90s")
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

func (a ownerlessTest) stored() (vclock.Object, int) {
	h, _ := a.s.host("n2")
	encoded, _, err := h.running().store.Get(ring.NewKey("b", a.key))
	require.NoError(a.t, err)
	object, err := vclock.DecodeObject(encoded)
	require.NoError(a.t, err)
	return object, len(encoded)
}

func TestOwnerless(t *testing.T) {
	const siblings, lww, context = `{}`, `{"resolve":"lww"}`, "Rondo-Context"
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
		a.ok("n4", "PUT", a.sloppy, "3")
		a.tryToCollect()
		a.heal()
		a.wantValues("n2", a.path, "3", "1") // it cannot replace what it has not seen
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
		a.ok("n1", "PUT", a.sloppy, "3", context, "none")
		a.heal()
		a.wantValues("n2", a.path, "3", "2", "1")
	})
	withOwnerlessKey(t, "lww", lww, func(a ownerlessTest) {
		a.ok("n2", "PUT", a.path, "1")
		for _, step := range [][3]string{{"PUT", "", "2"}, {"DELETE", "", keyNotFound}, {"DELETE", "PUT", "3"}, {"PUT", "DELETE", keyNotFound}} {
			a.split()
			a.ok("n1", step[0], a.sloppy, map[string]string{"PUT": "2"}[step[0]])
			if step[1] != "" { // the owners' side writes later
				a.ok("n2", step[1], a.path, map[string]string{"PUT": "3"}[step[1]])
			}
			a.tryToCollect()
			a.heal()
			a.wantValue("n2", a.path, step[2])
		}
	})
	withOwnerlessKey(t, "merge", mergeSettings, func(a ownerlessTest) {
		a.ok("n2", "PATCH", a.path, `{"n":{"$add":100},"old":1,"s":"a"}`)
		a.split()
		for _, node := range []string{"n1", "n4", "n2"} {
			a.ok(node, "PATCH", a.sloppy, `{"n":{"$add":1}}`)
		}
		a.ok("n1", "PATCH", a.sloppy, `{"s":"b"}`)
		for method, body := range map[string]string{"PATCH": `{"old":null}`, "PUT": "{}", "DELETE": ""} {
			assert.Equal(a.t, notApplied503, a.call("n1", method, a.sloppy, body).summary())
		}
		a.wantValues("n4", a.sloppy, `{"n":2,"s":"b"}`) // only a part of the document
		a.tryToCollect()
		a.heal()
		a.wantValues("n2", a.path, `{"n":103,"old":1,"s":"b"}`)
	})
	// The patch counts as concurrent with the whole document. These results are correct, but surprising.
	withOwnerlessKey(t, "merge surprises", mergeSettings, func(a ownerlessTest) {
		a.ok("n2", "PATCH", a.path+"?ttl=1h", `{"n":{"$add":100},"s":"text"}`)
		a.split()
		a.ok("n1", "PATCH", a.sloppy, `{"n":0,"s":{"$add":1}}`)
		a.heal()
		a.wantValues("n2", a.path, `{"n":100,"s":"text"}`)
		assert.NotContains(a.t, a.ok("n2", "GET", a.path, "").Body, "expires")
	})
	withOwnerlessKey(t, "slow clock", siblings, func(a ownerlessTest) {
		a.tryToCollect()
		a.split()
		a.do("clock n1 -1h", "clock n4 -1h", "blackout n1 n4", "wait 30s")
		a.ok("n1", "PUT", a.sloppy, "1")
		a.heal()
		a.wantValues("n2", a.path, "1")
	})
	withOwnerlessKey(t, "slow clock and no closed timestamp", siblings, func(a ownerlessTest) {
		a.tryToCollect()
		a.do("lose n1 for 1s", "wait 10s", "synced", "split n1 / n2 n3 n4 n5", "wait 30s", "clock n1 -1h")
		a.ok("n1", "PUT", a.sloppy+"&w=1", "1")
		a.heal()
		a.wantValues("n2", "kv/b~recovered/"+a.key, "1")
	})
	withOwnerlessKey(t, "fallbacks removed", siblings, func(a ownerlessTest) {
		a.split()
		a.ok("n1", "PUT", a.sloppy, "1")
		a.do("crash n1 n4", "heal", "wait 30s")
		a.change("remove n1 n4 accept-loss")
		a.tryToCollect()
		a.do("start n4", "wait 60s")
		a.wantValues("n2", "kv/b~recovered/"+a.key, "1")
	})
	for name, settings := range map[string]string{"lww": lww, "merge": mergeSettings} {
		withOwnerlessKey(t, "clock growth "+name, settings, func(a ownerlessTest) {
			for outage := 1; outage <= 20; outage++ {
				a.split()
				for i := range 50 {
					a.ok([]string{"n1", "n4"}[i%2], map[string]string{"lww": "PUT", "merge": "PATCH"}[name], a.sloppy, `{"n":{"$add":1}}`)
				}
				a.heal()
				a.ok("n2", map[string]string{"lww": "PUT", "merge": "PATCH"}[name], a.path, `{}`)
				object, size := a.stored()
				require.Equal(a.t, outage+1, object.Clock.Len())
				if outage%19 == 1 {
					a.t.Logf("%d outages: %d bytes, value %s", outage, size, a.ok("n2", "GET", a.path, "").value())
				}
			}
		})
	}
}

// TestOwnerlessSeeds adds long network partitions to the usual faults, and checks the history.
func TestOwnerlessSeeds(t *testing.T) {
	first, count := seedRange(1)
	for seed := first; seed < first+count; seed++ {
		p := &planner{random: rand.New(rand.NewPCG(seed, 46)), nodes: 6 + int(seed%2)}
		p.first = p.nodes
		p.add("cluster %d", p.nodes)
		p.add("load clients=6 pace=150ms keys=12 seed=%d sloppy=90 sums quiet", seed)
		for i := range 3 {
			var names []string
			for _, n := range p.random.Perm(p.nodes) {
				names = append(names, fmt.Sprint("n", n+1))
			}
			p.add("wait %v", p.span(3*time.Second, 20*time.Second))
			switch {
			case i == 1 && seed%3 == 0:
				p.add("leave %s", names[0])
			case i == 1 && seed%3 == 1:
				p.disk()
			}
			p.add("split %s for 50s", strings.Join(slices.Insert(names, 2, "/"), " "))
			for range 2 {
				p.add("wait 25s")
				p.fault()
			}
		}
		p.add("finish")
		r := tryScript(t, seed, p.lines)
		if r.failure() != "" {
			t.Error(explain(t, seed, p.lines, r))
			continue
		}
		t.Logf("seed %d: %d operations, %d acknowledged writes", seed, r.result.Report.Ops, r.result.Report.Writes)
	}
}
