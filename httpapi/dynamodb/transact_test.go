package dynamodb_test

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/internal/test/race"
)

const (
	transactWrite = "TransactWriteItems"
	transactGet   = "TransactGetItems"

	mustNotExist = `"ConditionExpression":"attribute_not_exists(pk)"`
	countOnce    = `"UpdateExpression":"ADD n :one","ExpressionAttributeValues":{":one":{"N":"1"}}`
)

// actionOn returns an element of TransactItems for the item with a partition key.
func actionOn(kind, pk string, fields ...string) string {
	parameter := "Key"
	if kind == "Put" {
		parameter = "Item"
	}
	fields = append(fields, fmt.Sprintf(`"TableName":"$T",%q:{"pk":{"S":%q}}`, parameter, pk))
	return fmt.Sprintf(`{%q:{%s}}`, kind, strings.Join(fields, ","))
}

func transactItems(actions ...string) string {
	return `"TransactItems":[` + strings.Join(actions, ",") + "]"
}

func TestTransaction(t *testing.T) {
	c := newTable(t, simpleTable)
	const capacity = `,"ReturnConsumedCapacity":"TOTAL"`
	c.want(transactWrite, transactItems(actionOn("Put", "checked"), actionOn("Put", "deleted")), `{}`)
	c.via(1).want(transactWrite, transactItems(
		actionOn("ConditionCheck", "checked", `"ConditionExpression":"attribute_exists(pk)"`),
		actionOn("Delete", "deleted"),
		actionOn("Update", "counter", countOnce),
	)+capacity, `{"ConsumedCapacity":[{"TableName":"$T","CapacityUnits":6,"WriteCapacityUnits":6}]}`)

	c.want(transactWrite, transactItems(actionOn("Delete", "missing", mustNotExist)), `{}`)
	canceled := c.try(transactWrite, transactItems(
		actionOn("Put", "deleted"),
		actionOn("Delete", "checked", mustNotExist),
		actionOn("Update", "counter", countOnce, mustNotExist, `"ReturnValuesOnConditionCheckFailure":"ALL_OLD"`),
	))
	assert.JSONEq(t, `{"__type":"com.amazonaws.dynamodb.v20120810#TransactionCanceledException",
		"Message":"Transaction cancelled, please refer cancellation reasons for specific reasons [None, ConditionalCheckFailed, ConditionalCheckFailed]",
		"CancellationReasons":[
			{"Code":"None"},
			{"Code":"ConditionalCheckFailed","Message":"The conditional request failed"},
			{"Code":"ConditionalCheckFailed","Message":"The conditional request failed","Item":{"pk":{"S":"counter"},"n":{"N":"1"}}}]}`, canceled.body)
	c.fails(transactWrite, transactItems(actionOn("Put", "deleted"), actionOn("Update", "counter", `"UpdateExpression":"SET n = nothing"`)),
		"TransactionCanceledException", "[None, ValidationError]")

	c.via(2).want(transactGet, transactItems(actionOn("Get", "checked"), actionOn("Get", "deleted"), actionOn("Get", "counter", `"ProjectionExpression":"n"`))+capacity,
		`{"Responses":[{"Item":{"pk":{"S":"checked"}}},{},{"Item":{"n":{"N":"1"}}}],
		  "ConsumedCapacity":[{"TableName":"$T","CapacityUnits":6,"ReadCapacityUnits":6}]}`)
}

