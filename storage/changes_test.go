package storage

import (
	"fmt"
	"math"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// loggedStore is a store in virtual time whose buckets "b" and "quiet" keep their changes for an hour.
type loggedStore struct {
	*Store
	t            *testing.T
	disk         atomic.Pointer[memdisk.Disk]
	foreignBytes atomic.Int64 // of other programs on the volume
	skew         atomic.Int64
	disabled     atomic.Bool
}

const loggedVolume = 64 << 20

var testLogs = map[string]ring.ChangeLog{"b": {ID: 7, Keep: time.Hour}, "quiet": {ID: 8, Keep: time.Hour}}

func withLoggedStore(t *testing.T, test func(t *testing.T, s *loggedStore)) {
	synctest.Test(t, func(t *testing.T) {
		s := &loggedStore{t: t}
		s.disk.Store(memdisk.New())
		cfg := small(t, s.disk.Load())
		cfg.WriteBuffer = 256 << 10
		cfg.measureVolume = func() (free, total int64, err error) {
			return loggedVolume - s.foreignBytes.Load() - s.disk.Load().Used(), loggedVolume, nil
		}
		cfg.Now = func() time.Time { return time.Now().Add(time.Duration(s.skew.Load())) }
		cfg.ChangeLogs = func() map[string]ring.ChangeLog {
			if s.disabled.Load() {
				return nil
			}
			return testLogs
		}
		s.Store = mustOpen(t, cfg)
		defer time.Sleep(time.Minute) // goleveldb leaves a goroutine for a while
		defer func() { mustClose(t, s.Store) }()
		// If it is closed during a manual compaction, goleveldb sends on a closed channel and recovers.
		// That is harmless, but the race detector reports it.
		defer synctest.Wait()
		test(t, s)
	})
}

func (s *loggedStore) losePower() {
	cfg := s.cfg
	s.disk.Store(s.disk.Load().Crash(memdisk.Nothing, nil))
	cfg.Backend = s.disk.Load()
	mustClose(s.t, s.Store)
	unclean(s.t, cfg.Dir)
	s.Store = mustOpen(s.t, cfg)
}

func (s *loggedStore) read(after uint64) (page ChangePage, names []string) {
	page, err := s.Changes().Read(ChangeQuery{Bucket: "b", LogID: 7, After: after, MaxBytes: 1 << 20})
	require.NoError(s.t, err)
	for _, change := range page.Changes {
		names = append(names, change.Names...)
	}
	return page, names
}

func (s *loggedStore) maintain() {
	require.NoError(s.t, s.Changes().ApplySettings(s.t.Context()))
	for more := true; more; {
		var err error
		more, err = s.Changes().Maintain()
		require.NoError(s.t, err)
	}
}

func (s *loggedStore) putExpiring(name string, ttl time.Duration) {
	_, _, err := s.Update(ring.NewKey("b", name), func(o vclock.Object, _ uint64) (vclock.Object, error) {
		o, _ = o.Put(s.Incarnation(), o.Clock, vclock.Sibling{Time: o.MaxTime() + 1, Expiry: s.db.nowNanos() + uint64(ttl)})
		return o, nil
	})
	require.NoError(s.t, err)
}

func TestChangeLogPositionSurvivesPowerLossAndAWrongClock(t *testing.T) {
	withLoggedStore(t, func(t *testing.T, s *loggedStore) {
		s.skew.Store(int64(365 * 24 * time.Hour))
		mustPut(t, s.Store, ring.NewKey("b", "first"), "1")
		first, _ := s.read(0)

		s.skew.Store(0)
		s.losePower()
		mustPut(t, s.Store, ring.NewKey("b", "second"), "1")
		second, names := s.read(first.To)
		assert.Equal(t, first.To, second.From)
		assert.Equal(t, []string{"second"}, names)
	})
}

func TestChangeLogWaitsForRunningWrites(t *testing.T) {
	withLoggedStore(t, func(t *testing.T, s *loggedStore) {
		stripe := s.db.stripeOf(ring.NewKey("b", "slow"))
		stripe.Lock()
		var batch leveldb.Batch
		s.changes.getOrCreate(7).putChanges(&batch, s.db.nowNanos(), []string{"slow"})
		time.AfterFunc(time.Millisecond, func() {
			defer stripe.Unlock()
			assert.NoError(t, s.db.write(&batch))
		})
		mustPut(t, s.Store, ring.NewKey("b", "fast"), "1")

		_, names := s.read(0)
		assert.Equal(t, []string{"slow", "fast"}, names)
		time.Sleep(time.Second)
	})
}

func TestChangeLogReportsOnlyCurrentExpiries(t *testing.T) {
	withLoggedStore(t, func(t *testing.T, s *loggedStore) {
		s.maintain()
		s.putExpiring("expired", time.Second)
		s.putExpiring("renewed", time.Second)
		s.putExpiring("renewed", time.Hour)
		written, _ := s.read(0)
		time.Sleep(3 * time.Second)
		s.maintain()
		_, names := s.read(written.To)
		assert.Equal(t, []string{"expired"}, names)
	})
}

func TestChangeLogReportsAnExpiryThatIsCollectedBeforeTheBackfill(t *testing.T) {
	withLoggedStore(t, func(t *testing.T, s *loggedStore) {
		s.disabled.Store(true)
		s.putExpiring("old", time.Second)
		s.disabled.Store(false)
		time.Sleep(3 * time.Second)
		_, err := s.removeIf(ring.NewKey("b", "old"), func(ring.ReplicaGroup, vclock.Object, uint64) bool { return true })
		require.NoError(t, err)
		s.maintain()
		_, names := s.read(0)
		assert.Equal(t, []string{"old"}, names)
	})
}

func TestChangeLogIsLostIfTimeGoesBackOverAnExpiry(t *testing.T) {
	withLoggedStore(t, func(t *testing.T, s *loggedStore) {
		s.putExpiring("k", 10*time.Second)
		s.skew.Store(int64(time.Minute))
		s.maintain()
		s.skew.Store(0)
		s.maintain()
		end, _ := s.read(math.MaxInt64)
		assert.NotZero(t, end.Generation)

		time.Sleep(15 * time.Second)
		s.maintain()
		_, names := s.read(end.To)
		assert.Equal(t, []string{"k"}, names)
	})
}

func TestChangeLogKeepsItsTrimMarkAndSize(t *testing.T) {
	withLoggedStore(t, func(t *testing.T, s *loggedStore) {
		mustPut(t, s.Store, ring.NewKey("b", "old"), "1")
		old, _ := s.read(0)
		s.skew.Store(int64(2 * time.Hour))
		mustPut(t, s.Store, ring.NewKey("b", "new"), "1")
		s.maintain()
		require.NoError(t, wait(s.Store))
		s.losePower()

		page, names := s.read(0)
		assert.Equal(t, old.To, page.From)
		require.Equal(t, []string{"new"}, names)
		assert.Equal(t, page.Changes[0].Size(), s.Changes().Stats()["b"].Bytes)
	})
}

func TestChangeLogYieldsToWritesOnANearlyFullDisk(t *testing.T) {
	withLoggedStore(t, func(t *testing.T, s *loggedStore) {
		mustPut(t, s.Store, ring.NewKey("quiet", "k"), "1")
		random := rand.NewChaCha8([32]byte{})
		names := make([]string, 50)
		for i := range names {
			name := make([]byte, 1000)
			_, _ = random.Read(name) // it never fails
			names[i] = string(name)
		}
		_, _, reserve := s.db.volume.usage()
		s.foreignBytes.Store(loggedVolume - reserve - 4<<20)

		for second := range 200 { // 10 MB of names
			for _, name := range names {
				mustPut(t, s.Store, ring.NewKey("b", name), fmt.Sprint(second))
			}
			time.Sleep(time.Second)
			s.maintain()
		}
		assert.Less(t, s.Changes().Stats()["b"].Bytes, uint64(3<<20))
		assert.Positive(t, s.Changes().Stats()["quiet"].Bytes)
	})
}

func TestChangeLogIsDeletedWithTheSetting(t *testing.T) {
	withLoggedStore(t, func(t *testing.T, s *loggedStore) {
		s.putExpiring("k", time.Hour)
		s.maintain()
		s.disabled.Store(true)
		s.losePower()
		s.maintain()
		s.putExpiring("later", time.Hour)

		found, err := s.db.hasPrefix([]byte{record.SpaceChanges})
		require.NoError(t, err)
		assert.False(t, found, "records of change logs")
		_, err = s.Changes().Read(ChangeQuery{Bucket: "b", LogID: 7})
		assert.ErrorIs(t, err, ErrNoChangeLog)
	})
}

func TestScrubFindsADamagedChangeLog(t *testing.T) {
	withLoggedStore(t, func(t *testing.T, s *loggedStore) {
		require.NoError(t, s.db.putSynced(record.LogKey(7, record.LogChanges, 1, ""), []byte{0xff}))
		result, err := s.Trees().Scrub(3, func(int) error { return nil })
		require.NoError(t, err)
		assert.Equal(t, 1, result.Corrupt)
	})
}
