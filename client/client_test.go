package client

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/pipeline"
)

// serve starts a server and returns a client for it, with the nodes in before listed first. The
// handler runs one request at a time, including those whose connection has broken.
func serve(t *testing.T, handler http.HandlerFunc, before ...string) *Client {
	t.Helper()
	var mu sync.Mutex
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == pipeline.Path {
			http.NotFound(w, r)
			return
		}
		mu.Lock()
		defer mu.Unlock()
		handler(w, r)
	}))
	t.Cleanup(server.Close)
	c, err := New(Config{Nodes: append(before, server.URL)})
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c.Prefer(0)
}

func TestWritesThatAProxyRefusesAreNotApplied(t *testing.T) {
	c := serve(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) })
	var e *Error

	_, err := c.Put(t.Context(), "b", "k", nil)
	require.ErrorAs(t, err, &e)
	assert.Equal(t, api.NotApplied, e.Outcome)

	_, err = c.Update(t.Context(), "b", "k", func([]api.Value) ([]byte, error) { return nil, nil })
	require.ErrorAs(t, err, &e)
	assert.Equal(t, api.NotApplied, e.Outcome, "after the read has failed")
}

func TestPreferAcceptsAnyNumber(t *testing.T) {
	c, err := New(Config{Nodes: []string{"a:7070", "b:7070", "c:7070"}})
	require.NoError(t, err)
	defer c.Close()
	for i, want := range map[int]int{0: 0, 4: 1, -1: 2, -3: 0} {
		if got := c.Prefer(i).rotation.order()[0]; got != want {
			t.Errorf("Prefer(%d) starts at node %d, want %d", i, got, want)
		}
	}
}

// refusing returns an address that refuses connections.
func refusing(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	addr := l.Addr().String()
	require.NoError(t, l.Close())
	return "http://" + addr
}

func TestKeysArriveUnchanged(t *testing.T) {
	var got string
	c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		rest, ok := strings.CutPrefix(r.URL.EscapedPath(), "/v1/kv/b/")
		assert.True(t, ok, "got the path %q, want one below /v1/kv/b/", r.URL.EscapedPath())
		assert.NotContains(t, rest, "/", "the key must be one segment")
		var err error
		got, err = url.PathUnescape(rest)
		assert.NoError(t, err)
		got += r.URL.Query().Get("key")
		io.WriteString(w, `{"context":"c","values":[]}`)
	})
	check := func(key string) {
		_, err := c.Get(context.Background(), "b", key)
		require.NoError(t, err, "get %q", key)
		if got != key {
			t.Fatalf("got key %q, want %q", got, key)
		}
	}
	for _, key := range []string{
		"a", "a/b", "..", ".", "...", "//", "/", "a/../b", "a/", "\x00", "%00", "%2F", "a b+c?d#e",
		"\xff\xfe", "é€", strings.Repeat("x", 1024),
	} {
		check(key)
	}
	rapid.Check(t, func(t *rapid.T) {
		check(string(rapid.SliceOfN(rapid.Byte(), 1, 40).Draw(t, "key")))
	})
}

func TestRequestCarriesOptions(t *testing.T) {
	var got *http.Request
	var body []byte
	c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		got = r
		body, _ = io.ReadAll(r.Body)
		io.WriteString(w, `{"bucket":"b","key":"k","context":"new","version":"v","receipt":{"acked":2}}`)
	})
	c.timeout = 3 * time.Second
	c.omitDeadlines = true
	o := Options{
		W: "all", DW: "0", Context: "tok", ContentType: "x/y", FullReceipt: true,
		Sloppy: new(false),
		TTL:    24 * time.Hour, ReturnValue: true,
	}
	w, err := c.With(o).Put(t.Context(), "b", "k", []byte("\x00v"))
	require.NoError(t, err)
	want := "dw=0&receipt=full&return=value&sloppy=false&ttl=24h0m0s&w=all&timeout=3s"
	assert.Equal(t, want, got.URL.RawQuery)
	assert.Equal(t, http.MethodPut, got.Method)
	assert.Equal(t, "\x00v", string(body))
	assert.Equal(t, "tok", got.Header.Get("Rondo-Context"))
	assert.Equal(t, "x/y", got.Header.Get("Content-Type"))
	assert.EqualValues(t, "k", w.Key)
	assert.Equal(t, "new", w.Context)
	assert.Equal(t, "v", w.Version)
	assert.Equal(t, 2, w.Receipt.Acked)
	assert.Regexp(t, `^\{"bucket"`, string(w.Raw))
	_, err = c.Put(t.Context(), "b", "k", nil)
	require.NoError(t, err, "empty value")
	assert.Zero(t, got.ContentLength, "empty value")
	assert.Nil(t, got.Header["Content-Type"], "empty value")
	assert.Equal(t, "timeout=3s", got.URL.RawQuery, "empty value")
	_, err = c.With(Options{TTL: NoExpiry}).Put(t.Context(), "b", "k", nil)
	require.NoError(t, err, "for ever")
	assert.Equal(t, "0s", got.URL.Query().Get("ttl"), "for ever")
}

