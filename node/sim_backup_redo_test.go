package node

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/backup"
	"github.com/rondodb/rondo/cluster/bulk"
)

// withRedo starts three nodes with the linearizable buckets a and b, whose keys k have the value 0.
func withRedo(t *testing.T, test func(t *testing.T, b *backupTest)) {
	withBackups(t, "cluster 3", func(t *testing.T, b *backupTest) {
		for _, bucket := range []string{"a", "b"} {
			b.createBucket(bucket, linearizableSettings)
			b.put(bucket+"/k", "0")
		}
		test(t, b)
	})
}

// putTogether gives keys such as "a/k" the same value in one transaction.
func (b *backupTest) putTogether(value int, paths ...string) {
	var operations []string
	for _, path := range paths {
		bucket, key, _ := strings.Cut(path, "/")
		operations = append(operations, fmt.Sprintf(`{"bucket":%q,"put":%q,"value":%d}`, bucket, key, value))
	}
	b.ok("n2", http.MethodPost, "txn", "["+strings.Join(operations, ",")+"]")
	time.Sleep(200 * time.Millisecond) // for its slot to be recycled
}

// summarize returns values as in "a/k=1 b/k=1".
func summarize(values map[string][]api.Value) string {
	var parts []string
	for _, path := range slices.Sorted(maps.Keys(values)) {
		parts = append(parts, path+"="+string(values[path][0].Data))
	}
	return strings.Join(parts, " ")
}

// The backup outlasts a lease, and later transactions and the sweeper would discard the record.
func TestBackupCompletesTransactionBetweenBuckets(t *testing.T) {
	withRedo(t, func(t *testing.T, b *backupTest) {
		b.afterPages = []func(){func() {
			b.putTogether(1, "a/k", "b/k")
			b.putTogether(2, "b/other")
			time.Sleep(api.TxnLogLease + time.Minute)
		}}
		saved, values := b.backUp()
		assert.Equal(t, "a/k=1 b/k=1 b/other=2", summarize(values))
		assert.True(t, saved.Consistent)
		assert.Empty(t, saved.Warnings())
		require.NoError(t, b.s.awaitNoSlots())

		b.ok("n1", http.MethodDelete, "kv/a/k", "")
		b.compareWithFull()
	})
}

func TestBackupCompletesMoveOfKey(t *testing.T) {
	withRedo(t, func(t *testing.T, b *backupTest) {
		b.afterPages = []func(){func() {
			b.ok("n2", http.MethodPost, "txn", `[{"bucket":"a","delete":"k"},{"bucket":"b","put":"moved","value":0}]`)
		}}
		_, values := b.backUp()
		assert.Equal(t, "b/k=0 b/moved=0", summarize(values))
	})
}

// Outdated keys from the first restore would survive the second.
func TestRestoreWithoutRedoFileCanBeRepeated(t *testing.T) {
	withRedo(t, func(t *testing.T, b *backupTest) {
		b.put("ab/k", "7")
		b.afterPages = []func(){func() { b.putTogether(1, "a/k", "b/k") }}
		saved, _ := b.backUp()
		redo := saved.Ranges[slices.IndexFunc(saved.Ranges, func(r backup.Range) bool { return r.Redo })]
		file := "data/" + redo.File.Name + ".zst"
		content := b.location.files[file]
		require.NoError(t, b.location.Remove(t.Context(), file))

		target := b.target()
		restore := func(request api.RestoreRequest) error {
			engine := bulk.Engine{Client: target.s.hosts[0].running().api.LocalClient(), Terms: bulk.APITerms}
			operation, err := engine.NewRestore(b.location, saved, bulk.RestoreOptions{RestoreRequest: request})
			require.NoError(t, err)
			_, err = operation.Run(t.Context())
			return err
		}
		assert.ErrorContains(t, restore(api.RestoreRequest{}), "damaged")
		target.wantValue("n1", "kv/a/k", "404 key_not_found")
		target.wantValue("n1", "kv/ab/k", "7")
		assert.ErrorContains(t, restore(api.RestoreRequest{Bucket: "a", As: "salvaged"}), "damaged")
		target.wantValue("n1", "kv/salvaged/k", "0")

		require.NoError(t, b.location.Put(t.Context(), file, content))
		require.NoError(t, restore(api.RestoreRequest{}))
		target.wantValue("n1", "kv/a/k", "1")
		target.wantValue("n1", "kv/b/k", "1")
	})
}

func TestBackupDoesNotReplayEarlierTransactions(t *testing.T) {
	withRedo(t, func(t *testing.T, b *backupTest) {
		b.putTogether(1, "a/k", "b/k")
		b.ok("n1", http.MethodDelete, "kv/a/k", "")
		b.put("b/k", "2")
		_, values := b.backUp()
		assert.Equal(t, "b/k=2", summarize(values))
	})
}

