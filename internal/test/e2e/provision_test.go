//go:build system && unix

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/effort"
)

// An operator follows the guides to a provisioned cluster, administers it with curl through one
// address, and restores its backup into another cluster with the same files.
func TestProvisioningGuide(t *testing.T) {
	t.Parallel()
	for _, tool := range []string{"curl", "jq", "openssl"} {
		if _, err := exec.LookPath(tool); err != nil {
			effort.Missing(t, tool+" is not installed")
		}
	}
	const guide = "../../../docs/operations/authentication.md"
	dir := t.TempDir()
	run := func(url string, blocks ...string) string {
		t.Helper()
		r := reader{t, strings.NewReplacer("localhost:7070", strings.TrimPrefix(url, "https://"), "rondo ", binary+" ")}
		script := strings.Join(blocks, "\n")
		out := r.bash(dir, script)
		r.prints(script, out)
		return out
	}
	secretFile := filepath.Join(t.TempDir(), "secret") // it seals the users in the backup
	start := func(nodes int) string {
		return startClusterWith(t, nodes, func(_ int, p *proc.Process) {
			require.NoError(t, proc.Secure([]*proc.Process{p}, secretFile))
			p.Args = []string{"--provision-file", filepath.Join(dir, "provision.yaml"), "--admin-password-file", filepath.Join(dir, "admin.password")}
		})[0].url
	}

	declare := after(t, guide, "## Declare buckets and users")
	require.NoError(t, os.WriteFile(filepath.Join(dir, "provision.yaml"), []byte(code(declare, "yaml")), 0o600))
	run("", code(after(t, guide, "## Set the first admin password"), "sh"), code(declare, "sh"))

	first := start(3)
	logIn := code(after(t, guide, "## Log in"), "sh")
	run(first, logIn)

	defineAPI := code(after(t, guide, "## Authenticate as the administrator"), "sh")
	run(first, defineAPI,
		code(after(t, guide, "## Create a user for each application"), "sh"),
		code(after(t, guide, "## Permissions"), "sh"),
		code(after(t, guide, "## Rotate a password"), "sh"))
	flags := " file://" + dir + "/backup --users --node localhost:7070 --ca ca.pem --user admin --password-file admin.password"
	run(first, "mkdir backup", "rondo backup"+flags)

	second := start(1)
	downloadCA, _, _ := strings.Cut(logIn, "\n")
	run(second, downloadCA, "rondo restore"+flags)
	assert.Contains(t, run(second, defineAPI, "api /v1/kv/orders/1"), `"customer":"alice"`)
	run(second, defineAPI, code(after(t, guide, "## Remove a user"), "sh"))
}

func TestHistoryExamples(t *testing.T) {
	t.Parallel()
	const page = "../../../docs/api/history.md"
	r := newReader(t)
	commands := code(after(t, page, "# History"), "sh") + "\n" + code(after(t, page, "## Erasing a key"), "sh")
	r.prints(commands, r.bash("", commands))
}

func TestAdministrationExamples(t *testing.T) {
	t.Parallel()
	r := newReader(t)
	for _, commands := range []string{
		code(after(t, "../../../docs/api/cluster.md", "## Requests about another node"), "sh"),
		code(after(t, "../../../docs/api/buckets.md", "# Bucket settings"), "sh"),
		code(after(t, "../../../docs/api/buckets.md", "those that are `null`:"), "sh"),
	} {
		require.NotEmpty(t, commands)
		r.prints(commands, r.bash("", commands))
	}
}
