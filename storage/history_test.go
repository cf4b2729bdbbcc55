package storage

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/document"
	"github.com/rondodb/rondo/storage/past"
	"github.com/rondodb/rondo/storage/record"
	"github.com/rondodb/rondo/storage/vclock"
)

const (
	testHistory = ring.HistoryBucketPrefix + "b#1"
	testKeep    = uint64(time.Hour)
	endOfTime   = math.MaxInt64
)

var pastKey = ring.NewKey("b", "k")

// historyConfig returns the configuration of a store in which the bucket "b" keeps history.
func historyConfig(t *testing.T) Config {
	history := ring.History{Source: "b", Bucket: testHistory, Keep: time.Duration(testKeep)}
	histories := map[string]ring.History{history.Source: history, history.Bucket: history}
	return Config{Dir: t.TempDir(), Histories: func() map[string]ring.History { return histories }, Now: newTestClock().Now}
}

// openUntilEnd opens a store, and checks its derived records at the end of the test.
func openUntilEnd(t *testing.T, cfg Config) *Store {
	s := mustOpen(t, cfg)
	t.Cleanup(func() {
		assert.Empty(t, inconsistent(s))
		mustClose(t, s)
	})
	return s
}

// besideKey returns a key of another bucket in the partition of key.
func besideKey(key ring.Key, bucket, name string) ring.Key {
	return ring.NewKey(bucket, name).InPartition(partitionOf(key.Token, testPartitions), testPartitions)
}

// readerOf returns a reader whose quorum consists of the stores.
func readerOf(t *testing.T, key ring.Key, stores ...*Store) *past.Reader {
	return &past.Reader{Since: 1, Fetch: func(at uint64, count int) (merged vclock.Object, _ error) {
		viewKey := besideKey(key, past.View{History: testHistory, At: at, Count: count}.BucketID(), key.Name)
		var replies []vclock.Object
		for _, s := range stores {
			reply := stored(t, s, viewKey)
			replies = append(replies, reply)
			merged = vclock.MergeObjects(merged, reply)
		}
		for i, s := range stores { // as in package tally
			merged = document.WithoutCollected(merged, replies[i], s.Tombstones().StableTimestamp(viewKey))
		}
		return merged, nil
	}}
}

// describe returns the values of a state, with "-" for a tombstone.
func describe(state vclock.Object) string {
	var values []string
	for _, version := range state.Siblings {
		values = append(values, cmp.Or(string(version.Value), "-"))
	}
	return strings.Join(values, " ")
}

func stateAt(t *testing.T, r *past.Reader, at uint64) string {
	state, err := r.StateAt(at)
	require.NoError(t, err)
	return describe(state)
}

// timeline returns the newest value of each state in a history, which it reads in pages.
func timeline(t *testing.T, r *past.Reader, count int) (values []string) {
	for at := uint64(endOfTime); at != 0; {
		states, next, err := r.Page(at, count)
		require.NoError(t, err)
		for _, state := range states {
			values = append(values, cmp.Or(string(state.Siblings[0].Value), "-"))
		}
		at = next
	}
	return values
}

// writeAt overwrites a key. An empty value deletes it.
func writeAt(t *testing.T, s *Store, key ring.Key, at uint64, value string) vclock.Object {
	return update(t, s, key, vclock.Sibling{Time: at, Value: []byte(value), Tombstone: value == ""})
}

func replicate(t *testing.T, s *Store, key ring.Key, object vclock.Object) {
	_, err := s.MergeWrite(key, vclock.AppendObject(nil, object))
	require.NoError(t, err)
}

// entriesOf returns the objects of the history bucket.
func entriesOf(t *testing.T, s *Store) map[ring.Key][]byte {
	entries := map[ring.Key][]byte{}
	require.NoError(t, scan(s, func(key ring.Key, object []byte) bool {
		if key.Bucket == testHistory {
			entries[key] = slices.Clone(object)
		}
		return true
	}))
	return entries
}

// listChanges returns the keys of a partition that have changed in an interval, as a scan selects them.
func listChanges(t *testing.T, s *Store, partition int, since, until uint64) (names []string) {
	view := past.View{History: testHistory, ChangedSince: since, At: until}
	require.NoError(t, s.Listing().List(view.BucketID(), "", []int{partition}, -1, "", func(_ int, name string, state vclock.State) bool {
		if state != vclock.Absent { // in a linearizable bucket, a scan also returns deleted keys
			names = append(names, name)
		}
		return true
	}))
	return names
}

