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

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/race"
)

// modelTable has a numeric sort key, a global index on the attribute tag, and one whose partition key
// and sort key each have two attributes.
const modelTable = `"BillingMode":"PAY_PER_REQUEST",
	"AttributeDefinitions":[{"AttributeName":"pk","AttributeType":"S"},{"AttributeName":"sk","AttributeType":"N"},{"AttributeName":"tag","AttributeType":"S"},{"AttributeName":"total","AttributeType":"N"}],
	"KeySchema":[{"AttributeName":"pk","KeyType":"HASH"},{"AttributeName":"sk","KeyType":"RANGE"}],
	"GlobalSecondaryIndexes":[{"IndexName":"byTag","KeySchema":[{"AttributeName":"tag","KeyType":"HASH"}],"Projection":{"ProjectionType":"ALL"}},
		{"IndexName":"byTotal","KeySchema":[{"AttributeName":"tag","KeyType":"HASH"},{"AttributeName":"pk","KeyType":"HASH"},{"AttributeName":"total","KeyType":"RANGE"},{"AttributeName":"sk","KeyType":"RANGE"}],"Projection":{"ProjectionType":"ALL"}}]`

var (
	modelPartitionKeys = []string{"a", "a/", "a%2F", strings.Repeat("long", 80)}
	modelSortKeys      = []int{-10, -2, 0, 9, 10}

	// The parts of the native keys of items. Long partition keys are hashed, so they have no entry.
	nativePartitionKeys = map[string]string{"a": "a/", "a/": "a%2F/", "a%2F": "a%252F/"}
	nativeSortKeys      = map[int]string{-10: "m4988~", -2: "m4997~", 0: "o", 9: "p5019", 10: "p5021"}

	modelTags = []string{"5", "x", "\x00B:"}
)

// TestTablesMatchModel sends the table requests of TestReferenceModel during ring changes and a
// failover, which that test does not have.
func TestTablesMatchModel(t *testing.T) {
	race.SkipSlow(t)
	if *singleSeed == 0 {
		effort.Require(t, effort.Full)
	}
	for i, c := range []struct {
		name  string
		setup []string
		run   func(r *tableRun)
	}{
		{"ring changes", []string{"cluster 3 spare=1"}, func(r *tableRun) {
			r.s.delayPeers("n2", 5*time.Millisecond)
			r.requests("n1", "n2", "n3")
			r.do("start n4", "until transferring")
			r.requestsDuringRingChange("n1", "n2", "n3")
			r.want("leave n1", "agreed")
			r.requestsDuringRingChange("n2", "n3", "n4")
		}},
		{"read replica, and failover", []string{"regions eu=3 us=3"}, func(r *tableRun) {
			r.change("region set us replica")
			r.requests("n1", "n2", "n4", "n5")
			r.do("wait 5s", "cut-region eu", "power eu", "wait 30s", "failover us")
			r.awaitFailover(r.s.hosts[3:])
			r.requests("n4", "n5", "n6")
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			withAPI(t, c.setup, func(t *testing.T, a *apiTest) {
				c.run(newTableRun(a, rand.New(rand.NewPCG(cmp.Or(*singleSeed, 1), uint64(i)))))
			})
		})
	}
}

// tableRun sends random requests to the table "items", and compares the responses with a model.
type tableRun struct {
	*apiTest
	random *rand.Rand
	nodes  func() []string // returns those that may receive a request now
	notef  func(format string, args ...any)
	failf  func(format string, args ...any)

	items  map[itemKey]modelItem
	hasTTL bool
}

// newTableRun creates the table.
func newTableRun(a *apiTest, random *rand.Rand) *tableRun {
	a.onTableOK("n1", "CreateTable", modelTable)
	return &tableRun{apiTest: a, random: random, notef: a.t.Logf, failf: a.t.Fatalf, items: map[itemKey]modelItem{}}
}

func (r *tableRun) sendThrough(nodes ...string) {
	r.nodes = func() []string { return nodes }
}

// itemKey and modelItem have DynamoDB's wire form. The zero modelItem stands for a missing item.
type itemKey struct {
	PK stringAttribute `json:"pk"`
	SK numberAttribute `json:"sk"`
}

