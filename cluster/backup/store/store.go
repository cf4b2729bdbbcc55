package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/rondodb/rondo/internal/atomicfile"
)

// ErrNotFound is returned by Get for a file that does not exist.
var ErrNotFound = fs.ErrNotExist

// ErrUnreadable marks an error of Get that concerns this one file and that a retry will not fix,
// such as a bad sector or a missing permission. The content of the file may be intact.
var ErrUnreadable = errors.New("cannot be read")

// ErrNoBucket means that the S3 bucket of a store does not exist.
var ErrNoBucket = errors.New("no such S3 bucket")

// ErrCredentials means that S3 does not accept the credentials, as opposed to a missing permission.
var ErrCredentials = errors.New("invalid S3 credentials")

// Store stores files whose names have the form "directory/name". Implementations are safe for
// concurrent use.
type Store interface {
	// Put writes a file of at least one byte. Readers never see a partial file, and the file is
	// durable once Put returns nil.
	Put(ctx context.Context, name string, data []byte) error

	// Get reads a whole file. Its error may wrap ErrNotFound or ErrUnreadable.
	Get(ctx context.Context, name string) ([]byte, error)

	// List returns the files in a directory, without subdirectories. A missing directory is empty.
	List(ctx context.Context, dir string) ([]File, error)

	// Remove removes a file. It is not an error if the file does not exist.
	Remove(ctx context.Context, name string) error
}

// File is a file in a Store.
type File struct {
	Name     string // including its directory
	Size     int64
	Modified time.Time
}

// Open returns the store at a location, which is the path of a directory, file:///dir or
// s3://bucket/path. env provides the S3 settings other than credentials.
func Open(location string, env func(string) (string, bool)) (Store, error) {
	const validForms = "use /dir, ./dir, file:///dir with three slashes, or s3://bucket/path"

	// A bare word is not accepted as a directory, because it may be a mistyped subcommand.
	firstElement, _, _ := strings.Cut(filepath.ToSlash(location), "/")
	if filepath.IsAbs(location) || firstElement == "." || firstElement == ".." {
		path, err := filepath.Abs(location)
		if err != nil {
			return nil, fmt.Errorf("%q: %w", location, err)
		}
		return Dir(path), nil
	}

	u, err := url.Parse(location)
	switch {
	case err != nil || u.User != nil: // do not quote the location, which may contain a password
		return nil, errors.New("the backup location is not a valid URL, or contains credentials: " + validForms)
	case u.RawQuery != "" || u.Fragment != "":
		// Not supported.
	case u.Scheme == "s3" && u.Host != "":
		return openS3(u.Host, strings.Trim(u.Path, "/"), env)
	case u.Scheme == "file" && u.Host == "" && len(u.Path) > 1:
		return Dir(filepath.FromSlash(u.Path)), nil
	}
	return nil, fmt.Errorf("%q: %s", location, validForms)
}

// ensureDir durably creates a directory unless it exists. Its parent must exist.
func ensureDir(path string) (isNew bool, err error) {
	err = os.Mkdir(path, 0o700)
	if errors.Is(err, fs.ErrExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("create directory: %w", err)
	}
	return true, atomicfile.SyncDir(filepath.Dir(path))
}
