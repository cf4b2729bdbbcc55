package httpapi

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/cluster/watch"
	"github.com/rondodb/rondo/httpapi/call"
	"github.com/rondodb/rondo/internal/test/mempipe"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/quorum"
	"github.com/rondodb/rondo/quorum/request"
	"github.com/rondodb/rondo/ring"
)

// pipes is the listener of a server that runs in virtual time.
type pipes struct{ *mempipe.Pipes }

// inBubble runs a server in virtual time.
func inBubble(t *testing.T, f *replica, change func(*Config), run func(t *testing.T, p *pipes, s *Server)) {
	synctest.Test(t, func(t *testing.T) {
		f.changes = watch.NewSource() // waiting on a channel from outside would stop virtual time
		s := newServer(t, f, change)
		p := &pipes{mempipe.NewPipes()}
		done := make(chan error, 1)
		go func() { done <- s.Serve(p) }()
		run(t, p, s)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		assert.NoError(t, errors.Join(s.Shutdown(ctx), <-done))
	})
}

// ask sends one request on a new connection.
func (p *pipes) ask(method, target, body string) (*http.Response, string, error) {
	c := p.Dial()
	defer c.Close()
	c.SetDeadline(time.Now().Add(10 * time.Minute))
	go fmt.Fprintf(c, "%s %s HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s", method, target, len(body), body)
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return nil, "", err
	}
	b, err := io.ReadAll(resp.Body)
	return resp, string(b), err
}

// F38: ten times the node's capacity. Each rejection is immediate, has a Retry-After, and reports
// that nothing was applied. The node keeps its throughput, and serves all clients once the load
// drops.
func TestTenTimesTheCapacity(t *testing.T) {
	const slots, clients, work, duration = 4, 40, 50 * time.Millisecond, 8 * time.Second
	f := newReplica(t)
	var running, most, applied atomic.Int64
	f.put = func(
		context.Context, ring.Key, request.Value, quorum.WriteOptions,
	) (quorum.WriteResult, error) {
		n := running.Add(1)
		for old := most.Load(); n > old && !most.CompareAndSwap(old, n); old = most.Load() {
		}
		time.Sleep(work)
		running.Add(-1)
		applied.Add(1)
		return quorum.WriteResult{Receipt: f.receipt(2)}, nil
	}
	inBubble(t, f, func(c *Config) { c.MaxRequests = slots },
		func(t *testing.T, p *pipes, s *Server) {
			var ok, refused atomic.Int64
			var group sync.WaitGroup
			end := time.Now().Add(duration)
			for range clients {
				group.Go(func() {
					for time.Now().Before(end) {
						began := time.Now()
						resp, body, err := p.ask("PUT", "/v1/kv/b/k", "1")
						switch took := time.Since(began); {
						case err != nil:
							t.Error(err)
							return
						case resp.StatusCode == 200:
							ok.Add(1)
						case resp.StatusCode != 503 || resp.Header.Get("Retry-After") == "" ||
							!strings.Contains(body, `"overloaded"`) ||
							!strings.Contains(body, `"not_applied"`):
							t.Errorf("got %d %v %s", resp.StatusCode, resp.Header, body)
							return
						case took > 10*time.Millisecond:
							t.Errorf("a refusal took %v", took)
							return
						default:
							refused.Add(1)
							// clients that ignore Retry-After
							time.Sleep(50 * time.Millisecond)
						}
					}
				})
			}
			group.Wait()
			capacity := int64(slots * duration / work)
			assert.GreaterOrEqual(t, ok.Load(), capacity*8/10, "successful requests")
			assert.GreaterOrEqual(t, refused.Load(), ok.Load(), "refused requests")
			assert.LessOrEqual(t, most.Load(), int64(slots), "concurrent requests")
			assert.Equal(t, ok.Load(), applied.Load(), "applied writes")
			for range slots {
				group.Go(func() {
					resp, body, err := p.ask("PUT", "/v1/kv/b/k", "1")
					if assert.NoError(t, err, "right after the flood") {
						assert.Equal(t, 200, resp.StatusCode, "right after the flood: %s", body)
					}
				})
			}
			group.Wait()
		})
}

