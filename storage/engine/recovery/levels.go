package recovery

import (
	"bytes"
	"slices"
	"sort"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/rondodb/rondo/storage/engine/disk"
)

// maxOverlap is how many tables of the next level a table may overlap. A compaction rewrites them at
// once, so this limits the space that it needs.
const maxOverlap = 25

// assignLevels returns the tables that are needed, with levels that meet goleveldb's assumptions:
//
//   - A read ends at the first level that has its key, so a table must be above all that it hides.
//   - Below level 0, the tables of a level do not overlap.
//
// It fills the levels from the bottom, each with as many tables as fit. The rest stays on level 0, where
// any tables can be together, because reads compare the sequence numbers there.
func assignLevels(tables []*foundTable, options *opt.Options) (assigned []disk.Table) {
	remaining := slices.DeleteFunc(slices.Clone(tables), func(t *foundTable) bool { return !t.isNeeded })
	slices.SortFunc(remaining, func(a, b *foundTable) int { return internalKeyComparer{}.Compare(a.Last, b.Last) })
	var totalBytes int64
	for _, t := range remaining {
		totalBytes += t.Size
	}
	bottom := 1
	for options.GetCompactionTotalSize(bottom) < totalBytes {
		bottom++
	}

	var below []disk.Table
	for level := bottom; level > 0; level-- {
		var chosen []disk.Table
		for _, t := range remaining {
			isFree := len(chosen) == 0 || endsBefore(chosen[len(chosen)-1], t.Table)
			if isFree && t.hidesOnlyTablesBelow(level) && countOverlaps(below, t.Table) <= maxOverlap {
				t.Level = level
				chosen = append(chosen, t.Table)
			}
		}
		remaining = slices.DeleteFunc(remaining, func(t *foundTable) bool { return t.Level > 0 })
		assigned = append(assigned, chosen...)
		below = chosen
	}
	for _, t := range remaining {
		assigned = append(assigned, t.Table)
	}
	return assigned
}

func (t *foundTable) hidesOnlyTablesBelow(level int) bool {
	for hidden := range t.hides {
		if hidden.isNeeded && hidden.Level <= level {
			return false
		}
	}
	return true
}

// endsBefore reports whether all keys of a are smaller than those of b.
func endsBefore(a, b disk.Table) bool {
	return bytes.Compare(disk.UserKey(a.Last), disk.UserKey(b.First)) < 0
}

// countOverlaps returns how many tables of a sorted level overlap t.
func countOverlaps(level []disk.Table, t disk.Table) int {
	first := sort.Search(len(level), func(i int) bool { return !endsBefore(level[i], t) })
	end := sort.Search(len(level), func(i int) bool { return endsBefore(t, level[i]) })
	return end - first
}