func TestInvalidTransaction(t *testing.T) {
	c := newTable(t, simpleTable)
	first := actionOn("Put", "first")
	for action, message := range map[string]string{
		`{}`:                            "can only contain one of",
		`{"Put":{},"Delete":{}}`:        "can only contain one of",
		actionOn("Get", "k"):            "unknown parameter",
		actionOn("Delete", "first"):     "multiple operations on one item",
		actionOn("ConditionCheck", "k"): "needs a ConditionExpression",
		actionOn("Update", "k"):         "needs an UpdateExpression",

		actionOn("Update", "k", `"UpdateExpression":"REMOVE pk"`): "part of the key",
		actionOn("Put", "k", `"ReturnValues":"ALL_OLD"`):          "unknown parameter",
	} {
		c.invalid(transactWrite, transactItems(first, action), message)
		c.invalid(transactWrite, transactItems(first, action), "(in TransactItems[1])")
	}
	c.fails(transactWrite, transactItems(first, strings.ReplaceAll(first, "$T", "missing")), "ResourceNotFoundException", "Requested resource not found")
	c.invalid(transactWrite, transactItems(first, `{"Put":{"TableName":"$T"}}`), "key")
	c.invalid(transactWrite, transactItems(), "greater than or equal to 1")
	c.invalid(transactWrite, transactItems(first)+`,"ClientRequestToken":""`, "ClientRequestToken")
	c.invalid(transactGet, transactItems(first), "unknown parameter")
	c.nativeFails(http.MethodPost, "/v1/txn", `[{"bucket":"$T","put":"k/","value":1}]`, http.StatusBadRequest, "not a valid item")

	var many, large []string
	for i := range 101 {
		many = append(many, actionOn("Put", fmt.Sprint(i)))
	}
	for i := range 11 {
		large = append(large, fmt.Sprintf(`{"Put":{"TableName":"$T","Item":{"pk":{"S":"%d"},"v":{"S":"%s"}}}}`, i, strings.Repeat("x", 400_000)))
	}
	c.invalid(transactWrite, transactItems(many...), "less than or equal to 100")
	c.invalid(transactWrite, transactItems(large...), "larger than 4 MB")
	assert.Empty(t, c.readAll("Scan", ""))

	// The token does not count as an action.
	c.ok(transactWrite, transactItems(many[:100]...)+`,"ClientRequestToken":"$T"`)
}

func TestInvalidKeyCancelsTransaction(t *testing.T) {
	c := newTable(t, simpleTable)
	const canceled = "TransactionCanceledException"
	c.fails(transactWrite, transactItems(`{"Put":{"TableName":"$T","Item":{"pk":{"N":"7"}}}}`, actionOn("Put", "a")), canceled, "[ValidationError, None]")
	c.fails(transactGet, transactItems(actionOn("Get", "a"), `{"Get":{"TableName":"$T","Key":{}}}`), canceled, "[None, ValidationError]")
	c.invalid(transactWrite, transactItems(actionOn("Put", "")), "empty string")
	assert.Empty(t, c.readAll("Scan", ""))
}

func TestTransactionSizeIsThatOfItsItems(t *testing.T) {
	if race.Enabled {
		t.Skip("SKIPPED under the race detector: 4 MB then take longer than the timeout, which this API cannot raise; go test without -race runs this")
	}
	c := newTable(t, simpleTable)
	for _, value := range []string{`{"B":"` + strings.Repeat("AAAA", 130_000) + `"}`, `{"S":"` + strings.Repeat(`a\"b`, 130_000) + `"}`} {
		var puts []string
		for i := range 10 {
			puts = append(puts, fmt.Sprintf(`{"Put":{"TableName":"$T","Item":{"pk":{"S":"%d"},"v":%s}}}`, i, value))
		}
		c.ok(transactWrite, transactItems(puts...))

		update := actionOn("Update", "u", `"UpdateExpression":"SET v = :v","ExpressionAttributeValues":{":v":`+value+`}`)
		c.invalid(transactWrite, transactItems(append(puts, update)...), "larger than 4 MB")
	}
}

