package node

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/poll"
)

// Three new nodes form exactly one ring regardless of their start order, and keep it through
// restarts in any order.
func TestFirstRingAndRestarts(t *testing.T) {
	t.Parallel()
	for _, order := range [][]string{{"n1", "n2", "n3"}, {"n3", "n1", "n2"}} {
		t.Run(strings.Join(order, " "), func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 3)
			for _, name := range order {
				c.start(name)
			}
			c.awaitReady()
			ring := c.ring("n1")
			for _, name := range order {
				got := c.ring(name)
				require.Equal(t, ring, got, "%s has ring %s, n1 has %s", name, got, ring)
			}
			for _, name := range []string{"n2", "n3", "n1"} {
				c.stop(name)
			}
			for _, name := range []string{"n3", "n1", "n2"} {
				c.start(name)
			}
			c.awaitReady()
			for _, name := range order {
				if got := c.ring(name); got != ring {
					t.Errorf("after a restart of all, %s has ring %s, want %s", name, got, ring)
				}
			}
		})
	}
}

// A restarted node loads its ring from disk, but does not yet know which peers are alive. An early
// request waits until the node has contacted its peers, instead of failing for lack of a quorum. If
// no peer is reachable, the node still serves what it can.
func TestRestartedNodeServesAtOnce(t *testing.T) {
	t.Parallel()
	c := startThreeNodes(t)
	status, _, b := c.do("PUT", c.url("n1")+"/v1/kv/b/k", "1")
	require.Equal(t, 200, status, "PUT: %s", b)
	for range 5 {
		c.stop("n3")
		c.start("n3")
		status, _, b := c.do("GET", c.url("n3")+"/v1/kv/b/k?r=all", "")
		require.Equal(t, 200, status, "GET through a node that has just started: %s", b)
	}
	c.stop("n1")
	c.stop("n2")
	c.stop("n3")
	n := c.start("n3")
	ok, why := n.Ready()
	assert.False(t, ok, "ready before it has looked for the others")
	assert.Contains(t, why, "asking other nodes")
	c.await(10*time.Second, "the node to notice that it is cut off", func() error {
		_, why := n.Ready()
		return poll.Expect(strings.Contains(why, "cannot reach a majority of the members"), "its reason is %q", why)
	})
	status, _, b = c.do("GET", c.url("n3")+"/v1/kv/b/k?r=1", "")
	assert.Equal(t, 200, status, "GET from the only node that is alive: %s", b)
}

// A member that restarts under a different name is shown and found under that name on all nodes.
func TestRenamedMember(t *testing.T) {
	t.Parallel()
	c := startThreeNodes(t)
	c.stop("n3")
	require.NoError(t, os.Rename(filepath.Join(c.dir, "n3"), filepath.Join(c.dir, "other")))
	c.start("other")
	c.awaitReady()
	for _, node := range []string{"n1", "other"} {
		c.await(10*time.Second, "the node to be alive under its new name", func() error {
			var seen struct {
				Members []struct{ Name, Health string }
			}
			c.get(c.url(node)+"/v1/cluster", &seen)
			want := struct{ Name, Health string }{"other", "alive"}
			return poll.Expect(slices.Contains(seen.Members, want), "%s sees %v", node, seen.Members)
		})
		c.await(10*time.Second, "the node to be safe to stop", func() error {
			status, _, b := c.do("GET", c.url(node)+"/v1/cluster/safe-to-stop?node=other", "")
			return expectResponse(status, b, 200)
		})
	}
}

// A node that starts after the ring has formed serves requests, and reports that it owns nothing.
func TestLateNode(t *testing.T) {
	t.Parallel()
	c := startThreeNodes(t)
	late := c.start("n4")
	c.await(10*time.Second, "n4 to know the ring", func() error {
		return poll.Equal(c.ring("n1"), c.ring("n4"))
	})
	if status, _, b := c.do("PUT", c.url("n4")+"/v1/kv/b/k", `{"a":1}`); status != 200 {
		t.Fatalf("PUT through the late node: got %d %s, want status 200", status, b)
	}
	status, _, b := c.do("GET", c.url("n4")+"/v1/kv/b/k?raw=true", "")
	assert.Equal(t, 200, status, "GET through the late node")
	assert.Equal(t, `{"a":1}`, string(b), "GET through the late node")
	ok, why := late.Ready()
	assert.False(t, ok, "the late node is ready")
	assert.Contains(t, why, "not a member")
	if status, _, b := c.do("GET", c.url("n4")+"/readyz", ""); status != 503 {
		t.Errorf("/readyz of the late node: got %d %s, want status 503", status, b)
	}
}

