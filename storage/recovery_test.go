package storage

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
)

// allGroups are the groups of a ring of so many partitions.
func allGroups(partitions int) (out []ring.ReplicaGroup) {
	for p := range partitions {
		for n := 1; n <= ring.MaxReplicas; n++ {
			out = append(out, ring.ReplicaGroup{Partition: p, N: n})
		}
	}
	return out
}

// loseJournals cuts the journals of a store that is stopped.
func loseJournals(d *memdisk.Disk) {
	for _, fd := range d.Files() {
		if fd.Type == storage.TypeJournal {
			d.Edit(fd, func(b []byte) []byte { return b[:0] })
		}
	}
}

// After data loss, a group is excluded from read quorums until it has synced. A group that has
// synced stays so across restarts, for any number of groups.
func TestGroupsRecoverIndividually(t *testing.T) {
	live := memdisk.New()
	cfg := small(t, live)
	s := mustOpen(t, cfg)
	require.Nil(t, s.Recovery().RecoveringGroups())
	require.True(t, s.Recovery().CountsInReadQuorum(ring.ReplicaGroup{Partition: 1, N: 3}), "the group must count in read quorums")
	mustPut(t, s, testKey(1), "v")
	mustClose(t, s)
	loseJournals(live)
	all := allGroups(testPartitions)
	s = mustOpen(t, cfg)
	require.False(t, s.Recovery().IsRestoredOrLossAccepted(), "after a loss")
	require.Equal(t, all, s.Recovery().RecoveringGroups(), "after a loss")
	require.Equal(t, len(all), s.Stats().RecoveringGroups, "after a loss")
	for i, c := range all {
		if s.Recovery().CountsInReadQuorum(c) {
			t.Fatalf("%v serves before it has synced", c)
		}
		err := s.Recovery().SetState([]ring.ReplicaGroup{
			c,
			{Partition: -1, N: 3},
			{Partition: testPartitions, N: 3},
			{Partition: 0, N: 0},
			{Partition: 0, N: 8},
		}, Serving, "")
		require.NoError(t, err)
		require.True(t, s.Recovery().CountsInReadQuorum(c), "%v must count in read quorums once it has synced", c)
		if i == len(all)-1 {
			require.Empty(t, s.Stats().DataLoss, "all groups have synced")
		} else {
			require.NotEmpty(t, s.Stats().DataLoss, "only %d groups have synced", i+1)
		}
		if i%20 == 0 || i == len(all)-1 {
			killed := live.Crash(memdisk.Nothing, nil)
			mustClose(t, s)
			live, cfg.Backend = killed, killed
			unclean(t, cfg.Dir)
			s = mustOpen(t, cfg)
		}
		if got := s.Recovery().RecoveringGroups(); !slices.Equal(got, all[i+1:]) {
			t.Fatalf("recovering groups after %d have synced: got %v, want %v", i+1, got, all[i+1:])
		}
	}
	mustClose(t, s)
}

