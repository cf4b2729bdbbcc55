//go:build system

package burst

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/poll"
)

// degradedBytes is the size of a bucket. Requests for different keys cannot share their work, so two copies
// of its values exceed a node's memory.
const degradedBytes = 512 << 20

// condition is a state of the cluster in which a node knows less about the sizes of values than in TestBurst.
// In each, the nodes have just started, so their caches are empty.
type condition struct {
	name    string
	fill    func(c *cluster, t *testing.T, bucket string)
	running int    // how many nodes are started for the burst
	targets int    // how many of them share its clients, as behind a load balancer
	repair  string // the setting of that name during the burst
	rows    string
}

var conditions = []condition{
	{"restarted", (*cluster).fill, 3, 3, "none", "get remote-get explain list-values put-small add-sibling patch linearizable-patch txn-read-write"},
	{"missed", (*cluster).fillWithoutFirstNode, 3, 1, "none", "get index-values delete feed patch linearizable-get"},
	{"outdated", (*cluster).replaceWithoutFirstNode, 3, 1, "none", "get explain list-values put-small patch linearizable-get linearizable-patch"},
	{"diverged", (*cluster).fillEachNodeAlone, 3, 1, "none", "get-all lww-get-all get list-values put-small delete"},
	{"failover", (*cluster).fillWithoutFirstNode, 2, 2, "none", "linearizable-patch linearizable-put-small txn-read-write"},
	{"hinted", (*cluster).fillWithoutLastNode, 2, 2, "none", "sloppy-get sloppy-put-small sloppy-add-sibling index-beside-hints"},

	// Hinted handoff and anti-entropy move the same values as the burst.
	{"returning", (*cluster).fillWithoutFirstNode, 3, 3, "all", "get list-values delete put-small put batch-put patch linearizable-get"},
	{"converging", (*cluster).fillEachNodeAlone, 3, 3, "all", "get-all get list-values delete put-small put lww-get-all"},
}

// siblingRows are tiny requests that keep a large value, and so store it again. TestBurst has so few keys that
// they would exceed the limit on siblings.
var siblingRows = []row{
	{"add-sibling", "put", "docs", "PUT /v1/kv/docs/$key?context=none", "1", 0},
	{"sloppy-add-sibling", "put", "sloppy", "PUT /v1/kv/sloppy/$key?context=none", "1", 0},
}

// divergedRows read every replica. Their read repair merges a different value from each, which is more than
// the size of any one replica's object suggests.
var divergedRows = []row{
	{"get-all", "get", "docs", "GET /v1/kv/docs/$key?r=all", "", returnsValues},
	{"lww-get-all", "get", "lww", "GET /v1/kv/lww/$key?r=all", "", returnsValues},
}

// hintedRows scan the index that precedes the hints, and must load none of their large values.
// Each client has its own range, so that they share no cached result.
var hintedRows = []row{
	{"index-beside-hints", "list", "sloppy", "GET /v1/kv/light?by=t&is=$client", "", needsAdmin},
}

// TestDegraded has a subtest SETUP/SIZE/CONDITION/ROW for each cell.
func TestDegraded(t *testing.T) {
	forEachSetup(t, func(t *testing.T, s setup) {
		for _, size := range sizes {
			if size.name != "1MiB" && size.name != "16MiB" {
				continue
			}
			runSelected(t, size.name, func(t *testing.T) {
				for _, state := range conditions {
					runSelected(t, state.name, func(t *testing.T) { testCondition(t, s, size.bytes, state) })
				}
			})
		}
	})
}

// TestRetriesOnDivergedReplicas lets the clients retry until each has read its key. Unlike in a single burst, the
// work that their failed requests leave behind can add up.
func TestRetriesOnDivergedReplicas(t *testing.T) {
	forEachSetup(t, testRetriesOnDivergedReplicas)
}

func testRetriesOnDivergedReplicas(t *testing.T, s setup) {
	r := rowNamed(t, "get-all")
	c := newDegradedCluster(t, s, 1<<20-margin)
	c.recreate(t)
	c.createBucket(t, r.bucket)
	c.fillEachNodeAlone(t, r.bucket)
	require.NoError(t, proc.KillAll(c.nodes))
	c.start(t, c.nodes...)
	c.awaitLightClient(t)

	failures := make([]error, *clients)
	peaks := c.underLoad(t, c.nodes, r, func() {
		began := time.Now()
		var running sync.WaitGroup
		for i := range failures {
			running.Go(func() {
				failures[i] = poll.Wait(5*time.Minute, time.Second, func() error { return c.sendLoad(c.nodes[0], r, i).err() })
			})
		}
		running.Wait()
		t.Logf("the clients have ended after %v", time.Since(began).Round(time.Second))
	})
	assert.Less(t, highestPercent(peaks), highPercent, "the highest peak, in percent of the limit")
	assert.NoError(t, cmp.Or(failures...), "the first client that has not read its key")
}

