package dynamodb

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/effort"
)

const (
	counterTable      = "counters"
	clientsPerCounter = 32
)

// counter is an item whose attribute "n" clients count up.
type counter struct {
	key          item
	increment    func(context.Context, *dynamodb.Client, item) error
	acknowledged atomic.Int64
}

// incrementWithAdd lets the node compute the sum.
func incrementWithAdd(ctx context.Context, db *dynamodb.Client, key item) error {
	_, err := db.UpdateItem(ctx, &dynamodb.UpdateItemInput{
		TableName:                 new(counterTable),
		Key:                       key,
		UpdateExpression:          new("ADD n :one"),
		ExpressionAttributeValues: item{":one": number(1)},
	})
	return err
}

// incrementWithCondition reads the count, and writes the next one if nobody else was faster.
func incrementWithCondition(ctx context.Context, db *dynamodb.Client, key item) error {
	count, err := readCount(ctx, db, key)
	if err != nil {
		return err
	}
	_, err = db.UpdateItem(ctx, &dynamodb.UpdateItemInput{
		TableName:                 new(counterTable),
		Key:                       key,
		ConditionExpression:       new("n = :old"),
		UpdateExpression:          new("SET n = :new"),
		ExpressionAttributeValues: item{":old": number(count), ":new": number(count + 1)},
	})
	return err
}

func readCount(ctx context.Context, db *dynamodb.Client, key item) (int64, error) {
	output, err := db.GetItem(ctx, &dynamodb.GetItemInput{TableName: new(counterTable), Key: key})
	if err != nil {
		return 0, err
	}
	count, ok := output.Item["n"].(*types.AttributeValueMemberN)
	if !ok {
		return 0, fmt.Errorf("the item has no count: %v", output.Item)
	}
	return strconv.ParseInt(count.Value, 10, 64)
}

// Increments are neither lost nor repeated while the nodes that lead their items are killed, although
// the SDK retries every error that it may.
func TestCountersSurviveKills(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	db := c.connect(t, 0, anybody)
	createTable(t, db, counterTable)
	victims := c.nodes[1:]
	counters := []*counter{
		{key: createCounter(t, c, db, victims[0]), increment: incrementWithAdd},
		{key: createCounter(t, c, db, victims[1]), increment: incrementWithCondition},
	}

	stopClients := startCounting(t, db, counters)
	defer stopClients()
	for round := range effort.PickNightly(4, 20) {
		victim := victims[round%len(victims)]
		awaitProgress(t, counters)
		check(t, victim.Kill())
		awaitProgress(t, counters)
		restart(t, victim)
	}
	awaitProgress(t, counters)
	stopClients()

	for node := range c.nodes {
		for i, counter := range counters {
			count, err := readCount(t.Context(), c.connect(t, node, anybody), counter.key)
			check(t, err)
			if want := counter.acknowledged.Load(); count != want {
				t.Errorf("%s reads %d from counter %d, but %d increments were acknowledged", c.nodes[node].Name, count, i, want)
			}
		}
	}
	t.Logf("%d increments with ADD, %d with a condition", counters[0].acknowledged.Load(), counters[1].acknowledged.Load())
}

// createCounter creates an item whose first owner, and thus first leader, is a given node.
func createCounter(t *testing.T, c *cluster, db *dynamodb.Client, leader *proc.Process) item {
	t.Helper()
	for i := 0; ; i++ {
		id := strconv.Itoa(i)
		explanation, err := admin.Explain(t.Context(), c.admin, counterTable, id+"/")
		check(t, err)
		if explanation.Preference[0] != leader.Name {
			continue
		}
		_, err = db.PutItem(t.Context(), &dynamodb.PutItemInput{TableName: new(counterTable), Item: item{"id": text(id), "n": number(0)}})
		check(t, err)
		return item{"id": text(id)}
	}
}

// startCounting starts the clients of each counter. stop lets their requests finish, so that each has
// a known outcome.
func startCounting(t *testing.T, db *dynamodb.Client, counters []*counter) (stop func()) {
	var stopped atomic.Bool
	var clients sync.WaitGroup
	count := func(counter *counter) {
		for !stopped.Load() {
			err := counter.increment(t.Context(), db, counter.key)
			if err == nil {
				counter.acknowledged.Add(1)
				continue
			}
			if _, lostRace := errors.AsType[*types.ConditionalCheckFailedException](err); !lostRace {
				t.Error(err)
				return
			}
		}
	}
	for _, counter := range counters {
		for range clientsPerCounter {
			clients.Go(func() { count(counter) })
		}
	}
	return func() {
		stopped.Store(true)
		clients.Wait()
	}
}

// awaitProgress waits until every counter has been incremented several times.
func awaitProgress(t *testing.T, counters []*counter) {
	t.Helper()
	for i, counter := range counters {
		target := counter.acknowledged.Load() + 10
		eventually(t, func() error {
			if count := counter.acknowledged.Load(); count < target {
				return fmt.Errorf("counter %d is stuck at %d", i, count)
			}
			return nil
		})
	}
}

