package verify

import (
	"context"
	"encoding/binary"
	"fmt"
	"net/http"
	"net/url"
	"time"
	"uuid"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
)

// Limits for each key of the workload Linearizable, which keep the linearizability check fast.
const (
	linearOps     = 400 // operations
	linearClients = 10  // at the same time
	unknownCost   = 30  // a write with an unknown outcome counts as this many operations
	linearTries   = 6   // retries of a request with an idempotency key
)

// linearizableStep reads, increments, overwrites or deletes a linearizable counter, often with a
// precondition.
func (w *worker) linearizableStep(p *keyPool) {
	k := p.pick(w.random)
	defer k.clients.Add(-1)
	if k.clients.Add(1) > linearClients {
		return
	}
	r := k.readRequest()
	token := w.contexts[k.name]
	switch n := w.random.IntN(100); {
	case n < 35:
	case n < 43:
		r.Kind = check.Delete
	default:
		r.Kind = check.Add
		r.Value = w.nextValue()
		r.body = fmt.Appendf(nil, `{"total":{"$add":1},"each":{%q:1}}`, r.Value)
		if n < 70 {
			r.Kind = check.Put
			r.body = fmt.Appendf(nil, `{"total":1,"each":{%q:1}}`, r.Value)
		}
	}
	if r.Kind != check.Read {
		switch n := w.random.IntN(100); {
		case n < 35 && token != "":
			r.ContextIn = token
		case n < 50 && r.Kind == check.Put:
			r.ContextIn = check.EmptyContext
		}
		if w.chance(50) {
			r.idempotencyKey = w.newIdempotencyKey(time.Now())
		}
	}
	if op := w.executeAndRecord(r); op.Outcome != check.Unknown {
		w.contexts[k.name] = op.ContextOut
	} else if r.Kind != check.Read {
		k.left.Add(-unknownCost)
	}
}

// newIdempotencyKey returns a version 7 UUID, half of the time with the client's name.
func (w *worker) newIdempotencyKey(now time.Time) string {
	w.idempotencyKeys++
	b := binary.BigEndian.AppendUint64(nil, uint64(now.UnixMilli())<<16|7<<12)
	b = binary.BigEndian.AppendUint64(b, 1<<63|uint64(w.idempotencyKeys)<<32|uint64(w.random.Uint32()))
	id := uuid.UUID(b).String()
	if w.chance(50) {
		return w.v.config.Run + "-" + w.base + "/" + id
	}
	return id
}

// sendIdempotent sends a write with an idempotency key, and with its context as a precondition.
func (t *target) sendIdempotent(ctx context.Context, r *request) (*api.Object, error) {
	h := http.Header{
		"Idempotency-Key": {`"` + r.idempotencyKey + `"`}, "Content-Type": {"application/json"},
	}
	switch r.ContextIn {
	case "":
	case check.EmptyContext:
		h["If-None-Match"] = []string{"*"}
	default:
		h["If-Match"] = []string{`"` + r.ContextIn + `"`}
	}
	object := &api.Object{}
	return object, t.client.Do(ctx, client.Request{
		Method: map[check.Kind]string{
			check.Put: http.MethodPut, check.Add: http.MethodPatch, check.Delete: http.MethodDelete,
		}[r.Kind],
		Path:   "/v1/kv/" + url.PathEscape(r.key.bucket.name) + "/" + client.EscapeKey(r.Key),
		Query:  r.timeoutQuery(),
		Timed:  true,
		Header: h,
		Body:   r.body,
	}, object)
}

// sendAndRetry sends a request. If that has an idempotency key, it is sent again while its outcome is
// unknown.
func (w *worker) sendAndRetry(r *request, op *check.Op, o client.Options) (*api.Object, error) {
	got, err := w.sendWithFailover(r, op, o)
	for range linearTries {
		if r.idempotencyKey == "" || op.Outcome != check.Unknown {
			return got, err
		}
		sleep(context.Background(), minPause)
		got, err = w.sendWithFailover(r, op, o)
		_, preconditionFailed := failedPrecondition(err)
		revisionIsPast := preconditionFailed && !r.requiresAbsence()
		if op.Outcome == check.Fail && !revisionIsPast {
			op.Outcome = check.Unknown // an earlier attempt may still be applied
		}
	}
	return got, err
}
