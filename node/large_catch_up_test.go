package node

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memnet"
)

// absences has the ways in which a node can be away. Each returns the function that brings it back.
var absences = map[string]func(c *large, h *simHost) (back func()){
	"restart": func(c *large, h *simHost) func() {
		c.crash(h, false)
		return func() {
			if err := c.boot(h); err != nil {
				c.t.Fatal(err)
			}
		}
	},
	"partition": func(c *large, h *simHost) func() {
		c.faults = append(c.faults, &linkFault{change: func(from, to string, r *memnet.Rule) {
			r.Cut = r.Cut || from == h.name || to == h.name
		}})
		c.applyLinkFaults()
		return c.healNetwork
	},
	"pause": func(c *large, h *simHost) func() {
		c.pause(h)
		return func() { c.resume(h) }
	},
}

func TestReturnedNodeServesNoStaleReads(t *testing.T) { checkReadsAfterAbsences(t, 3) }

func TestLargeReturnedNodeServesNoStaleReads(t *testing.T) {
	effort.Require(t, effort.Full)
	checkReadsAfterAbsences(t, *largeNodes)
}

// checkReadsAfterAbsences writes keys while a node is away, and reads them with r=1 through every node
// while repair is held back.
func checkReadsAfterAbsences(t *testing.T, nodes int) {
	const keys = 40
	for name, leave := range absences {
		t.Run(name, func(t *testing.T) {
			var held atomic.Bool
			holdRepair := func(c *large) { c.repair.held = &held }
			inClusterOf(t, nodes, func(t *testing.T, c *large) {
				away := c.hosts[nodes-1]
				back := leave(c, away)
				c.eventually(time.Minute, func() string {
					for _, h := range c.hosts[:nodes-1] {
						if h.running().members.Alive(away.id) {
							return h.name + " considers " + away.name + " alive"
						}
					}
					return ""
				})
				c.each("PUT", keys)
				held.Store(true)
				back()
				require.NoError(t, c.awaitConverged(time.Minute))

				stale := 0
				for _, h := range c.up() {
					for k := range keys {
						if status, _ := c.askNode(h, "GET", fmt.Sprint("/v1/kv/b/k", k, "?r=1"), ""); status != http.StatusOK {
							stale++
						}
					}
				}
				t.Logf("%d nodes: %d of %d reads with r=1 are stale", nodes, stale, nodes*keys)
				if stale > 0 {
					t.Errorf("stale reads: got %d, want 0", stale)
				}
				v := c.health()
				assert.Equal(t, "degraded", v.Status, "while %s is catching up", away.name)
				assert.Equal(t, []string{away.name}, v.CatchingUp, "while %s is catching up", away.name)
				if _, metrics := c.askNode(away, "GET", "/metrics", ""); strings.Contains(metrics, "\nrondo_catching_up_partitions 0\n") {
					t.Error("rondo_catching_up_partitions: got 0, want more")
				}

				held.Store(false)
				c.awaitHealthy()
				_, metrics := c.askNode(away, "GET", "/metrics", "")
				assert.Contains(t, metrics, "\nrondo_catching_up_partitions 0\n", "after catching up, the metric is not 0")
				for k := range keys {
					status, answer := c.askNode(away, "GET", fmt.Sprint("/v1/kv/b/k", k, "?r=1"), "")
					assert.Equal(t, http.StatusOK, status, "after catching up: %s", answer)
				}
			}, holdRepair)
		})
	}
}

// Neither a restart of all nodes nor continuous writes keep a node catching up.
func TestCatchingUpEnds(t *testing.T) {
	inClusterOf(t, 3, func(t *testing.T, c *large) {
		v := c.health()
		assert.Equal(t, "healthy", v.Status, "a new cluster: %s", v.Message)
		c.each("PUT", 20)
		for _, h := range c.hosts[:3] {
			c.crash(h, false)
		}
		for _, h := range c.hosts[:3] {
			require.NoError(t, c.boot(h))
		}
		require.NoError(t, c.awaitConverged(time.Minute))
		deadline := time.Now().Add(10 * time.Second)
		for v := c.health(); v.Status != "healthy"; v = c.health() {
			if time.Now().After(deadline) {
				t.Fatal(v.Message)
			}
			c.each("PUT", 20)
		}
	})
}

// health returns the health summary of n1.
func (c *large) health() (v api.ClusterHealth) {
	c.t.Helper()
	_, answer := c.ask("GET", "/v1/cluster/health", "")
	require.NoError(c.t, json.Unmarshal([]byte(answer), &v))
	return v
}

func (c *large) awaitHealthy() {
	c.t.Helper()
	c.eventually(15*time.Second, func() string {
		if v := c.health(); v.Status != "healthy" {
			return v.Message
		}
		return ""
	})
}
