package node

import (
	"bufio"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	leveldb "github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/peer/rpc"
	"github.com/rondodb/rondo/ring"
)

// The limits on what one node may cost are given for this cluster size. Runs with another size
// scale them.
const referenceNodes = 60

// callsPerSecond returns the rate at which a node calls other nodes while f runs.
func (c *large) callsPerSecond(h *simHost, f func()) float64 {
	before := c.calls(h)
	began := time.Now()
	f()
	return float64(c.calls(h)-before) / time.Since(began).Seconds()
}

func TestLargeWatcherCalls(t *testing.T) {
	inLarge(t, func(t *testing.T, c *large) {
		watching := c.hosts[1]
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		request, err := http.NewRequestWithContext(ctx, "GET", "http://"+watching.ip+":7070/v1/watch/b?prefix=watched", nil)
		require.NoError(t, err)
		response, err := c.web.Do(request)
		require.NoError(t, err)
		defer response.Body.Close()
		time.Sleep(time.Second)

		// Of the 60 calls per second at the reference size, 15 are for repair and other background work,
		// which comes in bursts. The rest grows with the number of members.
		limit := 15 + 45*float64(c.nodes)/referenceNodes
		check := func(what string, rate float64) {
			t.Logf("%d nodes, %s: %.1f calls per second", c.nodes, what, rate)
			if rate > limit {
				t.Errorf("%s: want at most %.1f calls per second", what, limit)
			}
		}
		check("idle node with a watcher", c.callsPerSecond(watching, func() { time.Sleep(6 * time.Second) }))
		check("with 10 writes per second to unwatched keys", c.callsPerSecond(watching, func() {
			for k := range 60 {
				status, answer := c.ask("PUT", fmt.Sprint("/v1/kv/b/", c.keyNotOn(watching, k)), "1")
				require.Equal(t, http.StatusOK, status, "%s", answer)
				time.Sleep(100 * time.Millisecond)
			}
		}))

		began := time.Now()
		c.ask("PUT", "/v1/kv/b/watched", "1")
		lines := bufio.NewScanner(response.Body)
		for !strings.Contains(lines.Text(), `"watched"`) {
			if !lines.Scan() {
				t.Fatalf("the stream ended without the change: %v", lines.Err())
			}
		}
		took := time.Since(began)
		t.Logf("%d nodes: a change reaches the watcher after %v", c.nodes, took)
		if took > 200*time.Millisecond {
			t.Errorf("time to reach the watcher: got %v, want at most 200 ms", took)
		}
	})
}

// keyNotOn returns a key of bucket b that a node does not own, so that it has no part in writing it.
func (c *large) keyNotOn(h *simHost, number int) string {
	layout := c.newestRing()
	for attempt := 0; ; attempt++ {
		key := fmt.Sprint("k", number, "-", attempt)
		if !layout.Owns(h.id, layout.Partition(ring.NewKey("b", key).Token), 3) {
			return key
		}
	}
}

// The count includes what a node adds once it has called every peer in every class, with every outcome,
// and every method.
func TestLargeMetricSeries(t *testing.T) {
	race.SkipSlow(t)
	inLarge(t, func(t *testing.T, c *large) {
		c.each("PUT", 20)
		c.each("GET", 20)
		worstCase := newMetrics(nil)
		for _, peer := range c.hosts[1:c.nodes] {
			for _, class := range []string{"read", "write", "coordinate", "forwarded_batch", "list", "fallback", "write_batch", "read_batch", "prepare"} {
				for _, outcome := range []string{"ok", "timeout", "unreachable", "overloaded", "error"} {
					worstCase.PeerCall(peer.id, class, outcome, time.Millisecond)
				}
			}
		}
		worstCase.RPCCall(watchPollMethod)
		for id := range rpc.ID(255) {
			if inUse := !strings.HasPrefix(id.String(), "method "); inUse {
				worstCase.RPCCall(id.String())
			}
		}

		added := httptest.NewRecorder()
		worstCase.ServeHTTP(added, httptest.NewRequest("GET", "/metrics", nil))
		_, served := c.ask("GET", "/metrics", "")

		series := map[string]bool{}
		for line := range strings.Lines(served + added.Body.String()) {
			if !strings.HasPrefix(line, "#") {
				series[line[:strings.LastIndexByte(line, ' ')]] = true
			}
		}
		total := len(series)
		perPeer := 0
		for name := range series {
			if strings.Contains(name, string(c.hosts[1].id)) {
				perPeer++
			}
		}
		scaled := total + perPeer*(referenceNodes-c.nodes)
		t.Logf("%d nodes: %d series, %d for each peer; %d at %d nodes", c.nodes, total, perPeer, scaled, referenceNodes)
		assert.NotZero(t, perPeer, "series for each peer")
		assert.LessOrEqual(t, scaled, 1500, "series at %d nodes", referenceNodes)
	})
}

