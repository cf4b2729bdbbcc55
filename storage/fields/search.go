package fields

import (
	"math"
	"slices"
	"sort"
	"strings"

	"github.com/rondodb/rondo/storage/vclock"
)

// Search evaluates a scan of an index against an object, instead of against stored entries.
type Search struct {
	Index   Index
	Ranges  []Range // the result of Query.Ranges
	Reverse bool    // the scan is in descending order
	After   string  // the scan begins after this entry; "" means at the start
}

// FirstEntry returns the entry at which the scan first finds a key, or "" if it does not find it. The cost
// depends on the number of members, not on that of their combinations. It may wait for memory; see
// document.Reserve.
func (s *Search) FirstEntry(key string, object vclock.Object) (first string) {
	documents := extractFields(object, s.Index)
	release := reserveForMembers(documents)
	defer release()

	leadingPath, _, _ := strings.Cut(s.Index.Fields, ",")
	for _, doc := range documents {
		version := s.Index.combinationsOf(doc, func(path string) []string {
			if path == leadingPath { // a lookup in a huge array then keeps and sorts almost nothing
				return encodeField(doc[path], math.MaxInt, s.mayBeginWith)
			}
			return encodeField(doc[path], math.MaxInt, nil)
		})
		if version == nil {
			continue
		}
		if s.Reverse {
			for _, values := range version {
				slices.Reverse(values)
			}
		}
		for _, r := range s.Ranges {
			entry := s.firstEntryIn(r, key, version)
			if entry != "" && (first == "" || s.Compare(entry, first) < 0) {
				first = entry
			}
		}
	}
	return first
}

// Compare compares two entries in scan order.
func (s *Search) Compare(a, b string) int {
	if s.Reverse {
		return strings.Compare(b, a)
	}
	return strings.Compare(a, b)
}

// mayBeginWith reports whether an encoded value with this prefix can be in one of the ranges.
func (s *Search) mayBeginWith(prefix string) bool {
	return slices.ContainsFunc(s.Ranges, func(r Range) bool { return truncate(r.From, len(prefix)) <= prefix && prefix < r.To })
}

// firstEntryIn is FirstEntry for one range, and one version whose values are in scan order.
func (s *Search) firstEntryIn(r Range, key string, version combinations) string {
	length := max(maxEntryValueLen, len(r.From), len(r.To)) // later bytes affect no comparison
	isAtOrAfterStart := func(value string) bool {
		if s.After != "" {
			if entry, _ := IndexEntry(value, key); s.Compare(entry, s.After) <= 0 {
				return false
			}
		}
		if s.Reverse {
			return value < r.To
		}
		return value >= r.From
	}

	value, found := version.seek(length, isAtOrAfterStart)
	if !found || value < r.From || value >= r.To {
		return ""
	}
	entry, _ := IndexEntry(value, key)
	return entry
}

// seek returns the first combination, truncated to length bytes, for which a condition holds. It must then
// hold for all later ones too. Combinations are ordered like numbers whose digits are the fields, so seek
// begins with the last one, and lowers each field as far as the condition allows.
func (c combinations) seek(length int, holds func(value string) bool) (value string, found bool) {
	chosen := make([]string, len(c))
	for i, values := range c {
		chosen[i] = values[len(values)-1]
	}
	join := func() (joined string) {
		for _, field := range chosen {
			joined += truncate(field, length-len(joined))
		}
		return joined
	}

	for i, values := range c {
		lowest := sort.Search(len(values)-1, func(j int) bool {
			chosen[i] = values[j]
			return holds(join())
		})
		chosen[i] = values[lowest]
	}
	value = join()
	return value, holds(value)
}
