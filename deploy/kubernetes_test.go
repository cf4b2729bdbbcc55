//go:build system

package deploy_test

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/internal/test/inspect"
	"github.com/rondodb/rondo/internal/test/poll"
)

// pods simulates the pods of a release with containers. A hosts file replaces the DNS records of the
// Services, so the test can make them late or stale.
type pods struct {
	*engine
	set     statefulSet
	name    string // name of the network, and prefix of all other names
	subnet  string // the first three bytes
	address int    // last byte of the most recent address; addresses are never reused
	hosts   string // path of the hosts file
	secrets string // has a directory for each Secret and ConfigMap
	nodes   []inspect.Node
	ports   []int
	now     map[int]string // the addresses of the pods, by number
}

// newPods prepares the pods of set, and a Secret for it with clusterSecret. It starts none.
func newPods(t *testing.T, e *engine, set statefulSet, clusterSecret string) *pods {
	t.Helper()
	dir := t.TempDir()
	p := &pods{
		engine:  e,
		set:     set,
		name:    fmt.Sprint("rondo-pods-", os.Getpid(), "-", set.Metadata.Name),
		address: 9,
		hosts:   filepath.Join(dir, "hosts"),
		secrets: filepath.Join(dir, "secrets"),
		now:     map[int]string{},
	}
	image.once.Do(func() { image.name, image.err = buildImage(t.TempDir()) })
	require.NoError(t, image.err)
	require.NoError(t, os.Chmod(dir, 0o755))
	p.createSecret(t, set.Metadata.Name, map[string]string{"cluster": clusterSecret})
	file := filepath.Join(p.secrets, set.Metadata.Name, "cluster")
	p.resolve(t)

	t.Cleanup(func() {
		for i := range p.nodes {
			if t.Failed() {
				out, _ := try(time.Minute, nil, "sh", "-c", "docker logs --tail=40 2>&1 "+
					p.container(i))
				printDetail(t, p.container(i)+":\n"+out)
			}
			_, _ = try(time.Minute, nil, "docker", "rm", "-f", p.container(i))
			_, _ = try(time.Minute, nil, "docker", "volume", "rm", p.container(i))
		}
		if out, err := try(time.Minute, nil, "docker", "network", "rm", p.name); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
	})
	for tries := 0; ; tries++ { // another network may have these addresses
		p.subnet = fmt.Sprintf("10.%d.%d.", 100+rand.IntN(100), rand.IntN(256))
		out, err := try(time.Minute, nil, "docker", "network", "create", "--subnet", p.subnet+"0/24", p.name)
		if err == nil {
			break
		}
		if tries == 5 {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	ports, err := proc.FreePorts(p.set.Spec.Replicas)
	require.NoError(t, err)
	for i, port := range ports {
		node := proc.New(proc.Spec{Host: "127.0.0.1", HTTP: port, SecretFile: file})
		as, err := node.Client()
		require.NoError(t, err)
		p.ports = append(p.ports, port)
		p.nodes = append(p.nodes, inspect.Node{Name: p.podName(i), URL: node.URL(), As: &as})
	}
	return p
}

func (p *pods) container(i int) string { return fmt.Sprint(p.name, "-", i) }

func (p *pods) podName(i int) string { return fmt.Sprint(p.set.Metadata.Name, "-", i) }

func (p *pods) createSecret(t *testing.T, name string, data map[string]string) {
	t.Helper()
	dir := filepath.Join(p.secrets, name)
	for key, value := range data {
		file := filepath.Join(dir, key)
		require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o755))
		err := os.WriteFile(file, []byte(value), 0o444)
		if err == nil && os.Getuid() == 0 { // as Kubernetes does it for fsGroup
			err = errors.Join(os.Chown(file, 0, 65532), os.Chmod(file, 0o440))
		}
		require.NoError(t, err)
	}
}

func (p *pods) secretValue(t *testing.T, ref secretKey) string {
	t.Helper()
	return read(t, filepath.Join(p.secrets, ref.Name, ref.Key))
}