// trickle sends a text, and then one filler byte per pause until the server closes the connection.
// It returns when that happened, and the response.
func trickle(c net.Conn, text string, filler string, pause time.Duration) (time.Duration, string) {
	began := time.Now()
	var said bytes.Buffer
	closed := make(chan time.Duration, 1)
	go func() {
		io.Copy(&said, c) // ends when the server closes
		closed <- time.Since(began)
	}()
	_, err := io.WriteString(c, text)
	for i := 0; err == nil && filler != "" && i < 10_000; i++ {
		time.Sleep(pause)
		_, err = io.WriteString(c, filler[i%len(filler):][:1])
	}
	at := <-closed
	c.Close()
	return at, said.String()
}

// F40: clients that send nothing, send slowly, or do not read. Each is disconnected within its
// timeout, writes nothing, and blocks no other client.
func TestSlowClients(t *testing.T) {
	const head = "PUT /v1/kv/b/slow HTTP/1.1\r\nHost: x\r\n"
	f := newReplica(t)
	inBubble(t, f, nil, func(t *testing.T, p *pipes, s *Server) {
		large := strings.Repeat("x", 1<<20)
		resp, body, err := p.ask("PUT", "/v1/kv/b/large", large)
		require.NoError(t, err)
		require.Equal(t, 200, resp.StatusCode, body)
		var group sync.WaitGroup
		for name, c := range map[string]struct {
			text, filler string
			limit        time.Duration
			says         string
		}{
			"connects and says nothing":           {"", "", 5 * time.Second, ""},
			"a byte of the head each second":      {head, "X-Filler: filler filler filler ", 5 * time.Second, ""},
			"half a request line":                 {"PUT /v1/kv/b/sl", "", 5 * time.Second, ""},
			"no body, large one declared":         {head + "Content-Length: 1000000\r\n\r\n", "", 6 * time.Second, " 504 "},
			"a byte of a large body each second":  {head + "Content-Length: 1000000\r\n\r\n", "x", 6 * time.Second, " 504 "},
			"a byte of a chunk each second":       {head + "Transfer-Encoding: chunked\r\n\r\nffff\r\n", "x", 6 * time.Second, " 504 "},
			"a byte of a small body each second":  {head + "Content-Length: 20000\r\n\r\n", "x", 6 * time.Second, " 504 "},
			"idle after an answer":                {"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n", "", 2*time.Minute + time.Second, " 200 "},
			"half a request after an answer":      {"GET /livez HTTP/1.1\r\nHost: x\r\n\r\nGET /li", "", 6 * time.Second, " 200 "},
			"a second head, slowly, after answer": {"GET /livez HTTP/1.1\r\nHost: x\r\n\r\nGET /li", "vez?", 6 * time.Second, " 200 "},
		} {
			group.Go(func() {
				at, said := trickle(p.Dial(), c.text, c.filler, time.Second)
				assert.LessOrEqual(t, at, c.limit, name)
				assert.GreaterOrEqual(t, at, 4*time.Second, name)
				assert.Contains(t, said, c.says, name)
				if c.says == "" && said != "" {
					assert.Regexp(t, `^HTTP/1\.1 4`, said, name)
				}
			})
		}
		group.Go(func() { // asks for a large value and does not read the answer
			c := p.Dial()
			defer c.Close()
			io.WriteString(c, "GET /v1/kv/b/large?raw=true HTTP/1.1\r\nHost: x\r\n\r\n")
			time.Sleep(4 * time.Minute)
			n, _ := io.Copy(io.Discard, c)
			assert.LessOrEqual(t, n, int64(1<<16), "an answer was held for four minutes")
		})
		for range 20 { // meanwhile
			resp, body, err := p.ask("PUT", "/v1/kv/b/k", "1")
			if assert.NoError(t, err) {
				assert.Equal(t, 200, resp.StatusCode, body)
			}
			time.Sleep(time.Second)
		}
		group.Wait()
		resp, body, err = p.ask("GET", "/v1/kv/b/slow", "")
		require.NoError(t, err)
		assert.Equal(t, 404, resp.StatusCode, "half a body was written: %s", body)
		synctest.Wait()
		assert.Zero(t, s.port.OpenConnections(), "open connections")
		assert.Zero(t, s.config.Memory.Used(), "bytes held for bodies")
	})
}

