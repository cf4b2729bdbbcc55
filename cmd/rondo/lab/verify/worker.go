package verify

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	"github.com/rondodb/rondo/internal/pacing"
)

// worker is a client that makes one request at a time.
type worker struct {
	v               *Verifier
	random          *rand.Rand
	pools           []*keyPool
	name            string // changes after a write whose outcome is unknown
	base            string // the name without the suffix
	renames         int    // how often the name has changed
	wrote           int    // number of values so far
	idempotencyKeys int    // idempotency keys issued so far
	node            int    // index of the node that was used last
	refused         bool   // no node accepted the last operation, or it could not be sent
	historyFull     bool   // the history is full
	denied          error  // the error of an operation for which the user lacks permission

	ignoresHealth bool // also uses nodes that are known to be down

	contexts map[string]string // newest context by key, for the workloads that use it
	session  session
}

func newWorker(v *Verifier, i int) *worker {
	base := "c" + strconv.Itoa(i+1)
	if v.loads > 1 {
		base = "l" + strconv.Itoa(v.loads) + base
	}
	return &worker{
		v:             v,
		base:          base,
		name:          base,
		node:          i % len(v.targets),
		ignoresHealth: i == 0,
		pools:         v.poolsOf(i),
		contexts:      map[string]string{},
		random:        rand.New(rand.NewPCG(v.config.Seed, uint64(v.loads)<<32|uint64(i))),
	}
}

// poolsOf returns the pools that the client with this index uses.
func (v *Verifier) poolsOf(client int) []*keyPool {
	pools := v.pools
	if v.config.TxnClients > 0 {
		isTxnClient := client >= v.config.Clients-v.config.TxnClients
		pools = preferPools(pools, func(p *keyPool) bool { return slices.Contains(TxnWorkloads(), p.workload) == isTxnClient })
	}
	// With regions, only every fourth client uses linearizable keys. Otherwise all would soon wait for
	// them during a network partition, and local requests would go untested when they matter most.
	if v.config.multiRegion && client%4 != 0 {
		pools = preferPools(pools, func(p *keyPool) bool { return !p.bucket.isLinearizable })
	}
	return pools
}

// preferPools returns the pools that match, or all if none does.
func preferPools(pools []*keyPool, matches func(*keyPool) bool) []*keyPool {
	if !slices.ContainsFunc(pools, matches) {
		return pools
	}
	return slices.DeleteFunc(slices.Clone(pools), func(p *keyPool) bool { return !matches(p) })
}

// run makes requests until ctx ends or the history is full. It fails if the user lacks permission
// for a request, which would otherwise make a healthy cluster look unavailable.
func (w *worker) run(ctx context.Context) error {
	for ctx.Err() == nil && !w.historyFull {
		w.refused = false
		if p := w.pools[w.random.IntN(len(w.pools))]; p.plan.step != nil {
			p.plan.step(w, p)
		} else {
			w.mixedStep(p)
		}
		if w.denied != nil {
			return w.denied
		}
		pause := time.Duration(min(w.random.ExpFloat64(), 10) * float64(w.v.config.Pace))
		if w.refused {
			pause = max(pause, minPause)
		}
		sleep(ctx, pause)
	}
	return nil
}

// stopIfDenied makes run fail if err means that the user lacks permission for the bucket.
func (w *worker) stopIfDenied(b *bucket, err error) {
	if isForbidden(err) {
		w.denied = fmt.Errorf("the test needs write access to bucket %s: %w", b.name, err)
	}
}

// sleep sleeps, and returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool { return pacing.Sleep(ctx, d) == nil }

// chance returns true in this percentage of cases.
func (w *worker) chance(percent int) bool { return w.random.IntN(100) < percent }

// request is an operation to be made.
type request struct {
	check.Op
	key            *key
	body           []byte
	weak           bool          // a read with r=1, which is at least as new as its context
	ttl            time.Duration // of a put; 0 = forever
	idempotencyKey string        // the idempotency key; "" if the request must not be retried
	timeout        time.Duration // for the node, of a transaction or idempotent write; 0 = Config.Timeout

	notFound bool // an index query did not find the key; see recordResponse

	// A transaction has operations instead of Op and body. Its results are nil if it was replayed.
	operations []api.TxnOperation
	results    []api.TxnOperationResult
}

