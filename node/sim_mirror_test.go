package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/pacing"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage"
)

const (
	mirrorRetention = 48 * time.Hour
	mirrorMaxTTL    = 12 * time.Second

	mirrorEvents       = "events applied to mirrors"
	mirrorResets       = "resets of mirrors"
	mirrorRunsExcusing = "runs that allow a reset"
)

// I26: consumers keep copies of buckets from the change feed alone, under the faults of the other
// simulations. Each copy must end up equal to a listing, without a reset that the faults do not explain.
func TestFeedMirrors(t *testing.T) {
	first, count := seedRange(1)
	if *seedCount == 0 { // to keep CI short
		count = max(count/2, 1)
	}
	var mu sync.Mutex
	seen := eventCounts{}
	t.Run("seeds", func(t *testing.T) {
		for seed := first; seed < first+count; seed++ {
			t.Run(fmt.Sprint(seed), func(t *testing.T) {
				if seed != first {
					race.SkipSlow(t)
				}
				t.Parallel()
				script := mirrorPlan(seed)
				r := runScript(t, seed, script)
				if r.failure() != "" {
					t.Fatal(explain(t, seed, script, r))
				}
				assert.NotZero(t, r.seen[mirrorEvents], mirrorEvents)
				t.Logf("%d resets; allowed: %v; logs that may be lost: %s", r.seen[mirrorResets], r.seen[mirrorRunsExcusing] > 0, r.outputs[len(script)-1])
				mu.Lock()
				defer mu.Unlock()
				seen.add(r.seen)
			})
		}
	})
	t.Logf("met: %v", seen)
	if count >= 300 && !t.Failed() {
		assert.Less(t, seen[mirrorRunsExcusing], int(count)/2, mirrorRunsExcusing)
		assert.NotZero(t, seen[ownerlessWrites], ownerlessWrites)
		assert.NotZero(t, seen["objects collected"], "objects collected")
	}
}

// mirrorPlan takes the plan of another simulation, and replaces its clients and its checks.
func mirrorPlan(seed uint64) []string {
	var borrowed []string
	switch seed % 5 {
	case 0:
		borrowed = regionPlan(seed / 5)
	case 4:
		borrowed = fallbackPlan(seed / 5)
	default:
		borrowed = simPlan(seed)
	}
	script := []string{"mirrors prepare"}
	for _, line := range borrowed {
		words := strings.Fields(line)
		switch words[0] {
		case "load":
			start := "mirrors start"
			if slices.Contains(words, "n=2") {
				start += " n=2"
			}
			script = append(script, start)
		case "finish":
			script = append(script, "mirrors check")
		case "reindex", "recreate", "check-nothing-recovered": // they belong to the replaced clients
		default:
			script = append(script, line)
		}
	}
	return script
}

// mirrorRun is the writers and consumers of one simulation.
type mirrorRun struct {
	s        *simulation
	api      *apiTest // has no testing.T
	oracle   *mirrorOracle
	regional bool

	writers, consumers mirrorGroup
	followers          []*mirror // each belongs to its goroutine until the consumers stop

	mu         sync.Mutex
	sleepers   []*mirror // they return after all tombstones are collected
	violations []error
}

// mirrorGroup is goroutines that stop together.
type mirrorGroup struct {
	running sync.WaitGroup
	cancels []context.CancelFunc
}

// repeat calls step until the group stops, with random pauses of up to maxPause.
func (g *mirrorGroup) repeat(random *rand.Rand, maxPause time.Duration, step func(context.Context)) {
	ctx, cancel := context.WithCancel(context.Background())
	g.cancels = append(g.cancels, cancel)
	g.running.Go(func() {
		for pacing.Sleep(ctx, 1+time.Duration(random.Int64N(int64(maxPause)))) == nil {
			step(ctx)
		}
	})
}

func (g *mirrorGroup) stop() {
	for _, cancel := range g.cancels {
		cancel()
	}
	g.running.Wait()
}

// runMirrorCommand runs the script command "mirrors".
func (s *simulation) runMirrorCommand(args []string) (string, error) {
	switch strings.Join(args, " ") {
	case "prepare":
		s.mirrors = newMirrorRun(s)
		return "", nil
	case "start":
		return "", s.mirrors.start(3)
	case "start n=2":
		return "", s.mirrors.start(2)
	case "check":
		err := s.mirrors.check()
		return s.mirrors.oracle.String(), err
	}
	return "", fmt.Errorf("mirrors %q: want prepare, start or check", args)
}

