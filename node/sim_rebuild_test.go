package node

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/race"
)

const (
	rebuildPreview = `{"rebuild":true,"dry_run":true}`
	rebuildRequest = `{"rebuild":true,"accept_loss":true}`
)

// loseVolumes restarts nodes with empty disks. The old ones can return: see swapDisk.
func (a *apiTest) loseVolumes(nodes string) {
	a.t.Helper()
	a.do("swap-disk "+nodes, "start "+nodes, "wait 25s")
	a.http.CloseIdleConnections()
}

func (a *apiTest) previewRebuild(node string) api.RingPlan {
	a.t.Helper()
	return decodeResponse[api.RingChangeResult](a.t, a.ok(node, http.MethodPost, "cluster/ring", rebuildPreview)).Plan
}

func riskText(p api.RingPlan) string { return strings.Join(p.Risk, "; ") }

// wantRingResponse requests a ring change, checks the status, and returns the detail of an error.
func (a *apiTest) wantRingResponse(node, body string, status int, header ...string) string {
	a.t.Helper()
	r := a.call(node, http.MethodPost, "cluster/ring", body, header...)
	require.Equal(a.t, status, r.Status, "%s: %s\n%s", body, r.Detail, a.s.log.tail(20))
	return r.Detail
}

func (a *apiTest) healthMessage(node string) string {
	a.t.Helper()
	return decodeResponse[api.ClusterHealth](a.t, a.call(node, http.MethodGet, "cluster/health", "")).Message
}

// awaitRebuilt waits until the ring is settled, and n1 reports a healthy cluster.
func (a *apiTest) awaitRebuilt() {
	a.t.Helper()
	a.settle()
	a.http.CloseIdleConnections()
	a.wantWithinMinute("health", func() string {
		if message := a.healthMessage("n1"); !strings.HasPrefix(message, "Healthy") {
			return message
		}
		for _, h := range a.s.up() { // one that has just restarted may still be asking for the settings
			if status, why := a.readiness(h.name); status != http.StatusOK {
				return h.name + ": " + why
			}
		}
		return ""
	})
}

func (a *apiTest) rebuild(node string) {
	a.t.Helper()
	a.wantRingResponse(node, rebuildRequest, http.StatusAccepted)
	a.awaitRebuilt()
}

// advisedRingChanges returns the bodies of the ring changes that a message recommends.
func advisedRingChanges(message string) (bodies []string) {
	for _, match := range regexp.MustCompile(`POST /v1/cluster/ring (\{\S*\})`).FindAllStringSubmatch(message, -1) {
		bodies = append(bodies, match[1])
	}
	return bodies
}

