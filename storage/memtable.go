package storage

import (
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/internal/pacing"
)

// A batch that does not fit into the memtable waits for the previous flush while it holds goleveldb's write
// lock. That blocks the small writes that would still fit. Rates cannot prevent it, because two large values
// fill a memtable. So large batches wait here instead, and leave a quarter of it to small ones.

const (
	// maxFlushWait ends the wait for a flush that may be failing, which only goleveldb can report.
	maxFlushWait = 10 * time.Second

	// flushCheckInterval is the time between checks for failures during that wait.
	flushCheckInterval = 50 * time.Millisecond
)

// largeBatches tracks the batches above admission.SmallWrite. It is safe for concurrent use.
type largeBatches struct {
	writing atomic.Int64  // bytes that are being passed to goleveldb
	written pacing.Signal // notified when writing falls
	queue   pacing.Mutex  // held by the first batch that waits
}

// reserveMemtable waits until a large batch fits, or has the memtable to itself. The caller must call
// releaseMemtable.
func (d *database) reserveMemtable(bytes int64) {
	// Between flushes, a stream of smaller batches could keep a larger one waiting.
	mayOvertake := d.backlog.awaitingFlush.Load() == 0 || d.disk.BytesDuringFlush() > 0
	if mayOvertake && d.tryReserveMemtable(bytes) {
		return
	}
	giveUpAt := time.Now().Add(maxFlushWait)
	d.backlog.awaitingFlush.Add(bytes)
	defer d.backlog.awaitingFlush.Add(-bytes)
	d.large.queue.Lock()
	defer d.large.queue.Unlock()

	for !d.tryReserveMemtable(bytes) {
		if time.Now().After(giveUpAt) || d.disk.Failure() != nil || d.volume.isLow() {
			d.large.writing.Add(bytes)
			return
		}
		select {
		case <-d.disk.Flushed:
		case <-d.large.written:
		case <-time.After(flushCheckInterval):
		}
	}
}

// tryReserveMemtable assumes the worst if there is no flush: that the next batch starts one.
func (d *database) tryReserveMemtable(bytes int64) bool {
	for {
		writing := d.large.writing.Load()
		used := writing + d.disk.BytesDuringFlush()
		if used > 0 && used+bytes > d.backlog.memtableBytes*3/4 {
			return false
		}
		if d.large.writing.CompareAndSwap(writing, writing+bytes) {
			return true
		}
	}
}

func (d *database) releaseMemtable(bytes int64) {
	d.large.writing.Add(-bytes)
	d.large.written.Notify()
}
