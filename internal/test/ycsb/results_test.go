package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// throughputInRounds returns a run for each rate, of which each has one failed operation.
func throughputInRounds(system string, w workload, rates ...float64) []throughputRun {
	var runs []throughputRun
	for i, rate := range rates {
		runs = append(runs, throughputRun{runID: runID{system, i + 1}, Workload: w.name, OpsPerSecond: rate, Failed: 1})
	}
	return runs
}

// killWithOutage returns a run at 1,000 ops/s that stops for some intervals, and resumes at 800.
func killWithOutage(system string, intervals int) killRun {
	rates := slices.Concat(
		slices.Repeat([]float64{1000}, killIndex),
		slices.Repeat([]float64{0}, intervals),
		slices.Repeat([]float64{800}, int(afterKill/killInterval)-intervals),
	)
	return killRun{runID: runID{system, 1}, OpsPerSecond: rates, Failed: 64}
}

func checkContains(t *testing.T, text string, wanted ...string) {
	t.Helper()
	for _, want := range wanted {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing from:\n%s", want, text)
		}
	}
}

func TestThroughputTables(t *testing.T) {
	runs := slices.Concat(
		// The median of the ratios is 2, and the ratio of the medians 1.5.
		throughputInRounds(systemRondo, workloadA, 2000, 3000, 8000),
		throughputInRounds(systemLinearizable, workloadA, 999, 1999, 3999),
		throughputInRounds(systemEtcd, workloadA, 1000, 2000, 4000),
		throughputInRounds(systemRondo, workloadF, 100, 200, 300),
	)
	checkContains(t, throughputTables(runs),
		"| A (50% updates) | 3,000 | 2,000 | **2.00** | 2.00, 1.50, 2.00 | 3 / 3 |\n",
		"| A (50% updates) | 1,999 | 2,000 | **0.99** | 0.99, 0.99, 0.99 | 3 / 3 |\n",
		"| F (read-modify-write) | 200 | – | | | 3 / – |\n",
	)
}

func TestLatencyTable(t *testing.T) {
	runs := []latencyRun{
		{runID: runID{systemRondo, 1}, Rate: 4000, OpsPerSecond: 3990, P50Millis: 1.5, P99Millis: 12},
		{runID: runID{systemEtcd, 1}, Rate: 4000, OpsPerSecond: 3000, P50Millis: 500, P99Millis: 990, Failed: 2},
	}
	checkContains(t, latencyTable(runs), "| 4,000 | 1.5 / 12.0 | Overloaded: achieved 3,000 ops/s | 0 / 2 |\n")
}

func largeRuns() *part[throughputRun] {
	runs := slices.Concat(
		throughputInRounds(systemHTTP, workloadUniform, 3000, 5000),
		throughputInRounds(systemGateway, workloadUniform, 1000, 2500),
		throughputInRounds(systemRondo, workloadUniform, 8000, 8000),
		throughputInRounds(systemEtcd, workloadUniform, 2000, 2000),
	)
	runs[0].footprint = footprint{Compactions: 2, ResidentMiB: 1200}
	runs[1].footprint = footprint{Compactions: 3, ResidentMiB: 1100}
	return &part[throughputRun]{Setting: setting{Records: 600_000}, Runs: runs}
}

func TestLargeTable(t *testing.T) {
	checkContains(t, largeTable(largeRuns().Runs),
		"| Rondo, plain HTTP | 4,000 | **2.50** | 3.00, 2.00 | 0 + 0 | 5 | 1,200 | 2 |\n",
		"| etcd, JSON gateway | 1,750 | | | 0 + 0 | – | 0 | 2 |\n",
		"| Rondo | 8,000 | **4.00** | 4.00, 4.00 |",
	)
}