func TestRebuildByFollowingTheAdvice(t *testing.T) {
	withAPI(t, []string{"secret", "cluster 3"}, func(t *testing.T, a *apiTest) {
		operator := a.addUser("operator", "admin")
		a.createBucket("cache", `{"n":1}`)
		lock := a.takeLock("n1")
		a.want("puts n1 k 20 v w=all", "20 times ok")

		a.do("swap-disk n2 n3", "wait 25s")
		assert.Regexp(t, `no majority: bring members back.*start n2 and n3 with empty data directories`, a.healthMessage("n1"))
		assert.Contains(t, a.wantRingResponse("n1", rebuildRequest, http.StatusConflict), "start n2 and n3 with empty")
		a.do("start n2", "wait 5s")
		assert.Contains(t, a.wantRingResponse("n1", rebuildRequest, http.StatusConflict), "start n3 with an empty")

		a.do("start n3", "wait 20s")
		const replace = `{"replace":[{"old":"n2","new":"n2"},{"old":"n3","new":"n3"}]`
		for source, message := range map[string]string{
			"health":                a.healthMessage("n1"),
			"health of a new node":  a.healthMessage("n2"),
			"readiness":             a.callPath("n2", http.MethodGet, "/readyz", "").Detail,
			"replacement":           a.wantRingResponse("n1", replace+"}", http.StatusConflict),
			"replacement with loss": a.wantRingResponse("n1", replace+`,"accept_loss":true}`, http.StatusServiceUnavailable),
		} {
			assert.Equal(t, []string{rebuildPreview, rebuildRequest}, advisedRingChanges(message), "%s: %s", source, message)
			assert.NotContains(t, message, "empty data", source)
		}
		for _, path := range []string{"cluster", "cluster/ring", "cluster/health"} {
			assert.NotRegexp(t, `accept the loss|ring remove`, a.call("n1", http.MethodGet, path, "").Body)
		}

		plan := a.previewRebuild("n1")
		assert.Empty(t, plan.Refused)
		assert.Regexp(t, `^about 6\d % of the keys in buckets with n=1 \(cache\) are lost`, plan.Risk[0])
		assert.Regexp(t, `^writes and deletes that reached only n2 and n3`, plan.Risk[1])
		a.wantRingResponse("n1", `{"rebuild":true}`, http.StatusConflict)
		a.wantRingResponse("n1", `{"rebuild":true,"accept_loss":true,"add":["n2"]}`, http.StatusBadRequest)
		a.wantRingResponse("n1", `{"rebuild":true,"accept_loss":true,"plan":"0123456789abcdef"}`, http.StatusConflict)
		a.wantRingResponse("n3", `{"rebuild":true,"accept_loss":true,"plan":"`+plan.ID+`"}`, http.StatusAccepted, operator...)
		assert.Equal(t, http.StatusConflict, a.call("n3", http.MethodDelete, "cluster/ring/change", "").Status)
		a.awaitRebuilt()

		a.want("gets n2 k 20 r=all", "20 times v")
		a.wantKeysOK("n2", http.MethodPut, "kv/cache/k%d", "1")
		lock.check("n3")
		a.do("wait 2s")
		assert.Contains(t, a.ok("n2", http.MethodGet, "events", "", operator...).Body, "A rebuild has fenced the lost members")
		incidents := decodeResponse[api.Events](t, a.ok("n2", http.MethodGet, "events", "", operator...)).Incidents
		assert.NotEmpty(t, incidents)
		for _, outage := range incidents {
			assert.Greater(t, outage.End.Sub(outage.Start).Seconds(), 35.0, "the outage of %s ends with the rebuild", outage.Node)
		}
	})
}

func TestRebuildIsRefusedWithMajority(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		assert.Contains(t, a.wantRingResponse("n1", rebuildRequest, http.StatusConflict), "no rebuild is needed")

		a.do("swap-disk n3", "power n2", "start n3", "wait 25s")
		a.do("start n2")
		var detail string
		a.wantWithinMinute("n2 responds", func() string {
			detail = a.wantRingResponse("n1", rebuildRequest, http.StatusConflict)
			if !strings.Contains(detail, "which is a majority") {
				return detail
			}
			return ""
		})
		assert.Equal(t, []string{`{"replace":[{"old":"n3","new":"n3"}]}`}, advisedRingChanges(detail))
	})
}

