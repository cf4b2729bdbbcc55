package dynamodb_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/race"
)

const (
	keyA = `"Key":{"pk":{"S":"a"}}`
	one  = `"ExpressionAttributeValues":{":one":{"N":"1"}}`
)

func TestItemsOfAllTypes(t *testing.T) {
	c := newTable(t, simpleTable)
	const all = `{"pk":{"S":"a"},"s":{"S":"\u0000é\n"},"empty":{"S":""},"n":{"N":"-1.5"},"b":{"B":"AP8="},"none":{"B":""},"t":{"BOOL":true},"z":{"NULL":true},
		"l":{"L":[{"S":"\u0000SS"},{"L":[]}]},"m":{"M":{"a.b":{"M":{}}}},"ss":{"SS":["","x"]},"ns":{"NS":["2","10"]},"bs":{"BS":["AA==","/w=="]}}`
	c.want("GetItem", keyA, `{}`)
	c.via(1).want("PutItem", `"Item":`+all, `{}`)
	c.via(2).want("GetItem", keyA, `{"Item":`+all+`}`)
	c.want("GetItem", keyA+`,"ProjectionExpression":"nothing"`, `{"Item":{}}`)
	c.want("GetItem", keyA+`,"AttributesToGet":["n"],"ReturnConsumedCapacity":"TOTAL"`, `{"Item":{"n":{"N":"-1.5"}},"ConsumedCapacity":{"TableName":"$T","CapacityUnits":0.5}}`)
	c.want("DeleteItem", keyA+`,"ReturnValues":"ALL_OLD"`, `{"Attributes":`+all+`}`)
	c.want("DeleteItem", keyA+`,"ReturnValues":"ALL_OLD"`, `{}`)
}

func TestEqualNumbersAreOneKey(t *testing.T) {
	c := newTable(t, tableWith(attributes("pk:N", "sk:N"), keySchema("pk", "sk")))
	c.ok("PutItem", `"Item":{"pk":{"N":"1.0"},"sk":{"N":"-0"}}`)
	c.want("GetItem", `"Key":{"pk":{"N":"10e-1"},"sk":{"N":"0.00"}}`, `{"Item":{"pk":{"N":"1"},"sk":{"N":"0"}}}`)
}

func TestUpdateItem(t *testing.T) {
	c := newTable(t, simpleTable)

	// An update that only removes does not create the item, and a condition sees no key.
	c.want("UpdateItem", keyA+`,"UpdateExpression":"REMOVE x, prefs.theme, l[0]","ReturnValues":"ALL_NEW"`, `{}`)
	c.want("GetItem", keyA, `{}`)
	c.fails("UpdateItem", keyA+`,"ConditionExpression":"attribute_exists(pk)"`, "ConditionalCheckFailedException", "The conditional request failed")
	c.want("UpdateItem", keyA+`,"ReturnValues":"ALL_NEW"`, `{"Attributes":{"pk":{"S":"a"}}}`)

	add := keyA + `,"UpdateExpression":"ADD n :one",` + one
	c.want("UpdateItem", add+`,"ReturnValues":"UPDATED_OLD"`, `{}`)
	c.want("UpdateItem", add+`,"ReturnValues":"UPDATED_OLD"`, `{"Attributes":{"n":{"N":"1"}}}`)
	c.via(1).want("UpdateItem", add+`,"ReturnValues":"UPDATED_NEW"`, `{"Attributes":{"n":{"N":"3"}}}`)
	c.via(2).want("UpdateItem", add+`,"ReturnValues":"ALL_OLD"`, `{"Attributes":{"pk":{"S":"a"},"n":{"N":"3"}}}`)
	c.want("UpdateItem", keyA+`,"AttributeUpdates":{"n":{"Action":"ADD","Value":{"N":"1"}}},"Expected":{"n":{"Value":{"N":"4"}}},"ReturnValues":"ALL_NEW"`, `{"Attributes":{"pk":{"S":"a"},"n":{"N":"5"}}}`)

	failing := add + `,"ConditionExpression":"n = :one","ReturnValuesOnConditionCheckFailure":"ALL_OLD"`
	c.fails("UpdateItem", failing, "ConditionalCheckFailedException", `"Item":{"n":{"N":"5"},"pk":{"S":"a"}}`)

	// An item can be created again under the tombstone of its predecessor.
	c.ok("DeleteItem", keyA)
	c.want("UpdateItem", add+`,"ConditionExpression":"attribute_not_exists(pk)","ReturnValues":"UPDATED_NEW"`, `{"Attributes":{"n":{"N":"1"}}}`)
}

