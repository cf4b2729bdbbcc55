package storage

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"syscall"
	"time"

	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/storage/engine/directory"
	"github.com/rondodb/rondo/storage/engine/disk"
	"github.com/rondodb/rondo/storage/engine/recovery"
	"github.com/rondodb/rondo/storage/record"
)

// An I/O error (EIO) during a read is a disk failure, not corruption, because the data may be
// readable again a moment later. The reader gets the error, and the store draws no conclusion from
// it. Only data that stays unreadable for directory.UnreadableFor counts as corrupt; otherwise, one
// bad sector would block compactions forever. The next Open then drops the data and quarantines the
// file under another name. mergeQuarantinedFiles merges its contents back once it is readable.

// Delays between attempts to read quarantined files.
const (
	initialQuarantineDelay = time.Minute
	maxQuarantineDelay     = time.Hour
)

// HasFailingRead reports whether a read has failed with an I/O error, and no retry has succeeded yet. It
// never blocks.
func (s *Store) HasFailingRead() bool { return s.hasFailingRead.Load() }

// retryFailedReads retries each read that fails with an I/O error, until the store is closed.
func (s *Store) retryFailedReads() {
	for {
		select {
		case <-s.db.closing:
			return
		case failed := <-s.db.disk.Unreadable:
			s.log.Error("disk read failed", "error", failed)
			s.hasFailingRead.Store(true)
			s.retryFailedRead(failed)
			s.hasFailingRead.Store(false)
		}
	}
}

// retryFailedRead repeats a read until it no longer fails with EIO. If that takes longer than
// directory.UnreadableFor, it reports corruption.
func (s *Store) retryFailedRead(failed *disk.ReadError) {
	backoff := pacing.Backoff{Initial: time.Second, Max: 10 * time.Second}
	waited := time.Duration(0) // excludes time during which the process was suspended
	for waited < directory.UnreadableFor {
		delay := backoff.Next()
		if !s.db.sleep(delay) {
			return
		}
		waited += delay

		err := s.repeatRead(failed)
		if !errors.Is(err, syscall.EIO) { // the read succeeded, or the file is gone
			s.log.Info("retried a failed read", "file", failed.FD.String(), "after", waited, "error", err)
			return
		}
	}
	s.db.reportFailure(fmt.Errorf("%w: %w: %w", ErrCorrupt, directory.ErrUnreadable, failed))
}

func (s *Store) repeatRead(failed *disk.ReadError) error {
	file, err := s.db.disk.Storage.Open(failed.FD)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, io.NewSectionReader(file, failed.Off, failed.Len))
	return errors.Join(err, file.Close())
}

// mergeQuarantinedFiles retries the quarantined files until all are merged or the store is closed.
func (s *Store) mergeQuarantinedFiles() {
	backoff := pacing.Backoff{Initial: initialQuarantineDelay, Max: maxQuarantineDelay}
	mergedAny := false
	for s.db.sleep(backoff.Next()) {
		files, err := s.db.disk.List(storage.TypeTemp)
		for _, fd := range files {
			merged, fileErr := s.mergeQuarantinedFile(fd)
			mergedAny = mergedAny || merged
			if fileErr != nil {
				err = errors.Join(err, fmt.Errorf("%s: %w", fd, fileErr))
			}
		}
		if err == nil && (mergedAny || s.dir.Identity().KeepsOrphans) {
			err = s.db.deleteOrphanedParts()
		}
		if err == nil {
			return
		}
		s.log.Warn("cannot merge quarantined files yet; retrying later", "error", err)
	}
}

// mergeQuarantinedFile merges the objects and hints of a file into the store, and deletes the file. It may leave
// orphaned parts, because another file may have the rest of their values.
func (s *Store) mergeQuarantinedFile(fd storage.FileDesc) (isMerged bool, err error) {
	file, err := s.db.disk.Storage.Open(fd)
	if err != nil {
		return false, err
	}
	defer file.Close()

	merged := 0
	splitRecords := map[string][][]byte{} // by database key
	_, err = recovery.ScanTableRecords(file, fd, record.Validate, func(internalKey, value []byte) error {
		dbKey := disk.UserKey(internalKey)
		switch {
		case len(value) == 0: // a deletion
			return nil
		case dbKey[0] == record.SpaceParts:
			return s.db.putBackPart(dbKey, value, splitRecords)
		case dbKey[0] != record.SpaceData && dbKey[0] != record.SpaceHint:
			return nil
		}
		stored, _, err := record.ParseObject(dbKey, value)
		if err != nil || stored.Size == 0 {
			return err
		}
		if stored.IsSplit() {
			splitRecords[string(dbKey)] = append(splitRecords[string(dbKey)], bytes.Clone(value))
			return nil
		}
		merged++
		return s.mergeRegained(dbKey, stored.Outline)
	})
	if recovery.IsCorruption(err) && fd.Num&recovery.RepairFlag == 0 {
		s.log.Warn("keeping a quarantined file from which nothing can be merged", "file", fd.String())
		return false, nil
	}
	if err != nil && !recovery.IsCorruption(err) {
		return false, err
	}

	for dbKey, records := range splitRecords {
		for _, value := range records {
			_, object, err := s.db.readIfComplete([]byte(dbKey), value)
			if err == nil && object != nil {
				merged++
				err = s.mergeRegained([]byte(dbKey), object)
			}
			if err != nil {
				return false, err
			}
		}
	}
	s.log.Info("merged a quarantined file that is readable again", "file", fd.String(), "objects", merged)
	return true, s.db.disk.Storage.Remove(fd)
}

// mergeRegained merges an object from a quarantined file into the object or the hint with a valid database key.
func (s *Store) mergeRegained(dbKey, object []byte) error {
	if target, key, err := record.ParseHintKey(dbKey); err == nil { // it may be the only replica left
		return s.hints.AddHint(target, key, object)
	}
	key, err := record.ParseDataKey(dbKey)
	if err == nil {
		err = s.Merge(key, object)
	}
	if _, isCollected := errors.AsType[*collectedError](err); isCollected {
		return nil
	}
	return err
}
