//go:build system

package perf

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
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
