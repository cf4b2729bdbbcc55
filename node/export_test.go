package node

import (
	"compress/gzip"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

func TestExportOverHTTP(t *testing.T) {
	withTransfer(t, 3, func(t *testing.T, a *apiTest) {
		a.ok("n1", http.MethodPut, "kv/b/%FF?ttl=1h&w=all", "\x00\xff")
		for _, value := range []string{"1", "2"} {
			a.ok("n1", http.MethodPut, "kv/b/siblings?w=all", value, "Rondo-Context", "none")
		}
		exported := a.ok("n2", http.MethodGet, "export/b", "").Body
		a.rondo(shell.ExitOK, exported+"exported 2 keys", "export", "b")

		newest := a.ok("n2", http.MethodGet, "export/b?prefix=s&siblings=newest", "")
		assert.JSONEq(t, `{"key":"siblings","content_type":"application/json","value":2}`, newest.Body)
		assert.Equal(t, "409 has_siblings", a.call("n2", http.MethodGet, "export/b?prefix=s&siblings=fail", "").summary())
		assert.Empty(t, a.ok("n2", http.MethodGet, "export/b?prefix=x", "").Body)
		assert.Equal(t, "404 bucket_not_found", a.call("n2", http.MethodGet, "export/typo", "").summary())

		a.do("crash n2", "crash n3", "wait 15s")
		refused := a.call("n1", http.MethodGet, "export/b", "")
		assert.Equal(t, "503 quorum_unavailable", refused.summary())
		assert.Contains(t, refused.Detail, "salvage=true")
		assert.Equal(t, exported, a.ok("n1", http.MethodGet, "export/b?salvage=true", "").Body)
		assert.Equal(t, exported, a.ok("n1", http.MethodGet, "export/b?r=one", "").Body)

		assert.Equal(t, "503 quorum_unavailable not_applied", a.call("n1", http.MethodPost, "import/b", exported).summary())
		a.ok("n1", http.MethodPost, "import/b?w=1&dw=0", exported)
	})
}

func TestImportOfOtherFormats(t *testing.T) {
	withTransfer(t, 3, func(t *testing.T, a *apiTest) {
		a.createBucket("b", mergeSettings)
		for _, path := range []string{"import/b", "import/b?key_field=key"} {
			response := a.call("n1", http.MethodPost, path, "key,name\n1,Ann\n")
			assert.Equal(t, "400 invalid_argument not_applied", response.summary())
			assert.Contains(t, response.Detail, "to csv, tsv or json")
			a.ok("n1", http.MethodPost, path, "{\n  \"key\": \"k\", \"value\": {}\n}\n")
			a.ok("n1", http.MethodPost, path, "[\n  {\n    \"key\": \"k\", \"value\": {}\n  }\n]\n")
		}
		refusedByBucket := a.call("n1", http.MethodPost, "import/b", `{"key":"k","value":1}`)
		assert.Equal(t, "400 invalid_argument not_applied", refusedByBucket.summary())
	})
}

func TestImportReportsBadLines(t *testing.T) {
	withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
		response := a.call("n1", http.MethodPost, "import/b", `{"key":"k","value":1}
{"key":"siblings","values":[{"value":1},{"value":2}]}
not JSON

{"key":"old","value":1,"expires":"1999-01-01T00:00:00Z"}
{"id":"k"}
{"key":"last","value":2}`)
		var failure api.Problem
		a.decode(response, &failure)
		assert.Equal(t, "400 invalid_argument unknown", response.summary())
		assert.Regexp(t, "^line 2: the key has 2 versions.*; 3 lines failed, and 2 imported$", failure.Detail)
		require.Len(t, failure.Import.Failures, 3)
		assert.Equal(t, api.FailedLine{Line: 6, Error: `no "key": use key_field if each whole line is a value`}, failure.Import.Failures[2])
		failure.Import.Failures = nil
		assert.Equal(t, &api.ImportResult{Lines: 7, Imported: 2, Bytes: 2, Blank: 1, Expired: 1, Failed: 3}, failure.Import)
		assert.Contains(t, a.call("n1", http.MethodPost, "import/b", `[["k",3]]`).Detail, "not a JSON object")
		a.wantValue("n2", "kv/b/last", "2")
	})
}

func TestImportOfCompressedDocuments(t *testing.T) {
	withBucket(t, `{"ttl":"1h"}`, func(t *testing.T, a *apiTest) {
		var compressed strings.Builder
		writer := gzip.NewWriter(&compressed)
		_, err := io.WriteString(writer, `{"id":"k"}`+"\n")
		require.NoError(t, errors.Join(err, writer.Close()))
		body := compressed.String()

		const path = "import/b?key_field=id"
		a.ok("n1", http.MethodPost, path, body, "Content-Encoding", "gzip")
		a.wantValue("n2", "kv/b/k", `{"id":"k"}`)
		assert.Contains(t, a.ok("n2", http.MethodGet, "export/b", "").Body, `"expires"`)
		assert.Contains(t, a.call("n1", http.MethodPost, path, body[:len(body)-1]).Detail, "truncated")
		assert.Equal(t, "415 unsupported_encoding not_applied", a.call("n1", http.MethodPost, path, body, "Content-Encoding", "br").summary())

		a.ok("n1", http.MethodPut, "cluster/read-only", `{"reason":"test"}`)
		assert.Equal(t, "409 read_only not_applied", a.call("n1", http.MethodPost, path, body).summary())
	})
}
