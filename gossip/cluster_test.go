package gossip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/rondodb/rondo/internal/test/memnet"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/peer"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m,
		// memberlist does not join its goroutines: a probe or an exchange under way ends with its
		// own timeout after Shutdown.
		goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"),
		goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).handleConn"),
		goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).triggerFunc"),
		goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).pushPullTrigger"))
}

// memStore is a disk that outlives the processes on it.
type memStore struct {
	mu      sync.Mutex
	records map[string][]byte
	fail    error
	left    int // writes until the disk fails, where it is positive
}

// failAfter makes the disk fail after a number of writes; negative = never.
func (s *memStore) failAfter(writes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.left, s.fail = writes, nil
	if writes == 0 {
		s.fail = errors.New("disk is gone")
	}
}

func (s *memStore) GetMeta(name string) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.records[name]), nil
}

func (s *memStore) PutMeta(name string, value []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fail != nil {
		return s.fail
	}
	s.records[name] = slices.Clone(value)
	s.left--
	if s.left == 0 {
		s.fail = errors.New("disk is gone")
	}
	return nil
}

func (s *memStore) copy() *memStore {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := &memStore{records: map[string][]byte{}}
	for k, v := range s.records {
		c.records[k] = slices.Clone(v)
	}
	return c
}

// host is one machine: its disk, its address, and the process that runs on it.
type host struct {
	*Membership
	c    *cluster
	ip   string
	disk *memStore
	conf Config
	deaf bool                // its calls get no response
	sent func(packet []byte) // sees what it sends; may be nil
}

// cluster is a set of hosts on one network in memory. The processes' peers answer over it too.
type cluster struct {
	t       *testing.T
	net     *memnet.Network
	resolve func(host string) ([]net.IP, error)

	latency time.Duration // of a call between processes
	// pushed layouts do not arrive: only gossip and fetching spread them
	untold atomic.Bool
	// fetched layouts arrive in the format of a later release
	futureFormat atomic.Bool

	mu    sync.Mutex
	hosts map[string]*host // running, by IP
}

func newCluster(t *testing.T) *cluster {
	c := &cluster{t: t, net: memnet.New(7), hosts: map[string]*host{}}
	c.resolve = func(host string) ([]net.IP, error) {
		return nil,
			fmt.Errorf("no such host %s", host)
	}
	return c
}

func testID(n int) ring.NodeID { return ring.NodeID(fmt.Sprintf("%032x", n)) }

// host makes a machine with the given number of founders, and seeds. It does not run yet.
func (c *cluster) host(n, founders int, join ...string) *host {
	h := &host{c: c, ip: fmt.Sprintf("10.0.0.%d", n), disk: &memStore{records: map[string][]byte{}}}
	h.conf = Config{
		Self: testID(n), Name: fmt.Sprintf("n%d", n), Cluster: "test", Version: "dev",
		Founders: firstNames(founders),
		Join:     join, Partitions: 16,
	}
	return h
}

// firstNames returns the names of the first count hosts.
func firstNames(count int) []string {
	var names []string
	for i := range count {
		names = append(names, fmt.Sprint("n", i+1))
	}
	return names
}

func gossipAt(n int) string { return fmt.Sprintf("10.0.0.%d:7072", n) }

// start runs the host.
func (h *host) start() {
	h.c.t.Helper()
	transport, err := h.c.net.Host(h.ip).Transport(h.ip + ":7072")
	require.NoError(h.c.t, err)
	conf := h.conf
	conf.HTTPAddr = h.ip + ":7070"
	conf.PeerAddr = h.ip + ":7071"
	conf.Transport = transport
	conf.Meta = h.disk
	conf.RPC = rpc.NewMux(conf.Self, h)
	if h.sent != nil {
		conf.Transport = spied{transport, h.sent}
	}
	// not the others' source: see meta on equally long messages
	conf.Rand = rand.New(rand.NewPCG(1, ring.Digest([]byte(h.ip))))
	conf.Resolve = func(_ context.Context, host string) ([]net.IP,
		error,
	) {
		return h.c.resolve(host)
	}
	if os.Getenv("GOSSIP_LOG") != "" {
		conf.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})).With("on", conf.Name)
	}
	m, err := New(conf)
	require.NoError(h.c.t, err)
	h.c.mu.Lock()
	// a call that began before the last process ended may still look up its target
	h.Membership = m
	h.c.hosts[h.ip] = h
	h.c.mu.Unlock()
	require.NoError(h.c.t, m.Open())
}

