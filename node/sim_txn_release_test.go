package node

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/gossip"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/txn"
	"github.com/rondodb/rondo/ring"
)

// The tests in this file are about transactions that are acknowledged before their keys are released.

// unreleasedTxn is a cluster in which n2 acknowledges a transaction, and its releases never arrive.
type unreleasedTxn struct {
	*apiTest
	tap             txnWiretap // of n2
	ended           chan struct{}
	killCoordinator bool

	// beforeLocks, unless nil, runs when the attempt has begun, which then has outdated bucket settings.
	beforeLocks func()
}

// unreleasedBody deletes, creates and changes a key. Before, "g/old" and "g/kept" are {"n":1}.
const unreleasedBody = `[
	{"bucket":"b","delete":"g/old"},
	{"bucket":"b","put":"g/new","value":{"n":2}},
	{"bucket":"b","patch":"g/kept","value":{"n":{"$add":1}}}]`

func withUnreleasedTxn(t *testing.T, test func(x *unreleasedTxn)) {
	withAPI(t, nil, func(_ *testing.T, a *apiTest) {
		x := &unreleasedTxn{apiTest: a, ended: make(chan struct{})}
		defer close(x.ended)
		a.s.adjustTxns = func(h *simHost, c *txn.Config) {
			if h.name == "n2" {
				c.Registers = tappedRegisters{c.Registers, &x.tap}
			}
		}
		a.do("cluster 3")
		a.createBucket("b", `{"consistency":"linearizable","group":"/"}`)
		a.ok("n1", http.MethodPost, "txn", `[{"bucket":"b","put":"g/old","value":{"n":1}},{"bucket":"b","put":"g/kept","value":{"n":1}}]`)
		time.Sleep(time.Second)
		test(x)
	})
}

// send sends unreleasedBody, always with the same token.
func (x *unreleasedTxn) send(node string) apiResponse {
	return x.call(node, http.MethodPost, "txn?timeout=10s", unreleasedBody, "Idempotency-Key", "token")
}

func (x *unreleasedTxn) acknowledge() { x.acknowledgeWith(x.send) }

// acknowledgeWith holds back the first release of each key, which is the coordinator's. Later ones are on
// behalf of requests that wait on n2.
func (x *unreleasedTxn) acknowledgeWith(send func(node string) apiResponse) {
	var held sync.Map
	var hasBegun atomic.Bool
	mayLock := make(chan struct{})
	x.tap.set(func(m txnMessage) *request.Error {
		if m.kind == "lock" && x.beforeLocks != nil {
			if !hasBegun.Swap(true) {
				x.beforeLocks()
				close(mayLock)
			}
			<-mayLock
		}
		if m.kind != "release" {
			return m.deliver()
		}
		if _, wasHeld := held.LoadOrStore(m.key, true); wasHeld {
			return m.deliver()
		}
		<-x.ended
		return unansweredError()
	})
	response := send("n2")
	require.Equal(x.t, http.StatusOK, response.Status, response.Body)
	time.Sleep(10 * time.Millisecond)
	if x.killCoordinator {
		x.do("crash n2", "wait 10ms")
	}
}

func (x *unreleasedTxn) get(path string) apiResponse {
	x.t.Helper()
	return x.ok("n1", http.MethodGet, path, "")
}

func (x *unreleasedTxn) changeBucket(settings string) {
	assert.Equal(x.t, "200", x.call("n1", http.MethodPatch, "buckets/b", settings).summary())
	time.Sleep(2 * time.Second)
}

// wantKeys checks a listing or a query, for which it waits while an index is being built.
func (x *unreleasedTxn) wantKeys(query, want string) {
	x.t.Helper()
	response := x.call("n1", http.MethodGet, "kv/b?"+query, "")
	for tries := 0; response.Code == string(api.CodeIndexBuilding) && tries < 3; tries++ {
		response = x.call("n1", http.MethodGet, "kv/b?"+query, "")
	}
	require.Equal(x.t, "200", response.summary())
	assert.ElementsMatch(x.t, strings.Fields(want), decodeResponse[struct{ Keys []string }](x.t, response).Keys)
}

func observeKeys(query, want string) func(*unreleasedTxn) {
	return func(x *unreleasedTxn) {
		x.acknowledge()
		x.wantKeys(query, want)
	}
}

