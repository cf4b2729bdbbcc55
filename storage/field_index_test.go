package storage

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/fields"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

func person(i int) ring.Key { return ring.NewKey("people", fmt.Sprintf("%03d", i)) }

// findKeys returns the keys that an index has between two entries.
func findKeys(t *testing.T, s *Store, index, from, to string, reverse bool) (names []string) {
	t.Helper()
	complete, err := s.Indexes().Find("people", index, from, to, reverse, func(entry string, size int) bool {
		names = append(names, entry[size:])
		return true
	})
	require.NoError(t, err, "complete")
	require.True(t, complete, "complete")
	return names
}

// An index that is added during writes contains every key once it is complete, also after a restart
// and after any change of the keys. A dropped index leaves no entries.
func TestFieldIndex(t *testing.T) {
	cfg := Config{Dir: t.TempDir(), CacheBytes: -1}
	s := mustOpen(t, cfg)
	for i := range 300 {
		update(t, s, person(i), jsonValue(`{"age":%d,"name":"x"}`, i%10))
	}
	complete, err := s.Indexes().Find("people", "age", "", "\xff", false, nil)
	require.NoError(t, err, "an index that nobody wants")
	require.False(t, complete, "an index that nobody wants")
	var writers sync.WaitGroup
	for w := range 3 {
		writers.Go(func() {
			for i := w; i < 300; i += 3 {
				update(t, s, person(i), jsonValue(`{"age":%d,"name":"y"}`, i%7))
			}
		})
	}
	mustSetIndexes(t, s, map[string][]string{"people": {"age", "name,age"}})
	writers.Wait()
	wantConsistent(t, s)
	got := findKeys(t, s, "age", "", "\xff", false)
	require.Len(t, got, 300)
	require.Equal(t, "007", got[1])
	mustClose(t, s)

	s = mustOpen(t, cfg)
	wantConsistent(t, s)
	before := findKeys(t, s, "age", "", "\xff", false)
	reversed := findKeys(t, s, "age", "", "\xff", true)
	slices.Reverse(reversed)
	assert.Equal(t, reversed, before, "in reverse order there are other keys")
	object, digest, err := s.Get(person(1))
	require.NoError(t, err)
	require.NotNil(t, object)
	dropped, err := s.Tombstones().RemoveIfUnchanged(person(1), digest)
	require.NoError(t, err)
	require.True(t, dropped, "dropped")
	update(t, s, person(2), vclock.Sibling{Tombstone: true})
	update(t, s, person(3), jsonValue(`[]`))
	long := strings.Repeat("long", 900)
	update(t, s, person(4), jsonValue(`{"age":"%s"}`, long+"1"))
	update(t, s, person(4), jsonValue(`{"age":"%s"}`, long+"2")) // the entry is the same
	wantConsistent(t, s)
	got = findKeys(t, s, "age", "", "\xff", false)
	require.Len(t, got, 297)
	assert.Equal(t, "004", got[296])

	mustSetIndexes(t, s, map[string][]string{"people": {"name,age"}})
	update(t, s, person(5), jsonValue(`{"age":99,"name":"z"}`)) // "age" knows nothing of this
	mustSetIndexes(t, s, map[string][]string{"people": {"name,age", "age"}})
	wantConsistent(t, s)
	got = findKeys(t, s, "age", "", "\xff", false)
	assert.Equal(t, "005", got[len(got)-2])
	mustSetIndexes(t, s, nil)
	wantConsistent(t, s)
	mustClose(t, s)
}

func TestIndexesOfOlderFormatsAreRebuilt(t *testing.T) {
	for name, test := range map[string]struct {
		flags    byte
		wantKept []string
	}{
		"format 4": {indexComplete, nil},
		"format 6": {indexComplete | indexLongEntries, []string{"name,age"}},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Dir: t.TempDir(), CacheBytes: -1}
			wanted := map[string][]string{"people": {"tags", "name,age"}}
			s := mustOpen(t, cfg)
			update(t, s, person(1), jsonValue(`{"tags":["a","b"],"name":"x"}`))
			var old leveldb.Batch
			for id, index := range wanted["people"] {
				old.Put(record.FieldIndexKey(uint64(id+1)), record.AppendBucketAndName([]byte{test.flags}, "people", index))
			}
			require.NoError(t, s.Indexes().db.writeSynced(&old))
			mustClose(t, s)

			s = mustOpen(t, cfg)
			var kept []string
			for _, index := range s.Indexes().indexesOfBucket("people") {
				kept = append(kept, index.fields)
			}
			assert.Equal(t, test.wantKept, kept)
			mustSetIndexes(t, s, wanted)
			wantConsistent(t, s)
			mustClose(t, s)

			s = mustOpen(t, cfg)
			assert.Len(t, findKeys(t, s, "tags", "", "\xff", false), 2)
			assert.Len(t, findKeys(t, s, "name,age", "", "\xff", false), 1)
			mustClose(t, s)
		})
	}
}

