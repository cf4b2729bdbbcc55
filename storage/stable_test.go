package storage

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/storage/vclock"
)

// Stable returns the timestamp that a merge would apply, and 0 if a merge would apply none.
func TestStableTimestampOfAKey(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), Now: newTestClock().Now})
	defer mustClose(t, s)
	key, group := testKey(1), groupOf(s, testKey(1))
	want := func(what string, want uint64) {
		t.Helper()
		if got := s.Tombstones().StableTimestamp(key); got != want {
			t.Errorf("%s: got %d, want %d", what, got, want)
		}
	}
	want("at first", 0)
	update(t, s, key, vclock.Sibling{Tombstone: true, Time: 10})
	collect(t, s, group, 30)
	want("collected", 30)
	require.NoError(t, s.Recovery().SetState(group, Recovering, "test"))
	want("rolled back", 0)
}
