package input

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf8"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

func keyed(format Format, keyFields ...string) Options {
	return Options{Format: format, KeyFields: keyFields, MaxZstdWindow: 8 << 20, Terms: Terms{"FORMAT", "KEY", "NUMBER", "JSON"}}
}

func readOne(t *testing.T, line string, keyFields ...string) (Record, error) {
	r, err := NewReader(strings.NewReader(line), keyed(JSONLines, keyFields...))
	require.NoError(t, err)
	return r.Next(t.Context(), nil)
}

// readAll returns "KEY VALUE" or the error of each record, and "stop: ERROR" if the reading ends early.
// It checks that this does not depend on the pieces in which the text arrives.
func readAll(t *testing.T, text string, options Options) []string {
	t.Helper()
	read := func(in io.Reader) (results []string) {
		r, err := NewReader(in, options)
		for err == nil {
			var rec Record
			rec, err = r.Next(t.Context(), nil)
			if errors.As(err, new(*RecordError)) {
				results = append(results, err.Error())
				err = nil
			} else if err == nil {
				results = append(results, rec.Key+" "+string(rec.Values[0].Data))
				if len(options.KeyFields) > 0 {
					require.NoError(t, api.CheckJSON(rec.Values[0].Data))
				}
			}
		}
		if err != io.EOF {
			results = append(results, "stop: "+err.Error())
		}
		return results
	}
	results := read(strings.NewReader(text))
	require.Equal(t, results, read(iotest.OneByteReader(strings.NewReader(text))))
	return results
}

// wantResults checks how each result of readAll begins.
func wantResults(t *testing.T, options Options, text string, want ...string) {
	t.Helper()
	got := readAll(t, text, options)
	for i := range min(len(got), len(want)) {
		if strings.HasPrefix(got[i], want[i]) {
			got[i] = want[i]
		}
	}
	assert.Equal(t, want, got, "%q", text)
}

func TestChooseFormat(t *testing.T) {
	assert.Equal(t, CSV, ChooseFormat("Q1.CSV.gz", "application/vnd.ms-excel"))
	assert.Equal(t, TSV, ChooseFormat("", "text/tab-separated-values; charset=utf-8"))
	assert.Equal(t, JSON, ChooseFormat("a.json.zst", ""))
	assert.Equal(t, JSONLines, ChooseFormat("a.ndjson", "application/json"))
	assert.Equal(t, JSONLines, ChooseFormat("-", ""))
}

func TestJSONDocuments(t *testing.T) {
	const a, b = `1234567890123456789 {"id":1234567890123456789,"x":1.50}`, `b {"id":"b","x":["] ,\"}"]}`
	fill := strings.NewReplacer("A", `"id":1234567890123456789,"x":1.50`, "B", `"id":"b","x":["] ,\"}"]`).Replace
	for _, format := range []Format{JSON, JSONLines} {
		for _, text := range []string{"[{A},{B}]", "{A}\n\n{B}\n", "[\r\n  {\r\n    A\r\n  },\r\n  {B}\r\n]\r\n", "{\n  A\n}\n{\n  B\n}", "[{A}]\n[]\n[{B}]"} {
			wantResults(t, keyed(format, "id"), fill(text), a, b)
		}
	}
	options := keyed(JSON, "id")
	wantResults(t, options, "[]")
	wantResults(t, options, fill("[{A},\n{B}"), a, b, `stop: line 2: the JSON array has no closing "]"`)
	wantResults(t, options, fill("[{A},\n]"), a, "stop: line 2: invalid JSON: the array has a comma too many")
	wantResults(t, options, fill("[{A}\n{B}]"), a, "stop: line 2: invalid JSON: an element")
	wantResults(t, options, fill("[{A},\n7,\n{\n\"id\":NaN},{B}]"), a, "line 2: not a JSON object", "line 4: invalid JSON near", b)
	wantResults(t, options, fill("{\"id\":\"cut\n{B}\n"), "line 1: invalid JSON", b)
}

