package node

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// expect sends a request to a node, and fails the test unless the response has the given status.
func (c *large) expect(status int, h *simHost, method, path, body string) string {
	c.t.Helper()
	got, answer := c.askNode(h, method, path, body)
	if got != status {
		c.t.Fatalf("%s %s through %s: status %d, want %d: %s", method, path, h.name, got, status, answer)
	}
	return answer
}

// script runs commands of the simulation.
func (c *large) script(lines ...string) {
	c.t.Helper()
	for _, line := range lines {
		_, err := c.run(line)
		require.NoError(c.t, err, line)
	}
}

// awaitSettings waits until all running nodes have the same layout.
func (c *large) awaitSettings() {
	c.t.Helper()
	c.eventually(time.Minute, func() string {
		first := c.up()[0].running().Layout()
		for _, h := range c.up() {
			if layout := h.running().Layout(); layout == nil || !layout.Equal(first) {
				return h.name + " has another layout"
			}
		}
		return ""
	})
}

// storedObjects counts the replica groups that hold anything, even a tombstone, and the hints, on all
// running nodes.
func (c *large) storedObjects() int {
	count := 0
	for _, h := range c.up() {
		store := h.running().store
		count += len(store.Trees().Groups())
		hints, _ := store.Hints().HintStats()
		for _, target := range hints {
			count += int(target.Count)
		}
	}
	return count
}

func TestLargeCreatesAndDropsBucketsWithADeadMember(t *testing.T) {
	inLarge(t, func(t *testing.T, c *large) {
		const keys = 40
		n1 := c.hosts[0]
		c.each("PUT", keys)
		dead, _ := c.loseOne()
		c.each("DELETE", keys/2) // leaves hints, and tombstones that cannot be collected

		for i, settings := range []string{`{"resolve":"merge"}`, `{"consistency":"linearizable"}`, `{"group":"/","n":5}`} {
			c.expect(http.StatusOK, n1, "PUT", fmt.Sprint("/v1/buckets/new", i), settings)
			c.expect(http.StatusOK, n1, "PUT", fmt.Sprint("/v1/kv/new", i, "/a/1?sloppy=false"), `{"a":1}`)
			c.expect(http.StatusOK, n1, "GET", fmt.Sprint("/v1/kv/new", i, "/a/1"), "")
			c.expect(http.StatusOK, n1, "DELETE", fmt.Sprint("/v1/buckets/new", i, "?drop=true"), "")
		}
		c.expect(http.StatusConflict, n1, "PUT", "/v1/buckets/b", `{"consistency":"linearizable"}`)
		c.expect(http.StatusOK, n1, "DELETE", "/v1/buckets/b?drop=true", "")
		assert.Contains(t, c.expect(http.StatusOK, n1, "GET", "/v1/buckets", ""), `"buckets":{},"without_settings":[]`, "dropped buckets are listed")
		c.expect(http.StatusOK, n1, "PUT", "/v1/buckets/b", `{"consistency":"linearizable"}`)

		allDeleted := func() string {
			if count := c.storedObjects(); count > 0 {
				return fmt.Sprintf("%d replica groups and hints are left", count)
			}
			return ""
		}
		c.eventually(10*time.Second, allDeleted)

		c.script("start "+dead.name, "reconnected")
		c.awaitSettings()
		c.eventually(time.Minute, allDeleted)
		for k := range keys {
			c.expect(http.StatusNotFound, dead, "GET", fmt.Sprint("/v1/kv/b/k", k), "")
		}
	})
}

func TestCreationRecoversWritesOfAnUnreachableNode(t *testing.T) {
	inClusterOf(t, 3, func(t *testing.T, c *large) {
		n1 := c.hosts[0]
		isolated := c.hosts[2]
		c.script("split n1 n2 / n3", "wait 15s")
		c.expect(http.StatusOK, isolated, "PUT", "/v1/kv/locks/before?w=1&ttl=1h", "one")
		c.expect(http.StatusOK, isolated, "PUT", "/v1/kv/locks/siblings?w=1", "first")
		c.expect(http.StatusOK, isolated, "PUT", "/v1/kv/locks/siblings?w=1&context=none", "second")
		c.expect(http.StatusOK, n1, "PUT", "/v1/buckets/locks", `{"consistency":"linearizable"}`)
		c.expect(http.StatusOK, n1, "PUT", "/v1/kv/locks/after", "new")
		c.expect(http.StatusOK, isolated, "PUT", "/v1/kv/locks/after?w=1", "two")

		c.script("heal", "reconnected")
		c.awaitSettings()
		c.eventually(time.Minute, c.unpurged)

		read := func(path string) api.Value {
			var object api.Object
			answer := c.expect(http.StatusOK, n1, "GET", path, "")
			require.NoError(t, json.Unmarshal([]byte(answer), &object), "%s: %s", path, answer)
			require.Len(t, object.Values, 1, "%s: %s", path, answer)
			return object.Values[0]
		}
		value := read("/v1/kv/locks~recovered/before")
		assert.Equal(t, "one", string(value.Data))
		assert.False(t, value.Expires.IsZero(), "the recovered value has lost its TTL")
		if value := read("/v1/kv/locks~recovered/after"); string(value.Data) != "two" {
			t.Errorf("the write after the creation was recovered as %+v, want the data two", value)
		}
		answer := c.expect(http.StatusOK, n1, "GET", "/v1/kv/locks~recovered/siblings", "")
		assert.Equal(t, 2, strings.Count(answer, `"value":`), "two siblings were recovered as %s", answer)
		if value := read("/v1/kv/locks/after"); string(value.Data) != "new" {
			t.Errorf("the new bucket has %+v, want the data new", value)
		}
		c.expect(http.StatusNotFound, isolated, "GET", "/v1/kv/locks/before", "")

		assert.Contains(t, c.expect(http.StatusOK, n1, "GET", "/v1/events", ""), "locks~recovered", "no event names the recovered bucket")
		assert.Contains(t, c.expect(http.StatusOK, isolated, "GET", "/metrics", ""), "rondo_recovered_keys_total 3\n", "rondo_recovered_keys_total is not 3")
		c.expect(http.StatusBadRequest, n1, "PUT", "/v1/buckets/locks~recovered", `{"resolve":"lww"}`)
		c.expect(http.StatusOK, n1, "DELETE", "/v1/buckets/locks~recovered?drop=true", "")
	})
}

