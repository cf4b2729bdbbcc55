package fields

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"

	"github.com/rondodb/rondo/storage/vclock"
)

// These limit the entries of one key in one index, and so the cost of a write. CheckWrite enforces them.
// A key can be oversized anyway: it may precede the index, or result from a merge or a restore.
const (
	MaxEntries    = 1000
	MaxEntryBytes = 256 << 10 // of all entries, each of which includes the key
)

// Up to maxStoredUsage times the limits, an oversized key has ordinary entries, and costs other queries
// nothing. That covers a merge of concurrent writes on all replicas. A larger key is unindexed: every query
// must examine its object.
const (
	maxStoredUsage   = 10
	MaxStoredEntries = maxStoredUsage * MaxEntries
)

// These ranges have one entry for each oversized key, and for each of those that is also unindexed. They
// precede the ranges of all queries.
var (
	OversizedRange = Range{From: string(rune(kindOversized)), To: string(rune(kindOversized + 1))}
	UnindexedRange = Range{From: string(rune(kindUnindexed)), To: string(rune(kindUnindexed + 1))}
)

// maxChangeableLen is the encoded length up to which a field with one value, such as a status or a time,
// may change in an oversized key.
const maxChangeableLen = 64

// CheckWrite returns an error for the user if replacing the object before by after makes a key oversized
// in one of a bucket's indexes, or adds to a key that is. It may wait for memory; see document.Reserve.
func CheckWrite(definitions, key string, before, after vclock.Object) error {
	var indexes []Index
	for _, definition := range SplitDefinitions(definitions) {
		indexes = append(indexes, Index{Fields: definition})
	}
	for i, entries := range collectEntries(key, after, indexes) {
		if !entries.isOversized() {
			continue
		}
		index := indexes[i]
		previous := collectEntries(key, before, []Index{index})[0]

		// Comparing the sizes is not enough. Concurrent writes could each replace all members, and the
		// merged key would grow with every round.
		if entries.usage > previous.usage || index.addsMembers(before, after) {
			return fmt.Errorf("the key would exceed the limit of %d entries or %d KiB in the index %s, which has an entry for each combination of the members of its arrays and sets, in all siblings: remove members, or store each member under its own key", MaxEntries, MaxEntryBytes>>10, index.Fields)
		}
	}
	return nil
}

// addsMembers reports whether after has a combination of members that before lacks.
func (x Index) addsMembers(before, after vclock.Object) bool {
	oldDocuments := extractFields(before, x)
	newDocuments := extractFields(after, x)
	release := reserveForMembers(slices.Concat(oldDocuments, newDocuments))
	defer release()

	oldVersions := x.allCombinations(oldDocuments)
	return slices.ContainsFunc(x.allCombinations(newDocuments), func(version combinations) bool {
		return version.count() > 1 && !version.isCoveredBy(oldVersions)
	})
}

// allCombinations returns the entries of each version that has any, however many members it has.
func (x Index) allCombinations(documents []map[string]json.RawMessage) (versions []combinations) {
	for _, doc := range documents {
		version := x.combinationsOf(doc, func(path string) []string { return encodeField(doc[path], math.MaxInt, nil) })
		if version != nil {
			versions = append(versions, version)
		}
	}
	return versions
}

// isCoveredBy reports whether other versions have all of these combinations, except for the fields that may
// change. The members of the largest field may be spread over several, as when a write merges siblings.
func (c combinations) isCoveredBy(others []combinations) bool {
	largest := 0
	for i := range c {
		if len(c[i]) > len(c[largest]) {
			largest = i
		}
	}

	var known []string
	for _, other := range others {
		hasOtherFields := true
		for i, values := range c {
			mayChange := len(values) == 1 && len(values[0]) <= maxChangeableLen
			if i != largest && !mayChange {
				hasOtherFields = hasOtherFields && containsAll(other[i], values)
			}
		}
		if hasOtherFields {
			known = append(known, other[largest]...)
		}
	}
	slices.Sort(known)
	return containsAll(known, c[largest])
}

func containsAll(sorted, values []string) bool {
	for _, value := range values {
		if _, found := slices.BinarySearch(sorted, value); !found {
			return false
		}
	}
	return true
}
