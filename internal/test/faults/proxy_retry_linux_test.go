//go:build system

package faults

import (
	"crypto/tls"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/internal/test/balancer"
)

// A proxy never repeats a write that a node has received, because the response to the second attempt
// could claim that nothing was written. The nodes are fakes that fail at exactly that point.
func TestProxyRetries(t *testing.T) {
	t.Parallel()
	balancer.Need(t)
	for _, config := range httpProxies {
		var attempts atomic.Int64
		// The fakes serve only HTTPS, so they would fail HAProxy's health checks.
		p := startProxy(t, config, startFailingNodes(t, &attempts), "default-server check", "default-server no-check")
		plain := p.newPlainClient(proxyPatience)
		check := func(method, path, body string, want int64) {
			t.Helper()
			// Proxies treat reused connections specially, so there is one to each node. These
			// requests also show that the earlier failures have not disabled all nodes.
			for range p.addresses {
				_, err := plain.do(http.MethodGet, "/readyz", "")
				p.must(err)
			}
			attempts.Store(0)
			if _, err := plain.do(method, path, body); err == nil {
				t.Errorf("%s: %s %s: got a success, want an error", config, method, path)
			}
			if got := attempts.Load(); got != want {
				t.Errorf("%s: %s %s: got %d attempts, want %d", config, method, path, got, want)
			}
			plain.disconnect()
		}
		for _, path := range []string{"/500", "/503", "/504", "/crash"} {
			check(http.MethodPut, path, "1", 1)
			check(http.MethodPatch, path, "{}", 1)
			check(http.MethodPost, path, "[]", 1)
			check(http.MethodDelete, path, "", 1)
		}
		// A read is retried three times. That limit also shows that each attempt is judged separately.
		check(http.MethodGet, "/crash", "", 4)
	}
}

// A request that waits for a job keeps its long timeout when nginx moves it away from a dead node.
func TestProxyWaitsForJobAfterRetry(t *testing.T) {
	t.Parallel()
	balancer.Need(t)
	const ordinaryTimeout = 100 * time.Millisecond
	nodes := startFakeNodes(t, func(http.ResponseWriter, *http.Request) { time.Sleep(3 * ordinaryTimeout) })
	nodes.addresses[0] = "127.0.0.1:3" // refuses connections
	p := startProxy(t, nginxHTTP, nodes, "proxy_read_timeout    75s", "proxy_read_timeout "+ordinaryTimeout.String())
	plain := p.newPlainClient(proxyPatience)
	for range nodes.addresses {
		_, err := plain.do(http.MethodPost, "/v1/backups?wait=1h", "")
		assert.NoError(t, err)
	}
}

// startFailingNodes starts three servers that answer /readyz. They count all other requests, and
// respond with the status in the path, or else close the connection.
func startFailingNodes(t *testing.T, attempts *atomic.Int64) backends {
	t.Helper()
	return startFakeNodes(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/readyz" {
			return
		}
		attempts.Add(1)
		_, err := io.Copy(io.Discard, r.Body)
		assert.NoError(t, err)
		status, err := strconv.Atoi(r.URL.Path[1:])
		if err != nil {
			panic(http.ErrAbortHandler)
		}
		w.WriteHeader(status)
	})
}

// startFakeNodes starts three HTTPS servers with the certificate of a node.
func startFakeNodes(t *testing.T, handler http.HandlerFunc) backends {
	t.Helper()
	clusterSecret, err := secret.Open(filepath.Join(t.TempDir(), "secret"), nil)
	require.NoError(t, err)
	nodes := backends{secret: clusterSecret}
	for range 3 {
		server := httptest.NewUnstartedServer(handler)
		server.TLS = &tls.Config{GetCertificate: clusterSecret.NewCertIssuer(nil).Certificate}
		server.StartTLS()
		t.Cleanup(server.Close)
		nodes.addresses = append(nodes.addresses, server.Listener.Addr().String())
	}
	return nodes
}
