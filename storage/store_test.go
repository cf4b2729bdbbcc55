package storage

import (
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

func TestNeverWrittenIsEmptyNotAnError(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	for range 2 { // from disk, then from the cache
		object, digest, err := s.Get(testKey(1))
		require.NoError(t, err)
		require.Nil(t, object)
		require.Zero(t, digest)
	}
	cached := func() bool { _, _, ok := s.TryGet(testKey(1), false); return ok }
	for end := time.Now().Add(10 * time.Second); !cached(); { // not while the key is locked
		if time.Now().After(end) {
			t.Fatal("the absence of the key was not cached")
		}
		_, _, err := s.Get(testKey(1))
		require.NoError(t, err)
	}
	mustPut(t, s, testKey(1), "v")
	wantValues(t, s, testKey(1), "v")
}

func TestObjectsOfEveryShapeSurviveReopening(t *testing.T) {
	effort.Require(t, effort.Full)
	t.Parallel()
	cfg := Config{Dir: t.TempDir()}
	s := mustOpen(t, cfg)
	names := []string{
		"", "\x00", "\x00\x00", "a", "a\x00", "a\x00b", "a\xff", "\xff", "\xff\xff\xff",
		strings.Repeat("k", 2000), "snow ☃", "\xc3\x28",
	}
	written := map[ring.Key][]byte{}
	for _, bucket := range []string{"b", "bb", "\xff", "b\xff"} {
		for _, name := range names {
			k := ring.NewKey(bucket, name)
			written[k] = mustPut(t, s, k, "value of "+bucket+"/"+name)
		}
	}
	for i, size := range []int{64 << 10, 66 << 10, 1 << 20, 4 << 20, 40 << 20} {
		// around the cache's limit and past the write buffer
		k := testKey(i)
		mustPut(t, s, k, "small before")
		written[k] = mustPut(t, s, k, strings.Repeat("x", size))
	}
	check := func() {
		t.Helper()
		for k, want := range written {
			got, digest, err := s.Get(k)
			require.NoError(t, err, "key %.20q", k.Name)
			require.Equal(t, want, got, "key %.20q", k.Name)
			require.Equal(t, ring.Digest(want), digest, "key %.20q", k.Name)
		}
	}
	check()
	mustClose(t, s)
	s = mustOpen(t, cfg)
	defer mustClose(t, s)
	check()

	tokens := map[string]uint64{}
	for k := range written {
		if k.Bucket == "b" {
			tokens[k.Name] = k.Token
		}
	}
	got := map[string]int{}
	err := s.Listing().List("b", "", allPartitions(), -1, "", func(p int, name string, st vclock.State) bool {
		assert.Equal(t, partitionOf(tokens[name], testPartitions), p, "key %.20q", name)
		assert.Equal(t, vclock.Live, st, "key %.20q", name)
		got[name]++
		return true
	})
	require.NoError(t, err)
	if len(got) != len(names)+5 {
		t.Fatalf("listed %d keys, want %d", len(got), len(names)+5)
	}
	var last uint64
	n := 0
	err = scan(s, func(k ring.Key, object []byte) bool {
		assert.Equal(t, written[k], object, "key %.20q", k.Name)
		assert.GreaterOrEqual(t, k.Token, last, "key %.20q", k.Name)
		last = k.Token
		n++
		return true
	})
	require.NoError(t, err)
	require.Equal(t, len(written), n, "objects scanned")
}

func allPartitions() []int {
	var out []int
	for p := range testPartitions {
		out = append(out, p)
	}
	return out
}

func TestMergeOfTheSameWritesNothing(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	k := testKey(1)
	newer, older := object(7, 2, "new"), object(7, 1, "old")
	for _, o := range [][]byte{newer, newer, older} {
		require.NoError(t, s.Merge(k, o))
	}
	wantValues(t, s, k, "new")
	if got := s.Stats().Unchanged; got != 2 {
		t.Fatalf("%d merges changed nothing, want 2", got)
	}
	require.ErrorIs(t, s.Merge(k, []byte{9, 9}), vclock.ErrCorrupt, "bytes that are no object")
	wantValues(t, s, k, "new")
}

func TestUpdateFailureChangesNothing(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	defer mustClose(t, s)
	k, mine := testKey(1), errors.New("mine")
	mustPut(t, s, k, "v")
	_, _, err := s.Update(k, func(o vclock.Object, _ uint64) (vclock.Object, error) {
		return vclock.Object{}, mine
	})
	if err != mine {
		t.Fatalf("got %v, want the error as it is", err)
	}
	if _, _, err := s.Update(k, func(vclock.Object, uint64) (vclock.Object, error) { return vclock.Object{}, nil }); err == nil {
		t.Fatal("an update made a key that was written into one that never was")
	}
	wantValues(t, s, k, "v")
	object, digest, err := s.Update(k, func(o vclock.Object, _ uint64) (vclock.Object, error) {
		return o, nil
	})
	require.NoError(t, err, "an update that changes nothing")
	require.Equal(t, digest, ring.Digest(object), "an update that changes nothing")
}

func TestLastWriteWinsKeepsOne(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir(), Buckets: fakeBuckets{lastWriteWins: func(b string) bool {
		return b == "lww"
	}}})
	defer mustClose(t, s)
	a, b := object(1, 1, "a"), object(2, 2, "b") // concurrent; b is later
	var both vclock.Object
	for _, enc := range [][]byte{a, b} {
		o, _ := vclock.DecodeObject(enc)
		both = vclock.MergeObjects(both, o)
	}
	for _, order := range [][][]byte{{a, b}, {b, a}, {vclock.AppendObject(nil, both)}} {
		for bucket, want := range map[string][]string{"lww": {"b"}, "other": {"b", "a"}} {
			k := ring.NewKey(bucket, time.Now().String())
			for _, o := range order {
				require.NoError(t, s.Merge(k, o))
			}
			wantValues(t, s, k, want...)
		}
	}
	k := ring.NewKey("lww", "k")
	require.NoError(t, s.Merge(k, a))
	_, _, err := s.Update(k, func(o vclock.Object, _ uint64) (vclock.Object, error) {
		o, _ = o.Put(9, vclock.Clock{}, vclock.Sibling{Time: 5, Value: []byte("c")})
		return o, nil
	})
	require.NoError(t, err)
	wantValues(t, s, k, "c")
}