// observeBody checks that a response has both new values, and no old one.
func observeBody(method, path, body string) func(*unreleasedTxn) {
	return func(x *unreleasedTxn) {
		x.acknowledge()
		response := x.ok("n1", method, path, body)
		assert.Equal(x.t, 2, strings.Count(response.Body, `{"n":2}`), response.Body)
		assert.NotContains(x.t, response.Body, `{"n":1}`)
	}
}

// unreleasedChanges has the number of values of each key after the transaction.
var unreleasedChanges = map[string]int{"g/old": 0, "g/new": 1, "g/kept": 1}

// streamChanges returns the number of values of each key that a stream through n1 reports within some time.
func streamChanges(consumer *feedConsumer, wait time.Duration) map[string]int {
	changes := map[string]int{}
	for _, event := range consumer.lines("n1", wait.String()) {
		if event.Key != "" {
			changes[string(event.Key)] = len(event.Values)
		}
	}
	return changes
}

// watchUntil checks that a stream reports the transaction within some time, although nobody reads the keys.
func (x *unreleasedTxn) watchUntil(limit time.Duration) {
	const headStart = 2 * time.Second
	var watcher sync.WaitGroup
	defer watcher.Wait()
	watcher.Go(func() {
		assert.Equal(x.t, unreleasedChanges, streamChanges(&feedConsumer{a: x.apiTest}, headStart+limit))
	})
	time.Sleep(headStart)
	x.acknowledge()
}

// sweepTime is the longest time until the sweeper completes a transaction, including a change of the sweeper.
const sweepTime = 21 * time.Second

func (x *unreleasedTxn) wantBackup(b *backupTest) {
	_, values := b.backUp()
	saved := map[string]string{}
	for name, versions := range values {
		saved[name] = string(versions[0].Data)
	}
	assert.Equal(x.t, map[string]string{"b/g/new": `{"n":2}`, "b/g/kept": `{"n":2}`}, saved)
}

func observeBackup(incremental, readOnly bool) func(*unreleasedTxn) {
	return func(x *unreleasedTxn) {
		b := &backupTest{apiTest: x.apiTest, location: newSimLocation()}
		if incremental {
			b.backUp()
		}
		x.acknowledge()
		if readOnly {
			x.ok("n1", http.MethodPut, "cluster/read-only", `{"reason":"test"}`)
		}
		x.wantBackup(b)
	}
}

// observeTable writes an item, and reads it with a Query or Scan. The index "by-tag" is created after the response.
func observeTable(operation, fields string) func(*unreleasedTxn) {
	return func(x *unreleasedTxn) {
		x.onTableOK("n1", "CreateTable", createTable)
		time.Sleep(2 * time.Second)
		x.acknowledgeWith(func(node string) apiResponse {
			const body = `{"TransactItems":[{"Put":{"TableName":"items","Item":{"pk":{"S":"g"},"tag":{"S":"t"}}}},{"Delete":{"TableName":"items","Key":{"pk":{"S":"h"}}}}]}`
			return x.callPath(node, http.MethodPost, "/", body, "X-Amz-Target", "DynamoDB_20120810.TransactWriteItems")
		})
		if strings.Contains(fields, "by-tag") {
			x.onTableOK("n1", "UpdateTable", `"AttributeDefinitions":[{"AttributeName":"tag","AttributeType":"S"}],"GlobalSecondaryIndexUpdates":[{"Create":{"IndexName":"by-tag","KeySchema":[{"AttributeName":"tag","KeyType":"HASH"}],"Projection":{"ProjectionType":"ALL"}}}]`)
			for tries := 0; strings.Contains(x.onTableOK("n1", "DescribeTable", "").Body, "CREATING"); tries++ {
				require.Less(x.t, tries, 50, "the index is not active")
				time.Sleep(100 * time.Millisecond)
			}
		}
		assert.Contains(x.t, x.onTableOK("n1", operation, fields).Body, `"tag":{"S":"t"}`)
	}
}

