package memnet

import (
	"context"
	"encoding/binary"
	"io"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Delay shifts every byte by the same amount, so many bytes are in flight together.
func TestDelayIsPipelined(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		j.n.SetLink("x", "y", Rule{Delay: time.Second})
		began := time.Now()
		for range 10 {
			j.write(j.x, "0123456789")
		}
		j.expect("ten writes", time.Since(began), 0)
		j.expect("what is under way", j.read(j.y, strings.Repeat("0123456789", 10)), time.Second)
		j.write(j.y, "back")
		j.expect("the other direction", j.read(j.x, "back"), 0)
		j.write(j.x, "last")
		j.close(j.x)
		j.read(j.y, "last")
		j.expect("the end, with the last bytes", j.ends(j.y, io.EOF), 0)
		j.write(j.y, "x")
		j.ends(j.y, io.EOF) // the reset is on its way
		j.write(j.y, "x")
		time.Sleep(time.Second)
		synctest.Wait()
		j.writeFails(j.y, syscall.ECONNRESET)
	})
}

func TestStreamHangsFromItsFirstWriteAboveTheMTU(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		j.n.SetLink("x", "y", Rule{MTU: 5})
		j.write(j.x, "small")
		j.read(j.y, "small")
		j.write(j.x, "too large")
		j.write(j.x, "small")
		j.silent(j.y, time.Second)
		j.n.HealAll()
		j.read(j.y, "too largesmall")
	})
}

func TestJitterKeepsTheOrder(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		j.n.SetLink("x", "y", Rule{Delay: time.Millisecond, Jitter: 100 * time.Millisecond})
		const count = 2000
		go func() {
			for i := range count {
				assert.NoError(t, binary.Write(j.x, binary.BigEndian, uint32(i)))
				time.Sleep(time.Millisecond)
			}
			j.close(j.x)
		}()
		gaps := map[time.Duration]bool{}
		last := time.Now()
		for want := range count {
			var got uint32
			err := binary.Read(j.y, binary.BigEndian, &got)
			require.NoError(t, err)
			require.Equal(t, want, int(got))
			gaps[time.Since(last)] = true
			last = time.Now()
		}
		assert.GreaterOrEqual(t, len(gaps), 10, "different gaps between arrivals")
	})
}

// Bytes that a cut link blocks, including those already in flight, arrive in order when it heals.
func TestACutStalls(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		j.n.SetLink("x", "y", Rule{Delay: time.Second})
		j.write(j.x, "one ")
		time.Sleep(time.Second / 2)
		j.n.Cut("x", "y")
		j.write(j.x, "two ")
		j.silent(j.y, 5*time.Second)
		j.n.SetLink("x", "y", Rule{Delay: time.Second})
		j.write(j.x, "three")
		j.close(j.x)
		j.expect("after the heal", j.read(j.y, "one two three"), time.Second)
		j.ends(j.y, io.EOF)
	})
}

func TestUserTimeout(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		j.write(j.y, "unread")
		j.n.Cut("x", "y")
		j.silent(j.y, time.Hour) // an end that has sent nothing does not time out
		j.write(j.x, "lost")
		time.Sleep(3 * time.Second)
		j.write(j.x, "lost") // does not extend the timeout
		j.read(j.x, "unread")
		j.expect("the user timeout", j.ends(j.x, syscall.ETIMEDOUT), 7*time.Second)
		j.writeFails(j.x, syscall.ETIMEDOUT)
		j.n.HealAll()
		j.silent(j.y, time.Hour) // half-open: the unacknowledged bytes never arrive
		j.write(j.y, "x")
		j.expect("the reset", j.ends(j.y, syscall.ECONNRESET), 0)
	})
}

// The timeout expires even if no call is blocked. The stream survives only if the link heals before
// that.
func TestUserTimeoutWithoutBlockedCall(t *testing.T) {
	for healed, want := range map[time.Duration]error{
		9 * time.Second: nil, 11 * time.Second: syscall.ETIMEDOUT,
	} {
		inBubble(t, func(t *testing.T, j *hostPair) {
			j.n.CutOneWay("x", "y")
			j.write(j.x, "x")
			time.Sleep(healed)
			j.n.HealAll()
			time.Sleep(time.Hour)
			_, err := j.x.Write([]byte("y"))
			assert.ErrorIs(t, err, want, "healed after %v", healed)
			if want == nil {
				j.read(j.y, "xy")
			} else {
				j.silent(j.y, time.Hour)
			}
		})
	}
}

