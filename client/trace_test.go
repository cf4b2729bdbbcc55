package client

import (
	"errors"
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/traceparent"
)

// Each call sends the traceparent of its own context, over a pipeline and without one.
func TestTraceparent(t *testing.T) {
	const traceID = "4bf92f3577b34da6a3ce929d0e0e4736"
	const valid = "00-" + traceID + "-00f067aa0ba902b7-01"
	withPipelines(t, func(t *testing.T, c *Client, node, _ *pipelinedNode) {
		node.serveWith(func(w http.ResponseWriter, r *http.Request) {
			header := r.Header.Get(traceparent.Header)
			assert.Contains(t, []string{"", valid}, header)
			w.WriteHeader(http.StatusBadRequest)
			fmt.Fprintf(w, `{"code":"invalid_argument","trace_id":%q}`, traceparent.TraceID(header))
		})
		traced := WithTraceparent(t.Context(), valid)

		for _, isPipelined := range []bool{true, false} {
			node.refuses.Store(!isPipelined)
			err := put(traced, c)
			failure, ok := errors.AsType[*Error](err)
			require.True(t, ok, "pipelined %v", isPipelined)
			assert.Equal(t, traceID, failure.TraceID, "pipelined %v", isPipelined)
			assert.Contains(t, err.Error(), traceID, "pipelined %v", isPipelined)

			err = put(WithTraceparent(traced, "not\nvalid"), c)
			require.ErrorAs(t, err, &failure, "pipelined %v", isPipelined)
			assert.Equal(t, http.StatusBadRequest, failure.Status, "pipelined %v", isPipelined)
			assert.Empty(t, failure.TraceID, "pipelined %v", isPipelined)
			if isPipelined {
				assert.Zero(t, node.ordinary.Load(), "ordinary requests")
			} else {
				assert.NotZero(t, node.ordinary.Load(), "ordinary requests")
			}
		}
	})
}