// unreleasedObservers each use a feature before anything else has touched the keys.
var unreleasedObservers = map[string]func(*unreleasedTxn){
	"get": func(x *unreleasedTxn) {
		x.acknowledge()
		x.wantValue("n1", "kv/b/g/old", "404 key_not_found")
		x.wantValue("n1", "kv/b/g/new", `{"n":2}`)
		x.wantValue("n1", "kv/b/g/kept", `{"n":2}`)
	},
	"batch":       observeBody(http.MethodPost, "kv/b", `[{"get":"g/old"},{"get":"g/new"},{"get":"g/kept"}]`),
	"transaction": observeBody(http.MethodPost, "txn", `[{"bucket":"b","get":"g/old"},{"bucket":"b","get":"g/new"},{"bucket":"b","get":"g/kept"}]`),
	"values":      observeBody(http.MethodGet, "kv/b?values=true", ""),
	"export":      observeBody(http.MethodGet, "export/b", ""),
	"listing":     observeKeys("", "g/kept g/new"),
	"range":       observeKeys("prefix=g/&from=l&reverse=true", "g/new"),
	"filter":      observeKeys("where="+url.QueryEscape(`{"n":2}`), "g/kept g/new"),
	"count": func(x *unreleasedTxn) {
		x.acknowledge()
		assert.Contains(x.t, x.get("kv/b?count=true&prefix=g/n").Body, `"count":1`)
		assert.Contains(x.t, x.get("kv/b?count=true&prefix=g/o").Body, `"count":0`)
	},
	"delete by prefix": func(x *unreleasedTxn) {
		x.acknowledge()
		x.ok("n1", http.MethodDelete, "kv/b?prefix=g/", "")
		x.wantKeys("", "")
	},
	"replay": func(x *unreleasedTxn) {
		x.acknowledge()
		assert.True(x.t, x.send("n1").Replayed)
		x.wantValue("n1", "kv/b/g/kept", `{"n":2}`)
	},

	"later index": func(x *unreleasedTxn) {
		x.acknowledge()
		x.changeBucket(`{"index":["n"]}`)
		x.wantKeys("by=n&is=2", "g/kept g/new")
	},
	"unknown index": func(x *unreleasedTxn) {
		x.beforeLocks = func() { x.changeBucket(`{"index":["n"]}`) }
		x.acknowledge()
		x.restart("n3")
		x.wantKeys("by=n&is=2", "g/kept g/new")
	},

	"long poll": func(x *unreleasedTxn) {
		etag := x.get("kv/b/g/kept").Header.Get("ETag")
		var watcher sync.WaitGroup
		defer watcher.Wait()
		watcher.Go(func() {
			response := x.call("n1", http.MethodGet, "kv/b/g/kept?wait=1m", "", "If-None-Match", etag)
			assert.Equal(x.t, `{"n":2}`, response.value())
		})
		time.Sleep(time.Second)
		x.acknowledge()
		start := time.Now()
		watcher.Wait()
		assert.Less(x.t, time.Since(start), sweepTime)
	},
	"watch": func(x *unreleasedTxn) { x.watchUntil(sweepTime) },
	"watch during a backup": func(x *unreleasedTxn) {
		_, err := x.s.hosts[0].running().transactions.BeginHold(x.t.Context())
		require.NoError(x.t, err)
		time.Sleep(10 * time.Second) // the sweeper finds the hold, and rests
		x.watchUntil(25 * time.Second)
	},
	"resumed watch": func(x *unreleasedTxn) {
		consumer := &feedConsumer{a: x.apiTest}
		consumer.wantReset("n1", api.ResetNoToken)
		x.acknowledge()
		assert.Equal(x.t, unreleasedChanges, streamChanges(consumer, sweepTime))
	},
	"later change log": func(x *unreleasedTxn) {
		x.acknowledge()
		x.changeBucket(keepChanges)
		newFeedConsumer(x.apiTest, "") // which is told to list the keys
		x.wantKeys("", "g/kept g/new")
	},
	"unknown change log": func(x *unreleasedTxn) {
		var consumer *feedConsumer
		x.beforeLocks = func() {
			x.changeBucket(keepChanges)
			consumer = newFeedConsumer(x.apiTest, "")
		}
		x.acknowledge()
		assert.Equal(x.t, unreleasedChanges, consumer.poll("n1").values)
	},

	"backup":                       observeBackup(false, false),
	"incremental backup":           observeBackup(true, false),
	"read-only backup":             observeBackup(false, true),
	"read-only incremental backup": observeBackup(true, true),

	"Query":             observeTable("Query", `"KeyConditionExpression":"pk = :v","ExpressionAttributeValues":{":v":{"S":"g"}}`),
	"Scan":              observeTable("Scan", ""),
	"Query of an index": observeTable("Query", `"IndexName":"by-tag","KeyConditionExpression":"tag = :v","ExpressionAttributeValues":{":v":{"S":"t"}}`),
	"Scan of an index":  observeTable("Scan", `"IndexName":"by-tag"`),
}

