package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"sync/atomic"
	"time"

	"github.com/pingcap/go-ycsb/pkg/ycsb"
)

const (
	// batchSize is small because etcd keeps its last 5,000 transactions in memory.
	batchSize    = 32
	batchThreads = 16

	progressRecords = 100_000 // between two lines of the log
)

// record is a key with its value, encoded as the bindings do.
type record struct {
	key   string
	value []byte
}

// batchFunc sends one request for several records. It is called concurrently.
type batchFunc func(context.Context, []record) error

// collector is a database that only collects what is inserted.
type collector struct {
	ycsb.DB // the methods that a load does not call
	records []record
}

func (*collector) InitThread(ctx context.Context, _, _ int) context.Context { return ctx }

func (*collector) CleanupThread(context.Context) {}

func (c *collector) Insert(_ context.Context, _, key string, fields map[string][]byte) error {
	value, err := json.Marshal(fields)
	c.records = append(c.records, record{key, value})
	return err
}

// forEachBatch generates count records, and passes each to send once. It fails if a batch does.
func forEachBatch(ctx context.Context, w workload, count int, send batchFunc) error {
	generator, err := w.newGenerator(count)
	if err != nil {
		return err
	}
	var generated atomic.Int64
	sendNext := func(ctx context.Context, _ ycsb.DB) error {
		var batch collector
		for range batchSize {
			number := generated.Add(1)
			if number > int64(count) {
				break
			}
			if number%progressRecords == 0 {
				log.Printf("  %d of %d records", number, count)
			}
			if err := generator.DoInsert(ctx, &batch); err != nil {
				return err
			}
		}
		if len(batch.records) == 0 {
			return nil
		}
		return send(ctx, batch.records)
	}

	d := driver{generator: generator, db: &collector{}, threads: batchThreads}
	o := d.run(ctx, sendNext, func() (time.Time, bool) {
		return time.Now(), generated.Load() < int64(count)
	})
	if o.failed > 0 {
		return fmt.Errorf("%d batches failed, the first with: %w", o.failed, o.firstError)
	}
	return ctx.Err()
}
