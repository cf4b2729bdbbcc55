package peer

import (
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/ring"
)

// The tests in this file use net.Pipe, which behaves like a socket whose buffer is always full.

// blockedServer is a server whose reader is blocked in flushDirectly, with the response to a ping.
type blockedServer struct {
	*Server
	peer        net.Conn    // the other end of the blocked connection
	finishWrite func(error) // responds to a write that has arrived before the ping
}

func withBlockedServer(t *testing.T, test func(t *testing.T, s *blockedServer, other *Client)) {
	s := &blockedServer{}
	h := &handler{write: func(_ ring.NodeID, _ uint64, _ ring.Key, _ []byte, _, _ bool, done func(error)) {
		s.finishWrite = done
	}}
	bubble(t, h, nil, func(t *testing.T, pipes *pipes, server *Server, other *Client) {
		nc, err := pipes.dial(t.Context(), "")
		require.NoError(t, err)
		defer nc.Close()
		mine := hello{versions: own(t), cluster: "test", from: "cccc", to: idB}
		_, err = exchangeHellos(t.Context(), nc, mine)
		require.NoError(t, err)

		writeFrame := sealFrame(appendKey(beginFrame(nil, header{op: OpWrite, id: 2}), someKey), 0)
		pingFrame := sealFrame(beginFrame(nil, header{op: OpPing}), 0)
		_, err = nc.Write(append(writeFrame, pingFrame...))
		require.NoError(t, err)
		synctest.Wait()
		if s.finishWrite == nil {
			t.Fatal("the reader has blocked before dispatching the write")
		}
		s.Server = server
		s.peer = nc
		test(t, s, other)
	})
}

// wantResponses checks that responses arrive at once, and in order.
func (s *blockedServer) wantResponses(t *testing.T, ops ...Op) {
	t.Helper()
	began := time.Now()
	frames := newFrameReader(s.peer, nil)
	for _, op := range ops {
		f, err := frames.next()
		require.NoError(t, err)
		require.Equal(t, op, f.op)
	}
	between(t, "the responses", time.Since(began), 0, 0)
}

// A worker does not wake the writer while a batch is being written, so the reader must do that.
func TestDirectFlushHandsOverToWriter(t *testing.T) {
	withBlockedServer(t, func(t *testing.T, s *blockedServer, _ *Client) {
		s.finishWrite(nil)
		s.wantResponses(t, OpPing, OpWrite)
	})
}

func TestDirectFlushToPeerThatDoesNotRead(t *testing.T) {
	withBlockedServer(t, func(t *testing.T, s *blockedServer, other *Client) {
		defer s.finishWrite(nil)
		_, _, err := read(within(t, time.Second), other, someKey)
		assert.NoError(t, err, "a read of another peer")
		time.Sleep(idleTimeout + 2*pingAfter)
		if got := connections(s.Server); got != 1 {
			t.Errorf("got %d connections, want only that of the other peer", got)
		}
	})
}

func TestCloseWaitsForDirectFlush(t *testing.T) {
	withBlockedServer(t, func(t *testing.T, s *blockedServer, _ *Client) {
		defer s.finishWrite(nil) // not earlier, because its response would wake the writer
		var closer sync.WaitGroup
		closer.Go(func() { closing(t, s) })
		time.Sleep(s.config.DrainTime)
		synctest.Wait()
		s.wantResponses(t, OpPing)
		closer.Wait()
	})
}

func TestCloseInterruptsDirectFlush(t *testing.T) {
	withBlockedServer(t, func(t *testing.T, s *blockedServer, _ *Client) {
		s.finishWrite(nil)
		took, err := timed(s.Close)
		assert.NoError(t, err)
		between(t, "Close", took, 0, closeFlushTimeout)
	})
}

// lateReader is a connection that waits before each read.
type lateReader struct{ net.Conn }

func (c lateReader) Read(b []byte) (int, error) {
	time.Sleep(time.Millisecond)
	return c.Conn.Read(b)
}

// While the server's reader is blocked, the client's writer blocks too. That is no deadlock as long as the
// client's reader never waits for its writer.
func TestDirectFlushWithBothDirectionsFull(t *testing.T) {
	largeKey := ring.NewKey("b", "large")
	large := make([]byte, 2*maxDirectBytes)
	h := &handler{tryRead: func(key ring.Key, _ bool) ([]byte, uint64, bool, error) {
		if key == largeKey {
			return large, 1, true, nil
		}
		return nil, 0, true, nil
	}}
	bubble(t, h, nil, func(t *testing.T, pipes *pipes, _ *Server, client *Client) {
		pipes.wrap = func(nc net.Conn) net.Conn { return lateReader{nc} }
		ctx := within(t, time.Second)
		var callers sync.WaitGroup
		for range 8 {
			callers.Go(func() {
				for _, key := range []ring.Key{largeKey, someKey, someKey, largeKey, someKey} {
					_, _, err := read(ctx, client, key)
					assert.NoError(t, err)
					assert.NoError(t, write(ctx, client, key, large))
				}
			})
			time.Sleep(1300 * time.Microsecond) // so that requests arrive during the writes of responses
		}
		callers.Wait()
	})
}