// The quick level has the observers that cannot meet a lock by reading their keys.
func TestTxnIsVisibleBeforeItsRelease(t *testing.T) {
	race.SkipSlow(t)
	for name, observe := range unreleasedObservers {
		for _, fate := range []string{"stalled", "killed"} {
			t.Run(name+"/"+fate, func(t *testing.T) {
				if fate == "killed" || !strings.HasPrefix(name, "unknown") {
					effort.Require(t, effort.Full)
				}
				withUnreleasedTxn(t, func(x *unreleasedTxn) {
					x.killCoordinator = fate == "killed"
					observe(x)
				})
			})
		}
	}
}

// delayReleases delays all releases that pass a wiretap.
func (w *txnWiretap) delayReleases(delay time.Duration) {
	w.set(func(m txnMessage) *request.Error {
		if m.kind == "release" {
			time.Sleep(delay)
		}
		return m.deliver()
	})
}

// A former owner misses the releases, and keeps its locks until it may delete the partition.
func TestLocksOfAFormerOwnerAreIgnored(t *testing.T) {
	race.SkipSlow(t)
	withUnreleasedTxn(t, func(x *unreleasedTxn) {
		hasSeenJoin := func(h *simHost) bool {
			layout := h.running().members.Membership.Layout()
			return len(layout.Members()) == 4 && layout.Phase() == ring.Stable
		}
		x.tap.delayReleases(time.Second)
		x.do("start n4")
		var keys []string
		var isDone atomic.Bool
		var writer sync.WaitGroup
		writer.Go(func() {
			for !isDone.Load() {
				key := fmt.Sprint(len(keys), "/k")
				if x.call("n2", http.MethodPost, "txn", `[{"bucket":"b","put":"`+key+`","value":{"n":2}}]`).Status == http.StatusOK {
					keys = append(keys, key)
				}
				time.Sleep(20 * time.Millisecond)
			}
		})
		for start := time.Now(); !slices.ContainsFunc(x.s.hosts[:3], hasSeenJoin) && time.Since(start) < 15*time.Second; {
			time.Sleep(100 * time.Microsecond)
		}
		isDone.Store(true)
		x.do("crash n4", "wait 1m") // before the former owners have handed over
		writer.Wait()
		var leftovers []ring.Key
		for _, h := range x.s.up() {
			leftovers = append(leftovers, h.running().store.OverdueLocks(0)...)
		}
		require.NotEmpty(x.t, leftovers)

		writes := x.countWrites()
		time.Sleep(10 * time.Second)
		assert.Equal(x.t, writes, x.countWrites(), "writes of an idle cluster")

		x.changeBucket(`{"index":["n"]}`)
		assert.Subset(x.t, decodeResponse[struct{ Keys []string }](x.t, x.get("kv/b?by=n&is=2&limit=1000")).Keys, keys)
	})
}

// timeOf returns how long a transaction takes.
func (r *txnRules) timeOf(req txn.Request) time.Duration {
	r.t.Helper()
	start := time.Now()
	r.mustTransact(req)
	return time.Since(start)
}

func TestTxnAwaitsItsReleaseOnlyWhereNeeded(t *testing.T) {
	const delay = time.Second
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		r.coordinator.delayReleases(delay)
		assert.Less(t, r.timeOf(r.increment("plain")), delay)

		r.createBucket("b", `{"consistency":"linearizable","keep_changes":"1h"}`)
		assert.Greater(t, r.timeOf(r.increment("logged")), delay)

		r.createBucket("b", `{"consistency":"linearizable","index":["n"]}`)
		assert.Greater(t, r.timeOf(r.increment("indexed")), delay)

		r.createBucket("other", linearizableSettings)
		req := r.increment("elsewhere")
		req.Operations[0].Key.Bucket, _ = r.node(0).buckets.Resolve("other")
		req.Operations = append(req.Operations, txn.Operation{Key: r.key("checked")})
		assert.Less(t, r.timeOf(req), delay, "the indexed key is only read")
		assert.Len(t, r.node(0).store.OverdueLocks(0), 1, "only the written key may affect indexes")
		time.Sleep(2 * delay)
		assert.Empty(t, r.node(0).store.OverdueLocks(0))
	})
}

