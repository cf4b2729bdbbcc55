package gossip

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
)

// testRing describes one side of TestRingsMeet. Lists of names are separated by spaces.
type testRing struct {
	up       string // the members that are running
	down     string // the other members
	founders string // by default, all members
	keys     bool
	joins    bool // the other ring is in --join
	deadSeed bool // an unused address is in --join
	fenced   bool
}

// startRing starts the running members of a ring that is founded now, from the given host number on.
func (c *cluster) startRing(r testRing, first int, otherSeed string) (hosts []*host) {
	membersOf := func(names string) (members []ring.Member) {
		for i, name := range strings.Fields(names) {
			members = append(members, ring.Member{ID: testID(first + i), Name: name, Weight: 1})
		}
		return members
	}
	all := r.up + " " + r.down
	l, err := ring.NewFoundingLayout(fmt.Sprint("ring", first), 16, membersOf(cmp.Or(r.founders, all)), time.Now())
	require.NoError(c.t, err)
	if r.founders != "" {
		changed, err := l.WithMembers(membersOf(all))
		require.NoError(c.t, err)
		l = changed.WithSettingsOf(l)
	}

	for i, name := range strings.Fields(r.up) {
		h := c.host(first+i, 0)
		h.conf.Name = name
		h.conf.HasData = r.keys
		if i > 0 {
			h.conf.Join = []string{gossipAt(first)}
		}
		if r.deadSeed {
			h.conf.Join = append(h.conf.Join, gossipAt(99))
		}
		if r.joins {
			h.conf.Join = append(h.conf.Join, otherSeed)
		}
		h.disk.records[metaLayout] = l.Encode()
		if r.fenced {
			h.disk.records[metaFenced] = binary.BigEndian.AppendUint64(nil, uint64(l.Epoch())+1)
		}
		h.start()
		hosts = append(hosts, h)
	}
	c.within(time.Minute, "starting", func() string { return allSee(hosts...) })
	time.Sleep(time.Second)
	return hosts
}

