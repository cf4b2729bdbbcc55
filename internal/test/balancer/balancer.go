//go:build system && linux

// Package balancer runs the load balancer configurations in deploy, for the tests in internal/test.
package balancer

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/inspect"
	"github.com/rondodb/rondo/internal/test/poll"
)

// Config is the path of a configuration file in the directory deploy.
type Config string

// The supplied configurations.
const (
	Nginx       Config = "nginx/rondo.conf"
	HAProxyHTTP Config = "haproxy/http.cfg"
	HAProxyTCP  Config = "haproxy/tcp.cfg"
	Compose     Config = "compose/haproxy.cfg"
)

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

// haproxyService matches the settings that only a system service or a container can use.
var haproxyService = regexp.MustCompile(`(?m)^ +(chroot|user|group|uid|gid|default-server resolvers) .*\n`)

// Balancer is a running nginx or HAProxy. The cluster's CA has signed its certificate.
type Balancer struct {
	Address string // on which it listens
	Dir     string // has its configuration, certificates and log

	t *testing.T
}

// Need skips the test unless both programs are installed.
func Need(t *testing.T) {
	t.Helper()
	for _, program := range []string{"nginx", "haproxy"} {
		if _, err := exec.LookPath(program); err != nil {
			effort.Missing(t, "the programs nginx and haproxy are needed: "+err.Error())
		}
	}
}

// Start runs a configuration until the test ends. It changes only what depends on the machine:
// addresses, paths, the service account and the connection limit. edits are further pairs of old and
// new text. nodes has the host and port of n1, n2 and n3.
func Start(t *testing.T, config Config, nodes []string, cluster *secret.Secret, edits ...string) *Balancer {
	t.Helper()
	b := &Balancer{t: t, Dir: t.TempDir()}
	// On a loopback address of its own, no other test can take its port.
	host := fmt.Sprintf("127.%d.%d.%d", 1+rand.IntN(254), rand.IntN(256), 1+rand.IntN(254))
	b.Address = host + ":7443"

	certificate, key := inspect.Certificate(t, cluster, host)
	b.writeFile("fullchain.pem", string(certificate))
	b.writeFile("privkey.pem", string(key))
	b.writeFile("site.pem", string(certificate)+string(key))
	b.writeFile("ca.pem", string(cluster.CACertificates()))

	supplied, err := os.ReadFile(filepath.Join("../../../deploy", string(config)))
	require.NoError(b.t, err)
	text := strings.NewReplacer(slices.Concat(edits, []string{
		"10.0.0.1:7070", nodes[0],
		"10.0.0.2:7070", nodes[1],
		"10.0.0.3:7070", nodes[2],
		"n1:7070", nodes[0],
		"n2:7070", nodes[1],
		"n3:7070", nodes[2],
		"n4:7070", "127.0.0.1:1", // absent, as without the profile "scale"
		"n5:7070", "127.0.0.1:1",
		"bind :7060", "bind " + b.Address,
		"listen 443", "listen " + b.Address,
		"bind :443", "bind " + b.Address,
		"bind :7070", "bind " + b.Address,
		"/etc/nginx/rondo", b.Dir,
		"/etc/haproxy/rondo", b.Dir,
		"/run/haproxy", b.Dir,
		"/dev/log", "stderr",
		"maxconn 8000", "maxconn 400",
	})...).Replace(string(supplied))

	if config == Nginx {
		b.writeFile("rondo.conf", text)
		b.writeFile("nginx.conf", nginxMain)
		b.run("nginx", "-p", b.Dir, "-c", "nginx.conf")
	} else {
		b.writeFile("haproxy.cfg", haproxyService.ReplaceAllString(text, ""))
		b.run("haproxy", "-db", "-dW", "-f", "haproxy.cfg") // -dW makes warnings fatal
	}
	return b
}

// run starts the program, and waits until it listens.
func (b *Balancer) run(program string, args ...string) {
	b.t.Helper()
	log, err := os.Create(filepath.Join(b.Dir, "log"))
	require.NoError(b.t, err)
	defer log.Close()

	cmd := exec.CommandContext(b.t.Context(), program, args...)
	cmd.Dir = b.Dir
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	require.NoError(b.t, cmd.Start())
	b.t.Cleanup(func() {
		_ = cmd.Wait() // the end of the test's context has killed it
		if b.t.Failed() {
			b.t.Logf("log of %s:\n%s", program, b.Log())
		}
	})
	poll.Until(b.t, program, time.Minute, 50*time.Millisecond, func() error {
		conn, err := net.Dial("tcp", b.Address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

func (b *Balancer) writeFile(name, text string) {
	b.t.Helper()
	require.NoError(b.t, os.WriteFile(filepath.Join(b.Dir, name), []byte(text), 0o600))
}

// Log returns what the program has logged so far.
func (b *Balancer) Log() string {
	b.t.Helper()
	text, err := os.ReadFile(filepath.Join(b.Dir, "log"))
	require.NoError(b.t, err)
	return string(text)
}
