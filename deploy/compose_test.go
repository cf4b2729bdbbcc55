//go:build system

package deploy_test

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/examples"
	"github.com/rondodb/rondo/internal/test/poll"
)

// put writes through a container's API; want is the number of replicas that must have it on disk.
func (p *project) put(t *testing.T, container, key, value string) {
	t.Helper()
	status, body, err := request(http.MethodPut, p.url(t, container)+"/v1/kv/carts/"+key+
		"?timeout=10s", value)
	var answer struct {
		Receipt struct{ N, Acked, Durable int }
	}
	if err == nil {
		err = json.Unmarshal([]byte(body), &answer)
	}
	require.NoError(t, err, "put %s: %s", key, body)
	require.Equal(t, http.StatusOK, status, "put %s: %s", key, body)
	require.Equal(t, 3, answer.Receipt.N, "put %s: %s", key, body)
	require.GreaterOrEqual(t, answer.Receipt.Acked, 2, "put %s: %s", key, body)
	require.GreaterOrEqual(t, answer.Receipt.Durable, 2, "put %s: %s", key, body)
}

// get reads through a container's API, from a quorum.
func (p *project) get(t *testing.T, container, key, want string) {
	t.Helper()
	status, body, err := request(http.MethodGet, p.url(t, container)+"/v1/kv/carts/"+key+
		"?raw=true&timeout=10s", "")
	require.NoError(t, err, "get %s", key)
	require.Equal(t, http.StatusOK, status, "get %s", key)
	require.Equal(t, want, body, "get %s", key)
}

// The README's commands for Compose print what it shows. They get the shared image, because building
// one would pull Go's. e2e.TestReadme runs the other sections.
func TestReadmeCompose(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	blocks, err := examples.Parse(read(t, "../README.md"))
	require.NoError(t, err)
	section := examples.Section(blocks, "Docker Compose")
	require.NotEmpty(t, section.Commands)

	image := sharedImage(t)
	ports, err := proc.FreePorts(3)
	require.NoError(t, err)
	e.env = []string{"RONDO_IMAGE=" + image, fmt.Sprint("COMPOSE_PROJECT_NAME=rondo", os.Getpid(), "readme")}
	replacements := []string{"--build", "--no-build"}
	for i, address := range []string{"localhost:7070", "localhost:7080", "localhost:7090"} {
		e.env = append(e.env, fmt.Sprintf("RONDO_PORT_%d=%d", i+1, ports[i]))
		replacements = append(replacements, address, fmt.Sprint("localhost:", ports[i]))
	}
	t.Cleanup(func() { e.run(t, "docker", "compose", "-f", "demo/compose.yaml", "down", "-v", "-t", "0") })

	script := strings.NewReplacer(replacements...).Replace(section.Commands)
	assert.NoError(t, section.CheckOutput(e.run(t, "env", "-C", "..", "bash", "-euo", "pipefail", "-c", script)))
}

func TestCompose(t *testing.T) {
	t.Parallel()
	p := newEngine(t).up(t, "demo/compose.yaml")
	var n [4]string
	for i, service := range []string{"n1", "n2", "n3"} {
		n[i+1] = p.container(t, service)
	}
	all := n[1:]

	// They form one cluster by themselves, and any node answers for any other.
	for _, c := range all {
		p.waitReady(t, c)
	}
	p.put(t, n[1], "alice", `{"items":["tea"]}`)
	p.get(t, n[3], "alice", `{"items":["tea"]}`)

	// As little privilege as Compose can take away.
	got := p.run(t, "docker", "inspect", "-f", "{{.Config.User}} {{.HostConfig.ReadonlyRootfs}} {{.HostConfig.CapDrop}} {{.HostConfig.SecurityOpt}}", n[1])
	if want := "65532:65532 true [ALL] [no-new-privileges:true]"; got != want {
		t.Errorf("privileges: got %s, want %s", got, want)
	}
	waitHealthy(t, p, n[2])

	// Backups need no preparation.
	status, body, err := request(http.MethodPost, p.url(t, n[1])+"/v1/backups?wait=1m", "")
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, status, body)

	// One node dies. The others read what was written through it, and go on writing.
	p.run(t, "docker", "kill", n[1])
	p.get(t, n[2], "alice", `{"items":["tea"]}`)
	p.put(t, n[2], "bob", `["milk"]`)
	p.get(t, n[3], "bob", `["milk"]`)

	// It comes back with its volume, and serves both.
	p.run(t, "docker", "start", n[1])
	p.waitReady(t, n[1])
	p.get(t, n[1], "alice", `{"items":["tea"]}`)
	p.get(t, n[1], "bob", `["milk"]`)

	// A stop drains: every node exits by itself, cleanly, before Docker would kill it.
	p.run(t, p.command("stop")...)
	for _, c := range all {
		if got, want := p.run(t, "docker", "inspect", "-f", "{{.State.Status}} {{.State.ExitCode}}", c),
			"exited 0"; got != want {
			t.Errorf("container %s after the stop: got %s, want %s", c, got, want)
		}
	}

	// And the whole cluster starts again, with everything in it.
	p.run(t, p.command("start")...)
	for _, c := range all {
		p.waitReady(t, c)
	}
	for _, c := range all {
		p.get(t, c, "alice", `{"items":["tea"]}`)
		p.get(t, c, "bob", `["milk"]`)
	}
}

