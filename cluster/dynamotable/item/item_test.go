package item

import (
	"encoding/json"
	"math/big"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func number(t *testing.T, text string) Value {
	t.Helper()
	value, err := ParseNumber(text)
	require.NoError(t, err, text)
	return value
}

func TestCanonicalNumbers(t *testing.T) {
	nines := strings.Repeat("9", 38)
	for text, want := range map[string]string{
		"1": "1", "1.0": "1", "10e-1": "1", "+01.": "1", "-0": "0", "0e999": "0", ".50": "0.5", "-12E2": "-1200",
		"1e-130":      "0." + strings.Repeat("0", 129) + "1",
		nines + "e88": nines + strings.Repeat("0", 88),
	} {
		if got := number(t, text).Text; got != want {
			t.Errorf("%s is %s, want %s", text, got, want)
		}
	}
	for _, text := range []string{"", ".", "-", "e1", "1e", " 1", "1 ", "-+1", "1.2.3", "0x1", "1_0", "NaN", "1e126", "9e-131", nines + "9", "1e99999999999999999999"} {
		if value, err := ParseNumber(text); err == nil {
			t.Errorf("%q is accepted as %s", text, value.Text)
		}
	}
}

func TestSumsAreNeverRounded(t *testing.T) {
	if sum, err := Add(number(t, "1e38"), number(t, "1")); err == nil {
		t.Errorf("a sum of 39 digits is accepted as %s", sum.Text)
	}
	if sum, err := Add(number(t, "9e125"), number(t, "1e125")); err == nil {
		t.Errorf("an overflow is accepted as %s", sum.Text)
	}
}

func exact(text string) *big.Rat {
	value, _ := new(big.Rat).SetString(text)
	return value
}

// Order, sort keys, bounds and arithmetic all agree with package big.
func TestNumbersAgainstRationals(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	draw := func() Value {
		exponent := random.IntN(7) - 3
		if random.IntN(10) == 0 {
			exponent = random.IntN(250) - 130
		}
		return number(t, strconv.Itoa(random.IntN(241)-120)+"e"+strconv.Itoa(exponent))
	}
	for range 3000 {
		a := draw()
		b := draw()
		order := exact(a.Text).Cmp(exact(b.Text))
		require.Equal(t, order, Compare(a, b), "order of %s and %s", a.Text, b.Text)
		require.Equal(t, order, strings.Compare(SortKeyText(a), SortKeyText(b)), "order of the sort keys of %s and %s", a.Text, b.Text)
		if above := exact(a.IndexTextAbove()); (above.Cmp(exact(b.Text)) > 0) != (order >= 0) {
			t.Fatalf("the bound above %s exceeds %s: got %v, want %v", a.Text, b.Text, order < 0, order >= 0)
		}
		difference, err := Subtract(a, b)
		if err == nil && exact(difference.Text).Cmp(new(big.Rat).Sub(exact(a.Text), exact(b.Text))) != 0 {
			t.Fatalf("%s - %s: got %s, want %v", a.Text, b.Text, difference.Text, new(big.Rat).Sub(exact(a.Text), exact(b.Text)))
		}
	}
}

func TestGroupPrefixesAreDistinct(t *testing.T) {
	long := strings.Repeat("é", 1000)
	seen := map[string]bool{}
	for _, text := range []string{"a", "a/", "a%2F", "a%", "%%", long, long + "a", GroupPrefix(Value{Text: long})} {
		prefix := GroupPrefix(Value{Type: String, Text: text})
		assert.NotContains(t, seen, prefix, "prefix of %.20q", text)
		assert.LessOrEqual(t, len(prefix), 257, "prefix of %.20q", text)
		assert.Equal(t, len(prefix)-1, strings.Index(prefix, Delimiter), "position of the delimiter in %q", prefix)
		seen[prefix] = true
	}
}

const (
	wireExample   = `{"b":{"B":"AP8="},"bs":{"BS":["AA=="]},"l":{"L":[{"S":"\u0000SS"},{"NULL":true}]},"m":{"M":{"t":{"BOOL":true}}},"n":{"N":"-1.5"},"ns":{"NS":["2","10"]},"s":{"S":"é\n\""}}`
	storedExample = `{"b":"\u0000B:-Ew","bs":["\u0000BS","\u0000B:--"],"l":["\u0000\u0000SS",null],"m":{"t":true},"n":-1.5,"ns":["\u0000NS",2,10],"s":"é\n\""}`
)

func decodeWire(text string) (Item, error) {
	r := NewReader(text)
	it := r.Item()
	return it, r.Finish()
}

// The stored form is on disk and in backups.
func TestGoldenForms(t *testing.T) {
	it, err := decodeWire(wireExample)
	require.NoError(t, err)
	assert.Equal(t, storedExample, string(it.AppendStored(nil)))
	assert.Equal(t, wireExample, string(it.AppendWire(nil)))
	assert.Equal(t, 37, it.Size())
	assert.Equal(t, len(storedExample), it.StoredSize())
	assert.Equal(t, "m498874~p4993", SortKeyText(number(t, "-12.5"))+SortKeyText(number(t, "0.03")))
}

func TestInvalidValues(t *testing.T) {
	for _, value := range []string{
		`{}`, `{"X":"1"}`, `{"missing":"1"}`, `{"S":"a","N":"1"}`, `{"S":1}`, `{"NULL":false}`, `{"B":"A"}`, `{"SS":["a","a"]}`,
		`{"S":"\ud800"}`, `{"S":"\x"}`, "{\"S\":\"\xff\"}", `{"L":[{"N":"1"},]}`, `{"M":{"a":{"N":"1"},"a":{"N":"1"}}}`,
		strings.Repeat(`{"L":[`, 100_000),
		`{"SS":[` + strings.Repeat(`"",`, MaxSize) + `""]}`,
	} {
		if _, err := decodeWire(`{"a":` + value + `}`); err == nil {
			t.Errorf("%.60s is accepted", value)
		}
	}
	for _, stored := range []string{`[]`, `{"a":"\u0000x"}`, `{"a":"\u0000B:-\nEw"}`, `{"a":["\u0000NS","1"]}`, `{"a":1e200}`, `{"a":` + strings.Repeat(`["\u0000SS",`, 100_000)} {
		if _, err := DecodeStored(stored); err == nil {
			t.Errorf("the stored form %.60s is accepted", stored)
		}
	}
}

// Whatever either decoder accepts survives both encodings, which are valid JSON.
func FuzzItem(f *testing.F) {
	f.Add(wireExample)
	f.Add(storedExample)
	f.Add(`{"a" : {"S":"\ud83d\ude00\/","N":null}}`)
	f.Fuzz(func(t *testing.T, text string) {
		if it, err := decodeWire(text); err == nil && it.CheckLimits() == nil {
			if !json.Valid([]byte(text)) {
				t.Fatal("invalid JSON is accepted")
			}
			checkRoundTrips(t, it)
		}
		if it, err := DecodeStored(text); err == nil {
			checkRoundTrips(t, it)
		}
	})
}

func checkRoundTrips(t *testing.T, it Item) {
	require.Len(t, it.AppendStored(nil), it.StoredSize())
	for _, form := range []struct {
		encoded []byte
		decode  func(string) (Item, error)
	}{{it.AppendWire(nil), decodeWire}, {it.AppendStored(nil), DecodeStored}} {
		decoded, err := form.decode(string(form.encoded))
		require.NoError(t, err, "%s", form.encoded)
		require.True(t, json.Valid(form.encoded), "invalid JSON: %s", form.encoded)
		require.True(t, Equal(Value{Fields: it}, Value{Fields: decoded}), "%s: got %v, want %v", form.encoded, decoded, it)
	}
}
