package dynamodb_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestMessagesBeginWithDynamoDBsPhrase(t *testing.T) {
	c := newTable(t, simpleTable)
	const invalid = "One or more parameter values were invalid: "
	put := func(attribute string) string { return `"Item":{"pk":{"S":"a"},` + attribute + `}` }
	for _, test := range []struct{ operation, fields, phrase string }{
		{"UpdateItem", keyA + `,"UpdateExpression":"SET n = n + :one",` + one, "The provided expression refers to an attribute that does not exist in the item"},
		{"UpdateItem", keyA + `,"UpdateExpression":"SET"`, "Invalid UpdateExpression: Syntax error"},
		{"PutItem", put(`"n":{"N":"one"}`), "The parameter cannot be converted to a numeric value: one"},
		{"PutItem", `"Item":{"other":{"S":"a"}}`, invalid + "Missing the key pk in the item"},
		{"PutItem", `"Item":{"pk":{"N":"1"}}`, invalid + "Type mismatch for key pk expected: S actual: N"},
		{"Scan", `"Limit":0`, "1 validation error detected: Value '0' at 'limit' failed to satisfy constraint"},
	} {
		message := decode[struct{ Message string }](t, c.try(test.operation, test.fields).body).Message
		if !strings.HasPrefix(message, test.phrase) {
			t.Errorf("%s %.100s:\n got %q\nwant the prefix %q", test.operation, test.fields, message, test.phrase)
		}
	}
}

func TestMessagesThatApplicationsCompareAreExact(t *testing.T) {
	c := newTable(t, simpleTable).withHeader("Traceparent", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")
	for _, test := range []struct{ operation, fields, message string }{
		{"UpdateItem", keyA + `,"UpdateExpression":"SET prefs.theme = :one",` + one, "The document path provided in the update expression is invalid for update"},
		{"PutItem", `"Item":{"pk":{"S":"a"},"s":{"S":"` + strings.Repeat("x", 410_000) + `"}}`, "Item size has exceeded the maximum allowed size"},
		{"GetItem", `"Key":{"other":{"S":"a"}}`, "The provided key element does not match the schema"},
		{"GetItem", `"Key":{"pk":{"N":"1"}}`, "The provided key element does not match the schema"},
		{"BatchGetItem", `"RequestItems":{"absent":{"Keys":[{}]}}`, "Requested resource not found"},
		{transactGet, transactItems(`{"Get":{"TableName":"absent",` + keyA + `}}`), "Requested resource not found"},
	} {
		assert.Equal(t, test.message, decode[struct{ Message string }](t, c.try(test.operation, test.fields).body).Message)
	}
}

func TestAttributeNameLimit(t *testing.T) {
	c := newTable(t, simpleTable)
	longest := strings.Repeat("n", 65_535)
	for _, test := range []struct{ operation, fields string }{
		{"PutItem", `"Item":{"pk":{"S":"a"},"$N":{"N":"1"}}`},
		{"GetItem", keyA + `,"AttributesToGet":["$N"]`},
		{"GetItem", keyA + `,"ProjectionExpression":"#n","ExpressionAttributeNames":{"#n":"$N"}`},
		{"UpdateItem", keyA + `,"AttributeUpdates":{"$N":{"Action":"DELETE"}}`},
	} {
		c.ok(test.operation, strings.ReplaceAll(test.fields, "$N", longest))
		c.invalid(test.operation, strings.ReplaceAll(test.fields, "$N", longest+"n"), "Attribute name is too large")
	}
}

func TestInvalidTableChanges(t *testing.T) {
	const capacity = `"ProvisionedThroughput":{"ReadCapacityUnits":3,"WriteCapacityUnits":3}`
	global := strings.TrimSuffix(index("by-g", "ALL", "g"), "}") + "," + capacity + "}"
	c := newTable(t, attributes("pk:S", "g:S")+","+keySchema("pk")+","+capacity+`,"GlobalSecondaryIndexes":[`+global+`]`)
	c.invalid("UpdateTable", capacity, "for the table will not change")
	c.invalid("UpdateTable", `"GlobalSecondaryIndexUpdates":[{"Update":{"IndexName":"by-g",`+capacity+`}}]`, "for the index by-g will not change")
	c.invalid("UpdateTable", attributes("g:S")+`,"GlobalSecondaryIndexUpdates":[{"Create":`+global+`}]`, "index which already exists")

	const tags = `"ResourceArn":"arn:aws:dynamodb:local:000000000000:table/$T","Tags":`
	c.invalid("TagResource", tags+`[{"Key":"team"}]`, "Tag Value provided is invalid")
	c.invalid("TagResource", tags+`[{"Key":"share","Value":"50%"}]`, "Tag Value provided is invalid")
	c.invalid("TagResource", tags+`[{"Key":"<b>","Value":"1"}]`, "Tag Key provided is invalid")
	c.ok("TagResource", tags+`[{"Key":"Größe 1+-=._:/@","Value":""}]`)
}

func TestNullIsNotARequest(t *testing.T) {
	r := newClient(t).withHeader("X-Amz-Target", "DynamoDB_20120810.ListTables").native(http.MethodPost, "/", " null ")
	if r.errorType() != "SerializationException" {
		t.Errorf("got %d %s, want SerializationException", r.status, r.body)
	}
}