// F40: idle clients occupy all connections up to the limit. Other clients are still served
// immediately.
func TestSilentClientsHoldEveryConnection(t *testing.T) {
	inBubble(t, newReplica(t), func(c *Config) { c.MaxConnections = 50 },
		func(t *testing.T, p *pipes, s *Server) {
			var silent []net.Conn
			for range 150 {
				silent = append(silent, p.Dial())
				synctest.Wait()
			}
			assert.Equal(t, 50, s.port.OpenConnections(), "open connections")
			began := time.Now()
			resp, body, err := p.ask("GET", "/livez", "")
			if assert.NoError(t, err) {
				assert.Equal(t, 200, resp.StatusCode, body)
			}
			assert.Zero(t, time.Since(began), "response time")
			for _, c := range silent {
				c.Close()
			}
		})
}

// F40: an endless chunked body is rejected at the value size limit, and its memory is released.
func TestBodyWithoutEnd(t *testing.T) {
	f := newReplica(t)
	inBubble(t, f, func(c *Config) { c.MaxValue = 1 << 20 },
		func(t *testing.T, p *pipes, s *Server) {
			c := p.Dial()
			defer c.Close()
			c.SetDeadline(time.Now().Add(10 * time.Minute))
			var sent, most atomic.Int64
			go func() {
				chunk := "10000\r\n" + strings.Repeat("x", 1<<16) + "\r\n"
				_, err := io.WriteString(c, "PUT /v1/kv/b/endless HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n")
				for err == nil && sent.Load() < 64<<20 {
					_, err = io.WriteString(c, chunk)
					sent.Add(1 << 16)
					most.Store(max(most.Load(), s.config.Memory.Used()))
				}
			}()
			resp, err := http.ReadResponse(bufio.NewReader(c), nil)
			require.NoError(t, err)
			require.Equal(t, 413, resp.StatusCode)
			c.Close()
			synctest.Wait()
			assert.LessOrEqual(t, sent.Load(), int64(16<<20), "bytes received")
			assert.LessOrEqual(t, most.Load(), int64(call.BodyCopies*(1<<20+1)), "bytes held")
			assert.Zero(t, s.config.Memory.Used(), "bytes still held")
			resp, body, err := p.ask("GET", "/v1/kv/b/endless", "")
			require.NoError(t, err)
			assert.Equal(t, 404, resp.StatusCode, "the value was written: %s", body)
		})
}

