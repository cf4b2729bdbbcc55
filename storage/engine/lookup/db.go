package lookup

import (
	"cmp"
	"encoding/binary"
	"errors"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/rondodb/rondo/storage/engine/disk"
)

// Config configures a DB. All fields except OnLevels must be set.
type Config struct {
	Disk *disk.Disk

	// KeySpace is the first byte of the keys that this package looks up. Their next eight bytes are the
	// token, whose low 48 bits should be a hash. goleveldb looks up all other keys.
	KeySpace byte

	// PartSpace is the first byte of the keys for AppendPart. It is less than KeySpace.
	PartSpace byte

	// WriteBuffer is the size of a memtable in bytes, as in goleveldb's options.
	WriteBuffer int

	// MaxTables limits the tables that stay open, and MaxBytes the memory of their indexes and filters.
	// Beyond that, tables are closed, and reopened when they are needed.
	MaxTables int
	MaxBytes  int64

	// OnLevels is called whenever the set of tables changes, also during Open. It must not block.
	OnLevels func(level0Tables int, level1Bytes int64)

	Logger *slog.Logger
}

// DB is a goleveldb database with a faster Get. All writes must go through DB, not through the
// embedded database or a transaction. It is safe for concurrent use.
type DB struct {
	*leveldb.DB
	cfg            Config
	view           atomic.Pointer[view] // nil after Close
	tables         tableCache
	fallbacks      atomic.Uint64 // see Stats.Fallbacks
	opened         atomic.Bool   // Open has returned
	editsSinceOpen atomic.Uint64 // of the manifest

	mu sync.Mutex // held while the view is replaced; also guards fields of writeFilter
}

// Open opens a database on cfg.Disk by calling open, and returns its error unchanged. open should use
// options to which SetTableFormat was applied.
func Open(cfg Config, open func() (*leveldb.DB, error)) (_ *DB, err error) {
	db := &DB{cfg: cfg}
	db.tables = tableCache{cfg: &db.cfg, open: map[*table]struct{}{}}
	db.view.Store(&view{})
	cfg.Disk.OnManifestEdit(db.applyEdit)
	db.DB, err = open()
	if err != nil {
		return nil, err
	}
	db.opened.Store(true)
	return db, nil
}

// Close closes the database and all tables. No other call may be in progress.
func (db *DB) Close() error {
	err := db.DB.Close()
	if v := db.view.Swap(nil); v != nil {
		for _, s := range slices.Concat(v.levels...) {
			db.tables.closeObsoleteTable(s.table)
		}
	}
	return err
}

// Get returns the value of a key, or leveldb.ErrNotFound. The caller owns the bytes.
func (db *DB) Get(key []byte, ro *opt.ReadOptions) ([]byte, error) {
	token, ok := db.token(key)
	current := db.view.Load()
	if !ok || current == nil || current.mayBeInMemtable(token) {
		return db.getFromLevelDB(key, ro)
	}

	newest, err := current.find(&db.tables, key, token)
	if err != nil {
		if _, isIOError := errors.AsType[*disk.ReadError](err); isIOError {
			return nil, err // do not repeat the read, because a failing disk can be slow
		}
		db.fallbacks.Add(1)
		return db.getFromLevelDB(key, ro)
	}
	if !newest.isValue() {
		return nil, leveldb.ErrNotFound
	}
	return newest.value, nil
}

// getFromLevelDB looks up a key in goleveldb. Without its buffer pool, goleveldb returns a slice of a
// block. The value is copied so that it does not keep a large neighbor in memory.
func (db *DB) getFromLevelDB(key []byte, ro *opt.ReadOptions) ([]byte, error) {
	value, err := db.DB.Get(key, ro)
	if err != nil {
		return nil, err
	}
	return detachFromBuffer(value), nil
}

// Write applies a batch.
func (db *DB) Write(batch *leveldb.Batch, wo *opt.WriteOptions) error {
	filter := db.beginWrite()
	if filter == nil {
		return leveldb.ErrClosed
	}
	defer db.endWrite(filter)
	if err := batch.Replay(filter); err != nil {
		return err
	}
	writeErr := db.DB.Write(batch, wo)
	return cmp.Or(writeErr, db.carryOver(batch, filter))
}

// Put sets the value of a key.
func (db *DB) Put(key, value []byte, wo *opt.WriteOptions) error {
	var b leveldb.Batch
	b.Put(key, value)
	return db.Write(&b, wo)
}

// Delete removes a key.
func (db *DB) Delete(key []byte, wo *opt.WriteOptions) error {
	var b leveldb.Batch
	b.Delete(key)
	return db.Write(&b, wo)
}

// Stats describes the point lookups. Counters start at Open.
type Stats struct {
	Tables int   // open now
	Bytes  int64 // memory of their indexes and filters

	// Evicted counts the tables that were closed because of Config.MaxTables or Config.MaxBytes.
	Evicted uint64

	// Fallbacks counts the lookups that goleveldb had to repeat, because a table was closed meanwhile,
	// could not be opened, or had an unexpected format.
	Fallbacks uint64
}

// LookupStats returns the current statistics.
func (db *DB) LookupStats() Stats {
	db.tables.mu.Lock()
	defer db.tables.mu.Unlock()

	stats := db.tables.stats
	stats.Tables = len(db.tables.open)
	stats.Fallbacks = db.fallbacks.Load()
	return stats
}

// token returns the token of a key. ok is false for keys outside Config.KeySpace.
func (db *DB) token(key []byte) (token uint64, ok bool) {
	if len(key) < 9 || key[0] != db.cfg.KeySpace {
		return 0, false
	}
	return binary.BigEndian.Uint64(key[1:]), true
}

// spaceOf returns the key space of a key, which is its first byte.
func spaceOf(key []byte) byte {
	if len(key) == 0 {
		return 0
	}
	return key[0]
}

// keyPosition maps all keys to tokens and keeps their order: if a < b, then position(a) ≤ position(b).
// A key that has a token maps to it.
func keyPosition(space byte, key []byte) uint64 {
	switch {
	case len(key) == 0 || key[0] < space:
		return 0
	case key[0] > space:
		return math.MaxUint64
	}
	var token [8]byte // keys in a table's index may be shorter than a token
	copy(token[:], key[1:])
	return binary.BigEndian.Uint64(token[:])
}
