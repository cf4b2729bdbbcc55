//go:build system

package faults

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/internal/test/balancer"
	"github.com/rondodb/rondo/internal/test/inspect"
)

const (
	proxiedBucket = "proxied"
	proxiedPath   = "/v1/kv/" + proxiedBucket + "/"
	proxiedLocks  = "proxied-locks"

	// proxiedTimeout is long enough that no request to a healthy node times out on a busy machine.
	proxiedTimeout = 10 * time.Second

	// nginxRetryInterval is the longest time for which nginx skips a failed node: fail_timeout,
	// which it measures in whole seconds.
	nginxRetryInterval = 11 * time.Second

	largestValue = 16 << 20 // the default of --max-value
)

// proxiedCluster is a secured cluster of three nodes, as one subtest of TestProxies sees it.
type proxiedCluster struct {
	cluster
	network  network
	backends backends
	victim   *proc.Process  // the node that fails
	direct   *client.Client // for another node, without a proxy
}

// TestProxies runs the configurations in deploy. To save time, the subtests share a cluster, and all
// proxies meet each fault together.
func TestProxies(t *testing.T) {
	t.Parallel()
	balancer.Need(t)
	shared := startProxiedCluster(t)
	for _, test := range []struct {
		name string
		run  func(*proxiedCluster)
	}{
		{"keys", (*proxiedCluster).testKeys},
		{"sizes", (*proxiedCluster).testSizes},
		{"transfers", (*proxiedCluster).testTransfers},
		{"resume tokens", (*proxiedCluster).testResumeTokens},
		{"signatures", (*proxiedCluster).testSignatures},
		{"rules", (*proxiedCluster).testRules},
		{"restart", (*proxiedCluster).testRestart},
		{"partition", (*proxiedCluster).testPartition},
		{"pause", (*proxiedCluster).testPause},
		{"kill", (*proxiedCluster).testKill},
		{"survivor", (*proxiedCluster).testSurvivor},
	} {
		passed := t.Run(test.name, func(t *testing.T) {
			c := *shared
			c.t = t
			c.network.t = t
			test.run(&c)
		})
		if !passed {
			return // its fault may still be in effect
		}
	}
}

// secure gives the nodes a cluster secret, which the proxies need. They must not have started yet.
func (c *cluster) secure() *secret.Secret {
	for _, p := range c.nodes {
		p.Args = slices.DeleteFunc(p.Args, func(arg string) bool { return arg == "--insecure" })
	}
	secretFile := filepath.Join(c.t.TempDir(), "secret")
	c.must(proc.Secure(c.nodes, secretFile))
	opened, err := secret.Open(secretFile, nil)
	c.must(err)
	return opened
}

func startProxiedCluster(t *testing.T) *proxiedCluster {
	network, nodes := namespaces(t, 3)
	c := &proxiedCluster{cluster: *nodes, network: *network, victim: nodes.nodes[0]}
	for _, p := range c.nodes {
		p.Args = append(p.Args, "--drain-delay", "5s") // the default, which package proc turns off
		c.backends.addresses = append(c.backends.addresses, fmt.Sprint(p.Host, ":", p.HTTP))
	}
	c.backends.secret = c.secure()
	c.start()

	var err error
	c.direct, err = adminClient(c.nodes[1], proxyPatience)
	c.must(err)
	t.Cleanup(c.direct.Close)
	_, err = admin.SetBucket(t.Context(), c.direct, proxiedLocks, api.Bucket{N: 3, Resolve: "siblings", Consistency: "linearizable"})
	c.must(err)
	return c
}

func (c *proxiedCluster) startProxies() []*proxy {
	var proxies []*proxy
	for _, config := range allProxies {
		proxies = append(proxies, startProxy(c.t, config, c.backends))
	}
	return proxies
}

// checkStored checks, without a proxy, that a value is among those of a key.
func (c *proxiedCluster) checkStored(p *proxy, key, want string) {
	c.t.Helper()
	object, err := c.direct.Get(c.t.Context(), proxiedBucket, key)
	p.must(err)
	var got []string
	for _, value := range object.Values {
		got = append(got, string(value.Data))
	}
	if !slices.Contains(got, want) {
		c.t.Errorf("%s: key %.40q: got %.40q, want %.40q", p.config, key, got, want)
	}
}

