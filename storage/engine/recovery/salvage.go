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

// Salvage repairs a damaged database in place and opens it. It removes damaged blocks from tables,
// and rebuilds an unreliable manifest from the tables. If tables is false, it only ignores records
// missing from journals, and IsDamage reports true for its error if there is other damage. After an
// interruption, Salvage can be called again.
//
// Recovered records may be outdated, or have been collected since. That is harmless, because the
// store must sync with the other owners anyway.
func Salvage(
	d *disk.Disk, options *opt.Options, tables bool, check Check, log *slog.Logger,
) (*leveldb.DB, error) {
	lenient := *options
	lenient.Strict = opt.DefaultStrict
	if !tables {
		lenient.Strict |= opt.StrictManifest
		db, err := leveldb.Open(d, &lenient)
		if err != nil {
			return nil, fmt.Errorf("open database without what its journals lack: %w", err)
		}
		return db, nil
	}
	fds, err := d.List(storage.TypeTable)
	if err != nil {
		return nil, fmt.Errorf("list files: %w", err)
	}
	for _, fd := range fds {
		err := repairTable(d, fd, check)
		var unread *disk.ReadError
		switch {
		case errors.As(err, &unread): // leave it as it is; reading it will fail
			log.Error("a table is currently unreadable", "table", fd.String(), "error", err)
			continue
		case IsDamage(err): // it has no usable records
			log.Warn("leaving out an invalid table, and keeping its file", "table", fd.String(),
				"as", disk.KeptAs(fd).String(), "error", err)
			err = d.Keep(fd)
		}
		if err != nil {
			return nil, fmt.Errorf("repair %s: %w", fd, err)
		}
	}
	why, err := manifestMismatch(d)
	var db *leveldb.DB
	if err == nil && why == "" {
		db, err = leveldb.Open(d, &lenient)
	}
	if IsDamage(err) || errors.Is(err, fs.ErrNotExist) || why != "" {
		log.Warn("rebuilding the manifest", "found", why, "error", err)
		// this puts all tables on one level until they are compacted
		db, err = leveldb.Recover(d, &lenient)
	}
	if err != nil {
		return nil, fmt.Errorf("salvage database: %w", err)
	}
	return db, nil
}

// manifestMismatch explains why a manifest is unreliable, or returns "". A reliable manifest names
// exactly the existing tables, with their sizes.
func manifestMismatch(d *disk.Disk) (string, error) {
	m, fd, err := readManifest(d)
	if err != nil {
		return "", err
	}
	if m.torn {
		return fd.String() + " is damaged", nil
	}
	tables, err := sizesOf(d, storage.TypeTable)
	if err != nil {
		return "", err
	}
	for t, size := range tables {
		if m.tables[t.Num] != size {
			return fmt.Sprintf("%s knows no %s of %d bytes", fd, t, size), nil
		}
	}
	return missing(d, m, fd, State{})
}
