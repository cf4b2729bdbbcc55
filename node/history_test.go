package node

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/history"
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
	c.await(30*time.Second, "degraded", func() bool {
		v = api.ClusterHealth{}
		return c.get(c.url("n1")+"/v1/cluster/health", &v) == 200 && len(v.FullDisks) > 0
	})
	assert.Equal(t, "degraded", v.Status)
	assert.Equal(t, []string{"n3"}, v.FullDisks)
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
