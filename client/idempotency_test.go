package client

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
)

// An idempotent write is retried with the same idempotency key until there is a response. The
// outcome in its error covers all attempts.
func TestIdempotentWriteRetries(t *testing.T) {
	const (
		busy      = `{"code":"contention","outcome":"not_applied"}`
		unclear   = `{"code":"quorum_timeout","outcome":"unknown"}`
		taken     = `{"code":"precondition_failed","outcome":"not_applied"}`
		forgotten = `{"code":"outcome_expired","outcome":"not_applied"}`
	)
	for name, test := range map[string]struct {
		options  Options
		statuses []int // 0 = the connection breaks
		bodies   []string
		code     api.Code // of the error; "" = none
		outcome  api.Outcome
	}{
		"at once":               {Options{Once: true}, []int{200}, []string{`{}`}, "", ""},
		"repeated":              {Options{Once: true}, []int{0, 504, 503, 200}, []string{"", unclear, busy, `{}`}, "", ""},
		"with a condition":      {Options{IfAbsent: true}, []int{0, 200}, []string{"", `{}`}, "", ""},
		"with another one":      {Options{IfMatch: "17"}, []int{0, 200}, []string{"", `{}`}, "", ""},
		"with a revision":       {Options{Context: "17"}, []int{0, 200}, []string{"", `{}`}, "", ""},
		"somebody was first":    {Options{IfAbsent: true}, []int{0, 412}, []string{"", taken}, api.CodePreconditionFailed, api.Unknown},
		"changed since":         {Options{IfMatch: "17"}, []int{0, 412}, []string{"", taken}, api.CodePreconditionFailed, api.NotApplied},
		"created since":         {Options{IfMatch: NoContext}, []int{0, 412}, []string{"", taken}, api.CodePreconditionFailed, api.Unknown},
		"refused at once":       {Options{IfAbsent: true}, []int{412}, []string{taken}, api.CodePreconditionFailed, api.NotApplied},
		"forgotten after a try": {Options{Once: true}, []int{504, 409}, []string{unclear, forgotten}, api.CodeOutcomeExpired, api.Unknown},
		"without a name":        {Options{}, []int{0, 200}, []string{"", `{}`}, CodeNoAnswer, api.Unknown},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var mu sync.Mutex
			var names []string
			c := serve(t, func(w http.ResponseWriter, r *http.Request) {
				mu.Lock()
				defer mu.Unlock()
				i := len(names)
				names = append(names, r.Header.Get("Idempotency-Key"))
				if i >= len(test.statuses) {
					t.Errorf("request %d: want none", i+1)
				} else if test.statuses[i] == 0 {
					panic(http.ErrAbortHandler)
				} else {
					w.WriteHeader(test.statuses[i])
					io.WriteString(w, test.bodies[i])
				}
			})
			_, err := c.With(test.options).Put(t.Context(), "b", "k", nil)
			var e *Error
			if !errors.As(err, &e) {
				e = &Error{}
			}
			if test.code == "" {
				assert.NoError(t, err)
			}
			assert.Equal(t, test.code, e.Code, "error: %v", err)
			assert.Equal(t, test.outcome, e.Outcome, "error: %v", err)
			if e.Outcome == api.Unknown {
				assert.NotContains(t, string(e.Raw), "not_applied", "the document must cover all attempts")
			}
			mu.Lock()
			defer mu.Unlock()
			named := test.options != Options{}
			if named {
				require.Len(t, names, len(test.statuses), "idempotency keys")
				assert.NotEmpty(t, names[0], "idempotency keys")
			} else {
				assert.Empty(t, names[0], "idempotency keys")
			}
			assert.Len(t, slices.Compact(names), 1, "all attempts must use the same key")
		})
	}
}

