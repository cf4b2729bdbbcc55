package dynamodb_test

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/race"
)

// keyValues holds, for each key type, awkward values in ascending order. The model compares positions
// in these lists, so it shares no code with the encodings.
var keyValues = map[string][]string{
	"S": {"\x00", "\x00\x00", "\x00B:", "%", "/", "10", "5", "a", "a\x00", "a/b", "ab", "true", "é", "\uffff", "\U00010000"},
	"B": {"\x00", "\x00\x00", "\x00\x01", "/", "\x7f", "\x7f\xff", "\x7f\xff\xff", "\x7f\xff\xff\x00", "\x80", "\xf8", "\xff", "\xff\x00", "\xff\xff"},
	"N": {"-1e125", "-100", "-12", "-1.2", "-1.01", "-1", "-1e-130", "0", "1e-130", "0.5", "1", "1.0000000000000000000000000000000000001", "9", "10", "9.9e125"},
}

// queryModel is a table whose key attributes pk and sk, and index attributes g and l, have one type.
type queryModel struct {
	client
	keyType string
	random  *rand.Rand
	rows    []map[string]int // for each item, the position of each attribute's value in keyValues
}

func (m *queryModel) wire(position int) string {
	text := keyValues[m.keyType][position]
	if m.keyType == "B" {
		text = base64.StdEncoding.EncodeToString([]byte(text))
	}
	encoded, _ := json.Marshal(map[string]string{m.keyType: text})
	return string(encoded)
}

// fill writes every sort key under some partition keys. Each item has its position in rows as "id".
func (m *queryModel) fill(partitions []int) {
	count := len(keyValues[m.keyType])
	for _, partition := range partitions {
		var puts []string
		for sort := range count {
			row := map[string]int{"pk": partition, "sk": sort}
			if m.random.IntN(5) > 0 { // the indexes are sparse
				row["g"] = partitions[m.random.IntN(len(partitions))]
				row["l"] = m.random.IntN(count)
			}
			fields := fmt.Sprintf(`"id":{"N":"%d"}`, len(m.rows))
			for name, position := range row {
				fields += fmt.Sprintf(",%q:%s", name, m.wire(position))
			}
			m.rows = append(m.rows, row)
			puts = append(puts, `{"PutRequest":{"Item":{`+fields+`}}}`)
		}
		m.want("BatchWriteItem", `"RequestItems":{"$T":[`+strings.Join(puts, ",")+`]}`, `{"UnprocessedItems":{}}`)
	}
}

// drawSortCondition returns a condition on an attribute, its values, and the positions that it selects.
func (m *queryModel) drawSortCondition(name string) (text, values string, selects func(int) bool) {
	all := keyValues[m.keyType]
	a := m.random.IntN(len(all))
	b := a + m.random.IntN(len(all)-a)
	values = `,":a":` + m.wire(a)
	switch m.random.IntN(8) {
	case 0:
		return " AND " + name + " = :a", values, func(v int) bool { return v == a }
	case 1:
		return " AND " + name + " < :a", values, func(v int) bool { return v < a }
	case 2:
		return " AND " + name + " <= :a", values, func(v int) bool { return v <= a }
	case 3:
		return " AND :a < " + name, values, func(v int) bool { return v > a }
	case 4:
		return " AND " + name + " >= :a", values, func(v int) bool { return v >= a }
	case 5:
		return " AND " + name + " BETWEEN :a AND :b", values + `,":b":` + m.wire(b), func(v int) bool { return a <= v && v <= b }
	case 6:
		if m.keyType != "N" {
			return " AND begins_with(" + name + ", :a)", values, func(v int) bool { return strings.HasPrefix(all[v], all[a]) }
		}
	}
	return "", "", func(int) bool { return true }
}

func ids(items []wireItem) []int {
	var numbers []int
	for _, it := range items {
		id, _ := strconv.Atoi(it["id"]["N"])
		numbers = append(numbers, id)
	}
	return numbers
}

