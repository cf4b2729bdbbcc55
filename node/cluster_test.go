package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/storage"
)

// cluster is a set of nodes in this process that communicate over loopback sockets.
type cluster struct {
	t        testing.TB
	dir      string
	name     string
	founders []string
	nodes    map[string]*Node

	// acceptLoss applies to nodes started from now on.
	acceptLoss string
	reserve    int64
	backupTo   string
}

// clusters counts the clusters in this process, to give each a unique name. A port that one cluster
// has released may be reused by another.
var clusters atomic.Uint32

func newCluster(t testing.TB, founders int) *cluster {
	t.Helper()
	return &cluster{
		t: t, dir: t.TempDir(), name: fmt.Sprint("test-", clusters.Add(1)), founders: nodeNames(founders),
		nodes: map[string]*Node{},
	}
}

// start starts the named node, which joins the running ones.
func (c *cluster) start(name string) *Node {
	c.t.Helper()
	var join []string
	for _, n := range c.nodes {
		join = append(join, n.GossipAddr())
	}
	machine := realMachine()
	machine.adjust = c.shrinkMemtables
	n, err := New(Config{
		Data: filepath.Join(c.dir, name), Name: name, Cluster: c.name, HTTP: "127.0.0.1:0",
		Peer: "127.0.0.1:0", Gossip: "127.0.0.1:0", Join: join, Founders: c.founders, Cache: 32 << 20,
		AcceptLoss: c.acceptLoss, Reserve: c.reserve, BackupTo: c.backupTo,
		machine: machine,
	}, slog.New(slog.NewTextHandler(c.t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})).
		With("node", name))
	require.NoError(c.t, err)
	require.NoError(c.t, n.Open())
	c.nodes[name] = n
	c.t.Cleanup(func() {
		if c.nodes[name] == n {
			c.stop(name)
		}
	})
	return n
}

// shrinkMemtables saves tests the time to clear a large memtable at every start of a node.
// Benchmarks keep the default size.
func (c *cluster) shrinkMemtables(part any) {
	_, isBenchmark := c.t.(*testing.B)
	if config, ok := part.(*storage.Config); ok && !isBenchmark {
		config.WriteBuffer = 2 << 20
	}
}

// stop drains a node.
func (c *cluster) stop(name string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	n := c.nodes[name]
	delete(c.nodes, name)
	assert.NoError(c.t, n.Close(ctx), "close %s", name)
}

// startThreeNodes starts n1, n2 and n3, and waits until they have formed a cluster.
func startThreeNodes(t testing.TB) *cluster {
	t.Helper()
	c := newCluster(t, 3)
	for i := range 3 {
		c.start("n" + strconv.Itoa(i+1))
	}
	c.awaitReady()
	return c
}

// await polls a condition, and fails the test if it does not become true in time.
func (c *cluster) await(limit time.Duration, what string, condition func() error) {
	c.t.Helper()
	poll.Until(c.t, what, limit, 5*time.Millisecond, condition)
}

func (c *cluster) awaitReady() {
	c.t.Helper()
	c.await(30*time.Second, "all nodes to be ready", func() error {
		for _, n := range c.nodes {
			if ok, why := n.Ready(); !ok {
				return errors.New(why)
			}
		}
		return nil
	})
}

func (c *cluster) url(name string) string { return "http://" + c.nodes[name].HTTPAddr() }

// do makes a request and returns status, headers and body.
func (c *cluster) do(method, url string, body string, header ...string) (int, http.Header, []byte) {
	c.t.Helper()
	req, err := http.NewRequest(method, url, strings.NewReader(body))
	require.NoError(c.t, err)
	for i := 0; i+1 < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	resp, err := http.DefaultClient.Do(req)
	require.NoError(c.t, err)
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	require.NoError(c.t, err)
	return resp.StatusCode, resp.Header, b
}

// get decodes the response to a GET.
func (c *cluster) get(url string, into any) int {
	c.t.Helper()
	status, _, b := c.do("GET", url, "")
	if err := json.Unmarshal(b, into); err != nil {
		c.t.Fatalf("GET %s: %d %s: %v", url, status, b, err)
	}
	return status
}

type ringView struct {
	Ring uint64
	Hash string
}

// ring asks a node which ring it knows.
func (c *cluster) ring(name string) string {
	var v ringView
	if c.get(c.url(name)+"/v1/cluster/ring", &v) != 200 {
		return ""
	}
	return fmt.Sprint(v.Ring, " ", v.Hash)
}

// damageTables modifies the table files of a stopped node.
func (c *cluster) damageTables(name string, change func(b []byte)) {
	c.t.Helper()
	tables, err := filepath.Glob(filepath.Join(c.dir, name, "db", "*.ldb"))
	require.NoError(c.t, err, "no table to damage")
	require.NotEmpty(c.t, tables, "no table to damage")
	for _, table := range tables {
		b, err := os.ReadFile(table)
		require.NoError(c.t, err)
		change(b)
		require.NoError(c.t, os.WriteFile(table, b, 0o600))
	}
}

// nodeNames returns the names of the first count nodes of a test cluster.
func nodeNames(count int) []string {
	var names []string
	for i := range count {
		names = append(names, fmt.Sprint("n", i+1))
	}
	return names
}

// expectResponse is a check for await: a response must have a status, and contain the given texts.
func expectResponse(status int, body []byte, wantStatus int, wantTexts ...string) error {
	for _, text := range wantTexts {
		if !strings.Contains(string(body), text) {
			return fmt.Errorf("got %d %s, want %d with %s", status, body, wantStatus, text)
		}
	}
	return poll.Expect(status == wantStatus, "got %d %s, want %d", status, body, wantStatus)
}
