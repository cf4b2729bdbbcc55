package node

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/race"
)

// These tests remove a node while it is unreachable, and then let it return with its old data.

const keyNotFound = "404 key_not_found"

// keysOwnedBy returns some keys of a bucket with n=3 that a node owns.
func (a *apiTest) keysOwnedBy(bucket, node string) (keys []string) {
	for i := 0; len(keys) < 8; i++ {
		key := fmt.Sprint("k", i)
		id, _ := a.s.up()[0].running().buckets.Resolve(bucket)
		if slices.Contains(a.owners(id, key), node) {
			keys = append(keys, key)
		}
	}
	return keys
}

func numberedKeys(count int) (keys []string) {
	for i := range count {
		keys = append(keys, fmt.Sprint("k", i))
	}
	return keys
}

// okForKeys is ok for each key. The path has a %s.
func (a *apiTest) okForKeys(keys []string, node, method, path, body string) {
	a.t.Helper()
	for _, key := range keys {
		a.ok(node, method, fmt.Sprintf(path, key), body)
	}
}

// wantOnlyValue checks that each key has this apiResponse.value on all owners, and no sibling.
func (a *apiTest) wantOnlyValue(bucket string, keys []string, want string) {
	a.t.Helper()
	for _, key := range keys {
		response := a.call("n1", http.MethodGet, "kv/"+bucket+"/"+key+"?r=all", "")
		if got := response.value(); got != want {
			a.t.Errorf("%s/%s is %s, want %s", bucket, key, got, want)
		}
		if got := len(response.Values); got > 1 {
			a.t.Errorf("%s/%s has %d values, want at most 1", bucket, key, got)
		}
	}
}

// collectAllPartitions runs garbage collection in all replica groups of a bucket.
func (a *apiTest) collectAllPartitions(bucket string) {
	a.t.Helper()
	a.do("wait 2s") // a round stays a second behind the clocks
	a.okForKeys(numberedKeys(150), "n1", http.MethodDelete, "kv/"+bucket+"/unrelated-%s", "")
	a.do("collect")
}

func (a *apiTest) wantRecoveredEvent(bucket string, want bool) {
	a.t.Helper()
	events := a.ok("n1", http.MethodGet, "events", "").Body
	if got := strings.Contains(events, bucket+api.RecoveredSuffix); got != want {
		a.t.Errorf("an event names the recovered bucket of %s: %t, want %t", bucket, got, want)
	}
}

func (a *apiTest) awaitMembers(names ...string) {
	a.t.Helper()
	if wrong := a.s.awaitRing(names, settleTime, nil); wrong != "" {
		a.t.Fatalf("%s\n%s", wrong, a.s.log.tail(50))
	}
}

func TestRejoinKeepsTheOrderOfWrites(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"set auto-remove=20s", "cluster 4"}, func(_ *testing.T, a *apiTest) {
		a.createBucket("b", `{"resolve":"lww"}`)
		keys := a.keysOwnedBy("b", "n4")
		a.do("split n1 n2 n3 / n4", "wait 15s")
		a.okForKeys(keys[:4], "n4", http.MethodPut, "kv/b/%s?w=1", `"friday"`)
		a.okForKeys(keys[4:], "n4", http.MethodDelete, "kv/b/%s?w=1", "")
		a.do("crash n4", "heal")
		a.awaitMembers("n1", "n2", "n3")
		a.okForKeys(keys, "n1", http.MethodPut, "kv/b/%s?w=all", `"saturday"`)
		a.collectAllPartitions("b")

		a.do("start n4")
		a.awaitMembers("n1", "n2", "n3", "n4")
		a.wantOnlyValue("b", keys, `"saturday"`)
		a.wantRecoveredEvent("b", false)
	})
}

