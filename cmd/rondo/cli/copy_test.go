package cli

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/test/effort"
)

// realCluster starts three nodes, and returns a client for them and a way to run commands on them.
func realCluster(t *testing.T) (*client.Client, func(want int, said string, args ...string)) {
	t.Helper()
	url := cluster(t)
	c, err := client.New(client.Config{Nodes: []string{url}, Timeout: 45 * time.Second})
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c, func(want int, said string, args ...string) {
		t.Helper()
		stdout, stderr, code := rondo(t, &fake{url: url}, "", args...)
		all := stdout + stderr
		assert.Equal(t, want, code, "%v", args)
		assert.Contains(t, all, said, "%v", args)
	}
}

// keysOf returns a function that writes a key, and one that checks its versions, newest first.
func keysOf(t *testing.T, c *client.Client) (
	put func(bucket, key, value string, o client.Options),
	want func(bucket, key string, values ...string),
) {
	put = func(bucket, key, value string, o client.Options) {
		t.Helper()
		_, err := c.With(o).Put(t.Context(), bucket, key, []byte(value))
		require.NoError(t, err)
	}
	want = func(bucket, key string, values ...string) {
		t.Helper()
		got, err := c.Get(t.Context(), bucket, key)
		require.NoError(t, err)
		var have []string
		for _, v := range got.Values {
			have = append(have, string(v.Data))
		}
		if !slices.Equal(have, values) {
			t.Errorf("%s/%s: got %.99q, want %.99q", bucket, key, have, values)
		}
	}
	return put, want
}

// A copy has all versions. Copying again fills in what is missing, and replaces other values only
// with --overwrite.
func TestCopy(t *testing.T) {
	effort.Require(t, effort.Full)
	t.Parallel()
	c, run := realCluster(t)
	ctx := t.Context()
	put, want := keysOf(t, c)
	for i := range 1200 {
		put("old", fmt.Sprintf("k%d", i), fmt.Sprint(i), client.Options{})
	}
	beside := client.Options{Context: client.NoContext}
	put("old", "siblings", "1", beside)
	put("old", "siblings", `"two"`, beside)
	put("old", "siblings", "three", beside)
	put("old", "ends", "1", client.Options{TTL: time.Hour})
	put("old", "large", strings.Repeat("x", 3<<20), client.Options{})
	put("new", "k7", "of the new bucket", client.Options{})
	run(shell.ExitNotFound, "there is no bucket odl", "copy", "odl", "new")
	run(shell.ExitUsage, "the same bucket", "copy", "old", "old")

	run(shell.ExitOK, "copied 1,202 keys", "copy", "old", "new")
	want("new", "k1199", "1199")
	want("new", "siblings", "three", `"two"`, "1")
	want("new", "k7", "of the new bucket")
	ends, err := c.Get(ctx, "new", "ends")
	require.NoError(t, err)
	require.Len(t, ends.Values, 1)
	assert.LessOrEqual(t, time.Until(ends.Values[0].Expires), time.Hour)

	run(shell.ExitOK, "old     ~1,203  3", "buckets")
	_, err = c.Delete(ctx, "new", "k1")
	require.NoError(t, err)
	put("old", "k2", "later", client.Options{})
	run(shell.ExitOK, "copied 1 key (", "copy", "old", "new")
	want("new", "k1", "1")
	want("new", "k2", "2")
	run(shell.ExitOK, "copied 2 keys", "copy", "old", "new", "--overwrite")
	want("new", "k2", "later")
	want("new", "siblings", "three", `"two"`, "1")

	// The migration of the help text, after the trial runs above.
	run(shell.ExitOK, "stop its writes, copy to an empty bucket", "copy", "--help")
	_, err = c.Delete(ctx, "old", "k99")
	require.NoError(t, err)
	run(shell.ExitOK, "new", "buckets", "drop", "new", "--yes")
	run(shell.ExitOK, "copied 10 keys", "copy", "old", "new", "--prefix", "k99")
	run(shell.ExitNotFound, "never written", "get", "new", "k99")

	put("documents", "d", `{"b": 2, "a": 1}`, beside)
	for rule, flag := range map[string]string{
		"merge": "--resolve", "lww": "--resolve", "linearizable": "--consistency",
	} {
		run(shell.ExitOK, rule, "buckets", "set", rule, flag, rule)
		run(shell.ExitOK, "copied 1 key (", "copy", "documents", rule)
		run(shell.ExitOK, "copied 0 keys", "copy", "documents", rule)
		got, err := c.Get(ctx, rule, "d")
		require.NoError(t, err, rule)
		require.Len(t, got.Values, 1, rule)
		assert.Contains(t, string(got.Values[0].Data), "2", rule)
	}

	run(shell.ExitOK, "copied 111 keys", "copy", "old", "linearizable", "--prefix", "k11")
	run(shell.ExitOK, "111 already present", "copy", "old", "linearizable", "--prefix", "k11")
	want("linearizable", "k1199", "1199")

	// A new bucket without settings of its own gets those of the old one.
	run(shell.ExitOK, "fresh gets the settings of merge", "copy", "merge", "fresh")
	run(shell.ExitOK, "merge", "buckets", "get", "fresh")
}

