//go:build system

package faults

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/inspect"
)

// F26: a node's directory is restored from an old copy. The node detects this, takes a new
// incarnation, and does not count in read quorums until it has synced with every other owner, so no
// quorum read misses the data it has lost. It recovers automatically, and keys that were deleted
// and garbage collected in the meantime stay deleted.
func TestRestoredCopyOfADataDirectory(t *testing.T) {
	t.Parallel()
	for _, how := range []struct {
		name string
		end  func(c *cluster, p *proc.Process)
	}{
		{"stopped", (*cluster).stop},
		{"killed", func(c *cluster, p *proc.Process) { c.kill(p) }},
	} {
		t.Run(how.name, func(t *testing.T) {
			t.Parallel()
			testSilentLoss(t, func(c *cluster, victim *proc.Process, write func()) {
				how.end(c, victim)
				old := c.copyDataDir(victim)
				c.restart(victim)
				c.awaitAllAlive(readyTime)
				write()
				how.end(c, victim)
				c.restoreDataDir(victim, old)
			})
		})
	}
}

// F33: bits flip throughout the journal of a killed node. That looks like the torn tail left by a
// power failure, but the node knows how far the journal was synced.
func TestCorruptJournalAfterKillIsALoss(t *testing.T) {
	t.Parallel()
	testSilentLoss(t, func(c *cluster, victim *proc.Process, write func()) {
		write()
		c.kill(victim)
		c.must(edit("*.log", func(b []byte) []byte {
			// Without the records of its start, the node would notice the loss.
			b[1000] ^= 0x10
			// The start of each later block is damaged too, so that no sync record survives.
			for i := 32 << 10; i < len(b); i += 32 << 10 {
				b[i] ^= 0x10
			}
			return b
		})(victim.Data))
	})
}

// testSilentLoss calls lose to remove acknowledged writes from one replica. It then stops the only
// other replica that has them, and reads from the damaged replica and one that never had them.
// These reads must not return "not found". Once all nodes are up, every key is found
// and the replicas converge without read repair.
func testSilentLoss(t *testing.T, lose func(c *cluster, victim *proc.Process, write func())) {
	c := loopback(t, 3)
	c.start()
	first, behind, victim := c.nodes[0], c.nodes[1], c.nodes[2]
	l := c.newLoad(func(config *verify.Config) {
		config.Bucket = loadBucket
		config.Pace = 10 * time.Millisecond
	})
	l.begin()
	c.awaitWrites(l, 100)
	l.end()
	c.awaitAllAlive(readyTime)
	gone := numbered("gone", 30)
	for _, key := range gone {
		c.put(c.clientFor(first), key, key, client.Options{W: "all"})
	}
	var keys []string
	var before string
	lose(c, victim, func() {
		for _, key := range gone {
			c.remove(c.clientFor(first), key, client.Options{W: "all"})
		}
		t.Logf("%d objects collected", c.awaitCollected()) // so that only garbage collection marks remain of them
		c.kill(behind)
		keys = c.writeKeys("late", 100)
		before = c.nodeStatus(victim).Incarnation
	})
	c.kill(first)
	for _, p := range []*proc.Process{behind, victim} {
		c.must(p.Start())
	}
	absent, right, refused := c.countReadResults(keys, behind, victim)
	t.Logf("without the third replica %d of %d acknowledged writes are found, %d reads are refused, %d told not to be there", right, len(keys), refused, absent)
	if absent > 0 {
		t.Errorf("acknowledged writes reported absent: got %d of %d, want 0", absent, len(keys))
	}
	if refused == 0 {
		t.Error("no read was refused: nothing was tested")
	}
	c.must(first.Start())
	t.Logf("equal %v after all are back", c.awaitInSync(repairTime).Round(time.Millisecond))
	c.ready(c.nodes...)
	c.awaitAllAlive(readyTime)
	if after := c.nodeStatus(victim).Incarnation; after == before {
		t.Errorf("%s counts on as incarnation %s with less than it held", victim.Name, after)
	}
	c.checkValues(keys, "")
	c.checkNotFound(gone)
	l.begin()
	c.awaitWrites(l, 100)
	l.mustPass()
}