func TestItemCollectionMetrics(t *testing.T) {
	const (
		size    = `,"ReturnItemCollectionMetrics":"SIZE"`
		first   = `{"pk":{"S":"a"},"sk":{"N":"1"}}`
		second  = `{"pk":{"S":"a"},"sk":{"N":"2"}}`
		batch   = `"RequestItems":{"$T":[{"PutRequest":{"Item":` + first + `}},{"DeleteRequest":{"Key":` + second + `}}]}`
		metrics = `{"ItemCollectionKey":{"pk":{"S":"a"}},"SizeEstimateRangeGB":[0,1]}`
	)
	c := newTable(t, tableWith(attributes("pk:S", "sk:N", "g:S"), keySchema("pk", "sk"), `"LocalSecondaryIndexes":[`+index("local", "ALL", "pk", "g")+`]`))
	c.want("PutItem", `"Item":`+first+size, `{"ItemCollectionMetrics":`+metrics+`}`)
	c.want("UpdateItem", `"Key":`+first+size, `{"ItemCollectionMetrics":`+metrics+`}`)
	c.want("BatchWriteItem", batch+size, `{"ItemCollectionMetrics":{"$T":[`+metrics+`]},"UnprocessedItems":{}}`)

	withoutIndex := newTable(t, sortedTable)
	withoutIndex.want("PutItem", `"Item":`+first+size, `{}`)
	withoutIndex.want("BatchWriteItem", batch+size, `{"UnprocessedItems":{}}`)
}

func nestedList(levels int) string {
	return strings.Repeat(`{"L":[`, levels-1) + `{"N":"1"}` + strings.Repeat("]}", levels-1)
}

// itemOfSize returns an item with the one-byte partition key "a" that has so many bytes.
func itemOfSize(bytes int) string {
	return `{"pk":{"S":"a"},"v":{"S":"` + strings.Repeat("x", bytes-len("pkav")) + `"}}`
}

func TestLargestItems(t *testing.T) {
	race.SkipSlow(t)
	c := newTable(t, simpleTable)
	c.want("PutItem", `"Item":`+itemOfSize(400<<10)+`,"ReturnConsumedCapacity":"TOTAL"`, `{"ConsumedCapacity":{"TableName":"$T","CapacityUnits":400}}`)
	c.invalid("UpdateItem", keyA+`,"UpdateExpression":"SET n = :one",`+one, "Item size to update has exceeded")

	c.ok("PutItem", `"Item":{"pk":{"S":"a"},"l":`+nestedList(32)+`}`)
	c.invalid("UpdateItem", keyA+`,"UpdateExpression":"SET l[1] = l"`, "32 levels")
}

