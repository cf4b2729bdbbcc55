package node

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/redact"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/ring"
)

// These tests check that keys, deleted values and expired values appear nowhere else.

// nodesThatStore returns the running nodes whose replica of a key contains a text.
func (a *apiTest) nodesThatStore(bucket, key, text string) (nodes []string) {
	for _, h := range a.s.up() {
		id, _ := h.running().buckets.Resolve(bucket)
		encoded, _, err := h.running().store.Get(ring.NewKey(id, key))
		require.NoError(a.t, err)
		if bytes.Contains(encoded, []byte(text)) {
			nodes = append(nodes, h.name)
		}
	}
	return nodes
}

func TestExpiredDocumentsAreDiscardedWhileAMemberIsAway(t *testing.T) {
	withBucket(t, `{"resolve":"merge","ttl":"30s","index":["user"]}`, func(t *testing.T, a *apiTest) {
		expiring := []string{"untouched", "changed", "extended", "reused"}
		a.okForKeys(append(expiring, "renewed"), "n1", http.MethodPatch, "kv/b/%s?w=all", `{"user":"alice","n":{"$add":5}}`)
		a.do("split n1 n2 / n3", "wait 10s")
		a.ok("n1", http.MethodPatch, "kv/b/renewed?ttl=1h", `{}`)
		a.ok("n3", http.MethodPatch, "kv/b/changed?w=1", addOneBody)
		a.ok("n3", http.MethodPatch, "kv/b/extended?w=1&ttl=1h", addOneBody)
		a.do("wait 50s")
		for _, key := range expiring {
			assert.Equal(t, []string{"n3"}, a.nodesThatStore("b", key, "alice"), key)
		}
		a.ok("n1", http.MethodPatch, "kv/b/reused?ttl=1h", addOneBody)

		a.do("heal")
		a.want("digests", "within a minute")
		a.wantOnlyValue("b", []string{"untouched", "changed"}, keyNotFound)
		a.wantOnlyValue("b", []string{"extended"}, `{"n":6,"user":"alice"}`)
		a.wantOnlyValue("b", []string{"reused"}, `{"n":1}`)
		a.wantOnlyValue("b", []string{"renewed"}, `{"n":5,"user":"alice"}`)
		assert.Len(t, a.ok("n1", http.MethodGet, "kv/b?by=user&is=alice", "").Keys, 2)
	})
}

// The store would otherwise read all expired documents in every pass.
func TestExpiryDeclinesDocumentsWithoutAQuorum(t *testing.T) {
	withBucket(t, `{"resolve":"merge"}`, func(t *testing.T, a *apiTest) {
		n1 := a.s.up()[0].running()
		id, _ := n1.buckets.Resolve("b")
		a.do("crash n3", "wait 30s")
		assert.True(t, n1.coordinator.Linearizable().Expire(ring.NewKey(id, "k")), "with two of three owners")
		a.do("crash n2", "wait 30s")
		assert.False(t, n1.coordinator.Linearizable().Expire(ring.NewKey(id, "k")), "with one")
	})
}

func TestRejoinSavesNoDeletedValues(t *testing.T) {
	race.SkipSlow(t)
	for name, removal := range map[string]string{"automatic": "wait 30s", "by an operator": "remove n4 via n1"} {
		t.Run(name, func(t *testing.T) {
			withAPI(t, []string{"set auto-remove=20s", "cluster 4"}, func(_ *testing.T, a *apiTest) {
				keys := map[string][]string{}
				for bucket, settings := range expiringBuckets {
					a.createBucket(bucket, settings)
					keys[bucket] = a.keysOwnedBy(bucket, "n4")
				}
				for bucket := range keys {
					a.okForKeys(keys[bucket], "n4", http.MethodPut, "kv/"+bucket+"/%s", `{"card":1}`)
				}
				a.do("split n1 n2 n3 / n4", "wait 15s")
				for bucket := range keys {
					a.okForKeys(keys[bucket], "n1", http.MethodDelete, "kv/"+bucket+"/%s", "")
				}
				a.do("crash n4", "heal", removal)
				a.awaitMembers("n1", "n2", "n3")
				a.collectAllPartitions("lww")

				a.do("start n4", "wait 1m")
				a.want("leftovers", "none")
				for bucket := range keys {
					assert.Empty(a.t, a.ok("n1", http.MethodGet, "kv/"+bucket, "").Keys, bucket)
					a.wantOnlyValue(bucket+"~recovered", keys[bucket], keyNotFound)
				}
			})
		})
	}
}

