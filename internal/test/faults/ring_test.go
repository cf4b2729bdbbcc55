//go:build system

package faults

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	generator "github.com/rondodb/rondo/cmd/rondo/lab/load"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/inspect"
)

// changeTime is the time limit for a ring change, including data transfer and cleanup.
const changeTime = 2 * time.Minute

// addNode creates one more node for a loopback cluster, without starting it. The node does not join
// automatically.
func (c *cluster) addNode() *proc.Process {
	c.t.Helper()
	p, err := proc.NewNode(c.nodes[0], len(c.nodes)+1)
	c.must(err)
	p.Args = append(p.Args, "--auto-join", "false")
	c.adopt(p)
	c.nodes = append(c.nodes, p)
	return p
}

// bulk writes count keys of 1,000 bytes through these nodes, so that a ring change takes some time.
func (c *cluster) bulk(count int, through ...*proc.Process) {
	c.t.Helper()
	config := generator.Config{
		Bucket: "bulk", Connections: 16, Keys: count, ValueSize: 1000, Content: generator.Bytes,
		// Only the loading phase is needed, not the measurement that follows it.
		Query: "dw=0", Load: true, Duration: time.Millisecond, Warmup: -1,
	}
	for _, p := range through {
		config.Nodes = append(config.Nodes, p.URL())
	}
	result, err := generator.Run(c.t.Context(), config)
	c.must(err)
	if result.Loaded != uint64(count) {
		c.t.Errorf("%d of %d keys written, failed: %v", result.Loaded, count, result.LoadFailed)
	}
}

// awaitSettled waits until the nodes agree on a ring with exactly these owners, and cleanup is
// complete.
func (c *cluster) awaitSettled(owners ...*proc.Process) *api.Ring {
	c.t.Helper()
	var names []string
	for _, p := range owners {
		names = append(names, p.Name)
	}
	var ring *api.Ring
	c.until(changeTime, func(ctx context.Context) (err error) {
		ring, err = inspect.Settled(ctx, pages(owners), names...)
		return err
	})
	return ring
}

// begin requests a ring change through a node.
func (c *cluster) begin(p *proc.Process, change api.RingChange) *api.RingChangeResult {
	c.t.Helper()
	b, err := adminAPI(p).Change(c.t.Context(), change)
	c.must(err)
	return b
}

// awaitHalfTransferred waits until half of a ring change's data has been transferred.
func (c *cluster) awaitHalfTransferred(p *proc.Process) {
	c.t.Helper()
	c.until(changeTime, func(ctx context.Context) error {
		r, err := inspect.Ask(ctx, adminAPI(p), admin.Ring)
		switch {
		case err != nil:
			return err
		case r.Change == nil || r.Change.BytesTotal == 0:
			return errors.New("no change is under way")
		case r.Change.BytesDone < r.Change.BytesTotal/2:
			return fmt.Errorf("%d of %d bytes are there", r.Change.BytesDone, r.Change.BytesTotal)
		case r.Phase != "transferring":
			c.t.Errorf("the change is %s with %d of %d bytes there: it is too late", r.Phase, r.Change.BytesDone, r.Change.BytesTotal)
		}
		return nil
	})
}

// driver returns the member that drives ring changes, which is the one with the lowest ID.
func (c *cluster) driver(among ...*proc.Process) *proc.Process {
	c.t.Helper()
	all, err := members(c.t.Context(), among[0])
	c.must(err)
	slices.SortFunc(all, func(a, b api.Member) int { return strings.Compare(a.ID, b.ID) })
	for _, m := range all {
		for _, p := range among {
			if p.Name == m.Name {
				return p
			}
		}
	}
	c.t.Fatalf("none of %v is a member", all)
	return nil
}

// limitTransferRate limits the transfer rate of ring changes, and returns a function that removes
// the limit.
func (c *cluster) limitTransferRate(bytesPerSecond int64, through *proc.Process) (enough func()) {
	c.t.Helper()
	limit := func(bytesPerSecond int64) {
		c.t.Helper()
		_, err := inspect.Ask(c.t.Context(), adminAPI(through),
			func(ctx context.Context, to *client.Client) (*api.RingLimitResult, error) {
				return admin.SetTransferLimit(ctx, to, bytesPerSecond)
			})
		c.must(err)
	}
	limit(bytesPerSecond)
	return func() { limit(0) }
}

