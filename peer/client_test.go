package peer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/rondodb/rondo/internal/test/effort"
	"github.com/rondodb/rondo/internal/test/poll"
	"github.com/rondodb/rondo/peer/message"
	"github.com/rondodb/rondo/ring"
)

func TestCalls(t *testing.T) {
	big := bytes.Repeat([]byte("big"), 1<<20)
	server := openServer(t, &handler{
		mark: 5,
		more: true,
		tryRead: func(key ring.Key, digestOnly bool) ([]byte, uint64, bool, error) {
			if key.Name == "cached" {
				return []byte("from memory"), 11, true, nil
			}
			return nil, 0, false, nil
		},
		read: func(key ring.Key, digestOnly bool) ([]byte, uint64, error) {
			switch key.Name {
			case "stored":
				return []byte("from disk"), 12, nil
			case "big":
				return big, 13, nil
			}
			return nil, 0, nil
		},
		write: func(from ring.NodeID, layout uint64, key ring.Key, object []byte, sync,
			repair bool, done func(error),
		) {
			if from != idA || layout != 7 || !sync || !repair || key != ring.NewKey("b", "k") ||
				!bytes.Equal(object, big) && string(object) != "small" {
				done(fmt.Errorf("got from %s, layout %d, sync %v, key %+v, %d bytes", from, layout, sync, key, len(object)))
				return
			}
			done(nil)
		},
		call: func(
			_ context.Context, from ring.NodeID, layout uint64, op Op, payload []byte,
		) ([]byte, error) {
			return fmt.Appendf(nil, "%s %d %s %s", from, layout, op, payload), nil
		},
	}, nil)
	client := openClient(t, server.Addr().String(), nil)
	ctx := within(t, 10*time.Second)

	for name, want := range map[string]struct {
		object []byte
		digest uint64
	}{
		"cached": {[]byte("from memory"), 11}, "stored": {[]byte("from disk"), 12}, "big": {big, 13}, "absent": {nil, 0},
	} {
		for range 3 { // the large connection comes up behind the first large answer
			object, digest, err := read(ctx, client, ring.NewKey("b", name))
			require.NoError(t, err, "read %s", name)
			assert.Equal(t, want.object, object, "read %s", name)
			assert.Equal(t, want.digest, digest, "read %s", name)
		}
	}
	got := make(chan string, 1)
	client.Read(ctx, idB, 7, ring.NewKey("b", "cached"), message.ReadMode{DigestOnly: true},
		func(result message.ReadResult, err error) {
			got <- fmt.Sprint(result.Object, result.Digest, result.StableTimestamp, err)
		})
	if got, want := <-got, "[] 11 5 <nil>"; got != want {
		t.Errorf("digest: got %s, want %s", got, want)
	}
	for _, object := range [][]byte{big, []byte("small"), big, big} {
		assert.NoError(t, write(ctx, client, ring.NewKey("b", "k"), object), "write")
	}
	client.Write(ctx, idB, 7, ring.NewKey("b", "k"), []byte("small"), true, true,
		func(more bool, err error) {
			got <- fmt.Sprint(more, err)
		})
	if got, want := <-got, "true <nil>"; got != want {
		t.Errorf("write to a replica that holds more: got %s, want %s", got, want)
	}
	answer, err := client.Call(ctx, idB, 3, OpCoordinate, []byte("x"))
	want := string(idA) + " 3 coordinate x"
	require.NoError(t, err, "coordinate")
	assert.Equal(t, want, string(answer), "coordinate")
	answer, err = client.Call(ctx, idB, 4, OpList, nil)
	require.NoError(t, err, "list")
	assert.Regexp(t, "4 list $", string(answer))
	answer, err = client.Call(ctx, idB, 5, Op(200), []byte("future"))
	require.NoError(t, err, "call")
	assert.Regexp(t, "op 200 future$", string(answer))

	eventually(t, "two connections", func() error {
		return poll.Equal(2, client.Stats()[0].Connects)
	})
	s := client.Stats()[0]
	assert.Equal(t, idB, s.Peer)
	assert.True(t, s.Connected, "s.Connected")
	assert.Zero(t, s.InFlight)
	assert.GreaterOrEqual(t, s.BytesIn, uint64(4<<20))
	assert.GreaterOrEqual(t, s.BytesOut, uint64(9<<20))
	assert.Equal(t, s.FramesOut, s.FramesIn)
	assert.Zero(t, s.StrayReplies)
	eventually(t, "a server at rest", func() error {
		inFlight, queued := atWork(server)
		return errors.Join(poll.Equal(0, inFlight), poll.Equal(0, queued), poll.Equal(0, server.config.Memory.Used()), poll.Equal(2, connections(server)))
	})
}

