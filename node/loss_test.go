package node

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/storage"
)

// A node whose journal was deleted while it was down reports that it is recovering and does not
// count in read quorums. It is rebuilt from the other replicas, and serves requests.
func TestLostJournal(t *testing.T) {
	race.SkipSlow(t)
	t.Parallel()
	c := startThreeNodes(t)
	const keys = 200
	for i := range keys {
		status, _, b := c.do("PUT", c.url("n1")+"/v1/kv/b/k"+strconv.Itoa(i), strconv.Itoa(i)+`"`, "Content-Type", "text/plain")
		require.Equal(t, 200, status, "PUT: %s", b)
	}
	c.await(10*time.Second, "the replicas to agree", func() error {
		status, _, b := c.do("GET", c.url("n1")+"/v1/kv/b/k199?r=all", "")
		return expectResponse(status, b, 200, `"agreed":true`)
	})
	c.stop("n3")
	logs, err := filepath.Glob(filepath.Join(c.dir, "n3", "db", "*.log"))
	require.NoError(t, err, "no journal")
	require.NotEmpty(t, logs, "no journal")
	for _, l := range logs {
		require.NoError(t, os.Remove(l))
	}
	c.start("n3")
	c.await(10*time.Second, "n3 to know the ring", func() error {
		return poll.Equal(c.ring("n1"), c.ring("n3"))
	})
	for i := range keys { // the quorums may or may not include this node
		status, _, b := c.do("GET", c.url("n"+strconv.Itoa(1+i%3))+"/v1/kv/b/k"+strconv.Itoa(i), "")
		require.Equal(t, 200, status, "GET k%d with a replica that has lost it: %s", i, b)
	}
	c.awaitReady()
	c.equal("n3", keys)
}

// equal checks that a node stores the same objects as n1 for k0, k1, ..., without triggering read
// repair.
func (c *cluster) equal(name string, keys int) {
	c.t.Helper()
	// A restarted node can be ready before n1's backoff from dialing it has ended.
	c.await(10*time.Second, "n1 to reach all replicas", func() error {
		_, _, b := c.do("GET", c.url("n1")+"/v1/explain/b/k0", "")
		return poll.Expect(!strings.Contains(string(b), `"ok":false`), "%s", b)
	})
	for i := range keys {
		_, _, b := c.do("GET", c.url("n1")+"/v1/explain/b/k"+strconv.Itoa(i), "")
		var explained struct {
			Replicas []struct{ Node, Digest string }
		}
		if err := json.Unmarshal(b, &explained); err != nil {
			c.t.Fatalf("explain: %v: %s", err, b)
		}
		digests := map[string]string{}
		for _, r := range explained.Replicas {
			digests[r.Node] = r.Digest
		}
		require.NotEmpty(c.t, digests[name], "k%d on %s: %s", i, name, b)
		require.Equal(c.t, digests["n1"], digests[name], "k%d on %s: %s", i, name, b)
	}
}

// Lost data that has no other replica cannot be recovered. The node reports this, and serves the
// remaining data only after the operator accepts the loss.
func TestUnrecoverableLossNeedsOperator(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	c.start("n1")
	c.awaitReady()
	if status, _, b := c.do("PUT", c.url("n1")+"/v1/kv/b/k", "1"); status != 200 {
		t.Fatalf("PUT: got %d %s, want status 200", status, b)
	}
	c.stop("n1")
	for _, name := range []string{"db"} {
		require.NoError(t, os.RemoveAll(filepath.Join(c.dir, "n1", name)))
	}
	c.start("n1")
	status, _, b := c.do("GET", c.url("n1")+"/v1/kv/b/k", "")
	assert.Equal(t, 503, status, "GET of what may have been lost")
	assert.Contains(t, string(b), "rondo accept-loss "+c.nodes["n1"].currentInstance().store.Recovery().UnacceptedLossID(), "GET of what may have been lost")
	if status, _, b := c.do("POST", c.url("n1")+"/v1/node", `{"accept_loss":"00000001"}`); status != 400 {
		t.Errorf("accepting another loss: got %d %s, want status 400", status, b)
	}
	if status, _, b := c.do("POST", c.url("n1")+"/v1/node", fmt.Sprintf(`{"accept_loss":%q}`, c.nodes["n1"].currentInstance().store.Recovery().UnacceptedLossID())); status != 200 {
		t.Errorf("accepting this loss: got %d %s, want status 200", status, b)
	}
	c.awaitReady() // it was not ready before, because it also lost its ring
	c.await(10*time.Second, "reads of the remaining data", func() error {
		status, _, b := c.do("GET", c.url("n1")+"/v1/kv/b/k", "")
		return expectResponse(status, b, 404)
	})
}

// If a component, here membership, hits corruption during startup, the node does not exit. It
// reopens the store, which salvages the data.
func TestCorruptionDuringStartup(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	c.start("n1")
	c.awaitReady()
	pad := make([]byte, 64<<10)
	for i := range pad {
		pad[i] = byte(rand.Uint32()) // incompressible, so that the records in between get their own blocks
	}
	for _, name := range []string{"0", "a", "zz"} {
		require.NoError(t, c.nodes["n1"].currentInstance().store.PutMeta(name, pad))
	}
	c.stop("n1")
	c.start("n1") // flushes the journal to a table
	c.stop("n1")
	c.damageTables("n1", func(b []byte) {
		for at := len(b) * 4 / 10; at < len(b)*9/10; at += 100 {
			// Corrupt everything that the store itself does not read when it opens.
			b[at] ^= 1
		}
	})
	c.start("n1")
	if got := c.nodes["n1"].currentInstance().reopened[storage.Corruption]; got != 1 {
		t.Errorf("opened again %d times, want once", got)
	}
}