func TestProblems(t *testing.T) {
	tests := []struct {
		status  int
		header  string
		body    string
		code    api.Code
		outcome api.Outcome
		text    string // of the error
	}{
		{503, "2", `{"status":503,"code":"overloaded","detail":"too much","outcome":"not_applied"}`, "overloaded", "not_applied", "too much (503 overloaded; nothing was changed)"},
		{504, "", `{"code":"quorum_timeout","title":"Timeout","outcome":"unknown"}`, "quorum_timeout", "unknown", "Timeout (504 quorum_timeout; outcome unknown: some replica may have it)"},
		{503, "", `{"code":"not_ready","detail":"no ring yet","outcome":"not_applied"}`, "not_ready", "not_applied", "no ring yet (503 not_ready; nothing was changed)"},
		{409, "", `{"code":"too_many_siblings","outcome":"not_applied"}`, "too_many_siblings", "not_applied", ""},
		{409, "", `{"code":"read_only","detail":"write to eu","outcome":"not_applied"}`, "read_only", "not_applied", "write to eu (409 read_only)"},
		{502, "", "<html>bad gateway</html>", "", "unknown", ""},
		{413, "", "too large", "", "not_applied", ""},
		{302, "", "", "", "", ""},
	}
	for _, test := range tests {
		c := serve(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Retry-After", test.header)
			w.Header().Set("Location", "/elsewhere")
			w.WriteHeader(test.status)
			io.WriteString(w, test.body)
		})
		_, err := c.WithoutOverloadRetries().Put(t.Context(), "b", "k", nil)
		var got *Error
		if test.status == 302 {
			assert.Error(t, err, "a redirect was followed or taken for an answer")
			continue
		}
		if !errors.As(err, &got) {
			t.Fatalf("%d: got %v, want an *Error", test.status, err)
		}
		assert.Equal(t, test.status, got.Status)
		assert.Equal(t, test.code, got.Code, "status %d", test.status)
		assert.Equal(t, test.outcome, got.Outcome, "status %d", test.status)
		if test.header == "2" {
			assert.Equal(t, 2*time.Second, got.RetryAfter, "status %d", test.status)
		} else {
			assert.NotEqual(t, 2*time.Second, got.RetryAfter, "status %d", test.status)
		}
		assert.NotContains(t, got.Error(), "<html>", "a page of a proxy is told as an error")
		if test.text != "" && got.Error() != test.text {
			t.Errorf("got %q, want %q", got.Error(), test.text)
		}
		if got, want := IsTemporary(err), test.status >= 500; got != want {
			t.Errorf("%d: got temporary %v, want %v", test.status, got, want)
		}
	}
}

// A missing key is not an error, and the response has the context of its delete.
func TestNotFound(t *testing.T) {
	c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(404)
		io.WriteString(w, `{"status":404,"code":"key_not_found","reason":"deleted","context":"T",`+
			`"bucket":"b","key":{"base64":"/w=="},"receipt":{"n":3,"replied":2}}`)
	})
	got, err := c.Get(t.Context(), "b", "\xff")
	require.NoError(t, err)
	assert.Empty(t, got.Values)
	assert.Equal(t, api.Key("\xff"), got.Key)
	assert.Equal(t, "T", got.Context)
	assert.Equal(t, 2, got.Receipt.Replied)
}

