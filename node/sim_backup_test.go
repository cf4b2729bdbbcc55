package node

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/gossip"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/ring"
)

// backupTest makes a series of backups of a simulated cluster, through n1.
type backupTest struct {
	*apiTest
	location   *simLocation
	options    bulk.BackupOptions
	identities backup.Identities
	afterPages []func() // each runs once, after the next page of keys
}

func withBackups(t *testing.T, setup string, test func(t *testing.T, b *backupTest)) {
	withAPI(t, strings.Split(setup, "; "), func(t *testing.T, a *apiTest) {
		test(t, &backupTest{apiTest: a, location: newSimLocation()})
	})
}

func (b *backupTest) run(location *simLocation) (bulk.BackupResult, error) {
	engine := bulk.Engine{Client: b.s.hosts[0].running().api.LocalClient(), Terms: bulk.APITerms}
	engine.Pace = func(context.Context, time.Duration) error {
		if len(b.afterPages) > 0 {
			b.afterPages[0]()
			b.afterPages = b.afterPages[1:]
		}
		return nil
	}
	return engine.NewBackup(location, b.options).Run(b.t.Context())
}

// backUpTo makes a backup, and returns it with its values, by "bucket/key".
func (b *backupTest) backUpTo(location *simLocation) (*backup.Backup, map[string][]api.Value) {
	b.t.Helper()
	result, err := b.run(location)
	require.NoError(b.t, err)
	return result.Backup, b.valuesOf(location, result)
}

func (b *backupTest) valuesOf(location *simLocation, result bulk.BackupResult) map[string][]api.Value {
	b.t.Helper()
	reader, err := backup.NewReader(location, result.Backup, b.identities)
	require.NoError(b.t, err)
	values := map[string][]api.Value{}
	for _, keyRange := range reader.RangesOfBucket("") {
		var objects []api.Object
		err := reader.ForEachBatch(b.t.Context(), keyRange, func(batch []api.Object) error {
			objects = append(objects, batch...)
			return nil
		})
		require.NoError(b.t, err)
		for _, object := range objects {
			name := object.Bucket + "/" + string(object.Key)
			require.NotContains(b.t, values, name, "the key was saved twice")
			values[name] = object.Values
		}
	}
	if !slices.ContainsFunc(result.Backup.Ranges, func(r backup.Range) bool { return r.Redo }) {
		keys := slices.DeleteFunc(slices.Collect(maps.Keys(values)), ring.IsHistoryBucket)
		require.Len(b.t, keys, int(result.Backup.Keys))
	}
	return values
}

func (b *backupTest) backUp() (*backup.Backup, map[string][]api.Value) {
	b.t.Helper()
	return b.backUpTo(b.location)
}

// compareWithFull makes the next backup, and requires that a first backup would restore the same.
func (b *backupTest) compareWithFull() *backup.Backup {
	b.t.Helper()
	next, got := b.backUp()
	full, want := b.backUpTo(newSimLocation())
	require.Equal(b.t, restorable(want), restorable(got))
	require.Equal(b.t, full.Buckets, next.Buckets)
	return next
}

// restorable describes the values that have not expired.
func restorable(values map[string][]api.Value) (lines []string) {
	for name, versions := range values {
		for _, v := range versions {
			if v.Expires.IsZero() || v.Expires.After(time.Now()) {
				lines = append(lines, name+" "+string(api.AppendSavedVersion(nil, v)))
			}
		}
	}
	slices.Sort(lines)
	return lines
}

func (b *backupTest) put(path, value string) {
	b.t.Helper()
	b.ok("n1", http.MethodPut, "kv/"+path, value)
	time.Sleep(200 * time.Millisecond) // for the other replicas
}

// putMany writes the keys g0/0, g1/1 and so on, in five groups, to all replicas.
func (b *backupTest) putMany(bucket string, count, value int) {
	b.t.Helper()
	var operations []string
	for i := range count {
		operations = append(operations, fmt.Sprintf(`{"put":"g%d/%d","value":{"n":%d}}`, i%5, i, value))
	}
	b.ok("n1", http.MethodPost, "kv/"+bucket, "["+strings.Join(operations, ",")+"]")
	time.Sleep(time.Second)
}

