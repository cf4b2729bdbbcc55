package gossip

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

// preparer is a Config.Prepare that can be made to fail or to block.
type preparer struct {
	mu    sync.Mutex
	fault error
	pause time.Duration
	calls []string // "old→next", versions
}

func (p *preparer) prepare(old, next *ring.Layout) error {
	p.mu.Lock()
	version := uint64(0)
	if old != nil {
		version = old.Version()
	}
	p.calls = append(p.calls, fmt.Sprintf("%d→%d", version, next.Version()))
	fault, pause := p.fault, p.pause
	p.mu.Unlock()
	time.Sleep(pause)
	return fault
}

func (p *preparer) set(fault error, pause time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.fault, p.pause, p.calls = fault, pause, nil
}

func (p *preparer) called() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.calls)
}

// A layout is adopted only after Prepare has succeeded. Until then the node neither announces nor
// saves it, and retries automatically.
func TestALayoutIsPreparedFor(t *testing.T) {
	for _, test := range []struct {
		name string
		hear func(hosts []*host, l *ring.Layout) error // how the second host learns of the layout
	}{
		{"agreed on here", func(hosts []*host, l *ring.Layout) error {
			_, err := hosts[1].AdoptLayout(l, "test")
			return err
		}},
		{"told", func(hosts []*host, l *ring.Layout) error {
			_, err := hosts[1].layouts.serveLayout(l.Encode())
			return err
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			inBubble(t, func(c *cluster) {
				var p preparer
				hosts := c.three()
				hosts[1].conf.Prepare = p.prepare
				for _, h := range hosts {
					h.start()
				}
				c.within(10*time.Second, "forming", func() string { return oneRing(hosts...) })
				assert.Equal(t, []string{"0→1"}, p.called())
				p.set(errors.New("not now"), 0)
				l := nextLayout(t, hosts[0].Layout(), 2)
				assert.ErrorContains(t, test.hear(hosts, l), "not now")
				time.Sleep(10 * time.Second)
				b, err := hosts[1].disk.GetMeta(metaLayout)
				assert.NoError(t, err)
				assert.NotEqual(t, l.Encode(), b, "the layout must not be on disk")
				for _, h := range hosts {
					n, _ := h.Node(testID(2))
					assert.Equal(t, uint64(1), h.Layout().Version(), h.conf.Name)
					assert.Equal(t, uint64(1), n.LayoutVersion, "what n2 announces to %s", h.conf.Name)
				}
				assert.InDelta(t, 11, len(p.called()), 2, "calls of Prepare in 10 s")
				p.set(nil, 0)
				c.within(3*time.Second, "adopting", func() string { return knows(l, hosts...) })
				assert.Equal(t, []string{"1→2"}, p.called())
			})
		})
	}
}

// A node whose Prepare fails does not fetch the layout repeatedly from every node that announces
// it, and still accepts a newer one.
func TestFailingPreparationIsRateLimited(t *testing.T) {
	inBubble(t, func(c *cluster) {
		var p preparer
		hosts := c.formedOf(5)
		hosts[4].kill()
		hosts[4].conf.Prepare = p.prepare
		p.set(errors.New("not now"), 0)
		hosts[4].start()
		c.within(20*time.Second, "meeting", func() string { return allSee(hosts...) })
		second := nextLayout(t, hosts[0].Layout(), 2)
		hosts[0].adopts(second)
		time.Sleep(30 * time.Second)
		assert.InDelta(t, 35, len(p.called()), 10, "calls of Prepare in 30 s")
		third := nextLayout(t, second, 3)
		hosts[0].adopts(third)
		time.Sleep(5 * time.Second)
		p.set(nil, 0)
		c.within(3*time.Second, "adopting", func() string { return knows(third, hosts...) })
		assert.Equal(t, []string{"1→3"}, p.called())
	})
}

// The process dies, or its disk fails, at each point between the preparation and the layout on
// disk. Then it is as if nothing had been.
func TestACrashBetweenPreparationAndLayout(t *testing.T) {
	for writes := range 2 {
		t.Run(fmt.Sprintf("after %d writes", writes), func(t *testing.T) {
			inBubble(t, func(c *cluster) {
				var p preparer
				hosts := c.formed()
				late := c.host(4, 3, gossipAt(1))
				late.conf.AutoJoin, late.conf.Prepare = true, p.prepare
				late.start()
				all := append(slices.Clone(hosts), late)
				c.within(5*time.Second, "asking", isJoining(true, late.conf.Self, all...))
				time.Sleep(5 * time.Second) // its list of peers is on disk
				p.set(nil, 0)
				c.untold.Store(true)
				for _, h := range hosts {
					c.net.Cut(h.ip, late.ip)
				}
				transferring := begun(t, hosts[0].Layout(), nil, all...)
				late.disk.failAfter(writes)
				ok, err := late.AdoptLayout(transferring, "test")
				assert.Equal(t, writes == 1, ok, "adopted")
				if writes == 1 {
					assert.NoError(t, err)
				} else {
					assert.Error(t, err)
				}
				assert.Equal(t, []string{"1→2"}, p.called())
				late.kill()
				late.disk.failAfter(-1)
				late.start()
				if want := uint64(1 + writes); late.Layout().Version() != want {
					t.Errorf("after the restart layout %d is in force, want %d", late.Layout().Version(), want)
				}
				n, _ := late.Node(late.conf.Self)
				assert.Equal(t, writes == 0, n.WantsToJoin, "asks to join after the restart")
				hosts[0].adopts(transferring)
				c.net.HealAll()
				c.within(30*time.Second, "the change", func() string { return knows(transferring, all...) })
				notReady(t, late, "joining ring 2")
				want := []string{"1→2", "1→2"}[:2-writes]
				if got := p.called(); !slices.Equal(got, want) {
					t.Errorf("prepared for %v, want %v", got, want)
				}
			})
		})
	}
}

