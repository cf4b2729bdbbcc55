package node

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/bucket"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

const createTable = `"BillingMode":"PAY_PER_REQUEST","KeySchema":[{"AttributeName":"pk","KeyType":"HASH"}],"AttributeDefinitions":[{"AttributeName":"pk","AttributeType":"S"}]`

// onTable sends a request to DynamoDB's API about the table "items". fields are its other parameters.
func (a *apiTest) onTable(node, operation, fields string) apiResponse {
	body := strings.TrimSuffix(`{"TableName":"items",`+fields, ",") + "}"
	if strings.HasPrefix(operation, "Batch") { // its fields name the table
		body = "{" + fields + "}"
	}
	return a.callPath(node, http.MethodPost, "/", body, "X-Amz-Target", "DynamoDB_20120810."+operation)
}

// onTableOK is onTable for a request that must succeed.
func (a *apiTest) onTableOK(node, operation, fields string) apiResponse {
	a.t.Helper()
	r := a.onTable(node, operation, fields)
	require.Equal(a.t, http.StatusOK, r.Status, "%s through %s: %s %s", operation, node, r.Body, r.Detail)
	return r
}

// tableCounter is an item with a number, and the set of the additions that it counts.
type tableCounter struct {
	Total struct {
		N int `json:",string"`
	}
	Additions struct{ SS []string }
}

// Additions that share rounds, and compete with those of other nodes, are neither lost nor repeated.
func TestTableCounterUnderFaults(t *testing.T) {
	withAPI(t, []string{"cluster 3 spare=1"}, func(t *testing.T, a *apiTest) {
		a.onTableOK("n1", "CreateTable", createTable)
		const key = `"Key":{"pk":{"S":"counter"}}`

		var mu sync.Mutex
		isApplied := map[string]bool{} // of the additions with a known outcome
		totals := map[int]bool{}
		add := func(node, id string) {
			r := a.onTable(node, "UpdateItem", key+`,"UpdateExpression":"ADD #total :one, additions :id","ExpressionAttributeNames":{"#total":"total"},"ExpressionAttributeValues":{":one":{"N":"1"},":id":{"SS":["`+id+`"]}},"ReturnValues":"UPDATED_NEW"`)
			mu.Lock()
			defer mu.Unlock()
			if r.Status == 0 || strings.Contains(r.Body, "outcome unknown") {
				return
			}
			isApplied[id] = r.Status == http.StatusOK
			if !isApplied[id] {
				return
			}
			var response struct{ Attributes tableCounter }
			err := json.Unmarshal([]byte(r.Body), &response)
			total := response.Attributes.Total.N
			assert.NoError(t, err, "addition %s: %s", id, r.Body)
			assert.False(t, totals[total], "addition %s repeats the total %d", id, total)
			assert.Len(t, response.Attributes.Additions.SS, total, "addition %s", id)
			totals[total] = true
		}

		ctx, stop := context.WithCancel(context.Background())
		var clients sync.WaitGroup
		defer clients.Wait()
		defer stop()
		for client := range 9 {
			clients.Go(func() {
				for i := 0; ctx.Err() == nil; i++ {
					add(fmt.Sprint("n", 1+client%3), fmt.Sprint(client, "-", i))
					time.Sleep(time.Second - time.Duration(time.Now().Nanosecond())) // so that the clients collide
				}
			})
		}
		for _, node := range []string{"n1", "n2", "n3"} {
			// If this node is the leader, a reset loses its response to a write that has been applied.
			a.do("slow " + node + " 150ms for 9s")
			for range 8 {
				a.do("wait 1130ms", "reset n1 n2", "reset n1 n3", "reset n2 n3")
			}
			a.do("mute "+node+" for 2s", "wait 3s")
			a.do("slow "+node+" 150ms for 2s", "wait 1200ms", "power "+node+" for 1s", "wait 4s")
		}
		a.do("start n4", "wait 3s", "join n4", "settled n1 n2 n3 n4")
		stop()
		clients.Wait()

		var final struct{ Item tableCounter }
		require.NoError(t, json.Unmarshal([]byte(a.onTableOK("n4", "GetItem", key).Body), &final))
		assert.Equal(t, len(final.Item.Additions.SS), final.Item.Total.N, "the total must count each addition once")
		assert.GreaterOrEqual(t, len(totals), 50, "acknowledged additions")
		for _, id := range final.Item.Additions.SS {
			if applied, known := isApplied[id]; known && !applied {
				t.Errorf("addition %s was reported as not applied", id)
			}
			delete(isApplied, id)
		}
		for id, applied := range isApplied {
			if applied {
				t.Errorf("addition %s was acknowledged, but is lost", id)
			}
		}
	})
}

