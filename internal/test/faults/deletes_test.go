//go:build system

package faults

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/inspect"
)

// backup is a copy of a stopped node's data directory.
type backup struct{ dir string }

// copyDataDir makes a backup of a node that is down.
func (c *cluster) copyDataDir(p *proc.Process) backup {
	c.t.Helper()
	b := backup{filepath.Join(c.t.TempDir(), p.Name)}
	c.must(os.CopyFS(b.dir, os.DirFS(p.Data)))
	return b
}

// restoreDataDir replaces the data directory of a stopped node with a backup. It does not matter
// which of the two was copied and which was moved: neither is the original directory.
func (c *cluster) restoreDataDir(p *proc.Process, b backup) {
	c.t.Helper()
	c.must(os.RemoveAll(p.Data))
	c.must(os.CopyFS(p.Data, os.DirFS(b.dir)))
}

// awaitGCBlocker waits until one of nodes reports that by blocks garbage collection, and returns
// that report. It fails the test if a tombstone is collected first.
func (c *cluster) awaitGCBlocker(by *proc.Process, nodes ...*proc.Process) string {
	c.t.Helper()
	var blocker string
	c.until(collectTime, func(ctx context.Context) error {
		var seen []string
		for _, p := range nodes {
			t, err := inspect.Ask(ctx, adminAPI(p), admin.TombstoneStatus)
			if err != nil {
				return err
			}
			if t.Collected > 0 {
				c.t.Fatalf("%s has collected %d tombstones while %s is away, want 0", p.Name, t.Collected, by.Name)
			}
			blocker = t.BlockedBy
			if t.Waiting > 0 && strings.Contains(blocker, by.Name) {
				return nil
			}
			seen = append(seen, fmt.Sprintf("%s: %d wait, %q", p.Name, t.Waiting, t.BlockedBy))
		}
		return fmt.Errorf("no node names %s as what stops it: %v", by.Name, seen)
	})
	return blocker
}

// F24: keys are deleted while an owner is down for longer than any garbage collection timeout. No
// tombstone is collected, and the status says why. When the owner returns, no key is resurrected,
// and the tombstones are then collected.
func TestDeletesWhileAnOwnerIsAway(t *testing.T) {
	t.Parallel()
	c := loopback(t, 3)
	c.start()
	away, rest := c.nodes[2], c.nodes[:2]
	one := c.clientFor(rest[0])
	deleted, kept := numbered("deleted", 100), numbered("kept", 50)
	for _, key := range append(numbered("deleted", 100), kept...) {
		c.put(one, key, key, client.Options{W: "all"})
	}
	c.kill(away)
	c.awaitDead([]*proc.Process{away}, rest)
	for _, key := range deleted {
		c.remove(one, key, client.Options{})
	}
	t.Logf("collection is blocked: %s", c.awaitGCBlocker(away, rest...))
	c.restart(away)
	c.awaitInSync(repairTime)
	c.checkNoValues(deleted)
	c.checkNotFound(deleted)
	began := time.Now()
	count := c.awaitCollected()
	t.Logf("%d objects collected %v after all were equal", count, time.Since(began).Round(time.Second))
	// The counter omits the tombstones that anti-entropy removes first, so only the replicas show them all.
	assert.Positive(t, count, "collected objects")
	c.checkCollected(deleted)
	c.checkNotFound(deleted)
	c.checkValues(kept, "")
}

