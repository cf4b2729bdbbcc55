package storage

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/memdisk"
)

// delayScan delays the first block that scan reads.
func (x rawIndex) delayScan(delay time.Duration, scan func()) {
	var reads atomic.Int64
	defer x.files.Inject(func(op memdisk.Op, _ storage.FileDesc) error {
		if op == memdisk.OpRead && reads.Add(1) == 1 {
			time.Sleep(delay)
		}
		return nil
	})()
	scan()
}

// Deleted entries beyond the reach of the scan cache are compacted, but only if that is worth its cost.
func TestSlowRangeIsCompacted(t *testing.T) {
	const entryBytes = 1 << 10
	const waiting = maxScanSpans*spanBytes/entryBytes + 8
	const slow = 400 * time.Microsecond
	for name, test := range map[string]struct {
		finished  int
		perEntry  time.Duration // that a scan spends in the database
		perYield  time.Duration // that its caller spends on an entry
		spent     int64         // bytes written by earlier compactions
		written   int           // bytes, during the scans
		compacted bool
	}{
		"slow scans":      {finished: minIndexDeletions, perEntry: slow, compacted: true},
		"fast scans":      {finished: minIndexDeletions, perEntry: scanTimePerEntry + time.Nanosecond},
		"slow caller":     {finished: minIndexDeletions, perYield: slow},
		"few deletions":   {finished: minIndexDeletions - 1, perEntry: slow},
		"budget is spent": {finished: minIndexDeletions, perEntry: slow, spent: 8 << 20},
		"heavy writes":    {finished: minIndexDeletions, perEntry: slow, written: 1 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			withRawIndex(t, func(t *testing.T, index rawIndex) {
				index.space.indexCompactions.bytesWritten = test.spent
				for i := range waiting {
					index.write(fmt.Sprint("+b", i, strings.Repeat("x", entryBytes)))
				}
				index.finishJobs("c", test.finished)
				index.flush()
				time.Sleep(reclaimInterval + time.Second)

				poll := func() {
					jobs := index.scan(rawRange("a", "z"), false, waiting+1, func() { time.Sleep(test.perYield) })
					require.Len(t, jobs, waiting)
				}
				for range 3 {
					index.delayScan(waiting*test.perEntry, poll)
				}
				before := index.countReads(poll)
				require.NoError(t, index.PutMeta("other", make([]byte, test.written)))
				time.Sleep(reclaimInterval)
				poll() // opens the new tables
				after := index.countReads(poll)
				assert.Equal(t, test.compacted, after < before/2, "a scan read %d blocks, and now reads %d", before, after)
			})
		})
	}
}
