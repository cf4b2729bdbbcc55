package dynamodb_test

import (
	"fmt"
	"strings"
	"testing"
)

// twoIndexTable has a local index with all attributes, and a global one with only the keys.
var twoIndexTable = tableWith(attributes("pk:S", "sk:S", "g:S"), keySchema("pk", "sk"),
	`"LocalSecondaryIndexes":[`+index("local", "ALL", "pk", "g")+"]", global(index("global", "KEYS_ONLY", "g")))

func wantOmits(t testing.TB, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if strings.Contains(text, part) {
			t.Errorf("want no %s in %.1500s", part, text)
		}
	}
}

func TestDescriptionOfASmallTable(t *testing.T) {
	c := newTable(t, twoIndexTable)
	wantContains(t, c.ok("DescribeTable", ""), `"ItemCount":0,"TableSizeBytes":0`, `"ItemCount":0,"IndexSizeBytes":0`, "LastUpdateToPayPerRequestDateTime")
	c.via(1).ok("PutItem", `"Item":{"pk":{"S":"a"},"sk":{"S":"a"},"g":{"S":"a"},"v":{"S":"a"}}`)
	c.via(2).ok("PutItem", `"Item":{"pk":{"S":"b"},"sk":{"S":"b"}}`)
	wantContains(t, c.ok("DescribeTable", ""), `"ItemCount":2,"TableSizeBytes":16`, `"ItemCount":1,"IndexSizeBytes":10`, `"ItemCount":1,"IndexSizeBytes":8`)
	wantOmits(t, c.ok("DeleteTable", ""), "CreationDateTime", "KeySchema", "AttributeDefinitions", "SecondaryIndexes")
}

func TestWarmThroughput(t *testing.T) {
	warm := func(read, write int) string {
		return fmt.Sprintf(`"WarmThroughput":{"ReadUnitsPerSecond":%d,"Status":"ACTIVE","WriteUnitsPerSecond":%d}`, read, write)
	}
	c := newTable(t, twoIndexTable+`,"WarmThroughput":{"ReadUnitsPerSecond":13000}`)
	wantContains(t, c.ok("DescribeTable", ""), warm(13000, 4000), warm(12000, 4000))
	c.ok("UpdateTable", `"WarmThroughput":{"WriteUnitsPerSecond":5000}`)
	c.ok("UpdateTable", `"GlobalSecondaryIndexUpdates":[{"Update":{"IndexName":"global","WarmThroughput":{"ReadUnitsPerSecond":14000}}}]`)
	wantContains(t, c.via(1).ok("DescribeTable", ""), warm(13000, 5000), warm(14000, 4000))
	c.invalid("UpdateTable", `"WarmThroughput":{"ReadUnitsPerSecond":12500}`, "lower than current WarmThroughput")
	c.invalid("UpdateTable", `"WarmThroughput":{}`, "needs ReadUnitsPerSecond")

	const provisioned = `"ProvisionedThroughput":{"ReadCapacityUnits":1,"WriteCapacityUnits":6000}`
	switched := c.ok("UpdateTable", `"BillingMode":"PROVISIONED",`+provisioned+`,"GlobalSecondaryIndexUpdates":[{"Update":{"IndexName":"global",`+provisioned+`}}]`)
	wantContains(t, switched, warm(13000, 6000), warm(14000, 6000))
}

func TestEncryptionIsClaimedOnlyWithEncryptedDisks(t *testing.T) {
	const enable = `"SSESpecification":{"Enabled":true}`
	plain := newClient(t)
	encrypted := plain.via(encryptedNode)
	plain.invalid("CreateTable", simpleTable+","+enable, "--encrypted-disks")
	encrypted.invalid("CreateTable", simpleTable+`,"SSESpecification":{"Enabled":true,"SSEType":"KMS","KMSMasterKeyId":"alias/mine"}`, "KMSMasterKeyId")
	encrypted.ok("CreateTable", simpleTable+","+enable)
	wantContains(t, encrypted.ok("DescribeTable", ""), `"SSEDescription":{"Status":"ENABLED"}`)
	wantOmits(t, plain.ok("DescribeTable", ""), "SSEDescription")
	wantOmits(t, encrypted.ok("UpdateTable", `"SSESpecification":{"Enabled":false}`), "SSEDescription")
	plain.invalid("UpdateTable", enable, "--encrypted-disks")
}

func TestWritesConsumeCapacityInIndexes(t *testing.T) {
	const (
		key    = `"pk":{"S":"a"},"sk":{"S":"a"}`
		report = `,"ReturnConsumedCapacity":"INDEXES"`
	)
	used := func(table, local, global int) string {
		text := fmt.Sprintf(`{"TableName":"$T","CapacityUnits":%d,"Table":{"CapacityUnits":%d},"LocalSecondaryIndexes":{"local":{"CapacityUnits":%d}}`, table+local+global, table, local)
		if global > 0 {
			text += fmt.Sprintf(`,"GlobalSecondaryIndexes":{"global":{"CapacityUnits":%d}}`, global)
		}
		return text + "}"
	}
	c := newTable(t, twoIndexTable)
	c.want("PutItem", `"Item":{`+key+`,"g":{"S":"g"},"v":{"S":"`+strings.Repeat("x", 1500)+`"}}`+report, `{"ConsumedCapacity":`+used(2, 2, 1)+"}")
	for _, step := range []struct{ update, want string }{
		{"REMOVE v", used(2, 2, 0)},
		{"SET g = pk", used(1, 2, 2)},
		{"REMOVE g", used(1, 1, 1)},
	} {
		c.want("UpdateItem", `"Key":{`+key+`},"UpdateExpression":"`+step.update+`"`+report, `{"ConsumedCapacity":`+step.want+"}")
	}
	const puts = `{"PutRequest":{"Item":{` + key + `,"g":{"S":"g"}}}},{"PutRequest":{"Item":{"pk":{"S":"b"},"sk":{"S":"b"},"g":{"S":"g"}}}}`
	c.want("BatchWriteItem", `"RequestItems":{"$T":[`+puts+"]}"+report, `{"UnprocessedItems":{},"ConsumedCapacity":[`+used(2, 2, 2)+"]}")
}
