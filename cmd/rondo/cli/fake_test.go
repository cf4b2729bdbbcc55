package cli

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// fake is a node with one replica that answers as the API says, with times and versions that are
// the same in every run.
//
// A command that is interrupted or times out can leave requests behind: the one that it cancelled, and
// the client's probe of /livez. A test that then shares state with refuse or answer needs mu or atomics.
type fake struct {
	url string

	mu      sync.Mutex
	keys    map[string]map[string]*stored // by bucket and key
	buckets map[string]json.RawMessage
	pages   map[string]string // other paths and their answers
	peers   map[string]*fake  // by ID: the nodes to which it relays; a nil value is a node that is down
	counter int
	puts    int
	refuse  func(r *http.Request) (status int, code string) // 0: go on
	// before all else; 0: go on
	answer func(r *http.Request, body string) (status int, text string)
}

type stored struct {
	versions []version // newest first
	written  bool
}

type version struct {
	id          int
	contentType string
	data        []byte
	expires     string // its member in answers
}

func newFake(t *testing.T) *fake {
	f := &fake{
		keys: map[string]map[string]*stored{}, buckets: map[string]json.RawMessage{},
		pages: map[string]string{"/v1/cluster/lineage": `{"cluster":"c"}`, "/v1/cluster/health": `{"warnings":[]}`},
	}
	server := httptest.NewServer(f)
	t.Cleanup(server.Close)
	f.url = server.URL
	return f
}

func (f *fake) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	hasOwnNodeParam := r.URL.Path == "/v1/history" || r.URL.Path == "/v1/cluster/safe-to-stop"
	if query.Has("node") && !hasOwnNodeParam {
		peer, isPeer := f.peers[query.Get("node")]
		query.Del("node")
		r.URL.RawQuery = query.Encode()
		if isPeer && peer == nil {
			problem(w, 503, "node_unreachable", "it is down", `"outcome":"not_applied"`)
			return
		}
		if isPeer {
			peer.ServeHTTP(w, r)
			return
		}
	}

	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // the client is gone
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if r.Method == "POST" && strings.HasPrefix(r.URL.Path, "/v1/kv/") {
		f.batch(w, r, body)
		return
	}
	f.serve(w, r, body)
}

// batch does the operations of a batch as if each had come by itself. It knows no deletes.
func (f *fake) batch(w http.ResponseWriter, r *http.Request, body []byte) {
	var operations []api.Operation
	if err := json.Unmarshal(body, &operations); err != nil {
		problem(w, 400, "invalid_argument", err.Error(), "")
		return
	}
	answer := []byte(`{"results":[`)
	for i := range operations {
		in, q, method := &operations[i], r.URL.Query(), "PUT"
		if in.Get {
			method = "GET"
		}
		if in.TTL != "" {
			q.Set("ttl", in.TTL)
		}
		if in.Restore != nil {
			in.Value = in.Restore[0]
		}
		one := httptest.NewRequest(method, r.URL.Path+"/"+client.EscapeKey(string(in.Key))+"?"+
			q.Encode(), nil)
		if in.Value.ContentType != "" {
			one.Header.Set("Content-Type", in.Value.ContentType)
		}
		out := httptest.NewRecorder()
		if len(in.Restore) > 1 && f.linear(path.Base(r.URL.Path)) {
			problem(out, 400, "invalid_argument", "this bucket holds only one version of each key", "")
		} else {
			f.serve(out, one, in.Value.Data)
		}
		if in.Restore != nil && out.Code == http.StatusOK {
			f.restore(f.keys[path.Base(r.URL.Path)][string(in.Key)], in.Restore)
		}
		if i > 0 {
			answer = append(answer, ',')
		}
		answer = fmt.Appendf(answer, `{"status":%d,%s`, out.Code, out.Body.Bytes()[1:])
	}
	w.Write(append(answer, `]}`...))
}

