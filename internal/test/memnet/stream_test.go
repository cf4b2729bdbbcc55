package memnet

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// hostPair is two hosts and a stream between them, which x has dialed.
type hostPair struct {
	t    *testing.T
	n    *Network
	l    *Listener
	x, y net.Conn
}

// inBubble runs a test with hosts x and y in virtual time, and closes what is open after it.
func inBubble(t *testing.T, test func(t *testing.T, j *hostPair)) {
	synctest.Test(t, func(t *testing.T) {
		n := New(1)
		l, err := n.Host("y").Listen("y:1")
		require.NoError(t, err)
		j := &hostPair{t: t, n: n, l: l}
		t.Cleanup(func() {
			n.mu.Lock()
			var open []*Stream
			for s := range n.streams {
				open = append(open, s)
			}
			n.mu.Unlock()
			for _, s := range open {
				if err := s.Close(); err != nil && !errors.Is(err, net.ErrClosed) {
					t.Errorf("Close: got %v, want nil or ErrClosed", err)
				}
			}
			if len(n.streams) > 0 {
				t.Errorf("tracked stream ends: got %d, want 0", len(n.streams))
			}
			assert.NoError(t, l.Close())
		})
		j.x, j.y = j.dial()
		test(t, j)
	})
}

// dial opens another stream.
func (j *hostPair) dial() (x, y net.Conn) {
	j.t.Helper()
	x, err := j.n.Host("x").Dial(j.t.Context(), "y:1")
	require.NoError(j.t, err)
	y, err = j.l.Accept()
	require.NoError(j.t, err)
	return x, y
}

func (j *hostPair) write(c net.Conn, text string) {
	j.t.Helper()
	n, err := io.WriteString(c, text)
	require.NoError(j.t, err, "wrote %d of %q", n, text)
	require.Equal(j.t, len(text), n, "wrote %d of %q", n, text)
}

// writeFails checks that a write fails with the given error.
func (j *hostPair) writeFails(c net.Conn, want error) {
	j.t.Helper()
	_, err := c.Write([]byte("x"))
	require.ErrorIs(j.t, err, want)
}

// read checks that these bytes arrive, and returns how long that took.
func (j *hostPair) read(c net.Conn, want string) time.Duration {
	j.t.Helper()
	began, got := time.Now(), make([]byte, len(want))
	if n, err := io.ReadFull(c, got); string(got) != want {
		j.t.Fatalf("got %q, %v; want %q", got[:n], err, want)
	}
	return time.Since(began)
}

// ends checks that a read fails with the given error, and returns how long that took.
func (j *hostPair) ends(c net.Conn, want error) time.Duration {
	j.t.Helper()
	began := time.Now()
	n, err := c.Read(make([]byte, 1))
	require.ErrorIs(j.t, err, want)
	require.Zero(j.t, n, "bytes read")
	return time.Since(began)
}

// silent checks that nothing arrives for d.
func (j *hostPair) silent(c net.Conn, d time.Duration) {
	j.t.Helper()
	j.deadline(c, d)
	if got := j.ends(c, os.ErrDeadlineExceeded); got != d {
		j.t.Fatalf("the deadline came after %v, want %v", got, d)
	}
	require.NoError(j.t, c.SetReadDeadline(time.Time{}))
}

func (j *hostPair) deadline(c net.Conn, d time.Duration) {
	j.t.Helper()
	require.NoError(j.t, c.SetReadDeadline(time.Now().Add(d)))
}

func (j *hostPair) close(c net.Conn) {
	j.t.Helper()
	require.NoError(j.t, c.Close())
}

// expect checks a duration.
func (j *hostPair) expect(what string, got, want time.Duration) {
	j.t.Helper()
	if got != want {
		j.t.Fatalf("%s: %v, want %v", what, got, want)
	}
}

func TestGracefulClose(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		j.write(j.x, "good")
		j.write(j.x, "bye")
		j.close(j.x)
		j.ends(j.x, net.ErrClosed)
		j.writeFails(j.x, net.ErrClosed)
		assert.ErrorIs(t, j.x.Close(), net.ErrClosed, "closed twice")
		assert.ErrorIs(t, j.x.SetDeadline(time.Now()), net.ErrClosed, "deadline of a closed stream")
		j.read(j.y, "goodbye")
		j.ends(j.y, io.EOF)
		j.write(j.y, "x") // y does not know yet
		j.writeFails(j.y, syscall.ECONNRESET)
		j.ends(j.y, syscall.ECONNRESET)
	})
}

