package fields

import (
	"bytes"
	"encoding/json"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/storage/document"
)

// These limit the entries for the members of one key in one index, and so the cost of a write. A key with
// more is oversized: it gets one entry in OversizedRange instead, and queries examine its object.
const (
	MaxMembers     = 1000
	MaxMemberBytes = 256 << 10 // of the entries, each of which includes the key
)

// OversizedRange has an entry for each oversized key. It precedes the ranges of all queries.
var OversizedRange = Range{From: string(rune(kindOversized)), To: string(rune(kindOversized + 1))}

// HasMembers reports whether an index includes the members of arrays and sets. One with several fields
// does not, because it would need an entry for each combination.
func HasMembers(index string) bool { return !strings.Contains(index, ",") }

// AllValues yields the result of EncodeIndexValues and the encoded members, however many there are. They
// are not sorted, and may repeat. The loop body must not block; see document.Reserve.
func AllValues(documents []map[string]json.RawMessage, index string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, value := range EncodeIndexValues(documents, index) {
			if !yield(value) {
				return
			}
		}
		encodeMembers(documents, index)(yield)
	}
}

// memberEntryValues returns the values of the entries for the members of a key, within the limits.
func memberEntryValues(documents []map[string]json.RawMessage, index, key string) []string {
	distinct := map[string]bool{}
	size := 0
	for value := range encodeMembers(documents, index) {
		value = value[:min(len(value), maxEntryValueLen)]
		if distinct[value] {
			continue
		}
		distinct[value] = true
		size += len(value) + len(key)
		if len(distinct) > MaxMembers || size > MaxMemberBytes {
			return []string{OversizedRange.From}
		}
	}
	return slices.Collect(maps.Keys(distinct))
}

// encodeMembers yields the encoded members of the arrays and sets in the result of ExtractFields.
func encodeMembers(documents []map[string]json.RawMessage, index string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, doc := range documents {
			value := doc[index] // missing unless HasMembers, because no path has a comma
			if bytes.HasPrefix(value, []byte("[")) && !yieldElements(value, yield) {
				return
			}
			if bytes.HasPrefix(value, []byte("{")) && !yieldTrueFields(value, yield) {
				return
			}
		}
	}
}

// yieldElements yields the encoded elements of a JSON array. It returns false if yield does.
func yieldElements(array []byte, yield func(string) bool) bool {
	for element := range api.ArrayElements(array) {
		encoded, ok := appendJSON(nil, element)
		if ok && !yield(string(encoded)) {
			return false
		}
	}
	return true
}

// yieldTrueFields yields the encoded names of the fields of a JSON object whose value is true. If a name
// occurs more than once, the last occurrence wins. It returns false if yield does.
func yieldTrueFields(object []byte, yield func(string) bool) bool {
	release := document.Reserve(nil, object)
	defer release()
	isTrue := map[string]bool{}
	for name, value := range api.ObjectFields(object) {
		isTrue[name] = string(bytes.TrimSpace(value)) == "true"
	}
	for name, isMember := range isTrue {
		if isMember && !yield(string(appendString(nil, name))) {
			return false
		}
	}
	return true
}
