package node

import (
	"context"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

// fixedTransport completes every call with the same error, which may be nil.
type fixedTransport struct{ err error }

func (f fixedTransport) Call(context.Context, ring.NodeID, uint64, peer.Op, []byte) ([]byte, error) {
	return nil, f.err
}

func TestCallsAreCountedByMethod(t *testing.T) {
	for _, test := range []struct {
		op     peer.Op
		id     rpc.ID
		err    error
		labels string
	}{
		{peer.OpControl, rpc.RingPaxos, nil, `method="ring_paxos"`},
		{peer.OpRepair, rpc.RepairRoots, message.StaleRingError("old"), `method="repair_roots"`},
		{peer.OpChanges, 1, context.Canceled, `method="watch_poll"`},
	} {
		transport := countingTransport{client: fixedTransport{test.err}, metrics: newMetrics(nil)}
		_, err := transport.Call(t.Context(), "n2", 0, test.op, []byte{byte(test.id)})
		assert.Equal(t, test.err, err)

		scrape := httptest.NewRecorder()
		transport.metrics.ServeHTTP(scrape, httptest.NewRequest("GET", "/metrics", nil))
		assert.Contains(t, scrape.Body.String(), "rondo_peer_rpc_calls_total{"+test.labels+"} 1")
		assert.NotContains(t, scrape.Body.String(), `"n2"`, "the series must not grow with the cluster")
	}
}
