// Package goclient tests the Go client against a real node. These tests are not in package client,
// because an application's "go mod tidy" downloads whatever the tests of that package import.
package goclient

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/node"
)

// nodes is the cluster that the tests use: one node, in this process.
var nodes []string

func TestMain(m *testing.M) {
	address, stop, err := start()
	if err != nil {
		fmt.Fprintln(os.Stderr, "start a node:", err)
		os.Exit(1)
	}
	nodes = []string{address}
	code := m.Run()
	stop()
	os.Exit(code)
}

func start() (address string, stop func(), err error) {
	dir, err := os.MkdirTemp("", "rondo-examples-")
	if err != nil {
		return "", nil, err
	}
	n, err := node.New(node.Config{
		Data: dir, Name: "n1", Cluster: "examples", Cache: 1 << 20,
		HTTP: "127.0.0.1:0", Peer: "127.0.0.1:0", Gossip: "127.0.0.1:0",
	}, slog.New(slog.DiscardHandler))
	if err == nil {
		err = n.Open()
	}
	if err != nil {
		return "", nil, err
	}
	err = poll.Wait(30*time.Second, 5*time.Millisecond, func() error {
		ready, why := n.Ready()
		return poll.Expect(ready, "not ready: %s", why)
	})
	if err != nil {
		return "", nil, err
	}
	return "http://" + n.HTTPAddr(), func() {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := n.Close(ctx); err != nil {
			fmt.Fprintln(os.Stderr, "close the node:", err)
		}
		os.RemoveAll(dir)
	}, nil
}

// The examples must be in package client to appear in its documentation. One test needs its internals.
func TestExamplesAndScanner(t *testing.T) {
	const dir = "../../../client"
	_, err := os.ReadDir(dir) // a change of its tests must invalidate the cached result of this one
	require.NoError(t, err)
	address, stop, err := start() // the examples expect an empty node
	require.NoError(t, err)
	defer stop()

	args := []string{"test", "-count=1", "-v", "-vet=off", "-run=^Example|^TestResponsesOfNodeAreScanned$"}
	if race.Enabled {
		args = append(args, "-race", "-gcflags=all=-dwarf=false") // shares the build cache with "make race"
	}
	out, err := exec.CommandContext(t.Context(), "go", append(args, dir, "-node", address)...).CombinedOutput()
	require.NoError(t, err, "%s", out)
	assert.Contains(t, string(out), "--- PASS: Example")
	assert.Contains(t, string(out), "--- PASS: TestResponsesOfNodeAreScanned")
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
