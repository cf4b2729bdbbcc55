package cli

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"
)

// compress returns text as a file with this extension holds it.
func (r *roundTrip) compress(text, extension string) string {
	var file bytes.Buffer
	var w io.WriteCloser
	switch extension {
	case ".gz":
		w = gzip.NewWriter(&file)
	case ".zst":
		w, _ = zstd.NewWriter(&file) // fails only for an option
	default:
		return text
	}
	_, err := io.WriteString(w, text)
	require.NoError(r, err)
	require.NoError(r, w.Close())
	return file.String()
}

// importFile imports text with a random compression. options are pairs of a flag's name and its value.
func (r *roundTrip) importFile(way, bucket, extension, contentType, text string, options ...[2]string) {
	r.Helper()
	compression := r.oneOf("", ".gz", ".zst")
	file := filepath.Join(r.TempDir(), "records"+extension+compression)
	data := r.compress(text, compression)
	args := []string{"import", bucket, file}
	var query []string
	for _, option := range options {
		args = append(args, "--"+option[0], option[1])
		query = append(query, strings.ReplaceAll(option[0], "-", "_")+"="+option[1])
	}
	if way == "http" {
		r.call(http.MethodPost, "/v1/import/"+bucket+"?"+strings.Join(query, "&"), data, "Content-Type", contentType)
		return
	}
	require.NoError(r, os.WriteFile(file, []byte(data), 0o600))
	r.rondo("", args...)
}

func (r *roundTrip) compact(text string) string {
	var compact bytes.Buffer
	require.NoError(r, json.Compact(&compact, []byte(text)))
	return compact.String()
}

// delimited returns rows as a spreadsheet saves them. csv.Writer would change the line breaks in cells.
func delimited(rows [][]string, delimiter, lineEnd string) (text string) {
	for _, row := range rows {
		var cells []string
		for _, cell := range row {
			if strings.ContainsAny(cell, delimiter+"\"\r\n") {
				cell = `"` + strings.ReplaceAll(cell, `"`, `""`) + `"`
			}
			cells = append(cells, cell)
		}
		text += strings.Join(cells, delimiter) + lineEnd
	}
	return text
}

// decodeExactly decodes JSON, with numbers as their digits.
func (r *roundTrip) decodeExactly(text string) (value any) {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	require.NoError(r, decoder.Decode(&value), text)
	return value
}

// The same records give the same keys, strings and digits in every format.
func TestRecordsRoundTrip(t *testing.T) {
	t.Parallel()
	forEachSeed(t, func(r *roundTrip, seed uint64) {
		want := map[string]any{}
		rows := [][]string{{"id", "text", "number", "document"}}
		var objects, lines []string
		for _, key := range r.keys(textPieces) {
			text, number, document := r.text(textPieces), r.oneOf(numberPieces...), r.jsonValue(3)
			object := fmt.Sprintf(`{"id":%s,"text":%s,"number":%s,"document":%s}`, quoteJSON(key), quoteJSON(text), number, document)
			want[key] = r.decodeExactly(object)
			rows = append(rows, []string{key, text, number, document})
			objects = append(objects, object)
			lines = append(lines, r.compact(object))
		}

		keyField := [][2]string{{"key-field", "id"}}
		columns := [][2]string{{"key-field", "id"}, {"number-field", "number"}, {"json-field", "document"}}
		for i, file := range []struct {
			extension, contentType, text string
			options                      [][2]string
		}{
			{".jsonl", "application/x-ndjson", strings.Join(lines, "\n"), keyField},
			{".json", "application/json", "[" + strings.Join(lines, ",") + "]", keyField},
			{".json", "application/json", "\ufeff[\r\n" + strings.Join(objects, ",\r\n") + "\r\n]\r\n", keyField},
			{".csv", "text/csv", delimited(rows, ",", "\n"), columns},
			{".csv", "text/csv", "\ufeffOrders\r\n\r\n" + delimited(rows, ";", "\r\n"), columns},
			{".tsv", "text/tab-separated-values", delimited(rows, "\t", "\n"), columns},
		} {
			for _, way := range []string{"command", "http"} {
				bucket := fmt.Sprint("seed", seed, "-", way, i, file.extension)
				r.importFile(way, bucket, file.extension, file.contentType, file.text, file.options...)
				got := map[string]any{}
				for key, versions := range r.contents(bucket) {
					require.Len(r, versions, 1)
					got[key] = r.decodeExactly(versions[0].data)
				}
				require.Equal(r, want, got, bucket)
			}
		}
	})
}

func (r *roundTrip) callDynamoDB(operation, body string) string {
	r.Helper()
	return r.call(http.MethodPost, "/", body, "X-Amz-Target", "DynamoDB_20120810."+operation, "Content-Type", "application/x-amz-json-1.0")
}

// attribute returns a value in DynamoDB's JSON, spelled as DynamoDB returns it.
func (g generator) attribute(depth int) string {
	switch kind := g.IntN(5); {
	case kind == 0 && depth > 0:
		return fmt.Sprintf(`{"M":{%s:%s}}`, quoteJSON(g.oneOf("$add", "$B", "S", "a.b", "é")), g.attribute(depth-1))
	case kind == 1 && depth > 0:
		return fmt.Sprintf(`{"L":[%s,%s]}`, g.attribute(depth-1), g.attribute(depth-1))
	case kind == 2:
		return fmt.Sprintf(`{"S":%s}`, quoteJSON(g.text(textPieces)))
	case kind == 3:
		return fmt.Sprintf(`{"B":%q}`, base64.StdEncoding.EncodeToString([]byte(g.text(binaryPieces))))
	}
	return g.oneOf(`{"N":"12345678901234567890123456789012345678"}`, `{"N":"-0.001"}`, `{"NULL":true}`, `{"BOOL":false}`, `{"SS":["","a"]}`, `{"NS":["9007199254740993"]}`, `{"BS":["AP8="]}`, `{"L":[]}`, `{"M":{}}`)
}

// The items of DynamoDB's export come back from a table, and from a table that its export or a copy has filled.
func TestItemsRoundTrip(t *testing.T) {
	t.Parallel()
	forEachSeed(t, func(r *roundTrip, seed uint64) {
		var want []any
		var lines string
		for _, key := range r.keys(textPieces) {
			item := fmt.Sprintf(`{"pk":{"S":%s},"sk":{"N":"%d"},"a":%s}`, quoteJSON(key[:min(len(key), 100)]), r.Int64()-1<<62, r.attribute(3))
			want = append(want, r.decodeExactly(item))
			lines += `{"Item":` + item + "}\n"
		}
		first := fmt.Sprint("command", seed)
		for _, way := range []string{"command", "http", "export", "copy"} {
			table := fmt.Sprint(way, seed)
			r.callDynamoDB("CreateTable", `{"TableName":"`+table+`","BillingMode":"PAY_PER_REQUEST",
				"KeySchema":[{"AttributeName":"pk","KeyType":"HASH"},{"AttributeName":"sk","KeyType":"RANGE"}],
				"AttributeDefinitions":[{"AttributeName":"pk","AttributeType":"S"},{"AttributeName":"sk","AttributeType":"N"}]}`)
			switch way {
			case "export":
				r.rondo(r.rondo("", "export", first), "import", table)
			case "copy":
				r.rondo("", "copy", first, table)
			default:
				r.importFile(way, table, ".json", "application/json", lines)
			}
			scan := r.decodeExactly(r.callDynamoDB("Scan", `{"TableName":"`+table+`","ConsistentRead":true}`))
			require.ElementsMatch(r, want, scan.(map[string]any)["Items"], table)
		}
	})
}
