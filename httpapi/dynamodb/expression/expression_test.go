package expression

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cluster/dynamotable/item"
)

// Items in these tests are in the stored form, with "!" for U+0000.
const example = `{"a":1,"b":2,"s":"héllo","l":[10,11,12],"m":{"x":1,"y":{"z":2}},"m.x":7,"ns":["!NS",1,2],"t":true}`

func stored(t testing.TB, text string) item.Item {
	t.Helper()
	it, err := item.DecodeStored(strings.ReplaceAll(text, "!", `\u0000`))
	require.NoError(t, err, text)
	return it
}

func format(it item.Item) string {
	return strings.ReplaceAll(string(it.AppendStored(nil)), `\u0000`, "!")
}

func placeholders(t testing.TB) *Placeholders {
	return &Placeholders{
		Names:  map[string]string{"#dotted": "m.x"},
		Values: stored(t, `{":1":1.0,":2":2,":5":5,":7":7,":10":10,":h":"h",":z":"z",":N":"N",":t":true,":l":[13],":ns":["!NS",2,1],":more":["!NS",2,3]}`),
	}
}

var conditions = map[string]bool{
	"a = :1": true, ":1 = a": true, "a < b": true, "l[0] > :2": true, "m.y.z BETWEEN :1 AND :2": true,
	"a IN (:h, :1)": true, "a IN (:2)": false, "ns = :ns": true, "s > :h AND s < :z": true,

	// Missing attributes and other types.
	"nope = :1": false, "nope < :1": false, "nope BETWEEN :1 AND :2": false, "nope <> :1": true,
	"s = :1": false, "s < :1": false, "s >= :1": false, "s <> :1": true, "nope = nada": false, "l[3] = :1": false, "ns[0] = :1": false,

	// Precedence and case.
	"a = :1 OR a = :2 AND b = :1": true, "(a = :1 OR a = :2) AND b = :1": false, "NOT a = :1 AND b = :1": false,
	"NOT a = :1 or b between :1 aNd :2": true, "not not a = :1": true,

	// A placeholder is one name.
	"#dotted = :7": true, "m.x = :7": false,

	"attribute_exists(m.y.z)": true, "attribute_not_exists(a.b)": true, "attribute_type(a, :N)": true, "attribute_type(nope, :N)": false,
	"begins_with(s, :h)": true, "begins_with(a, :h)": false, "contains(s, :h)": true, "contains(ns, :1)": true,
	"contains(l, :10)": true, "contains(l, :1)": false, "size(s) = :5": true, "size(m) = size(ns)": true, "size(a) = :1": false,
	"size(:h) = a": true, "size(:ns) < :2": false,
}

func TestConditions(t *testing.T) {
	for text, want := range conditions {
		condition, err := ParseCondition("ConditionExpression", text, placeholders(t))
		if err != nil {
			t.Errorf("%s: %v", text, err)
		} else if condition.Matches(stored(t, example)) != want {
			t.Errorf("%s is not %v", text, want)
		}
	}
}

func wantError(t *testing.T, input string, err error, message string) {
	t.Helper()
	assert.ErrorContains(t, err, message, "%.80s", input)
}

func TestInvalidConditions(t *testing.T) {
	for text, message := range map[string]string{
		" ": "empty", "a": "comparison", "a = 1": "attribute name", "a = :1 b": "end of the expression", "(a = :1": `")"`,
		"a < :t": "operand type", "a BETWEEN :2 AND :1": "upper bound", "a BETWEEN :1 AND :h": "same data type", "begins_with(a, :1)": "operand type",
		"Contains(s, :h)": "case-sensitive", "attribute_type(a, :h)": "one of the strings", "a = contains(s, :h)": "only size",
		"a = :nope": "not defined", "#nope = :1": "not defined", "status = :1": "reserved", "a = a": "distinct", "((a = :1))": "redundant",
		"l[-1] = :1": "list index", "size(:1) = a": "operand type",

		"a IN (:1" + strings.Repeat(",:1", 100) + ")": "limit is 100",
		strings.Repeat("NOT ", 300) + "a = :1":        "300 operators",
		strings.Repeat("(", 4000):                     "levels of parentheses",
		"a" + strings.Repeat(".a", 32) + " = :1":      "32 levels",
		"a = :1" + strings.Repeat(" ", 4091):          "limit is 4096",
	} {
		_, err := ParseCondition("ConditionExpression", text, placeholders(t))
		wantError(t, text, err, message)
	}
}

