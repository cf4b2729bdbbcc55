package storage

import (
	"bytes"
	"container/list"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/storage/record"
)

// The limits of the scan cache. Sizes are in bytes.
const (
	// spanBytes is the usual size of a span's entries, which each write to the span copies. A span is shortened
	// when it has grown to twice that.
	spanBytes    = 4 << 10
	spanOverhead = 256 // besides the bounds and the entries

	maxScanSpans = 32       // that one scan takes from the cache
	maxFillBytes = 64 << 10 // of entries that one scan adds to it

	// maxFillWrites limits the writes that are logged while one scan fills the cache.
	maxFillWrites = 1024
)

// scanCacheBytes returns the size of the scan cache for that of the object cache.
func scanCacheBytes(cacheBytes int64) int { return int(min(max(cacheBytes/8, 4<<20), 32<<20)) }

// scanCache holds the index ranges that were scanned most recently. An iterator of goleveldb reads a block of each
// level before it returns anything, and steps over deleted entries until a compaction drops them. Without the
// cache, each poll of a job queue would visit all finished jobs. Every batch passes through the cache, so a scan
// returns the same entries with and without it. It is safe for concurrent use.
type scanCache struct {
	maxBytes  int
	deletions atomic.Int64 // of index entries, since Open

	mu      sync.Mutex              // guards the fields below, and everything that they refer to
	indexes map[string]*cachedIndex // by record.IndexPrefix
	recent  list.List               // of *span, most recently used first
	bytes   int                     // of the spans
	writing []*leveldb.Batch        // between beginWrite and endWrite
}

// cachedIndex is what the cache holds of one index.
type cachedIndex struct {
	prefix string

	// spans is ascending, and has no overlaps. Two that touch have more than spanBytes of entries together.
	spans []*span

	// filling holds the scans that are reading the database, and will add what they find.
	filling []*cachedScan
}

// span is a cached range, which follows all writes.
type span struct {
	entryRange
	index   *cachedIndex
	element *list.Element // in scanCache.recent
	reverse bool          // the direction of the last scan
}

func (s *span) size() int { return len(s.Start) + len(s.Limit) + len(s.entries) + spanOverhead }

// firstEndingAfter returns the position of the span that contains key, or else of the first one after key.
func (x *cachedIndex) firstEndingAfter(key []byte) int {
	return sort.Search(len(x.spans), func(i int) bool { return bytes.Compare(key, x.spans[i].Limit) < 0 })
}

// firstVisited returns the first span that a scan overlaps, or nil. keys must not be empty.
func (x *cachedIndex) firstVisited(keys scanRange) *span {
	i := x.firstEndingAfter(keys.Start)
	if keys.reverse {
		i = sort.Search(len(x.spans), func(i int) bool { return bytes.Compare(keys.Limit, x.spans[i].Start) <= 0 }) - 1
	}
	if i < 0 || i == len(x.spans) {
		return nil
	}
	if s := x.spans[i]; bytes.Compare(s.Start, keys.Limit) < 0 && bytes.Compare(keys.Start, s.Limit) < 0 {
		return s
	}
	return nil
}

// entryVisitor receives the records of a batch (leveldb.BatchReplay). They alias the batch.
type entryVisitor func(indexEntry)

func (visit entryVisitor) Put(key, value []byte) { visit(indexEntry{key: key, value: value}) }

func (visit entryVisitor) Delete(key []byte) { visit(indexEntry{key: key, deleted: true}) }

// beginWrite must be called before a batch is written to the database, and endWrite afterwards.
// Batches that change the same index entry must not be written concurrently.
func (c *scanCache) beginWrite(batch *leveldb.Batch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writing = append(c.writing, batch)
}

// endWrite applies a batch to the spans. If the write has failed, its effect is unknown, and the cache
// is emptied.
func (c *scanCache) endWrite(batch *leveldb.Batch, writeErr error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	i := slices.Index(c.writing, batch)
	c.writing = slices.Delete(c.writing, i, i+1)
	if writeErr != nil || batch.Replay(c) != nil {
		c.indexes = nil
		c.recent.Init()
		c.bytes = 0
	}
	c.evict()
}

