package paxos

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestProposalsAgree(t *testing.T) {
	for n := 1; n <= 7; n++ {
		inBubble(t, n, uint64(n), func(c *cluster) {
			var all sync.WaitGroup
			for _, node := range c.nodes {
				all.Go(func() {
					_, err := node.propose(time.Hour, 1, "by "+node.id)
					assert.NoError(t, err, "%d nodes", n)
				})
			}
			all.Wait()
			if got := c.decided[1]; !strings.HasPrefix(got, "by ") {
				t.Errorf("decision of %d nodes: got %q, want the prefix %q", n, got, "by ")
			}
		})
	}
}

// A node that is the only voter chooses without a message. A proposer that is not a voter uses only
// messages.
func TestProposerNeedNotBeAVoter(t *testing.T) {
	inBubble(t, 3, 1, func(c *cluster) {
		c.set(func() { c.loss = 1 })
		agent, ctx, _ := c.nodes["a"].now()
		got, err := agent.Propose(ctx, "ring", 1, []string{"a"}, []byte("about it"), []byte("x"))
		assert.NoError(t, err, "as the only voter")
		assert.Equal(t, "x", string(got), "as the only voter")
		c.set(func() { c.loss = 0 })
		agent, ctx, _ = c.nodes["c"].now()
		got, err = agent.Propose(ctx, "ring", 1, []string{"a"}, []byte("about it"), []byte("y"))
		assert.NoError(t, err, "as a non-voter")
		assert.Equal(t, "x", string(got), "as a non-voter")
		if puts := c.nodes["c"].disk.puts; puts != 0 {
			t.Errorf("records written by a non-voter: got %d, want 0", puts)
		}
	})
}

// Of two sides of a partition the one with the majority decides; the other one says that its value
// certainly is not.
func TestPartition(t *testing.T) {
	inBubble(t, 5, 1, func(c *cluster) {
		c.cutOff("a", "b")
		_, err := c.nodes["a"].propose(10*time.Second, 1, "minority")
		assert.ErrorIs(t, err, ErrNoMajority)
		assert.NotErrorIs(t, err, ErrOutcomeUnknown)
		assert.ErrorIs(t, err, context.DeadlineExceeded)
		got, err := c.nodes["c"].propose(10*time.Second, 1, "majority")
		assert.NoError(t, err)
		assert.Equal(t, "majority", got)
		_, err = c.nodes["b"].propose(10*time.Second, 1, "minority")
		assert.ErrorIs(t, err, ErrNoMajority)
		assert.NotErrorIs(t, err, ErrOutcomeUnknown)
		c.set(func() { c.cut = nil })
		got, err = c.nodes["a"].propose(10*time.Second, 1, "minority")
		assert.NoError(t, err, "after the partition")
		assert.Equal(t, "majority", got, "after the partition")
	})
}

// Without ErrOutcomeUnknown no voter was asked to accept; with it one may have been, and the value may
// be decided later.
func TestOutcomeIsReportedCorrectly(t *testing.T) {
	inBubble(t, 3, 1, func(c *cluster) {
		c.set(func() { c.drop = func(_, to string, k Kind) bool { return k == Prepare } })
		_, err := c.nodes["a"].propose(10*time.Second, 1, "x")
		assert.ErrorIs(t, err, ErrNoMajority, "only prepared")
		assert.NotErrorIs(t, err, ErrOutcomeUnknown, "only prepared")
		assert.Zero(t, c.accepted[1], "only prepared")
		for _, want := range []string{
			"propose ring 1", "of 3", "b: context deadline exceeded",
			"c: context deadline exceeded",
		} {
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("only prepared: %v: want %q in it", err, want)
			}
		}
		c.set(func() { c.drop = func(_, to string, k Kind) bool { return k == Accept } })
		_, err = c.nodes["a"].propose(10*time.Second, 1, "x")
		assert.ErrorIs(t, err, ErrNoMajority, "accepted only by the proposer")
		assert.ErrorIs(t, err, ErrOutcomeUnknown, "accepted only by the proposer")
		c.set(func() { c.drop = nil })
		got, err := c.nodes["b"].propose(10*time.Second, 1, "y")
		assert.NoError(t, err)
		assert.Contains(t, []string{"x", "y"}, got)
		if c.decided[1] == "x" { // b has learned it from a; what follows must not depend on that
			return
		}
		got, err = c.nodes["a"].propose(10*time.Second, 1, "z")
		assert.NoError(t, err)
		assert.Equal(t, "y", got, "another value was chosen before")
	})
}

