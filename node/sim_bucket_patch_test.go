package node

import (
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/gossip"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/ring"
)

func TestConcurrentBucketPatchesAllApply(t *testing.T) {
	withBucket(t, `{"resolve":"lww"}`, func(t *testing.T, a *apiTest) {
		var patches sync.WaitGroup
		for node, patch := range map[string]string{"n1": `{"ttl":"1h"}`, "n2": `{"index":["email"]}`, "n3": `{"group":"/"}`} {
			patches.Go(func() {
				assert.Equal(t, "200", a.call(node, http.MethodPatch, "buckets/b?timeout=60s", patch).summary(), patch)
			})
		}
		patches.Wait()
		assert.JSONEq(t,
			`{"n":3,"r":"quorum","w":"quorum","dw":"quorum","sloppy":false,"resolve":"lww","ttl":"1h","group":"/","index":["email"]}`,
			a.ok("n1", http.MethodGet, "buckets/b", "").Body)
	})
}

func TestBucketPatchRules(t *testing.T) {
	withBucket(t, `{"ttl":"1h","group":"/"}`, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "kv/b/k", "1")
		manager := a.addUser("manager", "manage b")
		for _, step := range []struct{ patch, want string }{
			{`{"w":1}`, `"w":1,"dw":"quorum"`},
			{`{"w":null}`, `"w":"quorum","dw":"quorum"`},
			{`{"w":"all","dw":"all"}`, `"w":"all","dw":"all"`},
			{`{"w":1}`, "lower dw or raise w"},
			{`{"w":1,"dw":1}`, `"w":1,"dw":1`},
			{`{"sloppy":false}`, `"w":1,"dw":1`},
			{`{"w":null}`, `"w":"quorum","dw":1`},
			{`{"dw":null}`, `"dw":"quorum"`},
			{`{"ttl":null}`, `"ttl":"0s","group":"/"`},
			{`{"w":1,"dw":2}`, "invalid_argument"},
			{`{"group":null}`, "conflict"},
			{`{"n":2}`, "needs the admin grant"},
			{`{"tll":null}`, "unknown field"},
			{`{"ttl":""}`, "is empty"},
			{`{"table":null}`, "cannot be patched"},
			{`{"index":["z","a,b"]}`, `"index":["z","a,b"]`},
			{`{"index":["c","z"]}`, `"index":["z","a,b","c"]`},
			{`{"index":[]}`, `"index":["z","a,b","c"]`},
			{`{"index":null}`, "drop_index"},
			{`{"drop_index":null}`, "cannot be null"},
			{`{"drop_index":[""]}`, "invalid_argument"},
			{`{"index":["c"],"drop_index":["c"]}`, "in both"},
			{`{"index":["d"],"drop_index":["a,b"]}`, `"index":["z","c","d"]`},
			{`{"drop_index":["a,b"]}`, `"index":["z","c","d"]`},
			{`{}`, "nothing to change"},
		} {
			assert.Contains(t, a.call("n2", http.MethodPatch, "buckets/b", step.patch, manager...).Body, step.want, step.patch)
		}
		a.do("wait 1s")
		assert.Regexp(t, `user=manager .*"PATCH /v1/buckets".* outcome=ok`, a.s.log.String())
	})
}

// Protocol 12 rejects a dw above w. A dw that was lowered for it comes back with w, also after the upgrade.
func TestLoweredDWDuringAnUpgrade(t *testing.T) {
	simulatedAPI(t, func(a *apiTest) {
		a.s.configureNode = func(c *Config) {
			adjust := c.machine.adjust
			c.machine.adjust = func(part any) {
				adjust(part)
				if config, ok := part.(*gossip.Config); ok && config.Name == "n2" {
					config.Protocol = peer.ProtocolIndependentDW - 1
				}
			}
		}
		patch := func(body string) string { return a.ok("n1", http.MethodPatch, "buckets/b", body).Body }
		a.do("cluster 3")
		assert.Contains(a.t, patch(`{"w":1}`), `"w":1,"dw":1`)
		assert.Contains(a.t, patch(`{"w":"quorum"}`), `"w":"quorum","dw":"quorum"`)
		patch(`{"w":1,"dw":1}`)
		assert.False(a.t, a.s.up()[0].running().buckets.Get("b").ChoseLowDW, "n2 could not decode it")

		a.s.configureNode = nil
		a.do("drain n2", "start n2", "wait 10s")
		assert.Contains(a.t, patch(`{"ttl":"1h"}`), `"w":1,"dw":1`)
		assert.Contains(a.t, patch(`{"w":"quorum"}`), `"w":"quorum","dw":"quorum"`)
		assert.Contains(a.t, patch(`{"w":1}`), `"w":1,"dw":"quorum"`)
	})
}

