package dynamodb_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/poll"
)

const (
	enableRecovery = `"PointInTimeRecoverySpecification":{"PointInTimeRecoveryEnabled":true}`
	restoreTable   = "RestoreTableToPointInTime"
)

var indexedSource = tableWith(attributes("pk:S", "sk:N", "g:S", "l:S"), keySchema("pk", "sk"),
	`"GlobalSecondaryIndexes":[`+index("global", "ALL", "g")+`,`+index("other", "KEYS_ONLY", "l")+`]`,
	`"LocalSecondaryIndexes":[`+index("local", "ALL", "pk", "l")+`]`,
	`"DeletionProtectionEnabled":true,"Tags":[{"Key":"a","Value":"1"}]`)

// latestOf returns the parameters that restore the latest state of a table into that of the client.
func latestOf(source client) string {
	return `"SourceTableName":"` + source.table + `","TargetTableName":"$T","UseLatestRestorableTime":true`
}

func (c client) awaitActive() {
	c.Helper()
	c.await("the restore", func() error {
		description := c.ok("DescribeTable", "")
		return poll.Expect(strings.Contains(description, `"TableStatus":"ACTIVE"`), "got %s", description)
	})
}

func TestContinuousBackupsAreTheHistory(t *testing.T) {
	c := newTable(t, simpleTable)
	specify := func(fields string) string { return `"PointInTimeRecoverySpecification":{` + fields + `}` }
	const disabled = `{"ContinuousBackupsDescription":{"ContinuousBackupsStatus":"ENABLED","PointInTimeRecoveryDescription":{"PointInTimeRecoveryStatus":"DISABLED"}}}`
	c.want("DescribeContinuousBackups", "", disabled)
	for _, fields := range []string{`true,"RecoveryPeriodInDays":0`, `true,"RecoveryPeriodInDays":36`, `false,"RecoveryPeriodInDays":1`} {
		c.invalid("UpdateContinuousBackups", specify(`"PointInTimeRecoveryEnabled":`+fields), "ecoveryPeriodInDays")
	}
	c.invalid("UpdateContinuousBackups", specify(""), "needs PointInTimeRecoveryEnabled")
	c.withNewName().fails("UpdateContinuousBackups", enableRecovery, "TableNotFoundException", "not found")

	wantContains(t, c.ok("UpdateContinuousBackups", enableRecovery), `"RecoveryPeriodInDays":35`, "EarliestRestorableDateTime", "LatestRestorableDateTime")
	c.ok("UpdateContinuousBackups", specify(`"PointInTimeRecoveryEnabled":true,"RecoveryPeriodInDays":7`))
	c.ok("UpdateTable", createIndex("g:S"))
	c.ok("UpdateTimeToLive", enableTTL)
	c.ok("TagResource", tableARN+`,"Tags":[{"Key":"b","Value":"2"}]`)
	wantContains(t, c.via(1).ok("DescribeContinuousBackups", ""), `"RecoveryPeriodInDays":7`)
	wantContains(t, c.nativeOK(http.MethodGet, "/v1/buckets/$T", ""), `"keep_history":"168h`)

	c.nativeOK(http.MethodPatch, "/v1/buckets/$T", `{"keep_history":"1h"}`)
	assert.NotContains(t, c.ok("DescribeContinuousBackups", ""), "RecoveryPeriodInDays")
	c.want("UpdateContinuousBackups", specify(`"PointInTimeRecoveryEnabled":false`), disabled)
}

func TestInvalidRestoresCreateNothing(t *testing.T) {
	source := newTable(t, indexedSource)
	target := source.withNewName()
	latest := latestOf(source)
	names := strings.TrimSuffix(latest, `,"UseLatestRestorableTime":true`)
	target.fails(restoreTable, latest, "PointInTimeRecoveryUnavailableException", source.table)
	source.ok("UpdateContinuousBackups", enableRecovery)

	target.fails(restoreTable, latestOf(source.withNewName()), "TableNotFoundException", "not found")
	source.fails(restoreTable, latest, "TableAlreadyExistsException", source.table)
	for _, seconds := range []any{time.Now().Unix() - 60, time.Now().Unix() + 60, 0, -1e300, 1e300} {
		target.fails(restoreTable, fmt.Sprint(names, `,"RestoreDateTime":`, seconds), "InvalidRestoreTimeException", "must be between")
	}
	target.invalid(restoreTable, names, "exactly one of RestoreDateTime")
	for fields, message := range map[string]string{
		`"RestoreDateTime":1`:                                                        "exactly one of RestoreDateTime",
		`"SourceTableArn":"arn:aws:dynamodb:::table/abc"`:                            "exactly one of SourceTableName",
		`"BillingModeOverride":"PROVISIONED"`:                                        "needs ProvisionedThroughput",
		`"SSESpecificationOverride":{"Enabled":true}`:                                "--encrypted-disks",
		`"GlobalSecondaryIndexOverride":[` + index("new", "ALL", "g") + `]`:          "no global secondary index",
		`"GlobalSecondaryIndexOverride":[` + index("global", "ALL", "l") + `]`:       "no global secondary index",
		`"GlobalSecondaryIndexOverride":[` + index("global", "KEYS_ONLY", "g") + `]`: "no global secondary index",
		`"LocalSecondaryIndexOverride":[` + index("global", "ALL", "g") + `]`:        "no local secondary index",
	} {
		target.invalid(restoreTable, latest+","+fields, message)
	}
	target.fails("DescribeTable", "", "ResourceNotFoundException", target.table)
}