// F40, F45: requests with an ambiguous length. None can smuggle a second request in its body.
func TestFramingIsNotConfused(t *testing.T) {
	const inner = "PUT /v1/kv/b/smuggled HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n1"
	url, _ := serve(t, newReplica(t), nil)
	addr := strings.TrimPrefix(url, "http://")
	length := func(s string) string { return fmt.Sprintf("Content-Length: %d\r\n", len(s)) }
	chunked := "Transfer-Encoding: chunked\r\n"
	for name, c := range map[string]struct {
		method, fields, body string
		status               string // of the only answer
	}{
		"two lengths":               {"PUT", "Content-Length: 0\r\n" + length(inner), inner, " 400 "},
		"two lengths in one":        {"PUT", fmt.Sprintf("Content-Length: 0, %d\r\n", len(inner)), inner, " 400 "},
		"length with a sign":        {"PUT", "Content-Length: +0\r\n", inner, " 400 "},
		"length in hex":             {"PUT", "Content-Length: 0x0\r\n", inner, " 400 "},
		"empty length":              {"PUT", "Content-Length: \r\n", inner, " 400 "},
		"negative length":           {"PUT", "Content-Length: -1\r\n", inner, " 400 "},
		"length beyond 64 bits":     {"PUT", "Content-Length: 18446744073709551616\r\n", inner, " 400 "},
		"space before the colon":    {"PUT", "Content-Length : 0\r\n", inner, " 400 "},
		"folded length":             {"PUT", fmt.Sprintf("Content-Length:\r\n %d\r\n", len(inner)), inner, " 200 "},
		"unknown coding":            {"PUT", "Transfer-Encoding: gzip\r\n", inner, " 400 "},
		"coding twice":              {"PUT", chunked + chunked, "0\r\n\r\n" + inner, " 400 "},
		"two codings":               {"PUT", "Transfer-Encoding: chunked, identity\r\n", "0\r\n\r\n" + inner, " 400 "},
		"coding with a tab":         {"PUT", "Transfer-Encoding:\x0bchunked\r\n", "0\r\n\r\n" + inner, " 400 "},
		"bad chunk size":            {"PUT", chunked, "0x5\r\nabcde\r\n0\r\n\r\n" + inner, " 400 "},
		"negative chunk size":       {"PUT", chunked, "-1\r\nabcde\r\n0\r\n\r\n" + inner, " 400 "},
		"chunk size beyond 64 bits": {"PUT", chunked, "10000000000000005\r\nabcde\r\n0\r\n\r\n" + inner, " 400 "},
		"chunk longer than said":    {"PUT", chunked, "1\r\nabc\r\n0\r\n\r\n" + inner, " 400 "},
		"GET with a body":           {"GET", length(inner), inner, " 400 "},
		"GET with a chunked body":   {"GET", chunked, fmt.Sprintf("%x\r\n%s\r\n0\r\n\r\n", len(inner), inner), " 400 "},
		"HEAD with a body":          {"HEAD", length(inner), inner, " 404 "},
		"DELETE with a body":        {"DELETE", length(inner), inner, " 400 "},
		"POST with a body":          {"POST", length(inner), inner, " 405 "},
		"refused, with a body":      {"PUT", "If-Match: *\r\n" + length(inner), inner, " 400 "},
		"too large, with a body":    {"PUT", "Content-Length: 1000000000\r\n", inner, " 413 "},
	} {
		conn, err := net.Dial("tcp", addr)
		require.NoError(t, err)
		conn.SetDeadline(time.Now().Add(10 * time.Second))
		key := strings.ReplaceAll(name, " ", "-")
		io.WriteString(conn, c.method+" /v1/kv/b/"+key+" HTTP/1.1\r\nHost: x\r\n"+c.fields+"\r\n"+
			c.body)
		conn.(*net.TCPConn).CloseWrite()
		said, err := io.ReadAll(conn)
		conn.Close()
		if err != nil {
			t.Errorf("%s: %v after %q", name, err, said)
		}
		assert.Equal(t, 1, strings.Count(string(said), "HTTP/1.1 "), "%s: responses in %q", name, said)
		assert.Regexp(t, `^HTTP/1\.1`+c.status, string(said), name)
		resp, body := fetch(t, "GET", url+"/v1/kv/b/smuggled", "")
		assert.Equal(t, 404, resp.StatusCode, "%s: the inner request was executed: %s", name, body)
	}
	// With both Transfer-Encoding and Content-Length, the former wins (RFC 9112, section 6.3): the
	// value is the chunks, whatever the length says.
	conn, err := net.Dial("tcp", addr)
	require.NoError(t, err)
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(10 * time.Second))
	io.WriteString(conn, "PUT /v1/kv/b/both HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n"+chunked+
		"\r\n5\r\nwhole\r\n0\r\n\r\n")
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	require.NoError(t, err)
	assert.Contains(t, []int{200, 400}, resp.StatusCode)
	if resp.StatusCode == 200 {
		_, got := fetch(t, "GET", url+"/v1/kv/b/both?raw=true", "")
		assert.Equal(t, "whole", got)
	}
}

// A proxy that goes by the length would take what follows the chunks for a part of the body.
func TestChunksWithALengthEndTheConnection(t *testing.T) {
	url, _ := serve(t, newReplica(t), nil)
	const next = "GET /livez HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
	for header, responses := range map[string]int{"Content-Type: text/plain": 2, "content-LENGTH: 70": 1} {
		conn, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
		require.NoError(t, err)
		defer conn.Close()
		require.NoError(t, conn.SetDeadline(time.Now().Add(10*time.Second)))
		_, err = io.WriteString(conn, "PUT /v1/kv/b/k HTTP/1.1\r\nHost: x\r\n"+header+
			"\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nv\r\n0\r\n\r\n"+next)
		require.NoError(t, err)
		received, err := io.ReadAll(conn)
		require.NoError(t, err)
		assert.Equal(t, responses, strings.Count(string(received), "HTTP/1.1 200 "), header)
	}
}