func TestIncrementalBackupReadsOnlyChanges(t *testing.T) {
	withBackups(t, "cluster 3", func(t *testing.T, b *backupTest) {
		b.putMany("a", 600, 1)
		b.put("small/k", "1")
		b.backUp()

		b.do("drain n3", "start n3", "wait 10s")
		b.put("a/g0/0", "2")
		b.ok("n1", http.MethodDelete, "kv/a/g1/1?w=all", "")
		next := b.compareWithFull()
		assert.EqualValues(t, 599, next.InheritedKeys)

		b.putMany("a", api.MaxListedSectors+50, 3) // needs two listings
		assert.Positive(t, b.compareWithFull().InheritedKeys)
	})
}

// putKeys writes keys to all replicas.
func (b *backupTest) putKeys(bucket string, keys []string, value int) {
	b.t.Helper()
	for batch := range slices.Chunk(keys, 1000) {
		var operations []string
		for _, key := range batch {
			operations = append(operations, fmt.Sprintf(`{"put":%q,"value":{"n":%d}}`, key, value))
		}
		b.ok("n1", http.MethodPost, "kv/"+bucket, "["+strings.Join(operations, ",")+"]")
	}
	time.Sleep(time.Second)
}

// keysInOneSector returns keys of the group "big" that share a sector, as those of a much larger group do.
func (b *backupTest) keysInOneSector(bucket string, count int) (keys []string) {
	in := b.s.hosts[0].running()
	id, _ := in.buckets.Resolve(bucket)
	settings := in.buckets.Get(id)
	sectorOf := func(key string) int { return ring.Sector(settings.PlaceKey(in.members.Layout(), id, key).Token) }
	for i := 0; len(keys) < count; i++ {
		if key := fmt.Sprint("big/", i); sectorOf(key) == sectorOf("big/0") {
			keys = append(keys, key)
		}
	}
	return keys
}

func TestIncrementalBackupOfLargeGroupsReadsOnlyChanges(t *testing.T) {
	simulatedAPI(t, func(a *apiTest) {
		a.s.partitions = 256 // the default, with which a group has 256 sectors
		a.do("cluster 1")
		b := &backupTest{apiTest: a, location: newSimLocation()}
		b.createBucket("a", `{"resolve":"lww","group":"/"}`)
		var keys []string
		for i := range effort.Pick(6000, 20_000) {
			keys = append(keys, fmt.Sprintf("g%d/%d", i%2, i))
		}
		b.putKeys("a", keys, 1)
		_, err := b.run(b.location)
		require.NoError(t, err)

		b.putKeys("a", keys[:1000], 2)
		next, values := b.backUp()
		assert.Less(t, next.Keys-next.InheritedKeys, int64(1100))
		require.Len(t, values, len(keys))
		for _, key := range keys[:1000] {
			require.JSONEq(t, `{"n":2}`, string(values["a/"+key][0].Data))
		}
	})
}

func TestIncrementalBackupComparesSubsectorsInEveryKindOfBucket(t *testing.T) {
	withBackups(t, "cluster 4", func(t *testing.T, b *backupTest) {
		keys := map[string][]string{}
		for _, bucket := range randomBackupBuckets[1:] {
			b.createBucket(bucket.name, bucket.settings)
			keys[bucket.name] = b.keysInOneSector(bucket.name, 10)
			b.putKeys(bucket.name, keys[bucket.name][1:], 1)
		}
		b.backUp()
		for bucket, keys := range keys {
			b.putKeys(bucket, keys[:2], 2)
			b.put(bucket+"/"+keys[2]+"?ttl=1h", `{"n":1}`)
			b.ok("n1", http.MethodDelete, "kv/"+bucket+"/"+keys[3], "")
		}
		b.putKeys("registers", keys["registers"][4:5], 1) // changes only the revision
		assert.EqualValues(t, 6*len(keys)-1, b.compareWithFull().InheritedKeys)
	})
}

