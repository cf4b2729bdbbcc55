package topology

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/ring"
)

// version is a layout that came to be.
func (w *world) version(v uint64) *ring.Layout {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.decided[v]
}

// joins has hosts announce that they want to be members.
func (w *world) joins(hosts ...int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, i := range hosts {
		w.host(i).node.WantsToJoin = true
	}
}

// Fresh nodes that come at about the same time are added by one change.
func TestNewNodesJoinAsOneBatch(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 5, func(t *testing.T, w *world) {
		w.settle()
		w.joins(4)
		time.Sleep(200 * time.Millisecond) // others may learn of it a second later
		w.joins(5)
		w.ends("n1 n2 n3")
		assert.NotEmpty(t, w.manager(5).NotJoinedReason(), "before n5 joins")
		w.ends("n1 n2 n3 n4 n5")
		if got := w.newest().Version(); got != 4 {
			t.Errorf("ring %d, want 4: one change", got)
		}
		assert.Empty(t, w.manager(5).NotJoinedReason(), "after n5 has joined")
	}))
}

// A node with the name of a member replaces it once that has been dead for long enough, and not
// before. A bucket with n=1 does not prevent that if no key was ever written to it.
func TestNewNodeReplacesDeadMemberWithSameName(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 4, func(t *testing.T, w *world) {
		tells := func(want string) {
			t.Helper()
			w.settle()
			if why := w.manager(4).NotJoinedReason(); !strings.Contains(why, want) {
				t.Errorf("got %q, want %q", why, want)
			}
		}
		tells(`add it with POST /v1/cluster/ring {"add":["n4"]} (rondo ring add n4)`)
		w.with(func() {
			w.host(4).node.Name = "n2"
			for _, h := range w.hosts {
				h.unused = []int{1}
			}
		})
		tells("a live member has the name n2")
		w.joins(4)
		time.Sleep(time.Minute)
		got := w.newest().Version()
		require.Equal(t, uint64(1), got, "ring %d: the namesake lives", got)
		tells("a live member has the name n2")
		w.host(2).kill()
		time.Sleep(30 * time.Second)
		assert.Contains(t, w.manager(4).NotJoinedReason(), "has been dead for 1m0s")
		assert.Equal(t, uint64(1), w.newest().Version())
		w.until(5*time.Minute, "n2 is replaced", func() bool { return w.newest().Version() == 4 })
		l := w.newest()
		assert.False(t, l.IsMember(testID(2)), "n2 is still among %v", l.Members())
		assert.True(t, l.IsMember(testID(4)), "n4 is not among %v", l.Members())
		assert.Equal(t, []ring.NodeID{testID(2)}, w.version(2).LostMembers())
	}))
}

// If a node restarts at once with an empty disk and its old name, the logs do not advise renaming
// it. Its old id is only detected as dead some seconds later.
func TestWipedNodeIsNotAdvisedToRename(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 4, func(t *testing.T, w *world) {
		w.with(func() { w.host(4).node.Name = "n2" })
		w.settle()
		w.host(2).kill()
		w.joins(4)
		w.until(5*time.Minute, "n2 is replaced", func() bool { return w.newest().Version() == 4 })
		w.with(func() {
			log := w.log.String()
			assert.NotContains(t, log, "with another --name")
			assert.Contains(t, log, "has been dead for 1m0s")
		})
	}))
}