type modelItem struct {
	itemKey
	Tag     stringAttribute `json:"tag,omitzero"`
	Total   numberAttribute `json:"total,omitzero"`
	Expires numberAttribute `json:"expires,omitzero"`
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
	Responses        map[string][]modelItem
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
	r.sendThrough(through...)
	for range 40 {
		r.request()
	}
	r.checkScan()
}

// requestsDuringRingChange sends requests until the ring change in progress is complete, and afterward.
func (r *tableRun) requestsDuringRingChange(through ...string) {
	r.sendThrough(through...)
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
	node := pick(r.random, r.nodes()...)
	response := r.onTable(node, operation, fields)
	r.notef("%s: %s %.400s: %.400s", node, operation, fields, response.Body)
	isExpected := response.Status == http.StatusOK
	if isRejected {
		isExpected = strings.Contains(response.Body, "ConditionalCheckFailedException")
	}
	if err := json.Unmarshal([]byte(response.Body), &decoded); err != nil || !isExpected {
		r.failf("%s: got %d %s %s (%v), want a failed condition: %t", operation, response.Status, response.Body, response.Detail, err, isRejected)
	}
	return decoded
}

func (r *tableRun) wantItems(got []modelItem, want ...modelItem) {
	r.t.Helper()
	if !slices.Equal(got, want) {
		r.failf("got %s, want %s", toJSON(got), toJSON(want))
	}
}

// randomItem returns an item. Its expiry time is further from the present than any clock is wrong, and
// is not in the past while TTL is enabled, so that all responses are deterministic.
func (r *tableRun) randomItem() (it modelItem) {
	const day = 24 * 60 * 60
	now := int(time.Now().Unix())
	it.PK.S = pick(r.random, modelPartitionKeys...)
	it.SK.N = pick(r.random, modelSortKeys...)
	it.Tag.S = pick(r.random, modelTags...)
	it.Total.N = 1 + r.random.IntN(11)
	it.Expires.N = pick(r.random, 0, now+day)
	if !r.hasTTL && r.random.IntN(3) == 0 {
		it.Expires.N = now - day
	}
	return it
}

func (r *tableRun) request() {
	it := r.randomItem()
	if len(r.items) > 0 && r.random.IntN(2) == 0 {
		it.itemKey = pick(r.random, r.allItems()...).itemKey
	}
	switch choice := r.random.IntN(100); {
	case choice < 40:
		r.write(it)
	case choice < 55:
		r.batch()
	case choice < 75:
		r.nativeRequest(it)
	case choice < 82:
		r.checkItem(it.itemKey)
	case choice < 88:
		r.checkQuery(it.itemKey)
	default:
		r.checkIndexQueries(it)
	}
}

// write puts an item, or updates or deletes the one with its key.
func (r *tableRun) write(it modelItem) {
	key := it.itemKey
	old, exists := r.items[key]
	withKey := `"Key":` + toJSON(key)
	updated := old
	updated.itemKey = key

	switch r.random.IntN(6) {
	case 0:
		r.send("PutItem", `"Item":`+toJSON(it), false)
		r.items[key] = it
	case 1:
		r.send("PutItem", `"ConditionExpression":"attribute_not_exists(pk)","Item":`+toJSON(it), exists)
		r.items[key] = cmp.Or(old, it)
	case 2:
		updated.Total.N++
		got := r.send("UpdateItem", withKey+`,"UpdateExpression":"ADD #t :one","ExpressionAttributeNames":{"#t":"total"},"ExpressionAttributeValues":{":one":{"N":"1"}},"ReturnValues":"ALL_NEW"`, false)
		r.wantItems([]modelItem{got.Attributes}, updated)
		r.items[key] = updated
	case 3:
		const update = `%s,"UpdateExpression":"SET tag = :tag REMOVE expires","ConditionExpression":"#t >= :min","ExpressionAttributeNames":{"#t":"total"},"ExpressionAttributeValues":{":tag":%s,":min":%s}`
		isRejected := old.Total.N < it.Total.N
		r.send("UpdateItem", fmt.Sprintf(update, withKey, toJSON(it.Tag), toJSON(it.Total)), isRejected)
		if !isRejected {
			r.items[key] = modelItem{itemKey: key, Tag: it.Tag, Total: old.Total}
		}
	case 4:
		r.send("DeleteItem", withKey, false)
		delete(r.items, key)
	case 5:
		r.wantItems([]modelItem{r.send("DeleteItem", withKey+`,"ReturnValues":"ALL_OLD"`, false).Attributes}, old)
		delete(r.items, key)
	}
}

