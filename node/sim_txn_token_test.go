package node

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/quorum/txn"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// incrementOnce adds 1 to the key "count" of a bucket, in a transaction with an idempotency key.
func (a *apiTest) incrementOnce(node, bucket, idempotencyKey string, header ...string) apiResponse {
	body := fmt.Sprintf(`[{"bucket":%q,"patch":"count","value":{"n":{"$add":1}}}]`, bucket)
	return a.call(node, http.MethodPost, "txn", body, append(header, "Idempotency-Key", idempotencyKey)...)
}

func TestTxnTokenIsAnyStringOfOneUser(t *testing.T) {
	withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
		for _, key := range []string{"f47ac10b-58cc-4372-a567-0e02b2c3d479", "order 17/ü", strings.Repeat("k", 2000)} {
			var copies sync.WaitGroup
			for _, node := range []string{"n1", "n2", "n3"} {
				copies.Go(func() { assert.Equal(t, http.StatusOK, a.incrementOnce(node, "b", key).Status) })
			}
			copies.Wait()
		}
		a.wantValue("n1", "kv/b/count", `{"n":3}`)

		for _, user := range []string{"ann", "bob"} {
			credentials := a.addUser(user, "write b")
			assert.False(t, a.incrementOnce("n1", "b", "same", credentials...).Replayed, user)
			assert.True(t, a.incrementOnce("n1", "b", "same", credentials...).Replayed, user)
		}
	})
}

// There are more transactions than the request history of a key can hold.
func TestTxnTokenOnHotKey(t *testing.T) {
	withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
		const count = 1030
		for i := range count {
			require.Equal(t, http.StatusOK, a.incrementOnce("n1", "b", fmt.Sprint(i)).Status)
		}
		a.do("clock n1 +9m", "clock n2 +9m", "clock n3 +9m", "wait 2s")
		assert.True(t, a.incrementOnce("n2", "b", "0").Replayed)
		a.wantValue("n1", "kv/b/count", fmt.Sprintf(`{"n":%d}`, count))

		a.do("clock n1 +11m", "clock n2 +11m", "clock n3 +11m", "wait 2s")
		assert.False(t, a.incrementOnce("n2", "b", "0").Replayed, "after its TTL")
		a.wantValue("n1", "kv/b/count", fmt.Sprintf(`{"n":%d}`, count+1))
	})
}

func TestTxnTokenWithOtherBuckets(t *testing.T) {
	withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
		const fiveReplicas = `{"consistency":"linearizable","n":5}`
		a.createBucket("three", linearizableSettings)
		a.createBucket("five", fiveReplicas)
		require.Equal(t, http.StatusOK, a.incrementOnce("n1", "b", "key").Status)
		for _, bucket := range []string{"three", "five"} {
			assert.Contains(t, a.incrementOnce("n1", bucket, "key").Detail, "different body", bucket)
			a.wantValue("n1", "kv/"+bucket+"/count", "404 key_not_found")
		}

		a.ok("n1", http.MethodDelete, "buckets/b?drop=true", "")
		a.createBucket("b", fiveReplicas)
		assert.True(t, a.incrementOnce("n1", "b", "key").Replayed, "after a drop")
		a.wantValue("n1", "kv/b/count", "404 key_not_found")
	})
}

// The coordinator's clock is behind by more than the TTLs of the lease and of the token.
func TestTxnTTLCountsFromTheLeadersClock(t *testing.T) {
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		r.skew = -time.Hour
		lease := r.write("y", request.Value{Patch: true, Bytes: []byte(`{"n":1}`), TTL: 3 * time.Second})
		req := txn.Request{Operations: []txn.Operation{lease}, Token: &txn.Token{Name: "token"}}
		r.mustTransact(req)
		time.Sleep(2 * time.Second)
		r.want(10, 1)
		time.Sleep(time.Second)
		r.want(10, 0)
		assert.True(t, r.mustTransact(req).Replayed)
	})
}

func TestTxnIsIndexedWhenAcknowledged(t *testing.T) {
	withTxnRules(t, func(t *testing.T, r *txnRules) {
		r.ok("n1", http.MethodPatch, "buckets/b", `{"index":["n"]}`)
		r.do("wait 3s")
		wantIndexed := func(n int) {
			t.Helper()
			assert.Len(t, r.ok("n3", http.MethodGet, fmt.Sprint("kv/b?by=n&is=", n), "").Keys, 2)
		}
		req := r.increment("y", "z")
		r.coordinator.lose("release")
		r.mustTransact(req)
		wantIndexed(1)

		// The retry gets no lock but that of the token, so only its reads can complete the original.
		req.Token = &txn.Token{Name: "token"}
		r.leaveUnreleased(req)
		r.coordinator.set(func(m txnMessage) *request.Error {
			if m.key.Bucket == r.key("y").Bucket && m.kind != "read" {
				return request.Reject(api.CodeContention, "the key is busy")
			}
			return m.deliver()
		})
		assert.True(t, r.mustTransact(req).Replayed)
		wantIndexed(2)

		r.coordinator.lose("read")
		r.mustFail(req, time.Second, api.CodeQuorumTimeout, api.Unknown)
	})
}

