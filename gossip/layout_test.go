package gossip

import (
	"context"
	"encoding/json"
	"maps"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/rpc"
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
		ok, err = late.layouts.adoptReceivedLayout(hosts[0].Layout(), "test")
		assert.NoError(t, err)
		assert.False(t, ok, "adopted the same layout twice")
		for _, h := range hosts {
			b, err := h.disk.GetMeta(metaLayout)
			assert.NoError(t, err, "the layout on the disk of %s", h.conf.Name)
			assert.Equal(t, want.Encode(), b, "the layout on the disk of %s", h.conf.Name)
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
		_, err := hosts[1].layouts.adoptReceivedLayout(want, "test")
		assert.Error(t, err)
		assert.Equal(t, uint64(1), hosts[1].Layout().Version())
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
		assert.Equal(t, a.Encode(), hosts[0].Layout().Encode(), "layouts must not be merged")
		assert.Equal(t, b.Encode(), hosts[1].Layout().Encode(), "layouts must not be merged")
	})
}

func TestAnotherRingsLayoutIsRefused(t *testing.T) {
	inBubble(t, func(c *cluster) {
		h := c.host(1, 1)
		h.start()
		other, err := ring.NewLayout("other", 16, h.Layout().Members())
		require.NoError(t, err)
		_, err = h.layouts.adoptReceivedLayout(nextLayout(t, other, 2), "test")
		assert.ErrorIs(t, err, errOtherRing)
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
			{testID(2), formRequest{Proposer: "x", Ballot: 1}, "proposer"},
			{testID(2), formRequest{Proposer: testID(2)}, "ballot 0"},
			{testID(3), formRequest{Proposer: testID(2), Ballot: 1, Layout: good}, "sent a proposal of"},
			{testID(2), formRequest{Proposer: testID(2), Ballot: 1, Layout: []byte("x")}, "decode layout"},
			{testID(2), formRequest{Proposer: testID(2), Ballot: 1, Layout: layout(16, member(2), member(3))}, "both as members"},
			{testID(2), formRequest{Proposer: testID(2), Ballot: 1, Layout: layout(32, member(1), member(2))}, "partitions"},
		} {
			_, err := h.layouts.serveFormation(acceptMethod, r.from, r.req)
			assert.ErrorContains(t, err, r.want)
		}
		_, err := h.layouts.config.RPC.Serve(t.Context(), testID(2), 0, []byte{byte(rpc.FormationAccept), '{'})
		assert.Error(t, err, "broken JSON")
		assert.Nil(t, h.layouts.form.state.Accepted)
		assert.Empty(t, h.layouts.form.state.Rejected)
	})
}

// deaf is a peer network on which no node responds.
type deaf struct{}

func (deaf) Call(ctx context.Context, _ ring.NodeID, _ uint64, _ peer.Op, _ []byte) ([]byte, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func FuzzHandleForm(f *testing.F) {
	f.Add(true, []byte(`{"proposer":"00000000000000000000000000000002","attempt":1,`+
		`"layout":"AQ=="}`))
	f.Add(false, []byte(`{"proposer":"00000000000000000000000000000002","attempt":1}`))
	f.Fuzz(func(t *testing.T, accept bool, b []byte) {
		m, err := New(Config{
			Self: testID(1), Name: "n", Cluster: "c", HTTPAddr: "h:1", PeerAddr: "p:1",
			Bind: "127.0.0.1:0", Founders: firstNames(3), Meta: &memStore{records: map[string][]byte{}},
			RPC: rpc.NewMux(testID(1), deaf{}),
		})
		require.NoError(t, err)
		id := rpc.FormationQuery
		if accept {
			id = rpc.FormationAccept
		}
		out, err := m.layouts.config.RPC.Serve(t.Context(), testID(2), 0, append([]byte{byte(id)}, b...))
		var a formResponse
		if err == nil {
			assert.NoError(t, json.Unmarshal(out, &a), "response %q", out)
			assert.NotZero(t, a.Reply, "response %q", out)
		}
		m.duplicates.handleIDClaim(b)
	})
}
