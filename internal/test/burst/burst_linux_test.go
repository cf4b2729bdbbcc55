//go:build system

package burst

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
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
	{"768KiB", 768<<10 - margin}, // near the largest small request with 512 MiB
	{"1MiB", 1<<20 - margin},     // replica.LargeObject
	{"4MiB", 4<<20 - margin},     // a page of a replica's scan; the writes of a transaction
	{"16MiB", 16<<20 - margin},   // the default of --max-value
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

// TestBurst has a subtest SETUP/SIZE/ROW/BEHAVIOR for each cell. The cells of one setup and size share a cluster.
func TestBurst(t *testing.T) {
	forEachSetup(t, func(t *testing.T, s setup) {
		for _, size := range sizes {
			runSelected(t, size.name, func(t *testing.T) { testRows(t, newCluster(t, s, size.bytes)) })
		}
	})
}

func testRows(t *testing.T, c *cluster) {
	for _, r := range rows {
		if c.listLength(r) == 0 {
			continue
		}
		runSelected(t, r.name, func(t *testing.T) {
			for _, b := range r.behaviors() {
				runSelected(t, string(b), func(t *testing.T) { testCell(t, c, r, b) })
			}
		})
	}
}

// testCell prepares the data for a row, and then calls testOneBurst.
func testCell(t *testing.T, c *cluster, r row, b behavior) {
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
	testOneBurst(t, c, c.nodes, r, b)
}

// testOneBurst sends one burst, which the given nodes must survive.
func testOneBurst(t *testing.T, c *cluster, nodes []*proc.Process, r row, b behavior) {
	var got results
	c.underLoad(t, nodes, r, func() {
		got = c.burst(t, r, b, *clients, *patience)
		t.Logf("burst: %v", got)
	})
	for outcome, example := range got.examples() {
		assert.Contains(t, acceptable, outcome, example)
	}
	c.isUsable = assert.NoError(t, c.probe(t, r), "a single request after the burst")
}
