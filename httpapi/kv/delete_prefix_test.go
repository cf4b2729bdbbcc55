package kv

import (
	"context"
	"log/slog"
	"maps"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

func TestPrefixDeleteOptions(t *testing.T) {
	for _, c := range []struct {
		bucket request.Bucket
		w      request.Level
		sloppy quorum.BoolOverride
	}{
		{request.Bucket{N: 3, W: 1, Sloppy: true}, request.EachQuorum, quorum.No},
		{request.Bucket{N: 5, W: 4}, request.EachQuorum, quorum.No},
		{request.Bucket{N: 3, W: request.Quorum, Linearizable: true}, request.Unset, quorum.No},
		{request.Bucket{N: 3, W: request.All}, request.Unset, quorum.No},
	} {
		got := prefixDeleteOptions(c.bucket)
		assert.Equal(t, c.w, got.W, "%+v", c.bucket)
		assert.Equal(t, c.sloppy, got.Sloppy, "%+v", c.bucket)
	}
}

// flakyCoordinator lists three keys, fails every delete of the first, and counts the other deletes.
type flakyCoordinator struct {
	Coordinator
	deletes map[string]int
}

func (flakyCoordinator) List(context.Context, string, quorum.ListOptions) (quorum.ListPage, error) {
	return quorum.ListPage{Keys: []string{"a", "b", "c"}}, nil
}

func (c flakyCoordinator) Batch(_ context.Context, _ []quorum.Read, writes []quorum.Write, _ *budget.Grant) error {
	for i := range writes {
		if writes[i].Key.Name == "a" {
			writes[i].Err = request.Reject(api.CodeQuorumUnavailable, "too few replicas")
			continue
		}
		c.deletes[writes[i].Key.Name]++
	}
	return nil
}

type defaultBuckets struct{ Buckets }

func (defaultBuckets) Resolve(name string) (string, request.Bucket) {
	return name, request.DefaultBucket
}

type nodeWithoutRing struct{ Node }

func (nodeWithoutRing) Layout() *ring.Layout { return nil }

func (nodeWithoutRing) ReadOnlyReason() string { return "" }

func TestDeletePageDoesNotStartAfterTheDeadline(t *testing.T) {
	coordinator := flakyCoordinator{deletes: map[string]int{}}
	handlers := New(Config{Coordinator: coordinator, Buckets: defaultBuckets{}, Node: nodeWithoutRing{}})
	var c call.Call
	env := &call.Env{Now: time.Now, Memory: budget.NewStage("test", 1<<20), Stopping: t.Context()}
	c.Begin(env, httptest.NewRecorder(), httptest.NewRequest("DELETE", "/v1/kv/b?prefix=a&deadline=2020-01-31T00:00:00Z", nil))
	c.ParseQuery()
	ctx, cancel := c.StreamContext()
	defer cancel()

	if _, _, err := handlers.deletePage(ctx, &c, ""); err == nil {
		t.Error("got no error, want one for the deadline")
	}
	if len(coordinator.deletes) != 0 {
		t.Errorf("got deletes %v, want none", coordinator.deletes)
	}
}

func TestDeletePageRetriesOnlyFailedKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		coordinator := flakyCoordinator{deletes: map[string]int{}}
		handlers := New(Config{Coordinator: coordinator, Buckets: defaultBuckets{}, Node: nodeWithoutRing{}})
		var c call.Call
		env := &call.Env{Now: time.Now, Memory: budget.NewStage("test", 1<<20), Logger: slog.New(slog.DiscardHandler)}
		c.Begin(env, httptest.NewRecorder(), httptest.NewRequest("DELETE", "/v1/kv/b?all=true", nil))
		c.Bucket = "b"

		deleted, _, err := handlers.deletePage(t.Context(), &c, "")
		assert.Equal(t, 2, deleted)
		assert.Error(t, err)
		if want := map[string]int{"b": 1, "c": 1}; !maps.Equal(coordinator.deletes, want) {
			t.Errorf("got deletes %v, want %v", coordinator.deletes, want)
		}
	})
}

// slowCoordinator lists more keys than a page has attempts, and deletes only the first of each batch.
type slowCoordinator struct{ Coordinator }

func (slowCoordinator) List(context.Context, string, quorum.ListOptions) (quorum.ListPage, error) {
	return quorum.ListPage{Keys: make([]string, 2*pageAttempts)}, nil
}

func (slowCoordinator) Batch(_ context.Context, _ []quorum.Read, writes []quorum.Write, _ *budget.Grant) error {
	for i := 1; i < len(writes); i++ {
		writes[i].Err = request.Reject(api.CodeOverloaded, "too slow")
	}
	return nil
}

func TestDeletePageContinuesWhileItMakesProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		handlers := New(Config{Coordinator: slowCoordinator{}, Buckets: defaultBuckets{}, Node: nodeWithoutRing{}})
		deleted, _, err := handlers.deletePage(t.Context(), &call.Call{}, "")
		assert.NoError(t, err)
		assert.Equal(t, 2*pageAttempts, deleted)
	})
}