func TestRebuild(t *testing.T) {
	race.SkipSlow(t)
	effort.Require(t, effort.Full)
	for name, c := range map[string]struct {
		cluster string
		before  []string // commands before the loss
		lost    string
		after   []string // commands between the loss and the rebuild
		risk    string
	}{
		"one of two":    {cluster: "cluster 2", lost: "n2", risk: "every partition has a surviving replica"},
		"two of four":   {cluster: "cluster 4", lost: "n2 n3", risk: "every partition has a surviving replica"},
		"three of five": {cluster: "cluster 5", lost: "n2 n3 n4", risk: "reached only n2, n3 and n4"},
		"four of five":  {cluster: "cluster 5", lost: "n2 n3 n4 n5", risk: "buckets with n=3 (the default) are lost"},
		"two regions":   {cluster: "regions eu=3 us=3", lost: "n2 n3 n5 n6", risk: "every partition"},
		"another name": {
			cluster: "cluster 3 spare=1", lost: "n2 n3", after: []string{"abandon n3", "start n4", "wait 5s"}, risk: "every partition",
		},
		"while a node joins": {
			cluster: "cluster 3 spare=1", before: []string{"start n4", "until joint n1"}, lost: "n2 n3", risk: "which adds n4",
		},
		"while a node is replaced": {
			cluster: "cluster 3", before: []string{"wipe n3", "until transferring n1"}, lost: "n2", risk: "which replaces n3",
		},
		"while the survivor leaves": {
			cluster: "cluster 4", before: []string{"leave n1"}, lost: "n2 n3 n4", risk: "which removes n1",
		},
		"recovering survivor": {
			cluster: "cluster 3", before: []string{"snapshot n1"}, lost: "n2 n3",
			after: []string{"restore n1", "start n1", "wait 10s"}, risk: "n1 is still recovering",
		},
		"survivor crashes": {
			cluster: "cluster 3", lost: "n2 n3", after: []string{"stop-at joint n1 power for 15s"}, risk: "every partition",
		},
		"new node crashes": {
			cluster: "cluster 3", lost: "n2 n3", after: []string{"stop-at joint n3 power for 40s"}, risk: "every partition",
		},
	} {
		t.Run(name, func(t *testing.T) {
			withAPI(t, []string{c.cluster}, func(t *testing.T, a *apiTest) {
				a.createBucket("b", linearizableSettings)
				a.wantKeysOK("n1", http.MethodPut, "kv/b/k%d", "1")
				a.want("puts n1 k 20 1 w=all dw=all", "20 times ok")
				want := map[string]string{} // by path
				survives := func(node string) bool { return !strings.Contains(c.lost, node) }
				for i := range 40 {
					bucket := []string{"b", scriptBucket}[i/20]
					key := fmt.Sprint("k", i%20)
					if slices.ContainsFunc(a.owners(bucket, key), survives) {
						want["kv/"+bucket+"/"+key] = "1"
					}
				}
				a.do(c.before...)
				a.loseVolumes(c.lost)
				a.do(c.after...)

				assert.Contains(t, riskText(a.previewRebuild("n2")), c.risk)
				a.rebuild("n2")
				for path, value := range want {
					a.wantValue("n2", path, value)
				}
				a.wantKeysOK("n2", http.MethodPut, "kv/b/k%d", "2")
				a.want("deletes n2 k 20 w=all", "20 times ok")
				a.want("collect", "within a minute")
			})
		})
	}
}

// The only owner of a partition has lost data. Outside a rebuild, that needs a request of its own.
func TestRebuildAcceptsTheLossOfTheSurvivor(t *testing.T) {
	race.SkipSlow(t)
	withBucket(t, `{"n":1}`, func(t *testing.T, a *apiTest) {
		a.wantKeysOK("n1", http.MethodPut, "kv/b/k%d", "1")
		a.loseVolumes("n2 n3")
		a.do("lose n1", "start n1", "wait 10s")
		assert.Contains(t, riskText(a.previewRebuild("n2")), "of any age may be lost")
		a.rebuild("n2")
		for i := range 20 {
			a.wantValue("n2", fmt.Sprint("kv/b/k", i), "404 key_not_found")
		}
	})
}

func TestRepeatedRebuilds(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"cluster 3 spare=1", "puts n1 k 20 v w=all"}, func(t *testing.T, a *apiTest) {
		a.loseVolumes("n2 n3")
		var requests sync.WaitGroup
		var results histogram
		for _, node := range []string{"n1", "n2", "n3"} {
			requests.Go(func() { results.add(a.call(node, http.MethodPost, "cluster/ring", rebuildRequest).summary()) })
		}
		requests.Wait()
		assert.NotZero(t, results.counts["202"], results.String())
		a.awaitRebuilt()
		assert.Equal(t, 1, a.s.newestRing().Epoch().Failovers())

		// This time the first survivor is lost, and then a new node during the rebuild.
		a.do("wipe n1 n3", "wait 25s")
		a.wantRingResponse("n2", rebuildRequest, http.StatusAccepted)
		a.do("abandon n3", "wait 25s")
		assert.Regexp(t, `rebuild is stalled.*start n3 with an empty`, a.healthMessage("n2"))
		a.do("start n4", "wait 5s")
		a.rebuild("n2")

		a.do("start old-n2 old-n3", "wait 5s")
		a.wantFenced("old-n2", "old-n3")
		a.want("gets n1 k 20 r=all", "20 times v")
	})
}

