//go:build system && unix

package e2e

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

// Backups need no setup, and go on working when the cluster restarts from its data directory. The
// nodes get the settings of the current run.
func TestDevBackupsAndSettings(t *testing.T) {
	t.Setenv("RONDO_SLOW", "7s")
	t.Setenv("RONDO_MAX_VALUE", "2MiB")
	data := t.TempDir()
	const key = "/v1/kv/carts/alice"
	runJob := func(url string) {
		t.Helper()
		require.Contains(t, mustCall(t, http.StatusOK, "POST", url+"?wait=2m", ""), `"state":"succeeded"`)
	}

	dev := startDev(t, "--data", data, "--nodes", "1")
	node := dev.until(`^  n1 +(http://\S+)$`)[1]
	mustCall(t, http.StatusOK, "PUT", node+key+"?timeout=30s", `["tea"]`)
	runJob(node + "/v1/backups")
	mustCall(t, http.StatusOK, "DELETE", node+key+"?timeout=30s", "")
	dev.interrupt()
	dev.end(shell.ExitOK, true)

	dev = startDev(t, "--data", data, "--nodes", "1", "--max-value", "1MiB", "--backup-users")
	node = dev.until(`^  n1 +(http://\S+)$`)[1]
	runJob(node + "/v1/backups/latest/restore")
	wantValue(t, node+key, `["tea"]`)
	runJob(node + "/v1/backups")

	status := mustCall(t, http.StatusOK, "GET", node+"/v1/node", "")
	assert.Contains(t, status, `"name":"slow","value":"7s"`)
	assert.Contains(t, status, `"name":"max-value","value":"1MiB"`)
	assert.Contains(t, status, `"name":"backup-users","value":"true"`)
	assert.Contains(t, status, `"name":"cache","value":"32MiB"`)
	dev.interrupt()
	dev.end(shell.ExitOK, true)
}
