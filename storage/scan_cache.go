package storage

import (
	"bytes"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/storage/record"
)

// The limits of the scan cache. They allow for about 16 MiB of entries.
const (
	maxHeads         = 1024
	maxHeadsPerIndex = 32
	maxHeadBytes     = 16 << 10
	entryOverhead    = 64 // bytes of an indexEntry besides its key and value

	// maxRefillWrites limits the writes that are logged while one scan refills a head.
	maxRefillWrites = 4096
)

// scanCache holds the first entries of index ranges whose scans were slow. goleveldb keeps deleted
// entries until a compaction, so without the cache, each poll of a job queue would iterate over all
// finished jobs. Every batch passes through the cache, so a scan returns the same entries with and
// without it. The zero value is an empty cache. It is safe for concurrent use.
type scanCache struct {
	deletions atomic.Int64 // of index entries, since Open

	mu      sync.Mutex               // guards the fields below, and all cached heads
	heads   map[string][]*cachedHead // by record.IndexPrefix, least recently used first
	count   int                      // of heads
	writing []*leveldb.Batch         // between beginWrite and endWrite
}

// cachedHead is a head that follows all writes. One scan at a time may refill it, which replaces it
// by what that scan has read.
type cachedHead struct {
	rangeHead
	refilling    bool
	refillWrites []indexEntry // writes to the index that the snapshot of that scan may lack
}

// indexEntry is a record of the listing index or of a field index. Its bytes are never modified.
type indexEntry struct {
	key     []byte
	value   []byte
	deleted bool
}

func (e indexEntry) size() int { return len(e.key) + len(e.value) + entryOverhead }

func (e indexEntry) clone() indexEntry {
	return indexEntry{key: bytes.Clone(e.key), value: bytes.Clone(e.value), deleted: e.deleted}
}

// rangeHead is the part of a range at which scans begin, with all of its entries.
type rangeHead struct {
	scanRange
	entries []indexEntry // in scan order
	size    int          // of the entries in bytes; at most maxHeadBytes
}

// apply adds, replaces or deletes an entry, unless it is outside the head. It copies the entry. If the
// head becomes too large, it is shortened.
func (h *rangeHead) apply(entry indexEntry) {
	if !h.contains(entry.key) {
		return
	}
	i, found := slices.BinarySearchFunc(h.entries, entry, func(a, b indexEntry) int {
		if h.reverse {
			return bytes.Compare(b.key, a.key)
		}
		return bytes.Compare(a.key, b.key)
	})
	if found {
		h.remove(i)
	}
	if entry.deleted {
		return
	}

	h.entries = slices.Insert(h.entries, i, entry.clone())
	h.size += entry.size()
	for h.size > maxHeadBytes {
		last := len(h.entries) - 1
		h.scanRange = h.before(h.entries[last].key)
		h.remove(last)
	}
}

func (h *rangeHead) remove(i int) {
	h.size -= h.entries[i].size()
	h.entries = slices.Delete(h.entries, i, i+1)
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

// endWrite applies a batch to the heads. If the write has failed, its effect is unknown, and the cache
// is emptied.
func (c *scanCache) endWrite(batch *leveldb.Batch, writeErr error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	i := slices.Index(c.writing, batch)
	c.writing = slices.Delete(c.writing, i, i+1)
	if writeErr != nil || batch.Replay(c) != nil {
		c.heads = nil
		c.count = 0
	}
}

// Put and Delete implement leveldb.BatchReplay for endWrite, which must not allocate.
func (c *scanCache) Put(key, value []byte) { c.apply(indexEntry{key: key, value: value}) }

func (c *scanCache) Delete(key []byte) { c.apply(indexEntry{key: key, deleted: true}) }

func (c *scanCache) apply(entry indexEntry) {
	index := record.IndexPrefix(entry.key)
	if index == nil {
		return
	}
	if entry.deleted {
		c.deletions.Add(1)
	}
	for _, head := range c.heads[string(index)] {
		head.apply(entry)
		if head.refilling && len(head.refillWrites) < maxRefillWrites {
			head.refillWrites = append(head.refillWrites, entry.clone())
		}
	}
}

// admit creates an empty head where a slow scan began. The next scan from there fills it, so scans that
// are fast or not repeated copy no entries.
func (c *scanCache) admit(scan scanRange) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.find(scan) != nil {
		return
	}
	if c.heads == nil {
		c.heads = map[string][]*cachedHead{}
	}

	index := string(record.IndexPrefix(scan.Start))
	if len(c.heads[index]) == maxHeadsPerIndex {
		c.evictFrom(index)
	}
	for other := range c.heads { // in random order
		if c.count < maxHeads {
			break
		}
		c.evictFrom(other)
	}

	origin := bytes.Clone(scan.origin())
	head := &cachedHead{}
	head.scanRange = scanRange{Range: util.Range{Start: origin, Limit: origin}, reverse: scan.reverse}
	c.heads[index] = append(c.heads[index], head)
	c.count++
}

// evictFrom drops the least recently used head of an index. The caller holds mu.
func (c *scanCache) evictFrom(index string) {
	c.heads[index] = slices.Delete(c.heads[index], 0, 1)
	c.count--
	if len(c.heads[index]) == 0 {
		delete(c.heads, index)
	}
}

// find returns a head in which a scan begins and marks it as used, or returns nil. The caller holds mu.
func (c *scanCache) find(scan scanRange) *cachedHead {
	heads := c.heads[string(record.IndexPrefix(scan.Start))]
	for i, head := range slices.Backward(heads) {
		if scan.beginsIn(head.scanRange) {
			copy(heads[i:], heads[i+1:])
			heads[len(heads)-1] = head
			return head
		}
	}
	return nil
}

// cachedScan is a scan that begins in a cached head.
type cachedScan struct {
	snapshot  *leveldb.Snapshot
	head      rangeHead   // a copy, which agrees with the snapshot except for the unsettled keys
	unsettled [][]byte    // keys in the head that were being written when the snapshot was taken
	refills   *cachedHead // nil if another scan is refilling the head
}

// beginScan returns nil if a scan does not begin in a cached head. Otherwise the caller must call
// endScan.
func (c *scanCache) beginScan(db *leveldb.DB, keys scanRange) (*cachedScan, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	head := c.find(keys)
	if head == nil {
		return nil, nil
	}

	scan := &cachedScan{head: head.rangeHead}
	scan.head.entries = slices.Clone(head.entries)
	for _, batch := range c.writing {
		err := batch.Replay(entryVisitor(func(entry indexEntry) {
			if head.contains(entry.key) {
				scan.unsettled = append(scan.unsettled, bytes.Clone(entry.key))
			}
		}))
		if err != nil {
			return nil, err
		}
	}
	snapshot, err := db.GetSnapshot()
	if err != nil {
		return nil, err
	}
	scan.snapshot = snapshot
	if !head.refilling {
		head.refilling = true
		scan.refills = head
	}
	return scan, nil
}

// endScan ends a scan. If the scan has read beyond its head, extended is the longer head as of its
// snapshot. Otherwise it is nil.
func (c *scanCache) endScan(scan *cachedScan, extended *rangeHead) {
	scan.snapshot.Release()
	head := scan.refills
	if head == nil {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if extended != nil && len(head.refillWrites) < maxRefillWrites {
		head.rangeHead = *extended
		for _, entry := range head.refillWrites {
			head.apply(entry)
		}
	}
	head.refilling = false
	head.refillWrites = nil
}
