//go:build system

package faults

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/inspect"
)

// repairTime is the time limit for replicas to converge after a fault, without read repair.
const repairTime = time.Minute

// collectTime is the time limit for garbage collecting tombstones that every owner has. A tombstone
// created during a round waits for the next round.
const collectTime = 2 * time.Minute

// enableRepair enables only the listed repair mechanisms: anti-entropy, hints, gc or scrub.
func (c *cluster) enableRepair(mechanisms string) { c.flags("--repair", mechanisms) }

// flags adds flags to every node. They take effect at the next start.
func (c *cluster) flags(args ...string) {
	for _, p := range c.nodes {
		p.Args = append(p.Args, args...)
	}
}

// adminAPI returns a node's administration API.
func adminAPI(p *proc.Process) inspect.Node { return inspect.Node{Name: p.Name, URL: p.URL()} }

func pages(nodes []*proc.Process) (all []inspect.Node) {
	for _, p := range nodes {
		all = append(all, adminAPI(p))
	}
	return all
}

// nodeStatus returns a node's status.
func (c *cluster) nodeStatus(p *proc.Process) *api.Node {
	c.t.Helper()
	a, err := inspect.Ask(c.t.Context(), adminAPI(p), admin.NodeStatusWithPartitions)
	c.must(err)
	return a
}

// pauseHints pauses or resumes hinted handoff on a node.
func (c *cluster) pauseHints(p *proc.Process, paused bool) {
	c.t.Helper()
	_, err := inspect.Ask(c.t.Context(), adminAPI(p),
		func(ctx context.Context, to *client.Client) (*api.Hints, error) {
			return admin.PauseHints(ctx, to, paused)
		})
	c.must(err)
}

// awaitInSync waits until all replicas are in sync and count in read quorums, and returns the time that
// took. It reads no keys.
func (c *cluster) awaitInSync(limit time.Duration) time.Duration {
	c.t.Helper()
	return c.until(limit, func(ctx context.Context) error {
		for _, p := range c.nodes {
			a, err := inspect.Ask(ctx, adminAPI(p), admin.NodeStatusWithPartitions)
			if err != nil {
				return err
			}
			if n := a.Repair.Recovering; n > 0 {
				return fmt.Errorf("%s has no vote in %d replica groups", p.Name, n)
			}
		}
		return inspect.Equal(ctx, pages(c.nodes))
	})
}

// awaitHintsDelivered waits until no node stores hints.
func (c *cluster) awaitHintsDelivered(limit time.Duration) time.Duration {
	c.t.Helper()
	return c.until(limit, func(ctx context.Context) error {
		return inspect.NoHints(ctx, pages(c.nodes))
	})
}

// awaitDead waits until every node in by has declared every node in gone dead. Unreachable nodes still
// receive requests.
func (c *cluster) awaitDead(gone, by []*proc.Process) {
	c.t.Helper()
	c.until(readyTime, func(ctx context.Context) error {
		for _, p := range by {
			all, err := members(ctx, p)
			if err != nil {
				return err
			}
			for _, m := range all {
				if m.Health != "dead" &&
					slices.ContainsFunc(gone, func(g *proc.Process) bool { return g.Name == m.Name }) {
					return fmt.Errorf("%s sees %s %s", p.Name, m.Name, m.Health)
				}
			}
		}
		return nil
	})
}

// awaitCollected waits until no node has uncollected tombstones, and returns the total number of
// objects that the nodes have collected since they started.
func (c *cluster) awaitCollected() (count uint64) {
	c.t.Helper()
	c.until(collectTime, func(ctx context.Context) error {
		count = 0
		for _, p := range c.nodes {
			t, err := inspect.Ask(ctx, adminAPI(p), admin.TombstoneStatus)
			if err == nil && t.Waiting > 0 {
				err = fmt.Errorf("%d tombstones wait on %s, blocked by %q", t.Waiting, p.Name, t.BlockedBy)
			}
			if err != nil {
				return err
			}
			count += t.Collected
		}
		return nil
	})
	return count
}

// clientFor returns a client that uses only one node. It is closed when the test ends.
func (c *cluster) clientFor(p *proc.Process) *client.Client {
	c.t.Helper()
	one, err := client.New(client.Config{Nodes: []string{p.URL()}, Timeout: probeTimeout})
	c.must(err)
	c.t.Cleanup(one.Close)
	return one
}

// put writes value, or the key itself if value is empty. It retries until the write is
// acknowledged, because the others may not yet send requests to a node that has just restarted.
func (c *cluster) put(one *client.Client, key, value string, o client.Options) *api.Object {
	c.t.Helper()
	var written *api.Object
	c.until(readyTime, func(ctx context.Context) (err error) {
		written, err = one.With(o).Put(ctx, loadBucket, key, []byte(value))
		return err
	})
	return written
}

// remove deletes a key, retrying until the delete is acknowledged.
func (c *cluster) remove(one *client.Client, key string, o client.Options) {
	c.t.Helper()
	c.until(readyTime, func(ctx context.Context) error {
		_, err := one.With(o).Delete(ctx, loadBucket, key)
		return err
	})
}

