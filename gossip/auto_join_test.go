package gossip

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
)

// member is the host as a member of a ring.
func (h *host) member() ring.Member {
	return ring.Member{ID: h.conf.Self, Name: h.conf.Name, Weight: 1}
}

// members are these hosts as members of a ring.
func members(hosts ...*host) []ring.Member {
	var out []ring.Member
	for _, h := range hosts {
		out = append(out, h.member())
	}
	return out
}

// begun is the layout with which a change to these hosts begins.
func begun(t *testing.T, l *ring.Layout, lost []ring.NodeID, hosts ...*host) *ring.Layout {
	t.Helper()
	next, err := l.BeginChange(members(hosts...), lost)
	require.NoError(t, err)
	return next
}

func advanced(t *testing.T, l *ring.Layout) *ring.Layout {
	t.Helper()
	next, err := l.AdvancePhase()
	require.NoError(t, err)
	return next
}

// isJoining is the fault in that these hosts do not all see, or not see, that a node wants to join.
func isJoining(want bool, id ring.NodeID, hosts ...*host) func() string {
	return func() string {
		for _, h := range hosts {
			if n, known := h.Node(id); !known || n.WantsToJoin != want {
				return h.conf.Name + " sees otherwise"
			}
		}
		return ""
	}
}

// notReady checks why a node is not ready.
func notReady(t *testing.T, h *host, want string) {
	t.Helper()
	ok, reason := h.Ready()
	assert.False(t, ok, "%s is ready", h.conf.Name)
	assert.Contains(t, reason, want, h.conf.Name)
}

// A node joins automatically and is removed. The test checks what it reports at each step, also
// after a restart.
func TestNodeJoinsAutomaticallyOnce(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		late := c.host(4, 3, gossipAt(1))
		late.conf.AutoJoin = true
		late.start()
		id, all := late.conf.Self, append(slices.Clone(hosts), late)
		again := func() {
			t.Helper()
			late.kill()
			late.start()
			c.within(20*time.Second, "meeting again", func() string { return allSee(all...) })
		}
		c.within(5*time.Second, "asking", isJoining(true, id, all...))
		notReady(t, late, "not a member of ring 1 yet: waiting to be added")
		again()
		c.within(5*time.Second, "asking after a restart", isJoining(true, id, all...))

		transferring := begun(t, hosts[0].Layout(), nil, all...)
		hosts[0].adopts(transferring)
		c.within(5*time.Second, "being filled", func() string { return knows(transferring, all...) })
		c.within(5*time.Second, "asking no more", isJoining(false, id, all...))
		notReady(t, late, "joining ring 2: this node is receiving its data")
		n, _ := hosts[1].Node(id)
		assert.False(t, n.Member, "while it joins")
		assert.True(t, n.Joining, "while it joins")
		again()
		notReady(t, late, "joining ring 2")

		joint := advanced(t, transferring)
		stable := advanced(t, joint)
		hosts[1].adopts(joint)
		hosts[1].adopts(stable)
		c.within(5*time.Second, "being a member", func() string { return oneRing(all...) })
		n, _ = hosts[1].Node(id)
		assert.True(t, n.Member, "when it has joined")
		assert.False(t, n.Joining, "when it has joined")
		assert.False(t, n.WantsToJoin, "when it has joined")

		for _, l := range through(t, begun(t, stable, nil, hosts...)) {
			// it coordinates, and owns what it owned, until it is over
			if l.Phase() != ring.Stable {
				late.adopts(l)
				if ok, reason := late.Ready(); !ok {
					t.Errorf("in phase %v it is not ready: %s", l.Phase(), reason)
				}
				continue
			}
			late.adopts(l)
		}
		removed := `was removed from the ring: this node coordinates requests and owns no data; add it again with POST /v1/cluster/ring {"add":["n4"]} (rondo ring add n4)`
		notReady(t, late, removed)
		again()
		notReady(t, late, removed)
		c.within(5*time.Second, "not asking again", isJoining(false, id, all...))
	})
}

