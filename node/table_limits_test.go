package node

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// onNamedTable performs a DynamoDB operation that must succeed.
func (a *apiTest) onNamedTable(name, operation, fields string) apiResponse {
	a.t.Helper()
	r := a.callPath("n1", http.MethodPost, "/", `{"TableName":"`+name+`",`+fields+"}", "X-Amz-Target", "DynamoDB_20120810."+operation)
	require.Equal(a.t, http.StatusOK, r.Status, "%s on %s: %s %s", operation, name, r.Body, r.Detail)
	return r
}

func TestEveryTableNameSurvivesARestore(t *testing.T) {
	withTransfer(t, 3, func(t *testing.T, a *apiTest) {
		const item = `{"pk":{"S":"a"}}`
		names := []string{"_migrations", ".hidden", "...", "---", strings.Repeat("t", 255)}
		for _, name := range names {
			a.onNamedTable(name, "CreateTable", createTable)
			a.onNamedTable(name, "PutItem", `"Item":`+item)
			a.ok("n2", http.MethodPut, "kv/"+name+"~recovered/k", "1")
		}
		b := a.target()
		b.rondo(shell.ExitOK, "restored 10 keys", "restore", a.backUp())
		for _, name := range names {
			b.wantFields(b.onNamedTable(name, "GetItem", `"Key":`+item), `{"Item":`+item+"}")
			b.wantValue("n1", "kv/"+name+"~recovered/k", "1")
		}
	})
}

// awkwardName returns, as JSON, an attribute name of 255 bytes that an index definition must quote.
func awkwardName(number int) string {
	return fmt.Sprintf(`" %03d.,\n\"\\%s"`, number, strings.Repeat("x", 246))
}

// largestTable returns the parameters of a table with 5 local indexes and 20 global ones of 8 attributes
// each, and the attributes of an item that is in all of them.
func largestTable() (parameters, item string) {
	var definitions, values, local, global []string
	newElement := func(keyType string) string {
		name := awkwardName(len(definitions))
		definitions = append(definitions, `{"AttributeName":`+name+`,"AttributeType":"N"}`)
		values = append(values, name+`:{"N":"1"}`)
		return `{"AttributeName":` + name + `,"KeyType":"` + keyType + `"}`
	}
	newIndex := func(elements ...string) string {
		return fmt.Sprintf(`{"IndexName":"index%d","KeySchema":[%s],"Projection":{"ProjectionType":"ALL"}}`, len(local)+len(global), strings.Join(elements, ","))
	}
	partitionKey := newElement("HASH")
	sortKey := newElement("RANGE")
	for range 5 {
		local = append(local, newIndex(partitionKey, newElement("RANGE")))
	}
	for range 20 {
		var elements []string
		for _, keyType := range strings.Fields("HASH HASH HASH HASH RANGE RANGE RANGE RANGE") {
			elements = append(elements, newElement(keyType))
		}
		global = append(global, newIndex(elements...))
	}
	parameters = fmt.Sprintf(`"BillingMode":"PAY_PER_REQUEST","KeySchema":[%s,%s],"AttributeDefinitions":[%s],"LocalSecondaryIndexes":[%s],"GlobalSecondaryIndexes":[%s]`,
		partitionKey, sortKey, strings.Join(definitions, ","), strings.Join(local, ","), strings.Join(global, ","))
	return parameters, strings.Join(values, ",")
}

func TestLargestTableDefinition(t *testing.T) {
	withTransfer(t, 1, func(t *testing.T, a *apiTest) {
		parameters, item := largestTable()
		expires := awkwardName(999)
		a.onTableOK("n1", "CreateTable", parameters)
		a.onTableOK("n1", "UpdateTimeToLive", `"TimeToLiveSpecification":{"Enabled":true,"AttributeName":`+expires+"}")
		a.onTableOK("n1", "PutItem", `"Item":{`+item+"}")

		refused := a.onTable("n1", "UpdateTable", `"AttributeDefinitions":[{"AttributeName":"a","AttributeType":"S"}],"GlobalSecondaryIndexUpdates":[{"Create":{"IndexName":"extra","KeySchema":[{"AttributeName":"a","KeyType":"HASH"}],"Projection":{"ProjectionType":"ALL"}}}]`)
		if !strings.Contains(refused.Body, "LimitExceededException") {
			t.Errorf("one more index: got %.200s, want LimitExceededException", refused.Body)
		}

		b := a.target()
		b.rondo(shell.ExitOK, "restored 1 key", "restore", a.backUp())
		for i := range 25 {
			b.wantFields(b.onTableOK("n1", "Scan", fmt.Sprintf(`"IndexName":"index%d","Select":"COUNT"`, i)), `{"Count":1}`)
		}

		a.onTableOK("n1", "PutItem", fmt.Sprintf(`"Item":{%s,%s:{"N":"%d"}}`, item, expires, time.Now().Unix()-60))
		time.Sleep(5 * time.Second)
		a.wantFields(a.onTableOK("n1", "Scan", `"Select":"COUNT"`), `{"Count":0}`)
	})
}

func TestSizesOfALargeTableAreExtrapolated(t *testing.T) {
	withTransfer(t, 1, func(t *testing.T, a *apiTest) {
		a.onTableOK("n1", "CreateTable", createTable+`,"GlobalSecondaryIndexes":[{"IndexName":"keys","KeySchema":[{"AttributeName":"pk","KeyType":"HASH"}],"Projection":{"ProjectionType":"KEYS_ONLY"}}]`)
		for i := range 30 {
			a.onTableOK("n1", "PutItem", fmt.Sprintf(`"Item":{"pk":{"S":"%02d"},"v":{"S":%q}}`, i, strings.Repeat("x", 60<<10)))
		}
		var described struct {
			Table struct {
				ItemCount              int
				GlobalSecondaryIndexes [1]struct{ ItemCount int }
			}
		}
		require.NoError(t, json.Unmarshal([]byte(a.onTableOK("n1", "DescribeTable", "").Body), &described))
		if got := described.Table.ItemCount; got != 30 {
			t.Errorf("the table has %d items, want 30", got)
		}
		if got := described.Table.GlobalSecondaryIndexes[0].ItemCount; got != 30 {
			t.Errorf("the index has %d items, want 30", got)
		}
	})
}
