package storage

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/storage/engine/disk"
	"github.com/rondodb/rondo/storage/vclock"
)

// wantRefusals checks what a store takes.
func wantRefusals(t testing.TB, s *Store, client, repair bool) {
	t.Helper()
	k := testKey(1)
	_, updateErr := put(s, k, strings.Repeat("v", 100))
	_, _, deleteErr := s.Update(k, func(o vclock.Object, after uint64) (vclock.Object, error) {
		o, _ = o.Put(s.Incarnation(), o.Clock, vclock.Sibling{
			Time: max(o.MaxTime(), after) + 1, Tombstone: true,
		})
		return o, nil
	})
	for what, c := range map[string]struct {
		err  error
		full bool
	}{
		"update": {updateErr, client}, "hint": {s.Hints().AddHint(nodeA, k, nil), client}, "kept hint": {s.Hints().AddHint(nodeB, k, object1), client},
		"full": {s.Space().CheckRoom(false), client}, "delete": {deleteErr, repair}, "merge": {s.Merge(k, object1), repair}, "settings": {s.PutMeta("m", []byte("v")), false}, "health": {s.Healthy(), false},
	} {
		if !c.full {
			assert.NoError(t, c.err, what)
			continue
		}
		var refused interface{ NotApplied() bool }
		assert.ErrorIs(t, c.err, ErrFull, what)
		require.ErrorAs(t, c.err, &refused, what)
		assert.True(t, refused.NotApplied(), "%s: %v must be marked as not applied", what, c.err)
	}
	if got := s.Stats().Full; got != client {
		t.Errorf("full is told: %v, want %v", got, client)
	}
}

// F31: a volume that fills up rejects client writes first, and repairs at half of the reserve. It
// accepts both again automatically.
func TestSpaceReserve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const mega = 1 << 20
		var free atomic.Int64
		free.Store(900 * mega)
		cfg := small(t, memdisk.New())
		cfg.Reserve = 160 * mega
		cfg.measureVolume = func() (int64, int64, error) { return free.Load(), 1000 * mega, nil }
		s := mustOpen(t, cfg)
		for _, c := range []struct {
			free           int64
			client, repair bool
		}{
			{900, false, false},
			{160, false, false},
			{159, true, false},
			{160, true, false},
			{179, true, false},
			{180, false, false},
			{170, false, false},
			{100, true, false},
			{80, true, false},
			{79, true, true},
			{99, true, true},
			{100, true, false},
			{179, true, false},
			{0, true, true},
			{500, false, false},
		} {
			free.Store(c.free * mega)
			time.Sleep(spaceCheckInterval + time.Millisecond)
			wantRefusals(t, s, c.client, c.repair)
			st := s.Stats()
			assert.Equal(t, c.free*mega, st.FreeBytes)
			assert.Equal(t, int64(1000*mega), st.TotalBytes)
			assert.Equal(t, int64(160*mega), st.ReserveBytes)
			if t.Failed() {
				t.Errorf("%d MiB of 1000 free, 160 in reserve", c.free)
				break
			}
		}
		free.Store(10 * mega)
		mustClose(t, s)
		s = mustOpen(t, cfg) // known from the first moment
		wantRefusals(t, s, true, true)
		s.db.background.Wait()
		stats, _ := s.Hints().HintStats()
		require.Len(t, stats, 2)
		require.Len(t, stats[0].Divergent, 1)
		assert.Nil(t, stats[1].Divergent)
		mustClose(t, s)
		time.Sleep(2 * time.Second) // a goroutine of goleveldb
	})
}

// The space for the next compaction is reserved too, if it would not leave half of the reserve.
func TestSpaceForNextCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const mega = 1 << 20
		var free atomic.Int64
		free.Store(900 * mega)
		cfg := small(t, memdisk.New())
		cfg.Reserve = 4 * mega
		cfg.measureVolume = func() (int64, int64, error) { return free.Load(), 1000 * mega, nil }
		s := mustOpen(t, cfg)
		rng := rand.NewChaCha8([32]byte{})
		for i := range 4 { // a journal, and tables in level 0 or 1
			mustPut(t, s, testKey(i), noise(rng, mega))
		}
		for mebibytes, full := range map[int64]bool{5: true, 8: false} {
			free.Store(mebibytes * mega)
			time.Sleep(spaceCheckInterval + time.Millisecond)
			got := s.Space().CheckRoom(false)
			assert.Equal(t, full, got != nil, "%d MiB free: %v", mebibytes, got)
		}
		mustClose(t, s)
		time.Sleep(2 * time.Second)
	})
}

