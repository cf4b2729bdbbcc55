package recovery

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	leveljournal "github.com/syndtr/goleveldb/leveldb/journal"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/table"

	"github.com/rondodb/rondo/storage/engine/disk"
)

// rebuildManifest writes a manifest for the existing tables, which must be free of corruption. It changes
// no other file, and the manifest takes effect in one atomic step at the end.
//
// goleveldb's own Recover would put all tables on level 0. They would then be compacted at once, which
// needs as much free space as there is data.
func rebuildManifest(d *disk.Disk, options *opt.Options) error {
	files, err := d.List(storage.TypeAll)
	if err != nil {
		return fmt.Errorf("list files: %w", err)
	}
	var edit disk.ManifestEdit
	var tables []*foundTable
	manifestFD := storage.FileDesc{Type: storage.TypeManifest, Num: 1}
	slices.SortFunc(files, func(a, b storage.FileDesc) int { return cmp.Compare(a.Num, b.Num) })
	for _, fd := range files {
		manifestFD.Num = max(manifestFD.Num, fd.Num&^RepairFlag+1)
		switch fd.Type {
		case storage.TypeJournal: // goleveldb skips the records up to LastSequence
			edit.Journal = cmp.Or(edit.Journal, fd.Num)
		case storage.TypeTable:
			tables = append(tables, &foundTable{Table: disk.Table{Number: fd.Num}, hides: map[*foundTable]bool{}})
		}
	}

	edit.LastSequence, err = compareTables(d, tables)
	if err != nil {
		return err
	}
	edit.Added = assignLevels(tables, options)
	if err := writeManifest(d, manifestFD, edit.EncodeSnapshot(manifestFD.Num+1)); err != nil {
		return fmt.Errorf("write %s: %w", manifestFD, err)
	}
	return d.SetMeta(manifestFD)
}

// writeManifest writes and syncs a manifest with one record.
func writeManifest(d *disk.Disk, fd storage.FileDesc, record []byte) (err error) {
	file, err := d.Create(fd)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()

	records := leveljournal.NewWriter(file)
	w, err := records.Next()
	if err != nil {
		return err
	}
	if _, err := w.Write(record); err != nil {
		return err
	}
	if err := records.Close(); err != nil {
		return err
	}
	return file.Sync()
}

// foundTable is a table whose level is unknown.
type foundTable struct {
	disk.Table
	isNeeded bool                 // it supplies the newest record of some key
	hides    map[*foundTable]bool // the tables with older records of those keys

	records iterator.Iterator // nil unless the table is open
	file    storage.Reader
}

// open opens the table at its first record, and sets Size and First. First is nil if there is none.
func (t *foundTable) open(d *disk.Disk) (err error) {
	fd := storage.FileDesc{Type: storage.TypeTable, Num: t.Number}
	t.Size, err = d.FileSize(fd)
	if err != nil {
		return err
	}
	t.file, err = d.Open(fd)
	if err != nil {
		return err
	}
	reader, err := table.NewReader(t.file, t.Size, fd, nil, nil, &opt.Options{Comparer: internalKeyComparer{}})
	if err != nil {
		return errors.Join(err, t.file.Close())
	}
	t.records = reader.NewIterator(nil, nil)
	if !t.records.First() {
		return t.close()
	}
	t.First = bytes.Clone(t.records.Key())
	return nil
}

// skip moves past all records of a key, and closes the table after its last record.
func (t *foundTable) skip(key []byte) error {
	for bytes.Equal(disk.UserKey(t.records.Key()), key) {
		t.Last = append(t.Last[:0], t.records.Key()...)
		if !t.records.Next() {
			return t.close()
		}
	}
	return nil
}

// close closes the table if it is open. It also returns the error that has ended its records.
func (t *foundTable) close() error {
	if t.records == nil {
		return nil
	}
	err := t.records.Error()
	t.records.Release()
	t.records = nil
	return errors.Join(err, t.file.Close())
}

// compareTables reads all tables together, in the order of their keys, and fills in all their fields
// except Level. A table is open only while its range is being read. It returns the highest sequence number.
//
// Nothing less would do, because neither its file number nor the range of its sequence numbers tells
// whether a table has the newer record of a key.
func compareTables(d *disk.Disk, tables []*foundTable) (lastSequence uint64, err error) {
	defer func() {
		for _, t := range tables {
			err = errors.Join(err, t.close())
		}
	}()
	for _, t := range tables {
		if err := errors.Join(t.open(d), t.close()); err != nil {
			return 0, err
		}
	}
	waiting := slices.DeleteFunc(slices.Clone(tables), func(t *foundTable) bool { return t.First == nil })
	slices.SortFunc(waiting, func(a, b *foundTable) int { return internalKeyComparer{}.Compare(a.First, b.First) })

	var open []*foundTable
	var newest []byte // the internal key of the next key's newest record
	for len(open)+len(waiting) > 0 {
		var supplier *foundTable
		if len(open) > 0 {
			supplier = slices.MinFunc(open, byNextRecord)
			newest = append(newest[:0], supplier.records.Key()...)
		}
		key := disk.UserKey(newest)
		if supplier == nil || len(waiting) > 0 && bytes.Compare(disk.UserKey(waiting[0].First), key) <= 0 {
			if err := waiting[0].open(d); err != nil {
				return 0, err
			}
			open = append(open, waiting[0])
			waiting = waiting[1:]
			continue
		}

		supplier.isNeeded = true
		lastSequence = max(lastSequence, binary.LittleEndian.Uint64(newest[len(key):])>>8)
		for _, t := range open {
			next := t.records.Key()
			if bytes.Equal(disk.UserKey(next), key) && !bytes.Equal(next, newest) {
				supplier.hides[t] = true
			}
			if err := t.skip(key); err != nil {
				return 0, err
			}
		}
		open = slices.DeleteFunc(open, func(t *foundTable) bool { return t.records == nil })
	}
	return lastSequence, nil
}

// byNextRecord orders open tables. If an interrupted compaction has left a record in two of them, its
// output comes first.
func byNextRecord(a, b *foundTable) int {
	return cmp.Or(internalKeyComparer{}.Compare(a.records.Key(), b.records.Key()), cmp.Compare(b.Number, a.Number))
}
