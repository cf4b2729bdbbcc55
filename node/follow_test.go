package node

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/ring"
)

// Nodes connect to each other before the first request. Connections from IDs that gossip does not
// know leave no state behind, however many IDs are used.
func TestPeersConnectEagerlyAndUnknownIDsAreForgotten(t *testing.T) {
	t.Parallel()
	c := startThreeNodes(t)
	for name, n := range c.nodes {
		c.await(10*time.Second, name+" to connect to both others", func() error {
			connected := 0
			for _, s := range n.currentInstance().client.Stats() {
				if s.Connected {
					connected++
				}
			}
			return poll.Equal(2, connected)
		})
		for i := range 1000 {
			n.currentInstance().onPeerConnected(ring.NodeID(fmt.Sprintf("%032x", i+1)))
		}
		if got := len(n.currentInstance().client.Stats()); got != 2 {
			t.Errorf("%s keeps %d peers after 1000 strangers, want 2", name, got)
		}
	}
}

// A new node serves its very first request with the buckets' actual settings. With the default N it
// would look for keys on the wrong nodes.
func TestFreshNodeServesAtOnce(t *testing.T) {
	t.Parallel()
	c := startThreeNodes(t)
	status, _, body := c.do("PUT", c.url("n1")+"/v1/buckets/single", `{"n":1}`)
	require.Equal(t, 200, status, "settings: %s", body)
	for i := range 20 {
		status, _, body := c.do("PUT", fmt.Sprintf("%s/v1/kv/single/%d", c.url("n1"), i), "1")
		require.Equal(t, 200, status, "PUT: %s", body)
	}
	c.start("n4")
	for i := range 20 {
		status, _, body := c.do("GET", fmt.Sprintf("%s/v1/kv/single/%d", c.url("n4"), i), "")
		assert.Equal(t, 200, status, "GET %d: %s", i, body)
	}
}
