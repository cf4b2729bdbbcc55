package peer

import (
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/budget"
	"github.com/rondodb/rondo/ring"
)

// hole is a connection that can lose everything, like a cable that is cut: writes succeed and go
// nowhere.
type hole struct {
	net.Conn
	cut *atomic.Bool
}

func (h hole) Write(b []byte) (int, error) {
	if h.cut.Load() {
		return len(b), nil
	}
	return h.Conn.Write(b)
}

// bubble runs a test in virtual time with a server and a client over pipes.
func bubble(
	t *testing.T, h *handler, change func(*Config),
	test func(t *testing.T, net *pipes, server *Server,
		client *Client),
) {
	synctest.Test(t, func(t *testing.T) {
		net := newPipes()
		both := func(c *Config) {
			c.Rand = rand.New(rand.NewPCG(1, 2))
			c.Dial = net.dial
			if change != nil {
				change(c)
			}
		}
		server := openServer(t, h, func(c *Config) { both(c); c.Listener = net })
		client := openClient(t, "b", both)
		test(t, net, server, client)
	})
}

// timed is how long a call took in virtual time, and how it ended.
func timed(call func() error) (time.Duration, error) {
	began := time.Now()
	err := call()
	return time.Since(began), err
}

func between(t *testing.T, what string, got, low, high time.Duration) {
	t.Helper()
	assert.GreaterOrEqual(t, got, low, "duration of %s", what)
	assert.LessOrEqual(t, got, high, "duration of %s", what)
}

var someKey = ring.NewKey("b", "k")

// F12: the other end vanishes silently. Calls end at their own deadline, the connection ends within
// pingAfter and pingTimeout, and later calls do not wait for it.
func TestHalfOpen(t *testing.T) {
	var cut atomic.Bool
	bubble(t, &handler{}, nil, func(t *testing.T, pipes *pipes, server *Server, client *Client) {
		pipes.wrap = func(nc net.Conn) net.Conn { return hole{nc, &cut} }
		require.NoError(t, write(within(t, time.Second), client, someKey, nil))
		cut.Store(true)
		began := time.Now()
		took, err := timed(func() error {
			return write(within(t, 300*time.Millisecond), client, someKey, nil)
		})
		failed(t, err, OutcomeTimeout, false)
		between(t, "a call into the hole", took, 300*time.Millisecond, 315*time.Millisecond)
		err = write(within(t, 10*time.Second), client, someKey, nil)
		failed(t, err, OutcomeError, false)
		if !errors.Is(err, errPingTimeout) {
			t.Errorf("got %v, want it to say that the ping was not answered", err)
		}
		between(t, "noticing", time.Since(began), 3*time.Second, 3500*time.Millisecond)
		// The hello gets no response either: one call waits for the dial, and the next ones do not.
		took,
			err = timed(func() error {
			return write(within(t, 10*time.Second), client, someKey, nil)
		})
		failed(t, err, OutcomeUnreachable, true)
		between(t, "a call that dials", took, time.Second, 1100*time.Millisecond)
		took,
			err = timed(func() error {
			return write(within(t, 10*time.Second), client, someKey, nil)
		})
		failed(t, err, OutcomeUnreachable, true)
		between(t, "a call during the pause", took, 0, 0)
		cut.Store(false)
		eventually(t, "a new connection", func() error {
			return write(within(t, time.Second), client, someKey, nil)
		})
	})
}

