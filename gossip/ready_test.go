package gossip

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// A node that reaches too few others for a quorum is not ready, whatever happened to them, and
// reports their addresses. It is ready again as soon as one is back.
func TestIsolatedNodeIsNotReady(t *testing.T) {
	for name, test := range map[string]struct {
		nodes int
		lose  func(c *cluster, hosts []*host)
		ready bool // is the last one
	}{
		"cut off": {3, func(c *cluster, h []*host) {
			c.net.Cut(h[0].ip, h[2].ip)
			c.net.Cut(h[1].ip, h[2].ip)
		}, false},
		"the others were killed": {3, func(_ *cluster, h []*host) {
			h[0].kill()
			h[1].kill()
		}, false},
		"stopped in order": {3, func(_ *cluster, h []*host) {
			h[0].stop()
			h[1].stop()
		}, false},
		"one of two was killed": {2, func(_ *cluster, h []*host) { h[0].kill() }, false},
		"cut off from one":      {3, func(c *cluster, h []*host) { c.net.Cut(h[0].ip, h[2].ip) }, true},
		"half are left": {4, func(_ *cluster, h []*host) {
			h[0].kill()
			h[1].kill()
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(c *cluster) {
				hosts := c.formedOf(test.nodes)
				last := hosts[test.nodes-1]
				time.Sleep(5 * time.Second)
				test.lose(c, hosts)
				time.Sleep(40 * time.Second)
				ok, why := last.Ready()
				assert.Equal(t, test.ready, ok, "readiness of the remaining node: %s", why)
				if !ok {
					assert.Contains(t, why, "cannot reach a majority")
				}
				if !ok && name != "stopped in order" {
					assert.Contains(t, why, "n1 (peer 10.0.0.1:7071, gossip 10.0.0.1:7072)")
					assert.Contains(t, why, "RONDO_JOIN", "the others may have moved")
				}
				if name != "cut off" {
					return
				}
				for _, h := range hosts[:2] {
					if ok, why := h.Ready(); !ok {
						t.Errorf("%s, of the majority: %s", h.conf.Name, why)
					}
				}
				c.net.HealAll()
				c.within(20*time.Second, "return", func() string { return allSee(hosts...) })
				if ok, why := last.Ready(); !ok {
					t.Errorf("back: %s", why)
				}
			})
		})
	}
}

// All nodes of a cluster that was stopped come up together: none needs another one to be ready
// before.
func TestReadyAfterAllWereStopped(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		for _, h := range hosts {
			h.stop()
		}
		hosts[0].start()
		time.Sleep(time.Minute)
		if ok, _ := hosts[0].Ready(); ok {
			t.Error("the first one is ready without the others")
		}
		hosts[1].start()
		c.within(10*time.Second, "a quorum", func() string {
			for _, h := range hosts[:2] {
				if ok, why := h.Ready(); !ok {
					return why
				}
			}
			return ""
		})
	})
}

// New nodes that cannot reach each other at their advertised addresses report those nodes and
// addresses.
func TestReadyNamesAddressesThatDoNotAnswer(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.three()
		hosts[0].deaf = true // it reaches the others by gossip only
		hosts[0].start()
		hosts[1].start()
		hosts[2].start()
		says := func(want string) func() string {
			return func() string {
				if _, why := hosts[0].Ready(); !strings.Contains(why, want) ||
					!strings.Contains(why, "--advertise") {
					return why
				}
				return ""
			}
		}
		c.within(time.Minute, "naming both", says("n2 (peer 10.0.0.2:7071, gossip 10.0.0.2:7072), n3 (peer 10.0.0.3:7071, "))
		hosts[2].kill()
		c.within(time.Minute, "naming the silent one", says("no response from n3 (peer 10.0.0.3:7071, gossip 10.0.0.3:7072):"))
	})
}

// A non-member is forgotten some time after it has left, even if nothing else happens.
func TestNonMembersAreForgotten(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		guest := c.host(4, 0, gossipAt(1))
		guest.start()
		c.within(10*time.Second, "meeting", func() string { return allSee(append(hosts, guest)...) })
		guest.kill()
		time.Sleep(rememberDead + time.Minute)
		assert.Len(t, hosts[0].Nodes(), 3)
	})
}

// A non-member that left while the clock was ahead is not kept on disk until that future time.
func TestFutureLastSeenIsClamped(t *testing.T) {
	inBubble(t, func(c *cluster) {
		h := c.host(1, 0)
		h.disk.records[metaPeers] = fmt.Appendf(nil,
			`[{"id":%q,"name":"n2","weight":1,"http":"n2:1",`+
				`"peer":"n2:2","gossip":"10.0.0.2:7072","away":%d}]`, testID(2),
			time.Now().AddDate(1, 0, 0).Unix())
		h.start()
		time.Sleep(time.Minute)
		h.stop()
		var kept []peerRecord
		require.NoError(t, json.Unmarshal(h.disk.records[metaPeers], &kept))
		require.Len(t, kept, 1)
		assert.Equal(t, "n2", kept[0].Name)
		assert.LessOrEqual(t, kept[0].LastSeen, time.Now().Unix())
	})
}
