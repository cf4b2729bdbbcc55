package gossip

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
)

func TestEvidenceOfARefounding(t *testing.T) {
	now := time.Now()
	lastMonth := now.AddDate(0, -1, 0)
	for _, c := range []struct {
		name   string
		change func(own, other *ringSummary)
		want   bool
	}{
		{"all founders are missing", func(_, _ *ringSummary) {}, true},
		{"one founder is not missing", func(_, other *ringSummary) { other.Missing = []string{"a"} }, false},
		{"the other ring is newer", func(_, other *ringSummary) { other.Founding.Time = now }, false},
		{"the other ring has no record", func(_, other *ringSummary) { other.Founding = ring.Founding{} }, true},
		{"this ring has no record", func(own, _ *ringSummary) { own.Founding = ring.Founding{} }, false},
		{"a name is live in both", func(own, _ *ringSummary) { own.Live = []string{"a", "b", "c"} }, false},
		{"the other ring is fenced", func(_, other *ringSummary) { other.OutOfService = true }, false},
		{"the other ring has no majority", func(_, other *ringSummary) { other.HasMajority = false }, false},
		{"the other node started later", func(_, other *ringSummary) { other.Started = now }, false},
		{"only this ring has keys", func(own, _ *ringSummary) { own.HasData = true }, false},
		{"both rings have keys", func(own, other *ringSummary) {
			own.HasData = true
			other.HasData = true
		}, true},
	} {
		founders := []string{"a", "b"}
		own := &ringSummary{Founding: ring.Founding{Time: now.Add(-time.Minute), Founders: founders}, Live: founders}
		other := &ringSummary{Founding: ring.Founding{Time: now.AddDate(-1, 0, 0), Founders: founders}, Live: []string{"c"}, Missing: founders, Started: lastMonth, HasMajority: true}
		c.change(own, other)
		if got := own.givesWayTo(other, false); got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

func TestSingleNodeThatWasMeantToJoin(t *testing.T) {
	single := func(founded int64, hasData bool) *ringSummary {
		return &ringSummary{Founding: ring.Founding{Time: time.Unix(founded, 0), Founders: []string{"a"}}, Live: []string{"a"}, HasMajority: true, HasData: hasData, SeeksCluster: true}
	}
	cluster := func(founded int64, hasData bool) *ringSummary {
		s := single(founded, hasData)
		s.SeeksCluster = false
		return s
	}
	leftover := cluster(1, true)
	leftover.Started = time.Unix(3, 0)
	minority := cluster(1, true)
	minority.HasMajority = false
	for _, c := range []struct {
		name      string
		own, seed *ringSummary
		want      bool
	}{
		{"a trial node joins a cluster", single(2, true), cluster(1, true), true},
		{"an empty node joins a cluster", single(1, false), cluster(2, false), true},
		{"keys meet a newer cluster", single(1, true), cluster(2, true), false},
		{"keys meet an empty cluster", single(2, true), cluster(1, false), false},
		{"keys meet a node that started later", single(2, true), leftover, false},
		{"an empty node meets a minority", single(2, false), minority, false},
		{"the newer of two nodes with keys", single(2, true), single(1, true), true},
		{"the newer of two empty nodes", single(2, false), single(1, false), true},
		{"the older of two empty nodes", single(1, false), single(2, false), false},
		{"the empty one of two single nodes", single(1, false), single(2, true), true},
		{"a cluster", cluster(2, false), cluster(1, true), false},
	} {
		assert.Equal(t, c.want, c.own.givesWayTo(c.seed, true), c.name)
		assert.False(t, c.own.givesWayTo(c.seed, false), "%s, but it is not a seed", c.name)
	}
}

func wantOutOfService(t *testing.T, want bool, hosts ...*host) {
	t.Helper()
	for _, h := range hosts {
		if got := h.OutOfService(); got != want {
			t.Errorf("%s at %s is out of service: got %v, want %v", h.conf.Name, h.ip, got, want)
		}
	}
}

// A node of an older, larger cluster with the same node names gets the address of a seed.
func TestReusedAddressStopsNeitherCluster(t *testing.T) {
	inBubble(t, func(c *cluster) {
		older := c.formedOf(4)
		var newer []*host
		for i, name := range firstNames(3) {
			h := c.host(11+i, 3, gossipAt(11), gossipAt(13))
			h.conf.Name = name
			h.start()
			newer = append(newer, h)
		}
		c.within(time.Minute, "forming", func() string { return oneRing(newer...) })
		older[3].MarkHasData()
		older[3].kill()
		newer[2].kill()
		older[3].ip = newer[2].ip
		older[3].start()
		time.Sleep(45 * time.Second)

		wantOutOfService(t, false, older...)
		wantOutOfService(t, false, newer[:2]...)
		want := OtherRing{ID: formatRingID(ringID(older[0].Layout())), Node: "n4", Addr: gossipAt(13)}
		assert.Equal(t, []OtherRing{want}, newer[0].OtherRings())
	})
}

// refound moves a cluster from its three founders to two other nodes, and wipes the founders while
// those are cut off.
// It returns once they have formed a second ring. left counts their attempts to leave it.
func (c *cluster) refound(left *atomic.Int32) (founders []*host, survivor *host) {
	c.t.Helper()
	founders = c.formed()
	survivor = c.host(4, 3, gossipAt(1))
	survivor.start()
	c.host(5, 3, gossipAt(1)).start()
	first := founders[0].Layout()
	moved, err := first.WithMembers([]ring.Member{{ID: testID(4), Name: "n4", Weight: 1}, {ID: testID(5), Name: "n5", Weight: 1}})
	require.NoError(c.t, err)
	moved = moved.WithSettingsOf(first)
	_, err = founders[0].AdoptLayout(moved, "test")
	require.NoError(c.t, err)
	c.within(time.Minute, "moving", func() string { return knows(moved, survivor) })

	c.net.Split([]string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}, []string{survivor.ip, "10.0.0.5"})
	for _, h := range founders {
		h.kill()
	}
	time.Sleep(30 * time.Second)
	for i, h := range founders {
		h.disk = &memStore{records: map[string][]byte{}}
		h.conf.Self = testID(21 + i)
		h.conf.LeaveRing = func() error {
			left.Add(1)
			return nil
		}
		h.start()
	}
	c.within(time.Minute, "forming again", func() string { return oneRing(founders...) })
	return founders, survivor
}

func TestSupersededRingStaysStopped(t *testing.T) {
	inBubble(t, func(c *cluster) {
		founders, survivor := c.refound(new(atomic.Int32))
		c.net.HealAll()
		c.net.Split([]string{"10.0.0.2", "10.0.0.3"}, []string{survivor.ip, "10.0.0.5"}) // these two hear it from n1
		time.Sleep(15 * time.Second)
		wantOutOfService(t, true, founders...)
		wantOutOfService(t, false, survivor)

		c.net.Split([]string{"10.0.0.1"}, []string{survivor.ip, "10.0.0.5"})
		for _, h := range founders {
			h.kill()
		}
		for _, h := range founders {
			h.start()
			wantOutOfService(t, true, h)
		}
	})
}

func TestSupersededRingWithKeysIsKept(t *testing.T) {
	inBubble(t, func(c *cluster) {
		var left atomic.Int32
		founders, survivor := c.refound(&left)
		founders[0].MarkHasData()
		survivor.MarkHasData()
		c.net.HealAll()
		time.Sleep(leaveRingDelay + 3*rejoinInterval)
		wantOutOfService(t, true, founders...)
		if got := left.Load(); got != 0 {
			t.Errorf("got %d attempts to leave the ring, want 0", got)
		}
	})
}

func TestEmptyRingDoesNotStopOneWhoseKeysAreOffline(t *testing.T) {
	inBubble(t, func(c *cluster) {
		founders, _ := c.refound(new(atomic.Int32))
		founders[2].MarkHasData()
		time.Sleep(5 * time.Second)
		for _, h := range founders {
			h.kill()
		}
		c.net.HealAll()
		founders[0].start()
		time.Sleep(15 * time.Second)
		require.NotEmpty(t, founders[0].OtherRings())
		wantOutOfService(t, false, founders[0])
	})
}

// Two machines first run alone under the same name. The older one is then renamed to join the other,
// which it cannot reach at first.
func TestRenamedSingleNodeDoesNotStopItsSeed(t *testing.T) {
	inBubble(t, func(c *cluster) {
		trial := c.host(2, 1)
		trial.conf.Name = "n1"
		trial.start()
		trial.kill()
		seed := c.host(1, 1)
		seed.start()
		seed.MarkHasData()

		c.net.Split([]string{seed.ip}, []string{trial.ip})
		trial.conf.Name = "n2"
		trial.conf.Join = []string{gossipAt(1)}
		trial.start()
		time.Sleep(10 * time.Second)
		c.net.HealAll()
		time.Sleep(15 * time.Second)

		wantOutOfService(t, false, seed)
		wantOutOfService(t, true, trial)
	})
}