// Each write reaches its second replica at some later time, and the third perhaps never. Any two replicas must then
// know every state, without anti-entropy.
func TestEveryQuorumHasEveryWrite(t *testing.T) {
	const writes = 25
	stores := []*Store{openUntilEnd(t, historyConfig(t)), openUntilEnd(t, historyConfig(t)), openUntilEnd(t, historyConfig(t))}
	for seed := range effort.Pick[uint64](10, 100) {
		random := rand.New(rand.NewPCG(seed, 0))
		key := ring.NewKey("b", fmt.Sprint("k", seed))
		var merged vclock.Object
		var states, values []string
		var messages []func()
		for i := range uint64(writes) {
			order := random.Perm(len(stores))
			value := fmt.Sprint("v", i)
			object := writeAt(t, stores[order[0]], key, seed*100+i+2, value)
			merged = vclock.MergeObjects(merged, object)
			states = append(states, describe(merged))
			values = slices.Insert(values, 0, value)

			for _, to := range order[1 : 2+random.IntN(2)] {
				messages = append(messages, func() { replicate(t, stores[to], key, object) })
			}
			random.Shuffle(len(messages), func(i, j int) { messages[i], messages[j] = messages[j], messages[i] })
			for len(messages) > 0 && (random.IntN(3) > 0 || i == writes-1) {
				messages[0]()
				messages = messages[1:]
			}
		}

		for absent := range stores {
			quorum := slices.Delete(slices.Clone(stores), absent, absent+1)
			reader := readerOf(t, key, quorum...)
			require.Equal(t, values, timeline(t, reader, 1+random.IntN(5)), "seed %d", seed)
			for i, want := range states {
				at := seed*100 + uint64(i) + 2
				require.Equal(t, want, stateAt(t, reader, at), "seed %d, at %d", seed, at)
				partition := partitionOf(key.Token, testPartitions)
				require.Contains(t, append(listChanges(t, quorum[0], partition, at, at), listChanges(t, quorum[1], partition, at, at)...), key.Name, "seed %d, at %d", seed, at)
			}
		}
	}
}

// Otherwise anti-entropy would copy every entry once more.
func TestReplicasRecordEqualEntries(t *testing.T) {
	coordinator := openUntilEnd(t, historyConfig(t))
	replica := openUntilEnd(t, historyConfig(t))
	for i, value := range []string{"a", strings.Repeat("large", record.SplitSize), "", "b"} {
		replicate(t, replica, pastKey, writeAt(t, coordinator, pastKey, uint64(10+i), value))
	}
	assert.Len(t, entriesOf(t, coordinator), 4)
	assert.True(t, assert.ObjectsAreEqual(entriesOf(t, coordinator), entriesOf(t, replica)))
	assert.Len(t, stateAt(t, readerOf(t, pastKey, replica), 11), len("large")*record.SplitSize)
}

func TestPagesOfLargeStates(t *testing.T) {
	s := openUntilEnd(t, historyConfig(t))
	const writes = 8
	for i := range uint64(writes) {
		writeAt(t, s, pastKey, 10+i, strings.Repeat(fmt.Sprint(i), maxViewBytes/3))
	}
	s.db.background.Wait()
	view := besideKey(pastKey, past.View{History: testHistory, At: endOfTime, Count: past.MaxCount}.BucketID(), pastKey.Name)
	size := vclock.EncodedSize(stored(t, s, view))
	assert.Less(t, size, 2*maxViewBytes)
	assert.InDelta(t, size, s.ReadSize(view), 4<<10)
	assert.Len(t, timeline(t, readerOf(t, pastKey, s), past.MaxCount), writes)
}

// Garbage collection resets the clock of a key, so later states do not cover the earlier ones.
func TestPastAcrossCollection(t *testing.T) {
	s := openUntilEnd(t, historyConfig(t))
	first, _ := vclock.Object{}.Put(1, vclock.Clock{}, vclock.Sibling{Time: 10, Value: []byte("old")})
	replicate(t, s, pastKey, first)
	writeAt(t, s, pastKey, 20, "")
	require.Equal(t, 1, collect(t, s, groupOf(s, pastKey), 25))
	second, _ := vclock.Object{}.Put(2, vclock.Clock{}, vclock.Sibling{Time: 30, Value: []byte("new")})
	replicate(t, s, pastKey, second)

	reader := readerOf(t, pastKey, s)
	for at, want := range map[uint64]string{9: "", 10: "old", 20: "-", 30: "new"} {
		assert.Equal(t, want, stateAt(t, reader, at), "at %d", at)
	}
	assert.Equal(t, []string{"new", "-", "old"}, timeline(t, reader, 1))
}

