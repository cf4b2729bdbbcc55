package fields

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// maxExpandedQuery bounds the bytes of Query.Is in all combinations of types. Each value that could be a
// number or a boolean doubles the combinations, and all of them are sent to the replicas.
const maxExpandedQuery = 512 << 10

// Query is a query on an index. Its values are untyped text: 5 matches both the number and the
// string "5".
type Query struct {
	By   string   // the index
	Is   []string // exact values of its leading fields
	From string   // inclusive lower bound of the next field; "" means none
	To   string   // exclusive upper bound of the next field; "" means none
}

// Range is the range [From, To) of encoded values.
type Range struct {
	From string
	To   string
}

// Ranges returns the sorted ranges of encoded values that match the query. From and To are interpreted
// together, either both as numbers or both as strings.
func (q *Query) Ranges() ([]Range, error) {
	fieldCount := strings.Count(q.By, ",") + 1
	hasBounds := q.From != "" || q.To != ""
	switch {
	case len(q.Is) > fieldCount:
		return nil, fmt.Errorf("is= is given %d times, but the index %s has only %d fields", len(q.Is), q.By, fieldCount)
	case len(q.Is) == fieldCount && hasBounds:
		return nil, errors.New("from= and to= apply to the field after those given by is=, but the index has no further field")
	case expandedSize(q.Is) > maxExpandedQuery:
		return nil, errors.New("the values to search for are too long for a query with so many numbers: use at most 2,048 bytes in total")
	}

	var ranges []Range
	for _, prefix := range encodePrefixes(q.Is) {
		if !hasBounds {
			ranges = append(ranges, Range{max(prefix, LockedRange.To), prefixEnd(prefix)})
			continue
		}
		for _, kind := range []byte{kindNumber, kindString} {
			from, fromOK := encodeBound(kind, q.From, kind)
			to, toOK := encodeBound(kind, q.To, kind+1)
			if fromOK && toOK && from < to {
				ranges = append(ranges, Range{prefix + from, prefix + to})
			}
		}
	}
	slices.SortFunc(ranges, func(a, b Range) int { return strings.Compare(a.From, b.From) })
	return ranges, nil
}

// CompareBounds compares two bounds of a query: as numbers if both are, and otherwise as bytes.
func CompareBounds(a, b string) int {
	encodedA, aIsNumber := encodeAs(kindNumber, a)
	encodedB, bIsNumber := encodeAs(kindNumber, b)
	if aIsNumber && bIsNumber {
		return strings.Compare(encodedA, encodedB)
	}
	return strings.Compare(a, b)
}

// expandedSize estimates the total size of the result of encodePrefixes, in bytes.
func expandedSize(texts []string) int {
	size := 0
	combinations := 1
	for _, text := range texts {
		size += len(text)
		combinations *= len(encodeAsAllTypes(text))
	}
	return size * combinations
}

// encodePrefixes returns the encodings of a sequence of untyped values, for all combinations of
// their types.
func encodePrefixes(texts []string) []string {
	prefixes := []string{""}
	for _, text := range texts {
		var extended []string
		for _, prefix := range prefixes {
			for _, value := range encodeAsAllTypes(text) {
				extended = append(extended, prefix+value)
			}
		}
		prefixes = extended
	}
	return prefixes
}

// encodeAsAllTypes returns the encodings of text as each type that it can have.
func encodeAsAllTypes(text string) (encodings []string) {
	switch text {
	case "false":
		encodings = append(encodings, string([]byte{kindFalse}))
	case "true":
		encodings = append(encodings, string([]byte{kindTrue}))
	}
	for _, kind := range []byte{kindNumber, kindString} {
		if value, ok := encodeAs(kind, text); ok {
			encodings = append(encodings, value)
		}
	}
	return encodings
}

// encodeBound is encodeAs for a bound of a range. If text is empty, the bound is the byte unbounded.
func encodeBound(kind byte, text string, unbounded byte) (string, bool) {
	if text == "" {
		return string([]byte{unbounded}), true
	}
	return encodeAs(kind, text)
}

// encodeAs encodes text as a value of kindString or kindNumber. It returns false if that is impossible.
func encodeAs(kind byte, text string) (string, bool) {
	if kind == kindString {
		return string(appendString(nil, text)), true
	}
	if !isNumber(text) {
		return "", false
	}
	encoded, ok := appendNumber(nil, text)
	return string(encoded), ok
}

// prefixEnd returns the smallest string that sorts after all encodings with this prefix.
func prefixEnd(prefix string) string {
	b := []byte(prefix)
	for len(b) > 0 && b[len(b)-1] == 0xff {
		b = b[:len(b)-1]
	}
	if len(b) == 0 {
		return string([]byte{kindEnd})
	}
	b[len(b)-1]++
	return string(b)
}

// EntryRanges converts sorted ranges of values into the ranges of entries to scan. Because entries
// contain truncated values, ranges may overlap after the conversion; those are merged.
func EntryRanges(ranges []Range) (merged []Range) {
	for _, r := range ranges {
		r.From = r.From[:min(len(r.From), maxEntryValueLen)]
		if len(r.To) > maxEntryValueLen {
			r.To = prefixEnd(r.To[:maxEntryValueLen])
		}
		if last := len(merged) - 1; last >= 0 && r.From < merged[last].To {
			merged[last].To = max(merged[last].To, r.To)
		} else {
			merged = append(merged, r)
		}
	}
	return merged
}