func TestPlainHTTPIsNotComparedWithGRPC(t *testing.T) {
	runs := slices.Concat(
		throughputInRounds(systemHTTP, workloadC, 3000),
		throughputInRounds(systemEtcd, workloadC, 1000),
	)
	checkContains(t, largeTable(runs), "| Rondo, plain HTTP | 3,000 | | |")
	checkContains(t, throughputTables(runs), "| C (reads) | 3,000 | – | | |", "| C (reads) | – | 1,000 | | |")
}

func tailRuns() *part[tailRun] {
	return &part[tailRun]{Runs: []tailRun{
		{latencyRun: latencyRun{runID: runID{systemRondo, 1}, P50Millis: 1, P99Millis: 10}, P999Millis: 50.1, MaxMillis: 400},
		{latencyRun: latencyRun{runID: runID{systemEtcd, 1}, P50Millis: 4, P99Millis: 30}, P999Millis: 100, MaxMillis: 200},
	}}
}

func TestTailRatiosAreRoundedUp(t *testing.T) {
	checkContains(t, tailTable(tailRuns()), "| Rondo / etcd | | **0.25** | **0.34** | **0.51** | **2.00** | | | |\n")
}

func distanceRuns() *part[distanceRun] {
	return &part[distanceRun]{Setting: setting{Rondo: "0.1.0+0123456789ab"}, Runs: []distanceRun{
		{System: systemLinearizable, RoundTripMillis: 20, Operation: operationTxn, MeanMillis: 150, P90Millis: 170},
		{System: systemEtcd, RoundTripMillis: 20, Operation: operationTxn, MeanMillis: 35.5, P90Millis: 43},
	}}
}

func TestDistanceSection(t *testing.T) {
	checkContains(t, distanceSection(distanceRuns()),
		"| 2 ms | Transaction | – | – | – |\n",
		"| 20 ms | Transaction | – | 150.0 / 170.0 | 35.5 / 43.0 |\n",
		"at commit 0123456789ab",
	)
}

func manyKeysRuns() *part[throughputRun] {
	return &part[throughputRun]{Runs: slices.Concat(
		throughputInRounds(systemRondo, workloadTxn, 999),
		throughputInRounds(systemEtcd, workloadTxn, 2000),
		throughputInRounds(systemHTTP, workloadTxn, 1500),
		throughputInRounds(systemGateway, workloadTxn, 1000),
	)}
}

func TestManyKeysTable(t *testing.T) {
	checkContains(t, manyKeysTable(manyKeysRuns().Runs),
		"| Transactions (2 writes) | Go | 999 | 2,000 | **0.49** | 0.49 | 1 / 1 |\n",
		"| Transactions (2 writes) | Plain HTTP | 1,500 | 1,000 | **1.50** | 1.50 | 1 / 1 |\n",
	)
}

func sustainedRuns() *part[sustainedRun] {
	ours := throughputRun{runID: runID{systemRondo, 1}, OpsPerSecond: 300, footprint: footprint{ResidentMiB: 1000}}
	theirs := throughputRun{runID: runID{systemEtcd, 1}, OpsPerSecond: 100, footprint: footprint{ResidentMiB: 250}}
	return &part[sustainedRun]{Runs: []sustainedRun{
		{throughputRun: ours, ByInterval: []float64{500, 400, 300, 200, 100}, LoadSeconds: 80},
		{throughputRun: theirs, ByInterval: []float64{100, 100, 100, 100, 100}, LoadSeconds: 40},
	}}
}

func TestSustainedTable(t *testing.T) {
	checkContains(t, sustainedTable(sustainedRuns().Runs), "| Rondo | 80 | 500 |", "| Rondo / etcd | | 5.00 | 4.00 | 3.00 | 2.00 | 1.00 | **3.00** | | | |\n")
}

