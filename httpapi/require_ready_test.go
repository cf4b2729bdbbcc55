package httpapi

import (
	"net/http"
	"sync/atomic"
	"testing"
)

func TestRequireReady(t *testing.T) {
	const required = requireReadyHeader + ": true"
	const fallback = requireReadyHeader + ": " + withoutQuorum
	var ready atomic.Bool
	f := newReplica(t)
	f.ready = func() (bool, string) { return ready.Load(), "cannot reach any peer" }
	inBubble(t, f, func(*Config) {}, func(t *testing.T, p *pipes, s *Server) {
		check := func(want int, line, body string, headers ...string) {
			t.Helper()
			if got := p.status(rawRequest("", line, body, headers...)); got != want {
				t.Errorf("%s with %q: got %d, want %d", line, headers, got, want)
			}
		}
		check(http.StatusBadGateway, "PUT /v1/kv/b/k", "1", required)
		check(http.StatusBadGateway, "GET /v1/watch/b", "", required, "Accept: text/event-stream")
		check(http.StatusBadGateway, "POST /", "{}", required, "X-Amz-Target: DynamoDB_20120810.ListTables")
		check(http.StatusNotFound, "GET /v1/kv/b/k", "")

		check(http.StatusNotFound, "GET /v1/kv/b/k", "", fallback)
		check(http.StatusOK, "GET /readyz?quorum=false", "")
		check(http.StatusServiceUnavailable, "GET /readyz?quorum=true", "")
		check(http.StatusBadRequest, "GET /readyz?quorum=maybe", "")

		layout := f.layout.Swap(nil)
		check(http.StatusBadGateway, "GET /v1/kv/b/k", "", fallback)
		check(http.StatusServiceUnavailable, "GET /readyz?quorum=false", "")
		f.layout.Store(layout)

		ready.Store(true)
		check(http.StatusOK, "PUT /v1/kv/b/k", "1", required)
		check(http.StatusBadRequest, "GET /v1/kv/b/k", "", requireReadyHeader+": yes")
		check(http.StatusBadRequest, "GET /v1/kv/b/k", "", requireReadyHeader+":")

		s.Drain()
		check(http.StatusBadGateway, "GET /v1/kv/b/k", "", fallback)
		check(http.StatusServiceUnavailable, "GET /readyz?quorum=false", "")
		check(http.StatusBadGateway, "GET /v1/kv/b/k", "", required)
	})
}
