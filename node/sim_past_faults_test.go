package node

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

// TestHistoryFaults runs concurrent writers and readers of the past in all types of buckets, under the faults of
// TestRegisterFaults. sim_past_record_test.go judges the reads.
func TestHistoryFaults(t *testing.T) {
	first, count := seedRange(2)
	for seed := first; seed < first+count; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			simulatedAPI(t, func(a *apiTest) {
				a.http.Timeout = 2 * pastTimeout
				r := &pastRun{apiTest: a, seed: seed, keys: map[bucketType][]*pastRecord{}}
				r.run()
			})
		})
	}
}

const (
	// bankBucket has accounts, between which transactions move money.
	bankBucket = secondLinearizableBucket

	pastTimeout = 3 * time.Second

	// pastSkew is how far the timestamp of a write may lie outside of its request. It includes the time that a node works
	// for a client that has gone.
	pastSkew = 5 * time.Second
)

var pastBuckets = []bucketType{siblingsBucket, lwwBucket, mergeBucket, linearizableBucket, bankBucket}

// pastRun is one seed of TestHistoryFaults.
type pastRun struct {
	*apiTest
	seed  uint64
	began time.Time // of the history
	keys  map[bucketType][]*pastRecord

	mu       sync.Mutex // guards these, and the writes of the keys
	writes   int
	verdicts []func() // they run once all outcomes are known
}

// pastPlan returns the commands that start the cluster of a seed, and the faults of two rounds. Any 10 consecutive seeds
// have every shape of cluster.
func pastPlan(seed uint64) (start []string, rounds [2][]string) {
	p := &regionPlanner{}
	p.random = rand.New(rand.NewPCG(seed, 109))
	p.longestFault = 2 * time.Second
	switch shape := seed % 10; {
	case shape < 5:
		p.startRing(3, 0)
	case shape < 7:
		p.startRing(3, 1)
	case shape == 7:
		p.startRing(4+p.random.IntN(2), 0)
	default:
		p.startTwoRegions(shape == 8)
	}
	p.add("slow-disk all %v", pick(p.random, time.Millisecond, 3*time.Millisecond, 10*time.Millisecond))
	start = p.lines

	for round := range rounds {
		p.lines = nil
		for i := range 4 {
			p.add("wait %v", p.span(300*time.Millisecond, 1500*time.Millisecond))
			switch n := p.random.IntN(10); {
			case round == 0 && i == 1 && p.changes:
				p.change()
			case round == 0 && i == 1 && p.story == rolesChange:
				p.add("region promote us &")
			case round == 1 && i == 0 && losesDisk(seed):
				p.add("%s n2 for 1s", pick(p.random, "lose", "wipe"))
			case n < 3:
				p.voterFault()
			case n < 5:
				p.depose()
			case n < 6:
				p.add("clock %s %v for 4s", p.node(), p.span(-time.Second, time.Second))
			case n < 7 && len(p.regions) > 0:
				p.regionFault()
			default:
				p.fault()
			}
		}
		p.add("wait 2s")
		rounds[round] = p.lines
	}
	return start, rounds
}

func losesDisk(seed uint64) bool { return seed%5 == 3 }

// depose silences one node after the other. Their proposals are abandoned, and each key goes through several ballots.
func (p *planner) depose() {
	for range 4 {
		lasts := p.span(300*time.Millisecond, 1200*time.Millisecond)
		p.add("mute n%d for %v", 1+p.random.IntN(p.first), lasts)
		p.add("wait %v", lasts)
	}
}

func (r *pastRun) run() {
	start, rounds := pastPlan(r.seed)
	r.do(start...)
	for _, bucket := range pastBuckets {
		model := modelBucket{kind: bucket, level: "quorum", grouped: r.seed%2 == 0, unindexed: true, keepsHistory: true}
		require.NoError(r.t, r.s.setBucket("n1", string(bucket), model.settings()))
		for _, key := range []string{"a/1", "a/2", "b/1"} {
			r.keys[bucket] = append(r.keys[bucket], &pastRecord{bucket: bucket, key: key})
		}
	}
	r.do("wait 2s")
	r.began = time.Now()

	r.underLoad(0, rounds[0])
	r.letTombstonesGo()
	r.underLoad(1, rounds[1])
	require.NoError(r.t, r.s.healAll())
	r.s.checkFinalState()
	r.readEverything()
	r.judge()
	r.checkUndo()
	r.checkTrimming()
	assert.Empty(r.t, r.s.problems)
}