// If two members are dead, the first replacement does not begin a change that would wait for the
// other member and block that member's replacement.
func TestTwoDeadMembersAreReplacedTogether(t *testing.T) {
	noFaults(t, inWorld(t, 1, 5, 7, func(t *testing.T, w *world) {
		w.with(func() { w.host(6).node.Name, w.host(7).node.Name = "n2", "n3" })
		w.settle()
		zones := api.RingChange{
			Set: map[string]api.RingSetting{
				"n2": {Zone: ptr("a")}, "n3": {Zone: ptr("a")}, "n1": {Zone: ptr("b")}, "n4": {Zone: ptr("c")}, "n5": {Zone: ptr("d")},
			},
		}
		if err := w.change(1, zones); err != nil { // so that no partition loses more than one owner
			t.Fatal(err)
		}
		w.ends("n1 n2 n3 n4 n5")
		began := w.newest().Version()
		w.host(2).kill()
		w.host(3).kill()
		w.joins(6)
		time.Sleep(3 * time.Minute)
		assert.Contains(t, w.manager(6).NotJoinedReason(), "n3 is dead")
		assert.Equal(t, began, w.newest().Version())
		w.joins(7)
		w.until(5*time.Minute, "both are replaced", func() bool {
			return w.newest().IsMember(testID(6)) && w.newest().IsMember(testID(7))
		})
	}))
}

// A member that is considered dead but responds is not removed as lost, automatically or by an
// operator: the planning node may have been paused, and have missed that it is back.
func TestRespondingMemberIsNotLost(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 4, func(t *testing.T, w *world) {
		w.with(func() { w.host(4).node.Name = "n2" })
		w.settle()
		w.joins(4)
		w.with(func() { w.host(2).unheard = true })
		time.Sleep(5 * time.Minute)
		got := w.newest().Version()
		require.Equal(t, uint64(1), got, "ring %d: the living namesake is replaced", got)
		by := api.RingChange{Remove: []string{string(testID(2))}}
		p, err := w.manager(1).PlanChange(t.Context(), by)
		require.NoError(t, err)
		assert.Contains(t, strings.Join(p.Refused, ";"), "n2 was considered dead, but responds")
		if err := w.change(1, by); codeOf(err) != Conflict {
			t.Errorf("replacing a live member: got %v, want a conflict", err)
		}
		w.host(2).kill()
		w.until(5*time.Minute, "n2 is replaced", func() bool { return w.newest().Version() == 4 })
	}))
}

// While a member is dead, only its replacement joins automatically: any other change could not
// complete, and would block the repair of the ring. The waiting node says what to do.
func TestNewNodesWaitForDeadMembers(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 4, func(t *testing.T, w *world) {
		w.settle()
		w.host(3).kill()
		w.settle()
		w.joins(4)
		time.Sleep(time.Minute)
		why := w.manager(4).NotJoinedReason()
		require.Contains(t, why, "n3 is dead")
		require.Contains(t, why, "rondo ring replace n3 n4")
		require.Equal(t, uint64(1), w.newest().Version())
		err := w.change(1, api.RingChange{
			Replace: []api.Replacement{{Old: "n3", New: "n4"}},
		})
		require.NoError(t, err)
		w.ends("n1 n2 n4")
	}))
}

// Automatically joined nodes stay a minority, so that the others can continue if all of them stop.
// The next node says what to do, and so do the members.
func TestAutoJoinedNodesStayAMinority(t *testing.T) {
	noFaults(t, inWorld(t, 1, 1, 9, func(t *testing.T, w *world) {
		w.settle()
		w.joins(2, 3) // the first members
		w.ends("n1 n2 n3")
		w.joins(4, 5, 6, 7)
		w.ends("n1 n2 n3 n4 n5")
		time.Sleep(time.Minute)
		const why = `add it with POST /v1/cluster/ring {"add":["n6"]} (rondo ring add n6)`
		p := w.manager(2).Progress(t.Context())
		require.NotNil(t, p, "the members do not say why")
		assert.Contains(t, strings.Join(p.WaitsFor, ";"), "n6 is not added: ", "the members do not say why")
		assert.Contains(t, w.manager(6).NotJoinedReason(), why, "n6 says")
		require.NoError(t, w.change(1, api.RingChange{Add: []string{"n6"}}))
		// four have been asked for, so that a third other one may come
		w.ends("n1 n2 n3 n4 n5 n6 n7")
	}))
}