func TestLargeFieldIsEncodedOnceForAllIndexes(t *testing.T) {
	value := `{"a":"` + strings.Repeat("x", 100_000) + `"}`
	large := vclock.Object{Siblings: []vclock.Sibling{{ContentType: vclock.TypeJSON, Value: []byte(value)}}}
	var indexes []*fieldIndex
	for i := range 32 {
		indexes = append(indexes, &fieldIndex{fields: fmt.Sprintf("b%d,a", i)}) // without entries, which would allocate too
	}
	allocations := func(indexes []*fieldIndex) float64 {
		return testing.AllocsPerRun(5, func() { diffIndexEntries(indexes, "k", vclock.Object{}, large) })
	}
	if got, limit := allocations(indexes), 10*allocations(indexes[:1]); got > limit {
		t.Errorf("32 indexes take %.0f allocations, want at most %.0f", got, limit)
	}
}

func TestOnlyIndexesOfFormat8ThatLackEntriesAreRebuilt(t *testing.T) {
	for name, test := range map[string]struct {
		index           fields.Index
		hadOversizedKey bool
		wantKept        bool
	}{
		"one field":                       {index: fields.Index{Fields: "a"}, wantKept: true},
		"one field with an oversized key": {index: fields.Index{Fields: "a"}, hadOversizedKey: true},
		"compound":                        {index: fields.Index{Fields: "a,b"}},
		"compound in a table":             {index: fields.Index{Fields: "a,b", Sparse: true}, wantKept: true},
	} {
		t.Run(name, func(t *testing.T) {
			const oldID = 1
			cfg := Config{Dir: t.TempDir(), CacheBytes: -1}
			s := mustOpen(t, cfg)
			var old leveldb.Batch
			old.Put(record.FieldIndexKey(oldID), record.AppendBucketAndName([]byte{indexComplete | indexLongEntries | indexMembers}, "people", test.index.Fields))
			s.indexes.byBucket.Store(&map[string][]*fieldIndex{"people": {{id: oldID}}}) // keeps the cleanup of orphans away
			if test.hadOversizedKey {
				putIndexChanges(&old, []indexChange{{dbKey: record.AppendFieldKey(nil, oldID, "\x01key"), valueSize: 1}})
			}
			require.NoError(t, s.db.writeSynced(&old))
			restart := func() (indexID uint64) {
				mustClose(t, s)
				s = mustOpen(t, cfg)
				require.NoError(t, s.Indexes().SetIndexes(map[string][]fields.Index{"people": {test.index}}))
				return s.indexes.get("people", test.index.Fields).id
			}

			id := restart()
			assert.Equal(t, test.wantKept, id == oldID, "the index was kept")
			members := make([]int, fields.MaxEntries+1)
			for i := range members {
				members[i] = i
			}
			update(t, s, person(1), jsonValue(`{"a":%s}`, strings.ReplaceAll(fmt.Sprint(members), " ", ",")))
			assert.Equal(t, id, restart(), "the ID of the index after another start")
			wantConsistent(t, s)
			mustClose(t, s)
		})
	}
}

// Format 8 gave members with the same long prefix one entry, and their key no marker.
func TestEveryWriteMarksAnUnindexedKey(t *testing.T) {
	var members []string
	for i := range 900 {
		members = append(members, fmt.Sprintf(`"%03200d"`, i))
	}
	object := vclock.Object{Siblings: []vclock.Sibling{jsonValue(`{"a":[%s]}`, strings.Join(members, ","))}}
	marker := indexChange{dbKey: record.AppendFieldKey(nil, 0, fields.UnindexedRange.From+"k"), valueSize: 1}
	assert.Contains(t, diffIndexEntries([]*fieldIndex{{fields: "a"}}, "k", object, object), marker)
}
