package node

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	leveldb "github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/cluster/health"
	"github.com/rondodb/rondo/httpapi/problem"
	"github.com/rondodb/rondo/internal/test/memdisk"
	"github.com/rondodb/rondo/internal/test/race"
)

// TestGrayFaults compares what health and safe-to-stop promise with what requests experience, while nodes
// are alive but cannot work. It knows nothing about how they reach their verdicts.
func TestGrayFaults(t *testing.T) {
	race.SkipSlow(t)
	first, count := seedRange(1)
	for seed := first; seed < first+count; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withAPI(t, nil, func(t *testing.T, a *apiTest) {
				r := newGrayRun(a, seed)
				r.setUp(3 + r.random.IntN(2)*r.random.IntN(3))
				for range 2 {
					r.runIncident()
				}
			})
		})
	}
}

// The moved node accepts no ballot until the ring is renewed, and that needs both other nodes.
func TestFirstYesAfterAMovedDirectory(t *testing.T) {
	withAPI(t, nil, func(t *testing.T, a *apiTest) {
		r := newGrayRun(a, 1)
		r.setUp(3)
		r.step("drain n1", "snapshot n1", "restore n1", "start n1")
		require.True(t, r.stopAtFirstYes("n3", "n2", 30*time.Second), "safe-to-stop has approved")
		r.wantRequestsToSucceed("safe-to-stop has approved n2")
	})
}

func TestNoYesAfterARestartWithAWrongMTU(t *testing.T) {
	withAPI(t, []string{"cluster 3", "drain n1", "mtu n1", "start n1"}, func(t *testing.T, a *apiTest) {
		require.False(t, newGrayRun(a, 1).stopAtFirstYes("n3", "n2", 15*time.Second), "safe-to-stop has approved")
	})
}

func TestHungDisksOfAMajorityAreAnOutage(t *testing.T) {
	withAPI(t, []string{"cluster 3", "hang-disk n2", "wait 10s"}, func(t *testing.T, a *apiTest) {
		require.Regexp(t, "^Degraded: the disk of n2 is stalled;", a.healthSeenBy("n1").Message)
		a.wantPage("n2", "/metrics", `rondo_impaired{cause="disk_stalled",member="n2"} 1`)
		refusal := a.call("n3", http.MethodGet, "cluster/safe-to-stop?node=n1", "")
		require.Equal(t, http.StatusConflict, refusal.Status)
		require.Regexp(t, "n2: .*check the disk", refusal.Detail)
		a.ok("n3", http.MethodGet, "cluster/safe-to-stop?node=n2", "")

		a.do("hang-disk n3", "wait 10s")
		require.Regexp(t, "^Unavailable: .* the disks of n2 and n3 are stalled;", a.healthSeenBy("n1").Message)

		a.do("heal", "wait 5s")
		a.wantHealthyWithoutWarnings()
	})
}

func TestReadsContinueWhileAllDisksStallWrites(t *testing.T) {
	withAPI(t, []string{"cluster 3", "puts n1 k 4 v w=all dw=all", "hang-disk all", "wait 10s"}, func(t *testing.T, a *apiTest) {
		a.want("gets n2 k 4", "4 times v")
		require.Regexp(t, "^Unavailable: quorum writes fail", a.healthSeenBy("n1").Message)
	})
}

// I22: a Kubernetes Service routes only to ready nodes.
func TestNodesStayReadyIfAllDisksHaveOneFault(t *testing.T) {
	for name, test := range map[string]struct {
		fault     string
		withWrite bool
	}{
		"probes hang":   {fault: "hang-disk all"},
		"probes fail":   {fault: "fail-disk all"},
		"journals hang": {fault: "hang-disk all", withWrite: true},
	} {
		t.Run(name, func(t *testing.T) {
			withAPI(t, nil, func(t *testing.T, a *apiTest) {
				r := newGrayRun(a, 1)
				r.setUp(3)
				a.do("wait 3m", test.fault) // after the background work for the first writes
				nodes := a.s.namesOfRunning()
				if test.withWrite {
					for _, node := range nodes {
						a.call(node, http.MethodPut, "kv/lww/k?timeout=100ms", "1")
					}
				}
				for i := range 40 {
					time.Sleep(grayDetectionTime / 40)
					bucket := grayBuckets[i%len(grayBuckets)].name
					for _, node := range nodes {
						a.ok(node, http.MethodGet, "kv/"+bucket+"/n1-0", "", "Rondo-Require-Ready", "true")
					}
				}
				require.Regexp(t, "^Unavailable: .* the disks of n1, n2 and n3 are", a.healthSeenBy("n1").Message)
			})
		})
	}
}

