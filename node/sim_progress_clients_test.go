package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// clientHabit is what a client does about a slow response.
type clientHabit string

const (
	waits       clientHabit = "waits"        // with the default timeout
	setsTimeout clientHabit = "sets-timeout" // the node knows when the client will give up
	hangsUp     clientHabit = "hangs-up"     // it asks for a long timeout, but closes its connection early
	hedges      clientHabit = "hedges"       // the Go client with all nodes, idempotency keys and a short context
)

var clientHabits = []clientHabit{waits, setsTimeout, hangsUp, hedges}

// progressWorkload is an operation that passes through one kind of queue.
type progressWorkload struct {
	name        string
	settings    string // of the bucket "b"; "" for the table "items"
	operate     func(*progressClient, context.Context) error
	isExclusive bool          // a key serves one operation, or one node, at a time
	lease       time.Duration // for how long a fault may leave a key locked by design
}

func (w progressWorkload) String() string { return w.name }

const progressLockTTL = 12 * time.Second

var progressWorkloads = []progressWorkload{
	{name: "ordinary-writes", settings: `{"resolve":"lww"}`, operate: (*progressClient).put},
	{name: "transactions", settings: linearizableSettings, operate: (*progressClient).commit, isExclusive: true},
	{name: "item-updates", operate: (*progressClient).updateItem, isExclusive: true},
	{name: "linearizable-writes", settings: linearizableSettings, operate: (*progressClient).increment},
	{name: "locks", settings: linearizableSettings, operate: (*progressClient).lockAndUnlock, isExclusive: true, lease: progressLockTTL},
	{name: "merges", settings: mergeSettings, operate: (*progressClient).increment},
	{name: "reads-and-transactions", settings: linearizableSettings, operate: (*progressClient).readAndCommit, isExclusive: true},
	{name: "long-polls", settings: linearizableSettings, operate: (*progressClient).incrementAndPoll},
	{name: "item-transactions", operate: (*progressClient).transactItems, isExclusive: true},
}

// progressClient performs one operation at a time.
type progressClient struct {
	run    *progressRun
	habit  clientHabit
	client *client.Client
	url    string // of the node that it uses, or prefers
	hotKey string
	ownKey string // no concurrent client uses it
}

func (r *progressRun) newClient(index int, habit clientHabit) *progressClient {
	urls, _ := r.s.urls()
	if r.plan.OneCoordinator {
		urls = urls[:1]
	}
	node := index % len(urls)
	config := client.Config{Nodes: []string{urls[node]}, Dial: r.s.dialFromClients}
	switch habit {
	case waits:
	case setsTimeout:
		config.Timeout = r.patience()
	case hangsUp:
		config.Timeout = time.Minute
		config.DisablePipelining = true
	case hedges:
		config.Nodes = urls
	}
	c, err := client.New(config)
	require.NoError(r.t, err)
	r.s.onClose = append(r.s.onClose, c.Close)
	if habit == hedges {
		c = c.Prefer(node)
	}
	return &progressClient{
		run:    r,
		habit:  habit,
		client: c,
		url:    urls[node],
		hotKey: hotKeyName(index / len(urls) % r.plan.HotKeys),
		ownKey: fmt.Sprint("own", index),
	}
}

