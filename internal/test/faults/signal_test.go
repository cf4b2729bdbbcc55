//go:build system

package faults

import (
	"bufio"
	"fmt"
	"net"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/effort"
)

// others returns all nodes except p.
func (c *cluster) others(p *proc.Process) []*proc.Process {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(o *proc.Process) bool { return o == p })
}

// sleep sleeps while the load runs.
func (c *cluster) sleep(d time.Duration) {
	c.t.Helper()
	if !wait(c.t.Context(), d) {
		c.t.Fatal("the test was ended")
	}
}

// The basic case, which runs at every effort level: one node is killed under load and restarts.
func TestKillOneNode(t *testing.T) {
	t.Parallel()
	c := loopback(t, 3)
	c.start()
	l := c.newLoad(nil)
	l.begin()
	c.sleep(time.Second)
	c.kill(c.nodes[2])
	l.note("kill -9 of n3")
	c.sleep(time.Second)
	c.restart(c.nodes[2])
	l.note("n3 is back")
	c.sleep(time.Second)
	l.mustPass()
}

// F1, F2: each node in turn is killed under load. It dies while coordinating requests, whose
// clients see a broken connection. Each such write is applied either completely or not at all.
func TestKillMinorityInALoop(t *testing.T) {
	t.Parallel()
	c := loopback(t, 3)
	l, w := c.underLoad(2 * time.Second)
	var through []probeResult
	for round := range effort.PickNightly(4, 10) {
		victim := c.nodes[round%3]
		killed := time.Now()
		c.kill(victim)
		l.note("kill -9 of %s", victim.Name)
		c.sleep(time.Second)
		c.restart(victim)
		c.sleep(time.Until(killed.Add(3 * time.Second)))
		through = append(through, w.between(killed, time.Now(), c.others(victim)...)...)
	}
	w.stop()
	w.checkAvailable("through the nodes that were not killed", through)
	l.mustPass()
}

// F3: all nodes are killed at once under load. They are ready again within 30 s, with the same
// ring.
func TestKillAll(t *testing.T) {
	t.Parallel()
	c := loopback(t, 3)
	c.start()
	l := c.newLoad(nil)
	l.begin()
	for range 3 {
		c.sleep(3 * time.Second)
		ring := c.ring() // includes the settings of the buckets that the load has created
		c.kill(c.nodes...)
		began := time.Now()
		c.restart(c.nodes...)
		l.note("kill -9 of all: ready again after %v", time.Since(began).Round(time.Millisecond))
		if got := c.ring(); got != ring {
			t.Errorf("the ring after the restart is %s, want %s", got, ring)
		}
	}
	c.sleep(2 * time.Second)
	l.mustPass()
}

// Without a majority of the owners, every strict request fails within its deadline. The cluster
// recovers when they return.
func TestKillMajority(t *testing.T) {
	t.Parallel()
	c := loopback(t, 3)
	c.start()
	l := c.newLoad(nil)
	l.begin()
	w := c.watch(c.nodes[0])
	c.sleep(3 * time.Second)
	c.kill(c.nodes[1:]...)
	l.note("kill -9 of n2 and n3")
	from := time.Now()
	c.sleep(12 * time.Second)
	// Later requests may be served by the restarted nodes.
	until := time.Now().Add(-probeTimeout)
	c.restart(c.nodes[1:]...)
	l.note("n2 and n3 are back; all is well after %v", c.awaitHealed(readyTime).Round(time.Millisecond))
	back := time.Now()
	w.stopAfter(3 * time.Second)
	w.checkRejected("through n1, without n2 and n3", w.between(from, until, c.nodes[0]))
	w.checkAvailable("through n1, with all", w.between(back, time.Now(), c.nodes[0]))
	l.mustPass()
}

// F15: a node is paused and later resumed. The others detect the pause and keep serving. The node
// rejoins automatically, and no read returns a value that was overwritten in the meantime.
func TestPause(t *testing.T) {
	t.Parallel()
	for _, length := range []time.Duration{5 * time.Second, 40 * time.Second} {
		t.Run(length.String(), func(t *testing.T) {
			t.Parallel()
			c := loopback(t, 3)
			l, w := c.underLoad(2 * time.Second)
			victim, rest := c.nodes[2], c.nodes[:2]
			c.must(victim.Pause())
			paused := time.Now()
			l.note("SIGSTOP of n3")
			noticed := paused.Add(c.awaitNotAlive(victim, rest...))
			l.note("its silence is noticed after %v", noticed.Sub(paused).Round(time.Millisecond))
			c.sleep(time.Until(paused.Add(length)))
			c.must(victim.Resume())
			resumed := time.Now()
			l.note("SIGCONT of n3; all is well after %v", c.awaitHealed(time.Minute).Round(time.Millisecond))
			healed := time.Now()
			w.stopAfter(3 * time.Second)
			w.show("through the others, before it was noticed", w.between(paused, noticed, rest...))
			w.checkAvailable("through the others, from then on until all is well", w.between(noticed, healed, rest...))
			w.show("through it, from SIGCONT until all is well", w.between(resumed, healed, victim))
			w.checkAvailable("through all, healed", w.between(healed, time.Now(), c.nodes...))
			l.mustPass()
		})
	}
}

