package memnet

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestKill(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		j.write(j.x, "unread")
		j.write(j.y, "arrived")
		j.n.SetLink("y", "x", Rule{Delay: time.Second})
		j.write(j.y, "under way")
		old := j.n.Host("y")
		old.Crash(false)
		j.read(j.x, "arrived")
		j.expect("the reset", j.ends(j.x, syscall.ECONNRESET), time.Second)
		j.writeFails(j.x, syscall.ECONNRESET)
		_, err := j.n.Host("x").Dial(t.Context(), "y:1")
		assert.ErrorIs(t, err, syscall.ECONNREFUSED, "dial")
		j.zombie(old, j.y)
		if j.n.Reaches("x", "y") {
			t.Error("the dead answer")
		}
	})
}

// zombie checks that every operation on a crashed host fails.
func (j *hostPair) zombie(old *Host, c net.Conn) {
	j.t.Helper()
	j.ends(c, errDown)
	j.writeFails(c, errDown)
	j.close(c)
	_, err := j.l.Accept()
	assert.ErrorIs(j.t, err, net.ErrClosed, "accept")
	_, err = old.Listen("y:1")
	assert.ErrorIs(j.t, err, errDown, "listen")
	_, err = old.Dial(j.t.Context(), "x:1")
	assert.ErrorIs(j.t, err, errDown, "dial")
	_, err = old.Transport("10.0.0.9:1")
	assert.ErrorIs(j.t, err, errDown, "transport")
	old.Crash(true) // a second crash has no effect
}

func TestPowerLoss(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		x2, y2 := j.dial()
		x3, _ := j.dial()
		x4, _ := j.dial()
		j.n.SetLink("y", "x", Rule{Delay: time.Second})
		j.write(j.y, "under way")
		j.n.SetLink("x", "y", Rule{Delay: time.Second})
		j.write(x4, "under way")
		j.n.SetLink("x", "y", Rule{})
		old := j.n.Host("y")
		old.Crash(true)
		j.expect("what was under way to it", j.ends(x4, syscall.ETIMEDOUT), 10*time.Second)
		j.zombie(old, y2)
		j.silent(j.x, 5*time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := j.n.Host("x").Dial(ctx, "y:1")
		assert.ErrorIs(t, err, context.DeadlineExceeded, "dial")
		j.write(j.x, "x")
		j.expect("the user timeout", j.ends(j.x, syscall.ETIMEDOUT), 10*time.Second)

		j.write(x2, "x")
		time.Sleep(5 * time.Second)
		again := j.n.Host("y")
		require.NotSame(t, old, again)
		require.Same(t, again, j.n.Host("y"))
		j.expect("the reset of what was sent before the reboot", j.ends(x2, syscall.ECONNRESET), time.Second)
		j.silent(x3, time.Hour)
		j.write(x3, "x")
		j.expect("the reset of what was sent after it", j.ends(x3, syscall.ECONNRESET), time.Second)
		l, err := again.Listen("y:1")
		require.NoError(t, err)
		j.l = l
		x, y := j.dial()
		j.write(x, "on")
		j.read(y, "on")
		old.Crash(false) // the old Host cannot affect the rebooted one
		j.write(y, "on")
		j.read(x, "on")
		j.close(x)
		j.close(y)
		assert.NoError(t, l.Close())
	})
}

// Data sent by the goroutines of a crashed host is not delivered, and their blocked calls return.
func TestCrashUnblocksCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := New(1)
		x, y := pair(t, n)
		n.SetLink(a, b, Rule{Delay: time.Second})
		_, err := x.WriteTo([]byte("under way"), y.Listener.addr)
		require.NoError(t, err)
		n.Cut(a, "10.0.0.3")
		failed := make(chan error, 1)
		go func() {
			_, err := x.DialTimeout("10.0.0.3:1", time.Hour)
			failed <- err
		}()
		synctest.Wait()
		n.Host(a).Crash(false)
		if err := <-failed; err == nil {
			t.Error("the dead dial")
		}
		_, err = x.WriteTo([]byte("zombie"), y.Listener.addr)
		assert.ErrorIs(t, err, errDown, "write")
		time.Sleep(time.Hour)
		if got := len(y.PacketCh()); got != 0 {
			t.Errorf("packets from a dead host: got %d, want 0", got)
		}
		n.HealAll()
		again, err := n.Host(a).Transport(a + ":1")
		require.NoError(t, err)
		assert.Equal(t, 5, sent(t, y, again, 5), "packets for the rebooted host")
		assert.Empty(t, x.PacketCh(), "packets for the crashed host")
		assert.NoError(t, again.Shutdown())
	})
}

// A stream that a process closed before it was killed ends gracefully.
func TestKillAfterClose(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		j.n.SetLink("y", "x", Rule{Delay: time.Second})
		j.write(j.y, "last words")
		j.close(j.y)
		j.n.Host("y").Crash(false)
		j.expect("the last words", j.read(j.x, "last words"), time.Second)
		j.ends(j.x, io.EOF)
	})
}

// A reset that is blocked by a cut link arrives when the link heals, however late.
func TestKillBehindACut(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		j.n.Cut("x", "y")
		j.n.Host("y").Crash(false)
		j.silent(j.x, time.Hour)
		j.n.HealAll()
		j.ends(j.x, syscall.ECONNRESET)
	})
}

