//go:build system

package main

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/node"
)

// The release workflow's script publishes to a registry on loopback, and a user installs from there.
func TestPublish(t *testing.T) {
	r := newRehearsal(t)
	dir := releases(t)[0]
	dist := filepath.Join(dir, "dist")
	repository := loopback.registry + "/some-one/database"
	image := repository + ":" + node.Release

	out, err := r.publish(t, dist)
	require.Error(t, err, "without a registry: %s", out)
	require.Contains(t, out, "cannot tell whether "+image+" exists")

	startRegistry(t)
	out, err = r.publish(t, "--dry-run", dist)
	require.NoError(t, err, out)
	assert.Contains(t, out, "docker://"+image)
	require.JSONEq(t, `{"repositories": []}`, httpDo(t, http.MethodGet, "http://"+loopback.registry+"/v2/_catalog", ""))
	require.NoFileExists(t, r.ghArguments)

	out, err = r.publish(t, dist)
	require.NoError(t, err, out)
	arguments := string(readFile(t, r.ghArguments))
	assert.Contains(t, arguments, "release create v"+node.Release+" --repo https://github.com/Some-One/Database ")
	assert.Contains(t, arguments, fmt.Sprint(" --prerelease=", strings.Contains(node.Release, "-")))
	assert.Contains(t, arguments, " SHA256SUMS")

	t.Run("image", func(t *testing.T) { r.checkImage(t, dir, image) })
	t.Run("Compose", func(t *testing.T) { checkCompose(t, dir, image) })
	t.Run("chart", func(t *testing.T) { checkChart(t, repository+"/charts/rondo:"+node.Release, image) })

	t.Run("the same build again", func(t *testing.T) {
		out, err := r.publish(t, dist)
		require.NoError(t, err, out)
		assert.Contains(t, out, image+" is already published, with the same contents")
	})

	t.Run("another build of the same version", func(t *testing.T) {
		before := r.index(t, image)
		require.NoError(t, os.Remove(r.ghArguments))
		out, err := r.publish(t, placeholderRelease(t, node.Release))
		require.Error(t, err, out)
		assert.Contains(t, out, "release a new version instead")
		assert.Equal(t, before, r.index(t, image))
		assert.NoFileExists(t, r.ghArguments)
	})

	// Below the nightly level, this is the only image with two platforms.
	t.Run("prerelease", func(t *testing.T) {
		out, err := r.publish(t, placeholderRelease(t, "99.0.0-rc.1"))
		require.NoError(t, err, out)
		assert.Contains(t, string(readFile(t, r.ghArguments)), " --prerelease=true ")
		for _, goarch := range []string{"amd64", "arm64"} {
			pulled := pullImage(t, repository+":99.0.0-rc.1", goarch)
			assert.Equal(t, "a binary for "+goarch, string(pulled.binary))
		}
	})
}

// Registries differ in what they answer for a package that does not exist, as before the first release.
func TestPublishNewPackage(t *testing.T) {
	r := newRehearsal(t)
	dist := placeholderRelease(t, node.Release)
	const denied = `{"errors": [{"code": "DENIED", "message": "requested access to the resource is denied"}]}`
	for _, test := range []struct {
		name   string
		path   string // the requests that fail
		status int
		body   string
		want   string
	}{
		{"token denied", "/token", http.StatusForbidden, denied, "Would run: skopeo copy"},
		{"manifest denied", "/manifests/", http.StatusForbidden, denied, "Would run: skopeo copy"},
		{"name unknown", "/manifests/", http.StatusNotFound, `{"errors": [{"code": "NAME_UNKNOWN"}]}`, "Would run: skopeo copy"},
		{"wrong password", "/token", http.StatusUnauthorized, `{"errors": [{"code": "UNAUTHORIZED"}]}`, "cannot tell whether"},
		{"outage", "/manifests/", http.StatusServiceUnavailable, "", "cannot tell whether"},
	} {
		t.Run(test.name, func(t *testing.T) {
			startFailingRegistry(t, test.path, test.status, test.body)
			out, err := r.publish(t, "--dry-run", dist)
			assert.Contains(t, out, test.want, "error: %v", err)
		})
	}
}

// startFailingRegistry runs a registry that requires a token, as ghcr.io does, until the test ends.
// It gives the answer to all requests whose path contains path.
func startFailingRegistry(t *testing.T, path string, status int, body string) {
	t.Helper()
	listener, err := net.Listen("tcp", loopback.registry)
	require.NoError(t, err)
	handler := func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch {
		case strings.Contains(r.URL.Path, path):
			w.WriteHeader(status)
			fmt.Fprint(w, body)
		case r.URL.Path == "/token":
			fmt.Fprint(w, `{"token": "token"}`)
		default:
			w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+loopback.registry+`/token"`)
			w.WriteHeader(http.StatusUnauthorized)
		}
	}
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(handler)}}
	server.Start()
	t.Cleanup(server.Close)
}

