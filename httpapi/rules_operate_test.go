package httpapi

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func testMethods(c *client) {
	key := "/v1/kv/" + fresh("methods-") + "/k"
	for _, r := range []struct{ path, allow string }{
		{key, "GET, HEAD, PUT, PATCH, DELETE"},
		{"/v1/kv/b", "GET, HEAD, POST, DELETE"},
		{"/v1/buckets", "GET, HEAD"},
		{"/v1/buckets/b", "GET, HEAD, PUT, PATCH, DELETE"},
		{"/v1/explain/b/k", "GET, HEAD"},
		{"/v1/cluster", "GET, HEAD"},
		{"/v1/node", "GET, HEAD, POST"},
		{"/livez", "GET, HEAD"},
		{"/readyz", "GET, HEAD"},
		{"/metrics", "GET, HEAD"},
		{"/openapi.json", "GET, HEAD"},
		{"/", "GET, HEAD"},
		{"/problems/conflict", "GET, HEAD"},
		{"/v1/cluster/ring", "GET, HEAD, POST"},
		{"/v1/repair", "POST"},
		{"/v1/hints", "GET, HEAD, POST"},
		{"/v1/tombstones", "GET, HEAD"},
		{"/v1/cluster/ring/change", "DELETE"},
		{"/v1/cluster/ring/limit", "PUT"},
		{"/v1/cluster/backup", "PUT"},
		{"/v1/cluster/backup/secret", "POST"},
		{"/v1/cluster/backup/history", "POST"},
		{"/v1/cluster/lineage", "GET, HEAD, POST"},
		{"/v1/backups/2026-12-24T02:00:00Z", "PATCH, DELETE"},
		{"/v1/cluster/read-only", "GET, HEAD, PUT, DELETE"},
		{"/v1/cluster/safe-to-stop", "GET, HEAD"},
	} {
		for _, method := range []string{
			"GET", "PUT", "POST", "DELETE", "PATCH", "OPTIONS", "TRACE", "PROPFIND", "FOO",
		} {
			if strings.Contains(r.allow, method) {
				continue
			}
			a := c.want(405, Request{Method: method, Target: r.path})
			if got := a.Header.Get("Allow"); got != r.allow {
				c.t.Errorf("%s %s: Allow is %q, want %q", method, r.path, got, r.allow)
			}
		}
	}
	c.want(404, get(key))
}

func testPaths(c *client) {
	for _, path := range []string{
		"/v1", "/v1/", "/v2/kv/b/k", "/v1/kv", "/v1/KV/b/k", "/kv/b/k", "/v1/cluster/",
		"/v1/cluster/nodes", "/livez/", "//", "/v1//kv/b/k", "/v1/../v1/kv/b/k", "/v1/./node",
		"/favicon.ico", "/problems/x", "/problems/", "/debug/pprof/", "/v1%2Fkv/b/k", "/.%2e/livez",
	} {
		c.untouched = strings.HasPrefix(path, "/problems/")
		c.want(404, get(path))
		c.want(404, Request{Method: "HEAD", Target: path})
		c.untouched = false
	}
	for code, status := range codeStatus {
		a := c.want(200, get("/problems/"+code))
		assert.Contains(c.t, string(a.Body), code, "/problems/%s", code)
		assert.Contains(c.t, string(a.Body), fmt.Sprint(status), "/problems/%s", code)
	}
}

