package node

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/gossip"
	"github.com/rondodb/rondo/internal/test/race"
)

// The delay gives requests time to arrive before the settings that n3 has missed.
func TestStartingNodeAsksBeforeItServes(t *testing.T) {
	for _, stop := range []string{"crash", "drain"} {
		t.Run(stop+"/users", func(t *testing.T) {
			withAPI(t, []string{"secret", "cluster 3"}, func(t *testing.T, a *apiTest) {
				var user struct{ Password string }
				created := a.ok("n1", http.MethodPost, "users/gone", `{"grants":["admin"]}`)
				require.NoError(t, json.Unmarshal([]byte(created.Body), &user))
				a.do(stop + " n3")
				a.ok("n1", http.MethodDelete, "users/gone", "")
				a.s.delayPeers("n3", 50*time.Millisecond)
				a.do("start n3")

				got := a.call("n3", http.MethodGet, "whoami", "", "Authorization", "Bearer "+user.Password)
				assert.Equal(t, http.StatusUnauthorized, got.Status)
			})
		})
		t.Run(stop+"/settings", func(t *testing.T) {
			withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
				a.do(stop + " n3")
				a.createBucket("b", `{"ttl":"1h"}`)
				a.s.delayPeers("n3", 50*time.Millisecond)
				a.do("start n3")
				assert.Contains(t, a.ok("n3", http.MethodPut, "kv/b/k", "1").Body, "expires")
			})
		})
	}
}

// The others reach n3, but n3 cannot fetch their settings.
func TestStartingNodeCoordinatesNoForwardedWrite(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", `{"n":1}`)
		path := "kv/b/" + a.keyOf("b", "n3")
		a.ok("n1", http.MethodPut, path, "0")
		a.do("drain n3")
		a.ok("n1", http.MethodPatch, "buckets/b", `{"ttl":"1h"}`)
		a.do("wait 3s", "closed n1", "closed n2", "start n3", "wait 2s")
		assert.Equal(t, http.StatusServiceUnavailable, a.call("n1", http.MethodPut, path, "1").Status)

		a.do("heal", "wait 5s")
		assert.Contains(t, a.ok("n1", http.MethodPut, path, "1").Body, "expires")
	})
}

// Requests of each kind arrive in every phase of a start that the paused peers draw out.
func TestStartingNodeAnswersWithinTheTimeout(t *testing.T) {
	const timeout = 400 * time.Millisecond
	const roundTrips = 10 * time.Millisecond
	withAPI(t, []string{"secret", "cluster 3"}, func(t *testing.T, a *apiTest) {
		user := a.addUser("app", "admin") // unlike the built-in admin, it waits to be authenticated
		a.createBucket("l", linearizableSettings)
		a.onTableOK("n1", "CreateTable", createTable)
		a.do("crash n1", "pause n2 n3", "start n1")

		var requests sync.WaitGroup
		defer requests.Wait()
		send := func(limit time.Duration, method, path, body string, header ...string) {
			requests.Go(func() {
				began := time.Now()
				got := a.callPath("n1", method, path, body, header...)
				assert.Less(t, time.Since(began), limit+roundTrips, "%s %s: %s", method, path, got.Body)
				assert.Contains(t, []int{200, 500, 503, 504}, got.Status, "%s %s: %s", method, path, got.Body)
				if got.Code == "not_ready" && method != http.MethodGet {
					assert.Equal(t, "not_applied", got.Outcome, "%s %s", method, path)
				}
			})
		}
		for range 16 {
			deadline := time.Now().Add(timeout).UTC().Format(time.RFC3339Nano)
			for _, query := range []string{"?timeout=" + timeout.String(), "?deadline=" + deadline} {
				send(timeout, http.MethodGet, "/v1/kv/b/k"+query, "")
				send(timeout, http.MethodGet, "/v1/kv/b/k"+query, "", user...)
				send(timeout, http.MethodPut, "/v1/kv/b/k"+query, "1")
				send(timeout, http.MethodPut, "/v1/kv/l/k"+query, "1")
				send(timeout, http.MethodGet, "/v1/kv/b"+query, "")
				send(timeout, http.MethodGet, "/v1/buckets"+query, "")
				send(timeout, http.MethodPost, "/v1/kv/b"+query, `[{"put":"k","value":1}]`)
				send(timeout, http.MethodPost, "/v1/txn"+query, `[{"bucket":"l","put":"x","value":1},{"bucket":"l","put":"y","value":1}]`)
			}
			send(5*time.Second, http.MethodPost, "/", `{"TableName":"items","Item":{"pk":{"S":"a"}}}`, "X-Amz-Target", "DynamoDB_20120810.PutItem")
			time.Sleep(250 * time.Millisecond)
		}
	})
}

func TestTimeUntilARestartedNodeServes(t *testing.T) {
	for fault, limit := range map[string]time.Duration{
		"heal":             300 * time.Millisecond,
		"cut n3 n2":        2 * time.Second,
		"split n1 n2 / n3": 4 * time.Second,
	} {
		t.Run(fault, func(t *testing.T) {
			withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
				a.ok("n1", http.MethodPut, "kv/b/k?w=all", "1")
				a.do("wait 2s", "crash n3", fault)
				began := time.Now()
				a.do("start n3")
				select {
				case <-a.s.hosts[2].running().Formed():
				case <-time.After(limit):
				}
				assert.Less(t, time.Since(began), limit, "virtual time")
				a.wantValue("n3", "kv/b/k?r=1", "1")
			})
		})
	}
}

