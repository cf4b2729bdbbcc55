package storage

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/engine/directory"
)

// The directory in testdata pins format 3: it opens with all its contents, as after a clean
// shutdown. A change that breaks this test needs a new format.
func TestOpensPinnedDirectory(t *testing.T) {
	cfg := Config{
		Dir:     filepath.Join(t.TempDir(), "data"),
		Buckets: fakeBuckets{replicaCount: func(bucket string) int { return map[string]int{"b": 3, "five": 5}[bucket] }},
		Now:     func() time.Time { return time.Unix(1000, 0) },
	}
	moveDir(t, cfg.Dir, "testdata/directory")
	files := os.DirFS("testdata/directory/db")
	require.NoError(t, os.CopyFS(filepath.Join(cfg.Dir, databaseName), files))
	s := mustOpen(t, cfg)
	defer mustClose(t, s)
	assert.Equal(t, ring.NodeID("c3ecc635e50f24a5d0d21d894dbbfa34"), s.NodeID())
	assert.EqualValues(t, 7899116458403245133, s.Incarnation())
	assert.Equal(t, directory.Format, s.db.dir.Identity().Format, "earlier builds must refuse the directory from now on")
	assert.False(t, s.Stats().UncleanStart, "the start must be clean")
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
	o := stored(t, s, plainKey(3))
	require.Len(t, o.Siblings, 1)
	assert.True(t, o.Siblings[0].Tombstone, "%+v must be a tombstone", o.Siblings[0])
	hints := hintsOf(t, s, ring.NodeID(strings.Repeat("a", 32)), nil)
	require.Len(t, hints, 2)
	assert.NotEqual(t, hints[1].Own, hints[0].Own, "one hint of each kind")
	v, err := s.GetMeta("setting")
	require.NoError(t, err)
	assert.Equal(t, "value", string(v))
	if got, want := s.Tombstones().Timestamps(ring.ReplicaGroup{Partition: 1, N: 3}),
		(Timestamps{Closed: 100, Stable: 90, Collected: 1}); got != want {
		t.Errorf("timestamps %+v, want %+v", got, want)
	}
	assert.Equal(t, []ring.ReplicaGroup{{Partition: 7, N: 5}}, s.Recovery().RecoveringGroups())
	wantConsistent(t, s)
}

// A store that leaves its ring keeps its node ID until it is reopened.
func TestLeave(t *testing.T) {
	cfg := Config{Dir: t.TempDir()}
	s := mustOpen(t, cfg)
	id := s.NodeID()
	require.NoError(t, s.PutMeta("of the ring", []byte("x")))
	require.NoError(t, s.ResetOnNextOpen())
	assert.Equal(t, Leaving, brokenBy(t, s).Cause)
	assert.Equal(t, id, s.NodeID())
	mustClose(t, s)
	s = mustOpen(t, cfg)
	v, err := s.GetMeta("of the ring")
	require.NoError(t, err, "after the reset")
	assert.NotEqual(t, id, s.NodeID(), "after the reset")
	assert.Nil(t, v, "after the reset")
	mustPut(t, s, plainKey(1), "v")
	assert.Error(t, s.ResetOnNextOpen(), "a store with keys has left its ring")
	mustClose(t, s)
}