func TestMetaIsThereAfterPowerLoss(t *testing.T) {
	disk := memdisk.New()
	s := mustOpen(t, small(t, disk))
	defer mustClose(t, s)
	v, err := s.GetMeta("x")
	require.NoError(t, err, "absent meta")
	require.Nil(t, v, "absent meta")
	for _, step := range []struct{ name, value string }{
		{"x", "1"}, {"partitions", "mine"}, {"y", "2"}, {"x", ""},
	} {
		require.NoError(t, s.PutMeta(step.name, []byte(step.value)))
	}
	again := mustOpen(t, small(t, disk.Crash(memdisk.Nothing, nil)))
	defer mustClose(t, again)
	for name, want := range map[string]string{"x": "", "partitions": "mine", "y": "2"} {
		v, err := again.GetMeta(name)
		require.NoError(t, err, "metadata %s", name)
		assert.Equal(t, want, string(v), "metadata %s", name)
	}
}

func TestPartitionCountIsPermanent(t *testing.T) {
	cfg := Config{Dir: t.TempDir()}
	s, err := Open(cfg)
	require.NoError(t, err)
	require.ErrorIs(t, s.Merge(testKey(1), object(1, 1, "v")), ErrPartitions, "merge before the partition count is known")
	require.ErrorIs(t, s.Listing().List("b", "", []int{0}, -1, "", nil), ErrPartitions, "list before the partition count is known")
	for _, n := range []int{0, -1, 3, 1 << 17} {
		require.ErrorIs(t, s.SetPartitions(n), ErrPartitions, "%d partitions", n)
	}
	require.NoError(t, s.SetPartitions(256))
	mustClose(t, s)
	s, err = Open(cfg)
	require.NoError(t, err)
	defer mustClose(t, s)
	require.ErrorIs(t, s.SetPartitions(128), ErrPartitions, "another count")
	require.NoError(t, s.Merge(testKey(1), object(1, 1, "v")), "the count is known from before")
}

func TestPartitionOfIsTheTopBits(t *testing.T) {
	for _, c := range []struct {
		token      uint64
		partitions int
		want       int
	}{
		{math.MaxUint64, 1, 0}, {math.MaxUint64, 256, 255}, {1 << 63, 2, 1}, {1<<63 - 1, 2, 0}, {0, 65536, 0}, {math.MaxUint64, 65536, 65535},
	} {
		if got := partitionOf(c.token, c.partitions); got != c.want {
			t.Errorf("token %x of %d partitions is in %d, want %d", c.token, c.partitions, got, c.want)
		}
	}
}

func TestClosedStoreRefusesEverything(t *testing.T) {
	s := mustOpen(t, Config{Dir: t.TempDir()})
	mustPut(t, s, testKey(1), "v")
	mustClose(t, s)
	_, _, getErr := s.Get(testKey(1))
	_, _, updateErr := s.Update(testKey(1), nil)
	_, metaErr := s.GetMeta("x")
	_, _, hintErr := s.Hints().MergedHintedObject(testKey(1))
	for what, err := range map[string]error{
		"get": getErr, "update": updateErr, "merge": s.Merge(testKey(1), nil), "sync": wait(s),
		"meta": metaErr, "hints": hintErr, "list": s.Listing().List("b", "", nil, 0, "", nil),
		"put meta": s.PutMeta("x", nil), "close": s.Close(),
	} {
		if !errors.Is(err, ErrClosed) {
			t.Errorf("%s: %v, want ErrClosed", what, err)
		}
	}
	if _, _, ok := s.TryGet(testKey(1), false); ok {
		t.Error("a closed store answered from its cache")
	}
	s.Stats() // answers without the database
}
