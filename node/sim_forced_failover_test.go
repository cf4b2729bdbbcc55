package node

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/storage"
)

// failoverCase is one way to lose the region eu, which has the nodes n1 to n3, and to continue in us,
// which has n4 to n6.
type failoverCase struct {
	effort        effort.Level
	regions       string
	readReplica   bool     // us is a read replica
	before        []string // commands that begin a ring change just before eu is lost
	keepsAlive    bool     // eu keeps running behind a network partition; otherwise it loses its power
	during        []string // commands that stop a survivor at a step of the failover
	oldRegionAsks string   // a ring change in eu after the failover, if eu runs and has all votes
	dead          string   // a node of us that is lost too
}

func TestForcedFailover(t *testing.T) {
	race.SkipSlow(t)
	for name, c := range map[string]failoverCase{
		"to a read replica": {
			effort: effort.Quick, regions: "eu=3 us=3", readReplica: true, keepsAlive: true,
			oldRegionAsks: "region remove us via n1",
		},
		"to the other primary": {
			effort: effort.Full, regions: "eu=3 us=3",
		},
		"with two of three nodes": {
			effort: effort.Full, regions: "eu=3 us=3", dead: "n6",
		},
		"during a ring change": {
			effort: effort.Full, regions: "eu=3 us=4", keepsAlive: true,
			before: []string{"set n4 weight=3", "until joint n4"},
		},
		"during a promotion": {
			effort: effort.Nightly, regions: "eu=3 us=3", readReplica: true,
			before: []string{"region promote us", "until transferring n4"},
		},
		"from a running primary": {
			effort: effort.Nightly, regions: "eu=3 us=3", keepsAlive: true,
		},
		"with three regions": {
			effort: effort.Nightly, regions: "eu=3 us=3 ap=3", keepsAlive: true,
		},
		"with three of four nodes": {
			effort: effort.Nightly, regions: "eu=3 us=4", readReplica: true, dead: "n7",
		},
		"while a survivor restarts": {
			effort: effort.Nightly, regions: "eu=3 us=3", readReplica: true,
			during: []string{"stop-at joint n5 power for 5s"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			effort.Require(t, c.effort)
			// Without hints and periodic exchanges, only the failover spreads what one survivor has.
			withAPI(t, []string{"set hints=off exchange=off", "regions " + c.regions}, func(_ *testing.T, a *apiTest) {
				c.run(a)
			})
		})
	}
}

func (c failoverCase) run(a *apiTest) {
	if c.readReplica {
		a.change("region set us replica")
	}
	lock := a.takeLock("n1")
	a.want("puts n1 everywhere 20 v w=all", "20 times ok")
	a.want("puts n1 deleted 20 v w=all", "20 times ok")
	a.do("wait 1s") // no level waits for a read replica
	reached := c.writeToOneSurvivor(a)
	a.do(c.before...)

	a.do("cut-region eu")
	if !c.keepsAlive {
		a.do("power eu")
	}
	if c.dead != "" {
		a.do("power " + c.dead)
	}
	a.do("wait 30s")
	if c.keepsAlive {
		a.want("puts n1 stranded 20 v w=local", "20 times ok")
	}
	var lostToken string
	if c.keepsAlive && c.readReplica { // eu has all votes
		lostToken = a.ok("n1", "PUT", "kv/locks/stranded", "1", "If-None-Match", "*").Context
		a.ok("n1", "PUT", "buckets/stranded", `{"ttl":"1h"}`)
	}
	if len(c.before) > 0 && a.s.newestRing().TargetLayout() == nil {
		a.t.Fatal("target layout: got nil, want a ring change in progress")
	}
	a.do(c.during...)
	a.do("failover us")
	survivors := slices.DeleteFunc(a.s.present(), func(h *simHost) bool { return h.region == "eu" || h.name == c.dead })
	a.awaitFailover(survivors)
	if len(c.during) > 0 && a.s.seen()["participants broken at a step"] == 0 {
		a.t.Fatal("survivors stopped during the failover: got 0, want at least 1")
	}

	for _, key := range reached {
		a.wantValue("n5", "kv/script/"+key+"?r=local", "1")
	}
	a.want("gets n5 everywhere 20", "20 times v")
	a.want("puts n4 after 20 v w=all", "20 times ok")
	a.want("deletes n4 deleted 20 w=all", "20 times ok")
	lock.check("n5")
	a.ok("n4", "PUT", "buckets/after", `{"ttl":"1h"}`)
	if c.keepsAlive && c.readReplica {
		a.wantHigherToken(a.ok("n4", "PUT", "kv/locks/stranded", "2", "If-None-Match", "*").Context, lostToken)
		for _, ttl := range []string{"2h", "3h"} {
			a.ok("n1", "PUT", "buckets/stranded", `{"ttl":"`+ttl+`"}`)
		}
		a.want(c.oldRegionAsks, "agreed")
		a.do("wait 10s")
	}

	c.checkFencing(a, survivors)
	lock.check("n4")
	c.checkRecovery(a)
	lock.check("n1")
}

