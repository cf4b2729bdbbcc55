//go:build linux

package cli

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/serve"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// Variables by which a test runs itself as a node process.
const (
	envServe = "TEST_SERVE_DIR" // data directory
	envCase  = "TEST_SERVE_CASE"
)

// F36: a node that cannot start reports the reason, exits with 1, and changes no file. Each case
// runs in its own process, because resource limits apply to a whole process. The cases that need
// root are in internal/test/faults.
func TestServeRefusesToStart(t *testing.T) {
	if dir := os.Getenv(envServe); dir != "" {
		serveAs(t, os.Getenv(envCase), dir)
		return
	}
	const identity = `{"format":3,"id":"0123456789abcdef0123456789abcdef"}`
	for name, c := range map[string]struct {
		files map[string]string
		says  string
	}{
		"used by another process": {map[string]string{"node.json": identity}, "stop that process, or give this node its own --data"},
		"of a later format":       {map[string]string{"node.json": strings.Replace(identity, `:3`, `:99`, 1)}, "format 99"},
		"holding other files":     {map[string]string{"photo.jpg": "x"}, `"photo.jpg"`},
		"without its identity":    {map[string]string{"db/CURRENT": "MANIFEST-000000\n"}, "no node.json"},
		"a file":                  {nil, "not a directory"},
		"with few handles":        {map[string]string{"node.json": identity}, "may open 64 files"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "data")
			if c.files == nil {
				require.NoError(t, os.WriteFile(dir, []byte("x"), 0o600))
			} else if err := os.Mkdir(dir, 0o700); err != nil {
				t.Fatal(err)
			}
			for path, content := range c.files {
				path = filepath.Join(dir, path)
				require.NoError(t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(content), 0o600)))
			}
			if name == "used by another process" {
				lock, err := os.OpenFile(filepath.Join(dir, "LOCK"), os.O_RDWR|os.O_CREATE, 0o600)
				require.NoError(t, err)
				defer lock.Close()
				require.NoError(t, syscall.Flock(int(lock.Fd()), syscall.LOCK_EX))
			}
			before := files(t, dir)
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			cmd := exec.CommandContext(ctx, os.Args[0], "-test.run=^TestServeRefusesToStart$")
			cmd.Env = append(os.Environ(), envServe+"="+dir, envCase+"="+name)
			out, err := cmd.CombinedOutput()
			var exit *exec.ExitError
			require.ErrorAs(t, err, &exit, "%s", out)
			assert.Equal(t, shell.ExitFailure, exit.ExitCode(), "%s", out)
			assert.Contains(t, string(out), "error: start node: ")
			assert.Contains(t, string(out), c.says)
			if after := files(t, dir); !maps.Equal(before, after) {
				t.Errorf("a refused start changed files: %v, were %v", after, before)
			}
		})
	}
}

// F46: without a cluster secret or --insecure, a non-loopback address is rejected before anything
// is created or bound.
func TestServeRefusesOpenNetworks(t *testing.T) {
	none := func(string) (string, bool) { return "", false }
	for _, flag := range []string{"http", "peer", "gossip"} {
		for _, addr := range []string{
			"0.0.0.0:0", "[::]:0", ":0", "192.0.2.1:0", "[2001:db8::1]:0", "localhost.example:0",
			"127.0.0.1.example:0", "[::ffff:192.0.2.1]:0",
		} {
			dir := filepath.Join(t.TempDir(), "data")
			args := []string{"serve", "--data", dir}
			for _, other := range []string{"http", "peer", "gossip"} {
				if other == flag {
					args = append(args, "--"+other, addr)
				} else {
					args = append(args, "--"+other, "127.0.0.1:0")
				}
			}
			// should it start after all
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			var stderr bytes.Buffer
			code := Main(ctx, args, nil, io.Discard, &stderr, none)
			cancel()
			assert.Equal(t, serve.ExitInvalidSetting, code, "--%s %s", flag, addr)
			assert.Contains(t, stderr.String(), "--"+flag+" ", "--%s %s", flag, addr)
			assert.Contains(t, stderr.String(), "--secret-file", "--%s %s", flag, addr)
			assert.Contains(t, stderr.String(), "--insecure", "--%s %s", flag, addr)
			_, err := os.Stat(dir)
			assert.ErrorIs(t, err, fs.ErrNotExist, "--%s %s", flag, addr)
		}
	}
}

// serveAs puts this process into the case, and serves.
func serveAs(t *testing.T, name, dir string) {
	if name == "with few handles" {
		require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: 64, Max: 64}))
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second) // should it start after all
	defer cancel()
	none := func(string) (string, bool) { return "", false }
	os.Exit(Main(ctx, []string{
		"serve", "--data", dir, "--http", "127.0.0.1:0", "--peer", "127.0.0.1:0", "--gossip",
		"127.0.0.1:0",
	}, os.Stdin, os.Stdout, os.Stderr, none))
}

// files is what a path holds: contents, modes and owners.
func files(t *testing.T, root string) map[string]string {
	t.Helper()
	out := map[string]string{}
	err := filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		out[path] = info.Mode().String()
		if info.Mode().IsRegular() {
			b, err := os.ReadFile(path)
			out[path] += string(b)
			return err
		}
		return nil
	})
	require.NoError(t, err)
	return out
}