func TestUnusedPlaceholders(t *testing.T) {
	shared := &Placeholders{Names: map[string]string{"#a": "a"}, Values: stored(t, `{":1":1}`)}
	ParseCondition("ConditionExpression", "a = :1", shared)
	wantError(t, "#a", shared.CheckAllUsed(), "#a")
	ParseProjection("#a", shared)
	assert.NoError(t, shared.CheckAllUsed())
}

var updates = []struct{ text, before, after, updatedOld, updatedNew string }{
	{"SET a = b, b = a", `{"a":1,"b":2}`, `{"a":2,"b":1}`, `{"a":1,"b":2}`, `{"a":2,"b":1}`},
	{"set a = if_not_exists(a, :5) - :7 Remove b", `{"b":2,"c":3}`, `{"a":-2,"c":3}`, `{"b":2}`, `{"a":-2}`},
	{"SET l[9] = :2, l[7] = :1", `{"l":[0]}`, `{"l":[0,1,2]}`, `{}`, `{}`},
	{"REMOVE l[0], l[1], l[8] SET l[2] = :7", `{"l":[0,1,2,3]}`, `{"l":[7,3]}`, `{"l":[0,1,2]}`, `{"l":[7,3]}`},
	{"SET l = list_append(:l, l)", `{"l":[0]}`, `{"l":[13,0]}`, `{"l":[0]}`, `{"l":[13,0]}`},
	{"SET m.y.z = m.x + :1", `{"m":{"x":1,"y":{"w":0}}}`, `{"m":{"x":1,"y":{"w":0,"z":2}}}`, `{}`, `{"m":{"y":{"z":2}}}`},
	{"ADD a :1, b :1, ns :more", `{"a":0.1,"ns":["!NS",1,2]}`, `{"a":1.1,"b":1,"ns":["!NS",1,2,3]}`, `{"a":0.1,"ns":["!NS",1,2]}`, `{"a":1.1,"b":1,"ns":["!NS",1,2,3]}`},
	{"DELETE ns :ns, nope :ns", `{"ns":["!NS",1]}`, `{}`, `{"ns":["!NS",1]}`, `{}`},
}

func TestUpdates(t *testing.T) {
	for _, test := range updates {
		update, err := ParseUpdate(test.text, placeholders(t))
		require.NoError(t, err, test.text)
		before := stored(t, test.before)
		result, err := update.Apply(before, unlimited)
		require.NoError(t, err, test.text)
		got := [...]string{format(before), format(result.Item), format(result.UpdatedOld()), format(result.UpdatedNew())}
		if want := [...]string{test.before, test.after, test.updatedOld, test.updatedNew}; got != want {
			t.Errorf("%s:\n got %v\nwant %v", test.text, got, want)
		}
	}
}

func TestInvalidUpdates(t *testing.T) {
	for text, message := range map[string]string{
		"a = :1": "SET, REMOVE", "SET a = :1 SET b = :1": "only be used once", "SET a = :1 + :1 + :1": "Syntax error", "SET a = size(l)": "not allowed",
		"SET a = :1 REMOVE a": "overlap", "SET m.x = :1, m = :1": "overlap", "REMOVE m, m.x": "overlap", "REMOVE m.x, m[0]": "conflict",
		"SET a = a + :h": "operand type", "SET a = list_append(l, :1)": "operand type", "ADD a :h": "operand type", "DELETE a :1": "operand type", "ADD a b": "a value",
		"SET l = list_append(list_append(l, l), l)": "not allowed",

		// These depend on the item.
		"SET nope.b = :1": "invalid for update", "SET l.b = :1": "invalid for update", "REMOVE nope[0]": "invalid for update",
		"SET a = nope": "does not exist", "SET a = s + :1": "data type", "ADD s :1": "data type", "DELETE l :ns": "data type",
	} {
		update, err := ParseUpdate(text, placeholders(t))
		if err == nil {
			_, err = update.Apply(stored(t, example), unlimited)
		}
		wantError(t, text, err, message)
	}
}

