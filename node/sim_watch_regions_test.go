package node

import (
	"context"
	"maps"
	"net/url"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
)

// Local watchers continue on both sides of a network partition, including in a read replica, and
// receive the other side's writes when it heals. After a forced failover, they see the lost writes
// reverted.
func TestWatchersInRegions(t *testing.T) {
	simulated(t, func(t *testing.T, s *simulation) {
		do := func(lines ...string) {
			t.Helper()
			for _, line := range lines {
				if _, err := s.run(line); err != nil {
					t.Fatalf("%s: %v\n%s", line, err, s.log.tail(50))
				}
			}
		}
		do("regions eu=3 us=3")
		nodes, _ := s.urls()
		connect := func(region, level string, nodes ...string) *client.Client {
			t.Helper()
			c, err := client.New(client.Config{Nodes: nodes, Region: region, Dial: s.dialFromClients, Timeout: time.Second})
			require.NoError(t, err)
			t.Cleanup(c.Close)
			return c.With(client.Options{R: level, W: level})
		}
		eu := connect("eu", "local", nodes...)
		us := connect("us", "local", nodes...)
		put := func(c *client.Client, key, value string) {
			t.Helper()
			_, err := c.Put(t.Context(), "watched", key, []byte(value))
			require.NoError(t, err, "put %s", key)
		}

		ctx, cancel := context.WithCancel(t.Context())
		var watchers sync.WaitGroup
		defer watchers.Wait()
		defer cancel()
		watch := func(name string, c *client.Client) *view {
			v := &view{name: name, keys: map[string]string{}}
			watchers.Go(func() {
				for o, err := range c.Watch(ctx, "watched", "") {
					v.set(o, err)
				}
			})
			return v
		}
		type keys = map[string]string
		knows := func(when string, want keys, views ...*view) {
			t.Helper()
			for _, v := range views {
				v.mu.Lock()
				if !maps.Equal(v.keys, want) {
					t.Errorf("%s: the %s knows %v, want %v", when, v.name, v.keys, want)
				}
				v.mu.Unlock()
			}
		}
		inEU := watch("local watcher in eu", eu)
		inUS := watch("local watcher in us", us)
		everywhere := watch("watcher of each region", connect("us", "each", nodes[3:]...))

		// With one more node down, two of six owners are left for the watcher in us.
		do("wait 1s", "cut-region eu", "crash n6", "wait 15s")
		put(eu, "a", "eu")
		put(us, "b", "us")
		do("wait 1s")
		knows("two primary regions are apart", keys{"a": "eu"}, inEU)
		knows("two primary regions are apart", keys{"b": "us"}, inUS)
		do("heal", "reconnected", "digests", "wait 2s")
		both := keys{"a": "eu", "b": "us"}
		knows("they have met again", both, inEU, inUS, everywhere)

		do("region set us replica", "until stable n1", "wait 1s", "cut-region eu", "wait 15s")
		put(eu, "a", "lost")
		late := watch("new watcher in the read replica", us)
		do("wait 1s")
		knows("the read replica is cut off", both, inUS, late)
		knows("the read replica is cut off", keys{"a": "lost", "b": "us"}, inEU)

		do("failover us", "until stable n4", "heal", "wait 40s")
		put(us, "c", "new")
		do("wait 1s")
		knows("eu is fenced", keys{"a": "eu", "b": "us", "c": "new"}, inEU, inUS, late, everywhere)
	})
}

// Readiness depends only on a node's own region, so it does not move a watcher that needs another one.
func TestReadyNodeEndsAWatchThatItCannotServe(t *testing.T) {
	simulated(t, func(t *testing.T, s *simulation) {
		mustRun(t, s, "regions eu=1 us=1")
		c, err := s.client("n1")
		require.NoError(t, err)
		defer c.Close()

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		ended := make(chan error, 1)
		go func() {
			ended <- c.Do(ctx, client.Request{
				Path:  "/v1/watch/watched",
				Query: url.Values{"r": {"each"}},
				Each:  func([]byte) error { return nil },
			}, nil)
		}()
		mustRun(t, s, "wait 5s", "cut-region eu")

		require.NoError(t, <-ended, "the node must end the stream before the client gives up")
		ready, reason := s.hosts[0].node.Ready()
		require.True(t, ready, reason)
	})
}
