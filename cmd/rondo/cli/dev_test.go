package cli

import (
	"context"
	"io"
	"io/fs"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// mainVariable makes this test binary be the program itself, so that "rondo dev --chaos" can start
// it as its nodes.
const mainVariable = "RUN_AS_RONDO"

func init() {
	if os.Getenv(mainVariable) != "" {
		os.Exit(Main(context.Background(), os.Args[1:], os.Stdin, os.Stdout, os.Stderr, os.LookupEnv))
	}
}

// Invalid flags are rejected before anything starts.
func TestDevRejectsInvalidFlags(t *testing.T) {
	for _, args := range [][]string{
		{"--nodes", "0"},
		{"--nodes", "10"},
		{"--port", "65530"},
		{"--port", "0", "--expose"},
		{"--regions", "eu"},
		{"--regions", "a,b,c,d"},
		{"--regions", "eu,eu"},
		{"--regions", "eu,u s"},
		{"--regions", "eu,us:follower"},
		{"--regions", "eu:replica,us:replica"},
		{"--regions", "eu,us", "--port", "65490"},
		{"--regions", "eu,us", "--region-delay", "1s"},
		{"--region-delay", "10ms"},
		{"--every", "1s"},
		{"--seed", "1"},
		{"--duration", "1s"},
		{"--verify", "--duration", "0s"},
		{"--verify", "--nodes", "2"},
		{"--chaos=wild"},
		{"--chaos="},
		{"--chaos", "--nodes", "2"},
		{"--chaos", "--every", "0s"},
	} {
		code := Main(t.Context(), append([]string{"dev"}, args...), nil, io.Discard, io.Discard, os.LookupEnv)
		if code != shell.ExitUsage {
			t.Errorf("%v: exit code %d, want %d", args, code, shell.ExitUsage)
		}
	}
}

// A setting that the nodes would not honour is an error, before anything is created.
func TestDevRejectsInvalidSettings(t *testing.T) {
	for _, test := range []struct{ variable, args, want string }{
		{args: "--max-valu 1MiB", want: "did you mean --max-value?"},
		{args: "--max-value 64MiB", want: "--max-value 64MiB is more than the limit"},
		{args: "--backup-to backups", want: "use /dir, ./dir"},
		{args: "--http 127.0.0.1:1", want: "use --port and --expose"},
		{args: "--insecure", want: "use --secure and --expose"},
		{args: "--secret-file secret", want: "use --secure"},
		{args: "--anonymous read", want: "add --secure"},
		{args: "-v --log-level debug", want: "use only one"},
		{variable: "RONDO_CAHCE=1GiB", want: "RONDO_CAHCE (did you mean RONDO_CACHE?)"},
		{variable: "RONDO_AUDIT=some", want: `RONDO_AUDIT: "some"`},
		{variable: "RONDO_JOIN=n1:7072", want: "unset RONDO_JOIN"},
		{variable: "RONDO_DATA=/data", want: "unset RONDO_DATA"},
		{variable: "RONDO_HTTP=0.0.0.0:7070", want: "unset RONDO_HTTP"},
		{variable: "RONDO_CONFIG=rondo.toml", want: "unset RONDO_CONFIG"},
	} {
		t.Run(test.variable+test.args, func(t *testing.T) {
			if name, value, isSet := strings.Cut(test.variable, "="); isSet {
				t.Setenv(name, value)
			}
			// The directory cannot be created, so an attempt to start fails with another exit code.
			args := append([]string{"dev", "--data", filepath.Join(os.Args[0], "data")}, strings.Fields(test.args)...)
			var stderr strings.Builder
			code := Main(t.Context(), args, nil, io.Discard, &stderr, os.LookupEnv)
			assert.Equal(t, shell.ExitUsage, code)
			assert.Contains(t, stderr.String(), test.want)
		})
	}
}

// Another cluster that already has the ports must not be mistaken for the new one.
func TestDevWithPortsInUse(t *testing.T) {
	other, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer other.Close()
	_, port, _ := net.SplitHostPort(other.Addr().String())
	cmd := exec.Command(os.Args[0], "dev", "--nodes", "1", "--port", port)
	cmd.Env = append(os.Environ(), mainVariable+"=1")
	out, _ := cmd.CombinedOutput()
	assert.Equal(t, shell.ExitFailure, cmd.ProcessState.ExitCode())
	assert.NotContains(t, string(out), "Rondo is ready")
	assert.Contains(t, string(out), "is another cluster running? try --port")
}

// Both commands refuse the data of a later release with one message, before they create a lock, a log
// or a secret. That holds even if the other fields of node.json have changed their types.
func TestDataOfALaterReleaseIsRefusedUntouched(t *testing.T) {
	root := t.TempDir()
	data := filepath.Join(root, "n2")
	require.NoError(t, os.Mkdir(data, 0o700))
	identity := `{"format":99,"id":"0123456789abcdef0123456789abcdef","database":{"engine":"other"}}`
	require.NoError(t, os.WriteFile(filepath.Join(data, "node.json"), []byte(identity), 0o600))
	before := snapshotTree(t, root)

	for _, args := range [][]string{
		{"dev", "--data", root, "--port", "0"},
		{"dev", "--data", root, "--port", "0", "--secure"},
		{"serve", "--data", data, "--secret-file", filepath.Join(data, "secret")},
	} {
		cmd := exec.Command(os.Args[0], args...)
		cmd.Env = append(os.Environ(), mainVariable+"=1")
		out, err := cmd.CombinedOutput()
		assert.Equal(t, shell.ExitFailure, cmd.ProcessState.ExitCode(), "%v: %v:\n%s", args, err, out)
		assert.Equal(t, 1, strings.Count(string(out), "the later release that wrote it"), "%v: %v:\n%s", args, err, out)
		if after := snapshotTree(t, root); !maps.Equal(after, before) {
			t.Fatalf("%v changed the directory from %q to %q", args, before, after)
		}
	}
}

// snapshotTree returns the modification time and the content of everything under root, by path.
func snapshotTree(t *testing.T, root string) map[string]string {
	t.Helper()
	tree := map[string]string{}
	err := filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		tree[path] = info.ModTime().String()
		if info.IsDir() {
			return nil
		}
		content, err := os.ReadFile(path)
		tree[path] += " " + string(content)
		return err
	})
	require.NoError(t, err)
	return tree
}