// resolve points the headless Service and the client Service at the pods' current addresses.
func (p *pods) resolve(t *testing.T) {
	t.Helper()
	text := "127.0.0.1 localhost\n"
	for _, address := range p.now {
		text += address + " " + p.set.Spec.ServiceName + " " + p.set.Metadata.Name + "\n"
	}
	require.NoError(t, os.WriteFile(p.hosts, []byte(text), 0o644))
}

// runArguments returns the flags of "docker run" that give a container the environment and the
// volumes of a pod, other than those from claim templates.
func (p *pods) runArguments(t *testing.T, pod podSpec, name, address string) []string {
	t.Helper()
	args := []string{
		"--hostname", name, "--network", p.name, "--ip", address, "-v", p.hosts + ":/etc/hosts:ro",
		"--read-only", "--cap-drop=ALL", "--security-opt=no-new-privileges", "--memory=1g",
	}
	secretValue := func(ref secretKey) string { return p.secretValue(t, ref) }
	for _, variable := range pod.Containers[0].environment(name, address, secretValue) {
		args = append(args, "-e", variable)
	}
	for _, mount := range pod.Containers[0].VolumeMounts {
		for _, volume := range pod.Volumes {
			switch {
			case volume.Name != mount.Name:
			case volume.Secret.SecretName != "", volume.ConfigMap.Name != "":
				source := filepath.Join(p.secrets, cmp.Or(volume.Secret.SecretName, volume.ConfigMap.Name))
				args = append(args, "--mount", "type=bind,readonly,source="+source+",target="+mount.MountPath)
			case volume.Projected.Sources != nil:
				source := p.project(t, address, volume.Projected.Sources)
				args = append(args, "--mount", "type=bind,readonly,source="+source+",target="+mount.MountPath)
			default:
				args = append(args, "--tmpfs", mount.MountPath+":mode=1777")
			}
		}
	}
	return args
}

// project writes the files of a projected volume to a directory with this name, and returns its path.
func (p *pods) project(t *testing.T, name string, sources []projection) string {
	t.Helper()
	fields := map[string]string{}
	for key, value := range p.set.Spec.Template.Metadata.Annotations {
		fields["metadata.annotations['"+key+"']"] = value
	}
	files := map[string]string{}
	for _, source := range sources {
		for _, item := range source.Secret.Items {
			files[item.Path] = p.secretValue(t, secretKey{source.Secret.Name, item.Key})
		}
		for _, item := range source.DownwardAPI.Items {
			files[item.Path] = fields[item.FieldRef.FieldPath]
		}
	}
	p.createSecret(t, name, files)
	return filepath.Join(p.secrets, name)
}

// createPassword creates a Secret with a random password, and returns the password.
func (p *pods) createPassword(t *testing.T, name string) string {
	t.Helper()
	password := p.run(t, "openssl", "rand", "-hex", "32")
	p.createSecret(t, name, map[string]string{"password": password + "\n"})
	return password
}

func (p *pods) nextAddress() string {
	p.address++
	return p.subnet + fmt.Sprint(p.address)
}

// start starts a pod with a new address, and with its volume.
func (p *pods) start(t *testing.T, i int) {
	t.Helper()
	p.now[i] = p.nextAddress()
	args := []string{
		"docker", "run", "-d", "--name", p.container(i), "-p", fmt.Sprintf("127.0.0.1:%d:7070", p.ports[i]),
		"-v", p.container(i) + ":/data",
		"-e", "RONDO_AUTO_REPLACE=3s",
		// Kubernetes sets these for a service named rondo, unless enableServiceLinks is false.
		"-e", "RONDO_SERVICE_HOST=10.0.0.1", "-e", "RONDO_SERVICE_PORT=7070",
		"-e", "RONDO_PORT=tcp://10.0.0.1:7070", "-e", "RONDO_PORT_7070_TCP=tcp://10.0.0.1:7070",
	}
	args = append(args, p.runArguments(t, p.set.Spec.Template.Spec, p.podName(i), p.now[i])...)
	p.run(t, append(args, image.name)...)
}

// rondo runs a command in the first pod, like "kubectl exec", and returns its output.
func (p *pods) rondo(t *testing.T, args ...string) string {
	t.Helper()
	return p.run(t, append([]string{"docker", "exec", p.container(0), "/rondo"}, args...)...)
}

