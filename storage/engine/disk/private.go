package disk

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/syndtr/goleveldb/leveldb/storage"
)

// The permissions of the database. goleveldb's own would let every local user read it.
const (
	privateDir  = 0o700
	privateFile = 0o600
)

// createTable creates a table or a temporary file. goleveldb keeps the permissions of a file that exists.
func (f *Files) createTable(fd storage.FileDesc) (storage.Writer, error) {
	file, err := createFile(filepath.Join(f.dir.Name(), fd.String()))
	if err != nil {
		return nil, err
	}
	if err := file.Close(); err != nil {
		return nil, err
	}
	return f.Storage.Create(fd)
}

// MakePrivate revokes all other users' access to an existing database. It changes both the
// directory and the files with data, because either may have another owner, as a mount point has. It
// continues after an error, and returns the first one.
func (f *Files) MakePrivate() error {
	stored, err := f.List(storage.TypeAll)
	err = cmp.Or(err, restrict(f.dir.Name(), privateDir))
	names := []string{"LOG", "LOG.old"}
	for _, fd := range stored {
		names = append(names, fd.String())
	}
	for _, name := range names {
		err = cmp.Or(err, restrict(filepath.Join(f.dir.Name(), name), privateFile))
	}
	return err
}

// restrict sets the permissions of a file that other users have access to.
func restrict(path string, mode fs.FileMode) error {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // opening the database reports a file that it needs
	}
	if err != nil || info.Mode().Perm()&0o077 == 0 {
		return err
	}
	return os.Chmod(path, mode|info.Mode()&fs.ModeSetgid) // a volume's group may depend on that bit
}