// kill ends the process without announcing it.
func (h *host) kill() {
	h.c.mu.Lock()
	delete(h.c.hosts, h.ip)
	h.c.mu.Unlock()
	assert.NoError(h.c.t, h.Close())
}

// stop ends the process in order.
func (h *host) stop() {
	assert.NoError(h.c.t, h.Leave(time.Second))
	h.kill()
}

// Call reaches another process's handlers over the network, by the address that this one knows.
func (h *host) Call(ctx context.Context, to ring.NodeID, ringVersion uint64, _ peer.Op, payload []byte) ([]byte, error) {
	addr, ok := h.PeerAddrOf(to)
	if !ok {
		return nil, errors.New("no address")
	}
	ip, _, _ := strings.Cut(addr, ":")
	if h.deaf || !h.c.net.Reaches(h.ip, ip) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	h.c.mu.Lock()
	other := h.c.hosts[ip]
	if other == nil || other.conf.Self != to {
		h.c.mu.Unlock()
		return nil, errors.New("connection refused")
	}
	answers := other.Membership
	h.c.mu.Unlock()
	if h.c.latency > 0 {
		time.Sleep(h.c.latency)
	}
	isLayoutPush := rpc.IDOf(payload) == rpc.SyncLayout && len(payload) > 1
	if isLayoutPush && h.c.untold.Load() {
		return nil, errors.New("lost")
	}
	response, err := answers.layouts.config.RPC.Serve(ctx, h.conf.Self, ringVersion, payload)
	if rpc.IDOf(payload) == rpc.SyncLayout && len(response) > 0 && h.c.futureFormat.Load() {
		response[0]++
	}
	return response, err
}

// end closes whatever runs, and lets memberlist's own goroutines go.
func (c *cluster) end() {
	c.mu.Lock()
	var running []*host
	for _, h := range c.hosts {
		running = append(running, h)
	}
	c.mu.Unlock()
	for _, h := range running {
		h.kill()
	}
	time.Sleep(time.Minute)
}

// within waits until the condition holds, and returns how long that took. The condition returns
// what is still wrong.
func (c *cluster) within(d time.Duration, what string, fault func() string) time.Duration {
	c.t.Helper()
	began := time.Now()
	err := poll.Wait(d, 50*time.Millisecond, func() error {
		synctest.Wait()
		why := fault()
		return poll.Expect(why == "", "%s", why)
	})
	require.NoError(c.t, err, what)
	return time.Since(began)
}

// oneRing is the fault in that these hosts are not ready members of one and the same ring.
func oneRing(hosts ...*host) string {
	for _, h := range hosts {
		if ok, reason := h.Ready(); !ok {
			return h.conf.Name + ": " + reason
		}
		if a, b := h.Layout(), hosts[0].Layout(); !a.Equal(b) || len(a.Members()) != len(hosts) {
			return fmt.Sprintf("%s has ring %s with %d members, %s has %s", h.conf.Name,
				a.ClusterID(),
				len(a.Members()), hosts[0].conf.Name, b.ClusterID())
		}
	}
	return ""
}

// allSee is the fault in that some of these hosts hold another for dead.
func allSee(hosts ...*host) string {
	for _, h := range hosts {
		for _, o := range hosts {
			if !h.Alive(o.conf.Self) {
				return h.conf.Name + " does not see " + o.conf.Name
			}
		}
	}
	return ""
}

// inBubble runs a scenario in virtual time.
func inBubble(t *testing.T, scenario func(c *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		t.Cleanup(c.end)
		scenario(c)
	})
}

// three founders that join the first.
func (c *cluster) three() []*host {
	return []*host{c.host(1, 3, gossipAt(1)), c.host(2, 3, gossipAt(1)), c.host(3, 3, gossipAt(1))}
}

// formed starts three hosts and waits for their ring.
func (c *cluster) formed() []*host {
	c.t.Helper()
	return c.formedOf(3)
}

// formedOf starts some hosts and waits for their ring.
func (c *cluster) formedOf(n int) []*host {
	c.t.Helper()
	var hosts []*host
	for i := range n {
		hosts = append(hosts, c.host(i+1, n, gossipAt(1)))
		hosts[i].start()
	}
	c.within(time.Minute, "forming", func() string { return oneRing(hosts...) })
	return hosts
}

// knows describes which of these hosts have not adopted the layout, if any.
func knows(l *ring.Layout, hosts ...*host) string {
	for _, h := range hosts {
		if own := h.Layout(); own == nil || !own.Equal(l) {
			return h.conf.Name + " does not have the layout"
		}
	}
	return ""
}
