package paxos

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/internal/test/effort"
)

// Nodes propose one instance after another while messages are lost, duplicated and delayed, the
// network is partitioned, and nodes crash. Every instance has one value, and all nodes make
// progress when the faults end.
func TestAgentsAgreeUnderFaults(t *testing.T) {
	seeds := effort.Pick[uint64](10, 60)
	instances := 0
	for seed := range seeds {
		inBubble(t, 3+int(seed%4), seed, func(c *cluster) { instances += c.chaos(seed) })
	}
	t.Logf("%d instances were decided in %d runs", instances, seeds)
}

// chaos is a minute of faults, and as long as it takes without. It returns how many instances were
// decided.
func (c *cluster) chaos(seed uint64) int {
	c.set(func() { c.loss, c.double, c.delay = 0.1, 0.1, 50*time.Millisecond })
	r := rand.New(rand.NewPCG(seed, 2))
	healed, goal := make(chan struct{}), uint64(0)
	var drivers sync.WaitGroup
	for _, n := range c.nodes {
		drivers.Go(func() {
			for {
				select {
				case <-healed:
					if c.behind(goal) == 0 {
						return
					}
				default:
				}
				instance := n.next()
				n.learn(instance, n.proposeAnything(20*time.Second, instance))
				time.Sleep(c.upTo(500 * time.Millisecond))
			}
		})
	}
	for range 100 {
		n := c.nodes[c.ids[r.IntN(len(c.ids))]]
		switch r.IntN(5) {
		case 0, 1:
			n.crash(r.IntN(2) == 0)
			time.Sleep(time.Duration(r.IntN(2000)) * time.Millisecond)
			n.start()
		case 2:
			c.cutOff(n.id, c.ids[r.IntN(len(c.ids))])
		case 3:
			// it receives, but cannot send
			c.set(func() { c.cut = func(from, to string) bool { return from == n.id } })
		case 4:
			c.set(func() { c.cut = nil })
		}
		time.Sleep(time.Duration(r.IntN(1000)) * time.Millisecond)
	}
	c.set(func() { c.cut, c.loss, c.double = nil, 0, 0 })
	for _, n := range c.nodes {
		goal = max(goal, n.next()+2)
	}
	close(healed)
	drivers.Wait()
	return len(c.decided)
}

// behind is how many nodes have not reached the instance.
func (c *cluster) behind(instance uint64) int {
	count := 0
	for _, n := range c.nodes {
		if n.next() < instance {
			count++
		}
	}
	return count
}

func (n *node) proposeAnything(d time.Duration, instance uint64) error {
	value := fmt.Sprintf("%d by %s after %d", instance, n.id, n.c.upTo(time.Hour))
	got, err := n.propose(d, instance, value)
	if err == nil {
		n.adopt(instance, got)
	}
	return err
}

// learn takes from an error what was decided, and compares it.
func (n *node) learn(instance uint64, err error) {
	var decided *AlreadyChosenError
	if !errors.As(err, &decided) {
		return
	}
	var version uint64
	fmt.Sscan(string(decided.Chosen), &version)
	_, value, _ := strings.Cut(string(decided.Chosen), " ")
	if version < instance {
		n.c.fault("instance %d is called over by version %d", instance, version)
	}
	n.c.note(n.id, version, value)
	n.adopt(version, value)
}

// Whichever step of a proposal a node crashes at, the proposer or another one, with its process or
// with the power: one value is decided.
func TestCrashAtEveryStep(t *testing.T) {
	steps := 0
	for _, power := range []bool{true, false} {
		for _, victim := range []string{"a", "b"} {
			for k, more := 1, true; more; k++ {
				inBubble(t, 3, uint64(k), func(c *cluster) {
					c.cutOff("c")
					more = c.crashAt(victim, k, power)
					c.cutOff("a")
					// The others go on; then all of them agree.
					for _, id := range []string{"b", "c", "b"} {
						if _, err := c.nodes[id].propose(time.Minute, 1, "by "+id); err != nil {
							c.fault("step %d of %s: %s: %v", k, victim, id, err)
						}
					}
					c.set(func() { c.cut = nil })
					if _, err := c.nodes["a"].propose(time.Minute, 1, "again"); err != nil {
						c.fault("step %d of %s: again: %v", k, victim, err)
					}
				})
				steps++
			}
		}
	}
	assert.GreaterOrEqual(t, steps, 20, "steps")
	t.Logf("%d steps", steps)
}

// crashAt has a propose, and the victim crash and restart at its step k. False where there is no
// such step.
func (c *cluster) crashAt(victim string, k int, power bool) bool {
	crashed := make(chan struct{})
	count := 0
	c.set(func() {
		c.step = func(node string) {
			if node != victim {
				return
			}
			c.mu.Lock()
			count++
			now := count == k
			c.mu.Unlock()
			if now {
				c.nodes[victim].crash(power)
				close(crashed)
			}
		}
	})
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, err := c.nodes["a"].propose(10*time.Second, 1, "by a")
		if err != nil && victim != "a" && !errors.Is(err, ErrNoMajority) {
			c.fault("step %d of %s: %v", k, victim, err)
		}
	}()
	reached := true
	select {
	case <-crashed:
		c.nodes[victim].start()
		<-done
	case <-done:
		select {
		case <-crashed:
			c.nodes[victim].start()
		default:
			reached = false
		}
	}
	c.set(func() { c.step = nil })
	return reached
}
