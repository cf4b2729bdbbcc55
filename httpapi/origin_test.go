package httpapi

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// A page of another site can neither read nor write through a browser, even with DNS rebinding.
// Other clients are not affected.
func TestCrossSiteRequests(t *testing.T) {
	url, _ := serve(t, newReplica(t), func(c *Config) {
		c.Ring, c.Names = &fakeRing{},
			[]string{"n1.example.com", "DB.example.org", ".apps.example.org"}
	})
	for _, c := range []struct {
		request, host, headers string
		denied                 string // part of the answer, "" where the request is served
	}{
		{"POST /v1/hints", "", "Content-Type: text/plain, Origin: https://evil.example", "another site"},
		{"POST /v1/cluster/ring", "", "Content-Type: text/plain, Origin: null", "another site"},
		{"PUT /v1/kv/b/k", "", "Sec-Fetch-Site: same-site, Origin: http://localhost:3000", "another site"},
		{"GET /v1/kv/b/k?raw=true", "", "Sec-Fetch-Site: cross-site, Sec-Fetch-Dest: script", "another site"},
		{"GET /v1/kv/b/k", "", "Sec-Fetch-Site: cross-site, Sec-Fetch-Dest: document", "another site"},
		{"GET /v1/kv/b/k", "", "Origin: https://evil.example", "another site"},
		{"GET /", "", "Sec-Fetch-Site: cross-site, Sec-Fetch-Dest: iframe", "another site"},
		{"GET /", "", "Sec-Fetch-Site: cross-site, Sec-Fetch-Dest: document", ""}, // a link
		{"GET /v1/kv/b/k", "", "Sec-Fetch-Site: none, Sec-Fetch-Dest: document", ""},
		{"GET /v1/kv/b/k", "evil.example:7070", "", `evil.example`},
		{"PUT /v1/kv/b/k", "evil.example:7070", "Origin: http://evil.example:7070, Sec-Fetch-Site: same-origin", "--http-names"},
		{"GET /livez", "127.0.0.1.evil.example", "", "evil.example"},
		{"GET /livez", "evilapps.example.org", "", "--http-names"},
		{"GET /v1/cluster", "db.example.org.", "", ""},
		{"GET /v1/cluster", "n1.example.com:7070", "", ""},
		{"GET /v1/cluster", "a.apps.example.org", "", ""},
		{"GET /v1/cluster", "rondo-0.rondo.default.svc.cluster.local:7070", "", ""},
		{"GET /v1/cluster", "rondo_backend", "", ""}, // what nginx sends by itself
		{"GET /v1/cluster", "10.0.0.1:7070", "", ""},
		{"GET /v1/cluster", "[::ffff:10.0.0.1]:7070", "", ""},
		{"POST /v1/hints", "localhost:7070", "Origin: http://localhost:7070, Sec-Fetch-Site: same-origin", ""},
		{"POST /v1/hints", "rondo_backend", "Origin: http://db.example.org", ""}, // through a proxy, without HTTPS
		{"POST /v1/hints", "", "Origin: https://db.example.org:8443, Sec-Fetch-Site: same-site", "--cors-origins"},
		{"GET /docs", "", "Sec-Fetch-Site: cross-site, Sec-Fetch-Dest: document", ""},
		{"POST /v1/hints", "", "", ""},
	} {
		method, path, _ := strings.Cut(c.request, " ")
		req, err := http.NewRequest(method, url+path, strings.NewReader(`{"paused":true}`))
		require.NoError(t, err)
		req.Host, req.Close = c.host, true
		for h := range strings.SplitSeq(c.headers, ", ") {
			if name, value, ok := strings.Cut(h, ": "); ok {
				req.Header.Set(name, value)
			}
		}
		resp, body := send(t, req)
		what := fmt.Sprintf("%s, host %q, %s: %s", c.request, c.host, c.headers, body)
		if c.denied == "" {
			assert.NotEqual(t, http.StatusForbidden, resp.StatusCode, what)
		} else {
			assert.Equal(t, http.StatusForbidden, resp.StatusCode, what)
			assert.Contains(t, body, c.denied, what)
		}
		assert.Equal(t, "same-origin", resp.Header.Get("Cross-Origin-Resource-Policy"), c.request)
	}
}

// A stored HTML page is served, but cannot run scripts with the node's origin.
func TestStoredPagesAreSandboxed(t *testing.T) {
	url, _ := serve(t, newReplica(t), func(c *Config) { c.Ring = &fakeRing{} })
	for _, method := range []string{http.MethodPut, http.MethodGet} {
		page := ""
		if method == http.MethodPut {
			page = "<script>alert(1)</script>"
		}
		req, err := http.NewRequest(method, url+"/v1/kv/b/page?raw=true", strings.NewReader(page))
		require.NoError(t, err)
		req.Header.Set("Content-Type", "text/html")
		resp, body := send(t, req)
		if method == http.MethodPut {
			continue
		}
		h := resp.Header
		assert.Regexp(t, "^<script>", body)
		assert.Equal(t, "nosniff", h.Get("X-Content-Type-Options"))
		assert.Regexp(t, "^sandbox;", h.Get("Content-Security-Policy"))
	}
}
