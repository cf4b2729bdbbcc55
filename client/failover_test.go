package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/test/mempipe"
)

const (
	problemNotApplied = `{"code":"quorum_unavailable","outcome":"not_applied"}`
	problemUnknown    = `{"code":"quorum_timeout","outcome":"unknown"}`
)

// cluster returns a client of in-memory nodes n0, n1, … that starts at n0. Connecting to a node with
// a nil handler hangs. Call it in a synctest bubble.
func cluster(t *testing.T, handlers ...http.HandlerFunc) *Client {
	t.Helper()
	var nodes []string
	dialers := map[string]func() net.Conn{}
	for i, handler := range handlers {
		addr := fmt.Sprintf("n%d:7070", i)
		nodes = append(nodes, addr)
		if handler == nil {
			continue
		}
		pipes := mempipe.NewPipes()
		server := &http.Server{Handler: handler}
		go func() { _ = server.Serve(pipes) }()
		t.Cleanup(func() { _ = server.Close() })
		dialers[addr] = func() net.Conn { return pipes.Dial() }
	}
	c, err := New(Config{Nodes: nodes, Dial: func(ctx context.Context, _, addr string) (net.Conn, error) {
		if dial := dialers[addr]; dial != nil {
			return dial(), nil
		}
		<-ctx.Done()
		return nil, ctx.Err()
	}})
	require.NoError(t, err)
	t.Cleanup(func() {
		c.Close()
		time.Sleep(time.Minute) // lets slow handlers end before the bubble does
	})
	return c.Prefer(0)
}

func respond(status int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		w.WriteHeader(status)
		io.WriteString(w, body)
	}
}

// success is a valid response to both a key request and a batch of one operation.
var success = respond(200, `{"context":"1","results":[{"status":200}]}`)

func hang(_ http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	<-r.Context().Done()
}

func after(delay time.Duration, handler http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(delay)
		handler(w, r)
	}
}

func counted(requests *atomic.Int64, handler http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		handler(w, r)
	}
}

func outcomeOf(err error) api.Outcome {
	var e *Error
	if !errors.As(err, &e) {
		return ""
	}
	return e.Outcome
}

func get(ctx context.Context, c *Client) error {
	_, err := c.Get(ctx, "b", "k")
	return err
}

func put(ctx context.Context, c *Client) error {
	_, err := c.Put(ctx, "b", "k", nil)
	return err
}

func putOnce(ctx context.Context, c *Client) error { return put(ctx, c.With(Options{Once: true})) }

func batchOf(operation api.Operation) func(context.Context, *Client) error {
	return func(ctx context.Context, c *Client) error {
		results, err := c.Batch(ctx, "b", []api.Operation{operation})
		if err == nil && results[0].Status != http.StatusOK {
			return &Error{Problem: results[0].Problem}
		}
		return err
	}
}

func TestClientsStartAtRandomNodes(t *testing.T) {
	seen := map[int]bool{}
	for range 200 {
		c, err := New(Config{Nodes: []string{"a", "b", "c"}})
		require.NoError(t, err)
		seen[c.rotation.order()[0]] = true
	}
	assert.Len(t, seen, 3, "first nodes of the clients")
}

func TestFailoverRule(t *testing.T) {
	const deadline = 3 * time.Second
	failedResult := func(outcome string) http.HandlerFunc {
		return respond(200, `{"results":[{"status":503,"outcome":"`+outcome+`"}]}`)
	}
	draining := func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Connection", "close")
		success(w, r)
	}
	getBatch := batchOf(api.Operation{Key: "k", Get: true})
	putBatch := batchOf(api.Operation{Key: "k"})
	for name, test := range map[string]struct {
		call     func(context.Context, *Client) error
		first    http.HandlerFunc
		repeated bool        // on the second node
		outcome  api.Outcome // "" = success
		took     time.Duration
	}{
		"read, silence":            {get, hang, true, "", deadline / 3},
		"read, 500":                {get, respond(500, ""), true, "", 0},
		"read, draining":           {get, draining, false, "", 0},
		"write, silence":           {put, hang, false, api.Unknown, deadline},
		"write, slow":              {put, after(2500*time.Millisecond, success), false, "", 2500 * time.Millisecond},
		"write, no connection":     {put, nil, true, "", deadline / 3},
		"write, not applied":       {put, respond(503, problemNotApplied), true, "", 0},
		"write, unknown":           {put, respond(504, problemUnknown), false, api.Unknown, 0},
		"write, error of a proxy":  {put, respond(502, ""), false, api.Unknown, 0},
		"keyed write, silence":     {putOnce, hang, true, "", deadline / 3},
		"keyed write, unknown":     {putOnce, respond(504, problemUnknown), true, "", 0},
		"batch of gets, silence":   {getBatch, hang, true, "", deadline / 3},
		"batch of gets, 5xx":       {getBatch, failedResult(""), true, "", 0},
		"batch write, silence":     {putBatch, hang, false, api.Unknown, deadline},
		"batch write, not applied": {putBatch, failedResult("not_applied"), true, "", 0},
		"batch write, unknown":     {putBatch, failedResult("unknown"), false, api.Unknown, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var second atomic.Int64
				c := cluster(t, test.first, counted(&second, success))
				ctx, cancel := context.WithTimeout(t.Context(), deadline)
				defer cancel()
				began := time.Now()
				err := test.call(ctx, c)
				if test.outcome == "" {
					assert.NoError(t, err)
				}
				assert.Equal(t, test.outcome, outcomeOf(err), "error: %v", err)
				if took := time.Since(began); took != test.took {
					t.Errorf("took %v, want %v", took, test.took)
				}
				if repeated := second.Load() > 0; repeated != test.repeated {
					t.Errorf("repeated: %t, want %t", repeated, test.repeated)
				}
				time.Sleep(time.Until(began.Add(silenceLimit)))
				synctest.Wait()
				assert.Equal(t, 1, c.rotation.order()[0], "node of the next request")
			})
		})
	}
}

func TestHedgingDoesNotCutASlowNodeShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cluster(t, after(10*time.Second, success), hang, respond(503, problemNotApplied))
		assert.NoError(t, get(t.Context(), c))
	})
}

func TestExpectedDelaysDoNotCauseFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var second atomic.Int64
		c := cluster(t, after(30*time.Second, success), counted(&second, success))
		err := c.Do(t.Context(), Request{Path: "/", Query: url.Values{"wait": {"30s"}}}, nil)
		require.NoError(t, err, "long poll")
		assert.Zero(t, second.Load(), "long poll")

		trickle := func(w http.ResponseWriter, _ *http.Request) {
			for range 10 {
				io.WriteString(w, " ")
				w.(http.Flusher).Flush()
				time.Sleep(time.Second)
			}
			io.WriteString(w, "{}")
		}
		err = get(t.Context(), cluster(t, trickle, counted(&second, success)))
		require.NoError(t, err, "slow download")
		assert.Zero(t, second.Load(), "slow download")
	})
}

func TestOutcomeCoversAllAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		taken := respond(412, `{"code":"precondition_failed","outcome":"not_applied"}`)
		err := put(t.Context(), cluster(t, hang, taken).With(Options{IfAbsent: true}))
		assert.Equal(t, api.Unknown, outcomeOf(err), "a silent node has the write")
		err = put(t.Context(), cluster(t, nil, taken).With(Options{IfAbsent: true}))
		assert.Equal(t, api.NotApplied, outcomeOf(err), "nothing was sent to the silent node")

		c := cluster(t, respond(200, `{"results":[{"status":503,"outcome":"not_applied"}]}`), hang)
		err = batchOf(api.Operation{Key: "k"})(t.Context(), c)
		assert.Equal(t, api.Unknown, outcomeOf(err), "a silent node has the repeated batch")
	})
}

// One node hangs, and the others reject writes until they have elected a new leader.
func TestClientDoesNotReturnToASilentNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		electing := func(w http.ResponseWriter, r *http.Request) {
			if time.Since(began) < 3*time.Second {
				respond(503, problemNotApplied)(w, r)
				return
			}
			success(w, r)
		}
		var silent atomic.Int64
		c := cluster(t, counted(&silent, hang), electing, electing)
		err := putOnce(t.Context(), c)
		took := time.Since(began)
		require.NoError(t, err)
		assert.LessOrEqual(t, took, 5*time.Second)
		assert.Equal(t, int64(1), silent.Load())
	})
}

func TestCancellationEndsTheRequestAndKeepsTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cluster(t, hang, success)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Millisecond, cancel)
		err := get(ctx, c)
		require.ErrorIs(t, err, context.Canceled)
		assert.Zero(t, c.rotation.order()[0])
	})
}

// A TCP load balancer sends the first connection to a partitioned node, and all others to a healthy one.
func TestSingleAddressReconnects(t *testing.T) {
	for _, addresses := range [][]string{{"balancer"}, {"balancer", "balancer"}} {
		synctest.Test(t, func(t *testing.T) {
			var nodes []*mempipe.Pipes
			for _, handler := range []http.HandlerFunc{respond(503, problemNotApplied), success} {
				listener := mempipe.NewPipes()
				server := &http.Server{Handler: handler}
				go server.Serve(listener)
				defer server.Close()
				nodes = append(nodes, listener)
			}
			var dials atomic.Int64
			c, err := New(Config{Nodes: addresses, Dial: func(context.Context, string, string) (net.Conn, error) {
				return nodes[min(dials.Add(1)-1, 1)].Dial(), nil
			}})
			require.NoError(t, err)
			defer c.Close()

			err = put(t.Context(), c)
			if got, want := err == nil, len(addresses) > 1; got != want {
				t.Errorf("%v: the first write succeeds: got %t (%v), want %t", addresses, got, err, want)
			}
			assert.NoError(t, put(t.Context(), c), "%v", addresses)
		})
	}
}