// F6: each node is restarted every 5 s, alternately by kill -9 and SIGTERM. Quorum is never lost
// for long, and contexts stay small although every unclean shutdown creates a new incarnation.
func TestRestartStorm(t *testing.T) {
	t.Parallel()
	c := loopback(t, 3)
	c.start()
	l := c.newLoad(nil)
	l.begin()
	w := c.watch(c.nodes...)
	began := time.Now()
	restarts := 0
	for ; time.Since(began) < effort.PickNightly(20*time.Second, time.Minute); restarts++ {
		victim := c.nodes[restarts%3]
		next := time.Now().Add(5 * time.Second / 3)
		if restarts%2 == 0 {
			c.kill(victim)
		} else if err := victim.Stop(15 * time.Second); err != nil {
			t.Fatal(err)
		}
		c.restart(victim)
		c.sleep(time.Until(next))
	}
	ended := time.Now()
	l.note("%d restarts are over; all is well after %v", restarts, c.awaitHealed(time.Minute).Round(time.Millisecond))
	healed := time.Now()
	w.stopAfter(3 * time.Second)
	during := w.between(began, ended, c.nodes...)
	w.show(fmt.Sprint("during ", restarts, " restarts, through all nodes, also those that are down"), during)
	if gap := longestOutage(began, ended, during); gap > 5*time.Second {
		t.Errorf("no request succeeded for %v, want at most 5 s", gap)
	} else {
		t.Logf("longest time without a success: %v", gap.Round(time.Millisecond))
	}
	w.checkAvailable("through all, healed", w.between(healed, time.Now(), c.nodes...))
	longest := 0
	for _, o := range l.mustPass().History {
		longest = max(longest, len(o.ContextOut))
	}
	assert.NotZero(t, longest, "bytes of the longest context")
	assert.LessOrEqual(t, longest, 4<<10, "bytes of the longest context")
	t.Logf("the longest context has %d bytes", longest)
}

// F8: a node gets SIGTERM, and SIGKILL one second later while it is still draining. As with kill
// -9, no acknowledged write is lost.
func TestKillWhileDraining(t *testing.T) {
	t.Parallel()
	c := loopback(t, 3)
	c.start()
	l := c.newLoad(nil)
	l.begin()
	c.sleep(2 * time.Second)
	for round := range 6 {
		victim := c.nodes[round%3]
		sendPartialRequest(t, victim)
		c.must(victim.Signal(syscall.SIGTERM))
		c.sleep(time.Second)
		if !victim.Running() {
			t.Fatalf("%s has drained within a second although a request is under way: SIGKILL hits nothing", victim.Name)
		}
		c.kill(victim)
		l.note("SIGTERM of %s, and SIGKILL after 1 s", victim.Name)
		c.restart(victim)
		c.sleep(time.Second)
	}
	l.note("all is well after %v", c.awaitHealed(time.Minute).Round(time.Millisecond))
	l.mustPass()
}

// sendPartialRequest sends half a request, so that the node has something to wait for when it drains.
func sendPartialRequest(t *testing.T, p *proc.Process) {
	t.Helper()
	conn, err := net.Dial("tcp", net.JoinHostPort(p.Host, fmt.Sprint(p.HTTP)))
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() }) // the node has reset it by then
	_, err = fmt.Fprint(conn, "PUT /v1/kv/held/k?timeout=60s HTTP/1.1\r\nHost: x\r\nContent-Length: 1000\r\nExpect: 100-continue\r\n\r\n")
	require.NoError(t, err)
	// The node sends "100 Continue" once it is handling the request.
	require.NoError(t, conn.SetReadDeadline(time.Now().Add(5*time.Second)))
	line, err := bufio.NewReader(conn).ReadString('\n')
	require.NoError(t, err)
	require.Equal(t, "HTTP/1.1 100 Continue\r\n", line)
}
