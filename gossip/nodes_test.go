package gossip

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memnet"
	"github.com/rondodb/rondo/peer/rpc"
)

func TestLongPartitionHeals(t *testing.T) {
	splits := []time.Duration{10 * time.Minute, time.Hour, 3 * time.Hour}
	for _, split := range effort.Pick(splits[:1], splits) {
		t.Run(split.String(), func(t *testing.T) {
			inBubble(t, func(c *cluster) {
				hosts := c.formed()
				c.net.Split([]string{hosts[0].ip}, []string{hosts[1].ip, hosts[2].ip})
				time.Sleep(split)
				assert.False(t, hosts[0].Alive(testID(2)), "n1 sees n2")
				assert.False(t, hosts[2].Alive(testID(1)), "n3 sees n1")
				assert.True(t, hosts[1].Alive(testID(3)), "n2 sees n3")
				c.net.HealAll()
				took := c.within(time.Minute, "healing", func() string { return allSee(hosts...) })
				t.Logf("healed in %v", took)
			})
		})
	}
}

func TestFiveNodesInThreePartsHeal(t *testing.T) {
	inBubble(t, func(c *cluster) {
		var hosts []*host
		for i := range 5 {
			hosts = append(hosts, c.host(i+1, 5, gossipAt(1)))
			hosts[i].start()
		}
		c.within(20*time.Second, "forming", func() string { return oneRing(hosts...) })
		c.net.Split([]string{hosts[0].ip}, []string{hosts[1].ip, hosts[2].ip}, []string{hosts[3].ip, hosts[4].ip})
		time.Sleep(15 * time.Minute)
		c.net.HealAll()
		c.within(time.Minute, "healing", func() string { return allSee(hosts...) })
	})
}

// The seeds are permanently gone; the peers on disk are enough.
func TestSavedPeersReplaceSeeds(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		time.Sleep(3 * time.Second) // the peers are put on disk
		hosts[0].kill()             // the only seed
		hosts[1].kill()
		hosts[2].kill()
		time.Sleep(time.Hour)
		hosts[1].conf.Join, hosts[2].conf.Join = []string{gossipAt(99)},
			[]string{"gone.example:7072"}
		hosts[1].start()
		hosts[2].start()
		c.within(10*time.Second, "meeting", func() string { return allSee(hosts[1:]...) })
	})
}

func TestANodeComesBackAtAnotherAddress(t *testing.T) {
	for _, c := range []struct {
		what  string
		end   func(*host)
		pause time.Duration
	}{
		{"killed, back at once", (*host).kill, 0},
		{"killed, back while suspected", (*host).kill, 2500 * time.Millisecond},
		{"killed, back after its death", (*host).kill, 20 * time.Second},
		{"killed, back when forgotten", (*host).kill, 30 * time.Minute},
		{"stopped in order", (*host).stop, 0},
	} {
		t.Run(c.what, func(t *testing.T) {
			inBubble(t, func(cl *cluster) {
				hosts := cl.formed()
				moved := hosts[2]
				c.end(moved)
				time.Sleep(c.pause)
				moved.ip = "10.0.0.77"
				moved.start()
				took := cl.within(10*time.Second, "return", func() string {
					for _, h := range hosts[:2] {
						if addr, _ := h.PeerAddrOf(testID(3)); !h.Alive(testID(3)) ||
							addr != "10.0.0.77:7071" {
							return h.conf.Name + " has " + addr
						}
					}
					return allSee(hosts...)
				})
				t.Logf("back in %v", took)
				time.Sleep(5 * time.Second)
				assert.Empty(t, oneRing(hosts...))
				assert.Empty(t, allSee(hosts...))
			})
		})
	}
}

// All containers come back at once with their addresses changed around.
func TestAddressesAreSwapped(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		for _, h := range hosts {
			h.conf.Join = []string{gossipAt(1), gossipAt(2), gossipAt(3)}
			h.kill()
		}
		hosts[0].ip, hosts[1].ip, hosts[2].ip = hosts[1].ip, hosts[2].ip, hosts[0].ip
		for _, h := range hosts {
			h.start()
		}
		c.within(15*time.Second, "meeting", func() string { return allSee(hosts...) })
	})
}