// Keys that look like paths arrive unchanged.
func (c *proxiedCluster) testKeys() {
	for _, p := range c.startProxies() {
		plain := p.newPlainClient(proxiedTimeout)
		goClient := p.newClient(p.clientConfig(proxiedTimeout))
		for _, escaped := range []string{
			"..", "../other/k", "a/./b", "https://x//y/", "a%2Fb", "a%252Fb", "%2E%2E%2Fk", "a+b%20c%3F%23;",
			strings.Repeat("%FF", 2048),
		} {
			key, err := url.PathUnescape(escaped)
			p.must(err)
			value := rand.Text()
			_, err = plain.do(http.MethodPut, proxiedPath+escaped, value)
			p.must(err)
			c.checkStored(p, key, value)

			value = rand.Text()
			_, err = goClient.Put(c.t.Context(), proxiedBucket, key, []byte(value))
			p.must(err)
			c.checkStored(p, key, value)
		}

		// nginx rejects these in a path.
		for _, key := range []string{"../../../../k", "a\x00b"} {
			value := rand.Text()
			_, err := goClient.Put(c.t.Context(), proxiedBucket, key, []byte(value))
			p.must(err)
			c.checkStored(p, key, value)
		}
	}
}

// The largest value and a very long URL pass.
func (c *proxiedCluster) testSizes() {
	const target = "/v1/kv/large/k?timeout=60s"
	// One replica is enough, and leaves the processors to the other tests.
	_, err := admin.SetBucket(c.t.Context(), c.direct, "large", api.Bucket{N: 1, Resolve: "lww"})
	c.must(err)
	for i, p := range c.startProxies() {
		plain := p.newPlainClient(proxyPatience)
		want := bytes.Repeat([]byte{byte('a' + i)}, largestValue)
		_, err := plain.do(http.MethodPut, target, string(want))
		p.must(err)
		got, err := plain.do(http.MethodGet, target+"&raw=true", "")
		p.must(err)
		if !bytes.Equal(got, want) {
			c.t.Errorf("%s: got %d bytes, %.10q, want %d bytes, %.10q", p.config, len(got), got, len(want), want)
		}

		_, err = plain.do(http.MethodGet, "/livez?"+strings.Repeat("x", 30<<10), "")
		p.must(err)
	}
	c.must(c.direct.DropBucket(c.t.Context(), "large"))
}

// A DynamoDB signature, which covers the host name and the port, stays valid.
func (c *proxiedCluster) testSignatures() {
	user, err := admin.AddUser(c.t.Context(), c.direct, "signer", api.UserChange{Grants: []string{"admin"}})
	c.must(err)
	for _, p := range c.startProxies() {
		transport := &http.Transport{TLSClientConfig: p.tlsConfig(), DisableKeepAlives: true}
		tables := &tableClient{http: &http.Client{Transport: transport}, urls: []string{p.url()}, user: user}
		p.until(func(ctx context.Context) error { // a node may not know the user yet
			_, err := tables.call(ctx, "ListTables", "{}")
			return err
		})
	}
}

// A rule that an operator adds still applies after the Go client has tried to open a pipeline.
func (c *proxiedCluster) testRules() {
	_, err := c.direct.Put(c.t.Context(), proxiedBucket, "protected", []byte("1"))
	c.must(err)
	for _, config := range httpProxies {
		p := startProxy(c.t, config, c.backends,
			"location / {", "location / { limit_except GET { deny all; }",
			`Connection "";`, "Connection upgrade; proxy_set_header Upgrade $http_upgrade;", // as for WebSockets
			"option forwardfor", "option forwardfor\n http-request deny unless METH_GET")
		goClient := p.newClient(p.clientConfig(proxiedTimeout))
		for range 30 {
			_, err := goClient.Get(c.t.Context(), proxiedBucket, "protected")
			p.must(err)
			c.sleep(20 * time.Millisecond)
		}
		_, err := goClient.Delete(c.t.Context(), proxiedBucket, "protected")
		refusal, ok := errors.AsType[*client.Error](err)
		if !ok {
			c.t.Fatalf("%s: delete: got %v, want a refusal", config, err)
		}
		if refusal.Status != http.StatusForbidden {
			c.t.Errorf("%s: delete: got %v, want status 403", config, err)
		}
	}
}