func TestDeadlines(t *testing.T) {
	bubble(t, &handler{
		call: func(ctx context.Context, _ ring.NodeID, _ uint64, _ Op, _ []byte) ([]byte, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		},
		write: func(_ ring.NodeID, _ uint64, _ ring.Key, _ []byte, _, _ bool, done func(error)) {
			time.AfterFunc(time.Minute, func() { done(nil) })
		},
	}, nil, func(t *testing.T, pipes *pipes, server *Server, client *Client) {
		for _, limit := range []time.Duration{
			time.Millisecond, 15 * time.Millisecond,
			3 * time.Second,
		} {
			took,
				err := timed(func() error { return write(within(t, limit), client, someKey, nil) })
			failed(t, err, OutcomeTimeout, false)
			between(t, "a write", took, limit, limit+fastSweepInterval+time.Millisecond)
			took, err = timed(func() error {
				_, err := client.Call(within(t, limit), idB, 1, OpControl, nil)
				return err
			})
			failed(t, err, OutcomeTimeout, false)
			between(t, "a call", took, limit, limit+fastSweepInterval)
		}
		took,
			err := timed(func() error { return write(context.Background(), client, someKey, nil) })
		failed(t, err, OutcomeTimeout, false)
		between(t, "a write without a deadline", took, 5*time.Second, 5*time.Second+2*fastSweepInterval)
		// The handler has the caller's deadline, and responds when it expires.
		took, err = timed(func() error {
			_, err := client.Call(context.Background(), idB, 1, OpControl, nil)
			return err
		})
		failed(t, err, OutcomeTimeout, false)
		between(t, "a call without a deadline", took, 5*time.Second, 5*time.Second+2*fastSweepInterval)

		ctx, cancel := context.WithDeadline(context.Background(), time.Now().Add(-time.Second))
		defer cancel()
		failed(t, write(ctx, client, someKey, nil), OutcomeTimeout, true)
		time.Sleep(time.Minute) // the late answers come
	})
}

// A request whose deadline has passed in the queue is not begun.
func TestExpiredInQueue(t *testing.T) {
	var begun atomic.Int32
	bubble(t,
		&handler{write: func(_ ring.NodeID, _ uint64, _ ring.Key, _ []byte, _, _ bool,
			done func(error),
		) {
			begun.Add(1)
			time.Sleep(200 * time.Millisecond)
			done(nil)
		}}, func(c *Config) { c.Workers = 1 },
		func(t *testing.T, pipes *pipes, server *Server, client *Client) {
			first := make(chan error, 1)
			client.Write(within(t, time.Second), idB, 1, someKey, nil, false, false,
				func(_ bool, err error) {
					first <- err
				})
			synctest.Wait()
			failed(t, write(within(t, 100*time.Millisecond), client, someKey, nil), OutcomeTimeout, false)
			assert.NoError(t, <-first)
			time.Sleep(time.Second)
			n, late := begun.Load(), client.Stats()[0].StrayReplies
			assert.Equal(t, int32(1), n)
			assert.Equal(t, uint64(1), late)
		})
}

// A server at work on something slow is not a dead one: it answers pings.
func TestSlowIsNotDown(t *testing.T) {
	bubble(t,
		&handler{write: func(_ ring.NodeID, _ uint64, _ ring.Key, _ []byte, _, _ bool,
			done func(error),
		) {
			time.AfterFunc(20*time.Second, func() { done(nil) })
		}}, nil, func(t *testing.T, pipes *pipes, server *Server, client *Client) {
			took,
				err := timed(func() error {
				return write(within(t, time.Minute), client, someKey, nil)
			})
			assert.NoError(t, err)
			between(t, "a slow write", took, 20*time.Second, 20*time.Second)
			if got := client.Stats()[0].Connects; got != 1 {
				t.Errorf("got %d connections, want 1", got)
			}
		})
}

func TestIdleConnection(t *testing.T) {
	var cut atomic.Bool
	bubble(t, &handler{}, nil, func(t *testing.T, pipes *pipes, server *Server, client *Client) {
		pipes.wrap = func(nc net.Conn) net.Conn { return hole{nc, &cut} }
		require.NoError(t, write(within(t, time.Second), client, someKey, nil))
		before := client.Stats()[0].FramesIn
		time.Sleep(10 * time.Minute)
		s := client.Stats()[0]
		pings := s.FramesIn - before
		assert.True(t, s.Connected, "after ten idle minutes")
		assert.Equal(t, uint64(1), s.Connects, "after ten idle minutes")
		assert.GreaterOrEqual(t, pings, uint64(190), "after ten idle minutes")
		assert.LessOrEqual(t, pings, uint64(305), "after ten idle minutes")
		cut.Store(true)
		time.Sleep(6 * time.Second)
		if client.Stats()[0].Connected {
			t.Error("an idle connection to a vanished peer is kept")
		}
	})
}

