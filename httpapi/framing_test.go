package httpapi

import (
	"bufio"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/internal/budget"
)

// openWatch starts a watch request that ends after ten seconds at the latest.
func openWatch(t *testing.T, url, accept string) *http.Response {
	t.Helper()
	req, err := http.NewRequest(http.MethodGet, url+"?wait=10s", nil)
	require.NoError(t, err)
	req.Header.Set("Accept", accept)
	req.Close = true
	resp, err := http.DefaultTransport.RoundTrip(req)
	require.NoError(t, err)
	t.Cleanup(func() { resp.Body.Close() })
	return resp
}

func TestWatchSendsJSONWithLineBreaksInOneLine(t *testing.T) {
	url, _ := serve(t, newReplica(t), nil)
	small := "{\r\n \"a\": 1\r}\n"
	large := "[" + strings.Repeat("1,\n", call.MaxBuffered) + "1]"
	for _, accept := range []string{call.TypeNDJSON[0], call.TypeEventStream[0]} {
		lines := bufio.NewScanner(openWatch(t, url+"/v1/watch/b", accept).Body)
		lines.Buffer(nil, 1<<20)
		for _, value := range []string{small, large} {
			fetch(t, http.MethodPut, url+"/v1/kv/b/k", value)
			for lines.Scan() && !strings.Contains(lines.Text(), `"key"`) {
			}
			line := strings.TrimPrefix(lines.Text(), "data: ")
			var change api.WatchEvent
			if err := json.Unmarshal([]byte(line), &change); err != nil {
				t.Fatalf("%s: %v: %s", accept, err, short(line))
			}
			if got := string(change.Values[0].Data); got != value {
				t.Errorf("%s: got %q, want %q", accept, short(got), short(value))
			}
			flat := strings.NewReplacer("\r", " ", "\n", " ").Replace(value)
			assert.Contains(t, line, `"value":`+flat+",", accept)
		}
	}
}

func TestEventStreamSurvivesTemporaryErrors(t *testing.T) {
	url, s := serve(t, newReplica(t), nil)
	for _, limit := range s.kv.Limits() { // further watchers get 503
		if limit, ok := limit.(*budget.Limit); ok {
			require.NoError(t, limit.TryAcquire("", limit.Size()))
		}
	}
	const path = "/v1/watch/b"
	req, _ := http.NewRequest(http.MethodGet, url+path, nil)
	req.Header.Set("Accept", call.TypeEventStream[0])
	req.Close = true
	resp, body := send(t, req)
	require.Equal(t, 200, resp.StatusCode, "%s: %s", path, body)
	require.Equal(t, call.TypeEventStream[0], resp.Header.Get("Content-Type"), path)
	data, _ := strings.CutPrefix(body, "retry: 2000\nevent: problem\ndata: ")
	var p api.Problem
	err := json.Unmarshal([]byte(data), &p)
	require.NoError(t, err, "%s: %q", path, body)
	assert.Equal(t, api.CodeOverloaded, p.Code, path)
	assert.Regexp(t, `}\n\n$`, data, path)
	if got := openWatch(t, url+"/v1/watch/b", call.TypeNDJSON[0]).StatusCode; got != 503 {
		t.Errorf("NDJSON: got %d, want 503", got)
	}
	if got := openWatch(t, url+"/v1/watch/a:b", call.TypeEventStream[0]).StatusCode; got != 400 {
		t.Errorf("a permanent error: got %d, want 400", got)
	}
}

func TestInvalidBytesFailOneOperationOfABatch(t *testing.T) {
	url, _ := serve(t, newReplica(t), nil)
	fetch(t, http.MethodPut, url+"/v1/buckets/b", `{"consistency":"linearizable"}`)
	nested := func(depth int) []byte {
		return []byte(`{"a":` + strings.Repeat("[", depth-1) + strings.Repeat("]", depth-1) + "}")
	}
	asJSON := func(data []byte) api.Value { return api.Value{Data: data, ContentType: "application/ld+json"} }
	one := asJSON([]byte("1"))
	body := []byte(`[{"put":"both","value":1,"base64":"MQ=="},{"put":"raw","value":"` + "\xff" + `"}`)
	for _, o := range []api.Operation{
		{Key: "put too deep", Value: asJSON(nested(api.MaxJSONDepth + 1))},
		{Key: "patch too deep", Patch: true, Value: asJSON(nested(20_000))},
		{Key: "injection", Patch: true, Value: asJSON([]byte(`{}},{"put":"root","value":{}`))},
		{Key: "patch not UTF-8", Patch: true, Value: asJSON([]byte("{\"a\":\"\xff\"}"))},
		{Key: "ttl", Value: one, TTL: "\xff\"\n"},
		{Key: "context", Value: one, Context: "\xff\"\n"},
		{Key: "type", Value: api.Value{ContentType: "\xff\"\n"}},
		{Key: "deepest put", Value: asJSON(nested(api.MaxJSONDepth))},
		{Key: "deepest patch", Patch: true, Value: asJSON(nested(api.MaxJSONDepth))},
	} {
		body = api.AppendOperation(append(body, ','), &o)
	}
	_, answer := fetch(t, http.MethodPost, url+"/v1/kv/b", string(body)+"]")
	var results api.Results
	require.NoError(t, json.Unmarshal([]byte(answer), &results))
	var got []int
	for _, r := range results.Results {
		got = append(got, r.Status)
	}
	if want := append(slices.Repeat([]int{400}, 9), 200, 200); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v: %s", got, want, answer)
	}
}