func newMirrorRun(s *simulation) *mirrorRun {
	transport := &http.Transport{DialContext: s.dialFromClients, MaxIdleConnsPerHost: 8}
	r := &mirrorRun{
		s:      s,
		api:    &apiTest{s: s, http: &http.Client{Transport: transport, Timeout: 2 * time.Second}},
		oracle: &mirrorOracle{s: s, departed: map[ring.NodeID]mirrorLog{}, rejoins: map[ring.NodeID]int{}, lost: map[mirrorLog]string{}, hasGap: map[mirrorLog]bool{}},
	}
	s.configureNode = r.oracle.clockObserver()
	s.onClose = append(s.onClose, r.writers.stop, r.consumers.stop, r.oracle.sampler.stop, transport.CloseIdleConnections)
	return r
}

// newRandom returns a generator for another goroutine.
func (r *mirrorRun) newRandom() *rand.Rand { return rand.New(rand.NewPCG(r.s.random.Uint64(), 84)) }

// start creates a bucket of each type with n replicas. The cluster must have no faults yet.
func (r *mirrorRun) start(n int) error {
	r.regional = len(r.s.newestRing().Regions()) > 1
	r.oracle.replicas = n
	r.oracle.first = r.s.newestRing()
	r.oracle.layout = r.oracle.first
	r.oracle.sampler.repeat(r.newRandom(), 200*time.Millisecond, func(context.Context) { r.s.withClusterLocked(r.oracle.sample) })

	var writers []*mirrorWriter
	for _, kind := range []bucketType{siblingsBucket, lwwBucket, mergeBucket, linearizableBucket} {
		w := &mirrorWriter{run: r, kind: kind, random: r.newRandom()}
		if err := w.createBucket(n); err != nil {
			return err
		}
		writers = append(writers, w)
	}
	time.Sleep(2 * time.Second) // until all nodes know the settings

	for _, w := range writers {
		if err := r.startConsumers(w.kind, ""); err != nil {
			return err
		}
	}
	if err := r.startConsumers(pick(r.s.random, writers...).kind, "1/"); err != nil {
		return err
	}
	for _, w := range writers {
		r.writers.repeat(w.random, 800*time.Millisecond, func(context.Context) { w.write(pick(w.random, r.s.hosts...)) })
	}
	return nil
}

// startConsumers starts a sleeper, a poller and usually a streaming consumer.
func (r *mirrorRun) startConsumers(kind bucketType, prefix string) error {
	first := &mirror{name: "sleeper", http: &http.Client{Transport: r.api.http.Transport}, bucket: string(kind), prefix: prefix, level: "quorum"}
	if r.regional && kind != linearizableBucket {
		first.level = pick(r.s.random, "local", "local", "quorum")
	}
	if err := first.catchUp(r.member); err != nil {
		return err
	}
	r.addSleeper(first)
	r.follow(first.fork("poller"), func(ctx context.Context, m *mirror, h *simHost, _ *rand.Rand) (bool, error) {
		return m.poll(ctx, h)
	})
	if r.s.random.IntN(3) == 0 { // without a stream, nothing closes the logs between polls
		return nil
	}
	r.follow(first.fork("stream"), func(ctx context.Context, m *mirror, h *simHost, random *rand.Rand) (bool, error) {
		return m.stream(ctx, h, pick(random, 300*time.Millisecond, 2*time.Second, 8*time.Second), 1+random.IntN(30))
	})
	return nil
}

// follow keeps reading through random nodes. A local consumer stays in a region for a while.
func (r *mirrorRun) follow(m *mirror, read func(context.Context, *mirror, *simHost, *rand.Rand) (bool, error)) {
	r.followers = append(r.followers, m)
	random := r.newRandom()
	h := pick(random, r.s.hosts...)
	r.consumers.repeat(random, 3*time.Second, func(ctx context.Context) {
		next := pick(random, r.s.hosts...)
		if m.level != "local" || next.region == h.region || random.IntN(5) == 0 {
			h = next
		}
		events := m.events
		caughtUp, err := read(ctx, m, h, random)
		r.s.logEvent("the %v through %s: %d events, caught up: %v, error: %.200v", m, h.name, m.events-events, caughtUp, err)
		if errors.Is(err, errMirrorProtocol) {
			r.mu.Lock()
			r.violations = append(r.violations, err)
			r.mu.Unlock()
		}
		if random.IntN(60) == 0 { // so that tokens from the middle of a fault get old too
			r.addSleeper(m.fork(fmt.Sprint("sleeper since ", r.elapsed(time.Now()))))
		}
	})
}

func (r *mirrorRun) elapsed(at time.Time) time.Duration {
	return at.Sub(r.s.began).Round(time.Millisecond)
}