// F28: halfway through a data transfer, a participant is killed: the joining node, a sender, or the
// driver. The cluster keeps serving, and the change completes once the node is back.
func TestKillDuringChange(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name   string
		victim func(c *cluster, joins *proc.Process, old []*proc.Process) *proc.Process
	}{
		{"who joins", func(_ *cluster, joins *proc.Process, _ []*proc.Process) *proc.Process { return joins }},
		{"who hands over", func(c *cluster, _ *proc.Process, old []*proc.Process) *proc.Process {
			driver := c.driver(old...)
			return old[slices.IndexFunc(old, func(p *proc.Process) bool { return p != driver })]
		}},
		{"who takes the steps", func(c *cluster, _ *proc.Process, old []*proc.Process) *proc.Process { return c.driver(old...) }},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			c := loopback(t, 3)
			old := c.nodes[:3:3]
			c.start()
			c.bulk(10_000, old...)
			joins := c.addNode()
			c.must(joins.Start())
			c.awaitAllAlive(readyTime)
			l := c.newLoad(nil)
			l.begin()
			w := c.watch(old...)
			enough := c.limitTransferRate(1<<20, old[0])
			c.begin(old[1], api.RingChange{Add: []string{joins.Name}})
			c.awaitHalfTransferred(old[0])
			victim := test.victim(c, joins, old)
			killed := time.Now()
			c.kill(victim)
			l.note("kill -9 of %s", victim.Name)
			rest := c.others(victim)
			c.awaitDead([]*proc.Process{victim}, rest)
			c.sleep(3 * time.Second)
			until := time.Now()
			c.must(victim.Start())
			c.awaitAllAlive(readyTime)
			l.note("%s is back", victim.Name)
			enough()
			took := time.Now()
			c.awaitSettled(c.nodes...)
			l.note("the change is over %v after that", time.Since(took).Round(time.Millisecond))
			w.stop()
			members := slices.DeleteFunc(slices.Clone(old), func(p *proc.Process) bool {
				return p == victim
			})
			w.checkAvailable("through the members that were not killed", w.between(killed, until, members...))
			l.mustPass()
			c.awaitInSync(repairTime)
		})
	}
}

// F28: a ring change is cancelled a third of the way through. Writes made in the meantime survive,
// the joining node is left empty, and the same change can be repeated.
func TestCancelUnderLoad(t *testing.T) {
	t.Parallel()
	c := loopback(t, 3)
	old := c.nodes[:3:3]
	c.start()
	c.bulk(10_000, old...)
	joins := c.addNode()
	c.must(joins.Start())
	c.awaitAllAlive(readyTime)
	l := c.newLoad(nil)
	l.begin()
	w := c.watch(c.nodes...)
	began := time.Now()
	enough := c.limitTransferRate(1<<20, old[0])
	c.begin(joins, api.RingChange{Add: []string{joins.Name}}) // any node accepts the request
	c.awaitHalfTransferred(old[0])
	var problem *client.Error
	_, err := adminAPI(old[2]).Change(t.Context(), api.RingChange{Remove: []string{"n1"}})
	require.ErrorAs(t, err, &problem)
	assert.Equal(t, http.StatusConflict, problem.Status, "a second change during the first: %v", err)
	_, err = inspect.Ask(t.Context(), adminAPI(old[1]), admin.CancelRingChange)
	c.must(err)
	l.note("cancelled")
	c.awaitSettled(old...)
	c.until(changeTime, func(ctx context.Context) error {
		a, err := inspect.Ask(ctx, adminAPI(joins), admin.NodeStatusWithPartitions)
		if err == nil && a.Keys > 0 {
			err = fmt.Errorf("%s holds %d keys after the change was taken back", joins.Name, a.Keys)
		}
		return err
	})
	_, err = inspect.Ask(t.Context(), adminAPI(old[1]), admin.CancelRingChange)
	require.ErrorAs(t, err, &problem, "cancel of nothing")
	assert.Equal(t, http.StatusConflict, problem.Status, "cancel of nothing")
	enough()
	l.note("once more")
	c.begin(old[2], api.RingChange{Add: []string{joins.Name}})
	c.awaitSettled(c.nodes...)
	w.stop()
	w.checkAvailable("all along", w.between(began, time.Now(), c.nodes...))
	l.mustPass()
	c.awaitInSync(repairTime)
}

