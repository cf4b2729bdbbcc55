package storage

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/storage/engine/directory"
	"github.com/rondodb/rondo/storage/engine/disk"
	"github.com/rondodb/rondo/storage/engine/recovery"
	"github.com/rondodb/rondo/storage/record"
)

// After a failed or full disk, a restart is enough: nothing is salvaged, and no group becomes
// recovering.
func TestFailedDiskNeedsOnlyRestart(t *testing.T) {
	for name, c := range map[string]struct {
		fail  func(d *memdisk.Disk)
		cause ReopenCause
	}{
		"fsync fails": {func(d *memdisk.Disk) { d.FailSync(storage.TypeJournal, 1) }, DiskFailed},
		"no space": {func(d *memdisk.Disk) {
			d.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
				if op == memdisk.OpWrite && fd.Type == storage.TypeJournal {
					return syscall.ENOSPC
				}
				return nil
			})
		}, DiskFull},
		"no quota": {func(d *memdisk.Disk) {
			d.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
				if op == memdisk.OpWrite && fd.Type == storage.TypeJournal {
					return syscall.EDQUOT
				}
				return nil
			})
		}, DiskFull},
	} {
		t.Run(name, func(t *testing.T) {
			live := memdisk.New()
			cfg := small(t, live)
			s := mustOpen(t, cfg)
			mustPut(t, s, testKey(1), "safe")
			require.NoError(t, wait(s))
			c.fail(live)
			_, err := put(s, testKey(2), "lost")
			err = errors.Join(err, wait(s))
			require.ErrorIs(t, err, ErrFailed, "write")
			b := brokenBy(t, s)
			assert.Equal(t, c.cause, b.Cause)
			assert.ErrorIs(t, b, ErrFailed)
			assert.Error(t, s.Close(), "closed without an error")
			cfg.Backend = live.Clone()
			s = mustOpen(t, cfg)
			defer mustClose(t, s)
			wantValues(t, s, testKey(1), "safe")
			assert.False(t, reportsLoss(t, s), "the store must not report a loss")
			assert.Nil(t, s.Recovery().RecoveringGroups())
			select {
			case err := <-s.Broken():
				t.Errorf("told again: %v", err)
			default:
			}
		})
	}
}

// A compaction may detect corruption in data that is never read. The store reports it without
// waiting for a write to fail.
func TestCorruptionFoundByCompaction(t *testing.T) {
	live := memdisk.New()
	cfg := small(t, live)
	s := mustOpen(t, cfg)
	for i := range 60 {
		mustPut(t, s, testKey(i), strings.Repeat("x", 500))
	}
	for _, fd := range live.Files() {
		if fd.Type == storage.TypeTable {
			live.Rot(fd, func(b []byte) {
				if len(b) > 0 { // not a table that a flush is only beginning
					b[len(b)/4] ^= 1
				}
			})
		}
	}
	deadline := time.Now().Add(time.Minute)
	for i := 0; !s.db.failure.reported.Load(); i++ {
		_, err := put(s, testKey(i), strings.Repeat("y", 500))
		if err != nil && !recovery.IsCorruption(err) {
			require.ErrorIs(t, err, ErrFailed)
		}
		if time.Now().After(deadline) {
			t.Fatal("nothing was told")
		}
	}
	assert.Equal(t, Corruption, brokenBy(t, s).Cause)
	if err := s.Close(); err != nil {
		t.Log(err)
	}
	healed := mustOpen(t, cfg)
	defer mustClose(t, healed)
	healed.db.background.Wait()
	assert.True(t, reportsLoss(t, healed), "the loss is not told")
	for i := range 60 {
		mustGet(t, healed, testKey(i))
	}
}

// A background task detects corruption before Open has returned. The finding stays on record, and
// the next start salvages.
func TestCorruptionFoundWhileOpening(t *testing.T) {
	live := memdisk.New()
	cfg := small(t, live)
	s := mustOpen(t, cfg)
	s.db.background.Wait()
	require.NoError(t, s.db.Put(record.AppendHintKey(nil, "n2", testKey(1)), []byte("cut"), nil))
	mustClose(t, s)
	unclean(t, cfg.Dir)
	delayed := false
	remove := live.Inject(func(memdisk.Op, storage.FileDesc) error {
		// Open loads the indexes after it has started to count the hints.
		if strings.Contains(string(debug.Stack()), "(*FieldIndexes).load(") {
			delayed = true
			for range 5000 {
				if identityOf(t, cfg.Dir).Salvage != nil {
					break
				}
				time.Sleep(time.Millisecond)
			}
		}
		return nil
	})
	s = mustOpen(t, cfg)
	remove()
	require.True(t, delayed, "Open must wait for the finding")
	brokenBy(t, s)
	mustClose(t, s)
	s = mustOpen(t, cfg)
	defer mustClose(t, s)
	assert.True(t, reportsLoss(t, s), "the damage was not noted")
}

