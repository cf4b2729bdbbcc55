package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cluster/backup/store"
	"github.com/rondodb/rondo/cluster/jobs"
	"github.com/rondodb/rondo/cmd/rondo/cli/shell"
	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/memnet"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/storage/fields"
)

// TestReferenceModel sends random sequential requests at quorum through random nodes, while one
// node lags, restarts, has a wrong clock, loses its leadership or is removed. Some seeds have two
// regions, and some of those use the level local within one of them. Every response must match the
// model in model_reference_test.go. Add new features of the data API to both files. The requests to
// a DynamoDB table, and their model, are in model_tables_test.go. Transactions are in model_txn_test.go,
// restores under traffic in model_restore_test.go, and oversized keys in model_oversized_test.go.
// The consumers of the change feed are in model_feed_test.go, filters in model_filter_test.go, and
// history in model_past_test.go.
func TestReferenceModel(t *testing.T) {
	startSignalHandling()
	first := *firstSeed
	count := cmp.Or(*seedCount, effort.PickNightly(effort.Pick[uint64](8, 40), 2000))
	if *singleSeed != 0 {
		first, count = *singleSeed, 1
	}
	for seed := first; seed < first+count; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			if seed%5 != 1 {
				race.SkipSlow(t)
			}
			t.Parallel()
			simulated(t, func(t *testing.T, s *simulation) {
				newModelRun(t, s, seed).run()
				if !slices.ContainsFunc(s.up(), func(h *simHost) bool { return h.running().api.PipelinedRequests() > 0 }) {
					t.Error("pipelined requests: got 0, want at least 1")
				}
			})
		})
	}
}

const (
	modelRequests = 150
	// modelMargin is the minimum time between a request and any expiry, so that the response is
	// deterministic.
	modelMargin = 2 * time.Second
)

// modelFault is the fault that one node has during a run.
type modelFault int

const (
	replicaLags modelFault = iota
	replicaRestarts
	clockIsOff      // by seconds
	clockIsFarOff   // by an hour, which must have no effect
	leaderIsDeposed // in the middle of a write
	memberIsRemoved // with writes that only it has; by an operator, or automatically
	majorityIsLost  // after all replicas have all writes; the cluster is rebuilt
	ownersAreCutOff // only in TestFallbacksMatchModel
)

// modelFaults has the fault of each seed, modulo its length.
var modelFaults = []modelFault{replicaLags, replicaRestarts, clockIsOff, clockIsFarOff, replicaLags, replicaRestarts, leaderIsDeposed, memberIsRemoved}

// faultOf returns the fault of a seed. Two of every 40 seeds lose a majority.
func faultOf(seed uint64) modelFault {
	if seed%40 == 12 || seed%40 == 36 {
		return majorityIsLost
	}
	return modelFaults[seed%uint64(len(modelFaults))]
}

// modelRegions is the region layout of a run.
type modelRegions int

const (
	oneRegion modelRegions = iota
	twoPrimaries
	primaryAndReplica
	localInOneOfTwo // two primary regions; all requests go to one of them, at the level local
)

// regionsOf returns the regions of a seed. Of every 40 seeds, six have two primary regions and three
// a read replica. The faults that need a ring of a certain size always have one region.
func regionsOf(seed uint64) modelRegions {
	switch seed % 40 {
	case 17, 18, 20:
		return localInOneOfTwo
	case 25, 26, 28:
		return twoPrimaries
	case 32, 33, 35:
		return primaryAndReplica
	}
	return oneRegion
}

// modelRun is one seed of TestReferenceModel.
type modelRun struct {
	t          *testing.T
	s          *simulation
	seed       uint64
	random     *rand.Rand
	filters    *rand.Rand // takes the place of random during checkFilters
	fault      modelFault
	regions    modelRegions
	autoRemove bool // for memberIsRemoved: no operator acts, and the member rejoins
	faulty     *simHost
	skew       time.Duration // of the faulty node's clock
	clients    map[*simHost]*client.Client
	buckets    []*modelBucket
	table      *tableRun
	mirrors    []*modelMirror
	through    []*simHost  // the nodes that receive requests, while they are up
	noMajority atomic.Bool // watchers get errors meanwhile

	turn       uint64 // counts the calls of expectWrite
	step       step
	reads      map[modelName][]modelRead
	revision   map[modelName]uint64 // the highest that a write has returned
	replays    []modelReplay
	txnReplays []modelTxnReplay
	history    []string
}

type modelName struct {
	bucket bucketType
	key    string
}

// modelRead is the context that a read has returned.
type modelRead struct {
	token string
	seen  step
}

// modelReplay is a request with an idempotency key, and its first response.
type modelReplay struct {
	request client.Request
	answer  api.Object
}

func newModelRun(t *testing.T, s *simulation, seed uint64) *modelRun {
	return &modelRun{
		t:          t,
		s:          s,
		seed:       seed,
		random:     rand.New(rand.NewPCG(seed, 0)),
		filters:    rand.New(rand.NewPCG(seed, 1)),
		fault:      faultOf(seed),
		regions:    regionsOf(seed),
		autoRemove: seed%16 == 7,
		clients:    map[*simHost]*client.Client{},
		reads:      map[modelName][]modelRead{},
		revision:   map[modelName]uint64{},
	}
}

