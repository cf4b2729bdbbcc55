package storage

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

func TestCollectRemovesOnlyCollectedObjects(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	versions := map[string][]vclock.Sibling{
		"tombstone":                   {{Time: 10, Tombstone: true}},
		"two tombstones":              {{Time: 9, Tombstone: true}, {Time: 10, Tombstone: true}},
		"expired":                     {{Time: 5, Expiry: 10, Value: []byte("v")}},
		"tombstone and expired":       {{Time: 9, Tombstone: true}, {Time: 5, Expiry: 10, Value: []byte("v")}},
		"late tombstone":              {{Time: 11, Tombstone: true}},
		"one late tombstone":          {{Time: 9, Tombstone: true}, {Time: 11, Tombstone: true}},
		"value":                       {{Time: 5, Value: []byte("v")}},
		"value and tombstone":         {{Time: 5, Value: []byte("v")}, {Time: 9, Tombstone: true}},
		"not expired":                 {{Time: 5, Expiry: 11, Value: []byte("v")}},
		"expired before it was":       {{Time: 11, Expiry: 5, Value: []byte("v")}},
		"tombstone beside a late one": {{Time: 9, Tombstone: true}, {Time: 5, Expiry: 11, Value: []byte("v")}},
	}
	goes := map[string]bool{
		"tombstone": true, "two tombstones": true, "expired": true, "tombstone and expired": true,
	}
	for name, siblings := range versions {
		for i, v := range siblings {
			o, _ := vclock.Object{}.Put(vclock.Actor(i+1), vclock.Clock{}, v)
			merge(t, s, ring.NewKey("b", name), o)
		}
	}
	groups := s.Trees().Groups()
	require.NoError(t, errors.Join(s.Tombstones().SetClosed(groups, 20), s.Tombstones().SetStable(groups, 20)))
	if got := purgeAll(t, s, groups); got != 0 {
		t.Fatalf("dropped before any collection: got %d, want 0", got)
	}
	require.NoError(t, s.Tombstones().SetCollected(groups, 10))
	for round := range 2 {
		if got, want := purgeAll(t, s, groups), len(goes)*(1-round); got != want {
			t.Fatalf("round %d: %d dropped, want %d", round, got, want)
		}
	}
	for name := range versions {
		if gone := stored(t, s, ring.NewKey("b", name)).Empty(); gone != goes[name] {
			t.Errorf("%s: gone %v, want %v", name, gone, goes[name])
		}
	}
	wantConsistent(t, s)
}

func TestForget(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	key := testKey(1)
	update(t, s, key, vclock.Sibling{Value: []byte("v")})
	update(t, s, key, vclock.Sibling{Tombstone: true})
	_, digest, err := s.Get(key)
	require.NoError(t, err)
	for _, step := range []struct {
		key    ring.Key
		digest uint64
		want   bool
	}{
		{key, digest + 1, false}, {testKey(2), digest, true}, {key, digest, true}, {key, digest, true},
	} {
		got, err := s.Tombstones().RemoveIfUnchanged(step.key, step.digest)
		require.NoError(t, err, "%+v", step)
		require.Equal(t, step.want, got, "%+v", step)
	}
	if dot := update(t, s, key, vclock.Sibling{Value: []byte("w")}).Siblings[0].Dot; dot.Counter != 3 {
		t.Fatalf("the next version is %v, want counter 3", dot)
	}
	wantConsistent(t, s)
}

// besideDamage has one step take away what it can of each group. It counts that, and the groups
// with something that cannot be read.
func besideDamage(t *testing.T, groups []ring.ReplicaGroup, step func(ring.ReplicaGroup, int) (int, bool, error)) (dropped, damaged int) {
	t.Helper()
	for _, c := range groups {
		n, more, err := step(c, 1000)
		dropped += n
		if errors.Is(err, ErrCorrupt) {
			damaged++
		} else {
			require.NoError(t, err)
			require.False(t, more, "one call must finish the group")
		}
	}
	return dropped, damaged
}