// While the volume cannot be measured, the last measurement stays in effect.
func TestUnmeasurableVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failing atomic.Bool
		cfg := small(t, memdisk.New())
		cfg.measureVolume = func() (int64, int64, error) {
			if failing.Load() {
				return 0, 0, errors.New("no")
			}
			return 1 << 30, 1 << 30, nil
		}
		s := mustOpen(t, cfg)
		failing.Store(true)
		time.Sleep(5 * spaceCheckInterval)
		wantRefusals(t, s, false, false)
		mustClose(t, s)
		cfg.measureVolume = func() (int64, int64, error) { return 0, 0, errors.ErrUnsupported }
		s = mustOpen(t, cfg)
		time.Sleep(5 * spaceCheckInterval)
		wantRefusals(t, s, false, false)
		mustClose(t, s)
		time.Sleep(2 * time.Second)
	})
}

// noise is a value that cannot be compressed.
func noise(rng *rand.ChaCha8, size int) string {
	value := make([]byte, size)
	_, _ = rng.Read(value) // never fails
	return string(value)
}

// A volume fills up under load. The store rejects values in time to leave space for compactions. It
// then accepts deletes, and uses the freed space for new values. Nothing is lost.
func TestFillingDisk(t *testing.T) {
	effort.Require(t, effort.Full)
	t.Parallel()
	for _, size := range []int{10_000, 400_000} { // the larger ones make larger tables
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { fillDisk(t, size) })
		})
	}
}

func fillDisk(t *testing.T, size int) {
	const total, reserve = 32 << 20, 6 << 20
	live := memdisk.New()
	cfg := small(t, live)
	live.SetCapacity(total)
	cfg.Reserve = reserve
	var mu sync.Mutex
	least := int64(total)
	live.Inject(func(memdisk.Op, storage.FileDesc) error {
		mu.Lock()
		defer mu.Unlock()
		least = min(least, total-live.Used())
		return nil
	})
	s := mustOpen(t, cfg)
	rng := rand.NewChaCha8([32]byte{})
	written := 0
	fill := func() {
		t.Helper()
		for refused := 0; refused < 30; { // room comes back by itself, bit by bit
			_, err := put(s, testKey(written), noise(rng, size))
			if err == nil {
				written, refused = written+1, 0
				continue
			}
			var e interface{ NotApplied() bool }
			require.ErrorIs(t, err, ErrFull)
			require.ErrorAs(t, err, &e)
			require.True(t, e.NotApplied(), "%v must be marked as not applied", err)
			refused++
			time.Sleep(spaceCheckInterval)
		}
	}
	fill()
	first := written
	assert.NoError(t, s.Healthy())
	assert.GreaterOrEqual(t, least, int64(reserve/8), "lowest free space")
	assert.GreaterOrEqual(t, live.Used(), int64(total/2), "bytes used by %d values", written)
	for i := range first / 2 {
		for tries := 0; s.Space().CheckRoom(true) != nil && tries < 100; tries++ {
			time.Sleep(spaceCheckInterval) // a compaction has the room just now
		}
		v := vclock.Sibling{Tombstone: true}
		if i%2 == 0 { // of a bucket that merges
			v = vclock.Sibling{Expiry: vclock.ExpiryDeleted, Value: []byte("{}")}
		}
		update(t, s, testKey(i), v)
	}
	mustClose(t, s)
	s = mustOpen(t, cfg)
	time.Sleep(10 * reclaimInterval)
	fill()
	assert.GreaterOrEqual(t, written-first, first/3, "values written after %d deletes", first/2)
	assert.NoError(t, s.Healthy())
	assert.GreaterOrEqual(t, least, int64(reserve/8), "lowest free space")
	for i := first / 2; i < written; i++ {
		require.GreaterOrEqual(t, len(mustGet(t, s, testKey(i))), size, "size of value %d", i)
	}
	mustClose(t, s)
	time.Sleep(2 * time.Second)
}

