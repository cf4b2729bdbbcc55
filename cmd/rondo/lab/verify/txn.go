package verify

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
)

// txnDocument is the value of a key in a key set. Together, List and Patches name the writes that it
// results from.
type txnDocument struct {
	List    []string       `json:"list"`    // from the last put
	Patches map[string]int `json:"patches"` // how often each later patch was applied
	Balance int            `json:"balance"`
}

// encodeList returns a txnDocument with a list.
func encodeList(list []string) []byte {
	body := []byte(`{"list":[`)
	for i, name := range list {
		if i > 0 {
			body = append(body, ',')
		}
		body = api.AppendString(body, name)
	}
	return append(body, "]}"...)
}

// keyVersion is what a read has returned for a key of a key set. It is immutable.
type keyVersion struct {
	context string   // the revision, or check.EmptyContext if the key had no value
	values  []string // for check.Step
	list    []string
	balance int
}

// decodeVersion decodes the result of a read. A corrupt value gets a name that no write has, so that the
// checker reports a phantom.
func (k *key) decodeVersion(result api.TxnOperationResult) *keyVersion {
	version := &keyVersion{context: check.EmptyContext}
	var names []string
	for _, value := range result.Values {
		var document txnDocument
		err := json.Unmarshal(value.Data, &document)
		if err != nil || len(document.List)+len(document.Patches) == 0 {
			names = append(names, fmt.Sprintf("altered: %.200s", value.Data))
		}
		names = append(names, document.List...)
		for name, times := range document.Patches {
			if times != 1 {
				name = fmt.Sprintf("%s, applied %d times", name, times)
			}
			names = append(names, name)
		}
		version = &keyVersion{context: result.Context, list: document.List, balance: document.Balance}
	}
	version.values = k.internElements(names)
	return version
}

// txnStep is what a transaction is to do to one key.
type txnStep struct {
	key       *key
	kind      check.Kind // of the request; check.Add is a patch
	body      []byte
	amount    int
	condition *keyVersion // the version that the key must still have; nil = any
	appends   bool        // a put that keeps the values of its condition
}

func readSteps(keys ...*key) (steps []txnStep) {
	for _, k := range keys {
		steps = append(steps, txnStep{key: k, kind: check.Read})
	}
	return steps
}

// addStep returns a patch that adds an amount to the balance, and records its own name.
func addStep(k *key, name string, amount int) txnStep {
	body := fmt.Appendf(nil, `{"balance":{"$add":%d},"patches":{%q:{"$add":1}}}`, amount, name)
	return txnStep{key: k, kind: check.Add, body: body, amount: amount}
}

func (s txnStep) isWrite() bool { return s.kind != check.Read }

var txnActions = map[check.Kind]api.TxnAction{
	check.Read:   api.TxnGet,
	check.Put:    api.TxnPut,
	check.Add:    api.TxnPatch,
	check.Delete: api.TxnDelete,
}

// operation returns the step as it is sent.
func (s txnStep) operation() api.TxnOperation {
	o := api.TxnOperation{
		Action: txnActions[s.kind],
		Bucket: s.key.bucket.name,
		Key:    api.Key(s.key.name),
		Value:  api.Value{Data: s.body, ContentType: "application/json"},
	}
	if s.condition != nil {
		o.Context = s.condition.context
		if !s.isWrite() {
			o.Action = api.TxnCheck
		}
	}
	return o
}

// recorded returns the step as it appears in the history, without its result.
func (s txnStep) recorded() check.Step {
	step := check.Step{Key: s.key.name, Kind: s.kind, Amount: s.amount}
	if s.appends {
		step.Kind = check.Add
	}
	if s.condition != nil {
		step.Conditional = true
		step.Values = s.condition.values
	}
	return step
}

// newTxnOp returns the operation that records these steps. name is the value that they write, if any.
func newTxnOp(name string, steps []txnStep) check.Op {
	op := check.Op{Kind: check.Read, Key: steps[0].key.keySet.name}
	for _, s := range steps {
		op.Steps = append(op.Steps, s.recorded())
		if s.isWrite() {
			op.Kind = check.Txn
			op.Value = name
		}
	}
	return op
}

