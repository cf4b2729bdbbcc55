package node

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/dynamotable/schema"
	"github.com/rondodb/rondo/ring"
)

const enableRecovery = `"PointInTimeRecoverySpecification":{"PointInTimeRecoveryEnabled":true}`

// dynamoDB sends a request to DynamoDB's API. fields is its body without the braces.
func (a *apiTest) dynamoDB(node, operation, fields string) apiResponse {
	return a.callPath(node, http.MethodPost, "/", "{"+fields+"}", "X-Amz-Target", "DynamoDB_20120810."+operation)
}

// restoreItems restores the table "items" to a time in the past.
func (a *apiTest) restoreItems(node, target string, at time.Time) apiResponse {
	return a.dynamoDB(node, "RestoreTableToPointInTime", fmt.Sprintf(`"SourceTableName":"items","TargetTableName":%q,"RestoreDateTime":%f`, target, float64(at.UnixMicro())/1e6))
}

// restoreOf returns what a node knows about the restore of a table.
func (a *apiTest) restoreOf(node, table string) schema.Restore {
	h, err := a.s.host(node)
	require.NoError(a.t, err)
	_, settings := h.running().buckets.Resolve(table)
	definition, err := schema.Decode(settings.Table)
	require.NoError(a.t, err)
	return definition.Restore
}

func (a *apiTest) awaitRestore(node, table string, isReached func(schema.Restore) bool) {
	a.t.Helper()
	for start := time.Now(); !isReached(a.restoreOf(node, table)); time.Sleep(100 * time.Millisecond) {
		require.Less(a.t, time.Since(start), 5*time.Minute, "the restore of %s: %+v", table, a.restoreOf(node, table))
	}
}

func isRestored(restore schema.Restore) bool { return !restore.InProgress }

// tagsIn counts the items of a table by their tag. fields has the parameters of the Scan.
func (a *apiTest) tagsIn(node, fields string) map[string]int {
	counts := map[string]int{}
	for start := json.RawMessage("null"); start != nil; {
		var page tableResponse
		r := a.dynamoDB(node, "Scan", fmt.Sprintf(`%s,"ExclusiveStartKey":%s`, fields, start))
		require.Equal(a.t, http.StatusOK, r.Status, r.Body)
		a.decode(r, &page)
		for _, it := range page.Items {
			counts[it.Tag.S]++
		}
		start = page.LastEvaluatedKey
	}
	return counts
}

func taggedItem(i int, tag string) string {
	return fmt.Sprintf(`"Item":{"pk":{"S":"p%d"},"sk":{"N":"1"},"tag":{"S":%q}}`, i, tag)
}

func TestTableRestoreSurvivesItsNode(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.onTableOK("n1", "CreateTable", modelTable)
		for i := range 200 {
			a.onTableOK("n1", "PutItem", taggedItem(i, "good"))
		}
		a.onTableOK("n1", "UpdateContinuousBackups", enableRecovery)
		a.do("wait 1s")
		at := time.Now()
		a.do("wait 1s")
		for i := range 50 {
			a.onTableOK("n2", "PutItem", taggedItem(175+i, "bad"))
			a.onTableOK("n2", "DeleteItem", fmt.Sprintf(`"Key":{"pk":{"S":"p%d"},"sk":{"N":"1"}}`, i))
		}

		layout := a.s.hosts[0].running().members.Layout()
		owners := layout.PrimaryOwners(layout.Partition(ring.NewKey("copy", "").Token), 3)[0]
		first, _ := layout.Member(owners[0])
		second, _ := layout.Member(owners[1])
		copier := first.Name
		other := second.Name
		a.do("slow " + copier + " 200ms for 10m")
		require.Equal(t, http.StatusOK, a.restoreItems(other, "copy", at).Status)
		a.awaitRestore(other, "copy", func(restore schema.Restore) bool { return restore.Copied > 0 })
		a.do("wait 1s", "power "+copier+" for 10m")

		const target = `"TableName":"copy"`
		a.wantMention(a.dynamoDB(other, "DescribeTable", target).Body, `"TableStatus":"CREATING"`)
		a.wantMention(a.restoreItems(other, "copy", at).Body, "TableInUseException")
		a.wantMention(a.dynamoDB(other, "Scan", target).Body, "is being restored")
		a.wantMention(a.dynamoDB(other, "PutItem", target+","+taggedItem(0, "early")).Body, "ResourceNotFoundException")
		a.wantMention(a.dynamoDB(other, "UpdateTable", target+`,"DeletionProtectionEnabled":true`).Body, "ResourceInUseException")
		a.wantMention(a.call(other, "PATCH", "buckets/copy", `{"keep_changes":"1h"}`).Body, "is being restored")
		a.wantMention(a.call(other, "PUT", "buckets/copy", a.ok(other, "GET", "buckets/copy", "").Body).Body, "is being restored")

		a.awaitRestore(other, "copy", isRestored)
		assert.Equal(t, map[string]int{"good": 200}, a.tagsIn(other, target))
		assert.Equal(t, map[string]int{"good": 200}, a.tagsIn(other, target+`,"IndexName":"byTag"`))
		a.wantMention(a.restoreItems(other, "copy", at).Body, "TableAlreadyExistsException")
		a.ok(other, "PATCH", "buckets/copy", `{"keep_changes":"1h"}`)
	})
}

