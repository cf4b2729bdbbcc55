//go:build system

package deploy_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/poll"
)

// "docker run -p … IMAGE dev" serves all nodes and the console, and stops cleanly.
func TestDevInContainer(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	for _, stop := range [][]string{{"docker", "stop"}, {"docker", "kill", "--signal=INT"}} { // the second is Ctrl-C
		container := e.startDev(t, "-p", "127.0.0.1::7069", "-p", "127.0.0.1::7070", "-p", "127.0.0.1::7090", sharedImage(t), "dev")
		succeeds := func(method, port, path, value, want string) {
			t.Helper()
			url := "http://" + e.run(t, "docker", "port", container, port) + path
			status, body, err := request(method, url, value)
			require.NoError(t, err, "%s %s", method, url)
			require.Equal(t, http.StatusOK, status, "%s %s", method, url)
			require.Contains(t, body, want, "%s %s", method, url)
		}
		succeeds(http.MethodPut, "7070", "/v1/kv/carts/alice?timeout=10s", `["tea"]`, `"n":3`)
		succeeds(http.MethodPost, "7069", "/play/nodes/n2/kill", "", `"killed"`)
		succeeds(http.MethodGet, "7090", "/v1/kv/carts/alice?timeout=10s", "", `["tea"]`)
		succeeds(http.MethodGet, "7069", "/v1/kv/carts/alice?timeout=10s", "", `["tea"]`)
		e.run(t, "docker", "exec", container, "/rondo", "health") // the image's HEALTHCHECK
		for _, port := range []string{"7069", "7070"} {
			url := "http://" + e.run(t, "docker", "port", container, port) + "/debug/pprof/heap"
			if status, _, err := request(http.MethodGet, url, ""); status != http.StatusUnauthorized {
				t.Errorf("GET %s: got %d %v, want 401 outside the container", url, status, err)
			}
		}

		const ports = "-p 127.0.0.1:7069:7069 -p 127.0.0.1:7070:7070 -p 127.0.0.1:7080:7080 -p 127.0.0.1:7090:7090\n"
		assert.Contains(t, e.run(t, "docker", "logs", container), ports, "the output does not list the ports to publish")

		e.run(t, append(stop, container)...)
		if code := e.run(t, "docker", "wait", container); code != "0" {
			t.Errorf("after %q: exit code %s, want 0", stop, code)
		}
	}
}

// Without RONDO_DEV_EXPOSE, the cluster listens only on loopback, even though the image sets
// RONDO_HTTP to a wildcard address. A port that Docker publishes then leads nowhere.
func TestDevListensOnLoopbackByDefault(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	container := e.startDev(t, "-p", "127.0.0.1::7069", "-p", "127.0.0.1::7070", "-e", "RONDO_DEV_EXPOSE=", sharedImage(t), "dev", "--nodes", "1")
	for _, port := range []string{"7069", "7070"} {
		e.run(t, "docker", "exec", container, "/rondo", "health", "--node", "127.0.0.1:"+port)
		url := "http://" + e.run(t, "docker", "port", container, port) + "/livez"
		if status, _, err := request(http.MethodGet, url, ""); err == nil {
			t.Errorf("port %s responds with %d from outside the container", port, status)
		}
	}
}

// startDev runs a container with these arguments of "docker run", and returns its ID once "rondo dev"
// has printed all its instructions. The container is removed when the test ends.
func (e *engine) startDev(t *testing.T, args ...string) string {
	t.Helper()
	container := e.run(t, append([]string{"docker", "run", "-d"}, args...)...)
	t.Cleanup(func() { e.run(t, "docker", "rm", "-f", "-v", container) })

	const limit = time.Minute
	err := poll.Wait(limit, 100*time.Millisecond, func() error {
		logs := e.run(t, "docker", "logs", container)
		return poll.Expect(strings.Contains(logs, "Ctrl-C stops it."), "output:\n%s", logs)
	})
	if err != nil {
		t.Fatalf("rondo dev is not ready; container state %s; %v", e.run(t, "docker", "inspect", "-f", "{{json .State}}", container), err)
	}
	return container
}
