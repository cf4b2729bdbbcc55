package disk

import (
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/pacing"
)

const (
	// maxDirtyBytes is how many dirty bytes trigger a sync of the journal, which limits the pause
	// when the journal is rotated.
	maxDirtyBytes = 8 << 20

	maxDropMessages  = 20       // see Disk.DroppedRecordMessages
	maxManifestBytes = 64 << 20 // see ErrLongManifest
)

// Disk is the storage.Storage to which goleveldb writes. It adds the fsyncs that goleveldb omits:
//
//   - It tracks how far each open journal is synced, so that one call can sync everything written.
//   - It syncs a journal before it creates the next one, and before it closes the journal. So no
//     record is lost while a later one survives.
//   - It syncs the directory when it first syncs a journal, and before a manifest refers to new
//     tables, because a file without a directory entry is lost in a crash.
//   - It records the first failure of an fsync, or of a write to a journal or manifest, and writes
//     nothing after that.
//
// Disk is safe for concurrent use, except for the methods that must be called before the database is
// opened.
type Disk struct {
	storage.Storage // the underlying files

	Rotated    chan struct{}   // signals each new journal; signals are coalesced
	Flushed    pacing.Signal   // notified at the end of each flush of a memtable
	Unreadable chan *ReadError // receives a failed read; others are dropped while it is full

	report          func(error)        // see New
	allowCompaction func(int64) error  // see New
	onEdit          func(ManifestEdit) // see OnManifestEdit
	isUrgent        func() bool        // see CompactAtFullSpeedIf
	syncDir         func() error
	commit          groupCommit

	// These are set before the database is opened.
	zeroUnreadable bool                       // see TreatUnreadableAsCorrupt
	journalLimits  map[storage.FileDesc]int64 // see LimitJournalRead

	mu               sync.Mutex                // guards the fields of this block
	openJournals     []*journal                // in order of creation
	journalSizes     map[int64]int64           // in bytes, by file number; 0 while a journal is open
	dropMessages     []string                  // see DroppedRecordMessages
	partlyUnreadable map[storage.FileDesc]bool // files in which zeroFillingReader met an I/O error

	serving        atomic.Bool // between StartGroupCommit and StopGroupCommit
	stopped        atomic.Bool // after StopGroupCommit
	syncUnrecorded atomic.Bool // see TakeSyncRecordDue
	failure        atomic.Pointer[error]
	readable       atomic.Bool // the failure is only a full disk, and earlier writes were synced

	activeWrites          atomic.Int64 // batches between BeginWrite and EndWrite
	finishedWrites        atomic.Int64 // calls of EndWrite
	journalOffset         atomic.Int64 // see JournalOffset
	newestJournal         atomic.Int64 // see NewestJournal
	uncommittedTableBytes atomic.Int64 // written to tables since the last manifest record
	manifestBytes         atomic.Int64 // written to manifests since the start

	filledDuringFlush atomic.Pointer[journal] // the newest journal; nil unless the previous memtable is being flushed

	journalSyncs histogram     // latency of fsyncs of journals
	otherSyncs   histogram     // latency of fsyncs of tables, manifests, the directory and probes
	journalOps   stallDetector // operations on journals; other fsyncs may be slow, and no request waits for them
	readOps      stallDetector // reads of tables

	probes atomic.Pointer[probeState] // nil from the success of a probe until the next one begins
}

// New returns a disk that stores its data in files. It calls report with the first failure, with
// corruption found by a compaction, and when the manifest grows too long. A compaction calls
// allowCompaction before it writes more bytes, and stops if that returns an error. Neither function
// may block.
func New(files storage.Storage, report func(error), allowCompaction func(bytes int64) error) *Disk {
	d := &Disk{
		Storage:          files,
		Rotated:          make(chan struct{}, 1),
		Flushed:          pacing.NewSignal(),
		Unreadable:       make(chan *ReadError, 1),
		report:           report,
		allowCompaction:  allowCompaction,
		isUrgent:         func() bool { return false },
		syncDir:          func() error { return nil },
		commit:           newGroupCommit(),
		journalLimits:    map[storage.FileDesc]int64{},
		journalSizes:     map[int64]int64{},
		partlyUnreadable: map[storage.FileDesc]bool{},
		journalOps:       stallDetector{origin: time.Now()},
		readOps:          stallDetector{origin: time.Now()},
	}
	if f, ok := files.(interface{ SyncDir() error }); ok { // in-memory storage needs no sync
		d.syncDir = f.SyncDir
	}
	return d
}

// Failure returns the first failure, or nil.
func (d *Disk) Failure() error {
	if p := d.failure.Load(); p != nil {
		return *p
	}
	return nil
}

// RecordFailure records a failure, unless there is an earlier one, and returns the first one.
func (d *Disk) RecordFailure(operation string, err error) error {
	err = fmt.Errorf("%w: %s: %w", ErrFailed, operation, err)
	if d.failure.CompareAndSwap(nil, &err) {
		d.report(err)
	}
	return d.Failure()
}