// newTxnRequest returns the request for these steps. A single step becomes an ordinary request for its
// key, because those must be serializable together with transactions.
func newTxnRequest(steps []txnStep) *request {
	first := steps[0]
	if len(steps) == 1 {
		op := check.Op{Kind: first.kind, Key: first.key.name, ContextIn: first.operation().Context}
		return &request{Op: op, key: first.key, body: first.body}
	}
	r := &request{key: first.key}
	for _, s := range steps {
		r.operations = append(r.operations, s.operation())
	}
	return r
}

// transact executes and records steps on the keys of one set. Half of the writes are retried with an
// idempotency key while their outcome is unknown.
func (w *worker) transact(name string, steps []txnStep) check.Outcome {
	w.historyFull = w.v.recorder.Len() >= MaxOps
	if w.historyFull {
		return check.Fail
	}
	op := newTxnOp(name, steps)
	op.Client = w.name
	r := newTxnRequest(steps)
	if op.Kind == check.Txn && w.chance(50) {
		r.idempotencyKey = w.newIdempotencyKey(time.Now())
	}

	id := w.v.recorder.Invoke(op)
	got, err := w.sendAndRetry(r, &op, client.Options{})
	switch {
	case err != nil:
		w.recordFailure(&op, r, err)
	case len(steps) == 1:
		op.Steps = recordResults(steps, []api.TxnOperationResult{{Context: got.Context, Values: got.Values}})
	default:
		op.Steps = recordResults(steps, r.results)
	}
	w.finishOp(id, &op)
	if op.WasServed() {
		r.key.keySet.used.Add(1)
	}
	return op.Outcome
}

// recordResults returns the steps of a successful transaction for the history, and updates lastRead of
// its keys. A replayed transaction has no results, so its reads are left out.
func recordResults(steps []txnStep, results []api.TxnOperationResult) (recorded []check.Step) {
	for i, s := range steps {
		step := s.recorded()
		if !s.isWrite() && s.condition == nil {
			if results == nil {
				continue
			}
			version := s.key.decodeVersion(results[i])
			s.key.lastRead.Store(version)
			step.Values = version.values
			step.Balance = version.balance
		}
		recorded = append(recorded, step)
	}
	return recorded
}

// sendTxn sends a transaction once, and sets its results. It does not use client.Commit, whose retries
// would hide the outcomes that are to be checked.
func (t *target) sendTxn(ctx context.Context, r *request) error {
	header := http.Header{}
	if r.idempotencyKey != "" {
		header.Set("Idempotency-Key", `"`+r.idempotencyKey+`"`)
	}
	var result api.TxnResult
	err := t.client.Do(ctx, client.Request{
		Method: http.MethodPost,
		Path:   api.TxnPath,
		Query:  r.timeoutQuery(),
		Timed:  true,
		Header: header,
		Body:   api.AppendTxn(nil, r.operations),
	}, &result)
	if err != nil || result.Replayed {
		return err
	}
	if len(result.Results) != len(r.operations) {
		return fmt.Errorf("%d results for %d operations", len(result.Results), len(r.operations))
	}
	r.results = result.Results
	return nil
}

// requiresAbsence reports whether a request has the condition that a key does not exist.
func (r *request) requiresAbsence() bool {
	return r.ContextIn == check.EmptyContext || slices.ContainsFunc(r.operations, func(o api.TxnOperation) bool {
		return o.Context == api.NoContext
	})
}

// finalTxnRead reads a whole key set in one transaction, through one node.
func (v *Verifier) finalTxnRead(ctx context.Context, t *target, set *keySet) error {
	steps := readSteps(set.keys...)
	op := newTxnOp("", steps)
	op.Client = "final-" + t.name
	op.Node = t.name
	op.Final = true
	op.Outcome = check.OK
	op.Invoke = v.recorder.Now()
	r := newTxnRequest(steps)
	if err := t.sendTxn(ctx, r); err != nil {
		return err
	}
	op.Return = v.recorder.Now()
	op.Steps = recordResults(steps, r.results)
	v.recorder.addCompletedOp(op)
	return nil
}
