package node

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/load"
)

// BenchmarkCluster sends HTTP load to three nodes in this process. It is meant for profiling: go
// test -bench Cluster/write -cpuprofile. Published figures come from internal/test/perf, which uses
// separate processes.
func BenchmarkCluster(b *testing.B) {
	for _, bench := range []struct {
		name        string
		connections int
		reads       int
		query       string
	}{
		{"read", 64, 100, "r=2"},
		{"write", 64, 0, "dw=0"},
		{"write-synced", 64, 0, ""},
		{"read-1", 1, 100, "r=2"},
		{"write-1", 1, 0, "dw=0"},
	} {
		b.Run(bench.name, func(b *testing.B) {
			c := startThreeNodes(b)
			config := load.Config{
				Connections: bench.connections, Keys: 20_000, ReadPercent: bench.reads,
				Query: bench.query,
				Load:  true, Duration: 4 * time.Second,
			}
			for _, name := range []string{"n1", "n2", "n3"} {
				config.Nodes = append(config.Nodes, c.url(name))
			}
			result, err := load.Run(b.Context(), config)
			require.NoError(b, err)
			require.Zero(b, result.All.Failed(), "errors: %v", result.All.Errors)
			b.ReportMetric(result.All.Rate, "ops/s")
			b.ReportMetric(float64(result.All.Latency.P50.Microseconds()), "p50-µs")
			b.ReportMetric(0, "ns/op")
		})
	}
}
