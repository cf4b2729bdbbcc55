package node

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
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

// Clients in both regions add to one counter without pause. Those far from its leader succeed too.
func TestDistantWritersDoNotStarve(t *testing.T) {
	withAPI(t, []string{"regions eu=3 us=3"}, func(t *testing.T, a *apiTest) {
		a.onTableOK("n1", "CreateTable", createTable)
		for _, nodes := range [][]string{{"n1", "n4"}, {"n1", "n2", "n3", "n4", "n5", "n6"}} {
			key := fmt.Sprintf(`"Key":{"pk":{"S":"%d writers"}}`, len(nodes))
			end := time.Now().Add(8 * time.Second) // later than the timeout of a request
			var total atomic.Int64
			var clients sync.WaitGroup
			for _, node := range nodes {
				clients.Go(func() {
					for time.Now().Before(end) {
						r := a.onTable(node, "UpdateItem", key+`,"UpdateExpression":"ADD n :one","ExpressionAttributeValues":{":one":{"N":"1"}}`)
						if r.Status != http.StatusOK {
							t.Errorf("%s of %v: got %d %s, want 200", node, nodes, r.Status, r.Body)
							return
						}
						total.Add(1)
					}
				})
			}
			clients.Wait()

			want := fmt.Sprintf(`"n":{"N":"%d"}`, total.Load())
			if got := a.onTableOK("n1", "GetItem", key).Body; !strings.Contains(got, want) {
				t.Errorf("got %s, want %s", got, want)
			}
		}
	})
}
