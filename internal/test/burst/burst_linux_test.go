//go:build system

package burst

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/effort"
)

var (
	binary   = flag.String("binary", "", "test this program instead of building one")
	clients  = flag.Int("clients", 500, "the number of clients in a burst")
	combine  = flag.Bool("combine", false, "run all rows, with one burst of all behaviors instead of one for each")
	asAdmin  = flag.Bool("admin", false, "send all bursts without a user's share of the limits")
	patience = flag.Duration("patience", 6*time.Second, "when fast clients disconnect; the default outlasts a request's timeout")
)

// margin keeps a value below a threshold even with its key and its clock.
const margin = 512

var sizes = []struct {
	name  string
	bytes int
}{
	{"1KB", 1000},
	{"16KiB", 16<<10 - margin}, // admission.SmallWrite
	{"24KiB", 24<<10 - margin}, // what a budget does not count
	{"64KiB", 64<<10 - margin}, // the cache's largest object; peer.LargePayload
	{"100KB", 100_000},
	{"160KB", 160_000},           // a hundred fill a batch
	{"256KiB", 256<<10 - margin}, // a single read reserves larger objects first
	{"400KiB", item.MaxSize - margin},
	{"768KiB", 768<<10 - margin}, // what may use a budget's headroom
	{"1MiB", 1<<20 - margin},     // replica.LargeObject
	{"4MiB", 4<<20 - margin},     // a page of a replica's scan; the writes of a transaction
	{"16MiB", 16<<20 - margin},   // the default of --max-value
}

// sample lists the cells that run below the nightly level.
var sample = []string{
	"TestBurst/160KB/batch-get/fast",
	"TestBurst/160KB/list-values/fast",
	"TestBurst/160KB/list-values/slow",
	"TestBurst/160KB/index-names/fast",
	"TestBurst/160KB/index-values/quit",
	"TestBurst/160KB/index-count/fast",
	"TestBurst/160KB/txn-read/quit",
	"TestBurst/160KB/BatchGetItem/slow",
	"TestBurst/1MiB/get/slow",
	"TestBurst/1MiB/watch-mixed/slow",
	"TestBurst/1MiB/put/fast",
	"TestDegraded/16MiB/restarted/get",
	"TestDegraded/16MiB/failover/linearizable-patch",
}

// acceptable lists the outcomes that a client of a burst may see.
var acceptable = []string{
	succeeded, gaveUp, notPipelined, exportAborted,
	"overloaded", "contention", "quorum_timeout", "deadline_passed",
	"quorum_unavailable", // a listing reports so that replicas did not respond in time
	"503", "504",         // a response to HEAD has no body with a code
	"ThrottlingException", "TransactionCanceledException",
	"InternalServerError", // DynamoDB has no other type for a timeout
}

// TestBurst has a subtest SIZE/ROW/BEHAVIOR for each cell. The cells of one size share a cluster.
func TestBurst(t *testing.T) {
	program := programUnderTest(t)
	highest := map[string]int{} // by row, in MiB
	highestCell := map[string]string{}
	for _, size := range sizes {
		runSelected(t, size.name, func(t *testing.T) {
			c := newCluster(t, program, size.bytes)
			for _, r := range rows {
				if c.listLength(r) == 0 {
					continue
				}
				runSelected(t, r.name, func(t *testing.T) {
					for _, b := range r.behaviors() {
						runSelected(t, string(b), func(t *testing.T) {
							peak := testCell(t, c, r, b)
							if peak > highest[r.name] {
								highest[r.name] = peak
								highestCell[r.name] = cellName(t)
							}
						})
					}
				})
			}
		})
	}
	for _, r := range rows {
		if peak, ran := highest[r.name]; ran {
			t.Logf("highest peak: %4d MiB in %s", peak, highestCell[r.name])
		}
	}
}

func programUnderTest(t *testing.T) string {
	if *binary != "" {
		return *binary
	}
	program, err := proc.Build(t.TempDir())
	require.NoError(t, err)
	return program
}

func cellName(t *testing.T) string {
	_, name, _ := strings.Cut(t.Name(), "/")
	return name
}

// runSelected runs a subtest if the level of effort includes any of its cells.
func runSelected(t *testing.T, name string, test func(*testing.T)) {
	isSampled := slices.ContainsFunc(sample, func(cell string) bool {
		return strings.HasPrefix(cell+"/", t.Name()+"/"+name+"/")
	})
	if isSampled || *combine || effort.AtLeast(effort.Nightly) {
		t.Run(name, test)
	}
}

// testCell prepares the data for a row, and then calls testOneBurst.
func testCell(t *testing.T, c *cluster, r row, b behavior) int {
	if !c.isUsable {
		c.recreate(t)
	}
	c.isUsable = false // until it has recovered, so that one failure does not spoil the later cells
	if c.tokens[r.bucket] == "" {
		c.createBucket(t, r.bucket)
		c.fill(t, r.bucket)
	}
	if c.probedRow != r.name {
		require.NoError(t, c.probe(t, r), "a single request before the burst")
	}
	if r.traits&deletes != 0 {
		c.fill(t, r.bucket)
	}
	return testOneBurst(t, c, c.nodes, r, b)
}

// testOneBurst sends one burst, which the given nodes must survive. It returns the highest resident memory
// of a node in MiB, including what the node has kept from earlier cells.
func testOneBurst(t *testing.T, c *cluster, nodes []*proc.Process, r row, b behavior) int {
	if *asAdmin {
		r.traits |= unshared
	}
	c.resetPeaks(t)
	stopLightClient := c.startLightClient(t, r)
	results := c.burst(t, r, b, *clients, *patience)
	idleErr := c.awaitIdle(t, nodes) // abandoned work must not harm the light client either
	light := stopLightClient()
	peaks := c.peaks()

	counts := map[string]int{}
	examples := map[string]string{}
	for _, result := range results {
		counts[result.outcome]++
		examples[result.outcome] = result.detail
	}
	outcomes := strings.TrimPrefix(fmt.Sprint(counts), "map")
	t.Logf("cell %s: %s, peak MiB %v, light: %d of %d failed, slowest %v", cellName(t), outcomes, peaks, len(light.failures), light.requests, light.slowest.Round(time.Millisecond))

	for _, node := range nodes {
		if !assert.True(t, node.Running(), "%s was killed, or has crashed:\n%s", node.Name, node.LogTail(3)) {
			return memoryLimit >> 20
		}
	}
	if r.traits&unshared == 0 { // only shares protect it
		assert.Empty(t, light.failures[:min(3, len(light.failures))], "the first failures of the light client")
	}
	for outcome, example := range examples {
		assert.Contains(t, acceptable, outcome, example)
	}
	if assert.NoError(t, idleErr, "after the burst") {
		c.isUsable = assert.NoError(t, c.probe(t, r), "a single request after the burst")
	}
	return slices.Max(peaks)
}
