package memnet

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/rondodb/rondo/internal/test/effort"
)

// flow is one direction of a stream under random faults. Each byte's value identifies its position.
type flow struct {
	sent, got int
	ended     error // how the reader's side ended
}

func nth(i int) byte { return byte(i*7 + i>>8) }

// Under any faults, a reader receives a prefix of what was written, and all of it if the stream was
// closed gracefully. Every call returns, and the network's bookkeeping stays consistent.
func TestRandomFaults(t *testing.T) {
	runs := effort.Pick[uint64](20, 40)
	whole, broken := 0, 0
	for seed := range runs {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, b := randomFaults(t, seed)
				whole, broken = whole+w, broken+b
			})
		})
	}
	assert.GreaterOrEqual(t, whole, int(runs), "directions that arrived intact")
	assert.GreaterOrEqual(t, broken, int(runs), "directions that broke")
}

func randomFaults(t *testing.T, seed uint64) (whole, broken int) {
	rng := rand.New(rand.NewPCG(seed, 7))
	n := New(seed)
	hosts := []string{"p", "q", "r"}
	var (
		mu    sync.Mutex
		talks []*flow
		wg    sync.WaitGroup
	)
	// end writes and reads at one end, at its own pace.
	end := func(c net.Conn, seed uint64, out, in *flow) {
		rng := rand.New(rand.NewPCG(seed, 8))
		// Draw these before the writer starts using rng.
		hurry, patience := rng.IntN(2) == 0, time.Duration(rng.IntN(15_000))*time.Millisecond
		var both sync.WaitGroup
		both.Go(func() {
			for range rng.IntN(20) {
				b := make([]byte, rng.IntN(40_000))
				for i := range b {
					b[i] = nth(out.sent + i)
				}
				k, err := c.Write(b)
				out.sent += k
				if err != nil {
					return
				}
				time.Sleep(time.Duration(rng.IntN(1000)) * time.Millisecond)
			}
		})
		both.Go(func() {
			b := make([]byte, 10_000)
			for {
				k, err := c.Read(b)
				for i := range k {
					if b[i] != nth(in.got+i) {
						t.Errorf("byte %d: got %v, want %v", in.got+i, b[i], nth(in.got+i))
						return
					}
				}
				in.got += k
				if err != nil {
					in.ended = err
					return
				}
			}
		})
		if hurry { // else the other end closes first
			time.Sleep(patience)
		} else if err := c.SetReadDeadline(time.Now().Add(2 * time.Minute)); err == nil {
			both.Wait()
		}
		assert.NoError(t, c.Close())
		both.Wait()
	}
	boot := func(name string) {
		h := n.Host(name)
		l, err := h.Listen(name + ":1")
		if err != nil {
			t.Error(err)
			return
		}
		wg.Go(func() {
			for {
				c, err := l.Accept()
				if err != nil {
					return
				}
				mu.Lock()
				out, in := &flow{}, &flow{}
				talks = append(talks, out, in)
				near, far := rng.Uint64(), rng.Uint64()
				other := c.(*Stream).peer
				mu.Unlock()
				wg.Go(func() { end(c, near, out, in) })
				wg.Go(func() { end(other, far, in, out) })
			}
		})
	}
	for _, h := range hosts {
		boot(h)
	}
	pick := func() string { return hosts[rng.IntN(len(hosts))] }
	for range 60 {
		mu.Lock()
		from, to, dice := pick(), pick(), rng.IntN(20)
		r := Rule{
			Delay:  time.Duration(rng.IntN(300)) * time.Millisecond,
			Jitter: time.Duration(rng.IntN(300)) * time.Millisecond,
		}
		wait := time.Duration(rng.IntN(800)) * time.Millisecond
		silent := rng.IntN(2) == 0
		mu.Unlock()
		switch {
		case dice < 8:
			h := n.Host(from)
			wg.Go(func() {
				_, _ = h.Dial(t.Context(), to+":1") // may fail; the accepting side drives both ends
			})
		case dice < 10:
			n.Cut(from, to)
		case dice < 12:
			n.CutOneWay(from, to)
		case dice < 14:
			n.HealAll()
		case dice < 16:
			n.SetLink(from, to, r)
		case dice < 17:
			n.Pause(from)
		case dice < 18:
			n.Resume(from)
		case dice < 19:
			n.ResetConnections(from, to)
		default:
			n.Host(from).Crash(silent)
			time.Sleep(wait)
			boot(from)
		}
		time.Sleep(wait)
		checkBookkeeping(t, n)
	}
	n.HealAll()
	for _, h := range hosts {
		n.Resume(h)
	}
	time.Sleep(time.Hour)
	for _, h := range hosts {
		n.Host(h).Crash(false)
	}
	wg.Wait()
	checkBookkeeping(t, n)
	assert.Empty(t, n.streams)
	assert.Empty(t, n.sockets)
	for _, k := range talks {
		switch {
		case k.got > k.sent:
			t.Errorf("got %d bytes of %d", k.got, k.sent)
		case errors.Is(k.ended, io.EOF) && k.got != k.sent:
			t.Errorf("the end after %d bytes of %d", k.got, k.sent)
		case errors.Is(k.ended, io.EOF):
			whole++
		default:
			broken++
		}
	}
	return whole, broken
}

// checkBookkeeping checks the network's bookkeeping of its streams.
func checkBookkeeping(t *testing.T, n *Network) {
	t.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	for s := range n.streams {
		under := 0
		var last time.Time
		stuck := false
		for _, g := range s.inFlight {
			under += g.bytes
			if !g.arrives.IsZero() {
				assert.False(t, stuck, "a segment overtakes a stuck one: %v", s.inFlight)
				assert.False(t, g.arrives.Before(last), "out of order: %v", s.inFlight)
			}
			stuck, last = g.arrives.IsZero(), g.arrives
		}
		assert.GreaterOrEqual(t, s.peer.ready, 0, "ready bytes")
		assert.Equal(t, s.peer.ready+under, s.peer.in.Len(), "buffered bytes")
		assert.LessOrEqual(t, s.peer.in.Len(), window, "buffered bytes")
		isBlocked := s.host.paused || n.isCut(s.host.name, s.peer.host.name)
		if len(s.inFlight) > 0 && !isBlocked {
			assert.NotZero(t, s.inFlight[0].arrives, "the arrival time on a working link")
		}
	}
}
