package client

import (
	"context"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

const problemOverloaded = `{"status":503,"code":"overloaded","outcome":"not_applied"}`

var overloaded = respond(503, problemOverloaded)

// atFirst serves the first requests with one handler, and all others with another.
func atFirst(requests int64, first, then http.HandlerFunc) http.HandlerFunc {
	var served atomic.Int64
	return func(w http.ResponseWriter, r *http.Request) {
		if served.Add(1) <= requests {
			first(w, r)
			return
		}
		then(w, r)
	}
}

// forEachKindOfCall runs a test in a bubble for each way in which calls are retried.
func forEachKindOfCall(t *testing.T, test func(t *testing.T, call func(context.Context, *Client) error)) {
	for name, call := range map[string]func(context.Context, *Client) error{
		"get": get,
		"put": put,
		"idempotent put": func(ctx context.Context, c *Client) error {
			return put(ctx, c.With(Options{Once: true}))
		},
		"update": func(ctx context.Context, c *Client) error {
			_, err := c.Update(ctx, "b", "k", func([]api.Value) ([]byte, error) { return nil, nil })
			return err
		},
		"delete by prefix": func(ctx context.Context, c *Client) error {
			_, err := c.DeletePrefix(ctx, "b", "k")
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, call) })
		})
	}
}

// The other node is partitioned, and has the last word in each round.
func TestOverloadIsRetried(t *testing.T) {
	forEachKindOfCall(t, func(t *testing.T, call func(context.Context, *Client) error) {
		const refusals = 2 * maxTries
		c := cluster(t, atFirst(refusals, overloaded, respond(200, `{"ok":true}`)), respond(503, problemNotApplied))
		c.timeout = time.Minute
		began := time.Now()
		require.NoError(t, call(t.Context(), c))
		assert.WithinRange(t, time.Now(), began.Add(refusals*time.Second), began.Add(2*refusals*time.Second))
	})
}

func TestOverloadUntilTheTimeLimit(t *testing.T) {
	forEachKindOfCall(t, func(t *testing.T, call func(context.Context, *Client) error) {
		c := cluster(t, after(300*time.Millisecond, overloaded))
		for range 20 { // the time of the last attempt is random
			limit := time.Now().Add(defaultTimeout)
			var e *Error
			require.ErrorAs(t, call(t.Context(), c), &e)
			assert.Equal(t, api.CodeOverloaded, e.Code)
			assert.Equal(t, api.NotApplied, e.Outcome)
			assert.WithinRange(t, time.Now(), limit.Add(-minOverloadDelay*3/2), limit)
		}
	})
}

func TestCancellationEndsTheWaitAfterOverload(t *testing.T) {
	forEachKindOfCall(t, func(t *testing.T, call func(context.Context, *Client) error) {
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second/2, cancel)
		began := time.Now()
		err := call(ctx, cluster(t, overloaded))
		assert.ErrorIs(t, err, context.Canceled)
		assert.Equal(t, api.NotApplied, outcomeOf(err))
		assert.Equal(t, time.Second/2, time.Since(began))
	})
}

// A later round would report not_applied, although the attempt on the first node may have been applied.
func TestOverloadKeepsAnUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		newClient := func() *Client {
			return cluster(t, atFirst(1, respond(504, problemUnknown), overloaded), overloaded)
		}
		err := put(t.Context(), newClient().With(Options{Once: true}))
		assert.Equal(t, api.Unknown, outcomeOf(err), "with the client's idempotency key")

		r := Request{Method: http.MethodPut, Path: "/v1/kv/b/k", Header: http.Header{idempotencyKeyHeader: {"own"}}}
		err = newClient().Do(t.Context(), r, nil)
		assert.Equal(t, api.Unknown, outcomeOf(err), "with the application's idempotency key")
	})
}

func TestPipelinedCallWaitsForRetryAfter(t *testing.T) {
	withPipelines(t, func(t *testing.T, c *Client, first, second *pipelinedNode) {
		refuse := func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Retry-After", "3")
			overloaded(w, r)
		}
		first.serveWith(atFirst(1, refuse, success))
		second.serveWith(refuse)
		began := time.Now()
		require.NoError(t, put(t.Context(), c))
		assert.GreaterOrEqual(t, time.Since(began), 3*time.Second)
		first.wantCalls(t, 2, 0)
	})
}

func TestWatchWaitsAfterOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 900*time.Millisecond)
		defer cancel()
		var requests atomic.Int64
		for _, err := range cluster(t, counted(&requests, overloaded)).Watch(ctx, "b", "") {
			assert.ErrorContains(t, err, "overloaded")
		}
		assert.EqualValues(t, 1, requests.Load())
	})
}

func TestBatchRepeatsOnlyRefusedOperations(t *testing.T) {
	results := func(all ...string) http.HandlerFunc {
		return respond(200, `{"results":[`+strings.Join(all, ",")+`]}`)
	}
	const applied = `{"status":200}`
	mixed := results(applied, `{"status":504,"outcome":"unknown"}`, problemOverloaded, `{"status":503,"outcome":"not_applied"}`)
	var operations []api.Operation
	for _, key := range []api.Key{"applied", "unknown", "refused", "unavailable"} {
		operations = append(operations, api.Operation{Key: key, Delete: true})
	}
	for name, test := range map[string]struct {
		retry http.HandlerFunc
		want  api.Outcome
	}{
		"admitted":      {atFirst(3, results(problemOverloaded), results(applied)), ""},
		"time limit":    {results(problemOverloaded), api.NotApplied},
		"all refused":   {overloaded, api.NotApplied},
		"lost response": {atFirst(1, respond(502, ""), results(applied)), api.Unknown},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := cluster(t, atFirst(1, mixed, func(w http.ResponseWriter, r *http.Request) {
					body, err := io.ReadAll(r.Body)
					assert.NoError(t, err)
					assert.JSONEq(t, `[{"delete":"refused"}]`, string(body))
					test.retry(w, r)
				}))
				got, err := c.Batch(t.Context(), "b", operations)
				require.NoError(t, err)
				for i, want := range []api.Outcome{"", api.Unknown, test.want, api.NotApplied} {
					assert.Equal(t, want, got[i].Outcome, operations[i].Key)
				}
			})
		})
	}
}

// Callers that retry must neither flood a node, nor return in waves between which it is idle.
func TestRetriesKeepThroughput(t *testing.T) {
	const (
		capacity    = 4 // concurrent requests
		serviceTime = 100 * time.Millisecond
		callers     = 200 * capacity
		duration    = 5 * time.Second
	)
	synctest.Test(t, func(t *testing.T) {
		var requests, served atomic.Int64
		slots := make(chan struct{}, capacity)
		c := cluster(t, counted(&requests, func(w http.ResponseWriter, r *http.Request) {
			select {
			case slots <- struct{}{}:
				time.Sleep(serviceTime)
				<-slots
				served.Add(1)
				success(w, r)
			default:
				overloaded(w, r)
			}
		}))
		c.pipelines = nil
		c.limiters = newLimiters(callers) // as if each had a client of its own

		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { burst(ctx, c, callers) })
		time.Sleep(minOverloadDelay + duration)
		cancel()
		running.Wait()

		assert.Greater(t, served.Load(), int64(capacity*duration/serviceTime)*8/10, "requests served")
		assert.Less(t, requests.Load(), int64(callers*(1+duration/minOverloadDelay)), "requests sent")
	})
}

// The other call keeps the only slot until the refused one has given up.
func TestRefusedCallsDoNotDelayOthers(t *testing.T) {
	forEachKindOfCall(t, func(t *testing.T, call func(context.Context, *Client) error) {
		c := cluster(t, atFirst(1, overloaded, success))
		c.limiters = newLimiters(1)
		began := time.Now()
		refused := make(chan error, 1)
		go func() { refused <- call(t.Context(), c) }()
		synctest.Wait()
		assert.True(t, c.limiters.requests.tryAcquire(), "the slot is free during the wait")

		err := <-refused
		assert.ErrorContains(t, err, "overloaded")
		assert.Equal(t, api.NotApplied, outcomeOf(err))
		assert.LessOrEqual(t, time.Since(began), defaultTimeout)
		assert.False(t, c.limiters.requests.tryAcquire(), "the slot is released only once")
	})
}