func TestRecoveringResetsTimestamps(t *testing.T) {
	live := memdisk.New()
	cfg := small(t, live)
	s := mustOpen(t, cfg)
	a, b := ring.ReplicaGroup{Partition: 3, N: 3}, ring.ReplicaGroup{Partition: 3, N: 5}
	for _, c := range []ring.ReplicaGroup{a, b} {
		require.NoError(t, s.db.putSynced(record.GroupMetadataKey(record.MetaStable, c), record.EncodeUint64Pair(7, 5)))
	}
	require.NoError(t, s.Recovery().SetState([]ring.ReplicaGroup{a}, Recovering, "it was rolled back"))
	for range 2 {
		assert.False(t, s.Recovery().CountsInReadQuorum(a), "the group must not count in read quorums")
		assert.True(t, s.Recovery().CountsInReadQuorum(b), "the group must count in read quorums")
		assert.True(t, s.Recovery().IsRestoredOrLossAccepted(), "restored or loss accepted")
		assert.Equal(t, []ring.ReplicaGroup{a}, s.Recovery().RecoveringGroups())
		assert.Empty(t, s.Stats().DataLoss)
		for c, want := range map[ring.ReplicaGroup][]byte{a: nil, b: record.EncodeUint64Pair(7, 5)} {
			got, err := s.db.readRecord(record.GroupMetadataKey(record.MetaStable, c))
			require.NoError(t, err, "timestamps of %v", c)
			assert.Equal(t, want, got, "timestamps of %v", c)
		}
		mustClose(t, s)
		s = mustOpen(t, cfg)
	}
	mustClose(t, s)
	loseJournals(live) // now there is a loss too
	s = mustOpen(t, cfg)
	assert.False(t, s.Recovery().IsRestoredOrLossAccepted(), "restored or loss accepted")
	assert.False(t, s.Recovery().CountsInReadQuorum(b), "the group must not count in read quorums")
	got, err := s.db.readRecord(record.GroupMetadataKey(record.MetaStable, b))
	require.NoError(t, err, "marks after a loss")
	assert.Nil(t, got, "marks after a loss")
	assert.Zero(t, s.Tombstones().Timestamps(b).Stable, "marks after a loss")
	first := s.Recovery().UnacceptedLossID()
	for _, name := range []string{"", "00000000", first} {
		ok, err := s.Recovery().AcceptLoss(name)
		require.NoError(t, err, "accept loss %q", name)
		assert.Equal(t, name == first, ok, "accept loss %q", name)
		assert.Equal(t, ok, s.Recovery().IsRestoredOrLossAccepted(), "accept loss %q", name)
	}
	mustClose(t, s)
	s = mustOpen(t, cfg)
	assert.True(t, s.Recovery().IsRestoredOrLossAccepted(), "restored or loss accepted")
	assert.Empty(t, s.Recovery().UnacceptedLossID())
	mustClose(t, s)
	loseJournals(live)
	s = mustOpen(t, cfg)
	defer mustClose(t, s)
	ok, err := s.Recovery().AcceptLoss(first)
	require.NoError(t, err)
	assert.False(t, ok, "the ID of an earlier loss must be refused")
	assert.False(t, s.Recovery().IsRestoredOrLossAccepted(), "restored or loss accepted")
	assert.NotEqual(t, first, s.Recovery().UnacceptedLossID())
}

// All groups are recovering even if the partition count is not known yet.
func TestRecoveryBeforeThePartitionCount(t *testing.T) {
	race.SkipSlow(t)
	t.Parallel()
	live := memdisk.New()
	cfg := small(t, live)
	s, err := Open(cfg)
	require.NoError(t, err)
	require.NoError(t, s.PutMeta("x", []byte("y")))
	mustClose(t, s)
	loseJournals(live)
	s, err = Open(cfg)
	require.NoError(t, err)
	c := ring.ReplicaGroup{Partition: 9999, N: 3}
	assert.False(t, s.Recovery().CountsInReadQuorum(c), "the group must not count in read quorums")
	assert.Nil(t, s.Recovery().RecoveringGroups())
	assert.Equal(t, -1, s.Stats().RecoveringGroups)
	for what, err := range map[string]error{
		"sync":     s.Recovery().SetState([]ring.ReplicaGroup{c}, Serving, ""),
		"distrust": s.Recovery().SetState([]ring.ReplicaGroup{c}, Recovering, "x"),
	} {
		assert.ErrorIs(t, err, ErrPartitions, what)
	}
	require.NoError(t, s.SetPartitions(1<<14))
	require.NoError(t, s.Recovery().SetState([]ring.ReplicaGroup{c}, Serving, ""))
	assert.True(t, s.Recovery().CountsInReadQuorum(c), "the group must count in read quorums")
	assert.Equal(t, 7<<14-1, s.Stats().RecoveringGroups)
	mustClose(t, s)
	s, err = Open(cfg)
	require.NoError(t, err)
	defer mustClose(t, s)
	assert.True(t, s.Recovery().CountsInReadQuorum(c), "after a restart")
	assert.Equal(t, 7<<14-1, s.Stats().RecoveringGroups, "after a restart")
}

