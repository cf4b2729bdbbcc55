package disk

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb/storage"
)

// journal is an open write-ahead log.
type journal struct {
	d  *Disk
	w  storage.Writer
	fd storage.FileDesc

	written atomic.Int64 // bytes handed to the kernel
	synced  atomic.Int64 // bytes on disk; written under mu
	back    writeback    // needs no lock: goleveldb writes one record at a time

	mu     sync.Mutex // held during fsync and close
	named  bool       // the directory has been synced
	closed bool
}

func (j *journal) Write(p []byte) (int, error) {
	if err := j.d.Failure(); err != nil {
		return 0, err
	}
	if len(p) == 0 {
		return 0, nil
	}
	place := j.d.watch.begin()
	n, err := j.w.Write(p)
	if err == nil {
		err = j.back.wrote(j.w, n)
	}
	j.d.watch.end(place)
	total := j.written.Add(int64(n))
	j.d.logged.Add(int64(n))
	if err != nil {
		return n, j.d.failWrite(j.fd, err)
	}
	if unsynced := total - j.synced.Load(); unsynced >= backlog && unsynced-int64(n) < backlog {
		j.d.nudge()
	}
	return n, nil
}

// Sync makes everything durable that was written before the call. It holds mu, so that callers wait
// for an fsync in progress, and Close cannot close the file meanwhile.
func (j *journal) Sync() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	written := j.written.Load()
	if j.closed || written == j.synced.Load() {
		return j.d.Failure()
	}
	if err := j.d.fsync(&j.d.journalSyncs, "sync "+j.fd.String(), j.w.Sync); err != nil {
		return err
	}
	if !j.named {
		if err := j.d.fsync(&j.d.otherSyncs, "sync directory", j.d.syncDir); err != nil {
			return err
		}
		j.named = true
	}
	j.synced.Store(written)
	j.d.unnotedSync.Store(true)
	return nil
}

// retire syncs a journal that gets no more records, which goleveldb does not.
func (j *journal) retire() error { return j.Sync() }

// Close retires the journal. goleveldb ignores the error; the failure is kept all the same.
func (j *journal) Close() error {
	err := j.retire()
	j.mu.Lock()
	if !j.closed {
		j.closed = true
		if cerr := j.w.Close(); err == nil {
			err = cerr
		}
	}
	j.mu.Unlock()

	d := j.d
	d.mu.Lock()
	d.open = slices.DeleteFunc(d.open, func(o *journal) bool { return o == j })
	if _, there := d.sizes[j.fd.Num]; there {
		d.sizes[j.fd.Num] = j.written.Load()
	}
	d.mu.Unlock()
	return err
}