func TestSlowRefusalsStayNotApplied(t *testing.T) {
	forEachKindOfCall(t, func(t *testing.T, call func(context.Context, *Client) error) {
		c := cluster(t, after(3*time.Second, overloaded))
		for range 20 { // the time of the last attempt is random
			err := call(t.Context(), c)
			assert.ErrorContains(t, err, "overloaded")
			assert.Equal(t, api.NotApplied, outcomeOf(err))
		}
	})
}

func TestLockSurvivesARefusedRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		written := respond(200, `{"context":"1"}`)
		refuse := func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Retry-After", "1")
			overloaded(w, r)
		}
		for range 20 { // a wait with jitter would sometimes be short enough
			c := cluster(t, atFirst(1, written, atFirst(1, refuse, written)))
			lock, err := c.With(Options{TTL: 3 * time.Second}).Lock(t.Context(), "b", "k", nil)
			require.NoError(t, err)
			time.Sleep(3500 * time.Millisecond)
			assert.NoError(t, lock.Unlock())
		}
	})
}

func TestGetAllWaitsOutOverloadOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cluster(t, respond(200, `{"results":[`+problemOverloaded+`]}`))
		began := time.Now()
		for _, err := range c.GetAll(t.Context(), "b", []string{"k", "k", "k"}) { // a batch each
			assert.ErrorContains(t, err, "overloaded")
		}
		assert.Less(t, time.Since(began), defaultTimeout)
	})
}

func TestBatchUsesItsTimeAfterWholeRequestsWereRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		c := cluster(t, func(w http.ResponseWriter, r *http.Request) {
			switch elapsed := time.Since(began); {
			case elapsed < 7*time.Second:
				overloaded(w, r)
			case elapsed < 10*time.Second:
				respond(200, `{"results":[`+problemOverloaded+`]}`)(w, r)
			default:
				respond(200, `{"results":[{"status":200}]}`)(w, r)
			}
		})
		results, err := c.Batch(t.Context(), "b", []api.Operation{{Key: "k", Delete: true}})
		require.NoError(t, err)
		assert.Equal(t, http.StatusOK, results[0].Status)
	})
}

func TestCanceledLockStopsWaitingOutOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests atomic.Int64
		c := cluster(t, counted(&requests, overloaded))
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second/2, cancel)
		_, err := c.With(Options{TTL: time.Minute}).Lock(ctx, "b", "k", nil)
		require.Error(t, err)
		time.Sleep(defaultTimeout)
		assert.EqualValues(t, 1, requests.Load())
	})
}

// In an lww bucket, a value that was computed before the wait would overwrite the writes made during it.
func TestUpdateReadsAgainAfterOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const refusals = 2 * maxTries
		write := atFirst(refusals, overloaded, success)
		c := cluster(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodGet {
				respond(200, `{"context":"vclock"}`)(w, r)
				return
			}
			write(w, r)
		})
		c.timeout = time.Minute
		merges := 0
		_, err := c.Update(t.Context(), "b", "k", func([]api.Value) ([]byte, error) {
			merges++
			return nil, nil
		})
		require.NoError(t, err)
		assert.Equal(t, refusals+1, merges)
	})
}

func TestUpdateReportsCancellationAfterARefusedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cluster(t, atFirst(1, respond(200, `{"context":"vclock"}`), overloaded))
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second/2, cancel)
		_, err := c.Update(ctx, "b", "k", func([]api.Value) ([]byte, error) { return nil, nil })
		assert.ErrorIs(t, err, context.Canceled)
	})
}

func TestOverloadLeavesTheTriesForOtherFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cluster(t, atFirst(maxTries, overloaded, atFirst(1, respond(503, problemNotApplied), success)))
		c.timeout = time.Minute
		assert.NoError(t, put(t.Context(), c.With(Options{Once: true})))
	})
}
