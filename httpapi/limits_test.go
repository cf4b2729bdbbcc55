package httpapi

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/httpapi/port"
	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/internal/test/race"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
	"github.com/rondodb/rondo/storage/vclock"
)

// Beyond its limit of requests in flight, the node rejects clients immediately, but still serves
// operators.
func TestOverload(t *testing.T) {
	f := newReplica(t)
	enter, leave := make(chan struct{}), make(chan struct{})
	f.get = func(context.Context, ring.Key, quorum.ReadOptions) (quorum.ReadResult, error) {
		enter <- struct{}{}
		<-leave
		return quorum.ReadResult{}, nil
	}
	url, s := serve(t, f, func(c *Config) { c.MaxRequests = 3 })
	var group sync.WaitGroup
	for range 3 {
		group.Go(func() { fetch(t, "GET", url+"/v1/kv/b/k", "") })
		<-enter
	}
	for _, method := range []string{"GET", "PUT", "DELETE"} {
		resp, body := fetch(t, method, url+"/v1/kv/b/k", "")
		assert.Equal(t, 503, resp.StatusCode, method)
		assert.Contains(t, body, "overloaded", method)
		assert.Equal(t, "1", resp.Header.Get("Retry-After"), method)
	}
	for _, path := range []string{
		"/livez", "/readyz", "/metrics", "/v1/cluster", "/v1/node", "/v1/buckets/b",
	} {
		resp, body := fetch(t, "GET", url+path, "")
		assert.Equal(t, 200, resp.StatusCode, "%s under load: %s", path, body)
	}
	close(leave)
	group.Wait()
	assert.Zero(t, s.env.Requests.InUse(), "requests still in flight")
}

// Clients that declare a body and never send it take neither request slots nor memory.
func TestUnsentBodiesHoldNoResources(t *testing.T) {
	inBubble(t, newReplica(t), func(c *Config) {
		c.MaxRequests, c.MaxValue, c.Memory = 4, 1<<20, budget.NewStage("test", 16<<20)
	}, func(t *testing.T, p *pipes, s *Server) {
		for i := range 40 {
			c := p.Dial()
			defer c.Close()
			fmt.Fprintf(c, "PUT /v1/kv/b/k HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", max(1, i%2<<20))
		}
		for range 4 { // nor those that begin, and go on slowly
			c := p.Dial()
			defer c.Close()
			fmt.Fprintf(c, "PUT /v1/kv/b/k HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s", 1<<20, strings.Repeat("x", 5000))
		}
		synctest.Wait()
		for _, value := range []string{"small", strings.Repeat("x", 1<<20)} {
			resp, body, err := p.ask("PUT", "/v1/kv/b/k", value)
			require.NoError(t, err, "a body of %d bytes", len(value))
			assert.Equal(t, 200, resp.StatusCode, "a body of %d bytes: %s", len(value), body)
		}
	})
}

// The total memory of request bodies is bounded, and is released afterwards.
func TestBodyBudget(t *testing.T) {
	f := newReplica(t)
	url, s := serve(t, f, func(c *Config) { c.MaxValue, c.Memory = 1<<20, budget.NewStage("test", 16<<20) })
	enter, leave := make(chan struct{}), make(chan struct{})
	f.put = func(
		_ context.Context, _ ring.Key, v request.Value, _ quorum.WriteOptions,
	) (quorum.WriteResult, error) {
		if len(v.Bytes) > 1000 {
			enter <- struct{}{}
			<-leave
		}
		return quorum.WriteResult{Receipt: f.receipt(2)}, nil
	}
	large := strings.Repeat("x", 1<<20)
	var group sync.WaitGroup
	for range 4 {
		group.Go(func() { fetch(t, "PUT", url+"/v1/kv/b/k", large) })
		<-enter
	}
	resp, body := fetch(t, "PUT", url+"/v1/kv/b/k", large)
	assert.Equal(t, 503, resp.StatusCode, "a fifth body")
	assert.Contains(t, body, "overloaded", "a fifth body")
	close(leave)
	group.Wait()
	resp, body = fetch(t, "PUT", url+"/v1/kv/b/k", "small")
	assert.Equal(t, 200, resp.StatusCode, body)
	assert.Zero(t, s.config.Memory.Used(), "bytes still held")
}

