package gossip

import (
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestOtherClustersAreKeptOut(t *testing.T) {
	// x and y are two clusters that were pointed at each other; order is in which their hosts
	// start.
	for _, order := range []string{"xyxyxy", "xxxyyy", "yyxxyx"} {
		t.Run("another name "+order, func(t *testing.T) {
			inBubble(t, func(c *cluster) {
				x, y := c.mixed(order, func(conf *Config, other bool) {
					if other {
						conf.Cluster = "other"
					}
				})
				c.within(30*time.Second, "forming", func() string { return oneRing(x...) + oneRing(y...) })
				time.Sleep(10 * time.Minute)
				separate(t, x, y)
				if x[0].Stats.OtherCluster.Load()+y[0].Stats.OtherCluster.Load() == 0 {
					t.Error("nothing was counted")
				}
			})
		})
	}
	t.Run("another name, to join", func(t *testing.T) {
		inBubble(t, func(c *cluster) {
			c.formed()
			f := c.host(21, 0, gossipAt(1))
			f.conf.Cluster = "other"
			f.start()
			time.Sleep(time.Minute)
			notReady(t, f, "the cluster has the --cluster name other.")
		})
	})
	t.Run("the same name", func(t *testing.T) {
		inBubble(t, func(c *cluster) {
			x := c.formed()
			c.net.Split([]string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}, []string{"10.0.0.11", "10.0.0.12", "10.0.0.13"})
			var y []*host
			for i := range 3 {
				y = append(y, c.host(11+i, 3, gossipAt(11), gossipAt(1)))
				y[i].conf.Founders = []string{"n11", "n12", "n13"}
				y[i].start()
			}
			c.within(30*time.Second, "forming", func() string { return oneRing(y...) })
			c.net.HealAll()
			time.Sleep(10 * time.Minute)
			separate(t, x, y)
			assert.NotZero(t, x[0].Stats.Refused.Load(), "refusals by the first ring")
			assert.NotZero(t, y[0].Stats.Refused.Load(), "refusals by the second ring")

			// A fresh node that is pointed at both follows one; neither ring takes nodes of the
			// other through it.
			f := c.host(21, 3, gossipAt(1), gossipAt(11))
			f.start()
			c.within(10*time.Second, "following", func() string {
				if f.Layout() == nil {
					return "no layout"
				}
				return ""
			})
			own, other := x, y
			if f.Layout().ClusterID() == y[0].Layout().ClusterID() {
				own, other = y, x
			}
			c.within(20*time.Second, "settling", func() string { return allSee(append(own, f)...) })
			time.Sleep(time.Minute)
			separate(t, append(own, f), other)
		})
	})
}

// mixed starts three hosts of each of two clusters, all pointed at all.
func (c *cluster) mixed(order string, change func(conf *Config, y bool)) (x, y []*host) {
	join := []string{gossipAt(1), gossipAt(11)}
	for _, r := range order {
		var h *host
		if r == 'x' {
			h = c.host(1+len(x), 3, join...)
			x = append(x, h)
		} else {
			h = c.host(11+len(y), 3, join...)
			h.conf.Founders = []string{"n11", "n12", "n13"}
			y = append(y, h)
		}
		change(&h.conf, r == 'y')
		h.start()
		time.Sleep(300 * time.Millisecond)
	}
	return x, y
}

func separate(t *testing.T, x, y []*host) {
	t.Helper()
	for _, sides := range [][2][]*host{{x, y}, {y, x}} {
		for _, h := range sides[0] {
			for _, o := range sides[1] {
				if n, known := h.Node(o.conf.Self); known {
					t.Errorf("%s knows %+v", h.conf.Name, n)
				}
			}
		}
		assert.Empty(t, allSee(sides[0]...))
	}
}

func TestCopiedDataDirectoryIsDetected(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		time.Sleep(time.Minute)
		twin := c.host(9, 3, gossipAt(1))
		twin.conf.Self, twin.disk = hosts[2].conf.Self, hosts[2].disk.copy()
		twin.start()
		c.within(10*time.Second, "finding out", func() string {
			if ok, reason := twin.Ready(); ok ||
				!strings.Contains(reason, "data directory was copied") {
				return fmt.Sprint(ok, " ", reason)
			}
			return ""
		})
		select {
		case err := <-twin.Failed():
			assert.ErrorContains(t, err, "10.0.0.3:7072")
		default:
			t.Error("Failed has nothing")
		}
		time.Sleep(time.Minute)
		assert.Empty(t, oneRing(hosts...))
		assert.Empty(t, allSee(hosts...))
		twin.stop() // its goodbye must not be taken for the other one's
		time.Sleep(5 * time.Second)
		assert.Empty(t, oneRing(hosts...))
		assert.Empty(t, allSee(hosts...))
	})
}

func TestRestartedOriginalMeetsItsCopy(t *testing.T) {
	for _, test := range []struct {
		name              string
		copyID            uint64
		copyIsAccepted    bool
		wantOriginalStops bool
	}{
		{name: "a known copy", copyID: 1, copyIsAccepted: true},
		{name: "a block-level copy that has run alone"},
		{name: "a block-level copy that has run in a clone", copyIsAccepted: true, wantOriginalStops: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			inBubble(t, func(c *cluster) {
				original := c.formed()[2]
				c.net.Split(hostIPs(1, 3), hostIPs(9, 9))
				twin := c.host(9, 3, gossipAt(1))
				twin.conf.Self = original.conf.Self
				twin.conf.CopyID = test.copyID
				twin.conf.IsAccepted = func() bool { return test.copyIsAccepted }
				twin.disk = original.disk.copy()
				twin.start()
				time.Sleep(10 * time.Second)
				original.stop()
				original.start()
				time.Sleep(10 * time.Second)

				c.net.HealAll()
				time.Sleep(30 * time.Second)
				assert.False(c.t, twin.table.isDuplicate(), "the copy stops, although it may be a moved node")
				assert.Equal(c.t, test.wantOriginalStops, original.table.isDuplicate(), "the original stops")
			})
		})
	}
}

// A claim that this node's id is in use counts only if the claimed address responds to a challenge.
func TestForgedClaimIsHarmless(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		for _, echo := range []uint64{0, hosts[1].processID} { // the latter is known to all nodes
			forged := idClaim{Process: 1, Echo: echo, Uptime: math.MaxInt64, Addr: gossipAt(9)}
			forged.ID = hosts[1].conf.Self
			b, err := json.Marshal(forged)
			require.NoError(t, err)
			hosts[1].duplicates.handleIDClaim(b)
			time.Sleep(time.Minute)
			if fault := oneRing(hosts...) + allSee(hosts...); fault != "" {
				t.Errorf("after a claim with echo %d: %s", echo, fault)
			}
			if ok, reason := hosts[1].Ready(); !ok {
				t.Error(reason)
			}
		}
	})
}
