package main

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pingcap/go-ycsb/pkg/ycsb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// memoryDB is a database that only remembers which keys exist.
type memoryDB struct {
	ycsb.DB // the methods that no workload calls
	keys    sync.Map
}

func (*memoryDB) InitThread(ctx context.Context, _, _ int) context.Context { return ctx }

func (*memoryDB) CleanupThread(context.Context) {}

func (db *memoryDB) Insert(_ context.Context, _, key string, _ map[string][]byte) error {
	db.keys.Store(key, true)
	return nil
}

func (db *memoryDB) Read(_ context.Context, _, key string, _ []string) (map[string][]byte, error) {
	if _, exists := db.keys.Load(key); !exists {
		return nil, fmt.Errorf("key %q was never inserted", key)
	}
	return nil, nil
}

func (db *memoryDB) Update(ctx context.Context, table, key string, fields map[string][]byte) error {
	if len(fields) != 10 {
		return fmt.Errorf("the update has %d fields, want all 10", len(fields))
	}
	_, err := db.Read(ctx, table, key, nil)
	return err
}

func (db *memoryDB) Scan(ctx context.Context, table, key string, _ int, _ []string) ([]map[string][]byte, error) {
	_, err := db.Read(ctx, table, key, nil)
	return nil, err
}

func newTestDriver(t *testing.T, w workload, records int, db ycsb.DB) driver {
	t.Helper()
	generator, err := w.newGenerator(records)
	require.NoError(t, err)
	return driver{generator: generator, db: db, threads: 4}
}

// dueAt returns a schedule of count operations that are all due at the same time.
func dueAt(due time.Time, count int64) schedule {
	var started atomic.Int64
	return func() (time.Time, bool) { return due, started.Add(1) <= count }
}

// A read that finds no value is a failure, so the generator must never cause one.
func TestWorkloadsOnlyUseKeysThatExist(t *testing.T) {
	const records = 100
	for _, w := range allWorkloads[1:] {
		t.Run(w.title, func(t *testing.T) {
			db := &memoryDB{}
			loaded := newTestDriver(t, workloadLoad, records, db).insert(t.Context(), records)
			if len(loaded.succeeded) != records {
				t.Fatalf("loaded %d records, want %d", len(loaded.succeeded), records)
			}
			d := newTestDriver(t, w, records, db)
			o := d.run(t.Context(), d.generator.DoTransaction, dueAt(time.Now(), 5000))
			if o.failed > 0 {
				t.Errorf("failed operations: got %d, want 0; first error: %v", o.failed, o.firstError)
			}
		})
	}
}

func TestFailedOperationsAreNotThroughput(t *testing.T) {
	d := newTestDriver(t, workloadC, 100, &memoryDB{})
	o := d.run(t.Context(), d.generator.DoTransaction, dueAt(time.Now(), 50))
	assert.Zero(t, o.rate(), "50 reads of an empty database")
	assert.EqualValues(t, 50, o.failed, "50 reads of an empty database")
	assert.Error(t, o.firstError, "50 reads of an empty database")
}

func TestLatencyIncludesTheWaitForAThread(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDriver(t, workloadC, 100, &memoryDB{})
		d.threads = 1
		slow := func(context.Context, ycsb.DB) error {
			time.Sleep(10 * time.Millisecond)
			return nil
		}
		o := d.run(t.Context(), slow, dueAt(time.Now(), 1000))
		assert.Equal(t, 5000.0, quantileMillis(o.succeeded, 500))
		assert.Equal(t, 9900.0, quantileMillis(o.succeeded, 990))
		assert.Equal(t, 9990.0, quantileMillis(o.succeeded, 999))
	})
}

func TestStalledRunEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDriver(t, workloadC, 100, &memoryDB{})
		hang := func(ctx context.Context, _ ycsb.DB) error {
			<-ctx.Done()
			return ctx.Err()
		}
		o := d.run(t.Context(), hang, dueAt(time.Now(), 20))
		assert.EqualValues(t, 20, o.failed)
		assert.ErrorIs(t, o.firstError, context.Canceled)
	})
}

func TestBatchesHaveEachKeyOfTheLoadOnce(t *testing.T) {
	const records = 10*batchSize + 7
	for _, w := range []workload{workloadLoad, workloadKeys} {
		db := &memoryDB{}
		newTestDriver(t, workloadLoad, records, db).insert(t.Context(), records)
		err := forEachBatch(t.Context(), w, records, func(_ context.Context, batch []record) error {
			for _, r := range batch {
				_, found := db.keys.LoadAndDelete(r.key)
				assert.True(t, found, "%s: key %s is unknown or repeated", w.title, r.key)
			}
			return nil
		})
		require.NoError(t, err)
		for key := range db.keys.Range {
			t.Errorf("%s: key %s is in no batch", w.title, key)
		}
	}
}

func TestFailedBatchFailsTheLoad(t *testing.T) {
	err := forEachBatch(t.Context(), workloadLoad, 100, func(context.Context, []record) error { return assert.AnError })
	assert.ErrorIs(t, err, assert.AnError)
}
