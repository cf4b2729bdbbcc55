package storage

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
)

// The directory in testdata pins directory.Format: it opens with all its contents, as after a clean
// shutdown. A change that breaks this test needs a new format.
func TestOpensPinnedDirectory(t *testing.T) {
	cfg := Config{
		Dir:      filepath.Join(t.TempDir(), "data"),
		Replicas: func(bucket string) int { return map[string]int{"b": 3, "five": 5}[bucket] },
		Now:      func() time.Time { return time.Unix(1000, 0) },
	}
	moveDir(t, cfg.Dir, "testdata/directory")
	files := os.DirFS("testdata/directory/db")
	require.NoError(t, os.CopyFS(filepath.Join(cfg.Dir, databaseName), files))
	s := mustOpen(t, cfg)
	defer mustClose(t, s)
	if s.NodeID() != "c3ecc635e50f24a5d0d21d894dbbfa34" || s.Incarnation() != 7899116458403245133 ||
		s.Stats().UncleanStart {
		t.Errorf("it is node %s, incarnation %d", s.NodeID(), s.Incarnation())
	}
	for i := range 10 {
		want := "value " + plainKey(i).Name
		if i == 4 {
			want = "later"
		}
		if i != 3 {
			wantValues(t, s, plainKey(i), want)
		}
		wantValues(t, s, ring.NewKey("five", plainKey(i).Name), "five "+testKey(i).Name)
	}
	if o := stored(t, s, plainKey(3)); len(o.Siblings) != 1 || !o.Siblings[0].Tombstone {
		t.Errorf("a tombstone has become %+v", o)
	}
	hints := hintsOf(t, s, ring.NodeID(strings.Repeat("a", 32)), nil)
	if len(hints) != 2 || hints[0].Own == hints[1].Own {
		t.Errorf("hints %+v", hints)
	}
	if v, err := s.GetMeta("setting"); string(v) != "value" || err != nil {
		t.Errorf("the setting is %q, %v", v, err)
	}
	if got, want := s.Tombstones().Timestamps(ring.ReplicaGroup{Partition: 1, N: 3}),
		(Timestamps{Closed: 100, Stable: 90, Collected: 1, Incomplete: true}); got != want {
		t.Errorf("timestamps %+v, want %+v", got, want)
	}
	if got := s.Recovery().RecoveringGroups(); !slices.Equal(got, []ring.ReplicaGroup{{Partition: 7, N: 5}}) {
		t.Errorf("without votes: %v", got)
	}
	wantConsistent(t, s)
}

// A store that leaves its ring keeps its node ID until it is reopened.
func TestLeave(t *testing.T) {
	cfg := Config{Dir: t.TempDir()}
	s := mustOpen(t, cfg)
	id := s.NodeID()
	require.NoError(t, s.PutMeta("of the ring", []byte("x")))
	if err := s.ResetOnNextOpen(); err != nil || brokenBy(t, s).Cause != Leaving || s.NodeID() != id {
		t.Errorf("%v; it was %s and is %s", err, id, s.NodeID())
	}
	mustClose(t, s)
	s = mustOpen(t, cfg)
	if v, err := s.GetMeta("of the ring"); s.NodeID() == id || v != nil || err != nil {
		t.Errorf("opened again it is %s, and knows %q, %v", s.NodeID(), v, err)
	}
	mustPut(t, s, plainKey(1), "v")
	if err := s.ResetOnNextOpen(); err == nil {
		t.Error("a store with keys has left its ring")
	}
	mustClose(t, s)
}
