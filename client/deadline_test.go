package client

import (
	"context"
	"net/http"
	"net/url"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

const problemDeadlinePassed = `{"status":504,"code":"deadline_passed","outcome":"not_applied"}`

var writeCalls = map[string]func(context.Context, *Client) error{
	"put":   put,
	"once":  putOnce,
	"batch": batchOf(api.Operation{Key: "k", Delete: true}),
	"settings": func(ctx context.Context, c *Client) error {
		return c.Do(ctx, Request{Method: http.MethodPut, Path: "/v1/buckets/b"}, nil)
	},
}

// skewedNode honors deadlines by a clock that is ahead by skew. Like a node behind a proxy, it does not
// notice cancellations.
func skewedNode(skew time.Duration, applied *atomic.Int64) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		now := time.Now().Add(skew)
		w.Header().Set("Date", now.UTC().Format(http.TimeFormat))
		deadline, err := time.Parse(time.RFC3339, r.URL.Query().Get("deadline"))
		if err == nil && now.After(deadline) {
			respond(http.StatusGatewayTimeout, problemDeadlinePassed)(w, r)
			return
		}
		if r.Method != http.MethodGet {
			applied.Add(1)
		}
		success(w, r)
	}
}

func TestAbandonedWriteDoesNotStartLate(t *testing.T) {
	for name, write := range writeCalls {
		for _, skew := range []time.Duration{0, time.Hour, -time.Hour} {
			t.Run(name+"/"+skew.String(), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					var applied atomic.Int64
					var paused atomic.Bool
					c := cluster(t, func(w http.ResponseWriter, r *http.Request) {
						if paused.Load() {
							time.Sleep(5 * time.Second)
						}
						skewedNode(skew, &applied)(w, r)
					})
					require.NoError(t, write(t.Context(), c), "the first write")

					paused.Store(true)
					ctx, cancel := context.WithTimeout(t.Context(), time.Second)
					defer cancel()
					if got := outcomeOf(write(ctx, c)); got != api.Unknown {
						t.Errorf("outcome during the pause: got %q, want unknown", got)
					}
					time.Sleep(time.Minute)
					if got := applied.Load(); got != 1 {
						t.Errorf("applied writes: got %d, want 1", got)
					}
				})
			})
		}
	}
}

func TestAbandonedPipelinedWriteDoesNotStartLate(t *testing.T) {
	withPipelines(t, func(t *testing.T, c *Client, first, _ *pipelinedNode) {
		var applied atomic.Int64
		first.serveWith(after(defaultTimeout+5*time.Second, skewedNode(0, &applied)))
		if got := outcomeOf(put(t.Context(), c)); got != api.Unknown {
			t.Errorf("outcome: got %q, want unknown", got)
		}
		time.Sleep(time.Minute)
		first.wantCalls(t, 1, 0)
		if got := applied.Load(); got != 0 {
			t.Errorf("applied writes: got %d, want 0", got)
		}
	})
}

// The node agrees with the client, but forwards an operation to an owner whose clock is ahead.
func TestBatchSurvivesSkewBetweenNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cluster(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Query().Has("deadline") {
				respond(http.StatusOK, `{"results":[`+problemDeadlinePassed+`]}`)(w, r)
				return
			}
			success(w, r)
		})
		assert.NoError(t, writeCalls["batch"](t.Context(), c))
	})
}

func TestCallersDeadlineIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cluster(t, skewedNode(0, new(atomic.Int64)))
		query := url.Values{"deadline": {"1999-01-01T00:00:00Z"}}
		err := c.Do(t.Context(), Request{Method: http.MethodPut, Path: "/v1/kv/b/k", Query: query}, nil)
		if got := outcomeOf(err); got != api.NotApplied {
			t.Errorf("outcome: got %q, want not_applied", got)
		}
	})
}

func TestShortContextBecomesTheTimeout(t *testing.T) {
	for limit, want := range map[time.Duration]string{time.Second: "1.001s", time.Minute: ""} {
		synctest.Test(t, func(t *testing.T) {
			c := cluster(t, func(w http.ResponseWriter, r *http.Request) {
				assert.Equal(t, want, r.URL.Query().Get("timeout"), "with a context of %v", limit)
				success(w, r)
			})
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			assert.NoError(t, put(ctx, c))
		})
	}
}

func TestWithDefaultTimeoutYieldsToConfig(t *testing.T) {
	for configured, want := range map[time.Duration]string{0: "20s", time.Second: "1s", time.Minute: "1m0s"} {
		synctest.Test(t, func(t *testing.T) {
			c := cluster(t, func(w http.ResponseWriter, r *http.Request) {
				assert.Equal(t, want, r.URL.Query().Get("timeout"), "with a Config.Timeout of %v", configured)
				success(w, r)
			})
			c.timeout = configured
			assert.NoError(t, put(t.Context(), c.WithDefaultTimeout(20*time.Second)))
		})
	}
}

func TestWithDefaultTimeoutOutlastsTheDefaultLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cluster(t, func(w http.ResponseWriter, r *http.Request) {
			time.Sleep(defaultTimeout + time.Second)
			success(w, r)
		})
		assert.NoError(t, put(t.Context(), c.WithDefaultTimeout(2*defaultTimeout)))
	})
}