// recordWriteFailure records a failed write. If the disk is only full, it first syncs earlier
// writes, so that reads can continue.
func (d *Disk) recordWriteFailure(fd storage.FileDesc, err error) error {
	if IsFull(err) {
		if err := d.eachOpenJournal((*journal).Sync); err != nil {
			return err
		}
		d.readable.Store(true)
	}
	return d.RecordFailure("write "+fd.String(), err)
}

// fsync runs and times a sync, and records its failure. It does nothing if the disk has already
// failed.
func (d *Disk) fsync(latencies *histogram, operation string, sync func() error) error {
	if err := d.Failure(); err != nil {
		return err
	}
	start := time.Now()
	err := sync()
	latencies.observe(time.Since(start))
	if err != nil {
		return d.RecordFailure(operation, err)
	}
	return nil
}

// Create creates a file for goleveldb.
func (d *Disk) Create(fd storage.FileDesc) (storage.Writer, error) {
	if fd.Type == storage.TypeJournal {
		return d.createJournal(fd)
	}
	if err := d.Failure(); err != nil {
		return nil, err
	}

	// While the store is serving, a table is written either by a memtable flush or by a compaction.
	isCompaction := fd.Type == storage.TypeTable && d.serving.Load() && !d.isFlushingMemtable()
	if isCompaction {
		if err := d.allowCompaction(spaceCheckBytes); err != nil {
			return nil, err
		}
	}

	writer, err := d.Storage.Create(fd)
	if err != nil {
		return nil, fmt.Errorf("create %s: %w", fd, err)
	}
	switch fd.Type {
	case storage.TypeTable:
		return newTableFile(writer, d, fd, isCompaction), nil
	case storage.TypeManifest:
		return &manifestFile{file: file{Writer: writer, disk: d, fd: fd}}, nil
	}
	return &file{Writer: writer, disk: d, fd: fd}, nil
}

// createJournal syncs all earlier journals and creates a new one. It does not leave the sync to
// journal.Close, because here goleveldb holds only its write lock, so that readers need not wait.
func (d *Disk) createJournal(fd storage.FileDesc) (storage.Writer, error) {
	if d.stopped.Load() {
		return nil, ErrStopped
	}
	if err := d.Failure(); err != nil {
		return nil, err
	}
	if err := d.eachOpenJournal((*journal).syncFinal); err != nil {
		return nil, err
	}
	select {
	case d.Rotated <- struct{}{}:
	default:
	}

	slot := d.journalOps.begin()
	writer, err := d.Storage.Create(fd)
	d.journalOps.end(slot)
	if err != nil {
		return nil, fmt.Errorf("create %s: %w", fd, err)
	}
	created := &journal{disk: d, writer: writer, fd: fd}
	d.mu.Lock()
	d.openJournals = append(d.openJournals, created)
	d.journalSizes[fd.Num] = 0
	d.mu.Unlock()
	d.newestJournal.Store(fd.Num)

	// goleveldb has just woken its flushing goroutine, and next signals it without waiting. If that goroutine
	// has not run by then, the flush starts only when the new memtable is full.
	runtime.Gosched()
	return created, nil
}

// Remove deletes a file, or quarantines it if it could not be read completely.
func (d *Disk) Remove(fd storage.FileDesc) error {
	if fd.Type == storage.TypeJournal { // its memtable has been flushed
		d.filledDuringFlush.Store(nil)
		d.Flushed.Notify()
	}
	if err := d.Failure(); err != nil {
		return err
	}
	if d.wasPartlyUnreadable(fd) {
		return d.Quarantine(fd)
	}
	err := d.Storage.Remove(fd)
	if err == nil && fd.Type == storage.TypeJournal {
		d.mu.Lock()
		delete(d.journalSizes, fd.Num)
		d.mu.Unlock()
	}
	return err
}

// SetMeta makes a manifest the current one. Any error fails the disk, because it may come from an
// fsync.
func (d *Disk) SetMeta(fd storage.FileDesc) error {
	if err := d.Failure(); err != nil {
		return err
	}
	if err := d.Storage.SetMeta(fd); err != nil {
		return d.RecordFailure("name "+fd.String(), err)
	}
	return nil
}

// Log forwards goleveldb's log messages, without their keys. It records those about dropped records and the
// start of a flush, and reports those about corruption.
func (d *Disk) Log(message string) {
	if hasKeyRange := strings.Contains(message, `":"`); hasKeyRange {
		message, _, _ = strings.Cut(message, ` "`)
	}
	if strings.HasPrefix(message, "memdb@flush N") { // a new journal is no proof; see createJournal
		d.mu.Lock()
		if n := len(d.openJournals); n > 0 {
			d.filledDuringFlush.Store(d.openJournals[n-1])
		}
		d.mu.Unlock()
	}
	if strings.HasPrefix(message, "journal@drop") || strings.Contains(message, "(skipped)") {
		d.mu.Lock()
		if len(d.dropMessages) < maxDropMessages {
			d.dropMessages = append(d.dropMessages, message)
		}
		d.mu.Unlock()
	}
	d.Storage.Log(message)
	if strings.Contains(message, "(corruption detected)") {
		// goleveldb does not report this in any other way until the next write.
		d.report(fmt.Errorf("%w: detected by a compaction: %s", ErrCorrupt, message))
	}
}

