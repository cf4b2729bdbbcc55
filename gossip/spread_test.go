package gossip

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/ring"
)

// adopts adopts a layout on a host, as a Paxos proposer does.
func (h *host) adopts(l *ring.Layout) {
	h.c.t.Helper()
	ok, err := h.AdoptLayout(l, "test")
	require.NoError(h.c.t, err, "%s adopts layout %d", h.conf.Name, l.Version())
	require.True(h.c.t, ok, "%s adopts layout %d", h.conf.Name, l.Version())
}

// spread returns how long it takes until all hosts have adopted the layout, to a millisecond.
func spread(t *testing.T, l *ring.Layout, hosts ...*host) time.Duration {
	t.Helper()
	for began := time.Now(); ; time.Sleep(time.Millisecond) {
		synctest.Wait()
		fault := knows(l, hosts...)
		if took := time.Since(began); fault == "" || took > time.Minute {
			return took
		}
	}
}

// A layout that was agreed on is everywhere within milliseconds, and within a second where only
// gossip carries the news of it.
func TestANewLayoutIsSoonEverywhere(t *testing.T) {
	for _, test := range []struct {
		nodes  int
		untold bool
		want   time.Duration
	}{
		{5, false, 20 * time.Millisecond},
		{30, false, 50 * time.Millisecond},
		{5, true, time.Second},
		{30, true, 2 * time.Second},
	} {
		if test.nodes > 5 && !effort.AtLeast(effort.Full) {
			continue
		}
		t.Run(fmt.Sprintf("%d nodes, by gossip alone: %t", test.nodes, test.untold),
			func(t *testing.T) {
				inBubble(t, func(c *cluster) {
					c.latency = time.Millisecond
					c.untold.Store(test.untold)
					hosts := c.formedOf(test.nodes)
					time.Sleep(10 * time.Second)
					for i := range 5 {
						l := nextLayout(t, hosts[0].Layout(), 2+i)
						hosts[i].adopts(l)
						took := spread(t, l, hosts...)
						t.Log(took)
						if took > test.want {
							t.Errorf("layout %d took %v, want at most %v", l.Version(), took, test.want)
						}
						time.Sleep(5 * time.Second)
					}
				})
			})
	}
}

// Nodes that the proposer's push does not reach get the layout from other nodes.
func TestLayoutIsForwarded(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.latency = time.Millisecond
		// With more nodes, the random choice of each forwarding node could miss the same one.
		hosts := c.formedOf(1 + fanoutForwarded)
		time.Sleep(10 * time.Second)
		c.net.Cut(hosts[0].ip, hosts[1].ip)
		for i := range 5 { // gossip alone is sometimes as fast
			l := nextLayout(t, hosts[0].Layout(), 2+i)
			hosts[0].adopts(l)
			assert.LessOrEqual(t, spread(t, l, hosts...), 20*time.Millisecond, "layout %d", l.Version())
			time.Sleep(30 * time.Millisecond)
		}
	})
}

// Telling a node that does not answer holds up nothing: neither other nodes, nor the next layout.
func TestUnresponsiveNodeDelaysNoLayout(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.latency = time.Millisecond
		hosts := c.formedOf(5)
		time.Sleep(10 * time.Second)
		for _, h := range hosts[:4] {
			c.net.Cut(h.ip, hosts[4].ip)
		}
		for i := range 3 {
			l := nextLayout(t, hosts[0].Layout(), 2+i)
			hosts[0].adopts(l)
			assert.LessOrEqual(t, spread(t, l, hosts[:4]...), 20*time.Millisecond, "layout %d", l.Version())
		}
		c.net.HealAll()
		l := hosts[0].Layout()
		c.within(30*time.Second, "catching up", func() string { return knows(l, hosts...) })
	})
}

// A node responds to a push with its own layout if that differs, and adopts only newer layouts of
// its ring.
func TestPushedLayoutIsChecked(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.untold.Store(true) // only by hand here
		hosts := c.formed()
		h, first := hosts[0], hosts[0].Layout()
		second, third := nextLayout(t, first, 2), nextLayout(t, nextLayout(t, first, 2), 3)
		otherRing, err := ring.NewLayout("other", 16, first.Members())
		require.NoError(t, err)
		foreign := nextLayout(t, nextLayout(t, nextLayout(t, otherRing, 2), 3), 4)
		for _, step := range []struct {
			what    string
			payload []byte
			answer  *ring.Layout // nil = empty
			fault   bool
			inForce *ring.Layout
		}{
			{"asked", nil, first, false, first},
			{"the same", first.Encode(), nil, false, first},
			{"garbage", []byte("x"), nil, true, first},
			{"cut short", second.Encode()[:40], nil, true, first},
			{"of another ring", foreign.Encode(), nil, true, first},
			{"newer", second.Encode(), nil, false, second},
			{"older", first.Encode(), second, false, second},
			{"another of the version", nextLayout(t, first, 9).Encode(), nil, true, second},
			{"newer again", third.Encode(), nil, false, third},
			{"asked again", nil, third, false, third},
		} {
			b, err := h.layouts.serveLayout(step.payload)
			if step.fault {
				assert.Error(t, err, step.what)
			} else {
				assert.NoError(t, err, step.what)
			}
			want := ""
			if step.answer != nil {
				want = string(step.answer.Encode())
			}
			if string(b) != want {
				t.Errorf("%s: answered with %d bytes, want %d", step.what, len(b), len(want))
			}
			if got := h.Layout(); !got.Equal(step.inForce) {
				t.Errorf("%s: layout %d is in force, want %d", step.what, got.Version(), step.inForce.Version())
			}
		}
		if got := h.Stats.LayoutAlarms.Load(); got != 1 {
			t.Errorf("%d alarms, want 1", got)
		}

		fresh := c.host(9, 3)
		fresh.start()
		b, err := fresh.layouts.serveLayout(third.Encode())
		assert.NoError(t, err)
		assert.Empty(t, b)
		assert.Nil(t, fresh.Layout(), "a node without a ring must ignore a pushed layout")
		fourth := nextLayout(t, third, 4)
		h.kill()
		_, err = h.layouts.serveLayout(fourth.Encode())
		assert.Error(t, err, "a closed node must refuse a layout")
		assert.Equal(t, third.Encode(), h.Layout().Encode(), "a closed node must refuse a layout")
	})
}

// A node that pushes its layout learns of a newer one from the response.
func TestResponseToAPushIsAdopted(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		time.Sleep(10 * time.Second)
		second := nextLayout(t, hosts[0].Layout(), 2)
		third := nextLayout(t, second, 3)
		c.untold.Store(true)
		hosts[1].adopts(third)
		c.untold.Store(false)
		n := hosts[0].table.currentView().nodes[testID(2)]
		hosts[0].layouts.pushLayout(n, second.Encode())
		if got := hosts[0].Layout().Version(); got != 3 {
			t.Errorf("layout %d is in force, want 3", got)
		}
	})
}