// through is a change with its later steps.
func through(t *testing.T, l *ring.Layout) []*ring.Layout {
	t.Helper()
	out := []*ring.Layout{l}
	for l.Phase() != ring.Stable {
		l = advanced(t, l)
		out = append(out, l)
	}
	return out
}

// A node does not ask to join if auto-join is off, if it has no seeds, or before it knows a ring.
func TestNodesThatDoNotAskToJoin(t *testing.T) {
	for _, test := range []struct {
		name   string
		change func(h *host)
		want   string
	}{
		{"not by itself", func(h *host) { h.conf.AutoJoin = false }, "not a member of ring 1 yet"},
		{"nobody to join", func(h *host) { h.conf.Join, h.conf.Founders = nil, firstNames(3) }, "not a member of ring 1 yet"},
		{"no ring known", func(h *host) { h.deaf = true }, "cannot fetch the layout"},
		{"about to stop", func(h *host) {}, "stopping"},
	} {
		t.Run(test.name, func(t *testing.T) {
			inBubble(t, func(c *cluster) {
				hosts := c.formed()
				late := c.host(4, 3, gossipAt(1))
				late.conf.AutoJoin = true
				test.change(late)
				late.start()
				if test.want == "stopping" {
					late.SetDraining()
				}
				if len(late.conf.Join) == 0 {
					_,
						err := hosts[0].list.Load().Join([]string{late.GossipAddr()})
					require.NoError(t, err)
				}
				c.within(10*time.Second, "meeting", func() string { return allSee(append(hosts, late)...) })
				time.Sleep(10 * time.Second)
				assert.Empty(t, isJoining(false, late.conf.Self, append(hosts, late)...)())
				notReady(t, late, test.want)
			})
		})
	}
}

// A node outside of the ring says what the driver of changes knows of it.
func TestReadyExplainsWhyANodeIsNotAdded(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		late := c.host(9, 3, gossipAt(1))
		late.conf.NotJoinedReason = func() string { return "the driver says why" }
		late.start()
		c.within(10*time.Second, "meeting", func() string { return allSee(append(hosts, late)...) })
		notReady(t, late, "not a member of ring 1 yet: the driver says why")
	})
}

// A second machine was given a member's name by mistake. It does not take the place of the first
// one when that is rebooted.
func TestDuplicateNameIsNotAReplacement(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		late := c.host(9, 3, gossipAt(1))
		late.conf.Name, late.conf.AutoJoin = "n3", true
		late.start()
		c.within(10*time.Second, "meeting", func() string { return allSee(append(hosts, late)...) })
		time.Sleep(longLivedAfter)
		hosts[2].kill()
		c.within(time.Minute, "asking no more", isJoining(false, late.conf.Self, hosts[0], hosts[1], late))
		late.kill()
		late.start() // as after a power cut of both, of which that one comes back later
		c.within(time.Minute, "meeting again", func() string { return allSee(hosts[0], hosts[1], late) })
		time.Sleep(10 * time.Second)
		assert.Empty(t, isJoining(false, late.conf.Self, hosts[0], hosts[1], late)())
	})
}

// A node that restarts with an empty disk sees its old id as alive for some seconds. It still asks
// to replace it, also after a much later restart, whatever the clocks say.
func TestReplacementNodeMayRestart(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		late := c.host(9, 3, gossipAt(1))
		late.conf.Name, late.conf.AutoJoin = "n3", true
		late.start()
		c.within(10*time.Second, "meeting", func() string { return allSee(append(hosts, late)...) })
		time.Sleep(5 * time.Second) // its list of peers is on disk
		late.kill()
		hosts[2].kill()
		time.Sleep(5 * time.Minute)
		late.start()
		c.within(time.Minute, "asking", isJoining(true, late.conf.Self, hosts[0], hosts[1], late))
	})
}