// F45: unusual but valid HTTP, each case with its exact response.
func TestOddRequests(t *testing.T) {
	url, _ := serve(t, newReplica(t), nil)
	addr := strings.TrimPrefix(url, "http://")
	fetch(t, "PUT", url+"/v1/kv/b/k", "1")
	for name, c := range map[string]struct{ wire, status string }{
		"absolute target":       {"GET http://elsewhere/v1/kv/b/k?raw=true HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", "200"},
		"HTTP/1.0":              {"GET /v1/kv/b/k?raw=true HTTP/1.0\r\n\r\n", "200"},
		"HTTP/1.0 without end":  {"PUT /v1/kv/b/old HTTP/1.0\r\n\r\nvalue", "200"}, // no length: an empty value
		"bare line feeds":       {"GET /v1/kv/b/k?raw=true HTTP/1.1\nHost: x\nConnection: close\n\n", "200"},
		"OPTIONS of the server": {"OPTIONS * HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", "404"},
		"CONNECT":               {"CONNECT x:80 HTTP/1.1\r\nHost: x:80\r\nConnection: close\r\n\r\n", "404"},
		"another expectation":   {"PUT /v1/kv/b/expect HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nExpect: 200-ok\r\nConnection: close\r\n\r\n1", "417"},
		"HTTP/2 preface":        {"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "404"},
		"later version":         {"GET /v1/kv/b/k HTTP/3.0\r\nHost: x\r\n\r\n", "400"},
		"two hosts":             {"GET /v1/kv/b/k HTTP/1.1\r\nHost: x\r\nHost: y\r\n\r\n", "400"},
		"a method in lower case": {
			"put /v1/kv/b/lower HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nConnection: close\r\n\r\n1",
			"405",
		},
		"upgrade is not taken up": {"GET /v1/kv/b/k?raw=true HTTP/1.1\r\nHost: x\r\nConnection: upgrade, close\r\nUpgrade: h2c\r\n\r\n", "200"},
	} {
		conn, err := net.Dial("tcp", addr)
		require.NoError(t, err)
		conn.SetDeadline(time.Now().Add(10 * time.Second))
		io.WriteString(conn, c.wire)
		said, err := io.ReadAll(conn)
		conn.Close()
		assert.NoError(t, err, name)
		_, status, _ := strings.Cut(string(said), " ")
		assert.Regexp(t, "^"+c.status, status, name)
	}
	for key, want := range map[string]int{"expect": 404, "lower": 404, "k": 200} {
		resp, body := fetch(t, "GET", url+"/v1/kv/b/"+key, "")
		assert.Equal(t, want, resp.StatusCode, "%s afterwards: %s", key, body)
	}
}

// noted counts the requests that ask for the settings of a bucket.
type noted struct {
	Buckets
	asked *atomic.Int64
}

func (n noted) Resolve(bucket string) (string, request.Bucket) {
	n.asked.Add(1)
	return n.Buckets.Resolve(bucket)
}

// F45: if a client resets its connection in the middle of a body, nothing is written and nothing
// leaks.
func TestAbortInTheBody(t *testing.T) {
	f := newReplica(t)
	var puts atomic.Int64
	f.put = func(
		context.Context, ring.Key, request.Value, quorum.WriteOptions,
	) (quorum.WriteResult, error) {
		puts.Add(1)
		return quorum.WriteResult{Receipt: f.receipt(2)}, nil
	}
	var opened atomic.Int64 // requests whose body is read next
	url, s := serve(t, f, func(c *Config) { c.Buckets = noted{c.Buckets, &opened} })
	for _, wire := range []string{
		"Content-Length: 10\r\n\r\n12345", "Content-Length: 1000000\r\n\r\n" +
			strings.Repeat("x", 100_000),
		"Transfer-Encoding: chunked\r\n\r\n5\r\n12345\r\n",
		"Transfer-Encoding: chunked\r\n\r\n20000\r\n" + strings.Repeat("x", 100_000),
	} {
		conn, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
		require.NoError(t, err)
		io.WriteString(conn, "PUT /v1/kv/b/k HTTP/1.1\r\nHost: x\r\n"+wire)
		poll.Until(t, "the body to be read", 5*time.Second, time.Millisecond, func() error {
			return poll.Expect(opened.Load() != 0, "it was not opened")
		})
		conn.(*net.TCPConn).SetLinger(0) // Close resets
		conn.Close()
		opened.Store(0)
		poll.Until(t, "the connection to close", 5*time.Second, time.Millisecond, func() error {
			return poll.Equal(0, s.port.OpenConnections())
		})
	}
	assert.Zero(t, puts.Load(), "writes")
	assert.Zero(t, s.config.Memory.Used(), "bytes still held")
}