func TestKeyFields(t *testing.T) {
	const object = `{"tenant":"a:b","user":{"id":7},"x.y":true,"none":null}`
	wantResults(t, keyed(JSON, "user.id"), object, "7 "+object)
	wantResults(t, keyed(JSON, "x.y"), object, "true ")
	wantResults(t, keyed(JSON, "tenant", "user.id"), object, "a:b/7 ")
	wantResults(t, keyed(JSON, "tenant.id"), object, `line 1: no field "tenant.id"`)
	wantResults(t, keyed(JSON, "tenant", "none"), object, `line 1: field "none" is not a string or a number`)

	grouped := keyed(JSON, "user.id", "tenant")
	grouped.Bucket.Group = ":"
	wantResults(t, grouped, object, "7:a:b ")
	grouped.KeyFields = []string{"tenant", "user.id"}
	wantResults(t, grouped, object, `line 1: field "tenant" contains the group delimiter`)
}

func TestSpreadsheets(t *testing.T) {
	for _, text := range []string{
		"id,zip\n1,02134\n2,\n",
		"id;zip\r\n1;02134\r\n2;",
		"id\tzip\r1\t02134\r2\t\r",
		"sep=;\n\"id\";\"zip\"\n\"1\";\"02134\"\n\"2\";\"\"\n",
		"Customers; by id,\n\"Two\nlines\",\n,\n id , zip \n\n1,02134\n , \n2,\n,\n",
		"id, zip\n1, 02134\n2, \n",
		",id,zip,\n,1,02134,\n,2,,\n",
	} {
		for _, format := range []Format{CSV, TSV} {
			wantResults(t, keyed(format, "id"), text, `1 {"id":"1","zip":"02134"}`, `2 {"id":"2","zip":""}`)
		}
	}
	wantResults(t, keyed(CSV, "id"), "id,a\n1, x \n", `1 {"id":"1","a":" x "}`)
	wantResults(t, keyed(CSV, "customer_id"), "Customer ID,a\n1,5\" disk\n", `1 {"Customer ID":"1","a":"5\" disk"}`)
	wantResults(t, keyed(TSV, "id"), "id\ta\n1\t\"Tea\" for two\n", `1 {"id":"1","a":"\"Tea\" for two"}`)
}

func TestAmbiguousSpreadsheetsNameCauseAndLine(t *testing.T) {
	for text, want := range map[string]string{
		"key,a\n1,2\n":              `stop: line 1: found no header with the column "id"`,
		"id,a,a\n1,2,3\n":           `stop: line 1: the header has two columns "a"`,
		"ID,Id\n1,2\n":              `stop: line 1: KEY names the column "id", which could be`,
		"id,a\n\n1,\"x\n2,y\n":      "stop: line 3: a cell begins with a quote that is never closed",
		"id,a\r1,caf\xe9\r":         "line 2: the text is not UTF-8",
		"i\x00d\x00\n\x001\x00":     "stop: line 1: the text is not UTF-8",
		"id,a\n1,2,5\n":             "line 2: the row has 3 cells, but the header has 2",
		"id,a\n1,2,\n":              "line 2: the row has 3 cells, but the header has 2: end the header with a delimiter",
		"id,a\n1\n":                 "line 2: the row has 1 cell,",
		"id,\n1,x\n":                "line 2: column 2 has the value \"x\", but no name",
		"id,a\nid,a\n":              "line 2: the row repeats the header",
		"id,a\n,Total\n":            `line 2: field "id" is empty`,
		"id,a\n1,\"x\n2,\"y\" z\n":  "line 2: a cell has text outside its quotes",
		"PK\x03\x04[Content_Types]": "stop: this is zip, or a workbook",
	} {
		wantResults(t, keyed(CSV, "id"), text, want)
	}
}

func TestWrongHeaderIsNotTakenSilently(t *testing.T) {
	options := keyed(CSV, "id")
	const rival = "this row looks like a header, but differs from the one on line 1"
	wantResults(t, options, "id,n\n1,a\nn,id\nb,2\n", "1 ", "stop: line 3: "+rival)
	wantResults(t, options, "id,n\n1,a\n\nid,price\n2,5\n", "1 ", "stop: line 4: "+rival)
	wantResults(t, options, "Sorted by,id\n\nid,n\n1,a\n", "stop: line 3: "+rival)
	wantResults(t, options, "ID\nid,n\n1,a\n", "stop: line 2: "+rival)
	wantResults(t, options, "code,state\nGA,Georgia\nHI,Hawaii\nID,Idaho\nIL,Illinois\n", "stop: line 4: this is the first row with the columns of KEY")
	wantResults(t, options, "id,n")
	overHTTP := options
	overHTTP.IsFromHTTP = true
	wantResults(t, overHTTP, "id,n1,a2,b", "stop: line 1: the input ends within its header")
	wantResults(t, options, "id,\"n\n1,a\n2,\"b\"\n3,c\n", "stop: line 1: a quote in the header is not closed")

	wantResults(t, options, "id,n\n")
	wantResults(t, options, "id,state\nID,Idaho\n\nIL,Illinois\n", "ID ", "IL ")
	wantResults(t, options, "Report,Sales\nYear,2036\nShop,eu\n\nid,n\n1,a\n", "1 ")
	wantResults(t, options, "Sales\n2036\nShop\nid\n1\n", "1 ")
}

