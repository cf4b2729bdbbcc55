package httpapi

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/internal/pipeline"
	"github.com/rondodb/rondo/internal/test/mempipe"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

func upgradeRequest(password string, headers ...string) string {
	return rawRequest(password, "GET "+pipeline.Path, "", append(headers, "Connection: Upgrade", "Upgrade: "+pipeline.Protocol)...)
}

// openPipeline upgrades a new connection. It is closed at the end of the test.
func openPipeline(t *testing.T, conn net.Conn, password string, headers ...string) *pipeline.Conn {
	t.Helper()
	t.Cleanup(func() { conn.Close() })
	io.WriteString(conn, upgradeRequest(password, headers...))
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	require.NoError(t, err, "upgrade")
	require.Equal(t, http.StatusOK, resp.StatusCode, "upgrade")
	p, err := pipeline.NewConn(conn, func() {})
	require.NoError(t, err)
	return p
}

// startCall starts a call, and returns a function that waits for its end.
func startCall(p *pipeline.Conn, call *pipeline.Call) (wait func() *pipeline.Call) {
	done := make(chan struct{})
	call.Done = func() { close(done) }
	if !p.Start(call) {
		call.Err = pipeline.ErrNotServed
		close(done)
	}
	return func() *pipeline.Call {
		<-done
		return call
	}
}

func callOn(p *pipeline.Conn, method, target string) *pipeline.Call {
	return startCall(p, &pipeline.Call{Method: method, Target: target})()
}

func TestWhoMayOpenPipeline(t *testing.T) {
	f := newReplica(t)
	alice := f.addUser(t, "alice", time.Time{}, "read b")
	inBubble(t, f, func(c *Config) { c.Anonymous = 0 }, func(t *testing.T, p *pipes, s *Server) {
		for _, c := range []struct {
			name    string
			request string
			want    int
		}{
			{"a user", upgradeRequest(alice), http.StatusOK},
			{"a stranger", upgradeRequest(""), http.StatusUnauthorized},
			{"a wrong password", upgradeRequest("rondo_0000"), http.StatusUnauthorized},
			{"a page of another site", upgradeRequest(alice, "Origin: https://example.com"), http.StatusForbidden},
			{"a proxy that drops the upgrade", rawRequest(alice, "GET "+pipeline.Path, ""), http.StatusBadRequest},
		} {
			if got := p.status(c.request); got != c.want {
				t.Errorf("%s: got %d, want %d", c.name, got, c.want)
			}
		}
		s.Drain()
		assert.Equal(t, http.StatusServiceUnavailable, p.status(upgradeRequest(alice)), "while draining")
	})
}

func TestPipelinedCallsFollowPermissions(t *testing.T) {
	f := newReplica(t)
	alice := f.addUser(t, "alice", time.Time{}, "read b")
	inBubble(t, f, func(c *Config) { c.Anonymous = 0 }, func(t *testing.T, p *pipes, s *Server) {
		conn := openPipeline(t, p.Dial(), alice)
		assert.Equal(t, http.StatusNotFound, callOn(conn, "GET", "/v1/kv/b/k").Status, "a permitted read")
		assert.Equal(t, http.StatusForbidden, callOn(conn, "DELETE", "/v1/kv/b/k").Status, "a write without permission")
		for _, target := range []string{"/v1/kv/b", "/v1/kv/b/", "/v1/watch/b", pipeline.Path} {
			assert.ErrorIs(t, callOn(conn, "GET", target).Err, pipeline.ErrNotServed, "GET %s", target)
		}

		// A call that ends meanwhile must not hide the long poll from revocation.
		poll := startCall(conn, &pipeline.Call{Method: "GET", Target: "/v1/kv/b/k?wait=30s", Header: http.Header{"If-None-Match": {`"none"`}}})
		synctest.Wait()
		callOn(conn, "GET", "/v1/kv/b/k")

		f.addUser(t, "alice", time.Time{}, "read b") // a new password
		revoked := time.Now()
		assert.Equal(t, http.StatusUnauthorized, callOn(conn, "GET", "/v1/kv/b/k").Status, "with the old password")
		assert.Error(t, poll().Err, "the long poll must end")
		assert.LessOrEqual(t, time.Since(revoked), 2*time.Second, "the long poll must end")
		synctest.Wait()
		assert.Zero(t, s.port.OpenConnections(), "open connections")
		assert.Empty(t, s.connections.open)
	})
}