// numbered returns count keys with this prefix.
func numbered(prefix string, count int) (keys []string) {
	for i := range count {
		keys = append(keys, fmt.Sprint(prefix, "-", i))
	}
	return keys
}

// keysOwnedBy returns count keys whose three owners include the given nodes.
func (c *cluster) keysOwnedBy(prefix string, count int, by ...*proc.Process) (keys []string) {
	c.t.Helper()
	one := c.clientFor(c.nodes[0])
	for i := 0; len(keys) < count; i++ {
		if i > 200*count {
			c.t.Fatalf("only %d of %d keys are owned by %v", len(keys), count, by)
		}
		key := fmt.Sprint(prefix, "-", i)
		if !slices.ContainsFunc(by, func(p *proc.Process) bool { return !slices.Contains(c.owners(one, key), p.Name) }) {
			keys = append(keys, key)
		}
	}
	return keys
}

// owners returns the names of a key's owners.
func (c *cluster) owners(one *client.Client, key string) (names []string) {
	c.t.Helper()
	for _, r := range c.replicas(one, key) {
		names = append(names, r.Node)
	}
	return names
}

// replicas returns the state of a key on each owner, without triggering read repair.
func (c *cluster) replicas(one *client.Client, key string) []api.ReplicaState {
	c.t.Helper()
	e, err := admin.Explain(c.t.Context(), one, loadBucket, key)
	c.must(err)
	return slices.DeleteFunc(e.Replicas, func(r api.ReplicaState) bool { return r.Role != "owner" })
}

// checkOnAllOwners checks that all owners store the same object for each key, with the given number of
// values. It does not trigger read repair. For deleted keys, garbage collection must be disabled.
func (c *cluster) checkOnAllOwners(keys []string, values int) {
	c.t.Helper()
	one := c.clientFor(c.nodes[0])
	wrong := 0
	for _, key := range keys {
		all := c.replicas(one, key)
		for _, r := range all {
			if r.Error == "" && len(r.Values) == values && r.Digest == all[0].Digest {
				continue
			}
			wrong++
			if wrong <= 5 {
				c.t.Errorf("%s on %s: %d versions, digest %s, error %q; want %d versions, digest %s", key,
					r.Node, len(r.Values), r.Digest, r.Error, values, all[0].Digest)
			}
		}
	}
	if wrong > 5 {
		c.t.Errorf("wrong replicas: got %d, want 0", wrong)
	}
}

// checkNoValues checks that no owner stores a value for these keys. An owner may or may not have a
// tombstone, because each removes it in its own time after a round of garbage collection.
func (c *cluster) checkNoValues(keys []string) {
	c.t.Helper()
	one := c.clientFor(c.nodes[0])
	for _, key := range keys {
		for _, r := range c.replicas(one, key) {
			assert.Empty(c.t, r.Error, "%s on %s", key, r.Node)
			assert.Empty(c.t, r.Values, "%s on %s", key, r.Node)
		}
	}
}

// checkCollected checks that no owner stores anything for these keys, not even a tombstone.
func (c *cluster) checkCollected(keys []string) {
	c.t.Helper()
	one := c.clientFor(c.nodes[0])
	for _, key := range keys {
		for _, r := range c.replicas(one, key) {
			assert.Empty(c.t, r.Error, "%s on %s", key, r.Node)
			assert.False(c.t, r.Found, "%s on %s", key, r.Node)
			assert.LessOrEqual(c.t, r.Tombstones, 0, "%s on %s", key, r.Node)
			assert.Empty(c.t, r.Values, "%s on %s", key, r.Node)
		}
	}
}

// checkNotFound checks that every node reports the keys as not found.
func (c *cluster) checkNotFound(keys []string) {
	c.t.Helper()
	for _, p := range c.nodes {
		one := c.clientFor(p)
		for _, key := range keys {
			object, err := one.With(client.Options{R: "quorum"}).Get(c.t.Context(), loadBucket, key)
			if assert.NoError(c.t, err, "%s through %s", key, p.Name) {
				assert.Empty(c.t, object.Values, "%s through %s", key, p.Name)
			}
		}
	}
}

// checkValues checks that a strict quorum read of each key through every node returns exactly this
// value, or the key itself if value is empty.
func (c *cluster) checkValues(keys []string, value string) {
	c.t.Helper()
	for _, p := range c.nodes {
		one := c.clientFor(p)
		for _, key := range keys {
			want := value
			if want == "" {
				want = key
			}
			object, err := one.With(client.Options{R: "quorum", Sloppy: new(false)}).Get(c.t.Context(), loadBucket, key)
			require.NoError(c.t, err, "%s through %s", key, p.Name)
			require.Len(c.t, object.Values, 1, "%s through %s", key, p.Name)
			assert.Equal(c.t, want, string(object.Values[0].Data), "%s through %s", key, p.Name)
		}
	}
}