// F28: two operators repeatedly send different ring changes to two nodes at the same moment.
// Exactly one change happens each time, and the other operator gets an error.
func TestConcurrentRingChanges(t *testing.T) {
	t.Parallel()
	c := loopback(t, 3)
	c.start()
	for round := range 5 {
		var group sync.WaitGroup
		var errs [2]error
		for i, p := range c.nodes[:2] {
			group.Go(func() {
				weight := 2 + 2*round + i
				_, errs[i] = adminAPI(p).Change(t.Context(), api.RingChange{
					Set: map[string]api.RingSetting{"n3": {Weight: &weight}},
				})
			})
		}
		group.Wait()
		won := slices.Index(errs[:], nil)
		require.GreaterOrEqual(t, won, 0, "round %d", round)
		require.Error(t, errs[1-won], "round %d", round)
		var problem *client.Error
		require.ErrorAs(t, errs[1-won], &problem, "round %d", round)
		if problem.Outcome == api.Unknown { // the winner reached its next phase before the loser learned of it
			assert.ErrorContains(t, problem, "the ring has since advanced", "round %d", round)
		} else {
			assert.Equal(t, http.StatusConflict, problem.Status, "round %d", round)
		}
		c.awaitSettled(c.nodes...)
		c.awaitWeight("n3", 2+2*round+won)
	}
}

// awaitWeight waits until every node knows that a member has this weight.
func (c *cluster) awaitWeight(name string, weight int) {
	c.t.Helper()
	c.until(readyTime, func(ctx context.Context) error {
		for _, p := range c.nodes {
			all, err := members(ctx, p)
			if err != nil {
				return err
			}
			for _, m := range all {
				if m.Name == name && m.Weight != weight {
					return fmt.Errorf("%s knows %s with weight %v, want %v", p.Name, name, m.Weight, weight)
				}
			}
		}
		return nil
	})
}

// F26, F28: a member is killed, and restarts with an empty disk under the same name. It replaces
// its old identity automatically and is rebuilt, and no trace of the old identity remains.
func TestWipedNodeReplaced(t *testing.T) {
	t.Parallel()
	c := loopback(t, 3)
	c.flags("--auto-replace", "3s")
	l, w := c.underLoad(2 * time.Second)
	keys := numbered("key", 300)
	for _, key := range keys {
		c.put(c.clientFor(c.nodes[0]), key, key, client.Options{})
	}
	lost, rest := c.nodes[2], c.nodes[:2]
	was := c.idOf(lost.Name, rest[0])
	c.kill(lost)
	c.must(os.RemoveAll(lost.Data))
	noticed := time.Now().Add(c.awaitNotAlive(lost, rest...))
	c.must(lost.Start())
	l.note("%s is wiped and started again", lost.Name)
	c.ready(lost) // it is a member
	c.awaitSettled(c.nodes...)
	l.note("it has taken its place %v after its loss was noticed", time.Since(noticed).Round(time.Millisecond))
	back := time.Now()
	for _, p := range c.nodes {
		is := c.idOf(lost.Name, p)
		assert.NotEmpty(t, is, "the id of %s on %s", lost.Name, p.Name)
		assert.NotEqual(t, was, is, "the id of %s on %s", lost.Name, p.Name)
	}
	w.stopAfter(2 * time.Second)
	w.checkAvailable("through the two others", w.between(noticed, back, rest...))
	w.checkAvailable("through all, afterwards", w.between(back, time.Now(), c.nodes...))
	l.mustPass()
	c.awaitInSync(repairTime)
	c.checkOnAllOwners(keys, 1)
}

// F48: a new node has the name of a live member. It stays out of the ring, returns no wrong data,
// and reports why. Once that member is dead, the new node replaces it.
func TestFreshNodeWithTheNameOfALivingMember(t *testing.T) {
	t.Parallel()
	c := loopback(t, 3)
	c.flags("--auto-replace", "3s")
	c.start()
	old, rest := c.nodes[2], c.nodes[:2:2]
	namesake := c.addNode()
	namesake.Name, namesake.Args = old.Name, old.Args
	c.must(namesake.Start())
	c.notReady(namesake, "a live member has the name n3")
	c.sleep(5 * time.Second) // longer than --auto-replace
	if ring := c.awaitSettled(c.nodes[:3]...); ring.Ring != 1 {
		t.Errorf("ring version with all members alive: got %d, want 1", ring.Ring)
	}
	c.kill(old)
	c.ready(namesake) // it is a member
	c.awaitSettled(rest[0], rest[1], namesake)
}

// idOf returns the ID of the named member as one node knows it, or "" unless exactly one member has
// that name.
func (c *cluster) idOf(name string, by *proc.Process) (id string) {
	c.t.Helper()
	all, err := members(c.t.Context(), by)
	c.must(err)
	for _, m := range all {
		switch {
		case m.Name != name || m.State == "none":
		case id != "":
			return ""
		default:
			id = m.ID
		}
	}
	return id
}

