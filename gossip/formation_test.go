package gossip

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
)

func TestThreeNewNodesFormOneRing(t *testing.T) {
	orders := [][]int{{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}}
	for _, pause := range []time.Duration{0, 400 * time.Millisecond, 4 * time.Minute} {
		for _, order := range orders {
			t.Run(fmt.Sprintf("%v apart, %v", pause, order), func(t *testing.T) {
				inBubble(t, func(c *cluster) {
					hosts := c.three()
					for _, i := range order {
						time.Sleep(pause)
						hosts[i].start()
					}
					took := c.within(10*time.Second, "forming", func() string { return oneRing(hosts...) })
					t.Logf("formed %v after the last start", took)

					cluster := hosts[0].Layout().ClusterID()
					for _, h := range hosts {
						h.kill()
					}
					for _, i := range order { // the ring is there at once after a restart
						hosts[i].start()
						require.NotNil(t, hosts[i].Layout(), "the ring after the restart")
						assert.Equal(t, cluster, hosts[i].Layout().ClusterID(), "the ring after the restart")
					}
					c.within(20*time.Second, "meeting again", func() string {
						return allSee(hosts...) + oneRing(hosts...)
					})
				})
			})
		}
	}
}

func TestFormingSurvivesRestartOfAnyNodeAtAnyTime(t *testing.T) {
	for victim := range 3 {
		for _, after := range []time.Duration{0, 200, 600, 800, 900, 1000, 1100, 1200, 1500, 2500} {
			t.Run(fmt.Sprintf("n%d after %d ms", victim+1, after), func(t *testing.T) {
				inBubble(t, func(c *cluster) {
					hosts := c.three()
					for _, h := range hosts {
						h.start()
					}
					time.Sleep(after * time.Millisecond)
					hosts[victim].kill()
					time.Sleep(20 * time.Second)
					hosts[victim].start()
					c.within(30*time.Second, "forming", func() string { return oneRing(hosts...) })
				})
			})
		}
	}
}

// A member accepts, and the proposer dies before it can report the outcome.
func TestMembersFinishWithoutTheProposer(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.three()
		for _, h := range hosts {
			h.start()
		}
		c.within(10*time.Second, "seeing each other", func() string { return allSee(hosts...) })
		m := hosts[0].Membership
		m.layouts.mu.Lock()
		if m.layouts.form.state.Accepted == nil && m.Layout() == nil {
			require.NoError(t, m.layouts.proposeFirstRing(m.table.currentView(), []ring.NodeID{testID(1), testID(2), testID(3)}))
		}
		lock := m.layouts.form.state.Accepted
		m.layouts.mu.Unlock()
		if lock == nil {
			t.Fatal("formed before the proposer could fall silent")
		}
		for _, h := range hosts[1:] {
			h.layouts.mu.Lock()
			s, reply := h.layouts.form.state.handleAccept(lock)
			err := h.layouts.saveFormState(s)
			h.layouts.mu.Unlock()
			require.NoError(t, err, h.conf.Name)
			require.Equal(t, replyAccepted, reply, h.conf.Name)
		}
		hosts[0].kill()
		c.within(20*time.Second, "finishing", func() string {
			for _, h := range hosts[1:] {
				if ok, reason := h.Ready(); !ok {
					return reason
				}
			}
			return ""
		})
		hosts[0].start()
		c.within(20*time.Second, "the proposer's return", func() string { return oneRing(hosts...) })
	})
}

func TestMoreNewNodesThanFounders(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := append(c.three(), c.host(4, 3, gossipAt(1)), c.host(5, 3, gossipAt(1)))
		for _, h := range hosts {
			h.start()
		}
		c.within(20*time.Second, "forming", func() string {
			rings := map[string]bool{}
			for _, h := range hosts {
				l := h.Layout()
				if l == nil {
					_, reason := h.Ready()
					return reason
				}
				rings[l.ClusterID()] = true
			}
			require.Len(t, rings, 1)
			return ""
		})
	})
}

func TestANodeAloneFormsAtOnce(t *testing.T) {
	inBubble(t, func(c *cluster) {
		h := c.host(1, 1)
		h.start()
		assert.Empty(t, oneRing(h))
	})
}

