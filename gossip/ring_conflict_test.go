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
		{"the other ring has no live member", func(_, other *ringSummary) { other.Live = nil }, false},
		{"an established ring meets a remnant", func(own, _ *ringSummary) { own.Founding.Time = lastMonth }, false},
		{"a clock that is far behind does not make a ring young", func(own, _ *ringSummary) { own.Founding.Time = now.AddDate(0, 1, 0) }, false},
		{"an established ring meets its working predecessor", func(own, other *ringSummary) {
			own.Founding.Time = lastMonth
			other.HasMajority = true
		}, true},
		{"an established ring meets one with other founders", func(own, other *ringSummary) {
			own.Founding.Time = lastMonth
			other.HasMajority = true
			other.Founding.Founders = []string{"c"}
		}, false},
	} {
		founders := []string{"a", "b"}
		own := &ringSummary{Founding: ring.Founding{Time: now.Add(-time.Minute), Founders: founders}, Live: founders}
		other := &ringSummary{Founding: ring.Founding{Time: now.AddDate(-1, 0, 0), Founders: founders}, Live: []string{"c"}, Missing: founders}
		c.change(own, other)
		if got := own.isRefoundingOf(other, now); got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

func TestSingleNodeThatWasMeantToJoin(t *testing.T) {
	single := func(founded int64, hasData bool) *ringSummary {
		return &ringSummary{Founding: ring.Founding{Time: time.Unix(founded, 0)}, Live: []string{"a"}, HasData: hasData, SeeksCluster: true}
	}
	cluster := func(founded int64, hasData bool) *ringSummary {
		s := single(founded, hasData)
		s.SeeksCluster = false
		return s
	}
	for _, c := range []struct {
		name      string
		own, seed *ringSummary
		isFounder bool
		want      bool
	}{
		{"a trial node joins a cluster", single(1, true), cluster(2, true), false, true},
		{"an empty founder joins a cluster", single(1, false), cluster(2, false), true, true},
		{"a founder with data meets a newer cluster", single(1, true), cluster(2, true), true, false},
		{"data meets an empty cluster", single(2, true), cluster(1, false), false, false},
		{"the newer of two single nodes", single(2, true), single(1, true), true, true},
		{"the older of two single nodes", single(1, false), single(2, false), false, false},
		{"the empty one of two single nodes", single(1, false), single(2, true), true, true},
		{"a cluster", cluster(2, false), cluster(1, true), false, false},
	} {
		if got := c.own.wasMeantToJoin(c.seed, c.isFounder); got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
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

// refound grows a cluster to four members, and wipes its three founders while the fourth is cut off.
// It returns once they have formed a second ring. left counts their attempts to leave it.
func (c *cluster) refound(left *atomic.Int32) (founders []*host, survivor *host) {
	c.t.Helper()
	founders = c.formed()
	survivor = c.host(4, 3, gossipAt(1))
	survivor.start()
	first := founders[0].Layout()
	grown, err := first.WithMembers(append([]ring.Member{{ID: testID(4), Name: "n4", Weight: 1}}, first.Members()...))
	require.NoError(c.t, err)
	grown = grown.WithSettingsOf(first)
	_, err = founders[0].AdoptLayout(grown, "test")
	require.NoError(c.t, err)
	c.within(time.Minute, "growing", func() string { return knows(grown, survivor) })

	c.net.Split([]string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}, []string{survivor.ip})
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

func TestSupersededRingStaysStoppedUntilAnOperatorKeepsIt(t *testing.T) {
	inBubble(t, func(c *cluster) {
		founders, survivor := c.refound(new(atomic.Int32))
		c.net.HealAll()
		c.net.Split([]string{"10.0.0.2", "10.0.0.3"}, []string{survivor.ip}) // these two hear it from n1
		time.Sleep(15 * time.Second)
		wantOutOfService(t, true, founders...)
		wantOutOfService(t, false, survivor)

		survivor.kill()
		for _, h := range founders {
			h.kill()
		}
		for _, h := range founders {
			h.start()
			wantOutOfService(t, true, h)
		}

		survivor.start()
		for _, h := range founders {
			id, _ := h.SupersededBy()
			h.kill()
			h.conf.IgnoreRings = []string{id}
			h.start()
			time.Sleep(5 * time.Second)
		}
		wantOutOfService(t, false, founders...)
		wantOutOfService(t, false, survivor)
	})
}

func TestSupersededRingWithUsersIsKept(t *testing.T) {
	inBubble(t, func(c *cluster) {
		var left atomic.Int32
		founders, _ := c.refound(&left)
		withUsers, err := founders[0].Layout().WithPart(ring.Users, []byte("alice"))
		require.NoError(t, err)
		_, err = founders[0].AdoptLayout(withUsers, "test")
		require.NoError(t, err)
		c.net.HealAll()
		time.Sleep(leaveRingDelay + 3*rejoinInterval)
		wantOutOfService(t, true, founders...)
		if got := left.Load(); got != 0 {
			t.Errorf("got %d attempts to leave the ring, want 0", got)
		}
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
		time.Sleep(discoveryTime)
		c.net.HealAll()
		time.Sleep(15 * time.Second)

		wantOutOfService(t, false, seed)
		wantOutOfService(t, true, trial)
	})
}
