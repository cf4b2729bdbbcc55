package node

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/gossip"
	"github.com/rondodb/rondo/internal/test/memnet"
)

var (
	settingsByBucket = map[string]string{
		"siblings":  `{}`,
		"lww":       `{"resolve":"lww"}`,
		"merge":     `{"resolve":"merge"}`,
		"registers": `{"consistency":"linearizable"}`,
	}
	documentAboveMTU = `{"text":"` + strings.Repeat("x", 4000) + `"}`
)

func (a *apiTest) createBucketOfEachType() {
	for bucket, settings := range settingsByBucket {
		a.ok("n1", http.MethodPut, "buckets/"+bucket, settings)
	}
}

// useEachBucketType requires that writes, reads and transactions succeed without waiting for a timeout.
func (a *apiTest) useEachBucketType(node string, keys int, document string) {
	a.t.Helper()
	for key := range keys {
		start := time.Now()
		for bucket := range settingsByBucket {
			path := fmt.Sprintf("kv/%s/%d", bucket, key)
			a.ok(node, http.MethodPut, path, document, "Content-Type", "application/json")
			a.ok(node, http.MethodGet, path, "")
		}
		a.ok(node, http.MethodPost, "txn", fmt.Sprintf(`[{"bucket":"registers","put":"%d","value":%s},{"bucket":"registers","delete":"%d"}]`, key, document, key+1))
		require.Less(a.t, time.Since(start), 500*time.Millisecond)
	}
}

// peerSeenBy returns what one node knows about another.
func (a *apiTest) peerSeenBy(observer, name string) gossip.Node {
	h, err := a.s.host(observer)
	require.NoError(a.t, err)
	nodes := h.running().members.Nodes()
	return nodes[slices.IndexFunc(nodes, func(n gossip.Node) bool { return n.Name == name })]
}

// awaitLossyLink requires that one node finds a wrong MTU on its link to another within a time limit.
func (a *apiTest) awaitLossyLink(observer, name string, limit time.Duration) {
	a.t.Helper()
	for began := time.Now(); !a.peerSeenBy(observer, name).LosesLargePackets; time.Sleep(100 * time.Millisecond) {
		require.Less(a.t, time.Since(began), limit, "%s has not noticed the MTU of %s", observer, name)
	}
}

// checkLinks makes all nodes check their links, as safe-to-stop does.
func (a *apiTest) checkLinks() {
	a.call("n1", http.MethodGet, "cluster/safe-to-stop?node=n1", "")
}

func TestIdleNodeLosesLargePackets(t *testing.T) {
	for name, setup := range map[string][]string{"plain": {"cluster 3"}, "TLS": {"secret", "cluster 3"}} {
		t.Run(name, func(t *testing.T) {
			withAPI(t, setup, func(t *testing.T, a *apiTest) {
				a.do("wait 5s")
				// One direction loses the probes of n1, and the echoes to n3.
				a.s.breakLinks(0, func(from, to string, r *memnet.Rule) {
					if from != "" && to == "n3" {
						r.MTU = 1400
					}
				})
				a.awaitLossyLink("n1", "n3", 5*time.Minute)
				a.do("wait 4s", "reset n1 n3")
				for range 60 {
					seen := a.peerSeenBy("n1", "n3")
					require.Equal(t, gossip.Unreachable, seen.Health)
					require.True(t, seen.LosesLargePackets)
					require.Equal(t, gossip.Alive, a.peerSeenBy("n1", "n2").Health)
					_, reason := a.s.hosts[2].running().Ready()
					require.Contains(t, reason, "MTU")
					time.Sleep(500 * time.Millisecond)
				}

				a.do("heal", "wait 4s")
				assert.Equal(t, gossip.Alive, a.peerSeenBy("n1", "n3").Health)
				ready, reason := a.s.hosts[2].running().Ready()
				assert.True(t, ready, reason)
			})
		})
	}
}

func TestRequestsAvoidNodeThatLosesLargePackets(t *testing.T) {
	for _, cluster := range []string{"cluster 3", "cluster 5"} {
		t.Run(cluster, func(t *testing.T) {
			withAPI(t, []string{cluster}, func(t *testing.T, a *apiTest) {
				a.createBucketOfEachType()
				a.useEachBucketType("n3", 12, `{"n":1}`)
				a.do("mtu n3")
				for key := range 12 { // n3 owns some of them
					a.call("n1", http.MethodPut, fmt.Sprintf("kv/lww/%d?timeout=100ms", key), documentAboveMTU)
				}
				for _, node := range []string{"n1", "n2"} {
					time.Sleep(grayDetectionTime)
					a.useEachBucketType(node, 12, documentAboveMTU)
					assert.Equal(t, http.StatusConflict, a.call(node, http.MethodGet, "cluster/safe-to-stop?node=n1", "").Status)
				}
			})
		})
	}
}