// restore completes a key that has just got the newest of these versions.
func (f *fake) restore(o *stored, values []api.Value) {
	for _, v := range values[1:] {
		f.counter++
		o.versions = append(o.versions, version{id: f.counter, contentType: v.ContentType, data: v.Data})
	}
	for i, v := range values {
		if !v.Expires.IsZero() {
			o.versions[i].expires = fmt.Sprintf(`,"expires":%q`, v.Expires.Format(time.RFC3339Nano))
		}
	}
}

func (f *fake) serve(w http.ResponseWriter, r *http.Request, body []byte) {
	if r.Method == "PUT" {
		f.puts++
	}
	if f.refuse != nil {
		if status, code := f.refuse(r); status != 0 {
			if code == "overloaded" {
				w.Header().Set("Retry-After", "60") // beyond the time limit, so that the command does not wait
			}
			problem(w, status, code, "the test says so", `"outcome":"not_applied"`)
			return
		}
	}
	if f.answer != nil {
		if status, text := f.answer(r, string(body)); status != 0 {
			w.WriteHeader(status)
			io.WriteString(w, text)
			return
		}
	}
	query := r.URL.Query()
	query.Del("deadline") // it depends on the time
	r.URL.RawQuery = query.Encode()
	path := r.URL.EscapedPath()
	switch {
	case strings.HasPrefix(path, "/v1/kv/"):
		bucket, key, one := strings.Cut(path[len("/v1/kv/"):], "/")
		key, err := url.PathUnescape(key)
		key += r.URL.Query().Get("key")
		switch {
		case err != nil:
			problem(w, 400, "invalid_argument", err.Error(), "")
		case !one:
			f.list(w, r, bucket)
		default:
			f.key(w, r, bucket, key, body)
		}
	case path == "/v1/buckets":
		b, _ := json.Marshal(map[string]any{
			"buckets":          f.buckets,
			"without_settings": append([]string{}, slices.Sorted(maps.Keys(f.keys))...),
		})
		w.Write(b)
	case strings.HasPrefix(path, "/v1/buckets/"):
		f.bucket(w, r, path[len("/v1/buckets/"):], body)
	case f.pages[r.Method+" "+r.URL.RequestURI()] != "":
		io.WriteString(w, f.pages[r.Method+" "+r.URL.RequestURI()])
	case f.pages[path] != "":
		io.WriteString(w, f.pages[path])
	default:
		problem(w, 404, "", "no such page", "")
	}
}

func problem(w http.ResponseWriter, status int, code, detail, more string) {
	w.Header().Set("Content-Type", "application/problem+json")
	w.WriteHeader(status)
	if more != "" {
		more = "," + more
	}
	fmt.Fprintf(w, `{"type":"/problems/%[1]s","title":"%[1]s","status":%[2]d,"code":"%[1]s",`+
		`"detail":%[3]q%[4]s}`, code, status, detail, more)
}

// linear reports whether a bucket is linearizable.
func (f *fake) linear(bucket string) bool {
	return bytes.Contains(f.buckets[bucket], []byte("linearizable"))
}

// holds reports whether the condition of a write holds.
func (o *stored) holds(h http.Header) bool {
	revision := ""
	if len(o.versions) > 0 {
		revision = strconv.Itoa(o.versions[0].id)
	}
	match := strings.Trim(h.Get("If-Match"), `"`) + h.Get("Rondo-Context")
	return (match == "" || match == revision) && (h.Get("If-None-Match") == "" || revision == "")
}

// token is a context: the key, and the versions that it covers.
func (f *fake) token(bucket, key string, covers []int) string {
	if f.linear(bucket) {
		return strconv.Itoa(covers[len(covers)-1])
	}
	b, _ := json.Marshal([]any{bucket, base64.StdEncoding.EncodeToString([]byte(key)), covers})
	return base64.RawURLEncoding.EncodeToString(b)
}

