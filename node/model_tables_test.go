package node

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/test/effort"
)

// modelTable has a numeric sort key, and a global index on the attribute tag.
const modelTable = `"BillingMode":"PAY_PER_REQUEST",
	"AttributeDefinitions":[{"AttributeName":"pk","AttributeType":"S"},{"AttributeName":"sk","AttributeType":"N"},{"AttributeName":"tag","AttributeType":"S"}],
	"KeySchema":[{"AttributeName":"pk","KeyType":"HASH"},{"AttributeName":"sk","KeyType":"RANGE"}],
	"GlobalSecondaryIndexes":[{"IndexName":"byTag","KeySchema":[{"AttributeName":"tag","KeyType":"HASH"}],"Projection":{"ProjectionType":"ALL"}}]`

var (
	modelPartitionKeys = []string{"a", "a/", "a%2F", strings.Repeat("long", 80)}
	modelSortKeys      = []int{-10, -2, 0, 9, 10}
	modelTags          = []string{"5", "x", "\x00B:"}
)

// TestTablesMatchModel is TestReferenceModel for DynamoDB's API. It sends random sequential requests
// through random nodes, in phases between which the cluster changes.
func TestTablesMatchModel(t *testing.T) {
	startSignalHandling()
	for i, c := range []struct {
		name  string
		setup []string
		level effort.Level
		run   func(r *tableRun)
	}{
		{"stale replica, and transfers", []string{"set hints=off exchange=off", "cluster 3"}, effort.Quick, func(r *tableRun) {
			r.requests("n1", "n2", "n3")
			r.do("drain n3", "wait 10ms")
			r.requests("n1", "n2")
			r.do("start n3", "whole", "drain n1", "wait 10ms")
			r.requests("n2", "n3")
			r.do("start n1", "whole")
			r.checkTransfers()
		}},
		{"wrong clocks", []string{"cluster 4"}, effort.Full, func(r *tableRun) {
			r.s.delayPeers("n4", 5*time.Millisecond)
			r.do("clock n2 +1h", "clock n3 -1h")
			r.requests("n1", "n2", "n3", "n4")
			r.do("heal")
			r.requests("n1", "n2", "n3", "n4")
		}},
		{"ring changes", []string{"cluster 3 spare=1"}, effort.Full, func(r *tableRun) {
			r.s.delayPeers("n2", 5*time.Millisecond)
			r.requests("n1", "n2", "n3")
			r.do("start n4", "until transferring")
			r.requestsDuringRingChange("n1", "n2", "n3")
			r.want("leave n1", "agreed")
			r.requestsDuringRingChange("n2", "n3", "n4")
		}},
		{"read replica, and failover", []string{"regions eu=3 us=3"}, effort.Full, func(r *tableRun) {
			r.change("region set us replica")
			r.requests("n1", "n2", "n4", "n5")
			r.do("wait 5s", "cut-region eu", "power eu", "wait 30s", "failover us")
			r.awaitFailover(r.s.hosts[3:])
			r.requests("n4", "n5", "n6")
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			effort.Require(t, c.level)
			withAPI(t, c.setup, func(t *testing.T, a *apiTest) {
				a.onTableOK("n1", "CreateTable", modelTable)
				c.run(&tableRun{apiTest: a, random: rand.New(rand.NewPCG(cmp.Or(*singleSeed, 1), uint64(i))), items: map[itemKey]modelItem{}})
			})
		})
	}
}

// tableRun is one case of TestTablesMatchModel.
type tableRun struct {
	*apiTest
	random  *rand.Rand
	through []string // the nodes that receive requests
	items   map[itemKey]modelItem
}

// itemKey and modelItem have DynamoDB's wire form. The zero modelItem stands for a missing item.
type itemKey struct {
	PK stringAttribute `json:"pk"`
	SK numberAttribute `json:"sk"`
}

type modelItem struct {
	itemKey
	Tag   stringAttribute `json:"tag,omitzero"`
	Total numberAttribute `json:"total,omitzero"`
}

type stringAttribute struct{ S string }