// The request has 16 KB, and each update builds an item of 2.5 MB.
func TestTransactionStopsBuildingItemsAtItsLimit(t *testing.T) {
	c := newTable(t, simpleTable)
	var assignments []string
	for i := range 140 {
		assignments = append(assignments, fmt.Sprintf("a%d=:v", i))
	}
	list := strings.Repeat(`{"N":"1e125"},`, 139) + `{"N":"1e125"}`
	grow := fmt.Sprintf(`"UpdateExpression":"SET %s","ExpressionAttributeValues":{":v":{"L":[%s]}}`, strings.Join(assignments, ","), list)
	actions := []string{actionOn("Update", "a", grow), actionOn("Update", "b", grow), actionOn("Update", "c", grow), actionOn("Update", "e", grow)}

	c.invalid(transactWrite, transactItems(actions...), "its updated items have more than that")
	actions = append(actions, actionOn("Update", "d", grow, `"ConditionExpression":"attribute_exists(pk)"`))
	c.fails(transactWrite, transactItems(actions...), "TransactionCanceledException", "[None, None, None, None, ConditionalCheckFailed]")
	assert.Empty(t, c.readAll("Scan", ""))
}

func TestClientRequestToken(t *testing.T) {
	c := newTable(t, simpleTable)
	const token = `,"ClientRequestToken":"$T"`
	request := transactItems(actionOn("Update", "counter", countOnce), actionOn("Put", "marker", mustNotExist)) + token

	// A canceled transaction does not use up its token.
	c.ok("PutItem", `"Item":{"pk":{"S":"marker"}}`)
	c.fails(transactWrite, request, "TransactionCanceledException", "[None, ConditionalCheckFailed]")
	c.ok("DeleteItem", `"Key":{"pk":{"S":"marker"}}`)

	var duplicates sync.WaitGroup
	for node := range 3 {
		duplicates.Go(func() { assert.JSONEq(t, `{}`, c.via(node).try(transactWrite, request).body) })
	}
	duplicates.Wait()
	reordered := strings.Replace(request, countOnce, `"ExpressionAttributeValues": {":one": {"N": "1"}}, "UpdateExpression": "ADD n :one"`, 1)
	c.want(transactWrite, reordered+`,"ReturnConsumedCapacity":"TOTAL"`, `{"ConsumedCapacity":[{"TableName":"$T","CapacityUnits":4,"ReadCapacityUnits":4}]}`)

	for old, replacement := range map[string]string{
		`"N":"1"`: `"N":"2"`, "ADD n": "ADD m", "counter": "other", "_not_": "_", `"Item":{`: `"Item":{"v":{"N":"1"},`,
	} {
		c.fails(transactWrite, strings.Replace(request, old, replacement, 1), "IdempotentParameterMismatchException", "ClientRequestToken")
	}

	// Each user has its own tokens.
	c.asUser("write $T").ok(transactWrite, transactItems(actionOn("Update", "counter", countOnce))+token)
	c.want("GetItem", `"Key":{"pk":{"S":"counter"}}`, `{"Item":{"pk":{"S":"counter"},"n":{"N":"2"}}}`)
}

func TestTransactionGrants(t *testing.T) {
	admin := newTable(t, simpleTable)
	owner := admin.asUser("write $T/mine/")
	reader := admin.asUser("read $T")
	check := actionOn("ConditionCheck", "theirs", mustNotExist)

	owner.fails(transactWrite, transactItems(actionOn("Put", "mine"), check), "AccessDeniedException", "may not read")
	owner.fails(transactGet, transactItems(actionOn("Get", "mine"), actionOn("Get", "theirs")), "AccessDeniedException", "may not read")
	reader.fails(transactWrite, transactItems(check, actionOn("Put", "mine")), "AccessDeniedException", "may not write")
	reader.ok(transactWrite, transactItems(check))
	owner.ok(transactWrite, transactItems(actionOn("Put", "mine", mustNotExist)))

	for _, record := range []string{"key=mine/ outcome=ok", "key=theirs/ outcome=permission_denied"} {
		admin.await("the audit record", func() error {
			return poll.Expect(strings.Contains(admin.cluster.log.String(), `DynamoDB.TransactWriteItems" bucket=`+admin.table+" "+record), "%s is missing", record)
		})
	}
}
