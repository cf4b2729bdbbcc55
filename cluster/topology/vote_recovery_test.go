package topology

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/ring"
)

// A member votes for a version with one other that dies with the outcome, and forgets its vote. If
// it voted again there would be two rings of one version: so it does not, where its store has found
// out; where not, this test sees the two.
func TestForgottenVoteMakesNoSecondRing(t *testing.T) {
	play := func(doubtful bool) []string {
		return inWorld(t, 1, 3, 5, func(t *testing.T, w *world) {
			w.settle()
			w.split([]int{1, 3, 4}, []int{2, 5})
			w.with(func() {
				w.hook = func(h *host, at string, version uint64) {
					if h == w.host(3) && at == "adopt transferring" && version == 2 {
						w.host(3).die() // only this host knows the chosen value
						w.host(1).die()
					}
				}
			})
			if err := w.change(3, api.RingChange{Add: []string{"n4"}}); codeOf(err) != "" &&
				codeOf(err) != Unknown {
				t.Fatalf("got %v, want success or an unknown outcome", err)
			}
			w.with(func() { w.hook = nil })
			w.host(3).kill()
			w.host(1).kill()
			clear(w.host(1).meta)
			w.host(1).start(doubtful)
			w.split()
			w.settle()
			replace := api.RingChange{Replace: []api.Replacement{{Old: "n3", New: "n5"}}}
			if err := w.change(2, replace); doubtful != (codeOf(err) == Unavailable) {
				t.Errorf("a change by voters that do not know the chosen value: got %v, want unavailable: %t", err, doubtful)
			}
			w.host(3).start(false)
			if doubtful {
				w.ends("n1 n2 n3 n4")
				return
			}
			time.Sleep(5 * time.Second)
		})
	}
	noFaults(t, play(true))
	if faults := play(false); len(faults) == 0 {
		t.Error("a forgotten vote does no harm: the test shows nothing")
	}
}

// forgets kills a host and starts it without what it knew of agreements; its store has found out.
func (w *world) forgets(i int) {
	w.host(i).kill()
	w.with(func() { clear(w.host(i).meta) })
	w.host(i).start(true)
}

func (w *world) trusts(i int) func() bool {
	return func() bool { return !w.manager(i).votes.mayHaveLostVotes.Load() }
}

// changes waits until a change of the ring is agreed on.
func (w *world) changes(by int, within time.Duration) {
	w.t.Helper()
	poll.Until(w.t, "a ring change to be agreed", within, time.Second, func() error {
		return w.change(by, api.RingChange{Set: map[string]api.RingSetting{"n1": {Weight: ptr(7)}}})
	})
}

// Two members abstain from one version if the second loses its data before the others have chosen
// that version without the first. Of three members, only one would ever be able to vote.
func TestSecondLossWhileAbstaining(t *testing.T) {
	for _, members := range []int{3, 4, 5} {
		noFaults(t, inWorld(t, 1, members, members, func(t *testing.T, w *world) {
			w.settle()
			for i := 2; i <= members; i++ { // each as soon as the one before has found out
				w.forgets(i)
				w.until(2*time.Minute, "it stands aside", w.trusts(i))
			}
			w.changes(1, 2*time.Minute)
		}))
	}
}

// leftAlone has all others die as soon as a host has voted for what it proposes.
func (w *world) leftAlone(i, members int, propose func() error) {
	w.t.Helper()
	w.with(func() {
		before := len(w.host(i).meta["paxos/ring"])
		w.hook = func(h *host, at string, _ uint64) {
			const promise = 100 // bytes at most, of a record without a value
			if now := len(h.meta["paxos/ring"]); h == w.host(i) && at == "promise" &&
				now > promise &&
				now != before {
				for o := 1; o <= members; o++ {
					if o != i {
						w.host(o).die()
					}
				}
			}
		}
	})
	err := propose()
	require.Equal(w.t, Unknown, codeOf(err), "what one member has voted for: %v", err)
	w.with(func() { w.hook = nil })
}

