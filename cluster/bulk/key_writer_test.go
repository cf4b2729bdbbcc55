package bulk

import (
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// An oversized batch is rejected as a whole, so a few keys would prevent others from being
// restored.
func TestBatchOfEmptySiblingsFits(t *testing.T) {
	empty := api.Value{ContentType: "text/" + strings.Repeat("x", 250)}
	write := api.Operation{Key: "k", Restore: slices.Repeat([]api.Value{empty}, 100)}
	writes := slices.Repeat([]api.Operation{write}, api.MaxBatch)
	size := writesFittingInBatch(writes) * len(api.AppendOperation(nil, &write))
	assert.LessOrEqual(t, size, api.MaxBatchBytes, "bytes in the batch")
}

// Fallback replicas do not have the older keys. If they could answer, a restore would take an existing
// key for missing, and replace its value in a last-writer-wins bucket.
func TestKeyWriterIgnoresFallbackReplicas(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		assert.Equal(t, "false", r.URL.Query().Get("sloppy"), "sloppy in %s", r.URL)
		io.WriteString(w, `{"results":[{"status":200,"receipt":{}}]}`)
	}))
	defer node.Close()
	c, err := client.New(client.Config{Nodes: []string{node.URL}})
	require.NoError(t, err)
	defer c.Close()

	writer := Engine{Client: c}.newKeyWriter("b", api.Bucket{Resolve: "lww", Sloppy: true}, &writeStats{})
	saved := api.Object{Key: "k", Values: []api.Value{{Data: []byte("1")}}}
	assert.NoError(t, writer.writeMissing(t.Context(), []api.Object{saved}))
}

// Accepting the default settings is no remedy for a conflict that has nothing to do with the bucket's keys.
func TestRestoreReportsOtherConflictsOfSettings(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(http.StatusConflict)
		io.WriteString(w, `{"status":409,"code":"conflict","detail":"there is no room for more"}`)
	}))
	defer node.Close()
	c, err := client.New(client.Config{Nodes: []string{node.URL}})
	require.NoError(t, err)
	defer c.Close()

	restore := &Restore{engine: Engine{Client: c}}
	_, err = restore.prepareBucket(t.Context(), &api.Buckets{}, "b", api.Bucket{Resolve: "merge"})
	assert.ErrorContains(t, err, "there is no room for more")
}

func TestResolveOfLinearizableBucketIsNoDifference(t *testing.T) {
	current := api.Bucket{Consistency: api.Linearizable}
	saved := api.Bucket{Consistency: api.Linearizable, Resolve: "siblings"}
	differences, _ := describeSettingsDiff(current, saved)
	assert.Empty(t, differences)
}
