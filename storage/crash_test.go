package storage

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// ack is a write that Sync has reported, or a merge that was, in the order of the reports.
type ack struct {
	key    ring.Key
	object []byte
}

// ledger is what has been acknowledged. Entries are only added.
type ledger struct {
	mu   sync.Mutex
	acks []ack
}

func (l *ledger) add(a []ack) {
	l.mu.Lock()
	l.acks = append(l.acks, a...)
	l.mu.Unlock()
}

func (l *ledger) snapshot() []ack {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.acks[:len(l.acks):len(l.acks)]
}

// crash is a disk after a power cut, and what had been acknowledged before it.
type crash struct {
	disk  *memdisk.Disk
	acked []ack
	op    string
}

// crashes runs a workload of writers that wait for Sync now and then, with a small write buffer,
// and cuts the power at every every-th operation of the disk.
func crashes(t *testing.T, seed uint64, every int) []crash {
	live := memdisk.New()
	var (
		acked ledger
		ops   atomic.Int64
		mu    sync.Mutex
		out   []crash
		rng   = rand.New(rand.NewPCG(seed, 1))
	)
	live.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
		if op == memdisk.OpRead || op == memdisk.OpOpen || ops.Add(1)%int64(every) != 0 {
			return nil
		}
		mu.Lock()
		defer mu.Unlock()
		before := acked.snapshot() // first: all of these were on disk before the disk is copied
		residue := memdisk.Residue(rng.IntN(3))
		out = append(out, crash{
			live.Crash(residue, rng), before, fmt.Sprintf("%s %s, residue %d", op, fd, residue),
		})
		return nil
	})
	s := mustOpen(t, small(t, live))
	var writers sync.WaitGroup
	for w := range 4 {
		writers.Go(func() {
			rng := rand.New(rand.NewPCG(seed, uint64(w)+100))
			var unsynced []ack
			for i := range 250 {
				k := testKey(rng.IntN(200))
				var err error
				var enc []byte
				if w == 0 && i%20 == 0 { // indexes come and go
					err := s.Indexes().SetIndexes(indexesWithFields(map[string][]string{
						"people": [][]string{nil, {"age"}, {"x,age"}, {"age", "x,age"}}[i/20%4],
					}))
					assert.NoError(t, err)
				}
				if rng.IntN(4) == 0 {
					k = ring.NewKey("people", fmt.Sprint(rng.IntN(50)))
					enc = vclock.AppendObject(nil, update(t, s, k, jsonValue(`{"age":%d,"x":%d}`, rng.IntN(9), w)))
				} else if rng.IntN(2) == 0 {
					size := rng.IntN(900)
					if i%25 == 0 {
						size = record.PartSize + size
					}
					enc, err = put(s, k, strings.Repeat(string(rune('a'+i%26)), size))
				} else {
					enc = object(vclock.Actor(w+1), rng.IntN(8)+1, fmt.Sprint("value ", w))
					err = s.Merge(k, enc)
				}
				if err != nil {
					t.Error(err)
					return
				}
				unsynced = append(unsynced, ack{k, enc})
				if rng.IntN(3) == 0 {
					if err := wait(s); err != nil {
						t.Error(err)
						return
					}
					acked.add(unsynced)
					unsynced = nil
				}
			}
		})
	}
	writers.Wait()
	mustClose(t, s)
	require.GreaterOrEqual(t, len(acked.acks), 300, "the workload did too little")
	require.GreaterOrEqual(t, s.Stats().JournalSyncs.Count, uint64(50), "the workload did too little")
	return out
}

// lost opens the store after the crash and describes what is wrong with it, or returns "".
func (c crash) lost(t *testing.T) string {
	s, err := Open(small(t, c.disk))
	if err != nil {
		return "cannot be opened: " + err.Error()
	}
	defer s.Close()
	if err := s.SetPartitions(testPartitions); err != nil {
		return err.Error()
	}
	if err := s.Healthy(); err != nil {
		return err.Error()
	}
	held := map[ring.Key]vclock.Object{}
	for _, a := range c.acked {
		stored, there := held[a.key]
		if !there {
			object, _, err := s.Get(a.key)
			if err != nil {
				return err.Error()
			}
			if object != nil {
				stored, err = vclock.DecodeObject(object)
				if err != nil {
					return err.Error()
				}
			}
			held[a.key] = stored
		}
		want, err := vclock.DecodeObject(a.object)
		if err != nil {
			return err.Error()
		}
		if !stored.Clock.Covers(want.Clock) {
			return fmt.Sprintf("an acknowledged write of %q is gone", a.key.Name)
		}
	}
	return inconsistent(s)
}

func TestNoAcknowledgedWriteIsLostToPowerLoss(t *testing.T) {
	race.SkipSlow(t)
	t.Parallel()
	every := effort.Pick(61, 17)
	n := 0
	for seed := range uint64(3) {
		for _, c := range crashes(t, seed+1, every+int(seed)) {
			if what := c.lost(t); what != "" {
				t.Errorf("seed %d, crash before %s, %d acknowledged: %s", seed+1, c.op, len(c.acked), what)
			}
			n++
		}
	}
	t.Logf("%d crashes", n)
}