// writeToOneSurvivor makes writes in eu that reach only n4 outside of it. It returns those that n4
// owns.
func (c failoverCase) writeToOneSurvivor(a *apiTest) (reached []string) {
	for _, h := range a.s.hosts[4:] {
		a.do("closed " + h.name)
	}
	n4 := a.s.hosts[3]
	for i := range 20 {
		key := fmt.Sprint("reached", i)
		a.ok("n1", "PUT", "kv/script/"+key+"?w=local", "1")
		if owners, _ := a.s.owners([]string{key}); strings.Contains(owners, n4.name) {
			reached = append(reached, key)
		}
	}
	a.do("wait 1s", "heal")
	if len(c.before) > 0 {
		a.do("wait 10s") // a ring change needs all connections
	}
	return reached
}

// awaitFailover waits until all survivors have a stable ring of which they are the members.
func (a *apiTest) awaitFailover(survivors []*simHost) {
	a.t.Helper()
	a.wantWithinMinute("the failover is complete", func() string {
		for _, h := range survivors {
			if h.running() == nil {
				return h.name + " is down"
			}
			l := h.running().members.Layout()
			if l.TargetLayout() != nil || len(l.Members()) != len(survivors) {
				return h.name + " has " + a.s.describeRing(l)
			}
		}
		return ""
	})
}

// checkFencing brings eu back with its disks.
func (c failoverCase) checkFencing(a *apiTest, survivors []*simHost) {
	ringBefore := survivors[0].running().members.Layout()
	a.do("set hints=on exchange=on", "crash eu", "start n1 n2 n3", "wait 11s")
	for _, h := range survivors {
		a.do("drain " + h.name)
		a.restart(h.name)
	}
	// eu does not know about the failover yet, and stores hints of these writes for the survivors.
	a.want("puts n2 stranded 20 v w=local", "20 times ok")
	a.want("deletes n2 everywhere 10 w=local", "10 times ok")
	a.do("heal")
	if c.dead != "" {
		a.do("start " + c.dead)
	}
	for range 20 { // while it learns of the failover
		a.call("n3", "PUT", "kv/script/stranded0?w=local", "v")
		a.call("n3", "PUT", "kv/locks/lock", "3")
		time.Sleep(time.Second)
	}
	a.do("wait 30s")
	a.wantFenced("n1", "n2", "n3")
	if c.dead != "" {
		a.wantFenced(c.dead)
	}
	a.do("cut-region eu", "crash eu", "start n1 n2 n3", "wait 10s")
	a.wantFenced("n1", "n2", "n3")
	a.do("heal", "wait 10s")

	a.wantAbsent("n4", "stranded", "all")
	a.wantAbsent("n4", "deleted", "all")
	a.want("gets n4 everywhere 20 r=all", "20 times v")
	salvaged := a.ok("n1", "GET", "kv/script?salvage=true&values=true", "").Body
	assert.Equal(a.t, 20, strings.Count(salvaged, `"stranded`), "a fenced node has %s", salvaged)
	assert.NotContains(a.t, salvaged, `"after`)
	buckets := a.ok("n4", "GET", "buckets", "").Body
	assert.NotContains(a.t, buckets, "stranded")
	assert.Contains(a.t, buckets, "after")
	for _, h := range survivors {
		if l := h.running().members.Layout(); !l.Equal(ringBefore) {
			a.t.Errorf("ring of %s: got %s, want %s", h.name, a.s.describeRing(l), a.s.describeRing(ringBefore))
		}
		for _, old := range a.s.inRegion("eu") {
			if h.running().members.Alive(old.id) {
				a.t.Errorf("%s has let %s back in", h.name, old.name)
			}
		}
	}
}

// wantAbsent checks that none of the 20 keys with a prefix has a value.
func (a *apiTest) wantAbsent(node, prefix, level string) {
	a.t.Helper()
	for i := range 20 {
		a.wantValue(node, fmt.Sprintf("kv/script/%s%d?r=%s", prefix, i, level), "404 key_not_found")
	}
}

