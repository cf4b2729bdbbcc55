//go:build system

package faults

import (
	"testing"
	"time"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/effort"
)

// F9: one node is partitioned from the other two under load, for longer than gossip remembers dead
// nodes. The minority rejects every strict request within its deadline, the majority keeps serving,
// and the cluster heals automatically.
func TestSplit(t *testing.T) {
	t.Parallel()
	n, c := namespaces(t, 3)
	alone, rest := c.nodes[2], c.nodes[:2]
	l, w := c.underLoad(3 * time.Second)
	n.cut([]*proc.Process{alone}, rest)
	split := time.Now()
	l.note("n3 is cut off")
	noticed := split.Add(c.awaitNotAlive(alone, rest...))
	l.note("noticed after %v", noticed.Sub(split).Round(time.Millisecond))
	c.sleep(time.Until(split.Add(effort.PickNightly(20*time.Second, time.Minute))))
	until := time.Now().Add(-probeTimeout) // later requests may complete after the partition heals
	n.heal()
	healed := time.Now()
	took := c.awaitHealed(time.Minute)
	l.note("healed; all is well after %v", took.Round(time.Millisecond))
	back := time.Now()
	w.stopAfter(3 * time.Second)
	w.checkRejected("through the smaller side", w.between(split, until, alone))
	w.show("through the larger side, before it was noticed", w.between(split, noticed, rest...))
	w.checkAvailable("through the larger side, from then on", w.between(noticed, healed, rest...))
	w.show("through all, until all is well", w.between(healed, back, c.nodes...))
	w.checkAvailable("through all, healed", w.between(back, time.Now(), c.nodes...))
	l.mustPass()
}

// F10: a link works in only one direction. The affected node must not count its own replica, or the
// messages that it receives, as a quorum.
func TestOneWayCut(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name string
		cut  func(n *network, one, rest []*proc.Process)
	}{
		{"receives, cannot send", func(n *network, one, rest []*proc.Process) { n.mute(one, rest) }},
		{"sends, cannot receive", func(n *network, one, rest []*proc.Process) { n.mute(rest, one) }},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			n, c := namespaces(t, 3)
			one, rest := c.nodes[2:], c.nodes[:2]
			l, w := c.underLoad(3 * time.Second)
			test.cut(n, one, rest)
			cut := time.Now()
			l.note("n3 %s", test.name)
			noticed := cut.Add(c.awaitNotAlive(one[0], rest...))
			l.note("noticed after %v", noticed.Sub(cut).Round(time.Millisecond))
			c.sleep(time.Until(cut.Add(effort.PickNightly(15*time.Second, 30*time.Second))))
			until := time.Now().Add(-probeTimeout)
			n.heal()
			healed := time.Now()
			l.note("healed; all is well after %v", c.awaitHealed(time.Minute).Round(time.Millisecond))
			back := time.Now()
			w.stopAfter(3 * time.Second)
			w.checkRejected("through it", w.between(cut, until, one...))
			w.show("through the others, before it was noticed", w.between(cut, noticed, rest...))
			w.checkAvailable("through the others, from then on", w.between(noticed, healed, rest...))
			w.checkAvailable("through all, healed", w.between(back, time.Now(), c.nodes...))
			l.mustPass()
		})
	}
}

// F11: a link flaps every 2 s.
func TestFlappingLink(t *testing.T) {
	t.Parallel()
	n, c := namespaces(t, 3)
	alone, rest := c.nodes[2], c.nodes[:2]
	l, w := c.underLoad(3 * time.Second)
	began := time.Now()
	for i := 0; time.Since(began) < effort.PickNightly(15*time.Second, 30*time.Second); i++ {
		if i%2 == 0 {
			n.cut([]*proc.Process{alone}, rest)
		} else {
			n.heal()
		}
		c.sleep(2 * time.Second)
	}
	n.heal()
	ended := time.Now()
	l.note("the link is stable; all is well after %v", c.awaitHealed(time.Minute).Round(time.Millisecond))
	back := time.Now()
	w.stopAfter(3 * time.Second)
	w.checkAvailable("through the nodes between which the link is good", w.between(began, ended, rest...))
	w.show("through the node at the end of the flapping link", w.between(began, ended, alone))
	w.checkAvailable("through all, healed", w.between(back, time.Now(), c.nodes...))
	l.mustPass()
}

// F11: the cluster is split in two, but one node reaches both sides. Gossip probes indirectly, so
// it sees all nodes alive. A coordinator that cannot reach a quorum of a key's owners must fail
// within the deadline.
func TestBridgePartition(t *testing.T) {
	t.Parallel()
	n, c := namespaces(t, 5)
	left, middle, right := c.nodes[:2], c.nodes[2], c.nodes[3:]
	l, w := c.underLoad(3 * time.Second)
	n.cut(left, right)
	began := time.Now()
	l.note("n1 and n2 see n4 and n5 no more; n3 sees all")
	c.sleep(effort.PickNightly(15*time.Second, 30*time.Second))
	n.heal()
	ended := time.Now()
	l.note("healed; all is well after %v", c.awaitHealed(time.Minute).Round(time.Millisecond))
	back := time.Now()
	w.stopAfter(3 * time.Second)
	for _, p := range c.nodes {
		w.checkResponsive("through "+p.Name, w.between(began, ended, p))
	}
	w.show("through the node that sees all", w.between(began, ended, middle))
	w.checkAvailable("through all, healed", w.between(back, time.Now(), c.nodes...))
	l.mustPass()
}
