package node

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/stretchr/testify/require"
)

func TestJobsBackUpToS3AndRestore(t *testing.T) {
	backend := s3mem.New()
	require.NoError(t, backend.CreateBucket("safe"))
	server := httptest.NewServer(gofakes3.New(backend).Server())
	t.Cleanup(server.Close)
	t.Setenv("AWS_ENDPOINT_URL", server.URL)
	t.Setenv("AWS_ENDPOINT_URL_S3", server.URL)
	t.Setenv("AWS_REGION", "eu-west-1")
	t.Setenv("AWS_ACCESS_KEY_ID", "key")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")

	c := newCluster(t, 1)
	c.backupTo = "s3://safe/rondo"
	c.start("n1")
	c.awaitReady()
	send := func(method, path, body string, want ...string) {
		t.Helper()
		status, _, response := c.do(method, c.url("n1")+"/v1/"+path, body)
		require.NoError(t, expectResponse(status, response, http.StatusOK, want...), "%s %s", method, path)
	}

	send(http.MethodPut, "kv/b/kept?timeout=1m", `"first"`)
	send(http.MethodPut, "kv/b/changed?timeout=1m", `"first"`)
	send(http.MethodPost, "backups?wait=1m", "", "succeeded")
	send(http.MethodPut, "kv/b/changed?timeout=1m", `"second"`)
	send(http.MethodPost, "backups?wait=1m", "", "succeeded")
	send(http.MethodGet, "backups", "", `"inherited_keys":1`)
	send(http.MethodGet, "backups", "", `"full_reason":"there is no previous backup`)

	send(http.MethodPost, "backups/latest/restore?wait=1m", `{"bucket":"b","as":"copy"}`, "succeeded")
	send(http.MethodGet, "kv/copy/kept?raw=true", "", "first")
	send(http.MethodGet, "kv/copy/changed?raw=true", "", "second")
}