// goleveldb never shortens its manifest while it is open, so the store asks to be reopened in time.
func TestLongManifest(t *testing.T) {
	live := memdisk.New()
	cfg := small(t, live)
	s := mustOpen(t, cfg)
	fillToDamage(t, s)
	s.db.reportFailure(disk.ErrLongManifest)
	assert.Equal(t, LongManifest, brokenBy(t, s).Cause)
	assert.NoError(t, s.Healthy())
	mustClose(t, s)
	before := s.Incarnation()
	s = mustOpen(t, cfg)
	defer mustClose(t, s)
	assert.Equal(t, before, s.Incarnation())
}

// A transient I/O error fails the read and nothing else: it is not corruption, and causes no reopen
// or recovery.
func TestTransientReadError(t *testing.T) {
	live := memdisk.New()
	cfg := small(t, live)
	s := mustOpen(t, cfg)
	fillToDamage(t, s)
	bad := func(op memdisk.Op, fd storage.FileDesc) error {
		if op == memdisk.OpRead {
			return fmt.Errorf("read: %w", syscall.EIO)
		}
		return nil
	}
	remove := live.Inject(bad)
	_, _, err := s.Get(testKey(8))
	require.ErrorIs(t, err, syscall.EIO, "read")
	assert.NotErrorIs(t, err, ErrCorrupt, "read")
	if err := s.Close(); err != nil {
		t.Log(err) // a compaction could not read either
	}
	_, err = Open(cfg)
	assert.ErrorIs(t, err, syscall.EIO, "open")
	remove()
	s = mustOpen(t, cfg)
	defer mustClose(t, s)
	found, err := readDamaged(t, s)
	require.NoError(t, err)
	assert.Equal(t, allContents, found)
	assert.False(t, reportsLoss(t, s), "the store must not report a loss")
}

// Data that is unreadable for many minutes is dropped, so that a bad sector does not stop the
// store. The file is quarantined, and merged once it is readable.
func TestPersistentReadError(t *testing.T) {
	for _, types := range []storage.FileType{
		storage.TypeTable, storage.TypeJournal, storage.TypeManifest,
	} {
		t.Run(types.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				live := memdisk.New()
				cfg := small(t, live)
				s := mustOpen(t, cfg)
				fillToDamage(t, s)
				mustClose(t, s)
				var bad []storage.FileDesc
				for _, fd := range live.Files() {
					if fd.Type == types {
						bad = append(bad, fd, disk.QuarantineName(fd))
					}
				}
				remove := live.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
					if op == memdisk.OpRead && slices.Contains(bad, fd) {
						return syscall.EIO
					}
					return nil
				})
				defer time.Sleep(2 * time.Second) // goleveldb has goroutines that end later
				var err error
				for began := time.Now(); ; time.Sleep(10 * time.Second) { // as a node does
					s, err = Open(cfg)
					if err == nil {
						// the dropped data may be that metadata record
						require.NoError(t, s.SetPartitions(testPartitions))
						_, err = readDamaged(t, s)
						if s.Stats().DataLoss != "" {
							break
						}
						t.Log(err)
						brokenBy(t, s)
						mustClose(t, s)
					}
					require.LessOrEqual(t, time.Since(began), 2*directory.UnreadableFor, "the unreadable file must be skipped by now: %v", err)
				}
				assert.NoError(t, err)
				remove()
				time.Sleep(2 * maxQuarantineDelay)
				found, err := readDamaged(t, s)
				require.NoError(t, err)
				if types != storage.TypeJournal {
					assert.Equal(t, damageKeys, found.objects)
					assert.Equal(t, damageHints, found.kept)
				}
				mustClose(t, s)
			})
		})
	}
}

// Two starts that fail briefly an hour apart do not mean that the disk was unreadable for an hour.
func TestIntermittentReadErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memdisk.New()
		cfg := small(t, disk)
		s := mustOpen(t, cfg)
		fillToDamage(t, s)
		mustClose(t, s)
		for range 2 {
			remove := disk.Inject(func(op memdisk.Op, _ storage.FileDesc) error {
				if op == memdisk.OpRead {
					return syscall.EIO
				}
				return nil
			})
			_, err := Open(cfg)
			assert.ErrorIs(t, err, syscall.EIO, "open")
			remove()
			time.Sleep(time.Hour)
		}
		s = mustOpen(t, cfg)
		defer time.Sleep(2 * time.Second) // goleveldb has goroutines that end later
		defer mustClose(t, s)
		assert.False(t, reportsLoss(t, s), "it takes what it could not read for damaged")
	})
}

// The process is suspended for an hour between two reads, like a virtual machine whose disk is
// migrated. That hour does not count as time spent retrying.
func TestReadErrorDuringSuspend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		live := memdisk.New()
		cfg := small(t, live)
		s := mustOpen(t, cfg)
		fillToDamage(t, s)
		time.Sleep(time.Minute) // until nothing is compacted
		s.ReadSize(testKey(1))  // opens the table, so that the read of the object gets the error
		var first, again atomic.Bool
		defer live.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
			switch {
			case op != memdisk.OpRead || fd.Type != storage.TypeTable:
				return nil
			case !strings.Contains(string(debug.Stack()), "retryFailedRead"):
				if first.Swap(true) {
					return nil
				}
			case again.Swap(true):
				return nil
			default:
				time.Sleep(time.Hour)
			}
			return syscall.EIO
		})()
		_, _, err := s.Get(testKey(1))
		assert.ErrorIs(t, err, syscall.EIO, "read")
		time.Sleep(2 * time.Hour)
		assert.True(t, again.Load(), "nobody has tried again")
		assert.False(t, s.db.failure.reported.Load(), "it takes what it could not read for damaged")
		mustClose(t, s)
		time.Sleep(2 * time.Second) // goleveldb has goroutines that end later
	})
}

