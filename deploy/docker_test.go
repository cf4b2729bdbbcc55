//go:build system

// Package deploy_test tests the deployment files in this directory, such as the container image,
// the Compose files, the Helm chart and the alerts, and the guides that use them.
package deploy_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	// Makes the test cache depend on the binary's source code; see buildImage.
	_ "github.com/rondodb/rondo/client"
	_ "github.com/rondodb/rondo/cmd/rondo/lab/load"
	_ "github.com/rondodb/rondo/node"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/poll"
)

// engine runs Docker and Docker Compose commands.
type engine struct {
	env []string
}

// newEngine finds Docker and Compose. Without them it skips the test, and says why.
func newEngine(t *testing.T) *engine {
	t.Helper()
	missing := func(format string, args ...any) {
		t.Helper()
		effort.Missing(t, fmt.Sprintf(format, args...))
	}
	if runtime.GOOS != "linux" {
		missing("images hold Linux binaries, and this is %s", runtime.GOOS)
	}
	if out, err := try(time.Minute, nil, "docker", "version", "--format", "{{.Server.Version}} {{.Server.Os}}"); err != nil {
		missing("there is no Docker engine that this user may use: %v: %s", err, out)
	}
	if out, err := try(time.Minute, nil, "docker", "compose", "version"); err != nil {
		missing("Docker Compose is missing (.ci/fetch-compose installs it on Debian 12): %v: %s", err, out)
	}
	return &engine{}
}

// try runs a command and returns what it printed.
func try(limit time.Duration, env []string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Env = append(os.Environ(), env...)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	cmd.WaitDelay = 5 * time.Second
	if err := cmd.Run(); err != nil {
		return stdout.String() + stderr.String(), fmt.Errorf("%s: %w", strings.Join(args, " "), err)
	}
	return strings.TrimSpace(stdout.String()), nil
}

// run is try for commands that must succeed.
func (e *engine) run(t *testing.T, args ...string) string {
	t.Helper()
	out, err := try(5*time.Minute, e.env, args...)
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return out
}

// printDetail prints progress or the logs of containers at once. Without -v, the test's own log comes
// later, so the output ends with the reason for a failure.
func printDetail(t *testing.T, text string) {
	log.Printf("%s: %s", t.Name(), text)
}

// image is shared by all tests. The first test that needs it builds it.
var image struct {
	once sync.Once
	name string
	err  error
}

// TestMain removes the image after all tests have run.
func TestMain(m *testing.M) {
	code := m.Run()
	if image.name != "" {
		if out, err := try(time.Minute, nil, "docker", "rmi", "-f", image.name); err != nil {
			fmt.Fprintf(os.Stderr, "%v\n%s\n", err, out)
			code = 1
		}
	}
	os.Exit(code)
}

// sharedImage returns the name of the image, and builds it if no test has done so yet.
func sharedImage(t *testing.T) string {
	t.Helper()
	image.once.Do(func() { image.name, image.err = buildImage(t.TempDir()) })
	require.NoError(t, image.err)
	return image.name
}

// buildImage builds the image of a release, and returns its name.
func buildImage(dir string) (string, error) {
	if _, err := os.ReadDir("../cmd/rondo"); err != nil {
		// go test tracks the files that a test accesses, so a source change invalidates cached
		// results
		return "", err
	}
	archive := filepath.Join(dir, "rondo.tar")
	name := fmt.Sprintf("rondo-test:%d-%d", os.Getpid(), time.Now().UnixNano())
	for _, args := range [][]string{
		{"go", "-C", "..", "run", "./deploy/dist", "-image", archive, "-tag", name},
		{"docker", "load", "-q", "-i", archive},
	} {
		if out, err := try(10*time.Minute, nil, args...); err != nil {
			return "", fmt.Errorf("%w\n%s", err, out)
		}
	}
	return name, nil
}

// project is a running Compose file with a unique project name and free loopback ports. It is
// removed when the test ends.
type project struct {
	*engine
	name, file string
}

// freeNodePorts are the variables that let Docker choose the nodes' ports.
var freeNodePorts = []string{"RONDO_PORT_1=", "RONDO_PORT_2=", "RONDO_PORT_3=", "RONDO_PORT_4=", "RONDO_PORT_5=", "RONDO_PORT_6="}

func (e *engine) up(t *testing.T, file string) *project {
	t.Helper()
	env := []string{"RONDO_IMAGE=" + sharedImage(t)}
	p := &project{
		engine: &engine{env: slices.Concat(e.env, freeNodePorts, env)},
		name:   fmt.Sprint("rondo", os.Getpid(), strings.ToLower(t.Name())),
		file:   file,
	}
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := try(time.Minute, p.env, p.command("logs", "--tail=60")...)
			printDetail(t, out)
		}
		if out, err := try(2*time.Minute, p.env, p.command("down", "-v", "--remove-orphans", "-t", "15")...); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
	})
	p.run(t, p.command("up", "-d", "--no-build")...)
	return p
}

func (p *project) command(args ...string) []string {
	return append([]string{"docker", "compose", "-p", p.name, "-f", p.file}, args...)
}

// container returns the ID of a service's container.
func (p *project) container(t *testing.T, service string) string {
	t.Helper()
	return p.run(t, "docker", "ps", "-aq", "--no-trunc",
		"--filter", "label=com.docker.compose.project="+p.name,
		"--filter", "label=com.docker.compose.service="+service)
}

// url returns the current URL of a container's API. A restart may change the port.
func (p *project) url(t *testing.T, container string) string {
	t.Helper()
	lines := strings.Fields(p.run(t, "docker", "port", container, "7070/tcp"))
	if len(lines) == 0 {
		t.Fatalf("container %s publishes no port", container)
	}
	return "http://" + lines[0]
}

// waitReady polls /readyz until the node serves.
func (p *project) waitReady(t *testing.T, container string) {
	t.Helper()
	const limit = 90 * time.Second
	poll.Until(t, container+" to be ready", limit, 100*time.Millisecond, func() error {
		status, body, err := request(http.MethodGet, p.url(t, container)+"/readyz", "")
		if err != nil {
			return err
		}
		return poll.Expect(status == http.StatusOK, "got %d %s", status, body)
	})
}

// request makes one HTTP request with a deadline.
func request(method, url, body string) (int, string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	req.Close = true // the address behind a port changes with a restart
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, "", err
	}
	defer res.Body.Close()
	b, err := io.ReadAll(io.LimitReader(res.Body, 1<<20))
	return res.StatusCode, string(b), err
}
