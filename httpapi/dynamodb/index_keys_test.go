package dynamodb_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/rondodb/rondo/internal/test/race"
)

// wideKeyModel is a table with the index "wide", whose key has the attributes k0, k1 and so on.
type wideKeyModel struct {
	client
	random         *rand.Rand
	columns        []*queryModel // draw and format the values of each attribute
	partitionCount int           // how many of them form the partition key
	rows           [][]int       // for each item in the index, by id, the positions of its values in keyValues
}

// newWideKeyModel creates the table. Each letter is the type of one attribute.
func newWideKeyModel(t *testing.T, partitionTypes, sortTypes string) *wideKeyModel {
	m := &wideKeyModel{random: rand.New(rand.NewPCG(1, 2)), partitionCount: len(partitionTypes)}
	definitions := []string{"id:N"}
	var names []string
	for i, keyType := range partitionTypes + sortTypes {
		m.columns = append(m.columns, &queryModel{keyType: string(keyType), random: m.random})
		names = append(names, fmt.Sprint("k", i))
		definitions = append(definitions, fmt.Sprintf("k%d:%c", i, keyType))
	}
	keys := []string{strings.Join(names[:m.partitionCount], "+")}
	if sortTypes != "" {
		keys = append(keys, strings.Join(names[m.partitionCount:], "+"))
	}
	m.client = newTable(t, tableWith(attributes(definitions...), keySchema("id"), global(index("wide", "KEYS_ONLY", keys...))))
	wantContains(t, m.ok("DescribeTable", ""), keySchema(keys...))
	return m
}

// fill writes items that differ from an earlier one in one attribute, so that many keys share a prefix.
// Each has a twin that lacks one attribute, and is therefore not in the index.
func (m *wideKeyModel) fill(count int) {
	var puts []string
	put := func(id int, fields []string) {
		puts = append(puts, fmt.Sprintf(`{"PutRequest":{"Item":{"id":{"N":"%d"},%s}}}`, id, strings.Join(fields, ",")))
	}
	for id := range count {
		row := slices.Repeat([]int{6}, len(m.columns))
		if id > 0 {
			copy(row, m.rows[m.random.IntN(id)])
		}
		changed := max(m.random.IntN(len(row)), m.random.IntN(len(row))) // mostly in the sort key
		row[changed] = m.random.IntN(len(keyValues[m.columns[changed].keyType]))
		m.rows = append(m.rows, row)

		var fields []string
		for i, position := range row {
			fields = append(fields, fmt.Sprintf(`"k%d":%s`, i, m.columns[i].wire(position)))
		}
		put(id, fields)
		omitted := id % len(fields)
		put(count+id, slices.Delete(fields, omitted, omitted+1))
	}
	for chunk := range slices.Chunk(puts, 25) {
		m.want("BatchWriteItem", `"RequestItems":{"$T":[`+strings.Join(chunk, ",")+`]}`, `{"UnprocessedItems":{}}`)
	}
}

// drawCondition returns the fields of a key condition, and the ids that it selects, in ascending order.
func (m *wideKeyModel) drawCondition() (fields string, selected []int) {
	next := m.partitionCount + m.random.IntN(len(m.columns)-m.partitionCount+1)
	fixed := m.rows[m.random.IntN(len(m.rows))][:next]
	var terms, values []string
	for _, i := range m.random.Perm(next) {
		terms = append(terms, fmt.Sprintf("k%d = :k%[1]d", i))
		values = append(values, fmt.Sprintf(`":k%d":%s`, i, m.columns[i].wire(fixed[i])))
	}
	var lastTerm, lastValues string
	var selects func(int) bool
	if next < len(m.columns) {
		lastTerm, lastValues, selects = m.columns[next].drawSortCondition(fmt.Sprint("k", next))
	}

	for id, row := range m.rows {
		if slices.Equal(row[:next], fixed) && (selects == nil || selects(row[next])) {
			selected = append(selected, id)
		}
	}
	return fmt.Sprintf(`"KeyConditionExpression":"%s%s","ExpressionAttributeValues":{%s%s}`,
		strings.Join(terms, " AND "), lastTerm, strings.Join(values, ","), lastValues), selected
}

func (m *wideKeyModel) checkRandomQuery() {
	fields, want := m.drawCondition()
	forward := m.random.IntN(2) == 0
	fields += fmt.Sprintf(`,"IndexName":"wide","ScanIndexForward":%v,"Limit":%d`, forward, 1+m.random.IntN(8))
	got := ids(m.via(m.random.IntN(3)).readAll("Query", fields))
	if !slices.Equal(slices.Sorted(slices.Values(got)), want) {
		m.Fatalf("%s:\n got %v\nwant %v", fields, got, want)
	}

	var keys [][]int
	for _, id := range got {
		keys = append(keys, m.rows[id])
	}
	if !forward {
		slices.Reverse(keys)
	}
	if !slices.IsSortedFunc(keys, slices.Compare) {
		m.Fatalf("%s: got the keys %v, want them in order", fields, keys)
	}
}

