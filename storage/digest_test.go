package storage

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/engine/cache"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

// oversized is a value of which the smallest cache keeps only the digest.
var oversized = strings.Repeat("v", cache.MinBytes)

func digestOf(object vclock.Object) uint64 {
	if object.Empty() {
		return 0
	}
	return ring.Digest(vclock.AppendObject(nil, object))
}

// evictObjects leaves only digests in a cache of the smallest size. It fills the cache three times,
// with entries that have no digests themselves.
func evictObjects(s *Store) {
	const keyLen = 256
	for i := range 3 * cache.MinBytes / keyLen {
		key := fmt.Appendf(nil, "%*d", keyLen, i)
		s.db.cache.Set(0, key, nil)
		s.db.cache.Delete(0, key)
	}
}

// digestFixture is a store with one key, whose object is in a table and whose digest is cached.
type digestFixture struct {
	*Store
	disk   *memdisk.Disk
	config Config
	key    ring.Key
	digest uint64
}

func newDigestFixture(t *testing.T) *digestFixture {
	f := &digestFixture{disk: memdisk.New(), key: plainKey(1)}
	f.config = small(t, f.disk)
	f.config.CacheBytes = cache.MinBytes
	f.Store = mustOpen(t, f.config)
	t.Cleanup(func() { _ = f.Close() }) // fails if the test has broken the disk
	f.digest = ring.Digest(mustPut(t, f.Store, f.key, "old"))
	f.reopen(t)
	f.cacheOnlyDigest(t)
	return f
}

func (f *digestFixture) cacheOnlyDigest(t *testing.T) {
	mustGet(t, f.Store, f.key)
	evictObjects(f.Store)
	_, _, hasObject := f.TryGet(f.key, false)
	require.False(t, hasObject)
	require.Equal(t, f.digest, f.cachedDigest(t))
}

func (f *digestFixture) reopen(t *testing.T) {
	mustClose(t, f.Store)
	f.Store = mustOpen(t, f.config)
	f.db.background.Wait()
}

func (f *digestFixture) cachedDigest(t *testing.T) uint64 {
	t.Helper()
	_, digest, ok := f.TryGet(f.key, true)
	require.True(t, ok, "the digest is not cached")
	return digest
}

func TestDigestFollowsOversizedWrite(t *testing.T) {
	f := newDigestFixture(t)
	written := mustPut(t, f.Store, f.key, oversized)
	assert.Equal(t, ring.Digest(written), f.cachedDigest(t))
}

func TestDigestFollowsGroupEviction(t *testing.T) {
	f := newDigestFixture(t)
	group := f.groups.groupOf(f.key)
	require.NoError(t, f.Recovery().SetState([]ring.ReplicaGroup{group}, Evicting, "for a test"))
	removed, _, err := f.Tombstones().EvictGroup(group, 10)
	require.NoError(t, err)
	require.Equal(t, 1, removed)
	evictObjects(f.Store)
	assert.Zero(t, f.cachedDigest(t))
}

func TestDigestFollowsPurge(t *testing.T) {
	f := newDigestFixture(t)
	f.config.Buckets = fakeBuckets{generationState: func(string) ring.GenerationState { return ring.GenerationDropped }}
	f.reopen(t)
	f.cacheOnlyDigest(t)

	require.NoError(t, f.PurgeEndedGenerations(t.Context(), purgeOptions(nil)))
	evictObjects(f.Store)
	assert.Zero(t, f.cachedDigest(t))
}

func TestFailedCommitKeepsDigest(t *testing.T) {
	f := newDigestFixture(t)
	f.disk.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
		if op == memdisk.OpWrite && fd.Type == storage.TypeJournal {
			return syscall.EIO
		}
		return nil
	})
	_, err := put(f.Store, f.key, oversized)
	require.Error(t, err)
	assert.Equal(t, f.digest, f.cachedDigest(t))
	wantValues(t, f.Store, f.key, "old")
}

// A cached digest describes what was written, not what has become of it on disk.
func TestDigestOfCorruptObject(t *testing.T) {
	f := newDigestFixture(t)
	corrupt := record.AppendDigestAndObject(nil, object1)
	corrupt[0] ^= 1
	require.NoError(t, f.db.Put(record.AppendDataKey(nil, f.key), corrupt, nil))

	_, _, err := f.Get(f.key)
	require.ErrorIs(t, err, ErrCorrupt)
	assert.Equal(t, f.digest, f.cachedDigest(t))

	f.reopen(t)
	_, _, ok := f.TryGet(f.key, true)
	assert.False(t, ok, "the digest has survived the salvage")
}

func TestSlowReadDoesNotCacheOldDigest(t *testing.T) {
	f := newDigestFixture(t)
	stripe := f.db.stripeOf(f.key)
	generation := stripe.generation.Load()
	dbKey := record.AppendDataKey(nil, f.key)
	old, err := f.db.readWhole(f.key, dbKey, nil)
	require.NoError(t, err)

	written := mustPut(t, f.Store, f.key, oversized)
	f.fillCache(f.key, dbKey, old, generation, f.db.cache.Set)
	assert.Equal(t, ring.Digest(written), f.cachedDigest(t))
}

// A read can find a write in the database before the writer has updated the cache. If the replica
// then reported the previous digest, a later quorum read could return the previous value.
func TestDigestIsNotOlderThanAnEarlierRead(t *testing.T) {
	f := newDigestFixture(t)
	w, err := f.beginWrite(f.key)
	require.NoError(t, err)
	defer f.endWrite(w)
	require.NoError(t, f.db.Put(w.dataKey, record.AppendDigestAndObject(nil, object1), nil))

	require.Equal(t, object1, mustGet(t, f.Store, f.key))
	_, _, ok := f.TryGet(f.key, true)
	assert.False(t, ok, "the previous digest is still cached")
}
