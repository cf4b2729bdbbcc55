package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb/storage"
)

const (
	deletingSuffix  = ".gone"              // marks a file that is being deleted; goleveldb ignores it
	truncateStep    = 1 << 20              // bytes freed at a time
	truncatePause   = 5 * time.Millisecond // between steps
	maxPacedBacklog = 16                   // with more files in the queue, they are deleted at once
)

// fileDeleter deletes large files in the background by truncating them step by step. Deleting a
// journal at once takes the file system about 50 ms, and many SSDs then need as long to process the
// freed blocks. Meanwhile goleveldb holds a lock that every read and write needs, and every fsync on
// the volume waits. fileDeleter is safe for concurrent use.
type fileDeleter struct {
	path    string      // of the directory
	onError func(error) // called if a file cannot be deleted; the next start retries
	closing chan struct{}
	worker  sync.WaitGroup

	mu     sync.Mutex  // held while a file is renamed, so that none is renamed after close
	queue  chan string // paths of the renamed files
	closed bool
}

// newFileDeleter starts a fileDeleter. It first deletes the leftovers of an earlier process at once,
// because no requests are waiting yet and the disk may be full.
func newFileDeleter(path string, onError func(error)) (*fileDeleter, error) {
	leftovers, err := fs.Glob(os.DirFS(path), "*"+deletingSuffix)
	if err != nil {
		return nil, fmt.Errorf("list partly deleted files: %w", err)
	}
	for _, name := range leftovers {
		if err := os.Remove(filepath.Join(path, name)); err != nil {
			onError(err)
		}
	}

	d := &fileDeleter{
		path:    path,
		onError: onError,
		closing: make(chan struct{}),
		queue:   make(chan string, 4*maxPacedBacklog),
	}
	d.worker.Go(func() {
		for file := range d.queue {
			if err := d.remove(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
				onError(err)
			}
		}
	})
	return d, nil
}

// enqueue renames a file and queues it for deletion. It returns false if the caller must delete the
// file itself: it is small or cannot be renamed, the queue is full, or the deleter is closed.
func (d *fileDeleter) enqueue(fd storage.FileDesc) bool {
	path := filepath.Join(d.path, fd.String())
	info, err := os.Stat(path)
	if err != nil || info.Size() <= truncateStep {
		return false
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed || len(d.queue) == cap(d.queue) {
		return false
	}
	if err := os.Rename(path, path+deletingSuffix); err != nil {
		return false
	}
	d.queue <- path + deletingSuffix
	return true
}

// remove truncates a file step by step, and then deletes it.
func (d *fileDeleter) remove(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if hasOtherLinks(info) {
		// Truncating would destroy a snapshot made of hard links, and unlinking frees no blocks.
		return os.Remove(path)
	}
	for size := info.Size() - truncateStep; size > 0 && d.pause(); size -= truncateStep {
		if err := os.Truncate(path, size); err != nil {
			break // delete the rest at once
		}
	}
	return os.Remove(path)
}

// pause waits between two steps. It returns false if the file should be deleted at once instead.
func (d *fileDeleter) pause() bool {
	if len(d.queue) > maxPacedBacklog {
		return false
	}
	select {
	case <-time.After(truncatePause):
		return true
	case <-d.closing:
		return false
	}
}

// close deletes all queued files at once, and rejects further ones.
func (d *fileDeleter) close() {
	d.mu.Lock()
	if !d.closed {
		d.closed = true
		close(d.queue)
		close(d.closing)
	}
	d.mu.Unlock()
	d.worker.Wait()
}