// The lost nodes are a majority of the old ring, and continue it behind a network partition.
func TestLostMajorityReturnsAfterRebuild(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"cluster 3", "puts n1 kept 20 v w=all", "puts n1 deleted 20 v w=all dw=all"}, func(t *testing.T, a *apiTest) {
		a.loseVolumes("n2 n3")
		a.rebuild("n1")
		a.want("deletes n1 deleted 20 w=all", "20 times ok")
		a.want("collect", "within a minute")
		rebuilt := a.s.newestRing()

		a.do("split n1 / n2 n3", "swap-disk n2 n3", "start n2 n3 old-n2 old-n3", "wait 15s") // the new nodes move away
		a.want("puts n2 stranded 20 v", "20 times ok")
		a.want("deletes n2 kept 20", "20 times ok")
		a.want("limit 5000 via n2", "agreed")
		a.do("heal", "wait 20s")
		a.http.CloseIdleConnections()
		a.wantFenced("n2", "n3")
		assert.Contains(t, a.wantRingResponse("n2", rebuildRequest, http.StatusConflict), "fenced")
		assert.Equal(t, 20, strings.Count(a.ok("n2", http.MethodGet, "export/script?salvage=true", "").Body, `"stranded`))

		a.wantAbsent("n1", "deleted", "all")
		a.wantAbsent("n1", "stranded", "all")
		a.want("gets n1 kept 20 r=all", "20 times v")
		assert.True(t, rebuilt.Equal(a.s.newestRing()), "the ring is unchanged")
		assert.Regexp(t, "^Healthy", a.healthMessage("n1"))
	})
}

// Gossip tells the returning nodes of a later epoch, but they cannot fetch its layout.
func TestLostMajorityStopsBeforeItIsFenced(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.loseVolumes("n2 n3")
		a.rebuild("n1")
		a.do("closed n1", "swap-disk n2 n3", "start n2 n3")
		a.http.CloseIdleConnections()
		for range 5 {
			assert.Equal(t, "503 not_ready not_applied", a.call("n2", http.MethodPut, "kv/b/k", "1").summary())
		}
		a.do("wait 10s")
		assert.Regexp(t, "^Unavailable: this node serves neither reads nor writes", a.healthMessage("n2"))
		assert.Equal(t, "503 quorum_unavailable not_applied", a.call("n2", http.MethodPut, "buckets/b", `{"r":"one"}`).summary())
		assert.Equal(t, "503 ring_unavailable not_applied", a.call("n2", http.MethodPost, "cluster/ring", `{"set":{"n2":{"weight":2}}}`).summary())

		a.do("heal", "wait 15s")
		a.wantFenced("n2", "n3")
	})
}

// Nobody else would complete the rebuild, and it would begin whenever that node came back.
func TestAcknowledgedRebuildOutlivesItsProposer(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.loseVolumes("n2 n3")
		a.s.delayPeers("n2", 20*time.Millisecond)
		a.wantRingResponse("n2", rebuildRequest, http.StatusAccepted)
		a.do("abandon n2", "wait 15s")
		assert.Contains(t, a.healthMessage("n1"), "the rebuild is stalled: bring n2 back")
	})
}