// If a reused connection breaks, net/http transparently retries a request that has an idempotency
// key. The response then says nothing about the first attempt.
func TestTransparentRetryByNetHTTP(t *testing.T) {
	for _, test := range []struct {
		options Options
		want    api.Outcome
	}{
		{Options{IfAbsent: true}, api.Unknown},
		{Options{IfMatch: "17"}, api.NotApplied}, // the revision is stale for all attempts
	} {
		puts := 0
		c := serve(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodGet {
				io.WriteString(w, `{}`)
				return
			}
			puts++
			if puts == 1 {
				panic(http.ErrAbortHandler)
			}
			w.WriteHeader(http.StatusPreconditionFailed)
			io.WriteString(w, `{"code":"precondition_failed","outcome":"not_applied"}`)
		})
		_, err := c.Get(t.Context(), "b", "k")
		require.NoError(t, err)
		_, err = c.With(test.options).Put(t.Context(), "b", "k", nil)
		var e *Error
		require.ErrorAs(t, err, &e, "%+v", test.options)
		assert.Equal(t, test.want, e.Outcome, "%+v", test.options)
		assert.Equal(t, 2, puts, "%+v", test.options)
	}
}

// A node that dies during a write may have applied it, even if later attempts cannot connect.
func TestOutcomeUnknownAfterNodeDies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// The node reads the first request, dies without responding, and stays down.
		var dials atomic.Int64
		c, err := New(Config{Nodes: []string{"n1"}, Dial: func(context.Context, string, string) (net.Conn, error) {
			if dials.Add(1) > 1 {
				return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
			}
			near, far := net.Pipe()
			go func() {
				defer far.Close()
				_, err := http.ReadRequest(bufio.NewReader(far))
				assert.NoError(t, err)
			}()
			return near, nil
		}})
		require.NoError(t, err)
		defer c.Close()
		_, err = c.With(Options{Once: true}).Put(t.Context(), "b", "k", nil)
		var e *Error
		require.ErrorAs(t, err, &e)
		assert.Equal(t, api.Unknown, e.Outcome)
		assert.Equal(t, CodeNoAnswer, e.Code)
		began := time.Now()
		_, err = c.With(Options{Once: true}).Put(t.Context(), "b", "k", nil)
		require.ErrorAs(t, err, &e, "no node was ever reachable")
		assert.Equal(t, api.NotApplied, e.Outcome, "no node was ever reachable")
		assert.Zero(t, time.Since(began), "no node was ever reachable")
	})
}

// Conditions are sent as headers. A session omits its context then, because that would be a second
// condition.
func TestConditions(t *testing.T) {
	var got http.Header
	c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		got = r.Header
		io.WriteString(w, `{"context":"17"}`)
	}).Session()
	_, err := c.Get(t.Context(), "b", "k")
	require.NoError(t, err)
	for _, test := range []struct {
		options                Options
		match, absent, context string
	}{
		{Options{}, "", "", "17"},
		{Options{IfMatch: "5"}, `"5"`, "", ""},
		{Options{IfAbsent: true}, "", "*", ""},
	} {
		_, err := c.With(test.options).Delete(t.Context(), "b", "k")
		require.NoError(t, err)
		assert.Equal(t, test.match, got.Get("If-Match"), "%+v", test.options)
		assert.Equal(t, test.absent, got.Get("If-None-Match"), "%+v", test.options)
		assert.Equal(t, test.context, got.Get("Rondo-Context"), "%+v", test.options)
	}
}

// Nodes remember only the newest write of each sender. Therefore a sender never has two writes in
// flight, and its UUIDs increase.
func TestIdempotencyKeysIncreasePerSender(t *testing.T) {
	form := regexp.MustCompile(`^"([A-Z0-9]+-[0-9]+)/([0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12})"$`)
	n := &senderPool{client: "ABC"}
	var mu sync.Mutex
	busy, last := map[string]bool{}, map[string]string{}
	var group sync.WaitGroup
	for range 8 {
		group.Go(func() {
			for range 2000 {
				taken := n.acquire()
				name := n.nextIdempotencyKey(taken)
				sender := taken.name
				parts := form.FindStringSubmatch(name)
				mu.Lock()
				if assert.NotNil(t, parts, "%q must match %s", name, form) {
					assert.Equal(t, sender, parts[1])
					assert.False(t, busy[sender], "sender %s is in use twice", sender)
					assert.Greater(t, parts[2], last[sender])
					busy[sender] = true
					last[sender] = parts[2]
				}
				mu.Unlock()
				mu.Lock()
				busy[sender] = false
				mu.Unlock()
				n.release(taken)
			}
		})
	}
	group.Wait()
	assert.LessOrEqual(t, len(last), 8, "senders for 8 concurrent writes")
}