func TestBackupAddsBucketThatTransactionHasWrittenMeanwhile(t *testing.T) {
	withRedo(t, func(t *testing.T, b *backupTest) {
		b.afterPages = []func(){func() {
			b.createBucket("new", linearizableSettings)
			b.createBucket("excluded", `{"consistency":"linearizable","backup":false}`)
			b.put("new/unrelated", "7")
			b.putTogether(1, "b/k", "new/k", "excluded/k")
		}}
		saved, values := b.backUp()
		assert.Equal(t, "a/k=0 b/k=1 new/k=1", summarize(values))
		assert.Equal(t, api.Linearizable, saved.Buckets["new"].Consistency)
		b.compareWithFull()
	})
}

func TestBackupStartsOverIfTransactionWritesRecreatedBucket(t *testing.T) {
	withRedo(t, func(t *testing.T, b *backupTest) {
		b.afterPages = []func(){func() {}, func() {
			b.ok("n1", http.MethodDelete, "buckets/a?drop=true", "")
			b.createBucket("a", linearizableSettings)
			b.putTogether(1, "a/new", "b/k")
		}}
		_, values := b.backUp()
		assert.Equal(t, "a/new=1 b/k=1", summarize(values))
	})
}

// logInterceptor lets a test answer the requests under api.TxnLogsPath. If answer returns nil, the node does.
type logInterceptor struct {
	next   http.RoundTripper
	answer func(*http.Request) *http.Response
}

func (i logInterceptor) RoundTrip(request *http.Request) (*http.Response, error) {
	if strings.HasPrefix(request.URL.Path, api.TxnLogsPath) {
		if response := i.answer(request); response != nil {
			return response, nil
		}
	}
	return i.next.RoundTrip(request)
}

func (b *backupTest) runIntercepted(answer func(*http.Request) *http.Response) (bulk.BackupResult, error) {
	c, err := client.New(client.Config{Nodes: []string{b.s.hosts[0].ip}, Transport: logInterceptor{b.http.Transport, answer}})
	require.NoError(b.t, err)
	defer c.Close()
	return bulk.Engine{Client: c, Terms: bulk.APITerms}.NewBackup(b.location, b.options).Run(b.t.Context())
}

func TestBackupHoldsTransactionJustBeforeItsLog(t *testing.T) {
	withRedo(t, func(t *testing.T, b *backupTest) {
		transact := sync.OnceFunc(func() {
			b.createBucket("new", linearizableSettings)
			b.putTogether(1, "a/k", "new/k")
		})
		result, err := b.runIntercepted(func(*http.Request) *http.Response {
			transact()
			return nil
		})
		require.NoError(t, err)
		assert.Equal(t, "a/k=1 b/k=0 new/k=1", summarize(b.valuesOf(b.location, result)))
	})
}

// A listing passes the slot of a transaction before its commit, and then finds its successor.
func TestBackupFindsPredecessorsThatListingHasMissed(t *testing.T) {
	withRedo(t, func(t *testing.T, b *backupTest) {
		listings := 0
		result, err := b.runIntercepted(func(request *http.Request) *http.Response {
			if request.Method != http.MethodGet {
				return nil
			}
			listings++
			if listings != 2 { // the first after the keys were read
				return nil
			}
			b.putTogether(1, "a/first", "b/first")
			b.putTogether(2, "b/first", "b/second")
			b.putTogether(3, "b/second", "a/k")
			page := decodeResponse[api.TxnLogPage](t, b.ok("n1", http.MethodGet, "cluster/txn-logs", ""))
			page.Transactions = slices.DeleteFunc(page.Transactions, func(writes []api.TxnLogWrite) bool {
				return !slices.ContainsFunc(writes, func(write api.TxnLogWrite) bool { return write.Key == "k" })
			})
			body, err := json.Marshal(page)
			require.NoError(t, err)
			return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(string(body)))}
		})
		require.NoError(t, err)
		assert.Equal(t, "a/first=1 a/k=3 b/first=2 b/k=0 b/second=3", summarize(b.valuesOf(b.location, result)))
	})
}

func TestBackupFailsIfItsLogHasEnded(t *testing.T) {
	withRedo(t, func(t *testing.T, b *backupTest) {
		_, err := b.runIntercepted(func(request *http.Request) *http.Response {
			if request.Method == http.MethodPut {
				b.ok("n2", http.MethodDelete, strings.TrimPrefix(request.URL.Path, "/v1/"), "")
			}
			return nil
		})
		assert.ErrorContains(t, err, "the transaction log has ended")
	})
}

