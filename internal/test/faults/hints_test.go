//go:build system

package faults

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	generator "github.com/rondodb/rondo/cmd/rondo/lab/load"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/inspect"
)

// fill writes count keys of 100 bytes through these nodes as fast as possible. Every write must be
// acknowledged.
func (c *cluster) fill(prefix, query string, count int, through ...*proc.Process) {
	c.t.Helper()
	config := generator.Config{
		Bucket: loadBucket, Prefix: prefix, Connections: 16, Keys: count, ValueSize: 100,
		// Only the loading phase is needed, not the measurement that follows it.
		Query: query, Load: true, Duration: time.Millisecond, Warmup: -1,
	}
	for _, p := range through {
		config.Nodes = append(config.Nodes, p.URL())
	}
	result, err := generator.Run(c.t.Context(), config)
	c.must(err)
	if failed := result.All.Failed(); failed > 0 {
		c.t.Errorf("failed writes: got %d, want 0: %v", failed, result.All.Errors)
	}
}

// F19: an owner is killed, keys are changed and deleted, and it restarts. Hinted handoff alone
// brings it up to date, without read repair, and delivers nothing while it is paused.
// internal/test/e2e.TestHintsDeliverEverything does the same with 100,000 keys.
func TestHintsReachAnOwnerThatWasAway(t *testing.T) {
	t.Parallel()
	c := loopback(t, 3)
	c.enableRepair("hints")
	c.start()
	away, rest := c.nodes[2], c.nodes[:2]
	one := c.clientFor(rest[0])
	gone := numbered("gone", 50)
	for _, key := range gone {
		c.put(one, key, key, client.Options{W: "all"})
	}
	c.kill(away)
	c.awaitDead([]*proc.Process{away}, rest)
	c.fill("key", "dw=0", 2000, rest...)
	for _, key := range gone {
		c.remove(one, key, client.Options{})
	}
	for _, p := range rest {
		c.pauseHints(p, true)
	}
	c.until(readyTime, func(ctx context.Context) error {
		kept := 0
		for _, p := range rest {
			h, err := inspect.Ask(ctx, adminAPI(p), admin.Hints)
			if err != nil {
				return err
			}
			hints, _ := inspect.CountHints(h)
			kept += hints
		}
		if kept < 2050 {
			return fmt.Errorf("%d hints are kept, want one for each of 2,050 keys", kept)
		}
		return nil
	})
	c.restart(away)
	c.awaitAllAlive(readyTime)
	c.sleep(2 * time.Second)
	if got := c.nodeStatus(away).Keys; got > 100 {
		t.Errorf("%s holds %d keys although delivery is paused, want at most 100", away.Name, got)
	}
	for _, p := range rest {
		c.pauseHints(p, false)
	}
	took := c.awaitHintsDelivered(repairTime)
	c.awaitInSync(repairTime)
	t.Logf("2,050 hints delivered %v after delivery was let go on", took.Round(time.Millisecond))
	c.checkOnAllOwners(gone, 0)
	c.checkOnAllOwners([]string{"key000000000000", "key000000001999"}, 1)
}

// F5, F19: during hinted handoff the target is killed repeatedly, and the nodes that store the
// hints are killed once. Every hint still arrives, because it is deleted only after the target has
// it on disk.
func TestKillsWhileHintsAreDelivered(t *testing.T) {
	t.Parallel()
	c := loopback(t, 3)
	c.enableRepair("hints")
	c.start()
	away, rest := c.nodes[2], c.nodes[:2]
	c.kill(away)
	c.awaitDead(c.nodes[2:], rest)
	c.fill("key", "dw=0", 30_000, rest...)
	kept := func() (count int) {
		for _, p := range rest {
			h, err := inspect.Ask(t.Context(), adminAPI(p), admin.Hints)
			c.must(err)
			hints, _ := inspect.CountHints(h)
			count += hints
		}
		return count
	}
	left := kept()
	for round := range 4 {
		c.must(away.Start())
		c.until(readyTime, func(context.Context) error {
			if now := kept(); now < left {
				left = now
				return nil
			}
			return errors.New("nothing is delivered")
		})
		if round == 3 {
			c.kill(rest...)
			c.kill(away)
			c.restart(c.nodes...)
			break
		}
		c.kill(away)
		left = kept()
		t.Logf("%s is killed with %d hints left", away.Name, left)
	}
	c.awaitAllAlive(readyTime)
	c.awaitHintsDelivered(repairTime)
	c.awaitInSync(repairTime)
	if got := c.nodeStatus(away).Keys; got != 30_000 {
		t.Errorf("%s holds %d keys, want 30,000", away.Name, got)
	}
}

