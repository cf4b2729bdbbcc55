package node

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	leveldb "github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/internal/test/memnet"
	"github.com/rondodb/rondo/internal/test/race"
)

// TestIdleCost limits the figures of docs/operations/capacity.md#idle-cost. The simulated network has jumbo
// frames, and its bytes include gossip.
func TestIdleCost(t *testing.T) {
	race.SkipSlow(t)
	const minutes = 4 // every link is checked in that time

	// The limits are for one node and minute.
	for _, limit := range []struct{ nodes, kilobytes, connections, fsyncs float64 }{
		{nodes: 3, kilobytes: 70, connections: 6, fsyncs: 31},
		{nodes: 9, kilobytes: 150, connections: 9, fsyncs: 31},
	} {
		cluster := fmt.Sprint("cluster ", limit.nodes)
		t.Run(cluster, func(t *testing.T) {
			withAPI(t, nil, func(t *testing.T, a *apiTest) {
				a.s.repair.productionIntervals = true
				a.do(cluster, "wait 10s")
				var fsyncs atomic.Int64
				for _, h := range a.s.hosts {
					h.disk.Inject(func(op memdisk.Op, _ leveldb.FileDesc) error {
						if op == memdisk.OpSync {
							fsyncs.Add(1)
						}
						return nil
					})
				}
				bytesBefore, connectionsBefore := a.s.network.Traffic()
				time.Sleep(minutes * time.Minute)
				bytes, connections := a.s.network.Traffic()

				check := func(what string, total, most float64) {
					rate := total / limit.nodes / minutes
					t.Logf("%.1f %s per node and minute", rate, what)
					assert.LessOrEqual(t, rate, most, what)
				}
				check("kB", float64(bytes-bytesBefore)/1000, limit.kilobytes)
				check("connections", float64(connections-connectionsBefore), limit.connections)
				check("fsyncs", float64(fsyncs.Load()), limit.fsyncs)
			})
		})
	}
}

// quietCluster has checked its links too long ago to rely on that, and is not due to check them again.
// Anti-entropy is off, because its large messages would reveal a wrong MTU.
var quietCluster = []string{"set exchange=off collection=off", "cluster 3", "wait 15s"}

// The nodes that send no request learn of the fault from the probes that fail.
func TestOneRequestRevealsAWrongMTU(t *testing.T) {
	for _, test := range []struct{ sender, receiver string }{{"n1", "n3"}, {"n3", "n1"}} {
		t.Run("from "+test.sender, func(t *testing.T) {
			withAPI(t, quietCluster, func(t *testing.T, a *apiTest) {
				a.s.breakLinks(0, func(from, to string, r *memnet.Rule) {
					// n3 either receives no large packets from other nodes, or sends none.
					isLossy := to == "n3" && test.receiver == "n3" || from == "n3" && test.sender == "n3"
					if from != "" && to != "" && isLossy {
						r.MTU = 1400
					}
				})
				a.call(test.sender, http.MethodPut, "kv/b/k?timeout=100ms", documentAboveMTU)
				a.awaitLossyLink(test.sender, test.receiver, 6*time.Second)
				a.awaitLossyLink("n2", "n3", 3*time.Second)
				assert.Equal(t, http.StatusServiceUnavailable, a.callPath("n3", http.MethodGet, "/readyz", "").Status)

				a.do("heal", "wait 10s")
				a.wantHealthyWithoutWarnings()
				_, before := a.s.network.Traffic()
				a.do("wait 10s")
				_, after := a.s.network.Traffic()
				assert.Less(t, after-before, 6, "connections after the fault")
			})
		})
	}
}

func TestLinkIsCheckedWhenItsConnectionEnds(t *testing.T) {
	withAPI(t, quietCluster, func(_ *testing.T, a *apiTest) {
		a.do("mtu n3", "reset n1 n3")
		a.awaitLossyLink("n1", "n3", 5*time.Second)
	})
}

func TestNoYesFromAnOldCheckOfTheMTU(t *testing.T) {
	withAPI(t, quietCluster, func(t *testing.T, a *apiTest) {
		a.do("mtu n3")
		require.False(t, newGrayRun(a, 1).stopAtFirstYes("n1", "n2", 10*time.Second), "safe-to-stop has approved")
	})
}

func TestSafeToStopUsesRecentChecksAtOnce(t *testing.T) {
	const roundTrip = 300 * time.Millisecond
	withAPI(t, quietCluster, func(t *testing.T, a *apiTest) {
		a.s.breakLinks(0, func(_, _ string, r *memnet.Rule) { r.Delay += roundTrip / 2 })
		n1 := a.s.hosts[0].running()
		n1.checkImpairments(t.Context())
		time.Sleep(4 * roundTrip) // the next check is due

		began := time.Now()
		assert.Empty(t, n1.checkImpairments(t.Context()))
		assert.Zero(t, time.Since(began))
	})
}

func TestSafeToStopWaitsForChecksOfDistantLinks(t *testing.T) {
	withAPI(t, quietCluster, func(_ *testing.T, a *apiTest) {
		a.s.breakLinks(0, func(_, _ string, r *memnet.Rule) { r.Delay += 150 * time.Millisecond })
		for range 5 {
			a.ok("n1", http.MethodGet, "cluster/safe-to-stop?node=n2", "")
			a.do("wait 5s")
		}
	})
}