// A table is created, used and deleted while one of three nodes is down. That node brings nothing of
// the old table into a new one of the same name.
func TestTablesWithOneNodeDown(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	c := startCluster(t)
	db := c.connect(t, 0, anybody)
	put := func(table, id string) {
		t.Helper()
		_, err := db.PutItem(ctx, &dynamodb.PutItemInput{TableName: &table, Item: item{"id": text(id)}})
		check(t, err)
	}
	deleteTable := func(table string) {
		t.Helper()
		_, err := db.DeleteTable(ctx, &dynamodb.DeleteTableInput{TableName: &table})
		check(t, err)
		check(t, dynamodb.NewTableNotExistsWaiter(db).Wait(ctx, &dynamodb.DescribeTableInput{TableName: &table}, patience))
	}

	createTable(t, db, "replaced")
	for node := range c.nodes { // behind a load balancer, the next request goes to any node
		_, err := c.connect(t, node, anybody).DescribeTable(ctx, &dynamodb.DescribeTableInput{TableName: new("replaced")})
		check(t, err)
	}
	for i := range 20 {
		put("replaced", "old"+strconv.Itoa(i))
	}
	check(t, c.nodes[2].Kill())

	createTable(t, db, "temporary")
	put("temporary", "a")
	deleteTable("temporary")
	deleteTable("replaced")
	createTable(t, db, "replaced")
	put("replaced", "new")

	// Every quorum now includes the node that missed all this.
	restart(t, c.nodes[2])
	returned := c.connect(t, 2, anybody)
	eventually(t, func() error {
		items, err := scan(ctx, returned, "replaced")
		if want := []item{{"id": text("new")}}; err == nil && !reflect.DeepEqual(items, want) {
			t.Fatalf("the new table has %d items, want only its own: %v", len(items), items)
		}
		return err
	})
	check(t, c.nodes[0].Kill())
	items, err := scan(ctx, returned, "replaced")
	check(t, err)
	if len(items) != 1 {
		t.Errorf("the new table has %d items, want 1", len(items))
	}
	listed, err := returned.ListTables(ctx, &dynamodb.ListTablesInput{})
	check(t, err)
	assert.Equal(t, []string{"replaced"}, listed.TableNames)
}

// scan returns all items of a table.
func scan(ctx context.Context, db *dynamodb.Client, table string) ([]item, error) {
	var items []item
	for pages := dynamodb.NewScanPaginator(db, &dynamodb.ScanInput{TableName: &table}); pages.HasMorePages(); {
		page, err := pages.NextPage(ctx)
		if err != nil {
			return nil, err
		}
		items = append(items, page.Items...)
	}
	return items, nil
}

const archiveTable = "archive"

// createArchive creates a table with binary keys, both kinds of index, a TTL and a tag.
func createArchive(t *testing.T, db *dynamodb.Client) {
	t.Helper()
	keys := func(hash, sort string) []types.KeySchemaElement {
		return []types.KeySchemaElement{{AttributeName: &hash, KeyType: types.KeyTypeHash}, {AttributeName: &sort, KeyType: types.KeyTypeRange}}
	}
	everything := &types.Projection{ProjectionType: types.ProjectionTypeAll}
	_, err := db.CreateTable(t.Context(), &dynamodb.CreateTableInput{
		TableName:   new(archiveTable),
		BillingMode: types.BillingModePayPerRequest,
		KeySchema:   keys("folder", "file"),
		AttributeDefinitions: []types.AttributeDefinition{
			{AttributeName: new("folder"), AttributeType: types.ScalarAttributeTypeB},
			{AttributeName: new("file"), AttributeType: types.ScalarAttributeTypeB},
			{AttributeName: new("author"), AttributeType: types.ScalarAttributeTypeS},
			{AttributeName: new("seq"), AttributeType: types.ScalarAttributeTypeN},
		},
		GlobalSecondaryIndexes: []types.GlobalSecondaryIndex{{IndexName: new("by-author"), KeySchema: keys("author", "seq"), Projection: everything}},
		LocalSecondaryIndexes:  []types.LocalSecondaryIndex{{IndexName: new("by-seq"), KeySchema: keys("folder", "seq"), Projection: everything}},
		Tags:                   []types.Tag{{Key: new("team"), Value: new("storage")}},
	})
	check(t, err)
	_, err = db.UpdateTimeToLive(t.Context(), &dynamodb.UpdateTimeToLiveInput{
		TableName:               new(archiveTable),
		TimeToLiveSpecification: &types.TimeToLiveSpecification{AttributeName: new("expires"), Enabled: new(true)},
	})
	check(t, err)
}

func blob(value []byte) types.AttributeValue { return &types.AttributeValueMemberB{Value: value} }