// underLoad runs commands while clients write and read.
func (r *pastRun) underLoad(round uint64, script []string) {
	ctx, stop := context.WithCancel(r.t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	for i := range 3 * len(pastBuckets) {
		c := r.newClient(100*round + uint64(i))
		bucket := pastBuckets[i%len(pastBuckets)]
		clients.Go(func() {
			for ctx.Err() == nil {
				if i < len(pastBuckets) {
					c.read(bucket)
				} else {
					c.write(bucket)
				}
				time.Sleep(time.Duration(c.random.Int64N(int64(400 * time.Millisecond))))
			}
		})
	}
	r.do(script...)
}

// letTombstonesGo deletes keys, and waits until they can have been collected. For linearizable keys, only some seeds wait long enough.
func (r *pastRun) letTombstonesGo() {
	r.do("wait 5s")
	c := r.newClient(200)
	for _, bucket := range pastBuckets[:4] {
		c.writeKey(r.keys[bucket][0], http.MethodDelete)
		c.writeKey(r.keys[bucket][1], http.MethodDelete)
	}
	r.do("wait 20s")
	if r.seed%10 == 2 {
		r.do("wait 10m")
	}
}

// readEverything reads the histories through every node, and the states around some of their versions.
func (r *pastRun) readEverything() {
	c := r.newClient(201)
	c.mustSucceed = true
	for _, bucket := range pastBuckets {
		for _, k := range r.keys[bucket] {
			versions := c.readHistory(k)
			assert.Equal(r.t, versions, c.readHistory(k), "%s/%s in other pages", bucket, k.key)
			// A version whose write had an unknown outcome may have been only on the lost disk.
			if bucket != lwwBucket && k.hasTotalOrder() && !losesDisk(r.seed) {
				r.report(k, k.checkChain(versions))
			}
		}
		for range 10 {
			c.readAt(bucket, c.pastTime(bucket))
			c.readChanges(bucket)
		}
	}
}

func (r *pastRun) judge() {
	for _, verdict := range r.verdicts {
		verdict()
	}
	acknowledged := 0
	for _, k := range r.keys[linearizableBucket] {
		for _, w := range k.writes {
			if w.outcome == "" {
				acknowledged++
			}
		}
	}
	assert.Greater(r.t, acknowledged, 10, "the histories are too short to show anything")
}

// checkUndo undoes everything since a time amid the faults. The verdicts on what "at" returns for it come first.
func (r *pastRun) checkUndo() {
	c := r.newClient(202)
	c.mustSucceed = true
	for _, bucket := range pastBuckets {
		at := c.pastTime(bucket)
		r.verdicts = nil
		want := c.readAt(bucket, at)
		r.judge()

		job := r.undoJobOf(r.members()[0].name, string(bucket), api.UndoRequest{Since: timeParameter(at.Add(1))})
		require.Equal(r.t, api.JobSucceeded, job.State, "%+v", job)
		assert.Zero(r.t, job.Progress.Spared)
		for _, k := range r.keys[bucket] {
			var now api.Object
			c.send(http.MethodGet, fmt.Sprintf("kv/%s/%s", bucket, k.key), "", &now)
			assert.Equal(r.t, fmt.Sprint(writesIn(want[k.key])), fmt.Sprint(writesIn(now.Values)), "undo to %s: %s", clockTime(at), c.last)
		}
	}
}

func (r *pastRun) members() []*simHost { return slices.DeleteFunc(r.s.up(), r.s.outside) }

// checkTrimming scrubs the stores, and shortens the window until no entry is left.
func (r *pastRun) checkTrimming() {
	for _, h := range r.s.up() {
		for partition := range r.s.partitions {
			result, err := h.running().store.Trees().Scrub(partition, func(int) error { return nil })
			require.NoError(r.t, err)
			assert.Zero(r.t, result.WrongLeaves+result.Corrupt, "faults in partition %d of %s", partition, h.name)
		}
	}
	for _, bucket := range pastBuckets {
		r.ok(r.members()[0].name, http.MethodPatch, "buckets/"+string(bucket), `{"keep_history":"1s"}`)
	}
	isLeft := func(bucket bucketType) bool { return r.storedEntries(string(bucket)) > 0 }
	assert.Equal(r.t, "within a minute", r.s.await("trimmed", func() string {
		if i := slices.IndexFunc(pastBuckets, isLeft); i >= 0 {
			return "the history of " + string(pastBuckets[i])
		}
		return r.s.replicaDifference()
	}))
}

// report ends the test with the writes of a key, unless err is nil.
func (r *pastRun) report(k *pastRecord, err error) {
	if err == nil {
		return
	}
	var writes strings.Builder
	for _, w := range k.writes {
		fmt.Fprintln(&writes, w)
	}
	start, rounds := pastPlan(r.seed)
	r.t.Fatalf("%s/%s: %v\n\nits writes:\n%s\nscript:\n%q\n%q", k.bucket, k.key, err, &writes, start, rounds)
}

// pastClient sends one request at a time, each to a random node.
type pastClient struct {
	*pastRun
	random      *rand.Rand
	mustSucceed bool   // it then uses only members
	last        string // describes the last request
}

func (r *pastRun) newClient(id uint64) *pastClient {
	return &pastClient{pastRun: r, random: rand.New(rand.NewPCG(r.seed, id))}
}

// send returns the outcome of a request, which is "" if it has decoded the answer.
func (c *pastClient) send(method, path, body string, answer any) api.Outcome {
	hosts := c.s.hosts
	if c.mustSucceed {
		hosts = c.members()
	}
	node := pick(c.random, hosts...).name
	sent := time.Now()
	response := c.call(node, method, path, body, "Content-Type", "application/json")
	c.last = fmt.Sprintf("%s %s through %s at %s gives %.2000s", method, path, node, clockTime(sent), response.Body)
	if response.Status == http.StatusOK || response.Code == string(api.CodeKeyNotFound) {
		assert.NoError(c.t, json.Unmarshal([]byte(response.Body), answer))
		return ""
	}
	assert.False(c.t, c.mustSucceed, "%s: %s %s", c.last, response.summary(), response.Detail)
	assert.NotContains(c.t, response.Detail, "cannot be decoded")
	if strings.Contains(response.Detail, "connection refused") && response.Status == 0 {
		return api.NotApplied
	}
	return cmp.Or(api.Outcome(response.Outcome), api.Unknown)
}

// begin adds a write to the record.
func (c *pastClient) begin(k *pastRecord, method string) *pastWrite {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writes++
	w := &pastWrite{id: fmt.Sprint("w", c.writes), method: method, outcome: api.Unknown, earliest: time.Now().Add(-pastSkew)}
	k.writes = append(k.writes, w)
	return w
}

func (c *pastClient) end(w *pastWrite, outcome api.Outcome, context string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	w.outcome = outcome
	w.ended = time.Now()
	w.latest = w.ended.Add(pastSkew)
	if outcome == "" {
		w.earliest = timestampOf(context)
		w.latest = w.earliest
	}
}

func (c *pastClient) write(bucket bucketType) {
	if bucket == bankBucket {
		c.transfer()
		return
	}
	method := pick(c.random, http.MethodPut, http.MethodPut, http.MethodDelete)
	if (bucket == mergeBucket || bucket == linearizableBucket) && c.random.IntN(4) > 0 {
		method = http.MethodPatch
	}
	c.writeKey(pick(c.random, c.keys[bucket]...), method)
}

// writeKey sends a write, by itself or as a batch.
func (c *pastClient) writeKey(k *pastRecord, method string) {
	path := fmt.Sprintf("kv/%s/%s", k.bucket, k.key)
	var read api.Object
	// Without a context, a write to an lww bucket may take a second round, and so have two timestamps.
	if k.bucket != linearizableBucket && method != http.MethodPatch {
		if c.send(http.MethodGet, path, "", &read) != "" {
			return
		}
		read.Context = cmp.Or(read.Context, api.NoContext)
	}
	if method == http.MethodDelete && k.bucket == linearizableBucket {
		read.Context = "exists" // deleting a missing key is no change
	}
	w := c.begin(k, method)
	w.seen, _ = writesIn(read.Values)
	value := fmt.Sprintf(`{%q:1}`, w.id)
	if method == http.MethodDelete {
		value = ""
	}

	path += "?timeout=" + pastTimeout.String()
	if read.Context != "" {
		path += "&context=" + read.Context
	}
	if c.random.IntN(3) > 0 {
		var answer api.Object
		outcome := c.send(method, path, value, &answer)
		c.end(w, outcome, answer.Context)
		return
	}
	operation := api.Operation{Key: api.Key(k.key), Patch: method == http.MethodPatch, Delete: method == http.MethodDelete, Context: read.Context}
	operation.Value = api.Value{Data: []byte(value), ContentType: "application/json"}
	answer := api.Results{Results: make([]api.Result, 1)}
	outcome := c.send(http.MethodPost, fmt.Sprintf("kv/%s?timeout=%v", k.bucket, pastTimeout), fmt.Sprintf("[%s]", api.AppendOperation(nil, &operation)), &answer)
	result := answer.Results[0]
	if outcome == "" && result.Status != http.StatusOK {
		outcome = cmp.Or(result.Outcome, api.Unknown)
	}
	c.end(w, outcome, result.Context)
}

// transfer moves money between two accounts.
func (c *pastClient) transfer() {
	accounts := c.random.Perm(len(c.keys[bankBucket]))
	amount := 1 + c.random.IntN(1000)
	var writes []*pastWrite
	var operations []string
	for i, change := range []int{-amount, amount} {
		k := c.keys[bankBucket][accounts[i]]
		writes = append(writes, c.begin(k, http.MethodPatch))
		operations = append(operations, fmt.Sprintf(`{"bucket":%q,"patch":%q,"value":{%q:1,"balance":{"$add":%d}}}`, bankBucket, k.key, writes[i].id, change))
	}
	var answer api.TxnResult
	outcome := c.send(http.MethodPost, "txn?timeout="+pastTimeout.String(), "["+strings.Join(operations, ",")+"]", &answer)
	for _, w := range writes {
		c.end(w, outcome, answer.Revision)
	}
}

// judgeLater adds a check of the last request.
func (c *pastClient) judgeLater(k *pastRecord, check func() error) {
	request := c.last
	c.mu.Lock()
	defer c.mu.Unlock()
	c.verdicts = append(c.verdicts, func() {
		if err := check(); err != nil {
			c.report(k, fmt.Errorf("%w\n%s", err, request))
		}
	})
}

func (c *pastClient) read(bucket bucketType) {
	switch c.random.IntN(4) {
	case 0:
		c.readHistory(pick(c.random, c.keys[bucket]...))
	case 1:
		c.readChanges(bucket)
	default:
		c.readAt(bucket, c.pastTime(bucket))
	}
}

// pastTime returns a time in the history, which is usually that of a write or just before it, and often recent.
func (c *pastClient) pastTime(bucket bucketType) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	writes := pick(c.random, c.keys[bucket]...).writes
	if len(writes) == 0 {
		return time.Now()
	}
	w := pick(c.random, writes[pick(c.random, 0, max(0, len(writes)-4)):]...)
	at := w.earliest.Add(-time.Duration(c.random.IntN(2)))
	if w.outcome != "" {
		at = at.Add(pastSkew + time.Duration(c.random.Int64N(int64(100*time.Millisecond))))
	}
	return slices.MaxFunc([]time.Time{at, c.began}, time.Time.Compare)
}