func TestBackupDuringUpgradeSaysThatItMaySplitTransactions(t *testing.T) {
	withRedo(t, func(t *testing.T, b *backupTest) {
		b.putTogether(1, "a/k", "b/k")
		refuse := func(*http.Request) *http.Response {
			const problem = `{"status":409,"code":"conflict","detail":"n3 runs an older version"}`
			return &http.Response{StatusCode: http.StatusConflict, Body: io.NopCloser(strings.NewReader(problem))}
		}
		result, err := b.runIntercepted(refuse)
		require.NoError(t, err)
		assert.Contains(t, fmt.Sprint(result.Backup.Warnings()), "may hold part of a transaction")

		b.options.Consistent = true
		_, err = b.runIntercepted(refuse)
		assert.ErrorContains(t, err, "n3 runs an older version")
	})
}

func TestAbandonedLogExpires(t *testing.T) {
	withRedo(t, func(t *testing.T, b *backupTest) {
		log := decodeResponse[api.TxnLog](t, b.ok("n1", http.MethodPost, "cluster/txn-logs", ""))
		b.putTogether(1, "a/k", "b/k")
		time.Sleep(api.TxnLogLease - time.Second)
		require.Error(t, b.s.checkNoSlots())
		require.NoError(t, b.s.awaitNoSlots())
		assert.Equal(t, "conflict", b.call("n1", http.MethodPut, "cluster/txn-logs/"+log.ID, "").Code)
	})
}

// Without transactions, nothing ends the logs of backups that were killed.
func TestAbandonedLogsDoNotStopBackups(t *testing.T) {
	withRedo(t, func(t *testing.T, b *backupTest) {
		for range 40 {
			b.ok("n1", http.MethodPost, "cluster/txn-logs", "")
		}
		saved, _ := b.backUp()
		assert.True(t, saved.Consistent)
	})
}

func TestBackupOfFullDisksWithoutTransactions(t *testing.T) {
	withRedo(t, func(t *testing.T, b *backupTest) {
		b.do("full n2", "full n3", "wait 20s")
		saved, values := b.backUp()
		assert.Equal(t, "a/k=0 b/k=0", summarize(values))
		assert.Empty(t, saved.Warnings())
	})
}

func TestBackupOfFullDisksWithTransactionsNeedsSalvage(t *testing.T) {
	withRedo(t, func(t *testing.T, b *backupTest) {
		b.putTogether(1, "a/k", "b/k")
		b.do("full n2", "full n3", "wait 20s")
		_, err := b.run(b.location)
		assert.Contains(t, bulk.AdviceOf(err), "full disks")

		b.options.Salvage = true
		_, values := b.backUp()
		assert.Equal(t, "a/k=1 b/k=1", summarize(values))
	})
}

// Each attempt meets a transaction in a bucket that is dropped after its keys were read.
func TestBackupSurvivesShortLivedBuckets(t *testing.T) {
	withRedo(t, func(t *testing.T, b *backupTest) {
		b.createBucket("a2", linearizableSettings)
		b.put("a2/k", "0")
		idle := func() {}
		useAndDrop := func(bucket string, value int) func() {
			return func() {
				b.putTogether(value, bucket+"/k", "b/k")
				b.ok("n1", http.MethodDelete, "buckets/"+bucket+"?drop=true", "")
			}
		}
		b.afterPages = []func(){idle, idle, useAndDrop("a", 1), idle, useAndDrop("a2", 2)}
		saved, values := b.backUp()
		assert.Equal(t, "b/k=2", summarize(values))
		assert.Equal(t, []string{"a2"}, saved.Dropped)
		assert.EqualValues(t, 1, saved.Keys)
	})
}

// The first log creates a hidden bucket, which the node with the hung disk cannot record.
func TestFirstBackupWithHungDisk(t *testing.T) {
	for _, node := range []string{"n2", "n3"} {
		t.Run(node, func(t *testing.T) {
			withRedo(t, func(t *testing.T, b *backupTest) {
				b.putTogether(1, "a/k", "b/k")
				b.do("hang-disk "+node+" for 10m", "wait 1s")
				saved, _ := b.backUp()
				assert.True(t, saved.Consistent)
			})
		})
	}
}

func TestLogOpensThroughNodeThatHasNotMetDeadMember(t *testing.T) {
	withBackups(t, "cluster 3 spare=1", func(t *testing.T, b *backupTest) {
		b.createBucket("a", linearizableSettings)
		b.backUp()
		b.do("crash n3", "wait 15m", "start n4", "wait 20s")
		require.Error(t, b.s.hosts[3].running().members.CheckProtocol(1))
		b.ok("n4", http.MethodPost, "cluster/txn-logs", "")
	})
}