// covers opens a context.
func covers(bucket, key, token string) ([]int, bool) {
	b, err := base64.RawURLEncoding.DecodeString(token)
	var parts []json.RawMessage
	if err != nil || json.Unmarshal(b, &parts) != nil || len(parts) != 3 {
		return nil, false
	}
	var ids []int
	json.Unmarshal(parts[2], &ids)
	return ids, string(parts[0]) == strconv.Quote(bucket) &&
		string(parts[1]) == strconv.Quote(base64.StdEncoding.EncodeToString([]byte(key)))
}

func (f *fake) key(w http.ResponseWriter, r *http.Request, bucket, key string, body []byte) {
	if level := r.URL.Query().Get("w"); level == "4" {
		problem(w, 400, "invalid_argument", "w=4 is more than n=3", "")
		return
	}
	sent := r.Header.Get("Rondo-Context")
	if f.linear(bucket) {
		if o := f.keys[bucket][key]; r.Method != "GET" && !cmp.Or(o, &stored{}).holds(r.Header) {
			problem(w, 412, "precondition_failed", "the key is not so", `"outcome":"not_applied"`)
			return
		}
		sent = ""
	}
	var seen []int
	if sent != "" && sent != "none" {
		var ok bool
		seen, ok = covers(bucket, key, sent)
		if !ok {
			problem(w, 400, "invalid_argument", "the context is not one of this key", "")
			return
		}
	}
	o := f.keys[bucket][key]
	if o == nil {
		o = &stored{}
	}
	if r.URL.Query().Get("ttl") == "1ms" {
		problem(w, 400, "invalid_argument", "ttl is too short", "")
		return
	}
	if r.Method == "GET" {
		f.get(w, r, bucket, key, o)
		return
	}
	about := ""
	switch {
	case sent == "":
		o.versions = nil
	case sent != "none":
		o.versions = slices.DeleteFunc(o.versions, func(v version) bool {
			return slices.Contains(seen, v.id)
		})
	}
	f.counter++
	o.written = true
	if r.Method == "PUT" {
		kind := r.Header.Get("Content-Type")
		switch {
		case kind != "":
		case json.Valid(body):
			kind = "application/json"
		case utf8.Valid(body):
			kind = "text/plain; charset=utf-8"
		default:
			kind = "application/octet-stream"
		}
		expires := ""
		if r.URL.Query().Get("ttl") == "24h0m0s" {
			expires = `,"expires":"2226-11-22T10:00:00.000000001Z"`
		}
		o.versions = slices.Insert(o.versions, 0, version{f.counter, kind, body, expires})
		about = fmt.Sprintf(`,"content_type":%q`, kind) + expires
	}
	if f.keys[bucket] == nil {
		f.keys[bucket] = map[string]*stored{}
	}
	f.keys[bucket][key] = o
	fallbacks := 0
	if r.URL.Query().Get("sloppy") == "true" {
		fallbacks = 1
	}
	version := fmt.Sprint("v", f.counter)
	if f.linear(bucket) {
		version = version[1:]
	}
	fmt.Fprintf(w, `{"bucket":%q,"key":%s,"context":%q,"version":%q%s,"receipt":{"n":3,`+
		`"required":2,"acked":2,"durable":2,"fallbacks":%d,"ring":1,"coordinator":"n1"}}`,
		bucket, api.AppendKey(nil, key), f.token(bucket, key, append(seen, f.counter)), version,
		about, fallbacks)
}

func (f *fake) get(w http.ResponseWriter, r *http.Request, bucket, key string, o *stored) {
	if len(o.versions) == 0 {
		reason := "never_written"
		w.Header().Set("Rondo-Context", api.NoContext)
		if o.written {
			reason = "deleted"
			w.Header().Set("Rondo-Context", f.token(bucket, key, []int{f.counter}))
		}
		problem(w, 404, "key_not_found", "no such key", `"receipt":{},"reason":"`+reason+`"`)
		return
	}
	more := ""
	if r.URL.Query().Get("receipt") == "full" {
		more = `,"replicas":[{"node":"n1","zone":"a","role":"owner","ok":true,"ms":0.21},{"node":"n2",` +
			`"zone":"","role":"owner","ok":false,"ms":3,"error":"timeout"}]`
	}
	w.Write(append(f.appendObject(nil, bucket, key, o), `,"receipt":{"n":3,"required":2,"replied":2,`+
		`"agreed":true,"repaired":0,"fallbacks":0,"ring":1,"coordinator":"n1"`+more+`}}`...))
}