// Revoking one call aborts its connection. The calls that are still permitted must be elsewhere by then.
func TestRevocationSparesPermittedCalls(t *testing.T) {
	f := newReplica(t)
	alice := f.addUser(t, "alice", time.Time{}, "write b")
	f.put = func(context.Context, ring.Key, request.Value, quorum.WriteOptions) (quorum.WriteResult, error) {
		time.Sleep(revokeInterval / 3)
		return quorum.WriteResult{Receipt: f.receipt(2)}, nil
	}
	inBubble(t, f, func(c *Config) { c.Anonymous = 0 }, func(t *testing.T, p *pipes, _ *Server) {
		conn := openPipeline(t, p.Dial(), alice)
		poll := startCall(conn, &pipeline.Call{Method: "GET", Target: "/v1/kv/b/k?wait=30s", Header: http.Header{"If-None-Match": {`"none"`}}})
		time.Sleep(revokeInterval / 5)
		f.regrant(t, time.Time{}, auth.Grant{Action: auth.Write, Bucket: "b", Prefix: "other"})

		for {
			write := startCall(conn, &pipeline.Call{Method: "PUT", Target: "/v1/kv/b/other", Body: []byte("1")})()
			if errors.Is(write.Err, pipeline.ErrNotServed) {
				break
			}
			require.Equal(t, http.StatusOK, write.Status, "a permitted write: %v", write.Err)
		}
		assert.ErrorIs(t, poll().Err, pipeline.ErrBroken, "the revoked call")
	})
}

func TestPipelinedCallsShareTheLimits(t *testing.T) {
	const limit = 8
	f := newReplica(t)
	alice := f.addUser(t, "alice", time.Time{}, "write b")
	bob := f.addUser(t, "bob", time.Time{}, "write b")
	f.get = func(ctx context.Context, _ ring.Key, _ quorum.ReadOptions) (quorum.ReadResult, error) {
		<-ctx.Done()
		return quorum.ReadResult{}, nil
	}
	inBubble(t, f, func(c *Config) { c.MaxRequests = limit }, func(t *testing.T, p *pipes, s *Server) {
		conn := openPipeline(t, p.Dial(), alice)
		for range limit / 2 {
			startCall(conn, &pipeline.Call{Method: "GET", Target: "/v1/kv/b/k"})
		}
		time.Sleep(10 * time.Millisecond) // reads that arrive together start one after another
		excess := callOn(conn, "GET", "/v1/kv/b/k")
		assert.Equal(t, http.StatusServiceUnavailable, excess.Status, "beyond the user's share of the requests in flight")
		assert.NotEmpty(t, excess.ResponseHeader().Get("Retry-After"), "beyond the user's share of the requests in flight")

		// Long polls are not in flight, but count as pipelined calls.
		for range 10 * limit {
			startCall(conn, &pipeline.Call{Method: "GET", Target: "/v1/kv/b/k?wait=1s", Header: http.Header{"If-None-Match": {`"none"`}}})
		}
		synctest.Wait()
		assert.LessOrEqual(t, s.pipelinedCalls.InUse(), pipelinedCallsPerRequest*limit/2, "one user's pipelined calls")
		other := openPipeline(t, p.Dial(), bob)
		deletion := callOn(other, "DELETE", "/v1/kv/b/k")
		assert.Equal(t, http.StatusOK, deletion.Status, "another user: %v", deletion.Err)
	})
}

// At the connection limit, a pipeline with writes in progress is the last connection of its user to go.
func TestEvictionSparesBusyPipeline(t *testing.T) {
	const limit = 8
	f := newReplica(t)
	alice := f.addUser(t, "alice", time.Time{}, "write b")
	f.put = func(context.Context, ring.Key, request.Value, quorum.WriteOptions) (quorum.WriteResult, error) {
		time.Sleep(time.Second)
		return quorum.WriteResult{Receipt: f.receipt(2)}, nil
	}
	inBubble(t, f, func(c *Config) { c.MaxConnections = limit }, func(t *testing.T, p *pipes, _ *Server) {
		busy := openPipeline(t, p.Dial(), alice)
		write := startCall(busy, &pipeline.Call{Method: "PUT", Target: "/v1/kv/b/k", Body: []byte("1")})
		idle := openPipeline(t, p.Dial(), alice)

		var held connSet
		defer held.close()
		put := rawRequest(alice, "PUT /v1/kv/b/k", "1")
		for range limit - 1 {
			held.add(p.hold(put))
		}
		if !idle.IsRetired() {
			t.Error("the idle pipeline was not the first to be evicted")
		}
		held.add(p.hold(put))
		got := write()
		assert.Equal(t, http.StatusOK, got.Status, "the pipelined write: %v", got.Err)
	})
}

