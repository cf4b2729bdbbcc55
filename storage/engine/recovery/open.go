package recovery

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/syndtr/goleveldb/leveldb"
	lderrors "github.com/syndtr/goleveldb/leveldb/errors"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/storage/engine/disk"
)

// ErrJournals means that records are missing from journals, while no table is known to be corrupt.
var ErrJournals = fmt.Errorf("%w: journal records are missing", disk.ErrCorrupt)

// IsCorruption reports whether an error means that stored data is missing or differs from what was
// written.
func IsCorruption(err error) bool {
	var database *lderrors.ErrCorrupted
	var files *storage.ErrCorrupted
	return errors.Is(err, disk.ErrCorrupt) || errors.As(err, &database) || errors.As(err, &files)
}

// State describes a database before it is opened.
type State struct {
	Existed  bool // the database was created by an earlier start
	DiskFull bool // the disk is nearly full
	IsCopy   bool // the files were copied, perhaps one after another while they were being written

	// Sizes holds the sizes of the journals and manifests at the last shutdown, by name. It is empty
	// unless that shutdown was clean.
	Sizes map[string]int64
}

// FileSizesAtShutdown returns State.Sizes for a closed database.
func FileSizesAtShutdown(d *disk.Disk) (map[string]int64, error) {
	sizes, err := fileSizes(d, storage.TypeJournal|storage.TypeManifest)
	byName := make(map[string]int64, len(sizes))
	for fd, size := range sizes {
		byName[fd.String()] = size
	}
	return byName, err
}

func fileSizes(d *disk.Disk, types storage.FileType) (map[storage.FileDesc]int64, error) {
	files, err := d.List(types)
	if err != nil {
		return nil, fmt.Errorf("list files: %w", err)
	}
	sizes := make(map[storage.FileDesc]int64, len(files))
	for _, fd := range files {
		sizes[fd], err = d.FileSize(fd)
		if err != nil {
			return nil, err
		}
	}
	return sizes, nil
}

// Open opens a database. If IsCorruption reports true for the error, data is corrupt or missing in a
// way that no crash explains, and the caller should call Salvage.
func Open(d *disk.Disk, options *opt.Options, previous State, log *slog.Logger) (*leveldb.DB, error) {
	if err := checkFiles(d, previous, log); err != nil {
		return nil, err
	}
	if previous.DiskFull {
		if err := removeOrphanedTables(d); err != nil {
			return nil, err
		}
	}
	if err := removeUnfinishedDatabase(d); err != nil {
		return nil, err
	}

	strict := *options
	strict.Strict = opt.DefaultStrict | opt.StrictJournal // checkFiles has checked the manifest
	db, err := leveldb.Open(d, &strict)
	if err != nil {
		return nil, fmt.Errorf("open database: %w", err)
	}
	return db, nil
}

// checkFiles checks the files before goleveldb opens them. If anything is missing, IsCorruption
// reports true for its error.
func checkFiles(d *disk.Disk, previous State, log *slog.Logger) error {
	_, err := d.GetMeta()
	if errors.Is(err, fs.ErrNotExist) {
		return checkNeverExisted(d, previous)
	}
	if err != nil {
		return fmt.Errorf("find database: %w", err)
	}

	m, fd, err := readManifest(d)
	if err != nil {
		return err
	}
	problem, err := findMissingFile(d, m, fd, previous)
	if err != nil {
		return err
	}
	if problem != "" {
		return fmt.Errorf("%w: %s", disk.ErrCorrupt, problem)
	}
	if err := checkSizes(d, m, fd, previous.Sizes); err != nil {
		return err
	}
	return truncateTornJournals(d, m, previous, log)
}

// checkNeverExisted returns an error unless a database without a current manifest has never existed.
func checkNeverExisted(d *disk.Disk, previous State) error {
	files, err := d.List(storage.TypeJournal | storage.TypeTable)
	switch {
	case err != nil:
		return fmt.Errorf("list files: %w", err)
	case len(files) > 0:
		return fmt.Errorf("%w: the CURRENT file or its manifest is missing", disk.ErrCorrupt)
	case previous.Existed:
		return fmt.Errorf("%w: the database is missing", disk.ErrCorrupt)
	}
	return nil
}