// appendObject appends an object without its receipt and last brace.
func (f *fake) appendObject(b []byte, bucket, key string, o *stored) []byte {
	var ids []int
	for _, v := range o.versions {
		ids = append(ids, v.id)
	}
	b = fmt.Appendf(b, `{"bucket":%q,"key":%s,"context":%q,"values":[`, bucket, api.AppendKey(nil, key), f.token(bucket, key, ids))
	for i, v := range o.versions {
		if i > 0 {
			b = append(b, ',')
		}
		switch {
		case api.IsJSON(v.contentType):
			b = append(append(b, `{"value":`...), v.data...)
		case utf8.Valid(v.data):
			b = api.AppendString(append(b, `{"value":`...), string(v.data))
		default:
			b = fmt.Appendf(b, `{"base64":"%s"`, base64.StdEncoding.EncodeToString(v.data))
		}
		at := time.Date(2026, 11, 21, 10, 0, v.id, 0, time.UTC)
		b = fmt.Appendf(b, `,"content_type":%q,"modified":"%s"%s,"version":"v%d"}`, v.contentType, at.Format(time.RFC3339Nano), v.expires, v.id)
	}
	return append(b, ']')
}

func (f *fake) list(w http.ResponseWriter, r *http.Request, bucket string) {
	q := r.URL.Query()
	limit := 100
	if l := q.Get("limit"); l != "" {
		limit, _ = strconv.Atoi(l)
	}
	if limit > 1000 {
		problem(w, 400, "invalid_argument", "limit is at most 1000", "")
		return
	}
	var keys []string
	for key, o := range f.keys[bucket] {
		if after, _ := base64.RawURLEncoding.DecodeString(q.Get("cursor")); len(o.versions) > 0 &&
			strings.HasPrefix(key, q.Get("prefix")) && key > string(after) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	cursor := ""
	if len(keys) > limit {
		keys = keys[:limit]
		cursor = base64.RawURLEncoding.EncodeToString([]byte(keys[limit-1]))
	}
	b := []byte(`{"keys":[`)
	for i, key := range keys {
		if i > 0 {
			b = append(b, ',')
		}
		if q.Get("values") == "true" {
			b = append(f.appendObject(b, bucket, key, f.keys[bucket][key]), '}')
		} else {
			b = api.AppendKey(b, key)
		}
	}
	b = append(b, ']')
	if cursor != "" {
		b = fmt.Appendf(b, `,"cursor":%q`, cursor)
	}
	w.Write(append(b, '}'))
}

func (f *fake) bucket(w http.ResponseWriter, r *http.Request, name string, body []byte) {
	switch r.Method {
	case "PUT", "PATCH":
		settings := api.DefaultBucket
		if r.Method == "PATCH" {
			json.Unmarshal(f.buckets[name], &settings)
		}
		json.Unmarshal(body, &settings)
		if settings.Consistency == api.Linearizable {
			settings.Resolve = ""
		}
		f.buckets[name], _ = json.Marshal(settings)
		if string(body) == "{}" {
			delete(f.buckets, name)
		}
	case "DELETE":
		delete(f.buckets, name)
	}
	settings, ok := f.buckets[name]
	if !ok {
		settings = []byte(`{"n":3,"r":"quorum","w":"quorum","dw":"quorum","sloppy":false,` +
			`"resolve":"siblings","ttl":"0s"}`)
	}
	w.Write(settings)
}

// value is the only version of a key.
func (f *fake) value(t *testing.T, bucket, key string) []byte {
	t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	o := f.keys[bucket][key]
	require.NotNil(t, o, "%s/%s", bucket, key)
	require.Len(t, o.versions, 1, "%s/%s", bucket, key)
	return o.versions[0].data
}