// After a journal write fails on a full disk, earlier writes remain readable. The next start frees
// the space that it needs.
func TestFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer time.Sleep(time.Minute) // a goroutine of goleveldb outlives Close
		live := memdisk.New()
		cfg := small(t, live)
		cfg.WriteBuffer = 1 << 20
		s := mustOpen(t, cfg)
		want := mustPut(t, s, testKey(1), "v")

		// The monitor measures the volume after Open has created a journal. If it saw the full disk, the
		// store would refuse the write before it reached the journal.
		synctest.Wait()
		live.SetCapacity(live.Used() + 1000)
		_, err := put(s, testKey(2), strings.Repeat("v", 2000))
		assert.ErrorIs(t, err, syscall.ENOSPC, "a write beyond the end")
		var told interface{ Outcome() string }
		err = s.Healthy()
		require.ErrorAs(t, err, &told, "health")
		assert.Equal(t, "full", told.Outcome(), "health")
		assert.ErrorIs(t, err, ErrFailed, "health")
		assert.Equal(t, string(want), string(mustGet(t, s, testKey(1))))
		assert.Error(t, s.Close(), "closed as if nothing had happened")

		live.SetCapacity(0)
		unfinished := storage.FileDesc{Type: storage.TypeTable, Num: 1 << 30}
		w, err := live.Create(unfinished)
		if err == nil {
			_, err = w.Write(make([]byte, 1<<20))
		}
		err = errors.Join(err, w.Close())
		require.NoError(t, err)
		live.SetCapacity(live.Used())
		s = mustOpen(t, cfg)
		assert.Equal(t, string(want), string(mustGet(t, s, testKey(1))), "after a restart")
		mustClose(t, s)
	})
}

// A quota or the inodes can be exhausted while bytes are free. The store cannot be reopened then.
func TestExhaustedQuotaIsNoSpace(t *testing.T) {
	live := memdisk.New()
	s := mustOpen(t, small(t, live))
	defer mustClose(t, s)
	mustPut(t, s, testKey(1), "v")
	for _, at := range []memdisk.Op{memdisk.OpCreate, memdisk.OpWrite} {
		remove := live.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
			if op == at && fd.Type == storage.TypeTemp {
				return syscall.EDQUOT
			}
			return nil
		})
		err := s.Space().ProbeSpace()
		require.NoError(t, s.Space().CheckRoom(false), at)
		assert.ErrorIs(t, err, syscall.EDQUOT, at)
		remove()
	}
	err := s.Space().ProbeSpace()
	require.NoError(t, err, "with measureVolume")
	assert.LessOrEqual(t, live.Used(), int64(1<<20), "with measureVolume")
}

func TestVolumeSpace(t *testing.T) {
	dir := t.TempDir()
	free, total, err := disk.VolumeSpace(dir)
	if errors.Is(err, errors.ErrUnsupported) {
		t.Skip("SKIPPED: this system does not tell the free space of a volume")
	}
	require.NoError(t, err)
	assert.Positive(t, total)
	assert.Positive(t, free)
	assert.LessOrEqual(t, free, total)
	_, later, err := disk.VolumeSpace(filepath.Join(dir, "not", "made", "yet"))
	require.NoError(t, err, "of a directory that is to be made")
	assert.Equal(t, total, later, "of a directory that is to be made")
	for total, want := range map[int64]int64{
		0: 0, 1000: 250, 1 << 30: 64<<20 + 1<<30/20, 1 << 40: 64<<20 + 1<<40/20,
		100 << 20: 25 << 20,
	} {
		if got := defaultReserve(32 << 20)(total); got != want {
			t.Errorf("reserve of %d is %d, want %d", total, got, want)
		}
	}
	s := mustOpen(t, Config{Dir: dir})
	defer mustClose(t, s)
	st := s.Stats()
	assert.Equal(t, total, st.TotalBytes, "figures")
	assert.Greater(t, st.FreeBytes, int64(0), "figures")
	assert.Greater(t, st.ReserveBytes, int64(0), "figures")
}