func (r *modelRun) run() {
	r.startCluster()
	r.createTable()
	watched := pick(r.random, r.buckets...)
	checkWatcher := r.watch(watched)
	for _, bucket := range r.buckets {
		r.startMirrors(bucket)
	}
	r.startFault()
	for i := range modelRequests {
		switch {
		case r.fault == replicaRestarts && i%25 == 10:
			r.stopOrStart()
		case r.fault == leaderIsDeposed && i%50 == 10:
			r.deposeLeader()
		case r.fault == memberIsRemoved && i == modelRequests/2:
			r.removeMember()
		case r.fault == majorityIsLost && i == modelRequests/2:
			r.loseMajority()
		}
		if r.random.IntN(50) == 0 {
			time.Sleep(5 * time.Second) // values expire, and tombstones are collected
		}
		r.useTable(i)
		// Half of the requests go to one key, which changes now and then.
		bucket := r.buckets[i/10%len(r.buckets)]
		key := modelKeys[i/10%len(modelKeys)]
		if r.random.IntN(2) == 0 {
			bucket = pick(r.random, r.buckets...)
			key = pick(r.random, modelKeys...)
		}
		r.avoidExpiry(bucket, modelMargin)
		r.request(bucket, key)
		r.checkFilters(bucket, key)
		r.pollMirrors(bucket)
		if i%50 == 49 {
			r.checkMirrors()
		}
	}
	for _, bucket := range r.buckets {
		r.avoidExpiry(bucket, modelMargin)
		r.checkPage(bucket, url.Values{}, bucket.list("", time.Now()), false)
	}
	r.table.checkScan()
	if r.fault == replicaRestarts {
		r.checkExpiryMarkers()
	}
	checkWatcher()
	r.checkMirrors()
	r.checkTransfers()
	r.checkRestoresUnderTraffic(5)
	r.checkMirrors()
	r.checkDrop(watched)
	r.checkMirrors()
	buckets := r.buckets // checkTransactions replaces them
	r.checkTransactions()
	r.checkMirrors()
	for _, bucket := range buckets {
		r.checkAbsoluteExpiry(bucket)
	}
	r.checkMirrors()
	r.checkPast(buckets[r.seed%4])
}

// checkExpiryMarkers lets values expire while a member is down, and then uses their keys. The member stays
// down, so the checks of watches, backups and restores that follow meet markers too.
func (r *modelRun) checkExpiryMarkers() {
	if r.faulty.node != nil {
		r.stopOrStart()
	}
	keys := modelKeys[:3]
	for _, bucket := range r.buckets {
		for _, key := range keys {
			r.avoidExpiry(bucket, modelMargin)
			r.sendWrite(bucket, key, modelWrite{method: http.MethodPut, value: modelValue{data: `{"tag":"old"}`, contentType: "application/json"}, ttl: "10s"}, "")
			r.get(bucket, key) // for its context
		}
	}
	time.Sleep(22 * time.Second)

	for _, bucket := range r.buckets {
		if stored := r.s.storedValues(r.t, string(bucket.kind), keys[0]); stored > 0 && bucket.kind != mergeBucket {
			r.failf("%s/%q: %d expired values are still stored, want 0", bucket.kind, keys[0], stored)
		}
		r.checkPage(bucket, url.Values{}, bucket.list("", time.Now()), false)
		r.find(bucket)
		for _, key := range keys[1:] {
			r.avoidExpiry(bucket, modelMargin)
			r.write(bucket, key)
			r.get(bucket, key)
		}
	}
}

// checkAbsoluteExpiry mixes PUTs that have the parameter expires with other writes of one key. The times
// are in the past or in the future on every node's clock.
func (r *modelRun) checkAbsoluteExpiry(bucket *modelBucket) {
	const writes = 8
	key := pick(r.random, modelKeys...)
	for range writes {
		r.avoidExpiry(bucket, modelMargin)
		w, token := r.randomWrite(bucket, key)
		w.ttl = ""
		if w.method == http.MethodPut {
			w.expires = time.Now().Add(pick[time.Duration](r.random, -2, 2, 3) * time.Hour)
		}
		r.sendWrite(bucket, key, w, token)
		r.get(bucket, key)
	}
	r.avoidExpiry(bucket, modelMargin)
	r.checkPage(bucket, url.Values{}, bucket.list("", time.Now()), false)
	r.find(bucket)
}

// createTable creates the table. It has its own random numbers, so that changes to its requests do not
// affect what a seed does to the buckets.
func (r *modelRun) createTable() {
	r.table = newTableRun(apiOf(r.t, r.s), rand.New(rand.NewPCG(r.seed, 1)))
	r.table.notef = r.notef
	r.table.failf = r.failf
	r.table.nodes = func() (names []string) {
		for _, h := range r.s.up() {
			if slices.Contains(r.through, h) {
				names = append(names, h.name)
			}
		}
		return names
	}
}

// useTable does what precedes request i to the buckets. A node that restarts misses the expiry of items
// and the deletion of the table, and returns with what it had.
func (r *modelRun) useTable(i int) {
	switch {
	case i == 70, i == 100:
		r.table.toggleTTL()
	case i == 112:
		r.table.recreate()
	case i%3 == 0:
		r.table.request()
	}
}

// checkDrop drops a bucket under a watcher, and creates it again with other key groups. A node that
// restarts is down meanwhile, and returns with the old keys.
func (r *modelRun) checkDrop(bucket *modelBucket) {
	const requestsAfterDrop = 12
	name := string(bucket.kind)
	checkWatcher := r.watch(bucket)
	r.avoidExpiry(bucket, modelMargin)
	r.sendWrite(bucket, modelKeys[0], modelWrite{method: http.MethodPut, value: modelValue{data: `{"tag":"old"}`, contentType: "application/json"}}, "")
	time.Sleep(time.Second) // until the watcher and all replicas have it
	if r.fault == replicaRestarts && r.faulty.node != nil {
		r.stopOrStart()
	}

	drop := client.Request{Method: http.MethodDelete, Path: "/v1/buckets/" + name, Query: url.Values{"drop": {"true"}}}
	if status := r.send(drop, nil); status != http.StatusOK {
		r.failf("drop: status %d", status)
	}
	clear(bucket.keys)
	r.expectMirrorReset(api.ResetBucketChanged, bucket)
	maps.DeleteFunc(r.reads, func(key modelName, _ []modelRead) bool { return key.bucket == bucket.kind })
	maps.DeleteFunc(r.revision, func(key modelName, _ uint64) bool { return key.bucket == bucket.kind })
	r.replays = nil // idempotency keys are stored with their keys
	r.checkPage(bucket, url.Values{}, nil, false)

	bucket.grouped = !bucket.grouped
	if err := r.s.setBucket("n1", name, bucket.settings()); err != nil {
		r.failf("create %s again: %v", name, err)
	}
	if r.fault == replicaRestarts {
		r.stopOrStart()
	}
	time.Sleep(2 * time.Second) // until all nodes know the settings

	for range requestsAfterDrop {
		r.avoidExpiry(bucket, modelMargin)
		r.request(bucket, pick(r.random, modelKeys[1:]...))
	}
	r.avoidExpiry(bucket, modelMargin)
	r.checkPage(bucket, url.Values{}, bucket.list("", time.Now()), false)
	r.find(bucket)
	checkWatcher()
}

