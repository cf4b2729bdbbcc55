package storage

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// Exactly the writes that may change what readers see are reported.
func TestOnChangeIsCalled(t *testing.T) {
	var got []string
	now := time.Unix(1e9, 0)
	cfg := small(t, memdisk.New())
	cfg.Now = func() time.Time { return now }
	cfg.OnChange = func(bucket, name string) { got = append(got, bucket+"/"+name) }
	s := mustOpen(t, cfg)
	defer mustClose(t, s)
	check := func(what string, want ...string) {
		t.Helper()
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", what, got, want)
		}
		got = nil
	}
	write := func(key ring.Key, v vclock.Sibling) {
		t.Helper()
		_, _, err := s.Update(key, func(o vclock.Object, _ uint64) (vclock.Object, error) {
			o, _ = o.Put(s.Incarnation(), o.Clock, v)
			return o, nil
		})
		require.NoError(t, err)
	}
	a, b := ring.NewKey("flags", "a"), ring.NewKey("flags", "b")

	mustPut(t, s, a, "1")
	check("an update", "flags/a")
	theirs := object(7, 1, "x")
	require.NoError(t, s.Merge(b, theirs))
	check("a merge", "flags/b")
	_, err := s.MergeWrite(b, theirs)
	require.NoError(t, err)
	check("a merge of what is there")
	writes := []Write{{Key: a, Object: object(8, 1, "y")}, {Key: b, Object: object(8, 1, "y")}}
	s.WriteAll(writes)
	slices.Sort(got)
	check("a batch", "flags/a", "flags/b")

	groups := []ring.ReplicaGroup{s.groups.groupOf(a)}
	require.NoError(t, s.Recovery().SetState(groups, Transferring, "test"))
	require.NoError(t, s.Merge(a, object(9, 1, "z")))
	check("a transfer")
	_, err = s.MergeWrite(a, object(10, 1, "z"))
	require.NoError(t, err)
	check("a client's write beside it", "flags/a")

	found := func(bucket, name string) { got = append(got, "expired "+name) }
	since, err := s.Tombstones().ExpiredSince(0, found)
	require.NoError(t, err)
	at := uint64(now.UnixNano())
	write(ring.NewKey("flags", "soon"), vclock.Sibling{Time: at, Expiry: at + 3e9})
	write(ring.NewKey("flags", "late"), vclock.Sibling{Time: at, Expiry: at + 9e9})
	got = nil
	for _, step := range []struct {
		after time.Duration
		want  []string
	}{
		{3 * time.Second, nil}, // other clocks may be behind
		{time.Second, []string{"expired soon"}},
		{time.Second, nil},
		{10 * time.Second, []string{"expired late"}},
		{10 * time.Second, nil},
	} {
		now = now.Add(step.after)
		since, err = s.Tombstones().ExpiredSince(since, found)
		require.NoError(t, err)
		check("at "+now.String(), step.want...)
	}
}

func TestExpiryOfEachSiblingIsReported(t *testing.T) {
	for _, isOldDirectory := range []bool{false, true} {
		start := time.Unix(1e9, 0)
		var elapsed atomic.Int64
		cfg := small(t, memdisk.New())
		cfg.Now = func() time.Time { return start.Add(time.Duration(elapsed.Load())) }
		s := mustOpen(t, cfg)
		expiring := func(seconds uint64) vclock.Sibling {
			return vclock.Sibling{Expiry: uint64(start.UnixNano()) + seconds*1e9}
		}
		replace := func(name string, siblings ...vclock.Sibling) {
			_, _, err := s.Update(ring.NewKey("b", name), func(o vclock.Object, _ uint64) (vclock.Object, error) {
				replaced := o.Clock
				for i, sibling := range siblings {
					sibling.Time = uint64(start.UnixNano()) + uint64(i)
					o, _ = o.Put(s.Incarnation(), replaced, sibling)
				}
				return o, nil
			})
			require.NoError(t, err)
		}
		replace("three", expiring(10), expiring(20), vclock.Sibling{})
		replace("mixed", expiring(30), vclock.Sibling{Tombstone: true}, vclock.Sibling{})
		replace("resolved", expiring(10), expiring(20))
		replace("resolved", vclock.Sibling{})
		if isOldDirectory {
			require.NoError(t, s.db.scan(record.KeySpaceRange(record.SpaceSiblingExpiries), func(dbKey, _ []byte) error {
				return s.db.Delete(dbKey, nil)
			}))
		}
		mustClose(t, s)
		s = mustOpen(t, cfg)

		var got []string
		var since uint64
		for second := range 60 {
			elapsed.Store(int64(second) * 1e9)
			if second == 40 {
				replace("late", expiring(50), vclock.Sibling{})
			}
			var err error
			since, err = s.Tombstones().ExpiredSince(since, func(_, name string) { got = append(got, fmt.Sprint(name, " ", second)) })
			require.NoError(t, err)
		}
		assert.Equal(t, []string{"three 11", "three 21", "mixed 31", "late 51"}, got, "old directory: %v", isOldDirectory)
		mustClose(t, s)
	}
}
