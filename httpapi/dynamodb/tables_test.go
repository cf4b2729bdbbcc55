package dynamodb_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/poll"
)

const (
	tableARN  = `"ResourceArn":"arn:aws:dynamodb:eu-west-1:123456789012:table/$T"`
	enableTTL = `"TimeToLiveSpecification":{"Enabled":true,"AttributeName":"expires"}`
)

func createIndex(attribute string) string {
	name, _, _ := strings.Cut(attribute, ":")
	return attributes(attribute) + `,"GlobalSecondaryIndexUpdates":[{"Create":` + index("by-"+name, "ALL", name) + `}]`
}

// global returns the field GlobalSecondaryIndexes.
func global(indexes ...string) string {
	return `"GlobalSecondaryIndexes":[` + strings.Join(indexes, ",") + "]"
}

func wantContains(t testing.TB, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		assert.Contains(t, text, part)
	}
}

func TestTableLifeCycle(t *testing.T) {
	c := newClient(t)
	c.fails("DescribeTable", "", "ResourceNotFoundException", c.table)
	c.ok("CreateTable", attributes("pk:S")+","+keySchema("pk")+`,"ProvisionedThroughput":{"ReadCapacityUnits":3,"WriteCapacityUnits":4},"DeletionProtectionEnabled":true,"Tags":[{"Key":"a","Value":"1"}]`)
	c.via(1).ok("PutItem", `"Item":{"pk":{"S":"a"}}`)
	wantContains(t, c.via(2).ok("DescribeTable", ""), `"TableStatus":"ACTIVE"`, `"WriteCapacityUnits":4`, `"BillingMode":"PROVISIONED"`, keySchema("pk"))
	wantContains(t, c.ok("ListTables", `"Limit":1,"ExclusiveStartTableName":"`+c.table[:len(c.table)-1]+`"`), `"TableNames":["table`)
	c.fails("CreateTable", simpleTable, "ResourceInUseException", "already exists")

	c.ok("TagResource", tableARN+`,"Tags":[{"Key":"b","Value":"+2"}]`)
	c.ok("UntagResource", tableARN+`,"TagKeys":["a"]`)
	c.via(1).want("ListTagsOfResource", tableARN, `{"Tags":[{"Key":"b","Value":"+2"}]}`)

	c.invalid("DeleteTable", "", "protected against deletion")
	wantContains(t, c.native(http.MethodDelete, "/v1/buckets/$T?drop=true", "").body, "protected against deletion")
	wantContains(t, c.ok("UpdateTable", `"BillingMode":"PAY_PER_REQUEST","DeletionProtectionEnabled":false`), `"WriteCapacityUnits":0`)
	wantContains(t, c.ok("DeleteTable", ""), "DELETING")
	c.via(1).fails("GetItem", keyA, "ResourceNotFoundException", "Requested resource not found")
	c.fails("DescribeContinuousBackups", "", "TableNotFoundException", c.table)

	wantContains(t, c.call("DescribeEndpoints", "").body, c.cluster.nodes[0].HTTPAddr())
	wantContains(t, c.call("DescribeLimits", "").body, "TableMaxReadCapacityUnits")
}

func TestInvalidTablesAreNotCreated(t *testing.T) {
	c := newClient(t)
	manyAttributes := []string{"pk:S"}
	var manyIndexes []string
	for i := range 21 {
		manyAttributes = append(manyAttributes, fmt.Sprintf("a%d:S", i))
		manyIndexes = append(manyIndexes, index(fmt.Sprint("index", i), "ALL", fmt.Sprint("a", i)))
	}
	for definition, message := range map[string]string{
		attributes("pk:S") + "," + keySchema("pk"):                                           "needs ProvisionedThroughput",
		tableWith(attributes("pk:S", "x:S"), keySchema("pk")):                                "only the key attributes",
		tableWith(attributes("pk:S"), keySchema("pk", "sk")):                                 "not defined",
		tableWith(attributes("pk:BOOL"), keySchema("pk")):                                    "[B, N, S]",
		tableWith(attributes(manyAttributes...), keySchema("pk"), global(manyIndexes...)):    "limit of 20",
		simpleTable + "," + global(index("twice", "ALL", "pk"), index("twice", "ALL", "pk")): "Duplicate index name",
		simpleTable + "," + global(index("none", "INCLUDE", "pk")):                           "NonKeyAttributes",
		sortedTable + `,"LocalSecondaryIndexes":[` + index("other", "ALL", "sk", "pk") + `]`: "same partition key",
		simpleTable + `,"StreamSpecification":{"StreamEnabled":true}`:                        "rondo watch",
		simpleTable + `,"SSESpecification":{"Enabled":true}`:                                 "encrypted disks",
		simpleTable + `,"Colour":"red"`:                                                      "Colour",
	} {
		c.invalid("CreateTable", definition, message)
	}
	c.fails("DescribeTable", "", "ResourceNotFoundException", "")

	c.nativeOK(http.MethodPut, "/v1/kv/$T/k", "v")
	c.fails("CreateTable", simpleTable, "ResourceInUseException", "has held a key")
}

// concurrently runs count functions, and returns when all have.
func concurrently(count int, run func(i int)) {
	var group sync.WaitGroup
	for i := range count {
		group.Go(func() { run(i) })
	}
	group.Wait()
}

