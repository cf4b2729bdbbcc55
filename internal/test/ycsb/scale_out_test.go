package main

import (
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// scaleRuns returns two rounds, of which the second starts with the larger cluster.
func scaleRuns() *part[scaleRun] {
	return &part[scaleRun]{Runs: []scaleRun{
		{Nodes: 3, Round: 1, Workload: "a", LimitCores: 0.1, IdleCores: 0.005, OpsPerSecond: 1000, ServerMicros: 300},
		{Nodes: 6, Round: 1, Workload: "a", LimitCores: 0.1, IdleCores: 0.007, OpsPerSecond: 1500, ServerMicros: 360, PeerRequests: 2, Fsyncs: 0.2, Failed: 1},
		{Nodes: 6, Round: 2, Workload: "a", LimitCores: 0.1, IdleCores: 0.007, OpsPerSecond: 3400, ServerMicros: 120, PeerRequests: 2.2, Fsyncs: 0.4, Failed: 2},
		{Nodes: 3, Round: 2, Workload: "a", LimitCores: 0.1, IdleCores: 0.005, OpsPerSecond: 2000, ServerMicros: 150},
	}}
}

func TestScaleOutTable(t *testing.T) {
	checkContains(t, scaleOutSection(scaleRuns()),
		"| A (50% updates) | 3 | 1,500 | | | 100% | 225 | 0.00 | 0.00 | 0 |\n",
		"| A (50% updates) | 6 | 2,450 | **1.60** | 1.50, 1.70 | 79% | 240 | 2.10 | 0.30 | 3 |\n",
		"0.5% of a core in a cluster of 3,\n0.7% of a core in a cluster of 6.",
	)
}

func TestThreadsAreSpreadEvenlyOverTheNodes(t *testing.T) {
	var requests [3]atomic.Int32
	var nodes []node
	for i := range requests {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			requests[i].Add(1)
			w.WriteHeader(http.StatusBadRequest)
		}))
		defer server.Close()
		nodes = append(nodes, node{url: server.URL})
	}
	db, err := newSpreadBinding(nodes, 2)
	require.NoError(t, err)
	defer db.Close()

	const threads = 6
	for id := range threads {
		_, err := db.Read(db.InitThread(t.Context(), id, threads), bucketName, "key", nil)
		require.Error(t, err)
	}
	for i := range requests {
		assert.EqualValues(t, 2, requests[i].Load())
	}
}
