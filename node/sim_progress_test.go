package node

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memnet"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/internal/test/race"
)

// The history checkers accept a cluster that does nothing. TestProgress looks for that failure: a queue
// that spends its time on requests which nobody waits for any more ("Metastable Failures in Distributed
// Systems", Bronson et al., 2021).
//
// Each run first measures a control: the mean latency of one patient client. Load, timeouts and expected
// throughput are multiples of that, so they fit every workload and distance.

const (
	// progressWindow is the length of a measurement, in latencies of the control.
	progressWindow = 30

	// minProgress is the share of the expected throughput below which a queue has collapsed. A healthy queue
	// is near 1 or above, and a collapsed one near 0, so goroutine scheduling does not decide the verdict.
	minProgress = 1.0 / 3

	// progressRecovery is how long the effects of a fault, or of clients that have left, may last.
	progressRecovery = 3 * time.Second
)

// TestProgress checks that neither many clients nor impatient ones make the throughput of a hot key
// collapse, that it returns after a fault, and that nothing stays queued when the clients have left.
func TestProgress(t *testing.T) {
	race.SkipSlow(t)
	first, count := seedRange(1)
	for seed := first; seed < first+count; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withAPI(t, nil, func(t *testing.T, a *apiTest) {
				a.s.random = rand.New(rand.NewPCG(seed, 1))
				r := &progressRun{apiTest: a, plan: newProgressPlan(seed)}
				t.Logf("%+v", r.plan)
				r.run()
			})
		})
	}
}

// TestProgressOfACrowd has more clients than the queues of a key have places, on its leader and on all
// coordinators together. Writes take no virtual time, so it counts them: on real machines, the writes of
// refused transactions would displace the commits.
func TestProgressOfACrowd(t *testing.T) {
	race.SkipSlow(t)
	native := progressWorkload{settings: linearizableSettings, operate: (*progressClient).commit, isExclusive: true}
	items := progressWorkload{operate: (*progressClient).transactItems, isExclusive: true}
	for _, test := range []struct {
		name            string
		workload        progressWorkload
		habit           clientHabit
		coordinators    int
		writesPerCommit int64 // two for each key or token, and the decision
	}{
		{"native through one node", native, hangsUp, 1, 5},
		{"native through three nodes", native, setsTimeout, 3, 5},
		{"DynamoDB through one node", items, waits, 1, 7},
		{"DynamoDB through three nodes", items, hangsUp, 3, 7},
	} {
		t.Run(test.name, func(t *testing.T) {
			if test.coordinators > 1 {
				effort.Require(t, effort.Full)
			}
			withAPI(t, nil, func(t *testing.T, a *apiTest) {
				r := &progressRun{apiTest: a, plan: progressPlan{
					Workload:       test.workload,
					Cluster:        "cluster 3",
					RoundTrip:      10 * time.Millisecond,
					HotKeys:        1,
					Clients:        342 * test.coordinators,
					OneCoordinator: test.coordinators == 1,
					Habits:         []clientHabit{test.habit},
					Load:           20 * test.coordinators,
					Patience:       30,
				}}
				r.startCluster()
				r.measureControl()
				stop := r.startClients()
				defer stop()
				// The clients start together, so they give up in waves, one patience apart. The window is as
				// long as that, and could miss both waves if it began and ended with one.
				time.Sleep(2*r.patience() + r.patience()/2)

				before := r.countWrites()
				r.checkThroughput("collapsed")
				wasted := r.countWrites() - before - test.writesPerCommit*r.completed.Load()
				refusals := r.failed.Load()
				t.Logf("%d writes for %d refusals", wasted, refusals)
				assert.Less(t, wasted, refusals/2, "writes of refused transactions")

				stop()
				assert.NoError(t, poll.Wait(progressRecovery+r.patience(), time.Second, r.checkIdle), "still queued")
				r.checkCounters()
			})
		})
	}
}

// countWrites returns how many versions the running nodes have created. Each is one replicated write.
func (a *apiTest) countWrites() (total int64) {
	for _, h := range a.s.hosts {
		if in := h.running(); in != nil {
			total += int64(in.store.Stats().Updates)
		}
	}
	return total
}

// progressPlan is what a seed determines.
type progressPlan struct {
	Workload  progressWorkload
	Cluster   string        // a script command
	RoundTrip time.Duration // between regions, or between the nodes if there is only one
	HotKeys   int
	Clients   int
	Habits    []clientHabit // each client has one of these
	Load      int           // operations that the clients together try to start per latency of the control
	Patience  int           // the timeout of an impatient client, in latencies of the control
	Fault     string        // a script command, with a placeholder for the node
	Outage    time.Duration

	OneCoordinator bool // all clients use the first node
}

