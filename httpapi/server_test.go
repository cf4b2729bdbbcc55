package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/metrics"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// fetch sends a request on a new connection. If there is no response, it fails the test and returns
// an empty one.
func fetch(t *testing.T, method, url, body string) (*http.Response, string) {
	t.Helper()
	req, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		t.Error(err)
		return &http.Response{}, ""
	}
	req.Close = true
	return send(t, req)
}

func send(t *testing.T, req *http.Request) (*http.Response, string) {
	t.Helper()
	resp, err := http.DefaultTransport.RoundTrip(req)
	if err != nil {
		t.Error(err)
		return &http.Response{}, ""
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Errorf("%s %s: read response: %v", req.Method, req.URL, err)
	}
	return resp, string(b)
}

// Each coordinator error has the right status and quorum counts, and matches the OpenAPI document.
func TestErrors(t *testing.T) {
	f := newReplica(t)
	url, _ := serve(t, f, nil)
	v := validator(t)
	covered := vclock.Context{Clock: vclock.Clock{}.With(vclock.Dot{Actor: 1, Counter: 1}), Time: 5}
	for _, c := range []struct {
		err     error
		status  int
		code    string
		outcome string
		read    int // status on a read, where it is another
	}{
		{&request.Error{Code: api.CodeInvalidArgument, Detail: "d"}, 400, "invalid_argument", "not_applied", 0},
		{&request.Error{Code: api.CodeTooManySiblings, Detail: "d", Context: &covered}, 409, "too_many_siblings", "not_applied", -1},
		{&request.Error{Code: api.CodeConflict, Detail: "d", Outcome: api.NotApplied}, 409, "conflict", "not_applied", -1},
		{&request.Error{Code: api.CodeQuorumUnavailable, Detail: "d", Outcome: api.NotApplied, N: 3, Required: 2, Acked: 1}, 503, "quorum_unavailable", "not_applied", 0},
		{&request.Error{Code: api.CodeQuorumUnavailable, Detail: "d", Outcome: api.Unknown, N: 3, Required: 2, Acked: 1, Replicas: []api.ReplicaReceipt{{Replica: api.Replica{Node: "n2", Role: "owner", Error: "no \"answer\"\xff"}}}}, 503, "quorum_unavailable", "unknown", 0},
		{&request.Error{Code: api.CodeOverloaded, Detail: "d", RetryAfter: 1500 * time.Millisecond}, 503, "overloaded", "not_applied", 0},
		{&request.Error{Code: api.CodeNotReady, Detail: "d"}, 503, "not_ready", "not_applied", 0},
		{&request.Error{Code: api.CodeQuorumTimeout, Detail: "d", Outcome: api.Unknown, N: 3, Required: 3, Acked: 2, Durable: 1}, 504, "quorum_timeout", "unknown", 0},
		{fmt.Errorf("wrapped: %w", &request.Error{Code: api.CodeQuorumTimeout, Detail: "d"}), 504, "quorum_timeout", "unknown", 0},
		{&request.Error{Code: api.CodeInternal, Detail: "d", Outcome: api.NotApplied, Err: errors.New("secret")}, 500, "internal", "not_applied", 0},
		{errors.New("secret"), 500, "internal", "unknown", 0},
		{&request.Error{Code: "new_code", Detail: "d"}, 500, "internal", "unknown", 0},
	} {
		f.put = func(
			context.Context, ring.Key, request.Value, quorum.WriteOptions,
		) (quorum.WriteResult, error) {
			return quorum.WriteResult{}, c.err
		}
		f.get = func(context.Context, ring.Key, quorum.ReadOptions) (quorum.ReadResult, error) {
			return quorum.ReadResult{}, c.err
		}
		for _, method := range []string{"PUT", "DELETE", "GET", "HEAD"} {
			read := method == "GET" || method == "HEAD"
			if read && c.read != 0 {
				continue
			}
			target := url + "/v1/kv/b/k"
			resp, body := fetch(t, method, target, "")
			assert.Equal(t, c.status, resp.StatusCode, "%s, %v", method, c.err)
			assert.Equal(t, "application/problem+json", resp.Header.Get("Content-Type"), "%s, %v", method, c.err)
			req, _ := http.NewRequest(method, target, nil)
			assert.NoError(t, v.Check(req, nil, resp, []byte(body)))
			if c.code == "overloaded" {
				assert.Equal(t, "2", resp.Header.Get("Retry-After"))
			}
			if method == "HEAD" {
				continue
			}
			var p struct {
				Code, Outcome, Context string
				Quorum                 *struct{ N, Required, Acked, Durable int }
				Replicas               []struct{ Node, Error string }
			}
			if err := json.Unmarshal([]byte(body), &p); err != nil {
				t.Fatalf("%v: %s", err, body)
			}
			wantOutcome := c.outcome
			if read {
				wantOutcome = ""
			}
			assert.Equal(t, c.code, p.Code, "%s, %v", method, c.err)
			assert.Equal(t, wantOutcome, p.Outcome, "%s, %v", method, c.err)
			assert.NotContains(t, body, "secret", "%s, %v", method, c.err)
			var e *request.Error
			if errors.As(c.err, &e) {
				assert.Equal(t, e.N > 0, p.Quorum != nil, "%s: whether there is a quorum in %s", method, body)
				assert.Len(t, p.Replicas, len(e.Replicas), "%s, %v", method, c.err)
				assert.Equal(t, e.Context != nil, p.Context != "", "%s: whether there is a context in %s", method, body)
			}
		}
	}
}

