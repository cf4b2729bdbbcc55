package storage

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"
	"go.uber.org/goleak"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/engine/directory"
	"github.com/rondodb/rondo/storage/fields"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

func TestMain(m *testing.M) {
	// The tests open thousands of stores. What must survive is tested on disks in memory that lose
	// power, and on real ones elsewhere: here the files need not wait for a disk.
	if memory, err := os.Stat("/dev/shm"); err == nil && memory.IsDir() &&
		os.Getenv("TMPDIR") == "" {
		os.Setenv("TMPDIR", "/dev/shm")
	}
	effort.RapidChecks(20, 100)
	// goleveldb's pool drainer outlives Close by a second.
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/syndtr/goleveldb/leveldb.(*DB).mpoolDrain"))
}

const testPartitions = 16

// small is a configuration that rotates its journal often and keeps no cache.
func small(t testing.TB, disk *memdisk.Disk) Config {
	return Config{
		Dir: t.TempDir(), Backend: disk, WriteBuffer: 16 << 10, CacheBytes: -1,
	}
}

// mustOpen opens a store. In tests, its memtables are small unless cfg sets their size, because
// clearing a large one takes longer than most tests. Benchmarks keep the default size.
func mustOpen(t testing.TB, cfg Config) *Store {
	t.Helper()
	if _, isBenchmark := t.(*testing.B); !isBenchmark && cfg.WriteBuffer == 0 {
		cfg.WriteBuffer = 2 << 20
	}
	if cfg.Memory == nil {
		cfg.Memory = budget.NewStage("store_memory", 64<<20) // as on a node with 1 GiB
	}
	s, err := Open(cfg)
	require.NoError(t, err)
	require.NoError(t, s.SetPartitions(testPartitions))
	return s
}

func mustClose(t testing.TB, s *Store) {
	t.Helper()
	require.NoError(t, s.Close())
	if s.db.memory != nil {
		assert.Zero(t, s.db.memory.Used(), "bytes of memory that are still held")
	}
}

// allocationsWhenIdle is testing.AllocsPerRun for a test in virtual time. That function counts the
// allocations of all goroutines, so the background work of a store must have come to rest.
func allocationsWhenIdle(runs int, f func()) float64 {
	synctest.Wait()
	return testing.AllocsPerRun(runs, f)
}

// wait makes a Sync blocking.
func wait(s *Store) error {
	done := make(chan error, 1)
	s.Sync(func(err error) { done <- err })
	return <-done
}

// put writes a value over all that is there.
func put(s *Store, key ring.Key, value string) ([]byte, error) {
	object, _, err := s.Update(key, func(o vclock.Object, _ uint64) (vclock.Object, error) {
		o, _ = o.Put(s.Incarnation(), o.Clock, vclock.Sibling{
			Time: o.MaxTime() + 1, Value: []byte(value),
		})
		return o, nil
	})
	return object, err
}

func mustPut(t testing.TB, s *Store, key ring.Key, value string) []byte {
	t.Helper()
	object, err := put(s, key, value)
	require.NoError(t, err)
	return object
}

// jsonValue is a version with a JSON value.
func jsonValue(format string, args ...any) vclock.Sibling {
	return vclock.Sibling{ContentType: vclock.TypeJSON, Value: fmt.Appendf(nil, format, args...)}
}

func mustSetIndexes(t testing.TB, s *Store, want map[string][]string) {
	t.Helper()
	require.NoError(t, s.Indexes().SetIndexes(indexesWithFields(want)))
}

func indexesWithFields(definitions map[string][]string) map[string][]fields.Index {
	indexes := map[string][]fields.Index{}
	for bucket := range definitions {
		for _, names := range definitions[bucket] {
			indexes[bucket] = append(indexes[bucket], fields.Index{Fields: names})
		}
	}
	return indexes
}

// scan calls yield for every object, in token order, until it returns false.
func scan(s *Store, yield func(key ring.Key, object []byte) bool) error {
	damaged, err := s.db.scanObjects(s.db, util.BytesPrefix([]byte{record.SpaceData}), nil,
		func(key ring.Key, object ScannedObject, _ uint64) bool {
			encoded, ok := object.Load()
			return !ok || yield(key, encoded)
		})
	if damaged > 0 {
		return ErrCorrupt
	}
	return err
}

// object encodes one value written by actor as its n-th write of the key.
func object(actor vclock.Actor, n int, value string) []byte {
	var o vclock.Object
	for i := range n {
		o, _ = o.Put(actor, o.Clock, vclock.Sibling{Time: uint64(i + 1), Value: []byte(value)})
	}
	return vclock.AppendObject(nil, o)
}

// values are the values of an encoded object, newest first.
func values(t testing.TB, object []byte) []string {
	t.Helper()
	if object == nil {
		return nil
	}
	o, err := vclock.DecodeObject(object)
	require.NoError(t, err)
	var out []string
	for _, s := range o.Siblings {
		out = append(out, string(s.Value))
	}
	return out
}

func wantValues(t testing.TB, s *Store, key ring.Key, want ...string) {
	t.Helper()
	got, _, err := s.Get(key)
	require.NoError(t, err)
	if got, want := fmt.Sprint(values(t, got)), fmt.Sprint(want); got != want {
		t.Fatalf("%q holds %.60s, want %.60s", key.Name, got, want)
	}
}

