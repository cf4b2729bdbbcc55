//go:build linux && !arm

package disk

import (
	"errors"
	"syscall"
)

// syncFileRangeWrite is SYNC_FILE_RANGE_WRITE of sync_file_range(2). It starts writing without
// waiting for the end, and leaves any failure for the next fsync to report.
const syncFileRangeWrite = 2

// beginWriteback asks the kernel to start writing n bytes of a file at offset. It reports only
// errors that a write could return. If the file system or the container does not support the call,
// the data waits for the fsync.
func beginWriteback(fd uintptr, offset, n int64) error {
	switch err := syscall.SyncFileRange(int(fd), offset, n, syncFileRangeWrite); {
	case errors.Is(err, syscall.EIO), errors.Is(err, syscall.ENOSPC),
		errors.Is(err, syscall.EDQUOT):
		return err
	}
	return nil
}
