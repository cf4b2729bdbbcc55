package cli

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/node"
)

func TestVerifyJSON(t *testing.T) {
	f := newFake(t)
	for file, want := range map[string]struct {
		verdict    string
		code       int
		violations bool
	}{
		"good": {"pass", shell.ExitOK, false}, "bad": {"fail", shell.ExitFailure, true}, "short": {"inconclusive", shell.ExitUnavailable, false},
	} {
		stdout, stderr, code := rondo(t, f, "", "verify", "--check", "testdata/verify/"+file+".jsonl", "-o", "json")
		var doc struct {
			Verdict    string
			Violations []struct {
				Rule, Key, Detail, Meaning string
				Ops                        []check.Op
			}
			Summary struct {
				All struct{ OK int }
			}
		}
		if err := json.Unmarshal([]byte(stdout), &doc); err != nil {
			t.Fatalf("%s: %v:\n%s", file, err, stdout)
		}
		assert.Equal(t, want.verdict, doc.Verdict, file)
		assert.Equal(t, want.code, code, file)
		assert.Empty(t, stderr, file)
		if want.violations {
			assert.NotEmpty(t, doc.Violations, file)
		} else {
			assert.Empty(t, doc.Violations, file)
		}
		assert.NotZero(t, doc.Summary.All.OK, file)
		for _, v := range doc.Violations {
			assert.NotEmpty(t, v.Rule, file)
			assert.NotEmpty(t, v.Key, file)
			assert.NotEmpty(t, v.Detail, file)
			assert.NotEmpty(t, v.Meaning, file)
			assert.NotEmpty(t, v.Ops, file)
		}
	}
}

// cluster runs three nodes in this process until the test ends, and returns the URL of the first.
func cluster(t testing.TB) string {
	t.Helper()
	var nodes []*node.Node
	var seed []string
	backups := t.TempDir()
	for _, name := range []string{"n1", "n2", "n3"} {
		n, err := node.New(node.Config{
			Data: filepath.Join(t.TempDir(), name), Name: name, Cluster: "verify",
			HTTP: "127.0.0.1:0", BackupTo: backups, BackupInterval: -1,
			Peer: "127.0.0.1:0", Gossip: "127.0.0.1:0", Join: seed, Founders: []string{"n1", "n2", "n3"}, Cache: 1 << 20,
		}, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		require.NoError(t, n.Open())
		nodes = append(nodes, n)
		seed = append(seed, n.GossipAddr())
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		var group sync.WaitGroup
		for _, n := range nodes {
			group.Go(func() {
				assert.NoError(t, n.Close(ctx))
			})
		}
		group.Wait()
	})
	poll.Until(t, "all nodes to be ready", 30*time.Second, 10*time.Millisecond, func() error {
		for _, n := range nodes {
			if ready, why := n.Ready(); !ready {
				return errors.New(why)
			}
		}
		return nil
	})
	return "http://" + nodes[0].HTTPAddr()
}

// Verifies real nodes that were discovered through one of them, and checks the saved history again.
func TestVerifyCluster(t *testing.T) {
	f := &fake{url: cluster(t)}
	history := filepath.Join(t.TempDir(), "run.jsonl")
	stdout, stderr, code := rondo(t, f, "", "verify", "--duration", "2s", "--keys", "3",
		"--clients", "8", "--timeout", "2s", "--history", history)
	assert.Equal(t, shell.ExitOK, code, stderr)
	assert.Regexp(t, "^PASS: no violations in ", stdout)
	assert.Regexp(t, `\d transactions?\n`, stdout)
	assert.Contains(t, stdout, "Convergence  all replicas were in sync")
	assert.Contains(t, stderr, "verify: n1, n2 and n3 for 2s with 8 clients; found through "+f.url)
	again, stderr, code := rondo(t, f, "", "verify", "--check", history)
	assert.Equal(t, shell.ExitOK, code, stderr)
	line, _, _ := strings.Cut(stdout, "\n")
	assert.Regexp(t, "^"+regexp.QuoteMeta(line)+`\n`, again)
}

func TestVerifyBucketWithoutSiblings(t *testing.T) {
	f := newFake(t)
	f.pages = map[string]string{
		"/v1/node":    `{"name":"n1"}`,
		"/v1/cluster": `{"ring":1,"members":[{"name":"n1","http":"10.0.0.1:7070"}]}`,
	}
	_, stderr, code := rondo(t, f, "", "buckets", "set", "logs", "--resolve", "lww")
	require.Equal(t, shell.ExitOK, code, stderr)
	_, stderr, code = rondo(t, f, "", "verify", "--bucket", "logs", "--duration", "1s")
	assert.Equal(t, shell.ExitFailure, code, stderr)
	assert.Contains(t, stderr, "resolves conflicts automatically (lww)")
}

func TestVerifyHelp(t *testing.T) {
	stdout, _, code := rondo(t, newFake(t), "", "verify", "--help")
	assert.Equal(t, shell.ExitOK, code)
	assert.Contains(t, stdout, "Examples:\n  # a local cluster with fault injection\n  rondo dev --chaos\n")
	assert.Contains(t, stdout, "Exit codes:\n\n    0 ")
}

func TestVerifyUnreachable(t *testing.T) {
	_, stderr, code := rondo(t, &fake{url: "http://127.0.0.1:1"}, "", "verify")
	assert.Equal(t, shell.ExitUnavailable, code, stderr)
	assert.Contains(t, stderr, "next:  check that a node is running there")
}
