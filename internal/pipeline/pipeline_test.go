package pipeline

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/wire"
)

const (
	testIdleTimeout  = 2 * time.Minute
	testWriteTimeout = 10 * time.Second
)

// testHandler has a limited number of slots.
type testHandler struct {
	http.HandlerFunc
	limit  int64
	slots  atomic.Int64
	closed atomic.Bool
}

func (h *testHandler) Admit(*http.Request) bool {
	if h.slots.Add(1) > h.limit {
		h.slots.Add(-1)
		return false
	}
	return true
}

func (h *testHandler) Release() { h.slots.Add(-1) }
func (h *testHandler) Closed()  { h.closed.Store(true) }

// testSocket is a Socket, and the ResponseWriter of the request that upgrades it.
type testSocket struct {
	net.Conn
	http.ResponseWriter
	hasInput *atomic.Bool
}

func (s testSocket) Write(b []byte) (int, error) { return s.Conn.Write(b) }
func (s testSocket) HasInput() bool              { return s.hasInput.Load() }
func (s testSocket) Abort()                      { s.Close() }

func (s testSocket) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	return s, bufio.NewReadWriter(bufio.NewReader(s), nil), nil
}

// testServer is a server with one upgraded connection, in a synctest bubble.
type testServer struct {
	*Server
	t       *testing.T
	handler *testHandler
	client  net.Conn // after the handshake

	hasInput atomic.Bool // what the server's socket reports
}

func withServer(t *testing.T, serve http.HandlerFunc, run func(s *testServer)) {
	synctest.Test(t, func(t *testing.T) {
		client, socket := net.Pipe()
		s := &testServer{
			Server:  NewServer(ServerConfig{Logger: slog.New(slog.DiscardHandler), IdleTimeout: testIdleTimeout, WriteTimeout: testWriteTimeout}),
			t:       t,
			handler: &testHandler{HandlerFunc: serve, limit: 10 * MaxCalls},
			client:  client,
		}
		upgrade := httptest.NewRequest(http.MethodGet, Path, nil)
		upgrade.Header.Set("Authorization", "Bearer secret")
		require.NoError(t, s.Upgrade(t.Context(), testSocket{Conn: socket}, upgrade, testSocket{Conn: socket, hasInput: &s.hasInput}, s.handler))
		_, err := io.ReadFull(client, make([]byte, len(directResponse)))
		require.NoError(t, err)

		run(s)

		client.Close()
		assert.NoError(t, s.Shutdown(t.Context()))
		assert.Zero(t, s.handler.slots.Load(), "slots in use after the end")
		assert.True(t, s.handler.closed.Load(), "closed after the end")
	})
}

func (s *testServer) connect() *Conn {
	s.t.Helper()
	conn, err := NewConn(s.client, func() {})
	require.NoError(s.t, err)
	return conn
}

// testCall is a call that can be waited for.
type testCall struct {
	Call
	done chan struct{}
}

func newTestCall(method, target, body string) *testCall {
	c := &testCall{Call: Call{Method: method, Target: target, Body: []byte(body)}, done: make(chan struct{})}
	c.Done = func() { close(c.done) }
	return c
}

func start(t *testing.T, conn *Conn, method, target, body string) *testCall {
	t.Helper()
	c := newTestCall(method, target, body)
	if !conn.Start(&c.Call) {
		t.Fatalf("%s %s was not started", method, target)
	}
	return c
}

func (c *testCall) wait() *testCall {
	<-c.done
	return c
}

func (c *testCall) hasEnded() bool {
	synctest.Wait()
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

func requestFrame(id uint64, method, target string, header http.Header) []byte {
	var w wire.Writer
	w.Text(method)
	w.Text(target)
	writeHeader(&w, header)
	endHeaders(&w)
	return appendFrame(nil, frameRequest, id, w.B, nil)
}

var largeBody = bytes.Repeat([]byte("0123456789"), 10*PartBytes)

// byPath serves a few kinds of responses.
func byPath(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/hang":
		<-r.Context().Done()
	case "/slow":
		time.Sleep(500 * time.Millisecond)
	case "/large":
		w.Write(largeBody[:7])
		w.Write(largeBody[7:])
	case "/panic":
		panic("a bug")
	case "/stranger":
		w.WriteHeader(http.StatusUnauthorized)
	default:
		w.Header().Set("Seen", r.Method+" "+r.RequestURI+" "+r.Header.Get("Authorization")+" "+r.Header.Get("If-Match"))
		w.WriteHeader(http.StatusCreated)
		io.Copy(w, r.Body)
	}
}

