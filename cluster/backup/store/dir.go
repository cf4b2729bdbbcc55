package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/rondodb/rondo/internal/atomicfile"
)

// Dir is a Store in a local directory. Its files are readable only by their owner.
type Dir string

// staleTempAge is the age of a temporary file at which its writer is presumed dead.
const staleTempAge = time.Hour

func (d Dir) path(name string) string {
	return filepath.Join(string(d), filepath.FromSlash(name))
}

// Put writes a temporary file, syncs it, and renames it.
func (d Dir) Put(_ context.Context, name string, data []byte) error {
	path := d.path(name)
	subdir := filepath.Dir(path)
	// Create nothing above d: a missing parent may be the mount point of a disk that is not mounted.
	if _, err := ensureDir(string(d)); err != nil {
		return err
	}
	isNew, err := ensureDir(subdir)
	if err != nil {
		return err
	}
	if isNew {
		inheritOwner(subdir, string(d))
		inheritOwner(subdir, d.path("backups")) // d itself may belong to root, and be writable by a group
	}

	return atomicfile.Write(path, func(file *os.File) error {
		inheritOwner(file.Name(), subdir)
		_, err := file.Write(data)
		return err
	})
}

// Get reads a file.
func (d Dir) Get(_ context.Context, name string) ([]byte, error) {
	data, err := os.ReadFile(d.path(name))
	if isFileError(err) {
		return nil, fmt.Errorf("%w: %w", ErrUnreadable, err)
	}
	return data, err
}

// List returns the files in a directory. It also removes stale temporary files, which a killed
// process leaves behind.
func (d Dir) List(_ context.Context, dir string) ([]File, error) {
	entries, err := os.ReadDir(d.path(dir))
	if errors.Is(err, fs.ErrNotExist) {
		// This is normal before the first backup, as long as the parent of the store exists.
		_, err = os.Stat(filepath.Dir(string(d)))
		if errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("list backups: %w (is the path right, and the volume mounted?)", err)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("list backups: %w", err)
	}

	var files, temporary []File
	for _, entry := range entries {
		name := dir + "/" + entry.Name()
		info, err := os.Stat(d.path(name)) // follows a symbolic link, as Get does
		if err != nil {
			info, err = entry.Info() // Get reports what is wrong with the link
		}
		switch {
		case errors.Is(err, fs.ErrNotExist):
			// It was removed after ReadDir.
		case err != nil:
			return nil, fmt.Errorf("list backups: %w", err)
		case info.IsDir():
		case !strings.HasPrefix(entry.Name(), atomicfile.TempPrefix):
			files = append(files, File{Name: name, Size: info.Size(), Modified: info.ModTime()})
		default:
			temporary = append(temporary, File{Name: name, Modified: info.ModTime()})
		}
	}
	for _, temp := range temporary {
		// This machine's clock may be ahead, so another file must confirm the age.
		isMuchNewer := func(f File) bool { return f.Modified.Sub(temp.Modified) > staleTempAge }
		if time.Since(temp.Modified) > staleTempAge && slices.ContainsFunc(files, isMuchNewer) {
			_ = os.Remove(d.path(temp.Name)) // a restore may be reading from a read-only directory
		}
	}
	return files, nil
}

// Remove removes a file.
func (d Dir) Remove(_ context.Context, name string) error {
	if err := os.Remove(d.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove old file: %w", err)
	}
	return nil
}

// isFileError reports whether err is a problem of one file, as opposed to one of the process or the
// mount, such as too many open files or a stale NFS handle.
func isFileError(err error) bool {
	// Some file systems report a wrong checksum as EBADMSG.
	faults := []error{fs.ErrPermission, syscall.EIO, syscall.EBADMSG, syscall.EISDIR, syscall.ELOOP}
	return slices.ContainsFunc(faults, func(fault error) bool { return errors.Is(err, fault) })
}
