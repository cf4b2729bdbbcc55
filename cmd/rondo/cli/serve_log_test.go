//go:build linux

package cli

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// A node whose log is not read keeps serving, counts the lines that it drops, and obeys SIGTERM.
func TestServeWithBlockedLog(t *testing.T) {
	t.Parallel()
	// Filling the log takes thousands of requests, which are slow under the race detector on a busy machine.
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, os.Args[0], "serve", "--data", t.TempDir(), "--http", "127.0.0.1:0",
		"--peer", "127.0.0.1:0", "--gossip", "127.0.0.1:0", "--drain-delay", "off", "--audit", "all")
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

	client := http.Client{Transport: &http.Transport{}}
	get := func(path string) []byte {
		t.Helper()
		response, err := client.Get(url + path)
		require.NoError(t, err)
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		return body
	}
	// If no line is ever dropped, the deadline kills the node, and a request fails.
	hasDropped := regexp.MustCompile(`(?m)^rondo_log_dropped_lines_total [1-9]`)
	for !hasDropped.Match(get("/metrics")) {
		for range 200 {
			get("/v1/kv/b/" + strings.Repeat("%01", 500))
		}
	}
	client.CloseIdleConnections()

	require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
	assert.NoError(t, cmd.Wait(), "after SIGTERM")
}
