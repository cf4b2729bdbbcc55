package main

import (
	"context"
	"fmt"
	"math"
	"slices"
)

// The names of the parts, in flags and results.
const (
	partSingleKeys = "single-keys"
	partBulkLoad   = "bulk-load"
	partManyKeys   = "many-keys"
	partSizes      = "sizes"
	partSmallCache = "small-cache"
	partLarge      = "large"
	partTail       = "tail"
	partMemory     = "memory"
	partDistance   = "distance"
)

// part is a group of comparisons that is measured and saved as a whole.
type part struct {
	name    string
	summary string
	measure func(*benchmark, context.Context) ([]row, error)
}

// allParts is in the order in which they run. Those that share a pair are next to each other.
var allParts = []part{
	{partSingleKeys, "inserts and the workloads A and C, also in a linearizable bucket", (*benchmark).measureSingleKeys},
	{partBulkLoad, "50,000 records in batches, into new clusters", (*benchmark).measureBulkLoad},
	{partManyKeys, "batched reads, range reads and transactions", (*benchmark).measureManyKeys},
	{partSizes, "batched reads and range reads with other sizes of pages and values", (*benchmark).measureSizes},
	{partSmallCache, "both with a fifth of the data in Rondo's cache", (*benchmark).measureSmallCache},
	{partLarge, "a bulk load of 600,000 records, and the workloads C and A", (*benchmark).measureLarge},
	{partTail, "the latency of workload A on these records, at half of etcd's rate", (*benchmark).measureTail},
	{partDistance, "latency with the nodes 20 ms apart", (*benchmark).measureDistance},
	{partMemory, "single keys with each node in a container of 512 MiB; needs Docker", (*benchmark).measureMemory},
}

func partNames() []string {
	var names []string
	for _, p := range allParts {
		names = append(names, p.name)
	}
	return names
}

// The titles of the rows that other parts or the summary refer to.
const (
	titleInserts      = "Inserts"
	titleA            = "Mixed (A)"
	titleC            = "Reads (C)"
	titleUniform      = "Uniform reads"
	titleBulkLoad     = "Bulk load"
	titleBatchedReads = "Batched reads"
	titleE            = "Ranges (E)"
	titleTransactions = "Transactions"

	linearizableSuffix = ", linearizable"
)

const (
	smallRecords = 50_000
	largeRecords = 600_000

	singleKeyThreads = 64
	manyKeysThreads  = 16

	pageSize = 50

	// A turn first warms up for this share of -slice.
	warmUp = 0.25
	// longTurn is the multiple of -slice for turns that must be long enough to include compactions.
	longTurn = 3

	// bulkLoadRounds is lower than -rounds, because each takes new clusters and a whole load.
	bulkLoadRounds = 3

	memoryMiB = 512
	// The values of memoryRecords take 430 MiB, so they cannot fit beside a node's own memory.
	memoryRecords = 300_000
	// With memoryBatchSize, the transactions that etcd keeps in memory take 60 instead of 240 MB.
	memoryBatchSize = 8
)

var (
	bothClients = []clientKind{goClient, plainHTTP}

	manyKeysLayout = layout{name: partManyKeys}
	largeLayout    = layout{name: partLarge}
)

// singleKeys returns a scenario of go-ycsb's generator.
func (o options) singleKeys(title string, w workload, set *dataSet, clients ...clientKind) scenario {
	s := scenario{title: title, set: set, clients: clients, threads: singleKeyThreads, metric: totalRate, newSource: w.newSource, pace: o.fullSpeed(warmUp, 1)}
	if w == workloadC || w == workloadUniform {
		s.metric = medianRate
	}
	if set.bucket == linearizable {
		s.title += linearizableSuffix
	}
	return s
}

// manyKeys returns a scenario that mostly reads.
func (o options) manyKeys(title string, newSource func(*dataSet) (source, error), set *dataSet, clients ...clientKind) scenario {
	return scenario{title: title, set: set, clients: clients, threads: manyKeysThreads, metric: medianRate, newSource: newSource, pace: o.fullSpeed(warmUp, 1)}
}

func bulkLoad(set *dataSet, clients ...clientKind) scenario {
	return scenario{title: titleBulkLoad, set: set, clients: clients, threads: manyKeysThreads, metric: totalRate, newSource: batchedWrites}
}

