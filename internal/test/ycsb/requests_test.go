package main

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// rangeRecorder remembers the end of the last range, and returns a fixed number of values.
type rangeRecorder struct {
	binding
	values int
	end    string
}

func (r *rangeRecorder) getRange(_ context.Context, _, end string, _ int) ([][]byte, error) {
	r.end = end
	var values [][]byte
	for range r.values {
		values = append(values, []byte("value"))
	}
	return values, nil
}

var scannedKeys = []string{"user1", "user2", "user3", "user4"}

func TestScanEndsAfterEnoughLoadedKeys(t *testing.T) {
	for start, wantEnd := range map[string]string{"user1": "user3", "user15": "user4", "user3": afterLastKey} {
		recorder := &rangeRecorder{values: 2}
		err := scanner{recorder, scannedKeys}.read(t.Context(), start, 2)
		require.NoError(t, err, start)
		assert.Equal(t, wantEnd, recorder.end, "the end of the range from %s", start)
	}
}

func TestScanFailsIfRecordsAreMissing(t *testing.T) {
	err := scanner{&rangeRecorder{values: 2}, scannedKeys}.read(t.Context(), "user1", 3)
	assert.EqualError(t, err, "got 2 records, want at least 3")
}

func TestSampledKeysAreDistinct(t *testing.T) {
	assert.ElementsMatch(t, scannedKeys, sampleKeys(scannedKeys, len(scannedKeys)))
}

func TestValuesHaveTheirDocumentedSizes(t *testing.T) {
	for shape, want := range map[recordShape]int{smallRecord: 100, standardRecord: 1500, largeRecord: 10_000} {
		set := &dataSet{name: "test", shape: shape, count: 1}
		require.NoError(t, set.generate())
		assert.InEpsilon(t, want, len(set.values[0]), 0.02)
	}
}

// failingDB fails its first batches.
type failingDB struct {
	memoryDB
	failures int
}

func (db *failingDB) putAll(context.Context, []record) error {
	db.failures--
	if db.failures >= 0 {
		return assert.AnError
	}
	return nil
}

func TestLoadRetriesABatchAndThenGivesUp(t *testing.T) {
	for failures, wantFailed := range map[int]int{batchAttempts - 1: 0, batchAttempts: 4} {
		d := newTestDriver(t, batchedWrites, &failingDB{failures: failures})
		d.threads = 1
		synctest.Test(t, func(t *testing.T) {
			assert.Equal(t, wantFailed, d.run(t.Context(), times(4)).failed, "after %d failures", failures)
		})
	}
}
