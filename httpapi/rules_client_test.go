package httpapi

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/pipeline"
)

// Request is a raw HTTP request. Nothing in it is normalized, and only Host, Connection and
// Content-Length are added.
type Request struct {
	Method, Target string
	Header         []string // name, value, name, value …
	Body           []byte
	Chunked        bool
	NoBody         bool // no Content-Length either
	Length         int  // declared in place of the body's own, where it is not 0
}

// Response is the response to a Request.
type Response struct {
	Status int
	Header http.Header
	Body   []byte
}

// Problem is the body of a response with status 400 or above.
type Problem struct {
	Type, Title, Detail, Code, Outcome, Reason, Context string
	Status                                              int
	RequestID                                           string `json:"request_id"`
	Reasons                                             []string
}

// client sends requests to the nodes in turn, and checks the invariants of every response.
type client struct {
	t         *testing.T
	maxValue  int      // bytes, as the nodes have it
	nodes     []string // host:port
	validator *Validator
	next      int
	untouched bool // do not check the answer against the document

	// pipelines has one connection for each node. If it is nil, no request is pipelined.
	pipelines []*pipeline.Conn
	pipelined *int // counts the requests that were pipelined
}

func newClient(t *testing.T, urls []string, maxValue int) *client {
	t.Helper()
	c := &client{t: t, maxValue: maxValue, validator: validator(t)}
	for _, u := range urls {
		parsed, err := url.Parse(u)
		require.NoError(t, err)
		c.nodes = append(c.nodes, parsed.Host)
	}
	return c
}

// with returns the same client for a subtest.
func (c *client) with(t *testing.T) *client {
	n := *c
	n.t = t
	return &n
}

// wire returns the bytes of a request.
func (r *Request) wire(host string) []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, "%s %s HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n", r.Method, r.Target, host)
	for i := 0; i+1 < len(r.Header); i += 2 {
		fmt.Fprintf(&b, "%s: %s\r\n", r.Header[i], r.Header[i+1])
	}
	switch {
	case r.Chunked:
		b.WriteString("Transfer-Encoding: chunked\r\n\r\n")
		for rest := r.Body; len(rest) > 0; {
			n := min(len(rest), 50_000)
			fmt.Fprintf(&b, "%x\r\n%s\r\n", n, rest[:n])
			rest = rest[n:]
		}
		b.WriteString("0\r\n\r\n")
	case r.NoBody || r.Body == nil && (r.Method == http.MethodGet || r.Method == http.MethodHead):
		b.WriteString("\r\n")
	default:
		length := len(r.Body)
		if r.Length != 0 {
			length = r.Length
		}
		fmt.Fprintf(&b, "Content-Length: %d\r\n\r\n", length)
		b.Write(r.Body)
	}
	return b.Bytes()
}

// do sends a request to the next node.
func (c *client) do(r Request) Response {
	c.t.Helper()
	c.next++
	return c.at(c.next%len(c.nodes), r)
}

// withPipelines returns a client that pipelines its requests.
func (c *client) withPipelines(t *testing.T) *client {
	n := c.with(t)
	n.pipelined = new(int)
	for _, node := range c.nodes {
		conn, err := net.DialTimeout("tcp", node, 5*time.Second)
		require.NoError(t, err)
		n.pipelines = append(n.pipelines, openPipeline(t, conn, ""))
	}
	return n
}

// tryPipelined sends a request on a node's pipeline. It returns false if that cannot carry it.
func (c *client) tryPipelined(node int, r Request) (Response, bool) {
	c.t.Helper()
	if c.pipelines == nil || r.Chunked || r.Length != 0 {
		return Response{}, false
	}
	call := &pipeline.Call{Method: r.Method, Target: r.Target, Header: http.Header{}, Body: r.Body}
	for i := 0; i+1 < len(r.Header); i += 2 {
		call.Header.Add(r.Header[i], r.Header[i+1])
	}
	startCall(c.pipelines[node], call)()
	if errors.Is(call.Err, pipeline.ErrNotServed) {
		return Response{}, false
	}
	if call.Err != nil {
		c.t.Fatalf("%s %s: %v", r.Method, short(r.Target), call.Err)
	}
	*c.pipelined++
	resp := &http.Response{StatusCode: call.Status, Header: call.ResponseHeader()}
	c.check(r, resp, call.ResponseBody)
	return Response{Status: resp.StatusCode, Header: resp.Header, Body: call.ResponseBody}, true
}

// at sends a request to one node, on its pipeline or else on a new connection.
func (c *client) at(node int, r Request) Response {
	c.t.Helper()
	if response, ok := c.tryPipelined(node, r); ok {
		return response
	}
	conn, err := net.DialTimeout("tcp", c.nodes[node], 5*time.Second)
	require.NoError(c.t, err)
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(70 * time.Second))
	sent := make(chan struct{})
	go func() { // the answer may come before the body is out
		defer close(sent)
		conn.Write(r.wire(c.nodes[node]))
	}()
	resp, err := http.ReadResponse(bufio.NewReader(conn), &http.Request{Method: r.Method})
	if err != nil {
		c.t.Fatalf("%s %s: %v", r.Method, short(r.Target), err)
	}
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		c.t.Fatalf("%s %s: read response: %v", r.Method, short(r.Target), err)
	}
	conn.Close()
	<-sent
	c.check(r, resp, body)
	return Response{Status: resp.StatusCode, Header: resp.Header, Body: body}
}