// isPatch reports whether the request is a patch, which adds to a number.
func (r *request) isPatch() bool {
	return r.Kind == check.Add || r.Kind == check.Put && r.key.bucket.resolve == "merge"
}

// readRequest returns a request that reads the key.
func (k *key) readRequest() request {
	return request{
		Op:  check.Op{Kind: check.Read, Key: k.name, Linearizable: k.bucket.isLinearizable},
		key: k,
	}
}

// nextValue returns a name for a write that is unique in the history.
func (w *worker) nextValue() string {
	w.wrote++
	return w.base + "-" + strconv.Itoa(w.wrote)
}

// putRequest returns a request that writes a new value. Its name is unique in the history. The
// value of a set also has the elements so far, and one more.
func (w *worker) putRequest(k *key, elements []string) request {
	by := w.nextValue()
	r := request{Op: check.Op{Kind: check.Put, Key: k.name, Value: by}, key: k}
	if k.isSet {
		r.Element = by
		elements = append(slices.Clone(elements), by)
	}
	r.body = encodeValue(k.name, by, elements)
	return r
}

// executeAndRecord performs and records one operation. It fails over to the next node if a read
// gets no response, or if an operation was certainly not applied.
func (w *worker) executeAndRecord(r request) check.Op {
	v := w.v
	op := r.Op
	o := w.v.config.Options
	switch {
	case r.key.bucket.isLinearizable:
		o = client.Options{}
	case r.weak:
		o = client.Options{R: "1"}
	case o.Sloppy == nil && w.chance(v.config.SloppyPercent):
		o.Sloppy = new(true)
	}
	op.Client = w.name
	op.Sloppy = r.key.bucket.settings.Sloppy
	if o.Sloppy != nil {
		op.Sloppy = *o.Sloppy
	}
	began := v.recorder.Now()
	if r.ttl > 0 {
		o.TTL = r.ttl
		op.Expires = began + int64(r.ttl)
		op.Skew = int64(2 * v.config.Skew) // one clock stamps the value, another one hides it
	}
	w.historyFull = v.recorder.Len() >= MaxOps
	if w.historyFull {
		return op
	}
	id := v.recorder.Invoke(op)
	got, err := w.sendAndRetry(&r, &op, o)
	if err == nil {
		if op.Expires != 0 {
			op.Skew += v.recorder.Now() - began // the time at which it was stamped is uncertain
		}
		v.recordResponse(&op, &r, got, o)
	} else {
		w.recordFailure(&op, &r, err)
	}
	w.finishOp(id, &op)
	return op
}

// recordFailure fills in an operation from its error.
func (w *worker) recordFailure(op *check.Op, r *request, err error) {
	op.Reason = err.Error()
	w.stopIfDenied(r.key.bucket, err)
	var problem *client.Error
	op.Refused = op.Kind == check.Delete && r.key.bucket.resolve == "merge" &&
		errors.As(err, &problem) && problem.Code == api.CodeConflict
	if found, refused := failedPrecondition(err); refused && op.Outcome == check.Fail {
		op.Refused = true
		op.ContextOut = found
	}
	w.node = (w.node + 1) % len(w.v.targets) // do not stay with a node that fails
}

// finishOp records the end of an operation. After a write that may still take effect, the client
// continues under a new name.
func (w *worker) finishOp(id int, op *check.Op) {
	w.v.recorder.finishOp(id, op)
	if op.Outcome == check.Unknown && op.Kind != check.Read {
		w.renames++
		w.name = w.base + "." + strconv.Itoa(w.renames)
	}
}

// sendWithFailover sends a request to one node after another, until one may have applied it.
func (w *worker) sendWithFailover(r *request, op *check.Op, o client.Options) (got *api.Object, err error) {
	v := w.v
	var hangUpAfter time.Duration
	hangUpAfter, r.timeout = w.chooseTimeouts(r)
	ctx, cancel := context.WithTimeout(context.Background(), hangUpAfter)
	defer cancel()
	first := w.firstNode()
	for i := range v.targets {
		w.node = (first + i) % len(v.targets)
		t := v.targets[w.node]
		op.Node = t.name
		got, err = t.send(ctx, r, o)
		var next bool
		op.Outcome, next = outcomeOf(op.Kind, err)
		if !next || ctx.Err() != nil {
			break
		}
		w.refused = i == len(v.targets)-1
	}
	return got, err
}