func TestCallsAreIndependent(t *testing.T) {
	withServer(t, byPath, func(s *testServer) {
		conn := s.connect()
		hanging := start(s.t, conn, "GET", "/hang", "")
		panicking := start(s.t, conn, "GET", "/panic", "")
		large := start(s.t, conn, "GET", "/large", "")
		echo := newTestCall("PUT", "/a%2Fb?w=all", "body")
		echo.Header = http.Header{"if-match": {"7"}}
		conn.Start(&echo.Call)

		echo.wait()
		seen := echo.ResponseHeader().Get("Seen")
		assert.Equal(s.t, http.StatusCreated, echo.Status)
		assert.Equal(s.t, "body", string(echo.ResponseBody))
		assert.Equal(s.t, "PUT /a%2Fb?w=all Bearer secret 7", seen)
		if !bytes.Equal(large.wait().ResponseBody, largeBody) {
			s.t.Errorf("large response differs: got %d bytes and error %v, want the %d bytes sent",
				len(large.ResponseBody), large.Err, len(largeBody))
		}
		assert.ErrorIs(s.t, panicking.wait().Err, errAborted, "after a panic")

		if hanging.hasEnded() {
			s.t.Fatal("the hanging call has ended")
		}
		conn.Cancel(&hanging.Call, context.Canceled)
		require.True(s.t, hanging.hasEnded(), "the call ends on Cancel")
		assert.ErrorIs(s.t, hanging.Err, context.Canceled)
		assert.Zero(s.t, s.handler.slots.Load(), "slots in use")
		assert.NoError(s.t, start(s.t, conn, "GET", "/", "").wait().Err, "a later call")
	})
}

func TestLargeResponsesTakeTurns(t *testing.T) {
	withServer(t, byPath, func(s *testServer) {
		s.client.Write(requestFrame(1, "GET", "/large", nil))
		synctest.Wait()
		s.client.Write(requestFrame(2, "GET", "/small", nil))
		synctest.Wait()

		reader := bufio.NewReader(s.client)
		for parts := 0; parts <= queuedParts; parts++ {
			f, err := readFrame(reader, maxResponseFrame)
			if err != nil {
				s.t.Errorf("after %d parts: %v", parts, err)
				return
			}
			if f.id == 2 {
				return
			}
		}
		s.t.Errorf("more than %d parts came before the small response", queuedParts)
	})
}

func TestUnsupportedCallsAreRefused(t *testing.T) {
	never := func(_ http.ResponseWriter, r *http.Request) { t.Errorf("served %s %q %q", r.Method, r.URL, r.Header) }
	withServer(t, never, func(s *testServer) {
		conn := s.connect()
		calls := []*testCall{
			newTestCall("HEAD", "/", ""),
			newTestCall("GET", "http://elsewhere/", ""),
			newTestCall("GET", "/a b", ""),
			newTestCall("GET", "/%zz", ""),
			newTestCall("GET", "/\n", ""),
		}
		for name, value := range map[string]string{"authorization": "x", "Origin": "x", "Content-Length": "1", "A b": "x", "A": "x\r\ny", "B": " x"} {
			call := newTestCall("GET", "/", "")
			call.Header = http.Header{name: {value}}
			calls = append(calls, call)
		}
		for _, call := range calls {
			require.True(s.t, conn.Start(&call.Call), "%s %q %q", call.Method, call.Target, call.Header)
			assert.ErrorIs(s.t, call.wait().Err, ErrNotServed, "%s %q %q", call.Method, call.Target, call.Header)
		}
		if conn.Start(&newTestCall("PUT", "/", strings.Repeat("x", MaxRequestBytes)).Call) {
			s.t.Error("a call that is too large was started")
		}
	})
}

func TestCallsInFlightAreLimited(t *testing.T) {
	withServer(t, byPath, func(s *testServer) {
		go io.Copy(io.Discard, s.client)
		for id := range uint64(MaxCalls + 10) {
			s.client.Write(requestFrame(id+1, "GET", "/hang", nil))
		}
		synctest.Wait()
		if got := s.handler.slots.Load(); got != MaxCalls {
			s.t.Errorf("%d calls are in flight, want %d", got, MaxCalls)
		}
	})
}

func TestWorkersEndAfterBurst(t *testing.T) {
	withServer(t, byPath, func(s *testServer) {
		conn := s.connect()
		var calls []*testCall
		for range 2 * maxIdleWorkers {
			calls = append(calls, start(s.t, conn, "GET", "/slow", ""))
		}
		for _, call := range calls {
			call.wait()
		}
		synctest.Wait()
		if got := len(s.workers.idle); got != maxIdleWorkers {
			s.t.Errorf("%d workers are left, want %d", got, maxIdleWorkers)
		}
	})
}