// F20: while two owners are down, writes are stored by the third owner and two fallback replicas.
// The fallback replicas lose their disks before handoff. Anti-entropy still syncs the owners, and
// rebuilds the two wiped nodes. For keys that both wiped nodes own, a majority of the replicas is
// lost, so the operator must accept the possible loss.
func TestFallbackReplicasLoseTheirDisks(t *testing.T) {
	t.Parallel()
	c := loopback(t, 5)
	c.enableRepair("anti-entropy") // hints are stored, but not delivered
	c.start()
	left, fallbacks, down := c.nodes[0], c.nodes[1:3], c.nodes[3:]
	keys := c.keysOwnedBy("kept", 40, left, down[0], down[1])
	c.kill(down...)
	c.awaitDead(down, c.nodes[:3])
	one := c.clientFor(fallbacks[0])
	for _, key := range keys {
		if got := c.put(one, key, key, client.Options{W: "2", Sloppy: new(true)}).
			Receipt; got.Fallbacks < 1 {
			t.Fatalf("receipt of %s: got %+v, want at least 1 fallback", key, got)
		}
	}
	c.kill(fallbacks...)
	for _, p := range fallbacks {
		c.must(os.RemoveAll(filepath.Join(p.Data, "db")))
	}
	c.restart(down...)
	for _, p := range fallbacks {
		c.must(p.Start())
	}
	c.awaitAllAlive(readyTime)
	for _, p := range fallbacks {
		for _, l := range c.nodeStatus(p).Losses {
			_, err := admin.AcceptLoss(t.Context(), c.clientFor(p), l)
			c.must(err)
		}
	}
	t.Logf("all owners are equal %v after all are back", c.awaitInSync(repairTime).Round(time.Millisecond))
	c.checkOnAllOwners(keys, 1)
	c.checkValues(keys, "")
	c.ready(fallbacks...)
}

// F22: hints exceed their size limit. Writes continue, the partitions with dropped hints are
// reported as divergent, and anti-entropy repairs them.
func TestHintsBeyondTheirLimit(t *testing.T) {
	t.Parallel()
	c := loopback(t, 3)
	c.flags("--hint-limit", "64KiB")
	c.start()
	away, rest := c.nodes[2], c.nodes[:2]
	c.kill(away)
	c.awaitDead([]*proc.Process{away}, rest)
	c.fill("many", "dw=0", 20_000, rest...) // each of them is acknowledged
	divergent, kept := 0, int64(0)
	for _, p := range rest {
		h, err := inspect.Ask(t.Context(), adminAPI(p), admin.Hints)
		c.must(err)
		_, dropped := inspect.CountHints(h)
		divergent += dropped
		for _, to := range h.Targets {
			kept = max(kept, to.Bytes)
		}
	}
	t.Logf("at most %d bytes of hints on one node, %d partitions marked as divergent", kept, divergent)
	if divergent == 0 {
		t.Error("nothing is marked as divergent: hints were dropped in silence, or none were")
	}
	if kept > 80<<10 {
		t.Errorf("hints for one node with a limit of 64 KiB: got %d bytes, want at most 80 KiB", kept)
	}
	c.restart(away)
	c.awaitAllAlive(readyTime)
	t.Logf("equal after %v", c.awaitInSync(repairTime).Round(time.Millisecond))
	c.awaitHintsDelivered(repairTime)
}

// F18, F19: an owner that is only paused is in sync again after it resumes.
func TestPausedOwnerCatchesUp(t *testing.T) {
	t.Parallel()
	c := loopback(t, 3)
	l, _ := c.underLoad(time.Second)
	c.must(c.nodes[2].Pause())
	l.note("n3 stands still")
	c.sleep(15 * time.Second)
	c.must(c.nodes[2].Resume())
	l.end()
	t.Logf("equal %v after it goes on", c.awaitInSync(repairTime).Round(time.Millisecond))
	c.awaitHintsDelivered(repairTime)
	l.mustPass()
}

// problemOf returns err as an API error, and fails the test if it is not one.
func (c *cluster) problemOf(err error) *client.Error {
	c.t.Helper()
	var problem *client.Error
	require.ErrorAs(c.t, err, &problem)
	require.NotZero(c.t, problem.Status, "no node has responded: %v", err)
	return problem
}
