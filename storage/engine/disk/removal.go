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
	goneSuffix = ".gone"              // marks a file being removed; goleveldb ignores it
	gonePiece  = 1 << 20              // bytes released at a time
	goneRest   = 5 * time.Millisecond // between pieces
	goneMost   = 16                   // with more files waiting, do not rest
)

// removal deletes large files piece by piece in the background. Removing a journal at once takes
// the file system about 50 ms, and many SSDs then need as long to process the freed blocks.
// Meanwhile goleveldb holds a lock that every read and write needs, and every fsync on the volume
// waits. removal is safe for concurrent use.
type removal struct {
	path    string
	fault   func(error) // called if a file cannot be removed; the next start retries
	closing chan struct{}
	work    sync.WaitGroup

	mu     sync.Mutex // held while renaming a file, so that none is renamed after close
	files  chan string
	closed bool
}

// openRemoval starts a removal. It first deletes, at once, what an earlier process has left,
// because no requests are waiting yet and the disk may be full.
func openRemoval(path string, fault func(error)) (*removal, error) {
	left, err := fs.Glob(os.DirFS(path), "*"+goneSuffix)
	if err != nil {
		return nil, fmt.Errorf("look for files to be removed: %w", err)
	}
	for _, file := range left {
		if err := os.Remove(filepath.Join(path, file)); err != nil {
			fault(err)
		}
	}
	r := &removal{
		path: path, fault: fault, closing: make(chan struct{}),
		files: make(chan string, 4*goneMost),
	}
	r.work.Go(func() {
		for file := range r.files {
			if err := r.remove(file); err != nil && !errors.Is(err, fs.ErrNotExist) {
				fault(err)
			}
		}
	})
	return r, nil
}

// take takes over the removal of a file. It returns false if the caller must remove the file
// itself: it is small or cannot be renamed, too many files are waiting, or the removal is closed.
func (r *removal) take(fd storage.FileDesc) bool {
	from := filepath.Join(r.path, fd.String())
	info, err := os.Stat(from)
	if err != nil || info.Size() <= gonePiece {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	to := from + goneSuffix
	if r.closed || len(r.files) == cap(r.files) || os.Rename(from, to) != nil {
		return false
	}
	r.files <- to
	return true
}

func (r *removal) remove(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	for size := info.Size() - gonePiece; size > 0 && r.rest(); size -= gonePiece {
		if os.Truncate(path, size) != nil {
			break // remove the rest at once
		}
	}
	return os.Remove(path)
}

// rest pauses. It returns false if there is no time to pause.
func (r *removal) rest() bool {
	if len(r.files) > goneMost {
		return false
	}
	select {
	case <-time.After(goneRest):
		return true
	case <-r.closing:
		return false
	}
}

// close removes all waiting files at once, and refuses further ones.
func (r *removal) close() {
	r.mu.Lock()
	if !r.closed {
		r.closed = true
		close(r.files)
		close(r.closing)
	}
	r.mu.Unlock()
	r.work.Wait()
}