// rehearsal runs publish.sh with the real skopeo, and with a gh that only records its arguments.
type rehearsal struct {
	env         []string
	ghArguments string // the file in which gh records them
}

func newRehearsal(t *testing.T) *rehearsal {
	t.Helper()
	for _, program := range []string{"skopeo", "docker-registry", "jq"} {
		if _, err := exec.LookPath(program); err != nil {
			effort.Missing(t, program+" is not installed")
		}
	}
	if out, err := runIn(t, nil, "docker", "compose", "ls"); err != nil {
		effort.Missing(t, fmt.Sprintf("there is no Docker engine with Compose that this user may use: %v: %s", err, out))
	}

	home := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(home, "gh"), []byte("#!/bin/sh\necho \"$*\" > ~/gh-arguments\n"), 0o755))
	configDir := filepath.Join(home, ".config", "containers")
	require.NoError(t, os.MkdirAll(configDir, 0o755))
	withoutTLS := fmt.Appendf(nil, "[[registry]]\nlocation = %q\ninsecure = true\n", loopback.registry)
	require.NoError(t, os.WriteFile(filepath.Join(configDir, "registries.conf"), withoutTLS, 0o644))
	return &rehearsal{
		env:         []string{"HOME=" + home, "PATH=" + home + ":" + os.Getenv("PATH")},
		ghArguments: filepath.Join(home, "gh-arguments"),
	}
}

func (r *rehearsal) publish(t *testing.T, args ...string) (string, error) {
	t.Helper()
	return runIn(t, r.env, append([]string{"./publish.sh"}, args...)...)
}

// imageIndex is what a registry has under the name of a multi-platform image.
type imageIndex struct {
	Manifests   []descriptor
	Annotations map[string]string
}

func (r *rehearsal) index(t *testing.T, image string) imageIndex {
	t.Helper()
	var index imageIndex
	require.NoError(t, json.Unmarshal([]byte(mustRun(t, r.env, "skopeo", "inspect", "--raw", "docker://"+image)), &index))
	return index
}

// checkImage checks that the image has the labels and the binary of each platform that was built.
func (r *rehearsal) checkImage(t *testing.T, dir, image string) {
	labels := map[string]string{
		"org.opencontainers.image.title":       "rondo",
		"org.opencontainers.image.description": "A leaderless, Dynamo-style distributed key-value database",
		"org.opencontainers.image.licenses":    "Apache-2.0",
		"org.opencontainers.image.source":      "https://github.com/Some-One/Database",
		"org.opencontainers.image.version":     node.Release,
		"org.opencontainers.image.revision":    mustRun(t, nil, "git", "-C", filepath.Join(dir, "source"), "rev-parse", "HEAD"),
		"org.opencontainers.image.created":     commitTime,
	}
	architectures := []string{runtime.GOARCH}
	if effort.AtLeast(effort.Nightly) {
		architectures = []string{"amd64", "arm64"}
	}

	index := r.index(t, image)
	assert.Equal(t, labels, index.Annotations)
	assert.Len(t, index.Manifests, len(architectures))
	for _, goarch := range architectures {
		pulled := pullImage(t, image, goarch)
		assert.Equal(t, labels, pulled.Config.Labels, goarch)
		assert.Equal(t, []string{"CMD", "/rondo", "health"}, pulled.Config.Healthcheck.Test, goarch)
		archived := readFile(t, filepath.Join(extract(t, one(t, dir, "*_linux_"+goarch+".tar.gz")), "rondo"))
		assert.Equal(t, sha256.Sum256(archived), sha256.Sum256(pulled.binary), "the binary for %s", goarch)
	}
}

// pulledImage is what Docker finds in an image.
type pulledImage struct {
	Architecture string
	Config       imageConfig
	binary       []byte
}

// pullImage pulls an image for an architecture with Docker, and removes it again.
func pullImage(t *testing.T, image, goarch string) pulledImage {
	t.Helper()
	platform := "--platform=linux/" + goarch
	mustRun(t, nil, "docker", "pull", "-q", platform, image)
	defer mustRun(t, nil, "docker", "rmi", image)
	var pulled pulledImage
	require.NoError(t, json.Unmarshal([]byte(mustRun(t, nil, "docker", "image", "inspect", "-f", "{{json .}}", image)), &pulled))
	require.Equal(t, goarch, pulled.Architecture)

	container := mustRun(t, nil, "docker", "create", platform, image)
	defer mustRun(t, nil, "docker", "rm", "-v", container)
	binary := filepath.Join(t.TempDir(), "rondo")
	mustRun(t, nil, "docker", "cp", container+":/rondo", binary)
	pulled.binary = readFile(t, binary)
	return pulled
}