// After a failed fsync, nothing is acknowledged, the fsync is not retried, and the next start takes
// a new incarnation.
func TestFailedFsyncIsFinal(t *testing.T) {
	live := memdisk.New()
	broken := errors.New("input/output error")
	var fail, syncs atomic.Int64
	live.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
		if op == memdisk.OpSync && fd.Type == storage.TypeJournal {
			syncs.Add(1)
			if fail.CompareAndSwap(1, 2) { // once: a retry would succeed, and lie
				return broken
			}
		}
		return nil
	})
	cfg := small(t, live)
	s := mustOpen(t, cfg)
	mustPut(t, s, testKey(1), "safe")
	require.NoError(t, wait(s))
	fail.Store(1)
	mustPut(t, s, testKey(2), "lost")
	err := wait(s)
	require.ErrorIs(t, err, ErrFailed, "sync")
	require.ErrorIs(t, err, broken, "sync")
	before := syncs.Load()
	for what, err := range map[string]error{
		"sync again": wait(s), "health": s.Healthy(),
		"merge":             s.Merge(testKey(3), object(1, 1, "v")),
		"merge of the same": s.Merge(testKey(2), mustGet(t, s, testKey(2))),
		"meta":              s.PutMeta("x", []byte("y")),
	} {
		if !errors.Is(err, ErrFailed) {
			t.Errorf("%s: %v, want ErrFailed", what, err)
		}
	}
	wantValues(t, s, testKey(1), "safe")
	if err := s.Close(); !errors.Is(err, ErrFailed) {
		t.Errorf("close: %v, want ErrFailed", err)
	}
	assert.Equal(t, before, syncs.Load(), "no fsync may follow a failed one")
	again := cfg
	again.Backend = live.Crash(memdisk.Nothing, nil)
	s2 := mustOpen(t, again)
	defer mustClose(t, s2)
	wantValues(t, s2, testKey(1), "safe")
	assert.NotEqual(t, s.Incarnation(), s2.Incarnation(), "the incarnation was used again after a failed fsync")
}

// A full disk fails the journal permanently, does not affect reads, and loses no acknowledged
// write.
func TestFullDiskFailsWritesAndNotReads(t *testing.T) {
	live := memdisk.New()
	full := errors.New("no space left on device")
	var fail atomic.Bool
	live.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
		if op == memdisk.OpWrite && fail.Load() {
			return full
		}
		return nil
	})
	cfg := small(t, live)
	s := mustOpen(t, cfg)
	mustPut(t, s, testKey(1), "v")
	require.NoError(t, wait(s))
	fail.Store(true)
	_, err := put(s, testKey(1), "w")
	require.ErrorIs(t, err, ErrFailed, "write to a full disk")
	require.ErrorIs(t, err, full, "write to a full disk")
	fail.Store(false)
	_, err = put(s, testKey(1), "w")
	require.ErrorIs(t, err, ErrFailed, "a journal with a hole was written on")
	wantValues(t, s, testKey(1), "v")
	require.ErrorIs(t, s.Close(), ErrFailed, "close")
	s = mustOpen(t, cfg)
	defer mustClose(t, s)
	wantValues(t, s, testKey(1), "v")
	mustPut(t, s, testKey(1), "w")
}

func mustGet(t *testing.T, s *Store, key ring.Key) []byte {
	t.Helper()
	object, _, err := s.Get(key)
	require.NoError(t, err)
	return object
}

// Power is lost again while the store is opening after a power loss.
func TestPowerLossWhileOpeningLosesNothing(t *testing.T) {
	effort.Require(t, effort.Full)
	rng := rand.New(rand.NewPCG(9, 9))
	n := 0
	for _, first := range crashes(t, 9, 150) {
		var again []crash
		_, end := underFault(first.disk, func(op memdisk.Op, fd storage.FileDesc) error {
			if op != memdisk.OpRead && op != memdisk.OpOpen && len(again) < 30 {
				again = append(again, crash{
					first.disk.Crash(memdisk.Residue(rng.IntN(3)), rng), first.acked, string(op),
				})
			}
			return nil
		})
		s, err := Open(small(t, first.disk))
		require.NoError(t, err)
		s.db.background.Wait()
		mustClose(t, s)
		end()
		for i, c := range again {
			if i%3 != 0 {
				continue
			}
			n++
			if what := c.lost(t); what != "" {
				t.Errorf("second crash before %s: %s", c.op, what)
			}
		}
	}
	t.Logf("%d crashes", n)
}

// A node that is killed or loses power while it creates its database starts successfully the next
// time.
func TestFirstStartSurvivesCrashes(t *testing.T) {
	disk := memdisk.New()
	cfg := small(t, disk)
	rng := rand.New(rand.NewPCG(4, 4))
	type start struct {
		cfg Config
		op  string
	}
	var broken []start
	_, end := underFault(disk, func(op memdisk.Op, fd storage.FileDesc) error {
		if op == memdisk.OpRead || op == memdisk.OpOpen {
			return nil
		}
		for _, residue := range []memdisk.Residue{
			memdisk.Nothing, memdisk.Something, memdisk.Everything,
		} {
			at := small(t, disk.Crash(residue, rng))
			copyDir(t, at.Dir, cfg.Dir)
			broken = append(broken, start{at, fmt.Sprintf("%s %s, residue %d", op, fd, residue)})
		}
		return nil
	})
	s := mustOpen(t, cfg)
	end()
	mustClose(t, s)
	require.GreaterOrEqual(t, len(broken), 15, "crash points")
	for _, b := range broken {
		s, err := Open(b.cfg)
		if err != nil {
			t.Errorf("broken off before %s: %v", b.op, err)
			continue
		}
		assert.NoError(t, s.SetPartitions(16), "broken off before %s", b.op)
		mustPut(t, s, testKey(1), "v")
		mustClose(t, s)
	}
}