// checkTransfers moves all data into a cluster of another size, once by backup and restore, and once by
// export and import. Both results must equal the model.
func (r *modelRun) checkTransfers() {
	target := startTarget(r.t, r.s, pick(r.random, 1, 2), func(s *simulation) { s.configureJobs = r.s.configureJobs })
	name, _ := r.node()
	source, _ := r.s.host(name)
	run := func(s *simulation, h *simHost, args ...string) {
		out, code := runTransfer(s, h, args...)
		r.notef("rondo %s: %s", strings.Join(args, " "), out)
		if code != shell.ExitOK {
			r.failf("rondo %s: exit %d: %s", strings.Join(args, " "), code, out)
		}
	}

	r.avoidAllExpiry()
	place := "file://" + filepath.ToSlash(filepath.Join(r.s.dir, "backup"))
	backup := []string{"backup", place}
	restore := []string{"restore", place}
	switch r.random.IntN(3) {
	case 0:
		backup = []string{"job", "backup"}
		restore = []string{"job", "restore", "latest"}
		if r.fault == clockIsFarOff && source == r.faulty { // it is not ready, so it starts no job
			source = r.through[slices.IndexFunc(r.through, func(h *simHost) bool { return h != r.faulty })]
		}
	case 1:
		publicKey, identityFile := newBackupKey(r.t)
		backup = append(backup, "--encrypt-to", publicKey)
		restore = append(restore, "--identity", identityFile)
	}
	run(r.s, source, backup...)
	run(target, target.hosts[0], restore...)
	c, err := target.client("n1")
	require.NoError(r.t, err)
	defer c.Close()
	for _, bucket := range r.buckets {
		restored := string(bucket.kind)
		r.checkTransferred(c, restored, bucket)

		imported := "imported-" + restored
		require.NoError(r.t, target.setBucket("n1", imported, bucket.settings()))
		r.avoidExpiry(bucket, modelMargin)
		if len(bucket.list("", time.Now())) == 0 { // export refuses an empty bucket
			continue
		}
		file := filepath.Join(r.s.dir, imported)
		run(r.s, source, "export", restored, file)
		lines := apiOf(r.t, r.s).ok(source.name, http.MethodGet, "export/"+restored, "").Body
		run(target, target.hosts[0], "import", imported, file)
		r.checkTransferred(c, imported, bucket)

		streamed := "streamed-" + restored
		require.NoError(r.t, target.setBucket("n1", streamed, bucket.settings()))
		apiOf(r.t, target).ok("n1", http.MethodPost, "import/"+streamed, lines)
		r.checkTransferred(c, streamed, bucket)
	}
	r.table.checkTransfers(target)
}

// avoidAllExpiry is avoidExpiry for all buckets at once.
func (r *modelRun) avoidAllExpiry() {
	for began := (time.Time{}); !time.Now().Equal(began); {
		began = time.Now()
		for _, bucket := range r.buckets {
			r.avoidExpiry(bucket, modelMargin)
		}
	}
}

// checkTransferred compares a bucket of another cluster with the model.
func (r *modelRun) checkTransferred(c *client.Client, name string, bucket *modelBucket) {
	r.avoidExpiry(bucket, modelMargin)
	r.notef("%s of the other cluster is compared", name)
	for object, err := range c.GetAll(context.Background(), name, modelKeys) {
		if err != nil {
			r.failf("%v", err)
		}
		key := string(object.Key)
		r.checkValues(bucket, key, object.Values)
		if len(object.Values) > 0 && object.Values[0].Revision() < r.revision[modelName{bucket.kind, key}] {
			r.failf("%s/%q has gone back to revision %s", name, key, object.Values[0].Version)
		}
	}
	for _, index := range bucket.indexes() {
		var got []string
		for object, err := range c.Find(context.Background(), name, client.Query{By: index}) {
			if err != nil {
				r.failf("%v", err)
			}
			got = append(got, string(object.Key))
		}
		if want := bucket.find(url.Values{"by": {index}}, time.Now()); !slices.Equal(got, want) {
			r.failf("index %s of %s has %q, want %q", index, name, got, want)
		}
	}
}

func (r *modelRun) request(bucket *modelBucket, key string) {
	switch choice := r.random.IntN(100); {
	case choice < 50:
		r.write(bucket, key)
	case choice < 72:
		r.get(bucket, key)
	case choice < 82:
		r.batch(bucket)
	case choice < 88:
		r.list(bucket)
	case choice < 95:
		r.find(bucket)
	case choice < 98:
		r.replay()
	default:
		r.deletePrefix(bucket, pick(r.random, modelPrefixes...))
	}
}

func (r *modelRun) failf(format string, args ...any) {
	r.t.Helper()
	r.t.Fatalf("%.2000s\n\nthe requests before it:\n%s", fmt.Sprintf(format, args...), strings.Join(r.history, "\n"))
}

func (r *modelRun) notef(format string, args ...any) {
	r.history = append(r.history, fmt.Sprintf("%8.3fs %.300s", time.Since(r.s.began).Seconds(), fmt.Sprintf(format, args...)))
	r.s.logEvent(format, args...)
}

func (r *modelRun) do(line string) {
	r.notef("%s", line)
	if out, err := r.s.run(line); err != nil {
		r.failf("%s: %s %v", line, out, err)
	}
}

