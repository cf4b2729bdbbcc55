package node

import (
	"net/http"
	"strings"
	"testing"
)

// Each of these requests reserves more than the node's whole budget. With five replicas, its write then
// needs still more.
func TestIdleNodeDoesNotThrottleLargeItems(t *testing.T) {
	withAPI(t, []string{"cluster 5"}, func(t *testing.T, a *apiTest) {
		a.createBucket("items", `{"n":5}`)
		a.onTableOK("n1", "CreateTable", createTable)
		list := `{"L":[` + strings.Repeat(`{"M":{}},`, 100_000) + `{"M":{}}]}`
		item := `"Item":{"pk":{"S":"a"},"l":` + list + `}`
		a.onTableOK("n1", "PutItem", item+`,"ConditionExpression":"attribute_not_exists(pk)"`)

		for _, h := range a.s.up() { // one of them is the leader
			batch := `{"RequestItems":{"items":[{"PutRequest":{` + item + `}}]}}`
			r := a.callPath(h.name, http.MethodPost, "/", batch, "X-Amz-Target", "DynamoDB_20120810.BatchWriteItem")
			if want := `{"UnprocessedItems":{}}`; r.Body != want {
				t.Errorf("a batch through %s: got %.300s, want %s", h.name, r.Body, want)
			}
		}
	})
}
