package client_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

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
	_, err = rondo.ConfigureBucket(ctx, "seats", client.BucketConfig{Consistency: api.Linearizable})
	require.NoError(t, err)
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

func TestFixedSettingOfUsedBucketHasAReason(t *testing.T) {
	rondo, err := client.New(client.Config{Nodes: nodes, Timeout: time.Minute})
	require.NoError(t, err)
	defer rondo.Close()
	_, err = rondo.Put(t.Context(), "used", "k", nil)
	require.NoError(t, err)

	_, err = rondo.ConfigureBucket(t.Context(), "used", client.BucketConfig{Consistency: api.Linearizable})
	var e *client.Error
	require.ErrorAs(t, err, &e)
	assert.Equal(t, api.ReasonBucketUsed, e.Reason)
}

// Any value comes back as it was stored, and an update with the identity changes nothing.
func TestValuesSurviveUpdate(t *testing.T) {
	rondo, err := client.New(client.Config{Nodes: nodes, Timeout: time.Minute})
	require.NoError(t, err)
	defer rondo.Close()
	ctx := t.Context()
	_, err = rondo.ConfigureBucket(ctx, "values", client.BucketConfig{TTL: 24 * time.Hour, DW: "0"})
	require.NoError(t, err)
	readOnly := func(t *rapid.T) api.Value {
		object, err := rondo.Get(ctx, "values", "k")
		require.NoError(t, err)
		require.Len(t, object.Values, 1)
		return object.Values[0]
	}

	values := rapid.OneOf(
		rapid.Map(rapid.SliceOf(rapid.Byte()), func(b []byte) string { return string(b) }),
		rapid.String(),
		rapid.StringMatching(` ?(-?[1-9][0-9]{0,30}|null|"[a-z]*"|\{"a": ?1\.0\})\n?`),
	)
	rapid.Check(t, func(t *rapid.T) {
		value := values.Draw(t, "value")
		options := client.Options{
			ContentType: rapid.SampledFrom([]string{"", "text/csv", "application/octet-stream"}).Draw(t, "type"),
			TTL:         rapid.SampledFrom([]time.Duration{0, time.Hour, client.NoExpiry}).Draw(t, "TTL"),
		}
		_, err := rondo.With(options).Put(ctx, "values", "k", []byte(value))
		require.NoError(t, err)
		before := readOnly(t)
		assert.Equal(t, value, string(before.Data))
		if options.ContentType != "" {
			assert.Equal(t, options.ContentType, before.ContentType)
		}

		_, err = rondo.Update(ctx, "values", "k", func(versions []api.Value) ([]byte, error) { return versions[0].Data, nil })
		require.NoError(t, err)
		after := readOnly(t)
		assert.Equal(t, value, string(after.Data))
		assert.Equal(t, before.ContentType, after.ContentType)
		assert.Equal(t, before.Expires, after.Expires)
	})
}