// A node that dies permanently while joining or leaving is not waited for: others can join, without
// cancelling anything.
func TestPermanentlyDeadNodeDoesNotBlockAChange(t *testing.T) {
	for name, test := range map[string]struct {
		change api.RingChange
		dies   int
	}{
		"joining": {api.RingChange{Add: []string{"n5"}}, 5},
		"leaving": {api.RingChange{Remove: []string{"n4"}}, 4},
	} {
		t.Run(name, func(t *testing.T) {
			noFaults(t, inWorld(t, 1, 4, 6, func(t *testing.T, w *world) {
				w.settle()
				w.with(func() { w.host(1).noFill, w.host(5).noFill = true, true })
				require.NoError(t, w.change(1, test.change))
				w.host(test.dies).kill()
				w.with(func() { w.host(1).noFill = false })
				w.joins(6)
				w.until(5*time.Minute, "n6 is a member", func() bool {
					return w.newest().Phase() == ring.Stable && w.newest().IsMember(testID(6))
				})
			}))
		})
	}
}

// A node that is visible in gossip but has an unreachable replica port would own data that cannot
// be read.
func TestNodeWithAClosedPortIsNotAdded(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 4, func(t *testing.T, w *world) {
		w.with(func() {
			w.host(4).shut = map[ring.NodeID]bool{testID(1): true, testID(2): true, testID(3): true}
		})
		w.settle()
		w.joins(4)
		time.Sleep(time.Minute)
		err := w.change(1, api.RingChange{Add: []string{"n4"}})
		assert.Equal(t, Conflict, codeOf(err), "added by name")
		assert.ErrorContains(t, err, "n4 does not respond on its replica port", "added by name")
		got := w.newest().Version()
		assert.Equal(t, uint64(1), got, "added by itself, in ring %d", got)
		const why = "n4 does not respond on its replica port: open that port to the members"
		p := w.manager(2).Progress(t.Context())
		require.NotNil(t, p, "the members do not say why")
		assert.Contains(t, strings.Join(p.WaitsFor, ";"), why, "the members do not say why")
		assert.Contains(t, w.manager(4).NotJoinedReason(), why, "n4 says")
		w.with(func() { w.host(4).shut = nil })
		w.until(time.Minute, "n4 is a member", func() bool {
			return w.newest().Phase() == ring.Stable && w.newest().IsMember(testID(4))
		})
		if p := w.manager(2).Progress(t.Context()); p != nil &&
			strings.Contains(strings.Join(p.WaitsFor, ";"), why) {
			t.Errorf("after n4 has joined: waits for %q, want no mention of %q", p.WaitsFor, why)
		}
		w.ends("n1 n2 n3 n4")
	}))
}

// Nor does it keep out others that come with it.
func TestNodeWithAClosedPortDoesNotBlockOthers(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 6, func(t *testing.T, w *world) {
		w.with(func() {
			w.host(5).shut = map[ring.NodeID]bool{}
			for _, i := range []int{1, 2, 3, 4, 6} {
				w.host(5).shut[testID(i)] = true
			}
		})
		w.settle()
		w.joins(4, 5, 6)
		w.until(5*time.Minute, "n4 and n6 are members", func() bool {
			l := w.newest()
			return l.Phase() == ring.Stable && l.IsMember(testID(4)) && l.IsMember(testID(6))
		})
	}))
}

// Nothing depends on a new node before every member has reached it, including members that gain no
// data.
func TestAllNodesMustReachTheNewOwners(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 4, func(t *testing.T, w *world) {
		w.settle()
		w.with(func() { w.host(4).shut = map[ring.NodeID]bool{testID(3): true} })
		require.NoError(t, w.change(1, api.RingChange{Add: []string{"n4"}}))
		time.Sleep(time.Minute)
		require.Equal(t, ring.Transferring, w.newest().Phase())
		assert.Contains(t, w.manager(1).Progress(t.Context()).WaitsFor, "n3: stalled, cannot reach the replica port of n4")
		w.with(func() { w.host(4).shut = nil })
		w.ends("n1 n2 n3 n4")
	}))
}