func TestMissingKeyIsLocatedAndExplained(t *testing.T) {
	wantResults(t, keyed(JSON, "_id"), `[{"_id":1},{"Id":2,"n":3},{"_id":{"$oid":"a"}}]`, "1 ",
		`line 1: no field "_id"; the record has "Id", "n" (record 2 of the file)`,
		`line 1: field "_id" is not a string or a number; it has "_id.$oid" (record 3 of the file)`)
}

func TestTypedColumns(t *testing.T) {
	options := keyed(CSV, "id")
	options.NumberFields = []string{"n"}
	for cell, want := range map[string]string{"12345678901234567890.10": "12345678901234567890.10", ".50": "0.50", " +7 ": "7", "-1E+3": "-1E+3", "": "null"} {
		wantResults(t, options, "id;n\nk;"+cell, `k {"id":"k","n":`+want+"}")
	}
	for _, cell := range []string{"1,5", "1.234", "007", "NaN", "true", "5 kg", "-", "1 2"} {
		wantResults(t, options, "id;n\nk;"+cell, fmt.Sprintf(`line 2: column "n" has the value %q`, cell))
	}
	wantResults(t, options, "id;m\nk;1", `stop: line 1: NUMBER names the column "n"`)

	options = keyed(CSV, "user.id")
	options.JSONFields = []string{"user"}
	wantResults(t, options, "user\n\"{\"\"id\"\": 1.0}\"\n{id}", `1.0 {"user":{"id":1.0}}`, `line 3: column "user" has the value "{id}"`)
}

// FuzzReader checks that any input ends, with the same valid records however it arrives.
func FuzzReader(f *testing.F) {
	for _, text := range samples {
		f.Add(text)
	}
	f.Add("Title\nid;n;j\n\"a\r\nb\";.5;[1]\n")
	f.Add(`{"key":"k","values":[{"value":1,"expires":"2036-01-01 00:00:00Z"}]}`)
	f.Fuzz(func(t *testing.T, text string) {
		if strings.HasPrefix(text, "\x1f\x8b") || strings.HasPrefix(text, "\x28\xb5") {
			t.Skip("a decompressor may notice damage sooner or later")
		}
		typed := keyed(CSV, "id")
		typed.NumberFields = []string{"n"}
		typed.JSONFields = []string{"j"}
		for _, options := range []Options{keyed(JSONLines), keyed(JSON), keyed(JSON, "id", "a.b"), keyed(TSV, "id"), typed} {
			readAll(t, text, options)
		}
	})
}

// FuzzCells checks that cells arrive exactly as encoding/csv has written them.
func FuzzCells(f *testing.F) {
	f.Add("a\r\nb\"", " ;\t,\r")
	f.Fuzz(func(t *testing.T, a, b string) {
		if !utf8.ValidString(a) || !utf8.ValidString(b) || strings.Contains(a, "\x00") {
			t.Skip()
		}
		for _, delimiter := range ",;\t" {
			var file bytes.Buffer
			writer := csv.NewWriter(&file)
			writer.Comma = delimiter
			require.NoError(t, writer.WriteAll([][]string{{"id", "a", "b"}, {"k", a, b}}))
			results := readAll(t, file.String(), keyed(CSV, "id"))
			require.Len(t, results, 1)
			var got map[string]string
			require.NoError(t, json.Unmarshal([]byte(strings.TrimPrefix(results[0], "k ")), &got), results[0])
			assert.Equal(t, map[string]string{"id": "k", "a": a, "b": b}, got)
		}
	})
}
