package node

import (
	"log/slog"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
	"github.com/rondodb/rondo/storage/vclock"
)

// A census reports exactly the groups that have too many keys or bytes.
func TestOversizedGroupsAreFound(t *testing.T) {
	const partitions = 4
	store, err := storage.Open(storage.Config{Dir: t.TempDir(), CacheBytes: -1, Reserve: 1})
	require.NoError(t, err)
	t.Cleanup(func() {
		assert.NoError(t, store.Close())
	})
	require.NoError(t, store.SetPartitions(partitions))
	fill := func(bucket, prefix string, keys, size int, deleted bool) {
		t.Helper()
		group, _, _ := strings.Cut(prefix, "/")
		partition := int(ring.NewKey(bucket, group).Token % partitions)
		for i := range keys {
			name := prefix + "/" + strconv.Itoa(i)
			_, _, err := store.Update(ring.NewKey(bucket, name).InPartition(partition, partitions),
				func(old vclock.Object, after uint64) (vclock.Object, error) {
					next, _ := old.Put(1, old.Clock, vclock.Sibling{
						Time: after + 1, Value: make([]byte, size), Tombstone: deleted,
					})
					return next, nil
				})
			require.NoError(t, err)
		}
	}
	fill("grouped", "large", 300, 0, false)
	fill("grouped", "larger", 400, 0, false)
	fill("grouped", "small", 200, 0, false)
	fill("grouped", "deleted", 500, 0, true)
	fill("plain", "large", 500, 0, false)
	fill("heavy", "few/meta", 100, 0, false) // the first keys by name say nothing about the others
	fill("heavy", "few/photo", 100, 2000, false)
	g := &largeGroupScanner{store: store, log: slog.New(slog.DiscardHandler)}
	g.bucket = func(name string) request.Bucket {
		if name == "plain" {
			return request.Bucket{}
		}
		return request.Bucket{Group: "/"}
	}
	found, err := g.findLargeGroups(t.Context(), partitions, 250, 100_000)
	for end := time.Now().Add(10 * time.Second); err != nil && time.Now().Before(end); {
		time.Sleep(time.Millisecond) // the store is still counting its keys after startup
		found, err = g.findLargeGroups(t.Context(), partitions, 250, 100_000)
	}
	require.NoError(t, err)
	for i := range found {
		assert.GreaterOrEqual(t, found[i].Bytes, found[i].Keys, "%+v: too few bytes", found[i])
		found[i].Bytes = 0
	}
	if want := []api.LargeGroup{
		{Bucket: "grouped", Group: "larger", Keys: 400},
		{Bucket: "grouped", Group: "large", Keys: 300},
		{Bucket: "heavy", Group: "few", Keys: 200},
	}; !reflect.DeepEqual(found, want) {
		t.Errorf("got %+v, want %+v", found, want)
	}
}