func TestPauseStreams(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		j.n.SetLink("y", "x", Rule{Delay: time.Second})
		j.write(j.y, "left before; ")
		j.write(j.x, "came before; ")
		j.n.Pause("y")
		j.write(j.y, "held")
		j.write(j.x, "meanwhile")
		j.silent(j.y, time.Minute)
		j.expect("what had left", j.read(j.x, "left before; "), 0)
		j.silent(j.x, time.Hour) // and no user timeout: the kernel acknowledges
		dialed, err := j.n.Host("x").Dial(t.Context(), "y:1")
		require.NoError(t, err, "the kernel does not answer")
		j.write(dialed, "hello")
		accepted := make(chan net.Conn, 1)
		go func() {
			c, err := j.l.Accept()
			assert.NoError(t, err)
			accepted <- c
		}()
		outgoing := make(chan error, 1)
		go func() {
			_, err := j.n.Host("y").Dial(t.Context(), "x:1")
			outgoing <- err
		}()
		time.Sleep(time.Minute)
		assert.Empty(t, accepted, "a frozen host accepts")
		assert.Empty(t, outgoing, "a frozen host dials")
		filled := make(chan int)
		go func() { // up to the window
			assert.NoError(t, j.x.SetWriteDeadline(time.Now().Add(time.Second)))
			n, err := j.x.Write(make([]byte, 2*window))
			if err == nil {
				t.Error("the window has no end")
			}
			filled <- n
		}()
		want := window - len("came before; meanwhile")
		if got := <-filled; got != want {
			t.Errorf("wrote %d, want %d", got, want)
		}
		j.n.Resume("y")
		j.expect("what was held", j.read(j.x, "held"), time.Second)
		j.read(j.y, "came before; meanwhile"+string(make([]byte, want)))
		j.read(<-accepted, "hello")
		assert.ErrorIs(t, <-outgoing, syscall.ECONNREFUSED)
	})
}

func TestPausePackets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := New(1)
		x, y := pair(t, n)
		n.Pause(b)
		if n.Reaches(a, b) {
			t.Error("a frozen host answers")
		}
		assert.Zero(t, sent(t, x, y, 10), "packets to a frozen host")
		assert.Zero(t, sent(t, y, x, 20), "packets from a frozen host")
		stream, err := x.DialTimeout(b+":1", time.Second)
		require.NoError(t, err)
		synctest.Wait()
		if got := len(y.StreamCh()); got != 0 {
			t.Errorf("streams delivered to a frozen host: got %d, want 0", got)
		}
		n.Resume(b)
		assert.Equal(t, 10, sent(t, x, y, 0), "held packets to the host")
		assert.Equal(t, 20, sent(t, y, x, 0), "held packets from the host")
		far := <-y.StreamCh()
		n.Pause(b)
		sent(t, x, y, 5000)
		n.Resume(b)
		assert.Equal(t, cap(y.Listener.packets), sent(t, x, y, 0), "packets kept of 5000")
		n.Pause(b)
		sent(t, x, y, 10)
		n.Host(b).Crash(true)
		n.Pause(b) // nothing to freeze
		n.Resume(b)
		if got := len(y.PacketCh()); got != 0 {
			t.Errorf("packets delivered to a dead host: got %d, want 0", got)
		}
		assert.NoError(t, errors.Join(stream.Close(), far.Close()))
	})
}

// The HTTP server and client of the standard library, with keep-alive, over a link with delay, a
// cut, and a crash.
func TestHTTP(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := New(1)
		n.SetLink("client", "server", Rule{Delay: 5 * time.Millisecond, Jitter: 5 * time.Millisecond})
		server := n.Host("server")
		l, err := server.Listen("server:80")
		require.NoError(t, err)
		s := &http.Server{
			ReadHeaderTimeout: time.Second, IdleTimeout: time.Minute,
			Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				body, err := io.ReadAll(r.Body)
				if err != nil {
					return // the client has given up
				}
				_, err = w.Write(body)
				assert.NoError(t, err)
			}),
		}
		served := make(chan error, 1)
		go func() { served <- s.Serve(l) }()
		client := &http.Client{Transport: &http.Transport{
			DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
				return n.Host("client").Dial(ctx, addr)
			},
		}}
		post := func(body string, limit time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://server", strings.NewReader(body))
			require.NoError(t, err)
			resp, err := client.Do(req)
			if err != nil {
				return err
			}
			got, err := io.ReadAll(resp.Body)
			if err := errors.Join(err, resp.Body.Close()); err != nil {
				return err
			}
			if string(got) != body {
				t.Errorf("got %d bytes, want %d", len(got), len(body))
			}
			return nil
		}
		for i := range 20 {
			require.NoError(t, post(strings.Repeat("x", i*i*2000), time.Minute))
		}
		if got := len(n.streams); got != 2 {
			t.Errorf("%d ends of connections, want two that are kept", got)
		}
		n.Cut("client", "server")
		assert.ErrorIs(t, post("x", time.Second), context.DeadlineExceeded, "over a cut")
		n.HealAll()
		assert.NoError(t, post("x", time.Minute))
		server.Crash(false)
		assert.ErrorIs(t, <-served, net.ErrClosed, "serve")
		assert.ErrorIs(t, post("x", time.Minute), syscall.ECONNREFUSED, "after a crash")
		client.CloseIdleConnections()
		if err := s.Close(); err != nil && !errors.Is(err, net.ErrClosed) {
			t.Errorf("Close: got %v, want nil or ErrClosed", err)
		}
		synctest.Wait()
		if len(n.streams) != 0 {
			t.Errorf("tracked streams: got %d, want 0", len(n.streams))
		}
	})
}
