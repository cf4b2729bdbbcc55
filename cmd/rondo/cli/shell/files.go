package shell

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/rondodb/rondo/storage/engine/disk"
)

// WriteFileAtomically durably creates or replaces a file with the output of write. After a crash, the
// file has either its old or its new content. An existing file keeps its permissions, a new one is
// private to its owner, and a symbolic link is followed. If write fails, nothing changes on disk, and
// the result wraps its error.
func WriteFileAtomically(path string, write func(w io.Writer) error) error {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	info, err := os.Stat(path)
	exists := err == nil
	if exists && !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file", path)
	}

	dir := filepath.Dir(path)
	temp, err := os.CreateTemp(dir, "."+filepath.Base(path)+".*") // with mode 0600
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	discard := func(cause error) error {
		_ = temp.Close() // it may be closed already
		return errors.Join(cause, os.Remove(temp.Name()))
	}

	if err := write(temp); err != nil {
		return discard(err)
	}
	if exists {
		if err := temp.Chmod(info.Mode().Perm()); err != nil {
			return discard(fmt.Errorf("write %s: %w", path, err))
		}
	}
	if err := errors.Join(temp.Sync(), temp.Close()); err != nil {
		return discard(fmt.Errorf("write %s: %w", path, err))
	}
	if err := os.Rename(temp.Name(), path); err != nil {
		return discard(fmt.Errorf("write %s: %w", path, err))
	}
	if err := disk.SyncDir(dir); err != nil {
		return fmt.Errorf("write %s: sync directory: %w", path, err)
	}
	return nil
}
