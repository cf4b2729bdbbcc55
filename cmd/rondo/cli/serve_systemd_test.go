//go:build linux

package cli

import (
	"crypto/rand"
	"fmt"
	"io"
	"net"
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
)

// The first founder reports its start although the others are missing, and then keeps its status current.
func TestServeNotifiesSystemd(t *testing.T) {
	socket := "@rondo-test-" + rand.Text()
	systemd, err := net.ListenPacket("unixgram", socket)
	require.NoError(t, err)
	defer systemd.Close()
	require.NoError(t, systemd.SetReadDeadline(time.Now().Add(time.Minute)))
	receive := func() string {
		message := make([]byte, 4096)
		size, _, err := systemd.ReadFrom(message)
		require.NoError(t, err)
		return string(message[:size])
	}

	cmd := exec.CommandContext(t.Context(), os.Args[0], "serve", "--data", t.TempDir(), "--name", "n1", "--founders", "n1,n2,n3",
		"--http", "127.0.0.1:0", "--peer", "127.0.0.1:0", "--gossip", "127.0.0.1:0", "--drain-delay", "1m")
	cmd.Env = append(os.Environ(), mainVariable+"=1", "NOTIFY_SOCKET="+socket)
	require.NoError(t, cmd.Start())
	message := receive()
	assert.Regexp(t, "^READY=1\nSTATUS=not ready: .+$", message)

	require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
	for message != "READY=1\nSTATUS=not ready: the node is stopping" {
		message = receive()
	}
	require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
	assert.NoError(t, cmd.Wait())
}

func TestUnitDoesNotRestartAfterAnInvalidSetting(t *testing.T) {
	env := func(name string) (string, bool) { return map[string]string{"RONDO_CACHE": "plenty"}[name], true }
	code := Main(t.Context(), []string{"serve"}, nil, io.Discard, io.Discard, env)
	assert.Greater(t, code, 2, "other failures exit with 1, and crashes with 2")

	unit, err := os.ReadFile("../../../deploy/rondo.service")
	require.NoError(t, err)
	assert.Contains(t, string(unit), fmt.Sprintf("\nRestartPreventExitStatus=%d\n", code))
}

func TestLostSettingsStopTheService(t *testing.T) {
	dir := t.TempDir()
	const identity = `{"format":11,"id":"0123456789abcdef0123456789abcdef","safeguards":{"secret":true}}`
	require.NoError(t, os.WriteFile(filepath.Join(dir, "node.json"), []byte(identity), 0o600))
	args := []string{"serve", "--data", dir, "--http", "127.0.0.1:0", "--peer", "127.0.0.1:0", "--gossip", "127.0.0.1:0"}
	var stderr strings.Builder
	code := Main(t.Context(), args, nil, io.Discard, &stderr, func(string) (string, bool) { return "", false })
	assert.Equal(t, serve.ExitInvalidSetting, code)
	assert.Contains(t, stderr.String(), "RONDO_SECRET_FILE")
}
