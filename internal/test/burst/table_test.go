package burst

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

// row is one kind of request. Its target and body may contain:
//
//	$value   a JSON document of the size under test
//	$text    a JSON string of about that size
//	$key     a stored key; the clients spread over all of them
//	$client  a number that keeps the writes of different clients apart
//	$new     a key that is written only while the clients are waiting
//	$token   a resume token from before the bucket was filled
//	$past    a time whose values have all been replaced
//	<…$i…>   a list with an element for each stored key, as far as the request's limits allow
type row struct {
	name      string
	operation string // the operationId in openapi.json, or DynamoDB's name
	bucket    string // is filled before the first request
	target    string // the method and the path; "" for DynamoDB
	body      string
	traits    traits
}

type traits int

const (
	returnsValues traits = 1 << iota
	deletes              // the bucket must be filled again for each burst
	needsAdmin           // grants on buckets are not enough
)

const (
	storedKey = `{"p":{"S":"g"},"s":{"S":"$key"}}`
	listedKey = `{"p":{"S":"g"},"s":{"S":"g/$i"}}`
	newItem   = `{"p":{"S":"$client"},"s":{"S":"g/$i"},"text":{"S":$text}}`
)

var rows = []row{
	{"get", "get", "docs", "GET /v1/kv/docs/$key", "", returnsValues},
	{"get-raw", "get", "docs", "GET /v1/kv/docs/$key?raw=true", "", returnsValues},
	{"get-fields", "get", "docs", "GET /v1/kv/docs/$key?fields=text", "", returnsValues},
	{"head", "head", "docs", "HEAD /v1/kv/docs/$key", "", 0},
	{"pipeline", "pipeline", "docs", "GET /v1/kv/docs/$key", "", returnsValues},
	{"explain", "explain", "docs", "GET /v1/explain/docs/$key", "", returnsValues},
	{"batch-get", "batch", "docs", "POST /v1/kv/docs", `[<{"get":"g/$i"}>]`, returnsValues},
	{"list-names", "list", "docs", "GET /v1/kv/docs?limit=1000", "", 0},
	{"list-values", "list", "docs", "GET /v1/kv/docs?limit=1000&values=true", "", returnsValues},
	{"list-count", "list", "docs", "GET /v1/kv/docs?count=true", "", 0},
	{"list-filter", "list", "docs", "GET /v1/kv/docs?limit=1000&values=true&where=%7B%22t%22:1%7D&fields=text", "", returnsValues},
	{"count-filter", "list", "docs", "GET /v1/kv/docs?count=true&where=%7B%22t%22:2%7D", "", 0}, // no key matches
	{"range", "list", "grouped", "GET /v1/kv/grouped?prefix=g/&limit=1000&values=true", "", returnsValues},
	{"index-names", "list", "docs", "GET /v1/kv/docs?by=t&is=1&limit=1000", "", 0},
	{"index-values", "list", "docs", "GET /v1/kv/docs?by=t&is=1&limit=1000&values=true", "", returnsValues},
	{"index-count", "list", "docs", "GET /v1/kv/docs?by=t&is=1&count=true", "", 0},
	{"salvage", "list", "grouped", "GET /v1/kv/grouped?prefix=g/&limit=1000&values=true&salvage=true", "", returnsValues | needsAdmin},
	{"export", "exportBucket", "docs", "GET /v1/export/docs", "", returnsValues},
	{"digests", "getDigests", "docs", "GET /v1/digests/docs", "", needsAdmin},

	// With one replica, most values come from other nodes, as in a large cluster.
	{"remote-get", "get", "remote", "GET /v1/kv/remote/$key", "", returnsValues},
	{"remote-index", "list", "remote", "GET /v1/kv/remote?by=t&is=1&limit=1000&values=true", "", returnsValues},

	// While a node is down, fallback replicas hold these values as hints.
	{"sloppy-get", "get", "sloppy", "GET /v1/kv/sloppy/$key", "", returnsValues},

	{"watch", "watch", "watched", "GET /v1/watch/watched?since=$token&prefix=g/", "", returnsValues},
	{"watch-live", "watch", "watched", "GET /v1/watch/watched?since=$token&prefix=$new", "", returnsValues},
	{"long-poll", "get", "watched", "GET /v1/kv/watched/$new?wait=60s", "", returnsValues},
	{"watch-mixed", "watch", "mixed", "GET /v1/watch/mixed?since=$token", "", returnsValues},
	{"feed", "watch", "feed", "GET /v1/watch/feed?since=$token", "", returnsValues},

	{"history", "get", "past", "GET /v1/kv/past/$key?history=true", "", returnsValues},
	{"past-batch", "batch", "past", "POST /v1/kv/past?at=$past", `[<{"get":"g/$i"}>]`, returnsValues},
	{"past-list", "list", "past", "GET /v1/kv/past?limit=1000&values=true&at=$past", "", returnsValues},

	{"linearizable-get", "get", "registers", "GET /v1/kv/registers/$key", "", returnsValues},
	{"linearizable-batch", "batch", "registers", "POST /v1/kv/registers", `[<{"get":"g/$i"}>]`, returnsValues},
	{"linearizable-list", "list", "registers", "GET /v1/kv/registers?limit=1000&values=true", "", returnsValues},
	{"txn-log", "readTxnLog", "registers", "GET /v1/cluster/txn-logs?values=true", "", needsAdmin},
	{"txn-read", "transact", "registers", "POST /v1/txn", `[<{"bucket":"registers","get":"g/$i"}>]`, returnsValues},

	{"GetItem", "GetItem", "items", "", `{"TableName":"items","Key":` + storedKey + `}`, returnsValues},
	{"BatchGetItem", "BatchGetItem", "items", "", `{"RequestItems":{"items":{"Keys":[<` + listedKey + `>]}}}`, returnsValues},
	{"TransactGetItems", "TransactGetItems", "items", "", `{"TransactItems":[<{"Get":{"TableName":"items","Key":` + listedKey + `}}>]}`, returnsValues},
	{"Query", "Query", "items", "", `{"TableName":"items","KeyConditionExpression":"p = :p","ExpressionAttributeValues":{":p":{"S":"g"}}}`, returnsValues},
	{"Scan", "Scan", "items", "", `{"TableName":"items"}`, returnsValues},

	// The writes come last, so that the reads see the same data whichever rows are selected.
	{"patch", "patch", "merged", "PATCH /v1/kv/merged/$key", `{"n":$client}`, 0},
	{"batch-patch", "batch", "merged", "POST /v1/kv/merged", `[<{"patch":"g/$i","value":{"n":$client}}>]`, 0},
	{"batch-delete", "batch", "docs", "POST /v1/kv/docs", `[<{"delete":"g/$i"}>]`, deletes},
	{"delete", "delete", "docs", "DELETE /v1/kv/docs/$key", "", deletes},
	{"delete-prefix", "bulkDelete", "docs", "DELETE /v1/kv/docs?prefix=g/", "", deletes},
	{"put-small", "put", "docs", "PUT /v1/kv/docs/$key", "1", deletes},
	{"sloppy-put-small", "put", "sloppy", "PUT /v1/kv/sloppy/$key", "1", deletes},
	{"put", "put", "docs", "PUT /v1/kv/docs/$client", "$value", 0},
	{"put-with-history", "put", "past", "PUT /v1/kv/past/$key", "$value", 0},
	{"batch-put", "batch", "docs", "POST /v1/kv/docs", `[<{"put":"$client/$i","value":$value}>]`, 0},
	{"restore", "batch", "docs", "POST /v1/kv/docs?large=true", `[{"restore":"$client","values":[{"value":$value}]}]`, 0},
	{"import", "importBucket", "docs", "POST /v1/import/docs?key_field=id", `<{"id":"$client/$i","text":$text}>`, 0},
	{"linearizable-put", "put", "registers", "PUT /v1/kv/registers/$client", "$value", 0},
	{"linearizable-patch", "patch", "registers", "PATCH /v1/kv/registers/$key", `{"n":$client}`, 0},
	{"txn-read-write", "transact", "registers", "POST /v1/txn", `[{"bucket":"registers","put":"small/$client","value":1},{"bucket":"registers","get":"$key"}]`, returnsValues},
	{"linearizable-put-small", "put", "registers", "PUT /v1/kv/registers/$key", "1", deletes},
	{"txn-write", "transact", "registers", "POST /v1/txn", `[<{"bucket":"registers","put":"$client/$i","value":$value}>]`, 0},

	{"UpdateItem", "UpdateItem", "items", "", `{"TableName":"items","Key":` + storedKey + `,"UpdateExpression":"ADD n :n","ExpressionAttributeValues":{":n":{"N":"1"}},"ReturnValues":"ALL_NEW"}`, returnsValues},
	{"DeleteItem", "DeleteItem", "items", "", `{"TableName":"items","Key":` + storedKey + `,"ReturnValues":"ALL_OLD"}`, deletes},
	{"PutItem", "PutItem", "items", "", `{"TableName":"items","Item":` + newItem + `}`, 0},
	{"BatchWriteItem", "BatchWriteItem", "items", "", `{"RequestItems":{"items":[<{"PutRequest":{"Item":` + newItem + `}}>]}}`, 0},
	{"TransactWriteItems", "TransactWriteItems", "items", "", `{"TransactItems":[<{"Put":{"TableName":"items","Item":` + newItem + `}}>]}`, 0},
}

