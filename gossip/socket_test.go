package gossip

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/secret"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

// direct calls the handlers of memberships in the same process.
type direct struct {
	mu    sync.Mutex
	nodes map[ring.NodeID]*Membership
}

type directFrom struct {
	*direct
	from ring.NodeID
}

func (d directFrom) Call(ctx context.Context, to ring.NodeID, ringVersion uint64, _ peer.Op, payload []byte) ([]byte, error) {
	d.mu.Lock()
	m := d.nodes[to]
	d.mu.Unlock()
	if m == nil {
		return nil, errors.New("not there")
	}
	return m.layouts.config.RPC.Serve(ctx, d.from, ringVersion, payload)
}

func TestThreeNodesOnRealSockets(t *testing.T) {
	t.Run("open", func(t *testing.T) {
		t.Parallel()
		threeOnRealSockets(t, nil)
	})
	t.Run("closed", func(t *testing.T) {
		t.Parallel()
		threeOnRealSockets(t, secretOf(t, 1))
	})
}

func threeOnRealSockets(t *testing.T, s *secret.Secret) {
	d := &direct{nodes: map[ring.NodeID]*Membership{}}
	var all []*Membership
	var join []string
	for i := range 3 {
		id := testID(i + 1)
		config := Config{
			Self: id, Name: fmt.Sprintf("n%d", i+1), Cluster: "sockets", HTTPAddr: "127.0.0.1:1",
			PeerAddr: "127.0.0.1:2", Bind: "localhost:0", Founders: firstNames(3), Join: join, Partitions: 16,
			Meta: &memStore{records: map[string][]byte{}}, RPC: rpc.NewMux(id, directFrom{d, id}),
		}
		if s != nil {
			config.Identity = s.Identity(string(id), false)
		}
		m, err := New(config)
		require.NoError(t, err)
		d.mu.Lock()
		d.nodes[id] = m
		d.mu.Unlock()
		require.NoError(t, m.Open())
		t.Cleanup(func() {
			assert.NoError(t, m.Close())
		})
		if !strings.HasPrefix(m.GossipAddr(), "127.0.0.1:") {
			t.Errorf("gossip address: got %s, want one on 127.0.0.1", m.GossipAddr())
		}
		join = []string{strings.Replace(m.GossipAddr(), "127.0.0.1", "localhost", 1)}
		all = append(all, m)
	}
	poll.Until(t, "a common ring", 30*time.Second, 20*time.Millisecond, func() error {
		for _, m := range all {
			if ok, why := m.Ready(); !ok {
				return errors.New(why)
			}
			if err := poll.Equal(all[0].Layout().Hash(), m.Layout().Hash()); err != nil {
				return err
			}
		}
		return nil
	})
	require.NoError(t, all[2].Leave(time.Second))
	poll.Until(t, "n3 to leave", 30*time.Second, 20*time.Millisecond, func() error {
		return poll.Expect(!all[0].Alive(testID(3)), "it is still alive")
	})
	n, _ := all[0].Node(testID(3))
	assert.Equal(t, Dead, n.Health)
	assert.True(t, n.Member, "n.Member")
}

// A node that binds to all interfaces needs an address to advertise.
func TestAdvertisedAddress(t *testing.T) {
	for _, c := range []struct{ bind, advertise, want string }{
		{"0.0.0.0:0", "", ""},
		{"127.0.0.1:0", "", "127.0.0.1:"},
		{"127.0.0.1:0", "198.51.100.3:0", "198.51.100.3:"},
		{"127.0.0.1:0", "me.example:17072", "192.0.2.7:17072"},
		{"127.0.0.1:0", "0.0.0.0:0", ""},
		{"nowhere.invalid:0", "", ""},
	} {
		m, err := New(Config{
			Self: testID(1), Name: "n", Cluster: "c", HTTPAddr: "h:1", PeerAddr: "p:1",
			Bind:      c.bind,
			Advertise: c.advertise, Meta: &memStore{records: map[string][]byte{}}, RPC: rpc.NewMux(testID(1), deaf{}),
			Resolve: func(_ context.Context, host string) ([]net.IP, error) {
				if host == "nowhere.invalid" {
					return nil, errors.New("no such host")
				}
				return []net.IP{net.ParseIP("2001:db8::7"), net.IPv4(192, 0, 2, 7)}, nil
			},
		})
		require.NoError(t, err)
		err = m.Open()
		if c.want == "" {
			assert.Error(t, err, "%+v", c)
		} else {
			assert.NoError(t, err, "%+v", c)
		}
		if err == nil {
			assert.Regexp(t, "^"+regexp.QuoteMeta(c.want), m.GossipAddr(), "%+v", c)
			assert.NotRegexp(t, ":0$", m.GossipAddr(), "%+v", c)
		}
		assert.NoError(t, m.Close())
	}
}

func TestLogLinesKeepTheirLevels(t *testing.T) {
	var out bytes.Buffer
	others := 0
	l := newLogBridge(slog.New(slog.NewTextHandler(&out, nil)), func() { others++ })
	l.Printf("[DEBUG] memberlist: fine")
	l.Printf("[INFO] memberlist: Suspect n1 has failed")
	l.Printf("[ERR] memberlist: Push/Pull with n1 failed: x")
	l.Printf("[ERR] memberlist: discarding packet with unacceptable label %q: from=1", "rondo/other")
	l.Printf("[ERR] memberlist: discarding packet with unacceptable label %q: from=2", "rondo/other")
	l.Printf("[WARN] memberlist: handler queue full")
	l.Printf("[ERR] Failed to shutdown transport: x")
	got := out.String()
	assert.Equal(t, 3, strings.Count(got, "\n"), "lines in %s", got)
	assert.Equal(t, 3, strings.Count(got, "level=WARN"), "warnings in %s", got)
	assert.Equal(t, 2, others, "messages of other clusters")
}
