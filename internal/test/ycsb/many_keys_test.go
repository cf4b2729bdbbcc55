package main

import (
	"context"
	"testing"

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

var scannedRecords = []record{{key: "user4"}, {key: "user2"}, {key: "user1"}, {key: "user3"}}

func TestScanEndsAfterEnoughLoadedKeys(t *testing.T) {
	for start, wantEnd := range map[string]string{"user1": "user3", "user15": "user4", "user3": afterLastKey} {
		recorder := &rangeRecorder{values: 2}
		_, err := newScanner(recorder, scannedRecords).Scan(t.Context(), bucketName, start, 2, nil)
		require.NoError(t, err, start)
		assert.Equal(t, wantEnd, recorder.end, "the end of the range from %s", start)
	}
}

func TestScanFailsIfRecordsAreMissing(t *testing.T) {
	_, err := newScanner(&rangeRecorder{values: 2}, scannedRecords).Scan(t.Context(), bucketName, "user1", 3, nil)
	assert.EqualError(t, err, "got 2 records, want at least 3")
}