// The server, too, gives up a connection on which nothing comes.
func TestServerIdleTimeout(t *testing.T) {
	bubble(t, &handler{}, nil, func(t *testing.T, pipes *pipes, server *Server, client *Client) {
		nc, err := pipes.dial(context.Background(), "")
		require.NoError(t, err)
		defer nc.Close()
		_, err = nc.Write(appendHello(nil, hello{
			versions: versionRange{ProtocolMin, ProtocolMax}, cluster: "test", from: idA, to: idB,
		}))
		require.NoError(t, err)
		_, err = readHello(nc)
		require.NoError(t, err)
		took, err := timed(func() error { _, err := nc.Read(make([]byte, 1)); return err })
		if err == nil {
			t.Error("got a byte")
		}
		between(t, "the silence", took, 20*time.Second, 26*time.Second)
	})
}

// A call may wait for a dial, but not beyond its deadline; then it was never sent.
func TestDialThatHangs(t *testing.T) {
	hang := func(ctx context.Context, _ string) (net.Conn, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	bubble(t, &handler{}, func(c *Config) { c.Dial = hang },
		func(t *testing.T, pipes *pipes, server *Server, client *Client) {
			took, err := timed(func() error {
				return write(within(t, 100*time.Millisecond), client, someKey, nil)
			})
			failed(t, err, OutcomeTimeout, true)
			between(t, "a short call", took, 100*time.Millisecond, 115*time.Millisecond)
			_, err = client.Call(within(t, 100*time.Millisecond), idB, 1, OpControl, nil)
			failed(t, err, OutcomeTimeout, true)
			took,
				err = timed(func() error {
				return write(within(t, time.Minute), client, someKey, nil)
			})
			failed(t, err, OutcomeUnreachable, true)
			between(t, "a long call", took, 500*time.Millisecond, time.Second)
		})
}

// What expired while the dial went on is not sent when it has succeeded.
func TestExpiredWhileDialling(t *testing.T) {
	var begun atomic.Int32
	bubble(t,
		&handler{
			write: func(_ ring.NodeID, _ uint64, key ring.Key, _ []byte, _, _ bool,
				done func(error),
			) {
				begun.Add(1)
				done(nil)
			},
		}, nil, func(t *testing.T, pipes *pipes, server *Server, client *Client) {
			dial := client.config.Dial
			client.config.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
				time.Sleep(500 * time.Millisecond)
				return dial(ctx, addr)
			}
			results := make(chan error, 1)
			client.Write(within(t, time.Second), idB, 1, someKey, []byte("in time"), false, false, func(_ bool, err error) { results <- err })
			failed(t, write(within(t, 100*time.Millisecond), client, someKey, []byte("too late")), OutcomeTimeout, true)
			assert.NoError(t, <-results)
			synctest.Wait()
			if got := begun.Load(); got != 1 {
				t.Errorf("got %d writes on the server, want 1", got)
			}
		})
}

func TestBackoff(t *testing.T) {
	var dials []time.Duration
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		up := newPipes()
		client := openClient(t, "b", func(c *Config) {
			c.Rand = rand.New(rand.NewPCG(1, 2))
			c.BackoffMax = 2 * time.Second
			c.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
				dials = append(dials, time.Since(began))
				if time.Since(began) < time.Minute {
					return nil, errors.New("connection refused")
				}
				return up.dial(ctx, addr)
			}
		})
		openServer(t, &handler{}, func(c *Config) { c.Listener = up })
		for time.Since(began) < time.Minute {
			took,
				err := timed(func() error {
				return write(within(t, time.Second), client, someKey, nil)
			})
			failed(t, err, OutcomeUnreachable, true)
			between(t, "a call to a closed port", took, 0, 0)
			time.Sleep(5 * time.Millisecond)
		}
		for i, at := range dials[1:] {
			low, high := 25*time.Millisecond<<min(i, 6),
				min(50*time.Millisecond<<min(i, 6), 2*time.Second)+
					6*time.Millisecond
			between(t, "pause", at-dials[i], min(low, time.Second), high)
		}
		n := len(dials)
		assert.GreaterOrEqual(t, n, 30)
		assert.LessOrEqual(t, n, 70)
		eventually(t, "a connection", func() error {
			return write(within(t, time.Second), client, someKey, nil)
		})
	})
}

