//go:build linux

package cli

import (
	"bufio"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/poll"
)

// A node survives the loss of its terminal and of its log reader. After SIGTERM, it reports "not
// ready" and keeps serving until the drain delay ends or a second signal arrives.
func TestServeOutlastsAndDrains(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), os.Args[0], "serve", "--data", t.TempDir(), "--http",
		"127.0.0.1:0", "--peer", "127.0.0.1:0", "--gossip", "127.0.0.1:0", "--drain-delay", "1h")
	cmd.Env = append(os.Environ(), mainVariable+"=1")
	log, err := cmd.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	url := ""
	for lines := bufio.NewScanner(log); url == "" && lines.Scan(); {
		if m := regexp.MustCompile(`node is up.* http=(\S+)`).FindStringSubmatch(lines.Text()); m != nil {
			url = "http://" + m[1]
		}
	}
	if err := log.Close(); err != nil { // from here on nobody reads
		t.Fatal(err)
	}
	await := func(path string, want int) {
		t.Helper()
		poll.Until(t, "the status of "+path, 20*time.Second, 10*time.Millisecond, func() error {
			// New connections must be accepted.
			client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
			response, err := client.Get(url + path)
			if err != nil {
				return err
			}
			_ = response.Body.Close() // its status is all that counts
			return poll.Equal(want, response.StatusCode)
		})
	}
	signal := func(s os.Signal) {
		t.Helper()
		require.NoError(t, cmd.Process.Signal(s))
	}
	await("/readyz", 200)
	signal(syscall.SIGHUP)
	signal(syscall.SIGTERM)
	await("/readyz", 503)
	await("/v1/buckets", 200)
	signal(syscall.SIGTERM)
	assert.NoError(t, cmd.Wait(), "the second signal")
}

// Unlike serve, other commands exit when the reader of their output goes away.
func TestClientCommandsExitOnBrokenPipe(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), os.Args[0], "help")
	cmd.Env = append(os.Environ(), mainVariable+"=1")
	read, write, err := os.Pipe()
	require.NoError(t, err)
	require.NoError(t, read.Close())
	defer write.Close()
	cmd.Stdout = write
	assert.ErrorContains(t, cmd.Run(), "broken pipe")
}