// A member that returns receives its hints before the settings. Under lww, it would discard siblings.
func TestChangeToSiblingsNeedsEveryMember(t *testing.T) {
	for name, test := range map[string]struct{ fault, recovery, method, body string }{
		"patch after a crash":      {"crash n3", "start n3", http.MethodPatch, `{"resolve":"siblings"}`},
		"reset during a partition": {"split n1 n2 / n3", "heal", http.MethodPut, `{}`},
	} {
		t.Run(name, func(t *testing.T) {
			withBucket(t, `{"resolve":"lww"}`, func(t *testing.T, a *apiTest) {
				a.do(test.fault, "wait 40s")
				refusal := a.call("n1", test.method, "buckets/b", test.body)
				require.Equal(t, "503 quorum_unavailable not_applied", refusal.summary())
				assert.Contains(t, refusal.Detail, "bring back or remove n3")
				assert.Contains(t, a.ok("n1", http.MethodPatch, "buckets/b", `{"ttl":"1h"}`).Body, `"resolve":"lww"`)
				a.ok("n1", http.MethodPut, "kv/b/other", "1")

				a.do(test.recovery, "reconnected")
				a.ok("n1", test.method, "buckets/b", test.body)
				a.do(test.fault, "wait 40s")
				a.ok("n1", http.MethodPut, "kv/b/k", "1", "Rondo-Context", "none")
				a.ok("n2", http.MethodPut, "kv/b/k", "2", "Rondo-Context", "none")
				a.do(test.recovery, "wait 1m")
				assert.Len(t, a.ok("n3", http.MethodGet, "kv/b/k?r=all", "").Values, 2)
			})
		})
	}
}

// A member that is cut off during the change either makes it fail, or discards no sibling when it returns.
func TestMemberCutOffDuringChangeToSiblingsLosesNothing(t *testing.T) {
	const roundTrip = 10 * time.Millisecond
	for cutAfter := roundTrip / 2; cutAfter < 9*roundTrip; cutAfter += roundTrip {
		t.Run(cutAfter.String(), func(t *testing.T) {
			withBucket(t, `{"resolve":"lww"}`, func(t *testing.T, a *apiTest) {
				a.ok("n1", http.MethodPut, "kv/b/old", "1")
				a.do("wait 5s", "slow n2 "+roundTrip.String(), "slow n3 "+roundTrip.String())
				var cut sync.WaitGroup
				cut.Go(func() {
					time.Sleep(cutAfter)
					_, err := a.s.run("split n1 n2 / n3")
					assert.NoError(t, err)
				})
				change := a.call("n1", http.MethodPatch, "buckets/b", `{"resolve":"siblings"}`)
				cut.Wait()
				if change.Status != http.StatusOK {
					assert.Equal(t, "503 quorum_unavailable not_applied", change.summary())
					a.wantPage("n1", "/v1/buckets/b", `"resolve":"lww"`)
					a.wantValue("n1", "kv/b/old", "1")
					return
				}

				a.do("wait 40s")
				a.ok("n1", http.MethodPut, "kv/b/k", "1", "Rondo-Context", "none")
				a.ok("n2", http.MethodPut, "kv/b/k", "2", "Rondo-Context", "none")
				a.do("heal", "wait 1m")
				assert.Len(t, a.ok("n3", http.MethodGet, "kv/b/k?r=all", "").Values, 2)
				a.wantValue("n3", "kv/b/old", "1")
			})
		})
	}
}

