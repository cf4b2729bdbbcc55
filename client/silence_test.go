package client

import (
	"context"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

type testCall = func(context.Context, *Client) error

func putOfSize(size int) testCall {
	value := make([]byte, size)
	return func(ctx context.Context, c *Client) error {
		_, err := c.Put(ctx, "b", "k", value)
		return err
	}
}

func withDeadline(limit time.Duration, call testCall) testCall {
	return func(ctx context.Context, c *Client) error {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		return call(ctx, c)
	}
}

// longestOutage starts calls at a fixed interval, and returns the longest time in which none succeeds.
func longestOutage(ctx context.Context, c *Client, call testCall, calls int, interval time.Duration) time.Duration {
	var mu sync.Mutex
	var longest time.Duration
	last := time.Now()
	endOutage := func() {
		mu.Lock()
		defer mu.Unlock()
		longest = max(longest, time.Since(last))
		last = time.Now()
	}
	var running sync.WaitGroup
	for range calls {
		running.Go(func() {
			if call(ctx, c) == nil {
				endOutage()
			}
		})
		time.Sleep(interval)
	}
	endOutage()
	running.Wait()
	return longest
}

func TestFrozenNodeDoesNotStopTheClient(t *testing.T) {
	for name, test := range map[string]struct {
		call     testCall
		interval time.Duration
	}{
		"writes":          {put, 20 * time.Millisecond},
		"rare writes":     {put, time.Second},
		"uploads":         {putOfSize(4 << 20), time.Second / 2},
		"large uploads":   {putOfSize(11 << 20), time.Second},
		"batches":         {batchOf(api.Operation{Key: "k"}), 20 * time.Millisecond},
		"short deadlines": {withDeadline(100*time.Millisecond, put), 100 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var writes atomic.Int64
				countWrites := func(handler http.HandlerFunc) http.HandlerFunc {
					return func(w http.ResponseWriter, r *http.Request) {
						if r.Method != http.MethodGet {
							writes.Add(1)
						}
						handler(w, r)
					}
				}
				c := cluster(t, countWrites(hang), countWrites(success))
				c.limiters.requests.uploadCredit = firstCredit // as after one fast upload
				calls := int(6 * time.Second / test.interval)
				assert.LessOrEqual(t, longestOutage(t.Context(), c, test.call, calls, test.interval), 3*time.Second)
				assert.EqualValues(t, calls, writes.Load(), "each write is sent once")
				assert.Equal(t, DefaultMaxInFlight, c.limiters.requests.free, "free slots")
				assert.Zero(t, c.limiters.requests.bytes, "bytes in flight")
			})
		})
	}
}

func TestFrozenNodeBehindALoadBalancer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests atomic.Int64
		c := cluster(t, func(w http.ResponseWriter, r *http.Request) {
			if requests.Add(1)%3 == 0 {
				hang(w, r)
				return
			}
			success(w, r)
		})
		c.limiters = newLimiters(4)
		assert.LessOrEqual(t, longestOutage(t.Context(), c, put, 200, 100*time.Millisecond), 3*time.Second)
	})
}

func TestSlowClusterGetsNoFloodOfRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests atomic.Int64
		c := withOneSlot(t, counted(&requests, after(10*time.Second, success)))
		var running sync.WaitGroup
		running.Go(func() { burst(t.Context(), c, 10) })
		time.Sleep(19 * time.Second)
		assert.EqualValues(t, 3, requests.Load(), "one was written off, and the others ran in turn")
		running.Wait()
	})
}

func TestOnlyFastUploadsEarnCredit(t *testing.T) {
	for latency, want := range map[time.Duration]int64{10 * time.Millisecond: 10, time.Second: 0} {
		synctest.Test(t, func(t *testing.T) {
			var isFrozen atomic.Bool
			var stuck atomic.Int64
			c := cluster(t, func(w http.ResponseWriter, r *http.Request) {
				if isFrozen.Load() {
					counted(&stuck, hang)(w, r)
					return
				}
				after(latency, success)(w, r)
			})
			upload := putOfSize(1 << 20)
			for range 20 {
				require.NoError(t, upload(t.Context(), c))
			}
			isFrozen.Store(true)
			var running sync.WaitGroup
			for range 30 {
				running.Go(func() { assert.Error(t, upload(t.Context(), c)) })
			}
			time.Sleep(3 * time.Second)
			assert.Equal(t, 10+want, stuck.Load(), "uploads in flight after a latency of %v", latency)
			running.Wait()
		})
	}
}

func TestCallersLackOfTimeIsNotHeldAgainstANode(t *testing.T) {
	const short = 30 * time.Millisecond
	slow := after(time.Second, success)
	canceled := func(call testCall) testCall {
		return func(ctx context.Context, c *Client) error {
			ctx, cancel := context.WithCancel(ctx)
			time.AfterFunc(short, cancel)
			return call(ctx, c)
		}
	}
	queued := func(ctx context.Context, c *Client) error {
		c.limiters = newLimiters(1)
		c.limiters.requests.free = 0
		time.AfterFunc(defaultTimeout-short, func() { c.limiters.requests.release(0, context.Canceled) })
		return get(ctx, c)
	}
	stream := func(ctx context.Context, c *Client) error {
		return c.Do(ctx, Request{Path: "/", Each: func([]byte) error { return nil }}, nil)
	}
	openStream := func(w http.ResponseWriter, r *http.Request) {
		w.(http.Flusher).Flush()
		hang(w, r)
	}
	timedOutResult := respond(200, `{"results":[{"status":504,"outcome":"unknown"}]}`)
	for name, test := range map[string]struct {
		call testCall
		node http.HandlerFunc
	}{
		"read":            {withDeadline(short, get), slow},
		"write":           {withDeadline(short, put), slow},
		"cancellation":    {canceled(put), slow},
		"canceled stream": {canceled(stream), openStream},
		"queue":           {queued, slow},
		"node's timeout":  {withDeadline(short, put), respond(504, problemUnknown)},
		"busy key":        {withDeadline(short, put), respond(503, `{"code":"contention","outcome":"unknown"}`)},
		"batch":           {withDeadline(short, batchOf(api.Operation{Key: "k"})), timedOutResult},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := cluster(t, test.node, test.node, test.node, test.node)
				require.Error(t, test.call(t.Context(), c))
				time.Sleep(2 * silenceLimit)
				assert.Equal(t, []int{0, 1, 2, 3}, c.rotation.order())
				assert.Equal(t, make([]time.Time, 4), c.rotation.silentUntil)
			})
		})
	}
}

func TestNodeThatKeepsTimingOutIsLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cluster(t, respond(504, problemUnknown), success)
		outage := longestOutage(t.Context(), c, withDeadline(time.Second, putOfSize(1)), 100, 100*time.Millisecond)
		assert.Less(t, outage, 3*time.Second)
	})
}

func TestNodeThatFreezesDuringAResponseIsLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cluster(t, func(w http.ResponseWriter, r *http.Request) {
			io.WriteString(w, "{")
			w.(http.Flusher).Flush()
			hang(w, r)
		}, success)
		began := time.Now()
		require.NoError(t, get(t.Context(), c))
		assert.Less(t, time.Since(began), 3*time.Second)
		assert.Equal(t, 1, c.rotation.order()[0])
	})
}