func timeParameter(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) }

// readAt reads all keys of a bucket at a time, as a batch or as a listing.
func (c *pastClient) readAt(bucket bucketType, at time.Time) (values map[string][]api.Value) {
	began := time.Now()
	keys := c.keys[bucket]
	path := fmt.Sprintf("kv/%s?at=%s", bucket, timeParameter(at))
	values = map[string][]api.Value{}
	if c.random.IntN(2) == 0 {
		var page api.Page[api.Object]
		if c.send(http.MethodGet, path+"&values=true", "", &page) != "" || page.Cursor != "" {
			return nil
		}
		for _, object := range page.Keys {
			values[string(object.Key)] = object.Values
		}
	} else {
		var answer api.Results
		if c.send(http.MethodPost, path, fmt.Sprintf(`[{"get":%q},{"get":%q},{"get":%q}]`, keys[0].key, keys[1].key, keys[2].key), &answer) != "" {
			return nil
		}
		for i, result := range answer.Results {
			if result.Status != http.StatusOK && result.Status != http.StatusNotFound {
				assert.False(c.t, c.mustSucceed, "%s: %s", c.last, result.Detail)
				return nil
			}
			values[keys[i].key] = result.Values
		}
	}

	total := 0
	var all [][]string
	for _, k := range keys {
		ids, balance := writesIn(values[k.key])
		total += balance
		all = append(all, ids)
		c.judgeLater(k, func() error { return k.checkState(ids, at, began) })
	}
	assert.Zero(c.t, total, "%s splits a transaction: %v", c.last, all)
	return values
}