// A node whose snapshot is from before the change starts with lww, and must not merge its hints under it.
func TestSnapshotFromBeforeChangeToSiblingsLosesNothing(t *testing.T) {
	restore := []string{"restore n3 for 30s", "wait 5s"}
	for name, test := range map[string]struct {
		change string
		fault  []string
	}{
		"restored":                        {`{"resolve":"siblings"}`, restore},
		"restored after storage settings": {`{"resolve":"siblings","group":"/"}`, restore},
		"restored in isolation":           {`{"resolve":"siblings"}`, []string{"split n1 n2 / n3", "restore n3 for 5s", "wait 40s"}},
		"rolled back in isolation":        {`{"resolve":"siblings"}`, []string{"split n1 n2 / n3", "rollback n3 for 5s", "wait 40s"}},
	} {
		t.Run(name, func(t *testing.T) {
			withBucket(t, `{"resolve":"lww"}`, func(t *testing.T, a *apiTest) {
				a.do("snapshot n3")
				a.ok("n1", http.MethodPatch, "buckets/b", test.change)
				a.do("wait 2s")
				a.do(test.fault...)
				a.ok("n1", http.MethodPut, "kv/b/k", "1", "Rondo-Context", "none")
				a.ok("n2", http.MethodPut, "kv/b/k", "2", "Rondo-Context", "none")
				a.do("heal", "wait 90s")
				assert.Len(t, a.ok("n3", http.MethodGet, "kv/b/k?r=all", "").Values, 2)
			})
		})
	}
}

// One other member is enough to confirm the settings. Otherwise the stores would keep every sibling.
func TestStoresDiscardSiblingsAfterARestartWithAMemberDown(t *testing.T) {
	withBucket(t, `{"resolve":"lww"}`, func(t *testing.T, a *apiTest) {
		a.do("crash n1 n2 n3", "start n1", "wait 20s", "start n2", "wait 20s")
		for _, h := range a.s.hosts[:2] {
			assert.True(t, h.running().storeBuckets.LastWriteWins("b"), h.name)
		}
	})
}

// A bucket that holds keys must not count as unused afterwards, or a ring change could leave them behind.
func TestChangeToSiblingsKeepsGenerationAndUse(t *testing.T) {
	withBucket(t, `{"resolve":"lww","n":2}`, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "kv/b/k", "1")
		buckets := a.s.hosts[0].running().buckets
		want := buckets.Entry("b")
		want.Settings.LWW = false
		a.ok("n1", http.MethodPatch, "buckets/b", `{"resolve":"siblings"}`)
		assert.Equal(t, want, buckets.Entry("b"))
	})
}

// A node refuses objects of a generation that it does not know.
func TestNewStorageSettingsThatEndLastWriteWinsStartAGeneration(t *testing.T) {
	withBucket(t, `{"resolve":"lww"}`, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPatch, "buckets/b", `{"resolve":"siblings","group":"/"}`)
		id, _ := a.s.hosts[0].running().buckets.Resolve("b")
		assert.Equal(t, ring.BucketID("b", 1), id)
	})
}

func TestMemberMayMissChangeToLastWriteWins(t *testing.T) {
	withBucket(t, `{}`, func(t *testing.T, a *apiTest) {
		a.do("crash n3")
		a.ok("n1", http.MethodPatch, "buckets/b", `{"resolve":"lww"}`)
		a.ok("n1", http.MethodPut, "kv/b/k", "1", "Rondo-Context", "none")
		a.ok("n2", http.MethodPut, "kv/b/k", "2", "Rondo-Context", "none")
		a.do("start n3", "wait 1m")
		response := a.ok("n3", http.MethodGet, "kv/b/k?r=all", "")
		assert.Len(t, response.Values, 1)
		assert.Equal(t, "2", response.value())
	})
}

// settingsEvents returns the texts of the events about changed settings, newest first.
func (a *apiTest) settingsEvents() (texts []string) {
	var history api.Events
	a.getJSON("n1", "events", &history)
	for _, event := range history.Events {
		if _, text, found := strings.Cut(event.Text, "changed the settings "); found {
			texts = append(texts, text)
		}
	}
	return texts
}

