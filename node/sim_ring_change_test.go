package node

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/verify"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/ring"
)

// ringChange is one change of the ring, and what it is expected to cost.
type ringChange struct {
	name    string
	ask     api.RingChange // the dry-run request; empty if the change cannot be planned in advance
	begin   []string       // commands
	members []string       // afterwards
}

// TestRingChangesAlone runs ring changes under continuous load and without other faults: three
// nodes become five, four and three again, and a wiped node is replaced. At least 99.9 % of the
// requests succeed. Each change spreads the partitions evenly, moves no more data than necessary,
// and moves as much as its plan predicted.
func TestRingChangesAlone(t *testing.T) {
	effort.Require(t, effort.Nightly)
	simulated(t, func(t *testing.T, s *simulation) {
		require.NoError(t, s.start(3, 2))
		s.fillWith(t, ringKeys, 300)
		err := s.startLoad(verify.Config{
			Run: "ring", Clients: 8, Keys: 20, Pace: 30 * time.Millisecond,
			Timeout:            2 * time.Second,
			ConvergenceTimeout: time.Minute,
		})
		require.NoError(t, err)
		time.Sleep(20 * time.Second)
		walks, endWalks := s.listContinuously(t, ringKeys)
		var before sample
		at := 0
		for _, c := range []ringChange{
			{name: "nothing"},
			{
				name: "two nodes join", begin: []string{"start n4 n5"},
				members: []string{"n1", "n2", "n3", "n4", "n5"},
				ask:     api.RingChange{Add: []string{"n4", "n5"}},
			},
			{name: "one leaves", begin: []string{"leave n5"}, members: []string{"n1", "n2", "n3", "n4"}, ask: api.RingChange{Remove: []string{"n5"}}},
			{name: "another one leaves", begin: []string{"leave n4"}, members: []string{"n1", "n2", "n3"}, ask: api.RingChange{Remove: []string{"n4"}}},
			{name: "a wiped one is replaced", begin: []string{"wipe n3 for 2s"}, members: []string{"n1", "n2", "n3"}},
		} {
			s.changeRing(t, c)
			time.Sleep(20 * time.Second) // include the aftermath of the change
			ops := s.load.History()
			during := measure(ops[at:], "")
			for _, o := range ops[at:] {
				if o.Return != 0 && !o.WasServed() {
					t.Logf("%s: %s", c.name, o)
				}
			}
			at = len(ops)
			if c.begin == nil {
				before = during
			}
			t.Logf("%s: %v", c.name, during)
			if share := during.share(); share < 0.999 {
				// A newly started node rejects requests until it has a ring, but some clients try
				// it anyway.
				t.Errorf("%s: %.2f %% of the requests succeeded, want at least 99.9 %%", c.name, 100*share)
			}
			for kind, b := range before.took {
				t.Logf("  p99 of a %s is %.2f times what it was", kind, float64(p99(during.took[kind]))/float64(p99(b)))
			}
		}
		endWalks()
		t.Logf("%d walks over all keys", walks.Load())
		result, err := s.finish()
		require.NoError(t, err)
		if v := result.Verdict(); v != "PASS" {
			t.Errorf("verdict: got %v, want PASS", v)
		}
		s.checkFinalState() // owners collect tombstones one after the other
		if len(s.problems) > 0 {
			t.Errorf("problems: got %s, want none", strings.Join(s.problems, "; "))
		}
	})
}

// ringKeys is the number of keys written before the first change. They are not modified afterwards.
const ringKeys = 3000

// listContinuously lists all keys repeatedly, each time through a different node. No key may be
// missing or duplicated, regardless of ring changes. A page may fail, like any request.
func (s *simulation) listContinuously(t *testing.T, keys int) (walks *atomic.Int64, end func()) {
	t.Helper()
	urls, _ := s.urls()
	ctx, cancel := context.WithCancel(context.Background())
	walks = new(atomic.Int64)
	var group sync.WaitGroup
	group.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			c, err := client.New(client.Config{
				Nodes: urls, Timeout: 2 * time.Second,
				Dial: s.dialFromClients,
			})
			if err != nil {
				t.Error(err)
				return
			}
			seen, twice, err := walk(ctx, c.Prefer(i%3))
			c.Close()
			switch {
			case err != nil && ctx.Err() == nil:
				t.Logf("a walk broke off after %d keys: %v", len(seen), err)
			case err == nil && (len(seen) != keys || twice > 0):
				t.Errorf("a walk showed %d keys of %d, %d of them twice", len(seen), keys, twice)
			case err == nil:
				walks.Add(1)
			}
			sleep(ctx, 100*time.Millisecond)
		}
	})
	return walks, func() {
		cancel()
		group.Wait()
	}
}