// refused is a handler's error with everything that crosses the wire.
type refused struct{}

func (refused) Error() string       { return "layout 3 is older than 5" }
func (refused) NotApplied() bool    { return true }
func (refused) StaleLayout() uint64 { return 5 }
func (refused) Outcome() string     { return "stale" }

type full struct{}

func (full) Error() string    { return "no space is left" }
func (full) NotApplied() bool { return true }
func (full) Outcome() string  { return "full" }

func TestHandlerErrors(t *testing.T) {
	var err error
	server := openServer(t, &handler{
		tryRead: func(ring.Key, bool) ([]byte, uint64, bool, error) { return nil, 0, false, err },
		write: func(_ ring.NodeID, _ uint64, _ ring.Key, _ []byte, _, _ bool, done func(error)) {
			done(err)
		},
		call: func(context.Context, ring.NodeID, uint64, Op, []byte) ([]byte, error) {
			return nil,
				err
		},
	}, nil)
	client := openClient(t, server.Addr().String(), nil)
	ctx := within(t, 10*time.Second)
	for _, test := range []struct {
		err        error
		outcome    string
		notApplied bool
		stale      uint64
	}{
		{fmt.Errorf("write object: %w", refused{}), OutcomeStale, true, 5},
		{errors.New("disk is full"), OutcomeError, false, 0},
		{fmt.Errorf("write object: %w", full{}), OutcomeFull, true, 0},
		{context.DeadlineExceeded, OutcomeTimeout, false, 0},
	} {
		err = test.err
		_, _, onRead := read(ctx, client, ring.NewKey("b", "k"))
		onWrite := write(ctx, client, ring.NewKey("b", "k"), []byte("o"))
		_, onCall := client.Call(ctx, idB, 1, OpControl, nil)
		for _, got := range []error{onRead, onWrite, onCall} {
			e := failed(t, got, test.outcome, test.notApplied)
			assert.Equal(t, test.stale, e.StaleLayout())
			assert.Contains(t, e.Error(), test.err.Error())
			assert.Contains(t, e.Error(), string(idB))
		}
	}
}

// Answers come in the order in which they are ready.
func TestRepliesOutOfOrder(t *testing.T) {
	const n = 100
	var mu sync.Mutex
	var waiting []func()
	server := openServer(t, &handler{
		write: func(_ ring.NodeID, _ uint64, key ring.Key, _ []byte, _, _ bool, done func(error)) {
			mu.Lock()
			defer mu.Unlock()
			waiting = append(waiting, func() { done(errors.New("about " + key.Name)) })
			if len(waiting) == n {
				for i := range waiting {
					waiting[n-1-i]()
				}
			}
		},
	}, nil)
	client := openClient(t, server.Addr().String(), nil)
	var calls sync.WaitGroup
	for i := range n {
		name := fmt.Sprintf("key-%d.", i)
		calls.Add(1)
		client.Write(within(t, 10*time.Second), idB, 1, ring.NewKey("b", name), nil, false, false,
			func(_ bool, err error) {
				defer calls.Done()
				assert.ErrorContains(t, err, "about "+name, name)
			})
	}
	calls.Wait()
}

// A large value on its way holds up no small one: it has a connection of its own.
func TestLargeOnItsOwnConnection(t *testing.T) {
	server := openServer(t, &handler{}, nil)
	client := openClient(t, server.Addr().String(), nil)
	ctx := within(t, 10*time.Second)
	large := make([]byte, 1<<20)
	for _, object := range [][]byte{nil, large} { // over the ordinary one: there is no other yet
		require.NoError(t, write(ctx, client, ring.NewKey("b", "k"), object))
	}
	l := (*client.links.Load())[idB]
	eventually(t, "a large connection", func() error {
		return poll.Expect(l.conn.Load().large.Load() != nil, "there is none")
	})
	c := l.conn.Load().large.Load()
	c.mu.Lock()
	c.busy = true // as if the kernel took no more
	c.mu.Unlock()
	done := make(chan error, 1)
	client.Write(ctx, idB, 1, ring.NewKey("b", "large"), large, true, false,
		func(_ bool, err error) {
			done <- err
		})
	require.NoError(t, write(ctx, client, ring.NewKey("b", "small"), []byte("small")))
	select {
	case err := <-done:
		t.Fatalf("the large write has ended: %v", err)
	default:
	}
	c.mu.Lock()
	c.busy = false
	c.flushAndUnlock()
	require.NoError(t, <-done)
}

