package storage

import (
	"bytes"
	"slices"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"
)

// gapAfter is how long the search for the first entry of a range must take for the gap before that
// entry to be remembered.
const gapAfter = 2 * time.Millisecond

// knownGap remembers where an index is empty: the last range in which a scan had to skip many
// deleted entries. goleveldb keeps these until a compaction, so each look at the head of a queue
// would visit all finished jobs again. There is one for the listing index of each partition, and
// one for each field index. Safe for concurrent use.
type knownGap struct {
	mu   sync.Mutex
	last gap
	// scans holds the ranges of the scans that are looking for their first entry. Their iterators
	// do not see entries that are added meanwhile, so add cuts those out.
	scans []*gap
}

// gap is a range of keys: start is in it, end is not. The bytes of both are never modified.
type gap struct {
	start, end []byte
	reverse    bool // scans enter it at its end
}

// exclude shrinks the gap so that it does not contain key. It keeps the side at which scans enter.
func (g *gap) exclude(key []byte) {
	if bytes.Compare(key, g.start) < 0 || bytes.Compare(key, g.end) >= 0 {
		return
	}
	if g.reverse {
		g.start = append(bytes.Clone(key), 0)
		return
	}
	g.end = bytes.Clone(key)
}

func (g *gap) empty() bool { return bytes.Compare(g.start, g.end) >= 0 }

// trim returns the range without the part of the gap at its beginning, or at its end in reverse.
func (g *gap) trim(r util.Range, reverse bool) util.Range {
	switch {
	case !reverse && bytes.Compare(r.Start, g.start) >= 0 && bytes.Compare(r.Start, g.end) < 0:
		r.Start = g.end
	case reverse && bytes.Compare(r.Limit, g.start) > 0 && bytes.Compare(r.Limit, g.end) <= 0:
		r.Limit = g.start
	}
	return r
}

// begin registers a scan, and returns the part of keys that it has to visit. It must be called
// before the iterator is created. Either remember or abandon must follow.
func (p *knownGap) begin(keys util.Range, reverse bool) (util.Range, *gap) {
	p.mu.Lock()
	defer p.mu.Unlock()
	keys = p.last.trim(keys, reverse)
	scan := &gap{start: keys.Start, end: keys.Limit, reverse: reverse}
	p.scans = append(p.scans, scan)
	return keys, scan
}

// remember ends a scan, and keeps the gap before its first entry; nil = it found no entry. The new
// gap is joined with the last one if they touch.
func (p *knownGap) remember(scan *gap, first []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.unregister(scan)
	if first != nil {
		scan.exclude(first)
	}
	if scan.empty() {
		return
	}
	next := gap{start: bytes.Clone(scan.start), end: bytes.Clone(scan.end), reverse: scan.reverse}
	switch {
	case p.last.empty():
	case bytes.Equal(p.last.end, next.start):
		next.start = p.last.start
	case bytes.Equal(p.last.start, next.end):
		next.end = p.last.end
	}
	p.last = next
}

// abandon ends a scan that has found nothing worth remembering.
func (p *knownGap) abandon(scan *gap) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.unregister(scan)
}

func (p *knownGap) unregister(scan *gap) {
	p.scans = slices.DeleteFunc(p.scans, func(other *gap) bool { return other == scan })
}

// add notes a new entry of the index. It must be called after the entry is written, and before the
// write is acknowledged. key is called only if the entry could matter.
func (p *knownGap) add(key func() []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.last.empty() && len(p.scans) == 0 {
		return
	}
	k := key()
	p.last.exclude(k)
	for _, scan := range p.scans {
		scan.exclude(k)
	}
}