// pausedListener stops its connections from reading, as if the node's process were paused.
type pausedListener struct {
	net.Listener
	paused *sync.RWMutex
}

type pausedConn struct {
	*net.TCPConn
	paused *sync.RWMutex
}

func (l pausedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return pausedConn{conn.(*net.TCPConn), l.paused}, nil
}

func (c pausedConn) Read(b []byte) (int, error) {
	n, err := c.TCPConn.Read(b)
	c.paused.RLock()
	defer c.paused.RUnlock()
	return n, err
}

// signalingConn reports each write.
type signalingConn struct {
	net.Conn
	wrote chan struct{}
}

func (c signalingConn) Write(b []byte) (int, error) {
	defer func() { c.wrote <- struct{}{} }()
	return c.Conn.Write(b)
}

// Like TestWriteOfDisconnectedClient: a write that waited in a socket buffer is canceled from the start
// if its cancellation has arrived too, even behind other calls.
func TestCanceledPipelinedWrite(t *testing.T) {
	certificate, clientTLS := trusted(t)
	for _, encrypted := range []bool{false, true} {
		began := make(chan error, 1)
		f := newReplica(t)
		f.put = func(ctx context.Context, key ring.Key, _ request.Value, _ quorum.WriteOptions) (quorum.WriteResult, error) {
			if key.Name == "canceled" {
				began <- ctx.Err()
			}
			return quorum.WriteResult{Receipt: f.receipt(2)}, nil
		}
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		var paused sync.RWMutex
		serveOn(t, pausedListener{listener, &paused}, f, func(c *Config) { c.Certificate = certificate })
		socket, err := net.Dial("tcp", listener.Addr().String())
		require.NoError(t, err)
		if encrypted {
			socket = tls.Client(socket, clientTLS)
		}
		wrote := make(chan struct{}, 10)
		conn := openPipeline(t, signalingConn{socket, wrote}, "")
		<-wrote // the upgrade
		<-wrote // the ping

		paused.Lock()
		canceled := &pipeline.Call{Method: "PUT", Target: "/v1/kv/b/canceled", Body: []byte("1")}
		startCall(conn, canceled)
		<-wrote
		for range 2 {
			startCall(conn, &pipeline.Call{Method: "PUT", Target: "/v1/kv/b/other", Body: []byte(strings.Repeat("x", 10<<10))})
			<-wrote
		}
		conn.Cancel(canceled, context.Canceled)
		<-wrote
		paused.Unlock()

		if err := <-began; err == nil {
			t.Errorf("TLS: %v: the canceled write has started", encrypted)
		}
	}
}

// The client ignores the response to its upgrade, as an attacker would, and sends frames in any case.
func TestPipelinesPassProxiesOnlyIfAllowed(t *testing.T) {
	for _, c := range []struct {
		name    string
		mode    PipelineMode
		proxied bool
		want    bool
	}{
		{"direct", PipelinesDirect, false, true},
		{"direct behind a proxy", PipelinesDirect, true, false},
		{"proxied", PipelinesProxied, false, true},
		{"proxied behind a proxy", PipelinesProxied, true, true},
		{"off", PipelinesOff, false, false},
	} {
		inBubble(t, newReplica(t), func(config *Config) { config.Pipelines = c.mode }, func(t *testing.T, node *pipes, _ *Server) {
			entry := node
			if c.proxied {
				entry = &pipes{mempipe.NewPipes()}
				forwarder := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "x"})
				forwarder.Transport = &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
					return node.Dial(), nil
				}}
				proxy := &http.Server{Handler: forwarder}
				go proxy.Serve(entry)
				defer proxy.Close()
			}

			conn := entry.hold(upgradeRequest(""))
			defer conn.Close()
			conn.SetDeadline(time.Now().Add(time.Second))
			statusOn(conn)
			_, err := pipeline.NewConn(conn, func() {})
			if got := err == nil; got != c.want {
				t.Errorf("%s: frames reach the node: got %t (%v), want %t", c.name, got, err, c.want)
			}
		})
	}
}
