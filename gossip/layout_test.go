package gossip

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
)

func nextLayout(t *testing.T, l *ring.Layout, weight int) *ring.Layout {
	t.Helper()
	members := append([]ring.Member(nil), l.Members()...)
	members[0].Weight = weight
	next, err := l.WithMembers(members)
	require.NoError(t, err)
	return next
}

func TestNewerLayoutsSpread(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		late := hosts[2]
		late.kill()
		want := nextLayout(t, hosts[0].Layout(), 2)
		ok, err := hosts[0].layouts.adoptReceivedLayout(want, "test")
		require.NoError(t, err)
		require.True(t, ok, "ok")
		c.within(2*time.Second, "spreading", func() string {
			if l := hosts[1].Layout(); !l.Equal(want) {
				return "old layout"
			}
			return ""
		})
		late.start()
		c.within(5*time.Second, "catching up", func() string {
			if l := late.Layout(); !l.Equal(want) {
				return "old layout"
			}
			return ""
		})
		if ok, err := late.layouts.adoptReceivedLayout(hosts[0].Layout(), "test"); ok || err != nil {
			t.Errorf("the same layout twice: %v, %v", ok, err)
		}
		for _, h := range hosts {
			if b, err := h.disk.GetMeta(metaLayout); err != nil ||
				string(b) != string(want.Encode()) {
				t.Errorf("%s does not have it on disk: %v", h.conf.Name, err)
			}
		}
	})
}

// A node that has seen a ring finds it again, even if it is killed a moment later and restarted
// without --join.
func TestARingIsFoundAgain(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := append(c.formed(), c.host(4, 3, gossipAt(1)))
		hosts[3].start()
		c.within(5*time.Second, "hearing", func() string { return knows(hosts[0].Layout(), hosts[3]) })
		for _, h := range hosts {
			kept := maps.Clone(h.disk.records)
			h.kill()
			h.disk.records = kept // not what it has written on the way
			h.conf.Join, h.conf.Founders = nil, nil
		}
		for _, h := range hosts {
			h.start()
		}
		c.within(20*time.Second, "return", func() string { return allSee(hosts...) })
	})
}

func TestALayoutThatIsNotOnDiskIsNotAnnounced(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		hosts[1].disk.failAfter(1)
		_ = hosts[1].disk.PutMeta("x", nil)
		want := nextLayout(t, hosts[0].Layout(), 2)
		if _, err := hosts[1].layouts.adoptReceivedLayout(want, "test"); err == nil {
			t.Error("no error")
		}
		if got := hosts[1].Layout().Version(); got != 1 {
			t.Errorf("layout %d is in force", got)
		}
	})
}

func TestTwoLayoutsUnderOneVersionRaiseTheAlarm(t *testing.T) {
	inBubble(t, func(c *cluster) {
		hosts := c.formed()
		c.net.Split([]string{hosts[0].ip}, []string{hosts[1].ip, hosts[2].ip})
		a, b := nextLayout(t, hosts[0].Layout(), 2), nextLayout(t, hosts[0].Layout(), 3)
		for i, l := range []*ring.Layout{a, b} {
			_, err := hosts[i].layouts.adoptReceivedLayout(l, "test")
			require.NoError(t, err)
		}
		time.Sleep(time.Minute)
		c.net.HealAll()
		c.within(time.Minute, "alarm", func() string {
			if hosts[0].Stats.LayoutAlarms.Load() == 0 || hosts[1].Stats.LayoutAlarms.Load() == 0 {
				return "none"
			}
			return ""
		})
		if !hosts[0].Layout().Equal(a) || !hosts[1].Layout().Equal(b) {
			t.Error("layouts were merged")
		}
	})
}

func TestAnotherRingsLayoutIsRefused(t *testing.T) {
	inBubble(t, func(c *cluster) {
		h := c.host(1, 1)
		h.start()
		other, err := ring.NewLayout("other", 16, h.Layout().Members())
		require.NoError(t, err)
		if _, err := h.layouts.adoptReceivedLayout(nextLayout(t, other, 2), "test"); !errors.Is(err, errOtherRing) {
			t.Errorf("got %v", err)
		}
	})
}

func TestFormMessagesAreChecked(t *testing.T) {
	inBubble(t, func(c *cluster) {
		h := c.host(1, 3)
		h.start()
		member := func(n int) ring.Member {
			return ring.Member{ID: testID(n), Name: string(rune('a' + n)), Weight: 1}
		}
		layout := func(partitions int, members ...ring.Member) []byte {
			l, err := ring.NewLayout("r", partitions, members)
			require.NoError(t, err)
			return l.Encode()
		}
		good := layout(16, member(1), member(2))
		for _, r := range []struct {
			from ring.NodeID
			req  formRequest
			want string
		}{
			{testID(2), formRequest{Kind: "shout", Proposer: testID(2), Ballot: 1}, "unknown to this version"},
			{testID(2), formRequest{Kind: kindAccept, Proposer: "x", Ballot: 1}, "proposer"},
			{testID(2), formRequest{Kind: kindAccept, Proposer: testID(2)}, "ballot 0"},
			{testID(3), formRequest{Kind: kindAccept, Proposer: testID(2), Ballot: 1, Layout: good}, "sent a proposal of"},
			{testID(2), formRequest{Kind: kindAccept, Proposer: testID(2), Ballot: 1, Layout: []byte("x")}, "decode layout"},
			{testID(2), formRequest{Kind: kindAccept, Proposer: testID(2), Ballot: 1, Layout: layout(16, member(2), member(3))}, "both as members"},
			{testID(2), formRequest{Kind: kindAccept, Proposer: testID(2), Ballot: 1, Layout: layout(32, member(1), member(2))}, "partitions"},
		} {
			b, err := json.Marshal(r.req)
			require.NoError(t, err)
			_, err = h.HandleFormation(r.from, b)
			assert.ErrorContains(t, err, r.want)
		}
		if _, err := h.HandleFormation(testID(2), []byte("{")); err == nil {
			t.Error("no error for broken JSON")
		}
		if h.layouts.form.state.Accepted != nil || len(h.layouts.form.state.Rejected) > 0 {
			t.Errorf("left behind %+v", h.layouts.form.state)
		}
	})
}

// deaf is a peer network on which no node responds.
type deaf struct{}

func (deaf) Call(ctx context.Context, _ ring.NodeID, _ string, _ []byte) ([]byte, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func FuzzHandleForm(f *testing.F) {
	f.Add([]byte(`{"kind":"ask","proposer":"00000000000000000000000000000002","attempt":1,` +
		`"layout":"AQ=="}`))
	f.Add([]byte(`{"kind":"query","proposer":"00000000000000000000000000000002","attempt":1}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := New(Config{
			Self: testID(1), Name: "n", Cluster: "c", HTTPAddr: "h:1", PeerAddr: "p:1",
			Bind: "127.0.0.1:0", Founders: firstNames(3), Meta: &memStore{records: map[string][]byte{}},
			Peers: deaf{},
		})
		require.NoError(t, err)
		out, err := m.HandleFormation(testID(2), b)
		var a formResponse
		if err == nil && (json.Unmarshal(out, &a) != nil || a.Reply == 0) {
			t.Errorf("answer %q", out)
		}
		m.duplicates.handleIDClaim(b)
	})
}
