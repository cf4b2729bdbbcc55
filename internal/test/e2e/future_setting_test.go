//go:build system && unix

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/poll"
)

// buildWithFutureSetting builds a later release, which stores one more field for a bucket with keep_changes.
func buildWithFutureSetting(t *testing.T) string {
	t.Helper()
	const lastField = "c.Fixed64(&e.ChangeLogID)\n"
	original, err := filepath.Abs("../../../quorum/bucket/encoding.go")
	require.NoError(t, err)
	source, err := os.ReadFile(original)
	require.NoError(t, err)
	require.Contains(t, string(source), lastField)

	dir := t.TempDir()
	edited := filepath.Join(dir, "encoding.go")
	require.NoError(t, os.WriteFile(edited, []byte(strings.Replace(string(source), lastField, lastField+lastField, 1)), 0o600))
	overlay := filepath.Join(dir, "overlay.json")
	require.NoError(t, os.WriteFile(overlay, fmt.Appendf(nil, `{"Replace":{%q:%q}}`, original, edited), 0o600))
	program, err := proc.Build(dir, "-overlay", overlay, "-ldflags=-w")
	require.NoError(t, err)
	return program
}

// A node of this release returns to a cluster that uses a setting of a later one.
func TestNodeMeetsAFutureSetting(t *testing.T) {
	future := buildWithFutureSetting(t) // before t.Parallel, because the compiler would starve other tests
	t.Parallel()
	nodes := startClusterWith(t, 3, func(i int, p *proc.Process) {
		if i > 0 {
			p.Binary = future
		}
	})
	older := nodes[0]
	newer := nodes[1]
	awaitSettled(t, nodes...)
	mustCall(t, http.StatusOK, http.MethodPut, newer.url+"/v1/kv/b/k?w=all", "1")
	older.drain()
	mustCall(t, http.StatusOK, http.MethodPatch, newer.url+"/v1/buckets/other", `{"keep_changes":"1h"}`)
	mustCall(t, http.StatusOK, http.MethodDelete, newer.url+"/v1/kv/b/k", "")

	older.start()
	eventually(t, time.Minute, func(context.Context) error {
		return poll.Expect(strings.Contains(older.LogTail(100), "continuing with those on disk"), "it is still asking for the settings")
	})
	for _, path := range []string{"/readyz", "/v1/kv/b/k?r=1"} {
		assert.Contains(t, mustCall(t, http.StatusServiceUnavailable, http.MethodGet, older.url+path, ""), "upgrade this node")
	}

	older.drain()
	older.Binary = future
	older.start()
	older.waitReady(time.Minute)
	mustCall(t, http.StatusNotFound, http.MethodGet, older.url+"/v1/kv/b/k", "")
}