type numberAttribute struct {
	N int `json:",string"`
}

// tableResponse has the fields of all responses to operations on items.
type tableResponse struct {
	Item             modelItem
	Attributes       modelItem
	Items            []modelItem
	LastEvaluatedKey json.RawMessage
}

func toJSON(value any) string {
	encoded, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return string(encoded)
}

// requests sends random requests through some nodes, and then compares the whole table.
func (r *tableRun) requests(through ...string) {
	r.through = through
	for range 40 {
		r.request()
	}
	r.checkScan()
}

// requestsDuringRingChange sends requests until the ring change in progress is complete, and afterward.
func (r *tableRun) requestsDuringRingChange(through ...string) {
	r.through = through
	if r.s.newestRing().TargetLayout() == nil {
		r.t.Fatal("no ring change is in progress")
	}
	for deadline := time.Now().Add(settleTime); r.s.newestRing().TargetLayout() != nil && time.Now().Before(deadline); {
		r.request()
		time.Sleep(20 * time.Millisecond)
	}
	r.settle()
	r.requests(through...)
}

// send sends a request that must succeed, or else fail its condition if isRejected is set.
func (r *tableRun) send(operation, fields string, isRejected bool) (decoded tableResponse) {
	node := pick(r.random, r.through...)
	response := r.onTable(node, operation, fields)
	r.t.Logf("%s: %s %.400s: %.400s", node, operation, fields, response.Body)
	isExpected := response.Status == http.StatusOK
	if isRejected {
		isExpected = strings.Contains(response.Body, "ConditionalCheckFailedException")
	}
	if err := json.Unmarshal([]byte(response.Body), &decoded); err != nil || !isExpected {
		r.t.Fatalf("unexpected response with status %d: %v %s", response.Status, err, response.Detail)
	}
	return decoded
}

func (r *tableRun) wantItems(got []modelItem, want ...modelItem) {
	r.t.Helper()
	if !slices.Equal(got, want) {
		r.t.Fatalf("got %s, want %s", toJSON(got), toJSON(want))
	}
}

func (r *tableRun) request() {
	key := itemKey{stringAttribute{pick(r.random, modelPartitionKeys...)}, numberAttribute{pick(r.random, modelSortKeys...)}}
	tag := stringAttribute{pick(r.random, modelTags...)}
	old, exists := r.items[key]
	replacement := modelItem{key, tag, numberAttribute{1 + r.random.IntN(9)}}
	withKey := `"Key":` + toJSON(key)

	switch r.random.IntN(10) {
	case 0:
		r.send("PutItem", `"Item":`+toJSON(replacement), false)
		r.items[key] = replacement
	case 1:
		r.send("PutItem", `"ConditionExpression":"attribute_not_exists(pk)","Item":`+toJSON(replacement), exists)
		r.items[key] = cmp.Or(old, replacement)
	case 2, 3:
		updated := modelItem{key, old.Tag, numberAttribute{old.Total.N + 1}}
		got := r.send("UpdateItem", withKey+`,"UpdateExpression":"ADD #t :one","ExpressionAttributeNames":{"#t":"total"},"ExpressionAttributeValues":{":one":{"N":"1"}},"ReturnValues":"ALL_NEW"`, false)
		r.wantItems([]modelItem{got.Attributes}, updated)
		r.items[key] = updated
	case 4:
		r.send("DeleteItem", withKey, false)
		delete(r.items, key)
	case 5:
		r.wantItems([]modelItem{r.send("DeleteItem", withKey+`,"ReturnValues":"ALL_OLD"`, false).Attributes}, old)
		delete(r.items, key)
	case 6, 7:
		r.wantItems([]modelItem{r.send("GetItem", withKey, false).Item}, old)
	case 8:
		r.checkQuery(key)
	case 9:
		got := r.readPages("Query", `"IndexName":"byTag","KeyConditionExpression":"tag = :t","ExpressionAttributeValues":{":t":`+toJSON(tag)+`}`)
		slices.SortFunc(got, compareItems)
		r.wantItems(got, r.selectItems(func(it modelItem) bool { return it.Tag == tag })...)
	}
}

