package node

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/history"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

// Every node learns that a peer's disk is full, and reports the cluster as unhealthy.
func TestHealthOnAFullDisk(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.start("n1")
	c.start("n2")
	c.reserve = 1 << 60 // more than any volume has
	c.start("n3")
	c.awaitReady()
	var v api.ClusterHealth
	c.await(30*time.Second, "a report of the full disk", func() error {
		v = api.ClusterHealth{}
		status := c.get(c.url("n1")+"/v1/cluster/health", &v)
		return errors.Join(poll.Equal(200, status), poll.Expect(slices.Equal(causesIn(v), []string{"n3 disk_full"}), "got %+v", v))
	})
	assert.Equal(t, "degraded", v.Status)
}

// A node that deletes what it has handed over in a ring change has not lost data.
func TestHandedOverPartitionIsNoDataLoss(t *testing.T) {
	t.Parallel()
	in := startThreeNodes(t).nodes["n1"].currentInstance()
	group := ring.ReplicaGroup{N: 1}
	for in.Layout().Owns(in.store.NodeID(), group.Partition, group.N) {
		group.Partition++
	}
	require.NoError(t, in.store.Recovery().SetState([]ring.ReplicaGroup{group}, storage.Evicting, "no longer owned"))

	var state history.ClusterState
	stats := in.store.Stats()
	in.sampleClusterState(&state, &stats)
	assert.Empty(t, state.Loss)
}

// BenchmarkReading measures the sample that a node takes every second for its metrics history.
func BenchmarkReading(b *testing.B) {
	c := startThreeNodes(b)
	l := c.nodes["n1"].currentInstance()
	b.ReportAllocs()
	for b.Loop() {
		var r history.Reading
		var s history.ClusterState
		store := l.store.Stats()
		l.sampleMetrics(&r, &store)
		l.sampleClusterState(&s, &store)
	}
}