func (b *benchmark) measureSingleKeys(ctx context.Context) ([]row, error) {
	p, err := b.usePair(ctx, layout{name: partSingleKeys})
	if err != nil {
		return nil, err
	}
	var rows []row
	for _, group := range []struct {
		set     *dataSet
		clients []clientKind
	}{
		{b.newDataSet("ordinary", ordinary, standardRecord, smallRecords), bothClients},
		{b.newDataSet("linearizable", linearizable, standardRecord, smallRecords), []clientKind{goClient}},
	} {
		inserts, err := p.measureLoad(ctx, b.singleKeys(titleInserts, workloadLoad, group.set, group.clients...), group.set.count)
		if err != nil {
			return nil, err
		}
		others, err := p.compare(ctx,
			b.singleKeys(titleC, workloadC, group.set, group.clients...),
			b.singleKeys(titleA, workloadA, group.set, group.clients...),
		)
		if err != nil {
			return nil, err
		}
		rows = slices.Concat(rows, inserts, others)
	}
	return rows, nil
}

// measureBulkLoad gives each round and client a new pair, because a share of this load would be too
// short to measure.
func (b *benchmark) measureBulkLoad(ctx context.Context) ([]row, error) {
	set := b.newDataSet("ordinary", ordinary, standardRecord, smallRecords)
	byClient := map[clientKind]turns{}
	for round := range min(b.rounds, bulkLoadRounds) {
		for _, kind := range bothClients {
			p, err := b.usePair(ctx, layout{name: fmt.Sprint(partBulkLoad, round, kind)})
			if err != nil {
				return nil, err
			}
			loaded, err := p.load(ctx, bulkLoad(set, kind), set.batches(), round, 1)
			if err != nil {
				return nil, err
			}
			measured := byClient[kind]
			for sys := range measured {
				measured[sys] = append(measured[sys], loaded[kind][sys]...)
			}
			byClient[kind] = measured
		}
	}
	s := bulkLoad(set, bothClients...)
	s.metric = medianRate // each round is a whole load
	return s.rows(byClient), nil
}

// pageSets returns the data sets for batched reads and for range reads.
func (o options) pageSets(name string, shape recordShape, count int) (batches, ranges *dataSet) {
	return o.newDataSet(name, ordinary, shape, count), o.newDataSet(name+"-sorted", sorted, shape, count)
}

func (o options) standardPageSets() (batches, ranges *dataSet) {
	return o.pageSets("standard", standardRecord, smallRecords)
}

// pageReads returns batched reads and range reads with the Go clients. detail is added to their titles.
func (o options) pageReads(detail string, size int, batches, ranges *dataSet) []scenario {
	return []scenario{
		o.manyKeys("Batches"+detail, batchedReads(size), batches, goClient),
		o.manyKeys("Ranges"+detail, rangeReads(size), ranges, goClient),
	}
}

func (b *benchmark) measureManyKeys(ctx context.Context) ([]row, error) {
	p, err := b.usePair(ctx, manyKeysLayout)
	if err != nil {
		return nil, err
	}
	batches, ranges := b.standardPageSets()
	commits := b.manyKeys(titleTransactions, transactions, b.newDataSet("transactions", linearizable, standardRecord, smallRecords), bothClients...)
	commits.metric = totalRate
	if err := p.createEmpty(ctx, commits.set); err != nil {
		return nil, err
	}
	return p.compare(ctx,
		b.manyKeys(titleBatchedReads, batchedReads(pageSize), batches, bothClients...),
		b.manyKeys(titleE, rangesAndInserts, ranges, bothClients...),
		commits,
	)
}

func (b *benchmark) measureSizes(ctx context.Context) ([]row, error) {
	p, err := b.usePair(ctx, manyKeysLayout)
	if err != nil {
		return nil, err
	}
	batches, ranges := b.standardPageSets()
	smallBatches, smallRanges := b.pageSets("small", smallRecord, smallRecords)
	// As many bytes as the standard records have.
	largeBatches, largeRanges := b.pageSets("large", largeRecord, smallRecords*15/100)
	return p.compare(ctx, slices.Concat(
		b.pageReads(" of 10", 10, batches, ranges),
		b.pageReads(" of 1,000", maxPageSize, batches, ranges),
		b.pageReads(", 100 B", pageSize, smallBatches, smallRanges),
		b.pageReads(", 10 KB", pageSize, largeBatches, largeRanges),
	)...)
}