// The members that respond are a majority, so a rebuild is refused, but one of them cannot vote.
func TestAdviceForLostAndRestoredVolume(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"cluster 3", "snapshot n2", "puts n1 k 20 v w=all"}, func(t *testing.T, a *apiTest) {
		a.do("restore n2", "wipe n3", "start n2 n3", "wait 25s")
		a.http.CloseIdleConnections()
		const replace = `{"replace":[{"old":"n3","new":"n3"}],"accept_loss":true}`
		advice := a.wantRingResponse("n1", replace, http.StatusServiceUnavailable)
		assert.Contains(t, advice, `POST /v1/node?node=NAME {"accept_loss":"ID"}`)

		for _, loss := range decodeResponse[api.Node](t, a.ok("n1", http.MethodGet, "node?node=n2", "")).Losses {
			a.ok("n1", http.MethodPost, "node?node=n2", fmt.Sprintf(`{"accept_loss":%q}`, loss))
		}
		a.do("wait 1m")
		a.wantRingResponse("n1", replace, http.StatusAccepted)
		a.awaitRebuilt()
		a.want("gets n3 k 20 r=all", "20 times v")
	})
}

// A forced failover would fence the new nodes.
func TestAdviceWhileRegionIsRebuilt(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"regions eu=3 us=3"}, func(t *testing.T, a *apiTest) {
		a.loseVolumes("n4 n5 n6")
		a.wantRingResponse("n1", rebuildRequest, http.StatusAccepted)
		a.do("abandon n6", "wait 15s")
		assert.Contains(t, a.healthMessage("n1"), "the rebuild is stalled: bring n6 back")
	})
}

// The survivors have locks of a transaction, and no replica of the slot that decides it.
func TestRebuildReleasesLocksOfLostTransactions(t *testing.T) {
	race.SkipSlow(t)
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		r.do("start n4 n5")
		r.awaitMember("n4")
		r.awaitMember("n5")
		r.settle()
		var keys []string // one for each node, so that some locks survive
		for _, h := range r.s.hosts {
			keys = append(keys, r.keyOf("b", h.name))
		}
		r.leaveUnreleased(r.increment(keys...))
		slot := r.coordinator.sent("commit")[0].key
		r.loseVolumes(strings.Join(r.owners(slot.Bucket, slot.Name), " "))
		assert.Contains(t, riskText(r.previewRebuild("n1")), "part of a transaction")
		r.rebuild("n1")

		r.transactElsewhere(r.increment(keys...))
		for _, key := range keys {
			r.wantValue("n3", "kv/b/"+key, `{"n":1}`)
		}
	})
}

// The survivor was down during the last backup, so the location has newer data than the cluster.
func TestRebuildFromStaleSurvivorProtectsBackups(t *testing.T) {
	race.SkipSlow(t)
	withJobs(t, nil, func(t *testing.T, j *jobTest) {
		j.do("drain n1", "wait 10s")
		j.fill("lost")
		want := j.contents()
		j.await("n2", j.start("n2", "backups", ""), api.JobSucceeded)
		j.do("swap-disk n2 n3", "start n1 n2 n3", "wait 10s")
		j.rebuild("n1")

		assert.Contains(t, j.run("backups", "", api.JobFailed).Error, `{"force":true}`)
		j.run("backups/"+j.backupIDs()[0]+"/restore", "", api.JobSucceeded)
		assert.Equal(t, want, j.contents())
		j.run("backups", `{"force":true}`, api.JobSucceeded)
	})
}

// A disk that was replaced long ago has the right name, and values that may have been deleted since.
func TestRebuildDoesNotUseFormerMembers(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.loseVolumes("n3")
		a.awaitMember("n3")
		a.settle()
		a.loseVolumes("n2 n3") // n3 gets its first disk back
		plan := a.previewRebuild("n1")
		assert.Contains(t, strings.Join(plan.Refused, "; "), "start n3 with an empty data directory")
		assert.Contains(t, riskText(plan), "is fenced too")

		a.do("swap-disk n3", "start old-n3", "wipe n3", "wait 25s")
		assert.Contains(t, a.wantRingResponse("old-n3", rebuildRequest, http.StatusConflict), "send the request to n1")
		a.wantRingResponse("n1", rebuildRequest, http.StatusAccepted)
	})
}