// TestRingsMeet lists the ways in which two rings with one cluster name meet, and which of them stops.
// The result must not depend on when the nodes were last started.
func TestRingsMeet(t *testing.T) {
	const neither, older, newer = "neither", "older", "newer"
	withKeys := func(r testRing) testRing {
		r.keys = true
		return r
	}
	joining := func(r testRing) testRing {
		r.joins = true
		return r
	}
	var (
		single     = testRing{up: "x"}
		other      = testRing{up: "y"}
		tried      = testRing{up: "x", keys: true, joins: true}
		empty      = testRing{up: "a b c"}
		production = withKeys(empty)
		minority   = testRing{up: "d e", down: "a b c", founders: "a b c", keys: true}
		majority   = testRing{up: "d e f g", down: "a b c", founders: "a b c", keys: true}
		failedOver = testRing{up: "d e", founders: "a b c", keys: true}
	)
	for _, test := range []struct {
		name         string
		older, newer testRing
		stops        string
	}{
		{"a tried node joins an older cluster", production, tried, newer},
		{"a tried node joins a newer cluster", tried, production, older},
		{"a tried node has the name of a member", production, testRing{up: "a", keys: true, joins: true}, newer},
		{"a tried node joins an older single node", withKeys(other), tried, newer},
		{"a single node with keys joins a newer single node", tried, withKeys(other), neither},
		{"two single nodes with keys join each other", tried, joining(withKeys(other)), neither},
		{"a single node with keys joins an empty cluster", empty, tried, newer},
		{"a single node with keys joins an empty single node", other, tried, neither},
		{"a cluster dials a single node whose seed is elsewhere", joining(production), testRing{up: "x", keys: true, deadSeed: true}, neither},
		{"a single node with keys joins a leftover minority", minority, tried, neither},
		{"a single node with keys joins a fenced cluster", testRing{up: "a b c", keys: true, fenced: true}, tried, neither},
		{"a cluster dials a single node without seeds", joining(production), single, neither},

		{"an empty node joins an older cluster", production, joining(single), newer},
		{"an empty node joins a newer, empty cluster", joining(single), empty, older},
		{"an empty node joins a newer, empty node", joining(single), other, older},
		{"an empty node joins a leftover minority", minority, joining(single), neither},
		{"two empty nodes join each other", joining(single), joining(other), newer},
		{"an empty node and one with keys join each other", joining(other), tried, older},
		{"a renamed node joins the one that has its first name", testRing{up: "x", founders: "y", joins: true}, other, older},

		{"wiped founders meet the region that took over", failedOver, joining(empty), newer},
		{"the region that took over dials the wiped founders", joining(failedOver), empty, newer},
		{"the region that took over is empty too", testRing{up: "d e", founders: "a b c"}, joining(empty), newer},
		{"a wiped member has no seeds", testRing{up: "a b", down: "x", keys: true, joins: true}, single, newer},
		{"a wiped member has no seeds, and has got keys", testRing{up: "a b", down: "x", keys: true, joins: true}, withKeys(single), neither},
		{"wiped founders have got keys", failedOver, joining(production), neither},
		{"one of the wiped founders is down, and may have keys", failedOver, testRing{up: "a b", down: "c", joins: true}, neither},
		{"the region that took over has no majority", testRing{up: "d", down: "e", founders: "a b c", keys: true}, joining(empty), neither},

		{"a leftover minority before a restore", joining(minority), joining(empty), neither},
		{"a leftover majority before a restore", joining(majority), joining(empty), neither},
		{"a leftover minority after a restore", joining(minority), joining(production), neither},
		{"a leftover majority after a restore", joining(majority), joining(production), neither},

		{"an unrelated cluster with the same node names", production, joining(empty), neither},
		{"an unrelated cluster with other node names", testRing{up: "p q r", keys: true}, joining(empty), neither},
		{"two clusters with keys", joining(production), joining(production), neither},
	} {
		for _, restarts := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/restarts=%v", test.name, restarts), func(t *testing.T) {
				inBubble(t, func(c *cluster) {
					c.net.Split(hostIPs(1, 9), hostIPs(11, 19))
					rings := map[string][]*host{}
					rings[older] = c.startRing(test.older, 1, gossipAt(11))
					rings[newer] = c.startRing(test.newer, 11, gossipAt(1))
					if restarts {
						for _, h := range rings[older] {
							h.stop()
							h.start()
						}
						c.within(time.Minute, "restarting", func() string { return allSee(rings[older]...) })
					}
					c.net.HealAll()
					time.Sleep(3 * rejoinInterval)

					for side, hosts := range rings {
						assert.NotEmpty(c.t, hosts[0].OtherRings(), "conflicts that the %s ring reports", side)
						for _, h := range hosts {
							by, _ := h.SupersededBy()
							assert.Equal(c.t, test.stops == side, by != "", "%s of the %s ring is superseded", h.conf.Name, side)
						}
					}
				})
			})
		}
	}
}

func hostIPs(first, last int) (ips []string) {
	for n := first; n <= last; n++ {
		ips = append(ips, fmt.Sprint("10.0.0.", n))
	}
	return ips
}

// The leftover has the lowest id.
func TestNewNodePrefersARingWithAMajority(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.startRing(testRing{up: "d", down: "a b c"}, 1, "")
		restored := c.startRing(testRing{up: "a b", down: "c"}, 11, "")
		h := c.host(21, 0, gossipAt(1), gossipAt(11))
		h.start()
		c.within(10*time.Second, "following", func() string { return knows(restored[0].Layout(), h) })
	})
}

func wantOutOfService(t *testing.T, want bool, hosts ...*host) {
	t.Helper()
	for _, h := range hosts {
		if got := h.OutOfService(); got != want {
			t.Errorf("%s at %s is out of service: got %v, want %v", h.conf.Name, h.ip, got, want)
		}
	}
}

// A node of an older, larger cluster with the same node names gets the address of a seed.
func TestReusedAddressStopsNeitherCluster(t *testing.T) {
	inBubble(t, func(c *cluster) {
		older := c.formedOf(4)
		var newer []*host
		for i, name := range firstNames(3) {
			h := c.host(11+i, 3, gossipAt(11), gossipAt(13))
			h.conf.Name = name
			h.start()
			newer = append(newer, h)
		}
		c.within(time.Minute, "forming", func() string { return oneRing(newer...) })
		older[3].MarkHasData()
		older[3].kill()
		newer[2].kill()
		older[3].ip = newer[2].ip
		older[3].start()
		time.Sleep(45 * time.Second)

		wantOutOfService(t, false, older...)
		wantOutOfService(t, false, newer[:2]...)
		want := OtherRing{ID: formatRingID(ringID(older[0].Layout().ClusterID())), Node: "n4", Addr: gossipAt(13)}
		assert.Equal(t, []OtherRing{want}, newer[0].OtherRings())
	})
}

