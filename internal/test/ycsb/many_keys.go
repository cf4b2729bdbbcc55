package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/pingcap/go-ycsb/pkg/ycsb"
)

// readBatchSize is the number of keys in a batched read.
const readBatchSize = 50

// The workloads of the part many-keys, besides workloadE. go-ycsb does not generate them.
var (
	workloadBatchedRead = workload{name: "batched-read", title: "Batched reads", mix: fmt.Sprintf("%d keys", readBatchSize)}
	workloadBulkLoad    = workload{name: "bulk-load", title: "Bulk load", mix: fmt.Sprintf("%d keys", batchSize)}
	workloadTxn         = workload{name: "transaction", title: "Transactions", mix: fmt.Sprintf("%d writes", txnRecords)}

	manyKeysWorkloads = []workload{workloadE, workloadBatchedRead, workloadBulkLoad, workloadTxn}
)

// binding is a ycsb.DB that also has requests on many keys. Each method sends one request, fails if
// any part of it does, and is safe for concurrent use. The reads return the encoded values.
type binding interface {
	ycsb.DB
	// getRange returns the first limit records with keys from start up to end, which is excluded.
	getRange(ctx context.Context, start, end string, limit int) ([][]byte, error)
	// getAll needs distinct keys. For one without a value, it fails or returns fewer values.
	getAll(ctx context.Context, keys []string) ([][]byte, error)
	// putAll need not be atomic.
	putAll(ctx context.Context, records []record) error
	// commit writes the records atomically. Rondo needs a linearizable bucket for that.
	commit(ctx context.Context, records []record) error
}

// measureManyKeys lets the systems take turns, as measureSmall does.
func measureManyKeys(ctx context.Context, opts options, s setting) (results, error) {
	records, err := generateRecords(ctx, opts.records)
	if err != nil {
		return results{}, err
	}
	s.Threads = batchThreads
	opts.threads = batchThreads
	measured := results{ManyKeys: &part[throughputRun]{Setting: s}}
	for number := range opts.rounds {
		for i := range comparedSystems {
			id := runID{System: comparedSystems[(number+i)%len(comparedSystems)], Round: number + 1}
			r := manyKeysRound{round: round{runID: id, opts: opts, results: measured}, records: records}
			if err := r.run(ctx); err != nil {
				return results{}, fmt.Errorf("round %d of %s: %w", r.Round, r.System, err)
			}
		}
	}
	return measured, nil
}

// generateRecords returns the records of a load, in no particular order.
func generateRecords(ctx context.Context, count int) ([]record, error) {
	var (
		mu      sync.Mutex // guards records
		records []record
	)
	err := forEachBatch(ctx, workloadLoad, count, func(_ context.Context, batch []record) error {
		mu.Lock()
		defer mu.Unlock()
		records = append(records, batch...)
		return nil
	})
	return records, err
}

// manyKeysRound is one system's share of a round of the part many-keys.
type manyKeysRound struct {
	round
	records []record
}

// run starts a new cluster for each kind of bucket that Rondo needs. etcd gets new ones too.
func (r manyKeysRound) run(ctx context.Context) error {
	err := withCluster(ctx, r.opts, r.System, hashedKeys, func(c cluster) error {
		if err := r.measureBulkLoad(ctx, c); err != nil {
			return err
		}
		return r.measureRequests(ctx, c, workloadBatchedRead, r.readRandomBatch)
	})
	if err != nil {
		return err
	}
	err = withCluster(ctx, r.opts, r.System, sortedKeys, func(c cluster) error {
		return r.measureScans(ctx, c)
	})
	if err != nil {
		return err
	}
	return withCluster(ctx, r.opts, r.System, transactionalKeys, func(c cluster) error {
		return r.measureTransactions(ctx, c)
	})
}

// request sends one request on many keys.
type request func(context.Context, binding) error

// drive sends requests from all threads for as long as a schedule has any.
func (r manyKeysRound) drive(ctx context.Context, c cluster, send request, next schedule) outcome {
	b := c.binding()
	d := driver{generator: noGenerator{}, db: b, threads: r.opts.threads}
	return d.run(ctx, func(ctx context.Context, _ ycsb.DB) error { return send(ctx, b) }, next)
}

// measure adds the throughput of drive to the results.
func (r manyKeysRound) measure(ctx context.Context, c cluster, w workload, drive func() outcome) error {
	run, err := r.measureThroughput(ctx, c, w, drive)
	if err != nil {
		return err
	}
	r.results.ManyKeys.add(run)
	return nil
}

// measureRequests measures a closed loop, after the cluster has finished its earlier work.
func (r manyKeysRound) measureRequests(ctx context.Context, c cluster, w workload, send request) error {
	if err := settle(ctx, c, settleAfterLoad); err != nil {
		return err
	}
	warm := r.drive(ctx, c, send, backToBack(warmUp))
	return r.measure(ctx, c, w, func() outcome {
		o := r.drive(ctx, c, send, backToBack(r.opts.duration))
		o.addFailures(warm)
		return o
	})
}

