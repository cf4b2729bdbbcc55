package httpapi_test

import (
	"context"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/httpapi"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/node"
)

// The same rules, against a running cluster.
func TestRulesOfCluster(t *testing.T) {
	effort.Require(t, effort.Full)
	httpapi.Rules(t, startNodes(t, "n1", "n2", "n3"), 16<<20)
}

func TestTxnRules(t *testing.T) {
	httpapi.TxnRules(t, startNodes(t, "n1"))
}

// startNodes starts a cluster, and returns the URLs of its nodes once they are ready.
func startNodes(t *testing.T, names ...string) []string {
	var join, urls []string
	var nodes []*node.Node
	for _, name := range names {
		n, err := node.New(node.Config{
			Data: filepath.Join(t.TempDir(), name), Name: name, Cluster: "test", Join: join,
			Founders: names,
			HTTP:     "127.0.0.1:0", Peer: "127.0.0.1:0", Gossip: "127.0.0.1:0", Cache: 32 << 20,
		}, slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})))
		if err == nil {
			err = n.Open()
		}
		require.NoError(t, err)
		t.Cleanup(func() {
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			defer cancel()
			assert.NoError(t, n.Close(ctx))
		})
		join, urls = append(join, n.GossipAddr()), append(urls, "http://"+n.HTTPAddr())
		nodes = append(nodes, n)
	}
	for _, n := range nodes {
		poll.Until(t, "the node to start", 30*time.Second, 5*time.Millisecond, func() error {
			ready, why := n.Ready()
			return poll.Expect(ready, "not ready: %s", why)
		})
	}
	return urls
}