func TestConcurrentCalls(t *testing.T) {
	server := openServer(t, &handler{
		read: func(key ring.Key, _ bool) ([]byte, uint64, error) {
			return bytes.Repeat([]byte(key.Name), 1+len(key.Name)*int(key.Token%2)*20000),
				key.Token, nil
		},
		write: func(_ ring.NodeID, _ uint64, key ring.Key, object []byte, _, _ bool,
			done func(error),
		) {
			if !strings.HasPrefix(string(object), key.Name) {
				done(errors.New("another key's object"))
				return
			}
			go done(nil)
		},
	}, nil)
	client := openClient(t, server.Addr().String(), nil)
	ctx := within(t, 5*time.Minute)
	var callers sync.WaitGroup
	for g := range 16 {
		callers.Go(func() {
			for i := range effort.Pick(25, 100) {
				key := ring.NewKey("b", fmt.Sprintf("%d-%d", g, i))
				object, digest, err := read(ctx, client, key)
				assert.NoError(t, err, "read %s", key.Name)
				assert.Equal(t, key.Token, digest, "read %s", key.Name)
				assert.True(t, strings.HasPrefix(string(object), key.Name), "read %s returned %.20q", key.Name, object)
				assert.NoError(t, write(ctx, client, key, append([]byte(key.Name), make([]byte, (i%5)*40000)...)), "write %s", key.Name)
			}
		})
	}
	callers.Wait()
}

func TestCancelledCall(t *testing.T) {
	begun, release := make(chan struct{}), make(chan struct{})
	server := openServer(t,
		&handler{call: func(context.Context, ring.NodeID, uint64, Op, []byte) ([]byte, error) {
			close(begun)
			<-release
			return nil, nil
		}}, nil)
	client := openClient(t, server.Addr().String(), nil)
	ctx, cancel := context.WithCancel(context.Background())
	go func() { <-begun; cancel() }()
	_, err := client.Call(ctx, idB, 1, OpControl, nil)
	failed(t, err, OutcomeTimeout, false)
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want it to say canceled", err)
	}
	close(release)
	eventually(t, "the late answer", func() error {
		return poll.Equal(1, client.Stats()[0].StrayReplies)
	})
	_, err = client.Call(ctx, idB, 1, OpControl, nil)
	failed(t, err, OutcomeTimeout, true) // ended before it was sent
}

func TestOverload(t *testing.T) {
	release := make(chan struct{})
	var begun atomic.Int32
	server := openServer(t, &handler{
		write: func(_ ring.NodeID, _ uint64, _ ring.Key, _ []byte, _, _ bool, done func(error)) {
			begun.Add(1)
			<-release
			done(nil)
		},
		call: func(context.Context, ring.NodeID, uint64, Op, []byte) ([]byte, error) {
			<-release
			return nil, nil
		},
	}, func(c *Config) { c.Workers, c.Queue, c.CallWorkers = 2, 3, 1 })
	client := openClient(t, server.Addr().String(), func(c *Config) { c.MaxPending = 20 })
	ctx := within(t, 10*time.Second)
	results := make(chan error, 100)
	object := make([]byte, maxGroupedBytes) // each write is a job of its own
	send := func() {
		client.Write(ctx, idB, 1, ring.NewKey("b", "k"), object, false, false, func(_ bool, err error) { results <- err })
	}
	send()
	send()
	eventually(t, "busy workers", func() error {
		return poll.Equal(2, begun.Load())
	})
	for range 10 {
		send()
	}
	for range 7 { // 2 run, 3 wait
		failed(t, <-results, OutcomeOverloaded, true)
	}
	// Calls have their own workers, and their own limit.
	for i := range 2 { // one runs, one waits
		go func() { _, err := client.Call(ctx, idB, 1, OpControl, nil); results <- err }()
		eventually(t, "calls in flight", func() error {
			inFlight, queued := atWork(server)
			return errors.Join(poll.Equal(6+i, inFlight), poll.Equal(3+i, queued))
		})
	}
	_, err := client.Call(ctx, idB, 1, OpControl, nil)
	failed(t, err, OutcomeOverloaded, true)
	close(release)
	for range 7 {
		assert.NoError(t, <-results)
	}
}