// The ETag changes with the visible values even if the object does not change, as when a bucket
// switches to last-writer-wins.
func TestETagFollowsVisibleValues(t *testing.T) {
	f := newReplica(t)
	url, _ := serve(t, f, nil)
	var object vclock.Object
	for i := range uint64(2) {
		object, _ = object.Put(testActor, vclock.Clock{}, vclock.Sibling{Time: i + 1, Value: []byte("x")})
	}
	tags := map[string]bool{}
	for _, object := range []vclock.Object{object, object.KeepNewestSibling()} {
		f.get = func(context.Context, ring.Key, quorum.ReadOptions) (quorum.ReadResult, error) {
			return quorum.ReadResult{Object: object, Receipt: f.receipt(2)}, nil
		}
		resp, _ := fetch(t, "GET", url+"/v1/kv/b/k", "")
		tags[resp.Header.Get("ETag")] = true
	}
	assert.Len(t, tags, 2, "distinct tags")
}

// The request's timeout becomes the coordinator's deadline, and includes the time for the body.
func TestDeadline(t *testing.T) {
	f := newReplica(t)
	var left time.Duration
	f.get = func(ctx context.Context, _ ring.Key, _ quorum.ReadOptions) (quorum.ReadResult, error) {
		at, _ := ctx.Deadline()
		left = time.Until(at)
		return quorum.ReadResult{}, nil
	}
	inBubble(t, f, nil, func(t *testing.T, p *pipes, _ *Server) {
		for query, want := range map[string]time.Duration{
			"": 5 * time.Second, "?timeout=60s": time.Minute, "?timeout=250ms": 250 * time.Millisecond,
		} {
			_, _, err := p.ask("GET", "/v1/kv/b/k"+query, "")
			require.NoError(t, err)
			if left != want {
				t.Errorf("%q: %v are left, want %v", query, left, want)
			}
		}
		const partOfABody = "PUT /v1/kv/b/k?timeout=100ms HTTP/1.1\r\nHost: x\r\nContent-Length: 100000\r\n\r\n12345"
		took, response := trickle(p.Dial(), partOfABody, "", 0)
		assert.Contains(t, response, " 504 ", "a body that does not come")
		assert.LessOrEqual(t, took, 2*time.Second, "a body that does not come")
	})
}

// 100 Continue is sent only after the rest of the request has been validated.
func TestExpectContinue(t *testing.T) {
	url, _ := serve(t, newReplica(t), nil)
	for query, want := range map[string]string{
		"": "HTTP/1.1 100 Continue\r\n", "?w=9": "HTTP/1.1 400 Bad Request\r\n",
	} {
		c, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
		require.NoError(t, err)
		c.SetDeadline(time.Now().Add(10 * time.Second))
		fmt.Fprintf(c, "PUT /v1/kv/b/k%s HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n", query)
		got, err := bufio.NewReader(c).ReadString('\n')
		require.NoError(t, err, "%q", query)
		assert.Equal(t, want, got, "%q", query)
		c.Close()
	}
}

// Only the error responses of net/http are rewritten. A value that looks like one is not.
func TestRejectionNeverTouchesValues(t *testing.T) {
	const own = "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n400 Bad Request"
	require.NotNil(t, malformedRequestProblem([]byte(own)), "the answer of net/http is not recognised")
	url, _ := serve(t, newReplica(t), nil)
	for pad := range 3 { // so that it may begin a write of its own
		value := strings.Repeat("x", pad*2048) + own
		fetch(t, "PUT", url+"/v1/kv/b/k", value)
		_, got := fetch(t, "GET", url+"/v1/kv/b/k?raw=true", "")
		assert.Equal(t, value, got)
	}
}

// A write that waited in a socket buffer while the node was paused is canceled if its client has
// disconnected.
func TestWriteOfDisconnectedClient(t *testing.T) {
	began := make(chan error, 1)
	f := newReplica(t)
	f.put = func(
		ctx context.Context, _ ring.Key, _ request.Value, _ quorum.WriteOptions,
	) (quorum.WriteResult, error) {
		began <- ctx.Err()
		return quorum.WriteResult{Receipt: f.receipt(2)}, nil
	}
	for _, request := range []string{
		"PUT /v1/kv/b/k HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n1",
		"DELETE /v1/kv/b/k HTTP/1.1\r\nHost: x\r\n\r\n",
	} {
		for _, gone := range []bool{true, false} {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			require.NoError(t, err)
			c, err := net.Dial("tcp", l.Addr().String())
			require.NoError(t, err)
			io.WriteString(c, request)
			if gone {
				c.Close()
			}
			serveOn(t, l, f, nil)
			if gone {
				assert.Error(t, <-began, "%.9q must not start without its client", request)
			} else {
				assert.NoError(t, <-began, "%.9q", request)
			}
			c.Close()
		}
	}
}

