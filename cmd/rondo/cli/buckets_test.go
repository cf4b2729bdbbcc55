package cli

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
)

func TestBucketIndexFlags(t *testing.T) {
	t.Parallel()
	c, run := realCluster(t)
	run(shell.ExitOK, "email a,b", "buckets", "set", "b", "--index", "email", "--index", "a,b", "--ttl", "1h")
	run(shell.ExitOK, "email a,b city", "buckets", "set", "b", "--index", "city")
	run(shell.ExitNotFound, `has no index "emial"`, "buckets", "set", "b", "--drop-index", "emial", "--ttl", "0")
	run(shell.ExitOK, "email city zip", "buckets", "set", "b", "--drop-index", "a,b", "--index", "zip")
	for range 2 {
		run(shell.ExitOK, "1h", "buckets", "set", "b", "--no-indexes")
	}
	run(shell.ExitNotFound, "it has none", "buckets", "set", "b", "--drop-index", "email")

	run(shell.ExitOK, "Reset b", "buckets", "reset", "b")
	listed, err := admin.Buckets(t.Context(), c)
	require.NoError(t, err)
	assert.NotContains(t, listed.Buckets, "b")
}
