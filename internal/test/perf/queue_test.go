//go:build system

package perf

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// TestQueue compares the CPU cost of finding the next job in a new queue with that right after 30,000
// jobs were added, claimed and deleted. The finished jobs lie on both sides of the one that waits.
func TestQueue(t *testing.T) {
	const jobs, batchSize, polls = 30_000, 1000, 2000
	nodes := startCluster(t, 3)
	send := connect(t, nodes[0])
	result := &row{name: "CPU of finding the next job after 30,000 / in a new queue"}
	for round := range *rounds {
		bucket := fmt.Sprint("jobs", round)
		send("PUT", "/v1/buckets/"+bucket, `{"consistency":"linearizable","index":["free"]}`)
		path := "/v1/kv/" + bucket
		waiting := `{"free":0,"text":"` + strings.Repeat("x", 500) + `"}`
		send("PUT", path+"/next", waiting)
		poll := func() time.Duration {
			began := cpu(t, nodes...)
			for i := range polls {
				size := send("GET", fmt.Sprintf("%s?by=free&to=%d&limit=1&values=true", path, jobs+i), "")
				require.Greater(t, int(size), len(waiting), "bytes in the response")
			}
			return (cpu(t, nodes...) - began) / polls
		}

		first := poll()
		for from := 0; from < jobs; from += batchSize {
			for _, step := range []string{
				`{"put":"job%d","value":{"free":0}}`,
				`{"patch":"job%d","value":{"free":%[1]d}}`,
				`{"delete":"job%d"}`,
			} {
				var operations []string
				for i := range batchSize {
					operations = append(operations, fmt.Sprintf(step, from+i))
				}
				send("POST", path+"?timeout=60s", "["+strings.Join(operations, ",")+"]")
			}
		}
		last := poll()
		result.ratios = append(result.ratios, quotient(last, first))
		t.Logf("in a new queue: %v, after %d jobs: %v", first, jobs, last)
	}
	var b strings.Builder
	printRows(&b, "figure", []*row{result})
	t.Log(b.String())
}