// measureSmallCache restarts Rondo, so no part may use the pair after it.
func (b *benchmark) measureSmallCache(ctx context.Context) ([]row, error) {
	p, err := b.usePair(ctx, manyKeysLayout)
	if err != nil {
		return nil, err
	}
	batches, ranges := b.standardPageSets()
	for _, set := range []*dataSet{batches, ranges} {
		if err := p.ensureLoaded(ctx, set); err != nil {
			return nil, err
		}
	}
	if err := batches.generate(); err != nil {
		return nil, err
	}
	fifthMiB := max(batches.count*len(batches.values[0])/5>>20, 1)
	err = p.during(systemRondo, func(cluster) error {
		return p.rondo.restart(ctx, fmt.Sprintf("--cache=%dMiB", fifthMiB))
	})
	if err != nil {
		return nil, err
	}
	if err := p.settle(ctx); err != nil {
		return nil, err
	}
	return p.compare(ctx, b.pageReads(", small cache", pageSize, batches, ranges)...)
}

func (o options) largeSet() *dataSet {
	return o.newDataSet("large", ordinary, standardRecord, largeRecords)
}

// measureLarge runs workload A last, so that the reads do not pay for its compactions.
func (b *benchmark) measureLarge(ctx context.Context) ([]row, error) {
	p, err := b.usePair(ctx, largeLayout)
	if err != nil {
		return nil, err
	}
	set := b.largeSet()
	loads, err := p.measureLoad(ctx, bulkLoad(set, bothClients...), set.batches())
	if err != nil {
		return nil, err
	}
	mixed := b.singleKeys(titleA, workloadA, set, bothClients...)
	mixed.pace = b.fullSpeed(warmUp, longTurn)
	others, err := p.compare(ctx, b.singleKeys(titleC, workloadC, set, bothClients...), mixed)
	return append(loads, others...), err
}

// measureTail offers workload A to both systems at half of the rate that etcd can sustain.
func (b *benchmark) measureTail(ctx context.Context) ([]row, error) {
	p, err := b.usePair(ctx, largeLayout)
	if err != nil {
		return nil, err
	}
	s := b.singleKeys(titleA, workloadA, b.largeSet(), goClient)
	if err := p.ensureLoaded(ctx, s.set); err != nil {
		return nil, err
	}
	s.pace = b.fullSpeed(warmUp, longTurn)
	probe, err := p.alternate(ctx, s, 0, 1)
	if err != nil {
		return nil, err
	}
	rate := int(math.Ceil(probe[goClient][systemEtcd][0].rate() / 2))

	// One stall is enough to set p99, so the warm-up is longer, and the pause has no effect left.
	s.pace = pace{
		warmUp: func(ctx context.Context, d driver) outcome { return d.openLoop(ctx, rate, b.duration(2*warmUp)) },
		drive:  func(ctx context.Context, d driver) outcome { return d.openLoop(ctx, rate, b.duration(longTurn)) },
	}
	byClient, err := p.alternate(ctx, s, 0, b.rounds)
	if err != nil {
		return nil, err
	}
	detail := fmt.Sprintf(" at %s/s", formatNumber(float64(rate)))
	return []row{
		quantileLatency(500).row("p50"+detail, goClient, byClient[goClient]),
		quantileLatency(990).row("p99"+detail, goClient, byClient[goClient]),
	}, nil
}

// measureMemory fails if a node is killed. The records are loaded under the limit, because a
// container is charged only for the pages that it brings into the page cache itself.
func (b *benchmark) measureMemory(ctx context.Context) ([]row, error) {
	p, err := b.usePair(ctx, layout{name: partMemory, memoryMiB: memoryMiB})
	if err != nil {
		return nil, err
	}
	set := b.newDataSet("limited", ordinary, standardRecord, memoryRecords)
	set.batchSize = memoryBatchSize
	scenarios := []scenario{
		b.singleKeys(titleUniform, workloadUniform, set, goClient),
		b.singleKeys(titleC, workloadC, set, goClient),
		b.singleKeys(titleA, workloadA, set, goClient),
	}
	for i := range scenarios {
		scenarios[i].pace = b.fullSpeed(2*warmUp, 1.5)
	}
	return p.compare(ctx, scenarios...)
}