func TestSeedsAreLookedUpAgain(t *testing.T) {
	inBubble(t, func(c *cluster) {
		var known atomic.Bool
		c.resolve = func(host string) ([]net.IP, error) {
			if !known.Load() {
				return nil, fmt.Errorf("no such host %s", host)
			}
			return []net.IP{net.IPv4(10, 0, 0, 1), net.IPv4(10, 0, 0, 2)}, nil
		}
		a, b := c.host(1, 2, "seeds.example:7072"), c.host(2, 2, "seeds.example:7072")
		a.start()
		b.start()
		time.Sleep(10 * time.Minute)
		if a.Alive(testID(2)) {
			t.Error("met without a seed")
		}
		known.Store(true)
		c.within(15*time.Second, "meeting", func() string { return oneRing(a, b) })
	})
}

// New settings are soon adopted everywhere, under the same version of the ring.
func TestSettingsSpread(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		for round := range 5 {
			l, err := hosts[round%3].Layout().WithBucketSettings([]byte{byte(round)})
			if err == nil {
				_, err = hosts[round%3].AdoptLayout(l, "test")
			}
			require.NoError(t, err)
			c.within(time.Second, "spreading", func() string {
				for _, h := range hosts {
					if !h.Layout().Equal(l) || h.Layout().Version() != 1 {
						return h.conf.Name
					}
				}
				return ""
			})
		}
	})
}

func TestDeadMembersStayListed(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		time.Sleep(3 * time.Second)
		hosts[2].kill()
		took := c.within(10*time.Second, "noticing", func() string {
			if hosts[0].Alive(testID(3)) || hosts[1].Alive(testID(3)) {
				return "still alive"
			}
			return ""
		})
		t.Logf("dead in %v", took)
		time.Sleep(time.Hour) // memberlist has forgotten it
		hosts[0].kill()
		hosts[0].start() // and so has this process
		nodes := hosts[0].Nodes()
		require.Len(t, nodes, 3)
		n := nodes[2]
		assert.Equal(t, Dead, n.Health)
		assert.True(t, n.Member, "n.Member")
		assert.Equal(t, "n3", n.Name)
		assert.Equal(t, "10.0.0.3:7071", n.PeerAddr)
		assert.Equal(t, "10.0.0.3:7070", n.HTTPAddr)
	})
}

func TestDeparturesMakeNoOtherNodeDown(t *testing.T) {
	for name, depart := range map[string]func(*host){"stopped": (*host).stop, "killed": (*host).kill} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(c *cluster) {
				hosts := c.formedOf(9)
				staying := hosts[:3]
				time.Sleep(20 * time.Second)

				var departures sync.WaitGroup
				defer departures.Wait()
				for _, h := range hosts[3:] {
					departures.Go(func() { depart(h) })
				}
				for range 600 {
					time.Sleep(100 * time.Millisecond)
					for _, h := range staying {
						for n := 1; n <= len(staying); n++ {
							require.Equal(c.t, Alive, health(h, n), "n%d as %s sees it", n, h.conf.Name)
						}
					}
				}
			})
		})
	}
}

func TestLeaveIsAnnouncedAtOnce(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		hosts[2].stop()
		c.within(time.Second, "noticing", func() string {
			for _, h := range hosts[:2] {
				if n, _ := h.Node(testID(3)); n.Health != Dead || !n.Draining {
					return fmt.Sprintf("%s: %+v", h.conf.Name, n)
				}
			}
			return ""
		})
		hosts[2].start()
		c.within(10*time.Second, "return", func() string { return allSee(hosts...) })
		if n, _ := hosts[0].Node(testID(3)); n.Draining {
			t.Error("still draining")
		}
	})
}

// memberlist forgets even its own node some time after that has left, and would then panic in an update.
func TestMetadataChangesLongAfterLeaving(t *testing.T) {
	inBubble(t, func(c *cluster) {
		leaving := c.formed()[2]
		require.NoError(t, leaving.Leave(time.Second))
		time.Sleep(rememberDead + time.Minute)
		leaving.SetDiskSuspect(true)
		time.Sleep(time.Second)
	})
}

