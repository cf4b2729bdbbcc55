package directory

import (
	"errors"
	"fmt"
	"io/fs"
	mathrand "math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/rondodb/rondo/internal/atomicfile"
	"github.com/rondodb/rondo/storage/engine/disk"
)

// The files of a data directory, besides the database in db/.
const (
	lockName     = "LOCK"
	identityName = "node.json"
	tempSuffix   = ".tmp" // of a node.json that an earlier version did not finish
)

const (
	// Format is the version of everything that is stored in the directory. A build rejects later
	// formats, because it would mistake unknown data for corruption. Format 4 has added the locks and
	// slots of transactions, format 5 the precedence of restored versions and longer index entries,
	// format 6 the floor of restored versions and the closed timestamp for hints, format 7 index entries
	// for counters, arrays and sets, format 8 expiry markers, format 9 index entries for missing fields,
	// combinations of members and oversized keys, format 10 change logs, format 11 padding records,
	// format 12 buckets whose dw is independent of their w, format 13 large values in parts, format 14
	// unawaited locks and their index entries, and format 15 history entries, their index and their settings.
	Format = 15

	// firstFormatWithParts is the first format in which no record holds a large value.
	firstFormatWithParts = 13

	// convertingFormat marks a directory whose conversion from format 1 has begun. Builds without that
	// conversion refuse it, whichever formats they read.
	convertingFormat = -1

	// maxStarts is the length of Identity.Starts.
	maxStarts = 16

	// maxStartTime limits the start numbers that a wrong clock can produce. It is a Unix time in 2097.
	maxStartTime = 15 << 28

	// RewriteInterval is how often node.json is rewritten while the store is open. Otherwise rsync,
	// which replaces only changed files, could restore an old copy of the directory without replacing
	// node.json.
	RewriteInterval = 10 * time.Minute

	// UnreadableFor is how long a file must be unreadable before it counts as corrupt.
	UnreadableFor = 10 * time.Minute
)

// Errors of this package. Test for them with errors.Is.
var (
	// ErrForeign means that the directory has an unknown format or does not belong to a Rondo node.
	ErrForeign = errors.New("unusable data directory")

	// ErrUnreadable means that reads of a file have failed for UnreadableFor.
	ErrUnreadable = errors.New("a file has been unreadable for several minutes")
)

// Directory is a locked data directory. It is safe for concurrent use.
type Directory struct {
	Path    string
	lock    *os.File
	removal removalState

	mu       sync.Mutex // guards identity, and serializes writes of node.json
	identity Identity   // as on disk, except that IsCopy may be set because a copy was detected
}

// Open locks a data directory, creating it if it does not exist, and reads the node's identity. It
// changes nothing before it has checked the format. If mustExist is set, Open rejects a directory
// without node.json, because it may be the mount point of an unmounted volume.
func Open(path string, mustExist bool) (*Directory, error) {
	if mustExist {
		if _, err := os.Stat(filepath.Join(path, identityName)); err != nil {
			return nil, fmt.Errorf("reopen data directory (is its volume mounted?): %w", err)
		}
	}
	if err := createIfMissing(path); err != nil {
		return nil, fmt.Errorf("create data directory: %w", err)
	}
	if _, err := readIdentity(path); err != nil { // checks the format
		return nil, err
	}

	lock, err := disk.Lock(filepath.Join(path, lockName))
	if err != nil {
		return nil, fmt.Errorf("lock data directory %s: %w", path, err)
	}
	d := &Directory{Path: path, lock: lock}
	d.removal.locks = map[string]fs.FileInfo{}
	if err := d.WatchLock("."); err != nil {
		lock.Close()
		return nil, err
	}
	if err := d.loadIdentity(); err != nil {
		lock.Close()
		return nil, err
	}
	return d, nil
}

func createIfMissing(path string) error {
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return err
	}
	return atomicfile.SyncDir(filepath.Dir(path))
}

// loadIdentity reads the identity under the lock, or creates one for a new directory.
func (d *Directory) loadIdentity() error {
	stored, err := readIdentity(d.Path)
	if err != nil {
		return err
	}
	if stored != nil {
		d.identity = *stored
		return nil
	}
	return d.UpdateIdentity(func(identity *Identity) {
		*identity = Identity{Format: Format, ID: NewID(), Created: time.Now().UTC().Truncate(time.Second)}
	})
}

// Identity returns the current identity.
func (d *Directory) Identity() Identity {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.identity
}