// Three versions of an application start at once, and then the oldest starts again.
func TestConcurrentStartsKeepAllIndexes(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		var starts sync.WaitGroup
		for node, indexes := range map[string]string{"n1": `["email"]`, "n2": `["email","city"]`, "n3": `["zip","email"]`} {
			starts.Go(func() {
				assert.Equal(t, "200", a.call(node, http.MethodPatch, "buckets/b?timeout=60s", `{"resolve":"merge","index":`+indexes+`}`).summary())
			})
		}
		starts.Wait()
		var settings api.Bucket
		a.decode(a.ok("n1", http.MethodPatch, "buckets/b", `{"resolve":"merge","index":["email"]}`), &settings)
		assert.ElementsMatch(t, []string{"email", "city", "zip"}, settings.Index)

		events := strings.Join(a.settingsEvents(), "\n")
		for _, change := range []string{"resolve from siblings to merge", "added index email", "added index city", "added index zip"} {
			assert.Equal(t, 1, strings.Count(events, change), "%s in %s", change, events)
		}
	})
}

func TestAdviceOnImmutableSettingsLosesNothing(t *testing.T) {
	withBucket(t, `{"group":"/","resolve":"lww","ttl":"24h","backup":false}`, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "kv/b/d/1", "1")
		const change = `{"index":["temp"]}`
		assert.Contains(t, a.call("n1", http.MethodPut, "buckets/b", change).Detail, "send only those with PATCH /v1/buckets/")
		assert.Contains(t, a.ok("n1", http.MethodPatch, "buckets/b", change).Body, `"resolve":"lww","ttl":"24h","group":"/","index":["temp"],"backup":false`)
	})
}

func TestBucketDeleteNeedsDrop(t *testing.T) {
	withBucket(t, `{"ttl":"24h","index":["email"]}`, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "kv/b/k", "1")
		for _, path := range []string{"buckets/b", "buckets/b?drop=false"} {
			refusal := a.call("n1", http.MethodDelete, path, "")
			assert.Equal(t, "400 invalid_argument not_applied", refusal.summary())
			assert.Contains(t, refusal.Detail, "DELETE /v1/buckets/b?drop=true")
			assert.Contains(t, refusal.Detail, "PUT /v1/buckets/b {}")
		}
		a.wantPage("n1", "/v1/buckets/b", `"ttl":"24h","index":["email"]`)

		a.ok("n1", http.MethodPut, "buckets/b", "{ }")
		a.wantPage("n1", "/v1/buckets", `"buckets":{},"without_settings":["b"]`)
		a.wantValue("n1", "kv/b/k", "1")
		a.ok("n1", http.MethodDelete, "buckets/b?drop=true", "")
		assert.Equal(t, http.StatusNotFound, a.call("n1", http.MethodGet, "kv/b/k", "").Status)
	})
}

func TestSettingsEventsSayWhatChanged(t *testing.T) {
	withBucket(t, `{"ttl":"24h","index":["email"]}`, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPatch, "buckets/b", `{"ttl":"1d","index":["email"],"drop_index":["city"]}`) // no change
		a.ok("n1", http.MethodPatch, "buckets/b", `{"group":"\n"}`)
		a.ok("n1", http.MethodPut, "buckets/b", `{"group":"\n","index":["a,b"]}`)
		a.ok("n1", http.MethodPut, "buckets/b", `{}`)
		require.ElementsMatch(t, []string{
			`(ttl from 0s to 24h; added index email) of bucket b.`,
			`(group from none to "\n") of bucket b.`,
			`(ttl from 24h to 0s; dropped index email; added index a,b) of bucket b.`,
			`(group from "\n" to none; dropped index a,b) of bucket b.`,
		}, a.settingsEvents())

		a.do("wait 1s")
		long := strings.Repeat("é", 125)
		a.ok("n1", http.MethodPatch, "buckets/b", `{"index":["a`+long+`","b`+long+`"]}`)
		assert.Contains(t, a.settingsEvents()[0], "é…) of bucket b.")
	})
}
