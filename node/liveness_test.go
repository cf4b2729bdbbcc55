package node

import (
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/storage"
)

// /livez responds however long a store takes to open, at the start and later. Otherwise Kubernetes would
// restart a long salvage forever.
func TestLiveWhileStoreOpens(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	listening := make(chan string, 8)
	opening := make(chan struct{})
	mayOpen := make(chan struct{})
	machine := realMachine()
	machine.listen = func(network, addr string) (net.Listener, error) {
		listener, err := net.Listen(network, addr)
		if err == nil {
			listening <- listener.Addr().String()
		}
		return listener, err
	}
	machine.adjust = func(part any) {
		if _, isStore := part.(*storage.Config); isStore {
			opening <- struct{}{}
			<-mayOpen
		}
		c.shrinkMemtables(part)
	}
	n, err := New(Config{
		Data: filepath.Join(c.dir, "n1"), Name: "n1", Cluster: c.name, Cache: 32 << 20, Anonymous: "admin",
		HTTP: "127.0.0.1:0", Peer: "127.0.0.1:0", Gossip: "127.0.0.1:0", SecretFile: filepath.Join(c.dir, "secret"),
		machine: machine,
	}, slog.New(slog.DiscardHandler))
	require.NoError(t, err)

	opened := make(chan error, 1)
	go func() { opened <- n.Open() }()
	<-opening
	require.NotEmpty(t, listening, "the HTTP port is closed")
	address := <-listening
	url := "http://" + address
	wantStandby(t, c, url)
	roots := x509.NewCertPool()
	require.True(t, roots.AppendCertsFromPEM(n.secret.CACertificates()))
	https := http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	response, err := https.Get("https://" + address + "/livez")
	require.NoError(t, err)
	assert.Equal(t, http.StatusOK, response.StatusCode)
	require.NoError(t, response.Body.Close())

	mayOpen <- struct{}{}
	require.NoError(t, <-opened)
	c.nodes["n1"] = n
	c.awaitReady()
	status, _, body := c.do("PUT", url+"/v1/kv/b/k", "1", "Connection", "close")
	assert.Equal(t, http.StatusOK, status, "%s", body)

	n.currentInstance().addressChanged <- "127.0.0.1" // reopens the store
	<-opening
	wantStandby(t, c, url)
	mayOpen <- struct{}{}
	require.Eventually(t, func() bool { return n.currentInstance() != nil }, time.Minute, 10*time.Millisecond)
	c.awaitReady()
	_, _, body = c.do("GET", url+"/v1/kv/b/k?raw=true", "", "Connection", "close")
	assert.Equal(t, "1", string(body))

	c.stop("n1")
	listener, err := net.Listen("tcp", address)
	require.NoError(t, err, "the port is still open")
	require.NoError(t, listener.Close())
}

// wantStandby checks the responses of a node whose store is closed.
func wantStandby(t *testing.T, c *cluster, url string) {
	t.Helper()
	status, _, body := c.do("GET", url+"/livez", "")
	assert.Equal(t, http.StatusOK, status)
	assert.JSONEq(t, `{"status":"alive","version":"`+Version()+`"}`, string(body))

	for _, path := range []string{"/readyz", "/readyz?quorum=false", "/livez?node=n2"} {
		status, _, _ = c.do("GET", url+path, "")
		assert.Equal(t, http.StatusServiceUnavailable, status, path)
	}
	status, _, body = c.do("PUT", url+"/v1/kv/b/k", strings.Repeat("2", 1000))
	assert.Equal(t, http.StatusServiceUnavailable, status)
	assert.Contains(t, string(body), `"code":"not_ready"`)
	assert.Contains(t, string(body), `"outcome":"not_applied"`)
	status, _, _ = c.do("PUT", url+"/v1/kv/b/k", "2", "Rondo-Require-Ready", "true")
	assert.Equal(t, http.StatusBadGateway, status, "a proxy must try another node")

	watch, err := http.NewRequest("GET", url+"/v1/watch/b", nil)
	require.NoError(t, err)
	watch.Header.Set("Accept", "text/event-stream")
	response, err := http.DefaultClient.Do(watch)
	if !assert.Error(t, err, "an EventSource would give up after an error status") {
		assert.NoError(t, response.Body.Close())
	}
}
