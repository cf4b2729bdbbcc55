package client

import (
	"context"
	"io"
	"math"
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

// withOneSlot returns a client that has one request in flight at a time.
func withOneSlot(t *testing.T, handler http.HandlerFunc) *Client {
	c := cluster(t, handler)
	c.limiters = newLimiters(1)
	return c
}

// burst makes concurrent puts, and returns their errors.
func burst(ctx context.Context, c *Client, calls int) []error {
	errs := make([]error, calls)
	var running sync.WaitGroup
	for i := range errs {
		running.Go(func() { errs[i] = put(ctx, c) })
	}
	running.Wait()
	return errs
}

func TestMovingQueueDoesNotUseUpTheDefaultLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const calls = 40
		c := withOneSlot(t, after(time.Second, respond(200, `{}`)))
		began := time.Now()
		for _, err := range burst(t.Context(), c, calls) {
			assert.NoError(t, err)
		}
		assert.Equal(t, calls*time.Second, time.Since(began), "the requests must not overlap")
	})
}

func TestMovingQueueDoesNotUseUpTheTimeOfTryLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := withOneSlot(t, after(time.Second, respond(200, `{"context":"7"}`)))
		go burst(t.Context(), c, 40)
		synctest.Wait()
		lock, err := c.TryLock(t.Context(), "locks", "report", nil)
		require.NoError(t, err)
		assert.NoError(t, lock.Unlock())
	})
}

func TestTimeoutIncludesTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := withOneSlot(t, after(700*time.Millisecond, respond(200, `{}`)))
		c.timeout = time.Second
		began := time.Now()
		burst(t.Context(), c, 40)
		assert.LessOrEqual(t, time.Since(began), c.timeout+responseGrace)
	})
}

func TestCallThatNeverLeftTheQueueIsNotApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := withOneSlot(t, respond(200, `{}`))
		require.True(t, c.limiters.requests.tryAcquire())
		began := time.Now()
		var e *Error
		require.ErrorAs(t, put(t.Context(), c), &e)
		assert.Equal(t, CodeNotSent, e.Code)
		assert.Equal(t, api.NotApplied, e.Outcome)
		assert.Equal(t, defaultTimeout, time.Since(began))

		c.limiters.requests.release(0, nil)
		assert.NoError(t, put(t.Context(), c), "the slot must not go to the call that has left")
	})
}

func TestUpdateHoldsNoSlotWhileItsFunctionRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := withOneSlot(t, respond(200, `{}`))
		_, err := c.Update(t.Context(), "b", "k", func([]api.Value) ([]byte, error) {
			return nil, put(t.Context(), c)
		})
		assert.NoError(t, err)
	})
}

func TestStartedCallsGoFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reads, readsBeforeWrite atomic.Int64
		c := withOneSlot(t, after(10*time.Millisecond, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodGet {
				reads.Add(1)
			} else {
				readsBeforeWrite.CompareAndSwap(0, reads.Load())
			}
			io.WriteString(w, `{}`)
		}))
		var running sync.WaitGroup
		for range 10 {
			running.Go(func() {
				_, err := c.Update(t.Context(), "b", "k", func([]api.Value) ([]byte, error) { return nil, nil })
				assert.NoError(t, err)
			})
		}
		running.Wait()
		assert.EqualValues(t, 2, readsBeforeWrite.Load())
	})
}

func TestFullQueueDoesNotCostALock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := withOneSlot(t, newRegister().ServeHTTP)
		lock, err := c.Lock(t.Context(), "locks", "report", nil)
		require.NoError(t, err)
		require.True(t, c.limiters.requests.tryAcquire())
		time.Sleep(2 * defaultLease)
		assert.NoError(t, lock.Unlock())
	})
}

