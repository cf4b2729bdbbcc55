package gossip

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

// F36, F47: a node that has a ring is started under the name of another cluster, and pointed at
// that one's nodes. A name can be changed on purpose, so it starts; but its ring is another, so
// neither side takes anything from the other. Under its own name it is back at once.
func TestNodeUnderTheNameOfAnotherCluster(t *testing.T) {
	inBubble(t, func(c *cluster) {
		x := c.formed()
		var y []*host
		for i := range 3 {
			h := c.host(11+i, 3, gossipAt(11))
			h.conf.Cluster = "other"
			h.conf.Founders = []string{"n11", "n12", "n13"}
			y = append(y, h)
			h.start()
		}
		c.within(30*time.Second, "forming", func() string { return oneRing(y...) + allSee(y...) })
		ring, other := x[0].Layout().ClusterID(), y[0].Layout().ClusterID()

		stray := x[2]
		join := stray.conf.Join
		stray.kill()
		stray.conf.Cluster, stray.conf.Join = "other", []string{gossipAt(11), gossipAt(12)}
		stray.start()
		time.Sleep(5 * time.Minute)
		separate(t, []*host{stray}, y)
		if got := stray.Layout().ClusterID(); got != ring {
			t.Errorf("the stray node has ring %s, want its own", got)
		}
		for _, h := range y {
			assert.Equal(t, other, h.Layout().ClusterID(), h.conf.Name)
			assert.Equal(t, uint64(1), h.Layout().Version(), h.conf.Name)
		}
		assert.NotZero(t, stray.Stats.Refused.Load(), "refusals by the stray node")
		assert.NotZero(t, y[0].Stats.Refused.Load()+y[1].Stats.Refused.Load()+y[2].Stats.Refused.Load(), "refusals by the other ring")

		stray.kill()
		stray.conf.Cluster, stray.conf.Join = "test", join
		stray.start()
		c.within(30*time.Second, "coming back", func() string { return oneRing(x...) + allSee(x...) })
	})
}

// F48: a late node has the name of a member. It is a different node, distinguished by its id
// everywhere, and the member is unaffected.
func TestLateNodeWithAMembersName(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		late := c.host(9, 3, gossipAt(1))
		late.conf.Name = hosts[2].conf.Name
		late.start()
		all := append([]*host{late}, hosts...)
		c.within(30*time.Second, "meeting", func() string { return allSee(all...) })
		time.Sleep(time.Minute)
		for _, h := range all {
			named := map[bool]int{}
			for _, n := range h.Nodes() {
				if n.Name == late.conf.Name {
					named[n.Member]++
				}
				assert.Equal(t, n.ID != late.conf.Self, n.Member, "%s sees %+v", h.conf.Self, n)
				assert.Equal(t, Alive, n.Health, "%s sees %+v", h.conf.Self, n)
			}
			assert.Equal(t, map[bool]int{true: 1, false: 1}, named, "%s: nodes of that name, by membership", h.conf.Self)
		}
	})
}

// F48: another node, with an id of its own, starts at the address of a member that is down. Neither
// is taken for the other.
func TestAnotherNodeAtAMembersAddress(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		hosts[2].kill()
		time.Sleep(10 * time.Second)
		other := c.host(9, 3, gossipAt(1))
		other.ip = hosts[2].ip
		other.start()
		c.within(30*time.Second, "following", func() string {
			if other.Layout() == nil {
				return "no layout"
			}
			return ""
		})
		for _, h := range hosts[:2] {
			c.within(30*time.Second, "telling them apart", func() string {
				old, _ := h.Node(hosts[2].conf.Self)
				now, known := h.Node(other.conf.Self)
				if old.Health != Dead || !old.Member || !known || now.Health != Alive ||
					now.Member {
					return fmt.Sprintf("%+v and %+v", old, now)
				}
				return ""
			})
		}
	})
}

// F11: two halves can communicate only through one node between them. No node is lost permanently,
// and all see each other soon after the partition heals.
func TestOneNodeConnectsTwoHalves(t *testing.T) {
	inBubble(t, func(c *cluster) {
		var hosts []*host
		for i := range 5 {
			h := c.host(1+i, 5, gossipAt(1))
			hosts = append(hosts, h)
			h.start()
		}
		c.within(30*time.Second, "forming", func() string { return oneRing(hosts...) + allSee(hosts...) })
		cluster := hosts[0].Layout().ClusterID()
		for _, left := range hosts[:2] {
			for _, right := range hosts[3:] {
				c.net.Cut(left.ip, right.ip)
			}
		}
		for range 60 {
			time.Sleep(5 * time.Second)
			// within a half, and with the node between them, nothing is cut
			for _, h := range hosts {
				for _, o := range hosts {
					half, other := slices.Index(hosts, h)/3, slices.Index(hosts, o)/3
					between := h == hosts[2] || o == hosts[2]
					if between || half == other {
						assert.True(t, h.Alive(o.conf.Self), "%s sees %s", h.conf.Name, o.conf.Name)
					}
				}
			}
		}
		c.net.HealAll()
		c.within(time.Minute, "healing", func() string { return oneRing(hosts...) + allSee(hosts...) })
		if got := hosts[4].Layout().ClusterID(); got != cluster {
			t.Errorf("the ring is %s, was %s", got, cluster)
		}
	})
}