func TestNodeThatMissedATableDoesNotDenyIt(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		assert.Contains(t, a.onTable("n3", "DescribeTable", "").Body, "ResourceNotFoundException", "before the table exists")
		longest := `{"TableName":"` + strings.Repeat("x", 255) + `"}` // too long for a bucket
		r := a.callPath("n3", http.MethodPost, "/", longest, "X-Amz-Target", "DynamoDB_20120810.DescribeTable")
		assert.Contains(t, r.Body, "ResourceNotFoundException", "a table with the longest name")
		a.do("split n1 n2 / n3", "wait 15s")
		a.onTableOK("n1", "CreateTable", createTable)

		const key = `"Key":{"pk":{"S":"a"}}`
		r = a.onTable("n3", "GetItem", key)
		assert.Equal(t, http.StatusInternalServerError, r.Status, "while the node is cut off: %s", r.Body)
		a.do("heal")
		for range 100 {
			r := a.onTable("n3", "GetItem", key)
			if r.Status == http.StatusOK {
				return
			}
			require.Equal(t, http.StatusInternalServerError, r.Status, "while the node catches up: %s", r.Body)
			time.Sleep(200 * time.Millisecond)
		}
		t.Error("the node has not learned of the table")
	})
}

func TestOneFastClockExpiresNoItems(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.onTableOK("n1", "CreateTable", createTable)
		a.onTableOK("n1", "UpdateTimeToLive", `"TimeToLiveSpecification":{"Enabled":true,"AttributeName":"expires"}`)
		a.onTableOK("n1", "PutItem", `"Item":{"pk":{"S":"a"},"expires":{"N":"`+strconv.FormatInt(time.Now().Add(time.Hour).Unix(), 10)+`"}}`)
		exists := func() bool { return a.onTableOK("n1", "GetItem", `"Key":{"pk":{"S":"a"}}`).Body != "{}" }

		for _, node := range []string{"n1", "n2", "n3"} {
			a.do("clock "+node+" +8760h", "wait 5s", "heal")
			if !exists() {
				t.Fatalf("the clock of %s has expired the item", node)
			}
		}
		a.do("clock n1 +2h", "clock n2 +2h", "wait 5s")
		if exists() {
			t.Error("the item has outlived the clocks of a majority")
		}
	})
}

// More values that are not items than one request can skip do not hide the item after them. A page that
// runs out of time does not make the next one fail.
func TestPagesGetPastValuesThatAreNotItems(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.onTableOK("n1", "CreateTable", modelTable)
		last := modelItem{itemKey: itemKey{PK: stringAttribute{"a"}}, Tag: stringAttribute{"x"}}
		a.onTableOK("n1", "PutItem", `"Item":`+toJSON(last))

		var keys []string
		for i := range 1000 {
			keys = append(keys, fmt.Sprint("a/", i))
		}
		a.putUnchecked(`{"tag":"x"}`, keys...)
		a.do("wait 1s")
		a.s.delayPeers("n1", 300*time.Millisecond)

		for _, read := range []struct{ operation, fields string }{
			{"Query", `"KeyConditionExpression":"pk = :a","ExpressionAttributeValues":{":a":{"S":"a"}}`},
			{"Scan", `"ConsistentRead":true`},
			{"Scan", `"IndexName":"byTag"`},
		} {
			var items []modelItem
			cursors := 0
			for start := json.RawMessage("null"); start != nil; {
				var page tableResponse
				body := a.onTableOK("n1", read.operation, fmt.Sprintf(`%s,"Limit":1,"ExclusiveStartKey":%s`, read.fields, start)).Body
				require.NoError(t, json.Unmarshal([]byte(body), &page))
				items = append(items, page.Items...)
				start = page.LastEvaluatedKey
				cursors += strings.Count(string(start), "Cursor")
			}
			require.Len(t, items, 1, "%s %s", read.operation, read.fields)
			assert.Equal(t, last, items[0], "%s %s", read.operation, read.fields)
			assert.NotZero(t, cursors, "%s %s", read.operation, read.fields)
		}
	})
}

// putUnchecked writes a value into the table past the HTTP API, as earlier builds allowed.
func (a *apiTest) putUnchecked(value string, keys ...string) {
	n := a.s.hosts[0].running()
	id, _ := n.buckets.Resolve("items")
	var writes []quorum.Write
	for _, key := range keys {
		writes = append(writes, quorum.Write{Key: ring.NewKey(id, key), Value: request.Value{ContentType: "application/json", Bytes: []byte(value)}})
	}
	ctx, cancel := context.WithTimeout(a.t.Context(), 5*time.Second)
	defer cancel()
	require.NoError(a.t, n.coordinator.Batch(ctx, nil, writes, nil))
	for _, write := range writes {
		require.NoError(a.t, write.Err)
	}
}

func TestValuesThatAreNotItems(t *testing.T) {
	withTransfer(t, 1, func(t *testing.T, a *apiTest) {
		const key = `"Key":{"pk":{"S":"a"}}`
		a.onTableOK("n1", "CreateTable", createTable)
		a.putUnchecked(`{"pk":"valid"}`, "valid/", "a/", "no-delimiter")
		a.wantMention(a.onTable("n1", "GetItem", key).Body, "not a valid item")
		a.wantMention(a.onTable("n1", "UpdateItem", key).Body, "not a valid item")
		a.wantMention(a.onTableOK("n1", "Scan", "").Header.Get("Rondo-Invalid-Items"), "2")
		place := a.backUp()
		a.onTableOK("n1", "DeleteItem", key)
		a.onTableOK("n1", "GetItem", key)

		a.onTableOK("n1", "DeleteTable", "")
		a.rondo(shell.ExitFailure, "not a valid item", "restore", place)
		a.wantFields(a.onTableOK("n1", "Scan", ""), `{"Count":1}`)
		a.createBucket("plain", `{"resolve":"lww"}`)
		a.rondo(shell.ExitOK, "restored 3 keys", "restore", place, "--bucket", "items", "--as", "plain", "--keep-settings")
	})
}

