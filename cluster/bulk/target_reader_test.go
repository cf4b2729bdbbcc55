package bulk

import (
	"encoding/json"
	"fmt"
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

// The new values are tiny, so only the sizes of the current ones can keep the batches small.
func TestLargeTargetValuesAreReplacedOneAtATime(t *testing.T) {
	large := `{"status":200,"context":"c","receipt":{},"values":[{"value":` + strings.Repeat("1", api.MaxBatchBytes/2+1) + `}]}`
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var operations []api.Operation
		assert.NoError(t, json.NewDecoder(r.Body).Decode(&operations))
		assert.Len(t, operations, 1)
		result := `{"status":200}`
		if operations[0].Get {
			result = large
		}
		fmt.Fprintf(w, `{"results":[%s]}`, strings.Join(slices.Repeat([]string{result}, len(operations)), ","))
	}))
	defer node.Close()
	c, err := client.New(client.Config{Nodes: []string{node.URL}})
	require.NoError(t, err)
	defer c.Close()

	var stats writeStats
	writer := Engine{Client: c}.newKeyWriter("b", api.DefaultBucket, &stats)
	writer.overwrite = true
	tiny := []api.Value{{Data: []byte("1")}}
	require.NoError(t, writer.writeMissing(t.Context(), []api.Object{{Key: "a", Values: tiny}, {Key: "b", Values: tiny}, {Key: "c", Values: tiny}}))
	assert.EqualValues(t, 3, stats.written.Load())
}