// The coordinator has n hints for each key, although the owners in its own region have the writes.
func TestRejoinKeepsDeletesWithRegions(t *testing.T) {
	race.SkipSlow(t)
	for name, test := range map[string]struct{ role, level string }{
		"default level": {role: "replica", level: "quorum"},
		"local writes":  {role: "primary", level: "local"},
	} {
		t.Run(name, func(t *testing.T) {
			withAPI(t, []string{"regions eu=4 us=3"}, func(_ *testing.T, a *apiTest) {
				if test.role == "replica" {
					a.change("region set us replica")
				}
				keys := numberedKeys(20)
				a.do("cut-region us", "wait 20s")
				a.okForKeys(keys, "n4", http.MethodPut, "kv/b/%s?w="+test.level, "1")
				a.do("crash n4", "heal", "wait 30s")
				a.change("remove n4")
				a.okForKeys(keys, "n1", http.MethodDelete, "kv/b/%s?w=all", "")
				a.do("collect", "start n4", "wait 30s")
				a.want("leftovers", "none")
				a.wantOnlyValue("b", keys, keyNotFound)
			})
		})
	}
}

// The new owners have never stored a key of the bucket.
func TestRejoinKeepsDeletesOnNewOwners(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"cluster 4 spare=2"}, func(_ *testing.T, a *apiTest) {
		a.createBucket("b", `{"n":2}`)
		keys := numberedKeys(100)
		// With a durable majority, the versions would carry a proof of their own.
		a.okForKeys(keys, "n1", http.MethodPut, "kv/b/%s?w=all&dw=1", "1")
		a.collectAllPartitions("b") // proves to n4 that the others have these keys
		a.do("crash n4", "wait 20s")
		a.change("remove n4")
		a.okForKeys(keys, "n1", http.MethodDelete, "kv/b/%s?w=all", "")
		a.do("collect", "start n5", "start n6")
		a.awaitMembers("n1", "n2", "n3", "n5", "n6")
		a.change("set n5 weight=8 n6 weight=8")

		a.do("start n4", "wait 30s")
		a.want("leftovers", "none")
		a.wantOnlyValue("b", keys, keyNotFound)
		a.wantRecoveredEvent("b", false)
	})
}

func TestRejoinSavesUnmergedWrites(t *testing.T) {
	race.SkipSlow(t)
	for name, returnN4 := range map[string]func(*apiTest){
		"after a restart": func(a *apiTest) {
			a.do("crash n4", "heal", "start n4", "wait 30s")
			a.want("leftovers", "none")
		},
		"added before its handoff": func(a *apiTest) {
			// Nothing can be saved, and so nothing is handed off, while the cluster is read-only.
			a.ok("n1", http.MethodPut, "cluster/read-only", `{"reason":"test"}`)
			a.do("heal", "wait 30s", "join n4", "wait 5s", "crash n4", "start n4", "wait 5s")
			a.ok("n1", http.MethodDelete, "cluster/read-only", "")
			a.awaitMembers("n1", "n2", "n3", "n4")
			a.do("wait 10s")
		},
	} {
		t.Run(name, func(t *testing.T) {
			withAPI(t, []string{"cluster 4"}, func(t *testing.T, a *apiTest) {
				a.createBucket("counters", mergeSettings)
				counters := a.keysOwnedBy("counters", "n4")
				keys := a.keysOwnedBy("b", "n4")
				a.okForKeys(counters, "n1", http.MethodPut, "kv/counters/%s?w=all", `{"n":10}`)
				a.okForKeys(keys[:4], "n1", http.MethodPut, "kv/b/%s?w=all", `"old"`)

				a.do("split n1 n2 n3 / n4", "wait 15s")
				a.okForKeys(counters, "n4", http.MethodPatch, "kv/counters/%s?w=1", `{"n":{"$add":1}}`)
				a.okForKeys(counters, "n1", http.MethodPatch, "kv/counters/%s", `{"n":{"$add":5}}`)
				a.okForKeys(keys[:1], "n4", http.MethodDelete, "kv/b/%s?w=1", "")
				a.okForKeys(keys[1:6], "n4", http.MethodPut, "kv/b/%s?w=1", `"isolated"`)
				a.do("remove n4 via n1", "wait 20s")
				a.collectAllPartitions("b")
				a.do("wait 1m")
				a.okForKeys(keys[6:], "n4", http.MethodPut, "kv/b/%s?w=1", `"recent"`)

				returnN4(a)
				a.wantOnlyValue("counters", counters, `{"n":15}`)
				a.wantOnlyValue("counters~recovered", counters, `{"n":11}`)
				a.wantOnlyValue("b", keys[:4], `"old"`)
				a.wantOnlyValue("b~recovered", keys[1:6], `"isolated"`)
				a.wantOnlyValue("b", keys[6:], `"recent"`)
				a.wantOnlyValue("b~recovered", keys[6:], keyNotFound)
				marker := a.ok("n1", http.MethodGet, "kv/b~recovered/"+keys[0]+"?raw=true", "")
				if got := marker.Header.Get("Content-Type"); got != api.TypeRecoveredDelete {
					t.Errorf("the delete was saved with type %q, want %q", got, api.TypeRecoveredDelete)
				}
				a.wantRecoveredEvent("b", true)
				a.wantRecoveredEvent("counters", true)
			})
		})
	}
}