// A node whose join was cancelled is not added again automatically, only by an operator.
func TestJoinDoesNotFightWithCancel(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 4, func(t *testing.T, w *world) {
		w.settle()
		w.with(func() { w.host(4).noFill = true })
		w.joins(4)
		w.until(time.Minute, "n4 is being added", func() bool {
			return w.newest().Phase() == ring.Transferring
		})
		w.until(time.Minute, "n3 and n4 know", func() bool {
			return w.layout(3).Version() == 2 && w.layout(4).Version() == 2
		})
		_, err := w.manager(3).CancelChange(t.Context())
		require.NoError(t, err)
		time.Sleep(5 * time.Minute)
		l := w.newest()
		require.Equal(t, uint64(3), l.Version())
		require.Equal(t, ring.Stable, l.Phase())
		w.with(func() { w.host(4).noFill = false })
		require.NoError(t, w.change(2, api.RingChange{Add: []string{"n4"}}))
		w.ends("n1 n2 n3 n4")
	}))
}

// What is done is what was shown, or nothing.
func TestConfirmedPlanID(t *testing.T) {
	noFaults(t, inWorld(t, 1, 4, 4, func(t *testing.T, w *world) {
		w.settle()
		c := api.RingChange{Remove: []string{"n2"}}
		seen, err := w.manager(1).PlanChange(t.Context(), c)
		require.NoError(t, err)
		again, err := w.manager(3).PlanChange(t.Context(), c)
		require.NoError(t, err, "two plans of one change")
		assert.Equal(t, seen.ID, again.ID, "two plans of one change")
		assert.NotEmpty(t, seen.ID, "two plans of one change")
		w.host(2).kill()
		w.settle()
		c.Plan = seen.ID
		err = w.change(1, c)
		assert.Equal(t, Conflict, codeOf(err), "who was to leave is given up")
		assert.ErrorContains(t, err, "the cluster has changed", "who was to leave is given up")
		w.host(2).start(false)
		w.settle()
		assert.NoError(t, w.change(1, c))
		w.ends("n1 n3 n4")
	}))
}

// The limit reaches all live nodes, survives restarts, and reaches the others when they are back.
// It cannot be set without a majority.
func TestLimit(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 4, func(t *testing.T, w *world) {
		w.settle()
		w.host(4).kill()
		w.settle()
		require.NoError(t, w.add(1, 1))
		if _, err := w.manager(1).SetTransferLimit(t.Context(), -1); codeOf(err) != Invalid {
			t.Errorf("negative limit: got %v, want code %v", err, Invalid)
		}
		w.host(3).kill()
		w.settle()
		got, err := w.manager(1).SetTransferLimit(t.Context(), 1000)
		require.NoError(t, err)
		require.Equal(t, "n1 n2", strings.Join(got.Nodes, " "))
		require.Len(t, got.Failed, 1)
		require.Contains(t, got.Failed["n3"], "dead")
		w.host(2).kill()
		w.with(func() { w.host(2).limit = 0 })
		w.host(2).start(false)
		w.host(4).start(false)
		w.settle()
		for _, i := range []int{1, 2, 4} {
			assert.EqualValues(t, 1000, w.bound(i), "transfer limit of n%d", i)
		}
		_, err = w.manager(2).SetTransferLimit(t.Context(), 0)
		require.NoError(t, err)
		w.host(1).kill()
		w.settle()
		if _, err := w.manager(2).SetTransferLimit(t.Context(), 2000); codeOf(err) != Unavailable {
			t.Errorf("without a majority: got %v, want code %v", err, Unavailable)
		}
		w.host(3).start(false) // no limit was ever set
		w.settle()
		_, err = w.manager(2).SetTransferLimit(t.Context(), 2000)
		require.NoError(t, err)
		w.host(1).start(false) // the last setting was no limit
		w.until(time.Minute, "all have the limit that was asked for last", func() bool {
			for i := 1; i <= 4; i++ {
				if w.bound(i) != 2000 {
					return false
				}
			}
			return true
		})
	}))
}

func (w *world) bound(i int) int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.host(i).limit
}