// SyncAll syncs everything written to any journal before the call.
func (d *Disk) SyncAll() error {
	if err := d.eachOpenJournal((*journal).Sync); err != nil {
		return err
	}
	// A journal that was removed from the list meanwhile has been synced, or its failure was
	// recorded.
	return d.Failure()
}

// eachOpenJournal calls visit for the open journals, oldest first, until one call fails.
func (d *Disk) eachOpenJournal(visit func(*journal) error) error {
	var space [4]*journal
	d.mu.Lock()
	open := append(space[:0], d.openJournals...)
	d.mu.Unlock()
	for _, j := range open {
		if err := visit(j); err != nil {
			return err
		}
	}
	return nil
}

// IsSyncedAndHealthy reports whether all journals are synced and the disk has not failed.
func (d *Disk) IsSyncedAndHealthy() bool { return d.journalsSynced() && d.Failure() == nil }

// journalsSynced reports whether all journals are synced.
func (d *Disk) journalsSynced() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return !slices.ContainsFunc(d.openJournals, func(j *journal) bool {
		return j.written.Load() != j.synced.Load()
	})
}

// JournalBytes returns the total size of the journals.
func (d *Disk) JournalBytes() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	var total int64
	for _, size := range d.journalSizes {
		total += size
	}
	for _, j := range d.openJournals {
		total += j.written.Load()
	}
	return total
}

// isFlushingMemtable reports whether a memtable is being flushed. Until that ends, its journal
// exists beside the current one.
func (d *Disk) isFlushingMemtable() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.journalSizes) > 1
}

// BytesDuringFlush returns the size of the newest journal while the previous memtable is being flushed,
// and otherwise 0. It takes no lock.
func (d *Disk) BytesDuringFlush() int64 {
	if newest := d.filledDuringFlush.Load(); newest != nil {
		return newest.written.Load()
	}
	return 0
}

// DroppedRecordMessages returns the first of goleveldb's log messages about records that it dropped
// while opening.
func (d *Disk) DroppedRecordMessages() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.dropMessages)
}

// IsFullButReadable reports whether the disk has failed only because it is full, and all earlier
// writes are synced.
func (d *Disk) IsFullButReadable() bool { return d.readable.Load() && d.journalsSynced() }

// BeginWrite must be called before a batch is written to the database, and EndWrite afterwards. Table
// writers use the counts to decide whether they may pause; see tableFile.
func (d *Disk) BeginWrite() { d.activeWrites.Add(1) }

// EndWrite ends a write; see BeginWrite.
func (d *Disk) EndWrite() {
	d.activeWrites.Add(-1)
	d.finishedWrites.Add(1)
}

// NewestJournal returns the number of the newest journal. No record is in a later one.
func (d *Disk) NewestJournal() int64 { return d.newestJournal.Load() }

// JournalOffset returns how many bytes have been written to journals since the start.
func (d *Disk) JournalOffset() int64 { return d.journalOffset.Load() }

// UncommittedTableBytes returns the size of new tables that the manifest does not list yet.
func (d *Disk) UncommittedTableBytes() int64 { return d.uncommittedTableBytes.Load() }

// SyncLatencies returns the durations of fsyncs, for journals and for everything else.
func (d *Disk) SyncLatencies() (journals, others Histogram) {
	return d.journalSyncs.snapshot(), d.otherSyncs.snapshot()
}

// SyncedPosition returns the number of the newest journal and how many of its bytes are synced.
func (d *Disk) SyncedPosition() (journal, bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n := len(d.openJournals); n > 0 {
		return d.openJournals[n-1].fd.Num, d.openJournals[n-1].synced.Load()
	}
	return 0, 0
}

// TakeSyncRecordDue reports whether a journal was synced since the last call. The caller must then
// record how far; see recovery.PutSyncRecord.
func (d *Disk) TakeSyncRecordDue() bool {
	return d.syncUnrecorded.Load() && d.syncUnrecorded.Swap(false)
}

// FileSize returns the size of a file in bytes.
func (d *Disk) FileSize(fd storage.FileDesc) (int64, error) {
	r, err := d.Storage.Open(fd)
	if err != nil {
		return 0, fmt.Errorf("open %s: %w", fd, err)
	}
	size, err := r.Seek(0, io.SeekEnd)
	err = errors.Join(err, r.Close())
	if err != nil {
		return 0, fmt.Errorf("size of %s: %w", fd, err)
	}
	return size, nil
}
