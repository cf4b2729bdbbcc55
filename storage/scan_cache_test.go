package storage

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// TestCachedListings compares listings with what was written, while keys come and go.
func TestCachedListings(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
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

// TestCachedListingsBesideWriters checks that a listing finds a key as soon as its write has returned, while
// others fill the cache.
func TestCachedListingsBesideWriters(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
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

// rawIndex writes and scans the entries of a field index that has no objects.
type rawIndex struct {
	*Store
	t     *testing.T
	files *memdisk.Disk
}

// withRawIndex runs a test in virtual time.
func withRawIndex(t *testing.T, test func(t *testing.T, index rawIndex)) {
	synctest.Test(t, func(t *testing.T) {
		files := memdisk.New()
		s := mustOpen(t, Config{Dir: t.TempDir(), Backend: files, CacheBytes: -1})
		defer time.Sleep(2 * time.Second) // for goleveldb's pool drainer
		defer mustClose(t, s)
		s.db.background.Wait() // the cleanup after a start would delete the entries
		test(t, rawIndex{Store: s, t: t, files: files})
	})
}

func rawKey(name string) []byte { return record.AppendFieldKey(nil, 1, name) }

func rawRange(from, to string) util.Range { return util.Range{Start: rawKey(from), Limit: rawKey(to)} }

// rawBatch adds the entries "+name", and deletes the entries "-name".
func rawBatch(changes ...string) *leveldb.Batch {
	batch := new(leveldb.Batch)
	for _, change := range changes {
		if change[0] == '+' {
			batch.Put(rawKey(change[1:]), []byte{0, 1})
		} else {
			batch.Delete(rawKey(change[1:]))
		}
	}
	return batch
}

func (x rawIndex) write(changes ...string) { require.NoError(x.t, x.db.write(rawBatch(changes...))) }

// finishJobs adds and deletes entries with a prefix.
func (x rawIndex) finishJobs(prefix string, count int) {
	var changes []string
	for i := range count {
		changes = append(changes, fmt.Sprint("+", prefix, i), fmt.Sprint("-", prefix, i))
	}
	x.write(changes...)
}

// flush moves the memtable to a table, in which the deleted entries remain.
func (x rawIndex) flush() {
	require.NoError(x.t, x.PutMeta("filler", make([]byte, x.db.writeBuffer)))
	synctest.Wait()
}

// scan returns up to limit names. It calls during, if that is not nil, for each of them.
func (x rawIndex) scan(keys util.Range, reverse bool, limit int, during func()) []string {
	names := []string{}
	_, err := x.db.scanIndex(keys, reverse, func(dbKey, _ []byte) (bool, error) {
		names = append(names, string(dbKey[record.FieldPrefixLen:]))
		if during != nil {
			during()
		}
		return len(names) < limit, nil
	})
	require.NoError(x.t, err)
	return names
}

func (x rawIndex) all() []string { return x.scan(rawRange("a", "z"), false, 1<<20, nil) }

// countReads returns how many blocks of tables are read during work.
func (x rawIndex) countReads(work func()) int {
	var reads atomic.Int64
	defer x.files.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
		if op == memdisk.OpRead && fd.Type == storage.TypeTable {
			reads.Add(1)
		}
		return nil
	})()
	work()
	return int(reads.Load())
}

// Two queues share an index. Each has finished jobs on both sides of a waiting one, and gets new jobs
// among them.
func TestQueuesDoNotRereadFinishedJobs(t *testing.T) {
	for _, reverse := range []bool{false, true} {
		withRawIndex(t, func(t *testing.T, index rawIndex) {
			queues := []string{"a", "b"}
			for _, queue := range queues {
				index.finishJobs(queue, 3000)
				index.write("+" + queue + "2-waiting")
			}
			index.flush()
			work := func() {
				for _, queue := range queues {
					index.write("+" + queue + "1-new")
					jobs := index.scan(rawRange(queue, queue+"z"), reverse, 3, nil)
					require.ElementsMatch(t, []string{queue + "1-new", queue + "2-waiting"}, jobs)
					index.write("-" + queue + "1-new")
				}
			}
			require.Greater(t, index.countReads(work), 30, "blocks read by the first polls")
			work()
			assert.Zero(t, index.countReads(work), "blocks read by later polls")
		})
	}
}

// A scan returns the entries that existed when it began, even if spans overflow or are evicted, a batch is on its
// way to the cache, and others are written during the scan.
func TestCachedScansReadSnapshots(t *testing.T) {
	withRawIndex(t, func(t *testing.T, index rawIndex) {
		random := rand.New(rand.NewPCG(1, 2))
		name := func() string {
			n := 10 + random.IntN(80)
			return fmt.Sprint(n, strings.Repeat("x", n%4*spanBytes/3))
		}
		model := map[string]bool{}
		move := func() *leveldb.Batch {
			from := name()
			to := name()
			delete(model, from)
			model[to] = true
			return rawBatch("-"+from, "+"+to)
		}

		for step := range 3000 {
			if step%100 == 0 {
				index.db.scans.limitTo(spanBytes << random.IntN(7))
			}
			var during func()
			batch := move()
			index.db.scans.beginWrite(batch)
			require.NoError(t, index.db.Write(batch, nil))
			endWrite := sync.OnceFunc(func() { index.db.scans.endWrite(batch, nil) })
			if random.IntN(2) == 0 {
				endWrite()
				during = sync.OnceFunc(func() { require.NoError(t, index.db.write(move())) })
			}

			bounds := []string{name(), name()}
			slices.Sort(bounds)
			want := []string{}
			for _, name := range slices.Sorted(maps.Keys(model)) {
				if bounds[0] <= name && name < bounds[1] {
					want = append(want, name)
				}
			}
			reverse := random.IntN(2) == 0
			if reverse {
				slices.Reverse(want)
			}
			limit := 1 + random.IntN(40)
			want = want[:min(limit, len(want))]
			got := index.scan(rawRange(bounds[0], bounds[1]), reverse, limit, during)
			require.True(t, slices.Equal(want, got), "step %d: got %.2s, want %.2s", step, got, want)
			endWrite()
			index.db.scans.requireConsistent(t)
		}
	})
}