func TestRestoreOfExpiredItems(t *testing.T) {
	withTransfer(t, 1, func(t *testing.T, a *apiTest) {
		a.onTableOK("n1", "CreateTable", createTable)
		a.onTableOK("n1", "UpdateTimeToLive", `"TimeToLiveSpecification":{"Enabled":true,"AttributeName":"expires"}`)
		a.onTableOK("n1", "PutItem", fmt.Sprintf(`"Item":{"pk":{"S":"a"},"expires":{"N":"%d"}}`, time.Now().Unix()+5))
		place := a.backUp()

		a.onTableOK("n1", "DeleteTable", "")
		a.rondo(shell.ExitOK, "has TTL enabled", "restore", place)
		a.do("wait 10s")
		a.wantFields(a.onTableOK("n1", "Scan", ""), `{"Count":0}`)

		a.onTableOK("n1", "DeleteTable", "")
		a.rondo(shell.ExitOK, "TTL is disabled", "restore", place, "--bucket", "items", "--as", "items")
		a.do("wait 10s")
		a.wantFields(a.onTableOK("n1", "Scan", ""), `{"Count":1}`)
	})
}

func TestPutThatBeganBeforeATableStaysOutOfIt(t *testing.T) {
	withAPI(t, []string{"cluster 1"}, func(t *testing.T, a *apiTest) {
		body, upload := io.Pipe()
		go func() {
			defer upload.Close()
			time.Sleep(100 * time.Millisecond)
			a.onTable("n1", "CreateTable", createTable)
		}()
		put, err := http.NewRequest(http.MethodPut, "http://"+a.s.hosts[0].ip+":7070/v1/kv/items/a/", body)
		require.NoError(t, err)
		response, err := a.http.Do(put)
		require.NoError(t, err)
		defer response.Body.Close()
		if response.StatusCode != http.StatusServiceUnavailable {
			t.Errorf("got status %d, want 503", response.StatusCode)
		}
	})
}

// A deleted table leaves nothing in the settings. A node that has missed the deletion still deletes its
// replicas, whatever has become of the name.
func TestDeletedTableIsForgotten(t *testing.T) {
	for name, reuse := range map[string]func(a *apiTest){
		"bucket": func(*apiTest) {},
		"table":  func(a *apiTest) { a.onTableOK("n1", "CreateTable", createTable) },
	} {
		t.Run(name, func(t *testing.T) {
			withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
				a.onTableOK("n1", "CreateTable", createTable)
				a.onTableOK("n1", "PutItem", `"Item":{"pk":{"S":"old"}}`)
				a.do("wait 1s", "drain n3", "wait 1s")
				a.onTableOK("n1", "DeleteTable", "")
				_, encoded := a.s.hosts[0].running().members.Layout().Settings()
				if want := bucket.Encode(nil); string(encoded) != string(want) {
					t.Errorf("the settings are %q, want %q", encoded, want)
				}

				reuse(a)
				a.ok("n1", http.MethodPut, "kv/items/new/", `{"pk":"new"}`)
				a.do("start n3", "reconnected", "wait 5s")
				a.wantFields(a.ok("n3", http.MethodGet, "kv/items", ""), `{"keys":["new/"]}`)
				a.wantFields(a.ok("n3", http.MethodGet, "kv/items~recovered", ""), `{"keys":[]}`)
				current, _ := a.s.hosts[2].running().buckets.Resolve("items")
				stored, err := a.s.hosts[2].running().store.Listing().Buckets(10)
				require.NoError(t, err)
				for _, id := range stored {
					if id != current {
						t.Errorf("n3 stores %s, want only %s", id, current)
					}
				}
			})
		})
	}
}

func TestTimesInAListNeitherExpireNorDelayItems(t *testing.T) {
	withTransfer(t, 1, func(t *testing.T, a *apiTest) {
		now := time.Now().Unix()
		a.onTableOK("n1", "CreateTable", createTable)
		a.onTableOK("n1", "UpdateTimeToLive", `"TimeToLiveSpecification":{"Enabled":true,"AttributeName":"expires"}`)
		a.onTableOK("n1", "PutItem", fmt.Sprintf(`"Item":{"pk":{"S":"list"},"expires":{"L":[{"N":"%d"}]}}`, now-5))
		a.onTableOK("n1", "PutItem", fmt.Sprintf(`"Item":{"pk":{"S":"number"},"expires":{"N":"%d"}}`, now))
		a.do("wait 20s")
		a.wantFields(a.onTableOK("n1", "Scan", `"ProjectionExpression":"pk"`), `{"Items":[{"pk":{"S":"list"}}]}`)
	})
}