// stop ends a pod as a rolling update or an eviction does.
func (p *pods) stop(t *testing.T, i int) {
	t.Helper()
	spec := p.set.Spec.Template.Spec
	p.run(t, append([]string{"docker", "exec", p.container(i)}, spec.Containers[0].Lifecycle.PreStop.Exec.Command...)...)
	p.run(t, "docker", "stop", "-t", fmt.Sprint(spec.TerminationGracePeriodSeconds), p.container(i))
	code := p.run(t, "docker", "inspect", "-f", "{{.State.ExitCode}}", p.container(i))
	assert.Equal(t, "0", code, "exit code of %s", p.container(i))
	p.remove(t, i)
}

func (p *pods) remove(t *testing.T, i int) {
	t.Helper()
	p.run(t, "docker", "rm", "-f", p.container(i))
}

// waitStatus waits until a probe returns the given status.
func (p *pods) waitStatus(t *testing.T, i int, path string, want int) {
	t.Helper()
	const limit = 90 * time.Second
	poll.Until(t, fmt.Sprintf("%s of pod %d", path, i), limit, 100*time.Millisecond, func() error {
		status, body, err := request(http.MethodGet, fmt.Sprintf("http://127.0.0.1:%d%s", p.ports[i], path), "")
		if err != nil {
			return err
		}
		return poll.Expect(status == want, "got %d %s, want %d", status, body, want)
	})
}

// Takes the StatefulSet of kubernetes.yaml through startup, pod and volume loss, a rolling update and
// a full restart.
func TestKubernetes(t *testing.T) {
	t.Parallel()
	p := newPods(t, newEngine(t), render(t, "rondo", "plain/kubernetes.yaml").StatefulSets[0], strings.Repeat("5a", 32)+"\n")
	p.createPassword(t, "rondo-admin")

	// All pods start at once, before their names resolve. They run, but are not ready.
	for i := range p.nodes {
		p.start(t, i)
	}
	for i := range p.nodes {
		p.waitStatus(t, i, "/livez", http.StatusOK)
		p.waitStatus(t, i, "/readyz", http.StatusServiceUnavailable)
	}
	p.resolve(t)
	for i := range p.nodes {
		p.waitStatus(t, i, "/readyz", http.StatusOK)
	}

	status, body, err := request(http.MethodPut, fmt.Sprintf("http://127.0.0.1:%d/v1/kv/b/k", p.ports[0]), "v")
	require.NoError(t, err)
	assert.Equal(t, http.StatusBadRequest, status, "a write without HTTPS: %s", body)

	// The certificate is valid for every name that cluster DNS resolves.
	roots := x509.NewCertPool()
	require.True(t, roots.AppendCertsFromPEM([]byte(p.rondo(t, "ca"))))
	for _, host := range []string{"rondo", "rondo-0.rondo-nodes"} {
		for _, domain := range []string{"", ".prod", ".prod.svc", ".prod.svc.cluster.local"} {
			conn, err := tls.Dial("tcp", fmt.Sprint("127.0.0.1:", p.ports[0]), &tls.Config{ServerName: host + domain, RootCAs: roots})
			require.NoError(t, err, host+domain)
			require.NoError(t, conn.Close())
		}
	}

	load := newLoad(t, p.nodes)

	// A machine dies. The pod comes back on another one, with its volume, at a new address.
	p.remove(t, 1)
	p.start(t, 1)
	p.resolve(t)
	p.waitStatus(t, 1, "/readyz", http.StatusOK)
	settled(t, p.nodes)

	// A volume is lost. The new pod replaces the old one.
	p.remove(t, 2)
	p.run(t, "docker", "volume", "rm", p.container(2))
	p.start(t, 2)
	p.resolve(t)
	p.waitStatus(t, 2, "/readyz", http.StatusOK)
	settled(t, p.nodes)

	// A rolling update starts with the last pod, and continues when its replacement is ready. DNS
	// keeps returning the old addresses for a while.
	for i := len(p.nodes) - 1; i >= 0; i-- {
		p.stop(t, i)
		p.start(t, i)
		p.waitStatus(t, i, "/readyz", http.StatusOK)
		p.resolve(t)
	}
	// Docker accepts connections for a container before its node listens, which leaves the outcome
	// of a write unknown. How often that happens depends on the node's startup time.
	load.finish(30)

	// All stop at once, and start again at other addresses.
	for i := range p.nodes {
		p.remove(t, i)
	}
	for i := range p.nodes {
		p.start(t, i)
	}
	p.resolve(t)
	for i := range p.nodes {
		p.waitStatus(t, i, "/readyz", http.StatusOK)
	}
}

