//go:build system

package perf

import (
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cmd/rondo/lab/load"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

var undoBucketKeys = flag.Int("undo-bucket-keys", 100_000, "size of the bucket in which TestHistory undoes writes")

// TestHistory prints what keep_history costs writers, reads of the past and undo, on three nodes.
func TestHistory(t *testing.T) {
	var rows []*row
	add := func(name string, measure func(*testing.T) []*row) {
		t.Run(name, func(t *testing.T) { rows = append(rows, measure(t)...) })
	}
	add("updates", measureUpdatesWithHistory)
	add("at", measureReadsOfThePast)
	add("undo", measureUndo)
	var b strings.Builder
	printRows(&b, "figure", rows)
	t.Log(b.String())
}

// startHistoryCluster starts three nodes with the bucket "bench".
func startHistoryCluster(t *testing.T, keep string) *feedCluster {
	c := startFeedCluster(t, "0s", "0s")
	require.NoError(t, c.do("PUT", "/v1/buckets/bench", fmt.Sprintf(`{"keep_history":%q}`, keep), new(any)))
	return c
}

// measureUpdatesWithHistory overwrites values of 1 KB. Each side has its own cluster, which pays for its compactions.
func measureUpdatesWithHistory(t *testing.T) []*row {
	sides := [2][]*proc.Process{startHistoryCluster(t, "1h").nodes, startHistoryCluster(t, "0s").nodes}
	for _, nodes := range sides {
		drive(t, nodes, load.Config{Connections: 64, Keys: smallValueKeys, Load: true, ReadPercent: 100, Duration: 100 * time.Millisecond})
	}
	rate := &row{name: "updates a second, with history / without"}
	cost := &row{name: "CPU per update, with history / without"}
	for round := range *rounds {
		var samples [2]sample
		for _, i := range sideOrder(round) {
			samples[i] = drive(t, sides[i], load.Config{Connections: 64, Keys: smallValueKeys})
			awaitIdle(t, sides[i])
		}
		rate.ratios = append(rate.ratios, samples[0].rate/samples[1].rate)
		cost.record(t, samples[0].cpu, samples[1].cpu)
	}
	return []*row{rate, cost}
}

// measureReadsOfThePast reads the middle versions of two keys, which were written through all nodes.
func measureReadsOfThePast(t *testing.T) []*row {
	const reads = 1000
	c := startHistoryCluster(t, "1h")
	var paths [2]string
	for side, versions := range []int{10_000, 10} {
		path := fmt.Sprint("/v1/kv/bench/", versions)
		for i := range versions {
			require.NoError(t, c.do("PUT", path+"?dw=0", fmt.Sprintf(`"%01000d"`, i), new(any)))
			if i == versions/2 {
				paths[side] = path + "?at=" + timeNow()
			}
		}
	}
	awaitIdle(t, c.nodes)

	send := connect(t, c.nodes[0])
	result := &row{name: "time of a read with at, for a key with 10,000 versions / with 10"}
	for range *rounds {
		var took [2]time.Duration
		for i := range 2 * reads {
			took[i%2] += timeOf(func() { send("GET", paths[i%2], "") })
		}
		result.record(t, took[0]/reads, took[1]/reads)
	}
	return []*row{result}
}

// measureUndo imports over some keys of a large bucket, and undoes that. The baseline imports them without history.
func measureUndo(t *testing.T) []*row {
	const damaged = 3000
	c := startHistoryCluster(t, "1h")
	lines := func(count, step int, value string) string {
		var b strings.Builder
		for i := range count {
			fmt.Fprintf(&b, `{"key":"user%d","value":{"name":%q,"bio":"%0100d"}}`+"\n", i*step, value, i)
		}
		return b.String()
	}
	require.NoError(t, c.do("POST", "/v1/import/bench", lines(*undoBucketKeys, 1, "good"), new(any)))
	bad := lines(damaged, *undoBucketKeys/damaged, "bad")
	awaitIdle(t, c.nodes)

	result := &row{name: fmt.Sprintf("time to undo %d of %d keys / to import %[1]d keys without history", damaged, *undoBucketKeys)}
	for range *rounds {
		request := fmt.Sprintf(`{"since":%q}`, timeNow())
		require.NoError(t, c.do("POST", "/v1/import/bench", bad, new(any)))
		imported := timeOf(func() { require.NoError(t, c.do("POST", "/v1/import/plain", bad, new(any))) })
		var job api.Job
		undone := timeOf(func() { require.NoError(t, c.do("POST", "/v1/undo/bench?wait=60s", request, &job)) })
		require.EqualValues(t, damaged, job.Progress.Restored)
		result.record(t, undone, imported)
	}
	return []*row{result}
}

func timeNow() string { return time.Now().UTC().Format(time.RFC3339Nano) }

func timeOf(work func()) time.Duration {
	began := time.Now()
	work()
	return time.Since(began)
}
