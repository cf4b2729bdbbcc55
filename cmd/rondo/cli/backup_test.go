package cli

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/test/race"
)

// A restore brings back deleted keys, and skips changed keys unless --overwrite is given. It
// preserves all versions, settings and expiry times exactly.
func TestBackupAndRestore(t *testing.T) {
	race.SkipSlow(t)
	t.Parallel()
	c, run := realCluster(t)
	ctx := t.Context()
	put, want := keysOf(t, c)
	place := "file://" + filepath.ToSlash(t.TempDir())
	run(shell.ExitNotFound, "there is no backup in "+place, "backup", "list", place)
	run(shell.ExitUsage, "three slashes", "backup", "file://backups")

	beside := client.Options{Context: client.NoContext}
	run(shell.ExitOK, "", "buckets", "set", "pages", "--resolve", "merge", "--ttl", "48h")
	put("pages", "home", `{"views":100,"a":{"b":1.50}}`, client.Options{})
	for i := range 1100 {
		put("carts", fmt.Sprintf("k%d", i), fmt.Sprint(i), client.Options{})
	}
	put("carts", "siblings", "1", beside)
	put("carts", "siblings", `"two"`, beside)
	put("carts", "siblings", "three", beside)
	put("carts", "\xff/../\"\n", "\x00\xff", client.Options{})
	put("carts", "json", "{\n  \"b\": 1e400, \"b\": 2 }\r\n", client.Options{})
	put("carts", "empty", "", client.Options{})
	large := strings.Repeat("x", 3<<20)
	put("carts", "large", large, client.Options{})
	put("carts", "ends", "1", client.Options{TTL: time.Hour})
	run(shell.ExitOK, "backed up 1,107 keys", "backup", place)
	run(shell.ExitOK, "The last backup is 0 minutes old.", "status")
	run(shell.ExitOK, "1,107", "backup", "list", place)
	run(shell.ExitOK, `"buckets":["carts","pages"]`, "backup", "list", place, "-o", "json")
	run(shell.ExitOK, "no damage found", "backup", "verify", place)
	lists, err := filepath.Glob(filepath.Join(strings.TrimPrefix(place, "file://"), "backups", "*"))
	require.NoError(t, err)
	require.Len(t, lists, 1)
	ended, _, _ := strings.Cut(filepath.Base(lists[0]), "Z")
	complete, err := time.Parse("2006-01-02T15-04-05", ended)
	require.NoError(t, err)
	first := complete.Format(time.RFC3339)

	_, err = c.Delete(ctx, "carts", "k1")
	require.NoError(t, err)
	put("carts", "k2", "later", client.Options{})
	put("carts", "siblings", "resolved", client.Options{})
	put("carts", "new", "new", client.Options{})
	put("pages", "home", `{"views":1}`, client.Options{})
	run(shell.ExitOK, "would restore 1 key", "restore", place, "--dry-run")
	want("carts", "k1")
	run(shell.ExitOK, "restored 1 key (1 B), 1,103 already present", "restore", place)
	want("carts", "k1", "1")
	want("carts", "k2", "later")
	want("carts", "siblings", "resolved")
	run(shell.ExitOK, "skipped 3 keys with different values", "restore", place)

	run(shell.ExitOK, "1,108 keys", "backup", place, "--keep", "1h")
	run(shell.ExitOK, "restored 3 keys", "restore", place, "--at", first, "--overwrite")
	want("carts", "k2", "2")
	want("carts", "siblings", "three", `"two"`, "1")
	want("carts", "new", "new")
	want("pages", "home", `{"a":{"b":1.50},"views":100}`)

	run(shell.ExitOK, "deleted 1,107 keys", "empty", "carts", "--yes")
	run(shell.ExitOK, "restored 1,107 keys", "restore", place, "--at", first[:10], "--bucket", "carts")
	want("carts", "k2", "later")
	run(shell.ExitOK, "safe gets the settings of the backup", "restore", place, "--bucket", "pages", "--as", "safe")
	run(shell.ExitOK, "merge", "buckets", "get", "safe")
	run(shell.ExitOK, "restored 111 keys", "restore", place, "--at", first, "--bucket", "carts", "--as", "old", "--prefix", "k10")
	run(shell.ExitOK, "restored 995 keys", "restore", place, "--at", first, "--bucket", "carts", "--as", "old")
	want("old", "\xff/../\"\n", "\x00\xff")
	want("old", "json", "{\n  \"b\": 1e400, \"b\": 2 }\r\n")
	want("old", "empty", "")
	want("old", "large", large)
	want("old", "siblings", "three", `"two"`, "1")
	ends, err := c.Get(ctx, "old", "ends")
	require.NoError(t, err)
	require.Len(t, ends.Values, 1)
	assert.LessOrEqual(t, time.Until(ends.Values[0].Expires), time.Hour)

	run(shell.ExitNotFound, "no backup exists at or before 2020-01-01", "restore", place, "--at", "2020-01-01")
	run(shell.ExitNotFound, "choose one of its buckets: carts and pages", "restore", place, "--bucket", "cart")
	run(shell.ExitUsage, "need --bucket", "restore", place, "--prefix", "a")
	run(shell.ExitUsage, "--at yesterday: use a time such as", "restore", place, "--at", "yesterday")

	files, err := filepath.Glob(filepath.Join(strings.TrimPrefix(place, "file://"), "data", "*"))
	require.NoError(t, err)
	require.NotEmpty(t, files)
	require.NoError(t, os.Truncate(files[0], 10))
	run(shell.ExitFailure, filepath.Base(files[0])+" is damaged", "backup", "verify", place)
	for _, file := range files[1:] {
		require.NoError(t, os.Truncate(file, 10))
	}
	run(shell.ExitFailure, "because files are damaged", "restore", place)
}

