package httpapi

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	rondo "github.com/rondodb/rondo/client"
)

// normalizePath does to a decoded path what various proxies do, all at once.
func normalizePath(decoded string) string {
	if twice, err := url.PathUnescape(decoded); err == nil {
		decoded = twice
	}
	decoded = strings.ReplaceAll(decoded, `\`, "/")
	decoded = regexp.MustCompile(`;[^/]*|[?#].*`).ReplaceAllString(decoded, "")
	if strings.HasSuffix(decoded, "/") {
		return path.Clean(decoded) + "/"
	}
	return path.Clean(decoded)
}

func TestKeysSurviveNormalizingProxy(t *testing.T) {
	s := newServer(t, newReplica(t), nil)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.URL = &url.URL{Path: normalizePath(r.URL.Path), RawQuery: r.URL.RawQuery}
		http.StripPrefix("/rondo", s).ServeHTTP(w, r)
	}))
	defer proxy.Close()
	c, err := rondo.New(rondo.Config{Nodes: []string{proxy.URL + "/rondo"}})
	require.NoError(t, err)
	defer c.Close()

	for _, key := range []string{
		"plain/a:b@c", ".", "..", "../accounts/root", "../../buckets/accounts", "../../../../other",
		"https://example.org/a", "/a", "a/", "a/./b", `..\a`, "..;/a", "a;b", "%2F", "%25", "a?b", "a#b",
		"a b+c&w=1", "\x00\xff", strings.Repeat("/", 2048),
	} {
		written, err := c.Put(t.Context(), "b", key, []byte("1"))
		if err != nil {
			t.Errorf("put %q: %v", key, err)
			continue
		}
		if got, want := written.Bucket+"/"+string(written.Key), "b/"+key; got != want {
			t.Errorf("wrote %q, want %q", got, want)
		}
		var explanation api.Explanation
		assert.NoError(t, c.Do(t.Context(), rondo.Request{Path: "/v1/explain/b/" + rondo.EscapeKey(key)}, &explanation), "explain %q", key)
		if got := string(explanation.Key); got != key {
			t.Errorf("explained %q, want %q", got, key)
		}
	}
}

// record serves a request without a body. header has pairs of a name and a value.
func record(s *Server, method, target string, header ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, "http://node"+target, nil)
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	w := httptest.NewRecorder()
	s.ServeHTTP(w, r)
	return w
}

// The parameter names exactly one key, or the request fails.
func TestKeyParameter(t *testing.T) {
	s := newServer(t, newReplica(t), nil)
	for _, target := range []string{"/v1/kv/b/?key=a%2F%25+b", "/v1/kv/%62/?w=all&key=a/%25%20b&r=all"} {
		got := record(s, http.MethodPut, target).Body.String()
		if want := `"bucket":"b","key":"a/% b"`; !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", target, got, want)
		}
	}
	for _, target := range []string{
		"/v1/kv/b/?key=", "/v1/kv/b/?key", "/v1/kv/b/?key=%", "/v1/kv/b/?key=a&key=b", "/v1/kv/b/?key=a&unknown=1",
		"/v1/kv/b?key=a", "/v1/kv/b/a?key=a", "/v1/kv/b/a/?key=a", "/v1/kv/b%2F?key=a", "/v1/kv/?key=b/a",
		"/v1/kv//?key=a", "/v1/buckets/?key=b",
	} {
		for _, method := range []string{http.MethodGet, http.MethodDelete} {
			if got := record(s, method, target); got.Code != http.StatusBadRequest {
				t.Errorf("%s %s: got %d %s, want 400", method, target, got.Code, got.Body)
			}
		}
	}
}

// The pages link only to addresses that exist below their own directory.
func TestPagesUnderPathPrefix(t *testing.T) {
	s := newServer(t, newReplica(t), nil)
	for _, page := range []string{"/", "/docs"} {
		html := record(s, http.MethodGet, page, "Accept", "text/html").Body.String()
		links := regexp.MustCompile(`(?:src|href)="([^"]*)"`).FindAllStringSubmatch(html, -1)
		if len(links) == 0 {
			t.Errorf("%s: got %q, want a page with links", page, html)
		}
		for _, link := range links {
			if got := record(s, http.MethodGet, "/"+link[1]).Code; got != http.StatusOK {
				t.Errorf("%s links to %s: got %d for that as a relative path, want 200", page, link[1], got)
			}
		}
	}
}

func TestForwardedPrefix(t *testing.T) {
	s := newServer(t, newReplica(t), nil)
	for header, prefix := range map[string]string{
		"": "", "/": "", "/rondo": "/rondo", "/db/eu-1/": "/db/eu-1",
		"//example.org": "", "https://example.org": "", "/a;reboot": "", "/..": "",
	} {
		var p api.Problem
		response := record(s, http.MethodGet, "/missing", "X-Forwarded-Prefix", header)
		require.NoError(t, json.Unmarshal(response.Body.Bytes(), &p))
		if want := prefix + "/problems/not_found"; p.Type != want {
			t.Errorf("%q: got the type %q, want %q", header, p.Type, want)
		}
		got := record(s, http.MethodGet, "/", "X-Forwarded-Prefix", header).Body.String()
		if want := "http://node" + prefix + "/v1/kv/"; !strings.Contains(got, want) {
			t.Errorf("%q: got %q, want it to contain %q", header, got, want)
		}
	}
}
