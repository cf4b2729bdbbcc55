package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// pinner locks files in the page cache, as they appear and grow. Some virtual machines evict unused
// pages within seconds. That would hurt etcd most, which has no other cache.
type pinner struct {
	pinned  pinnedFiles
	stopped chan struct{}
	done    chan struct{} // closed when the pinner no longer uses pinned and failure
	failure error
}

// startPinner pins the files that match the patterns.
func startPinner(patterns ...string) *pinner {
	p := &pinner{pinned: pinnedFiles{}, stopped: make(chan struct{}), done: make(chan struct{})}
	go func() {
		defer close(p.done)
		for {
			if err := p.pinned.update(patterns); err != nil {
				p.failure = fmt.Errorf("-pin needs root, and enough memory for all data: %w", err)
				return
			}
			select {
			case <-p.stopped:
				return
			case <-time.After(time.Second):
			}
		}
	}()
	return p
}

// err returns why pinning has failed, if it has.
func (p *pinner) err() error {
	select {
	case <-p.done:
		return p.failure
	default:
		return nil
	}
}

// stop releases all files.
func (p *pinner) stop() error {
	close(p.stopped)
	<-p.done
	return p.pinned.update(nil)
}

// pinnedFiles has the locked mappings of each path, which together cover a prefix of the file.
type pinnedFiles map[string][][]byte

// update pins the files that match, and releases all others.
func (p pinnedFiles) update(patterns []string) error {
	matches := map[string]bool{}
	for _, pattern := range patterns {
		paths, err := filepath.Glob(pattern)
		if err != nil {
			return err
		}
		for _, path := range paths {
			matches[path] = true
			err := p.extend(path)
			if err != nil && !errors.Is(err, fs.ErrNotExist) { // a compaction may just have deleted it
				return fmt.Errorf("lock %s: %w", path, err)
			}
		}
	}
	for path, mappings := range p {
		if matches[path] {
			continue
		}
		delete(p, path)
		for _, mapping := range mappings {
			if err := unix.Munmap(mapping); err != nil {
				return err
			}
		}
	}
	return nil
}

// extend pins the whole pages by which a file has grown.
func (p pinnedFiles) extend(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	offset := 0
	for _, mapping := range p[path] {
		offset += len(mapping)
	}
	end := int(info.Size()) / os.Getpagesize() * os.Getpagesize()
	if end <= offset {
		return nil
	}
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	// Unlike mlock, MAP_LOCKED does not fail if the file is truncated meanwhile.
	mapping, err := unix.Mmap(int(file.Fd()), int64(offset), end-offset, unix.PROT_READ, unix.MAP_SHARED|unix.MAP_LOCKED)
	if err != nil {
		return err
	}
	p[path] = append(p[path], mapping)
	return nil
}