// chooseTimeouts returns how long the client waits for a response, and the value for request.timeout.
func (w *worker) chooseTimeouts(r *request) (hangUpAfter, onNode time.Duration) {
	config := &w.v.config
	patient := config.Timeout + config.Timeout/4
	if config.ImpatientPercent == 0 || !w.chance(config.ImpatientPercent) {
		return patient, 0
	}
	// Each order of magnitude is equally likely, so that fast and slow requests are interrupted at every step.
	short := time.Duration(float64(config.Timeout) / math.Pow(10, 1+3*w.random.Float64()))
	acceptsTimeout := r.operations != nil || r.idempotencyKey != ""
	if acceptsTimeout && w.chance(50) {
		return patient, max(short, minNodeTimeout)
	}
	return short, 0
}

// minNodeTimeout is the shortest timeout that a node accepts.
const minNodeTimeout = time.Millisecond

// timeoutQuery returns the parameter for the request's own timeout, or nil.
func (r *request) timeoutQuery() url.Values {
	if r.timeout == 0 {
		return nil
	}
	return url.Values{"timeout": {r.timeout.String()}}
}

// failedPrecondition reports whether a write's precondition failed, and the key's revision.
func failedPrecondition(err error) (found string, refused bool) {
	var problem *client.Error
	if !errors.As(err, &problem) || problem.Code != api.CodePreconditionFailed {
		return "", false
	}
	return recordedContext(problem.Context), true
}

// firstNode returns the index of the node to try first. All clients but one avoid unresponsive
// nodes, like applications behind a health check. Otherwise one frozen node would soon block them
// all.
func (w *worker) firstNode() int {
	if w.v.config.Sticky {
		return w.node
	}
	n := len(w.v.targets)
	first := w.random.IntN(n)
	for i := range n {
		if w.mayChoose(w.v.targets[(first+i)%n].currentState()) {
			return (first + i) % n
		}
	}
	return first
}

func (w *worker) mayChoose(node NodeState) bool {
	if w.v.config.OnlyReadyNodes {
		return node.Ready || !node.Known
	}
	return w.ignoresHealth || node.Responding || !node.Known
}

// recordResponse fills in an operation from its response.
func (v *Verifier) recordResponse(op *check.Op, r *request, got *api.Object, o client.Options) {
	receipt := &got.Receipt
	l := newQuorumSizes(o, r.key.bucket.settings, receipt.N)
	op.ContextOut = recordedContext(got.Context)
	op.Fallbacks = receipt.Fallbacks
	op.Want = l.reads
	op.Acked = receipt.Replied
	if op.Kind != check.Read {
		op.Want = l.writes
		op.Acked = receipt.Acked
		op.WantDurable = l.durable
		op.Durable = receipt.Durable
	}
	op.Strict = !r.weak && op.Fallbacks == 0 && l.quorumsOverlap()
	v.setQuorumScope(op, o, &r.key.bucket.settings, receipt)
	// After a write that was not acknowledged, one query may miss the key and the next one find it.
	op.Minority = op.Strict && 2*op.Want <= l.n || r.notFound
	if op.Kind == check.Read {
		op.Values, op.Elements = r.key.versionNames(got.Values)
		if receipt.Lost { // a version in the context no longer exists on any node
			op.ContextIn = ""
			op.Session = ""
		}
	}
}

// versionNames returns the names of the versions in a response and, for a set, their elements. Each
// increment of a counter counts as a version, because none replaces another.
func (k *key) versionNames(values []api.Value) (names, elements []string) {
	if k.isCounter {
		for _, v := range values {
			names = append(names, incrementNames(v.Data)...)
		}
		return k.internElements(names), nil
	}
	for _, v := range values {
		by, set := decodeValue(k.name, v.Data)
		names = append(names, by)
		elements = append(elements, set...)
	}
	if !k.isSet || len(elements) == 0 {
		return names, nil
	}
	return names, k.internElements(elements)
}

// recordedContext returns the check.Op.ContextOut for the context of a response. Histories have none
// for a key that was never written.
func recordedContext(token string) string {
	if token == api.NoContext {
		return ""
	}
	return token
}
