package main

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const repositoryRoot = "../../.."

// atRates returns a turn of one second for each rate, whose requests take a latency.
func atRates(latency time.Duration, rates ...int) []outcome {
	var rounds []outcome
	for _, rate := range rates {
		rounds = append(rounds, outcome{
			latencies: slices.Repeat([]time.Duration{latency}, rate),
			elapsed:   time.Second,
			cpu:       cpuUsage{servers: time.Duration(rate) * 100 * time.Microsecond, client: time.Duration(rate) * 30 * time.Microsecond},
		})
	}
	return rounds
}

func TestRateTable(t *testing.T) {
	// The median of the ratios is 2, the ratio of the medians 1.5, and that of the totals 1.857.
	measured := turns{atRates(0, 2000, 3000, 8000), atRates(0, 1000, 2000, 4000)}
	narrowLoss := turns{atRates(0, 1999), atRates(0, 2000)}
	narrowLoss[systemEtcd][0].failed = 3
	assert.Equal(t, `| Workload | Client | Rondo (requests/s) | etcd | Ratio | CPU (µs), Rondo | CPU, etcd |
| --- | --- | --- | --- | --- | --- | --- |
| Median | Go | 3,000 | 2,000 | 2.00 (1.50–2.00) | 100+30 | 100+30 |
| Total | Go | 4,333 | 2,333 | 1.85 (1.50–2.00) | 100+30 | 100+30 |
| Loss | HTTP | 1,999 | 2,000 | **0.99** (0.99–0.99) | 100+30 | 100+30 |

Failed in *Loss* (HTTP): 0 requests to Rondo, 3 to etcd.
`, renderTable([]row{
		medianRate.row("Median", goClient, measured),
		totalRate.row("Total", goClient, measured),
		medianRate.row("Loss", plainHTTP, narrowLoss),
	}))
}

func TestHigherLatencyIsALoss(t *testing.T) {
	measured := turns{atRates(120*time.Millisecond, 8), atRates(30*time.Millisecond, 30)}
	assert.Contains(t, renderTable([]row{meanLatency.row("Write", goClient, measured)}), "| Write | 120 | 30.0 | **0.25** (0.25–0.25) |\n")
}

func TestPublishReplacesOnlyTheMeasuredParts(t *testing.T) {
	root := t.TempDir()
	require.NoError(t, os.MkdirAll(filepath.Join(root, filepath.Dir(resultsFile)), 0o755))
	for _, name := range []string{readmeFile, pageFile} {
		require.NoError(t, os.WriteFile(filepath.Join(root, name), []byte(readText(t, repositoryRoot, name)), 0o644))
	}
	measuredAt := func(commit, workload string, rate int) partResult {
		rows := []row{medianRate.row(workload, goClient, turns{atRates(0, rate), atRates(0, 1000)})}
		return partResult{Setting: setting{Commit: commit, Scale: 1}, Rows: rows}
	}
	want := results{partLarge: measuredAt("abc", titleC, 1234), partManyKeys: measuredAt("abc", titleTransactions, 777)}
	require.NoError(t, publish(root, want))
	want[partManyKeys] = measuredAt("def", titleTransactions, 555)
	require.NoError(t, publish(root, results{partManyKeys: want[partManyKeys]}))

	saved, err := readResults(root)
	require.NoError(t, err)
	assert.Equal(t, want, saved)
	page := readText(t, root, pageFile)
	assert.Contains(t, page, "| 1,234 |")
	assert.Contains(t, page, "| 555 |")
	assert.NotContains(t, page, "| 777 |")
	assert.Contains(t, page, "many-keys: Measured at commit def")
	assert.Contains(t, readText(t, root, readmeFile), "Of all 2 comparisons, Rondo wins 1 and etcd 1.")
	assert.Contains(t, readText(t, root, chartFile), "0.55×")
}

func TestPagesShowTheSavedResults(t *testing.T) {
	saved, err := readResults(repositoryRoot)
	require.NoError(t, err)
	pages, err := renderPages(repositoryRoot, saved)
	require.NoError(t, err)
	for name, want := range pages {
		assert.Equal(t, want, readText(t, repositoryRoot, name), "run bin/ycsb -render to update %s", name)
	}
}

func readText(t *testing.T, root, name string) string {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(root, name))
	require.NoError(t, err)
	return string(content)
}
