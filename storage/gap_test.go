package storage

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// TestListingsBesideGaps compares listings with what was written, in a store that remembers every
// gap, while keys come and go.
func TestListingsBesideGaps(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), minGapScanTime: -1})
	defer mustClose(t, s)
	random, have := rand.New(rand.NewPCG(1, 1)), map[string]bool{}
	key := func(i int) ring.Key {
		return ring.NewKey("b", fmt.Sprintf("k%03d", i)).InPartition(3, s.groups.partitions)
	}
	for range 4000 {
		k := key(random.IntN(60))
		_, _, err := s.Update(k, func(o vclock.Object, after uint64) (vclock.Object, error) {
			v := vclock.Sibling{Time: max(after, o.MaxTime()) + 1, Tombstone: random.IntN(3) > 0}
			have[k.Name] = true
			if v.Tombstone {
				delete(have, k.Name)
			}
			o, _ = o.Put(s.Incarnation(), o.Clock, v)
			return o, nil
		})
		require.NoError(t, err)
		from, to := fmt.Sprintf("k%03d", random.IntN(60)), fmt.Sprintf("k%03d", random.IntN(62))
		reverse, most := random.IntN(2) == 0, 1+random.IntN(4)
		var got []string
		err = s.Listing().Range("b", 3, from, to, reverse, func(_ int, name string, _ vclock.State) bool {
			got = append(got, name)
			return len(got) < most
		})
		require.NoError(t, err)
		want := slices.DeleteFunc(slices.Sorted(maps.Keys(have)), func(name string) bool {
			return name < from || name >= to
		})
		if reverse {
			slices.Reverse(want)
		}
		want = want[:min(len(want), most)]
		if !slices.Equal(got, want) {
			t.Fatalf("from %s to %s, reverse %v: %q, want %q", from, to, reverse, got, want)
		}
	}
}

// TestGapsBesideWriters checks that a listing finds a key as soon as its write has returned, while
// others look for gaps.
func TestGapsBesideWriters(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), minGapScanTime: -1})
	defer mustClose(t, s)
	list := func(name string) (found bool) {
		err := s.Listing().Range("b", 3, "", "z", false, func(_ int, got string, _ vclock.State) bool {
			found = got == name
			return got < name
		})
		assert.NoError(t, err)
		return found
	}
	var group sync.WaitGroup
	stop := make(chan struct{})
	group.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
				list("x")
			}
		}
	})
	for i := range 3000 {
		k := ring.NewKey("b", fmt.Sprintf("k%02d", i%50)).InPartition(3, s.groups.partitions)
		for _, deleted := range []bool{false, true} {
			_, _, err := s.Update(k, func(o vclock.Object, after uint64) (vclock.Object, error) {
				v := vclock.Sibling{Time: max(after, o.MaxTime()) + 1, Tombstone: deleted}
				o, _ = o.Put(s.Incarnation(), o.Clock, v)
				return o, nil
			})
			require.NoError(t, err)
			if found := list(k.Name); found == deleted {
				t.Fatalf("write %d: listed %v, deleted %v", i, found, deleted)
			}
		}
	}
	close(stop)
	group.Wait()
}

// TestIndexAsQueueSkipsFinishedJobs counts the deleted entries that a search for the next job still
// has to visit, while jobs are added before and behind the known gap.
func TestIndexAsQueueSkipsFinishedJobs(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), minGapScanTime: -1})
	defer mustClose(t, s)
	mustSetIndexes(t, s, map[string][]string{"people": {"due"}})
	wantConsistent(t, s)
	index := s.indexes.get("people", "due")
	var finished [][]byte
	for i := range 200 {
		job := jsonValue(`{"due":%d}`, i)
		update(t, s, person(i), job)
		entries := diffIndexEntries([]*fieldIndex{index}, person(i).Name, vclock.Object{}, vclock.Object{Siblings: []vclock.Sibling{job}})
		finished = append(finished, entries[0].dbKey)
		update(t, s, person(i), vclock.Sibling{Tombstone: true})
	}
	wantJobs := func(want ...string) {
		t.Helper()
		if got := findKeys(t, s, "due", "", "\xff", false); !slices.Equal(got, want) {
			t.Fatalf("found %q, want %q", got, want)
		}
	}
	wantJobs()
	update(t, s, person(500), jsonValue(`{"due":500}`))
	all := util.BytesPrefix(record.AppendFieldKey(nil, index.id, ""))
	rest := index.gaps.cached.trimScanRange(*all, false)
	visited := slices.DeleteFunc(finished, func(key []byte) bool { return bytes.Compare(key, rest.Start) < 0 })
	if len(visited) > 0 {
		t.Errorf("the next search visits %d finished jobs, want 0", len(visited))
	}
	wantJobs("500")
	update(t, s, person(501), jsonValue(`{"due":7}`))
	wantJobs("501", "500")
}

// A busy queue gets new entries during every slow scan. They must neither be hidden by the gap, nor
// keep it from being remembered.
func TestGapIsRememberedBesideNewEntries(t *testing.T) {
	all := util.Range{Start: []byte("a"), Limit: []byte("z")}
	for reverse, want := range map[bool]string{false: "k to z", true: "a to k\x00"} {
		var g gapCache
		_, scan := g.beginScan(all, reverse)
		g.excludeNewEntry(func() []byte { return []byte("k") })
		g.recordGap(scan, nil)
		rest, _ := g.beginScan(all, reverse)
		if got := fmt.Sprintf("%s to %s", rest.Start, rest.Limit); got != want {
			t.Errorf("reverse %v: the next scan visits %q, want %q", reverse, got, want)
		}
	}
}