func TestSafeToStop(t *testing.T) {
	noFaults(t, inWorld(t, 1, 4, 5, func(t *testing.T, w *world) {
		w.settle()
		ask := func(node, want string) {
			t.Helper()
			s, err := w.manager(1).SafeToStop(t.Context(), node)
			require.NoError(t, err)
			got := strings.Join(s.Reasons, "; ")
			assert.Equal(t, want == "", s.Safe, "whether it is safe to stop %s: %s", node, got)
			if want == "" {
				assert.Empty(t, got, node)
			} else {
				assert.Contains(t, got, want, node)
			}
		}
		ask("n2", "")
		ask("n1", "")
		ask(string(testID(3)), "")
		ask("n5", "") // no member
		w.with(func() { w.host(1).unused = []int{1} })
		ask("n2", "")
		var fault *Error
		_, err := w.manager(1).SafeToStop(t.Context(), "n9")
		require.ErrorAs(t, err, &fault, "of no node")
		assert.Equal(t, NotFound, fault.Code, "of no node")
		w.with(func() { w.host(3).node.Name = "renamed" })
		w.settle()
		ask("renamed", "")
		w.with(func() { w.host(3).node.Name = "n3" })
		w.settle()
		ask("n3", "")
		w.with(func() { w.host(5).node.Name = "n2" })
		w.settle()
		ask("n2", "") // the member is meant, not a stray node of its name
		w.with(func() { w.host(5).node.Name = "n5" })
		w.settle()
		w.with(func() {
			w.host(3).risks[testID(2)] = []string{"n3 keeps 5 hints for n1 that n2 needs"}
		})
		ask("n2", "n3 keeps 5 hints")
		ask("n4", "")
		w.with(func() { w.host(3).unsynced = everyGroup(16) })
		ask("n2", "would have 1 of 3 owners available") // the other one has lost its data
		w.with(func() { w.host(3).unsynced = nil })
		w.host(3).kill()
		w.settle()
		ask("n2", "without n2, ")
		ask("n2", "(n=3) would have 1 of 3 owners available, and a quorum needs 2")
		ask("n2", "2 of 4 members could vote, and changes of the ring, buckets and users need 3")
		w.host(3).start(false)
		w.settle()
		w.with(func() { w.host(5).noFill = true })
		require.NoError(t, w.change(1, api.RingChange{Add: []string{"n5"}}))
		ask("n4", "n4 participates in a ring change: ring 4, which adds n5")
		ask("n5", "participates")
	}))
	noFaults(t, inWorld(t, 1, 1, 1, func(t *testing.T, w *world) {
		s, err := w.manager(1).SafeToStop(t.Context(), "n1")
		require.NoError(t, err)
		assert.False(t, s.Safe, "s.Safe")
		assert.Contains(t, strings.Join(s.Reasons, ";"), "the only member")
	}))
}