// Many clients read the response only after they have sent the whole body. They must get it even if
// the body was rejected.
func TestRefusedBodyIsDropped(t *testing.T) {
	race.SkipSlow(t)
	url, _ := serve(t, newReplica(t), nil)
	c, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
	require.NoError(t, err)
	defer c.Close()
	c.SetDeadline(time.Now().Add(time.Minute))
	const size = 40 << 20
	fmt.Fprintf(c, "PUT /v1/kv/b/k HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", size)
	_, err = c.Write(make([]byte, size))
	require.NoError(t, err, "send the body")
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	require.NoError(t, err)
	assert.Equal(t, 413, resp.StatusCode)
}

// A response does not wait for a body that the handler does not need.
func TestResponsesDoNotWaitForBodies(t *testing.T) {
	inBubble(t, newReplica(t), nil, func(t *testing.T, p *pipes, _ *Server) {
		p.ask("PUT", "/v1/kv/b/large", strings.Repeat("x", 5000))
		for _, head := range []string{
			"GET /v1/kv/b/large HTTP/1.1\r\nContent-Length: 10",
			"GET /metrics HTTP/1.1\r\nContent-Length: 10",
			"PUT /v1/kv/b/k?w=9 HTTP/1.1\r\nContent-Length: 1000",
			"PUT /v1/buckets/b HTTP/1.1\r\nContent-Length: 2000000",
			"DELETE /v1/kv/b/k HTTP/1.1\r\nTransfer-Encoding: chunked",
		} {
			c := p.Dial()
			began := time.Now()
			go io.WriteString(c, head+"\r\nHost: x\r\n\r\n")
			_, err := http.ReadResponse(bufio.NewReader(c), nil)
			took := time.Since(began)
			require.NoError(t, err, "%.30s", head)
			assert.LessOrEqual(t, took, port.LingerTimeout, "%.30s", head)
			c.Close()
		}
	})
}

// The values in an explanation hold memory until the client has read them.
func TestExplanationsTakeMemory(t *testing.T) {
	f := newReplica(t)
	f.explain = func(context.Context, ring.Key) (quorum.Explanation, error) {
		return quorum.Explanation{Replicas: make([]quorum.ReplicaState, 1)}, nil
	}
	inBubble(t, f, nil, func(t *testing.T, p *pipes, s *Server) {
		_, body, err := p.ask("GET", "/v1/explain/b/k", "")
		require.NoError(t, err)
		assert.Zero(t, s.config.Memory.Used(), "bytes held after a small response: %s", body)
		f.explain = func(context.Context, ring.Key) (quorum.Explanation, error) {
			return quorum.Explanation{
				Replicas: []quorum.ReplicaState{{Object: largeObject()}, {Object: largeObject()}},
			}, nil
		}
		c := p.Dial()
		defer c.Close()
		io.WriteString(c, "GET /v1/explain/b/k HTTP/1.1\r\nHost: x\r\n\r\n")
		synctest.Wait()
		assert.GreaterOrEqual(t, s.config.Memory.Used(), int64(2<<20), "bytes held")
	})
}

// So are the values that a write returns.
func TestReturnedValuesTakeMemory(t *testing.T) {
	f := newReplica(t)
	f.put = func(context.Context, ring.Key, request.Value, quorum.WriteOptions) (quorum.WriteResult, error) {
		return quorum.WriteResult{Object: largeObject(), Receipt: f.receipt(2)}, nil
	}
	inBubble(t, f, func(c *Config) { c.Memory = budget.NewStage("test", 1<<20) }, func(t *testing.T, p *pipes, s *Server) {
		stalled := p.hold(rawRequest("", "DELETE /v1/kv/b/k?return=value", ""))
		defer stalled.Close()
		assert.EqualValues(t, 1<<20, s.config.Memory.Used(), "bytes held")

		_, body, err := p.ask("DELETE", "/v1/kv/b/k?return=value", "")
		require.NoError(t, err)
		assert.Contains(t, body, `"outcome":"unknown"`)
	})
}

// largeObject has a value of 1 MiB.
func largeObject() vclock.Object {
	o, _ := vclock.Object{}.Put(testActor, vclock.Clock{}, vclock.Sibling{
		Time: 1, ContentType: vclock.TypeText, Value: bytes.Repeat([]byte("x"), 1<<20),
	})
	return o
}
