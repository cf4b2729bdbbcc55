package fields

import (
	"encoding/json"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/rondodb/rondo/storage/vclock"
)

// Index describes which entries a secondary index has.
type Index struct {
	// Fields is the definition in the bucket's settings, such as "customer,created".
	Fields string

	// Sparse selects DynamoDB's rule: a version has an entry only if each of the fields is a string, a
	// number or a boolean. Before directory format 9, all compound indexes were sparse.
	Sparse bool
}

// IsCompound reports whether the index has more than one field.
func (x Index) IsCompound() bool { return strings.Contains(x.Fields, ",") }

// combinations describes the entries of one version in one index. It has the encoded values of each field,
// sorted, distinct and at least one. Every choice of one value for each field is an entry, so there can be
// far too many to enumerate.
type combinations [][]string

// combinationsOf returns the entries of one result of extractFields, or nil if it has none. encode returns
// the result of encodeField for a path.
func (x Index) combinationsOf(doc map[string]json.RawMessage, encode func(path string) []string) (c combinations) {
	for path := range strings.SplitSeq(x.Fields, ",") {
		if x.Sparse && hasMembers(doc[path]) {
			return nil
		}
		values := encode(path)
		if len(values) == 0 {
			isFirstField := c == nil
			if isFirstField || x.Sparse {
				return nil
			}
			values = []string{string(rune(kindMissing))}
		}
		c = append(c, values)
	}
	return c
}

// count returns the number of combinations, which could overflow an integer.
func (c combinations) count() float64 {
	count := 1.0
	for _, values := range c {
		count *= float64(len(values))
	}
	return count
}

// forEach calls visit with each combination, after prefix and truncated to maxEntryValueLen bytes.
func (c combinations) forEach(prefix string, visit func(value string)) {
	if len(c) == 0 {
		visit(prefix)
		return
	}
	for _, value := range c[0] {
		c[1:].forEach(prefix+truncate(value, maxEntryValueLen-len(prefix)), visit)
	}
}

func truncate(text string, length int) string { return text[:min(len(text), length)] }

// entrySet collects the entries of all versions of one key in one index.
type entrySet struct {
	single   []string        // the values of the versions with only one entry, which no limit counts
	multiple map[string]bool // the values of the other versions; incomplete if isUnindexed
	bytes    int             // of the entries for multiple

	// usage is the size of multiple as a fraction of MaxEntries or MaxEntryBytes, whichever is larger. It is
	// infinite beyond maxStoredUsage.
	usage float64
}

func (s *entrySet) isOversized() bool { return s.usage > 1 }

func (s *entrySet) isUnindexed() bool { return s.usage > maxStoredUsage }

func (s *entrySet) raiseUsage(entries float64) {
	s.usage = max(s.usage, entries/MaxEntries, float64(s.bytes)/MaxEntryBytes)
	if s.isUnindexed() {
		s.usage = math.Inf(1)
	}
}

// add adds the entries of one version.
func (s *entrySet) add(key string, version combinations) {
	if version.count() == 1 {
		version.forEach("", func(value string) { s.single = append(s.single, value) })
		return
	}
	s.raiseUsage(version.count())
	if s.isUnindexed() {
		return
	}

	if s.multiple == nil {
		s.multiple = map[string]bool{}
	}
	version.forEach("", func(value string) {
		if s.multiple[value] || s.isUnindexed() {
			return
		}
		s.multiple[value] = true
		s.bytes += len(value) + len(key)
		s.raiseUsage(float64(len(s.multiple)))
	})
}

// storedValues returns the values of the entries that a store keeps.
func (s *entrySet) storedValues() []string {
	values := s.single
	if s.isOversized() {
		values = append(values, OversizedRange.From)
	}
	if s.isUnindexed() {
		return append(values, UnindexedRange.From)
	}
	return slices.AppendSeq(values, maps.Keys(s.multiple))
}

// collectEntries returns the entries of an object in each of the indexes. It encodes each field only once,
// because a large one may be part of every index.
func collectEntries(key string, object vclock.Object, indexes []Index) []entrySet {
	documents := extractFields(object, indexes...)
	release := reserveForMembers(documents)
	defer release()

	sets := make([]entrySet, len(indexes))
	for _, doc := range documents {
		encoded := map[string][]string{}
		for path, value := range doc {
			encoded[path] = encodeField(value, MaxStoredEntries, nil)
		}
		for i, index := range indexes {
			version := index.combinationsOf(doc, func(path string) []string { return encoded[path] })
			if version != nil {
				sets[i].add(key, version)
			}
		}
	}
	return sets
}

// EntryValues returns the encoded values of a key's entries in each of the indexes, as far as IndexEntry
// uses them. They may repeat. It may wait for memory; see document.Reserve.
func EntryValues(key string, object vclock.Object, indexes []Index) [][]string {
	values := make([][]string, len(indexes))
	for i, set := range collectEntries(key, object, indexes) {
		values[i] = set.storedValues()
	}
	return values
}