func TestIncrementalBackupReadsWholeSectorsDuringAnUpgrade(t *testing.T) {
	simulatedAPI(t, func(a *apiTest) {
		a.s.configureNode = func(c *Config) {
			adjust := c.machine.adjust
			c.machine.adjust = func(part any) {
				adjust(part)
				if config, ok := part.(*gossip.Config); ok && config.Name == "n2" {
					config.Protocol = peer.ProtocolSubsectors - 1
				}
			}
		}
		a.do("cluster 3")
		b := &backupTest{apiTest: a, location: newSimLocation()}
		b.createBucket("a", `{"group":"/"}`)
		keys := b.keysInOneSector("a", 5)
		b.putKeys("a", append(keys, "other/k"), 1)
		b.backUp()
		b.putKeys("a", keys[:1], 2)
		assert.EqualValues(t, 1, b.compareWithFull().InheritedKeys)
		assert.Equal(t, "invalid_argument", b.call("n1", http.MethodGet, "kv/a?subsectors=1", "").Code)
	})
}

// encryptTo prepares the next backup as a new "rondo backup --encrypt-to" would.
func (b *backupTest) encryptTo(publicKey, identityFile string) {
	b.t.Helper()
	var err error
	b.options.Recipients, err = backup.ParseRecipients([]string{publicKey})
	require.NoError(b.t, err)
	b.identities, err = backup.ReadIdentities(identityFile)
	require.NoError(b.t, err)
}

func TestEncryptedBackupsShareTheClustersSecret(t *testing.T) {
	publicKey, identityFile := newBackupKey(t)
	withBackups(t, "cluster 3", func(t *testing.T, b *backupTest) {
		b.putMany("a", 20, 1)
		b.encryptTo(publicKey, identityFile)
		b.backUp()

		b.do("drain n1", "start n1", "wait 10s")
		b.put("a/g0/0", "2")
		b.encryptTo(publicKey, identityFile)
		assert.Equal(t, 1, b.compareWithFull().Increments)
	})
}

func TestNodesAgreeOnOneBackupSecret(t *testing.T) {
	withBackups(t, "cluster 3", func(t *testing.T, b *backupTest) {
		responses := make([]apiResponse, 3)
		var requests sync.WaitGroup
		for i, node := range nodeNames(len(responses)) {
			requests.Go(func() { responses[i] = b.call(node, http.MethodPost, "cluster/backup/secret", "") })
		}
		requests.Wait()

		b.do("crash n2", "crash n3") // an existing secret needs no majority
		want := b.ok("n1", http.MethodPost, "cluster/backup/secret", "").Body
		for _, response := range responses {
			assert.Equal(t, want, response.Body)
		}

		otherCluster := b.target()
		assert.NotEqual(t, want, otherCluster.ok("n1", http.MethodPost, "cluster/backup/secret", "").Body)
	})
}

func TestFirstEncryptedBackupNeedsNoMajorityOfMembers(t *testing.T) {
	publicKey, identityFile := newBackupKey(t)
	withBackups(t, "regions eu=1 us=2", func(t *testing.T, b *backupTest) {
		b.put("a/k", "1")
		b.do("cut-region us", "wait 15s")
		require.Equal(t, http.StatusServiceUnavailable, b.call("n1", http.MethodPost, "cluster/backup/secret", "").Status)

		b.encryptTo(publicKey, identityFile)
		b.options.Level = "local"
		saved, values := b.backUp()
		assert.True(t, saved.Encrypted)
		assert.Contains(t, values, "a/k")
	})
}

