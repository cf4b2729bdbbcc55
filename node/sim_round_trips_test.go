package node

import (
	"bufio"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/cluster/dynamotable/item"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memnet"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

const (
	latencyPage = "../docs/operations/latency.md"
	tripTime    = 40 * time.Millisecond
	manyKeys    = 1000
)

// tripCluster is a column of the table of round trips.
type tripCluster struct {
	nodes    int
	isDown   bool // n2 is down
	isBehind bool // n1, which takes the requests, lacks the keys that they read
}

var tripClusters = map[string]tripCluster{
	"3 nodes":       {nodes: 3},
	"7 nodes":       {nodes: 7},
	"3, one down":   {nodes: 3, isDown: true},
	"7, one down":   {nodes: 7, isDown: true},
	"3, one behind": {nodes: 3, isBehind: true},
	"7, one behind": {nodes: 7, isBehind: true},
}

// No operation takes more round trips between nodes than the documentation says. Clients, disks and
// processors take no virtual time, so the count is the elapsed time divided by that of a round trip.
func TestRoundTrips(t *testing.T) {
	t.Parallel()
	t.Run("means", testMeanRoundTrips)
	t.Run("work of a transaction", testWorkOfTransaction)

	header, rows := readRoundTripTable(t, "Operation")
	require.Len(t, header[1:], len(tripClusters))
	require.Len(t, rows, len(tripOperations))
	for column := 1; column < len(header); column++ {
		t.Run(header[column], func(t *testing.T) {
			require.Contains(t, tripClusters, header[column])
			cluster := tripClusters[header[column]]
			if cluster.nodes > 3 && (cluster.isDown || cluster.isBehind) {
				effort.Require(t, effort.Full)
			}
			withAPI(t, nil, func(t *testing.T, a *apiTest) {
				r := newTripTest(a, cluster)
				for _, row := range rows {
					if row[column] == "" {
						continue
					}
					limit, err := strconv.Atoi(row[column])
					require.NoError(t, err)
					require.Contains(t, tripOperations, row[0])
					r.longest = 0
					tripOperations[row[0]](r)
					trips := int(r.longest.Round(tripTime) / tripTime)
					t.Logf("%s: %d", row[0], trips)
					assert.Positive(t, trips, row[0])
					assert.LessOrEqual(t, trips, limit, row[0])
				}
			})
		})
	}
}

// readRoundTripTable returns the cells of the table whose first column has a title.
func readRoundTripTable(t *testing.T, title string) (header []string, rows [][]string) {
	page, err := os.ReadFile(latencyPage)
	require.NoError(t, err)
	start := strings.Index(string(page), "| "+title+" |")
	require.Positive(t, start)
	table, _, _ := strings.Cut(string(page[start:]), "\n\n")
	for line := range strings.Lines(table) {
		cells := strings.Split(strings.Trim(line, "|\n"), "|")
		for i := range cells {
			cells[i] = strings.TrimSpace(cells[i])
		}
		rows = append(rows, cells)
	}
	return rows[0], rows[2:]
}

// tripOperations has the rows of the table. They run in its order, on one cluster.
var tripOperations = map[string]func(*tripTest){
	"Get":    func(r *tripTest) { r.eachKey(http.MethodGet, "plain", "") },
	"Put":    func(r *tripTest) { r.eachKey(http.MethodPut, "scratch", tripValue) },
	"Delete": func(r *tripTest) { r.eachKey(http.MethodDelete, "scratch", "") },
	"Patch or counter": func(r *tripTest) {
		r.eachKey(http.MethodPatch, "merged", `{"n":{"$add":1}}`)
	},
	"Linearizable get": func(r *tripTest) { r.eachKey(http.MethodGet, "linear", "") },
	"Linearizable put": func(r *tripTest) { r.eachKey(http.MethodPut, "linear", tripValue) },
	"Read-only transaction on 2 keys": func(r *tripTest) {
		r.measure(func() {
			r.ok("n1", http.MethodPost, "txn", jsonArray(`{"bucket":"linear","get":"k%d"}`, 2))
		})
	},
	"Transaction on 2 keys": func(r *tripTest) {
		for i := range 8 {
			r.transact(fmt.Sprint("txn", i, "-"), 2)
		}
	},
	"Transaction on 100 keys": func(r *tripTest) { r.transact("txn", 100) },
	"Put, until a watch delivers it": func(r *tripTest) {
		for i := range 4 {
			r.watch(fmt.Sprint("single", i, "-"), 1)
		}
	},

	"Batch of 100 gets":    func(r *tripTest) { r.batchGet("plain") },
	"Batch of 100 puts":    func(r *tripTest) { r.overwrite("scratch", tripPut, 100) },
	"Batch of 100 deletes": func(r *tripTest) { r.overwrite("scratch", `{"delete":"k%d"}`, 100) },
	"Batch of 100 patches": func(r *tripTest) {
		r.fallBehind("merged")
		r.batch("merged", tripPatch, 100)
	},
	"Linearizable batch of 100 gets":   func(r *tripTest) { r.batchGet("linear") },
	"Linearizable batch of 100 puts":   func(r *tripTest) { r.overwrite("linear", tripPut, 100) },
	"Linearizable batch of 1,000 puts": func(r *tripTest) { r.batch("linear", `{"put":"b%d","value":1}`, manyKeys) },

	"List 100 keys":                   func(r *tripTest) { r.list("plain", "") },
	"List 100 values":                 func(r *tripTest) { r.list("plain", "values=true") },
	"List 100 values of a key group":  func(r *tripTest) { r.list("grouped", "values=true&prefix="+r.group+"/") },
	"Linearizable list of 100 values": func(r *tripTest) { r.list("linear", "values=true") },
	"Index query for 100 values":      func(r *tripTest) { r.list("plain", "values=true&by=kind&is=a") },
	"Count 1,000 keys":                (*tripTest).count,
	"Linearizable index query for 100 values": func(r *tripTest) {
		r.list("linear", "values=true&by=kind&is=a")
	},
	"DynamoDB GetItem":    func(r *tripTest) { r.eachItem("GetItem", `"ConsistentRead":true,"Key":`) },
	"DynamoDB PutItem":    func(r *tripTest) { r.eachItem("PutItem", `"Item":`) },
	"DynamoDB UpdateItem": func(r *tripTest) { r.eachItem("UpdateItem", addToItem) },
	"DynamoDB Query of 100 items": func(r *tripTest) {
		r.readItems("Query", `"KeyConditionExpression":"pk = :p","ExpressionAttributeValues":{":p":{"S":"`+r.collection+`"}}`)
	},
	"DynamoDB Scan of 100 items":       func(r *tripTest) { r.readItems("Scan", `"Limit":100`) },
	"DynamoDB BatchGetItem, 100 items": (*tripTest).batchGetItems,
	"DynamoDB BatchWriteItem, 25 items": func(r *tripTest) {
		r.measure(func() { r.putItems(25, `{"PutRequest":{"Item":{"pk":{"S":"new%d"},"sk":{"S":"s"}}}}`) })
	},

	"Export 1,000 keys":                         (*tripTest).export,
	"Import 1,000 keys":                         (*tripTest).importKeys,
	"Back up 1,000 keys":                        (*tripTest).backUp,
	"Restore 1,000 keys":                        (*tripTest).restore,
	"Copy 1,000 keys":                           (*tripTest).copyKeys,
	"Delete 1,000 keys by prefix":               (*tripTest).deleteByPrefix,
	"1,000 puts, until a watch delivers them":   func(r *tripTest) { r.watch("burst", manyKeys) },
	"Anti-entropy repair of 1,000 written keys": (*tripTest).repair,
	"Hinted handoff of 1,000 written keys":      (*tripTest).deliverHints,
}

var (
	tripValue = `{"kind":"a","pad":"` + strings.Repeat("x", 179) + `"}` // 200 bytes
	tripPut   = `{"put":"k%d","value":` + tripValue + `}`
)

const tripPatch = `{"patch":"k%d","value":{"n":{"$add":1}}}`

// tripTest sends requests to n1 of a cluster whose nodes are all one tripTime apart.
type tripTest struct {
	*apiTest
	tripCluster
	longest time.Duration // of the measurements for the current row

	group, collection string // a key group and a partition key, each with 100 keys

	location *simLocation
	saved    bulk.BackupResult
}

func newTripTest(a *apiTest, cluster tripCluster) *tripTest {
	r := &tripTest{apiTest: a, tripCluster: cluster, location: newSimLocation()}
	r.location.latency = 0
	startTripCluster(a, cluster.nodes)
	a.ok("n1", http.MethodPut, "buckets/plain", `{"index":["kind"]}`)
	a.ok("n1", http.MethodPut, "buckets/merged", `{"backup":false,"resolve":"merge"}`)
	a.ok("n1", http.MethodPut, "buckets/grouped", `{"backup":false,"group":"/"}`)
	a.ok("n1", http.MethodPut, "buckets/linear", `{"backup":false,"consistency":"linearizable","index":["kind"]}`)
	a.ok("n1", http.MethodPut, "buckets/scratch", `{"backup":false}`)
	a.ok("n1", http.MethodPatch, "buckets/items", `{"backup":false}`)
	time.Sleep(2 * time.Second)
	if cluster.isDown {
		r.stopReplica()
	}

	r.group = r.groupOfFirstNode("grouped", func(name string) string { return name + "/" })
	r.collection = r.groupOfFirstNode("items", func(name string) string {
		return item.GroupPrefix(item.Value{Type: item.String, Text: name})
	})
	r.batch("plain", tripPut, manyKeys)
	r.batch("merged", tripPatch, 100)
	r.batch("grouped", `{"put":"`+r.group+`/%d","value":`+tripValue+`}`, 100)
	r.batch("linear", tripPut, 100)
	for i := range 4 {
		r.putItems(25, `{"PutRequest":{"Item":{"pk":{"S":"p%d"},"sk":{"S":"`+strconv.Itoa(i)+`"}}}}`)
		r.putItems(25, `{"PutRequest":{"Item":{"pk":{"S":"`+r.collection+`"},"sk":{"S":"`+strconv.Itoa(i)+`-%d"}}}}`)
	}
	return r
}

// startTripCluster starts nodes that are all one tripTime apart, and creates the table "items".
func startTripCluster(a *apiTest, nodes int) {
	a.s.writeBuffer = 8 << 20 // compactions would only slow down the test
	a.s.partitions = 256      // the default; it decides how many scans a page needs
	a.s.normalCaches = true
	a.s.repair = simRepair{noExchange: true, noCollection: true, noVerification: true, productionIntervals: true}
	a.s.breakLinks(0, func(from, to string, rule *memnet.Rule) {
		*rule = memnet.Rule{}
		if from != "" && to != "" {
			rule.Delay = tripTime / 2
		}
	})
	a.do(fmt.Sprint("cluster ", nodes))
	a.onTableOK("n1", "CreateTable", `"BillingMode":"PAY_PER_REQUEST","KeySchema":[{"AttributeName":"pk","KeyType":"HASH"},{"AttributeName":"sk","KeyType":"RANGE"}],"AttributeDefinitions":[{"AttributeName":"pk","AttributeType":"S"},{"AttributeName":"sk","AttributeType":"S"}]`)
}

// measure times an operation, after the background work of earlier ones has ended.
func (r *tripTest) measure(operation func()) {
	time.Sleep(5 * tripTime)
	began := time.Now()
	operation()
	r.longest = max(r.longest, time.Since(began))
}

// jsonArray formats count elements with their indexes.
func jsonArray(format string, count int) string {
	elements := make([]string, count)
	for i := range elements {
		elements[i] = fmt.Sprintf(format, i)
	}
	return "[" + strings.Join(elements, ",") + "]"
}

// groupOfFirstNode returns a key group of which n1 is an owner.
func (r *tripTest) groupOfFirstNode(bucket string, prefixOf func(name string) string) string {
	n := r.s.hosts[0].running()
	id, settings := n.buckets.Resolve(bucket)
	layout := n.members.Layout()
	for i := 0; ; i++ {
		group := fmt.Sprint("g", i)
		partition := layout.Partition(settings.PlaceKey(layout, id, prefixOf(group)).Token)
		if slices.Contains(layout.Owners(partition, 3), n.members.Self()) {
			return group
		}
	}
}

func (r *tripTest) stopReplica() {
	r.do("drain n2", "wait 2s")
}

// fallBehind is forget in the clusters that have a replica behind.
func (r *tripTest) fallBehind(bucket string) {
	if r.isBehind {
		r.forget(bucket)
	}
}

// forget removes the keys of a bucket from n1, as if it had missed their writes. An outage would not do,
// because the first read repairs them.
func (r *tripTest) forget(bucket string) {
	time.Sleep(5 * tripTime) // for writes and read repairs in flight
	n := r.s.hosts[0].running()
	id, _ := n.buckets.Resolve(bucket)
	digests := map[ring.Key]uint64{}
	for _, group := range n.store.Trees().Groups() {
		var leaves []int
		hashes := n.store.Trees().Leaves(nil, group)
		for i, hash := range hashes {
			if hash != 0 {
				leaves = append(leaves, group.Partition*len(hashes)+i)
			}
		}
		_, err := n.store.Trees().ReadLeaves(group, leaves, func(_ int, key ring.Key, _ storage.ScannedObject, digest uint64) bool {
			if key.Bucket == id {
				digests[key] = digest
			}
			return true
		})
		require.NoError(r.t, err)
	}
	require.NotEmpty(r.t, digests)
	for key, digest := range digests {
		removed, err := n.store.Tombstones().RemoveIfUnchanged(key, digest)
		require.NoError(r.t, err)
		require.True(r.t, removed)
	}
}

// eachKey sends requests for enough keys that n1 is the leader of some, and no replica of others.
func (r *tripTest) eachKey(method, bucket, body string) {
	for i := range 12 {
		r.measure(func() { r.ok("n1", method, fmt.Sprint("kv/", bucket, "/k", i), body) })
	}
}

func (r *tripTest) transact(prefix string, keys int) {
	body := jsonArray(`{"bucket":"linear","put":"`+prefix+`%d","value":1}`, keys)
	r.ok("n1", http.MethodPost, "txn", body) // so that the partitions have leaders
	r.measure(func() { r.ok("n1", http.MethodPost, "txn", body) })
}

func (r *tripTest) sendBatch(bucket, operation string, count int) {
	response := r.ok("n1", http.MethodPost, "kv/"+bucket, jsonArray(operation, count))
	require.Equal(r.t, count, strings.Count(response.Body, `"status":200`), "%.500s", response.Body)
}

func (r *tripTest) batch(bucket, operation string, count int) {
	r.measure(func() { r.sendBatch(bucket, operation, count) })
}

// overwrite measures a batch of writes to keys that have values.
func (r *tripTest) overwrite(bucket, operation string, count int) {
	r.sendBatch(bucket, tripPut, count)
	r.fallBehind(bucket)
	r.batch(bucket, operation, count)
}

func (r *tripTest) batchGet(bucket string) {
	r.fallBehind(bucket)
	r.batch(bucket, `{"get":"k%d"}`, 100)
}

func (r *tripTest) list(bucket, query string) {
	r.fallBehind(bucket)
	r.measure(func() { require.Len(r.t, r.ok("n1", http.MethodGet, "kv/"+bucket+"?"+query, "").Keys, 100) })
}

func (r *tripTest) count() {
	r.fallBehind("plain")
	r.measure(func() {
		require.Contains(r.t, r.ok("n1", http.MethodGet, "kv/plain?count=true", "").Body, `"count":1000`)
	})
}

// eachItem is eachKey for the table. fields ends with the name of the field that takes the item's key.
func (r *tripTest) eachItem(operation, fields string) {
	for i := range 12 {
		key := fmt.Sprintf(`{"pk":{"S":"p%d"},"sk":{"S":"0"}}`, i)
		r.measure(func() { r.onTableOK("n1", operation, fields+key) })
	}
}

func (r *tripTest) putItems(count int, request string) {
	response := r.onTableOK("n1", "BatchWriteItem", `"RequestItems":{"items":`+jsonArray(request, count)+`}`)
	require.Contains(r.t, response.Body, `"UnprocessedItems":{}`)
}

func (r *tripTest) readItems(operation, fields string) {
	r.fallBehind("items")
	r.measure(func() { require.Contains(r.t, r.onTableOK("n1", operation, fields).Body, `"Count":100`) })
}

func (r *tripTest) batchGetItems() {
	var keys []string
	for i := range 100 {
		keys = append(keys, fmt.Sprintf(`{"pk":{"S":"p%d"},"sk":{"S":"%d"}}`, i/4, i%4))
	}
	r.fallBehind("items")
	r.measure(func() {
		response := r.onTableOK("n1", "BatchGetItem", `"RequestItems":{"items":{"Keys":[`+strings.Join(keys, ",")+`]}}`)
		require.Contains(r.t, response.Body, `"UnprocessedKeys":{}`)
	})
}

func (r *tripTest) export() {
	r.fallBehind("plain")
	r.measure(func() {
		require.Equal(r.t, manyKeys, strings.Count(r.ok("n1", http.MethodGet, "export/plain", "").Body, "\n"))
	})
}

func (r *tripTest) importKeys() {
	var lines strings.Builder
	for i := range manyKeys {
		fmt.Fprintf(&lines, `{"key":"imported%d","content_type":"application/json","value":%s}`+"\n", i, tripValue)
	}
	r.measure(func() {
		require.Contains(r.t, r.ok("n1", http.MethodPost, "import/scratch", lines.String()).Body, `"imported":1000`)
	})
}

func (r *tripTest) engine() bulk.Engine {
	return bulk.Engine{Client: r.s.hosts[0].running().api.LocalClient(), Terms: bulk.APITerms}
}

func (r *tripTest) backUp() {
	r.fallBehind("plain")
	r.measure(func() {
		var err error
		r.saved, err = r.engine().NewBackup(r.location, bulk.BackupOptions{}).Run(r.t.Context())
		require.NoError(r.t, err)
		require.EqualValues(r.t, manyKeys, r.saved.Backup.Keys)
	})
}

func (r *tripTest) restore() {
	options := bulk.RestoreOptions{RestoreRequest: api.RestoreRequest{Bucket: "plain", As: "restored"}}
	restore, err := r.engine().NewRestore(r.location, r.saved.Backup, options)
	require.NoError(r.t, err)
	r.measure(func() {
		result, err := restore.Run(r.t.Context())
		require.NoError(r.t, err)
		require.EqualValues(r.t, manyKeys, result.Keys.Written)
	})
}

func (r *tripTest) copyKeys() {
	r.fallBehind("plain")
	r.measure(func() {
		result, err := r.engine().NewCopy(bulk.CopyOptions{Source: "plain", Target: "copied"}).Run(r.t.Context())
		require.NoError(r.t, err)
		require.EqualValues(r.t, manyKeys, result.Keys.Written)
	})
}

func (r *tripTest) deleteByPrefix() {
	r.fallBehind("copied")
	r.measure(func() {
		require.Contains(r.t, r.ok("n1", http.MethodDelete, "kv/copied?prefix=k", "").Body, `"deleted":1000`)
	})
}

// watch measures from the start of a batch of writes until a stream has delivered all its keys.
func (r *tripTest) watch(prefix string, keys int) {
	response, err := r.http.Get("http://" + r.s.hosts[0].ip + ":7070/v1/watch/scratch?prefix=" + prefix)
	require.NoError(r.t, err)
	defer response.Body.Close()
	lines := bufio.NewScanner(response.Body)
	require.True(r.t, lines.Scan(), "the initial reset")
	r.measure(func() {
		r.sendBatch("scratch", `{"put":"`+prefix+`%d","value":`+tripValue+`}`, keys)
		delivered := map[string]bool{}
		for len(delivered) < keys {
			require.True(r.t, lines.Scan(), "after %d keys", len(delivered))
			if key, _, isKey := strings.Cut(lines.Text(), `,"context"`); isKey {
				delivered[key] = true
			}
		}
	})
}

func (r *tripTest) repair() {
	r.forget("plain")
	r.measure(func() { r.do("repair n1") })
	require.Empty(r.t, r.s.replicaDifference())
}

func (r *tripTest) deliverHints() {
	r.s.pauseHints(true)
	r.stopReplica()
	r.sendBatch("scratch", tripPut, manyKeys)
	require.NoError(r.t, r.s.reopen(r.s.hosts[1]))
	require.NoError(r.t, r.s.awaitConverged(time.Minute))
	time.Sleep(2 * time.Second) // for the connections
	r.measure(func() {
		r.s.pauseHints(false)
		require.NoError(r.t, poll.Wait(time.Minute, tripTime/4, func() error { return poll.Equal("", r.s.hints()) }))
	})
}
