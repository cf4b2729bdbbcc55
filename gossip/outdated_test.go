package gossip

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// withPreparer runs a test on three ready hosts, of which the last has a preparer.
func withPreparer(t *testing.T, test func(c *cluster, hosts []*host, p *preparer)) {
	inBubble(t, func(c *cluster) {
		var p preparer
		hosts := c.three()
		hosts[2].conf.Prepare = p.prepare
		for _, h := range hosts {
			h.start()
		}
		c.within(10*time.Second, "forming", func() string { return oneRing(hosts...) })
		test(c, hosts, &p)
	})
}

func (h *host) unreadyReason() string {
	_, reason := h.Ready()
	return reason
}

func TestUndecodableSettingsEndTheService(t *testing.T) {
	withPreparer(t, func(_ *cluster, hosts []*host, p *preparer) {
		p.set(ErrUndecodable, 0)
		hosts[0].adopts(nextLayout(t, hosts[0].Layout(), 2))
		time.Sleep(time.Second)
		assert.Contains(t, hosts[2].unreadyReason(), "upgrade this node")
		assert.True(t, hosts[2].OutOfService())
		assert.Empty(t, hosts[1].unreadyReason())

		hosts[0].kill()
		hosts[1].kill()
		time.Sleep(time.Minute)
		assert.True(t, hosts[2].NeedsUpgrade(), "isolation must not bring the old users back")
	})
}

func TestUndecodableRingEndsTheService(t *testing.T) {
	withPreparer(t, func(c *cluster, hosts []*host, _ *preparer) {
		c.untold.Store(true)
		c.futureFormat.Store(true)
		hosts[0].adopts(nextLayout(t, hosts[0].Layout(), 2))
		time.Sleep(5 * time.Second)
		assert.Contains(t, hosts[2].unreadyReason(), "upgrade this node")
		assert.True(t, hosts[2].OutOfService())

		c.futureFormat.Store(false)
		time.Sleep(2 * time.Second)
		assert.Empty(t, hosts[2].unreadyReason(), "it has adopted the layout")
	})
}

func TestNodeThatCannotSaveALayoutIsNotReady(t *testing.T) {
	withPreparer(t, func(_ *cluster, hosts []*host, p *preparer) {
		p.set(errors.New("disk error"), 0)
		hosts[0].adopts(nextLayout(t, hosts[0].Layout(), 2))
		time.Sleep(4 * time.Second)
		assert.Empty(t, hosts[2].unreadyReason(), "a short failure")

		time.Sleep(6 * time.Second)
		assert.Contains(t, hosts[2].unreadyReason(), "outdated: prepare for layout 2: disk error")
		assert.True(t, hosts[2].IsServingMember())

		p.set(nil, 0)
		time.Sleep(2 * time.Second)
		assert.Empty(t, hosts[2].unreadyReason())
	})
}

func TestLayoutThatNoNodeHasKeepsAllReady(t *testing.T) {
	withPreparer(t, func(_ *cluster, hosts []*host, p *preparer) {
		p.set(errors.New("disk error"), 0)
		_, err := hosts[2].AdoptLayout(nextLayout(t, hosts[2].Layout(), 2), "test")
		require.Error(t, err)
		time.Sleep(time.Minute)
		assert.Empty(t, hosts[2].unreadyReason())
	})
}

// The node is behind for a minute, because the layouts change faster than it saves them.
func TestBusyNodeStaysReady(t *testing.T) {
	withPreparer(t, func(c *cluster, hosts []*host, p *preparer) {
		c.untold.Store(true)
		p.set(nil, 15*time.Second)
		for i := range 60 {
			hosts[0].adopts(nextLayout(t, hosts[0].Layout(), 2+i%2))
			time.Sleep(time.Second)
			assert.Empty(t, hosts[2].unreadyReason(), "after %d s", i)
		}
	})
}
