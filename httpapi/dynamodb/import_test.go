package dynamodb_test

import (
	"bytes"
	"compress/gzip"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestImportOfAnExportToS3(t *testing.T) {
	const item = `{"pk":{"S":"a/b"},"sk":{"N":"3"},"plays":{"N":"12345678901234567890"},"tags":{"SS":["x"]},"cover":{"B":"AAEC"},"m":{"M":{"l":{"L":[{"NULL":true}]}}}}`
	const other = `{"Item":{"pk":{"S":"c"},"sk":{"N":"1"}}}`
	var zipped bytes.Buffer
	writer := gzip.NewWriter(&zipped)
	_, err := writer.Write([]byte(`{"Item":` + item + "}\n"))
	require.NoError(t, errors.Join(err, writer.Close()))

	root := t.TempDir()
	dir := filepath.Join(root, "AWSDynamoDB", "0169-2c")
	require.NoError(t, os.CopyFS(dir, fstest.MapFS{
		"_started":              {},
		"manifest-summary.json": {Data: []byte(`{"itemCount":2,"outputFormat":"DYNAMODB_JSON"}`)},
		"manifest-files.md5":    {Data: []byte("unused")},
		"manifest-files.json": {Data: []byte(`{"itemCount":1,"dataFileS3Key":"AWSDynamoDB/0169-2c/data/a.json.gz"}
{"itemCount":1,"dataFileS3Key":"AWSDynamoDB/0169-2c/data/b.json.gz"}`)},
		"data/a.json.gz": {Data: zipped.Bytes()},
		"data/b.json":    {Data: []byte(other)},
	}))
	glob := func(pattern string) []string {
		files, err := filepath.Glob(filepath.Join(dir, pattern))
		require.NoError(t, err)
		return files
	}

	c := newTable(t, sortedTable)
	for _, args := range [][]string{{root}, {dir}, glob("*"), glob("data"), glob("data/*"), glob("manifest-summary.json"), {dir, "--key-field", "pk"}} {
		wantContains(t, c.rondoOK(append([]string{"import", c.table}, args...)...), "imported 2 records")
	}
	c.want("GetItem", `"Key":{"pk":{"S":"a/b"},"sk":{"N":"3"}}`, `{"Item":`+item+`}`)
	wantContains(t, c.nativeOK(http.MethodPost, "/v1/import/$T", other), `"imported":1`)

	fails := func(bucket, cause string) {
		t.Helper()
		output, ok := c.rondo("import", bucket, dir)
		assert.False(t, ok, output)
		wantContains(t, output, cause)
	}
	fails("no-table", "create the table first")
	require.NoError(t, os.Truncate(filepath.Join(dir, "data/b.json"), 0))
	fails(c.table, "b.json has 0 records, but its manifest says 1")
	require.NoError(t, os.Remove(filepath.Join(dir, "data/b.json")))
	fails(c.table, "the export is incomplete")
	require.NoError(t, os.WriteFile(filepath.Join(dir, "manifest-summary.json"), []byte(`{"itemCount":3}`), 0o600))
	fails(c.table, "counts 3 items")
}