// Put and Delete implement leveldb.BatchReplay for endWrite, which must not allocate for uncached entries.
func (c *scanCache) Put(key, value []byte) { c.follow(indexEntry{key: key, value: value}) }

func (c *scanCache) Delete(key []byte) { c.follow(indexEntry{key: key, deleted: true}) }

func (c *scanCache) follow(entry indexEntry) {
	prefix := record.IndexPrefix(entry.key)
	if prefix == nil {
		return
	}
	if entry.deleted {
		c.deletions.Add(1)
	}
	index := c.indexes[string(prefix)]
	if index == nil {
		return
	}
	c.apply(index, entry)
	for _, scan := range index.filling {
		if rangeContains(scan.rest.Range, entry.key) && len(scan.laterWrites) < maxFillWrites {
			scan.laterWrites = append(scan.laterWrites, entry.clone())
		}
	}
}

// apply changes the span that contains an entry, if there is one. A span that grows too large keeps the side on
// which scans begin, so that a load does not fill the cache. The caller holds mu.
func (c *scanCache) apply(index *cachedIndex, entry indexEntry) {
	i := index.firstEndingAfter(entry.key)
	if i == len(index.spans) || !rangeContains(index.spans[i].Range, entry.key) {
		return
	}
	s := index.spans[i]
	changed := s.with(entry)
	if len(changed.entries) > 2*spanBytes {
		parts := changed.split(spanBytes)
		changed = parts[0]
		if s.reverse {
			changed = parts[len(parts)-1]
		}
	}
	c.replace(s, changed)
	c.mergeNeighbors(index, i)
}

// replace sets the range of a span. The caller holds mu.
func (c *scanCache) replace(s *span, r entryRange) {
	c.bytes -= s.size()
	s.entryRange = r
	c.bytes += s.size()
}

// mergeNeighbors joins the span at position i with those that it touches, if they are small. A queue would
// otherwise leave a trail of empty spans. The caller holds mu.
func (c *scanCache) mergeNeighbors(index *cachedIndex, i int) {
	for _, right := range []int{i + 1, i} {
		if right == 0 || right == len(index.spans) {
			continue
		}
		a := index.spans[right-1]
		b := index.spans[right]
		if len(a.entries)+len(b.entries) <= spanBytes && bytes.Equal(a.Limit, b.Start) {
			c.remove(b)
			c.replace(a, entryRange{Range: util.Range{Start: a.Start, Limit: b.Limit}, entries: slices.Concat(a.entries, b.entries)})
			c.recent.MoveToFront(a.element)
		}
	}
}

// remove drops a span. The caller holds mu.
func (c *scanCache) remove(s *span) {
	i := s.index.firstEndingAfter(s.Start)
	s.index.spans = slices.Delete(s.index.spans, i, i+1)
	c.recent.Remove(s.element)
	c.bytes -= s.size()
	c.forgetIfUnused(s.index)
}

func (c *scanCache) forgetIfUnused(index *cachedIndex) {
	if len(index.spans) == 0 && len(index.filling) == 0 {
		delete(c.indexes, index.prefix)
	}
}

// evict drops the least recently used spans until the rest fits. The caller holds mu.
func (c *scanCache) evict() {
	for c.bytes > c.maxBytes {
		c.remove(c.recent.Back().Value.(*span))
	}
}

// cachedScan is the state of an index at the beginning of a scan.
type cachedScan struct {
	cached    []entryRange      // with which the scan begins; they agree with the snapshot except for the unsettled keys
	rest      scanRange         // the keys after those
	unsettled [][]byte          // keys in cached that were being written
	snapshot  *leveldb.Snapshot // nil if there is no rest, and no key is unsettled

	// These are guarded by scanCache.mu.
	index       *cachedIndex // nil unless the scan is in its list of those that are filling
	laterWrites []indexEntry // to the rest, which the snapshot may lack
}