// fillWith writes values of one size, so that there is something to move.
func (s *simulation) fillWith(t *testing.T, keys, size int) {
	t.Helper()
	c, err := s.client("n1")
	require.NoError(t, err)
	defer c.Close()
	value := make([]byte, size)
	for i := range keys {
		_, err := c.Put(t.Context(), scriptBucket, fmt.Sprint("fill", i), value)
		require.NoError(t, err)
	}
}

// changeRing performs one ring change and checks its cost.
func (s *simulation) changeRing(t *testing.T, c ringChange) {
	t.Helper()
	if c.begin == nil {
		time.Sleep(30 * time.Second)
		return
	}
	var plan *api.RingPlan
	if c.ask.Remove != nil {
		plan = s.planOf(t, c.ask)
	}
	base := s.newestRing()
	moved := s.watchMoves()
	for _, line := range c.begin {
		out, err := s.run(line)
		require.NoError(t, err, line)
		require.Contains(t, []string{"", "agreed"}, out, line)
	}
	if plan == nil && c.ask.Add != nil {
		// Request the change once the nodes are up, but before they join automatically.
		time.Sleep(time.Second)
		plan = s.planOf(t, c.ask)
	}
	out, err := s.run("settled " + strings.Join(c.members, " "))
	require.NoError(t, err, "%s\n%s", c.name, s.log.tail(100))
	require.Regexp(t, "^ring of", out, "%s\n%s", c.name, s.log.tail(100))
	got := moved()
	now := s.newestRing()
	shares := partitionCounts(now)
	fair := float64(3*now.Partitions()) / float64(len(now.Members()))
	for id, n := range shares {
		if over := float64(n) / fair; over > 1.1 {
			t.Errorf("%s: %s owns %.2f times its share, want at most 1.1", c.name, s.nameOf(id), over)
		}
	}
	t.Logf("%s: ring %d to %d, %d bytes were moved", c.name, base.Version(), now.Version(), got)
	least := s.leastMoves(t, base, now)
	assert.LessOrEqual(t, got, least*13/10, "%s: %d bytes were moved, %d would have done", c.name, got, least)
	if plan == nil {
		return
	}
	minimum := plan.Bytes * int64(plan.MinimumMoves) / int64(max(1, plan.Moves))
	assert.LessOrEqual(t, got, minimum*13/10, "%s: %d bytes were moved, the least is %d", c.name, got, minimum)
	assert.InDelta(t, got, plan.Bytes, 0.1*float64(got), "%s: bytes moved and bytes planned", c.name)
}

// planOf returns the dry-run plan of a change.
func (s *simulation) planOf(t *testing.T, c api.RingChange) *api.RingPlan {
	t.Helper()
	b, err := json.Marshal(c)
	require.NoError(t, err)
	body := map[string]any{}
	require.NoError(t, json.Unmarshal(b, &body))
	body["dry_run"] = true
	status, answer := s.call(ringRequest{
		method: http.MethodPost, path: "/v1/cluster/ring", body: body, first: s.hosts[0],
	})
	var planned struct{ Plan *api.RingPlan }
	require.Equal(t, http.StatusOK, status, "plan: %s", answer)
	require.NoError(t, json.Unmarshal(answer, &planned), "plan: %s", answer)
	require.NotNil(t, planned.Plan, "plan: %s", answer)
	if len(planned.Plan.Refused) > 0 {
		t.Fatalf("refusals of the plan: got %q, want none", planned.Plan.Refused)
	}
	return planned.Plan
}

// watchMoves sums the bytes that nodes receive for a ring change, until the returned function is
// called. Nodes reset their counters for each change.
func (s *simulation) watchMoves() (moved func() int64) {
	stop, done := make(chan struct{}), make(chan struct{})
	sum, last := int64(0), map[ring.NodeID]int64{}
	look := func(count bool) {
		s.withClusterLocked(func() {
			for _, h := range s.up() {
				n := filledBytes(h)
				if was := last[h.id]; count && n >= was {
					sum += n - was
				} else if count {
					sum += n
				}
				last[h.id] = n
			}
		})
	}
	look(false)
	go func() {
		defer close(done)
		for {
			select {
			case <-stop:
				return
			case <-time.After(time.Millisecond):
				look(true)
			}
		}
	}()
	return func() int64 {
		close(stop)
		<-done
		return sum
	}
}

// leastMoves returns the minimum number of bytes that new owners must receive, based on the data of
// one remaining owner.
func (s *simulation) leastMoves(t *testing.T, from, to *ring.Layout) (sum int64) {
	t.Helper()
	for _, h := range s.up() {
		weights, err := groupSizesOf(h)
		require.NoError(t, err)
		for _, w := range weights {
			if to.PreferenceList(w.ReplicaGroup.Partition)[0] != h.id {
				continue // counted once
			}
			for _, id := range to.Owners(w.ReplicaGroup.Partition, w.ReplicaGroup.N) {
				if !from.Owns(id, w.ReplicaGroup.Partition, w.ReplicaGroup.N) {
					sum += w.Bytes
				}
			}
		}
	}
	return sum
}
