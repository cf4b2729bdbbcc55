//go:build system && linux

package perf

import (
	"encoding/hex"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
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

// TestIncrementalBackup compares the nodes' CPU time for a backup after 100 scattered changes with that
// for the first backup. It measures both a client, such as "rondo backup", and a job of the cluster.
func TestIncrementalBackup(t *testing.T) {
	jobLocation := t.TempDir()
	nodes := startCluster(t, 3, func(all []*proc.Process) error {
		for _, p := range all {
			p.Args = append(p.Args, "--backup-to", jobLocation)
		}
		return nil
	})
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
	byJob := func() {
		job, err := admin.StartBackup(t.Context(), c, api.BackupRequest{})
		for err == nil && !job.State.IsFinal() {
			time.Sleep(100 * time.Millisecond)
			job, err = admin.Job(t.Context(), c, job.ID)
		}
		require.NoError(t, err)
		require.Equal(t, api.JobSucceeded, job.State, job.Error)
	}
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
