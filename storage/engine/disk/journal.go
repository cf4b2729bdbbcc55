package disk

import (
	"cmp"
	"slices"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/pacing"
)

// journal is an open write-ahead log.
type journal struct {
	disk   *Disk
	writer storage.Writer
	fd     storage.FileDesc

	written   atomic.Int64 // bytes passed to the kernel
	intact    atomic.Int64 // the same without a failed write; changes before written
	synced    atomic.Int64 // bytes on disk; changes under mu
	writeback writeback    // needs no lock, because goleveldb writes one record at a time

	mu        pacing.Mutex // held during fsync and close; guards the fields below
	dirSynced bool         // the journal's directory entry is on disk
	closed    bool
}

func (j *journal) Write(p []byte) (int, error) {
	if err := j.disk.Failure(); err != nil {
		return 0, err
	}
	if len(p) == 0 {
		return 0, nil
	}

	slot := j.disk.journalOps.begin()
	n, err := j.writer.Write(p)
	if err == nil {
		j.intact.Add(int64(n))
		err = j.writeback.recordWrite(j.writer, n)
	}
	j.disk.journalOps.end(slot)
	total := j.written.Add(int64(n))
	j.disk.journalOffset.Add(int64(n))
	if err != nil {
		return n, j.disk.recordWriteFailure(j.fd, err)
	}

	dirty := total - j.synced.Load()
	crossedLimit := dirty >= maxDirtyBytes && dirty-int64(n) < maxDirtyBytes
	if crossedLimit {
		j.disk.triggerSync()
	}
	return n, nil
}

// Sync makes everything durable that was written before the call. It holds mu, so that callers wait
// for an fsync in progress, and Close cannot close the file meanwhile.
func (j *journal) Sync() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.closed || j.written.Load() == j.synced.Load() {
		return j.disk.Failure()
	}

	slot := j.disk.journalOps.begin()
	defer j.disk.journalOps.end(slot)
	written := j.written.Load()
	mark := SyncMark{Journal: j.fd.Num, Bytes: j.intact.Load()}
	if err := j.disk.fsync(&j.disk.journalSyncs, "sync "+j.fd.String(), j.writer.Sync); err != nil {
		return err
	}
	if !j.dirSynced {
		if err := j.disk.fsync(&j.disk.otherSyncs, "sync directory", j.disk.syncDir); err != nil {
			return err
		}
		j.dirSynced = true
	}
	j.disk.writeSyncMark(mark)
	j.synced.Store(written)
	j.disk.syncUnrecorded.Store(true)
	return nil
}

// syncFinal syncs a journal that will get no more records. goleveldb does not do that.
func (j *journal) syncFinal() error { return j.Sync() }

// Close syncs and closes the journal. goleveldb ignores the error, but a failed sync is recorded in
// the Disk.
func (j *journal) Close() error {
	syncErr := j.syncFinal()
	var closeErr error
	j.mu.Lock()
	if !j.closed {
		j.closed = true
		closeErr = j.writer.Close()
	}
	j.mu.Unlock()

	d := j.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	d.openJournals = slices.DeleteFunc(d.openJournals, func(other *journal) bool { return other == j })
	if _, exists := d.journalSizes[j.fd.Num]; exists {
		d.journalSizes[j.fd.Num] = j.written.Load()
	}
	return cmp.Or(syncErr, closeErr)
}
