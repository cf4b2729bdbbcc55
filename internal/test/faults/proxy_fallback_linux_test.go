//go:build system

package faults

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/balancer"
	"github.com/rondodb/rondo/internal/test/poll"
)

// When no node is ready, every proxy serves what the last member can. This destroys the cluster,
// so it must be the last subtest.
func (c *proxiedCluster) testSurvivor() {
	survivor := c.nodes[1]
	lost := []*proc.Process{c.victim, c.nodes[2]}
	startProxies := func() []*proxy {
		return append(c.startProxies(), startProxy(c.t, balancer.Compose, c.backends))
	}

	proxies := startProxies()
	c.kill(c.nodes[2])
	c.awaitStatus(survivor, "/readyz", http.StatusServiceUnavailable)
	for _, p := range proxies {
		p.awaitEmptyBackend("nodes")
		p.checkWeakRequests()
	}

	// Only nodes without a ring are alive.
	c.kill(survivor)
	for _, node := range lost {
		c.must(os.RemoveAll(node.Data))
		c.must(node.Start())
		c.awaitStatus(node, "/readyz?quorum=false", http.StatusServiceUnavailable)
	}
	for _, p := range startProxies() {
		p.awaitEmptyBackend("nodes")
		p.awaitEmptyBackend("without_quorum")
		health, err := p.newPlainClient(proxiedTimeout).do(http.MethodGet, "/v1/cluster/health", "")
		p.must(err)
		assert.Contains(c.t, string(health), "Not ready", p.config)
	}

	// The survivor restarts beside them, and gets all requests.
	c.must(survivor.Start())
	c.awaitStatus(survivor, "/readyz?quorum=false", http.StatusOK)
	c.awaitStatus(survivor, "/readyz", http.StatusServiceUnavailable)
	for _, p := range startProxies() {
		p.awaitEmptyBackend("nodes")
		for _, node := range lost {
			p.awaitHAProxyLog("Server without_quorum/" + node.Name + " is DOWN")
			p.checkAvoids(node)
		}
		p.checkWeakRequests()
	}

	// The chart's second Service cannot avoid the empty nodes, so they must pass requests on.
	for _, node := range lost {
		direct := &proxy{Balancer: &balancer.Balancer{Address: fmt.Sprint(node.Host, ":", node.HTTP)}, backends: c.backends, t: c.t}
		direct.checkWeakRequests()
	}
}

// awaitStatus waits until a node responds to a health check with this status.
func (c *cluster) awaitStatus(node *proc.Process, path string, status int) {
	c.t.Helper()
	direct := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: proxiedTimeout}
	c.until(proxyPatience, func(context.Context) error {
		response, err := direct.Get(fmt.Sprint("http://", node.Host, ":", node.HTTP, path))
		if err != nil {
			return err
		}
		defer response.Body.Close()
		return poll.Equal(status, response.StatusCode)
	})
}

func (p *proxy) awaitEmptyBackend(name string) {
	p.t.Helper()
	p.awaitHAProxyLog("backend '" + name + "' has no server available")
}

// awaitHAProxyLog waits for the result of a health check. nginx has none: it learns from requests.
func (p *proxy) awaitHAProxyLog(text string) {
	p.t.Helper()
	if p.config == nginxHTTP {
		return
	}
	p.until(func(context.Context) error {
		return poll.Expect(strings.Contains(p.Log(), text), "the log lacks %q", text)
	})
}

// checkAvoids checks that new connections do not reach a node.
func (p *proxy) checkAvoids(node *proc.Process) {
	p.t.Helper()
	plain := p.newPlainClient(proxiedTimeout)
	for range 2 * len(p.addresses) {
		body, err := plain.do(http.MethodGet, "/v1/node", "")
		p.must(err)
		var status api.Node
		p.must(json.Unmarshal(body, &status))
		assert.NotEqual(p.t, node.Name, status.Name, p.config)
		plain.disconnect()
	}
}

// checkWeakRequests sends the requests that need no quorum, from several clients that never retry.
func (p *proxy) checkWeakRequests() {
	var clients sync.WaitGroup
	for range 4 {
		plain := p.newPlainClient(proxyPatience)
		send := func(method, target, body string) string {
			defer plain.disconnect()
			response, err := plain.do(method, target, body)
			assert.NoError(p.t, err, "%s: %s", p.config, target)
			return string(response)
		}
		clients.Go(func() {
			key := rand.Text() + "//a/../b"
			assert.Contains(p.t, send(http.MethodPut, proxiedPath+key+"?w=1&timeout=30s", "7"), key, p.config)
			assert.Equal(p.t, "7", send(http.MethodGet, proxiedPath+key+"?r=1&raw=true&timeout=30s", ""), p.config)
			assert.Contains(p.t, send(http.MethodGet, "/v1/cluster/health", ""), `"members":3`, p.config)
			assert.Contains(p.t, send(http.MethodGet, "/", ""), "<html", p.config)
			record := fmt.Sprintf(`{"key":%q,"value":1}`, rand.Text())
			assert.Contains(p.t, send(http.MethodPost, "/v1/import/"+proxiedBucket+"?w=1", record), `"imported":1`, p.config)
		})
	}
	clients.Wait()
}