func (r *modelRun) startCluster() {
	if r.fault == replicaRestarts && r.random.IntN(2) == 0 {
		r.do("set hints=off") // the replica stays stale for longer
	}
	nodes := pick(r.random, 3, 3, 4) // with four, some requests are forwarded
	switch r.fault {
	case leaderIsDeposed:
		nodes = 3
	case memberIsRemoved:
		nodes = 4
	case ownersAreCutOff:
		nodes = 5
	}
	if r.autoRemove {
		r.do("set auto-remove=20s")
	}
	r.s.configureJobs = func(c *jobs.Config) { c.Store = store.Dir(filepath.Join(r.s.dir, "backup")) }
	if r.regions == oneRegion {
		r.do(fmt.Sprint("cluster ", nodes))
	} else {
		r.do(fmt.Sprintf("regions eu=%d us=3", nodes))
	}
	if r.regions == primaryAndReplica {
		r.do("region set us replica")
		if wrong := r.s.awaitRing(nil, settleTime, nil); wrong != "" || !r.s.newestRing().Regions()[1].ReadReplica {
			r.failf("us has not become a read replica: %s", wrong)
		}
	}
	for _, h := range r.s.hosts {
		c, err := client.New(client.Config{Nodes: []string{h.ip}, Dial: r.s.dialFromClients})
		require.NoError(r.t, err)
		r.s.onClose = append(r.s.onClose, c.Close)
		r.clients[h] = c
	}
	r.through = r.s.hosts
	if r.regions == localInOneOfTwo {
		r.through = pick(r.random, r.s.hosts[:nodes], r.s.hosts[nodes:])
	}
	r.faulty = pick(r.random, r.through[1:]...)
	for _, kind := range []bucketType{siblingsBucket, lwwBucket, mergeBucket, linearizableBucket} {
		bucket := &modelBucket{kind: kind, grouped: r.random.IntN(2) == 0 || r.fault == leaderIsDeposed, keys: map[string]*modelKey{}}
		if r.fault == ownersAreCutOff {
			bucket.grouped = false // cutOffOwners hashes the whole key
		}
		bucket.keepsChanges = modelKeepsChanges(r.seed)
		bucket.level = "quorum"
		if r.regions == localInOneOfTwo && kind != linearizableBucket {
			bucket.level = "local"
		}
		require.NoError(r.t, r.s.setBucket("n1", string(kind), bucket.settings()))
		r.buckets = append(r.buckets, bucket)
	}
	time.Sleep(2 * time.Second) // until all nodes know the settings
}

func (b *modelBucket) settings() api.Bucket {
	settings := api.DefaultBucket
	settings.R = api.Level(b.level)
	settings.W = api.Level(b.level)
	settings.DW = api.Level(b.level)
	settings.Index = b.indexes()
	if b.keepsChanges {
		settings.KeepChanges = mirrorRetention.String()
	}
	if b.keepsHistory {
		settings.KeepHistory = "24h"
	}
	if b.grouped {
		settings.Group = "/"
	}
	if b.isLinearizable() {
		settings.Consistency = "linearizable"
	} else {
		settings.Resolve = string(b.kind)
	}
	return settings
}

func (b *modelBucket) indexes() []string {
	if b.unindexed {
		return nil
	}
	if b.kind == mergeBucket {
		return []string{"tag", "score", "address.city"}
	}
	return []string{"tag", "score", "address.city", "tag,address.city,score"}
}

func (r *modelRun) startFault() {
	switch r.fault {
	case replicaLags:
		r.s.delayPeers(r.faulty.name, pick[time.Duration](r.random, 2, 5, 20)*time.Millisecond)
		r.notef("%s lags", r.faulty.name)
		return
	case replicaRestarts, leaderIsDeposed, memberIsRemoved, majorityIsLost:
		return
	case clockIsOff:
		r.skew = pick[time.Duration](r.random, -2, 2) * time.Second
	case clockIsFarOff:
		r.do(fmt.Sprintf("clock %s %+dh", r.faulty.name, pick(r.random, -1, 1)))
		return
	}
	r.s.delayPeers(r.faulty.name, 2*time.Millisecond)
	r.do(fmt.Sprintf("clock %s %+ds", r.faulty.name, int(r.skew.Seconds())))
}

// stopOrStart stops the faulty node, or starts it and returns as soon as it is ready.
func (r *modelRun) stopOrStart() {
	if r.faulty.node != nil {
		r.do(pick(r.random, "drain ", "crash ") + r.faulty.name)
		time.Sleep(10 * time.Millisecond) // a write on a breaking connection would have an unknown outcome
		if r.regions != oneRegion {
			time.Sleep(simRegionDelay)
		}
		return
	}
	r.do("start " + r.faulty.name)
	if err := r.s.awaitReady(time.Minute); err != nil {
		r.failf("%v", err)
	}
}

func (r *modelRun) bucket(kind bucketType) *modelBucket {
	return r.buckets[slices.IndexFunc(r.buckets, func(b *modelBucket) bool { return b.kind == kind })]
}

// deposeLeader sends sequential writes through the leader of a key, while a second node considers
// that leader slow and makes the third take over. The delays are tuned so that a proposal is often
// chosen even though the leader first receives a rejection.
func (r *modelRun) deposeLeader() {
	bucket := r.bucket(linearizableBucket)
	// Deleting a missing key is a write to the same group that does not affect the model.
	nothing := client.Request{Method: http.MethodDelete, Path: keyPath(bucket, "a/nothing")}
	var answer api.Object
	if status := r.send(nothing, &answer); status != http.StatusOK {
		r.failf("status %d", status)
	}
	leader, _ := r.s.host(answer.Receipt.Coordinator)
	distant := pick(r.random, slices.DeleteFunc(slices.Clone(r.s.hosts), func(h *simHost) bool { return h == leader })...)
	r.notef("%s is far from the leader %s", distant.name, leader.name)
	r.s.withClusterLocked(func() {
		r.s.breakLinks(0, func(from, to string, rule *memnet.Rule) {
			switch {
			case from == distant.name && to == leader.name:
				rule.Delay += 300 * time.Millisecond
			case from == leader.name && to != distant.name && to != "":
				rule.Delay += 40 * time.Millisecond
			}
		})
	})

	var other sync.WaitGroup
	defer other.Wait()
	r.avoidExpiry(bucket, 2*modelMargin)
	other.Go(func() {
		for range 3 { // the first ones show that the leader is slow
			_ = r.clients[distant].Do(context.Background(), nothing, nil)
		}
	})
	r.through = []*simHost{leader}
	var token string
	w := modelWrite{method: http.MethodPut}
	for end := time.Now().Add(time.Second); time.Now().Before(end); {
		w.value = randomValue(r.random, w.method)
		if _, status := bucket.evaluate(&modelKey{}, blindPut(w.value.data), r.step, time.Time{}); status != http.StatusOK {
			continue // a refusal after an unanswered attempt has an unknown outcome
		}
		token = r.sendWrite(bucket, modelKeys[0], w, token)
		w = withContext(w, r.step)
	}
	r.through = r.s.hosts
	r.do("heal")
}