func newProgressPlan(seed uint64) progressPlan {
	random := rand.New(rand.NewPCG(seed, 21))
	plan := progressPlan{
		Workload:  progressWorkloads[seed%uint64(len(progressWorkloads))],
		Cluster:   pick(random, "cluster 3", "cluster 3", "cluster 5"),
		RoundTrip: pick[time.Duration](random, 20, 30, 40) * time.Millisecond,
		HotKeys:   pick(random, 1, 1, 1, 2),
		Clients:   pick(random, 24, 32, 48, 64),
		Habits:    []clientHabit{pick(random, clientHabits...)},
		Load:      2 + random.IntN(2),
		Patience:  pick(random, 8, 12, 16), // a contended blind write takes several rounds, and the control one
		Fault:     pick(random, "pause %s", "pause %s", "slow %s 400ms", "crash %s", "power %s", "drain %s"),
		Outage:    time.Duration(500+random.IntN(2500)) * time.Millisecond,
	}
	if plan.Workload.isExclusive {
		plan.Load *= 3 // well beyond what the keys can serve
	}
	if random.IntN(3) == 0 {
		plan.Habits = clientHabits
	}
	if random.IntN(3) == 0 {
		plan.Cluster = "regions eu=3 us=3"
		plan.RoundTrip = pick[time.Duration](random, 80, 160) * time.Millisecond
	}
	return plan
}

// progressRun is the execution of a plan.
type progressRun struct {
	*apiTest
	plan    progressPlan
	latency time.Duration // of the control

	completed atomic.Int64 // operations that have succeeded
	failed    atomic.Int64
	failures  atomic.Pointer[histogram] // of the current measurement

	// Increments of the hot keys, by outcome.
	acknowledged atomic.Int64
	uncertain    atomic.Int64

	lockTokens sync.Map // key -> the fencing token of its latest holder
}

func (r *progressRun) run() {
	r.startCluster()
	r.measureControl()

	stop := r.startClients()
	defer stop()
	time.Sleep(2 * r.patience()) // the queues fill, and the first clients give up
	r.checkThroughput("collapsed")

	r.injectFault()
	time.Sleep(progressRecovery + r.patience())
	r.awaitLeaseExpiry()
	r.checkThroughput("not recovered")

	stop()
	assert.NoError(r.t, poll.Wait(progressRecovery+r.patience(), time.Second, r.checkIdle), "still queued")
	r.checkCounters()
	assert.Empty(r.t, r.s.problems)
}

func (r *progressRun) patience() time.Duration { return time.Duration(r.plan.Patience) * r.latency }

func (r *progressRun) startCluster() {
	r.do(r.plan.Cluster)
	if settings := r.plan.Workload.settings; settings != "" {
		r.createBucket("b", settings)
	} else {
		r.onTableOK("n1", "CreateTable", createTable)
	}
	hasRegions := r.s.hosts[0].region != ""
	r.s.withClusterLocked(func() {
		r.s.breakLinks(0, func(from, to string, rule *memnet.Rule) {
			isBetweenNodes := from != "" && to != ""
			if r.s.crossesRegions(from, to) || isBetweenNodes && !hasRegions {
				rule.Delay = r.plan.RoundTrip / 2
			}
		})
	})
}

// measureControl sets the latency, from one operation at a time through each node.
func (r *progressRun) measureControl() {
	var clients []*progressClient
	for i := range r.plan.HotKeys * len(r.s.hosts) {
		clients = append(clients, r.newClient(i, waits))
	}
	for range 2 { // the first pass elects the leaders
		began := time.Now()
		for _, c := range clients {
			require.NoError(r.t, c.operate(r.t.Context()), "the control")
		}
		r.latency = time.Since(began) / time.Duration(len(clients))
	}
	r.t.Log("latency of the control:", r.latency)
}

