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
				t.Errorf("%d nodes decide %q", n, got)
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
		if err != nil || string(got) != "x" {
			t.Errorf("alone: got %q, %v", got, err)
		}
		c.set(func() { c.loss = 0 })
		agent, ctx, _ = c.nodes["c"].now()
		got, err = agent.Propose(ctx, "ring", 1, []string{"a"}, []byte("about it"), []byte("y"))
		if err != nil || string(got) != "x" {
			t.Errorf("from without: got %q, %v", got, err)
		}
		if puts := c.nodes["c"].disk.puts; puts != 0 {
			t.Errorf("who is no voter has written %d records", puts)
		}
	})
}

// Of two sides of a partition the one with the majority decides; the other one says that its value
// certainly is not.
func TestPartition(t *testing.T) {
	inBubble(t, 5, 1, func(c *cluster) {
		c.cutOff("a", "b")
		_, err := c.nodes["a"].propose(10*time.Second, 1, "minority")
		if !errors.Is(err, ErrNoMajority) || errors.Is(err, ErrOutcomeUnknown) ||
			!errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the minority: %v", err)
		}
		if got, err := c.nodes["c"].propose(10*time.Second, 1, "majority"); err != nil ||
			got != "majority" {
			t.Errorf("the majority: %q, %v", got, err)
		}
		if _, err := c.nodes["b"].propose(10*time.Second, 1, "minority"); !errors.Is(err, ErrNoMajority) || errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("the minority: %v", err)
		}
		c.set(func() { c.cut = nil })
		if got, err := c.nodes["a"].propose(10*time.Second, 1, "minority"); err != nil ||
			got != "majority" {
			t.Errorf("after the partition: %q, %v", got, err)
		}
	})
}

// Without ErrOutcomeUnknown no voter was asked to accept; with it one may have been, and the value may
// be decided later.
func TestOutcomeIsReportedCorrectly(t *testing.T) {
	inBubble(t, 3, 1, func(c *cluster) {
		c.set(func() { c.drop = func(_, to string, k Kind) bool { return k == Prepare } })
		_, err := c.nodes["a"].propose(10*time.Second, 1, "x")
		if !errors.Is(err, ErrNoMajority) || errors.Is(err, ErrOutcomeUnknown) || c.accepted[1] != 0 {
			t.Errorf("only prepared: %v", err)
		}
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
		if !errors.Is(err, ErrNoMajority) ||
			!errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("accepted by itself alone: %v", err)
		}
		c.set(func() { c.drop = nil })
		if got, err := c.nodes["b"].propose(10*time.Second, 1, "y"); err != nil ||
			got != "x" && got != "y" {
			t.Errorf("by another: %q, %v", got, err)
		}
		if c.decided[1] == "x" { // b has learned it from a; what follows must not depend on that
			return
		}
		if got, err := c.nodes["a"].propose(10*time.Second, 1, "z"); err != nil || got != "y" {
			t.Errorf("after another was decided: %q, %v", got, err)
		}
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
			t.Fatalf("accepted by b alone: %v", err)
		}
		if _, err := b.propose(5*time.Second, 1, "y"); !errors.Is(err, ErrNoMajority) ||
			errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("it has asked for x only: %v", err)
		}
		if _, err := b.propose(5*time.Second, 1, "x"); !errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("it has asked for its own: %v", err)
		}
		c.set(func() { c.drop = nil })
		c.nodes["c"].adopt(1, "x")
		var decided *AlreadyChosenError
		if _, err := b.propose(time.Minute, 1, "y"); !errors.As(err, &decided) || decided.AcceptSent {
			t.Errorf("over already: %v", err)
		}
	})
}

// A voter that knows the outcome ends the proposal. The error names the voters that do not
// participate.
func TestVotersThatDoNotParticipate(t *testing.T) {
	inBubble(t, 3, 1, func(c *cluster) {
		c.nodes["b"].adopt(4, "four")
		c.cutOff("c") // otherwise a and c could form a majority before b replies
		var decided *AlreadyChosenError
		if _, err := c.nodes["a"].propose(time.Minute, 1, "x"); !errors.As(err, &decided) ||
			string(decided.Chosen) != "4 four" {
			t.Errorf("over already: %v", err)
		}
		c.set(func() { c.cut = nil })
		if _, err := c.nodes["a"].propose(time.Minute, 5, "x"); !errors.Is(err, ErrNoMajority) ||
			errors.Is(err, ErrOutcomeUnknown) ||
			!strings.Contains(err.Error(), "a: does not participate: it knows version 0; c: does not participate: it knows version 0") {
			t.Errorf("refused: %v", err)
		}
		c.nodes["c"].adopt(4, "four")
		if got, err := c.nodes["c"].propose(time.Minute, 5, "five"); err != nil || got != "five" {
			t.Errorf("with a majority: %q, %v", got, err)
		}
		// The record is of a later instance now.
		c.nodes["c"].mu.Lock()
		c.nodes["c"].version = 3
		c.nodes["c"].mu.Unlock()
		c.set(func() { c.cut = func(from, to string) bool { return from == "b" || to == "b" } })
		c.nodes["a"].adopt(3, "three")
		_, err := c.nodes["a"].propose(time.Minute, 4, "x")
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
			t.Fatalf("proposed: %v", err)
		}
		a.crash(true)
		for range 2 {
			agent, _, _ := b.now()
			instance, value, since, ok := agent.UndecidedValue("ring")
			if !ok || instance != 1 || string(value) != "x" || since.Before(began) ||
				since.After(time.Now()) {
				t.Fatalf("pending: %d %q %v %v", instance, value, since, ok)
			}
			b.crash(true)
			b.start()
		}
		c.set(func() { c.drop = nil })
		got, err := b.propose(time.Minute, 1, "y")
		require.NoError(t, err, "to find out")
		require.Equal(t, "x", got, "to find out")
		for _, n := range []*node{b, c.nodes["c"]} {
			agent, _, _ := n.now()
			if instance, value, _, ok := agent.UndecidedValue("ring"); !ok || instance != 1 ||
				string(value) != "x" {
				t.Errorf("%s before it knows: %d %q %v", n.id, instance, value, ok)
			}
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
		if instance, value, _, ok := agent.UndecidedValue("ring"); !ok || instance != 2 ||
			string(value) != "z" {
			t.Errorf("the next: %d %q %v", instance, value, ok)
		}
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
					if err != nil || got != "x" {
						t.Errorf("instance 3 by %s: %q, %v", id, got, err)
					}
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
		if got, err := a.propose(20*time.Second, 4, "y"); err != nil || got != "y" {
			t.Errorf("instance 4: %q, %v", got, err)
		}
	})
}