func TestJoiningNodeNeverFormsARing(t *testing.T) {
	inBubble(t, func(c *cluster) {
		h, o := c.host(1, 0, gossipAt(9)), c.host(2, 0, gossipAt(1))
		h.start()
		o.start()
		time.Sleep(5 * time.Minute)
		for _, n := range []*host{h, o} {
			ok, reason := n.Ready()
			assert.False(t, ok, "ready")
			assert.Contains(t, reason, "has no --founders")
		}
	})
}

func TestReadyNamesMissingNodes(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.three()
		hosts[0].start()
		hosts[1].start()
		c.within(5*time.Second, "reason", func() string {
			_, reason := hosts[1].Ready()
			if want := "remaining founders of a new one: n3."; !strings.Contains(reason, want) {
				return reason
			}
			return ""
		})
	})
}

func TestMisconfigurationIsReportedWhileForming(t *testing.T) {
	for _, c := range []struct {
		what   string
		change func(third *Config)
		want   string
	}{
		{"partitions", func(c *Config) { c.Partitions = 64 }, "--partitions"},
		{"names", func(c *Config) { c.Name = "n1" }, "two new nodes are named n1"},
		{"founders", func(c *Config) { c.Founders = firstNames(4) }, "different --founders"},
	} {
		t.Run(c.what, func(t *testing.T) {
			inBubble(t, func(cl *cluster) {
				hosts := cl.three()
				c.change(&hosts[2].conf)
				for _, h := range hosts {
					h.start()
				}
				time.Sleep(20 * time.Second)
				for _, h := range hosts {
					notReady(t, h, c.want)
				}
			})
		})
	}
}

func TestNewNodeFollowsAFormedRing(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		fourth := c.host(4, 3, gossipAt(2))
		fourth.start()
		c.within(3*time.Second, "following", func() string {
			if l := fourth.Layout(); l == nil || !l.Equal(hosts[0].Layout()) {
				return "no layout"
			}
			return ""
		})
		notReady(t, fourth, "not a member of ring 1 yet")
		c.within(2*time.Second, "being seen", func() string { return allSee(append(hosts, fourth)...) })
		n, ok := hosts[0].Node(testID(4))
		assert.True(t, ok, "n4 is known")
		assert.False(t, n.Member, "n4 is a member")
		assert.Equal(t, Alive, n.Health)
	})
}

func TestFailingDiskAcceptsNoProposal(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.three()
		hosts[1].disk.failAfter(1)
		for _, h := range hosts {
			h.start()
		}
		time.Sleep(20 * time.Second)
		for _, h := range hosts {
			if got := h.Layout(); got != nil {
				t.Errorf("%s: got ring version %d, want no ring while n2 has nothing on disk",
					h.conf.Name, got.Version())
			}
		}
		hosts[1].disk.failAfter(-1)
		c.within(30*time.Second, "forming", func() string { return oneRing(hosts...) })
	})
}

// The disk of one node stops taking writes at each point in turn, as it is when a crash comes
// between two steps; then the node is killed and comes back with what was kept.
func TestFormingSurvivesACrashBetweenAnyTwoWrites(t *testing.T) {
	for victim := range 3 {
		for writes := 1; writes <= 7; writes++ {
			t.Run(fmt.Sprintf("n%d after %d writes", victim+1, writes), func(t *testing.T) {
				inBubble(t, func(c *cluster) {
					hosts := c.three()
					hosts[victim].disk.failAfter(writes)
					for _, h := range hosts {
						h.start()
					}
					time.Sleep(8 * time.Second)
					hosts[victim].kill()
					hosts[victim].disk.failAfter(-1)
					time.Sleep(8 * time.Second)
					hosts[victim].start()
					c.within(30*time.Second, "forming", func() string { return oneRing(hosts...) })
				})
			})
		}
	}
}

// A node that was started to be alone, and that others have joined, loses its data: it comes back
// to their ring, and makes no second one.
func TestSeedThatLostItsDataFormsNoRing(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := []*host{c.host(1, 1), c.host(2, 1, gossipAt(1)), c.host(3, 1, gossipAt(1))}
		for _, h := range hosts {
			h.start()
		}
		ring := hosts[0].Layout().ClusterID()
		same := func() string {
			for _, h := range hosts {
				if l := h.Layout(); l == nil || l.ClusterID() != ring {
					return h.conf.Name
				}
			}
			return ""
		}
		c.within(10*time.Second, "joining", same)
		hosts[0].kill()
		hosts[0].disk, hosts[0].conf.LostData = &memStore{records: map[string][]byte{}}, true
		c.net.Split([]string{hosts[0].ip}, []string{hosts[1].ip, hosts[2].ip})
		hosts[0].start()
		time.Sleep(10 * time.Second)
		c.net.HealAll()
		c.within(time.Minute, "coming back", same)
	})
}

