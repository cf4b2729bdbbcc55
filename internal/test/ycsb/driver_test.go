package main

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// memoryDB is a database that only remembers which keys exist.
type memoryDB struct {
	binding // the methods that no test calls
	keys    sync.Map
}

func (*memoryDB) InitThread(ctx context.Context, _, _ int) context.Context { return ctx }

func (*memoryDB) CleanupThread(context.Context) {}

func (db *memoryDB) Insert(_ context.Context, _, key string, _ map[string][]byte) error {
	if _, repeated := db.keys.Swap(key, true); repeated {
		return fmt.Errorf("key %q was inserted twice", key)
	}
	return nil
}

func (db *memoryDB) putAll(ctx context.Context, records []record) error {
	for _, r := range records {
		if err := db.Insert(ctx, "", r.key, nil); err != nil {
			return err
		}
	}
	return nil
}

func (db *memoryDB) Read(_ context.Context, _, key string, _ []string) (map[string][]byte, error) {
	if _, exists := db.keys.Load(key); !exists {
		return nil, fmt.Errorf("key %q was never inserted", key)
	}
	return nil, nil
}

func (db *memoryDB) Update(ctx context.Context, table, key string, fields map[string][]byte) error {
	if len(fields) != standardRecord.fields {
		return fmt.Errorf("the update has %d fields, want all", len(fields))
	}
	_, err := db.Read(ctx, table, key, nil)
	return err
}

func testSet() *dataSet {
	return &dataSet{name: "test", shape: standardRecord, count: 4 * defaultBatchSize, batchSize: defaultBatchSize}
}

func newTestDriver(t *testing.T, newSource func(*dataSet) (source, error), db binding) driver {
	t.Helper()
	s, err := newSource(testSet())
	require.NoError(t, err)
	return driver{source: s, db: db, threads: 4}
}

// dueAt returns a schedule of count operations that are all due at the same time.
func dueAt(due time.Time, count int64) schedule {
	var started atomic.Int64
	return func() (time.Time, bool) { return due, started.Add(1) <= count }
}

// A read that finds no value is a failure, so the generator must never cause one.
func TestWorkloadsOnlyUseKeysThatExist(t *testing.T) {
	inserted := &memoryDB{}
	require.NoError(t, newTestDriver(t, workloadLoad.newSource, inserted).run(t.Context(), times(testSet().count)).firstError)
	batched := &memoryDB{}
	require.NoError(t, newTestDriver(t, batchedWrites, batched).run(t.Context(), times(testSet().batches())).firstError)

	for _, db := range []*memoryDB{inserted, batched} {
		for _, w := range []workload{workloadA, workloadC, workloadUniform, workloadUpdates} {
			assert.NoError(t, newTestDriver(t, w.newSource, db).run(t.Context(), times(5000)).firstError, w)
		}
	}
}

func TestFailedOperationsAreNotThroughput(t *testing.T) {
	o := newTestDriver(t, workloadC.newSource, &memoryDB{}).run(t.Context(), times(50))
	assert.Zero(t, o.rate(), "50 reads of an empty database")
	assert.Equal(t, 50, o.failed, "50 reads of an empty database")
	assert.Error(t, o.firstError, "50 reads of an empty database")
}

func TestLatencyIncludesTheWaitForAThread(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := driver{db: &memoryDB{}, threads: 1}
		d.send = func(context.Context, binding) error {
			time.Sleep(10 * time.Millisecond)
			return nil
		}
		o := d.run(t.Context(), dueAt(time.Now(), 1000))
		assert.InDelta(t, 5000, quantileLatency(500).value(o), 0.001)
		assert.InDelta(t, 9900, quantileLatency(990).value(o), 0.001)
		assert.InDelta(t, 5005, meanLatency.value(o), 0.001)
	})
}

func TestStalledRunEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := driver{db: &memoryDB{}, threads: 4}
		d.send = func(ctx context.Context, _ binding) error {
			<-ctx.Done()
			return ctx.Err()
		}
		o := d.run(t.Context(), times(20))
		assert.Equal(t, 20, o.failed)
		assert.ErrorIs(t, o.firstError, context.Canceled)
	})
}