func (r *mirrorRun) addSleeper(m *mirror) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sleepers = append(r.sleepers, m)
}

// member returns a random member that is running. No fault may be scheduled.
func (r *mirrorRun) member() *simHost {
	return pick(r.s.random, slices.DeleteFunc(r.s.up(), r.s.outside)...)
}

// check ends the writes and then the faults, so that no late write can repair a mirror.
func (r *mirrorRun) check() error {
	r.writers.stop()
	allExpired := time.Now().Add(mirrorMaxTTL)
	r.s.end()
	var err error
	r.s.withClusterLocked(func() { err = r.s.endFaults() }) // healAll takes no lock, and the sampler still runs
	if err != nil {
		return err
	}
	if err := r.s.healAll(); err != nil {
		return err
	}
	time.Sleep(time.Until(allExpired))
	r.s.await("delivered", r.s.hints)
	r.s.await("digests", r.s.replicaDifference)
	r.consumers.stop()
	if err := r.judge(r.followers); err != nil {
		return err
	}
	r.s.checkFinalState()
	if err := r.judge(r.sleepers); err != nil {
		return err
	}
	if r.oracle.allowsAny() {
		r.s.countEvent(mirrorRunsExcusing)
	}
	return errors.Join(r.violations...)
}

func (r *mirrorRun) judge(mirrors []*mirror) error {
	for _, m := range mirrors {
		if err := r.compare(m); err != nil {
			return err
		}
		for range m.events {
			r.s.countEvent(mirrorEvents)
		}
		for _, reset := range m.resets {
			r.s.countEvent(mirrorResets)
			if !r.oracle.allows(reset) {
				r.s.problem("needless reset: the %v got %s from %s at %v; logs that may be lost: %v", m, reset.reason, reset.node, r.elapsed(reset.at), r.oracle)
				break
			}
		}
	}
	return nil
}

// compare lets a mirror catch up, and compares it with a listing. It tries a few times, because a value
// that a wrong clock has stamped may expire in between.
func (r *mirrorRun) compare(m *mirror) error {
	var wrong []string
	for range 5 {
		if err := m.catchUp(r.member); err != nil {
			return err
		}
		want, err := m.list(context.Background(), r.member())
		wrong = []string{fmt.Sprint("the listing has failed: ", err)}
		if err == nil {
			wrong = m.keys.differences(want)
		}
		if len(wrong) == 0 {
			return nil
		}
		time.Sleep(time.Second)
	}
	r.s.problem("wrong mirror: the %v has %d wrong keys after %d resets: %.600s", m, len(wrong), len(m.resets), strings.Join(wrong, "; "))
	return nil
}

// mirrorWriter changes one bucket. It ignores failures, because only the listing says what is right.
type mirrorWriter struct {
	run    *mirrorRun
	kind   bucketType
	random *rand.Rand
	writes int
}

// createBucket writes some keys before it turns the feed on, which must then report their expiry.
func (w *mirrorWriter) createBucket(n int) error {
	model := modelBucket{kind: w.kind, level: "quorum", grouped: w.random.IntN(4) == 0, unindexed: true}
	settings := model.settings()
	settings.N = n
	if err := w.run.s.setBucket("n1", string(w.kind), settings); err != nil {
		return err
	}
	for range 8 {
		w.write(w.run.s.hosts[0])
	}
	settings.KeepChanges = mirrorRetention.String()
	return w.run.s.setBucket("n1", string(w.kind), settings)
}

// write sends a single write, a batch or a transaction. Most go to a window of keys that moves on, so that
// every phase of a run makes the last change of some keys.
func (w *mirrorWriter) write(h *simHost) {
	w.writes++
	first := w.writes + w.random.IntN(3)
	if w.random.IntN(5) == 0 {
		first = w.random.IntN(w.writes)
	}
	var batch []string
	var txn []api.TxnOperation
	for i := range pick(w.random, 1, 1, 3) {
		o := w.operation(first + i)
		txn = append(txn, o)
		batch = append(batch, string(api.AppendOperation(nil, &api.Operation{
			Key: o.Key, Patch: o.Action == api.TxnPatch, Delete: o.Action == api.TxnDelete, Value: o.Value, TTL: o.TTL, Context: o.Context,
		})))
	}

	switch {
	case len(txn) == 1:
		w.sendSingle(h, txn[0])
	case w.kind == linearizableBucket && w.random.IntN(3) > 0:
		w.send(h, "transactions", http.MethodPost, "txn?timeout=1s", string(api.AppendTxn(nil, txn)))
	default:
		w.send(h, "batches", http.MethodPost, fmt.Sprintf("kv/%s?%s", w.kind, w.query()), "["+strings.Join(batch, ",")+"]")
	}
}