// An older node could not decode the lock of a transaction that answers at its commit.
func TestTxnAwaitsItsReleaseDuringAnUpgrade(t *testing.T) {
	const delay = time.Second
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		r.s.configureNode = func(c *Config) {
			adjust := c.machine.adjust
			c.machine.adjust = func(part any) {
				adjust(part)
				if config, ok := part.(*gossip.Config); ok {
					config.Protocol = peer.ProtocolUnawaitedLocks - 1
				}
			}
		}
		r.do("drain n3", "start n3", "wait 5s")
		r.coordinator.delayReleases(delay)
		assert.Greater(t, r.timeOf(r.increment("x", "y")), delay)
	})
}

// A client whose releases lag is slowed down, and never refused.
func TestTxnBacklogIsBounded(t *testing.T) {
	const delay = 5 * time.Second
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		r.coordinator.delayReleases(delay)
		var waited []int
		for i := range 24 {
			var keys []string
			for j := range api.MaxTxnOperations {
				keys = append(keys, fmt.Sprint(i, "-", j))
			}
			if r.timeOf(r.increment(keys...)) > delay {
				waited = append(waited, i)
				continue
			}
			assert.Zero(t, r.manager.Limits()[0].(*budget.Limit).InUse(), "keys in flight")
		}
		assert.Equal(t, []int{10, 21}, waited)
	})
}

// A client meets the locks of its previous transaction, and waits only until they are released.
func TestTxnAfterTheSameClientsTxn(t *testing.T) {
	const (
		delay = 20 * time.Millisecond
		count = 50
	)
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		r.mustTransact(r.increment("x", "y"))
		r.coordinator.delayReleases(delay)
		for i := range count {
			start := time.Now()
			assert.Equal(t, 1, r.mustTransact(r.increment("x", "y")).Receipt.Attempts)
			if i%2 == 0 {
				r.wantValue("n3", "kv/b/y", fmt.Sprintf(`{"n":%d}`, i+2))
			}
			assert.Less(t, time.Since(start), 3*delay)
		}
		assert.Empty(t, r.others.sent("release"), "locks that waiters have resolved")
		assert.LessOrEqual(t, len(r.coordinator.sent("create")), 5, "slots")
	})
}

// The buffer of a request is reused while its releases are still to be sent.
func TestTxnReleaseOutlastsItsRequest(t *testing.T) {
	withUnreleasedTxn(t, func(x *unreleasedTxn) {
		x.tap.delayReleases(time.Second)
		for i := range 10 {
			x.ok("n2", http.MethodPost, "txn", fmt.Sprintf(`[{"bucket":"b","put":"%d/k","value":%[1]d}]`, i))
		}
		time.Sleep(2 * time.Second)
		for i := range 10 {
			x.wantValue("n1", fmt.Sprint("kv/b/", i, "/k"), fmt.Sprint(i))
		}
	})
}

func TestStoppingNodeFinishesItsReleases(t *testing.T) {
	isLocked := func(x *unreleasedTxn) bool { return strings.Contains(x.get("explain/b/g/new").Body, `"lock":`) }
	t.Run("slow", func(t *testing.T) {
		withUnreleasedTxn(t, func(x *unreleasedTxn) {
			stopAt := time.Now().Add(2 * time.Second)
			x.tap.set(func(m txnMessage) *request.Error {
				if m.kind == "release" && time.Now().Before(stopAt) {
					return unansweredError()
				}
				return m.deliver()
			})
			require.Equal(x.t, "200", x.send("n2").summary())
			require.True(x.t, isLocked(x))
			x.do("drain n2")
			assert.False(x.t, isLocked(x))
		})
	})
	t.Run("lost", func(t *testing.T) {
		withUnreleasedTxn(t, func(x *unreleasedTxn) {
			x.tap.lose("release")
			require.Equal(x.t, "200", x.send("n2").summary())
			start := time.Now()
			x.do("drain n2")
			assert.Less(x.t, time.Since(start), 8*time.Second)
			x.wantValue("n1", "kv/b/g/new", `{"n":2}`)
		})
	})
}