// A backup and a watcher have seen writes that the rebuild loses.
func TestRebuildRevertsBackupsAndWatchers(t *testing.T) {
	race.SkipSlow(t)
	withJobs(t, nil, func(t *testing.T, j *jobTest) {
		j.fill("kept")
		j.makeBackup()
		j.do("wait 1s", "isolate n1", "wait 10s")
		watched := &view{keys: map[string]string{}}
		ctx, cancel := context.WithCancel(t.Context())
		var watcher sync.WaitGroup
		defer watcher.Wait()
		defer cancel()
		c := j.client()
		watcher.Go(func() {
			for object, err := range c.Watch(ctx, "a", "") {
				watched.set(object, err)
			}
		})
		j.fill("lost")
		lostContext := j.ok("n2", http.MethodDelete, "kv/a/kept", "").Context
		j.await("n2", j.start("n2", "backups", ""), api.JobSucceeded)

		j.loseVolumes("n2 n3")
		j.do("heal", "wait 15s")
		j.rebuild("n1")
		j.ok("n2", http.MethodGet, "kv/a/kept?context="+lostContext, "")

		contents := map[string]map[string]string{} // by backup
		for _, key := range []string{"first", "second"} {
			j.fill(key)
			contents[j.makeBackup()] = j.contents()
		}
		cancel()
		watcher.Wait()
		assert.Equal(t, map[string]string{"kept": `"akept"`, "first": `"afirst"`, "second": `"asecond"`}, watched.keys)
		for id, want := range contents {
			assert.Equal(t, want, j.restored(id))
		}
	})
}

// A lost member returns, and cannot fetch the layout that would fence it. A second rebuild from its
// outdated data would outrank the first one.
func TestRebuildIsRefusedOnOutdatedRing(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"cluster 4 spare=3"}, func(t *testing.T, a *apiTest) {
		a.loseVolumes("n2 n3 n4")
		a.rebuild("n1")
		a.do("start old-n2", "wait 10s")
		a.wantFenced("old-n2")

		a.do("crash n1 n2 n4", "swap-disk n3", "start n3 n5 n6 n7", "wait 30s")
		a.http.CloseIdleConnections()
		for i := range 20 {
			path := fmt.Sprintf("kv/b/k%d?sloppy=%t", i, i%2 == 0)
			assert.GreaterOrEqual(t, a.call("n3", http.MethodPut, path, "1").Status, 500, "a fenced node completes no write quorum")
		}
		assert.Regexp(t, `n2.* is fenced`, a.wantRingResponse("n3", rebuildRequest, http.StatusConflict))

		a.do("crash old-n2", "closed n4", "start n4", "wait 30s")
		assert.Regexp(t, `n4.* has a newer ring`, a.wantRingResponse("n3", rebuildRequest, http.StatusConflict))
	})
}