// Slots, tokens and their tombstones are no changes for a backup, even those that a node finds at its start.
func TestTxnTokensAreNotInDigests(t *testing.T) {
	withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
		wantOneSector := func(when string) {
			a.do("wait 1s")
			in := a.s.hosts[0].running()
			id, _ := in.buckets.Resolve("b")
			digests, err := in.coordinator.Digests(t.Context(), id, 0, nil)
			require.NoError(t, err)
			used := slices.DeleteFunc(digests.Sectors, func(s api.SectorDigest) bool { return s.Digest == 0 })
			assert.Len(t, used, 1, when)
		}
		for i := range 10 {
			require.Equal(t, http.StatusOK, a.incrementOnce("n1", "b", fmt.Sprint(i)).Status)
			a.call("n1", http.MethodPost, "txn", `[{"bucket":"b","delete":"count","context":"none"}]`, "Idempotency-Key", fmt.Sprint("rejected", i))
		}
		wantOneSector("after the transactions")
		a.restart("n2")
		wantOneSector("after a restart")
		a.do("wait 21s")
		wantOneSector("after the sweep")
	})
}

// Clients take these refusals as final, and would conclude that the transaction was never applied.
func TestTxnIsReplayedWhileWritesAreRefused(t *testing.T) {
	for name, test := range map[string]struct {
		refuseWrites func(a *apiTest)
		refusal      string
	}{
		"read-only mode": {
			refuseWrites: func(a *apiTest) { a.ok("n1", http.MethodPut, "cluster/read-only", `{"reason":"maintenance"}`) },
			refusal:      "409 read_only not_applied",
		},
		"full disks": {
			refuseWrites: func(a *apiTest) { a.do("full n1", "full n2", "full n3") },
			refusal:      "507 insufficient_storage not_applied",
		},
	} {
		t.Run(name, func(t *testing.T) {
			withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
				incrementItem := func() apiResponse {
					body := `{"ClientRequestToken":"item","TransactItems":[{"Update":` + itemIncrement("count") + `}]}`
					return a.callPath("n2", http.MethodPost, "/", body, "X-Amz-Target", "DynamoDB_20120810.TransactWriteItems")
				}
				a.onTableOK("n1", "CreateTable", createTable)
				require.Equal(t, http.StatusOK, incrementItem().Status)
				require.Equal(t, http.StatusOK, a.incrementOnce("n1", "b", "old").Status)
				a.do("wait 1s")
				test.refuseWrites(a)
				a.do("wait 2s")

				assert.Equal(t, test.refusal, a.incrementOnce("n2", "b", "new").summary(), "a new transaction")
				retry := a.incrementOnce("n2", "b", "old")
				assert.True(t, retry.Replayed, retry.Body)
				itemRetry := incrementItem()
				assert.Equal(t, http.StatusOK, itemRetry.Status, itemRetry.Body)
				a.wantValue("n1", "kv/b/count", `{"n":1}`)
			})
		})
	}
}

// expireTokens commits transactions, and sets the clocks beyond the TTL of their tokens.
func (a *apiTest) expireTokens(count int) (tokens []ring.Key) {
	for i := range count {
		token := txn.Token{Name: fmt.Sprint(i)}
		require.Equal(a.t, http.StatusOK, a.incrementOnce("n1", "b", token.Name).Status)
		tokens = append(tokens, token.Key(3))
	}
	a.do("wait 1s")
	require.Equal(a.t, count, a.countStoredValues(tokens), "recorded tokens")
	a.do("clock n1 +11m", "clock n2 +11m", "clock n3 +11m")
	return tokens
}

// countStoredValues returns how many of the keys have a value in the store of n1, even an expired one.
func (a *apiTest) countStoredValues(keys []ring.Key) (count int) {
	for _, key := range keys {
		stored, _, err := a.s.hosts[0].running().store.Get(key)
		require.NoError(a.t, err)
		if stored == nil {
			continue
		}
		object, err := vclock.DecodeObject(stored)
		require.NoError(a.t, err)
		count += object.CountValues()
	}
	return count
}

func TestTxnTokenExpiresWithOneWrite(t *testing.T) {
	withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
		tokens := a.expireTokens(100)
		before := a.countWrites()
		a.do("wait 70s")
		assert.Zero(t, a.countStoredValues(tokens), "remaining tokens")
		assert.Less(t, a.countWrites()-before, int64(150), "writes")
	})
}

// Garbage collection is off, so only n1 learns of the tokens. Each node has led some of them.
func TestTxnTokenExpiryNeedsNoParticularOwner(t *testing.T) {
	withAPI(t, []string{"set collection=off", "cluster 3"}, func(t *testing.T, a *apiTest) {
		a.createBucket("b", linearizableSettings)
		tokens := a.expireTokens(30)
		a.do("crash n2", "wait 10s")
		require.Equal(t, len(tokens), a.countStoredValues(tokens), "expired tokens")
		for _, token := range tokens {
			a.s.hosts[0].running().coordinator.Linearizable().Expire(token)
		}
		a.do("wait 5s")
		assert.Zero(t, a.countStoredValues(tokens), "remaining tokens")
	})
}