func TestListingBySector(t *testing.T) {
	withBackups(t, "cluster 3", func(t *testing.T, b *backupTest) {
		b.createBucket("a", `{"group":"/"}`)
		b.putMany("a", 10, 1)
		list := func(query string) api.Page[api.Key] {
			return decodeResponse[api.Page[api.Key]](t, b.ok("n2", http.MethodGet, "kv/a?"+query, ""))
		}
		all := list("sectors=all")
		require.Len(t, all.Sectors, 10)
		assert.Equal(t, []api.Key{all.Keys[2], all.Keys[7]}, list(fmt.Sprintf("sectors=%d,%d", all.Sectors[7], all.Sectors[2])).Keys)

		subsector := decodeResponse[api.Page[api.Object]](t, b.ok("n2", http.MethodGet, "kv/a?sectors=all&values=true", "")).Subsectors[7].Subsector
		assert.Equal(t, all.Keys[7:8], list(fmt.Sprintf("subsectors=%d,%d", subsector, subsector^1)).Keys)
		assert.Empty(t, list(fmt.Sprint("subsectors=", subsector^1)).Keys)

		tooMany := strings.Repeat("1,", api.MaxListedSectors) + "1"
		for _, query := range []string{"", "65536", "1,", tooMany, "all&salvage=true", "all&prefix=g0/", "1&subsectors=1", "1&cursor=" + list("sectors=all&limit=1").Cursor} {
			assert.Equal(t, "invalid_argument", b.call("n2", http.MethodGet, "kv/a?sectors="+query, "").Code, query)
		}
	})
}

func TestDigestsShowWriteOnAnySingleReplica(t *testing.T) {
	withBackups(t, "set exchange=off hints=off; cluster 3", func(t *testing.T, b *backupTest) {
		b.do("split n1 / n2 / n3", "wait 15s")
		for _, node := range []string{"n1", "n2", "n3"} {
			b.ok(node, http.MethodPut, "kv/a/"+node+"?w=1", "1")
		}
		b.do("wait 10s", "heal", "reconnected", "wait 15s")
		digests := decodeResponse[api.Digests](t, b.ok("n1", http.MethodGet, "digests/a", ""))
		require.Len(t, digests.Sectors, 3)
		for _, sector := range digests.Sectors {
			assert.Equal(t, api.UnknownDigest, sector.Digest)
			subsectors := decodeResponse[api.Digests](t, b.ok("n1", http.MethodGet, fmt.Sprint("digests/a?sectors=", sector.Sector), "")).Subsectors
			require.Len(t, subsectors, 1)
			assert.Equal(t, api.UnknownDigest, subsectors[0].Digest)
		}
	})
}

// The key leaves no trace in the digests, but the first backup has saved it.
func TestIncrementalBackupForgetsKeyCollectedDuringLastOne(t *testing.T) {
	for name, restart := range map[string][]string{
		"running":   nil,
		"restarted": {"drain n2", "start n2", "drain n3", "start n3", "wait 15s"}, // resets the change counts
	} {
		t.Run(name, func(t *testing.T) {
			withBackups(t, "cluster 3", func(t *testing.T, b *backupTest) {
				b.createBucket("b", `{"n":1}`)
				b.put("a/k", "1")
				b.put("b/other", "1")
				id, _ := b.s.hosts[0].running().buckets.Resolve("b")
				key := "b/" + b.keyOf(id, "n2")
				b.afterPages = []func(){
					func() { b.put(key, "1") },
					func() {
						b.ok("n1", http.MethodDelete, "kv/"+key, "")
						b.do("collect")
						b.do(restart...)
					},
				}
				_, values := b.backUp()
				require.Contains(t, values, key)
				b.compareWithFull()
			})
		})
	}
}

func TestIncrementalBackupFindsKeyThatWrongClocksHid(t *testing.T) {
	withBackups(t, "set collection=off; cluster 3", func(t *testing.T, b *backupTest) {
		b.put("a/k?ttl=1h", "1")
		b.do("clock n1 +2h", "clock n2 +2h", "clock n3 +2h", "wait 2s")
		_, values := b.backUp()
		require.Empty(t, values)
		b.do("heal", "wait 2s")
		_, values = b.backUp()
		assert.Contains(t, values, "a/k")
	})
}