func plainKey(i int) ring.Key { return ring.NewKey("b", fmt.Sprintf("key-%05d", i)) }

func testKey(i int) ring.Key {
	key := plainKey(i)
	if i%4 == 3 { // as in a bucket with groups
		return key.InPartition(i/4%2, 2)
	}
	return key
}

// reportsLoss reports whether the store has recorded data loss: all groups are recovering, and the
// operator can see why.
func reportsLoss(t testing.TB, s *Store) bool {
	t.Helper()
	told, serving := s.Stats().DataLoss != "", 0
	for p := range testPartitions {
		for n := 1; n <= ring.MaxReplicas; n++ {
			if s.Recovery().CountsInReadQuorum(ring.ReplicaGroup{Partition: p, N: n}) {
				serving++
			}
		}
	}
	if told {
		require.Zero(t, serving, "replica groups in read quorums after a loss")
	} else if !s.Recovery().IsRestoredOrLossAccepted() {
		require.GreaterOrEqual(t, serving, testPartitions*ring.MaxReplicas, "replica groups in read quorums without a loss")
	}
	require.NoError(t, s.Healthy(), "a store that takes writes")
	return told
}

// brokenBy waits until the store asks to be reopened.
func brokenBy(t testing.TB, s *Store) *BrokenError {
	t.Helper()
	select {
	case broken := <-s.Broken():
		return broken
	case <-time.After(30 * time.Second):
		t.Fatal("the store does not say that it is broken")
	}
	return nil
}

// miscounted compares the figures of hints with the hints.
func (s *Store) miscounted(t testing.TB) string {
	t.Helper()
	s.db.background.Wait()
	stats, known := s.Hints().HintStats()
	if !known {
		return "the hints are not counted"
	}
	kept := map[int]int64{}
	for _, st := range stats {
		got := HintStat{Target: st.Target, Divergent: st.Divergent}
		it := s.db.NewIterator(util.BytesPrefix(record.AppendHintPrefix(nil, st.Target)), nil)
		for it.Next() {
			_, key, err := record.ParseHintKey(it.Key())
			require.NoError(t, err)
			got.Count++
			got.Bytes += record.HintSize(it.Key(), it.Value())
			if at := record.HintCreationTime(it.Value()); got.Oldest == 0 || at < got.Oldest {
				got.Oldest = at
			}
			if record.HintHasObject(it.Value()) {
				kept[partitionOf(key.Token, testPartitions)]++
			}
		}
		it.Release()
		if off := got.Oldest - st.Oldest; off < 0 || off > hintAgeResolution {
			return fmt.Sprintf("the oldest hint is from %d, told is %d", got.Oldest, st.Oldest)
		}
		got.Oldest = st.Oldest
		if !reflect.DeepEqual(got, st) {
			return fmt.Sprintf("counted %+v, there is %+v", st, got)
		}
	}
	for p := range testPartitions {
		if got, known := s.Hints().CountHintsInPartition(p); !known || got != kept[p] {
			return fmt.Sprintf("counted %d kept hints in partition %d (%v), there are %d", got, p, known, kept[p])
		}
	}
	return ""
}

// underFault calls fault before every disk operation, from one goroutine at a time, until end is
// called. No call is in progress after that.
func underFault(d *memdisk.Disk, fault memdisk.Fault) (mu *sync.Mutex, end func()) {
	mu = &sync.Mutex{}
	ended := false
	remove := d.Inject(func(op memdisk.Op, fd storage.FileDesc) error {
		mu.Lock()
		defer mu.Unlock()
		if ended {
			return nil
		}
		return fault(op, fd)
	})
	return mu, func() {
		remove()
		mu.Lock()
		defer mu.Unlock()
		ended = true
	}
}

// unclean makes a stopped store look as if it had been killed.
func unclean(t testing.TB, dir string) {
	t.Helper()
	path := filepath.Join(dir, identityName)
	node := identityOf(t, dir)
	node.CleanShutdown = nil
	b, err := json.Marshal(node)
	if err == nil {
		err = os.WriteFile(path, b, 0o600) // the same file: it is no copy
	}
	require.NoError(t, err)
}

// Files of a data directory.
const (
	identityName = "node.json"
	lockName     = "LOCK"
)

// identityOf returns the content of node.json.
func identityOf(t testing.TB, dir string) (node directory.Identity) {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(dir, identityName))
	if err == nil {
		err = json.Unmarshal(b, &node)
	}
	require.NoError(t, err)
	return node
}

// fakeBuckets implements Buckets. A nil function gives the default.
type fakeBuckets struct {
	lastWriteWins   func(id string) bool
	replicaCount    func(id string) int
	generationState func(id string) ring.GenerationState
}

func (b fakeBuckets) LastWriteWins(id string) bool {
	return b.lastWriteWins != nil && b.lastWriteWins(id)
}

func (b fakeBuckets) ReplicaCount(id string) int {
	if b.replicaCount == nil {
		return api.DefaultReplicas
	}
	return b.replicaCount(id)
}

func (b fakeBuckets) GenerationState(id string) ring.GenerationState {
	if b.generationState == nil {
		return ring.GenerationCurrent
	}
	return b.generationState(id)
}
