package disk

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"syscall"

	lderrors "github.com/syndtr/goleveldb/leveldb/errors"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

// Open opens a file for goleveldb. Unlike goleveldb, it reports a missing table and an invalid table
// footer as corruption.
func (d *Disk) Open(fd storage.FileDesc) (storage.Reader, error) {
	return d.openFile(fd, d.zeroUnreadable && fd.Type != storage.TypeTable)
}

// LimitJournalRead makes Open read only the first size bytes of a journal. It must be called before the
// database is opened.
func (d *Disk) LimitJournalRead(fd storage.FileDesc, size int64) { d.journalLimits[fd] = size }

// TreatUnreadableAsCorrupt makes unreadable parts of files fail their checksums instead of causing a
// ReadError. It applies to journals, manifests and OpenForRepair, and must be called before any file
// is opened.
func (d *Disk) TreatUnreadableAsCorrupt() { d.zeroUnreadable = true }

// OpenForRepair opens a table in order to rewrite it without its corrupt blocks.
func (d *Disk) OpenForRepair(fd storage.FileDesc) (storage.Reader, error) {
	return d.openFile(fd, d.zeroUnreadable)
}

// Replace replaces a file. It quarantines the old one if that could not be read completely.
func (d *Disk) Replace(fd, replacement storage.FileDesc) error {
	if d.wasPartlyUnreadable(fd) {
		if err := d.Quarantine(fd); err != nil {
			return err
		}
	}
	return d.Rename(replacement, fd)
}

// openFile opens a file. If zeroUnreadable is set, unreadable parts read as zeros.
func (d *Disk) openFile(fd storage.FileDesc, zeroUnreadable bool) (storage.Reader, error) {
	r, err := d.Storage.Open(fd)
	if fd.Type == storage.TypeTable && errors.Is(err, fs.ErrNotExist) {
		return nil, lderrors.NewErrCorrupted(fd, err)
	}
	if err != nil {
		return nil, err
	}

	if zeroUnreadable {
		r, err = d.openZeroFilling(fd, r)
		if err != nil {
			return nil, err
		}
	} else {
		r = monitoredReader{r, d, fd}
	}
	if size, limited := d.journalLimits[fd]; limited {
		r = sectionFile{io.NewSectionReader(r, 0, size), r}
	}
	if fd.Type != storage.TypeTable {
		return r, nil
	}

	if _, _, err := ReadFooter(fd, r); err != nil {
		// Do not join the errors, because goleveldb inspects the type of err.
		if closeErr := r.Close(); closeErr != nil {
			d.Log(fmt.Sprintf("close %s: %v", fd, closeErr))
		}
		return nil, err
	}
	return r, nil
}

// ReadError reports a part of a file that cannot be read because of an I/O error (EIO).
type ReadError struct {
	FD  storage.FileDesc
	Off int64 // offset in bytes; 0 for a sequential read
	Len int64 // length in bytes
	err error
}

// Error returns the message of the underlying error.
func (e *ReadError) Error() string { return e.err.Error() }

// Unwrap returns the underlying error.
func (e *ReadError) Unwrap() error { return e.err }

// monitoredReader reports the I/O errors and stalls of a file's reads to its Disk.
type monitoredReader struct {
	storage.Reader
	disk *Disk
	fd   storage.FileDesc
}

func (r monitoredReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	return n, r.reportIOError(0, len(p), err)
}

func (r monitoredReader) ReadAt(p []byte, off int64) (int, error) {
	slot := r.disk.readOps.begin()
	n, err := r.Reader.ReadAt(p, off)
	r.disk.readOps.end(slot)
	return n, r.reportIOError(off, len(p), err)
}

func (r monitoredReader) reportIOError(off int64, size int, err error) error {
	if !errors.Is(err, syscall.EIO) {
		return err
	}
	failed := &ReadError{r.fd, off, int64(size), err}
	select {
	case r.disk.Unreadable <- failed:
	default: // another failed read is being retried; this one will recur
	}
	return failed
}

// zeroFillingReader returns zeros for unreadable parts of a file, which match no checksum.
type zeroFillingReader struct {
	storage.Reader
	onUnreadable func()
}

func (b zeroFillingReader) ReadAt(p []byte, off int64) (int, error) {
	n, err := b.Reader.ReadAt(p, off)
	if errors.Is(err, syscall.EIO) {
		b.onUnreadable()
		clear(p)
		return len(p), nil
	}
	return n, err
}

// sectionFile is a storage.Reader that uses only ReadAt of the underlying file.
type sectionFile struct {
	*io.SectionReader
	io.Closer
}

// openZeroFilling wraps a file in a zeroFillingReader. If a read fails, Remove and Replace will
// quarantine the file.
func (d *Disk) openZeroFilling(fd storage.FileDesc, r storage.Reader) (storage.Reader, error) {
	size, err := r.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, errors.Join(err, r.Close())
	}
	onUnreadable := func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.partlyUnreadable[fd] = true
	}
	return sectionFile{io.NewSectionReader(zeroFillingReader{r, onUnreadable}, 0, size), r}, nil
}

func (d *Disk) wasPartlyUnreadable(fd storage.FileDesc) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.partlyUnreadable[fd]
}

// Quarantine removes a file from the database but leaves it on disk under QuarantineName. A later file
// with the same number is not quarantined automatically, because it would overwrite this one.
func (d *Disk) Quarantine(fd storage.FileDesc) error {
	d.mu.Lock()
	delete(d.partlyUnreadable, fd)
	d.mu.Unlock()
	return errors.Join(d.Storage.Rename(fd, QuarantineName(fd)), d.syncDir())
}

// QuarantineName returns the name of a quarantined file. goleveldb ignores such files.
func QuarantineName(fd storage.FileDesc) storage.FileDesc {
	return storage.FileDesc{Type: storage.TypeTemp, Num: fd.Num}
}
