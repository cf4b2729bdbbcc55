package main

import (
	"cmp"
	"fmt"
	"math"
	"slices"
)

// comparison is a row of the summary.
type comparison struct {
	title        string
	ours, theirs float64
	// advantage is how many times better Rondo is, so it is below 1 if etcd wins. With several rounds,
	// it is the median of their ratios.
	advantage float64
	// httpAdvantage is the same over plain HTTP, or 0 if that was not measured.
	httpAdvantage float64
}

// summaryTable lists Rondo's wins and losses in the parts that have results, from best to worst.
func (r results) summaryTable() string {
	rows := r.comparisons()
	slices.SortStableFunc(rows, func(a, b comparison) int { return cmp.Compare(b.advantage, a.advantage) })
	t := newTable("Measurement", "Rondo", "etcd", "Winner", "Winner over plain HTTP")
	for _, row := range rows {
		t.row(row.title, formatCount(row.ours), formatCount(row.theirs), winnerCell(row.advantage), winnerCell(row.httpAdvantage))
	}
	return t.String()
}

func (r results) comparisons() []comparison {
	var rows []comparison
	addRate := func(title string, p *part[throughputRun], system string, w workload) {
		if row, ok := compareRates(title, p, system, w); ok {
			rows = append(rows, row)
		}
	}
	addCost := func(title string, ours, theirs float64) {
		rows = append(rows, comparison{title: title, ours: ours, theirs: theirs, advantage: theirs / ours})
	}

	addRate("[Reads, large data set](#throughput-with-more-data) (ops/s)", r.Large, systemRondo, workloadC)
	addRate("[Reads and updates, large data set](#throughput-with-more-data) (ops/s)", r.Large, systemRondo, workloadA)
	addRate("[Reads and updates](#throughput) (ops/s)", r.Throughput, systemRondo, workloadA)
	addRate("[Linearizable reads and updates](#throughput) (ops/s)", r.Throughput, systemLinearizable, workloadA)
	addRate("[Linearizable inserts](#throughput) (ops/s)", r.Throughput, systemLinearizable, workloadLoad)
	addRate("[Range reads](#requests-on-many-keys) (requests/s)", r.ManyKeys, systemRondo, workloadE)
	addRate("[Batched reads](#requests-on-many-keys) (requests/s)", r.ManyKeys, systemRondo, workloadBatchedRead)
	addRate("[Bulk load](#requests-on-many-keys) (requests/s)", r.ManyKeys, systemRondo, workloadBulkLoad)
	addRate("[Transactions](#requests-on-many-keys) (requests/s)", r.ManyKeys, systemRondo, workloadTxn)
	// These two parts have one run of Rondo, followed by one of etcd.
	if r.Sustained != nil {
		ours := r.Sustained.Runs[0]
		theirs := r.Sustained.Runs[1]
		rows = append(rows, comparison{
			title:     "[Sustained reads and updates, large data set](#sustained-throughput) (ops/s)",
			ours:      ours.OpsPerSecond,
			theirs:    theirs.OpsPerSecond,
			advantage: ours.OpsPerSecond / theirs.OpsPerSecond,
		})
		addCost("[Bulk load, large data set](#sustained-throughput) (s)", ours.LoadSeconds, theirs.LoadSeconds)
		addCost("[Memory of a node with its default cache, large data set](#sustained-throughput) (MiB)", float64(ours.ResidentMiB), float64(theirs.ResidentMiB))
	}
	if r.Tail != nil {
		addCost("[p99 latency at half of etcd's rate, large data set](#tail-latency) (ms)", r.Tail.Runs[0].P99Millis, r.Tail.Runs[1].P99Millis)
	}
	if r.Distance != nil {
		millis := slices.Max(roundTripsMillis)
		addLatency := func(title, system, operation string) {
			ours, hasOurs := findDistanceRun(r.Distance.Runs, system, millis, operation)
			theirs, hasTheirs := findDistanceRun(r.Distance.Runs, systemEtcd, millis, operation)
			if hasOurs && hasTheirs {
				addCost(fmt.Sprintf("[%s, nodes %d ms apart](#latency-at-a-distance) (ms)", title, millis), ours.MeanMillis, theirs.MeanMillis)
			}
		}
		addLatency("Write", systemRondo, operationWrite)
		addLatency("Linearizable write", systemLinearizable, operationWrite)
		addLatency("Transaction", systemLinearizable, operationTxn)
	}
	return rows
}

// compareRates returns false unless the part, which may be nil, has runs of the system and of etcd.
func compareRates(title string, p *part[throughputRun], system string, w workload) (comparison, bool) {
	if p == nil {
		return comparison{}, false
	}
	ours := throughputRuns(p.Runs, system, w)
	theirs := throughputRuns(p.Runs, systemEtcd, w)
	if len(ours) == 0 || len(theirs) == 0 {
		return comparison{}, false
	}
	row := comparison{
		title:     title,
		ours:      medianThroughput(ours),
		theirs:    medianThroughput(theirs),
		advantage: median(ratiosByRound(ours, theirs)),
	}
	httpRatios := ratiosByRound(throughputRuns(p.Runs, systemHTTP, w), throughputRuns(p.Runs, systemGateway, w))
	if system == systemRondo && len(httpRatios) > 0 {
		row.httpAdvantage = median(httpRatios)
	}
	return row, true
}

// winnerCell rounds in favor of etcd.
func winnerCell(advantage float64) string {
	if advantage == 0 {
		return notMeasured
	}
	if advantage >= 1 {
		return "Rondo, " + formatRatio(advantage) + "×"
	}
	return fmt.Sprintf("**etcd, %.2f×**", math.Ceil(100/advantage)/100)
}