// A proposer that has sent Accept requests only for another proposer's value knows that its own
// value is not chosen.
func TestOutcomeWhenCompletingAnotherProposal(t *testing.T) {
	inBubble(t, 3, 1, func(c *cluster) {
		a, b := c.nodes["a"], c.nodes["b"]
		c.set(func() {
			c.drop = func(_, to string, k Kind) bool {
				return k == Accept &&
					to != "b"
			}
		})
		a.disk.failing(errors.New("disk full"))
		if _, err := a.propose(5*time.Second, 1, "x"); !errors.Is(err, ErrOutcomeUnknown) {
			t.Fatalf("accepted by b alone: got %v, want ErrOutcomeUnknown", err)
		}
		_, err := b.propose(5*time.Second, 1, "y")
		assert.ErrorIs(t, err, ErrNoMajority)
		assert.NotErrorIs(t, err, ErrOutcomeUnknown, "it has only proposed x")
		if _, err := b.propose(5*time.Second, 1, "x"); !errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("proposal by b: got %v, want ErrOutcomeUnknown", err)
		}
		c.set(func() { c.drop = nil })
		c.nodes["c"].adopt(1, "x")
		var decided *AlreadyChosenError
		_, err = b.propose(time.Minute, 1, "y")
		require.ErrorAs(t, err, &decided)
		assert.False(t, decided.AcceptSent)
	})
}

// A voter that knows the outcome ends the proposal. The error names the voters that do not
// participate.
func TestVotersThatDoNotParticipate(t *testing.T) {
	inBubble(t, 3, 1, func(c *cluster) {
		c.nodes["b"].adopt(4, "four")
		c.cutOff("c") // otherwise a and c could form a majority before b replies
		var decided *AlreadyChosenError
		_, err := c.nodes["a"].propose(time.Minute, 1, "x")
		require.ErrorAs(t, err, &decided)
		assert.Equal(t, "4 four", string(decided.Chosen))
		c.set(func() { c.cut = nil })
		_, err = c.nodes["a"].propose(time.Minute, 5, "x")
		assert.ErrorIs(t, err, ErrNoMajority)
		assert.NotErrorIs(t, err, ErrOutcomeUnknown)
		assert.ErrorContains(t, err, "a: does not participate: it knows version 0; c: does not participate: it knows version 0")
		c.nodes["c"].adopt(4, "four")
		got, err := c.nodes["c"].propose(time.Minute, 5, "five")
		assert.NoError(t, err, "with a majority")
		assert.Equal(t, "five", got)
		// The record is of a later instance now.
		c.nodes["c"].mu.Lock()
		c.nodes["c"].version = 3
		c.nodes["c"].mu.Unlock()
		c.set(func() { c.cut = func(from, to string) bool { return from == "b" || to == "b" } })
		c.nodes["a"].adopt(3, "three")
		_, err = c.nodes["a"].propose(time.Minute, 4, "x")
		assert.ErrorIs(t, err, ErrNoMajority, "an old instance")
		assert.ErrorContains(t, err, "c: does not participate: it has moved on to instance 5", "an old instance")
	})
}