// An empty key has the same path as the key listing, which must not be mistaken for a key without a
// value.
func TestEmptyKey(t *testing.T) {
	c := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"keys":["a"]}`)
	})
	var problem *Error
	_, err := c.Get(t.Context(), "b", "")
	require.ErrorAs(t, err, &problem)
	assert.Equal(t, api.CodeInvalidArgument, problem.Code)
}

// A request that one node cannot serve is retried on the next, provided that it cannot be applied
// twice.
func TestFailover(t *testing.T) {
	const (
		full    = `{"code":"insufficient_storage","detail":"full","outcome":"not_applied"}`
		unclear = `{"code":"insufficient_storage","detail":"full","outcome":"unknown"}`
		starts  = `{"code":"not_ready"}`
		quorum  = `{"code":"quorum_unavailable","outcome":"not_applied"}`
		good    = `{"context":"c"}`
	)
	for name, test := range map[string]struct {
		method   string
		statuses []int // 0 = the connection breaks, -1 = it is refused
		bodies   []string
		calls    []int
		code     api.Code // of the error; "" = none
		outcome  api.Outcome
	}{
		"nobody listens":           {"PUT", []int{-1, -1, 200}, []string{"", "", good}, []int{0, 0, 1}, "", ""},
		"nobody at all":            {"PUT", []int{-1, -1}, []string{"", ""}, []int{0, 0}, CodeUnreachable, api.NotApplied},
		"a write breaks off":       {"PUT", []int{0, 200}, []string{"", good}, []int{1, 0}, CodeNoAnswer, api.Unknown},
		"a read breaks off":        {"GET", []int{0, 200}, []string{"", good}, []int{1, 1}, "", ""},
		"the next has space":       {"PUT", []int{507, 507, 200}, []string{full, full, good}, []int{1, 1, 1}, "", ""},
		"none has space":           {"PUT", []int{507, 507}, []string{full, full}, []int{1, 1}, "insufficient_storage", api.NotApplied},
		"it may have been written": {"PUT", []int{507, 200}, []string{unclear, good}, []int{1, 0}, "insufficient_storage", api.Unknown},
		"the next breaks off":      {"PUT", []int{507, 0, 200}, []string{full, "", good}, []int{1, 1, 0}, CodeNoAnswer, api.Unknown},
		"the next has no quorum":   {"PUT", []int{507, 503, 200}, []string{full, quorum, good}, []int{1, 1, 1}, "", ""},
		"one is starting":          {"GET", []int{503, 200}, []string{starts, good}, []int{1, 1}, "", ""},
	} {
		calls := make([]atomic.Int64, len(test.statuses))
		var urls []string
		for i, status := range test.statuses {
			s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				calls[i].Add(1)
				if status == 0 {
					panic(http.ErrAbortHandler)
				}
				w.WriteHeader(status)
				io.WriteString(w, test.bodies[i])
			}))
			t.Cleanup(s.Close)
			if status < 0 {
				s.URL = refusing(t)
			}
			urls = append(urls, s.URL)
		}
		c, err := New(Config{Nodes: urls})
		require.NoError(t, err)
		c = c.Prefer(0)
		if test.method == "GET" {
			_, err = c.Get(t.Context(), "b", "k")
		} else {
			_, err = c.Put(t.Context(), "b", "k", []byte("v"))
		}
		c.Close()
		var e *Error
		if !errors.As(err, &e) {
			e = &Error{}
		}
		if test.code == "" {
			assert.NoError(t, err, name)
		}
		assert.Equal(t, test.code, e.Code, "%s: %v", name, err)
		assert.Equal(t, test.outcome, e.Outcome, "%s: %v", name, err)
		for i := range calls {
			if got, want := int(calls[i].Load()), test.calls[i]; got != want {
				t.Errorf("%s: got %d calls of node %d, want %d", name, got, i, want)
			}
		}
	}
}

// A client sticks to a responsive node, and abandons one that hangs.
func TestClientSticksToResponsiveNode(t *testing.T) {
	answers := 0
	still := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		panic(http.ErrAbortHandler)
	}))
	defer still.Close()
	c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		answers++
		io.WriteString(w, `{"context":"c"}`)
	}, refusing(t), still.URL)
	if _, err := c.Put(t.Context(), "b", "k", nil); err == nil {
		t.Error("want an error of the node that breaks off")
	}
	for range 2 {
		_, err := c.Put(t.Context(), "b", "k", nil)
		assert.NoError(t, err)
	}
	assert.Equal(t, 2, c.rotation.order()[0], "the first node")
	assert.Equal(t, 2, answers)
}

func TestNodeAddresses(t *testing.T) {
	for _, test := range []struct{ in, want string }{
		{"127.0.0.1:7070", "http://127.0.0.1:7070"},
		{"n1", "http://n1:7070"},
		{"n1:", "http://n1:7070"},
		{"[::1]", "http://[::1]:7070"},
		{"http://n1", "http://n1"},
		{" http://n1/ ", "http://n1"},
		{"https://h/base/", "https://h/base"},
		{"ftp://h", ""},
		{"http://", ""},
		{"http://h?x=1", ""},
		{"http://u:secret@h", ""},
		{"ftp://u:secret@h", ""},
		{"http://u:secret%@h", ""},
		{"http://h:port", ""},
	} {
		u, err := ParseNode(test.in)
		switch {
		case test.want == "" && err == nil:
			t.Errorf("%q: got %v, want an error", test.in, u)
		case test.want == "" && strings.Contains(err.Error(), "secret"):
			t.Errorf("the error tells the password: %v", err)
		case test.want != "" && (err != nil || u.String() != test.want):
			t.Errorf("%q: got %v %v, want %s", test.in, u, err, test.want)
		}
	}
}

func TestList(t *testing.T) {
	var queries []string
	answers := []string{
		`{"keys":["a",{"base64":"/w=="}],"cursor":"next"}`, `{"keys":["\u00e9"]}`, `{"keys":[]}`,
	}
	c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		queries = append(queries, r.URL.RawQuery)
		if len(answers) == 0 {
			w.WriteHeader(503)
			return
		}
		io.WriteString(w, answers[0])
		answers = answers[1:]
	})
	var keys []string
	list := c.With(Options{R: "one"}).List(t.Context(), "b", "p\xff")
	for key, err := range list {
		require.NoError(t, err)
		keys = append(keys, key)
	}
	if want := []string{"a", "\xff", "é"}; !slices.Equal(keys, want) {
		t.Errorf("got %q, want %q", keys, want)
	}
	if want := []string{
		"limit=1000&prefix=p%FF&r=one", "cursor=next&limit=1000&prefix=p%FF&r=one",
	}; !slices.Equal(queries, want) {
		t.Errorf("got queries %q, want %q", queries, want)
	}
	for key, err := range list { // iterating again restarts the listing
		t.Errorf("got %q, %v, want nothing", key, err)
	}
	if want := "limit=1000&prefix=p%FF&r=one"; queries[2] != want {
		t.Errorf("got query %q, want %q", queries[2], want)
	}
	failures := 0
	for _, err := range list {
		failures++
		if err == nil {
			t.Error("want an error")
		}
	}
	if failures != 1 {
		t.Errorf("%d errors, want one", failures)
	}
}

// Without the delimiter, the keys of several groups would come in no order.
func TestGroupNeedsTheDelimiter(t *testing.T) {
	c := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"keys":[{"key":"room421/1","context":"x","values":[]}]}`)
	})
	for object, err := range c.Group(t.Context(), "b", "room42", Range{}) {
		assert.ErrorContains(t, err, `"room42" are not one group`, "got %+v", object)
	}
}