func TestProgress(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 4, func(t *testing.T, w *world) {
		w.settle()
		p := w.manager(1).Progress(t.Context())
		assert.Nil(t, p, "progress without a change")
		assert.Nil(t, w.manager(1).LocalProgress(), "progress without a change")
		left := progressReport{Ring: 1, TransferStatus: TransferStatus{Ring: 1, Leftovers: 2, Error: "n3 is dead"}}
		p = w.manager(1).combineReports(w.manager(1).snapshotView(), map[ring.NodeID]progressReport{w.host(2).node.ID: left})
		assert.Equal(t, []string{"n2 still holds 2 partitions that it does not own, and is stalled: n3 is dead"}, p.WaitsFor)
		w.with(func() { w.host(4).noFill = true })
		require.NoError(t, w.change(1, api.RingChange{Add: []string{"n4"}}))
		w.settle()
		for i := 1; i <= 4; i++ { // n1 knows the forecast from the plan, the others work it out
			p := w.manager(i).Progress(t.Context())
			require.NotNil(t, p, "n%d", i)
			require.Equal(t, uint64(2), p.Ring, "n%d", i)
			require.Equal(t, "transferring", p.Phase, "n%d", i)
			require.Equal(t, "n4", strings.Join(p.Adds, " "), "n%d", i)
			require.Empty(t, p.Removes, "n%d", i)
			require.Empty(t, p.Lost, "n%d", i)
			require.Len(t, p.Nodes, 4, "n%d", i)
			assert.Zero(t, p.BytesDone, "n%d", i)
			assert.Equal(t, int64(12_000), p.BytesTotal, "n%d", i)
			assert.Equal(t, float64(100), p.Rate, "n%d", i)
			require.NotNil(t, p.RemainingS, "n%d", i)
			assert.Equal(t, float64(120), *p.RemainingS, "n%d", i)
			assert.GreaterOrEqual(t, p.SinceS, float64(1), "n%d", i)
			assert.Contains(t, strings.Join(p.WaitsFor, "; "), "n4: receiving new partitions", "on n%d", i)
			n := p.Nodes[3]
			assert.Equal(t, "joining", n.State, "n%d", i)
			assert.Equal(t, "alive", n.Health, "n%d", i)
			assert.Equal(t, uint64(2), n.Ring, "n%d", i)
			assert.Equal(t, 16, n.ReplicaGroupsLeft, "n%d", i)
			assert.Equal(t, 16, n.ReplicaGroups, "n%d", i)
			assert.Equal(t, int64(12_000), n.Expected, "n%d", i)
			l := w.manager(i).LocalProgress()
			require.NotNil(t, l, "n%d", i)
			assert.Equal(t, uint64(2), l.Ring, "n%d", i)
			assert.Len(t, l.Nodes, 4, "n%d", i)
		}
		long := w.manager(1).Progress(t.Context()).SinceS
		w.host(2).kill()
		w.host(2).start(false)
		w.settle()
		assert.GreaterOrEqual(t, w.manager(2).Progress(t.Context()).SinceS, long, "age of the change on a restarted node")
		m := w.manager(1)
		// of a node that has not begun yet, and reports on the previous change
		before := progressReport{Ring: 1, SinceS: 999, TransferStatus: TransferStatus{Ring: 1, Groups: 3, Bytes: 99, Rate: 5}}
		p = m.combineReports(m.snapshotView(), map[ring.NodeID]progressReport{w.host(2).node.ID: before})
		assert.Zero(t, p.BytesDone, "the previous change must not count")
		assert.Zero(t, p.Rate, "the previous change must not count")
		assert.Zero(t, p.SinceS, "the previous change must not count")
		w.host(4).kill()
		w.settle()
		p = w.manager(2).Progress(t.Context())
		got := strings.Join(p.WaitsFor, "; ")
		assert.Contains(t, got, "n4: dead", "waits")
		assert.Equal(t, "dead", p.Nodes[3].Health, "waits")
		w.with(func() { w.host(4).noFill = false })
		w.host(4).start(false)
		w.ends("n1 n2 n3 n4")
	}))
}

func TestSlowestNodeDecidesTheTimeLeft(t *testing.T) {
	p := api.RingProgress{BytesDone: 200, Rate: 100, Nodes: []api.NodeProgress{
		{ID: "fast", Health: api.MemberAlive, ReplicaGroups: 2, ReplicaGroupsLeft: 1, Received: 180, Rate: 90},
		{ID: "slow", Health: api.MemberAlive, ReplicaGroups: 2, ReplicaGroupsLeft: 1, Received: 20, Rate: 10},
	}}
	estimateTotals(&p, map[ring.NodeID]int64{"fast": 220, "slow": 220})
	assert.Equal(t, ptr(20.0), p.RemainingS)
}

