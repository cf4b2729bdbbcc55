package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/storage"
)

// keyView is the response to a GET.
type keyView struct {
	Context string
	Values  []struct{ Value json.RawMessage }
}

// F39: many clients write one key without reading it. The number of siblings is capped, the error
// says what to do, every acknowledged sibling is readable, and a write whose context covers them
// all leaves a single version.
func TestHotKey(t *testing.T) {
	t.Parallel()
	const writers, each = 12, 60
	c := startThreeNodes(t)
	var mu sync.Mutex
	acked := map[string]bool{}
	refused, lastRefusal := 0, ""
	var group sync.WaitGroup
	for w := range writers {
		url := c.url("n"+strconv.Itoa(1+w%3)) + "/v1/kv/hot/key"
		group.Go(func() {
			for i := range each {
				value := fmt.Sprint(w*each + i)
				req, err := http.NewRequest("PUT", url, strings.NewReader(value))
				if err != nil {
					t.Error(err)
					return
				}
				req.Header.Set("Rondo-Context", "none")
				resp, err := http.DefaultClient.Do(req)
				if err != nil {
					t.Error(err)
					return
				}
				b, _ := io.ReadAll(resp.Body)
				resp.Body.Close()
				mu.Lock()
				switch resp.StatusCode {
				case 200:
					acked[value] = true
				case 409:
					refused++
					lastRefusal = string(b)
				default:
					t.Errorf("got %d %s", resp.StatusCode, b)
				}
				mu.Unlock()
			}
		})
	}
	group.Wait()
	assert.NotZero(t, refused)
	assert.Contains(t, lastRefusal, "too_many_siblings")
	assert.Contains(t, lastRefusal, `"not_applied"`)
	assert.Contains(t, lastRefusal, `"context":"`)
	t.Logf("%d versions were taken, %d refused", len(acked), refused)
	assert.GreaterOrEqual(t, len(acked), 100)
	// Owners that coordinate concurrently do not see each other's new siblings.
	assert.LessOrEqual(t, len(acked), 100+writers)
	var got keyView
	require.Equal(t, 200, c.get(c.url("n2")+"/v1/kv/hot/key?r=all", &got), "read")
	for _, v := range got.Values {
		if !acked[string(v.Value)] {
			t.Errorf("version %s was refused, or is there twice", v.Value)
		}
		delete(acked, string(v.Value))
	}
	for v := range acked {
		t.Errorf("version %s was acknowledged and is gone", v)
	}
	status, _, b := c.do("PUT", c.url("n1")+"/v1/kv/hot/key", `"merged"`, "Rondo-Context", got.Context)
	require.Equal(t, 200, status, "merge: %s", b)
	c.get(c.url("n3")+"/v1/kv/hot/key?r=all", &got)
	require.Len(t, got.Values, 1, "after the merge")
	assert.Equal(t, `"merged"`, string(got.Values[0].Value), "after the merge")
}

// F43: a context from before a delete is reused on another node. It neither resurrects the deleted
// value nor replaces versions that it does not cover.
func TestContextFromBeforeADelete(t *testing.T) {
	t.Parallel()
	c := startThreeNodes(t)
	path := "/v1/kv/b/replayed"
	_, header, _ := c.do("PUT", c.url("n1")+path, `"first"`)
	old := header.Get("Rondo-Context")
	status, _, b := c.do("DELETE", c.url("n2")+path, "", "Rondo-Context", old)
	require.Equal(t, 200, status, "delete: %s", b)
	for i, name := range []string{"n3", "n1"} {
		// The second write finds the first one's value, which the context does not cover.
		status, _, b := c.do("PUT", c.url(name)+path, fmt.Sprintf(`"again %d"`, i), "Rondo-Context", old)
		require.Equal(t, 200, status, "put: %s", b)
	}
	status, _, b = c.do("DELETE", c.url("n3")+path, "", "Rondo-Context", old)
	require.Equal(t, 200, status, "second delete: %s", b)
	for _, name := range []string{"n1", "n2", "n3"} {
		_, header, b := c.do("GET", c.url(name)+path+"?r=all", "")
		assert.Equal(t, "2", header.Get("Rondo-Siblings"), name)
		assert.NotContains(t, string(b), "first", name)
		assert.Contains(t, string(b), "again 0", name)
		assert.Contains(t, string(b), "again 1", name)
	}
}