// After any sequence of state changes, the store reports the correct states, also after a restart.
func TestRecoveryMatchesModel(t *testing.T) {
	race.SkipSlow(t)
	t.Parallel()
	test := t
	rapid.Check(t, func(rt *rapid.T) {
		const partitions = 512 // two blocks of masks
		cfg := small(t, memdisk.New())
		open := func() *Store {
			s, err := Open(cfg)
			if err == nil {
				err = s.SetPartitions(partitions)
			}
			require.NoError(rt, err)
			return s
		}
		s := open()
		defer func() { mustClose(test, s) }()
		without := map[ring.ReplicaGroup]bool{}
		draw := func(t *rapid.T) []ring.ReplicaGroup {
			return rapid.SliceOfN(rapid.Custom(func(t *rapid.T) ring.ReplicaGroup {
				return ring.ReplicaGroup{
					Partition: rapid.SampledFrom([]int{0, 1, 255, 256, 511}).Draw(t, "partition"),
					N:         rapid.IntRange(1, 3).Draw(t, "n"),
				}
			}), 1, 5).Draw(t, "groups")
		}
		rt.Repeat(map[string]func(*rapid.T){
			"sync": func(t *rapid.T) {
				groups := draw(t)
				require.NoError(t, s.Recovery().SetState(groups, Serving, ""))
				for _, c := range groups {
					delete(without, c)
				}
			},
			"distrust": func(t *rapid.T) {
				groups := draw(t)
				require.NoError(t, s.Recovery().SetState(groups, Recovering, "for a test"))
				for _, c := range groups {
					without[c] = true
				}
			},
			"reopen": func(*rapid.T) {
				mustClose(test, s)
				s = open()
			},
			"": func(t *rapid.T) {
				got := s.Recovery().RecoveringGroups()
				require.Len(t, got, len(without))
				require.Equal(t, len(without) > 0, s.Recovery().IsRestoredOrLossAccepted())
				require.True(t, slices.IsSortedFunc(got, ring.ReplicaGroup.Compare), "%v must be sorted", got)
				for _, c := range got {
					require.True(t, without[c], "%v is recovering, want only %v", c, without)
					require.False(t, s.Recovery().CountsInReadQuorum(c), "the group must not count in read quorums")
				}
			},
		})
	})
}

// F26: a copy of an older state of a running or stopped node is excluded from read quorums until it
// has synced, and has a new incarnation. An interrupted start forgets neither.
func TestCopiedDirectoryIsRecovering(t *testing.T) {
	t.Parallel()
	for _, clean := range []bool{true, false} {
		cfg := Config{Dir: filepath.Join(t.TempDir(), "data")}
		s := mustOpen(t, cfg)
		mustPut(t, s, testKey(1), "v")
		require.NoError(t, wait(s))
		backup := filepath.Join(t.TempDir(), "backup")
		if !clean {
			copyDir(t, backup, cfg.Dir)
		}
		mustClose(t, s)
		if clean {
			copyDir(t, backup, cfg.Dir)
		}
		require.NoError(t, os.RemoveAll(cfg.Dir))
		copyDir(t, cfg.Dir, backup)
		for _, file := range []string{identityName, "db/CURRENT"} {
			// what a start reads or writes late is in the way: it fails
			path := filepath.Join(cfg.Dir, file)
			require.NoError(t, errors.Join(os.Rename(path, path+".was"), os.Mkdir(path, 0o700)))
			if s, err := Open(cfg); err == nil {
				t.Errorf("opened with %s in the way", file)
				mustClose(t, s)
			}
			require.NoError(t, errors.Join(os.Remove(path), os.Rename(path+".was", path)))
		}
		for i := range 2 {
			again := mustOpen(t, cfg)
			assert.NotEqual(t, s.Incarnation(), again.Incarnation(), "start %d of a copy", i)
			assert.Equal(t, s.NodeID(), again.NodeID(), "start %d of a copy", i)
			assert.True(t, again.Recovery().IsRestoredOrLossAccepted(), "start %d of a copy", i)
			require.Len(t, again.Recovery().RecoveringGroups(), len(allGroups(testPartitions)), "start %d of a copy", i)
			assert.Empty(t, again.Stats().DataLoss, "start %d of a copy", i)
			wantValues(t, again, testKey(1), "v")
			if i == 1 {
				require.NoError(t, again.Recovery().SetState(allGroups(testPartitions), Serving, ""))
				assert.False(t, again.Recovery().IsRestoredOrLossAccepted(), "restored or loss accepted")
				assert.Nil(t, again.Recovery().RecoveringGroups())
			}
			mustClose(t, again)
		}
		again := mustOpen(t, cfg)
		assert.Nil(t, again.Recovery().RecoveringGroups(), "taken for a copy once more")
		mustClose(t, again)
	}
}

// A copy with missing data counts as data loss.
func TestShortCopyIsALoss(t *testing.T) {
	cfg := Config{Dir: filepath.Join(t.TempDir(), "data")}
	s := mustOpen(t, cfg)
	mustPut(t, s, testKey(1), strings.Repeat("v", 100))
	mustClose(t, s)
	short := filepath.Join(t.TempDir(), "short")
	copyDir(t, short, cfg.Dir)
	err := each(filepath.Join(short, databaseName), "*.log", func(f string) error { return os.Truncate(f, 10) })
	require.NoError(t, err)
	cfg.Dir = short
	s = mustOpen(t, cfg)
	defer mustClose(t, s)
	assert.False(t, s.Recovery().IsRestoredOrLossAccepted(), "restored or loss accepted")
	assert.True(t, reportsLoss(t, s), "the store must report a loss")
}