// removeMember partitions a member away and patches documents on it with w=1. The other nodes
// delete these documents, remove the member and garbage collect the tombstones. Then the partition
// heals. Deleted data must stay deleted, and the acknowledged patches must be in the recovered
// bucket.
func (r *modelRun) removeMember() {
	bucket := r.bucket(mergeBucket)
	r.through = slices.DeleteFunc(slices.Clone(r.s.hosts), func(h *simHost) bool { return h == r.faulty })
	for _, key := range modelKeys {
		r.sendWrite(bucket, key, modelWrite{method: http.MethodPut, value: modelValue{data: `{"old":1}`, contentType: "application/json"}}, "")
	}
	time.Sleep(time.Second) // until the member has these documents too
	r.do(fmt.Sprint("split ", r.faulty.name, " / ", r.through[0].name, " ", r.through[1].name, " ", r.through[2].name))
	r.do("wait 15s")
	r.deletePrefix(bucket, "")
	if r.autoRemove {
		r.do("wait 15s")
	} else {
		r.do(fmt.Sprint("remove ", r.faulty.name, " via n1"))
	}
	r.do("wait 20s")
	if !r.s.outside(r.faulty) {
		r.failf("%s was not removed", r.faulty.name)
	}
	var patched []string
	for _, key := range modelKeys {
		// This fails for keys that the member does not own.
		_, err := r.clients[r.faulty].With(client.Options{W: "1"}).Patch(context.Background(), string(bucket.kind), key, []byte(`{"new":1}`))
		if err == nil {
			patched = append(patched, key)
		}
	}
	r.do("heal")
	r.do("wait 30s")
	if r.autoRemove {
		if wrong := r.s.awaitRing([]string{"n1", "n2", "n3", "n4"}, settleTime, nil); wrong != "" {
			r.failf("%s has not rejoined: %s", r.faulty.name, wrong)
		}
		r.through = r.s.hosts
	}
	r.checkPage(bucket, url.Values{}, nil, false)
	for _, key := range patched {
		recovered, err := r.clients[r.through[0]].Get(context.Background(), string(bucket.kind)+api.RecoveredSuffix, key)
		if err != nil {
			r.failf("read the recovered patch of %q: %v", key, err)
		}
		if len(recovered.Values) != 1 {
			r.failf("%q has %d recovered values, want 1", key, len(recovered.Values))
		}
	}
}

// loseMajority wipes two of the three or four nodes, and rebuilds the cluster.
func (r *modelRun) loseMajority() {
	r.do("wait 1s") // until all replicas have all writes
	r.noMajority.Store(true)
	defer r.noMajority.Store(false)
	r.do("wipe n2 n3")
	r.do("wait 25s")
	apiOf(r.t, r.s).rebuild("n2")
	r.expectMirrorReset(api.ResetChangesLost, r.buckets...)
	r.do("wait 5s") // until the watcher has reconnected
}

// avoidExpiry waits until no value in the bucket expires within margin of now, on any node's clock.
// Close to an expiry, the API allows either response.
func (r *modelRun) avoidExpiry(bucket *modelBucket, margin time.Duration) {
	margin += r.skew.Abs()
	for waited := true; waited; {
		waited = false
		for _, k := range bucket.keys {
			for _, v := range k.versions {
				if !v.expires.IsZero() && time.Until(v.expires).Abs() < margin {
					time.Sleep(time.Until(v.expires) + margin)
					waited = true
				}
			}
		}
	}
}

// node returns a client of a random node that is up.
func (r *modelRun) node() (string, *client.Client) {
	h := pick(r.random, slices.DeleteFunc(r.s.up(), func(h *simHost) bool { return !slices.Contains(r.through, h) })...)
	return h.name, r.clients[h]
}

// send sends a request and returns its status. It decodes the response only for 200 and 404.
func (r *modelRun) send(request client.Request, answer api.Response) int {
	name, c := r.node()
	err := c.Do(context.Background(), request, answer)
	r.notef("%s: %s %s?%s %v %.100q: %v", name, cmp.Or(request.Method, http.MethodGet), request.Path, request.Query.Encode(), request.Header, request.Body, cmp.Or[any](err, "ok"))
	var e *client.Error
	if errors.As(err, &e) {
		if e.Status == http.StatusRequestEntityTooLarge && e.Outcome != api.NotApplied {
			r.failf("%v: the outcome is %q, want not_applied", err, e.Outcome)
		}
		return e.Status
	}
	if err != nil {
		r.failf("%v", err)
	}
	return http.StatusOK
}

func keyPath(bucket *modelBucket, key string) string {
	return "/v1/kv/" + string(bucket.kind) + "/" + client.EscapeKey(key)
}

func (r *modelRun) get(bucket *modelBucket, key string) {
	var answer api.Object
	status := r.send(client.Request{Path: keyPath(bucket, key)}, &answer)
	r.checkRead(bucket, key, status, answer.Context, answer.Values)

	if len(answer.Values) > 1 {
		status := r.send(client.Request{Path: keyPath(bucket, key), Query: url.Values{"raw": {"true"}}}, nil)
		hasSiblings := len(bucket.key(key, time.Now()).versions) > 1 // some may just have expired
		if hasSiblings && status != http.StatusConflict {
			r.failf("raw read of the siblings of %s/%q: status %d, want 409", bucket.kind, key, status)
		}
	}
}

