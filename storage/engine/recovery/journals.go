package recovery

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"
	leveljournal "github.com/syndtr/goleveldb/leveldb/journal"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/storage/engine/disk"
)

// SyncRecordKey is the key of a record that says how far a journal was synced: journal number(8)
// bytes(8). The record is part of every synced batch, and of the first batch after each sync. A crash
// leaves the synced part of a journal intact. Of the rest, any page may be missing, even if later
// ones exist. After a power failure, these records can be newer than the disk.SyncMark.
const SyncRecordKey = "ssynced"

// PutSyncRecord adds the record under SyncRecordKey to a batch.
func PutSyncRecord(batch *leveldb.Batch, d *disk.Disk) {
	journal, syncedBytes := d.SyncedPosition()
	value := binary.BigEndian.AppendUint64(nil, uint64(journal))
	value = binary.BigEndian.AppendUint64(value, uint64(syncedBytes))
	batch.Put([]byte(SyncRecordKey), value)
}

// truncateTornJournals examines the journals of the previous run. If a crash has torn a journal, it
// hides everything from the tear on. Only the newest, dirty writes are lost then, and never one on
// which a surviving write depends.
//
// An error that wraps ErrJournals means that records are missing that a crash cannot have removed:
// records present at a clean shutdown, records known to be synced, or records followed by another
// journal. Records have sequence numbers, so a file truncated between two records is detected too.
func truncateTornJournals(d *disk.Disk, m manifest, previous State, log *slog.Logger) error {
	journals, err := d.Storage.List(storage.TypeJournal)
	if err != nil {
		return fmt.Errorf("list journals: %w", err)
	}
	journals = slices.DeleteFunc(journals, func(fd storage.FileDesc) bool { return fd.Num < m.oldestJournal })
	slices.SortFunc(journals, func(a, b storage.FileDesc) int { return cmp.Compare(a.Num, b.Num) })

	syncedBytes := map[int64]int64{}     // by journal number
	torn := map[storage.FileDesc]int64{} // intact bytes of each torn journal
	nextSequence := m.lastSequence + 1
	for _, fd := range journals {
		scan := journalScan{syncedBytes: syncedBytes}
		if err := readJournal(d, fd, math.MaxInt64, &scan); err != nil {
			return err
		}
		followsGap := len(torn) > 0 || scan.firstSequence > nextSequence
		if scan.records > 0 && followsGap {
			return fmt.Errorf("%w: before %s", ErrJournals, fd)
		}
		nextSequence = max(nextSequence, scan.nextSequence)
		if scan.corrupt || scan.truncated {
			torn[fd] = int64(scan.intactBytes)
		}
	}

	sizes, err := fileSizes(d, storage.TypeJournal)
	if err != nil {
		return err
	}
	mark := d.ReadSyncMark()
	marked := storage.FileDesc{Type: storage.TypeJournal, Num: mark.Journal}
	switch {
	case sizes[marked] >= mark.Bytes:
		syncedBytes[mark.Journal] = max(syncedBytes[mark.Journal], mark.Bytes)
	case mark.Journal >= m.oldestJournal && !previous.IsCopy:
		return fmt.Errorf("%w: %s has %d bytes, but %d were synced", ErrJournals, marked, sizes[marked], mark.Bytes)
	}

	for fd, intactBytes := range torn {
		// Read only the part that is known to be synced, which must be intact.
		scan := journalScan{syncedBytes: map[int64]int64{}}
		if err := readJournal(d, fd, syncedBytes[fd.Num], &scan); err != nil {
			return err
		}
		closedCleanly := previous.Sizes[fd.String()] > 0
		if scan.corrupt || closedCleanly {
			return fmt.Errorf("%w: in the middle of %s", ErrJournals, fd)
		}
		log.Info("ignoring the torn end of a journal after an unclean shutdown", "journal", fd.String(), "bytes", intactBytes)
		d.LimitJournalRead(fd, intactBytes)
	}
	return nil
}

// journalScan collects what readJournal finds in a journal.
type journalScan struct {
	records       int    // valid records, each of which is a batch
	firstSequence uint64 // of the first record
	nextSequence  uint64 // the first sequence number after the last record

	corrupt     bool        // a record is corrupt
	truncated   bool        // the last record is incomplete
	intactBytes byteCounter // length of the journal before the first such record

	syncedBytes map[int64]int64 // from the records under SyncRecordKey, by journal number
}

// Drop is called by goleveldb's journal reader for data that it skips.
func (s *journalScan) Drop(err error) {
	var dropped *leveljournal.ErrCorrupted
	if errors.As(err, &dropped) && dropped.Size == 0 {
		s.truncated = true
	} else {
		s.corrupt = true
	}
}

// addRecord examines one record of the journal. If all records so far were intact, it copies the
// record to intact, which measures its length in the journal's format.
func (s *journalScan) addRecord(record []byte, intact *leveljournal.Writer) error {
	var batch leveldb.Batch
	isValid := len(record) >= batchHeaderLen && batch.Load(record[batchHeaderLen:]) == nil
	if !isValid || batch.Replay(s) != nil {
		s.corrupt = true
		return nil
	}

	sequence := binary.LittleEndian.Uint64(record)
	count := binary.LittleEndian.Uint32(record[8:])
	if s.records == 0 {
		s.firstSequence = sequence
	}
	s.nextSequence = sequence + uint64(count)
	s.records++
	if s.corrupt || s.truncated {
		return nil
	}

	w, err := intact.Next()
	if err != nil {
		return err
	}
	if _, err := w.Write(record); err != nil {
		return err
	}
	return intact.Flush()
}

// readJournal scans the first size bytes of a journal.
func readJournal(d *disk.Disk, fd storage.FileDesc, size int64, scan *journalScan) error {
	file, err := d.Open(fd)
	if err != nil {
		return fmt.Errorf("open %s: %w", fd, err)
	}
	defer file.Close()

	records := leveljournal.NewReader(io.LimitReader(file, size), scan, false, true)
	intact := leveljournal.NewWriter(&scan.intactBytes)
	for {
		record, err := nextRecord(records)
		switch {
		case err == io.EOF:
			return nil
		case errors.Is(err, io.ErrUnexpectedEOF): // Drop has recorded it
			continue
		case err != nil:
			return fmt.Errorf("read %s: %w", fd, err)
		}
		if err := scan.addRecord(record, intact); err != nil {
			return err
		}
	}
}

func nextRecord(records *leveljournal.Reader) ([]byte, error) {
	record, err := records.Next()
	if err != nil {
		return nil, err
	}
	return io.ReadAll(record)
}

// byteCounter counts the bytes written to it.
type byteCounter int64

func (n *byteCounter) Write(b []byte) (int, error) {
	*n += byteCounter(len(b))
	return len(b), nil
}

// batchHeaderLen is the length of a batch's header: the sequence number of its first record, and the
// number of records.
const batchHeaderLen = 12

// Put implements leveldb.BatchReplay. It collects the records under SyncRecordKey.
func (s *journalScan) Put(key, value []byte) {
	if len(value) == 16 && string(key) == SyncRecordKey {
		journal := int64(binary.BigEndian.Uint64(value))
		s.syncedBytes[journal] = int64(binary.BigEndian.Uint64(value[8:]))
	}
}

// Delete implements leveldb.BatchReplay.
func (s *journalScan) Delete([]byte) {}