func TestTimeoutCoversAllRetries(t *testing.T) {
	conflict := func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			io.WriteString(w, `{"context":"7"}`)
			return
		}
		respond(412, `{"code":"precondition_failed","outcome":"not_applied"}`)(w, r)
	}
	update := func(ctx context.Context, c *Client) error {
		_, err := c.Update(ctx, "b", "k", func([]api.Value) ([]byte, error) { return nil, nil })
		return err
	}
	transact := func(ctx context.Context, c *Client) error {
		return c.Transact(ctx, []api.BucketKey{{Bucket: "b", Key: "k"}}, func(*Txn) error { return nil })
	}
	putOnce := func(ctx context.Context, c *Client) error { return put(ctx, c.With(Options{Once: true})) }
	for name, test := range map[string]struct {
		node    http.HandlerFunc
		call    func(context.Context, *Client) error
		outcome api.Outcome
	}{
		"update":             {hang, update, api.NotApplied},
		"endless conflicts":  {conflict, update, api.NotApplied},
		"transaction":        {hang, transact, api.NotApplied},
		"an idempotency key": {hang, putOnce, api.Unknown},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := cluster(t, test.node)
				c.timeout = time.Second
				began := time.Now()
				assert.Equal(t, test.outcome, outcomeOf(test.call(t.Context(), c)))
				assert.LessOrEqual(t, time.Since(began), c.timeout+responseGrace)
			})
		})
	}
}

// A call that gets its slot just before its deadline would waste it, and so would each call after it.
func TestImpatientCallersDoNotCollapseThroughput(t *testing.T) {
	const callers, latency, patience, duration = 100, 100 * time.Millisecond, time.Second, 10 * time.Second
	for name, call := range map[string]func(context.Context, *Client) error{
		"context": func(ctx context.Context, c *Client) error {
			ctx, cancel := context.WithTimeout(ctx, patience)
			defer cancel()
			return put(ctx, c)
		},
		"timeout": func(ctx context.Context, c *Client) error {
			impatient := *c
			impatient.timeout = patience
			return put(ctx, &impatient)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := withOneSlot(t, after(latency, respond(200, `{}`)))
				end := time.Now().Add(duration)
				var succeeded, unknown atomic.Int64
				var running sync.WaitGroup
				for range callers {
					running.Go(func() {
						for time.Now().Before(end) {
							if err := call(t.Context(), c); err == nil {
								succeeded.Add(1)
							} else if outcomeOf(err) == api.Unknown {
								unknown.Add(1)
							}
						}
					})
					time.Sleep(31 * time.Millisecond)
				}
				running.Wait()
				assert.GreaterOrEqual(t, succeeded.Load(), int64(duration/latency))
				assert.Zero(t, unknown.Load())
			})
		})
	}
}

func TestLargestTimeout(t *testing.T) {
	c, err := New(Config{Nodes: serve(t, success).names, Timeout: math.MaxInt64})
	require.NoError(t, err)
	defer c.Close()
	assert.NoError(t, put(t.Context(), c))
}

// acceptUpload takes a second to store a body.
func acceptUpload(w http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body)
	time.Sleep(time.Second)
	io.WriteString(w, `{}`)
}

func upload(ctx context.Context, c *Client, mebibytes int) error {
	_, err := c.Put(ctx, "b", "k", make([]byte, mebibytes<<20))
	return err
}

func TestOrderOfUploads(t *testing.T) {
	for name, test := range map[string]struct {
		slots int
		sizes []int // MiB
		ends  []int // seconds
	}{
		"small calls pass":            {64, []int{4, 4, 4, 0}, []int{1, 1, 2, 1}},
		"too large runs alone":        {64, []int{1, 16, 1, 1}, []int{1, 2, 3, 3}},
		"turns for scarce slots":      {1, []int{1, 1, 1, 0, 0, 0}, []int{1, 3, 5, 2, 4, 6}},
		"more slots allow more bytes": {128, []int{8, 8, 8}, []int{1, 1, 2}},
		"largest limit":               {math.MaxInt, []int{8, 8}, []int{1, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := cluster(t, acceptUpload)
				c.limiters = newLimiters(test.slots)
				began := time.Now()
				ends := make([]int, len(test.sizes))
				var running sync.WaitGroup
				for i, size := range test.sizes {
					running.Go(func() {
						assert.NoError(t, upload(t.Context(), c, size))
						ends[i] = int(time.Since(began).Seconds())
					})
					synctest.Wait()
				}
				running.Wait()
				assert.Equal(t, test.ends, ends)
			})
		})
	}
}

func TestBurstOfChunksIsSentTwoAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cluster(t, acceptUpload)
		chunk := make([]byte, 4<<20)
		began := time.Now()
		var running sync.WaitGroup
		for i := range 64 {
			running.Go(func() {
				_, err := c.With(Options{Once: i%2 == 0}).Put(t.Context(), "b", "k", chunk)
				assert.NoError(t, err)
			})
		}
		running.Wait()
		assert.Equal(t, 32*time.Second, time.Since(began))
	})
}

func TestCanceledUploadMakesWayForTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cluster(t, acceptUpload)
		go upload(t.Context(), c, 4)
		synctest.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(500*time.Millisecond, cancel)
		canceled := make(chan error, 1)
		go func() { canceled <- upload(ctx, c, 8) }()
		synctest.Wait()

		began := time.Now()
		require.NoError(t, upload(t.Context(), c, 4))
		assert.Equal(t, 1500*time.Millisecond, time.Since(began))
		var e *Error
		require.ErrorAs(t, <-canceled, &e)
		assert.Equal(t, api.NotApplied, e.Outcome)
	})
}

func TestRetriedUploadReturnsItsBytesOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cluster(t, func(w http.ResponseWriter, r *http.Request) {
			io.Copy(io.Discard, r.Body)
			respond(503, `{"code":"overloaded","outcome":"not_applied"}`)(w, r)
		})
		require.Error(t, upload(t.Context(), c, 1))
		assert.Zero(t, c.limiters.requests.bytes)
	})
}

func defaultCall(hasStarted bool) *call {
	return &call{deadline: time.Now().Add(defaultTimeout), hasDefaultLimit: true, hasStarted: hasStarted}
}

// occupy queues a request that is served after d.
func occupy(t *testing.T, l *limiter, c *call, bytes int, d time.Duration) {
	go func() {
		if l.acquire(t.Context(), c, bytes) == nil && sleep(t.Context(), d) {
			l.release(bytes, nil)
		}
	}()
	synctest.Wait()
}

func TestStartedUploadOvertakesABurstAndKeepsItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &newLimiters(64).requests
		update := defaultCall(true)
		time.Sleep(5 * time.Second)
		for _, hasStarted := range []bool{false, false, false, false, true} {
			occupy(t, l, defaultCall(hasStarted), 8<<20, 8*time.Second)
		}
		began := time.Now()
		require.NoError(t, l.acquire(t.Context(), update, 8<<20))
		assert.Equal(t, 24*time.Second, time.Since(began))
		assert.Equal(t, 10*time.Second, time.Until(update.deadline), "with more, conflicts would never end")
	})
}

func TestLoopingUpdatesDoNotStarveAFreshUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &newLimiters(64).requests
		ctx, cancel := context.WithTimeout(t.Context(), 10*defaultTimeout)
		defer cancel()
		for range 32 {
			go func() {
				for l.acquire(ctx, defaultCall(true), 1<<20) == nil && sleep(ctx, time.Second) {
					l.release(1<<20, nil)
				}
			}()
		}
		synctest.Wait()
		began := time.Now()
		assert.NoError(t, l.acquire(ctx, defaultCall(false), 8<<20))
		assert.Equal(t, time.Second, time.Since(began))
	})
}

func TestSmallCallsExtendOnlyUploadsThatWaitForASlot(t *testing.T) {
	for mebibytes, limit := range map[int]time.Duration{1: 25 * time.Second, 8: defaultTimeout} {
		synctest.Test(t, func(t *testing.T) {
			l := &newLimiters(2).requests
			occupy(t, l, defaultCall(false), 8<<20, time.Hour)
			occupy(t, l, defaultCall(false), 0, 10*time.Second)
			began := time.Now()
			waiting := defaultCall(false)
			err := l.acquire(t.Context(), waiting, mebibytes<<20)
			assert.Equal(t, mebibytes == 1, err == nil)
			assert.Equal(t, limit, waiting.deadline.Sub(began))
		})
	}
}

func TestUploadThatNeedNotWaitNeedsNoReserve(t *testing.T) {
	for range 100 { // a select would choose at random
		late := &call{deadline: time.Now().Add(time.Hour), lastRound: 2 * time.Hour}
		require.NoError(t, newLimiters(1).requests.acquire(t.Context(), late, 1<<20))
	}
}
