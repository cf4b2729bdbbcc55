package client

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/api"
	"github.com/rondodb/rondo/internal/pipeline"
	"github.com/rondodb/rondo/internal/test/mempipe"
)

// pipelinedNode is an in-memory node that accepts pipelines.
type pipelinedNode struct {
	pipelines *pipeline.Server
	handler   atomic.Pointer[http.HandlerFunc]
	refuses   atomic.Bool // all pipelined calls
	ordinary  atomic.Int64
	open      atomic.Int64 // pipelines
	sever     atomic.Pointer[context.CancelFunc]
}

type pipeSocket struct{ net.Conn }

func (pipeSocket) HasInput() bool { return false }
func (s pipeSocket) Abort()       { s.Close() }

type socketKey struct{}

func (n *pipelinedNode) Admit(*http.Request) bool { return !n.refuses.Load() }
func (n *pipelinedNode) Release()                 {}
func (n *pipelinedNode) Closed()                  { n.open.Add(-1) }

func (n *pipelinedNode) serveWith(handler http.HandlerFunc) { n.handler.Store(&handler) }

// breakPipeline aborts the latest pipeline.
func (n *pipelinedNode) breakPipeline() { (*n.sever.Load())() }

func (n *pipelinedNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !pipeline.IsUpgrade(r) {
		if !pipeline.IsCall(w) {
			n.ordinary.Add(1)
		}
		(*n.handler.Load())(w, r)
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	n.sever.Store(&cancel)
	socket := pipeSocket{r.Context().Value(socketKey{}).(net.Conn)}
	if err := n.pipelines.Upgrade(ctx, w, r, socket, n); err != nil {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	n.open.Add(1)
}

// withPipelines runs a test, in a bubble, with a client that has a pipeline to each of two nodes and
// starts at the first. The nodes respond with success, and have counted nothing yet.
func withPipelines(t *testing.T, run func(t *testing.T, c *Client, first, second *pipelinedNode)) {
	synctest.Test(t, func(t *testing.T) {
		var nodes []*pipelinedNode
		listeners := map[string]*mempipe.Pipes{"n0:7070": mempipe.NewPipes(), "n1:7070": mempipe.NewPipes()}
		c, err := New(Config{Nodes: []string{"n0", "n1"}, Dial: func(_ context.Context, _, addr string) (net.Conn, error) {
			return listeners[addr].Dial(), nil
		}})
		require.NoError(t, err)
		defer c.Close()

		for i, url := range c.nodes {
			n := &pipelinedNode{pipelines: pipeline.NewServer(pipeline.ServerConfig{Logger: slog.Default(), IdleTimeout: time.Hour, WriteTimeout: time.Hour})}
			n.serveWith(success)
			nodes = append(nodes, n)
			server := &http.Server{Handler: n, ConnContext: func(ctx context.Context, conn net.Conn) context.Context {
				return context.WithValue(ctx, socketKey{}, conn)
			}}
			go server.Serve(listeners[url.Host])
			defer n.pipelines.Shutdown(context.Background())
			defer server.Close()

			readTimes(t, c.Prefer(i), callsBeforePipeline+1)
			require.EqualValues(t, 1, n.open.Load(), "open pipelines")
			n.ordinary.Store(0)
		}
		run(t, c.Prefer(0), nodes[0], nodes[1])
	})
}

// readTimes makes reads that must succeed, and lets the background work of each finish.
func readTimes(t *testing.T, c *Client, times int) {
	t.Helper()
	for range times {
		require.NoError(t, get(t.Context(), c))
		synctest.Wait()
	}
}

func (n *pipelinedNode) wantCalls(t *testing.T, pipelined uint64, ordinary int64) {
	t.Helper()
	synctest.Wait()
	assert.Equal(t, pipelined, n.pipelines.Served(), "pipelined requests")
	assert.Equal(t, ordinary, n.ordinary.Load(), "ordinary requests")
}

func TestPipelinedCallsKeepTheirDeadlines(t *testing.T) {
	withPipelines(t, func(t *testing.T, c *Client, first, second *pipelinedNode) {
		var hanging atomic.Int64
		first.serveWith(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodGet {
				success(w, r)
				return
			}
			hanging.Add(1)
			defer hanging.Add(-1)
			hang(w, r)
		})
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		written := make(chan error)
		go func() { written <- put(ctx, c) }()
		synctest.Wait()

		began := time.Now()
		readTimes(t, c, 3)
		assert.Zero(t, time.Since(began), "duration of reads beside a slow write")
		err := <-written
		assert.Equal(t, api.Unknown, outcomeOf(err), "the slow write")
		assert.ErrorIs(t, err, context.DeadlineExceeded, "the slow write")
		err = put(ctx, c)
		assert.Equal(t, api.NotApplied, outcomeOf(err), "a write after its deadline")
		first.wantCalls(t, 4, 1) // the probe after the abandoned write
		second.wantCalls(t, 0, 0)
		assert.Zero(t, hanging.Load(), "the node still serves the write")
	})
}

func TestBrokenPipeline(t *testing.T) {
	for _, c := range []struct {
		name     string
		call     func(context.Context, *Client) error
		outcome  api.Outcome
		repeated int64 // on the same node
		moved    uint64
	}{
		{"a read", get, "", 1, 0},
		{"a write", put, api.Unknown, 0, 0},
		{"a write with an idempotency key", putOnce, "", 0, 1},
	} {
		withPipelines(t, func(t *testing.T, client *Client, first, second *pipelinedNode) {
			first.serveWith(func(w http.ResponseWriter, r *http.Request) {
				first.serveWith(success)
				first.breakPipeline()
				hang(w, r)
			})
			err := c.call(t.Context(), client)
			if c.outcome == "" {
				assert.NoError(t, err, c.name)
			}
			assert.Equal(t, c.outcome, outcomeOf(err), "%s: %v", c.name, err)
			first.wantCalls(t, 1, c.repeated)
			second.wantCalls(t, c.moved, 0)
		})
	}
}

func TestPipelinedCallsFailOver(t *testing.T) {
	for name, handler := range map[string]http.HandlerFunc{"silent": hang, "unavailable": respond(503, problemNotApplied)} {
		withPipelines(t, func(t *testing.T, c *Client, first, second *pipelinedNode) {
			first.serveWith(handler)
			began := time.Now()
			readTimes(t, c, 2)
			assert.LessOrEqual(t, time.Since(began), maxHedgeDelay, name)
			first.wantCalls(t, 1, 0)
			second.wantCalls(t, 2, 0)
		})
	}
}

func TestOrdinaryRequestsBesidePipeline(t *testing.T) {
	withPipelines(t, func(t *testing.T, c *Client, first, _ *pipelinedNode) {
		_, err := c.Put(t.Context(), "b", "large", make([]byte, pipeline.MaxRequestBytes))
		assert.NoError(t, err)
		first.wantCalls(t, 0, 1)

		first.refuses.Store(true)
		assert.NoError(t, put(t.Context(), c), "a refused call")
		first.wantCalls(t, 0, 2)
		first.refuses.Store(false)

		first.serveWith(respond(200, `{"context":"`+strings.Repeat("x", largeResponse)+`"}`))
		readTimes(t, c, 1)
		first.serveWith(success)
		readTimes(t, c, readsAfterLarge+1)
		first.wantCalls(t, 2, 2+readsAfterLarge)
	})
}

func TestPipelineIsClosedAndReopened(t *testing.T) {
	for name, end := range map[string]func(*Client, *pipelinedNode){
		"Close":  func(c *Client, _ *pipelinedNode) { c.Close() },
		"idle":   func(*Client, *pipelinedNode) { time.Sleep(time.Minute) },
		"broken": func(_ *Client, n *pipelinedNode) { n.breakPipeline() },
	} {
		withPipelines(t, func(t *testing.T, c *Client, first, _ *pipelinedNode) {
			end(c, first)
			synctest.Wait()
			assert.Zero(t, first.open.Load(), "%s: open pipelines", name)
			readTimes(t, c, callsBeforePipeline+2)
			if first.pipelines.Served() == 0 {
				t.Errorf("%s: no call was pipelined afterwards", name)
			}
		})
	}
}

func TestProxyWithoutUpgrades(t *testing.T) {
	for name, upgrade := range map[string]http.HandlerFunc{
		"drops the header": respond(400, ""),
		"opens no tunnel": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Upgrade", pipeline.Protocol)
		},
		"hangs": hang,
		"forwards nothing": func(w http.ResponseWriter, _ *http.Request) {
			conn, _, _ := http.NewResponseController(w).Hijack()
			defer conn.Close()
			conn.Write([]byte("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: " + pipeline.Protocol + "\r\n\r\n"))
			io.Copy(io.Discard, conn)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			var upgrades atomic.Int64
			c := cluster(t, func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == pipeline.Path {
					counted(&upgrades, upgrade)(w, r)
					return
				}
				success(w, r)
			})
			readTimes(t, c, callsBeforePipeline)
			assert.Zero(t, upgrades.Load(), "%s: a short program must not ask for a pipeline", name)

			for range 200 {
				began := time.Now()
				err := put(t.Context(), c)
				require.NoError(t, err, name)
				require.Zero(t, time.Since(began), name)
				time.Sleep(time.Second)
			}
			got := upgrades.Load()
			assert.GreaterOrEqual(t, got, int64(2), name)
			assert.LessOrEqual(t, got, int64(10), name)
		})
	}
}

func TestDisablePipelining(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests atomic.Int64
		listener := mempipe.NewPipes()
		server := &http.Server{Handler: counted(&requests, success)}
		go server.Serve(listener)
		defer server.Close()
		c, err := New(Config{DisablePipelining: true, Dial: func(context.Context, string, string) (net.Conn, error) {
			return listener.Dial(), nil
		}})
		require.NoError(t, err)
		defer c.Close()

		const reads = 2 * callsBeforePipeline
		readTimes(t, c, reads)
		assert.Equal(t, int64(reads), requests.Load(), "requests")
	})
}
