package storage

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// TestListingsBesideGaps compares listings with what was written, in a store that remembers every
// gap, while keys come and go.
func TestListingsBesideGaps(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), gapAfter: -1})
	defer mustClose(t, s)
	random, have := rand.New(rand.NewPCG(1, 1)), map[string]bool{}
	key := func(i int) ring.Key {
		return ring.NewKey("b", fmt.Sprintf("k%03d", i)).In(3, s.trees.partitions)
	}
	for range 4000 {
		k := key(random.IntN(60))
		_, _, err := s.Update(k, func(o vclock.Object, after uint64) (vclock.Object, error) {
			v := vclock.Sibling{Time: max(after, o.MaxTime()) + 1, Tombstone: random.IntN(3) > 0}
			if have[k.Name] = true; v.Tombstone {
				delete(have, k.Name)
			}
			o, _ = o.Put(s.Incarnation(), o.Clock, v)
			return o, nil
		})
		if err != nil {
			t.Fatal(err)
		}
		from, to := fmt.Sprintf("k%03d", random.IntN(60)), fmt.Sprintf("k%03d", random.IntN(62))
		reverse, most := random.IntN(2) == 0, 1+random.IntN(4)
		var got []string
		if err := s.Range("b", 3, from, to, reverse, func(_ int, name string, _ vclock.State) bool {
			got = append(got, name)
			return len(got) < most
		}); err != nil {
			t.Fatal(err)
		}
		want := slices.DeleteFunc(slices.Sorted(maps.Keys(have)), func(name string) bool {
			return name < from || name >= to
		})
		if reverse {
			slices.Reverse(want)
		}
		if want = want[:min(len(want), most)]; !slices.Equal(got, want) {
			t.Fatalf("from %s to %s, reverse %v: %q, want %q", from, to, reverse, got, want)
		}
	}
}

// TestGapsBesideWriters checks that a listing finds a key as soon as its write has returned, while
// others look for gaps.
func TestGapsBesideWriters(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), gapAfter: -1})
	defer mustClose(t, s)
	list := func(name string) (found bool) {
		err := s.Range("b", 3, "", "z", false, func(_ int, got string, _ vclock.State) bool {
			found = got == name
			return got < name
		})
		if err != nil {
			t.Error(err)
		}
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
		k := ring.NewKey("b", fmt.Sprintf("k%02d", i%50)).In(3, s.trees.partitions)
		for _, deleted := range []bool{false, true} {
			_, _, err := s.Update(k, func(o vclock.Object, after uint64) (vclock.Object, error) {
				v := vclock.Sibling{Time: max(after, o.MaxTime()) + 1, Tombstone: deleted}
				o, _ = o.Put(s.Incarnation(), o.Clock, v)
				return o, nil
			})
			if err != nil {
				t.Fatal(err)
			}
			if found := list(k.Name); found == deleted {
				t.Fatalf("write %d: listed %v, deleted %v", i, found, deleted)
			}
		}
	}
	close(stop)
	group.Wait()
}