// A corrupt object is skipped, reported and kept.
func TestCollectSkipsCorruptObjects(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), CacheBytes: -1})
	defer s.Close()
	for i := range 50 {
		update(t, s, testKey(i), vclock.Sibling{Tombstone: true, Time: 10})
	}
	key := testKey(7)
	require.NoError(t, s.db.Put(record.AppendDataKey(nil, key), append(make([]byte, record.DigestLen), object1...), nil))
	groups := s.Trees().Groups()
	require.NoError(t, errors.Join(s.Tombstones().SetClosed(groups, 20), s.Tombstones().SetStable(groups, 20), s.Tombstones().SetCollected(groups, 20)))
	dropped, damaged := besideDamage(t, groups, s.Tombstones().Collect)
	require.Equal(t, 49, dropped)
	require.Equal(t, 1, damaged)
	_, _, err := s.Get(key)
	require.ErrorIs(t, err, ErrCorrupt)
}

// Injects power loss or a kill at every point of garbage collection rounds with writes in between.
// Afterwards all records are consistent, closed timestamps hold, no durably collected object
// returns, and no dot is issued twice.
func TestCollectionSurvivesCrashes(t *testing.T) {
	t.Parallel()
	every := effort.Pick(23, 5)
	live := memdisk.New()
	cfg := small(t, live)
	s := mustOpen(t, cfg)
	type cut struct {
		disk   *memdisk.Disk
		closed uint64
		synced map[string]bool // garbage collected, and on disk
	}
	var cuts []cut
	var closed uint64
	synced := map[string]bool{}
	rng := rand.New(rand.NewPCG(6, 6))
	n := 0
	mu, end := underFault(live, func(op memdisk.Op, _ storage.FileDesc) error {
		if op == memdisk.OpRead || op == memdisk.OpOpen {
			return nil
		}
		n++
		if n%every == 0 {
			c := cut{closed: closed, synced: map[string]bool{}}
			for k := range synced {
				c.synced[k] = true
			}
			c.disk = live.Crash(memdisk.Residue(n/every%3), rng)
			cuts = append(cuts, c)
		}
		return nil
	})
	groups := func() (out []ring.ReplicaGroup) {
		for p := range testPartitions {
			out = append(out, ring.ReplicaGroup{Partition: p, N: 3})
		}
		return out
	}()
	at := uint64(100)
	gone := map[string]bool{}
	for round := range 12 {
		for i := range 12 {
			key := testKey(round*12 + i)
			mustPut(t, s, key, "v")
			if i%4 > 0 {
				update(t, s, key, vclock.Sibling{Tombstone: true, Time: at + uint64(i)})
				gone[key.Name] = true
			}
		}
		at += 100
		require.NoError(t, s.Tombstones().SetClosed(groups, at))
		mu.Lock()
		closed = at
		mu.Unlock()
		require.NoError(t, errors.Join(s.Tombstones().SetStable(groups, at), s.Tombstones().SetCollected(groups, at)))
		purgeAll(t, s, groups)
		if round%2 == 0 {
			require.NoError(t, wait(s))
			mu.Lock()
			for k := range gone {
				synced[k] = true
			}
			mu.Unlock()
		}
	}
	end()
	first := s.Incarnation()
	mustClose(t, s)
	t.Logf("%d crashes", len(cuts))
	for i, c := range cuts {
		s := mustOpen(t, small(t, c.disk))
		if bad := inconsistent(s); bad != "" {
			t.Errorf("crash %d: %s", i, bad)
		}
		if got := s.Tombstones().Timestamps(groups[0]).Closed; got < c.closed {
			t.Errorf("crash %d: closed timestamp: got %d, want at least %d", i, got, c.closed)
		}
		for name := range c.synced {
			if o := stored(t, s, ring.NewKey("b", name)); !o.Empty() {
				t.Errorf("crash %d: %q is back", i, name)
			}
		}
		if s.Incarnation() == first {
			t.Errorf("crash %d: the incarnation was used again, and the counter floor may be lost", i)
		}
		mustClose(t, s)
	}
}

