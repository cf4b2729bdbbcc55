//go:build system

package faults

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/client"
)

// Many clients increment one counter through all nodes, while one node is killed, one is paused,
// and another joins the ring. On every node, each acknowledged addition counts exactly once, and
// each addition with an unknown outcome at most once.
func TestCountersAreExact(t *testing.T) {
	t.Parallel()
	c := loopback(t, 3)
	c.start()
	ctx, old := t.Context(), c.nodes[:3:3]
	one, err := client.New(client.Config{Nodes: c.urls()})
	c.must(err)
	defer one.Close()
	c.must(one.Do(ctx, client.Request{
		Method: http.MethodPut, Path: "/v1/buckets/counters", Body: []byte(`{"resolve":"merge"}`),
	}, nil))

	var (
		acked, unknown atomic.Int64
		done           atomic.Bool
		clients        sync.WaitGroup
	)
	defer done.Store(true) // in case the test fails
	for i := range 32 {
		clients.Go(func() {
			mine := one.Prefer(i)
			for !done.Load() {
				_, err := mine.Patch(ctx, "counters", "home", []byte(`{"visits":{"$add":1}}`))
				var e *client.Error
				switch {
				case err == nil:
					acked.Add(1)
				case errors.As(err, &e) && e.Outcome == api.NotApplied:
				default:
					unknown.Add(1)
				}
			}
		})
	}
	c.sleep(time.Second)
	c.kill(old[0])
	c.sleep(time.Second)
	c.restart(old[0])
	c.must(old[1].Pause())
	c.sleep(3 * time.Second)
	c.must(old[1].Resume())
	c.awaitHealed(time.Minute)
	joins := c.addNode()
	c.must(joins.Start())
	c.awaitAllAlive(readyTime)
	c.begin(old[2], api.RingChange{Add: []string{joins.Name}})
	c.awaitSettled(c.nodes...)
	c.until(time.Minute, func(context.Context) error {
		if count := acked.Load(); count < 1000 {
			return fmt.Errorf("only %d additions were acknowledged", count)
		}
		return nil
	})
	done.Store(true)
	clients.Wait()

	least := acked.Load()
	most := least + unknown.Load()
	t.Logf("%d additions acknowledged, %d unknown", least, most-least)
	var first int64
	for _, p := range c.nodes {
		through, err := client.New(client.Config{Nodes: []string{p.URL()}})
		c.must(err)
		o, err := through.Get(ctx, "counters", "home")
		through.Close()
		c.must(err)
		require.Len(t, o.Values, 1, "through %s", p.Name)
		var page struct{ Visits int64 }
		c.must(json.Unmarshal(o.Values[0].Data, &page))
		if first == 0 {
			first = page.Visits
		}
		assert.Equal(t, first, page.Visits, "visits through %s", p.Name)
		assert.GreaterOrEqual(t, first, least, "visits through %s", p.Name)
		assert.LessOrEqual(t, first, most, "visits through %s", p.Name)
	}
}