func (m *queryModel) checkRandomQuery(partitions []int) {
	target := []struct{ index, partitionKey, sortKey string }{
		{"null", "pk", "sk"}, {`"local"`, "pk", "l"}, {`"global"`, "g", "l"},
	}[m.random.IntN(3)]
	partition := partitions[m.random.IntN(len(partitions))]
	condition, values, selects := m.drawSortCondition(target.sortKey)
	forward := m.random.IntN(2) == 0
	fields := fmt.Sprintf(`"IndexName":%s,"KeyConditionExpression":"%s = :p%s","ExpressionAttributeValues":{":p":%s%s},"ScanIndexForward":%v,"Limit":%d`,
		target.index, target.partitionKey, condition, m.wire(partition), values, forward, 1+m.random.IntN(8))
	got := ids(m.via(m.random.IntN(3)).readAll("Query", fields))

	var want []int
	for id, row := range m.rows {
		sort, isIndexed := row[target.sortKey]
		if isIndexed && row[target.partitionKey] == partition && selects(sort) {
			want = append(want, id)
		}
	}
	isInOrder := slices.IsSortedFunc(got, func(a, b int) int {
		order := cmp.Compare(m.rows[a][target.sortKey], m.rows[b][target.sortKey])
		if forward {
			return order
		}
		return -order
	})
	require.ElementsMatch(m, want, got, fields)
	require.True(m, isInOrder, "%s: got %v, want the order of %s", fields, got, target.sortKey)
}

func TestQueriesMatchModel(t *testing.T) {
	race.SkipSlow(t)
	for _, keyType := range []string{"S", "N", "B"} {
		t.Run(keyType, func(t *testing.T) {
			c := newTable(t, tableWith(attributes("pk:"+keyType, "sk:"+keyType, "g:"+keyType, "l:"+keyType), keySchema("pk", "sk"),
				`"LocalSecondaryIndexes":[`+index("local", "ALL", "pk", "l")+`]`, `"GlobalSecondaryIndexes":[`+index("global", "ALL", "g", "l")+`]`))
			m := &queryModel{client: c, keyType: keyType, random: rand.New(rand.NewPCG(1, uint64(keyType[0])))}
			partitions := []int{0, 4, 6, 11}
			m.fill(partitions)
			for range 150 {
				m.checkRandomQuery(partitions)
			}
		})
	}
}

// putNumbered writes items with the ids from 0 to count-1. fields has their other attributes, in which #
// stands for the id.
func (c client) putNumbered(count int, fields string) (written []int) {
	c.Helper()
	var puts []string
	for id := range count {
		written = append(written, id)
		puts = append(puts, strings.ReplaceAll(`{"PutRequest":{"Item":{"id":{"N":"#"},`+fields+`}}}`, "#", strconv.Itoa(id)))
	}
	for chunk := range slices.Chunk(puts, 25) {
		c.want("BatchWriteItem", `"RequestItems":{"$T":[`+strings.Join(chunk, ",")+`]}`, `{"UnprocessedItems":{}}`)
	}
	return written
}

func TestScanSegmentsPartitionTheItems(t *testing.T) {
	c := newTable(t, tableWith(attributes("pk:S", "id:N"), keySchema("pk"), `"GlobalSecondaryIndexes":[`+index("byID", "ALL", "id")+`]`))
	want := c.putNumbered(60, `"pk":{"S":"k#"}`)
	for _, indexName := range []string{"null", `"byID"`} {
		for _, total := range []int{1, 3, 7} {
			var got []int
			for segment := range total {
				fields := fmt.Sprintf(`"IndexName":%s,"Segment":%d,"TotalSegments":%d,"Limit":7`, indexName, segment, total)
				got = append(got, ids(c.via(segment).readAll("Scan", fields))...)
			}
			assert.ElementsMatch(t, want, got, "index %s in %d segments", indexName, total)
		}
	}

	c.want("Scan", `"Segment":1,"TotalSegments":1000000`, `{"Items":[],"Count":0,"ScannedCount":0}`)
	first := decode[pageOf[wireItem]](t, c.ok("Scan", `"Segment":0,"TotalSegments":2,"Limit":1`))
	c.invalid("Scan", `"Segment":1,"TotalSegments":2,"ExclusiveStartKey":`+string(first.LastEvaluatedKey), "not in segment")
	c.invalid("Scan", `"Segment":2,"TotalSegments":2`, "less than TotalSegments")
	c.invalid("Scan", `"Segment":0`, "TotalSegments parameter is required")
}