// The owners reset a counter and prune its sums, one of which the removed node then extends.
func TestRejoinSavesAdditionsToAPrunedSum(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"set collection=off", "cluster 4"}, func(_ *testing.T, a *apiTest) {
		a.createBucket("b", mergeSettings)
		keys := a.keysOwnedBy("b", "n4")[:1]
		fields := numberedKeys(200) // enough to be worth pruning
		add := `{"` + strings.Join(fields, `":{"$add":1},"`) + `":{"$add":1}}`
		a.okForKeys(keys, "n4", http.MethodPatch, "kv/b/%s?w=all", add)
		a.do("split n1 n2 n3 / n4", "wait 15s", "remove n4 via n1", "wait 20s")
		for range 3 {
			a.okForKeys(keys, "n1", http.MethodPut, "kv/b/%s?w=all", `{}`)
		}
		a.okForKeys(keys, "n4", http.MethodPatch, "kv/b/%s?w=1", add)
		a.do("heal", "wait 30s")
		a.wantRecoveredEvent("b", true)
	})
}

// The coordinator never returns, so a fallback replica has the only copy.
func TestRejoinSavesHintedObjects(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"cluster 5"}, func(_ *testing.T, a *apiTest) {
		key := ""
		for _, candidate := range a.keysOwnedBy("b", "n4") {
			if !slices.Contains(a.owners("b", candidate), "n5") {
				key = candidate
			}
		}
		a.do("split n1 n2 n3 / n4 n5", "wait 30s")
		a.ok("n4", http.MethodPut, "kv/b/"+key+"?sloppy=true", "1")
		a.do("crash n4 n5", "heal")
		a.change("remove n4 n5 accept-loss")
		a.collectAllPartitions("b")
		a.do("start n5", "wait 30s")
		a.want("leftovers", "none")
		a.wantOnlyValue("b~recovered", []string{key}, "1")
	})
}

// The fallback replica stays a member, so garbage collection waits while it is down.
func TestRejoinSavesOrphanedHints(t *testing.T) {
	race.SkipSlow(t)
	for name, test := range map[string]struct {
		coordinatorLost bool
		leaves          bool // the fallback replica leaves before it has delivered anything
		want            string
	}{
		"coordinator removed": {coordinatorLost: true, want: "1"},
		"fallback leaves":     {coordinatorLost: true, leaves: true, want: "1"},
		"key deleted":         {want: keyNotFound},
	} {
		t.Run(name, func(t *testing.T) {
			withAPI(t, []string{"cluster 6"}, func(t *testing.T, a *apiTest) {
				ownedByFallback := func(key string) bool { return slices.Contains(a.owners("b", key), "n5") }
				keys := slices.DeleteFunc(numberedKeys(100), func(key string) bool {
					return ownedByFallback(key) || !slices.Contains(a.owners("b", key), "n4")
				})
				a.do("hints pause", "split n1 n2 n3 n6 / n4 n5", "wait 30s")
				a.okForKeys(keys, "n4", http.MethodPut, "kv/b/%s?sloppy=true", "1")
				if test.coordinatorLost {
					a.do("crash n4", "heal", "wait 20s")
					a.change("remove n4")
					keys = slices.DeleteFunc(keys, ownedByFallback)
				}
				if len(keys) == 0 {
					t.Fatal("n5 owns all keys, want one that it does not own")
				}

				a.do("crash n5", "heal", "hints resume", "wait 30s")
				if !test.coordinatorLost {
					a.okForKeys(keys, "n1", http.MethodDelete, "kv/b/%s?w=all", "")
				}
				a.okForKeys(numberedKeys(150), "n1", http.MethodDelete, "kv/b/unrelated-%s", "")
				a.do("wait 90s")

				if test.leaves {
					a.ok("n1", http.MethodPut, "cluster/read-only", `{"reason":"test"}`)
					a.do("start n5", "hints pause", "wait 10s", "leave n5", "wait 2s")
					a.ok("n1", http.MethodDelete, "cluster/read-only", "")
					a.do("hints resume")
					a.awaitMembers("n1", "n2", "n3", "n6")
				} else {
					a.do("start n5", "wait 30s")
				}
				a.wantOnlyValue("b", keys, test.want)
				a.wantOnlyValue("b~recovered", keys, keyNotFound)
				a.wantRecoveredEvent("b", false)
			})
		})
	}
}