func TestRefillIsAbandonedAfterTooManyWrites(t *testing.T) {
	withRawIndex(t, func(t *testing.T, index rawIndex) {
		index.write("+b")
		index.scan(rawRange("a", "z"), false, 2, func() {
			index.finishJobs("c", maxFillWrites/2)
			index.write("+d")
		})
		assert.Equal(t, []string{"b", "d"}, index.all())
	})
}

func TestFailedWriteIsNotCached(t *testing.T) {
	withRawIndex(t, func(t *testing.T, index rawIndex) {
		index.all()
		index.all()
		batch := rawBatch("+b")
		index.db.scans.beginWrite(batch)
		assert.Empty(t, index.all(), "during the write")
		index.db.scans.endWrite(batch, syscall.ENOSPC)
		assert.Empty(t, index.all(), "after the write")
	})
}

func (c *scanCache) limitTo(maxBytes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.maxBytes = maxBytes
	c.evict()
}

// requireConsistent checks the accounting and the order of the spans. No scan may be running.
func (c *scanCache) requireConsistent(t *testing.T) (spans int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	size := 0
	for _, index := range c.indexes {
		require.NotEmpty(t, index.spans)
		require.Empty(t, index.filling)
		var end []byte
		for _, s := range index.spans {
			require.LessOrEqual(t, bytes.Compare(end, s.Start), 0)
			require.Negative(t, bytes.Compare(s.Start, s.Limit))
			end = s.Limit
			size += s.size()
			spans++
		}
	}
	require.Equal(t, spans, c.recent.Len())
	require.Equal(t, size, c.bytes)
	require.LessOrEqual(t, size, c.maxBytes)
	return spans
}

// writeNumbered adds the entries "b00000", "b00001" and so on to a table.
func (x rawIndex) writeNumbered(count int) {
	var changes []string
	for i := range count {
		changes = append(changes, fmt.Sprintf("+b%05d", i))
	}
	x.write(changes...)
	x.flush()
}

func TestHotRangesNeedNoDisk(t *testing.T) {
	withRawIndex(t, func(t *testing.T, index rawIndex) {
		const entries = 5000
		index.writeNumbered(entries)
		random := rand.New(rand.NewPCG(1, 3))
		readPages := func() {
			for range 2000 {
				first := random.IntN(entries - 50)
				keys := rawRange(fmt.Sprintf("b%05d", first), fmt.Sprintf("b%05d", first+50))
				require.Len(t, index.scan(keys, random.IntN(2) == 0, 100, nil), 50)
			}
		}
		readPages()
		assert.Less(t, index.countReads(readPages), 20)
	})
}

func TestLongScansAreCachedInParts(t *testing.T) {
	for _, reverse := range []bool{false, true} {
		withRawIndex(t, func(t *testing.T, index rawIndex) {
			const entries = 20_000 // more than one scan adds to the cache, or takes from it
			index.writeNumbered(entries)
			want := index.scan(rawRange("a", "z"), reverse, 2*entries, nil)
			require.Len(t, want, entries)
			for range 4 {
				require.True(t, slices.Equal(want, index.scan(rawRange("a", "z"), reverse, 2*entries, nil)))
			}
		})
	}
}

func TestOneScanFillsAllGaps(t *testing.T) {
	withRawIndex(t, func(t *testing.T, index rawIndex) {
		index.writeNumbered(2000)
		for i := 100; i < 2000; i += 100 {
			index.scan(rawRange(fmt.Sprintf("b%05d", i), "c"), false, 10, nil)
		}
		require.Len(t, index.all(), 2000)
		assert.Zero(t, index.countReads(func() { assert.Len(t, index.all(), 2000) }))
	})
}

func TestColdRangesDoNotEvictAQueue(t *testing.T) {
	withRawIndex(t, func(t *testing.T, index rawIndex) {
		index.finishJobs("a", 3000)
		index.writeNumbered(20_000)
		index.db.scans.limitTo(16 * spanBytes)
		poll := func() { index.scan(rawRange("a", "az"), false, 1, nil) }
		require.Positive(t, index.countReads(poll))
		for i := 0; i < 20_000; i += 500 {
			index.scan(rawRange(fmt.Sprintf("b%05d", i), "c"), false, 500, nil)
			require.Zero(t, index.countReads(poll))
		}
		index.db.scans.requireConsistent(t)
	})
}

func TestDrainedQueueLeavesOneSpan(t *testing.T) {
	withRawIndex(t, func(t *testing.T, index rawIndex) {
		index.writeNumbered(3000)
		for range 300 {
			for _, job := range index.scan(rawRange("a", "z"), false, 10, nil) {
				index.write("-" + job)
			}
		}
		assert.Empty(t, index.all())
		assert.Equal(t, 1, index.db.scans.requireConsistent(t))
	})
}

func TestLoadDoesNotFillTheScanCache(t *testing.T) {
	withRawIndex(t, func(t *testing.T, index rawIndex) {
		index.all()
		index.writeNumbered(20_000)
		assert.Equal(t, 1, index.db.scans.requireConsistent(t))
		assert.Less(t, index.db.scans.bytes, 3*spanBytes)
	})
}
