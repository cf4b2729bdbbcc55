package cli

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// importTest imports into a real cluster, with the command and over HTTP.
type importTest struct {
	*testing.T
	url string
	dir string
}

func (it importTest) file(name, content string) string {
	it.Helper()
	path := filepath.Join(it.dir, name)
	require.NoError(it, os.MkdirAll(filepath.Dir(path), 0o700))
	require.NoError(it, os.WriteFile(path, []byte(content), 0o600))
	return path
}

// run runs a command, checks its exit code and a part of its messages, and returns its output.
func (it importTest) run(wantCode int, wantMessage string, args ...string) string {
	it.Helper()
	stdout, stderr, code := rondo(it.T, &fake{url: it.url}, "", args...)
	assert.Equal(it, wantCode, code, "%v: %s", args, stderr)
	assert.Contains(it, stderr, wantMessage, "%v", args)
	return stdout
}

// post sends a request, checks its status, and returns the body of the response.
func (it importTest) post(wantStatus int, path, body string, header ...string) string {
	it.Helper()
	request, err := http.NewRequestWithContext(it.Context(), http.MethodPost, it.url+path, strings.NewReader(body))
	require.NoError(it, err)
	for i := 0; i < len(header); i += 2 {
		request.Header.Set(header[i], header[i+1])
	}
	response, err := http.DefaultClient.Do(request)
	require.NoError(it, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	require.NoError(it, err)
	assert.Equal(it, wantStatus, response.StatusCode, "%s: %s", path, text)
	return string(text)
}

// values returns the JSON value of each key of a bucket.
func (it importTest) values(bucket string) map[string]string {
	it.Helper()
	values := map[string]string{}
	for line := range strings.Lines(it.run(shell.ExitOK, "", "export", bucket)) {
		var exported struct {
			Key   string
			Value json.RawMessage
		}
		require.NoError(it, json.Unmarshal([]byte(line), &exported))
		values[exported.Key] = string(exported.Value)
	}
	return values
}

func (it importTest) gzipped(text string) string {
	var compressed strings.Builder
	compressor := gzip.NewWriter(&compressed)
	_, err := io.WriteString(compressor, text)
	require.NoError(it, err)
	require.NoError(it, compressor.Close())
	return compressed.String()
}

func TestImportOptions(t *testing.T) {
	t.Parallel()
	url := cluster(t)
	for name, test := range map[string]func(importTest){
		"duplicates":     importTest.duplicates,
		"dry run":        importTest.dryRun,
		"resume":         importTest.resume,
		"joined keys":    importTest.joinedKeys,
		"several files":  importTest.severalFiles,
		"long numbers":   importTest.longNumbers,
		"foreign fields": importTest.foreignFields,
		"DynamoDB":       importTest.dynamoDB,
	} {
		t.Run(name, func(t *testing.T) { test(importTest{t, url, t.TempDir()}) })
	}
}

func (it importTest) duplicates() {
	const first, last = `{"id":"a","n":1}`, `{"id":"a","n":2}`
	one := it.file("one.jsonl", first)
	two := it.file("two.jsonl", "\n"+last)
	it.run(shell.ExitFailure, "two.jsonl: line 2 (key a): duplicate key a: line 1 of "+one, "import", "repeated", one, two, "--key-field", "id")
	assert.Contains(it, it.post(http.StatusBadRequest, "/v1/import/repeated?key_field=id", first+"\n"+last), "use duplicates=first or last")

	for which, want := range map[string]string{"first": first, "last": last} {
		it.run(shell.ExitOK, "skipped 1 duplicate", "import", which, one, two, "--key-field", "id", "--duplicates", which)
		assert.Equal(it, map[string]string{"a": want}, it.values(which))
		assert.Contains(it, it.post(http.StatusOK, "/v1/import/http-"+which+"?key_field=id&duplicates="+which, first+"\n"+last), `"duplicates":1`)
		assert.Equal(it, map[string]string{"a": want}, it.values("http-"+which))
	}
}

func (it importTest) dryRun() {
	const good = `{"id":"a"}` + "\n"
	bad := good + good + fmt.Sprintf(`{"id":%q}`, strings.Repeat("k", 3000))
	it.run(shell.ExitOK, "would import 1 record", "import", "dry", it.file("good", good), "--key-field", "id", "--dry-run")
	it.run(shell.ExitFailure, "2 failed", "import", "dry", it.file("bad", bad), "--key-field", "id", "--dry-run")
	assert.Contains(it, it.post(http.StatusOK, "/v1/import/dry?key_field=id&dry_run=true", good), `"dry_run":true`)
	assert.Contains(it, it.post(http.StatusBadRequest, "/v1/import/dry?key_field=id&dry_run=true", bad), `"outcome":"not_applied"`)

	// The type of a bucket is fixed by its first write.
	it.run(shell.ExitOK, "", "buckets", "set", "dry", "--resolve", "merge")
	it.run(shell.ExitNotFound, "has no keys", "export", "dry")
}

func (it importTest) resume() {
	var prices strings.Builder
	for i := range 300 {
		fmt.Fprintf(&prices, `{"sku":"item%05d","cents":1999}`+"\n", i)
	}
	for _, consistency := range []string{"quorum", "linearizable"} {
		bucket := "prices-" + consistency
		load := func(wantCode int, wantMessage, content string) {
			it.run(wantCode, wantMessage, "import", bucket, it.file("prices", content), "--key-field", "sku", "--resume", filepath.Join(it.dir, bucket))
		}
		it.run(shell.ExitOK, "", "buckets", "set", bucket, "--consistency", consistency)
		load(shell.ExitOK, "imported 300 records", prices.String())
		load(shell.ExitUsage, "the input has changed", strings.Replace(prices.String(), "1999", "2499", 1))
		load(shell.ExitFailure, "duplicate key item00000", prices.String()+`{"sku":"item00000"}`)
		it.run(shell.ExitOK, "", "empty", bucket, "--yes")
		load(shell.ExitUsage, "which this bucket does not have", prices.String())
	}
}

func (it importTest) joinedKeys() {
	const a, b = `{"tenant":"a","user":{"id":1}}`, `{"tenant":"b","user":{"id":1}}`
	it.run(shell.ExitOK, "imported 2 records", "import", "tenants", it.file("rows", a+"\n"+b), "--key-field", "tenant", "--key-field", "user.id")
	assert.Equal(it, map[string]string{"a/1": a, "b/1": b}, it.values("tenants"))

	it.run(shell.ExitOK, "", "buckets", "set", "groups", "--group", ":")
	it.post(http.StatusOK, "/v1/import/groups?key_field=tenant&key_field=user.id", a+"\n"+b)
	assert.Equal(it, map[string]string{"a:1": a, "b:1": b}, it.values("groups"))
}

func (it importTest) severalFiles() {
	files := map[string]string{
		"eu.csv":    "id;zip;total;tags\r\n1;02134;1.50;[1]\r\n",
		"us.tsv.gz": it.gzipped("id\tzip\ttotal\ttags\n2\t94107\t7\t[]\n"),
	}
	want := map[string]string{
		"1": `{"id":"1","zip":"02134","total":1.50,"tags":[1]}`,
		"2": `{"id":"2","zip":"94107","total":7,"tags":[]}`,
	}
	const query = "?key_field=id&number_field=total&json_field=tags"
	args := []string{"import", "files", "--key-field", "id", "--number-field", "total", "--json-field", "tags"}
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	for name, content := range files {
		args = append(args, it.file(name, content))
		part, err := form.CreateFormFile("file", name)
		require.NoError(it, err)
		_, err = io.WriteString(part, content)
		require.NoError(it, err)
	}
	require.NoError(it, form.Close())

	it.run(shell.ExitOK, "imported 2 records", args...)
	it.post(http.StatusOK, "/v1/import/form"+query, body.String(), "Content-Type", form.FormDataContentType())
	it.post(http.StatusOK, "/v1/import/bodies"+query, files["eu.csv"], "Content-Type", "text/csv; charset=utf-8")
	it.post(http.StatusOK, "/v1/import/bodies"+query+"&format=tsv", files["us.tsv.gz"], "Content-Type", "application/json")
	for _, bucket := range []string{"files", "form", "bodies"} {
		assert.Equal(it, want, it.values(bucket), bucket)
	}

	// A form that is cut off, even between its files, is not complete.
	boundary := "\r\n--" + form.Boundary()
	firstFile, _, _ := strings.Cut(body.String(), boundary)
	for _, cutOff := range []string{"", firstFile, firstFile + boundary, firstFile + boundary + "\r\n", firstFile + boundary + "\r\nContent-Type: text/csv\r\n"} {
		it.post(http.StatusBadRequest, "/v1/import/cut"+query, cutOff, "Content-Type", form.FormDataContentType())
	}
}

func (it importTest) longNumbers() {
	const a, b = `{"id":1234567890123456789}`, `{"id":1234567890123456790}`
	it.run(shell.ExitOK, "imported 2 records", "import", "posts", it.file("posts.json", "["+a+","+b+"]"), "--key-field", "id")
	assert.Equal(it, map[string]string{"1234567890123456789": a, "1234567890123456790": b}, it.values("posts"))
}

func (it importTest) foreignFields() {
	it.run(shell.ExitFailure, `unknown field "owner"`, "import", "deals", it.file("deals", `{"key":"D-1","value":250,"owner":"ann"}`))
	it.run(shell.ExitOK, "imported 1 record", "import", "tokens", it.file("tokens", `{"key":"t1","value":"ann","ttl":"1h"}`))
	assert.Contains(it, it.run(shell.ExitOK, "", "export", "tokens"), `"expires":`)
}

func (it importTest) dynamoDB() {
	call := func(operation, body string) string {
		return it.post(http.StatusOK, "/", body, "X-Amz-Target", "DynamoDB_20120810."+operation, "Content-Type", "application/x-amz-json-1.0")
	}
	call("CreateTable", `{"TableName":"music","BillingMode":"PAY_PER_REQUEST","KeySchema":[{"AttributeName":"pk","KeyType":"HASH"}],"AttributeDefinitions":[{"AttributeName":"pk","AttributeType":"S"}]}`)
	const item = `{"Item":{"pk":{"S":"a"},"plays":{"N":"7"},"tags":{"SS":["x","y"]},"cover":{"B":"AAEC"}}}`
	it.file("manifest-files.json", `{"dataFileS3Key":"AWSDynamoDB/01/data/a.json.gz"}`+"\n")
	it.run(shell.ExitUsage, "a.json.gz", "import", "music", it.dir)
	it.file("data/a.json.gz", it.gzipped(item+"\n"))
	it.run(shell.ExitOK, "imported 1 record", "import", "music", it.dir)
	assert.JSONEq(it, item, call("GetItem", `{"TableName":"music","Key":{"pk":{"S":"a"}},"ConsistentRead":true}`))
}
