package node

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
)

// keyNotOwnedBy returns a key of which a node has no replica, and the script command that crashes its owners.
func (a *apiTest) keyNotOwnedBy(bucket, node string) (key, crashOwners string) {
	keys := numberedKeys(100)
	i := slices.IndexFunc(keys, func(key string) bool { return !slices.Contains(a.owners(bucket, key), node) })
	require.NotEqual(a.t, -1, i)
	return keys[i], "crash " + strings.Join(a.owners(bucket, keys[i]), " ") + " for 10m"
}

// After a 404, a read-modify-write would replace the value that the owners have.
func TestSloppyReadWithoutOwnersIsUnavailable(t *testing.T) {
	withAPI(t, []string{"cluster 5"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", `{"resolve":"lww","sloppy":true}`)
		key, crashOwners := a.keyNotOwnedBy("b", "n1")
		path := "kv/b/" + key
		written := a.ok("n1", "PUT", path+"?w=all", "1")
		etag := a.ok("n1", "GET", path, "").Header.Get("ETag")
		a.do(crashOwners, "wait 30s")

		for name, response := range map[string]apiResponse{
			"GET":       a.call("n1", "GET", path, ""),
			"HEAD":      a.call("n1", "HEAD", path, ""),
			"context":   a.call("n1", "GET", path, "", "Rondo-Context", written.Context),
			"long poll": a.call("n1", "GET", path+"?wait=5s", "", "If-None-Match", etag),
		} {
			assert.Equal(t, http.StatusServiceUnavailable, response.Status, name)
		}
	})
}

// Three of five nodes crash while a watcher has a backlog. Nothing is ever deleted.
func TestWatchOfSloppyBucketReadsOnlyOwners(t *testing.T) {
	withAPI(t, []string{"cluster 5"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", `{"sloppy":true}`)
		_, crashOwners := a.keyNotOwnedBy("b", "n1")
		var reset struct {
			Token string `json:"resume_token"`
		}
		firstLine, _, _ := strings.Cut(a.ok("n1", "GET", "watch/b?wait=2s", "").Body, "\n")
		require.NoError(t, json.Unmarshal([]byte(firstLine), &reset))
		keys := numberedKeys(150)
		value := strconv.Quote(strings.Repeat("x", 32<<10)) // the backlog must exceed the connection's buffers
		for _, key := range keys {
			a.ok("n1", "PUT", "kv/b/"+key+"?w=all", value)
		}
		a.do("wait 1s")

		var changes, deletes int
		count := func(line []byte) error {
			if !bytes.Contains(line, []byte(`"key":`)) {
				return nil
			}
			if changes == 0 {
				a.do(crashOwners, "wait 2s")
			}
			changes++
			if !bytes.Contains(line, []byte(`"value":`)) {
				deletes++
			}
			return nil
		}
		watch := client.Request{Path: "/v1/watch/b", Query: url.Values{"since": {reset.Token}, "wait": {"5s"}}, Each: count}
		require.NoError(t, a.nodeClient("n1").Do(t.Context(), watch, nil))

		assert.NotZero(t, changes)
		assert.Less(t, changes, len(keys), "keys without a quorum must be held back")
		assert.Zero(t, deletes)
		assert.Equal(t, "0", a.scrapeAll()[`rondo_fallback_reads_total{job="rondo",instance="n1",}`])
	})
}