// The subsector looks as empty to the replicas as it does in the backup.
func TestIncrementalBackupFindsKeyThatWrongClocksHidInSubsector(t *testing.T) {
	withBackups(t, "set collection=off; cluster 3", func(t *testing.T, b *backupTest) {
		b.createBucket("a", `{"group":"/"}`)
		keys := b.keysInOneSector("a", 5)
		b.putKeys("a", keys[1:], 1)
		b.backUp()
		b.put("a/"+keys[0]+"?ttl=1h", "1")
		b.do("clock n1 +2h", "clock n2 +2h", "clock n3 +2h", "wait 2s")
		_, values := b.backUp()
		require.Len(t, values, 4)
		b.do("heal", "wait 2s")
		_, values = b.backUp()
		assert.Len(t, values, 5)
	})
}

func TestIncrementalBackupAfterChangeOfBucket(t *testing.T) {
	withBackups(t, "cluster 3", func(t *testing.T, b *backupTest) {
		b.put("a/k?context=none", "1")
		b.put("a/k?context=none", "2")
		b.createBucket("a", `{"resolve":"lww"}`)
		b.backUp()
		b.createBucket("a", `{"resolve":"siblings"}`)
		assert.Contains(t, b.compareWithFull().FullReason, "reconfigured")

		// The replicas purge the objects of a dropped bucket only later.
		epoch := func() string {
			return decodeResponse[api.Digests](t, b.ok("n1", http.MethodGet, "digests/a", "")).Epoch
		}
		before := epoch()
		b.ok("n1", http.MethodDelete, "buckets/a?drop=true", "")
		b.put("a/new", "1")
		assert.NotEqual(t, before, epoch())
		b.compareWithFull()
	})
}

// The backup must not keep the unchanged keys of the dropped bucket, which would look complete.
func TestIncrementalBackupDuringDropOfBucket(t *testing.T) {
	for _, consistency := range []string{"default", api.Linearizable} {
		t.Run(consistency, func(t *testing.T) {
			withBackups(t, "cluster 3", func(t *testing.T, b *backupTest) {
				if consistency == api.Linearizable { // the drop then changes the immutable settings too
					b.createBucket("b", `{"consistency":"linearizable"}`)
				}
				b.put("a/k", "1")
				b.put("b/unchanged", "1")
				b.backUp()

				b.put("b/changed", "1")
				b.afterPages = []func(){func() { b.ok("n1", http.MethodDelete, "buckets/b?drop=true", "") }}
				_, values := b.backUp()
				require.Empty(t, b.afterPages)
				assert.Equal(t, []string{"a/k"}, slices.Sorted(maps.Keys(values)))
			})
		})
	}
}

func TestIncrementalBackupHoldsCommittedTransactionWithLocks(t *testing.T) {
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		b := &backupTest{apiTest: r.apiTest, location: newSimLocation()}
		r.put("other", 1)
		time.Sleep(time.Second)
		b.backUp()
		r.leaveUnreleased(r.increment("x", "y"))

		next, values := b.backUp()
		assert.EqualValues(t, 1, next.InheritedKeys)
		require.Len(t, values, 3)
		assert.JSONEq(t, `{"n":11}`, string(values["b/x"][0].Data))
	})
}

func TestSubsectorOfLockedKeyIsUnknown(t *testing.T) {
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		r.leaveUnreleased(r.increment("x", "y"))
		sectors := decodeResponse[api.Digests](t, r.ok("n1", http.MethodGet, "digests/b", "")).Sectors
		require.Len(t, sectors, 2)
		path := fmt.Sprintf("digests/b?sectors=%d,%d", sectors[0].Sector, sectors[1].Sector)
		subsectors := decodeResponse[api.Digests](t, r.ok("n1", http.MethodGet, path, "")).Subsectors
		assert.True(t, slices.ContainsFunc(subsectors, func(s api.SubsectorDigest) bool { return s.Digest == api.UnknownDigest }))
	})
}

// The other region may have acknowledged local writes, although nothing has changed in this one.
func TestIncrementalBackupNeedsEveryRegion(t *testing.T) {
	withBackups(t, "regions eu=2 us=1", func(t *testing.T, b *backupTest) {
		b.createBucket("z", linearizableSettings)
		b.put("a/k", "1")
		b.backUp()
		b.do("cut-region us", "wait 15s")
		b.ok("n3", http.MethodPut, "kv/a/k?w=local", "2")
		assert.Equal(t, "quorum_unavailable", b.call("n1", http.MethodGet, "digests/z?r=each", "").Code)
		_, err := b.run(b.location)
		require.Error(t, err)

		b.do("heal", "reconnected")
		b.compareWithFull()
	})
}