func testOperators(c *client) {
	c.testBackup()
	c.want(200, get("/livez"))
	c.want(200, get("/readyz"))
	c.want(200, Request{Method: "HEAD", Target: "/livez"})
	var cluster struct {
		Ring    uint64
		Members []struct{ Name, ID, State, Health string }
	}
	a := c.want(200, get("/v1/cluster"))
	require.NoError(c.t, json.Unmarshal(a.Body, &cluster), "%s", a.Body)
	assert.NotZero(c.t, cluster.Ring, "%s", a.Body)
	assert.GreaterOrEqual(c.t, len(cluster.Members), 3, "%s", a.Body)
	var ring struct {
		Ring       uint64
		Hash       string
		Partitions []struct {
			ID     int
			Owners []string
		}
	}
	a = c.want(200, get("/v1/cluster/ring"))
	require.NoError(c.t, json.Unmarshal(a.Body, &ring), short(string(a.Body)))
	assert.Equal(c.t, cluster.Ring, ring.Ring)
	assert.Len(c.t, ring.Hash, 16)
	assert.NotEmpty(c.t, ring.Partitions, short(string(a.Body)))
	for i, p := range ring.Partitions {
		assert.Equal(c.t, i, p.ID, "partition %d", i)
		assert.Len(c.t, p.Owners, min(3, 3), "partition %d", i)
	}
	var node struct{ Name, ID, HTTP, Peer, Gossip, Incarnation string }
	a = c.want(200, get("/v1/node"))
	require.NoError(c.t, json.Unmarshal(a.Body, &node), "%s", a.Body)
	assert.NotEmpty(c.t, node.Name, "%s", a.Body)
	assert.NotEmpty(c.t, node.ID, "%s", a.Body)
	assert.NotEmpty(c.t, node.HTTP, "%s", a.Body)
	assert.NotEmpty(c.t, node.Incarnation, "%s", a.Body)
	for _, path := range []string{"/v1/cluster?x=1", "/v1/cluster/ring?n=8", "/v1/node?x"} {
		c.refused(get(path), "")
	}
	a = c.want(200, get("/"))
	assert.Equal(c.t, 5, strings.Count(string(a.Body), "\n"), "lines in %s", a.Body)
	a = c.want(200, get("/metrics"))
	assert.Contains(c.t, string(a.Body), "rondo_http_requests_total{")
	assert.Contains(c.t, string(a.Body), "go_goroutines")
	c.want(200, get("/openapi.json"))
	a = c.want(200, get("/livez", "X-Request-Id", "my-request.1"))
	assert.Equal(c.t, "my-request.1", a.Header.Get("X-Request-Id"), "X-Request-Id is not echoed")
	a = c.want(404, get("/v1/kv/b/"+fresh("k"), "X-Request-Id", "not valid"))
	assert.NotEmpty(c.t, a.Header.Get("X-Request-Id"), "request ID of an error")
	assert.NotEqual(c.t, "not valid", a.Header.Get("X-Request-Id"), "request ID of an error")
	c.testExplain()
}

// testBackup records backups on one node. The latest one wins, and times in the future are clamped.
func (c *client) testBackup() {
	tell := func(status int, body, want string) {
		c.t.Helper()
		a := c.at(0, Request{Method: "PUT", Target: "/v1/cluster/backup", Body: []byte(body)})
		assert.Equal(c.t, status, a.Status, "%s: %s", body, a.Body)
		if status == 200 {
			assert.Contains(c.t, string(a.Body), want, body)
		}
	}
	tell(200, `{"ended":"2025-12-24T02:00:00.5+01:00"}`, `{"ended":"2025-12-24T01:00:00Z"}`)
	tell(200, `{"ended":"2025-12-23T02:00:00Z"}`, `{"ended":"2025-12-24T01:00:00Z"}`)
	tell(200, `{}`, `{"ended":"2025-12-24T01:00:00Z"}`)
	a := c.at(0, get("/v1/cluster"))
	assert.Contains(c.t, string(a.Body), `"last_backup":"2025-12-24T01:00:00Z"`)
	tell(400, `{"ended":"last night"}`, "")
	tell(400, `{"began":"2025-12-24T02:00:00Z"}`, "")
	tell(200, `{"ended":"2999-12-24T02:00:00Z"}`, time.Now().UTC().Format(`"ended":"2006-`))
}