// The write that has failed has replaced the acknowledged one on the only node that has it.
func TestRejoinSavesAWriteInsideAFailedOne(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"cluster 4"}, func(t *testing.T, a *apiTest) {
		key := a.keysOwnedBy("b", "n4")[0]
		a.do("split n1 n2 n3 / n4")
		a.ok("n4", http.MethodPut, "kv/b/"+key+"?w=1", "1")
		require.Equal(t, "unknown", a.call("n4", http.MethodPut, "kv/b/"+key+"?timeout=200ms", "2").Outcome)
		a.do("crash n4", "heal", "wait 20s")
		a.change("remove n4")
		a.collectAllPartitions("b")
		a.do("start n4", "wait 30s")
		a.wantOnlyValue("b~recovered", []string{key}, "2")
	})
}

// Both replicas of a write at quorum are removed.
func TestRejoinSavesQuorumWritesAfterAnAcceptedLoss(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"cluster 5"}, func(t *testing.T, a *apiTest) {
		a.do("split n1 n2 n3 / n4 n5", "wait 30s")
		var written []string
		for _, key := range numberedKeys(30) {
			if a.call("n4", http.MethodPut, "kv/b/"+key, "1").Status == http.StatusOK {
				written = append(written, key)
			}
		}
		require.NotEmpty(t, written)
		a.do("crash n4 n5", "heal")
		a.change("remove n4 n5 accept-loss")
		a.collectAllPartitions("b")
		a.do("start n4", "wait 30s")
		a.wantOnlyValue("b~recovered", written, "1")
	})
}

func TestKeysStayOutOfLogsAndStatus(t *testing.T) {
	race.SkipSlow(t)
	const secret = "s3cr3t"
	withAPI(t, []string{"secret", "cluster 4"}, func(t *testing.T, a *apiTest) {
		a.createBucket("locks", linearizableSettings)
		var user struct{ Password string }
		require.NoError(t, json.Unmarshal([]byte(a.ok("n1", http.MethodPost, "users/shop", `{"grants":["write locks/x","write b/x"]}`).Body), &user))
		sendAll := func(node string, header ...string) {
			for _, line := range []string{
				`PUT kv/b/KEY?context=none "KEY"`,
				`GET kv/b/KEY?r=all`,
				`GET kv/b/?key=KEY`,
				`GET kv/b%2FKEY`,
				`DELETE kv/b%2FKEY?prefix=x`,
				`GET kv/b?prefix=KEY&cursor=KEY`,
				`GET explain/b/KEY`,
				`GET export/b?prefix=KEY`,
				`GET watch/b?prefix=KEY&after=KEY`,
				`GET KEY`,
				`PATCH kv/locks/KEY {"KEY":{"$add":"KEY"}}`,
				`POST kv/b [{"get":"KEY"},{"put":"KEY","value":"KEY"}]`,
				`POST import/b {"key":"KEY","value":"KEY"}`,
				`POST txn [{"bucket":"locks","put":"KEY","value":"KEY"}]`,
				`POST backups/latest/restore {"bucket":"b","prefix":"KEY"}`,
				`POST undo/b {"since":"1s","prefix":"KEY"}`,
				`DELETE kv/locks?prefix=KEY`,
			} {
				parts := append(strings.Fields(strings.ReplaceAll(line, "KEY", secret)), "")
				a.call(node, parts[0], parts[1], parts[2], header...)
			}
		}
		wantNoSecret := func(node string) {
			for _, path := range []string{"/metrics", "/v1/events", "/v1/cluster", "/v1/cluster/health", "/v1/cluster/ring", "/v1/node", "/v1/hints", "/v1/tombstones"} {
				assert.NotContains(t, a.callPath(node, http.MethodGet, path, "").Body, secret, path)
			}
		}

		sendAll("n1")
		sendAll("n1", "Idempotency-Key", secret)
		sendAll("n1", "Authorization", "Bearer wrong")
		sendAll("n1", "Authorization", "Bearer "+user.Password)
		var writers sync.WaitGroup
		a.do("hang-disk n2", "hang-disk n3")
		for range 100 {
			writers.Go(func() { a.call("n1", http.MethodPut, "kv/locks/"+secret, "1") })
		}
		writers.Wait()
		a.do("resume-disk n2", "resume-disk n3", "wait 30s", "split n1 n2 n3 / n4")
		sendAll("n4")

		// The removed node cannot save its writes while the cluster is read-only.
		for i := range 10 {
			a.call("n4", http.MethodPut, fmt.Sprint("kv/b/", secret, i, "?w=1"), "1")
		}
		a.do("wait 15s", "remove n4 via n1", "wait 20s")
		a.collectAllPartitions("b")
		a.ok("n1", http.MethodPut, "cluster/read-only", `{"reason":"test"}`)
		a.do("heal", "wait 30s")
		wantNoSecret("n1")
		wantNoSecret("n4")

		log := a.s.log.String()
		for line := range strings.Lines(log) {
			assert.NotContains(t, line, secret)
		}
		for _, outcome := range []string{"ok", "unauthenticated", "permission_denied"} {
			assert.True(t, strings.Contains(log, "key="+redact.Key(secret)+" outcome="+outcome), outcome)
		}
	})
}
