package replica

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/rondodb/rondo/storage/fields"
	"github.com/rondodb/rondo/storage/vclock"
)

// maxUnindexedReads bounds the objects that all searches examine at once. They are large, and are decoded.
const maxUnindexedReads = 4

// scanFieldIndex scans the requested ranges of a field index, and examines the keys in
// fields.UnindexedRange, which have too many entries to store.
func (s *scanner) scanFieldIndex(ctx context.Context) error {
	// This precedes the scan, which could miss a release that removes a lock meanwhile.
	if err := s.findLockedKeys(); err != nil {
		return err
	}

	// A key may become unindexed during the scan, or cease to be, so look before and after it.
	unindexed := map[string]bool{}
	if err := s.findUnindexedKeys(unindexed); err != nil {
		return err
	}
	if err := s.scanSpans(ctx, s.remainingSpans()); err != nil {
		return err
	}
	if err := s.findUnindexedKeys(unindexed); err != nil {
		return err
	}
	if s.response.Building {
		s.response.Entries = nil
		return nil
	}

	for _, name := range slices.Sorted(maps.Keys(unindexed)) {
		if err := s.replica.unindexedReads.Acquire(ctx, 1); err != nil {
			return err
		}
		err := s.addUnindexedKey(name)
		s.replica.unindexedReads.Release(1)
		if err != nil {
			return fmt.Errorf("search the members of a key: %w", err)
		}
	}
	return nil
}

// remainingSpans returns the ranges of entries that follow ScanRequest.After, in scan order.
func (s *scanner) remainingSpans() (spans []Span) {
	for _, r := range fields.EntryRanges(s.req.Page.Search.Ranges) {
		whole := Span{From: r.From, To: r.To, Reverse: s.req.Page.Reverse}
		if span := whole.RemainderAfter(s.req.After.Name); span.From < span.To {
			spans = append(spans, span)
		}
	}
	if s.req.Page.Reverse {
		slices.Reverse(spans)
	}
	return spans
}

// find scans one span of the index, and records in the response if the index is incomplete.
func (s *scanner) find(span Span, visit func(entry string, valueSize int) bool) error {
	complete, err := s.replica.store.Find(s.req.Bucket, s.req.Page.Search.Index, span.From, span.To, span.Reverse, visit)
	if err != nil {
		return fmt.Errorf("search index: %w", err)
	}
	s.response.Building = s.response.Building || !complete
	return nil
}

// scanSpans adds stored entries to the response, up to the limits of the request.
func (s *scanner) scanSpans(ctx context.Context, spans []Span) error {
	visit := func(entry string, valueSize int) bool {
		if strings.HasPrefix(entry[valueSize:], s.req.Prefix) {
			s.response.Entries = append(s.response.Entries, searchEntry(entry, valueSize))
			s.nameBytes += len(entry)
		}
		return s.recordExamined(ctx, Position{Name: entry}, searchCheckInterval)
	}
	for _, span := range spans {
		if err := s.find(span, visit); err != nil || !s.response.Done {
			return err
		}
	}
	return nil
}

func searchEntry(entry string, valueSize int) ScanEntry {
	return ScanEntry{Position: Position{Name: entry}, State: vclock.Live, ValueSize: valueSize}
}

// findLockedKeys reports the index as incomplete while it may lack an acknowledged transaction, and has those locks
// resolved. That happens only to transactions that began before their coordinator knew of the index.
func (s *scanner) findLockedKeys() error {
	if !s.bucket.Linearizable {
		return nil
	}
	return s.findMarkedKeys(fields.LockedRange, func(name string) {
		key := s.bucket.PlaceKey(s.layout, s.req.Bucket, name)
		if slices.Contains(s.req.Partitions, s.layout.Partition(key.Token)) { // no release reaches a former owner
			s.response.Building = true
			s.replica.config.Repropose(key)
		}
	})
}

// findUnindexedKeys adds to names the unindexed keys that the search must examine.
func (s *scanner) findUnindexedKeys(names map[string]bool) error {
	if !s.req.Page.Search.WithMembers {
		return nil
	}
	return s.findMarkedKeys(fields.UnindexedRange, func(name string) { names[name] = true })
}

// findMarkedKeys visits the keys with the search's prefix in a range of markers.
func (s *scanner) findMarkedKeys(markers fields.Range, visit func(name string)) error {
	span := Span{From: markers.From + s.req.Prefix, To: markers.To}
	return s.find(span, func(entry string, valueSize int) bool {
		name := entry[valueSize:]
		if !strings.HasPrefix(name, s.req.Prefix) {
			return false
		}
		visit(name)
		return true
	})
}

// addUnindexedKey adds to the response the first entry that a key would have in the part that was scanned.
// One is enough, because the coordinator then reads the key, and places it by its value.
func (s *scanner) addUnindexedKey(name string) error {
	encoded, _, err := s.replica.store.Get(s.bucket.PlaceKey(s.layout, s.req.Bucket, name))
	if err != nil || len(encoded) == 0 {
		return err
	}
	object, err := vclock.DecodeObject(encoded)
	if err != nil {
		return err
	}

	query := s.req.Page.Search
	search := fields.Search{Index: fields.Index{Fields: query.Index}, Ranges: query.Ranges, Reverse: s.req.Page.Reverse, After: s.req.After.Name}
	first := search.FirstEntry(name, object)
	wasScanned := s.response.Done || search.Compare(first, s.response.Reached.Name) <= 0
	if first == "" || !wasScanned {
		return nil
	}

	i, found := slices.BinarySearchFunc(s.response.Entries, first, func(e ScanEntry, entry string) int { return search.Compare(e.Name, entry) })
	if !found {
		s.response.Entries = slices.Insert(s.response.Entries, i, searchEntry(first, len(first)-len(name)))
	}
	if limit := max(s.req.Limit, 1); len(s.response.Entries) > limit {
		s.response.Entries = s.response.Entries[:limit]
		s.response.Reached = s.response.Entries[limit-1].Position
		s.response.Done = false
	}
	return nil
}