func (c *client) testExplain() {
	bucket := fresh("explain-")
	c.want(200, put("/v1/kv/"+bucket+"/a%2Fb?w=all", `{"a":1}`))
	var e struct {
		Key        key
		Partition  int
		Token      string
		Preference []string
		Replicas   []struct {
			Node, Role, Digest, Error string
			Found                     bool
			Values                    []version
			Tombstones                int
		}
	}
	a := c.want(200, get("/v1/explain/"+bucket+"/a/b"))
	require.NoError(c.t, json.Unmarshal(a.Body, &e), "%s", a.Body)
	assert.EqualValues(c.t, "a/b", e.Key)
	assert.Len(c.t, e.Token, 16)
	assert.GreaterOrEqual(c.t, len(e.Preference), 3, "%s", a.Body)
	require.GreaterOrEqual(c.t, len(e.Replicas), 3, "%s", a.Body)
	for _, r := range e.Replicas[:3] {
		assert.Equal(c.t, "owner", r.Role, "replica %+v", r)
		assert.True(c.t, r.Found, "replica %+v", r)
		assert.Len(c.t, r.Values, 1, "replica %+v", r)
		assert.Equal(c.t, e.Replicas[0].Digest, r.Digest, "replica %+v", r)
		assert.Len(c.t, r.Digest, 16, "replica %+v", r)
		assert.NotEmpty(c.t, r.Node, "replica %+v", r)
	}
	a = c.want(200, get("/v1/explain/"+bucket+"/%ff"))
	require.NoError(c.t, json.Unmarshal(a.Body, &e), "%s", a.Body)
	assert.EqualValues(c.t, "\xff", e.Key)
	assert.False(c.t, e.Replicas[0].Found, "%s", a.Body)
	c.want(404, get("/v1/explain/"+bucket))
	c.refused(get("/v1/explain/"+bucket+"/"), "key")
	c.refused(get("/v1/explain/"+bucket+"/k?r=1"), "unknown")
}

// testBrokenRequests sends malformed and oversized requests.
func testBrokenRequests(c *client) {
	for _, r := range []struct {
		wire   string
		status int
		code   string
	}{
		{"GET /v1/kv/b/%zz HTTP/1.1\r\nHost: x\r\n\r\n", 400, "invalid_argument"},
		{"GET /v1/kv/b/% HTTP/1.1\r\nHost: x\r\n\r\n", 400, "invalid_argument"},
		{"GET /v1/kv/b/k\r\n\r\n", 400, "invalid_argument"},
		{"GET /v1/kv/b/k HTTP/1.1\r\n\r\n", 400, "invalid_argument"},
		{"nonsense\r\n\r\n", 400, "invalid_argument"},
		{"GET /v1/kv/b/k HTTP/1.1\r\nHost: x\r\nX: " + strings.Repeat("x", 64<<10) + "\r\n\r\n", 413, "too_large"},
		{"PUT /v1/kv/b/k HTTP/1.1\r\nHost: x\r\nContent-Length: -1\r\n\r\n", 400, "invalid_argument"},
		{"PUT /v1/kv/b/k HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n12", 400, "invalid_argument"},
		{"PUT /v1/kv/b/k HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: x\r\n\r\n12", 400, "invalid_argument"},
	} {
		conn, err := net.DialTimeout("tcp", c.nodes[0], 5*time.Second)
		require.NoError(c.t, err)
		conn.SetDeadline(time.Now().Add(10 * time.Second))
		io.WriteString(conn, r.wire)
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			c.t.Errorf("%q: %v", short(r.wire), err)
			conn.Close()
			continue
		}
		body, _ := io.ReadAll(resp.Body)
		conn.Close()
		what := fmt.Sprintf("%q: %s", short(r.wire), short(string(body)))
		assert.Equal(c.t, r.status, resp.StatusCode, what)
		assert.Equal(c.t, r.code, problemCode(body), what)
		assert.Equal(c.t, "application/problem+json", resp.Header.Get("Content-Type"), what)
	}
}
