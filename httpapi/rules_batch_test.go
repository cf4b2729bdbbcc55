package httpapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

// testBatches reads and writes many keys per request. Each operation has its own result, and an
// invalid one does not affect the others.
func testBatches(c *client) {
	bucket := fresh("batch-")
	path := "/v1/kv/" + bucket
	post := func(status int, body string) []api.Result {
		c.t.Helper()
		a := c.want(status, Request{
			Method: http.MethodPost, Target: path, Body: []byte(body),
			Header: []string{"Content-Type", "application/json"},
		})
		var out api.Results
		require.NoError(c.t, json.Unmarshal(a.Body, &out))
		return out.Results
	}
	token := c.want(200, put(path+"/seen", "1")).Header.Get("Rondo-Context")
	c.want(200, put(path+"/gone", "1"))
	c.want(200, put(path+"/twice", "1"))
	writes := []struct {
		write, key   string
		status, then int // of the write, and of a GET after it
		value, kind  string
	}{
		{`{"put":"a/b","value":{"n": 12345678901234567890}}`, "a%2Fb", 200, 200, `{"n": 12345678901234567890}`, "application/json"},
		{`{"put":"text","value":"é\n","content_type":"text/plain"}`, "text", 200, 200, "é\n", "text/plain"},
		{`{"put":{"base64":"/w=="},"base64":"AP8="}`, "%FF", 200, 200, "\x00\xff", "application/octet-stream"},
		{`{"put":"ends","value":1,"ttl":"1h"}`, "ends", 200, 200, "1", "application/json"},
		{`{"put":"seen","value":2,"context":"` + token + `"}`, "seen", 200, 200, "2", "application/json"},
		{`{"delete":"gone"}`, "gone", 200, 404, "", ""},
		{`{"put":"twice","value":2,"context":"none"}`, "twice", 200, 409, "", ""},
		{`{"put":"x1"}`, "x1", 400, 404, "", ""},
		{`{"put":"x2","value":1,"valeu":2}`, "x2", 400, 404, "", ""},
		{`{"put":"x3","value":1,"ttl":"1ms"}`, "x3", 400, 404, "", ""},
		{`{"put":"x4","value":1,"context":"` + token + `"}`, "x4", 400, 404, "", ""},
		{`{"put":"x5","base64":"AP8=","content_type":"application/json"}`, "x5", 400, 404, "", ""},
		{`{"delete":"x6","context":"none"}`, "x6", 200, 404, "", ""},
		{`{"got":"x7"}`, "x7", 400, 404, "", ""},
		{`{"put":"","value":1}`, "x8", 400, 404, "", ""},
		{`{"patch":"x11","value":{"a":1}}`, "x11", 400, 404, "", ""}, // the bucket does not merge
		{`{"patch":"x9","base64":"AP8="}`, "x9", 400, 404, "", ""},
		{`{"patch":"x10"}`, "x10", 400, 404, "", ""},
	}
	var body []string
	for _, w := range writes {
		body = append(body, w.write)
	}
	results := post(200, " [\n"+strings.Join(body, " ,\n")+"\n]\n")
	require.Len(c.t, results, len(writes))
	for i, w := range writes {
		r := results[i]
		assert.Equal(c.t, w.status, r.Status, "%s: %+v", w.write, r)
		if r.Status == 200 {
			assert.NotEmpty(c.t, r.Version, w.write)
		} else {
			assert.Empty(c.t, r.Version, w.write)
			assert.Equal(c.t, api.NotApplied, r.Outcome, w.write)
		}
		a := c.at(0, get(path+"/"+w.key+"?raw=true"))
		assert.Equal(c.t, w.then, a.Status, "GET after %s", w.write)
		if a.Status == 200 {
			assert.Equal(c.t, w.value, string(a.Body), "GET after %s", w.write)
			assert.Equal(c.t, w.kind, a.Header.Get("Content-Type"), "GET after %s", w.write)
		}
	}
	assert.Empty(c.t, post(200, "[]"), "an empty batch")
	testBatchReads(c, path, token, post)
	most := strings.Repeat(`{"delete":"%d"},`, api.MaxBatch+1)
	numbers := make([]any, api.MaxBatch+1)
	for i := range numbers {
		numbers[i] = i
	}
	for _, body := range []string{
		"", "{}", "1", "[1]", `[{"put":"a","value":1}`, `[{"put":"a","value":1},{"delete":"a"}]`,
		`[{"get":"a"},{"get":"a"},{"delete":"a"}]`,
		"[" + strings.TrimSuffix(fmt.Sprintf(most, numbers...), ",") + "]",
	} {
		post(400, body)
	}
}

