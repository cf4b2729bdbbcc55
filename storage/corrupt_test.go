package storage

import (
	"errors"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// A corrupt table block is an error for every operation that needs it, never "not found" or a short
// listing.
func TestCorruptTableIsAnError(t *testing.T) {
	live := memdisk.New()
	cfg := small(t, live)
	cfg.WriteBuffer = 1 << 20
	s := mustOpen(t, cfg)
	const keys = 400
	for i := range keys {
		mustPut(t, s, testKey(i), strings.Repeat("x", 500))
	}
	mustClose(t, s)
	s = mustOpen(t, cfg) // the journal has become a table
	mustClose(t, s)
	tables := 0
	for _, fd := range live.Files() {
		if fd.Type == storage.TypeTable {
			tables++
			live.Edit(fd, func(b []byte) []byte {
				for at := 1000; at < len(b)/2; at += 5000 {
					b[at] ^= 1
				}
				return b
			})
		}
	}
	require.NotZero(t, tables, "there is no table")
	s = mustOpen(t, cfg)
	damaged, sound := 0, 0
	for i := range keys {
		object, _, err := s.Get(testKey(i))
		switch {
		case err == nil && object != nil:
			sound++
		case errors.Is(err, ErrCorrupt):
			damaged++
			require.ErrorIs(t, s.Merge(testKey(i), object1), ErrCorrupt, "merge over a damaged object")
			_, err := put(s, testKey(i), "v")
			require.ErrorIs(t, err, ErrCorrupt, "update of a damaged object")
		default:
			t.Fatalf("key %d: %x, %v", i, object, err)
		}
	}
	require.NotZero(t, damaged, "the test needs damaged keys")
	require.NotZero(t, sound, "the test needs intact keys")
	err := scan(s, func(ring.Key, []byte) bool { return true })
	require.ErrorIs(t, err, ErrCorrupt, "a scan over damaged blocks")
	if got := s.Stats().CorruptObjects; got < uint64(damaged) {
		t.Fatalf("%d damaged objects counted, met %d", got, damaged)
	}
	mustClose(t, s)
	before := s.Incarnation()
	s = mustOpen(t, cfg)
	defer mustClose(t, s)
	require.NotEqual(t, before, s.Incarnation(), "the incarnation was used again after damage was met")
	// The corrupt blocks were dropped. The remaining data is valid, and missing data does not count
	// in read quorums.
	lost := 0
	for i := range keys {
		if mustGet(t, s, testKey(i)) == nil {
			lost++
		}
	}
	require.Equal(t, damaged, lost, "only damaged objects may be lost")
	require.True(t, reportsLoss(t, s), "the store must report a loss")
}

var object1 = object(1, 1, "v")

func TestDamagedIndexIsAnError(t *testing.T) {
	live := memdisk.New()
	cfg := small(t, live)
	cfg.WriteBuffer = 4 << 20
	s := mustOpen(t, cfg)
	for i := range 3000 {
		require.NoError(t, s.Merge(testKey(i), object1))
	}
	mustClose(t, s)
	s = mustOpen(t, cfg) // the journal has become a table
	defer mustClose(t, s)
	s.db.background.Wait()
	for _, fd := range live.Files() {
		if fd.Type == storage.TypeTable {
			live.Rot(fd, func(b []byte) { // the index comes after the objects, and before the trees
				for at := len(b) * 42 / 100; at < len(b)*48/100; at += 1000 {
					b[at] ^= 1
				}
			})
		}
	}
	n := 0
	err := s.Listing().List("b", "", allPartitions(), -1, "", func(int, string, vclock.State) bool {
		n++
		return true
	})
	require.ErrorIs(t, err, ErrCorrupt, "a listing over damaged blocks")
	require.Equal(t, Corruption, brokenBy(t, s).Cause)
}

// The object's digest detects what goleveldb's checksums cannot: bytes that were already wrong when
// they were stored.
func TestWrongDigestIsAnError(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	k := testKey(1)
	for name, value := range map[string][]byte{
		"digest": append(make([]byte, record.DigestLen), object1...), "empty": {},
		"no object": make([]byte, record.DigestLen),
	} {
		require.NoError(t, s.db.Put(record.AppendDataKey(nil, k), value, nil))
		if object, _, err := s.Get(k); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%s: got %x, %v; want ErrCorrupt", name, object, err)
		}
	}
	// A right digest over bytes that are no object.
	require.NoError(t, s.db.Put(record.AppendDataKey(nil, k), record.AppendDigestAndObject(nil, []byte("nonsense")), nil))
	if err := s.Merge(k, object1); !errors.Is(err, ErrCorrupt) {
		t.Errorf("merge: %v, want ErrCorrupt", err)
	}
	if _, err := put(s, k, "v"); !errors.Is(err, ErrCorrupt) {
		t.Errorf("update: %v, want ErrCorrupt", err)
	}
}