// If no connection could be established, for any reason, nothing was sent and the client tries the
// next node.
func TestNoConnectionMeansNotApplied(t *testing.T) {
	synctest.Test(t, testNoConnectionMeansNotApplied) // the deadline must not pass before n1 has refused
}

func testNoConnectionMeansNotApplied(t *testing.T) {
	reason := errors.New("no way there")
	c, err := New(Config{
		Nodes: []string{"n1", "n2"},
		Dial: func(ctx context.Context, _, addr string) (net.Conn, error) {
			if addr == "n1:7070" {
				return nil, reason
			}
			<-ctx.Done()
			return nil, ctx.Err()
		},
	})
	require.NoError(t, err)
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	_, err = c.Prefer(0).Put(ctx, "b", "k", nil)
	var e *Error
	require.ErrorAs(t, err, &e)
	assert.Equal(t, CodeUnreachable, e.Code)
	assert.Equal(t, api.NotApplied, e.Outcome)
	assert.ErrorIs(t, err, reason)
	assert.ErrorIs(t, err, context.DeadlineExceeded)
}

// A request that expects no response body succeeds on its status alone, so a proxy's redirect must
// be an error.
func TestResponsesWithoutBody(t *testing.T) {
	c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/moved" {
			w.Header().Set("Location", "/elsewhere")
			w.WriteHeader(http.StatusMovedPermanently)
			return
		}
		io.WriteString(w, "some text")
	})
	var e *Error
	err := c.Do(t.Context(), Request{Method: http.MethodDelete, Path: "/moved"}, nil)
	require.ErrorAs(t, err, &e, "moved")
	assert.Equal(t, http.StatusMovedPermanently, e.Status, "moved")
	for _, method := range []string{http.MethodGet, http.MethodHead, http.MethodDelete} {
		assert.NoError(t, c.Do(t.Context(), Request{Method: method, Path: "/"}, nil), method)
	}
}