// Other owners would take an entry with an earlier timestamp for one that they have removed.
func TestLateEntryIsNotTakenForCollected(t *testing.T) {
	s := openUntilEnd(t, historyConfig(t))
	other := openUntilEnd(t, historyConfig(t))
	writeAt(t, s, pastKey, 10, "")
	collect(t, s, groupOf(s, pastKey), 20)
	collect(t, other, groupOf(s, pastKey), 20)
	for key, entry := range entriesOf(t, s) {
		if past.ParseID(key.Name).Kind == past.Final {
			require.NoError(t, other.Merge(key, entry))
		}
	}
	assert.Len(t, entriesOf(t, other), 1)
}

func TestTrimming(t *testing.T) {
	for _, n := range []int{1, 3, 5} {
		cfg := historyConfig(t)
		cfg.Buckets = fakeBuckets{replicaCount: func(string) int { return n }}
		s := openUntilEnd(t, cfg)
		writeAt(t, s, pastKey, 10, "a")
		writeAt(t, s, pastKey, 20, "b")
		writeAt(t, s, pastKey, 30, "c")
		entries := entriesOf(t, s)

		collect(t, s, groupOf(s, pastKey), testKeep+29)
		assert.Equal(t, []string{"c", "b"}, timeline(t, readerOf(t, pastKey, s), 1), "a state is kept from when it was replaced")
		for key, entry := range entries {
			_, isRejected := s.Merge(key, entry).(*collectedError)
			assert.Equal(t, past.ParseID(key.Name).Until < 30, isRejected)
		}
		collect(t, s, groupOf(s, pastKey), testKeep+30)
		assert.Empty(t, entriesOf(t, s))
	}
}

// A replica that has yet to learn the stable timestamp, or has never held the group, accepts old entries.
func TestTrimmedEntryDoesNotReturn(t *testing.T) {
	s := openUntilEnd(t, historyConfig(t))
	collect(t, s, groupOf(s, pastKey), testKeep+20)
	key := besideKey(pastKey, testHistory, past.Name(pastKey.Name, past.ID{Kind: past.Created, Until: 20}))
	assert.IsType(t, &collectedError{}, s.Merge(key, vclock.AppendObject(nil, past.NewEntry(vclock.Object{}, 2*testKeep))))
}

// Entries are trimmed one by one, so the delete may be gone before the value that it has replaced.
func TestObsoleteStateIsNotRead(t *testing.T) {
	s := openUntilEnd(t, historyConfig(t))
	writeAt(t, s, pastKey, 10, "old")
	writeAt(t, s, pastKey, 20, "")
	trimmed := openUntilEnd(t, historyConfig(t))
	for key, entry := range entriesOf(t, s) {
		require.NoError(t, trimmed.Merge(key, entry))
	}
	reader := readerOf(t, pastKey, trimmed)
	reader.Since = 21
	assert.Empty(t, stateAt(t, reader, 25))
	assert.Empty(t, timeline(t, reader, 1))
}

func TestErasure(t *testing.T) {
	s := openUntilEnd(t, historyConfig(t))
	absent := openUntilEnd(t, historyConfig(t))
	replicate(t, absent, pastKey, writeAt(t, s, pastKey, 10, "a"))
	replicate(t, absent, pastKey, writeAt(t, s, pastKey, 20, "b"))
	writeAt(t, s, pastKey, 30, "")
	update(t, s, besideKey(pastKey, testHistory, past.ErasureName(pastKey.Name)), vclock.Sibling{Time: 31, Expiry: past.ErasureExpiry(30)})
	s.db.background.Wait()
	assert.Len(t, entriesOf(t, s), 1, "only the erasure")

	for key, entry := range entriesOf(t, absent) {
		assert.IsType(t, &collectedError{}, s.Merge(key, entry))
	}
	writeAt(t, s, pastKey, 40, "c")
	reader := readerOf(t, pastKey, s, absent)
	assert.Equal(t, []string{"c"}, timeline(t, reader, 1))
	assert.Empty(t, stateAt(t, reader, 20))
	assert.Equal(t, []string{pastKey.Name}, listChanges(t, s, partitionOf(pastKey.Token, testPartitions), 40, 40))
}

