package memnet

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const a, b = "10.0.0.1", "10.0.0.2"

func pair(t *testing.T, n *Network) (x, y *Transport) {
	t.Helper()
	x, err := n.Host(a).Transport(a + ":1")
	require.NoError(t, err)
	y, err = n.Host(b).Transport(b + ":1")
	require.NoError(t, err)
	t.Cleanup(func() {
		assert.NoError(t, errors.Join(x.Shutdown(), y.Shutdown()))
	})
	return x, y
}

// sent sends packets, and returns how many arrive.
func sent(t *testing.T, from, to *Transport, packets int) int {
	t.Helper()
	for range packets {
		_, err := from.WriteTo([]byte("hi"), to.Listener.addr)
		require.NoError(t, err)
	}
	synctest.Wait()
	got := 0
	for {
		select {
		case p := <-to.PacketCh():
			assert.Equal(t, "hi", string(p.Buf))
			assert.Equal(t, from.Listener.addr, p.From.String())
			got++
		default:
			return got
		}
	}
}

func TestPackets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := New(1)
		x, y := pair(t, n)
		if got := sent(t, x, y, 10); got != 10 {
			t.Errorf("got %d of 10", got)
		}
		n.CutOneWay(a, b)
		there, back := sent(t, x, y, 10), sent(t, y, x, 10)
		assert.Zero(t, there, "one-way cut")
		assert.Equal(t, 10, back, "one-way cut")
		assert.False(t, n.Reaches(a, b), "a round trip over a cut")
		assert.False(t, n.Reaches(b, a), "a round trip over a cut")
		n.HealAll()
		n.SetLink(a, b, Rule{Drop: 0.5})
		got := sent(t, x, y, 1000)
		assert.GreaterOrEqual(t, got, 400, "half lost")
		assert.LessOrEqual(t, got, 600, "half lost")
		n.HealAll()
		n.SetLink(a, b, Rule{Delay: time.Second})
		if got := sent(t, x, y, 10); got != 0 {
			t.Errorf("packets before the delay has passed: got %d, want 0", got)
		}
		time.Sleep(time.Second)
		if got := sent(t, x, y, 0); got != 10 {
			t.Errorf("got %d of 10 late", got)
		}
		n.HealAll()
		if got := sent(t, x, y, 5000); got != cap(y.Listener.packets) {
			t.Errorf("got %d, want %d: the rest is lost", got, cap(y.Listener.packets))
		}
	})
}

func TestStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := New(1)
		x, y := pair(t, n)
		near, err := x.DialTimeout(b+":1", time.Second)
		require.NoError(t, err)
		far := <-y.StreamCh()
		_, err = near.Write([]byte("hi"))
		require.NoError(t, err)
		got := make([]byte, 2)
		_, err = io.ReadFull(far, got)
		require.NoError(t, err)
		assert.Equal(t, "hi", string(got))
		n.CutOneWay(b, a)
		began := time.Now()
		var timeout net.Error
		_, err = x.DialTimeout(b+":1", time.Second)
		require.ErrorAs(t, err, &timeout)
		assert.True(t, timeout.Timeout(), "got %v, want a timeout", err)
		assert.Equal(t, time.Second, time.Since(began))
		n.HealAll()
		if _, err := x.DialTimeout(b+":2", time.Second); err == nil {
			t.Error("dialed where nobody listens")
		}
		_, err = n.Host(a).Transport(a + ":1")
		assert.ErrorIs(t, err, errInUse)
	})
}

func TestShutdownHangsUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := New(1)
		x, y := pair(t, n)
		near, err := x.DialTimeout(b+":1", time.Second)
		require.NoError(t, err)
		if err := y.Shutdown(); err != nil { // it never accepted the stream
			t.Fatal(err)
		}
		if _, err := near.Read(make([]byte, 1)); err == nil {
			t.Error("the stream is still open")
		}
		n.Cut(a, b)
		failed := make(chan error, 1)
		go func() {
			_, err := x.DialTimeout(b+":1", time.Hour)
			failed <- err
		}()
		synctest.Wait()
		require.NoError(t, x.Shutdown())
		if err := <-failed; err == nil {
			t.Error("dialed after the shutdown")
		}
		if again, err := n.Host(b).Transport(b + ":1"); err != nil {
			t.Errorf("the address is not free: %v", err)
		} else if err := again.Shutdown(); err != nil {
			t.Error(err)
		}
	})
}

func TestListener(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := New(1)
		l, err := n.Host(b).Listen(b + ":7")
		require.NoError(t, err)
		near, err := n.Host(a).Dial(t.Context(), b+":7")
		require.NoError(t, err)
		far, err := l.Accept()
		require.NoError(t, err)
		assert.Equal(t, b+":7", far.LocalAddr().String())
		assert.Equal(t, b+
			":7", near.RemoteAddr().String())
		assert.NoError(t, errors.Join(near.Close(), far.Close(), l.Close(), l.Close()))
		_, err = l.Accept()
		assert.ErrorIs(t, err, net.ErrClosed)
		n.Cut(a, b)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := n.Host(a).Dial(ctx, b+":7"); err == nil {
			t.Error("dialed over a cut")
		}
	})
}
