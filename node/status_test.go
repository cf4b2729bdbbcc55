package node

import (
	"encoding/json"
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

// An idle node knows its latency to each live peer, and reports none for a dead one.
func TestStatusHasPeerLatencies(t *testing.T) {
	withAPI(t, []string{"cluster 3", "slow n2 40ms", "wait 10s", "crash n3", "wait 1m"}, func(t *testing.T, a *apiTest) {
		var status api.Node
		require.NoError(t, json.Unmarshal([]byte(a.ok("n1", http.MethodGet, "node", "").Body), &status))
		require.Len(t, status.Peers, 2)
		assert.Equal(t, "n2", status.Peers[0].Name)
		assert.InDelta(t, 40, status.Peers[0].RoundTripMS, 5)
		assert.Equal(t, "dead", status.Peers[1].Health)
		assert.Zero(t, status.Peers[1].RoundTripMS)
	})
}