func TestTableRestoreSplitsNoTransaction(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.onTableOK("n1", "CreateTable", modelTable)
		a.onTableOK("n1", "UpdateContinuousBackups", enableRecovery)
		tagAll := func(tag string) {
			var puts []string
			for i := range 20 {
				puts = append(puts, `{"Put":{"TableName":"items",`+taggedItem(i, tag)+`}}`)
			}
			r := a.dynamoDB("n1", "TransactWriteItems", `"TransactItems":[`+strings.Join(puts, ",")+`]`)
			require.Equal(t, http.StatusOK, r.Status, r.Body)
		}
		tagAll("old")
		a.do("wait 1s", "slow n1 50ms for 2s")
		start := time.Now().Add(-time.Millisecond)
		tagAll("new")
		duration := time.Since(start)

		const steps = 4
		for i := range steps + 1 {
			r := a.restoreItems("n2", fmt.Sprint("copy", i), start.Add(duration*time.Duration(i)/steps-time.Microsecond))
			require.Equal(t, http.StatusOK, r.Status, r.Body)
		}
		var states []map[string]int
		for i := range steps + 1 {
			a.awaitRestore("n2", fmt.Sprint("copy", i), isRestored)
			states = append(states, a.tagsIn("n3", fmt.Sprintf(`"TableName":"copy%d"`, i)))
		}
		allowed := []map[string]int{{"old": 20}, {"new": 20}}
		assert.Subset(t, allowed, states)
		assert.Equal(t, allowed[0], states[0])
		assert.Equal(t, allowed[1], states[steps])
	})
}

func TestTableRestoreWithoutItsHistoryStaysIncomplete(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.onTableOK("n1", "CreateTable", modelTable)
		a.onTableOK("n1", "UpdateContinuousBackups", enableRecovery)
		a.onTableOK("n1", "PutItem", taggedItem(0, "good"))
		a.do("wait 1s")
		at := time.Now().Add(-time.Millisecond)
		wantIncomplete := func(table string) {
			a.do("wait 30s")
			name := `"TableName":"` + table + `"`
			a.wantMention(a.dynamoDB("n2", "DescribeTable", name).Body, `"RestoreInProgress":true`)
			a.wantMention(a.dynamoDB("n2", "Scan", name).Body, "cannot finish")
			assert.Equal(t, http.StatusOK, a.dynamoDB("n2", "DeleteTable", name).Status)
		}

		// Settings that a client supplies, or a backup, give no right to read the source.
		require.Equal(t, http.StatusOK, a.restoreItems("n1", "copy", at).Status)
		var settings api.Bucket
		a.decode(a.ok("n1", "GET", "buckets/copy", ""), &settings)
		require.Contains(t, string(settings.Table), ring.HistoryBucketPrefix)
		a.ok("n1", "PUT", "buckets/supplied", toJSON(settings))
		wantIncomplete("supplied")

		require.Equal(t, http.StatusOK, a.restoreItems("n1", "orphan", at).Status)
		a.onTableOK("n1", "DeleteTable", "")
		wantIncomplete("orphan")
	})
}

// The copy reads its source for some time, so it does not start at the very end of the history.
func TestTableRestoreLeavesTimeToCopy(t *testing.T) {
	withAPI(t, []string{"cluster 1"}, func(t *testing.T, a *apiTest) {
		a.onTableOK("n1", "CreateTable", createTable)
		a.ok("n1", "PATCH", "buckets/items", `{"keep_history":"100s"}`)
		a.do("wait 2m")
		a.wantMention(a.restoreItems("n1", "copy", time.Now().Add(-95*time.Second)).Body, "InvalidRestoreTimeException")
		require.Equal(t, http.StatusOK, a.restoreItems("n1", "copy", time.Now().Add(-89*time.Second)).Status)
		a.awaitRestore("n1", "copy", isRestored)
	})
}

func TestStartOfHistoryKeepsTheItemsOfATable(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.onTableOK("n1", "CreateTable", createTable)
		a.onTableOK("n1", "PutItem", `"Item":{"pk":{"S":"a"}}`)
		a.ok("n1", "PATCH", "buckets/items", `{"keep_history":"1h"}`)
		a.wantFields(a.onTableOK("n2", "Scan", ""), `{"Count":1}`)
	})
}

func TestTableIsNotRestoredToTheLatestTimeAfterClocksWereAhead(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		a.onTableOK("n1", "CreateTable", modelTable)
		a.onTableOK("n1", "UpdateContinuousBackups", enableRecovery)
		a.onTableOK("n1", "PutItem", taggedItem(1, "good"))
		a.do("clock n1 +8h", "clock n2 +8h", "wait 1m", "heal", "wait 5s")
		response := a.dynamoDB("n3", "RestoreTableToPointInTime", `"SourceTableName":"items","TargetTableName":"copy","UseLatestRestorableTime":true`)
		assert.Contains(t, response.Body, "PointInTimeRecoveryUnavailableException")
	})
}
