//go:build system

package faults

import (
	"testing"
	"time"
)

// F16: one node responds half a second late, and requests through the others do not wait for it.
// Latency is only reported here; the simulation asserts in virtual time that p99 stays close to its
// baseline.
func TestSlowNode(t *testing.T) {
	t.Parallel()
	n, c := namespaces(t, 3)
	slow, rest := c.nodes[2], c.nodes[:2]
	c.start()
	l := c.newLoad(nil)
	l.begin()
	w := c.watch(c.nodes...)
	began := time.Now()
	c.sleep(10 * time.Second)
	late := time.Now()
	heal := n.slow(slow, delayedLink{delay: 250 * time.Millisecond})
	l.note("every packet of n3 is 250 ms late, each way")
	c.sleep(20 * time.Second)
	ended := time.Now()
	heal()
	l.note("n3 is as fast as before; all is well after %v", c.awaitHealed(time.Minute).Round(time.Millisecond))
	back := time.Now()
	w.stopAfter(3 * time.Second)
	w.checkAvailable("through the fast nodes, before", w.between(began, late, rest...))
	w.checkAvailable("through the fast nodes, meanwhile", w.between(late, ended, rest...))
	through := w.between(late.Add(probeTimeout), ended, slow)
	w.show("through the slow node, meanwhile", through)
	if got, want := quantile(through, 0.5), 500*time.Millisecond; got < want {
		t.Errorf("half of the requests through the slow node took %v or less, want %v at least: it was not slow", got, want)
	}
	w.checkAvailable("through all, afterwards", w.between(back, time.Now(), c.nodes...))
	l.mustPass()
}

// F14: one node's packets are delayed by 50 to 150 ms and reordered, and one in ten is duplicated.
// This causes no errors.
func TestReorderedAndDuplicatedPackets(t *testing.T) {
	t.Parallel()
	n, c := namespaces(t, 3)
	l, w := c.underLoad(2 * time.Second)
	heal := n.slow(c.nodes[2], delayedLink{
		delay: 50 * time.Millisecond, jitter: 100 * time.Millisecond, duplicate: 0.1,
	})
	began := time.Now()
	l.note("packets of n3 are 50 to 150 ms late, out of order, some twice")
	c.sleep(20 * time.Second)
	ended := time.Now()
	heal()
	l.note("n3's link is good; all is well after %v", c.awaitHealed(time.Minute).Round(time.Millisecond))
	w.stop()
	w.checkAvailable("through the others, meanwhile", w.between(began, ended, c.nodes[:2]...))
	w.checkResponsive("through it, meanwhile", w.between(began, ended, c.nodes[2]))
	l.mustPass()
}
