package dev

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

// Requests are proxied unchanged, whatever their keys look like, and cross-origin requests are
// rejected.
func TestPlayground(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.WriteString(w, r.Method+" "+r.URL.EscapedPath())
	}))
	defer node.Close()
	at, err := url.Parse(node.URL)
	require.NoError(t, err)
	port, err := strconv.Atoi(at.Port())
	require.NoError(t, err)
	n := proc.New(proc.Spec{Name: "n1", Host: at.Hostname(), HTTP: port})
	p, err := startPlayground(t.Context(), []*proc.Process{n}, nil, "127.0.0.1", 0)
	require.NoError(t, err)
	for _, c := range []struct {
		method, path, headers, want string
		status                      int
	}{
		{"GET", "/at/n1/v1/kv/b/a%2F%2Fb%2F..%2Fc", "", "GET /v1/kv/b/a%2F%2Fb%2F..%2Fc", 200},
		{"PUT", "/at/n1/v1/kv/b/k", "", "PUT /v1/kv/b/k", 200},
		{"GET", "/v1/kv/b/k", "", "no node is up", 503}, // proc did not start it
		{"GET", "/", "Accept: text/html", "data-play", 200},
		{"GET", "/play/nodes", "", `[{"name":"n1","state":"killed"}]`, 200},
		{"GET", "/play/link", "", "null", 200},
		{"POST", "/play/link/cut", "", "there is only one region", 400},
		{"POST", "/play/nodes/n2/kill", "", "there is no such node", 400},
		{"POST", "/play/nodes/n1/kill", "Origin: https://evil.example", "only requests from", 403},
		{"GET", "/play/nodes", "Host: 192.0.2.1:8069", `"n1"`, 200}, // a port that Docker publishes
		{"GET", "/play/nodes", "Host: localhost", `"n1"`, 200},
		{"GET", "/at/n1/v1/kv/b/k", "Origin: http://localhost:3000", "only requests from", 403},
		{"GET", "/play/nodes", "Host: evil.example:80", "only requests from", 403},
	} {
		req, err := http.NewRequestWithContext(t.Context(), c.method, p.url+c.path, nil)
		require.NoError(t, err)
		if name, value, ok := strings.Cut(c.headers, ": "); ok {
			req.Header.Set(name, value)
			if name == "Host" {
				req.Host = value
			}
		}
		resp, err := http.DefaultClient.Do(req)
		require.NoError(t, err)
		b, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		require.NoError(t, err, "%s %s %s", c.method, c.path, c.headers)
		assert.Equal(t, c.status, resp.StatusCode, "%s %s %s", c.method, c.path, c.headers)
		assert.Contains(t, string(b), c.want, "%s %s %s", c.method, c.path, c.headers)
	}
}