// timeOfKey returns the time in the request's idempotency key.
func timeOfKey(key string) time.Time {
	_, uuid, _ := strings.Cut(key, "/")
	millis, _ := strconv.ParseInt(uuid[:8]+uuid[9:13], 16, 64)
	return time.UnixMilli(millis)
}

func TestKeyChangesOnlyWhileNothingWasApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refused := respond(503, problemNotApplied)
		script := []http.HandlerFunc{refused, respond(504, problemUnknown), refused, success}
		var keys []string
		c := cluster(t, func(w http.ResponseWriter, r *http.Request) {
			keys = append(keys, r.Header.Get("Idempotency-Key"))
			script[len(keys)-1](w, r)
		})
		require.NoError(t, putOnce(t.Context(), c))
		assert.NotEqual(t, keys[1], keys[0])
		assert.Equal(t, keys[2], keys[1])
		assert.Equal(t, keys[3], keys[2])
	})
}

const problemExpired = `{"code":"outcome_expired","outcome":"not_applied"}`

func TestWrongClockIsCorrected(t *testing.T) {
	for _, skew := range []time.Duration{-time.Hour, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			requests := 0
			c := cluster(t, func(w http.ResponseWriter, r *http.Request) {
				requests++
				now := time.Now().Add(skew)
				w.Header().Set("Date", now.UTC().Format(http.TimeFormat))
				switch ahead := timeOfKey(r.Header.Get("Idempotency-Key")).Sub(now); {
				case ahead > time.Second:
					respond(400, `{"code":"idempotency_key_ahead"}`)(w, r)
				case ahead < -time.Second:
					respond(409, problemExpired)(w, r)
				default:
					success(w, r)
				}
			})
			err := errors.Join(putOnce(t.Context(), c), putOnce(t.Context(), c))
			require.NoError(t, err, "skew %v", skew)
			assert.Equal(t, 3, requests, "skew %v", skew)
		})
	}
}

func TestRefusedKeyIsReplacedOnlyIfSafe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests atomic.Int64
		forgetful := counted(&requests, respond(409, problemExpired))
		err := putOnce(t.Context(), cluster(t, forgetful))
		assert.Equal(t, api.NotApplied, outcomeOf(err))
		assert.Equal(t, int64(1+maxClockCorrections), requests.Load())

		requests.Store(0)
		err = putOnce(t.Context(), cluster(t, hang, forgetful))
		assert.Equal(t, api.Unknown, outcomeOf(err), "after an uncertain attempt")
		assert.Equal(t, int64(1), requests.Load(), "after an uncertain attempt")
	})
}

func TestSenderIsRetiredWhenTheClockIsSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pool := &senderPool{client: "ABC", offset: time.Hour}
		s := pool.acquire()
		pool.nextIdempotencyKey(s)
		before := s.name
		pool.offset = 0
		key := pool.nextIdempotencyKey(s)
		assert.NotEqual(t, before, s.name)
		assert.LessOrEqual(t, timeOfKey(key), time.Now())
	})
}

func TestResultExpired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cluster(t, respond(200, `{"context":"7","replayed":true,"result_expired":true}`))
		object, err := c.With(Options{Once: true, ReturnValue: true}).Patch(t.Context(), "b", "k", nil)
		assert.ErrorIs(t, err, ErrResultExpired)
		assert.False(t, IsTemporary(err), "got %v, want a permanent error", err)
		require.NotNil(t, object)
		assert.Equal(t, "7", object.Context)
	})
}