// The survivor is lost during a rebuild, whose empty nodes then fence the intact volumes.
func TestRebuildFromFencedVolumes(t *testing.T) {
	race.SkipSlow(t)
	for _, earlierRebuilds := range []int{0, 1} {
		t.Run(fmt.Sprint(earlierRebuilds, " earlier rebuilds"), func(t *testing.T) {
			withAPI(t, []string{"secret", "cluster 3"}, func(t *testing.T, a *apiTest) {
				for range earlierRebuilds {
					a.do("wipe n2 n3", "wait 25s")
					a.rebuild("n1")
				}
				lock := a.takeLock("n1")
				a.want("puts n1 k 20 v w=all dw=all", "20 times ok")
				a.loseVolumes("n2 n3")
				a.wantRingResponse("n1", rebuildRequest, http.StatusAccepted)
				abandoned := a.s.newestRing()
				a.do("swap-disk n1", "start old-n2 old-n3", "wait 25s")
				a.wantFenced("old-n2", "old-n3")
				a.do("crash old-n3", "start old-n3", "wait 11s")
				a.http.CloseIdleConnections()
				for range 10 {
					assert.Contains(t, a.wantRingResponse("old-n3", rebuildRequest, http.StatusConflict), "still runs")
					assert.Contains(t, a.wantRingResponse("old-n2", rebuildRequest, http.StatusConflict), "still runs")
					a.do("wait 7s")
				}

				a.do("swap-disk n2 n3", "start n1 n2 n3", "wait 25s")
				a.http.CloseIdleConnections()
				advice := a.callPath("n2", http.MethodGet, "/readyz", "").Detail
				assert.Equal(t, []string{rebuildPreview}, advisedRingChanges(advice))
				assert.Contains(t, a.previewRebuild("n2").Risk[0], "has fenced these survivors")
				a.rebuild("n2")
				assert.Greater(t, a.s.newestRing().Epoch().Failovers(), abandoned.Epoch().Failovers(), "no clock decides")
				assert.Greater(t, a.s.newestRing().MinVersion(), abandoned.Version()+1000)

				a.do("start old-n1 old-n2 old-n3", "crash n3", "start n3", "wait 25s")
				a.http.CloseIdleConnections()
				a.wantFenced("old-n1", "old-n2", "old-n3")
				a.want("gets n1 k 20 r=all", "20 times v")
				a.want("puts n3 new 20 v w=all", "20 times ok")
				lock.check("n2")
			})
		})
	}
}

// One member of the old region is fenced, and the others have not heard of the failover.
func TestForcedFailoverRefusesFencedSurvivor(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"regions eu=3 us=3"}, func(t *testing.T, a *apiTest) {
		a.do("crash eu", "wait 25s", "failover us", "start n1", "wait 15s")
		a.do("crash us", "wait 25s", "start n2", "wait 25s")
		assert.Contains(t, a.wantRingResponse("n2", `{"promote":"eu","force":true}`, http.StatusConflict), "n1 is fenced")
	})
}

// The lost members know only the address of the survivor, which is down when they return.
func TestLostAddressesAsSeedsFenceWithoutTheSurvivor(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"cluster 3 spare=2"}, func(t *testing.T, a *apiTest) {
		a.do("joinless n2 n3", "crash n2 n3", "wait 25s", "start n4 n5", "wait 10s")
		assert.Contains(t, riskText(a.previewRebuild("n1")), "add the new addresses to --join (RONDO_JOIN) and keep the lost ones")
		a.wantRingResponse("n1", rebuildRequest, http.StatusAccepted)
		a.do("until stable n1", "wait 1m")

		a.do("drain n1 n4 n5", "start n4 n5", "wait 1m") // their seeds are all five addresses
		a.do("start n2 n3", "wait 25s")
		a.http.CloseIdleConnections()
		a.wantFenced("n2", "n3")
	})
}

// Another backup runs between the rebuild and the restore.
func TestRestoreAfterRebuildByFollowingTheAdvice(t *testing.T) {
	race.SkipSlow(t)
	withJobs(t, nil, func(t *testing.T, j *jobTest) {
		j.createBucket("single", `{"n":1}`)
		j.wantKeysOK("n1", http.MethodPut, "kv/single/k%d", "1")
		beforeLoss := j.makeBackup()
		j.ok("n1", http.MethodDelete, "kv/single/k0", "")
		countKeys := func() int {
			return len(decodeResponse[api.Page[api.Object]](t, j.ok("n1", http.MethodGet, "kv/single?values=true", "")).Keys)
		}

		const advice = "the last backup from before the loss.*keys deleted since .* return"
		j.loseVolumes("n2 n3")
		assert.Regexp(t, advice, j.previewRebuild("n1").Risk[0])
		j.rebuild("n1")
		j.makeBackup()
		assert.Regexp(t, advice, j.ok("n1", http.MethodGet, "events", "").Body)

		j.run(restoreLatest, "", api.JobSucceeded)
		assert.Less(t, countKeys(), 19)
		j.run("backups/"+beforeLoss+"/restore", "", api.JobSucceeded)
		assert.Equal(t, 20, countKeys(), "including the deleted key")
	})
}