func TestMultiAttributeKeysMatchModel(t *testing.T) {
	race.SkipSlow(t)
	for _, types := range []string{"SNBS-NBSN", "S-SS", "NB-"} {
		t.Run(types, func(t *testing.T) {
			partitionTypes, sortTypes, _ := strings.Cut(types, "-")
			m := newWideKeyModel(t, partitionTypes, sortTypes)
			m.fill(60)
			for range 25 * (1 + len(sortTypes)) {
				m.checkRandomQuery()
			}
			if got := len(m.readAll("Scan", `"IndexName":"wide","Limit":7`)); got != len(m.rows) {
				t.Errorf("a Scan returned %d items, want %d", got, len(m.rows))
			}
		})
	}
}

func TestMultiAttributeKeyRules(t *testing.T) {
	c := newWideKeyModel(t, "NN", "NNSS").client
	query := func(condition string) string {
		return `"IndexName":"wide","KeyConditionExpression":"` + condition + `",` + one
	}
	const partition = "k0 = :one AND k1 = :one"
	c.invalid("Query", query("k0 = :one AND k2 = :one"), "missed key schema element: k1")
	c.invalid("Query", query("k0 = :one AND k1 > :one"), "only with =")
	c.invalid("Query", query(partition+" AND k3 = :one"), "missed key schema element: k2")
	c.invalid("Query", query(partition+" AND k2 > :one AND k3 = :one"), "only with =")
	c.invalid("Query", query(partition+" AND k2 >= :one AND k2 <= :one"), "one condition per key")
	c.invalid("Query", query(partition)+`,"FilterExpression":"k3 = :one"`, "Primary key attribute: k3")

	const numbers = `"id":{"N":"1"},"k0":{"N":"1"},"k1":{"N":"2"},"k2":{"N":"1"},"k3":{"N":"1"}`
	c.invalid("Query", query(partition)+`,"ExclusiveStartKey":{`+numbers+`,"k4":{"S":"a"},"k5":{"S":"a"}}`, "outside query boundaries")
	c.invalid("PutItem", `"Item":{"id":{"N":"1"},"k5":{"N":"1"}}`, "Type mismatch for Index Key k5")
	long := `{"S":"` + strings.Repeat(`\u0000`, 1024) + `"}` // a zero byte counts twice
	c.invalid("PutItem", `"Item":{`+numbers+`,"k4":`+long+`,"k5":`+long+`}`, "together are longer")

	c = c.withNewName()
	three := attributes("a:S", "b:S", "c:S")
	six := attributes("a:S", "b:S", "c:S", "d:S", "e:S", "f:S")
	c.invalid("CreateTable", tableWith(three, keySchema("a+b", "c")), "too big")
	c.invalid("CreateTable", tableWith(three, keySchema("a", "b"), `"LocalSecondaryIndexes":[`+index("local", "ALL", "a", "b+c")+"]"), "too big")
	c.invalid("CreateTable", tableWith(three, keySchema("a"), global(index("twice", "ALL", "b+c", "b"))), "occurs twice")
	c.invalid("CreateTable", tableWith(six, keySchema("a"), global(index("five", "ALL", "b+c+d+e+f"))), "5 HASH")
	c.invalid("CreateTable", tableWith(six, keySchema("a"), global(index("five", "ALL", "a", "b+c+d+e+f"))), "5 RANGE")
	interleaved := strings.Replace(index("mixed", "ALL", "a", "b+c"), `"RANGE"}]`, `"HASH"}]`, 1)
	c.invalid("CreateTable", tableWith(three, keySchema("a"), global(interleaved)), "must precede")
}

func TestLocalIndexOnTheKeyOfItsTable(t *testing.T) {
	c := newTable(t, sortedTable+`,"LocalSecondaryIndexes":[`+index("keys", "KEYS_ONLY", "pk", "sk")+"]")
	c.putNumbered(2, `"pk":{"S":"a"},"sk":{"N":"#"}`)
	c.want("Query", inA+`,"IndexName":"keys","ExclusiveStartKey":{"pk":{"S":"a"},"sk":{"N":"0"}}`,
		`{"Items":[{"pk":{"S":"a"},"sk":{"N":"1"}}],"Count":1,"ScannedCount":1}`)
}