// readHistory returns nil if a page fails.
func (c *pastClient) readHistory(k *pastRecord) (versions []api.PastVersion) {
	began := time.Now()
	path := fmt.Sprintf("kv/%s/%s?history=true&limit=%d", k.bucket, k.key, pick(c.random, 3, 10, 100))
	for cursor := ""; ; {
		var page api.KeyHistory
		if c.send(http.MethodGet, path+cursor, "", &page) != "" {
			return nil
		}
		versions = append(versions, page.Versions...)
		if page.Cursor == "" {
			c.judgeLater(k, func() error { return k.checkHistory(versions, began) })
			return versions
		}
		cursor = "&cursor=" + page.Cursor
	}
}

func (c *pastClient) readChanges(bucket bucketType) {
	began := time.Now()
	since := c.pastTime(bucket)
	until := since.Add(pick(c.random, 1, 100*time.Millisecond, time.Hour))
	var page api.Page[api.Key]
	path := fmt.Sprintf("kv/%s?changed_since=%s&changed_until=%s", bucket, timeParameter(since), timeParameter(until))
	if c.send(http.MethodGet, path, "", &page) != "" || page.Cursor != "" {
		return
	}
	for _, k := range c.keys[bucket] {
		c.judgeLater(k, func() error { return k.checkChanged(slices.Contains(page.Keys, api.Key(k.key)), since, until, began) })
	}
}