func (r *modelRun) checkRead(bucket *modelBucket, key string, status int, token string, values []api.Value) {
	want := http.StatusOK
	if len(bucket.key(key, time.Now()).versions) == 0 {
		want = http.StatusNotFound
	}
	if status != want {
		r.failf("read of %s/%q: status %d with %s, want %d", bucket.kind, key, status, describeValues(values), want)
	}
	r.checkValues(bucket, key, values)
	if status == http.StatusOK {
		name := modelName{bucket.kind, key}
		r.reads[name] = append(r.reads[name], modelRead{token, r.step})
	}
}

// checkValues compares the versions of a key, in any order.
func (r *modelRun) checkValues(bucket *modelBucket, key string, got []api.Value) {
	want := bucket.key(key, time.Now()).versions
	left := slices.Clone(got)
	for _, v := range want {
		i := slices.IndexFunc(left, v.equals)
		if i < 0 {
			r.failf("%s/%q has %s, which lacks %.400q (%s, expires %v)", bucket.kind, key, describeValues(got), v.data, v.contentType, v.expires)
		}
		left = slices.Delete(left, i, i+1)
	}
	if len(left) > 0 {
		r.failf("%s/%q also has %s", bucket.kind, key, describeValues(left))
	}
}

func (v modelValue) equals(got api.Value) bool {
	if got.ContentType != v.contentType || !got.Expires.Equal(v.expires) {
		return false
	}
	if !v.rendered {
		return string(got.Data) == v.data
	}
	want, _ := parseObject(v.data)
	object, _ := parseObject(string(got.Data))
	// reflect.DeepEqual would put more pointers into a map than "make replay" allows. Marshal sorts the fields.
	wantText, wantErr := json.Marshal(want)
	text, err := json.Marshal(object)
	return wantErr == nil && err == nil && string(text) == string(wantText)
}

func describeValues(values []api.Value) (out []string) {
	for _, v := range values {
		out = append(out, fmt.Sprintf("%.400q (%s, expires %v)", v.Data, v.ContentType, v.Expires))
	}
	return out
}

// randomWrite returns a write, and the token of its context.
func (r *modelRun) randomWrite(bucket *modelBucket, key string) (w modelWrite, token string) {
	w.method = pick(r.random, http.MethodPut, http.MethodPut, http.MethodPut, http.MethodDelete)
	if bucket.kind == mergeBucket || bucket.isLinearizable() {
		w.method = pick(r.random, w.method, http.MethodPatch)
	}
	if w.method != http.MethodDelete {
		w.value = randomValue(r.random, w.method)
		w.ttl = pick(r.random, "", "", "", "", "0", "10s", "1h")
	}

	// With different clocks, a write to an lww bucket may lose against one that it has not seen.
	staleContextMayLose := bucket.kind == lwwBucket && r.skew != 0
	reads := r.reads[modelName{bucket.kind, key}]
	switch choice := r.random.IntN(10); {
	case staleContextMayLose:
	case choice < 4 && len(reads) > 0:
		read := pick(r.random, reads[max(0, len(reads)-2):]...)
		return withContext(w, read.seen), read.token
	case choice == 4:
		return withContext(w, 0), client.NoContext
	case choice == 5 && (bucket.isLinearizable() || bucket.kind == mergeBucket),
		choice > 7 && bucket.kind == mergeBucket && w.method == http.MethodPatch:
		return withContext(w, anyStep), client.Exists
	}
	return w, ""
}

func withContext(w modelWrite, seen step) modelWrite {
	w.context = &seen
	return w
}

func (r *modelRun) write(bucket *modelBucket, key string) {
	w, token := r.randomWrite(bucket, key)
	r.sendWrite(bucket, key, w, token)
}

// sendWrite sends a write with random options, and returns the context in the response.
func (r *modelRun) sendWrite(bucket *modelBucket, key string, w modelWrite, token string) string {
	request := client.Request{Method: w.method, Path: keyPath(bucket, key), Query: url.Values{}, Header: http.Header{}}
	if w.method != http.MethodDelete {
		request.Body = []byte(w.value.data)
		request.Header.Set("Content-Type", w.value.contentType)
	}
	if w.ttl != "" {
		request.Query.Set("ttl", w.ttl)
	}
	if !w.expires.IsZero() {
		request.Query.Set("expires", w.expires.UTC().Format(time.RFC3339Nano))
	}
	if w.ownerless {
		request.Query.Set("sloppy", "true")
	}
	linearizable := bucket.isLinearizable()
	switch {
	case token == "":
	case token == client.Exists && r.random.IntN(2) == 0:
		request.Header.Set("If-Match", pick(r.random, "*", `"exists"`))
	case token == client.Exists && r.random.IntN(2) == 0:
		request.Query.Set("context", token)
	case token == client.Exists, !linearizable:
		request.Header.Set("Rondo-Context", token)
	case token == client.NoContext:
		request.Header.Set("If-None-Match", "*")
	default:
		request.Header.Set("If-Match", pick(r.random, `"`, `W/"`)+token+`"`)
	}
	// In other buckets, the response reflects only one replica.
	returnsValue := (linearizable || bucket.kind == mergeBucket) && r.random.IntN(2) == 0
	if returnsValue {
		request.Query.Set("return", "value")
	}
	idempotent := linearizable && r.random.IntN(2) == 0
	if idempotent {
		request.Header.Set("Idempotency-Key", uuidAt(time.Now()))
	}
	if r.random.IntN(4) == 0 {
		request.Query.Set("w", bucket.level)
	}

	sent := time.Now()
	var answer api.Object
	status := r.send(request, &answer)
	r.checkWrite(bucket, key, w, sent, status, &answer)
	if status == http.StatusOK && w.ownerless && answer.Receipt.Fallbacks != answer.Receipt.Acked {
		r.failf("the receipt counts an owner: %+v", answer.Receipt)
	}
	// A linearizable write returns the version that it has stored, even if that has already expired.
	returnsExpired := linearizable && !w.expires.IsZero() && w.expires.Before(sent)
	if status == http.StatusOK && returnsValue && !returnsExpired {
		r.checkValues(bucket, key, answer.Values)
	}
	if status == http.StatusOK && idempotent {
		r.replays = append(r.replays, modelReplay{request, answer})
	}
	return answer.Context
}