func TestClientThatNeverReads(t *testing.T) {
	withServer(t, byPath, func(s *testServer) {
		s.handler.limit = 10
		sent := uint64(0)
		for ; sent < 10*MaxCalls; sent++ {
			if _, err := s.client.Write(requestFrame(sent+1, "GET", "/large", nil)); err != nil {
				break
			}
		}
		synctest.Wait()
		assert.LessOrEqual(s.t, sent, uint64(2*MaxCalls), "requests that the server has read")
		assert.True(s.t, s.handler.closed.Load(), "closed")
	})
}

func TestInvalidFramesCloseTheConnection(t *testing.T) {
	for name, input := range map[string][]byte{
		"too large":    appendFrame(nil, frameRequest, 1, make([]byte, MaxRequestBytes+1), nil)[:frameHeaderBytes],
		"unknown type": appendFrame(nil, frameResponse, 1, nil, nil),
		"truncated":    appendFrame(nil, frameRequest, 1, []byte{3, 'G'}, nil),
		"repeated ID":  bytes.Repeat(requestFrame(1, "GET", "/hang", nil), 2),
		"many headers": requestFrame(1, "GET", "/", http.Header{"A": make([]string, maxHeaders+1)}),
	} {
		withServer(t, byPath, func(s *testServer) {
			s.client.Write(input)
			synctest.Wait()
			if !s.handler.closed.Load() {
				s.t.Errorf("%s: the connection is open", name)
			}
		})
	}
}

func TestGoAwayLosesNoCall(t *testing.T) {
	withServer(t, byPath, func(s *testServer) {
		s.client.Write(requestFrame(1, "PUT", "/slow", nil))
		synctest.Wait()
		s.GoAway()
		s.client.Write(requestFrame(2, "PUT", "/crossing", nil))

		reader := bufio.NewReader(s.client)
		for _, want := range []frameType{frameGoAway, frameResponse} {
			f, err := readFrame(reader, maxResponseFrame)
			require.NoError(s.t, err)
			assert.Equal(s.t, want, f.kind)
			assert.EqualValues(s.t, 1, f.id)
		}
		_, err := readFrame(reader, maxResponseFrame)
		assert.Equal(s.t, io.EOF, err)
		assert.EqualValues(s.t, 1, s.Served())
	})
}

// A paused node finds writes in its socket that have filled the receive window. A cancellation did not
// fit, and arrives only after the socket has been emptied.
func TestCancellationBehindFullWindow(t *testing.T) {
	var began atomic.Int64
	count := func(_ http.ResponseWriter, r *http.Request) {
		if r.Context().Err() == nil {
			began.Add(1)
		}
	}
	withServer(t, count, func(s *testServer) {
		const writes = 5
		time.Sleep(minPause)
		for id := uint64(1); id <= writes; id++ {
			s.hasInput.Store(id < writes)
			s.client.Write(requestFrame(id, "PUT", "/"+strings.Repeat("k", largeBacklog/4), nil))
			synctest.Wait()
		}
		s.client.Write(appendFrame(nil, frameCancel, 1, nil, nil))
		f, err := readFrame(bufio.NewReader(s.client), maxResponseFrame)
		require.NoError(s.t, err)
		assert.Equal(s.t, frameSync, f.kind)
		s.client.Write(appendFrame(nil, frameSync, 0, nil, nil))
		synctest.Wait()
		if got := began.Load(); got != writes-1 {
			s.t.Errorf("%d writes have started, want all but the canceled one", got)
		}
	})
}

func TestClientEchoesSync(t *testing.T) {
	withScriptedServer(t, func(t *testing.T, conn *Conn, server net.Conn) {
		call := start(t, conn, "PUT", "/", "")
		start(t, conn, "PUT", "/", "")
		conn.Cancel(&call.Call, context.Canceled)
		server.Write(appendFrame(nil, frameSync, 0, nil, nil))

		reader := bufio.NewReader(server)
		for _, want := range []frameType{frameRequest, frameRequest, frameCancel, frameSync} {
			f, err := readFrame(reader, MaxRequestBytes)
			require.NoError(t, err)
			require.Equal(t, want, f.kind)
		}
	})
}

func TestConnectionsEnd(t *testing.T) {
	for name, act := range map[string]func(s *testServer, conn *Conn){
		"idle":     func(*testServer, *Conn) { time.Sleep(2 * clientIdleTimeout) },
		"stranger": func(s *testServer, conn *Conn) { start(s.t, conn, "GET", "/stranger", "").wait() },
		"retired": func(s *testServer, conn *Conn) {
			call := start(s.t, conn, "GET", "/slow", "")
			conn.Retire()
			assert.NoError(s.t, call.wait().Err, "a call in progress")
		},
	} {
		withServer(t, byPath, func(s *testServer) {
			conn := s.connect()
			act(s, conn)
			synctest.Wait()
			assert.True(s.t, conn.IsRetired(), "%s: retired", name)
			assert.True(s.t, s.handler.closed.Load(), "%s: closed", name)
		})
	}

	withServer(t, byPath, func(s *testServer) {
		go io.Copy(io.Discard, s.client)
		time.Sleep(testIdleTimeout + 2*lingerTimeout)
		if !s.handler.closed.Load() {
			s.t.Error("the server keeps the connection of a silent client")
		}
	})
}