// refound moves a cluster from its three founders to two other nodes, and wipes the founders while
// those are cut off.
// It returns once they have formed a second ring. left counts their attempts to leave it.
func (c *cluster) refound(left *atomic.Int32) (founders []*host, survivor *host) {
	c.t.Helper()
	founders = c.formed()
	survivor = c.host(4, 3, gossipAt(1))
	survivor.start()
	second := c.host(5, 3, gossipAt(1))
	second.start()
	first := founders[0].Layout()
	moved, err := first.WithMembers([]ring.Member{{ID: testID(4), Name: "n4", Weight: 1}, {ID: testID(5), Name: "n5", Weight: 1}})
	require.NoError(c.t, err)
	moved = moved.WithSettingsOf(first)
	_, err = founders[0].AdoptLayout(moved, "test")
	require.NoError(c.t, err)
	// Their only seed is about to be cut off, and without each other they have no majority.
	c.within(time.Minute, "moving", func() string { return knows(moved, survivor, second) + allSee(survivor, second) })

	c.net.Split([]string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}, []string{survivor.ip, "10.0.0.5"})
	for _, h := range founders {
		h.kill()
	}
	time.Sleep(30 * time.Second)
	for i, h := range founders {
		h.disk = &memStore{records: map[string][]byte{}}
		h.conf.Self = testID(21 + i)
		h.conf.LeaveRing = func() error {
			left.Add(1)
			return nil
		}
		h.start()
	}
	c.within(time.Minute, "forming again", func() string { return oneRing(founders...) })
	return founders, survivor
}

func TestSupersededRingStaysStopped(t *testing.T) {
	inBubble(t, func(c *cluster) {
		founders, survivor := c.refound(new(atomic.Int32))
		c.net.HealAll()
		c.net.Split([]string{"10.0.0.2", "10.0.0.3"}, []string{survivor.ip, "10.0.0.5"}) // these two hear it from n1
		time.Sleep(15 * time.Second)
		wantOutOfService(t, true, founders...)
		wantOutOfService(t, false, survivor)

		c.net.Split([]string{"10.0.0.1"}, []string{survivor.ip, "10.0.0.5"})
		for _, h := range founders {
			h.kill()
		}
		for _, h := range founders {
			h.start()
			wantOutOfService(t, true, h)
		}
	})
}

// A node notices its first key with a delay, in which its ring may be superseded as empty.
func TestSupersededRingWithKeysServesAgain(t *testing.T) {
	inBubble(t, func(c *cluster) {
		var left atomic.Int32
		founders, survivor := c.refound(&left)
		survivor.MarkHasData()
		c.net.HealAll()
		time.Sleep(15 * time.Second)
		wantOutOfService(t, true, founders...)

		founders[0].MarkHasData()
		time.Sleep(leaveRingDelay + 3*rejoinInterval)
		wantOutOfService(t, false, founders...)
		if got := left.Load(); got != 0 {
			t.Errorf("got %d attempts to leave the ring, want 0", got)
		}
	})
}

func TestEmptyRingDoesNotStopOneWhoseKeysAreOffline(t *testing.T) {
	inBubble(t, func(c *cluster) {
		founders, _ := c.refound(new(atomic.Int32))
		founders[2].MarkHasData()
		time.Sleep(5 * time.Second)
		for _, h := range founders {
			h.kill()
		}
		c.net.HealAll()
		founders[0].start()
		time.Sleep(15 * time.Second)
		require.NotEmpty(t, founders[0].OtherRings())
		wantOutOfService(t, false, founders[0])
	})
}

// Two machines first run alone under the same name. The older one is then renamed to join the other,
// which it cannot reach at first.
func TestRenamedSingleNodeDoesNotStopItsSeed(t *testing.T) {
	inBubble(t, func(c *cluster) {
		trial := c.host(2, 1)
		trial.conf.Name = "n1"
		trial.start()
		trial.kill()
		seed := c.host(1, 1)
		seed.start()
		seed.MarkHasData()

		c.net.Split([]string{seed.ip}, []string{trial.ip})
		trial.conf.Name = "n2"
		trial.conf.Join = []string{gossipAt(1)}
		trial.start()
		time.Sleep(10 * time.Second)
		c.net.HealAll()
		time.Sleep(15 * time.Second)

		wantOutOfService(t, false, seed)
		wantOutOfService(t, true, trial)
	})
}