const (
	inA       = `"KeyConditionExpression":"pk = :a","ExpressionAttributeValues":{":a":{"S":"a"}}`
	legacyInA = `"KeyConditions":{"pk":{"ComparisonOperator":"EQ","AttributeValueList":[{"S":"a"}]}}`
)

func TestPagingRules(t *testing.T) {
	race.SkipSlow(t)
	c := newTable(t, sortedTable)
	c.putNumbered(4, `"pk":{"S":"a"},"sk":{"N":"#"}`)

	// Limit counts before the filter, and gives a LastEvaluatedKey even at the very end.
	c.want("Query", legacyInA+`,"Limit":1,"FilterExpression":"id > :one",`+one, `{"Items":[],"Count":0,"ScannedCount":1,"LastEvaluatedKey":{"pk":{"S":"a"},"sk":{"N":"0"}}}`)
	c.want("Query", inA+`,"Limit":4,"Select":"COUNT"`, `{"Count":4,"ScannedCount":4,"LastEvaluatedKey":{"pk":{"S":"a"},"sk":{"N":"3"}}}`)
	c.want("Query", inA+`,"Limit":5,"Select":"COUNT"`, `{"Count":4,"ScannedCount":4}`)
	c.want("Query", inA+`,"ExclusiveStartKey":{"pk":{"S":"a"},"sk":{"N":"2.5"}},"ProjectionExpression":"id"`, `{"Items":[{"id":{"N":"3"}}],"Count":1,"ScannedCount":1}`)
	c.want("Scan", `"Select":"COUNT","ConditionalOperator":"OR","ScanFilter":{"id":{"ComparisonOperator":"LT","AttributeValueList":[{"N":"1"}]},"sk":{"ComparisonOperator":"EQ","AttributeValueList":[{"N":"3"}]}}`, `{"Count":2,"ScannedCount":4}`)

	c.invalid("Query", legacyInA+`,"FilterExpression":"sk > :one",`+one, "non-primary key")
	c.invalid("Query", inA+`,"AttributesToGet":["id"]`, "non-expression")
	c.invalid("Query", inA+","+legacyInA, "{KeyConditions}")
	c.invalid("Query", inA+`,"ExclusiveStartKey":{"pk":{"S":"b"},"sk":{"N":"1"}}`, "outside query boundaries")
	c.invalid("Query", inA+`,"Select":"COUNT","ProjectionExpression":"id"`, "SPECIFIC_ATTRIBUTES")
	c.invalid("Query", inA+`,"Limit":0`, "Limit")
	c.invalid("Query", `"KeyConditionExpression":"sk = :one",`+one, "must have the partition key")
	c.invalid("Query", `"KeyConditionExpression":"pk = :one",`+one, "does not match schema type")
	c.invalid("Query", `"KeyConditionExpression":"pk = :one OR sk = :one",`+one, "Invalid operator")
	c.invalid("Query", "", "KeyConditionExpression parameter must")

	// So does the size of a page.
	c.putNumbered(4, `"pk":{"S":"a"},"sk":{"N":"#"},"v":{"S":"`+strings.Repeat("x", 390<<10)+`"}`)
	c.want("Query", inA+`,"FilterExpression":"attribute_not_exists(v)"`, `{"Items":[],"Count":0,"ScannedCount":3,"LastEvaluatedKey":{"pk":{"S":"a"},"sk":{"N":"2"}}}`)
}

// A count without a filter reads only keys, but its pages end at the same items as those of any other request.
func TestCountsHaveThePagesOfItems(t *testing.T) {
	race.SkipSlow(t)
	c := newTable(t, sortedTable)
	c.putNumbered(1010, `"pk":{"S":"a"},"sk":{"N":"#"}`)
	c.putNumbered(20, `"pk":{"S":"k#"},"sk":{"N":"0"}`)
	type counts struct {
		Count, ScannedCount int
		LastEvaluatedKey    any
	}
	const after = `,"ExclusiveStartKey":{"pk":{"S":"a"},"sk":{"N":"7"}}`
	for _, request := range [][2]string{
		{"Query", inA},
		{"Query", inA + after},
		{"Query", inA + after + `,"ScanIndexForward":false`},
		{"Scan", `"ConsistentRead":true`},
		{"Scan", `"ConsistentRead":true` + after},
		{"Scan", `"Segment":1,"TotalSegments":2`},
	} {
		for _, limit := range []string{"null", "1", "2", "7", "1001", "1002", "1010", "1030", "1031"} {
			fields := request[1] + `,"Limit":` + limit
			want := decode[counts](t, c.ok(request[0], fields))
			got := decode[counts](t, c.ok(request[0], fields+`,"Select":"COUNT"`))
			assert.Equal(t, want, got, "%s %s", request[0], fields)
		}
	}
}

