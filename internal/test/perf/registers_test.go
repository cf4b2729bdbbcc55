//go:build system

package perf

import (
	"strings"
	"testing"
	"time"

	"github.com/rondodb/rondo/cmd/rondo/lab/load"
)

// TestRegisters prints what a linearizable bucket costs next to an ordinary one, on the same nodes.
func TestRegisters(t *testing.T) {
	const few = 10_000
	nodes := startCluster(t, 3)
	connect(t, nodes[0])("PUT", "/v1/buckets/registers", `{"consistency":"linearizable"}`)
	buckets := [2]string{"registers", ""}
	for _, bucket := range buckets {
		drive(t, nodes, load.Config{
			Bucket: bucket, Connections: 64, Keys: few, Load: true, ReadPercent: 100,
			Duration: time.Second,
		})
	}
	rows := []*row{
		{name: "CPU per read, linearizable / quorum"},
		{name: "CPU per write, linearizable / quorum, both synced"},
		{name: "p50 of these writes"},
	}
	for range *rounds {
		for i, reads := range []int{100, 0} {
			var samples [2]sample
			for k, bucket := range buckets {
				samples[k] = drive(t, nodes, load.Config{
					Bucket: bucket, Connections: 64, Keys: few, ReadPercent: reads,
				})
			}
			rows[i].ratios = append(rows[i].ratios, quotient(samples[0].cpu, samples[1].cpu))
			if reads == 0 {
				rows[2].ratios = append(rows[2].ratios, quotient(samples[0].p50, samples[1].p50))
			}
			t.Logf("%s: %v / %v, %.0f / %.0f ops/s, p50 %v / %v", rows[i].name, samples[0].cpu,
				samples[1].cpu, samples[0].rate, samples[1].rate, samples[0].p50, samples[1].p50)
		}
	}
	var b strings.Builder
	printRows(&b, "figure", rows)
	t.Log(b.String())
}