func TestCloseUnblocks(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		got := make(chan error, 3)
		go func() {
			_, err := j.x.Read(make([]byte, 1))
			got <- err
		}()
		for range 2 { // one waits for the window, the other for its turn
			go func() {
				_, err := j.x.Write(make([]byte, window+1))
				got <- err
			}()
		}
		synctest.Wait()
		j.close(j.x)
		for range 3 {
			assert.ErrorIs(t, <-got, net.ErrClosed)
		}
	})
}

// A writer that is blocked on a full window fails when the other end closes.
func TestCloseWithAWriterAtTheOtherEnd(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		got := make(chan error, 1)
		go func() {
			_, err := j.x.Write(make([]byte, 3*window))
			got <- err
		}()
		synctest.Wait()
		j.close(j.y)
		assert.ErrorIs(t, <-got, syscall.ECONNRESET)
	})
}

func TestDeadlines(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		j.write(j.y, "x")
		j.silentAtOnce()
		j.read(j.x, "x")
		got := make(chan error, 2)
		go func() {
			_, err := j.x.Read(make([]byte, 1))
			got <- err
		}()
		go func() {
			n, err := j.x.Write(make([]byte, window+7))
			if n != window {
				t.Errorf("wrote %d, want the window", n)
			}
			got <- err
		}()
		synctest.Wait()
		began := time.Now()
		for _, d := range []time.Duration{time.Hour, time.Second} { // the second deadline replaces the first
			require.NoError(t, j.x.SetDeadline(began.Add(d)))
		}
		for range 2 {
			var timeout net.Error
			err := <-got
			assert.ErrorIs(t, err, os.ErrDeadlineExceeded)
			require.ErrorAs(t, err, &timeout)
			assert.True(t, timeout.Timeout(), "got %v, want a timeout", err)
		}
		j.expect("the deadline", time.Since(began), time.Second)
		require.NoError(t, j.x.SetDeadline(time.Time{}))
		j.read(j.y, string(make([]byte, window)))
		j.write(j.x, "on")
		j.read(j.y, "on")
	})
}

// silentAtOnce checks that a read with an expired deadline fails even if bytes are available.
func (j *hostPair) silentAtOnce() {
	j.t.Helper()
	j.deadline(j.x, -time.Second)
	j.expect("a deadline in the past", j.ends(j.x, os.ErrDeadlineExceeded), 0)
	require.NoError(j.t, j.x.SetReadDeadline(time.Time{}))
}

// A slow reader blocks the writer indefinitely, and no data is lost.
func TestWindow(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		want := make([]byte, 5*window+123)
		rng := rand.New(rand.NewPCG(1, 2))
		for i := range want {
			want[i] = byte(rng.Uint32())
		}
		done := make(chan struct{})
		go func() {
			defer close(done)
			for sent := 0; sent < len(want); {
				n, err := j.x.Write(want[sent:min(len(want), sent+rng.IntN(100_000))])
				if err != nil {
					t.Error(err)
					return
				}
				sent += n
			}
			j.close(j.x)
		}()
		time.Sleep(time.Hour)
		select {
		case <-done:
			t.Error("the window has no end")
		default:
		}
		got, err := io.ReadAll(j.y)
		assert.NoError(t, err)
		assert.True(t, bytes.Equal(got, want), "the %d received bytes differ from the %d sent", len(got), len(want))
		<-done
	})
}

func TestAddresses(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		assert.Equal(t, j.l.Addr(), j.x.RemoteAddr())
		assert.Equal(t, j.l.Addr(), j.y.LocalAddr())
		assert.Equal(t, j.x.LocalAddr(), j.y.RemoteAddr())
		assert.Equal(t, "x", hostOf(j.x.LocalAddr().String()))
		_, err := j.n.Host("y").Listen("y:1")
		assert.ErrorIs(t, err, errInUse, "an address that is taken")
	})
}
