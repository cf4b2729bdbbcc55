package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/poll"
)

// forward proxies TCP, and optionally UDP, from a free port to another address, like a container's
// published port. It stops when the test ends.
func forward(t *testing.T, to string, udp bool) (port string) {
	t.Helper()
	outer, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	closers := []io.Closer{outer}
	var mu sync.Mutex
	var pumps sync.WaitGroup
	open := func(c io.Closer) {
		mu.Lock()
		defer mu.Unlock()
		closers = append(closers, c)
	}
	t.Cleanup(func() {
		mu.Lock()
		for _, c := range closers {
			_ = c.Close() // pumps may have closed it
		}
		mu.Unlock()
		pumps.Wait()
	})
	pumps.Go(func() {
		for {
			in, err := outer.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", to)
			if err != nil {
				_ = in.Close() // refuse the connection, as a real proxy would
				continue
			}
			open(in)
			open(out)
			for _, ends := range [][2]net.Conn{{in, out}, {out, in}} {
				pumps.Go(func() {
					_, _ = io.Copy(ends[0], ends[1]) // it ends with either connection
					_, _ = ends[0].Close(), ends[1].Close()
				})
			}
		}
	})
	_, port, _ = net.SplitHostPort(outer.Addr().String())
	if !udp {
		return port
	}
	packets, err := net.ListenPacket("udp", "127.0.0.1:"+port)
	require.NoError(t, err)
	inner, err := net.Dial("udp", to)
	require.NoError(t, err)
	open(packets)
	open(inner)
	pumps.Go(func() { // responses go back to the sender of the request
		for b := make([]byte, 1<<16); ; {
			n, _, err := packets.ReadFrom(b)
			if err != nil {
				return
			}
			_, _ = inner.Write(b[:n]) // lost packets are sent again
		}
	})
	return port
}

// freePort returns a port that was just free for both TCP and UDP.
func freePort(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	return l.Addr().String()
}

// A node whose three ports are published under different numbers works as a normal member,
// including after it reopens its store.
func TestPublishedPorts(t *testing.T) {
	c := newCluster(t, 3)
	config := Config{
		Data: filepath.Join(c.dir, "n1"), Name: "n1", Cluster: c.name, HTTP: freePort(t),
		Peer: freePort(t), Gossip: freePort(t), Founders: []string{"n1", "n2", "n3"}, Cache: 32 << 20,
	}
	outer := forward(t, config.Gossip, true)
	config.Advertise = fmt.Sprintf("127.0.0.1:%s,%s,%s", forward(t, config.HTTP, false), forward(t, config.Peer, false), outer)
	config.Join = []string{"127.0.0.1:" + outer}
	n, err := New(config, slog.New(slog.NewTextHandler(t.Output(), nil)))
	require.NoError(t, err)
	require.NoError(t, n.Open())
	c.nodes["n1"] = n
	t.Cleanup(func() { c.stop("n1") })
	if want := "127.0.0.1:" + outer; n.GossipAddr() != want {
		t.Fatalf("others are told %s, want %s", n.GossipAddr(), want)
	}
	c.start("n2")
	c.start("n3")
	c.awaitReady()
	serves := func() error {
		status, _, b := c.do("PUT", c.url("n2")+"/v1/kv/b/k?w=all", "1")
		return expectResponse(status, b, 200)
	}
	c.await(20*time.Second, "a write to all three nodes", serves)
	first := n.currentInstance()
	first.addressChanged <- "elsewhere"
	c.await(20*time.Second, "the node to reopen", func() error {
		now := n.currentInstance()
		if now == nil {
			return errors.New("the node is closed")
		}
		return poll.Expect(now != first, "the first instance is still running")
	})
	c.await(20*time.Second, "another write to all three nodes", serves)
}

func TestAdvertiseTakesHostOrAllPorts(t *testing.T) {
	for v, ok := range map[string]bool{
		"": true, "10.0.0.1": true, "n1.example": true, "2001:db8::1": true, "10.0.0.1:1,2,3": true,
		"[2001:db8::1]:1,2,3": true, "10.0.0.1:7072": false, "10.0.0.1:1,2": false,
		"10.0.0.1:1,2,0": false, "10.0.0.1:1,2,x": false, ":1,2,3": false, "http://n1": false,
	} {
		c := Config{Advertise: v}
		err := c.validate()
		if ok {
			assert.NoError(t, err, "--advertise %q", v)
		} else {
			assert.ErrorContains(t, err, "use a host", "--advertise %q", v)
		}
	}
}