// beginScan returns what the cache has of a range that is not empty. Unless it fails, the caller must call endScan.
func (c *scanCache) beginScan(db *leveldb.DB, keys scanRange) (scan *cachedScan, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	prefix := record.IndexPrefix(keys.Start)
	index := c.indexes[string(prefix)]
	scan = &cachedScan{rest: keys}
	if index != nil {
		c.takeSpans(index, scan)
	}
	if len(scan.cached) > 0 {
		scan.unsettled, err = c.keysBeingWritten(keys.withEnd(scan.rest.origin()).Range)
		if err != nil {
			return nil, err
		}
	}
	if scan.rest.isEmpty() && len(scan.unsettled) == 0 {
		return scan, nil
	}

	scan.snapshot, err = db.GetSnapshot()
	if err != nil || scan.rest.isEmpty() || prefix == nil {
		return scan, err
	}
	if index == nil {
		index = &cachedIndex{prefix: string(prefix)}
		if c.indexes == nil {
			c.indexes = map[string]*cachedIndex{}
		}
		c.indexes[index.prefix] = index
	}
	scan.index = index
	index.filling = append(index.filling, scan)
	return scan, nil
}

// takeSpans moves the spans with which a scan begins from its rest to its cached ranges. The caller holds mu.
func (c *scanCache) takeSpans(index *cachedIndex, scan *cachedScan) {
	for !scan.rest.isEmpty() && len(scan.cached) < maxScanSpans {
		s := index.firstVisited(scan.rest)
		if s == nil {
			return
		}
		bounds := scanRange{Range: s.Range, reverse: scan.rest.reverse}
		if !scan.rest.withEnd(bounds.origin()).isEmpty() { // there is a gap before the span
			return
		}
		s.reverse = bounds.reverse
		c.recent.MoveToFront(s.element)
		scan.cached = append(scan.cached, s.entryRange)
		scan.rest = scan.rest.withOrigin(bounds.end())
	}
}

// keysBeingWritten returns the keys in a range that the database may have changed before the cache. The caller
// holds mu.
func (c *scanCache) keysBeingWritten(bounds util.Range) (keys [][]byte, _ error) {
	for _, batch := range c.writing {
		err := batch.Replay(entryVisitor(func(entry indexEntry) {
			if rangeContains(bounds, entry.key) {
				keys = append(keys, bytes.Clone(entry.key))
			}
		}))
		if err != nil {
			return nil, err
		}
	}
	return keys, nil
}

// endScan ends a scan, and caches found. That is the part of the rest with which the scan
// has continued, as of its snapshot. It may be empty.
func (c *scanCache) endScan(scan *cachedScan, found entryRange) {
	if scan.snapshot != nil {
		scan.snapshot.Release()
	}
	index := scan.index
	if index == nil {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.indexes[index.prefix] != index {
		return // a write has failed
	}
	if len(scan.laterWrites) < maxFillWrites {
		c.insert(index, found, scan.rest.reverse)
		for _, entry := range scan.laterWrites {
			c.apply(index, entry)
		}
	}
	index.filling = slices.DeleteFunc(index.filling, func(other *cachedScan) bool { return other == scan })
	c.forgetIfUnused(index)
	c.evict()
}

// insert adds spans for the parts of a range that have none. The caller holds mu.
func (c *scanCache) insert(index *cachedIndex, found entryRange, reverse bool) {
	for rest := (scanRange{Range: found.Range}); !rest.isEmpty(); {
		gap := rest
		rest.Start = rest.Limit
		if next := index.firstVisited(gap); next != nil {
			gap.Limit = next.Start
			rest.Start = next.Limit
		}
		if gap.isEmpty() {
			continue
		}
		for _, part := range found.within(gap.Range).split(spanBytes) {
			s := &span{entryRange: part, index: index, reverse: reverse}
			s.element = c.recent.PushFront(s)
			c.bytes += s.size()
			i := index.firstEndingAfter(s.Start)
			index.spans = slices.Insert(index.spans, i, s)
			c.mergeNeighbors(index, i)
		}
	}
}