// listLimits holds the limits of the rows that cannot take as much as a batch.
var listLimits = map[string]struct{ elements, bytes int }{
	"txn-read":           {api.MaxTxnOperations, api.MaxTxnReadBytes},
	"txn-write":          {api.MaxTxnOperations, api.MaxTxnWriteBytes},
	"BatchGetItem":       {100, 16 << 20},
	"BatchWriteItem":     {25, 16 << 20},
	"TransactGetItems":   {100, 4 << 20},
	"TransactWriteItems": {100, 4 << 20},
}

// carryNoValues lists the operations that need no row.
const carryNoValues = `
	listBuckets getBucket putBucket patchBucket deleteBucket advice
	caCertificate whoAmI getTicket listUsers getUser addUser setUser removeUser newPassword
	cluster clusterHealth ring cancelChange limitRing readOnly setReadOnly clearReadOnly safeToStop history events
	recordBackup restoreHistory backupSecret sealUsers unsealUsers getLineage advanceLineage listBackups keepBackup deleteBackup
	listJobs getJob cancelJob openTxnLog renewTxnLog closeTxnLog
	hints pauseHints tombstones node acceptLoss
	home console livez readyz metrics reference openapi problem profile
	CreateTable UpdateTable DeleteTable UpdateTimeToLive TagResource UntagResource DescribeTable ListTables
	DescribeTimeToLive ListTagsOfResource DescribeContinuousBackups DescribeEndpoints DescribeLimits
	UpdateContinuousBackups RestoreTableToPointInTime
`

// startMaintenance lists the operations with which an admin makes the nodes move values themselves.
// Their requests and responses carry none.
const startMaintenance = "startBackup startRestore startUndo changeRing repair"

func TestEveryRouteHasARow(t *testing.T) {
	// httpapi.TestDocumentHasEveryRoute ties the document to the router.
	routes := findAll(t, "../../../httpapi/openapi.json", `"operationId": *"([^"]+)"`)
	dynamoDB := findAll(t, "../../../httpapi/dynamodb/operations.go", `\{"(\w+)", "\w+",`)
	served := slices.Concat(routes, dynamoDB)

	listed := strings.Fields(carryNoValues + startMaintenance)
	for _, r := range rows {
		listed = append(listed, r.operation)
	}
	assert.Subset(t, listed, served, "add the operation to rows, or to carryNoValues")
	assert.Subset(t, served, listed, "the operation no longer exists")
}

// findAll returns the first group of each match in a file.
func findAll(t *testing.T, file, pattern string) []string {
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	var found []string
	for _, match := range regexp.MustCompile(pattern).FindAllSubmatch(text, -1) {
		found = append(found, string(match[1]))
	}
	return found
}