// With one owner, a round of garbage collection does not show that another node has a version.
func TestRejoinSavesTheOnlyReplica(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"cluster 4"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", `{"n":1,"consistency":"linearizable"}`)
		a.createBucket("other", `{"n":1}`)
		keys := numberedKeys(30)
		a.okForKeys(keys, "n1", http.MethodPut, "kv/b/%s", "1")
		a.collectAllPartitions("other")
		a.do("crash n4", "wait 20s")
		a.change("remove n4 accept-loss")
		a.collectAllPartitions("other")

		a.do("start n4", "wait 30s")
		a.want("leftovers", "none")
		missing := slices.DeleteFunc(keys, func(key string) bool {
			return a.call("n1", http.MethodGet, "kv/b/"+key, "").Status == http.StatusOK
		})
		if len(missing) == 0 {
			t.Fatal("no key is missing, want those of n4")
		}
		a.wantOnlyValue("b~recovered", missing, "1")
	})
}

// By the clock of the removed node alone, its writes have expired.
func TestRejoinSavesWritesDespiteAFastClock(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"cluster 4"}, func(_ *testing.T, a *apiTest) {
		keys := a.keysOwnedBy("b", "n4")
		a.do("split n1 n2 n3 / n4", "wait 15s")
		a.okForKeys(keys, "n4", http.MethodPut, "kv/b/%s?w=1&ttl=1h", "1")
		a.okForKeys(a.keysOwnedBy("expired", "n4"), "n4", http.MethodPut, "kv/expired/%s?w=1&ttl=1s", "1")
		a.do("crash n4", "heal")
		a.change("remove n4")
		a.collectAllPartitions("b")

		a.do("clock n4 +2h", "start n4", "wait 30s", "heal", "wait 1m")
		a.want("leftovers", "none")
		a.wantOnlyValue("b~recovered", keys, "1")
		a.wantRecoveredEvent("expired", false)
	})
}

// No key was deleted before the removal, so no tombstone has caused a round of garbage collection.
func TestRejoinSavesOnlyUnreplicatedWrites(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"set auto-remove=10s", "cluster 4", "wait 10s"}, func(_ *testing.T, a *apiTest) {
		keys := a.keysOwnedBy("b", "n4")
		a.okForKeys(keys, "n4", http.MethodPut, "kv/b/%s?w=all", `"replicated"`)
		a.do("wait 8s", "split n1 n2 n3 / n4")
		a.okForKeys(keys[:2], "n4", http.MethodPut, "kv/b/%s?w=1&context=none", `"isolated"`)
		a.do("wait 8s", "power n4", "heal")
		a.awaitMembers("n1", "n2", "n3")
		a.okForKeys(keys, "n1", http.MethodDelete, "kv/b/%s?w=all", "")
		a.do("collect", "start n4")

		a.awaitMembers("n1", "n2", "n3", "n4")
		a.wantOnlyValue("b", keys, keyNotFound)
		a.wantOnlyValue("b~recovered", keys[:2], `"isolated"`)
		a.wantOnlyValue("b~recovered", keys[2:], keyNotFound)
	})
}
