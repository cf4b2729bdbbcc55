package client_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/node"
)

// nodes is the cluster that the examples use: one node, in this process.
var nodes []string

func TestMain(m *testing.M) {
	stop, err := start()
	if err != nil {
		fmt.Fprintln(os.Stderr, "start a node for the examples:", err)
		os.Exit(1)
	}
	code := m.Run()
	stop()
	os.Exit(code)
}

func start() (stop func(), err error) {
	dir, err := os.MkdirTemp("", "rondo-examples-")
	if err != nil {
		return nil, err
	}
	n, err := node.New(node.Config{
		Data: dir, Name: "n1", Cluster: "examples", Cache: 1 << 20,
		HTTP: "127.0.0.1:0", Peer: "127.0.0.1:0", Gossip: "127.0.0.1:0",
	}, slog.New(slog.DiscardHandler))
	if err == nil {
		err = n.Open()
	}
	if err != nil {
		return nil, err
	}
	err = poll.Wait(30*time.Second, 5*time.Millisecond, func() error {
		ready, why := n.Ready()
		return poll.Expect(ready, "not ready: %s", why)
	})
	if err != nil {
		return nil, err
	}
	nodes = []string{"http://" + n.HTTPAddr()}
	return func() {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := n.Close(ctx); err != nil {
			fmt.Fprintln(os.Stderr, "close the node of the examples:", err)
		}
		os.RemoveAll(dir)
	}, nil
}

// If a node changed the order of its fields, only the client's speed would show it.
func TestResponsesOfNodeAreScanned(t *testing.T) {
	rondo, err := client.New(client.Config{Nodes: nodes})
	require.NoError(t, err)
	defer rondo.Close()
	for _, options := range []client.Options{{}, {TTL: time.Hour, ReturnValue: true}} {
		for _, value := range []string{`{"a":1}`, "text\n", "\xff"} {
			written, err := rondo.With(options).Put(t.Context(), "scanned", "k", []byte(value))
			require.NoError(t, err)
			read, err := rondo.Get(t.Context(), "scanned", "k")
			require.NoError(t, err)
			for _, response := range [][]byte{written.Raw, read.Raw} {
				if !client.ScanObject(response, &api.Object{}) {
					t.Errorf("not scanned: %s", response)
				}
			}
		}
	}
}

func TestCompareAndSetOfNewKeyHasOneWinner(t *testing.T) {
	rondo, err := client.New(client.Config{Nodes: nodes})
	require.NoError(t, err)
	defer rondo.Close()
	ctx := t.Context()
	create := client.Request{Method: http.MethodPut, Path: "/v1/buckets/seats", Body: []byte(`{"consistency":"linearizable"}`)}
	require.NoError(t, rondo.Do(ctx, create, nil))
	seat := rand.Text()
	read, err := rondo.Get(ctx, "seats", seat)
	require.NoError(t, err)

	buyer := rondo.With(client.Options{IfMatch: read.Context})
	_, err = buyer.Put(ctx, "seats", seat, []byte("alice"))
	require.NoError(t, err)
	if _, err := buyer.Put(ctx, "seats", seat, []byte("bob")); !client.IsPreconditionFailed(err) {
		t.Errorf("second write: got %v, want a failed precondition", err)
	}
}