// Keys that were written before a failure are kept, so the command can be run again.
func TestCopyThatFails(t *testing.T) {
	f := newFake(t)
	f.keys["old"] = map[string]*stored{"a": {
		versions: []version{{id: 1, contentType: "application/json", data: []byte("1")}},
	}}
	f.refuse = func(r *http.Request) (int, string) {
		if r.Method == http.MethodPut {
			return http.StatusUnauthorized, "unauthenticated"
		}
		return 0, ""
	}
	_, stderr, code := rondo(t, f, "", "copy", "old", "new")
	assert.NotEqual(t, shell.ExitOK, code)
	assert.Contains(t, stderr, "run the same command to continue")
}

func TestSeveralKeys(t *testing.T) {
	t.Parallel()
	c, run := realCluster(t)
	for _, key := range []string{"a", "b", "c"} {
		_, err := c.Put(t.Context(), "b", key, []byte(`"of `+key+`"`))
		require.NoError(t, err)
	}
	run(shell.ExitOK, "b    1         application/json  6      \"of b\"", "get", "b", "c", "b")
	run(shell.ExitOK, `"values":[{"content_type":"application/json","value":"of c","modified":"`, "get", "b/c", "a", "-o", "json")
	run(shell.ExitNotFound, "key x not found", "get", "b", "a", "x")
	run(shell.ExitUsage, "-o raw requires a single key", "get", "b", "a", "b", "-o", "raw")
	run(shell.ExitUsage, "duplicate key a", "get", "b", "a", "a")
	run(shell.ExitUsage, "--context-file", "delete", "b", "a", "b", "--context-file", "x")
	run(shell.ExitOK, "3 keys of b deleted", "delete", "b", "a", "b", "x")
	run(shell.ExitNotFound, "the key was deleted", "get", "b", "a")
	run(shell.ExitOK, `"of c"`, "get", "b", "c")
}

func TestEmpty(t *testing.T) {
	t.Parallel()
	c, run := realCluster(t)
	var batch []api.Operation
	for i := range 500 {
		batch = append(batch, api.Operation{
			Key: api.Key(fmt.Sprintf("%d/%d", i%2, i)), Value: api.Value{Data: []byte("1")},
		})
	}
	results, err := c.Batch(t.Context(), "b", batch)
	require.NoError(t, err)
	for _, result := range results {
		require.Equal(t, http.StatusOK, result.Status, "%+v", result)
	}
	run(shell.ExitUsage, "--yes", "empty", "b")
	run(shell.ExitOK, "deleted 250 keys of b", "empty", "b", "--prefix", "1/", "--yes")
	run(shell.ExitOK, "deleted 0 keys of b", "empty", "b", "--prefix", "1/", "--yes")
	run(shell.ExitOK, "deleted 250 keys of b", "empty", "b", "--yes")
	run(shell.ExitOK, "deleted 0 keys of b", "empty", "b", "--yes")
	run(shell.ExitNotFound, "there is no bucket c", "empty", "c", "--yes")
}
