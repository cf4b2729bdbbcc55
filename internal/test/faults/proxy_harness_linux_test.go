//go:build system

package faults

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/auth"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/inspect"
	"github.com/rondodb/rondo/internal/test/poll"
)

// proxyConfig is the path of a configuration file in the directory deploy.
type proxyConfig string

const (
	nginxHTTP   proxyConfig = "nginx/rondo.conf"
	haproxyHTTP proxyConfig = "haproxy/http.cfg"
	haproxyTCP  proxyConfig = "haproxy/tcp.cfg"
)

var (
	httpProxies = []proxyConfig{nginxHTTP, haproxyHTTP}
	allProxies  = []proxyConfig{nginxHTTP, haproxyHTTP, haproxyTCP}
)

// proxyPatience limits the wait for anything that must happen eventually.
const proxyPatience = time.Minute

// nginxMain takes the place of /etc/nginx/nginx.conf. Without a master process, no worker can outlive
// the test.
const nginxMain = `daemon off;
master_process off;
pid nginx.pid;
error_log stderr warn;
events { }
http {
	access_log off;
	client_body_temp_path body;
	proxy_temp_path proxy;
	fastcgi_temp_path fastcgi;
	scgi_temp_path scgi;
	uwsgi_temp_path uwsgi;
	include rondo.conf;
}
`

// haproxyService matches the settings that only a system service can use.
var haproxyService = regexp.MustCompile(`(?m)^ +(chroot|user|group) .*\n`)

// backends is what a proxy needs to know about a cluster.
type backends struct {
	addresses []string // of n1, n2 and n3
	secret    *secret.Secret
}

// proxy is a running nginx or HAProxy.
type proxy struct {
	backends
	t       *testing.T
	config  proxyConfig
	dir     string // has its configuration, certificates and log
	address string // on which it listens
}

// needProxies skips the test unless both programs are installed.
func needProxies(t *testing.T) {
	t.Helper()
	for _, program := range []string{"nginx", "haproxy"} {
		if _, err := exec.LookPath(program); err != nil {
			effort.Missing(t, "the programs nginx and haproxy are needed: "+err.Error())
		}
	}
}

// startProxy runs a configuration until the test ends. It changes only what depends on the machine:
// addresses, paths, the service account and the connection limit. edits are further pairs of old and
// new text.
func startProxy(t *testing.T, config proxyConfig, to backends, edits ...string) *proxy {
	t.Helper()
	p := &proxy{backends: to, t: t, config: config, dir: t.TempDir()}
	// On a loopback address of its own, no other test can take its port.
	p.address = fmt.Sprintf("127.%d.%d.%d:7443", 1+rand.IntN(254), rand.IntN(256), 1+rand.IntN(254))

	certificate, key := inspect.Certificate(t, to.secret, secret.ServerName)
	p.writeFile("fullchain.pem", string(certificate))
	p.writeFile("privkey.pem", string(key))
	p.writeFile("site.pem", string(certificate)+string(key))
	p.writeFile("ca.pem", string(to.secret.CACertificates()))

	supplied, err := os.ReadFile(filepath.Join("../../../deploy", string(config)))
	p.must(err)
	text := strings.NewReplacer(slices.Concat(edits, []string{
		"10.0.0.1:7070", to.addresses[0],
		"10.0.0.2:7070", to.addresses[1],
		"10.0.0.3:7070", to.addresses[2],
		"listen 443", "listen " + p.address,
		"bind :443", "bind " + p.address,
		"bind :7070", "bind " + p.address,
		"/etc/nginx/rondo", p.dir,
		"/etc/haproxy/rondo", p.dir,
		"/run/haproxy", p.dir,
		"/dev/log", "stderr",
		"maxconn 8000", "maxconn 400",
	})...).Replace(string(supplied))

	if config == nginxHTTP {
		p.writeFile("rondo.conf", text)
		p.writeFile("nginx.conf", nginxMain)
		p.run("nginx", "-p", p.dir, "-c", "nginx.conf")
	} else {
		p.writeFile("haproxy.cfg", haproxyService.ReplaceAllString(text, ""))
		p.run("haproxy", "-db", "-dW", "-f", "haproxy.cfg") // -dW makes warnings fatal
	}
	return p
}

// run starts the program, and waits until it listens.
func (p *proxy) run(program string, args ...string) {
	p.t.Helper()
	log, err := os.Create(filepath.Join(p.dir, "log"))
	p.must(err)
	defer log.Close()

	cmd := exec.CommandContext(p.t.Context(), program, args...)
	cmd.Dir = p.dir
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	p.must(cmd.Start())
	p.t.Cleanup(func() {
		_ = cmd.Wait() // the end of the test's context has killed it
		if p.t.Failed() {
			p.t.Logf("log of %s:\n%s", p.config, p.log())
		}
	})
	p.until(func(context.Context) error {
		conn, err := net.Dial("tcp", p.address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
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

func (p *proxy) writeFile(name, text string) {
	p.t.Helper()
	p.must(os.WriteFile(filepath.Join(p.dir, name), []byte(text), 0o600))
}

func (p *proxy) log() string {
	p.t.Helper()
	text, err := os.ReadFile(filepath.Join(p.dir, "log"))
	p.must(err)
	return string(text)
}

func (p *proxy) url() string { return "https://" + p.address }

// hasMarkedUnready reports whether the proxy has stopped using a node because the node said that it is
// not ready. A timeout on a busy machine does not count.
func (p *proxy) hasMarkedUnready(node *proc.Process) bool {
	p.t.Helper()
	if p.config == nginxHTTP {
		disabled := regexp.MustCompile(`temporarily disabled while reading response header.*` + regexp.QuoteMeta(node.URL()))
		return disabled.MatchString(p.log())
	}
	down := regexp.MustCompile(`(?m)^nodes,` + node.Name + `,.*,DOWN,.*L7STS,503,`)
	return down.MatchString(p.command("show stat"))
}

// command runs a command of HAProxy's runtime API.
func (p *proxy) command(line string) string {
	p.t.Helper()
	conn, err := net.Dial("unix", filepath.Join(p.dir, "admin.sock"))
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