// checkCompose starts the demo of the bundle, for which Compose has to pull the image.
func checkCompose(t *testing.T, dir, image string) {
	bundle := extract(t, one(t, dir, "*_bundle.tar.gz"))
	env := []string{fmt.Sprint("COMPOSE_PROJECT_NAME=rondo", os.Getpid(), "release"), "RONDO_PORT_1=", "RONDO_PORT_2=", "RONDO_PORT_3="}
	compose := func(args ...string) string {
		t.Helper()
		return mustRun(t, env, append([]string{"docker", "compose", "-f", filepath.Join(bundle, "deploy/demo/compose.yaml")}, args...)...)
	}
	defer func() {
		if t.Failed() {
			t.Log(compose("logs", "--tail=60"))
		}
		compose("down", "-v", "-t", "0")
		mustRun(t, nil, "docker", "rmi", image)
	}()

	compose("up", "-d", "--wait", "--wait-timeout", "180")
	assert.Equal(t, image, mustRun(t, nil, "docker", "inspect", "-f", "{{.Config.Image}}", compose("ps", "-q", "n1")))
	const key = "/v1/kv/carts/alice?timeout=30s"
	httpDo(t, http.MethodPut, "http://"+compose("port", "n1", "7070")+key, `["tea"]`)
	assert.Equal(t, `["tea"]`, httpDo(t, http.MethodGet, "http://"+compose("port", "n3", "7070")+key+"&raw=true", ""))
}

// checkChart pulls and renders the chart with Helm's own packages.
func checkChart(t *testing.T, chart, image string) {
	values := filepath.Join(t.TempDir(), "values.yaml")
	require.NoError(t, os.WriteFile(values, []byte("secret: {existingSecret: rondo}\n"), 0o644))
	objects := mustRun(t, nil, "go", "-C", "../../internal/tools/kubernetes", "run", ".", "pull", chart, "rondo", values)
	assert.Contains(t, objects, `"image":"`+image+`"`)
}

// placeholderRelease builds only what publish.sh reads, with a few words in place of each binary.
func placeholderRelease(t *testing.T, version string) string {
	t.Helper()
	b := &builder{sourceDir: "../..", outDir: t.TempDir(), modTime: time.Unix(0, 0).UTC(), destination: loopback, version: node.Release}
	chart, err := b.packageChart()
	require.NoError(t, err)
	b.version = version
	var images []containerImage
	for _, goarch := range []string{"amd64", "arm64"} {
		image, err := b.buildContainerImage(goarch, []archiveEntry{{"rondo", 0o755, []byte("a binary for " + goarch)}}, b.labels())
		require.NoError(t, err)
		images = append(images, image)
	}
	require.NoError(t, b.writeOCIArchive(images, chart))
	require.NoError(t, b.writeChecksums())
	return b.outDir
}

// startRegistry runs an empty registry until the test ends.
func startRegistry(t *testing.T) {
	t.Helper()
	dir := t.TempDir()
	config := filepath.Join(dir, "config.yml")
	const settings = `
version: 0.1
storage: {filesystem: {rootdirectory: %q}}
http: {addr: %q}
`
	require.NoError(t, os.WriteFile(config, fmt.Appendf(nil, settings, dir, loopback.registry), 0o644))
	cmd := exec.CommandContext(t.Context(), "docker-registry", "serve", config)
	var log strings.Builder
	cmd.Stderr = &log
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		err := cmd.Wait()
		assert.ErrorContains(t, err, "killed", "the registry ended before the test:\n%s", log.String())
	})

	poll.Until(t, "the registry to listen", time.Minute, 50*time.Millisecond, func() error {
		response, err := http.Get("http://" + loopback.registry + "/v2/")
		if err != nil {
			return err
		}
		return response.Body.Close()
	})
}

// mustRun runs a command that must succeed, and returns its standard output.
func mustRun(t *testing.T, env []string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Env = append(os.Environ(), env...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(t, err, "%s\n%s%s", cmd, out, stderr.String())
	return strings.TrimSpace(string(out))
}

// httpDo makes a request that must succeed, and returns the body of the response.
func httpDo(t *testing.T, method, url, body string) string {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	require.NoError(t, err)
	response, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, response.StatusCode, "%s %s: %s", method, url, text)
	return string(text)
}
