package lookup

import (
	"slices"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
)

// writeFilter is a Bloom filter of the tokens whose writes began or ended while one journal was the
// newest. Their records may still be in a memtable. All bits of a token are in one word, so that it
// can be added without a lock.
type writeFilter struct {
	db      *DB
	words   []atomic.Uint64
	journal int64

	activeWrites int // guarded by DB.mu
}

// bytesPerWord is how many bytes of a memtable share a word of its filter. With writes of 1 KB, about
// one key in 30,000 is a false positive; with writes of 128 bytes, one in 200.
const bytesPerWord = 512

// wordAndMask returns the bits of a token. Its low 24 bits choose four bits, the next 24 the word.
func (f *writeFilter) wordAndMask(token uint64) (word *atomic.Uint64, bits uint64) {
	for shift := 0; shift < 24; shift += 6 {
		bits |= 1 << ((token >> shift) % 64)
	}
	return &f.words[(token>>24)%(1<<24)*uint64(len(f.words))>>24], bits
}

func (f *writeFilter) mayContain(token uint64) bool {
	word, bits := f.wordAndMask(token)
	return word.Load()&bits == bits
}

// Put and Delete add a record of a batch to the filter (leveldb.BatchReplay).
func (f *writeFilter) Put(key, _ []byte) { f.Delete(key) }

func (f *writeFilter) Delete(key []byte) {
	if token, ok := f.db.token(key); ok {
		word, bits := f.wordAndMask(token)
		word.Or(bits)
	}
}

// isFlushed reports whether all writes of the filter are in tables or in a later filter, given the
// oldest journal that has not been flushed.
func (f *writeFilter) isFlushed(oldestJournal int64) bool {
	return f.activeWrites == 0 && f.journal < oldestJournal
}

// beginWrite returns the filter to which a write must add its keys before it reaches the database, or
// nil after Close. The filter stays in the view at least until endWrite.
func (db *DB) beginWrite() *writeFilter {
	db.mu.Lock()
	defer db.mu.Unlock()
	current := db.view.Load()
	if current == nil {
		return nil
	}

	filters := current.writeFilters
	journal := db.cfg.Disk.NewestJournal()
	if len(filters) == 0 || filters[len(filters)-1].journal != journal {
		words := make([]atomic.Uint64, db.cfg.WriteBuffer/bytesPerWord+1)
		filters = append(slices.Clip(filters), &writeFilter{db: db, words: words, journal: journal})
		db.view.Store(&view{levels: current.levels, writeFilters: filters})
	}
	filter := filters[len(filters)-1]
	filter.activeWrites++
	return filter
}

// carryOver adds a batch that has been written to the newest filter, if the journal has changed since
// the write began with filter. The batch may then be in a later journal, and its keys must outlast
// filter. It must be called before endWrite.
func (db *DB) carryOver(batch *leveldb.Batch, filter *writeFilter) error {
	if db.cfg.Disk.NewestJournal() == filter.journal {
		return nil
	}
	newest := db.beginWrite()
	if newest == nil {
		return leveldb.ErrClosed
	}
	defer db.endWrite(newest)
	return batch.Replay(newest)
}

// endWrite allows the filter to leave the view once its journal is flushed.
func (db *DB) endWrite(filter *writeFilter) {
	db.mu.Lock()
	defer db.mu.Unlock()
	filter.activeWrites--
}
