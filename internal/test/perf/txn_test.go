//go:build system

package perf

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/pacing"
)

// TestTransactions prints what transactions without conflicts cost next to single requests in the same
// linearizable bucket. Values have 100 bytes, and no request is pipelined or has an idempotency key.
func TestTransactions(t *testing.T) {
	const keysPerClient = 12
	value := []byte(`{"pad":"` + strings.Repeat("x", 90) + `"}`)
	nodes := startCluster(t, 3)
	connect(t, nodes[0])("PUT", "/v1/buckets/b", `{"consistency":"linearizable"}`)
	var clients []*client.Client
	for _, p := range nodes {
		c, err := client.New(client.Config{Nodes: []string{p.URL()}, MaxInFlight: itemClients, DisablePipelining: true})
		require.NoError(t, err)
		defer c.Close()
		clients = append(clients, c)
	}

	send := func(method, path string, body []byte) error {
		return clients[rand.IntN(len(clients))].Do(t.Context(), client.Request{Method: method, Path: path, Body: body}, nil)
	}
	key := func(id itemID, n int) string { return fmt.Sprint(id%itemClients, "-", n) }
	single := func(method string, body []byte) func(itemID) error {
		return func(id itemID) error { return send(method, "/v1/kv/b/"+key(id, rand.IntN(keysPerClient)), body) }
	}
	transaction := func(action api.TxnAction, keys int) func(itemID) error {
		return func(id itemID) error {
			var operations []api.TxnOperation
			for _, n := range rand.Perm(keysPerClient)[:keys] {
				operations = append(operations, api.TxnOperation{
					Action: action,
					Bucket: "b",
					Key:    api.Key(key(id, n)),
					Value:  api.Value{Data: value, ContentType: "application/json"},
				})
			}
			return send(http.MethodPost, api.TxnPath, api.AppendTxn(nil, operations))
		}
	}

	cpuPerOperation(t, nodes, transaction(api.TxnPut, keysPerClient)) // creates the keys and the slots
	printCPURatios(t, nodes, []cpuComparison{
		{"writing 2 keys / PUT", transaction(api.TxnPut, 2), single(http.MethodPut, value)},
		{"writing 10 keys / PUT", transaction(api.TxnPut, 10), single(http.MethodPut, value)},
		{"reading 2 keys / GET", transaction(api.TxnGet, 2), single(http.MethodGet, nil)},
		{"reading 10 keys / GET", transaction(api.TxnGet, 10), single(http.MethodGet, nil)},
	})
}

// TestBusyKey prints the commit rate of 1,024 clients whose transactions share one key, over that of 16.
// The target is at least 0.5. They use the Go client with its defaults, and so idempotency keys and hedging.
func TestBusyKey(t *testing.T) {
	nodes := startCluster(t, 3)
	connect(t, nodes[0])("PUT", "/v1/buckets/b", `{"consistency":"linearizable"}`)
	var urls []string
	for _, p := range nodes {
		urls = append(urls, p.URL())
	}

	var rows []*row
	for _, coordinators := range []int{1, 3} {
		r := &row{name: fmt.Sprintf("commits on one key, 1,024 / 16 clients, through %d of 3 nodes", coordinators)}
		for range *rounds {
			few := busyKeyRate(t, urls[:coordinators], 16, 3*time.Second)
			require.Positive(t, few, "commits per second of 16 clients")
			many := busyKeyRate(t, urls[:coordinators], 1024, 10*time.Second)
			t.Logf("%s: %.0f / %.0f per second", r.name, many, few)
			r.ratios = append(r.ratios, many/few)
		}
		rows = append(rows, r)
	}
	var b strings.Builder
	printRows(&b, "figure", rows)
	t.Log(b.String())
}

// busyKeyRate returns the commits per second during a window, after half as long for the queues to fill.
func busyKeyRate(t *testing.T, urls []string, callers int, window time.Duration) float64 {
	const callersPerClient = 16
	increment := func(key string) api.TxnOperation {
		return api.TxnOperation{Action: api.TxnPatch, Bucket: "b", Key: api.Key(key), Value: api.Value{Data: []byte(`{"n":{"$add":1}}`)}}
	}
	var clients []*client.Client
	for range callers / callersPerClient {
		c, err := client.New(client.Config{Nodes: urls})
		require.NoError(t, err)
		defer c.Close()
		clients = append(clients, c)
	}

	var commits atomic.Int64
	var group sync.WaitGroup
	defer group.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for i := range callers {
		group.Go(func() {
			operations := []api.TxnOperation{increment("hot"), increment(fmt.Sprint("own", i))}
			for ctx.Err() == nil {
				if _, err := clients[i/callersPerClient].Commit(ctx, operations); err != nil {
					_ = pacing.Sleep(ctx, 50*time.Millisecond) // refusals are expected, and the loop checks ctx
					continue
				}
				commits.Add(1)
			}
		})
	}
	time.Sleep(window / 2)
	commits.Store(0)
	time.Sleep(window)
	return float64(commits.Load()) / window.Seconds()
}
