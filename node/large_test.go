package node

import (
	"flag"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/internal/test/race"
)

// The TestLarge tests check what must hold in a large cluster. By default they run with 12 nodes
// and 16 partitions, where most pairs of nodes share no partition, as in a large cluster:
//
//	go test ./node -run TestLarge -nodes 60
var largeNodes = flag.Int("nodes", 12, "number of members in the TestLarge tests (12 to 90); 30 or more use 256 partitions")

// large is a simulated large cluster with an HTTP client.
type large struct {
	*simulation
	t     *testing.T
	web   *http.Client
	nodes int // the members of the first ring are hosts[:nodes]; hosts[nodes] has not been started
}

// inLarge runs a test in a cluster with as many members as the -nodes flag says. Each prepare
// function is called before the first node starts, and may set zones or settings.
func inLarge(t *testing.T, test func(t *testing.T, c *large), prepare ...func(c *large)) {
	inClusterOf(t, *largeNodes, test, prepare...)
}

// inClusterOf is inLarge with a given number of members.
func inClusterOf(t *testing.T, nodes int, test func(t *testing.T, c *large), prepare ...func(c *large)) {
	require.LessOrEqual(t, nodes, 90, "more nodes do not fit into the simulated subnet")
	simulated(t, func(t *testing.T, s *simulation) {
		web := &http.Client{Transport: &http.Transport{DialContext: s.dialFromClients}}
		defer web.CloseIdleConnections()
		c := &large{simulation: s, t: t, web: web, nodes: nodes}
		if nodes >= 30 {
			s.partitions = 256
		}
		for i := range nodes + 1 {
			s.add().absent = i == nodes
		}
		for _, f := range prepare {
			f(c)
		}
		require.NoError(t, s.form())
		require.NoError(t, s.awaitConverged(time.Minute))
		test(t, c)
	})
}

// ask sends a request to n1.
func (c *large) ask(method, path, body string) (status int, answer string) {
	c.t.Helper()
	return c.askNode(c.hosts[0], method, path, body)
}

// askNode sends a request to a node.
func (c *large) askNode(h *simHost, method, path, body string) (status int, answer string) {
	c.t.Helper()
	request, err := http.NewRequest(method, "http://"+h.ip+":7070"+path, strings.NewReader(body))
	require.NoError(c.t, err)
	response, err := c.web.Do(request)
	require.NoError(c.t, err)
	defer response.Body.Close()
	b, err := io.ReadAll(response.Body)
	require.NoError(c.t, err)
	return response.StatusCode, string(b)
}

// each sends a request without a body for each of the keys k0, k1, ... of bucket b.
func (c *large) each(method string, keys int) {
	c.t.Helper()
	for k := range keys {
		status, answer := c.ask(method, fmt.Sprint("/v1/kv/b/k", k), "")
		require.Equal(c.t, http.StatusOK, status, "%s k%d: %s", method, k, answer)
	}
}

// calls returns how many messages a running node has sent to other nodes.
func (c *large) calls(h *simHost) int {
	sent := 0
	for _, p := range h.running().client.Stats() {
		sent += int(p.FramesOut)
	}
	return sent
}

// eventually polls until wrong returns "", and fails the test if that takes longer than limit.
func (c *large) eventually(limit time.Duration, wrong func() string) {
	c.t.Helper()
	err := poll.Wait(limit, 250*time.Millisecond, func() error {
		why := wrong()
		return poll.Expect(why == "", "%s", why)
	})
	require.NoError(c.t, err, c.log.tail(60))
}

// lose cuts the power of nodes, and waits until all running nodes consider them dead.
func (c *large) lose(hosts ...*simHost) {
	c.t.Helper()
	for _, h := range hosts {
		c.crash(h, true)
	}
	c.eventually(time.Minute, func() string {
		for _, observer := range c.up() {
			for _, h := range hosts {
				if observer.running().members.Alive(h.id) {
					return observer.name + " considers " + h.name + " alive"
				}
			}
		}
		return ""
	})
}

// loseOne loses the last member. apart is a member other than n1 that shares no partition with it.
func (c *large) loseOne() (dead, apart *simHost) {
	c.t.Helper()
	dead = c.hosts[c.nodes-1]
	others := slices.DeleteFunc(slices.Clone(c.hosts[1:c.nodes]), func(h *simHost) bool {
		return c.sharePartition(dead, h)
	})
	if len(others) == 0 {
		c.t.Fatalf("every member shares a partition with %s: use more nodes", dead.name)
	}
	c.lose(dead)
	return dead, others[0]
}

// sharePartition reports whether two members are both owners of some partition, with n=3.
func (c *large) sharePartition(a, b *simHost) bool {
	layout := c.newestRing()
	for p := range layout.Partitions() {
		if layout.Owns(a.id, p, 3) && layout.Owns(b.id, p, 3) {
			return true
		}
	}
	return false
}

// TestLargeServesWithADeadMember checks that reads and writes do not depend on any one member.
func TestLargeServesWithADeadMember(t *testing.T) {
	race.SkipSlow(t)
	inLarge(t, func(t *testing.T, c *large) {
		c.each("PUT", 20)
		c.loseOne()
		before := c.calls(c.hosts[0])
		c.each("GET", 20)
		if c.calls(c.hosts[0]) == before {
			t.Error("n1 served quorum reads without calling another node")
		}
	})
}