// UpdateIdentity changes the identity. The change is on disk when it returns. The new file has its
// own FileID, so a detected copy is remembered in IsCopy until a later update clears it. It
// writes nothing if CheckPresent fails.
func (d *Directory) UpdateIdentity(change func(*Identity)) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if isNew := d.identity.ID == ""; !isNew {
		if err := d.CheckPresent(); err != nil {
			return err
		}
	}
	identity := d.identity
	change(&identity)
	if err := d.writeIdentity(&identity); err != nil {
		return fmt.Errorf("write %s: %w", identityName, err)
	}
	d.identity = identity
	return nil
}

// Touch updates the modification time of node.json. Like a rewrite, but without an fsync, that makes rsync
// replace the file when it restores an earlier copy; see RewriteInterval.
func (d *Directory) Touch() error {
	if err := d.CheckPresent(); err != nil {
		return err
	}
	return os.Chtimes(filepath.Join(d.Path, identityName), time.Time{}, time.Now())
}

// RecordCorruption records that the database must be salvaged. It keeps the description of an earlier
// finding. journalsOnly means that this corruption affects only journals.
func (d *Directory) RecordCorruption(corruption error, journalsOnly bool) error {
	return d.UpdateIdentity(func(identity *Identity) {
		next := PendingSalvage{
			Reason:       corruption.Error(),
			JournalsOnly: journalsOnly,
			Unreadable:   errors.Is(corruption, ErrUnreadable),
		}
		if earlier := identity.Salvage; earlier != nil {
			next.Reason = earlier.Reason
			next.JournalsOnly = next.JournalsOnly && earlier.JournalsOnly
			next.Unreadable = next.Unreadable || earlier.Unreadable
		}
		identity.Salvage = &next
	})
}

// RecordReadFailure records that a start failed with an I/O error. If starts keep failing for
// UnreadableFor, the data counts as corrupt. A long gap between two failures begins a new series,
// because nothing is known about the time between them.
func (d *Directory) RecordReadFailure(readErr error) error {
	now := time.Now()
	failures := d.Identity().ReadFailures
	first := failures[0]
	if sinceLast := now.Sub(failures[1]); sinceLast < 0 || sinceLast > UnreadableFor/2 {
		first = now
	}
	if now.Sub(first) >= UnreadableFor {
		return d.RecordCorruption(fmt.Errorf("%w: %w", ErrUnreadable, readErr), false)
	}
	return d.UpdateIdentity(func(identity *Identity) { identity.ReadFailures = [2]time.Time{first, now} })
}

// RecordConversion records that the records of format 1 are about to be converted.
func (d *Directory) RecordConversion() error {
	return d.UpdateIdentity(func(identity *Identity) {
		identity.Format = convertingFormat
		identity.CleanShutdown = nil // the files are about to change
	})
}

// RecordStart assigns a number to a start that has opened the database, and clears CleanShutdown. It
// also raises the format, before anything is written that an earlier build cannot read.
func (d *Directory) RecordStart(now time.Time) error {
	return d.UpdateIdentity(func(identity *Identity) {
		previousTime := uint64(0)
		if len(identity.Starts) > 0 {
			previousTime = identity.Starts[0] >> 32
		}
		clock := uint64(min(max(0, now.Unix()), maxStartTime))
		start := max(previousTime+1, clock)<<32 | uint64(mathrand.Uint32())

		earlier := identity.Starts[:min(len(identity.Starts), maxStarts-1)]
		if identity.IsCopy || identity.Salvage != nil {
			earlier = nil // they do not belong to this state of the data
		}
		if identity.IsCopy {
			identity.CopyID = start
		}
		identity.Starts = append([]uint64{start}, earlier...)
		identity.CleanShutdown = nil
		identity.NeedsSplit = identity.NeedsSplit || identity.Format < firstFormatWithParts
		identity.KeepsOrphans = identity.KeepsOrphans || identity.Salvage != nil && identity.Salvage.Unreadable
		identity.Format = Format
	})
}

// RecordOpened records that the database exists, and that it has recorded this start and the findings
// in before, the identity with which it was opened. Corruption detected since then stays on record.
func (d *Directory) RecordOpened(before Identity, needsRebuild bool) error {
	return d.UpdateIdentity(func(identity *Identity) {
		if identity.Salvage == before.Salvage { // each finding allocates a new PendingSalvage
			identity.Salvage = nil
		}
		identity.DatabaseCreated = true
		identity.IsCopy = false
		identity.NeedsRebuild = needsRebuild
		identity.ReadFailures = [2]time.Time{}
		identity.LastOpened = identity.Starts[0]
	})
}

// Close unlocks the directory.
func (d *Directory) Close() error {
	if err := d.lock.Close(); err != nil {
		return fmt.Errorf("unlock data directory: %w", err)
	}
	return nil
}
