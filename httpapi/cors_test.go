package httpapi

import (
	"bufio"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const appOrigin = "https://app.example.com"

// head sends a raw request on a connection of its own, and returns the response without its body.
func (p *pipes) head(t *testing.T, request string) *http.Response {
	t.Helper()
	conn := p.hold(request)
	defer conn.Close()
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	require.NoError(t, err)
	return resp
}

// A page can read a response exactly if its origin is listed, and no other page gets a request served.
func TestCORS(t *testing.T) {
	const (
		listed    = "Origin: " + appOrigin
		preflight = "Access-Control-Request-Method: PUT"
		basic     = "Authorization: Basic YWRtaW46c2VjcmV0" // admin:secret
	)
	f := newReplica(t)
	alice := f.addUser(t, "alice", time.Time{}, "write b")
	configure := func(c *Config) {
		c.Anonymous = 0
		c.CORSOrigins = []string{"http://localhost:3000", appOrigin}
		c.IsAdminPassword = func(password string) bool { return password == "secret" }
	}
	inBubble(t, f, configure, func(t *testing.T, p *pipes, _ *Server) {
		for _, c := range []struct {
			name, password, line string
			headers              []string
			want                 int
		}{
			{"a preflight", "", "OPTIONS /v1/kv/b/k", []string{listed, preflight}, 204},
			{"a preflight for an unknown path", "", "OPTIONS /nowhere", []string{listed, preflight}, 204},
			{"OPTIONS that is no preflight", "", "OPTIONS /v1/kv/b/k", []string{listed}, 405},
			{"a write", alice, "PUT /v1/kv/b/k", []string{listed, "Sec-Fetch-Site: cross-site"}, 200},
			{"a watch", alice, "GET /v1/watch/b", []string{listed, "Accept: text/event-stream"}, 200},
			{"a response with its own Vary", "secret", "GET /v1/history", []string{listed}, 200},
			{"a static file", "", "GET /docs", []string{listed}, 200},
			{"no credentials", "", "GET /v1/kv/b/k", []string{listed}, 401},
			{"no permission", alice, "GET /v1/kv/other/k", []string{listed}, 403},
			{"DynamoDB's API", "", "POST /", []string{listed, "X-Amz-Target: DynamoDB_20120810.ListTables"}, 400},
			{"the browser's own login", "", "GET /v1/cluster", []string{listed, basic}, 403},
			{"the console", "", "GET /v1/cluster", []string{listed, basic, "Sec-Fetch-Site: same-origin"}, 200},
			{"no browser", alice, "PUT /v1/kv/b/k", nil, 200},
			{"another origin's preflight", "", "OPTIONS /v1/kv/b/k", []string{"Origin: https://evil.example", preflight}, 403},
			{"another scheme", alice, "PUT /v1/kv/b/k", []string{"Origin: http://app.example.com"}, 403},
			{"another port", alice, "PUT /v1/kv/b/k", []string{listed + ":8443"}, 403},
			{"a longer name", alice, "PUT /v1/kv/b/k", []string{listed + ".evil.example"}, 403},
			{"a sandboxed page", alice, "PUT /v1/kv/b/k", []string{"Origin: null"}, 403},
		} {
			resp := p.head(t, rawRequest(c.password, c.line, "", c.headers...))
			header := resp.Header
			if resp.StatusCode != c.want {
				t.Errorf("%s: got %d, want %d", c.name, resp.StatusCode, c.want)
			}
			wantOrigin := ""
			if slices.Contains(c.headers, listed) {
				wantOrigin = appOrigin
			}
			if got := header.Get("Access-Control-Allow-Origin"); got != wantOrigin {
				t.Errorf("%s: the allowed origin is %q, want %q", c.name, got, wantOrigin)
			}
			assert.Contains(t, header["Vary"], "Origin", c.name)
			assert.Empty(t, header.Get("Access-Control-Allow-Credentials"), c.name)
		}

		// With credentials, any host name is accepted. So it must be in the preflight, which has none.
		request := rawRequest("", "OPTIONS /v1/kv/b/k", "", listed, preflight)
		assert.Equal(t, http.StatusNoContent, p.status(strings.Replace(request, "Host: x", "Host: db.example.com", 1)), "a preflight for a public host name")
	})
}

func TestCORSIsOffByDefault(t *testing.T) {
	inBubble(t, newReplica(t), nil, func(t *testing.T, p *pipes, _ *Server) {
		resp := p.head(t, rawRequest("", "OPTIONS /v1/kv/b/k", "", "Origin: "+appOrigin, "Access-Control-Request-Method: GET"))
		assert.Equal(t, http.StatusForbidden, resp.StatusCode)
		assert.Empty(t, resp.Header.Get("Access-Control-Allow-Origin"))
	})
}

func TestCheckCORSOrigin(t *testing.T) {
	for origin, want := range map[string]string{
		appOrigin:                       "",
		"http://localhost:8080":         "",
		"http://[::1]:3000":             "",
		"capacitor://localhost":         "",
		"*":                             "wildcards",
		"https://*.example.com":         "wildcards",
		"null":                          "not an origin",
		"app.example.com":               "not an origin",
		"https://app.example.com/":      "not an origin",
		"https://App.example.com":       "not an origin",
		"https://alice@app.example.com": "not an origin",
		"https://app.example.com:443":   "use " + appOrigin,
	} {
		err := CheckCORSOrigin(origin)
		if want == "" {
			assert.NoError(t, err, origin)
		} else {
			assert.ErrorContains(t, err, want, origin)
		}
	}
}
