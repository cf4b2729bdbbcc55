package node

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/memnet"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/internal/test/race"
)

const distantRoundTrip = 150 * time.Millisecond

// spreadNodes puts distantRoundTrip between all nodes. Clients stay close to each of them.
func (s *simulation) spreadNodes() {
	s.withClusterLocked(func() {
		s.breakLinks(0, func(from, to string, r *memnet.Rule) {
			if from != "" && to != "" {
				r.Delay += distantRoundTrip / 2
			}
		})
	})
}

// requestsDuringStop has one request of each kind. KEY stands for a new key.
var requestsDuringStop = []struct{ method, path, body string }{
	{http.MethodPut, "kv/siblings/KEY", "1"},
	{http.MethodPut, "kv/lww/KEY", "1"},
	{http.MethodPatch, "kv/merge/KEY", `{"n":{"$add":1}}`},
	{http.MethodDelete, "kv/siblings/KEY", ""},
	{http.MethodPost, "kv/siblings", `[{"put":"KEYa","value":1},{"put":"KEYb","value":1},{"put":"KEYc","value":1},{"get":"k"}]`},
	{http.MethodGet, "kv/siblings/k", ""},
	{http.MethodGet, "kv/siblings?limit=5", ""},
	{http.MethodPut, "kv/registers/KEY", "1"},
	{http.MethodPatch, "kv/registers/KEY", `{"n":{"$add":1}}`},
	{http.MethodPatch, "kv/registers/shared", `{"n":{"$add":1}}`},
	{http.MethodPost, "kv/registers", `[{"put":"KEYa","value":1},{"put":"KEYb","value":1},{"get":"k"}]`},
	{http.MethodGet, "kv/registers/k", ""},
	{http.MethodGet, "kv/registers?limit=5", ""},
	{http.MethodPost, "txn", `[{"bucket":"registers","put":"KEYa","value":1},{"bucket":"registers","patch":"KEYb","value":{"n":{"$add":1}}}]`},
}

// With three nodes only linearizable writes are forwarded, and with five all kinds are.
func TestGracefulStopOfDistantNodeFailsNoRequest(t *testing.T) {
	race.SkipSlow(t)
	for _, cluster := range []string{"cluster 3", "cluster 5"} {
		t.Run(cluster, func(t *testing.T) {
			withAPI(t, []string{cluster}, func(t *testing.T, a *apiTest) {
				a.ok("n1", http.MethodPut, "buckets/lww", `{"resolve":"lww"}`)
				a.ok("n1", http.MethodPut, "buckets/merge", mergeSettings)
				a.createBucket("registers", linearizableSettings)
				a.ok("n1", http.MethodPut, "kv/siblings/k", "1")
				a.ok("n1", http.MethodPut, "kv/registers/k", "1")
				a.s.spreadNodes()

				var stopped atomic.Bool
				var keys atomic.Int64
				var clients sync.WaitGroup
				send := func(through, method, path, body string) {
					withKey := strings.NewReplacer("KEY", fmt.Sprint("k", keys.Add(1))).Replace
					got := a.call(through, method, withKey(path), withKey(body))
					assert.Equal(t, "200", got.summary(), "%s %s through %s: %s", method, path, through, got.Detail)
					assert.NotContains(t, got.Body, `"code"`, "an operation of a batch has failed")
				}
				for _, through := range a.s.hosts[1:] {
					for _, r := range requestsDuringStop {
						clients.Go(func() {
							for !stopped.Load() {
								time.Sleep(rand.N(100 * time.Millisecond))
								send(through.name, r.method, r.path, r.body)
							}
						})
					}
				}
				time.Sleep(time.Second)

				// These are in flight on the node itself when it begins to stop.
				for _, r := range requestsDuringStop {
					clients.Go(func() { send("n1", r.method, r.path, r.body) })
				}
				time.Sleep(distantRoundTrip / 2)
				a.s.drain(a.s.hosts[0])
				time.Sleep(500 * time.Millisecond)
				stopped.Store(true)
				clients.Wait()
			})
		})
	}
}

// The wait is called directly, because the time that gossip takes is random.
func TestStopWaitsForPeersToConfirm(t *testing.T) {
	noFault := func(*simulation, *simHost) {}
	kill := func(s *simulation, peer *simHost) { s.crash(peer, false) }
	for name, c := range map[string]struct {
		peersKnow bool
		fault     func(s *simulation, peer *simHost)
		least     time.Duration
		most      time.Duration
	}{
		"informed peers":   {true, noFault, 2 * distantRoundTrip, 2 * distantRoundTrip},
		"uninformed peers": {false, noFault, confirmTimeout, confirmTimeout},
		"killed peer":      {true, kill, 2 * distantRoundTrip, 2 * distantRoundTrip},
		"hung peer":        {true, (*simulation).pause, 0, confirmTimeout}, // a ping may time out earlier
	} {
		t.Run(name, func(t *testing.T) {
			withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
				time.Sleep(5 * time.Second) // until all connections are open, and all have announced their ring
				a.s.spreadNodes()
				n1 := a.s.hosts[0]
				if c.peersKnow {
					require.NoError(t, n1.running().members.Leave(leaveTimeout))
					require.NoError(t, poll.Wait(5*time.Minute, 100*time.Millisecond, func() error {
						seesN1 := func(h *simHost) bool { return h.running().members.Alive(n1.id) }
						return poll.Expect(!slices.ContainsFunc(a.s.hosts[1:], seesN1), "a peer still sees n1")
					}))
				}
				c.fault(a.s, a.s.hosts[1])

				began := time.Now()
				n1.running().awaitDepartureConfirmed(t.Context())
				const margin = 50 * time.Millisecond
				assert.WithinRange(t, time.Now(), began.Add(c.least-margin), began.Add(c.most+margin))
			})
		})
	}
}

// Each of the two remaining owners asks the other to take over, and both choose the same ballot.
func TestSimultaneousTakeoversSettle(t *testing.T) {
	withBucket(t, linearizableSettings, func(t *testing.T, a *apiTest) {
		path := "kv/b/" + a.keyOf("b", "n1")
		a.ok("n1", http.MethodPut, path, "0")
		a.s.spreadNodes()
		a.s.drain(a.s.hosts[0])

		began := time.Now()
		var clients sync.WaitGroup
		for _, through := range []string{"n2", "n3"} {
			clients.Go(func() {
				got := a.call(through, http.MethodPut, path, "1")
				assert.Equal(t, "200", got.summary(), got.Detail)
			})
		}
		clients.Wait()
		assert.Less(t, time.Since(began), 8*distantRoundTrip)
	})
}