// batch puts and deletes some items in one request, and reads them in another.
func (r *tableRun) batch() {
	var keys []itemKey
	var writes []string
	for range 4 {
		it := r.randomItem()
		if slices.Contains(keys, it.itemKey) {
			continue
		}
		keys = append(keys, it.itemKey)
		if r.random.IntN(4) == 0 {
			writes = append(writes, `{"DeleteRequest":{"Key":`+toJSON(it.itemKey)+`}}`)
			delete(r.items, it.itemKey)
			continue
		}
		writes = append(writes, `{"PutRequest":{"Item":`+toJSON(it)+`}}`)
		r.items[it.itemKey] = it
	}
	r.send("BatchWriteItem", `"RequestItems":{"items":[`+strings.Join(writes, ",")+`]}`, false)

	got := r.send("BatchGetItem", `"RequestItems":{"items":{"Keys":`+toJSON(keys)+`}}`, false).Responses["items"]
	slices.SortFunc(got, compareItems)
	r.wantItems(got, r.selectItems(func(it modelItem) bool { return slices.Contains(keys, it.itemKey) })...)
}

// nativeValue returns the item as the native API has it.
func (it modelItem) nativeValue() string {
	fields := map[string]any{"pk": it.PK.S, "sk": it.SK.N, "total": it.Total.N}
	if it.Tag.S != "" {
		fields["tag"] = strings.Replace(it.Tag.S, "\x00", "\x00\x00", 1)
	}
	if it.Expires.N != 0 {
		fields["expires"] = it.Expires.N
	}
	return toJSON(fields)
}

// nativeRequest sends a valid or invalid native write of an item, and reads it through both APIs.
func (r *tableRun) nativeRequest(it modelItem) {
	group, isKnown := nativePartitionKeys[it.PK.S]
	if !isKnown {
		return
	}
	path := "kv/items/" + client.EscapeKey(group+nativeSortKeys[it.SK.N])
	switch r.random.IntN(6) {
	case 0, 1:
		r.sendNative(http.MethodPut, path, it.nativeValue(), http.StatusOK)
		r.items[it.itemKey] = it
	case 2:
		r.sendNative(http.MethodDelete, path, "", http.StatusOK)
		delete(r.items, it.itemKey)
	case 3:
		r.sendNative(http.MethodPatch, path, `{"sk":null}`, http.StatusBadRequest)
	case 4:
		r.sendNative(http.MethodPut, path+"?ttl=1s", it.nativeValue(), http.StatusBadRequest)
	case 5:
		misplaced := it
		misplaced.SK.N++
		r.sendNative(http.MethodPut, path, misplaced.nativeValue(), http.StatusBadRequest)
	}

	r.checkItem(it.itemKey)
	want, exists := r.items[it.itemKey]
	if !exists {
		r.sendNative(http.MethodGet, path, "", http.StatusNotFound)
		return
	}
	if got := r.sendNative(http.MethodGet, path+"?raw=true", "", http.StatusOK); got != want.nativeValue() {
		r.failf("%s has %s, want %s", path, got, want.nativeValue())
	}
}

func (r *tableRun) sendNative(method, path, body string, wantStatus int) string {
	node := pick(r.random, r.nodes()...)
	response := r.call(node, method, path, body)
	r.notef("%s: %s %s %s: %d", node, method, path, body, response.Status)
	if response.Status != wantStatus {
		r.failf("%s %s: got %d %s, want status %d", method, path, response.Status, response.Body, wantStatus)
	}
	return response.Body
}

// toggleTTL disables TTL, or enables it and waits until exactly the expired items are gone.
func (r *tableRun) toggleTTL() {
	r.hasTTL = !r.hasTTL
	r.send("UpdateTimeToLive", fmt.Sprintf(`"TimeToLiveSpecification":{"Enabled":%t,"AttributeName":"expires"}`, r.hasTTL), false)
	if !r.hasTTL {
		return
	}
	maps.DeleteFunc(r.items, func(_ itemKey, it modelItem) bool {
		return it.Expires.N != 0 && int64(it.Expires.N) < time.Now().Unix()
	})
	deadline := time.Now().Add(time.Minute)
	for len(r.send("Scan", "", false).Items) > len(r.items) && time.Now().Before(deadline) {
		time.Sleep(time.Second)
	}
	r.checkScan()
}