// A writer that is blocked on a full window fails when the link stays cut.
func TestUserTimeoutOfAWriter(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		j.n.CutOneWay("x", "y")
		began := time.Now()
		n, err := j.x.Write(make([]byte, 2*window))
		assert.ErrorIs(t, err, syscall.ETIMEDOUT)
		assert.Equal(t, window, n)
		assert.Equal(t, userTimeout, time.Since(began))
		j.close(j.x)
		j.n.HealAll()
		j.write(j.y, "x") // this reveals that x is gone
		j.ends(j.y, syscall.ECONNRESET)
	})
}

// A close whose bytes never get through leaves the other end half-open.
func TestCloseBehindACut(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		j.n.Cut("x", "y")
		j.write(j.x, "never")
		j.close(j.x)
		time.Sleep(time.Minute)
		j.n.HealAll()
		j.silent(j.y, time.Hour)
		j.write(j.y, "x")
		j.ends(j.y, syscall.ECONNRESET)
	})
}

// Data in the open direction arrives, but its sender gets no acknowledgement and times out.
func TestOneWayCut(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		j.n.CutOneWay("y", "x")
		j.write(j.x, "ping")
		j.read(j.y, "ping")
		j.write(j.y, "pong")
		j.expect("x, unacknowledged", j.ends(j.x, syscall.ETIMEDOUT), 10*time.Second)
		j.expect("y, unacknowledged too", j.ends(j.y, syscall.ETIMEDOUT), 0)

		j.n.HealAll()
		x, y := j.dial()
		j.n.CutOneWay("y", "x")
		j.write(x, "ping")
		j.read(y, "ping")
		time.Sleep(9 * time.Second)
		j.n.HealAll() // the acknowledgement comes
		j.silent(x, time.Hour)
		j.write(x, "ping")
		j.read(y, "ping")
	})
}

// Bytes that were waiting behind a cut for an end that has timed out cause a reset when the link
// heals.
func TestDataForClosedEndCausesReset(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		j.n.Cut("x", "y")
		j.write(j.x, "x")
		time.Sleep(5 * time.Second)
		j.write(j.y, "y")
		j.expect("x", j.ends(j.x, syscall.ETIMEDOUT), 5*time.Second)
		time.Sleep(time.Second)
		j.n.HealAll()
		j.expect("y", j.ends(j.y, syscall.ECONNRESET), 0)

		x, y := j.dial()
		j.close(y)
		j.n.CutOneWay("y", "x")
		j.write(x, "x") // the reset is lost
		j.ends(x, io.EOF)
		time.Sleep(10 * time.Second)
		synctest.Wait()
		j.writeFails(x, syscall.ETIMEDOUT)
		j.n.HealAll()

		x, y = j.dial()
		j.n.SetLink("x", "y", Rule{Delay: time.Second})
		j.write(x, "under way")
		j.close(y)
		time.Sleep(time.Second)
		synctest.Wait()
		j.writeFails(x, syscall.ECONNRESET) // the reset that came back

		x, y = j.dial()
		j.n.SetLink("x", "y", Rule{Cut: true})
		j.write(x, "stuck")
		j.close(y)
		j.n.SetLink("x", "y", Rule{Delay: time.Second})
		time.Sleep(2 * time.Second)
		j.writeFails(x, syscall.ECONNRESET)

		x, y = j.dial()
		j.n.SetLink("x", "y", Rule{})
		j.n.SetLink("y", "x", Rule{Delay: 5 * time.Second})
		j.close(y)
		j.write(x, "x")
		j.n.CutOneWay("y", "x") // stops the reset on its way
		j.expect("a reset that is lost", j.ends(x, syscall.ETIMEDOUT), 10*time.Second)
		j.n.HealAll()

		x, _ = j.dial()
		j.n.Cut("x", "y")
		j.n.Host("y").Crash(false)
		j.write(x, "x")
		j.expect("a killed peer behind a cut", j.ends(x, syscall.ETIMEDOUT), 10*time.Second)
	})
}