// The limit is the same for every cluster size.
func TestLargeGossipAfterASetting(t *testing.T) {
	race.SkipSlow(t)
	inLarge(t, func(t *testing.T, c *large) {
		sent := func() (gossip, peer int) {
			for _, h := range c.up() {
				gossip += int(h.running().members.Stats.PacketBytes.Load())
				for _, p := range h.running().client.Stats() {
					peer += int(p.BytesOut + p.BytesIn)
				}
			}
			return gossip / c.nodes, peer / c.nodes
		}
		// bytesPerNode returns what a node sends on average during f and the next five seconds.
		bytesPerNode := func(f func()) (gossip, peer int) {
			gossipBefore, peerBefore := sent()
			f()
			time.Sleep(5 * time.Second)
			gossip, peer = sent()
			return gossip - gossipBefore, peer - peerBefore
		}

		var idleGossip, idlePeer int
		c.eventually(2*time.Minute, func() string {
			idleGossip, idlePeer = bytesPerNode(func() {})
			if idleGossip > 4000 {
				return "the announcements of the first ring go on"
			}
			return ""
		})
		gossip, peer := bytesPerNode(func() {
			status, answer := c.ask("PUT", "/v1/buckets/b", `{"ttl":"1h"}`)
			require.Equal(t, http.StatusOK, status, "%s", answer)
		})
		t.Logf("%d nodes: one setting costs each node %d bytes of gossip, and %d for consensus and the layout", c.nodes, gossip-idleGossip, peer-idlePeer)
		if gossip-idleGossip > 3000 {
			t.Errorf("gossip per node: got %d bytes, want at most 3000", gossip-idleGossip)
		}
		for _, h := range c.up() {
			if got, want := h.running().Layout(), c.hosts[0].running().Layout(); !got.Equal(want) {
				t.Errorf("layout of %s: got %s, want %s with the new setting", h.name, c.describeRing(got), c.describeRing(want))
			}
		}
	})
}

// Every member takes part in every round of garbage collection, but must not pay an fsync for each.
func TestLargeCollectionCost(t *testing.T) {
	race.SkipSlow(t)
	inLarge(t, func(t *testing.T, c *large) {
		var allSyncs atomic.Int64
		for _, h := range c.up() {
			h.disk.Inject(func(op memdisk.Op, _ leveldb.FileDesc) error {
				if op == memdisk.OpSync {
					allSyncs.Add(1)
				}
				return nil
			})
		}
		allCalls := func() (sum int) {
			for _, h := range c.up() {
				sum += c.calls(h)
			}
			return sum
		}

		// run deletes some keys every five seconds, and returns the cost per node of the time in between.
		deleted := 0
		run := func(duration time.Duration, keys int) (calls, syncs float64) {
			const pause = 5 * time.Second
			for range duration / pause {
				for range keys {
					deleted++
					status, answer := c.ask("DELETE", fmt.Sprint("/v1/kv/b/k", deleted, "?w=all&dw=all"), "")
					require.Equal(t, http.StatusOK, status, answer)
				}
				callsBefore := allCalls()
				syncsBefore := allSyncs.Load()
				time.Sleep(pause)
				calls += float64(allCalls() - callsBefore)
				syncs += float64(allSyncs.Load() - syncsBefore)
			}
			return calls / float64(c.nodes), syncs / float64(c.nodes)
		}

		// These were measured at the reference size and the higher rate, with rounds in which only owners
		// store anything. About 30 of the fsyncs are probes of the disk.
		const (
			baselineCalls = 437
			baselineSyncs = 58.6
		)
		for _, keys := range []int{1, 25} {
			run(time.Minute, keys) // until rounds run at a steady rate
			calls, syncs := run(time.Minute, keys)
			t.Logf("%d nodes, %d deletes per minute: %.1f messages and %.1f fsyncs per node and minute", c.nodes, 12*keys, calls, syncs)
			assert.LessOrEqual(t, calls, 1.2*baselineCalls*max(1, float64(c.nodes)/referenceNodes), "messages")
			assert.LessOrEqual(t, syncs, 1.2*baselineSyncs, "fsyncs")
		}
		c.eventually(2*time.Minute, c.tombstones)
	}, func(c *large) { c.repair.productionIntervals = true })
}