func TestDropDiscardsWritesOfAnUnreachableNode(t *testing.T) {
	inClusterOf(t, 3, func(t *testing.T, c *large) {
		n1 := c.hosts[0]
		isolated := c.hosts[2]
		var old api.Object
		require.NoError(t, json.Unmarshal([]byte(c.expect(http.StatusOK, n1, "PUT", "/v1/kv/b/k", "old")), &old))
		c.script("split n1 n2 / n3", "wait 15s")
		c.expect(http.StatusOK, n1, "DELETE", "/v1/buckets/b?drop=true", "")
		c.expect(http.StatusOK, isolated, "PUT", "/v1/kv/b/late?w=1", "late")
		c.expect(http.StatusOK, n1, "PUT", "/v1/kv/b/k", "new")
		// The old context would cover the dot of the new value, which the client has never seen.
		c.expect(http.StatusBadRequest, n1, "PUT", "/v1/kv/b/k?context="+old.Context, "stale")

		c.script("heal", "reconnected")
		c.awaitSettings()
		c.eventually(time.Minute, c.unpurged)
		c.eventually(time.Minute, c.replicaDifference)
		c.expect(http.StatusNotFound, isolated, "GET", "/v1/kv/b/late?r=all", "")
		c.expect(http.StatusNotFound, isolated, "GET", "/v1/kv/b~recovered/late?r=all", "")
		if answer := c.expect(http.StatusOK, isolated, "GET", "/v1/kv/b/k?r=all", ""); strings.Contains(answer, `"old"`) {
			t.Errorf("read after the drop: got %s, want no old value", answer)
		}
	})
}

// TestDropAndCreationNeedAMajorityOfEachPartition checks the case in which the members can agree, but
// the unreachable ones could form a quorum for some keys.
func TestDropAndCreationNeedAMajorityOfEachPartition(t *testing.T) {
	inClusterOf(t, 5, func(t *testing.T, c *large) {
		n1 := c.hosts[0]
		c.each("PUT", 20)
		if !c.sharePartition(c.hosts[3], c.hosts[4]) {
			t.Fatal("n4 and n5 share no partition")
		}
		c.script("split n1 n2 n3 / n4 n5", "wait 15s")

		for _, answer := range []string{
			c.expect(http.StatusServiceUnavailable, n1, "DELETE", "/v1/buckets/b?drop=true", ""),
			c.expect(http.StatusServiceUnavailable, n1, "PUT", "/v1/buckets/new", `{"resolve":"merge"}`),
		} {
			assert.Contains(t, answer, "bring back or remove n4, n5")
			assert.Contains(t, answer, `"outcome":"not_applied"`)
		}
		c.script("heal", "reconnected")
		c.each("GET", 20)
	})
}

// Writes that cannot be recovered yet, here because the cluster is read-only, must neither stop a ring
// change nor be evicted by it.
func TestRingChangesWhileWritesAwaitRecovery(t *testing.T) {
	inClusterOf(t, 3, func(t *testing.T, c *large) {
		const keys = 20
		n1 := c.hosts[0]
		isolated := c.hosts[2]
		c.script("split n1 n2 / n3", "wait 15s")
		for k := range keys {
			c.expect(http.StatusOK, isolated, "PUT", fmt.Sprint("/v1/kv/docs/k", k, "?w=1"), "v")
		}
		c.expect(http.StatusOK, n1, "PUT", "/v1/buckets/docs", `{"resolve":"merge"}`)
		c.expect(http.StatusOK, n1, "PUT", "/v1/cluster/read-only", `{"reason":"maintenance"}`)
		c.script("heal", "reconnected", "start n4") // n4 joins automatically
		c.eventually(time.Minute, func() string {
			layout := isolated.running().Layout()
			if layout.Phase() != ring.Stable || len(layout.Members()) != 4 {
				return "the ring change is not complete"
			}
			return ""
		})
		c.script("wait 30s") // for the eviction
		kept := isolated.running().store.KeysToPurge()
		require.Equal(t, int64(keys), kept)

		c.expect(http.StatusOK, n1, "DELETE", "/v1/cluster/read-only", "")
		c.eventually(time.Minute, c.unpurged)
		for k := range keys {
			c.expect(http.StatusOK, n1, "GET", fmt.Sprint("/v1/kv/docs~recovered/k", k), "")
		}
		c.script("settled")
	})
}