func (w *mirrorWriter) operation(key int) api.TxnOperation {
	o := api.TxnOperation{Action: api.TxnDelete, Bucket: string(w.kind), Key: api.Key(fmt.Sprintf("%d/%d", key%3, key))}
	if w.random.IntN(5) == 0 {
		return o
	}
	o.Action = api.TxnPut
	o.Value = api.Value{Data: fmt.Appendf(nil, `{"f%d":%d}`, w.writes%3, w.writes), ContentType: "application/json"}
	o.TTL = pick(w.random, "", "", "", "", "1s", "4s", mirrorMaxTTL.String())
	switch w.kind {
	case siblingsBucket:
		o.Context = pick(w.random, "", api.NoContext, api.NoContext) // adds a sibling with its own TTL
	case mergeBucket, linearizableBucket:
		o.Action = pick(w.random, api.TxnPut, api.TxnPatch)
	}
	return o
}

// query never has dw=0, because the feed does not retract a write that a power loss undoes everywhere.
func (w *mirrorWriter) query() string {
	if w.kind == linearizableBucket {
		return "timeout=1s"
	}
	level := pick(w.random, "one", "local", "quorum")
	return fmt.Sprintf("timeout=1s&w=%s&dw=%s&sloppy=%v", level, level, w.random.IntN(3) > 0)
}

func (w *mirrorWriter) sendSingle(h *simHost, o api.TxnOperation) {
	path := fmt.Sprintf("kv/%s/%s?%s", w.kind, o.Key, w.query())
	if o.TTL != "" {
		path += "&ttl=" + o.TTL
	}
	if o.Context != "" {
		path += "&context=" + o.Context
	}
	response := w.send(h, "single writes", strings.ToUpper(string(o.Action)), path, string(o.Value.Data))
	var written api.Object
	if response.Status != http.StatusOK || json.Unmarshal([]byte(response.Body), &written) != nil {
		return
	}
	if written.Receipt.Fallbacks > 0 && written.Receipt.Fallbacks == written.Receipt.Acked {
		w.run.s.countEvent(ownerlessWrites)
	}
}

// send counts a successful request as an event of the given kind.
func (w *mirrorWriter) send(h *simHost, kind, method, path, body string) apiResponse {
	response := w.run.api.call(h.name, method, path, body, "Content-Type", "application/json")
	w.run.s.logEvent("%s: %s %s %s: %s", h.name, method, path, body, response.summary())
	if response.Status == http.StatusOK {
		w.run.s.countEvent(kind)
	}
	return response
}

// mirrorOracle decides from the injected faults whether a reset was allowed. It never asks the feed.
type mirrorOracle struct {
	s       *simulation
	sampler mirrorGroup

	// These belong to the sampler.
	first, layout *ring.Layout
	departed      map[ring.NodeID]mirrorLog // the log with which a node has last left the ring

	mu          sync.Mutex
	replicas    int // n, or the size of the smallest region so far if that is less
	rejoins     map[ring.NodeID]int
	lost        map[mirrorLog]string // why a node's log may count as lost
	hasGap      map[mirrorLog]bool   // lost by a fault of its node, and not only by a departure
	tooManyLost time.Time            // when that became a majority of the replicas
	failedOver  time.Time
	regionLeft  time.Time // that may reset a local consumer which has visited the region
}

// mirrorLog names a log. The feed counts each removal that a consumer has not seen, so a node that rejoins
// has another log to lose.
type mirrorLog struct {
	node    ring.NodeID
	rejoins int
}

func (o *mirrorOracle) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return fmt.Sprintf("%q", slices.Sorted(maps.Values(o.lost)))
}

func (o *mirrorOracle) loseCurrent(id ring.NodeID, why string) {
	o.mu.Lock()
	log := mirrorLog{id, o.rejoins[id]}
	o.hasGap[log] = true
	o.mu.Unlock()
	o.lose(log, why)
}

// loseRejoined counts the log of a member that has left and rejoined. A consumer that has slept through
// that cannot tell whether a gap in the log is from before or after, so it counts both.
func (o *mirrorOracle) loseRejoined(log mirrorLog, name string) {
	o.lose(log, name+" has left and rejoined")
	o.mu.Lock()
	hasGap := o.hasGap[log]
	o.mu.Unlock()
	if hasGap {
		o.lose(mirrorLog{log.node, log.rejoins + 1}, name+" has rejoined with a gap in its log")
	}
}

