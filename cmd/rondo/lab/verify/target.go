package verify

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/client/admin"
	"github.com/rondodb/rondo/cmd/rondo/lab/check"
	httpproblem "github.com/rondodb/rondo/httpapi/problem"
)

// minDial is the minimum time for an attempt to connect.
const minDial = 50 * time.Millisecond

// target is one node.
type target struct {
	name   string
	client *client.Client            // for this node only
	state  atomic.Pointer[NodeState] // nil = not checked yet

	batches, search bool // see Config
	sent            atomic.Uint32
}

// newTarget returns a target. It does not connect yet.
func newTarget(c *Config, i int) (*target, error) {
	dial := c.Dial
	if dial == nil {
		dial = (&net.Dialer{KeepAlive: 15 * time.Second}).DialContext
	}
	// leave time for the next node
	limit := max(c.Timeout/time.Duration(len(c.Nodes)), minDial)
	config := c.Client
	config.Nodes = []string{c.Nodes[i]}
	config.Timeout = c.Timeout
	config.MaxInFlight = c.Clients + client.DefaultMaxInFlight // a wait in the client would distort the history
	config.UserAgent = "rondo-verify"
	config.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		return dial(ctx, network, addr)
	}
	one, err := client.New(config)
	if err != nil {
		return nil, err
	}
	one = one.WithoutOverloadRetries() // a refusal belongs in the history
	return &target{name: c.Names[i], client: one, batches: c.Batches, search: c.Search}, nil
}

// send sends the request of an operation to this node. A transaction returns no object, and sets
// r.results instead.
func (t *target) send(ctx context.Context, r *request, o client.Options) (*api.Object, error) {
	if r.operations != nil {
		return nil, t.sendTxn(ctx, r)
	}
	o.Context = r.ContextIn
	if r.isPatch() && r.Kind != check.Add {
		o.Context = "" // a patch replaces nothing anyway
	}
	if r.idempotencyKey != "" {
		return t.sendIdempotent(ctx, r)
	}
	if t.batches && t.sent.Add(1)%4 == 0 {
		return t.sendInBatch(ctx, r, o)
	}
	if t.search && r.canUseIndex(o) && t.sent.Load()%4 == 1 {
		return t.readByIndex(ctx, r, o)
	}
	switch bucket := r.key.bucket.name; {
	case r.isPatch():
		return t.client.With(o).Patch(ctx, bucket, r.Key, r.body)
	case r.Kind == check.Put:
		o.ContentType = "application/json"
		return t.client.With(o).Put(ctx, bucket, r.Key, r.body)
	case r.Kind == check.Delete:
		return t.client.With(o).Delete(ctx, bucket, r.Key)
	default:
		return t.client.With(o).Get(ctx, bucket, r.Key)
	}
}

// sendInBatch sends an operation in a batch, along with a read and a delete of keys that are never
// written.
func (t *target) sendInBatch(ctx context.Context, r *request, o client.Options) (*api.Object, error) {
	one := api.Operation{
		Key:     api.Key(r.Key),
		Get:     r.Kind == check.Read,
		Delete:  r.Kind == check.Delete,
		Patch:   r.isPatch(),
		Context: o.Context,
	}
	if r.body != nil {
		one.Value = api.Value{Data: r.body, ContentType: "application/json"}
		if o.TTL != 0 {
			one.TTL = max(o.TTL, 0).String()
		}
	}
	o.Context = "" // it belongs to the one operation
	o.TTL = 0
	results, err := t.client.With(o).Batch(ctx, r.key.bucket.name, []api.Operation{
		{Key: one.Key + " beside", Delete: true}, one, {Key: one.Key + " unread", Get: true},
	})
	if err != nil {
		return nil, err
	}
	got := &results[1]
	if got.Status != http.StatusOK && got.Code != api.CodeKeyNotFound {
		return nil, &client.Error{Problem: got.Problem}
	}
	object := &api.Object{Context: got.Context, Version: got.Version, Values: got.Values}
	return object, json.Unmarshal(got.Receipt, &object.Receipt)
}

// canUseIndex reports whether an index query can replace a request.
func (r *request) canUseIndex(o client.Options) bool {
	return r.Kind == check.Read && !r.weak && r.ContextIn == "" && r.key.bucket.resolve == "" &&
		(o.Sloppy == nil || !*o.Sloppy)
}

// readByIndex reads a key by an index query. Every value contains its own key, so the query finds
// the key if and only if a read would return a value.
func (t *target) readByIndex(ctx context.Context, r *request, o client.Options) (*api.Object, error) {
	query := url.Values{"by": {SearchIndex}, "is": {r.Key}, "values": {"true"}}
	if o.R != "" {
		query.Set("r", o.R)
	}
	page, err := admin.ListPage[api.Object](ctx, t.client, r.key.bucket.name, query)
	if err != nil {
		return nil, err
	}
	object := &api.Object{}
	foundOther := len(page.Keys) > 1 || len(page.Keys) == 1 && string(page.Keys[0].Key) != r.Key
	switch {
	case page.Receipt == nil || page.Cursor != "" || foundOther:
		return nil, fmt.Errorf("a search for key %q found %s", r.Key, page.Raw)
	case len(page.Keys) == 1:
		object = &page.Keys[0]
	default:
		r.notFound = true
	}
	object.Receipt = *page.Receipt
	return object, nil
}

// outcomeOf returns the outcome that an error implies. next means that the operation can be sent to
// another node. Fail is only for what certainly did not happen, which includes a rejected read.
func outcomeOf(kind check.Kind, err error) (_ check.Outcome, next bool) {
	var problem *client.Error
	switch {
	case err == nil:
		return check.OK, false
	case !errors.As(err, &problem):
		return check.Unknown, false // a response that cannot be parsed
	case problem.Outcome == api.Unknown && kind != check.Read:
		return check.Unknown, false // whatever the code, which may be that of the client's last retry
	case problem.Code == client.CodeUnreachable, problem.Code == api.CodeNotReady && problem.Detail == httpproblem.StoreClosedDetail:
		return check.Fail, true
	case problem.Code == client.CodeNoAnswer:
		return check.Unknown, kind == check.Read
	case kind == check.Read, problem.Outcome == api.NotApplied:
		return check.Fail, false
	case problem.Outcome != "", problem.Status >= 500, problem.Status == http.StatusRequestTimeout:
		return check.Unknown, false
	}
	return check.Fail, false
}
