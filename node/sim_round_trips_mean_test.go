package node

import (
	"fmt"
	"math"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/quorum/txn"
)

// tripGroups is the number of key groups that the requests of a mean visit in turn. It shares no factor with
// the sizes of the clusters, so every node takes one request for every group, whoever leads it.
const tripGroups = 32

// groupIdleTime is the least time between two visits of a group. The nodes are not idle meanwhile.
const groupIdleTime = 2 * time.Second

// The most work that all of three nodes do for a transaction of two puts with an idempotency key.
const (
	maxTxnPeerCalls  = 16
	maxTxnFsyncWaits = 21
)

// testMeanRoundTrips is the part of TestRoundTrips that checks the table of means.
func testMeanRoundTrips(t *testing.T) {
	header, rows := readRoundTripTable(t, "Mean of")
	require.Len(t, rows, len(meanOperations))
	for column := 1; column < len(header); column++ {
		t.Run(header[column], func(t *testing.T) {
			require.Contains(t, tripClusters, header[column])
			nodes := tripClusters[header[column]].nodes
			if nodes > 3 {
				effort.Require(t, effort.Full)
			}
			withAPI(t, nil, func(t *testing.T, a *apiTest) {
				m := newMeanTest(a, nodes)
				for _, row := range rows {
					limit, err := strconv.ParseFloat(row[column], 64)
					require.NoError(t, err)
					require.Contains(t, meanOperations, row[0])
					m.createSlots()
					mean := m.meanTrips(meanOperations[row[0]])
					t.Logf("%s: %.2f", row[0], mean)
					assert.GreaterOrEqual(t, mean, 1.0, row[0])
					assert.LessOrEqual(t, math.Round(10*mean)/10, limit, row[0])
				}
			})
		})
	}
}

// testWorkOfTransaction is the part of TestRoundTrips that also counts what no client waits for.
func testWorkOfTransaction(t *testing.T) {
	withAPI(t, nil, func(t *testing.T, a *apiTest) {
		m := newMeanTest(a, 3)
		calls := m.sumOfMetric("rondo_peer_calls_total")
		waits := m.sumOfMetric("rondo_store_syncs_total")
		m.meanTrips((*meanTest).transactWithToken)
		time.Sleep(10 * tripTime) // for the last releases
		calls = (m.sumOfMetric("rondo_peer_calls_total") - calls) / float64(m.requests())
		waits = (m.sumOfMetric("rondo_store_syncs_total") - waits) / float64(m.requests())

		t.Logf("%.1f peer calls, %.1f waits for an fsync", calls, waits)
		assert.Positive(t, calls)
		assert.Positive(t, waits)
		assert.LessOrEqual(t, int(math.Round(calls)), maxTxnPeerCalls, "peer calls")
		assert.LessOrEqual(t, int(math.Round(waits)), maxTxnFsyncWaits, "waits for an fsync")
	})
}

// meanOperations has the rows of the table of means. They run in its order, on one cluster. Each sends
// the request with an index, and may use what earlier rows have written for that index.
var meanOperations = map[string]func(m *meanTest, i int){
	"Insert": func(m *meanTest, i int) { m.put(i, "new") },
	"Overwrite": func(m *meanTest, i int) {
		m.revisions[i] = m.put(i, "new").Context
	},
	"Conditional overwrite, or renewing a lock": func(m *meanTest, i int) {
		m.put(i, "new", "If-Match", `"`+m.revisions[i]+`"`)
	},
	"Acquiring a new lock":    (*meanTest).lock,
	"Releasing a lock":        func(m *meanTest, i int) { require.NoError(m.t, m.locks[i].Unlock()) },
	"Acquiring it again":      (*meanTest).lock,
	"Transaction of 2 puts":   func(m *meanTest, i int) { m.transact(i) },
	"With an idempotency key": (*meanTest).transactWithToken,

	"DynamoDB PutItem, new item": func(m *meanTest, i int) { m.writeItem(i, "PutItem", `"Item":`+groupedItem(i, "a")) },
	"DynamoDB PutItem if absent": func(m *meanTest, i int) {
		m.writeItem(i, "PutItem", `"ConditionExpression":"attribute_not_exists(pk)","Item":`+groupedItem(i, "b"))
	},
	"DynamoDB PutItem, overwrite": func(m *meanTest, i int) { m.writeItem(i, "PutItem", `"Item":`+groupedItem(i, "a")) },
	"DynamoDB PutItem, conditional overwrite": func(m *meanTest, i int) {
		m.writeItem(i, "PutItem", `"ConditionExpression":"attribute_exists(pk)","Item":`+groupedItem(i, "a"))
	},
	"DynamoDB PutItem, failed condition": func(m *meanTest, i int) {
		response := m.onTable(m.nodeFor(i), "PutItem", `"ConditionExpression":"attribute_not_exists(pk)","Item":`+groupedItem(i, "a"))
		require.Contains(m.t, response.Body, "ConditionalCheckFailedException")
	},
	"DynamoDB UpdateItem, new item":             func(m *meanTest, i int) { m.writeItem(i, "UpdateItem", addToItem+groupedItem(i, "c")) },
	"DynamoDB UpdateItem":                       func(m *meanTest, i int) { m.writeItem(i, "UpdateItem", addToItem+groupedItem(i, "a")) },
	"DynamoDB TransactWriteItems, with a token": (*meanTest).transactItems,
}

const addToItem = `"UpdateExpression":"ADD n :one","ExpressionAttributeValues":{":one":{"N":"1"}},"Key":`