// A node that listens on all interfaces starts even if DNS is down, and keeps trying to determine
// its advertised address. On a machine with only loopback it has none, and must say what to set.
func TestStartsWithoutNameService(t *testing.T) {
	const alone = "TEST_IN_OWN_PROCESS" // the test changes global state
	if os.Getenv(alone) == "" {
		t.Parallel()
		again := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		again.Env = append(os.Environ(), alone+"=1")
		if out, err := again.CombinedOutput(); err != nil {
			t.Errorf("%v\n%s", err, out)
		}
		return
	}
	system := net.DefaultResolver
	t.Cleanup(func() { net.DefaultResolver = system })
	var asked sync.Map
	net.DefaultResolver = &net.Resolver{
		PreferGo: true,
		Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			asked.Store("asked", true)
			<-ctx.Done() // it never answers
			return nil, ctx.Err()
		},
	}
	l := (&Node{
		config: Config{Join: []string{"seed.rondo.example:7072"}, Insecure: true},
		log:    slog.New(slog.NewTextHandler(t.Output(), nil)),
	}).newInstance(nil)
	l.bound = addresses{"[::]:7070", "[::]:7071", "127.0.0.1:7072"}
	ctx, cancel := context.WithCancel(t.Context())
	defer l.loops.Wait()
	defer cancel()
	err := l.setAdvertisedAddresses(ctx)
	host, _, _ := net.SplitHostPort(l.advertised.http)
	_, yes := asked.Load("asked")
	assert.True(t, yes, "no other node was asked for the address")
	if !hasNetwork(t) {
		assert.ErrorContains(t, err, "set --advertise")
		l.config.Advertise = "127.0.0.1"
		require.NoError(t, l.setAdvertisedAddresses(ctx))
		assert.Equal(t, addresses{"127.0.0.1:7070", "127.0.0.1:7071", "127.0.0.1:7072"}, l.advertised)
		return
	}
	assert.NoError(t, err)
	assert.NotNil(t, net.ParseIP(host), "%q is not an IP address", host)
	assert.Equal(t, addresses{host + ":7070", host + ":7071", "127.0.0.1:7072"}, l.advertised)
	own,
		fault := sourceAddress(ctx, []string{"seed.rondo.example:7072", host + ":7072"})
	assert.Equal(t, host, own, "to reach %s it has %q", host, own)
	assert.NoError(t, fault, "to reach %s it has %q", host, own)
}

// hasNetwork reports whether this machine has an address at which others could reach it.
func hasNetwork(t *testing.T) bool {
	t.Helper()
	addrs, err := net.InterfaceAddrs()
	require.NoError(t, err)
	return slices.ContainsFunc(addrs, func(addr net.Addr) bool {
		network, ok := addr.(*net.IPNet)
		return ok && network.IP.IsGlobalUnicast()
	})
}

// A node that could not determine its advertised address at startup restarts its components once it
// can.
func TestRetriesAddressDetection(t *testing.T) {
	join := []string{"192.0.2.1:9"}
	own, _ := sourceAddress(t.Context(), join)
	if own == "" {
		t.Skip("SKIPPED: this machine has no route to other networks")
	}
	for told, moves := range map[string]int{own: 0, "198.51.100.1": 1} {
		synctest.Test(t, func(t *testing.T) {
			n := &Node{config: Config{Join: join}, log: slog.New(slog.DiscardHandler)}
			l := n.newInstance(nil)
			l.recheckOwnAddress(t.Context(), told)
			require.Len(t, l.addressChanged, moves, "told %s, and reached at %s", told, own)
			if moves > 0 {
				assert.Equal(t, own, <-l.addressChanged, "told %s, and reached at %s", told, own)
			}
		})
	}
}

// The error makes the node repeat the detection. No machine has a route to a link-local address on an
// interface that does not exist.
func TestSeedWithoutRouteIsAnError(t *testing.T) {
	own, err := sourceAddress(t.Context(), []string{"[fe80::1%99999]:7072"})
	assert.Empty(t, own)
	assert.Error(t, err)
}