// Runs writes, deletes, garbage collection, scrubs and ReadLeaves concurrently.
func TestTreesUnderConcurrency(t *testing.T) {
	s := mustOpen(t, Config{
		Dir: t.TempDir(), WriteBuffer: 64 << 10, CacheBytes: 1 << 20, Now: time.Now,
	})
	defer mustClose(t, s)
	length := effort.Pick(300*time.Millisecond, 2*time.Second)
	stop := make(chan struct{})
	time.AfterFunc(length, func() { close(stop) })
	var group sync.WaitGroup
	loop := func(fn func(rng *rand.Rand) error) {
		group.Go(func() {
			rng := rand.New(rand.NewPCG(rand.Uint64(), 1))
			for {
				select {
				case <-stop:
					return
				default:
				}
				if err := fn(rng); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	var dots sync.Map
	for range 4 {
		loop(func(rng *rand.Rand) error {
			key := testKey(rng.IntN(3000))
			_, _, err := s.Update(key, func(o vclock.Object, after uint64) (vclock.Object, error) {
				now := s.db.nowNanos()
				v := vclock.Sibling{
					Time:      max(now, o.MaxTime()+1, after+1),
					Tombstone: rng.IntN(2) == 0,
				}
				if !v.Tombstone {
					v.Value = fmt.Append(nil, v.Time)
					if rng.IntN(3) == 0 {
						v.Expiry = v.Time + uint64(rng.IntN(int(50*time.Millisecond)))
					}
				}
				o, dot := o.Put(s.Incarnation(), o.Clock, v)
				if _, again := dots.LoadOrStore(fmt.Sprint(key, dot), true); again {
					t.Errorf("%q: dot %v was issued twice", key.Name, dot)
				}
				return o, nil
			})
			return err
		})
	}
	groups := func() (out []ring.ReplicaGroup) {
		for p := range testPartitions {
			out = append(out, ring.ReplicaGroup{Partition: p, N: 3})
		}
		return out
	}()
	loop(func(*rand.Rand) error {
		at := s.db.nowNanos()
		if err := errors.Join(s.Tombstones().SetClosed(groups, at), s.Tombstones().SetStable(groups, at), s.Tombstones().SetCollected(groups, at)); err != nil {
			return err
		}
		for _, c := range groups {
			if _, _, err := s.Tombstones().Collect(c, 100); err != nil {
				return err
			}
		}
		return nil
	})
	loop(func(rng *rand.Rand) error {
		key := testKey(rng.IntN(3000))
		object, _, err := s.Get(key)
		if err != nil || object == nil {
			return err
		}
		var late interface{ Collected() bool }
		if err := s.Merge(key, object); err != nil && !errors.As(err, &late) {
			return err
		}
		return nil
	})
	loop(func(rng *rand.Rand) error {
		v, err := s.Trees().Scrub(rng.IntN(testPartitions), func(int) error { return nil })
		if v.WrongLeaves > 0 || v.Corrupt > 0 {
			return fmt.Errorf("verification: %+v", v)
		}
		return err
	})
	loop(func(rng *rand.Rand) error {
		key := testKey(rng.IntN(3000))
		sound, err := s.ReadLeaf(s.groups.groupOf(key), ring.Leaf(key.Token),
			func(ring.Key, []byte, uint64) bool {
				return true
			})
		if err == nil && !sound {
			err = errors.New("a leaf is not sound")
		}
		return err
	})
	loop(func(*rand.Rand) error {
		s.Tombstones().TombstoneStats()
		s.Trees().Groups()
		return nil
	})
	group.Wait()
	time.Sleep(50 * time.Millisecond) // until all that expires has
	var n int64
	for _, st := range s.Tombstones().TombstoneStats() {
		n += st.Count
	}
	if got := int64(collect(t, s, groups, s.db.nowNanos())); got < n {
		t.Fatalf("%d were counted, %d collected", n, got)
	}
	wantConsistent(t, s)
}