// Writes that arrive together share a worker, and each keeps its own options and result.
func TestWritesAreGrouped(t *testing.T) {
	var largestGroup atomic.Int32
	server := openServer(t, &handler{
		onWriteAll: func(writes []message.Write) { largestGroup.Store(max(largestGroup.Load(), int32(len(writes)))) },
		write: func(_ ring.NodeID, ringVersion uint64, key ring.Key, object []byte, sync, repair bool, done func(error)) {
			done(fmt.Errorf("<%d %s %s %v %v>", ringVersion, key.Name, object, sync, repair))
		},
	}, func(c *Config) { c.Workers = 1 })

	// Requests that wait for the dial are sent with one system call.
	queued := make(chan struct{})
	client := openClient(t, server.Addr().String(), func(c *Config) {
		c.DialTimeout = time.Minute
		c.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			<-queued
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}
	})
	var pending sync.WaitGroup
	for i := range 2*maxGroupedWrites + 1 {
		name := fmt.Sprint("key", i)
		object := fmt.Sprint("object", i)
		synced := i%2 == 0
		repair := i%3 == 0
		want := fmt.Sprintf("<%d %s %s %v %v>", i, name, object, synced, repair)
		pending.Add(1)
		client.Write(within(t, time.Minute), idB, uint64(i), ring.NewKey("b", name), []byte(object), synced, repair, func(_ bool, err error) {
			defer pending.Done()
			assert.ErrorContains(t, err, want)
		})
	}
	close(queued)
	pending.Wait()
	if got := largestGroup.Load(); got != maxGroupedWrites {
		t.Errorf("the largest group had %d writes, want %d", got, maxGroupedWrites)
	}
}

// A stalled resource blocks only the requests that wait for it.
func TestQueues(t *testing.T) {
	release := make(chan struct{})
	var begun atomic.Int32
	stand := func() { begun.Add(1); <-release }
	server := openServer(t, &handler{
		read: func(ring.Key, bool) ([]byte, uint64, error) { stand(); return nil, 0, nil },
		call: func(_ context.Context, _ ring.NodeID, _ uint64, op Op, _ []byte) ([]byte, error) {
			if op == OpCoordinate || op == OpRepair {
				stand()
			}
			return nil, nil
		},
	}, func(c *Config) { c.Workers, c.CallWorkers = 1, 1 })
	client := openClient(t, server.Addr().String(), nil)
	ctx := within(t, 10*time.Second)
	var held sync.WaitGroup
	held.Go(func() { read(ctx, client, someKey) })
	held.Go(func() { client.Call(ctx, idB, 1, OpCoordinate, nil) })
	held.Go(func() { client.Call(ctx, idB, 1, OpRepair, nil) })
	eventually(t, "busy workers", func() error {
		return poll.Equal(3, begun.Load())
	})
	assert.NoError(t, write(ctx, client, someKey, nil), "a write behind a read")
	_, err := client.Call(ctx, idB, 1, OpControl, nil)
	assert.NoError(t, err, "a message about the ring behind a forwarded write")
	close(release)
	held.Wait()
}

func TestSendBufferLimit(t *testing.T) {
	dialling := make(chan struct{})
	client := openClient(t, "127.0.0.1:1", func(c *Config) {
		c.SendBuffer = 100_000
		c.MaxPending = 5
		c.DialTimeout = time.Minute // the dial waits for the test, however slow the machine
		c.Dial = pipesThatWait(dialling)
	})
	results := make(chan error, 10)
	send := func(n int) {
		client.Write(within(t, 10*time.Second), idB, 1, ring.NewKey("b", "k"), make([]byte, n),
			false,
			false, func(_ bool, err error) { results <- err })
	}
	send(200_000) // more than the limit, but nothing else waits
	send(1)
	failed(t, <-results, OutcomeOverloaded, true)
	send(MaxFrame)
	failed(t, <-results, OutcomeError, true)
	close(dialling)
	failed(t, <-results, OutcomeUnreachable, true)
}
