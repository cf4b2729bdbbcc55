//go:build system && linux

package perf

import (
	"context"
	"encoding/hex"
	"flag"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/cluster/bulk"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
)

var backupKeys = flag.Int("backup-keys", 400_000, "number of keys in TestIncrementalBackup; a multiple of 500")

func startClusterWithBackups(t *testing.T) []*proc.Process {
	location := t.TempDir()
	return startCluster(t, 3, func(all []*proc.Process) error {
		for _, p := range all {
			p.Args = append(p.Args, "--backup-to", location)
		}
		return nil
	})
}

func runBackupJob(t *testing.T, c *client.Client) {
	job, err := admin.StartBackup(t.Context(), c, api.BackupRequest{})
	for err == nil && !job.State.IsFinal() {
		time.Sleep(100 * time.Millisecond)
		job, err = admin.Job(t.Context(), c, job.ID)
	}
	require.NoError(t, err)
	require.Equal(t, api.JobSucceeded, job.State, job.Error)
}

// TestIncrementalBackup compares the nodes' CPU time for a backup after 100 scattered changes with that
// for the first backup. It measures both a client, such as "rondo backup", and a job of the cluster.
func TestIncrementalBackup(t *testing.T) {
	nodes := startClusterWithBackups(t)
	send := connect(t, nodes[0])
	random := rand.NewChaCha8([32]byte{})
	put := func(keys []int) {
		var operations []string
		value := make([]byte, 512)
		for _, key := range keys {
			_, _ = random.Read(value) // never fails
			operations = append(operations, fmt.Sprintf(`{"put":"key%07d","value":%q}`, key, hex.EncodeToString(value)))
		}
		send("POST", "/v1/kv/b?w=all&timeout=1m", "["+strings.Join(operations, ",")+"]")
	}
	all := rand.Perm(*backupKeys)
	for from := 0; from < len(all); from += 500 {
		put(all[from : from+500])
	}
	for _, node := range nodes {
		settle(t, node)
	}

	c, err := client.New(client.Config{Nodes: []string{nodes[0].URL()}})
	require.NoError(t, err)
	defer c.Close()
	location := store.Dir(t.TempDir())
	byClient := func() {
		operation := bulk.Engine{Client: c, Terms: bulk.APITerms}.NewBackup(location, bulk.BackupOptions{})
		result, err := operation.Run(t.Context())
		require.NoError(t, err)
		require.EqualValues(t, len(all), result.Backup.Keys)
		t.Logf("read %d keys, wrote %d bytes", result.Backup.Keys-result.Backup.InheritedKeys, operation.Progress().WrittenBytes)
	}
	byJob := func() { runBackupJob(t, c) }
	cost := func(backUp func()) time.Duration {
		before := cpu(t, nodes...)
		backUp()
		used := cpu(t, nodes...) - before
		t.Logf("node CPU: %v", used)
		return used
	}

	firstByClient := cost(byClient)
	firstByJob := cost(byJob)
	ofClient := &row{name: "node CPU of a backup after 100 changes / of the first, by a client"}
	ofJob := &row{name: "the same, by a job"}
	for range *rounds {
		put(rand.Perm(len(all))[:100])
		ofClient.ratios = append(ofClient.ratios, quotient(cost(byClient), firstByClient))
		ofJob.ratios = append(ofJob.ratios, quotient(cost(byJob), firstByJob))
	}
	var b strings.Builder
	printRows(&b, "figure", []*row{ofClient, ofJob})
	t.Log(b.String())
}

// TestTransfersDuringBackup prints the rate of transfers between 100,000 accounts during a backup job, over
// that just before. The target is at least 0.8. The clients saturate the processors.
func TestTransfersDuringBackup(t *testing.T) {
	const accounts, callers, window = 100_000, 16, 4 * time.Second
	nodes := startClusterWithBackups(t)
	send := connect(t, nodes[0])
	send("PUT", "/v1/buckets/bank", `{"consistency":"linearizable"}`)
	for from := 0; from < accounts; from += 500 {
		var operations []string
		for account := from; account < from+500; account++ {
			operations = append(operations, fmt.Sprintf(`{"put":"%d","value":{"balance":100}}`, account))
		}
		send("POST", "/v1/kv/bank?timeout=1m", "["+strings.Join(operations, ",")+"]")
	}
	c, err := client.New(client.Config{Nodes: []string{nodes[0].URL(), nodes[1].URL(), nodes[2].URL()}})
	require.NoError(t, err)
	defer c.Close()

	add := func(account, amount int) api.TxnOperation {
		patch := api.Value{Data: fmt.Appendf(nil, `{"balance":{"$add":%d}}`, amount)}
		return api.TxnOperation{Action: api.TxnPatch, Bucket: "bank", Key: api.Key(strconv.Itoa(account % accounts)), Value: patch}
	}
	var commits atomic.Int64
	var group sync.WaitGroup
	defer group.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for range callers {
		group.Go(func() {
			for ctx.Err() == nil {
				from := rand.IntN(accounts)
				if _, err := c.Commit(ctx, []api.TxnOperation{add(from, -1), add(from+1+rand.IntN(accounts-1), 1)}); err == nil {
					commits.Add(1)
				}
			}
		})
	}
	rateDuring := func(name string, work func()) float64 {
		began := time.Now()
		commits.Store(0)
		work()
		rate := float64(commits.Load()) / time.Since(began).Seconds()
		t.Logf("%s: %.0f transfers per second for %.1f s", name, rate, time.Since(began).Seconds())
		return rate
	}

	during := &row{name: "transfers per second during a backup / before it"}
	after := &row{name: "the same, in the 20 s after it, while the records are swept"}
	time.Sleep(window)
	for range *rounds {
		before := rateDuring("before", func() { time.Sleep(window) })
		during.ratios = append(during.ratios, rateDuring("backup", func() { runBackupJob(t, c) })/before)
		after.ratios = append(after.ratios, rateDuring("after", func() { time.Sleep(20 * time.Second) })/before)
	}
	var b strings.Builder
	printRows(&b, "figure", []*row{during, after})
	t.Log(b.String())
}