// A peer that is not called and not known any more is forgotten.
func TestForgottenPeer(t *testing.T) {
	var known atomic.Bool
	known.Store(true)
	bubble(t, &handler{}, func(c *Config) {
		c.Addr = func(ring.NodeID) (string, bool) { return "b", known.Load() }
	}, func(t *testing.T, pipes *pipes, server *Server, client *Client) {
		require.NoError(t, write(within(t, time.Second), client, someKey, nil))
		known.Store(false)
		closing(t, server)
		failed(t, write(within(t, time.Second), client, someKey, nil), OutcomeUnreachable, true)
		time.Sleep(forgetAfter*slowSweepInterval + time.Minute)
		if got := client.Stats(); len(got) != 0 {
			t.Errorf("peer stats: got %+v, want none", got)
		}
		failed(t, write(within(t, time.Second), client, someKey, nil), OutcomeUnreachable, true)
	})
}

// A client that does not read its answers holds up itself, and no one else.
func TestPeerThatDoesNotRead(t *testing.T) {
	object := make([]byte, 60_000)
	bubble(t, &handler{tryRead: func(ring.Key, bool) ([]byte, uint64, bool, error) {
		return object, 1, true, nil
	}},
		func(c *Config) { c.SendBuffer = 1 << 20 },
		func(t *testing.T, pipes *pipes, server *Server, client *Client) {
			nc, err := pipes.dial(context.Background(), "")
			require.NoError(t, err)
			defer nc.Close()
			if _, err := nc.Write(appendHello(nil, hello{
				versions: versionRange{ProtocolMin, ProtocolMax}, cluster: "test", from: "cccc", to: idB,
			})); err != nil {
				t.Fatal(err)
			}
			if _, err := readHello(nc); err != nil {
				t.Fatal(err)
			}
			require.NoError(t, nc.SetWriteDeadline(time.Now().Add(time.Second)))
			request := sealFrame(appendKey(beginFrame(nil, header{op: OpRead, id: 2, timeout: 1e6}), someKey), 0)
			sent := 0
			for ; sent < 1e6; sent++ {
				_, err = nc.Write(request)
				if err != nil {
					break
				}
			}
			assert.LessOrEqual(t, sent, 10_000, "requests accepted from a peer that reads nothing")
			_, _, err = read(within(t, time.Second), client, someKey)
			assert.NoError(t, err)
		})
}

// Payloads in flight are bounded over all connections. Small writes that do not fit are refused at
// once, so that what comes behind them is served; large ones wait, and the server says that it
// lives.
func TestInFlightBudget(t *testing.T) {
	bubble(t,
		&handler{write: func(_ ring.NodeID, _ uint64, _ ring.Key, _ []byte, _, _ bool,
			done func(error),
		) {
			time.AfterFunc(10*time.Second, func() { done(nil) })
		}}, func(c *Config) { c.Memory = budget.NewStage("replica_memory", 200_000) },
		func(t *testing.T, pipes *pipes, server *Server, client *Client) {
			results := make(chan error, 5)
			send := func(size int) {
				client.Write(within(t, time.Minute), idB, 1, someKey, make([]byte, size), false, false, func(_ bool, err error) { results <- err })
			}
			for range 5 {
				send(30_000)
			}
			for range 2 {
				failed(t, <-results, OutcomeOverloaded, true)
			}
			_, err := client.Call(within(t, time.Second), idB, 1, OpControl, make([]byte, 30_000))
			assert.NoError(t, err, "a message about the ring")
			for range 2 {
				send(500_000) // alone, it may be more than the limit
			}
			for range 5 {
				assert.NoError(t, <-results)
			}
			if got := client.Stats()[0].Connects; got > 2 {
				t.Errorf("got %d connections, want no more than a pair", got)
			}
		})
}