// startClients starts the load. stop makes all clients hang up, and may be called repeatedly.
func (r *progressRun) startClients() (stop func()) {
	ctx, cancel := context.WithCancel(r.t.Context())
	interval := r.latency * time.Duration(r.plan.Clients) / time.Duration(r.plan.Load)
	r.failures.Store(&histogram{})
	var clients sync.WaitGroup
	for i := range r.plan.Clients {
		c := r.newClient(i, pick(r.s.random, r.plan.Habits...))
		random := rand.New(rand.NewPCG(r.s.random.Uint64(), 0))
		clients.Go(func() {
			// A client that has waited for longer than its interval tries again without a pause.
			for ctx.Err() == nil {
				next := time.Now().Add(time.Duration((0.5 + random.Float64()) * float64(interval)))
				if err := c.operate(ctx); err != nil {
					r.failures.Load().add(summaryOf(err))
					r.failed.Add(1)
				} else {
					r.completed.Add(1)
				}
				if pacing.Sleep(ctx, time.Until(next)) != nil {
					return
				}
			}
		})
	}
	return func() {
		cancel()
		clients.Wait()
	}
}

// injectFault returns when the fault has ended and all nodes are ready.
func (r *progressRun) injectFault() {
	node := pick(r.s.random, r.s.hosts...).name
	if r.plan.Workload.settings != "" && r.s.random.IntN(2) == 0 {
		node = r.owners("b", hotKeyName(0))[0]
	}
	command := fmt.Sprintf(r.plan.Fault+" for %v", node, r.plan.Outage)
	r.t.Log(command)
	r.do(command)
	r.s.timedFaults.Wait()
	require.NoError(r.t, r.s.awaitConverged(time.Minute))
	require.NoError(r.t, r.s.awaitReady(time.Minute))
}

// awaitLeaseExpiry waits while nothing succeeds, for at most the workload's lease.
func (r *progressRun) awaitLeaseExpiry() {
	expired := time.Now().Add(r.plan.Workload.lease)
	r.completed.Store(0)
	for r.completed.Load() == 0 && time.Now().Before(expired) {
		time.Sleep(r.latency)
	}
}

// checkThroughput measures for one window. Operations that exclude each other are expected to keep the rate
// of the control, and all others to keep up with the load.
func (r *progressRun) checkThroughput(rule string) {
	expected := float64(progressWindow)
	if !r.plan.Workload.isExclusive {
		expected *= float64(r.plan.Load)
	}
	failures := &histogram{}
	r.failures.Store(failures)
	r.failed.Store(0)
	r.completed.Store(0)
	time.Sleep(progressWindow * r.latency)
	progress := float64(r.completed.Load()) / expected

	failures.mu.Lock()
	defer failures.mu.Unlock()
	r.t.Logf("%.2f of the expected throughput; failures: %.400v", progress, failures)
	assert.GreaterOrEqual(r.t, progress, minProgress, rule)
}

// checkIdle returns an error if a node still holds anything for a request.
func (r *progressRun) checkIdle() error {
	for _, h := range r.s.hosts {
		metrics := r.callPath(h.name, http.MethodGet, "/metrics", "").Body
		for _, gauge := range []string{"rondo_http_in_flight", "rondo_http_body_bytes", "rondo_watchers", "rondo_txn_lock_waiters"} {
			_, rest, _ := strings.Cut(metrics, "\n"+gauge+" ")
			if value, _, _ := strings.Cut(rest, "\n"); value != "0" {
				return fmt.Errorf("%s of %s is %q", gauge, h.name, value)
			}
		}
	}
	return nil
}

// checkCounters checks that the hot keys count each acknowledged increment, and none that was refused.
func (r *progressRun) checkCounters() {
	if r.acknowledged.Load() == 0 { // not even in the control, so the workload has no counters
		return
	}
	var total int64
	for i := range r.plan.HotKeys {
		total += r.readCounter(hotKeyName(i))
	}
	assert.GreaterOrEqual(r.t, total, r.acknowledged.Load(), "miscounted")
	assert.LessOrEqual(r.t, total, r.acknowledged.Load()+r.uncertain.Load(), "miscounted")
}

func (r *progressRun) readCounter(key string) int64 {
	if r.plan.Workload.settings == "" {
		var response struct{ Item tableCounter }
		r.decode(r.onTableOK("n1", "GetItem", `"ConsistentRead":true,"Key":{"pk":{"S":"`+key+`"}}`), &response)
		return int64(response.Item.Total.N)
	}
	var response struct {
		Values []struct{ Value struct{ N int64 } }
	}
	r.decode(r.ok("n1", http.MethodGet, "kv/b/"+key, ""), &response)
	require.Len(r.t, response.Values, 1)
	return response.Values[0].Value.N
}

func hotKeyName(i int) string { return "hot" + strconv.Itoa(i) }
