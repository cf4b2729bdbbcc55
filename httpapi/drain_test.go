package httpapi

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// drainTest is a server in virtual time whose node is ready until the test sets unready.
type drainTest struct {
	*testing.T
	*pipes
	server  *Server
	unready atomic.Bool
}

func runDrainTest(t *testing.T, f *replica, run func(d *drainTest)) {
	d := &drainTest{}
	f.ready = func() (bool, string) { return !d.unready.Load(), "partitioned" }
	inBubble(t, f, nil, func(t *testing.T, p *pipes, s *Server) {
		d.T = t
		d.pipes = p
		d.server = s
		time.Sleep(time.Second + time.Millisecond)
		run(d)
	})
}

func (d *drainTest) becomeUnready() {
	d.unready.Store(true)
	time.Sleep(readinessInterval)
}

func (d *drainTest) beginShutdown() { d.server.Drain() }

var drainCauses = map[string]func(*drainTest){
	"unready":  (*drainTest).becomeUnready,
	"stopping": (*drainTest).beginShutdown,
}

// finish reads a whole response, which must end within two seconds.
func (d *drainTest) finish(conn net.Conn) *http.Response {
	d.Helper()
	conn.SetReadDeadline(time.Now().Add(2 * time.Second))
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	require.NoError(d, err, "read the headers")
	_, err = io.ReadAll(response.Body)
	require.NoError(d, err, "read the body")
	return response
}

func (d *drainTest) wantClose(line, body string, want bool) {
	d.Helper()
	conn := d.hold(rawRequest("", line, body))
	defer conn.Close()
	if got := d.finish(conn).Close; got != want {
		d.Errorf("%s closes its connection: got %t, want %t", line, got, want)
	}
}

func TestDrainClosesConnections(t *testing.T) {
	requests := map[string]string{
		"GET /livez":        "",
		"GET /readyz":       "",
		"GET /docs":         "",
		"GET /v1/kv/b/k":    "",
		"PUT /v1/kv/b/k":    "1",
		"DELETE /v1/kv/b/k": "",
		"POST /v1/kv/b":     `[{"get":"k"}]`,
	}
	for name, drain := range drainCauses {
		t.Run(name, func(t *testing.T) {
			runDrainTest(t, newReplica(t), func(d *drainTest) {
				for line, body := range requests {
					d.wantClose(line, body, false)
				}
				drain(d)
				for line, body := range requests {
					d.wantClose(line, body, true)
				}
				if got := d.status(rawRequest("", "GET /readyz", "")); got != http.StatusServiceUnavailable {
					d.Errorf("/readyz: got %d, want 503", got)
				}
			})
		})
	}
}

func TestDrainEndsWatches(t *testing.T) {
	for name, drain := range drainCauses {
		for target, status := range map[string]int{"/v1/watch/b": http.StatusOK, "/v1/kv/b/k?wait=1m": http.StatusNotModified} {
			t.Run(name+target, func(t *testing.T) {
				runDrainTest(t, newReplica(t), func(d *drainTest) {
					d.status(rawRequest("", "PUT /v1/kv/b/k", "1"))
					etag := d.head(d.T, rawRequest("", "GET /v1/kv/b/k", "")).Header.Get("Etag")
					conn := d.hold(rawRequest("", "GET "+target, "", "If-None-Match: "+etag))
					defer conn.Close()

					drain(d)
					response := d.finish(conn)
					if response.StatusCode != status {
						d.Errorf("status: got %d, want %d", response.StatusCode, status)
					}
					if !response.Close {
						d.Error("the connection is kept alive, want Connection: close")
					}
				})
			})
		}
	}
}

func TestUnreadyNodeClosesIdleConnections(t *testing.T) {
	runDrainTest(t, newReplica(t), func(d *drainTest) {
		conn := d.hold(rawRequest("", "GET /livez", ""))
		defer conn.Close()
		d.finish(conn)

		d.becomeUnready()
		if _, err := conn.Read(make([]byte, 1)); err != io.EOF {
			d.Errorf("read within 2 s: got %v, want EOF", err)
		}
	})
}

func TestStoppingNodeServesIdleConnectionsOnce(t *testing.T) {
	runDrainTest(t, newReplica(t), func(d *drainTest) {
		conn := d.hold(rawRequest("", "GET /livez", ""))
		defer conn.Close()
		d.finish(conn)

		d.beginShutdown()
		d.becomeUnready()
		time.Sleep(4 * time.Second)
		go io.WriteString(conn, rawRequest("", "PUT /v1/kv/b/k", "1"))
		if got := d.finish(conn).StatusCode; got != http.StatusOK {
			d.Errorf("got %d, want 200", got)
		}
	})
}

func TestUnreadyNodeEndsPipelines(t *testing.T) {
	runDrainTest(t, newReplica(t), func(d *drainTest) {
		conn := openPipeline(d.T, d.Dial(), "")
		d.becomeUnready()
		if !conn.IsRetired() {
			d.Error("the pipeline accepts calls, want it retired")
		}
		if got := d.status(upgradeRequest("")); got != http.StatusServiceUnavailable {
			d.Errorf("upgrade while unready: got %d, want 503", got)
		}

		time.Sleep(10 * time.Second)
		d.unready.Store(false)
		time.Sleep(readinessInterval)
		assert.NoError(d, callOn(openPipeline(d.T, d.Dial(), ""), "GET", "/v1/kv/b/k").Err, "call when ready again")
		d.wantClose("GET /livez", "", false)
	})
}

func TestLongUnreadyNodeKeepsClientsThatItCanServe(t *testing.T) {
	f := newReplica(t)
	f.put = func(context.Context, ring.Key, request.Value, quorum.WriteOptions) (quorum.WriteResult, error) {
		return quorum.WriteResult{}, request.Reject(api.CodeQuorumUnavailable, "no quorum")
	}
	runDrainTest(t, f, func(d *drainTest) {
		d.wantClose("PUT /v1/kv/b/k", "1", false)
		d.becomeUnready()
		time.Sleep(unreadyDrainTime)
		d.wantClose("GET /v1/kv/b/k?r=1", "", false)
		d.wantClose("PUT /v1/kv/b/k", "1", true)
	})
}