// Once an erasure is garbage collected, nothing hides a state that is recorded again.
func TestOutdatedDiskRecordsNoErasedState(t *testing.T) {
	s := openUntilEnd(t, historyConfig(t))
	rolledBack := openUntilEnd(t, historyConfig(t))
	groups := groupOf(s, pastKey)
	erased := writeAt(t, s, pastKey, 10, "erased")
	replicate(t, rolledBack, pastKey, erased)
	collect(t, rolledBack, groups, 15)
	writeAt(t, s, pastKey, 20, "")
	current := writeAt(t, s, pastKey, 30, "new")
	collect(t, s, groups, 40)

	entries := entriesOf(t, s)
	require.NoError(t, s.MergeIfSafe(pastKey, vclock.AppendObject(nil, erased)))
	assert.Equal(t, entries, entriesOf(t, s), "after the offer of a removed node")

	entries = entriesOf(t, rolledBack)
	require.NoError(t, rolledBack.Recovery().SetState(groups, Recovering, "restored"))
	require.NoError(t, rolledBack.Merge(pastKey, vclock.AppendObject(nil, current)))
	assert.Equal(t, entries, entriesOf(t, rolledBack), "after the repair of a restored disk")
}

func TestInvalidEntryNamesAreRejected(t *testing.T) {
	s := openUntilEnd(t, historyConfig(t))
	for _, name := range []string{"k", past.Name("k", past.ID{Kind: past.Replaced, Time: 2, Until: 1})} {
		assert.ErrorIs(t, s.Merge(ring.NewKey(testHistory, name), object(1, 1, "v")), errBadEntryName)
		_, err := put(s, ring.NewKey(testHistory, name), "v")
		assert.ErrorIs(t, err, errBadEntryName)
	}
}

// findKey returns a key whose first entry has some relation to it.
func findKey(matches func(key, entry ring.Key) bool) ring.Key {
	for i := 0; ; i++ {
		key := plainKey(i)
		if matches(key, besideKey(key, testHistory, past.Name(key.Name, past.ID{Kind: past.Created}))) {
			return key
		}
	}
}

func TestEntrySharesTheLockOfItsKey(t *testing.T) {
	for _, sharesLeaf := range []bool{true, false} {
		key := findKey(func(key, entry ring.Key) bool {
			return stripeIndex(key) == stripeIndex(entry) && sharesLeaf == (ring.Leaf(key.Token) == ring.Leaf(entry.Token))
		})
		alone := openUntilEnd(t, historyConfig(t))
		mustPut(t, alone, key, "v")
		assert.Len(t, entriesOf(t, alone), 1)

		together := openUntilEnd(t, historyConfig(t))
		writes := []Write{{Key: key, Object: object(1, 1, "v")}, {Key: pastKey, Object: object(1, 1, "v")}}
		together.WriteAll(writes)
		require.NoError(t, writes[0].Err)
		assert.Len(t, entriesOf(t, together), 2)
	}
}

// A batch of this size holds so many stripes that some writes cannot lock their entries at once.
func TestConcurrentBatchesKeepTheirOrder(t *testing.T) {
	const writers, keys, versions = 3, 500, 3
	s := openUntilEnd(t, historyConfig(t))
	var group sync.WaitGroup
	for writer := range writers {
		group.Go(func() {
			writes := make([]Write, keys*versions)
			calls := make([]int, len(writes))
			for i := range writes {
				writes[i].Key = plainKey(writer*keys + i%keys)
				writes[i].Update = func(old vclock.Object, _ uint64) (vclock.Object, error) {
					calls[i]++
					next, _ := old.Put(1, old.Clock, vclock.Sibling{Time: old.MaxTime() + 10, Value: fmt.Append(nil, i/keys)})
					return next, nil
				}
			}
			s.WriteAll(writes)
			for i := range writes {
				assert.NoError(t, writes[i].Err)
				assert.Equal(t, 1, calls[i])
			}
		})
	}
	group.Go(func() {
		for i := range keys {
			_, err := s.MergeWrite(plainKey(writers*keys+i), object(1, 1, "v"))
			assert.NoError(t, err)
		}
	})
	group.Wait()
	for i := range writers * keys {
		require.Equal(t, []string{"2", "1", "0"}, timeline(t, readerOf(t, plainKey(i), s), versions), "key %d", i)
	}
	assert.Len(t, entriesOf(t, s), writers*keys*versions+keys)
}