// archiveItems returns items in the order of "seq", with the most awkward keys and every type of value.
func archiveItems() []item {
	folders := [][]byte{[]byte("a"), []byte("/%\x00\xff"), bytes.Repeat([]byte("/"), 80), bytes.Repeat([]byte{0xfe}, 1500)}
	files := [][]byte{{0}, []byte("../a b/"), bytes.Repeat([]byte{0xff}, 1024)}
	var items []item
	for _, folder := range folders {
		for _, file := range files {
			items = append(items, item{
				"folder":  blob(folder),
				"file":    blob(file),
				"author":  text("ann"),
				"seq":     number(int64(len(items) - 5)),
				"expires": number(time.Now().Add(24 * time.Hour).Unix()),
				"precise": &types.AttributeValueMemberN{Value: "0." + strings.Repeat("7", 38)},
				"nested": &types.AttributeValueMemberM{Value: item{"list": &types.AttributeValueMemberL{Value: []types.AttributeValue{
					text("\x00<é>\u2028"),
					&types.AttributeValueMemberNULL{Value: true},
					&types.AttributeValueMemberBOOL{Value: true},
					&types.AttributeValueMemberSS{Value: []string{"s"}},
					&types.AttributeValueMemberNS{Value: []string{"1"}},
					&types.AttributeValueMemberBS{Value: [][]byte{{0xff}}},
				}}}},
			})
		}
	}
	return items
}

// A table that is restored into another cluster has the same description and items, and its indexes
// and TTL work.
func TestBackupAndRestore(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	table := new(archiveTable)
	source := startCluster(t)
	original := source.connect(t, 0, anybody)
	createArchive(t, original)
	items := archiveItems()
	for _, item := range items {
		_, err := original.PutItem(ctx, &dynamodb.PutItemInput{TableName: table, Item: item})
		check(t, err)
	}
	want := describeWhenActive(t, original)

	backups := t.TempDir()
	run(t, "", nil, binary, "backup", backups, "--node", source.nodes[0].URL())
	target := startCluster(t)
	run(t, "", nil, binary, "restore", backups, "--node", target.nodes[0].URL())

	restored := target.connect(t, 1, anybody)
	got := describeWhenActive(t, restored)
	if !reflect.DeepEqual(got, want) {
		gotJSON, _ := json.Marshal(got) // follows the pointers, unlike fmt
		wantJSON, _ := json.Marshal(want)
		t.Errorf("the restored table is described as\n%s\nwant\n%s", gotJSON, wantJSON)
	}
	tags, err := restored.ListTagsOfResource(ctx, &dynamodb.ListTagsOfResourceInput{ResourceArn: got.TableArn})
	check(t, err)
	if len(tags.Tags) != 1 {
		t.Errorf("the restored table has %d tags, want 1", len(tags.Tags))
	}

	for _, want := range items {
		output, err := restored.GetItem(ctx, &dynamodb.GetItemInput{TableName: table, Key: item{"folder": want["folder"], "file": want["file"]}})
		check(t, err)
		if !reflect.DeepEqual(output.Item, want) {
			t.Errorf("item %v differs after the restore: %v", want["seq"], output.Item)
		}
	}
	for _, query := range []struct {
		index, hashKey string
		want           []item
	}{
		{"by-author", "author", items},
		{"by-seq", "folder", items[len(items)-3:]},
	} {
		output, err := restored.Query(ctx, &dynamodb.QueryInput{
			TableName:                 table,
			IndexName:                 &query.index,
			KeyConditionExpression:    new(query.hashKey + " = :value"),
			ExpressionAttributeValues: item{":value": query.want[0][query.hashKey]},
		})
		check(t, err)
		if !reflect.DeepEqual(output.Items, query.want) {
			t.Errorf("index %s returns %d items, want %d in order", query.index, len(output.Items), len(query.want))
		}
	}

	items[0]["expires"] = number(time.Now().Add(-time.Hour).Unix())
	_, err = restored.PutItem(ctx, &dynamodb.PutItemInput{TableName: table, Item: items[0]})
	check(t, err)
	eventually(t, func() error {
		left, err := scan(ctx, restored, archiveTable)
		if err == nil && len(left) != len(items)-1 {
			return fmt.Errorf("%d of %d items are left after one has expired", len(left), len(items))
		}
		return err
	})
}

// describeWhenActive waits until the global index of the archive is built, and describes the table
// without its estimated size.
func describeWhenActive(t *testing.T, db *dynamodb.Client) (description *types.TableDescription) {
	t.Helper()
	eventually(t, func() error {
		output, err := db.DescribeTable(t.Context(), &dynamodb.DescribeTableInput{TableName: new(archiveTable)})
		if err != nil {
			return err
		}
		description = output.Table
		description.ItemCount = nil
		description.TableSizeBytes = nil
		if indexes := description.GlobalSecondaryIndexes; len(indexes) != 1 || indexes[0].IndexStatus != types.IndexStatusActive {
			return fmt.Errorf("the global indexes are %+v", indexes)
		}
		return nil
	})
	return description
}