// One member has accepted a version, and the others, which are needed for a majority, may have lost
// their votes. They must vote on it again, or its outcome would never be known.
func TestPendingVoteNeedsTheRecoveringMember(t *testing.T) {
	for _, members := range []int{2, 3} {
		noFaults(t, inWorld(t, 1, members, members, func(t *testing.T, w *world) {
			w.settle()
			w.leftAlone(1, members, func() error {
				return w.change(1, api.RingChange{Set: map[string]api.RingSetting{"n1": {Weight: ptr(3)}}})
			})
			for i := 2; i <= members; i++ {
				w.forgets(i)
			}
			w.until(3*time.Minute, "the vote is settled", func() bool { return w.newest().Version() > 1 })
			w.ends(w.members())
			w.changes(2, 2*time.Minute)
		}))
	}
}

// A change that is blocked for days does not delay the vote recovery of a member that has lost its
// data. Otherwise it could not be cancelled after one more failure.
func TestVoteIsRecoveredWhileTransferring(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 4, func(t *testing.T, w *world) {
		w.settle()
		w.with(func() { w.host(4).noFill = true })
		require.NoError(t, w.change(1, api.RingChange{Add: []string{"n4"}}))
		w.settle()
		w.forgets(3)
		time.Sleep(time.Minute)
		require.Equal(t, ring.Transferring, w.newest().Phase())
		require.NotNil(t, w.manager(1).Progress(t.Context()))
		w.host(2).kill()
		w.settle()
		_, err := w.manager(1).CancelChange(t.Context())
		assert.NoError(t, err, "n1 and n3 are a majority")
	}))
}

// Of three members, one is permanently dead and one has lost its data. No node can know what was
// chosen. If the operator accepts that loss, the ring can be changed again.
func TestAcceptLossRestoresTheVote(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 4, func(t *testing.T, w *world) {
		w.settle()
		w.host(2).kill()
		w.forgets(3)
		time.Sleep(5 * time.Minute)
		c := api.RingChange{Replace: []api.Replacement{{Old: "n2", New: "n4"}}}
		err := w.change(1, c)
		assert.Equal(t, Unavailable, codeOf(err), "n3 may have promised something to n2: %v", err)
		w.host(3).kill()
		w.with(func() { w.host(3).accept = true })
		w.host(3).start(false)
		w.until(2*time.Minute, "n3 takes part again", w.trusts(3))
		require.NoError(t, w.change(1, c))
		w.ends("n1 n3 n4")
	}))
}

// A lost member that comes back may be the only one that has accepted a version. It learns the
// outcome like any other member.
func TestVoteOfALostMember(t *testing.T) {
	noFaults(t, inWorld(t, 1, 4, 5, func(t *testing.T, w *world) {
		w.settle()
		w.host(4).kill()
		w.settle()
		w.with(func() { w.host(5).noFill = true })
		err := w.change(1, api.RingChange{
			Replace: []api.Replacement{{Old: "n4", New: "n5"}},
		})
		require.NoError(t, err)
		w.host(4).start(false)
		w.settle()
		w.leftAlone(4, 3, func() error { _, err := w.manager(4).CancelChange(t.Context()); return err })
		for i := 1; i <= 3; i++ {
			w.host(i).kill()
			w.host(i).start(false)
		}
		w.until(time.Minute, "the change is cancelled", func() bool {
			return w.newest().Phase() == ring.Stable
		})
	}))
}

// TestObjectsVanishWhileOpen checks that a node whose open store has lost data participates in the
// ballots of registers again under a later ring version, which is created automatically.
func TestObjectsVanishWhileOpen(t *testing.T) {
	noFaults(t, inWorld(t, 1, 3, 3, func(t *testing.T, w *world) {
		w.registers.Store(true)
		w.settle()
		require.NoError(t, w.manager(2).InvalidatePromises())
		w.host(2).kill()
		w.host(2).start(false)
		from := w.manager(2).PromisesFrom()
		now := w.newest().Version()
		assert.Greater(t, from, now+1, "after a restart it promises from ring %d on, the next one is %d", from, now+1)
		w.until(time.Minute, "there is a ring with new promises", func() bool { return w.newest().Version() >= from })
	}))
}