func TestUpdateCannotRepeatALongList(t *testing.T) {
	text := "SET l = " + strings.Repeat("list_append(l,if_not_exists(x,", 100) + "l" + strings.Repeat("))", 100)
	update, err := ParseUpdate(text, placeholders(t))
	require.NoError(t, err)
	_, err = update.Apply(stored(t, `{"l":[`+strings.Repeat("0,", 1000)+`0]}`), unlimited)
	wantError(t, text, err, "exceeded the maximum allowed size")
}

func TestProjections(t *testing.T) {
	for text, want := range map[string]string{
		"b, a":                    `{"a":1,"b":2}`,
		"l[2], l[0], l[5]":        `{"l":[10,12]}`,
		"m.y.z, #dotted":          `{"m":{"y":{"z":2}},"m.x":7}`,
		"nope, m.nope, a.b, s[0]": `{}`,
	} {
		projection, err := ParseProjection(text, placeholders(t))
		require.NoError(t, err, text)
		if got := format(projection.Apply(stored(t, example))); got != want {
			t.Errorf("%s gives %s, want %s", text, got, want)
		}
	}
}

func TestExpected(t *testing.T) {
	const invalid = "invalid"
	for entry, want := range map[string]any{
		`"a":{"Value":{"N":"1"}}`: true,
		`"a":{"Exists":false}`:    false,
		`"m.x":{"ComparisonOperator":"IN","AttributeValueList":[{"N":"1"},{"N":"7"}]}`: true,
		`"nope":{"ComparisonOperator":"NULL"}`:                                         true,
		`"s":{"ComparisonOperator":"NOT_CONTAINS","Value":{"S":"z"}}`:                  true,
		`"nope":{"ComparisonOperator":"NOT_CONTAINS","Value":{"S":"z"}}`:               false,
		`"a":{"Exists":true}`:                                                   invalid,
		`"a":{"Exists":false,"Value":{"N":"1"}}`:                                invalid,
		`"a":{"ComparisonOperator":"BETWEEN","AttributeValueList":[{"N":"1"}]}`: invalid,
		`"a":{"ComparisonOperator":"LIKE"}`:                                     invalid,
	} {
		r := item.NewReader("{" + entry + "}")
		conditions := ReadExpected(&r)
		var got any = invalid
		if r.Finish() == nil {
			got = All(conditions).Matches(stored(t, example))
		}
		if got != want {
			t.Errorf("%s is %v, want %v", entry, got, want)
		}
	}
}

// No text makes a parser panic, and what they accept leaves the old item alone and gives a valid one.
func FuzzExpression(f *testing.F) {
	for text := range conditions {
		f.Add(text)
	}
	for _, update := range updates {
		f.Add(update.text)
	}
	it := stored(f, example)
	original := format(it)
	f.Fuzz(func(t *testing.T, text string) {
		if condition, err := ParseCondition("FilterExpression", text, placeholders(t)); err == nil {
			condition.Matches(it)
			condition.Matches(nil)
			condition.Attributes()
			condition.KeyTerms()
		}
		if projection, err := ParseProjection(text, placeholders(t)); err == nil {
			checkCanonical(t, projection.Apply(it))
		}
		if update, err := ParseUpdate(text, placeholders(t)); err == nil {
			if result, err := update.Apply(it, unlimited); err == nil && result.Item.CheckLimits() == nil {
				checkCanonical(t, result.Item)
				checkCanonical(t, result.UpdatedOld())
				result.UpdatedNew()
			}
		}
		require.Equal(t, original, format(it), "the item must not change")
	})
}

func checkCanonical(t *testing.T, it item.Item) {
	text := format(it)
	require.Equal(t, text, format(stored(t, text)), "%s is not sorted", text)
}
