package fields

import (
	"fmt"
	"math"

	"github.com/rondodb/rondo/storage/vclock"
)

// These limit the entries of one key in one index, and so the cost of a write. Write.Check enforces them.
// A key can be oversized anyway: it may precede the index, or result from a merge or a restore.
const (
	MaxEntries    = 1000
	MaxEntryBytes = 256 << 10 // of all entries, each of which includes the key
)

// Up to maxStoredUsage times the limits, an oversized key has ordinary entries, and costs other queries
// nothing. A larger key is unindexed: every query must examine its object.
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

// LockedRange has one entry for each key whose other entries may lack an acknowledged transaction. It also
// precedes the ranges of all queries.
var LockedRange = Range{From: string(rune(kindLocked)), To: string(rune(kindLocked + 1))}

// maxRewriteUsage is the multiple of the limits up to which any write may replace a larger value. Five
// replicas can each do that concurrently without exceeding maxStoredUsage.
const maxRewriteUsage = 2

// Write describes a client's PUT or PATCH.
type Write struct {
	Key    string
	Body   []byte // the value or the patch
	Before vclock.Object
	After  vclock.Object
}

// Check returns an error for the user if the write makes the key oversized in one of a bucket's indexes, or
// could make an oversized key grow. Otherwise it returns about the size of the entries that count toward
// the limits. It may wait for memory; see document.Reserve.
func (w *Write) Check(definitions string) (entryBytes int, err error) {
	var indexes []Index
	for _, definition := range SplitDefinitions(definitions) {
		indexes = append(indexes, Index{Fields: definition})
	}
	for i, entries := range collectEntries(w.Key, w.After, MaxEntries, indexes...) {
		if entries.usage() > 1 && !w.mayStayOversized(indexes[i]) {
			return 0, limitError(indexes[i], len(w.After.Siblings) > 1)
		}
		for _, version := range entries.multiple {
			entryBytes += int(min(version.bytes(w.Key), MaxEntryBytes))
		}
	}
	return entryBytes, nil
}

// mayStayOversized reports whether a write is allowed although its result exceeds the limits in an index.
func (w *Write) mayStayOversized(index Index) bool {
	entriesOf := func(object vclock.Object) *entrySet { return &collectEntries(w.Key, object, math.MaxInt, index)[0] }
	before := entriesOf(w.Before)
	previousUsage := before.usage()
	if previousUsage <= 1 {
		return false // without reading all members of the new value
	}
	after := entriesOf(w.After)
	usage := after.usage()
	if usage > previousUsage {
		return false
	}
	if usage <= maxRewriteUsage {
		return true
	}

	// The size of a merge must not become the allowance for each of the next concurrent writes, or one
	// writer could multiply it with every round.
	if !w.After.IsDocument() {
		replacesAllSiblings := len(after.multiple) == 1
		return replacesAllSiblings && usage <= before.largestUsage()
	}
	written := entriesOf(vclock.Object{Siblings: []vclock.Sibling{{ContentType: vclock.TypeJSON, Value: w.Body}}})
	setsMembers := len(written.single)+len(written.multiple) > 0
	return !setsMembers
}

func limitError(index Index, hasSiblings bool) error {
	advice := "remove members until it fits, or store each member under its own key"
	if hasSiblings {
		advice = "siblings count too, even expired ones, so read the key again, and write a value that fits with that context"
	}
	return fmt.Errorf("the key would exceed the limit of %d entries or %d KiB in the index %s, which has an entry for each combination of the members of its arrays and sets: %s", MaxEntries, MaxEntryBytes>>10, Quote(index.Fields), advice)
}