// A planned restart fails no request, and the node gets requests again afterwards.
func (c *proxiedCluster) testRestart() {
	proxies := c.startProxies()
	applications := c.startApplications(proxies, proxiedTimeout)
	began := time.Now()
	c.must(c.victim.Stop(proxyPatience))
	c.restart(c.victim)
	c.awaitHealed(proxyPatience)
	for _, a := range applications {
		a.finish()
		a.checkNoFailures(began)
	}
	for _, p := range proxies {
		p.newPlainClient(proxiedTimeout).awaitNode(c.victim)
	}
}

// A node loses its peers, but not the proxies. From two seconds after a proxy has marked it down, no
// request fails, and watches and locks work without it.
func (c *proxiedCluster) testPartition() {
	const grace = 2 * time.Second
	proxies := c.startProxies()
	applications := c.startApplications(proxies, proxiedTimeout)
	compose := startProxy(c.t, balancer.Compose, c.backends)
	c.network.cut(c.nodes[:1], c.nodes[1:])
	began := time.Now()

	markedDown := map[*proxy]time.Time{}
	c.until(proxyPatience, func(context.Context) error {
		for _, p := range proxies {
			if markedDown[p].IsZero() && p.hasMarkedUnready(c.victim) {
				markedDown[p] = time.Now()
				c.t.Logf("%s has marked the node down after %.1f s", p.config, time.Since(began).Seconds())
			}
		}
		if len(markedDown) < len(proxies) {
			return fmt.Errorf("%d proxies have marked the node down, want %d", len(markedDown), len(proxies))
		}
		return nil
	})
	retried := time.Now().Add(nginxRetryInterval)
	c.checkWritesMoveOn(nginxHTTP)

	for _, a := range applications {
		a.awaitSteady(retried)
	}
	for _, a := range applications {
		a.finish()
		a.logFailures("the mark", markedDown[a.proxy])
		a.checkNoFailures(markedDown[a.proxy].Add(grace))
	}
	compose.checkAvoids(c.victim)
	c.network.heal()
	c.awaitHealed(proxyPatience)
	c.ready(c.victim)
}

// Clients leave a paused node. When it resumes, it does not apply the writes that they have abandoned.
func (c *proxiedCluster) testPause() {
	applications := c.startApplications(c.startProxies(), 3*time.Second)

	// These clients have proxies to themselves, so one of each three writes goes to the victim.
	writers := map[string]*plainClient{}
	for _, p := range slices.Backward(c.startProxies()) { // nginx last: its idle connections expire soon
		restore := p.preferNode(c.victim)
		for range c.nodes {
			writer := p.newPlainClient(time.Second)
			writer.awaitNode(c.victim)
			writers[rand.Text()] = writer
		}
		restore()
	}

	c.must(c.victim.Pause())
	paused := time.Now()
	var writing sync.WaitGroup
	for key, writer := range writers {
		writing.Go(func() {
			if _, err := writer.do(http.MethodPut, proxiedPath+key, "old"); err != nil {
				c.t.Logf("%s: abandoned a write: %v", writer.proxy.config, err)
			}
		})
	}
	writing.Wait()
	c.checkWritesMoveOn(nginxHTTP)
	for _, a := range applications {
		a.awaitSteady(paused)
		a.logFailures("the pause", paused)
	}
	for key := range writers {
		_, err := c.direct.Put(c.t.Context(), proxiedBucket, key, []byte("new"))
		c.must(err)
	}

	c.must(c.victim.Resume())
	c.awaitHealed(proxyPatience)
	c.ready(c.victim)
	for key, writer := range writers {
		c.checkStored(writer.proxy, key, "new")
	}
	for _, a := range applications {
		a.finish()
	}
}