// checkWrite applies a write to the model, and compares the response.
func (r *modelRun) checkWrite(bucket *modelBucket, key string, w modelWrite, sent time.Time, status int, answer *api.Object) {
	expires := w.expires
	if ttl, _ := time.ParseDuration(w.ttl); ttl > 0 && status == http.StatusOK {
		expires = answer.Expires
		earliest := sent.Add(ttl + min(r.skew, 0))
		latest := time.Now().Add(ttl + max(r.skew, 0))
		if expires.Before(earliest) || expires.After(latest) {
			r.failf("%s/%q expires at %v, want %v to %v", bucket.kind, key, expires, earliest, latest)
		}
	}
	r.step++
	if want := bucket.write(key, w, r.step, sent, expires); status != want {
		r.failf("%s of %s/%q: status %d, want %d", w.method, bucket.kind, key, status, want)
	}
	if status != http.StatusOK || !bucket.isLinearizable() || w.method == http.MethodDelete {
		return
	}
	name := modelName{bucket.kind, key}
	revision, err := strconv.ParseUint(answer.Context, 10, 64)
	if err != nil || revision <= r.revision[name] {
		r.failf("%s/%q has revision %q after %d", bucket.kind, key, answer.Context, r.revision[name])
	}
	r.revision[name] = revision
}

// replay repeats an earlier request with its idempotency key. The model does not change.
func (r *modelRun) replay() {
	if len(r.replays) == 0 {
		return
	}
	first := pick(r.random, r.replays...)
	var again api.Object
	if status := r.send(first.request, &again); status != http.StatusOK || !again.Replayed {
		r.failf("replay: status %d, %s", status, again.Raw)
	}
	sameValues := slices.Equal(describeValues(again.Values), describeValues(first.answer.Values))
	saysExpired := again.Values == nil && strings.Contains(string(again.Raw), `"result_expired":true`)
	if again.Context != first.answer.Context || !again.Expires.Equal(first.answer.Expires) || !sameValues && !saysExpired {
		r.failf("replay: got %.900s, first %.900s", again.Raw, first.answer.Raw)
	}
}

func (r *modelRun) batch(bucket *modelBucket) {
	var operations []api.Operation
	var writes []modelWrite
	for _, i := range r.random.Perm(len(modelKeys))[:2+r.random.IntN(4)] {
		w, token := r.randomWrite(bucket, modelKeys[i])
		operation := api.Operation{
			Key:     api.Key(modelKeys[i]),
			Patch:   w.method == http.MethodPatch,
			Delete:  w.method == http.MethodDelete,
			Value:   api.Value{Data: []byte(w.value.data), ContentType: w.value.contentType},
			TTL:     w.ttl,
			Context: token,
		}
		if r.random.IntN(3) == 0 {
			operation = api.Operation{Key: operation.Key, Get: true}
		}
		operations = append(operations, operation)
		writes = append(writes, w)
	}
	r.sendBatch(bucket, writes, operations)
}

// sendBatch sends operations, and compares each result with that of the same write in the model.
func (r *modelRun) sendBatch(bucket *modelBucket, writes []modelWrite, operations []api.Operation) {
	name, c := r.node()
	sent := time.Now()
	results, err := c.Batch(context.Background(), string(bucket.kind), operations)
	for i := range operations {
		r.notef("%s: batch in %s: %q", name, bucket.kind, api.AppendOperation(nil, &operations[i]))
	}
	if err != nil {
		r.failf("batch: %v", err)
	}
	for i, result := range results {
		key := string(operations[i].Key)
		if operations[i].Get {
			r.checkRead(bucket, key, result.Status, result.Context, result.Values)
			continue
		}
		r.notef("result %d: %d %s", i, result.Status, result.Detail)
		r.checkWrite(bucket, key, writes[i], sent, result.Status, &api.Object{Context: result.Context, Expires: result.Expires})
	}
}

func (r *modelRun) list(bucket *modelBucket) {
	prefix := pick(r.random, modelPrefixes...)
	query := url.Values{"prefix": {prefix}}
	want := bucket.list(prefix, time.Now())
	ordered := bucket.grouped && prefix != ""
	if ordered {
		from, to := pick(r.random, "", "2", "a/"), pick(r.random, "", "a/3", "m")
		query.Set("from", from)
		query.Set("to", to)
		want = slices.DeleteFunc(want, func(key string) bool {
			return key < prefix+from || to != "" && key >= prefix+to
		})
		if r.random.IntN(2) == 0 {
			query.Set("reverse", "true")
			slices.Reverse(want)
		}
	}
	maps.DeleteFunc(query, func(_ string, values []string) bool { return values[0] == "" })
	r.checkPage(bucket, query, want, ordered)
}

// find sends a random query to each index.
func (r *modelRun) find(bucket *modelBucket) {
	for _, index := range bucket.indexes() {
		query := r.randomQuery(bucket, index)
		if query.Has("to") && fields.CompareBounds(query.Get("from"), query.Get("to")) > 0 {
			query.Del("reverse") // which is refused with such bounds
		}
		if r.random.IntN(5) == 0 {
			query.Set("prefix", pick(r.random, modelPrefixes[1:]...))
		}
		r.avoidExpiry(bucket, modelMargin)
		r.checkPage(bucket, query, bucket.find(query, time.Now()), true)
	}
}

