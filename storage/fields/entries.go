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

// bytes returns the total size of the entries, including the key in each. It is an upper bound if some are
// truncated.
func (c combinations) bytes(key string) float64 {
	count := c.count()
	total := 0.0
	for _, values := range c {
		repeats := count / float64(len(values))
		for _, value := range values {
			total += repeats * float64(min(len(value), maxEntryValueLen))
		}
	}
	return min(total, count*maxEntryValueLen) + count*float64(len(key))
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

// usageOf returns a size as a fraction of MaxEntries or MaxEntryBytes, whichever is larger.
func usageOf(entries, bytes float64) float64 { return max(entries/MaxEntries, bytes/MaxEntryBytes) }

// entrySet holds the entries of all versions of one key in one index.
type entrySet struct {
	key      string
	single   []string       // the values of the versions with only one entry, which no limit counts
	multiple []combinations // the other versions
}

// add adds the entries of one version.
func (s *entrySet) add(version combinations) {
	if version.count() == 1 {
		version.forEach("", func(value string) { s.single = append(s.single, value) })
		return
	}
	isSame := func(other combinations) bool { return slices.EqualFunc(version, other, slices.Equal) }
	if !slices.ContainsFunc(s.multiple, isSame) {
		s.multiple = append(s.multiple, version)
	}
}

// largestUsage returns the usage of the largest version.
func (s *entrySet) largestUsage() (usage float64) {
	for _, version := range s.multiple {
		usage = max(usage, usageOf(version.count(), version.bytes(s.key)))
	}
	return usage
}

// usage returns the usage of the distinct entries of all versions. It may be infinite beyond maxStoredUsage.
func (s *entrySet) usage() float64 {
	if len(s.multiple) <= 1 {
		return s.largestUsage()
	}
	_, usage := s.enumerate()
	return usage
}

// enumerate returns the distinct values of s.multiple, and their usage. Beyond maxStoredUsage, it returns
// nil and infinity.
func (s *entrySet) enumerate() (values map[string]bool, usage float64) {
	usage = s.largestUsage()
	if usage > maxStoredUsage {
		return nil, math.Inf(1)
	}
	values = map[string]bool{}
	bytes := 0
	for _, version := range s.multiple {
		version.forEach("", func(value string) {
			if !values[value] {
				values[value] = true
				bytes += len(value) + len(s.key)
			}
		})
		usage = max(usage, usageOf(float64(len(values)), float64(bytes)))
		if usage > maxStoredUsage {
			return nil, math.Inf(1)
		}
	}
	return values, usage
}

// storedValues returns the values of the entries that a store keeps.
func (s *entrySet) storedValues() []string {
	if len(s.multiple) == 0 {
		return s.single
	}
	distinct, usage := s.enumerate()
	values := slices.AppendSeq(s.single, maps.Keys(distinct))
	if usage > 1 {
		values = append(values, OversizedRange.From)
	}
	if usage > maxStoredUsage {
		values = append(values, UnindexedRange.From)
	}
	return values
}

// collectEntries returns the entries of an object in each of the indexes. It stops reading a field after
// more than maxMembers members. It encodes each field only once, because a large one may be part of every
// index.
func collectEntries(key string, object vclock.Object, maxMembers int, indexes ...Index) []entrySet {
	documents := extractFields(object, indexes...)
	release := reserveForMembers(documents)
	defer release()

	sets := make([]entrySet, len(indexes))
	for _, doc := range documents {
		encoded := map[string][]string{}
		for path, value := range doc {
			encoded[path] = encodeField(value, maxMembers, nil)
		}
		for i, index := range indexes {
			version := index.combinationsOf(doc, func(path string) []string { return encoded[path] })
			if version != nil {
				sets[i].key = key
				sets[i].add(version)
			}
		}
	}
	return sets
}

// EntryValues returns the encoded values of a key's entries in each of the indexes, as far as IndexEntry
// uses them. They may repeat. It may wait for memory; see document.Reserve.
func EntryValues(key string, object vclock.Object, indexes []Index) [][]string {
	values := make([][]string, len(indexes))
	for i, set := range collectEntries(key, object, MaxStoredEntries, indexes...) {
		values[i] = set.storedValues()
	}
	return values
}