// recreate deletes the table, and creates it again.
func (r *tableRun) recreate() {
	r.send("DeleteTable", "", false)
	if listing := r.sendNative(http.MethodGet, "kv/items", "", http.StatusOK); !strings.Contains(listing, `"keys":[]`) {
		r.failf("the deleted table has %s, want no keys", listing)
	}
	r.send("CreateTable", modelTable, false)
	r.items = map[itemKey]modelItem{}
	r.hasTTL = false
	r.checkScan()
}

func (r *tableRun) checkItem(key itemKey) {
	r.wantItems([]modelItem{r.send("GetItem", `"Key":`+toJSON(key), false).Item}, r.items[key])
}

// checkIndexQueries searches the indexes for the attributes of a sample.
func (r *tableRun) checkIndexQueries(sample modelItem) {
	got := r.readPages("Query", `"IndexName":"byTag","KeyConditionExpression":"tag = :t","ExpressionAttributeValues":{":t":`+toJSON(sample.Tag)+`}`)
	slices.SortFunc(got, compareItems)
	r.wantItems(got, r.selectItems(func(it modelItem) bool { return it.Tag == sample.Tag })...)

	if len(got) > 0 {
		sample = pick(r.random, got...) // so that the bound is the total of an item
	}
	want := r.selectItems(func(it modelItem) bool {
		return it.Tag == sample.Tag && it.PK == sample.PK && it.Total.N <= sample.Total.N
	})
	slices.SortStableFunc(want, func(a, b modelItem) int { return cmp.Compare(a.Total.N, b.Total.N) })
	isForward := r.random.IntN(2) == 0
	if !isForward {
		slices.Reverse(want)
	}
	const query = `"IndexName":"byTotal","KeyConditionExpression":"tag = :t AND pk = :p AND #t <= :n","ExpressionAttributeNames":{"#t":"total"},"ExpressionAttributeValues":{":t":%s,":p":%s,":n":%s},"ScanIndexForward":%t`
	r.wantItems(r.readPages("Query", fmt.Sprintf(query, toJSON(sample.Tag), toJSON(sample.PK), toJSON(sample.Total), isForward)), want...)
}

func compareItems(a, b modelItem) int {
	return cmp.Or(strings.Compare(a.PK.S, b.PK.S), cmp.Compare(a.SK.N, b.SK.N))
}

// allItems returns the items of the model, sorted by key.
func (r *tableRun) allItems() []modelItem {
	return slices.SortedFunc(maps.Values(r.items), compareItems)
}

// selectItems returns the matching items of the model, sorted by key.
func (r *tableRun) selectItems(matches func(modelItem) bool) []modelItem {
	return slices.DeleteFunc(r.allItems(), func(it modelItem) bool { return !matches(it) })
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
	r.wantItems(got, r.allItems()...)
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

// checkTransfers compares the table in a cluster into which it was restored. It then deletes it there,
// and fills it again from an export, first with the CLI and then over HTTP.
func (r *tableRun) checkTransfers(target *simulation) {
	other := *r
	other.apiTest = apiOf(r.t, target)
	other.sendThrough("n1")
	other.checkScan()
	if len(r.items) == 0 { // export refuses an empty bucket
		return
	}

	file := filepath.Join(r.s.dir, "items")
	other.rondo(shell.ExitOK, "", "export", "items", file)
	other.recreate()
	other.rondo(shell.ExitOK, "", "import", "items", file)
	lines := other.ok("n1", http.MethodGet, "export/items", "").Body
	other.recreate()
	other.ok("n1", http.MethodPost, "import/items", lines)
	other.items = r.items
	other.checkScan()
	other.checkIndexQueries(r.randomItem())
}

// apiOf returns an apiTest for a running simulation. It keeps no connections, which a crash could break.
func apiOf(t *testing.T, s *simulation) *apiTest {
	transport := &http.Transport{DialContext: s.dialFromClients, DisableKeepAlives: true}
	return &apiTest{t: t, s: s, http: &http.Client{Transport: transport}}
}
