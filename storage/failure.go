package storage

import (
	"cmp"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	lderrors "github.com/syndtr/goleveldb/leveldb/errors"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/redact"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/engine/disk"
	"github.com/rondodb/rondo/storage/engine/recovery"
)

// ReopenCause is the reason why a store must be reopened.
type ReopenCause int

const (
	// Corruption means that stored data is corrupt. This is recorded outside the database, and the next
	// Open salvages the database.
	Corruption ReopenCause = iota + 1

	// DiskFailed means that a write or fsync failed, so it is unknown what reached the disk. The next
	// Open reads what is there. It is also the cause for ErrDirectoryLost.
	DiskFailed

	// DiskFull means that a journal could not grow because the disk is full. The next Open succeeds
	// once there is free space; see DiskSpace.ProbeSpace.
	DiskFull

	// LongManifest means that goleveldb's manifest has become too long. It only grows while the store
	// is open, and every start reads it. The next Open writes a new one.
	LongManifest

	// RolledBack means that the disk was rolled back to an earlier state. This is recorded, and the
	// next Open treats the directory as restored from a copy.
	RolledBack

	// Leaving means that the node will join another ring as a new node. This is recorded, and the
	// next Open starts with an empty store.
	Leaving
)

var causeDescriptions = map[ReopenCause]string{
	Corruption:   "stored data is corrupt",
	DiskFailed:   "the disk has failed",
	DiskFull:     "the disk is full",
	LongManifest: "the manifest is too long",
	RolledBack:   "the disk was rolled back to an earlier state",
	Leaving:      "the node joins another ring",
}

// String describes the cause.
func (c ReopenCause) String() string { return cmp.Or(causeDescriptions[c], "unknown") }

// reopenCauseOf classifies an error that requires reopening the store.
func reopenCauseOf(err error) ReopenCause {
	switch {
	case recovery.IsCorruption(err):
		return Corruption
	case disk.IsFull(err):
		return DiskFull
	case errors.Is(err, disk.ErrLongManifest):
		return LongManifest
	}
	return DiskFailed
}

// BrokenError explains why a store must be reopened.
type BrokenError struct {
	Cause ReopenCause
	Err   error
}

// Error describes the cause.
func (e *BrokenError) Error() string {
	return fmt.Sprintf("reopening the store: %v: %v", e.Cause, e.Err)
}

// Unwrap returns the underlying error.
func (e *BrokenError) Unwrap() error { return e.Err }

// Broken returns a channel that yields one error when the store has a problem that only reopening
// it can fix. Until it is reopened, the store keeps serving what it can.
func (s *Store) Broken() <-chan *BrokenError { return s.db.failure.reports }

// Healthy returns nil while the store accepts writes. An error that wraps ErrFailed means that it
// rejects them until it is reopened. If that error's Outcome is "full", everything readable is on
// disk, and reads continue. An error that wraps ErrStalled means that it rejects writes until the
// disk responds. Healthy does not say whether the data is complete; see Recovery.CountsInReadQuorum.
func (s *Store) Healthy() error {
	err := s.db.disk.Failure()
	switch {
	case err == nil:
		return s.db.disk.CheckStall()
	case s.db.disk.IsFullButReadable():
		return &readOnlyError{err}
	}
	return err
}

// diskProbeInterval is the time between probes of the disk.
const diskProbeInterval = 2 * time.Second

// probeDisk finds a hung or failing disk before a client meets it.
func (d *database) probeDisk() {
	for d.sleep(diskProbeInterval) {
		d.disk.Probe()
	}
}

// CheckProbes returns an error that wraps ErrWritesStalled or ErrProbeFailed if test writes have been
// hanging or failing for some seconds. That is only a forecast: unlike an error of Healthy, it is no reason
// to refuse a request. It never blocks.
func (s *Store) CheckProbes() error {
	err := s.db.disk.CheckProbes()
	if err != nil && disk.IsFull(err) && s.db.volume.isLow() {
		return nil // the disk works, and DiskSpace.CheckRoom reports that it is full
	}
	return err
}

// IsDiskSuspect reports whether Healthy or CheckProbes fails, or may soon. If a fault begins on several
// nodes at once, this is true on all of them two seconds before any reports a stall. It never blocks.
func (s *Store) IsDiskSuspect() bool {
	return s.db.disk.ProbeDelay() >= time.Second || s.Healthy() != nil
}

// CheckDirectory returns an error that wraps ErrDirectoryLost if the data directory was emptied or replaced
// since Open, and otherwise nil. It may be called after Close.
func (s *Store) CheckDirectory() error { return s.dir.CheckPresent() }

// directoryCheckInterval is the time between checks that the data directory is still there.
const directoryCheckInterval = time.Second

