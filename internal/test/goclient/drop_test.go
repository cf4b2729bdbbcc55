package goclient

import (
	"context"
	"iter"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/client"
)

// replaceable is a bucket on the shared node that a test drops and creates again.
type replaceable struct {
	*client.Client
	t    *testing.T
	name string
}

func newReplaceable(t *testing.T, settings string) replaceable {
	c, err := client.New(client.Config{Nodes: nodes})
	require.NoError(t, err)
	t.Cleanup(c.Close)
	b := replaceable{Client: c, t: t, name: t.Name()}
	b.recreate(settings)
	return b
}

func (b replaceable) recreate(settings string) {
	b.t.Helper()
	path := "/v1/buckets/" + b.name
	for _, r := range []client.Request{
		{Method: http.MethodDelete, Path: path, Query: map[string][]string{"drop": {"true"}}},
		{Method: http.MethodPut, Path: path, Body: []byte(settings)},
	} {
		require.NoError(b.t, b.Do(b.t.Context(), r, nil))
	}
}

func (b replaceable) put(key, value string) {
	b.t.Helper()
	_, err := b.Put(b.t.Context(), b.name, key, []byte(value))
	require.NoError(b.t, err)
}

// The stream of the first bucket reads at the level local, which a linearizable bucket rejects.
func TestWatchFollowsBucketOfAnotherType(t *testing.T) {
	b := newReplaceable(t, `{"r":"one"}`)
	b.put("k", "old")
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	next, stop := iter.Pull2(b.Watch(ctx, b.name, ""))
	defer stop()
	await := func(value string) {
		t.Helper()
		for {
			object, err, ok := next()
			if !ok {
				t.Fatalf("the watch has not yielded %q", value)
			}
			if err == nil && len(object.Values) > 0 && string(object.Values[0].Data) == value {
				return
			}
		}
	}

	await("old")
	b.recreate(`{"consistency":"linearizable"}`)
	// A reset may reveal a value without a read by the stream, but there are at most two resets.
	for _, value := range []string{"first", "second", "third"} {
		b.put("k", value)
		await(value)
	}
}