func TestIndexProjections(t *testing.T) {
	c := newTable(t, tableWith(attributes("pk:S", "sk:N", "g:S"), keySchema("pk", "sk"),
		`"LocalSecondaryIndexes":[`+index("local", "KEYS_ONLY", "pk", "g")+`]`,
		`"GlobalSecondaryIndexes":[{"IndexName":"global",`+keySchema("g")+`,"Projection":{"ProjectionType":"INCLUDE","NonKeyAttributes":["x"]}}]`))
	const keys = `"pk":{"S":"a"},"sk":{"N":"1"},"g":{"S":"a"}`
	c.ok("PutItem", `"Item":{`+keys+`,"x":{"N":"1"},"y":{"N":"2"}}`)
	c.ok("PutItem", `"Item":{"pk":{"S":"a"},"sk":{"N":"2"}}`)

	c.want("Scan", `"IndexName":"global","Limit":1`, `{"Items":[{`+keys+`,"x":{"N":"1"}}],"Count":1,"ScannedCount":1,"LastEvaluatedKey":{`+keys+`}}`)
	c.invalid("Scan", `"IndexName":"global","ConsistentRead":true`, "Consistent reads")
	c.invalid("Scan", `"IndexName":"global","ProjectionExpression":"y"`, "does not project")
	c.invalid("Scan", `"IndexName":"global","Select":"ALL_ATTRIBUTES"`, "ProjectionType")
	c.invalid("Scan", `"IndexName":"absent"`, "specified index")
	c.invalid("Query", `"KeyConditionExpression":"g = :one",`+one, "set IndexName")

	// A local index can fetch the rest of the item.
	c.want("Query", inA+`,"IndexName":"local","ConsistentRead":true`, `{"Items":[{`+keys+`}],"Count":1,"ScannedCount":1}`)
	c.want("Query", inA+`,"IndexName":"local","ProjectionExpression":"y"`, `{"Items":[{"y":{"N":"2"}}],"Count":1,"ScannedCount":1}`)
}

func TestLongestIndexKeysAreSorted(t *testing.T) {
	c := newTable(t, attributes("pk:S", "g:S", "s:S")+","+keySchema("pk")+`,"BillingMode":"PAY_PER_REQUEST","GlobalSecondaryIndexes":[`+index("global", "ALL", "g", "s")+`]`)
	partition := `{"S":"` + strings.Repeat("x", 2048) + `"}`
	for pk, last := range map[string]string{"a": "2", "b": "1"} {
		c.ok("PutItem", `"Item":{"pk":{"S":"`+pk+`"},"g":`+partition+`,"s":{"S":"`+strings.Repeat("x", 1023)+last+`"}}`)
	}
	c.want("Query", `"IndexName":"global","ProjectionExpression":"pk","KeyConditionExpression":"g = :g","ExpressionAttributeValues":{":g":`+partition+`}`,
		`{"Items":[{"pk":{"S":"b"}},{"pk":{"S":"a"}}],"Count":2,"ScannedCount":2}`)
}

func TestQueryOfOneItemHasOnePage(t *testing.T) {
	c := newTable(t, simpleTable)
	c.ok("PutItem", `"Item":{"pk":{"S":"a"}}`)
	const query = `"KeyConditionExpression":"pk = :a","ExpressionAttributeValues":{":a":{"S":"a"}},"Limit":1`
	c.want("Query", query, `{"Items":[{"pk":{"S":"a"}}],"Count":1,"ScannedCount":1}`)
	c.invalid("Query", query+`,"ExclusiveStartKey":{"pk":{"S":"a"}}`, "cannot be restarted")
}