func TestRefusalsWriteNothing(t *testing.T) {
	c := newTable(t, tableWith(attributes("pk:S", "g:S"), keySchema("pk"), `"GlobalSecondaryIndexes":[`+index("byG", "ALL", "g")+`]`))
	const existing = `{"pk":{"S":"a"},"big":{"N":"1e100"}}`
	c.ok("PutItem", `"Item":`+existing)

	put := func(attribute string) string { return `"Item":{"pk":{"S":"a"},` + attribute + `}` }
	update := func(expression string) string { return keyA + `,"UpdateExpression":"` + expression + `",` + one }
	putRequest := func(key string) string { return `{"PutRequest":{"Item":{"pk":{"S":"` + key + `"}}}}` }
	batch := func(requests ...string) string { return `"RequestItems":{"$T":[` + strings.Join(requests, ",") + `]}` }
	var tooMany []string
	for i := range 26 {
		tooMany = append(tooMany, putRequest(fmt.Sprint(i)))
	}

	for _, test := range []struct{ operation, fields, message string }{
		{"PutItem", `"Item":{}`, "Missing the key"},
		{"PutItem", `"Item":{"pk":{"S":""}}`, "empty string value"},
		{"PutItem", `"Item":{"pk":{"N":"1"}}`, "Type mismatch"},
		{"PutItem", `"Item":{"pk":{"S":"` + strings.Repeat("k", 2049) + `"}}`, "limit is 2048"},
		{"PutItem", `"Item":` + itemOfSize(400<<10+1), "Item size"},
		{"PutItem", put(`"l":` + nestedList(33)), "32 levels"},
		{"PutItem", put(`"g":{"S":""}`), "IndexName: byG"},
		{"PutItem", put(`"g":{"N":"1"}`), "IndexName: byG"},
		{"PutItem", put(`"s":{"SS":[]}`), "may not be empty"},
		{"PutItem", put(`"s":{"NS":["1","1.0"]}`), "duplicates"},
		{"PutItem", put(`"":{"N":"1"}`), "Empty attribute name"},
		{"PutItem", put(`"x":{"N":"1"}`) + `,"ReturnValues":"ALL_NEW"`, "NONE or ALL_OLD"},
		{"PutItem", put(`"x":{"N":"1"}`) + `,"Colour":"red"`, "unknown parameter"},
		{"PutItem", put(`"x":{"N":"1"}`) + "," + one, "unused"},
		{"PutItem", put(`"x":{"N":"1"}`) + `,"ExpressionAttributeNames":{}`, "must not be empty"},
		{"DeleteItem", `"Key":{"pk":{"S":"a"},"x":{"N":"1"}}`, "does not match the schema"},
		{"DeleteItem", keyA + `,"Expected":{"x":{"Exists":false}},"ConditionExpression":"attribute_not_exists(x)"`, "non-expression"},
		{"UpdateItem", update("SET x = :one REMOVE pk"), "part of the key"},
		{"UpdateItem", update("SET x = :one, a.b = :one"), "invalid for update"},
		{"UpdateItem", update("SET x = :one, g = :one"), "IndexName: byG"},
		{"UpdateItem", update("SET x = :one ADD big :one"), "38 significant digits"},
		{"BatchWriteItem", batch(putRequest("b"), putRequest("")), "empty string value"},
		{"BatchWriteItem", batch(putRequest("b"), `{"DeleteRequest":{"Key":{"pk":{"S":"b"}}}}`), "duplicates"},
		{"BatchWriteItem", batch(putRequest("b"), `{}`), "either a PutRequest or a DeleteRequest"},
		{"BatchWriteItem", batch(tooMany...), "less than or equal to 25"},
		{"BatchWriteItem", batch(), "greater than or equal to 1"},
	} {
		c.invalid(test.operation, test.fields, test.message)
	}
	c.fails("BatchWriteItem", `"RequestItems":{"$T":[`+putRequest("b")+`],"missing":[`+putRequest("b")+`]}`, "ResourceNotFoundException", "Requested resource not found")
	c.fails("PutItem", put(`"x":{"N":1}`), "SerializationException", "expected a string")
	c.fails("ExecuteTransaction", "", "UnknownOperationException", "TransactWriteItems")
	c.fails("ExecuteStatement", `"Statement":"DELETE FROM $T"`, "UnknownOperationException", "PartiQL")
	c.fails("GetRecords", "", "UnknownOperationException", "rondo watch")
	c.fails("Frobnicate", "", "UnknownOperationException", "Frobnicate")

	c.want("Scan", "", `{"Count":1,"ScannedCount":1,"Items":[{"pk":{"S":"a"},"big":{"N":"1`+strings.Repeat("0", 100)+`"}}]}`)
}

