package disk

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"

	"github.com/syndtr/goleveldb/leveldb/comparer"
	leveljournal "github.com/syndtr/goleveldb/leveldb/journal"
)

// ManifestEdit is one record of a manifest (a VersionEdit in LevelDB). It adds and removes tables.
type ManifestEdit struct {
	// Snapshot means that the record is the first of its manifest, so Added lists all tables. It is
	// set only for Disk.OnManifestEdit.
	Snapshot bool

	Journal      int64   // all earlier journals have been flushed to tables; 0 if unchanged
	LastSequence uint64  // at least the last sequence number before that journal
	Removed      []Table // only Level and Number are set
	Added        []Table // a table that moves to another level is both removed and added
}

// Table describes a table in a manifest.
type Table struct {
	Level  int
	Number int64  // file number
	Size   int64  // in bytes
	First  []byte // smallest internal key; see UserKey
	Last   []byte // largest internal key
}

// UserKey returns the key in one of goleveldb's internal keys. These end with eight bytes,
// little-endian: a sequence number times 256, plus 1 for a value or 0 for a deletion.
func UserKey(internalKey []byte) []byte { return internalKey[:max(0, len(internalKey)-8)] }

// Field numbers in the records of a manifest.
const (
	fieldComparer    = 1
	fieldJournal     = 2
	fieldNextFile    = 3
	fieldSequence    = 4
	fieldCompaction  = 5
	fieldDelTable    = 6
	fieldAddTable    = 7
	fieldPrevJournal = 9
)

var errBadEdit = errors.New("invalid record of a manifest")

// ParseManifestEdit parses a record of a manifest. The keys of the result alias b. ok is false if the
// record is invalid or truncated.
func ParseManifestEdit(record []byte) (edit ManifestEdit, ok bool) {
	ok = true
	number := func() uint64 {
		n, size := binary.Uvarint(record)
		ok = ok && size > 0
		record = record[max(0, size):]
		return n
	}
	bytesField := func() (s []byte) {
		n := number()
		ok = ok && n <= uint64(len(record))
		if ok {
			s = record[:n]
			record = record[n:]
		}
		return s
	}
	for ok && len(record) > 0 {
		switch number() {
		case fieldJournal:
			edit.Journal = int64(number())
		case fieldComparer:
			bytesField()
		case fieldSequence:
			edit.LastSequence = number()
		case fieldNextFile, fieldPrevJournal:
			number()
		case fieldCompaction:
			number()
			bytesField()
		case fieldDelTable:
			edit.Removed = append(edit.Removed, Table{Level: int(number()), Number: int64(number())})
		case fieldAddTable:
			edit.Added = append(edit.Added, Table{
				Level:  int(number()),
				Number: int64(number()),
				Size:   int64(number()),
				First:  bytesField(),
				Last:   bytesField(),
			})
		default:
			ok = false
		}
	}
	return edit, ok
}

// EncodeSnapshot returns the edit as the first record of a manifest, which removes no tables. goleveldb
// will number new files from nextFile on.
func (e ManifestEdit) EncodeSnapshot(nextFile int64) (record []byte) {
	numbers := func(values ...uint64) {
		for _, n := range values {
			record = binary.AppendUvarint(record, n)
		}
	}
	bytesField := func(s []byte) {
		numbers(uint64(len(s)))
		record = append(record, s...)
	}
	numbers(fieldComparer)
	bytesField([]byte(comparer.DefaultComparer.Name()))
	numbers(fieldJournal, uint64(e.Journal), fieldNextFile, uint64(nextFile), fieldSequence, e.LastSequence)
	for _, t := range e.Added {
		numbers(fieldAddTable, uint64(t.Level), uint64(t.Number), uint64(t.Size))
		bytesField(t.First)
		bytesField(t.Last)
	}
	return record
}

// OnManifestEdit registers a function that receives each record that goleveldb appends to a
// manifest. The calls are sequential, and happen when the record is synced: the tables that it adds
// are complete, and those that it removes still exist. If a record cannot be parsed, the disk
// fails. OnManifestEdit must be called before the database is opened.
func (d *Disk) OnManifestEdit(onEdit func(ManifestEdit)) { d.onEdit = onEdit }

// framingBlock is the size of the blocks into which goleveldb divides journals and manifests.
const framingBlock = 32 << 10

// manifestFile is a manifest that is being written. goleveldb writes one record at a time, and syncs
// each.
type manifestFile struct {
	file
	tail       []byte // the file's contents from the start of the block in which the next record begins
	hasRecords bool
}

func (f *manifestFile) Write(p []byte) (int, error) {
	if err := f.disk.Failure(); err != nil {
		return 0, err
	}

	// Sync the directory before a record refers to new tables. goleveldb commits one record at a time,
	// so no other record can refer to them first.
	newTableBytes := f.disk.uncommittedTableBytes.Swap(0)
	if newTableBytes > 0 {
		if err := f.disk.fsync(&f.disk.otherSyncs, "sync directory", f.disk.syncDir); err != nil {
			return 0, err
		}
	}

	n, err := f.Writer.Write(p)
	f.tail = append(f.tail, p[:n]...)
	if err != nil {
		return n, f.disk.recordWriteFailure(f.fd, err) // goleveldb never writes to this manifest again
	}
	total := f.disk.manifestBytes.Add(int64(n))
	if total > maxManifestBytes {
		f.disk.report(ErrLongManifest)
	}
	return n, nil
}

func (f *manifestFile) Sync() error {
	if err := f.file.Sync(); err != nil || f.disk.onEdit == nil {
		return err
	}
	edit, err := lastEdit(f.tail)
	if err != nil { // otherwise lookups would use tables that are out of date
		return f.disk.RecordFailure("parse "+f.fd.String(), err)
	}
	edit.Snapshot = !f.hasRecords
	f.hasRecords = true
	f.tail = bytes.Clone(f.tail[len(f.tail)/framingBlock*framingBlock:])
	f.disk.onEdit(edit)
	return nil
}

// lastEdit returns the last record in a part of a manifest that begins at a block boundary. The
// reader skips the end of a record that began before that.
func lastEdit(blocks []byte) (ManifestEdit, error) {
	records := leveljournal.NewReader(bytes.NewReader(blocks), nil, false, true)
	var last []byte
	for {
		record, err := records.Next()
		if err == io.EOF {
			break
		}
		if err != nil {
			return ManifestEdit{}, err
		}
		last, err = io.ReadAll(record)
		if err != nil {
			return ManifestEdit{}, err
		}
	}

	edit, ok := ParseManifestEdit(last)
	if !ok || len(last) == 0 {
		return ManifestEdit{}, errBadEdit
	}
	return edit, nil
}