// Two members accept a proposal. Its proposer forms the ring and is partitioned away before they
// learn of it, and both restart among enough new nodes for another ring. There must be only one
// ring.
func TestAcceptedProposalSurvivesARestart(t *testing.T) {
	inBubble(t, func(c *cluster) {
		var hosts []*host
		for n := range 5 {
			hosts = append(hosts, c.host(n+1, 3, gossipAt(2)))
			hosts[n].conf.Founders = firstNames(6) // no ring forms while there are only three
		}
		for _, h := range hosts[:3] {
			h.start()
		}
		hosts[0].lockOn(hosts[1:3], testID(1), testID(2), testID(3))
		var others []string
		for _, h := range hosts[1:] {
			others = append(others, h.ip)
			h.conf.Founders = firstNames(5)[1:]
		}
		c.net.Split([]string{hosts[0].ip}, others)
		for _, h := range hosts[1:3] {
			h.kill()
			h.start()
		}
		for _, h := range hosts[3:] {
			h.start()
		}
		c.within(5*time.Minute, "forming", func() string {
			for _, h := range hosts {
				l := h.Layout()
				if l == nil {
					return h.conf.Name + " has no ring"
				}
				if a, b := l.ClusterID(), hosts[0].Layout().ClusterID(); a != b {
					return fmt.Sprintf("two rings: %s has %s, %s has %s", hosts[0].conf.Name, b, h.conf.Name, a)
				}
			}
			return ""
		})
	})
}

// lockOn has this node propose a ring of the members, the others lock on it, and this node alone
// learn that all have.
func (h *host) lockOn(others []*host, members ...ring.NodeID) {
	h.c.within(time.Minute, "seeing each other", func() string {
		return allSee(slices.Concat(others, []*host{h})...)
	})
	h.layouts.mu.Lock()
	err := h.layouts.proposeFirstRing(h.table.currentView(), members)
	lock := h.layouts.form.state.Accepted
	h.layouts.mu.Unlock()
	require.NoError(h.c.t, err)
	for _, o := range others {
		o.layouts.mu.Lock()
		s, reply := o.layouts.form.state.handleAccept(lock)
		err := o.layouts.saveFormState(s)
		o.layouts.mu.Unlock()
		require.NoError(h.c.t, err)
		require.Equal(h.c.t, replyAccepted, reply)
	}
	h.layouts.mu.Lock()
	defer h.layouts.mu.Unlock()
	require.NoError(h.c.t, h.layouts.adoptChosenProposal("all have locked"))
}

// A member loses its disk after others have locked on a ring with it: it can neither lock nor
// refuse any more, and they form another one.
func TestMemberLosesItsDiskWhileForming(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.three()
		for _, h := range hosts {
			h.start()
		}
		c.within(10*time.Second, "seeing each other", func() string { return allSee(hosts...) })
		hosts[2].kill()
		m := hosts[0].Membership
		m.layouts.mu.Lock()
		err := m.layouts.proposeFirstRing(m.table.currentView(), []ring.NodeID{testID(1), testID(2), testID(3)})
		m.layouts.mu.Unlock()
		require.NoError(t, err)
		time.Sleep(10 * time.Second)
		hosts[2].disk, hosts[2].conf.Self = &memStore{records: map[string][]byte{}}, testID(9)
		hosts[2].start()
		c.within(time.Minute, "forming", func() string { return oneRing(hosts...) })
	})
}

// A wiped founder has a new address, so only its own join round can find the cluster.
func TestFounderAsksItsSeedsBeforeItFormsARing(t *testing.T) {
	inBubble(t, func(c *cluster) {
		member := c.host(2, 0)
		member.start()
		c.resolve = func(string) ([]net.IP, error) {
			time.Sleep(streamTimeout - 100*time.Millisecond) // longer than foundingDelay
			return []net.IP{net.ParseIP(member.ip)}, nil
		}
		founder := c.host(1, 1, "seed.example:7072")
		founder.start()
		time.Sleep(2 * streamTimeout)

		require.NotNil(t, founder.Layout())
		assert.Equal(t, member.Layout().ClusterID(), founder.Layout().ClusterID())
	})
}
