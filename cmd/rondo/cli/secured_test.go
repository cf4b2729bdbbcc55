package cli

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/inspect"
)

// Every command works with a cluster that has a secret. The command lines are as for TestSessions;
// "> FILE" keeps the output, which is only compared if the command fails.
func TestSecuredCluster(t *testing.T) {
	effort.Require(t, effort.Full)
	t.Parallel()
	if !proc.CanSignal {
		t.Skip("SKIPPED: needs the signals of Unix")
	}
	const script = "testdata/closed/commands.txt"
	dir := t.TempDir()
	for i, name := range []string{"secret", "other"} {
		line := fmt.Appendf(nil, "%064x\n", i+1)
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), line, 0o600))
	}
	nodes, err := proc.Loopback(os.Args[0], dir, "closed", 3)
	if err == nil {
		err = proc.Secure(nodes, filepath.Join(dir, "secret"))
	}
	require.NoError(t, err)
	for _, n := range nodes {
		n.Env = []string{mainVariable + "=1"}
	}
	t.Cleanup(func() { inspect.End(t, nodes...) })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	require.NoError(t, proc.StartAll(ctx, nodes))
	defer func() {
		assert.NoError(t, proc.StopAll(nodes, 20*time.Second))
	}()
	want, err := os.ReadFile(script)
	require.NoError(t, err)
	f := &fake{url: nodes[0].URL()}
	var got strings.Builder
	for line := range strings.SplitSeq(string(want), "\n") {
		if strings.HasPrefix(line, "## ") {
			got.WriteString(line + "\n")
		}
		if !strings.HasPrefix(line, "$ rondo") {
			continue
		}
		got.WriteString(line + "\n")
		line = strings.ReplaceAll(line, "https://node", f.url)
		command, file, kept := strings.Cut(strings.ReplaceAll(line, "DIR", dir), " > ")
		if !kept {
			got.WriteString(play(t, f, dir, command))
			continue
		}
		out, said, code := rondo(t, f, "", split(command)[2:]...)
		require.NoError(t, os.WriteFile(file, []byte(out), 0o600))
		if code != 0 {
			fmt.Fprintf(&got, "%s%sexit %d\n", out, said, code)
		}
		if name := filepath.Base(file); name == "password" || name == "ca.pem" {
			continue // the one is shown once, and the other is no secret
		}
		assert.NoError(t, inspect.NoSecrets([]byte(out+said)), command)
	}
	if *rewrite {
		require.NoError(t, os.WriteFile(script, []byte(got.String()), 0o644))
		return
	}
	if got.String() != string(want) {
		t.Errorf("got:\n%s\nwant:\n%s", got.String(), want)
	}
}