func TestIndexOfChangesIsRebuilt(t *testing.T) {
	cfg := historyConfig(t)
	s := mustOpen(t, cfg)
	for i := range 300 {
		writeAt(t, s, plainKey(i%100), uint64(10+i), "v")
	}
	summary := func() string {
		wantConsistent(t, s)
		entries, bytes := s.Listing().HistorySize(testHistory)
		assert.EqualValues(t, 300, entries)
		var changes []string
		for partition := range testPartitions {
			changes = append(changes, listChanges(t, s, partition, 100, 150)...)
		}
		assert.Len(t, changes, 51)
		return fmt.Sprint(bytes, changes)
	}
	reopen := func() {
		mustClose(t, s)
		s = mustOpen(t, cfg)
	}
	want := summary()
	reopen()
	assert.Equal(t, want, summary(), "after a restart")

	spoil(t, s, record.SpaceHistory)
	orphan := record.AppendHistoryKey(nil, 0, testHistory, past.Name("orphan", past.ID{Kind: past.Created, Until: 120}))
	require.NoError(t, s.db.Put(orphan, record.HistorySize(100), nil))
	invalidateAllTrees(t, s)
	reopen()
	assert.Equal(t, want, summary(), "after a rebuild")
	mustClose(t, s)
}

// With that many changes, a listing examines the keys instead of sorting the index.
func TestListingOfManyChanges(t *testing.T) {
	const since, until = 11, 2 * maxSortedChanges
	s := openUntilEnd(t, historyConfig(t))
	key := func(name string) ring.Key { return ring.NewKey("b", name).InPartition(0, testPartitions) }
	writeAt(t, s, key("before"), 10, "v")
	writeAt(t, s, key("deleted"), 10, "v")
	writeAt(t, s, key("deleted"), until, "")
	writeAt(t, s, key("later"), 10, "v")
	writeAt(t, s, key("later"), until+1, "v")
	for i := range uint64(maxSortedChanges) {
		writeAt(t, s, key("hot"), since+i, "v")
	}
	want := []string{"deleted", "hot"}
	for i := range 2 * viewChunk {
		name := fmt.Sprintf("new%03d", i)
		writeAt(t, s, key(name), since, "v")
		want = append(want, name)
	}
	assert.Equal(t, want, listChanges(t, s, 0, since, until))
}

// The entries need the same stripes as their keys. If a batch held them all, it would store one write at a time.
func TestBatchLeavesStripesForItsEntries(t *testing.T) {
	s := openUntilEnd(t, historyConfig(t))
	writes := make([]*Write, 2*stripeCount)
	for i := range writes {
		writes[i] = &Write{Key: plainKey(i), Object: object(1, 1, "v")}
	}
	locked, _ := s.lockOnePerStripe(writes)
	for _, write := range locked {
		s.db.stripeOf(write.Key).Unlock()
	}
	assert.Less(t, len(locked), stripeCount/2)
}

func TestWritesThatWaitForOneEntryStartAgainOnce(t *testing.T) {
	s := openUntilEnd(t, historyConfig(t))
	require.Eventually(t, s.listing.live.known.Load, time.Minute, time.Millisecond) // counting the keys locks all stripes
	const writers = 8
	keyInStripe := func(i int) (key ring.Key) {
		for n := 0; stripeIndex(key) != 1+i; n++ {
			key = plainKey(n)
		}
		return key
	}
	entry := keyInStripe(writers)
	s.db.stripeOf(entry).Lock()

	var attempts [writers]int
	var blocked, finished sync.WaitGroup
	for i := range writers {
		blocked.Add(1)
		finished.Go(func() {
			assert.NoError(t, s.writeKey(keyInStripe(i), func(w *keyWrite) error {
				attempts[i]++
				if attempts[i] == 1 {
					defer blocked.Done()
				}
				return s.lockEntry(w, entry)
			}))
		})
	}
	blocked.Wait()
	s.db.stripeOf(entry).Unlock()
	finished.Wait()
	assert.Equal(t, slices.Repeat([]int{2}, writers), attempts[:])
}