// A node whose join was cancelled does not ask again, and reports why.
func TestACancelledJoinIsNotAskedForAgain(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		late := c.host(4, 3, gossipAt(1))
		late.conf.AutoJoin = true
		late.start()
		all := append(slices.Clone(hosts), late)
		c.within(5*time.Second, "asking", isJoining(true, late.conf.Self, all...))
		transferring := begun(t, hosts[0].Layout(), nil, all...)
		hosts[0].adopts(transferring)
		c.within(5*time.Second, "the change", func() string { return knows(transferring, all...) })
		back, err := transferring.CancelChange()
		require.NoError(t, err)
		hosts[1].adopts(back)
		c.within(5*time.Second, "its end", func() string { return knows(back, all...) })
		for range 2 {
			notReady(t, late, "was being added to the ring, and that was cancelled: this node coordinates requests")
			c.within(5*time.Second, "not asking again", isJoining(false, late.conf.Self, all...))
			late.kill()
			late.start()
			c.within(20*time.Second, "meeting again", func() string { return allSee(all...) })
		}

		// When an operator adds it, it joins like any other node, and stays a member.
		for _, l := range through(t, begun(t, back, nil, all...)) {
			hosts[2].adopts(l)
			c.within(5*time.Second, "a step", func() string { return knows(l, all...) })
		}
		if ok, reason := late.Ready(); !ok {
			t.Error(reason)
		}
		note, err := late.disk.GetMeta(metaHistory)
		assert.NoError(t, err)
		assert.Equal(t, "member", string(note))
	})
}

// A member without a membership history on disk counts as having been a member.
func TestHistoryIsInferredFromTheLayout(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		gone := hosts[2]
		gone.conf.AutoJoin = true
		gone.kill()
		delete(gone.disk.records, metaHistory)
		gone.start()
		for _, l := range through(t, begun(t, hosts[0].Layout(), nil, hosts[:2]...)) {
			hosts[0].adopts(l)
		}
		c.within(20*time.Second, "removal", func() string { return knows(hosts[0].Layout(), gone) })
		notReady(t, gone, "was removed from the ring: this node coordinates requests")
		gone.kill()
		gone.start()
		notReady(t, gone, "was removed from the ring: this node coordinates requests")
	})
}

// A joining node is listed, dialed and saved like a member.
func TestAJoiningNodeIsNotForgotten(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		late := c.host(4, 3, gossipAt(1))
		late.start()
		all := append(slices.Clone(hosts), late)
		c.within(10*time.Second, "meeting", func() string { return allSee(all...) })
		transferring := begun(t, hosts[0].Layout(), nil, all...)
		hosts[0].adopts(transferring)
		c.within(5*time.Second, "the change", func() string { return knows(transferring, all...) })
		time.Sleep(5 * time.Second)
		late.kill()
		time.Sleep(rememberDead + time.Minute)
		for _, h := range hosts { // longer ago than others are kept on disk
			h.table.mu.Lock()
			h.table.entries[late.conf.Self].lastSeen = time.Now().Add(-nonMemberRetention - time.Hour)
			h.table.peersDirty = true
			h.table.mu.Unlock()
		}
		time.Sleep(5 * time.Second)
		hosts[0].kill()
		hosts[0].start()
		for _, h := range hosts {
			n, known := h.Node(late.conf.Self)
			assert.True(t, known, "%s knows the node", h.conf.Name)
			assert.True(t, n.Joining, "%s sees it joining", h.conf.Name)
			assert.False(t, n.Member, "%s sees it as a member", h.conf.Name)
			assert.Equal(t, Dead, n.Health, h.conf.Name)
			assert.Equal(t, "10.0.0.4:7071", n.PeerAddr, h.conf.Name)
			assert.Contains(t, h.Nodes(), n, h.conf.Name)
		}
		late.conf.Join = nil
		late.disk.records[metaPeers] = nil // it reaches no node: the others must find it
		late.start()
		// The restarted node may find it before knowing the others. If gossip then misses it, it learns
		// of them in its first state sync, which memberlist delays by up to two intervals.
		took := c.within(2*rejoinInterval+2*pushPullInterval, "coming back", func() string { return allSee(all...) })
		t.Logf("all nodes see each other after %v", took)
	})
}