// copyVolume gives a spare machine a copy of a node's volume. Only a copy of the files knows that it is one.
func (a *apiTest) copyVolume(from, to *simHost, blockLevel bool) {
	to.disk = from.disk.Clone()
	to.id = from.id
	to.dir = filepath.Join(a.s.dir, to.name+".copy")
	require.NoError(a.t, os.Mkdir(to.dir, 0o700))
	source := filepath.Join(from.dir, identityFile)
	target := filepath.Join(to.dir, identityFile)
	if blockLevel {
		require.NoError(a.t, os.Link(source, target))
		return
	}
	identity, err := os.ReadFile(source)
	require.NoError(a.t, err)
	require.NoError(a.t, os.WriteFile(target, identity, 0o600))
}

// hasFailed reports whether a node has asked its process to exit.
func (h *simHost) hasFailed() bool { return len(h.node.Failed()) > 0 }

func TestCopyDoesNotStartBesideItsOriginal(t *testing.T) {
	for _, blockLevel := range []bool{false, true} {
		t.Run(fmt.Sprint("block level=", blockLevel), func(t *testing.T) {
			withAPI(t, []string{"cluster 3 spare=1", "wait 2s"}, func(t *testing.T, a *apiTest) {
				original := a.s.hosts[2]
				twin := a.s.hosts[3]
				a.ok("n1", http.MethodPut, "kv/b/k?w=all", "1")
				a.copyVolume(original, twin, blockLevel)
				require.ErrorIs(t, a.s.boot(twin), gossip.ErrDuplicate)

				a.do("wait 2s", "drain n3")
				require.ErrorContains(t, a.s.open(twin), duplicateFile, "while the original restarts")
				a.restart("n3")
				assert.Zero(t, original.running().store.CopyID(), "a recorded start of the copy looks like a rollback")

				// Follow the advice, and move the node.
				a.do("drain n3")
				require.NoError(t, os.Remove(filepath.Join(twin.dir, duplicateFile)))
				require.NoError(t, a.s.open(twin))
				a.do("wait 30s")
				a.wantValue("n4", "kv/b/k?r=all", "1")
			})
		})
	}
}

func TestOriginalDoesNotDisplaceAMovedNode(t *testing.T) {
	withAPI(t, []string{"cluster 3 spare=1", "wait 2s", "drain n3"}, func(t *testing.T, a *apiTest) {
		a.copyVolume(a.s.hosts[2], a.s.hosts[3], false)
		a.do("start n4", "wait 20s", "split n1 n2 n4 / n3", "start n3", "wait 5s", "heal", "wait 20s")
		assert.True(t, a.s.hosts[2].hasFailed(), "the old directory stops")
		assert.False(t, a.s.hosts[3].hasFailed(), "the moved node stops")
	})
}

func TestCloneMeetsItsCluster(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"deploy join=all eu=3 spare=eu,eu,eu", "wait 2s"}, func(t *testing.T, a *apiTest) {
		originals := a.s.hosts[:3]
		copies := a.s.hosts[3:]
		a.ok("n1", http.MethodPut, "kv/b/k?w=all", "1")
		for i := range originals {
			a.copyVolume(originals[i], copies[i], false)
		}
		a.do("split n1 n2 n3 / n4 n5 n6", "start n4 n5 n6", "wait 60s")
		a.ok("n4", http.MethodDelete, "buckets/b?drop=true", "")
		a.do("drain n3", "start n3", "wait 5s", "heal", "wait 40s")

		assert.False(t, slices.ContainsFunc(originals, (*simHost).hasFailed), "an original stops")
		for _, h := range copies {
			assert.True(t, h.hasFailed(), "%s stops", h.name)
		}
		a.wantValue("n1", "kv/b/k?r=all", "1")
	})
}

func TestOldHostsDoNotStopAMovedCluster(t *testing.T) {
	race.SkipSlow(t)
	withAPI(t, []string{"deploy join=all eu=3 spare=eu,eu,eu", "wait 2s", "drain n1 n2 n3"}, func(t *testing.T, a *apiTest) {
		moved := a.s.hosts[3:]
		for i := range moved {
			a.copyVolume(a.s.hosts[i], moved[i], false)
		}
		a.do("start n4 n5 n6", "wait 60s")
		a.ok("n4", http.MethodPut, "kv/b/k?w=all", "1")
		a.do("split n1 n2 n3 / n4 n5 n6", "start n1 n2 n3", "wait 10s", "heal", "wait 40s")
		assert.False(t, slices.ContainsFunc(moved, (*simHost).hasFailed), "a moved node stops")
		a.wantValue("n4", "kv/b/k", "1")
	})
}

// The original lacks the writes that the copy has acknowledged in its place.
func TestOriginalRecoversAfterACopyStoodIn(t *testing.T) {
	withAPI(t, []string{"cluster 3 spare=1", "wait 2s"}, func(t *testing.T, a *apiTest) {
		original := a.s.hosts[2]
		a.copyVolume(original, a.s.hosts[3], false)
		a.do("split n1 n2 n4 / n3", "wait 20s", "start n4", "wait 5s", "crash n4", "wait 10s", "heal", "wait 30s")
		assert.False(t, original.hasFailed(), "the original stops")
		assert.NotEmpty(t, original.running().store.DataLossID())
	})
}