func (c *progressClient) operate(ctx context.Context) error {
	workload := c.run.plan.Workload
	nodeKeepsTime := c.habit == setsTimeout && workload.settings != "" // DynamoDB's API has no timeout parameter
	if c.habit == waits || nodeKeepsTime {
		return workload.operate(c, ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, c.run.patience())
	defer cancel()
	if c.habit == hangsUp {
		ctx = hiddenDeadline{ctx}
	}
	return workload.operate(c, ctx)
}

// hiddenDeadline is a context whose deadline the Go client cannot pass on to the node.
type hiddenDeadline struct{ context.Context }

func (hiddenDeadline) Deadline() (time.Time, bool) { return time.Time{}, false }

// countIncrement records the outcome of an increment of the hot key, and returns its error.
func (c *progressClient) countIncrement(err error) error {
	if err == nil {
		c.run.acknowledged.Add(1)
		return nil
	}
	if e, ok := errors.AsType[*client.Error](err); !ok || e.Outcome != api.NotApplied {
		c.run.uncertain.Add(1)
	}
	return err
}

func (c *progressClient) put(ctx context.Context) error {
	_, err := c.client.Put(ctx, "b", c.hotKey, []byte(c.ownKey))
	return err
}

func (c *progressClient) increment(ctx context.Context) error {
	once := c.habit == hedges && c.run.plan.Workload.settings == linearizableSettings
	_, err := c.client.With(client.Options{Once: once}).Patch(ctx, "b", c.hotKey, []byte(addOneBody))
	return c.countIncrement(err)
}

func (c *progressClient) commit(ctx context.Context) error {
	var operations []api.TxnOperation
	for _, key := range []string{c.hotKey, c.ownKey} {
		operations = append(operations, api.TxnOperation{Action: api.TxnPatch, Bucket: "b", Key: api.Key(key), Value: api.Value{Data: []byte(addOneBody)}})
	}
	if c.habit == hedges {
		_, err := c.client.Commit(ctx, operations)
		return c.countIncrement(err)
	}
	request := client.Request{Method: http.MethodPost, Path: api.TxnPath, Timed: true, Body: api.AppendTxn(nil, operations)}
	return c.countIncrement(c.client.Do(ctx, request, &api.TxnResult{}))
}

func (c *progressClient) readAndCommit(ctx context.Context) error {
	if _, err := c.client.Get(ctx, "b", c.hotKey); err != nil {
		return err
	}
	return c.commit(ctx)
}

func (c *progressClient) lockAndUnlock(ctx context.Context) error {
	lock, err := c.client.With(client.Options{TTL: progressLockTTL}).Lock(ctx, "b", c.hotKey, []byte(c.ownKey))
	if err != nil {
		return err
	}
	if previous, ok := c.run.lockTokens.Swap(c.hotKey, lock.Token); ok {
		assert.Greater(c.run.t, lock.Token, previous, "fencing token")
	}
	return lock.Unlock()
}

// incrementAndPoll succeeds when a long poll has reported a change of the hot key. It also abandons a
// long poll of a key that never changes.
func (c *progressClient) incrementAndPoll(ctx context.Context) error {
	before, err := c.client.Get(ctx, "b", c.hotKey)
	if err != nil {
		return err
	}
	var polls sync.WaitGroup
	defer polls.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	changed := make(chan error, 1)
	polls.Go(func() { changed <- c.longPoll(ctx, c.hotKey, before.Context) })
	polls.Go(func() {
		assert.Error(c.run.t, c.longPoll(ctx, c.ownKey, api.NoContext), "a long poll of a missing key")
	})
	if err := c.increment(ctx); err != nil {
		return err
	}
	return <-changed
}

func (c *progressClient) longPoll(ctx context.Context, key, revision string) error {
	return c.client.Do(ctx, client.Request{
		Path:   "/v1/kv/b/" + key,
		Query:  url.Values{"wait": {"1m"}},
		Header: http.Header{"If-None-Match": {`"` + revision + `"`}},
		Timed:  true,
	}, &api.Object{})
}

func itemIncrement(key string) string {
	return `{"TableName":"items","Key":{"pk":{"S":"` + key + `"}},"UpdateExpression":"ADD #total :one","ExpressionAttributeNames":{"#total":"total"},"ExpressionAttributeValues":{":one":{"N":"1"}}}`
}

func (c *progressClient) updateItem(ctx context.Context) error {
	return c.countIncrement(c.callDynamoDB(ctx, "UpdateItem", itemIncrement(c.hotKey)))
}

func (c *progressClient) transactItems(ctx context.Context) error {
	body := `{"ClientRequestToken":"` + uuidAt(time.Now()) + `","TransactItems":[{"Update":` + itemIncrement(c.hotKey) + `},{"Update":` + itemIncrement(c.ownKey) + `}]}`
	return c.countIncrement(c.callDynamoDB(ctx, "TransactWriteItems", body))
}

// callDynamoDB sends one request. An error response becomes a client.Error with its status and outcome.
func (c *progressClient) callDynamoDB(ctx context.Context, operation, body string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url, strings.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("X-Amz-Target", "DynamoDB_20120810."+operation)
	response, err := c.run.http.Transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode == http.StatusOK {
		return err
	}
	problem := api.Problem{Status: response.StatusCode, Outcome: api.NotApplied, Detail: string(text)}
	if strings.Contains(problem.Detail, "outcome unknown") {
		problem.Outcome = api.Unknown
	}
	return &client.Error{Problem: problem}
}
