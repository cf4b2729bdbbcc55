package recovery

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/storage/engine/disk"
)

// Salvage repairs a corrupt database in place and opens it. It removes corrupt blocks from tables,
// and rebuilds an unreliable manifest from the tables. If repairTables is false, it only skips corrupt
// journal records, and IsCorruption reports true for its error if anything else is corrupt. After an
// interruption, Salvage can be called again.
//
// Recovered records may be outdated, or have been garbage collected since. That is harmless, because
// the store must sync with the other owners anyway.
func Salvage(d *disk.Disk, options *opt.Options, repairTables bool, validate Validator, log *slog.Logger) (*leveldb.DB, error) {
	lenient := *options
	lenient.Strict = opt.DefaultStrict
	if !repairTables {
		lenient.Strict |= opt.StrictManifest
		db, err := leveldb.Open(d, &lenient)
		if err != nil {
			return nil, fmt.Errorf("open database without its corrupt journal records: %w", err)
		}
		return db, nil
	}

	if err := repairAllTables(d, validate, log); err != nil {
		return nil, err
	}
	db, err := openOrRebuildManifest(d, &lenient, log)
	if err != nil {
		return nil, fmt.Errorf("salvage database: %w", err)
	}
	return db, nil
}

// repairAllTables repairs each table, and quarantines those without usable records.
func repairAllTables(d *disk.Disk, validate Validator, log *slog.Logger) error {
	tables, err := d.List(storage.TypeTable)
	if err != nil {
		return fmt.Errorf("list files: %w", err)
	}
	for _, fd := range tables {
		err := repairTable(d, fd, validate)
		var readErr *disk.ReadError
		switch {
		case errors.As(err, &readErr): // leave it unchanged; reads of it will fail
			log.Error("a table is currently unreadable", "table", fd.String(), "error", err)
			continue
		case IsCorruption(err):
			log.Warn("quarantining a table without usable records", "table", fd.String(), "as", disk.QuarantineName(fd).String(), "error", err)
			err = d.Quarantine(fd)
		}
		if err != nil {
			return fmt.Errorf("repair %s: %w", fd, err)
		}
	}
	return nil
}

// openOrRebuildManifest opens the database with its manifest if that is reliable. Otherwise it builds
// a new one.
func openOrRebuildManifest(d *disk.Disk, options *opt.Options, log *slog.Logger) (db *leveldb.DB, err error) {
	mismatch, err := describeManifestMismatch(d)
	if err == nil && mismatch == "" {
		db, err = leveldb.Open(d, options)
	}
	if mismatch == "" && !IsCorruption(err) && !errors.Is(err, fs.ErrNotExist) {
		return db, err
	}
	log.Warn("rebuilding the manifest", "reason", mismatch, "error", err)
	if err := rebuildManifest(d, options); err != nil {
		return nil, fmt.Errorf("rebuild the manifest: %w", err)
	}
	return leveldb.Open(d, options)
}

// describeManifestMismatch explains why the manifest is unreliable, or returns "". All files that a
// reliable manifest lists exist, with their sizes. Other tables are then unfinished or obsolete.
func describeManifestMismatch(d *disk.Disk) (string, error) {
	m, fd, err := readManifest(d)
	if err != nil {
		return "", err
	}
	if m.torn {
		return fd.String() + " is corrupt", nil
	}
	tables, err := fileSizes(d, storage.TypeTable)
	if err != nil {
		return "", err
	}
	for table, size := range tables {
		if listed, ok := m.tableSizes[table.Num]; ok && listed != size {
			return fmt.Sprintf("%s does not list %s with %d bytes", fd, table, size), nil
		}
	}
	return findMissingFile(d, m, fd, State{})
}
