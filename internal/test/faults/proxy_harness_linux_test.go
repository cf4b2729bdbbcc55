//go:build system

package faults

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/internal/test/balancer"
	"github.com/rondodb/rondo/internal/test/poll"
)

type proxyConfig = balancer.Config

const (
	nginxHTTP   = balancer.Nginx
	haproxyHTTP = balancer.HAProxyHTTP
	haproxyTCP  = balancer.HAProxyTCP
)

var (
	httpProxies = []proxyConfig{nginxHTTP, haproxyHTTP}
	allProxies  = []proxyConfig{nginxHTTP, haproxyHTTP, haproxyTCP}
)

// proxyPatience limits the wait for anything that must happen eventually.
const proxyPatience = time.Minute

// backends is what a proxy needs to know about a cluster.
type backends struct {
	addresses []string // of n1, n2 and n3
	secret    *secret.Secret
}

// proxy is a running nginx or HAProxy.
type proxy struct {
	*balancer.Balancer
	backends
	t      *testing.T
	config proxyConfig
}

// startProxy runs a configuration until the test ends. See balancer.Start.
func startProxy(t *testing.T, config proxyConfig, to backends, edits ...string) *proxy {
	t.Helper()
	return &proxy{Balancer: balancer.Start(t, config, to.addresses, to.secret, edits...), backends: to, t: t, config: config}
}

func (p *proxy) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatalf("%s: %v", p.config, err)
	}
}

func (p *proxy) until(condition func(context.Context) error) {
	p.t.Helper()
	p.must(poll.WaitContext(p.t.Context(), proxyPatience, pollTick, condition))
}

func (p *proxy) url() string { return "https://" + p.Address }

// hasMarkedUnready reports whether the proxy has stopped using a node because the node said that it is
// not ready. A timeout on a busy machine does not count.
func (p *proxy) hasMarkedUnready(node *proc.Process) bool {
	p.t.Helper()
	if p.config == nginxHTTP {
		disabled := regexp.MustCompile(`temporarily disabled while reading response header.*` + regexp.QuoteMeta(node.URL()))
		return disabled.MatchString(p.Log())
	}
	down := regexp.MustCompile(`(?m)^nodes,` + node.Name + `,.*,DOWN,.*L7STS,503,`)
	return down.MatchString(p.command("show stat"))
}

// command runs a command of HAProxy's runtime API.
func (p *proxy) command(line string) string {
	p.t.Helper()
	conn, err := net.Dial("unix", filepath.Join(p.Dir, "admin.sock"))
	p.must(err)
	defer conn.Close()
	_, err = fmt.Fprintln(conn, line)
	p.must(err)
	response, err := io.ReadAll(conn)
	p.must(err)
	return string(response)
}

// preferNode sends new connections to one node until restore is called. That is only needed in TCP
// mode: otherwise, every client uses all nodes in turn.
func (p *proxy) preferNode(node *proc.Process) (restore func()) {
	setOthers := func(state string) {
		for _, name := range []string{"n1", "n2", "n3"} {
			if p.config == haproxyTCP && name != node.Name {
				p.command("set server nodes/" + name + " state " + state)
			}
		}
	}
	setOthers("drain")
	return func() { setOthers("ready") }
}

// clientConfig returns the configuration of an admin who knows only the proxy.
func (p *proxy) clientConfig(timeout time.Duration) client.Config {
	return client.Config{
		Nodes:    []string{p.url()},
		Timeout:  timeout,
		User:     auth.AdminName,
		Password: p.secret.AdminPassword(),
		TLS:      p.tlsConfig(),
	}
}

func (p *proxy) tlsConfig() *tls.Config {
	return &tls.Config{RootCAs: p.secret.CACertPool(), ServerName: secret.ServerName}
}

// newClient returns a Go client that is closed when the test ends.
func (p *proxy) newClient(config client.Config) *client.Client {
	p.t.Helper()
	c, err := client.New(config)
	p.must(err)
	p.t.Cleanup(c.Close)
	return c
}

// goUntilStopped runs a function until stop is called or the test ends. stop waits for it to return.
func goUntilStopped(t *testing.T, run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { run(ctx) })
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return stop
}
