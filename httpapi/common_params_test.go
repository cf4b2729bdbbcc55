package httpapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// forEachAPIRoute runs a subtest for each route that serves JSON, with a request that has no query.
// The client does not validate requests, because they have no bodies.
func forEachAPIRoute(t *testing.T, test func(c *client, r Request)) {
	f := newReplica(t)
	url, server := serve(t, f, func(c *Config) { c.Ring = &fakeRing{f: f} })
	c := newClient(t, []string{url}, 0)
	c.untouched = true
	c.want(200, put("/v1/kv/b/k", `{"a":[1,2]}`))

	notJSON := []string{"/", "/console/{file}", "/docs", "/metrics", "/problems/{code}", "/debug/pprof/{profile}"}
	fillPath := strings.NewReplacer("{bucket}", "b", "{name}", "alice", "explain/*", "explain/b/k", "*", "k")
	for _, route := range server.routes() {
		if slices.Contains(notJSON, route.pattern) {
			continue
		}
		r := Request{Method: route.method, Target: fillPath.Replace(route.pattern)}
		t.Run(r.Method+" "+r.Target, func(t *testing.T) { test(c.with(t), r) })
	}
}

// withQuery adds a query to a request, and the parameters that its route requires.
func withQuery(r Request, query string) Request {
	if r.Method == http.MethodDelete && r.Target == "/v1/kv/b" {
		query += "&prefix=k"
	}
	r.Target += "?" + query
	return r
}

// documentsParameter reports whether the OpenAPI document lists a query parameter for a request.
func (c *client) documentsParameter(r Request, name string) bool {
	route, _ := c.validator.find(httptest.NewRequest(r.Method, r.Target, nil))
	return route.Operation.Parameters.GetByInAndName("query", name) != nil
}

func requireIndented(t *testing.T, body []byte) {
	t.Helper()
	var want bytes.Buffer
	if err := json.Indent(&want, body, "", "  "); err != nil {
		t.Fatalf("got %s, want JSON: %v", short(string(body)), err)
	}
	if !bytes.Equal(body, want.Bytes()) {
		t.Fatalf("got %s, want %s", short(string(body)), short(want.String()))
	}
}

func TestEveryRouteHonorsDeadline(t *testing.T) {
	forEachAPIRoute(t, func(c *client, r Request) {
		if !c.documentsParameter(r, "deadline") {
			c.t.Error("the OpenAPI document lacks the parameter deadline")
		}
		c.refused(withQuery(r, "deadline=soon"), "use a time")
		c.refused(withQuery(r, "deadline=0001-01-01T00:00:00Z"), "use a time")

		body := c.want(504, withQuery(r, "deadline=2020-01-31T00:00:00Z")).Body
		assert.Contains(c.t, string(body), `"code":"deadline_passed"`)
		if r.Method != http.MethodGet && !bytes.Contains(body, []byte(`"outcome":"not_applied"`)) {
			c.t.Errorf("got %s, want the outcome not_applied", body)
		}
		c.want(200, get("/v1/kv/b/k"))
	})
}

func TestEveryRouteHonorsOrRefusesPretty(t *testing.T) {
	forEachAPIRoute(t, func(c *client, r Request) {
		if !c.documentsParameter(r, "pretty") {
			c.refused(withQuery(r, "pretty"), "pretty does not work")
			return
		}
		c.refused(withQuery(r, "pretty=yes"), "true or false")

		body := c.do(withQuery(r, "pretty&deadline=2200-01-31T00:00:00Z")).Body
		if r.Target == "/openapi.json" { // nested more deeply than the server indents
			if want := "{\n  \"openapi\""; !bytes.HasPrefix(body, []byte(want)) {
				c.t.Errorf("got %s, want the prefix %q", short(string(body)), want)
			}
			return
		}
		requireIndented(c.t, body)
		if bytes.Contains(body, []byte("pretty")) {
			c.t.Errorf("got %s, want the parameter to be accepted", body)
		}
	})
}

func testPretty(c *client) {
	bucket := "/v1/kv/" + fresh("pretty-")
	for _, elements := range []int{1, 1000, 20_000} { // the largest response is not buffered
		value := "[" + strings.Repeat("1,", elements) + "{}]"
		requireIndented(c.t, c.want(200, put(bucket+"/k?pretty&return=value", value)).Body)
		requireIndented(c.t, c.want(200, get(bucket+"/k?pretty=true")).Body)
		requireIndented(c.t, c.want(200, get(bucket+"?values=true&pretty")).Body)
		batch := Request{Method: http.MethodPost, Target: bucket + "?pretty", Body: []byte(`[{"get":"k"},{"get":"x"}]`)}
		requireIndented(c.t, c.want(200, batch).Body)
	}
	requireIndented(c.t, c.want(404, get("/v1/nothing?pretty")).Body)
	requireIndented(c.t, c.want(200, get("/v1/events?pretty", "Accept-Encoding", "gzip")).Body)
	c.refused(get(bucket+"/k?raw=true&pretty"), "pretty does not work")

	body := c.want(200, get(bucket+"/k?pretty=false")).Body
	if lines := bytes.Count(body, []byte("\n")); lines != 1 {
		c.t.Errorf("pretty=false: got %d lines, want 1", lines)
	}
}

// lateReader returns nothing before a given time.
type lateReader struct {
	io.Reader
	at time.Time
}

func (r lateReader) Read(p []byte) (int, error) {
	time.Sleep(time.Until(r.at))
	return r.Reader.Read(p)
}

func TestDeadlinePassesWhileTheBodyArrives(t *testing.T) {
	url, server := serve(t, newReplica(t), nil)
	deadline := time.Now().Add(20 * time.Millisecond).UTC()
	body := lateReader{strings.NewReader(`{"paused":true}`), deadline.Add(time.Millisecond)}
	response := httptest.NewRecorder()
	server.ServeHTTP(response, httptest.NewRequest(http.MethodPost, url+"/v1/hints?deadline="+deadline.Format(time.RFC3339Nano), body))
	if response.Code != http.StatusGatewayTimeout {
		t.Errorf("got %d %s, want 504", response.Code, response.Body)
	}
}

func TestStreamsEndAtTheDeadline(t *testing.T) {
	for target, want := range map[string]string{
		"POST /v1/repair": `"error":"the request's deadline has passed","done":true`,
		"GET /v1/watch/b": `"resume_token"`,
	} {
		t.Run(target, func(t *testing.T) {
			f := newReplica(t)
			inBubble(t, f, nil, func(t *testing.T, p *pipes, _ *Server) {
				waiting(f)
				deadline := time.Now().Add(25 * time.Second).UTC()
				conn := p.Dial()
				defer conn.Close()
				conn.SetDeadline(deadline.Add(time.Second))
				fmt.Fprintf(conn, "%s?deadline=%s HTTP/1.0\r\nHost: x\r\nContent-Length: 0\r\n\r\n", target, deadline.Format(time.RFC3339Nano))

				response, err := io.ReadAll(conn)
				require.NoError(t, err, "the stream did not end")
				if now := time.Now(); !now.Equal(deadline) {
					t.Errorf("the stream ended at %v, want %v", now, deadline)
				}
				if !bytes.Contains(response, []byte(want)) {
					t.Errorf("got %s, want it to contain %s", response, want)
				}
			})
		})
	}
}