// A killed node refuses connections, so requests avoid it even before it is marked down. It stays
// down for testSurvivor.
func (c *proxiedCluster) testKill() {
	applications := c.startApplications(c.startProxies(), proxiedTimeout)
	c.kill(c.victim)
	killed := time.Now()
	for _, config := range allProxies {
		c.checkWritesMoveOn(config)
	}
	c.awaitNotAlive(c.victim, c.nodes[1:]...) // it may have been the leader for a lock
	for _, a := range applications {
		a.awaitSteady(killed)
	}
	for _, a := range applications {
		a.finish()
		a.logFailures("the kill", killed)

		// The first request may still use a connection to the victim.
		a.checkNoFailures(a.resultsSince(killed)[0].ended)
	}
}

// checkWritesMoveOn sends writes through new proxies, which try the failed victim first. They must
// reach another node with their key and body intact.
func (c *proxiedCluster) checkWritesMoveOn(config proxyConfig) {
	key := rand.Text() + "//a/../b"
	value := strings.Repeat("v", 1<<20) // more than a proxy keeps in memory
	p := startProxy(c.t, config, c.backends)
	_, err := p.newPlainClient(proxyPatience).do(http.MethodPut, proxiedPath+key+"?timeout=60s", value)
	p.must(err)
	c.checkStored(p, key, value)

	key = rand.Text()
	p = startProxy(c.t, config, c.backends)
	_, err = p.newPlainClient(proxyPatience).do(http.MethodPost, "/v1/kv/"+proxiedBucket, fmt.Sprintf(`[{"put":%q,"value":1}]`, key))
	p.must(err)
	c.checkStored(p, key, "1")
}

// startApplications starts each kind of client behind each proxy. All watches are on the victim, and
// so are all connections in TCP mode.
func (c *proxiedCluster) startApplications(proxies []*proxy, timeout time.Duration) []*application {
	const pipelinedRequests = "rondo_http_pipelined_requests_total"
	pipelinedBefore := c.victimMetric(pipelinedRequests)
	var applications []*application
	for _, p := range proxies {
		restore := p.preferNode(c.victim)
		defer restore()
		unpipelined := p.clientConfig(timeout)
		unpipelined.DisablePipelining = true
		applications = append(applications,
			startPlainApplication(p, timeout),
			startGoApplication(p, "Go client", p.clientConfig(timeout)),
			startGoApplication(p, "Go client without pipelining", unpipelined))
	}

	withGoClient := slices.DeleteFunc(slices.Clone(applications), func(a *application) bool { return a.client == nil })
	for _, a := range withGoClient {
		a.proxy.until(func(ctx context.Context) error {
			before := c.victimMetric("rondo_watchers")
			stop := a.startWatch(ctx)
			if c.victimMetric("rondo_watchers") <= before {
				stop()
				return fmt.Errorf("%s: the watch is not on %s", a.name, c.victim.Name)
			}
			return ctx.Err()
		})
	}
	for _, a := range applications {
		a.awaitSteady(time.Time{})
	}
	c.until(proxyPatience, func(context.Context) error {
		if c.victimMetric(pipelinedRequests) == pipelinedBefore {
			return errors.New("no pipeline has passed through the TCP proxy")
		}
		return nil
	})

	// With this TTL, a renewal is due after 20 s, while the partition lasts.
	ctx, cancel := context.WithTimeout(c.t.Context(), proxyPatience)
	defer cancel()
	for _, a := range withGoClient {
		var err error
		a.lock, err = a.client.With(client.Options{TTL: time.Minute}).Lock(ctx, proxiedLocks, a.prefix, []byte(a.name))
		a.proxy.must(err)
	}
	return applications
}

func (c *proxiedCluster) victimMetric(name string) float64 {
	c.t.Helper()
	config, err := c.victim.Client()
	c.must(err)
	metrics, err := inspect.Node{Name: c.victim.Name, URL: c.victim.URL(), As: &config}.Metrics(c.t.Context())
	c.must(err)
	return metrics.Sum(name)
}