// checkSizes returns an error if a file has shrunk since the last clean shutdown. It ignores files
// that the current manifest no longer needs, because an interrupted start may have replaced them.
func checkSizes(d *disk.Disk, m manifest, manifestFD storage.FileDesc, sizesAtShutdown map[string]int64) error {
	sizes, err := FileSizesAtShutdown(d)
	if err != nil {
		return err
	}
	for name, oldSize := range sizesAtShutdown {
		oldestNeeded := m.oldestJournal
		digits, isManifest := strings.CutPrefix(name, "MANIFEST-")
		if isManifest {
			oldestNeeded = manifestFD.Num
		}
		var number int64
		if _, err := fmt.Sscanf(digits, "%d", &number); err != nil {
			return fmt.Errorf("parse the file number of %q: %w", name, err)
		}
		if number >= oldestNeeded && sizes[name] < oldSize {
			return fmt.Errorf("%w: %s has %d bytes, but had %d at the last shutdown", disk.ErrCorrupt, name, sizes[name], oldSize)
		}
	}
	return nil
}

// findMissingFile describes a missing file or manifest record that no crash explains, and that
// goleveldb would overlook or detect too late. It returns "" if nothing is missing.
//
//   - Journals and tables are created before the manifest lists them, and deleted after it no longer
//     does; both steps are synced in that order. If one is missing, it was deleted externally, or the
//     manifest has lost its latest records. goleveldb checks for tables only after it has flushed the
//     journals to new ones. Because it reuses the lost file numbers, it would overwrite the tables
//     that the lost records listed.
//   - Each manifest record is synced before the next one is written, so a crash can tear only the
//     last one.
func findMissingFile(d *disk.Disk, m manifest, manifestFD storage.FileDesc, previous State) (string, error) {
	closedCleanly := previous.Sizes[manifestFD.String()] > 0
	if m.corrupt || m.torn && closedCleanly {
		return manifestFD.String() + " is corrupt", nil
	}
	files, err := d.Storage.List(storage.TypeJournal | storage.TypeTable)
	if err != nil {
		return "", fmt.Errorf("list files: %w", err)
	}

	// A new manifest lists its first journal before there can be a table.
	if m.oldestJournal == 0 {
		if slices.ContainsFunc(files, func(fd storage.FileDesc) bool { return fd.Type == storage.TypeTable }) {
			return manifestFD.String() + " lists none of the existing files", nil
		}
		return "", nil
	}

	exists := make(map[storage.FileDesc]bool, len(files))
	for _, fd := range files {
		exists[fd] = true
	}
	needed := []storage.FileDesc{{Type: storage.TypeJournal, Num: m.oldestJournal}}
	for _, number := range slices.Sorted(maps.Keys(m.tableSizes)) {
		needed = append(needed, storage.FileDesc{Type: storage.TypeTable, Num: number})
	}
	for _, fd := range needed {
		if !exists[fd] {
			return fmt.Sprintf("%s is missing, but %s lists it", fd, manifestFD), nil
		}
	}
	return "", nil
}

// removeOrphanedTables deletes tables that the manifest does not list, which an interrupted compaction
// has left behind. goleveldb would delete them only after opening, which a full disk prevents.
func removeOrphanedTables(d *disk.Disk) error {
	m, _, err := readManifest(d)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("find orphaned tables: %w", err)
	}
	if m.torn { // the torn record may have listed them
		return nil
	}
	tables, err := d.List(storage.TypeTable)
	if err != nil {
		return fmt.Errorf("find orphaned tables: %w", err)
	}

	remove := d.Storage.Remove
	if files, ok := d.Storage.(*disk.Files); ok {
		remove = files.RemoveNow
	}
	for _, table := range tables {
		if _, listed := m.tableSizes[table.Num]; listed {
			continue
		}
		if err := remove(table); err != nil {
			return fmt.Errorf("remove orphaned %s: %w", table, err)
		}
	}
	return nil
}

// removeUnfinishedDatabase deletes an unused manifest, left by a crash during the creation of the
// database, which goleveldb would refuse to open. It deletes nothing if there is any other file,
// because then there was a database.
func removeUnfinishedDatabase(d *disk.Disk) error {
	if _, err := d.GetMeta(); !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	files, err := d.List(storage.TypeAll)
	if err != nil {
		return fmt.Errorf("list files: %w", err)
	}
	if slices.ContainsFunc(files, func(fd storage.FileDesc) bool { return fd.Type != storage.TypeManifest }) {
		return nil
	}
	for _, fd := range files {
		if err := d.Remove(fd); err != nil {
			return fmt.Errorf("remove %s of an unfinished database: %w", fd, err)
		}
	}
	return nil
}