// A panic results in a 500 with a request ID, and is logged. The process and other connections are
// not affected.
func TestPanic(t *testing.T) {
	f := newReplica(t)
	f.put = func(
		context.Context, ring.Key, request.Value, quorum.WriteOptions,
	) (quorum.WriteResult, error) {
		panic("planted")
	}
	var logs bytes.Buffer
	url, _ := serve(t, f, func(c *Config) { c.Logger = slog.New(slog.NewTextHandler(&logs, nil)) })
	resp, body := fetch(t, "PUT", url+"/v1/kv/b/k", "1")
	var p struct {
		Code, Outcome string
		RequestID     string `json:"request_id"`
	}
	json.Unmarshal([]byte(body), &p)
	assert.Equal(t, 500, resp.StatusCode)
	assert.Equal(t, "internal", p.Code)
	assert.Equal(t, "unknown", p.Outcome)
	assert.NotEmpty(t, p.RequestID)
	assert.NotContains(t, body, "planted")
	assert.Contains(t, logs.String(), "planted", "the log has")
	assert.Contains(t, logs.String(), p.RequestID, "the log has")
	assert.Contains(t, logs.String(), "stack", "the log has")
	resp, body = fetch(t, "GET", url+"/metrics", "")
	assert.Equal(t, 200, resp.StatusCode, "after the panic")
	assert.Contains(t, body, "rondo_http_panics_total 1\n", "after the panic")
}

// Without a ring, requests for keys fail as not ready, with what the node is waiting for. Invalid
// requests still get a 400.
func TestNotReady(t *testing.T) {
	f := newReplica(t)
	f.ready = func() (bool, string) { return false, "waiting for 3 fresh nodes, 2 seen: n1, n2" }
	f.layout.Store(nil)
	url, _ := serve(t, f, nil)
	for _, path := range []string{"/v1/kv/b/k", "/v1/kv/b", "/readyz"} {
		resp, body := fetch(t, "GET", url+path, "")
		assert.Equal(t, 503, resp.StatusCode, path)
		assert.Contains(t, body, "not_ready", path)
		assert.Contains(t, body, "2 seen: n1, n2", path)
	}
	resp, body := fetch(t, "PUT", url+"/v1/kv/b/k", "1")
	assert.Equal(t, 503, resp.StatusCode, "PUT")
	assert.Contains(t, body, `"outcome":"not_applied"`, "PUT")
	resp, body = fetch(t, "GET", url+"/v1/cluster/ring", "")
	assert.Equal(t, 503, resp.StatusCode, body)
	for path, status := range map[string]int{
		"/livez": 200, "/v1/kv/b/k?r=x": 400, "/v1/kv/a:b/k": 400, "/v1/explain/b/k": 503,
	} {
		if resp, body := fetch(t, "GET", url+path, ""); resp.StatusCode != status {
			t.Errorf("%s: got %d %s, want %d", path, resp.StatusCode, body, status)
		}
	}
}

