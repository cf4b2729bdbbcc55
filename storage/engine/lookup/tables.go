package lookup

import (
	"errors"
	"sync"
	"sync/atomic"
)

// table is a table that the manifest lists.
type table struct {
	number     int64  // file number
	size       int64  // in bytes
	editNumber uint64 // number of the manifest edit that added it, counted from the end of Open; 0 if earlier

	reader   atomic.Pointer[tableReader] // nil while it is closed; changes under tableCache.mu
	obsolete bool                        // the manifest no longer lists it; guarded by tableCache.mu

	opening  sync.Mutex // held while it is being opened; guards unusable
	unusable bool       // it has an unexpected format, so only goleveldb reads it
}

var errObsolete = errors.New("the table was compacted")

// tableCache opens tables on demand, and limits how many stay open. It evicts at random: keys are
// hashed, so all tables of a level are needed equally often.
//
// A table may be closed while it is being read. The read then fails, and goleveldb repeats the lookup.
type tableCache struct {
	cfg      *Config
	warnOnce sync.Once

	mu    sync.Mutex // guards the fields below
	open  map[*table]struct{}
	stats Stats // only Bytes and Evicted are set
}

// getOrOpenReader returns the reader of a table, which it opens if necessary.
func (c *tableCache) getOrOpenReader(t *table) (*tableReader, error) {
	if r := t.reader.Load(); r != nil {
		return r, nil
	}
	t.opening.Lock()
	defer t.opening.Unlock()
	if r := t.reader.Load(); r != nil {
		return r, nil
	}
	if t.unusable {
		return nil, errFormat
	}
	r, err := openReader(c.cfg, t)
	if err != nil {
		t.unusable = errors.Is(err, errFormat)
		return nil, err
	}
	evicted, ok := c.insertReader(t, r)
	if !ok { // goleveldb may have reused its file number for another table
		c.closeReader(r)
		return nil, errObsolete
	}
	for _, r := range evicted {
		c.closeReader(r)
		c.warnOnce.Do(c.warnAboutEviction)
	}
	return r, nil
}

func (c *tableCache) warnAboutEviction() {
	c.mu.Lock()
	tables := len(c.open)
	c.mu.Unlock()
	advice := "let the process open more files (LimitNOFILE, ulimit -Hn)"
	if tables < c.cfg.MaxTables {
		advice = "give the node a larger --cache (RONDO_CACHE)"
	}
	c.cfg.Logger.Warn("not all tables can stay open, which makes reads and writes slower: "+advice+
		"; see docs/operations/capacity.md for sizing",
		"open_tables", tables, "max_tables", c.cfg.MaxTables, "max_index_bytes", c.cfg.MaxBytes)
}

// insertReader adds an opened table to the cache, unless it is obsolete. It returns the readers
// that it has evicted, which the caller must close.
func (c *tableCache) insertReader(t *table, opened *tableReader) (evicted []*tableReader, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t.obsolete {
		return nil, false
	}
	for other := range c.open { // in random order
		if len(c.open) < c.cfg.MaxTables && c.stats.Bytes+opened.bytes <= c.cfg.MaxBytes {
			break
		}
		evicted = append(evicted, c.detachReader(other))
		c.stats.Evicted++
	}
	c.open[t] = struct{}{}
	c.stats.Bytes += opened.bytes
	t.reader.Store(opened)
	return evicted, true
}

// closeObsoleteTable closes a table permanently, so that its space is freed when goleveldb deletes
// the file.
func (c *tableCache) closeObsoleteTable(t *table) {
	c.mu.Lock()
	t.obsolete = true
	r := c.detachReader(t)
	c.mu.Unlock()
	if r != nil {
		c.closeReader(r)
	}
}

// detachReader removes a table from the cache, and returns its reader for closing, or nil if it was
// not open. The caller holds mu.
func (c *tableCache) detachReader(t *table) *tableReader {
	r := t.reader.Swap(nil)
	if r != nil {
		delete(c.open, t)
		c.stats.Bytes -= r.bytes
	}
	return r
}

// closeReader closes a table's file. It was only read, so a failure loses nothing.
func (c *tableCache) closeReader(r *tableReader) {
	if err := r.file.Close(); err != nil {
		c.cfg.Logger.Warn("cannot close a table", "error", err)
	}
}
