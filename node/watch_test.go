package node

import (
	"bufio"
	"encoding/json"
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// A watcher on one node is notified of writes through other nodes, and of expirations.
func TestWatchersSeeWritesThroughAnyNode(t *testing.T) {
	t.Parallel()
	c := startThreeNodes(t)
	status, _, b := c.do("PUT", c.url("n1")+"/v1/buckets/locks", `{"consistency":"linearizable"}`)
	require.Equal(t, 200, status, "settings: %s", b)
	for _, bucket := range []string{"flags", "locks"} {
		t.Run(bucket, func(t *testing.T) { hearsOfWrites(t, c, bucket) })
	}
}

func hearsOfWrites(t *testing.T, c *cluster, bucket string) {
	c.do("PUT", c.url("n1")+"/v1/kv/"+bucket+"/before", "1")
	response, err := http.Get(c.url("n1") + "/v1/watch/" + bucket)
	require.NoError(t, err)
	defer response.Body.Close()
	lines := bufio.NewScanner(response.Body)
	next := func() (key string, values int, reset bool) {
		t.Helper()
		for lines.Scan() {
			var line struct {
				Key    string
				Values []json.RawMessage
				Reset  bool
			}
			if err := json.Unmarshal(lines.Bytes(), &line); err != nil {
				t.Fatalf("%v: %s", err, lines.Bytes())
			}
			if line.Key == "before" { // an owner that got it late
				continue
			}
			if line.Key != "" || line.Reset {
				return line.Key, len(line.Values), line.Reset
			}
		}
		t.Fatalf("the stream has ended: %v", lines.Err())
		return "", 0, false
	}
	if _, _, reset := next(); !reset {
		t.Error("the stream does not begin with a reset")
	}
	// A key is reported without values if the watcher reads it before the write has reached a quorum.
	awaitValue := func(want string) {
		t.Helper()
		key, values, _ := next()
		for key == want && values == 0 {
			key, values, _ = next()
		}
		require.Equal(t, want, key)
		require.Equal(t, 1, values)
	}
	put := func(node, keyAndQuery string) {
		t.Helper()
		status, _, b := c.do("PUT", c.url(node)+"/v1/kv/"+bucket+"/"+keyAndQuery, "1")
		require.Equal(t, 200, status, "put: %s", b)
	}
	for i := range 20 {
		key := fmt.Sprint("k", i)
		put(fmt.Sprint("n", i%3+1), key)
		awaitValue(key)
	}

	// The key gets its TTL only after it was reported, so that it cannot expire unseen.
	put("n2", "brief")
	awaitValue("brief")
	put("n2", "brief?ttl=1s")
	key, values, _ := next()
	for key == "brief" && values == 1 {
		key, values, _ = next()
	}
	assert.Equal(t, "brief", key)
	assert.Zero(t, values)
}
