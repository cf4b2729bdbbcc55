//go:build system

package e2e

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/inspect"
)

// Limits on the cost of an anti-entropy exchange, summed over both peers.
const (
	rootsOnly  = 64 << 10 // bytes if nothing differs: the roots of all trees, in both directions
	perKey     = 4 << 10  // bytes per differing object, including its share of the tree
	perKeyRead = 64       // objects listed per differing object: those in the same leaf, twice
)

// The cost of anti-entropy is proportional to the difference, not to the data size. If nothing
// differs, only the Merkle roots are compared. A restarted node loads its trees without scanning
// its objects. The test uses 10,000 keys of 100 bytes, or a million with RONDO_EFFORT=nightly.
func TestExchangeCost(t *testing.T) {
	t.Parallel()
	keys := effort.PickNightly(10_000, 1_000_000)
	nodes := startCluster(t, 3, "--repair", "none") // repair runs only when the test requests it
	away, rest := nodes[2], nodes[:2]
	pages := adminAPIs(nodes...)
	took := write(t, "key", "dw=0", keys, nodes...)
	t.Logf("%d keys written in %v", keys, took.Round(time.Millisecond))
	for i := range pages { // wait for writes that reached a replica late to be resent
		_, err := repair(t.Context(), pages[i])
		require.NoError(t, err)
	}
	require.NoError(t, inspect.Equal(t.Context(), pages))
	var table strings.Builder
	fmt.Fprintf(&table, "\n| keys that differ, of %d | bytes, both ways | objects listed | objects moved | seconds |\n|---|---|---|---|---|\n", keys)
	base := int64(0)
	for _, differing := range []int{0, 10, 1000, effort.PickNightly(2_000, 100_000)} {
		if differing > 0 {
			away.drain()
			awaitAliveCount(t, 2, rest...)
			write(t, "key", "dw=0", differing, rest...)
			away.start()
			away.waitReady(30 * time.Second)
			awaitAliveCount(t, 3, nodes...)
			if err := inspect.Equal(t.Context(), pages); err == nil {
				t.Fatalf("nothing differs after %d keys were changed", differing)
			}
		}
		p, err := repair(t.Context(), pages[2])
		require.NoError(t, err)
		assert.NoError(t, inspect.Equal(t.Context(), pages), "after a repair of %d differing keys", differing)
		fmt.Fprintf(&table, "| %d | %d | %d | %d | %.3f |\n", differing, p.Bytes, p.Read, p.Sent+p.Received, p.Seconds)
		switch {
		case differing == 0:
			base = p.Bytes
			assert.LessOrEqual(t, p.Bytes, int64(rootsOnly), "a repair with nothing different")
			assert.LessOrEqual(t, p.Read+p.Sent+p.Received, int64(0), "a repair with nothing different")
			assert.LessOrEqual(t, p.Different, 0, "a repair with nothing different")
		case p.Bytes-base > int64(differing)*perKey:
			t.Errorf("%d differing keys cost %d bytes, want %d at most", differing, p.Bytes-base, differing*perKey)
		case p.Read > int64(differing)*perKeyRead:
			t.Errorf("%d differing keys had %d objects listed, want %d at most", differing, p.Read, differing*perKeyRead)
		case p.Received < int64(differing) || p.Sent+p.Received > 3*int64(differing):
			t.Errorf("%d differing keys: %d objects sent, %d received", differing, p.Sent, p.Received)
		}
	}
	t.Log(table.String())
	restartWithoutScan(t, away, pages[2])
}

// repair makes a node compare all its partitions with their other owners, and returns the final
// progress report. It fails unless that report says that all replicas are in sync.
func repair(ctx context.Context, n inspect.Node) (api.RepairProgress, error) {
	last, err := inspect.Ask(ctx, n,
		func(ctx context.Context, c *client.Client) (api.RepairProgress, error) {
			return admin.Repair(ctx, c, -1, func(api.RepairProgress) {})
		})
	if err == nil && !last.OK {
		err = fmt.Errorf("the repair by %s ended with %+v", n.Name, last)
	}
	return last, err
}

// restartWithoutScan restarts a node with anti-entropy enabled, and checks that it becomes ready
// and completes an exchange with every peer without scanning its objects.
func restartWithoutScan(t *testing.T, p *process, page inspect.Node) {
	t.Helper()
	p.drain()
	held := int64(0)
	err := filepath.WalkDir(filepath.Join(p.Data, "db"),
		func(_ string, d fs.DirEntry, err error) error {
			if err == nil && d.Type().IsRegular() {
				var info fs.FileInfo
				info, err = d.Info()
				if err == nil {
					held += info.Size()
				}
			}
			return err
		})
	require.NoError(t, err)
	p.Args = []string{"--repair", "anti-entropy"}
	began := time.Now()
	p.start()
	p.waitReady(30 * time.Second)
	ready := time.Since(began)
	compared := eventually(t, time.Minute, func(ctx context.Context) error {
		a, err := inspect.Ask(ctx, page, admin.NodeStatusWithPartitions)
		if err == nil && (a.Repair.Exchanges < 2 || a.Repair.NeverInSync > 0) {
			err = fmt.Errorf("%d exchanges, %d partitions not compared yet", a.Repair.Exchanges, a.Repair.NeverInSync)
		}
		return err
	})
	m, err := page.Metrics(t.Context())
	require.NoError(t, err)
	read := bytesRead(t, p.PID())
	t.Logf("ready %v after the start, every partition compared with both others %v later: %d objects verified, %.0f read from the store; %d KiB read of %d KiB on disk",
		ready.Round(time.Millisecond), compared.Round(time.Millisecond),
		int(m.Sum("rondo_scrubbed_objects_total")), m.Sum("rondo_store_gets_total"), read>>10,
		held>>10)
	if m.Sum("rondo_scrubbed_objects_total") > 0 {
		t.Errorf("%v objects were verified for the first exchange, want 0", m.Sum("rondo_scrubbed_objects_total"))
	}
	if effort.AtLeast(effort.Nightly) && read > held/2 { // with less data, journal replay dominates the bytes read
		t.Errorf("bytes read: got %d, want at most half of the %d on disk (no object scan)", read, held)
	}
}

// bytesRead is how much a process has read from files and sockets.
func bytesRead(t *testing.T, pid int) int64 {
	t.Helper()
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	require.NoError(t, err)
	_, rest, _ := strings.Cut(string(b), "rchar: ")
	line, _, _ := strings.Cut(rest, "\n")
	n, err := strconv.ParseInt(line, 10, 64)
	require.NoError(t, err, "read /proc/%d/io", pid)
	return n
}
