package shell

import (
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/rondodb/rondo/internal/atomicfile"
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

	return atomicfile.Write(path, func(file *os.File) error {
		if err := write(file); err != nil || !exists {
			return err
		}
		return file.Chmod(info.Mode().Perm())
	})
}