// A single node with the operator's certificate serves provisioned users, backs itself up, is scraped
// with the Secret that the chart's notes describe, and grows to three nodes.
func TestChartWithCertificateAndBackup(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	single := render(t, "shop", "testdata/single-node.yaml")
	grown := render(t, "shop", "testdata/single-node.yaml", "testdata/upgrades/three-nodes.yaml")
	p := newPods(t, e, grown.StatefulSets[0], string(single.Secrets[0].Data["cluster"]))
	p.set = single.StatefulSets[0]

	otherCA, err := secret.New([]byte(strings.Repeat("6b", 32)))
	require.NoError(t, err)
	certificate, key := inspect.Certificate(t, otherCA, "db.example.com")
	p.createSecret(t, "certificate", map[string]string{"tls.crt": string(certificate), "tls.key": string(key)})
	adminPassword := p.createPassword(t, "admin-user")
	shopPassword := p.createPassword(t, "shop-user")
	p.start(t, 0)
	p.waitStatus(t, 0, "/readyz", http.StatusOK)
	p.resolve(t)
	p.rondo(t, "put", "carts", "alice", "tea")

	send := func(method, path, serverName, ca, user, password string) string {
		t.Helper()
		config := &tls.Config{ServerName: serverName, RootCAs: x509.NewCertPool()}
		config.RootCAs.AppendCertsFromPEM([]byte(ca))
		req, err := http.NewRequestWithContext(t.Context(), method, p.nodes[0].URL+path, nil)
		require.NoError(t, err)
		req.SetBasicAuth(user, password)
		req.Close = true
		client := http.Client{Transport: &http.Transport{TLSClientConfig: config}, Timeout: time.Minute}
		response, err := client.Do(req)
		require.NoError(t, err)
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		require.NoError(t, err, "%s %s", method, path)
		require.Equal(t, http.StatusOK, response.StatusCode, "%s %s: %s", method, path, body)
		return string(body)
	}
	ca := string(otherCA.CACertificates())
	send(http.MethodGet, "/v1/kv/carts/alice", "db.example.com", ca, "shop", shopPassword)
	assert.Contains(t, send(http.MethodGet, "/v1/buckets/sessions", "db.example.com", ca, "shop", shopPassword), `"resolve":"lww"`)
	send(http.MethodPost, "/v1/backups?wait=1m", "db.example.com", ca, "admin", adminPassword)

	p.createSecret(t, "metrics-user", map[string]string{
		"username": "prometheus",
		"password": p.rondo(t, "user", "add", "prometheus", "--observe"),
		"ca.crt":   p.rondo(t, "ca"),
	})
	scrape := single.PodMonitors[0].Spec.PodMetricsEndpoints[0]
	metrics := send(http.MethodGet, scrape.Path, scrape.TLSConfig.ServerName, p.secretValue(t, scrape.TLSConfig.CA.Secret),
		p.secretValue(t, scrape.BasicAuth.Username), p.secretValue(t, scrape.BasicAuth.Password))
	assert.Contains(t, metrics, "\nrondo_backup_age_seconds ", "the metrics do not show the backup")

	// The upgrade starts the new pods while the first one still has its old settings.
	p.set = grown.StatefulSets[0]
	p.start(t, 1)
	p.start(t, 2)
	p.resolve(t)
	for i := range p.nodes {
		p.nodes[i].Name = "eu-" + p.podName(i)
		p.waitStatus(t, i, "/readyz", http.StatusOK)
	}
	settled(t, p.nodes)
}