// memberlist listens before it registers its own node. If the previous process came first, the node could remain
// dead in its own list, be forgotten, and panic in the next update.
func TestGossipAboutThePreviousProcessIsIgnoredDuringTheStart(t *testing.T) {
	inBubble(t, func(c *cluster) {
		previous := c.formed()[2]
		previousNode := *previous.list.Load().LocalNode()
		previous.kill()
		config := previous.config
		config.RPC = rpc.NewMux(config.Self, previous)
		m, err := New(config)
		require.NoError(t, err)
		starting := (*delegate)(m)
		ownNode := memberlist.Node{Name: previousNode.Name, Meta: starting.NodeMeta(memberlist.MetaMaxSize)}

		assert.ErrorIs(t, starting.NotifyAlive(&previousNode), errStarting)
		assert.NoError(t, starting.NotifyAlive(&ownNode))
	})
}

func TestPacketLossCausesNoFalseDeaths(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		for _, a := range hosts {
			for _, b := range hosts {
				c.net.SetLink(a.ip, b.ip, memnet.Rule{Drop: 0.3})
			}
		}
		for range 1200 {
			time.Sleep(500 * time.Millisecond)
			require.Empty(t, allSee(hosts...))
		}
	})
}

// One node can receive but not send.
func TestOneWayPartitionHeals(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		c.net.CutOneWay(hosts[2].ip, hosts[0].ip)
		c.net.CutOneWay(hosts[2].ip, hosts[1].ip)
		c.within(time.Minute, "notice on both sides", func() string {
			if hosts[0].Alive(testID(3)) || hosts[1].Alive(testID(3)) ||
				hosts[2].Alive(testID(1)) ||
				hosts[2].Alive(testID(2)) {
				return "still alive"
			}
			return ""
		})
		time.Sleep(11 * time.Minute)
		c.net.HealAll()
		c.within(time.Minute, "healing", func() string { return allSee(hosts...) })
	})
}

func TestAFlappingLinkSettles(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		for range 60 {
			c.net.Cut(hosts[0].ip, hosts[2].ip)
			c.net.Cut(hosts[1].ip, hosts[2].ip)
			time.Sleep(2 * time.Second)
			c.net.HealAll()
			time.Sleep(2 * time.Second)
		}
		c.within(time.Minute, "settling", func() string { return allSee(hosts...) })
		time.Sleep(10 * time.Minute)
		assert.Empty(t, allSee(hosts...))
	})
}

func TestUnreachablePeersAreLoggedRarely(t *testing.T) {
	inBubble(t, func(c *cluster) {
		var out bytes.Buffer
		h := c.host(1, 3, gossipAt(8), "gone.example:7072")
		h.conf.Logger = slog.New(slog.NewTextHandler(&out, nil))
		h.start()
		time.Sleep(10*time.Minute + 30*time.Second)
		h.kill()
		n := strings.Count(out.String(), "cannot reach any peer")
		assert.GreaterOrEqual(t, n, 9, "warnings in 10 minutes")
		assert.LessOrEqual(t, n, 12, "warnings in 10 minutes")
		assert.GreaterOrEqual(t, h.Stats.JoinAttempts.Load(), uint64(300), "join attempts")
	})
}

// Names and addresses may be mixed in --join; none is lost, whichever answer comes first.
func TestSeedsOfBothKindsAreKept(t *testing.T) {
	var names, want []string
	for i := range 60 {
		if i%2 == 0 {
			names = append(names, fmt.Sprintf("name%d.example:7072", i))
		} else {
			names = append(names, fmt.Sprintf("10.1.0.%d:7072", i))
		}
		want = append(want, fmt.Sprintf("10.1.0.%d:7072", i))
	}
	r := &rejoiner{agent: &agent{ctx: t.Context()}}
	r.config.Join = names
	r.config.Resolve = func(_ context.Context, host string) ([]net.IP, error) {
		var i byte
		if _, err := fmt.Sscanf(host, "name%d.example", &i); err != nil {
			return nil, err
		}
		return []net.IP{net.IPv4(10, 1, 0, i)}, nil
	}
	for range 200 {
		got, err := r.resolveSeeds(t.Context())
		require.NoError(t, err)
		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Fatalf("got %d seeds %v, want %d", len(got), got, len(want))
		}
	}
}
