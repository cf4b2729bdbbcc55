package storage

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// WriteAll produces the same objects, listing and trees as sequential writes, even if keys repeat
// or share a stripe. One journal record holds many of the writes.
func TestWriteAllMatchesSingleWrites(t *testing.T) {
	const keys = 2000
	alone, together := mustOpen(t, Config{Dir: t.TempDir()}), mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, alone)
	defer mustClose(t, together)
	errNo := errors.New("no")
	var writes []Write
	for i := range 2 * keys {
		w := Write{Key: testKey(i % keys), Object: object(1, 1+i/keys, fmt.Sprint(i))}
		if i%100 == 0 { // more than one round takes
			w.Object = object(1, 1+i/keys, strings.Repeat("large", maxBatchBytes/50))
		}
		switch i % 7 {
		case 3:
			w.Update = func(o vclock.Object, _ uint64) (vclock.Object, error) {
				o, _ = o.Put(7, o.Clock, vclock.Sibling{Time: o.MaxTime() + 1, Value: []byte("new")})
				return o, nil
			}
		case 5:
			w.Update = func(o vclock.Object, _ uint64) (vclock.Object, error) { return o, errNo }
		}
		writes = append(writes, w)
	}
	single := make([]Write, len(writes))
	for i, w := range writes {
		if w.Update != nil {
			w.Object, w.Digest, w.Err = alone.Update(w.Key, w.Update)
		} else {
			w.More, w.Err = alone.MergeWrite(w.Key, w.Object)
		}
		single[i] = w
	}
	before := together.db.disk.JournalOffset()
	together.WriteAll(writes)
	require.NoError(t, wait(together))
	t.Logf("%d bytes of journal", together.db.disk.JournalOffset()-before)
	for i, got := range writes {
		want := single[i]
		require.ErrorIs(t, got.Err, want.Err, "write %d", i)
		require.Equal(t, want.More, got.More, "write %d", i)
		require.Equal(t, want.Digest, got.Digest, "write %d", i)
		require.Equal(t, string(want.Object), string(got.Object), "write %d", i)
	}
	for i := range keys {
		want, _, _ := alone.Get(testKey(i))
		got, _, err := together.Get(testKey(i))
		require.NoError(t, err, "key %d", i)
		require.Equal(t, string(want), string(got), "key %d", i)
	}
	for p := range testPartitions {
		c := ring.ReplicaGroup{Partition: p, N: 3}
		got, want := fmt.Sprint(together.Trees().Leaves(nil, c)), fmt.Sprint(alone.Trees().Leaves(nil, c))
		assert.Equal(t, want, got, "trees of partition %d", p)
		v, err := together.Trees().Scrub(p, func(int) error { return nil })
		require.NoError(t, err, "partition %d", p)
		assert.LessOrEqual(t, v.WrongLeaves+v.Corrupt, 0, "partition %d", p)
	}
}

// A batch that cannot be written fails all of its writes, and changes nothing in memory.
func TestWriteAllFailsAsAWhole(t *testing.T) {
	d := memdisk.New()
	s := mustOpen(t, small(t, d))
	defer s.Close()
	mustPut(t, s, testKey(0), "old")
	before := s.Trees().Leaves(nil, s.groups.groupOf(testKey(1)))
	s.db.disk.RecordFailure("test", errors.New("gone"))
	writes := []Write{
		{Key: testKey(1), Object: object(1, 1, "x")}, {Key: testKey(2), Object: object(1, 1, "x")},
	}
	s.WriteAll(writes)
	for i, w := range writes {
		assert.ErrorIs(t, w.Err, ErrFailed, "write %d", i)
	}
	if got := s.Trees().Leaves(nil, s.groups.groupOf(testKey(1))); fmt.Sprint(got) != fmt.Sprint(before) {
		t.Errorf("leaves after failed writes: got %v, want %v", got, before)
	}
	o, _, err := s.Get(testKey(1))
	require.NoError(t, err)
	assert.Nil(t, o)
}

func BenchmarkWriteAll(b *testing.B) {
	s := benchStore(b, Config{})
	for i := 0; b.Loop(); i++ {
		b.StopTimer()
		writes := make([]Write, 500)
		for n := range writes {
			writes[n] = Write{Key: testKey(benchKeys + i*500 + n), Object: benchObject(1, n)}
		}
		b.StartTimer()
		s.WriteAll(writes)
		if writes[0].Err != nil {
			b.Fatal(writes[0].Err)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(b.N)/500, "µs/write")
}

func TestSlowUpdateEndsItsBatch(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	rejectSlowly := func(o vclock.Object, _ uint64) (vclock.Object, error) {
		time.Sleep(maxBatchDuration) // a longer sleep has the same result
		return o, errors.New("rejected")
	}
	var writes []*Write
	for i := range 5 {
		writes = append(writes, &Write{Key: testKey(i), Update: rejectSlowly})
	}
	assert.Len(t, s.writeBatch(writes), len(writes)-1, "postponed writes")
}