// The remaining time of a change is unknown while a participant is dead.
func TestTimeLeft(t *testing.T) {
	transferring := api.NodeProgress{
		ID: "a", State: "joining", Health: "alive", ReplicaGroups: 2, ReplicaGroupsLeft: 1, Received: 100,
	}
	for _, c := range []struct {
		other api.NodeProgress
		left  *float64
	}{
		{api.NodeProgress{State: "member", Health: "alive"}, ptr(10.0)},
		{api.NodeProgress{State: "lost", Health: "dead"}, ptr(10.0)},
		{api.NodeProgress{State: "member", Health: "dead"}, nil},
		{api.NodeProgress{State: "leaving", Health: "dead"}, nil},
	} {
		p := api.RingProgress{BytesDone: 100, Rate: 10, Nodes: []api.NodeProgress{transferring, c.other}}
		estimateTotals(&p, map[ring.NodeID]int64{"a": 200})
		assert.Equal(t, c.left, p.RemainingS, "%s, %s", c.other.State, c.other.Health)
	}
}

// A plan reports in advance that too few members are alive to agree on it.
func TestPlanWithoutAMajority(t *testing.T) {
	noFaults(t, inWorld(t, 1, 4, 5, func(t *testing.T, w *world) {
		w.settle()
		plan := func(want string) {
			t.Helper()
			p, err := w.manager(1).PlanChange(t.Context(), api.RingChange{Add: []string{"n5"}})
			require.NoError(t, err)
			if got := strings.Join(p.Refused, "; "); got != want {
				t.Errorf("refused: %q, want %q", got, want)
			}
		}
		w.host(3).kill()
		w.settle()
		plan(`n3 is dead, and a ring change needs every member that stays: bring back every dead member, remove it with POST /v1/cluster/ring {"remove":["n3"]} (rondo ring remove n3), or replace it with POST /v1/cluster/ring {"replace":[{"old":"n3","new":"n5"}]} (rondo ring replace n3 n5)`)
		w.host(4).kill()
		w.settle()
		plan("a majority of the 4 members has to agree, and n3 and n4 are dead: bring members back until 3 are up; only if the dead nodes have permanently lost their data, start n3 and n4 with empty data directories, preview a rebuild with " + previewRebuildRequest + ", and run it with " + startRebuildRequest)
		err := w.change(1, api.RingChange{Add: []string{"n5"}})
		assert.Equal(t, Unavailable, codeOf(err), "the change itself: %v", err)
	}))
}

// A node that may have lost promises does not vote until the others have responded to it. Then they
// choose one version without it, and it is a normal voter again.
func TestRecoveringMemberAbstainsForOneVersion(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 4, func(t *testing.T, w *world) {
		w.settle()
		w.host(1).kill()
		delete(w.host(1).meta, "paxos/ring")
		w.host(2).kill()
		w.host(1).start(true)
		time.Sleep(time.Minute)
		assert.True(t, w.manager(1).votes.mayHaveLostVotes.Load(), "mayHaveLostVotes of n1, which has heard from only one member")
		replace := api.RingChange{Replace: []api.Replacement{{Old: "n2", New: "n4"}}}
		err := w.change(3, replace)
		assert.Equal(t, Unavailable, codeOf(err), "a change without a majority")
		assert.ErrorContains(t, err, "can vote now", "a change without a majority")
		w.host(1).kill() // the recovery state survives a restart
		w.host(1).start(false)
		w.settle()
		assert.True(t, w.manager(1).votes.mayHaveLostVotes.Load(), "mayHaveLostVotes of n1 must persist")
		w.host(2).start(false)
		w.until(time.Minute, "a version is decided without n1", func() bool {
			return w.newest().Version() == 2
		})
		w.settle()
		w.host(2).kill()
		w.settle()
		assert.NoError(t, w.change(3, replace), "n1 and n3 are a majority")
	}))
	// A member whose vote is needed for a majority votes again when all others have responded and
	// earlier proposals have expired.
	noFaults(t, inWorld(t, 1, 2, 3, func(t *testing.T, w *world) {
		w.settle()
		w.host(1).kill()
		delete(w.host(1).meta, "paxos/ring")
		w.host(1).start(true)
		w.until(2*time.Minute, "n1 takes part", func() bool { return !w.manager(1).votes.mayHaveLostVotes.Load() })
		assert.NoError(t, w.change(2, api.RingChange{Add: []string{"n3"}}))
		w.ends("n1 n2 n3")
	}))
}