func TestBatches(t *testing.T) {
	c := newTable(t, simpleTable)
	other := newTable(t, sortedTable).table
	c.ok("PutItem", `"Item":{"pk":{"S":"gone"}}`)
	c.want("BatchWriteItem", `"ReturnConsumedCapacity":"TOTAL","RequestItems":{
		"$T":[{"PutRequest":{"Item":{"pk":{"S":"a"},"v":{"S":"}"}}}},{"DeleteRequest":{"Key":{"pk":{"S":"gone"}}}}],
		"`+other+`":[{"PutRequest":{"Item":{"pk":{"S":"a"},"sk":{"N":"1"}}}}]}`,
		`{"UnprocessedItems":{},"ConsumedCapacity":[{"TableName":"$T","CapacityUnits":2},{"TableName":"`+other+`","CapacityUnits":1}]}`)
	c.via(1).want("BatchGetItem", `"RequestItems":{
		"$T":{"Keys":[{"pk":{"S":"gone"}},{"pk":{"S":"a"}}],"ProjectionExpression":"#v","ExpressionAttributeNames":{"#v":"v"}},
		"`+other+`":{"Keys":[{"pk":{"S":"a"},"sk":{"N":"2"}}]}}`,
		`{"Responses":{"$T":[{"v":{"S":"}"}}],"`+other+`":[]},"UnprocessedKeys":{}}`)

	var keys []string
	for i := range 101 {
		keys = append(keys, fmt.Sprintf(`{"pk":{"S":"%d"}}`, i))
	}
	get := func(keys ...string) string { return `"RequestItems":{"$T":{"Keys":[` + strings.Join(keys, ",") + `]}}` }
	c.ok("BatchGetItem", get(keys[:100]...))
	c.invalid("BatchGetItem", get(keys...), "less than or equal to 100")
	c.invalid("BatchGetItem", get(keys[0], keys[0]), "duplicates")
}

// An idle node has the memory for the largest batch, and does not throttle any part of it.
func TestLargestBatchWrite(t *testing.T) {
	effort.Require(t, effort.Full)
	c := newTable(t, simpleTable)
	binary := strings.Repeat("AAAA", 399<<10/3)
	var puts []string
	for i := range 25 {
		puts = append(puts, fmt.Sprintf(`{"PutRequest":{"Item":{"pk":{"S":"%d"},"v":{"B":"%s"}}}}`, i, binary))
	}
	response := c.ok("BatchWriteItem", `"RequestItems":{"$T":[`+strings.Join(puts, ",")+`]}`)
	assert.Zero(t, strings.Count(response, "PutRequest"), "unprocessed writes")
}

// UnprocessedKeys can be sent again as it is, until all items have been returned.
func TestBatchGetBeyondTheResponseLimit(t *testing.T) {
	effort.Require(t, effort.Full)
	c := newTable(t, simpleTable)
	want := c.putNumbered(45, `"pk":{"S":"#"},"v":{"S":"`+strings.Repeat("x", 399<<10)+`"}`)
	var keys []string
	for _, id := range want {
		keys = append(keys, fmt.Sprintf(`{"pk":{"S":"%d"}}`, id))
	}

	var got []int
	requests := 0
	remaining := `{"$T":{"ProjectionExpression":"id, #v","Keys":[` + strings.Join(keys, ",") + `],"ExpressionAttributeNames":{"#v":"v"}}}`
	for ; remaining != "{}"; requests++ {
		response := decode[struct {
			Responses       map[string][]wireItem
			UnprocessedKeys json.RawMessage
		}](t, c.ok("BatchGetItem", `"RequestItems":`+remaining))
		items := response.Responses[c.table]
		require.NotEmpty(t, items, "request %d", requests)
		require.Len(t, items[0], 2, "request %d must keep the projection", requests)
		got = append(got, ids(items)...)
		remaining = string(response.UnprocessedKeys)
	}
	assert.GreaterOrEqual(t, requests, 2)
	slices.Sort(got)
	assert.Equal(t, want, got)
}