// withScriptedServer runs a test, in a bubble, that plays the server itself.
func withScriptedServer(t *testing.T, run func(t *testing.T, conn *Conn, server net.Conn)) {
	synctest.Test(t, func(t *testing.T) {
		client, server := net.Pipe()
		defer server.Close()
		go io.CopyN(server, server, frameHeaderBytes) // the ping
		conn, err := NewConn(client, func() {})
		require.NoError(t, err)
		run(t, conn, server)
	})
}

func TestOutcomesOfBrokenConnection(t *testing.T) {
	withScriptedServer(t, func(t *testing.T, conn *Conn, server net.Conn) {
		sent := start(t, conn, "PUT", "/", "")
		synctest.Wait() // the writer is blocked on this call
		queued := start(t, conn, "PUT", "/", "")
		server.Write(appendFrame(nil, 99, 1, nil, nil))

		assert.ErrorIs(t, sent.wait().Err, ErrBroken, "a call that may have been sent")
		assert.ErrorIs(t, queued.wait().Err, ErrNotServed, "a call that was not sent")
	})
}

func TestOutcomesOfGoAway(t *testing.T) {
	withScriptedServer(t, func(t *testing.T, conn *Conn, server net.Conn) {
		go io.Copy(io.Discard, server)
		accepted := start(t, conn, "PUT", "/", "")
		late := start(t, conn, "PUT", "/", "")
		server.Write(appendFrame(nil, frameGoAway, 1, nil, nil))

		assert.ErrorIs(t, late.wait().Err, ErrNotServed, "a call after the last accepted one")
		if accepted.hasEnded() {
			t.Errorf("the last accepted call has ended with %v", accepted.Err)
		}
	})
}

func TestSilentConnectionGetsNoCalls(t *testing.T) {
	withScriptedServer(t, func(t *testing.T, conn *Conn, server net.Conn) {
		go io.Copy(io.Discard, server)
		time.Sleep(10 * maxSilence) // without calls, that is no silence
		first := start(t, conn, "PUT", "/", "")
		second := start(t, conn, "PUT", "/", "")
		conn.Cancel(&first.Call, context.Canceled)
		time.Sleep(2 * maxSilence)

		assert.False(t, conn.Start(&newTestCall("PUT", "/", "").Call), "a silent connection has taken a new call")
		assert.False(t, second.hasEnded(), "a waiting call has ended")
		conn.Cancel(&second.Call, context.Canceled)
		synctest.Wait()
		_, err := server.Write(nil)
		assert.Error(t, err, "the connection is open, although nobody waits")
	})
}

// FuzzServer checks that no input makes the server panic, hang, or keep a slot.
func FuzzServer(f *testing.F) {
	f.Add(append(requestFrame(1, "GET", "/hang", nil), appendFrame(nil, frameCancel, 1, nil, nil)...))
	f.Add(append(requestFrame(1, "PUT", "/a?b=c", http.Header{"A": {"b"}}), requestFrame(7, "GET", "/stranger", nil)...))
	f.Add(appendFrame(nil, framePing, 1, nil, nil))
	f.Fuzz(func(t *testing.T, input []byte) {
		withServer(t, byPath, func(s *testServer) {
			go io.Copy(io.Discard, s.client)
			s.client.Write(input)
			synctest.Wait()
		})
	})
}

// FuzzClient checks that each call ends exactly once, whatever the server sends.
func FuzzClient(f *testing.F) {
	response := []byte{200, 1, 1, 'A', 1, 'b', 0, 'x'}
	f.Add(appendFrame(appendFrame(nil, framePart, 1, []byte("x"), nil), frameResponse, 1, response, nil))
	f.Add(appendFrame(appendFrame(nil, frameGoAway, 2, nil, nil), frameRefused, 2, nil, nil))
	f.Add(appendFrame(appendFrame(nil, frameResponse, 3, response, nil), frameAborted, 3, nil, nil))
	f.Fuzz(func(t *testing.T, input []byte) {
		withScriptedServer(t, func(t *testing.T, conn *Conn, server net.Conn) {
			go io.Copy(io.Discard, server)
			calls := []*testCall{start(t, conn, "GET", "/", ""), start(t, conn, "PUT", "/", "x"), start(t, conn, "GET", "/", "")}
			conn.Cancel(&calls[2].Call, context.Canceled)
			server.Write(input)
			server.Close()
			for _, call := range calls {
				call.wait().ResponseHeader()
			}
		})
	})
}
