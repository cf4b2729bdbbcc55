//go:build system

package deploy_test

import (
	"encoding/json"
	"net/http"
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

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

func TestCompose(t *testing.T) {
	t.Parallel()
	requireRootForBackups(t)
	p := newEngine(t).up(t, "compose.yaml")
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
	e.requireCompose2(t)
	p := e.up(t, "compose.regions.yaml")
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

// No example can use or delete the volumes, the network or the backups of another.
func TestComposeExamplesShareNothing(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	e.requireCompose2(t)
	resource := regexp.MustCompile(`\bname: .*|source: .*/\.backups.*`)
	var taken []string
	for _, files := range []string{"compose.yaml", "compose.yaml:compose.secure.yaml", "compose.regions.yaml"} {
		config := e.run(t, "env", "COMPOSE_FILE="+files, "docker", "compose", "--env-file", os.DevNull, "config")
		resources := resource.FindAllString(config, -1)
		require.NotEmpty(t, resources, files)
		for _, name := range resources {
			require.NotContains(t, taken, name, files)
		}
		taken = append(taken, resources...)
	}
}

// waitHealthy waits for Docker's own verdict, which is the HEALTHCHECK's.
func waitHealthy(t *testing.T, p *project, container string) {
	t.Helper()
	const limit = time.Minute
	poll.Until(t, "the health check of "+container, limit, 200*time.Millisecond, func() error {
		return poll.Equal("healthy", p.run(t, "docker", "inspect", "-f", "{{.State.Health.Status}}", container))
	})
}