func TestConcurrentTableChanges(t *testing.T) {
	c := newClient(t)
	var winners atomic.Int32
	concurrently(3, func(i int) {
		name := fmt.Sprint("key", i)
		r := c.via(i).try("CreateTable", tableWith(attributes(name+":S"), keySchema(name)))
		if r.status == http.StatusOK {
			winners.Add(1)
			wantContains(t, c.via(i+1).try("DescribeTable", "").body, keySchema(name))
		} else if r.errorType() != "ResourceInUseException" {
			t.Errorf("CreateTable: got %s, want ResourceInUseException", r.body)
		}
	})
	require.EqualValues(t, 1, winners.Load(), "requests that created the table")

	concurrently(3, func(i int) {
		r := c.via(i).try("UpdateTable", createIndex(fmt.Sprintf("a%d:S", i)))
		assert.Equal(t, http.StatusOK, r.status, "UpdateTable: %s", r.body)
	})
	wantContains(t, c.ok("DescribeTable", ""), "by-a0", "by-a1", "by-a2")
	wantContains(t, c.nativeOK(http.MethodGet, "/v1/buckets/$T", ""), `"index":["a0","a1","a2"]`)
}

func TestIndexOnExistingItems(t *testing.T) {
	c := newTable(t, simpleTable)
	c.ok("PutItem", `"Item":{"pk":{"S":"a"},"g":{"S":"1"}}`)
	c.ok("PutItem", `"Item":{"pk":{"S":"b"},"g":{"N":"1"}}`)
	wantContains(t, c.ok("UpdateTable", createIndex("g:S")), `"IndexStatus":"CREATING"`)
	c.await("an active index", func() error {
		table := c.ok("DescribeTable", "")
		return poll.Expect(strings.Contains(table, `"IndexStatus":"ACTIVE"`), "got %s", table)
	})

	// The item with the other type sorts first in the field index, and must not use up the page.
	c.want("Query", `"IndexName":"by-g","Limit":1,"KeyConditionExpression":"g = :g","ExpressionAttributeValues":{":g":{"S":"1"}}`,
		`{"Items":[{"pk":{"S":"a"},"g":{"S":"1"}}],"Count":1,"ScannedCount":1,"LastEvaluatedKey":{"pk":{"S":"a"},"g":{"S":"1"}}}`)

	const remove = `"GlobalSecondaryIndexUpdates":[{"Delete":{"IndexName":"by-g"}}]`
	c.ok("UpdateTable", remove)
	c.fails("UpdateTable", remove, "ResourceNotFoundException", "by-g")
	assert.NotContains(t, c.nativeOK(http.MethodGet, "/v1/buckets/$T", ""), `"index"`, "the field index remains")
}

func TestRecreatedTableHasNoOldItems(t *testing.T) {
	c := newTable(t, simpleTable)
	var stop atomic.Bool
	var written atomic.Int64
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stop.Store(true)
	for i := range 3 {
		writers.Go(func() {
			for !stop.Load() {
				c.via(i).try("UpdateItem", keyA+`,"UpdateExpression":"ADD n :one",`+one)
				c.via(i).try("PutItem", fmt.Sprintf(`"Item":{"pk":{"S":"%d"}}`, written.Add(1)))
			}
		})
	}
	c.await("writes", func() error {
		count := written.Load()
		return poll.Expect(count > 6, "got %d, want more than 6", count)
	})

	c.via(1).ok("DeleteTable", "")
	c.via(2).ok("CreateTable", tableWith(attributes("id:N"), keySchema("id")))
	stop.Store(true)
	writers.Wait()
	wantContains(t, c.nativeOK(http.MethodGet, "/v1/kv/$T", ""), `"keys":[]`)
}

// withExpiry returns an item whose TTL attribute has a type, and a time relative to now.
func withExpiry(id int, attributeType string, offset time.Duration) string {
	return fmt.Sprintf(`"Item":{"pk":{"S":"%d"},"id":{"N":"%[1]d"},"expires":{%q:"%d"}}`, id, attributeType, time.Now().Add(offset).Unix())
}

func TestTimeToLiveWithANodeDown(t *testing.T) {
	t.Parallel()
	own := newOwnCluster(t)
	require.NoError(t, own.cluster.stopNode(2))

	// With this many tables, the stopped node would almost certainly be responsible for one.
	var tables []client
	for range 8 {
		c := own.withNewName()
		c.ok("CreateTable", simpleTable)
		c.ok("PutItem", withExpiry(1, "N", -time.Minute))
		c.ok("PutItem", withExpiry(2, "N", time.Hour))
		c.ok("PutItem", withExpiry(3, "N", -6*365*24*time.Hour))
		c.ok("PutItem", withExpiry(4, "S", -time.Minute))
		c.want("DescribeTimeToLive", "", `{"TimeToLiveDescription":{"TimeToLiveStatus":"DISABLED"}}`)
		c.want("UpdateTimeToLive", enableTTL, "{"+enableTTL+"}")
		tables = append(tables, c)
	}
	for _, c := range tables {
		remaining := func() []int { return slices.Sorted(slices.Values(ids(c.readAll("Scan", "")))) }
		c.await("an item to expire", func() error {
			items := remaining()
			return poll.Expect(len(items) < 4, "got %v", items)
		})
		assert.Equal(t, []int{2, 3, 4}, remaining())
	}

	c := tables[0]
	c.invalid("UpdateTimeToLive", enableTTL, "already enabled")
	c.ok("DeleteTable", "")
}