// randomQuery returns values for some leading fields of an index, and bounds for the next one.
func (r *modelRun) randomQuery(bucket *modelBucket, index string) url.Values {
	width := strings.Count(index, ",") + 1
	samples := [][]any{make([]any, width)} // and a present entry of each key
	for _, key := range modelKeys {
		if entries := bucket.key(key, time.Now()).entries(index); len(entries) > 0 {
			samples = append(samples, pick(r.random, entries...))
		}
	}
	term := func(value any) string {
		if value == nil {
			return pick(r.random, "x", "2", "true", "null", "")
		}
		return fmt.Sprint(value)
	}

	query := url.Values{"by": {index}, "reverse": {pick(r.random, "false", "true")}}
	equal := r.random.IntN(2*width+1) / 2 // all fields half as often as each other number
	for _, value := range pick(r.random, samples...)[:equal] {
		query.Add("is", term(value))
	}
	if equal == width {
		return query
	}
	for name := range strings.FieldsSeq(pick(r.random, "", "", "from", "to", "from to")) {
		query.Set(name, cmp.Or(term(pick(r.random, samples...)[equal]), "x")) // a bound cannot be empty
	}
	return query
}

// checkCount counts the keys of a listing, at once or in pages.
func (r *modelRun) checkCount(bucket *modelBucket, query url.Values, want int) {
	query.Set("count", "true")
	if r.random.IntN(3) == 0 {
		query.Set("limit", "2")
	}
	got := 0
	for {
		var page struct {
			api.Page[api.Key]
			Count int `json:"count"`
		}
		status := r.send(client.Request{Path: "/v1/kv/" + string(bucket.kind), Query: query}, &page)
		exceedsLimit := query.Has("limit") && page.Count > 2
		if status != http.StatusOK || page.Keys != nil || exceedsLimit {
			r.failf("count: status %d, %s", status, page.Raw)
		}
		got += page.Count
		if page.Cursor == "" {
			break
		}
		query.Set("cursor", page.Cursor)
	}
	if got != want {
		r.failf("count of %s is %d, want %d", bucket.kind, got, want)
	}
}

// checkPage reads all pages of a listing, each from another node, and compares keys and values. It may
// count them first, before the listing can repair a replica.
func (r *modelRun) checkPage(bucket *modelBucket, query url.Values, want []string, ordered bool) {
	if r.random == r.filters && !query.Has("where") {
		want = r.applyFilter(bucket, query, randomFilter(r.filters, 2), want)
	}
	if r.random.IntN(2) == 0 {
		r.checkCount(bucket, maps.Clone(query), len(want))
	}
	query.Set("limit", pick(r.random, "2", "100"))
	withValues := r.random.IntN(2) == 0
	query.Set("values", strconv.FormatBool(withValues))
	request := client.Request{Path: "/v1/kv/" + string(bucket.kind), Query: query}
	var got []string
	for {
		var page api.Page[json.RawMessage]
		if status := r.send(request, &page); status != http.StatusOK {
			r.failf("listing: status %d", status)
		}
		for _, element := range page.Keys {
			var object api.Object
			var into any = &object.Key
			if withValues {
				into = &object
			}
			if err := json.Unmarshal(element, into); err != nil {
				r.failf("listing: %v", err)
			}
			if withValues {
				r.checkValues(bucket, string(object.Key), object.Values)
			}
			got = append(got, string(object.Key))
		}
		if page.Cursor == "" {
			break
		}
		query.Set("cursor", page.Cursor)
	}
	if !ordered {
		slices.Sort(got)
	}
	if !slices.Equal(got, want) {
		r.failf("listing of %s has %q, want %q", bucket.kind, got, want)
	}
}

func (r *modelRun) deletePrefix(bucket *modelBucket, prefix string) {
	query := url.Values{"prefix": {prefix}}
	if prefix == "" {
		query = url.Values{"all": {"true"}}
	}
	var last api.BulkDeleteProgress
	status := r.send(client.Request{
		Method: http.MethodDelete,
		Path:   "/v1/kv/" + string(bucket.kind),
		Query:  query,
		Each:   func(line []byte) error { return json.Unmarshal(line, &last) },
	}, nil)
	keys := bucket.list(prefix, time.Now())
	if status != http.StatusOK || !last.OK || last.Deleted != int64(len(keys)) {
		r.failf("delete by prefix: status %d, %+v, want %d keys", status, last, len(keys))
	}
	for _, key := range keys {
		r.step++
		bucket.write(key, modelWrite{method: http.MethodDelete}, r.step, time.Now(), time.Time{})
	}
}

// watch follows a bucket through any of the nodes. The returned function checks that the watcher has
// arrived at the state of the model.
func (r *modelRun) watch(bucket *modelBucket) (check func()) {
	urls, _ := r.s.urls()
	c, err := client.New(client.Config{Nodes: urls, Dial: r.s.dialFromClients})
	require.NoError(r.t, err)
	ctx, cancel := context.WithCancel(context.Background())
	var watching sync.WaitGroup
	stop := func() {
		cancel()
		watching.Wait()
		c.Close()
	}
	r.s.onClose = append(r.s.onClose, stop)

	view := map[string][]api.Value{}
	var failures error
	watching.Go(func() {
		for object, err := range c.Watch(ctx, string(bucket.kind), "") {
			if !r.noMajority.Load() {
				failures = errors.Join(failures, err)
			}
			if err == nil {
				view[string(object.Key)] = object.Values
			}
		}
	})
	return func() {
		const delivery = 4 * time.Second
		time.Sleep(delivery)
		r.avoidExpiry(bucket, delivery)
		stop()
		if failures != nil {
			r.failf("watch: %v", failures)
		}
		r.notef("the watcher of %s is compared", bucket.kind)
		for _, key := range modelKeys {
			values := view[key]
			// After a reset the watcher has the key from a listing, and is not notified if only
			// some of its siblings expire.
			mayReset := r.fault == replicaRestarts || r.fault == memberIsRemoved || r.fault == majorityIsLost
			if mayReset && !bucket.keepsChanges && len(bucket.key(key, time.Now()).versions) > 0 {
				values = slices.DeleteFunc(values, func(v api.Value) bool { return !v.Expires.IsZero() && v.Expires.Before(time.Now()) })
			}
			r.checkValues(bucket, key, values)
		}
	}
}