// The six nodes form one cluster with two regions, and one region serves local requests without the
// other.
func TestComposeRegions(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	p := e.up(t, "demo/compose.regions.yaml")
	var nodes []string
	for _, service := range []string{"eu1", "eu2", "eu3", "us1", "us2", "us3"} {
		container := p.container(t, service)
		p.waitReady(t, container)
		nodes = append(nodes, container)
	}
	eu := p.url(t, nodes[0]) + "/v1/kv/carts/alice?timeout=10s&consistency="
	us := p.url(t, nodes[3]) + "/v1/kv/carts/alice?timeout=10s&consistency="
	succeeds := func(method, url, value, want string) {
		t.Helper()
		status, body, err := request(method, url, value)
		require.NoError(t, err, "%s %s", method, url)
		require.Equal(t, http.StatusOK, status, "%s %s", method, url)
		require.Contains(t, body, want, "%s %s", method, url)
	}
	succeeds(http.MethodPut, eu+"each", `["tea"]`, `"n":6`)

	p.run(t, append([]string{"docker", "kill"}, nodes[:3]...)...)
	succeeds(http.MethodGet, us+"local", "", `["tea"]`)
	succeeds(http.MethodPut, us+"local", `["milk"]`, `"region":"us"`)
}

// composeModel is part of the output of "docker compose config".
type composeModel struct {
	Name     string
	Volumes  map[string]struct{ Name string }
	Services map[string]struct {
		Environment map[string]string
		Volumes     []struct{ Type, Source string }
		Ports       []any
		Logging     struct{ Options map[string]string }
	}
}

// loadCompose evaluates a copy of the Compose files, to which it adds an operator's own files.
func (e *engine) loadCompose(t *testing.T, own map[string]string, flags ...string) composeModel {
	t.Helper()
	dir := t.TempDir()
	e.run(t, "cp", "-R", "compose.yaml", "compose", "demo", "host", dir)
	for name, text := range own {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	command := append([]string{"env", "-C", dir, "docker", "compose"}, flags...)
	var model composeModel
	require.NoError(t, json.Unmarshal([]byte(e.run(t, append(command, "config", "--format=json")...)), &model))
	require.NotEmpty(t, model.Services)
	return model
}

// A demo cannot use or delete what belongs to a secured cluster in the same clone. It mounts nothing
// of the host, so it starts on any file system and with any umask.
func TestComposeExamplesShareNothing(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	own := map[string]string{".env": "COMPOSE_PROJECT_NAME=mine\nCOMPOSE_PROFILES=scale\nRONDO_BACKUP_TO=s3://mine\n"}
	secured := e.loadCompose(t, own)
	for file, name := range map[string]string{"demo/compose.yaml": "rondo-demo", "demo/compose.regions.yaml": "rondo-regions"} {
		demo := e.loadCompose(t, own, "-f", file)
		assert.Equal(t, name, demo.Name)
		for _, node := range demo.Services {
			assert.Equal(t, "/backups", node.Environment["RONDO_BACKUP_TO"], file)
			for _, mount := range node.Volumes {
				assert.Equal(t, "volume", mount.Type, file)
			}
		}
		for _, volume := range e.loadCompose(t, own, "-f", file, "-p", secured.Name).Volumes {
			for _, taken := range secured.Volumes {
				assert.NotEqual(t, taken.Name, volume.Name, file)
			}
		}
	}
}

// A node that is added as the documentation says has the settings of the others, which TestRunbook
// shows to be closed.
func TestComposeAddedNode(t *testing.T) {
	t.Parallel()
	override := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindStringSubmatch(read(t, guides+"docker-compose.md"))
	require.NotNil(t, override)
	own := map[string]string{".env": "COMPOSE_PROFILES=scale,lb,monitoring\n", "compose.override.yaml": override[1]}
	model := newEngine(t).loadCompose(t, own)
	assert.Equal(t, "rondo", model.Name)
	assert.Equal(t, model.Services["n1"].Environment, model.Services["n6"].Environment)
	assert.Empty(t, model.Services["n6"].Ports)
	for _, mount := range model.Services["n6"].Volumes {
		assert.NotEqual(t, "n5", mount.Source)
	}
	for name, service := range model.Services {
		assert.Contains(t, service.Logging.Options, "max-size", name)
	}
}

func TestComposeHostListensWhereItAdvertises(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	for _, address := range []string{"10.0.0.1", "fd00::1", "n1.example.com"} {
		own := map[string]string{"host/.env": "RONDO_NAME=n1\nRONDO_JOIN=n2:7072\nRONDO_ADVERTISE=" + address + "\n"}
		node := e.loadCompose(t, own, "-f", "host/compose.yaml").Services["node"]
		for _, variable := range []string{"RONDO_PEER", "RONDO_GOSSIP"} {
			host, _, err := net.SplitHostPort(node.Environment[variable])
			require.NoError(t, err, variable)
			assert.Equal(t, address, host, variable)
		}
	}
}

// waitHealthy waits for Docker's own verdict, which is the HEALTHCHECK's.
func waitHealthy(t *testing.T, p *project, container string) {
	t.Helper()
	const limit = 5 * time.Minute // beside the other clusters, a check can exceed its own timeout for minutes
	poll.Until(t, "the health check of "+container, limit, 200*time.Millisecond, func() error {
		return poll.Equal("healthy", p.run(t, "docker", "inspect", "-f", "{{.State.Health.Status}}", container))
	})
}