// While a node prepares, which may take long, messages wait and time goes on.
func TestSlowPreparationBlocksNothingElse(t *testing.T) {
	inBubble(t, func(c *cluster) {
		var p preparer
		hosts := c.three()
		hosts[1].conf.Prepare = p.prepare
		for _, h := range hosts {
			h.start()
		}
		c.within(10*time.Second, "forming", func() string { return oneRing(hosts...) })
		p.set(nil, 10*time.Second)
		second := nextLayout(t, hosts[0].Layout(), 2)
		third := nextLayout(t, second, 3)
		hosts[0].adopts(second)
		time.Sleep(5 * time.Second)
		hosts[0].adopts(third)
		time.Sleep(time.Second)
		fault := allSee(hosts...)
		assert.Empty(t, fault, "while it prepares")
		assert.Equal(t, uint64(1), hosts[1].Layout().Version(), "while it prepares")
		c.within(20*time.Second, "adopting", func() string { return knows(third, hosts...) })
		if got := p.called(); !slices.Equal(got, []string{"1→2", "2→3"}) &&
			!slices.Equal(got, []string{"1→2", "1→3"}) {
			t.Errorf("prepared changes: got %v, want [1→2 2→3] or [1→2 1→3]", got)
		}
	})
}

// A node that is meant to be alone starts only when it was prepared for its ring.
func TestTheFirstLayoutIsPreparedFor(t *testing.T) {
	inBubble(t, func(c *cluster) {
		var p preparer
		h := c.host(1, 1)
		h.conf.Prepare = p.prepare
		p.set(errors.New("not now"), 0)
		transport, err := c.net.Host(h.ip).Transport(h.ip + ":7072")
		require.NoError(t, err)
		conf := h.conf
		conf.HTTPAddr = "h:1"
		conf.PeerAddr = "p:1"
		conf.Transport = transport
		conf.Meta = h.disk
		conf.RPC = rpc.NewMux(conf.Self, h)
		m, err := New(conf)
		require.NoError(t, err)
		err = m.Open()
		require.ErrorContains(t, err, "not now", "opened")
		require.Nil(t, m.Layout(), "opened")
		p.set(nil, 0)
		h.start()
		c.within(5*time.Second, "forming", func() string { return oneRing(h) })
		assert.Equal(t, []string{"0→1"}, p.called())
	})
}

// Two different layouts with one version are never merged and always reported, in every phase.
func TestTwoLayoutsOfAChangeRaiseTheAlarm(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		a, b := begun(t, hosts[0].Layout(), nil, hosts[:2]...), begun(t, hosts[0].Layout(), nil, hosts[1:]...)
		c.net.Split([]string{hosts[0].ip}, []string{hosts[1].ip, hosts[2].ip})
		for range 2 { // Transferring, then Joint
			hosts[0].adopts(a)
			hosts[1].adopts(b)
			before := hosts[0].Stats.LayoutAlarms.Load()
			_, err := hosts[0].AdoptLayout(b, "test")
			assert.ErrorIs(t, err, errSplitBrain)
			if got := hosts[0].Stats.LayoutAlarms.Load(); got != before+1 {
				t.Errorf("%d alarms, want %d", got, before+1)
			}
			c.net.HealAll()
			c.within(time.Minute, "alarm", func() string {
				if hosts[0].Stats.LayoutAlarms.Load() < before+2 ||
					hosts[1].Stats.LayoutAlarms.Load() == 0 {
					return "none"
				}
				return ""
			})
			assert.Equal(t, a.Encode(), hosts[0].Layout().Encode(), "layouts must not be merged")
			assert.Equal(t, b.Encode(), hosts[1].Layout().Encode(), "layouts must not be merged")
			c.net.Split([]string{hosts[0].ip}, []string{hosts[1].ip, hosts[2].ip})
			time.Sleep(time.Minute)
			a, b = advanced(t, a), advanced(t, b)
		}
	})
}