func (r manyKeysRound) measureBulkLoad(ctx context.Context, c cluster) error {
	batches := slices.Collect(slices.Chunk(r.records, batchSize))
	var sent atomic.Int64
	sendNext := func(ctx context.Context, b binding) error {
		return b.putAll(ctx, batches[sent.Add(1)-1])
	}
	return r.measure(ctx, c, workloadBulkLoad, func() outcome {
		return r.drive(ctx, c, sendNext, times(len(batches)))
	})
}

func (r manyKeysRound) readRandomBatch(ctx context.Context, b binding) error {
	keys := make([]string, 0, readBatchSize)
	for len(keys) < readBatchSize {
		key := r.records[rand.IntN(len(r.records))].key
		if !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}
	values, err := b.getAll(ctx, keys)
	if err != nil {
		return err
	}
	return checkValues(values, readBatchSize)
}

// measureTransactions writes the records in turn to an empty cluster, so that concurrent
// transactions do not conflict.
func (r manyKeysRound) measureTransactions(ctx context.Context, c cluster) error {
	transactions := slices.Collect(slices.Chunk(r.records, txnRecords))
	var sent atomic.Int64
	return r.measureRequests(ctx, c, workloadTxn, func(ctx context.Context, b binding) error {
		return b.commit(ctx, transactions[int(sent.Add(1))%len(transactions)])
	})
}

func (r manyKeysRound) measureScans(ctx context.Context, c cluster) error {
	if err := r.loadUnmeasured(ctx, c); err != nil {
		return err
	}
	if err := settle(ctx, c, settleAfterLoad); err != nil {
		return err
	}
	d, err := r.newDriver(c, workloadE)
	if err != nil {
		return err
	}
	d.db = newScanner(c.binding(), r.records)
	run, err := r.measureClosedLoop(ctx, c, workloadE, d)
	if err != nil {
		return err
	}
	r.results.ManyKeys.add(run)
	return nil
}

// scanner performs YCSB's scans with getRange.
//
// A scan of YCSB has a start and a count, but no end. etcd counts all keys of a range, whatever the
// limit, so it would spend most of its time on keys that nobody has asked for. The scanner therefore
// ends the range after count loaded keys, which does not change the result.
type scanner struct {
	binding
	loaded []string // sorted
}

// errNeedsScanner is what the Scan of a binding returns.
var errNeedsScanner = errors.New("scans must go through a scanner")

// afterLastKey sorts after every key of go-ycsb, which are "user" and a number.
const afterLastKey = "v"

func newScanner(b binding, loaded []record) scanner {
	s := scanner{binding: b}
	for _, r := range loaded {
		s.loaded = append(s.loaded, r.key)
	}
	slices.Sort(s.loaded)
	return s
}

// Scan returns no records, because the generator ignores them.
func (s scanner) Scan(ctx context.Context, _, startKey string, count int, _ []string) ([]map[string][]byte, error) {
	first, _ := slices.BinarySearch(s.loaded, startKey)
	following := s.loaded[first:]
	end := afterLastKey
	if count < len(following) {
		end = following[count]
	}
	values, err := s.getRange(ctx, startKey, end, count)
	if err != nil {
		return nil, err
	}
	return nil, checkValues(values, min(count, len(following)))
}

// checkValues fails unless there are enough values, and none is empty. It does not decode them: for
// 50 records, that would take the client more CPU time than the request takes the servers.
func checkValues(values [][]byte, atLeast int) error {
	if len(values) < atLeast {
		return fmt.Errorf("got %d records, want at least %d", len(values), atLeast)
	}
	for i, value := range values {
		if len(value) == 0 {
			return fmt.Errorf("record %d of %d has an empty value", i+1, len(values))
		}
	}
	return nil
}

// noGenerator stands in for the generator of a driver whose operations do not need one.
type noGenerator struct {
	ycsb.Workload // the methods that such a driver does not call
}

func (noGenerator) InitThread(ctx context.Context, _, _ int) context.Context { return ctx }

// manyKeysTable has a row for each workload and kind of client.
func manyKeysTable(runs []throughputRun) string {
	t := newTable("Workload", "Client", "Rondo (requests/s)", "etcd (requests/s)", "Ratio", "In each round", "Failed (Rondo / etcd)")
	for _, w := range manyKeysWorkloads {
		t.row(slices.Insert(throughputRow(runs, systemRondo, w), 1, "Go")...)
		t.row(slices.Insert(throughputRow(runs, systemHTTP, w), 1, "Plain HTTP")...)
	}
	return t.String()
}