// newDegradedCluster is newCluster for up to degradedBytes of values, without background repair.
func newDegradedCluster(t *testing.T, s setup, size int) *cluster {
	c := newCluster(t, s, size)
	c.keys = min(*clients, degradedBytes/size)
	c.makeTextCompressible()
	c.setRepair("none") // or the condition would end before the burst
	return c
}

// setRepair chooses the background repair of the nodes from their next start.
func (c *cluster) setRepair(tasks string) {
	for _, node := range c.nodes {
		node.Args = []string{"--repair=" + tasks}
	}
}

func testCondition(t *testing.T, s setup, size int, state condition) {
	c := newDegradedCluster(t, s, size)
	c.targets = c.nodes[:state.targets]

	savedBucket := ""
	for _, name := range strings.Fields(state.rows) {
		r := rowNamed(t, name)
		runSelected(t, name, func(t *testing.T) {
			// A burst repairs what it reads, so each starts from a copy of the data directories.
			if savedBucket != r.bucket {
				savedBucket = ""
				c.setRepair("none")
				c.recreate(t)
				c.createBucket(t, r.bucket)
				state.fill(c, t, r.bucket)
				c.copyData(t, "", ".saved")
				savedBucket = r.bucket
			}
			c.copyData(t, ".saved", "")
			c.setRepair(state.repair)
			if state.repair == "none" {
				c.start(t, c.nodes[:state.running]...)
				c.awaitLightClient(t)
				c.writeSmallKeys(t)
			} else {
				// The burst must begin before the repair has got far.
				c.limitCPU(t)
				defer c.unlimitCPU(t)
				c.start(t, c.nodes[:state.running]...)
				c.awaitLightClient(t)
			}
			testOneBurst(t, c, c.nodes[:state.running], r, combined)
		})
	}
}

func rowNamed(t *testing.T, name string) row {
	all := slices.Concat(rows, siblingRows, divergedRows, hintedRows)
	i := slices.IndexFunc(all, func(r row) bool { return r.name == name })
	require.NotEqual(t, -1, i, "no row is named %s", name)
	return all[i]
}

// copyData kills the nodes, and copies their data directories. from and to are suffixes of their names.
func (c *cluster) copyData(t *testing.T, from, to string) {
	require.NoError(t, proc.KillAll(c.nodes))
	for _, node := range c.nodes {
		require.NoError(t, os.RemoveAll(node.Data+to))
		output, err := exec.Command("cp", "-a", node.Data+from, node.Data+to).CombinedOutput()
		require.NoError(t, err, "%s", output)

		// A node would notice a copy of this file, and start a recovery. It never changes the file in place.
		identity := filepath.Join(node.Data+to, "node.json")
		require.NoError(t, os.Remove(identity))
		require.NoError(t, os.Link(filepath.Join(node.Data+from, "node.json"), identity))
	}
}

// writeSmallKeys mixes the large values with many recent small ones, as in most real stores.
func (c *cluster) writeSmallKeys(t *testing.T) {
	for first := 0; first < 10*api.MaxBatch; first += api.MaxBatch {
		puts := repeat(`{"put":"$i","value":1}`, ",", first, first+api.MaxBatch)
		c.mustSend(t, row{target: "POST /v1/kv/small", body: "[" + puts + "]"})
	}
}

// fillWithoutFirstNode lets the first node miss all values.
func (c *cluster) fillWithoutFirstNode(t *testing.T, bucket string) {
	require.NoError(t, c.nodes[0].Kill())
	c.fill(t, bucket)
}

// replaceWithoutFirstNode leaves the first node with earlier values, which are just large enough to be reserved.
func (c *cluster) replaceWithoutFirstNode(t *testing.T, bucket string) {
	const perBatch = 50
	earlier := `{"t":1,"text":"` + strings.Repeat("x", 300_000) + `"}`
	for first := 0; first < c.keys; first += perBatch {
		puts := repeat(`{"put":"g/$i","value":`+earlier+`}`, ",", first, min(first+perBatch, c.keys))
		c.mustSend(t, row{target: "POST /v1/kv/" + bucket + "?timeout=20s", body: "[" + puts + "]"})
	}
	c.fillWithoutFirstNode(t, bucket)
}

// fillWithoutLastNode leaves the values of the last node in hints.
func (c *cluster) fillWithoutLastNode(t *testing.T, bucket string) {
	require.NoError(t, c.nodes[2].Kill())
	c.fill(t, bucket)
}

// fillEachNodeAlone leaves each node with values that are concurrent with those of the others.
func (c *cluster) fillEachNodeAlone(t *testing.T, bucket string) {
	step := valuesPerBatch(c.size)
	for _, node := range c.nodes {
		require.NoError(t, proc.KillAll(c.nodes))
		c.start(t, c.nodes...) // a node does not become ready alone
		for _, other := range c.nodes {
			if other != node {
				require.NoError(t, other.Kill())
			}
		}

		for first := 0; first < c.keys; first += step {
			puts := repeat(`{"put":"g/$i","value":$value}`, ",", first, min(first+step, c.keys))
			c.mustSend(t, row{target: "POST /v1/kv/" + bucket + "?timeout=20s&w=1&r=1", body: "[" + puts + "]"})
		}
	}
}
