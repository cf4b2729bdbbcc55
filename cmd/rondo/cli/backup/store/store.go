// Package store keeps the files of backups in a folder or in S3.
package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// ErrNotFound is the error of Get for a file that is not there.
var ErrNotFound = fs.ErrNotExist

// ErrUnreadable marks an error of Get that concerns this one file and that a retry will not fix,
// such as a bad sector or a missing permission. The content of the file may be intact.
var ErrUnreadable = errors.New("cannot be read")

// Store keeps files. Names have one slash, between a folder and the rest. Stores are safe for
// concurrent use.
type Store interface {
	// Put writes a file, which has at least one byte. Once it returns nil, the file is
	// durable. Readers never see a partial file.
	Put(ctx context.Context, name string, data []byte) error
	Get(ctx context.Context, name string) ([]byte, error)
	// List returns the files of a folder, without subfolders. One that does not exist has none.
	List(ctx context.Context, folder string) ([]File, error)
	// Remove removes a file. It is no error if there is none.
	Remove(ctx context.Context, name string) error
}

// File is a file in a Store.
type File struct {
	Name     string // with its folder
	Size     int64
	Modified time.Time
}

// Open returns the store at a location: the path of a folder, file:///folder or s3://bucket/path.
// env has the settings for S3 that are no credentials.
func Open(location string, env func(string) (string, bool)) (Store, error) {
	const forms = "use /folder, ./folder, file:///folder with three slashes, or s3://bucket/path"
	// A bare word is not taken for a folder: it may be a mistyped subcommand.
	first, _, _ := strings.Cut(filepath.ToSlash(location), "/")
	if filepath.IsAbs(location) || first == "." || first == ".." {
		path, err := filepath.Abs(location)
		if err != nil {
			return nil, fmt.Errorf("%q: %w", location, err)
		}
		return Folder(path), nil
	}
	u, err := url.Parse(location)
	switch {
	case err != nil || u.User != nil: // it may have a password
		return nil, errors.New("the backup location is not a valid URL, or contains credentials: " + forms)
	case u.RawQuery != "" || u.Fragment != "":
	case u.Scheme == "s3" && u.Host != "":
		return openS3(u.Host, strings.Trim(u.Path, "/"), env)
	case u.Scheme == "file" && u.Host == "" && len(u.Path) > 1:
		return Folder(filepath.FromSlash(u.Path)), nil
	}
	return nil, fmt.Errorf("%q: %s", location, forms)
}

// Folder is a folder of this machine. Only the user who made its files can read them.
type Folder string

const (
	temporary = ".rondo-part-" // begins the names of files that are being written
	// after a day, a file that is being written belongs to no running process
	leftAfter = 24 * time.Hour
)

func (f Folder) path(name string) string {
	return filepath.Join(string(f), filepath.FromSlash(name))
}

// Put writes a file under another name, syncs it, and renames it.
func (f Folder) Put(_ context.Context, name string, data []byte) error {
	path := f.path(name)
	folder := filepath.Dir(path)
	for _, dir := range []string{string(f), folder} { // what is above may be a disk that is missing
		if err := os.Mkdir(dir, 0o700); err == nil {
			err = syncFolder(filepath.Dir(dir))
			if err != nil {
				return err
			}
		} else if !errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("make folder: %w", err)
		}
	}
	part, err := os.CreateTemp(folder, temporary+"*") // with mode 0600
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	_, err = part.Write(data)
	if err == nil {
		err = part.Sync()
	}
	err = errors.Join(err, part.Close())
	if err == nil {
		err = os.Rename(part.Name(), path)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", name, errors.Join(err, os.Remove(part.Name())))
	}
	return syncFolder(folder)
}

// syncFolder makes sure that the names in a folder survive a loss of power.
func syncFolder(path string) error {
	folder, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("sync folder: %w", err)
	}
	if err := errors.Join(folder.Sync(), folder.Close()); err != nil {
		return fmt.Errorf("sync folder: %w", err)
	}
	return nil
}

// Get reads a file.
func (f Folder) Get(_ context.Context, name string) ([]byte, error) {
	data, err := os.ReadFile(f.path(name))
	if concernsOneFile(err) {
		return nil, fmt.Errorf("%w: %w", ErrUnreadable, err)
	}
	return data, err
}

// concernsOneFile tells a fault of a file from one of the process or the mount, such as too many
// open files or a stale NFS handle.
func concernsOneFile(err error) bool {
	// Some file systems report a wrong checksum as EBADMSG.
	faults := []error{fs.ErrPermission, syscall.EIO, syscall.EBADMSG, syscall.EISDIR, syscall.ELOOP}
	return slices.ContainsFunc(faults, func(fault error) bool { return errors.Is(err, fault) })
}

// List returns the files of a folder, and removes what a process has left that was killed while it
// wrote.
func (f Folder) List(_ context.Context, folder string) ([]File, error) {
	entries, err := os.ReadDir(f.path(folder))
	if errors.Is(err, fs.ErrNotExist) {
		if _, err := os.Stat(filepath.Dir(string(f))); err != nil {
			return nil, fmt.Errorf("look for backups: %w", err)
		}
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("look for backups: %w", err)
	}
	var files []File
	for _, e := range entries {
		info, err := e.Info()
		switch {
		case errors.Is(err, fs.ErrNotExist): // removed since
		case err != nil:
			return nil, fmt.Errorf("look for backups: %w", err)
		case info.IsDir():
		case !strings.HasPrefix(e.Name(), temporary):
			files = append(files, File{folder + "/" + e.Name(), info.Size(), info.ModTime()})
		case time.Since(info.ModTime()) > leftAfter:
			// A restore may read from a folder that it cannot change.
			_ = os.Remove(f.path(folder + "/" + e.Name()))
		}
	}
	return files, nil
}

// Remove removes a file.
func (f Folder) Remove(_ context.Context, name string) error {
	if err := os.Remove(f.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove old file: %w", err)
	}
	return nil
}
