package gossip

import (
	"encoding/hex"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
)

// withSettings returns the next revision of a layout, with the same ring.
func withSettings(t *testing.T, l *ring.Layout, settings string) *ring.Layout {
	t.Helper()
	next, err := l.WithBucketSettings([]byte(settings))
	require.NoError(t, err)
	return next
}

// settledOf returns a cluster in which all announcements are over, and in which pushes are lost.
func (c *cluster) settledOf(n int) []*host {
	hosts := c.formedOf(n)
	time.Sleep(10 * time.Second)
	c.untold.Store(true)
	return hosts
}

func TestSettingsSpreadWithoutMetadata(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.settledOf(8)
		l := withSettings(t, hosts[0].Layout(), "a")
		hosts[0].adopts(l)
		c.within(2*time.Second, "spreading", func() string { return knows(l, hosts...) })

		view := hosts[1].table.currentView()
		time.Sleep(5 * time.Second)
		if got := hosts[1].table.currentView(); got != view {
			t.Errorf("view after stamps from other nodes: got a new one at %p, want the one at %p", got, view)
		}
		assert.Zero(t, view.nodes[testID(1)].meta.SettingsVersion, "the settings version in the metadata")
	})
}

// The node has missed the push and all gossip, without being declared dead.
func TestMissedSettingsArriveWithAProbe(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.settledOf(2)
		l := hosts[0].Layout()
		for range 3 { // a full state sync could deliver one of them
			l = withSettings(t, l, "a")
			hosts[0].adopts(l)
			hosts[0].stamps.toGossip.Store(0)
			c.within(2*probeInterval, "catching up", func() string { return knows(l, hosts...) })
		}
	})
}

func TestRestartedNodeLearnsSettingsBeforeItsFirstProbe(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.settledOf(3)
		hosts[2].stop()
		l := withSettings(t, hosts[0].Layout(), "a")
		hosts[0].adopts(l)
		time.Sleep(5 * time.Second)
		hosts[2].start()
		c.within(probeInterval/2, "catching up", func() string { return knows(l, hosts...) })
	})
}

func TestDifferentSettingsUnderOneRevisionRaiseTheAlarm(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.settledOf(2)
		first := hosts[0].Layout()
		hosts[0].adopts(withSettings(t, first, "a"))
		hosts[1].adopts(withSettings(t, first, "b"))
		time.Sleep(5 * time.Second)
		for _, h := range hosts {
			if got := h.Stats.LayoutAlarms.Load(); got != 1 {
				t.Errorf("%s: %d alarms, want 1", h.conf.Name, got)
			}
		}
	})
}

func TestAllMembersHaveLayout(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.settledOf(8)
		first := hosts[0].Layout()
		rolledBack := hosts[7].disk.copy()
		second := withSettings(t, first, "a")
		for _, h := range hosts {
			h.adopts(second)
			h.stamps.toGossip.Store(0)
		}
		if hosts[0].AllMembersHaveLayout(second) {
			t.Error("the layout is confirmed before any member was asked")
		}
		time.Sleep(10 * time.Millisecond)
		if !hosts[0].AllMembersHaveLayout(second) {
			t.Error("the layout is not confirmed after all members were asked")
		}

		// The metadata of all nodes still has the hash of the first layout.
		hosts[7].kill()
		hosts[7].disk = rolledBack
		hosts[7].start()
		for range 100 {
			synctest.Wait()
			if hosts[7].AllMembersHaveLayout(first) {
				t.Fatal("an outdated layout is confirmed")
			}
			time.Sleep(10 * time.Millisecond)
		}
	})
}

func TestOutdatedStampsAreIgnored(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.settledOf(2)
		l := withSettings(t, hosts[0].Layout(), "a")
		hosts[1].adopts(l)
		time.Sleep(2 * time.Second)
		process := hosts[1].processID
		for what, stamp := range map[string]layoutStamp{
			"an earlier revision": {node: testID(2), process: process, position: layoutPosition{revision: 1}},
			"another process":     {node: testID(2), process: process + 1, position: layoutPosition{revision: 9}},
			"another epoch":       {node: testID(2), process: process, position: layoutPosition{epoch: 1, revision: 9}},
			"an unknown node":     {node: testID(3), process: process, position: layoutPosition{revision: 9}},
		} {
			hosts[0].stamps.receiveStamp(stamp.encode(stampQuery))
			if got := hosts[0].table.currentView().nodes[testID(2)].newestPosition(); got != positionOf(l) {
				t.Errorf("after a stamp of %s: got %+v, want %+v", what, got, positionOf(l))
			}
		}
	})
}

func TestStampGoldenBytes(t *testing.T) {
	stamp := layoutStamp{node: testID(1), process: 2, position: layoutPosition{epoch: 3, revision: 4}, hash: 5}
	want := "01" + strings.Repeat("30", 31) + "31" + "0000000000000002" + "0000000000000003" + "0000000000000004" + "0000000000000005"
	b := stamp.encode(stampNotice)
	if got := hex.EncodeToString(b); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	longer := append(b, "a later field"...)
	require.True(t, isStamp(longer), "a stamp of a later release is recognized")
	assert.Equal(t, stamp, *decodeStamp(longer))
	if isStamp(b[:stampSize-1]) {
		t.Error("a truncated stamp is read")
	}
}

// The member's gossip has stopped, but it still serves calls.
func TestStartingNodeFetchesTheLayoutWithoutGossip(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formedOf(2)
		time.Sleep(5 * time.Second)
		hosts[1].stop()
		first := hosts[0].Layout()
		next, err := first.WithMembers(first.Members()[:1])
		require.NoError(c.t, err)
		_, err = hosts[0].AdoptLayout(next, "test")
		require.NoError(c.t, err)
		time.Sleep(5 * time.Second)
		require.NoError(c.t, hosts[0].stopMemberlist())
		hosts[0].cancel()

		hosts[1].start()
		<-hosts[1].StartChecked()
		assert.Empty(c.t, knows(next, hosts[1]))
	})
}