// A peer that announces large messages and sends little of them takes no memory from others, and is
// disconnected after a while.
func TestAnnouncedMessages(t *testing.T) {
	bubble(t, &handler{}, nil,
		func(t *testing.T, pipes *pipes, server *Server, client *Client) {
			announced := append(binary.BigEndian.AppendUint32(nil, MaxFrame-lengthSize), make([]byte, 2*readBuffer)...)
			began := time.Now()
			var group sync.WaitGroup
			for i := range uint64(9) {
				nc, err := pipes.dial(context.Background(), "")
				require.NoError(t, err)
				defer nc.Close()
				_, err = nc.Write(appendHello(nil, hello{
					versions: versionRange{ProtocolMin, ProtocolMax}, session: i, cluster: "test", from: "cccc", to: idB,
				}))
				require.NoError(t, err)
				_, err = readHello(nc)
				require.NoError(t, err)
				group.Go(func() {
					for _, err := nc.Write(announced); err == nil &&
						time.Since(began) < time.Hour; _, err = nc.Write([]byte{0}) {
						time.Sleep(time.Second)
					}
				})
			}
			synctest.Wait()
			for _, size := range []int{100, 100_000, 4 << 20} {
				assert.NoError(t, write(within(t, time.Second), client, someKey, make([]byte, size)), "a write of %d bytes", size)
			}
			group.Wait()
			between(t, "the wait before disconnecting them", time.Since(began), largeRequestTimeout, largeRequestTimeout+10*time.Second)
		})
}

// narrow is a connection that carries 10 Mbit/s each way.
type narrow struct{ net.Conn }

func (c narrow) carry(b []byte, move func([]byte) (int, error)) (int, error) {
	n, err := move(b[:min(len(b), 16<<10)])
	time.Sleep(time.Duration(n) * time.Second / (10e6 / 8))
	return n, err
}

func (c narrow) Read(b []byte) (int, error) { return c.carry(b, c.Conn.Read) }

func (c narrow) Write(b []byte) (n int, err error) {
	for n < len(b) && err == nil {
		m := 0
		m, err = c.carry(b[n:], c.Conn.Write)
		n += m
	}
	return n, err
}

// Bytes that move show both sides that the other one is alive, however long one message takes.
func TestLongMessages(t *testing.T) {
	answer := make([]byte, 32<<20)
	h := &handler{read: func(ring.Key, bool) ([]byte, uint64, error) { return answer, 1, nil }}
	bubble(t, h, nil, func(t *testing.T, pipes *pipes, _ *Server, client *Client) {
		pipes.wrap = func(nc net.Conn) net.Conn { return narrow{nc} }
		assert.NoError(t, write(within(t, time.Minute), client, someKey, answer[:4<<20]), "a write of 4 MiB")
		_, _, err := read(within(t, time.Minute), client, someKey)
		assert.NoError(t, err, "a read of 32 MiB")
	})
}

// The handler may give up the memory of a large payload early, and the server releases it otherwise.
func TestCallGetsTheGrantOfItsPayload(t *testing.T) {
	const size = 1 << 20
	for _, releasesEarly := range []bool{false, true} {
		h := &handler{call: func(ctx context.Context, _ ring.NodeID, _ uint64, _ Op, _ []byte) ([]byte, error) {
			assert.GreaterOrEqual(t, budget.GrantOf(ctx).Held(), int64(size))
			if releasesEarly {
				budget.GrantOf(ctx).Release()
			}
			return nil, nil
		}}
		bubble(t, h, nil, func(t *testing.T, _ *pipes, server *Server, client *Client) {
			for range 3 { // jobs are recycled
				_, err := client.Call(within(t, time.Second), idB, 1, OpCoordinate, make([]byte, size))
				require.NoError(t, err)
				synctest.Wait()
				assert.Zero(t, server.config.Memory.Used())
			}
		})
	}
}

func TestWritesToLargeObjectsDelayNoOthers(t *testing.T) {
	const duration = 200 * time.Millisecond
	slow := &handler{write: func(_ ring.NodeID, _ uint64, key ring.Key, _ []byte, _, _ bool, done func(error)) {
		if key.Bucket == "large" {
			time.Sleep(duration)
		}
		done(nil)
	}}
	bubble(t, slow, func(c *Config) { c.Workers = 1 }, func(t *testing.T, _ *pipes, _ *Server, client *Client) {
		ctx := within(t, time.Minute)
		results := make(chan error, 2*maxGroupedWrites+1)
		for range cap(results) { // these wait for the dial, and so form groups
			client.Write(ctx, idB, 1, ring.NewKey("large", "k"), []byte("x"), false, false, func(_ bool, err error) { results <- err })
		}
		assert.NoError(t, write(within(t, duration/2), client, someKey, nil))
		for range cap(results) {
			assert.NoError(t, <-results)
		}
	})
}