func TestSmallRequestsUseLinksThatLoseLargePackets(t *testing.T) {
	for name, faults := range map[string][]string{"all links": {"mtu all"}, "the last link": {"mtu n3", "crash n2"}} {
		t.Run(name, func(t *testing.T) {
			// Anti-entropy sends large messages, which hang a connection until it is replaced.
			withAPI(t, []string{"set exchange=off collection=off", "cluster 3"}, func(t *testing.T, a *apiTest) {
				a.createBucketOfEachType()
				a.do("wait 5s")
				a.do(faults...)
				a.checkLinks()
				a.do("wait 10s")
				require.True(t, a.peerSeenBy("n1", "n3").LosesLargePackets)
				a.wantPage("n1", "/readyz", `"status":"ready"`)
				a.useEachBucketType("n1", 3, `{"n":1}`)
			})
		})
	}
}

func TestWrongMTUBetweenAllZonesLeavesNodesReady(t *testing.T) {
	withAPI(t, []string{"cluster 5"}, func(_ *testing.T, a *apiTest) {
		zones := map[string]string{"n1": "a", "n2": "a", "n3": "b", "n4": "b", "n5": "c"}
		a.s.breakLinks(0, func(from, to string, r *memnet.Rule) {
			if from != "" && to != "" && zones[from] != zones[to] {
				r.MTU = 1400
			}
		})
		a.checkLinks()
		a.do("wait 15s")
		require.True(t, a.peerSeenBy("n1", "n3").LosesLargePackets)
		for node := range zones {
			a.wantPage(node, "/readyz", `"status":"ready"`)
		}
	})
}

func TestOtherFaultsAreNotBlamedOnTheMTU(t *testing.T) {
	withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
		for _, fault := range []string{"slow n2 900ms", "slow n2 3s", "pause n2", "oneway n1 n2", "closed n2"} {
			a.do("heal", "wait 3s", fault)
			for range 12 {
				time.Sleep(time.Second)
				require.False(t, a.peerSeenBy("n1", "n2").LosesLargePackets, fault)
			}
		}
	})
}

func TestIdleOneWayLinkIsNoticed(t *testing.T) {
	withAPI(t, []string{"cluster 3", "wait 5s", "oneway n1 n2", "wait 8s"}, func(t *testing.T, a *apiTest) {
		assert.NotEqual(t, gossip.Alive, a.peerSeenBy("n1", "n2").Health)
		assert.NotEqual(t, gossip.Alive, a.peerSeenBy("n2", "n1").Health)
		a.do("heal", "wait 2s")
		a.ok("n1", http.MethodPut, "kv/b/k?w=all", "1")
	})
}

// No request has failed before, so the circuit breakers are closed.
func TestWritesAreRefusedOnceTwoOwnersAreListedAsDown(t *testing.T) {
	for _, fault := range []string{"crash", "closed"} {
		t.Run(fault, func(t *testing.T) {
			withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
				a.createBucketOfEachType()
				a.useEachBucketType("n1", 1, `{"n":1}`)
				a.do(fault + " n2 n3")
				for a.peerSeenBy("n1", "n2").Health == gossip.Alive || a.peerSeenBy("n1", "n3").Health == gossip.Alive {
					time.Sleep(10 * time.Millisecond)
				}

				const refused = "503 quorum_unavailable not_applied"
				for range 10 {
					for bucket := range settingsByBucket {
						path := "kv/" + bucket + "/0"
						require.Equal(t, refused, a.call("n1", http.MethodPut, path, `{}`, "Content-Type", "application/json").summary(), bucket)
						require.Equal(t, refused, a.call("n1", http.MethodDelete, path, "").summary(), bucket)
						batch := a.call("n1", http.MethodPost, "kv/"+bucket, `[{"put":"0","value":{}},{"put":"1","value":{}}]`)
						require.Equal(t, 2, strings.Count(batch.Body, "not_applied"), batch.Body)
					}
					require.Equal(t, refused, a.call("n1", http.MethodPost, "txn", `[{"bucket":"registers","put":"0","value":1},{"bucket":"registers","delete":"1"}]`).summary())
					time.Sleep(300 * time.Millisecond)
				}
			})
		})
	}
}

// The third owner would start the writes, because it has not noticed the crashes yet.
func TestWritesAreNotForwardedOnceTwoOwnersAreListedAsDown(t *testing.T) {
	withAPI(t, []string{"cluster 4", "wait 5s", "cut n1 n2", "cut n1 n3", "wait 8s"}, func(t *testing.T, a *apiTest) {
		var keys []string
		for i := 0; len(keys) < 2; i++ {
			if key := fmt.Sprint(i); !slices.Contains(a.owners("b", key), "n1") {
				keys = append(keys, key)
			}
		}
		a.do("crash n2 n3")
		batch := a.call("n1", http.MethodPost, "kv/b", fmt.Sprintf(`[{"put":%q,"value":1},{"put":%q,"value":1}]`, keys[0], keys[1]))
		assert.Equal(t, 2, strings.Count(batch.Body, "not_applied"), batch.Body)
		assert.Equal(t, "503 quorum_unavailable not_applied", a.call("n1", http.MethodPut, "kv/b/"+keys[0], "1").summary())
	})
}
