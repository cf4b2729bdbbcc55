// Package atomicfile writes files so that no reader, and no restart after a power loss, sees a part of
// one. It fills a temporary file in the same directory, syncs it, gives it its name, and syncs the
// directory.
package atomicfile

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
)

// TempPrefix starts the name of a file that is being written. A killed process leaves it behind.
const TempPrefix = ".rondo-part-"

// Write creates or replaces a file with what fill writes. The new file has mode 0600, unless fill
// changes that. If fill fails, nothing changes on disk, and the result wraps its error.
func Write(path string, fill func(*os.File) error) error {
	return write(path, fill, os.Rename)
}

// Create is Write for a file that must not exist. If it does, the error wraps fs.ErrExist.
func Create(path string, fill func(*os.File) error) error {
	return write(path, fill, func(temp, path string) error {
		if err := os.Link(temp, path); err != nil {
			return err
		}
		return os.Remove(temp)
	})
}

func write(path string, fill func(*os.File) error, publish func(temp, path string) error) error {
	dir := filepath.Dir(path)
	temp, err := os.CreateTemp(dir, TempPrefix+"*")
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	if err := fill(temp); err != nil {
		return errors.Join(err, temp.Close(), os.Remove(temp.Name()))
	}
	err = errors.Join(temp.Sync(), temp.Close())
	if err == nil {
		err = publish(temp.Name(), path)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", path, errors.Join(err, os.Remove(temp.Name())))
	}
	return SyncDir(dir)
}

// SyncDir makes the entries of a directory survive a power loss.
func SyncDir(path string) error {
	if runtime.GOOS == "windows" { // it cannot sync a directory
		return nil
	}
	dir, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("sync directory: %w", err)
	}
	return errors.Join(dir.Sync(), dir.Close())
}