func (a *apiTest) wantFenced(nodes ...string) {
	a.t.Helper()
	for _, node := range nodes {
		status, why := a.readiness(node)
		require.Equal(a.t, http.StatusServiceUnavailable, status, "/readyz of %s\n%s", node, a.s.log.tail(60))
		require.Contains(a.t, why, "forced failover", "/readyz of %s\n%s", node, a.s.log.tail(60))
		require.Equal(a.t, http.StatusServiceUnavailable, a.callPath(node, http.MethodGet, "/readyz?quorum=false", "").Status, "proxies must not fall back to %s", node)
		for _, path := range []string{"kv/script/k?w=local", "kv/script/k?w=one", "kv/locks/lock"} {
			r := a.call(node, "PUT", path, "1")
			assert.Equal(a.t, "not_applied", r.Outcome, "PUT %s through %s", path, node)
			assert.Contains(a.t, r.Detail, "fenced", "PUT %s through %s", path, node)
		}
		for _, path := range []string{"kv/script/k?r=one", "kv/script/k?r=all", "kv/script", "kv/locks/lock"} {
			r := a.call(node, "GET", path, "")
			assert.Equal(a.t, http.StatusServiceUnavailable, r.Status, "GET %s through %s", path, node)
			assert.Contains(a.t, r.Detail, "fenced", "GET %s through %s", path, node)
		}
	}
}

// checkRecovery checks that the survivors are an ordinary cluster, to which eu can return empty.
func (c failoverCase) checkRecovery(a *apiTest) {
	if c.dead != "" {
		a.do("abandon "+c.dead, "start "+c.dead)
		a.awaitMember(c.dead)
	}
	a.wantWithinMinute("collection", func() string {
		for _, h := range a.s.inRegion("us") {
			if slices.ContainsFunc(h.running().store.Tombstones().TombstoneStats(), func(s storage.TombstoneStat) bool { return s.Count > 0 }) {
				return h.name + " has tombstones"
			}
		}
		return ""
	})

	// Each wiped node also contacts the nodes that are still fenced.
	a.do("wipe n1", "wait 15s", "wipe n2", "wait 15s", "wipe n3", "wait 5s")
	a.change("region add eu via n4")
	a.want("gets n1 after 20 r=local", "20 times v")
	a.wantAbsent("n1", "stranded", "local")

	a.do("wipe n5")
	a.awaitMember("n5")
	a.settle()
	a.want("digests", "within a minute")
}

// awaitMember waits until a fresh node has joined the ring automatically.
func (a *apiTest) awaitMember(node string) {
	a.t.Helper()
	h, err := a.s.host(node)
	require.NoError(a.t, err)
	a.wantWithinMinute(node+" is a member", func() string {
		if a.s.outside(h) {
			return a.s.describeRing(a.s.newestRing())
		}
		return ""
	})
}

// wantWithinMinute polls until wrong returns "".
func (a *apiTest) wantWithinMinute(what string, wrong func() string) {
	a.t.Helper()
	out := a.s.await(what, wrong)
	require.Equal(a.t, "within a minute", out, "%s: %s\n%s", what, out, a.s.log.tail(60))
}

// Operators on both sides of a network partition force a failover. When the two clusters meet, one of
// them is fenced and the other one is unaffected.
func TestForcedFailoverOnBothSides(t *testing.T) {
	effort.Require(t, effort.Full)
	withAPI(t, []string{"regions eu=3 us=3", "cut-region eu", "wait 30s"}, func(t *testing.T, a *apiTest) {
		for _, region := range []string{"eu", "us"} {
			a.do("failover " + region)
			a.awaitFailover(a.s.inRegion(region))
			a.want("puts "+a.s.inRegion(region)[0].name+" "+region+" 20 v", "20 times ok")
		}
		winner := a.s.inRegion("eu")
		loser := a.s.inRegion("us")
		if winner[0].running().members.Layout().Epoch() < loser[0].running().members.Layout().Epoch() {
			winner, loser = loser, winner
		}

		a.do("heal", "wait 1m")
		for _, h := range loser {
			a.wantFenced(h.name)
		}
		for _, h := range winner {
			a.want("gets "+h.name+" "+h.region+" 20 r=all", "20 times v")
			a.wantAbsent(h.name, loser[0].region, "all")
			a.want("put "+h.name+" k v w=all", "ok")
		}
	})
}