// A key without a TTL gets none from restore, copy, or export and import, even if the target bucket
// has a default TTL.
func TestKeyWithoutTTLKeepsNoTTL(t *testing.T) {
	t.Parallel()
	c, run := realCluster(t)
	put, _ := keysOf(t, c)
	place := "file://" + filepath.ToSlash(t.TempDir())
	run(shell.ExitOK, "", "buckets", "set", "b", "--ttl", "48h")
	run(shell.ExitOK, "", "buckets", "set", "imported", "--ttl", "48h")
	put("b", "k", "1", client.Options{TTL: client.NoExpiry})
	run(shell.ExitOK, "", "backup", place)
	run(shell.ExitOK, "", "copy", "b", "copied")
	file := filepath.Join(t.TempDir(), "lines")
	run(shell.ExitOK, "", "export", "b", file)
	run(shell.ExitOK, "", "import", "imported", file)
	run(shell.ExitOK, "", "restore", place, "--as", "restored", "--bucket", "b")
	for _, bucket := range []string{"copied", "imported", "restored"} {
		settings, err := admin.Bucket(t.Context(), c, bucket)
		require.NoError(t, err, bucket)
		assert.Equal(t, "48h", settings.TTL, bucket)
		o, err := c.Get(t.Context(), bucket, "k")
		require.NoError(t, err, bucket)
		require.Len(t, o.Values, 1, bucket)
		assert.Zero(t, o.Values[0].Expires, bucket)
	}
}

// A write whose response is lost may have been applied. The key then counts as restored, and has
// each version once.
func TestRestoreWithoutAnswers(t *testing.T) {
	t.Parallel()
	c, run := realCluster(t)
	put, want := keysOf(t, c)
	for _, key := range []string{"a", "b"} {
		for _, value := range []string{"1", "2", "3"} {
			put("carts", key, value, client.Options{Context: client.NoContext})
		}
	}
	place := "file://" + filepath.ToSlash(t.TempDir())
	run(shell.ExitOK, "backed up 2 keys", "backup", place)
	run(shell.ExitOK, "deleted 2 keys", "empty", "carts", "--yes")
	gone, err := c.Get(t.Context(), "carts", "a")
	require.NoError(t, err)
	node, err := url.Parse(gone.From)
	require.NoError(t, err)
	proxy := httputil.NewSingleHostReverseProxy(node)
	var writes atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		b, err := io.ReadAll(r.Body)
		if err != nil {
			return // the client is gone
		}
		r.Body = io.NopCloser(bytes.NewReader(b))
		if bytes.Contains(b, []byte(`"restore"`)) && writes.Add(1)%2 == 1 {
			proxy.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		}
		proxy.ServeHTTP(w, r)
	}))
	defer server.Close()
	run(shell.ExitOK, "restored 2 keys", "restore", place, "--node", server.URL)
	want("carts", "a", "3", "2", "1")
	want("carts", "b", "3", "2", "1")
}

// S3 settings come from the standard AWS variables. Linearizable buckets are restored too.
func TestBackupToS3(t *testing.T) {
	backend := s3mem.New()
	require.NoError(t, backend.CreateBucket("safe"))
	server := httptest.NewServer(gofakes3.New(backend).Server())
	defer server.Close()
	t.Setenv("AWS_ACCESS_KEY_ID", "key")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	variables := map[string]string{
		"RONDO_NODE": cluster(t), "AWS_ENDPOINT_URL": server.URL, "AWS_REGION": "eu-west-1",
	}
	env := func(name string) (string, bool) {
		value, set := variables[name]
		return value, set
	}
	for _, step := range []struct{ args, want string }{
		{"buckets set locks --consistency linearizable", "LINEARIZABLE"},
		{"put locks a 1", ""},
		{"put carts alice 1", ""},
		{"backup s3://safe/rondo --keep 7d", "backed up 2 keys"},
		{"backup s3://safe/rondo --keep 7d", "B in 1 new file, in "},
		{"backup verify s3://safe/rondo", "no damage found: verified 3 files"},
		{"delete carts alice", ""},
		{"put locks a 2", ""},
		{"restore s3://safe/rondo", "restored 1 key"},
		{"get carts alice", "1"},
		{"get locks a", "2"},
		{"restore s3://safe/rondo --overwrite", "restored 1 key"},
		{"get locks a", "1"},
		{"delete locks a", ""},
		{"restore s3://safe/rondo", "restored 1 key"},
		{"get locks a", "1"},
	} {
		var out, errs strings.Builder
		code := Main(t.Context(), strings.Fields(step.args), strings.NewReader(""), &out, &errs, env)
		require.Equal(t, shell.ExitOK, code, "%s:\n%s%s", step.args, &out, &errs)
		require.Contains(t, out.String(), step.want, step.args)
	}
}
