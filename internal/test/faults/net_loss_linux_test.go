//go:build system

package faults

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/proc"
	"github.com/rondodb/rondo/internal/test/effort"
)

// F12: the replica protocol connections between two nodes are blackholed, but new connections work.
// Requests succeed within their deadline through the third replica. The kernel closes the dead
// connections (TCP_USER_TIMEOUT), and the nodes reconnect while the old connections' packets are
// still dropped.
func TestHalfOpenConnections(t *testing.T) {
	t.Parallel()
	n, c := namespaces(t, 3)
	l, w := c.underLoad(3 * time.Second)
	a, b := c.nodes[0], c.nodes[1]
	dead := n.connections(a, b)
	if len(dead) < 2 { // one in each direction at least
		t.Fatalf("connections between n1 and n2: %q, want at least 2", dead)
	}
	n.silence(dead)
	began := time.Now()
	l.note("%d connections between n1 and n2 go dead", len(dead))
	took := c.until(30*time.Second, func(context.Context) error {
		for _, p := range []*proc.Process{a, b} {
			for _, open := range n.established(p) {
				for _, d := range dead {
					if open == d || open == d.back() {
						return fmt.Errorf("%s still holds %v", p.Name, d)
					}
				}
			}
		}
		return nil
	})
	l.note("the kernel has ended them after %v", took.Round(time.Millisecond))
	all, err := client.New(client.Config{Nodes: []string{a.URL()}, Timeout: probeTimeout})
	c.must(err)
	defer all.Close()
	took = c.until(30*time.Second, func(ctx context.Context) error {
		_, err := all.With(client.Options{W: "all"}).Put(ctx, "witness", "all-of-them", []byte("v"))
		return err
	})
	l.note("n1 writes to all replicas again after %v more, by %d new connections", took.Round(time.Millisecond), len(n.connections(a, b)))
	ended := time.Now()
	n.heal()
	w.stopAfter(2 * time.Second)
	w.checkAvailable("through all nodes, meanwhile", w.between(began, ended, c.nodes...))
	l.mustPass()
}

// F13: a third of all UDP packets are lost. Gossip also probes over TCP, so no node is marked down
// for long. Data never travels over UDP.
func TestUDPLoss(t *testing.T) {
	t.Parallel()
	n, c := namespaces(t, 3)
	l, w := c.underLoad(2 * time.Second)
	n.loseUDP(30)
	began := time.Now()
	l.note("30 %% of UDP packets are lost")
	since := map[string]time.Time{} // observer and member → when the member was first seen dead
	worst := map[string]time.Duration{}
	looks := 0
	for time.Since(began) < effort.PickNightly(25*time.Second, 40*time.Second) {
		for _, p := range c.nodes {
			all, err := members(t.Context(), p)
			c.must(err)
			for _, m := range all {
				who := p.Name + " sees " + m.Name + " " + m.Health
				for _, health := range []string{"unreachable", "dead"} {
					if other := p.Name + " sees " + m.Name + " " + health; other != who {
						delete(since, other)
					}
				}
				if m.Health == "alive" {
					continue
				}
				if since[who].IsZero() {
					since[who] = time.Now()
				}
				worst[who] = max(worst[who], time.Since(since[who]))
			}
			looks++
		}
		c.sleep(pollTick)
	}
	ended := time.Now()
	if dropped := n.lost(); dropped < 50 {
		t.Errorf("dropped UDP packets: got %d, want at least 50", dropped)
	} else {
		t.Logf("%d UDP packets were dropped; not alive in %d looks, longest: %v", dropped, looks, worst)
	}
	for who, d := range worst {
		if d > 10*time.Second {
			t.Errorf("%s for %v, want at most 10 s", who, d)
		}
	}
	n.heal()
	l.note("no more loss; all is well after %v", c.awaitHealed(time.Minute).Round(time.Millisecond))
	w.stop()
	w.checkAvailable("through all nodes, meanwhile", w.between(began, ended, c.nodes...))
	l.mustPass()
}

// tuple identifies a TCP connection by its local and remote address and port.
type tuple struct{ local, remote string }

func (c tuple) back() tuple { return tuple{c.remote, c.local} }

// element formats the tuple as an nftables set element.
func (c tuple) element() string {
	return strings.ReplaceAll(c.local, ":", " . ") + " . " +
		strings.ReplaceAll(c.remote, ":", " . ")
}

// established returns the established TCP connections in a node's namespace.
func (n *network) established(p *proc.Process) (open []tuple) {
	n.t.Helper()
	out, err := output("", "ip", "netns", "exec", n.prefix+"."+p.Name, "ss", "-Htn", "state", "established")
	require.NoError(n.t, err)
	for line := range strings.Lines(out) {
		f := strings.Fields(line)
		if len(f) < 4 {
			n.t.Fatalf("line of ss: got %q, want at least 4 fields", line)
		}
		// A dual-stack socket shows IPv4 addresses as [::ffff:10.1.2.3].
		plain := strings.NewReplacer("[::ffff:", "", "]", "")
		open = append(open, tuple{plain.Replace(f[2]), plain.Replace(f[3])})
	}
	return open
}

// connections returns the established replica protocol connections between two nodes, as a sees
// them.
func (n *network) connections(a, b *proc.Process) (open []tuple) {
	n.t.Helper()
	port := fmt.Sprint(":", peerPort)
	for _, c := range n.established(a) {
		if strings.HasPrefix(c.remote, n.addr[b].String()+":") &&
			(strings.HasSuffix(c.remote, port) ||
				strings.HasSuffix(c.local, port)) {
			open = append(open, c)
		}
	}
	return open
}

// silence drops the packets of connections, both ways.
func (n *network) silence(all []tuple) {
	n.t.Helper()
	var b strings.Builder
	for _, c := range all {
		fmt.Fprintf(&b, "add element bridge faults half { %s, %s }\n", c.element(), c.back().element())
	}
	n.switchRules(b.String())
}

// lost returns the number of UDP packets that the switch has dropped.
func (n *network) lost() (packets int) {
	n.t.Helper()
	out, err := output("", "ip", "netns", "exec", n.prefix+".switch", "nft", "list", "chain", "bridge", "faults", "loss")
	require.NoError(n.t, err)
	_, after, _ := strings.Cut(out, "counter packets ")
	_, err = fmt.Sscan(after, &packets)
	require.NoError(n.t, err, "read the counter of %q", out)
	return packets
}