func TestRestoredTableInheritsOnlySomeSettings(t *testing.T) {
	source := newTable(t, indexedSource)
	source.ok("UpdateContinuousBackups", enableRecovery)
	source.ok("PutItem", fmt.Sprintf(`"Item":{"pk":{"S":"a"},"sk":{"N":"1"},"g":{"S":"x"},"expires":{"N":"%d"}}`, time.Now().Unix()-60))
	beforeExpiry := float64(time.Now().UnixMicro()) / 1e6
	source.ok("UpdateTimeToLive", `"TimeToLiveSpecification":{"Enabled":true,"AttributeName":"expires"}`)
	source.await("the expiry", func() error {
		return poll.Expect(len(source.readAll("Scan", "")) == 0, "the item exists")
	})

	target := source.withNewName()
	const throughput = `{"ReadCapacityUnits":3,"WriteCapacityUnits":4}`
	global := strings.TrimSuffix(index("global", "ALL", "g"), "}") + `,"ProvisionedThroughput":{"ReadCapacityUnits":5,"WriteCapacityUnits":6}}`
	arn := "arn:aws:dynamodb:local:000000000000:table/" + source.table
	started := target.ok(restoreTable, fmt.Sprintf(`"SourceTableArn":%q,"TargetTableName":"$T","RestoreDateTime":%f,"BillingModeOverride":"PROVISIONED","ProvisionedThroughputOverride":%s,"GlobalSecondaryIndexOverride":[%s],"LocalSecondaryIndexOverride":[]`, arn, beforeExpiry, throughput, global))
	wantContains(t, started, `"TableStatus":"CREATING"`, `"IndexStatus":"CREATING"`, `"RestoreInProgress":true`, `"SourceTableArn":"`+arn)
	target.awaitActive()

	description := target.ok("DescribeTable", "")
	wantContains(t, description, `"RestoreInProgress":false`, `"WriteCapacityUnits":4`, `"WriteCapacityUnits":6`, `"DeletionProtectionEnabled":false`)
	assert.Equal(t, 1, strings.Count(description, "IndexName"), description)
	assert.Len(t, target.via(1).readAll("Scan", `"IndexName":"global"`), 1)
	wantContains(t, target.ok("DescribeTimeToLive", ""), "DISABLED")
	wantContains(t, target.ok("DescribeContinuousBackups", ""), "DISABLED")
	target.want("ListTagsOfResource", tableARN, `{"Tags":[]}`)
}

func TestRestoreNeedsGrantsOnBothTables(t *testing.T) {
	source := newTable(t, simpleTable)
	source.ok("UpdateContinuousBackups", enableRecovery)
	target := source.withNewName()
	as := func(grants ...string) client {
		body := map[string]any{"grants": grants}
		encoded, err := json.Marshal(body)
		assert.NoError(t, err)
		user := decode[api.User](t, target.nativeOK(http.MethodPost, "/v1/users/"+target.withNewName().table, string(encoded)))
		return target.withHeader("Authorization", "Bearer "+user.Password)
	}
	as("manage $T").fails(restoreTable, latestOf(source), "AccessDeniedException", "may not use")
	as("manage $T", "read "+source.table+"/a/").fails(restoreTable, latestOf(source), "AccessDeniedException", "all of it")
	as("write $T", "read "+source.table).fails(restoreTable, latestOf(source), "AccessDeniedException", "manage grant")
	as("manage $T", "read "+source.table).ok(restoreTable, latestOf(source))
}

// The items of one partition key are in one segment, which then takes several pages.
func TestRestoreCopiesEveryPage(t *testing.T) {
	source := newTable(t, sortedTable)
	source.ok("UpdateContinuousBackups", enableRecovery)
	const batches, batchSize = 48, 25
	for batch := range batches {
		var puts []string
		for i := range batchSize {
			puts = append(puts, fmt.Sprintf(`{"PutRequest":{"Item":{"pk":{"S":"a"},"sk":{"N":"%d"}}}}`, batch*batchSize+i))
		}
		source.want("BatchWriteItem", `"RequestItems":{"$T":[`+strings.Join(puts, ",")+`]}`, `{"UnprocessedItems":{}}`)
	}
	source.ok("DeleteItem", `"Key":{"pk":{"S":"a"},"sk":{"N":"7"}}`)
	want := source.readAll("Scan", "")
	assert.Len(t, want, batches*batchSize-1)

	target := source.withNewName()
	target.ok(restoreTable, latestOf(source))
	source.ok("DeleteItem", `"Key":{"pk":{"S":"a"},"sk":{"N":"8"}}`)
	target.awaitActive()
	assert.ElementsMatch(t, want, target.readAll("Scan", ""))
}
