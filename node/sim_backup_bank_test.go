package node

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/internal/pacing"
)

const (
	bankAccounts = 30 // in each bucket
	bankCoins    = 4
)

var bankBuckets = []string{"a", "b", "c"}

// bankFaults each begin during one backup, last through the next, and end during a third.
var bankFaults = []struct{ begin, end string }{
	{"crash n2", "start n2"},
	{"crash n3", "start n3"},
	{"power n4", "start n4"},
	{"lose n3", "start n3"},
	{"isolate n4", "heal"},
	{"cut n1 n2", "heal"},
	{"oneway n3 n2", "heal"},
	{"slow n2 150ms", "heal"},
	{"limit 2000; start n5", "limit none"},
}

// bank moves money between accounts, and coins between buckets. A coin is a key that exists in only one of them.
type bank struct {
	*backupTest
	acknowledged atomic.Int64 // transfers
}

func (b *bank) open() {
	for _, bucket := range bankBuckets {
		b.createBucket(bucket, linearizableSettings)
	}
	for coin := range bankCoins {
		b.put(fmt.Sprint("a/coin", coin), "1")
	}
}

// transact sends one transaction, which may fail.
func (b *bank) transact(node string, random *rand.Rand) {
	order := random.Perm(len(bankBuckets))
	to, from, third := bankBuckets[order[0]], bankBuckets[order[1]], bankBuckets[order[2]]
	if random.IntN(4) == 0 {
		coin := fmt.Sprint("coin", random.IntN(bankCoins))
		const move = `[{"bucket":%q,"put":%[4]q,"value":1},{"bucket":%[2]q,"delete":%[4]q},{"bucket":%[3]q,"delete":%[4]q}]`
		b.call(node, http.MethodPost, "txn?timeout=1s", fmt.Sprintf(move, to, from, third, coin))
		return
	}
	const transfer = `[{"bucket":%q,"patch":"%d","value":{"balance":{"$add":-%[5]d}}},
		{"bucket":%[3]q,"patch":"%d","value":{"balance":{"$add":%d},"credits":{"$add":1}}}]`
	body := fmt.Sprintf(transfer, from, random.IntN(bankAccounts), to, random.IntN(bankAccounts), 1+random.IntN(1000))
	if b.call(node, http.MethodPost, "txn?timeout=1s", body).Status == http.StatusOK {
		b.acknowledged.Add(1)
	}
}

// auditBackup makes a backup while a script runs, and checks its content.
func (b *bank) auditBackup(script string, random *rand.Rand) {
	engine := bulk.Engine{Client: b.s.hosts[0].running().api.LocalClient(), Terms: bulk.APITerms}
	rest := time.Duration(50+random.IntN(300)) * time.Millisecond
	engine.Pace = func(ctx context.Context, _ time.Duration) error { return pacing.Sleep(ctx, rest) }
	acknowledged := b.acknowledged.Load()

	var result bulk.BackupResult
	var err error
	var running sync.WaitGroup
	running.Go(func() { result, err = engine.NewBackup(b.location, b.options).Run(b.t.Context()) })
	time.Sleep(time.Duration(random.IntN(2000)) * time.Millisecond)
	b.do(strings.Split(script, "; ")...)
	running.Wait()
	require.NoError(b.t, err, script)
	assert.Empty(b.t, result.Backup.Warnings(), script)

	var balance, credits int64
	coins := map[string]int{}
	for path, values := range b.valuesOf(b.location, result) {
		if _, key, _ := strings.Cut(path, "/"); strings.HasPrefix(key, "coin") {
			coins[key]++
			continue
		}
		var account struct{ Balance, Credits int64 }
		require.NoError(b.t, json.Unmarshal(values[0].Data, &account))
		balance += account.Balance
		credits += account.Credits
	}
	assert.Zero(b.t, balance, "the sum of the balances, with %s", script)
	assert.GreaterOrEqual(b.t, credits, acknowledged, "transfers, with %s", script)
	for coin := range bankCoins {
		assert.Equal(b.t, 1, coins[fmt.Sprint("coin", coin)], "copies of coin %d, with %s", coin, script)
	}
}

// Backups with default options hold all or nothing of each transaction, and all that were acknowledged before.
func TestBankBackups(t *testing.T) {
	t.Parallel()
	first, count := seedRange(1)
	for seed := first; seed < first+count; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			withBackups(t, "cluster 4 spare=1", func(t *testing.T, test *backupTest) {
				b := &bank{backupTest: test}
				b.open()
				ctx, stop := context.WithCancel(t.Context())
				var clients sync.WaitGroup
				defer clients.Wait()
				defer stop()
				for i, node := range nodeNames(4) {
					random := rand.New(rand.NewPCG(seed, uint64(i+1)))
					clients.Go(func() {
						for pacing.Sleep(ctx, time.Duration(random.IntN(300))*time.Millisecond) == nil {
							b.transact(node, random)
						}
					})
				}

				random := rand.New(rand.NewPCG(seed, 0))
				fault := bankFaults[seed%uint64(len(bankFaults))]
				for _, script := range []string{fault.begin, "wait 1ms", fault.end} {
					b.auditBackup(script, random)
				}
				assert.Positive(t, b.acknowledged.Load())
			})
		})
	}
}