var randomBackupBuckets = []struct{ name, settings string }{
	{"siblings", `{"sloppy":true}`},
	{"lww", `{"resolve":"lww","n":4,"group":"/"}`},
	{"groups", `{"group":"/"}`},
	{"merge", `{"resolve":"merge","group":"/"}`},
	{"registers", `{"consistency":"linearizable","group":"/"}`},
}

// changeRandomly sends writes, of which some may fail.
func (b *backupTest) changeRandomly(random *rand.Rand) {
	key := func(bucket string) string {
		if random.IntN(3) > 0 && bucket != "siblings" {
			return b.keysInOneSector(bucket, 8)[random.IntN(8)] // the last two are new
		}
		i := random.IntN(10) * 5 // the last two are new
		return fmt.Sprintf("g0/%d", i)
	}
	for range 8 {
		bucket := randomBackupBuckets[random.IntN(len(randomBackupBuckets))].name
		path := "kv/" + bucket + "/" + key(bucket)
		value := fmt.Sprintf(`{"n":%d}`, random.IntN(3))
		options := []string{"", "?w=1", "?ttl=5s", "?ttl=1h", "?context=none", "?context=none&ttl=20s"}
		switch random.IntN(6) {
		case 0:
			b.call("n2", http.MethodDelete, path, "")
		case 1:
			b.call("n2", http.MethodPost, "txn", fmt.Sprintf(`[{"bucket":"registers","put":%q,"value":%s},{"bucket":"registers","delete":%q}]`, key("registers"), value, key("registers")))
		default:
			b.call("n2", http.MethodPut, path+options[random.IntN(len(options))], value, "Content-Type", "application/json")
		}
	}
}

// Each round changes keys during a fault and during a backup, and then compares the next backup with a
// full one: while the fault lasts, and after another backup during the recovery.
func TestIncrementalBackupsMatchFullOnesUnderFaults(t *testing.T) {
	t.Parallel()
	publicKey, identityFile := newBackupKey(t)
	for seed := range effort.Pick(1, 4) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withBackups(t, "cluster 4 spare=1", func(t *testing.T, b *backupTest) {
				require.NoError(t, b.options.Keep.Set("1h"))
				if seed%2 == 1 {
					b.encryptTo(publicKey, identityFile)
				}
				b.compareUnderFaults(rand.New(rand.NewPCG(uint64(seed), 0)))
			})
		})
	}
}

func (b *backupTest) compareUnderFaults(random *rand.Rand) {
	for _, bucket := range randomBackupBuckets {
		b.createBucket(bucket.name, bucket.settings)
		b.putMany(bucket.name, 40, 0)
		if bucket.name != "siblings" {
			b.putKeys(bucket.name, b.keysInOneSector(bucket.name, 6), 0)
		}
	}
	faults := []struct{ begin, end string }{
		{"crash n3", "start n3"},
		{"power n4", "start n4"},
		{"lose n3", "start n3"},
		{"isolate n4", "heal"},
		{"limit 500; start n5; until transferring", "limit none; settled"},
		{"collect", "collect"},
	}
	incremental := 0
	for _, i := range random.Perm(len(faults))[:effort.Pick(2, len(faults))] {
		b.t.Log(faults[i].begin)
		b.do(strings.Split(faults[i].begin, "; ")...)
		b.changeRandomly(random)
		b.afterPages = []func(){func() { b.changeRandomly(random) }}
		b.backUp()
		b.afterPages = nil
		b.do("wait 25s") // until the short TTLs have expired, and no write is in flight
		incremental += b.compareWithFull().Increments

		b.do(strings.Split(faults[i].end, "; ")...)
		b.backUp()
		b.do("reconnected", "synced", "delivered", "digests")
		incremental += b.compareWithFull().Increments
	}
	assert.Positive(b.t, incremental)
}
