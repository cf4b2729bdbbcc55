package node

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

const modelTransactions = 24

// modelTxnReplay is a committed transaction with an idempotency key.
type modelTxnReplay struct {
	request  client.Request
	revision string
}

// checkTransactions alternates transactions on two buckets with all other kinds of requests, under a
// watcher. It runs last, so that changes to it do not affect the seeds that planted bugs rely on.
func (r *modelRun) checkTransactions() {
	second := &modelBucket{kind: secondLinearizableBucket, level: "quorum", keys: map[string]*modelKey{}}
	second.keepsChanges = modelKeepsChanges(r.seed)
	require.NoError(r.t, r.s.setBucket("n1", string(second.kind), second.settings()))
	time.Sleep(2 * time.Second) // until all nodes know the settings
	r.buckets = []*modelBucket{r.bucket(linearizableBucket), second}

	checkWatcher := r.watch(second)
	r.startMirrors(second)
	for i := range modelTransactions {
		if r.fault == replicaRestarts && i%12 == 6 {
			r.stopOrStart()
		}
		if i == modelTransactions/2 {
			time.Sleep(10 * time.Second) // values expire
		}
		r.avoidAllExpiry()
		r.transact(r.randomTransaction())
		r.pollMirrors(second)
		r.avoidAllExpiry()
		r.request(pick(r.random, r.buckets...), pick(r.random, modelKeys...))
		if i%6 == 5 {
			r.replayTransaction()
		}
	}
	for _, bucket := range r.buckets {
		r.avoidExpiry(bucket, modelMargin)
		r.checkPage(bucket, url.Values{}, bucket.list("", time.Now()), false)
		r.find(bucket)
	}
	checkWatcher()
}

// randomTransaction returns the same operations for the model and for the API.
func (r *modelRun) randomTransaction() (model []modelOperation, operations []api.TxnOperation) {
	isReadOnly := r.random.IntN(6) == 0
	for _, i := range r.random.Perm(len(r.buckets) * len(modelKeys))[:1+r.random.IntN(4)] {
		bucket := r.buckets[i/len(modelKeys)]
		key := modelKeys[i%len(modelKeys)]
		w, token := r.randomWrite(bucket, key)
		action := api.TxnAction(strings.ToLower(w.method))
		if isReadOnly || r.random.IntN(4) == 0 {
			w = modelWrite{method: http.MethodGet, context: w.context}
			action = api.TxnGet
			if token != "" {
				action = api.TxnCheck
			}
		}
		model = append(model, modelOperation{bucket, key, w})
		operations = append(operations, api.TxnOperation{
			Action:  action,
			Bucket:  string(bucket.kind),
			Key:     api.Key(key),
			Value:   api.Value{Data: []byte(w.value.data), ContentType: w.value.contentType},
			TTL:     w.ttl,
			Context: token,
		})
	}
	return model, operations
}

// transact sends a transaction with random options, and compares the response.
func (r *modelRun) transact(model []modelOperation, operations []api.TxnOperation) {
	request := client.Request{Method: http.MethodPost, Path: api.TxnPath, Query: url.Values{}, Header: http.Header{}, Body: api.AppendTxn(nil, operations)}
	writes := slices.ContainsFunc(operations, func(o api.TxnOperation) bool { return o.Action.IsWrite() })
	// The model learns the exact expiry times from the values.
	hasTTL := slices.ContainsFunc(operations, func(o api.TxnOperation) bool { return o.TTL != "" })
	returnsValues := hasTTL || writes && r.random.IntN(2) == 0
	if returnsValues {
		request.Query.Set("return", "value")
	}
	idempotent := writes && r.random.IntN(2) == 0
	if idempotent { // a rejected transaction leaves its key free for the next one
		request.Header.Set("Idempotency-Key", "order "+strconv.Itoa(len(r.txnReplays)))
	}

	name, c := r.node()
	sent := time.Now()
	var answer api.TxnResult
	err := c.Do(context.Background(), request, &answer)
	for i := range operations {
		r.notef("%s: transaction, operation %d: %q", name, i, api.AppendTxn(nil, operations[i:i+1]))
	}
	if status, failed := evaluateTransaction(model, sent); status != http.StatusOK {
		r.checkRejection(err, status, failed)
		return
	}
	if err != nil || len(answer.Results) != len(model) {
		r.failf("transaction: got %d results and the error %v, want %d results", len(answer.Results), err, len(model))
	}
	if !writes && answer.Revision != "" {
		r.failf("a transaction without writes has the revision %s", answer.Revision)
	}

	for i, o := range model {
		result := answer.Results[i]
		action := operations[i].Action
		if action.IsWrite() {
			r.checkTxnWrite(o, sent, result, answer.Revision)
		}
		if action == api.TxnGet || action.IsWrite() && returnsValues {
			r.checkValues(o.bucket, o.key, result.Values)
		} else if len(result.Values) > 0 {
			r.failf("operation %d returned %s, want no values", i, describeValues(result.Values))
		}
		r.checkTxnContext(o, result.Context)
	}
	if idempotent {
		r.txnReplays = append(r.txnReplays, modelTxnReplay{request, answer.Revision})
	}
}

// checkRejection compares the error of a transaction that must not commit.
func (r *modelRun) checkRejection(err error, status int, failed []int) {
	problem, ok := errors.AsType[*client.Error](err)
	if !ok || problem.Status != status || problem.Outcome != api.NotApplied {
		r.failf("transaction: got %s (%v), want %d and not_applied", summaryOf(err), err, status)
	}
	var got []int
	for _, operation := range problem.Failed {
		got = append(got, operation.Index)
	}
	if !slices.Equal(got, failed) {
		r.failf("transaction: operations %v failed (%v), want %v", got, err, failed)
	}
}

// checkTxnWrite applies one write of a committed transaction to the model.
func (r *modelRun) checkTxnWrite(o modelOperation, sent time.Time, result api.TxnOperationResult, revision string) {
	written := &api.Object{Context: revision}
	if len(result.Values) > 0 {
		written.Expires = result.Values[0].Expires
	}
	r.checkWrite(o.bucket, o.key, o.modelWrite, sent, http.StatusOK, written)
}

// checkTxnContext compares the context of a result, and keeps it for later conditions.
func (r *modelRun) checkTxnContext(o modelOperation, got string) {
	want := api.NoContext
	if len(o.bucket.key(o.key, time.Now()).versions) > 0 {
		name := modelName{o.bucket.kind, o.key}
		want = strconv.FormatUint(r.revision[name], 10)
		r.reads[name] = append(r.reads[name], modelRead{got, r.step})
	}
	if got != want {
		r.failf("%s/%q has the context %q, want %q", o.bucket.kind, o.key, got, want)
	}
}

// replayTransaction repeats an earlier transaction with its idempotency key. The model does not change.
func (r *modelRun) replayTransaction() {
	if len(r.txnReplays) == 0 {
		return
	}
	first := pick(r.random, r.txnReplays...)
	var again api.TxnResult
	status := r.send(first.request, &again)
	if status != http.StatusOK || !again.Replayed || again.Revision != first.revision {
		r.failf("got status %d and %s, want a replay with the revision %s", status, again.Raw, first.revision)
	}

	other := first.request
	other.Body = api.AppendTxn(nil, []api.TxnOperation{{Action: api.TxnDelete, Bucket: string(linearizableBucket), Key: "another key"}})
	if status := r.send(other, &again); status != http.StatusBadRequest {
		r.failf("got status %d for another body with the same idempotency key, want 400", status)
	}
}