// testBatchReads reads what testBatches has written. Each result matches the response to a GET.
func testBatchReads(c *client, path, token string, post func(status int, body string) []api.Result) {
	reads := []struct {
		read, key string
		status    int
		value     string
	}{
		{`{"get":"a/b"}`, "a%2Fb", 200, `{"n": 12345678901234567890}`},
		{`{"get":{"base64":"/w=="}}`, "%FF", 200, "\x00\xff"},
		{`{"get":"text"}`, "text", 200, "é\n"},
		{`{"get":"text"}`, "text", 200, "é\n"}, // again
		{`{"get":"seen","context":"` + token + `"}`, "seen", 200, "2"},
		{`{"get":"twice"}`, "twice", 200, ""},
		{`{"get":"gone"}`, "gone", 404, ""},
		{`{"get":"never"}`, "never", 404, ""},
		{`{"get":"ends","context":"` + token + `"}`, "", 400, ""},
		{`{"get":"x1","context":"none"}`, "x1", 404, ""},
		{`{"get":"x2","ttl":"1h"}`, "", 400, ""},
		{`{"get":"x3","value":1}`, "", 400, ""},
		{`{"get":""}`, "", 400, ""},
	}
	body := []string{`{"put":"beside","value":1}`}
	for _, r := range reads {
		body = append(body, r.read)
	}
	results := post(200, "["+strings.Join(body, ",")+"]")
	require.Len(c.t, results, len(reads)+1)
	require.Equal(c.t, 200, results[0].Status)
	for i, r := range reads {
		got := results[i+1]
		assert.Equal(c.t, r.status, got.Status, r.read)
		assert.Empty(c.t, got.Version, r.read)
		if got.Status != 400 {
			assert.Empty(c.t, got.Outcome, r.read)
		}
		if r.key == "" {
			continue
		}
		var want api.Object
		a := c.at(0, get(path+"/"+r.key))
		err := json.Unmarshal(a.Body, &want)
		require.NoError(c.t, err, r.read)
		require.Equal(c.t, r.status, a.Status, r.read)
		assert.Equal(c.t, want.Context, got.Context, r.read)
		require.Equal(c.t, want.Values, got.Values, r.read)
		assert.NotEmpty(c.t, got.Receipt, r.read)
		if r.value != "" {
			assert.Equal(c.t, r.value, string(got.Values[0].Data), r.read)
		}
	}
}

// testDeletePrefix deletes keys by prefix. The request can be repeated, or resumed at a cursor.
func testDeletePrefix(c *client) {
	path := "/v1/kv/" + fresh("empty-")
	fill := func() {
		c.t.Helper()
		for from := 0; from < 2500; from += 500 {
			var body []string
			for i := range 500 {
				body = append(body, fmt.Sprintf(`{"put":"a/%d","value":1}`, from+i))
			}
			c.want(200, post(path, "["+strings.Join(body, ",")+"]"))
		}
	}
	empty := func(query string) (lines []api.BulkDeleteProgress) {
		c.t.Helper()
		a := c.want(200, Request{Method: http.MethodDelete, Target: path + "?" + query})
		for line := range bytes.Lines(a.Body) {
			var p api.BulkDeleteProgress
			if err := json.Unmarshal(line, &p); err != nil {
				c.t.Fatalf("%v: %s", err, line)
			}
			lines = append(lines, p)
		}
		last := lines[len(lines)-1]
		require.True(c.t, last.Done, "%s must end with done: %+v", query, last)
		require.True(c.t, last.OK, "%s must end with ok: %+v", query, last)
		require.Empty(c.t, last.Cursor, query)
		return lines
	}
	c.want(200, put(path+"/b", "1"))
	fill()
	lines := empty("prefix=a%2F")
	got := lines[len(lines)-1].Deleted
	assert.Equal(c.t, int64(2500), got, "deleted %d keys", got)
	assert.False(c.t, lines[0].Done, "deleted %d keys", got)
	assert.NotEmpty(c.t, lines[0].Cursor, "deleted %d keys", got)
	fill()
	next := empty("prefix=a/&cursor=" + lines[0].Cursor)
	assert.Equal(c.t, 2500-lines[0].Deleted, next[len(next)-1].Deleted, "from the cursor on")
	all := empty("all=true")
	assert.Equal(c.t, lines[0].Deleted+1, all[len(all)-1].Deleted, "keys deleted in the end")
	again := empty("all=true")
	require.Len(c.t, again, 1, "an empty bucket")
	assert.Zero(c.t, again[0].Deleted, "an empty bucket")
	c.want(200, put(path+"/b", "1"))
	for target, detail := range map[string]string{
		path: "either prefix or all=true", path + "?cursor=x&all=true": "cursor", path + "/?prefix=": "unknown",
		path + "/": "1 to 2048 bytes", path + "?all=true&limit=1": "unknown",
	} {
		c.refused(Request{Method: http.MethodDelete, Target: target}, detail)
	}
	c.refused(Request{
		Method: http.MethodDelete, Target: path + "?all=true", Body: []byte("{}"),
	}, "no body")
	c.want(200, get(path+"/b"))
}