func TestSummaryNamesTheWinners(t *testing.T) {
	summary := results{ManyKeys: manyKeysRuns(), Sustained: sustainedRuns()}.summaryTable()
	assert.Equal(t, `| Measurement | Rondo | etcd | Winner | Winner over plain HTTP |
| --- | --- | --- | --- | --- |
| [Sustained reads and updates, large data set](#sustained-throughput) (ops/s) | 300 | 100 | Rondo, 3.00× | – |
| [Bulk load, large data set](#sustained-throughput) (s) | 80 | 40 | **etcd, 2.00×** | – |
| [Transactions](#requests-on-many-keys) (requests/s) | 999 | 2,000 | **etcd, 2.01×** | Rondo, 1.50× |
| [Memory of a node with its default cache, large data set](#sustained-throughput) (MiB) | 1,000 | 250 | **etcd, 4.00×** | – |
`, summary)
}

func TestKillTable(t *testing.T) {
	runs := []killRun{killWithOutage(systemEtcd, 5), killWithOutage(systemEtcd, 8)}
	checkContains(t, killTable(runs), "| etcd | The leader | 1,000 | 800 | 1.25, 2 | 64, 64 |\n")
}

func TestPublishReplacesOnlyTheMeasuredParts(t *testing.T) {
	docs := t.TempDir()
	var page string
	for _, name := range allSections {
		page += fmt.Sprintf("Text before %[1]s.\n<!-- begin ycsb %[1]s -->\nstale\n<!-- end ycsb %[1]s -->\n", name)
	}
	require.NoError(t, os.WriteFile(filepath.Join(docs, pageFile), []byte(page), 0o644))

	want := results{
		Throughput: &part[throughputRun]{Runs: throughputInRounds(systemRondo, workloadA, 1234)},
		// The only rate is overloaded, which leaves the chart without a point.
		Latency: &part[latencyRun]{Runs: []latencyRun{{runID: runID{systemRondo, 1}, Rate: 1000, OpsPerSecond: 10}}},
		Kill:    &part[killRun]{Runs: []killRun{killWithOutage(systemRondo, 1)}},

		ManyKeys:  manyKeysRuns(),
		Sustained: sustainedRuns(),
		Distance:  distanceRuns(),
		ScaleOut:  scaleRuns(),
		Recovery:  recoveryRuns(),

		HeavyWriter:  &part[heavyRun]{Runs: []heavyRun{{Nodes: 3, Load: "1mib", Current: trafficRun{Rates: []float64{30}, Slowest: []float64{80}}}}},
		BeyondMemory: &part[fillRun]{Runs: []fillRun{{Phase: "Load", ValueBytes: 1e9, Tables: []int{4, 30}}}},

		Large:      largeRuns(),
		Tail:       tailRuns(),
		SmallCache: largeRuns(),
		Container:  &part[containerRun]{Runs: []containerRun{{PeakMiB: []int{400, 500, 450}}}},
	}
	require.NoError(t, publish(docs, want))
	want.Kill = &part[killRun]{Runs: []killRun{killWithOutage(systemEtcd, 5)}}
	require.NoError(t, publish(docs, results{Kill: want.Kill}))

	saved, err := readResults(docs)
	assert.NoError(t, err)
	assert.Equal(t, want, saved)
	content, err := os.ReadFile(filepath.Join(docs, pageFile))
	require.NoError(t, err)
	page = string(content)
	checkContains(t, page, "Text before throughput.", "| 1,234 |", "Text before kill.", "| etcd | The leader |")
	assert.NotContains(t, page, "stale")
	assert.NotContains(t, page, "The coordinator")
	chart, err := os.ReadFile(filepath.Join(docs, assetDir, "throughput.svg"))
	require.NoError(t, err)
	assert.Contains(t, string(chart), "8.0k", "the throughput with the large data set")
}

func TestPageHasAllMarkers(t *testing.T) {
	assert.NoError(t, checkPublishable("../../../docs"))
	if _, err := replaceSection("<!-- begin ycsb kill -->\n", section{name: partKill}); err == nil {
		t.Error("a section without an end marker was replaced")
	}
}
