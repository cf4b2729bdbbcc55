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

// These limit the keys in fields.OversizedRange that a search examines on one node.
const (
	MaxOversizedKeys  = 100
	MaxOversizedBytes = 8 << 20 // of their objects; the last one may exceed it
)

// scanFieldIndex scans the requested ranges of a field index, and examines its oversized keys.
func (s *scanner) scanFieldIndex(ctx context.Context) error {
	// A key may become oversized during the scan, or cease to be, so look before and after it.
	oversized := map[string]bool{}
	if err := s.findOversizedKeys(oversized); err != nil {
		return err
	}
	if err := s.scanSpans(ctx, s.remainingSpans()); err != nil {
		return err
	}
	if err := s.findOversizedKeys(oversized); err != nil {
		return err
	}
	if s.response.Building || s.response.ExcessOversizedKey != "" {
		s.response.Entries = nil
		return nil
	}

	for _, name := range slices.Sorted(maps.Keys(oversized)) {
		if s.objectBytes > MaxOversizedBytes {
			s.response.ExcessOversizedKey = name
			return nil
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := s.addOversizedKey(name); err != nil {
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

// addOversizedKey adds to the response the first entry that a key would have in the part that was scanned.
// One is enough, because the coordinator then reads the key, and places it by its value.
func (s *scanner) addOversizedKey(name string) error {
	encoded, _, err := s.replica.store.Get(s.bucket.PlaceKey(s.layout, s.req.Bucket, name))
	if err != nil || len(encoded) == 0 {
		return err
	}
	s.objectBytes += len(encoded)
	object, err := vclock.DecodeObject(encoded)
	if err != nil {
		return err
	}

	index := s.req.Page.Search.Index
	first := ""
	for value := range fields.AllValues(fields.ExtractFields(object, index), index) {
		if !fields.InRanges(s.req.Page.Search.Ranges, value) {
			continue
		}
		entry, _ := fields.IndexEntry(value, name)
		followsCursor := s.req.After.Name == "" || s.compareEntries(entry, s.req.After.Name) > 0
		if followsCursor && (first == "" || s.compareEntries(entry, first) < 0) {
			first = entry
		}
	}
	wasScanned := s.response.Done || s.compareEntries(first, s.response.Reached.Name) <= 0
	if first == "" || !wasScanned {
		return nil
	}

	i, found := slices.BinarySearchFunc(s.response.Entries, first, func(e ScanEntry, entry string) int { return s.compareEntries(e.Name, entry) })
	if !found {
		s.response.Entries = slices.Insert(s.response.Entries, i, searchEntry(first, len(first)-len(name)))
	}
	return nil
}

// compareEntries compares two entries of a field index in scan order.
func (s *scanner) compareEntries(a, b string) int {
	if s.req.Page.Reverse {
		return strings.Compare(b, a)
	}
	return strings.Compare(a, b)
}