func TestFailedProbesRefuseNoRequest(t *testing.T) {
	withAPI(t, nil, func(t *testing.T, a *apiTest) {
		r := newGrayRun(a, 1)
		r.setUp(3)
		for _, h := range a.s.hosts {
			h.disk.Inject(func(op memdisk.Op, fd leveldb.FileDesc) error {
				if op == memdisk.OpSync && fd.Zero() {
					return syscall.EIO
				}
				return nil
			})
			time.Sleep(grayDetectionTime)
			require.Error(t, h.running().store.CheckProbes())
			r.wantRequestsToSucceed("only probes fail")
			a.ok(h.name, http.MethodPut, "kv/lww/k?w=all&dw=all", "1")
		}
	})
}

// Only the probes know of the fault when the write arrives.
func TestIdleNodeWithHungDiskLeavesWorkToOthers(t *testing.T) {
	for _, bucket := range grayBuckets {
		t.Run(bucket.name, func(t *testing.T) {
			withAPI(t, []string{"cluster 3"}, func(t *testing.T, a *apiTest) {
				a.createBucket("b", bucket.settings)
				leader := a.owners("b", "k")[0]
				a.ok(leader, http.MethodPut, "kv/b/k", grayValue)
				a.do("wait 3m", "hang-disk "+leader, "wait 8s")
				require.Equal(t, http.StatusServiceUnavailable, a.callPath(leader, http.MethodGet, "/readyz", "").Status)
				a.ok(leader, http.MethodPut, "kv/b/k", grayValue)
			})
		})
	}
}

func TestSingleReplicaReadsAvoidAStalledDisk(t *testing.T) {
	withAPI(t, []string{"cluster 3", "hang-disk n2", "wait 10s", "puts n1 k 4 v"}, func(_ *testing.T, a *apiTest) {
		a.want("gets n2 k 4 r=1", "4 times v")
	})
}

const (
	grayDetectionTime = 10 * time.Second
	grayRecoveryTime  = 30 * time.Second
)

var grayBuckets = []struct{ name, settings string }{
	{"siblings", `{}`},
	{"lww", `{"resolve":"lww"}`},
	{"merge", mergeSettings},
	{"linearizable", linearizableSettings},
}

// grayValue does not fit into one packet.
var grayValue = `{"text":"` + strings.Repeat("x", 2000) + `"}`

// grayRun is one seed of TestGrayFaults.
type grayRun struct {
	*apiTest
	random *rand.Rand

	wrongMTU []string // the nodes that have this fault
}

func newGrayRun(a *apiTest, seed uint64) *grayRun {
	a.s.random = rand.New(rand.NewPCG(seed, 1))
	return &grayRun{apiTest: a, random: rand.New(rand.NewPCG(seed, 2))}
}

// step runs script commands, and logs them as the plan of the seed.
func (r *grayRun) step(lines ...string) {
	r.t.Helper()
	r.t.Log(time.Since(r.s.began).Round(time.Millisecond), strings.Join(lines, "; "))
	r.do(lines...)
}

func (r *grayRun) setUp(nodes int) {
	r.step(fmt.Sprint("cluster ", nodes))
	for _, bucket := range grayBuckets {
		r.createBucket(bucket.name, bucket.settings)
	}
	r.wantRequestsToSucceed("there is no fault")
}

// shuffledNodes returns the names of all nodes in a random order.
func (r *grayRun) shuffledNodes() (names []string) {
	for _, i := range r.random.Perm(len(r.s.hosts)) {
		names = append(names, r.s.hosts[i].name)
	}
	return names
}

func (r *grayRun) runIncident() {
	nodes := r.shuffledNodes()
	faults := r.random.IntN(3)
	if faults == 0 || r.random.IntN(4) == 0 {
		r.replaceDirectory(nodes[2])
	}
	for i := range faults {
		r.injectFault(nodes[i], nodes[i+1])
	}
	if faults > 0 {
		r.awaitDetection(r.random.IntN(2) == 0)
		r.checkHealth()
	}
	r.rollingRestart()

	r.t.Log("all faults end")
	require.NoError(r.t, r.s.endFaults())
	r.wrongMTU = nil
	time.Sleep(grayRecoveryTime)
	r.wantHealthyWithoutWarnings()
	r.wantRequestsToSucceed("all faults have ended")
}

// replaceDirectory restarts a node from a copy of its directory, or from an earlier state of its volume.
func (r *grayRun) replaceDirectory(node string) {
	if r.random.IntN(2) == 0 {
		r.step("drain "+node, "snapshot "+node, "restore "+node, "start "+node)
		return
	}
	r.step("snapshot "+node, "crash "+node, "start "+node, "wait 5s")
	r.wantRequestsToSucceed("there is no fault")
	r.step("rollback "+node, "start "+node)
}

func (r *grayRun) injectFault(node, other string) {
	offsets := []string{"+2h", "-2h", "+1m", "+8760h"}
	faults := []string{
		"hang-disk " + node,
		"fail-disk " + node,
		"full " + node,
		"clock " + node + " " + offsets[r.random.IntN(len(offsets))],
		"mtu " + node,
		"oneway " + node + " " + other,
		"closed " + node,
	}
	fault := faults[r.random.IntN(len(faults))]
	if fault == "mtu "+node {
		r.wrongMTU = append(r.wrongMTU, node)
	}
	r.step(fault)
}