// meanTest sends one request at a time, through all nodes in turn. All groups have a leader, but each has been
// idle for seconds when its turn comes.
type meanTest struct {
	*apiTest
	clients   []*client.Client // one for each node
	revisions map[int]string
	locks     map[int]*client.Lock
	tokens    int // idempotency keys tried so far
}

func newMeanTest(a *apiTest, nodes int) *meanTest {
	m := &meanTest{apiTest: a, revisions: map[int]string{}, locks: map[int]*client.Lock{}}
	startTripCluster(a, nodes)
	a.ok("n1", http.MethodPut, "buckets/linear", `{"consistency":"linearizable","group":"/"}`)
	time.Sleep(2 * time.Second)
	for _, h := range a.s.hosts {
		c, err := a.s.client(h.name)
		require.NoError(a.t, err)
		m.clients = append(m.clients, c)
	}
	a.s.onClose = append(a.s.onClose, m.close)

	// Every partition elects a leader, also those that only idempotency keys will use.
	a.ok("n1", http.MethodPut, "buckets/everywhere", linearizableSettings)
	a.ok("n1", http.MethodPost, "kv/everywhere", jsonArray(`{"put":"k%d","value":1}`, manyKeys))
	m.meanTrips((*meanTest).transactWithToken) // creates the keys
	return m
}

func (m *meanTest) close() {
	for _, lock := range m.locks {
		assert.NoError(m.t, lock.Unlock())
	}
	for _, c := range m.clients {
		c.Close()
	}
}

func (m *meanTest) requests() int { return tripGroups * len(m.s.hosts) }

func (m *meanTest) nodeFor(i int) string { return m.s.hosts[i%len(m.s.hosts)].name }

func (m *meanTest) meanTrips(send func(m *meanTest, i int)) float64 {
	var trips time.Duration
	for i := range m.requests() {
		began := time.Now()
		send(m, i)
		trips += time.Since(began).Round(tripTime) / tripTime
		time.Sleep(time.Until(began.Add(groupIdleTime / tripGroups)))
	}
	return float64(trips) / float64(m.requests())
}

// createSlots sends a transaction through each node, which drops its slot after a few seconds without one.
func (m *meanTest) createSlots() {
	for i := range m.s.hosts {
		m.transact(i)
	}
}

// sumOfMetric adds up all series of a metric on all nodes.
func (m *meanTest) sumOfMetric(name string) (sum float64) {
	for _, h := range m.s.hosts {
		for line := range strings.Lines(m.callPath(h.name, http.MethodGet, "/metrics", "").Body) {
			if strings.HasPrefix(line, name) {
				value, err := strconv.ParseFloat(strings.Fields(line)[1], 64)
				require.NoError(m.t, err, line)
				sum += value
			}
		}
	}
	return sum
}

func groupedKey(i int, name string) string { return fmt.Sprintf("g%d/%s%d", i%tripGroups, name, i) }

func groupedItem(i int, name string) string {
	return fmt.Sprintf(`{"pk":{"S":"g%d"},"sk":{"S":"%s%d"}}`, i%tripGroups, name, i)
}

func (m *meanTest) put(i int, name string, header ...string) apiResponse {
	return m.ok(m.nodeFor(i), http.MethodPut, "kv/linear/"+groupedKey(i, name), tripValue, header...)
}

func (m *meanTest) lock(i int) {
	c := m.clients[i%len(m.clients)].With(client.Options{TTL: time.Hour}) // so that no renewal interferes
	lock, err := c.Lock(m.t.Context(), "linear", groupedKey(i, "lock"), []byte("holder"))
	require.NoError(m.t, err)
	m.locks[i] = lock
}

// transact writes keys of two groups.
func (m *meanTest) transact(i int, header ...string) {
	const format = `[{"bucket":"linear","put":%q,"value":1},{"bucket":"linear","put":%q,"value":1}]`
	m.ok(m.nodeFor(i), http.MethodPost, "txn", fmt.Sprintf(format, groupedKey(i, "from"), groupedKey(i+tripGroups/2, "to")), header...)
}

// newToken returns an unused idempotency key. Those of one group share a partition, like its keys, so that
// the means do not depend on luck.
func (m *meanTest) newToken(i int) string {
	layout := m.s.newestRing()
	for {
		m.tokens++
		token := txn.Token{Name: fmt.Sprint("token", m.tokens)}
		if layout.Partition(token.Key(3).Token) == i%tripGroups {
			return token.Name
		}
	}
}

func (m *meanTest) transactWithToken(i int) { m.transact(i, "Idempotency-Key", m.newToken(i)) }

func (m *meanTest) writeItem(i int, operation, fields string) {
	m.onTableOK(m.nodeFor(i), operation, fields)
}

// transactItems updates items of two partition keys.
func (m *meanTest) transactItems(i int) {
	const format = `{"ClientRequestToken":%q,"TransactItems":[{"Update":{"TableName":"items",%s}},{"Update":{"TableName":"items",%s}}]}`
	body := fmt.Sprintf(format, m.newToken(i), addToItem+groupedItem(i, "a"), addToItem+groupedItem((i+tripGroups/2)%m.requests(), "b"))
	response := m.callPath(m.nodeFor(i), http.MethodPost, "/", body, "X-Amz-Target", "DynamoDB_20120810.TransactWriteItems")
	require.Equal(m.t, http.StatusOK, response.Status, response.Body)
}