// A new node is waiting in the surviving region, because it cannot join while eu is unreachable.
func TestWaitingNodeJoinsAfterForcedFailover(t *testing.T) {
	effort.Require(t, effort.Full)
	withAPI(t, []string{"regions eu=3 us=3 spare=us", "power eu", "wait 30s", "start n7", "wait 10s"}, func(_ *testing.T, a *apiTest) {
		a.do("failover us")
		a.awaitMember("n7")
		a.settle()
		a.wantReady()
	})
}

// The node that received the failover request loses power during consensus. The others either
// complete the failover or it never happens. The node's return changes nothing.
func TestInterruptedForcedFailover(t *testing.T) {
	const hop = 20 * time.Millisecond
	for name, c := range map[string]struct {
		hops          float64 // since it sent its first message
		began, repeat bool
	}{
		"all have promised":           {hops: 1.5},
		"only it has voted":           {hops: 2.5},
		"only it has voted, repeated": {hops: 2.5, repeat: true},
		"all have voted":              {hops: 3.5, began: true, repeat: true},
		"only it has adopted":         {hops: 4.5, began: true, repeat: true},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "all have voted" {
				race.SkipSlow(t)
			}
			withAPI(t, []string{"regions eu=1 us=3"}, func(t *testing.T, a *apiTest) {
				a.change("region set us replica")
				a.do("power eu", "wait 30s")
				a.s.delayPeers("n2", hop)
				asked := a.s.hosts[1].running()
				var request sync.WaitGroup
				request.Go(func() { a.call("n2", "POST", "cluster/ring", `{"promote":"us","force":true}`) })
				a.awaitMeta(asked, "paxos/failover")
				time.Sleep(time.Duration(c.hops * float64(hop)))
				a.do("isolate n2", "power n2")
				request.Wait()
				a.do("wait 30s")
				if began := a.s.hosts[2].running().members.Layout().Epoch() != 0; began != c.began {
					t.Fatalf("the failover has begun: %t, want %t", began, c.began)
				}

				writer := "n1"
				if c.repeat {
					writer = "n3"
					a.do("failover us")
					a.awaitFailover(a.s.hosts[2:])
				} else {
					a.do("start n1", "wait 10s")
				}
				a.do("heal", "start n2", "wait 1m")
				a.http.CloseIdleConnections()
				a.ok(writer, "PUT", "kv/b/k", "1")
				a.wantValue("n4", "kv/b/k", "1")
			})
		})
	}
}

// awaitMeta waits until a node has stored a record.
func (a *apiTest) awaitMeta(l *instance, name string) {
	a.t.Helper()
	poll.Until(a.t, "the record "+name, 20*time.Second, time.Millisecond, func() error {
		record, err := l.store.GetMeta(name)
		require.NoError(a.t, err)
		return poll.Expect(record != nil, "it is not stored")
	})
}

// The surviving region has lost a node too, so the failover has to copy data.
func TestForcedFailoverIgnoresTheTransferLimit(t *testing.T) {
	effort.Require(t, effort.Full)
	withAPI(t, []string{"regions eu=1 us=4"}, func(_ *testing.T, a *apiTest) {
		a.change("region set us replica")
		a.want("puts n1 k 500 "+strings.Repeat("v", 1000), "500 times ok")
		a.want("limit 1024", "agreed")
		a.do("wait 1s", "power eu", "power n5", "wait 30s", "failover us")
		a.awaitFailover(a.s.hosts[1:4])
	})
}

// A fenced node keeps the users of its old ring forever, so the survivors must not act on its word.
func TestFencedNodeCannotControlTheSurvivors(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"secret", "regions eu=2 us=1"}, func(t *testing.T, a *apiTest) {
		former := a.addUser("former", "admin")
		a.do("wait 1s", "power eu", "wait 30s", "failover us")
		a.awaitFailover(a.s.hosts[2:])
		a.ok("n3", http.MethodDelete, "users/former", "")
		a.do("start n1 n2", "wait 15s")
		a.http.CloseIdleConnections()
		require.True(t, a.s.hosts[0].running().members.Fenced())
		survivor := a.s.hosts[2].running()

		relayed := a.call("n1", http.MethodPost, "hints?node=n3", `{"paused":true}`, former...)
		assert.Equal(t, "503 node_unreachable not_applied", relayed.summary())
		assert.Contains(t, relayed.Detail, "forced failover")
		assert.False(t, survivor.Hints().Paused, "hints are paused on the survivor")

		assert.Equal(t, http.StatusForbidden, a.call("n1", http.MethodGet, "export/b?salvage=true", "", former...).Status)
		a.ok("n1", http.MethodGet, "node?node=n2", "", former...)
	})
}