// awaitDetection lets the faults last for grayDetectionTime. Requests may fail meanwhile.
func (r *grayRun) awaitDetection(withTraffic bool) {
	r.t.Log("traffic:", withTraffic)
	if !withTraffic {
		// Unless somebody asks, a wrong MTU on idle links goes unnoticed for minutes.
		for _, node := range r.wrongMTU {
			r.call(node, http.MethodGet, "cluster/safe-to-stop?node="+node, "")
		}
	}
	const requests = 20
	var traffic sync.WaitGroup
	for i := range requests {
		if withTraffic {
			path := fmt.Sprintf("kv/%s/traffic%d?timeout=400ms", grayBuckets[i%len(grayBuckets)].name, i)
			traffic.Go(func() { r.call(r.s.hosts[i%len(r.s.hosts)].name, http.MethodPut, path, grayValue) })
		}
		time.Sleep(grayDetectionTime / requests)
	}
	r.s.onClose = append(r.s.onClose, traffic.Wait)
}

// checkHealth sends requests if any node promises quorums. It cannot speak for the clients of the nodes
// that it reports as down.
func (r *grayRun) checkHealth() {
	for _, node := range r.shuffledNodes() {
		response := r.call(node, http.MethodGet, "cluster/health", "")
		if response.Status == 0 || response.Detail == problem.StoreClosedDetail {
			continue // it cannot open its store
		}
		require.Equal(r.t, http.StatusOK, response.Status, response.Body)
		summary := decodeResponse[api.ClusterHealth](r.t, response)
		r.t.Logf("%s: %s", node, summary.Message)
		if summary.Status != health.Unavailable {
			r.wantRequestsToSucceed("health has promised quorums", summary.Down...)
			if len(summary.Warnings) == 0 { // as when half of the clocks are wrong
				require.NotEqual(r.t, health.Healthy, summary.Status, "the status during a fault")
			}
			return
		}
	}
}

// rollingRestart restarts nodes as soon as safe-to-stop allows it, and skips those for which it does not.
func (r *grayRun) rollingRestart() {
	asked := r.shuffledNodes()
	for i, node := range r.shuffledNodes()[:3] {
		if !r.stopAtFirstYes(asked[i], node, 8*time.Second) {
			continue
		}
		r.wantRequestsToSucceed("safe-to-stop has approved " + node)

		r.t.Log("start", node)
		h, err := r.s.host(node)
		require.NoError(r.t, err)
		require.NoError(r.t, r.s.reopen(h))
	}
}

// stopAtFirstYes reports whether safe-to-stop has approved within a time limit.
func (r *grayRun) stopAtFirstYes(asked, node string, limit time.Duration) bool {
	for began := time.Now(); time.Since(began) < limit; time.Sleep(20*time.Millisecond + time.Since(began)/10) {
		if r.call(asked, http.MethodGet, "cluster/safe-to-stop?node="+node, "").Status == http.StatusOK {
			r.t.Log(asked, "approves")
			r.step("drain " + node)
			return true
		}
	}
	return false
}

// balancedNodes returns the nodes to which the supplied load balancers would send requests.
func (r *grayRun) balancedNodes(except []string) []string {
	for _, path := range []string{"/readyz", "/readyz?quorum=false"} {
		nodes := slices.DeleteFunc(r.s.namesOfRunning(), func(node string) bool {
			return slices.Contains(except, node) || r.callPath(node, http.MethodGet, path, "").Status != http.StatusOK
		})
		if len(nodes) > 0 {
			return nodes
		}
	}
	return nil
}

func (s *simulation) namesOfRunning() (names []string) {
	for _, h := range s.hosts {
		if h.node != nil {
			names = append(names, h.name)
		}
	}
	return names
}

// wantRequestsToSucceed writes and reads in each type of bucket, through each node that would get requests.
// No request is retried.
func (r *grayRun) wantRequestsToSucceed(because string, except ...string) {
	r.t.Helper()
	nodes := r.balancedNodes(except)
	require.NotEmpty(r.t, nodes, "ready nodes, although %s", because)
	for _, node := range nodes {
		for _, bucket := range grayBuckets {
			for i := range 3 {
				path := fmt.Sprintf("kv/%s/%s-%d", bucket.name, node, i)
				r.wantSuccess(because, node, http.MethodPut, path+"?ttl=1h", grayValue)
				r.wantSuccess(because, node, http.MethodGet, path, "")
			}
		}
		r.wantSuccess(because, node, http.MethodPost, "txn", `[{"bucket":"linearizable","put":"a","value":1},{"bucket":"linearizable","put":"b","value":1}]`)
	}
}

func (r *grayRun) wantSuccess(because, node, method, path, body string) {
	r.t.Helper()
	response := r.call(node, method, path, body, "Content-Type", "application/json")
	require.Equal(r.t, http.StatusOK, response.Status, "%s, but %s %s through %s fails at %v: %s", because, method, path, node, time.Since(r.s.began), cmp.Or(response.Body, response.Detail))
}
