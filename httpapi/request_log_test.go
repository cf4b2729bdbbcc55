package httpapi

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/pipeline"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/ring"
)

const (
	exampleTraceID     = "4bf92f3577b34da6a3ce929d0e0e4736"
	exampleTraceparent = "00-" + exampleTraceID + "-00f067aa0ba902b7-01"
)

var loopbackProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}

// Every log entry about a request has its client and its trace ID, and so does its error, however the
// request arrives.
func TestClientAndTraceInLogs(t *testing.T) {
	const forwardedFor = "198.51.100.9, 192.0.2.1"
	ordinary := func(method, path, body string, header http.Header) func(*testing.T, string) string {
		return func(t *testing.T, url string) string {
			req, err := http.NewRequest(method, url+path, strings.NewReader(body))
			require.NoError(t, err)
			req.Header = header
			req.Header.Set("X-Forwarded-For", forwardedFor)
			req.Header.Set("Traceparent", exampleTraceparent)
			_, response := send(t, req)
			return response
		}
	}
	pipelined := func(t *testing.T, url string) string {
		socket, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
		require.NoError(t, err)
		conn := openPipeline(t, socket, "", "X-Forwarded-For: "+forwardedFor)
		forged := &pipeline.Call{Method: "GET", Target: "/v1/kv/b/k", Header: http.Header{"X-Forwarded-For": {"192.0.2.2"}}}
		assert.ErrorIs(t, startCall(conn, forged)().Err, pipeline.ErrNotServed, "a call that names its own address")
		traced := &pipeline.Call{Method: "GET", Target: "/v1/kv/b/k", Header: http.Header{"Traceparent": {exampleTraceparent}}}
		return string(startCall(conn, traced)().ResponseBody)
	}
	dynamoDB := http.Header{"X-Amz-Target": {"DynamoDB_20120810.DescribeTable"}}

	for _, c := range []struct {
		name     string
		send     func(t *testing.T, url string) (response string)
		response string
		entries  []string
	}{
		{"HTTP", ordinary("GET", "/v1/kv/b/k", "", http.Header{}), `"trace_id":"`, []string{"audit", "slow request", "request failed"}},
		{"panic", ordinary("GET", "/v1/kv/b/panic", "", http.Header{}), `"trace_id":"`, []string{"audit", "HTTP handler panicked"}},
		{"pipeline", pipelined, `"trace_id":"`, []string{"audit", "slow request", "request failed"}},
		{"DynamoDB", ordinary("POST", "/", `{"TableName":"missing"}`, dynamoDB), "(trace ID ", []string{"audit", "slow request"}},
	} {
		f := newReplica(t)
		f.get = func(_ context.Context, key ring.Key, _ quorum.ReadOptions) (quorum.ReadResult, error) {
			if key.Name == "panic" {
				panic("a bug")
			}
			return quorum.ReadResult{}, io.ErrUnexpectedEOF
		}
		log := &lockedBuffer{}
		t.Run(c.name, func(t *testing.T) { // the log is complete after it
			url, _ := serve(t, f, func(config *Config) {
				config.TrustedProxies = loopbackProxies
				config.Audit = AuditAll
				config.SlowRequestThreshold = time.Nanosecond
				config.Logger = slog.New(slog.NewJSONHandler(log, nil))
			})
			response := c.send(t, url)
			assert.Contains(t, response, c.response+exampleTraceID, "the response lacks the trace ID")
		})
		for _, message := range c.entries {
			parts := []string{`"msg":"` + message, `"address":"192.0.2.1"`, `"proxy":"127.0.0.1:`, `"trace_id":"` + exampleTraceID}
			if !hasLineWith(log.String(), parts) {
				t.Errorf("%s: no entry has %s:\n%s", c.name, parts, log)
			}
		}
	}
}

func hasLineWith(text string, parts []string) bool {
	for line := range strings.Lines(text) {
		hasAll := true
		for _, part := range parts {
			hasAll = hasAll && strings.Contains(line, part)
		}
		if hasAll {
			return true
		}
	}
	return false
}

func TestInvalidTraceparentIsIgnored(t *testing.T) {
	s := newServer(t, newReplica(t), nil)
	for _, values := range [][]string{{"00-" + exampleTraceID}, {exampleTraceparent, exampleTraceparent}} {
		r := httptest.NewRequest(http.MethodGet, "http://localhost/v1/kv/b/k", nil)
		r.Header["Traceparent"] = values
		w := httptest.NewRecorder()
		s.ServeHTTP(w, r)
		assert.Equal(t, http.StatusNotFound, w.Code, "%q", values)
		assert.NotContains(t, w.Body.String(), "trace_id", "%q", values)
	}
}

// X-Forwarded-For can take away what the node's own machine may do, but never grants it.
func TestForwardedAddressGrantsNothing(t *testing.T) {
	s := newServer(t, newReplica(t), func(c *Config) {
		c.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0")}
	})
	for _, c := range []struct {
		peer, forwardedFor string
		want               int
	}{
		{"127.0.0.1:4000", "127.0.0.1", http.StatusOK},
		{"127.0.0.1:4000", "192.0.2.1", http.StatusUnauthorized},
		{"192.0.2.1:4000", "127.0.0.1", http.StatusUnauthorized},
		{"127.0.0.1:4000", "127.0.0.1, 192.0.2.1", http.StatusUnauthorized}, // forged, and a local proxy has appended the truth
	} {
		r := httptest.NewRequest(http.MethodGet, "http://localhost/debug/pprof/threadcreate", nil)
		r.RemoteAddr = c.peer
		r.Header.Set("X-Forwarded-For", c.forwardedFor)
		w := httptest.NewRecorder()
		s.ServeHTTP(w, r)
		if w.Code != c.want {
			t.Errorf("from %s for %s: got %d, want %d", c.peer, c.forwardedFor, w.Code, c.want)
		}
	}
}

// One client behind a trusted proxy cannot use up the audit rate limit of the others, and a client that
// is not behind one cannot escape its own.
func TestAuditRateLimitFollowsClient(t *testing.T) {
	for peer, wantDropped := range map[string]uint64{"127.0.0.1:4000": 0, "192.0.2.200:4000": 1} {
		inBubble(t, newReplica(t), func(c *Config) {
			c.Anonymous = 0
			c.Audit = AuditChanges
			c.TrustedProxies = loopbackProxies
		}, func(t *testing.T, _ *pipes, s *Server) {
			for i := range auditsPerMinute + 1 {
				r := httptest.NewRequest(http.MethodGet, "http://localhost/v1/kv/b/k", nil)
				r.RemoteAddr = peer
				r.Header.Set("X-Forwarded-For", fmt.Sprint("192.0.2.", i))
				s.ServeHTTP(httptest.NewRecorder(), r)
			}
			if got := s.auditLog.dropped(); got != wantDropped {
				t.Errorf("from %s: %d records were dropped, want %d", peer, got, wantDropped)
			}
		})
	}
}