// F23, F25: a fallback replica stores hints for a write and a delete. Its directory is copied, it
// delivers the hints, and the keys are then deleted and garbage collected, or rewritten. Much later
// the copy is restored and delivers the hints again. The deleted key stays deleted, and the
// rewritten key survives the late tombstone. Restoring an old copy of an owner resurrects nothing
// either.
func TestRestoredCopyResurrectsNothing(t *testing.T) {
	t.Parallel()
	c := loopback(t, 4)
	c.start()
	away, owner, fallback := c.nodes[0], c.nodes[2], c.nodes[3]
	late := c.keysOwnedBy("late", 20, c.nodes[:3]...)
	again := c.keysOwnedBy("again", 20, c.nodes[:3]...)
	old := c.keysOwnedBy("old", 20, c.nodes[:3]...)
	one := c.clientFor(c.nodes[1])
	for _, key := range append(append([]string{}, again...), old...) {
		c.put(one, key, "first", client.Options{W: "all"})
	}
	c.kill(away)
	c.awaitDead(c.nodes[:1], c.nodes[1:])
	for _, key := range late {
		if got := c.put(one, key, "first", client.Options{W: "all", Sloppy: new(true)}).
			Receipt; got.Fallbacks != 1 {
			t.Fatalf("%s is acknowledged as %+v, want one fallback", key, got)
		}
	}
	for _, key := range again {
		c.remove(one, key, client.Options{W: "all", Sloppy: new(true)})
	}
	c.kill(fallback, owner)
	hints, data := c.copyDataDir(fallback), c.copyDataDir(owner)
	c.restart(fallback, owner, away)
	c.awaitAllAlive(readyTime)
	c.awaitHintsDelivered(repairTime)
	for _, key := range append(append([]string{}, late...), old...) {
		c.remove(one, key, client.Options{W: "all"})
	}
	t.Logf("%d objects collected", c.awaitCollected())
	c.checkCollected(late)
	c.checkCollected(again)
	for _, key := range again {
		c.put(one, key, "second", client.Options{W: "all"})
	}

	c.kill(fallback)
	c.restoreDataDir(fallback, hints)
	c.restart(fallback)
	c.awaitHintsDelivered(repairTime)
	m, err := adminAPI(fallback).Metrics(t.Context())
	c.must(err)
	if got := m.Sum("rondo_hints_delivered_total"); got < float64(len(late)+len(again)) {
		t.Errorf("the copy of %s came back with %v hints, want %d", fallback.Name, got, len(late)+len(again))
	}
	c.kill(owner)
	c.restoreDataDir(owner, data)
	c.must(owner.Start())
	c.awaitInSync(repairTime)
	c.checkNotFound(late)
	c.checkNotFound(old)
	c.checkValues(again, "second")
	c.awaitCollected()
	c.checkCollected(late)
	c.checkCollected(old)
	c.checkOnAllOwners(again, 1)
	c.ready(owner)
}

// Values expire at the same moment on every node, including for r=1 reads and listings. An owner
// that was down when they expired does not resurrect them, and they are garbage collected like
// tombstones.
func TestExpiryWhileAnOwnerIsAway(t *testing.T) {
	t.Parallel()
	c := loopback(t, 3)
	c.start()
	away, rest := c.nodes[2], c.nodes[:2]
	one := c.clientFor(rest[0])
	const life = 5 * time.Second
	short, kept := numbered("short", 20), numbered("kept", 20)
	began := time.Now()
	for _, key := range short {
		c.put(one, key, key, client.Options{W: "all", TTL: life})
	}
	for _, key := range kept {
		c.put(one, key, "first", client.Options{W: "all", TTL: life})
	}
	c.kill(away)
	for _, key := range kept { // rewrite these so that they do not expire
		c.put(one, key, key, client.Options{})
	}
	c.sleep(time.Until(began.Add(life / 2)))
	strict := one.With(client.Options{R: "quorum"})
	object, err := strict.Get(t.Context(), loadBucket, short[0])
	if age := time.Since(began); age < life {
		require.NoError(t, err)
		assert.NotEmpty(t, object.Values, "%s after %v, with a TTL of %v", short[0], age, life)
	}
	c.sleep(time.Until(time.Now().Add(life))) // all of them have expired
	c.restart(away)
	c.awaitAllAlive(readyTime)
	c.checkNotFound(short)
	alone := c.clientFor(away).With(client.Options{R: "1"})
	object, err = alone.Get(t.Context(), loadBucket, short[0])
	require.NoError(t, err)
	assert.Empty(t, object.Values, "expired key %s, read from one replica", short[0])
	c.awaitInSync(repairTime)
	for _, p := range c.nodes {
		listed := 0
		for _, err := range c.clientFor(p).List(t.Context(), loadBucket, "") {
			c.must(err)
			listed++
		}
		if listed != len(kept) {
			t.Errorf("%s lists %d keys, want the %d that have not expired", p.Name, listed, len(kept))
		}
	}
	t.Logf("%d objects collected", c.awaitCollected())
	c.checkCollected(short)
	c.checkValues(kept, "")
}