func TestReset(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		j.write(j.x, "seen")
		j.n.SetLink("x", "y", Rule{Delay: time.Second})
		j.write(j.x, "unseen")
		j.n.ResetConnections("y", "x")
		j.writeFails(j.x, syscall.ECONNRESET)
		j.read(j.y, "seen")
		j.ends(j.y, syscall.ECONNRESET)
		j.n.HealAll()
		x, y := j.dial() // the link itself still works
		j.write(x, "on")
		j.read(y, "on")
	})
}

func TestDialOverACut(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		for _, way := range [][2]string{{"x", "y"}, {"y", "x"}} {
			j.n.CutOneWay(way[0], way[1])
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			began := time.Now()
			_,
				err := j.n.Host("x").Dial(ctx, "y:1")
			require.ErrorIs(t, err, context.DeadlineExceeded)
			assert.Equal(t, time.Minute, time.Since(began))
			cancel()
			go func() {
				time.Sleep(time.Second)
				j.n.SetLink(way[1], way[0], Rule{Delay: time.Second})
				j.n.SetLink(way[0], way[1], Rule{Delay: time.Second})
			}()
			began = time.Now()
			j.dial()
			j.expect("a dial that a heal lets through", time.Since(began), 3*time.Second)
			j.n.HealAll()
		}
		_, err := j.n.Host("x").Dial(t.Context(), "y:2")
		assert.ErrorIs(t, err, syscall.ECONNREFUSED)
		_, err = j.n.Host("x").Dial(t.Context(), "nowhere:2")
		assert.ErrorIs(t, err, syscall.ECONNREFUSED)
	})
}

// A dial waits while the backlog is full.
func TestBacklog(t *testing.T) {
	inBubble(t, func(t *testing.T, j *hostPair) {
		for range backlog {
			_, err := j.n.Host("x").Dial(t.Context(), "y:1")
			require.NoError(t, err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := j.n.Host("x").Dial(ctx, "y:1")
		assert.ErrorIs(t, err, context.DeadlineExceeded)
		go func() {
			_, err := j.l.Accept()
			assert.NoError(t, err)
		}()
		c, err := j.n.Host("x").Dial(t.Context(), "y:1")
		require.NoError(t, err)
		if err := j.l.Close(); err != nil { // with streams still in the backlog
			t.Fatal(err)
		}
		j.ends(c, syscall.ECONNRESET)
	})
}

func TestPacketFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := New(1)
		x, y := pair(t, n)
		n.SetLink(a, b, Rule{Duplicate: 0.5, Drop: 0.2})
		assert.InDelta(t, 700*0.8*1.5, sent(t, x, y, 700), 700*0.8*0.1, "packets received of 700")
		n.SetLink(a, b, Rule{Duplicate: 1, Delay: time.Second, Jitter: time.Second})
		for i := range 100 {
			_, err := x.WriteTo([]byte{byte(i)}, y.Listener.addr)
			require.NoError(t, err)
		}
		time.Sleep(3 * time.Second)
		var got, overtaken int
		last := byte(0)
		for len(y.PacketCh()) > 0 {
			p := <-y.PacketCh()
			if p.Timestamp.After(time.Now().Add(-time.Second)) {
				t.Error("a packet is late")
			}
			if p.Buf[0] < last {
				overtaken++
			}
			last = p.Buf[0]
			if p.Buf[0] == 200 {
				t.Error("two copies are one")
			}
			p.Buf[0] = 200 // each packet has its own buffer
			got++
		}
		assert.Equal(t, 200, got)
		assert.GreaterOrEqual(t, overtaken, 20)
		n.SetLink(a, b, Rule{Delay: time.Second})
		_, err := x.WriteTo([]byte("x"), y.Listener.addr)
		require.NoError(t, err)
		n.Cut(a, b) // while the packet is in flight
		time.Sleep(time.Hour)
		if got := sent(t, y, x, 0) + sent(t, x, y, 0); got != 0 {
			t.Errorf("packets through a cut link: got %d, want 0", got)
		}
	})
}