// monitorDirectory fails the store when its directory is emptied or replaced, and restores single
// files. Nothing else would notice, because writes and fsyncs of a deleted file succeed while it is open.
func (s *Store) monitorDirectory() {
	ticker := time.NewTicker(directoryCheckInterval)
	defer ticker.Stop()
	for s.failIfDirectoryLost() == nil {
		if err := s.restoreDeletedFiles(); err != nil {
			s.log.Error("cannot restore deleted database files; retrying: check the disk, and keep this node running, or it loses its recent writes", "error", err)
		}
		select {
		case <-s.db.closing:
			return
		case <-ticker.C:
		}
		if err := s.dir.Touch(); err != nil {
			s.log.Debug("cannot touch node.json; the probes report a failing disk", "error", err)
		}
	}
}

// restoreDeletedFiles writes the journals and the manifest again if another program has deleted them.
// It replaces an emptied journal with a table.
func (s *Store) restoreDeletedFiles() error {
	deleted, err := s.backend.RestoreDeleted()
	if emptied := s.backend.EmptiedJournals(); len(emptied) > 0 {
		deleted = append(deleted, emptied...)
		s.lacksJournal.Store(true)
		err = errors.Join(err, s.db.flushMemtable())
	}
	s.lacksJournal.Store(err != nil)
	if len(deleted) == 0 {
		return nil
	}
	s.journalDeletedAt.Store(new(time.Now()))
	if err != nil {
		return fmt.Errorf("restore deleted files %v: %w", deleted, err)
	}
	s.log.Error("restored database files that another program has deleted or emptied: exclude the data directory from cleanup jobs, because db/*.log is data", "files", deleted)
	return nil
}

// flushMemtable writes the memtable to a table. goleveldb does that before it compacts one of its keys.
func (d *database) flushMemtable() error {
	if err := d.writeSynced(new(leveldb.Batch)); err != nil {
		return err
	}
	return d.compactManually(*util.BytesPrefix([]byte(recovery.SyncRecordKey)))
}

// LacksJournal reports whether a stop would lose writes, because a deleted file could not be restored yet.
// It never blocks.
func (s *Store) LacksJournal() bool { return s.lacksJournal.Load() }

// JournalDeletedAt returns when the store last found a journal, the manifest or CURRENT deleted, or the
// zero time if it has not since Open. The store restores such files. It never blocks.
func (s *Store) JournalDeletedAt() time.Time {
	if at := s.journalDeletedAt.Load(); at != nil {
		return *at
	}
	return time.Time{}
}

// failIfDirectoryLost returns the error of CheckDirectory. If there is one, all later writes are rejected.
func (s *Store) failIfDirectoryLost() error {
	err := s.CheckDirectory()
	if err != nil {
		_ = s.db.disk.RecordFailure("check data directory", err) // may return an earlier failure
	}
	return err
}

// readOnlyError explains why a store rejects writes but still serves reads.
type readOnlyError struct{ error }

// Unwrap returns the underlying error.
func (e *readOnlyError) Unwrap() error { return e.error }

// Outcome classifies the error for package quorum.
func (e *readOnlyError) Outcome() string { return "full" }

// failureState records which failures an open store has detected.
type failureState struct {
	reported atomic.Bool       // an error was sent to reports
	corrupt  atomic.Bool       // corruption was detected
	reports  chan *BrokenError // has capacity for the only error that is ever sent
}

// reportFailure reports an error that requires reopening the store. It may be called from any
// goroutine and under any lock.
func (d *database) reportFailure(err error) { d.requestReopen(reopenCauseOf(err), err) }

// requestReopen sends the first request to reopen the store to Store.Broken. It records corruption
// in node.json before that, so that no later start trusts the database.
func (d *database) requestReopen(cause ReopenCause, err error) {
	if cause == Corruption && d.failure.corrupt.CompareAndSwap(false, true) {
		d.log.Error("corruption detected; corrupt records are dropped when the store is reopened", "error", err)
		if recordErr := d.dir.RecordCorruption(err, false); recordErr != nil {
			// The next start will detect the corruption again.
			d.log.Error("cannot record the corruption in node.json", "error", recordErr)
		}
	}
	if d.failure.reported.CompareAndSwap(false, true) {
		d.failure.reports <- &BrokenError{cause, err}
	}
}

// wrapAndReportReadError wraps a read error of goleveldb. If the error is corruption,
// wrapAndReportReadError reports it.
func (d *database) wrapAndReportReadError(err error) error {
	if !lderrors.IsCorrupted(err) {
		return fmt.Errorf("read database: %w", err)
	}
	return d.reportCorruption(fmt.Errorf("read database: %w: %w", ErrCorrupt, err))
}

// reportCorruptObject reports a corrupt record, and returns an error that names its key.
func (d *database) reportCorruptObject(key ring.Key, err error) error {
	if !errors.Is(err, ErrCorrupt) {
		err = fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return d.reportCorruption(fmt.Errorf("read key %s of bucket %q: %w", redact.Key(key.Name), key.Bucket, err))
}

// reportCorruptMetadata reports an invalid metadata or index record, and returns an error for it.
func (d *database) reportCorruptMetadata(err error) error {
	return d.reportCorruption(fmt.Errorf("read metadata: %w", errors.Join(ErrCorrupt, err)))
}

// reportCorruption counts, reports and returns err.
func (d *database) reportCorruption(err error) error {
	d.counters.corruptReads.Add(1)
	d.reportFailure(err)
	return err
}
