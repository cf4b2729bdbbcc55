package lookup

import (
	"bytes"
	"cmp"
	"slices"
	"sort"

	"github.com/rondodb/rondo/storage/engine/disk"
)

// view is an immutable snapshot of the database's structure. Every write that has begun is in its
// tables, or will be in one of its write filters before it becomes readable.
type view struct {
	// Level 0 is sorted by table.editNumber, newest first. Each other level is sorted by key, and has no key
	// in two of its tables.
	levels [][]tableSpan

	writeFilters []*writeFilter // oldest first
}

// tableSpan is a table with the range of its keys; see keyPosition.
type tableSpan struct {
	first    uint64
	last     uint64
	firstKey []byte
	lastKey  []byte
	*table
}

// mayBeInMemtable reports whether a memtable may hold a key with this token.
func (v *view) mayBeInMemtable(token uint64) bool {
	return slices.ContainsFunc(v.writeFilters, func(r *writeFilter) bool { return r.mayContain(token) })
}

// candidates returns the tables of a level whose range includes a token. For level 0, it returns all.
func (v *view) candidates(level int, token uint64) []tableSpan {
	spans := v.levels[level]
	if level == 0 {
		return spans
	}
	first := sort.Search(len(spans), func(i int) bool { return spans[i].last >= token })
	end := first
	for end < len(spans) && spans[end].first <= token {
		end++
	}
	return spans[first:end]
}

// find returns the newest record of a key in the tables, or the zero record. The first level that has
// the key has its newest record. In level 0, a table that was added since Open is a flushed memtable,
// and so newer than all that follow it. The others are in no order, because a salvage puts all tables
// there.
func (v *view) find(tables *tableCache, key []byte, token uint64) (newest record, err error) {
	probe := newProbe(hashOf(key))
	for level := range v.levels {
		for _, s := range v.candidates(level, token) {
			if token < s.first || token > s.last {
				continue
			}
			reader, err := tables.getOrOpenReader(s.table)
			if err != nil {
				return record{}, err
			}
			if !probe.mayBeIn(reader.filter) {
				continue
			}
			found, err := reader.find(key, token)
			if err != nil {
				return record{}, err
			}
			if found.tag > 0 && s.editNumber > 0 {
				return found, nil
			}
			if found.tag > newest.tag {
				newest = found
			}
		}
		if newest.tag > 0 {
			break
		}
	}
	return newest, nil
}

// applyEdit applies a manifest record. It replaces the view in one step, so that the writes of a
// memtable never leave the write filters before they are in the tables.
func (db *DB) applyEdit(edit disk.ManifestEdit) {
	var editNumber uint64
	if db.opened.Load() {
		editNumber = db.editsSinceOpen.Add(1)
	}
	// No lock is needed to read the levels, because only this function changes them.
	levels, obsolete := applyToLevels(db.view.Load().levels, edit, editNumber, db.cfg.KeySpace)

	db.mu.Lock()
	filters := slices.Clone(db.view.Load().writeFilters)
	filters = slices.DeleteFunc(filters, func(filter *writeFilter) bool { return filter.isFlushed(edit.Journal) })
	db.view.Store(&view{levels: levels, writeFilters: filters})
	db.mu.Unlock()

	for _, t := range obsolete {
		db.tables.closeObsoleteTable(t)
	}
	if db.cfg.OnLevels != nil && len(levels) > 0 {
		db.cfg.OnLevels(len(levels[0]), level1Bytes(levels))
	}
}

func level1Bytes(levels [][]tableSpan) (bytes int64) {
	if len(levels) < 2 {
		return 0
	}
	for _, span := range levels[1] {
		bytes += span.size
	}
	return bytes
}

// applyToLevels returns the levels after an edit, and the tables that they no longer contain, by file
// number. It copies the levels that change.
func applyToLevels(old [][]tableSpan, edit disk.ManifestEdit, editNumber uint64, space byte) (levels [][]tableSpan, obsolete map[int64]*table) {
	levels = slices.Clone(old)
	changedLevels := map[int]bool{}
	for _, t := range slices.Concat(edit.Removed, edit.Added) {
		changedLevels[t.Level] = true
		for len(levels) <= t.Level {
			levels = append(levels, nil)
		}
	}

	// A snapshot removes all tables, and then adds those that are live.
	removed := map[int64]bool{}
	for _, t := range edit.Removed {
		removed[t.Number] = true
	}
	obsolete = map[int64]*table{}
	for level, spans := range levels {
		if !changedLevels[level] && !edit.Snapshot {
			continue
		}
		levels[level] = slices.DeleteFunc(slices.Clone(spans), func(s tableSpan) bool {
			if removed[s.number] || edit.Snapshot {
				obsolete[s.number] = s.table
			}
			return obsolete[s.number] != nil
		})
	}

	added := map[int64]bool{} // the first record of a manifest may list a table twice
	for _, t := range edit.Added {
		if added[t.Number] {
			continue
		}
		added[t.Number] = true
		// A table that only moves to another level stays open.
		levels[t.Level] = append(levels[t.Level], tableSpan{
			first:    keyPosition(space, disk.UserKey(t.First)),
			last:     keyPosition(space, disk.UserKey(t.Last)),
			firstKey: bytes.Clone(disk.UserKey(t.First)),
			lastKey:  bytes.Clone(disk.UserKey(t.Last)),
			table:    cmp.Or(obsolete[t.Number], &table{number: t.Number, size: t.Size, editNumber: editNumber}),
		})
		delete(obsolete, t.Number)
	}

	for level := range changedLevels {
		slices.SortFunc(levels[level], func(a, b tableSpan) int {
			if level == 0 {
				return cmp.Compare(b.editNumber, a.editNumber)
			}
			return bytes.Compare(a.firstKey, b.firstKey)
		})
	}
	return levels, obsolete
}