// badSector is a disk on which one byte cannot be read.
type badSector struct {
	mu sync.Mutex // guards file and at
	*memdisk.Disk
	file storage.FileDesc
	at   int64
}

type badReader struct {
	storage.Reader
	disk *badSector
	file storage.FileDesc
}

func (d *badSector) Open(fd storage.FileDesc) (storage.Reader, error) {
	r, err := d.Disk.Open(fd)
	return badReader{r, d, fd}, err
}

// Rename frees the name of the file, which a replacement then takes.
func (d *badSector) Rename(from, to storage.FileDesc) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if from == d.file {
		d.file = storage.FileDesc{}
	}
	return d.Disk.Rename(from, to)
}

func (r badReader) ReadAt(p []byte, off int64) (int, error) {
	d := r.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if r.file == d.file && off <= d.at && d.at < off+int64(len(p)) {
		return 0, syscall.EIO
	}
	return r.Reader.ReadAt(p, off)
}

// Each retry reads the whole failed range, so it hits a bad sector in the middle again.
func TestUnreadableMiddleOfABlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := &badSector{Disk: memdisk.New()}
		cfg := small(t, disk.Disk)
		cfg.Backend = disk
		s := mustOpen(t, cfg)
		noise := make([]byte, 1<<20) // is not compressed
		rand.Read(noise)
		mustPut(t, s, testKey(1), string(noise))
		mustPut(t, s, testKey(2), "v")
		mustClose(t, s)
		s = mustOpen(t, cfg) // the journal becomes a table
		defer time.Sleep(2 * time.Second)
		defer func() { mustClose(t, s) }()
		tables, err := disk.List(storage.TypeTable)
		require.NoError(t, err)
		for _, fd := range tables {
			size, err := s.db.disk.FileSize(fd)
			require.NoError(t, err)
			if size > 1<<19 {
				disk.mu.Lock()
				disk.file, disk.at = fd, size/2
				disk.mu.Unlock()
			}
		}
		_, _, err = s.Get(testKey(1))
		require.ErrorIs(t, err, syscall.EIO, "read")
		time.Sleep(2 * directory.UnreadableFor)
		assert.Equal(t, Corruption, brokenBy(t, s).Cause)
		mustClose(t, s)
		s = mustOpen(t, cfg)
		mustGet(t, s, testKey(2))
		assert.NotEmpty(t, s.Stats().DataLoss, "nothing was left out")
		// the file has another name now, under which all of it can be read
		time.Sleep(2 * maxQuarantineDelay)
		assert.GreaterOrEqual(t, len(mustGet(t, s, testKey(1))), len(noise), "bytes an hour later")
	})
}

// A quarantined file is merged completely, even if some of its objects were garbage collected
// meanwhile.
func TestQuarantinedFileWithCollectedObjects(t *testing.T) {
	before, now := memdisk.New(), memdisk.New()
	s := mustOpen(t, small(t, before))
	fillToDamage(t, s)
	mustClose(t, s)
	tables, err := before.List(storage.TypeTable)
	require.NoError(t, err)
	s = mustOpen(t, small(t, now))
	defer mustClose(t, s)
	collected := groupOf(s, testKey(0))
	collect(t, s, collected, 1000)
	for _, fd := range tables {
		from, err := before.Open(fd)
		require.NoError(t, err)
		to, err := now.Create(disk.QuarantineName(fd))
		if err == nil {
			_, err = io.Copy(to, from)
		}
		require.NoError(t, err)
		_, err = s.mergeQuarantinedFile(disk.QuarantineName(fd))
		assert.NoError(t, err)
	}
	merged := 0
	for i := range damageKeys {
		if there := !stored(t, s, testKey(i)).Empty(); there &&
			s.groups.groupOf(testKey(i)) == collected[0] {
			t.Errorf("key %d was collected, and is back", i)
		} else if there {
			merged++
		}
	}
	assert.GreaterOrEqual(t, merged, damageKeys/2, "keys merged")
}

// An invalid object from another node does not count as corruption of this store.
func TestInvalidInputIsNotCorruption(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	for what, err := range map[string]error{
		"merge": s.Merge(testKey(1), []byte("nonsense")),
		"hint":  s.Hints().AddHint(damageTarget, testKey(1), []byte("nonsense")),
	} {
		require.Error(t, err, what)
		assert.False(t, recovery.IsCorruption(err), "%s: %v must not count as corruption", what, err)
	}
	if s.db.failure.reported.Load() {
		t.Errorf("told %v", <-s.Broken())
	}
}