// With one of three nodes stopped, quorum requests succeed. With two stopped, they fail fast with
// 503.
func TestNodesStop(t *testing.T) {
	t.Parallel()
	c := startThreeNodes(t)
	c.stop("n3")
	if status, _, b := c.do("PUT", c.url("n1")+"/v1/kv/b/k", "1"); status != 200 {
		t.Fatalf("PUT with two of three: got %d %s, want status 200", status, b)
	}
	status, _, b := c.do("GET", c.url("n2")+"/v1/kv/b/k?raw=true", "")
	assert.Equal(t, 200, status, "GET with two of three")
	assert.Equal(t, "1", string(b), "GET with two of three")
	c.stop("n2")
	c.await(10*time.Second, "an immediate refusal", func() error {
		status, _, b := c.do("PUT", c.url("n1")+"/v1/kv/b/k", "2")
		return expectResponse(status, b, 503, `"not_applied"`, "quorum_unavailable", "nothing was sent")
	})
	if status, _, b := c.do("GET", c.url("n1")+"/v1/kv/b/k?r=1&raw=true", ""); status != 200 {
		t.Errorf("GET r=1 of the last node: got %d %s, want status 200", status, b)
	}
	c.start("n3")
	c.await(10*time.Second, "a successful write", func() error {
		status, _, b := c.do("PUT", c.url("n1")+"/v1/kv/b/k", "3")
		return expectResponse(status, b, 200)
	})
}

// Bucket settings reach every node within 2 s, survive restarts, and reach a node that was down.
func TestBucketSettings(t *testing.T) {
	t.Parallel()
	c := startThreeNodes(t)
	c.stop("n3")
	if status, _, b := c.do("PUT", c.url("n1")+"/v1/buckets/logs", `{"n":2,"w":"one","resolve":"lww"}`); status != 503 && status != 200 {
		t.Fatalf("PUT bucket: got %d %s, want status 200 or 503", status, b)
	}
	c.start("n3")
	c.awaitReady()
	c.await(10*time.Second, "a change of settings with all members up", func() error {
		status, _, b := c.do("PUT", c.url("n1")+"/v1/buckets/logs", `{"n":2,"w":"one","resolve":"lww"}`)
		return expectResponse(status, b, 200)
	})
	c.await(2*time.Second, "the settings to reach every node", func() error {
		return poll.Expect(c.settled("logs"), "the nodes differ; n1 has %s", c.bucket("n1", "logs"))
	})
	c.stop("n2")
	status, _, b := c.do("PUT", c.url("n1")+"/v1/buckets/logs", `{"n":2,"w":"one","resolve":"lww","ttl":"1h"}`)
	require.Equal(t, 200, status, "PUT bucket with one node away: %s", b)
	c.start("n2")
	c.awaitReady()
	c.await(5*time.Second, "the settings to reach the node that was down", func() error {
		if !c.settled("logs") {
			return errors.New("the nodes have different settings")
		}
		settings := c.bucket("n2", "logs")
		return poll.Expect(strings.Contains(settings, `"ttl":"1h"`), "n2 has %s", settings)
	})
}

func (c *cluster) bucket(node, bucket string) string {
	_, _, b := c.do("GET", c.url(node)+"/v1/buckets/"+bucket, "")
	return string(b)
}

func (c *cluster) settled(bucket string) bool {
	first := ""
	for name := range c.nodes {
		got := c.bucket(name, bucket)
		if first == "" {
			first = got
		}
		if got != first || !strings.Contains(got, `"n":2`) {
			return false
		}
	}
	return true
}

// Siblings are kept, shown, and merged with the context.
func TestFirstConflict(t *testing.T) {
	t.Parallel()
	c := startThreeNodes(t)
	for i, name := range []string{"n1", "n3"} {
		if status, _, b := c.do("PUT", c.url(name)+"/v1/kv/carts/bob", fmt.Sprintf(`["%d"]`, i), "Rondo-Context", "none"); status != 200 {
			t.Fatalf("PUT: got %d %s, want status 200", status, b)
		}
	}
	_, header, b := c.do("GET", c.url("n2")+"/v1/kv/carts/bob", "")
	if header.Get("Rondo-Siblings") != "2" {
		t.Fatalf("want two siblings: %s", b)
	}
	if status, _, b := c.do("PUT", c.url("n1")+"/v1/kv/carts/bob", `["0","1"]`, "Rondo-Context", header.Get("Rondo-Context")); status != 200 {
		t.Fatalf("PUT the merge: got %d %s, want status 200", status, b)
	}
	if _, header, b := c.do("GET", c.url("n3")+"/v1/kv/carts/bob", ""); header.Get("Rondo-Siblings") != "1" {
		t.Errorf("want one value after the merge: %s", b)
	}
}

// A start that fails because an address is in use does not persist a ring, so the next start can
// join a cluster with different flags.
func TestFailedStartFormsNothing(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	first := c.start("n1")
	dir := filepath.Join(c.dir, "n2")
	n, err := New(Config{
		Data: dir, Name: "n2", Cluster: "other", HTTP: "127.0.0.1:0", Peer: "127.0.0.1:0",
		Gossip: first.GossipAddr(),
	}, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.ErrorContains(t, n.Open(), "address already in use; stop the process", "open with a taken gossip address")
	late := c.start("n2") // the same data directory, in the cluster of n1
	c.await(10*time.Second, "n2 to join the ring of n1", func() error {
		return poll.Equal(c.ring("n1"), c.ring("n2"))
	})
	if ok, _ := late.Ready(); ok {
		t.Error("the second node says that it is a member of a ring")
	}
}