func (o *mirrorOracle) lose(log mirrorLog, why string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if log.node != "" && o.lost[log] == "" {
		o.lost[log] = why
		o.s.logEvent("a log may be lost: %s", why)
	}
	if len(o.lost) > o.replicas/2 && o.tooManyLost.IsZero() {
		o.tooManyLost = time.Now()
	}
}

func (o *mirrorOracle) allowsAny() bool {
	return o.allows(mirrorReset{at: time.Now(), reason: api.ResetChangesLost, level: "local"})
}

func (o *mirrorOracle) allows(reset mirrorReset) bool {
	const samplingDelay = time.Second
	precedes := func(cause time.Time) bool { return !cause.IsZero() && cause.Before(reset.at.Add(samplingDelay)) }
	o.mu.Lock()
	defer o.mu.Unlock()
	blamesLogs := reset.reason == api.ResetChangesLost || reset.reason == api.ResetChangesTrimmed
	if reset.level == "local" && reset.reason == api.ResetChangesLost && precedes(o.regionLeft) {
		return true
	}
	return precedes(o.failedOver) || blamesLogs && precedes(o.tooManyLost)
}

// observeCommand is called before each command of the script.
func (o *mirrorOracle) observeCommand(name string, args []string) {
	switch name {
	case "failover":
		o.mu.Lock()
		defer o.mu.Unlock()
		o.failedOver = time.Now()
	case "lose", "wipe", "restore", "rollback", "rsync", "rot", "full", "abandon":
		o.s.withClusterLocked(func() {
			for _, h := range o.s.present() {
				if slices.Contains(args, h.name) || slices.Contains(args, h.region) {
					o.loseCurrent(h.id, name+" "+h.name)
				}
			}
		})
	}
}

// sample looks for former members whose logs a consumer may be unable to read. No fault may start or end
// meanwhile.
func (o *mirrorOracle) sample() {
	if newest := o.s.newestRing(); newest != nil && newest.Version() > o.layout.Version() {
		o.followRing(newest)
	}
	for id, log := range o.departed {
		switch name := o.s.nameOf(id); {
		case o.layout.WillBeMember(id):
			o.loseRejoined(log, name)
		case !o.first.IsMember(id), log.rejoins > 0:
			o.lose(log, name+" has joined and left")
		case !o.isAliveForAll(id):
			o.lose(log, name+" was removed and is unreachable")
		}
	}
}

func (o *mirrorOracle) followRing(next *ring.Layout) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, member := range o.layout.Members() {
		if !next.IsMember(member.ID) {
			o.departed[member.ID] = mirrorLog{member.ID, o.rejoins[member.ID]}
		}
	}
	for _, member := range next.Members() {
		_, size := next.CountInRegion(next.RegionOf(member.ID), func(ring.NodeID) bool { return true })
		o.replicas = min(o.replicas, size)
		if _, hasLeft := o.departed[member.ID]; hasLeft && !o.layout.IsMember(member.ID) {
			o.rejoins[member.ID]++
		}
	}
	for _, region := range o.layout.Regions() {
		stays := slices.ContainsFunc(next.Regions(), func(r ring.Region) bool { return r.Name == region.Name })
		if !stays && o.regionLeft.IsZero() {
			o.regionLeft = time.Now()
		}
	}
	o.layout = next
}

func (o *mirrorOracle) isAliveForAll(id ring.NodeID) bool {
	isRunning := false
	for _, h := range o.s.hosts {
		n := h.running()
		if n == nil {
			continue
		}
		if !n.members.Alive(id) {
			return false
		}
		isRunning = isRunning || h.id == id
	}
	return isRunning
}

// clockObserver returns a simulation.configureNode that notices when the time of a store steps back, or
// is so far ahead that it trims its log. Most wrong wall clocks do neither, thanks to the cluster time.
func (o *mirrorOracle) clockObserver() func(*Config) {
	latest := map[ring.NodeID]*atomic.Int64{} // survives restarts
	return func(config *Config) {
		h, _ := o.s.host(config.Name)
		id := h.id
		if latest[id] == nil {
			latest[id] = new(atomic.Int64)
		}
		previous := latest[id]
		adjust := config.machine.adjust
		config.machine.adjust = func(part any) {
			adjust(part)
			c, isStore := part.(*storage.Config)
			if !isStore {
				return
			}
			now := c.Now
			c.Now = func() time.Time {
				t := now()
				if previous.Swap(t.UnixNano()) > t.UnixNano() || time.Until(t) > mirrorRetention {
					o.loseCurrent(id, "the time of "+h.name+" has jumped")
				}
				return t
			}
		}
	}
}