// countReadResults reads keys at strict quorum through two connected nodes, and counts the results.
// A wrong value fails the test.
func (c *cluster) countReadResults(keys []string, nodes ...*proc.Process) (absent, right, refused int) {
	c.t.Helper()
	for _, p := range nodes { // each accepts the other's writes, even while recovering
		c.put(c.clientFor(p), "asked-"+p.Name, p.Name, client.Options{W: "2", Context: client.NoContext})
	}
	for i, key := range keys {
		one := c.clientFor(nodes[i%len(nodes)])
		object, err := one.With(client.Options{R: "quorum"}).Get(c.t.Context(), loadBucket, key)
		switch {
		case err == nil && len(object.Values) == 0:
			absent++
		case err != nil:
			refused++
		case len(object.Values) != 1 || string(object.Values[0].Data) != key:
			c.t.Errorf("%s: %s", key, object.Raw)
		default:
			right++
		}
	}
	return absent, right, refused
}

// F30: one replica's database is silently rolled back with its identity intact, as by a volume
// snapshot. The replicas converge within a minute without read repair, and later exchanges transfer
// only Merkle roots.
func TestSilentDivergenceHeals(t *testing.T) {
	t.Parallel()
	c := loopback(t, 3)
	c.enableRepair("anti-entropy")
	c.start()
	victim := c.nodes[2]
	db := filepath.Join(victim.Data, "db")
	c.fill("before", "dw=0", 1000, c.nodes...)
	c.kill(victim)
	older := filepath.Join(t.TempDir(), "db")
	c.must(os.CopyFS(older, os.DirFS(db)))
	c.restart(victim)
	c.awaitAllAlive(readyTime)
	c.fill("after", "dw=0&w=all", 1000, c.nodes...)
	held := c.nodeStatus(victim).Keys
	c.kill(victim)
	c.must(os.RemoveAll(db))
	c.must(os.CopyFS(db, os.DirFS(older)))
	c.must(victim.Start())
	t.Logf("equal %v after the start", c.awaitInSync(repairTime).Round(time.Millisecond))
	c.ready(victim)
	if got := c.nodeStatus(victim).Keys; got != held {
		t.Errorf("%s holds %d keys, before %d", victim.Name, got, held)
	}
	// This counts only the exchanges that the victim started. In the others, the peers count what
	// they sent.
	moved := c.nodeStatus(victim).Repair.ObjectsReceived
	for _, p := range c.nodes[:2] {
		moved += c.nodeStatus(p).Repair.ObjectsSent
	}
	if moved < 900 {
		t.Errorf("%d objects were transferred to %s, want at least 900", moved, victim.Name)
	}
	c.checkOnlyRootsExchanged()
}

// checkOnlyRootsExchanged checks that anti-entropy keeps running between replicas that are in sync,
// and transfers only Merkle roots.
func (c *cluster) checkOnlyRootsExchanged() {
	c.t.Helper()
	for _, p := range c.nodes {
		before := c.nodeStatus(p).Repair
		c.until(repairTime, func(ctx context.Context) error {
			a, err := inspect.Ask(ctx, adminAPI(p), admin.NodeStatusWithPartitions)
			if err == nil && a.Repair.Exchanges < before.Exchanges+2 {
				err = fmt.Errorf("%s has made %d exchanges", p.Name, a.Repair.Exchanges-before.Exchanges)
			}
			return err
		})
		after := c.nodeStatus(p).Repair
		count := after.Exchanges - before.Exchanges
		bytes := (after.Bytes - before.Bytes) / count
		c.t.Logf("%s: %d exchanges of %d bytes each", p.Name, count, bytes)
		if moved := after.ObjectsSent + after.ObjectsReceived - before.ObjectsSent - before.ObjectsReceived; moved > 0 {
			c.t.Errorf("%s moved %d objects between replicas that are equal, want 0", p.Name, moved)
		}
		if bytes > 32<<10 {
			c.t.Errorf("%s: an exchange between equal replicas takes %d bytes, want the roots of 256 trees", p.Name, bytes)
		}
	}
}