// A request that arrives before the ring is known waits briefly, and is served once it is.
func TestRequestsWaitForTheRing(t *testing.T) {
	f := newReplica(t)
	f.formed = make(chan struct{})
	url, server := serve(t, f, nil)
	requests := []struct{ method, path, body string }{
		{"PUT", "/v1/kv/b/k", "1"}, {"GET", "/v1/kv/b", ""}, {"GET", "/v1/explain/b/k", ""},
	}
	answers := make(chan string, len(requests))
	for _, q := range requests {
		go func() {
			resp, body := fetch(t, q.method, url+q.path, q.body)
			answers <- resp.Status + " " + body
		}()
	}
	poll.Until(t, "the requests to connect", 10*time.Second, time.Millisecond, func() error {
		open := server.port.OpenConnections()
		return poll.Expect(open >= len(requests), "%d connections are open, want %d", open, len(requests))
	})
	close(f.formed)
	for range requests {
		assert.Regexp(t, "^200 ", <-answers)
	}
}

// Shutdown lets a request finish, but aborts it when the shutdown deadline passes.
func TestShutdown(t *testing.T) {
	for _, patient := range []bool{true, false} {
		f := newReplica(t)
		enter, leave := make(chan struct{}), make(chan struct{})
		f.get = func(ctx context.Context, _ ring.Key, _ quorum.ReadOptions) (quorum.ReadResult,
			error,
		) {
			close(enter)
			select {
			case <-leave:
			case <-ctx.Done():
				return quorum.ReadResult{}, ctx.Err()
			}
			return quorum.ReadResult{}, nil
		}
		url, s := serve(t, f, nil)
		answered := make(chan int, 1)
		go func() {
			resp, err := http.DefaultTransport.RoundTrip(mustRequest(url + "/v1/kv/b/k"))
			if err != nil {
				answered <- 0
				return
			}
			io.Copy(io.Discard, resp.Body)
			resp.Body.Close()
			answered <- resp.StatusCode
		}()
		<-enter
		limit := 10 * time.Second
		if !patient {
			limit = 20 * time.Millisecond
		}
		ctx, cancel := context.WithTimeout(context.Background(), limit)
		done := make(chan error, 1)
		go func() { done <- s.Shutdown(ctx) }()
		if patient {
			for !s.env.Drain.Stopping.Load() {
				time.Sleep(time.Millisecond) // a poll; Shutdown was just called
			}
			close(leave)
		}
		err := <-done
		cancel()
		status := <-answered
		if patient {
			assert.NoError(t, err)
			assert.Equal(t, 404, status)
		} else {
			assert.Error(t, err, "Shutdown must report that it did not wait for the request")
		}
		assert.Zero(t, s.port.OpenConnections(), "patient %v", patient)
	}
}

func mustRequest(url string) *http.Request {
	r, err := http.NewRequest("GET", url, nil)
	if err != nil {
		panic(err)
	}
	r.Close = true
	return r
}

// An invalid configuration is rejected.
func TestConfig(t *testing.T) {
	f := newReplica(t)
	good := Config{
		Coordinator: f, Transactions: f, Buckets: registry{f}, Node: f, Ring: &fakeRing{f: f}, Watchers: f.hub(t),
	}
	for name, change := range map[string]func(*Config){
		"no coordinator": func(c *Config) { c.Coordinator = nil }, "no ring": func(c *Config) {
			c.Ring = nil
		},
		"large": func(c *Config) { c.MaxValue = 33 << 20 }, "negative": func(c *Config) {
			c.MaxRequests = -1
		},
	} {
		c := good
		change(&c)
		if _, err := New(c); err == nil {
			t.Errorf("%s is accepted", name)
		}
	}
	m := metrics.New(nil)
	good.Metrics = m
	_, err := New(good)
	assert.NoError(t, err)
	_, err = New(good)
	assert.Error(t, err, "two servers share one registry")
}