func compareItems(a, b modelItem) int {
	return cmp.Or(strings.Compare(a.PK.S, b.PK.S), cmp.Compare(a.SK.N, b.SK.N))
}

// selectItems returns the matching items of the model, sorted by key.
func (r *tableRun) selectItems(matches func(modelItem) bool) []modelItem {
	all := slices.SortedFunc(maps.Values(r.items), compareItems)
	return slices.DeleteFunc(all, func(it modelItem) bool { return !matches(it) })
}

// checkQuery reads the items of a partition key from a sort key onward, in either direction.
func (r *tableRun) checkQuery(from itemKey) {
	want := r.selectItems(func(it modelItem) bool { return it.PK == from.PK && it.SK.N >= from.SK.N })
	isForward := r.random.IntN(2) == 0
	if !isForward {
		slices.Reverse(want)
	}
	const query = `"KeyConditionExpression":"pk = :p AND sk >= :s","ExpressionAttributeValues":{":p":%s,":s":%s},"ScanIndexForward":%t`
	r.wantItems(r.readPages("Query", fmt.Sprintf(query, toJSON(from.PK), toJSON(from.SK), isForward)), want...)
}

func (r *tableRun) checkScan() {
	got := r.readPages("Scan", `"ConsistentRead":true`)
	slices.SortFunc(got, compareItems)
	r.wantItems(got, r.selectItems(func(modelItem) bool { return true })...)
}

// readPages follows LastEvaluatedKey, through a random node for each page.
func (r *tableRun) readPages(operation, fields string) (items []modelItem) {
	limit := pick(r.random, 2, 100)
	for start := json.RawMessage("null"); start != nil; {
		page := r.send(operation, fmt.Sprintf(`%s,"Limit":%d,"ExclusiveStartKey":%s`, fields, limit, start), false)
		items = append(items, page.Items...)
		start = page.LastEvaluatedKey
	}
	return items
}

// checkTransfers moves the table into another cluster by backup and restore, and then by export and
// import. Each has an item that expires only after it was saved.
func (r *tableRun) checkTransfers() {
	run := func(s *simulation, args ...string) {
		if out, code := runTransfer(s, s.hosts[0], args...); code != shell.ExitOK {
			r.t.Fatalf("rondo %s: exit %d: %s", strings.Join(args, " "), code, out)
		}
	}
	const enableTTL = `"TimeToLiveSpecification":{"Enabled":true,"AttributeName":"expires"}`
	const expiringKey = `"pk":{"S":"expiring"},"sk":{"N":"1"}`
	r.onTableOK("n1", "UpdateTimeToLive", enableTTL)
	r.onTableOK("n1", "PutItem", fmt.Sprintf(`"Item":{%s,"expires":{"N":"%d"}}`, expiringKey, time.Now().Add(10*time.Second).Unix()))
	backup := "file://" + filepath.ToSlash(filepath.Join(r.s.dir, "backup"))
	export := filepath.Join(r.s.dir, "export")
	run(r.s, "backup", backup)
	run(r.s, "export", "items", export)

	target := startTarget(r.t, r.s, 1)
	transport := &http.Transport{DialContext: target.dialFromClients}
	defer transport.CloseIdleConnections()
	r.apiTest = &apiTest{t: r.t, s: target, http: &http.Client{Transport: transport}}
	r.through = []string{"n1"}

	run(target, "restore", backup)
	if r.onTableOK("n1", "GetItem", `"Key":{`+expiringKey+`}`).Body == "{}" {
		r.t.Error("the item has expired early")
	}
	time.Sleep(15 * time.Second)
	r.checkScan()

	r.onTableOK("n1", "DeleteTable", "")
	r.onTableOK("n1", "CreateTable", modelTable)
	r.onTableOK("n1", "UpdateTimeToLive", enableTTL)
	run(target, "import", "items", export)
	time.Sleep(5 * time.Second)
	r.checkScan()
	r.requests("n1")
}