// An accepted value with an unknown outcome is pending, after a restart too, until a new proposal
// makes the outcome known.
func TestPending(t *testing.T) {
	inBubble(t, 3, 1, func(c *cluster) {
		a, b := c.nodes["a"], c.nodes["b"]
		c.set(func() {
			c.drop = func(_, to string, k Kind) bool {
				return k == Accept &&
					to != "b"
			}
		})
		began := time.Now()
		a.disk.failing(errors.New("disk full")) // a itself accepts nothing
		if _, err := a.propose(5*time.Second, 1, "x"); !errors.Is(err, ErrOutcomeUnknown) {
			t.Fatalf("proposal: got %v, want ErrOutcomeUnknown", err)
		}
		a.crash(true)
		for range 2 {
			agent, _, _ := b.now()
			instance, value, since, ok := agent.UndecidedValue("ring")
			require.True(t, ok, "no value is undecided")
			require.Equal(t, uint64(1), instance)
			require.Equal(t, "x", string(value))
			require.WithinRange(t, since, began, time.Now())
			b.crash(true)
			b.start()
		}
		c.set(func() { c.drop = nil })
		got, err := b.propose(time.Minute, 1, "y")
		require.NoError(t, err, "to find out")
		require.Equal(t, "x", got, "to find out")
		for _, n := range []*node{b, c.nodes["c"]} {
			agent, _, _ := n.now()
			instance, value, _, ok := agent.UndecidedValue("ring")
			assert.True(t, ok, "undecided value of %s", n.id)
			assert.Equal(t, uint64(1), instance, "undecided value of %s", n.id)
			assert.Equal(t, "x", string(value), "undecided value of %s", n.id)
			n.adopt(1, "x")
			if _, _, _, ok := agent.UndecidedValue("ring"); ok {
				t.Errorf("%s knows, and it is pending", n.id)
			}
			if _, _, _, ok := agent.UndecidedValue("another"); ok {
				t.Error("a register that nobody has used is pending")
			}
		}
		got, err = b.propose(time.Minute, 2, "z")
		require.NoError(t, err, "the next")
		require.Equal(t, "z", got, "the next")
		agent, _, _ := b.now()
		instance, value, _, ok := agent.UndecidedValue("ring")
		assert.True(t, ok, "no value is undecided")
		assert.Equal(t, uint64(2), instance)
		assert.Equal(t, "z", string(value))
	})
}

// A node that abstains answers nothing, itself included, and not after a restart either; from the
// next instance on it does.
func TestAbstain(t *testing.T) {
	inBubble(t, 3, 1, func(c *cluster) {
		a := c.nodes["a"]
		agent, _, _ := a.now()
		for _, through := range []uint64{2, 1} {
			require.NoError(t, agent.Abstain("ring", through))
		}
		if a.disk.puts != 1 {
			t.Errorf("%d records were written, want 1", a.disk.puts)
		}
		c.cutOff("c")
		for instance := uint64(1); instance <= 3; instance++ {
			for _, id := range []string{"a", "b"} {
				got, err := c.nodes[id].propose(20*time.Second, instance, "x")
				switch {
				case instance == 3:
					assert.NoError(t, err, "instance 3 by %s", id)
					assert.Equal(t, "x", got, "instance 3 by %s", id)
				case !errors.Is(err, ErrNoMajority) || !strings.Contains(err.Error(),
					"a: does not participate: it may have lost promises up to instance 2"):
					t.Errorf("instance %d by %s: %v", instance, id, err)
				}
			}
			a.crash(true)
			a.start()
			for _, n := range c.nodes {
				n.adopt(instance, "x")
			}
		}
		agent, _, _ = a.now()
		a.disk.failing(errors.New("disk full"))
		assert.ErrorContains(t, agent.Abstain("ring", 9), "disk full", "a full disk")
		a.disk.failing(nil)
		got, err := a.propose(20*time.Second, 4, "y")
		assert.NoError(t, err)
		assert.Equal(t, "y", got)
	})
}
