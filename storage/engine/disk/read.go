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

// Open opens a file for goleveldb. It reports a missing table and an invalid table footer as
// damage, which goleveldb itself would not.
func (d *Disk) Open(fd storage.FileDesc) (storage.Reader, error) {
	return d.openAs(fd, d.blind && fd.Type != storage.TypeTable)
}

// LimitJournal makes Open end a journal after size bytes.
func (d *Disk) LimitJournal(fd storage.FileDesc, size int64) { d.journalLimits[fd] = size }

// ReadBlind treats unreadable parts of files as damage. It applies to journals, manifests and
// OpenForRepair, and must be called first.
func (d *Disk) ReadBlind() { d.blind = true }

// OpenForRepair opens a table in order to rewrite it without its damaged parts.
func (d *Disk) OpenForRepair(fd storage.FileDesc) (storage.Reader, error) {
	return d.openAs(fd, d.blind)
}

// Replace replaces a file. It keeps the old one under another name if that could not be read
// completely.
func (d *Disk) Replace(fd, by storage.FileDesc) error {
	if d.wasUnread(fd) {
		if err := d.Keep(fd); err != nil {
			return err
		}
	}
	return d.Rename(by, fd)
}

// openAs opens a file. If blind is set, unreadable parts count as damage.
func (d *Disk) openAs(fd storage.FileDesc, blind bool) (storage.Reader, error) {
	r, err := d.Storage.Open(fd)
	if fd.Type == storage.TypeTable && errors.Is(err, fs.ErrNotExist) {
		return nil, lderrors.NewErrCorrupted(fd, err)
	}
	if err != nil {
		return nil, err
	}
	if !blind {
		r = reader{r, d, fd}
	} else if r, err = d.openBlind(fd, r); err != nil {
		return nil, err
	}
	if size, cut := d.journalLimits[fd]; cut {
		r = sections{io.NewSectionReader(r, 0, size), r}
	}
	if fd.Type != storage.TypeTable {
		return r, nil
	}
	if _, _, err := ReadFooter(fd, r); err != nil {
		if cerr := r.Close(); cerr != nil {
			// goleveldb needs the type of err
			d.Log(fmt.Sprintf("close %s: %v", fd, cerr))
		}
		return nil, err
	}
	return r, nil
}

// ReadError reports a part of a file that cannot be read.
type ReadError struct {
	FD       storage.FileDesc
	Off, Len int64
	error
}

// Unwrap returns the underlying error.
func (e *ReadError) Unwrap() error { return e.error }

// reader reports failed reads by goleveldb.
type reader struct {
	storage.Reader
	d  *Disk
	fd storage.FileDesc
}

func (r reader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	return n, r.failed(0, len(p), err)
}

func (r reader) ReadAt(p []byte, off int64) (int, error) {
	place := r.d.reads.begin()
	n, err := r.Reader.ReadAt(p, off)
	r.d.reads.end(place)
	return n, r.failed(off, len(p), err)
}

func (r reader) failed(off int64, size int, err error) error {
	if !errors.Is(err, syscall.EIO) {
		return err
	}
	failed := &ReadError{r.fd, off, int64(size), err}
	select {
	case r.d.Unreadable <- failed:
	default: // another failed read is being retried; this one will recur
	}
	return failed
}

// blind returns zeros for unreadable parts of a file, which no checksum matches.
type blind struct {
	storage.Reader
	met func()
}

func (b blind) ReadAt(p []byte, off int64) (int, error) {
	n, err := b.Reader.ReadAt(p, off)
	if errors.Is(err, syscall.EIO) {
		b.met()
		clear(p)
		return len(p), nil
	}
	return n, err
}

// sections uses only ReadAt of the underlying file.
type sections struct {
	*io.SectionReader
	io.Closer
}

// openBlind opens a file whose unreadable parts count as damage. Remove will keep such a file.
func (d *Disk) openBlind(fd storage.FileDesc, r storage.Reader) (storage.Reader, error) {
	size, err := r.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, errors.Join(err, r.Close())
	}
	met := func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.unread[fd] = true
	}
	return sections{io.NewSectionReader(blind{r, met}, 0, size), r}, nil
}

func (d *Disk) wasUnread(fd storage.FileDesc) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.unread[fd]
}

// Keep removes a file from the database but leaves it on disk under another name. A later file with
// the same number is not kept, because it would overwrite this one.
func (d *Disk) Keep(fd storage.FileDesc) error {
	d.mu.Lock()
	delete(d.unread, fd)
	d.mu.Unlock()
	return errors.Join(d.Storage.Rename(fd, KeptAs(fd)), d.syncDir())
}

// KeptAs returns the name under which Keep stores a file. goleveldb ignores such files.
func KeptAs(fd storage.FileDesc) storage.FileDesc {
	return storage.FileDesc{Type: storage.TypeTemp, Num: fd.Num}
}