// F32: bits flip in one node's tables. The node never returns corrupt data or a false "not found":
// every key reads correctly through every node.
func TestDamagedTablesOfOneNode(t *testing.T) {
	race.SkipSlow(t)
	t.Parallel()
	c := startThreeNodes(t)
	const keys = 120
	fill := strings.Repeat("x", 2_000)
	for i := range keys {
		status, _, b := c.do("PUT", c.url("n1")+"/v1/kv/b/k"+strconv.Itoa(i)+"?w=all", strconv.Itoa(i)+
			" "+fill, "Content-Type", "text/plain")
		require.Equal(t, 200, status, "PUT: %s", b)
	}
	c.stop("n3")
	c.start("n3") // flushes the journal to a table
	c.stop("n3")
	c.damageTables("n3", func(b []byte) {
		// The metadata comes first. Damage to that would be salvaged during the start, before any read.
		for at := 6000; at < len(b)/2; at += 3000 {
			b[at] ^= 1
		}
	})
	c.start("n3")
	c.await(30*time.Second, "n3 to know the ring", func() error {
		// The node may hit the corruption immediately, and refuses connections while it reopens its
		// store.
		l := c.nodes["n3"].currentInstance()
		if l == nil {
			return errors.New("the node is closed")
		}
		return poll.Expect(l.members.Layout() != nil, "it has no ring")
	})
	c.await(10*time.Second, "n3 to be reachable", func() error {
		// Through n2, which sends the reads below: while its circuit breaker is open, none reaches n3.
		status, _, b := c.do("PUT", c.url("n2")+"/v1/kv/b/probe?w=all", "1")
		return expectResponse(status, b, 200, `"acked":3`)
	})
	for i := range keys { // these reads make n3 hit the corruption
		path := "/v1/kv/b/k" + strconv.Itoa(i)
		status, _, b := c.do("GET", c.url("n2")+path+"?r=all", "")
		require.NotEqual(t, 404, status, "GET k%d from all", i)
		if status == 200 {
			require.Contains(t, string(b), fill, "GET k%d from all", i)
		}
		for _, name := range []string{"n1", "n2"} {
			for _, query := range []string{"?raw=true", "?raw=true&r=1"} {
				status, _, b := c.do("GET", c.url(name)+path+query, "")
				require.Equal(t, 200, status, "GET k%d%s through %s", i, query, name)
				require.Equal(t, strconv.Itoa(i)+" "+fill, string(b), "GET k%d%s through %s", i, query, name)
			}
		}
	}
	c.await(30*time.Second, "n3 to reopen", func() error {
		l := c.nodes["n3"].currentInstance()
		if l == nil {
			return errors.New("the node is closed")
		}
		return poll.Equal(1, l.reopened[storage.Corruption])
	})
	c.awaitReady()
	c.equal("n3", keys)
	_, _, metrics := c.do("GET", c.url("n3")+"/metrics", "")
	assert.Contains(t, string(metrics), `rondo_store_reopens_total{cause="damage"} 1`, "the metrics do not tell")
}

// F26, F36: a node is killed and its database is deleted. After the restart it is treated as
// neither new nor healthy: its empty replicas do not count in read quorums, and they are rebuilt.
func TestRemovedDatabase(t *testing.T) {
	race.SkipSlow(t)
	t.Parallel()
	c := startThreeNodes(t)
	status, _, b := c.do("PUT", c.url("n1")+"/v1/kv/b/k0?w=all", "1")
	require.Equal(t, 200, status, "PUT: %s", b)
	c.stop("n3")
	for _, name := range []string{"db"} {
		require.NoError(t, os.RemoveAll(filepath.Join(c.dir, "n3", name)))
	}
	c.start("n3")
	c.await(10*time.Second, "n3 to know the ring", func() error {
		return poll.Equal(c.ring("n1"), c.ring("n3"))
	})
	for range 20 {
		status, _, b := c.do("GET", c.url("n3")+"/v1/kv/b/k0?r=1&raw=true", "")
		require.Equal(t, 200, status, "GET through the empty node")
		require.Equal(t, "1", string(b), "GET through the empty node")
	}
	c.awaitReady()
	c.equal("n3", 1)
}
