package disk

import (
	"errors"
	"fmt"
	"syscall"
)

// Errors of this package. Test for them with errors.Is.
var (
	// ErrFailed means a disk failure that cannot be retried. Every write is rejected until the
	// database is reopened.
	ErrFailed = errors.New("store has failed and refuses writes")

	// ErrProbeFailed means that Disk.Probe gets errors. The data is intact, and nothing is rejected.
	ErrProbeFailed = errors.New("the disk fails test writes")

	// ErrCorrupt means that stored data differs from what was written.
	ErrCorrupt = errors.New("stored data is corrupt")

	// ErrLongManifest means that goleveldb's manifest has grown too long. The data is intact, and the
	// next start writes a new manifest.
	ErrLongManifest = errors.New("the database's manifest has grown too long")

	// ErrLocked means that a process, possibly this one, has locked the file.
	ErrLocked = errors.New("data directory is in use")

	// ErrStopped rejects the creation of a journal after StopGroupCommit.
	ErrStopped = errors.New("the database is being closed")
)

// ErrStalled means that the disk has not responded for a while. New writes are rejected at once
// instead of blocking, until the disk responds again.
var ErrStalled = errors.New("the disk is stalled")

// ErrWritesStalled is an ErrStalled during which reads still work.
var ErrWritesStalled = fmt.Errorf("%w for writes", ErrStalled)

// notAppliedError wraps the error of a write that has certainly stored nothing.
type notAppliedError struct{ error }

// NotApplied wraps the error of a write that has certainly stored nothing.
func NotApplied(err error) error { return &notAppliedError{err} }

// Unwrap returns the underlying error.
func (r *notAppliedError) Unwrap() error { return r.error }

// NotApplied reports that nothing was written. Other packages look for this method instead of the
// type.
func (r *notAppliedError) NotApplied() bool { return true }

// IsFull reports whether an error means that there is no space left.
func IsFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}