// F29: a member is killed and removed, and the ring changes again before it returns with its old
// data and ring. No quorum read through it returns overwritten or deleted values. It ends up
// outside the ring, with no data.
func TestRemovedNodeReturnsAfterTwoChanges(t *testing.T) {
	t.Parallel()
	c := loopback(t, 4)
	l, w := c.underLoad(2 * time.Second)
	away, rest := c.nodes[3], c.nodes[:3:3]
	one := c.clientFor(rest[0])
	keys, gone := numbered("key", 200), numbered("gone", 200)
	for _, key := range slices.Concat(keys, gone) {
		c.put(one, key, "old", client.Options{W: "all"})
	}
	c.kill(away)
	c.awaitDead([]*proc.Process{away}, rest)
	c.begin(rest[0], api.RingChange{Remove: []string{away.Name}})
	c.awaitSettled(rest...)
	l.note("%s is dead and removed", away.Name)
	for _, key := range gone {
		c.remove(one, key, client.Options{})
	}
	for _, key := range keys {
		got, err := one.With(client.Options{R: "quorum"}).Get(t.Context(), loadBucket, key)
		c.must(err)
		c.put(one, key, "new", client.Options{Context: got.Context})
	}
	fifth := c.addNode()
	c.must(fifth.Start())
	c.awaitAlive(fifth, rest...)
	c.begin(rest[1], api.RingChange{Add: []string{fifth.Name}})
	now := append(slices.Clone(rest), fifth)
	c.awaitSettled(now...)
	l.note("%s has joined", fifth.Name)
	c.awaitKeysCollected(gone, one)

	c.must(away.Start())
	returned := time.Now()
	stale, right, refused := 0, 0, 0
	back := c.clientFor(away)
	for i := 0; time.Since(returned) < 5*time.Second; i++ {
		key := slices.Concat(keys, gone)[i%(len(keys)+len(gone))]
		object, err := back.With(client.Options{R: "quorum", Sloppy: new(false)}).Get(t.Context(), loadBucket, key)
		switch {
		case err == nil && len(object.Values) == 0:
			if slices.Contains(keys, key) {
				stale++
			} else {
				right++
			}
		case err != nil:
			refused++
		case len(object.Values) != 1 || string(object.Values[0].Data) != "new":
			stale++
		default:
			right++
		}
	}
	t.Logf("through %s from its start on: %d right answers, %d refused, %d stale", away.Name, right, refused, stale)
	if stale > 0 {
		t.Errorf("%d stale answers to quorum reads through %s, want 0", stale, away.Name)
	}
	c.until(changeTime, func(ctx context.Context) error {
		a, err := inspect.Ask(ctx, adminAPI(away), admin.NodeStatusWithPartitions)
		if err == nil && a.Keys > 0 {
			err = fmt.Errorf("%s holds %d keys still", away.Name, a.Keys)
		}
		return err
	})
	c.awaitSettled(now...)
	if id := c.idOf(away.Name, rest[0]); id != "" {
		t.Errorf("member ID of %s: got %q, want none", away.Name, id)
	}
	w.stop()
	l.mustPass()
	c.checkValues(keys, "new")
	c.checkNotFound(gone)
}

// awaitAlive waits until these nodes know that another one is alive.
func (c *cluster) awaitAlive(p *proc.Process, by ...*proc.Process) {
	c.t.Helper()
	c.until(readyTime, func(ctx context.Context) error {
		for _, b := range by {
			all, err := members(ctx, b)
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(all, func(m api.Member) bool { return m.Name == p.Name && m.Health == "alive" }) {
				return fmt.Errorf("%s does not see %s alive: %+v", b.Name, p.Name, all)
			}
		}
		return nil
	})
}

// awaitKeysCollected waits until no owner stores anything for these keys, not even a tombstone. After
// that, only a stale replica could resurrect a value.
func (c *cluster) awaitKeysCollected(keys []string, one *client.Client) {
	c.t.Helper()
	c.until(collectTime, func(context.Context) error {
		for _, key := range keys {
			for _, r := range c.replicas(one, key) {
				if r.Error != "" || r.Found || r.Tombstones > 0 {
					return fmt.Errorf("%s on %s: found %v, %d tombstones, error %q", key, r.Node, r.Found, r.Tombstones, r.Error)
				}
			}
		}
		return nil
	})
}