// check verifies the invariants of every response.
func (c *client) check(r Request, resp *http.Response, body []byte) {
	c.t.Helper()
	what := r.Method + " " + short(r.Target)
	switch resp.StatusCode {
	case 301, 302, 303, 307, 308:
		c.t.Errorf("%s is redirected to %s", what, resp.Header.Get("Location"))
	}
	assert.Empty(c.t, resp.Header.Get("Location"), what)
	if got := resp.Header.Get("Cache-Control"); got != "no-cache" &&
		resp.StatusCode != http.StatusBadRequest {
		// some come from net/http
		c.t.Errorf("%s: %d with Cache-Control %q, want no-cache", what, resp.StatusCode, got)
	}
	kind := resp.Header.Get("Content-Type")
	if r.Method == http.MethodHead {
		assert.Empty(c.t, string(body), what)
	} else if strings.HasSuffix(kind, "json") && !isLines(resp.Header) &&
		!strings.Contains(strings.ToLower(r.Target), "raw=true") {
		if !json.Valid(body) {
			c.t.Errorf("%s: the answer is not valid JSON: %s", what, short(string(body)))
		}
		if !bytes.HasSuffix(body, []byte("\n")) {
			c.t.Errorf("%s: last byte of the response: got %q, want a newline", what, body[max(0, len(body)-1):])
		}
	}
	if resp.StatusCode >= 400 && r.Method != http.MethodHead {
		c.checkProblem(what, r.Method, resp, body)
	}
	if c.untouched {
		return
	}
	u, err := url.ParseRequestURI(r.Target)
	if err != nil {
		return
	}
	header := http.Header{}
	for i := 0; i+1 < len(r.Header); i += 2 {
		header.Add(r.Header[i], r.Header[i+1])
	}
	req := &http.Request{
		Method: r.Method, URL: u, Header: header,
		ContentLength: int64(len(r.Body)),
	}
	assert.NoError(c.t, c.validator.Check(req, r.Body, resp, body), "not as the OpenAPI document says")
}

// codeStatus maps the stable error codes to their statuses.
var codeStatus = map[string]int{
	"invalid_argument": 400, "key_not_found": 404, "not_found": 404, "node_not_found": 404,
	"bucket_not_found":   404,
	"user_not_found":     404,
	"job_failed":         409,
	"job_running":        409,
	"method_not_allowed": 405, "too_many_siblings": 409, "conflict": 409, "too_large": 413,
	"unsupported_encoding": 415, "range_not_satisfiable": 416, "quorum_unavailable": 503,
	"ring_unavailable": 503, "node_unreachable": 503, "ticket_refused": 503, "overloaded": 503, "not_ready": 503, "quorum_timeout": 504,
	"insufficient_storage": 507, "internal": 500, "precondition_failed": 412,
	"out_of_bounds": 409, "outcome_expired": 409, "read_only": 409, "has_siblings": 409, "contention": 503, "writes_paused": 503,
	"deadline_passed": 504, "idempotency_key_ahead": 400,
}

func (c *client) checkProblem(what, method string, resp *http.Response, body []byte) {
	c.t.Helper()
	var p Problem
	what = fmt.Sprintf("%s: %d %s", what, resp.StatusCode, short(string(body)))
	assert.Equal(c.t, "application/problem+json", resp.Header.Get("Content-Type"), what)
	if !assert.NoError(c.t, json.Unmarshal(body, &p), what) {
		return
	}
	assert.Equal(c.t, codeStatus[p.Code], resp.StatusCode, what)
	assert.Equal(c.t, resp.StatusCode, p.Status, what)
	assert.Equal(c.t, "/problems/"+p.Code, p.Type, what)
	assert.NotEmpty(c.t, p.Detail, what)
	assert.NotEmpty(c.t, p.Title, what)
	switch method {
	case http.MethodPut, http.MethodDelete:
		assert.NotEmpty(c.t, p.Outcome, "outcome of %s", what)
	case http.MethodGet, http.MethodHead:
		assert.Empty(c.t, p.Outcome, "outcome of %s", what)
	}
	if p.Code == "overloaded" && resp.Header.Get("Retry-After") == "" {
		c.t.Errorf("%s: overloaded without Retry-After", what)
	}
}

// want sends a request, and fails the test unless the response has the given status.
func (c *client) want(status int, r Request) Response {
	c.t.Helper()
	a := c.do(r)
	if a.Status != status {
		c.t.Fatalf("%s %s %q: got %d, want %d: %s", r.Method, short(r.Target), r.Header, a.Status, status, short(string(a.Body)))
	}
	return a
}

// refused sends a request that must fail with 400, and with a detail that contains the given text.
func (c *client) refused(r Request, contains string) {
	c.t.Helper()
	a := c.want(400, r)
	if r.Method == http.MethodHead {
		return
	}
	var p Problem
	json.Unmarshal(a.Body, &p)
	what := r.Method + " " + short(r.Target)
	assert.Equal(c.t, "invalid_argument", p.Code, what)
	assert.Contains(c.t, p.Detail, contains, what)
	if r.Method == http.MethodPut || r.Method == http.MethodDelete {
		assert.Equal(c.t, "not_applied", p.Outcome, what)
	}
}

func get(target string, header ...string) Request {
	return Request{Method: http.MethodGet, Target: target, Header: header}
}

func put(target, body string, header ...string) Request {
	return Request{Method: http.MethodPut, Target: target, Body: []byte(body), Header: header}
}

func del(target string, header ...string) Request {
	return Request{Method: http.MethodDelete, Target: target, Header: header}
}

func short(s string) string {
	if len(s) > 400 {
		return s[:400] + "…"
	}
	return s
}

// fresh returns a name that no other test uses.
func fresh(prefix string) string {
	var b [6]byte
	rand.Read(b[:])
	return prefix + hex.EncodeToString(b[:])
}

// escape percent-encodes every byte.
func escape(s string) string {
	var b strings.Builder
	for i := range len(s) {
		fmt.Fprintf(&b, "%%%02X", s[i])
	}
	return b.String()
}
