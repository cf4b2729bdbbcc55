package replica

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/rondodb/rondo/storage/fields"
	"github.com/rondodb/rondo/storage/vclock"
)

// MaxOversizedKeys is the number of keys in fields.OversizedRange that a search examines on one node.
const MaxOversizedKeys = 100

// scanFieldIndex scans the requested ranges of a field index, as if oversized keys had all their entries.
func (s *scanner) scanFieldIndex(ctx context.Context) error {
	spans := s.remainingSpans()

	// A key may become oversized during the scan, or cease to be, so look before and after it.
	oversized := map[string]bool{}
	if err := s.findOversizedKeys(oversized); err != nil {
		return err
	}
	if err := s.scanSpans(ctx, spans); err != nil {
		return err
	}
	if err := s.findOversizedKeys(oversized); err != nil {
		return err
	}
	if s.response.Building || s.response.ExcessOversizedKey != "" {
		s.response.Entries = nil
		return nil
	}

	for name := range oversized {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := s.addOversizedKey(name, spans); err != nil {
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
			s.addIndexEntry(entry, valueSize)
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

func (s *scanner) addIndexEntry(entry string, valueSize int) {
	s.response.Entries = append(s.response.Entries, ScanEntry{Position: Position{Name: entry}, State: vclock.Live, ValueSize: valueSize})
}

// findOversizedKeys adds to names the oversized keys that the search must examine.
func (s *scanner) findOversizedKeys(names map[string]bool) error {
	if !s.req.Page.Search.WithMembers {
		return nil
	}
	span := Span{From: fields.OversizedRange.From + s.req.Prefix, To: fields.OversizedRange.To}
	return s.find(span, func(entry string, valueSize int) bool {
		name := entry[valueSize:]
		if !strings.HasPrefix(name, s.req.Prefix) {
			return false
		}
		names[name] = true
		if len(names) > MaxOversizedKeys {
			s.response.ExcessOversizedKey = name
			return false
		}
		return true
	})
}

// addOversizedKey adds to the response the entries that a key would have in the part that was scanned.
func (s *scanner) addOversizedKey(name string, spans []Span) error {
	encoded, _, err := s.replica.store.Get(s.bucket.PlaceKey(s.layout, s.req.Bucket, name))
	if err != nil || len(encoded) == 0 {
		return err
	}
	object, err := vclock.DecodeObject(encoded)
	if err != nil {
		return err
	}

	index := s.req.Page.Search.Index
	for value := range fields.AllValues(fields.ExtractFields(object, index), index) {
		entry, valueSize := fields.IndexEntry(value, name)
		isRequested := slices.ContainsFunc(spans, func(span Span) bool { return span.From <= entry && entry < span.To })
		wasScanned := s.response.Done || s.compareEntries(entry, s.response.Reached.Name) <= 0
		if isRequested && wasScanned {
			s.addIndexEntry(entry, valueSize)
		}
		if len(s.response.Entries) > 2*s.req.Limit { // an array can have millions of elements
			s.sortAndTruncate()
		}
	}
	s.sortAndTruncate()
	return nil
}

// sortAndTruncate restores the order of the entries, and ends the response at ScanRequest.Limit.
func (s *scanner) sortAndTruncate() {
	entries := s.response.Entries
	slices.SortFunc(entries, func(a, b ScanEntry) int { return s.compareEntries(a.Name, b.Name) })
	entries = slices.CompactFunc(entries, func(a, b ScanEntry) bool { return a.Name == b.Name })
	if limit := max(1, s.req.Limit); len(entries) > limit {
		entries = entries[:limit]
		s.response.Reached = entries[limit-1].Position
		s.response.Done = false
	}
	s.response.Entries = entries
}

// compareEntries compares two entries of a field index in scan order.
func (s *scanner) compareEntries(a, b string) int {
	if s.req.Page.Reverse {
		return strings.Compare(b, a)
	}
	return strings.Compare(a, b)
}
